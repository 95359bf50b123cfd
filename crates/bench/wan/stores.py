"""Clusters of Tenure and of etcd with one node in each region, and a client beside each node."""

import base64
import contextlib
import http.client
import json
import socket
import subprocess
import tempfile
import time

REGIONS = ("eu", "us", "ap")


def until(what, look, limit=60.0):
    """Returns the seconds until `look` is true."""
    began = time.monotonic()
    while time.monotonic() < began + limit:
        with contextlib.suppress(OSError, KeyError, http.client.HTTPException):
            if look():
                return time.monotonic() - began
        time.sleep(0.02)
    raise TimeoutError(f"not within {limit:.0f} s: {what}")


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


class Store(contextlib.ExitStack):
    """Runs within a `with` block. The leader is in eu when the block begins."""

    def __init__(self, program, links):
        super().__init__()
        self.program, self.links, self.nodes = program, links, {}
        self.http = {region: f"127.0.0.1:{free_port()}" for region in REGIONS}
        self.bound = {region: free_port() for region in REGIONS}
        self.peer = {at: f"127.0.0.1:{links.proxy(at, port)}" for at, port in self.bound.items()}
        self._clients = {at: http.client.HTTPConnection(self.http[at], timeout=15) for at in REGIONS}

    def __enter__(self):
        with contextlib.ExitStack() as started:
            folder = started.enter_context(tempfile.TemporaryDirectory())
            for region in REGIONS:
                command = [self.program, *self.flags(region), f"--data-dir={folder}/{region}"]
                node = started.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
                started.callback(node.kill)
                self.nodes[region], self.links.pids[region] = node, node.pid
            until(f"{self.program} leads in eu", self.lead_in_eu)
            self.push(started.pop_all())
        return self

    def ask(self, region, path, body=None):
        client = self._clients[region]
        try:
            method, data = ("GET", None) if body is None else ("POST", json.dumps(body).encode())
            client.request(method, path, data)
            return json.load(client.getresponse())
        except Exception:
            client.close()
            raise


class Tenure(Store):
    def __init__(self, program, links, profile):
        super().__init__(program, links)
        self.profile = profile

    def flags(self, region):
        first = [f"{id}={self.http[at]},{self.peer[at]}" for id, at in enumerate(REGIONS, 1)]
        return [
            *("server", f"--id={REGIONS.index(region) + 1}", f"--http={self.http[region]}"),
            *(f"--rpc={self.peer[region]}", f"--bind-rpc=127.0.0.1:{self.bound[region]}"),
            *(f"--region={region}", f"--profile={self.profile}"),
            *(f"--bootstrap={node}" for node in first),
        ]

    def lead_in_eu(self):
        self.ask("eu", "/v1/cluster/transfer", {"to": 1})
        return self.acquire("eu", "start")["at"]["via"] == "leader"

    def acquire(self, region, key, **more):
        return self.ask(region, "/v1/acquire", {"scope": "wan", "key": key, **more})

    def complete(self, key, token):
        self.ask("eu", "/v1/complete", {"scope": "wan", "key": key, "token": token})

    def store(self, key):
        self.complete(key, self.acquire("eu", key)["token"])

    def first_attempt(self, region, key):
        return self.acquire(region, key)["outcome"] == "acquired"

    def duplicate(self, region, key):
        """True only if no frame has left the region for the answer, or the leader is there."""
        answer = self.acquire(region, key)
        return answer["outcome"] == "replay" and answer["at"]["via"] != "forwarded"


class Etcd(Store):
    def flags(self, region):
        first = ",".join(f"{at}=http://{self.peer[at]}" for at in REGIONS)
        return [
            *(f"--name={region}", f"--initial-cluster={first}"),
            f"--listen-client-urls=http://{self.http[region]}",
            f"--advertise-client-urls=http://{self.http[region]}",
            f"--listen-peer-urls=http://127.0.0.1:{self.bound[region]}",
            f"--initial-advertise-peer-urls=http://{self.peer[region]}",
            *("--heartbeat-interval=150", "--election-timeout=1500"),
        ]

    def lead_in_eu(self):
        status = self.ask("eu", "/v3/maintenance/status", {})
        eu = status["header"]["member_id"]
        for region in REGIONS[1:]:
            self.ask(region, "/v3/maintenance/transfer-leadership", {"targetID": eu})
        return status["leader"] == eu

    def store(self, key):
        self.first_attempt("eu", key)

    def first_attempt(self, region, key):
        key = base64.b64encode(key.encode()).decode()
        absent = {"key": key, "target": "CREATE", "createRevision": 0}
        txn = {"compare": [absent], "success": [{"requestPut": {"key": key, "value": key}}]}
        return self.ask(region, "/v3/kv/txn", txn)["succeeded"]

    def duplicate(self, region, key):
        """A linearizable get."""
        key = base64.b64encode(key.encode()).decode()
        return "kvs" in self.ask(region, "/v3/kv/range", {"key": key})
