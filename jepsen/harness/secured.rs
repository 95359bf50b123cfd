//! A secured cluster of real processes, started by `tenure dev --secure`.

use std::path::PathBuf;

use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{Ports, dev, ready_line};
use crate::process::Process;

/// A running cluster, and what its clients need. Dropping it kills the nodes.
#[derive(Debug)]
pub struct Secured {
    /// The certificate of its CA.
    pub ca: PathBuf,
    /// The file with the credential of its first admin.
    pub credential_file: PathBuf,
    /// The ports of its nodes.
    pub ports: Ports,
    _nodes: Process,
    _directory: TempDir,
}

impl Secured {
    /// Starts a number of nodes, and waits until one of them leads.
    ///
    /// # Panics
    /// When they do not come up.
    #[must_use]
    pub fn of(nodes: u64) -> Self {
        Self::with(nodes, &[])
    }

    /// Starts secured nodes with settings, given as names and values of `TENURE_*` variables.
    ///
    /// # Panics
    /// When they do not come up.
    #[must_use]
    pub fn with(nodes: u64, settings: &[(&str, &str)]) -> Self {
        let (directory, ports) = (tempfile::tempdir().unwrap(), Ports::draw());
        let (base, nodes) = (ports.base.to_string(), nodes.to_string());
        let mut command = dev(&["--secure", "--nodes", &nodes, "--base-port", &base]);
        command.arg("--data-dir").arg(directory.path().join("cluster"));
        let mut nodes = Process::start(command.envs(settings.iter().copied()));
        let ready = ready_line(&mut nodes);
        let path = |value: &Value| PathBuf::from(value.as_str().unwrap());
        Self {
            ca: path(&ready["ca"]),
            credential_file: path(&ready["credential_file"]),
            ports,
            _nodes: nodes,
            _directory: directory,
        }
    }
}
