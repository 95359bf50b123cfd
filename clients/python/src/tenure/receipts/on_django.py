"""Receipts through Django."""

from __future__ import annotations

import contextlib
import weakref
from collections.abc import Sequence
from typing import Any, Callable

import django
from django.conf import settings
from django.core.signals import request_finished
from django.db import connections, transaction

from tenure._internal.receipts.database import (
    SavepointLost,
    already_in_transaction,
    warn_of_other_database,
)
from tenure._internal.receipts.django_transactions import is_open, transaction_of
from tenure._internal.receipts.open_transaction import OpenTransaction
from tenure._internal.receipts.statements import is_write
from tenure.receipts.adapter import Adapter, CommitHook, Rows, T

_HOOKS = "_tenure_hooks"
_IN_RECEIPT = "_tenure_in_receipt"


class Django(Adapter):
    def __init__(self, alias: str) -> None:
        self._connection = connection = connections[alias]
        self.dialect = connection.vendor
        # Under manual transaction management, Django runs no commit hooks.
        is_atomic = connection.in_atomic_block
        if not (connection.commit_on_exit if is_atomic else connection.get_autocommit()):
            raise already_in_transaction()

    def transaction(self, fn: Callable[[Any], T]) -> T:
        state = vars(self._connection)
        outer, state[_IN_RECEIPT] = state.get(_IN_RECEIPT), True
        try:
            with transaction.atomic(self._connection.alias):
                return fn(self._connection)
        except Exception as error:
            # After a failed rollback to a savepoint, Django only marks the outer block.
            if self._connection.in_atomic_block and self._connection.needs_rollback:
                raise SavepointLost("the transaction around the receipt must roll back") from error
            raise
        finally:
            state[_IN_RECEIPT] = outer

    def query(self, tx: Any, sql: str, values: Sequence[Any]) -> Rows:
        with tx.cursor() as cursor:
            cursor.execute(sql, values)
            rows: Rows = cursor.fetchall() if cursor.description else cursor.rowcount
            return rows

    def run_body(self, tx: Any, body: Callable[[Any], Any]) -> Any:
        written: set[str] = set()

        def observe(execute: Callable[..., Any], sql: Any, *more: Any) -> Any:
            other = more[-1]["connection"]
            if is_write(sql) and not vars(other).get(_IN_RECEIPT):
                written.add(other.alias)
            return execute(sql, *more)

        with contextlib.ExitStack() as observed:
            for alias in connections:
                if alias != tx.alias:
                    observed.enter_context(connections[alias].execute_wrapper(observe))
            value = body(tx)
        for alias in sorted(written):
            warn_of_other_database(alias)
        return value

    def in_transaction(self) -> bool:
        return is_open(self._connection)

    def _follow(self, tx: Any) -> OpenTransaction:
        # In a TestCase, no write keeps a lock or a result waiting.
        return transaction_of(self._connection) or OpenTransaction()

    def _takes_isolation(self, level: str) -> bool:
        # The transaction around a TestCase has begun already, and nothing runs concurrently.
        return is_open(self._connection)

    def watch(self, hook: CommitHook) -> None:
        # Django has no hook for a rollback, but it drops this one, also when the connection closes.
        self._connection.on_commit(lambda: hook.committed(self._connection))
        vars(self._connection).setdefault(_HOOKS, weakref.WeakSet()).add(hook)
        request_finished.connect(_end_request)


def _end_request(**_: object) -> None:
    """A hook that will never run can stay alive, as in the traceback of an earlier hook."""
    for connection in connections.all(initialized_only=True):
        for hook in list(vars(connection).pop(_HOOKS, ())):
            hook.rolled_back()


def has_open_transaction() -> bool:
    if django.VERSION < (4, 2) or not settings.configured:
        return False
    return any(map(is_open, connections.all(initialized_only=True)))
