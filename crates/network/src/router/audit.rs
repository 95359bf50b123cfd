//! The audit: who was refused for lack of permission, and who has changed what the operator
//! decides.
//!
//! - Each such request is one event, on the node that the client has asked. Other requests
//!   are none: the metrics count them.
//! - No event has a key, a payload or a secret. Records are named as
//!   [`NameKey`](tenure_state_machine::NameKey) names them.
//! - Any caller can cause refusals, and the audit is bounded. So refusals have a
//!   [`RateLimit`]; the rest is counted. Otherwise they would push out the changes. No change by an
//!   operator is left out.
//!
//! An admin can also end any holder's lease with that holder's own commands. These *endings* are
//! events, too. They have a limit of their own, because a service may run with an admin's credential.

// A command that is added must not miss the audit by default.
#![warn(clippy::wildcard_enum_match_arm)]

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use tenure_api::erase::EraseWhat;
use tenure_api::frame::{Ask, Change, Decided, Reply};
use tenure_api::{NEXT_ID, Refusal};
use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::access::{AccessChange, ClusterVerb, Grants, Need, Principal};
use tenure_state_machine::limits::SCOPE_CHARS;
use tenure_state_machine::quota::QuotaDone;
use tenure_state_machine::{Answer, Command, Name};
use tenure_storage::StateStore;

use crate::observe::names::{answer_name, ask_name, command_name};
use crate::observe::rate_limit::RateLimit;
use crate::request::operation::{Audited, Operation, Rules, commands};
use crate::request::origin::{Authority, Origin, Reach};
use crate::time::cluster_time::LeaderTime;

/// Most characters of what an event concerns. A record's name in logs fits.
const ON_CHARS: usize = SCOPE_CHARS + 32;

/// Keeps the events of a node's audit.
pub trait AuditLog: fmt::Debug + Send + Sync {
    /// Takes an event. Called in the course of a request, so it must not block.
    fn take(&self, event: &AuditEvent);
}

/// One event of the audit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AuditEvent {
    /// The node's wall clock, in milliseconds since 1970.
    pub unix_ms: u64,
    /// The node that was asked.
    pub node: u64,
    /// The id of the caller's credential. None without a credential, for another node, and on an open
    /// node.
    pub who: Option<String>,
    /// Whether the caller has only claimed `who`, as far as this node knows. Ids are public.
    pub claimed: bool,
    /// The address of the caller.
    pub from: Option<IpAddr>,
    /// The request, as the metrics name it.
    pub what: &'static str,
    /// What the event concerns: the id of a node or of a credential, a scope, or a record's name in
    /// logs.
    pub on: Option<String>,
    /// What became of the request.
    pub outcome: AuditOutcome,
    /// The code of the refusal.
    pub why: Option<&'static str>,
    /// A change is in the log at this index, or before it.
    pub index: Option<u64>,
    /// How many events were left out since the event before, because there were too many.
    pub left_out: u64,
    /// Why an operator has ended a lease, in the operator's words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The name of a new credential.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The role of a new credential, or its grants if they are those of no role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
}

/// The fields that only some events have.
#[derive(Default)]
struct Details {
    reason: Option<String>,
    name: Option<String>,
    role: Option<String>,
}

impl Details {
    fn of(ask: &Ask) -> Self {
        let Ask::Command { command: Command::Access(AccessChange::Create(new)), .. } = ask else {
            return Self::default();
        };
        Self { reason: None, name: Some(new.name.to_string()), role: Some(role(&new.grants)) }
    }
}

/// The role with these grants. For others, each scope with its verbs, and the verbs of the cluster:
/// `mail=run,read shop*=list observe`.
fn role(grants: &Grants) -> String {
    let listed: Vec<_> = grants.scopes.iter().map(|grant| grant.scope.to_string()).collect();
    let scoped = ["worker", "reader", "team"].map(|role| format!("{role}:{}", listed.join(",")));
    let mut roles =
        ["admin", "operator", "reader", "monitoring"].map(str::to_owned).into_iter().chain(scoped);
    if let Some(role) = roles.find(|role| Grants::of_role(role).is_ok_and(|it| it == *grants)) {
        return role;
    }
    let scopes = grants.scopes.iter().map(|grant| {
        let verbs = grant.verbs.iter().map(|verb| Need::Scope("", *verb).verb());
        format!("{}={}", grant.scope, verbs.collect::<Vec<_>>().join(","))
    });
    let cluster = grants.cluster.iter().map(|verb| Need::Cluster(*verb).verb().to_owned());
    scopes.chain(cluster).collect::<Vec<_>>().join(" ")
}

/// What became of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditOutcome {
    /// The request was allowed and done.
    Granted,
    /// Nothing was changed or shown.
    Refused,
    /// The change may still happen.
    Unknown,
}

/// Makes the events of a node.
#[derive(Debug)]
pub(crate) struct Audit {
    pub(crate) log: Option<Arc<dyn AuditLog>>,
    pub(crate) node: u64,
    pub(crate) state: StateStore,
    pub(crate) time: Arc<LeaderTime>,
    pub(crate) refusals: Mutex<RateLimit>,
    pub(crate) endings: Mutex<RateLimit>,
}

/// The end of a request: the log index of a change, or the refusal.
type End<'a> = Result<Option<u64>, &'a Refusal>;

/// The fields of an [`AuditEvent`] that say how the request has ended.
#[derive(Clone, Copy)]
struct Verdict {
    outcome: AuditOutcome,
    why: Option<&'static str>,
    index: Option<u64>,
}

impl Verdict {
    fn of(end: End<'_>) -> Self {
        let outcome = match end {
            Ok(_) => AuditOutcome::Granted,
            Err(Refusal::OutcomeUnknown) => AuditOutcome::Unknown,
            Err(_) => AuditOutcome::Refused,
        };
        let why = end.err().map(|refusal| refusal.code().row().code);
        Self { outcome, why, index: end.ok().flatten() }
    }

    fn of_reply(reply: Result<&Reply, &Refusal>) -> Self {
        match reply {
            Ok(Reply::Answer(decided)) => Self::of_decided(decided),
            Ok(_) | Err(_) => Self::of(reply.map(index)),
        }
    }

    fn of_decided(decided: &Decided) -> Self {
        if !is_refused(&decided.answer) {
            return Self::of(Ok(Some(decided.at.index)));
        }
        let why = Some(answer_name(decided)).filter(|why| *why != "refused");
        Self { outcome: AuditOutcome::Refused, why, index: None }
    }
}

impl Audit {
    /// Notes an answered request, if it belongs into the audit.
    pub(crate) fn answered(
        &self,
        ask: &Ask,
        operation: Operation<'_>,
        origin: &Origin,
        reply: Result<&Reply, &Refusal>,
    ) {
        // A node hands over only for an operator, and notes that with its reason.
        let is_forced = matches!(
            (ask, origin.authority),
            (Ask::Command { command: Command::HandOver(_), .. }, Authority::Full)
        );
        if self.log.is_none() || origin.reach == Reach::Forwarded || is_forced {
            return;
        }
        let audited = operation.rules().audited;
        if audited == Audited::AsEnding && self.notes_endings_of(origin) {
            self.note_endings(ask, operation, origin, reply);
        }
        if let (Ask::Batch(commands), Ok(Reply::Batch(results))) = (ask, reply) {
            // One event for a batch: its commands come from one caller.
            let refused = commands.iter().zip(results).find_map(|(command, result)| {
                let refusal = result.as_ref().err().filter(|refusal| is_denied(refusal))?;
                Some((command, refusal))
            });
            if let Some((command, refusal)) = refused {
                self.note(origin, command_name(command), self.concerns(command), Err(refusal));
            }
            return;
        }
        if audited == Audited::Always || reply.is_err_and(is_denied) {
            self.push(
                origin,
                ask_name(ask),
                self.on(ask),
                Verdict::of_reply(reply),
                Details::of(ask),
            );
        }
    }

    /// Whether an operation is an event even if it is allowed.
    pub(super) fn wants(&self, operation: Operation<'_>, origin: &Origin) -> bool {
        match operation.rules().audited {
            Audited::IfDenied => false,
            Audited::AsEnding => self.notes_endings_of(origin),
            Audited::Always => true,
        }
    }

    /// Whether this is a caller with `operate`, who could end the lease of any holder.
    fn notes_endings_of(&self, origin: &Origin) -> bool {
        self.log.is_some()
            && origin.reach != Reach::Forwarded
            && matches!(origin.authority, Authority::Client(_))
            && self.standing(origin.authority).1
    }

    /// Whether a single command need not come to [`Audit::answered`]. An ending over the limit is
    /// counted here.
    pub(super) fn skips(&self, operation: Operation<'_>, origin: &Origin) -> bool {
        !self.wants(operation, origin)
            || operation.rules().audited == Audited::AsEnding && self.endings.lock().rejects()
    }

    fn note_endings(
        &self,
        ask: &Ask,
        operation: Operation<'_>,
        origin: &Origin,
        reply: Result<&Reply, &Refusal>,
    ) {
        let withdraws = matches!(operation, Operation::Withdraw { .. });
        let ends = |command| withdraws || Rules::of(command).audited == Audited::AsEnding;
        for (index, command) in commands(ask).iter().enumerate().filter(|(_, it)| ends(*it)) {
            let what = if withdraws { "withdraw" } else { command_name(command) };
            let own = if let Ok(Reply::Batch(results)) = reply { results.get(index) } else { None };
            let verdict = match (own.map(Result::as_ref), reply) {
                // It is noted as any caller's refusal.
                (Some(Err(refusal)), _) | (None, Err(refusal)) if is_denied(refusal) => continue,
                (Some(Err(refusal)), _) => Verdict::of(Err(refusal)),
                (Some(Ok(decided)), _) => Verdict::of_decided(decided),
                (None, reply) => Verdict::of_reply(reply),
            };
            for name in command.names().iter().filter(|_| self.endings.lock().admits()) {
                let on = Some(self.log_name(name));
                self.push(origin, what, on, verdict, Details::default());
            }
        }
    }

    /// Notes a request that the caller may not send. Other refusals are not noted.
    pub(crate) fn denied(&self, origin: &Origin, what: &'static str, refusal: &Refusal) {
        if is_denied(refusal) {
            self.note(origin, what, None, Err(refusal));
        }
    }

    /// Notes the end of a request.
    pub(crate) fn note(
        &self,
        origin: &Origin,
        what: &'static str,
        on: Option<String>,
        end: End<'_>,
    ) {
        self.push(origin, what, on, Verdict::of(end), Details::default());
    }

    /// Notes that an operator has ended a lease, or tried to. The node's log has it, too, so that the
    /// reason is kept on a node without an audit.
    pub(crate) fn forced(
        &self,
        origin: &Origin,
        what: &'static str,
        name: &Name,
        reason: String,
        reply: Result<&Reply, &Refusal>,
    ) {
        let (record, verdict) = (self.log_name(name), Verdict::of_reply(reply));
        tracing::info!(record, outcome = ?verdict.outcome, reason, "{what}");
        let details = Details { reason: Some(reason), ..Details::default() };
        self.push(origin, what, Some(record), verdict, details);
    }

    fn push(
        &self,
        origin: &Origin,
        what: &'static str,
        on: Option<String>,
        verdict: Verdict,
        Details { reason, name, role }: Details,
    ) {
        let Verdict { outcome, why, index } = verdict;
        let Some(log) = &self.log else { return };
        let (is_known, operates) = self.standing(origin.authority);
        let is_granted = outcome == AuditOutcome::Granted;
        if !is_granted && !operates && !self.refusals.lock().admits() {
            return;
        }
        let left_out = self.refusals.lock().take_left_out() + self.endings.lock().take_left_out();
        // The text of a refused request may not have been checked.
        let cut = |text: String| text.chars().take(ON_CHARS).collect::<String>();
        let (on, is_refused) = (on.map(cut), outcome == AuditOutcome::Refused);
        let (name, role) = if is_refused { (name.map(cut), role.map(cut)) } else { (name, role) };
        let who = match origin.authority {
            Authority::Client(Some(Principal { id, .. })) => Some(id.to_string()),
            Authority::Client(None) | Authority::Full | Authority::Open => None,
        };
        let (unix_ms, node, from) = (self.time.unix_ms(), self.node, origin.from);
        let claimed = who.is_some() && !is_known && !is_granted;
        log.take(&AuditEvent {
            unix_ms,
            node,
            who,
            claimed,
            from,
            what,
            on,
            outcome,
            why,
            index,
            left_out,
            reason,
            name,
            role,
        });
    }

    /// Whether this node knows the caller's credential to be valid, and to be an operator's.
    fn standing(&self, authority: Authority) -> (bool, bool) {
        let Authority::Client(principal) = authority else { return (true, true) };
        let clock_ms = self.time.estimate_ms().unwrap_or(0).max(self.state.applied().clock_ms);
        let access = self.state.access();
        let grants = access.grants(principal.as_ref(), clock_ms);
        let operate = Need::Cluster(ClusterVerb::Operate);
        (grants.is_some(), grants.is_some_and(|grants| grants.allow(&operate)))
    }

    fn on(&self, ask: &Ask) -> Option<String> {
        match ask {
            Ask::Command { command, .. } => self.concerns(command),
            Ask::Get { name, .. } | Ask::Wait { name, .. } => Some(self.log_name(name)),
            Ask::Erase(erase) => Some(self.erased(&erase.what)),
            Ask::List(list) => Some(list.scope.clone()),
            Ask::Change(Change::Add(node) | Change::Join(node)) if node.id == NEXT_ID => {
                Some(node.rpc.clone())
            }
            Ask::Change(Change::Add(node) | Change::Join(node)) => Some(node.id.to_string()),
            Ask::Change(
                Change::Promote { id, .. } | Change::Remove { id } | Change::Transfer { to: id },
            ) => Some(id.to_string()),
            Ask::Change(Change::Prefer(prefer)) => Some(prefer.to_string()),
            Ask::Change(Change::Finalize)
            | Ask::Batch(_)
            | Ask::Credentials
            | Ask::Grants
            | Ask::Quotas
            | Ask::Records(_) => None,
        }
    }

    /// A record's name in logs. For many records, `SCOPE/*`, or the name of a record whose key is the
    /// prefix, and a star.
    fn erased(&self, what: &EraseWhat) -> String {
        match what {
            EraseWhat::Record(name) => self.log_name(name),
            EraseWhat::Keys { scope, prefix } => match Name::new(scope, prefix) {
                Ok(name) => format!("{}*", self.log_name(&name)),
                // It may not have been checked yet.
                Err(_) => format!("{}/*", scope.chars().take(SCOPE_CHARS).collect::<String>()),
            },
        }
    }

    fn concerns(&self, command: &Command) -> Option<String> {
        if let Command::Access(change) = command {
            return Some(change.id().to_string());
        }
        if let Command::Quota(change) = command {
            return Some(change.scope().to_string());
        }
        if let Command::Policy(policy) = command {
            return Some(format!("{}: {:?}", policy.scope, policy.steal));
        }
        if let Command::PrefixPolicy(policy) = command {
            return Some(format!(
                "{}: {:?}",
                ScopePattern::Prefix(policy.scope.clone()),
                policy.steal
            ));
        }
        command.names().first().map(|name| self.log_name(name))
    }

    fn log_name(&self, name: &Name) -> String {
        self.state.name_key().map_or_else(|| name.to_string(), |key| key.log_name(name))
    }
}

/// Whether the caller lacks a credential or a permission.
fn is_denied(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Unauthenticated | Refusal::PermissionDenied { .. })
}

/// Whether the state has not allowed an operator's change.
fn is_refused(answer: &Answer) -> bool {
    matches!(
        answer,
        Answer::Access(Err(_))
            | Answer::Quota(QuotaDone::Absent | QuotaDone::Full)
            | Answer::LeaseLost(_)
            | Answer::InProgress { .. }
            | Answer::AlreadyComplete(_)
            | Answer::Blocked { .. }
            | Answer::TooLate
            | Answer::Policy { is_set: false }
    )
}

fn index(reply: &Reply) -> Option<u64> {
    match reply {
        Reply::Answer(decided) => Some(decided.at.index),
        Reply::Changed(status) => Some(status.committed_index),
        Reply::Erased(erased) => Some(erased.at.index),
        Reply::Batch(_)
        | Reply::Record { .. }
        | Reply::Waited { .. }
        | Reply::List { .. }
        | Reply::Credentials { .. }
        | Reply::Grants(_)
        | Reply::Records { .. }
        | Reply::Quotas { .. }
        | Reply::Local(_) => None,
    }
}
