"""The upstream works for longer than the timeout, or through an outage longer than the lease."""

import json
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.parse import unquote

import pytest

from harness.dev import Dev
from harness.processes import freeze, thaw
from harness.waiting import wait_for
from rig import BINARY, PATIENCE, ask

FLAGS = ["--single-tenant", "--lease=4s"]
GIVEN_UP = "no heartbeat has succeeded in time"


class Node:
    """A cluster of one process, which a signal can freeze."""

    def __init__(self, described):
        self.http, self.rpc, self.pid = described["http"], described["rpc"], described["pid"]

    @contextmanager
    def frozen(self):
        freeze(self.pid)
        try:
            yield
        finally:
            thaw(self.pid)

    def post(self, path, **body):
        headers = {"content-type": "application/json"}
        return json.loads(ask(self.http, "POST", path, json.dumps(body), headers).body)

    def lease_until_ms(self, seen):
        scope, key = seen.headers["tenure-record"].split("/")
        record = ask(self.http, "GET", f"/v1/scopes/{scope}/keys/{key}")
        return json.loads(record.body).get("lease_until_ms", 0)


@pytest.fixture
def node():
    # Cluster time stops at most 1.1 seconds after the last entry.
    settings = os.environ | {"TENURE_IDLE_TICK_MS": "100"}
    with Dev(BINARY, "--nodes=1", "--exit-with-parent", env=settings) as dev:
        yield Node(dev.nodes[1])


@pytest.fixture
def finish(upstream):
    """The upstream responds when this event is set."""
    event = threading.Event()
    upstream.handler = lambda exchange: event.wait(PATIENCE) and exchange.answer()
    yield event
    event.set()


@contextmanager
def running(proxy, upstream):
    """Yields the future of a request that has reached the upstream."""
    with ThreadPoolExecutor() as pool:
        first = pool.submit(proxy.post)
        wait_for(lambda: upstream.seen)
        yield first


def recording(answer):
    return answer.status, answer.headers["idempotency-recorded"]


def until_heartbeats_fail(proxy, first):
    wait_for(lambda: GIVEN_UP in proxy.log.read_text() or first.done())


def test_on_request_the_proxy_gives_up_before_the_lease_ends(start, upstream, node, finish):
    proxy = start(*FLAGS, "--survive-outage=false", endpoints=[node.rpc])
    with running(proxy, upstream) as first, node.frozen():
        assert first.result().code == "lease_lost"


def test_a_response_that_arrives_in_the_outage_is_stored(start, upstream, node, finish):
    proxy = start(*FLAGS, "--deadline=1s", endpoints=[node.rpc])
    with running(proxy, upstream) as first, node.frozen():
        until_heartbeats_fail(proxy, first)
        finish.set()
        assert recording(first.result()) == (200, "false")
    wait_for(lambda: proxy.post().replayed)
    assert len(upstream.seen) == 1


def test_heartbeats_continue_after_the_outage(start, upstream, node, finish):
    proxy = start(*FLAGS, "--survive-outage", endpoints=[node.rpc])
    with running(proxy, upstream) as first:
        before_ms = node.lease_until_ms(upstream.seen[0])
        with node.frozen():
            until_heartbeats_fail(proxy, first)
        wait_for(lambda: node.lease_until_ms(upstream.seen[0]) > before_ms + 4000)
        assert proxy.post().status == 409
        finish.set()
        assert recording(first.result()) == (200, None)
    assert proxy.post().replayed
    assert len(upstream.seen) == 1


def test_a_refused_token_still_ends_the_request(start, upstream, node, finish):
    proxy = start(*FLAGS, "--survive-outage", endpoints=[node.rpc])
    with running(proxy, upstream) as first:
        with node.frozen():
            until_heartbeats_fail(proxy, first)
        headers = upstream.seen[0].headers
        scope, key = map(unquote, headers["tenure-record"].split("/"))
        release = {"scope": scope, "key": key, "token": int(headers["tenure-token"])}
        wait_for(lambda: node.post("/v1/release", **release).get("outcome") == "released")
        assert first.result().code == "lease_lost"


def test_the_timeout_still_ends_the_request(start, upstream, node, finish):
    proxy = start(*FLAGS, "--timeout=5s", endpoints=[node.rpc])
    with running(proxy, upstream) as first, node.frozen():
        assert first.result().code == "upstream_timeout"


@pytest.mark.parametrize("early", [0, 20, -2])
def test_a_late_response_is_stored(start, upstream, node, finish, early):
    whole = b"HTTP/1.1 201 Created\r\ncontent-length: 4\r\n\r\npaid"

    def late(exchange):
        exchange.wfile.write(whole[:early])
        finish.wait(PATIENCE)
        exchange.wfile.write(whole[early:])

    upstream.handler = late
    proxy = start("--single-tenant", "--lease=1s", "--timeout=2s", endpoints=[node.rpc])
    assert proxy.post().code == "upstream_timeout"
    before_ms = node.lease_until_ms(upstream.seen[0])
    wait_for(lambda: node.lease_until_ms(upstream.seen[0]) > before_ms + 1000)
    assert proxy.post().code == "in_progress"
    finish.set()
    wait_for(lambda: proxy.post().replayed)
    assert (proxy.post().body, len(upstream.seen)) == (b"paid", 1)


@pytest.mark.usefixtures("finish")
def test_a_request_that_hangs_is_given_up_after_ten_timeouts(start, upstream):
    proxy = start("--single-tenant", "--lease=1s", "--timeout=200ms")
    wait_for(lambda: proxy.post() and len(upstream.seen) == 2)
    assert upstream.seen[1].headers["tenure-took-over"] == "true"
    wait_for(lambda: "after 10 timeouts" in proxy.log.read_text())


def test_the_timeout_does_not_limit_the_wait_of_a_duplicate(start, upstream, finish):
    proxy = start("--single-tenant", "--timeout=2s", "--wait=20s")
    with running(proxy, upstream) as first, ThreadPoolExecutor() as pool:
        duplicate = pool.submit(proxy.post)
        # Both of these timeouts end after the one that the duplicate would have had.
        assert first.result().code == proxy.post(key="later").code == "upstream_timeout"
        finish.set()
        assert duplicate.result().replayed
