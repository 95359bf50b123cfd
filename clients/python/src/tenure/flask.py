"""``Idempotency-Key`` inside a Flask application, so that the principal can be ``current_user``."""

import contextlib
import io
from collections.abc import Callable, Iterable
from functools import partial
from itertools import chain
from typing import Any

import flask
from werkzeug.exceptions import HTTPException
from werkzeug.wsgi import ClosingIterator

from tenure import wsgi
from tenure._internal.idempotency import reports
from tenure._internal.idempotency.problem import Problem
from tenure._internal.idempotency.request_guard import NOT_RECORDED
from tenure.idempotency import ANONYMOUS, Options, Principal, Reply
from tenure.idempotency.stored import Fields
from tenure.threads.client import Client

__all__ = ["ANONYMOUS", "Idempotency", "Options"]

_BODY = "tenure.body"
_SLOT = "tenure.slot"


class Idempotency:
    """A Flask extension that deduplicates POST and PATCH requests by their ``Idempotency-Key``
    header. The first request runs the view, and its response is stored. A retry gets the stored
    response without running the view. By default, a request without a key gets 400. A response that
    invites a retry, such as 5xx, 429, 408 or 401, is not stored, so the retry runs the view again,
    as it does after a crash. Under the manual takeover policy, such a retry may need an operator
    first.

    Creating the extension installs it::

        Idempotency(app, client, "shop", lambda: current_user.get_id())

    ``service`` is a name that separates this application's keys from those of others. ``principal``
    returns the ID of the current user, or None, which by default gets 403. It runs after the
    ``before_request`` functions, and may use ``current_user``, ``session``, ``g`` and ``request``.

    ``before_request`` and ``after_request`` functions also run for a replay, and what they add to a
    response is not stored. The response is stored after the ``after_request`` and teardown
    functions, so they may commit: if one fails, a retry runs the view again.
    """

    def __init__(
        self,
        app: flask.Flask,
        client: Client,
        service: str,
        principal: Callable[[], Principal],
        options: Options | None = None,
    ) -> None:
        self._app, self._principal = app, principal
        self._wsgi_app, self._dispatch = app.wsgi_app, app.dispatch_request
        self._middleware = wsgi.Idempotency(app.wsgi_app, client, service, lambda _: None, options)
        vars(app).update(wsgi_app=self._serve, dispatch_request=self._dispatch_once)

    def drain(self) -> None:
        """Prepares for a shutdown: blocks until the views of deduplicated requests have finished
        and tried to store their responses, and then closes the client. Meanwhile, new requests that
        would be deduplicated get 503. After the call returns, they are served again. Do not call it
        from a view, which would wait for itself."""
        self._middleware.drain()

    def _serve(self, environ: wsgi.Environ, start: wsgi.Start) -> Iterable[bytes]:
        if not self._middleware._covers(environ):
            return self._wsgi_app(environ, start)
        self._keep_body(environ)
        slot = environ[_SLOT] = _Slot()
        try:
            body = slot.call(self._wsgi_app, environ, start)
        except BaseException:
            if slot.view is not None:
                slot.view.held.abandon()
                slot.view.held.resume()
            raise
        view, head = slot.view, slot.head
        if view is None:
            return body
        slot.view = None
        with contextlib.ExitStack() as unsent:
            unsent.callback(getattr(body, "close", bool))
            verdict = view.finish(int(head[0][:3]))
            if isinstance(verdict, Reply):
                return wsgi._answer(start, verdict)
            start(head[0], [*head[1], *verdict])
            unsent.pop_all()
        return body

    def _keep_body(self, environ: wsgi.Environ) -> None:
        """A ``before_request`` function, such as a CSRF check, may consume the body."""
        begun = bytearray()
        try:
            environ[_BODY] = self._middleware._read(environ, begun)
        except Problem as problem:
            # A request without a principal may still pass.
            environ[_BODY] = problem
            if begun:
                rest = environ["wsgi.input"]
                environ["wsgi.input"] = io.BufferedReader(_Resumed(begun, rest))

    def _dispatch_once(self, *args: Any) -> Any:
        middleware, environ = self._middleware, flask.request.environ
        # Flask's own 404, 405 or redirect comes without a view.
        if _BODY not in environ or flask.request.routing_exception is not None:
            return self._dispatch(*args)
        principal = self._principal()
        head: list[Any] = []

        def start(*given: Any) -> None:
            head.extend(given)

        try:
            passes = middleware._gate.lets_pass(principal, partial(wsgi._header, environ))
        except Problem as problem:
            [refusal] = wsgi._answer(start, middleware._gate.refusal(problem))
            return self._app.response_class(refusal, *head)
        if passes:
            return self._dispatch(*args)
        view, slot = _View(self._app, self._dispatch, args), environ[_SLOT]
        template = getattr(flask.request.url_rule, "rule", None)
        body = middleware._serve(
            view, environ, start, principal, _kept, is_paused=slot.is_open, template=template
        )
        if view.response is None or not isinstance(body, wsgi._Response):
            return self._app.response_class(b"".join(body), *head)
        view.held, slot.view = body, view
        if NOT_RECORDED in head[1]:
            view.response.headers.set(*NOT_RECORDED)
        if view.response.is_sequence:
            view.response.call_on_close(body.close)
        else:
            view.response.response = body
        return view.response


class _Slot:
    """Brings a view's response out to the extension, also through middleware that copies the
    environ."""

    def __init__(self) -> None:
        self.view: _View | None = None
        self.head: tuple[Any, ...] = ()
        self.is_open = True
        """Whether the extension still waits for a view."""

    def call(self, app: wsgi.App, environ: wsgi.Environ, start: wsgi.Start) -> Iterable[bytes]:
        """Runs the application until its response has a head. That of a view's response is held
        back, because the teardown may still fail."""

        def note(*head: Any) -> Any:
            self.head = head
            return None if self.is_open and self.view is not None else start(*head)

        try:
            body = app(environ, note)
            if self.head:
                return body
            # A middleware that is a generator calls Flask only now.
            parts = iter(body)
            first = next(filter(None, parts), b"")
            return ClosingIterator(chain([first], parts), getattr(body, "close", None))
        finally:
            self.is_open = False


class _View:
    """A view and its error handlers as a WSGI application. Its response object is kept, because
    ``after_request`` functions may depend on its class and its attributes."""

    held: wsgi._Response
    """The response as it is stored."""

    def __init__(self, app: flask.Flask, dispatch: Callable[..., Any], args: Any) -> None:
        self._app: Any = app
        self._dispatch, self._args = dispatch, args
        self.response: Any = None
        self._status = 0
        self._has_raised = False
        self._environ: wsgi.Environ = {}

    def __call__(self, environ: wsgi.Environ, start: wsgi.Start) -> Iterable[bytes]:
        try:
            returned = self._dispatch(*self._args)
        except Exception as error:  # noqa: BLE001 - Flask raises it again if it has no handler
            if not _is_response(error):
                reports.report_error(environ, error)
            returned = self._app.handle_user_exception(*self._args, error)
        response = self.response = self._app.make_response(returned)
        self._status, self._has_raised = response.status_code, _has_raised(environ)
        self._environ = environ
        start(response.status, response.headers.to_wsgi_list())
        if response.is_sequence:
            return list(response.iter_encoded())
        parts = response.iter_encoded()
        return ClosingIterator(parts, getattr(response.response, "close", None))

    def finish(self, status: int) -> Fields | Reply:
        """Stores the view's response, unless the application has since turned it into an error.
        ``status`` is that of the application's final response."""
        # The error handler for 500 may respond with any status.
        has_failed = _has_raised(self._environ) and not self._has_raised
        if has_failed or status // 100 > max(3, self._status // 100):
            self.held.abandon()
        return self.held.resume()


def _has_raised(environ: wsgi.Environ) -> bool:
    return any(holding.has_raised for holding in reports.listeners(environ))


def _is_response(error: Exception) -> bool:
    """Whether it is a redirect, or comes from ``abort(response)``."""
    return isinstance(error, HTTPException) and (error.code or 0) < 400


class _Resumed(io.RawIOBase):
    """A stream whose beginning was read already."""

    def __init__(self, begun: bytearray, rest: Any) -> None:
        self._begun, self._rest = io.BytesIO(begun), rest

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        part = self._begun.read(len(buffer)) or self._rest.read(len(buffer))
        buffer[: len(part)] = part
        return len(part)


def _kept(environ: wsgi.Environ) -> bytes:
    body: bytes | Problem = environ[_BODY]
    if isinstance(body, Problem):
        raise body
    return body
