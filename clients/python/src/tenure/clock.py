"""The clock on which leases are counted, and an estimate of cluster time."""

import sys
import time


def monotonic() -> float:
    """``time.monotonic``, for timeouts. It goes on while freezegun has stopped that clock, because
    the cluster and the sockets go on too."""
    read = time.monotonic
    if getattr(read, "__module__", None) == "freezegun.api":
        read = sys.modules["freezegun.api"].real_monotonic
    return read()


if hasattr(time, "CLOCK_BOOTTIME"):

    def now() -> float:
        """Seconds since boot, including sleep, because a lease also runs out while its holder
        sleeps."""
        return time.clock_gettime(time.CLOCK_BOOTTIME)

else:

    def now() -> float:
        """Seconds of the monotonic clock, which may stop while the machine sleeps."""
        return monotonic()


class ClusterClock:
    """An estimate of cluster time: the last stamp that was seen, plus the time since then.

    Cluster time may be slower than this estimate, because an outage of the cluster counts as no
    time. It is never noticeably faster.
    """

    def __init__(self) -> None:
        self._ahead: float | None = None

    def heard(self, now_ms: int) -> None:
        """Stores the stamp of a command that was just answered."""
        self._ahead = now_ms - now() * 1000

    def forget(self) -> None:
        """Forgets the stamp, because the cluster is ahead of the estimate: this machine's clock has
        lost time."""
        self._ahead = None

    def after(self, seconds: float) -> int | None:
        """The estimated cluster time in milliseconds, ``seconds`` from now. None if no stamp was
        seen."""
        ahead = self._ahead
        return None if ahead is None else int(ahead + (now() + seconds) * 1000)
