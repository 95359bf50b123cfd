//! A cluster, started by `tenure dev`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::Context as _;
use serde::Deserialize;
use tenure_api::handshake::Secret;
use tenure_bench::{Native, Payloads};
use tenure_client::{Client, ClientTls, Config};

use super::{Peer, Programs};
use crate::processes::Processes;

/// With `SECURE`, all connections speak TLS, and the clients have a credential.
#[derive(Debug)]
pub(crate) struct Tenure<const SECURE: bool, const NODES: u8 = 3> {
    _processes: Processes,
    ready: Ready,
}

/// The line that `tenure dev` prints once there is a leader.
#[derive(Debug, Deserialize)]
struct Ready {
    leader: u64,
    nodes: Vec<Node>,
    ca: Option<PathBuf>,
    credential_file: Option<PathBuf>,
}

#[derive(Debug, Deserialize)]
struct Node {
    id: u64,
    http: String,
    rpc: String,
    pid: u32,
}

impl<const SECURE: bool, const NODES: u8> Tenure<SECURE, NODES> {
    /// The HTTP address of the first leader.
    pub(crate) fn leader_http(&self) -> anyhow::Result<String> {
        let leader = self.ready.nodes.iter().find(|node| node.id == self.ready.leader);
        Ok(leader.context("the leader is not among the nodes")?.http.clone())
    }

    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        let endpoints: Vec<_> = self.ready.nodes.iter().map(|node| node.rpc.clone()).collect();
        let mut config = Config::new(endpoints);
        if let (Some(ca), Some(credential)) = (&self.ready.ca, &self.ready.credential_file) {
            config.tls = Some(ClientTls::new(Some(fs::read(ca)?.as_slice()))?);
            config.credential = Some(Secret(fs::read_to_string(credential)?.trim().to_owned()));
        }
        Ok(Client::new(config)?)
    }
}

impl<const SECURE: bool, const NODES: u8> Peer for Tenure<SECURE, NODES> {
    type Driver = Native;
    /// The client opens its own connections.
    const CONNECTIONS: usize = 1;

    async fn start(programs: &Programs, directory: &Path) -> anyhow::Result<Self> {
        let mut processes = Processes::new(directory)?;
        let mut dev = Command::new(&programs.tenure);
        dev.args(["-o", "json", "dev", "--base-port", "0", "--data-dir"]);
        dev.arg(directory.join("data")).arg(format!("--nodes={NODES}"));
        if SECURE {
            dev.arg("--secure");
        }
        processes.spawn("dev", &mut dev)?;
        let log = directory.join("dev.log");
        let ready = processes
            .until(async || {
                let lines = fs::read_to_string(&log).context("cannot read what it printed")?;
                let ready = lines.lines().find_map(|line| serde_json::from_str(line).ok());
                ready.context("there is no leader yet")
            })
            .await?;
        Ok(Self { _processes: processes, ready })
    }

    fn pids(&self) -> Vec<u32> {
        self.ready.nodes.iter().map(|node| node.pid).collect()
    }

    async fn connect(
        &self,
        connections: usize,
        _reads_first: bool,
        payload: &[u8],
    ) -> anyhow::Result<Vec<Arc<Native>>> {
        let payloads = Payloads::new(payload.len())?;
        let connect = |_| Ok(Arc::new(Native::new(self.client()?, payloads.clone())));
        (0..connections).map(connect).collect()
    }
}
