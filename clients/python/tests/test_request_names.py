"""The holder's name of a request, and the route on its counter."""

import json
from pathlib import Path
from typing import Any

import fastapi
import flask
import pytest
from fastapi.testclient import TestClient

import tenure.flask
from scripted import Node
from tenure import asgi
from tenure._internal.idempotency.holder import holder_of
from test_opentelemetry import Sdk

VECTORS = Path(__file__).parents[3] / "crates/idempotency/tests/holders.json"
HEADERS = {"idempotency-key": "k", "x-request-id": "0123abcd"}


def holders(node: Node) -> list[str]:
    return [json.loads(it.body or b"")["holder"] for it in node.sends if it.path == "/v1/acquire"]


@pytest.mark.parametrize(
    "case", json.loads(VECTORS.read_bytes())["cases"], ids=lambda it: it["about"]
)
def test_the_name_is_that_of_all_clients(case: dict[str, Any]) -> None:
    name = holder_of(case["holder"], case["method"], case["template"], case["headers"].get)
    assert name == case["name"]


def test_flask_names_its_rule() -> None:
    node, app = Node(), flask.Flask(__name__)
    app.add_url_rule("/users/<name>", "user", lambda name: name, methods=["POST"])
    with node.client() as client:
        sdk = Sdk(client)
        tenure.flask.Idempotency(app, client, "shop", lambda: "ada")
        assert app.test_client().post("/users/ada", headers=HEADERS).text == "ada"
    assert holders(node) == ["test | POST /users/<name> 0123abcd"]
    assert sdk.calls() == {"request shop ran /users/<name>": 1}


@pytest.mark.parametrize(
    ("path", "template"),
    [
        ("/users/ada", " /users/{name}"),
        ("/v1/users/ada", " /v1/users/{name}"),
        ("/tenants/acme/users/ada", " /tenants/{tenant}/users/{name}"),
        ("/tenants/acme/ada", ""),
        ("/ada", ""),
    ],
)
def test_fastapi_names_the_route_that_it_will_reach(path: str, template: str) -> None:
    node, app, mounted, router = Node(), fastapi.FastAPI(), fastapi.FastAPI(), fastapi.APIRouter()
    for routes in (app, mounted, router):
        routes.post("/users/{name}")(lambda name: name)
    app.include_router(router, prefix="/v1")
    app.mount("/tenants/{tenant}", mounted)
    client = node.async_client()
    sdk = Sdk(client)
    app.add_middleware(asgi.Idempotency, client=client, service="shop", principal=lambda _: "ada")
    with TestClient(app) as http:
        assert http.post(path, headers=HEADERS).status_code == (200 if template else 404)
    assert holders(node) == [f"test | POST{template} 0123abcd"]
    assert sdk.calls() == {f"request shop ran{template}": 1}
