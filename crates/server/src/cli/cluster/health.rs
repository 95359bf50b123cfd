//! `tenure cluster health`: whether the cluster can decide requests now.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use hyper::Method;
use serde_json::json;
use tenure_api::{ClusterReport, Code};

use super::{silence, status};
use crate::cli::http::Answer;
use crate::cli::nodes::{self, Nodes};
use crate::cli::output::{self, Format};
use crate::cli::terminal::warning;

/// Time for a node to answer. One without a majority says so sooner.
const LIMIT: Duration = Duration::from_secs(5);
const NO_STATUS: &str = "the answer is no status of a cluster";

/// One node with a majority is enough: the first endpoint may be cut off from the others.
pub(super) async fn run(nodes: &Nodes, format: Format) -> anyhow::Result<ExitCode> {
    let confirmed = nodes.find("/v1/cluster?consistency=linearizable", LIMIT, |answer| {
        // Earlier builds ignore the parameter.
        let status = read(answer)?.status;
        let (answering, all) = status::voters(&status);
        let is_confirmed = status.leader.is_some() && answering > all / 2;
        is_confirmed.then(|| Answer { status: answer.status, body: answer.body.clone() })
    });
    match confirmed.await.and_then(|answer| Ok((answer, nodes.client()?))) {
        Ok((Some(answer), client)) => {
            let answer = silence::add_leaders(answer, &client, LIMIT).await;
            return print(format, &read(&answer).context(NO_STATUS)?, true);
        }
        Ok((None, _)) => {}
        Err(code) => return Ok(code),
    }
    match nodes.request(Method::GET, "/v1/cluster", None).await {
        Ok(answer) => match read(&answer) {
            Some(report) => print(format, &report, false),
            None if answer.status >= 400 => nodes::print(format, &answer),
            None => anyhow::bail!(NO_STATUS),
        },
        Err(code) => Ok(code),
    }
}

fn read(answer: &Answer) -> Option<ClusterReport> {
    serde_json::from_slice(&answer.body).ok().filter(|_| answer.status == 200)
}

fn print(format: Format, report: &ClusterReport, is_healthy: bool) -> anyhow::Result<ExitCode> {
    let status = &report.status;
    let leader = status.leader.as_ref().map(|leader| leader.id).filter(|_| is_healthy);
    let (answering, all) = status::voters(status);
    if format == Format::Json {
        let silent = status.members.iter().filter(status::is_silent).map(|member| member.id);
        let silent = Vec::from_iter(silent);
        output::line(
            json!({ "healthy": is_healthy, "leader": leader, "voters": all, "silent": silent }),
        )?;
    } else {
        output::line(match leader {
            Some(id) => format!("healthy: node {id} leads, and {answering} of {all} voters answer"),
            None => "unhealthy: no majority of the voters confirms a leader".to_owned(),
        })?;
        status::warnings(status).into_iter().try_for_each(|line| output::line(warning(line)))?;
    }
    Ok(if is_healthy { ExitCode::SUCCESS } else { output::exit(Code::NoLeader.row().exit) })
}
