//! Tests of leases whose holders block or end their runtime. They use the real clock, and nodes in
//! their own runtime.

use std::sync::LazyLock;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use tenure_api::frame::{Ask, Request};
use tenure_client::{Client, Lease, Leased, Lost, ManualBootTime};
use tenure_state_machine::{Answer, Command, Completion, Token};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use crate::lease::{SECOND, answer_all, client, extended, held, soon};
use crate::node::{PlayedNode, acquired};

/// Heartbeats are sent every two seconds.
const LEASE: Duration = Duration::from_secs(6);

/// The runtime of the nodes.
static NODES: LazyLock<Runtime> = LazyLock::new(|| workers(1));

/// A node that grants every request. But it does not answer the first complete, or anything between
/// that and the second one.
struct Node {
    address: String,
    /// The requests that the node has got.
    seen: Receiver<Request>,
}

impl Node {
    fn start() -> Self {
        let mut node = NODES.block_on(PlayedNode::start());
        let (address, (sender, seen)) = (node.address.clone(), channel());
        NODES.spawn(async move {
            let mut completes = 0;
            loop {
                let (request, line) = node.request().await;
                if let Ask::Batch(_) = &request.ask {
                    answer_all(&request, &line, extended(61_000));
                } else {
                    let answer = match &request.ask {
                        Ask::Command { command: Command::Release(_), .. } => Answer::Released,
                        // The client sends this after an acquire that took long.
                        Ask::Command { command: Command::Extend(extend), .. } => {
                            extended(61_000)(extend.token)
                        }
                        Ask::Command { command: Command::Complete(_), .. } => {
                            completes += 1;
                            Answer::Completed(Completion {
                                token: Token::new(1).unwrap(),
                                completed_ms: 1,
                                expires_ms: 2,
                            })
                        }
                        Ask::Command { .. }
                        | Ask::Batch(_)
                        | Ask::Get { .. }
                        | Ask::Wait { .. }
                        | Ask::List(_)
                        | Ask::Change(_)
                        | Ask::Credentials
                        | Ask::Grants
                        | Ask::Records(_)
                        | Ask::Erase(_)
                        | Ask::Quotas => acquired(1),
                    };
                    // The first complete has no answer.
                    if completes != 1 {
                        line.answer(&request, answer);
                    }
                }
                let _ = sender.send(request);
            }
        });
        Self { address, seen }
    }

    /// Blocks the thread until the node gets a matching request.
    fn block_until(&self, is_it: impl Fn(&Ask) -> bool) {
        while !is_it(&self.seen.recv_timeout(5 * LEASE).expect("it does not come").ask) {}
    }
}

fn is_release(ask: &Ask) -> bool {
    matches!(ask, Ask::Command { command: Command::Release(_), .. })
}

async fn hold(address: String) -> Lease {
    let client = Client::builder().endpoints([address]).build().unwrap();
    let leased = client.lease("mail", "1").lease(LEASE).acquire().await;
    let Leased::Held(lease) = leased.unwrap() else { panic!("it is held") };
    lease
}

fn one_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn workers(count: usize) -> Runtime {
    Builder::new_multi_thread().worker_threads(count).enable_all().build().unwrap()
}

#[test]
fn an_action_that_blocks_its_thread_keeps_its_lease() {
    for runtime in [workers(2), workers(1), one_thread()] {
        let node = Node::start();
        let action = runtime.spawn(async move {
            let lease = hold(node.address.clone()).await;
            node.block_until(|ask| matches!(ask, Ask::Batch(_)));
            assert_eq!(lease.why_lost(), None);
        });
        runtime.block_on(action).unwrap();
    }
}

#[test]
fn a_lease_that_is_dropped_with_its_runtime_is_released() {
    let (node, runtime) = (Node::start(), workers(1));
    let lease = runtime.block_on(hold(node.address.clone()));
    runtime.spawn(async move {
        let _lease = lease;
        std::future::pending::<()>().await;
    });
    drop(runtime);
    node.block_until(is_release);
}

/// Programs do this if they call `block_on` for each call.
#[test]
fn a_complete_that_is_given_up_is_recorded_though_its_runtime_rests() {
    let is_complete = |ask: &Ask| matches!(ask, Ask::Command { command: Command::Complete(_), .. });
    let (node, runtime) = (Node::start(), one_thread());
    let lease = runtime.block_on(hold(node.address.clone()));
    runtime.block_on(async {
        let given_up = timeout(Duration::from_millis(50), lease.complete(None)).await;
        given_up.expect_err("the node does not answer");
    });
    drop(lease);
    node.block_until(is_complete);
    node.block_until(is_complete);
}

#[test]
fn a_loss_is_told_when_heartbeats_are_stuck() {
    let (stuck, actions) = (one_thread(), workers(1));
    let (mut node, clock) = (NODES.block_on(PlayedNode::start()), ManualBootTime::default());
    let client = client(&node, &clock);
    // With a test's clock, heartbeats run in this runtime. Nothing drives it from now on.
    let lease = stuck.block_on(held(&mut node, &client, "1", 1));
    let handle = lease.handle();
    let loss = actions.spawn(async move { soon(handle.lost()).await });
    clock.advance(27 * SECOND);
    assert_eq!(actions.block_on(loss).unwrap(), Lost::Expired);
    assert_eq!(actions.block_on(soon(lease.lost())), Lost::Expired);
}

/// On one connection, a heartbeat would wait behind a large result.
#[tokio::test]
async fn no_result_is_sent_on_the_connection_of_the_heartbeats() {
    let mut node = PlayedNode::start().await;
    let client = Client::builder().endpoints([node.address.clone()]).build().unwrap();
    let leased = client.lease("mail", "1").lease(LEASE).acquire();
    let play = async {
        let (mut results, mut beats) = (Vec::new(), Vec::new());
        while results.len() < 2 || beats.is_empty() {
            let (request, line) = node.request().await;
            if let Ask::Batch(_) = request.ask {
                answer_all(&request, &line, extended(61_000));
                beats.push(line);
            } else if let Ask::Command { command: Command::Complete(_), .. } = request.ask {
                line.reply(&request, Err(tenure_api::Refusal::StorageFull));
                results.push(line);
            } else if let Ask::Command { command: Command::Extend(extend), .. } = &request.ask {
                line.answer(&request, extended(61_000)(extend.token));
            } else {
                line.answer(&request, acquired(1));
            }
        }
        assert!(!results.iter().any(|result| result.is_same(&beats[0])));
    };
    let complete = async {
        let Ok(Leased::Held(lease)) = leased.await else { panic!("it is held") };
        // The first try is the caller's, and the second runs in the background.
        assert!(lease.complete(None).await.is_err());
    };
    crate::lease::soon(Box::pin(async { tokio::join!(play, complete) })).await;
}
