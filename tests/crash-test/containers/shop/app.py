"""A WSGI application that takes orders, and a worker that mails them: see HANDLER and WORKER."""

import functools
import os
import time
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any

import psycopg2

from tenure import AlreadyInProgress, Client

MAIL = "INSERT INTO mails VALUES (%s) ON CONFLICT DO NOTHING"
MARK = "UPDATE orders SET done = true WHERE id = %s"
client = functools.cache(Client)


def execute(statement: str, *parameters: str) -> list[tuple[str]]:
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as db, db, db.cursor() as cursor:
        cursor.execute(statement, parameters)
        return cursor.fetchall() if cursor.description else []


def insert(order: str) -> None:
    execute("INSERT INTO orders (id) VALUES (%s)", order)


def unique_key(order: str) -> None:
    claim = "INSERT INTO claims VALUES (%s) ON CONFLICT DO NOTHING RETURNING id"
    execute(f"WITH new AS ({claim}) INSERT INTO orders (id) TABLE new", order)


def check_then_insert(order: str) -> None:
    if not execute("SELECT id FROM orders WHERE id = %s", order):
        insert(order)


HANDLERS: dict[str, Callable[[str], object]] = {
    "unique_key": unique_key,
    "check_then_insert": check_then_insert,
    "once": lambda order: client().once("orders", order, lambda: insert(order)),
    "once_and_check": lambda order: client().once(
        "orders", order, lambda: check_then_insert(order)
    ),
}


def app(request: dict[str, Any], respond: Callable[..., object]) -> list[bytes]:
    try:
        HANDLERS[os.environ["HANDLER"]](request["wsgi.input"].read().decode())
    except AlreadyInProgress:
        respond("409 Conflict", [("Retry-After", "1")])
    else:
        respond("201 Created", [])
    return []


def work() -> None:
    """It remembers its orders, so only a real kill shows the fault of marking an order first."""
    statements = [MARK, MAIL] if os.environ["WORKER"] == "mark_first" else [MAIL, MARK]
    orders: set[str] = set()
    while True:
        with suppress(psycopg2.Error):
            orders |= {order for (order,) in execute("SELECT id FROM orders WHERE NOT done")}
            for order in list(orders):
                for statement in statements:
                    execute(statement, order)
                orders.remove(order)
        time.sleep(0.2)


if __name__ == "__main__":
    work()
