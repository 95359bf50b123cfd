"""A lease that is held while a block runs."""

from __future__ import annotations

import math
import threading
import time
from typing import TYPE_CHECKING, Any, Callable, cast

from tenure import blocks
from tenure.answers import Abandoned, Acquired, Completed, Payload, Released
from tenure.cluster import Cluster
from tenure.commands import Acquire, Duration
from tenure.deadline import LeaseDeadline
from tenure.ending import Cause, cause_of
from tenure.held import Held, current
from tenure.holding import Holding
from tenure.threads.connections import Connections
from tenure.threads.signals import SignalSafe


class Lost(threading.Event):
    """An event that is set when the lease counts as lost, and before a complete or a release is
    sent.

    It is cleared only if a complete was refused and the lease is still held. It checks the clock
    itself, so it is right without heartbeats, too.
    """

    def __init__(self, lease: LeaseDeadline) -> None:
        super().__init__()
        self._lease = lease

    def is_set(self) -> bool:
        """Whether the lease counts as lost."""
        return super().is_set() or self._lease.over() is not None

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until the lease counts as lost, for at most ``timeout`` seconds. Returns whether it
        does."""
        until = math.inf if timeout is None else time.monotonic() + timeout
        while not self.is_set():
            left = until - time.monotonic()
            if left <= 0:
                return False
            super().wait(min(left, self._lease.next_news()))
        return True


class Lease(Held, SignalSafe):
    """A held record. Use it in a ``with`` statement.

    Heartbeats are sent only in the block. Without a block, the lease runs out, unless
    :meth:`Client.extend` extends it.

    A normal exit releases the record, unless it was completed or :meth:`keep` was called. After an
    exception, the lease ends as it does in :meth:`Client.once`. If that fails, the exit raises
    nothing, and it is retried in the background. So is a complete that has failed in the block.
    The lease belongs to the process that entered the block. If a
    forked child leaves the block, nothing changes.
    """

    if TYPE_CHECKING:

        @property
        def lost(self) -> Lost: ...

    def __init__(
        self,
        cluster: Cluster,
        connections: Connections,
        command: Acquire,
        acquired: Acquired,
        lease: float,
    ) -> None:
        """Deprecated: get a lease from the client's ``lease`` method instead."""
        super().__init__(cluster, command, acquired, lease)
        self._connections: Callable[[], Connections] = lambda: connections

    @classmethod
    def _of(cls, holding: Holding, connections: Callable[[], Connections]) -> Lease:
        lease = cls.__new__(cls)
        lease._adopt(holding)
        lease._connections = connections
        return lease

    def _new_flag(self, time: LeaseDeadline) -> Lost:
        return Lost(time)

    def complete(
        self,
        payload: Payload | None = None,
        *,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Completed:
        """Completes the record with the result of the action, and stops the heartbeats. From this
        call on, the lease counts as lost.

        After an error that cannot commit, the lease is still held. After :class:`PayloadTooLarge`,
        complete again with a smaller payload, or the exit completes the record with a mark.
        """
        return self._connections().drive(self._complete(payload, ttl, timeout))

    def release(self, *, timeout: Duration | None = None) -> Released:
        """Deletes the record, and stops the heartbeats. From this call on, the lease counts as
        lost. If no node answers in time, this raises, and is retried in the background."""
        call = self._holding.give_back("release", self._holding.cluster.limits(timeout))
        return cast("Released", self._connections().drive(call))

    def abandon(self, *, timeout: Duration | None = None) -> Abandoned:
        """Ends the lease at once and leaves the record, so that the next holder sees
        ``may_have_run``. If no node responds in time, this raises, and is retried in the
        background."""
        call = self._holding.give_back("abandon", self._holding.cluster.limits(timeout))
        return cast("Abandoned", self._connections().drive(call))

    def __enter__(self) -> Lease:
        self._is_open = True
        self._enter()
        return self

    def _rescue(self) -> None:
        self._holding.leave(Cause.CUT_OFF)

    def _exit(self, error: BaseException | None) -> None:
        self._is_entered = False
        self._connections().drive(self._holding.end(cause_of(error)))


def act(leases: tuple[Held, ...], action: Callable[[], Any]) -> Any:
    """Runs an action under its leases."""
    outer = current.set(leases)
    enclosing = blocks.enter(leases[0]._holding)
    try:
        return action()
    finally:
        current.reset(outer)
        blocks.around.reset(enclosing)
