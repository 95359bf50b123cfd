"""The warning about a wait that spans many short calls of ``consume``, as in the recipes."""

import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest

from scripted import Node
from tenure import Client, RetryLater, clock
from tenure._internal.call.http1 import Response

if TYPE_CHECKING:
    from tenure.testing import Cluster

WaitAt = Callable[..., int]


@pytest.fixture
def client(tenure_cluster: Cluster) -> Iterator[Client]:
    with tenure_cluster.client() as client:
        client.acquire("s", "held", lease=600)
        yield client


@pytest.fixture
def wait_at(
    client: Client, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> WaitAt:
    """Meets the held key at each of the times. Returns the number of warnings so far."""
    time = SimpleNamespace(now=clock.now)
    monkeypatch.setattr("tenure.consuming.clock", time)

    def wait(*times: float) -> int:
        for at in times:
            time.monotonic = lambda at=at: at
            with pytest.raises(RetryLater):
                client.consume("s", "held", print, wait=0)
        return caplog.text.count("a message in s is waiting")

    return wait


def test_short_waits_add_up_to_a_warning_per_minute(wait_at: WaitAt) -> None:
    assert [wait_at(0, 40), wait_at(80), wait_at(120), wait_at(160)] == [0, 1, 1, 2]


def test_waits_that_are_far_apart_do_not_add_up(wait_at: WaitAt) -> None:
    assert wait_at(0, 100, 200) == 0


def test_a_scope_that_makes_progress_is_not_logged(client: Client, wait_at: WaitAt) -> None:
    wait_at(0, 40)
    client.consume("s", "other", print)
    assert wait_at(80) == 0


class NotFound(BaseHTTPRequestHandler):
    timeout = 0.1

    def do_GET(self) -> None:
        self.send_error(404)


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_the_first_failure_is_logged_if_no_node_has_ever_responded(
    scheme: str, caplog: pytest.LogCaptureFixture
) -> None:
    with HTTPServer(("127.0.0.1", 0), NotFound) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        with Client(f"{scheme}://127.0.0.1:{server.server_port}", timeout=0.1) as client:
            for scope in "ab":
                with pytest.raises(RetryLater):
                    client.consume(scope, "k", print, wait=0)
        server.shutdown()
    assert [caplog.text.count(f"a message in {scope} is waiting") for scope in "ab"] == [1, 0]


def test_a_closed_client_consumes_until_it_is_shut_down(client: Client) -> None:
    client.close()
    assert client.consume("s", "a", print).ran
    client.shutdown()
    with pytest.raises(RetryLater):
        client.consume("s", "b", print)


@pytest.mark.usefixtures("few_tries")
@pytest.mark.parametrize(("status", "warnings"), [(401, 1), (403, 1), (429, 1), (502, 0), (503, 0)])
def test_a_gateways_refusal_is_logged_at_once_but_not_an_outage(
    status: int, warnings: int, caplog: pytest.LogCaptureFixture
) -> None:
    node = Node()
    with node.client() as client:
        client.consume("s", "a", print)
        node.answers["/v1/acquire"] = lambda: Response(status, {}, b"<h1>No</h1>", True)
        with pytest.raises(RetryLater):
            client.consume("s", "b", print, wait=0)
    assert caplog.text.count("a message in s is waiting") == warnings
