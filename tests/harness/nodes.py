"""Real nodes, each in a process of its own, and optionally behind firewalls or relays."""

import os
import ssl
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Literal

from harness import waiting
from harness.cluster import Cluster
from harness.firewall import Firewall
from harness.node import free_addresses, identity_flags, member_flags, start_node
from harness.ports import listens
from harness.processes import Process, freeze, thaw
from harness.relay import Relay
from harness.waiting import START_UP, Failure, polls, wait_for

STEADY = ("--silent-leader-timeout-ms=0", "--election-min-ms=1500", "--election-max-ms=2500")
"""A busy machine causes no election."""
QUICK = ("--silent-leader-timeout-ms=300",)
Fronts = Literal["firewalls", "relays"] | Callable[[str, set[int]], str] | None
"""A function gets a bound address and the nodes' process IDs, and returns its front's address."""


class Nodes(Cluster):
    """The nodes advertise the addresses of their ``fronts``, if they have any. Clients hear nothing
    from a firewall, so they cannot follow the leader. With ``hosts``, all use the same ports.
    ``names`` are further host names for the certificates."""

    def __init__(
        self,
        binary: str,
        count: int = 3,
        *,
        fronts: Fronts = None,
        hosts: Sequence[str] = (),
        flags: Sequence[str] = STEADY,
        secured: bool = False,
        names: Sequence[str] = (),
    ) -> None:
        self.binary, self.secured = binary, secured
        self.environment = {"PATH": os.environ["PATH"]}
        self.bound = free_addresses(count)
        """Where each node listens for HTTP and RPC."""
        http, rpc = (address.rpartition(":")[2] for address in self.bound[1])
        self.bound |= {n: (f"{it}:{http}", f"{it}:{rpc}") for n, it in enumerate(hosts, 1)}
        self.relays: dict[str, Relay] = {}
        """The relay in front of each bound address."""
        self._nodes: dict[int, Process] = {}
        self._flags: dict[int, list[str]] = {}
        self._pids: set[int] = set()
        self._frozen: set[int] = set()
        self._stack = ExitStack()
        with self._stack:
            self.folder = Path(self._stack.enter_context(tempfile.TemporaryDirectory()))
            self.advertised = {
                node: (self._front(fronts, http, set()), self._front(fronts, rpc, self._pids))
                for node, (http, rpc) in self.bound.items()
            }
            self._start(flags, names)
            self._use(1)
            wait_for(self._create, "the cluster is created", START_UP, ignoring=(OSError,))
            self._stack = self._stack.pop_all()

    def stop(self) -> None:
        self._stack.close()

    def advance(self, ms: int) -> None:
        """Time passes by itself."""

    def heal(self) -> None:
        for node in self._frozen.copy():
            self.thaw(node)
        for relay in self.relays.values():
            relay.delay = 0.0

    def freeze(self, node: int) -> None:
        self.is_spent = True
        self._frozen.add(node)
        freeze(self._nodes[node].pid)

    def thaw(self, node: int) -> None:
        self._frozen.discard(node)
        thaw(self._nodes[node].pid)

    def kill(self, node: int) -> None:
        self._frozen.discard(node)
        self._pids.discard(self._nodes[node].pid)
        self._nodes[node].stop()

    def leader(self) -> int:
        """Waits until all running nodes name one of them as the leader. ``ask`` then goes there."""
        running = {n for n, it in self._nodes.items() if it.poll() is None} - self._frozen
        for _ in polls(START_UP):
            with suppress(OSError):
                named = set(map(self._leader_seen_by, running))
                if len(named) == 1 and named <= running:
                    self._use(leader := named.pop())
                    return leader
        raise Failure("the nodes do not agree on a leader")

    def transfer(self, to: int | None = None) -> None:
        """Makes the node ``to`` the leader. The default is any other node."""
        before = self.leader()
        for _ in polls():
            self.ask("POST", "cluster/transfer", {"to": to or before % len(self.bound) + 1})
            leader = self.leader()
            if leader == to or (to is None and leader != before):
                return
        raise Failure("the leader has not changed")

    def restart(self, node: int, binary: str | None = None) -> None:
        """Stops a node with SIGTERM, starts it again, and waits until it knows the leader.
        ``binary`` is another build, which later restarts and ``run`` also use."""
        self.binary = binary or self.binary
        self._nodes[node].terminate()
        self._nodes[node].wait(START_UP)
        self._pids.discard(self._nodes[node].pid)
        self._spawn(node)
        self.leader()

    def term(self) -> int:
        return int(self.must("GET", "cluster")["term"])

    def run(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run(
            [self.binary, *arguments],
            cwd=self.folder,
            env=self.environment | variables,
            capture_output=True,
            timeout=START_UP,
            check=False,
        )

    def _create(self) -> bool:
        """Open nodes on loopback and older builds need no order, and refuse it."""
        return self.ask("POST", "cluster/create")[0] != HTTPStatus.TOO_MANY_REQUESTS

    def _connect(self) -> tuple[HTTPConnection, dict[str, str]]:
        if not self.secured:
            return super()._connect()
        tls = ssl.create_default_context(cafile=self.folder / "cluster/ca.crt")
        credential = (self.folder / "cluster/admin.credential").read_text().strip()
        connection = HTTPSConnection(self.http[0], timeout=waiting.PATIENCE, context=tls)
        return connection, {"Authorization": f"Bearer {credential}"}

    def _leader_seen_by(self, node: int) -> int:
        self._use(node)
        return int((self.ask("GET", "cluster")[1].get("leader") or {"id": 0})["id"])

    def _use(self, node: int) -> None:
        self.http, self.rpc = ([address] for address in self.bound[node])

    def _front(self, kind: Fronts, target: str, allowed: set[int]) -> str:
        if kind == "firewalls":
            return self._stack.enter_context(closing(Firewall(target, allowed))).address
        if kind == "relays":
            self.relays[target] = self._stack.enter_context(closing(Relay(target)))
            return self.relays[target].address
        return kind(target, allowed) if callable(kind) else target

    def _start(self, shared: Sequence[str], names: Sequence[str]) -> None:
        if self.secured:
            members = member_flags(self.advertised, "--node")
            hosts = "--host=" + ",".join(["tenure.example.com", *names])
            self.run("init", "--out=cluster", hosts, *members).check_returncode()
        for node, (http, rpc) in self.bound.items():
            flags = [f"--bind-http={http}", f"--bind-rpc={rpc}", "--log-level=warn"]
            flags += ["--min-free-disk-mb=0", *shared]
            if self.secured:
                flags += [f"--config=cluster/node-{node}/tenure.toml"]
            else:
                flags += identity_flags(node, self.advertised, str(node))
                flags += member_flags(self.advertised)
            self._flags[node] = flags
            self._spawn(node)
            self._stack.callback(self.kill, node)
        addresses = [http for http, _ in self.bound.values()]
        wait_for(lambda: all(map(listens, addresses)), "all nodes listen", START_UP)

    def _spawn(self, node: int) -> None:
        process = start_node(self.binary, self._flags[node], cwd=self.folder, env=self.environment)
        self._nodes[node] = process
        self._pids.add(process.pid)
