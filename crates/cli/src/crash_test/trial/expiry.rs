//! Tells a request that has expired, as a webhook's signature does, from a wrong refusal.

use crate::crash_test::learn::Baseline;
use crate::crash_test::request::reply::Answer;
use crate::crash_test::rig::Rig;
use crate::crash_test::verdict::Observed;

/// If the key of a clean request now gets a trial's last 4xx too, no fault has caused that response.
/// It then becomes an obstacle, and all else that the trial has seen is still judged.
pub(super) async fn excuse_refusal(rig: &Rig<'_>, baseline: &Baseline, seen: &mut Observed) {
    let (values, earlier) = &baseline.clean_key;
    let is_new = |it: &&Answer| {
        !it.is_success() && !it.is_unauthorized() && !earlier.iter().any(|old| old.resembles(it))
    };
    let (Some(http), Some(refusal)) = (&rig.http, seen.answers.last().filter(is_new).cloned())
    else {
        return;
    };
    rig.turn_to(values);
    let reply = http.send(&values.next_attempt(), rig.port, rig.patience).await;
    if !reply.is_ok_and(|reply| reply.answer().is_some_and(|it| it.resembles(&refusal))) {
        return;
    }
    seen.answers.retain(|answer| !answer.resembles(&refusal));
    if seen.answers.is_empty() {
        seen.when_done = None;
    }
    seen.obstacle.get_or_insert(format!(
        "a duplicate got {refusal}, and so does the key of a clean request now. If the request has a \
         signature or a token that expires, raise its lifetime for the test"
    ));
}
