//! Local replays alone, for a client that sends the rest of its batch to the leader itself.

use tenure_api::Refusal;
use tenure_api::frame::{Ask, Decided, Reply};
use tenure_state_machine::{Command, Via};
use tokio::time::Instant;

use crate::local_replay;
use crate::request::budget::Reservations;
use crate::request::origin::Origin;
use crate::request::weight;
use crate::router::Router;
use crate::router::answer::{drop_payloads, limit_replays};

/// For each acquire its result, or none if only the leader can tell.
type Known = Vec<Option<Result<Decided, Refusal>>>;

impl Router {
    /// Admitted and limited as a batch. No acquire is forwarded or proposed.
    pub(crate) async fn replays(
        &self,
        acquires: &[Command],
        origin: Origin,
    ) -> Result<(Known, Reservations), Refusal> {
        let allowed = self.gate.authorize_all(acquires, origin.authority);
        if allowed.is_err() {
            // The credential may be too new for this node, so only the leader refuses it.
            let deadline = Instant::now() + self.request_timeout;
            let checked = self.authorize(None, origin.authority, deadline).await;
            checked.inspect_err(|refusal| self.audit.denied(&origin, "batch", refusal))?;
        }
        if acquires.is_empty() {
            return Ok(Default::default());
        }
        let admitted = self.admit(Ask::Batch(acquires.to_vec()), self.request_timeout, origin)?;
        let expected = self.load(&admitted).await;
        let mut reservation =
            self.budget.answers.take(expected, admitted.owner, admitted.deadlines.answer).await?;
        let replays = match self.may_replay(&origin) {
            true => local_replay::batch(&self.state, &self.bound, acquires, origin.authority),
            false => vec![None; acquires.len()],
        };
        let each = allowed.unwrap_or_default().into_iter().zip(replays).enumerate();
        let (places, mut results): (Vec<_>, Vec<_>) = each
            .filter_map(|(place, (allowed, replay))| {
                Some((place, allowed.map(|()| replay).transpose()?))
            })
            .unzip();
        limit_replays(&mut results);
        let weight = results.iter().flatten().map(|it| weight::answer(&it.answer)).sum();
        if !self.budget.answers.fit(&mut reservation, weight, admitted.owner) {
            drop_payloads(&mut results);
        }
        let mut known: Known = vec![None; acquires.len()];
        for (place, result) in places.into_iter().zip(results) {
            // A replay without room is left to the client's next request.
            if let (Some(known), Ok(_) | Err(Refusal::PermissionDenied { .. })) =
                (known.get_mut(place), &result)
            {
                *known = Some(result);
            }
        }
        // The others are counted when the client sends them again.
        let answered = known
            .iter()
            .zip(acquires)
            .filter_map(|(known, acquire)| Some((known.clone()?, acquire.clone())));
        let (results, commands): (Vec<_>, Vec<_>) = answered.unzip();
        if !results.is_empty() {
            let (ask, reply) = (Ask::Batch(commands), Reply::Batch(results));
            self.report((&ask, None), &origin, &admitted.stopwatch, Ok((&reply, Via::Local)));
        }
        Ok((known, [admitted.reservation, reservation]))
    }
}
