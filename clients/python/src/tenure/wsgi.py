"""``Idempotency-Key`` for Flask, Django and any other WSGI application: a request runs once, and
its retries get the same response. The README says what each answer means.
"""

from __future__ import annotations

import contextlib
import io
import threading
import time
from collections.abc import Iterable, Iterator
from http.client import responses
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
from tenure.threads.client import Client
from tenure.threads.lease import Lease

__all__ = ["Idempotency", "Options"]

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
        principal: Callable[[Environ], str | None],
        options: Options | None = None,
    ) -> None:
        if not isinstance(client, Client):
            raise TypeError("a WSGI application needs a tenure.Client")
        self._app = app
        self._client = client
        self._principal = principal
        self._gate = Gate(service, options or Options())

    def __call__(self, environ: Environ, start: Start) -> Iterable[bytes]:
        gate, options = self._gate, self._gate.options
        method, field = environ["REQUEST_METHOD"], environ.get("HTTP_IDEMPOTENCY_KEY")
        if not gate.covers(method, field):
            return self._app(environ, start)
        try:
            key, scope = gate.key(field), gate.scope(self._principal(environ))
            fingerprint = fingerprint_of(method, _target(environ), self._read(environ))
            lease = self._client.lease(
                scope,
                key,
                lease=options.lease,
                ttl=options.ttl,
                wait=options.wait,
                fingerprint=fingerprint,
            )
        except (Problem, TenureError) as error:
            return _answer(start, answer_to(error))
        outer = current.set(lease)
        try:
            return self._run(lease, environ, start)
        finally:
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

    def _run(self, lease: Lease, environ: Environ, start: Start) -> Iterable[bytes]:
        response = _Response(self._gate.options)
        with contextlib.ExitStack() as unsent, contextlib.ExitStack() as holding:
            unsent.callback(response.close)
            holding.enter_context(lease)
            try:
                response.gather(self._app, environ)
            except Exception:
                if not response.is_stored:
                    raise
                log.exception("%s: a response broke off", lease.scope)
                _record(lease, mark(response.status, "body-broken"), holding)
                return _answer(start, Problem("response_broken").reply)
            except BaseException:
                # The handler was cut off at any point, for example by the timeout of its worker.
                lease.keep()
                raise
            if response.is_stored:
                lease.keep()
                reply = Reply(response.status, response.fields, bytes(response.body))
                response.fields += _record(lease, self._gate.payload(reply), holding)
            start(response.line, response.fields)
            # From here on, the server closes the response.
            unsent.pop_all()
        return response


class _Response:
    """The response of a handler. Its beginning is held back until it is recorded."""

    def __init__(self, options: Options) -> None:
        self.line = ""
        self.status = 0
        self.fields: Fields = []
        self.body = bytearray()
        self.is_stored = False
        self._options = options
        self._is_gathered = False
        self._returned: Iterable[bytes] = ()
        self._rest: Iterator[bytes] = iter(())

    def gather(self, app: App, environ: Environ) -> None:
        """Runs the handler, and reads as much of its response as may be stored."""
        self._returned = app(environ, self._start)
        self._rest = iter(self._returned)
        for part in self._rest:
            self.body += part
            if len(self.body) > (self._options.response_limit if self.is_stored else 0):
                break
        if not self.line:
            raise RuntimeError("the application has started no response")
        self._is_gathered = True

    def _start(self, status: str, headers: Fields, exc_info: Any = None) -> Callable[[bytes], None]:
        # PEP 3333: an error may replace a response only until its first byte.
        if exc_info is not None and (self.body or self._is_gathered):
            raise exc_info[1]
        self.line, self.status, self.fields = status, int(status[:3]), list(headers)
        self.is_stored = self._options.stores(self.status)
        return self.body.extend

    def __iter__(self) -> Iterator[bytes]:
        yield bytes(self.body)
        # `yield from` would close the rest a second time.
        for part in self._rest:  # noqa: UP028
            yield part

    def close(self) -> None:
        if hasattr(self._returned, "close"):
            self._returned.close()


def _record(lease: Lease, payload: Payload, holding: contextlib.ExitStack) -> Fields:
    """Returns the header fields that tell if the response is not recorded by now."""
    try:
        lease.complete(payload)
    except TenureError as error:
        if may_pass(lease.scope, error):
            # The thread is no daemon, so that a process does not end before its responses are safe.
            given = (lease, payload, holding.pop_all())
            threading.Thread(target=_go_on, args=given, name="tenure-record", daemon=False).start()
        return [NOT_RECORDED]
    return []


def _go_on(lease: Lease, payload: Payload, holding: contextlib.ExitStack) -> None:
    until = time.monotonic() + RECORD_WITHIN
    with holding:
        while (left := until - time.monotonic()) > 0:
            time.sleep(PAUSE)
            try:
                lease.complete(payload, timeout=left)
            except TenureError as error:
                if may_pass(lease.scope, error):
                    continue
            return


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
