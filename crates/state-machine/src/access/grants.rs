//! What a credential allows, and what a request needs.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::invalid::{Invalid, in_length};
use crate::limits::{CREDENTIAL_GRANTS, SCOPE_CHARS};
use crate::name::check_scope;

/// What a credential allows on the records of a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verb {
    /// Acquire, complete, release, extend and wait, and read single records.
    Run,
    /// Read single records with their payloads.
    Read,
    /// List records, without their payloads.
    List,
    /// Erase records.
    Erase,
}

/// What a credential allows on the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterVerb {
    /// See the status and the metrics.
    Observe,
    /// Change members, transfer leadership, take snapshots, purge. Implies observe.
    Operate,
    /// Everything, credentials and backups included.
    Admin,
}

/// What a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'a> {
    /// A verb on a scope.
    Scope(&'a str, Verb),
    /// A verb on the cluster.
    Cluster(ClusterVerb),
}

/// The scopes of a grant or of a quota.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScopePattern {
    /// One scope.
    Exact(String),
    /// All scopes that begin with this text. The empty text means all scopes.
    Prefix(String),
}

/// Some verbs on some scopes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScopeGrant {
    /// The scopes.
    pub scope: ScopePattern,
    /// The verbs.
    pub verbs: BTreeSet<Verb>,
}

/// Everything that a credential allows.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Grants {
    /// What the credential allows on records. At most [`CREDENTIAL_GRANTS`].
    pub scopes: Vec<ScopeGrant>,
    /// What the credential allows on the cluster.
    pub cluster: BTreeSet<ClusterVerb>,
}

/// The roles that take a list of scopes, and their verbs on those scopes.
const SCOPED_ROLES: [(&str, &[Verb]); 3] = [
    ("worker:", &[Verb::Run]),
    ("reader:", &[Verb::Read, Verb::List]),
    ("team:", &[Verb::Run, Verb::Read, Verb::List, Verb::Erase]),
];

impl Need<'_> {
    /// The name of the verb.
    #[must_use]
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Scope(_, Verb::Run) => "run",
            Self::Scope(_, Verb::Read) => "read",
            Self::Scope(_, Verb::List) => "list",
            Self::Scope(_, Verb::Erase) => "erase",
            Self::Cluster(ClusterVerb::Observe) => "observe",
            Self::Cluster(ClusterVerb::Operate) => "operate",
            Self::Cluster(ClusterVerb::Admin) => "admin",
        }
    }
}

impl Grants {
    /// The grants of the role `admin`: everything.
    #[must_use]
    pub fn admin() -> Self {
        Self { scopes: Vec::new(), cluster: BTreeSet::from([ClusterVerb::Admin]) }
    }

    /// The grants of a role: `worker:SCOPE`, `reader:SCOPE`, `team:SCOPE`, `reader`, `operator`,
    /// `admin` or `monitoring`. `SCOPE` is a comma-separated list, in which a final `*` marks a
    /// prefix. A role with scopes has no cluster verb.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on `role`.
    pub fn of_role(role: &str) -> Result<Self, Invalid> {
        let everywhere = |verbs| vec![ScopeGrant::new(ScopePattern::Prefix(String::new()), verbs)];
        let with = |scopes, verb| Self { scopes, cluster: BTreeSet::from([verb]) };
        match role.trim() {
            "reader" => Ok(with(everywhere(&[Verb::Read, Verb::List]), ClusterVerb::Observe)),
            "operator" => Ok(with(everywhere(&[Verb::List, Verb::Erase]), ClusterVerb::Operate)),
            "admin" => Ok(Self::admin()),
            "monitoring" => Ok(with(Vec::new(), ClusterVerb::Observe)),
            role => Self::of_scoped_role(role),
        }
    }

    fn of_scoped_role(role: &str) -> Result<Self, Invalid> {
        let unknown = || {
            let roles =
                "worker:SCOPE, reader:SCOPE, team:SCOPE, reader, operator, admin or monitoring";
            Invalid::argument("role", format!("must be {roles}"))
        };
        let (name, verbs) = SCOPED_ROLES
            .into_iter()
            .find(|(name, _)| role.starts_with(name))
            .ok_or_else(unknown)?;
        let listed = role.strip_prefix(name).unwrap_or_default();
        let mut scopes = Vec::new();
        for item in listed.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let item = item.strip_prefix(name).unwrap_or(item);
            if SCOPED_ROLES.iter().any(|(other, _)| item.starts_with(other)) {
                return Err(Invalid::argument(
                    "role",
                    "must be one role: to mix verbs, use grants",
                ));
            }
            check_scope(item).map_err(|_| unknown())?;
            let pattern = match item.split_once('*') {
                None => ScopePattern::Exact(item.to_owned()),
                Some((prefix, "")) => ScopePattern::Prefix(prefix.to_owned()),
                Some(_) => {
                    let reason = "may have a * only at the end of a scope";
                    return Err(Invalid::argument("role", reason));
                }
            };
            // Not only in `check`, because a body can list millions.
            if scopes.len() == CREDENTIAL_GRANTS {
                let reason = format!("must have at most {CREDENTIAL_GRANTS} scopes");
                return Err(Invalid::argument("role", reason));
            }
            scopes.push(ScopeGrant::new(pattern, verbs));
        }
        if scopes.is_empty() {
            return Err(unknown());
        }
        Ok(Self { scopes, cluster: BTreeSet::new() })
    }

    /// Whether the grants allow settling the leases of a scope. A credential with `run`, `list` and
    /// `erase` could already erase such a lease and store a result of its own.
    #[must_use]
    pub fn allow_settling(&self, scope: &str) -> bool {
        let has = |verb| self.allow(&Need::Scope(scope, verb));
        self.allow(&Need::Cluster(ClusterVerb::Operate))
            || [Verb::Run, Verb::List, Verb::Erase].into_iter().all(has)
    }

    /// The granted patterns to which a listing of `wanted` is limited. None if the grants allow
    /// listing all of `wanted`, and empty if they allow none of it.
    #[must_use]
    pub fn listing_limits(&self, wanted: &[ScopePattern]) -> Option<Vec<&ScopePattern>> {
        let lists = self.scopes.iter().filter(|grant| grant.allows(Verb::List));
        let granted = lists.map(|grant| &grant.scope);
        let is_covered = |wanted| granted.clone().any(|granted| granted.covers(wanted));
        if self.cluster.contains(&ClusterVerb::Admin) || wanted.iter().all(is_covered) {
            return None;
        }
        let overlaps = |granted: &&ScopePattern| {
            wanted.iter().any(|wanted| granted.covers(wanted) || wanted.covers(granted))
        };
        Some(granted.filter(overlaps).collect())
    }

    /// Whether the grants allow listing at least one scope of `wanted`.
    #[must_use]
    pub fn allow_listing_some(&self, wanted: &[ScopePattern]) -> bool {
        self.listing_limits(wanted).is_none_or(|limits| !limits.is_empty())
    }

    /// Whether the grants allow this.
    #[must_use]
    pub fn allow(&self, need: &Need<'_>) -> bool {
        let has = |verb| self.cluster.contains(&verb);
        has(ClusterVerb::Admin)
            || match need {
                Need::Scope(_, Verb::Erase) if has(ClusterVerb::Operate) => true,
                Need::Scope(scope, verb) => {
                    self.scopes.iter().any(|grant| grant.scope.has(scope) && grant.allows(*verb))
                }
                Need::Cluster(ClusterVerb::Observe) => {
                    has(ClusterVerb::Observe) || has(ClusterVerb::Operate)
                }
                Need::Cluster(verb) => has(*verb),
            }
    }

    /// Checks the limits, and that there is at least one verb in all.
    pub(super) fn check(&self) -> Result<(), Invalid> {
        if self.scopes.len() > CREDENTIAL_GRANTS {
            let reason = format!("must have at most {CREDENTIAL_GRANTS} scopes");
            return Err(Invalid::argument("grants", reason));
        }
        if self.scopes.is_empty() && self.cluster.is_empty() {
            return Err(Invalid::argument("grants", "must allow something"));
        }
        self.scopes.iter().try_for_each(ScopeGrant::check)
    }

    /// The size in an encoding, in bytes. Never too small.
    pub(super) fn size(&self) -> usize {
        64 + self.scopes.iter().map(|grant| 64 + grant.scope.text().len()).sum::<usize>()
    }
}

impl ScopeGrant {
    fn new(scope: ScopePattern, verbs: &[Verb]) -> Self {
        Self { scope, verbs: verbs.iter().copied().collect() }
    }

    fn allows(&self, verb: Verb) -> bool {
        // A worker could read the record by acquiring it.
        self.verbs.contains(&verb) || (verb == Verb::Read && self.verbs.contains(&Verb::Run))
    }

    fn check(&self) -> Result<(), Invalid> {
        let invalid = |reason: String| Err(Invalid::argument("grants", reason));
        if self.verbs.is_empty() {
            return invalid("each scope must have a verb".to_owned());
        }
        match &self.scope {
            ScopePattern::Exact(scope) if check_scope(scope).is_err() => {
                invalid("each scope must be a valid one".to_owned())
            }
            ScopePattern::Prefix(prefix) if prefix.chars().count() > SCOPE_CHARS => {
                invalid(format!("a prefix must have at most {SCOPE_CHARS} characters"))
            }
            ScopePattern::Exact(_) | ScopePattern::Prefix(_) => self.scope.check_new(),
        }
    }
}

impl fmt::Display for ScopePattern {
    /// A scope as it is, and a prefix with a star.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(scope) => f.write_str(scope),
            Self::Prefix(prefix) => write!(f, "{prefix}*"),
        }
    }
}

impl ScopePattern {
    /// Checks the scope or the prefix.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on `scope` or `scope_prefix`.
    pub fn check(&self) -> Result<(), Invalid> {
        match self {
            Self::Exact(scope) => check_scope(scope),
            Self::Prefix(prefix) => in_length("scope_prefix", prefix, 0, SCOPE_CHARS),
        }
    }

    /// As [`ScopePattern::check`], for a new entry. One that is stored with control characters, which no
    /// scope has, can still be removed.
    pub(crate) fn check_new(&self) -> Result<(), Invalid> {
        self.check()?;
        if self.text().contains(char::is_control) {
            return Err(Invalid::argument("scope_prefix", "must not contain control characters"));
        }
        Ok(())
    }

    /// Whether the pattern includes a scope.
    #[must_use]
    pub fn has(&self, scope: &str) -> bool {
        match self {
            Self::Exact(exact) => scope == exact,
            Self::Prefix(prefix) => scope.starts_with(prefix),
        }
    }

    /// Whether the pattern includes all scopes of `other`.
    fn covers(&self, other: &Self) -> bool {
        self.has(other.text()) && !matches!((self, other), (Self::Exact(_), Self::Prefix(_)))
    }

    fn text(&self) -> &str {
        match self {
            Self::Exact(text) | Self::Prefix(text) => text,
        }
    }
}
