//! Tests of the ends of leases that only Rust has. `tests/clients` has those of all languages.

use std::convert::Infallible;
use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use serde::{Deserialize, Serialize, Serializer};
use tenure_api::Refusal;
use tenure_api::frame::Ask;
use tenure_client::{Client, Done, Event, ManualBootTime, NotKept, OnError, OnceError};
use tenure_state_machine::limits::BODY_BYTES;
use tenure_state_machine::{Answer, Command};
use tokio::sync::oneshot;

use crate::lease::{SECOND, assert_silent, client, held, soon};
use crate::node::PlayedNode;
use crate::once::{completion, done, grant, released};

pub(crate) async fn abandoned(node: &mut PlayedNode) {
    let (request, line) = soon(node.request()).await;
    let is_abandon = matches!(request.ask, Ask::Command { command: Command::Abandon(_), .. });
    assert!(is_abandon, "{request:?}");
    line.answer(&request, Answer::Abandoned);
}

/// Answers a complete. Returns the cause in its mark, if it has one.
pub(crate) async fn completed(node: &mut PlayedNode) -> Option<String> {
    let (request, line, complete) = completion(node).await;
    line.answer(&request, done(complete.token.get()));
    NotKept::of(&*complete.payload?).map(|mark| mark.error().to_owned())
}

#[derive(Debug, Deserialize)]
pub(crate) struct Explosive;

impl Serialize for Explosive {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        panic!("in a serializer")
    }
}

#[tokio::test]
async fn a_dropped_call_is_abandoned_unless_a_part_of_its_action_lives_on() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    for lives_on in [false, true] {
        let (begin, begun) = oneshot::channel();
        let run = client.once("mail", "1").run(async |lease| {
            begin.send(lives_on.then(|| lease.clone())).unwrap();
            pending::<Result<(), Infallible>>().await
        });
        let _handle = tokio::select! {
            _ = run => panic!("it never ends"),
            handle = grant(&mut node, 5).then(|()| begun) => handle,
        };
        if !lives_on {
            abandoned(&mut node).await;
        }
        soon(client.close()).await;
        clock.advance(3600 * SECOND);
        assert_silent(&mut node, &client).await;
    }
}

#[tokio::test]
async fn a_refused_result_is_sent_again_without_its_guard() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    for is_released in [false, true] {
        let lease = held(&mut node, &client, "1", 1).await;
        let play = async {
            let (request, line, _) = completion(&mut node).await;
            line.reply(&request, Err(Refusal::StorageFull));
        };
        assert!(tokio::join!(lease.complete(None), play).0.is_err());
        if is_released {
            // The retry is on its way, and never gets an answer.
            completion(&mut node).await;
            tokio::join!(lease.release(), released(&mut node)).0.unwrap();
        } else {
            lease.give_up().await;
            completed(&mut node).await;
        }
        soon(client.close()).await;
        clock.advance(3600 * SECOND);
        assert_silent(&mut node, &client).await;
    }
}

/// A program closes its client first, and then returns the error from `main`.
#[tokio::test]
async fn closing_marks_a_result_that_is_too_large_while_its_error_lives() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let run = client.once("mail", "1").run(async |_| Ok::<_, Infallible>("x".repeat(BODY_BYTES)));
    let (ran, ()) = tokio::join!(run, grant(&mut node, 5));
    assert_silent(&mut node, &client).await;
    let ((), mark) = tokio::join!(soon(client.close()), completed(&mut node));
    assert_eq!(mark.unwrap(), "too_large");
    assert!(matches!(ran, Err(OnceError::TooLarge { limit: BODY_BYTES, .. })));
}

#[tokio::test]
async fn a_panic_in_a_callback_leaves_nothing_open() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let builder = Client::builder().endpoints([node.address.clone()]).clock(Arc::new(clock));
    let client = builder.observer(|_: &str, _: Event| panic!("in an observer")).build().unwrap();
    let once = || client.once("mail", "1").wait(3600 * SECOND);

    let run = AssertUnwindSafe(once().run(async |_| Ok::<_, Infallible>(Explosive)));
    assert!(tokio::join!(run.catch_unwind(), grant(&mut node, 5)).0.is_err());
    assert_eq!(completed(&mut node).await.unwrap(), "unencodable");

    let failing = once().on_error(|_: &()| -> OnError { panic!("in a policy") });
    let run = AssertUnwindSafe(failing.run(async |_| Err::<u8, _>(())));
    assert!(tokio::join!(run.catch_unwind(), grant(&mut node, 6)).0.is_err());
    soon(client.close()).await;
    assert_silent(&mut node, &client).await;

    // No earlier call has kept its turn.
    let play = async {
        grant(&mut node, 7).await;
        completed(&mut node).await
    };
    let (ran, mark) = tokio::join!(once().run(async |_| Ok::<_, Infallible>(7)), play);
    assert_eq!((ran.unwrap(), mark), (Done::Ran(7), None));
}

#[tokio::test]
async fn a_failed_read_back_fails_the_first_caller_only_if_it_is_strict() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    enum Order {
        Fine,
        #[serde(skip_deserializing)]
        Undecodable,
        Panics(#[serde(deserialize_with = "panics")] u8),
        Forgets {
            #[serde(skip_deserializing)]
            id: u64,
        },
    }
    fn panics<'de, D: serde::Deserializer<'de>>(_: D) -> Result<u8, D::Error> {
        panic!("in a deserializer")
    }
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let (seen, events) = std::sync::mpsc::channel();
    let builder = Client::builder().endpoints([node.address.clone()]).clock(Arc::new(clock));
    let client = builder.observer(move |_: &str, event| seen.send(event).unwrap()).build().unwrap();
    for (order, event) in [
        (Order::Fine, None),
        (Order::Undecodable, Some(Event::UndecodableResult)),
        (Order::Panics(1), Some(Event::UndecodableResult)),
        (Order::Forgets { id: 42 }, Some(Event::LossyResult)),
    ] {
        for is_strict in [false, true] {
            let once = client.once("mail", "1");
            let once = if is_strict { once.strict() } else { once };
            let play = async {
                grant(&mut node, 5).await;
                completed(&mut node).await
            };
            let (ran, mark) = tokio::join!(once.run(async |_| Ok::<_, ()>(order.clone())), play);
            let fails = is_strict && event.is_some();
            match ran {
                Err(OnceError::Unwritten { value, .. }) if fails => assert_eq!(value, order),
                ran => assert_eq!((ran.unwrap(), fails), (Done::Ran(order.clone()), false)),
            }
            assert_eq!(mark.is_some(), fails || event == Some(Event::LossyResult), "{order:?}");
            let warned = events.try_iter().filter(|event| *event != Event::Ran).last();
            assert_eq!(warned, event.filter(|_| !is_strict), "{order:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_ending_is_retried_after_the_time_limit_of_its_call() {
    let net = tenure_transport::Memory::default();
    let mut node = PlayedNode::within(&net, "node");
    let builder = Client::builder().endpoints(["node"]).dialler(Arc::new(net));
    let builder = builder.clock(Arc::new(ManualBootTime::default()));
    let client = builder.timeout(SECOND).build().unwrap();
    let lease = held(&mut node, &client, "1", 1).await;
    let (ended, _unanswered) = tokio::join!(lease.abandon(), node.request());
    assert!(ended.is_err());
    abandoned(&mut node).await;
}

#[tokio::test]
async fn an_error_abandons_only_an_action_that_has_asked_for_an_earlier_run() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    for read in ["may_have_run", "took_over", "debug"] {
        let run = client.once("mail", read).run(async |lease| match read {
            "may_have_run" => Err::<(), _>(lease.may_have_run()),
            "took_over" => Err(lease.took_over().is_some()),
            _ => Err(format!("{lease:?}").is_empty()),
        });
        let play = async {
            grant(&mut node, 5).await;
            if read == "debug" {
                drop(released(&mut node).await)
            } else {
                abandoned(&mut node).await
            }
        };
        assert!(matches!(tokio::join!(run, play).0, Err(OnceError::Action(false))));
    }
}
