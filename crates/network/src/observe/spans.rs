//! Which requests are traced, and what is known of one.

use std::fmt::Debug;
use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;
use std::time::Duration;

use tenure_api::TraceParent;
use tenure_state_machine::{At, Via};

use crate::observe::stages::Stage;

/// Sends traced requests to a collector.
pub trait Exporter: Debug + Send + Sync {
    /// Takes a request that has ended just now. It must not block.
    fn take(&self, request: TracedRequest);
}

/// How a node traces.
#[derive(Debug, Clone)]
pub struct Tracing {
    /// Where the spans go.
    pub exporter: Arc<dyn Exporter>,
    /// The sampling interval N: one in N requests without a parent begins a trace.
    pub one_in: Option<NonZeroU32>,
}

/// The span of a request on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// The span's ids.
    pub own: TraceParent,
    /// The id of the caller's span. None if the trace begins here.
    pub parent: Option<NonZeroU64>,
}

/// An answered request that is part of a trace.
#[derive(Debug, Clone)]
pub struct TracedRequest {
    /// The request's span.
    pub span: Span,
    /// The request, as the metrics name it.
    pub operation: &'static str,
    /// The request's outcome, as the metrics name it.
    pub outcome: &'static str,
    /// Whether the cluster could not decide it.
    pub is_error: bool,
    /// Which node knew the answer.
    pub via: Option<Via>,
    /// Where a command was decided.
    pub at: Option<At>,
    /// The time from its arrival to its answer.
    pub length: Duration,
    /// Where that time went.
    pub stages: Vec<Stage>,
}

impl Tracing {
    /// The span of a request, if it is sampled. For a forwarded one, the other node has decided that.
    pub(crate) fn sample(&self, parent: Option<TraceParent>, forwarded: bool) -> Option<Span> {
        let trace_id = match parent {
            Some(parent) if parent.sampled => parent.trace_id,
            None if !forwarded && rand::random_ratio(1, self.one_in?.get()) => rand::random(),
            Some(_) | None => return None,
        };
        let own = TraceParent { trace_id, span_id: rand::random(), sampled: true };
        Some(Span { own, parent: parent.map(|parent| parent.span_id) })
    }
}
