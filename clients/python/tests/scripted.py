"""A node without sockets. It answers requests as the test decides."""

import json
from collections.abc import Callable
from typing import Any

from tenure import AsyncClient, Client, clock
from tenure._internal.call import task_connections as tasks
from tenure._internal.call import thread_connections as threads
from tenure._internal.call.http1 import Response
from tenure._internal.call.steps import Event, NoAnswer, Send
from tenure.cluster import Cluster

AT = {"index": 7, "slot": 0, "term": 2, "now_ms": 1000}

ACQUIRED = {
    "outcome": "acquired",
    "token": 7,
    "lease_until_ms": 2000,
    "ttl_until_ms": 9000,
    "resumed": False,
    "took_over": None,
}
REPLAY = {"outcome": "replay", "token": 7, "payload": None, "completed_ms": 1, "expires_ms": 2}
COMPLETED = {"outcome": "already_complete", "token": 7, "completed_ms": 1, "expires_ms": 2}
RELEASED = {"outcome": "released"}
EXTENDED = {"outcome": "extended", "token": 7, "lease_until_ms": 2000}
IN_PROGRESS = {
    "code": "in_progress",
    "retry_after_ms": 1,
    "holder": "h",
    "token": 8,
    "fingerprint_differs": False,
}
TOO_LATE = {"code": "too_late"}
NOT_FINALIZED = {"code": "version_not_finalized", "outcome": "refused", "detail": "finalize it"}

LOST = NoAnswer(True, "the connection was cut")
UNSENT = NoAnswer(False, "refused")


def respond(status: int, body: dict[str, Any], **headers: str) -> Response:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return Response(status, named, json.dumps({**body, "at": AT}).encode(), True)


class Node:
    """Grants every request, unless ``answers`` has another answer for its path."""

    def __init__(self) -> None:
        self.answers: dict[str, Callable[[], Event]] = {
            "/v1/acquire": lambda: respond(200, ACQUIRED),
            "/v1/extend": lambda: respond(200, EXTENDED),
            "/v1/complete": lambda: respond(200, COMPLETED),
            "/v1/release": lambda: respond(200, RELEASED),
            "/v1/abandon": lambda: respond(200, {"outcome": "abandoned"}),
            "/v1/withdraw": lambda: respond(200, {"outcome": "withdrawn"}),
        }
        self.sends: list[Send] = []

    def client(self, endpoints: str = "a:1", **settings: Any) -> Client:
        client = Client(endpoints, holder="test", **{"record_within": 0, **settings})
        client._connect = lambda cluster: _Threads(cluster, self)
        client._keeper.connect = lambda cluster: _Tasks(cluster, self)
        return client

    def async_client(self, **settings: Any) -> AsyncClient:
        client = AsyncClient("a:1", holder="test", **{"record_within": 0, **settings})
        client._connect = client._keeper.connect = lambda cluster: _Tasks(cluster, self)
        return client

    def count(self, path: str) -> int:
        """Number of requests to ``path`` so far."""
        return sum(send.path == path for send in self.sends)

    def answer(self, send: Send) -> Event:
        self.sends.append(send)
        return self.answers[send.path]()


class _Threads(threads.Connections):
    def __init__(self, cluster: Cluster, node: Node) -> None:
        super().__init__(cluster)
        self._node = node

    def _send(self, sends: list[Send]) -> None:
        for send in sends:
            send.sent_at = clock.now()
            send.event = self._node.answer(send)


class _Tasks(tasks.Connections):
    def __init__(self, cluster: Cluster, node: Node) -> None:
        super().__init__(cluster)
        self._node = node

    def _enter(self, send: Send, is_lone: bool) -> None:
        send.sent_at = clock.now()
        send.event = self._node.answer(send)


def followers(client: Client) -> int:
    """How many calls wait for another call of their process."""
    return sum(len(run._followers) for run in client._connections().flights.copy().values())
