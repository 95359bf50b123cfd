"""Tests of the ways to protect a side effect. The holder is killed at the worst moment: after the
effect of its action, and before the result is recorded."""

import os
import signal
import sqlite3
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from pathlib import Path

    from cluster import Cluster

RECIPES = """
from tenure import Client, current_lease

client = Client()


@client.once("payments", key=lambda order: order, lease=1, wait=20)
def pay(order):
    return charge(order, idempotency_key=f"payments/{order}")


@client.once("mails", key=lambda order: order, lease=1, wait=20)
def send_mail(order):
    if current_lease().may_have_run and order in mailbox:
        return "found"
    mailbox.append(order)
    return "sent"


@client.once("without", key=lambda order: order, lease=1, wait=20)
def without(order):
    mailbox.append(order)
    return "sent"
"""

SINKS = """
import os, signal, sqlite3, sys

folder, fate, run, order = sys.argv[1:]


def begin():
    if fate == "fails":
        raise ConnectionError("the sink is down")


def end():
    # The effect has happened.
    if fate == "dies":
        os.kill(os.getpid(), signal.SIGKILL)


database = sqlite3.connect(folder)


def charge(order, idempotency_key):
    begin()
    database.execute("INSERT OR IGNORE INTO effect VALUES (?)", [idempotency_key])
    database.commit()
    end()
    return "charged"


class Mailbox:
    def __contains__(self, order):
        begin()
        return (order,) in database.execute("SELECT * FROM effect")

    def append(self, order):
        begin()
        database.execute("INSERT INTO effect VALUES (?)", [order])
        database.commit()
        end()


mailbox = Mailbox()
"""


@pytest.mark.skipif(os.name != "posix", reason="it sends SIGKILL")
@pytest.mark.parametrize(
    ("run", "effects", "result"),
    [
        ("pay", 1, "charged"),
        ("send_mail", 1, "found"),
        # Without a recipe, no lease store can help.
        ("without", 2, "sent"),
    ],
)
def test_a_recipe_closes_the_window_between_the_effect_and_its_record(
    cluster: Cluster, key: str, tmp_path: Path, run: str, effects: int, result: str
) -> None:
    file = tmp_path / "effects.db"
    with sqlite3.connect(file) as database:
        database.execute("CREATE TABLE effect (name TEXT)")
        database.execute("CREATE UNIQUE INDEX once ON effect (name) WHERE name LIKE 'payments/%'")
    code = RECIPES + SINKS + "\nprint(globals()[run](order))\n"
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    environment["TENURE_ENDPOINTS"] = ",".join(cluster.endpoints)

    def hold(fate: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-c", code, str(file), fate, run, key]
        return subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=60, check=False
        )

    assert hold("dies").returncode == -signal.SIGKILL
    assert "ConnectionError: the sink is down" in hold("fails").stderr
    for _ in range(2):
        lives = hold("lives")
        assert lives.stdout.strip() == result, lives.stderr
    assert database.execute("SELECT count(*) FROM effect").fetchone() == (effects,)
    database.close()
