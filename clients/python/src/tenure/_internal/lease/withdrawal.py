"""Cleans up after an acquire that was given up with an unknown outcome, without I/O.

Its grant may commit although nobody will use it, and would then block the key for a whole lease.
"""

import logging
from collections.abc import Callable
from typing import Any, Protocol, runtime_checkable

from tenure import clock
from tenure._internal.call import operations
from tenure._internal.call.delivery import Limits, may_commit
from tenure._internal.call.steps import Call, NoAnswer, Pause, Send
from tenure._internal.value.defaults import LEASE, PAUSE_MAX
from tenure.cluster import Cluster
from tenure.commands import Acquire, seconds
from tenure.errors import OutcomeUnknown, TenureError, Unavailable

log = logging.getLogger("tenure")


class LeaseManager(Protocol):
    """What a withdrawal needs of :class:`tenure._internal.lease.background.LeaseManager`."""

    cluster: Cluster

    def withdraw(self, withdrawal: Withdrawal) -> None: ...


@runtime_checkable
class Held(Protocol):
    """What an attempt needs of :class:`tenure._internal.lease.hold.Holding`."""

    def after_ending(self, callback: Callable[[float], None]) -> None: ...


class Withdrawal:
    """Ends the grant of one attempt, if it has one. It never acquires."""

    def __init__(self, cluster: Cluster, command: Acquire, limits: Limits) -> None:
        self._cluster, self._command = cluster, command
        self._repeat_at = clock.monotonic() + operations.lifetime(limits)
        self.is_awaited = True
        """Whether closing the client waits for it: only until its first call has ended."""

    def run(self) -> Call[None]:
        """Withdraws now, and again when no delayed request of the attempt can arrive any more."""
        if (yield from self._send()):
            yield Pause(max(0.0, self._repeat_at - clock.monotonic()))
            yield from self._send()

    def _send(self) -> Call[bool]:
        """Returns False if the cluster has refused the withdrawal."""
        cluster, command = self._cluster, self._command
        # After that, a grant has expired by itself.
        until = clock.monotonic() + seconds(command.lease or LEASE, "lease")
        while True:
            try:
                yield from operations.withdraw(cluster, command, cluster.limits(cluster.timeout))
            except Unavailable, OutcomeUnknown:
                if clock.monotonic() > until:
                    return True
            except TenureError as error:
                log.info("an attempt in %s was not withdrawn: %s", command.scope, error)
                return False
            else:
                return True
            finally:
                self.is_awaited = False
            yield Pause(PAUSE_MAX)


def withdraw(manager: LeaseManager, command: Acquire, limits: Limits) -> None:
    """Starts the cleanup. The program must have no way to know the attempt's id."""
    manager.withdraw(Withdrawal(manager.cluster, command, limits))


class Attempt:
    """An acquire whose attempt the client has chosen. It is withdrawn if it is given up."""

    def __init__(self, manager: LeaseManager, command: Acquire, limits: Limits) -> None:
        self._manager, self._command, self._limits = manager, command, limits
        self._latest: Send | None = None
        self._was_sent = self._is_withdrawn = False
        self.is_in_doubt = False
        """Whether a copy of one of its requests may still arrive."""
        self._arrives_until = 0.0

    def run[T](
        self, call: Call[T], *, hides_attempt: bool = False, resends_early: bool = True
    ) -> Call[T]:
        """An :class:`OutcomeUnknown` names the attempt, so the program may resume it. It is then
        withdrawn only with ``hides_attempt``, which takes the id out of the error."""
        event: Any = None
        try:
            while True:
                step = call.send(event)
                if not isinstance(step, Send) or step.method != "POST":
                    event = yield step
                    continue
                self._latest, step.is_repeatable = step, step.is_repeatable or resends_early
                event = yield step
                self._was_sent |= _may_be_sent(step)
                if getattr(event, "status", None) != 200 and may_commit(event):
                    self.is_in_doubt = True
                    self._arrives_until = clock.now() + operations.lifetime(self._limits)
        except StopIteration as done:
            value: T = done.value
            if self.is_in_doubt and isinstance(value, Held):
                self.withdraw_after(value)
            return value
        except OutcomeUnknown as unknown:
            if hides_attempt:
                unknown.attempt = None
                self.withdraw()
            raise
        except TenureError:
            raise
        except BaseException:
            call.close()
            self.withdraw()
            raise

    def withdraw_after(self, holding: Held) -> None:
        """Keeps a late copy of the acquire from taking the record again. It waits until the cluster
        has confirmed the end of the lease, because withdrawing a held lease would end it."""
        if self.is_in_doubt:
            holding.after_ending(self._withdraw_unless_protected)

    def _withdraw_unless_protected(self, expires_at: float) -> None:
        """A result protects the record until it expires, and each withdrawal costs a commit."""
        if expires_at < self._arrives_until:
            self.withdraw()

    def withdraw(self) -> None:
        """Withdraws it in the background, if it may have been sent. Any thread may call this."""
        if (latest := self._latest) is None:
            return
        latest.is_over = True
        if (self._was_sent or _may_be_sent(latest)) and not self._is_withdrawn:
            withdraw(self._manager, self._command, self._limits)
            self._is_withdrawn = True


def _may_be_sent(send: Send) -> bool:
    return send.sent_at > 0 and (send.event.sent if isinstance(send.event, NoAnswer) else True)


def or_withdraw[T](
    manager: LeaseManager, command: Acquire, limits: Limits, call: Call[T]
) -> Call[T]:
    """Runs a low-level acquire as an :class:`Attempt`. The client does not see its lease end."""
    return Attempt(manager, command, limits).run(call, resends_early=False)
