//! HTTP responses: status, content type and body.
//!
//! Each body is written directly from the types of the state machine or of a frame. No tree of JSON
//! values is built.

use serde::Serialize;
use tenure_state_machine::access::Grants;
use tenure_state_machine::access::{AccessChange, CredentialId, CredentialText};
use tenure_state_machine::placement::Preference;
use tenure_state_machine::policy::{Policies, Steal};
use tenure_state_machine::{At, Name};

use crate::cause::Cause;
use crate::cluster::{ClusterReport, Measurements, SnapshotTaken};
use crate::credentials::ListedCredential;
use crate::extension::{Detail, in_whole_batch, not_kept_of};
use crate::frame::{Decided, Reply, Waited};
use crate::problem::{Code, Problem};
use crate::query::{page_token, page_token_of};
use crate::refusal::Refusal;
use crate::shape::{
    Credentials, Got, Issued, Line, Outcome, Page, QuotaList, ReplayBody, Shown, outcome_of,
};
use crate::view::{Listed, View, ViewState};

/// Bytes of a usual answer in a batch.
const BATCHED_BYTES: usize = 256;

/// An HTTP response, without the headers that only the node can set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The status.
    pub status: u16,
    /// The type of the body. None if there is no body.
    pub content: Option<Content>,
    /// The body: one line of JSON, or the body of a payload.
    pub body: Vec<u8>,
    /// The Retry-After header, in seconds.
    pub retry_after_s: Option<u64>,
}

/// The type of a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// An answer.
    Json,
    /// A refusal (RFC 9457).
    Problem,
    /// The body of a payload, with its own type. This data comes from a caller, so it must be sent
    /// with `X-Content-Type-Options: nosniff` and `Content-Disposition: attachment`.
    Payload(String),
}

impl Content {
    /// The Content-Type header. It is always a valid header value.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Json => "application/json",
            Self::Problem => "application/problem+json",
            Self::Payload(kind) => kind,
        }
    }
}

impl Response {
    /// The response to a command.
    #[must_use]
    pub fn decided(decided: &Decided) -> Self {
        Self::decided_with(decided, &[])
    }

    fn decided_with(decided: &Decided, details: &[Detail]) -> Self {
        match outcome_of(decided) {
            Ok(outcome) => Self::ok(&outcome.with_not_kept(not_kept_of(details, 0))),
            Err(problem) => Self::problem(&problem),
        }
    }

    /// The response to the creation or rotation of the credential `id`. If it was not refused, it
    /// shows the text with the new secret. Do not log it.
    #[must_use]
    pub fn issued(id: CredentialId, text: &CredentialText, decided: &Decided) -> Self {
        match outcome_of(decided) {
            Ok(outcome) => {
                Self::ok(&Issued { id: id.as_str(), credential: text.as_str(), outcome })
            }
            Err(problem) => Self::problem(&problem),
        }
    }

    /// The response to `GET /v1/credentials`.
    #[must_use]
    pub fn credentials(credentials: &[ListedCredential], at: At) -> Self {
        let credentials = credentials.iter().map(Into::into).collect();
        Self::ok(&Credentials { credentials, at })
    }

    /// The response to a request that the node refused.
    #[must_use]
    pub fn refused(refusal: &Refusal) -> Self {
        Self::problem(&Problem::refused(refusal))
    }

    /// The response if a node cannot be reached. It has the code `no_leader`, which callers retry, and
    /// names the real cause.
    #[must_use]
    pub fn unreachable(cause: &str) -> Self {
        Self::problem(&Problem::plain(Code::NoLeader, cause).caused_by(Cause::Unreachable))
    }

    /// The response to a request that was refused for this cause.
    #[must_use]
    pub fn refused_for(cause: Cause) -> Self {
        let refusal = Refusal::from(cause);
        let problem = match refusal {
            Refusal::NoLeader => Problem::plain(Code::NoLeader, cause.texts().1).caused_by(cause),
            _ => Problem::refused(&refusal),
        };
        Self::problem(&problem)
    }

    /// The response to an erase that the node refused. An erase has neither attempt nor token, so
    /// the usual advice after an unknown outcome would be wrong.
    #[must_use]
    pub fn refused_erase(refusal: &Refusal) -> Self {
        const UNKNOWN: &str = "the outcome is unknown: check the records before you repeat the \
            erase. If an action has run again since, a second erase also deletes its new result";
        if *refusal == Refusal::OutcomeUnknown {
            return Self::problem(&Problem::plain(refusal.code(), UNKNOWN));
        }
        Self::refused(refusal)
    }

    /// The response to a read of a record.
    #[must_use]
    pub fn record(view: Option<&View>, at: At) -> Self {
        match view {
            Some(view) => Self::ok(&Got { record: Shown::whole(view, at.now_ms), at }),
            None => Self::problem(&Problem::absent("the record does not exist", at)),
        }
    }

    /// The response to a read of a record's payload only.
    #[must_use]
    pub fn payload(view: Option<&View>, at: At) -> Self {
        let payload = match view.map(|view| &view.state) {
            None => return Self::record(None, at),
            Some(ViewState::InProgress { .. }) => {
                return Self::problem(&Problem::absent(
                    "the record is in progress and has no payload yet",
                    at,
                ));
            }
            Some(ViewState::Complete { payload, .. }) => payload,
        };
        match payload {
            None => Self { status: 204, content: None, body: Vec::new(), retry_after_s: None },
            Some(payload) => {
                let kind = payload.kind().unwrap_or("application/octet-stream").to_owned();
                Self {
                    status: 200,
                    content: Some(Content::Payload(kind)),
                    body: payload.body().to_vec(),
                    retry_after_s: None,
                }
            }
        }
    }

    /// The response to a wait.
    #[must_use]
    pub fn waited(waited: &Waited, at: At) -> Self {
        Self::ok(&match waited {
            Waited::Complete(replay) => Outcome::Complete(ReplayBody::new(replay, at)),
            Waited::Absent => Outcome::Absent { at },
            Waited::LeaseExpired => Outcome::LeaseExpired { at },
            Waited::TimedOut { retry_after_ms } => {
                Outcome::Timeout { retry_after_ms: *retry_after_ms, at }
            }
        })
    }

    /// The response to a listing of `scope`.
    #[must_use]
    pub fn list(scope: &str, records: &[Listed], next: Option<&str>, at: At) -> Self {
        let records = records.iter().map(|listed| Line {
            scope,
            key: &listed.key,
            record: Shown::without_payload(&listed.view, at.now_ms),
        });
        let next_page_token = next.map(page_token);
        Self::ok(&Page { records: records.collect(), next_page_token, at })
    }

    /// The response to a listing over all scopes.
    #[must_use]
    pub fn records(records: &[(Name, View)], next: Option<&Name>, at: At) -> Self {
        Self::ok(&Self::page(records, next, at))
    }

    pub(crate) fn page<'a>(records: &'a [(Name, View)], next: Option<&Name>, at: At) -> Page<'a> {
        let records = records.iter().map(|(name, view)| Line {
            scope: name.scope(),
            key: name.key(),
            record: Shown::without_payload(view, at.now_ms),
        });
        let next_page_token = next.map(page_token_of);
        Page { records: records.collect(), next_page_token, at }
    }

    /// The response to a batch. It contains the response of each command, in order.
    #[must_use]
    pub fn batch(results: &[Result<Decided, Refusal>]) -> Self {
        Self::sparse_batch(results.iter().map(Some), &[])
    }

    /// As [`Response::batch`], with `null` for each command that has no result.
    #[must_use]
    pub fn sparse_batch<'r>(
        results: impl ExactSizeIterator<Item = Option<&'r Result<Decided, Refusal>>>,
        details: &[Detail],
    ) -> Self {
        #[derive(Serialize)]
        #[serde(untagged)]
        enum One<'a> {
            Answer { status: u16, body: Outcome<'a> },
            Problem { status: u16, body: Problem<'a> },
        }
        let mut body = Vec::with_capacity(BATCHED_BYTES * results.len());
        body.extend_from_slice(b"{\"results\":[");
        for (place, result) in results.enumerate() {
            let one = result.map(|result| {
                match result.as_ref().map_err(Problem::refused).and_then(outcome_of) {
                    Ok(body) => One::Answer {
                        status: 200,
                        body: body.with_not_kept(not_kept_of(details, place)),
                    },
                    Err(body) => One::Problem { status: body.code.row().status, body },
                }
            });
            if place > 0 {
                body.push(b',');
            }
            // This cannot fail: see `write`.
            drop(serde_json::to_writer(&mut body, &one));
        }
        body.extend_from_slice(b"]}");
        Self::json(200, Content::Json, body)
    }

    /// The response to a batch of which only the valid commands have run. `invalid` has an item for
    /// each command of the request.
    #[must_use]
    pub fn partial_batch(
        invalid: Vec<Option<Refusal>>,
        reply: Reply,
        details: Vec<Detail>,
    ) -> Self {
        let Reply::Batch(decided) = reply else { return Self::refused(&Refusal::OutcomeUnknown) };
        let details = in_whole_batch(details, invalid.iter().map(Option::is_none));
        let mut decided = decided.into_iter();
        let mut next = || decided.next().unwrap_or(Err(Refusal::OutcomeUnknown));
        let results = invalid.into_iter().map(|invalid| invalid.map_or_else(&mut next, Err));
        Self::sparse_batch(results.collect::<Vec<_>>().iter().map(Some), &details)
    }

    /// As [`Response::reply`], with the details of the reply to a single command.
    #[must_use]
    pub fn reply_with(reply: &Reply, details: &[Detail]) -> Self {
        match reply {
            Reply::Answer(decided) => Self::decided_with(decided, details),
            _ => Self::reply(reply, ""),
        }
    }

    /// The response to a request that came in a frame. `scope` is the scope of a listing.
    #[must_use]
    pub fn reply(reply: &Reply, scope: &str) -> Self {
        match reply {
            Reply::Answer(decided) => Self::decided(decided),
            Reply::Batch(results) => Self::batch(results),
            Reply::Record { view, at } => Self::record(view.as_ref(), *at),
            Reply::Waited { waited, at } => Self::waited(waited, *at),
            Reply::List { records, next, at } => Self::list(scope, records, next.as_deref(), *at),
            Reply::Changed(status) => Self::ok(status),
            Reply::Credentials { credentials, at } => Self::credentials(credentials, *at),
            // Only nodes ask for this.
            Reply::Grants(grants) => Self::ok(grants),
            Reply::Records { records, next, at } => Self::records(records, next.as_ref(), *at),
            Reply::Erased(erased) => Self::ok(&Outcome::from(erased)),
            Reply::Quotas { quotas, at } => {
                let quotas = quotas.iter().map(Into::into).collect();
                Self::ok(&QuotaList { quotas, at: *at })
            }
            Reply::Local(known) => Self::reply(&known.clone().into(), scope),
        }
    }

    /// The response to `GET /v1/cluster`.
    #[must_use]
    pub fn cluster(report: &ClusterReport, measurements: &Measurements) -> Self {
        #[derive(Serialize)]
        struct Both<'a> {
            #[serde(flatten)]
            report: &'a ClusterReport,
            #[serde(flatten)]
            measurements: &'a Measurements,
        }
        Self::ok(&Both { report, measurements })
    }

    /// The response to `GET /v1/grants`. None means that everything is allowed.
    #[must_use]
    pub fn grants(grants: Option<Grants>) -> Self {
        Self::ok(&crate::credentials::GrantsBody::from(&grants.unwrap_or_else(Grants::admin)))
    }

    /// The response to `POST /v1/cluster/prefer`.
    #[must_use]
    pub fn preferred(prefer: &Preference) -> Self {
        Self::ok(&serde_json::json!({ "outcome": "preferred", "prefer": prefer }))
    }

    /// The response to `PUT /v1/credentials/{id}`, for the change that it needs.
    #[must_use]
    pub fn declared(change: Option<&AccessChange>, dry_run: bool) -> Self {
        let outcome = match change {
            None => "unchanged",
            Some(AccessChange::Create(_)) => "created",
            Some(AccessChange::Rotate { .. }) => "rotated",
            Some(AccessChange::Revoke(_)) => "revoked",
        };
        Self::ok(&serde_json::json!({ "outcome": outcome, "dry_run": dry_run }))
    }

    /// The response to `GET /v1/policies`.
    #[must_use]
    pub fn policies(policies: &Policies) -> Self {
        #[derive(Serialize)]
        struct Body<'a> {
            manual: Vec<&'a str>,
            #[serde(skip_serializing_if = "Vec::is_empty")]
            manual_prefixes: Vec<&'a str>,
            #[serde(skip_serializing_if = "Vec::is_empty")]
            auto: Vec<&'a str>,
            #[serde(skip_serializing_if = "Vec::is_empty")]
            auto_prefixes: Vec<&'a str>,
        }
        Self::ok(&Body {
            manual: policies.scopes(Steal::Manual),
            manual_prefixes: policies.prefixes(Steal::Manual),
            auto: policies.scopes(Steal::Auto),
            auto_prefixes: policies.prefixes(Steal::Auto),
        })
    }

    /// The response to `POST /v1/log-name`.
    #[must_use]
    pub fn log_name(log_name: &str) -> Self {
        #[derive(Serialize)]
        struct Body<'a> {
            log_name: &'a str,
        }
        Self::ok(&Body { log_name })
    }

    /// The response to `POST /v1/cluster/snapshot`.
    #[must_use]
    pub fn snapshot(snapshot: &SnapshotTaken) -> Self {
        Self::ok(snapshot)
    }

    /// The response to an Origin or Host that is not allowed. `detail` names the rule.
    #[must_use]
    pub fn forbidden(detail: &str) -> Self {
        Self::problem(&Problem::plain(Code::Forbidden, detail))
    }

    /// The response to an unknown path.
    #[must_use]
    pub fn not_found() -> Self {
        Self::problem(&Problem::plain(Code::NotFound, "the path is not a route of this API"))
    }

    /// The response to a route with another method.
    #[must_use]
    pub fn method_not_allowed(request_id: &str) -> Self {
        let detail = "the Allow header says which methods the route takes";
        Self::problem(&Problem::of_request(Code::MethodNotAllowed, detail, request_id))
    }

    /// A response with status 200 and a body of JSON.
    pub fn ok<T: Serialize>(value: &T) -> Self {
        Self::json(200, Content::Json, write(value))
    }

    fn problem(problem: &Problem<'_>) -> Self {
        let retry_after_s = problem.retry_after_s();
        let status = problem.code.row().status;
        Self { retry_after_s, ..Self::json(status, Content::Problem, write(problem)) }
    }

    fn json(status: u16, content: Content, body: Vec<u8>) -> Self {
        Self { status, content: Some(content), body, retry_after_s: None }
    }
}

fn write<T: Serialize>(value: &T) -> Vec<u8> {
    // This can only fail for maps whose keys are not strings. There are none here.
    serde_json::to_vec(value).unwrap_or_default()
}
