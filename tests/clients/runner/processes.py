"""Three nodes in real time, each in a process of its own, so that the leader can be frozen."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from contextlib import suppress

from runner.cluster import Cluster
from runner.judge import START_UP, Failure, Fields, polls


class Processes(Cluster):
    """``http`` and ``rpc`` begin with the leader, and lack a frozen node."""

    def __init__(self, binary: str) -> None:
        command = [binary, "dev", "--nodes=3", "--base-port=0", "-o", "json"]
        variables = {"PATH": os.environ["PATH"]}
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, env=variables)
        assert self._process.stdout is not None
        self._nodes: list[Fields] = json.loads(self._process.stdout.readline())["nodes"]
        self._frozen: list[int] = []

    def stop(self) -> None:
        self.heal()
        self._process.send_signal(signal.SIGINT)
        self._process.communicate(timeout=START_UP)

    def advance(self, ms: int) -> None:
        """Time passes by itself."""

    def heal(self) -> None:
        while self._frozen:
            os.kill(self._frozen.pop(), signal.SIGCONT)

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
        os.kill(leader["pid"], signal.SIGSTOP)
        self._use(followers)

    def _leader_seen_by(self, node: Fields) -> int | None:
        self._use([node])
        leader = self.ask("GET", "cluster")[1].get("leader")
        return int(leader["id"]) if leader else None

    def _use(self, nodes: list[Fields]) -> None:
        self.http, self.rpc = [node["http"] for node in nodes], [node["rpc"] for node in nodes]
