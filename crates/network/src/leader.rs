//! What the leader answers: commands through the log ([`propose`]), reads through a read index
//! ([`read_index`]), and requests that wait for a record ([`waiting`], [`watching`]).
//!
//! All single commands take the same path. [`LeaderService::decide`] checks whether the command
//! would change a record, then uses a read or a log entry to decide it, and gives the result to its
//! [`Caller`]. This needs no task: for HTTP the caller is a future, for a frame it is an entry in a
//! table.
//!
//! - **Q1** Every answer is judged at the applied clock. If a deadline that decides the answer lies
//!   between that clock and the leader's present, the leader first commits a tick, or proposes the
//!   command.
//! - **Q2** A read sees a state that covers a read index taken after the request arrived, or a log
//!   entry of its own (Raft thesis, section 6.4).
//! - **Q3** [`LeaderService`] returns [`Undecided::NotProposed`] only if it is certain that nothing
//!   was proposed. So it is safe to send the request to another node.

mod admission;
pub(crate) mod authorize;
mod batch;
pub(crate) mod calendar;
pub(crate) mod cluster_time;
pub(crate) mod erase;
pub(crate) mod first_admin;
mod flow;
pub(crate) mod idle;
mod load;
pub(crate) mod offers;
pub(crate) mod propose;
pub(crate) mod purge;
pub(crate) mod queue;
pub(crate) mod quotas;
pub(crate) mod rates;
pub(crate) mod read_index;
mod recent;
pub(crate) mod settle;
mod waiting;
mod watching;
pub(crate) mod withdraw;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tenure_api::credentials::ListedCredential;
use tenure_api::extension::{Detail, Extension};
use tenure_api::frame::{Ask, Decided, Reply};
use tenure_api::quotas::ListedQuota;
use tenure_api::{Refusal, View};
use tenure_state_machine::access::{AccessChange, CredentialId, Principal};
use tenure_state_machine::{
    Acquire, AcquireVerdict, Answer, At, Blocker, ClusterVersion, Command, Name, Record, State,
    Transition, judge_acquire, judge_acquire_all, time, visible,
};
use tenure_storage::{Applied, StateStore};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::leader::cluster_time::{LeaderTime, Present};
use crate::leader::load::Seen;
use crate::leader::propose::{FutureCaller, ProposalCaller, Proposer};
use crate::leader::queue::Waiters;
use crate::leader::rates::{Charged, Rates};
use crate::leader::read_index::{ReadIndex, ReadIndexCaller};
use crate::leader::waiting::Waiting;
use crate::leader::withdraw::Withdrawals;
use crate::request::admitted::Admitted;
use crate::request::offeree::MaybeOfferee;
use crate::request::undecided::{Undecided, check_version};

/// In milliseconds. If the applied clock is further behind the leader's present than this, a read
/// of an IN_PROGRESS record waits for a tick. Otherwise an idle cluster would show a full lease for
/// ever.
const STALE_LEASE_MS: u64 = 100;
/// Most payload bytes in the answer to one batch.
pub(crate) const BATCH_REPLAY_BYTES: usize = 8 * 1024 * 1024;

/// Everything that a leader needs to answer requests. Each node has one, and uses it while it
/// leads.
#[derive(Debug)]
pub(crate) struct LeaderService {
    pub(crate) state: StateStore,
    pub(crate) read_index: ReadIndex,
    pub(crate) time: Arc<LeaderTime>,
    pub(crate) proposer: Proposer,
    pub(crate) waiters: Arc<Waiters>,
    pub(crate) withdrawals: Arc<Withdrawals>,
    pub(crate) watches: Arc<settle::Watches>,
    pub(crate) disk_full: Arc<AtomicBool>,
    /// The operator's first credential, from the settings of this node (K6).
    pub(crate) first_admin: Option<Principal>,
    pub(crate) rates: Rates,
    /// Notified when a quota is set, so that it begins to count.
    pub(crate) quota_set: Notify,
}

/// Gets the result of one command.
pub(crate) trait Caller: Send + Sync + 'static {
    /// The credential whose share of the capacity the command uses. Without one, its scope counts.
    fn credential(&self) -> Option<CredentialId>;
    /// Whether the caller still waits for the result.
    fn is_waiting(&self) -> bool;
    /// Like [`Caller::is_waiting`], but called just before the command goes into an entry. After
    /// `true` the command may commit, so a caller that times out must report an unknown outcome.
    fn claim(&self) -> bool;
    /// Takes the decision, or the reason why there is none. Called once, except when the runtime
    /// shuts down.
    fn answer(self, decided: Outcome<Decided>, command: &Command);
}

impl Caller for FutureCaller<Decided> {
    fn credential(&self) -> Option<CredentialId> {
        self.credential
    }

    fn is_waiting(&self) -> bool {
        self.is_waiting()
    }

    fn claim(&self) -> bool {
        self.claim()
    }

    fn answer(self, decided: Outcome<Decided>, _: &Command) {
        self.send(decided);
    }
}

/// A command that waits for its log entry.
struct AwaitingEntry<C>(C);

impl<C: Caller> ProposalCaller for AwaitingEntry<C> {
    fn credential(&self) -> Option<CredentialId> {
        self.0.credential()
    }

    fn is_waiting(&self) -> bool {
        self.0.is_waiting()
    }

    fn claim(&self) -> bool {
        self.0.claim()
    }

    fn answer(self: Box<Self>, outcome: Outcome<Vec<Decided>>, its: &[Command]) {
        let [command] = its else { unreachable!("one command was proposed") };
        // One command has one decision. If it is missing, the outcome is unknown.
        let decided =
            outcome.and_then(|decided| decided.into_iter().next().ok_or(Undecided::Unknown));
        let decided = decided.and_then(|decided| within_quota(decided).map_err(Undecided::Refused));
        self.0.answer(decided, command);
    }
}

/// A command that waits for a read index. As far as this node knows, it would change no record.
struct AwaitingReadIndex<C> {
    leader: Arc<LeaderService>,
    command: Command,
    offeree: MaybeOfferee,
    caller: C,
}

impl<C: Caller> ReadIndexCaller for AwaitingReadIndex<C> {
    fn is_waiting(&self) -> bool {
        self.caller.is_waiting()
    }

    fn answer(self: Box<Self>, confirmed: bool) {
        let Self { leader, command, offeree, caller } = *self;
        if !confirmed {
            return caller.answer(Err(Undecided::NotProposed), &command);
        }
        leader.with_records(command, caller, |leader, command, caller, seen| {
            match leader.answer_by_read(&command, seen).transpose() {
                Some(decided) => caller.answer(decided, &command),
                // A read cannot decide the command after all.
                None => leader.propose(command, offeree, caller),
            }
        });
    }
}

/// An acquire that waits for a tick. Used while the disk is almost full, and during the hold of a
/// restored cluster: the acquire may not go into the log, but a tick may, and then a read may be able
/// to decide it.
struct AwaitingTick<C> {
    leader: Arc<LeaderService>,
    command: Command,
    /// The answer if the read cannot.
    refusal: Refusal,
    caller: C,
}

impl<C: Caller> ProposalCaller for AwaitingTick<C> {
    fn is_waiting(&self) -> bool {
        self.caller.is_waiting()
    }

    fn claim(&self) -> bool {
        self.caller.is_waiting()
    }

    fn answer(self: Box<Self>, outcome: Outcome<Vec<Decided>>, _: &[Command]) {
        let Self { leader, command, refusal, caller } = *self;
        if let Err(why) = outcome {
            return caller.answer(Err(tick_failed(why)), &command);
        }
        leader.with_records(command, caller, |_, command, caller, seen| {
            let answer = answer_despite(&refusal, &command, seen);
            caller.answer(answer.ok_or(Undecided::Refused(refusal)), &command);
        });
    }
}

/// A record over a quota is a refusal for the caller, with a place in the log.
pub(crate) fn within_quota(decided: Decided) -> Result<Decided, Refusal> {
    let Decided { answer: Answer::QuotaExceeded(exceeded), at } = decided else {
        return Ok(decided);
    };
    Err(Refusal::QuotaExceeded { exceeded, at: Some(at) })
}

type Outcome<T> = Result<T, Undecided>;

/// A record, and the log id and clock at which it was read.
type RecordAt = (Option<Arc<Record>>, Applied);

/// The `at` of a read: it saw all entries up to the applied index.
pub(crate) fn read_at(applied: Applied) -> At {
    At { index: applied.index, slot: None, term: applied.term, now_ms: applied.clock_ms, via: None }
}

impl LeaderService {
    /// Decides a command: by a read if it would change nothing, else through the log.
    pub(crate) fn decide(
        self: &Arc<Self>,
        command: Command,
        offeree: MaybeOfferee,
        caller: impl Caller,
    ) {
        self.with_records(command, caller, |leader, command, caller, seen| {
            if read_may_answer(&command, seen) {
                let awaiting =
                    AwaitingReadIndex { leader: Arc::clone(leader), command, offeree, caller };
                return leader.read_index.request(Box::new(awaiting));
            }
            match leader.check_rates(&command, seen) {
                Ok(None) => leader.propose(command, offeree, caller),
                Ok(Some(charge)) => leader.propose(command, offeree, Charged(caller, charge)),
                Err(refused) => caller.answer(Err(refused), &command),
            }
        });
    }

    /// Decides a command through the log, if it may go there.
    fn propose(self: &Arc<Self>, command: Command, offeree: MaybeOfferee, caller: impl Caller) {
        match self.check_may_propose(std::slice::from_ref(&command)) {
            Ok(()) => self.proposer.submit(vec![command], offeree, Box::new(AwaitingEntry(caller))),
            // Neither stops reads. The tick makes the read linearizable, and its clock recent.
            Err(Undecided::Refused(
                refusal @ (Refusal::StorageFull | Refusal::Restoring { .. }),
            )) => self.with_records(command, caller, |leader, command, caller, seen| {
                if answer_despite(&refusal, &command, seen).is_none() {
                    return caller.answer(Err(Undecided::Refused(refusal)), &command);
                }
                let awaiting =
                    AwaitingTick { leader: Arc::clone(leader), command, refusal, caller };
                leader.proposer.submit(Vec::new(), None, Box::new(awaiting));
            }),
            Err(refused) => caller.answer(Err(refused), &command),
        }
    }

    /// Answers a request that only a leader can answer.
    pub(crate) async fn answer(self: &Arc<Self>, admitted: &Admitted) -> Outcome<Reply> {
        let Admitted { ask, stopwatch, offeree, .. } = admitted;
        let (deadlines, authority) = (admitted.deadlines, admitted.origin.authority);
        self.authorize(ask, authority).map_err(Undecided::Refused)?;
        if let Some(extension) = &admitted.extension {
            return Box::pin(self.answer_extended(extension, admitted)).await;
        }
        let waits = deadlines.wait.is_some();
        match ask {
            // It must not overtake those that wait.
            Ask::Command { command: Command::Acquire(acquire), .. }
                if waits && self.waiters.has_acquirers(&acquire.name) =>
            {
                self.answer_in_turn(Waiting::new(acquire, 1, admitted), admitted).await
            }
            Ask::Command { command, .. } => {
                let (asked, answer) = (command.clone(), deadlines.answer);
                let ask = |caller: FutureCaller<_>| {
                    self.decide(asked, offeree.clone(), caller.on_behalf_of(authority));
                };
                let decided = FutureCaller::outcome(answer, ask).await?;
                if let Command::Quota(_) = command {
                    self.quota_set.notify_one();
                }
                match (command, &decided.answer) {
                    (Command::Acquire(acquire), Answer::InProgress { .. }) if waits => {
                        let waiting = Waiting::new(acquire, 1, admitted);
                        self.answer_in_turn(Waiting { is_confirmed: true, ..waiting }, admitted)
                            .await
                    }
                    _ => Ok(Reply::Answer(decided)),
                }
            }
            // Rare requests are boxed. Otherwise every future would be as large as the largest of
            // them.
            Ask::Batch(commands) => {
                Box::pin(self.batch(commands, deadlines.answer, authority, offeree.clone())).await
            }
            Ask::Get { name, .. } => {
                let (record, applied) =
                    Box::pin(self.read_linearizable(name, deadlines.answer)).await?;
                let view = visible(record, applied.clock_ms).map(|record| View::from(&*record));
                Ok(Reply::Record { view, at: read_at(applied) })
            }
            Ask::Wait { name, .. } => {
                stopwatch.waits_until(deadlines.wait);
                let (waited, at) = Box::pin(self.wait(name, deadlines, authority)).await?;
                Ok(Reply::Waited { waited, at })
            }
            Ask::Credentials => {
                self.check_needs(AccessChange::SINCE)?;
                Box::pin(self.credentials(deadlines.answer)).await
            }
            Ask::Quotas => {
                Box::pin(self.read_index(deadlines.answer)).await?;
                let (quotas, applied) = self.state.quotas_at();
                let mut quotas = ListedQuota::all(&quotas);
                if let Some(grants) = self.grants(authority).map_err(Undecided::Refused)? {
                    quotas.retain(|quota| authorize::shows_quota(&grants, &quota.scope));
                }
                Ok(Reply::Quotas { quotas, at: read_at(applied) })
            }
            Ask::Grants => {
                self.read_index(deadlines.answer).await?;
                Ok(Reply::Grants(self.grants(authority).map_err(Undecided::Refused)?))
            }
            // The router answers listings. It also runs what concerns the members.
            Ask::List(_) | Ask::Records(_) | Ask::Change(_) | Ask::Erase(_) => {
                Err(Undecided::NotProposed)
            }
        }
    }

    async fn answer_extended(
        self: &Arc<Self>,
        extension: &Extension,
        admitted: &Admitted,
    ) -> Outcome<Reply> {
        self.check_needs(extension.needs())?;
        let Admitted { ask, deadlines, origin, stopwatch, .. } = admitted;
        match (extension, ask) {
            (
                Extension::Slot { limit },
                Ask::Command { command: Command::Acquire(acquire), .. },
            ) => self.answer_in_turn(Waiting::new(acquire, *limit, admitted), admitted).await,
            (
                Extension::Withdraw { limit },
                Ask::Command { command: Command::Acquire(acquire), .. },
            ) => self.withdraw(acquire, *limit, deadlines.answer).await.map(Reply::Answer),
            (Extension::Holder { known }, Ask::Wait { name, .. }) => {
                stopwatch.waits_until(deadlines.wait);
                self.holder(name, *known, *deadlines, origin.authority).await
            }
            (Extension::IfExpired, Ask::Command { command: Command::Complete(complete), .. }) => {
                self.complete_if_expired(complete, deadlines.answer).await.map(Reply::Answer)
            }
            _ => unreachable!("the router has checked that the extension fits the request"),
        }
    }

    async fn answer_in_turn(
        self: &Arc<Self>,
        waiting: Waiting<'_>,
        admitted: &Admitted,
    ) -> Outcome<Reply> {
        admitted.stopwatch.waits_until(admitted.deadlines.wait);
        let (decided, slot) = Box::pin(self.wait_to_acquire(waiting)).await?;
        if admitted.extension.is_some() && matches!(decided.answer, Answer::Acquired { .. }) {
            admitted.details.lock().push(Detail::Slot(slot));
        }
        Ok(Reply::Answer(decided))
    }

    async fn credentials(&self, deadline: Instant) -> Outcome<Reply> {
        self.refresh_clock(deadline).await;
        self.read_index(deadline).await?;
        let (access, applied) = self.state.access_at();
        let credentials = ListedCredential::all(&access, applied.clock_ms);
        Ok(Reply::Credentials { credentials, at: read_at(applied) })
    }

    /// Checks that commands may go into the log. The cluster version must include them. While a
    /// restored cluster is held, no acquire is allowed. While the disk is almost full, only commands
    /// that do not make the state larger are.
    fn check_may_propose(&self, commands: &[Command]) -> Outcome<()> {
        self.check_version(commands)?;
        self.check_has_admin(commands)?;
        self.check_not_held(commands)?;
        let grows = |command: &Command| match command {
            Command::Acquire(_)
            | Command::Complete(_)
            | Command::Extend(_)
            | Command::Access(AccessChange::Create(_)) => true,
            Command::Release(_)
            | Command::Abandon(_)
            | Command::Purge(_)
            | Command::Erase(_)
            | Command::Incarnation(_)
            | Command::SetVersion(_)
            | Command::Access(_)
            | Command::SkipTokens(_)
            | Command::Place(_)
            | Command::NameKey(_)
            | Command::EraseMany(_)
            | Command::Quota(_)
            | Command::HandOver(_)
            | Command::Policy(_)
            | Command::PrefixPolicy(_)
            | Command::CountRecords(_) => false,
            Command::All(all) => {
                !matches!(all.first, Transition::Release(_) | Transition::Abandon(_))
            }
        };
        if self.disk_full.load(Ordering::Relaxed) && commands.iter().any(grows) {
            return Err(Undecided::Refused(Refusal::StorageFull));
        }
        Ok(())
    }

    /// Refuses commands that are newer than the cluster version: a member with an older build would
    /// stop when it applies them.
    pub(crate) fn check_version(&self, commands: &[Command]) -> Outcome<()> {
        self.check_needs(commands.iter().map(Command::needs).max().unwrap_or_default())
    }

    /// Refuses a request that is newer than the cluster version.
    pub(crate) fn check_needs(&self, needed: ClusterVersion) -> Outcome<()> {
        if needed == ClusterVersion::FIRST {
            return Ok(());
        }
        check_version(needed, self.state.version())
    }

    /// K6: changes of credentials wait until the operator's first one is in the log.
    fn check_has_admin(&self, commands: &[Command]) -> Outcome<()> {
        let changes = commands.iter().any(|command| matches!(command, Command::Access(_)));
        if changes && self.first_admin.is_some() && self.state.access().is_empty() {
            return Err(Undecided::NotProposed);
        }
        Ok(())
    }

    /// Refuses acquires until the hold of a restored cluster has ended. Every state of the cluster
    /// has the end of the hold, so no leader grants anything before it.
    fn check_not_held(&self, commands: &[Command]) -> Outcome<()> {
        let Some(held_until_ms) = self.state.held_until_ms() else { return Ok(()) };
        if !commands.iter().any(|command| command.acquire().is_some()) {
            return Ok(());
        }
        match time::left(held_until_ms, self.present()?.ms) {
            0 => Ok(()),
            retry_after_ms => Err(Undecided::Refused(Refusal::Restoring { retry_after_ms })),
        }
    }

    fn present(&self) -> Outcome<Present> {
        self.time.present().ok_or(Undecided::NotProposed)
    }

    /// Returns once a majority has confirmed that this node led after the call, and the state
    /// covers everything that was committed by then (Q2).
    pub(crate) async fn read_index(&self, deadline: Instant) -> Outcome<()> {
        self.present()?;
        match timeout_at(deadline, self.read_index.confirm()).await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(Undecided::NotProposed),
        }
    }

    /// A linearizable read of a record, at a clock at which it can be judged (Q1).
    async fn read_linearizable(&self, name: &Name, deadline: Instant) -> Outcome<RecordAt> {
        self.read_index(deadline).await?;
        self.read_current(name, deadline).await
    }

    /// Reads the applied record. If the answer depends on a tick, commits one first (Q1).
    async fn read_current(&self, name: &Name, deadline: Instant) -> Outcome<RecordAt> {
        let seen = self.fetch(name, deadline).await?;
        if self.is_current(&seen)? {
            return Ok(seen);
        }
        self.proposer.tick(deadline).await.map_err(tick_failed)?;
        self.fetch(name, deadline).await
    }

    /// Commits a tick if the applied clock is too old to show leases and ages with it. Without an
    /// answer until `deadline`, the clock stays as it is.
    pub(crate) async fn refresh_clock(&self, deadline: Instant) {
        if self.time.present().is_some() && self.clock_is_old() {
            let _ = self.proposer.tick(deadline).await;
        }
    }

    /// Whether the applied clock is too old to show leases and ages with it. A follower knows this, too.
    pub(crate) fn clock_is_old(&self) -> bool {
        let clock_ms = self.state.applied().clock_ms;
        self.time.estimate_ms().is_none_or(|ms| ms.saturating_sub(clock_ms) > STALE_LEASE_MS)
    }

    /// Whether an answer by this record depends on no tick (Q1).
    fn is_current(&self, (record, applied): &RecordAt) -> Outcome<bool> {
        Ok(!needs_tick(record.as_deref(), applied.clock_ms, self.present()?.ms))
    }

    /// Decides a command by what was seen after a read index was confirmed (Q2). None if it must go
    /// through the log.
    fn answer_by_read(&self, command: &Command, seen: &Seen) -> Outcome<Option<Decided>> {
        match (command, seen) {
            (Command::Acquire(acquire), Seen::One(seen)) if self.is_current(seen)? => {
                self.answer_without_log(acquire, seen)
            }
            _ => Ok(None),
        }
    }

    /// The decision on an acquire that changes no record, neither at the applied clock nor at the
    /// leader's present (Q1). None if it must go through the log.
    fn answer_without_log(
        &self,
        acquire: &Acquire,
        (record, applied): &RecordAt,
    ) -> Outcome<Option<Decided>> {
        let present = self.present()?;
        let clock_ms = applied.clock_ms;
        let late = |clock_ms| time::is_too_late(acquire.not_after_ms, clock_ms);
        let turns = late(present.ms) != late(clock_ms)
            || record.as_ref().is_some_and(|record| record.turns_between(clock_ms, present.ms));
        Ok(match judge_acquire(record.as_deref(), clock_ms, acquire) {
            AcquireVerdict::Settled(answer) if !turns => {
                Some(Decided { answer, at: read_at(*applied) })
            }
            AcquireVerdict::Settled(_) | AcquireVerdict::Grant(_) | AcquireVerdict::Resume => None,
        })
    }
}

/// The answer to an acquire that may not go into the log, if it would change no record of the
/// applied state. It counts once a tick is applied that was asked for after the request. During a
/// hold, no caller is told to wait for a holder of the old cluster.
fn answer_despite(refusal: &Refusal, command: &Command, seen: &Seen) -> Option<Decided> {
    let (acquire, (records, applied)) = command.acquire().zip(seen.records())?;
    let answer = match (command, records) {
        (Command::Acquire(_), [record]) => {
            match judge_acquire(record.as_deref(), applied.clock_ms, acquire) {
                AcquireVerdict::Settled(answer) => Some(answer),
                AcquireVerdict::Grant(_) | AcquireVerdict::Resume => None,
            }
        }
        _ => judge_acquire_all(records, applied.clock_ms, acquire),
    };
    let is_held = matches!(
        answer,
        Some(Answer::InProgress { .. } | Answer::Blocked { by: Blocker::InProgress { .. }, .. })
    );
    let answer = answer.filter(|_| !is_held || *refusal == Refusal::StorageFull);
    answer.map(|answer| Decided { answer, at: read_at(applied) })
}

/// Whether a read can probably decide the command: by the state of this node, it changes no
/// record.
fn read_may_answer(command: &Command, seen: &Seen) -> bool {
    let (Command::Acquire(acquire), Seen::One((record, applied))) = (command, seen) else {
        return false;
    };
    let verdict = judge_acquire(record.as_deref(), applied.clock_ms, acquire);
    matches!(verdict, AcquireVerdict::Settled(_))
}

/// Whether a read needs a tick first: for Q1, or because the lease that it shows would be older
/// than [`STALE_LEASE_MS`].
fn needs_tick(record: Option<&Record>, clock_ms: u64, present_ms: u64) -> bool {
    let Some(record) = record else { return false };
    let shows_lease = matches!(record.state, State::InProgress { .. });
    record.turns_between(clock_ms, present_ms)
        || shows_lease && present_ms.saturating_sub(clock_ms) > STALE_LEASE_MS
}

/// The error of a read whose tick failed. A tick changes no record, so the outcome is never
/// unknown.
fn tick_failed(why: Undecided) -> Undecided {
    if why == Undecided::Unknown { Undecided::NotProposed } else { why }
}
