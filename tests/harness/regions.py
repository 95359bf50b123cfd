"""A secured cluster of real nodes, each on its own host in a region."""

import copy
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from harness.cluster import Fields
from harness.haproxy import haproxy
from harness.hosts import Host, Internet
from harness.node import start_node
from harness.nodes import Nodes
from harness.waiting import START_UP, wait_for

THREE = ("us", "eu", "ap")
FIVE = ("us", "eu", "ap", "us", "eu")
OTHER_ZONE = 0.003
"""Seconds by which a region's second voter is farther from all hosts than its first."""


class RegionalNodes(Nodes):
    """``voters`` and ``learners`` are the regions of the nodes, whose IDs count from 1. Node 1
    leads. The test reaches all nodes at once and through any cut, from the host ``operator``."""

    def __init__(
        self,
        binary: str,
        internet: Internet,
        voters: Sequence[str] = THREE,
        learners: Sequence[str] = (),
        flags: Sequence[str] = ("--profile=wan",),
    ) -> None:
        self.operator = internet.host("operator", None)
        self.balancer = internet.host("balancer", None)
        regions = [*voters, *learners]
        self.hosts: dict[int, Host] = {
            node: internet.host(
                f"node-{node}", region, OTHER_ZONE * (region in regions[: node - 1])
            )
            for node, region in enumerate(regions, 1)
        }
        addresses = [host.address for host in self.hosts.values()][: len(voters)]
        names = [self.balancer.address]
        super().__init__(
            binary, len(voters), hosts=addresses, flags=flags, secured=True, names=names
        )
        with self._stack:
            self.move_leader(1)
            for node in range(len(voters) + 1, len(self.hosts) + 1):
                self._add_learner(node)
            self._stack = self._stack.pop_all()

    def ask(self, method: str, path: str, body: Any = None) -> tuple[int, Fields]:
        return self.operator.run(super().ask, method, path, body)

    def start_balancer(self) -> str:
        """Starts a TCP load balancer in front of all nodes, and returns its address."""
        address, file = f"{self.balancer.address}:443", self.folder / "haproxy.cfg"
        lines = ["defaults", "mode tcp", "timeout connect 1s", "timeout client 1h"]
        lines += ["timeout server 1h", "listen tenure", f"bind {address}", "balance roundrobin"]
        lines += [f"server node-{node} {http}" for node, (http, _) in self.bound.items()]
        file.write_text("\n".join([*lines, ""]))
        self.balancer.run(self._stack.enter_context, haproxy(file, address))
        return address

    def at(self, node: int) -> RegionalNodes:
        """A view whose requests go to this node, for use in any thread."""
        view = copy.copy(self)
        view._use(node)
        return view

    def nodes_in(self, *regions: str) -> list[int]:
        return [node for node, host in self.hosts.items() if host.region in regions]

    def leader_seen_in(self, *regions: str) -> int | None:
        """The leader, if all nodes of these regions name the same one."""
        with suppress(OSError):
            leader, *others = set(map(self._leader_seen_by, self.nodes_in(*regions)))
            return None if others else leader or None
        return None

    def move_leader(self, node: int) -> None:
        def has_moved() -> bool:
            if self.leader() != node:
                self.ask("POST", "cluster/transfer", {"to": node})
            return self.leader() == node

        wait_for(has_moved, f"node {node} leads", START_UP, ignoring=(OSError,))

    def highest_term(self) -> int:
        def ask_all() -> int:
            return max(self.at(node).term() for node in self.hosts)

        return wait_for(ask_all, "each node tells its term", ignoring=(OSError, AssertionError))

    def logs(self) -> str:
        return "\n".join(process.tail() for process in self._nodes.values())

    def _start(self, shared: Sequence[str], names: Sequence[str]) -> None:
        self.operator.run(super()._start, shared, names)

    def _spawn(self, node: int) -> None:
        host = self.hosts[node]
        # Its own session gives it a fair share of the CPU, but no signal from the terminal.
        start = partial(
            start_node,
            launcher=("setpriv", "--pdeathsig=KILL"),
            start_new_session=True,
            cwd=self.folder,
            env=self.environment,
            log=self.folder / f"node-{node}.log",
        )
        flags = [*self._flags[node], f"--region={host.region}"]
        self._nodes[node] = host.run(start, self.binary, flags)

    def _add_learner(self, node: int) -> None:
        first, own = self.hosts[1].address, self.hosts[node].address
        http, rpc = (address.replace(first, own) for address in self.bound[1])
        self.bound[node] = self.advertised[node] = http, rpc
        self.run(
            *("cert", "node", "--ca-key=cluster/ca.key", f"--out=cluster/node-{node}"),
            *(f"--node={node}={http},{rpc}", f"--join={self.bound[1][1]}"),
        ).check_returncode()
        shared = [it for it in self._flags[1] if not it.startswith(("--bind-", "--config"))]
        self._flags[node] = [*shared, f"--config=cluster/node-{node}/tenure.toml"]
        self._spawn(node)
        self._stack.callback(self.kill, node)
        self.leader()
