"""Admits requests without a lease while the cluster is unavailable. No I/O."""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping
from typing import Any, Callable, NoReturn, cast

from tenure import clock, native
from tenure.answers import Acquired, At, InProgress, Replay
from tenure.call import is_outage, root_of
from tenure.commands import Acquire, seconds
from tenure.defaults import LEASE_MAX
from tenure.ending import Cause
from tenure.errors import FingerprintMismatch, InvalidArgument, LeaseLost, TenureError, Unavailable
from tenure.holding import Holding, Keeper, in_progress
from tenure.idempotency.options import Fallback
from tenure.idempotency.problem import Problem
from tenure.once import Run
from tenure.steps import Call

log = logging.getLogger("tenure")


class Breaker:
    """The circuit breaker of one middleware, and its bound on the work in the database."""

    def __init__(self, keeper: Keeper, service: str, given: object) -> None:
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
        self._keeper, self._service, self._limit = keeper, service, options.limit
        self._lock = native.RLock()
        self._running: set[tuple[str, str]] = set()
        self.is_open = False
        self._probe_at = 0.0
        self._is_probing = False
        self._count = 0

    def acquire(self, run: Run) -> Call[Holding | Replay | None]:
        """The cluster's answer, or None if the request is to fall back."""
        if not self._may_try():
            return None
        try:
            answer = yield from run.acquire()
        except TenureError as error:
            if is_outage(error):
                self.failed(error)
                return None
            self._answered()
            root = root_of(error)
            if isinstance(root, LeaseLost):
                return None
            if isinstance(root, (InProgress, FingerprintMismatch)):
                raise (in_progress(root) if isinstance(root, InProgress) else root) from None
            raise
        self._answered()
        if isinstance(answer, Holding):
            answer.patience, answer.is_backed = self.timeout, True
        return answer

    def _may_try(self) -> bool:
        """Whether a request goes to the cluster. After the cooldown, one request probes it."""
        with self._lock:
            if self.is_open:
                if time.monotonic() < self._probe_at:
                    return False
                self._probe_at = time.monotonic() + self.timeout + self._cooldown
                self._is_probing = True
            return True

    def failed(self, error: TenureError) -> None:
        with self._lock:
            is_news = self._is_probing or not self.is_open
            self.is_open, self._is_probing = True, False
            self._probe_at = time.monotonic() + self._cooldown
        if is_news:
            count = f" ({self._count} so far)" if self._count else ""
            log.warning(
                "%s: requests fall back to their receipts%s: %s", self._service, count, error
            )

    def _answered(self) -> None:
        with self._lock:
            was_open, count = self.is_open, self._count
            self.is_open, self._count = False, 0
        if was_open:
            log.warning("%s: the cluster responds again, after %d fallbacks", self._service, count)

    def enter(self, scope: str, key: str) -> bool:
        """Takes the key's slot, if it is free and within the limit."""
        with self._lock:
            if (scope, key) in self._running or len(self._running) >= self._limit:
                return False
            self._running.add((scope, key))
            return True

    def leave(self, scope: str, key: str) -> None:
        self._running.discard((scope, key))

    def admit(self, scope: str, key: str, fingerprint: str) -> Unleased:
        with self._lock:
            if not self.enter(scope, key):
                raise Problem("too_many_running")
            self._count += 1
            self._keeper.cluster.fallbacks += 1
        command = Acquire(scope, key, fingerprint=fingerprint)
        return Unleased(self._keeper, command, lambda: self.leave(scope, key))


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

    def __init__(self, keeper: Keeper, command: Acquire, on_end: Callable[[], None]) -> None:
        grant = Acquired(0, 0, 0, True, None, At(0, None, 0, 0), command.attempt, clock.now())
        super().__init__(keeper, command, grant, LEASE_MAX)
        self.grant = cast("Acquired", _NoGrant())
        self._on_end = on_end

    def start(self) -> None:
        """There are no heartbeats."""

    def owe(self, *_: Any, **__: Any) -> NoReturn:
        _refuse()

    def give_back(self, *_: Any, **__: Any) -> NoReturn:
        _refuse()

    def _end(self, cause: Cause) -> None:
        if not self._has_ended:
            self._has_ended = True
            self._on_end()
