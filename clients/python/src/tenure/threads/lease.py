"""A lease that is held while a block runs. A thread sends its heartbeats."""

from __future__ import annotations

import math
import os
import threading
import time

from tenure import operations
from tenure.answers import Acquired, Completed, Payload, Released
from tenure.cluster import Cluster
from tenure.commands import Acquire, Complete, Duration, Extend, Release
from tenure.errors import LeaseLost, TenureError
from tenure.held import Held
from tenure.term import Term, definite_loss
from tenure.threads.connections import Cancel, Cancelled, Connections


class Lost(threading.Event):
    """An event that is set when the lease counts as lost, and before a complete or a release is
    sent.

    It is cleared only if a complete was refused and the lease is still held. It checks the clock
    itself, so it is right without heartbeats, too.
    """

    def __init__(self, term: Term) -> None:
        super().__init__()
        self._term = term

    def is_set(self) -> bool:
        """Whether the lease counts as lost."""
        return super().is_set() or self._term.over() is not None

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until the lease counts as lost, for at most ``timeout`` seconds. Returns whether it
        does."""
        until = math.inf if timeout is None else time.monotonic() + timeout
        while not self.is_set():
            left = until - time.monotonic()
            if left <= 0:
                return False
            super().wait(min(left, max(0.001, self._term.left())))
        return True


class Lease(Held):
    """A held record. Use it in a ``with`` statement.

    Heartbeats are sent only in the block. Without a block, the lease runs out, unless
    :meth:`Client.extend` extends it.

    On exit, the record is released, unless it was completed or :meth:`keep` was called. It is not
    released after a failed complete or after :class:`Unsure` either, because the action ran, or may
    have. If the release fails, the exit raises nothing, and the lease runs out. The lease belongs
    to the process that entered the block. If a forked child leaves the block, nothing changes.
    """

    lost: Lost

    def __init__(
        self,
        cluster: Cluster,
        connections: Connections,
        command: Acquire,
        acquired: Acquired,
        lease: float,
    ) -> None:
        super().__init__(cluster, command, acquired, lease)
        self._connections = connections
        self._cancel = Cancel()
        self.lost = Lost(self._term)

    def complete(
        self,
        payload: Payload | None = None,
        *,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> Completed:
        """Completes the record with the result of the action, and stops the heartbeats. From this
        call on, the lease counts as lost.

        After an error that cannot commit, such as :class:`PayloadTooLarge`, the lease is still
        held. Then complete again with a smaller payload.
        """
        self.keep()
        command = Complete(self.scope, self.key, self.token, payload, ttl)
        call = operations.complete(self._cluster, command, self._cluster.limits(timeout))
        with self._term.completing(self.lost):
            try:
                completed = self._connections.drive(call)
            except LeaseLost as lost:
                self._lose(lost)
                raise
        self._conclude()
        self.close()
        return completed

    def release(self, *, timeout: Duration | None = None) -> Released:
        """Releases the record without a result, and stops the heartbeats. From this call on, the
        lease counts as lost."""
        self._lose(LeaseLost("released"))
        command = Release(self.scope, self.key, self.token)
        call = operations.release(self._cluster, command, self._cluster.limits(timeout))
        return self._connections.drive(call)

    def close(self) -> None:
        """Stops the heartbeats, so that the lease runs out. None is sent after this returns."""
        # A forked child shares the socket of its parent, but has none of its threads.
        if not self._term.is_inherited():
            self._cancel.cancel()

    def __enter__(self) -> Lease:
        self._term.process = os.getpid()
        threading.Thread(target=self._beat, name="tenure-heartbeat", daemon=True).start()
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if self._term.is_inherited():
            return
        try:
            within = self._end(error)
            if within > 0:
                self.release(timeout=within)
        except TenureError as failure:
            self._warn("released", failure)
        finally:
            self.close()

    def _beat(self) -> None:
        try:
            while not self._term.concluded:
                self._beat_once()
        except Cancelled:
            pass
        except Exception:  # noqa: BLE001 - it is logged
            self._break_off()

    def _beat_once(self) -> None:
        limits = self._term.beat_limits(self._cluster.send_timeout)
        if limits is None:
            self._cancel.pause(self._term.next_look())
            return
        command = Extend(self.scope, self.key, self.token, self._term.lease)
        call = operations.extend(self._cluster, command, limits)
        try:
            self._term.renew(self._connections.drive(call, self._cancel).sent_at)
        except TenureError as error:
            lost = definite_loss(error)
            if lost is not None:
                self._lose(lost)
            else:
                self._cancel.pause(self._missed(error))

    def _lose(self, lost: LeaseLost) -> None:
        self._term.lose(lost)
        self.lost.set()
        self.close()
