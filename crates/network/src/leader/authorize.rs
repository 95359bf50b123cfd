//! Decides what a caller may do on a secured node.
//!
//! - **K3** The leader decides, by its applied credentials, when it takes a request and each time
//!   that a waiting request may be answered. A node that forwards a request judges nothing: it could
//!   still know a revoked credential, or not know a new one yet. It sends the caller's credential, as
//!   a hash, with the request.
//! - **K4** A caller is refused before any record is read. So neither the refusal nor its timing tells
//!   whether a record exists.
//! - **K5** The status and the metrics of a node work without a leader. Any node decides those by
//!   what it has applied itself.
//! - **K10** An open cluster has no credentials. It asks no client for one, so any client could add
//!   one that would count once the cluster is secured. So clients of an open node cannot change
//!   credentials.

// A request that is added must not get the permissions of another by default.
#![warn(clippy::wildcard_enum_match_arm)]

use tenure_api::Refusal;
use tenure_api::frame::{Ask, Change};
use tenure_state_machine::access::{Access, ClusterVerb, Grants, Need, ScopePattern, Verb};
use tenure_state_machine::{Command, Name};

use crate::leader::LeaderService;
use crate::request::origin::Authority;
use crate::request::shares::Owner;

impl LeaderService {
    /// Checks that the caller may do what it asks for. The commands of a batch are checked one by one
    /// ([`LeaderService::authorize_all`]). Here it only needs a credential that counts.
    ///
    /// # Errors
    /// [`Refusal::Unauthenticated`], [`Refusal::PermissionDenied`]. [`Refusal::InvalidArgument`] for a
    /// change of credentials on an open node (K10).
    pub(crate) fn authorize(&self, ask: &Ask, authority: Authority) -> Result<(), Refusal> {
        if let Ask::Command { command, .. } = ask {
            check_open(command, authority)?;
        }
        // Its need is only that of its first record.
        if let Ask::Command { command: Command::All(all), .. } = ask {
            let runs =
                |name: &Name| self.check(Some(&Need::Scope(name.scope(), Verb::Run)), authority);
            all.names.iter().try_for_each(runs)?;
        }
        let every_scope = || [ScopePattern::Prefix(String::new())];
        if matches!(ask, Ask::Quotas)
            && self.grants(authority)?.is_some_and(|it| it.allow_listing_some(&every_scope()))
        {
            return Ok(());
        }
        self.check(need(ask).as_ref(), authority)
    }

    /// Checks each command of a batch.
    pub(crate) fn authorize_all(
        &self,
        commands: &[Command],
        authority: Authority,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let access = self.state.access();
        let grants = self.find(&access, authority)?;
        let allowed = |command: &Command| {
            check_open(command, authority)?;
            check(grants, Some(&need_of(command)))
        };
        Ok(commands.iter().map(allowed).collect())
    }

    /// Checks one need of the caller. Without one, the caller only needs a credential that counts.
    pub(crate) fn check(
        &self,
        need: Option<&Need<'_>>,
        authority: Authority,
    ) -> Result<(), Refusal> {
        match authority {
            Authority::Full | Authority::Open => Ok(()),
            Authority::Client(_) => check(self.find(&self.state.access(), authority)?, need),
        }
    }

    /// The credential that the caller's resources are charged to.
    pub(crate) fn owner(&self, authority: Authority) -> Owner {
        authority.credential().filter(|_| self.check(None, authority).is_ok())
    }

    /// What the caller may do, by the credentials that this node has applied. None means everything.
    pub(crate) fn grants(&self, authority: Authority) -> Result<Option<Grants>, Refusal> {
        Ok(self.find(&self.state.access(), authority)?.cloned())
    }

    /// The grants of the caller. None means that everything is allowed.
    pub(super) fn find<'a>(
        &self,
        access: &'a Access,
        authority: Authority,
    ) -> Result<Option<&'a Grants>, Refusal> {
        let Authority::Client(principal) = authority else { return Ok(None) };
        let principal = principal.as_ref();
        // The applied clock stands still in an idle cluster. So a follower needs its estimate (K5).
        let clock_ms = self.time.estimate_ms().unwrap_or(0);
        let clock_ms = clock_ms.max(self.state.applied().clock_ms);
        // The operator's configured credential counts while the cluster has none.
        let is_first = access.is_empty() && self.first_admin.is_some();
        if is_first && principal.is_some_and(|given| self.first_admin.as_ref() == Some(given)) {
            return Ok(None);
        }
        access.grants(principal, clock_ms).map(Some).ok_or(Refusal::Unauthenticated)
    }
}

/// K10: clients of an open node cannot change credentials.
pub(crate) fn check_open(command: &Command, authority: Authority) -> Result<(), Refusal> {
    if let (Command::Access(_), Authority::Open) = (command, authority) {
        let reason = "this cluster is open: it asks nobody for a credential, and has none. \
                      `tenure init --help` says how to secure it";
        return Err(Refusal::InvalidArgument { field: None, reason: reason.to_owned() });
    }
    Ok(())
}

/// Checks one need against the grants of a caller. No grants here mean that everything is allowed.
pub(crate) fn check(grants: Option<&Grants>, need: Option<&Need<'_>>) -> Result<(), Refusal> {
    match grants.zip(need) {
        Some((grants, need)) if !grants.allow(need) => {
            Err(Refusal::PermissionDenied { verb: need.verb().to_owned() })
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether a caller may see a quota: an operator sees all, and others see the quotas that apply to a
/// scope that they may list.
pub(super) fn shows_quota(grants: &Grants, quota: &ScopePattern) -> bool {
    grants.allow(&Need::Cluster(ClusterVerb::Operate))
        || grants.allow_listing_some(std::slice::from_ref(quota))
}

/// What a caller must be allowed to do for a request. None if it only needs a credential.
pub(crate) fn need(ask: &Ask) -> Option<Need<'_>> {
    Some(match ask {
        Ask::Batch(_) | Ask::Records(_) | Ask::Grants => return None,
        Ask::Command { command, .. } => need_of(command),
        Ask::Get { name, .. } | Ask::Wait { name, .. } => Need::Scope(name.scope(), Verb::Read),
        Ask::List(list) => Need::Scope(&list.scope, Verb::List),
        Ask::Erase(erase) => Need::Scope(erase.what.scope(), Verb::Erase),
        Ask::Quotas => Need::Cluster(ClusterVerb::Operate),
        Ask::Credentials => Need::Cluster(ClusterVerb::Admin),
        Ask::Change(
            Change::Add(_)
            | Change::Join(_)
            | Change::Promote { .. }
            | Change::Remove { .. }
            | Change::Transfer { .. }
            | Change::Finalize
            | Change::Prefer(_),
        ) => Need::Cluster(ClusterVerb::Operate),
    })
}

/// What a caller must be allowed to do for a command.
pub(crate) fn need_of(command: &Command) -> Need<'_> {
    match command {
        Command::Acquire(_)
        | Command::Complete(_)
        | Command::Release(_)
        | Command::Abandon(_)
        | Command::Extend(_)
        | Command::All(_) => {
            Need::Scope(command.names().first().map_or("", |name| name.scope()), Verb::Run)
        }
        Command::Erase(erase) => Need::Scope(erase.name.scope(), Verb::Erase),
        Command::Purge(_)
        | Command::Quota(_)
        | Command::HandOver(_)
        | Command::Policy(_)
        | Command::PrefixPolicy(_) => Need::Cluster(ClusterVerb::Operate),
        Command::Access(_)
        | Command::Incarnation(_)
        | Command::SetVersion(_)
        | Command::SkipTokens(_)
        | Command::Place(_)
        | Command::NameKey(_)
        | Command::EraseMany(_)
        | Command::CountRecords(_) => Need::Cluster(ClusterVerb::Admin),
    }
}
