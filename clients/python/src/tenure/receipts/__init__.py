"""Receipts: the result of an action commits in the same SQL transaction as its effect.

:meth:`tenure.Held.transaction` writes them under a lease, and :func:`transaction` without one. This
module also has the table's schema and its upkeep, and the interface for other database libraries.
"""

from __future__ import annotations

import importlib
from collections.abc import Awaitable
from typing import Any, Callable

from tenure.codec import Codec, Json
from tenure.commands import Duration, Key, key_text, seconds
from tenure.errors import InvalidArgument
from tenure.receipts import contract, drivers, protocol
from tenure.receipts.adapter import Adapter, AsyncAdapter, CommitHook, Rows, T
from tenure.receipts.dialects import dialect_of
from tenure.receipts.ledger import Ledger
from tenure.receipts.request import keep_writes

__all__ = [
    "Adapter",
    "AsyncAdapter",
    "CommitHook",
    "Rows",
    "acheck_adapter",
    "asweep",
    "atransaction",
    "check_adapter",
    "keep_writes",
    "schema",
    "sqlalchemy_table",
    "sweep",
    "transaction",
]


def transaction(
    db: Any,
    scope: str,
    key: Key,
    body: Callable[[Any], T],
    *,
    fingerprint: str | None = None,
    step: str = "",
    wait: Duration = protocol.WAIT,
    codec: Codec | None = None,
    returns: Any = None,
    schema: str | None = None,
    join: bool | None = None,
    isolation: str | None = None,
) -> T:
    """Runs ``body`` in a SQL transaction once for a scope and key, without a lease or a cluster.
    The result commits with the transaction as a receipt, and a duplicate returns that result. A
    concurrent duplicate waits in the database. :meth:`tenure.Held.transaction` describes the
    options. Both use the same row, so each returns the other's result."""
    name = protocol.Name(scope, key_text(key), step)
    protocol.check_name(name, fingerprint)
    codec = protocol.codec_of(body, codec, returns, Json())
    work: drivers.Work[T] = protocol.Transaction(
        Ledger(), name, fingerprint, body, codec, wait, schema, join, isolation=isolation
    ).run
    return drivers.run(db, work)


async def atransaction(
    db: Any,
    scope: str,
    key: Key,
    body: Callable[[Any], Awaitable[T]],
    *,
    fingerprint: str | None = None,
    step: str = "",
    wait: Duration = protocol.WAIT,
    codec: Codec | None = None,
    returns: Any = None,
    schema: str | None = None,
    join: bool | None = None,
    isolation: str | None = None,
) -> T:
    """Runs ``body`` in a transaction of an asynchronous ``db`` once for a scope and key, without a
    lease or a cluster. A duplicate returns the stored result. See :func:`transaction`."""
    name = protocol.Name(scope, key_text(key), step)
    protocol.check_name(name, fingerprint)
    codec = protocol.codec_of(body, codec, returns, Json())
    work: drivers.Work[T] = protocol.Transaction(
        Ledger(), name, fingerprint, body, codec, wait, schema, join, isolation=isolation
    ).run
    return await drivers.arun(db, work)


def schema(dialect: str, *, schema: str | None = None) -> list[str]:
    """The statements that create the table, for "postgresql", "mysql", "mariadb" or "sqlite". Run
    them in a migration. ``schema`` names an existing schema, or a database of MySQL."""
    found = dialect_of(dialect)
    return found.create(found.table(schema))


def sqlalchemy_table(metadata: Any, *, schema: str | None = None) -> Any:
    """Adds the table to a SQLAlchemy ``MetaData``, for ``create_all`` and for Alembic."""
    return importlib.import_module("tenure.receipts.table").define(metadata, schema)


def sweep(db: Any, older_than: Duration, *, batch: int = 1000, schema: str | None = None) -> int:
    """Deletes old receipts, ``batch`` in each transaction, and returns their number. Their keys can
    then have an effect again. ``db`` is as for :meth:`tenure.Held.transaction`."""
    return drivers.run(db, _sweep(older_than, batch, schema))


async def asweep(
    db: Any, older_than: Duration, *, batch: int = 1000, schema: str | None = None
) -> int:
    """Deletes old receipts from an asynchronous ``db``, ``batch`` in each transaction, and returns
    their number. Their keys can then have an effect again."""
    return await drivers.arun(db, _sweep(older_than, batch, schema))


def check_adapter(db: Any, other: Any = None, *, schema: str | None = None) -> None:
    """Tests an :class:`Adapter`, and raises AssertionError with the first case that it fails.

    It needs the table of receipts, and no cluster. Some cases use a second connection, from another
    thread: pass an adapter for it as ``other``, unless ``db`` has a pool. One case nests two
    transactions, so a blocking pool needs two connections or a timeout.
    """
    contract.check(db, db if other is None else other, schema)


async def acheck_adapter(db: Any, other: Any = None, *, schema: str | None = None) -> None:
    """Tests an :class:`AsyncAdapter`, and raises AssertionError with the first case that it fails.
    :func:`check_adapter` describes the table and the connections that the test needs."""
    await contract.acheck(db, db if other is None else other, schema)


def _sweep(older_than: Duration, batch: int, schema: str | None) -> drivers.Work[int]:
    if type(batch) is not int or batch < 1:
        raise InvalidArgument("must be an integer of at least 1", "batch")
    age = seconds(older_than, "older_than")
    return lambda database: protocol.sweep(database, age, batch, schema)
