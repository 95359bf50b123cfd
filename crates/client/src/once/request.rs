//! The request for a lease.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::defaults::{LEASE_MS, MARGIN_PART, TTL_MS, WAIT_MS};
use tenure_state_machine::limits::SLOTS;
use tenure_state_machine::{Acquire, Attempt, Fingerprint, Holder, Invalid, Name, command};
use tokio::time::{Instant, timeout};

use crate::call::client::{CALL_MAX, Client};
use crate::call::operations::new_attempt;
use crate::call::outage::Warn;
use crate::events::{Event, Events};
use crate::lease::background::note_acquire;
use crate::lease::ending::Cause;
use crate::lease::held::Terms;
use crate::lock::waiter::Waiter;
use crate::once::acquire::{Answered, Unclaimed, Work, ask};
use crate::once::leased::{LeaseError, Leased};
use crate::once::withdrawal::OwnAttempt;
use crate::value::key::{Key, refuse_placeholder};

/// A builder for a lease that you complete or release yourself. Create it with [`Client::lease`],
/// and call `acquire`.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is acquired"]
pub struct LeaseRequest {
    pub(crate) client: Client,
    pub(crate) name: Result<Name, Invalid>,
    /// `None` for a new one with each acquire.
    pub(crate) attempt: Option<Result<Attempt, Invalid>>,
    holder: Result<Holder, Invalid>,
    pub(crate) fingerprint: Option<Fingerprint>,
    lease: Duration,
    ttl: Duration,
    pub(crate) wait: Duration,
    margin: Option<Duration>,
    limit: u16,
    max_hold: Option<Duration>,
    /// Set for a lock: how it warns of an outage.
    lock: Option<Warn>,
    /// Whether its call has begun the action before.
    pub(crate) is_rerun: bool,
}

impl Client {
    /// Makes a request for a lease on a record. The defaults are a lease of 30 s, a ttl of 24 h,
    /// the client's holder, and no wait.
    pub fn lease(&self, scope: &str, key: &str) -> LeaseRequest {
        LeaseRequest {
            client: self.clone(),
            name: Name::new(scope, key),
            attempt: None,
            holder: Ok(self.shared.holder.clone()),
            fingerprint: None,
            lease: Duration::from_millis(LEASE_MS),
            ttl: Duration::from_millis(TTL_MS),
            wait: Duration::from_millis(WAIT_MS),
            margin: None,
            limit: 1,
            max_hold: None,
            lock: None,
            is_rerun: false,
        }
    }

    /// Prepares a request for a lease on a key that may be an integer or a UUID. See
    /// [`Client::lease`].
    pub fn lease_for(&self, scope: &str, key: impl Key) -> LeaseRequest {
        self.lease(scope, &key.text())
    }
}

impl LeaseRequest {
    /// How long the lease lasts without a heartbeat: 2 ms to 24 h in whole milliseconds, and 30 s
    /// by default. The client sends a heartbeat at least every third of this time.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// How long the record is stored: 1 ms to 3650 days in whole milliseconds, and 24 h by default.
    /// The TTL starts at the acquire, and restarts at each heartbeat and at completion. It does not
    /// end a valid lease, or an unfinished record in a manual scope. An abandoned record stays for
    /// at least a day.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// How long to wait if another caller holds the lease: at most 24 h. By default the acquire
    /// does not wait.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// A hash of the request. Once a result is stored, a request that reuses the key with a
    /// different hash is refused. Hashes are not compared on a takeover, or if either request has
    /// none.
    pub fn fingerprint(mut self, fingerprint: Fingerprint) -> Self {
        self.fingerprint = Some(fingerprint);
        self
    }

    /// The attempt: 1 to 64 characters, unique to this try of the action. A caller that has stored
    /// it gets its own lease back after a crash, without waiting for the lease to expire. The
    /// action may have run in part by then
    /// ([`LeaseHandle::may_have_run`](crate::LeaseHandle::may_have_run)). [`new_attempt`] makes
    /// one. By default each acquire makes its own.
    ///
    /// Two processes with the same attempt both get the lease, at the same time. So each try needs
    /// a new one, unless the process of the earlier try has certainly ended.
    pub fn attempt(mut self, attempt: impl Into<Box<str>>) -> Self {
        self.attempt = Some(Attempt::new(attempt));
        self
    }

    /// The display name of the holder. The default is the client's holder.
    pub fn holder(mut self, holder: impl Into<Box<str>>) -> Self {
        self.holder = Holder::new(holder);
        self
    }

    /// How much earlier than the lease's end the holder must stop. The margin has to cover the time
    /// to stop the action, and the drift between clocks, for which 1/500 of the lease is enough.
    /// The default is a tenth of the lease. At most half of it is allowed.
    pub fn margin(mut self, margin: Duration) -> Self {
        self.margin = Some(margin);
        self
    }

    /// Makes the key a semaphore with up to `limit` holders (1 to 256), each on its own
    /// [slot](crate::LeaseHandle::slot) (a numbered permit). The default is 1. A larger limit needs
    /// cluster version 8 (the cluster-wide feature level), and allows no fingerprint. Use it for
    /// leases that you release, as [`Client::lock`] does.
    pub fn limit(mut self, limit: u16) -> Self {
        self.limit = limit;
        self
    }

    /// The maximum time to hold the lease, from its grant. After that, heartbeats stop and the
    /// lease counts as lost ([`Lost::MaxHold`](crate::Lost::MaxHold)), so that outside a manual
    /// scope another caller can take over from a hung action. The limit no longer applies once you
    /// call `complete`. By default there is no limit.
    pub fn max_hold(mut self, limit: Duration) -> Self {
        self.max_hold = Some(limit);
        self
    }

    /// Makes the lease a lock that you hold as a guard, instead of passing a block to
    /// [`Client::lock`]. The acquire waits only if you set `wait`, which may then exceed 24 h.
    /// Outside a manual scope, an error or a cancellation releases the lease by default. Unless you
    /// set `attempt`, `warn` is called when an outage during the wait outlasts the client's
    /// timeout.
    pub fn for_lock(mut self, warn: fn(&Name, &dyn Error)) -> Self {
        self.lock = Some(warn);
        self
    }

    pub(crate) fn terms(&self) -> Result<Terms, Invalid> {
        let lease_ms = whole_millis("lease", self.lease)?;
        let lease = Duration::from_millis(command::lease_ms(Some(lease_ms))?);
        let margin = self.margin.unwrap_or(lease / MARGIN_PART);
        if margin > lease / 2 {
            return Err(Invalid::argument("margin", "must be at most half of the lease"));
        }
        if self.wait > CALL_MAX && self.lock.is_none() {
            return Err(Invalid::argument("wait", "must be at most 24 h"));
        }
        if !(1..=SLOTS).contains(&self.limit) {
            return Err(Invalid::argument("limit", format!("must be 1 to {SLOTS}")));
        }
        if self.max_hold.is_some_and(|limit| limit.is_zero()) {
            return Err(Invalid::argument("max_hold", "must be more than 0"));
        }
        let Self { max_hold, is_rerun, .. } = *self;
        Ok(Terms { lease, margin, max_hold, is_lock: self.lock.is_some(), is_rerun })
    }

    pub(crate) fn acquire_command(&self, terms: Terms) -> Result<Acquire, Invalid> {
        let name = self.name.clone()?;
        // A lock stores no result, so callers that share it by mistake only wait for each other.
        if !terms.is_lock {
            refuse_placeholder(name.key())?;
        }
        Ok(Acquire {
            name,
            attempt: self.attempt.clone().unwrap_or_else(|| Ok(new_attempt()))?,
            holder: self.holder.clone()?,
            lease_ms: whole_millis("lease", terms.lease)?,
            ttl_ms: command::ttl_ms(Some(whole_millis("ttl", self.ttl)?))?,
            fingerprint: self.fingerprint.clone(),
            not_after_ms: None,
        })
    }

    /// Acquires the lease, or returns the stored result if the action has already run. If another
    /// caller holds the lease, waits for as long as `wait` allows. Every retry uses the same
    /// attempt ID.
    ///
    /// # Errors
    /// [`LeaseError`].
    ///
    /// # Dropping the future
    /// A waiting acquire leaves its queue. A grant that is on its way is given up in the
    /// background. But if you set [`attempt`](LeaseRequest::attempt), the lease is left to expire,
    /// because you may resume it.
    pub async fn acquire(self) -> Result<Leased, LeaseError> {
        let waiting = self.waiting();
        let mut leased = self.acquire_unmeasured().await;
        waiting.end();
        note_acquire(leased.as_ref().is_err_and(|error| !error.is_permanent()));
        if let Ok(Leased::Held(lease)) = &mut leased {
            lease.end_on_drop(Cause::Failed);
        }
        leased
    }

    /// Starts to measure how long this request waits.
    pub(crate) fn waiting(&self) -> Waiting {
        let name = self.name.clone().ok().filter(|_| !self.wait.is_zero());
        Waiting { events: self.client.events.clone(), name, began: Instant::now() }
    }

    /// As [`LeaseRequest::acquire`], without [`Event::Waited`]. A drop ends the guard as one whose
    /// action has not begun.
    pub(crate) async fn acquire_unmeasured(mut self) -> Result<Leased, LeaseError> {
        let terms = self.terms()?;
        self.wait_for_pending_result().await;
        let acquire = self.acquire_command(terms)?;
        let Self { client, wait, attempt, limit, lock, .. } = self;
        if client.shared.background.refuses_leases() {
            return Err(LeaseError::Closed);
        }
        let (name, fingerprint) = (acquire.name.clone(), acquire.fingerprint.clone());
        // A later call may resume an attempt that the caller knows, so nothing cleans up after it.
        if attempt.is_some() {
            let answered = Box::pin(ask(client.clone(), acquire, limit, wait)).await?;
            return client.leased(name, fingerprint, terms, answered).await;
        }
        if let Some(warn) = lock {
            return Box::pin(Waiter { client, acquire, terms, limit }.wait(wait, warn)).await;
        }
        let (own, has_left) = (OwnAttempt::new(&client, &acquire, limit, wait), Arc::default());
        let asked = ask(client.until(&has_left).tracked(&own.in_doubt), acquire, limit, wait);
        let granting = client.clone();
        let granted = move |answered: Answered| async move {
            let has_stray_send = answered.has_stray_send;
            let leased = granting.leased(name, fingerprint, terms, answered).await;
            leased.inspect(|leased| leased.resolve(own, has_stray_send))
        };
        let work: Work<_> = if wait.is_zero() {
            Box::pin(async move { granted(asked.await?).await })
        } else {
            Box::pin(granted(asked.await?))
        };
        Unclaimed::new(client, has_left, work).await
    }

    /// After a call has returned early, its own client must not find the record in progress.
    async fn wait_for_pending_result(&mut self) {
        let Ok(name) = &self.name else { return };
        let Some(recording) = self.client.shared.pending.get(name) else { return };
        let began = Instant::now();
        if timeout(self.wait.max(self.client.timeout()), recording.finished()).await.is_err() {
            // With the earlier call's attempt, this call would get its lease and run again.
            self.attempt = None;
        }
        self.wait = self.wait.saturating_sub(began.elapsed());
    }
}

/// Measures how long a request waits.
pub(crate) struct Waiting {
    events: Events,
    /// `None` if the request may not wait.
    name: Option<Name>,
    began: Instant,
}

impl Waiting {
    /// Reports the time since the start.
    pub(crate) fn end(self) {
        if let Some(name) = &self.name {
            self.events.emit(name, Event::Waited(self.began.elapsed()));
        }
    }
}

/// A duration in milliseconds, for a command. It is never rounded.
fn whole_millis(field: &'static str, duration: Duration) -> Result<u64, Invalid> {
    let millis = u64::try_from(duration.as_millis()).ok();
    millis
        .filter(|millis| Duration::from_millis(*millis) == duration)
        .ok_or_else(|| Invalid::argument(field, "must be a whole number of milliseconds"))
}
