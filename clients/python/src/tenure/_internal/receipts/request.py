"""The transaction of a whole request, as the code in its handler sees it."""

from __future__ import annotations

from collections.abc import Awaitable, Container
from contextvars import ContextVar
from typing import Any, Callable

from tenure._internal.receipts.ledger import Ledger
from tenure.receipts.adapter import Adapter, AsyncAdapter, CommitHook

JOIN_STEP = "\x1fjoin"
"""The ledger's entry for an action that has joined the request. It has no row."""

Join = Callable[[Ledger], None]
"""Makes the lease of an action that has returned wait for the request's commit."""


class OpenRequest:
    """Other leases can join it, so that they are completed only if the handler's work commits."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.adapter: Adapter | AsyncAdapter | None = None
        """None until the handler begins."""
        self.tx: Any = None
        """What the handler writes through. None unless the handler is running."""
        self.sessions: Container[object] = ()
        """The handler's asynchronous sessions, which run on savepoints of ``tx``."""
        self.isolation: str | None = None
        """The level that the middleware's option has chosen."""
        self.keeps_writes = False
        self.has_session_failed = False
        """Whether ``session_dependency`` has rolled back, because the handler raised an error."""
        self.on_blocking_write: Callable[[], object] = bool
        """Called before a blocking session writes on the thread of the event loop."""
        self.before_action: Callable[[], Join] | None = None
        """Set if the request has sessions, in which an action can leave unflushed changes."""
        self.before_commit: list[Callable[[Any], Awaitable[None]]] = []
        self.before_end: list[Callable[[], None]] = []
        self.after_end: list[Callable[[], None]] = []
        self.clean_ups: list[Callable[[], Awaitable[None]]] = []
        self._joined: list[tuple[Ledger, str]] = []
        self._sent: list[Ledger] = []
        """The joined actions, in the order in which their writes have reached the database."""
        self.has_committed: bool | None = None
        """None until the transaction has ended."""

    def is_handle(self, db: object) -> bool:
        """Whether ``db`` writes through this transaction."""
        return db is self.tx or db in self.sessions

    def begin_action(self) -> Join:
        """Call it right before an action that will join the request."""
        if self.before_action is None or self.has_committed is not None:
            return lambda ledger: self.join(ledger, JOIN_STEP)
        return self.before_action()

    def join(self, ledger: Ledger, step: str, *, is_sent: bool = True) -> None:
        ledger.succeed(step, is_pending=True)
        self._joined.append((ledger, step))
        # A receipt is confirmed by its row.
        if is_sent and step == JOIN_STEP:
            self.note_sent(ledger)
        if self.has_committed is not None:
            ledger.settle(step, self.has_committed)
        elif isinstance(self.adapter, Adapter) and self.adapter.in_transaction():
            self.adapter.watch(_SavepointWatch(ledger, step))

    def note_sent(self, ledger: Ledger) -> None:
        """The rollback of any savepoint that is open now undoes this joined action."""
        self._sent.append(ledger)

    def savepoint(self) -> Callable[[], None]:
        begun = len(self._sent)

        def rolled_back() -> None:
            for ledger in self._sent[begun:]:
                ledger.settle(JOIN_STEP, False)

        return rolled_back

    def end(self, *, has_committed: bool) -> None:
        for hook in self.before_end:
            hook()
        self.has_committed = has_committed
        for ledger, step in self._joined:
            ledger.settle(step, has_committed)
        for hook in self.after_end:
            hook()


class _SavepointWatch(CommitHook):
    """Notices the rollback of a savepoint around a joined action."""

    def __init__(self, ledger: Ledger, step: str) -> None:
        self._ledger, self._step = ledger, step
        self._is_committed = False

    def committed(self, connection: Any) -> None:
        self._is_committed = True

    def rolled_back(self) -> None:
        if not self._is_committed:
            self._ledger.settle(self._step, False)

    __del__ = rolled_back


handling: ContextVar[OpenRequest | None] = ContextVar("tenure_request", default=None)


def open_request() -> OpenRequest | None:
    """The request whose handler the caller is running in."""
    request = handling.get()
    return None if request is None or request.tx is None else request


def note_savepoint(tx: object) -> Callable[[], None]:
    """Notes that a savepoint begins. Call the returned function if it rolls back, so that the
    actions that have joined the request since are not completed."""
    request = open_request()
    return request.savepoint() if request is not None and request.tx is tx else lambda: None


def keep_writes() -> None:
    """Makes the current HTTP request commit its database writes even if it responds with a 4xx, for
    example to count a failed login. By default, a middleware that runs the handler in a SQL
    transaction (a whole-request receipt) rolls the writes back after a 4xx. A 5xx still rolls back,
    as does a request whose transaction has already failed. Outside such a handler, the call does
    nothing.

    A session from :func:`tenure.fastapi.session_dependency` still rolls back if the handler raises,
    so commit the session before you raise ``HTTPException``. If the 4xx is not stored, such as 401
    or 429, a retry repeats the writes that were kept.
    """
    if (request := open_request()) is not None:
        request.keeps_writes = True
