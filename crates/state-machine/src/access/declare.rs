//! Finds the change that brings a credential to a declared state.

use std::collections::BTreeSet;

use super::tombstones::Cause;
use super::{Access, AccessChange, Credential, Grants, Principal, ScopePattern, Verb};
use crate::ClusterVersion;
use crate::invalid::Invalid;
use crate::limits::CREDENTIAL_SECRETS;

impl Access {
    /// The change after which the credential has these grants, and the secret of `principal` is its
    /// newest. None if that is already so. `name` is used only by a creation, and `overlap_ms` only by
    /// a rotation.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on `reinstate` if the secret has ended and has a tombstone.
    /// Otherwise those of [`Access::reinstate`].
    pub fn declare(
        &self,
        principal: Principal,
        name: &str,
        grants: &Grants,
        overlap_ms: u64,
        clock_ms: u64,
    ) -> Result<Option<AccessChange>, Invalid> {
        let how = match self.ended_by(&principal, clock_ms) {
            None => return self.reinstate(principal, name, grants, overlap_ms, clock_ms),
            Some(Cause::Revoked) => "was revoked",
            Some(Cause::Rotated | Cause::RotatedAtOnce) => "was replaced by a rotation",
            Some(Cause::Expired) => "has expired",
        };
        Err(Invalid::argument("reinstate", format!("is required, because this secret {how}")))
    }

    /// Whether this secret has expired, was revoked, or was rotated without an overlap, as after a leak.
    #[must_use]
    pub fn is_withdrawn(&self, principal: &Principal, clock_ms: u64) -> bool {
        self.ended_by(principal, clock_ms).is_some_and(|cause| cause != Cause::Rotated)
    }

    fn ended_by(&self, principal: &Principal, clock_ms: u64) -> Option<Cause> {
        // An expired credential gets its tombstones only at the next change.
        let stored = self.0.credentials.get(&principal.id);
        if stored.is_some_and(|one| !one.is_live(clock_ms) && one.has_newest_secret(principal)) {
            return Some(Cause::Expired);
        }
        let has_ended = self.grants(Some(principal), clock_ms).is_none();
        self.0.tombstones.cause(principal).filter(|_| has_ended)
    }

    /// As [`Access::declare`], but also for a secret that has ended.
    ///
    /// # Errors
    /// [`Invalid::Argument`] if no change can do it, or if the table would refuse the change.
    pub fn reinstate(
        &self,
        principal: Principal,
        name: &str,
        grants: &Grants,
        overlap_ms: u64,
        clock_ms: u64,
    ) -> Result<Option<AccessChange>, Invalid> {
        let create = AccessChange::create(principal, name, grants.clone(), None)?;
        let rotate = AccessChange::rotate(principal, overlap_ms)?;
        let check =
            |change| self.changed(&change, clock_ms, ClusterVersion::NEWEST).map(|_| Some(change));
        let Some(existing) =
            self.0.credentials.get(&principal.id).filter(|one| one.is_live(clock_ms))
        else {
            let full =
                |_| Invalid::argument("id", "cannot be added: there are too many credentials");
            return check(create).map_err(full);
        };
        if !existing.grants.is_equivalent(grants) {
            let reason =
                "cannot change: declare the new role under a new id, and revoke the old one";
            return Err(Invalid::argument("role", reason));
        }
        if existing.has_newest_secret(&principal) {
            return Ok(None);
        }
        // A rotation to a known secret changes nothing, so that secret would still end.
        if existing.has_secret(&principal) && self.ended_by(&principal, clock_ms).is_none() {
            let reason = "is an earlier secret, which a rotation has replaced: use the current \
                          secret, or generate a new one";
            return Err(Invalid::argument("secret_sha256", reason));
        }
        check(rotate).map_err(|_| {
            let reason = format!(
                "cannot be added while {CREDENTIAL_SECRETS} secrets are still valid: wait for an \
                 overlap to end, or rotate without an overlap"
            );
            Invalid::argument("secret_sha256", reason)
        })
    }
}

impl Credential {
    fn has_newest_secret(&self, principal: &Principal) -> bool {
        self.secrets.last().is_some_and(|secret| secret.hash == principal.hash)
    }
}

impl Grants {
    /// Whether both have the same verbs on the same scopes, in any order.
    fn is_equivalent(&self, other: &Self) -> bool {
        self.cluster == other.cluster && self.scope_verbs() == other.scope_verbs()
    }

    fn scope_verbs(&self) -> BTreeSet<(&ScopePattern, &Verb)> {
        let grants = self.scopes.iter();
        grants.flat_map(|grant| grant.verbs.iter().map(|verb| (&grant.scope, verb))).collect()
    }
}
