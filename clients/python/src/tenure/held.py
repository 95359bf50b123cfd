"""What an action sees of the record that it holds. Threads and asyncio share it."""

from __future__ import annotations

import copy
from collections.abc import Awaitable
from contextvars import ContextVar
from typing import Any, Callable

from tenure import blocks, joining
from tenure.answers import Acquired, Completed, Payload, TookOver
from tenure.cluster import Cluster
from tenure.codec import Codec
from tenure.commands import Acquire, Duration
from tenure.deadline import Flag, LeaseDeadline
from tenure.ending import Cause
from tenure.errors import PayloadTooLarge, ReceiptError
from tenure.holding import Holding
from tenure.keeper import Keeper
from tenure.receipts import drivers
from tenure.receipts.protocol import WAIT, Name, Transaction, check_step, codec_of
from tenure.steps import Call, T


class Held:
    """The lease on a record, as its action sees it: the fencing token, the signal of a loss, and
    receipts. The base class of :class:`tenure.Lease` and :class:`tenure.AsyncLease`."""

    _is_entered = False

    def __init__(
        self, cluster: Cluster, command: Acquire, acquired: Acquired, lease: float
    ) -> None:
        """Deprecated: get a lease from the client's ``lease`` method instead."""
        self._adopt(Holding(Keeper(cluster), command, acquired, lease))

    def _adopt(self, holding: Holding) -> None:
        self._holding = holding
        self.scope = holding.scope
        self.key = holding.key
        self.acquired: Acquired = holding.grant

    @property
    def lost(self) -> Flag:
        """An event that is set when the lease counts as lost, before another caller can hold the
        record."""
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
        """The fencing token, which is larger than that of every earlier holder. Commit it to your
        database before you read, and let the database reject writes with a smaller token."""
        return self.acquired.token

    @property
    def took_over(self) -> TookOver | None:
        """The previous holder, if it neither completed nor released the record. It may have had its
        effect. See also :attr:`may_have_run`."""
        return self.acquired.took_over

    @property
    def may_have_run(self) -> bool:
        """Whether an earlier run of the action may have had its effect. If so, check for that
        effect before you repeat it.

        True after a takeover from another holder. Also true if this attempt already held the
        record, because the caller came back after a crash or a response was lost.
        """
        return self.took_over is not None or self.acquired.resumed

    @property
    def deadline(self) -> float:
        """The time until which the lease is certainly held, on :func:`tenure.clock.now`."""
        return self._holding.time.deadline

    def check(self) -> None:
        """Raises :class:`LeaseLost` if the lease counts as lost."""
        lost = self._holding.time.over()
        if lost is not None:
            raise copy.copy(lost)

    def keep(self) -> None:
        """Lets the lease expire when its block or action ends, instead of releasing or abandoning
        it. Call this if work may continue afterwards. A result is still stored."""
        self._holding.keep()

    def response_failed(self) -> None:
        """Tells the ``Idempotency-Key`` middleware that the response is incomplete, for a stream
        whose error it cannot see. The response is not stored, and a retry runs the handler again
        with :attr:`may_have_run`. Call this before the stream ends."""
        self._holding.break_response()

    def close(self) -> None:
        """Stops the heartbeats, so that the lease runs out."""
        self._holding.stop()

    def transaction(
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
        """Runs ``body`` in a SQL transaction that also stores its result, as a *receipt*. If the
        record's name has a receipt already, this returns its result, and ``body`` does not run. So
        the writes of ``body`` commit exactly once, also if a holder dies or is paused.

        ``db`` is a connection of psycopg 3 or Django, an Engine, Connection or Session of
        SQLAlchemy, or a :class:`tenure.receipts.Adapter`. ``body`` gets the library's transaction
        object, and must not commit or roll back. ``schema`` is that of the table of receipts.
        ``isolation`` is "read committed", "repeatable read" or "serializable".

        The receipt joins an open transaction of Django or of a Session, and the record is completed
        only after you commit that. This logs a warning unless ``join`` is True, and is refused if
        ``join`` is False. Any other connection must be idle.

        Each further receipt of one lease needs a ``step`` name of its own. ``codec`` and
        ``returns`` are as for ``once``. Without them, the annotation of ``body`` names the type, or
        else the codec of the lease's call is used.

        Raises :class:`FingerprintMismatch` if the receipt is that of another request, and
        :class:`AlreadyInProgress` if another holder's transaction stays open for ``wait`` seconds.
        After these, and after a commit with an unknown outcome, the record is not completed even
        if the action returns.
        """
        work: drivers.Work[T] = self._transaction(
            body, step, wait, codec, returns, schema, join, isolation
        ).run
        return drivers.run(db, work)

    async def atransaction(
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
        """Awaits ``body`` in a SQL transaction that also stores its result, as a *receipt*. If the
        record has a receipt already, this returns the stored result, and ``body`` does not run.

        ``db`` is a Pool or Connection of asyncpg, an AsyncConnection of psycopg 3, one of
        SQLAlchemy's asyncio classes, or a :class:`tenure.receipts.AsyncAdapter`.
        :meth:`transaction` describes the options and the errors.
        """
        work: drivers.Work[T] = self._transaction(
            body, step, wait, codec, returns, schema, join, isolation
        ).run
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
        codec = codec_of(body, codec, returns, holding.codec)
        check_step(step)
        ledger, name = joining.open_ledger(holding), Name(self.scope, self.key, step)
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
        except PayloadTooLarge:
            if not self._is_entered:
                self._holding.hand_over(after=self._holding.time.lease)
            raise
        return call if self._is_entered else self._holding.or_hand_over(call)


current: ContextVar[tuple[Held, ...]] = ContextVar("tenure_leases", default=())


def current_lease() -> Held | None:
    """The lease of the running action, if ``once``, ``once_many`` or a middleware started it: its
    fencing token, and whether the action may have run before."""
    leases = current.get()
    return leases[0] if len(leases) == 1 else None


def current_leases() -> tuple[Held, ...]:
    """The leases of the running action: one for each item that ``once_many`` has given to it."""
    return current.get()
