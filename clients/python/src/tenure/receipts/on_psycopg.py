"""Receipts through psycopg 3."""

import contextlib
import functools
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any

import psycopg
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from tenure._internal.receipts.database import already_in_transaction
from tenure._internal.receipts.lifetime import Lifetime, unawaited_failure
from tenure._internal.receipts.open_transaction import OpenTransaction
from tenure._internal.receipts.statements import parse
from tenure.receipts.adapter import Adapter, AsyncAdapter, Rows


def _require_idle(connection: psycopg.BaseConnection[Any]) -> None:
    # For a closed connection, psycopg has the better error.
    if not connection.closed and connection.info.transaction_status != TransactionStatus.IDLE:
        raise already_in_transaction()


class Psycopg(Adapter):
    dialect = "postgresql"

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        _require_idle(connection)
        self._connection = connection

    def transaction[T](self, fn: Callable[[Any], T]) -> T:
        with self._connection.transaction() as transaction:
            # Another thread may have begun since the check.
            if transaction.savepoint_name:
                raise already_in_transaction()
            return fn(self._connection)

    def query(self, tx: Any, sql: str, values: Sequence[Any]) -> Rows:
        # The connection may have other factories for cursors and rows.
        with psycopg.Cursor(tx, row_factory=tuple_row) as cursor:
            cursor.execute(sql, values)
            return cursor.fetchall() if cursor.description else []


class AsyncPsycopg(AsyncAdapter):
    dialect = "postgresql"

    def __init__(self, connection: psycopg.AsyncConnection[Any], is_owned: bool = False) -> None:
        _require_idle(connection)
        self._connection, self._is_owned = connection, is_owned
        self._seen = OpenTransaction(is_blind=not is_owned)

    def _follow(self, tx: Any) -> OpenTransaction:
        return self._seen

    async def transaction[T](self, fn: Callable[[Any], Awaitable[T]]) -> T:
        connection = self._connection
        _require_idle(connection)
        self._lifetime = Lifetime()
        async with connection.transaction():
            value = await fn(connection)
            # Another task's query may have followed the store. A COMMIT would hide its failure.
            async with connection.lock:
                if connection.info.transaction_status == TransactionStatus.INERROR:
                    raise unawaited_failure()
            self._lifetime.check()
        return value

    async def run_body(self, tx: Any, body: Callable[[Any], Any]) -> Any:
        self._lifetime = lifetime = Lifetime()
        return await lifetime.run(
            body, _guarded(tx.__class__)(tx, lifetime, self._seen) if self._is_owned else tx
        )

    async def query(self, tx: Any, sql: str, values: Sequence[Any]) -> Rows:
        # A nested receipt sends its savepoints this way.
        self._seen.note(parse(sql))
        async with psycopg.AsyncCursor(tx, row_factory=tuple_row) as cursor:
            await cursor.execute(sql, values)
            return await cursor.fetchall() if cursor.description else []


@functools.cache
def _guarded(base: Any) -> Any:
    class Guarded(base):  # type: ignore[misc]
        """Shares the state of a connection, which a pool hands to its next user unchanged."""

        __slots__ = ("_lifetime", "_seen")

        def __init__(self, connection: Any, lifetime: Lifetime, seen: OpenTransaction) -> None:
            self.__dict__, self._lifetime = vars(connection), lifetime  # type: ignore[misc]
            self._seen = seen

        @property
        def cursor_factory(self) -> Any:
            return _reporting(vars(self)["cursor_factory"])

        @cursor_factory.setter
        def cursor_factory(self, factory: Any) -> None:
            shared: Any = vars(self)
            shared["cursor_factory"] = factory

        def __del__(self) -> None:
            """The connection stays open."""

        @contextlib.asynccontextmanager
        async def transaction(self, *args: Any, **kwargs: Any) -> AsyncIterator[Any]:
            async with super().transaction(*args, **kwargs) as savepoint:
                name, is_kept = f"psycopg {id(savepoint)}", False
                self._seen.savepoint(name, is_commit=True)
                try:
                    yield savepoint
                    is_kept = not savepoint.force_rollback
                finally:
                    if not is_kept:
                        self._seen.roll_back_to(name)
                    self._seen.release(name)

        @property
        def lock(self) -> _Lock:
            """Every operation of a connection or of its cursors takes this lock."""
            return _Lock(vars(self)["lock"], self._lifetime)

    return Guarded


@functools.cache
def _reporting(base: Any) -> Any:
    class Reporting(base):  # type: ignore[misc]
        """A cursor that reports its statements to the transaction of its guarded connection."""

        def execute(self, query: Any, *args: Any, **kwargs: Any) -> Any:
            return super().execute(self._note(query), *args, **kwargs)

        def executemany(self, query: Any, *args: Any, **kwargs: Any) -> Any:
            return super().executemany(self._note(query), *args, **kwargs)

        def stream(self, query: Any, *args: Any, **kwargs: Any) -> Any:
            return super().stream(self._note(query), *args, **kwargs)

        def copy(self, statement: Any, *args: Any, **kwargs: Any) -> Any:
            return super().copy(self._note(statement), *args, **kwargs)

        def _note(self, query: Any) -> Any:
            if (seen := getattr(self.connection, "_seen", None)) is not None:
                seen.note(parse(query))
            return query

    return Reporting


class _Lock:
    """A connection's lock, within a lifetime. A pipeline takes one such object many times."""

    def __init__(self, lock: Any, lifetime: Lifetime) -> None:
        self._lock, self._lifetime = lock, lifetime

    def __getattr__(self, name: str) -> Any:
        return getattr(self._lock, name)

    async def __aenter__(self) -> None:
        with contextlib.ExitStack() as entered:
            entered.enter_context(self._lifetime)
            await self._lock.acquire()
            entered.pop_all()

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self._lock.release()
        self._lifetime.__exit__(kind, error, trace)
