"""Follows the ``atomic`` blocks of Django, with an execute wrapper and ``on_commit``."""

import weakref
from collections.abc import Callable
from typing import Any

from django.conf import settings
from django.core.signals import request_finished
from django.db import connections
from django.db.backends.signals import connection_created

from tenure._internal.receipts.open_transaction import OpenTransaction
from tenure._internal.receipts.request import handling, request_to_cover
from tenure._internal.receipts.statements import Effect, is_write, parse

_MYSQL_LEVEL = "SHOW VARIABLES WHERE Variable_name IN ('transaction_isolation', 'tx_isolation')"


class _EndHook:
    """Django has no hook for a rollback, but it then drops the callbacks of ``on_commit``. After a
    commit, it also drops those that follow a callback which raises."""

    def __init__(self, connection: Any, transaction: OpenTransaction) -> None:
        self.transaction: OpenTransaction | None = transaction
        self._connection = connection
        self._follows_failure = _has_unfinished_hooks(connection)

    def __call__(self) -> None:
        if self.transaction is not None:
            self.transaction.end(has_committed=True)

    def is_skipped(self) -> bool:
        """A hook that will never run can stay alive, in the traceback of an earlier hook."""
        return not any(entry[1] is self for entry in self._connection.run_on_commit)

    def end_without_call(self) -> None:
        if self.transaction is not None and self.transaction.has_committed is None:
            # The mark of an earlier transaction lasts until this one has left its atomic block.
            is_own_mark = self._connection.autocommit or not self._follows_failure
            self.transaction.end(
                has_committed=is_own_mark and _has_unfinished_hooks(self._connection)
            )

    __del__ = end_without_call


def _has_unfinished_hooks(connection: Any) -> bool:
    """Django sets this at a commit, and clears it once all callbacks have returned."""
    return bool(getattr(connection, "run_commit_hooks_on_set_autocommit_on", False))


class _Follower:
    """The execute wrapper of one connection."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._transaction: OpenTransaction | None = None
        self._hook: Callable[[], _EndHook | None] = lambda: None

    def transaction(self) -> OpenTransaction | None:
        connection, found = self._connection, self._transaction
        if not connection.atomic_blocks or _has_unfinished_hooks(connection):
            self.end_if_skipped()
        if found is not None and found.has_committed is None and connection.atomic_blocks:
            return found
        if not (is_open(connection) and connection.commit_on_exit):
            self._transaction = None
            return None
        found = self._transaction = OpenTransaction(connection.vendor)
        self._watch_end(found)
        return found

    def _watch_end(self, transaction: OpenTransaction) -> None:
        if (earlier := self._hook()) is not None and earlier.transaction is transaction:
            earlier.transaction = None
        hook = _EndHook(self._connection, transaction)
        self._connection.on_commit(hook)
        self._hook = weakref.ref(hook)

    def wrap(
        self, execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: Any
    ) -> Any:
        """Runs for each statement, where ``__call__`` and ``*args`` would be measurably slower."""
        if handling.get() is not None:
            self._refuse_escape(sql)
        if (transaction := self.transaction()) is None:
            return execute(sql, params, many, context)
        statement = None if transaction.can_skip(sql) else parse(sql)
        if statement is not None and statement.effect in transaction.ignored:
            statement = None
        if statement is not None:
            transaction.check(statement, self._level)
        try:
            result = execute(sql, params, many, context)
        except Exception as error:
            transaction.note_error(error.__cause__ or error)
            raise
        if statement is None:
            return result
        is_rollback = statement.effect is Effect.ROLLBACK_TO
        if is_rollback and not transaction.knows_savepoint(statement.name):
            # The hook was added inside this savepoint, so Django is about to drop it.
            self._watch_end(transaction)
        transaction.note(statement)
        return result

    def _level(self) -> str:
        with self._connection.cursor() as cursor:
            is_mysql = self._connection.vendor == "mysql"
            cursor.execute(_MYSQL_LEVEL if is_mysql else "SHOW transaction_isolation")
            return str(cursor.fetchone()[-1])

    def _refuse_escape(self, sql: object) -> None:
        request, connection = request_to_cover(), self._connection
        is_other = request is not None and request.tx is not connection
        if request is not None and is_other and request.pool == connection.alias and is_write(sql):
            request.refuse_escape("a second alias in DATABASES")

    def end_if_skipped(self) -> None:
        if _has_unfinished_hooks(self._connection) or not self._connection.atomic_blocks:
            hook = self._hook()
            if hook is not None and hook.is_skipped():
                hook.end_without_call()


def is_open(connection: Any) -> bool:
    """The transaction around a ``TestCase`` never commits, so it does not count."""
    blocks = connection.atomic_blocks
    return bool(blocks) and not getattr(blocks[0], "_from_testcase", False)


def _follower_of(connection: Any) -> _Follower:
    for wrapper in connection.execute_wrappers:
        if isinstance(follower := getattr(wrapper, "__self__", None), _Follower):
            return follower
    follower = _Follower(connection)
    # execute_wrapper() removes the last wrapper at the end of its block.
    connection.execute_wrappers.insert(0, follower.wrap)
    if (transaction := follower.transaction()) is not None:
        # Its earlier statements are unknown.
        transaction.has_locked = True
    return follower


def transaction_of(connection: Any) -> OpenTransaction | None:
    return _follower_of(connection).transaction()


def follow_open_connections() -> None:
    """Makes the open transactions of this thread visible."""
    if settings.configured:
        for connection in connections.all(initialized_only=True):
            if (transaction := transaction_of(connection)) is not None:
                transaction.use()


def _follow(connection: Any, **_: object) -> None:
    _follower_of(connection)


def _end_request(**_: object) -> None:
    for connection in connections.all(initialized_only=True):
        _follower_of(connection).end_if_skipped()


connection_created.connect(_follow)
request_finished.connect(_end_request)
