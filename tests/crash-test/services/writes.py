"""Services with Tenure that once got a wrong verdict: writes.py HANDLER [poller]."""

import os
import sys
import threading
import time
import urllib.request
import uuid
from collections.abc import Callable
from contextlib import closing, suppress
from email.message import Message
from itertools import count
from typing import Any

import psycopg

from common import client
from tenure import AlreadyInProgress, Replayed, current_lease
from web import Reply, connect, handler, pages, post, serve

WRITE = (
    "INSERT INTO orders (id) SELECT %(id)s WHERE NOT EXISTS (SELECT FROM orders WHERE id = %(id)s)"
)
QUEUE = os.environ["PORT"]
session = str(uuid.uuid4())
pages["/login"] = lambda _: session
requests = count(1)
kept: list[psycopg.Connection[Any]] = []


def once(key: str, action: Callable[[], object], replayed: int = 201) -> Reply:
    def run() -> None:
        action()

    try:
        outcome = client.once("orders", key, run)
    except AlreadyInProgress:
        return Reply(409, headers={"Retry-After": "1"})
    return Reply(replayed if isinstance(outcome, Replayed) else 201, {"order": key})


def execute(statement: str, order: str = "") -> None:
    with connect() as db:
        db.execute(statement, {"id": order, "queue": QUEUE})


def write(order: str) -> None:
    execute(WRITE, order)


def call(method: str, path: str, headers: dict[str, str]) -> None:
    request = urllib.request.Request(os.environ["STRIPE_URL"] + path, b"{}", headers, method=method)
    urllib.request.urlopen(request).close()


def insist(action: Callable[[], object]) -> None:
    while True:
        time.sleep(0.05)
        with suppress(psycopg.Error, OSError):
            action()
            return


def in_background(action: Callable[[], object]) -> None:
    threading.Thread(target=insist, args=(action,), daemon=True).start()


# Handlers that lose an effect after one fault.


@handler
def marker_first(order: str, _: Message) -> Reply:
    def action() -> None:
        with connect() as db:
            if not db.execute(
                "INSERT INTO claims VALUES (%s) ON CONFLICT DO NOTHING", [order]
            ).rowcount:
                return
        try:
            write(order)
        except psycopg.Error:
            execute("DELETE FROM claims WHERE id = %(id)s", order)
            raise

    return once(order, action)


@handler
def ignored_commit(order: str, _: Message) -> Reply:
    def action() -> None:
        with closing(connect(autocommit=False)) as db:
            db.execute(WRITE, {"id": order})
            with suppress(psycopg.Error):
                db.commit()

    return once(order, action)


@handler
def ignored_child(order: str, _: Message) -> Reply:
    def action() -> None:
        with connect() as db:
            db.execute(WRITE, {"id": order})
            number = db.execute("SELECT number FROM orders WHERE id = %s", [order]).fetchone()
            with suppress(psycopg.Error):
                db.execute("INSERT INTO lines VALUES (%s) ON CONFLICT DO NOTHING", number)

    return once(order, action)


@handler
def late_write(order: str, _: Message) -> Reply:
    reply = once(order, lambda: in_background(lambda: write(order)))
    return Reply(202) if reply.status == 201 else reply


@handler
def late_call(order: str, _: Message) -> Reply:
    def action() -> None:
        write(order)
        in_background(lambda: call("POST", "/v1/charges", {"Idempotency-Key": order}))

    reply = once(order, action)
    return Reply(202) if reply.status == 201 else reply


# Handlers that repeat an effect.


@handler
def request_id(order: str, _: Message) -> Reply:
    return once(order, lambda: (write(order), call("POST", "/v1/charges", {"X-Request-Id": order})))


@handler
def webhook(order: str, headers: Message) -> Reply:
    key = headers.get("Idempotency-Key") or str(uuid.uuid4())
    return once(key, lambda: execute("INSERT INTO orders (id) VALUES (%(id)s)", order))


@handler
def redelivered(order: str, _: Message) -> Reply:
    def action() -> None:
        write(order)
        if current_lease().may_have_run:
            threading.Timer(6, execute, ["INSERT INTO orders (id) VALUES (%(id)s)", order]).start()

    return once(order, action)


# A handler whose retry the provider refuses.


@handler
def changing_parameters(order: str, _: Message) -> Reply:
    body, key = {"created": time.time()}, {"Idempotency-Key": order}
    return once(order, lambda: (post("/v1/charges", body, key), write(order)))


# Correct handlers.


@handler
def outbox(order: str, _: Message) -> Reply:
    """The relay locks a job for five minutes."""
    job = "INSERT INTO jobs VALUES (%(id)s, %(queue)s, now() + '1s') ON CONFLICT DO NOTHING"
    return once(order, lambda: execute(job, order))


@handler
def durable_job(order: str, headers: Message) -> Reply:
    """Does its job at once. If that fails, the relay does the job after a delay."""

    def action() -> None:
        job = "INSERT INTO jobs VALUES (%s, %s, now() + %s::interval) ON CONFLICT DO NOTHING"
        with connect() as db:
            db.execute(job, [order, QUEUE, headers["X-Delay"]])
        with suppress(psycopg.Error):
            do_job(order)

    return once(order, action)


def do_job(order: str) -> None:
    with connect(autocommit=False) as db:
        db.execute(WRITE, {"id": order})
        db.execute("DELETE FROM jobs WHERE id = %s", [order])


@handler
def login_query(order: str, _: Message) -> Reply:
    """Logs in on a connection that it keeps, and takes any error for a wrong password."""
    try:
        kept[:] = kept or [connect()]
        kept[0].execute("SELECT FROM claims WHERE id = 'ada'")
        kept[0].execute("UPDATE claims SET id = id WHERE id = 'ada'")
    except psycopg.Error:
        kept.clear()
        return Reply(401)
    return once(order, lambda: write(order))


@handler
def created_then_ok(order: str, _: Message) -> Reply:
    return once(order, lambda: write(order), replayed=200)


@handler
def locked(order: str, _: Message) -> Reply:
    reply = once(order, lambda: write(order))
    return Reply(423, headers=reply.headers) if reply.status == 409 else reply


@handler
def bare_conflict(order: str, _: Message) -> Reply:
    reply = once(order, lambda: write(order))
    return Reply(reply.status, reply.body)


@handler
def put(order: str, _: Message) -> Reply:
    return once(order, lambda: (write(order), call("PUT", f"/files/{order}", {})))


@handler
def paypal(order: str, _: Message) -> Reply:
    headers = {"PayPal-Request-Id": order}
    return once(order, lambda: (write(order), call("POST", "/v1/charges", headers)))


@handler
def session_in_memory(order: str, headers: Message) -> Reply:
    if headers["Cookie"] != f"session={session}":
        return Reply(302, headers={"Location": "/login"})
    reply = once(order, lambda: write(order))
    return Reply(302, headers={"Location": f"/orders/{order}"}) if reply.status == 201 else reply


@handler
def write_of_the_first_requests(order: str, _: Message) -> Reply:
    def action() -> None:
        write(order)
        if next(requests) <= 4:
            execute("DELETE FROM lines WHERE parent < 0")

    return once(order, action)


def relay() -> None:
    """Polls in transactions that write, so that the idle service commits too."""
    take = """UPDATE jobs SET due = now() + '5min'
        WHERE id = (SELECT id FROM jobs WHERE queue = %s AND due < now() LIMIT 1) RETURNING id"""
    with connect(autocommit=False) as db:
        while True:
            jobs = db.execute(take, [QUEUE]).fetchall()
            db.commit()
            for (order,) in jobs:
                insist(lambda order=order: do_job(order))
            time.sleep(0.1)


if "poller" in sys.argv:
    in_background(relay)
serve()
