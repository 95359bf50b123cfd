"""A wait for a lease that closing the client cancels, from any thread."""

from typing import Any

from tenure._internal.call.steps import Call, Pause, Send, Step
from tenure._internal.lease.background import LeaseManager
from tenure._internal.lease.withdrawal import Attempt


class WaitingCall:
    """Whoever removes the call from the manager's waiters decides: the caller gets the lease, or
    the attempt is withdrawn."""

    _manager: LeaseManager
    _attempt: Attempt | None = None
    _step: Step | None = None

    def _join_waiters(self) -> None:
        self._manager.waiters()[self] = self._cancel

    def _leave_waiters(self) -> bool:
        """Returns False if the wait was cancelled first."""
        return self._manager.waiters().pop(self, None) is not None

    def _until_cancelled[T](self, call: Call[T]) -> Call[T | None]:
        waiters = self._manager.waiters()
        event: Any = None
        try:
            # A response may be a grant, which must be given back.
            while self in waiters or getattr(event, "status", None) == 200:
                self._observe(event)
                self._step = call.send(event)
                if self not in waiters:
                    break
                event = yield self._step
        except StopIteration as done:
            answer: T = done.value
            return answer
        finally:
            call.close()
        return None

    def _observe(self, event: object) -> None:
        """Lets a subclass see the result of each step."""

    def _cancel(self) -> None:
        # The process may end before the caller's thread runs again.
        if self._attempt is not None:
            self._attempt.withdraw()
        if isinstance(step := self._step, (Send, Pause)):
            step.end()
