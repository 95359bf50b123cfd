"""OpenTelemetry spans and metrics for ``once``, ``lock`` and the middleware.

Install ``tenure[opentelemetry]``, and call :func:`instrument`.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import sys
import time
import weakref
from collections.abc import Callable, Iterable, Mapping
from contextvars import ContextVar, Token
from typing import TYPE_CHECKING, Any, cast

from opentelemetry import context, metrics, propagate, trace

from tenure import errors
from tenure._internal.call import trace as hooks
from tenure._internal.call.trace import Headers, Watch
from tenure._internal.lease.hold import Holding

if TYPE_CHECKING:
    from tenure import AsyncClient, Client

__all__ = ["instrument"]

log = logging.getLogger("tenure")


_BUCKETS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300)
_FAULTS = {"failed", "lost", "not_recorded", "refused", "store_unreachable"}
_FAULTS |= {"internal", "lease_lost", "record_unreadable", "response_broken"}
_EARLY_REFUSALS = {"key_missing", "key_malformed", "body_broken", "body_too_large"}

_spans: weakref.WeakValueDictionary[int, trace.Span] = weakref.WeakValueDictionary()
"""The recording spans of calls, by ID."""
_requests: ContextVar[Mapping[str, Watch]] = ContextVar("tenure_requests")
"""The running requests, by service. A server span begins with an empty OpenTelemetry context, which
therefore cannot hold them."""
_SERVER_SPANS = ("opentelemetry.instrumentation.wsgi", "opentelemetry.instrumentation.asgi")
"""The instrumentation of every web framework imports one of these modules."""


def instrument(
    client: Client | AsyncClient,
    *,
    tracer_provider: trace.TracerProvider | None = None,
    meter_provider: metrics.MeterProvider | None = None,
    include_keys: bool = False,
    keep_span_current: bool = False,
) -> None:
    """Turns on OpenTelemetry spans and metrics for the ``once`` and ``lock`` calls of ``client``,
    and for the requests of any middleware that uses it. Call this function once, at startup.

    The providers default to the global ones. Spans omit idempotency keys, unless ``include_keys``
    adds them as the attribute ``tenure.key``. An exception from the SDK never fails a call, and is
    logged once per exception type.

    Once a web framework's instrumentation is imported, a wrapped handler without an outer span
    starts with no current span, so that the instrumentation can create its server span. If the
    application is not instrumented, set ``keep_span_current`` to make the handler's spans children
    of ``tenure.action``.
    """
    tracer = trace.get_tracer("tenure", tracer_provider=tracer_provider)
    meter = metrics.get_meter("tenure", meter_provider=meter_provider)
    client._cluster.telemetry = Telemetry(tracer, meter, include_keys, keep_span_current)
    hooks.on_batch = _link


@functools.cache
def _warn_once(kind: str) -> None:
    log.warning("OpenTelemetry raised %s, so spans or metrics are missing", kind)


def _harmless[F: Callable[..., Any]](function: F) -> F:
    """Keeps the errors of a tracer or meter from the call."""

    @functools.wraps(function)
    def guarded(*args: Any, **kwargs: Any) -> Any:
        try:
            return function(*args, **kwargs)
        except Exception as error:  # noqa: BLE001 - an SDK may raise anything
            _warn_once(type(error).__name__)
            return None

    return cast("F", guarded)


@_harmless
def _link(parents: Iterable[str | None]) -> None:
    """Links the sampled calls of a batch to the first one, whose trace has the node's spans."""
    sampled = [it.split("-") for it in dict.fromkeys(parents) if it and it.endswith("1")]
    if len(sampled) > 1:
        _, trace_id, span_id, _ = sampled[0]
        first = trace.SpanContext(int(trace_id, 16), int(span_id, 16), False, trace.TraceFlags(1))
        for _, _, span_id, _ in sampled[1:]:
            if (span := _spans.get(int(span_id, 16))) is not None and span.is_recording():
                span.add_link(first)


class Telemetry:
    """The instruments of one client. Only this package uses the class."""

    def __init__(
        self,
        tracer: trace.Tracer,
        meter: metrics.Meter,
        include_keys: bool,
        keep_span_current: bool = False,
    ) -> None:
        self.tracer, self.include_keys = tracer, include_keys
        self.keep_span_current = keep_span_current
        self.calls = meter.create_counter("tenure.client.calls", "{call}", "Calls by outcome")
        seconds = functools.partial(
            meter.create_histogram, unit="s", explicit_bucket_boundaries_advisory=_BUCKETS
        )
        self.waits = seconds("tenure.client.wait.duration", description="Time to acquire a key")
        self.actions = seconds("tenure.client.action.duration", description="Time in the action")

    def call(self, operation: str, scope: str, key: str) -> Watch:
        """Begins a ``once`` or a ``lock``."""
        watch = _SpanWatch(self, operation, scope)
        watch.wait(key)
        return watch

    def request(self, service: str, headers: Headers | None = None) -> Watch:
        """Begins a request of a middleware."""
        return _SpanWatch(self, "request", service, headers)

    @_harmless
    def note(self, service: str, outcome: str) -> None:
        """Notes what has become of the current request."""
        watch = _requests.get({}).get(service)
        if isinstance(watch, Watch):
            watch.acted(outcome)
        elif outcome in _EARLY_REFUSALS:
            watch = self.request(service)
            watch.acted(outcome)
            watch.end()


class _SpanWatch(Watch):
    """The span of one call, and that of its current phase."""

    def __init__(
        self, telemetry: Telemetry, operation: str, scope: str, headers: Headers | None = None
    ) -> None:
        self._telemetry = telemetry
        self._labels: dict[str, Any] = {"tenure.operation": operation, "tenure.scope": scope}
        self._span: trace.Span = trace.INVALID_SPAN
        self._phase: tuple[trace.Span, metrics.Histogram, float] | None = None
        self._tokens: list[tuple[Token[Mapping[str, Watch]], Any]] = []
        self._for_handler: context.Context | None = None
        """The context in which the handler begins its own server span, if it does."""
        self._outcome: str | None = None
        self._route: str | None = None
        self._has_acted = self._took_over = self._has_ended = False
        self._begin(operation, scope, headers)

    @_harmless
    def _begin(self, operation: str, scope: str, headers: Headers | None) -> None:
        outer = context.get_current()
        self._attach(outer)
        if operation == "request":
            _requests.set({**_requests.get(), scope: self})
        if headers is not None and not trace.get_current_span().get_span_context().is_valid:
            self._continue_trace(headers)
            # Under a current span, that instrumentation would create no server span.
            is_imported = any(module in sys.modules for module in _SERVER_SPANS)
            if is_imported and not self._telemetry.keep_span_current:
                self._for_handler = outer
        self._span = self._enter(f"tenure.{operation}", self._labels) or trace.INVALID_SPAN

    @_harmless
    def _continue_trace(self, headers: Headers) -> None:
        self._attach(propagate.extract(headers(), context.get_current()))

    @_harmless
    def _attach(self, inner: context.Context) -> None:
        self._tokens.append((_requests.set(_requests.get({})), context.attach(inner)))

    @_harmless
    def _detach(self) -> None:
        """Restores what was current before this call first changed it. A block may end in another
        context than it began in, as in a synchronous dependency of FastAPI. OpenTelemetry would log
        an error for a token of that context, so a token of our own is tried first."""
        tokens, self._tokens = self._tokens, []
        for own, token in tokens:
            with contextlib.suppress(ValueError):
                _requests.reset(own)
                context.detach(token)
                return

    @_harmless
    def _enter(self, name: str, attributes: dict[str, Any] | None = None) -> trace.Span | None:
        span = self._telemetry.tracer.start_span(name, attributes=attributes)
        self._attach(trace.set_span_in_context(span))
        if span.is_recording():
            _spans[span.get_span_context().span_id] = span
        return span

    def _begin_phase(self, name: str, histogram: metrics.Histogram) -> None:
        self._end_phase()
        self._phase = self._enter(name) or trace.INVALID_SPAN, histogram, time.perf_counter()

    @_harmless
    def _end_phase(self) -> None:
        phase, self._phase = self._phase, None
        if phase is None:
            return
        span, histogram, began = phase
        seconds = time.perf_counter() - began
        if self._span is not trace.INVALID_SPAN and not self._has_ended:
            self._attach(trace.set_span_in_context(self._span))
        _harmless(span.end)()
        histogram.record(seconds, self._labels)

    def route(self, template: str | None) -> None:
        self._route = template

    @_harmless
    def wait(self, key: str) -> None:
        self._begin_phase("tenure.acquire", self._telemetry.waits)
        if self._telemetry.include_keys:
            self._span.set_attribute("tenure.key", key)

    def acquired(self, answer: object) -> None:
        if isinstance(answer, Holding):
            self._has_acted, self._took_over = True, answer.grant.took_over is not None
            self._begin_phase("tenure.action", self._telemetry.actions)
            if self._for_handler is not None:
                self._attach(self._for_handler)
        else:
            self.acted("replayed")

    def acted(self, outcome: str) -> None:
        self._end_phase()
        # A response from a receipt is recorded like the handler's.
        if outcome != "ran" or self._outcome is None:
            self._outcome = outcome

    def end(self, error: BaseException | None = None) -> None:
        if not self._has_ended:
            self._has_ended = True
            self._end_phase()
            outcome = self._final_outcome(error)
            labels = {**self._labels, "tenure.outcome": outcome}
            if self._route:
                labels["route"] = self._route
            if self._took_over:
                labels["tenure.took_over"] = True
            _harmless(self._telemetry.calls.add)(1, labels)
            self._end_span(labels, type(error).__name__ if error is not None else outcome)

    @_harmless
    def _end_span(self, labels: dict[str, Any], error_type: str) -> None:
        self._detach()
        self._span.set_attributes(labels)
        if labels["tenure.outcome"] in _FAULTS:
            # The message of an error may contain a key.
            self._span.set_attribute("error.type", error_type)
            self._span.set_status(trace.StatusCode.ERROR)
        self._span.end()

    def _final_outcome(self, error: BaseException | None) -> str:
        if error is None:
            return self._outcome or ("failed" if self._has_acted else "cancelled")
        cause = error.__cause__ if isinstance(error, errors.NotRecorded) else error
        if isinstance(cause, errors.LeaseLost):
            return "lost"
        if self._has_acted:
            is_own = self._outcome == "ran" and isinstance(error, errors.NotRecorded)
            return "not_recorded" if is_own else "failed"
        if isinstance(error, errors.AlreadyInProgress):
            return "key_reused" if error.fingerprint_differs else "in_progress"
        if isinstance(error, errors.FingerprintMismatch):
            return "key_reused"
        if isinstance(error, errors.NoResult):
            return "replayed"
        if isinstance(error, (errors.Unavailable, errors.OutcomeUnknown)):
            return "store_unreachable"
        return "refused" if isinstance(error, errors.TenureError) else "cancelled"
