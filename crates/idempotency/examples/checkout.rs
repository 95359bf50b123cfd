//! An axum checkout that charges once and stores one order, even if it crashes between the two.
//!
//! It reads `TENURE_ENDPOINTS`, `DATABASE_URL`, `PROVIDER_URL` and `PORT`.
//! docs/use/existing-application.md explains the design, and links the tables.
#![expect(clippy::print_stderr, reason = "it has no logger")]

use std::env::var;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use axum::extract::rejection::JsonRejection;
use axum::http::header::{CONTENT_TYPE, HOST};
use axum::http::request::Parts;
use axum::http::{Request, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use axum::{Extension, Json, Router};
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenure_client::{Client, LeaseHandle};
use tenure_idempotency::IdempotencyLayer;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_postgres::{NoTls, Transaction};

#[derive(Deserialize)]
struct Checkout {
    cart: String,
}

#[derive(Serialize, Deserialize)]
struct Quote {
    account: String,
    cart: String,
    cents: i32,
}

/// The receipt of step 3. Without an order, it is the decision to refund the charge.
#[derive(Serialize, Deserialize)]
struct Order {
    order: Option<i32>,
    charge: String,
}

/// The error of a body that has found no receipt.
const NO_RECEIPT: &str = "the order has no receipt yet";

async fn create_order(
    Extension(lease): Extension<LeaseHandle>,
    request: Parts,
    body: Result<Json<Checkout>, JsonRejection>,
) -> Response {
    let (Some(account), Ok(Json(Checkout { cart }))) = (account_of(&request), body) else {
        return refuse(StatusCode::BAD_REQUEST, "an order needs a cart");
    };
    Box::pin(check_out(&lease, account, cart)).await.unwrap_or_else(|error| {
        eprintln!("{error:#}");
        refuse(StatusCode::INTERNAL_SERVER_ERROR, "internal error")
    })
}

async fn check_out(lease: &LeaseHandle, account: String, cart: String) -> anyhow::Result<Response> {
    // 1. Validate the cart once. A retry gets this quote, even if the cart is empty by then.
    let quoting = async move |tx: &mut Transaction<'_>| make_quote(tx, account, cart).await;
    let quote = lease.receipt().step("quote").transaction(&mut connect().await?, quoting).await?;
    let Some(quote) = quote else {
        return Ok(refuse(StatusCode::BAD_REQUEST, "the cart is empty"));
    };

    // A late retry must not charge, because the provider may have forgotten the key.
    let (order, charge) = if let Some(order) = read_order(lease).await? {
        let charge = order.charge.clone();
        (order, charge)
    } else {
        // 2. Charge the quoted amount. No database connection is held during this call.
        let Some(charge) = charge_once(&lease.idempotency_key(""), quote.cents).await? else {
            return Ok(refuse(StatusCode::PAYMENT_REQUIRED, "the card was declined"));
        };
        // 3. Store the order, or the decision to refund.
        let own = charge.clone();
        let ordering = async move |tx: &mut Transaction<'_>| make_order(tx, quote, own).await;
        let receipt = lease.receipt().step("order");
        (receipt.transaction(&mut connect().await?, ordering).await?, charge)
    };
    if order.order.is_none() || order.charge != charge {
        let (key, body) = (lease.idempotency_key("refund"), json!({ "charge": charge }));
        call_provider("/refunds", Some((&key, body))).await?.context("the refund was declined")?;
    }
    Ok(match order.order {
        Some(_) => (StatusCode::CREATED, Json(order)).into_response(),
        None => refuse(StatusCode::CONFLICT, "the cart has changed, and the charge was refunded"),
    })
}

/// The body runs only if there is no receipt, and its error leaves none.
async fn read_order(lease: &LeaseHandle) -> anyhow::Result<Option<Order>> {
    let absent = async |_: &mut Transaction<'_>| Err::<Order, _>(anyhow::Error::msg(NO_RECEIPT));
    let read = lease.receipt().step("order").transaction(&mut connect().await?, absent).await;
    match read {
        Err(error) if error.downcast_ref::<&str>() == Some(&NO_RECEIPT) => Ok(None),
        read => read.map(Some),
    }
}

/// Returns the ID of the charge, which an earlier attempt may have made, or `None` if declined.
async fn charge_once(key: &str, cents: i32) -> anyhow::Result<Option<String>> {
    let found = call_provider(&format!("/charges?reference={key}"), None).await?;
    let mut paid = found.context("the lookup was declined")?.get(0).cloned();
    if paid.is_none() {
        let body = json!({ "cents": cents, "reference": key });
        paid = call_provider("/charges", Some((key, body))).await?;
    }
    let Some(paid) = paid else { return Ok(None) };
    Ok(Some(paid.get("id").and_then(Value::as_str).context("the charge has no ID")?.to_owned()))
}

/// Returns `None` if the cart is empty.
async fn make_quote(
    tx: &Transaction<'_>,
    account: String,
    cart: String,
) -> anyhow::Result<Option<Quote>> {
    let sql = "SELECT sum(cents)::integer FROM cart_items WHERE account = $1 AND cart = $2";
    let cents: Option<i32> = tx.query_one(sql, &[&account, &cart]).await?.try_get(0)?;
    Ok(cents.map(|cents| Quote { account, cart, cents }))
}

/// Empties the cart into an order, unless its total has changed since the quote.
async fn make_order(
    tx: &Transaction<'_>,
    Quote { account, cart, cents }: Quote,
    charge: String,
) -> anyhow::Result<Order> {
    let sql = "
        WITH locked AS (
          SELECT id, cents FROM cart_items WHERE account = $1 AND cart = $2 FOR UPDATE
        ), emptied AS (
          DELETE FROM cart_items WHERE id IN (SELECT id FROM locked)
          AND (SELECT sum(cents) FROM locked) = $3::integer RETURNING id
        )
        INSERT INTO orders (cart, cents, charge)
        SELECT $2, $3, $4 WHERE EXISTS (SELECT FROM emptied) RETURNING id";
    let row = tx.query_opt(sql, &[&account, &cart, &cents, &charge]).await?;
    Ok(Order { order: row.map(|row| row.get(0)), charge })
}

fn refuse(status: StatusCode, error: &str) -> Response {
    (status, Json(json!({ "error": error }))).into_response()
}

/// A real service takes its connections from a pool.
async fn connect() -> anyhow::Result<tokio_postgres::Client> {
    let (db, connection) = tokio_postgres::connect(&var("DATABASE_URL")?, NoTls).await?;
    tokio::spawn(connection);
    Ok(db)
}

/// Sends a POST with an idempotency key and a body, or else a GET. Returns `None` if the provider
/// declines. A real service calls its provider's SDK, with TLS.
async fn call_provider(path: &str, sent: Option<(&str, Value)>) -> anyhow::Result<Option<Value>> {
    let url: Uri = (var("PROVIDER_URL")? + path).parse()?;
    let address = url.authority().context("PROVIDER_URL has no host")?.as_str();
    let target = url.path_and_query().context("PROVIDER_URL has no path")?.as_str();
    let request = match sent {
        Some((key, body)) => Request::post(target)
            .header(HOST, address)
            .header(CONTENT_TYPE, "application/json")
            .header("Idempotency-Key", key)
            .body(body.to_string())?,
        None => Request::get(target).header(HOST, address).body(String::new())?,
    };
    let calling = async {
        let socket = TokioIo::new(TcpStream::connect(address).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(socket).await?;
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        if head.status == StatusCode::PAYMENT_REQUIRED {
            return Ok(None);
        }
        ensure!(head.status.is_success(), "the provider responded with {}", head.status);
        Ok(Some(serde_json::from_slice(&body.collect().await?.to_bytes())?))
    };
    timeout(Duration::from_secs(10), calling).await?
}

/// A real service takes the account from its authentication: any client can write a header.
fn account_of(request: &Parts) -> Option<String> {
    Some(request.headers.get("x-account")?.to_str().ok()?.to_owned())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let client = Client::builder().endpoints(var("TENURE_ENDPOINTS")?.split(',')).build()?;
    let layer = IdempotencyLayer::builder(client, "shop", account_of).build()?;
    let service = Router::new().route("/orders", post(create_order)).layer(layer.clone());
    let listener = TcpListener::bind(("127.0.0.1", var("PORT")?.parse()?)).await?;
    let stopped = async { tokio::signal::ctrl_c().await.unwrap_or_default() };
    axum::serve(listener, service).with_graceful_shutdown(stopped).await?;
    layer.drain().await;
    Ok(())
}
