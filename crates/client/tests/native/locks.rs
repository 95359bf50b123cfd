//! Locks while their client closes, and while the cluster is unavailable.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tenure_api::frame::Ask;
use tenure_client::{Client, LeaseError, LockError, Lost, ManualBootTime, OnceError};
use tenure_state_machine::{Answer, Command};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::lease::{SECOND, assert_silent, client, soon};
use crate::node::{PlayedNode, acquired};
use crate::withdrawals::start;

/// Runs `test` while the node accepts every command. Returns the commands, too.
pub(crate) async fn accepting<T>(
    node: &mut PlayedNode,
    test: impl Future<Output = T>,
) -> (T, Vec<&'static str>) {
    let mut seen = Vec::new();
    let accept = async {
        loop {
            let (request, line) = node.request().await;
            let (name, answer) = match request.ask {
                Ask::Command { command: Command::Acquire(_), .. } => ("acquire", acquired(1)),
                Ask::Command { command: Command::Release(_), .. } => ("release", Answer::Released),
                Ask::Command { command: Command::Abandon(_), .. } => ("abandon", Answer::Abandoned),
                _ => panic!("{request:?}"),
            };
            seen.push(name);
            line.answer(&request, answer);
        }
    };
    let value = tokio::select! { value = Box::pin(soon(test)) => value, never = accept => never };
    (value, seen)
}

async fn take(client: &Client) -> Result<(), LockError<()>> {
    client.lock("s", "other").run(async |_| Ok(())).await
}

#[tokio::test(start_paused = true)]
async fn close_waits_for_a_block_and_admits_only_its_nested_locks() {
    let ((mut node, client), began) = (start(), Notify::new());
    let repeat = async {
        loop {
            let block = async |_| {
                began.notify_one();
                sleep(SECOND).await;
                take(&client).await
            };
            if let Err(error) = client.lock("s", "k").run(block).await {
                return error;
            }
        }
    };
    let close = async {
        began.notified().await;
        client.close().await;
    };
    let ((error, ()), seen) = accepting(&mut node, async { tokio::join!(repeat, close) }).await;
    assert!(matches!(error, LockError::Closed), "{error:?}");
    assert_eq!(seen, ["acquire", "acquire", "release", "release"]);
    accepting(&mut node, take(&client)).await.0.expect("the client can be used again");
}

#[tokio::test(start_paused = true)]
async fn close_waits_briefly_for_another_block_and_never_for_its_own() {
    let ((mut node, client), began, started) = (start(), Notify::new(), Instant::now());
    let endless = client.lock("s", "k").run(async |_| {
        client.close().await;
        began.notify_one();
        std::future::pending::<Result<(), ()>>().await
    });
    let close = async {
        began.notified().await;
        client.close().await;
    };
    accepting(&mut node, async {
        tokio::select! { _ = endless => {}, () = close => {} }
    })
    .await;
    assert_eq!(started.elapsed().as_secs(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_is_final() {
    let (mut node, client) = start();
    client.clone().shutdown().await;
    assert!(matches!(soon(take(&client)).await, Err(LockError::Closed)));
    let once = client.once("s", "k").run(async |_| Ok::<_, ()>(())).await;
    assert!(matches!(once, Err(OnceError::Lease(LeaseError::Closed))));
    let many =
        client.once_many("s", [1], |id| *id).in_order().run(async |_, _| Ok::<_, ()>(())).await;
    assert!(matches!(many.items[..], [Err(OnceError::Lease(LeaseError::Closed))]));
    assert_silent(&mut node, &client).await;
}

#[tokio::test(start_paused = true)]
async fn a_kept_lock_is_not_released_when_its_block_succeeds() {
    let (mut node, client) = start();
    let kept = client.lock("s", "k").run(async |lock| {
        lock.keep();
        Ok::<_, ()>(())
    });
    assert_eq!(accepting(&mut node, kept).await.1, ["acquire"]);
    assert_silent(&mut node, &client).await;
}

#[tokio::test]
async fn after_max_hold_a_lock_is_abandoned_unless_its_work_goes_on() {
    for (goes_on, sent) in [(false, &["acquire", "abandon"][..]), (true, &["acquire"])] {
        let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
        let (client, mut worker) = (client(&node, &clock), None);
        let overdue = client.lock("s", "k").max_hold(SECOND).run(async |lock| {
            worker = goes_on.then_some(lock);
            clock.advance(2 * SECOND);
            std::future::pending::<Result<(), ()>>().await
        });
        let (ended, seen) = accepting(&mut node, overdue).await;
        assert!(matches!(ended, Err(LockError::LeaseLost(Lost::MaxHold))), "{ended:?}");
        assert_eq!((&seen[..], worker.is_some()), (sent, goes_on));
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_at_a_wrong_endpoint_warns_once_after_the_timeout() {
    static WARNINGS: AtomicU32 = AtomicU32::new(0);
    let net = Arc::new(tenure_transport::Memory::default());
    let client = Client::builder().endpoints(["nobody"]).dialler(net).build().unwrap();
    let request = client.lease("s", "k").wait(Duration::MAX);
    let mut waiting =
        Box::pin(request.for_lock(|_, _| _ = WARNINGS.fetch_add(1, Ordering::SeqCst)).acquire());
    for (seconds, warnings) in [(9, 0), (5, 1), (100, 1)] {
        assert!(timeout(seconds * SECOND, &mut waiting).await.is_err());
        assert_eq!(WARNINGS.load(Ordering::SeqCst), warnings);
    }
}
