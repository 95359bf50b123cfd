"""Tracing without a dependency on OpenTelemetry: a call's trace, and the hooks for its span."""

import sys
from collections.abc import Callable, Iterable, Mapping
from typing import Protocol

Headers = Callable[[], Mapping[str, str]]
"""Returns the headers of a request, by their names in lower case."""

on_batch: Callable[[Iterable[str | None]], None] | None = None
"""Gets the traces of the calls in each batch. :mod:`tenure.opentelemetry` sets it."""


class Watch:
    """Receives the progress of one call or request, and ignores it. An instrumented client uses
    the subclass in :mod:`tenure.opentelemetry`. No method raises."""

    def route(self, template: str | None) -> None:
        """The request is for the route with this template, if that is known."""

    def wait(self, key: str) -> None:
        """The call begins to acquire its key."""

    def acquired(self, answer: object) -> None:
        """The call has a lease and begins its action, or has a stored result."""

    def acted(self, outcome: str) -> None:
        """The action has ended, or will not run."""

    def end(self, error: BaseException | None = None) -> None:
        """The call has ended, and raises ``error`` if there is one. Only the first call counts."""

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        self.end(error)


UNWATCHED = Watch()


class Instruments(Protocol):
    """What calls and requests need of :class:`tenure.opentelemetry.Telemetry`."""

    def call(self, operation: str, scope: str, key: str) -> Watch: ...

    def request(self, service: str, headers: Headers | None = None) -> Watch: ...

    def note(self, service: str, outcome: str) -> None: ...


def traceparent() -> str | None:
    """OpenTelemetry's current span, as the header of W3C Trace Context.

    A program that has a span has imported OpenTelemetry, so this package need not depend on it.
    """
    current = getattr(sys.modules.get("opentelemetry.trace"), "get_current_span", None)
    if current is None:
        return None
    span = current().get_span_context()
    if not span.is_valid:
        return None
    return f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags & 1:02x}"
