"""What the receipts of a lease mean for its ending: they can forbid its complete, or delay it until
the caller's transaction has committed."""

from tenure._internal.lease.hold import Holding, Receipts
from tenure._internal.receipts.ledger import Ledger
from tenure.errors import InvalidArgument


def open_ledger(holding: Holding) -> Ledger:
    """The ledger of a lease, for a new receipt."""
    if holding.has_ended() or holding.outstanding is not None or holding.time.is_inherited():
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
