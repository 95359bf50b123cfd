"""The interface between receipts and a database library. The library owns the transaction."""

import inspect
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from tenure._internal.receipts.open_transaction import OpenTransaction

Rows = Sequence[Any] | int
"""What an adapter's ``query`` returns: the result rows, as sequences or mappings. For a statement
without a result set, return ``[]``, or the number of affected rows, which saves two statements on
MySQL."""


class CommitHook(ABC):
    """The callback object that :meth:`Adapter.watch` receives. The adapter calls it to tell Tenure
    whether the application's own transaction, in which a receipt was written, committed or rolled
    back. Only the first call counts, and a hook that is garbage collected without a call counts as
    a rollback."""

    @abstractmethod
    def committed(self, connection: Any) -> None:
        """Call this method after the application's transaction has committed, so that Tenure can
        complete the record. Tenure passes ``connection`` to the adapter's ``query`` as ``tx``, to
        confirm the commit by reading the receipt."""

    @abstractmethod
    def rolled_back(self) -> None:
        """Call this method after the application's transaction, or a savepoint around the receipt
        (the row that records the action's result), was rolled back. Tenure then does not store the
        action's result, so the action can run again."""


class _Common:
    """The settings and hooks that :class:`Adapter` and :class:`AsyncAdapter` share: the SQL
    dialect, the parameter style and the error codes of a database library."""

    dialect: str
    """The SQL dialect, which a subclass must set: "postgresql", "mysql", "mariadb" or "sqlite"."""
    placeholder = "%s"
    """The library's parameter placeholder, "%s" by default. ``{}`` stands for the parameter's
    number, from 1, so ``"${}"`` gives ``$1``."""

    def error_code(self, error: BaseException) -> str | int | None:
        """Returns the SQLSTATE or MySQL error number of a database exception, from which Tenure
        recognizes lock timeouts and similar failures. The default returns None, and Tenure then
        looks at ``sqlstate``, ``pgcode`` and the first argument of the exception, of its ``orig``
        and of its cause. Override this method if your library has the code elsewhere."""
        return None

    def escape(self, name: str) -> str:
        """Escapes an already quoted table name, so that the database library does not take any part
        of it for a parameter placeholder. The default doubles ``%`` if ``placeholder`` is "%s"."""
        return name.replace("%", "%%") if self.placeholder == "%s" else name

    def _takes_isolation(self, level: str) -> bool:
        """Called with the option ``isolation``. Returns whether to apply it."""
        return True

    def _follow(self, tx: Any) -> OpenTransaction | None:
        """Reports the statements of a new transaction from now on, if the library allows that."""
        return None

    def _may_never_commit(self) -> bool:
        """Whether a transaction is open that the application may not know of."""
        return False

    def _read_only_advice(self) -> str | None:
        """Why a claim may have reached a read-only database, if the library can be the cause."""
        return None


class Adapter(_Common, ABC):
    """The base class for using receipts (exactly-once SQL transactions) with a synchronous database
    library that Tenure does not support itself. Set ``dialect``, and ``placeholder`` unless the
    library uses "%s". Implement :meth:`transaction` and :meth:`query`, and pass an instance as
    ``db``. Test it with :func:`tenure.receipts.check_adapter`."""

    @abstractmethod
    def transaction[T](self, fn: Callable[[Any], T]) -> T:
        """Calls ``fn(tx)`` exactly once in a new database transaction, and returns its result.
        Commit if ``fn`` returns. If it raises, roll back and raise the exception again. ``tx`` is
        your library's transaction object or cursor, which Tenure passes to :meth:`query` and to the
        application's function.

        If a transaction is already open, and your library would only create a savepoint, either
        raise an exception or implement :meth:`in_transaction`.
        """

    @abstractmethod
    def query(self, tx: Any, sql: str, values: Sequence[Any]) -> Rows:
        """Executes one SQL statement in the transaction ``tx``, with ``values`` as its parameters.
        Returns the result rows. Without a result set, return ``[]`` or the number of affected rows.
        The values are strings or None, and on SQLite also bytes."""

    def in_transaction(self) -> bool:
        """Returns whether the application already has a transaction open, in which the receipt
        should be written. The default is False.

        If you return True, implement :meth:`watch`, and make :meth:`transaction` use a savepoint.
        If the rollback to that savepoint fails, raise its error, and prevent the application from
        committing.
        """
        return False

    def watch(self, hook: CommitHook) -> None:
        """Registers ``hook`` with the application's open transaction: call ``hook.committed`` after
        it commits, or ``hook.rolled_back`` after it rolls back. Implement this method if
        :meth:`in_transaction` can return True. The default raises NotImplementedError."""
        raise NotImplementedError

    def run_body(self, tx: Any, body: Callable[[Any], Any]) -> Any:
        """Calls the application's function ``body`` with the transaction ``tx``, and returns its
        result. Override this method to flush an ORM's pending writes afterwards."""
        return body(tx)


class AsyncAdapter(_Common, ABC):
    """The base class for using receipts (exactly-once SQL transactions) with an asyncio database
    library that Tenure does not support itself. Set ``dialect``, and ``placeholder`` unless the
    library uses "%s". Implement :meth:`transaction` and :meth:`query`, and pass an instance as
    ``db``. Test it with :func:`tenure.receipts.acheck_adapter`. An asynchronous adapter cannot join
    a transaction that the application has opened."""

    @abstractmethod
    async def transaction[T](self, fn: Callable[[Any], Awaitable[T]]) -> T:
        """Awaits ``fn(tx)`` exactly once in a new database transaction, and returns its result.
        Commit if ``fn`` returns. If it raises, roll back and raise the exception again. ``tx`` is
        your library's transaction object, which Tenure passes to :meth:`query` and to the
        application's function. If a transaction is already open, and your library would only create
        a savepoint, raise an exception."""

    @abstractmethod
    async def query(self, tx: Any, sql: str, values: Sequence[Any]) -> Rows:
        """Executes one SQL statement in the transaction ``tx``, with ``values`` as its parameters.
        Returns the result rows. Without a result set, return ``[]`` or the number of affected rows.
        The values are strings or None, and on SQLite also bytes."""

    async def run_body(self, tx: Any, body: Callable[[Any], Any]) -> Any:
        """Calls the application's function ``body`` with the transaction ``tx``, awaits it if
        necessary, and returns its result. Override this method to flush an ORM's pending writes
        afterwards."""
        return await awaited(body(tx))


async def awaited(value: Any) -> Any:
    """The result of a function that may be a coroutine function."""
    return await value if inspect.isawaitable(value) else value
