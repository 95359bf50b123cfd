"""A cluster of `tenure dev` with three nodes, which tests can kill and restart."""

import json
import os
import signal
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

PATIENCE = 20.0
"""How many seconds a test waits for a condition."""


def find_binary() -> str:
    """The path of the server under test: $TENURE_BIN, or the binary that cargo has built."""
    root = Path(__file__).parents[3]
    target = Path(os.environ.get("CARGO_TARGET_DIR", root / "target"))
    binary = Path(os.environ.get("TENURE_BIN", target / "release" / "tenure"))
    assert binary.is_file(), f"{binary} is missing: build it, or set TENURE_BIN"
    return str(binary)


def wait_for[T](condition: Callable[[], T], what: str) -> T:
    """Waits until ``condition`` returns something true, and returns that. The pause only saves CPU
    time."""
    until = time.monotonic() + PATIENCE
    while time.monotonic() < until:
        found = condition()
        if found:
            return found
        time.sleep(0.005)
    raise AssertionError(f"not within {PATIENCE} s: {what}")


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        # The nodes set this option, too. Old connections to a port then do not block it.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


class Cluster:
    """A cluster that runs as long as its ``with`` block. Nodes are counted from 1. ``flags`` are
    those of `tenure dev`, and ``settings`` the variables of its nodes."""

    def __init__(self, binary: str, folder: Path, *flags: str, **settings: str) -> None:
        self.binary = binary
        self.folder = folder
        self.flags = flags
        self.env = {**os.environ, **settings}
        self.restarted: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Cluster:
        command = [self.binary, "dev", "-o", "json", "--base-port", "0"]
        command += ["--data-dir", str(self.folder / "data"), *self.flags]
        self.log = (self.folder / "dev.log").open("wb")
        self.dev = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=self.log, env=self.env)
        assert self.dev.stdout is not None
        line = self.dev.stdout.readline()
        assert line, (self.folder / "dev.log").read_text()
        self.ready = json.loads(line)
        self.nodes: dict[int, dict[str, Any]] = {node["id"]: node for node in self.ready["nodes"]}
        self.endpoints = [node["http"] for node in self.nodes.values()]
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.restarted.values():
            node.kill()
            node.wait()
        self.dev.send_signal(signal.SIGINT)
        self.dev.wait(PATIENCE)
        assert self.dev.stdout is not None
        self.dev.stdout.close()
        self.log.close()

    def status(self, node: int) -> dict[str, Any] | None:
        url = f"http://{self.nodes[node]['http']}/v1/cluster"
        try:
            with urllib.request.urlopen(url, timeout=1) as answer:
                status: dict[str, Any] = json.load(answer)
                return status
        except urllib.error.HTTPError as error:
            error.close()
            return None
        except OSError:
            return None

    def waiters(self) -> int:
        """Number of requests that wait at the leader. A follower also counts what it forwards."""
        counts = []
        for endpoint in self.endpoints:
            with urllib.request.urlopen(f"http://{endpoint}/metrics", timeout=5) as answer:
                lines = answer.read().decode().splitlines()
            counts += [int(line.split()[1]) for line in lines if line.startswith("tenure_waiters ")]
        return max(counts)

    def leader(self) -> int:
        """Waits for a node that reports itself as the leader, and returns its number."""

        def find() -> int:
            for node in self.nodes:
                status = self.status(node)
                if status is not None and status["role"] == "leader":
                    return node
            return 0

        return wait_for(find, "a leader")

    def endpoint(self, node: int) -> str:
        endpoint: str = self.nodes[node]["http"]
        return endpoint

    def kill(self, node: int) -> None:
        """Kills a node with SIGKILL."""
        restarted = self.restarted.pop(node, None)
        if restarted is not None:
            restarted.kill()
            restarted.wait()
        else:
            os.kill(self.nodes[node]["pid"], signal.SIGKILL)

    def spawn(self, node: int) -> None:
        """Starts a killed node with its command from the ready line."""
        is_down = "the killed node's port is free"
        wait_for(lambda: is_free(int(self.endpoint(node).rsplit(":", 1)[1])), is_down)
        command = self.nodes[node]["command"]
        self.restarted[node] = subprocess.Popen(
            command, stdout=self.log, stderr=self.log, env=self.env
        )

    def restart(self, node: int) -> None:
        """Starts a killed node, and waits until it is ready."""
        self.spawn(node)
        url = f"http://{self.endpoint(node)}/readyz"

        def is_ready() -> bool:
            try:
                with urllib.request.urlopen(url, timeout=1) as answer:
                    return bool(answer.status == 200)
            except urllib.error.HTTPError as error:
                error.close()
                return False
            except OSError:
                return False

        wait_for(is_ready, f"node {node} is ready")
