//! Builds entries from queued proposals and from the acquires of waiters.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tenure_state_machine::limits::ENTRY_BYTES;
use tenure_state_machine::{Attempt, Command, Name, Token};

use crate::admission::Admission;
use crate::pacing::{Pacing, Wait};
use crate::proposal::{
    COMMAND_WEIGHT, Precondition, Proposal, Rejection, Reservation, Size, WatchId, large_complete,
};
use crate::waiters::Waiters;
use crate::window::{Sent, Window};
use crate::withdrawals::Withdrawals;

/// What the scheduler asks about a request. Its caller can give up at any moment, on another thread.
pub trait Shell<R, W> {
    /// When the caller stops waiting, at the latest.
    fn deadline(&self, request: &R) -> Duration;
    /// Whether the caller still waits.
    fn is_waiting(&self, request: &R) -> bool;
    /// Whether the proposal may enter the log. After `true` it does, so its caller can no longer be
    /// refused.
    fn claim(&self, proposal: &Proposal<R>) -> bool;
    /// Whether this acquire of a sleeping waiter may enter the log.
    fn may_hand_over(&self, waiter: &W, acquire: &Command) -> bool;
}

/// The scheduler of one node. `R` is a request of the shell, and `W` is its handle to wake a waiter.
#[derive(Debug)]
pub struct Scheduler<R, W> {
    /// The requests that wait for a record.
    pub waiters: Waiters<W>,
    admission: Admission<R>,
    window: Window,
    pacing: Pacing,
    withdrawals: Withdrawals,
    /// The record and the term of each watch. A command on the record ends the watch.
    watches: BTreeMap<WatchId, (Name, u64)>,
    last_watch: u64,
    /// For each large complete that is queued or in flight, the resends that wait for it.
    resends: HashMap<(Name, Token), Vec<Proposal<R>>>,
    rejected: Vec<(Proposal<R>, Rejection)>,
}

/// What the shell must do now.
#[derive(Debug)]
#[must_use]
pub struct Ready<R, W> {
    /// Respond to these.
    pub rejected: Vec<(Proposal<R>, Rejection)>,
    /// What to do after responding to `rejected`, before asking again.
    pub next: Next<R, W>,
}

/// The next step of the log.
#[derive(Debug)]
pub enum Next<R, W> {
    /// Append this entry, in the term for which it was made.
    Send(Entry<R, W>),
    /// No entry is due.
    Wait(Wait),
}

/// The contents of a log entry.
#[derive(Debug)]
pub struct Entry<R, W> {
    /// In log order.
    pub commands: Vec<Command>,
    /// In the same order, each with its number of commands.
    pub requests: Vec<(usize, Requester<R, W>)>,
    /// For [`Scheduler::finish`].
    pub in_flight: InFlight,
}

/// Who gets the answers to some commands of an entry.
#[derive(Debug)]
pub enum Requester<R, W> {
    /// The request of a proposal.
    Request(R),
    /// A waiter whose acquire follows a release. Its next look is [`Look::HandedOver`](crate::Look).
    Handover(W),
}

/// What an entry holds until it is applied or has failed.
#[derive(Debug)]
#[must_use]
pub struct InFlight(Sent, Held);

#[derive(Debug, Default)]
struct Held {
    /// Without handovers, which never pass through the queue: the next entry must not linger for them.
    dequeued_weight: usize,
    reservations: Vec<Reservation>,
    completes: Vec<(Name, Token)>,
}

/// An entry that is being filled.
struct Draft<R, W> {
    term: u64,
    commands: Vec<Command>,
    requests: Vec<(usize, Requester<R, W>)>,
    weight: usize,
    bytes: usize,
    held: Held,
}

impl<R, W> Draft<R, W> {
    fn room(&self) -> usize {
        if self.requests.is_empty() { usize::MAX } else { ENTRY_BYTES.saturating_sub(self.weight) }
    }
}

/// A key that is equal for a large complete and its resends.
fn resend_key<R>(proposal: &Proposal<R>) -> Option<(Name, Token)> {
    let ([command], None) = (&proposal.commands[..], &proposal.precondition) else { return None };
    large_complete(command).map(|complete| (complete.name.clone(), complete.token))
}

impl<R, W: Clone> Scheduler<R, W> {
    /// A proposal is overdue when it has been queued for `max_delay`.
    #[must_use]
    pub fn new(max_delay: Duration) -> Self {
        Self {
            waiters: Waiters::new(),
            admission: Admission::new(max_delay),
            window: Window::default(),
            pacing: Pacing::default(),
            withdrawals: Withdrawals::default(),
            watches: BTreeMap::new(),
            last_watch: 0,
            resends: HashMap::new(),
            rejected: Vec::new(),
        }
    }

    /// Queues a proposal that has arrived at this time.
    pub fn submit(&mut self, proposal: Proposal<R>, at: Duration, shell: &impl Shell<R, W>) {
        let mut deadline = shell.deadline(&proposal.request);
        if let Some(key) = resend_key(&proposal) {
            if let Some(resends) = self.resends.get_mut(&key) {
                // No memory budget covers a resend whose caller has left.
                let left = resends.extract_if(.., |resend| !shell.is_waiting(&resend.request));
                self.rejected.extend(left.map(|resend| (resend, Rejection::Outdated)));
                return resends.push(proposal);
            }
            self.resends.insert(key, Vec::new());
            // A late commit answers its resend.
            deadline = Duration::MAX;
        }
        self.admission.push(proposal, at, deadline);
    }

    /// Gives an attempt no turn, and makes its acquires too late unless they are in an entry already.
    pub fn withdraw(&mut self, name: &Name, attempt: &Attempt, now: Duration) {
        self.withdrawals.insert(name, attempt, now);
        self.waiters.dismiss(name, attempt);
    }

    /// Begins a watch for [`Precondition::Untouched`]. It sees the commands of all later entries.
    pub fn watch(&mut self, name: Name, term: u64) -> WatchId {
        self.last_watch += 1;
        self.watches.insert(WatchId(self.last_watch), (name, term));
        WatchId(self.last_watch)
    }

    /// Ends a reservation or a watch that is not needed any more.
    pub fn cancel(&mut self, precondition: Precondition) {
        match precondition {
            Precondition::Reserved(reservation) => self.waiters.unreserve(&reservation),
            Precondition::Untouched(watch) => drop(self.watches.remove(&watch)),
        }
    }

    /// Sizes the window for this round trip to the quorum.
    pub fn set_round_trip(&mut self, round_trip: Duration) {
        self.window.set_round_trip(round_trip);
    }

    /// Sizes the window for disks that need this long for a sync: the slowest of the fastest majority.
    pub fn set_sync(&mut self, sync: Duration) {
        self.window.set_sync(sync);
    }

    /// Lets a burst begin with few bytes in flight. A new leader meets its predecessor's backlog at once,
    /// before it has measured its links.
    pub fn set_cautious(&mut self, is_cautious: bool) {
        self.window.set_cautious(is_cautious);
    }

    /// Whether more is queued than a whole window takes.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        self.admission.weight() > self.window.size
    }

    /// From this time on, the log counts as making no progress. None while the window has room.
    #[must_use]
    pub fn stuck_at(&self) -> Option<Duration> {
        self.window.stuck_at()
    }

    /// An entry was applied, or has failed. Call this before its requests get their responses.
    pub fn finish(&mut self, InFlight(sent, held): InFlight, is_committed: bool, now: Duration) {
        self.window.finish(sent, is_committed, now);
        self.pacing.finished(held.dequeued_weight + self.admission.weight(), now);
        held.reservations.iter().for_each(|reservation| self.waiters.unreserve(reservation));
        held.completes.iter().for_each(|key| self.restart_resends(key));
    }

    /// The next step. `term` is that in which this node can stamp an entry now, if there is one.
    pub fn ready(
        &mut self,
        term: Option<u64>,
        now: Duration,
        shell: &impl Shell<R, W>,
    ) -> Ready<R, W> {
        let next = loop {
            if self.admission.is_empty() {
                debug_assert!(
                    !self.window.is_empty() || self.resends.is_empty(),
                    "zero when idle: resends wait for a copy that is gone"
                );
                break Next::Wait(Wait { until: None, weight: Some(0) });
            }
            let Some(term) = term else {
                self.reject_queued();
                continue;
            };
            if let Some(wait) = self.pacing.wait(&self.window, self.admission.weight(), now) {
                break Next::Wait(wait);
            }
            self.shed(now, shell);
            if let Some(entry) = self.gather(term, now, shell) {
                break Next::Send(entry);
            }
        };
        Ready { rejected: std::mem::take(&mut self.rejected), next }
    }

    /// Whether [`Scheduler::ready`] has nothing to do until the next proposal.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.admission.is_empty() && self.rejected.is_empty()
    }

    /// Returns all proposals that are not in an entry, because the node stops.
    pub fn clear(&mut self) -> Vec<Proposal<R>> {
        self.reject_queued();
        let resends = self.resends.drain().flat_map(|(_, resends)| resends);
        self.rejected.drain(..).map(|(proposal, _)| proposal).chain(resends).collect()
    }

    fn reject_queued(&mut self) {
        while let Some(proposal) = self.admission.pop(usize::MAX, Duration::ZERO, Duration::ZERO) {
            self.reject_with_resends(proposal, Rejection::Outdated);
        }
    }

    fn shed(&mut self, now: Duration, shell: &impl Shell<R, W>) {
        let is_wanted = |proposal: &Proposal<R>| {
            let resends = resend_key(proposal).and_then(|key| self.resends.get(&key));
            resends.into_iter().flatten().chain([proposal]).any(|it| shell.is_waiting(&it.request))
        };
        for proposal in self.admission.shed(self.window.size, now, is_wanted) {
            self.reject_with_resends(proposal, Rejection::Overloaded);
        }
    }

    /// Takes proposals from the queue until an entry is full. None if all of them were rejected.
    fn gather(
        &mut self,
        term: u64,
        now: Duration,
        shell: &impl Shell<R, W>,
    ) -> Option<Entry<R, W>> {
        let expected = self.admission.weight().min(ENTRY_BYTES) / COMMAND_WEIGHT;
        let (commands, requests) = (Vec::with_capacity(expected), Vec::with_capacity(expected));
        let mut draft =
            Draft { term, commands, requests, weight: 0, bytes: 0, held: Held::default() };
        let committed = now + self.window.expected_delay();
        let max_bytes = self.window.begin_entry(now);
        while draft.bytes < max_bytes
            && let Some(proposal) = self.admission.pop(draft.room(), now, committed)
        {
            let (first, before) = (draft.commands.len(), draft.weight);
            match resend_key(&proposal) {
                Some(key) => self.add_one_copy(&mut draft, key, proposal, shell),
                None => drop(self.add(&mut draft, proposal, shell)),
            }
            draft.held.dequeued_weight += draft.weight - before;
            for index in first..draft.commands.len() {
                self.hand_over(&mut draft, index, shell);
            }
        }
        let Draft { mut commands, requests, weight, bytes, held, .. } = draft;
        if requests.is_empty() {
            return None;
        }
        debug_assert!(weight <= ENTRY_BYTES || requests.len() == 1, "bounded entry: {weight}");
        debug_assert_eq!(
            requests.iter().map(|(count, _)| count).sum::<usize>(),
            commands.len(),
            "returned once: each command has one requester"
        );
        self.withdrawals.make_too_late(&mut commands, now);
        // An entry that is cut short counts by its weight. Otherwise one extend before each pair of
        // batches would halve the throughput.
        let is_cut = !self.admission.is_empty();
        let share = if is_cut { weight.clamp(COMMAND_WEIGHT, ENTRY_BYTES) } else { ENTRY_BYTES };
        let in_flight = InFlight(self.window.send(share, bytes, now), held);
        Some(Entry { commands, requests, in_flight })
    }

    /// If the command at `index` frees a slot, adds the acquire of the waiter whose turn it is.
    fn hand_over(&mut self, draft: &mut Draft<R, W>, index: usize, shell: &impl Shell<R, W>) {
        let Some(Command::Release(end) | Command::Abandon(end)) = draft.commands.get(index) else {
            return;
        };
        let is_allowed = |waiter: &W, acquire: &Command| {
            Size::of(std::slice::from_ref(acquire)).weight <= draft.room()
                && shell.may_hand_over(waiter, acquire)
        };
        if let Some((waiter, acquire, reservation)) =
            self.waiters.hand_over(&end.name, draft.term, is_allowed)
        {
            draft.held.reservations.push(reservation);
            let commands = vec![acquire];
            self.append(draft, Size::of(&commands), commands, Requester::Handover(waiter));
        }
    }

    /// If the caller of a complete has left, its newest resend takes its turn.
    fn add_one_copy(
        &mut self,
        draft: &mut Draft<R, W>,
        key: (Name, Token),
        mut copy: Proposal<R>,
        shell: &impl Shell<R, W>,
    ) {
        while !self.add(draft, copy, shell) {
            match self.resends.get_mut(&key).and_then(Vec::pop) {
                Some(resend) => copy = resend,
                None => return drop(self.resends.remove(&key)),
            }
        }
        draft.held.completes.push(key);
    }

    /// Adds a proposal to the entry, or rejects it and returns false.
    fn add(
        &mut self,
        draft: &mut Draft<R, W>,
        proposal: Proposal<R>,
        shell: &impl Shell<R, W>,
    ) -> bool {
        let holds_in = match &proposal.precondition {
            None => Some(draft.term),
            Some(Precondition::Reserved(reservation)) => Some(reservation.term),
            Some(Precondition::Untouched(watch)) => self.watches.get(watch).map(|(_, term)| *term),
        };
        let size = Size::of(&proposal.commands);
        if holds_in != Some(draft.term) || size.weight > draft.room() || !shell.claim(&proposal) {
            self.reject(proposal, Rejection::Outdated);
            return false;
        }
        let Proposal { commands, precondition, request, .. } = proposal;
        if let Some(Precondition::Reserved(reservation)) = precondition {
            draft.held.reservations.push(reservation);
        }
        self.append(draft, size, commands, Requester::Request(request));
        true
    }

    fn append(
        &mut self,
        draft: &mut Draft<R, W>,
        size: Size,
        commands: Vec<Command>,
        by: Requester<R, W>,
    ) {
        self.watches.retain(|_, (name, _)| !commands.iter().any(|it| it.names().contains(name)));
        draft.weight += size.weight;
        draft.bytes += size.bytes;
        draft.requests.push((commands.len(), by));
        draft.commands.extend(commands);
    }

    fn reject(&mut self, mut proposal: Proposal<R>, why: Rejection) {
        if let Some(precondition) = proposal.precondition.take() {
            self.cancel(precondition);
        }
        self.rejected.push((proposal, why));
    }

    fn reject_with_resends(&mut self, proposal: Proposal<R>, why: Rejection) {
        if let Some(key) = resend_key(&proposal) {
            self.restart_resends(&key);
        }
        self.reject(proposal, why);
    }

    /// The resends' callers read the record again, which has the result if the first copy was applied.
    fn restart_resends(&mut self, key: &(Name, Token)) {
        for resend in self.resends.remove(key).unwrap_or_default() {
            self.reject(resend, Rejection::Outdated);
        }
    }
}
