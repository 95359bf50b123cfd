"""The client's spans beside the real instrumentation of Flask and Django."""

import asyncio
from collections.abc import Iterator
from typing import Any

import fastapi
import flask
import pytest
import werkzeug.test
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.test import override_settings
from opentelemetry import trace
from opentelemetry.instrumentation.django import DjangoInstrumentor
from opentelemetry.instrumentation.flask import FlaskInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from scripted import Node
from services import Handled
from tenure import asgi, wsgi
from tenure.opentelemetry import instrument

TRACE, CALLER = 0xABC, 0xDEF
HEADERS = {"idempotency-key": "k", "traceparent": f"00-{TRACE:032x}-{CALLER:016x}-01"}


class Traces:
    def __init__(self) -> None:
        self.exporter, self.provider = InMemorySpanExporter(), TracerProvider()
        self.provider.add_span_processor(SimpleSpanProcessor(self.exporter))

    def instrumented(self, client: Any) -> Any:
        instrument(client, tracer_provider=self.provider)
        return client

    def query(self, *_: object) -> Handled:
        with self.provider.get_tracer("test").start_as_current_span("query"):
            return Handled(201, "made")

    def by_name(self) -> dict[str, Any]:
        spans = self.exporter.get_finished_spans()
        return {"server" if it.kind is trace.SpanKind.SERVER else it.name: it for it in spans}

    def check(self, *, has_server_span: bool = True) -> None:
        spans = self.by_name()
        assert {it.context.trace_id for it in spans.values()} == {TRACE}
        around = spans["server" if has_server_span else "tenure.action"]
        assert spans["query"].parent.span_id == around.context.span_id
        assert spans["tenure.request"].attributes["tenure.outcome"] == "ran"
        assert spans["server" if has_server_span else "tenure.request"].parent.span_id == CALLER
        assert trace.get_current_span() is trace.INVALID_SPAN


@pytest.fixture
def traces(caplog: pytest.LogCaptureFixture) -> Iterator[Traces]:
    yield Traces()
    assert not caplog.get_records("call")


@pytest.fixture
def django(traces: Traces) -> Iterator[None]:
    with override_settings(MIDDLEWARE=[], HANDLER=traces.query):
        DjangoInstrumentor().instrument(tracer_provider=traces.provider)
        yield
        DjangoInstrumentor().uninstrument()


def post_wsgi(traces: Traces, app: Any) -> None:
    with traces.instrumented(Node().client()) as client:
        site = werkzeug.test.Client(wsgi.Idempotency(app, client, "shop", lambda _: "ada"))
        assert site.post("/", headers=HEADERS, buffered=True).status_code == 201


async def post_asgi(app: Any) -> None:
    fields = [(name.encode(), value.encode()) for name, value in HEADERS.items()]
    scope = {"type": "http", "method": "POST", "path": "/", "query_string": b"", "headers": fields}
    received: asyncio.Queue[Any] = asyncio.Queue()
    sent: asyncio.Queue[Any] = asyncio.Queue()
    received.put_nowait({"type": "http.request"})
    await app(scope, received.get, sent.put)
    assert sent.get_nowait()["status"] == 201


@pytest.mark.parametrize("is_instrumented", [True, False])
def test_flask(traces: Traces, monkeypatch: pytest.MonkeyPatch, is_instrumented: bool) -> None:
    app = flask.Flask(__name__)
    app.add_url_rule("/", "order", lambda: ("made", traces.query().status), methods=["POST"])
    if is_instrumented:
        FlaskInstrumentor.instrument_app(app, tracer_provider=traces.provider)  # type: ignore[no-untyped-call]
    else:
        # As in a program that has not imported it.
        monkeypatch.setattr("tenure.opentelemetry._SERVER_SPANS", (), raising=False)
    post_wsgi(traces, app.wsgi_app)
    traces.check(has_server_span=is_instrumented)


@pytest.mark.usefixtures("django")
def test_django_under_wsgi(traces: Traces) -> None:
    post_wsgi(traces, get_wsgi_application())
    traces.check()


@pytest.mark.anyio
@pytest.mark.usefixtures("django")
async def test_django_under_asgi(traces: Traces) -> None:
    async with traces.instrumented(Node().async_client()) as client:
        await post_asgi(asgi.Idempotency(get_asgi_application(), client, "shop", lambda _: "ada"))
    traces.check()


def test_a_lock_in_a_synchronous_dependency_logs_nothing(traces: Traces) -> None:
    def locked() -> Iterator[None]:
        with client.lock("accounts", "ada"):
            yield

    app = fastapi.FastAPI()
    app.post("/", status_code=201, dependencies=[fastapi.Depends(locked)])(lambda: None)
    with traces.instrumented(Node().client()) as client:
        asyncio.run(post_asgi(app))
    assert traces.by_name()["tenure.lock"].attributes["tenure.outcome"] == "ran"


@pytest.mark.parametrize("keeps", [False, True])
def test_instrumentation_that_is_imported_but_unused(traces: Traces, keeps: bool) -> None:
    app = flask.Flask(__name__)
    app.add_url_rule("/", "order", lambda: ("made", traces.query().status), methods=["POST"])
    with Node().client() as client:
        options: Any = {"keep_span_current": True} if keeps else {}
        instrument(client, tracer_provider=traces.provider, **options)
        site = werkzeug.test.Client(wsgi.Idempotency(app, client, "shop", lambda _: "ada"))
        site.post("/", headers=HEADERS, buffered=True)
    if keeps:
        traces.check(has_server_span=False)
    else:
        assert traces.by_name()["query"].parent is None
