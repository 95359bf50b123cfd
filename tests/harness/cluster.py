"""A cluster for tests, reached through its HTTP API and through no client."""

import http.client
import json
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any
from urllib.parse import quote
from urllib.request import urlopen

from harness import waiting
from tenure import testing

Fields = dict[str, Any]


class Cluster:
    variables: Mapping[str, str] = MappingProxyType({})
    """What its clients need in their environment."""
    is_spent = False
    """Whether the next trial needs a new cluster."""
    launcher: tuple[str, ...] = ()
    """The command that starts its clients, if they need one."""

    def __init__(self, binary: str, nodes: int = 1) -> None:
        # While time stands still, only an abandon can leave a lease with no time left.
        self._dev = testing.Cluster(nodes=nodes, manual_time=nodes == 1, binary=binary).__enter__()
        self.http, self.rpc = self._dev.endpoints, self._dev.rpc_endpoints

    def stop(self) -> None:
        self._dev.__exit__()

    def _connect(self) -> tuple[http.client.HTTPConnection, dict[str, str]]:
        """A connection to the first node, and the headers that its requests need."""
        return http.client.HTTPConnection(self.http[0], timeout=waiting.PATIENCE), {}

    def ask(self, method: str, path: str, body: Any = None) -> tuple[int, Fields]:
        connection, login = self._connect()
        try:
            text = None if body is None else json.dumps(body)
            headers = {"Content-Type": "application/json", **login}
            connection.request(method, f"/v1/{path}", text, headers)
            answer = connection.getresponse()
            return answer.status, json.loads(answer.read() or "{}")
        finally:
            connection.close()

    def must(self, method: str, path: str, body: Any = None) -> Fields:
        status, answer = self.ask(method, path, body)
        assert status < 300, f"{method} /v1/{path}: {answer}"
        return answer

    def post(self, path: str, body: Fields) -> Fields:
        return self.must("POST", path, body)

    def get(self, scope: str, key: str) -> Fields | None:
        status, record = self.ask("GET", f"scopes/{quote(scope, '')}/keys/{quote(key, '')}")
        assert status in (200, 404), record
        return record if status == 200 else None

    def records(self, scope: str) -> list[Fields]:
        found: list[Fields] = []
        token = ""
        while True:
            page = self.must("GET", f"scopes/{quote(scope, '')}/keys?page_size=1000{token}")
            found += page["records"]
            if not page.get("next_page_token"):
                return found
            token = f"&page_token={quote(page['next_page_token'], '')}"

    def advance(self, ms: int) -> None:
        self.post("test/clock", {"advance_ms": ms})

    def fired(self, fault: int) -> int:
        armed = self.must("GET", "test/faults")["faults"]
        return sum(one["fired"] for one in armed if one["id"] == fault)

    def waiters(self) -> int:
        with urlopen(f"http://{self.http[0]}/metrics", timeout=waiting.PATIENCE) as answer:
            return int(answer.read().split(b"\ntenure_waiters ")[1].split()[0])

    def heal(self) -> None:
        self.must("DELETE", "test/faults")
