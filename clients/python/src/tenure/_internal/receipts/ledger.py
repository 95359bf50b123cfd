"""The receipts of one lease, which decide whether its record may be completed."""

from collections.abc import Callable

from tenure._internal.call import unpatched
from tenure.errors import InvalidArgument, ReceiptError


class Ledger:
    """The state of each step. A commit hook may change it from another thread."""

    def __init__(self) -> None:
        self._lock = unpatched.RLock()
        self._running: set[str] = set()
        self._pending: set[str] = set()
        self._committed: set[str] = set()
        self._blocked: dict[str, Exception] = {}
        self._failed: dict[str, Exception] = {}
        self._on_settled: Callable[[bool], None] | None = None

    def begin(self, step: str) -> None:
        with self._lock:
            if step in self._running or step in self._pending or step in self._committed:
                advice = "give each further receipt a step name of its own"
                raise InvalidArgument(f"this lease has used the step {step!r}: {advice}", "step")
            self._running.add(step)

    def succeed(self, step: str, *, is_pending: bool) -> None:
        with self._lock:
            (self._pending if is_pending else self._committed).add(step)
            self._blocked.pop(step, None)
            self._failed.pop(step, None)

    def fail(self, step: str, error: Exception) -> None:
        """Notes a receipt that has certainly not committed. If the action catches this error, its
        record must still not be completed."""
        with self._lock:
            self._failed[step] = error

    def block(self, step: str, error: Exception) -> Exception:
        with self._lock:
            self._blocked[step] = error
        return error

    def end(self, step: str) -> None:
        with self._lock:
            self._running.discard(step)

    def settle(self, step: str, has_committed: bool) -> None:
        """Notes how the caller's transaction has ended."""
        with self._lock:
            if step not in self._pending:
                return
            self._pending.remove(step)
            if has_committed:
                self._committed.add(step)
            else:
                self._blocked[step] = ReceiptError(
                    "the receipt's transaction was rolled back, or its commit cannot be confirmed"
                )
        self._notify()

    def give_up(self) -> None:
        """Stops waiting for the caller's transactions."""
        for step in self._pending.copy():
            self.settle(step, False)

    def when_settled(self, callback: Callable[[bool], None]) -> None:
        """Calls back once, as soon as it is known whether all receipts have committed."""
        self._on_settled = callback
        self._notify()

    def _notify(self) -> None:
        with self._lock:
            if self._pending and not self._blocked:
                return
            callback, self._on_settled = self._on_settled, None
        if callback is not None:
            callback(not self._blocked)

    def may_have_effect(self) -> bool:
        with self._lock:
            return bool(self._running or self._pending or self._committed or self._blocked)

    def is_blocked_by(self, error: BaseException) -> bool:
        with self._lock:
            return any(error is blocker for blocker in self._blocked.values())

    def is_pending(self) -> bool:
        return bool(self._pending)

    def blocker(self, ignoring: str | None = None) -> Exception | None:
        """Why the record must not be completed."""
        with self._lock:
            if self._running - {ignoring}:
                return ReceiptError("the action has ended while its transaction still runs")
            return next(iter((*self._blocked.values(), *self._failed.values())), None)
