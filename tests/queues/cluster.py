"""Three nodes of Tenure, as processes."""

import os

from processes import PATIENCE, Process, free_port
from tenure import Client


class Cluster:
    def __init__(self, folder):
        self._folder = folder
        self._nodes = {}
        self._addresses = {n: [f"127.0.0.1:{free_port()}" for _ in "ab"] for n in (1, 2, 3)}
        self.endpoints = ",".join(http for http, _ in self._addresses.values())
        self.client = Client(self.endpoints, timeout=PATIENCE, holder="a dead worker")

    def start(self, *flags):
        members = [f"--bootstrap={node}={','.join(at)}" for node, at in self._addresses.items()]
        for node, (http, rpc) in self._addresses.items():
            command = [os.environ["TENURE_BIN"], "server", f"--id={node}", f"--data-dir={node}"]
            command += [f"--http={http}", f"--rpc={rpc}", *members, *flags]
            self._nodes[node] = Process(command, self._folder, {})
        self.client.get("probe", "leader")

    def kill(self):
        while self._nodes:
            self._nodes.popitem()[1].kill()

    def kill_leader(self):
        self._nodes.pop(self.client.cluster().leader).kill()
