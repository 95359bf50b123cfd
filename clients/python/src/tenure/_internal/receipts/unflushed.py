"""Follows the changes that a joined action leaves in a SQLAlchemy session without flushing them.

They have no savepoint yet, so the request's connection does not see their rollback. Only
SQLAlchemy's public attributes and events are used, and no SQL is sent.
"""

from __future__ import annotations

from dataclasses import dataclass

from sqlalchemy import event
from sqlalchemy.orm import Session, SessionTransaction

from tenure._internal.receipts.changes import (
    Entities,
    Snapshots,
    changed_between,
    take_snapshots,
    unflushed_ids,
)
from tenure._internal.receipts.dialects import is_write
from tenure._internal.receipts.ledger import Ledger
from tenure._internal.receipts.request import JOIN_STEP, Join, OpenRequest
from tenure.cluster import log
from tenure.receipts.sqlalchemy_2 import Connection

NOT_ADDED_AGAIN = (
    "the session has discarded an entity that a joined action added, and has then flushed others. "
    "If one of them is a copy, as from `merge`, a retry repeats that write: `add` the same object "
    "again, or use a receipt"
)


@dataclass
class _Action:
    """What one action has left in one session."""

    ledger: Ledger
    changed: Entities | None
    """None if the session has too many to compare."""
    added: Entities
    transaction: SessionTransaction | None
    """None while its entities are discarded."""
    has_written: bool = False
    may_be_copied: bool = False
    """Whether the session has flushed while the added entities were discarded."""


@dataclass
class _Before:
    """One session, just before an action."""

    snapshots: Snapshots | None
    added: list[object]
    """The session's own list, which grows until a flush or a rollback replaces it."""
    added_count: int


class Unflushed:
    """The sessions on one request's connection."""

    def __init__(self, request: OpenRequest, connection: Connection) -> None:
        self._request = request
        self._sessions: list[_Session] = []
        self._statements = self._writes = 0
        event.listen(connection, "before_cursor_execute", self._count)
        request.before_action = self._before_action
        request.before_end.append(self._give_up)

    def watch(self, session: Session) -> None:
        self._sessions.append(_Session(self._request, session))

    def _count(self, _: object, __: object, sql: str, *___: object) -> None:
        self._statements += 1
        self._writes += is_write(sql)

    def _before_action(self) -> Join:
        before = [(watched, watched.before_action()) for watched in self._sessions]
        statements, writes = self._statements, self._writes

        def join(ledger: Ledger) -> None:
            # An action that has written depends on that write alone, which savepoints cover.
            unsure = before if self._writes == writes else []
            follows = [watched.follow(ledger, earlier) for watched, earlier in unsure]
            # Until its flush, no savepoint can undo an action that has sent nothing.
            is_sent = self._statements > statements or not any(follows)
            self._request.join(ledger, JOIN_STEP, is_sent=is_sent)

        return join

    def _give_up(self) -> None:
        actions = [action for watched in self._sessions for action in watched.actions]
        for action in actions:
            action.ledger.settle(JOIN_STEP, False)
        if any(action.may_be_copied and not action.has_written for action in actions):
            log.warning(NOT_ADDED_AGAIN)


class _Session:
    """The actions whose changes this session has not committed yet."""

    def __init__(self, request: OpenRequest, session: Session) -> None:
        self._request, self.session = request, session
        self.actions: list[_Action] = []
        self._unflushed: list[_Action] = []
        self._has_committed = False
        self._snapshots: Snapshots | None = {}
        self._added: list[object] = []
        for name in (
            "transient_to_pending",
            "after_flush",
            "after_commit",
            "after_transaction_end",
        ):
            event.listen(session, name, getattr(self, name))

    def _take_snapshots(self) -> Snapshots | None:
        """Even counting is linear, so too many stay too many until a flush or a rollback."""
        if self._snapshots is not None:
            self._snapshots = take_snapshots(self.session, self._snapshots)
        return self._snapshots

    def before_action(self) -> _Before:
        return _Before(self._take_snapshots(), self._added, len(self._added))

    def follow(self, ledger: Ledger, before: _Before) -> bool:
        """Returns whether the action that has just returned has left changes here."""
        snapshots = self._take_snapshots()
        changed = None if snapshots is None else changed_between(before.snapshots or {}, snapshots)
        if changed == {}:
            return False
        since = self._added[before.added_count :] if self._added is before.added else self._added
        added = {id(it): it for it in since if it in self.session}
        action = _Action(ledger, changed, added, _innermost(self.session))
        self.actions.append(action)
        self._unflushed.append(action)
        return True

    def transient_to_pending(self, _: Session, entity: object) -> None:
        self._added.append(entity)

    def after_flush(self, session: Session, _: object) -> None:
        actions, self._unflushed = self._unflushed, []
        self._snapshots, self._added = {}, []
        flushed = unflushed_ids(session) if actions else set()
        for action in actions:
            if action.changed is None or not flushed.isdisjoint(action.changed):
                action.has_written = True
                action.transaction = action.transaction or _innermost(session)
                self._request.note_sent(action.ledger)
            else:
                action.may_be_copied |= bool(action.added) and action.transaction is None
                self._unflushed.append(action)

    def after_commit(self, _: Session) -> None:
        self._has_committed = True

    def after_transaction_end(self, _: Session, ended: SessionTransaction) -> None:
        has_committed, self._has_committed = self._has_committed, False
        self._snapshots, self._added = {}, []
        for action in self.actions:
            if action.transaction is not ended:
                continue
            action.transaction = ended.parent if has_committed and action.has_written else None
            if not action.has_written:
                # The handler may add the same entities again, as after a unique violation.
                action.changed = action.added
            elif not has_committed:
                action.ledger.settle(JOIN_STEP, False)
        self.actions = [it for it in self.actions if it.transaction or not it.has_written]


def _innermost(session: Session) -> SessionTransaction | None:
    return session.get_nested_transaction() or session.get_transaction()
