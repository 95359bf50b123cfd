//! A cluster of real processes on loopback, started by `tenure dev`. Each cluster has its own
//! directory and ports.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::OpenOptions;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::process::{self, Process, tenure};
use crate::{eventually, http};

/// The range of base ports. The kernel takes ports for outgoing connections from a higher range, so
/// a node that restarts finds its ports free.
const BASE_PORTS: std::ops::Range<u16> = 20_000..32_000;
/// Distance between two base ports.
const STEP: u16 = 200;
/// Time limit for nodes to be ready after a fault has healed. It includes an election and recovery.
pub const READY_WITHIN: Duration = Duration::from_secs(60);

/// A block of ports that no other test uses, also in another process.
#[derive(Debug)]
pub struct Ports {
    /// The HTTP port of a node is base + id. Its RPC port is base + 100 + id.
    pub base: u16,
    /// Locks the block: no node listens on base or base + 100. `tests/harness/ports.py` locks its
    /// smaller blocks in the same way, so it cannot take the RPC port of a stopped node.
    _held: [TcpListener; 2],
}

impl Ports {
    /// Reserves a random block.
    ///
    /// # Panics
    /// When none is free.
    #[must_use]
    pub fn draw() -> Self {
        let blocks = (BASE_PORTS.end - BASE_PORTS.start) / STEP;
        for _ in 0..10 * blocks {
            let base = BASE_PORTS.start + STEP * (rand::random::<u16>() % blocks);
            let free = |port: u16| TcpListener::bind(("127.0.0.1", port));
            let (Ok(http), Ok(rpc)) = (free(base), free(base + 100)) else { continue };
            if (1..=5).all(|id| free(base + id).is_ok() && free(base + 100 + id).is_ok()) {
                return Self { base, _held: [http, rpc] };
            }
        }
        panic!("no free ports in {BASE_PORTS:?}");
    }

    /// The HTTP address of a node.
    #[must_use]
    pub fn http(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.base + id)
    }

    /// The RPC address of a node.
    #[must_use]
    pub fn rpc(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.base + 100 + id)
    }
}

/// One node, as printed by `tenure dev`.
#[derive(Debug, Clone)]
pub struct Node {
    /// The node's id.
    pub id: u64,
    /// The node's HTTP address, host:port.
    pub http: String,
    /// The node's RPC address, host:port.
    pub rpc: String,
    /// The id of its current or last process.
    pub pid: u32,
    /// The node's data directory.
    pub data_dir: PathBuf,
    /// The command that restarts it.
    pub command: Vec<String>,
}

/// A running cluster. Dropping it kills the nodes. If the test has failed, the last lines of their
/// logs are printed.
#[derive(Debug)]
pub struct Cluster {
    dev: Process,
    nodes: Vec<Node>,
    /// Nodes that were restarted by their printed command.
    restarted: BTreeMap<u64, Process>,
    down: BTreeSet<u64>,
    paused: BTreeSet<u64>,
    /// `TENURE_*` variables of all nodes.
    settings: Vec<(String, String)>,
    /// The ready line of `tenure dev`.
    pub ready: Value,
    /// The nodes' ports.
    pub ports: Ports,
    directory: TempDir,
}

/// Reads the line that `tenure dev -o json` prints once there is a leader.
///
/// # Panics
/// When the process ends before that.
#[must_use]
pub fn ready_line(dev: &mut Process) -> Value {
    let mut line = String::new();
    BufReader::new(dev.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    serde_json::from_str(&line).unwrap_or_else(|_| panic!("tenure dev says {line:?}"))
}

/// The nodes of a ready line.
#[must_use]
pub fn nodes_of(ready: &Value) -> Vec<Node> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let nodes = ready["nodes"].as_array().unwrap().iter().map(|node| Node {
        id: node["id"].as_u64().unwrap(),
        http: text(&node["http"]),
        rpc: text(&node["rpc"]),
        pid: u32::try_from(node["pid"].as_u64().unwrap()).unwrap(),
        data_dir: text(&node["data_dir"]).into(),
        command: node["command"].as_array().unwrap().iter().map(text).collect(),
    });
    nodes.collect()
}

/// A `tenure dev` command with JSON output to a pipe.
#[must_use]
pub fn dev(arguments: &[&str]) -> Command {
    let mut command = tenure(&["dev", "-o", "json"]);
    command.args(arguments).stdout(Stdio::piped());
    command
}

impl Cluster {
    /// Starts three nodes and waits until they are ready. Their silence timeout is off, because a
    /// busy machine can pause a leader for 300 ms. [`Self::of`] keeps that default.
    ///
    /// # Panics
    /// When they do not come up.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// [`Self::start`], with more settings.
    ///
    /// # Panics
    /// When they do not come up.
    #[must_use]
    pub fn start_with(settings: &[(&str, &str)]) -> Self {
        Self::with(3, &[&[("TENURE_SILENT_LEADER_TIMEOUT_MS", "0")], settings].concat())
    }

    /// Starts three nodes with election timeouts of 6 to 7 seconds, so a busy machine causes no election.
    ///
    /// # Panics
    /// When they do not come up.
    #[must_use]
    pub fn steady() -> Self {
        Self::steady_with(&[])
    }

    /// [`Self::steady`], with more settings.
    ///
    /// # Panics
    /// When they do not come up.
    #[must_use]
    pub fn steady_with(settings: &[(&str, &str)]) -> Self {
        let timeouts = [("TENURE_ELECTION_MIN_MS", "6000"), ("TENURE_ELECTION_MAX_MS", "7000")];
        Self::start_with(&[&timeouts, settings].concat())
    }

    /// Starts a number of nodes and waits until they are ready.
    ///
    /// # Panics
    /// When they do not come up.
    #[must_use]
    pub fn of(nodes: u64) -> Self {
        Self::with(nodes, &[])
    }

    /// Starts three nodes for a random run. With an odd seed they have idle ticks, so that cluster time
    /// stops in an outage.
    ///
    /// # Panics
    /// When they do not come up.
    #[must_use]
    pub fn for_seed(seed: u64) -> Self {
        Self::with(3, &[("TENURE_IDLE_TICK_MS", if seed % 2 == 1 { "500" } else { "0" })])
    }

    /// Starts nodes with settings, given as names and values of `TENURE_*` variables. Unless they set
    /// `TENURE_IDLE_TICK_MS`, the log of an idle cluster stands still.
    ///
    /// # Panics
    /// When they do not come up.
    #[must_use]
    pub fn with(nodes: u64, settings: &[(&str, &str)]) -> Self {
        let settings = [("TENURE_IDLE_TICK_MS", "0")].iter().chain(settings);
        let settings: Vec<(String, String)> =
            settings.map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let directory = tempfile::Builder::new().prefix("tenure-jepsen-").tempdir().unwrap();
        let ports = Ports::draw();
        let data_dir = directory.path().join("cluster");
        let (nodes, base) = (nodes.to_string(), ports.base.to_string());
        let data = data_dir.to_str().unwrap();
        let arguments = ["--nodes", &nodes, "--base-port", &base, "--data-dir", data];
        let quiet = std::fs::File::create(directory.path().join("dev.log")).unwrap();
        let mut dev = Process::start(dev(&arguments).envs(settings.clone()).stderr(quiet));
        let ready = ready_line(&mut dev);
        let nodes = nodes_of(&ready);
        Self {
            dev,
            nodes,
            restarted: BTreeMap::new(),
            down: BTreeSet::new(),
            paused: BTreeSet::new(),
            settings,
            ready,
            ports,
            directory,
        }
    }

    /// All nodes, in the order of their ids.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The node with this id.
    ///
    /// # Panics
    /// When there is none.
    #[must_use]
    pub fn node(&self, id: u64) -> &Node {
        self.nodes.iter().find(|node| node.id == id).unwrap()
    }

    /// What `tenure dev` has written to standard error.
    #[must_use]
    pub fn dev_log(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("dev.log")).unwrap_or_default()
    }

    /// The log of a node, across all its restarts.
    #[must_use]
    pub fn log(&self, id: u64) -> String {
        std::fs::read_to_string(self.log_path(id)).unwrap_or_default()
    }

    fn log_path(&self, id: u64) -> PathBuf {
        self.directory.path().join("cluster").join(format!("node-{id}.log"))
    }

    fn is_up(&self, id: u64) -> bool {
        !self.down.contains(&id) && !self.paused.contains(&id)
    }

    /// The RPC addresses of all nodes, as `--endpoints` takes them.
    #[must_use]
    pub fn endpoints(&self) -> String {
        let all: Vec<&str> = self.nodes.iter().map(|node| node.rpc.as_str()).collect();
        all.join(",")
    }

    /// The leader of the highest term that any node knows. Waits until there is one.
    ///
    /// # Panics
    /// When there is none in time.
    #[must_use]
    pub fn leader(&self) -> u64 {
        eventually("a node leads", READY_WITHIN, || {
            let up = self.nodes.iter().filter(|node| self.is_up(node.id));
            let seen: Vec<Value> =
                up.filter_map(|node| http::get(&node.http, "/v1/cluster").ok()?.json()).collect();
            let last = seen.iter().max_by_key(|status| status["term"].as_u64())?;
            let leads =
                |status: &&Value| status["role"] == "leader" && status["term"] == last["term"];
            seen.iter().find(leads)?["id"].as_u64()
        })
    }

    /// A running node that is not the leader.
    ///
    /// # Panics
    /// When there is none.
    #[must_use]
    pub fn follower(&self) -> u64 {
        let leader = self.leader();
        self.nodes.iter().map(|node| node.id).find(|id| *id != leader && self.is_up(*id)).unwrap()
    }

    /// A node that is neither down nor paused.
    ///
    /// # Panics
    /// When there is none.
    #[must_use]
    pub fn one_up(&self) -> u64 {
        self.nodes.iter().map(|node| node.id).find(|id| self.is_up(*id)).unwrap()
    }

    /// Waits until every node that is not down or paused is ready.
    ///
    /// # Panics
    /// When one is not in time.
    pub fn wait_ready(&self) {
        eventually("all nodes are ready", READY_WITHIN, || {
            let mut up = self.nodes.iter().filter(|node| self.is_up(node.id));
            let is_ready = |node: &Node| {
                http::get(&node.http, "/readyz").is_ok_and(|answer| answer.status == 200)
            };
            up.all(is_ready).then_some(())
        });
    }

    /// Sends a signal to a node, after checking that its process is still one of this cluster.
    fn signal(&self, id: u64, signal: Signal) {
        let pid = self.node(id).pid;
        match self.restarted.get(&id) {
            Some(process) => process.signal(signal),
            None => {
                assert_eq!(process::parent(pid), Some(self.dev.0.id()), "node {id} has ended");
                process::send(pid, signal);
            }
        }
    }

    /// Kills a node with SIGKILL. Returns when the process is gone.
    ///
    /// # Panics
    /// When the node is already down or has ended by itself.
    pub fn kill(&mut self, id: u64) {
        assert!(self.down.insert(id), "node {id} is down already");
        self.signal(id, Signal::KILL);
        self.paused.remove(&id);
        if self.restarted.remove(&id).is_none() {
            let pid = self.node(id).pid;
            let dev = self.dev.0.id();
            eventually("the node is gone", READY_WITHIN, || {
                (process::parent(pid) != Some(dev)).then_some(())
            });
        }
    }

    /// Restarts a node with the command that `tenure dev` printed for it.
    ///
    /// # Panics
    /// When it cannot be started.
    pub fn restart(&mut self, id: u64) {
        assert!(self.down.remove(&id), "node {id} is not down");
        let log = OpenOptions::new().append(true).open(self.log_path(id)).unwrap();
        let (program, arguments) = self.node(id).command.split_first().unwrap();
        let mut command = Command::new(program);
        // The node ends when this process ends, even if that is killed.
        command.args(arguments).arg("--exit-with-parent").envs(self.settings.clone());
        command.stdin(Stdio::piped());
        let process = Process::start(command.stdout(log.try_clone().unwrap()).stderr(log));
        let pid = process.0.id();
        self.restarted.insert(id, process);
        let node = self.nodes.iter_mut().find(|node| node.id == id).unwrap();
        node.pid = pid;
    }

    /// Changes the command with which a node is restarted.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn set_command(&mut self, id: u64, command: Vec<String>) {
        self.nodes.iter_mut().find(|node| node.id == id).unwrap().command = command;
    }

    /// Gives the process of a restarted node to the caller, which checks how it ends. The node
    /// counts as down from now on.
    ///
    /// # Panics
    /// When the node was not restarted.
    #[must_use]
    pub fn take(&mut self, id: u64) -> Process {
        self.down.insert(id);
        self.restarted.remove(&id).unwrap()
    }

    /// Pauses a node with SIGSTOP. Returns when all its threads have stopped.
    ///
    /// # Panics
    /// When the node has ended.
    pub fn pause(&mut self, id: u64) {
        self.signal(id, Signal::STOP);
        let pid = self.node(id).pid;
        eventually("the node stands still", Duration::from_secs(10), || {
            process::is_stopped(pid).then_some(())
        });
        self.paused.insert(id);
    }

    /// Resumes a paused node with SIGCONT.
    ///
    /// # Panics
    /// When the node has ended.
    pub fn resume(&mut self, id: u64) {
        self.signal(id, Signal::CONT);
        self.paused.remove(&id);
    }

    /// Compares the state hashes of all nodes at the same log index. Returns a description if they
    /// differ.
    ///
    /// # Panics
    /// When the nodes do not reach the same log index in time.
    #[must_use]
    pub fn differing_states(&self) -> Vec<String> {
        let nodes: Vec<String> = self.nodes.iter().map(|node| node.http.clone()).collect();
        let snapshots = eventually("all nodes are at one index", READY_WITHIN, || {
            http::snapshots_at_one_index(&nodes)
        });
        let hashes: BTreeSet<String> =
            snapshots.iter().map(|taken| taken["hash"].to_string()).collect();
        if hashes.len() == 1 { Vec::new() } else { vec![format!("states differ: {snapshots:?}")] }
    }

    /// Asserts that no node has ended by itself, and that no log reports an error or a defect.
    ///
    /// # Panics
    /// When that is not so.
    pub fn assert_sound(&mut self) {
        for node in &self.nodes {
            let runs = match self.restarted.get_mut(&node.id) {
                Some(process) => process.0.try_wait().unwrap().is_none(),
                None => process::parent(node.pid) == Some(self.dev.0.id()),
            };
            assert!(runs || self.down.contains(&node.id), "node {} has ended", node.id);
            // The older build of an upgrade may log this at a clean stop.
            let log = self.log(node.id).replace(" ERROR openraft::raft::stream_append:", "");
            for word in ["panicked", "has a defect", " ERROR ", "overflow"] {
                assert!(!log.contains(word), "node {} logs {word:?}:\n{}", node.id, tail(&log));
            }
        }
    }
}

fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(15)..].join("\n")
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in &self.nodes {
                eprintln!("-- node {}:\n{}", node.id, tail(&self.log(node.id)));
            }
        }
        let dev = self.dev.0.id();
        for node in &self.nodes {
            if process::parent(node.pid) == Some(dev) {
                process::send(node.pid, Signal::KILL);
            }
        }
    }
}
