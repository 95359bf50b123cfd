"""``Idempotency-Key`` for Flask, Django and any other WSGI application: a request runs once, and
its retries get the same response. The README says what each answer means.
"""

from __future__ import annotations

import contextlib
import io
from collections.abc import Iterable, Iterator
from http.client import responses
from typing import Any, Callable
from urllib.parse import quote

from tenure.ending import Cause, cause_of
from tenure.held import current
from tenure.holding import Holding
from tenure.idempotency import Options, Principal
from tenure.idempotency.gate import Gate, log
from tenure.idempotency.problem import Problem
from tenure.idempotency.stored import Fields, Reply
from tenure.threads.client import Client
from tenure.threads.lease import Lease

__all__ = ["Idempotency", "Options", "Reply"]

Environ = dict[str, Any]
Start = Callable[..., Any]
App = Callable[[Environ, Start], Iterable[bytes]]


class Idempotency:
    """The middleware. ``service`` becomes part of the records' scopes.

    ``principal`` gives the sender of a request, or None. It must authenticate the request, or use
    what an outer middleware has left in it: a replay never reaches ``app``.
    """

    def __init__(
        self,
        app: App,
        client: Client,
        service: str,
        principal: Callable[[Environ], Principal],
        options: Options | None = None,
    ) -> None:
        if not isinstance(client, Client):
            raise TypeError("a WSGI application needs a tenure.Client")
        self._app = app
        self._client = client
        self._principal = principal
        self._gate = Gate(client, service, options or Options())

    def __call__(self, environ: Environ, start: Start) -> Iterable[bytes]:
        gate = self._gate
        method, field = environ["REQUEST_METHOD"], environ.get("HTTP_IDEMPOTENCY_KEY")
        if not gate.covers(method, field):
            return self._app(environ, start)
        try:
            key, scope = gate.key(field), gate.scope(self._principal(environ))
            body, kind = self._read(environ), environ.get("CONTENT_TYPE")
            identity = gate.identity(environ, method, _target(environ), kind, body)
            admitting = gate.admit(scope, key, identity, environ.get("HTTP_ACCEPT_ENCODING"))
            admitted = self._client._connections().drive(admitting)
        except Problem as problem:
            return _answer(start, gate.refusal(problem))
        if isinstance(admitted, Reply):
            return _answer(start, admitted)
        # A hook may have read the body.
        environ["wsgi.input"] = io.BytesIO(body)
        lease = Lease._of(admitted, self._client._connections)
        outer = current.set((lease,))
        try:
            lease._enter()
            return self._run(admitted, environ, start)
        finally:
            admitted.leave(Cause.CUT_OFF)
            current.reset(outer)

    def _read(self, environ: Environ) -> bytes:
        """Reads the body of a request, and puts it back for the application."""
        body = bytearray()
        try:
            length = int(environ.get("CONTENT_LENGTH") or 0)
            self._gate.check_size(length)
            # Without this promise of the server, a read beyond the length may never return.
            has_end = environ.get("wsgi.input_terminated")
            most = self._gate.options.request_limit + 1 if has_end else length
            while len(body) < most and (part := environ["wsgi.input"].read(most - len(body))):
                body += part
        except (OSError, ValueError):
            raise Problem("body_broken") from None
        if not 0 <= length <= len(body):
            raise Problem("body_broken")
        self._gate.check_size(len(body))
        environ["wsgi.input"], environ["CONTENT_LENGTH"] = io.BytesIO(body), str(len(body))
        return bytes(body)

    def _run(self, holding: Holding, environ: Environ, start: Start) -> Iterable[bytes]:
        gate, drive = self._gate, self._client._connections().drive
        response = _Response()
        with contextlib.ExitStack() as unsent:
            unsent.callback(response.close)
            try:
                response.gather(self._app, environ, gate.options.response_limit)
            except BaseException as error:
                if not (response.line and gate.is_stored(response.status)):
                    drive(holding.end(cause_of(error)))
                    raise
                reply = drive(gate.broke_off(holding, response.status))
                if not isinstance(error, Exception):
                    raise
                log.exception("%s: a response broke off", holding.scope)
                return _answer(start, reply)
            reply = Reply(response.status, response.fields, bytes(response.body))
            start(response.line, response.fields + drive(gate.conclude(holding, reply)))
            # From here on, the server closes the response.
            unsent.pop_all()
        return response


class _Response:
    """The response of a handler. Its beginning is held back until it is recorded."""

    def __init__(self) -> None:
        self.line = ""
        self.status = 0
        self.fields: Fields = []
        self.body = bytearray()
        """What the handler has made, and the server has not taken."""
        self._is_gathered = False
        self._returned: Iterable[bytes] = ()
        self._rest: Iterator[bytes] = iter(())

    def gather(self, app: App, environ: Environ, limit: int) -> None:
        """Runs the handler, and reads its response to the end or beyond the limit."""
        self._returned = app(environ, self._start)
        self._rest = iter(self._returned)
        for part in self._rest:
            self.body += part
            if len(self.body) > limit:
                break
        if not self.line:
            raise RuntimeError("the application has started no response")
        self._is_gathered = True

    def _start(self, status: str, headers: Fields, exc_info: Any = None) -> Callable[[bytes], None]:
        # PEP 3333: an error may replace a response only until its first byte.
        if exc_info is not None and (self.body or self._is_gathered):
            raise exc_info[1]
        self.line, self.status, self.fields = status, int(status[:3]), list(headers)
        return self.body.extend

    def __iter__(self) -> Iterator[bytes]:
        yield self._taken()
        # The handler may also write while it makes a part.
        for part in self._rest:
            yield self._taken() + part
        if self.body:
            yield self._taken()

    def _taken(self) -> bytes:
        taken = bytes(self.body)
        self.body.clear()
        return taken

    def close(self) -> None:
        if hasattr(self._returned, "close"):
            self._returned.close()


def _target(environ: Environ) -> bytes:
    """The path with its query. Most servers tell it as it was received, but WSGI does not."""
    target: str = environ.get("RAW_URI") or environ.get("REQUEST_URI") or ""
    if not target:
        path = environ.get("SCRIPT_NAME", "") + environ.get("PATH_INFO", "")
        query = environ.get("QUERY_STRING")
        target = quote(path, "/:@!$&'()*+,;=", "latin-1") + (f"?{query}" if query else "")
    return target.encode("latin-1")


def _answer(start: Start, reply: Reply) -> list[bytes]:
    start(f"{reply.status} {responses.get(reply.status, 'Unknown')}", reply.fields_with_length())
    return [reply.body]
