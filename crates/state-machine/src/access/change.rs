//! The changes of credentials. PART OF THE LOG FORMAT, like the commands.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::tombstones::Cause;
use super::{Access, Credential, CredentialId, Grants, Principal, Secret, Tables, Tombstones};
use crate::ClusterVersion;
use crate::invalid::{Invalid, in_length, in_range};
use crate::limits::{
    CREDENTIAL_MAX_MS, CREDENTIAL_NAME_CHARS, CREDENTIAL_SECRETS, CREDENTIALS, CREDENTIALS_BYTES,
    CREDENTIALS_OF_ADMINS, OVERLAP_MAX_MS,
};
use crate::time;

/// A change of one credential.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Creates a credential.
    Create(Box<NewCredential>),
    /// Ends a credential at once.
    Revoke(CredentialId),
    /// Gives a credential a new secret.
    Rotate {
        /// The credential, and its new secret.
        principal: Principal,
        /// How long the earlier secrets stay valid, in milliseconds. 0 ends them at once.
        overlap_ms: u64,
    },
}

/// A credential that is to be created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCredential {
    /// The credential's id and its secret.
    pub principal: Principal,
    /// The credential's display name. At most [`CREDENTIAL_NAME_CHARS`] characters.
    pub name: Box<str>,
    /// What the credential allows.
    pub grants: Grants,
    /// How long it is valid, in milliseconds. None if it never expires.
    pub expires_in_ms: Option<u64>,
    /// Whether to create it only if the cluster has no credential.
    pub only_first: bool,
}

/// The effect of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessDone {
    /// The credential was created.
    Created {
        /// The credential's deadline, in milliseconds of cluster time. None if it never expires.
        expires_ms: Option<u64>,
    },
    /// The credential is no longer valid.
    Revoked,
    /// The credential has a new secret.
    Rotated {
        /// Until when earlier secrets are valid, in milliseconds of cluster time. None if they no
        /// longer are.
        overlap_until_ms: Option<u64>,
    },
}

/// Why a change was refused. It has changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessRefused {
    /// There is no such credential, or it has expired.
    Absent,
    /// The id is in use, or the cluster has credentials and the change is for a cluster without.
    Exists,
    /// The credential is the last admin credential that never expires.
    LastAdmin,
    /// There are too many credentials, or too many secrets of this one.
    Full,
}

impl AccessChange {
    /// The first cluster version with credentials.
    pub const SINCE: ClusterVersion = ClusterVersion(3);

    /// Creates a credential. `expires_in_ms` is none for one that never expires.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on `name`, `grants` or `expires_in_ms`.
    pub fn create(
        principal: Principal,
        name: &str,
        grants: Grants,
        expires_in_ms: Option<u64>,
    ) -> Result<Self, Invalid> {
        let new = NewCredential {
            principal,
            name: name.into(),
            grants,
            expires_in_ms,
            only_first: false,
        };
        let create = Self::Create(Box::new(new));
        create.check()?;
        Ok(create)
    }

    /// Creates the first admin credential of a cluster. Refused if the cluster has credentials.
    #[must_use]
    pub fn first_admin(principal: Principal) -> Self {
        Self::Create(Box::new(NewCredential {
            principal,
            name: "first admin".into(),
            grants: Grants::admin(),
            expires_in_ms: None,
            only_first: true,
        }))
    }

    /// Gives the credential a new secret. The earlier ones stay valid for `overlap_ms`.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on `overlap_ms`.
    pub fn rotate(principal: Principal, overlap_ms: u64) -> Result<Self, Invalid> {
        let rotate = Self::Rotate { principal, overlap_ms };
        rotate.check()?;
        Ok(rotate)
    }

    /// The id of the credential.
    #[must_use]
    pub fn id(&self) -> CredentialId {
        match self {
            Self::Create(new) => new.principal.id,
            Self::Revoke(id) => *id,
            Self::Rotate { principal, .. } => principal.id,
        }
    }

    /// Checks all that the types do not.
    pub(crate) fn check(&self) -> Result<(), Invalid> {
        match self {
            Self::Create(new) => {
                in_length("name", &new.name, 0, CREDENTIAL_NAME_CHARS)?;
                if new.name.chars().any(char::is_control) {
                    return Err(Invalid::argument("name", "must not contain control characters"));
                }
                if let Some(expires_in_ms) = new.expires_in_ms {
                    in_range("expires_in_ms", expires_in_ms, 1, CREDENTIAL_MAX_MS)?;
                }
                new.grants.check()
            }
            Self::Revoke(_) => Ok(()),
            Self::Rotate { overlap_ms, .. } => {
                in_range("overlap_ms", *overlap_ms, 0, OVERLAP_MAX_MS).map(drop)
            }
        }
    }

    /// The size in an encoding, in bytes. Never too small.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Create(new) => 128 + new.name.len() + new.grants.size(),
            Self::Revoke(_) | Self::Rotate { .. } => 128,
        }
    }
}

impl Access {
    /// The table after a change, and the effect of the change.
    pub(crate) fn changed(
        &self,
        change: &AccessChange,
        clock_ms: u64,
        version: ClusterVersion,
    ) -> Result<(Self, AccessDone), AccessRefused> {
        let live = self.0.credentials.iter().filter(|(_, credential)| credential.is_live(clock_ms));
        let mut table: BTreeMap<_, _> = live.map(|(id, one)| (*id, Arc::clone(one))).collect();
        let old = table.get(&change.id()).cloned();
        let done = match change {
            AccessChange::Create(new) => create(&mut table, new, clock_ms)?,
            AccessChange::Revoke(id) => revoke(&mut table, *id)?,
            AccessChange::Rotate { principal, overlap_ms } => {
                let credential = table.get_mut(&principal.id).ok_or(AccessRefused::Absent)?;
                let credential = Arc::make_mut(credential);
                if version >= Tombstones::SINCE {
                    // A secret whose overlap has ended can be reinstated.
                    credential
                        .secrets
                        .retain(|it| it.hash != principal.hash || it.is_live(clock_ms));
                }
                credential.rotate(principal, *overlap_ms, clock_ms)?
            }
        };
        let mut tombstones = self.0.tombstones.clone();
        if version >= Tombstones::EXPIRED_SINCE {
            for expired in self.0.credentials.values().filter(|one| !one.is_live(clock_ms)) {
                tombstones.record(Some(expired), None, Cause::Expired);
            }
        }
        if version >= Tombstones::SINCE {
            let cause = match change {
                AccessChange::Revoke(_) => Cause::Revoked,
                AccessChange::Rotate { overlap_ms: 0, .. } => Cause::RotatedAtOnce,
                AccessChange::Rotate { .. } | AccessChange::Create(_) => Cause::Rotated,
            };
            tombstones.record(old.as_deref(), table.get(&change.id()).map(Arc::as_ref), cause);
        }
        Ok((Self(Tables { credentials: table, tombstones }), done))
    }

    /// The table without the credentials and the replaced secrets that have ended by `clock_ms`. For
    /// a restore, which sets the clock back.
    #[must_use]
    pub fn without_expired(&self, clock_ms: u64, version: ClusterVersion) -> Self {
        let Tables { mut credentials, mut tombstones } = self.0.clone();
        let cause =
            if version >= Tombstones::EXPIRED_SINCE { Cause::Expired } else { Cause::Revoked };
        credentials.retain(|_, one| {
            if !one.is_live(clock_ms) && version >= Tombstones::SINCE {
                tombstones.record(Some(one), None, cause);
            }
            Arc::make_mut(one).secrets.retain(|secret| secret.is_live(clock_ms));
            one.is_live(clock_ms)
        });
        Self(Tables { credentials, tombstones })
    }
}

type Table = BTreeMap<CredentialId, Arc<Credential>>;

fn create(
    table: &mut Table,
    new: &NewCredential,
    clock_ms: u64,
) -> Result<AccessDone, AccessRefused> {
    let NewCredential { principal, name, grants, expires_in_ms, only_first } = new;
    if let Some(old) = table.get(&principal.id) {
        let again = old.has_secret(principal);
        let done = AccessDone::Created { expires_ms: old.expires_ms };
        return if again { Ok(done) } else { Err(AccessRefused::Exists) };
    }
    if *only_first && !table.is_empty() {
        return Err(AccessRefused::Exists);
    }
    let expires_ms = expires_in_ms.map(|span_ms| time::after(clock_ms, span_ms));
    let credential = Credential {
        id: principal.id,
        name: name.clone(),
        grants: grants.clone(),
        created_ms: clock_ms,
        expires_ms,
        secrets: vec![Secret { hash: principal.hash, until_ms: None }],
    };
    let bytes = table.values().map(|one| one.size()).sum::<usize>() + credential.size();
    let more = if credential.is_lasting_admin() { CREDENTIALS_OF_ADMINS } else { 0 };
    if table.len() >= CREDENTIALS + more || bytes > CREDENTIALS_BYTES + 1024 * more {
        return Err(AccessRefused::Full);
    }
    table.insert(principal.id, Arc::new(credential));
    Ok(AccessDone::Created { expires_ms })
}

/// The rule for the last admin concerns credentials that never expire, because no change happens when
/// a deadline passes.
fn revoke(table: &mut Table, id: CredentialId) -> Result<AccessDone, AccessRefused> {
    let revoked = table.remove(&id).ok_or(AccessRefused::Absent)?;
    if revoked.is_lasting_admin() && !table.values().any(|one| one.is_lasting_admin()) {
        return Err(AccessRefused::LastAdmin);
    }
    Ok(AccessDone::Revoked)
}

impl Credential {
    fn rotate(
        &mut self,
        principal: &Principal,
        overlap_ms: u64,
        clock_ms: u64,
    ) -> Result<AccessDone, AccessRefused> {
        if !self.has_secret(principal) {
            let most_ms = time::after(clock_ms, overlap_ms);
            for secret in &mut self.secrets {
                secret.until_ms = Some(secret.until_ms.map_or(most_ms, |ms| ms.min(most_ms)));
            }
            self.secrets.retain(|secret| secret.is_live(clock_ms));
            if self.secrets.len() >= CREDENTIAL_SECRETS {
                return Err(AccessRefused::Full);
            }
            self.secrets.push(Secret { hash: principal.hash, until_ms: None });
        }
        let overlap_until_ms = self.secrets.iter().filter_map(|secret| secret.until_ms).max();
        Ok(AccessDone::Rotated { overlap_until_ms })
    }

    /// The size in an encoding, in bytes. Never too small.
    fn size(&self) -> usize {
        96 + self.name.len() + self.grants.size() + CREDENTIAL_SECRETS * 64
    }
}
