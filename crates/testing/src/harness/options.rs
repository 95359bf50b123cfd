//! What a test can choose for its cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_network::{Config, Tracing};
use tenure_state_machine::ClusterVersion;
use tenure_state_machine::placement::Region;

/// Options of a new cluster.
#[derive(Debug, Clone)]
pub struct Options {
    /// Voters at the start, with ids from 1.
    pub nodes: u64,
    /// Whether clocks follow real time. Otherwise they stand still until a test moves them.
    pub follow_time: bool,
    /// The configuration of every node, except its address and its region.
    pub config: Config,
    /// The region of each node that has one.
    pub regions: BTreeMap<u64, Region>,
    /// The newest cluster version that the nodes' build knows.
    pub max_version: ClusterVersion,
    /// Whether connections are encrypted and clients need credentials. The harness itself uses
    /// [`FIRST_ADMIN`](super::FIRST_ADMIN).
    pub secured: bool,
    /// The cluster id.
    pub cluster_id: String,
    /// Whether each node has a thread of its own. Such a node can be paused.
    pub own_threads: bool,
    /// How all nodes trace, if they do.
    pub tracing: Option<Tracing>,
}

impl Default for Options {
    fn default() -> Self {
        let config = Config {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(250),
            election_max: Duration::from_millis(500),
            purge_interval: Duration::from_millis(50),
            history: true,
            // A busy machine pauses a test for longer than the default.
            silent_leader_timeout: Some(Duration::ZERO),
            ..Config::default()
        };
        Self {
            nodes: 3,
            follow_time: true,
            regions: BTreeMap::new(),
            config,
            max_version: ClusterVersion::NEWEST,
            // A node keeps dialling an address that was given up. If another process's cluster gets
            // that port, it must refuse the call.
            cluster_id: format!("test-{}", std::process::id()),
            own_threads: false,
            tracing: None,
            secured: false,
        }
    }
}

impl Options {
    /// Uses clocks that stand still until a test moves them.
    #[must_use]
    pub fn with_manual_clocks(self) -> Self {
        Self { follow_time: false, ..self }
    }

    /// Changes the configuration of the nodes.
    #[must_use]
    pub fn with(mut self, set: impl FnOnce(&mut Config)) -> Self {
        set(&mut self.config);
        self
    }
}
