"""Follows the transactions of all SQLAlchemy sessions, with SQLAlchemy's events.

A bare connection has no event after its commit, so it is followed only in a receipt.
"""

import re
import sys
import threading
import weakref
from collections.abc import Callable, Hashable
from typing import Any

from sqlalchemy import event
from sqlalchemy.engine import ExceptionContext
from sqlalchemy.orm import (
    InstanceState,
    Mapper,
    Session,
    SessionTransaction,
    SessionTransactionOrigin,
)

from tenure._internal.receipts import endings, session_users, stale_entities
from tenure._internal.receipts.assignments import Assignments
from tenure._internal.receipts.changes import pending_changes
from tenure._internal.receipts.open_transaction import (
    Block,
    OpenTransaction,
    caller,
    is_own_statement,
    running,
)
from tenure._internal.receipts.request import OpenRequest, handling, request_to_cover
from tenure._internal.receipts.statements import WRITES, Effect, parse
from tenure.errors import ReceiptError
from tenure.receipts.sqlalchemy_2 import Connection, Engine

_SECOND_ENGINE = "a second engine"
_WRITE_ID = "SELECT txid_current_if_assigned()"

_sessions: weakref.WeakKeyDictionary[Session, Followed] = weakref.WeakKeyDictionary()
_connections: weakref.WeakKeyDictionary[Connection, OpenTransaction] = weakref.WeakKeyDictionary()

_SETTING = re.compile(r"\s*(set\s|select\s+set_config\b)", re.IGNORECASE)


class Followed:
    """One session."""

    needs_commit = True
    """False if Tenure commits the session when the handler returns."""
    owner = 0
    """The task that has received the session or begun its transaction."""
    is_late = False
    """Whether its transaction may have a connection that is not followed."""
    has_settings = False
    """Whether it has run ``SET``, as for a tenant. A new transaction would lack that setting."""

    def __init__(self, session: Session) -> None:
        self._session = weakref.ref(session)
        self._shared: OpenTransaction | None = None
        self._own: list[OpenTransaction] = []
        """One for each of its connections."""
        self._has_connection = self._is_seen = False
        self._unflushed: list[tuple[Block, OpenTransaction]] = []
        self.changed_by: weakref.WeakSet[Block] = weakref.WeakSet()
        """The blocks that have added or changed one of its entities, from whichever task."""
        self._run_async: Callable[..., None] | None = None
        self._reloading = threading.RLock()
        weakref.finalize(session, _end_all, self._own, False).atexit = False

    def is_alive(self) -> bool:
        return self._session() is not None

    def share(self, transaction: OpenTransaction) -> None:
        """The session runs on savepoints of this transaction, for as long as that is open."""
        self._shared = transaction
        if self not in transaction.sessions:
            transaction.sessions.append(self)

    def open_transactions(self) -> list[OpenTransaction]:
        shared = self._shared
        return [shared] if shared is not None and shared.has_committed is None else self._own

    def add_writer(self, block: Block) -> None:
        """The block has left changes that are not flushed."""
        for transaction in self.open_transactions()[:1]:
            transaction.add_writer(block)
            self._unflushed.append((block, transaction))

    def begin(self, session: Session) -> None:
        # A session on a connection, as around a test, may never really commit.
        self._is_seen = not isinstance(session.bind, Connection)
        if self._is_seen and not self.open_transactions():
            self._add_transaction().use()

    def _add_transaction(self) -> OpenTransaction:
        self._own.append(transaction := OpenTransaction())
        transaction.sessions.append(self)
        return transaction

    def connect(self, connection: Connection) -> None:
        self.is_late = False
        if (shared := _connections.get(connection)) is not None:
            if shared not in self._own:
                shared.note_session_savepoint()
                self.share(shared)
            return
        if not self._is_seen:
            return
        is_first = bool(self._own) and not self._has_connection
        self._has_connection = True
        self._run_async = getattr(connection.connection.dbapi_connection, "run_async", None)
        if not (connection.in_nested_transaction() or _commits_each_statement(connection)):
            follow(connection, self._own[0] if is_first else self._add_transaction())

    def end(self, *, has_committed: bool) -> None:
        self._has_connection = self.is_late = False
        unflushed, self._unflushed = self._unflushed, []
        if not has_committed:
            # The session may discard them without a statement.
            for block, transaction in unflushed:
                block.undone(transaction)
        _end_all(self._own, has_committed)

    def wait_for_endings(self) -> None:
        """In the commit of an ``AsyncSession``, the driver's ``run_async`` can await."""
        run_async, self._run_async = self._run_async, None
        if not endings.are_expected():
            return
        if run_async is not None:
            run_async(lambda _: endings.await_all())
        else:
            endings.wait()

    def changes(self) -> dict[Hashable, object]:
        session = self._session()
        return {} if session is None or not self.open_transactions() else pending_changes(session)

    def flush(self) -> None:
        session = self._session()
        if session is not None and _facade_of(session) is None:
            session.flush()

    async def aflush(self) -> None:
        if (facade := _facade_of(self._session())) is None:
            self.flush()
        elif self.owner == caller():
            # Subtasks may share the session as long as they only change entities. Their flushes
            # would collide.
            await facade.flush()

    def reload(self, locked_at: int) -> None:
        session = self._session()
        if session is not None and _facade_of(session) is None and self._can_query():
            # A handler may have passed one entity to several worker threads.
            with self._reloading:
                stale_entities.reload(session, locked_at)

    async def areload(self, locked_at: int) -> None:
        if (facade := _facade_of(self._session())) is None:
            # A wait for the pool would block the event loop.
            if self._has_connection or self.open_transactions() is not self._own:
                self.reload(locked_at)
        elif self._can_query():
            await facade.run_sync(stale_entities.reload, locked_at)

    def _can_query(self) -> bool:
        if not (transactions := self.open_transactions()):
            return not self.has_settings
        return not any(it.is_aborted or it.has_stream for it in transactions)

    def note_statement(self, sql: str) -> None:
        self.has_settings = self.has_settings or bool(_SETTING.match(sql))
        if (session := self._session()) is not None:
            session_users.note_user(session)


def own_sessions(visible: list[Followed]) -> list[Followed]:
    """As :func:`.session_users.own_sessions`."""
    alive = [session for it in visible if (session := it._session()) is not None]
    return [_adopt(it) for it in session_users.own_sessions(alive)]


def _end_all(transactions: list[OpenTransaction], has_committed: bool) -> None:
    while transactions:
        transactions.pop().end(has_committed=has_committed)


def _facade_of(session: Session | None) -> Any:
    module = sys.modules.get("sqlalchemy.ext.asyncio")
    return None if module is None or session is None else module.async_session(session)


def is_autocommit(connection: Connection) -> bool:
    driver: Any = connection.connection.driver_connection
    autocommit = getattr(connection.connection.dbapi_connection, "autocommit", None)
    return autocommit is True or (hasattr(driver, "get_autocommit") and driver.get_autocommit())


def _commits_each_statement(connection: Connection) -> bool:
    if connection.dialect.name != "sqlite":
        return is_autocommit(connection)
    driver: Any = connection.connection.driver_connection
    return driver.isolation_level is None and not driver.in_transaction


def followed(session: Session) -> Followed:
    return _sessions.get(session) or _sessions.setdefault(session, Followed(session))


def follow(connection: Connection, transaction: OpenTransaction) -> OpenTransaction:
    """Reports the connection's statements to the transaction, until that ends."""
    transaction.set_dialect(connection.dialect.name)
    _connections[connection], known = transaction, weakref.ref(connection)

    def forget(_: bool) -> None:
        if (ended := known()) is not None:
            _connections.pop(ended, None)

    transaction.on_end(forget)
    return transaction


def transaction_of(connection: Connection) -> OpenTransaction | None:
    return _connections.get(connection)


def _adopt(session: Session) -> Followed:
    """The session's transaction may be older than these listeners."""
    is_known = session in _sessions
    found = followed(session)
    if not is_known and session.in_transaction():
        found.begin(session)
        found.is_late = True
    return found


@event.listens_for(Session, "after_transaction_create")
def _on_create(session: Session, created: SessionTransaction) -> None:
    if created.parent is None:
        found = followed(session)
        found.begin(session)
        if not any(block.is_running and not block.is_request for block in running.get()):
            found.owner = found.owner or caller()
        for block in running.get():
            block.watch(found, is_new=True)
    elif created.origin is SessionTransactionOrigin.SUBTRANSACTION:
        # A flush begins.
        for block in running.get():
            found = _adopt(session)
            # The block may meet the session only now. No event tells who has deleted an entity.
            if block not in found.changed_by and not session.deleted:
                block.watch(found)
            block.is_muted = block.has_only_earlier_changes(found)


@event.listens_for(Session, "after_begin")
def _on_begin(session: Session, begun: SessionTransaction, connection: Connection) -> None:
    if begun.parent is None:
        _adopt(session).connect(connection)


@event.listens_for(Session, "before_attach")
def _on_change(session: Session, *_: object) -> None:
    found = _adopt(session)
    for transaction in found.open_transactions():
        transaction.use()
    for block in running.get():
        block.watch(found)
        found.changed_by.add(block)


def _on_assignment(session: Session, state: InstanceState[Any]) -> None:
    _on_change(session)
    stale_entities.note_change(state)


_assignments = Assignments(_on_assignment)
event.listen(Session, "before_attach", lambda _, entity: _assignments.follow(type(entity)))
event.listen(Mapper, "refresh", stale_entities.note_load, raw=True)


@event.listens_for(Session, "loaded_as_persistent", raw=True)
@event.listens_for(Session, "pending_to_persistent", raw=True)
def _on_load(session: Session, state: InstanceState[Any]) -> None:
    _assignments.follow(state.class_)
    session_users.note_user(session)
    stale_entities.note_load(state)


@event.listens_for(Session, "before_flush")
def _on_flush(session: Session, *_: object) -> None:
    found = _adopt(session)
    if found.is_late and session.bind is not None:
        found.connect(session.connection())
    stale_entities.check_changes(session)


@event.listens_for(Session, "before_commit")
def _before_commit(session: Session) -> None:
    for transaction in _adopt(session).open_transactions():
        transaction.check_commit()


@event.listens_for(Session, "after_commit")
def _on_commit(session: Session) -> None:
    if not session.in_nested_transaction():
        followed(session).end(has_committed=True)


@event.listens_for(Session, "after_rollback")
def _on_rollback(session: Session) -> None:
    """After a failed flush, the session keeps its transaction until the caller rolls back too."""
    if not session.in_nested_transaction():
        followed(session).end(has_committed=False)


@event.listens_for(Session, "after_transaction_end")
def _on_end(session: Session, ended: SessionTransaction) -> None:
    for block in running.get():
        block.is_muted = False
    if ended.parent is None:
        found = followed(session)
        found.end(has_committed=False)
        # The connection is back in its pool, so the wait may be cancelled.
        found.wait_for_endings()


# The events of a connection would slow each statement down more than these of the dialect do.
@event.listens_for(Engine, "do_execute")
@event.listens_for(Engine, "do_executemany")
@event.listens_for(Engine, "do_execute_no_params")
def _on_statement(_: object, sql: str, *more: Any) -> None:
    if (context := more[-1]) is None:
        return
    connection = context.root_connection
    transaction = _connections.get(connection)
    if handling.get() is not None and (request := _escaped(connection, transaction)) is not None:
        _refuse_escape(request, connection, parse(sql).effect)
    if transaction is None:
        return
    # The session may have begun in another context, as in a dependency of FastAPI.
    transaction.use()
    transaction.has_stream |= bool(context.execution_options.get("stream_results"))
    if len(sessions := transaction.sessions) == 1:
        sessions[0].note_statement(sql)
    if transaction.can_skip(sql):
        return
    statement = parse(sql)
    if statement.effect in transaction.ignored and not running.get():
        return
    if statement.effect not in WRITES:
        for block in running.get():
            for session in transaction.sessions:
                block.watch(session)
    transaction.check(statement, connection.get_isolation_level)
    transaction.note(statement)


@event.listens_for(Engine, "handle_error")
def _on_error(context: ExceptionContext) -> None:
    connection = context.connection
    if connection is not None and (transaction := _connections.get(connection)) is not None:
        transaction.note_error(context.original_exception)


def _escaped(connection: Connection, transaction: OpenTransaction | None) -> OpenRequest | None:
    """The running request, if its receipt should cover this connection but does not."""
    request = request_to_cover()
    if request is None or transaction is request.transaction or is_own_statement.get():
        return None
    return request if connection.engine.pool is request.pool else None


def _refuse_escape(request: OpenRequest, connection: Connection, effect: Effect) -> None:
    if effect is Effect.WRITE:
        request.refuse_escape(_SECOND_ENGINE)
    may_write = effect is Effect.CALL and connection.dialect.name == "postgresql"
    if may_write and not event.contains(connection, "commit", _on_connection_commit):
        event.listen(connection, "commit", _on_connection_commit)


def _on_connection_commit(connection: Connection) -> None:
    """A function may only have read, so PostgreSQL is asked whether it has written."""
    request = request_to_cover()
    if request is None or not connection.exec_driver_sql(_WRITE_ID).scalar():
        return
    try:
        request.refuse_escape(_SECOND_ENGINE)
    except ReceiptError:
        # SQLAlchemy would return the connection to its pool without a rollback.
        connection.invalidate()
        raise
