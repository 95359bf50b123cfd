//! Duplicates: this node answers those that [`local_replay`] knows, and asks the leader for the rest.

use tenure_api::Refusal;
use tenure_api::extension::in_whole_batch;
use tenure_api::frame::{Ask, Reply};
use tenure_state_machine::{Command, Via};
use tokio::time::Instant;

use crate::local_replay;
use crate::observe::stages::Stopwatch;
use crate::request::admitted::Admitted;
use crate::request::budget::MemoryReservation;
use crate::request::origin::{Origin, Reach};
use crate::router::Router;

impl Router {
    /// Whether this node answers a duplicate by its bound, if it can.
    pub(super) fn may_replay(&self, origin: &Origin) -> bool {
        origin.reach == Reach::Cluster && (self.bound.quorum_is_far() || !self.serves())
    }

    /// Answers the duplicates that this node knows by its bound, and asks the leader for the rest.
    pub(super) async fn replay_batch(
        &self,
        admitted: &Admitted,
        commands: &[Command],
    ) -> Result<(Reply, Via), Refusal> {
        let origin = &admitted.origin;
        let known = match self.may_replay(origin) {
            true => local_replay::batch(&self.state, &self.bound, commands, origin.authority),
            false => Vec::new(),
        };
        if known.iter().all(Option::is_none) {
            return Ok((self.ask_leader(admitted).await?, self.via(Via::Forwarded)));
        }
        if known.iter().all(Option::is_some) {
            return Ok((Reply::Batch(known.into_iter().flatten().map(Ok).collect()), Via::Local));
        }
        let rest = commands.iter().zip(&known).filter(|(_, known)| known.is_none());
        let rest = Admitted {
            ask: Ask::Batch(rest.map(|(command, _)| command.clone()).collect()),
            stopwatch: Stopwatch::since(Instant::now()),
            // The whole batch holds the reservation.
            reservation: MemoryReservation::default(),
            recipient: None,
            extension: None,
            details: parking_lot::Mutex::default(),
            ..*admitted
        };
        let decided = match self.ask_leader(&rest).await {
            Ok(Reply::Batch(decided)) => decided,
            // Every other reply would be a defect of the leader.
            Ok(_) => return Err(Refusal::OutcomeUnknown),
            // The replays count during a hold, too.
            Err(held @ Refusal::Restoring { .. }) => vec![Err(held); commands.len()],
            Err(refusal) => return Err(refusal),
        };
        *admitted.details.lock() =
            in_whole_batch(rest.details.into_inner(), known.iter().map(Option::is_none));
        let mut decided = decided.into_iter();
        let mut next = || decided.next().unwrap_or(Err(Refusal::OutcomeUnknown));
        let results = known.into_iter().map(|known| known.map_or_else(&mut next, Ok));
        Ok((Reply::Batch(results.collect()), self.via(Via::Forwarded)))
    }

    /// The request waits at the leader, and this node watches the record, too. If it knows the result
    /// first, the request to the leader is cancelled.
    pub(super) async fn wait_on_follower(
        &self,
        admitted: &Admitted,
    ) -> Result<(Reply, Via), Refusal> {
        let mut roles = self.roles.clone();
        let leads = async { drop(roles.wait_for(|roles| roles.serves).await) };
        let watched = async {
            tokio::select! {
                biased;
                // The request waits here now. With its watcher it would count as two waiters.
                () = leads => None,
                reply = local_replay::wait(&self.state, &self.waiters, &self.bound, admitted) => Some(reply),
            }
        };
        tokio::select! {
            biased;
            Some(reply) = watched => Ok((reply, Via::Local)),
            reply = self.ask_leader(admitted) => Ok((reply?, self.via(Via::Forwarded))),
        }
    }
}
