//! Credentials: who may use the cluster, and for what.
//!
//! A *credential* is a public id and 256 random bits, the *secret*. Its text is
//! `tnr_<id>_<secret>`. The cluster stores the SHA-256 of the secret and never the secret itself.
//! So neither a node's disk nor a backup is enough to log in.
//!
//! [`Access`] is the table of all credentials. It is part of the replicated state, and only
//! [`AccessChange`]s in the log change it. Whether a caller may do something is decided by
//! [`Access::grants`] and [`Grants::allow`], from the applied table.
//!
//! - Everything is denied that no grant allows.
//! - A credential whose deadline has passed on the cluster clock is absent, for logins and
//!   for every change. The next change removes it from the table.
//! - A rotation gives a credential a new secret. All earlier ones end after the overlap at
//!   the latest.
//! - Once there is an admin credential that never expires, there always is one.
//!   Some places of the table are for such credentials alone, so one can always be made.
//! - A refused change changes nothing.
//! - Sending the same creation or rotation again changes nothing and is no error.
//! - From cluster version 9, a revocation or a rotation leaves a tombstone for each secret that
//!   it ends, and [`Access::declare`] refuses such a secret. From version 11, so does an expiry.
//!   Tombstones are not credentials. Over their limit, those of expiries and of rotations with an
//!   overlap are evicted first, and then the oldest.

mod change;
mod declare;
mod grants;
mod principal;
mod tombstones;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::ser::Serializer;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use crate::invalid::Invalid;
use crate::time;

pub use change::{AccessChange, AccessDone, AccessRefused, NewCredential};
pub use grants::{ClusterVerb, Grants, Need, ScopeGrant, ScopePattern, Verb};
pub use principal::{CredentialId, CredentialText, Principal};
pub use tombstones::Tombstones;

/// All credentials, by id, and the tombstones. Its encoding has only the credentials.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(try_from = "Vec<Arc<Credential>>")]
pub struct Access(Tables);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Tables {
    credentials: BTreeMap<CredentialId, Arc<Credential>>,
    tombstones: Tombstones,
}

/// What the cluster knows about a credential. All times are milliseconds of cluster time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The credential's public id.
    pub id: CredentialId,
    /// The credential's display name. May be empty.
    pub name: Box<str>,
    /// What the credential allows.
    pub grants: Grants,
    /// When the credential was created.
    pub created_ms: u64,
    /// The credential's deadline. None if it never expires.
    pub expires_ms: Option<u64>,
    /// The valid secrets, oldest first.
    secrets: Vec<Secret>,
}

/// The hash of a secret, and how long it is valid.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Secret {
    #[serde(with = "serde_bytes")]
    hash: [u8; 32],
    /// None for the newest secret.
    until_ms: Option<u64>,
}

impl Access {
    /// Whether there are no credentials.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.credentials.is_empty()
    }

    /// The tombstones, which are stored separately.
    #[must_use]
    pub fn tombstones(&self) -> &Tombstones {
        &self.0.tombstones
    }

    /// Adds the stored tombstones to decoded credentials.
    #[must_use]
    pub fn with_tombstones(self, tombstones: Tombstones) -> Self {
        Self(Tables { tombstones, ..self.0 })
    }

    /// The credentials that have not expired, sorted by id.
    pub fn credentials(&self, clock_ms: u64) -> impl Iterator<Item = &Credential> {
        self.0
            .credentials
            .values()
            .map(|credential| &**credential)
            .filter(move |one| one.is_live(clock_ms))
    }

    /// The grants of a caller. None if it has no credential, or one that is not valid: unknown,
    /// expired, revoked, or with another secret.
    ///
    /// The time that this takes does not depend on how much of a wrong secret is right. For an
    /// unknown id it is as long as for a known one.
    #[must_use]
    pub fn grants(&self, principal: Option<&Principal>, clock_ms: u64) -> Option<&Grants> {
        let principal = principal?;
        let credential = self.0.credentials.get(&principal.id);
        let unknown = [Secret { hash: [0; 32], until_ms: Some(0) }];
        let secrets = credential.map_or(&unknown[..], |credential| &credential.secrets);
        let mut is_valid = false;
        for secret in secrets {
            let is_same = bool::from(secret.hash.ct_eq(&principal.hash));
            is_valid |= is_same & secret.is_live(clock_ms);
        }
        credential
            .filter(|credential| is_valid && credential.is_live(clock_ms))
            .map(|credential| &credential.grants)
    }
}

impl Credential {
    fn is_live(&self, clock_ms: u64) -> bool {
        self.expires_ms.is_none_or(|expires_ms| !time::has_passed(expires_ms, clock_ms))
    }

    /// Whether the credential grants admin and never expires.
    fn is_lasting_admin(&self) -> bool {
        self.expires_ms.is_none() && self.grants.cluster.contains(&ClusterVerb::Admin)
    }

    fn has_secret(&self, principal: &Principal) -> bool {
        self.secrets.iter().any(|secret| secret.hash == principal.hash)
    }
}

impl Secret {
    fn is_live(&self, clock_ms: u64) -> bool {
        self.until_ms.is_none_or(|until_ms| !time::has_passed(until_ms, clock_ms))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret(.., until {:?})", self.until_ms)
    }
}

impl Serialize for Access {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.credentials.values())
    }
}

impl TryFrom<Vec<Arc<Credential>>> for Access {
    type Error = Invalid;

    /// Equal tables have equal bytes, so only one order is valid.
    fn try_from(credentials: Vec<Arc<Credential>>) -> Result<Self, Invalid> {
        if !credentials.is_sorted_by(|one, next| one.id < next.id) {
            return Err(Invalid::argument("credentials", "are repeated or out of order"));
        }
        let credentials = credentials.into_iter().map(|one| (one.id, one)).collect();
        Ok(Self(Tables { credentials, tombstones: Tombstones::default() }))
    }
}
