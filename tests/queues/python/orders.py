"""The reader's code in the Python recipes. The oracle says what each run does."""

import asyncio
import functools
import inspect
import json
import os
from http.client import HTTPConnection

import psycopg

from tenure import current_lease, portable_fingerprint

VALUES = {"ok": "packed", "large": "x" * 2**21, "opaque": object()}


def tell(event, order):
    connection = HTTPConnection(os.environ["ORACLE"].removeprefix("http://"))
    try:
        connection.request("GET", f"/{event}/{order['id']}")
        return connection.getresponse().read().decode()
    finally:
        connection.close()


@functools.cache
def database():
    port = os.environ["TENURE_TEST_POSTGRESQL_PORT"]
    return psycopg.connect(host="127.0.0.1", port=port, user="tenure", autocommit=True)


def parse(body):
    order = json.loads(body)
    tell("delivered", order)
    return order


def fingerprint(order):
    return portable_fingerprint(order["amount"])


def pack(order):
    def insert(db):
        db.execute("INSERT INTO packed VALUES (%s)", [order["id"]])

    word, lease = tell("began", order), current_lease()
    if word == "keep" and lease:
        lease.keep()
    if word in ("throw", "keep"):
        raise RuntimeError("the action has failed")
    if word == "write" and lease:
        lease.transaction(database(), insert)
    elif word == "write":
        insert(database())
    return VALUES[tell("written", order)]


async def apack(order):
    return await asyncio.to_thread(pack, order)


def without_tenure(_scope, _key, action, **_options):
    value = action()
    return value if inspect.isawaitable(value) else True
