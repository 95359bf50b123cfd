"""Admits requests without a lease while the cluster is unavailable. No I/O.

Such a request sends nothing to the cluster. A later retry acquires the record, finds the receipt,
and completes the record. Both the claim and the lock-free read before a 409 or 422 accept a
request's earlier fingerprints, and those with or without a trailing slash. That read sets a lock
timeout in the database, so a locked table cannot hold it up.
"""

import logging
from collections.abc import Callable, Mapping
from typing import Any, NoReturn, cast

from tenure import clock
from tenure._internal.call import unpatched
from tenure._internal.call.delivery import Limits, is_outage, root_of
from tenure._internal.call.steps import Call, Pause
from tenure._internal.idempotency.outage import PROBE_EVERY, Outage
from tenure._internal.idempotency.places import Name, Places, Waiter
from tenure._internal.idempotency.problem import Problem
from tenure._internal.lease.acquire import acquire_lease, in_progress
from tenure._internal.lease.background import LeaseManager
from tenure._internal.lease.ending import Cause
from tenure._internal.lease.hold import Holding
from tenure._internal.lease.phases import Step
from tenure._internal.lease.withdrawal import Attempt
from tenure._internal.value.defaults import LEASE_MAX
from tenure.answers import Acquired, At, InProgress, Replay
from tenure.cluster import Cluster
from tenure.commands import Acquire, key_text, seconds
from tenure.errors import (
    FingerprintMismatch,
    InvalidArgument,
    LeaseLost,
    OutcomeUnknown,
    TenureError,
    Unavailable,
)
from tenure.idempotency.options import Fallback
from tenure.once import Options as CallOptions

log = logging.getLogger("tenure")

POLL = 0.1
"""How often a request beyond the limit looks whether the outage is over, in seconds."""
Admitted = Holding | Replay


class Breaker:
    """The circuit breaker of one middleware, and its bound on the work in the database."""

    def __init__(self, manager: LeaseManager, service: str, given: object) -> None:
        if isinstance(given, Mapping) and given.keys() <= vars(Fallback()).keys():
            given = Fallback(**given)
        options = Fallback() if given is True else given
        if not isinstance(options, Fallback):
            raise InvalidArgument("must be True, or have timeout, limit and cooldown", "fallback")
        self.timeout = seconds(options.timeout, "fallback.timeout")
        if self.timeout == 0:
            raise InvalidArgument("must be more than zero", "fallback.timeout")
        if type(options.limit) is not int or options.limit < 1:
            raise InvalidArgument("must be an integer of at least 1", "fallback.limit")
        self._cooldown = seconds(options.cooldown, "fallback.cooldown")
        self._manager, self._service = manager, service
        self._lock = unpatched.RLock()
        self.places = Places(options.limit)
        self.is_open = False
        self._retry_at = 0.0
        self._is_retrying = False
        self._outage: Outage | None = None
        self._count = 0

    def acquire(self, command: Acquire, options: CallOptions, may_wait: bool) -> Call[Admitted]:
        """The cluster's answer, or a fallback. ``may_wait`` lets a duplicate of a running fallback
        wait for its place."""
        limits = self._manager.cluster.limits(None, options.limits.wait)
        # All tries are one attempt, so that a later one does not meet an earlier one's grant.
        attempt = Attempt(self._manager, command, limits)
        answer = None
        try:
            answer = yield from attempt.run(self._admit(attempt, command, options, may_wait))
        finally:
            if attempt.is_in_doubt and (answer is None or isinstance(answer, Unleased)):
                attempt.withdraw()
        return answer

    def _admit(
        self, attempt: Attempt, command: Acquire, options: CallOptions, may_wait: bool
    ) -> Call[Admitted]:
        name, limits = (command.scope, key_text(command.key)), options.limits
        # A probe may notice the cluster's return later than the request itself would have.
        deadline = clock.monotonic() + self._manager.cluster.timeout + PROBE_EVERY
        tries, is_last = self._may_try(), False
        while True:
            if tries:
                answer = yield from self._try(attempt, command, options, limits)
                if not isinstance(answer, TenureError):
                    return answer
                # A cluster that is full has responded, and would only refuse again.
                is_last = not _is_silence(answer) or clock.monotonic() >= deadline
            if self.places.take(name):
                return self._unleased(command, name)
            if is_last or (name in self.places and not may_wait):
                raise Problem("too_many_running")
            if (yield from self._wait(name, deadline)):
                return self._unleased(command, name)
            if tries:
                # The cluster has responded to a probe, so it may only be slow.
                limits = limits._replace(timeout=max(self.timeout, deadline - clock.monotonic()))
            tries = True

    def _wait(self, name: Name, deadline: float) -> Call[bool]:
        """Waits for a place or for the cluster. Returns whether a place came first."""
        waiter, outage = Waiter(name), self._outage
        self.places.enqueue(waiter)
        try:
            while outage is not None and not outage.is_over:
                # It polls, because the manager's thread cannot wake a greenlet.
                waiter.pause = Pause(POLL)
                if waiter.has_place or outage.is_long or clock.monotonic() >= deadline:
                    break
                yield waiter.pause
        except BaseException:
            self.places.dequeue(waiter)
            if waiter.has_place:
                self.places.free(name)
            raise
        self.places.dequeue(waiter)
        if not (waiter.has_place or outage is None or outage.is_over):
            raise Problem("too_many_running")
        return waiter.has_place

    def _try(
        self, attempt: Attempt, command: Acquire, options: CallOptions, limits: Limits
    ) -> Call[Admitted | TenureError]:
        """The cluster's answer, or the error after which the request is to fall back."""
        manager, began = self._manager, clock.monotonic()
        try:
            answer = yield from acquire_lease(
                manager,
                command,
                options.lease,
                limits,
                on_error=options.on_error,
                codec=options.codec,
            )
        except TenureError as error:
            attempt.is_in_doubt |= isinstance(error, OutcomeUnknown)
            if is_outage(error):
                # A request that waits for another holder may have reached the cluster meanwhile.
                self.failed(error, None if limits.wait else began)
                return error
            self._answered()
            root = root_of(error)
            if isinstance(root, LeaseLost):
                return error
            if isinstance(root, (InProgress, FingerprintMismatch)):
                raise (in_progress(root) if isinstance(root, InProgress) else root) from None
            raise
        finally:
            if limits.wait:
                manager.cluster.happened("waited", command.scope, clock.monotonic() - began)
        self._answered()
        if isinstance(answer, Holding):
            answer.back_with_receipt(self.timeout)
        return answer

    def _may_try(self) -> bool:
        """Whether a request goes to the cluster first. After the cooldown, one request does."""
        with self._lock:
            if self._outage is not None:
                self._outage.needed_at = clock.monotonic()
            if self.is_open:
                if clock.monotonic() < self._retry_at:
                    return False
                self._retry_at = clock.monotonic() + self.timeout + self._cooldown
                self._is_retrying = True
            return True

    def failed(self, error: TenureError, began: float | None = None) -> None:
        """Notes the outage error of a call that began at this time."""
        now = clock.monotonic()
        with self._lock:
            is_news = self._is_retrying or not self.is_open
            self.is_open, self._is_retrying = True, False
            self._retry_at = now + self._cooldown
            if not _is_silence(error):
                self._end_outage()
            elif self._outage is None or self._outage.is_over:
                # Another call may have had an answer while this one was under way.
                since = now if began is None else max(began, now - self.timeout)
                self._outage = Outage(self._manager, self._service, since, self.timeout)
        if is_news:
            count = f" ({self._count} so far)" if self._count else ""
            log.warning(
                "%s: requests fall back to their receipts%s: %s", self._service, count, error
            )

    def _answered(self) -> None:
        with self._lock:
            was_open, count = self.is_open, self._count
            self.is_open, self._count = False, 0
            self._end_outage()
        if was_open:
            log.warning("%s: the cluster responds again, after %d fallbacks", self._service, count)

    def _end_outage(self) -> None:
        if self._outage is not None:
            self._outage.is_over, self._outage = True, None

    def is_cut_off(self, cluster: Cluster) -> bool:
        """Whether a client's cluster is this middleware's, and is in a long outage."""
        outage, route = self._outage, self._manager.cluster.route
        return outage is not None and outage.is_long and route.overlaps(cluster.route)

    def _unleased(self, command: Acquire, name: Name) -> Unleased:
        with self._lock:
            self._count += 1
            self._manager.cluster.fallbacks += 1
        return Unleased(self._manager, command, lambda: self.places.free(name))


def _is_silence(error: TenureError) -> bool:
    return isinstance(root_of(error), (Unavailable, OutcomeUnknown))


def _refuse() -> NoReturn:
    raise Unavailable("this request runs on its receipt alone, so it has no lease and no token")


class _NoGrant:
    took_over = None
    resumed = True

    def __getattr__(self, name: str) -> NoReturn:
        if name not in Acquired.__dataclass_fields__:
            raise AttributeError(name)
        _refuse()


class Unleased(Holding):
    """Stands in for the lease of a fallback. It sends nothing to the cluster."""

    def __init__(self, manager: LeaseManager, command: Acquire, on_end: Callable[[], None]) -> None:
        grant = Acquired(0, 0, 0, True, None, At(0, None, 0, 0), command.attempt, clock.now())
        super().__init__(manager, command, grant, LEASE_MAX)
        self.grant = cast("Acquired", _NoGrant())
        self._on_end = on_end

    def start(self) -> None:
        """There are no heartbeats."""

    def set_result(self, *_: Any, **__: Any) -> NoReturn:
        _refuse()

    def give_back(self, *_: Any, **__: Any) -> NoReturn:
        _refuse()

    def _end(self, cause: Cause) -> None:
        if not self.has_ended():
            self._apply(Step.END)
            self._on_end()
