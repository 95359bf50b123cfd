//! Acquires one batch of items.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use tenure_api::frame::Decided;
use tenure_state_machine::{Acquire, Answer, Command, Replay};
use tokio::time::{Instant, sleep, timeout_at};

use crate::call::client::Client;
use crate::call::error::{CallError, Obstacle};
use crate::call::operations::AcquireOutcome;
use crate::call::settle::asked_pause;
use crate::lease::held::Terms;
use crate::once::acquire::{Answered, Unclaimed, ask};
use crate::once::leased::{LeaseError, Leased};
use crate::once::withdrawal::OwnAttempt;

/// A batch that takes longer than this may be in a region that is cut off.
const OVERDUE: Duration = Duration::from_millis(500);

/// Sends acquires as one batch. Those that it does not decide are sent alone: if it is refused as a
/// whole, or has no room for a replay.
pub(super) async fn acquire_batch(
    client: Client,
    acquires: Vec<Acquire>,
    terms: Terms,
) -> Vec<Result<Leased, LeaseError>> {
    // After a call has returned early, its own client must not find the record in progress.
    let deadline = Instant::now() + client.timeout();
    for acquire in &acquires {
        if let Some(recording) = client.shared.pending.get(&acquire.name) {
            let _ = timeout_at(deadline, recording.finished()).await;
        }
    }
    let has_left = Arc::default();
    let (asking, granting) = (client.until(&has_left), client.clone());
    let work = async move {
        let sent_at = asking.shared.clock.now();
        let not_after_ms = asking.shared.time.at_most_in(sent_at, asking.timeout());
        let command = |one: &Acquire| Command::Acquire(Acquire { not_after_ms, ..one.clone() });
        let known = vec![OnceLock::new(); acquires.len()];
        let in_doubt = Arc::<AtomicBool>::default();
        let own = |acquire| {
            let mut own = OwnAttempt::new(&granting, acquire, 1, Duration::ZERO);
            own.in_doubt = Arc::clone(&in_doubt);
            own
        };
        let (attempts, batching): (Vec<_>, _) =
            (acquires.iter().map(own).collect(), asking.tracked(&in_doubt));
        let answers = tokio::select! {
            biased;
            true = look_up(&asking, &acquires, &known) => Ok((Vec::new(), false)),
            answers = batching.send_batch(acquires.iter().map(command).collect()) => answers,
        };
        let ((answers, was_resent), outage) = match answers {
            Ok(answers) => (answers, None),
            Err(CallError::Refused(_)) => (Default::default(), None),
            Err(error) => (Default::default(), Some(error)),
        };
        let asked = answers.iter().filter_map(|answer| match answer {
            Err(CallError::Refused(refusal))
            | Err(CallError::Unknown { last: Some(Obstacle::Refusal(refusal)), .. }) => {
                Some(asked_pause(refusal))
            }
            _ => None,
        });
        let pause = asked.max().unwrap_or_default().min(asking.timeout());
        // Each answer, and whether its attempt may hold the record.
        let mut answers = answers.into_iter().map(|answer| match answer {
            Ok(Decided { answer, .. }) => (matches!(answer, Answer::Acquired { .. }), Some(answer)),
            Err(CallError::Unknown { seen, .. }) => (true, seen.map(|seen| seen.answer)),
            Err(CallError::Refused(_) | CallError::Unavailable { .. }) => (false, None),
        });
        let (asking, granting, outage) = (&asking, &granting, &outage);
        let each =
            acquires.into_iter().zip(known).zip(attempts).map(|((acquire, known), mut own)| {
                let (may_hold, answer) =
                    answers.next().unwrap_or((in_doubt.load(Ordering::Relaxed), None));
                own.in_doubt = Arc::new(may_hold.into());
                let answer = answer.filter(|answer| *answer != Answer::TooLate);
                let answer = answer.or_else(|| known.into_inner().map(Answer::Replay));
                async move {
                    let (name, fingerprint) = (acquire.name.clone(), acquire.fingerprint.clone());
                    let answered = match (answer, outage) {
                        (Some(answer), _) => Answered::plain(AcquireOutcome::of(answer)?, sent_at),
                        (None, Some(error)) => return Err(error.clone().into()),
                        (None, None) => {
                            if !pause.is_zero() {
                                sleep(pause).await;
                            }
                            Box::pin(ask(asking.tracked(&own.in_doubt), acquire, 1, Duration::ZERO))
                                .await?
                        }
                    };
                    let has_stray_send = was_resent || answered.has_stray_send;
                    let leased = granting.leased(name, fingerprint, terms, answered).await;
                    leased.inspect(|leased| leased.resolve(own, has_stray_send))
                }
            });
        join_all(each).await
    };
    Unclaimed::new(client, has_left, Box::pin(work)).await
}

/// Fills in the replays that the region's node knows, and returns whether it knows all. It does not
/// wait for the batch to fail: by then a node that is cut off has stopped answering.
async fn look_up(client: &Client, acquires: &[Acquire], known: &[OnceLock<Replay>]) -> bool {
    let Some(home) = &client.home else { return false };
    if !home.is_left() {
        sleep(OVERDUE.min(client.timeout() / 4)).await;
    }
    let mut lookups = Vec::new();
    for (acquire, known) in acquires.iter().zip(known) {
        lookups.push(async move { known.set(home.lookup(acquire, client.timeout()).await?).ok() });
    }
    join_all(lookups).await.iter().all(Option::is_some)
}
