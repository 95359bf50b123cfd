//! Lists a scope, a service or a scope prefix as parts of the listing of all scopes, so that a node of
//! any version can serve it.
//!
//! The proxy and the middleware keep each principal's records in a scope `SERVICE.HASH`. Names are
//! sorted by the length of their scope first, so the records of all principals form one range.

use serde::Serialize;
use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::{At, Name, check_scope};

use crate::credentials::PatternBody;
use crate::find::{HASH_CHARS, is_principal_scope, principal_scope, service_prefix};
use crate::frame::{PAGE_MAX, Records};
use crate::parameters::{invalid, known};
use crate::query;
use crate::refusal::Refusal;
use crate::response::Response;
use crate::view::View;

/// Records, the name to continue after, and where they were read.
pub type Page = (Vec<(Name, View)>, Option<Name>, At);

/// The records of a scope, of the principals of a service, of both, or of all scopes with a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// In the order of names, and never empty.
    ranges: Vec<Range>,
    key_prefix: String,
}

/// Names that are stored together.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Range {
    scopes: ScopePattern,
    /// What their stored forms begin with. Empty for a scope prefix, which has a part for each length.
    stored: Vec<u8>,
    /// A name shortly before the first one. None starts at the beginning.
    before: Option<Name>,
}

/// The text with its last character decremented.
fn lower(text: &str) -> Option<String> {
    let mut text = text.to_owned();
    let last = char::from_u32(u32::from(text.pop()?).checked_sub(1)?)?;
    Some(format!("{text}{last}"))
}

impl Range {
    fn of_scope(scope: &str, key_prefix: &str) -> Self {
        let in_scope = || Name::new(scope, &format!("{}{}", lower(key_prefix)?, char::MAX)).ok();
        Self {
            scopes: ScopePattern::Exact(scope.to_owned()),
            stored: [&*Name::scope_prefix(scope), key_prefix.as_bytes()].concat(),
            before: in_scope().or_else(|| Name::new(&lower(scope)?, &char::MAX.to_string()).ok()),
        }
    }

    fn of_principals(service: &str) -> Result<Self, Refusal> {
        let prefix = service_prefix(service);
        // A slash sorts before all hex digits.
        let before = Name::new(&format!("{prefix}{}", "/".repeat(HASH_CHARS)), "/")?;
        let stored = Name::stored_prefix(before.scope().len(), &prefix);
        Ok(Self { scopes: ScopePattern::Prefix(prefix), stored, before: Some(before) })
    }

    fn scope_prefix(&self) -> Option<&str> {
        let ScopePattern::Prefix(prefix) = &self.scopes else { return None };
        self.stored.is_empty().then_some(prefix)
    }

    /// A name shortly before the first part that does not end before `after`.
    fn before_part(&self, after: Option<&Name>) -> Option<Name> {
        let Some(prefix) = self.scope_prefix() else { return self.before.clone() };
        let scope = after.map_or("", Name::scope);
        let is_past = scope > prefix && !scope.starts_with(prefix);
        let padding = (scope.len() + usize::from(is_past)).saturating_sub(prefix.len());
        Name::new(&(lower(prefix)? + &"~".repeat(padding)), &char::MAX.to_string()).ok()
    }

    fn has(&self, name: &Name) -> bool {
        if let Some(prefix) = self.scope_prefix() {
            return name.scope().starts_with(prefix);
        }
        name.as_stored().starts_with(&self.stored)
            && (matches!(self.scopes, ScopePattern::Exact(_)) || is_principal_scope(name.scope()))
    }

    fn ends_before(&self, name: &Name) -> bool {
        name.as_stored() > &*self.stored && !name.as_stored().starts_with(&self.stored)
    }
}

impl Selection {
    /// The keys with a prefix in one scope.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] on `scope`.
    pub fn scope(scope: &str, key_prefix: &str) -> Result<Self, Refusal> {
        check_scope(scope)?;
        let ranges = vec![Range::of_scope(scope, key_prefix)];
        Ok(Self { ranges, key_prefix: key_prefix.to_owned() })
    }

    /// The keys with a prefix in all scopes `SERVICE.HASH`.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] if no valid scope has that form.
    pub fn principals(service: &str, key_prefix: &str) -> Result<Self, Refusal> {
        Ok(Self { ranges: vec![Range::of_principals(service)?], key_prefix: key_prefix.to_owned() })
    }

    /// The keys with a prefix in the scope `SERVICE` and in all scopes `SERVICE.HASH`.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] on `service`.
    pub fn service(service: &str, key_prefix: &str) -> Result<Self, Refusal> {
        let mut selection = Self::scope(service, key_prefix)
            .map_err(|_| invalid("service", "must be a valid scope"))?;
        // A long name leaves no room for a hash.
        selection.ranges.extend(Range::of_principals(service).ok());
        Ok(selection)
    }

    /// The keys with a prefix in all scopes that begin with `prefix`.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] on `scope_prefix`.
    pub fn scope_prefix(prefix: &str, key_prefix: &str) -> Result<Self, Refusal> {
        let scopes = ScopePattern::Prefix(prefix.to_owned());
        scopes.check()?;
        let ranges = vec![Range { scopes, stored: Vec::new(), before: None }];
        Ok(Self { ranges, key_prefix: key_prefix.to_owned() })
    }

    /// Reads `?service=&principal=&scope_prefix=` and the parameters of [`query::records`]. Without a
    /// service or a prefix there is no selection.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] on the parameter.
    pub fn read<'a>(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<(Option<Self>, Records), Refusal> {
        let names = ["service", "principal", "scope_prefix"];
        let (own, rest): (Vec<_>, Vec<_>) =
            pairs.into_iter().partition(|(name, _)| names.contains(name));
        let selection = match known(names, own)? {
            [None, None, None] => None,
            [None, None, Some(prefix)] => Some(Self::scope_prefix(prefix, "")?),
            [Some(_), _, Some(_)] => {
                return Err(invalid("scope_prefix", "cannot be combined with service"));
            }
            [None, Some(_), _] => return Err(invalid("service", "must be given with a principal")),
            [Some(service), None, None] => Some(Self::service(service, "")?),
            [Some(service), Some(who), None] => {
                Some(Self::scope(&principal_scope(service, who)?, "")?)
            }
        };
        Ok((selection, query::records(rest)?))
    }

    /// The scopes that a caller must be allowed to list to see all of it.
    #[must_use]
    pub fn scopes(&self) -> Vec<ScopePattern> {
        self.ranges.iter().map(|range| range.scopes.clone()).collect()
    }

    /// Where the selection's first record can be stored.
    #[must_use]
    pub fn start(&self) -> &[u8] {
        self.ranges.first().map_or(&[], |range| &range.stored)
    }

    /// Whether the selection includes a record.
    #[must_use]
    pub fn has(&self, name: &Name) -> bool {
        name.key().starts_with(&self.key_prefix) && self.ranges.iter().any(|range| range.has(name))
    }

    /// Reads one page, with at most one call of `list` per range. `list` reads a page of all scopes.
    /// The page can be short or empty, and still be followed by another.
    ///
    /// # Errors
    /// Those of `list`.
    pub async fn page<E, F: Future<Output = Result<Page, E>>>(
        &self,
        wanted: &Records,
        list: impl Fn(Records) -> F,
    ) -> Result<Page, E> {
        let size = usize::try_from(wanted.page_size).unwrap_or(usize::MAX);
        let (mut found, mut ranges) = (Vec::new(), self.ranges.iter().peekable());
        while let Some(range) = ranges.next() {
            let is_last = ranges.peek().is_none();
            if !is_last && wanted.after.as_ref().is_some_and(|after| range.ends_before(after)) {
                continue;
            }
            let before = range.before_part(wanted.after.as_ref());
            // One more record shows whether the page is the last. Small pages would crawl where most
            // records are dropped here.
            let drops_few = self.key_prefix.is_empty() && before.is_some();
            let page_size = if drops_few { PAGE_MAX.min(wanted.page_size + 1) } else { PAGE_MAX };
            let after = wanted.after.clone().max(before);
            let (records, next, at) = list(Records { page_size, after, ..wanted.clone() }).await?;
            found.extend(records.into_iter().filter(|(name, _)| range.has(name) && self.has(name)));
            if found.len() > size {
                found.truncate(size);
                let next = found.last().map(|(name, _)| name.clone());
                return Ok((found, next, at));
            }
            let next = next.filter(|next| !range.ends_before(next));
            if next.is_some() || is_last {
                return Ok((found, next, at));
            }
        }
        unreachable!("the last range returns")
    }
}

impl Response {
    /// Adds `limited_to` to a listing: the caller's grants hide all other scopes.
    #[must_use]
    pub fn limited_to(self, limits: Option<Vec<&ScopePattern>>) -> Self {
        let Some(limits) = limits else { return self };
        self.with("limited_to", &limits.into_iter().map(PatternBody::from).collect::<Vec<_>>())
    }

    /// Adds `has_principal_scopes` to the listing of a scope: there are records in `SCOPE.HASH`.
    #[must_use]
    pub fn with_principal_scopes(self) -> Self {
        self.with("has_principal_scopes", &true)
    }

    /// Appends a field to a body that is a JSON object with at least one field.
    fn with(mut self, name: &str, value: &impl Serialize) -> Self {
        self.body.pop();
        self.body.extend(format!(",\"{name}\":").bytes().chain(Self::ok(value).body).chain(*b"}"));
        self
    }
}
