//! The request for a lease.

use std::time::Duration;

use tenure_api::defaults::{LEASE_MS, MARGIN_PART, TTL_MS, WAIT_MS};
use tenure_state_machine::policy::NEVER_MS;
use tenure_state_machine::{
    Acquire, Attempt, Fingerprint, Holder, Invalid, LeaseLost, Name, Replay, Token, command,
};
use tokio::time::Instant;

use crate::call::client::{CALL_MAX, Client};
use crate::call::error::CallError;
use crate::call::operations::{AcquireOutcome, new_attempt};
use crate::events::{Event, Events};
use crate::lease::guard::{AdoptError, Lease};
use crate::lease::held::{Grant, Held, Terms};

/// If an acquire took longer than this fraction of its lease (1/10), a heartbeat must confirm the
/// lease first, because it is not known when the lease was granted.
const FRESH_PART: u32 = 10;

/// A request for a lease. [`Client::lease`] makes one.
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
}

/// The outcome of a request for a lease.
///
/// This enum is closed: every other outcome is a [`LeaseError`].
#[derive(Debug)]
pub enum Leased<L = Lease> {
    /// The caller holds the record. It must run the action and complete the record.
    Held(L),
    /// The action has run before. This is its result.
    Replay(Replay),
}

/// Why there is neither a lease nor a result. The caller must not run the action.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum LeaseError {
    /// A name or a duration is not valid. Nothing was sent.
    #[error("the request is not valid")]
    Invalid(#[from] Invalid),
    /// Another attempt still holds the record after the wait.
    #[error("in progress elsewhere, for {retry_after_ms} ms at least unless it ends before")]
    InProgress {
        /// What is left of the holder's lease, in milliseconds.
        retry_after_ms: u64,
        /// The name of the holder.
        holder: Holder,
        /// The holder's token.
        token: Token,
        /// Whether both requests carry fingerprints and these differ.
        fingerprint_differs: bool,
    },
    /// The key was used for another request.
    #[error("the key stands for another request")]
    FingerprintMismatch {
        /// The record's fingerprint.
        stored: Fingerprint,
        /// The request's.
        received: Fingerprint,
    },
    /// The record was acquired, but lost before it could be used.
    #[error("acquired, and lost at once")]
    LeaseLost(LeaseLost),
    /// There was no answer. After `Unknown`, the record may be held for one lease, though no action
    /// runs.
    #[error("no answer to the acquire")]
    Call(#[source] Box<CallError>),
    /// The record was acquired, but so late that nothing is left of the lease.
    #[error("acquired too late to be of use; it expires")]
    TooSlow,
}

impl From<CallError> for LeaseError {
    fn from(error: CallError) -> Self {
        Self::Call(Box::new(error))
    }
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
        }
    }
}

impl LeaseRequest {
    /// How long the holder is protected without a heartbeat: 2 ms to 24 h, in whole milliseconds.
    /// At most a third of this time passes between two heartbeats.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// How long the record is kept: 1 ms to 3650 days, in whole milliseconds. This time starts with
    /// the acquire, and again with the completion.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// How long to wait if another attempt holds the record: at most 24 h.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// A hash of the request. A request with the same key and another hash is refused.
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

    /// The name of the holder, for people. The default is the client's holder.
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

    pub(crate) fn terms(&self) -> Result<Terms, Invalid> {
        let lease_ms = whole_millis("lease", self.lease)?;
        let lease = Duration::from_millis(command::lease_ms(Some(lease_ms))?);
        let margin = self.margin.unwrap_or(lease / MARGIN_PART);
        if margin > lease / 2 {
            return Err(Invalid::argument("margin", "must be at most half of the lease"));
        }
        if self.wait > CALL_MAX {
            return Err(Invalid::argument("wait", "must be at most 24 h"));
        }
        Ok(Terms { lease, margin })
    }

    fn acquire_command(&self, terms: Terms) -> Result<Acquire, Invalid> {
        Ok(Acquire {
            name: self.name.clone()?,
            attempt: self.attempt.clone().unwrap_or_else(|| Ok(new_attempt()))?,
            holder: self.holder.clone()?,
            lease_ms: whole_millis("lease", terms.lease)?,
            ttl_ms: command::ttl_ms(Some(whole_millis("ttl", self.ttl)?))?,
            fingerprint: self.fingerprint.clone(),
            not_after_ms: None,
        })
    }

    /// Acquires the record, or gets its result. Waits if another attempt holds it. All sends carry
    /// the same attempt. If the client knows the cluster time, no send takes the record after the
    /// deadline of this call.
    ///
    /// # Errors
    /// [`LeaseError`].
    ///
    /// # Dropping
    /// A waiting acquire leaves its queue. If the record was just granted, it stays held for one
    /// lease.
    pub async fn acquire(self) -> Result<Leased, LeaseError> {
        let waiting = self.waiting();
        let leased = self.acquire_unmeasured().await;
        waiting.end();
        leased
    }

    /// Starts to measure how long this request waits.
    pub(crate) fn waiting(&self) -> Waiting {
        let name = self.name.clone().ok().filter(|_| !self.wait.is_zero());
        Waiting { events: self.client.shared.events.clone(), name, began: Instant::now() }
    }

    /// As [`LeaseRequest::acquire`], without [`Event::Waited`].
    pub(crate) async fn acquire_unmeasured(self) -> Result<Leased, LeaseError> {
        let terms = self.terms()?;
        let mut acquire = self.acquire_command(terms)?;
        let waits_until = Instant::now() + self.wait;
        let client = &self.client;
        let mut knows_time = true;
        loop {
            let wait = waits_until.saturating_duration_since(Instant::now());
            let sent_at = client.shared.clock.now();
            let ahead = wait.saturating_add(client.timeout());
            let latest = client.shared.time.at_most_in(sent_at, ahead);
            acquire.not_after_ms = latest.filter(|_| knows_time);
            let acquire_outcome = match client.acquire(acquire.clone(), wait).await {
                Ok((acquire_outcome, _)) => acquire_outcome,
                // An earlier send may still take the record for one lease, but no action runs then.
                // The last answer says why this call has no lease.
                Err(CallError::Unknown { seen: Some(seen), .. }) => {
                    AcquireOutcome::of(seen.answer)?
                }
                Err(error) => return Err(error.into()),
            };
            return match acquire_outcome {
                AcquireOutcome::Acquired {
                    token,
                    lease_until_ms,
                    ttl_until_ms,
                    resumed,
                    took_over,
                } => {
                    let is_manual = ttl_until_ms == NEVER_MS;
                    let (name, grant) = (acquire.name, Grant { took_over, resumed, is_manual });
                    if grant.took_over.is_some() {
                        client.shared.events.emit(&name, Event::TookOver);
                    }
                    if client.shared.clock.now().saturating_sub(sent_at) > terms.lease / FRESH_PART
                    {
                        return confirmed(client.confirm(name, token, terms, grant).await);
                    }
                    let held = Held::new(name, token, terms, grant, sent_at, lease_until_ms);
                    Ok(Leased::Held(Lease::new(self.client, held)))
                }
                AcquireOutcome::Replay(replay) => {
                    client.shared.events.emit(&acquire.name, Event::Replayed);
                    Ok(Leased::Replay(replay))
                }
                AcquireOutcome::InProgress {
                    retry_after_ms,
                    holder,
                    token,
                    fingerprint_differs,
                } => Err(LeaseError::InProgress {
                    retry_after_ms,
                    holder,
                    token,
                    fingerprint_differs,
                }),
                AcquireOutcome::FingerprintMismatch { stored, received } => {
                    Err(LeaseError::FingerprintMismatch { stored, received })
                }
                // The cluster clock is ahead of the client's bound. Try again with the same
                // attempt, but without `not_after_ms`.
                AcquireOutcome::TooLate if knows_time => {
                    client.shared.time.forget();
                    knows_time = false;
                    continue;
                }
                AcquireOutcome::TooLate => Err(CallError::foreign().into()),
            };
        }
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

fn confirmed(lease: Result<Lease, AdoptError>) -> Result<Leased, LeaseError> {
    match lease {
        Ok(lease) => Ok(Leased::Held(lease)),
        Err(AdoptError::Invalid(invalid)) => Err(LeaseError::Invalid(invalid)),
        Err(AdoptError::LeaseLost(lost)) => Err(LeaseError::LeaseLost(lost)),
        Err(AdoptError::Call(Some(error))) => Err(LeaseError::Call(error)),
        Err(AdoptError::Call(None)) => Err(LeaseError::TooSlow),
    }
}

/// A duration in milliseconds, for a command. It is never rounded.
fn whole_millis(field: &'static str, duration: Duration) -> Result<u64, Invalid> {
    let millis = u64::try_from(duration.as_millis()).ok();
    millis
        .filter(|millis| Duration::from_millis(*millis) == duration)
        .ok_or_else(|| Invalid::argument(field, "must be a whole number of milliseconds"))
}
