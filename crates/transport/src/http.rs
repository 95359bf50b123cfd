//! An HTTP/1.1 client on one connection, for the command line, the bench and tests. Its users dial,
//! and set their own timeouts.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{AUTHORIZATION, HOST, HeaderValue};
use hyper::{Method, Request, Response};
use hyper_util::client::legacy::connect;
use hyper_util::rt::TokioIo;

use crate::Socket;

/// For hyper's pooled client.
impl connect::Connection for Socket {
    fn connected(&self) -> connect::Connected {
        connect::Connected::new()
    }
}

/// Why there is no answer. The request may have had its effect.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The answer was not HTTP, or the connection broke before its head.
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The request is not valid in HTTP, or the answer's body broke off or is too long.
    #[error(transparent)]
    Message(Box<dyn std::error::Error + Send + Sync>),
}

fn message(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Message(error.into())
}

/// A connection that carries one request at a time. It closes when it is dropped and no [`Body`] is
/// being read, or when a request is dropped.
#[derive(Debug)]
pub struct Connection {
    sender: SendRequest<Full<Bytes>>,
    host: HeaderValue,
    authorization: Option<HeaderValue>,
}

impl Connection {
    /// Speaks HTTP over `socket`. Each request names `host`, and has `credential` as a bearer token.
    ///
    /// # Errors
    /// If one of the two cannot be the value of a header.
    pub async fn over(socket: Socket, host: &str, credential: Option<&str>) -> Result<Self, Error> {
        let host = HeaderValue::try_from(host).map_err(message)?;
        let bearer = credential.map(|secret| HeaderValue::try_from(format!("Bearer {secret}")));
        let mut authorization = bearer.transpose().map_err(message)?;
        if let Some(value) = &mut authorization {
            // Debug does not show it then.
            value.set_sensitive(true);
        }
        let (sender, connection) = handshake(TokioIo::new(socket)).await?;
        // An error of the connection is also that of its request.
        tokio::spawn(connection);
        Ok(Self { sender, host, authorization })
    }

    /// Whether either side has closed it.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends a request, and returns when the head of its answer has arrived.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Response<Body>, Error> {
        let mut request = Request::builder().method(method).uri(path).header(HOST, &self.host);
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body)).map_err(message)?;
        // The connection's task may not have finished the previous exchange yet.
        self.sender.ready().await?;
        Ok(self.sender.send_request(request).await?.map(Body))
    }
}

/// The body of an answer, as it arrives.
#[derive(Debug)]
pub struct Body(Incoming);

impl Body {
    /// Reads all of it.
    ///
    /// # Errors
    /// If it breaks off, or has more than `limit` bytes.
    pub async fn whole(self, limit: usize) -> Result<Bytes, Error> {
        Ok(Limited::new(self.0, limit).collect().await.map_err(Error::Message)?.to_bytes())
    }

    /// Reads its next part. None at its end.
    ///
    /// # Errors
    /// If it breaks off.
    pub async fn part(&mut self) -> Result<Option<Bytes>, Error> {
        let frame = self.0.frame().await.transpose().map_err(message)?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }
}
