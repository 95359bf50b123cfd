"""Finds out whether the node of a waiting request is frozen, without I/O.

A wait is silent for up to a minute, so only a probe tells a frozen node from a busy lock. Waiters
read the latest result and never block on a probe: the manager's thread sends it for all of them.
"""

import math
import os
from collections.abc import Callable
from typing import NamedTuple, Protocol

from tenure import clock
from tenure._internal.call.http1 import Response
from tenure._internal.call.route import Address, Route
from tenure._internal.call.steps import Call, Kind, NoAnswer, Pause, Send

INTERVAL = 1.0
"""The minimum number of seconds between two probes of one node."""
RECHECK = 0.1
"""After how many seconds a waiter looks again while a probe is in flight."""
MEMORY = 3.0
"""For how many seconds the result of a check counts."""


class Cluster(Protocol):
    """What the probes need of :class:`tenure.cluster.Cluster`."""

    route: Route
    dial_timeout: float


class Health(NamedTuple):
    """What a check has found out about a node."""

    at: float = -math.inf
    is_silent: bool = False
    """Whether the node has failed its probe."""
    has_rival: bool = False
    """Whether the node has failed its probe, and another endpoint has responded."""
    is_replaced: bool = False
    """Whether that endpoint names neither the silent node nor that node's leader as the leader.
    Without a failover, the silence may be a short stall, and leaving puts an acquire in doubt."""


class _Node:
    def __init__(self) -> None:
        self.health = Health()
        self.checked_at = self.checking_until = -math.inf
        self.probe: Send | None = None
        self.leader = ""
        """The leader that the node has last named."""


class Liveness:
    """The probes of one client. Threads share it without a lock: a race costs one check."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._timeout = cluster, cluster.dial_timeout
        self.start: Callable[[Call[None]], None] | None = None
        """Runs a check in the background."""
        self._nodes: dict[tuple[int, Address], _Node] = {}

    def heard(self, address: Address, event: object) -> None:
        """Notes which leader a node's response names."""
        if leader := _leader(event):
            self._node(address).leader = leader

    def look(self, address: Address) -> tuple[Health, float]:
        """Starts a check of the node if one is due. Returns the latest result, and the number of
        seconds until there may be another."""
        node, now = self._node(address), clock.monotonic()
        if self.start is not None and now >= max(node.checking_until, node.checked_at + INTERVAL):
            # The limit is for a check that never runs, because the client closes.
            node.checked_at, node.checking_until = now, now + 4 * self._timeout + INTERVAL
            self.start(self._check(address, node))
        health = node.health if now - node.health.at < MEMORY else Health()
        is_checking = now < node.checking_until
        return health, RECHECK if is_checking else max(RECHECK, node.checked_at + INTERVAL - now)

    def should_avoid(self, address: Address, until: float) -> Call[bool]:
        """Whether a waiter that has left another node should pass over this one. It waits for the
        probe up to the time ``until``."""
        if not self._cluster.route.other_than(address):
            return False
        node, pause = self._node(address), 0.002
        health, _ = self.look(address)
        while not health.has_rival and clock.monotonic() < min(node.checking_until, until):
            yield Pause(pause)
            health, pause = node.health, min(2 * pause, RECHECK / 2)
        return health.has_rival and clock.monotonic() - health.at < MEMORY

    def _node(self, address: Address) -> _Node:
        # A forked child does not have the thread that runs its parent's checks.
        name = os.getpid(), address
        return self._nodes.get(name) or self._nodes.setdefault(name, _Node())

    def _check(self, address: Address, node: _Node) -> Call[None]:
        try:
            (event,) = yield from self._probe([address])
            if _has_responded(event):
                self.heard(address, event)
                node.health = Health(clock.monotonic())
                return
            others = yield from self._probe(self._cluster.route.other_than(address))
            rivals = list(filter(_has_responded, others))
            unchanged = address.authority, node.leader or None
            is_replaced = any(_leader(it) not in unchanged for it in rivals)
            node.health = Health(clock.monotonic(), True, bool(rivals), is_replaced)
        finally:
            node.checking_until = -math.inf

    def _probe(self, addresses: list[Address]) -> Call[list[object]]:
        """The result for each node. A node that was probed within the interval is not probed
        again."""
        nodes, now, new = [self._node(address) for address in addresses], clock.monotonic(), []
        for address, node in zip(addresses, nodes):
            last = node.probe
            if last is None or now >= last.queued_at + INTERVAL:
                # Without an open connection, a distant node needs time for the dial, too.
                is_warm = last and isinstance(last.event, Response) and now - last.ended_at < MEMORY
                budget = self._timeout if is_warm else 2 * self._timeout
                node.probe = Send(Kind.PROBE, address, "GET", "/livez", None, budget)
                new.append(node.probe)
        probes = [node.probe for node in nodes if node.probe is not None]
        if new:
            yield iter(new)
        while any(it.event is None and clock.monotonic() < it.deadline for it in probes):
            yield Pause(RECHECK / 2)
        return [it.event for it in probes]


class SilenceWatch:
    """Decides when one waiting request leaves its node: as soon as another node can take the silent
    node's place, or else if the node is silent at a multiple of ``timeout`` seconds."""

    def __init__(self, liveness: Liveness, address: Address, timeout: float) -> None:
        self._liveness, self._address, self._timeout = liveness, address, timeout
        self._began = clock.monotonic()
        self._due = self._began + timeout

    def next_look(self) -> float | None:
        """The number of seconds until the request should ask again, or None if it should leave."""
        (health, pause), now = self._liveness.look(self._address), clock.monotonic()
        is_due = now >= self._due
        if health.at > self._began and (health.is_replaced or (is_due and health.is_silent)):
            return None
        if is_due:
            self._due = now + self._timeout
        return pause


def _has_responded(event: object) -> bool:
    """An RPC port responds by closing the connection."""
    return isinstance(event, Response) or (isinstance(event, NoAnswer) and event.is_no_http)


def _leader(event: object) -> str:
    return event.headers.get("x-tenure-leader", "").lower() if isinstance(event, Response) else ""
