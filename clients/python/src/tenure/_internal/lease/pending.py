"""The results whose calls have returned early, and the rule for when another call may."""

import logging
from typing import NamedTuple

from tenure import clock
from tenure._internal.call import unpatched
from tenure._internal.call.delivery import Limits
from tenure._internal.call.steps import Call
from tenure._internal.lease import blocks
from tenure._internal.lease.ending import NEVER_MS, Cause
from tenure._internal.lease.exits import skips_exit_hooks
from tenure._internal.lease.hold import Holding
from tenure.answers import Payload

log = logging.getLogger("tenure")

MAX_RESULTS = 1000
MAX_BYTES = 16 * 1024 * 1024
MAX_AGE = 2.0
"""A result that is pending for more seconds than this suggests an outage."""
MIN_LEASE_LEFT = 1.0


class _Result(NamedTuple):
    holding: Holding
    since: float
    size: int
    enclosing: list[Holding]


class Pending:
    """The pending results of one client in one process."""

    def __init__(self) -> None:
        self.is_healthy = True
        """Whether the most recently finished complete succeeded."""
        self.failures = 0
        self._lock = unpatched.RLock()
        self._results: dict[tuple[str, str], _Result] = {}
        self._bytes = 0

    def get(self, scope: str, key: str) -> Holding | None:
        result = self._results.get((scope, key))
        return None if result is None else result.holding

    def admit(self, holding: Holding, size: int) -> bool:
        """Whether the call may return now. If so, its result is pending until :meth:`settle`."""
        lease, name, now = holding.time, (holding.scope, holding.key), clock.monotonic()
        has_margin = lease.lost is None and lease.left() >= max(lease.lease / 2, MIN_LEASE_LEFT)
        if not (has_margin and self.is_healthy) or holding.grant.ttl_until_ms >= NEVER_MS:
            return False
        if skips_exit_hooks(lease.process):
            holding.cluster.warn_once(
                "return_early has no effect in this process: a forked worker or the worker of a "
                "pool can end without recording its pending results"
            )
            return False
        enclosing = [outer for outer in blocks.running() if outer is not holding]
        result = _Result(holding, now, size, enclosing)
        with self._lock:
            is_full = len(self._results) >= MAX_RESULTS or self._bytes + size > MAX_BYTES
            oldest = next(iter(self._results.values()), result)
            if is_full or now - oldest.since > MAX_AGE or name in self._results:
                return False
            self._results[name] = result
            self._bytes += size
            holding.set_pending(True, enclosing)
        return True

    def settle(self, holding: Holding) -> None:
        """Notes that the recording has ended. The manager has logged it if it gave up."""
        is_complete = holding.is_recorded or holding.time.is_completed()
        if holding.refusal is not None:
            what = "a call in %s returned early, but its result was refused: %s"
            log.warning(what, holding.scope, holding.refusal)
        if not is_complete and holding.loss is None and holding.was_lost():
            holding.cluster.happened("lost", holding.scope)
        with self._lock:
            if holding.state.is_pending:
                self.failures += holding.refusal is not None or not is_complete
                result = self._results.pop((holding.scope, holding.key))
                self._bytes -= result.size
                holding.set_pending(False, result.enclosing)


def complete_early(
    holding: Holding, payload: Payload | None, limits: Limits, *, too_large: Payload | None = None
) -> Call[None]:
    """As :meth:`Holding.complete`, but leaves the result to the manager if the call may return now.
    ``too_large`` is stored if the cluster refuses the result for its size."""
    if too_large is not None:
        holding.replace_if_too_large(too_large)
    if payload is not None:
        # The caller may reuse its buffers.
        payload = Payload(bytes(payload.body), payload.type, dict(payload.attributes))
    holding.set_result(payload)
    if holding.has_inner():
        limits = yield from holding.wait_for_inner(limits)
    manager, size = holding.manager, 0 if payload is None else len(payload.body)
    may_leave = not (holding.state.has_ended or holding.was_handed_over or manager.is_closing())
    if may_leave and manager.pending().admit(holding, size):
        holding.tell_action_to_stop()
        holding.leave(Cause.UNSURE)
    else:
        yield from holding.complete(payload, limits)
