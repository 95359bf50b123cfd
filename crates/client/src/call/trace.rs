//! Finds the trace that a call is part of.

use tenure_api::TraceParent;

/// OpenTelemetry's current span. `tracing-opentelemetry` sets it, too.
#[cfg(feature = "opentelemetry")]
pub(crate) fn current() -> Option<TraceParent> {
    use opentelemetry::trace::TraceContextExt as _;

    opentelemetry::Context::map_current(|context| {
        let span = context.span();
        let span = span.span_context();
        let trace_id = u128::from_be_bytes(span.trace_id().to_bytes());
        TraceParent::new(trace_id, u64::from_be_bytes(span.span_id().to_bytes()), span.is_sampled())
    })
}

#[cfg(not(feature = "opentelemetry"))]
pub(crate) fn current() -> Option<TraceParent> {
    None
}
