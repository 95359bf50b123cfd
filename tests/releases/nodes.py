"""Nodes of any build, as processes on loopback."""

from __future__ import annotations

import json
import socket
import subprocess
import time
from contextlib import ExitStack, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

PATIENCE = 60
"""Seconds until a cluster must serve."""


class Nodes(ExitStack):
    """Nodes with the data directories ``folder/1`` and so on. Leaving the block kills them."""

    def __init__(self, binary: str, folder: Path, count: int) -> None:
        super().__init__()
        self.binary, self.folder = binary, folder
        self.ids = range(1, count + 1)
        with ExitStack() as sockets:

            def free() -> str:
                bound = sockets.enter_context(socket.create_server(("127.0.0.1", 0)))
                return f"127.0.0.1:{bound.getsockname()[1]}"

            self.addresses = {node: (free(), free()) for node in self.ids}

    def flags(self, node: int) -> list[str]:
        """The id, addresses and directory of a node."""
        http, rpc = self.addresses[node]
        return [
            f"--id={node}",
            f"--http={http}",
            f"--rpc={rpc}",
            f"--data-dir={self.folder}/{node}",
        ]

    def start(self, members_as: str) -> None:
        """Starts all nodes, and waits for a leader. ``members_as`` is --bootstrap or --peer."""
        for node in self.ids:
            members = [
                f"{members_as}={member}={http},{rpc}"
                for member, (http, rpc) in self.addresses.items()
                if members_as == "--bootstrap" or member != node
            ]
            command = [self.binary, "server", "--log-level=error", *self.flags(node), *members]
            self.callback(self.enter_context(subprocess.Popen(command)).kill)
        for node in self.ids:
            self.until("/readyz", node=node)

    def send(self, path: str, body: object = None, node: int = 1) -> tuple[int, Any]:
        """The status and the JSON of the answer to a GET, or to a POST of ``body``."""
        connection = HTTPConnection(self.addresses[node][0], timeout=PATIENCE)
        try:
            if body is None:
                connection.request("GET", path)
            else:
                connection.request("POST", path, json.dumps(body))
            answer = connection.getresponse()
            is_json = "json" in answer.getheader("content-type", "")
            return answer.status, json.load(answer) if is_json else None
        finally:
            connection.close()

    def until(self, path: str, body: object = None, node: int = 1) -> Any:
        """Sends a request until it succeeds."""
        deadline, answer = time.monotonic() + PATIENCE, None
        while time.monotonic() < deadline:
            with suppress(ConnectionError):
                status, answer = self.send(path, body, node)
                if status == 200:
                    return answer
            time.sleep(0.05)
        raise TimeoutError(f"{path} on node {node}: {answer}")

    def run(self, *arguments: str | Path) -> None:
        """Runs a command of the binary against node 1."""
        command = [self.binary, *map(str, arguments), f"--endpoints={self.addresses[1][0]}"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
