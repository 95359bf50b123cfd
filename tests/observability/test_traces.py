"""Traces as a collector gets them, and the log of slow requests."""

import json
import socket
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread
from urllib.request import urlopen

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.sdk.trace import TracerProvider

from cluster import find_binary, wait_for


class Collector(BaseHTTPRequestHandler):
    def do_POST(self):
        assert (self.path, self.headers["Content-Type"]) == ("/v1/traces", "application/x-protobuf")
        body = self.rfile.read(int(self.headers["Content-Length"]))
        for part in ExportTraceServiceRequest.FromString(body).resource_spans:
            node = int(attributes(part.resource)["service.instance.id"])
            self.server.spans += [
                (node, span) for scope in part.scope_spans for span in scope.spans
            ]
        self.send_response(200)
        self.end_headers()


def attributes(message):
    return {one.key: one.value.string_value or one.value.int_value for one in message.attributes}


def metrics(cluster, node):
    with urlopen(cluster.url(node) + "/metrics") as answer:
        return answer.read().decode()


@pytest.fixture
def collector():
    with HTTPServer(("127.0.0.1", 0), Collector) as server:
        server.spans = []
        Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def test_a_trace_goes_from_the_caller_through_a_follower_to_the_log(dev, collector):
    cluster = dev(TENURE_OTLP_ENDPOINT=f"http://127.0.0.1:{collector.server_port}")
    leader, follower, _ = cluster.roles()
    client = cluster.client_of(follower)
    held = client.acquire("secret-scope", "secret-key")

    def wait():
        with TracerProvider().get_tracer("test").start_as_current_span("call") as call:
            return call, client.acquire("secret-scope", "secret-key", wait=20)

    with ThreadPoolExecutor() as pool:
        waiter = pool.submit(wait)
        wait_for(lambda: "tenure_waiters 1" in metrics(cluster, leader), "it waits")
        client.release("secret-scope", "secret-key", held.token)
        call, granted = waiter.result()

    def children(node, parent, count=1):
        def find():
            found = [it for at, it in collector.spans if (at, it.parent_span_id) == (node, parent)]
            return found if len(found) >= count else []

        return wait_for(find, f"spans of node {node}")

    # The client tries without a wait first.
    _, forwarded = children(follower, call.context.span_id.to_bytes(8, "big"), count=2)
    [decided] = children(leader, forwarded.span_id)
    stages = children(leader, decided.span_id)
    assert (
        " ".join(it.name for it in stages)
        == "admit before_wait wait queue propose fsync commit apply"
    )
    assert attributes(forwarded)["tenure.via"] == granted.at.via == "forwarded"
    assert attributes(decided)["tenure.index"] == granted.at.index
    assert (
        call.start_time
        < decided.start_time_unix_nano
        < stages[-1].end_time_unix_nano
        < call.end_time
    )
    [trace] = {span.trace_id.hex() for _, span in collector.spans}
    assert int(trace, 16) == call.context.trace_id
    assert f'# {{trace_id="{trace}"}}' in metrics(cluster, follower)
    assert "secret" not in str(collector.spans)


def test_a_collector_that_hangs_delays_no_request(dev):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoint = f"http://127.0.0.1:{silent.getsockname()[1]}"
        cluster = dev("--nodes=1", TENURE_OTLP_ENDPOINT=endpoint, TENURE_TRACE_ONE_IN="1")
        measured = cluster.json("bench", "--seconds=2", "--endpoints", cluster.nodes[1]["rpc"])
        assert (measured["errors"], measured["p999_ms"] < 2000) == (0, True)
        wait_for(lambda: "dropped_traces_total 0" not in metrics(cluster, 1), "drops are counted")


def test_the_line_of_a_slow_request_blames_the_slow_disk(dev, tmp_path):
    control = tmp_path / "control"
    control.touch()
    cluster = dev(
        "--nodes=1",
        LD_PRELOAD=str(Path(find_binary()).with_name("libtenure_preload.so")),
        DISK_FAULTS_UNDER=str(tmp_path / "data"),
        DISK_FAULTS_CONTROL=str(control),
        TENURE_LOG_FORMAT="json",
        TENURE_SLOW_MS="1000",
    )
    cluster.client.acquire("mail", "held")
    cluster.client.wait("mail", "held", 1.1)
    control.write_text("sync-slow 1100\n")
    cluster.client.acquire("mail", "secret-key")
    control.write_text("")
    [line] = wait_for(
        lambda: [it for it in cluster.logs().splitlines() if "slow request" in it], "it"
    )
    fields = json.loads(line)["fields"]
    assert (
        fields["latency_ms"] >= fields["fsync_ms"] >= 1000 > fields["queue_ms"] + fields["apply_ms"]
    )
    assert "secret-key" not in line
