"""A response that a framework has made from an error is not stored as a success."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import fastapi
import flask
import pytest
from fastapi.responses import StreamingResponse
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware

from scripted import IN_PROGRESS, Node, respond
from tenure import AlreadyInProgress, asgi, wsgi
from tenure.flask import Idempotency
from test_fastapi_sessions import Service
from test_idempotency import request
from test_receipts import engine, on_sqlite  # noqa: F401 - a fixture

KEY = {"Idempotency-Key": "k"}


def fail() -> Any:
    raise ValueError("no order")


def busy_node() -> Node:
    node = Node()
    node.answers["/v1/acquire"] = lambda: respond(409, IN_PROGRESS)
    return node


def meet_holder() -> None:
    busy_node().client().once("stock", "k", str)


def ending(node: Node) -> str:
    return node.sends[-1].path.removeprefix("/v1/")


async def passing(given: fastapi.Request, call_next: Any) -> Any:
    return await call_next(given)


def post(app: fastapi.FastAPI, *, is_wrapped: bool = False) -> tuple[bytes, str]:
    """Returns the body of the response, and how the lease has ended."""

    async def run(scope: Any, receive: Any, send: Any) -> None:
        with contextlib.suppress(ValueError):
            await guarded(scope, receive, send)

    node = Node()
    arguments: Any = node.async_client(), "s", lambda _: "ada"
    guarded: Any = asgi.Idempotency(app, *arguments) if is_wrapped else app
    if not is_wrapped:
        app.add_middleware(asgi.Idempotency, *arguments)
    return asyncio.run(request(run)), ending(node)


@pytest.fixture(params=["alone", "with a middleware"])
def app(request: pytest.FixtureRequest) -> fastapi.FastAPI:
    made = fastapi.FastAPI()
    if request.param != "alone":
        made.middleware("http")(passing)
    return made


RENDERED = [
    (fail, 200, "abandon"),
    (fail, 303, "complete"),
    (fail, 409, "complete"),
    (fail, 500, "release"),
    (meet_holder, 303, "abandon"),
    (meet_holder, 400, "abandon"),
]


@pytest.mark.parametrize(("view", "status", "expected"), RENDERED)
@pytest.mark.parametrize("kind", [fastapi.Response, StreamingResponse])
def test_starlette(app: fastapi.FastAPI, view: Any, status: int, expected: str, kind: Any) -> None:
    app.post("/")(view)
    for error in (ValueError, AlreadyInProgress):
        app.add_exception_handler(error, lambda *_: kind("sorry", status))
    assert post(app) == (b"sorry", expected)


def test_starlettes_handler_for_all_errors(app: fastapi.FastAPI) -> None:
    app.post("/")(fail)
    app.add_exception_handler(Exception, lambda *_: fastapi.Response("sorry"))
    assert post(app, is_wrapped=True) == (b"sorry", "abandon")


@pytest.mark.parametrize(("is_again", "expected"), [(False, "abandon"), (True, "complete")])
def test_a_middleware_that_catches_an_error(is_again: bool, expected: str) -> None:
    def catching(inner: Any) -> Any:
        async def run(*call: Any) -> None:
            try:
                await inner(*call)
            except ValueError:
                await (inner if is_again else fastapi.Response("sorry"))(*call)

        return run

    app = fastapi.FastAPI()
    steps: list[Any] = [str, fail]
    app.post("/")(lambda: steps.pop()())
    app.add_middleware(catching)
    assert post(app)[1] == expected


def test_an_exception_with_a_success_status_is_stored(app: fastapi.FastAPI) -> None:
    @app.post("/")
    def view() -> None:
        raise fastapi.HTTPException(202)

    assert post(app)[1] == "complete"


@pytest.mark.parametrize(
    ("status", "expected"), [(409, "abandon"), (402, "complete"), (201, "complete")]
)
def test_a_handler_that_catches_a_retryable_error(
    app: fastapi.FastAPI, status: int, expected: str
) -> None:
    @app.post("/")
    def view() -> Any:
        with contextlib.suppress(AlreadyInProgress):
            meet_holder()
        return fastapi.Response(status_code=status)

    assert post(app)[1] == expected


def test_an_error_in_a_request_that_a_handler_makes_does_not_count(app: fastapi.FastAPI) -> None:
    @app.post("/")
    async def view() -> None:
        await request(fastapi.FastAPI())

    assert post(app)[1] == "complete"


@pytest.mark.parametrize(("failing", "expected"), [("stream", "abandon"), ("task", "complete")])
def test_a_failure_after_the_head(app: fastapi.FastAPI, failing: str, expected: str) -> None:
    def rows() -> Iterator[str]:
        yield "row 1"
        if failing == "stream":
            fail()

    @app.post("/")
    def view(tasks: fastapi.BackgroundTasks) -> Any:
        tasks.add_task(fail)
        return StreamingResponse(rows())

    body, ended = post(app)
    assert (b"response_broken" in body, ended) == (failing == "stream", expected)


@on_sqlite
@pytest.mark.anyio
@pytest.mark.parametrize("case", ["stream", "error", "holder", "holder after a write"])
async def test_with_a_receipt(engine: Any, case: str) -> None:
    def handler(db: Any) -> Any:
        if case in ("stream", "holder after a write"):
            service.add(db)
            db.commit()
        if case == "stream":
            return StreamingResponse(map(bytes.fromhex, ["31", "no row"]))
        return fail() if case == "error" else meet_holder()

    service = Service(engine)
    service.handler = handler
    service.app.user_middleware.append(Middleware(BaseHTTPMiddleware, passing))
    if case != "stream":
        for error in (ValueError, AlreadyInProgress):
            service.app.add_exception_handler(error, lambda *_: fastapi.Response("0"))
    with contextlib.suppress(ValueError):
        assert (await service.post())[0] == (200 if case in ("error", "holder") else 500)
    service.handler = lambda db: service.add(db, 2)
    assert (await service.post(), service.rows()) == ((200, 2), [2])


def shop(view: Callable[[], Any]) -> tuple[flask.Flask, Node]:
    made, node = flask.Flask(__name__), Node()
    made.post("/")(view)
    Idempotency(made, node.client(), "s", lambda: "ada")
    return made, node


@pytest.mark.parametrize(("view", "status", "expected"), RENDERED)
def test_flask(view: Any, status: int, expected: str) -> None:
    site, node = shop(view)
    site.register_error_handler(Exception, lambda _: ("sorry", status))
    response = site.test_client().post("/", headers=KEY)
    assert (response.status_code, response.text, ending(node)) == (status, "sorry", expected)


def test_flasks_abort_with_a_response_is_stored() -> None:
    site, node = shop(lambda: flask.abort(flask.Response("done")))
    assert (site.test_client().post("/", headers=KEY).text, ending(node)) == ("done", "complete")


def test_flasks_handler_for_500_inside_the_wsgi_wrapper() -> None:
    site, node = flask.Flask(__name__), Node()
    site.post("/")(fail)
    site.register_error_handler(500, lambda _: "sorry")
    vars(site)["wsgi_app"] = wsgi.Idempotency(site.wsgi_app, node.client(), "s", lambda _: "ada")
    assert (site.test_client().post("/", headers=KEY).text, ending(node)) == ("sorry", "abandon")


@pytest.mark.parametrize("is_stream", [False, True])
@pytest.mark.parametrize("commit", ["succeeds", "raises", "is masked", "responds", "in teardown"])
def test_flask_stores_after_the_application_has_finished(commit: str, is_stream: bool) -> None:
    site, node = shop(lambda: (iter(["made"]) if is_stream else "made", 303))
    site.teardown_appcontext(lambda _: fail() if commit == "in teardown" else None)
    if commit == "is masked":
        site.register_error_handler(500, lambda _: "sorry")

    @site.after_request
    def finish(response: flask.Response) -> flask.Response:
        if response.get_data() == b"made" and commit in ("raises", "is masked"):
            fail()
        return flask.Response(status=409) if commit == "responds" else response

    with contextlib.suppress(ValueError):
        site.test_client().post("/", headers=KEY, buffered=True)
    assert [send.path for send in node.sends[1:]] == [
        "/v1/complete" if commit == "succeeds" else "/v1/abandon"
    ]


def test_flask_refuses_credentials_without_a_principal() -> None:
    site = flask.Flask(__name__)
    site.post("/")(fail)
    Idempotency(site, Node().client(), "s", lambda: None, wsgi.Options(allow_anonymous=True))
    response = site.test_client().post("/", headers={**KEY, "Authorization": "Token t"})
    assert (response.status_code, response.headers["www-authenticate"]) == (401, "Token")
