"""Spans and metrics, through the real SDK and a real node."""

import asyncio
import io
import threading
from collections import Counter
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from unittest import mock

import pytest
from opentelemetry import trace
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import tenure
from cluster import Cluster, find_binary, wait_for
from tenure import asgi, wsgi
from tenure.opentelemetry import instrument

NODE_SPANS: list[Any] = []


class Collector(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        for part in ExportTraceServiceRequest.FromString(body).resource_spans:
            NODE_SPANS.extend(span for scope in part.scope_spans for span in scope.spans)
        self.send_response_only(200)
        self.end_headers()


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    with HTTPServer(("127.0.0.1", 0), Collector) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        folder, url = tmp_path_factory.mktemp("node"), f"http://127.0.0.1:{server.server_port}"
        with Cluster(find_binary(), folder, "--nodes=1", TENURE_OTLP_ENDPOINT=url) as node:
            yield node.endpoints
        server.shutdown()


class Sdk:
    def __init__(self, client: tenure.Client | tenure.AsyncClient, *, keys: bool = False) -> None:
        self.exporter, self.reader = InMemorySpanExporter(), InMemoryMetricReader()
        traces, meters = TracerProvider(), MeterProvider([self.reader])
        traces.add_span_processor(SimpleSpanProcessor(self.exporter))
        self.span = traces.get_tracer("test").start_as_current_span
        instrument(client, tracer_provider=traces, meter_provider=meters, include_keys=keys)

    def spans(self, name: str) -> list[Any]:
        return [span for span in self.exporter.get_finished_spans() if span.name == name]

    def points(self, name: str) -> list[Any]:
        data: Any = self.reader.get_metrics_data()
        metrics = data.resource_metrics[0].scope_metrics[0].metrics
        return [point for it in metrics if it.name == name for point in it.data.data_points]

    def calls(self) -> Counter[str]:
        points = self.points("tenure.client.calls")
        return Counter({" ".join(it.attributes.values()): it.value for it in points})


def test_one_trace_has_a_request_its_wait_its_action_and_the_commit(endpoints: list[str]) -> None:
    def app(environ: Any, start: Any) -> list[bytes]:
        with sdk.span("query"):
            start("500 Error" if environ["HTTP_IDEMPOTENCY_KEY"] == "bad" else "201 Created", [])
        return [b"made"]

    def post(key: str) -> None:
        environ = {"REQUEST_METHOD": "POST", "PATH_INFO": "/", "HTTP_IDEMPOTENCY_KEY": key}
        list(middleware({**environ, "wsgi.input": io.BytesIO()}, mock.Mock()))

    with tenure.Client(endpoints) as client:
        middleware = wsgi.Idempotency(app, client, "shop", lambda _: "secret-user")
        sdk = Sdk(client)
        with sdk.span("POST") as server:
            post("secret-key")
            assert trace.get_current_span() is server
        names = ("tenure.request", "tenure.acquire", "tenure.action", "query")
        [request], [acquire], [action], [query] = map(sdk.spans, names)
        assert request.parent == server.get_span_context()
        assert acquire.parent == action.parent == request.context
        assert query.parent == action.context

        def commits_under(span: Any) -> bool:
            parent = span.context.span_id.to_bytes(8, "big")
            requests = [it.span_id for it in NODE_SPANS if it.parent_span_id == parent]
            return any(it.name == "commit" and it.parent_span_id in requests for it in NODE_SPANS)

        wait_for(lambda: commits_under(acquire) and commits_under(request), "the node's spans")
        for key in ("secret-key", "bad", "a b"):
            post(key)
    outcomes = ("ran", "replayed", "failed", "key_malformed")
    assert sdk.calls() == Counter(f"request shop {it}" for it in outcomes)
    assert [it.count for it in sdk.points("tenure.client.wait.duration")] == [3]
    assert [it.count for it in sdk.points("tenure.client.action.duration")] == [2]
    assert "secret" not in str([it.to_json() for it in sdk.exporter.get_finished_spans()])


def test_once_and_lock_are_counted_by_outcome(endpoints: list[str]) -> None:
    with tenure.Client(endpoints) as client:
        sdk = Sdk(client, keys=True)
        client.once("s", "a", lambda: 1, fingerprint="a" * 16)
        client.once("s", "a", lambda: 1, fingerprint="a" * 16)
        with pytest.raises(tenure.FingerprintMismatch):
            client.once("s", "a", lambda: 1, fingerprint="b" * 16)
        with pytest.raises(ZeroDivisionError):
            client.once("s", "b", lambda: 1 / 0)
        with client.lock("s", "c"), pytest.raises(tenure.AlreadyInProgress):
            client.lock("s", "c", timeout=0).__enter__()
    once = [f"once s {it}" for it in ("ran", "replayed", "key_reused", "failed")]
    assert sdk.calls() == Counter([*once, "lock s ran", "lock s in_progress"])
    assert [it.attributes["tenure.key"] for it in sdk.spans("tenure.once")] == list("aaab")
    assert not trace.get_current_span().get_span_context().is_valid


def test_asyncio_calls_share_a_batch_and_link_to_its_trace(endpoints: list[str]) -> None:
    async def app(_: Any, __: Any, send: Any) -> None:
        async with client.lock("async", "lock"):
            await asyncio.gather(
                *(client.once("async", n, mock.AsyncMock(return_value=1)) for n in range(20))
            )
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": b"ok"})

    async def main() -> None:
        middleware = asgi.Idempotency(app, client, "api", lambda _: "user")
        head = {"type": "http", "method": "POST", "path": "/", "query_string": b""}
        async with client:
            for _ in range(2):
                body: asyncio.Queue[Any] = asyncio.Queue()
                body.put_nowait({"type": "http.request"})
                scope = {**head, "headers": [(b"idempotency-key", b"k")]}
                await middleware(scope, body.get, mock.AsyncMock())

    client = tenure.AsyncClient(endpoints)
    sdk = Sdk(client)
    asyncio.run(main())
    others = ["lock async ran", "request api ran", "request api replayed"]
    assert sdk.calls() == Counter(["once async ran"] * 20 + others)
    acquires = sdk.spans("tenure.acquire")
    linked = {link.context.span_id for it in acquires for link in it.links}
    assert linked
    assert linked <= {it.context.span_id for it in acquires if not it.links}


def test_a_broken_sdk_changes_no_call(endpoints: list[str]) -> None:
    broken = mock.Mock()
    broken.get_tracer().start_span.side_effect = RuntimeError
    broken.get_meter().create_counter().add.side_effect = RuntimeError
    broken.get_meter().create_histogram().record.side_effect = RuntimeError
    with tenure.Client(endpoints) as client:
        instrument(client, tracer_provider=broken, meter_provider=broken)
        with client.lock("broken", "lock"):
            assert client.once("broken", "k", lambda: 1) == tenure.Ran(1)
