"""What a holder knows about its lease, for threads and asyncio.

A lease is counted from *before* the send of the last acquire or heartbeat that was answered, on a
clock that goes on while the machine sleeps. It ends here a little earlier than on the cluster, so
the holder knows of the loss before another caller can steal the record.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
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


class Flag(Protocol):
    """The common part of the events of threads and asyncio."""

    def is_set(self) -> bool:
        """Whether it is set."""

    def set(self) -> None:
        """Sets it, and wakes all that wait for it."""

    def clear(self) -> None:
        """Resets it."""


class Term:
    """The lease of one token, as its holder sees it."""

    def __init__(self, acquired: Acquired, lease: float) -> None:
        self.lease = lease
        self.token = acquired.token
        self.deadline = 0.0
        self.next_beat = 0.0
        self.lost: LeaseLost | None = None
        self.completes: set[object] = set()
        """The completes that have committed, or may still commit."""
        self.concluded = False
        """Whether there is nothing left to release, because the record is released, COMPLETE or
        lost."""
        self.kept = False
        """Whether the record must not be released, because the action ran."""
        self.process = os.getpid()
        """The id of the process that entered the block. Only this process sends heartbeats, and
        releases the record at the end of the block."""
        self.renew(acquired.sent_at)

    def renew(self, sent_at: float) -> None:
        """Extends the lease after an answer to a send at ``sent_at``."""
        self.deadline = max(self.deadline, sent_at + self.lease * (1 - 1 / MARGIN_PART))
        self.next_beat = sent_at + self.lease / HEARTBEATS

    def left(self) -> float:
        """For how many more seconds the lease is certainly held."""
        return self.deadline - clock.now()

    def is_inherited(self) -> bool:
        """Whether this process is a fork of the one that holds the lease."""
        return self.process != os.getpid()

    def release_within(self) -> float:
        """For how many seconds a release at the end of the block is useful. After that, the lease
        has run out. Zero if there is nothing to release."""
        # A late heartbeat may extend a lost lease. Its action may have stopped halfway, and a
        # release would hide that from the next holder.
        if self.concluded or self.kept or self.lost is not None:
            return 0.0
        return max(0.0, self.left())

    def look(self) -> LeaseLost | None:
        """Why the lease counts as lost, if it does. Once lost, it stays lost."""
        if self.lost is None and self.left() <= 0:
            self.lost = LeaseLost("expired")
        return self.lost

    def over(self) -> LeaseLost | None:
        """Why the action must stop, if it must. This is also the case after a complete was sent."""
        lost = self.look()
        return LeaseLost("completed", self.token) if lost is None and self.completes else lost

    def was_lost(self) -> bool:
        """Whether the holder lost its lease before it ended the lease itself."""
        lost = self.lost if self.concluded else self.look()
        # A heartbeat may hear of the holder's own complete before the holder does.
        is_own = lost is None or lost.reason == "released" or lost.current_token == self.token
        return not is_own

    def give_up(self) -> None:
        """Marks the lease as lost, because no more heartbeats can be sent."""
        if self.lost is None:
            self.lost = LeaseLost("expired")

    def lose(self, lost: LeaseLost) -> None:
        """Marks the lease as lost after a definite ``lease_lost``, or after the holder's own
        release."""
        self.concluded = True
        if self.lost is None or self.lost.reason == "expired":
            self.lost = lost

    def next_look(self) -> float:
        """Seconds until the next heartbeat."""
        return max(0.001, self.next_beat - clock.now())

    def pause_after_failure(self) -> float:
        """The pause after a failed heartbeat, in seconds. It is much shorter than a lease, so that
        there is time for another try. It is never zero, so that the nodes are not flooded."""
        return max(0.005, min(PAUSE, self.lease / 10))

    def beat_limits(self, send_timeout: float) -> Limits | None:
        """The time limits of a heartbeat that is due now. None if it is too early, or if too little
        time is left before the deadline. One send takes at most a third of a lease, so that there
        is time for another node if one hangs."""
        if clock.now() < self.next_beat:
            return None
        is_lost = self.look() is not None
        interval = self.lease / HEARTBEATS
        timeout = interval if is_lost else self.left()
        if not is_lost and timeout < LEAST:
            return None
        return Limits(max(timeout, LEAST), min(send_timeout, max(interval, LEAST)))

    @contextlib.contextmanager
    def completing(self, lost: Flag) -> Iterator[None]:
        """The complete is sent in the block of this context. The lease counts as lost before that,
        because another caller may hold the record as soon as the complete has committed."""
        this = object()
        self.completes.add(this)
        lost.set()
        try:
            yield
        except TenureError as error:
            if not error.can_commit:
                self.completes.discard(this)
                lost.clear()
                # A heartbeat may have found meanwhile that the lease is lost.
                if self.over() is not None:
                    lost.set()
            raise


def definite_loss(error: TenureError) -> LeaseLost | None:
    """The loss, if a failed heartbeat shows for certain that the token holds nothing now. This is
    certain even if the outcome of an earlier send is unknown."""
    seen = error.seen if isinstance(error, OutcomeUnknown) else error
    return seen if isinstance(seen, LeaseLost) else None
