//! The nodes of a run: their hosts, and how they are started, stopped and restarted.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tenure_jepsen::cluster::Ports;
use tenure_jepsen::http;
use tenure_jepsen::process::{Process, preload, tenure};
use tenure_jepsen::workload::Endpoints;
use tokio::time::Instant;

use crate::disks::Disk;
use crate::host;
use crate::isolation::Isolation;
use crate::links::Links;

/// Time limit for the cluster to be ready after all faults have healed.
pub(crate) const READY_WITHIN: Duration = Duration::from_secs(60);
/// Interval between two checks of a condition.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Selects a seeded bug, if the binary was built with them. It is passed on to every node.
const SEEDED_BUG: &str = "TENURE_SEEDED_BUG";
/// The regions of the hosts, in turn.
const REGIONS: [&str; 3] = ["ap", "eu", "us"];
/// The round trips between them in milliseconds, with `--wan`.
const ROUND_TRIPS: [[u64; 3]; 3] = [[0, 150, 120], [150, 0, 80], [120, 80, 0]];
/// Where the leader should be. Of five voters, the first region has two, as early answers need.
const PREFERRED: [&str; 3] = ["us", "eu", "ap"];

/// Calls `look` until it returns a value, for at most `limit`.
pub(crate) fn until<T>(limit: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let started = Instant::now();
    loop {
        if let Some(seen) = look() {
            return Some(seen);
        }
        if started.elapsed() > limit {
            return None;
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// One node.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) id: u64,
    /// Numbered from 1.
    pub(crate) host: usize,
    process: Option<Process>,
    /// How its last process ended, if it ended by itself.
    exit: Option<ExitStatus>,
    pub(crate) is_paused: bool,
    /// A fault may make it end by itself.
    pub(crate) may_end: bool,
    /// The URL of the member that it joined through. `None` for the first nodes.
    joins: Option<String>,
    data_dir: PathBuf,
}

impl Member {
    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some() && !self.is_paused
    }
}

/// All nodes.
#[derive(Debug)]
pub(crate) struct Fleet {
    pub(crate) isolation: Isolation,
    store: PathBuf,
    ports: Option<Ports>,
    hosts: usize,
    has_regions: bool,
    disks: BTreeMap<usize, Disk>,
    pub(crate) members: Vec<Member>,
    first: Vec<(u64, usize)>,
    settings: Vec<(&'static str, String)>,
    /// The library that injects disk and clock faults, if the run needs it.
    preloaded: Option<PathBuf>,
    /// The folder that `tenure init` has written, if the cluster is secured.
    secured: Option<PathBuf>,
    /// Wrong behaviour of nodes that was found while faults were healed.
    pub(crate) wrong: Vec<String>,
    pub(crate) links: Links,
    next_id: u64,
    pub(crate) endpoints: Endpoints,
}

/// What the faults and the workload of a run need.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Needs {
    /// A disk for each host.
    pub(crate) disks: bool,
    /// The library that injects disk and clock faults.
    pub(crate) preloaded: bool,
    /// A snapshot every 40 entries, so that new members need one even on a slow machine.
    pub(crate) snapshots: bool,
    /// The module `switch` instead of the kernel's bridge.
    pub(crate) switch: bool,
    /// Nodes in [`REGIONS`], with measured timing.
    pub(crate) regions: bool,
    /// The switch delays all packets between regions, by [`ROUND_TRIPS`].
    pub(crate) wan: bool,
    /// The seed of that switch.
    pub(crate) seed: u64,
    /// Hosts without a node at the start.
    pub(crate) spare: usize,
    /// TLS on all connections, and a credential in each request.
    pub(crate) secure: bool,
}

impl Fleet {
    /// Builds the hosts and starts a node on each of the first ones.
    pub(crate) fn start(
        isolation: Isolation,
        store: &Path,
        nodes: usize,
        needs: Needs,
    ) -> io::Result<Self> {
        let hosts = nodes + needs.spare;
        let mut disks = BTreeMap::new();
        let links = match isolation.has_links() {
            true => Links::build(hosts, needs.switch, needs.seed)?,
            false => Links::None,
        };
        if needs.wan {
            let Links::Switch(switch) = &links else {
                return Err(io::Error::other("--wan needs network namespaces and TAP devices"));
            };
            for (from, to) in (1..=hosts).flat_map(|from| (1..=hosts).map(move |to| (from, to))) {
                let ms = ROUND_TRIPS[from % REGIONS.len()][to % REGIONS.len()];
                switch.set_distance((from, to), Duration::from_millis(ms) / 2);
            }
        }
        if needs.disks && isolation.has_disks() {
            for host in 1..=hosts {
                disks.insert(host, Disk::make(&store.join("disks"), host)?);
            }
        }
        let mut settings = vec![
            ("TENURE_MIN_FREE_DISK_MB", "64".to_owned()),
            ("TENURE_WORKER_THREADS", "2".to_owned()),
        ];
        if needs.snapshots {
            settings.push(("TENURE_SNAPSHOT_ENTRIES", "40".to_owned()));
        }
        let mut fleet = Self {
            isolation,
            store: store.to_owned(),
            ports: (!isolation.has_links()).then(Ports::draw),
            hosts,
            has_regions: needs.regions,
            disks,
            members: Vec::new(),
            first: (1..=nodes).map(|host| (host as u64, host)).collect(),
            settings,
            preloaded: needs.preloaded.then(preload),
            secured: None,
            wrong: Vec::new(),
            links,
            next_id: nodes as u64 + 1,
            endpoints: Arc::default(),
        };
        if needs.secure {
            fleet.secure()?;
        }
        for (id, host) in fleet.first.clone() {
            fleet.add(id, host, None)?;
        }
        fleet.update_endpoints();
        Ok(fleet)
    }

    /// Says where the leader should be, if the nodes have regions.
    pub(crate) fn prefer_regions(&self) -> io::Result<()> {
        let body = serde_json::json!({ "regions": PREFERRED }).to_string();
        let prefer = || {
            http::ask(&self.http(1), "POST", "/v1/cluster/prefer", body.as_bytes())
                .ok()
                .filter(|answer| answer.status == 200)
        };
        if self.has_regions && until(READY_WITHIN, prefer).is_none() {
            return Err(io::Error::other("the cluster did not accept the preferred regions"));
        }
        Ok(())
    }

    /// The early answers that the nodes have given since they last started.
    pub(crate) fn early_answers(&self) -> u64 {
        let count = |address: &String| {
            let metrics = http::ask(address, "GET", "/metrics", b"").ok()?.body;
            let metrics = String::from_utf8_lossy(&metrics);
            let mut lines = metrics.lines();
            lines.find_map(|line| {
                line.strip_prefix("tenure_early_answers_total ")?.parse::<u64>().ok()
            })
        };
        self.endpoints.read().unwrap().iter().filter_map(count).sum()
    }

    /// Makes a certificate for each host, and lets this process send its requests as the first admin.
    fn secure(&mut self) -> io::Result<()> {
        let folder = self.store.join("secure");
        let mut init = tenure(&["init", "--out"]);
        init.arg(&folder);
        for host in 1..=self.hosts {
            init.arg("--node").arg(format!("{host}={},{}", self.http(host), self.rpc(host)));
        }
        let made = init.output()?;
        if !made.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&made.stderr).into_owned()));
        }
        let credential = folder.join("admin.credential");
        let text = std::fs::read_to_string(&credential)?;
        http::secure(&std::fs::read(folder.join("ca.crt"))?, text.trim());
        // The rest of the configurations does not fit: they name the spare hosts as first nodes.
        let config = std::fs::read_to_string(folder.join("node-1/tenure.toml"))?;
        let admin = config.lines().find_map(|line| line.strip_prefix("first_admin = "));
        let admin = admin.ok_or_else(|| io::Error::other("there is no first admin"))?;
        self.settings.push(("TENURE_FIRST_ADMIN", admin.trim_matches('"').to_owned()));
        // A node that joins asks an HTTP port for the members.
        self.settings.push(("TENURE_CREDENTIAL_FILE", credential.display().to_string()));
        self.secured = Some(folder);
        Ok(())
    }

    pub(crate) fn has_disks(&self) -> bool {
        !self.disks.is_empty()
    }

    pub(crate) fn http(&self, host: usize) -> String {
        match &self.ports {
            None => format!("{}:7600", host::address(host)),
            Some(ports) => ports.http(u16::try_from(host).unwrap()),
        }
    }

    pub(crate) fn rpc(&self, host: usize) -> String {
        match &self.ports {
            None => format!("{}:7700", host::address(host)),
            Some(ports) => ports.rpc(u16::try_from(host).unwrap()),
        }
    }

    /// Updates the addresses that the load sends to.
    pub(crate) fn update_endpoints(&self) {
        let http = self.members.iter().map(|member| self.http(member.host));
        *self.endpoints.write().unwrap() = http.collect();
    }

    /// Starts a new node with an empty data directory.
    fn add(&mut self, id: u64, host: usize, joins: Option<String>) -> io::Result<()> {
        let root =
            self.disks.get(&host).map_or_else(|| self.store.clone(), |disk| disk.path().into());
        let data_dir = root.join(format!("data-{id}"));
        let (process, exit, is_paused, may_end) = (None, None, false, false);
        let member = Member { id, host, process, exit, is_paused, may_end, joins, data_dir };
        self.members.push(member);
        self.launch(id)
    }

    /// Starts a new node on a free host, with an id that was never used. It joins through `member`.
    /// `None` if no host is free.
    pub(crate) fn join(&mut self, member: &str) -> io::Result<Option<u64>> {
        let is_free = |host: &usize| self.members.iter().all(|member| member.host != *host);
        let Some(host) = (1..=self.hosts).find(is_free) else { return Ok(None) };
        let id = self.next_id;
        self.next_id += 1;
        self.add(id, host, Some(format!("http://{member}")))?;
        Ok(Some(id))
    }

    /// Kills a node that is no longer a member. Its host becomes free.
    pub(crate) fn discard(&mut self, id: u64) {
        self.members.retain(|member| member.id != id);
        self.update_endpoints();
    }

    pub(crate) fn member(&mut self, id: u64) -> io::Result<&mut Member> {
        let found = self.members.iter_mut().find(|member| member.id == id);
        found.ok_or_else(|| io::Error::other(format!("node {id} is not a member")))
    }

    pub(crate) fn process_id(&self, id: u64) -> Option<u32> {
        let member = self.members.iter().find(|member| member.id == id)?;
        member.process.as_ref().map(|process| process.0.id())
    }

    pub(crate) fn disk(&self, id: u64) -> Option<&Disk> {
        let member = self.members.iter().find(|member| member.id == id)?;
        self.disks.get(&member.host)
    }

    /// Starts a node that is down.
    pub(crate) fn launch(&mut self, id: u64) -> io::Result<()> {
        let member = self.member(id)?;
        if member.process.is_some() {
            return Ok(());
        }
        let (host, joins, data_dir) = (member.host, member.joins.clone(), member.data_dir.clone());
        let log = OpenOptions::new().create(true).append(true).open(self.log_path(id))?;
        let mut server = tenure(&["server", "--exit-with-parent", "--is-new-cluster"]);
        if let Some(folder) = &self.secured {
            let own = folder.join(format!("node-{host}"));
            server.arg("--tls-cert").arg(own.join("node.crt"));
            server.arg("--tls-key").arg(own.join("node.key"));
            server.arg("--tls-ca").arg(own.join("ca.crt"));
        } else {
            server.arg("--insecure");
        }
        server.args([
            "--id",
            &id.to_string(),
            "--http",
            &self.http(host),
            "--rpc",
            &self.rpc(host),
        ]);
        server.arg("--data-dir").arg(data_dir);
        if self.has_regions {
            server.args(["--region", REGIONS[host % REGIONS.len()], "--profile", "auto"]);
        }
        match joins {
            Some(url) => {
                server.args(["--join", &url]);
            }
            None => {
                for (id, host) in &self.first {
                    let one = format!("{id}={},{}", self.http(*host), self.rpc(*host));
                    server.args(["--bootstrap", &one]);
                }
            }
        }
        let mut command = if self.isolation.has_links() {
            let mut inside = Command::new("nsenter");
            inside.arg(format!("--net=/run/netns/n{host}")).arg("--");
            inside.arg(server.get_program()).args(server.get_args());
            // Removes the `TENURE_*` variables, as `tenure` has done for `server`.
            let removed = server.get_envs().filter(|(_, value)| value.is_none());
            removed.for_each(|(name, _)| {
                inside.env_remove(name);
            });
            inside
        } else {
            server
        };
        command.envs(self.settings.iter().map(|(name, value)| (*name, value)));
        if let Some(bug) = std::env::var_os(SEEDED_BUG) {
            command.env(SEEDED_BUG, bug);
        }
        self.preload(id, &mut command)?;
        // The node ends when this pipe closes, which is when this process ends.
        command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);
        let process = Process(command.spawn()?);
        let member = self.member(id)?;
        (member.process, member.exit, member.is_paused) = (Some(process), None, false);
        Ok(())
    }

    /// Makes a node preload the library of faults, if the run needs it.
    fn preload(&self, id: u64, command: &mut Command) -> io::Result<()> {
        let Some(library) = &self.preloaded else { return Ok(()) };
        command.env("LD_PRELOAD", library);
        command.env("CLOCK_FAULTS_CONTROL", self.store.join(format!("clock-{id}")));
        command.env("DISK_FAULTS_UNDER", self.data_dir(id)?);
        command.env("DISK_FAULTS_CONTROL", self.store.join(format!("disk-{id}")));
        command.env("DISK_FAULTS_SEEN", self.store.join(format!("disk-{id}.seen")));
        Ok(())
    }

    /// Sets the fault of a node, in the format of `faults/preload`. An empty line ends the fault.
    fn set_fault(&self, what: &str, id: u64, line: &str) -> io::Result<()> {
        // The file is renamed into place, because the node must not read half a line.
        let (new, file) = (format!("{what}-{id}.new"), format!("{what}-{id}"));
        std::fs::write(self.store.join(&new), line)?;
        std::fs::rename(self.store.join(new), self.store.join(file))
    }

    pub(crate) fn set_clock(&self, id: u64, line: &str) -> io::Result<()> {
        self.set_fault("clock", id, line)
    }

    pub(crate) fn set_disk_fault(&self, id: u64, line: &str) -> io::Result<()> {
        self.set_fault("disk", id, line)
    }

    pub(crate) fn data_dir(&self, id: u64) -> io::Result<PathBuf> {
        let found = self.members.iter().find(|member| member.id == id);
        let member = found.ok_or_else(|| io::Error::other(format!("node {id} is not a member")))?;
        Ok(member.data_dir.clone())
    }

    /// How many calls of a node have met a disk fault.
    pub(crate) fn disk_faults_met(&self, id: u64) -> usize {
        let seen = std::fs::read(self.store.join(format!("disk-{id}.seen")));
        seen.map_or(0, |seen| seen.iter().filter(|byte| **byte == b'\n').count())
    }

    /// The length of a node's log file, in bytes.
    pub(crate) fn log_length(&self, id: u64) -> usize {
        std::fs::metadata(self.log_path(id)).map_or(0, |log| usize::try_from(log.len()).unwrap())
    }

    /// The log of a node from an offset on.
    pub(crate) fn log_since(&self, id: u64, from: usize) -> String {
        let log = std::fs::read(self.log_path(id)).unwrap_or_default();
        String::from_utf8_lossy(log.get(from..).unwrap_or_default()).into_owned()
    }

    /// Waits until a node has ended by itself, for at most `limit`. `None` if it still runs.
    pub(crate) fn ends_within(
        &mut self,
        id: u64,
        limit: Duration,
    ) -> io::Result<Option<ExitStatus>> {
        let member = self.member(id)?;
        let Some(process) = &mut member.process else { return Ok(member.exit) };
        let Some(status) = until(limit, || process.0.try_wait().transpose()).transpose()? else {
            return Ok(None);
        };
        (member.process, member.exit) = (None, Some(status));
        Ok(Some(status))
    }

    fn log_path(&self, id: u64) -> PathBuf {
        self.store.join(format!("node-{id}.log"))
    }

    /// Kills a node with SIGKILL. Returns when the process is gone.
    pub(crate) fn kill(&mut self, id: u64) -> io::Result<()> {
        let member = self.member(id)?;
        (member.process, member.is_paused) = (None, false);
        Ok(())
    }

    /// Pauses a node with SIGSTOP.
    pub(crate) fn pause(&mut self, id: u64) -> io::Result<()> {
        let member = self.member(id)?;
        if let Some(process) = &member.process {
            process.signal(Signal::STOP);
            member.is_paused = true;
        }
        Ok(())
    }

    /// Resumes a node with SIGCONT.
    pub(crate) fn resume(&mut self, id: u64) -> io::Result<()> {
        let member = self.member(id)?;
        if let Some(process) = member.process.as_ref().filter(|_| member.is_paused) {
            process.signal(Signal::CONT);
        }
        member.is_paused = false;
        Ok(())
    }

    /// Finds nodes that have ended although no fault explains it, and restarts them. Returns a
    /// description of each.
    pub(crate) fn restart_ended(&mut self) -> io::Result<Vec<String>> {
        let mut found = Vec::new();
        let mut again = Vec::new();
        for member in &mut self.members {
            let Some(process) = &mut member.process else { continue };
            if let Some(status) = process.0.try_wait()? {
                (member.process, member.exit) = (None, Some(status));
                // A removed node ends with 0. A change that has removed it may have seemed to fail.
                if !member.may_end && !status.success() {
                    found.push(format!("node {} exited unexpectedly: {status}", member.id));
                    again.push(member.id);
                }
            }
        }
        for id in again {
            self.launch(id)?;
        }
        Ok(found)
    }

    /// The answers of all running nodes to `GET /v1/cluster`.
    pub(crate) fn status(&self) -> Vec<Value> {
        let up = self.members.iter().filter(|member| member.is_up());
        let ask = |member: &Member| http::get(&self.http(member.host), "/v1/cluster").ok()?.json();
        up.filter_map(ask).collect()
    }

    /// The leader of the highest term that any node knows.
    pub(crate) fn leader(&self) -> Option<u64> {
        let status = self.status();
        let term = status.iter().map(|one| one["term"].as_u64()).max()?;
        let leads = |one: &&Value| one["role"] == "leader" && one["term"].as_u64() == term;
        status.iter().find(leads)?["id"].as_u64()
    }

    /// Waits until all nodes are ready. `false` if they are not within [`READY_WITHIN`].
    pub(crate) fn becomes_ready(&self) -> bool {
        let is_ready = |member: &Member| {
            let answer = http::get(&self.http(member.host), "/readyz");
            answer.is_ok_and(|answer| answer.status == 200)
        };
        until(READY_WITHIN, || self.members.iter().all(is_ready).then_some(())).is_some()
    }

    /// Compares the state hashes of all nodes at the same log index, and returns them if they
    /// differ. `None` if the nodes do not reach the same index in time.
    pub(crate) fn differing_states(&self) -> Option<Vec<Value>> {
        let nodes: Vec<String> = self.members.iter().map(|member| self.http(member.host)).collect();
        let taken = until(READY_WITHIN, || http::snapshots_at_one_index(&nodes))?;
        let same = taken.iter().all(|one| one["hash"] == taken[0]["hash"]);
        Some(if same { Vec::new() } else { taken })
    }

    /// For each node, the first log line that reports a defect. Errors count, unless disk faults
    /// explain them.
    pub(crate) fn defects(&self, disks_were_hurt: bool) -> Vec<String> {
        let words: &[&str] = match disks_were_hurt {
            true => &["panicked", "has a defect", "overflow"],
            false => &["panicked", "has a defect", "overflow", " ERROR "],
        };
        let mut found = Vec::new();
        for id in 1..self.next_id {
            let log = std::fs::read(self.log_path(id)).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let line = log.lines().find(|line| words.iter().any(|word| line.contains(word)));
            found.extend(line.map(|line| format!("node {id} logs: {line}")));
        }
        found
    }
}
