//! Spans as protobuf. The numbers of the fields are those of OTLP 1.0, which are stable.
//!
//! The generated messages would bring an SDK and a code generator for the three wire types here.
//! `tests/observability` reads these bytes with the official decoder.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use tenure_network::TracedRequest;
use tenure_storage::Identity;

const KIND_INTERNAL: u64 = 1;
const KIND_SERVER: u64 = 2;
const STATUS_ERROR: u64 = 2;
/// The field with the attributes, in a resource and in a span.
const OF_RESOURCE: u64 = 1;
const OF_SPAN: u64 = 9;

/// `Resource`: the node. `given` attributes are added to its own, or replace them.
pub(super) fn resource(node: &Identity, given: &BTreeMap<String, String>) -> Vec<u8> {
    let id = node.node_id.to_string();
    let mut all = BTreeMap::from([
        ("service.name", "tenure"),
        ("service.version", crate::version::BUILD),
        ("service.instance.id", id.as_str()),
        ("tenure.cluster_id", node.cluster_id.as_str()),
    ]);
    all.extend(given.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    let add = |resource: Message, (key, value)| resource.attribute(OF_RESOURCE, key, &text(value));
    all.into_iter().fold(Message::default(), add).0
}

/// `ExportTraceServiceRequest`. Each request comes with its end, as the time since 1970.
pub(super) fn request(resource: &[u8], batch: &[(TracedRequest, Duration)]) -> Vec<u8> {
    let mut scope_spans = Message::default().bytes(1, &text("tenure").0);
    for (request, end) in batch {
        let (start, own) = (end.saturating_sub(request.length), request.span.own);
        let span = |id: NonZeroU64, parent: Option<NonZeroU64>, name: &str, start, length| {
            let parent = parent.map(|id| id.get().to_be_bytes());
            Message::default()
                .bytes(1, &own.trace_id.get().to_be_bytes())
                .bytes(2, &id.get().to_be_bytes())
                .bytes(4, parent.as_slice().as_flattened())
                .bytes(5, name.as_bytes())
                .time(7, start)
                .time(8, start + length)
        };
        let whole = span(own.span_id, request.span.parent, "request", start, request.length);
        scope_spans = scope_spans.bytes(2, &describe(whole, request).0);
        for stage in &request.stages {
            let part = span(
                rand::random(),
                Some(own.span_id),
                stage.name,
                start + stage.offset,
                stage.length,
            );
            scope_spans = scope_spans.bytes(2, &part.number(6, KIND_INTERNAL).0);
        }
    }
    let resource_spans = Message::default().bytes(1, resource).bytes(2, &scope_spans.0);
    Message::default().bytes(1, &resource_spans.0).0
}

fn describe(span: Message, request: &TracedRequest) -> Message {
    let mut span = span
        .number(6, KIND_SERVER)
        .attribute(OF_SPAN, "tenure.operation", &text(request.operation))
        .attribute(OF_SPAN, "tenure.outcome", &text(request.outcome));
    if let Some(via) = request.via {
        span = span.attribute(OF_SPAN, "tenure.via", &text(via.name()));
    }
    if let Some(at) = request.at {
        span = span.attribute(OF_SPAN, "tenure.index", &Message::default().number(3, at.index));
    }
    if request.is_error {
        span = span.bytes(15, &Message::default().number(3, STATUS_ERROR).0);
    }
    span
}

/// `AnyValue` with a string, or `InstrumentationScope` with its name.
fn text(text: &str) -> Message {
    Message::default().bytes(1, text.as_bytes())
}

#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn attribute(self, field: u64, key: &str, value: &Self) -> Self {
        self.bytes(field, &text(key).bytes(2, &value.0).0)
    }

    fn number(self, field: u64, value: u64) -> Self {
        self.varint(field << 3).varint(value)
    }

    fn time(self, field: u64, time: Duration) -> Self {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.varint(field << 3 | 1).raw(&nanos.to_le_bytes())
    }

    fn bytes(self, field: u64, bytes: &[u8]) -> Self {
        self.varint(field << 3 | 2).varint(bytes.len() as u64).raw(bytes)
    }

    fn varint(self, value: u64) -> Self {
        let [low, ..] = value.to_le_bytes();
        if value < 0x80 { self.raw(&[low]) } else { self.raw(&[low | 0x80]).varint(value >> 7) }
    }

    fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }
}
