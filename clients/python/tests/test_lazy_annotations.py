"""An annotation is evaluated when it is read, or is a string if its module says so."""

import os
import subprocess
import sys

import pytest

from conftest import PACKAGE

PROGRAM = """
import base64, dataclasses, decimal, functools
from scripted import REPLAY, Node, respond

def main():
    @dataclasses.dataclass
    class Charge:
        cents: int

    def pay(order: OnlyForTypeCheckers, card: decimal.Missing = None) -> Charge: ...

    node = Node()
    body = base64.b64encode(b'{"cents":5}').decode()
    payload = {"type": "application/json", "body": body, "attributes": {}}
    node.answers["/v1/acquire"] = lambda: respond(200, {**REPLAY, "payload": payload})
    client = node.client()
    assert client.once("s", key=str)(pay)(1) == Charge(5)
    assert client.once("s", "k", functools.partial(pay, 1)).value == Charge(5)
    assert "is constant" in refusal(lambda: client.once("s", "k")(pay))

def refusal(call):
    try:
        call()
    except ValueError as error:
        return str(error)

main()
"""


# A string cannot name a class of an enclosing function.
STRINGS = "from __future__ import annotations" + PROGRAM.replace(
    "main():", "main():\n    global Charge"
)


@pytest.mark.parametrize("program", [PROGRAM, STRINGS], ids=["lazy", "strings"])
def test_a_result_keeps_its_type_if_an_argument_has_none_at_run_time(program: str) -> None:
    environment = {**os.environ, "PYTHONPATH": f"{PACKAGE / 'src'}{os.pathsep}{PACKAGE / 'tests'}"}
    subprocess.run([sys.executable, "-c", program], env=environment, check=True)
