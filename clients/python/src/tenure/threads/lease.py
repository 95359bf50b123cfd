"""A lease that is held while a block runs."""

import asyncio
import math
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, cast

from tenure import clock
from tenure._internal.call.thread_connections import Connections
from tenure._internal.lease import blocks
from tenure._internal.lease.action import Action
from tenure._internal.lease.deadline import LeaseDeadline
from tenure._internal.lease.ending import Cause, cause_of
from tenure._internal.lease.hold import Holding
from tenure._internal.lease.signals import SignalSafe
from tenure.answers import Abandoned, Completed, Payload, Released
from tenure.commands import Duration
from tenure.held import Held, current, keeping_while_pending


class Lost(threading.Event):
    """The ``threading.Event`` behind ``Lease.lost`` and ``Lock.lost``, which tells an action to
    stop. It is set when the lease is lost or may have expired, and when the holder begins to
    complete, release or abandon the record.

    The event checks the lease's deadline itself, so it is also correct if heartbeats have stalled.
    It is cleared again only if a complete is refused while the lease is still held.
    """

    def __init__(self, lease: LeaseDeadline) -> None:
        super().__init__()
        self._lease = lease

    def is_set(self) -> bool:
        """Returns whether the lease is lost, may have expired, or was ended by its holder."""
        return super().is_set() or self._lease.over() is not None

    def wait(self, timeout: float | None = None) -> bool:
        """Blocks until the lease is lost or ended, or for at most ``timeout`` seconds (None means
        no limit). Returns True if the lease is lost or ended, and False on a timeout."""
        until = math.inf if timeout is None else clock.monotonic() + timeout
        while not self.is_set():
            left = until - clock.monotonic()
            if left <= 0:
                return False
            super().wait(min(left, self._lease.next_news()))
        return True


class Lease(Held, SignalSafe):
    """The lease on a record, as :meth:`Client.lease` returns it. Use it in a ``with`` statement:
    heartbeats extend the lease only inside the block.

    Call :meth:`complete` to store a result. Otherwise, a normal exit deletes the record, unless you
    called :meth:`keep` or committed a receipt with this lease. If the lease was lost, such an exit
    raises :class:`LeaseLost`. After an exception, the ``on_error`` option of :meth:`Client.lease`
    applies. If the cluster is unreachable on exit, the exit raises nothing. The client retries a
    failed ``complete`` in the background, and also a release or abandon unless you passed your own
    ``attempt``.

    The lease belongs to the process that entered the block. A forked child that leaves the block
    changes nothing.
    """

    if TYPE_CHECKING:

        @property
        def lost(self) -> Lost: ...

    def __init__(self, holding: Holding, connections: Callable[[], Connections]) -> None:
        """Do not call this constructor. Get a lease from the client's ``lease`` method."""
        super().__init__(holding)
        self._connections = connections

    def _new_flag(self, time: LeaseDeadline) -> Lost:
        return Lost(time)

    def complete(
        self,
        payload: Payload | None = None,
        *,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Completed:
        """Stores ``payload`` as the action's result, and ends the lease. Duplicates get the result
        for ``ttl`` seconds (by default, the TTL of the acquire). A ``payload`` of None completes
        the record without a result. The event ``lost`` is set before the request is sent. In an
        outage the call raises, and the client retries in the background once the block ends.

        A payload over the scope's ``--max-result-size`` completes the record, but is not kept.
        Raises :class:`LeaseLost` if the record was taken over or deleted. After
        :class:`PayloadTooLarge`, call again with a smaller payload. If you do not, the record is
        completed without its result, and duplicates of ``once`` raise :class:`ResultNotKept`.
        An invalid ``ttl`` raises :class:`InvalidArgument`. Unless you call again, the result is
        then stored with the TTL of the acquire.
        """
        return self._connections().drive(self._complete(payload, ttl, timeout))

    def release(self, *, timeout: Duration | None = None) -> Released:
        """Ends the lease by deleting the record, so that the next caller runs the action as if it
        were the first. If no node responds in time, the call raises. The client then retries in the
        background while the lease lasts, unless you passed your own ``attempt``."""
        call = self._holding.give_back("release", self._holding.cluster.limits(timeout))
        return cast("Released", self._connections().drive(call))

    def abandon(self, *, timeout: Duration | None = None) -> Abandoned:
        """Ends the lease at once without a result, but leaves the record, so that the next holder
        sees ``may_have_run``. In a manual scope, an operator must resolve the record first. If no
        node responds in time, the call raises. The client then retries in the background while the
        lease lasts, unless you passed your own ``attempt``."""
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
        if error is None:
            self._holding.raise_if_lost()


def act(leases: tuple[Held, ...], action: Callable[[], Any], writes: Action) -> Any:
    """Runs an action under its leases."""
    outer = current.set(leases)
    enclosing = blocks.enter(leases[0]._holding)
    try:
        with writes:
            value = action()
            if isinstance(value, Future):
                with keeping_while_pending(value, leases):
                    value = value.result()
            elif isinstance(value, asyncio.Future):
                with keeping_while_pending(value, leases):
                    value = _result_of_task(value)
            writes.flush()
        return value
    finally:
        current.reset(outer)
        blocks.around.reset(enclosing)


def _result_of_task(task: asyncio.Future[Any]) -> Any:
    if not task.done():
        raise TypeError("the action returned a pending task: await it, with tenure.AsyncClient")
    return task.result()
