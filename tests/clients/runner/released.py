"""A node of the last release at cluster version 4, which has no abandon. It runs in real time."""

from __future__ import annotations

import os
import subprocess
import tempfile
from contextlib import ExitStack, suppress

from runner import judge
from runner.cluster import Cluster
from runner.judge import Failure, polls
from runner.ports import free_address


class Released(Cluster):
    def __init__(self, binary: str) -> None:
        http, rpc = free_address(), free_address()
        self.http, self.rpc = [http], [rpc]
        with ExitStack() as stack:
            data = stack.enter_context(tempfile.TemporaryDirectory())
            command = [binary, "server", "--pretend-version=4", "--log-level=error", "--id=1"]
            command += [f"--http={http}", f"--rpc={rpc}", f"--bootstrap=1={http},{rpc}"]
            # In 0.4.0, an idle tick can be the first entry, which leaves the cluster at version 1.
            command += [f"--data-dir={data}", "--idle-tick-ms=0"]
            node = stack.enter_context(subprocess.Popen(command, env={"PATH": os.environ["PATH"]}))
            stack.callback(node.kill)
            self._await_version()
            self._stack = stack.pop_all()

    def _await_version(self) -> None:
        for _ in polls(judge.START_UP):
            with suppress(OSError):
                if self.ask("GET", "cluster")[1].get("cluster_version") == 4:
                    return
        raise Failure("the released node has not reached cluster version 4")

    def stop(self) -> None:
        self._stack.close()

    def advance(self, ms: int) -> None:
        """Waits until the log shows that the time has passed."""
        until = self._now() + ms
        if not any(self._now() >= until for _ in polls()):
            raise Failure(f"{ms} ms have not passed")

    def _now(self) -> int:
        return int(self.post("purge", {})["at"]["now_ms"])

    def heal(self) -> None:
        """It has no faults."""
