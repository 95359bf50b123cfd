"""A Flask service without Tenure, for gunicorn: `races:app("HANDLER")`."""

import hashlib
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import psycopg
from flask import Flask, request

from web import connect

INSERT = "INSERT INTO orders (id) VALUES (%s)"
CLAIM = "INSERT INTO claims VALUES (%s) ON CONFLICT DO NOTHING"
process_lock = threading.Lock()
seen: set[str] = set()


def insert_if_new(db: psycopg.Connection[Any], order: str) -> None:
    if not db.execute("SELECT FROM orders WHERE id = %s", [order]).rowcount:
        db.execute(INSERT, [order])


# The planted bugs.


def check_then_insert(order: str) -> None:
    with connect() as db:
        insert_if_new(db, order)


def mutex(order: str) -> None:
    with process_lock:
        check_then_insert(order)


def in_memory(order: str) -> None:
    if order not in seen:
        seen.add(order)
        check_then_insert(order)


def claim_first(order: str) -> None:
    with connect() as db:
        if db.execute(CLAIM, [order]).rowcount:
            db.execute(INSERT, [order])


# Correct handlers.


def unique_key(order: str) -> None:
    with connect(autocommit=False) as db:
        if db.execute(CLAIM, [order]).rowcount:
            db.execute(INSERT, [order])


def row_lock(order: str) -> None:
    with connect(autocommit=False) as db:
        db.execute("SELECT FROM stock FOR UPDATE")
        insert_if_new(db, order)


def advisory_lock(order: str) -> None:
    with connect(autocommit=False) as db:
        db.execute("SELECT pg_advisory_xact_lock(17)")
        insert_if_new(db, order)


def hashed_key(order: str) -> None:
    digest = hashlib.sha256(order.encode()).hexdigest()
    with connect() as db:
        if db.execute("SELECT FROM claims WHERE id = %s", [digest]).rowcount:
            return
        with db.transaction():
            if db.execute(CLAIM, [digest]).rowcount:
                db.execute(INSERT, [order])
        db.execute(CLAIM, [f"audit of {order}"])


def poll() -> None:
    while True:
        with suppress(psycopg.Error), connect() as db:
            db.execute("SELECT FROM jobs WHERE queue = '' FOR UPDATE SKIP LOCKED")
            db.execute("DELETE FROM jobs WHERE queue = ''")
        time.sleep(0.1)


def app(name: str, *options: str) -> Flask:
    flask = Flask(__name__)
    handler: Callable[[str], None] = globals()[name]

    @flask.post("/orders")
    def create() -> tuple[str, int]:
        handler(request.get_json()["order"])
        return "", 201

    if "poller" in options:
        threading.Thread(target=poll, daemon=True).start()
    return flask
