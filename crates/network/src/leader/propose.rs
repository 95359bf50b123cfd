//! The proposer: the only part of the node that writes commands to the Raft log.
//!
//! It stamps the scheduler's entries and gives them to openraft. It also decides whether a command
//! without an answer was *refused* or is *unknown*.
//!
//! - The stamp is the leader's present in one term, and the proposal is bound to that term.
//!   openraft refuses the proposal under any other leader.
//! - A proposal is *refused* only if it was never given to openraft, or if openraft refused
//!   it before appending it. Any other proposal without an answer is *unknown*.
//! - A proposal is dropped before it goes into an entry if its caller no longer waits.

use std::sync::Arc;
use std::time::Duration;

use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::vote::leader_id_std::CommittedLeaderId;
use tenure_api::frame::{Decided, Position};
use tenure_scheduler::{Next, Rejection};
use tenure_state_machine::{Answer, At, Command, Entry};
use tenure_storage::{LogTimes, Raft, StateStore, TypeConfig};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::caller::{self, Caller};
use super::gate::Gate;
use super::offers::{Offers, Wanted};
use super::schedule::{self, Proposal, Request, Requester, Schedule};
use crate::observe::metrics::Metrics;
use crate::request::budget::overloaded;
use crate::request::offer_recipient::MaybeOfferRecipient;
use crate::request::origin::Authority;
use crate::request::undecided::{Outcome, Undecided};
use crate::time::cluster_time::Present;

/// A handle to the proposer's task, which ends when the last handle is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Proposer {
    pub(super) schedule: Arc<Schedule>,
    state: StateStore,
    _running: Arc<AbortOnDropHandle<()>>,
}

impl Proposer {
    pub(crate) fn start(task: Task) -> Self {
        let schedule = Arc::clone(&task.schedule);
        let state = task.gate.state.clone();
        Self {
            schedule,
            state,
            _running: Arc::new(AbortOnDropHandle::new(tokio::spawn(task.run()))),
        }
    }

    /// Whether the log makes no progress.
    pub(crate) fn is_stuck(&self) -> bool {
        self.schedule.is_stuck()
    }

    /// Whether more is queued than the entries in flight can take.
    pub(crate) fn has_backlog(&self) -> bool {
        self.schedule.with(|it| it.has_backlog())
    }

    /// Sizes the window of entries in flight for this round trip to the quorum.
    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        self.schedule.with(|it| it.set_round_trip(round_trip));
        self.schedule.changed.notify_one();
    }

    /// Sizes the window of entries in flight for a quorum whose disks need this long for a sync.
    pub(crate) fn set_sync(&self, sync: Duration) {
        self.schedule.with(|it| it.set_sync(sync));
    }

    /// Lets a burst begin with few bytes in flight, because the links may be slow.
    pub(crate) fn set_cautious(&self, is_cautious: bool) {
        self.schedule.with(|it| it.set_cautious(is_cautious));
    }

    /// A timeout is overload if other entries have committed in the second half of the wait. Otherwise
    /// it stays `no_leader`, so that clients leave an isolated leader.
    pub(crate) fn explain(&self, why: Undecided, began: Instant) -> Undecided {
        if why == Undecided::timed_out() && self.schedule.has_committed_within(began.elapsed() / 2)
        {
            return Undecided::Refused(overloaded("the request timed out behind other requests"));
        }
        why
    }

    /// Starts a request with `ask`, and waits for its outcome until `deadline`.
    pub(super) async fn outcome(
        &self,
        deadline: Instant,
        ask: impl FnOnce(Box<dyn Caller>),
    ) -> Outcome<Vec<Decided>> {
        let began = Instant::now();
        caller::outcome(deadline, ask).await.map_err(|why| self.explain(why, began))
    }

    /// Proposes commands that must share an entry, and waits until the entry is applied.
    pub(crate) async fn propose(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Outcome<Vec<Decided>> {
        // A cluster counts as new only until its first stamp. A tick before the incarnation would leave
        // it at version 1, and without its token floor.
        let is_founding = matches!(commands.first(), Some(Command::Incarnation(_)));
        if !is_founding && self.state.founding().is_none() {
            return Err(Undecided::NotProposed);
        }
        self.propose_for(None, Authority::Full, commands, deadline).await
    }

    /// Proposes a client's request, whose node may get an offer of the entry.
    pub(super) async fn propose_for(
        &self,
        recipient: MaybeOfferRecipient,
        authority: Authority,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Outcome<Vec<Decided>> {
        let submit = |caller| {
            let (credential, request) =
                (authority.credential(), Request { recipient, ..Request::new(caller) });
            self.schedule.submit(Proposal { commands, credential, precondition: None, request });
        };
        self.outcome(deadline, submit).await
    }

    /// Moves the cluster clock to the leader's present. Ticks that are queued together share one
    /// entry. A tick changes no record, so its outcome is never unknown.
    pub(crate) async fn tick(&self, deadline: Instant) -> Outcome<()> {
        match self.propose(Vec::new(), deadline).await {
            Err(Undecided::Unknown) => Err(Undecided::NotProposed),
            ticked => ticked.map(drop),
        }
    }
}

/// Gives each answer of an entry its position, beginning with `first`.
pub(crate) fn decided_from(
    first: Position,
    now_ms: u64,
    answers: impl IntoIterator<Item = Answer>,
) -> impl Iterator<Item = Decided> {
    let Position { term, index, slot } = first;
    (slot..).zip(answers).map(move |(slot, answer)| Decided {
        answer,
        at: At { index, slot: Some(slot), term, now_ms, via: None },
    })
}

/// What the proposer's task works with.
pub(crate) struct Task {
    pub(crate) raft: Raft,
    pub(crate) gate: Arc<Gate>,
    pub(crate) schedule: Arc<Schedule>,
    pub(crate) offers: Arc<Offers>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) times: Arc<LogTimes>,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.schedule.close(&self.gate);
    }
}

impl Task {
    async fn run(self) {
        let mut last_stamp = (0, 0);
        loop {
            let (ready, present) = self.schedule.ready(&self.gate);
            for (proposal, rejection) in ready.rejected {
                let why = match rejection {
                    Rejection::Outdated => Undecided::NotProposed,
                    Rejection::Overloaded => Undecided::Refused(overloaded(
                        "more acquires arrive than the cluster can commit",
                    )),
                };
                self.schedule.refuse(proposal, why);
            }
            match (ready.next, present) {
                (Next::Send(entry), Some(present)) => {
                    let stamp = (present.term, present.ms);
                    debug_assert!(
                        stamp >= last_stamp,
                        "a leader's stamps never decrease within its term"
                    );
                    last_stamp = stamp;
                    self.send(entry, present).await;
                }
                (Next::Send(_), None) => unreachable!("an entry is made only for a term"),
                (Next::Wait(wait), _) => {
                    let until = self.schedule.instant(wait.until.unwrap_or_default());
                    tokio::select! {
                        biased;
                        () = self.schedule.changed.notified() => {}
                        () = sleep_until(until), if wait.until.is_some() => {}
                    }
                }
            }
        }
    }

    async fn send(&self, entry: schedule::Entry, present: Present) {
        let schedule::Entry { commands, mut requests, in_flight } = entry;
        self.metrics.entry_proposed(commands.len());
        let entry = Arc::new(Entry { stamp_ms: present.ms, commands });
        let (mut recipients, mut first) = (Vec::new(), 0);
        for (count, requester) in &mut requests {
            if let Requester::Request(request) = requester {
                recipients.extend(u32::try_from(first).ok().zip(request.recipient.take()));
            }
            first += *count;
        }
        let offers = (!recipients.is_empty()).then(|| {
            let (entry, from) = (Arc::clone(&entry), self.offers.next_index());
            (Arc::clone(&self.offers), Wanted { entry, term: present.term, from, recipients })
        });
        let (responder, answer) = ProgressResponder::complete_only();
        let (leader, proposed_at) = (CommittedLeaderId::new(present.term), Instant::now());
        // If Raft has stopped, it drops the responder.
        drop(self.raft.write(Arc::clone(&entry)).with_leader(leader).responder(responder).await);
        let (schedule, gate) = (Arc::clone(&self.schedule), Arc::clone(&self.gate));
        let times = Arc::clone(&self.times);
        tokio::spawn(async move {
            let offered = async {
                if let Some((offers, wanted)) = offers {
                    offers.make(wanted).await;
                }
                std::future::pending().await
            };
            let result: Option<ClientWriteResult<TypeConfig>> = tokio::select! {
                biased;
                answer = answer => answer.ok(),
                never = offered => never,
            };
            schedule.finish(&gate, in_flight, matches!(result, Some(Ok(_))));
            if let Some(Ok(response)) = &result {
                debug_assert_eq!(
                    (response.log_id.committed_leader_id().term, response.data.now_ms),
                    (present.term, present.ms),
                    "an entry commits in the term of its stamp, and sets the cluster clock to it"
                );
                times.proposed(response.log_id.index, proposed_at);
            }
            respond(requests, &entry.commands, result);
        });
    }
}

/// Gives each request its answers, or says whether its commands can still commit.
fn respond(
    requests: Vec<(usize, Requester)>,
    mut commands: &[Command],
    result: Option<ClientWriteResult<TypeConfig>>,
) {
    let mut outcome = match result {
        Some(Ok(response)) => {
            let (index, term) = (response.log_id.index, response.log_id.committed_leader_id().term);
            Ok(decided_from(
                Position { term, index, slot: 0 },
                response.data.now_ms,
                response.data.answers,
            ))
        }
        Some(Err(ClientWriteError::ForwardToLeader(_))) => Err(Undecided::NotProposed),
        // Either a new leader has discarded the entry, but may have committed a copy of it, or Raft
        // has stopped.
        Some(Err(_)) | None => Err(Undecided::Unknown),
    };
    for (count, requester) in requests {
        let own = commands.split_off(..count).unwrap_or_default();
        match &mut outcome {
            Ok(all) => {
                let mut decided = all.take(count);
                answer(requester, Ok(&mut decided), own);
                // What a caller leaves unread must not reach the next one.
                decided.for_each(drop);
            }
            Err(why) => answer(requester, Err(why.clone()), own),
        }
    }
}

fn answer(
    requester: Requester,
    outcome: Outcome<&mut dyn Iterator<Item = Decided>>,
    commands: &[Command],
) {
    match requester {
        Requester::Request(request) => request.answer(outcome, commands),
        Requester::Handover(waiter) => waiter.answer(outcome),
    }
}
