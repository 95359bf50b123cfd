"""Receipts make SQL writes happen exactly once. A receipt is a row in the table ``tenure_receipts``
that stores an action's result, and commits in the same transaction as the action's writes.

:meth:`tenure.Held.transaction` writes a receipt under a lease, and :func:`transaction` writes one
without a lease. This module also creates and cleans up the table, and has the interface for other
database libraries.
"""

import importlib
from collections.abc import Awaitable, Callable
from typing import Any

from tenure._internal.receipts import contract, drivers, protocol
from tenure._internal.receipts.dialects import dialect_of
from tenure._internal.receipts.ledger import Ledger
from tenure._internal.receipts.request import keep_writes
from tenure.codec import Codec, Json
from tenure.commands import Duration, Key, action_key, seconds
from tenure.errors import InvalidArgument
from tenure.receipts.adapter import Adapter, AsyncAdapter, CommitHook, Rows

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


def transaction[T](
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
    """Calls ``body`` in a SQL transaction that commits at most once per scope, key and ``step``,
    and returns its result. It needs no lease and no Tenure cluster.

    The transaction also stores the result in a *receipt*, a row of the table ``tenure_receipts``. A
    duplicate returns that result without calling ``body``. A concurrent duplicate waits in the
    database for up to ``wait`` seconds (5 by default; MySQL and SQLite use the connection's lock
    timeout), and then raises :class:`AlreadyInProgress`. If both calls have a ``fingerprint`` and
    the two differ, the duplicate raises :class:`FingerprintMismatch`.

    ``db`` is a psycopg 3 or Django connection, a SQLAlchemy Engine, Connection or Session, or an
    :class:`Adapter`. ``body`` gets the connection or session to write through (from an adapter, its
    ``tx``), and must not commit or roll back. If ``body`` raises, nothing is stored. By default,
    the call joins a transaction that you have begun on a Django connection or a Session, and you
    must then commit it. :meth:`tenure.Held.transaction` shares these receipts, and describes the
    other options.

    A Session needs a default ``bind``: its ``get_bind()`` must return the primary database when
    called without a mapper. A bare connection in a transaction is refused, because nothing would
    report its commit.
    """
    name = protocol.Name(scope, action_key(key), step)
    protocol.check_name(name, fingerprint)
    codec = protocol.codec_of(body, codec, returns, Json())
    work: drivers.Work[T] = protocol.Transaction(
        Ledger(), name, fingerprint, body, codec, wait, schema, join, isolation=isolation
    ).run
    return drivers.run(db, work)


async def atransaction[T](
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
    """Awaits ``body`` in a SQL transaction that commits at most once per scope, key and ``step``,
    and returns its result. It needs no lease and no Tenure cluster.

    The transaction also stores the result in a *receipt*, a row of the table ``tenure_receipts``. A
    duplicate returns that result without calling ``body``. A concurrent duplicate waits in the
    database for up to ``wait`` seconds (5 by default; MySQL and SQLite use the connection's lock
    timeout), and then raises :class:`AlreadyInProgress`. If both calls have a ``fingerprint`` and
    the two differ, the duplicate raises :class:`FingerprintMismatch`.

    ``db`` is an asyncpg Pool or Connection, a psycopg 3 AsyncConnection, a SQLAlchemy AsyncEngine,
    AsyncConnection or AsyncSession, or an :class:`AsyncAdapter`. ``body`` gets the connection or
    session to write through (from an adapter, its ``tx``), and must not commit or roll back. If
    ``body`` raises, nothing is stored. By default, the call joins a transaction that you have begun
    on an AsyncSession, and you must then commit it. :meth:`tenure.Held.transaction` describes the
    other options.
    """
    name = protocol.Name(scope, action_key(key), step)
    protocol.check_name(name, fingerprint)
    codec = protocol.codec_of(body, codec, returns, Json())
    work: drivers.Work[T] = protocol.Transaction(
        Ledger(), name, fingerprint, body, codec, wait, schema, join, isolation=isolation
    ).run
    return await drivers.arun(db, work)


def schema(dialect: str, *, schema: str | None = None) -> list[str]:
    """Returns the SQL statements that create the table ``tenure_receipts``, for you to run in a
    migration. ``dialect`` is "postgresql", "mysql", "mariadb" or "sqlite". ``schema`` is an
    existing schema (in MySQL, a database) in which to create the table. None uses the connection's
    default. With SQLite, passing a ``schema`` raises :class:`InvalidArgument`."""
    found = dialect_of(dialect)
    return found.create(found.table(schema))


def sqlalchemy_table(metadata: Any, *, schema: str | None = None) -> Any:
    """Defines the table ``tenure_receipts`` in a SQLAlchemy ``MetaData``, so that ``create_all``
    and Alembic create it, and returns the ``Table``. ``schema`` is the database schema for the
    table."""
    return importlib.import_module("tenure.receipts.table").define(metadata, schema)


def sweep(db: Any, older_than: Duration, *, batch: int = 1000, schema: str | None = None) -> int:
    """Deletes the rows of ``tenure_receipts`` that were written more than ``older_than`` seconds
    ago, and returns how many it deleted. A later duplicate of a deleted key can repeat its writes,
    so choose an age beyond any retry.

    Each transaction deletes up to ``batch`` rows, so call this function outside a transaction.
    ``db`` is a psycopg 3 or Django connection, a SQLAlchemy Engine, Connection or Session, or an
    :class:`Adapter`.
    """
    return drivers.run(db, _sweep(older_than, batch, schema))


async def asweep(
    db: Any, older_than: Duration, *, batch: int = 1000, schema: str | None = None
) -> int:
    """Deletes the rows of ``tenure_receipts`` that were written more than ``older_than`` seconds
    ago, and returns how many it deleted. A later duplicate of a deleted key can repeat its writes,
    so choose an age beyond any retry.

    Each transaction deletes up to ``batch`` rows, so call this function outside a transaction.
    ``db`` is an asyncpg Pool or Connection, a psycopg 3 AsyncConnection, one of SQLAlchemy's
    asyncio classes, or an :class:`AsyncAdapter`.
    """
    return await drivers.arun(db, _sweep(older_than, batch, schema))


def check_adapter(db: Any, other: Any = None, *, schema: str | None = None) -> None:
    """Runs a conformance test of your :class:`Adapter` ``db`` against its real database, and raises
    AssertionError for the first check that fails.

    The table ``tenure_receipts`` must exist, and no cluster is needed. Some checks use a second
    connection from another thread: pass an adapter for it as ``other``, unless ``db`` has a pool.
    One check nests two transactions, so a blocking pool needs two connections or a timeout.
    """
    contract.check(db, db if other is None else other, schema)


async def acheck_adapter(db: Any, other: Any = None, *, schema: str | None = None) -> None:
    """Runs a conformance test of your :class:`AsyncAdapter` ``db`` against its real database, and
    raises AssertionError for the first check that fails.

    The table ``tenure_receipts`` must exist, and no cluster is needed. Some checks use a second
    connection: pass an adapter for it as ``other``, unless ``db`` has a pool of at least two
    connections.
    """
    await contract.acheck(db, db if other is None else other, schema)


def _sweep(older_than: Duration, batch: int, schema: str | None) -> drivers.Work[int]:
    if type(batch) is not int or batch < 1:
        raise InvalidArgument("must be an integer of at least 1", "batch")
    age = seconds(older_than, "older_than")
    return lambda database: protocol.sweep(database, age, batch, schema)
