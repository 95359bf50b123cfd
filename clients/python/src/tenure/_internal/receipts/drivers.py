"""Finds the adapter for a user's database object. A library is imported only if it is in use."""

import functools
import importlib
import sys
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

from tenure._internal.receipts import endings
from tenure._internal.receipts.database import Database, run_blocking
from tenure._internal.receipts.request import OpenRequest, open_request
from tenure.errors import InvalidArgument
from tenure.receipts.adapter import Adapter, AsyncAdapter, Rows

type Work[T] = Callable[[Database], Coroutine[Any, Any, T]]

_ASYNC_ALCHEMY = "sqlalchemy.ext.asyncio"


@functools.cache
def _adapter(library: str) -> Any:
    # With an import statement, each user's type checker would read all these libraries.
    return importlib.import_module(f"tenure.receipts.on_{library}")


def _is(db: object, module: str, *classes: str) -> bool:
    loaded = sys.modules.get(module)
    return any(isinstance(db, getattr(loaded, name, ())) for name in classes)


def run[T](db: Any, work: Work[T]) -> T:
    value = _run(db, work)
    endings.wait()
    return value


def _run[T](db: Any, work: Work[T]) -> T:
    if _is(db, "sqlalchemy", "Engine", "Connection") or _is(
        db, "sqlalchemy.orm", "Session", "scoped_session"
    ):
        request = open_request()
        # A blocking handler of an ASGI application may write through several of these.
        is_nested = request is not None and db in getattr(request.adapter, "handles", ())
        result: T = _adapter("sqlalchemy").run(db, work, is_nested=is_nested)
        return result
    if _is(db, "psycopg", "Connection"):
        db = _adapter("psycopg").Psycopg(db)
    elif _is(db, "django.db.backends.base.base", "BaseDatabaseWrapper") or _is(
        db, "django.utils.connection", "ConnectionProxy"
    ):
        db = _adapter("django").Django(db.alias)
    if not isinstance(db, Adapter):
        raise InvalidArgument(
            "must be a connection of psycopg 3 or Django, an Engine, Connection or Session of "
            f"SQLAlchemy 2, or a receipts.Adapter, not {type(db).__name__}. For asyncio, use "
            "atransaction and asweep",
            "db",
        )
    return run_blocking(work(Database(db)))


async def arun[T](db: Any, work: Work[T], *, is_owned: bool = False) -> T:
    """``is_owned`` means that Tenure has checked ``db`` out, so that it ends with the body."""
    request = open_request()
    if request is not None and request.is_handle(db) and not _is_blocking(db):
        with request.in_savepoint():
            return await _arun(db, work, is_owned, request)
    value = await _arun(db, work, is_owned, None)
    await endings.await_all()
    return value


async def _arun[T](db: Any, work: Work[T], is_owned: bool, request: OpenRequest | None) -> T:
    """``request`` is the one whose transaction ``db`` is."""
    is_nested = request is not None
    if request is not None and isinstance(request.adapter, AsyncAdapter):
        return await work(Database(_Savepoint(db, request.adapter), is_savepoint=True))
    if _is(db, _ASYNC_ALCHEMY, "async_scoped_session"):
        return await arun(db(), work)
    if _is(db, _ASYNC_ALCHEMY, "AsyncEngine"):
        return await arun_from(db.connect, work)
    if _is(db, "asyncpg", "Pool"):
        return await arun_from(db.acquire, work)
    if _checks_out(db):
        return await arun_from(db, work)
    if _is(db, _ASYNC_ALCHEMY, "AsyncConnection", "AsyncSession"):
        result: T = await db.run_sync(_adapter("sqlalchemy").run, work, db, is_nested, is_owned)
        return result
    if _is(db, "psycopg", "AsyncConnection"):
        db = _adapter("psycopg").AsyncPsycopg(db, is_owned)
    elif _is(db, "asyncpg", "Connection"):
        db = _adapter("asyncpg").Asyncpg(db, is_owned)
    if not isinstance(db, AsyncAdapter):
        raise InvalidArgument(
            "must be a Pool or Connection of asyncpg, an AsyncConnection of psycopg 3, an "
            "AsyncEngine, AsyncConnection or AsyncSession of SQLAlchemy 2, or a "
            f"receipts.AsyncAdapter, not {type(db).__name__}",
            "db",
        )
    return await work(Database(db))


def _is_blocking(db: object) -> bool:
    return _is(db, "sqlalchemy", "Connection") or _is(db, "sqlalchemy.orm", "Session")


def _checks_out(db: object) -> bool:
    """Whether it is a known function that checks a connection out, such as ``pool.connection``."""
    owner = getattr(db, "__self__", None)
    return (
        _is(db, _ASYNC_ALCHEMY, "async_sessionmaker")
        or _is(owner, _ASYNC_ALCHEMY, "AsyncEngine")
        or _is(owner, "asyncpg", "Pool")
        or _is(owner, "psycopg_pool", "AsyncConnectionPool")
    )


async def arun_from[T](source: Any, work: Work[T]) -> T:
    """As :func:`arun`. ``source`` may also be a function that checks a connection out."""
    if _is(getattr(source, "__self__", None), "sqlalchemy", "Engine"):
        source = source.__self__
    elif _is(source, "sqlalchemy.orm", "scoped_session"):
        source = source.session_factory
    made = source() if callable(source) else source
    is_new_session = callable(source) and _is(made, "sqlalchemy.orm", "Session")
    if is_new_session or _is(made, "sqlalchemy", "Engine"):
        return await arun(_adapter("threads").InThread(made, source), work)
    if not callable(source):
        return await arun(source, work)
    async with made as db:
        # A scoped session stays in its registry, for other users.
        return await arun(
            db, work, is_owned=not _is(source, _ASYNC_ALCHEMY, "async_scoped_session")
        )


def pool_of(source: Any) -> tuple[object, int | None]:
    """The pool behind a source of connections, and its maximum size if that is known."""
    pool = getattr(source, "__self__", source)
    if _is(pool, _ASYNC_ALCHEMY, "async_scoped_session") or _is(
        pool, "sqlalchemy.orm", "scoped_session"
    ):
        pool = pool.session_factory
    if _is(pool, _ASYNC_ALCHEMY, "async_sessionmaker") or _is(
        pool, "sqlalchemy.orm", "sessionmaker"
    ):
        pool = pool.kw.get("bind") or pool
    if _is(pool, _ASYNC_ALCHEMY, "AsyncEngine") or _is(pool, "sqlalchemy", "Engine"):
        pool = pool.pool
    if _is(pool, "sqlalchemy", "QueuePool") and pool._max_overflow >= 0:
        return pool, pool.size() + pool._max_overflow
    if _is(pool, "asyncpg", "Pool"):
        return pool, pool.get_max_size()
    if _is(pool, "psycopg_pool", "AsyncConnectionPool"):
        return pool, pool.max_size or None
    return pool, None


def is_pool_exhausted(error: BaseException) -> bool:
    # Django wraps the pool's error.
    return _is(error, "sqlalchemy.exc", "TimeoutError") or any(
        _is(one, "psycopg_pool", "PoolTimeout", "TooManyRequests")
        for one in (error, error.__cause__)
    )


class _Savepoint(AsyncAdapter):
    """A handler's own receipt. The request's receipt decides whether the record is completed."""

    def __init__(self, tx: Any, outer: AsyncAdapter) -> None:
        self._tx, self._outer = tx, outer
        self.dialect, self.placeholder = outer.dialect, outer.placeholder

    async def transaction[T](self, fn: Callable[[Any], Awaitable[T]]) -> T:
        savepoint = f"SAVEPOINT tenure_{id(self)}"
        await self.query(self._tx, savepoint, [])
        try:
            value = await fn(self._tx)
        except BaseException:
            await self.query(self._tx, f"ROLLBACK TO {savepoint}", [])
            raise
        await self.query(self._tx, f"RELEASE {savepoint}", [])
        return value

    async def query(self, tx: Any, sql: str, values: Sequence[Any]) -> Rows:
        return await self._outer.query(tx, sql, values)

    def error_code(self, error: BaseException) -> str | int | None:
        return self._outer.error_code(error)


def in_django_transaction() -> bool:
    """Whether the caller is inside a transaction of Django, other than a test's."""
    is_loaded = "django.db.backends.base.base" in sys.modules
    return is_loaded and bool(_adapter("django").has_open_transaction())
