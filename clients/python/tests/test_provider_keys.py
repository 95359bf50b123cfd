"""What a handler and a job need to call a provider and to finish a request."""

import json
from pathlib import Path
from typing import Any

import pytest
import werkzeug.test

from scripted import Node
from tenure import Client, InvalidArgument, Payload, idempotency_key, wsgi
from tenure.idempotency import response_payload, response_status, scope_of

VECTORS = json.loads(
    (Path(__file__).parents[3] / "crates/api/tests/provider_keys.json").read_bytes()
)


@pytest.mark.parametrize("case", VECTORS["cases"])
def test_the_key_is_that_of_all_clients(case: dict[str, str]) -> None:
    scope, key, step = case["scope"], case["key"], case["step"]
    with Node().client() as client, client.lease(scope, key) as lease:
        assert lease.idempotency_key(step) == case["idempotency_key"]
    assert idempotency_key(scope, key, step) == case["idempotency_key"]


def test_the_key_does_not_count_as_asking() -> None:
    node = Node()
    with node.client() as client, pytest.raises(KeyError), client.lease("s", "k") as lease:
        raise KeyError(lease.idempotency_key())
    assert (node.count("/v1/release"), node.count("/v1/abandon")) == (1, 0)


def test_the_middleware_replays_a_jobs_response(client: Client, key: str) -> None:
    payload = response_payload(201, {"order": 7}, {"Location": "/orders/7"})
    with client.lease(scope_of("shop", "ada"), key) as lease:
        lease.complete(payload)
    app = wsgi.Idempotency(lambda *_: pytest.fail("it ran"), client, "shop", lambda _: "ada")
    replay = werkzeug.test.Client(app).post("/orders", headers={"idempotency-key": key})
    assert (replay.status_code, replay.json, replay.location) == (201, {"order": 7}, "/orders/7")
    assert [response_status(it) for it in (payload, None, Payload(b"7"))] == [201, None, None]


@pytest.mark.parametrize(("status", "headers"), [(99, {}), (600, {}), (200, {"a": "b\nc: d"})])
def test_a_response_that_cannot_be_replayed_is_refused(status: int, headers: Any) -> None:
    with pytest.raises(InvalidArgument):
        response_payload(status, b"", headers)
