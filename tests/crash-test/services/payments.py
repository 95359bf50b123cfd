"""Services without Tenure that call a provider, or refuse a retry: payments.py HANDLER [OPTION]."""

import os
import sys
import threading
import time
import urllib.request
import uuid
from contextlib import suppress
from email.message import Message

import psycopg

from web import Reply, connect, handler, pages, post, serve

CLAIM = "INSERT INTO claims VALUES (%s) ON CONFLICT DO NOTHING"
INSERT = "INSERT INTO orders (id) VALUES (%s)"
session = str(uuid.uuid4())
pages["/login"] = lambda _: session


def store(order: str) -> bool:
    """Returns whether the order is new."""
    with connect(autocommit=False) as db:
        return bool(db.execute(CLAIM, [order]).rowcount and db.execute(INSERT, [order]))


def is_stored(order: str) -> bool:
    with connect() as db:
        return bool(db.execute("SELECT FROM orders WHERE id = %s", [order]).rowcount)


@handler
def key_in(order: str, _: Message) -> Reply:
    """OPTION is a header, or a slash and a field of the body."""
    place = sys.argv[2]
    if place.startswith("/"):
        post("/charges", {place[1:]: order})
    else:
        post("/charges", {}, {place: order})
    store(order)
    return Reply(201)


@handler
def parameters(order: str, _: Message) -> Reply:
    if not is_stored(order):
        created = time.time() if "changing" in sys.argv else 0
        post("/charges", {"cents": 500, "created": created}, {"Idempotency-Key": order})
        store(order)
    return Reply(201)


@handler
def used_cart(order: str, headers: Message) -> Reply:
    """Responds with 401 once the order exists, and for a session of an earlier process."""
    if headers.get("X-Session", session) != session:
        return Reply(401, "log in")
    if "marker_first" in sys.argv:
        with connect() as db:
            is_new = db.execute(CLAIM, [order]).rowcount and db.execute(INSERT, [order])
    else:
        is_new = store(order)
    return Reply(201) if is_new else Reply(401, "this cart is not yours")


@handler
def refused(order: str, _: Message) -> Reply:
    """Records its decision, and responds with 409, as a checkout that is refunded does."""
    if "unprotected" in sys.argv:
        with connect() as db:
            db.execute("INSERT INTO orders (id) VALUES (%s)", [order])
    else:
        store(order)
    return Reply(409, "no order was placed")


@handler
def late_response(order: str, _: Message) -> Reply:
    """Stores its response after the order, and refuses a retry that comes between the two."""
    with connect() as db:
        if not db.execute("SELECT FROM stages WHERE id = %s", [order]).rowcount:
            if not store(order):
                return Reply(401, "this cart is not yours")
            db.execute("INSERT INTO stages VALUES (%s)", [order])
    return Reply(201)


def book(order: str) -> None:
    """Looks first, and so books once after any crash."""
    with urllib.request.urlopen(f"{os.environ['STRIPE_URL']}/bookings/{order}") as found:
        is_booked = found.read() == b"true"
    if not is_booked:
        post(f"/bookings/{order}", {}, {"Idempotency-Key": order} if "keyed" in sys.argv else {})
    store(order)


def claim(order: str) -> bool:
    """A claim lasts three seconds."""
    take = """INSERT INTO jobs VALUES (%s, '-', now() + '3s')
        ON CONFLICT (id) DO UPDATE SET due = excluded.due WHERE jobs.due < now()"""
    with connect() as db:
        return bool(db.execute(take, [order]).rowcount)


@handler
def expiring_lock(order: str, _: Message) -> Reply:
    if not is_stored(order):
        if not claim(order):
            return Reply(409, headers={"Retry-After": "1"})
        book(order)
    return Reply(201)


@handler
def expiring_claim(order: str, _: Message) -> Reply:
    """Leaves the booking to two workers."""
    with connect() as db:
        job = "INSERT INTO jobs VALUES (%s, %s, now()) ON CONFLICT DO NOTHING"
        db.execute(job, [order, os.environ["QUEUE"]])
    return Reply(202)


def work() -> None:
    take = """UPDATE jobs SET due = now() + '3s' WHERE id = (
        SELECT id FROM jobs WHERE queue = %s AND due < now() LIMIT 1 FOR UPDATE SKIP LOCKED
    ) RETURNING id"""
    while True:
        with suppress(psycopg.Error, OSError), connect() as db:
            while True:
                time.sleep(0.2)
                for (order,) in db.execute(take, [os.environ["QUEUE"]]).fetchall():
                    book(order)
                    db.execute("UPDATE jobs SET due = NULL WHERE id = %s", [order])


if sys.argv[1] == "expiring_claim":
    for _ in range(1 if "alone" in sys.argv else 2):
        threading.Thread(target=work, daemon=True).start()
serve()
