"""What an action sees of the record that it holds. Threads and asyncio share it."""

from __future__ import annotations

import logging
from contextvars import ContextVar

from tenure.answers import Acquired, TookOver
from tenure.cluster import Cluster
from tenure.commands import Acquire
from tenure.errors import LeaseLost, TenureError, Unsure
from tenure.term import Flag, Term

log = logging.getLogger("tenure")


class Held:
    """A held record: the common part of :class:`tenure.Lease` and :class:`tenure.AsyncLease`."""

    lost: Flag
    """An event that is set when the lease counts as lost, before another caller can hold the
    record."""

    def __init__(
        self, cluster: Cluster, command: Acquire, acquired: Acquired, lease: float
    ) -> None:
        self._cluster = cluster
        self._term = Term(acquired, lease)
        self.scope = command.scope
        self.key = command.key
        self.acquired = acquired
        if acquired.took_over is not None:
            cluster.happened("took_over", self.scope)

    @property
    def token(self) -> int:
        """The fencing token. Pass it to a sink that refuses a token smaller than one it has
        seen."""
        return self._term.token

    @property
    def took_over(self) -> TookOver | None:
        """The previous holder, if it neither completed nor released the record. It may have had its
        effect. See also :attr:`may_have_run`."""
        return self.acquired.took_over

    @property
    def may_have_run(self) -> bool:
        """Whether the action may have had its effect before. Then look first, and :meth:`keep` the
        lease if the look fails: after a release, the next holder would not know that it has to.

        This is so after the record was taken over from another holder. It is also so if this
        attempt held the record already: either the caller has come back after a crash, or an answer
        was lost. That answer may have reported another holder.
        """
        return self.took_over is not None or self.acquired.resumed

    @property
    def deadline(self) -> float:
        """Until when the lease is certainly held, on :func:`tenure.clock.now`."""
        return self._term.deadline

    def check(self) -> None:
        """Raises :class:`LeaseLost` if the lease counts as lost."""
        lost = self._term.over()
        if lost is not None:
            raise LeaseLost(lost.reason, lost.current_token)

    def keep(self) -> None:
        """From now on, the end of the block does not release the record, however it ends. The lease
        runs out, unless the record is completed."""
        self._term.kept = True

    def _conclude(self) -> None:
        """Ends the lease after a complete."""
        self._term.concluded = True
        self._cluster.happened("ran", self.scope)

    def _end(self, error: BaseException | None) -> float:
        """Ends the block, which raised ``error``. Returns the time limit for a release, or zero if
        the record must not be released."""
        if self._term.was_lost():
            self._cluster.happened("lost", self.scope)
        if _is_unsure(error):
            self.keep()
        return min(self._term.release_within(), self._cluster.timeout)

    def _warn(self, what: str, failure: BaseException) -> None:
        """Logs a failure that nothing raises. Other callers wait until the lease runs out."""
        log.warning("%s was not %s, its lease runs out: %s", self.scope, what, failure)

    def _break_off(self) -> None:
        """Ends the heartbeats after an unexpected error. Without them the lease runs out, and the
        action must see this."""
        log.exception("heartbeats of %s broke off", self.scope)
        self._term.give_up()
        self.lost.set()

    def _missed(self, error: TenureError) -> float:
        """Logs a heartbeat that failed. Returns the pause before the next one, in seconds."""
        log.info("no heartbeat for %s: %s", self.scope, error)
        return self._term.pause_after_failure()


def _is_unsure(raised: BaseException | None) -> bool:
    """Whether an action has raised :class:`Unsure`. A task group may have wrapped it, or a cleanup
    may have failed after it."""
    left: list[object] = [raised]
    seen: set[int] = set()
    while left:
        error = left.pop()
        if isinstance(error, Unsure):
            return True
        if isinstance(error, BaseException) and id(error) not in seen:
            seen.add(id(error))
            group = getattr(error, "exceptions", ())
            left += [error.__cause__, error.__context__]
            left += group if isinstance(group, tuple) else ()
    return False


current: ContextVar[Held | None] = ContextVar("tenure_lease", default=None)


def current_lease() -> Held | None:
    """The lease of the running action, if ``once`` or a middleware started it: its fencing token,
    and whether the action may have run before."""
    return current.get()
