//! Finding a record by its key, when its scope is not known exactly.

use serde::Serialize;
pub use tenure_state_machine::HASH_CHARS;
use tenure_state_machine::limits::SCOPE_CHARS;
use tenure_state_machine::snapshot::sha256_hex;
use tenure_state_machine::{At, Name, check_scope, service_of};

use crate::parameters::{invalid, known};
use crate::query::name_after;
use crate::refusal::Refusal;
use crate::response::Response;
use crate::shape::Page;
use crate::view::View;

/// One page of a search for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Find {
    /// Only scopes that begin with this. With a principal it is that principal's whole scope.
    pub scope_prefix: String,
    /// The whole key.
    pub key: String,
    /// The search continues after the scope of this name.
    pub after: Option<Name>,
}

impl Find {
    /// Reads `?key=&scope_prefix=&principal=&page_token=`. With a principal, the prefix is the name
    /// of a service.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] on the parameter.
    pub fn read<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, Refusal> {
        let [key, prefix, principal, page_token] =
            known(["key", "scope_prefix", "principal", "page_token"], pairs)?;
        let key = Name::new("any", key.unwrap_or_default())?.key().to_owned();
        // People write a prefix as `shop.*`, and an empty result would read as "it never ran".
        let prefix = prefix.unwrap_or_default().trim_end_matches('*');
        let scope_prefix = match principal {
            Some(_) if prefix.is_empty() => {
                return Err(invalid("scope_prefix", "must name the service of the principal"));
            }
            Some(principal) => hashed_scope(prefix, principal),
            None => prefix.to_owned(),
        };
        if !scope_prefix.is_empty() && check_scope(&scope_prefix).is_err() {
            let reason =
                format!("must be a scope prefix: at most {SCOPE_CHARS} characters, no ':'");
            return Err(invalid("scope_prefix", &reason));
        }
        Ok(Self { scope_prefix, key, after: page_token.map(name_after).transpose()? })
    }
}

/// What all scopes of a middleware's service begin with. The name may already have its dot.
#[must_use]
pub fn service_prefix(service: &str) -> String {
    format!("{}.", service.strip_suffix('.').unwrap_or(service))
}

/// The scope `SERVICE.HASH` in which the proxy and the middleware keep a principal's records. The
/// service may be written as `shop`, `shop.` or `shop.*`.
///
/// # Errors
/// [`Refusal::InvalidArgument`] on `service` or `principal`.
pub fn principal_scope(service: &str, principal: &str) -> Result<String, Refusal> {
    if principal.is_empty() {
        return Err(invalid("principal", "must not be empty"));
    }
    let service = service.trim_end_matches('*');
    let scope = hashed_scope(service, principal);
    if service.is_empty() || check_scope(&scope).is_err() {
        let reason =
            format!("must have 1 to {} characters, and no ':'", SCOPE_CHARS - HASH_CHARS - 1);
        return Err(invalid("service", &reason));
    }
    Ok(scope)
}

fn hashed_scope(service: &str, principal: &str) -> String {
    service_prefix(service) + &sha256_hex(principal.as_bytes())
}

/// Whether a scope has the form `SERVICE.HASH`, as those of the proxy and the middleware have.
#[must_use]
pub fn is_principal_scope(scope: &str) -> bool {
    service_of(scope).is_some()
}

impl Response {
    /// One page of a search: a listing, and the number of scopes that it has covered.
    #[must_use]
    pub fn found(records: &[(Name, View)], next: Option<&Name>, scopes: u32, at: At) -> Self {
        #[derive(Serialize)]
        struct Found<'a> {
            #[serde(flatten)]
            page: Page<'a>,
            scopes_searched: u32,
        }
        Self::ok(&Found { page: Self::page(records, next, at), scopes_searched: scopes })
    }
}
