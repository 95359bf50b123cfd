//! A method for each command, with the possible outcomes.

use std::time::Duration;

use tenure_api::frame::Decided;
use tenure_state_machine::{
    Acquire, All, Answer, At, Attempt, Blocker, Command, Complete, Completion, Erase, Extend,
    Fingerprint, Holder, LeaseLost, Name, Purge, Release, Replay, Token, TookOver, Transition,
    limits,
};

use crate::call::client::Client;
use crate::call::error::CallError;

/// The outcome of an acquire.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcquireOutcome {
    /// The caller holds the record and can run the action. If `resumed` or `took_over` is set, the
    /// action may have run before.
    Acquired {
        /// The caller's fencing token. Pass it to complete, release, abandon or extend.
        token: Token,
        /// When the lease expires, in milliseconds of cluster time.
        lease_until_ms: u64,
        /// When the unfinished record expires unless its lease lasts longer or is abandoned, in
        /// milliseconds of cluster time. In a manual scope, this is 2^53 - 1 (never). A heartbeat
        /// or a complete restarts the TTL.
        ttl_until_ms: u64,
        /// Whether an acquire with the same attempt ID already held this lease.
        resumed: bool,
        /// The previous holder, if this acquire took over its expired or abandoned lease. Always
        /// `None` if `resumed` is true.
        took_over: Option<TookOver>,
    },
    /// The action has run before, and must not run again. The payload, if any, is the stored result
    /// or a [`NotKept`](crate::NotKept) marker.
    Replay(Replay),
    /// Another attempt holds the record, or the record waits for an operator in a manual scope.
    InProgress {
        /// What is left of the holder's lease, in milliseconds. Zero means that the lease has
        /// expired or was abandoned in a manual scope, where an operator must resolve it.
        retry_after_ms: u64,
        /// The current holder's display name, which may be empty.
        holder: Holder,
        /// The current holder's fencing token.
        token: Token,
        /// Whether this request and the holder's both have fingerprints (request hashes), and these
        /// differ.
        fingerprint_differs: bool,
    },
    /// The key was completed, or is held by this attempt ID, with a different fingerprint (request
    /// hash). A takeover does not compare fingerprints.
    FingerprintMismatch {
        /// The fingerprint (hash) of the earlier request with this key.
        stored: Fingerprint,
        /// The fingerprint (hash) of this request.
        received: Fingerprint,
    },
    /// The deadline, `not_after_ms`, passed before the command was applied. Nothing changed.
    TooLate,
}

impl AcquireOutcome {
    pub(crate) fn of(answer: Answer) -> Result<Self, CallError> {
        Ok(match answer {
            Answer::Acquired { token, lease_until_ms, ttl_until_ms, resumed, took_over } => {
                Self::Acquired { token, lease_until_ms, ttl_until_ms, resumed, took_over }
            }
            Answer::Replay(replay) => Self::Replay(replay),
            Answer::InProgress { retry_after_ms, holder, token, fingerprint_differs } => {
                Self::InProgress { retry_after_ms, holder, token, fingerprint_differs }
            }
            Answer::FingerprintMismatch { stored, received } => {
                Self::FingerprintMismatch { stored, received }
            }
            Answer::TooLate => Self::TooLate,
            Answer::Completed(_)
            | Answer::AlreadyComplete(_)
            | Answer::Released
            | Answer::Extended { .. }
            | Answer::LeaseLost(_)
            | Answer::Purged { .. }
            | Answer::Erased { .. }
            | Answer::Noted
            | Answer::AcquiredAll { .. }
            | Answer::Blocked { .. }
            | Answer::AcquiredAllManual { .. }
            | Answer::Abandoned
            | Answer::HandedOver
            | Answer::Policy { .. }
            | Answer::Access(_)
            | Answer::QuotaExceeded(_)
            | Answer::Quota(_) => return Err(CallError::foreign()),
        })
    }
}

/// The outcome of a complete.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CompleteOutcome {
    /// The record is now complete. Duplicates get the result, unless it exceeded the cluster's
    /// maximum result size for the scope.
    Completed(Completion),
    /// The record was already completed with this token, possibly by an earlier try of this call.
    /// Its first result and timestamps are unchanged.
    AlreadyComplete(Completion),
    /// The result was not stored: the record is absent, or has another fencing token.
    LeaseLost(LeaseLost),
    /// The deadline, `not_after_ms`, passed before the command was applied. Nothing changed.
    TooLate,
}

/// The outcome of a release.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReleaseOutcome {
    /// The record is deleted. After a lost response, this is also the outcome if the client's retry
    /// finds the record absent or held by another token.
    Released,
    /// Nothing changed: the record is absent, already complete, or has another fencing token.
    LeaseLost(LeaseLost),
    /// The deadline, `not_after_ms`, passed before the command was applied. Nothing changed.
    TooLate,
}

/// The outcome of an abandon.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AbandonOutcome {
    /// The lease has ended but the record remains, so the next holder sees `may_have_run`. After a
    /// lost response, this is also the outcome if the client's retry finds the record absent or
    /// held by another token.
    Abandoned,
    /// Nothing changed: the record is absent, already complete, or has another fencing token.
    LeaseLost(LeaseLost),
    /// The deadline, `not_after_ms`, passed before the command was applied. Nothing changed.
    TooLate,
}

/// The outcome of an acquire of several records.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcquireAllOutcome {
    /// The caller holds all the records and can run the action. If `resumed` or any `took_over` is
    /// set, the action may have run before.
    #[non_exhaustive]
    Acquired {
        /// The caller's fencing token for all the records.
        token: Token,
        /// When the earliest of the leases expires, in milliseconds of cluster time.
        lease_until_ms: u64,
        /// Whether an acquire with the same attempt ID already held these leases.
        resumed: bool,
        /// For each record, the previous holder if this acquire took over its expired or abandoned
        /// lease. All are `None` if `resumed` is true.
        took_over: Vec<Option<TookOver>>,
        /// Whether any of the records is in a manual scope, where an operator must resolve an
        /// expired lease. Always false from nodes that do not support `abandon`.
        manual: bool,
    },
    /// All the records were completed with the same token and result, so the action must not run
    /// again. The payload, if any, is the stored result or a [`NotKept`](crate::NotKept) marker.
    Replay(Replay),
    /// One of the records cannot be acquired, and so none was.
    Blocked {
        /// The index of the record that could not be acquired: 0 is the record of `acquire`, and 1
        /// is the first of `others`.
        position: u32,
        /// The state of the record that could not be acquired.
        by: Blocker,
    },
    /// The deadline, `not_after_ms`, passed before the command was applied. Nothing changed.
    TooLate,
}

/// The outcome of an extend.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExtendOutcome {
    /// The lease is extended. It is never shortened.
    Extended {
        /// The fencing token that the request passed. An extend never changes the token.
        token: Token,
        /// When the lease expires, in milliseconds of cluster time.
        lease_until_ms: u64,
    },
    /// The lease was not extended: the record is absent, complete or abandoned, or has another
    /// fencing token.
    LeaseLost(LeaseLost),
    /// The deadline, `not_after_ms`, passed before the command was applied. Nothing changed.
    TooLate,
}

/// The outcome of an erase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum EraseOutcome {
    /// The record is deleted. The next caller can acquire it.
    Erased,
    /// There was no record, or its TTL had expired.
    Absent,
    /// The record is IN_PROGRESS. It was not deleted, because the erase's `in_progress` was false.
    InProgress,
    /// The deadline, `not_after_ms`, passed before the command was applied. Nothing changed.
    TooLate,
}

/// The outcome of a purge, which deletes expired records.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum PurgeOutcome {
    /// The purge has run.
    Purged {
        /// The number of expired records that the purge deleted.
        deleted: u32,
        /// Whether more expired records remain to be deleted.
        more: bool,
    },
    /// The deadline, `not_after_ms`, passed before the command was applied. Nothing changed.
    TooLate,
}

/// Returns a new attempt ID, a random UUID. Use the same ID for every retry of one acquire, so that
/// a retry gets the same lease back.
#[must_use]
pub fn new_attempt() -> Attempt {
    // This asks the kernel. A fork copies the generator of `rand`, and two processes with the same
    // attempt would both hold the lease.
    let uuid = uuid::Uuid::new_v4();
    let attempt = Attempt::new(uuid.hyphenated().to_string());
    let Ok(attempt) = attempt else { unreachable!("a UUID is shorter than an attempt may be") };
    attempt
}

/// Creates an acquire command for the record `name`, with a new attempt ID, a lease of 30 s, a TTL
/// of 24 h and an empty holder name.
#[must_use]
pub fn new_acquire(name: Name) -> Acquire {
    Acquire {
        name,
        attempt: new_attempt(),
        holder: Holder::default(),
        lease_ms: limits::LEASE_DEFAULT_MS,
        ttl_ms: limits::TTL_DEFAULT_MS,
        fingerprint: None,
        not_after_ms: None,
    }
}

impl Client {
    /// Acquires a record, without automatic heartbeats. Waits up to `wait` if another attempt holds
    /// it. After `Unknown`, this may be called again with the same `acquire`.
    ///
    /// # Errors
    /// [`CallError`], which tells whether the command may have committed.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node. The command may still commit.
    pub async fn acquire(
        &self,
        acquire: Acquire,
        wait: Duration,
    ) -> Result<(AcquireOutcome, At), CallError> {
        let Decided { answer, at } = self.command(Command::Acquire(acquire), wait).await?;
        Ok((AcquireOutcome::of(answer)?, at))
    }

    /// Acquires the record of `acquire` and the `others` atomically, with one fencing token: either
    /// all of them or none. The limit is 16 records in total. The call never waits for another
    /// holder. Use [`Command::All`] to complete, release, abandon or extend them.
    ///
    /// # Errors
    /// [`CallError`], which tells whether the command may have committed.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node. The command may still commit.
    pub async fn acquire_all(
        &self,
        acquire: Acquire,
        others: impl IntoIterator<Item = Name>,
    ) -> Result<(AcquireAllOutcome, At), CallError> {
        let names = std::iter::once(acquire.name.clone()).chain(others).collect();
        let command = Command::All(Box::new(All { names, first: Transition::Acquire(acquire) }));
        let Decided { answer, at } = self.decide(command, Duration::ZERO).await?;
        let manual = matches!(answer, Answer::AcquiredAllManual { .. });
        let outcome = match answer.without_policy() {
            Answer::AcquiredAll { token, lease_until_ms, resumed, took_over } => {
                AcquireAllOutcome::Acquired { token, lease_until_ms, resumed, took_over, manual }
            }
            Answer::Replay(replay) => AcquireAllOutcome::Replay(replay),
            Answer::Blocked { position, by } => AcquireAllOutcome::Blocked { position, by },
            Answer::TooLate => AcquireAllOutcome::TooLate,
            _ => return Err(CallError::foreign()),
        };
        Ok((outcome, at))
    }

    /// Completes a record with the result of its action.
    ///
    /// # Errors
    /// [`CallError`], which tells whether the command may have committed.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node. The command may still commit.
    pub async fn complete(&self, complete: Complete) -> Result<(CompleteOutcome, At), CallError> {
        let command = Command::Complete(complete);
        let Decided { answer, at } = self.command(command, Duration::ZERO).await?;
        let outcome = match answer {
            Answer::Completed(completion) => CompleteOutcome::Completed(completion),
            Answer::AlreadyComplete(completion) => CompleteOutcome::AlreadyComplete(completion),
            Answer::LeaseLost(lost) => CompleteOutcome::LeaseLost(lost),
            Answer::TooLate => CompleteOutcome::TooLate,
            Answer::Acquired { .. }
            | Answer::Replay(_)
            | Answer::InProgress { .. }
            | Answer::FingerprintMismatch { .. }
            | Answer::Released
            | Answer::Extended { .. }
            | Answer::Purged { .. }
            | Answer::Erased { .. }
            | Answer::Noted
            | Answer::AcquiredAll { .. }
            | Answer::Blocked { .. }
            | Answer::AcquiredAllManual { .. }
            | Answer::Abandoned
            | Answer::HandedOver
            | Answer::Policy { .. }
            | Answer::Access(_)
            | Answer::QuotaExceeded(_)
            | Answer::Quota(_) => return Err(CallError::foreign()),
        };
        Ok((outcome, at))
    }

    /// Ends a lease by deleting its record, without a result. The next caller can acquire the key
    /// immediately. If the token no longer holds the record, nothing changes.
    ///
    /// # Errors
    /// [`CallError`], which tells whether the command may have committed.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node. The command may still commit.
    pub async fn release(&self, release: Release) -> Result<(ReleaseOutcome, At), CallError> {
        let command = Command::Release(release);
        let Decided { answer, at } = self.command(command, Duration::ZERO).await?;
        let outcome = match answer {
            Answer::Released => ReleaseOutcome::Released,
            Answer::LeaseLost(lost) => ReleaseOutcome::LeaseLost(lost),
            Answer::TooLate => ReleaseOutcome::TooLate,
            Answer::Acquired { .. }
            | Answer::Replay(_)
            | Answer::InProgress { .. }
            | Answer::FingerprintMismatch { .. }
            | Answer::Completed(_)
            | Answer::AlreadyComplete(_)
            | Answer::Extended { .. }
            | Answer::Purged { .. }
            | Answer::Erased { .. }
            | Answer::Noted
            | Answer::AcquiredAll { .. }
            | Answer::Blocked { .. }
            | Answer::AcquiredAllManual { .. }
            | Answer::Abandoned
            | Answer::HandedOver
            | Answer::Policy { .. }
            | Answer::Access(_)
            | Answer::QuotaExceeded(_)
            | Answer::Quota(_) => return Err(CallError::foreign()),
        };
        Ok((outcome, at))
    }

    /// Ends a lease and keeps the record, as if its holder had died. The next caller sees
    /// `may_have_run`; in a manual scope it waits for an operator. Until a takeover, the token can
    /// still complete or release the record.
    ///
    /// # Errors
    /// [`CallError`], which tells whether the command may have committed.
    /// [`Refusal::VersionNotFinalized`](tenure_api::Refusal) from a cluster whose version is below
    /// 5.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node. The command may still commit.
    pub async fn abandon(&self, held: Release) -> Result<(AbandonOutcome, At), CallError> {
        let Decided { answer, at } = self.command(Command::Abandon(held), Duration::ZERO).await?;
        let outcome = match answer {
            Answer::Abandoned => AbandonOutcome::Abandoned,
            Answer::LeaseLost(lost) => AbandonOutcome::LeaseLost(lost),
            Answer::TooLate => AbandonOutcome::TooLate,
            _ => return Err(CallError::foreign()),
        };
        Ok((outcome, at))
    }

    /// Extends the lease of a record. This is the holder's heartbeat.
    ///
    /// # Errors
    /// [`CallError`], which tells whether the command may have committed.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node. The command may still commit.
    pub async fn extend(&self, extend: Extend) -> Result<(ExtendOutcome, At), CallError> {
        let command = Command::Extend(extend);
        let Decided { answer, at } = self.command(command, Duration::ZERO).await?;
        let extension = match answer {
            Answer::Extended { token, lease_until_ms } => {
                ExtendOutcome::Extended { token, lease_until_ms }
            }
            Answer::LeaseLost(lost) => ExtendOutcome::LeaseLost(lost),
            Answer::TooLate => ExtendOutcome::TooLate,
            Answer::Acquired { .. }
            | Answer::Replay(_)
            | Answer::InProgress { .. }
            | Answer::FingerprintMismatch { .. }
            | Answer::Completed(_)
            | Answer::AlreadyComplete(_)
            | Answer::Released
            | Answer::Purged { .. }
            | Answer::Erased { .. }
            | Answer::Noted
            | Answer::AcquiredAll { .. }
            | Answer::Blocked { .. }
            | Answer::AcquiredAllManual { .. }
            | Answer::Abandoned
            | Answer::HandedOver
            | Answer::Policy { .. }
            | Answer::Access(_)
            | Answer::QuotaExceeded(_)
            | Answer::Quota(_) => return Err(CallError::foreign()),
        };
        Ok((extension, at))
    }

    /// Deletes up to `purge.limit` expired records. The client does not retry after an unknown
    /// outcome, but it is safe to call this method again.
    ///
    /// # Errors
    /// [`CallError`], which tells whether the command may have committed.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node. The command may still commit.
    pub async fn purge(&self, purge: Purge) -> Result<(PurgeOutcome, At), CallError> {
        let command = Command::Purge(purge);
        let Decided { answer, at } = self.command(command, Duration::ZERO).await?;
        let outcome = match answer {
            Answer::Purged { deleted, more } => PurgeOutcome::Purged { deleted, more },
            Answer::TooLate => PurgeOutcome::TooLate,
            Answer::Acquired { .. }
            | Answer::Replay(_)
            | Answer::InProgress { .. }
            | Answer::FingerprintMismatch { .. }
            | Answer::Completed(_)
            | Answer::AlreadyComplete(_)
            | Answer::Released
            | Answer::Extended { .. }
            | Answer::LeaseLost(_)
            | Answer::Erased { .. }
            | Answer::Noted
            | Answer::AcquiredAll { .. }
            | Answer::Blocked { .. }
            | Answer::AcquiredAllManual { .. }
            | Answer::Abandoned
            | Answer::HandedOver
            | Answer::Policy { .. }
            | Answer::Access(_)
            | Answer::QuotaExceeded(_)
            | Answer::Quota(_) => return Err(CallError::foreign()),
        };
        Ok((outcome, at))
    }

    /// Deletes a record, so that its action may run again. A record in progress is deleted only if
    /// `erase.in_progress` is set. After an unknown outcome the command is not sent again, because
    /// a second erase could delete the result of a later run.
    ///
    /// # Errors
    /// [`CallError`], which tells whether the command may have committed.
    /// [`Refusal::VersionNotFinalized`](tenure_api::Refusal) from a cluster whose version is below
    /// 2.
    ///
    /// # Dropping the future
    /// The request is cancelled on the node. The command may still commit.
    pub async fn erase(&self, erase: Erase) -> Result<(EraseOutcome, At), CallError> {
        let Decided { answer, at } = self.command(Command::Erase(erase), Duration::ZERO).await?;
        let outcome = match answer {
            Answer::Erased { deleted: 1.., .. } => EraseOutcome::Erased,
            Answer::Erased { kept: 1.., .. } => EraseOutcome::InProgress,
            Answer::Erased { .. } => EraseOutcome::Absent,
            Answer::TooLate => EraseOutcome::TooLate,
            Answer::Acquired { .. }
            | Answer::Replay(_)
            | Answer::InProgress { .. }
            | Answer::FingerprintMismatch { .. }
            | Answer::Completed(_)
            | Answer::AlreadyComplete(_)
            | Answer::Released
            | Answer::Extended { .. }
            | Answer::LeaseLost(_)
            | Answer::Purged { .. }
            | Answer::Noted
            | Answer::AcquiredAll { .. }
            | Answer::Blocked { .. }
            | Answer::AcquiredAllManual { .. }
            | Answer::Abandoned
            | Answer::HandedOver
            | Answer::Policy { .. }
            | Answer::Access(_)
            | Answer::QuotaExceeded(_)
            | Answer::Quota(_) => return Err(CallError::foreign()),
        };
        Ok((outcome, at))
    }
}
