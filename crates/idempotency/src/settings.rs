//! The settings of a layer, and their checks.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use http::header::{HeaderName, HeaderValue};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use tenure_client::defaults::{LEASE_MS, TTL_MS, WAIT_MAX_MS, WAIT_MS};
use tenure_client::{Cause, Client, Name, OnError};
use tenure_state_machine::limits::BODY_BYTES;
use tenure_state_machine::{Invalid, command};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::error;

use crate::exclude::Pattern;
use crate::fingerprint;
use crate::holder;
use crate::key::IDEMPOTENCY_KEY;
use crate::problem::Refusal;

/// The default maximum body size of a request that is deduplicated, in bytes (1 MiB).
pub const REQUEST_BYTES: usize = BODY_BYTES;
/// The default maximum number of concurrent requests that are deduplicated. Handlers whose clients
/// have disconnected count, too. Otherwise a client could start any number of handlers by sending
/// requests and disconnecting.
pub const RUNNING: u32 = 1024;
/// The default maximum for the `Retry-After` header that a duplicate gets while the first request
/// is running.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(crate) type Principal = dyn Fn(&Parts) -> Option<String> + Send + Sync;
pub(crate) type Key = dyn Fn(&Parts) -> Option<String> + Send + Sync;
pub(crate) type Route = dyn Fn(&Parts) -> Option<String> + Send + Sync;
pub(crate) type Stores = dyn Fn(StatusCode) -> bool + Send + Sync;
pub(crate) type StoresIf = dyn Fn(&Response<Bytes>) -> bool + Send + Sync;
pub(crate) type RetryIf = dyn Fn(&http::response::Parts) -> bool + Send + Sync;
pub(crate) type Strip = dyn Fn(&mut Response<Bytes>) + Send + Sync;
pub(crate) type Identity = dyn Fn(&Parts, &[u8]) -> Vec<u8> + Send + Sync;
pub(crate) type Shape = dyn Fn(&Refusal) -> (HeaderValue, Bytes) + Send + Sync;

/// Calls a user's function where its panic must not decide what happens. `None` if it panics.
pub(crate) fn guarded<T>(hook: impl FnOnce() -> T) -> Option<T> {
    let returned = catch_unwind(AssertUnwindSafe(hook));
    returned.inspect_err(|_| error!("a callback in the layer's settings panicked")).ok()
}

/// Settings of an [`IdempotencyLayer`](crate::IdempotencyLayer). Call `build` to create the layer.
#[derive(Debug)]
#[must_use = "it is not a layer yet"]
pub struct IdempotencyBuilder(Settings);

pub(crate) struct Settings {
    pub(crate) client: Client,
    service: String,
    pub(crate) principal: Box<Principal>,
    pub(crate) key: Option<Box<Key>>,
    pub(crate) route: Box<Route>,
    pub(crate) header: HeaderName,
    pub(crate) stores: Option<Box<Stores>>,
    pub(crate) retry_if: Option<Box<RetryIf>>,
    pub(crate) buffers_unstored: bool,
    pub(crate) stores_if: Option<Box<StoresIf>>,
    pub(crate) strip: Option<Box<Strip>>,
    pub(crate) identity: Option<Box<Identity>>,
    pub(crate) refusal: Option<Box<Shape>>,
    pub(crate) methods: Vec<Method>,
    pub(crate) excluded: Vec<Pattern>,
    pub(crate) allows_anonymous: bool,
    /// Logs the first anonymous request that has a key.
    pub(crate) first_anonymous: Once,
    pub(crate) allows_any_host: bool,
    pub(crate) is_required: bool,
    pub(crate) is_strict: bool,
    pub(crate) on_error: Option<OnError>,
    pub(crate) returns_early: bool,
    pub(crate) survives_outage: bool,
    pub(crate) lease: Duration,
    pub(crate) ttl: Duration,
    pub(crate) wait: Duration,
    pub(crate) disconnect_timeout: Option<Duration>,
    pub(crate) retry_after: Duration,
    pub(crate) request_limit: usize,
    pub(crate) response_limit: usize,
    pub(crate) left_out: Vec<HeaderName>,
    /// Has a permit for each handler that may still start. It is closed when the layer shuts down.
    pub(crate) running: Arc<Semaphore>,
    pub(crate) running_limit: u32,
    warned: tokio::sync::Mutex<Option<Instant>>,
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("service", &self.service).finish_non_exhaustive()
    }
}

impl Settings {
    /// The name of the record of a principal's key.
    pub(crate) fn name(&self, principal: &str, key: &str) -> Result<Name, Invalid> {
        let scope = format!("{}.{}", self.service, fingerprint::of_principal(principal));
        Name::new(&scope, key)
    }

    /// The cause with which the lease ends: `on_error` replaces only an error of the handler.
    pub(crate) fn chosen(&self, cause: Cause) -> Cause {
        self.on_error.filter(|_| cause == Cause::Failed).map_or(cause, Cause::Chosen)
    }

    /// True once a second at most, because in an outage every request fails.
    pub(crate) fn may_warn(&self) -> bool {
        let Ok(mut warned) = self.warned.try_lock() else { return false };
        let is_due = warned.is_none_or(|at| at.elapsed() >= Duration::from_secs(1));
        if is_due {
            *warned = Some(Instant::now());
        }
        is_due
    }

    /// The `Retry-After` for a client, in seconds: what is `left` of the holder's lease, but at
    /// most the limit that is set.
    pub(crate) fn retry_after_s(&self, left: Duration) -> u64 {
        let after = left.min(self.retry_after);
        u64::try_from(after.as_millis().div_ceil(1000)).unwrap_or(u64::MAX).max(1)
    }
}

impl IdempotencyBuilder {
    pub(crate) fn new(client: Client, service: String, principal: Box<Principal>) -> Self {
        Self(Settings {
            client,
            service,
            principal,
            key: None,
            route: Box::new(holder::matched_route),
            header: IDEMPOTENCY_KEY,
            stores: None,
            retry_if: None,
            buffers_unstored: false,
            stores_if: None,
            strip: None,
            identity: None,
            refusal: None,
            methods: vec![Method::POST, Method::PATCH],
            excluded: Vec::new(),
            allows_anonymous: false,
            first_anonymous: Once::new(),
            allows_any_host: false,
            is_required: true,
            is_strict: false,
            on_error: None,
            returns_early: false,
            survives_outage: false,
            lease: Duration::from_millis(LEASE_MS),
            ttl: Duration::from_millis(TTL_MS),
            wait: Duration::from_millis(WAIT_MS),
            disconnect_timeout: None,
            retry_after: RETRY_AFTER,
            request_limit: REQUEST_BYTES,
            response_limit: BODY_BYTES,
            left_out: Vec::new(),
            running: Arc::new(Semaphore::new(RUNNING as usize)),
            running_limit: RUNNING,
            warned: Default::default(),
        })
    }

    /// The HTTP methods that are deduplicated. The default is POST and PATCH. Requests with other
    /// methods go straight to the handler, even if they have a key.
    pub fn methods(mut self, methods: impl IntoIterator<Item = Method>) -> Self {
        self.0.methods = methods.into_iter().collect();
        self
    }

    /// Makes the idempotency key optional: a request without a key goes to the handler and is not
    /// deduplicated. By default it is refused.
    pub fn optional(mut self) -> Self {
        self.0.is_required = false;
        self
    }

    /// Lets a request without a principal (an authenticated user or tenant) pass through without
    /// deduplication, so that the service can respond to a login, or with its own 401. By default,
    /// such a request gets 403.
    ///
    /// A request that has a key and an `Authorization` header, but no principal, gets 401 instead,
    /// unless the principal function returns [`ANONYMOUS`](crate::ANONYMOUS). Of the other requests,
    /// the first that has a key is logged, because a cookie login inside the layer looks the same.
    pub fn allow_anonymous(mut self) -> Self {
        self.0.allows_anonymous = true;
        self
    }

    /// Replays a response under any host name. Use it for one site that has several names. By
    /// default, a retry under another name (the first `X-Forwarded-Host`, or else `Host`) gets 422
    /// `ran_elsewhere`, because two sites may have users with the same ID.
    pub fn any_host(mut self) -> Self {
        self.0.allows_any_host = true;
        self
    }

    /// Lets requests to these paths go to the handler without deduplication. A pattern matches the
    /// whole path, without the query, and `*` matches any characters, including `/`. Exclude every
    /// route that issues credentials.
    pub fn exclude(mut self, paths: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.0.excluded.extend(paths.into_iter().map(|path| Pattern(path.into())));
        self
    }

    /// Accepts only keys in double quotes, as the IETF draft specifies. By default the layer also
    /// accepts unquoted keys, which most clients send, and treats both forms as the same key.
    pub fn strict(mut self) -> Self {
        self.0.is_strict = true;
        self
    }

    /// The name of the header field with the key. The default is `Idempotency-Key`.
    pub fn header(mut self, name: HeaderName) -> Self {
        self.0.header = name;
        self
    }

    /// Takes the key of a request from this function instead of `Idempotency-Key`, such as the id
    /// of a webhook's delivery. It must be a valid key of a record. `None` means that the request
    /// has no key.
    pub fn key(mut self, key: impl Fn(&Parts) -> Option<String> + Send + Sync + 'static) -> Self {
        self.0.key = Some(Box::new(key));
        self
    }

    /// Takes the template of a request's route, such as `/orders/{id}`, from this function. The
    /// template becomes part of the holder's name, and labels the client's
    /// [events](tenure_client::Observer::happened_on_route). Never return the path itself. The
    /// default is axum's `MatchedPath`, which is known to a layer that is added with `Router::layer`.
    pub fn route(
        mut self,
        template: impl Fn(&Parts) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.0.route = Box::new(template);
        self
    }

    /// Decides which statuses are stored and replayed. The default is all except 307, 308, 401,
    /// 407, 408, 419, 421, 425, 429, 499, 5xx, a 4xx with `Retry-After` and Tenure's own retryable
    /// refusals, which ask for the request again. A response that is not stored is sent unchanged
    /// and a retry can run the handler again. In a manual scope, that may need an operator.
    ///
    /// Store every status that can follow an effect that must not come twice. A 5xx can follow a
    /// part of the effect. So can a 408 from a timeout layer inside of this one.
    pub fn stores(mut self, stores: impl Fn(StatusCode) -> bool + Send + Sync + 'static) -> Self {
        self.0.stores = Some(Box::new(stores));
        self
    }

    /// Decides from status, header fields and body whether a response is stored. It replaces
    /// [`stores`](Self::stores), except for a body over the limit. With it, the layer reads the body
    /// of every response before it sends it.
    ///
    /// If this function, `stores` or [`strip`](Self::strip) panics, the response is sent but not
    /// stored, and retries get 409 `response_not_kept`.
    pub fn stores_if(
        mut self,
        stores: impl Fn(&Response<Bytes>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.0.stores_if = Some(Box::new(stores));
        self
    }

    /// Marks additional responses as asking the client to retry, such as a redirect to the login
    /// page. They are never stored. Unless their status has its own rule, their lease is abandoned:
    /// a retry runs the handler again or, in a manual scope, gets 409 until an operator acts.
    pub fn retry_if(
        mut self,
        asks: impl Fn(&http::response::Parts) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.0.retry_if = Some(Box::new(asks));
        self
    }

    /// Buffers the body of a response that will not be stored, up to the response limit, before the
    /// lease ends. Use it if a handler can still have side effects while it writes its body. By
    /// default the body is not buffered.
    pub fn buffer_unstored(mut self) -> Self {
        self.0.buffers_unstored = true;
        self
    }

    /// Lets a handler continue after its lease has expired by this process's clock, until the cluster
    /// refuses its token. This is public only for the proxy, which cannot stop its service.
    #[doc(hidden)]
    pub fn survive_outage(mut self, survives: bool) -> Self {
        self.0.survives_outage = survives;
        self
    }

    /// Changes the copy of a response that is stored, for example to remove a secret. The first
    /// request gets the response unchanged.
    pub fn strip(mut self, strip: impl Fn(&mut Response<Bytes>) + Send + Sync + 'static) -> Self {
        self.0.strip = Some(Box::new(strip));
        self
    }

    /// Sets the function that decides whether two requests with one key are the same request. The
    /// record stores the SHA-256 of what the function returns for the request's head and body. This
    /// replaces the default of method, path, query and body, so include those that matter. A record
    /// that was stored without this function still matches an identical request. A panic is
    /// propagated, and the handler does not run.
    pub fn fingerprint<T: Into<Vec<u8>>>(
        mut self,
        identity: impl Fn(&Parts, &[u8]) -> T + Send + Sync + 'static,
    ) -> Self {
        self.0.identity = Some(Box::new(move |parts, body| identity(parts, body).into()));
        self
    }

    /// Sets a function that returns the content type and body of the layer's own error responses.
    /// Their status and other headers are unchanged. By default, and if the function panics, the
    /// body is RFC 9457 problem details.
    pub fn refusal<T: Into<Bytes>>(
        mut self,
        shape: impl Fn(&Refusal) -> (HeaderValue, T) + Send + Sync + 'static,
    ) -> Self {
        self.0.refusal = Some(Box::new(move |refusal| {
            let (kind, body) = shape(refusal);
            (kind, body.into())
        }));
        self
    }

    /// How long a handler is protected without a heartbeat: 2 ms to 24 h, in whole milliseconds.
    /// The default is 30 s. Outside a manual scope, this limits how long retries must wait after a
    /// crash of this process. It does not limit how long a handler may take.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.0.lease = lease;
        self
    }

    /// How long a response is kept after it was recorded: 1 ms to 3650 days, in whole milliseconds.
    /// The default is 24 h. Tell this to your clients, because a later retry runs again.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.0.ttl = ttl;
        self
    }

    /// How long a duplicate waits for the first response before it gets 409: at most 24 h. By
    /// default it does not wait.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.0.wait = wait;
        self
    }

    /// How the lease ends after a 429, a 5xx other than 504, an error of the service, or a panic. By
    /// default the record is deleted, unless the handler has read `may_have_run`, an earlier attempt
    /// may have run, or the scope is manual.
    /// [`OnError::Release`] lets a retry repeat a side effect even in a manual scope.
    pub fn on_error(mut self, ending: OnError) -> Self {
        self.0.on_error = Some(ending);
        self
    }

    /// Sends a response before it is recorded, which saves a first request one of its two commits.
    /// **After a crash, or an exit without [`drain`](crate::IdempotencyLayer::drain), a request whose
    /// client saw success can run again.** Until the response is recorded, a retry at another instance
    /// waits or gets 409. [`Once::return_early`](tenure_client::Once::return_early) has the conditions.
    pub fn return_early(mut self) -> Self {
        self.0.returns_early = true;
        self
    }

    /// How long a handler and its response body may keep running after the client has disconnected.
    /// Then they are dropped, nothing is stored, and the next holder sees `may_have_run`. By
    /// default a handler has no limit, and a body over the response limit gets one lease period.
    pub fn disconnect_timeout(mut self, timeout: Duration) -> Self {
        self.0.disconnect_timeout = Some(timeout);
        self
    }

    /// The maximum `Retry-After` that a duplicate gets while the first request is running, rounded
    /// up to whole seconds. The default is one second.
    pub fn retry_after(mut self, retry_after: Duration) -> Self {
        self.0.retry_after = retry_after;
        self
    }

    /// The maximum body size of a request that is deduplicated, in bytes. The default is 1 MiB. The
    /// body is buffered in memory, and a larger request is refused.
    pub fn request_limit(mut self, bytes: usize) -> Self {
        self.0.request_limit = bytes;
        self
    }

    /// Largest body of a response that is stored, in bytes. The default is 1 MiB, which is also the
    /// maximum. The body is held in memory. A larger response is sent but not stored. If it would
    /// otherwise have been stored, retries get 409 `response_not_kept`.
    pub fn response_limit(mut self, bytes: usize) -> Self {
        self.0.response_limit = bytes;
        self
    }

    /// The response headers that are not stored or replayed, in addition to `Set-Cookie` and to
    /// hop-by-hop and per-message headers.
    pub fn unstored_headers(mut self, names: impl IntoIterator<Item = HeaderName>) -> Self {
        self.0.left_out = names.into_iter().collect();
        self
    }

    /// The maximum number of concurrent requests that are deduplicated, including duplicates that
    /// wait and handlers whose clients have disconnected. The default is 1024. Further requests get
    /// 503.
    pub fn running_limit(mut self, handlers: u32) -> Self {
        self.0.running_limit = handlers;
        self
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// [`Invalid`] for a setting that is out of bounds.
    pub(crate) fn checked(self) -> Result<Settings, Invalid> {
        let mut settings = self.0;
        settings.name("principal", "key").map_err(|invalid| {
            Invalid::argument(
                "service",
                format!("is not a valid scope once a hash is appended: {invalid}"),
            )
        })?;
        settings.excluded.iter().try_for_each(Pattern::check)?;
        command::lease_ms(Some(whole_millis("lease", settings.lease)?))?;
        command::ttl_ms(Some(whole_millis("ttl", settings.ttl)?))?;
        if settings.wait > Duration::from_millis(WAIT_MAX_MS) {
            return Err(Invalid::argument("wait", "must be at most 24 h"));
        }
        if settings.response_limit > BODY_BYTES {
            let reason = format!("must be at most {BODY_BYTES} bytes, the maximum result size");
            return Err(Invalid::argument("response_limit", reason));
        }
        let permits = usize::try_from(settings.running_limit).unwrap_or(usize::MAX);
        if permits == 0 || permits > Semaphore::MAX_PERMITS {
            return Err(Invalid::argument("running_limit", "must be at least 1"));
        }
        settings.running = Arc::new(Semaphore::new(permits));
        Ok(settings)
    }
}

fn whole_millis(field: &'static str, duration: Duration) -> Result<u64, Invalid> {
    let millis = u64::try_from(duration.as_millis()).ok();
    millis
        .filter(|millis| Duration::from_millis(*millis) == duration)
        .ok_or_else(|| Invalid::argument(field, "must be a whole number of milliseconds"))
}
