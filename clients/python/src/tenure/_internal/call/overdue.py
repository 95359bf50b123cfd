"""Decides when an overdue request or a slow dial leaves its node, without I/O.

A delay alone never causes a second write. A request is resent only if the leader has changed and a
later request has overtaken it, or if its node responds to no probe while another node does.
crates/api/tests/overdue.json has the rules.
"""

import math
from typing import Any, Protocol

from tenure import clock
from tenure._internal.call.delivery import move_on
from tenure._internal.call.http1 import Response
from tenure._internal.call.liveness import Liveness
from tenure._internal.call.route import Address, Route
from tenure._internal.call.steps import WAITS, Call, Kind, NoAnswer, Send

OVERDUE_MIN, OVERDUE_MAX = 0.25, 1.0
"""The limits of the seconds after which a response is overdue."""
SLOW_DIAL = 0.25
"""The minimum seconds after which a dial is slow."""
GAP_MIN, GAP_MAX = 0.05, 1.0
"""The limits of the seconds between two questions. The gap grows with the age of the request."""
SILENCE = 0.4
"""The minimum seconds that a node has to respond to a probe."""
PARKED = 0.8
"""A wait of this age is taken to be waiting for a holder, and not for a silent node."""
RETURN = 5.0
"""For how many seconds a node that names the previous leader may merely be behind."""
HOME_STAY = 1.0
"""For how many seconds the home node gets to hand a request back after a leader change."""
SILENT = NoAnswer(True, "the node is silent")
_SLOW = NoAnswer(False, "unreachable: it is slow to connect, and another node responds")
_NEW_LEADER = "the leader changed while the response was overdue"
_CHECKS = frozenset([Kind.QUESTION, Kind.PROBE, Kind.HANDSHAKE])


class Cluster(Protocol):
    """What the rules need of :class:`tenure.cluster.Cluster`."""

    route: Route
    dial_timeout: float
    liveness: Liveness


class Target:
    """One IP address of an endpoint. Any response from it clears all suspicion."""

    def __init__(self, address: Address, socket_address: object) -> None:
        self.address, self.socket_address = address, socket_address
        self.overdue_at = -math.inf
        """When a dial last failed or was slow, or a response was last overdue."""
        self.probed_at = -math.inf
        self.is_silent = False
        self.is_failing = False
        """Whether its last command failed. It may be cut off, so its dials cannot win."""
        self.setup = 0.0
        """How many seconds its last connection took to open."""


class Peer:
    """The other end of one connection. It has no target during the lookup of its name."""

    target: Target | None = None
    dialled_at = math.inf
    """When its dial began, and afterwards when it last responded."""


class Overdue:
    """The rules of one client. Threads share it without a lock: a race costs one question.

    A ``look`` returns the seconds until the next look, or the result of a send that is given up.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.after = OVERDUE_MIN
        """The seconds until the first look at a request."""
        self.dial_after = min(SLOW_DIAL, cluster.dial_timeout / 2)
        """The seconds until the first look at a dial."""
        self._leader = self._previous = ""
        self._left_at = self._changed_at = self._asked_at = -math.inf
        self._dropped_at = -math.inf
        """Connections that have not responded since this time may lead to a replaced leader."""
        self._answered_since = -math.inf
        """When the newest request that has a response was sent."""
        self._turn = 0
        self._targets: dict[Address, dict[object, Target]] = {}
        self._dialled_since = -math.inf
        """When the newest dial that has succeeded began."""

    # What the connections report.

    def ordered(self, send: Send, found: list[Any]) -> list[Any]:
        """The results of ``getaddrinfo`` in the order for a dial: overdue addresses come last."""
        known = self._targets.get(send.address, {})
        targets = {it[4]: known.get(it[4]) or Target(send.address, it[4]) for it in found}
        self._targets[send.address] = targets
        wanted = [it for it in found if it[4] == send.socket_address]
        return wanted or sorted(found, key=lambda it: targets[it[4]].overdue_at)

    def dialling(self, peer: Peer, address: Address, socket_address: object) -> None:
        """Notes the start of a dial. If the peer has a target already, that one has failed."""
        peer.dialled_at = clock.monotonic()
        if peer.target is not None:
            peer.target.overdue_at = peer.dialled_at
        known = self._targets.setdefault(address, {})
        peer.target = known.setdefault(socket_address, Target(address, socket_address))

    def connected(self, peer: Peer, response: Response) -> None:
        """Notes the first response on a connection, which has shown the right cluster."""
        assert peer.target is not None
        peer.target.setup = clock.monotonic() - peer.dialled_at
        if not peer.target.is_failing:
            self._dialled_since = max(self._dialled_since, peer.dialled_at)
        self._heard(peer.target, peer.dialled_at, response)
        # Its own response may have reported a new leader, which must not make it outdated.
        peer.dialled_at = clock.monotonic()

    def answered(self, send: Send, peer: Peer, began: float, response: Response) -> None:
        """Notes the response to a request that was sent at the time ``began``."""
        assert peer.target is not None
        if send.kind not in _CHECKS:
            peer.target.is_failing = response.status >= 500
        if send.is_repeatable and send.kind not in WAITS:
            expected = 1.5 * (clock.monotonic() - began)
            self.after = OVERDUE_MIN if expected < OVERDUE_MIN else min(expected, OVERDUE_MAX)
        self._heard(peer.target, began, response)
        peer.dialled_at = clock.monotonic()

    def _heard(self, target: Target, began: float, response: Response) -> None:
        target.overdue_at = target.probed_at = -math.inf
        target.is_silent = False
        if began > self._answered_since and response.status < 500:
            self._answered_since = began
        leader = response.headers.get("x-tenure-leader", "").lower()
        if leader and target.address == self._cluster.route.home.node:
            self._cluster.route.home.leader = leader
        # The header has no term, so a response from before the last change may be outdated.
        if not leader or leader == self._leader or began < self._changed_at:
            return
        now = clock.monotonic()
        is_return = leader == self._previous and now - self._left_at < RETURN
        if self._leader and not is_return:
            self._changed_at = now
            self._cluster.route.heard(leader)
        self._previous, self._leader, self._left_at = self._leader, leader, now

    # What the connections ask.

    def is_outdated(self, peer: Peer) -> bool:
        """Whether an idle connection may lead to a silent node, and must be closed."""
        return peer.dialled_at < self._dropped_at or bool(peer.target and peer.target.is_silent)

    def suits(self, send: Send, peer: Peer) -> bool:
        """Whether an idle connection to the address of a send may carry it."""
        if send.kind is not Kind.QUESTION or (target := peer.target) is None:
            return True
        if send.must_dial:
            return False
        if send.socket_address is not None:
            return send.socket_address == target.socket_address
        return target.overdue_at == -math.inf or not self._has_alternative(target)

    def look_at_dial(self, send: Send, peer: Peer) -> float | NoAnswer:
        """A slow dial goes on beside the dials of questions, and the first to succeed wins."""
        now = clock.monotonic()
        age = now - peer.dialled_at
        if peer.target is None:
            return GAP_MIN
        usual = min(2 * peer.target.setup, self._cluster.dial_timeout - GAP_MIN)
        if age < (slow := max(self.dial_after, usual)):
            return slow - age
        peer.target.overdue_at = now
        # With a region, the fastest node to connect may be one that is cut off from the leader.
        if send.kind in _CHECKS or self._cluster.route.home.region:
            return math.inf
        if self._dialled_since > peer.dialled_at:
            return _SLOW
        return self._ask(peer.target, age, probes=False, dials=True)

    def look(self, send: Send, peer: Peer, began: float) -> float | NoAnswer:
        """Decides about a request that was sent at the time ``began``, and has no response."""
        now, target, is_wait = clock.monotonic(), peer.target, send.kind in WAITS
        if target is None or send.kind in _CHECKS:
            return math.inf
        if (age := now - began) < self.after:
            return self.after - age
        if not is_wait:
            target.overdue_at = now
        if not send.is_repeatable:
            return math.inf
        leads = self._leads(send.address)
        if not (is_wait or leads) and self._has_failed_probe(target):
            target.is_silent = True
        if target.is_silent and not leads:
            return SILENT
        if is_wait and age >= PARKED:
            return math.inf
        # Behind a load balancer, any connection from before the change may lead to the old leader.
        is_older = began < self._changed_at or (peer.dialled_at < self._changed_at and not leads)
        # If nothing has overtaken the request, a new connection would be slow, too.
        is_overtaken = self._answered_since - began >= self.after
        stays_home = send.is_home and now < max(began, self._changed_at) + HOME_STAY
        if is_older and is_overtaken and not stays_home:
            self._dropped_at = self._changed_at
            return NoAnswer(True, _NEW_LEADER, keeps_address=leads)
        return self._ask(target, age, probes=not (is_wait or leads))

    def _leads(self, address: Address) -> bool:
        return address.authority == self._leader

    def _has_others(self, target: Target) -> bool:
        return bool(self._cluster.route.other_than(target.address)) or self._has_alternative(target)

    def _has_alternative(self, target: Target) -> bool:
        """Whether its name has another IP address that is not under suspicion."""
        known = self._targets.get(target.address, {}).copy().values()
        return any(it is not target and it.overdue_at == -math.inf for it in known)

    def _is_probed(self, target: Target) -> bool:
        """Whether it has left a recent probe without a response."""
        return clock.monotonic() < target.probed_at + _allowance(target) + 2 * GAP_MAX

    def _has_failed_probe(self, target: Target) -> bool:
        # The other node's request began after the allowance, so a stall of this process cannot
        # have made the difference.
        has_rival = self._answered_since > target.probed_at + _allowance(target)
        return has_rival and self._is_probed(target)

    def _ask(self, suspect: Target, age: float, *, probes: bool, dials: bool = False) -> float:
        """Asks another node for the leader, if a question is due."""
        gap, now = min(GAP_MAX, max(GAP_MIN, age / 6)), clock.monotonic()
        start = self._cluster.liveness.start
        if start is not None and now >= self._asked_at + gap:
            self._asked_at, self._turn = now, self._turn + 1
            # A single address may lead to another node each time.
            others = self._cluster.route.other_than(suspect.address) or [suspect.address]
            start(self._question(others[self._turn % len(others)], dials))
            if probes and self._has_others(suspect) and not self._is_probed(suspect):
                start(self._probe(suspect))
        return gap / 3

    def _question(self, address: Address, must_dial: bool) -> Call[None]:
        budget = self._cluster.dial_timeout
        send = Send(Kind.QUESTION, address, "GET", "/livez", None, budget)
        send.must_dial = must_dial
        event = yield send
        if isinstance(event, NoAnswer) and event.is_no_http:
            yield from move_on(address, event, self._cluster.route, clock.monotonic() + budget)

    def _probe(self, target: Target) -> Call[None]:
        if not self._is_probed(target):
            budget = max(self._cluster.dial_timeout, _allowance(target))
            send = Send(Kind.QUESTION, target.address, "GET", "/livez", None, budget)
            send.socket_address, target.probed_at = target.socket_address, send.queued_at
            if not isinstance((yield send), NoAnswer):
                # A probe that has found no room shows nothing either.
                target.probed_at = -math.inf


def _allowance(target: Target) -> float:
    return max(SILENCE, 2 * target.setup)
