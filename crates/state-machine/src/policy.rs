//! The steal policy of a scope: whether a caller may take over an expired lease.
//!
//! - A record that is acquired in a *manual* scope gets the ttl [`NEVER_MS`]. So it is not
//!   purged while it is IN_PROGRESS, and the record itself says that no acquire may steal it.
//! - A change of the policy concerns later acquisitions only.
//! - Its holder can complete, release, abandon and extend it as always, however late.
//! - An operator can *hand over* any record that is IN_PROGRESS. It gets a token that no caller
//!   was given, and a lease that has expired. So its holder is refused, and the next acquire takes it
//!   over and is told so. It cannot be resumed or extended, because that would hold it without the
//!   manual ttl. In a manual scope it gets the ttl [`UNTIL_TAKEN_MS`], so that the next acquire is
//!   told however late it comes.
//! - A policy is that of one scope, or of all scopes with a prefix. The scope's own counts
//!   first, and then that of the longest prefix. `auto` is kept only while it is an exception to a
//!   manual prefix.

use std::collections::BTreeMap;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::access::ScopePattern;
use crate::limits::POLICIES;

/// A deadline that never comes. It is the largest number that every reader of JSON keeps exact.
pub const NEVER_MS: u64 = (1 << 53) - 1;
/// The ttl of a record that is handed over in a manual scope. It never comes either, but an
/// acquire may take the record over.
pub const UNTIL_TAKEN_MS: u64 = NEVER_MS - 1;

/// What happens to an expired lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Steal {
    /// The next acquire takes it over.
    Auto,
    /// The record stays until its holder or an operator ends it.
    Manual,
}

/// Sets a policy. PART OF THE LOG FORMAT, like the commands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPolicy {
    /// The scope, or the prefix.
    pub scope: String,
    /// The scope's policy from now on.
    pub steal: Steal,
}

/// All policies. This is a stored form: a change of its fields is a format change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Policies {
    scopes: BTreeMap<String, Steal>,
    prefixes: BTreeMap<String, Steal>,
}

impl Policies {
    /// The policies of cluster version 4, which stores a list of the manual scopes.
    #[must_use]
    pub fn of_manual_scopes(scopes: Vec<String>) -> Self {
        let scopes = scopes.into_iter().map(|scope| (scope, Steal::Manual)).collect();
        Self { scopes, prefixes: BTreeMap::new() }
    }

    /// Whether there is a prefix. If not, the manual scopes are all that there is.
    #[must_use]
    pub fn has_prefixes(&self) -> bool {
        !self.prefixes.is_empty()
    }

    /// The scopes that have this policy of their own, in order.
    #[must_use]
    pub fn scopes(&self, steal: Steal) -> Vec<&str> {
        with(&self.scopes, steal)
    }

    /// The prefixes that have this policy, in order.
    #[must_use]
    pub fn prefixes(&self, steal: Steal) -> Vec<&str> {
        with(&self.prefixes, steal)
    }

    /// Whether the policy that counts for this scope is [`Steal::Manual`].
    #[must_use]
    pub fn is_manual(&self, scope: &str) -> bool {
        self.scopes.get(scope).copied().unwrap_or_else(|| self.by_prefix(scope)) == Steal::Manual
    }

    /// The policy of the longest prefix of `text`.
    fn by_prefix(&self, mut text: &str) -> Steal {
        loop {
            let up_to = (Bound::Unbounded, Bound::Included(text));
            let Some((last, steal)) = self.prefixes.range::<str, _>(up_to).next_back() else {
                return Steal::Auto;
            };
            if text.starts_with(last) {
                return *steal;
            }
            // A prefix of `text` that sorts before `last` is also one of `last`.
            let shared = text.chars().zip(last.chars()).take_while(|(one, other)| one == other);
            text = text.split_at(shared.map(|(one, _)| one.len_utf8()).sum()).0;
        }
    }

    /// Sets a policy, as its command does. False if there is no room for another policy.
    pub fn set(&mut self, scopes: &ScopePattern, steal: Steal) -> bool {
        self.change(|new| match scopes {
            ScopePattern::Exact(scope) => new.scopes.insert(scope.clone(), steal),
            ScopePattern::Prefix(prefix) => new.prefixes.insert(prefix.clone(), steal),
        })
    }

    /// False if there is no room for another policy.
    pub(crate) fn set_scope(&mut self, policy: &SetPolicy) -> bool {
        self.change(|new| new.scopes.insert(policy.scope.clone(), policy.steal))
    }

    /// False if there is no room for another policy.
    pub(crate) fn set_prefix(&mut self, policy: &SetPolicy) -> bool {
        self.change(|new| new.prefixes.insert(policy.scope.clone(), policy.steal))
    }

    fn change(&mut self, set: impl FnOnce(&mut Self) -> Option<Steal>) -> bool {
        let mut all = self.clone();
        set(&mut all);
        let matters =
            |steal, above| steal == Steal::Manual || all.by_prefix(above) == Steal::Manual;
        let (mut scopes, mut prefixes) = (BTreeMap::new(), BTreeMap::new());
        for (scope, steal) in &all.scopes {
            scopes.extend(matters(*steal, scope).then(|| (scope.clone(), *steal)));
        }
        for (prefix, steal) in &all.prefixes {
            let mut shorter = prefix.chars();
            shorter.next_back();
            prefixes.extend(matters(*steal, shorter.as_str()).then(|| (prefix.clone(), *steal)));
        }
        let fits = scopes.len() + prefixes.len() <= POLICIES;
        if fits {
            *self = Self { scopes, prefixes };
        }
        fits
    }
}

fn with(policies: &BTreeMap<String, Steal>, wanted: Steal) -> Vec<&str> {
    policies.iter().filter(|(_, steal)| **steal == wanted).map(|(text, _)| text.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(scope: &str, steal: Steal) -> SetPolicy {
        SetPolicy { scope: scope.to_owned(), steal }
    }

    #[test]
    fn the_longest_prefix_counts_whatever_sorts_between() {
        let mut policies = Policies::default();
        for (prefix, steal) in [("é", Steal::Manual), ("éè", Steal::Auto), ("éèa", Steal::Manual)]
        {
            assert!(policies.set_prefix(&policy(prefix, steal)));
        }
        let manual =
            ["e", "é", "éa", "éè", "éèab", "éèb", "éé", "ê"].map(|it| policies.is_manual(it));
        assert_eq!(manual, [false, true, true, false, true, false, true, false]);
    }

    #[test]
    fn exceptions_count_against_the_limit_and_end_with_their_prefix() {
        let mut policies = Policies::default();
        assert!(policies.set_prefix(&policy("", Steal::Manual)));
        for n in 1..POLICIES {
            assert!(policies.set_scope(&policy(&n.to_string(), Steal::Auto)));
        }
        let full = policies.clone();
        assert!(!policies.set_scope(&policy("more", Steal::Auto)));
        assert!(!policies.set_prefix(&policy("more", Steal::Manual)));
        assert!(policies.set_scope(&policy("1", Steal::Auto)));
        assert_eq!(policies, full);
        assert!(policies.set_prefix(&policy("", Steal::Auto)));
        assert_eq!(policies, Policies::default());
    }
}
