"""``Idempotency-Key`` for Starlette, FastAPI, Django and any other ASGI application on asyncio: a
request runs once, and its retries get the same response. The README says what each answer means.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Coroutine, Iterator, MutableMapping
from typing import Any, Callable
from urllib.parse import quote

from tenure.ending import Cause, cause_of
from tenure.held import current
from tenure.holding import Holding
from tenure.idempotency import Options, Principal
from tenure.idempotency.gate import Gate, log
from tenure.idempotency.problem import Problem
from tenure.idempotency.stored import Fields, Reply
from tenure.steps import Call
from tenure.tasks.client import AsyncClient
from tenure.tasks.lease import AsyncLease

__all__ = ["Idempotency", "Options", "Reply"]

Scope = MutableMapping[str, Any]
"""What ASGI calls a scope: the head of a request. It is not the scope of a record."""
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]

_KEY = b"idempotency-key"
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
        principal: Callable[[Scope], Awaitable[Principal] | Principal],
        options: Options | None = None,
    ) -> None:
        if not isinstance(client, AsyncClient):
            raise TypeError("an ASGI application needs a tenure.AsyncClient")
        self._app = app
        self._client = client
        self._principal = principal
        self._gate = Gate(client, service, options or Options())
        self._background = _Background()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self._app(scope, lambda: self._lifespan(receive), send)
        elif scope["type"] == "http" and self._gate.covers(scope["method"], _field(scope, _KEY)):
            # Some servers cancel a request whose client has gone. Its handler must go on.
            await _attend(self._background.start(self._serve(scope, receive, send)))
        else:
            await self._app(scope, receive, send)

    async def drain(self) -> None:
        """Waits until the running handlers have ended and are recorded. The end of the
        application's lifespan does this by itself."""
        await self._background.ended()
        await self._client.aclose()

    async def _lifespan(self, receive: Receive) -> Message:
        message = await receive()
        if message["type"] == "lifespan.shutdown":
            await self.drain()
        return message

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        gate, gone = self._gate, None
        try:
            key, found = gate.key(_field(scope, _KEY)), self._principal(scope)
            name = gate.scope(await found if inspect.isawaitable(found) else found)
            body, kind = await self._read(receive), next(_fields(scope, b"content-type"), None)
            identity = gate.identity(scope, scope["method"], _target(scope), kind, body)
            # After the body, a server has nothing to tell but that the client has gone.
            gone = asyncio.ensure_future(receive())
            admitting = gate.admit(name, key, identity, _field(scope, b"accept-encoding"))
            admitted = await self._admitted(admitting, gone)
            if isinstance(admitted, Reply):
                await _answer(send, admitted)
            else:
                running = _Running(gate, self._client, self._background, admitted, body, gone, send)
                await running.run(self._app, scope)
        except Problem as problem:
            await _answer(send, gate.refusal(problem))
        finally:
            if gone is not None:
                gone.cancel()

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

    async def _admitted(
        self, admitting: Call[Holding | Reply], gone: asyncio.Future[Message]
    ) -> Holding | Reply:
        """Acquires the record, unless the client hangs up first."""
        drive = self._client._connections().drive

        async def admit() -> Holding | Reply:
            admitted = await drive(admitting)
            if _has_gone(gone) and isinstance(admitted, Holding):
                await drive(admitted.end(Cause.NOT_BEGUN))
                raise Problem("store_unreachable")
            return admitted

        # Only a wait is worth a task that can be cut off.
        if not self._gate.options.wait:
            return await admit()
        waiting = asyncio.ensure_future(admit())
        gone.add_done_callback(lambda _: _has_gone(gone) and waiting.cancel())
        try:
            return await waiting
        except asyncio.CancelledError:
            if not _has_gone(gone):
                raise
            raise Problem("store_unreachable") from None


class _Background:
    """Work that goes on when its caller is cancelled."""

    def __init__(self) -> None:
        # An event loop has only weak references to its tasks.
        self._tasks: set[asyncio.Task[None]] = set()

    def start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._end)
        return task

    async def ended(self) -> None:
        """Waits until all of this work in the current event loop has ended."""
        here = asyncio.get_running_loop()
        while tasks := {task for task in self._tasks if task.get_loop() is here}:
            await asyncio.wait(tasks)

    def _end(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            # Otherwise asyncio reports it as never retrieved if the caller is gone.
            task.exception()


async def _attend(task: asyncio.Task[None]) -> None:
    """Waits for work in the background. A cancellation ends only the wait."""
    await asyncio.wait({task})
    task.result()


class _Running:
    """A request that holds its record. Its response is held back until it is recorded."""

    def __init__(
        self,
        gate: Gate,
        client: AsyncClient,
        background: _Background,
        holding: Holding,
        body: bytes,
        gone: asyncio.Future[Message],
        send: Send,
    ) -> None:
        self._gate = gate
        self._drive = client._connections().drive
        self._background = background
        self._holding = holding
        self._lease = AsyncLease._of(holding, client._connections)
        self._unread: list[Message] = [{"type": "http.request", "body": body, "more_body": False}]
        self._gone = gone
        self._send = send
        self._head: tuple[int, Fields] | None = None
        self._body = bytearray()
        self._deciding: asyncio.Task[None] | None = None
        self._opened = asyncio.Event()

    async def run(self, app: App, scope: Scope) -> None:
        offered = scope.get("extensions") or {}
        scope["extensions"] = {name: one for name, one in offered.items() if name not in _UNSEEN}
        current.set((self._lease,))
        self._lease._enter()
        try:
            await app(scope, self._receive, self._take)
        except GeneratorExit:
            raise
        except BaseException as error:
            if not await self._conclude(cause_of(error)) or not isinstance(error, Exception):
                raise
            log.exception("%s: a response broke off", self._lease.scope)
        else:
            await self._conclude(Cause.FAILED)
        finally:
            self._holding.leave(Cause.UNSURE)

    async def _conclude(self, cause: Cause) -> bool:
        """Ends the lease if no whole response has. Returns whether an answer took its place."""
        if self._deciding is not None:
            await asyncio.wait([self._deciding])
            return False
        if self._head is None or not self._gate.is_stored(self._head[0]):
            await self._drive(self._holding.end(cause))
            return False
        reply = await self._drive(self._gate.broke_off(self._holding, self._head[0]))
        await _answer(self._send, reply)
        return True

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
        elif self._head is None:
            given = message.get("headers") or ()
            fields = [(str(name, "latin-1"), str(value, "latin-1")) for name, value in given]
            self._head = message["status"], fields
        else:
            self._body += message.get("body", b"")
            has_more = message.get("more_body", False)
            if not has_more or len(self._body) > self._gate.options.response_limit:
                # The application may cancel its own send, after a timeout of its own.
                reply = Reply(*self._head, bytes(self._body))
                self._deciding = self._background.start(self._open(reply, has_more))
                await _attend(self._deciding)

    async def _open(self, reply: Reply, has_more: bool) -> None:
        marks = await self._drive(self._gate.conclude(self._holding, reply))
        try:
            await self._send(_start(reply.status, reply.fields + marks))
            await self._send(
                {"type": "http.response.body", "body": reply.body, "more_body": has_more}
            )
        finally:
            self._opened.set()


def _has_gone(gone: asyncio.Future[Message]) -> bool:
    has_message = gone.done() and not gone.cancelled() and gone.exception() is None
    return has_message and gone.result()["type"] == "http.disconnect"


def _fields(scope: Scope, wanted: bytes) -> Iterator[str]:
    return (value.decode("latin-1") for name, value in scope["headers"] if name.lower() == wanted)


def _field(scope: Scope, name: bytes) -> str | None:
    values = list(_fields(scope, name))
    return ",".join(values) if values else None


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
