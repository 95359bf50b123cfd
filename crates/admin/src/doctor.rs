//! `tenure doctor`: checks a node and its machine, and says what to do.
//!
//! It takes the settings of `tenure server`, and looks at the node that these would start: before its
//! first start, while it runs, or after it has stopped. Each check ends in one or more `Finding`s.
//! One check never keeps the others from running, so a single call shows all that is wrong.
//!
//! It changes nothing: its file for measuring the disk has no name and ends with it, and it opens a
//! port only to see whether it is free.
//!
//! # Caveats
//!
//! - The limit of open files is that of the doctor's own process. A service has its own.
//! - A node that is stopped has its whole log read. With ten million entries this takes a while.

mod certificates;
mod cluster;
mod data;
mod disk;
mod finding;
mod machine;
#[cfg(target_os = "linux")]
mod permissions;
mod ports;
mod splits;
mod versions;

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use serde_json::json;
use tenure_command_io::output::{self, Format};
use tenure_server::config::{self, Config};
use tenure_server::identify::known_as;
use tenure_storage::{Disk, OpenError, survey};

use crate::owner::KeepOwner;
use finding::{Finding, Verdict};

/// Prints all findings. The exit code is 1 if one of them is a problem.
pub async fn run(
    args: config::Args,
    build: &str,
    unknown: config::UnknownVariables,
    format: Format,
) -> anyhow::Result<ExitCode> {
    let mut findings = examine(args, build).await;
    let advice = "correct its name, or unset it";
    findings.extend(unknown.misspelled.iter().map(|it| Finding::problem("variable", it, advice)));
    findings.extend(unknown.others.iter().map(|it| Finding::warning("variable", it, advice)));
    match format {
        Format::Json => {
            let findings = serde_json::to_value(&findings).context("cannot write the findings")?;
            output::line(json!({ "findings": findings }))?;
        }
        Format::Table => output::line(table(&findings))?,
    }
    let worst = findings.iter().map(|finding| finding.verdict).max();
    Ok(if worst == Some(Verdict::Problem) { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

async fn examine(args: config::Args, build: &str) -> Vec<Finding> {
    let args = args.or_service();
    #[cfg(target_os = "linux")]
    let file = args.as_ref().and_then(|args| args.config.clone());
    let (config, settings) = settings(args);
    let mut findings = vec![settings, machine::clock_source()];
    findings.push(machine::open_files(config.as_ref()));
    let (dir, min_free) = match &config {
        Some(config) => (&*config.data_dir, config.network.min_free_disk),
        None => (Path::new("."), tenure_network::Config::default().min_free_disk),
    };
    findings.extend(disk::examine(dir, min_free));
    if let Some(config) = &config {
        findings.extend(disk::examine_place(dir));
        #[cfg(target_os = "linux")]
        findings.extend(permissions::examine(config, file.as_deref()));
        findings.extend(examine_node(config, build).await);
    }
    findings
}

/// The checks that need to know the node.
async fn examine_node(config: &Config, build: &str) -> Vec<Finding> {
    let mut findings = certificates::examine(config);
    let keys = match ports::keys(config) {
        Ok(keys) => keys,
        Err(finding) => {
            findings.push(finding);
            return findings;
        }
    };
    let _owner = KeepOwner::of_lock(&config.data_dir);
    let surveyed = survey(&Disk::real(), &config.data_dir);
    let (stored, is_in_use) =
        (surveyed.as_ref().ok(), matches!(surveyed, Err(OpenError::InUse { .. })));
    let dialled = ports::shake_hands(&keys, &config.node.rpc, config.cluster_id.clone()).await;
    // With `--id auto`, and after `cluster replace`, a node has a larger id than its settings.
    let is_own =
        |id: u64| id == config.node.id && stored.is_none() || id > config.node.id && is_in_use;
    let own = dialled.as_ref().ok().filter(|connection| is_own(connection.node_id()));
    if is_in_use && let Err(error) = &dialled {
        let (why, _) = cluster::explain(error, &config.node.rpc);
        let advice = "fix the other findings, such as a certificate problem, and read the node's \
            log. If the node hangs or runs with other settings, restart it with its data";
        findings.push(Finding::problem(
            "node",
            format!("the node is running, but does not respond: {why}"),
            advice,
        ));
    }
    let runs = own.is_some() || is_in_use && dialled.is_err();
    findings.extend(ports::own(config, runs).await);
    let id = own.map(|own| own.node_id()).or(stored.map(|stored| stored.identity.node_id));
    let known = known_as(config, id.unwrap_or(config.node.id));
    let cluster = cluster::Cluster::find(&known, &keys, own, stored).await;
    findings.push(data::examine(config, known.node.id, runs, &surveyed, &cluster));
    findings.push(versions::examine(config, build, &cluster, stored));
    findings.extend(cluster.examine(config).await);
    findings
}

/// The settings, if there are any that are right, and what there is to say of them.
fn settings(args: Option<config::Args>) -> (Option<Config>, Finding) {
    const CHECK: &str = "settings";
    let Some(args) = args else {
        let advice = "to also check a node, pass its settings, for example with --config";
        return (None, Finding::warning(CHECK, "none: only this machine is checked", advice));
    };
    match args.resolve() {
        Ok(config) => {
            let node = &config.node;
            let found = format!("node {}, at {} and {}", node.id, node.http, node.rpc);
            (Some(config), Finding::ok(CHECK, found))
        }
        Err(error) => {
            let advice = "fix the settings: `tenure server --help` lists them, and `tenure init` \
                generates them for a secured cluster";
            (None, Finding::problem(CHECK, format!("{error:#}"), advice))
        }
    }
}

fn table(findings: &[Finding]) -> String {
    let mut table = output::table();
    // A command that is broken into lines could not be pasted.
    table.set_content_arrangement(comfy_table::ContentArrangement::Disabled);
    for Finding { check, verdict, found, advice } in findings {
        let verdict = match verdict {
            Verdict::Ok => "ok",
            Verdict::Warning => "warning",
            Verdict::Problem => "PROBLEM",
        };
        table.add_row([verdict, check, &output::harmless(found)]);
        if let Some(advice) = advice {
            table.add_row(["", "", &format!("-> {}", output::harmless(advice))]);
        }
    }
    // Lines that are padded to the longest one would all wrap.
    table.trim_fmt()
}
