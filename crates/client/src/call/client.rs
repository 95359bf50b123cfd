//! The client and its retry loop.
//!
//! A *call* is one logical request with one deadline. It may take several *sends*, to different
//! nodes. A send that gets no response may still commit, so the client then resends a command only
//! if it is idempotent: the state machine recognizes a repeated acquire by its attempt, and the
//! holder's commands by their token. `deliver_with` is the loop, and `settle` decides what the last
//! response says about the call as a whole.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tenure_api::defaults::{REQUEST_WAIT_MAX_MS, WAIT_MAX_MS};
use tenure_api::erase::{EraseRequest, Erased};
use tenure_api::extension::{Detail, Extension, not_kept_of};
use tenure_api::frame::{Ask, Consistency, Decided, IN_FLIGHT, List, Records, Reply, Waited};
use tenure_api::{Listed, Refusal, TraceParent, View};
use tenure_state_machine::access::Grants;
use tenure_state_machine::{Answer, At, Command, Holder, Invalid, Name, Transition};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use crate::call::cluster_time::ClusterTime;
use crate::call::config::{Config, Retry};
use crate::call::connections::{Connections, disconnect};
use crate::call::error::{CallError, Obstacle};
use crate::call::home::{Home, Visit};
use crate::call::outage::Outage;
use crate::call::route::{CONNECTIONS, Route};
use crate::call::send::{Failure, SendLimits, send};
use crate::call::settle::{settle, settle_refusal};
use crate::call::trace;
use crate::call::wait_log::WaitLog;
use crate::events::{Event, Events, Observer};
use crate::lease::background::Background;
use crate::lease::boottime::{BootTime, RealBootTime};
use crate::lease::heartbeat::LeaseManager;
use crate::lease::held::EXTEND_TIMEOUT_PART;
use crate::lease::pending::Pending;
use crate::once::admission::Admission;
use crate::once::queue::Queues;
use tenure_transport::{Dialler, Tcp};

/// The maximum wait of one send, which is a node's limit. A longer wait takes several sends.
pub(crate) const SEND_WAIT_MAX: Duration = Duration::from_millis(REQUEST_WAIT_MAX_MS);
/// The maximum number of calls that wait on a node. Further calls poll. Waiters can fill at most
/// half of the connections, which leaves room for the completes that they are waiting for.
const WAITS: usize = CONNECTIONS / 2 * IN_FLIGHT;
/// Maximum withdrawals in flight.
const WITHDRAWALS: usize = 256;
/// The maximum timeout and the maximum wait of a call. For a timeout, it only prevents overflows.
pub(crate) const CALL_MAX: Duration = Duration::from_millis(WAIT_MAX_MS);

/// A client of one cluster. It is cheap to clone. Clones share connections and heartbeats. Their
/// concurrent [`Client::once`] calls for one key share a result if the calls set
/// [`Once::wait`](crate::Once::wait).
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    route: Arc<Route>,
    /// The node in the client's own region. `None` if the client has no region.
    pub(crate) home: Option<Arc<Home>>,
    /// See [`Client::dormant`].
    _connections: Option<Arc<Connections>>,
    timeout: Duration,
    trace: Option<TraceParent>,
    /// Set when the caller has dropped the call. No further retries are sent.
    has_left: Option<Arc<AtomicBool>>,
    /// Set while a send may have committed without the caller knowing its outcome.
    in_doubt: Option<Arc<AtomicBool>>,
    /// Receives the failed sends of calls.
    pub(crate) outage: Option<Arc<Outage>>,
    pub(crate) events: Events,
}

/// What clones of a client share.
#[derive(Debug)]
pub(crate) struct Shared {
    send_timeout: Duration,
    retry: Retry,
    waits: Semaphore,
    pub(crate) record_for: Duration,
    pub(crate) close_timeout: Duration,
    pub(crate) background: Background,
    pub(crate) pending: Arc<Pending>,
    /// The route for background work. Heartbeats have another, so a large result cannot delay them.
    behind: Arc<Route>,
    home_behind: Option<Arc<Home>>,
    pub(crate) holder: Holder,
    pub(crate) clock: Arc<dyn BootTime>,
    pub(crate) time: Arc<ClusterTime>,
    pub(crate) lease_manager: Arc<LeaseManager>,
    pub(crate) admission: Admission,
    pub(crate) queues: Arc<Queues>,
    pub(crate) withdrawals: Semaphore,
    /// Ends with the last copy of the client that is not [dormant](Client::dormant).
    connections: Weak<Connections>,
    pub(crate) wait_log: WaitLog,
}

/// Whether a request may be sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeat {
    /// A read can always be resent.
    Read,
    /// The request identifies itself, for example by an attempt or a token, so a second copy is
    /// harmless. It is resent even after an unknown outcome.
    Idempotent,
    /// A second copy could take effect again, so it is not resent after an unknown outcome.
    NotIdempotent,
}

/// The reply to the last send of a call.
pub(super) struct Delivered {
    pub(super) reply: Reply,
    pub(super) details: Vec<Detail>,
    /// Whether an earlier send may have committed, or may still commit.
    pub(super) unsettled: bool,
}

impl Client {
    /// Makes a client. It connects at its first call.
    ///
    /// # Errors
    /// [`Invalid`] if the settings cannot work: for example no endpoints, a credential without TLS,
    /// or a credential file that cannot be read.
    pub fn new(config: Config) -> Result<Self, Invalid> {
        Self::over(None, None, Events::default(), config)
    }

    /// Makes a client that reports its events to an [`Observer`]. The client connects at its first
    /// call.
    ///
    /// # Errors
    /// [`Invalid`] if the settings cannot work: for example no endpoints, a credential without TLS,
    /// or a credential file that cannot be read.
    pub fn with_observer(
        config: Config,
        observer: impl Observer + 'static,
    ) -> Result<Self, Invalid> {
        Self::over(None, None, Events { observer: Some(Arc::new(observer)), route: None }, config)
    }

    /// Waits for the background work of this client and its clones: results that are not recorded
    /// yet, and the leases and attempts of dropped calls and guards. Call it before the program
    /// exits, or an action that has returned may run again. In an outage it can take as long as
    /// [`ClientBuilder::record_for`](crate::ClientBuilder::record_for) says.
    ///
    /// Calls of [`Client::lock`] that are waiting end with
    /// [`LockError::Closed`](crate::LockError::Closed). Running lock blocks and the cleanup of
    /// cancelled acquires get [`ClientBuilder::close_timeout`](crate::ClientBuilder::close_timeout)
    /// to end. While `close` waits for a block, new locks fail too, except in the task or thread of
    /// a running block or action. `close` does not wait for actions that still run, and the client
    /// can be used afterwards.
    ///
    /// # Dropping the future
    /// The background work continues.
    pub async fn close(&self) {
        self.shared.background.close(self.shared.close_timeout).await;
    }

    /// Closes the client permanently, and waits for background work as [`Client::close`] does. From
    /// now on, this client and its clones refuse new locks, leases and actions, except in the task
    /// or thread of a running block or action. Reads and low-level commands, such as
    /// [`Client::acquire`], still work.
    ///
    /// # Dropping the future
    /// The background work continues.
    pub async fn shutdown(&self) {
        self.shared.background.shut_down();
        self.close().await;
    }

    /// Like [`Client::new`], but a test can supply the network or the clock. Heartbeats then run in
    /// the caller's runtime, whose time the test controls. Otherwise they have their own thread.
    pub(crate) fn over(
        net: Option<Arc<dyn Dialler>>,
        clock: Option<Arc<dyn BootTime>>,
        events: Events,
        config: Config,
    ) -> Result<Self, Invalid> {
        let config = config.normalized(net.is_none())?;
        if config.credential.is_some() && config.tls.is_none() {
            let reason = "must not be given without tls: others could read it";
            return Err(Invalid::argument("credential", reason));
        }
        let Config {
            timeout, send_timeout, retry, holder, region, record_for, close_timeout, ..
        } = config.clone();
        let has_thread = net.is_none() && clock.is_none();
        let net = net.unwrap_or_else(|| Arc::new(Tcp));
        let net = match config.tls.clone() {
            Some(tls) => Arc::new(tls.over(net)),
            None => net,
        };
        let route = Arc::new(Route::new(config, net));
        let clock = clock.unwrap_or_else(|| Arc::new(RealBootTime));
        let time = Arc::<ClusterTime>::default();
        let home = region.map(|_| Home::new(Arc::clone(&route)));
        // A connection belongs to the runtime that opened it, so another thread needs its own.
        let for_thread = || {
            if !has_thread {
                return (Arc::clone(&route), home.clone());
            }
            let route = Arc::new(route.beside());
            let home = home.as_ref().map(|home| home.beside(&route));
            (route, home)
        };
        let ((behind, home_behind), heartbeats) = (for_thread(), for_thread());
        let connections = Arc::new(Connections([
            (Arc::clone(&route), home.clone()),
            (Arc::clone(&behind), home_behind.clone()),
            heartbeats.clone(),
        ]));
        let lease_manager = LeaseManager::new(
            heartbeats,
            has_thread,
            Arc::clone(&clock),
            Arc::clone(&time),
            send_timeout,
            retry,
        );
        let shared = Shared {
            send_timeout,
            retry,
            waits: Semaphore::new(WAITS),
            record_for: record_for.min(CALL_MAX),
            close_timeout: close_timeout.min(CALL_MAX),
            background: Background::default(),
            wait_log: WaitLog::default(),
            pending: Arc::default(),
            behind,
            home_behind,
            holder,
            clock,
            time,
            lease_manager,
            admission: Admission::default(),
            queues: Arc::default(),
            withdrawals: Semaphore::new(WITHDRAWALS),
            connections: Arc::downgrade(&connections),
        };
        Ok(Self {
            shared: Arc::new(shared),
            route,
            home,
            _connections: Some(connections),
            timeout,
            trace: None,
            has_left: None,
            in_doubt: None,
            outage: None,
            events,
        })
    }

    /// Whether a node of the cluster has ever accepted a connection.
    pub(crate) fn has_reached_node(&self) -> bool {
        self.route.connector.has_connected.load(Ordering::Relaxed)
    }

    /// Time limit for a call with all its retries, not counting a wait.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout.min(CALL_MAX)
    }

    /// Returns a clone of this client with a different time limit for each request, including its
    /// retries. A call's `wait` is added to the limit, and the time in an action does not count.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns a clone of this client whose calls are part of a trace: the spans of the nodes
    /// become children of `parent`. Heartbeats are in no trace.
    ///
    /// With the feature `opentelemetry` this is rarely needed. Each call then takes OpenTelemetry's
    /// current span as its parent, and `parent` only if there is none.
    #[must_use]
    pub fn in_trace(&self, parent: Option<TraceParent>) -> Self {
        Self { trace: parent, ..self.clone() }
    }

    /// Returns a clone of this client whose events have a route's template. It is public only for
    /// the middleware.
    #[doc(hidden)]
    #[must_use]
    pub fn on_route(mut self, template: Option<&str>) -> Self {
        self.events.route = template.map(Arc::from);
        self
    }

    /// A copy of this client for background work, on a connection that outlives the caller's runtime.
    pub(crate) fn behind(&self) -> Self {
        let Shared { behind, home_behind, .. } = &*self.shared;
        Self { route: Arc::clone(behind), home: home_behind.clone(), ..self.clone() }
    }

    /// Returns a handle that does not keep the connections open once all other clones are dropped.
    /// It can still make calls, by reconnecting.
    pub(crate) fn dormant(self) -> Self {
        Self { _connections: None, ..self }
    }

    /// Closes the connections that a dormant client has opened, unless a live clone can use them.
    pub(crate) fn disconnect_if_dropped(&self) {
        if self.shared.connections.strong_count() == 0 {
            disconnect(&self.route, self.home.as_deref());
        }
    }

    /// Spawns background work, for which [`Client::close`] waits. It runs in the heartbeats'
    /// runtime, because the runtime `callers` may be blocked or about to shut down.
    pub(crate) fn spawn(&self, callers: &Handle, work: impl Future<Output = ()> + Send + 'static) {
        self.shared.background.spawn(&self.shared.lease_manager.runtime(callers), work);
    }

    /// A copy of this client whose calls are not sent again once `has_left` is set.
    pub(crate) fn until(&self, has_left: &Arc<AtomicBool>) -> Self {
        Self { has_left: Some(Arc::clone(has_left)), ..self.clone() }
    }

    pub(crate) fn has_left(&self) -> bool {
        self.has_left.as_ref().is_some_and(|left| left.load(Ordering::Relaxed))
    }

    /// A copy of this client whose calls set `in_doubt` while one of their sends may have committed.
    pub(crate) fn tracked(&self, in_doubt: &Arc<AtomicBool>) -> Self {
        Self { in_doubt: Some(Arc::clone(in_doubt)), ..self.clone() }
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        self.in_doubt.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed))
    }

    pub(crate) fn set_in_doubt(&self, is_in_doubt: bool) {
        self.in_doubt.iter().for_each(|flag| flag.store(is_in_doubt, Ordering::Relaxed));
    }

    /// Sends one low-level command, and returns the cluster's response. An acquire of one record
    /// waits up to `wait` (at most a day) for another holder, even across a leader change. Outcomes
    /// such as `in_progress` and `lease_lost` are returned as `Ok`, unless an earlier try may have
    /// committed. A response means that a majority of the nodes has the command on disk, or that
    /// the command changed nothing.
    ///
    /// # Errors
    /// [`CallError`], which tells whether the command may have committed.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node. The command may still commit.
    pub async fn command(&self, command: Command, wait: Duration) -> Result<Decided, CallError> {
        let Decided { answer, at } = self.decide(command, wait).await?;
        Ok(Decided { answer: answer.without_policy(), at })
    }

    /// Like [`Client::command`], but does not convert [`Answer::AcquiredAllManual`] into
    /// [`Answer::AcquiredAll`].
    pub(super) async fn decide(
        &self,
        command: Command,
        wait: Duration,
    ) -> Result<Decided, CallError> {
        let repeat = match command {
            Command::Purge(_)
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
            | Command::CountRecords(_) => Repeat::NotIdempotent,
            Command::Acquire(_)
            | Command::Complete(_)
            | Command::Release(_)
            | Command::Abandon(_)
            | Command::Extend(_)
            | Command::All(_) => Repeat::Idempotent,
        };
        let ask = |left| Ask::Command { command: command.clone(), wait_ms: millis(left) };
        let sent_at = self.shared.clock.now();
        let delivered = self.deliver(ask, repeat, wait).await?;
        let Reply::Answer(decided) = delivered.reply else { return Err(CallError::foreign()) };
        self.shared.time.heard(decided.at, sent_at);
        self.report_not_kept(std::slice::from_ref(&command), &delivered.details);
        settle(&command, decided, delivered.unsettled)
    }

    fn report_not_kept(&self, commands: &[Command], details: &[Detail]) {
        for (position, command) in commands.iter().enumerate() {
            let Some(oversized) = not_kept_of(details, position) else { continue };
            for name in command.names() {
                self.events.emit(name, Event::OversizedResult(oversized));
            }
        }
    }

    /// Sends 1 to 128 commands in one request. The batch is not atomic: each command has its own
    /// outcome. Commands on the same record run in the given order. A batch takes only acquire,
    /// complete, release, abandon and extend, each of one record, and up to 1 MiB of results.
    ///
    /// # Errors
    /// [`CallError`], if the batch as a whole has no answer.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node. The command may still commit.
    pub async fn batch(
        &self,
        commands: Vec<Command>,
    ) -> Result<Vec<Result<Decided, CallError>>, CallError> {
        Ok(self.send_batch(commands).await?.0)
    }

    /// As [`Client::batch`]. Also returns whether an earlier send may still arrive.
    pub(crate) async fn send_batch(
        &self,
        commands: Vec<Command>,
    ) -> Result<(Vec<Result<Decided, CallError>>, bool), CallError> {
        let ask = |_| Ask::Batch(commands.clone());
        let delivered = self.deliver(ask, Repeat::Idempotent, Duration::ZERO).await?;
        let Reply::Batch(answers) = delivered.reply else { return Err(CallError::foreign()) };
        if answers.len() != commands.len() {
            return Err(CallError::foreign());
        }
        self.report_not_kept(&commands, &delivered.details);
        let settled = commands.iter().zip(answers).map(|(command, answer)| match answer {
            Ok(decided) => settle(command, decided, delivered.unsettled),
            Err(refusal) => Err(settle_refusal(refusal, delivered.unsettled)),
        });
        Ok((settled.collect(), delivered.unsettled))
    }

    /// Reads a record without acquiring it. Returns `None` if the record does not exist.
    ///
    /// # Errors
    /// [`CallError`], never `Unknown`.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node.
    pub async fn get(
        &self,
        name: &Name,
        consistency: Consistency,
    ) -> Result<(Option<View>, At), CallError> {
        let ask = |_| Ask::Get { name: name.clone(), consistency };
        let Reply::Record { view, at } =
            self.deliver(ask, Repeat::Read, Duration::ZERO).await?.reply
        else {
            return Err(CallError::Unavailable { last: Obstacle::WrongAnswer });
        };
        Ok((view, at))
    }

    /// Waits up to `wait` (at most 24 h) until a record is COMPLETE, absent, or its lease has
    /// expired.
    ///
    /// # Errors
    /// [`CallError`], never `Unknown`.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node.
    pub async fn wait(&self, name: &Name, wait: Duration) -> Result<(Waited, At), CallError> {
        let ask = |left| Ask::Wait { name: name.clone(), timeout_ms: millis(left) };
        let Reply::Waited { waited, at } = self.deliver(ask, Repeat::Read, wait).await?.reply
        else {
            return Err(CallError::Unavailable { last: Obstacle::WrongAnswer });
        };
        Ok((waited, at))
    }

    /// Lists one page of a scope's records from one node's local copy, which may be stale. Returns
    /// the records, without their stored results, and the cursor of the next page. Continue until
    /// the cursor is `None`, even after an empty page.
    ///
    /// # Errors
    /// [`CallError`], never `Unknown`.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node.
    pub async fn list(&self, page: List) -> Result<(Vec<Listed>, Option<String>, At), CallError> {
        self.list_with(page, false).await
    }

    /// As [`Client::list`]. With `wants_expired`, the node may leave out all but expired leases.
    #[doc(hidden)]
    pub async fn list_with(
        &self,
        page: List,
        wants_expired: bool,
    ) -> Result<(Vec<Listed>, Option<String>, At), CallError> {
        let Reply::List { records, next, at } = self.page(Ask::List(page), wants_expired).await?
        else {
            return Err(CallError::Unavailable { last: Obstacle::WrongAnswer });
        };
        Ok((records, next, at))
    }

    /// Lists one page of the records of the scopes that the credential may list. Returns the
    /// records, without their stored results, and the cursor of the next page. Continue until the
    /// cursor is `None`, even after an empty page.
    ///
    /// # Errors
    /// [`CallError`], never `Unknown`.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node.
    pub async fn records(
        &self,
        page: Records,
    ) -> Result<(Vec<(Name, View)>, Option<Name>, At), CallError> {
        self.records_with(page, false).await
    }

    /// As [`Client::records`]. With `wants_expired`, the node may leave out all but expired leases.
    #[doc(hidden)]
    pub async fn records_with(
        &self,
        page: Records,
        wants_expired: bool,
    ) -> Result<(Vec<(Name, View)>, Option<Name>, At), CallError> {
        let Reply::Records { records, next, at } =
            self.page(Ask::Records(page), wants_expired).await?
        else {
            return Err(CallError::Unavailable { last: Obstacle::WrongAnswer });
        };
        Ok((records, next, at))
    }

    /// Returns the permissions of the client's credential. `None` means that everything is allowed,
    /// as in a cluster without authentication.
    ///
    /// # Errors
    /// [`CallError`], never `Unknown`.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node.
    pub async fn grants(&self) -> Result<Option<Grants>, CallError> {
        match self.deliver(|_| Ask::Grants, Repeat::Read, Duration::ZERO).await?.reply {
            Reply::Grants(grants) => Ok(grants),
            _ => Err(CallError::Unavailable { last: Obstacle::WrongAnswer }),
        }
    }

    /// Deletes records by key, key prefix or scope, as an operator. Records in progress are kept
    /// unless [`EraseRequest::in_progress`] is set. One request deletes as many records as it has
    /// time for: if [`Erased::next`] is set, call this method again with that cursor. Returns
    /// `None` if the request's deadline, `not_after_ms`, has passed.
    ///
    /// A request without a cursor is not retried after an unknown outcome, because a second erase
    /// could delete the result of a later run.
    ///
    /// # Errors
    ///
    /// [`CallError`], which tells whether the command may have committed.
    ///
    /// # Dropping the future
    ///
    /// The request is cancelled on the node. The command may still commit.
    pub async fn erase_records(&self, request: EraseRequest) -> Result<Option<Erased>, CallError> {
        let repeat =
            if request.from.is_some() { Repeat::Idempotent } else { Repeat::NotIdempotent };
        let ask = |_| Ask::Erase(request.clone());
        match self.deliver(ask, repeat, Duration::ZERO).await?.reply {
            Reply::Erased(erased) => Ok(Some(erased)),
            Reply::Answer(Decided { answer: Answer::TooLate, .. }) => Ok(None),
            Reply::Answer(_)
            | Reply::Batch(_)
            | Reply::Record { .. }
            | Reply::Waited { .. }
            | Reply::List { .. }
            | Reply::Changed(_)
            | Reply::Credentials { .. }
            | Reply::Grants(_)
            | Reply::Records { .. }
            | Reply::Quotas { .. }
            | Reply::Local(_) => Err(CallError::foreign()),
        }
    }

    /// Sends a request, with retries, until a reply settles the call or its deadline passes.
    /// For each send, `ask` makes the request from the wait that is left.
    async fn deliver(
        &self,
        ask: impl Fn(Duration) -> Ask,
        repeat: Repeat,
        wait: Duration,
    ) -> Result<Delivered, CallError> {
        self.deliver_with(None, ask, repeat, wait).await
    }

    /// The retry loop. Sends a request until it gets a reply, a final refusal, or runs out of time.
    ///
    /// `unsettled` records whether any failed send may have committed. If the call fails, that
    /// decides between [`CallError::Unknown`] and an error which promises that nothing happened.
    pub(super) async fn deliver_with(
        &self,
        extension: Option<Extension>,
        ask: impl Fn(Duration) -> Ask,
        repeat: Repeat,
        wait: Duration,
    ) -> Result<Delivered, CallError> {
        let started = Instant::now();
        let waits_until = started + wait.min(CALL_MAX);
        let deadline = waits_until + self.timeout.min(CALL_MAX);
        let mut unsettled = false;
        let mut pauses = self.shared.retry.pauses();
        let trace = trace::current().or(self.trace);
        let mut before = None;
        let (mut home, home_deadline) = self.home(|| ask(wait), repeat, deadline).await.unzip();
        let mut goes_home = home.is_some();
        let was_in_doubt = self.is_in_doubt();
        let ask = |left| {
            self.set_in_doubt(true);
            ask(left)
        };
        loop {
            let place = (!wait.is_zero()).then(|| self.shared.waits.try_acquire());
            let polls = matches!(place, Some(Err(_)));
            let longest = Instant::now() + if polls { Duration::ZERO } else { SEND_WAIT_MAX };
            let limits = SendLimits {
                waits_until: waits_until.min(longest),
                deadline: home_deadline.filter(|_| goes_home).unwrap_or(deadline),
                send_timeout: self.shared.send_timeout,
                is_repeatable: repeat != Repeat::NotIdempotent,
                withdraws: self.in_doubt.is_some(),
            };
            let first = home.as_ref().filter(|_| goes_home).map(|it| Arc::clone(&it.connection));
            let sent_at = Instant::now();
            let sent = send(&self.route, first, &ask, limits, trace, extension.clone()).await;
            if let Err(failure) = &sent {
                self.set_in_doubt(was_in_doubt || unsettled || failure.unknown);
            }
            let failure = match sent {
                Ok((reply, _)) if waits_until > longest && is_wait_timeout(&reply) => {
                    self.outage.iter().for_each(|outage| outage.ended());
                    // Pause before the next send. The node ends a wait early when another call
                    // waits with the same attempt, so two such calls would otherwise displace each
                    // other in a busy loop.
                    let pause = pauses.next().unwrap_or(self.shared.retry.pause_max);
                    let latest = if polls { waits_until } else { longest };
                    sleep_until(latest.min(Instant::now() + pause.min(CALL_MAX))).await;
                    continue;
                }
                Ok((reply, details)) => {
                    if let (Some(region), Some(failed), false) = (&self.home, &home, goes_home) {
                        region.leave(failed);
                    }
                    return Ok(Delivered { reply, details, unsettled });
                }
                Err(Failure { end: Some(refusal), .. }) if repeat == Repeat::Read => {
                    return Err(CallError::Refused(refusal));
                }
                Err(Failure { end: Some(refusal), .. }) => {
                    return Err(settle_refusal(refusal, unsettled));
                }
                Err(failure) => failure,
            };
            unsettled |= failure.unknown && repeat != Repeat::Read;
            let asked_pause = failure.pause;
            let is_overloaded =
                matches!(failure.obstacle, Obstacle::Refusal(Refusal::Overloaded { .. }));
            if let (Some(region), Some(failed), true) = (&self.home, &mut home, goes_home) {
                failed.cost = sent_at.max(limits.waits_until).elapsed();
                goes_home = region.takes_retry(failed, &failure);
                if !goes_home && asked_pause.is_zero() && !is_overloaded {
                    self.route.avoid(failed.connection.address());
                }
                // Leave the regional node now: the call may time out before a reply from the leader
                // can show that only this node has failed.
                let left = deadline.saturating_duration_since(Instant::now());
                if !goes_home && left < self.timeout() / 2 {
                    region.leave(failed);
                }
            }
            // A node ends a long wait with `Overloaded` to check that the waiter is alive. That is
            // not a failure, so restart the backoff.
            if is_overloaded && !wait.is_zero() && sent_at.elapsed() >= self.shared.retry.pause_min
            {
                pauses = self.shared.retry.pauses();
                self.outage.iter().for_each(|outage| outage.ended());
            } else if let Some(outage) = &self.outage {
                outage.failed(&failure.obstacle);
            }
            // If the deadline cut the last try short, the previous error is more informative.
            let obstacle = match (failure.obstacle, before.take()) {
                (Obstacle::NoConnection, Some(before)) => before,
                (obstacle, _) => obstacle,
            };
            let pause = asked_pause.max(pauses.next().unwrap_or(self.shared.retry.pause_max));
            let over = obstacle.is_lasting() || Instant::now() + pause.min(CALL_MAX) >= deadline;
            if over || self.has_left() || (unsettled && repeat == Repeat::NotIdempotent) {
                return Err(if unsettled {
                    CallError::Unknown { seen: None, last: Some(obstacle) }
                } else {
                    CallError::Unavailable { last: obstacle }
                });
            }
            before = Some(obstacle);
            sleep(pause).await;
        }
    }

    /// Returns the regional node and the deadline for sending to it, if it gets the first send.
    async fn home(
        &self,
        ask: impl FnOnce() -> Ask,
        repeat: Repeat,
        deadline: Instant,
    ) -> Option<(Visit, Instant)> {
        let home = self.home.as_ref()?;
        let ask = Some(ask()).filter(|ask| !is_operator_request(ask, repeat))?;
        // For an extend, keep most of the lease and half of the timeout for reaching the leader.
        let timeout = shortest_extension(&ask)
            .map(|lease| (lease / EXTEND_TIMEOUT_PART).min(self.timeout() / 2));
        let deadline = match timeout {
            // There is no time for a response. A send that timed out at once would turn the refusal
            // of an invalid lease into an unknown outcome.
            Some(timeout) if timeout.as_millis() == 0 => return None,
            Some(timeout) => Instant::now() + timeout,
            None => deadline,
        };
        Some((home.visit(deadline).await?, deadline))
    }
}

/// The shortest lease that a request extends.
fn shortest_extension(ask: &Ask) -> Option<Duration> {
    let lease = |command: &Command| match command {
        Command::Extend(extend) => Some(extend.lease_ms),
        Command::All(all) => match &all.first {
            Transition::Extend(extend) => Some(extend.lease_ms),
            _ => None,
        },
        _ => None,
    };
    let lease_ms = match ask {
        Ask::Command { command, .. } => lease(command),
        Ask::Batch(commands) => commands.iter().filter_map(lease).min(),
        _ => None,
    };
    lease_ms.map(Duration::from_millis)
}

/// Whether this is an administrative request, which gains nothing from the regional node.
fn is_operator_request(ask: &Ask, repeat: Repeat) -> bool {
    repeat == Repeat::NotIdempotent || matches!(ask, Ask::List(_) | Ask::Records(_) | Ask::Erase(_))
}

/// Whether a reply only says that this send's wait has ended without a result.
fn is_wait_timeout(reply: &Reply) -> bool {
    match reply {
        Reply::Answer(decided) => matches!(decided.answer, Answer::InProgress { .. }),
        Reply::Waited { waited, .. } => matches!(waited, Waited::TimedOut { .. }),
        Reply::Batch(_)
        | Reply::Record { .. }
        | Reply::List { .. }
        | Reply::Changed(_)
        | Reply::Credentials { .. }
        | Reply::Grants(_)
        | Reply::Records { .. }
        | Reply::Erased(_)
        | Reply::Quotas { .. }
        | Reply::Local(_) => false,
    }
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
