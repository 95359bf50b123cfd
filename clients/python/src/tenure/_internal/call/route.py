"""Selects the node for a send: the leader if it is known, else the next endpoint.

Every node accepts requests and forwards them to the leader. So a wrong choice only costs a hop.
"""

import ipaddress
import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from tenure import clock
from tenure._internal.call.credential import Watched
from tenure._internal.call.home import Home
from tenure._internal.call.inputs import items, trim
from tenure.errors import InvalidArgument

HINT_REST = 1.0
"""For how many seconds a leader's address is not preferred after it has failed."""
PROBE_PAUSE_MAX = 30.0
"""Most seconds between two probes of a leader that cannot be reached. The pauses double."""
_PORT_MAX = 65535


class Address(NamedTuple):
    """The address of a node."""

    host: str
    port: int
    tls: bool = False

    @property
    def authority(self) -> str:
        """The address as in a Host header."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"

    def __str__(self) -> str:
        return f"{'https' if self.tls else 'http'}://{self.authority}"


def parse(endpoint: str, tls: bool = False) -> Address:
    """Reads ``host:port``, ``http://host:port`` or ``https://host``. ``tls`` is for the first."""

    def wrong(cause: str) -> InvalidArgument:
        shown = re.sub(".*@", "...@", endpoint)
        form = "host:port, http://host:port or https://host:port"
        return InvalidArgument(f"{shown!r} {cause}; it must be {form}", "endpoints")

    scheme, has_scheme, rest = trim(endpoint).lower().rpartition("://")
    rest = rest.rstrip("/")
    if has_scheme and scheme not in ("http", "https"):
        raise wrong("has another scheme")
    if "@" in rest:
        raise wrong("has a user name")
    if re.search("[/?#]", rest):
        raise wrong("has a path")
    has_port = ":" in rest and not rest.endswith("]")
    host, _, port = rest.rpartition(":") if has_port else (rest, "", "")
    if cause := _fault_of(host):
        raise wrong(cause)
    if not has_port and not has_scheme:
        raise wrong("has no port")
    if has_port and not (re.fullmatch("0*[0-9]{1,5}", port) and int(port) <= _PORT_MAX):
        raise wrong(f"has a port that is not a number from 0 to {_PORT_MAX}")
    tls = scheme == "https" if has_scheme else tls
    return Address(host.strip("[]"), int(port or (443 if tls else 80)), tls)


def _fault_of(host: str) -> str | None:
    if not host:
        return "has no host"
    if re.fullmatch(r"[\w.-]+", host):
        return None
    if re.fullmatch("[0-9a-f:]+", host):
        return "needs brackets around an IPv6 address, as in [::1]:7601"
    try:
        ipaddress.IPv6Address(host[1:-1] if host[0] + host[-1] == "[]" else "")
    except ValueError:
        return "has a host that is not a valid name or IP address"
    return None


def _named(address: str, tls: bool) -> Address:
    """Reads the ``host:port`` that a node has named. A node cannot turn TLS off."""
    if "://" in address:
        raise InvalidArgument(f"{address!r} is not host:port", "endpoints")
    return parse(address, tls)


class Route:
    """The endpoints of one cluster, and their state.

    Threads share it without a lock, which a fork could inherit while held. A race costs a hop.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str],
        *,
        follow_leader: bool,
        cluster_id: str | None,
        tls: bool = False,
        region: str | None = None,
    ) -> None:
        self.home: Home[Address] = Home(region)
        self.has_responded = False
        """Whether a node of the cluster has ever responded."""
        self.credential_file: Watched[str] | None = None
        given = items(endpoints if isinstance(endpoints, str) else ",".join(endpoints))
        self._endpoints = [parse(endpoint, tls) for endpoint in given]
        if not self._endpoints:
            raise InvalidArgument("at least one is needed", "endpoints")
        # Behind a gateway, the leader's address is of no use.
        self._follows = follow_leader and not any("https://" in known.lower() for known in given)
        self._tls = tls
        self._next = 0
        self._leader: Address | None = None
        self._named: tuple[str, Address] | None = None
        """The latest word of a node for the leader, and its address."""
        self._unpreferred_until: dict[Address, float] = {}
        self._probe_pause: dict[Address, float] = {}
        self.probe: Callable[[Address], None] = self.reached
        """Tries the leader's address without blocking, and calls :meth:`reached` if it works."""
        self._rests_until: dict[Address, float] = {}
        self._cluster_ids = [] if cluster_id is None else [cluster_id]
        """The first one counts, also when threads race."""
        self._incarnation: str | None = None
        self._http: dict[Address, Address] = {}
        """The HTTP address behind each endpoint that is an RPC port."""

    def has_newer_credential(self, sent_at: float) -> bool:
        """Whether a request from that moment may have had an outdated credential."""
        return self.credential_file is not None and self.credential_file.has_changed_since(sent_at)

    def is_encrypted(self) -> bool:
        """Whether all endpoints use TLS."""
        return all(known.tls for known in self._endpoints)

    def names(self, endpoint: str) -> bool:
        """Whether this is one of the endpoints."""
        return parse(endpoint) in self._endpoints

    def overlaps(self, other: Route) -> bool:
        """Whether both have an endpoint in common, and so lead to one cluster."""
        return not set(self._endpoints).isdisjoint(other._endpoints)

    def maybe_home(self) -> list[Address]:
        """The endpoints that may be in the client's region."""
        return [known for known in self._endpoints if known not in self.home.elsewhere]

    def other_than(self, address: Address) -> list[Address]:
        """The addresses of the other endpoints."""
        return [other for other in map(self.http_of, self._endpoints) if other != address]

    def http_of(self, endpoint: Address) -> Address:
        """The HTTP address of an endpoint, as far as it is known."""
        return self._http.get(endpoint, endpoint)

    def pick(self) -> tuple[Address, float]:
        """Returns the best address for a send, and for how many more seconds it has asked for a
        pause."""
        leader = self._leader
        if leader is not None and leader not in self._rests_until:
            return leader, 0.0
        now, first = clock.monotonic(), self._next
        best = leader or self.http_of(self._endpoints[first])
        if self._rests_until.get(best, 0.0) <= now:
            return best, 0.0
        turns = [best, *map(self.http_of, self._endpoints[first:] + self._endpoints[:first])]
        rests = [max(0.0, self._rests_until.get(turn, 0.0) - now) for turn in turns]
        return min(zip(turns, rests), key=lambda pair: pair[1])

    def heard(self, leader: str | None) -> None:
        """Notes the leader's address that came with an answer. Unless it is an endpoint that has
        not failed, it is probed first, so that no call waits for an address that drops packets."""
        self.has_responded = True
        named = self._named
        if leader is None or not self._follows or named == (leader, self._leader):
            return
        if named is None or named[0] != leader:
            try:
                self._named = named = leader, _named(leader, self._tls)
            except InvalidArgument:
                return
        address, now = named[1], clock.monotonic()
        if address in self._endpoints and address not in self._unpreferred_until:
            self._leader = address
        elif self._unpreferred_until.get(address, 0.0) <= now:
            pause = self._probe_pause.get(address, HINT_REST)
            self._probe_pause[address] = min(2 * pause, PROBE_PAUSE_MAX)
            self._unpreferred_until[address] = now + pause
            self.probe(address)

    def reached(self, address: Address) -> None:
        """Notes that a probe has succeeded."""
        self._probe_pause.pop(address, None)
        self._unpreferred_until.pop(address, None)
        if self._named is not None and self._named[1] == address:
            self._leader = address

    def may_be_rpc(self, address: Address) -> bool:
        """Whether an address may be an RPC port. A node's own word for its HTTP port is not."""
        return address in self._endpoints

    def introduce(self, rpc: Address, http: str) -> None:
        """Stores the HTTP address of the node behind an RPC port."""
        address = _named(http, rpc.tls)
        if address == rpc:
            raise InvalidArgument(f"the node advertises its RPC port {http} as its HTTP address")
        self._http[rpc] = address

    def leave(self, address: Address, rest: float = 0.0) -> None:
        """Goes on with another endpoint. ``address`` gets no requests for ``rest`` seconds."""
        now = clock.monotonic()
        self._unpreferred_until[address] = now + HINT_REST
        if rest > 0:
            self._rests_until[address] = now + rest
        if self._leader == address:
            self._leader = None
        place = self._next
        if address in (self._endpoints[place], self._http.get(self._endpoints[place])):
            self._next = (place + 1) % len(self._endpoints)
        # The node may come back with another one.
        self._http = {rpc: http for rpc, http in self._http.copy().items() if http != address}

    def belongs(self, cluster_id: str, incarnation: str | None) -> bool:
        """Whether a node is of the right cluster. If none is configured, the first one that is
        reached is. A restore makes a new incarnation of a later generation, such as "2-9f2c04e1".
        The client follows it, and takes no other one after that."""
        if not self._cluster_ids:
            self._cluster_ids.append(cluster_id)
        if self._cluster_ids[0] != cluster_id:
            return False
        known = self._incarnation
        if known is not None and incarnation != known:
            # A node without an incarnation is new, and so may be its cluster.
            is_later = incarnation is not None and _generation(incarnation) > _generation(known)
            if not is_later:
                return False
        self._incarnation, self.has_responded = incarnation, True
        return True


def _generation(incarnation: str) -> int:
    return int(incarnation.partition("-")[0])
