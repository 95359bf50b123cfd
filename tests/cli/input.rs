//! Flags, variables and files as people write them, against a real node.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tenure_jepsen::cluster::{Cluster, Ports, READY_WITHIN};
use tenure_jepsen::eventually;
use tenure_jepsen::process::{Process, tenure};

/// What a command that succeeds prints.
fn printed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A text as PowerShell writes it to a file.
fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn endpoints_come_from_a_flag_a_variable_or_the_settings_file() {
    let (cluster, folder) = (Cluster::of(1), tempfile::tempdir().unwrap());
    let http = &cluster.nodes()[0].http;
    let file = folder.path().join("client.toml");
    let backup = folder.path().join("backup");
    fs::write(&file, utf16(&format!("endpoints = ['HTTP://{http}/']\r\n"))).unwrap();
    for words in [&["status"][..], &["list"], &["backup", "save", backup.to_str().unwrap()]] {
        printed(tenure(words).env("TENURE_CLIENT_CONFIG", &file).env("TENURE_ENDPOINTS", ""));
    }
    fs::write(&file, "endpoints = 'no-port'").unwrap();
    let refused = tenure(&["status", "--config", file.to_str().unwrap()]).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("endpoint 1 has no port"));

    let list = format!("\"{http} {http},\"\r");
    let variables = [("TENURE_ENDPOINTS", &*list), ("TENURE_CA", ""), ("TENURE_OUTPUT", "json\r")];
    for words in [&["status"][..], &["cluster", "status"], &["list"]] {
        assert!(printed(tenure(words).envs(variables)).starts_with('{'), "{words:?}");
    }
    printed(tenure(&["list", "--endpoints", &list, "--endpoints", http]).env("TENURE_REGION", ""));
}

#[test]
fn commands_mean_what_was_written_and_show_text_as_text() {
    let (cluster, folder) = (Cluster::of(1), tempfile::tempdir().unwrap());
    let run = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        printed(tenure(&words).env("TENURE_ENDPOINTS", cluster.endpoints()).current_dir(&folder))
    };
    let json =
        |line: &str| serde_json::from_str::<Value>(&run(&format!("{line} -o json"))).unwrap();

    run("lease policy shop.* Manual");
    assert!(run("list --state In-Progress -o JSON").starts_with('{'));
    assert_eq!(json("lease policies")["manual_prefixes"], json!(["shop."]));
    run("quota set team-a/* --records 5");
    run("quota remove --prefix team-a/");

    fs::write(folder.path().join("env"), utf16("export A=\"b c\" # note\rD=e # note\r")).unwrap();
    assert_eq!(run("run --scope s --key env --env-file env -- printenv A D"), "b c\ne\n");

    let token = &json("acquire s k")["token"];
    run(&format!("complete s k --token {token} --attribute \u{1b}]0;a\u{7}\u{9b}=\u{9b}"));
    for shown in [run("get s k"), run("get s k -o json")] {
        assert!(!shown.contains(['\u{1b}', '\u{7}', '\u{9b}']), "{shown:?}");
    }
}

#[test]
fn a_name_that_looks_like_a_list_or_a_pattern_is_warned_of() {
    let cluster = Cluster::of(1);
    let said = |line: &str| {
        let mut command = tenure(&line.split(' ').collect::<Vec<_>>());
        let output = command.env("TENURE_ENDPOINTS", cluster.endpoints()).output().unwrap();
        String::from_utf8(output.stderr).unwrap()
    };
    for (line, warning) in [
        (
            "credential create --role worker:mail;billing",
            "is treated as one name, including its ';'",
        ),
        (
            "credential create --role worker:{mail,billing}",
            "is treated as one name, including its '{'",
        ),
        ("list team-*", "is not a wildcard"),
        ("erase mail --prefix alice/*", "is not a wildcard"),
    ] {
        assert!(said(line).contains(warning), "{line}");
    }
    assert!(!said("credential create --role worker:mail,team-a/*").contains("one name"));
    assert_eq!(said("quota set team-a/* --records 1"), "");
}

#[test]
fn the_version_is_a_command_too_and_removing_has_both_names() {
    assert_eq!(printed(&mut tenure(&["version"])), printed(&mut tenure(&["--version"])));
    let known: Value =
        serde_json::from_str(&printed(&mut tenure(&["version", "-o", "json"]))).unwrap();
    assert_eq!(known["protocols"]["max"], tenure_api::handshake::PROTOCOLS.max);
    for group in ["cluster", "quota", "credential"] {
        let help = |name: &str| printed(&mut tenure(&[group, name, "--help"]));
        assert_eq!(help("rm"), help("remove"));
    }
}

#[test]
fn a_switch_is_on_or_off_by_any_usual_word() {
    for (word, is_on) in [("1", true), ("Yes", true), ("off", false), ("", false)] {
        let mut server = tenure(&["server", "--id=1", "--http=a:1", "--rpc=a:2", "--data-dir=d"]);
        // These files do not exist, so the node ends before it listens.
        server.args(["--tls-cert=none", "--tls-key=none", "--tls-ca=none"]);
        let output = server.env("TENURE_INSECURE", word).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains(if is_on { "cannot be combined" } else { "cannot read" }), "{said}");
    }
}

#[test]
fn a_node_warns_of_a_misspelled_variable_and_writes_its_audit_log_to_stdout() {
    let (ports, folder) = (Ports::draw(), tempfile::tempdir().unwrap());
    let (http, rpc, path) = (ports.http(1), ports.rpc(1), |name: &str| folder.path().join(name));
    let settings = format!(
        "id = 1\nhttp = '{http}'\nrpc = '{rpc}'\nbootstrap = '1={http},{rpc}'\naudit_log = '-'"
    );
    fs::write(path("tenure.toml"), settings).unwrap();
    let node = |command: &str| {
        let mut node = tenure(&[command, "--config", path("tenure.toml").to_str().unwrap()]);
        node.env("TENURE_DATA_PATH", "typo");
        node
    };
    let warning = "TENURE_DATA_PATH is not a setting: did you mean TENURE_DATA_DIR?";
    let refused = String::from_utf8(node("server").output().unwrap().stderr).unwrap();
    assert!(refused.contains(warning) && refused.contains("--data-dir is required"), "{refused}");
    assert!(String::from_utf8(node("doctor").output().unwrap().stdout).unwrap().contains(warning));

    let [out, err] = ["out", "err"].map(|name| fs::File::create(path(name)).unwrap());
    let _node =
        Process::start(node("server").env("TENURE_DATA_DIR", path("data")).stdout(out).stderr(err));
    let read = |name: &str| fs::read_to_string(path(name)).unwrap();
    eventually("the node warns", READY_WITHIN, || read("err").contains(warning).then_some(()));
    eventually("a quota is set", READY_WITHIN, || {
        let mut set = tenure(&["quota", "set", "s", "--records=1", "--endpoints", &http]);
        set.output().unwrap().status.success().then_some(())
    });
    eventually("the audit log has the change", READY_WITHIN, || {
        let lines =
            read("out").lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>();
        lines.ok()?.iter().any(|line| line["on"] == "s").then_some(())
    });
}
