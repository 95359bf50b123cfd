//! Finds the node that answers a request. If this node leads, it answers itself. If another node
//! leads, it forwards the request once. If there is no leader, it holds the request until there is
//! one, or until the request's deadline.

pub(crate) mod audit;
pub(crate) mod catch_up;
pub(crate) mod forward;
pub(crate) mod logins;
pub(crate) mod lost_admin;
pub(crate) mod monitor;
pub(crate) mod stale;

use std::sync::Arc;
use std::time::Duration;

use tenure_api::frame::{Ask, Change, Consistency, Decided, Records, Reply};
use tenure_api::greeting::Build;
use tenure_api::{NodeAddress, Refusal};
use tenure_state_machine::access::{AccessChange, ClusterVerb, Grants, Need};
use tenure_state_machine::placement::PlacementChange;
use tenure_state_machine::quota::QuotaChange;
use tenure_state_machine::seeded::{SeededBug, seeded};
use tenure_state_machine::{ClusterVersion, Command, EraseMany, Via};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::leader::{BATCH_REPLAY_BYTES, LeaderService, authorize, erase};
use crate::local_replay;
use crate::local_replay::bound::Bound;
use crate::membership::changes::Members;
use crate::observe::stages::Stopwatch;
use crate::raft::roles::Roles;
use crate::request::admitted::{Admitted, Deadlines};
use crate::request::budget::{Budget, Priority, Reservation, Reservations, overloaded};
use crate::request::origin::{Authority, Origin, Reach};
use crate::request::undecided::{PAUSE, Undecided};
use crate::request::usage::Usage;
use crate::request::weight;
use crate::router::audit::{Audit, is_operators};
use crate::router::forward::Forwarder;
use crate::router::logins::Login;
use crate::router::monitor::Monitor;

/// Time for a replaced leader to return forwarded requests. After that it is assumed to hang.
const HAND_BACK: Duration = Duration::from_secs(1);

/// Answers all requests that arrive at this node.
#[derive(Debug)]
pub(crate) struct Router {
    pub(crate) leader: Arc<LeaderService>,
    pub(crate) bound: Arc<Bound>,
    pub(crate) members: Members,
    pub(crate) forwarder: Forwarder,
    pub(crate) roles: watch::Receiver<Roles>,
    pub(crate) monitor: Monitor,
    pub(crate) audit: Audit,
    pub(crate) request_timeout: Duration,
    /// Cancelled when the node stops, before it transfers leadership.
    pub(crate) stopping: CancellationToken,
    pub(crate) budget: Budget,
    pub(crate) usage: Arc<Usage>,
}

/// An answer, and the memory that it takes until it is written.
#[derive(Debug)]
pub(crate) struct Answered {
    pub(crate) reply: Reply,
    /// Which node knew it.
    pub(crate) via: Via,
    pub(crate) reservations: Reservations,
}

impl Router {
    /// The leader, if it is another node.
    pub(crate) fn other_leader(&self) -> Option<NodeAddress> {
        self.roles.borrow().other_leader.clone()
    }

    /// Admits a request; all requests enter here. Checks it, reserves memory for it, and sets its
    /// deadlines. It has its own wait plus the limit of this node, but at most `budget`.
    ///
    /// # Errors
    /// The refusal. Nothing was done.
    pub(crate) fn admit(
        &self,
        ask: Ask,
        budget: Duration,
        origin: Origin,
    ) -> Result<Admitted, Refusal> {
        let (arrived, is_authorized) = (Instant::now(), self.serves());
        let allowed = || match is_authorized {
            true => self.leader.authorize(&ask, origin.authority),
            // The leader decides.
            false => Ok(()),
        };
        let reservation = allowed().and_then(|()| ask.check()).and_then(|()| {
            self.check_rate(&ask, &origin)?;
            self.budget.requests.try_take(weight::request(&ask), weight::priority(&ask))
        });
        let deadlines = Deadlines::new(arrived, wait_ms(&ask), budget, self.request_timeout);
        let stopwatch = Stopwatch::since(arrived);
        match reservation {
            Ok(reservation) => {
                let has_run = false;
                Ok(Admitted {
                    ask,
                    deadlines,
                    origin,
                    stopwatch,
                    is_authorized,
                    reservation,
                    has_run,
                })
            }
            Err(refusal) => {
                self.monitor.answered(&ask, &origin, &stopwatch, Err(&refusal));
                self.audit.answered(&ask, &origin, Err(&refusal));
                Err(refusal)
            }
        }
    }

    /// The node that the client has asked keeps its rate. Holders and operators have none.
    fn check_rate(&self, ask: &Ask, origin: &Origin) -> Result<(), Refusal> {
        let Authority::Client(Some(principal)) = &origin.authority else { return Ok(()) };
        let is_limited = || {
            let operates =
                self.leader.check(Some(&Need::Cluster(ClusterVerb::Operate)), origin.authority);
            matches!(operates, Err(Refusal::PermissionDenied { .. }))
                && origin.reach != Reach::Forwarded
                && weight::priority(ask) == Priority::Other
        };
        let count = if let Ask::Batch(commands) = ask { commands.len() } else { 1 };
        self.usage.take(principal.id, count.try_into().unwrap_or(u32::MAX), is_limited)
    }

    /// Admits a request and answers it.
    pub(crate) async fn ask(
        &self,
        ask: Ask,
        budget: Duration,
        origin: Origin,
    ) -> Result<Answered, Refusal> {
        self.run(self.admit(ask, budget, origin)?).await
    }

    /// Whether all that [`Router::run`] would do with this request is to call
    /// [`LeaderService::decide`]. A listener may then call that itself, and needs no task.
    ///
    /// That is so for a single command without a wait, on the leader. The exceptions are commands for
    /// the audit, and acquires that the leader may answer by its bound (L8).
    pub(crate) fn decides_at_once(&self, admitted: &Admitted) -> bool {
        let Ask::Command { command, wait_ms: 0 } = &admitted.ask else { return false };
        let may_replay = matches!(command, Command::Acquire(_)) && self.bound.quorum_is_far();
        admitted.is_authorized && self.serves() && !may_replay && !is_operators(command)
    }

    /// Answers an admitted request, with memory for its answer (B3 of the budget).
    pub(crate) async fn run(&self, admitted: Admitted) -> Result<Answered, Refusal> {
        let Admitted { ask, origin, .. } = &admitted;
        let answered = self.answer_within_budget(&admitted).await.map_err(with_seeded_error);
        let answer = answered.as_ref().map(|(reply, via, _)| (reply, *via));
        self.monitor.answered(ask, origin, &admitted.stopwatch, answer);
        self.audit.answered(ask, origin, answer.map(|(reply, _)| reply));
        let (reply, via, reservation) = answered?;
        Ok(Answered { reply, via, reservations: [admitted.reservation, reservation] })
    }

    async fn answer_within_budget(
        &self,
        admitted: &Admitted,
    ) -> Result<(Reply, Via, Reservation), Refusal> {
        let Admitted { ask, deadlines, origin, has_run, .. } = admitted;
        let mut expected = self.leader.expected_answer_bytes(ask, origin.authority)?;
        let mut has_run = *has_run;
        loop {
            // A command that was decided is never reported as refused.
            let certain = |refusal| if has_run { Refusal::OutcomeUnknown } else { refusal };
            let reservation = self.budget.answers.take(expected, deadlines.answer).await;
            let mut reservation = reservation.map_err(certain)?;
            let (mut reply, via) = self.answer(admitted).await.map_err(certain)?;
            let weight = weight::reply(&reply);
            if !self.budget.answers.fit(&mut reservation, weight) {
                let Reply::Batch(results) = &mut reply else {
                    expected = weight;
                    has_run |= is_logged(&reply);
                    continue;
                };
                drop_payloads(results);
            }
            return Ok((reply, via, reservation));
        }
    }

    /// Encodes an answer of this weight. A large one is encoded on another thread, so that it does
    /// not delay other requests.
    ///
    /// # Errors
    /// [`Refusal::OutcomeUnknown`] if the node stops before that.
    pub(crate) async fn encode<T: Send + 'static>(
        &self,
        weight: usize,
        encode: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        if weight < weight::LARGE {
            return Ok(encode());
        }
        let _turn = self.budget.encoders.acquire().await;
        let encoded = self.leader.state.blocking(move |_| Ok(encode())).await;
        encoded.map_err(|_| Refusal::OutcomeUnknown)
    }

    /// Whether this node decides commands now.
    pub(crate) fn serves(&self) -> bool {
        self.roles.borrow().serves && !self.stopping.is_cancelled() && !self.is_stuck()
    }

    /// Whether this node leads but no majority answers it. Until one does, it decides nothing.
    fn is_stuck(&self) -> bool {
        self.leader.proposer.is_stuck()
    }

    /// Whether this node answers a duplicate by its bound, if it can (L6, L8).
    fn may_replay(&self, origin: &Origin) -> bool {
        origin.reach == Reach::Cluster
            && !origin.needs_leader
            && (self.bound.quorum_is_far() || !self.serves())
    }

    /// Which node knows an answer: this one, or the leader for which it asks.
    fn via(&self, else_by: Via) -> Via {
        if self.serves() { Via::Leader } else { else_by }
    }

    /// Returns the answer, and which node knew it.
    async fn answer(&self, admitted: &Admitted) -> Result<(Reply, Via), Refusal> {
        let ask = &admitted.ask;
        if let Ask::List(list) = ask {
            self.authorize_here(admitted).await?;
            return Ok((stale::list(&self.leader.state, list).await?, self.via(Via::Local)));
        }
        if let Ask::Records(records) = ask {
            let listed = Box::pin(self.list_records(admitted, records)).await?;
            return Ok((listed, self.via(Via::Forwarded)));
        }
        if let Ask::Get { name, consistency: Consistency::Stale } = ask {
            self.authorize_here(admitted).await?;
            return Ok((stale::get(&self.leader.state, name)?, self.via(Via::Local)));
        }
        if let Ask::Batch(commands) = ask {
            let (mut reply, via) = Box::pin(self.answer_batch(admitted, commands)).await?;
            if let Reply::Batch(results) = &mut reply {
                limit_replays(results);
            }
            return Ok((reply, via));
        }
        if self.may_replay(&admitted.origin) {
            if let Some(reply) = local_replay::answer(&self.leader, &self.bound, admitted) {
                return Ok((reply, Via::Local));
            }
            if admitted.deadlines.wait.is_some() && !self.serves() {
                return Box::pin(self.wait_from_afar(admitted)).await;
            }
        }
        Ok((self.answer_as_leader(admitted).await?, self.via(Via::Forwarded)))
    }

    /// Answers the duplicates that this node knows by its bound, and asks the leader for the rest.
    async fn answer_batch(
        &self,
        admitted: &Admitted,
        commands: &[Command],
    ) -> Result<(Reply, Via), Refusal> {
        let origin = &admitted.origin;
        let known = match self.may_replay(origin) {
            true => local_replay::batch(&self.leader, &self.bound, commands, origin.authority),
            false => Vec::new(),
        };
        if known.iter().all(Option::is_none) {
            return Ok((self.answer_as_leader(admitted).await?, self.via(Via::Forwarded)));
        }
        if known.iter().all(Option::is_some) {
            return Ok((Reply::Batch(known.into_iter().flatten().map(Ok).collect()), Via::Local));
        }
        let rest = commands.iter().zip(&known).filter(|(_, known)| known.is_none());
        let rest = Admitted {
            ask: Ask::Batch(rest.map(|(command, _)| command.clone()).collect()),
            stopwatch: Stopwatch::since(Instant::now()),
            // The whole batch holds the reservation.
            reservation: Reservation::default(),
            ..*admitted
        };
        // Every other reply would be a defect of the leader.
        let Reply::Batch(decided) = self.answer_as_leader(&rest).await? else {
            return Err(Refusal::OutcomeUnknown);
        };
        let mut decided = decided.into_iter();
        let mut next = || decided.next().unwrap_or(Err(Refusal::OutcomeUnknown));
        let results = known.into_iter().map(|known| known.map_or_else(&mut next, Ok));
        Ok((Reply::Batch(results.collect()), self.via(Via::Forwarded)))
    }

    /// The request waits at the leader, and this node watches the record, too. If it knows the result
    /// first, the request to the leader is cancelled.
    async fn wait_from_afar(&self, admitted: &Admitted) -> Result<(Reply, Via), Refusal> {
        let mut roles = self.roles.clone();
        let leads = async { drop(roles.wait_for(|roles| roles.serves).await) };
        let watched = async {
            tokio::select! {
                biased;
                // The request waits here now. With its watcher it would count as two waiters.
                () = leads => None,
                reply = local_replay::wait(&self.leader, &self.bound, admitted) => Some(reply),
            }
        };
        tokio::select! {
            biased;
            Some(reply) = watched => Ok((reply, Via::Local)),
            reply = self.answer_as_leader(admitted) => Ok((reply?, self.via(Via::Forwarded))),
        }
    }

    /// Checks that the caller may have an answer that this node gives by itself. A leader that is cut
    /// off may not know yet that it is none any more, or that a credential was revoked.
    async fn authorize_here(&self, admitted: &Admitted) -> Result<(), Refusal> {
        let Admitted { ask, deadlines, origin, .. } = admitted;
        self.authorize(authorize::need(ask), origin.authority, deadlines.answer).await
    }

    /// Lets the leader decide whether the caller may do something on this node (K3).
    pub(crate) async fn authorize(
        &self,
        need: Option<Need<'_>>,
        authority: Authority,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let grants = self.grants(authority, deadline).await?;
        authorize::check(grants.as_ref(), need.as_ref())
    }

    /// K8: finds out whether a caller's credential counts, before the node takes much from it.
    ///
    /// # Errors
    /// The refusal of the request.
    pub(crate) async fn prove(&self, login: &Login) -> Result<(), Refusal> {
        login.check()?;
        let deadline = Instant::now() + self.request_timeout;
        let origin = login.origin();
        let allowed = self.authorize(None, origin.authority, deadline).await;
        allowed.inspect_err(|refusal| self.audit.denied(&origin, "log_in", refusal))
    }

    /// What the leader allows the caller. None means everything.
    async fn grants(
        &self,
        authority: Authority,
        deadline: Instant,
    ) -> Result<Option<Grants>, Refusal> {
        if let Authority::Full | Authority::Open = authority {
            return Ok(None);
        }
        let asked = Admitted {
            ask: Ask::Grants,
            deadlines: Deadlines { wait: None, answer: deadline },
            origin: Origin {
                reach: Reach::Cluster,
                authority,
                from: None,
                span: None,
                needs_leader: false,
            },
            stopwatch: Stopwatch::since(Instant::now()),
            is_authorized: false,
            reservation: Reservation::default(),
            has_run: false,
        };
        let reply = Box::pin(self.answer_as_leader(&asked)).await?;
        // Every other reply would be a defect of the leader.
        let Reply::Grants(grants) = reply else { return Err(Refusal::NoLeader) };
        Ok(grants)
    }

    /// Answers on this node if it leads, and else by the leader.
    async fn answer_as_leader(&self, admitted: &Admitted) -> Result<Reply, Refusal> {
        if self.serves() {
            match self.answer_here(admitted).await {
                Ok(reply) => return Ok(reply),
                Err(Undecided::NotProposed) => {}
                Err(undecided) => return Err(undecided.refusal()),
            }
        }
        // Boxed because it is rare and large. Otherwise every request's future would be as large.
        Box::pin(self.ask_leader(admitted)).await
    }

    /// Lists records of all scopes. While nothing happens in a cluster, its clock stands still, and
    /// no record gets older. Only the leader can move the clock. So it answers if there is one.
    /// Without it, an open node lists what it has. Callers see only the scopes that they may list.
    async fn list_records(&self, admitted: &Admitted, records: &Records) -> Result<Reply, Refusal> {
        let Admitted { deadlines, origin, .. } = admitted;
        let left = deadlines.answer.saturating_duration_since(Instant::now());
        let soon = Deadlines { answer: deadlines.answer - left / 2, ..*deadlines };
        if self.serves() {
            self.leader.refresh_clock(soon.answer).await;
        } else if origin.reach == Reach::Cluster
            && let Some(leader) = self.other_leader()
            && let Ok(reply) = self.forward(&leader, admitted, soon).await
        {
            return Ok(reply);
        }
        let grants = self.grants(origin.authority, deadlines.answer).await?;
        stale::records(&self.leader.state, records, grants).await
    }

    /// Sends the request to the current leader, and retries until the deadline.
    async fn ask_leader(&self, admitted: &Admitted) -> Result<Reply, Refusal> {
        let Admitted { ask, deadlines, origin, .. } = admitted;
        let mut roles = self.roles.clone();
        loop {
            if self.stopping.is_cancelled() {
                return Err(Refusal::ShuttingDown);
            }
            let now = roles.borrow_and_update().clone();
            let asked = match now.other_leader {
                _ if now.serves && self.is_stuck() => Err(Undecided::NotProposed),
                _ if now.serves => self.answer_here(admitted).await,
                other @ Some(_) if origin.reach != Reach::Cluster => {
                    return Err(Refusal::NotLeader { leader: other });
                }
                Some(leader) => self.forward(&leader, admitted, *deadlines).await,
                None => Err(Undecided::NotProposed),
            };
            match asked {
                Ok(reply) => return Ok(reply),
                Err(Undecided::NotProposed) => {}
                // It is safe to repeat a read.
                Err(Undecided::Unknown) if !is_write(ask) => {}
                Err(Undecided::Unknown) if seeded(SeededBug::RetryAppliedTwice) => {}
                Err(undecided) => return Err(undecided.refusal()),
            }
            if !pause(&mut roles, deadlines.answer).await {
                return Err(Refusal::NoLeader);
            }
        }
    }

    async fn answer_here(&self, admitted: &Admitted) -> Result<Reply, Undecided> {
        let Admitted { ask, deadlines, origin, .. } = admitted;
        if let Ask::Change(change) = ask {
            let allowed = self.leader.authorize(ask, origin.authority);
            allowed.map_err(Undecided::Refused)?;
            return Box::pin(self.members.change(change, deadlines.answer)).await;
        }
        if let Ask::Erase(request) = ask {
            let allowed = self.leader.authorize(ask, origin.authority);
            allowed.map_err(Undecided::Refused)?;
            let erased = erase::run(&self.leader, &self.members, request, deadlines.answer);
            return Box::pin(erased).await;
        }
        self.leader.answer(ask, *deadlines, origin.authority, &admitted.stopwatch).await
    }

    async fn forward(
        &self,
        leader: &NodeAddress,
        admitted: &Admitted,
        deadlines: Deadlines,
    ) -> Result<Reply, Undecided> {
        let Admitted { ask, origin, stopwatch, .. } = admitted;
        // An older leader could not decode the command. But this node's cluster version may be out
        // of date. So if the leader's build knows the command, the leader decides whether the
        // cluster allows it.
        let needed = needs(ask);
        if let Err(refused) = self.leader.check_needs(needed) {
            let knows = |build: Build| needed.0 <= build.max;
            if !self.members.build_of(leader.id).is_some_and(knows) {
                return Err(refused);
            }
        }
        self.monitor.metrics.forwarded.inc();
        // Only the leader knows whether the request has to wait.
        stopwatch.waits_until(deadlines.wait);
        let ask = with_remaining_wait(ask.clone(), deadlines.wait);
        let mut deadline = deadlines.answer;
        if seeded(SeededBug::RetryAppliedTwice) {
            deadline = deadline.min(Instant::now() + 10 * PAUSE);
        }
        tokio::select! {
            answered = self.forwarder.forward(leader, ask, origin, deadline) => answered,
            // Only requests with a wait need this. All others end soon.
            () = self.replaced(leader), if deadlines.wait.is_some() => Err(Undecided::Unknown),
            () = self.stopping.cancelled(), if deadlines.wait.is_some() => Err(Undecided::Unknown),
        }
    }

    /// Returns some time after another node has replaced `leader`.
    async fn replaced(&self, leader: &NodeAddress) {
        let leads_now = |roles: &Roles| {
            roles.serves || roles.other_leader.as_ref().is_some_and(|other| other.id != leader.id)
        };
        if self.roles.clone().wait_for(leads_now).await.is_err() {
            // This node stops, and all its requests end.
            return std::future::pending().await;
        }
        sleep(HAND_BACK).await;
    }
}

/// Seeded bug 15: reports an unknown outcome as refused. Otherwise it changes nothing.
pub(crate) fn with_seeded_error(refusal: Refusal) -> Refusal {
    let seeded = refusal == Refusal::OutcomeUnknown && seeded(SeededBug::UnknownSaidRefused);
    if seeded { Refusal::NoLeader } else { refusal }
}

/// Waits for a change of the leader, or for a short time. Returns false if the deadline has passed.
async fn pause(roles: &mut watch::Receiver<Roles>, deadline: Instant) -> bool {
    let news = async {
        let pause = sleep(PAUSE);
        tokio::pin!(pause);
        tokio::select! {
            changed = roles.changed() => if changed.is_err() { pause.await },
            () = &mut pause => {}
        }
    };
    timeout_at(deadline, news).await.is_ok() && Instant::now() < deadline
}

/// Whether the answer was decided by a log entry.
fn is_logged(reply: &Reply) -> bool {
    matches!(reply, Reply::Answer(decided) if decided.at.slot.is_some())
}

/// Replaces the replays that do not fit into [`BATCH_REPLAY_BYTES`] by refusals.
fn limit_replays(results: &mut [Result<Decided, Refusal>]) {
    let mut left = BATCH_REPLAY_BYTES;
    for result in results {
        let size = result.as_ref().map_or(0, |decided| weight::replayed(&decided.answer));
        if size <= left {
            left -= size;
        } else {
            let [limit, size] =
                [BATCH_REPLAY_BYTES, size].map(|bytes| u64::try_from(bytes).unwrap_or(u64::MAX));
            *result = Err(Refusal::PayloadTooLarge { limit, size });
        }
    }
}

/// Replaces each answer in a batch that has a payload by a refusal.
fn drop_payloads(results: &mut [Result<Decided, Refusal>]) {
    for result in results {
        if result.as_ref().is_ok_and(|decided| weight::answer(&decided.answer) > 0) {
            *result = Err(overloaded("there is no room for the payload"));
        }
    }
}

fn wait_ms(ask: &Ask) -> u64 {
    match ask {
        Ask::Command { wait_ms, .. } => *wait_ms,
        Ask::Wait { timeout_ms, .. } => *timeout_ms,
        Ask::Batch(_)
        | Ask::Get { .. }
        | Ask::List(_)
        | Ask::Change(_)
        | Ask::Credentials
        | Ask::Grants
        | Ask::Records(_)
        | Ask::Erase(_)
        | Ask::Quotas => 0,
    }
}

/// The first cluster version whose builds can decode the request, as far as it has commands.
fn needs(ask: &Ask) -> ClusterVersion {
    match ask {
        Ask::Command { command, .. } => command.needs(),
        Ask::Batch(commands) => commands.iter().map(Command::needs).max().unwrap_or_default(),
        Ask::Erase(_) => EraseMany::SINCE,
        Ask::Credentials => AccessChange::SINCE,
        Ask::Quotas => QuotaChange::SINCE,
        Ask::Change(Change::Prefer(_)) => PlacementChange::SINCE,
        Ask::Get { .. }
        | Ask::Wait { .. }
        | Ask::List(_)
        | Ask::Change(_)
        | Ask::Grants
        | Ask::Records(_) => ClusterVersion::FIRST,
    }
}

fn is_write(ask: &Ask) -> bool {
    match ask {
        Ask::Command { .. } | Ask::Batch(_) | Ask::Change(_) | Ask::Erase(_) => true,
        Ask::Get { .. }
        | Ask::Wait { .. }
        | Ask::List(_)
        | Ask::Credentials
        | Ask::Grants
        | Ask::Quotas
        | Ask::Records(_) => false,
    }
}

fn with_remaining_wait(mut ask: Ask, wait: Option<Instant>) -> Ask {
    let left = wait.map_or(0, |wait| {
        let left = wait.saturating_duration_since(Instant::now()).as_millis();
        u64::try_from(left).unwrap_or(u64::MAX)
    });
    match &mut ask {
        Ask::Command { wait_ms, .. } => *wait_ms = left,
        Ask::Wait { timeout_ms, .. } => *timeout_ms = left,
        Ask::Batch(_)
        | Ask::Get { .. }
        | Ask::List(_)
        | Ask::Change(_)
        | Ask::Credentials
        | Ask::Grants
        | Ask::Records(_)
        | Ask::Erase(_)
        | Ask::Quotas => {}
    }
    ask
}
