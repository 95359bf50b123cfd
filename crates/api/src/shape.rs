//! The JSON forms of answers. Their members have the order of the documentation. All members are
//! always present, with `null` if there is no value. No answer contains an attempt, because a
//! caller that knows the attempt counts as the holder.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Serialize, Serializer};
use tenure_state_machine::access::AccessDone;
use tenure_state_machine::quota::QuotaDone;
use tenure_state_machine::{Answer, At, Completion, Name, Payload, Record, Replay, TookOver, time};

use crate::credentials::CredentialLine;
use crate::erase::{EraseFrom, Erased};
use crate::frame::Decided;
use crate::not_kept::Oversized;
use crate::problem::Problem;
use crate::quotas::QuotaLine;
use crate::view::{View, ViewState};

/// The JSON form of an answer to a command. Refusals become problems.
#[expect(clippy::result_large_err, reason = "a problem is written at once, and never passed on")]
pub(crate) fn outcome_of(decided: &Decided) -> Result<Outcome<'_>, Problem<'_>> {
    let at = decided.at;
    Ok(match &decided.answer {
        Answer::Acquired { token, lease_until_ms, ttl_until_ms, resumed, took_over } => {
            Outcome::Acquired {
                token: token.get(),
                lease_until_ms: *lease_until_ms,
                ttl_until_ms: *ttl_until_ms,
                resumed: *resumed,
                took_over: took_over.as_ref().map(TookOverBody::from),
                at,
            }
        }
        Answer::Replay(replay) => Outcome::Replay(ReplayBody::new(replay, at)),
        Answer::Completed(Completion { token, completed_ms, expires_ms }) => Outcome::Completed {
            token: token.get(),
            completed_ms: *completed_ms,
            expires_ms: *expires_ms,
            not_kept: None,
            at,
        },
        Answer::AlreadyComplete(Completion { token, completed_ms, expires_ms }) => {
            Outcome::AlreadyComplete {
                token: token.get(),
                completed_ms: *completed_ms,
                expires_ms: *expires_ms,
                not_kept: None,
                at,
            }
        }
        Answer::Released => Outcome::Released { at },
        Answer::Abandoned => Outcome::Abandoned { at },
        Answer::Extended { token, lease_until_ms } => {
            Outcome::Extended { token: token.get(), lease_until_ms: *lease_until_ms, at }
        }
        Answer::Purged { deleted, more } => Outcome::Purged { deleted: *deleted, more: *more, at },
        Answer::InProgress { retry_after_ms, holder, token, fingerprint_differs } => {
            let (wait_ms, differs) = (*retry_after_ms, *fingerprint_differs);
            return Err(Problem::in_progress(wait_ms, holder, *token, differs, at));
        }
        Answer::FingerprintMismatch { stored, received } => {
            return Err(Problem::fingerprint_mismatch(stored, received, at));
        }
        Answer::LeaseLost(lost) => return Err(Problem::lease_lost(lost, at)),
        Answer::Erased { deleted, kept } => Outcome::Erased {
            deleted: u64::from(*deleted),
            kept: u64::from(*kept),
            erased_through: Some(Through { index: at.index }),
            pending: None,
            next_page_token: None,
            at,
        },
        Answer::TooLate => return Err(Problem::too_late(at)),
        Answer::AcquiredAll { token, lease_until_ms, resumed, took_over }
        | Answer::AcquiredAllManual { token, lease_until_ms, resumed, took_over } => {
            Outcome::AcquiredAll {
                token: token.get(),
                lease_until_ms: *lease_until_ms,
                resumed: *resumed,
                took_over: took_over.iter().map(|one| one.as_ref().map(Into::into)).collect(),
                manual: matches!(decided.answer, Answer::AcquiredAllManual { .. }),
                at,
            }
        }
        Answer::Blocked { position, by } => return Err(Problem::blocked(*position, by, at)),
        Answer::HandedOver => Outcome::HandedOver { at },
        Answer::Policy { is_set: true } => Outcome::Set { at },
        Answer::Policy { is_set: false } => return Err(Problem::policies_full(at)),
        Answer::Noted => Outcome::Noted { at },
        Answer::Access(Ok(done)) => match *done {
            AccessDone::Created { expires_ms } => Outcome::Created { expires_ms, at },
            AccessDone::Revoked => Outcome::Revoked { at },
            AccessDone::Rotated { overlap_until_ms } => Outcome::Rotated { overlap_until_ms, at },
        },
        Answer::QuotaExceeded(exceeded) => {
            return Err(Problem::quota_exceeded(exceeded, Some(at)));
        }
        Answer::Quota(done) => match Problem::quota_refused(*done, at) {
            Some(problem) => return Err(problem),
            None if *done == QuotaDone::Removed => Outcome::Removed { at },
            None => Outcome::Set { at },
        },
        Answer::Access(Err(refused)) => return Err(Problem::access_refused(*refused, at)),
    })
}

/// All answers with status 200 and an `outcome`.
#[derive(Debug, Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub(crate) enum Outcome<'a> {
    Acquired {
        token: u64,
        lease_until_ms: u64,
        ttl_until_ms: u64,
        resumed: bool,
        took_over: Option<TookOverBody<'a>>,
        at: At,
    },
    #[serde(rename = "acquired")]
    AcquiredAll {
        token: u64,
        lease_until_ms: u64,
        resumed: bool,
        took_over: Vec<Option<TookOverBody<'a>>>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        manual: bool,
        at: At,
    },
    HandedOver {
        at: At,
    },
    Replay(ReplayBody<'a>),
    Completed {
        token: u64,
        completed_ms: u64,
        expires_ms: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        not_kept: Option<Oversized>,
        at: At,
    },
    AlreadyComplete {
        token: u64,
        completed_ms: u64,
        expires_ms: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        not_kept: Option<Oversized>,
        at: At,
    },
    Released {
        at: At,
    },
    Abandoned {
        at: At,
    },
    Extended {
        token: u64,
        lease_until_ms: u64,
        at: At,
    },
    Purged {
        deleted: u32,
        more: bool,
        at: At,
    },
    Erased {
        deleted: u64,
        kept: u64,
        erased_through: Option<Through>,
        pending: Option<&'a [u64]>,
        next_page_token: Option<String>,
        at: At,
    },
    /// Never sent over HTTP: only commands of the leader have this answer.
    Noted {
        at: At,
    },
    Created {
        expires_ms: Option<u64>,
        at: At,
    },
    Revoked {
        at: At,
    },
    /// A quota or a policy was set.
    Set {
        at: At,
    },
    /// A quota was removed.
    Removed {
        at: At,
    },
    Rotated {
        overlap_until_ms: Option<u64>,
        at: At,
    },
    Complete(ReplayBody<'a>),
    Absent {
        at: At,
    },
    LeaseExpired {
        at: At,
    },
    Timeout {
        retry_after_ms: u64,
        at: At,
    },
}

impl Outcome<'_> {
    /// Adds to the outcome of a complete that its result was not kept.
    pub(crate) fn with_not_kept(mut self, oversized: Option<Oversized>) -> Self {
        if let Self::Completed { not_kept, .. } | Self::AlreadyComplete { not_kept, .. } = &mut self
        {
            *not_kept = oversized;
        }
        self
    }
}

/// Everything up to this log index is done.
#[derive(Debug, Serialize)]
pub(crate) struct Through {
    index: u64,
}

impl<'a> From<&'a Erased> for Outcome<'a> {
    fn from(erased: &'a Erased) -> Self {
        let Erased { deleted, kept, next, pending, at } = erased;
        let is_complete = next.is_none();
        Self::Erased {
            deleted: *deleted,
            kept: *kept,
            erased_through: is_complete.then_some(Through { index: at.index }),
            pending: is_complete.then_some(pending.as_slice()),
            next_page_token: next.as_ref().map(EraseFrom::page_token),
            at: *at,
        }
    }
}

/// The answer to a change that made a new secret. The only answer with a secret, so it has no
/// `Debug`.
#[derive(Serialize)]
pub(crate) struct Issued<'a> {
    pub(crate) id: &'a str,
    pub(crate) credential: &'a str,
    #[serde(flatten)]
    pub(crate) outcome: Outcome<'a>,
}

/// All quotas.
#[derive(Debug, Serialize)]
pub(crate) struct QuotaList<'a> {
    pub(crate) quotas: Vec<QuotaLine<'a>>,
    pub(crate) at: At,
}

/// All credentials.
#[derive(Debug, Serialize)]
pub(crate) struct Credentials<'a> {
    pub(crate) credentials: Vec<CredentialLine<'a>>,
    pub(crate) at: At,
}

#[derive(Debug, Serialize)]
pub(crate) struct TookOverBody<'a> {
    token: u64,
    holder: &'a str,
    acquired_ms: u64,
}

impl<'a> From<&'a TookOver> for TookOverBody<'a> {
    fn from(took_over: &'a TookOver) -> Self {
        let TookOver { token, holder, acquired_ms } = took_over;
        Self { token: token.get(), holder: holder.as_str(), acquired_ms: *acquired_ms }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct ReplayBody<'a> {
    token: u64,
    payload: Option<PayloadBody<'a>>,
    completed_ms: u64,
    expires_ms: u64,
    at: At,
}

impl<'a> ReplayBody<'a> {
    pub(crate) fn new(replay: &'a Replay, at: At) -> Self {
        let Replay { token, payload, completed_ms, expires_ms } = replay;
        Self {
            token: token.get(),
            payload: payload.as_deref().map(PayloadBody::from),
            completed_ms: *completed_ms,
            expires_ms: *expires_ms,
            at,
        }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct PayloadBody<'a> {
    r#type: Option<&'a str>,
    #[serde(serialize_with = "base64")]
    body: &'a [u8],
    attributes: &'a BTreeMap<String, String>,
}

fn base64<S: Serializer>(body: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(body))
}

impl<'a> From<&'a Payload> for PayloadBody<'a> {
    fn from(payload: &'a Payload) -> Self {
        Self { r#type: payload.kind(), body: payload.body(), attributes: payload.attributes() }
    }
}

/// The answer to a read of one record.
#[derive(Debug, Serialize)]
pub(crate) struct Got<'a> {
    #[serde(flatten)]
    pub(crate) record: Shown<'a>,
    pub(crate) at: At,
}

/// One page of a listing.
#[derive(Debug, Serialize)]
pub(crate) struct Page<'a> {
    pub(crate) records: Vec<Line<'a>>,
    pub(crate) next_page_token: Option<String>,
    pub(crate) at: At,
}

/// One record of a listing.
#[derive(Debug, Serialize)]
pub(crate) struct Line<'a> {
    pub(crate) scope: &'a str,
    pub(crate) key: &'a str,
    #[serde(flatten)]
    pub(crate) record: Shown<'a>,
}

/// The JSON form of a record in a listing, at the cluster time `now_ms`: without its payload.
#[must_use]
pub fn listed(name: &Name, record: &Record, now_ms: u64) -> Vec<u8> {
    let view = View::from(record);
    let record = Shown::without_payload(&view, now_ms);
    // This cannot fail: a record always has a JSON form.
    serde_json::to_vec(&Line { scope: name.scope(), key: name.key(), record }).unwrap_or_default()
}

/// The readable part of a record.
#[derive(Debug, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(crate) enum Shown<'a> {
    InProgress {
        token: u64,
        holder: &'a str,
        acquired_ms: u64,
        lease_until_ms: u64,
        lease_left_ms: u64,
        ttl_until_ms: u64,
        fingerprint: Option<&'a str>,
    },
    Complete {
        token: u64,
        holder: &'a str,
        completed_ms: u64,
        expires_ms: u64,
        /// The outer option is `None` in a listing, which has no member `payload`.
        #[serde(skip_serializing_if = "Option::is_none")]
        payload: Option<Option<PayloadBody<'a>>>,
        fingerprint: Option<&'a str>,
    },
}

impl<'a> Shown<'a> {
    /// With the payload, for a read of one record.
    pub(crate) fn whole(view: &'a View, now_ms: u64) -> Self {
        let mut shown = Self::without_payload(view, now_ms);
        if let (Self::Complete { payload: member, .. }, ViewState::Complete { payload, .. }) =
            (&mut shown, &view.state)
        {
            *member = Some(payload.as_deref().map(PayloadBody::from));
        }
        shown
    }

    /// Without the payload, for a listing.
    pub(crate) fn without_payload(view: &'a View, now_ms: u64) -> Self {
        let (token, holder) = (view.token.get(), view.holder.as_str());
        let fingerprint = view.fingerprint.as_ref().map(|print| print.as_str());
        match &view.state {
            ViewState::InProgress { acquired_ms, lease_until_ms, ttl_until_ms } => {
                Self::InProgress {
                    token,
                    holder,
                    acquired_ms: *acquired_ms,
                    lease_until_ms: *lease_until_ms,
                    lease_left_ms: time::left(*lease_until_ms, now_ms),
                    ttl_until_ms: *ttl_until_ms,
                    fingerprint,
                }
            }
            ViewState::Complete { completed_ms, expires_ms, payload: _ } => Self::Complete {
                token,
                holder,
                completed_ms: *completed_ms,
                expires_ms: *expires_ms,
                payload: None,
                fingerprint,
            },
        }
    }
}
