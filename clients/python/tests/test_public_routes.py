"""Requests without a user, excluded paths and trailing slashes, on each framework."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from cluster import Cluster
from scripted import Node, respond
from services import ASGI, WSGI, Handled, Service, serve_asgi, serve_wsgi
from tenure import AsyncClient, Client, InvalidArgument, current_lease, wsgi
from tenure._internal.idempotency.identity import identity_of
from tenure.idempotency import Options
from test_fallback import refusal
from test_idempotency import TEXT, call

Serve = Callable[..., Service]


def tell_lease(_: bytes) -> Handled:
    return Handled(200, "unprotected" if current_lease() is None else "protected")


@pytest.fixture(params=["fastapi", "flask"])
def serve(request: pytest.FixtureRequest, cluster: Cluster, key: str) -> Iterator[Serve]:
    def start(handler: Any = tell_lease, **options: Any) -> Service:
        name, given = request.param, Options(**options)
        if name in ASGI:
            served = serve_asgi(ASGI[name](handler), AsyncClient(cluster.endpoints), key, given)
        else:
            served = serve_wsgi(WSGI[name](handler), Client(cluster.endpoints), key, given)
        return stack.enter_context(served)

    with ExitStack() as stack:
        yield start


def test_a_request_without_a_principal_passes(
    serve: Serve, caplog: pytest.LogCaptureFixture
) -> None:
    service = serve(allow_anonymous=True, request_limit=3)
    assert service.ask(account=None, keys=()).body == "unprotected"
    assert "no principal" not in caplog.text
    for request in ({}, {"account": ""}, {"keys": ["a b"]}, {"body": "too large"}):
        assert service.ask(**{"account": None, **request}).body == "unprotected"
    assert caplog.text.count("no principal") == 1
    assert (service.ask().body, service.ask(keys=()).status) == ("protected", 400)


def test_a_principal_that_raises_never_passes() -> None:
    options, app = Options(allow_anonymous=True), pytest.fail
    guarded = wsgi.Idempotency(app, Node().client(), "s", lambda _: 1 // 0, options)  # type: ignore[arg-type]
    with pytest.raises(ZeroDivisionError):
        guarded({"REQUEST_METHOD": "POST"}, print)


def test_an_excluded_path_passes(serve: Serve) -> None:
    service = serve(exclude=["/login", "/auth/*", "/a[1]"])
    for path in ("/login", "/login?next=/", "/auth/token/refresh", "/a[1]"):
        assert service.ask(path=path, account=None).body == "unprotected"
    for path in ("/login/", "/logins", "/auth", "/x/login", "/x?/login", "/a1"):
        assert service.ask(path=path, account=None).status == 403


@pytest.mark.parametrize("exclude", ["/login", ["login"], [None]])
def test_a_path_that_cannot_match_is_refused_at_startup(exclude: Any) -> None:
    with pytest.raises(InvalidArgument, match="exclude"):
        wsgi.Idempotency(print, Node().client(), "s", str, Options(exclude=exclude))  # type: ignore[arg-type]


def test_a_record_that_vanishes_is_acquired_with_the_requests_own_fingerprint() -> None:
    def app(_: Any, start: Any) -> list[bytes]:
        start("201 Made", TEXT)
        return [b"made"]

    class Vanishing(Node):
        def answer(self, send: Any) -> Any:
            if send.method == "GET":
                self.answers.update(Node().answers)
                return respond(404, {"code": "absent"})
            return super().answer(send)

    own, other = (identity_of("POST", path, None, b"").fingerprint for path in (b"/a", b"/a/"))
    node = Vanishing()
    node.answers["/v1/acquire"] = lambda: refusal(
        422, "fingerprint_mismatch", stored=other, received=own
    )
    assert call(node, app, SCRIPT_NAME="", PATH_INFO="/a") == ("201 Made", b"made")
    assert not any(other.encode() in (send.body or b"") for send in node.sends)
