"""Finds the trace that a call is part of."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Callable

on_batch: Callable[[Iterable[str | None]], None] | None = None
"""Gets the traces of the calls in each batch. :mod:`tenure.opentelemetry` sets it."""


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
