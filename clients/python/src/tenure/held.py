"""What an action sees of the record that it holds. Threads and asyncio share it."""

import asyncio
import contextlib
import copy
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from contextvars import ContextVar
from typing import Any

from tenure._internal.call.steps import Call
from tenure._internal.lease import blocks, joining
from tenure._internal.lease.deadline import Flag, LeaseDeadline
from tenure._internal.lease.ending import Cause
from tenure._internal.lease.hold import Holding
from tenure._internal.receipts import drivers
from tenure._internal.receipts.protocol import WAIT, Name, Transaction, check_step, codec_of
from tenure.answers import Acquired, Completed, Payload, TookOver
from tenure.codec import Codec
from tenure.commands import Duration
from tenure.errors import ReceiptError
from tenure.fingerprints import idempotency_key


class Held:
    """The lease that a running action holds on its record, as :func:`current_lease` returns it. It
    has the fencing token, tells whether the lease is lost, and runs SQL transactions that commit at
    most once. It is the base class of :class:`tenure.Lease` and :class:`tenure.AsyncLease`."""

    _is_entered = False

    def __init__(self, holding: Holding) -> None:
        self._holding = holding
        self.scope = holding.scope
        self.key = holding.key
        self.acquired: Acquired = holding.grant
        """The cluster's response to the acquire that granted this lease."""

    @property
    def lost(self) -> Flag:
        """An event that is set when the action must stop: when the lease is lost or may have
        expired, or its holder ends it. The event is set before the lease can expire on the cluster.
        An erase or an operator's action is noticed only at the next heartbeat."""
        # Most actions never ask for it. Threads that ask at the same time get the same one.
        flag: Flag = vars(self).get("_flag") or vars(self).setdefault(
            "_flag", self._new_flag(self._holding.time)
        )
        self._holding.signal_with(flag)
        return flag

    def _new_flag(self, time: LeaseDeadline) -> Flag:
        raise NotImplementedError

    @property
    def token(self) -> int:
        """The lease's fencing token, which is larger than that of every earlier holder. To fence
        off an earlier holder, commit the token to your database before you read, and make the
        database reject writes that have a smaller token. Raises :class:`Unavailable` in a request
        that runs on a middleware's ``fallback``."""
        return self.acquired.token

    @property
    def took_over(self) -> TookOver | None:
        """The previous holder, if this lease took over from one whose lease expired or was
        abandoned. None otherwise, and always for a resumed attempt, as after a lost response. To
        decide whether the action may already have run, use :attr:`may_have_run`."""
        self._holding.note_asking()
        return self.acquired.took_over

    @property
    def may_have_run(self) -> bool:
        """Whether an earlier run of the action may have had its side effect. If so, check for that
        side effect before you repeat it.

        True after a takeover from a holder that stored no result. Also true if this attempt ID
        already held the lease, as after a lost response, and on a middleware's ``fallback``. False
        if the earlier run left no record: it ran on ``fallback``, or its record was released,
        erased or has outlived its TTL.

        Once an action has read this property or :attr:`took_over`, its error abandons the lease
        instead of deleting the record, unless ``on_error`` is set. So the next run checks too.
        """
        return self.took_over is not None or self.acquired.resumed

    @property
    def deadline(self) -> float:
        """The time before which the lease cannot expire, in seconds on the local monotonic clock
        :func:`tenure.clock.now`. It is not a Unix time. Each successful heartbeat moves it forward.
        The value does not change if the lease ends early, so use :meth:`check` to test the
        lease."""
        return self._holding.time.deadline

    def idempotency_key(self, step: str = "") -> str:
        """Returns an idempotency key for a call to a payment provider or another API. It is a UUID
        that is derived from the lease's scope and key, so every holder of this record gets the same
        one, in every language. Give each further call under one lease its own ``step``."""
        return idempotency_key(self.scope, self.key, step)

    def check(self) -> None:
        """Raises :class:`LeaseLost` if the lease is lost, may have expired, or was ended by its
        holder. It sends no request, so it is cheap, but notices an erase or an operator's action
        only after the next heartbeat."""
        lost = self._holding.time.over()
        if lost is not None:
            raise copy.copy(lost)

    def keep(self) -> None:
        """Makes the lease expire by itself if the action or ``with`` block ends without a result,
        instead of being released or abandoned at once. Other callers are blocked until it expires
        (in a manual scope, until an operator resolves it), and a caller that takes the lease over
        sees ``may_have_run``. Call this method if work may continue in the background. If the
        action returns a result, that is still stored. On a middleware's ``fallback``, there is no
        lease to keep."""
        self._holding.keep()

    def response_failed(self) -> None:
        """Tells the ``Idempotency-Key`` middleware that the current response is incomplete, for a
        stream whose error the middleware cannot see. The response is not stored, so a retry can run
        the handler again. If this request has a lease, that retry sees :attr:`may_have_run`. Call
        this method before the stream ends."""
        self._holding.break_response()

    def close(self) -> None:
        """Stops the heartbeats without releasing the record, so the lease expires by itself.
        Leaving the ``with`` block before then still ends the lease as usual: call :meth:`keep` to
        prevent that. Does nothing while the client is storing a result in the background."""
        self._holding.stop()

    def transaction[T](
        self,
        db: Any,
        body: Callable[[Any], T],
        *,
        step: str = "",
        wait: Duration = WAIT,
        codec: Codec | None = None,
        returns: Any = None,
        schema: str | None = None,
        join: bool | None = None,
        isolation: str | None = None,
    ) -> T:
        """Calls ``body`` in a SQL transaction that commits at most once per ``step`` for this
        lease's scope and key, and returns its result. The transaction also stores the result in a
        *receipt*, a row of the table ``tenure_receipts``. If the receipt already exists, ``body``
        does not run, and the stored result is returned. So while the receipt exists, the writes are
        not repeated, even if a holder crashes or is paused.

        ``db`` is a psycopg 3 or Django connection, a SQLAlchemy Engine, Connection or Session, or a
        :class:`tenure.receipts.Adapter`. ``body`` gets the connection or session to write through
        (from an adapter, its ``tx``), and must not commit or roll back. If ``body`` raises, its
        writes are rolled back, and the exception propagates.

        - ``step``: a name for each of several transactions under one lease. Reusing a step that has
          succeeded under this lease raises :class:`InvalidArgument`.
        - ``wait``: how long to wait for another holder's open transaction. The default is 5
          seconds. SQLite and MySQL (but not MariaDB) use the connection's lock timeout instead.
        - ``codec`` or ``returns``: the serializer, or the result's type for the JSON codec. The
          default is the codec of the call that has the lease. If that is the JSON codec, the return
          annotation of ``body`` gives the type.
        - ``schema``: the database schema that contains the receipts table.
        - ``join``: what to do if a Django connection or a Session already has a transaction open.
          By default, the receipt joins it, and the record is completed only after you commit. A
          transaction that a Session has begun by itself, as for a read, is joined only with True.
          False refuses any open transaction. Other connections must be idle, except for a
          middleware's transaction.
        - ``isolation``: "read committed", "repeatable read" or "serializable". The default is the
          connection's level.

        Raises :class:`FingerprintMismatch` if the receipt belongs to a different request, and
        :class:`AlreadyInProgress` if ``wait`` runs out. After these errors, and after any other
        that does not come from ``body``, the record is not completed unless a retry of the step
        succeeds.
        """
        receipt = self._transaction(body, step, wait, codec, returns, schema, join, isolation)
        work: drivers.Work[T] = receipt.run
        with receipt.blocking_on_failure():
            return drivers.run(db, work)

    async def atransaction[T](
        self,
        db: Any,
        body: Callable[[Any], Awaitable[T]],
        *,
        step: str = "",
        wait: Duration = WAIT,
        codec: Codec | None = None,
        returns: Any = None,
        schema: str | None = None,
        join: bool | None = None,
        isolation: str | None = None,
    ) -> T:
        """Awaits ``body`` in a SQL transaction that commits at most once per ``step`` for this
        lease's scope and key, and returns its result. The transaction also stores the result in a
        *receipt*, a row of the table ``tenure_receipts``. If the receipt already exists, ``body``
        does not run, and the stored result is returned.

        ``db`` is an asyncpg Pool or Connection, a psycopg 3 AsyncConnection, a SQLAlchemy
        AsyncEngine, AsyncConnection or AsyncSession, or a :class:`tenure.receipts.AsyncAdapter`.
        ``body`` gets the connection or session to write through (from an adapter, its ``tx``), and
        must not commit or roll back. If ``body`` raises, its writes are rolled back.

        Raises :class:`FingerprintMismatch` if the receipt belongs to a different request, and
        :class:`AlreadyInProgress` if another holder's transaction stays open for ``wait`` seconds
        (5 by default; MySQL and SQLite use the connection's lock timeout). :meth:`transaction`
        describes the other options.
        """
        receipt = self._transaction(body, step, wait, codec, returns, schema, join, isolation)
        work: drivers.Work[T] = receipt.run
        with receipt.blocking_on_failure():
            return await drivers.arun(db, work)

    def _transaction(
        self,
        body: Callable[[Any], Any],
        step: str,
        wait: Duration,
        codec: Codec | None,
        returns: Any,
        schema: str | None,
        join: bool | None,
        isolation: str | None,
    ) -> Transaction:
        holding = self._holding
        ledger, name = joining.open_ledger(holding), Name(self.scope, self.key, step)
        try:
            codec = codec_of(body, codec, returns, holding.codec)
            check_step(step)
            return Transaction(
                ledger,
                name,
                holding.fingerprint,
                body,
                codec,
                wait,
                schema,
                join,
                holding.cluster,
                isolation,
            )
        except Exception as error:
            ledger.fail(str(step), error)
            raise

    def _enter(self) -> None:
        self._is_entered = True
        blocks.enter(self._holding)
        self._holding.start()

    def _complete(
        self, payload: Payload | None, ttl: Duration | None, timeout: Duration | None
    ) -> Call[Completed]:
        limits = self._holding.cluster.limits(timeout)
        if self._holding.ledger is not None and self._holding.ledger.is_pending():
            advice = "complete after its commit, or use once()"
            raise ReceiptError(f"the receipt's transaction is still open: {advice}")
        if (blocker := joining.blocker(self._holding)) is not None:
            if not self._is_entered:
                self._holding.leave(Cause.CUT_OFF)
            raise blocker
        try:
            call = self._holding.complete(payload, limits, ttl)
        except Exception:
            # The caller may complete again, with a smaller payload or another TTL.
            if not self._is_entered:
                self._holding.hand_over(after=self._holding.time.lease)
            raise
        return call if self._is_entered else self._holding.or_hand_over(call)


@contextlib.contextmanager
def keeping_while_pending(
    future: Future[Any] | asyncio.Future[Any], leases: tuple[Held, ...]
) -> Iterator[None]:
    """Internal: wraps the wait for a future that an action has returned. If that wait is cut off,
    the work may go on, so the leases are left to expire."""
    try:
        yield
    finally:
        if not future.done():
            for lease in leases:
                lease.keep()


current: ContextVar[tuple[Held, ...]] = ContextVar("tenure_leases", default=())


def current_lease() -> Held | None:
    """Returns the lease of the action or HTTP handler that is calling, if ``once``, ``once_many``
    or a middleware started it. The lease has the fencing ``token`` and ``may_have_run``. Returns
    None elsewhere, and in a ``once_many(together=True)`` action with several items: use
    :func:`current_leases` there."""
    leases = current.get()
    return leases[0] if len(leases) == 1 else None


def current_leases() -> tuple[Held, ...]:
    """Returns all leases of the action that is calling. A ``once_many(together=True)`` action has
    one for each of its items, in order. Any other action or deduplicated HTTP handler has one.
    Elsewhere, the tuple is empty."""
    return current.get()
