//! Times serial calls with results of 1 kB to 900 kB, beside the same requests written by hand.
//!
//! The plain side is the least that a program can do over HTTP: `serde_json` for the result, base64
//! because the API needs it, and hyper to the leader. No JSON codec passes over the base64. The two
//! sides take turns call by call. A size is that of the stored JSON, where bytes are base64.

use std::convert::Infallible;
use std::fmt::Debug;
use std::path::Path;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use comfy_table::{Table, presets};
use hyper::Method;
use hyper::body::Bytes;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tenure_bench::http::Connection;
use tenure_bench::{HttpNode, SCOPE, fresh_key};
use tenure_client::Client;
use tokio::time::Instant;

use crate::cell::median;
use crate::systems::tenure::Tenure;
use crate::systems::{Peer as _, Programs};

/// The number of keys for each size. The first fifth only warms up.
const CALLS: [(usize, usize); 3] = [(1000, 500), (100_000, 100), (900_000, 25)];
const LINE: &str = "The parcel left the depot at noon, and the driver noted \"nobody at home\".\n";

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Kind {
    Rows,
    Text,
    Bytes,
    Nested,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Row {
    id: u32,
    customer: String,
    email: String,
    cents: u32,
    weight: f64,
    paid: bool,
    note: Option<String>,
    tags: Vec<String>,
}

fn row(id: u32) -> Row {
    Row {
        id,
        customer: format!("customer-{id}"),
        email: format!("user{id}@example.com"),
        cents: id * 37 % 100_000,
        weight: f64::from(id % 400) + 0.25,
        paid: id.is_multiple_of(2),
        note: None,
        tags: vec!["retail".to_owned(), "priority".to_owned()],
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Tree {
    name: String,
    at: Vec<f64>,
    inner: Option<Box<Tree>>,
}

fn tree(number: u32, depth: u32) -> Tree {
    Tree {
        name: format!("Zürich 東京 {number}"),
        at: vec![(f64::from(number) + 0.5).sqrt()],
        inner: depth.checked_sub(1).map(|depth| Box::new(tree(number + 1, depth))),
    }
}

/// Bytes in the form that all clients share.
#[derive(Debug, Clone, PartialEq)]
struct Blob(Vec<u8>);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        STANDARD.decode(String::deserialize(from)?).map(Self).map_err(D::Error::custom)
    }
}

fn list_of<T: Serialize>(item: impl Fn(u32) -> T, size: usize) -> anyhow::Result<Vec<T>> {
    let (mut items, mut bytes) = (Vec::new(), 0);
    while bytes < size {
        let next = item(items.len().try_into()?);
        bytes += serde_json::to_vec(&next)?.len() + 1;
        items.push(next);
    }
    Ok(items)
}

pub(crate) async fn measure(
    programs: &Programs,
    place: &Path,
    kinds: &[Kind],
) -> anyhow::Result<Table> {
    let tenure = Tenure::<false>::start(programs, &place.join("results")).await?;
    let leader = HttpNode { address: tenure.leader_http()?, ..HttpNode::default() };
    let sides = Sides { client: tenure.client()?, leader: Connection::new(leader) };
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN);
    table.set_header(["Rust, result", "call", "Tenure, ms", "plain, ms", "ratio"]);
    for kind in kinds {
        for (size, calls) in CALLS {
            let medians = match kind {
                Kind::Rows => sides.time(list_of(row, size)?, calls).await?,
                Kind::Text => {
                    let lines = size / (serde_json::to_vec(LINE)?.len() - 2);
                    sides.time(LINE.repeat(lines), calls).await?
                }
                Kind::Bytes => {
                    let mut bytes = vec![0; size * 3 / 4];
                    rand::fill(bytes.as_mut_slice());
                    sides.time(Blob(bytes), calls).await?
                }
                Kind::Nested => sides.time(list_of(|at| tree(at, 6), size)?, calls).await?,
            };
            for (call, [ours, plain]) in ["first", "replay"].into_iter().zip(medians) {
                table.add_row([
                    format!("{}, {} kB", format!("{kind:?}").to_lowercase(), size / 1000),
                    call.to_owned(),
                    format!("{ours:.2}"),
                    format!("{plain:.2}"),
                    format!("{:.2}", ours / plain),
                ]);
            }
        }
    }
    Ok(table)
}

struct Sides {
    client: Client,
    leader: Connection,
}

impl Sides {
    /// The median milliseconds: for first calls and replays, and each side.
    async fn time<T>(&self, value: T, calls: usize) -> anyhow::Result<[[f64; 2]; 2]>
    where
        T: Debug + Clone + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let mut samples: [[Vec<f64>; 2]; 2] = Default::default();
        for turn in 0..calls {
            let keys = [fresh_key(), fresh_key()];
            for of_call in &mut samples {
                for side in [turn % 2, 1 - turn % 2] {
                    // A replay must not pay for dropping the unused copy.
                    let mut own = Some(value.clone());
                    let began = Instant::now();
                    let returned = if side == 0 {
                        let act = |_| std::future::ready(Ok::<_, Infallible>(own.take()));
                        self.client.once(SCOPE, &keys[side]).run(act).await?.into_inner()
                    } else {
                        self.plain_once(&keys[side], || own.take()).await?
                    };
                    of_call[side].push(began.elapsed().as_secs_f64() * 1000.0);
                    ensure!(returned.as_ref() == Some(&value), "another value came back");
                }
            }
        }
        let warm = |all: Vec<f64>| median(all.into_iter().skip(calls / 5)).unwrap_or(f64::NAN);
        Ok(samples.map(|of_call| of_call.map(warm)))
    }

    /// `once` without retries, heartbeats, or any check of the value.
    async fn plain_once<T: Serialize + DeserializeOwned>(
        &self,
        key: &str,
        action: impl FnOnce() -> T,
    ) -> anyhow::Result<T> {
        let name = format!(r#""scope":"{SCOPE}","key":"{key}""#);
        let answer = self.post("/v1/acquire", format!("{{{name}}}")).await?;
        if let Some((_, rest)) = str::from_utf8(&answer)?.split_once(r#""body":""#) {
            let (body, _) = rest.split_once('"').context("the body has no end")?;
            return Ok(serde_json::from_slice(&STANDARD.decode(body)?)?);
        }
        let grant: serde_json::Value = serde_json::from_slice(&answer)?;
        let (token, value) = (&grant["token"], action());
        let mut body =
            format!(r#"{{{name},"token":{token},"payload":{{"type":"application/json","body":""#);
        STANDARD.encode_string(serde_json::to_vec(&value)?, &mut body);
        self.post("/v1/complete", body + r#""}}"#).await?;
        Ok(value)
    }

    async fn post(&self, path: &str, body: String) -> anyhow::Result<Bytes> {
        let (status, answer) = self.leader.ask(Method::POST, path, body.into()).await?;
        ensure!(status == 200, "{path}: {}", String::from_utf8_lossy(&answer));
        Ok(answer)
    }
}
