"""What a holder knows about its lease, for threads and asyncio.

A lease is counted from *before* the send of the last acquire or heartbeat that was answered, on a
clock that goes on while the machine sleeps. It ends here a little earlier than on the cluster, so
the holder knows of the loss before another caller can steal the record.
"""

import math
import os
from typing import Protocol

from tenure import clock
from tenure._internal.call.delivery import Limits
from tenure._internal.value.defaults import HEARTBEATS, MARGIN_PART
from tenure.answers import Acquired
from tenure.commands import Duration, seconds
from tenure.errors import InvalidArgument, LeaseLost, OutcomeUnknown, TenureError

PAUSE = 0.05
"""Longest pause after a heartbeat that failed, in seconds."""
LEAST = 0.01
"""Shortest useful time for a send, in seconds."""
EARLY = 0.1
"""A heartbeat goes along with others if it is due within this part of its interval."""


class Flag(Protocol):
    """The methods that ``threading.Event`` and ``asyncio.Event`` have in common."""

    def is_set(self) -> bool:
        """Returns whether the event is set."""

    def set(self) -> None:
        """Sets the event, and wakes everything that waits for it."""

    def clear(self) -> None:
        """Resets the event to not set."""


class LeaseDeadline:
    """Internal: the client's local view of one lease, which tracks when the lease expires, when its
    next heartbeat is due, and whether it is lost. It does no I/O. ``lease`` is the lease's duration
    in seconds."""

    hold_until = math.inf
    """When ``max_hold`` is over, on :func:`tenure.clock.now`."""

    is_past_max_hold = False
    """Whether it counts as lost only because ``max_hold`` is over."""

    def __init__(self, acquired: Acquired, lease: float) -> None:
        self.lease = lease
        self.token = acquired.token
        self.deadline = 0.0
        self.next_beat = 0.0
        self.early = 0.0
        """By how many seconds the next heartbeat may come before its time."""
        self.lost: LeaseLost | None = None
        self.completes: set[object] = set()
        """The completes that have committed, or may still commit."""
        self.process = os.getpid()
        """The id of the process that entered the block. Only this process sends heartbeats, and
        ends the lease at the end of the block."""
        self.renew(acquired.sent_at)

    def renew(self, sent_at: float) -> None:
        """Internal: moves the local deadline forward, and schedules the next heartbeat, after a
        successful acquire or heartbeat. ``sent_at`` is when that request was sent, in seconds on
        :func:`tenure.clock.now`. The deadline is 90% of the lease duration later, to allow for
        clock drift."""
        self.deadline = max(self.deadline, sent_at + self.lease * (1 - 1 / MARGIN_PART))
        self.next_beat = sent_at + self.lease / HEARTBEATS
        self.early = self.lease / HEARTBEATS * EARLY

    def limit_hold(self, seconds: float) -> None:
        """Internal: applies ``max_hold``: after ``seconds`` from now, the lease is treated as lost,
        and its heartbeats stop."""
        self.hold_until = clock.now() + seconds

    def left(self) -> float:
        """Internal: returns the seconds until the lease's local deadline, which are negative once
        it has passed. The value ignores ``max_hold``, and whether the lease has already been lost
        or ended."""
        return self.deadline - clock.now()

    def is_inherited(self) -> bool:
        """Internal: returns whether the current process is a forked child of the process that holds
        the lease. A child must not extend or end the lease."""
        return self.process != os.getpid()

    def look(self) -> LeaseLost | None:
        """Internal: returns a :class:`LeaseLost` with the reason if the lease is lost, released or
        abandoned, or its deadline or ``max_hold`` has passed. Otherwise returns None. A lost lease
        stays lost."""
        if self.lost is None and self.left() <= 0:
            self.lost = LeaseLost("expired")
        elif self.lost is None and self.hold_until <= clock.now():
            self.lost = LeaseLost("expired")
            self.is_past_max_hold = True
            self.lost.args = ("lease lost: it was held for longer than max_hold",)
        return self.lost

    def over(self) -> LeaseLost | None:
        """Internal: returns a :class:`LeaseLost` with the reason if the action must stop, and
        otherwise None. The action must stop if the lease is lost, and also once the holder has sent
        its result."""
        lost = self.look()
        return LeaseLost("completed", self.token) if lost is None and self.completes else lost

    def is_completed(self) -> bool:
        """Internal: returns whether the cluster has refused a heartbeat because this same lease had
        already stored its result. That response can arrive before the response to the complete."""
        lost = self.lost
        return lost is not None and lost.reason == "completed" and lost.current_token == self.token

    def give_up(self) -> None:
        """Internal: marks the lease as lost with the reason "expired", unless it is already lost.
        The client calls this method when it can send no more heartbeats."""
        if self.lost is None:
            self.lost = LeaseLost("expired")

    def lose(self, lost: LeaseLost) -> None:
        """Internal: marks the lease as lost with the reason ``lost``, after the cluster has refused
        its token or the holder has ended the lease. An earlier reason is replaced only if it was
        "expired"."""
        if self.lost is None or self.lost.reason == "expired":
            self.lost = lost

    def next_news(self) -> float:
        """Internal: returns how many seconds a waiter may sleep before it checks again whether the
        lease is lost: until the next heartbeat, the deadline or the end of ``max_hold``, whichever
        is first. While a heartbeat is due, that is up to 50 milliseconds. The minimum is 1
        millisecond."""
        now = clock.now()
        end = min(self.deadline, self.hold_until)
        return max(0.001, min(end - now, max(PAUSE, self.next_beat - self.early - now)))

    def missed(self) -> None:
        """Internal: schedules a retry 5 to 50 milliseconds after a failed heartbeat, which leaves
        time for more retries before the lease expires."""
        self.next_beat, self.early = clock.now() + max(0.005, min(PAUSE, self.lease / 10)), 0.0

    def beat_limits(self, send_timeout: float) -> Limits:
        """Internal: returns the timeouts for one heartbeat. Its retries may take the rest of the
        lease, and at least a third of the lease duration. Each request may take ``send_timeout``
        seconds, but at most a third of the lease duration, which leaves time to try another
        node."""
        interval = max(self.lease / HEARTBEATS, LEAST)
        return Limits(max(self.left(), interval), min(send_timeout, interval))


def definite_loss(error: TenureError) -> LeaseLost | None:
    """The loss, if a failed heartbeat shows for certain that the lease is lost. This is
    certain even if the outcome of an earlier send is unknown."""
    seen = error.seen if isinstance(error, OutcomeUnknown) else error
    return seen if isinstance(seen, LeaseLost) else None


def hold_limit(max_hold: Duration | None) -> float:
    """``max_hold`` in seconds."""
    if max_hold is not None and seconds(max_hold, "max_hold") == 0:
        raise InvalidArgument("must be more than zero", "max_hold")
    return math.inf if max_hold is None else seconds(max_hold, "max_hold")
