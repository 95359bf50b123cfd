//! The layer's own answers, as RFC 9457 problems. This is the only table of them.

use std::borrow::Cow;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use serde::Serialize;

use crate::body::ReplyBody;
use crate::coding::Coding;
use crate::key::{IDEMPOTENCY_KEY, Malformed};
use crate::principal;
use crate::settings::{Settings, guarded};

pub(crate) const MEDIA_TYPE: &str = "application/problem+json";
pub(crate) const TYPE_PREFIX: &str = "urn:tenure:problem:";

/// Why the layer answers a request itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Problem {
    /// The request has no key, but needs one.
    KeyMissing,
    /// The header field is not a valid key.
    KeyMalformed(Malformed),
    /// The request's body ended with an error.
    BodyBroken,
    /// The request has no principal.
    NoPrincipal,
    /// The request has credentials, but no principal.
    Unauthenticated { challenge: HeaderValue },
    /// An earlier request with this key is still running.
    InProgress { retry_after_s: u64 },
    /// The holder of an earlier request is gone, and in this scope only an operator may go on.
    Expired { retry_after_s: u64 },
    /// An earlier request ran, but the record does not have its response.
    NotKept { response_status: Option<u16> },
    /// The stored response has a coding that the request does not accept, and cannot be decoded.
    CodingNotAccepted(Coding),
    /// The request's body is over the limit.
    BodyTooLarge { limit: usize },
    /// The key was used for another request.
    KeyReused,
    /// The request ran under another host name or path.
    RanElsewhere,
    /// The record was not written by this layer, or by a later version of it.
    Unreadable,
    /// The handler answered, but the response's body ended with an error.
    ResponseBroken,
    /// The store did not answer before the handler could run.
    StoreUnreachable { retry_after_s: u64 },
    /// The store refused the request because of this limit.
    StoreLimited { retry_after_s: u64, limit: &'static str },
    /// Too many handlers are running.
    TooManyRunning { retry_after_s: u64 },
    /// The layer is shutting down and starts no more handlers.
    ShuttingDown { retry_after_s: u64 },
    /// The lease was lost while the handler ran.
    LeaseLost { retry_after_s: u64 },
    /// A defect: the layer could not build a command.
    Internal,
}

/// Whether the layer refused a request, or failed it after its handler had started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The request was refused before its handler ran or, in a handler with a SQL receipt, before
    /// the body of that transaction ran. An earlier request with the key may have run.
    Refused,
    /// A handler ran for the request, to its end or in part.
    Unknown,
}

struct Row {
    status: StatusCode,
    code: &'static str,
    title: &'static str,
    retryable: bool,
    outcome: Outcome,
}

impl Problem {
    #[rustfmt::skip]
    fn row(&self) -> Row {
        use Outcome::{Refused, Unknown};
        const AGAIN: bool = true;
        const NEVER: bool = false;
        let (status, code, title, retryable, outcome) = match self {
            Self::KeyMissing              => (StatusCode::BAD_REQUEST, "key_missing", "Idempotency-Key is missing", NEVER, Refused),
            Self::KeyMalformed(_)         => (StatusCode::BAD_REQUEST, "key_malformed", "Idempotency-Key is malformed", NEVER, Refused),
            Self::BodyBroken              => (StatusCode::BAD_REQUEST, "body_broken", "The request body is truncated", AGAIN, Refused),
            Self::Unauthenticated { .. }  => (StatusCode::UNAUTHORIZED, "unauthenticated", "The request's credentials name no principal", NEVER, Refused),
            Self::NoPrincipal             => (StatusCode::FORBIDDEN, "no_principal", "The request has no principal", NEVER, Refused),
            Self::InProgress { .. } |
            Self::Expired { .. }          => (StatusCode::CONFLICT, "in_progress", "A request is outstanding for this Idempotency-Key", AGAIN, Refused),
            Self::NotKept { .. }          => (StatusCode::CONFLICT, "response_not_kept", "The request already ran, and its response was not kept", NEVER, Refused),
            Self::CodingNotAccepted(_)    => (StatusCode::NOT_ACCEPTABLE, "coding_not_accepted", "The request already ran, and its response has another content coding", NEVER, Refused),
            Self::BodyTooLarge { .. }     => (StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", "The request's body is over the limit", NEVER, Refused),
            Self::KeyReused               => (StatusCode::UNPROCESSABLE_ENTITY, "key_reused", "Idempotency-Key is already used", NEVER, Refused),
            Self::RanElsewhere            => (StatusCode::UNPROCESSABLE_ENTITY, "ran_elsewhere", "The request already ran under another host name or path", NEVER, Refused),
            Self::Unreadable              => (StatusCode::INTERNAL_SERVER_ERROR, "record_unreadable", "The record holds no response", NEVER, Refused),
            Self::ResponseBroken          => (StatusCode::INTERNAL_SERVER_ERROR, "response_broken", "The response body is truncated", AGAIN, Unknown),
            Self::Internal                => (StatusCode::INTERNAL_SERVER_ERROR, "internal", "The service hit an unexpected error", NEVER, Refused),
            Self::StoreLimited { .. } |
            Self::StoreUnreachable { .. } => (StatusCode::SERVICE_UNAVAILABLE, "store_unreachable", "The idempotency key store is unavailable", AGAIN, Refused),
            Self::TooManyRunning { .. }   => (StatusCode::SERVICE_UNAVAILABLE, "too_many_running", "Too many requests are running", AGAIN, Refused),
            Self::ShuttingDown { .. }     => (StatusCode::SERVICE_UNAVAILABLE, "shutting_down", "The service is shutting down", AGAIN, Refused),
            Self::LeaseLost { .. }        => (StatusCode::SERVICE_UNAVAILABLE, "lease_lost", "The request was stopped: lease lost", AGAIN, Unknown),
        };
        Row { status, code, title, retryable, outcome }
    }

    fn detail(&self) -> Cow<'static, str> {
        let detail = match self {
            Self::KeyMissing => {
                "send an Idempotency-Key that is new for each new request, and the same for its retries"
            }
            Self::KeyMalformed(malformed) => return malformed.to_string().into(),
            Self::BodyBroken => "the request was not processed: retry with the same key",
            Self::NoPrincipal => "keys are stored per principal, and this request has no principal",
            Self::Unauthenticated { .. } => {
                "the request was not processed: authenticate again, and retry with the same key"
            }
            Self::RanElsewhere => {
                "the request is not run again: retry where it was first sent to get its response"
            }
            Self::InProgress { .. } => {
                "the request is in progress: retry with the same key to get its response"
            }
            Self::Expired { .. } => {
                "the request may have run, and is not run again until an operator of the service \
                 resolves it"
            }
            Self::CodingNotAccepted(coding) => {
                let coding = coding.name();
                return format!(
                    "the request is not run again: retry with Accept-Encoding: {coding}"
                )
                .into();
            }
            Self::NotKept { response_status: None } => {
                "the request has completed and is not run again: look up its result in another \
                 way"
            }
            Self::NotKept { response_status: Some(response_status) } => {
                return format!(
                    "the request got status {response_status} and is not run again: \
                    look up its result in another way"
                )
                .into();
            }
            Self::BodyTooLarge { limit } => {
                return format!("the request was not processed: the limit is {limit} bytes").into();
            }
            Self::KeyReused => {
                "the key was used with a different method, path, query or body: use a new key \
                 for a new request"
            }
            Self::Unreadable => {
                "the request is not run again: another program or a later version wrote this record"
            }
            Self::StoreLimited { limit, .. } => {
                return format!(
                    "the request was not processed, because the service has exceeded its {limit} in \
                     the store: retry later with the same key"
                ).into();
            }
            Self::StoreUnreachable { .. } => {
                "the request was not processed: retry with the same key"
            }
            Self::TooManyRunning { .. } | Self::ShuttingDown { .. } => {
                "the request was not processed: retry later with the same key"
            }
            Self::ResponseBroken | Self::LeaseLost { .. } => {
                "the request ran in part, and may run again: retry with the same key"
            }
            Self::Internal => "the request was not processed: see the service's log",
        };
        detail.into()
    }

    fn retry_after_s(&self) -> Option<u64> {
        match self {
            Self::InProgress { retry_after_s }
            | Self::Expired { retry_after_s }
            | Self::StoreUnreachable { retry_after_s }
            | Self::StoreLimited { retry_after_s, .. }
            | Self::TooManyRunning { retry_after_s }
            | Self::ShuttingDown { retry_after_s }
            | Self::LeaseLost { retry_after_s } => Some(*retry_after_s),
            Self::KeyMissing
            | Self::KeyMalformed(_)
            | Self::BodyBroken
            | Self::NoPrincipal
            | Self::Unauthenticated { .. }
            | Self::RanElsewhere
            | Self::NotKept { .. }
            | Self::BodyTooLarge { .. }
            | Self::CodingNotAccepted(_)
            | Self::KeyReused
            | Self::Unreadable
            | Self::ResponseBroken
            | Self::Internal => None,
        }
    }

    pub(crate) fn refusal(&self) -> Refusal {
        let Row { status, code, title, retryable, outcome } = self.row();
        Refusal {
            retryable,
            response_status: if let Self::NotKept { response_status } = self {
                *response_status
            } else {
                None
            },
            expired: matches!(self, Self::Expired { .. }),
            retry_after_s: self.retry_after_s(),
            challenge: if let Self::Unauthenticated { challenge } = self {
                Some(challenge.clone())
            } else {
                None
            },
            is_done: matches!(self, Self::NotKept { .. } | Self::CodingNotAccepted(_)),
            ..Refusal::new(status, code, title, outcome, self.detail())
        }
    }

    /// The problem as a response.
    pub(crate) fn response<B>(&self, settings: &Settings) -> Response<ReplyBody<B>> {
        let mut refusal = self.refusal();
        if settings.header != IDEMPOTENCY_KEY {
            refusal.detail =
                refusal.detail.replace("Idempotency-Key", settings.header.as_str()).into();
        }
        let shaped = settings.refusal.as_ref().and_then(|shape| guarded(|| shape(&refusal)));
        let mut response = refusal.into_response();
        if let Some((kind, body)) = shaped {
            response.headers_mut().insert(CONTENT_TYPE, kind);
            *response.body_mut() = body;
        }
        response.map(ReplyBody::whole)
    }
}

/// An error response from the layer itself, not from your handler. It serializes as RFC 9457
/// problem details. Use [`IdempotencyBuilder::refusal`](crate::IdempotencyBuilder::refusal) to
/// change the body.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Refusal {
    r#type: String,
    /// A short, human-readable summary of the error.
    pub title: &'static str,
    /// The HTTP status code of the response.
    pub status: u16,
    /// A human-readable explanation of what the caller should do.
    pub detail: Cow<'static, str>,
    /// A machine-readable error code, such as `in_progress` or `key_reused`.
    pub code: &'static str,
    /// Whether the same request may succeed later.
    pub retryable: bool,
    /// Whether this request was refused, or its handler may have had an effect.
    pub outcome: Outcome,
    /// With `response_not_kept`: the status of the first response, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_status: Option<u16>,
    /// With the code `in_progress`: whether the lease has expired in a manual scope, so that
    /// retries fail until an operator resolves it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub expired: bool,
    #[serde(skip)]
    retry_after_s: Option<u64>,
    #[serde(skip)]
    challenge: Option<HeaderValue>,
    #[serde(skip)]
    is_done: bool,
}

impl Refusal {
    /// Creates an error in the layer's format, for a service that wraps the layer. A 5xx status
    /// makes it retryable.
    #[must_use]
    pub fn new(
        status: StatusCode,
        code: &'static str,
        title: &'static str,
        outcome: Outcome,
        detail: impl Into<Cow<'static, str>>,
    ) -> Self {
        Self {
            r#type: format!("{TYPE_PREFIX}{code}"),
            title,
            status: status.as_u16(),
            detail: detail.into(),
            code,
            retryable: status.is_server_error(),
            outcome,
            response_status: None,
            expired: false,
            retry_after_s: (status == StatusCode::SERVICE_UNAVAILABLE).then_some(1),
            challenge: None,
            is_done: false,
        }
    }

    /// The refusal of a request without a principal, if it has credentials. It is public only for
    /// the proxy.
    #[doc(hidden)]
    #[must_use]
    pub fn unauthenticated(request: &HeaderMap) -> Option<Self> {
        Some(Problem::Unauthenticated { challenge: principal::challenge(request)? }.refusal())
    }

    /// Whether an earlier request with this key ran to completion, but its response cannot be
    /// replayed.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Converts the error to an HTTP response. The response's extensions contain the `Refusal`.
    #[must_use]
    pub fn into_response(self) -> Response<Bytes> {
        let mut response = Response::new(serde_json::to_vec(&self).unwrap_or_default().into());
        *response.status_mut() =
            self.status.try_into().unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        headers.extend(self.retry_after_s.map(|seconds| (RETRY_AFTER, HeaderValue::from(seconds))));
        headers.extend(self.challenge.clone().map(|challenge| (WWW_AUTHENTICATE, challenge)));
        response.extensions_mut().insert(self);
        response
    }
}
