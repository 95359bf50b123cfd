//! Whether the data directory is this node's, and whole.

use tenure_api::NEXT_ID;
use tenure_storage::{Disk, OpenError, Survey, survey};

use super::Finding;
use crate::node::config::{Config, Entrance};

const CHECK: &str = "data";

/// What the data directory holds can be read only while no node runs on it.
pub(super) fn examine(config: &Config, runs: bool) -> (Finding, Option<Survey>) {
    let dir = config.data_dir.display();
    if runs {
        return (Finding::ok(CHECK, format!("the node uses {dir}")), None);
    }
    let is_empty =
        std::fs::read_dir(&config.data_dir).map_or(true, |mut held| held.next().is_none());
    if is_empty {
        return (new_node(config), None);
    }
    match survey(&Disk::real(), &config.data_dir) {
        Ok(survey) => (judge(config, &survey), Some(survey)),
        Err(error) => {
            let advice = "run this as the user of the node. If the directory is damaged, remove the \
                          node, and let a new one join: see `tenure cluster --help`";
            (Finding::problem(CHECK, format!("{:#}", anyhow::Error::from(error)), advice), None)
        }
    }
}

/// Whether a node runs on the data directory.
pub(super) fn is_in_use(config: &Config) -> bool {
    matches!(survey(&Disk::real(), &config.data_dir), Err(OpenError::InUse { .. }))
}

fn new_node(config: &Config) -> Finding {
    let dir = config.data_dir.display();
    match config.entrance {
        Entrance::None => Finding::problem(
            CHECK,
            format!("{dir} is empty, and the settings name no cluster"),
            "give --bootstrap for one of the first nodes, or --join for a further one",
        ),
        Entrance::Bootstrap(_) | Entrance::Join(_) | Entrance::Members(_) => {
            Finding::ok(CHECK, format!("{dir} is empty: the node will be a new one"))
        }
    }
}

fn judge(config: &Config, survey: &Survey) -> Finding {
    let (dir, wanted) = (config.data_dir.display(), config.node.id);
    let (id, cluster_id) = (survey.identity.node_id, &survey.identity.cluster_id);
    let advice = "name the node's own --data-dir";
    if id != wanted && wanted != NEXT_ID && survey.lost_id != Some(wanted) {
        let found = format!("{dir} belongs to node {id}, not to node {wanted}");
        return Finding::problem(CHECK, found, advice);
    }
    if let Some(wanted) = config.cluster_id.as_ref().filter(|wanted| *wanted != cluster_id) {
        let found = format!("{dir} belongs to cluster {cluster_id}, not to {wanted}");
        return Finding::problem(CHECK, found, advice);
    }
    let last = survey.last.map_or(0, |last| last.index);
    Finding::ok(CHECK, format!("{dir} has node {id}, up to log index {last}"))
}
