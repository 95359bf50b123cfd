"""Runs the statements of receipts through an adapter.

The protocol is written once, as coroutines. With a blocking adapter they never suspend.
"""

import functools
import logging
import math
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, NamedTuple, cast

from tenure._internal.receipts.dialects import Fault, dialect_of
from tenure._internal.receipts.open_transaction import is_own_statement
from tenure.errors import InvalidArgument, ReceiptError
from tenure.receipts.adapter import Adapter, AsyncAdapter

log = logging.getLogger("tenure")


class Executed(NamedTuple):
    row: list[str | None] | None
    changed: int | None
    """The number of affected rows, if the adapter reports it."""


class SavepointLost(ReceiptError):
    """Stands for the error of a rollback to a savepoint, if the library hides that."""


class Database:
    """An adapter of either kind."""

    def __init__(self, adapter: Adapter | AsyncAdapter, *, is_savepoint: bool = False) -> None:
        self.adapter = adapter
        self.is_savepoint = is_savepoint
        """Whether its transactions are savepoints in that of a whole request."""
        self.dialect = dialect_of(adapter.dialect)
        self.is_joined = isinstance(adapter, Adapter) and adapter.in_transaction()

    async def transaction[T](self, work: Callable[[Any], Coroutine[Any, Any, T]]) -> T:
        if isinstance(self.adapter, AsyncAdapter):
            return await self.adapter.transaction(work)
        return self.adapter.transaction(lambda tx: run_blocking(work(tx)))

    async def call(self, tx: Any, body: Callable[[Any], Any]) -> Any:
        value = self.adapter.run_body(tx, body)
        return await value if isinstance(self.adapter, AsyncAdapter) else value

    async def execute(
        self, tx: Any, statement: str, table: str, *values: str | bytes | None, **numbers: int
    ) -> Executed:
        """Runs a statement of a dialect. Returns its first row."""
        rows = await self._query(tx, statement, table, values, numbers)
        if isinstance(rows, int):
            # In the DB-API, -1 means unknown.
            return Executed(None, rows if rows >= 0 else None)
        return Executed(_texts(rows[0]) if rows else None, None)

    async def select(
        self, tx: Any, statement: str, table: str, *values: str
    ) -> list[list[str | None]]:
        """As :meth:`execute`, but returns all rows."""
        rows = await self._query(tx, statement, table, values, {})
        return [] if isinstance(rows, int) else [_texts(row) for row in rows]

    async def _query(
        self,
        tx: Any,
        statement: str,
        table: str,
        values: tuple[str | bytes | None, ...],
        numbers: Mapping[str, int],
    ) -> Any:
        adapter = self.adapter
        sql = _numbered(statement, adapter.placeholder).format(
            table=adapter.escape(table), **numbers
        )
        outer = is_own_statement.set(True)
        try:
            rows: Any = adapter.query(tx, sql, [self.dialect.bind(value) for value in values])
            rows = await rows if isinstance(adapter, AsyncAdapter) else rows
        except Exception as error:
            if self.fault(error) is not Fault.NO_TABLE:
                raise
            schema = ";\n".join(self.dialect.create(table))
            raise ReceiptError(f"the table {table} is missing. Run:\n{schema};") from error
        finally:
            is_own_statement.reset(outer)
        return rows

    async def limit_wait(self, tx: Any, seconds: float) -> str:
        """Limits PostgreSQL's wait for locks. Returns the previous limit."""
        limit = str(math.ceil(seconds * 1000))
        row, _ = await self.execute(tx, self.dialect.limit_wait, "", limit)
        if row is None or row[0] is None:
            raise ReceiptError("the adapter's query did not return the rows of a statement")
        return row[0]

    def fault(self, error: BaseException) -> Fault | None:
        if isinstance(error, SavepointLost):
            return Fault.NO_SAVEPOINT
        code = self.adapter.error_code(error)
        if code is not None:
            return self.dialect.fault([code])
        # SQLAlchemy and Django wrap the driver's error.
        for one in (getattr(error, "orig", None), error.__cause__, error):
            if one is None:
                continue
            codes = [getattr(one, name, None) for name in ("sqlstate", "pgcode")]
            # pg8000 passes the fields of the server's message.
            codes += [it.get("C") if isinstance(it, Mapping) else it for it in one.args[:1]]
            if fault := self.dialect.fault(codes):
                return fault
        return None


@functools.lru_cache(maxsize=128)
def _numbered(statement: str, placeholder: str) -> str:
    first, *rest = statement.split("?")
    return first + "".join(placeholder.format(n) + part for n, part in enumerate(rest, 1))


def _texts(row: Any) -> list[str | None]:
    return [_text(column) for column in (row.values() if isinstance(row, Mapping) else row)]


def _text(column: Any) -> str | None:
    if isinstance(column, (bytes, bytearray, memoryview)):
        return bytes(column).decode()
    return None if column is None else str(column)


def already_in_transaction() -> InvalidArgument:
    return InvalidArgument(
        "the connection is in a transaction, which could roll back after the record is complete: "
        "commit it first, or use Django's atomic() or a SQLAlchemy Session on an Engine",
        "db",
    )


def warn_of_other_database(name: str) -> None:
    log.warning(
        "the body of a receipt wrote to another database, %s. The receipt does not cover that "
        "write, which can be lost or repeated: give it a receipt of its own, or use an outbox",
        name,
    )


def run_blocking[T](work: Coroutine[Any, Any, T]) -> T:
    try:
        work.send(None)
    except StopIteration as done:
        return cast("T", done.value)
    work.close()
    raise RuntimeError("a blocking database call has suspended")
