//! The entries of the log. THE LOG FORMAT: a new variant or field is a format change.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::access::{AccessChange, ScopePattern};
use crate::incarnation::Incarnation;
use crate::invalid::{Invalid, in_range};
use crate::limits::{
    ALL_NAMES, BODY_BYTES, LEASE_DEFAULT_MS, LEASE_MAX_MS, LEASE_MIN_MS, PURGE_DEFAULT, PURGE_MAX,
    TTL_DEFAULT_MS, TTL_MAX_MS, TTL_MIN_MS,
};
use crate::name::{Name, check_scope};
use crate::name_key::NameKey;
use crate::payload::Payload;
use crate::placement::PlacementChange;
use crate::policy::{SetPolicy, Steal};
use crate::quota::{CountRecords, QuotaChange};
use crate::text::{Attempt, Fingerprint, Holder};
use crate::token::Token;
use crate::version::ClusterVersion;

/// More than most names take, in bytes.
const NAME_BYTES: usize = 256;

/// One entry of the log: the leader's time, and the commands that were waiting at the leader. An
/// entry without commands is a tick.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The leader's time when it proposed the entry, in milliseconds of cluster time.
    pub stamp_ms: u64,
    /// At most [`crate::limits::ENTRY_COMMANDS`]. The position of a command is its slot.
    pub commands: Vec<Command>,
}

/// A change of one record, a purge of many, a change of a credential, or a command of the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Acquires a record, or returns its holder or its result.
    Acquire(Acquire),
    /// Completes a record with the result of the action.
    Complete(Complete),
    /// Releases a record, so that it is absent again.
    Release(Release),
    /// The holder's heartbeat.
    Extend(Extend),
    /// Deletes purgeable records.
    Purge(Purge),
    /// Gives the cluster its incarnation, if it has none. Changes no record. Only a leader proposes
    /// it, alone in its entry.
    Incarnation(Incarnation),
    /// Raises the cluster's version. Changes no record. Only a leader proposes it, alone in its
    /// entry.
    SetVersion(ClusterVersion),
    /// Deletes a record for an operator, so that its action may run again.
    Erase(Erase),
    /// Creates, revokes or rotates a credential. Changes no record.
    Access(AccessChange),
    /// Makes all later tokens larger than this one, because sinks remember an earlier cluster.
    /// Changes no record. Only a leader proposes it, together with the incarnation.
    SkipTokens(u64),
    /// Gives the cluster its secret for names in logs, if it has none. Changes no record. Only a
    /// leader proposes it, together with the cluster version.
    NameKey(NameKey),
    /// Deletes a part of the records that an operator erases together. Only a leader proposes it.
    EraseMany(EraseMany),
    /// Sets or removes a quota. Changes no record.
    Quota(QuotaChange),
    /// Lets a new quota count some of the records that there are. Only a leader proposes it.
    CountRecords(CountRecords),
    /// Changes the placement of the members or of the leader. Only a leader proposes it.
    Place(PlacementChange),
    /// One transition for several records: all of them or none.
    All(Box<All>),
    /// Ends a lease for an operator, so that the next acquire takes the record over.
    HandOver(Release),
    /// Sets the steal policy of a scope. Changes no record.
    Policy(SetPolicy),
    /// Ends a lease at once, and keeps the record as if its holder had died.
    Abandon(Release),
    /// Sets the steal policy of all scopes that begin with [`SetPolicy::scope`]. Changes no record.
    PrefixPolicy(SetPolicy),
}

/// Acquires a record, or returns its holder or its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acquire {
    /// The name of the record.
    pub name: Name,
    /// The id of the caller's logical try.
    pub attempt: Attempt,
    /// The caller, for people.
    pub holder: Holder,
    /// A lease as checked by [`lease_ms`].
    pub lease_ms: u64,
    /// A ttl as checked by [`ttl_ms`].
    pub ttl_ms: u64,
    /// A hash of the request.
    pub fingerprint: Option<Fingerprint>,
    /// After this moment of cluster time the command changes nothing.
    pub not_after_ms: Option<u64>,
}

/// Completes a record with the result of the action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Complete {
    /// The name of the record.
    pub name: Name,
    /// The token from the acquire.
    pub token: Token,
    /// A ttl as checked by [`ttl_ms`]. Without it, the acquire's ttl counts again.
    pub ttl_ms: Option<u64>,
    /// The result to store.
    pub payload: Option<Arc<Payload>>,
    /// After this moment of cluster time the command changes nothing.
    pub not_after_ms: Option<u64>,
}

/// A record and the token that holds it: what a release, an abandon and a hand-over name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The name of the record.
    pub name: Name,
    /// The token from the acquire.
    pub token: Token,
    /// After this moment of cluster time the command changes nothing.
    pub not_after_ms: Option<u64>,
}

/// The holder's heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extend {
    /// The name of the record.
    pub name: Name,
    /// The token from the acquire.
    pub token: Token,
    /// A lease as checked by [`lease_ms`], counted from now.
    pub lease_ms: u64,
    /// After this moment of cluster time the command changes nothing.
    pub not_after_ms: Option<u64>,
}

/// One transition for several records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct All {
    /// 1 to [`ALL_NAMES`] different names.
    pub names: Vec<Name>,
    /// The transition of the first name. The others get the same.
    pub first: Transition,
}

/// A command of a caller on one record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transition {
    /// An acquire.
    Acquire(Acquire),
    /// A complete. Each record gets the payload, so it counts once for each.
    Complete(Complete),
    /// A release.
    Release(Release),
    /// An extend.
    Extend(Extend),
    /// An abandon.
    Abandon(Release),
}

impl Transition {
    /// The transition as a command for the record `name`.
    #[must_use]
    pub fn of(&self, name: &Name) -> Command {
        let name = name.clone();
        match self.clone() {
            Self::Acquire(acquire) => Command::Acquire(Acquire { name, ..acquire }),
            Self::Complete(complete) => Command::Complete(Complete { name, ..complete }),
            Self::Release(release) => Command::Release(Release { name, ..release }),
            Self::Extend(extend) => Command::Extend(Extend { name, ..extend }),
            Self::Abandon(held) => Command::Abandon(Release { name, ..held }),
        }
    }
}

impl All {
    /// The command for each record by itself.
    pub fn each(&self) -> impl Iterator<Item = Command> {
        self.names.iter().map(|name| self.first.of(name))
    }

    fn check(&self) -> Result<(), Invalid> {
        let count = self.names.len();
        if !(1..=ALL_NAMES).contains(&count) || BTreeSet::from_iter(&self.names).len() < count {
            return Err(Invalid::argument(
                "names",
                format!("must be 1 to {ALL_NAMES} different names"),
            ));
        }
        if let Transition::Complete(Complete { payload: Some(payload), .. }) = &self.first {
            let (limit, size) = (BODY_BYTES / count, payload.body().len());
            if size > limit {
                return Err(Invalid::PayloadTooLarge { limit, size });
            }
        }
        self.each().try_for_each(|command| command.check())
    }
}

/// Deletes purgeable records, oldest deadline first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purge {
    /// Most records to delete, as checked by [`purge_limit`].
    pub limit: u32,
    /// After this moment of cluster time the command changes nothing.
    pub not_after_ms: Option<u64>,
}

/// Deletes a record for an operator, so that its action may run again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erase {
    /// The name of the record.
    pub name: Name,
    /// Whether to delete it even if it is IN_PROGRESS. Its holder then loses its lease.
    pub in_progress: bool,
    /// After this moment of cluster time the command changes nothing.
    pub not_after_ms: Option<u64>,
}

/// Deletes a part of the records that an operator erases together.
///
/// The leader has found their names in its state. What became of them since then is decided at
/// apply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EraseMany {
    /// The names of the records. At most [`crate::limits::ENTRY_NAMES`].
    pub names: Vec<Name>,
    /// The last token that was issued when the erase began. Records with a later one are kept.
    pub through: u64,
    /// Whether to delete IN_PROGRESS records, too. Their holders then lose their leases.
    pub in_progress: bool,
    /// After this moment of cluster time the command changes nothing.
    pub not_after_ms: Option<u64>,
}

impl EraseMany {
    /// The first cluster version that has it.
    pub const SINCE: ClusterVersion = ClusterVersion(3);
}

/// Checks a lease. Returns the default if none is given.
///
/// # Errors
/// [`Invalid::Argument`] on `lease_ms`.
pub fn lease_ms(lease_ms: Option<u64>) -> Result<u64, Invalid> {
    in_range("lease_ms", lease_ms.unwrap_or(LEASE_DEFAULT_MS), LEASE_MIN_MS, LEASE_MAX_MS)
}

/// Checks a ttl. Returns the default if none is given.
///
/// # Errors
/// [`Invalid::Argument`] on `ttl_ms`.
pub fn ttl_ms(ttl_ms: Option<u64>) -> Result<u64, Invalid> {
    in_range("ttl_ms", ttl_ms.unwrap_or(TTL_DEFAULT_MS), TTL_MIN_MS, TTL_MAX_MS)
}

/// Checks the limit of a purge. Returns the default if none is given.
///
/// # Errors
/// [`Invalid::Argument`] on `limit`.
pub fn purge_limit(limit: Option<u64>) -> Result<u32, Invalid> {
    let limit = limit.unwrap_or(u64::from(PURGE_DEFAULT));
    in_range("limit", limit, 1, u64::from(PURGE_MAX))
        .map(|limit| u32::try_from(limit).unwrap_or(PURGE_MAX))
}

impl Command {
    /// Checks the plain numbers of a command from outside. All other fields are checked by their
    /// types.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on the field that is out of bounds.
    pub fn check(&self) -> Result<(), Invalid> {
        match self {
            Self::Acquire(acquire) => {
                // Only the leader chooses a slot.
                if acquire.name.slot_number() > 0 {
                    return Err(Invalid::argument("key", "must not contain control characters"));
                }
                lease_ms(Some(acquire.lease_ms))?;
                ttl_ms(Some(acquire.ttl_ms))?;
            }
            Self::Complete(complete) => {
                ttl_ms(complete.ttl_ms)?;
            }
            Self::Extend(extend) => {
                lease_ms(Some(extend.lease_ms))?;
            }
            Self::Purge(purge) => {
                purge_limit(Some(u64::from(purge.limit)))?;
            }
            Self::Incarnation(_)
            | Self::SetVersion(_)
            | Self::SkipTokens(_)
            | Self::Place(_)
            | Self::NameKey(_)
            | Self::EraseMany(_)
            | Self::CountRecords(_) => {
                return Err(Invalid::argument("command", "is reserved for the leader"));
            }
            Self::Access(change) => change.check()?,
            Self::Quota(change) => change.check()?,
            Self::All(all) => all.check()?,
            Self::Policy(policy) => check_scope(&policy.scope)?,
            // No scope has one, so the policy would protect nothing.
            Self::PrefixPolicy(policy) if policy.scope.contains(':') => {
                return Err(Invalid::argument("scope_prefix", "must not contain ':'"));
            }
            Self::PrefixPolicy(SetPolicy { scope, steal: Steal::Manual }) => {
                ScopePattern::Prefix(scope.clone()).check_new()?;
            }
            Self::PrefixPolicy(policy) => ScopePattern::Prefix(policy.scope.clone()).check()?,
            Self::Release(_) | Self::Abandon(_) | Self::HandOver(_) | Self::Erase(_) => {}
        }
        Ok(())
    }

    /// The one record that the command concerns. None for a purge, for a change of a credential,
    /// and for commands of the leader.
    #[must_use]
    pub fn name(&self) -> Option<&Name> {
        match self {
            Self::Acquire(acquire) => Some(&acquire.name),
            Self::Complete(complete) => Some(&complete.name),
            Self::Release(release) | Self::Abandon(release) | Self::HandOver(release) => {
                Some(&release.name)
            }
            Self::Extend(extend) => Some(&extend.name),
            Self::Erase(erase) => Some(&erase.name),
            Self::All(_)
            | Self::Purge(_)
            | Self::Incarnation(_)
            | Self::SetVersion(_)
            | Self::Access(_)
            | Self::SkipTokens(_)
            | Self::Place(_)
            | Self::NameKey(_)
            | Self::EraseMany(_)
            | Self::Quota(_)
            | Self::Policy(_)
            | Self::PrefixPolicy(_)
            | Self::CountRecords(_) => None,
        }
    }

    /// The records that the command names. A purge names none of those that it deletes.
    #[must_use]
    pub fn names(&self) -> &[Name] {
        if let Self::EraseMany(EraseMany { names, .. })
        | Self::CountRecords(CountRecords { names, .. }) = self
        {
            return names;
        }
        if let Self::All(all) = self {
            return &all.names;
        }
        self.name().map_or(&[], std::slice::from_ref)
    }

    /// The acquire, if the command is one of one record or of several.
    #[must_use]
    pub fn acquire(&self) -> Option<&Acquire> {
        if let Self::All(all) = self
            && let Transition::Acquire(acquire) = &all.first
        {
            return Some(acquire);
        }
        if let Self::Acquire(acquire) = self { Some(acquire) } else { None }
    }

    /// The token that must hold the record.
    #[must_use]
    pub fn token(&self) -> Option<Token> {
        if let Self::All(all) = self {
            return all.each().next()?.token();
        }
        let (Self::Complete(Complete { token, .. })
        | Self::Release(Release { token, .. })
        | Self::Abandon(Release { token, .. })
        | Self::HandOver(Release { token, .. })
        | Self::Extend(Extend { token, .. })) = self
        else {
            return None;
        };
        Some(*token)
    }

    /// The deadline of the request itself.
    #[must_use]
    pub fn not_after_ms(&self) -> Option<u64> {
        match self {
            Self::Acquire(acquire) => acquire.not_after_ms,
            Self::Complete(complete) => complete.not_after_ms,
            Self::Release(release) | Self::Abandon(release) | Self::HandOver(release) => {
                release.not_after_ms
            }
            Self::All(all) => all.each().next()?.not_after_ms(),
            Self::Extend(extend) => extend.not_after_ms,
            Self::Purge(purge) => purge.not_after_ms,
            Self::Erase(erase) => erase.not_after_ms,
            Self::EraseMany(erase) => erase.not_after_ms,
            Self::Incarnation(_)
            | Self::SetVersion(_)
            | Self::Access(_)
            | Self::SkipTokens(_)
            | Self::Place(_)
            | Self::NameKey(_)
            | Self::Quota(_)
            | Self::Policy(_)
            | Self::PrefixPolicy(_)
            | Self::CountRecords(_) => None,
        }
    }

    /// The first cluster version whose builds know the command. A client's command is proposed only
    /// when the cluster has this version.
    #[must_use]
    pub fn needs(&self) -> ClusterVersion {
        if self.names().iter().any(|name| name.slot_number() > 0) {
            return Name::SLOTS_SINCE;
        }
        match self {
            Self::Acquire(_)
            | Self::Complete(_)
            | Self::Release(_)
            | Self::Extend(_)
            | Self::Purge(_)
            | Self::Incarnation(_) => ClusterVersion::FIRST,
            Self::Erase(_) => ClusterVersion(2),
            Self::Access(_) => AccessChange::SINCE,
            Self::SkipTokens(_) | Self::NameKey(_) => ClusterVersion(3),
            Self::EraseMany(_) => EraseMany::SINCE,
            Self::Place(_) => PlacementChange::SINCE,
            Self::Quota(_) | Self::CountRecords(_) => QuotaChange::SINCE,
            Self::All(all) if matches!(all.first, Transition::Abandon(_)) => ClusterVersion(5),
            Self::All(_) | Self::HandOver(_) | Self::Policy(_) => ClusterVersion(4),
            Self::Abandon(_) | Self::PrefixPolicy(_) => ClusterVersion(5),
            Self::SetVersion(version) => *version,
        }
    }

    /// The approximate size of the command in an entry, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        let names: usize = self.names().iter().map(|name| 8 + name.as_stored().len()).sum();
        let rest = match self {
            Self::Acquire(acquire) => {
                acquire.attempt.as_str().len()
                    + acquire.holder.as_str().len()
                    + acquire.fingerprint.as_ref().map_or(0, |print| print.as_str().len())
            }
            Self::Complete(complete) => complete.payload.as_ref().map_or(0, |p| p.size()),
            Self::Access(change) => change.size(),
            Self::All(all) => all.each().map(|command| command.size()).sum(),
            Self::Policy(policy) | Self::PrefixPolicy(policy) => policy.scope.len(),
            Self::HandOver(_)
            | Self::Release(_)
            | Self::Abandon(_)
            | Self::Extend(_)
            | Self::Purge(_)
            | Self::Incarnation(_)
            | Self::SetVersion(_)
            | Self::SkipTokens(_)
            | Self::Place(_)
            | Self::NameKey(_)
            | Self::Erase(_)
            | Self::EraseMany(_) => 0,
            // Their scopes, and the names between which a quota counts.
            Self::Quota(_) | Self::CountRecords(_) => 4 * NAME_BYTES,
        };
        64 + names + rest
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands at {} ms", self.commands.len(), self.stamp_ms)
    }
}
