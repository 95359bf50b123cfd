"""Runs an ASGI application in the transaction of its request's receipt."""

from __future__ import annotations

import asyncio
import sys
from collections import UserDict
from collections.abc import Awaitable, MutableMapping
from typing import Any, Callable

from tenure.errors import ReceiptError
from tenure.idempotency.finality import require_whole
from tenure.idempotency.stored import Reply
from tenure.receipts.lifetime import after_response

Message = MutableMapping[str, Any]


class HeldBack:
    """An application whose response is held back until its transaction has ended. It waits in its
    last ``send`` meanwhile, so its background tasks run after the commit."""

    def __init__(self, body: bytes, limit: int, gone: asyncio.Future[Message]) -> None:
        self._unread: list[Message] = [{"type": "http.request", "body": body, "more_body": False}]
        self._limit, self._gone = limit, gone
        self._head: Message | None = None
        self._body = bytearray()
        self._has_responded: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._is_sent = asyncio.Event()
        self._task: asyncio.Future[None] | None = None
        self.has_raised = False
        """Whether Starlette has looked for an exception handler before the response began."""

    async def respond(self, app: Callable[..., Awaitable[None]], scope: Message) -> Reply:
        """Runs the application until its response is whole, or a success is over the limit."""
        watched = _WatchedScope(scope)
        watched.on_exception = self._note_exception
        self._task = task = asyncio.ensure_future(app(watched, self._receive, self._take))
        await asyncio.wait([task, self._has_responded], return_when=asyncio.FIRST_COMPLETED)
        # Outer middleware reads what the router has added.
        scope.update(watched)
        if not self._has_responded.done():
            task.result()
            raise ReceiptError("the application returned without a whole response")
        assert self._head is not None
        fields = [
            (text_of(name), text_of(value)) for name, value in self._head.get("headers") or ()
        ]
        reply = Reply(self._head["status"], fields, bytes(self._body))
        require_whole(scope["method"], reply, self._limit)
        return reply

    async def send(self, send: Callable[[Message], Awaitable[None]]) -> None:
        """Sends the response, and lets the application go on to its end."""
        assert self._head is not None
        assert self._task is not None
        try:
            await send(self._head)
            await send({"type": "http.response.body", "body": bytes(self._body)})
        finally:
            self._is_sent.set()
            await self._task

    async def stop(self) -> None:
        """Cancels an application whose response is not sent."""
        if self._task is not None and self._task.cancel():
            await asyncio.gather(self._task, return_exceptions=True)

    def _note_exception(self) -> None:
        # An HTTPException with a 3xx is a way to redirect.
        status = getattr(sys.exc_info()[1], "status_code", None)
        self.has_raised |= self._head is None and status not in range(200, 400)

    async def _receive(self) -> Message:
        if self._unread:
            return self._unread.pop()
        await self._is_sent.wait()
        return await asyncio.shield(self._gone)

    async def _take(self, message: Message) -> None:
        if message["type"] == "http.response.start":
            self._head = message
        elif message["type"] == "http.response.body" and not self._has_responded.done():
            if self._head is None:
                raise RuntimeError("http.response.body is out of order")
            self._body += message.get("body", b"")
            is_too_large = len(self._body) > self._limit and self._head["status"] < 300
            if is_too_large or not message.get("more_body"):
                self._has_responded.set_result(None)
                await self._is_sent.wait()
                after_response.set(True)


class _WatchedScope(dict[str, Any]):
    """Starlette has no hook for a handled exception, but passes its handlers through the scope."""

    on_exception: Callable[[], None]

    def __setitem__(self, name: str, value: Any) -> None:
        if name == "starlette.exception_handlers":
            value = tuple(_WatchedHandlers(handlers, self.on_exception) for handlers in value)
        super().__setitem__(name, value)


class _WatchedHandlers(UserDict[Any, Any]):
    def __init__(self, handlers: dict[Any, Any], on_lookup: Callable[[], None]) -> None:
        self.data, self._on_lookup = handlers, on_lookup

    def __contains__(self, key: object) -> bool:
        self._on_lookup()
        return key in self.data

    def __getitem__(self, key: object) -> Any:
        self._on_lookup()
        return self.data[key]


def text_of(given: bytes | str) -> str:
    """ASGI asks for header fields as bytes, but servers on h11 also take text."""
    return given if isinstance(given, str) else str(given, "latin-1")
