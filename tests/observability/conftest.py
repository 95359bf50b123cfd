"""Real clusters, driven by the command line."""

import hashlib
import json
import os
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path
from urllib.request import urlopen

import pytest

from chromium import chromium
from harness import dev as dev_cluster
from harness.processes import Process
from harness.waiting import wait_for
from tenure import Client

ROOT = Path(__file__).parents[2]


def scope_of(service, principal):
    return f"{service}.{hashlib.sha256(principal.encode()).hexdigest()}"


class Dev:
    """A cluster of `tenure dev`. ``settings`` are those of its nodes."""

    def __init__(self, stack, folder, flags, settings):
        self.stack, self.folder = stack, folder
        binary, env = os.environ["TENURE_BIN"], os.environ | settings
        flags = [f"--data-dir={folder / 'data'}", *flags]
        cluster = dev_cluster.Dev(binary, *flags, env=env, log=folder / "dev.log")
        stack.enter_context(cluster)
        self.nodes, self.kill, self.restart = cluster.nodes, cluster.kill, cluster.restart
        self.env = env | {"PATH": f"{Path(binary).parent}:{os.environ['PATH']}"}
        ready = cluster.ready
        self.access = {name: ready[name] for name in ("ca", "credential_file") if name in ready}
        self.env |= {f"TENURE_{name.upper()}": file for name, file in self.access.items()}
        self.env["TENURE_ENDPOINTS"] = ",".join(node["http"] for node in self.nodes.values())
        self.client = self.client_of(*self.nodes)
        wait_for(lambda: self.run("list").returncode == 0, "the cluster answers")

    def start(self, *command, **more):
        """Starts a process that ends with the test."""
        options = {"env": self.env, "cwd": self.folder, **more}
        return self.stack.enter_context(Process(command, stop_signal=signal.SIGTERM, **options))

    def client_of(self, *nodes):
        endpoints = [self.nodes[node]["http"] for node in nodes]
        return self.stack.enter_context(Client(endpoints, follow_leader=False, **self.access))

    def run(self, *words, **variables):
        command, env = ["tenure", *words], self.env | variables
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=60)

    def json(self, *words, **variables):
        return json.loads(self.run("-o", "json", *words, **variables).stdout)

    def credential(self, role):
        return self.json("credential", "create", "--role", role)["credential"]

    def abandoned(self, scope, key, holder="worker-1"):
        """Makes a record whose lease has expired, and returns its token."""
        token = self.json("acquire", scope, key, "--holder", holder)["token"]
        assert self.run("abandon", scope, key, f"--token={token}").returncode == 0
        return token

    def roles(self):
        """The leader, and then the followers."""
        leader = wait_for(lambda: self.json("cluster", "status")["leader"], "a leader")["id"]
        return [leader, *(node for node in self.nodes if node != leader)]

    def url(self, node):
        return f"{'https' if self.access else 'http'}://{self.nodes[node]['http']}"

    def has_lease_index(self, node):
        with urlopen(self.url(node) + "/metrics") as answer:
            return b"tenure_leases_in_progress" in answer.read()

    def logs(self):
        return "".join(log.read_text() for log in (self.folder / "data").glob("*.log"))


@pytest.fixture
def dev(tmp_path):
    with ExitStack() as stack:
        yield lambda *flags, **settings: Dev(stack, tmp_path, flags, settings)


@pytest.fixture
def browser():
    with chromium() as browser:
        yield browser
