//! The proposer: the only part of the node that writes commands to the Raft log.
//!
//! It collects queued commands into one entry, stamps the entry and gives it to openraft. It also
//! decides whether a command without an answer was *refused* or is *unknown*.
//!
//! - **P1** The stamp is the leader's present in one term, and the proposal is bound to that term.
//!   openraft refuses the proposal under any other leader.
//! - **P2** A proposal is *refused* only if it was never given to openraft, or if openraft refused
//!   it before appending it. Any other proposal without an answer is *unknown*.
//! - **P3** A proposal is dropped before it goes into an entry if its caller no longer waits.
//! - **P4** Proposals get their slots in the order that [`super::admission`] gives them, which is not
//!   that of their arrival. A proposal is never split over two entries.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::vote::leader_id_std::CommittedLeaderId;
use tenure_api::frame::{Decided, Position};
use tenure_state_machine::access::CredentialId;
use tenure_state_machine::limits::ENTRY_BYTES;
use tenure_state_machine::{Answer, Answers, At, Command, Entry};
use tenure_storage::{LogId, LogTimes, Raft, TypeConfig};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::leader::admission::{Admission, Class, Tenant, Ticket};
use crate::leader::cluster_time::LeaderTime;
use crate::leader::flow::{COMMAND_WEIGHT, Flow, share_if_cut};
use crate::leader::offers::{Offers, Wanted};
use crate::leader::queue::Waiters;
use crate::leader::settle::Watches;
use crate::leader::withdraw::Withdrawals;
use crate::observe::metrics::Metrics;
use crate::request::budget::overloaded;
use crate::request::offeree::{MaybeOfferee, Offeree};
use crate::request::origin::Authority;
use crate::request::undecided::Undecided;

/// An acquire may be queued for one part in this many of the request timeout. The rest is for its commit.
const QUEUEING_SHARE: u32 = 3;

/// Gets the result of one proposal.
pub(crate) trait ProposalCaller: Send + Sync {
    /// The credential whose share of the capacity the proposal uses. Without one, its scope counts.
    fn credential(&self) -> Option<CredentialId> {
        None
    }
    /// Whether the caller still waits.
    fn is_waiting(&self) -> bool;
    /// P3: whether the caller still waits. Called just before the proposal goes into an entry.
    /// After `true` it may commit, so a caller that times out must report an unknown outcome.
    fn claim(&self) -> bool;
    /// Takes one decision for each command, or the reason why there are none. Called once, except
    /// when the runtime shuts down.
    fn answer(self: Box<Self>, outcome: Result<Vec<Decided>, Undecided>, commands: &[Command]);
}

/// A handle to the proposer's task.
#[derive(Debug, Clone)]
pub(crate) struct Proposer {
    queue: mpsc::UnboundedSender<(Ticket, Proposal)>,
    flow: Arc<Flow>,
}

/// What changes an entry, or must know of it, after its proposals were chosen.
pub(crate) struct Amendments {
    pub(crate) waiters: Arc<Waiters>,
    pub(crate) withdrawals: Arc<Withdrawals>,
    pub(crate) watches: Arc<Watches>,
}

/// Commands that must share an entry. A tick has none.
struct Proposal {
    commands: Vec<Command>,
    offeree: MaybeOfferee,
    caller: Box<dyn ProposalCaller>,
}

/// How far a proposal has come. If its caller times out, this decides between *refused* and
/// *unknown* (P2).
#[derive(Debug, Default)]
pub(crate) struct ProposalState(AtomicU8);

const QUEUED: u8 = 0;
const PROPOSED: u8 = 1;
const WITHDRAWN: u8 = 2;

impl ProposalState {
    /// Marks the proposal as part of an entry. False if its caller has given up.
    pub(crate) fn claim(&self) -> bool {
        let claimed =
            self.0.compare_exchange(QUEUED, PROPOSED, Ordering::AcqRel, Ordering::Acquire);
        claimed.is_ok()
    }

    /// Gives up a proposal that has no answer, and returns why it has none: `certain` if it was not
    /// yet in an entry, else [`Undecided::Unknown`].
    pub(crate) fn give_up(&self, certain: Undecided) -> Undecided {
        match self.0.compare_exchange(QUEUED, WITHDRAWN, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) | Err(WITHDRAWN) => certain,
            Err(_) => Undecided::Unknown,
        }
    }
}

/// A caller that waits in a future.
pub(crate) struct FutureCaller<T> {
    state: Arc<ProposalState>,
    reply: oneshot::Sender<Result<T, Undecided>>,
    pub(super) credential: Option<CredentialId>,
}

impl<T> FutureCaller<T> {
    /// Starts a request with `ask`. Waits for the outcome until `deadline`, then gives the request
    /// up.
    pub(crate) async fn outcome(deadline: Instant, ask: impl FnOnce(Self)) -> Result<T, Undecided> {
        let (reply, answer) = oneshot::channel();
        let state = Arc::new(ProposalState::default());
        ask(Self { state: Arc::clone(&state), reply, credential: None });
        match timeout_at(deadline, answer).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(state.give_up(Undecided::NotProposed)),
            Err(_) => Err(state.give_up(Undecided::timed_out())),
        }
    }

    /// Charges the request to the credential of `authority`.
    pub(crate) fn on_behalf_of(self, authority: Authority) -> Self {
        Self { credential: authority.credential(), ..self }
    }

    /// Whether the future still waits.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.reply.is_closed()
    }

    /// P3: whether the future still waits, just before its commands go into an entry.
    pub(crate) fn claim(&self) -> bool {
        self.is_waiting() && self.state.claim()
    }

    /// Gives the outcome to the future.
    pub(crate) fn send(self, outcome: Result<T, Undecided>) {
        // An error means that the future was dropped or timed out, and needs no answer.
        drop(self.reply.send(outcome));
    }
}

impl ProposalCaller for FutureCaller<Vec<Decided>> {
    fn credential(&self) -> Option<CredentialId> {
        self.credential
    }

    fn is_waiting(&self) -> bool {
        self.is_waiting()
    }

    fn claim(&self) -> bool {
        self.claim()
    }

    fn answer(self: Box<Self>, outcome: Result<Vec<Decided>, Undecided>, _: &[Command]) {
        self.send(outcome);
    }
}

impl Proposer {
    /// Starts the proposer's task. It ends when the last handle is dropped.
    pub(crate) fn start(
        raft: Raft,
        time: Arc<LeaderTime>,
        metrics: Arc<Metrics>,
        amendments: Amendments,
        times: Arc<LogTimes>,
        offers: Arc<Offers>,
        request_timeout: Duration,
    ) -> Self {
        let (queue, proposals) = mpsc::unbounded_channel();
        let flow = Arc::new(Flow::default());
        let task = Task {
            raft,
            time,
            metrics,
            amendments,
            times,
            offers,
            proposals,
            flow: Arc::clone(&flow),
            admission: Admission::new(request_timeout / QUEUEING_SHARE),
        };
        tokio::spawn(task.run());
        Self { queue, flow }
    }

    /// Queues commands that must share an entry. If they cannot be queued, the caller gets the
    /// reason at once.
    pub(crate) fn submit(
        &self,
        commands: Vec<Command>,
        offeree: MaybeOfferee,
        caller: Box<dyn ProposalCaller>,
    ) {
        // While no majority answers, a queued proposal would keep its payload in memory even after
        // its caller has timed out.
        if self.flow.is_stuck() {
            return caller.answer(Err(Undecided::NotProposed), &commands);
        }
        let bytes: usize = commands.iter().map(Command::size).sum();
        let weight = bytes.max(commands.len() * COMMAND_WEIGHT);
        let (class, tenant) = (Class::of(&commands), Tenant::of(caller.credential(), &commands));
        let ticket = Ticket { class, tenant, weight, submitted: Instant::now() };
        self.flow.queued(weight);
        if let Err(ended) = self.queue.send((ticket, Proposal { commands, offeree, caller })) {
            self.flow.dequeued(weight);
            let (_, proposal) = ended.0;
            proposal.caller.answer(Err(Undecided::NotProposed), &proposal.commands);
        }
    }

    /// Whether the log makes no progress: all entries that may be in flight are, and none has
    /// finished for a while.
    pub(crate) fn is_stuck(&self) -> bool {
        self.flow.is_stuck()
    }

    /// Whether more is queued than the entries in flight can take.
    pub(crate) fn has_backlog(&self) -> bool {
        self.flow.has_backlog()
    }

    /// Sizes the window of entries in flight for this round trip to the quorum.
    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        self.flow.set_round_trip(round_trip);
    }

    /// Proposes commands that must share an entry, and waits until the entry is applied.
    pub(crate) async fn propose(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Result<Vec<Decided>, Undecided> {
        self.propose_for(None, Authority::Full, commands, deadline).await
    }

    /// The same for a client's request, whose node may get an offer of the entry.
    pub(crate) async fn propose_for(
        &self,
        offeree: MaybeOfferee,
        authority: Authority,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Result<Vec<Decided>, Undecided> {
        let submit = |caller: FutureCaller<_>| {
            self.submit(commands, offeree, Box::new(caller.on_behalf_of(authority)));
        };
        FutureCaller::outcome(deadline, submit).await
    }

    /// Moves the cluster clock to the leader's present. Ticks that are queued together share one
    /// entry.
    pub(crate) async fn tick(&self, deadline: Instant) -> Result<(), Undecided> {
        self.propose(Vec::new(), deadline).await.map(|_| ())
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

struct Task {
    raft: Raft,
    time: Arc<LeaderTime>,
    metrics: Arc<Metrics>,
    amendments: Amendments,
    times: Arc<LogTimes>,
    offers: Arc<Offers>,
    proposals: mpsc::UnboundedReceiver<(Ticket, Proposal)>,
    flow: Arc<Flow>,
    admission: Admission<Proposal>,
}

impl Task {
    async fn run(mut self) {
        loop {
            if self.admission.is_empty() {
                let Some((ticket, first)) = self.proposals.recv().await else { return };
                self.admission.push(ticket, first);
            }
            self.flow.ready().await;
            while let Ok((ticket, proposal)) = self.proposals.try_recv() {
                self.admission.push(ticket, proposal);
            }
            self.shed();
            let batch = self.gather();
            if !batch.callers.0.is_empty() {
                self.propose(batch).await;
            }
        }
    }

    /// AD3: refuses the acquires for which there is no capacity.
    fn shed(&mut self) {
        let is_abandoned = |proposal: &Proposal| !proposal.caller.is_waiting();
        for (ticket, proposal) in self.admission.shed(self.flow.window(), is_abandoned) {
            self.flow.dequeued(ticket.weight);
            let refusal = overloaded("more acquires arrive than the cluster can commit");
            proposal.caller.answer(Err(Undecided::Refused(refusal)), &proposal.commands);
        }
    }

    /// Takes proposals from the queue until an entry is full (P4).
    fn gather(&mut self) -> Batch {
        let mut batch = Batch::default();
        while let Some((ticket, proposal)) = self.admission.pop_if(|weight| batch.fits(weight)) {
            self.flow.dequeued(ticket.weight);
            if proposal.caller.claim() {
                self.amendments.watches.note(&proposal.commands);
                let first = batch.commands.len();
                batch.push(proposal, ticket.weight);
                self.push_successors(&mut batch, first);
            }
        }
        self.amendments.withdrawals.cancel(&mut batch.commands);
        batch
    }

    /// W7: adds the next waiter's acquire for each release from the slot `first` on.
    fn push_successors(&self, batch: &mut Batch, first: usize) {
        let added = batch.commands.iter().skip(first);
        let next: Vec<_> = added.filter_map(|it| self.amendments.waiters.successor(it)).collect();
        for (command, caller) in next {
            let weight = command.size().max(COMMAND_WEIGHT);
            let proposal = Proposal { commands: vec![command], offeree: None, caller };
            if batch.fits(weight) && proposal.caller.claim() {
                self.amendments.watches.note(&proposal.commands);
                batch.successors_weight += weight;
                batch.push(proposal, weight);
            }
        }
    }

    async fn propose(&self, batch: Batch) {
        // P1: only an anchored leader can stamp an entry.
        let Some(present) = self.time.present() else {
            return batch.callers.refuse(Undecided::NotProposed, &batch.commands);
        };
        // Successors never pass through the queue, so the next entry must not linger for them.
        let weight = batch.weight - batch.successors_weight;
        let share =
            if self.admission.is_empty() { ENTRY_BYTES } else { share_if_cut(batch.weight) };
        self.metrics.entry_proposed(batch.commands.len());
        let entry = Arc::new(Entry { stamp_ms: present.ms, commands: batch.commands });
        let (responder, answer) = ProgressResponder::complete_only();
        let leader = CommittedLeaderId::new(present.term);
        self.flow.entry_proposed(share);
        let (proposed, proposed_at) = (Arc::clone(&entry), Instant::now());
        let offers = (!batch.offerees.is_empty()).then(|| {
            let (entry, from) = (Arc::clone(&entry), self.offers.next_index());
            let wanted = Wanted { entry, term: present.term, from, offerees: batch.offerees };
            (Arc::clone(&self.offers), wanted)
        });
        let handed = self.raft.write(entry).with_leader(leader).responder(responder).await;
        let callers = batch.callers;
        if handed.is_err() {
            self.flow.entry_finished(weight, share);
            return callers.refuse(Undecided::Unknown, &proposed.commands);
        }
        let (flow, times) = (Arc::clone(&self.flow), Arc::clone(&self.times));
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
            flow.entry_finished(weight, share);
            if let Some(Ok(response)) = &result {
                times.proposed(response.log_id.index, proposed_at);
            }
            callers.distribute(result, &proposed.commands);
        });
    }
}

/// The commands of one entry, and their callers.
#[derive(Default)]
struct Batch {
    commands: Vec<Command>,
    weight: usize,
    successors_weight: usize,
    callers: Callers,
    /// Each with the first slot of its request.
    offerees: Vec<(u32, Arc<dyn Offeree>)>,
}

/// Each caller with its number of commands.
#[derive(Default)]
struct Callers(Vec<(usize, Box<dyn ProposalCaller>)>);

impl Batch {
    fn fits(&self, weight: usize) -> bool {
        self.callers.0.is_empty() || self.weight + weight <= ENTRY_BYTES
    }

    fn push(&mut self, proposal: Proposal, weight: usize) {
        self.weight += weight;
        self.offerees.extend(u32::try_from(self.commands.len()).ok().zip(proposal.offeree));
        self.callers.0.push((proposal.commands.len(), proposal.caller));
        self.commands.extend(proposal.commands);
    }
}

impl Callers {
    /// P2: gives each caller its answer, or says whether its command can still commit.
    fn distribute(self, result: Option<ClientWriteResult<TypeConfig>>, commands: &[Command]) {
        match result {
            Some(Ok(response)) => self.answer(response.log_id, response.data, commands),
            Some(Err(ClientWriteError::ForwardToLeader(_))) => {
                self.refuse(Undecided::NotProposed, commands);
            }
            // Either a new leader has discarded the entry, but may have committed a copy of it, or
            // Raft has stopped.
            Some(Err(_)) | None => self.refuse(Undecided::Unknown, commands),
        }
    }

    fn answer(self, log_id: LogId, answers: Answers, commands: &[Command]) {
        let (index, term) = (log_id.index, log_id.committed_leader_id().term);
        let first = Position { term, index, slot: 0 };
        let mut decided = decided_from(first, answers.now_ms, answers.answers);
        self.each(commands, |count| Ok(decided.by_ref().take(count).collect()));
    }

    fn refuse(self, why: Undecided, commands: &[Command]) {
        self.each(commands, |_| Err(why.clone()));
    }

    /// Gives each caller the outcome of its commands.
    fn each(
        self,
        mut commands: &[Command],
        mut outcome: impl FnMut(usize) -> Result<Vec<Decided>, Undecided>,
    ) {
        for (count, caller) in self.0 {
            let (its, rest) = commands.split_at_checked(count).unwrap_or_default();
            commands = rest;
            caller.answer(outcome(count), its);
        }
    }
}
