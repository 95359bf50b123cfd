//! A resent complete must not put its result into the log again.

use std::time::Duration;

use futures_util::future::join_all;
use tenure_api::frame::{Ask, Decided, Reply};
use tenure_state_machine::{Answer, Extend, Token};
use tokio::time::{sleep, timeout};

use super::{complete, fill_window, lease, with_syncs};
use crate::cluster::{Cluster, ms};

const RESULT: [u8; 5000] = [7; 5000];

async fn with_lease() -> (Cluster, Extend) {
    let cluster = with_syncs(300).await;
    let held = lease(&cluster.caller(1).await, "test", 30_000).await.unwrap();
    (cluster, held)
}

/// Sends the complete to a node after a delay, on a new connection.
async fn send(cluster: &Cluster, id: u64, delay: Duration, held: &Extend) -> Decided {
    sleep(delay).await;
    let ask = Ask::Command { command: complete(held.clone(), RESULT.to_vec()), wait_ms: 0 };
    let reply = cluster.caller(id).await.ask(ask).await;
    let Ok(Reply::Answer(decided)) = reply else { panic!("{reply:?}") };
    decided
}

/// A second copy in the log would get `AlreadyComplete` with a position in an entry. A read has none.
#[track_caller]
fn assert_stored_once(responses: &[Decided]) {
    for Decided { answer, at } in responses {
        let is_read = matches!(answer, Answer::AlreadyComplete(_)) && at.slot.is_none();
        assert!(is_read || matches!(answer, Answer::Completed(_)), "{answer:?} at {at:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_resend_shares_a_queued_complete() {
    let (cluster, held) = with_lease().await;
    let copies = [(1, 50), (1, 100), (2, 150)].map(|(id, at)| send(&cluster, id, ms(at), &held));
    let ((), answers) = tokio::join!(fill_window(&cluster), join_all(copies));
    assert_stored_once(&answers);
}

#[tokio::test(start_paused = true)]
async fn a_resend_shares_a_complete_in_flight() {
    let (cluster, held) = with_lease().await;
    let copies = [(1, 0), (1, 100), (2, 150)].map(|(id, at)| send(&cluster, id, ms(at), &held));
    assert_stored_once(&join_all(copies).await);
}

#[tokio::test(start_paused = true)]
async fn a_read_answers_the_resend_of_an_applied_complete() {
    let (cluster, held) = with_lease().await;
    let first = send(&cluster, 1, ms(0), &held).await;
    let Answer::Completed(completion) = first.answer else { panic!("{first:?}") };
    for resent in join_all([1, 2].map(|id| send(&cluster, id, ms(500), &held))).await {
        assert_eq!(resent.answer, Answer::AlreadyComplete(completion.clone()));
        assert_eq!(resent.at.slot, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_resend_is_stored_although_the_first_caller_has_disconnected() {
    for (is_queued, resent_ms) in [(true, 100), (true, 200), (false, 100), (false, 200)] {
        let (cluster, held) = with_lease().await;
        let (_, first, second) = tokio::join!(
            join_all(is_queued.then(|| fill_window(&cluster))),
            timeout(ms(150), send(&cluster, 1, ms(50), &held)),
            send(&cluster, 1, ms(resent_ms), &held),
        );
        first.unwrap_err();
        assert_stored_once(&[second]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_complete_with_another_token_is_not_a_resend() {
    let (cluster, held) = with_lease().await;
    let other = Extend { token: Token::new(held.token.get() - 1).unwrap(), ..held.clone() };
    let others = join_all([0, 100, 2000].map(|at| send(&cluster, 1, ms(at), &other)));
    let (own, others) = tokio::join!(send(&cluster, 1, ms(50), &held), others);
    assert!(matches!(own.answer, Answer::Completed(_)), "{own:?}");
    assert!(others.iter().all(|it| matches!(it.answer, Answer::LeaseLost(_))), "{others:?}");
}
