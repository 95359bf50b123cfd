//! Makes a mock behave like a provider: it acts once per `Idempotency-Key`, which most mocks ignore.

use std::collections::HashMap;

use bytes::Bytes;
use hyper::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, HeaderValue, TRANSFER_ENCODING,
};
use hyper::{Method, Request, Response, StatusCode};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::crash_test::request::http::{IDEMPOTENCY_KEY, exchange};

/// An `Idempotency-Key` is valid for one method and path.
type Key = (Method, String, HeaderValue);

#[derive(Debug)]
pub(super) struct Provider {
    /// host:port.
    mock: String,
    /// Locked during a write, so that a concurrent duplicate waits for its response.
    stored: Mutex<HashMap<Key, (Parameters, Response<Bytes>)>>,
}

/// What became of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Handled {
    Written,
    Replayed,
    /// The key was used before with other parameters.
    KeyReused,
    /// The mock has responded with this error, or 502 stands for no response.
    Failed(u16),
}

impl Provider {
    pub(super) fn new(mock: String) -> Self {
        Self { mock, stored: Mutex::default() }
    }

    pub(super) async fn write(&self, request: Request<Bytes>) -> (Response<Bytes>, Handled) {
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        let key = idempotency_key(&request).map(|key| (method, path, key.clone()));
        let parameters = Parameters::of(&request);
        let mut stored = self.stored.lock().await;
        match key.as_ref().and_then(|key| stored.get(key)) {
            Some((first, response)) if *first == parameters => {
                return (response.clone(), Handled::Replayed);
            }
            Some(_) => {
                let why = "this Idempotency-Key was used with other parameters";
                let response = error(StatusCode::BAD_REQUEST, "idempotency_error", why);
                return (response, Handled::KeyReused);
            }
            None => {}
        }
        let response = self.forward(request).await;
        let status = response.status().as_u16();
        if status >= 400 {
            return (response, Handled::Failed(status));
        }
        stored.extend(key.map(|key| (key, (parameters, response.clone()))));
        (response, Handled::Written)
    }

    /// Bodies are whole here, so the headers that frame them are made anew.
    pub(super) async fn forward(&self, mut request: Request<Bytes>) -> Response<Bytes> {
        let length = request.body().len();
        let headers = request.headers_mut();
        if headers.remove(TRANSFER_ENCODING).is_some() {
            headers.insert(CONTENT_LENGTH, length.into());
        }
        headers.remove(EXPECT);
        if let Ok(host) = self.mock.parse() {
            headers.insert(HOST, host);
        }
        let mut response = exchange(&self.mock, request).await.unwrap_or_else(|why| {
            error(
                StatusCode::BAD_GATEWAY,
                "api_error",
                &format!("no response from the mock: {why}"),
            )
        });
        response.headers_mut().remove(TRANSFER_ENCODING);
        response.headers_mut().remove(CONNECTION);
        response
    }
}

/// `X-Request-Id` is no such key: providers log it, and act again.
pub(super) fn idempotency_key(request: &Request<Bytes>) -> Option<&HeaderValue> {
    request.headers().get(IDEMPOTENCY_KEY).or_else(|| request.headers().get("paypal-request-id"))
}

pub(super) fn error(status: StatusCode, kind: &str, message: &str) -> Response<Bytes> {
    let body = json!({"error": {"type": kind, "message": format!("tenure crash-test: {message}")}});
    let mut response = Response::new(Bytes::from(body.to_string()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// A body without what may differ between equal requests.
#[derive(Debug, PartialEq, Eq)]
enum Parameters {
    Json(Value),
    /// The pairs of a form, sorted.
    Form(Vec<Vec<u8>>),
    /// Not compared, because its boundary is random.
    Multipart,
}

impl Parameters {
    fn of(request: &Request<Bytes>) -> Self {
        let kind = request.headers().get(CONTENT_TYPE);
        if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"multipart/")) {
            return Self::Multipart;
        }
        serde_json::from_slice(request.body()).map(Self::Json).unwrap_or_else(|_| {
            let mut pairs: Vec<_> = request.body().split(|it| *it == b'&').map(Vec::from).collect();
            pairs.sort();
            Self::Form(pairs)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_equal_in_any_order() {
        let of = |body: &'static str| Parameters::of(&Request::new(Bytes::from(body)));
        assert_eq!(of("a=1&b=2"), of("b=2&a=1"));
        assert_eq!(of(r#"{"a": 1, "b": 2}"#), of(r#"{"b":2,"a":1}"#));
        assert_ne!(of("a=1&b=2"), of("a=1&b=3"));
        assert_ne!(of(r#"{"a": 1}"#), of(r#"{"a": 2}"#));
    }
}
