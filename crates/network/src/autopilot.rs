//! Gathers the facts for [`crate::health`], and carries out its decisions.

mod backlog;
pub(crate) mod board;
mod broken_links;
mod link;
pub(crate) mod log;
pub(crate) mod polls;
pub(crate) mod probes;
mod progress;
pub(crate) mod splits;
pub(crate) mod stalls;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;
use tenure_api::{Member, MemberRole};
use tenure_state_machine::placement::PlacementChange;
use tenure_storage::LogStore;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use self::backlog::Backlog;
use self::board::Board;
use self::stalls::Replication;
use crate::election::control;
use crate::election::reasons::Resignation;
use crate::health::judge::{Action, Decision, Facts, SLOW_ROUND_TRIP, judge};
use crate::health::probed::ProbedLinks;
use crate::health::space::Space;
use crate::health::topology::Topology;
use crate::health::{Observed, Verdict};
use crate::leader::full_disk::FullDisk;
use crate::membership::changes::Members;
use crate::raft::roles::Roles;
use crate::regions::probes::Measured;
use crate::request::undecided::Undecided;

/// A lag is measured up to this many rounds with commits: an hour with the profile `lan`.
const COMMITS_KEPT: usize = 14_400;
/// Time between two timers that measure stalls. One for a whole round would miss most of them.
const STALL_PROBE: Duration = Duration::from_millis(50);

/// The rounds of a node. Only a leader judges.
pub(crate) struct Autopilot {
    pub(crate) board: Arc<Board>,
    pub(crate) members: Members,
    pub(crate) log: LogStore,
    pub(crate) measured: Arc<Measured>,
    pub(crate) roles: watch::Receiver<Roles>,
    /// Makes the leader refuse commands that take space.
    pub(crate) disk_full: Arc<FullDisk>,
}

/// The commit index in earlier rounds of this leader.
#[derive(Default)]
struct Commits(VecDeque<(u64, Instant)>);

impl Commits {
    fn note(&mut self, index: u64) {
        if self.0.back().is_none_or(|(last, _)| *last < index) {
            self.0.push_back((index, Instant::now()));
        }
        if self.0.len() > COMMITS_KEPT {
            self.0.pop_front();
        }
    }

    /// The age of the first commit after `matched`.
    fn lag(&self, matched: u64) -> Duration {
        let first = self.0.get(self.0.partition_point(|(index, _)| *index <= matched));
        first.map_or(Duration::ZERO, |(_, committed)| committed.elapsed())
    }
}

impl Autopilot {
    pub(crate) async fn run(self) {
        let Self { board, members, .. } = &self;
        let (mut commits, mut acting, mut late) =
            (Commits::default(), JoinSet::new(), Duration::ZERO);
        let (mut backlog, mut overloaded_until) = (Backlog::default(), Instant::now());
        let mut replication = Replication::default();
        loop {
            // Raft is the last to know of a successor while its disk hangs.
            let leads = members.leads() && self.roles.borrow().other_leader.is_none();
            let queueing = if leads { self.queueing(&mut backlog) } else { Duration::ZERO };
            let committed = members.raft.metrics().borrow_watched().local_committed;
            board.measure(late, queueing, committed.map_or(0, |committed| committed.index));
            while acting.try_join_next().is_some() {}
            let mut space = Space::default();
            if leads {
                replication.check(&members.status(), &board.stalls);
                if members.proposer.has_backlog() {
                    overloaded_until = Instant::now() + members.silent;
                }
                let facts = self.facts(&mut commits, Instant::now() < overloaded_until);
                let before = board.last_verdict();
                let decision @ Decision { action, .. } = judge(&before, &facts);
                log_changes(&before, &decision.verdict, &facts.probed);
                let own = decision.verdict.members.get(&facts.leader);
                let finding = own.and_then(|own| own.explain(facts.leader, &facts.probed));
                space = decision.space;
                *members.topology.lock() = decision.topology;
                members.proposer.set_sync(decision.verdict.quorum_sync().unwrap_or_default());
                members.verdict.lock().clone_from(&decision.verdict);
                board.publish(decision.verdict);
                let resigns = matches!(action, Some(Action::Resign(_)));
                if resigns {
                    board.resign();
                }
                // A resignation does not wait: the action before it may hang for the same reason.
                let most = if resigns { 2 } else { 1 };
                if let Some(action) = action.filter(|_| acting.len() < most) {
                    let reason = finding.map(|finding| finding.reason).unwrap_or_default();
                    acting.spawn(act(members.clone(), action, facts.term, reason));
                }
            } else {
                (commits, backlog, replication) = Default::default();
                *members.topology.lock() = Topology::default();
                let Verdict { term, leader, .. } = board.last_verdict();
                if board.is_dismissed(term) && acting.is_empty() {
                    acting.spawn(control::end_lease(members.raft.clone(), term, leader));
                }
            }
            let own = board.report();
            self.disk_full.set(own.is_full() || space.is_exhausted);
            members.dialler.streams.pause(space.paused.clone());
            self.judge_quorum();
            members.proposer.set_cautious(board.suspects_network());
            *board.space.lock() = space;
            let is_yielding = own.is_damaged || board.should_yield();
            members.dialler.leadership.candidacy.set_yielding(is_yielding);
            late = longest_stall(board.round).await;
        }
    }

    /// Tells [`Quiet`](crate::election::quiet::Quiet) how long this leader has been without a majority.
    fn judge_quorum(&self) {
        let metrics = self.members.raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.membership().voter_ids();
        let others = voters.filter(|id| metrics.state.is_leader() && *id != metrics.id);
        let acknowledged = metrics.last_quorum_acked.map(|sent| Instant::now() - sent.elapsed());
        self.members.dialler.leadership.quiet.judge(others.collect(), acknowledged);
    }

    /// How long entries wait for this leader's link.
    fn queueing(&self, backlog: &mut Backlog) -> Duration {
        let status = self.members.status();
        backlog.note(status.last_index, self.log.counters().bytes.get());
        let follower = |member: &Member| {
            let is_voter = member.id != status.id && member.role != MemberRole::Learner;
            member.matched_index.zip(self.board.report_of(member.id)).filter(|_| is_voter)
        };
        let followers: Vec<_> = status.members.iter().filter_map(follower).collect();
        backlog.delay(&followers, self.board.round, self.board.has_moved_for_network())
    }

    fn facts(&self, commits: &mut Commits, is_overloaded: bool) -> Facts {
        let status = self.members.status();
        commits.note(status.committed_index);
        // Heartbeats time out sooner than polls. If this node's network delays them, polls count, too.
        let is_congested = self.board.report().network >= SLOW_ROUND_TRIP;
        let observe = |member: &Member| {
            let (id, matched) = (member.id, member.matched_index.unwrap_or(0));
            let (report, lag) = (self.board.report_of(id), commits.lag(matched));
            let lag = lag.min(self.members.since_added(id));
            let silence = Duration::from_millis(member.silent_ms.unwrap_or(0));
            let polled = self.board.report_age(id).filter(|_| is_congested);
            let observed = Observed {
                is_voter: member.role != MemberRole::Learner,
                report,
                reserved: false,
                is_full: report.is_some_and(|it| it.is_full()),
                silence: polled.map_or(silence, |age| age.min(silence)),
                lag,
                lag_bytes: if lag < self.board.round { 0 } else { self.log.bytes_after(matched) },
                first_attempts: self.measured.first_attempts(id),
            };
            (id, observed)
        };
        let space = self.board.space.lock();
        let paused = status.members.iter().filter(|member| space.paused.contains(&member.id));
        let catch_up =
            |member: &Member| Some((member.id, self.catch_up_bytes(member.matched_index?)));
        Facts {
            term: status.term,
            leader: status.id,
            members: status.members.iter().map(observe).collect(),
            details: self.board.all_details(),
            probed: self.board.probed_links(),
            catch_up_bytes: paused.filter_map(catch_up).collect(),
            reclaiming: space.reclaiming.clone(),
            tables_hang: self.board.tables_hang(),
            has_slow_reads: self.board.has_slow_reads(),
            resigned_with_slow_reads: self.board.others_resigned_with_slow_reads(),
            is_overloaded,
            placement: Arc::unwrap_or_clone(self.members.state.placement()),
            now_ms: self.members.dialler.time.present().map(|present| present.ms),
            election: self.members.election_timeout,
        }
    }

    /// The disk space that a member needs to catch up from `matched`. An entry takes space twice: in
    /// the log and in the state.
    fn catch_up_bytes(&self, matched: u64) -> u64 {
        let is_purged = matched + 1 < self.log.bounds().0;
        let (from, snapshot) = if is_purged { *self.board.snapshot.lock() } else { (matched, 0) };
        snapshot + 2 * self.log.bytes_after(from)
    }
}

/// Waits for a round, and returns the longest time by which a timer was late in it.
async fn longest_stall(round: Duration) -> Duration {
    let (end, mut longest) = (Instant::now() + round, Duration::ZERO);
    loop {
        let due = end.min(Instant::now() + STALL_PROBE);
        sleep_until(due).await;
        longest = longest.max(due.elapsed());
        if Instant::now() >= end {
            return longest;
        }
    }
}

fn log_changes(before: &Verdict, now: &Verdict, probed: &ProbedLinks) {
    for (&node, member) in &now.members {
        let before = before.members.get(&node).copied().unwrap_or_default();
        match member.explain(node, probed) {
            _ if before.condition == member.condition => {}
            Some(finding) => {
                let condition = member.condition.name();
                tracing::warn!(node, condition, "{}; {}", finding.reason, finding.advice);
            }
            None if before.finding(node).is_some() => {
                tracing::info!(node, "a member has recovered")
            }
            None => {}
        }
    }
}

/// `finding` is about this leader, in `term`.
async fn act(members: Members, action: Action, term: u64, finding: String) {
    let deadline = Instant::now() + members.silent;
    let done: Result<_, Undecided> = async {
        match action {
            Action::Resign(to) => {
                let reason = Resignation::Unhealthy(finding);
                // The followers dismiss this leader even if no transfer can begin.
                members.dialler.leadership.reasons.resigns(term, to, &reason);
                members.resign(to, &reason, deadline).await
            }
            Action::Prefer(to) => {
                // The time of the move is committed first, so that later leaders also keep the interval.
                members.place(PlacementChange::Moving, deadline).await?;
                members.resign(to, &Resignation::PreferredRegion, deadline).await
            }
            Action::Promote(first, second) => {
                let ids = Vec::from_iter([first].into_iter().chain(second));
                tracing::info!(?ids, "there are too few voters: promoting learners");
                members.promote_together(&ids, deadline).await
            }
        }
    }
    .await;
    if let Err(why) = done {
        tracing::debug!(?action, ?why, "an automatic change has failed");
    }
}
