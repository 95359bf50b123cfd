//! Quotas over HTTP: the body that sets one, the query that removes one, and how they are listed.

use serde::{Deserialize, Serialize};
use tenure_state_machine::Quotas;
use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::quota::{QuotaChange, QuotaLimits};

use crate::credentials::PatternBody;
use crate::json::Fields;
use crate::parameters;
use crate::refusal::Refusal;

/// `{scope | scope_prefix, records?, per_second?}`
///
/// # Errors
/// [`Refusal::InvalidArgument`].
pub fn set(body: &[u8]) -> Result<QuotaChange, Refusal> {
    let mut fields = Fields::read(body)?;
    let scope = read_pattern(&mut fields)?;
    let (records, per_second) = (fields.number("records")?, fields.number("per_second")?);
    fields.finish()?;
    // What is too large for the type is too large for the limit, too.
    let per_second = per_second.map(|per_second| u32::try_from(per_second).unwrap_or(u32::MAX));
    let change = QuotaChange::Set { scope, limits: QuotaLimits { records, per_second } };
    change.check()?;
    Ok(change)
}

/// `?scope=` or `?scope_prefix=` of the quota to remove.
///
/// # Errors
/// [`Refusal::InvalidArgument`] on the parameter.
pub fn remove<'a>(
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<QuotaChange, Refusal> {
    // The empty prefix is one, too.
    let [exact, prefix] = parameters::given(["scope", "scope_prefix"], pairs)?;
    let scope = pattern(exact, prefix);
    let change = scope.map_err(|(field, reason)| parameters::invalid(field, reason))?;
    let change = QuotaChange::Remove(change);
    change.check()?;
    Ok(change)
}

/// Takes `scope` or `scope_prefix`.
pub(crate) fn read_pattern(fields: &mut Fields<'_>) -> Result<ScopePattern, Refusal> {
    let (exact, prefix) = (fields.text("scope")?, fields.text("scope_prefix")?);
    let scope = pattern(exact.as_deref(), prefix.as_deref());
    scope.map_err(|(field, reason)| fields.refuse(field, reason))
}

fn pattern(
    exact: Option<&str>,
    prefix: Option<&str>,
) -> Result<ScopePattern, (&'static str, &'static str)> {
    match (exact, prefix) {
        (Some(scope), None) => Ok(ScopePattern::Exact(scope.to_owned())),
        (None, Some(prefix)) => Ok(ScopePattern::Prefix(prefix.to_owned())),
        (Some(_), Some(_)) => Err(("scope_prefix", "cannot be combined with scope")),
        (None, None) => Err(("scope", "is required unless scope_prefix is given")),
    }
}

/// A quota, and how much of it is used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedQuota {
    /// The scopes that share it.
    pub scope: ScopePattern,
    /// The quota's limits.
    pub limits: QuotaLimits,
    /// How many records there are, including expired ones that are not purged yet.
    pub used: u64,
    /// Whether the records that existed when the quota was set are still being counted.
    pub counting: bool,
}

impl ListedQuota {
    /// All quotas, sorted by scope. Prefixes come last.
    #[must_use]
    pub fn all(quotas: &Quotas) -> Vec<Self> {
        let listed = quotas.iter().map(|(quota, used)| Self {
            scope: quota.scope.clone(),
            limits: quota.limits,
            used,
            counting: quota.counting.is_some(),
        });
        listed.collect()
    }
}

/// The JSON form of a quota in a listing.
#[derive(Debug, Serialize)]
pub(crate) struct QuotaLine<'a> {
    #[serde(flatten)]
    scope: PatternBody<'a>,
    records: Option<u64>,
    per_second: Option<u32>,
    used: u64,
    counting: bool,
}

impl<'a> From<&'a ListedQuota> for QuotaLine<'a> {
    fn from(quota: &'a ListedQuota) -> Self {
        let QuotaLimits { records, per_second } = quota.limits;
        let (scope, used, counting) = ((&quota.scope).into(), quota.used, quota.counting);
        Self { scope, records, per_second, used, counting }
    }
}
