"""Joins a handler's own ``AsyncSession`` to its request's transaction, on savepoints.

Only SQLAlchemy's public attributes and events are used.
"""

import contextlib
from collections.abc import Iterator
from typing import Any, NoReturn

from sqlalchemy import event
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession
from sqlalchemy.orm import ORMExecuteState, Session

from tenure._internal.receipts.levels import require_level
from tenure._internal.receipts.lifetime import after_response
from tenure._internal.receipts.request import OpenRequest, open_request
from tenure._internal.receipts.sqlalchemy_transactions import followed
from tenure._internal.receipts.uncommitted import Uncommitted, writes
from tenure.errors import InvalidArgument, ReceiptError
from tenure.receipts.sqlalchemy_2 import Connection


def check(session: object) -> None:
    if not isinstance(session, AsyncSession):
        raise InvalidArgument("must make a SQLAlchemy AsyncSession", "sessions")
    get_bind = getattr(session.sync_session.get_bind, "__func__", None)
    if getattr(session, "binds", None) or get_bind is not Session.get_bind:
        raise InvalidArgument(
            "must not have binds= or a custom get_bind, which could commit outside the receipt",
            "sessions",
        )


async def join(session: AsyncSession, *, commit_on_return: bool) -> JoinedSessions | None:
    """Returns None unless the running request has a transaction on the session's engine."""
    request = open_request()
    if request is None:
        return None
    tx = request.tx
    connection = await tx.connection() if isinstance(tx, AsyncSession) else tx
    if not isinstance(connection, AsyncConnection):
        return None
    if session.sync_session.bind is not connection.sync_engine:
        return None
    if not isinstance(request.sessions, JoinedSessions):
        request.sessions = JoinedSessions(request, connection)
    request.sessions.add(session, commit_on_return=commit_on_return)
    return request.sessions


class JoinedSessions:
    """The sessions on one request's connection. They return to their engine when its transaction
    ends, because background tasks may still use them."""

    def __init__(self, request: OpenRequest, connection: AsyncConnection) -> None:
        assert connection.sync_connection is not None
        self._request, self._facade = request, connection
        self._connection = connection.sync_connection
        self._sessions: dict[Session, AsyncSession] = {}
        """In the order of their savepoints."""
        self._uncommitted: dict[Session, Uncommitted] = {}
        """Of the sessions in which only the handler's own commits count."""
        # Before nested receipts are confirmed, because a discard can undo them.
        request.before_commit.insert(0, self._end_savepoints)
        request.after_end.append(self._return_to_engine)
        event.listen(self._connection, "set_connection_execution_options", self._check_isolation)
        event.listen(self._connection, "commit", self._check_commit)
        if isinstance(request.tx, AsyncSession):
            # A write through the request's own session needs no commit to count.
            event.listen(request.tx.sync_session, "after_flush", self._note_commit)
            event.listen(request.tx.sync_session, "do_orm_execute", self._note_statement)

    def __contains__(self, session: object) -> bool:
        return session in self._sessions.values()

    def add(self, facade: AsyncSession, *, commit_on_return: bool) -> None:
        session = facade.sync_session
        # SQLAlchemy 2.0 does not pass the first on to the second.
        facade.bind, session.bind = self._facade, self._connection
        session.join_transaction_mode = "create_savepoint"
        event.listen(session, "after_begin", self._check_begin)
        event.listen(session, "after_commit", self._note_commit)
        self._sessions[session] = facade
        followed(session).share(self._request.transaction)
        if not commit_on_return:
            self._uncommitted[session] = Uncommitted(session)
        self._request.clean_ups.append(facade.close)

    def protect_commits(self, session: Session) -> None:
        """Must precede the rollback or the close of a session whose writes are discarded."""
        if session in self._uncommitted and self._request.has_committed is None:
            self._uncommitted[session].protect_commits()

    async def _end_savepoints(self, _: object) -> None:
        """Runs in SQLAlchemy's greenlet, so the blocking calls do not block the event loop."""
        for session in reversed(list(self._sessions)):
            if not session.in_transaction():
                continue
            if session in self._uncommitted or self._request.keeps_only_commits:
                with _keeping_entities(session):
                    self.protect_commits(session)
                    session.rollback()
            else:
                session.commit()

    def _return_to_engine(self) -> None:
        for session, facade in self._sessions.items():
            facade.bind, session.bind = self._facade.engine, self._connection.engine
            if session.in_transaction() and not self._request.has_committed:
                # Its savepoint is gone, so this sends nothing. A late handler may be using it.
                with contextlib.suppress(SQLAlchemyError), _keeping_entities(session):
                    session.close()

    def _note_commit(self, session: Session, *_: object) -> None:
        for uncommitted in self._uncommitted.values():
            uncommitted.note_commit(session)

    def _note_statement(self, state: ORMExecuteState) -> None:
        if writes(state):
            self._note_commit(state.session)

    def _check_begin(self, session: Session, _: object, connection: Connection) -> None:
        if connection is self._connection:
            self._sessions[session] = self._sessions.pop(session)
        elif self._request.has_committed is None:
            _refuse(connection, "the session uses another bind, which the receipt does not cover")
        elif not (self._request.has_committed or after_response.get()()):
            _refuse(connection, "the request has ended, and its transaction was rolled back")

    def _check_commit(self, connection: Connection) -> None:
        if self._request.tx is not None:
            _refuse(connection, "a handler must commit its session, not the request's connection")

    def _check_isolation(self, connection: Connection, options: dict[str, Any]) -> None:
        """SQLAlchemy refuses any level in an open transaction, even the one that it has."""
        if "isolation_level" in options:
            actual = self._request.isolation or connection.get_isolation_level()
            require_level(options.pop("isolation_level"), actual)


def _refuse(connection: Connection, why: str) -> NoReturn:
    """A handler that catches the error must not be able to continue on this connection."""
    connection.invalidate()
    raise ReceiptError(why)


@contextlib.contextmanager
def _keeping_entities(session: Session) -> Iterator[None]:
    """Keeps entities loaded for background tasks, because asyncio cannot reload them on access."""
    entities = list(session)
    session.expunge_all()
    yield
    session.add_all(entities)
