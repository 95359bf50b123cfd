"""Receipts through asyncpg."""

import inspect
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from asyncpg.pool import PoolConnectionProxy
from asyncpg.prepared_stmt import PreparedStatement

from tenure._internal.receipts.database import already_in_transaction
from tenure._internal.receipts.lifetime import Lifetime
from tenure._internal.receipts.open_transaction import OpenTransaction
from tenure._internal.receipts.statements import WRITE, parse
from tenure.receipts.adapter import AsyncAdapter, Rows


class Asyncpg(AsyncAdapter):
    dialect = "postgresql"
    placeholder = "${}"

    def __init__(self, connection: Any, is_owned: bool = False) -> None:
        self._connection, self._is_owned = connection, is_owned
        self._seen = OpenTransaction(is_blind=not is_owned)

    def _follow(self, tx: Any) -> OpenTransaction:
        return self._seen

    async def transaction[T](self, fn: Callable[[Any], Awaitable[T]]) -> T:
        if self._connection.is_in_transaction():
            raise already_in_transaction()
        self._lifetime = Lifetime()
        async with self._connection.transaction():
            value = await fn(self._connection)
            self._lifetime.check()
        return value

    async def run_body(self, tx: Any, body: Callable[[Any], Any]) -> Any:
        self._lifetime = lifetime = Lifetime()
        handle = _Connection(tx, lifetime, self._seen) if self._is_owned else tx
        return await lifetime.run(body, handle)

    async def query(self, tx: Any, sql: str, values: Sequence[Any]) -> Rows:
        rows: Rows = await tx.fetch(sql, *values)
        return rows


class _Guarded:
    """Forwards everything to its target, and runs the target's queries within a lifetime."""

    def __init__(self, target: Any, lifetime: Lifetime, seen: OpenTransaction) -> None:
        self._guarded = target, lifetime, seen

    def __getattribute__(self, name: str) -> Any:
        target, lifetime, seen = object.__getattribute__(self, "_guarded")
        found = getattr(target, name)
        if name == "transaction":
            return lambda **options: _Savepoint(found(**options), seen)

        def note(*args: Any, **kwargs: Any) -> None:
            if name in ("copy_to_table", "copy_records_to_table"):
                seen.note(WRITE)
            elif name.startswith(("execute", "fetch", "cursor", "copy_from_query")):
                is_prepared = isinstance(target, PreparedStatement)
                given = [*args[:1], kwargs.get("query") or kwargs.get("command")]
                seen.note(parse(target.get_query() if is_prepared else given[0]))

        def cursor(*args: Any, **kwargs: Any) -> Any:
            note(*args, **kwargs)
            return found(*args, **kwargs)

        if name == "cursor":
            return cursor
        # A pool's proxy wraps the coroutine functions in plain ones.
        if not (inspect.ismethod(found) and inspect.iscoroutinefunction(inspect.unwrap(found))):
            return found

        async def query(*args: Any, **kwargs: Any) -> Any:
            with lifetime:
                note(*args, **kwargs)
                result = await found(*args, **kwargs)
            is_prepared = isinstance(result, PreparedStatement)
            return _Guarded(result, lifetime, seen) if is_prepared else result

        return query

    def __repr__(self) -> str:
        return repr(object.__getattribute__(self, "_guarded")[0])


class _Savepoint:
    """A body's nested transaction, which reports its end."""

    def __init__(self, transaction: Any, seen: OpenTransaction) -> None:
        self._transaction, self._seen, self._name = transaction, seen, f"asyncpg {id(self)}"

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transaction, name)

    def _end(self, *, is_kept: bool) -> None:
        if not is_kept:
            self._seen.roll_back_to(self._name)
        self._seen.release(self._name)

    async def start(self) -> None:
        await self._transaction.start()
        self._seen.savepoint(self._name, is_commit=True)

    async def commit(self) -> None:
        await self._transaction.commit()
        self._end(is_kept=True)

    async def rollback(self) -> None:
        await self._transaction.rollback()
        self._end(is_kept=False)

    async def __aenter__(self) -> None:
        await self._transaction.__aenter__()
        self._seen.savepoint(self._name, is_commit=True)

    async def __aexit__(self, *raised: object) -> None:
        self._end(is_kept=raised[0] is None)
        await self._transaction.__aexit__(*raised)


class _Connection(_Guarded, PoolConnectionProxy):  # type: ignore[misc]
    """With this base class, it counts as an ``asyncpg.Connection``."""
