//! Checks the entries of a file against each other, for scopes that match less or more than intended.

use std::collections::BTreeSet;

use tenure_state_machine::access::ScopePattern::{self, Exact, Prefix};

use super::file::Declared;

/// The scopes that one entry names.
struct Use<'a> {
    /// "the quota", "the policy", or the role of a credential.
    owner: String,
    scopes: &'a ScopePattern,
}

impl Use<'_> {
    fn text(&self) -> &str {
        let (Exact(text) | Prefix(text)) = self.scopes;
        text
    }

    /// What follows `start` in a prefix. None for an exact scope.
    fn prefix_after(&self, start: &str) -> Option<&str> {
        self.text().strip_prefix(start).filter(|_| matches!(self.scopes, Prefix(_)))
    }
}

pub(super) fn warnings(declared: &Declared) -> BTreeSet<String> {
    let quotas = declared.quotas.keys().map(|scopes| Use { owner: "the quota".into(), scopes });
    let policies =
        declared.policies.keys().map(|scopes| Use { owner: "the policy".into(), scopes });
    let mut all: Vec<_> = quotas.chain(policies).collect();
    let limits = all.len();
    for (id, credential) in &declared.credentials {
        for grant in &credential.grants.scopes {
            all.push(Use { owner: format!("the role of credential {id}"), scopes: &grant.scope });
        }
    }
    let narrow = all.iter().take(limits).filter_map(|one| too_narrow(one, &all));
    narrow.chain(all.iter().filter_map(|one| too_wide(one, &all))).collect()
}

/// An exact scope whose name the file also uses as a prefix, or which ends like one.
fn too_narrow(one: &Use<'_>, all: &[Use<'_>]) -> Option<String> {
    let Use { owner, scopes: Exact(scope) } = one else { return None };
    let is_covered = |rest: &str| {
        let siblings = all.iter().filter(|other| other.owner == *owner);
        siblings.filter_map(|other| other.prefix_after(scope)).any(|own| rest.starts_with(own))
    };
    let rest = all
        .iter()
        .filter_map(|other| other.prefix_after(scope))
        .filter(|rest| !rest.contains(char::is_alphanumeric))
        .chain(scope.ends_with(['/', '.']).then_some(""))
        .find(|rest| !is_covered(rest))?;
    Some(format!(
        "{owner} on {scope} covers only that exact scope. To cover {scope}{rest}*, add an entry for it"
    ))
}

/// A prefix that ends in the middle of a word of another entry.
fn too_wide(one: &Use<'_>, all: &[Use<'_>]) -> Option<String> {
    let Use { owner, scopes: Prefix(prefix) } = one else { return None };
    if !prefix.ends_with(char::is_alphanumeric) {
        return None;
    }
    let other = all.iter().find(|other| {
        other
            .text()
            .strip_prefix(prefix)
            .is_some_and(|rest| rest.starts_with(char::is_alphanumeric))
    })?;
    Some(format!(
        "{owner} on {prefix}* also covers {}. End the prefix with a separator, as in {prefix}/*",
        other.scopes
    ))
}
