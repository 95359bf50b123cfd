//! `Idempotency-Key` for axum and any other tower stack: a request runs once, and its retries get
//! the same response.
//!
//! A client gives each request a key, and sends the same key with each retry, for example after a
//! connection broke or a server died. [`IdempotencyLayer`] runs before the handlers and keeps a
//! Tenure record for each key. The first request acquires the record, runs, and completes the
//! record with its response. Later requests with the key get this response, on any instance of the
//! service. The layer follows the IETF draft `draft-ietf-httpapi-idempotency-key-header`.
//!
//! # Example
//!
//! ```no_run
//! use axum::http::request::Parts;
//! use axum::{Router, routing::post};
//! use tenure_client::Client;
//! use tenure_idempotency::IdempotencyLayer;
//!
//! /// Left in the request by the authentication, which is a layer outside of this one.
//! #[derive(Clone)]
//! struct Account(String);
//!
//! # async fn serve() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::builder().endpoints(["127.0.0.1:7701"]).holder("payments-1").build()?;
//! let account = |parts: &Parts| parts.extensions.get::<Account>().map(|account| account.0.clone());
//! let layer = IdempotencyLayer::builder(client, "payments", account).build()?;
//! let service = Router::new()
//!     .route("/payments", post(async || "paid"))
//!     .layer(layer.clone());
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
//! axum::serve(listener, service).await?;
//! layer.drain().await;
//! # Ok(())
//! # }
//! ```
//!
//! `examples/payments.rs` is a service to try with curl.
//!
//! # What is covered
//!
//! The layer covers POST and PATCH, or the methods that [`IdempotencyBuilder::methods`] names.
//! Requests of other methods pass through unchanged, and so do their responses. The same is true of
//! requests without a key, if keys are [`IdempotencyBuilder::optional`]; of requests without a
//! principal, with [`IdempotencyBuilder::allow_anonymous`]; and of the paths in
//! [`IdempotencyBuilder::exclude`].
//!
//! The header field is `Idempotency-Key: 8e03978e-40d5`, as most clients send it, or
//! `"8e03978e-40d5"` in double quotes, as the draft has it. Both are the same key.
//! [`IdempotencyBuilder::strict`] takes only the second form.
//!
//! A record's scope is the service's name and a hash of the principal. Its key is the client's key.
//! So a client never gets the response of another principal, even if it guesses the key. The hash
//! keeps the names of people out of scopes, which are logged. It also allows long names, and names
//! with colons. The fingerprint is the SHA-256 of the method, the path with its query, and the
//! body. The boundary of a multipart body is no part of it. [`IdempotencyBuilder::fingerprint`]
//! replaces it. A request that differs from the stored one only by its path's trailing slash is
//! replayed, because routers redirect from one spelling to the other. A response is
//! replayed only under the host name of its request, unless [`IdempotencyBuilder::any_host`] is set.
//!
//! # Invariants
//!
//! - A handler runs for a covered request only while this request holds the record of its
//!   principal and key. Other requests with the key wait, or get 409 and may retry.
//! - If a request is refused before it holds the record, no handler has run for it. This
//!   includes the case that the store does not answer: the layer never runs a handler without a
//!   record.
//! - Once a handler has answered with a status that is stored, its record is never released.
//!   The response is recorded before it is sent, except with [`IdempotencyBuilder::return_early`].
//!   If this takes longer than the client's timeout,
//!   the response is sent with `Idempotency-Recorded: false`. The client then keeps the lease and
//!   goes on trying, for five minutes by default. If this fails, or if another request has
//!   stolen the record, the request may run again, or already has.
//! - Some responses ask for the request again, and are not stored. After 307, 308, 401, 407,
//!   421 and 425 the lease ends as if the handler had never begun. After 408, 419, 499, 504, a 4xx with
//!   `Retry-After`, a retryable refusal of Tenure, a 409 or 423 that follows one, or a body that breaks off, it is abandoned. After
//!   429, another 5xx, an error of
//!   the service or a panic of the handler, it ends as after a failed action. The client decides
//!   what that means (`tenure_client::Lease::ending`): no trace of an earlier holder is lost.
//!   [`IdempotencyBuilder::on_error`] chooses another ending. Then
//!   the response, error or panic is passed on. A response with a `tenure_client::Cause` among its
//!   extensions is never stored, and its lease ends for that cause.
//! - A replay has the status, the stored header fields and the body of the first response,
//!   byte for byte, but decoded if the retry does not accept its compression. When the ttl of the record has passed, the key counts as new.
//! - If the lease is lost, the handler's future is dropped before another request can steal
//!   the record, and the answer is 503.
//! - A handler runs in its own task, within the span of its request. If the client
//!   disconnects, the handler goes on, and its response is recorded for the retry, unless
//!   [`IdempotencyBuilder::disconnect_timeout`] passes first. If the client
//!   disconnects before the handler has started, nothing runs, and a lease that it was granted
//!   ends as one whose action never began.
//! - Each request holds at most [`IdempotencyBuilder::request_limit`] bytes of its body and
//!   [`IdempotencyBuilder::response_limit`] bytes of its response in memory. The response is held
//!   twice while it is recorded. At most [`IdempotencyBuilder::running_limit`] requests are past
//!   the reading of their body.
//!
//! # Answers
//!
//! Every answer that does not come from a handler is an RFC 9457 problem
//! (`application/problem+json`). It has `type` (`urn:tenure:problem:<code>`), `title`, `status`,
//! `detail`, `code`, `retryable` and `outcome`. The outcome is `refused` if no handler ran for this
//! request, and `unknown` if one ran, even in part.
//!
//! [`IdempotencyBuilder::refusal`] gives them another body. `docs/use/middleware.md` has the table
//! of all answers. `tests/cases.json` has them as requests, with which the middleware of other
//! languages is tested, too.
//!
//! `Retry-After` is in whole seconds. It is what is left of the holder's lease, but at most
//! [`RETRY_AFTER`], or the limit that [`IdempotencyBuilder::retry_after`] sets.
//!
//! # What is stored
//!
//! The layer stores the status, the header fields and the body of a response, as a payload that
//! people can read with `tenure get`. It does not store header fields that belong to one connection
//! or one message: Connection and the fields that it names, Keep-Alive, Transfer-Encoding, Trailer,
//! TE, Upgrade, Proxy-Authenticate and Proxy-Connection, and also Content-Length and Date, which
//! the server sets for each message. It does not store Set-Cookie either. Hours later, a replay
//! could bring back a session that has ended, and a cookie is a secret that should not stay in the
//! store for a day. [`IdempotencyBuilder::unstored_headers`] names further fields.
//! [`IdempotencyBuilder::stores_if`] decides from the whole response whether it is stored, and
//! [`IdempotencyBuilder::strip`] changes the stored copy.
//!
//! A response over the limit (1 MiB of body, or 15 KiB of header fields) is streamed to the client
//! unchanged. When it has ended whole, within five minutes, its record is
//! completed with a mark instead of the response, so the request does not
//! run again. The client can get the result in another way, for example with a GET, but an effect
//! cannot be undone. If the record were released, every retry of a large response would run again.
//! If the response were not sent, the result would be lost.
//!
//! # Caveats
//!
//! - A lease cannot stop a handler. A handler that blocks its thread, or whose process is stopped,
//!   goes on after its lease is lost. Exclusive effects need a sink that refuses a fencing token
//!   smaller than one it has seen. Handlers find a `tenure_client::LeaseHandle` with the `token()`
//!   in the extensions of the request.
//! - If a process dies after the effect, but before the record is completed, the request runs again
//!   when the lease has expired. If an effect must never come twice, the handler has to close this
//!   gap, in one of the three ways that `tenure_client` describes. It finds the record's name and
//!   `may_have_run()` in the `LeaseHandle`. A handler that fails and cannot tell whether it had its
//!   effect calls `keep()` there, so that the next one is told.
//! - A response that is stored is read to its end before it is sent. Do not use this layer for
//!   event streams and downloads.
//! - Trailers, response extensions and protocol upgrades (1xx) are not stored. The trailers of a
//!   request do not reach its handler.
//! - If a handler reports success although its receipt failed, the client gets an empty 500, not
//!   the problem `response_broken`.
//! - The header fields of a request are not part of its fingerprint. Neither is the path prefix
//!   that `Router::nest` removes before the layer sees the path. Put the layer outside of the nest,
//!   or give each nested router its own layer with its own service name.
//! - Layers outside of this one see replays, so authentication, rate limits, CORS, request ids and
//!   compression belong there. Layers inside see only first requests.
//! - A handler whose client has disconnected runs at most as long as the runtime. Call
//!   [`IdempotencyLayer::drain`] before the runtime ends.
//! - Requests that wait ([`IdempotencyBuilder::wait`]) count as running.
//! - Every process that can connect to an open cluster can read the responses. In a secured cluster,
//!   a credential for the scopes of the service can.

mod body;
mod coding;
mod exclude;
mod fingerprint;
mod holder;
mod key;
mod layer;
mod outage;
mod principal;
mod problem;
mod run;
mod service;
mod settings;
mod site;
mod status;
mod stored;
mod tail;

pub use body::ReplyBody;
pub use key::IDEMPOTENCY_KEY;
pub use layer::IdempotencyLayer;
pub use principal::{ANONYMOUS, is_placeholder_principal};
pub use problem::{Outcome, Refusal};
pub use run::IDEMPOTENCY_RECORDED;
pub use service::{IDEMPOTENT_REPLAYED, Idempotent};
pub use settings::{IdempotencyBuilder, REQUEST_BYTES, RETRY_AFTER, RUNNING};
pub use site::DeliveryPath;
