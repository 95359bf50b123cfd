//! `tenure erase --scrub`: lets each member rewrite its files.

use std::time::Duration;

use anyhow::{Context as _, anyhow};
use hyper::Method;
use serde::Serialize;
use serde_json::json;
use tenure_api::{MemberRole, Scrubbed};

use super::access::Keys;
use super::http;
use super::members::{Refused, by_leader, status};
use super::output::Progress;

/// Time for one answer. A member may first have to catch up.
const ANSWER: Duration = Duration::from_secs(20);

/// What became of each member.
#[derive(Debug, Default, Serialize)]
pub(super) struct Members {
    /// No file of these has the bytes.
    pub(super) scrubbed: Vec<u64>,
    /// These are away, or have failed.
    pub(super) not_scrubbed: Vec<u64>,
    /// Why those have failed that answer.
    #[serde(skip)]
    pub(super) errors: Vec<anyhow::Error>,
}

/// Scrubs what was erased through the log index, on one member after the other. The leader is first:
/// a member that is behind gets its files.
///
/// # Errors
/// If no endpoint names the members.
pub(super) async fn run(endpoints: &[String], keys: &Keys, index: u64) -> anyhow::Result<Members> {
    // Behind forwarded ports, the addresses that the nodes tell lead nowhere.
    let (mut given, mut seen) = (Vec::new(), Err(anyhow!("no endpoint is given")));
    for endpoint in endpoints {
        match status(endpoint, keys).await {
            Ok((status, address)) => {
                given.push((status.id, address));
                if seen.as_ref().is_ok_and(|best: &tenure_api::ClusterStatus| {
                    (best.term, best.committed_index) > (status.term, status.committed_index)
                }) {
                    continue;
                }
                seen = Ok(status);
            }
            Err(error) => seen = seen.or(Err(error)),
        }
    }
    let mut members = by_leader(seen?, keys).await.members;
    members.sort_by_key(|member| member.role != MemberRole::Leader);
    let (client, mut done) = (http::Client::new(keys.clone()), Members::default());
    for member in members {
        let address = given.iter().find(|(id, _)| *id == member.id).map(|(_, address)| address);
        match scrub(&client, member.id, address.unwrap_or(&member.http), index).await {
            Ok(true) => done.scrubbed.push(member.id),
            ended => {
                done.not_scrubbed.push(member.id);
                done.errors.extend(ended.err());
            }
        }
    }
    done.scrubbed.sort_unstable();
    done.not_scrubbed.sort_unstable();
    Ok(done)
}

/// Asks a member until it is done. Returns false if it is down, cut off or behind.
async fn scrub(client: &http::Client, id: u64, address: &str, index: u64) -> anyhow::Result<bool> {
    let (body, mut progress) = (json!({ "index": index }).to_string(), Progress::default());
    loop {
        let path = "/v1/cluster/scrub";
        let asked = client.request(address, Method::POST, path, Some(body.clone()), ANSWER);
        let Ok(answer) = asked.await else { return Ok(false) };
        match answer.status {
            200 => {}
            429 | 503 => return Ok(false),
            404 => return Err(anyhow!("node {id} cannot scrub: its build is too old")),
            _ => return Err(Refused { node: format!("node {id}"), problem: answer }.into()),
        }
        let scrubbed: Scrubbed = serde_json::from_slice(&answer.body)
            .with_context(|| format!("{address} is no node of ours"))?;
        // Another node may have its address by now.
        if scrubbed.done || scrubbed.id != id {
            return Ok(scrubbed.id == id);
        }
        progress.show(&format!("node {id} rewrites its files"));
    }
}
