"""``Idempotency-Key`` for Starlette, FastAPI, Django and any other ASGI application on asyncio: a
request runs once, and its retries get the same response. The README says what each answer means.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import time
from collections.abc import Awaitable, MutableMapping
from typing import Any, Callable
from urllib.parse import quote

from tenure.answers import Payload
from tenure.defaults import RECORD_WITHIN
from tenure.errors import TenureError
from tenure.held import current
from tenure.idempotency.gate import (
    NOT_RECORDED,
    PAUSE,
    Gate,
    Options,
    answer_to,
    fingerprint_of,
    log,
    may_pass,
)
from tenure.idempotency.problem import Problem
from tenure.idempotency.stored import Fields, Reply, mark
from tenure.tasks.client import AsyncClient
from tenure.tasks.connections import Background, attend
from tenure.tasks.lease import AsyncLease

__all__ = ["Idempotency", "Options"]

Scope = MutableMapping[str, Any]
"""What ASGI calls a scope: the head of a request. It is not the scope of a record."""
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]

_UNSEEN = ("http.response.pathsend", "http.response.zerocopysend", "http.response.trailers")
"""Extensions with which a part of a response would pass by the record."""


class Idempotency:
    """The middleware. ``service`` becomes part of the records' scopes.

    ``principal`` gives the sender of a request, or None. It must authenticate the request, or use
    what an outer middleware has left in it: a replay never reaches ``app``.
    """

    def __init__(
        self,
        app: App,
        client: AsyncClient,
        service: str,
        principal: Callable[[Scope], Awaitable[str | None] | str | None],
        options: Options | None = None,
    ) -> None:
        if not isinstance(client, AsyncClient):
            raise TypeError("an ASGI application needs a tenure.AsyncClient")
        self._app = app
        self._client = client
        self._principal = principal
        self._gate = Gate(service, options or Options())
        self._background = Background()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self._app(scope, lambda: self._lifespan(receive), send)
        elif scope["type"] == "http" and self._gate.covers(scope["method"], _key_field(scope)):
            # Some servers cancel a request whose client has gone. Its handler must go on.
            await attend(self._background.start(self._serve(scope, receive, send)))
        else:
            await self._app(scope, receive, send)

    async def drain(self) -> None:
        """Waits until the running handlers have ended and are recorded. The end of the
        application's lifespan does this by itself."""
        await self._background.ended()
        # A handler may have left its response to be recorded later.
        await self._background.ended()

    async def _lifespan(self, receive: Receive) -> Message:
        message = await receive()
        if message["type"] == "lifespan.shutdown":
            await self.drain()
        return message

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        with contextlib.ExitStack() as stack:
            try:
                name = await self._name(scope)
                body = await self._read(receive)
                # After the body, a server has nothing to tell but that the client has gone.
                gone = asyncio.ensure_future(receive())
                stack.callback(gone.cancel)
                fingerprint = fingerprint_of(scope["method"], _target(scope), body)
                lease = await self._acquire(*name, fingerprint, gone)
            except (Problem, TenureError) as error:
                await _answer(send, answer_to(error))
            else:
                running = _Running(self._gate, self._background, lease, body, gone, send)
                await running.run(self._app, scope)

    async def _name(self, scope: Scope) -> tuple[str, str]:
        key = self._gate.key(_key_field(scope))
        found = self._principal(scope)
        return self._gate.scope(await found if inspect.isawaitable(found) else found), key

    async def _read(self, receive: Receive) -> bytes:
        body = bytearray()
        while True:
            message = await receive()
            if message["type"] != "http.request":
                raise Problem("body_broken")
            body += message.get("body", b"")
            self._gate.check_size(len(body))
            if not message.get("more_body"):
                return bytes(body)

    async def _acquire(
        self, scope: str, key: str, fingerprint: str, gone: asyncio.Future[Message]
    ) -> AsyncLease:
        options = self._gate.options
        acquiring = asyncio.ensure_future(
            self._client.lease(
                scope,
                key,
                lease=options.lease,
                ttl=options.ttl,
                wait=options.wait,
                fingerprint=fingerprint,
            )
        )
        # An acquire that is cut off may leave the record held. Only a wait is worth that.
        if options.wait:
            either: list[asyncio.Future[Any]] = [acquiring, gone]
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            if not acquiring.done():
                acquiring.cancel()
                raise Problem("store_unreachable")
        return await acquiring


class _Running:
    """A request that holds its record. Its response is held back until it is recorded."""

    def __init__(
        self,
        gate: Gate,
        background: Background,
        lease: AsyncLease,
        body: bytes,
        gone: asyncio.Future[Message],
        send: Send,
    ) -> None:
        self._gate = gate
        self._background = background
        self._lease = lease
        self._unread: list[Message] = [{"type": "http.request", "body": body, "more_body": False}]
        self._gone = gone
        self._send = send
        self._holding = contextlib.AsyncExitStack()
        self._head: tuple[int, Fields] | None = None
        self._body = bytearray()
        self._deciding: asyncio.Task[None] | None = None
        self._opened = asyncio.Event()

    async def run(self, app: App, scope: Scope) -> None:
        offered = scope.get("extensions") or {}
        scope["extensions"] = {name: one for name, one in offered.items() if name not in _UNSEEN}
        async with self._holding:
            current.set(await self._holding.enter_async_context(self._lease))
            try:
                await app(scope, self._receive, self._take)
            except asyncio.CancelledError:
                # The handler was cut off at any point, or goes on in a thread.
                self._lease.keep()
                raise
            except Exception:
                if self._head is None or self._deciding is not None:
                    raise
                log.exception("%s: a response broke off", self._lease.scope)
            finally:
                if self._deciding is not None:
                    await asyncio.wait([self._deciding])
            if self._head is not None and self._deciding is None:
                await self._record(mark(self._head[0], "body-broken"))
                await _answer(self._send, Problem("response_broken").reply)

    async def _receive(self) -> Message:
        if self._unread:
            return self._unread.pop()
        # Django and Starlette cancel a handler as soon as they hear that its client has gone.
        await self._opened.wait()
        return await asyncio.shield(self._gone)

    async def _take(self, message: Message) -> None:
        kind = message["type"]
        if self._opened.is_set() or kind not in ("http.response.start", "http.response.body"):
            await self._send(message)
        elif self._deciding is not None or (self._head is None) != (kind == "http.response.start"):
            raise RuntimeError(f"{kind} is out of order")
        elif self._head is not None:
            self._body += message.get("body", b"")
            has_more = message.get("more_body", False)
            if not has_more or len(self._body) > self._gate.options.response_limit:
                # The application may cancel its own send, after a timeout of its own.
                reply = Reply(*self._head, bytes(self._body))
                self._deciding = self._background.start(self._open(reply, has_more))
                await attend(self._deciding)
        elif self._gate.options.stores(message["status"]):
            self._lease.keep()
            given = message.get("headers", ())
            fields = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in given]
            self._head = message["status"], fields
        else:
            await self._holding.aclose()
            self._opened.set()
            await self._send(message)

    async def _open(self, reply: Reply, has_more: bool) -> None:
        marks = await self._record(self._gate.payload(reply))
        try:
            await self._send(_start(reply.status, reply.fields + marks))
            await self._send(
                {"type": "http.response.body", "body": reply.body, "more_body": has_more}
            )
        finally:
            self._opened.set()

    async def _record(self, payload: Payload) -> Fields:
        """Returns the header fields that tell if the response is not recorded by now."""
        try:
            await self._lease.complete(payload)
        except TenureError as error:
            if may_pass(self._lease.scope, error):
                self._background.start(self._go_on(payload, self._holding.pop_all()))
            return [NOT_RECORDED]
        return []

    async def _go_on(self, payload: Payload, holding: contextlib.AsyncExitStack) -> None:
        until = time.monotonic() + RECORD_WITHIN
        async with holding:
            while (left := until - time.monotonic()) > 0:
                await asyncio.sleep(PAUSE)
                try:
                    await self._lease.complete(payload, timeout=left)
                except TenureError as error:
                    if may_pass(self._lease.scope, error):
                        continue
                return


def _key_field(scope: Scope) -> str | None:
    fields = [value for name, value in scope["headers"] if name.lower() == b"idempotency-key"]
    return b",".join(fields).decode("latin-1") if fields else None


def _target(scope: Scope) -> bytes:
    path: bytes = scope.get("raw_path") or quote(scope["path"]).encode()
    query: bytes = scope.get("query_string", b"")
    return path + b"?" + query if query else path


def _start(status: int, fields: Fields) -> Message:
    headers = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in fields]
    return {"type": "http.response.start", "status": status, "headers": headers}


async def _answer(send: Send, reply: Reply) -> None:
    await send(_start(reply.status, reply.fields_with_length()))
    await send({"type": "http.response.body", "body": reply.body})
