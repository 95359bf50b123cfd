//! Credentials over HTTP: the bodies that create, rotate and declare them, and how they are listed.
//!
//! A node draws the secret of a credential when it reads the body. The secret is in the answer and
//! nowhere else: [`AccessChange`] has only its hash. A [`Declaration`] brings the hash of the caller's
//! own secret instead.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tenure_state_machine::access::{
    Access, AccessChange, ClusterVerb, Credential, CredentialId, Grants, Principal, ScopeGrant,
    ScopePattern, Verb,
};

use crate::json::{Fields, refuse};
use crate::refusal::Refusal;

/// `{name?, role? | grants?, expires_in_ms?}`
///
/// `grants` is `{scopes?: [{scope | scope_prefix, verbs}], cluster?: [verb]}`. The new credential
/// gets the id and the secret of `principal`.
///
/// # Errors
/// [`Refusal::InvalidArgument`].
pub fn create(body: &[u8], principal: Principal) -> Result<AccessChange, Refusal> {
    let mut fields = Fields::read(body)?;
    let (name, role) = (fields.text("name")?, fields.text("role")?);
    let grants = fields.object("grants")?.map(grants).transpose()?;
    let expires_in_ms = fields.number("expires_in_ms")?;
    fields.finish()?;
    let grants = role_or_grants(&fields, role.as_deref(), grants)?;
    Ok(AccessChange::create(principal, &name.unwrap_or_default(), grants, expires_in_ms)?)
}

fn role_or_grants(
    fields: &Fields<'_>,
    role: Option<&str>,
    grants: Option<Grants>,
) -> Result<Grants, Refusal> {
    match (role, grants) {
        (Some(role), None) => Ok(Grants::of_role(role)?),
        (None, Some(grants)) => Ok(grants),
        (Some(_), Some(_)) => Err(fields.refuse("grants", "cannot be combined with role")),
        (None, None) => Err(fields.refuse("role", "is required unless grants is given")),
    }
}

/// The desired state of a credential: see [`Access::declare`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Declaration {
    /// The credential's id, and the hash of its secret.
    pub principal: Principal,
    /// The credential's display name.
    pub name: String,
    /// What the credential allows.
    pub grants: Grants,
    /// How long earlier secrets stay valid after a rotation, in milliseconds.
    pub overlap_ms: u64,
    /// Whether to report the change without making it.
    pub dry_run: bool,
    /// Whether to accept a secret that was revoked or replaced.
    pub reinstate: bool,
}

/// `{name?, role? | grants?, secret_sha256, overlap_ms, dry_run?, reinstate?}`
///
/// # Errors
/// [`Refusal::InvalidArgument`].
pub fn declare(body: &[u8], id: CredentialId) -> Result<Declaration, Refusal> {
    let mut fields = Fields::read(body)?;
    let (name, role) = (fields.text("name")?, fields.text("role")?);
    let grants = fields.object("grants")?.map(grants).transpose()?;
    let (hex, overlap_ms) = (fields.need_text("secret_sha256")?, fields.need_number("overlap_ms")?);
    let dry_run = fields.flag("dry_run")?.unwrap_or(false);
    let reinstate = fields.flag("reinstate")?.unwrap_or(false);
    fields.finish()?;
    let principal = Principal::from_hex(id, &hex)
        .ok_or_else(|| fields.refuse("secret_sha256", "must be 64 hex digits"))?;
    let grants = role_or_grants(&fields, role.as_deref(), grants)?;
    let name = name.unwrap_or_default().into_owned();
    Ok(Declaration { principal, name, grants, overlap_ms, dry_run, reinstate })
}

/// `{overlap_ms}`. The credential gets the secret of `principal`.
///
/// # Errors
/// [`Refusal::InvalidArgument`].
pub fn rotate(body: &[u8], principal: Principal) -> Result<AccessChange, Refusal> {
    let mut fields = Fields::read(body)?;
    let overlap_ms = fields.need_number("overlap_ms")?;
    fields.finish()?;
    Ok(AccessChange::rotate(principal, overlap_ms)?)
}

fn grants(mut fields: Fields<'_>) -> Result<Grants, Refusal> {
    let (scopes, cluster) = (fields.list("scopes")?, fields.list("cluster")?);
    fields.finish()?;
    let scope = |(place, raw)| scope_grant(fields.path_of(&format!("scopes.{place}")), raw);
    let scopes = scopes.unwrap_or_default().into_iter().enumerate().map(scope);
    let cluster = verbs::<ClusterVerb>(&fields, "cluster", cluster, "observe, operate and admin")?;
    Ok(Grants { scopes: scopes.collect::<Result<_, _>>()?, cluster })
}

fn scope_grant(path: String, raw: &RawValue) -> Result<ScopeGrant, Refusal> {
    let mut fields = Fields::at(path, raw)?;
    let scope = match (fields.text("scope")?, fields.text("scope_prefix")?) {
        (Some(scope), None) => ScopePattern::Exact(scope.into_owned()),
        (None, Some(prefix)) => ScopePattern::Prefix(prefix.into_owned()),
        (Some(_), Some(_)) => {
            return Err(fields.refuse("scope_prefix", "cannot be combined with scope"));
        }
        (None, None) => {
            return Err(fields.refuse("scope", "is required unless scope_prefix is given"));
        }
    };
    let given = fields.list("verbs")?;
    fields.finish()?;
    let verbs = verbs::<Verb>(&fields, "verbs", given, "run, read, list and erase")?;
    Ok(ScopeGrant { scope, verbs })
}

/// Reads a list of verbs. `known` names them all.
fn verbs<'a, V: Deserialize<'a> + Ord>(
    fields: &Fields<'_>,
    name: &str,
    given: Option<Vec<&'a RawValue>>,
    known: &str,
) -> Result<BTreeSet<V>, Refusal> {
    let read = |raw: &'a RawValue| {
        let unknown = |_| fields.refuse(name, format!("must have only verbs of {known}"));
        serde_json::from_str(raw.get()).map_err(unknown)
    };
    given.unwrap_or_default().into_iter().map(read).collect()
}

/// Reads the id of a credential from a path.
///
/// # Errors
/// [`Refusal::InvalidArgument`] on `id`.
pub fn id(text: &str) -> Result<CredentialId, Refusal> {
    CredentialId::new(text).map_err(|_| {
        refuse(
            Some("id".to_owned()),
            "must be the id of a credential: lower-case letters and digits",
        )
    })
}

/// A credential without its secrets. Times are milliseconds of cluster time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedCredential {
    /// The credential's id.
    pub id: CredentialId,
    /// The credential's display name.
    pub name: Box<str>,
    /// What the credential allows.
    pub grants: Grants,
    /// When the credential was created.
    pub created_ms: u64,
    /// The credential's deadline. None if it never expires.
    pub expires_ms: Option<u64>,
    /// The credential's last use at the node that was asked over HTTP, to a second. None if it had
    /// none there.
    #[serde(skip)]
    pub last_used_ms: Option<u64>,
}

impl ListedCredential {
    /// All credentials that are valid at `clock_ms`, sorted by id.
    #[must_use]
    pub fn all(access: &Access, clock_ms: u64) -> Vec<Self> {
        access.credentials(clock_ms).map(Self::from).collect()
    }
}

impl From<&Credential> for ListedCredential {
    fn from(credential: &Credential) -> Self {
        Self {
            id: credential.id,
            name: credential.name.clone(),
            grants: credential.grants.clone(),
            last_used_ms: None,
            created_ms: credential.created_ms,
            expires_ms: credential.expires_ms,
        }
    }
}

/// The JSON form of a credential in a listing.
#[derive(Debug, Serialize)]
pub(crate) struct CredentialLine<'a> {
    id: &'a str,
    name: &'a str,
    grants: GrantsBody<'a>,
    created_ms: u64,
    expires_ms: Option<u64>,
    last_used_ms: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct GrantsBody<'a> {
    scopes: Vec<ScopeBody<'a>>,
    cluster: &'a BTreeSet<ClusterVerb>,
}

#[derive(Debug, Serialize)]
struct ScopeBody<'a> {
    #[serde(flatten)]
    scope: PatternBody<'a>,
    verbs: &'a BTreeSet<Verb>,
}

/// `"scope": ..` or `"scope_prefix": ..`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PatternBody<'a> {
    Scope(&'a str),
    ScopePrefix(&'a str),
}

impl<'a> From<&'a ScopePattern> for PatternBody<'a> {
    fn from(scope: &'a ScopePattern) -> Self {
        match scope {
            ScopePattern::Exact(scope) => Self::Scope(scope),
            ScopePattern::Prefix(prefix) => Self::ScopePrefix(prefix),
        }
    }
}

impl<'a> From<&'a Grants> for GrantsBody<'a> {
    fn from(Grants { scopes, cluster }: &'a Grants) -> Self {
        let scope =
            |grant: &'a ScopeGrant| ScopeBody { scope: (&grant.scope).into(), verbs: &grant.verbs };
        Self { scopes: scopes.iter().map(scope).collect(), cluster }
    }
}

impl<'a> From<&'a ListedCredential> for CredentialLine<'a> {
    fn from(credential: &'a ListedCredential) -> Self {
        Self {
            id: credential.id.as_str(),
            name: &credential.name,
            grants: (&credential.grants).into(),
            last_used_ms: credential.last_used_ms,
            created_ms: credential.created_ms,
            expires_ms: credential.expires_ms,
        }
    }
}
