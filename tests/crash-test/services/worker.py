"""Consumes the Redis stream `orders`: worker.py [acknowledge_first] [no_receipt] [poller]."""

import os
import sys
import traceback

import psycopg
import redis

from common import client, connect, insert_all, start_poller
from tenure import TenureError, current_lease

STREAM, GROUP = "orders", "packers"
broker = redis.Redis(port=int(os.environ["REDIS_PORT"]), host="127.0.0.1", decode_responses=True)
options = sys.argv[1:]


def pack(order: str) -> None:
    with connect() as db:
        if "no_receipt" in options:
            with db.transaction():
                insert_all(db, order)
        else:
            current_lease().transaction(db, lambda db: insert_all(db, order))


def acknowledge(message: str) -> None:
    broker.pipeline().xack(STREAM, GROUP, message).xdel(STREAM, message).execute()


def receive() -> list[tuple[str, dict[str, str]]]:
    """A message that has been unacknowledged for half a second, or else a new message."""
    if abandoned := broker.xautoclaim(STREAM, GROUP, "worker", 500, count=1)[1]:
        return abandoned
    streams = broker.xreadgroup(GROUP, "worker", {STREAM: ">"}, count=1, block=100)
    return streams[0][1] if streams else []


def handle(message: str, order: str) -> None:
    if "acknowledge_first" in options:
        acknowledge(message)
    try:
        client.consume("packing", order, lambda: pack(order), wait=1)
    except psycopg.Error, TenureError:
        traceback.print_exc()
    else:
        acknowledge(message)


if "poller" in options:
    start_poller()
while True:
    for message, fields in receive():
        handle(message, fields["order"])
