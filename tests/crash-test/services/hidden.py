"""Services without Tenure whose writes are easy to overlook: hidden.py HANDLER [careless]."""

import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from email.message import Message

import psycopg

from web import Reply, connect, handler, serve

IS_CARELESS = "careless" in sys.argv
STAGES = ["paid", "packed", "sent"]


@contextmanager
def stage(name: str) -> Iterator[None]:
    """A careless service ignores an error of the middle stage."""
    try:
        yield
    except Exception:
        if not (IS_CARELESS and name == "packed"):
            raise


def credit(order: str, query: str) -> Reply:
    """A careless service commits its marker first. The query does not have the key."""
    marker = """WITH claimed AS (INSERT INTO claims VALUES (%s) ON CONFLICT DO NOTHING RETURNING id)
        INSERT INTO orders (id) SELECT id FROM claimed RETURNING number"""
    db: psycopg.Connection[tuple[int]]
    with connect(autocommit=IS_CARELESS) as db:
        if number := db.execute(marker, [order]).fetchone():
            db.execute(query, number)
    return Reply(201)


@handler
def function(order: str, _: Message) -> Reply:
    return credit(order, "SELECT credit(%s)")


@handler
def function_after_from(order: str, _: Message) -> Reply:
    return credit(order, "SELECT * FROM credit(%s)")


@handler
def notification(order: str, _: Message) -> Reply:
    return credit(order, "SELECT pg_notify('orders', %s::text)")


@handler
def unawaited(order: str, _: Message) -> Reply:
    """Responds while its write is still running in the database."""
    write = """WITH claimed AS (INSERT INTO claims VALUES (%s) ON CONFLICT DO NOTHING RETURNING id)
        INSERT INTO orders (id) SELECT id FROM claimed, pg_sleep(1)"""
    db = connect()
    threading.Thread(target=lambda: (db.execute(write, [order]), db.close())).start()
    time.sleep(0.3)
    return Reply(201)


@handler
def updates(order: str, _: Message) -> Reply:
    with connect() as db:
        db.execute("INSERT INTO stages VALUES (%s) ON CONFLICT DO NOTHING", [order])
    for name in STAGES:
        with stage(name), connect() as db:
            db.execute(f"UPDATE stages SET {name} = true WHERE id = %s", [order])
    return Reply(201)


@handler
def scripts(order: str, _: Message) -> Reply:
    import redis

    store = redis.Redis("127.0.0.1", int(os.environ["REDIS_PORT"]), retry=None)
    for name in STAGES:
        with stage(name):
            store.eval(f"return redis.call('hset', KEYS[1], '{name}', 1)", 1, order)
    return Reply(201)


serve()
