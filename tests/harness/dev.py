"""Clusters of `tenure dev`. Each node is a process, and time passes by itself."""

import json
import os
import signal
import subprocess
from contextlib import ExitStack, suppress
from typing import Any

from harness.cluster import Cluster, Fields
from harness.ports import listens
from harness.processes import Process, freeze, thaw
from harness.waiting import START_UP, Failure, polls, wait_for


class Dev(ExitStack):
    """It runs until it is closed. ``options`` are those of ``Process``, also for restarts."""

    def __init__(self, binary: str, *flags: str, **options: Any) -> None:
        super().__init__()
        self._options = options
        command = [binary, "dev", "--output=json", "--base-port=0", *flags]
        dev = Process(command, stdout=subprocess.PIPE, stop_signal=signal.SIGINT, **options)
        self.enter_context(dev)
        assert dev.stdout is not None
        if not (line := dev.stdout.readline()):
            self.close()
            raise Failure(f"tenure dev has exited with {dev.returncode}\n{dev.tail()}")
        self.ready: Fields = json.loads(line)
        self.nodes: dict[int, Fields] = {node["id"]: node for node in self.ready["nodes"]}

    def kill(self, node: int) -> None:
        os.kill(self.nodes[node]["pid"], signal.SIGKILL)

    def restart(self, node: int) -> None:
        """Starts a killed node again."""
        described = self.nodes[node]
        wait_for(lambda: not listens(described["http"]), "the killed node's port is free")
        described["pid"] = self.enter_context(Process(described["command"], **self._options)).pid


class Processes(Cluster):
    """Three nodes. ``http`` and ``rpc`` begin with the leader, and lack a frozen node."""

    def __init__(self, binary: str) -> None:
        self._cluster = Dev(binary, "--nodes=3", env={"PATH": os.environ["PATH"]})
        self._nodes = list(self._cluster.nodes.values())
        self._frozen: list[int] = []

    def stop(self) -> None:
        self.heal()
        self._cluster.close()

    def advance(self, ms: int) -> None:
        """Time passes by itself."""

    def heal(self) -> None:
        while self._frozen:
            thaw(self._frozen.pop())

    def begin(self) -> None:
        """Waits until all nodes name the same leader."""
        for _ in polls(START_UP):
            with suppress(OSError):
                leaders = set(map(self._leader_seen_by, self._nodes))
                if len(leaders) == 1 and None not in leaders:
                    self._nodes.sort(key=lambda node: node["id"] not in leaders)
                    return self._use(self._nodes)
        raise Failure("the nodes do not agree on a leader")

    def freeze_leader(self) -> None:
        leader, *followers = self._nodes
        self._frozen.append(leader["pid"])
        freeze(leader["pid"])
        self._use(followers)

    def _leader_seen_by(self, node: Fields) -> int | None:
        self._use([node])
        leader = self.ask("GET", "cluster")[1].get("leader")
        return int(leader["id"]) if leader else None

    def _use(self, nodes: list[Fields]) -> None:
        self.http, self.rpc = [node["http"] for node in nodes], [node["rpc"] for node in nodes]
