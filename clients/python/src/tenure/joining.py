"""What the receipts of a lease mean for its ending: they can forbid its complete, or delay it until
the caller's transaction has committed."""

from __future__ import annotations

import logging
import math
from functools import partial

from tenure import clock
from tenure.errors import InvalidArgument
from tenure.holding import Holding
from tenure.receipts.ledger import Ledger

log = logging.getLogger("tenure")


class Receipts(Ledger):
    """The ledger of one lease."""

    commit_due = math.inf
    """When a caller that has not committed its receipt gets a warning."""

    def await_commit(self, holding: Holding) -> None:
        """Ends a deferred lease when the caller's transaction ends."""
        holding.keeper.deferred[holding.scope, holding.key] = holding
        self.commit_due = clock.now() + holding.time.lease
        self.when_settled(partial(self._resume, holding))

    def _resume(self, holding: Holding, has_committed: bool) -> None:
        """A commit hook or a finalizer calls this, so it must not block."""
        if not has_committed:
            self.warn_uncommitted(holding, "has ended without a commit, so its writes are lost")
            holding.give_back("abandon", holding.last_limits())
        holding.defer(False)
        holding.hand_over()

    def warn_uncommitted(self, holding: Holding, state: str) -> None:
        """Warns of a caller that has a result, although its receipt has not committed."""
        self.commit_due = math.inf
        what = "an action in %s returned, but its receipt's transaction %s"
        log.warning(what, holding.scope, state)


def open_ledger(holding: Holding) -> Ledger:
    """The ledger of a lease, for a new receipt."""
    if holding.has_ended() or holding.owed is not None or holding.time.is_inherited():
        raise InvalidArgument("a receipt must be written in the action, and by its process")
    return holding.ledger or holding.attach(Receipts())


def blocker(holding: Holding) -> Exception | None:
    """The error of a receipt that forbids completing the record."""
    return None if holding.ledger is None else holding.ledger.blocker()


def defer_or_block(holding: Holding) -> Exception | None:
    """For an action that has returned. If a receipt is in the caller's transaction, the result will
    wait for its commit. Returns :func:`blocker`."""
    if holding.ledger is None:
        return None
    # In this order, because a pending receipt can become blocked at any time.
    is_pending, error = holding.ledger.is_pending(), holding.ledger.blocker()
    holding.defer(is_pending and error is None)
    return error
