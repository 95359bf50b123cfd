//! A service behind the layer that answers at once. `scripts/bench --proxy` measures the proxy beside it.
//!
//!     instant LISTEN ENDPOINT..

use axum::Router;
use tenure_client::Client;
use tenure_idempotency::IdempotencyLayer;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let listen = arguments.next().ok_or("usage: instant LISTEN ENDPOINT..")?;
    let client = Client::builder().endpoints(arguments).build()?;
    let layer = IdempotencyLayer::builder(client, "instant", |_| Some("all".to_owned())).build()?;
    let service = Router::new().fallback(async || "paid").layer(layer);
    Ok(axum::serve(tokio::net::TcpListener::bind(listen).await?, service).await?)
}
