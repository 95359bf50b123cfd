//! Keeps a node of a replaced cluster from starting, unless the operator undoes the failover.

use anyhow::{Context as _, ensure};
use tenure_storage::{Disk, Successors};

use crate::config::{Config, Misconfigured};

fn of(config: &Config) -> Successors {
    Successors::of(&Disk::real(), &config.data_dir)
}

/// Fails with `Misconfigured` if the node has met a later incarnation that `ignore_successor` does
/// not name.
pub fn check(config: &Config) -> anyhow::Result<()> {
    // The start reports a directory that cannot be read.
    let met = of(config).list().unwrap_or_default();
    ensure!(
        met.iter().all(|met| config.ignored_successors.iter().any(|it| it.to_string() == *met)),
        Misconfigured(format!(
            "{dir} is from a cluster that was restored or recovered as incarnation {met}, so this \
             node does not start: both clusters would grant the same keys. Join the new cluster \
             with an empty data directory. If the failover was a mistake, stop the new cluster \
             permanently, and start this node with --ignore-successor {met}",
            dir = config.data_dir.display(),
            met = met.join(",")
        ))
    );
    Ok(())
}

/// Lets later starts do without `ignore_successor`. The handshakes of this start record a successor
/// again if it is still running, so this must come before them, and after the directory is locked.
pub(crate) fn forget(config: &Config) -> anyhow::Result<()> {
    let successors = of(config);
    let met = successors.list().unwrap_or_default().join(",");
    if met.is_empty() {
        return Ok(());
    }
    tracing::warn!(
        incarnation = met,
        "undoing a failover: results that only the later incarnation has are lost. Remove the \
         setting ignore_successor now, or this node starts again after it has met that incarnation"
    );
    successors.clear().with_context(|| format!("cannot write to {}", config.data_dir.display()))
}
