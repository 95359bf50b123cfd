"""From Python 3.14 on, an annotation is evaluated when it is read."""

from __future__ import annotations

import os
import subprocess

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


def test_a_result_keeps_its_type_if_an_argument_has_none_at_run_time() -> None:
    find = [
        "bash",
        "-c",
        "source scripts/setup && install_conda python 3.14 >&2 && type -P python3.14",
    ]
    python = subprocess.check_output(find, cwd=PACKAGE.parents[1], text=True).strip()
    environment = {**os.environ, "PYTHONPATH": f"{PACKAGE / 'src'}{os.pathsep}{PACKAGE / 'tests'}"}
    subprocess.run([python, "-c", PROGRAM], env=environment, check=True)
