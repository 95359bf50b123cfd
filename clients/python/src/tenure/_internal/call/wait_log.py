"""Decides when to warn of waiting messages, which would otherwise look like an idle consumer."""

import itertools


class WaitLog:
    """The scopes in which a client's calls have waited lately.

    Threads share it without a lock, which a fork could inherit while held.
    """

    def __init__(self) -> None:
        self._failures = itertools.count()
        self._logged_at: dict[str, float] = {}
        self._stalls: dict[str, tuple[float, float]] = {}
        """The first and the latest wait of each scope since its last progress. Consumers loop over
        a short ``wait``, so no single call waits for a minute."""

    def is_first_failure(self) -> bool:
        """Returns True once."""
        return next(self._failures) == 0

    def note_progress(self, scope: str) -> None:
        """Notes that a call has got its lease, or has found a duplicate."""
        self._stalls.pop(scope, None)

    def is_due(
        self, scope: str, began: float, now: float, interval: float, *, is_urgent: bool
    ) -> bool:
        """Notes the wait of a call that started at ``began``, and returns whether to warn now:
        at most once per ``interval`` and scope."""
        stalls = {name: it for name, it in self._stalls.copy().items() if now - it[1] < interval}
        since = stalls[scope][0] if scope in stalls else now
        self._stalls = {**stalls, scope: (since, now)}
        if not is_urgent and now - min(since, began) < interval:
            return False
        recent = {name: at for name, at in self._logged_at.items() if now - at < interval}
        if scope in recent:
            return False
        self._logged_at = {**recent, scope: now}
        return True
