//! Finds a key in all scopes with a prefix. The cost depends on the number of scopes, and not of
//! records: one seek finds the next scope, and a lookup says whether it has the key.

use std::io;
use std::time::Duration;

use tenure_api::find::{Find, is_principal_scope};
use tenure_api::{Refusal, Response, View};
use tenure_state_machine::access::{Grants, Need, ScopePattern, Verb};
use tenure_state_machine::{Name, visible};
use tenure_storage::StateStore;
use tokio::time::Instant;

use crate::leader::read_at;
use crate::router::stale::next_listed;

/// A page ends after this many scopes, this much time, or this many records or bytes of them.
const PAGE_SCOPES: u32 = 20_000;
const PAGE_TIME: Duration = Duration::from_millis(500);
const PAGE_RECORDS: usize = 100;
const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// Refuses a caller that may list none of the scopes. An empty result would read as "it never ran".
pub(crate) fn check(grants: Option<&Grants>, scopes: &[ScopePattern]) -> Result<(), Refusal> {
    if grants.is_none_or(|grants| grants.allow_listing_some(scopes)) {
        return Ok(());
    }
    Err(Refusal::PermissionDenied { verb: Need::Scope("", Verb::List).verb().to_owned() })
}

/// The scopes that a search covers.
fn scopes(find: &Find) -> [ScopePattern; 1] {
    let prefix = find.scope_prefix.clone();
    [if is_principal_scope(&prefix) {
        ScopePattern::Exact(prefix)
    } else {
        ScopePattern::Prefix(prefix)
    }]
}

/// One page. Neither its records, its count nor its token tell of a scope that the grants hide. Blocks.
pub(crate) fn page(
    state: &StateStore,
    find: &Find,
    grants: Option<&Grants>,
) -> io::Result<Response> {
    let (applied, prefix) = (state.applied(), find.scope_prefix.as_str());
    let (names, until) = (state.names()?, Instant::now() + PAGE_TIME);
    let (mut records, mut next, mut scopes, mut bytes) = (Vec::new(), None, 0, 0);
    let mut from = find.after.as_ref().map_or_else(Vec::new, |name| end_of(name.scope()));
    while let Some(first) = names.seek(&from)? {
        let scope = first.scope();
        if !scope.starts_with(prefix) {
            from = next_with(prefix, scope);
            continue;
        }
        if let Some(grants) = grants.filter(|it| !it.allow(&Need::Scope(scope, Verb::List))) {
            let Some(listed) = next_listed(grants, scope) else { break };
            from = listed;
            continue;
        }
        let name = Name::new(scope, &find.key).map_err(io::Error::other)?;
        if first <= name
            && names.contains(&name)?
            && let Some(record) = visible(state.read(&name)?.0, applied.clock_ms)
        {
            bytes += record.size();
            records.push((name.clone(), View::from(&*record)));
        }
        (from, scopes) = (end_of(scope), scopes + 1);
        let is_full = scopes == PAGE_SCOPES || records.len() == PAGE_RECORDS || bytes > PAGE_BYTES;
        if is_full || Instant::now() >= until {
            next = Some(name);
            break;
        }
    }
    let limits = grants.and_then(|grants| grants.listing_limits(&self::scopes(find)));
    Ok(Response::found(&records, next.as_ref(), scopes, read_at(applied)).limited_to(limits))
}

/// Sorts after all names of a scope: no UTF-8 text has this byte.
fn end_of(scope: &str) -> Vec<u8> {
    [Name::scope_prefix(scope), vec![u8::MAX]].concat()
}

/// Where the next scope with the prefix can begin, after one without it. Names are stored in the
/// order of their scopes' lengths, and then of their texts.
fn next_with(prefix: &str, scope: &str) -> Vec<u8> {
    let length = scope.len() + usize::from(scope > prefix);
    Name::stored_prefix(length.max(prefix.len()), prefix)
}
