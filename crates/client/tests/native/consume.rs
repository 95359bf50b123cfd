//! What `consume` logs. `tests/clients` tests what it does.

use std::fmt::{Debug, Write as _};
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_api::Refusal;
use tenure_client::{Client, ConsumeError, ManualBootTime};
use tenure_transport::Memory;
use tracing::field::Field;
use tracing::instrument::WithSubscriber as _;
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::lease::{SECOND, client};
use crate::locks::accepting;
use crate::node::{PlayedNode, Seen};
use crate::withdrawals::start;

#[derive(Default)]
struct Warnings(Mutex<Vec<String>>);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN && metadata.target().contains("consume")
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |_: &Field, value: &dyn Debug| write!(line, "{value:?} ").unwrap());
        self.0.lock().push(line);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// Makes a call that ends with `RetryLater`, and returns its warnings.
async fn warnings_of<E>(client: &Client, scope: &str, action: impl Fn() -> E) -> Vec<String> {
    let warnings = Arc::<Warnings>::default();
    let call = client.consume(scope, "k").wait(std::time::Duration::ZERO);
    let call = Box::pin(call.run(|_| async { Err::<(), E>(action()) }));
    let ended = call.with_subscriber(Arc::clone(&warnings)).await;
    assert!(matches!(ended, Err(ConsumeError::RetryLater(_))));
    warnings.0.lock().clone()
}

#[tokio::test(start_paused = true)]
async fn the_first_failure_is_logged_if_no_node_has_ever_responded() {
    let builder = Client::builder().endpoints(["nobody"]).dialler(Arc::new(Memory::default()));
    let client = builder.build().unwrap();
    assert!(warnings_of(&client, "a", || ()).await.concat().contains("nobody"));
    assert!(warnings_of(&client, "b", || ()).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_logged_at_once_but_an_election_is_not() {
    for (refusal, count) in [(Refusal::StorageFull, 1), (Refusal::NoLeader, 0)] {
        let (mut node, client) = start();
        tokio::spawn(async move {
            loop {
                if let Seen::Request(request, line) = node.next().await {
                    line.reply(&request, Err(refusal.clone()));
                }
            }
        });
        assert_eq!(warnings_of(&client, "a", || ()).await.len(), count);
    }
}

#[tokio::test]
async fn an_error_after_a_lost_lease_is_logged() {
    /// It implements neither `Debug` nor `Display`.
    struct OutOfStock;

    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let action = || {
        clock.advance(60 * SECOND);
        OutOfStock
    };
    let (warnings, _) = accepting(&mut node, warnings_of(&client, "a", action)).await;
    assert!(warnings.concat().contains("OutOfStock"), "{warnings:?}");
}
