"""Heartbeats, without I/O. Those that are due together are one call, with one deadline and one
retry, so that a lease costs little more than its share of the answer's JSON."""

import logging
from collections.abc import Iterator
from typing import Any

from tenure._internal.call import operations
from tenure._internal.call.delivery import Repeat, Request, deliver
from tenure._internal.call.lanes import BATCH_COMMANDS
from tenure._internal.call.steps import Call, Kind, as_long_as
from tenure._internal.lease.deadline import definite_loss
from tenure._internal.lease.hold import Holding
from tenure.commands import Extend
from tenure.errors import LeaseLost, OutcomeUnknown, TenureError, Unavailable

log = logging.getLogger("tenure")


def batches(due: list[Holding]) -> Iterator[list[Holding]]:
    """Groups leases of the same length, because it sets the time limits. Urgent ones come first."""
    by_length: dict[float, list[Holding]] = {}
    for holding in sorted(due, key=lambda one: one.time.deadline):
        by_length.setdefault(holding.time.lease, []).append(holding)
    for same in by_length.values():
        for at in range(0, len(same), BATCH_COMMANDS):
            yield same[at : at + BATCH_COMMANDS]


def send(batch: list[Holding]) -> Call[list[Holding]]:
    """Extends the leases of a batch. Returns those that need a call of their own."""
    first = batch[0]
    if len(batch) == 1:
        yield from _send_one(first)
        return []
    request = _Batch(batch)
    call = deliver(request, first.cluster.route, first.time.beat_limits(first.cluster.send_timeout))
    try:
        reply = yield from as_long_as(lambda: bool(request.holdings), call)
    except TenureError as error:
        if not isinstance(error, (Unavailable, OutcomeUnknown)):
            return request.holdings
        _missed(batch, error)
        return []
    results = None if reply is None else reply.body.get("results")
    if reply is None or not isinstance(results, list) or len(results) != len(request.holdings):
        return request.holdings
    answered = zip(request.holdings, results)
    return [holding for holding, part in answered if not _settle(holding, part, reply.sent_at)]


class _Batch(Request):
    kind = Kind.HEARTBEAT

    def __init__(self, holdings: list[Holding]) -> None:
        super().__init__("POST", "/v1/batch", None, Repeat.NAMED)
        self.lease = holdings[0].time.lease
        self.holdings = holdings
        """The leases of the latest send. A retry leaves out those that have ended."""

    def encoded(self, wait: float) -> bytes:
        self.holdings = [holding for holding in self.holdings if holding.beats]
        return b'{"commands":[%s]}' % b",".join([one.heartbeat() for one in self.holdings])


def _command(holding: Holding) -> Extend:
    return Extend(holding.scope, holding.key, holding.time.token, holding.time.lease)


def _settle(holding: Holding, part: Any, sent_at: float) -> bool:
    try:
        body = part["body"]
        if body["outcome"] == "extended" and body["token"] == holding.time.token:
            holding.time.renew(sent_at)
        elif body["code"] == "lease_lost":
            holding.lose(LeaseLost(body["reason"], body["current_token"]))
        else:
            return False
    except KeyError, TypeError:
        return False
    return True


def _send_one(holding: Holding) -> Call[None]:
    limits = holding.time.beat_limits(holding.cluster.send_timeout)
    call = operations.extend(holding.cluster, _command(holding), limits)
    try:
        extended = yield from as_long_as(lambda: holding.beats, call)
    except TenureError as error:
        lost = definite_loss(error)
        if lost is None:
            _missed([holding], error)
        else:
            holding.lose(lost)
    else:
        if extended is not None:
            holding.time.renew(extended.sent_at)


def _missed(batch: list[Holding], error: TenureError) -> None:
    log.info("heartbeats failed (%d, the first in %s): %s", len(batch), batch[0].scope, error)
    for holding in batch:
        holding.time.missed()
