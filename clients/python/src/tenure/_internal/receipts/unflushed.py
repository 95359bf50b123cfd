"""Follows the changes that a joined action leaves in a SQLAlchemy session without flushing them.

They have no savepoint yet, so the request's connection does not see their rollback. Only
SQLAlchemy's public attributes and events are used, and no SQL is sent.
"""

from __future__ import annotations

from dataclasses import dataclass

from sqlalchemy import event, inspect
from sqlalchemy.orm import InstanceState, Session, SessionTransaction

from tenure._internal.receipts.dialects import is_write
from tenure._internal.receipts.ledger import Ledger
from tenure._internal.receipts.request import JOIN_STEP, Join, OpenRequest
from tenure.receipts.sqlalchemy_2 import Connection

MAX_COMPARED = 100
"""With more unflushed entities, each joined action is assumed to have changed one. Comparing them
all would make ``once_many`` quadratic."""

Changes = dict[tuple[int, str, int], object]
"""The ID of an entity, what has changed, and the ID of a value. Values are compared by identity,
because ``==`` builds SQL for some. The dictionary holds them, so that their IDs stay unique."""


@dataclass
class _Action:
    """What one action has left in one session."""

    ledger: Ledger
    changes: Changes | None
    """None if the session has too many to compare."""
    transaction: SessionTransaction | None
    """None while its entities are discarded."""
    has_written: bool = False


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
        before = [(watched, watched.changes()) for watched in self._sessions]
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
        for watched in self._sessions:
            for action in watched.actions:
                action.ledger.settle(JOIN_STEP, False)


class _Session:
    """The actions whose changes this session has not committed yet."""

    def __init__(self, request: OpenRequest, session: Session) -> None:
        self._request, self.session = request, session
        self.actions: list[_Action] = []
        self._unflushed: list[_Action] = []
        self._has_committed = self._has_too_many = False
        for name in ("after_flush", "after_commit", "after_transaction_end"):
            event.listen(session, name, getattr(self, name))

    def changes(self) -> Changes | None:
        """Even counting is linear, so too many stay too many until a flush or a rollback."""
        changes = None if self._has_too_many else _changes(self.session)
        self._has_too_many = changes is None
        return changes

    def follow(self, ledger: Ledger, earlier: Changes | None) -> bool:
        """Returns whether the action that has just returned has left changes here."""
        changes = self.changes()
        if changes is not None and earlier is not None:
            changes = {key: value for key, value in changes.items() if key not in earlier}
        if changes == {}:
            return False
        action = _Action(ledger, changes, _innermost(self.session))
        self.actions.append(action)
        self._unflushed.append(action)
        return True

    def after_flush(self, session: Session, _: object) -> None:
        actions, self._unflushed = self._unflushed, []
        flushed = set(map(id, _entities(session))) if actions else set()
        for action in actions:
            if action.changes is None or any(key[0] in flushed for key in action.changes):
                action.has_written = True
                action.transaction = action.transaction or _innermost(session)
                self._request.note_sent(action.ledger)
            else:
                self._unflushed.append(action)

    def after_commit(self, _: Session) -> None:
        self._has_committed = True

    def after_transaction_end(self, _: Session, ended: SessionTransaction) -> None:
        has_committed, self._has_committed = self._has_committed, False
        self._has_too_many = False
        for action in self.actions:
            if action.transaction is not ended:
                continue
            action.transaction = ended.parent if has_committed and action.has_written else None
            if not action.has_written:
                # The handler may add the same entities again, as after a unique violation.
                changes = action.changes or {}
                action.changes = {key: it for key, it in changes.items() if key[1] == "add"}
            elif not has_committed:
                action.ledger.settle(JOIN_STEP, False)
        self.actions = [it for it in self.actions if it.transaction or not it.has_written]


def _innermost(session: Session) -> SessionTransaction | None:
    return session.get_nested_transaction() or session.get_transaction()


def _entities(session: Session) -> list[object]:
    return [*session.new, *session.dirty, *session.deleted]


def _changes(session: Session) -> Changes | None:
    """None if there are too many."""
    entities = _entities(session)
    if len(entities) > MAX_COMPARED:
        return None
    changes: Changes = {(id(it), "add", 0): it for it in session.new}
    changes |= {(id(it), "delete", 0): it for it in session.deleted}
    for entity in entities:
        state: InstanceState[object] = inspect(entity, raiseerr=True)
        # Some mapped attributes have no history, such as a discriminator that is an expression.
        for key in set(state.attrs.keys()) - state.unmodified:
            history = state.attrs[key].history
            for sign, values in (("+", history.added), ("-", history.deleted)):
                for value in values:
                    changes[id(entity), sign + key, id(value)] = entity, value
    return changes
