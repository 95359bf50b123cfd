"""Decides which SQLAlchemy sessions belong to the running code.

FastAPI runs each blocking dependency in its own context, on any worker thread, and SQLAlchemy has
no event for reading an attribute or for ``Session.delete``. So the only sign that a handler uses
the session of a dependency may be a variable that refers to the session or to one of its entities.
"""

import threading
import weakref
from typing import NamedTuple

from sqlalchemy.orm import InstanceState, Session

from tenure._internal.receipts.open_transaction import caller
from tenure._internal.receipts.reachable import reachable


class _User(NamedTuple):
    caller: int
    is_task: bool
    is_worker: bool
    """Whether it is one of the threads that take turns at a request of FastAPI."""

    @staticmethod
    def current() -> _User:
        running, thread = caller(), threading.current_thread()
        return _User(running, running != threading.get_ident(), thread.name == _WORKER)

    def hands_over_to(self, other: _User) -> bool:
        both = self, other
        return any(it.is_worker for it in both) and all(it.is_worker or it.is_task for it in both)


_WORKER = "AnyIO worker thread"
_users: weakref.WeakKeyDictionary[Session, _User] = weakref.WeakKeyDictionary()
"""Who has last run a statement in each session."""


def note_user(session: Session) -> None:
    known = _users.get(session)
    if known is None or known.caller != caller():
        _users[session] = _User.current()


def own_sessions(visible: list[Session]) -> list[Session]:
    """The caller's sessions that have entities. A session that another thread or task has used
    last is left out, unless FastAPI has passed it on."""
    if not _users:
        return []
    user = _User.current()
    own = [it for it in visible if _users.get(it) == user]
    others = filter(None, (it() for it in _users.keyrefs()))
    if any(it.identity_map and it not in own for it in others):
        for found in reachable((Session, InstanceState)):
            session = found.session if isinstance(found, InstanceState) else found
            last = _users.get(session) if isinstance(session, Session) else None
            if isinstance(session, Session) and last and (last == user or last.hands_over_to(user)):
                own.append(session)
    return [it for it in dict.fromkeys(own) if it.identity_map]
