"""Runs an action once, without I/O: the options of a call, its steps, and its outcome."""

import inspect
import math
from collections.abc import Callable
from dataclasses import dataclass
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any, TypeVar

from tenure import clock
from tenure._internal.call.delivery import Limits
from tenure._internal.call.steps import Call, Pause
from tenure._internal.lease import obstacles
from tenure._internal.lease.acquire import acquire_lease, as_attempt
from tenure._internal.lease.action import Action, pending_result
from tenure._internal.lease.background import LeaseManager
from tenure._internal.lease.ending import Cause, Ending, cause_of
from tenure._internal.lease.hold import Holding
from tenure._internal.lease.pending import complete_early
from tenure._internal.lease.withdrawal import Attempt
from tenure._internal.value.frozen import quick_init
from tenure._internal.value.interrupts import is_interrupt
from tenure._internal.value.shape import NAME_THE_TYPE
from tenure.answers import Payload, Replay
from tenure.codec import Codec, ReadBackError, decode, encode, mark
from tenure.commands import Acquire, new_attempt
from tenure.errors import (
    AlreadyInProgress,
    InvalidArgument,
    NotRecorded,
    OutcomeUnknown,
    PayloadTooLarge,
    ResultNotSerializable,
    ResultTooLarge,
    TenureError,
)

T = TypeVar("T")

SHARE = 0.1
"""If the wait of a call is over, the call still waits for this fraction of its timeout while
another call of this process acquires the record. The answer may be for both."""


@quick_init
@dataclass(frozen=True)
class Ran[T]:
    """The outcome of ``once``, or of an item of ``once_many``, if this call ran the action.
    ``value`` is what the action returned."""

    value: T


@quick_init
@dataclass(frozen=True)
class Replayed[T]:
    """The outcome of ``once``, or of an item of ``once_many``, if the record was already complete,
    so the action did not run again. In ``once_many``, an earlier item with the same key may have
    completed it. ``value`` is the stored result, decoded."""

    value: T


Outcome = Ran[T] | Replayed[T]
"""What ``once`` returns: ``Ran`` if this call ran the action, and otherwise ``Replayed``. Both have
the result as ``value``."""


@dataclass(frozen=True)
class Options:
    """Internal: the validated options of a ``once``, ``once_many`` or ``lease`` call, or of a
    middleware's requests. Durations are in seconds."""

    lease: float
    ttl: float | None
    limits: Limits
    codec: Codec
    shrink: Callable[[Any], Any] | None
    on_error: Ending | None
    max_hold: float = math.inf
    hides_attempt: bool = False
    """Internal: whether the client withdraws an acquire whose outcome is unknown, instead of
    reporting its attempt ID in :class:`OutcomeUnknown`. Tenure's middleware always sets this field,
    because the application never sees that error, and so cannot resume the attempt."""
    join: bool | None = None
    return_early: bool = False


class NotBegun(TypeError):
    """An action has returned its body instead of running it."""


def refuse_unstarted(value: object) -> None:
    """Raises :class:`NotBegun` for a generator or a coroutine that was never started."""
    if not isinstance(value, (GeneratorType, CoroutineType, AsyncGeneratorType)):
        return
    if isinstance(value, CoroutineType):
        if inspect.getcoroutinestate(value) == inspect.CORO_CREATED:
            value.close()
            advice = "await it, in an action of tenure.AsyncClient"
            raise NotBegun(f"the action returned a coroutine that has not run: {advice}")
    elif _is_unstarted(value):
        raise NotBegun("the action returned a generator that has not run: make a list of it")


def _is_unstarted(value: Any) -> bool:
    if isinstance(value, GeneratorType):
        return inspect.getgeneratorstate(value) == inspect.GEN_CREATED
    return inspect.getasyncgenstate(value) == inspect.AGEN_CREATED


def why(error: BaseException, holding: Holding) -> Cause:
    """Why the action of a call has ended with this error."""
    return Cause.NOT_BEGUN if isinstance(error, NotBegun) else cause_of(error, holding)


class Result:
    """What an action has returned. From its making on, it must be recorded.

    If it is too large and not ``is_final``, the caller may still complete with less.
    """

    def __init__(
        self, holding: Holding, value: object, options: Options, *, is_final: bool = False
    ) -> None:
        self._is_final = is_final
        self.holding = holding
        self.value = value
        self.payload: Payload | None = None
        self._options = options
        self._failure: Exception | None = None
        if holding.time.is_inherited():
            raise self._not_recorded(
                TenureError("a forked child returned from its parent's action")
            )
        # Only the caller can shrink its value after a refusal. Setting the result ends max_hold.
        self._returns_early = (
            options.return_early
            and options.shrink is None
            and clock.now() < holding.time.hold_until
        )
        holding.keep()
        self._set_result()

    @property
    def _waits_for_less(self) -> bool:
        return isinstance(self._failure, PayloadTooLarge) and not self._is_final

    def _encode(self, value: object) -> Payload | None:
        try:
            return encode(self._options.codec, value)
        except ReadBackError as error:
            if self.holding.cluster.strict_results:
                raise
            self.holding.cluster.read_back_failed(self.holding.scope, error)
            return mark(error) if error.replay == "lossy" else error.payload

    def _set_result(
        self, shrink: Callable[[Any], Any] | None = None, *, retries: bool = True
    ) -> None:
        try:
            value = self.value if shrink is None else shrink(self.value)
            self.payload, self._failure = self._encode(value), None
            self.holding.set_result(self.payload)
        except BaseException as error:
            # A codec may raise anything, and an interrupt does not undo the action.
            self.payload = mark(error)
            self.holding.set_result(self.payload)
            if isinstance(error, Exception) and not is_interrupt(error):
                self._failure = error
                return
            if retries:
                # The value is not at fault. After a second interrupt, the mark stands.
                self._set_result(shrink, retries=False)
            raise

    def record(self) -> Call[None]:
        """Raises :class:`NotRecorded` unless duplicates get the value. The caller must end the
        lease after that, which leaves to the manager what is still outstanding."""
        refusal = self.holding.refusal
        if refusal is not None and self._is_final and self._failure is None:
            # The manager has tried first.
            self.payload, self._failure = mark(refusal), refusal
        yield from self._send()
        if self._failure is None:
            return
        shrink = self._options.shrink
        if self._waits_for_less and shrink is not None:
            self._set_result(shrink)
            yield from self._send()
        failure, token = self._failure, self.holding.time.token
        if self._waits_for_less:
            self.holding.hand_over(after=self.holding.time.lease)
        if isinstance(failure, PayloadTooLarge):
            limit, size = failure.limit, failure.size
            raise ResultTooLarge(
                value=self.value, token=token, limit=limit, size=size, detail=str(failure)
            ) from failure
        if failure is not None:
            lacks_type = type(failure) is TypeError and NAME_THE_TYPE in str(failure)
            advice = NAME_THE_TYPE if lacks_type else ""
            raise ResultNotSerializable(value=self.value, token=token, advice=advice) from failure

    def _send(self) -> Call[None]:
        if self._waits_for_less or self.holding.is_recorded or self.holding.is_deferred:
            return
        limits = self._options.limits
        is_early = self._returns_early and self._failure is None
        complete = complete_early if is_early else Holding.complete
        limits = limits._replace(wait=0.0) if limits.wait else limits
        try:
            yield from complete(self.holding, self.payload, limits)
        except TenureError as error:
            if self._failure is not None or not isinstance(
                error, (PayloadTooLarge, InvalidArgument)
            ):
                raise self._not_recorded(error) from error
            self.payload, self._failure = mark(error), error
            yield from self._send()

    def overdue(self) -> NotRecorded:
        """The error for a result that the manager is still sending at the end of the timeout."""
        cause = OutcomeUnknown("the cluster has not confirmed the result in time")
        error = self._not_recorded(cause)
        error.__cause__ = cause
        return error

    def _not_recorded(self, error: TenureError) -> NotRecorded:
        token = self.holding.time.token
        return NotRecorded(str(error), value=self.value, token=token, can_commit=error.can_commit)


Name = tuple[str, str, str | None]


class Run:
    """One call of ``once``.

    Of concurrent calls with the same name, the first one *leads*: it runs the action, or learns
    that it ran. The others wait for its result. A call with another fingerprint asks the cluster.
    """

    def __init__(
        self,
        manager: LeaseManager,
        flights: dict[Name, Run],
        name: Name,
        attempt: str | None,
        options: Options,
    ) -> None:
        self._manager = manager
        self._flights = flights
        self._name = name
        self._attempt = attempt
        self._options = options
        self._began = clock.monotonic()
        self._followers: dict[Pause, None] = {}
        self.holding: Holding | None = None
        self._has_result = False
        self._payload: Payload | None = None
        self._error: TenureError | None = None
        """The error of the acquire. After any other error, each waiting call tries for itself."""
        self._has_ended = False

    def begin(self) -> Call[Holding | Replayed[Any]]:
        """Gets the lease and starts its heartbeats, or gets the result of an earlier run."""
        try:
            return (yield from self._begin())
        except TenureError as error:
            obstacles.note(error)
            raise

    def _begin(self) -> Call[Holding | Replayed[Any]]:
        while (leader := self._flights.setdefault(self._name, self)) is not self:
            if not (yield from self._follow(leader)):
                # The other call's action may hang, and may have run elsewhere since. So ask the
                # cluster. With the same attempt, it would give this call the other one's lease.
                self._attempt = None if self._attempt == leader._attempt else self._attempt
                break
            if leader._has_result:
                self._waited()
                return self._replayed(leader._payload)
            waits_on = isinstance(leader._error, AlreadyInProgress) and self._wait_left() > 0
            if leader._error is not None and not waits_on:
                raise leader._error
        if (pending := pending_result(self._manager.cluster, *self._name)) is not None:
            return self._replayed(pending.payload)
        try:
            answer = yield from self.acquire()
        except TenureError as error:
            self._error = error
            raise
        if isinstance(answer, Replay):
            self._payload, self._has_result = answer.payload, True
            return self._replayed(answer.payload)
        self.holding = answer
        if self._options.max_hold < math.inf:
            answer.time.limit_hold(self._options.max_hold)
        answer.start()
        self._tell()
        return answer

    def acquire(self, holder: str | None = None) -> Call[Holding | Replay]:
        """Asks the cluster for the record. ``holder`` replaces the client's display name."""
        (scope, key, fingerprint), options = self._name, self._options
        attempt = self._attempt or new_attempt()
        command = Acquire(
            scope, key, options.lease, options.ttl, holder, fingerprint, None, attempt
        )
        manager, limits = self._manager, options.limits
        if limits.wait:
            limits = limits._replace(wait=self._wait_left())
        call = acquire_lease(
            manager,
            command,
            options.lease,
            limits,
            on_error=options.on_error,
            is_resumable=bool(self._attempt),
            codec=options.codec,
        )
        if not self._attempt:
            own = Attempt(manager, command, limits)
            call = as_attempt(own, call, hides_attempt=options.hides_attempt)
        return self._waiting(call) if options.limits.wait else call

    def _waiting[T](self, call: Call[T]) -> Call[T]:
        try:
            return (yield from call)
        finally:
            self._waited()

    def record(self, value: object, action: Action) -> Call[None]:
        """Records what the action has returned."""
        assert self.holding is not None
        blocker = action.join_or_block(self.holding)
        if blocker is not None:
            yield from self.holding.end(Cause.CUT_OFF)
            raise blocker
        result = Result(self.holding, value, self._options)
        try:
            yield from result.record()
        finally:
            is_recorded = self.holding.is_recorded
            # After an early return, the manager may have stored a mark instead.
            is_replaced = self._options.return_early and self.holding.refusal is not None
            self._payload, self._has_result = result.payload, is_recorded and not is_replaced

    def close(self) -> None:
        """Ends the call, however it went."""
        if self.holding is not None:
            # Only an interrupt between the steps leaves a lease that has not been ended.
            self.holding.leave(Cause.CUT_OFF)
        if self._flights.get(self._name) is self:
            del self._flights[self._name]
        self._has_ended = True
        self._tell()

    def _follow(self, leader: Run) -> Call[bool]:
        """Waits for another call. Returns whether it has ended before the wait was over."""
        while True:
            pause = Pause(0.0)
            leader._followers[pause] = None
            try:
                if leader._has_ended:
                    return True
                limits = self._options.limits
                extra = limits.timeout * SHARE if leader.holding is None else 0.0
                pause.seconds = self._began + limits.wait + extra - clock.monotonic()
                if pause.seconds <= 0:
                    return False
                yield pause
            finally:
                del leader._followers[pause]

    def _tell(self) -> None:
        if self._followers:
            for pause in self._followers.copy():
                pause.end()

    def _wait_left(self) -> float:
        return max(0.0, self._began + self._options.limits.wait - clock.monotonic())

    def _waited(self) -> None:
        if self._options.limits.wait > 0:
            self._manager.cluster.happened("waited", self._name[0], clock.monotonic() - self._began)

    def _replayed(self, payload: Payload | None) -> Replayed[Any]:
        self._manager.cluster.happened("replayed", self._name[0])
        return Replayed(decode(self._options.codec, payload))
