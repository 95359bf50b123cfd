"""Makes the result of an action wait for the transactions in which the action has written."""

import contextlib
from collections.abc import Iterator, Sequence
from functools import partial

from tenure._internal.lease import joining
from tenure._internal.lease.hold import Holding
from tenure._internal.receipts import visible
from tenure._internal.receipts.open_transaction import Block, OpenTransaction
from tenure.cluster import Cluster
from tenure.commands import Complete
from tenure.errors import FingerprintMismatch

_BLIND = (
    "an action has returned inside a transaction whose statements the client cannot see. If that "
    "rolls back, the action's writes are lost and it does not run again. Pass join=True if it "
    "writes through that transaction, and join=False if its effect is elsewhere"
)


class Action(Block):
    """One run of an action, in a ``with`` block. ``join`` is the option of its call."""

    def __init__(self, holdings: Sequence[Holding], join: bool | None) -> None:
        super().__init__()
        self._holdings, self._join = holdings, join
        self._around: list[OpenTransaction] = []

    def __enter__(self) -> None:
        if self._join is not False:
            self._around = visible.transactions()
            known = visible.sessions(self._around)
            self.begin([*known, *visible.own_sessions(known)])

    def __exit__(self, *_: object) -> None:
        self.finish()

    def flush(self) -> None:
        """Sends the action's changes, so that only a rollback can discard them."""
        for session in self.changed_sessions():
            with self._flushing():
                session.flush()

    async def aflush(self) -> None:
        for session in self.changed_sessions():
            with self._flushing():
                await session.aflush()

    @contextlib.contextmanager
    def _flushing(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            # The action has returned, so its next run must see may_have_run.
            for holding in self._holdings:
                joining.open_ledger(holding).block("\x1fflush", error)
            raise

    def join_or_block(self, holding: Holding) -> Exception | None:
        """As :func:`.joining.defer_or_block`. Call it for each lease after the action returned."""
        around = [it for it in self._around if it.has_committed is None]
        if self._join and not self.has_written:
            shared = [it for it in around if it.is_shared]
            for transaction in shared[-1:] or around:
                transaction.add_writer(self)
        elif self._join is None and holding.ledger is None and any(it.is_blind for it in around):
            holding.cluster.warn_once(_BLIND)
        written = list(self.transactions)
        for transaction in written:
            ledger, step = joining.open_ledger(holding), _step(transaction)
            ledger.succeed(step, is_pending=True)
            transaction.leases.append(holding)
            transaction.on_end(partial(ledger.settle, step))
        blocker = joining.defer_or_block(holding)
        if holding.is_deferred:
            for transaction in written or around:
                transaction.results[id(holding.cluster), holding.scope, holding.key] = holding
        return blocker

    def undone(self, transaction: OpenTransaction) -> None:
        for holding in self._holdings:
            if holding.ledger is not None:
                holding.ledger.settle(_step(transaction), False)


def _step(transaction: OpenTransaction) -> str:
    """The ledger's entry for a joined transaction. It has no row."""
    return f"\x1fjoin {id(transaction)}"


def pending_result(
    cluster: Cluster, scope: str, key: str, fingerprint: str | None
) -> Complete | None:
    """The result of an earlier call that waits for the commit of the caller's own transaction."""
    for transaction in visible.transactions():
        first: Holding | None = transaction.results.get((id(cluster), scope, key))
        if first is None or not first.is_deferred or not isinstance(first.outstanding, Complete):
            continue
        if first.fingerprint and fingerprint and first.fingerprint.lower() != fingerprint.lower():
            raise FingerprintMismatch(first.fingerprint.lower(), fingerprint.lower())
        # An action around this call depends on the first call's writes.
        transaction.note_write()
        return first.outstanding
    return None
