//! Tests of actions that run once. The nodes answer as each test wants.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tenure_api::frame::{Ask, Request};
use tenure_client::{
    Client, Codec, CompleteError, Done, Event, LeaseError, Lost, ManualBootTime, OnError, OnceError,
};
use tenure_state_machine::limits::BODY_BYTES;
use tenure_state_machine::{
    Answer, Command, Complete, Completion, Fingerprint, Holder, LeaseLost, Payload, Release,
    Replay, TookOver,
};
use tokio::sync::oneshot;

use crate::lease::{SECOND, assert_silent, client, extends, soon, token};
use crate::node::{Line, PlayedNode, acquired, attempt};

pub(crate) fn done(number: u64) -> Answer {
    Answer::Completed(Completion { token: token(number), completed_ms: 1, expires_ms: 2 })
}

pub(crate) fn replay(payload: Option<Payload>) -> Answer {
    let payload = payload.map(Arc::new);
    Answer::Replay(Replay { token: token(3), payload, completed_ms: 1, expires_ms: 2 })
}

pub(crate) fn json(text: &str) -> Payload {
    let kind = Some("application/json".to_owned());
    Payload::new(kind, text.as_bytes().to_vec(), BTreeMap::new()).unwrap()
}

pub(crate) async fn grant(node: &mut PlayedNode, token: u64) {
    let (request, line) = soon(node.request()).await;
    attempt(&request);
    line.answer(&request, acquired(token));
}

pub(crate) async fn completion(node: &mut PlayedNode) -> (Request, Line, Complete) {
    let (request, line) = soon(node.request()).await;
    let Ask::Command { command: Command::Complete(complete), .. } = &request.ask else {
        panic!("no complete: {request:?}")
    };
    let complete = complete.clone();
    (request, line, complete)
}

pub(crate) async fn released(node: &mut PlayedNode) -> Release {
    let (request, line) = soon(node.request()).await;
    let Ask::Command { command: Command::Release(release), .. } = &request.ask else {
        panic!("no release: {request:?}")
    };
    line.answer(&request, Answer::Released);
    release.clone()
}

#[tokio::test]
async fn a_result_is_recorded_as_it_is_written_and_replayed_as_it_is_read() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    for (codec, kind) in
        [(Codec::Json, "application/json"), (Codec::Bincode, "application/octet-stream")]
    {
        let once = || client.once("mail", "order-1").codec(codec);
        let value = ("sent".to_owned(), 7_u64);
        let play = async {
            grant(&mut node, 5).await;
            let (request, line, complete) = completion(&mut node).await;
            line.answer(&request, done(5));
            complete
        };
        let run = once().run(|lease| async move {
            assert_eq!(lease.token(), token(5));
            Ok::<_, Infallible>(("sent".to_owned(), 7_u64))
        });
        let (ran, complete) = soon(async { tokio::join!(run, play) }).await;
        assert_eq!(ran.unwrap(), Done::Ran(value.clone()));
        let payload = complete.payload.unwrap();
        assert_eq!(payload.kind(), Some(kind));

        let play = async {
            let (request, line) = soon(node.request()).await;
            line.answer(&request, replay(Some((*payload).clone())));
        };
        let run = once().run(async |_| -> Result<(String, u64), Infallible> { unreachable!() });
        let (replayed, ()) = soon(async { tokio::join!(run, play) }).await;
        assert_eq!(replayed.unwrap(), Done::Replayed(value));
    }
    assert_silent(&mut node, &client).await;
}

#[tokio::test]
async fn bytes_and_payloads_are_kept_as_they_are() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let play = async {
        grant(&mut node, 5).await;
        let (request, line, complete) = completion(&mut node).await;
        line.answer(&request, done(5));
        assert_eq!(complete.payload.unwrap().body(), [0, 255]);
        grant(&mut node, 6).await;
        let (request, line, complete) = completion(&mut node).await;
        line.answer(&request, done(6));
        assert_eq!(complete.payload, None, "none is not empty");
    };
    let run = async {
        let bytes = client.once("mail", "1").run_bytes(async |_| Ok::<_, Infallible>(vec![0, 255]));
        assert_eq!(bytes.await.unwrap(), Done::Ran(vec![0, 255]));
        let none = client.once("mail", "2").run_payload(async |_| Ok::<_, Infallible>(None));
        assert_eq!(none.await.unwrap(), Done::Ran(None));
    };
    soon(async { tokio::join!(run, play) }).await;
}

/// The timeout of a payment may come after the payment.
#[tokio::test]
async fn an_error_that_means_perhaps_leaves_the_lease_to_run_out() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let decide = |error: &&str| match *error {
        "refused" => OnError::Release,
        _ => OnError::Keep,
    };
    let charge = || client.once("mail", "1").on_error(decide);
    let (timed_out, ()) =
        tokio::join!(charge().run(async |_| Err::<(), _>("timeout")), grant(&mut node, 5));
    assert!(matches!(timed_out, Err(OnceError::Action("timeout"))));
    assert_silent(&mut node, &client).await;

    let play = async {
        grant(&mut node, 6).await;
        assert_eq!(released(&mut node).await.token, token(6));
    };
    let (refused, ()) = tokio::join!(charge().run(async |_| Err::<(), _>("refused")), play);
    assert!(matches!(refused, Err(OnceError::Action("refused"))));

    // The error says nothing of an earlier run. After a release, no call would check its effect.
    let play = async {
        let (request, line) = soon(node.request()).await;
        let answer = Answer::Acquired {
            token: token(9),
            lease_until_ms: 31_000,
            ttl_until_ms: 90_000,
            resumed: true,
            took_over: None,
        };
        line.answer(&request, answer);
    };
    let (refused, ()) = tokio::join!(charge().run(async |_| Err::<(), _>("refused")), play);
    assert!(matches!(refused, Err(OnceError::Action("refused"))));
    assert_silent(&mut node, &client).await;

    // An action that is dropped or panics has no error, but may have had its effect.
    let (begin, begun) = oneshot::channel::<()>();
    let dropped = charge().run(|_| {
        begin.send(()).unwrap();
        std::future::pending::<Result<(), &str>>()
    });
    let play = async {
        grant(&mut node, 7).await;
        begun.await.unwrap();
    };
    tokio::select! {
        _ = dropped => panic!("it never ends"),
        () = play => {}
    }
    let once = client.once("mail", "1").on_error(OnError::Keep);
    let panicked = tokio::spawn(async move {
        once.run(async |_| -> Result<(), Infallible> { panic!("on fire") }).await.unwrap()
    });
    grant(&mut node, 8).await;
    assert!(panicked.await.unwrap_err().is_panic());
    clock.advance(3600 * SECOND);
    assert_silent(&mut node, &client).await;
}

#[tokio::test]
async fn an_action_learns_whether_it_may_have_run_before() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let dead = TookOver { token: token(4), holder: Holder::new("w1").unwrap(), acquired_ms: 9 };
    for (took_over, resumed, may_have_run) in
        [(None, false, false), (Some(dead), false, true), (None, true, true)]
    {
        let answer = Answer::Acquired {
            token: token(5),
            lease_until_ms: 31_000,
            ttl_until_ms: 90_000,
            resumed,
            took_over: took_over.clone(),
        };
        let play = async {
            let (request, line) = soon(node.request()).await;
            assert_eq!(attempt(&request), "remembered");
            line.answer(&request, answer);
            let (request, line, _) = completion(&mut node).await;
            line.answer(&request, done(5));
        };
        let run = client.once("mail", "1").attempt("remembered").run(|lease| async move {
            assert_eq!(lease.took_over(), took_over.as_ref());
            Ok::<_, Infallible>(lease.may_have_run())
        });
        let (ran, ()) = soon(async { tokio::join!(run, play) }).await;
        assert_eq!(ran.unwrap(), Done::Ran(may_have_run));
    }
    let long = client.once("mail", "1").attempt("x".repeat(65));
    let refused = long.run(async |_| Ok::<_, Infallible>(())).await;
    assert!(matches!(refused, Err(OnceError::Lease(LeaseError::Invalid(_)))));
}

#[tokio::test]
async fn a_service_counts_what_happens_in_each_scope() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let seen = Arc::new(Mutex::new(Vec::new()));
    let counted = Arc::clone(&seen);
    let client = Client::builder()
        .endpoints([node.address.clone()])
        .clock(Arc::new(clock.clone()))
        .observer(move |scope: &str, event: Event| {
            counted.lock().unwrap().push((scope.to_owned(), event))
        })
        .build()
        .unwrap();
    let events = || -> Vec<Event> {
        let seen = std::mem::take(&mut *seen.lock().unwrap());
        seen.into_iter().map(|(scope, event)| (scope == "mail").then_some(event).unwrap()).collect()
    };
    let once = || client.once("mail", "secret");

    let play = async {
        grant(&mut node, 5).await;
        let (request, line, _) = completion(&mut node).await;
        line.answer(&request, done(5));
    };
    let (ran, ()) = tokio::join!(once().run(async |_| Ok::<_, Infallible>(7)), play);
    assert_eq!((ran.unwrap(), events()), (Done::Ran(7), vec![Event::Ran]));

    let play = async {
        let (request, line) = soon(node.request()).await;
        line.answer(&request, replay(Some(json("7"))));
    };
    let waits = once().wait(SECOND).run(async |_| Ok::<_, Infallible>(8));
    let (replayed, ()) = tokio::join!(waits, play);
    assert_eq!(replayed.unwrap(), Done::Replayed(7));
    assert!(matches!(events()[..], [Event::Replayed, Event::Waited(_)]));

    let play = async {
        let (request, line) = soon(node.request()).await;
        let answer = Answer::Acquired {
            token: token(6),
            lease_until_ms: 31_000,
            ttl_until_ms: 90_000,
            resumed: false,
            took_over: Some(TookOver {
                token: token(4),
                holder: Holder::default(),
                acquired_ms: 9,
            }),
        };
        line.answer(&request, answer);
    };
    let lost = once().run(|_| {
        clock.advance(3600 * SECOND);
        std::future::pending::<Result<(), Infallible>>()
    });
    let (lost, ()) = tokio::join!(lost, play);
    assert!(matches!(lost, Err(OnceError::LeaseLost(_))), "{lost:?}");
    assert_eq!(events(), [Event::TookOver, Event::Lost]);
}

#[tokio::test]
async fn a_panic_goes_on_after_the_release() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let probe = client.clone();
    for early in [true, false] {
        let client = client.clone();
        let run = tokio::spawn(async move {
            let once = client.once("mail", "1");
            let run = once.run(|_| {
                assert!(!early, "at once");
                async { panic!("later") }
            });
            let _: Result<Done<()>, OnceError<(), Infallible>> = run.await;
        });
        grant(&mut node, 5).await;
        let (request, line) = soon(node.request()).await;
        assert!(matches!(request.ask, Ask::Command { command: Command::Release(_), .. }));
        assert_silent(&mut node, &probe).await;
        assert!(!run.is_finished(), "it waits for the release");
        line.answer(&request, Answer::Released);
        let panic = run.await.unwrap_err().into_panic();
        let message = panic.downcast_ref::<&str>().map(|message| (*message).to_owned());
        let message = message.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap();
        assert!(message.contains(if early { "at once" } else { "later" }), "{message}");
    }
}

#[tokio::test]
async fn a_definite_loss_drops_the_action_at_once() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let (alive, mut dropped) = oneshot::channel::<()>();
    let (begin, begun) = oneshot::channel::<()>();
    let lost = LeaseLost::Stolen { current_token: token(9) };
    let play = async {
        grant(&mut node, 5).await;
        begun.await.unwrap();
        clock.advance(10 * SECOND);
        let (request, line) = soon(node.request()).await;
        assert_eq!(extends(&request).len(), 1);
        let answer = Answer::LeaseLost(lost.clone());
        let decided = tenure_api::frame::Decided { answer, at: crate::node::AT };
        line.reply(&request, Ok(tenure_api::frame::Reply::Batch(vec![Ok(decided)])));
    };
    let run = client.once("mail", "1").run(|_| async move {
        let _alive = alive;
        begin.send(()).unwrap();
        std::future::pending::<Result<(), Infallible>>().await
    });
    let (stopped, ()) = soon(async { tokio::join!(run, play) }).await;
    let Err(OnceError::LeaseLost(Lost::Taken(found))) = stopped else { panic!("{stopped:?}") };
    assert_eq!(found, lost);
    assert!(matches!(dropped.try_recv(), Err(oneshot::error::TryRecvError::Closed)));
}

/// This can happen after a suspension: the lease is over, and the event that the action waits for
/// has come, too.
#[tokio::test]
async fn an_action_takes_no_step_after_its_lease_has_passed() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let (begin, begun) = oneshot::channel::<()>();
    let (go, gone) = oneshot::channel::<()>();
    let went_on = AtomicBool::new(false);
    let play = async {
        grant(&mut node, 5).await;
        begun.await.unwrap();
        go.send(()).unwrap();
        clock.advance(3600 * SECOND);
    };
    let run = client.once("mail", "1").run(|_| async {
        begin.send(()).unwrap();
        gone.await.unwrap();
        went_on.store(true, Ordering::Relaxed);
        Ok::<_, Infallible>(7)
    });
    let (ran, ()) = soon(async { tokio::join!(run, play) }).await;
    assert!(matches!(ran, Err(OnceError::LeaseLost(Lost::Expired))), "{ran:?}");
    assert!(!went_on.load(Ordering::Relaxed));
}

/// The action has run to its end. If another caller had taken the record, the cluster would refuse
/// the result.
#[tokio::test]
async fn the_result_of_a_step_that_has_outlasted_the_lease_is_recorded() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let play = async {
        grant(&mut node, 5).await;
        let (request, line, _) = completion(&mut node).await;
        line.answer(&request, done(5));
    };
    let run = client.once("mail", "1").run(async |_| {
        clock.advance(3600 * SECOND);
        Ok::<_, Infallible>(7)
    });
    let (ran, ()) = soon(async { tokio::join!(run, play) }).await;
    assert_eq!(ran.unwrap(), Done::Ran(7));
}

#[tokio::test]
async fn a_result_that_cannot_be_recorded_in_time_is_handed_back_and_not_released() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let play = async {
        grant(&mut node, 5).await;
        completion(&mut node).await
    };
    let once = client.once("mail", "1").record_within(Duration::from_millis(60));
    let (ran, _) = tokio::join!(once.run(async |_| Ok::<_, Infallible>(7)), play);
    let Err(OnceError::NotRecorded { value: 7, lease, source: CompleteError::Call(_) }) = ran
    else {
        panic!("{ran:?}")
    };
    assert_eq!(lease.why_lost(), None, "it is still held");
    let (request, line, complete) = completion(&mut node).await;
    assert_eq!(complete.payload.unwrap().body(), b"7", "the recording goes on");
    line.answer(&request, done(5));
    soon(client.close()).await;

    let play = async {
        grant(&mut node, 6).await;
        let (request, line, _) = completion(&mut node).await;
        line.answer(&request, Answer::LeaseLost(LeaseLost::Absent));
    };
    let (ran, ()) =
        tokio::join!(client.once("mail", "1").run(async |_| Ok::<_, Infallible>(7)), play);
    assert!(
        matches!(&ran, Err(OnceError::NotRecorded { source: CompleteError::LeaseLost(_), .. })),
        "{ran:?}"
    );
    assert_eq!(ran.unwrap_err().into_value(), Some(7));
    clock.advance(3600 * SECOND);
    assert_silent(&mut node, &client).await;
}

#[tokio::test]
async fn a_result_over_the_limit_keeps_the_lease_for_a_smaller_one() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let big = || "x".repeat(BODY_BYTES);
    let run = client.once("mail", "1").run(|_| async { Ok::<_, Infallible>(big()) });
    let (ran, ()) = tokio::join!(run, grant(&mut node, 5));
    let Err(OnceError::TooLarge { value, lease, limit: BODY_BYTES, size }) = ran else {
        panic!("{ran:?}")
    };
    assert_eq!((value.len(), size), (BODY_BYTES, BODY_BYTES + 2), "with its quotes");
    clock.advance(10 * SECOND);
    let (beat, _) = soon(node.request()).await;
    assert_eq!(extends(&beat)[0].token, token(5), "heartbeats go on");
    let small = Some(Arc::new(json("\"x\"")));
    let play = async {
        let (request, line, complete) = completion(&mut node).await;
        line.answer(&request, done(5));
        complete.payload
    };
    let (completed, stored) = tokio::join!(lease.complete(small.clone()), play);
    completed.unwrap();
    assert_eq!(stored, small);
}

#[tokio::test]
async fn calls_of_one_client_at_once_make_one_acquire() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let runs = AtomicUsize::new(0);
    let once = || {
        client.clone().once("mail", "1").wait(20 * SECOND).run(async |_| {
            runs.fetch_add(1, Ordering::Relaxed);
            Ok::<_, Infallible>(7)
        })
    };
    let play = async {
        grant(&mut node, 5).await;
        let (request, line, _) = completion(&mut node).await;
        line.answer(&request, done(5));
    };
    let (ran, ()) = tokio::join!(join_all((0..50).map(|_| once())), play);
    let ran: Vec<Done<u8>> = ran.into_iter().map(Result::unwrap).collect();
    assert_eq!(ran.iter().filter(|done| done.is_ran()).count(), 1);
    assert!(ran.iter().all(|done| done.into_inner() == 7));
    assert_eq!(runs.load(Ordering::Relaxed), 1);
    assert_silent(&mut node, &client).await;

    // Later calls ask the cluster, because the record may have expired.
    let play = async {
        let (request, line) = soon(node.request()).await;
        line.answer(&request, replay(Some(json("8"))));
    };
    let (ran, ()) = tokio::join!(join_all((0..50).map(|_| once())), play);
    assert!(ran.into_iter().all(|done| matches!(done, Ok(Done::Replayed(8)))));
}

#[tokio::test]
async fn when_one_of_the_calls_fails_the_next_one_tries() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let tries = AtomicUsize::new(0);
    let once = || {
        client.clone().once("mail", "1").wait(20 * SECOND).run(async |_| {
            match tries.fetch_add(1, Ordering::Relaxed) {
                0 => Err("no paper"),
                _ => Ok(7),
            }
        })
    };
    let play = async {
        grant(&mut node, 5).await;
        released(&mut node).await;
        grant(&mut node, 6).await;
        let (request, line, _) = completion(&mut node).await;
        line.answer(&request, done(6));
    };
    let (ran, ()) = tokio::join!(join_all((0..10).map(|_| once())), play);
    let failed = ran.iter().filter(|ran| matches!(ran, Err(OnceError::Action(_)))).count();
    let replayed = ran.iter().filter(|ran| matches!(ran, Ok(Done::Replayed(7)))).count();
    assert_eq!((failed, replayed, tries.load(Ordering::Relaxed)), (1, 8, 2));
    assert_silent(&mut node, &client).await;
}

#[tokio::test]
async fn calls_with_other_fingerprints_are_for_the_cluster_to_judge() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let print = |digit: &str| Fingerprint::new(digit.repeat(16)).unwrap();
    let once = |digit| {
        let once = client.once("mail", "1").fingerprint(print(digit));
        once.run(|_| async { Ok::<u8, Infallible>(7) })
    };
    let play = async {
        let (first, line) = soon(node.request()).await;
        let (second, other_line) = soon(node.request()).await;
        let (stored, received) = (print("a"), print("b"));
        line.answer(&first, replay(Some(json("7"))));
        other_line.answer(&second, Answer::FingerprintMismatch { stored, received });
    };
    let (first, second, ()) = tokio::join!(once("a"), once("b"), play);
    assert!(matches!(first, Ok(Done::Replayed(7))));
    assert!(matches!(second, Err(OnceError::Lease(LeaseError::FingerprintMismatch { .. }))));
}

#[tokio::test]
async fn a_call_that_may_not_wait_for_another_one_asks_the_cluster() {
    let (mut node, clock) = (PlayedNode::start().await, ManualBootTime::default());
    let client = client(&node, &clock);
    let (go, gone) = oneshot::channel::<()>();
    let slow = client.once("mail", "1").attempt("mine").run(|_| async {
        gone.await.unwrap();
        Ok::<_, Infallible>(7)
    });
    let play = async {
        grant(&mut node, 5).await;
        let hasty = client.once("mail", "1").attempt("mine").wait(Duration::ZERO);
        let ask = async {
            let (request, line) = soon(node.request()).await;
            assert_ne!(attempt(&request), "mine", "the cluster would grant it the same lease");
            let (holder, token) = (Holder::default(), token(5));
            let fingerprint_differs = false;
            let retry_after_ms = 30_000;
            let answer = Answer::InProgress { retry_after_ms, holder, token, fingerprint_differs };
            line.answer(&request, answer);
        };
        let (refused, ()) = tokio::join!(hasty.run(async |_| Ok::<_, Infallible>(8)), ask);
        assert!(matches!(refused, Err(OnceError::Lease(LeaseError::InProgress { .. }))));
        go.send(()).unwrap();
        let (request, line, _) = completion(&mut node).await;
        line.answer(&request, done(5));
    };
    let (ran, ()) = tokio::join!(slow, play);
    assert_eq!(ran.unwrap(), Done::Ran(7));
}
