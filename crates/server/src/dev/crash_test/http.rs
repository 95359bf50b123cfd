//! The request of `--url`, and what its responses mean to a good caller.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Request, Response, Uri};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::address::Located;
use super::args::Args;
use super::values::Values;

pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// Maximum body of a request or a response, in bytes.
pub(super) const BODY_BYTES: usize = 64 * 1024 * 1024;
/// The 4xx statuses after which a caller retries.
const RETRIED: [u16; 4] = [408, 409, 425, 429];

/// The request, with placeholders.
#[derive(Debug)]
pub(super) struct Template {
    url: String,
    method: Method,
    headers: Vec<(HeaderName, String)>,
    body: String,
    /// Where the service listens.
    pub(super) target: Located,
}

impl Template {
    pub(super) fn new(args: &Args, url: &str, port: u16) -> anyhow::Result<Self> {
        let data = args.data.as_deref().unwrap_or_default();
        let body = match data.strip_prefix('@') {
            Some(file) => std::fs::read_to_string(file)
                .with_context(|| format!("cannot read --data {file}"))?,
            None => data.to_owned(),
        };
        Ok(Self {
            url: url.to_owned(),
            method: args.method.clone().unwrap_or(Method::POST),
            headers: args.header.clone(),
            body,
            target: Located::http("--url", &Values::fresh(port).url(url), args.allow_remote)?,
        })
    }

    pub(super) async fn is_listening(&self) -> bool {
        TcpStream::connect(self.target.address()).await.is_ok()
    }

    /// Sends the request once. Fails only if it cannot be written.
    pub(super) async fn send(&self, values: &Values, limit: Duration) -> anyhow::Result<Reply> {
        let (address, request) = (self.target.address(), self.fill(values)?);
        let response = timeout(limit, exchange(&address, request)).await;
        Ok(response.ok().and_then(Result::ok).map_or(Reply::None, Reply::of))
    }

    fn fill(&self, values: &Values) -> anyhow::Result<Request<Bytes>> {
        let url = Located::http("--url", &values.url(&self.url), true)?;
        ensure!(url.address() == self.target.address(), "the host of --url must not change");
        let body = values.text(&self.body);
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let value = HeaderValue::try_from(values.text(value));
            let invalid = || format!("the header {name} has a line break or a control character");
            headers.append(name, value.with_context(invalid)?);
        }
        headers.entry(IDEMPOTENCY_KEY).or_insert(values.key.to_string().parse()?);
        headers.entry(HOST).or_insert(url.address().parse()?);
        headers.insert(CONTENT_LENGTH, body.len().into());
        if !body.is_empty() {
            let is_json = body.trim_start().starts_with(['{', '[']);
            let kind =
                if is_json { "application/json" } else { "application/x-www-form-urlencoded" };
            headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static(kind));
        }
        let mut request = Request::new(Bytes::from(body));
        *request.uri_mut() = url.path().parse::<Uri>().context("--url has an invalid path")?;
        *request.method_mut() = self.method.clone();
        *request.headers_mut() = headers;
        Ok(request)
    }
}

/// Sends a request with exactly its headers, on a connection of its own.
pub(super) async fn exchange(
    address: &str,
    request: Request<Bytes>,
) -> anyhow::Result<Response<Bytes>> {
    let socket = TokioIo::new(TcpStream::connect(address).await?);
    let (mut sender, connection) = http1::handshake(socket).await?;
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request.map(Full::new)).await?.into_parts();
    let body = Limited::new(body, BODY_BYTES).collect().await.map_err(anyhow::Error::from_boxed)?;
    Ok(Response::from_parts(head, body.to_bytes()))
}

/// What a caller sees of one attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reply {
    /// The connection broke, or the time ran out.
    None,
    /// The caller tries again.
    Retry(Answer),
    /// The caller believes this.
    Final(Answer),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) status: u16,
    /// None if the middleware has stored only the status.
    pub(super) body: Option<Bytes>,
}

impl Reply {
    fn of(response: Response<Bytes>) -> Self {
        let status = response.status().as_u16();
        let problem: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if problem.get("code").is_some_and(|code| code == "response_not_kept")
            && let Some(stored) = problem.get("response_status").and_then(Value::as_u64)
        {
            return Self::Final(Answer { status: stored.try_into().unwrap_or(status), body: None });
        }
        // A stored 409, such as "already exists", stays the same however often the caller retries.
        let is_stored = response.headers().contains_key("idempotent-replayed");
        let answer = Answer { status, body: Some(response.into_body()) };
        if status >= 500 || RETRIED.contains(&status) && !is_stored {
            Self::Retry(answer)
        } else {
            Self::Final(answer)
        }
    }

    pub(super) fn status(&self) -> Option<u16> {
        match self {
            Self::None => None,
            Self::Retry(answer) | Self::Final(answer) => Some(answer.status),
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("no response"),
            Self::Retry(answer) | Self::Final(answer) => answer.fmt(f),
        }
    }
}

impl fmt::Display for Answer {
    /// The status and the beginning of the body, on one line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let body = String::from_utf8_lossy(self.body.as_deref().unwrap_or_default());
        let words: Vec<&str> = body.split_whitespace().take(60).collect();
        f.write_str(format!("{} {:.160}", self.status, words.join(" ")).trim_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(status: u16, header: &str, body: &'static str) -> Reply {
        let response = Response::builder().status(status).header(header, "true");
        Reply::of(response.body(Bytes::from(body)).unwrap())
    }

    #[test]
    fn a_caller_retries_until_a_response_is_final() {
        for status in [408, 409, 425, 429, 500, 503] {
            assert!(matches!(reply(status, "other", ""), Reply::Retry(_)), "{status}");
        }
        for status in [200, 303, 400, 401, 422] {
            assert!(matches!(reply(status, "other", ""), Reply::Final(_)), "{status}");
        }
        assert!(matches!(reply(409, "Idempotent-Replayed", "exists"), Reply::Final(_)));
    }

    #[test]
    fn a_response_that_was_not_kept_stands_for_its_status() {
        let problem = r#"{"code": "response_not_kept", "response_status": 201}"#;
        assert_eq!(reply(409, "other", problem), Reply::Final(Answer { status: 201, body: None }));
    }
}
