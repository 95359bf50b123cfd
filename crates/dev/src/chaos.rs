//! `tenure chaos`: a whole service under faults, and a verdict on its effects.
//!
//! The nodes are processes of their own (`LocalCluster`). Before them stand ports ([`Front`]) in
//! which answers get lost, requests come twice, and links between nodes are cut. The service runs
//! as `tenure run` runs a command ([`Child`]), so nothing of it is left when this process ends.
//!
//! - `faults` draws them from the seed, and installs and heals them.
//! - `holders` reads from the recorded requests who has held each record.
//! - `rival` takes over the leases that expire while the service is paused.
//! - `sink` reads the effects while they are written, to know when each came.
//! - `verdict` counts what happened, and tells the story of each finding. The rules are those of
//!   `tenure_checkers::effects`.

pub mod args;
mod faults;
mod holders;
mod rival;
mod sink;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tenure_checkers::effects::{Left, Name};
use tenure_client::{Client, Consistency, ViewState};
use tenure_command_io::output::{self, Format, say};
use tenure_command_io::stop::Stop;
use tenure_run::child::Child;
use tenure_run::launch::Program;
use tenure_run::recording::Recording;
use tenure_testing::{Behind, Exchange, Front, Regions};
use tokio::time::{Instant, timeout};

use crate::cluster::{LocalCluster, LocalNode, LocalOptions, above, ending};
use crate::regions::describe;
use args::Args;
use faults::Faults;
use sink::{Sink, Unusable};
use verdict::{Ended, NOT_TESTED};

/// The exit codes, for the help.
pub const EXIT_CODES: &str = "\
Exit codes: 0 valid, 1 invalid, 2 not tested, or CMD or FILE cannot be used

Examples:
  tenure chaos --exactly-once --effects effects.jsonl -- ./worker --lease 2s
  tenure chaos --regions -- ./worker --lease 10s";
/// Distance from the ports that the nodes tell others to those on which they listen.
const BIND_ABOVE: u16 = 200;
/// Time for the service to finish after the last fault. Then it is stopped.
const FINISH: Duration = Duration::from_secs(60);
/// Time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(5);
/// Concurrent reads of the records after a run. Across regions, each takes a round trip.
const READS: usize = 64;
/// Longer than any run.
const FOR_EVER: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Runs the service under faults. Returns the exit code.
pub async fn run(args: Args, format: Format) -> anyhow::Result<ExitCode> {
    // Elsewhere an error exits with 1. Here that would say that the service is wrong.
    Ok(Box::pin(play_and_tell(&args, format)).await.unwrap_or_else(|error| {
        say(format_args!("tenure: {error:#}"));
        output::exit(NOT_TESTED)
    }))
}

async fn play_and_tell(args: &Args, format: Format) -> anyhow::Result<ExitCode> {
    let mut stop = Stop::new()?;
    let directory = tempfile::tempdir().context("cannot make a temporary directory")?;
    let effects = args.effects.clone().unwrap_or_else(|| directory.path().join("effects.jsonl"));
    // The service may change its directory.
    let effects = std::path::absolute(effects).context("cannot find the file for the effects")?;
    let ended = tokio::select! {
        ended = play(args, &effects) => ended,
        () = stop.asked() => Err(Unusable("interrupted: no verdict".to_owned()).into()),
    };
    verdict::report(args, format, &ended?)
}

async fn play(args: &Args, effects: &Path) -> anyhow::Result<Ended> {
    let (regions, kinds) = (args.regions.read().map_err(Unusable)?, args.faults());
    if let Some(fault) = kinds.iter().find(|fault| fault.needs_regions() && regions.is_none()) {
        return Err(Unusable(format!("the fault {fault} needs --regions")).into());
    }
    let sink = Sink::new(effects)?;
    let seed = args.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
    say(format_args!("seed {seed}"));
    let (front, mut cluster) = start(regions.as_ref()).await?;
    cluster.ready(|node, status| say(format_args!("node {} {}", node.id, ending(status)))).await?;

    let list =
        |of: fn(&LocalNode) -> &str| cluster.nodes().iter().map(of).collect::<Vec<_>>().join(",");
    let (endpoints, http) = (list(|node| &node.rpc), list(|node| &node.http));
    let region = cluster.nodes().first().and_then(|node| node.region.clone());
    if let Some((regions, region)) = regions.as_ref().zip(region.as_ref()) {
        say(format_args!("{}\nCMD runs in {region}", describe(regions)));
    }
    // Most clients need HTTP addresses to find the node of their region quickly.
    let endpoints = if region.is_some() { &http } else { &endpoints };
    let effects_file = effects.display().to_string();
    let exported = [
        ("TENURE_ENDPOINTS", Some(endpoints.as_str())),
        ("TENURE_HTTP", Some(http.as_str())),
        ("TENURE_EFFECTS", Some(effects_file.as_str())),
        // These are for another cluster. The nodes here have no certificates.
        ("TENURE_CA", None),
        ("TENURE_CREDENTIAL", None),
        ("TENURE_CREDENTIAL_FILE", None),
    ];
    let region = region.as_deref().map(|region| ("TENURE_REGION", Some(region)));
    let variables = exported.into_iter().chain(region);
    let variables =
        variables.map(|(name, value)| (name.to_owned(), value.map(str::to_owned))).collect();
    let program =
        Program { command: args.command.clone(), variables, stdin: None, shares_terminal: false };
    let child = Child::start(&program, FOR_EVER, Recording::new(0));
    let child = child.map_err(|error| Unusable(error.to_string()))?;

    let direct = cluster.nodes().iter().map(|node| above(&node.rpc, BIND_ABOVE));
    let direct = direct.collect::<anyhow::Result<Vec<_>>>()?;
    let client = Client::builder().endpoints(direct).timeout(FINISH).build()?;

    let started = Instant::now();
    let mut faults = Faults::new(seed, &kinds, started, front, cluster, child, client.clone());
    let follow = sink.follow(started);
    tokio::pin!(follow);
    let length = Duration::from_secs(args.seconds);
    tokio::select! {
        played = faults.play(length) => played?,
        never = &mut follow => match never {},
    }
    let finishing = async {
        let has_finished = timeout(FINISH, faults.child.ended()).await.is_ok();
        if !has_finished {
            say(format_args!("CMD did not finish within {FINISH:?}: stopping it"));
        }
        // Also after its end: it may have left processes in the background.
        faults.child.stop(GRACE).await;
        has_finished
    };
    let has_finished = tokio::select! {
        has_finished = finishing => has_finished,
        never = &mut follow => match never {},
    };
    let Faults { front, cluster, child, entries, mut exchanges, lost_answers, overtaken, .. } =
        faults;
    let has_succeeded = child.has_succeeded();
    let code = child.result(false).await.map_err(|error| Unusable(error.to_string()))?.code;
    // What it has left in the background is no failure of a service.
    let code = code.or(has_succeeded.then_some(0));
    match code {
        None => say("CMD was killed before it had finished"),
        Some(0) => {}
        Some(code) => say(format_args!("CMD has exited with {code}")),
    }
    let has_failed = has_finished && code != Some(0);
    let mut effects = sink.read(started)?;
    exchanges.extend(front.take_exchanges());
    holders::assign_slots(&exchanges, effects.iter_mut().map(|written| &mut written.effect));
    let left = left(&client, &exchanges, &effects).await?;
    cluster.stop(std::future::pending()).await;
    Ok(Ended {
        seed,
        started,
        faults: entries,
        lost_answers,
        overtaken,
        has_failed,
        exchanges,
        effects,
        left,
    })
}

/// Starts the nodes and the ports before them, on free ports.
async fn start(regions: Option<&Regions>) -> anyhow::Result<(Front, LocalCluster)> {
    let placed = || regions.into_iter().flat_map(Regions::nodes);
    let options = LocalOptions {
        nodes: placed().map(|(id, _)| id).max(),
        regions: placed().map(|(_, region)| region.to_owned()).collect(),
        bind_above: BIND_ABOVE,
        ..LocalOptions::default()
    };
    let cluster = LocalCluster::start(&options)?;
    let ports = |told: &str| anyhow::Ok((told.parse()?, above(told, BIND_ABOVE)?.parse()?));
    let behind = |node: &LocalNode| {
        anyhow::Ok(Behind { id: node.id, http: ports(&node.http)?, rpc: ports(&node.rpc)? })
    };
    let behind = cluster.nodes().iter().map(behind).collect::<anyhow::Result<Vec<_>>>()?;
    let front = Front::open_across(&behind, regions.cloned()).await;
    Ok((front.context("cannot listen for the relays")?, cluster))
}

/// What the cluster has in the end, for each record that was asked for or had an effect. For
/// one that has expired, it is what the service has heard last.
async fn left(
    client: &Client,
    exchanges: &[Exchange],
    effects: &[sink::Written],
) -> anyhow::Result<BTreeMap<Name, Left>> {
    let asked = exchanges.iter().map(|one| (one.scope.clone(), one.key.clone()));
    let written = effects.iter().map(|one| (one.effect.scope.clone(), one.effect.key.clone()));
    let names: BTreeSet<Name> = asked.chain(written).collect();
    let mut left = holders::last_heard(exchanges);
    let read = |(scope, key): Name| async move {
        let view = match tenure_client::Name::of_record(&scope, &key) {
            Ok(name) => client.get(&name, Consistency::Linearizable).await?.0,
            Err(_) => None,
        };
        anyhow::Ok((scope, key, view))
    };
    let mut views = stream::iter(names).map(read).buffer_unordered(READS);
    while let Some((scope, key, view)) = views.try_next().await? {
        let Some(view) = view else { continue };
        let token = view.token.get();
        let found = match view.state {
            ViewState::InProgress { .. } => Left::InProgress { token },
            ViewState::Complete { .. } => Left::Complete { token },
        };
        left.insert((scope, key), found);
    }
    // A release leaves no record, but its holder was one.
    for (name, token) in holders::released(exchanges) {
        let (Left::InProgress { token: last } | Left::Complete { token: last }) =
            *left.entry(name.clone()).or_insert(Left::InProgress { token });
        if last < token {
            left.insert(name, Left::InProgress { token });
        }
    }
    Ok(left)
}
