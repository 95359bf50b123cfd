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
//!   first, and then that of the longest prefix.
//! - From cluster version 11, a manual scope `NAME` also covers the scopes `NAME.HASH` of that
//!   service's principals, unless the prefix `NAME.` is `auto`.
//! - `auto` is kept only while it is an exception to a manual policy.

use std::collections::BTreeMap;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::access::ScopePattern;
use crate::limits::POLICIES;
use crate::name::{HASH_CHARS, check_scope, service_of};
use crate::version::ClusterVersion;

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
    /// The first cluster version in which a manual name covers the scopes of that service.
    pub const SERVICES_SINCE: ClusterVersion = ClusterVersion(11);

    /// The policies of cluster version 4, which stores a list of the manual scopes.
    #[must_use]
    pub fn of_manual_scopes(scopes: Vec<String>) -> Self {
        let scopes = scopes.into_iter().map(|scope| (scope, Steal::Manual)).collect();
        Self { scopes, prefixes: BTreeMap::new() }
    }

    /// Whether the manual scopes are all that there is, so that the form of version 4 suffices.
    #[must_use]
    pub fn are_only_manual_scopes(&self) -> bool {
        self.prefixes.is_empty() && self.scopes.values().all(|steal| *steal == Steal::Manual)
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
    pub fn is_manual(&self, scope: &str, version: ClusterVersion) -> bool {
        match self.scopes.get(scope) {
            Some(own) => *own == Steal::Manual,
            None => self.inherits_manual(scope, version),
        }
    }

    /// The manual names whose services become manual at [`Policies::SERVICES_SINCE`].
    #[must_use]
    pub fn widened_names(&self) -> Vec<&str> {
        let mut names = self.scopes(Steal::Manual);
        names.retain(|name| {
            let scope = format!("{name}.{}", "0".repeat(HASH_CHARS));
            check_scope(&scope).is_ok()
                && self.inherits_manual(&scope, Self::SERVICES_SINCE)
                && self.by_prefix(&format!("{name}.")) == Steal::Auto
        });
        names
    }

    /// Whether a scope would be manual without a policy of its own.
    fn inherits_manual(&self, scope: &str, version: ClusterVersion) -> bool {
        let is_covered = |service| {
            self.is_manual_service(service, version)
                && self.prefixes.get(&format!("{service}.")) != Some(&Steal::Auto)
        };
        self.by_prefix(scope) == Steal::Manual
            || (!self.scopes.is_empty() && service_of(scope).is_some_and(is_covered))
    }

    fn is_manual_service(&self, service: &str, version: ClusterVersion) -> bool {
        version >= Self::SERVICES_SINCE && self.scopes.get(service) == Some(&Steal::Manual)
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
    pub fn set(&mut self, scopes: ScopePattern, steal: Steal, version: ClusterVersion) -> bool {
        let mut all = self.clone();
        match scopes {
            ScopePattern::Exact(scope) => all.scopes.insert(scope, steal),
            ScopePattern::Prefix(prefix) => all.prefixes.insert(prefix, steal),
        };
        let (mut scopes, mut prefixes) = (all.scopes.clone(), all.prefixes.clone());
        scopes
            .retain(|scope, steal| *steal == Steal::Manual || all.inherits_manual(scope, version));
        prefixes.retain(|prefix, steal| {
            let mut shorter = prefix.chars();
            shorter.next_back();
            *steal == Steal::Manual
                || all.by_prefix(shorter.as_str()) == Steal::Manual
                || prefix.strip_suffix('.').is_some_and(|it| all.is_manual_service(it, version))
        });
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

    const NEWEST: ClusterVersion = ClusterVersion::NEWEST;

    /// A text that ends with `*` is a prefix.
    fn set(policies: &mut Policies, text: &str, steal: Steal) -> bool {
        let scopes = match text.strip_suffix('*') {
            Some(prefix) => ScopePattern::Prefix(prefix.to_owned()),
            None => ScopePattern::Exact(text.to_owned()),
        };
        policies.set(scopes, steal, NEWEST)
    }

    fn principal(service: &str, digit: &str) -> String {
        format!("{service}.{}", digit.repeat(HASH_CHARS))
    }

    #[test]
    fn a_manual_name_covers_its_service_and_nothing_else_from_version_11() {
        let mut policies = Policies::default();
        set(&mut policies, "shop", Steal::Manual);
        assert!(policies.is_manual(&principal("shop", "a"), NEWEST));
        assert!(!policies.is_manual(&principal("shop", "a"), ClusterVersion(10)));
        for other in ["shop.eu", &principal("shop", "g"), &principal("shop.eu", "a"), "shopping"] {
            assert!(!policies.is_manual(other, NEWEST), "{other}");
        }
        assert!(policies.prefixes.is_empty());
    }

    #[test]
    fn exceptions_to_a_manual_name_are_kept_and_end_with_it() {
        let [ada, bob] = ["a", "b"].map(|digit| principal("shop", digit));
        for (exception, manual) in [(&*ada, [true, false, true]), ("shop.*", [true, false, false])]
        {
            let mut policies = Policies::default();
            set(&mut policies, "shop", Steal::Manual);
            set(&mut policies, exception, Steal::Auto);
            set(&mut policies, "other", Steal::Manual);
            assert_eq!(["shop", &ada, &bob].map(|it| policies.is_manual(it, NEWEST)), manual);
            assert!(!policies.are_only_manual_scopes());
            set(&mut policies, "shop", Steal::Auto);
            assert_eq!(policies, Policies::of_manual_scopes(vec!["other".to_owned()]));
        }
    }

    #[test]
    fn auto_on_a_name_covers_only_that_scope() {
        let mut policies = Policies::default();
        for (text, steal) in [("sh*", Steal::Manual), ("shop", Steal::Auto)] {
            set(&mut policies, text, steal);
        }
        assert!(policies.is_manual(&principal("shop", "a"), NEWEST));
    }

    #[test]
    fn a_name_is_widened_unless_a_prefix_already_decides() {
        let mut policies = Policies::default();
        for text in ["shop", "mail", "mail.*", "cron"] {
            set(&mut policies, text, Steal::Manual);
        }
        set(&mut policies, "cron.*", Steal::Auto);
        assert_eq!(policies.widened_names(), ["shop"]);
    }

    #[test]
    fn the_longest_prefix_counts_whatever_sorts_between() {
        let mut policies = Policies::default();
        for (prefix, steal) in [("é", Steal::Manual), ("éè", Steal::Auto), ("éèa", Steal::Manual)]
        {
            assert!(set(&mut policies, &format!("{prefix}*"), steal));
        }
        let manual = ["e", "é", "éa", "éè", "éèab", "éèb", "éé", "ê"]
            .map(|it| policies.is_manual(it, NEWEST));
        assert_eq!(manual, [false, true, true, false, true, false, true, false]);
    }

    #[test]
    fn exceptions_count_against_the_limit_and_end_with_their_prefix() {
        let mut policies = Policies::default();
        assert!(set(&mut policies, "*", Steal::Manual));
        for n in 1..POLICIES {
            assert!(set(&mut policies, &n.to_string(), Steal::Auto));
        }
        let full = policies.clone();
        assert!(!set(&mut policies, "more", Steal::Auto));
        assert!(!set(&mut policies, "more*", Steal::Manual));
        assert!(set(&mut policies, "1", Steal::Auto));
        assert_eq!(policies, full);
        assert!(set(&mut policies, "*", Steal::Auto));
        assert_eq!(policies, Policies::default());
    }
}
