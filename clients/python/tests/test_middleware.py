"""Tests of the middleware on each framework, over real HTTP, while clients or handlers fail."""

import base64
import contextlib
import itertools
import json
import re
import threading
import urllib.request
from collections.abc import Callable, Iterator
from http.client import IncompleteRead
from pathlib import Path
from typing import Any

import pytest

from cluster import PATIENCE, wait_for
from services import ASGI, WSGI, Answered, Handled, Handler, Service, read, serve_asgi, serve_wsgi
from tenure import AsyncClient, current_lease
from tenure.idempotency import Options, scope_of
from tenure.testing import Cluster

TABLE = Path(__file__).parents[3] / "crates" / "idempotency" / "tests" / "cases.json"
CASES = json.loads(TABLE.read_text())["cases"]

Start = Callable[..., Service]


@pytest.fixture(scope="module")
def store() -> Iterator[Cluster]:
    with Cluster() as cluster:
        yield cluster


@pytest.fixture(params=[*ASGI, *WSGI])
def start(request: pytest.FixtureRequest, store: Cluster, key: str) -> Iterator[Start]:
    """Starts instances of a service. Its name is new for each test, and so are its records."""

    def start(handler: Handler, on: str = request.param, **given: Any) -> Service:
        options = Options(**given)
        if on in ASGI:
            served = serve_asgi(ASGI[on](handler), AsyncClient(store.endpoints), key, options)
        else:
            served = serve_wsgi(WSGI[on](handler), store.client(), key, options)
        return stack.enter_context(served)

    with contextlib.ExitStack() as stack:
        yield start
        store.clear_faults()


class Payments:
    """A handler that counts its runs. If it is gated, they wait for ``go``."""

    def __init__(self, gated: bool = False) -> None:
        self.bodies: list[bytes] = []
        self.answer: Handled | None = None
        self.go = threading.Event()
        if not gated:
            self.go.set()

    def __call__(self, body: bytes) -> Handled:
        self.bodies.append(body)
        assert self.go.wait(PATIENCE)
        return self.answer or Handled(201, f"paid {len(self.bodies)}")

    def begun(self) -> None:
        wait_for(lambda: self.bodies, "the handler runs")


def body_of(message: dict[str, Any]) -> str:
    """A body as the tests have it: each character is a byte."""
    coded = message.get("body_base64")
    return str(message["body"]) if coded is None else base64.b64decode(coded).decode("latin-1")


def handled(given: dict[str, Any]) -> Handled:
    return Handled(given["status"], body_of(given).encode("latin-1"), given.get("headers", ()))


def check(answered: Answered, **expected: Any) -> None:
    if "problem" in expected:
        check_problem(answered, **expected["problem"])
        for name, value in expected.get("headers", []):
            assert answered.headers.get_all(name) == [value]
        return
    assert (answered.status, answered.body) == (expected["status"], body_of(expected))
    assert answered.headers["idempotent-replayed"] == ("true" if expected.get("replayed") else None)
    assert answered.headers["idempotency-recorded"] == expected.get("recorded")
    for name, value in expected.get("headers", []):
        assert answered.headers.get_all(name) == [value]
    for name in expected.get("without", []):
        assert name not in answered.headers


def check_problem(answered: Answered, **problem: Any) -> None:
    assert answered.status == problem["status"], answered.body
    assert answered.headers["content-type"] == "application/problem+json"
    document = json.loads(answered.body)
    assert document == {**document, **problem, "type": f"urn:tenure:problem:{problem['code']}"}


def waiters(store: Cluster, count: int) -> None:
    def are_there() -> bool:
        with urllib.request.urlopen(f"http://{store.endpoints[0]}/metrics") as answer:
            return f"tenure_waiters {count}" in answer.read().decode().splitlines()

    wait_for(are_there, f"{count} waiters")


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"])
def test_it_answers_as_the_table_for_all_languages_says(start: Start, case: Any) -> None:
    pay = Payments()
    service = start(pay, **case.get("settings", {}))
    for step in case["steps"]:
        pay.bodies.clear()
        pay.answer = handled(step["handler"]) if "handler" in step else None
        check(service.ask(**step["request"]), **step["answer"])
        assert pay.bodies == ([step["request"].get("body", "500").encode()] if pay.answer else [])


def test_duplicates_on_three_instances_run_the_handler_once(start: Start, store: Cluster) -> None:
    pay = Payments(gated=True)
    services = [start(pay, *on, wait=PATIENCE) for on in ([], ["flask"], ["fastapi"])]
    sent = [service.send(path="/a%2Fb%20c?d=%C3%A9") for service in services * 4]
    waiters(store, 11)
    pay.go.set()
    answers = [read(one) for one in sent]
    assert {answer.body for answer in answers} == {"paid 1"}
    assert sum("idempotent-replayed" in answer.headers for answer in answers) == 11


def test_a_body_in_chunks_is_the_same_body(start: Start) -> None:
    pay, body = Payments(), "x" * 300_000
    service = start(pay, request_limit=len(body))
    check(service.ask(body=body, chunked=True), status=201, body="paid 1")
    check(service.ask(body=body), status=201, body="paid 1", replayed=True)
    check_problem(service.ask(body=body + "x", chunked=True), status=413, code="body_too_large")
    assert pay.bodies == [body.encode()]


def test_after_a_response_that_breaks_off_the_retry_runs_and_is_told(start: Start) -> None:
    def parts(size: int, error: bool) -> Iterator[str]:
        yield "x" * size
        if error:
            raise ValueError("cut")

    def pay(body: bytes) -> Handled:
        lease, (size, error) = current_lease(), json.loads(body)
        if lease is not None and lease.may_have_run:
            return Handled(201, "told")
        return Handled(200, parts(size, error), [] if error else [("content-length", "99")])

    service = start(pay, response_limit=30)
    for size, error in itertools.product([4, 40], [True, False]):
        request = {"keys": [f"{size}{error}"], "body": json.dumps([size, error])}
        with contextlib.suppress(IncompleteRead):
            check_problem(
                service.ask(**request), status=500, code="response_broken", retryable=True
            )
        check(service.ask(**request), status=201, body="told")


def test_the_header_and_the_limits_are_settings(start: Start) -> None:
    pay, headers = Payments(gated=True), [("X-Request-Key", "k")]
    service = start(pay, header="X-Request-Key", running_limit=1, retry_after=3)
    check_problem(service.ask(), status=400, code="key_missing", title="X-Request-Key is missing")
    first = service.send(keys=[], headers=headers)
    pay.begun()
    refused = service.ask(headers=[("X-Request-Key", "other")])
    pay.go.set()
    check_problem(refused, status=503, code="too_many_running")
    assert refused.headers["retry-after"] == "3"
    check(read(first), status=201, body="paid 1")
    check(service.ask(keys=[], headers=headers), status=201, body="paid 1", replayed=True)


def test_a_handler_that_stops_for_its_lost_lease_asks_for_a_retry(start: Start) -> None:
    def pay(_: bytes) -> Any:
        lease = current_lease()
        assert lease is not None
        lease._holding.time.give_up()
        lease.check()

    check_problem(start(pay).ask(), status=503, code="lease_lost", outcome="unknown")


def test_a_credential_for_other_scopes_logs_the_role_that_is_needed(
    start: Start, store: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    pay = Payments()
    store.answer("permission_denied", "acquire")
    check_problem(start(pay).ask(), status=503, code="store_unreachable", outcome="refused")
    assert re.search(r"needs the role `worker:[0-9a-f-]{36}\.\*`", caplog.text)
    assert not pay.bodies


def test_a_response_whose_record_was_stolen_is_marked(
    start: Start, store: Cluster, key: str
) -> None:
    store.steal(scope_of(key, "ada"), "k", "complete")
    check(start(Payments()).ask(), status=201, body="paid 1", recorded="false")
