//! Tests of the command line that need no cluster.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test that fails should say where"
)]

use std::fs::{self, Permissions};
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::json;

fn tenure(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tenure"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("TENURE_")) {
        command.env_remove(name);
    }
    command.args(arguments);
    command
}

fn output(arguments: &[&str]) -> Output {
    tenure(arguments).output().unwrap()
}

fn problem(output: &Output) -> serde_json::Value {
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    assert_eq!(text.matches('\n').count(), 1, "not one line: {text}");
    serde_json::from_str(&text).unwrap()
}

#[test]
fn what_is_no_command_is_a_usage_error() {
    for wrong in [
        &["acquire"][..],
        &["acquire", "mail", "order-1", "--lease", "soon"],
        &["acquire", "mail", "order-1", "--lease", "10us"],
        &["complete", "mail", "order-1"],
        &["complete", "mail", "order-1", "--token", "1", "--text", "a", "--body-file", "b"],
        &["cluster", "promote", "two"],
        &["credential", "create"],
        &["credential", "revoke", "a/b"],
        &["credential", "rotate", "a"],
        &["bench", "--workload", "sleep"],
        &["bench", "--concurrency", "0"],
        &["bench", "--dev", "--server-pids", "1"],
        &["list", "--prefix", "order-"],
        &["nonsense"],
    ] {
        let output = output(wrong);
        assert_eq!(output.status.code(), Some(2), "{wrong:?}");
        assert!(output.stdout.is_empty() && !output.stderr.is_empty(), "{wrong:?}");
    }
}

#[test]
fn a_bench_that_cannot_be_run_says_what_it_needs() {
    for (wrong, needs) in [
        (&["bench", "--seconds", "0"][..], "--fill"),
        (&["bench", "--during", "purge"], "--fill"),
        (&["bench", "--ttl", "5s", "--workload", "duplicates"], "--workload cycle"),
        (&["bench", "--during", "snapshot"], "--http or --dev"),
        (&["bench", "--during", "restart"], "--dev"),
        (&["bench", "--during", "join"], "--dev"),
        (&["bench", "--filled", "5"], "--workload steady"),
        (&["bench", "--workload", "steady", "--payload", "5"], "--payload"),
        (&["bench", "--workload", "steady", "--client", "once"], "--client raw"),
        (&["bench", "--workload", "steady", "--duplicates", "100"], "--filled"),
        (&["bench", "--via", "http"], "--http or --dev"),
        (&["bench", "--payload", "1048577"], "payload"),
    ] {
        let output = output(wrong);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{wrong:?}: {stderr}");
        assert!(output.stdout.is_empty() && stderr.contains(needs), "{wrong:?}: {stderr}");
    }
}

#[test]
fn a_value_beyond_its_limit_is_refused_before_anything_is_sent() {
    for (wrong, field) in [
        (&["acquire", "ma:il", "order-1"][..], "scope"),
        (&["acquire", "mail", " "], "key"),
        (&["acquire", "mail", "order-1", "--lease", "1ms"], "lease_ms"),
        (&["acquire", "mail", "order-1", "--wait", "61s"], "wait_ms"),
        (&["acquire", "mail", "order-1", "--fingerprint", "xyz"], "fingerprint"),
        (&["release", "mail", "order-1", "--token", "0"], "token"),
        (&["complete", "mail", "order-1", "--token", "1", "--type", ""], "payload.type"),
        (&["wait", "mail", "order-1", "--timeout", "2m"], "timeout_ms"),
        (&["purge", "--limit", "0"], "limit"),
        (&["list", "mail", "--page-size", "1001"], "page_size"),
        (&["list", "mail", "--state", "done"], "state"),
        (&["list", "--page-size", "0"], "page_size"),
        (&["list", "--page-token", "b3JkZXItMQ"], "page_token"),
    ] {
        let output = output(&[wrong, &["-o", "json"]].concat());
        assert_eq!(output.status.code(), Some(2), "{wrong:?}");
        let problem = problem(&output);
        assert_eq!(problem["code"], "invalid_argument", "{wrong:?}");
        assert_eq!(problem["field"], field, "{wrong:?}");
    }
}

#[test]
fn a_command_without_its_separator_is_shown_the_usage() {
    let output = output(&["run", "--scope", "mail", "--key", "order-1", "date"]);
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), said.lines().count()), (Some(2), 1), "{said}");
    assert!(said.contains(" -- "), "{said}");
}

#[test]
fn a_body_over_its_limit_is_too_large() {
    let arguments =
        ["complete", "mail", "order-1", "--token", "1", "--body-file", "-", "-o", "json"];
    let mut child = tenure(&arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(&vec![b'x'; 1024 * 1024 + 1]).unwrap();
    drop(stdin);
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(7));
    assert_eq!(problem(&output)["code"], "payload_too_large");
}

#[test]
fn without_a_cluster_commands_are_unavailable() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    drop(listener);
    let nowhere = ["--endpoints", &address, "--deadline", "100ms", "-o", "json"];
    for command in [
        &["acquire", "mail", "order-1"][..],
        &["get", "mail", "order-1"],
        &["list", "mail"],
        &["list"],
        &["purge"],
    ] {
        let output = output(&[command, &nowhere].concat());
        assert_eq!(output.status.code(), Some(8), "{command:?}");
        assert_eq!(problem(&output)["code"], "no_leader", "{command:?}");
        assert!(!output.stderr.is_empty(), "{command:?}");
    }
    let output = output(&["cluster", "status", "--endpoints", &format!("http://{address}")]);
    assert_eq!(output.status.code(), Some(8));
    assert!(output.stdout.is_empty() && !output.stderr.is_empty());
}

#[test]
fn replay_answers_on_standard_output_and_its_exit_code_tells_of_malformed_lines() {
    let replay = |line: &str| {
        let mut child =
            tenure(&["replay"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(line.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    };
    let output = replay(r#"{"at":1000,"acquire":{"scope":"mail","key":"order-1","attempt":"a"}}"#);
    assert_eq!(output.status.code(), Some(0));
    let answer = problem(&output);
    assert_eq!((&answer["status"], &answer["outcome"]), (&200.into(), &"acquired".into()));
    let output = replay(r#"{"at":1000,"acquire":{"scope":"mail"}}"#);
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(problem(&output)["status"], 400);
}

#[test]
fn completions_and_help_are_printed() {
    for shell in ["bash", "zsh", "fish"] {
        let output = output(&["completions", shell]);
        assert_eq!(output.status.code(), Some(0));
        assert!(String::from_utf8(output.stdout).unwrap().contains("acquire"));
    }
    let help = String::from_utf8(output(&["--help"]).stdout).unwrap();
    assert!(help.contains("Exit codes"), "{help}");
}

#[test]
fn a_node_that_is_told_too_little_does_not_start() {
    let output = output(&["server", "--id", "1"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8(output.stderr).unwrap().contains("--http"));
}

#[test]
fn a_wrong_configuration_is_a_usage_error_with_its_key_and_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    for (wrong, words) in [
        ("id = 1\nheartbeet_ms = 5\n", ["line 2", "heartbeet_ms"]),
        ("id = 1\nheartbeat_ms = 'soon'\n", ["line 2", "heartbeat_ms"]),
        (
            "id = 1\nhttp = 'h:1'\nrpc = 'h:2'\ndata_dir = 'd'\nheartbeat_ms = 0\n",
            ["", "heartbeat_ms"],
        ),
        (
            "id = 1\nhttp = 'h:1'\nrpc = 'h:2'\ndata_dir = 'd'\nlog_level = 'a=nonsense'\n",
            ["", "log_level"],
        ),
    ] {
        std::fs::write(&path, wrong).unwrap();
        let output = output(&["server", "--config", path.to_str().unwrap()]);
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(words.iter().all(|word| stderr.contains(word)), "{stderr}");
    }
}

/// Makes a secured cluster of two nodes in `dir`.
fn init(dir: &Path) -> Output {
    let nodes = ["1=127.0.0.1:7601,127.0.0.1:7701", "2=b.example:7601,b.example:7701"];
    let dir = dir.to_str().unwrap();
    output(&["init", "--node", nodes[0], "--node", nodes[1], "--out", dir, "-o", "json"])
}

#[test]
fn init_writes_a_folder_for_each_node_and_overwrites_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("cluster");
    let made = problem(&init(&out));
    assert_eq!(made["nodes"].as_array().unwrap().len(), 2);
    for secret in ["ca.key", "admin.credential", "node-1/node.key", "node-2/node.key"] {
        let mode = fs::metadata(out.join(secret)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{secret}");
    }
    let credential = fs::read_to_string(out.join("admin.credential")).unwrap();
    assert!(credential.starts_with("tnr_admin_") && credential.ends_with('\n'));
    assert_eq!(credential.lines().count(), 1);

    // The folder can be moved, and holds no secret but its own key.
    let config = fs::read_to_string(out.join("node-2/tenure.toml")).unwrap();
    assert!(!config.contains(dir.path().to_str().unwrap()), "{config}");
    assert!(!config.contains(credential.trim().rsplit('_').next().unwrap()), "{config}");

    let shown = output(&["cert", "show", out.join("node-2/node.crt").to_str().unwrap()]);
    let shown = String::from_utf8(shown.stdout).unwrap();
    let peer = format!("urn:tenure:peer:{}", made["cluster_id"].as_str().unwrap());
    assert!(shown.contains("b.example") && shown.contains(&peer), "{shown}");

    assert_eq!(init(&out).status.code(), Some(1));
    assert_eq!(fs::read_to_string(out.join("admin.credential")).unwrap(), credential);
}

#[test]
fn init_refuses_nodes_that_cannot_form_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("cluster");
    for (nodes, code) in [
        (&["1=0.0.0.0:7601,10.0.0.1:7701"][..], 2),
        (&["1=a b:7601,10.0.0.1:7701"], 2),
        (&["1=10.0.0.1:7601"], 2),
        (&["1=a:1,a:2", "1=b:1,b:2"], 1),
        (&["1=a:1,a:2", "2=a:1,b:2"], 1),
    ] {
        let nodes = nodes.iter().flat_map(|node| ["--node", *node]);
        let output = tenure(&["init", "--out"]).arg(&out).args(nodes).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(!out.exists());
    }
}

#[test]
fn certificates_that_do_not_fit_are_a_usage_error_with_their_file() {
    let dir = tempfile::tempdir().unwrap();
    let (ours, theirs) = (dir.path().join("ours"), dir.path().join("theirs"));
    assert!(init(&ours).status.success() && init(&theirs).status.success());

    let read = |path: &Path| fs::read_to_string(path).unwrap();
    let node = ours.join("node-1");
    for (file, text, says) in [
        ("node.key", read(&ours.join("node-2/node.key")), "key does not belong"),
        ("node.key", "hello".to_owned(), "key"),
        ("node.crt", "hello".to_owned(), "not PEM text"),
        ("node.crt", read(&theirs.join("node-1/node.crt")), "urn:tenure:peer:"),
        ("ca.crt", read(&theirs.join("ca.crt")), "has not signed"),
    ] {
        let good = fs::read(node.join(file)).unwrap();
        fs::write(node.join(file), text).unwrap();
        misconfigured(&node, &[file, says]);
        fs::write(node.join(file), good).unwrap();
    }
    fs::set_permissions(node.join("node.key"), Permissions::from_mode(0o644)).unwrap();
    misconfigured(&node, &["node.key", "chmod 600"]);
}

/// Starting the node is a usage error, in one line that says all of this.
fn misconfigured(node: &Path, says: &[&str]) {
    let output = tenure(&["server", "--config"]).arg(node.join("tenure.toml")).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{stderr}");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    assert!(says.iter().all(|says| stderr.contains(says)), "{says:?}: {stderr}");
}

#[test]
fn a_certificate_is_renewed_in_its_file_and_only_with_the_key_of_a_ca() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("cluster");
    assert!(init(&out).status.success());
    let path = |name: &str| out.join(name).to_str().unwrap().to_owned();
    let (certificate, before) = (path("node-1/node.crt"), fs::read(path("node-1/node.crt")));
    let renew = |key: &str| {
        output(&["cert", "node", "--ca-key", &path(key), "--renew", &certificate, "--days", "9"])
    };
    let refused = renew("node-1/node.key");
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert_eq!(fs::read(&certificate).unwrap(), before.unwrap());
    assert!(renew("ca.key").status.success());
    let shown = problem(&output(&["cert", "show", &certificate, "-o", "json"]));
    assert_eq!(shown["certificates"][0]["days_left"], 8);
}

/// The HTTP port of a node, which gives these answers in turn.
fn node(answers: impl FnOnce(&str) -> Vec<(u16, String)>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let answers = answers(&address);
    std::thread::spawn(move || {
        for (status, body) in answers {
            let (mut socket, _) = listener.accept().unwrap();
            assert!(socket.read(&mut [0; 4096]).unwrap() > 0);
            let length = body.len();
            write!(socket, "HTTP/1.1 {status} x\r\nContent-Length: {length}\r\n\r\n{body}")
                .unwrap();
        }
    });
    address
}

#[test]
fn a_backup_that_is_not_allowed_exits_like_every_other_command() {
    let refused = r#"{"code":"unauthenticated","detail":"a credential is needed"}"#;
    let address = node(|_| vec![(401, refused.to_owned())]);
    let output = output(&["backup", "save", "-", "--endpoints", &address]);
    assert_eq!(output.status.code(), Some(12), "{output:?}");
}

#[test]
fn a_backup_whose_end_cannot_be_written_is_an_error() {
    let address = node(|address| {
        let status = json!({
            "cluster_id": "c", "incarnation": null, "id": 1, "role": "leader", "leader": null,
            "term": 1, "last_index": 1, "committed_index": 1, "applied_index": 1,
            "snapshot_index": null, "clock_ms": 1, "cluster_version": 1,
            "version": {"build": "0", "min": 1, "max": 1},
            "members": [{"id": 1, "http": address, "rpc": "", "role": "leader"}],
        });
        vec![(200, status.to_string()), (200, "no line ends here".to_owned())]
    });
    let mut save = tenure(&["backup", "save", "-", "--endpoints", &address]);
    let output = save.stdout(fs::File::create("/dev/full").unwrap()).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
}

/// The answer of a node to `GET /v1/cluster`.
fn cluster(id: u64, role: &str, members: &serde_json::Value) -> (u16, String) {
    let status = json!({
        "cluster_id": "c", "incarnation": null, "id": id, "role": role, "leader": null,
        "term": 1, "last_index": 1, "committed_index": 1, "applied_index": 1,
        "snapshot_index": null, "clock_ms": 1, "cluster_version": 1,
        "version": {"build": "0", "min": 1, "max": 1}, "members": members,
    });
    (200, status.to_string())
}

#[test]
fn a_backup_is_not_taken_from_a_follower_that_is_cut_off() {
    let address = node(|cut_off| {
        let members = |leader: &str, silent_ms: u64| {
            json!([
                {"id": 1, "http": cut_off, "rpc": "", "role": "voter", "silent_ms": silent_ms},
                {"id": 2, "http": leader, "rpc": "", "role": "leader"},
            ])
        };
        let leader =
            node(|own| vec![cluster(2, "leader", &members(own, 60_000)), (200, "new".to_owned())]);
        let not_relayed = (503, json!({"code": "no_leader"}).to_string());
        vec![cluster(1, "follower", &members(&leader, 0)), not_relayed, (200, "old".to_owned())]
    });
    let output = output(&["backup", "save", "-", "--endpoints", &address]);
    assert_eq!(output.stdout, b"new", "{output:?}");
}

#[test]
fn a_backup_is_saved_through_a_forwarded_port() {
    let members = json!([{"id": 1, "http": "127.0.0.1:1", "rpc": "", "role": "leader"}]);
    let address = node(|_| vec![cluster(1, "leader", &members), (200, "all".to_owned())]);
    let output = output(&["backup", "save", "-", "--endpoints", &address]);
    assert_eq!(output.stdout, b"all", "{output:?}");
}

#[test]
fn a_wrong_argument_is_told_in_one_line() {
    for (args, word) in [
        ("chaos --faults meteor -- true", "meteor"),
        ("test fault meteor", "meteor"),
        ("test clock advance -5s", "-5"),
        ("cluster prefer EU", "a-z"),
        ("server --profile far", "lan, wan or auto"),
    ] {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_tenure"));
        let ended = command.args(args.split(' ')).output().unwrap();
        let stderr = String::from_utf8_lossy(&ended.stderr);
        assert_eq!((ended.status.code(), stderr.lines().count()), (Some(2), 1), "{stderr}");
        assert!(stderr.contains(word), "{stderr}");
    }
}
