"""Which combinations of route, security, network, event and client are played."""

import itertools
import random
from dataclasses import dataclass, replace

FACTORS = {
    "route": ("list", "name", "balancer", "gateway"),
    "security": ("plain", "tls"),
    "network": ("fast", "slow-connect", "far", "slow-responses", "stall"),
    "event": ("none", "transfer", "restart", "kill", "freeze", "freeze-kill"),
    "client": ("idle", "busy", "waiters", "running", "short-ttl"),
    "first": ("leader", "follower"),
}
FIXED_ONLY = {
    "route": ("hidden-list",),
    "network": ("late-responses", "long-stall"),
    "event": ("five-transfers",),
    "client": ("one-waiter", "throwing"),
}
"""Further values, which no generated case has."""
LONGEST_CALL = {"fast": 3.0, "slow-connect": 6.0, "far": 6.0, "stall": 6.0}
"""The seconds that a call may take on each network of the supported range. On a fast network, that
is less than the send timeout, so no call may wait for a silent node."""


@dataclass(frozen=True)
class Case:
    route: str
    security: str
    network: str
    event: str
    client: str
    first: str
    """The node that a client reaches first."""
    event_after: float = 0.0
    """Seconds from the start of a stall to the event."""

    @property
    def name(self) -> str:
        return ",".join(getattr(self, factor) for factor in FACTORS)

    @property
    def longest_call(self) -> float | None:
        """None beyond the supported range, where only the invariants count."""
        return LONGEST_CALL.get(self.network)

    @property
    def lease_ms(self) -> int:
        """The shortest lease that meets the manual's conditions. Twice the longest call is also
        at least 20 round trips."""
        return round(2000 * (self.longest_call or LONGEST_CALL["fast"]))


def parse(name: str) -> Case:
    values = name.split(",")
    if len(values) != len(FACTORS):
        raise ValueError(f"a case has one value for each of {', '.join(FACTORS)}: {name}")
    route, security, network, event, client, first = values
    for factor, value in zip(FACTORS, values):
        if value not in (known := FACTORS[factor] + FIXED_ONLY.get(factor, ())):
            raise ValueError(f"unknown {factor} {value!r}: choose from {', '.join(known)}")
    return Case(route, security, network, event, client, first)


FIXED = {
    # A connection ends just as the client gives up an acquire on it.
    "closing-connection": parse("list,tls,fast,freeze-kill,busy,leader"),
    # A client that tries the gateway's other address must not send that address as its Host.
    "second-site": parse("gateway,tls,late-responses,none,busy,leader"),
    # A new connection takes most of the dial timeout.
    "far-transfer-running": parse("balancer,tls,far,transfer,running,leader"),
    "far-freeze-busy": parse("balancer,tls,far,freeze,busy,leader"),
    # The call must not wait for the frozen leader until the send timeout.
    "idle-follower": parse("balancer,plain,fast,freeze,idle,follower"),
    # A waiter has the only connection, so the next call needs a slow dial to finish.
    "slow-dials": parse("hidden-list,plain,slow-connect,none,one-waiter,follower"),
    "transfer-threads": parse("balancer,plain,fast,five-transfers,waiters,leader"),
    # The first copy of a resent acquire arrives after the record has expired.
    "late-acquire": parse("name,plain,stall,none,short-ttl,follower"),
    # The same after a release. A new leader knows of no withdrawal that was sent before.
    "late-acquire-after-error": replace(
        parse("name,plain,long-stall,transfer,throwing,follower"), event_after=6.8
    ),
}
"""Regressions."""

SAMPLE = {
    "gateway-transfer": parse("gateway,tls,fast,transfer,busy,leader"),
    "balancer-kill": parse("balancer,plain,fast,kill,waiters,follower"),
}
"""What a short run plays. Their outcomes must not depend on the machine's load."""


def covering(strength: int, seed: int) -> list[Case]:
    """Cases in which each combination of ``strength`` values occurs. Each next case is one of
    those that add the most combinations, and the seed chooses among them."""
    rows = list(itertools.product(*FACTORS.values()))
    random.Random(seed).shuffle(rows)
    adds = {row: set(itertools.combinations(enumerate(row), strength)) for row in rows}
    cases = []
    while covered := set(adds[best := max(rows, key=lambda row: len(adds[row]))]):
        cases.append(parse(",".join(best)))
        for combinations in adds.values():
            combinations -= covered
    return cases
