//! The step `serve`: an axum service behind the idempotency layer.

use std::convert::Infallible;
use std::io::{Read as _, Seek as _, Write as _};
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use tenure_client::LeaseHandle;
use tenure_idempotency::{IdempotencyBuilder, IdempotencyLayer};
use tokio::net::TcpListener;

use crate::action;
use crate::driver::{Driver, Line, Thrown};
use crate::outcome::{plain, with};
use crate::receipts;
use crate::steps::on_error;

pub(crate) async fn serve(driver: &Arc<Driver>, step: &Line) -> anyhow::Result<Value> {
    if step.text("framework") != Some("tower") {
        return Ok(plain("unsupported"));
    }
    let (shared, serving) = (Arc::clone(driver), step.clone());
    let mut router = Router::new().fallback(move |request: Request| async move {
        let failed = |_| StatusCode::INTERNAL_SERVER_ERROR.into_response();
        handle(&shared, &serving, request).await.unwrap_or_else(failed)
    });
    if !step.flag("bare") {
        let layer = layer(driver, step)?;
        driver.layers.lock().push((step.need("client")?.to_owned(), layer.clone()));
        router = router.layer(layer);
    }
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(axum::serve(listener, router.layer(from_fn(outer))).into_future());
    Ok(with(plain("ok"), "port", port))
}

/// Drains the layers of the step's client.
pub(crate) async fn drain(driver: &Driver, step: &Line) {
    let of_client = |(client, _): &mut (String, _)| step.text("client") == Some(client);
    let layers: Vec<_> = driver.layers.lock().extract_if(.., of_client).collect();
    for (_, layer) in layers {
        layer.drain().await;
    }
}

fn layer(driver: &Driver, step: &Line) -> anyhow::Result<IdempotencyLayer> {
    let service = step.need("service")?;
    let mut builder = IdempotencyLayer::builder(driver.client(step)?, service, principal);
    if let Some(lease) = step.millis("lease_ms") {
        builder = builder.lease(lease);
    }
    if let Some(wait) = step.millis("wait_ms") {
        builder = builder.wait(wait);
    }
    if let Some(ending) = on_error(step) {
        builder = builder.on_error(ending);
    }
    if step.flag("return_early") {
        builder = builder.return_early();
    }
    if let Some(limit) = step.number("running_limit") {
        builder = builder.running_limit(limit.try_into()?);
    }
    for (name, mode) in step.0.get("hooks").and_then(Value::as_object).into_iter().flatten() {
        builder = hook(builder, name, mode == "throw")?;
    }
    Ok(builder.build()?)
}

fn principal(parts: &Parts) -> Option<String> {
    let parsed = serde_json::from_slice(parts.headers.get("x-principal")?.as_bytes());
    parsed.unwrap_or_else(|_| throw())
}

fn hook(
    builder: IdempotencyBuilder,
    name: &str,
    throws: bool,
) -> anyhow::Result<IdempotencyBuilder> {
    let enter = move || {
        if throws {
            throw();
        }
    };
    Ok(match name {
        "store" => builder.stores_if(move |response| {
            enter();
            !String::from_utf8_lossy(response.body()).contains("again")
        }),
        "strip" => builder.strip(move |response| {
            enter();
            response.headers_mut().remove("x-secret");
            let stripped = String::from_utf8_lossy(response.body()).replace("secret", "******");
            *response.body_mut() = stripped.into();
        }),
        "refusal" => builder.refusal(move |refusal| {
            enter();
            let body = json!({ "refused": refusal.code }).to_string();
            (HeaderValue::from_static("application/json"), body)
        }),
        "fingerprint" => builder.fingerprint(move |parts, _| {
            enter();
            parts.headers.get("x-fingerprint").map_or(Vec::new(), |field| field.as_bytes().into())
        }),
        other => anyhow::bail!("{other} is no hook"),
    })
}

fn throw() -> ! {
    std::panic::resume_unwind(Box::new(Thrown))
}

async fn outer(request: Request, next: Next) -> Response {
    let copied = [("x-request-id", "x-request-id"), ("origin", "access-control-allow-origin")]
        .map(|(from, to)| Some((to, request.headers().get(from)?.clone())));
    let mut response = next.run(request).await;
    for (name, value) in copied.into_iter().flatten() {
        response.headers_mut().entry(name).or_insert(value);
    }
    response
}

async fn handle(driver: &Arc<Driver>, step: &Line, request: Request) -> anyhow::Result<Response> {
    let (parts, body) = request.into_parts();
    let lease = parts.extensions.get::<LeaseHandle>();
    let seen = json!({
        "method": parts.method.as_str(),
        "target": parts.uri.to_string(),
        "body": BASE64_STANDARD.encode(to_bytes(body, usize::MAX).await?),
        "may_have_run": lease.is_some_and(LeaseHandle::peek_may_have_run),
    });
    let open = driver.gate(step, seen).await;
    action::ask(&open, lease);
    let open = receipts::transact(driver, step, lease, open).await?;
    if let Some(lease) = lease.filter(|_| open.flag("keep")) {
        lease.keep();
    }
    if let Some(time) = open.millis("block_ms") {
        std::thread::sleep(time);
    }
    response(driver, step, &action::returns(open).unwrap_or_else(|Thrown| throw()))
}

fn response(driver: &Arc<Driver>, step: &Line, open: &Line) -> anyhow::Result<Response> {
    let status = u16::try_from(open.number("status").unwrap_or(200))?;
    let mut response = Response::builder().status(status);
    let fields = open.0.get("headers").cloned().unwrap_or(json!([]));
    for (name, value) in serde_json::from_value::<Vec<(String, String)>>(fields)? {
        response = response.header(name, value);
    }
    let chunks = open.texts("chunks").into_iter().map(|chunk| BASE64_STANDARD.decode(chunk));
    let chunks = chunks.collect::<Result<Vec<_>, _>>()?;
    let body = match open.text("send") {
        Some("file") => file(&chunks.concat())?,
        Some("stream") => gated(Arc::clone(driver), step.clone(), chunks),
        _ if chunks.len() > 1 => Body::from_stream(stream::iter(chunks).map(Ok::<_, Infallible>)),
        _ => Body::from(chunks.concat()),
    };
    Ok(response.body(body)?)
}

/// A body that is read from a file, block by block.
fn file(content: &[u8]) -> std::io::Result<Body> {
    let mut file = tempfile::tempfile()?;
    file.write_all(content)?;
    file.rewind()?;
    let blocks = std::iter::from_fn(move || {
        let mut block = Vec::new();
        let read = (&file).take(4096).read_to_end(&mut block);
        read.map(|size| (size > 0).then_some(block)).transpose()
    });
    Ok(Body::from_stream(stream::iter(blocks)))
}

/// A stream that waits at a gate after its first chunk.
fn gated(driver: Arc<Driver>, step: Line, mut chunks: Vec<Vec<u8>>) -> Body {
    let rest = chunks.split_off(chunks.len().min(1)).concat();
    let rest = stream::once(async move {
        action::returns(driver.gate(&step, json!({ "in": "stream" })).await).map(|_| rest)
    });
    Body::from_stream(stream::iter(chunks).map(Ok).chain(rest))
}
