"""Tells a short outage of the cluster from a long one. No I/O."""

from tenure import clock
from tenure._internal.call import operations
from tenure._internal.call.delivery import is_outage
from tenure._internal.call.steps import Call, Pause
from tenure._internal.lease.background import LeaseManager
from tenure.errors import TenureError

PROBE_EVERY = 1.0
"""The minimum time between two probes, in seconds."""
IDLE = 60.0
"""Probing stops after this many seconds without a request."""


class Outage:
    """One outage, from a failed call until the cluster responds. It is probed in the background,
    because requests skip the cluster and so cannot tell whether it was unreachable all the time."""

    def __init__(self, manager: LeaseManager, service: str, began: float, timeout: float) -> None:
        self._manager, self._scope, self._timeout = manager, f"{service}.probe", timeout
        self._long_at = began + manager.cluster.timeout
        self.needed_at = clock.monotonic()
        self.is_over = False
        self._is_long = False
        manager.run(self._probe(clock.monotonic() + PROBE_EVERY))

    @property
    def is_long(self) -> bool:
        """Whether the cluster has been unreachable for longer than the client's timeout."""
        return self._is_long and not self.is_over

    def _probe(self, due: float) -> Call[None]:
        cluster, goes_on = self._manager.cluster, False
        try:
            yield Pause(max(0.0, due - clock.monotonic()))
            began = clock.monotonic()
            if self.is_over or began > self.needed_at + IDLE:
                return
            # A cluster that is only slow must not count as unreachable.
            timeout = min(self._long_at - began, cluster.send_timeout)
            limits = cluster.limits(max(timeout, self._timeout, PROBE_EVERY))
            yield from operations.get(cluster, self._scope, "probe", False, limits)
        except TenureError as error:
            if goes_on := is_outage(error):
                self._is_long = began >= self._long_at
                self._manager.run(self._probe(began + PROBE_EVERY))
        finally:
            # Closing the client also ends up here.
            if not goes_on:
                self.is_over = True
