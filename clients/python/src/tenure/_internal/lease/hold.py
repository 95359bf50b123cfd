"""The life of a lease, without I/O: its heartbeats, and its last command.

A caller's thread or task sends the last command itself. What it cannot finish, because the cluster
does not answer or the caller is interrupted, is *outstanding*, and the manager goes on with it.
"""

from __future__ import annotations

import copy
import logging
import math
import os
from collections.abc import Callable, MutableMapping
from functools import partial
from typing import TYPE_CHECKING, Protocol

from tenure import clock
from tenure._internal.call import operations, unpatched
from tenure._internal.call.delivery import Limits, encode
from tenure._internal.call.steps import Call, Pause, as_long_as
from tenure._internal.lease.deadline import Flag, LeaseDeadline, definite_loss
from tenure._internal.lease.ending import Cause, Ending
from tenure._internal.lease.phases import (
    Event,
    HandOver,
    Hurry,
    Last,
    Phase,
    Sender,
    State,
    Step,
    Stop,
    transition,
)
from tenure._internal.lease.withdrawal import Withdrawal
from tenure._internal.receipts.ledger import Ledger
from tenure._internal.value.defaults import PAUSE_MAX
from tenure.answers import Abandoned, Acquired, Completed, Payload, Released, SlotAcquired
from tenure.cluster import Cluster
from tenure.codec import Codec, Json, is_mark, mark
from tenure.commands import (
    Abandon,
    Acquire,
    Complete,
    Duration,
    Extend,
    Release,
    key_text,
    milliseconds,
)
from tenure.errors import (
    InvalidArgument,
    LeaseLost,
    OutcomeUnknown,
    PayloadTooLarge,
    TenureError,
    Unavailable,
)

if TYPE_CHECKING:
    import asyncio

log = logging.getLogger("tenure")

CLOSING = -math.inf
"""When the last command of a lease is due if its client is being closed."""
_JSON = Json()
_NOT_COMMITTED = (
    "has ended without a commit, so its writes are lost. The next call runs the action again, with "
    "may_have_run, and repeats any side effect outside the database"
)


class Pending(Protocol):
    """What a lease needs of :class:`tenure._internal.lease.pending.Pending`."""

    is_healthy: bool

    def get(self, scope: str, key: str) -> Holding | None: ...

    def admit(self, holding: Holding, size: int) -> bool: ...


class LeaseManager(Protocol):
    """What a lease needs of :class:`tenure._internal.lease.background.LeaseManager`."""

    cluster: Cluster
    is_shut_down: bool
    deferred: MutableMapping[tuple[str, str], Holding]

    def watch(self, holding: Holding) -> None: ...

    def finish_now(self, holding: Holding) -> None: ...

    def forget(self, holding: Holding) -> None: ...

    def withdraw(self, withdrawal: Withdrawal) -> None: ...

    def endings(self) -> set[Holding]: ...

    def pending(self) -> Pending: ...

    def is_closing(self) -> bool: ...


class Receipts(Ledger):
    """The ledger of one lease."""

    commit_due = math.inf
    """When a caller that has not committed its receipt gets a warning."""

    def await_commit(self, holding: Holding) -> None:
        """Ends a deferred lease when the caller's transaction ends."""
        holding.manager.deferred[holding.scope, holding.key] = holding
        self.commit_due = clock.now() + holding.time.lease
        self.when_settled(partial(self._resume, holding))

    def _resume(self, holding: Holding, has_committed: bool) -> None:
        """A commit hook or a finalizer calls this, so it must not block."""
        if not has_committed:
            self.warn_uncommitted(holding, _NOT_COMMITTED)
            holding.give_back("abandon", holding.last_limits())
        holding.defer(False)
        holding.hand_over()

    def warn_uncommitted(self, holding: Holding, state: str) -> None:
        """Warns of a caller that has a result, although its writes have not committed."""
        self.commit_due = math.inf
        what = "an action in %s returned, but its transaction %s"
        log.warning(what, holding.scope, state)


def key_of(command: Acquire, grant: Acquired) -> str:
    """The key of the record that was granted. Each slot of a semaphore has its own."""
    return grant.key if isinstance(grant, SlotAcquired) else key_text(command.key)


def _wait_while(condition: Callable[[], bool], seconds: float) -> Call[float]:
    """Returns the time waited. It polls, because the manager's thread cannot wake a greenlet."""
    began, waited = clock.monotonic(), 0.0
    while condition() and waited < seconds:
        yield Pause(min(0.02, 0.0005 + waited / 4))
        waited = clock.monotonic() - began
    return waited


def _may_refuse_ttl(command: Last | None, refusal: object) -> bool:
    """If the cause was the payload instead, the complete without a TTL is refused too."""
    has_ttl = isinstance(command, Complete) and command.ttl is not None
    return has_ttl and isinstance(refusal, InvalidArgument)


class Holding:
    """A granted lease. Its caller and the manager's thread share it.

    Only its own methods assign its fields, and only :func:`.phases.transition` makes its next
    state. :mod:`.joining` adds receipts, and :mod:`.pending` adds the early return.
    """

    state = State()
    beats = False
    """Whether the manager sends heartbeats."""
    loss: LeaseLost | None = None
    """Why the lease was lost before the end of its block, if it was."""
    refusal: TenureError | None = None
    """Why a result was refused, so that a mark took its place."""
    ledger: Receipts | None = None
    is_backed = False
    """Whether retries find its result in a receipt, so that recording it is only a cleanup."""
    is_response_broken = False
    """Whether the handler of a request has reported that its response is incomplete."""
    is_csrf_refusal = False
    """Whether Django's CSRF check has responded to its request, in place of the view."""
    has_raised = False
    """Whether the handler of its request has failed, so that an error handler has responded."""
    has_raised_obstacle = False
    """Whether the handler has raised a retryable error of Tenure."""
    has_met_obstacle = False
    """Whether a call in its block has raised such an error, which the block may have caught."""
    host: str | None = None
    """The host name of its request."""
    commit_due = math.inf
    """When a lock that only an open transaction still needs gets a warning."""
    _is_lock = _has_asked = _was_refused = False
    _ending_timeout = math.inf
    """The maximum time of one try to release or abandon it, in seconds."""
    _flag: Flag | None = None
    """The event that tells the action to stop, once the action has asked for it."""
    _too_large: Payload | None = None
    _after_ending: Callable[[float], None] | None = None
    _is_deserted: Callable[[], bool] | None = None
    _is_forgotten: Callable[[], bool] = bool
    _heartbeat = b""

    def __init__(
        self,
        manager: LeaseManager,
        command: Acquire,
        grant: Acquired,
        lease: float,
        on_error: Ending | None = None,
        is_resumable: bool = False,
        codec: Codec | None = None,
    ) -> None:
        """``is_resumable`` means that the program knows the attempt, and so may get the same token
        again. ``codec`` is that of the call, which receipts use by default."""
        self.manager = manager
        self.cluster = manager.cluster
        self.scope = command.scope
        self.key = key_of(command, grant)
        self.fingerprint = command.fingerprint
        self.grant = grant
        self.time = LeaseDeadline(grant, lease)
        self.codec: Codec = _JSON if codec is None else codec
        self._on_error = on_error
        self._is_resumable = is_resumable
        self._lock = unpatched.RLock()
        self._inner: dict[Holding, None] = {}
        """The pending results of calls in its block. Its last command waits for them."""
        if grant.took_over is not None:
            self.cluster.happened("took_over", self.scope)

    def _apply(self, event: Event) -> bool:
        """Returns whether the event has changed who sends the last command."""
        while True:
            # Another thread, a signal handler or a finalizer may apply an event in between.
            before = self.state
            after = transition(before, event)
            with self._lock:
                if self.state is before:
                    self.state = after
                    return after.sender is not before.sender

    # What others may know.

    @property
    def outstanding(self) -> Last | None:
        """The last command, until it is settled."""
        return self.state.outstanding

    @property
    def due(self) -> float:
        """When the manager begins to send the last command. It is infinite unless the manager has
        to."""
        return self.state.due

    @property
    def is_recorded(self) -> bool:
        """Whether the cluster has confirmed its complete."""
        return self.state.phase is Phase.COMPLETED

    @property
    def is_deferred(self) -> bool:
        """Whether its result waits for the commit of the caller's transaction."""
        return self.state.sender is Sender.TRANSACTION

    @property
    def is_finishing(self) -> bool:
        """Whether the manager is sending the last command."""
        return self.state.sender is Sender.MANAGER

    @property
    def was_handed_over(self) -> bool:
        """Whether the manager has or had the job of sending the last command."""
        return self.state.sender not in (Sender.CALLER, Sender.TRANSACTION)

    def has_ended(self) -> bool:
        """Whether its block or action is over."""
        state = self.state
        return state.has_ended or state.phase is Phase.COMPLETED

    def was_lost(self) -> bool:
        """Whether the holder lost its lease before it ended the lease itself."""
        lost = self.time.lost if self.state.is_concluded else self.time.look()
        is_own = lost is None or lost.reason in ("released", "abandoned")
        return not (is_own or self.time.is_completed())

    def is_deserted(self) -> bool:
        """Whether nothing will end it: its event loop is closed, or its session is forgotten."""
        return self._is_forgotten() or (self._is_deserted is not None and self._is_deserted())

    def ending_wait(self) -> float:
        """How long a commit waits for the manager to end it: 0 unless that is under way."""
        is_ending = self.due < math.inf and not self.time.is_inherited()
        return self.cluster.timeout if is_ending else 0.0

    def raise_if_lost(self) -> None:
        """For a block that has ended without an error. A complete may have raised the loss."""
        if self.loss is not None and not self._was_refused:
            raise copy.copy(self.loss)

    def has_inner(self) -> bool:
        """Whether its last command waits for the results of calls in its block."""
        return bool(self._inner)

    def heartbeat(self) -> bytes:
        """The lease's heartbeat as a command of a batch."""
        if not self._heartbeat:
            command = Extend(self.scope, self.key, self.time.token, self.time.lease)
            self._heartbeat = b'{"extend":%s}' % encode(command.body())
        return self._heartbeat

    # What its wrappers add.

    def use_as_lock(self, max_hold: float) -> None:
        """Makes it end like a lock, which an error releases."""
        self._is_lock = True
        self.time.limit_hold(max_hold)

    def expect_commit(self, is_expected: bool, is_forgotten: Callable[[], bool] = bool) -> None:
        """Says whether its lock is held only until the end of a transaction. The heartbeats stop
        once ``is_forgotten`` says that this transaction may never end."""
        self._is_forgotten = is_forgotten
        self.commit_due = clock.now() + self.time.lease if is_expected else math.inf

    def back_with_receipt(self, timeout: float) -> None:
        """Notes that retries find its result in a receipt. So one try to end it takes at most
        ``timeout`` seconds."""
        self.is_backed, self._ending_timeout = True, timeout

    def after_ending(self, callback: Callable[[float], None]) -> None:
        """Calls back once the cluster has confirmed its release, abandon or complete. The argument
        is the time until which a result protects the record, on :func:`tenure.clock.now`."""
        self._after_ending = callback

    def run_on(self, loop: asyncio.AbstractEventLoop) -> None:
        """Stops the heartbeats once this event loop is closed."""
        self._is_deserted = loop.is_closed

    def signal_with(self, flag: Flag) -> None:
        """Sets this event when the action must stop."""
        self._flag = flag

    def break_response(self) -> None:
        """Notes that the response of its request is incomplete."""
        self.is_response_broken = True

    def note_csrf(self, is_refusal: bool) -> None:
        """Notes whether Django's response to its request comes from the CSRF check."""
        self.is_csrf_refusal = is_refusal

    def note_error(self, *, has_raised: bool, is_obstacle: bool) -> None:
        """Notes from what kind of error the response to its request is made."""
        self.has_raised, self.has_raised_obstacle = has_raised, is_obstacle

    def note_obstacle(self) -> None:
        """Notes that a call in its block has raised a retryable error."""
        self.has_met_obstacle = True

    def note_host(self, host: str | None) -> None:
        """Notes the host name that is stored with its response."""
        self.host = host

    def note_asking(self) -> None:
        """Notes that the action has asked whether it may have run before."""
        self._has_asked = True

    def attach(self, ledger: Receipts) -> Receipts:
        """Returns its ledger, which is this one unless another thread was first."""
        found: Receipts = vars(self).setdefault("ledger", ledger)
        return found

    def defer(self, is_deferred: bool) -> None:
        """Says whether its result must wait for the commit of the caller's transaction."""
        self._apply(Step.DEFER if is_deferred else Step.RESUME)

    def set_pending(self, is_pending: bool, enclosing: list[Holding]) -> None:
        """Says whether its call has returned early without a recorded result. Meanwhile, the last
        commands of the enclosing leases wait."""
        self._apply(Step.RETURN_EARLY if is_pending else Step.PENDING_ENDS)
        for outer in enclosing:
            if is_pending:
                outer._inner[self] = None
            else:
                outer._inner.pop(self, None)

    def replace_if_too_large(self, payload: Payload) -> None:
        """Stores this instead of the usual mark if the cluster refuses the result for its size."""
        self._too_large = payload

    # The block.

    def start(self) -> None:
        """Starts the heartbeats. The lease then belongs to this process."""
        self.time.process, self.beats = os.getpid(), True
        if self.state.cause is not None:
            self._apply(Step.BEGIN)
        self.manager.watch(self)

    def keep(self) -> None:
        """From now on, the lease expires unless it is completed."""
        self._apply(Step.KEEP)

    def stop(self) -> None:
        """Stops the heartbeats, unless the manager is to record a result."""
        state = self.state
        if (state.outstanding is None or state.due == math.inf) and not state.is_pending:
            self.manager.forget(self)
            self.beats = False

    def tell_action_to_stop(self) -> None:
        """Sets the action's event ``lost``, because another caller may soon hold the record."""
        if self._flag is not None:
            self._flag.set()

    def wait_for_ending(self, limits: Limits) -> Call[Limits]:
        """Waits while the manager ends this lease, so that a call right after a transaction or an
        early return does not find it in progress. Returns what is left of the limits."""
        waited = yield from _wait_while(
            lambda: (self.state.is_pending or self.due < math.inf) and not self.time.is_inherited(),
            limits.timeout / 2,
        )
        return limits._replace(timeout=max(limits.timeout - waited, limits.timeout / 2))

    def wait_for_inner(self, limits: Limits) -> Call[Limits]:
        """Waits for the pending results of calls in its block. Returns what is left of the limits,
        or raises :class:`Unavailable` at their end."""
        # A task that outlives the block may keep adding results.
        inner = [one for one in self._inner.copy() if not one.time.is_inherited()]
        waited = yield from _wait_while(
            lambda: any(it.state.is_pending for it in inner), limits.timeout
        )
        if inner and waited >= limits.timeout:
            raise Unavailable("the result of an inner call is not recorded yet")
        return limits._replace(timeout=limits.timeout - waited)

    # The last command.

    def set_result(self, payload: Payload | None, ttl: Duration | None = None) -> Complete:
        """Notes that the action has returned. Raises :class:`PayloadTooLarge` for a result that no
        node takes, and then sets a mark. Raises for a ``ttl`` that is no duration, and then sets
        the result with the acquire's."""
        self.time.hold_until = math.inf
        if self.state.phase is Phase.HELD:
            self.keep()
        try:
            if ttl is not None:
                milliseconds(ttl, "ttl")
        except Exception:
            self.set_result(payload)
            raise
        try:
            operations.check_size(payload)
        except PayloadTooLarge as error:
            self.set_result(mark(error), ttl)
            raise
        command = Complete(self.scope, self.key, self.time.token, payload, ttl)
        self._apply(command)
        return command

    def complete(
        self, payload: Payload | None, limits: Limits, ttl: Duration | None = None
    ) -> Call[Completed]:
        """Sends a result. It is outstanding from this call on."""
        command = self.outstanding
        if not (
            isinstance(command, Complete) and command.payload is payload and command.ttl is ttl
        ):
            command = self.set_result(payload, ttl)
        return self._complete(command, limits, self._flag)

    def or_hand_over[T](self, call: Call[T]) -> Call[T]:
        """Runs a call, and then leaves to the manager what is still outstanding."""
        command, after = self.outstanding, 0.0
        try:
            return (yield from call)
        except InvalidArgument as error:
            # The caller may complete again, with another TTL.
            after = self.time.lease if _may_refuse_ttl(command, error) else 0.0
            raise
        finally:
            self.hand_over(after)

    def _complete(self, command: Complete, limits: Limits, flag: Flag | None) -> Call[Completed]:
        # Another caller may hold the record as soon as the complete has committed.
        this, began = object(), clock.now()
        self.time.completes.add(this)
        if flag is not None:
            flag.set()
        try:
            if self._inner:
                limits = yield from self.wait_for_inner(limits)
            completed = yield from operations.complete(self.cluster, command, limits)
        except TenureError as error:
            self.manager.pending().is_healthy = False
            self._refused(command, error)
            if not error.can_commit:
                self.time.completes.discard(this)
                if flag is not None and self.time.over() is None:
                    flag.clear()
            raise
        self.manager.pending().is_healthy = True
        is_news = not self.is_recorded
        self._apply(Step.RECORDED)
        if self._after_ending is not None:
            self._after_ending(began + (completed.expires_ms - completed.at.now_ms) / 1000)
        self.stop()
        if is_news:
            self.cluster.happened("ran", self.scope)
        return completed

    def _refused(self, command: Complete, error: TenureError) -> None:
        """Decides what is still outstanding after a complete has failed."""
        lost = definite_loss(error)
        seen = error.seen if isinstance(error, OutcomeUnknown) else error
        if lost is not None:
            self._was_refused = True
            self._lose(lost)
            self._apply(Step.SETTLE)
            self.stop()
        elif self.outstanding is not command:
            return
        elif _may_refuse_ttl(command, seen):
            self._apply(Complete(self.scope, self.key, command.token, command.payload))
        elif isinstance(seen, (PayloadTooLarge, InvalidArgument)):
            is_first = self.refusal is None and isinstance(seen, PayloadTooLarge)
            instead = self._too_large if is_first and self._too_large else mark(seen)
            self.refusal = seen
            is_last = is_mark(command.payload) and command.ttl is None
            marked = Complete(self.scope, self.key, command.token, instead)
            self._apply(Step.SETTLE if is_last else marked)

    def give_back(self, ending: Ending, limits: Limits) -> Call[Released | Abandoned]:
        """Releases or abandons the record. From this call on, the lease counts as lost."""
        kind = Release if ending == "release" else Abandon
        command = kind(self.scope, self.key, self.time.token)
        self._apply(command)
        return self._begin_giving_back(command, limits)

    def _begin_giving_back(
        self, command: Release | Abandon, limits: Limits
    ) -> Call[Released | Abandoned]:
        self.time.lose(LeaseLost("released" if isinstance(command, Release) else "abandoned"))
        self.tell_action_to_stop()
        self.beats = False
        self.manager.forget(self)
        return self._give_back(command, limits)

    def _give_back(self, command: Release | Abandon, limits: Limits) -> Call[Released | Abandoned]:
        try:
            ended = yield from self._send_ending(command, limits)
        except TenureError as error:
            if self._may_retry(error):
                self.hand_over()
            else:
                self._apply(Step.SETTLE)
            raise
        except GeneratorExit:
            self.hand_over()
            raise
        self._apply(Step.SETTLE)
        return ended

    def _send_ending(
        self, command: Release | Abandon, limits: Limits
    ) -> Call[Released | Abandoned]:
        if self._inner:
            limits = yield from self.wait_for_inner(limits)
        ended: Released | Abandoned
        if isinstance(command, Release):
            ended = yield from operations.release(self.cluster, command, limits)
        else:
            ended = yield from operations.abandon(self.cluster, command, limits)
        if self._after_ending is not None:
            self._after_ending(-math.inf)
        return ended

    def _may_retry(self, error: TenureError) -> bool:
        """Whether a failed release or abandon goes on in the background. That of a resumable
        attempt does not, because it could end the lease of the program's next try."""
        is_outage = isinstance(error, Unavailable) or (
            isinstance(error, OutcomeUnknown) and error.seen is None
        )
        has_time = min(self.time.left(), self.cluster.record_within) > 0
        return is_outage and has_time and not self._is_resumable

    def _retry_ending(self, command: Release | Abandon, until: float) -> Call[None]:
        while True:
            try:
                yield from self._send_ending(command, self.last_limits())
            except TenureError as error:
                # Closing the client waits for one try only: no result is at stake.
                if self.due == CLOSING or clock.monotonic() > until or not self._may_retry(error):
                    raise
                yield Pause(PAUSE_MAX)
            else:
                return

    def end(self, cause: Cause) -> Call[None]:
        """Ends the block of an action. It raises nothing: if it fails, the manager goes on."""
        if self._inner and self.outstanding is None:
            yield from self._hold_for_inner(cause)
        call = self._end(cause)
        if call is None:
            return
        endings = self.manager.endings()
        if not self._is_resumable:
            endings.add(self)
        try:
            yield from self._quietly(call)
        finally:
            endings.discard(self)

    def _hold_for_inner(self, cause: Cause) -> Call[None]:
        """Keeps the lease, with its heartbeats, while the results of inner calls are pending."""
        if self.time.look() is None:
            self.time.hold_until = math.inf
        try:
            yield from self.wait_for_inner(self.last_limits())
        except Unavailable:
            # A late ending could end the lease of the program's next try.
            self.leave(Cause.UNSURE if self._is_resumable else cause)
        except GeneratorExit:
            self.leave(cause)
            raise

    def leave(self, cause: Cause) -> None:
        """As :meth:`end`, for a caller that cannot wait, or whose :meth:`end` was interrupted."""
        self._end(cause)
        if isinstance(self.outstanding, (Release, Abandon)):
            self.hand_over()

    def _end(self, cause: Cause) -> Call[object] | None:
        state = self.state
        if state.phase is Phase.COMPLETED and state.outstanding is None:
            # A signal handler may have interrupted its caller right after the complete.
            if self.beats:
                self.stop()
            return None
        if state.has_ended or self.time.is_inherited():
            return None
        # If a signal handler interrupts the decision, the next call makes it again.
        self._apply(cause)
        call = self._decide(self.state.cause or cause)
        self._apply(Step.END)
        return call

    def _decide(self, cause: Cause) -> Call[object] | None:
        if self.was_lost():
            self._note_loss(self.time.lost)
        if self.outstanding is not None:
            if self.is_deferred and self.ledger is not None:
                self.ledger.await_commit(self)
            else:
                self.hand_over()
            return None
        self.stop()
        self._apply(self._facts(cause))
        command = self.outstanding
        if isinstance(command, (Release, Abandon)):
            return self._begin_giving_back(command, self.last_limits())
        return None

    def _facts(self, cause: Cause) -> Stop:
        is_lost = not self.state.is_concluded and self.time.look() is not None
        is_past_max_hold = self.time.is_past_max_hold and self.time.left() > 0
        return Stop(
            cause,
            self.scope,
            self.key,
            self.grant,
            self._on_error,
            is_lock=self._is_lock,
            has_receipt=self.ledger is not None and self.ledger.may_have_effect(),
            is_lost=is_lost and not is_past_max_hold,
            is_past_max_hold=is_past_max_hold,
            has_asked=self._has_asked,
        )

    def _note_loss(self, loss: LeaseLost | None) -> None:
        self.loss = loss
        self.cluster.happened("lost", self.scope)
        if self.outstanding is None:
            log.warning("a lease in %s was lost before its block ended: %s", self.scope, loss)

    def last_limits(self) -> Limits:
        """The limits of a release or an abandon, which is of no use after the lease."""
        return self.cluster.limits(
            max(0.0, min(self.time.left(), self.cluster.timeout, self._ending_timeout))
        )

    def _quietly(self, call: Call[object]) -> Call[None]:
        try:
            yield from call
        except TenureError as error:
            if isinstance(error, LeaseLost):
                # After a hand-over, the other sender may have ended the lease.
                if not self.was_handed_over and self.loss is None:
                    self._note_loss(error)
            else:
                log.warning("a lease in %s could not be ended yet: %s", self.scope, error)

    # The manager.

    def hand_over(self, after: float = 0.0) -> None:
        """Leaves what is outstanding to the manager, which begins after this many seconds."""
        if self.outstanding is None or self.time.is_inherited():
            return
        if self._apply(HandOver(clock.now() + after)):
            self.beats = isinstance(self.outstanding, Complete)
            if after:
                self.manager.watch(self)
            else:
                self.manager.finish_now(self)

    def take_back(self) -> None:
        """Undoes :meth:`hand_over`, unless the manager has begun."""
        self._apply(Step.TAKE_BACK)

    def hurry(self, due: float) -> None:
        """Makes what the manager has to send due by this time."""
        self._apply(Hurry(due))

    def begin_finishing(self) -> bool:
        """Whether the manager must now run :meth:`finish`, and then :meth:`end_finishing`."""
        return self._apply(Step.MANAGER_BEGINS)

    def end_finishing(self) -> None:
        """Notes that the manager is done, with or without success."""
        self._apply(Step.MANAGER_ENDS)
        self.stop()

    def give_up(self) -> None:
        """Sends nothing more, because its cluster is gone for good."""
        self._apply(Step.SETTLE)
        self.stop()

    def fail_heartbeats(self) -> None:
        """Counts the lease as lost, because no more heartbeats can be sent."""
        self.beats = False
        self.time.give_up()

    def finish(self) -> Call[None]:
        """The manager sends what is outstanding."""
        # After an early return, no caller has tried before.
        first_try = self.cluster.timeout if self.state.is_pending else 0.0
        until = clock.monotonic() + first_try + self.cluster.record_within
        failure: TenureError | None = None
        if isinstance(ending := self.outstanding, (Release, Abandon)):
            retries = self._retry_ending(ending, until)
            yield from self._quietly(as_long_as(lambda: self.outstanding is ending, retries))
        while (
            isinstance(command := self.outstanding, Complete)
            and (left := until - clock.monotonic()) > 0
        ):
            limits = self.cluster.limits(min(left, self.cluster.timeout))
            try:
                yield from self._complete(command, limits, None)
            except TenureError as error:
                failure = error
                if self.outstanding is command:
                    yield Pause(min(PAUSE_MAX, max(0.0, until - clock.monotonic())))
        if failure is not None and not self.is_recorded and not self.time.is_completed():
            what = "an action in %s ran, and was not completed, so it may run again: %s"
            log.warning(what, self.scope, failure)

    def lose(self, lost: LeaseLost) -> None:
        """Notes that the cluster has refused a heartbeat."""
        self._lose(lost)
        self.beats = False
        # No smaller result can come any more, so the mark need not wait.
        self.hurry(0.0)

    def _lose(self, lost: LeaseLost) -> None:
        self._apply(Step.LOSE)
        self.time.lose(lost)
