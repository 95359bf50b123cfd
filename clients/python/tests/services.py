"""The same service on each framework, behind a real server, and a client that sends any request."""

import asyncio
import contextlib
import http.client
import socket
import threading
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import fastapi
import flask
import uvicorn
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, StreamingHttpResponse
from django.urls import re_path
from fastapi.responses import StreamingResponse
from werkzeug.serving import make_server

from cluster import PATIENCE
from tenure import AsyncClient, Client, asgi, wsgi
from tenure.idempotency import ANONYMOUS, Options, Principal

METHODS = ["POST", "PUT", "PATCH"]


@dataclass
class Handled:
    """What a handler answers. The body is a text, or the parts of a stream."""

    status: int
    body: str | bytes | Iterable[str]
    headers: Sequence[tuple[str, str]] = ()


Handler = Callable[[bytes], Handled]


def on_fastapi(handler: Handler) -> Any:
    app = fastapi.FastAPI()

    @app.api_route("/{path:path}", methods=METHODS)
    async def view(request: fastapi.Request) -> fastapi.Response:
        handled = await asyncio.to_thread(handler, await request.body())
        if isinstance(handled.body, (str, bytes)):
            return fastapi.Response(handled.body, handled.status, dict(handled.headers))
        return StreamingResponse(handled.body, handled.status, dict(handled.headers))

    return app


def on_flask(handler: Handler) -> Any:
    app = flask.Flask(__name__)

    @app.route("/<path:path>", methods=METHODS)
    def view(path: str) -> flask.Response:
        handled = handler(flask.request.get_data())
        return flask.Response(handled.body, handled.status, dict(handled.headers))

    return app


def django_view(request: Any) -> Any:
    handled = settings.HANDLER(request.body)

    async def parts() -> AsyncIterator[str]:
        for part in handled.body:
            yield part

    head = {"status": handled.status, "headers": dict(handled.headers)}
    if isinstance(handled.body, (str, bytes)):
        return HttpResponse(handled.body, **head)
    return StreamingHttpResponse(parts() if hasattr(request, "scope") else handled.body, **head)


urlpatterns = [re_path("", django_view)]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], LOGGING_CONFIG=None)


def on_django(handler: Handler, make: Callable[[], Any]) -> Any:
    settings.HANDLER = handler
    return make()


ASGI: dict[str, Callable[[Handler], Any]] = {
    "fastapi": on_fastapi,
    "django-asgi": lambda handler: on_django(handler, get_asgi_application),
}
WSGI: dict[str, Callable[[Handler], Any]] = {
    "flask": on_flask,
    "django-wsgi": lambda handler: on_django(handler, get_wsgi_application),
}


def principal(account: str | None) -> Principal:
    return ANONYMOUS if account == "anonymous" else account


@contextlib.contextmanager
def serve_asgi(app: Any, client: AsyncClient, name: str, options: Options) -> Iterator[Service]:
    async def account(scope: asgi.Scope) -> Principal:
        return principal(fastapi.Request(scope).headers.get("x-account"))

    if isinstance(app, fastapi.FastAPI):
        app.add_middleware(asgi.Idempotency, client, name, account, options)
    else:
        app = asgi.Idempotency(app, client, name, account, options)
    server = uvicorn.Server(uvicorn.Config(app, log_config=None))

    async def run() -> None:
        async with client:
            await server.serve([listener])

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=asyncio.run, args=[run()], daemon=True)
        thread.start()
        try:
            yield Service(listener.getsockname()[1])
        finally:
            server.should_exit = True
            thread.join(PATIENCE)
            assert not thread.is_alive(), "a request hangs"


@contextlib.contextmanager
def serve_wsgi(app: Any, client: Client, name: str, options: Options) -> Iterator[Service]:
    app = wsgi.Idempotency(
        app, client, name, lambda it: principal(it.get("HTTP_X_ACCOUNT")), options
    )
    with client, make_server("127.0.0.1", 0, app, threaded=True) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield Service(server.port)
        finally:
            server.shutdown()


@dataclass
class Answered:
    status: int
    headers: http.client.HTTPMessage
    body: str


@dataclass
class Service:
    """A service on loopback."""

    port: int

    def send(
        self,
        method: str = "POST",
        path: str = "/payments",
        keys: Sequence[str] = ('"k"',),
        account: str | None = "ada",
        body: str = "500",
        chunked: bool = False,
        headers: Sequence[tuple[str, str]] = (),
        anonymous: bool = False,
    ) -> http.client.HTTPConnection:
        """Sends a request. By default it is always the same one, with the same key."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)
        has_host = any(name == "host" for name, _ in headers)
        connection.putrequest(method, path, skip_host=has_host, skip_accept_encoding=True)
        for name, value in headers:
            connection.putheader(name, value)
        for key in keys:
            connection.putheader("Idempotency-Key", key)
        if account is not None or anonymous:
            connection.putheader("X-Account", "anonymous" if anonymous else str(account))
        if chunked:
            connection.putheader("Transfer-Encoding", "chunked")
        else:
            connection.putheader("Content-Length", str(len(body)))
        # A server may refuse a request, and hang up, before its body has come.
        with contextlib.suppress(ConnectionError):
            connection.endheaders(body.encode(), encode_chunked=chunked)
        return connection

    def ask(self, **request: Any) -> Answered:
        return read(self.send(**request))


def read(connection: http.client.HTTPConnection) -> Answered:
    with contextlib.closing(connection), connection.getresponse() as response:
        return Answered(response.status, response.headers, response.read().decode("latin-1"))
