"""Decides how a lease ends when there is no result. Every wrapper asks :func:`decide`."""

import asyncio
import enum
import traceback
from collections.abc import Iterator
from typing import Literal

from tenure._internal.lease.blocks import has_left_a_thread
from tenure._internal.value.interrupts import is_interrupt
from tenure.answers import Acquired
from tenure.errors import Unsure

NEVER_MS = 2**53 - 1
"""The ``ttl_until_ms`` of a grant in a manual scope."""

Ending = Literal["release", "abandon", "keep"]
"""How a lease ends without a result. "release" deletes the record, so the next caller runs the
action as if it were the first. "abandon" ends the lease at once, and the next holder sees
``may_have_run``. "keep" lets the lease expire, and then the next holder sees ``may_have_run``. In a
manual scope, an abandoned or expired lease waits for an operator."""


class Cause(enum.Enum):
    """Why a lease ends without a result."""

    NOT_BEGUN = enum.auto()
    FAILED = enum.auto()
    """The action raised an error of its own."""
    CUT_OFF = enum.auto()
    """The action was cancelled or interrupted, and has stopped."""
    UNSURE = enum.auto()
    """The action may still run, or it says that it may have had its effect."""
    LEFT = enum.auto()
    """The program left the block of its lease normally."""


def decide(
    cause: Cause,
    grant: Acquired,
    on_error: Ending | None = None,
    *,
    may_have_effect: bool = False,
    is_lock: bool = False,
) -> Ending:
    """How a lease ends. A release is right only if no holder can have had an effect."""
    if cause is Cause.UNSURE or (cause is Cause.FAILED and on_error == "keep"):
        return "keep"
    if may_have_effect:
        return "abandon"
    is_used_lock = is_lock and cause is not Cause.NOT_BEGUN
    if cause is Cause.LEFT or (is_used_lock and grant.ttl_until_ms < NEVER_MS):
        return "release"
    if cause is Cause.FAILED and on_error is not None:
        return on_error
    is_fresh = grant.took_over is None and not grant.resumed
    is_harmless = cause is Cause.NOT_BEGUN or (
        cause is Cause.FAILED and grant.ttl_until_ms < NEVER_MS
    )
    return "release" if is_fresh and is_harmless else "abandon"


def cause_of(raised: BaseException | None, holding: object = None) -> Cause:
    """Why an action has ended, from what it raised. A task group may have wrapped the cause, or a
    cleanup may have failed after it."""
    if raised is None:
        return Cause.LEFT
    chain = list(chain_of(raised))
    if any(isinstance(error, Unsure) for error in chain):
        return Cause.UNSURE
    cancels = [error for error in chain if isinstance(error, asyncio.CancelledError)]
    if cancels and _left_a_thread(cancels, holding):
        return Cause.UNSURE
    # A time limit inside the action cancels, too, but makes an error of the action from it.
    if any(isinstance(error, TimeoutError) for error in chain):
        chain = [error for error in chain if error is raised or error not in cancels]
    return Cause.CUT_OFF if any(map(is_interrupt, chain)) else Cause.FAILED


def chain_of(raised: BaseException) -> Iterator[BaseException]:
    """An error, and all errors that it wraps."""
    left: list[object] = [raised]
    seen: set[int] = set()
    while left:
        error = left.pop()
        if isinstance(error, BaseException) and id(error) not in seen:
            seen.add(id(error))
            yield error
            group = getattr(error, "exceptions", ())
            left += [error.__cause__, error.__context__]
            left += group if isinstance(group, tuple) else ()


def _left_a_thread(cancels: list[asyncio.CancelledError], holding: object) -> bool:
    """Whether a cancelled action may go on in a thread, which no cancellation stops."""
    frames = (frame for error in cancels for frame, _ in traceback.walk_tb(error.__traceback__))
    if any(frame.f_code.co_name in ("to_thread", "run_sync_in_worker_thread") for frame in frames):
        return True
    return has_left_a_thread(holding)
