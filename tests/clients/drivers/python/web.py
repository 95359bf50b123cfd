"""The application of the step ``serve``, on each framework."""

import asyncio
import base64
import contextlib
import functools
import gzip
import json
import logging
import socket
import tempfile
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from typing import IO, Any

import protocol
from protocol import Fields

import tenure
from tenure import asgi, wsgi
from tenure.idempotency import Options, Reply

Gate = Callable[[Fields, tuple[tenure.Held, ...], Fields], Any]
METHODS = ["GET", "POST", "PUT", "PATCH", "DELETE"]
COPIED = {"x-request-id": "x-request-id", "origin": "access-control-allow-origin"}
"""The fields of a request that the outer middleware copies to its response."""

logging.getLogger("werkzeug").setLevel(logging.ERROR)
urlpatterns: list[Any] = []
"""Django has one configuration for a process. Its view finds the handler in the request."""


def field(request: Any, name: str) -> Any:
    """A header field in an ASGI scope or a WSGI environ."""
    if "wsgi.input" in request:
        return request.get(f"HTTP_{name.upper().replace('-', '_')}")
    return next((text.decode() for of, text in request["headers"] if of == name.encode()), None)


def principal(request: Any) -> Any:
    return json.loads(field(request, "x-principal") or "null")


def outer_fields(request: Any) -> list[tuple[str, str]]:
    return [(to, field(request, name)) for name, to in COPIED.items() if field(request, name)]


def options(step: Fields) -> Options:
    def throw(*_: object) -> None:
        raise protocol.Thrown("the hook has failed")

    def strip(reply: Reply) -> Reply:
        fields = [(name, value) for name, value in reply.fields if name.lower() != "x-secret"]
        return Reply(reply.status, fields, reply.body.replace(b"secret", b"******"))

    hooks: Fields = {
        "store": lambda reply: b"again" not in reply.body,
        "strip": strip,
        "refusal": lambda problem: ("application/json", json.dumps({"refused": problem["code"]})),
        "fingerprint": lambda request, _: field(request, "x-fingerprint"),
    }
    chosen: Fields = {
        name: hooks[name] if how == "on" else throw for name, how in step.get("hooks", {}).items()
    }
    chosen |= {name: step[name] for name in ("header", "running_limit") if name in step}
    given = protocol.arguments(step, "lease_ms", "wait_ms", "on_error", "return_early")
    return Options(**given, **chosen)


class Handler:
    """What a view does, on any framework. With asyncio, its gates are awaited."""

    def __init__(self, step: Fields, gate: Gate) -> None:
        self.compresses = bool(step.get("compress"))
        self._step, self._gate = step, gate

    def __call__(self, method: str, target: str, body: bytes) -> Any:
        leases = tenure.current_leases()
        line = {"method": method, "target": target, "body": base64.b64encode(body).decode()}
        line["may_have_run"] = protocol.began(leases)["may_have_run"]
        return self._gate(self._step, leases, line)

    def parts(self, how: Fields) -> Iterator[bytes]:
        for number, chunk in enumerate(chunks(how)):
            yield chunk
            if number == 0 and how.get("send") == "stream":
                self._gate(self._step, (), {"in": "stream"})

    async def aparts(self, how: Fields) -> AsyncIterator[bytes]:
        for number, chunk in enumerate(chunks(how)):
            yield chunk
            if number == 0 and how.get("send") == "stream":
                await self._gate(self._step, (), {"in": "stream"})


def chunks(how: Fields) -> list[bytes]:
    return [base64.b64decode(chunk) for chunk in how.get("chunks", [])]


def is_stream(how: Fields) -> bool:
    return len(chunks(how)) > 1 or how.get("send") == "stream"


def file_of(how: Fields) -> IO[bytes]:
    """A file with the body. Closing it deletes it."""
    file = tempfile.NamedTemporaryFile(suffix=".txt")  # noqa: SIM115 - the response closes it
    file.write(b"".join(chunks(how)))
    file.seek(0)
    return file


def target_of(scope: Any) -> str:
    return str(
        scope["raw_path"] + b"?" * bool(scope["query_string"]) + scope["query_string"], "ascii"
    )


def on_flask() -> Any:
    import flask

    app = flask.Flask(__name__)

    @app.route("/<path:_>", methods=METHODS)
    def view(_: str) -> flask.Response:
        request, handle = flask.request, flask.request.environ["handle"]
        how = handle(request.method, request.environ["RAW_URI"], request.get_data())
        if how.get("send") == "file":
            return flask.send_file(file_of(how), "text/plain")
        body = handle.parts(how) if is_stream(how) else b"".join(chunks(how))
        return flask.Response(body, how["status"], [tuple(one) for one in how.get("headers", [])])

    @app.after_request
    def compress(response: flask.Response) -> flask.Response:
        """Flask has no compression of its own. Its extensions use this hook."""
        is_wanted = flask.request.accept_encodings["gzip"] and not response.is_streamed
        if is_wanted and flask.request.environ["handle"].compresses:
            response.set_data(gzip.compress(response.get_data()))
            response.content_encoding = "gzip"
        return response

    return app


async def reporting(parts: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Behind ``@app.middleware("http")``, a failed stream without a length looks complete."""
    try:
        async for part in parts:
            yield part
    except Exception:
        for lease in tenure.current_leases():
            lease.response_failed()
        raise


def on_fastapi(has_middleware: bool) -> Any:
    import fastapi
    from fastapi.responses import FileResponse, StreamingResponse
    from starlette.background import BackgroundTask

    async def view(request: fastapi.Request) -> fastapi.Response:
        handle = request.scope["handle"]
        how = await handle(request.method, target_of(request.scope), await request.body())
        head = how["status"], dict(how.get("headers", []))
        if how.get("send") == "file":
            file = file_of(how)
            return FileResponse(file.name, background=BackgroundTask(file.close))
        if is_stream(how):
            parts = handle.aparts(how)
            if has_middleware and "content-length" not in map(str.lower, head[1]):
                parts = reporting(parts)
            return StreamingResponse(parts, *head)
        return fastapi.Response(b"".join(chunks(how)), *head)

    app = fastapi.FastAPI()
    app.add_route("/{path:path}", view, METHODS)
    if has_middleware:
        app.middleware("http")(lambda request, call_next: call_next(request))
    return app


def on_django(is_async: bool) -> Any:
    from django.core.asgi import get_asgi_application
    from django.core.wsgi import get_wsgi_application
    from django.http import FileResponse, HttpResponse, StreamingHttpResponse
    from django.middleware.gzip import GZipMiddleware
    from django.urls import re_path

    def respond(how: Fields, parts: Iterable[bytes] | AsyncIterator[bytes]) -> Any:
        head = {"status": how["status"], "headers": dict(how.get("headers", []))}
        if how.get("send") == "file":
            return FileResponse(file_of(how))
        if is_stream(how):
            return StreamingHttpResponse(parts, **head)
        return HttpResponse(b"".join(chunks(how)), **head)

    def compressed(request: Any, handle: Handler, response: Any) -> Any:
        return GZipMiddleware(lambda _: response)(request) if handle.compresses else response

    def view(request: Any) -> Any:
        # Django itself reads no body without a length.
        stream, environ = request.environ["wsgi.input"], request.environ
        body = stream.read() if environ.get("wsgi.input_terminated") else request.body
        handle = environ["handle"]
        how = handle(request.method, environ["RAW_URI"], body)
        return compressed(request, handle, respond(how, handle.parts(how)))

    async def async_view(request: Any) -> Any:
        handle = request.scope["handle"]
        how = await handle(request.method, target_of(request.scope), request.body)
        return compressed(request, handle, respond(how, handle.aparts(how)))

    protocol.configure_django()
    urlpatterns.append(re_path("", async_view if is_async else view))
    return get_asgi_application() if is_async else get_wsgi_application()


@functools.cache
def application(framework: str) -> Any:
    if framework.startswith("django"):
        return on_django(framework == "django-asgi")
    return on_flask() if framework == "flask" else on_fastapi(framework == "fastapi-http")


@contextlib.contextmanager
def serve_wsgi(step: Fields, client: tenure.Client, gate: Gate) -> Iterator[int]:
    from werkzeug.serving import make_server

    app = application(step["framework"])
    if not step.get("bare"):
        app = wsgi.Idempotency(app, client, step["service"], principal, options(step))
    running: set[object] = set()
    changed = threading.Condition()

    def outer(environ: wsgi.Environ, start: wsgi.Start) -> Any:
        def started(status: str, fields: list[tuple[str, str]], *more: Any) -> Any:
            fields += outer_fields(environ)
            return start(status, fields, *more)

        environ["handle"] = Handler(step, gate)
        running.add(started)
        try:
            return app(environ, started)
        finally:
            with changed:
                running.remove(started)
                changed.notify_all()

    with make_server("127.0.0.1", 0, outer, threaded=True) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server.port
        server.shutdown()
        with changed:
            changed.wait_for(lambda: not running)


@contextlib.asynccontextmanager
async def serve_asgi(
    step: Fields, client: tenure.AsyncClient, gate: Callable[..., Awaitable[Fields]]
) -> AsyncIterator[int]:
    import uvicorn

    app = application(step["framework"])
    guarded = asgi.Idempotency(app, client, step["service"], principal, options(step))
    served: Any = app if step.get("bare") else guarded
    if step.get("compress") and step["framework"].startswith("fastapi"):
        from starlette.middleware.gzip import GZipMiddleware

        served = GZipMiddleware(served)

    async def outer(scope: asgi.Scope, receive: asgi.Receive, send: asgi.Send) -> None:
        async def sent(message: asgi.Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] += [(a.encode(), b.encode()) for a, b in outer_fields(scope)]
            await send(message)

        scope["handle"] = Handler(step, gate)
        await served(scope, receive, sent)

    # Its own main loop would take over the signals, and polls ten times a second.
    server = uvicorn.Server(uvicorn.Config(outer, log_config=None, lifespan="off"))
    server.config.load()
    server.lifespan = server.config.lifespan_class(server.config)
    listener = socket.create_server(("127.0.0.1", 0))
    await server.startup([listener])
    yield listener.getsockname()[1]
    await guarded.drain()
    for listening in server.servers:
        listening.close()
    for connection in list(server.server_state.connections):
        connection.shutdown()
    await asyncio.sleep(0)
