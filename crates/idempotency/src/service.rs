//! Decides whether a request is passed through, refused, replayed or run.

use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::header::{HeaderName, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, Request, Response};
use http_body::Body;
use tenure_client::{
    Cause, Fingerprint, LeaseError, Leased, Name, Payload, Refusal, RefusalCause,
    refuse_placeholder,
};
use tokio::sync::{OwnedSemaphorePermit, TryAcquireError};
use tower_service::Service;
use tracing::{debug, error, warn};

use crate::body::{self, ReplyBody};
use crate::coding::Coding;
use crate::fingerprint;
use crate::holder;
use crate::key::{self, Malformed};
use crate::principal::{self, ANONYMOUS, is_placeholder_principal};
use crate::problem::Problem;
use crate::run::{end, run};
use crate::settings::{Settings, guarded};
use crate::site::Site;
use crate::stored::{self, Stored};

/// The name of the response header that is `true` if the response is a replay of an earlier
/// request's response.
pub const IDEMPOTENT_REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");

/// A service that replays the stored response to a request whose `Idempotency-Key` it has seen.
/// [`crate::IdempotencyLayer`] makes it.
#[derive(Debug, Clone)]
pub struct Idempotent<S> {
    inner: S,
    settings: Arc<Settings>,
}

impl<S> Idempotent<S> {
    pub(crate) fn new(inner: S, settings: Arc<Settings>) -> Self {
        Self { inner, settings }
    }
}

impl<S, B, R> Service<Request<B>> for Idempotent<S>
where
    S: Service<Request<B>, Response = Response<R>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    B: Body + From<Bytes> + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    R: Body<Data = Bytes> + Send + 'static,
    R::Error: Send,
{
    type Response = Response<ReplyBody<R>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        // Only the current service was checked to be ready, so it must take the request. The clone
        // replaces it.
        let clone = self.inner.clone();
        let mut ready = mem::replace(&mut self.inner, clone);
        let settings = Arc::clone(&self.settings);
        let (parts, body) = request.into_parts();
        match covered(&settings, &parts) {
            Ok(Some(name)) => Box::pin(async move {
                match admit(&settings, name, &parts, body).await {
                    Ok(Admitted::Run(lease, permit, body)) => {
                        let request = Request::from_parts(parts, B::from(body));
                        run(settings, ready, request, lease, permit).await
                    }
                    Ok(Admitted::Replay(response)) => Ok(response.map(ReplyBody::whole)),
                    Err(problem) => Ok(problem.response(&settings)),
                }
            }),
            Ok(None) => {
                let answered = ready.call(Request::from_parts(parts, body));
                Box::pin(async move { Ok(answered.await?.map(ReplyBody::through)) })
            }
            Err(problem) => Box::pin(async move { Ok(problem.response(&settings)) }),
        }
    }
}

/// The name of a request's record. `None` if the layer does not cover the request.
fn covered(settings: &Settings, parts: &Parts) -> Result<Option<Name>, Problem> {
    let is_excluded = settings.excluded.iter().any(|pattern| pattern.matches(parts.uri.path()));
    if is_excluded || !settings.methods.contains(&parts.method) {
        return Ok(None);
    }
    let key = match &settings.key {
        Some(key) => Ok(key(parts)),
        None => key::read(&parts.headers, &settings.header, settings.is_strict),
    };
    let has_key = !matches!(key, Ok(None));
    if !has_key && !settings.is_required {
        return Ok(None);
    }
    let key = match key {
        Ok(Some(key)) if refuse_placeholder(&key).is_err() => Err(Malformed::Placeholder),
        key => key,
    };
    let key = key.map_err(Problem::KeyMalformed).and_then(|key| key.ok_or(Problem::KeyMissing));
    // Without `allow_anonymous`, the key's errors come first, and the principal is not asked for.
    let principal = (key.is_ok() || settings.allows_anonymous).then(|| (settings.principal)(parts));
    let principal = principal.flatten().filter(|principal| !principal.is_empty());
    match principal.as_deref() {
        None if settings.allows_anonymous && has_key => {
            if let Some(challenge) = principal::challenge(&parts.headers) {
                return Err(Problem::Unauthenticated { challenge });
            }
            settings.first_anonymous.call_once(|| warn_anonymous(parts));
            return Ok(None);
        }
        None | Some(ANONYMOUS) if settings.allows_anonymous => return Ok(None),
        _ => {}
    }
    let key = key?;
    let principal = principal
        .filter(|principal| principal != ANONYMOUS && !is_placeholder_principal(principal))
        .ok_or(Problem::NoPrincipal)?;
    let name = settings.name(&principal, &key).map_err(|invalid| internal(&invalid))?;
    Ok(Some(name))
}

fn warn_anonymous(parts: &Parts) {
    warn!(
        method = %parts.method,
        path = parts.uri.path(),
        "a request has a key but no principal, so it is not deduplicated. If it is from a user, \
         put the authentication outside the layer. This is logged once"
    );
}

/// What happens to a covered request.
enum Admitted {
    /// The request runs. It holds the record, and this is its body.
    Run(tenure_client::Lease, OwnedSemaphorePermit, Bytes),
    /// The request gets the response of an earlier one.
    Replay(Response<Bytes>),
}

/// Reads the body and acquires the record. No handler has run when this returns or is dropped.
async fn admit<B>(
    settings: &Settings,
    name: Name,
    parts: &Parts,
    body: B,
) -> Result<Admitted, Problem>
where
    B: Body,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let body = body::read(body, settings.request_limit).await?;
    let fingerprint = match &settings.identity {
        Some(identity) => fingerprint::of_identity(&identity(parts, &body)),
        None => fingerprint::of(parts, &body),
    };
    let fingerprint = fingerprint.map_err(|invalid| internal(&invalid))?;
    let retry_after_s = settings.retry_after_s(Duration::MAX);
    let permit =
        Arc::clone(&settings.running).try_acquire_owned().map_err(|error| match error {
            TryAcquireError::NoPermits => Problem::TooManyRunning { retry_after_s },
            TryAcquireError::Closed => Problem::ShuttingDown { retry_after_s },
        })?;
    let route = guarded(|| (settings.route)(parts)).flatten();
    let client = settings.client.in_trace(holder::trace_parent(parts)).on_route(route.as_deref());
    let holder = holder::name(&client.process_name(), route.as_deref(), parts);
    let asked = client.lease(name.scope(), name.key()).holder(holder);
    let asked = asked.lease(settings.lease).ttl(settings.ttl).wait(settings.wait);
    let acquire = |fingerprint| Box::pin(asked.clone().fingerprint(fingerprint).acquire());
    let mut leased = acquire(fingerprint.clone()).await;
    // An instance of an earlier version, or with other settings, has hashed the same bytes.
    if let Err(LeaseError::FingerprintMismatch { stored, .. }) = &leased
        && fingerprint::of_bytes(parts, &body).is_ok_and(|of_bytes| of_bytes == *stored)
    {
        leased = acquire(stored.clone()).await;
    }
    if let Err(refusal) = &leased
        && let Some(redirected) = redirected(settings, parts, &body, refusal)
    {
        leased = acquire(redirected).await;
        // The record has gone meanwhile. A handler runs only under its own request's fingerprint.
        if let Ok(Leased::Held(lease)) = leased {
            end(lease, Cause::NotBegun).await;
            leased = acquire(fingerprint).await;
        }
    }
    match leased {
        Ok(Leased::Held(mut lease)) => {
            lease.end_on_drop(Cause::NotBegun);
            Ok(Admitted::Run(lease, permit, body))
        }
        Ok(Leased::Replay(replay)) => {
            check_site(settings, &name, replay.payload.as_deref(), parts)?;
            replayed(&name, replay.payload.as_deref(), &parts.headers).await.map(Admitted::Replay)
        }
        Err(error) => Err(refused(settings, &name, parts, error)),
    }
}

/// The fingerprint of the request after a router's redirect that adds or removes the trailing slash,
/// if the refused record may have it.
fn redirected(
    settings: &Settings,
    parts: &Parts,
    body: &[u8],
    refusal: &LeaseError,
) -> Option<Fingerprint> {
    let other = || fingerprint::with_other_slash(parts, body).ok();
    match refusal {
        _ if settings.identity.is_some() => None,
        LeaseError::FingerprintMismatch { stored, .. } => other().filter(|other| other == stored),
        // This refusal does not name the record's fingerprint.
        LeaseError::InProgress { fingerprint_differs: true, .. } => other(),
        _ => None,
    }
}

/// Refuses a replay to another site, or to another endpoint of a webhook's route.
fn check_site(
    settings: &Settings,
    name: &Name,
    payload: Option<&Payload>,
    request: &Parts,
) -> Result<(), Problem> {
    let (first, own) = (stored::site(payload), Site::of(request));
    let (part, remedy) = if first.has_other_path(&own) {
        ("path", "Give each endpoint its own route")
    } else if first.has_other_host(&own) && !settings.allows_any_host {
        ("host name", "If both names belong to one site, set any_host")
    } else {
        return Ok(());
    };
    if settings.may_warn() {
        warn!(record = %name, "a request was refused, because it already ran under another {part}. {remedy}");
    }
    Err(Problem::RanElsewhere)
}

/// The stored response, for a request with these header fields.
async fn replayed(
    name: &Name,
    payload: Option<&Payload>,
    request: &HeaderMap,
) -> Result<Response<Bytes>, Problem> {
    let mut response = match stored::read(payload) {
        Some(Stored::Response(response)) => response.map(Bytes::from),
        Some(Stored::NotKept(status)) => {
            return Err(Problem::NotKept { response_status: status.map(u16::from) });
        }
        None => {
            error!(record = %name, "the record holds no response that this version reads");
            return Err(Problem::Unreadable);
        }
    };
    response.headers_mut().insert(IDEMPOTENT_REPLAYED, HeaderValue::from_static("true"));
    let Some(coding) = Coding::unaccepted(&response, request) else { return Ok(response) };
    let decoded = tokio::task::spawn_blocking(move || coding.decode(response)).await;
    decoded.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
        debug!(record = %name, %error, "the stored response cannot be decoded");
        Problem::CodingNotAccepted(coding)
    })
}

fn refused(settings: &Settings, name: &Name, parts: &Parts, error: LeaseError) -> Problem {
    let retry_after_s = settings.retry_after_s(Duration::MAX);
    // The record of a multipart request may hold the hash of its bytes. Only the refusal for a
    // complete record names it.
    let is_multipart = fingerprint::boundary(parts).is_some();
    match error {
        LeaseError::FingerprintMismatch { .. } => Problem::KeyReused,
        LeaseError::InProgress { fingerprint_differs: true, .. } if !is_multipart => {
            Problem::KeyReused
        }
        LeaseError::InProgress { .. } if error.is_expired() => Problem::Expired { retry_after_s },
        LeaseError::InProgress { retry_after_ms, .. } => {
            let left = Duration::from_millis(retry_after_ms);
            Problem::InProgress { retry_after_s: settings.retry_after_s(left) }
        }
        LeaseError::Closed => Problem::ShuttingDown { retry_after_s },
        LeaseError::Invalid(invalid) => internal(&invalid),
        LeaseError::Call(_) | LeaseError::LeaseLost(_) | LeaseError::TooSlow | _ => {
            // The caller cannot tell an outage from a wrong credential, so the log must.
            if settings.may_warn() {
                let causes =
                    std::iter::successors(Some(&error as &dyn std::error::Error), |error| {
                        (*error).source()
                    });
                let error = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
                warn!(record = %name, %error, "could not get a lease, so the request was not processed");
            }
            match exceeded_limit(&error) {
                Some(limit) => Problem::StoreLimited { retry_after_s, limit },
                None => Problem::StoreUnreachable { retry_after_s },
            }
        }
    }
}

fn exceeded_limit(error: &LeaseError) -> Option<&'static str> {
    let LeaseError::Call(error) = error else { return None };
    match (error.refusal(), error.refusal_cause()) {
        (Some(Refusal::QuotaExceeded { .. }), _) => Some("quota"),
        (_, Some(RefusalCause::RateLimit)) => Some("rate limit"),
        _ => None,
    }
}

fn internal(invalid: &tenure_state_machine::Invalid) -> Problem {
    error!(%invalid, "a request cannot be converted to a command");
    Problem::Internal
}
