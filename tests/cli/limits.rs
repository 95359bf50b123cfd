//! Nodes with few file descriptors or little memory, and nodes whose log output is not read.

use std::io::{BufRead as _, BufReader, PipeReader, PipeWriter, Write as _, pipe};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use serde_json::json;
use tempfile::TempDir;
use tenure_jepsen::cluster::Ports;
use tenure_jepsen::eventually;
use tenure_jepsen::http::{get, post};
use tenure_jepsen::process::{Process, limited};

/// Connections, more than the 1 024 file descriptors of the process.
const CROWD: usize = 1100;
const SOON: Duration = Duration::from_secs(30);

/// A cluster of one node.
struct Alone {
    process: Process,
    http: String,
    _ports: Ports,
    _data: TempDir,
}

impl Alone {
    fn start(limits: &str, set: impl FnOnce(&mut Command) -> &mut Command) -> Self {
        let (ports, data) = (Ports::draw(), tempfile::tempdir().unwrap());
        let (http, rpc) = (ports.http(1), ports.rpc(1));
        let dir = data.path().to_str().unwrap();
        let itself = format!("1={http},{rpc}");
        let place = ["--id", "1", "--http", &http, "--rpc", &rpc, "--data-dir", dir];
        let arguments = [&["server"][..], &place, &["--bootstrap", &itself]].concat();
        let process = Process::start(set(&mut limited(limits, &arguments)));
        eventually("the node is ready", SOON, || {
            get(&http, "/readyz").is_ok_and(|answer| answer.status == 200).then_some(())
        });
        Self { process, http, _ports: ports, _data: data }
    }

    fn acquire(&self, key: &str) {
        let acquired = post(&self.http, "/v1/acquire", &json!({ "scope": "s", "key": key }));
        assert_eq!(acquired.status, 200, "{acquired:?}");
    }

    fn ends_well(mut self) {
        self.process.signal(Signal::TERM);
        let status = self.process.ends_within(SOON);
        assert!(status.success(), "{status}");
    }
}

#[test]
fn idle_connections_leave_enough_file_descriptors_for_the_disk() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    for limits in ["-S", ""] {
        let node = Alone::start(limits, |command| command.stderr(Stdio::inherit()));
        let idle: Vec<TcpStream> =
            (0..CROWD).map(|_| TcpStream::connect(&node.http).unwrap()).collect();
        for key in ["a", "b", "c"] {
            node.acquire(key);
            let taken = post(&node.http, "/v1/cluster/snapshot", &json!({}));
            assert_eq!(taken.status, 200, "{limits}: {taken:?}");
        }
        drop(idle);
        node.ends_well();
    }
}

#[test]
fn a_node_continues_when_its_log_pipe_is_closed() {
    let mut node = Alone::start("-S", |command| command.stderr(Stdio::piped()));
    drop(node.process.0.stderr.take().unwrap());
    node.acquire("k");
    node.ends_well();
}

/// A pipe whose buffer is full.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = pipe().unwrap();
    let flags = fcntl_getfl(&writer).unwrap();
    fcntl_setfl(&writer, flags | OFlags::NONBLOCK).unwrap();
    while writer.write(b"\n").is_ok() {}
    fcntl_setfl(&writer, flags).unwrap();
    (reader, writer)
}

fn dropped(node: &Alone) -> u64 {
    let page = String::from_utf8(get(&node.http, "/metrics").unwrap().body).unwrap();
    let name = "tenure_dropped_log_lines_total ";
    page.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap()
}

#[test]
fn a_node_with_a_full_log_pipe_drops_lines_and_reports_their_number() {
    let (reader, writer) = full_pipe();
    let node = Alone::start("-S", |command| {
        command.env("TENURE_LOG_LEVEL", "info,openraft=trace").stderr(writer)
    });
    // The queue fills after a number of requests, however long they take.
    let overflows = (0..10_000).any(|number| {
        node.acquire(&format!("k{number}"));
        dropped(&node) > 0
    });
    assert!(overflows, "no line was dropped");
    let mut lines = BufReader::new(reader).lines().map_while(Result::ok);
    let notice = lines.find(|line| line.contains("lines of this log were dropped"));
    assert!(notice.is_some_and(|line| line.contains("lines=")));
    let reads = std::thread::spawn(move || lines.count());
    node.ends_well();
    reads.join().unwrap();
}

#[test]
#[cfg(target_os = "linux")]
fn concurrent_reads_of_large_results_stay_within_the_memory_budget() {
    let node = Alone::start("-S", |command| command.env("TENURE_MEMORY", "256MiB"));
    let text = "x".repeat(1024 * 1024);
    // The later results push the first 16 out of the node's caches.
    for key in 0..28 {
        let mut body = json!({ "scope": "s", "key": key.to_string() });
        body["token"] = post(&node.http, "/v1/acquire", &body).body()["token"].clone();
        body["payload"] = json!({ "text": text });
        assert_eq!(post(&node.http, "/v1/complete", &body).status, 200);
    }
    assert_eq!(post(&node.http, "/v1/cluster/snapshot", &json!({})).status, 200);
    let names = Vec::from_iter((0..16).map(|key| json!({ "scope": "s", "key": key.to_string() })));
    let all = json!({ "names": names });
    std::thread::scope(|scope| {
        for _ in 0..32 {
            scope.spawn(|| {
                let status = post(&node.http, "/v1/acquire_all", &all).status;
                assert!([409, 429, 503, 504].contains(&status), "{status}");
            });
        }
    });
    eventually("the node has read all records", SOON, || {
        (post(&node.http, "/v1/acquire_all", &all).body()["code"] == "partly_complete")
            .then_some(())
    });
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.process.0.id())).unwrap();
    let peak = status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap();
    assert!(peak.parse::<u64>().unwrap() < 256 * 1024, "{peak} KiB");
}
