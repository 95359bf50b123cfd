"""The transaction of an ASGI request through blocking SQLAlchemy, as in FastAPI's ``def`` handlers.

The transaction belongs to a connection. Sessions join it on savepoints, so a handler's ``commit``
and ``rollback`` work as usual, and nothing is durable before the receipt is.
"""

import asyncio
import contextlib
import contextvars
import functools
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from sqlalchemy import event
from sqlalchemy.orm import Session

from tenure._internal.receipts.database import already_in_transaction, warn_of_other_database
from tenure._internal.receipts.lifetime import after_response, current_task
from tenure._internal.receipts.open_transaction import OpenTransaction
from tenure._internal.receipts.request import OpenRequest, handling
from tenure._internal.receipts.sqlalchemy_transactions import follow, followed
from tenure._internal.receipts.statements import is_write
from tenure._internal.receipts.uncommitted import Uncommitted
from tenure.errors import ReceiptError
from tenure.receipts import on_sqlalchemy
from tenure.receipts.adapter import AsyncAdapter, Rows, awaited
from tenure.receipts.sqlalchemy_2 import Connection, Engine


class InThread(AsyncAdapter):
    """``db`` is an engine, or a new session that ``source`` has made."""

    placeholder = ":p{}"

    def __init__(self, db: Engine | Session, source: object) -> None:
        bind = db if isinstance(db, Engine) else on_sqlalchemy.bind_of(db)
        if not isinstance(bind, Engine):
            raise already_in_transaction()
        self._db, self._engine, self.source = db, bind, source
        self.dialect = bind.dialect.name
        self.handles: list[Session | Connection] = []
        """What the handler may write through."""
        self._sessions: list[Session] = []
        self._uncommitted: dict[Session, Uncommitted] = {}
        """Of the sessions in which only the handler's own commits count."""
        self._seen = OpenTransaction()
        self._has_ended = self._has_committed = False
        self._isolation: str | None = None

    def _takes_isolation(self, level: str) -> bool:
        self._isolation = level
        return True

    def _follow(self, tx: Any) -> OpenTransaction:
        return follow(self._connection, self._seen)

    def escape(self, name: str) -> str:
        return name.replace(":", "\\:")

    async def transaction[T](self, fn: Callable[[Any], Awaitable[T]]) -> T:
        # In a shared executor, commits could queue behind threads that wait for their locks.
        self._thread = ThreadPoolExecutor(1, "tenure-receipt")
        self._opened = contextlib.ExitStack()
        try:
            await self._call(self._begin)
            value = await fn(self._connection)
            await self._call(self._commit)
        finally:
            closed = self._call(self._close)
            self._thread.shutdown(wait=False)
            await asyncio.shield(closed)
        return value

    def _call[T](self, fn: Callable[..., T], *args: Any) -> asyncio.Future[T]:
        run = functools.partial(contextvars.copy_context().run, fn, *args)
        return asyncio.get_running_loop().run_in_executor(self._thread, run)

    def _begin(self) -> None:
        self._connection = self._opened.enter_context(self._engine.connect())
        self._transaction = self._connection.begin()
        on_sqlalchemy.ensure_transaction(self._connection)

    def _commit(self) -> None:
        self._transaction.commit()
        self._has_committed = True

    def _close(self) -> None:
        with self._opened:
            self._has_ended = True
            for session in self._sessions:
                # The connection's rollback is what counts. A late handler may be using the session.
                with contextlib.suppress(Exception):
                    session.rollback()

    async def query(self, tx: Any, sql: str, values: Sequence[Any]) -> Rows:
        return await self._call(on_sqlalchemy.query, self._connection, sql, values)

    async def run_body(self, tx: Any, body: Callable[[Any], Any]) -> Any:
        handle = self._db if isinstance(self._db, Session) else tx
        self.handles.append(tx)
        if (request := handling.get()) is not None:
            event.listen(tx, "before_cursor_execute", functools.partial(_check_thread, request))
            if isinstance(handle, Session):
                request.clean_ups.append(functools.partial(_close, handle))
        if isinstance(handle, Session):
            self.join(handle)
        tx.commit = on_sqlalchemy.refuse_commit
        value = await awaited(body(handle))
        discarded = list(self._uncommitted)
        if request is not None and request.keeps_only_commits:
            discarded = self._sessions
        for session in reversed(discarded):
            await self._call(self.protect_commits, session)
            await self._call(session.rollback)
        for session in self._sessions:
            if session not in discarded:
                await self._call(session.commit)
        return value

    def require_commit(self, session: Session) -> None:
        """From now on, what the handler does not commit in this session is discarded."""
        if session in self._sessions and session not in self._uncommitted:
            self._uncommitted[session] = Uncommitted(session)

    def protect_commits(self, session: Session) -> None:
        """Must precede the rollback or the close of a session of :meth:`require_commit`."""
        if session in self._uncommitted and not self._has_ended:
            self._uncommitted[session].protect_commits()

    def _note_commit(self, session: Session) -> None:
        for uncommitted in self._uncommitted.values():
            uncommitted.note_commit(session)

    def join(self, session: Session) -> bool:
        """Makes a new session write through this transaction, if it is for the same engine."""
        if on_sqlalchemy.bind_of(session) is not self._engine:
            return False
        get_bind = session.get_bind

        def bound(*args: Any, **kwargs: Any) -> Engine | Connection:
            bind = get_bind(*args, **kwargs)
            if self._has_committed or (self._has_ended and after_response.get()()):
                return bind
            if self._has_ended:
                raise ReceiptError("the request has ended, and its transaction was rolled back")
            if bind is self._engine:
                return self._connection
            writes = session._flushing or getattr(kwargs.get("clause"), "is_dml", False)
            if writes and bind is not self._connection:
                warn_of_other_database(str(bind.engine.url.database))
            return bind

        vars(session).update(get_bind=bound, join_transaction_mode="create_savepoint")
        self._opened.enter_context(on_sqlalchemy.checking_isolation(session, self._isolation))
        event.listen(session, "after_commit", self._note_commit)
        followed(session).share(self._seen)
        followed(session).needs_commit = False
        self._sessions.append(session)
        self.handles.append(session)
        return True


def _check_thread(request: OpenRequest, _: object, __: object, sql: str, *___: object) -> None:
    """A statement that waits for another request's row lock would keep the event loop from
    committing that request."""
    if current_task() is not None and (is_write(sql) or " FOR UPDATE" in sql):
        request.on_blocking_write()


async def _close(session: Session) -> None:
    """A background task may have used the session again."""
    if session.in_transaction():
        await asyncio.to_thread(session.close)
