"""A SQLAlchemy session for FastAPI handlers that run both with and without an idempotency key."""

import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import TYPE_CHECKING, Any

from fastapi import Depends, Request
from sqlalchemy.orm import Session

from tenure._internal.idempotency.reports import is_failure
from tenure._internal.receipts import visible
from tenure._internal.receipts.open_transaction import caller
from tenure._internal.receipts.request import open_request
from tenure._internal.receipts.sqlalchemy_transactions import followed
from tenure.errors import InvalidArgument
from tenure.receipts.on_threads import InThread

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncSession

__all__ = ["async_session_dependency", "session_dependency"]


# Before FastAPI 0.118, a dependency ended before the response anyway.
_BEFORE_RESPONSE: dict[str, Any] = (
    {"scope": "function"} if "scope" in inspect.signature(Depends).parameters else {}
)


def session_dependency[AnySession: Session](
    sessions: Callable[[], AnySession], *, commit_on_return: bool = True
) -> Callable[..., Awaitable[AnySession]]:
    """Returns a FastAPI dependency that provides a synchronous SQLAlchemy session. For a request
    that the middleware deduplicates, the session uses the middleware's transaction. For any other
    request, it is an ordinary session.

    ``sessions`` is a synchronous ``sessionmaker`` of SQLAlchemy 2. Also pass it to
    ``tenure.asgi.Idempotency`` as ``receipt``::

        get_db = session_dependency(Sessions)

        @app.post("/orders")
        def create_order(db: Annotated[Session, Depends(get_db)]): ...

    The session rolls back if the handler raises. By default, it commits when the handler returns,
    before the response is sent. With ``commit_on_return=False``, only the handler's own commits
    count, with and without a key: use that to replace a dependency that only closes its session.

    In a deduplicated request, the handler's own ``commit()`` and ``rollback()`` act on a savepoint,
    and its writes become durable only together with the response. A 5xx, or a 4xx other than 401
    that asks for a retry, rolls them back. Write from ``def`` handlers, because a write in an
    ``async def`` handler can freeze the event loop. Avoid FastAPI 0.118 to 0.120, which end
    dependencies only after the response.

    In a deduplicated request, ``session.get_bind()`` returns a ``Connection``, so use
    ``session.get_bind().engine`` for the engine.
    """

    def opened(request: Request) -> Iterator[AnySession]:
        running = open_request()
        adapter = None if running is None else running.adapter
        joined = adapter if isinstance(adapter, InThread) else None
        with _session_of(request, sessions, joined) as session:
            if joined is not None and not commit_on_return:
                joined.require_commit(session)
            yield session
            if joined is not None:
                # Before FastAPI 0.118, the session closes while the transaction is still open.
                joined.protect_commits(session)

    def committing(session: Any = Depends(opened)) -> Iterator[AnySession]:  # noqa: B008
        try:
            yield session
            if commit_on_return:
                session.commit()
        except BaseException as error:
            _note_failure(error)
            session.rollback()
            raise

    # Without a scope of its own, this can be used wherever an ordinary dependency can. It is
    # asynchronous, because the handler does not inherit the context of a thread.
    async def get_session(session: Any = Depends(committing, **_BEFORE_RESPONSE)) -> AnySession:  # noqa: B008
        _provide(session, commit_on_return=commit_on_return)
        found: AnySession = session
        return found

    return get_session


def async_session_dependency[AnyAsyncSession: AsyncSession](
    sessions: Callable[[], AnyAsyncSession], *, commit_on_return: bool = True
) -> Callable[..., Awaitable[AnyAsyncSession]]:
    """Returns a FastAPI dependency that provides a SQLAlchemy ``AsyncSession``, for ``async def``
    handlers. It commits and rolls back as :func:`session_dependency` does, so one handler works
    with and without a key.

    ``sessions`` is an ``async_sessionmaker``. Also pass it to ``tenure.asgi.Idempotency`` as
    ``receipt``. With ``binds=`` or a custom ``get_bind``, a session could commit outside the
    receipt, so the dependency raises :class:`tenure.InvalidArgument` in every request.

    In a deduplicated request, the session shares a connection with ``request.state.transaction``.
    Write through only one of them, because the session's rollback also undoes what the other has
    written since the session's savepoint began.
    """
    # It needs greenlet, which a synchronous application may not have.
    from tenure._internal.receipts import async_sessions

    async def opened(request: Request) -> AsyncIterator[AnyAsyncSession]:
        session = sessions()
        async_sessions.check(session)
        async with session:
            joined = await async_sessions.join(session, commit_on_return=commit_on_return)
            if joined is not None:
                # The middleware takes this as the use of its transaction.
                _ = request.state.transaction
            yield session
            if joined is not None:
                # Before FastAPI 0.118, the session closes while the transaction is still open.
                await session.run_sync(joined.protect_commits)

    async def committing(session: Any = Depends(opened)) -> AsyncIterator[AnyAsyncSession]:  # noqa: B008
        try:
            yield session
            if commit_on_return:
                await session.commit()
        except Exception as error:
            # After a cancellation, only the close is safe to await. It rolls back too.
            _note_failure(error)
            await session.rollback()
            raise

    async def get_session(
        session: Any = Depends(committing, **_BEFORE_RESPONSE),  # noqa: B008
    ) -> AnyAsyncSession:
        _provide(session.sync_session, commit_on_return=commit_on_return)
        found: AnyAsyncSession = session
        return found

    return get_session


def _provide(session: Session, *, commit_on_return: bool) -> None:
    """Lets the locks and actions of the handler end with the session's transactions."""
    given = followed(session)
    given.needs_commit, given.owner = not commit_on_return, caller()
    # A test client may send all of its requests from one task.
    visible.provided.set((*(it for it in visible.provided.get() if it.is_alive()), given))


def _note_failure(error: BaseException) -> None:
    running = open_request()
    if running is not None and isinstance(error, Exception) and is_failure(error):
        running.has_session_failed = True


def _session_of[AnySession: Session](
    request: Request, sessions: Callable[[], AnySession], adapter: InThread | None
) -> AnySession:
    if adapter is not None and adapter.source is sessions:
        own: AnySession = request.state.transaction
        return own
    session = sessions()
    if not isinstance(session, Session):
        raise InvalidArgument("must make a blocking SQLAlchemy Session", "sessions")
    if adapter is not None and adapter.join(session):
        # The middleware takes this as the use of its transaction.
        _ = request.state.transaction
    return session
