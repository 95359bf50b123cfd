"""Acquires a record for a holder that will act under its lease, without I/O."""

from dataclasses import replace
from functools import partial

from tenure import clock
from tenure._internal.call import operations
from tenure._internal.call.delivery import Limits
from tenure._internal.call.steps import Call, Send
from tenure._internal.lease.ending import Cause, Ending
from tenure._internal.lease.hold import Holding, LeaseManager, key_of
from tenure._internal.lease.withdrawal import Attempt
from tenure._internal.value.defaults import HEARTBEATS
from tenure.answers import InProgress, Replay
from tenure.codec import Codec
from tenure.commands import Acquire, Extend, key_text
from tenure.errors import AlreadyInProgress, FingerprintMismatch, OutcomeUnknown, Unavailable


def in_progress(answer: InProgress) -> AlreadyInProgress:
    """The error for a record that another holder has."""
    details = answer.fingerprint_differs, answer.expired
    return AlreadyInProgress(answer.retry_after_ms, answer.holder, answer.token, *details)


def as_attempt[T](attempt: Attempt, call: Call[T], *, hides_attempt: bool = False) -> Call[T]:
    """Runs the acquire of an attempt that the client has chosen. If a resend finds another holder
    or fingerprint, the call reports that, and the withdrawal deals with the earlier send."""
    try:
        return (yield from attempt.run(call, hides_attempt=hides_attempt))
    except OutcomeUnknown as unknown:
        seen = unknown.seen
        if not isinstance(seen, (InProgress, FingerprintMismatch)):
            raise
        attempt.withdraw()
        raise (in_progress(seen) if isinstance(seen, InProgress) else seen) from None


def acquire_lease(
    manager: LeaseManager,
    command: Acquire,
    lease: float,
    limits: Limits,
    *,
    on_error: Ending | None = None,
    is_resumable: bool = False,
    is_bulk: bool = False,
    codec: Codec | None = None,
) -> Call[Holding | Replay]:
    """Acquires a record for a holder that will act under the lease, which is counted from the send.

    If the caller leaves before it has the grant, the grant is given back, unless
    ``is_resumable`` says that the program has chosen the attempt, and so may resume it.
    """
    if manager.is_shut_down:
        raise Unavailable("the client was shut down")
    unwanted = None if is_resumable else partial(_give_back_late, manager, command, lease)
    ends = clock.monotonic() + limits.wait + limits.timeout
    name = command.scope, key_text(command.key)
    if earlier := manager.pending().get(*name) or (manager.deferred and manager.deferred.get(name)):
        limits = yield from earlier.wait_for_ending(limits)
    answer = yield from operations.acquire(manager.cluster, command, limits, unwanted, is_bulk)
    if isinstance(answer, Replay):
        return answer
    if isinstance(answer, InProgress):
        raise in_progress(answer)
    if limits.queues:
        ends = clock.monotonic() + limits.timeout
    # After a long wait, much of the lease may be over on this count.
    while clock.now() >= answer.sent_at + lease / HEARTBEATS:
        beat = Extend(command.scope, key_of(command, answer), answer.token, lease)
        timeout = min(limits.timeout, ends - clock.monotonic())
        left = Limits(timeout, min(limits.send_timeout, lease / HEARTBEATS), 0.0, limits.queues)
        try:
            extended = yield from operations.extend(manager.cluster, beat, left)
        except (Unavailable, OutcomeUnknown) as error:
            detail = "it was acquired, and no heartbeat has succeeded since"
            raise OutcomeUnknown(detail, seen=error, attempt=command.attempt) from error
        except GeneratorExit:
            if not is_resumable:
                Holding(manager, command, answer, lease).leave(Cause.NOT_BEGUN)
            raise
        answer = replace(answer, lease_until_ms=extended.lease_until_ms, sent_at=extended.sent_at)
    return Holding(manager, command, answer, lease, on_error, is_resumable, codec)


def _give_back_late(manager: LeaseManager, command: Acquire, lease: float, send: Send) -> None:
    grant = operations.grant_in(send, manager.cluster, command)
    if grant is not None:
        Holding(manager, command, grant, lease).leave(Cause.NOT_BEGUN)
