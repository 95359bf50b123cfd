"""What a holder knows about its lease, for threads and asyncio.

A lease is counted from *before* the send of the last acquire or heartbeat that was answered, on a
clock that goes on while the machine sleeps. It ends here a little earlier than on the cluster, so
the holder knows of the loss before another caller can steal the record.
"""

from __future__ import annotations

import math
import os
from typing import Protocol

from tenure import clock
from tenure.answers import Acquired
from tenure.call import Limits
from tenure.defaults import HEARTBEATS, MARGIN_PART
from tenure.errors import LeaseLost, OutcomeUnknown, TenureError

PAUSE = 0.05
"""Longest pause after a heartbeat that failed, in seconds."""
LEAST = 0.01
"""Shortest useful time for a send, in seconds."""
EARLY = 0.1
"""A heartbeat goes along with others if it is due within this part of its interval."""


class Flag(Protocol):
    """The common part of the events of threads and asyncio."""

    def is_set(self) -> bool:
        """Whether it is set."""

    def set(self) -> None:
        """Sets it, and wakes all that wait for it."""

    def clear(self) -> None:
        """Resets it."""


class LeaseDeadline:
    """The lease of one token, as its holder sees it."""

    hold_until = math.inf
    """When ``max_hold`` is over, on :func:`tenure.clock.now`."""

    is_overheld = False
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
        """Extends the lease after an answer to a send at ``sent_at``."""
        self.deadline = max(self.deadline, sent_at + self.lease * (1 - 1 / MARGIN_PART))
        self.next_beat = sent_at + self.lease / HEARTBEATS
        self.early = self.lease / HEARTBEATS * EARLY

    def limit_hold(self, seconds: float) -> None:
        """After this time the lease counts as lost, and its heartbeats stop."""
        self.hold_until = clock.now() + seconds

    def left(self) -> float:
        """For how many more seconds the lease is certainly held."""
        return self.deadline - clock.now()

    def is_inherited(self) -> bool:
        """Whether this process is a fork of the one that holds the lease."""
        return self.process != os.getpid()

    def look(self) -> LeaseLost | None:
        """Why the lease counts as lost, if it does. Once lost, it stays lost."""
        if self.lost is None and self.left() <= 0:
            self.lost = LeaseLost("expired")
        elif self.lost is None and self.hold_until <= clock.now():
            self.lost = LeaseLost("expired")
            self.is_overheld = True
            self.lost.args = ("lease lost: it was held for longer than max_hold",)
        return self.lost

    def over(self) -> LeaseLost | None:
        """Why the action must stop, if it must. This is also the case after a complete was sent."""
        lost = self.look()
        return LeaseLost("completed", self.token) if lost is None and self.completes else lost

    def is_completed(self) -> bool:
        """Whether the cluster has said that this token completed the record. A heartbeat may hear
        of that before the holder does."""
        lost = self.lost
        return lost is not None and lost.reason == "completed" and lost.current_token == self.token

    def give_up(self) -> None:
        """Marks the lease as lost, because no more heartbeats can be sent."""
        if self.lost is None:
            self.lost = LeaseLost("expired")

    def lose(self, lost: LeaseLost) -> None:
        """Marks the lease as lost after a definite ``lease_lost``, or after the holder's own
        release."""
        if self.lost is None or self.lost.reason == "expired":
            self.lost = lost

    def next_news(self) -> float:
        """For how many seconds the lease cannot be found lost: until its deadline, or the answer to
        the next heartbeat. So the keeper's thread never has to wake an action."""
        now = clock.now()
        end = min(self.deadline, self.hold_until)
        return max(0.001, min(end - now, max(PAUSE, self.next_beat - self.early - now)))

    def missed(self) -> None:
        """Plans the next heartbeat after a failed one. The pause is much shorter than a lease, so
        that there is time for another try. It is never zero, so that the nodes are not flooded."""
        self.next_beat, self.early = clock.now() + max(0.005, min(PAUSE, self.lease / 10)), 0.0

    def beat_limits(self, send_timeout: float) -> Limits:
        """The time limits of a heartbeat. One send takes at most a third of a lease, so that there
        is time for another node if one hangs."""
        interval = max(self.lease / HEARTBEATS, LEAST)
        return Limits(max(self.left(), interval), min(send_timeout, interval))


def definite_loss(error: TenureError) -> LeaseLost | None:
    """The loss, if a failed heartbeat shows for certain that the lease is lost. This is
    certain even if the outcome of an earlier send is unknown."""
    seen = error.seen if isinstance(error, OutcomeUnknown) else error
    return seen if isinstance(seen, LeaseLost) else None
