"""Consumes the Redis stream `orders` without Tenure: consumer.py LOCK_SECONDS.

Its lock is in the same Redis, and does not expire if LOCK_SECONDS is 0.
"""

import os
import sys
from contextlib import suppress

import psycopg
import redis

from web import connect

STREAM, GROUP = "orders", "packers"
broker = redis.Redis(port=int(os.environ["REDIS_PORT"]), host="127.0.0.1", decode_responses=True)


def pack(order: str) -> bool:
    """Returns whether the message is done."""
    lock, seconds = f"lock:{order}", int(sys.argv[1])
    if not broker.set(lock, 1, nx=True, ex=seconds or None):
        return False
    with connect(autocommit=False) as db:
        if db.execute("INSERT INTO claims VALUES (%s) ON CONFLICT DO NOTHING", [order]).rowcount:
            db.execute("INSERT INTO orders (id) VALUES (%s)", [order])
    broker.delete(lock)
    return True


while True:
    messages = broker.xautoclaim(STREAM, GROUP, "worker", 500, count=1)[1]
    for _, new in broker.xreadgroup(GROUP, "worker", {STREAM: ">"}, count=1, block=100) or []:
        messages += new
    for message, fields in messages:
        with suppress(psycopg.Error):
            if pack(fields["order"]):
                broker.pipeline().xack(STREAM, GROUP, message).xdel(STREAM, message).execute()
