//! The task that finds out whether this node's leader is lost, and then campaigns.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tenure_storage::{Raft, Vote};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::election::control;
use crate::election::damping::Damping;
use crate::election::suspicion::{Evidence, is_from};
use crate::raft::pre_votes;
use crate::raft::send::PeerDialler;
use crate::time::cluster_time::LastMessage;

/// The first pause between two dials, which then doubles. A dying process may accept a last connection.
const REDIAL: Duration = Duration::from_millis(2);

pub(crate) struct Watch {
    raft: Raft,
    dialler: PeerDialler,
    /// A node that is stopping does not stand.
    stopping: CancellationToken,
    heartbeat: Duration,
    election_min: Duration,
    election_max: Duration,
    suspects_refusal: bool,
    /// The silence timeout. None if it is off.
    silence_limit: Option<Duration>,
    /// Whether a false alarm suspends that timeout for a while.
    is_damped: bool,
    /// The silence timeout while it is suspended.
    suspended_limit: Option<Duration>,
    damping: Mutex<Damping>,
    has_suspect: Notify,
}

impl Watch {
    /// None if the settings turn both kinds of suspicion off.
    pub(crate) fn new(
        (raft, dialler): (Raft, PeerDialler),
        stopping: CancellationToken,
        config: &Config,
    ) -> Option<Self> {
        let watch = Self {
            raft,
            dialler,
            stopping,
            heartbeat: config.heartbeat,
            election_min: config.election_min,
            election_max: config.election_max,
            suspects_refusal: !config.ignore_refused_connections,
            silence_limit: config.silence_limit(),
            // An operator's own value always holds.
            is_damped: config.silent_leader_timeout.is_none(),
            suspended_limit: config.suspended_silence_limit(),
            damping: Mutex::default(),
            has_suspect: Notify::new(),
        };
        (watch.suspects_refusal || watch.silence_limit.is_some()).then_some(watch)
    }

    /// Calls `replaced` with the ID of each suspected leader whose term then ends.
    pub(crate) async fn run(self, replaced: impl Fn(u64)) {
        tokio::join!(self.watch_leader(replaced), self.watch_suspects());
    }

    async fn watch_leader(&self, replaced: impl Fn(u64)) {
        loop {
            let (vote, last) = self.next_doubt().await;
            let leader = vote.leader_id.voted_for;
            let Some(evidence) = self.examine(leader, last).await else { continue };
            tracing::info!(leader, evidence = evidence.name(), "this node suspects the leader");
            self.dialler.leadership.suspicion.begin(last);
            if self.is_damped && evidence == Evidence::Silence {
                self.damping.lock().suspect(leader);
                self.has_suspect.notify_one();
            }
            let end = async {
                if self.is_replaced(vote, last).await {
                    replaced(leader);
                } else {
                    self.heard(leader);
                }
            };
            tokio::join!(self.campaign(vote, evidence), end);
        }
    }

    /// Dials the nodes that were suspected of silence, because a deposed leader sends no append.
    async fn watch_suspects(&self) {
        let dial = |id| async move {
            let Some(address) = self.dialler.identity.addresses.rpc(id) else { return };
            if self.dialler.dial(id, &address).await.is_ok() {
                self.heard(id);
            }
        };
        loop {
            let suspects = self.damping.lock().suspects();
            if suspects.is_empty() {
                self.has_suspect.notified().await;
            } else {
                tokio::join!(join_all(suspects.into_iter().map(dial)), sleep(self.heartbeat));
            }
        }
    }

    fn heard(&self, id: u64) {
        if self.damping.lock().heard(id) {
            let reaction = match self.suspended_limit {
                Some(limit) => format!("raises its silence timeout to {limit:?}"),
                None => "ignores silence".to_owned(),
            };
            tracing::info!(
                node = id,
                "a node that seemed silent is alive, so this node {reaction} for a minute"
            );
        }
    }

    /// The silence timeout that is in effect now.
    fn silence_limit(&self) -> Option<Duration> {
        if self.damping.lock().ignores_silence() {
            self.suspended_limit
        } else {
            self.silence_limit
        }
    }

    /// The silence at which the dials end.
    fn limit(&self) -> Duration {
        self.silence_limit().unwrap_or(self.election_max)
    }

    fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    fn last_message(&self) -> Option<LastMessage> {
        self.dialler.time.last_message()
    }

    fn silence(&self) -> Duration {
        self.dialler.time.silence().unwrap_or_default()
    }

    /// The silence at which the dials start. A heartbeat that is only just due starts none.
    fn patience(&self) -> Duration {
        (self.limit() / 2).max(self.heartbeat * 5 / 4)
    }

    /// Waits until this node votes and follows a leader whose connection has ended, or that is silent.
    async fn next_doubt(&self) -> (Vote, Option<LastMessage>) {
        let PeerDialler { identity, leadership, .. } = &self.dialler;
        loop {
            let (before, patience) = (self.last_message(), self.patience());
            let wait = patience.checked_sub(self.silence()).filter(|left| !left.is_zero());
            let ended = leadership.suspicion.stream_ended.notified();
            let has_ended = timeout(wait.unwrap_or(patience), ended).await.is_ok();
            let (vote, last) = (self.vote(), self.last_message());
            let follows = is_from(last, vote) && vote.leader_id.voted_for != identity.node_id;
            if (has_ended || last == before)
                && follows
                && identity.is_active()
                && self.raft.voter_ids().any(|id| id == identity.node_id)
            {
                return (vote, last);
            }
        }
    }

    /// Dials the leader until it responds. Otherwise returns the reason to suspect it.
    async fn examine(&self, leader: u64, last: Option<LastMessage>) -> Option<Evidence> {
        let address = self.dialler.identity.addresses.rpc(leader)?;
        let ignored_refusal = AtomicBool::new(false);
        let mut is_refused = pin!(async {
            let mut pause = REDIAL;
            while self.last_message() == last {
                match self.dialler.dial(leader, &address).await.map_err(|error| error.kind()) {
                    Ok(_) => break,
                    Err(io::ErrorKind::ConnectionRefused) if self.suspects_refusal => return true,
                    Err(io::ErrorKind::ConnectionRefused) => {
                        ignored_refusal.store(true, Ordering::Relaxed)
                    }
                    Err(_) => {}
                }
                sleep(pause).await;
                pause = (pause * 2).min(self.heartbeat);
            }
            false
        });
        // Dials that start late get their whole time, because this node may have been stalled itself.
        let left = self.limit().saturating_sub(self.silence().min(self.patience()));
        let mut dialled = timeout(left, &mut is_refused).await;
        // Whoever ignores refusals wants no election for a sidecar's restart, nor by a default.
        if dialled.is_err() && self.is_damped && ignored_refusal.load(Ordering::Relaxed) {
            let left = self.suspended_limit?.saturating_sub(self.limit());
            dialled = timeout(left, is_refused).await;
        }
        let evidence = match dialled {
            Ok(is_refused) => is_refused.then_some(Evidence::Refusal),
            Err(_) => self.silence_limit().map(|_| Evidence::Silence),
        };
        evidence.filter(|_| self.last_message() == last)
    }

    /// Waits for the end of the suspicion. False if the leader has sent another message.
    async fn is_replaced(&self, vote: Vote, last: Option<LastMessage>) -> bool {
        let mut server = self.raft.server_metrics();
        loop {
            let latest = self.last_message();
            if latest != last {
                return !is_from(latest, vote);
            }
            if self.vote() != vote {
                return true;
            }
            if let Ok(Err(_stopped)) = timeout(self.heartbeat, server.changed()).await {
                return false;
            }
        }
    }

    fn may_stand(&self, vote: Vote) -> bool {
        self.dialler.leadership.suspicion.holds(vote, self.last_message())
            && self.vote() == vote
            && !self.stopping.is_cancelled()
    }

    /// Asks for pre-votes until this node stands, or the suspicion ends. Each voter is asked at its
    /// own pace, so that one that is lost with the leader delays no further request to another.
    async fn campaign(&self, vote: Vote, evidence: Evidence) {
        let (own, leader) = (self.dialler.identity.node_id, vote.leader_id.voted_for);
        let members = &self.raft.server_metrics().borrow_watched().membership_config.clone();
        let (leadership, began) = (&self.dialler.leadership, Instant::now());
        let (granted, has_stood) = (&Mutex::new(BTreeSet::from([own])), &AtomicBool::new(false));
        // Raft shows its new vote only after a sync. Another request would take the vote's connection.
        let is_open = move || !has_stood.load(Ordering::Relaxed) && self.may_stand(vote);
        let has_won = move |id, is_granted: bool| {
            let mut granted = granted.lock();
            granted.remove(&id);
            granted.extend(is_granted.then_some(id));
            let is_majority = |set: &BTreeSet<u64>| (set & &granted).len() * 2 > set.len();
            members.get_joint_config().iter().all(is_majority)
        };
        let canvass = |(id, member)| async move {
            let mut pause = self.heartbeat / 4;
            let mut is_needed = leadership.suspicion.is_needed.subscribe();
            while is_open() {
                let last_log_id = self.raft.data_metrics().borrow_watched().last_log;
                let request =
                    VoteRequest::new(Vote::new(vote.leader_id.term + 1, own), last_log_id);
                let asked =
                    pre_votes::ask_one(&self.dialler, id, member, &request, self.election_min);
                let response = timeout(self.election_min * 2, asked).await.ok().flatten();
                if has_won(id, response.is_some_and(|response| response.vote_granted))
                    && is_open()
                    && leadership.rivals.lock().stand(&request, began).is_ok()
                {
                    has_stood.store(true, Ordering::Relaxed);
                    control::stand(&self.raft, leadership, vote, own, evidence.into()).await;
                }
                drop(timeout(pause, is_needed.changed()).await);
                pause = (pause * 2).min(self.election_min / 2);
            }
        };
        let voters = members.voter_ids().filter(|id| ![own, leader].contains(id));
        leadership.rivals.lock().first_round = Some(began);
        join_all(voters.filter_map(|id| Some((id, members.get_node(&id)?))).map(canvass)).await;
        leadership.rivals.lock().first_round = None;
    }
}
