"""Runs an action once: the options of a call, its outcome, and calls that share one run."""

from __future__ import annotations

import inspect
import os
import time
from dataclasses import dataclass, field, replace
from typing import Any, Callable, Generic, Optional, TypeVar, Union

from tenure.answers import Payload
from tenure.call import Limits
from tenure.codec import Codec, decode, without_result
from tenure.commands import Acquire, new_attempt
from tenure.errors import (
    AlreadyInProgress,
    NotRecorded,
    PayloadTooLarge,
    ResultTooLarge,
    TenureError,
)

T = TypeVar("T")

SHARE = 0.1
"""If the wait of a call is over, the call still waits for this fraction of its timeout while
another call of this process acquires the record. The answer may be for both."""


@dataclass(frozen=True)
class Ran(Generic[T]):
    """The action ran here. ``value`` is what it returned."""

    value: T


@dataclass(frozen=True)
class Replayed(Generic[T]):
    """The action ran before. ``value`` is its stored result."""

    value: T


Outcome = Union[Ran[T], Replayed[T]]


@dataclass(frozen=True)
class Options:
    """How one call runs an action once."""

    lease: float
    ttl: float | None
    limits: Limits
    codec: Codec
    shrink: Callable[[Any], Any] | None
    fingerprint: str | None = None
    attempt: str = field(default_factory=new_attempt)
    began: float = field(default_factory=time.monotonic)

    @property
    def wait_left(self) -> float:
        """For how many more seconds the call waits for another holder."""
        return max(0.0, self.began + self.limits.wait - time.monotonic())

    def apart_from(self, queue: Queue) -> Options:
        """These options, with another attempt if the first call of ``queue`` uses the same one."""
        return replace(self, attempt=new_attempt()) if self.attempt == queue.attempt else self

    def acquire(self, scope: str, key: str) -> Acquire:
        """The acquire that starts the run."""
        return Acquire(
            scope, key, self.lease, self.ttl, fingerprint=self.fingerprint, attempt=self.attempt
        )


def refuse_generator(fn: Callable[[], Any]) -> None:
    """Raises TypeError for a generator function, because a call of it runs nothing."""
    if inspect.isgeneratorfunction(fn) or inspect.isasyncgenfunction(fn):
        raise TypeError("a generator function does not run when it is called")


def encode(codec: Codec, value: object) -> tuple[Payload | None, Exception | None]:
    """The payload for a result. If the result cannot be serialized, returns a payload that says so,
    and the error."""
    try:
        return codec.encode(value), None
    except Exception as error:  # noqa: BLE001 - a codec may raise anything
        return without_result(error), error


def shrink(options: Options, value: object, error: PayloadTooLarge) -> Payload | None:
    """Makes a smaller payload from a result over the limit. Raises ``error`` if ``shrink`` is not
    set."""
    if options.shrink is None:
        raise error
    return options.codec.encode(options.shrink(value))


def not_recorded(value: object, token: int, error: Exception) -> NotRecorded:
    """The error for an action that ran, but whose complete failed."""
    if isinstance(error, PayloadTooLarge):
        return ResultTooLarge(value=value, token=token, limit=error.limit, size=error.size)
    can_commit = isinstance(error, TenureError) and error.can_commit
    return NotRecorded(str(error), value=value, token=token, can_commit=can_commit)


@dataclass(eq=False)
class Queue:
    """The concurrent calls of this process for one name. The first call runs the action, or learns
    that it ran. The other calls wait for its result."""

    attempt: str
    """The attempt of the call that leads."""
    token: int | None = None
    """The token, once the record is acquired."""
    ran: bool = False
    """Whether the action has returned."""
    ended: bool = False
    payload: Payload | None = None
    """The stored payload, after a success. Waiting calls decode it, like every other duplicate."""
    error: TenureError | None = None
    """The error that the waiting calls share. An error of the action itself is not shared. After
    that, each of them tries for itself."""
    has_result: bool = False

    def share(self, payload: Payload | None) -> None:
        """Ends the queue with a result."""
        self.payload, self.has_result, self.ended = payload, True, True

    def fail(self, error: BaseException) -> None:
        """Ends the queue with an error."""
        if isinstance(error, TenureError) and (self.token is None or self.ran):
            self.error = error
        self.ended = True

    def outcome(self, options: Options) -> Replayed[Any] | None:
        """The result for a waiting call. None if it must try for itself."""
        if self.has_result:
            return Replayed(decode(options.codec, self.payload))
        is_busy = isinstance(self.error, AlreadyInProgress)
        if self.error is None or (is_busy and options.wait_left > 0):
            return None
        raise self.error

    def patience(self, options: Options) -> float:
        """For how many more seconds a call may wait for this queue."""
        extra = options.limits.timeout * SHARE if self.token is None else 0.0
        return options.began + options.limits.wait + extra - time.monotonic()


Name = tuple[int, str, str, Optional[str]]


def queue_name(scope: str, key: str, fingerprint: str | None) -> Name:
    """The name of a queue. Calls with the same name share it. A call with another fingerprint must
    ask the cluster. A forked child must not wait for the threads of its parent."""
    return (os.getpid(), scope, key, fingerprint)
