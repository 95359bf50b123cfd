"""Finds the open transactions around the running code."""

import functools
import importlib
import sys
from contextvars import ContextVar
from typing import Any

from tenure._internal.receipts.imports import after_import
from tenure._internal.receipts.open_transaction import OpenTransaction, Session, caller, used

provided: ContextVar[tuple[Any, ...]] = ContextVar("tenure_provided_sessions", default=())
"""The sessions that a dependency has given to the request's handler."""


@functools.cache
def _follower(library: str) -> Any:
    if library == "sqlalchemy":
        # Another thread may be importing it, and will then import the follower. Taking the two
        # modules' locks in the opposite order would deadlock.
        importlib.import_module("sqlalchemy.orm")
    # With an import statement, each user's type checker would read these libraries.
    return importlib.import_module(f"tenure._internal.receipts.{library}_transactions")


def follow_sqlalchemy() -> None:
    """Its sessions cannot be listed, so they must be followed from their beginning."""
    after_import("sqlalchemy.orm", _follow_sqlalchemy)


def _follow_sqlalchemy() -> None:
    if _has_sqlalchemy():
        _follower("sqlalchemy")


def _has_sqlalchemy() -> bool:
    return "sqlalchemy.orm" in sys.modules and hasattr(sys.modules["sqlalchemy"], "Connection")


def follow_libraries() -> None:
    """Follows the transactions of the libraries that the application has imported so far."""
    # An import hook of the application may have preceded Tenure's.
    _follow_sqlalchemy()
    if "django.db" in sys.modules and sys.modules["django"].VERSION >= (4, 2):
        _follower("django").follow_open_connections()


def near() -> list[OpenTransaction]:
    """Also has the transactions of the task that has started the caller's."""
    follow_libraries()
    found = [it for it in used.get() if it.has_committed is None]
    for session in provided.get():
        found += [it for it in session.open_transactions() if it not in found]
    return found


def transactions() -> list[OpenTransaction]:
    """The transactions that the caller is in."""
    found = near()
    if not found:
        return found
    own = [it for session in provided.get() for it in session.open_transactions()]
    return [it for it in found if it.is_shared or it in own or caller() in it.users]


def sessions(around: list[OpenTransaction]) -> list[Session]:
    return [*provided.get(), *(session for it in around for session in it.sessions)]


def own_sessions(known: list[Session]) -> list[Session]:
    """The sessions with entities that only the caller uses. Some may not be among the known."""
    return _follower("sqlalchemy").own_sessions(known) if _has_sqlalchemy() else []


def shared_with_tasks(around: list[OpenTransaction]) -> object:
    """What concurrent tasks or threads of the caller write through, or None."""
    shared = [it for it in around if it.is_shared]
    return next(iter(shared or provided.get()), None)
