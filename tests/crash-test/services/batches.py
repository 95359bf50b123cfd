"""Consumes the Redis stream `orders` in batches, without Tenure: batches.py HANDLER."""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from itertools import takewhile

import psycopg
import redis

from web import connect, post

STREAM = "orders"
INSERT = """WITH claimed AS (INSERT INTO claims SELECT unnest(%s::text[]) {} RETURNING id)
    INSERT INTO orders (id) SELECT id FROM claimed"""
broker = redis.Redis(port=int(os.environ["REDIS_PORT"]), host="127.0.0.1", decode_responses=True)


def whole_batch(orders: list[str]) -> None:
    """Takes one duplicate for a sign that the whole batch is done."""
    with suppress(psycopg.errors.UniqueViolation), connect() as db:
        db.execute(INSERT.format(""), [orders])


def each_message(orders: list[str]) -> None:
    with connect() as db:
        db.execute(INSERT.format("ON CONFLICT DO NOTHING"), [orders])


def anonymous_calls(orders: list[str]) -> None:
    """Its calls do not show which order they belong to."""
    for order in orders:
        post("/charges", {}, {"Idempotency-Key": order[::-1]})
    each_message(orders)


def call_each(orders: list[str]) -> None:
    for order in orders:
        post("/charges", {"order": order}, {"Idempotency-Key": order})
    each_message(orders)


def stop_at_duplicate(orders: list[str]) -> None:
    """Stores all orders, but charges none after a duplicate."""
    with connect() as db:
        done = {row[0] for row in db.execute("SELECT id FROM claims")}
    call_each(list(takewhile(lambda order: order not in done, orders)))
    each_message(orders)


handle: Callable[[list[str]], None] = globals()[sys.argv[1]]
while True:
    for _, messages in broker.xread({STREAM: 0}, count=10, block=100) or []:
        with suppress(psycopg.OperationalError, OSError):
            handle([fields["order"] for _, fields in messages])
            broker.xdel(STREAM, *(message for message, _ in messages))
