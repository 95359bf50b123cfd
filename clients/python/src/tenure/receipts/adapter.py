"""The interface between receipts and a database library. The library owns the transaction."""

from __future__ import annotations

import inspect
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Sequence
from typing import Any, Callable, TypeVar, Union

T = TypeVar("T")

Rows = Union[Sequence[Any], int]
"""Rows as sequences or mappings. For a statement without a result set: ``[]``, or the number of
affected rows, which saves two statements on MySQL."""


class CommitHook(ABC):
    """Learns how a joined transaction ends. Only the first call counts, and dropping the hook
    counts as a rollback."""

    @abstractmethod
    def committed(self, connection: Any) -> None:
        """The hook passes ``connection`` to ``query``, to confirm the commit with a read."""

    @abstractmethod
    def rolled_back(self) -> None:
        """The transaction, or a savepoint around the receipt, was rolled back."""


class _Common:
    dialect: str
    """ "postgresql", "mysql", "mariadb" or "sqlite"."""
    placeholder = "%s"
    """How the library writes a parameter. ``{}`` is its number from 1, as in ``"${}"``."""

    def error_code(self, error: BaseException) -> str | int | None:
        """The SQLSTATE, or MySQL's error number. Override this if the library has it neither as
        ``sqlstate``, nor as ``pgcode``, nor as the first argument of the error or of its cause."""
        return None

    def escape(self, name: str) -> str:
        """Escapes a quoted table name, so that the library finds no placeholder in it."""
        return name.replace("%", "%%") if self.placeholder == "%s" else name

    def _takes_isolation(self, level: str) -> bool:
        """Called with the option ``isolation``. Returns whether to apply it."""
        return True

    def _read_only_advice(self) -> str | None:
        """Why a claim may have reached a read-only database, if the library can be the cause."""
        return None


class Adapter(_Common, ABC):
    """Lets receipts use a blocking library. Test it with :func:`tenure.receipts.check_adapter`."""

    @abstractmethod
    def transaction(self, fn: Callable[[Any], T]) -> T:
        """Calls ``fn(tx)`` once in a new transaction. Commits if it returns, and rolls back if it
        raises. ``tx`` is the library's own object, which the body gets too.

        If the library would only nest a savepoint, raise, or implement :meth:`in_transaction`."""

    @abstractmethod
    def query(self, tx: Any, sql: str, values: Sequence[Any]) -> Rows:
        """Runs one statement. Values are strings or None; on SQLite also bytes."""

    def in_transaction(self) -> bool:
        """Whether the caller has a transaction open that a receipt can join. If so,
        :meth:`transaction` must use a savepoint, and :meth:`watch` must be implemented. If the
        rollback to that savepoint fails, raise its error, and keep the caller from committing."""
        return False

    def watch(self, hook: CommitHook) -> None:
        """Tells the hook how the caller's transaction ends."""
        raise NotImplementedError

    def run_body(self, tx: Any, body: Callable[[Any], Any]) -> Any:
        """Runs the user's function. An ORM flushes its pending writes after it."""
        return body(tx)


class AsyncAdapter(_Common, ABC):
    """Lets receipts use an asyncio database library. Test your adapter with
    :func:`tenure.receipts.acheck_adapter`. Unlike :class:`Adapter`, an asynchronous adapter cannot
    join a caller's transaction."""

    @abstractmethod
    async def transaction(self, fn: Callable[[Any], Awaitable[T]]) -> T:
        """Awaits ``fn(tx)`` once in a new transaction, and returns its result. Commits if ``fn``
        returns, and rolls back if it raises. ``tx`` is the library's own transaction object."""

    @abstractmethod
    async def query(self, tx: Any, sql: str, values: Sequence[Any]) -> Rows:
        """Runs one statement in ``tx``, and returns its rows. Values are strings or None; on SQLite
        also bytes."""

    async def run_body(self, tx: Any, body: Callable[[Any], Any]) -> Any:
        """Runs the user's function, and returns its result. Override this method to flush an ORM's
        pending writes afterwards."""
        return await awaited(body(tx))


async def awaited(value: Any) -> Any:
    """The result of a function that may be a coroutine function."""
    return await value if inspect.isawaitable(value) else value
