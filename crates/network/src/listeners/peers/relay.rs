//! Carries one HTTP request to another member, and streams the response back, on a peer connection of
//! its own. As with a forwarded command, only the hash of the caller's secret travels.

use std::io;

use axum::body::Body;
use axum::extract::Request as AxumRequest;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::response::Response as AxumResponse;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::try_unfold;
use tenure_api::gateway::CONFIRM_HEADER;
use tenure_transport::WriteHalf;
use tokio::io::AsyncWriteExt as _;

use crate::raft::connection::{PeerConnection, unexpected};
use crate::raft::envelope::{self, Fields, Relayed, Request, Response};
use crate::request::origin::{Authority, Origin};

/// The header fields of a request that the member gets.
const PASSED_ON: [&str; 2] = ["accept", CONFIRM_HEADER];
/// Most bytes of a body in one frame.
const PART_BYTES: usize = 64 * 1024;

/// Returns when the head of the response has arrived. If the connection breaks later, the body fails.
pub(crate) async fn send(
    mut member: PeerConnection,
    head: Parts,
    body: Bytes,
    origin: Origin,
) -> io::Result<AxumResponse> {
    let mut fields = fields_of(&head.headers);
    fields.retain(|(name, _)| PASSED_ON.contains(&name.as_str()));
    let request = Request::Relay(Relayed {
        client: if let Authority::Client(client) = origin.authority { client } else { None },
        from: origin.from,
        method: head.method.to_string(),
        target: head.uri.to_string(),
        fields,
        body: body.into(),
    });
    let Response::Head { status, fields } = member.ask(&request).await? else {
        return Err(unexpected());
    };
    let parts = try_unfold(member, |mut member| async move {
        let Response::Body(part) = member.response().await? else { return Err(unexpected()) };
        Ok(part.map(|part| (part, member)))
    });
    let head = AxumResponse::builder().status(status);
    let head = fields.into_iter().fold(head, |head, (name, value)| head.header(name, value));
    head.body(Body::from_stream(parts)).map_err(io::Error::other)
}

/// The request, on the member's side.
pub(super) fn request(relayed: &Relayed) -> io::Result<AxumRequest> {
    let head = AxumRequest::builder().method(&*relayed.method).uri(&relayed.target);
    let head = relayed.fields.iter().fold(head, |head, (name, value)| head.header(name, value));
    head.body(Body::from(relayed.body.clone())).map_err(io::Error::other)
}

/// Writes the member's response.
pub(super) async fn respond(response: AxumResponse, write: &mut WriteHalf) -> io::Result<()> {
    let (status, fields) = (response.status().as_u16(), fields_of(response.headers()));
    write_frame(write, Response::Head { status, fields }).await?;
    let mut parts = response.into_body().into_data_stream();
    while let Some(part) = parts.next().await {
        let part = part.map_err(io::Error::other)?;
        for chunk in part.chunks(PART_BYTES) {
            write_frame(write, Response::Body(Some(chunk.to_vec()))).await?;
        }
    }
    write_frame(write, Response::Body(None)).await
}

async fn write_frame(write: &mut WriteHalf, response: Response) -> io::Result<()> {
    let mut bytes = Vec::new();
    envelope::push(&mut bytes, &response)?;
    write.write_all(&bytes).await
}

fn fields_of(headers: &HeaderMap) -> Fields {
    let texts = headers.iter().filter_map(|(name, value)| Some((name, value.to_str().ok()?)));
    texts.map(|(name, value)| (name.to_string(), value.to_owned())).collect()
}
