"""What the services share: a database, a payment provider, and background work."""

import os
import threading
import time
import uuid
from contextlib import suppress
from typing import Any

import psycopg

from tenure import Client, TenureError

client = Client(timeout=3)


def connect(*, autocommit: bool = True) -> psycopg.Connection[Any]:
    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=autocommit)


def insert(db: psycopg.Connection[Any], table: str, order: str) -> int:
    rows = db.execute(f"INSERT INTO {table} (id) VALUES (%s) RETURNING number", [order])
    return int(rows.fetchall()[0][0])


def insert_all(db: psycopg.Connection[Any], order: str) -> int:
    insert(db, "orders", order)
    return insert(db, "items", order)


def exists(db: psycopg.Connection[Any], order: str) -> bool:
    return bool(db.execute("SELECT FROM orders WHERE id = %s", [order]).rowcount)


def charge(idempotency_key: str | None) -> str:
    """Without a key, the SDK makes one for each call, and uses it for its own retries."""
    import stripe

    provider = stripe.StripeClient("sk_test", base_addresses={"api": os.environ["STRIPE_URL"]})
    options: Any = {"max_network_retries": 2, "idempotency_key": idempotency_key}
    return provider.v1.charges.create({"amount": 500, "currency": "usd"}, options).id


def start_poller() -> None:
    """Keeps using the database and Tenure, as the relay of an outbox does."""

    def poll() -> None:
        while True:
            with suppress(psycopg.Error, TenureError), connect() as db:
                while True:
                    db.execute("SELECT count(*) FROM orders")
                    client.once("ticks", str(uuid.uuid4()), lambda: None)
                    time.sleep(0.05)

    threading.Thread(target=poll, daemon=True).start()
