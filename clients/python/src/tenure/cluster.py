"""What all calls of a client share: the way to its cluster, the time there, and the limits."""

import functools
import logging
import os
import socket
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Literal

from tenure._internal.call.credential import Watched
from tenure._internal.call.delivery import Limits
from tenure._internal.call.liveness import Liveness
from tenure._internal.call.overdue import Overdue
from tenure._internal.call.route import Route
from tenure._internal.call.trace import UNWATCHED, Instruments, Watch
from tenure._internal.value.defaults import (
    DIAL_TIMEOUT,
    RECORD_WITHIN,
    SEND_TIMEOUT,
    TIMEOUT,
    WAIT_MAX,
)
from tenure.clock import ClusterClock
from tenure.commands import Duration, seconds
from tenure.errors import InvalidArgument

log = logging.getLogger("tenure")

CLOSE_TIMEOUT = 3.0
"""For how many seconds closing a client waits for lock blocks and cleanups, by default."""

Happened = Literal["ran", "replayed", "took_over", "lost", "waited"]


@dataclass(frozen=True)
class Event:
    """A notification for a client's ``observer`` callback, for use in metrics.

    ``what`` says what happened to a record in ``scope``:

    - "ran": this client completed a record, normally after running its action. The result may also
      have come from an earlier run's SQL receipt, or may not have been kept.
    - "replayed": a duplicate found its key completed, and did not run the action. This is reported
      even if the stored result is unavailable.
    - "took_over": a call took over a lease that had expired or was abandoned.
    - "lost": a holder lost its lease before it stored a result. This is reported when its action or
      ``with`` block ends.
    - "waited": a ``once``, ``lease`` or middleware request with a ``wait`` spent ``seconds``
      acquiring. This is also reported without contention, and after a failure.

    Low-level calls, such as ``acquire``, ``complete`` and ``batch``, report no events.
    """

    what: Happened
    scope: str
    seconds: float = 0.0


Observer = Callable[[Event], object]


@functools.lru_cache(maxsize=1)
def _process_name(process: int) -> str:
    return f"{socket.gethostname()}:{process}"[:128]


@dataclass
class Cluster:
    """Internal: the state that all calls of one client share, such as its endpoints, credentials,
    timeouts and estimate of cluster time."""

    route: Route
    clock: ClusterClock
    name: str | None
    """The display name on this client's leases, or None for ``hostname:pid``."""
    timeout: float = TIMEOUT
    send_timeout: float = SEND_TIMEOUT
    dial_timeout: float = DIAL_TIMEOUT
    tls: ssl.SSLContext | None = None
    credential: str | None = field(default=None, repr=False)
    observer: Observer | None = None
    record_within: float = RECORD_WITHIN
    strict_results: bool = False
    read_back_failures: int = 0
    ca_file: Watched[ssl.SSLContext] | None = field(default=None, repr=False)
    _warned: set[str] = field(default_factory=set, repr=False)
    fallbacks: int = 0
    close_timeout: float = CLOSE_TIMEOUT
    telemetry: Instruments | None = field(default=None, repr=False)

    def __post_init__(self) -> None:
        self.liveness = Liveness(self)
        self.overdue = Overdue(self)
        self.loop_answers: dict[tuple[str, int], list[Any]] = {}
        """Internal: the last addresses of each name that only an event loop's resolver knows."""

    @property
    def holder(self) -> str:
        """The display name on this client's leases: by default, the current ``hostname:pid``."""
        return _process_name(os.getpid()) if self.name is None else self.name

    def current_credential(self) -> str | None:
        """Internal: returns the credential for the next request, or None if the client has none. A
        credential file is reread periodically."""
        file = self.route.credential_file
        return self.credential if file is None else file.get()

    def current_tls(self) -> ssl.SSLContext:
        """Internal: returns the TLS settings for the next connection. A CA file is reread on each
        call."""
        if self.ca_file is not None:
            return self.ca_file.get()
        return self.tls or ssl.create_default_context()

    def limits(self, timeout: Duration | None, wait: Duration = 0.0) -> Limits:
        """Internal: returns the time limits of a call: ``wait`` for another holder, plus
        ``timeout``, which is the client's if it is None."""
        whole = self.timeout if timeout is None else seconds(timeout, "timeout")
        waits = seconds(wait, "wait")
        if waits > WAIT_MAX:
            raise InvalidArgument(f"must be at most {WAIT_MAX:.0f} seconds", "wait")
        return Limits(whole, self.send_timeout, waits, queues=timeout is None)

    def watch(self, operation: str, scope: str, key: str) -> Watch:
        """Internal: begins the span of a ``once`` or a ``lock``, if the client is instrumented.
        Returns a context manager that ends the span on exit."""
        return UNWATCHED if self.telemetry is None else self.telemetry.call(operation, scope, key)

    def warn_once(self, warning: str) -> None:
        """Internal: logs a warning about how the program uses this client, once per distinct
        text."""
        if warning not in self._warned:
            self._warned.add(warning)
            log.warning("%s", warning)

    def read_back_failed(self, scope: str, error: Exception) -> None:
        """Internal: logs and counts a result that cannot be decoded back to the value that was
        encoded."""
        self.read_back_failures += 1
        log.warning("an action in %s has run, but %s: check its return type", scope, error)

    def not_kept(self, scope: str, size: object, limit: object) -> None:
        """Internal: logs a result that exceeds the cluster's maximum result size."""
        what = "a result in %s was not kept: it has %s bytes, and the limit is %s"
        log.warning(what, scope, size, limit)

    def happened(self, what: Happened, scope: str, seconds: float = 0.0) -> None:
        """Internal: passes an event to the observer, whose errors are only logged. ``seconds`` is
        the time spent acquiring, for a "waited" event."""
        if self.observer is None:
            return
        try:
            self.observer(Event(what, scope, seconds))
        except Exception:
            log.exception("the client's observer failed")
