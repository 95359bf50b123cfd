//! Whether this build can run the cluster's version, and whether all nodes run the same build.

use std::collections::BTreeSet;

use tenure_api::ClusterStatus;
use tenure_state_machine::ClusterVersion;
use tenure_storage::Survey;

use super::Finding;
use crate::cli::access::Keys;
use crate::cli::http;
use crate::node::config::{Config, Entrance};
use crate::node::join;

const CHECK: &str = "versions";

/// The status of the cluster, from this node or from another one. None if no node answers, or if they
/// ask for a credential and the environment has none.
pub(super) async fn status(config: &Config, keys: &Keys, runs: bool) -> Option<ClusterStatus> {
    let client = http::Client::new(keys.clone());
    let own = runs.then_some(&config.node.http);
    let others: Vec<&String> = match &config.entrance {
        Entrance::Bootstrap(nodes) => nodes.iter().map(|node| &node.http).collect(),
        Entrance::Join(address) => vec![address],
        Entrance::Members(_) | Entrance::None => Vec::new(),
    };
    for address in own.into_iter().chain(others) {
        if let Ok(status) = join::status(&client, address).await {
            return Some(status);
        }
    }
    None
}

pub(super) fn examine(
    config: &Config,
    status: Option<&ClusterStatus>,
    stored: Option<&Survey>,
) -> Finding {
    let build = env!("CARGO_PKG_VERSION");
    let own = format!("this build is {build}");
    let cluster = status.map(|status| status.cluster_version);
    let cluster = cluster.or(stored.map(|stored| stored.counters.version));
    let Some(ClusterVersion(cluster)) = cluster else {
        return Finding::ok(CHECK, format!("{own}, for cluster versions {}", config.versions));
    };
    if !config.versions.include(cluster) {
        let found = format!(
            "{own}, for cluster versions {}, and the cluster has version {cluster}",
            config.versions
        );
        return Finding::problem(CHECK, found, "install the build of the other nodes");
    }
    let members = status.map(|status| &*status.members).unwrap_or_default();
    let builds = members.iter().filter_map(|member| member.version.as_ref());
    let builds: BTreeSet<&str> = builds.map(|version| &*version.build).chain([build]).collect();
    if builds.len() > 1 {
        let builds = Vec::from_iter(builds).join(", ");
        let advice =
            "finish the upgrade, one node at a time, and then call `tenure cluster finalize`";
        return Finding::warning(CHECK, format!("{own}, and the cluster has {builds}"), advice);
    }
    Finding::ok(CHECK, format!("{own}, and the cluster has version {cluster}"))
}
