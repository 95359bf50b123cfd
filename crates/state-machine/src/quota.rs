//! Quotas: how many records a scope may have, and how many new ones a second.
//!
//! [`Quotas`] is part of the replicated state. Only [`QuotaChange`]s in the log change its limits. Rates
//! are only stored here: the leader enforces them, before the log.
//!
//! - A quota's `used` is the number of stored records in its scopes, as far as it has counted.
//!   A purgeable record counts until it is purged. Everywhere else it is absent.
//! - A quota that is set on existing records counts them in steps, because there may be
//!   millions. Until then it has counted a record if it was acquired after the quota was set, or if
//!   its name is not after [`Counting::after`].
//! - Only an acquire that adds a record is refused. Whatever runs is never refused.
//! - A record counts in every quota whose scopes include its own.

mod table;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::access::ScopePattern;
use crate::invalid::{Invalid, in_range};
use crate::limits::{QUOTA_PER_SECOND, TOKEN_MAX};
use crate::name::Name;
use crate::version::ClusterVersion;

pub use table::Quotas;

/// The limits of a quota. One is given at least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaLimits {
    /// Most records.
    pub records: Option<u64>,
    /// Most new records in a second.
    pub per_second: Option<u32>,
}

/// A change of one quota. PART OF THE LOG FORMAT, like the commands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuotaChange {
    /// Sets or replaces the quota of these scopes.
    Set {
        /// The scopes that share it.
        scope: ScopePattern,
        /// The quota's limits.
        limits: QuotaLimits,
    },
    /// Removes the quota of these scopes.
    Remove(ScopePattern),
}

/// A step in which a new quota counts existing records. Only a leader proposes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountRecords {
    /// The scopes of the quota.
    pub scope: ScopePattern,
    /// How far the quota has counted. If this is not so any more, nothing changes.
    pub counting: Counting,
    /// Names of stored records after [`Counting::after`], at most
    /// [`crate::limits::ENTRY_NAMES`]. No record of the quota is missing up to `to`.
    pub names: Vec<Name>,
    /// How far the quota has counted then. None if these were the last.
    pub to: Option<Name>,
}

/// How far a quota has counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counting {
    /// The last token that was issued when the quota was set.
    pub since: u64,
    /// The last name that was counted.
    pub after: Option<Name>,
}

/// The effect of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuotaDone {
    /// The quota has these limits.
    Set,
    /// The quota is removed.
    Removed,
    /// Refused: these scopes have no quota.
    Absent,
    /// Refused: there are too many quotas.
    Full,
}

/// A limit that an acquire would exceed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaExceeded {
    /// The scopes of the quota.
    pub scope: ScopePattern,
    /// The limit.
    pub limit: u64,
    /// How many records there are.
    pub used: u64,
}

impl fmt::Display for QuotaExceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scope, limit, used } = self;
        write!(f, "the quota of {scope} is {limit}, and {used} are used")
    }
}

/// A quota without its counter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// The scopes that share it.
    pub scope: ScopePattern,
    /// The quota's limits.
    pub limits: QuotaLimits,
    /// None once it has counted all records.
    pub counting: Option<Counting>,
}

impl QuotaChange {
    /// The first cluster version with quotas.
    pub const SINCE: ClusterVersion = ClusterVersion(3);

    /// The scopes of the quota.
    #[must_use]
    pub fn scope(&self) -> &ScopePattern {
        match self {
            Self::Set { scope, .. } | Self::Remove(scope) => scope,
        }
    }

    /// Checks the scopes and the limits.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on the field.
    pub fn check(&self) -> Result<(), Invalid> {
        let Self::Set { scope, limits: QuotaLimits { records, per_second } } = self else {
            return self.scope().check();
        };
        scope.check_new()?;
        if let Some(records) = records {
            in_range("records", *records, 0, TOKEN_MAX)?;
        }
        if let Some(per_second) = per_second {
            in_range("per_second", u64::from(*per_second), 1, u64::from(QUOTA_PER_SECOND))?;
        }
        if records.is_none() && per_second.is_none() {
            return Err(Invalid::argument("records", "is required unless per_second is given"));
        }
        Ok(())
    }
}

impl Quota {
    /// Whether the quota has counted the record with this token, if there is one.
    fn counts(&self, name: &Name, token: u64) -> bool {
        self.counting.as_ref().is_none_or(|counting| {
            token > counting.since || counting.after.as_ref().is_some_and(|after| name <= after)
        })
    }
}
