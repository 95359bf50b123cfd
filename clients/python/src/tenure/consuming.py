"""Processes a queue's message once, without I/O.

A broker counts every error as a failure of the message. So this call waits where ``once`` fails.
"""

import logging
import random
from collections.abc import Iterator
from dataclasses import dataclass, replace

from tenure import clock
from tenure._internal.call.delivery import Limits
from tenure._internal.call.steps import Call, Pause
from tenure._internal.call.trace import UNWATCHED, Watch
from tenure._internal.lease import blocks, joining
from tenure._internal.lease.acquire import acquire_lease
from tenure._internal.lease.action import Action
from tenure._internal.lease.background import LeaseManager
from tenure._internal.lease.ending import Cause, chain_of
from tenure._internal.lease.hold import Holding
from tenure._internal.lease.waiting import WaitingCall
from tenure._internal.lease.withdrawal import Attempt
from tenure._internal.receipts import protocol
from tenure._internal.receipts.drivers import in_django_transaction
from tenure._internal.receipts.request import open_request
from tenure._internal.value.defaults import PAUSE_MIN
from tenure._internal.value.interrupts import is_interrupt
from tenure.answers import Replay
from tenure.commands import Acquire, new_attempt
from tenure.errors import (
    AlreadyInProgress,
    FingerprintMismatch,
    InvalidArgument,
    LeaseLost,
    NotRecorded,
    OutcomeUnknown,
    PayloadTooLarge,
    ReceiptError,
    RetryLater,
    TenureError,
    Unavailable,
)
from tenure.once import Name, Options, Result, why

log = logging.getLogger("tenure")

MAX_RUNS = 3
"""The maximum number of runs of one call that lose their lease or find their receipt busy."""
TRY_WAIT = 5.0
"""How long one attempt waits for another holder, in seconds."""
GRACE = 1.0
"""How long the last attempt may take beyond ``wait``, in seconds."""
BACKOFF_MAX = 2.0
"""The maximum pause between two attempts, in seconds."""
DELAY_MIN, DELAY_MAX = 1.0, 5.0
"""The range of :attr:`RetryLater.delay`, in seconds."""
LOG_INTERVAL = 60.0
"""The minimum time between two warnings about the waits in one scope, in seconds."""


@dataclass(frozen=True)
class Consumed:
    """What ``consume`` returns. The message is done, so acknowledge it."""

    ran: bool
    """True if this call ran the action, and False if the message was a duplicate."""
    recorded: bool
    """False if the action has returned, but the cluster has not stored that. The client keeps
    trying in the background, unless the lease was lost. A duplicate may then run again. Also
    false if the action has left writes in an open SQLAlchemy session: the record is then completed
    after your commit, so commit before you acknowledge."""


DUPLICATE = Consumed(ran=False, recorded=True)


class Consumption(WaitingCall):
    """One call of ``consume``. Each of its runs acquires the record, and then ends in
    :meth:`record` or :meth:`retries_after`."""

    def __init__(self, manager: LeaseManager, name: Name, options: Options, wait: float) -> None:
        self._manager, self._cluster = manager, manager.cluster
        self._name, self._options, self._wait = name, options, wait
        self._began = clock.monotonic()
        self._runs = 0
        self._cause: TenureError | None = None
        """The latest obstacle."""
        self._holding: Holding | None = None
        self._watch: Watch = UNWATCHED
        self._refuse_misuse()

    def _refuse_misuse(self) -> None:
        if open_request() is not None or in_django_transaction():
            raise InvalidArgument(
                "consume was called inside a transaction, whose commit could fail after the "
                "message is recorded as done: begin the transaction inside the action"
            )
        for outer in blocks.running():
            if outer.cluster is self._cluster and (outer.scope, outer.key) == self._name[:2]:
                raise InvalidArgument("a nested consume of the same record would wait for itself")

    def acquire(self, watch: Watch) -> Call[Holding | None]:
        """Waits for the lease, and starts its heartbeats. Returns None for a duplicate."""
        self._watch, began = watch, clock.monotonic()
        try:
            answer = yield from self._unless_closed(self._try_until_answered())
        except RetryLater as later:
            watch.end(later.cause)
            raise
        finally:
            if self._wait > 0:
                self._cluster.happened("waited", self._name[0], clock.monotonic() - began)
        self._manager.wait_log.note_progress(self._name[0])
        watch.acquired(answer)
        if isinstance(answer, Replay):
            self._cluster.happened("replayed", self._name[0])
            return None
        if self._runs:
            # Another holder may have deleted the record since this call's last run.
            answer.grant = replace(answer.grant, resumed=True)
        self._runs += 1
        answer.time.limit_hold(self._options.max_hold)
        answer.start()
        return answer

    def retries_after(self, error: BaseException) -> Call[bool]:
        """Ends the lease of an action that has raised. Returns whether the call tries again,
        because the error only reports trouble with this call's own lease or receipt."""
        holding = self._held()
        trouble = next(_own_troubles(error, holding), None)
        self._watch.acted("failed")
        yield from holding.end(why(error, holding))
        if trouble is None:
            return False
        self._watch.end(trouble)
        self._cause = trouble
        if self._runs >= MAX_RUNS or self._left() == 0:
            raise _retry_later(trouble) from error
        return True

    def record(self, action: Action) -> Call[Consumed]:
        """Completes the record of an action that has returned. Only a receipt can fail this."""
        holding = self._held()
        self._watch.acted("ran")
        if (blocker := _blocker(holding) or action.join_or_block(holding)) is not None:
            yield from holding.end(Cause.CUT_OFF)
            raise blocker
        lease, limits = self._options.lease, self._options.limits
        until = clock.monotonic() + lease
        options = replace(self._options, limits=limits._replace(timeout=min(limits.timeout, lease)))
        try:
            yield from Result(holding, None, options, is_final=True).record()
        except NotRecorded as error:
            holding.hand_over()
            while holding.outstanding is not None and (left := until - clock.monotonic()) > 0:
                yield Pause(min(0.05, left))
            if not (holding.is_recorded or holding.time.is_completed()):
                self._watch.end(error)
                log.warning("a message in %s is done, but %s", holding.scope, error)
                return Consumed(ran=True, recorded=False)
        return Consumed(ran=True, recorded=not holding.is_deferred)

    def end_run(self) -> None:
        """Leaves to the manager what an interrupt between two steps has left undone."""
        holding, self._holding = self._holding, None
        if holding is not None:
            holding.leave(Cause.CUT_OFF if holding.beats else Cause.NOT_BEGUN)

    def _held(self) -> Holding:
        assert self._holding is not None
        return self._holding

    def _left(self) -> float:
        return max(0.0, self._began + self._wait - clock.monotonic())

    def _try_until_answered(self) -> Call[Holding | Replay]:
        backoff = PAUSE_MIN
        while True:
            try:
                return (yield from self._try())
            except FingerprintMismatch, InvalidArgument:
                raise
            except TenureError as error:
                self._cause = cause = error
            if isinstance(cause, PayloadTooLarge):
                # A node does not read a huge request, so it cannot name the invalid field.
                protocol.check_name(protocol.Name(*self._name[:2], ""), self._name[2])
            self._log_wait(cause)
            backoff = PAUSE_MIN if _is_held(cause) else min(4 * backoff, BACKOFF_MAX)
            if self._left() > 0 and not self._manager.is_shut_down:
                pause = backoff * random.uniform(0.5, 1)  # noqa: S311 - it spreads load
                yield Pause(min(pause, self._left()))
            if self._left() == 0 or self._manager.is_shut_down:
                raise _retry_later(cause) from cause

    def _try(self) -> Call[Holding | Replay]:
        """One attempt. It is withdrawn if its outcome is unknown."""
        (scope, key, fingerprint), options = self._name, self._options
        command = Acquire(
            scope, key, options.lease, options.ttl, fingerprint=fingerprint, attempt=new_attempt()
        )
        limits = self._limits()
        self._attempt = Attempt(self._manager, command, limits)
        call = acquire_lease(
            self._manager,
            command,
            options.lease,
            limits,
            on_error=options.on_error,
            codec=options.codec,
        )
        answer = yield from self._attempt.run(call, hides_attempt=True)
        if isinstance(answer, Holding):
            self._holding = answer
        return answer

    def _limits(self) -> Limits:
        limits, left = self._options.limits, self._left()
        if self._wait == 0:
            return limits
        wait = min(left, TRY_WAIT)
        return limits._replace(wait=wait, timeout=min(limits.timeout, left - wait + GRACE))

    def _unless_closed(self, call: Call[Holding | Replay]) -> Call[Holding | Replay]:
        if self._manager.takes_locks():
            self._join_waiters()
        try:
            answer = yield from self._until_cancelled(call)
            if answer is not None and (self._leave_waiters() or isinstance(answer, Replay)):
                return answer
        finally:
            self._leave_waiters()
        closed = Unavailable("the client was closed while this call waited")
        raise _retry_later(closed) from self._cause or closed

    def _log_wait(self, cause: TenureError) -> None:
        waits, scope = self._manager.wait_log, self._name[0]
        is_refused = cause._throttled or cause._is_denied
        is_outage = isinstance(cause, (Unavailable, OutcomeUnknown)) and not is_refused
        is_urgent = not (is_outage or _is_held(cause))
        is_due = waits.is_due(
            scope, self._began, clock.monotonic(), LOG_INTERVAL, is_urgent=is_urgent
        )
        may_be_misconfigured = waits.is_first_failure() and not self._cluster.route.has_responded
        if is_due or may_be_misconfigured:
            log.warning("a message in %s is waiting: %s", scope, cause)


def _is_held(cause: TenureError) -> bool:
    """Whether another caller has the record, with a lease that has not expired."""
    return isinstance(cause, AlreadyInProgress) and not cause.expired


def _retry_later(cause: TenureError) -> RetryLater:
    delay = DELAY_MAX
    if isinstance(cause, AlreadyInProgress) and not cause.expired:
        delay = min(DELAY_MAX, max(DELAY_MIN, cause.retry_after_ms / 1000))
    return RetryLater(delay, cause)


def _own_troubles(error: BaseException, holding: Holding) -> Iterator[TenureError]:
    """The errors in a chain that report the loss of this lease, or its busy receipt."""
    if is_interrupt(error) or holding.time.hold_until <= clock.now():
        return
    ledger = holding.ledger
    for link in chain_of(error):
        if isinstance(link, LeaseLost) and holding.was_lost():
            yield link
        if isinstance(link, protocol.TransactionOpen) and ledger and ledger.is_blocked_by(link):
            yield link


def _blocker(holding: Holding) -> Exception | None:
    """Why the record of an action that has returned must not be completed."""
    if holding.ledger is not None and holding.ledger.is_pending():
        advice = "commit it inside the action of consume"
        return ReceiptError(f"the receipt's transaction is still open: {advice}")
    return joining.blocker(holding)
