"""``Idempotency-Key`` for Flask, Django and any other WSGI application: a request runs once, and
its retries get the same response. See docs/use/middleware.md.
"""

import contextlib
import io
import weakref
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from http.client import responses
from typing import Any
from urllib.parse import quote

from tenure._internal.idempotency import frameworks
from tenure._internal.idempotency.finality import declared_length, is_truncated, retry_cause
from tenure._internal.idempotency.problem import Problem
from tenure._internal.idempotency.request_guard import RequestGuard
from tenure._internal.lease import joining
from tenure._internal.lease.ending import Cause
from tenure._internal.lease.hold import Holding
from tenure.held import current
from tenure.idempotency import ANONYMOUS, Options, Principal
from tenure.idempotency.stored import Fields, Reply
from tenure.threads.client import Client
from tenure.threads.lease import Lease

__all__ = ["ANONYMOUS", "Idempotency", "Options", "Reply"]

Environ = dict[str, Any]
Start = Callable[..., Any]
App = Callable[[Environ, Start], Iterable[bytes]]


class Idempotency:
    """WSGI middleware that deduplicates POST and PATCH requests by their ``Idempotency-Key``
    header. The first request runs ``app``, and its response is stored. A retry gets the stored
    response without running ``app``, or 409 while the first request is still running. By default, a
    request without a key gets 400. A response that invites a retry, such as 5xx, 429, 408 or 401,
    is not stored, so the retry runs the handler again, as it does after a crash. Under the manual
    takeover policy, such a retry may need an operator first.

    ``service`` is a name that separates this application's keys from those of others. ``principal``
    returns the ID of the user who sent a request, or None, which by default gets 403. Each user has
    their own keys. The function must authenticate the request, or read what an outer middleware has
    set, because a replay never reaches ``app``.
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
        self._gate = RequestGuard(client, service, options or Options())
        self._header = _variable(self._gate.options.header)

    def __call__(self, environ: Environ, start: Start) -> Iterable[bytes]:
        guard, field = self._gate, environ.get(self._header)
        if not self._covers(environ):
            return self._app(environ, start)
        try:
            guard.check_key_early(field)
        except Problem as problem:
            return _answer(start, guard.refusal(problem))
        principal = self._principal(environ)
        try:
            passes = guard.lets_pass(principal, partial(_header, environ))
        except Problem as problem:
            return _answer(start, guard.refusal(problem))
        if passes:
            return self._app(environ, start)
        return self._serve(self._app, environ, start, principal, self._take_body)

    def _covers(self, environ: Environ) -> bool:
        guard, method, field = self._gate, environ["REQUEST_METHOD"], environ.get(self._header)
        return guard.covers(method, field) and not guard.excludes(_target(environ))

    def _serve(
        self,
        app: App,
        environ: Environ,
        start: Start,
        principal: Principal,
        read: Callable[[Environ], bytes],
        *,
        is_paused: bool = False,
        template: str | None = None,
    ) -> Iterable[bytes]:
        guard, method = self._gate, environ["REQUEST_METHOD"]
        with guard.watch(lambda: _headers(environ)) as watch:
            watch.route(template)
            try:
                key, scope = guard.key(environ.get(self._header)), guard.scope(principal)
                body, kind = read(environ), environ.get("CONTENT_TYPE")
                identity = guard.identity(environ, method, _target(environ), kind, body)
                caller = guard.caller(partial(_header, environ), method, template)
                admitting = guard.admit(scope, key, identity, caller)
                watch.wait(key)
                admitted = self._client._connections().drive(admitting)
                watch.acquired(admitted)
            except Problem as problem:
                return _answer(start, guard.refusal(problem))
            if isinstance(admitted, Reply):
                return _answer(start, admitted)
            # A hook may have read the body.
            environ["wsgi.input"] = io.BytesIO(body)
            lease = Lease(admitted, self._client._connections)
            outer = current.set((lease,))
            try:
                lease._enter()
                frameworks.listen(environ, admitted)
                return _Response(guard, self._client, admitted, is_paused).run(app, environ, start)
            except BaseException:
                guard.leave(admitted, Cause.CUT_OFF)
                raise
            finally:
                current.reset(outer)

    def drain(self) -> None:
        """Prepares for a shutdown: blocks until the handlers of deduplicated requests have finished
        and tried to store their responses, and then closes the client. Meanwhile, new requests that
        would be deduplicated get 503. After the call returns, they are served again. Do not call it
        from a handler, which would wait for itself."""
        with self._gate.draining():
            self._client._connections().drive(self._gate.idle())
            self._client.close()

    def _take_body(self, environ: Environ) -> bytes:
        return self._read(environ, bytearray())

    def _read(self, environ: Environ, body: bytearray) -> bytes:
        """Reads the body of a request, and puts it back for the application. After a refusal,
        ``body`` has what was read."""
        try:
            length = int(environ.get("CONTENT_LENGTH") or 0)
            self._gate.check_size(length)
            # Without this promise of the server, a read beyond the length may never return.
            has_end = environ.get("wsgi.input_terminated")
            most = self._gate.options.request_limit + 1 if has_end else length
            while len(body) < most and (part := environ["wsgi.input"].read(most - len(body))):
                body += part
        except OSError, ValueError:
            raise Problem("body_broken") from None
        if not 0 <= length <= len(body):
            raise Problem("body_broken")
        self._gate.check_size(len(body))
        environ["wsgi.input"], environ["CONTENT_LENGTH"] = io.BytesIO(body), str(len(body))
        return bytes(body)


class _Response:
    """The response of a handler. It is held back until it is recorded. Of one over the limit, only
    the end is."""

    def __init__(
        self, guard: RequestGuard, client: Client, holding: Holding, is_paused: bool
    ) -> None:
        """With ``is_paused``, nothing is stored before :meth:`resume`."""
        self._guard = guard
        self._connections = client._connections
        self._holding = holding
        self._line = ""
        self._fields: Fields = []
        self._body = bytearray()
        """What the handler has made, and the server has not taken."""
        self._size = 0
        self._length: int | None = None
        self._returned: Iterable[bytes] = ()
        self._rest: Iterator[bytes] = iter(())
        self._pending: Reply | None = None
        """The beginning of the response, until the lease has ended."""
        self._is_paused = is_paused
        self._delayed: Callable[[], Fields | Reply] = list
        self._is_close_due = False

    def run(self, app: App, environ: Environ, start: Start) -> Iterable[bytes]:
        """Runs the handler. Returns the body for the server."""
        with contextlib.ExitStack() as unsent:
            unsent.callback(self._close_body)
            try:
                has_ended = self._gather(app, environ)
            except BaseException as error:
                answer = self._fail(error)
                if answer is None:
                    raise
                return _answer(start, answer)
            if not self._line:
                self._fail(None)
                raise RuntimeError("the application has not called start_response")
            status = int(self._line[:3])
            self._length = declared_length(environ["REQUEST_METHOD"], status, self._fields)
            self._pending = Reply(status, self._fields, bytes(self._body))
            # An error response may be replaced, and the application must see that.
            is_error = retry_cause(self._pending) or joining.blocker(self._holding)
            self._is_paused &= not (is_error or self._holding.is_response_broken)
            verdict = self._end() if has_ended or self._has_its_length() else []
            if isinstance(verdict, Reply):
                return _answer(start, verdict)
            start(self._line, self._fields + verdict)
            # From here on, the server closes the response.
            unsent.pop_all()
        if self._pending is not None:
            self._guard.note("ran" if status < 500 else "failed")
            # An outer middleware may drop it instead.
            weakref.finalize(self, self._guard.leave, self._holding, Cause.UNSURE)
        return self

    def resume(self) -> Fields | Reply:
        """Stores the response if it has ended. Returns fields to add, or a replacement."""
        self._is_paused = False
        try:
            return self._delayed()
        finally:
            if self._is_close_due:
                self.close()

    def abandon(self) -> None:
        """Ends the lease without the response, because the application has failed after it."""
        if self._pending is not None:
            self._pending = None
            self._connections().drive(self._guard.end(self._holding, Cause.CUT_OFF))

    def _gather(self, app: App, environ: Environ) -> bool:
        """Reads the response to its end or beyond the limit. Returns whether it has ended."""
        self._returned = app(environ, self._start)
        self._rest = iter(self._returned)
        is_lazy = not isinstance(self._returned, (list, tuple))
        for part in self._rest:
            self._write(part)
            if is_lazy and self._size > self._guard.options.response_limit:
                return False
        return True

    def _start(self, status: str, headers: Fields, exc_info: Any = None) -> Callable[[bytes], None]:
        # PEP 3333: an error may replace a response only until its first byte.
        if exc_info is not None and self._size:
            raise exc_info[1]
        self._line, self._fields = status, list(headers)
        return self._write

    def _write(self, part: bytes) -> None:
        self._body += part
        self._size += len(part)

    def _has_its_length(self) -> bool:
        return self._length is not None and self._size >= self._length

    def _end(self) -> Fields | Reply:
        """Ends the lease at the end of the body."""
        if is_truncated(self._size, self._length, self._fields):
            return self._fail(None) or []
        return self._conclude()

    def _conclude(self) -> Fields | Reply:
        if self._is_paused:
            self._delayed = self._conclude
            return []
        reply, self._pending = self._pending, None
        if reply is None:
            return []
        return self._connections().drive(self._guard.conclude(self._holding, reply))

    def _fail(self, error: BaseException | None) -> Reply | None:
        self._pending = None
        call = self._guard.fail(self._holding, error, has_head=bool(self._line))
        return self._connections().drive(call)

    def __iter__(self) -> Iterator[bytes]:
        yield self._taken()
        try:
            for part in self._rest:
                self._write(part)
                if self._has_its_length():
                    self._conclude()
                yield self._taken()
        except GeneratorExit:
            raise
        except BaseException as error:
            if self._pending is not None:
                self._fail(error)
            raise
        self._end()
        # The handler may also write after its last part.
        if self._body:
            yield self._taken()

    def _taken(self) -> bytes:
        taken = bytes(self._body)
        self._body.clear()
        return taken

    def close(self) -> None:
        # A middleware that buffers the body closes it before the pause ends.
        if self._is_paused:
            self._is_close_due = True
            return
        try:
            # If the client has stopped a large response, that must not make its request run again.
            self._conclude()
        finally:
            self._close_body()

    def _close_body(self) -> None:
        try:
            if hasattr(self._returned, "close"):
                self._returned.close()
        finally:
            self._guard.close(self._holding)


def _variable(header: str) -> str:
    return "HTTP_" + header.upper().replace("-", "_")


def _header(environ: Environ, name: str) -> str | None:
    return environ.get(_variable(name))


def _headers(environ: Environ) -> dict[str, str]:
    names = (name for name in environ if name.startswith("HTTP_"))
    return {name[5:].lower().replace("_", "-"): environ[name] for name in names}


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
