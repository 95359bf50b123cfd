"""The life of a lease, without I/O: its grant, its heartbeats, and its last command.

A caller's thread or task sends the last command itself. What it cannot finish, because the cluster
does not answer or the caller is interrupted, is *owed*, and the keeper goes on with it.
"""

from __future__ import annotations

import logging
import math
import os
import time
from collections.abc import MutableMapping
from dataclasses import replace
from functools import partial
from typing import Callable, Protocol, Union

from tenure import clock, operations
from tenure.answers import (
    Abandoned,
    Acquired,
    Completed,
    InProgress,
    Payload,
    Released,
    Replay,
    SlotAcquired,
)
from tenure.call import Limits
from tenure.cluster import Cluster
from tenure.codec import Codec, Json, is_mark, mark
from tenure.commands import Abandon, Acquire, Complete, Duration, Extend, Release, key_text
from tenure.deadline import Flag, LeaseDeadline, definite_loss
from tenure.defaults import HEARTBEATS, PAUSE_MAX
from tenure.ending import Cause, Ending, decide
from tenure.errors import (
    AlreadyInProgress,
    InvalidArgument,
    LeaseLost,
    OutcomeUnknown,
    PayloadTooLarge,
    TenureError,
    Unavailable,
)
from tenure.pending import Pending
from tenure.receipts.ledger import Ledger
from tenure.steps import Call, Pause, Send, T, as_long_as
from tenure.withdrawal import Withdrawal, or_withdraw

log = logging.getLogger("tenure")

Last = Union[Complete, Release, Abandon]
CLOSING = -math.inf
"""When the last command of a lease is due if its client is being closed."""
_JSON = Json()


class Keeper(Protocol):
    """What a lease needs of :class:`tenure.keeper.Keeper`."""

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


def in_progress(answer: InProgress) -> AlreadyInProgress:
    """The error for a record that another holder has."""
    details = answer.fingerprint_differs, answer.expired
    return AlreadyInProgress(answer.retry_after_ms, answer.holder, answer.token, *details)


def hold(
    keeper: Keeper,
    command: Acquire,
    lease: float,
    limits: Limits,
    *,
    on_error: Ending | None = None,
    is_resumable: bool = False,
    hides_attempt: bool = False,
    is_bulk: bool = False,
    codec: Codec | None = None,
) -> Call[Holding | Replay]:
    """As :func:`acquire_lease`, with the cleanup of :func:`or_withdraw`. ``is_resumable`` means
    that the program has chosen the attempt."""
    call = acquire_lease(keeper, command, lease, limits, on_error, is_resumable, is_bulk, codec)
    if is_resumable:
        return call
    return or_withdraw(keeper, command, limits, call, hides_attempt=hides_attempt)


def acquire_lease(
    keeper: Keeper,
    command: Acquire,
    lease: float,
    limits: Limits,
    on_error: Ending | None = None,
    is_resumable: bool = False,
    is_bulk: bool = False,
    codec: Codec | None = None,
) -> Call[Holding | Replay]:
    """Acquires a record for a holder that will act under the lease, which is counted from the send.

    If the caller leaves before it has the grant, the grant is given back, unless the program knows
    the attempt and so may resume it.
    """
    if keeper.is_shut_down:
        raise Unavailable("the client was shut down")
    unwanted = None if is_resumable else partial(_give_back_late, keeper, command, lease)
    ends = time.monotonic() + limits.wait + limits.timeout
    name = command.scope, key_text(command.key)
    if earlier := keeper.pending().get(*name) or (keeper.deferred and keeper.deferred.get(name)):
        limits = yield from earlier.wait_for_ending(limits)
    answer = yield from operations.acquire(keeper.cluster, command, limits, unwanted, is_bulk)
    if isinstance(answer, Replay):
        return answer
    if isinstance(answer, InProgress):
        raise in_progress(answer)
    if limits.queues:
        ends = time.monotonic() + limits.timeout
    # After a long wait, much of the lease may be over on this count.
    while clock.now() >= answer.sent_at + lease / HEARTBEATS:
        beat = Extend(command.scope, _key_of(command, answer), answer.token, lease)
        timeout = min(limits.timeout, ends - time.monotonic())
        left = Limits(timeout, min(limits.send_timeout, lease / HEARTBEATS), 0.0, limits.queues)
        try:
            extended = yield from operations.extend(keeper.cluster, beat, left)
        except (Unavailable, OutcomeUnknown) as error:
            detail = "it was acquired, and no heartbeat has succeeded since"
            raise OutcomeUnknown(detail, seen=error, attempt=command.attempt) from error
        except GeneratorExit:
            if not is_resumable:
                Holding(keeper, command, answer, lease).leave(Cause.NOT_BEGUN)
            raise
        answer = replace(answer, lease_until_ms=extended.lease_until_ms, sent_at=extended.sent_at)
    holding = Holding(keeper, command, answer, lease, on_error)
    holding.is_resumable = is_resumable
    if codec is not None:
        holding.codec = codec
    return holding


def _give_back_late(keeper: Keeper, command: Acquire, lease: float, send: Send) -> None:
    grant = operations.grant_in(send, keeper.cluster, command)
    if grant is not None:
        Holding(keeper, command, grant, lease).leave(Cause.NOT_BEGUN)


def _key_of(command: Acquire, grant: Acquired) -> str:
    return grant.key if isinstance(grant, SlotAcquired) else key_text(command.key)


def _wait_while(condition: Callable[[], bool], seconds: float) -> Call[float]:
    """Returns the time waited. It polls, because the keeper's thread cannot wake a greenlet."""
    began, waited = time.monotonic(), 0.0
    while condition() and waited < seconds:
        yield Pause(min(0.02, 0.0005 + waited / 4))
        waited = time.monotonic() - began
    return waited


class Holding:
    """A granted lease. Its caller and the keeper's thread share it."""

    ledger: Ledger | None = None
    is_lock = False
    patience = math.inf
    """The maximum time of one try to release or abandon it, in seconds."""
    is_backed = False
    """Whether retries find its result in a receipt, so that recording it is only a cleanup."""
    after_ending: Callable[[], None] | None = None
    """Called once the cluster has confirmed its release or abandon."""
    is_awaited = True
    """Whether closing the client waits for its last command."""
    _cause: Cause | None = None
    commit_due = math.inf
    """When a caller that has not committed its receipt gets a warning."""
    _is_handed_over = False
    loss: LeaseLost | None = None
    """Why the lease was lost before the end of its block, if it was."""
    is_response_broken = False
    """Whether the handler of a request has reported that its response is incomplete."""
    is_pending = False
    """Whether its call has returned early, and the keeper is still recording the result."""
    too_large: Payload | None = None
    """What is stored in place of a result that is too large, if not the usual mark."""

    def __init__(
        self,
        keeper: Keeper,
        command: Acquire,
        grant: Acquired,
        lease: float,
        on_error: Ending | None = None,
    ) -> None:
        self.keeper = keeper
        self.cluster = keeper.cluster
        self.scope = command.scope
        self.key = _key_of(command, grant)
        self.fingerprint = command.fingerprint
        self.grant = grant
        self.time = LeaseDeadline(grant, lease)
        self._on_error = on_error
        self.flag: Flag | None = None
        """The event that tells the action to stop, once the action has asked for it."""
        self.owed: Last | None = None
        """The last command, until it is settled."""
        self.due = math.inf
        """When the keeper begins to send ``owed``, on :func:`tenure.clock.now`."""
        self.beats = False
        """Whether the keeper sends heartbeats."""
        self.heartbeat = b""
        """Its heartbeat as a command of a batch, once it has been encoded."""
        self.is_finishing = False
        """Whether the keeper is sending ``owed``."""
        self.is_resumable = False
        """Whether the program knows the attempt, and so may get the same token again."""
        self.refusal: TenureError | None = None
        """Why a result was refused, so that a mark took its place."""
        self.is_recorded = False
        self._has_ended = False
        self.is_deserted: Callable[[], bool] | None = None
        """Whether the action can never end, because its event loop is closed."""
        self.codec: Codec = _JSON
        """That of the call. Receipts use it by default."""
        self.is_deferred = False
        """Whether ``owed`` waits for the commit of the caller's transaction."""
        self.inner: dict[Holding, None] = {}
        """The pending results of calls in its block. Its last command waits for them."""
        if grant.took_over is not None:
            self.cluster.happened("took_over", self.scope)

    def start(self) -> None:
        """Starts the heartbeats. The lease then belongs to this process."""
        self.time.process, self.beats, self._has_ended = os.getpid(), True, False
        self._cause = None
        self.keeper.watch(self)

    def has_ended(self) -> bool:
        """Whether its block or action is over."""
        return self._has_ended or self.is_recorded

    def stop(self) -> None:
        """Stops the heartbeats, unless the keeper is to record a result."""
        if (self.owed is None or self.due == math.inf) and not self.is_pending:
            self.beats = False
            self.keeper.forget(self)

    def open_ledger(self) -> Ledger:
        """The ledger, for a new receipt."""
        if self._has_ended or self.is_recorded or self.owed is not None or self.time.is_inherited():
            raise InvalidArgument("a receipt must be written in the action, and by its process")
        # Threads that ask at the same time get the same one.
        ledger: Ledger = vars(self).setdefault("ledger", Ledger())
        return ledger

    def blocker(self) -> Exception | None:
        """The error of a receipt that forbids completing the record."""
        return None if self.ledger is None else self.ledger.blocker()

    def defer_or_block(self) -> Exception | None:
        """For an action that has returned. If a receipt is in the caller's transaction, the result
        will wait for its commit. Returns :meth:`blocker`."""
        if self.ledger is None:
            return None
        # In this order, because a pending receipt can become blocked at any time.
        is_pending, blocker = self.ledger.is_pending(), self.ledger.blocker()
        self.is_deferred = is_pending and blocker is None
        return blocker

    def _resume(self, has_committed: bool) -> None:
        """Ends a deferred lease. A commit hook or a finalizer calls this, so it must not block."""
        if not has_committed:
            self.warn_uncommitted("has ended without a commit, so its writes are lost")
            self.give_back("abandon", self._last_limits())
        self.is_deferred = False
        self.hand_over()

    def warn_uncommitted(self, state: str) -> None:
        """Warns of a caller that has a result, although its receipt has not committed."""
        self.commit_due = math.inf
        log.warning("an action in %s returned, but its receipt's transaction %s", self.scope, state)

    def wait_for_ending(self, limits: Limits) -> Call[Limits]:
        """Waits while the keeper ends this lease, so that a call right after a transaction or an
        early return does not find it in progress. Returns what is left of the limits."""
        waited = yield from _wait_while(
            lambda: (self.is_pending or self.due < math.inf) and not self.time.is_inherited(),
            limits.timeout / 2,
        )
        return limits._replace(timeout=max(limits.timeout - waited, limits.timeout / 2))

    def _wait_for_inner(self, limits: Limits) -> Call[Limits]:
        """Returns what is left of the limits, or raises :class:`Unavailable` at their end."""
        # A task that outlives the block may keep adding results.
        inner = [one for one in self.inner.copy() if not one.time.is_inherited()]
        waited = yield from _wait_while(lambda: any(it.is_pending for it in inner), limits.timeout)
        if inner and waited >= limits.timeout:
            raise Unavailable("the result of an inner call is not recorded yet")
        return limits._replace(timeout=limits.timeout - waited)

    def complete_early(self, payload: Payload | None, limits: Limits) -> Call[None]:
        """As :meth:`complete`, but leaves the result to the keeper if the call may return now."""
        if payload is not None:
            # The caller may reuse its buffers.
            payload = Payload(bytes(payload.body), payload.type, dict(payload.attributes))
        self.owe(payload)
        if self.inner:
            limits = yield from self._wait_for_inner(limits)
        size = 0 if payload is None else len(payload.body)
        may_leave = not (self._has_ended or self._is_handed_over or self.keeper.is_closing())
        if not (may_leave and self.keeper.pending().admit(self, size)):
            yield from self.complete(payload, limits)
            return
        if self.flag is not None:
            self.flag.set()
        self.leave(Cause.UNSURE)

    def owe(self, payload: Payload | None, ttl: Duration | None = None) -> Complete:
        """Notes that the action has returned. Raises :class:`PayloadTooLarge` for a result that no
        node takes, and then owes a mark."""
        self.time.kept, self.time.hold_until = True, math.inf
        try:
            operations.check_size(payload)
        except PayloadTooLarge as error:
            self.owe(mark(error), ttl)
            raise
        self.owed = command = Complete(self.scope, self.key, self.time.token, payload, ttl)
        return command

    def complete(
        self, payload: Payload | None, limits: Limits, ttl: Duration | None = None
    ) -> Call[Completed]:
        """Sends a result. It is owed from this call on."""
        command = self.owed
        if not (
            isinstance(command, Complete) and command.payload is payload and command.ttl is ttl
        ):
            command = self.owe(payload, ttl)
        return self._complete(command, limits, self.flag)

    def or_hand_over(self, call: Call[T]) -> Call[T]:
        """Runs a call, and then leaves to the keeper what is still owed."""
        try:
            return (yield from call)
        finally:
            self.hand_over()

    def _complete(self, command: Complete, limits: Limits, flag: Flag | None) -> Call[Completed]:
        # Another caller may hold the record as soon as the complete has committed.
        this = object()
        self.time.completes.add(this)
        if flag is not None:
            flag.set()
        try:
            if self.inner:
                limits = yield from self._wait_for_inner(limits)
            completed = yield from operations.complete(self.cluster, command, limits)
        except TenureError as error:
            self.keeper.pending().is_healthy = False
            self._refused(command, error)
            if not error.can_commit:
                self.time.completes.discard(this)
                if flag is not None and self.time.over() is None:
                    flag.clear()
            raise
        self.keeper.pending().is_healthy = True
        self.time.concluded, self.owed = True, None
        self.stop()
        if not self.is_recorded:
            self.is_recorded = True
            self.cluster.happened("ran", self.scope)
        return completed

    def _refused(self, command: Complete, error: TenureError) -> None:
        """Decides what is still owed after a complete has failed."""
        lost = definite_loss(error)
        seen = error.seen if isinstance(error, OutcomeUnknown) else error
        if lost is not None:
            self.time.lose(lost)
            self.owed = None
            self.stop()
        elif isinstance(seen, (PayloadTooLarge, InvalidArgument)) and self.owed is command:
            is_first = self.refusal is None and isinstance(seen, PayloadTooLarge)
            instead = self.too_large if is_first and self.too_large else mark(seen)
            self.refusal = seen
            is_last = is_mark(command.payload) and command.ttl is None
            self.owed = None if is_last else Complete(self.scope, self.key, command.token, instead)

    def give_back(self, ending: Ending, limits: Limits) -> Call[Released | Abandoned]:
        """Releases or abandons the record. From this call on, the lease counts as lost."""
        kind = Release if ending == "release" else Abandon
        self.owed = command = kind(self.scope, self.key, self.time.token)
        self.time.lose(LeaseLost("released" if ending == "release" else "abandoned"))
        if self.flag is not None:
            self.flag.set()
        self.beats = False
        self.keeper.forget(self)
        return self._give_back(command, limits)

    def _give_back(self, command: Release | Abandon, limits: Limits) -> Call[Released | Abandoned]:
        try:
            ended = yield from self._send_ending(command, limits)
        except TenureError as error:
            if self._may_retry(error):
                self.hand_over()
            else:
                self.owed = None
            raise
        except GeneratorExit:
            self.hand_over()
            raise
        self.owed = None
        return ended

    def _send_ending(
        self, command: Release | Abandon, limits: Limits
    ) -> Call[Released | Abandoned]:
        if self.inner:
            limits = yield from self._wait_for_inner(limits)
        ended: Released | Abandoned
        if isinstance(command, Release):
            ended = yield from operations.release(self.cluster, command, limits)
        else:
            ended = yield from operations.abandon(self.cluster, command, limits)
        if self.after_ending is not None:
            self.after_ending()
        return ended

    def _may_retry(self, error: TenureError) -> bool:
        """Whether a failed release or abandon goes on in the background. That of a resumable
        attempt does not, because it could end the lease of the program's next try."""
        is_outage = isinstance(error, Unavailable) or (
            isinstance(error, OutcomeUnknown) and error.seen is None
        )
        has_time = min(self.time.left(), self.cluster.record_within) > 0
        return is_outage and has_time and not self.is_resumable

    def _retry_ending(self, command: Release | Abandon, until: float) -> Call[None]:
        while True:
            try:
                yield from self._send_ending(command, self._last_limits())
            except TenureError as error:
                # Closing the client waits for one try only: no result is at stake.
                if self.due == CLOSING or time.monotonic() > until or not self._may_retry(error):
                    raise
                yield Pause(PAUSE_MAX)
            else:
                return

    def end(self, cause: Cause) -> Call[None]:
        """Ends the block of an action. It raises nothing: if it fails, the keeper goes on."""
        if self.inner and self.owed is None:
            yield from self._hold_for_inner(cause)
        call = self._end(cause)
        if call is None:
            return
        endings = self.keeper.endings()
        if not self.is_resumable:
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
            yield from self._wait_for_inner(self._last_limits())
        except Unavailable:
            # A late ending could end the lease of the program's next try.
            self.leave(Cause.UNSURE if self.is_resumable else cause)
        except GeneratorExit:
            self.leave(cause)
            raise

    def leave(self, cause: Cause) -> None:
        """As :meth:`end`, for a caller that cannot wait, or whose :meth:`end` was interrupted."""
        self._end(cause)
        if isinstance(self.owed, (Release, Abandon)):
            self.hand_over()

    def _end(self, cause: Cause) -> Call[object] | None:
        is_settled = self.is_recorded and self.owed is None
        if is_settled or self._has_ended or self.time.is_inherited():
            return None
        # If a signal handler interrupts the decision, the next call makes it again.
        self._cause = self._cause or cause
        call = self._decide(self._cause)
        self._has_ended = True
        return call

    def _decide(self, cause: Cause) -> Call[object] | None:
        if self.time.was_lost():
            self._note_loss(self.time.lost)
        if self.owed is not None:
            if self.is_deferred and self.ledger is not None:
                self.keeper.deferred[self.scope, self.key] = self
                self.commit_due = clock.now() + self.time.lease
                self.ledger.when_settled(self._resume)
            else:
                self.hand_over()
            return None
        self.is_deferred = False
        self.stop()
        if self.time.concluded:
            return None
        # A late heartbeat may extend a lost lease, whose action has stopped halfway.
        is_lost = self.time.look() is not None
        is_overheld = self.time.is_overheld and self.time.left() > 0 and self._on_error != "keep"
        cause = Cause.UNSURE if self.time.kept or (is_lost and not is_overheld) else cause
        has_receipt = self.ledger is not None and self.ledger.may_have_effect()
        ending = decide(
            cause,
            self.grant,
            self._on_error,
            may_have_effect=has_receipt or is_overheld,
            is_lock=self.is_lock,
        )
        return None if ending == "keep" else self.give_back(ending, self._last_limits())

    def _note_loss(self, loss: LeaseLost | None) -> None:
        self.loss = loss
        self.cluster.happened("lost", self.scope)
        if self.owed is None:
            log.warning("a lease in %s was lost before its block ended: %s", self.scope, loss)

    def _last_limits(self) -> Limits:
        """After the lease, a release or an abandon is of no use."""
        return self.cluster.limits(
            max(0.0, min(self.time.left(), self.cluster.timeout, self.patience))
        )

    def _quietly(self, call: Call[object]) -> Call[None]:
        try:
            yield from call
        except TenureError as error:
            if isinstance(error, LeaseLost):
                # After a hand-over, the other sender may have ended the lease.
                if not self._is_handed_over and self.loss is None:
                    self._note_loss(error)
            # On a cluster that has no abandon, the lease is kept instead.
            elif not operations.is_unsupported(error):
                log.warning("a lease in %s could not be ended yet: %s", self.scope, error)

    def hand_over(self, after: float = 0.0) -> None:
        """Leaves what is owed to the keeper, which begins after this many seconds."""
        if self.is_deferred:
            return
        if self.owed is not None and self.due == math.inf and not self.time.is_inherited():
            self.due, self._is_handed_over = clock.now() + after, True
            self.beats = isinstance(self.owed, Complete)
            if after:
                self.keeper.watch(self)
            else:
                self.keeper.finish_now(self)

    def take_back(self) -> None:
        """Undoes :meth:`hand_over`, unless the keeper has begun. In a race both send, which does
        no harm."""
        if not self.is_finishing:
            self.due = math.inf

    def finish(self) -> Call[None]:
        """The keeper sends what is owed."""
        # After an early return, no caller has tried before.
        first_try = self.cluster.timeout if self.is_pending else 0.0
        until = time.monotonic() + first_try + self.cluster.record_within
        failure: TenureError | None = None
        if isinstance(ending := self.owed, (Release, Abandon)):
            retries = self._retry_ending(ending, until)
            yield from self._quietly(as_long_as(lambda: self.owed is ending, retries))
        while isinstance(command := self.owed, Complete) and (left := until - time.monotonic()) > 0:
            limits = self.cluster.limits(min(left, self.cluster.timeout))
            try:
                yield from self._complete(command, limits, None)
            except TenureError as error:
                failure = error
                if self.owed is command:
                    yield Pause(min(PAUSE_MAX, max(0.0, until - time.monotonic())))
        if failure is not None and not self.is_recorded and not self.time.is_completed():
            what = "an action in %s ran, and was not completed, so it may run again: %s"
            log.warning(what, self.scope, failure)

    def lose(self, lost: LeaseLost) -> None:
        """Notes that the cluster has refused a heartbeat."""
        self.time.lose(lost)
        self.beats = False
        if self.due < math.inf:
            # No smaller result can come any more, so the mark need not wait.
            self.due = min(self.due, 0.0)
