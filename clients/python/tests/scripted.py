"""A node without sockets. It answers requests as the test decides."""

from __future__ import annotations

import asyncio
import json
from typing import Any, Callable

from tenure import AsyncClient, Client
from tenure.call import Call, Event, Failed, Greet, Send
from tenure.http1 import Response
from tenure.tasks.connections import Background
from tenure.threads.connections import Cancel

AT = {"index": 7, "slot": 0, "term": 2, "now_ms": 1000}

ACQUIRED = {
    "outcome": "acquired",
    "token": 7,
    "lease_until_ms": 2000,
    "ttl_until_ms": 9000,
    "resumed": True,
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

LOST = Failed(True, "the connection was cut")
UNSENT = Failed(False, "refused")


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
        }
        self.sends: list[Send] = []

    def client(self, **settings: Any) -> Client:
        client = Client("a:1", holder="test", **settings)
        driver: Any = _Threads(self)
        client._connections = driver
        return client

    def async_client(self, **settings: Any) -> AsyncClient:
        client = AsyncClient("a:1", holder="test", **settings)
        driver: Any = _Tasks(self)
        client._connections = driver
        return client

    def count(self, path: str) -> int:
        """Number of requests to ``path`` so far."""
        return sum(send.path == path for send in self.sends)

    def answer(self, send: Send) -> Event:
        self.sends.append(send)
        return self.answers[send.path]()


class _Threads:
    def __init__(self, node: Node) -> None:
        self._node = node

    def drive(self, call: Call[Any], cancel: Cancel | None = None) -> Any:
        event: Event = None
        try:
            while True:
                step = call.send(event)
                event = None
                assert not isinstance(step, Greet)
                if isinstance(step, Send):
                    event = self._node.answer(step)
                else:
                    (cancel or Cancel()).pause(step.seconds)
        except StopIteration as done:
            return done.value


class _Tasks:
    def __init__(self, node: Node) -> None:
        self._node = node
        self.background = Background()
        self.closed = False

    async def close(self) -> None:
        try:
            await self.background.ended()
        finally:
            self.closed = True
        await asyncio.sleep(0)

    async def drive(self, call: Call[Any]) -> Any:
        event: Event = None
        try:
            while True:
                step = call.send(event)
                event = None
                assert not isinstance(step, Greet)
                if isinstance(step, Send):
                    event = self._node.answer(step)
                else:
                    await asyncio.sleep(step.seconds)
        except StopIteration as done:
            return done.value
