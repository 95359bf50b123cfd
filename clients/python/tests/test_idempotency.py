"""Tests of the middleware without a framework: what it stores, and what odd servers do to it."""

import asyncio
import contextlib
import io
import json
import sys
import threading
import uuid
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any
from wsgiref.util import setup_testing_defaults
from wsgiref.validate import validator

import fastapi
import flask
import pytest
from fastapi.responses import StreamingResponse

from cluster import wait_for
from scripted import Node
from tenure import InvalidArgument, Payload, Unsure, asgi, current_lease, wsgi
from tenure._internal.idempotency.caller import host_of
from tenure._internal.idempotency.identity import identity_of
from tenure._internal.idempotency.problem import Problem
from tenure._internal.idempotency.request_guard import PLACEHOLDER_PRINCIPALS, RequestGuard
from tenure.commands import PLACEHOLDER_KEYS
from tenure.idempotency import Options
from tenure.idempotency.stored import FIELDS_BYTES, Reply, read, write

TABLE = Path(__file__).parents[3] / "crates" / "idempotency" / "tests" / "cases.json"
WHOLE = {"http-response": "1", "status": "201", "fields": "x-a: caf\xe9\x85\nx-a: \n"}
TEXT = [("content-type", "text/plain")]


def test_fingerprints_and_payloads_are_those_of_the_rust_layer() -> None:
    for one in json.loads(TABLE.read_text())["fingerprints"]:
        identity = identity_of("POST", b"/payments", one["content_type"], one["body"].encode())
        assert identity[:2] == (one["fingerprint"], one["raw"])
    kept = [*TEXT, ("x-a", "caf\xe9\x85"), ("x-a", "")]
    dropped = [("Connection", "close, X-Hop"), ("x-hop", "1"), ("Date", "now"), ("x-secret", "s")]
    payload = write(Reply(201, kept + dropped, b"\xff"), ["X-Secret"])
    assert payload == Payload(b"\xff", "text/plain", WHOLE)
    assert read(payload) == Reply(201, kept, b"\xff")


def test_the_placeholders_are_those_of_all_languages() -> None:
    own = {"principals": list(PLACEHOLDER_PRINCIPALS), "keys": list(PLACEHOLDER_KEYS)}
    assert json.loads(TABLE.read_text())["placeholders"] == own
    guard = RequestGuard(Node().client(), "payments", Options())
    for principal in (0, uuid.UUID(int=0)):
        with pytest.raises(Problem, match="no_principal"):
            guard.scope(principal)


def test_the_longest_host_name_fits_beside_the_largest_fields() -> None:
    fields = [("x-a", "x" * (FIELDS_BYTES - len("x-a: \n")))]
    payload = write(Reply(201, fields, b""), [], host_of(lambda _: "a" * 300))
    assert read(payload) == Reply(201, fields, b"")
    assert sum(len(name + value) for name, value in payload.attributes.items()) <= 16 * 1024


def test_fields_that_no_record_takes_leave_a_mark() -> None:
    for value in ("x" * 16 * 1024, "a\nset-cookie: b", "\u0100"):
        assert read(write(Reply(201, [("x-a", value)], b""), [])) == 201


def test_what_was_written_by_others_is_not_read() -> None:
    for more in ({"http-response": "2"}, {"status": "99"}, {"fields": "a b: c\n"}, {"zip": "1"}):
        assert read(Payload(attributes={**WHOLE, **more})) is None


def test_wrong_options_are_refused_at_the_start() -> None:
    for options in (
        Options(methods="POST"),
        Options(response_limit=2 << 20),
        Options(ttl=-1),
        Options(header="a b"),
        Options(running_limit=0),
    ):
        with pytest.raises(InvalidArgument):
            RequestGuard(Node().client(), "payments", options)
    with pytest.raises(InvalidArgument):
        RequestGuard(Node().client(), "a:b", Options())
    assert RequestGuard(Node().client(), "payments", Options(methods=["put"])).covers("Put", "k")


def call(node: Node, app: Any, **more: str) -> tuple[str, bytes]:
    """Sends a request. The standard library checks both sides of the middleware for PEP 3333."""
    environ = {
        "REQUEST_METHOD": "POST",
        "HTTP_IDEMPOTENCY_KEY": "k",
        "QUERY_STRING": "",
        "wsgi.input": io.BytesIO(b"500"),
        **more,
    }
    setup_testing_defaults(environ)
    lines: list[str] = []
    guarded: Any = validator(wsgi.Idempotency(validator(app), node.client(), "s", lambda _: "ada"))
    response = guarded(environ, lambda line, _: lines.append(line))
    body = b"".join(response)
    response.close()
    return lines[0], body


def test_an_application_may_write_its_body() -> None:
    def app(_: Any, start: Any) -> list[bytes]:
        start("201 Paid", TEXT)(b"pa")
        return [b"id"]

    assert call(Node(), app) == ("201 Paid", b"paid")
    for length in ("4", "1000"):
        assert b"body_broken" in call(Node(), app, CONTENT_LENGTH=length)[1]


def test_an_application_may_write_while_a_large_body_passes_through() -> None:
    def app(_: Any, start: Any) -> Iterator[bytes]:
        write = start("201 Paid", TEXT)
        yield bytes(2 << 20)
        write(b"a")
        yield b"b"
        write(b"c")

    assert call(Node(), app)[1] == bytes(2 << 20) + b"abc"


@pytest.mark.parametrize(("first", "path"), [(b"", "/v1/release"), (b"half", "/v1/abandon")])
def test_an_error_replaces_a_response_until_its_first_byte(first: bytes, path: str) -> None:
    def app(_: Any, start: Any) -> Iterator[bytes]:
        start("200 OK", TEXT)
        yield first
        try:
            int("no number")
        except ValueError:
            start("500 Failed", TEXT, sys.exc_info())

    node = Node()
    assert call(node, app)[0].startswith("500")
    assert [send.path for send in node.sends] == ["/v1/acquire", path]


async def request(app: asgi.App, *, leaves: bool = False, **more: Any) -> bytes:
    sent: asyncio.Queue[asgi.Message] = asyncio.Queue()
    messages: asyncio.Queue[asgi.Message] = asyncio.Queue()
    messages.put_nowait({"type": "http.request"})
    head = {"type": "http", "method": "POST", "path": "/", "headers": [(b"idempotency-key", b"k")]}

    async def receive() -> asgi.Message:
        if leaves and messages.empty():
            await begun.wait()
            return {"type": "http.disconnect"}
        return await messages.get()

    begun = asyncio.Event()
    await app({**head, "query_string": b"", "begun": begun, **more}, receive, sent.put)
    return b"".join(sent.get_nowait().get("body", b"") for _ in range(sent.qsize()))


@pytest.mark.parametrize(
    ("error", "ends"), [(Unsure, []), (asyncio.CancelledError, ["/v1/abandon"])]
)
def test_a_handler_that_is_unsure_or_cut_off_is_not_released(
    error: type[BaseException], ends: list[str]
) -> None:
    def app(*_: Any) -> Any:
        raise error

    node = Node()
    with pytest.raises(error):
        call(node, app)
    with pytest.raises(error):
        asyncio.run(request(asgi.Idempotency(app, node.async_client(), "s", lambda _: "ada")))
    assert [send.path for send in node.sends] == ["/v1/acquire", *ends] * 2


def test_a_running_request_is_recorded_before_the_shutdown() -> None:
    async def run() -> None:
        node, begun, go = Node(), asyncio.Event(), asyncio.Event()

        async def app(scope: asgi.Scope, receive: asgi.Receive, send: asgi.Send) -> None:
            if scope["type"] == "lifespan":
                await receive()
                return
            begun.set()
            await go.wait()
            assert scope["extensions"] == {"tls": {}}
            await send({"type": "http.response.start", "status": 201})
            await send({"type": "http.response.body"})

        guarded = asgi.Idempotency(app, node.async_client(), "s", lambda _: "ada")
        serving = asyncio.ensure_future(
            request(guarded, extensions={"tls": {}, "http.response.pathsend": {}})
        )
        await begun.wait()
        go.set()
        messages: asyncio.Queue[asgi.Message] = asyncio.Queue()
        messages.put_nowait({"type": "lifespan.shutdown"})
        await guarded({"type": "lifespan"}, messages.get, messages.put)
        assert [send.path for send in node.sends] == ["/v1/acquire", "/v1/complete"]
        await serving

    asyncio.run(run())


def test_a_handler_that_returns_no_response_is_abandoned() -> None:
    node = Node()
    with pytest.raises(RuntimeError):
        call(node, lambda *_: [])
    app = asgi.Idempotency(lambda *_: asyncio.sleep(0), node.async_client(), "s", lambda _: "ada")
    asyncio.run(request(app))
    assert [send.path for send in node.sends] == ["/v1/acquire", "/v1/abandon"] * 2


def post(app: wsgi.App) -> Any:
    return app({"REQUEST_METHOD": "POST", "HTTP_IDEMPOTENCY_KEY": "k"}, lambda *_: None)


def large(_: Any, start: Any) -> Iterator[bytes]:
    start("200 OK", TEXT)
    yield from [bytes(2 << 20)] * 2


def test_a_large_response_that_its_client_stops_is_done() -> None:
    async def app(_: Any, __: Any, send: asgi.Send) -> None:
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": bytes(2 << 20), "more_body": True})

    async def hang_up(_: Any) -> None:
        raise ConnectionResetError

    node = Node()
    post(wsgi.Idempotency(large, node.client(), "s", lambda _: "ada")).close()
    guarded = asgi.Idempotency(app, node.async_client(), "s", lambda _: "ada")
    with pytest.raises(ConnectionResetError):
        asyncio.run(request(lambda scope, receive, _: guarded(scope, receive, hang_up)))
    assert [send.path for send in node.sends] == ["/v1/acquire", "/v1/complete"] * 2


def test_a_wsgi_middleware_refuses_requests_while_it_drains() -> None:
    app = wsgi.Idempotency(large, Node().client(), "s", lambda _: "ada", Options(running_limit=1))
    draining = threading.Thread(target=app.drain)
    with contextlib.closing(post(app)):
        draining.start()
        wait_for(lambda: b"shutting_down" in post(app)[0], "the refusal")
    draining.join()


def test_an_asgi_middleware_refuses_requests_while_it_drains() -> None:
    async def run() -> None:
        async def handler(*_: Any) -> None:
            draining.append(asyncio.ensure_future(app.drain()))
            answers.append(await asyncio.ensure_future(request(app)))

        draining: list[asyncio.Task[None]] = []
        app = asgi.Idempotency(handler, Node().async_client(), "s", lambda _: "ada", options)
        await request(app)
        await draining[0]

    answers: list[bytes] = []
    options = Options(running_limit=1)
    asyncio.run(run())
    assert b"shutting_down" in answers[0]


def test_a_file_that_the_web_server_sends_is_a_whole_response() -> None:
    app = flask.Flask(__name__)
    app.config["USE_X_SENDFILE"] = True
    app.post("/")(lambda: flask.send_file(__file__))
    node = Node()
    assert call(node, app) == ("200 OK", b"")
    assert [send.path for send in node.sends] == ["/v1/acquire", "/v1/complete"]
    assert b"x-sendfile" in (node.sends[-1].body or b"")


def test_an_empty_body_with_a_length_is_truncated_without_a_sendfile_header() -> None:
    def app(_: Any, start: Any) -> list[bytes]:
        start("200 OK", [("Content-Type", "text/plain"), ("Content-Length", "5")])
        return []

    node = Node()
    assert call(node, app)[0].startswith("500")
    assert [send.path for send in node.sends] == ["/v1/acquire", "/v1/abandon"]


def test_a_handler_reports_a_stream_whose_error_it_catches() -> None:
    async def rows() -> AsyncIterator[str]:
        yield "row 1"
        lease = current_lease()
        assert lease is not None
        lease.response_failed()

    node, app = Node(), fastapi.FastAPI()
    app.post("/")(lambda: StreamingResponse(rows()))
    app.add_middleware(asgi.Idempotency, node.async_client(), "s", lambda _: "ada")
    asyncio.run(request(app))
    assert [send.path for send in node.sends] == ["/v1/acquire", "/v1/abandon"]


@pytest.mark.parametrize(("is_stream", "path"), [(True, "/v1/abandon"), (False, "/v1/complete")])
def test_after_its_timeout_a_disconnect_is_visible(is_stream: bool, path: str) -> None:
    async def app(scope: asgi.Scope, receive: asgi.Receive, send: asgi.Send) -> None:
        await receive()
        scope["begun"].set()
        assert (await receive())["type"] == "http.disconnect"
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": b"row 1", "more_body": is_stream})
        if is_stream:
            await send({"type": "http.response.body"})

    node, options = Node(), Options(disconnect_timeout=0.001)
    guarded = asgi.Idempotency(app, node.async_client(), "s", lambda _: "ada", options)
    asyncio.run(asyncio.wait_for(request(guarded, leaves=True), 30))
    assert [send.path for send in node.sends] == ["/v1/acquire", path]


def test_an_unknown_ending_is_refused_at_the_start() -> None:
    ending: Any = "retry"
    with pytest.raises(InvalidArgument, match="on_error"):
        RequestGuard(Node().client(), "payments", Options(on_error=ending))
