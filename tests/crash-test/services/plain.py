"""Services without Tenure, on PostgreSQL and Redis: plain.py HANDLER."""

import os
import time
from email.message import Message
from itertools import count
from pathlib import Path
from typing import Any

import psycopg

from web import Reply, connect, handler, pages, serve

INSERT = "INSERT INTO orders (id) VALUES (%s) RETURNING number"
CLAIM = "INSERT INTO claims VALUES (%s) ON CONFLICT DO NOTHING"
BUSY = Reply(409, "in progress", {"Retry-After": "1"})
EXPIRED = Reply(400, "the signature has expired")
requests = count(1)
seen: set[str] = set()


def insert(order: str) -> Reply:
    with connect() as db:
        return Reply(201, db.execute(INSERT, [order]).fetchone())


def exists(order: str) -> Reply:
    return Reply(409, f"the order {order} exists")


def store() -> Any:
    import redis

    return redis.Redis("127.0.0.1", int(os.environ["REDIS_PORT"]))


def count_orders(order: str) -> str:
    with connect() as db:
        return str(db.execute("SELECT FROM orders WHERE id = %s", [order]).rowcount)


pages["/count"] = count_orders


# Correct handlers.


@handler
def unique_key(order: str, _: Message) -> Reply:
    with connect(autocommit=False) as db:
        if not db.execute(CLAIM, [order]).rowcount:
            return exists(order)
        return Reply(201, db.execute(INSERT, [order]).fetchone())


@handler
def table_of_keys(order: str, headers: Message) -> Reply:
    with connect(autocommit=False) as db:
        if db.execute(CLAIM, [headers["Idempotency-Key"]]).rowcount:
            db.execute(INSERT, [order])
        return Reply(201, db.execute("SELECT number FROM orders WHERE id = %s", [order]).fetchone())


@handler
def lock_and_unique_key(order: str, headers: Message) -> Reply:
    if not count_orders(order).startswith("0"):
        return exists(order)
    is_free = store().set(f"lock:{order}", 1, nx=True, ex=8)
    return unique_key(order, headers) if is_free else BUSY


@handler
def exiting(order: str, headers: Message) -> Reply:
    try:
        return unique_key(order, headers)
    except psycopg.Error:
        os._exit(7)


@handler
def journal(order: str, headers: Message) -> Reply:
    reply = unique_key(order, headers)
    if reply.status == 201:
        with Path("journal").open("a") as file:
            print(order, file=file)
    return reply


@handler
def chatty(order: str, headers: Message) -> Reply:
    with connect() as db:
        for _ in range(100):
            db.execute("SELECT now()")
    return unique_key(order, headers)


def has_expired(headers: Message) -> bool:
    return time.time() > int(headers["Signed-At"]) + 10


@handler
def signed(order: str, headers: Message) -> Reply:
    return EXPIRED if has_expired(headers) else unique_key(order, headers)


# The planted bugs.


@handler
def repeat_when_expired(order: str, headers: Message) -> Reply:
    if has_expired(headers):
        insert(order)
    return signed(order, headers)


@handler
def refusing_only_the_newest(order: str, headers: Message) -> Reply:
    reply = unique_key(order, headers)
    if reply.status == 201:
        seen.clear()
        seen.add(order)
    return EXPIRED if order in seen and has_expired(headers) else reply


@handler
def unprotected(order: str, _: Message) -> Reply:
    return insert(order)


@handler
def check_then_insert(order: str, _: Message) -> Reply:
    return insert(order) if count_orders(order) == "0" else exists(order)


@handler
def in_memory(order: str, _: Message) -> Reply:
    if order in seen:
        return exists(order)
    seen.add(order)
    return insert(order)


@handler
def claim_first(order: str, _: Message) -> Reply:
    with connect() as db:
        is_new = db.execute(CLAIM, [order]).rowcount
    return insert(order) if is_new else exists(order)


def behind_lock(order: str, seconds: int | None, busy: Reply = BUSY) -> Reply:
    if not store().exists(f"result:{order}"):
        if not store().set(f"lock:{order}", 1, nx=True, ex=seconds):
            return busy
        insert(order)
        store().set(f"result:{order}", 1)
    return Reply(201)


@handler
def expiring_lock(order: str, _: Message) -> Reply:
    return behind_lock(order, 8)


@handler
def lasting_lock(order: str, _: Message) -> Reply:
    return behind_lock(order, None)


@handler
def repeat_then_error(order: str, _: Message) -> Reply:
    reply = insert(order)
    return reply if count_orders(order) == "1" else Reply(500)


# Handlers that cannot be tested.


@handler
def error_for_a_duplicate(order: str, headers: Message) -> Reply:
    reply = unique_key(order, headers)
    return reply if reply.status == 201 else Reply(500)


@handler
def lasting_rate_limit(order: str, _: Message) -> Reply:
    return behind_lock(order, None, Reply(429))


@handler
def write_of_the_first_requests(order: str, headers: Message) -> Reply:
    if next(requests) <= 5:
        with connect() as db:
            db.execute("DELETE FROM lines WHERE parent < 0")
    return unique_key(order, headers)


@handler
def many_writes(order: str, headers: Message) -> Reply:
    with connect() as db:
        for _ in range(100):
            db.execute("DELETE FROM lines WHERE parent < 0")
    return unique_key(order, headers)


serve()
