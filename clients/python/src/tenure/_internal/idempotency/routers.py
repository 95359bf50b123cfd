"""Watches the routers of Starlette, whose errors an application's middleware can hide.

Starlette has no hook inside that middleware, which may run the router in another task.
ExceptionMiddleware is always the innermost one.
"""

import functools
import sys
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

from tenure._internal.idempotency import reports
from tenure._internal.lease.hold import Holding

Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Message, Receive, Send], Awaitable[None]]

WRAP_SEND = "tenure.wrap_send"
"""The key of a scope's function that wraps the router's ``send``."""


@functools.cache
def follow() -> None:
    innermost = sys.modules["starlette.middleware.exceptions"].ExceptionMiddleware
    call = innermost.__call__

    @functools.wraps(call)
    async def following(self: object, scope: Message, receive: Receive, send: Send) -> None:
        if (wrap := scope.get(WRAP_SEND)) is not None:
            send = wrap(send)
        if holdings := reports.listeners(scope):
            await _Router(holdings, receive, send).run(functools.partial(call, self), scope)
        else:
            await call(self, scope, receive, send)

    innermost.__call__ = following


class _Router:
    """One run of a router. Starlette sends the response of an exception handler from inside its
    ``except`` clause, so ``sys.exc_info`` has the error."""

    def __init__(self, holdings: list[Holding], receive: Receive, send: Send) -> None:
        self._holdings, self._outer_receive, self._outer_send = holdings, receive, send
        self._outer_error = sys.exc_info()[1]
        self._receiving_in: BaseException | None = None
        self._has_begun = self._owes_body = False

    async def run(self, app: App, scope: Message) -> None:
        # A middleware may run the router again after an error.
        for holding in self._holdings:
            holding.note_error(has_raised=False, is_obstacle=False)
        try:
            await app(scope, self._receive, self._send)
        except Exception as error:
            if not self._has_begun:
                self._report(error)
            elif self._owes_body:
                # BaseHTTPMiddleware ends such a stream as if it were whole.
                for holding in self._holdings:
                    holding.break_response()
            raise

    def _report(self, error: BaseException | None) -> None:
        if error is not None and error is not self._outer_error:
            for holding in self._holdings:
                reports.note_error(holding, error)

    async def _receive(self) -> Message:
        # A stream is sent from another task, while this one waits for a disconnect.
        self._receiving_in = sys.exc_info()[1]
        try:
            return await self._outer_receive()
        finally:
            self._receiving_in = None

    async def _send(self, message: Message) -> None:
        is_head = message["type"] == "http.response.start"
        if is_head:
            self._has_begun = True
            self._report(sys.exc_info()[1] or self._receiving_in)
        # If the send itself fails, the client has gone, and the handler is not at fault.
        self._owes_body = False
        await self._outer_send(message)
        self._owes_body = is_head or bool(message.get("more_body"))
