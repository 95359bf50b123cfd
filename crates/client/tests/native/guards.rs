//! Guards that are adopted, and guards that outlive their lease.

use std::time::Duration;

use tenure_api::frame::Ask;
use tenure_client::ManualBootTime;
use tenure_state_machine::{Answer, Command, Completion, Name};
use tokio::time::timeout;

use crate::lease::{SECOND, client, extended, held, soon, token};
use crate::node::PlayedNode;

#[tokio::test]
async fn a_slot_of_a_semaphore_is_adopted() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let (client, name) = (client(&node, &clock), Name::new("pool", "gpu").unwrap());
    let play = async {
        let (request, line) = soon(node.request()).await;
        let Ask::Command { command: Command::Extend(extend), .. } = &request.ask else {
            panic!("not extended: {request:?}")
        };
        assert_eq!(extend.name, name.slot(2));
        line.answer(&request, extended(41_000)(token(7)));
    };
    let (lease, ()) = tokio::join!(client.adopt(name.slot(2), token(7), 30 * SECOND), play);
    let lease = lease.unwrap();
    assert_eq!((lease.name(), lease.handle().slot()), (&name, 2));
}

#[tokio::test]
async fn a_completed_guard_is_never_lost() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let lease = held(&mut node, &client, "1", 1).await;
    let play = async {
        let (request, line) = soon(node.request()).await;
        let done = Completion { token: token(1), completed_ms: 1000, expires_ms: 2000 };
        line.answer(&request, Answer::Completed(done));
    };
    tokio::join!(lease.complete(None), play).0.unwrap();
    clock.advance(60 * SECOND);
    assert_eq!(lease.why_lost(), None);
    assert!(timeout(Duration::ZERO, lease.lost()).await.is_err());
    assert!(lease.handle().is_lost(), "its action must still stop");
}
