"""A web process that stores jobs, and workers that poll for them: jobs.py enqueue|WORKER.

`jobs.py enqueue WORKER` runs the worker as a thread of the web process.
"""

import os
import sys
import threading
import time
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from email.message import Message

import psycopg

from web import Reply, connect, handler, serve

QUEUE = os.environ["QUEUE"]
INSERT = "INSERT INTO orders (id) VALUES (%s)"
DELETE = "DELETE FROM jobs WHERE id = %s"


@handler
def enqueue(order: str, _: Message) -> Reply:
    with connect(autocommit=False) as db:
        if db.execute("INSERT INTO claims VALUES (%s) ON CONFLICT DO NOTHING", [order]).rowcount:
            db.execute("INSERT INTO jobs VALUES (%s, %s)", [order, QUEUE])
    return Reply(202)


def poll(work: Callable[[str], None]) -> None:
    """Has no connection between two polls."""
    while True:
        with connect() as db:
            jobs = db.execute("SELECT id FROM jobs WHERE queue = %s", [QUEUE]).fetchall()
        for (order,) in jobs:
            work(order)
        time.sleep(0.3)


def insist(action: Callable[[], object]) -> None:
    while True:
        with suppress(psycopg.Error, OSError):
            action()
            return


def execute(statement: str, order: str) -> None:
    with connect() as db:
        db.execute(statement, [order])


def in_one_transaction(order: str) -> None:
    with connect(autocommit=False) as db:
        if db.execute(DELETE, [order]).rowcount:
            db.execute(INSERT, [order])


def charge(order: str) -> None:
    url, headers = f"{os.environ['STRIPE_URL']}/v1/charges", {"Idempotency-Key": order}
    urllib.request.urlopen(urllib.request.Request(url, b"{}", headers)).close()
    in_one_transaction(order)


def delete_first(order: str) -> None:
    """Survives a broken connection, so only a real kill loses the order."""
    execute(DELETE, order)
    insist(lambda: execute(INSERT, order))


def without_a_lock(order: str) -> None:
    """Is correct only as the only worker."""
    time.sleep(1.5)
    with connect(autocommit=False) as db:
        db.execute(INSERT, [order])
        db.execute(DELETE, [order])


WORKERS: dict[str, Callable[[], None]] = {
    "charging": lambda: insist(lambda: poll(charge)),
    "exiting": lambda: poll(in_one_transaction),
    "delete_first": lambda: insist(lambda: poll(delete_first)),
    "alone": lambda: insist(lambda: poll(without_a_lock)),
}

if sys.argv[1] in WORKERS:
    WORKERS[sys.argv[1]]()
else:
    for name in sys.argv[2:]:
        threading.Thread(target=WORKERS[name], daemon=True).start()
    serve()
