//! The steal policy of a scope: whether a caller may take over an expired lease.
//!
//! - **H1** A record that is acquired in a *manual* scope gets the ttl [`NEVER_MS`]. So it is not
//!   purged while it is IN_PROGRESS, and the record itself says that no acquire may steal it.
//! - **H2** A change of the policy concerns later acquisitions only.
//! - **H3** Its holder can complete, release and extend it as always, however late.
//! - **H4** An operator can *hand over* any record that is IN_PROGRESS. It gets a token that no caller
//!   was given, and a lease that has expired. So its holder is refused, and the next acquire takes it
//!   over and is told so. It cannot be resumed or extended, because that would hold it without H1.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::limits::MANUAL_SCOPES;

/// A deadline that never comes. It is the largest number that every reader of JSON keeps exact.
pub const NEVER_MS: u64 = (1 << 53) - 1;

/// What happens to an expired lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Steal {
    /// The next acquire takes it over.
    Auto,
    /// It stays until its holder or an operator ends it.
    Manual,
}

/// Sets the policy of a scope. PART OF THE LOG FORMAT, like the commands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPolicy {
    /// The scope.
    pub scope: String,
    /// Its policy from now on.
    pub steal: Steal,
}

/// The scopes whose policy is [`Steal::Manual`].
pub type ManualScopes = Arc<BTreeSet<String>>;

impl SetPolicy {
    /// False if there is no room for another scope.
    pub(crate) fn apply(&self, manual: &mut ManualScopes) -> bool {
        match self.steal {
            Steal::Manual if manual.len() >= MANUAL_SCOPES => return manual.contains(&self.scope),
            Steal::Manual => Arc::make_mut(manual).insert(self.scope.clone()),
            Steal::Auto => Arc::make_mut(manual).remove(&self.scope),
        };
        true
    }
}
