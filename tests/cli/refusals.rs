//! Ordinary commands that would destroy, leak or miss something, and the similar ones that must work.

use std::fs::{self, File, Permissions};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use tenure_api::body::HTTP_HEAD_BYTES;
use tenure_jepsen::cluster::Cluster;
use tenure_jepsen::process::{binary, tenure};
use tenure_jepsen::secured::Secured;
use tenure_state_machine::access::Grants;
use tenure_state_machine::limits::{CREDENTIAL_GRANTS, CREDENTIALS, POLICIES, QUOTAS};

/// A working directory, and the variables that reach a cluster.
struct Desk {
    folder: TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Desk {
    fn new() -> Self {
        Self { folder: tempfile::tempdir().unwrap(), variables: Vec::new() }
    }

    fn of(cluster: &Cluster) -> Self {
        Self { variables: vec![("TENURE_ENDPOINTS", cluster.endpoints())], ..Self::new() }
    }

    fn admin_of(cluster: &Secured) -> Self {
        let variables = vec![
            ("TENURE_ENDPOINTS", cluster.ports.http(1)),
            ("TENURE_CA", cluster.ca.display().to_string()),
            ("TENURE_CREDENTIAL_FILE", cluster.credential_file.display().to_string()),
        ];
        Self { variables, ..Self::new() }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = tenure(&line.split(' ').collect::<Vec<_>>());
        command.envs(self.variables.clone()).env("TENURE_OUTPUT", "json").current_dir(&self.folder);
        command
    }

    fn ok(&self, line: &str) -> Value {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn refuses(&self, line: &str, why: &str) {
        let output = self.command(line).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!output.status.success() && said.contains(why), "{line}: {said}");
    }

    /// As [`Desk::refuses`], and `file` is unchanged.
    fn spares(&self, file: &str, line: &str, why: &str) {
        let before = fs::read(self.path(file)).unwrap();
        self.refuses(line, why);
        assert_eq!(fs::read(self.path(file)).unwrap(), before, "{line}");
    }

    /// What a command prints that has 1 GB of memory and 10 seconds of CPU time.
    fn capped(&self, line: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"ulimit -d 1000000; ulimit -t 10; exec "$@""#, "sh"]).arg(binary());
        let output = shell.args(line.split(' ')).current_dir(&self.folder).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn path(&self, file: &str) -> PathBuf {
        self.folder.path().join(file)
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.path(file), text).unwrap();
    }
}

#[test]
fn a_backup_replaces_only_an_empty_file_or_an_older_backup_of_its_cluster() {
    let (cluster, other) = (Cluster::of(1), Cluster::of(1));
    let desk = Desk::of(&cluster);
    desk.write("ca.key", "-----BEGIN PRIVATE KEY-----");
    desk.spares("ca.key", "backup save ca.key", "cannot be read as a backup");
    desk.write("backup", "");
    for line in ["backup save backup --stale", "backup save backup --stale", "backup save backup"] {
        desk.ok(line);
    }
    desk.ok("acquire s k");
    assert_eq!(desk.ok("backup save backup")["records"], 1);
    desk.spares("backup", "backup save backup --stale", "this one is stale");
    let foreign = format!("backup save backup --endpoints {}", other.endpoints());
    desk.spares("backup", &foreign, "holds a backup of cluster");
}

#[test]
fn a_credential_replaces_only_an_empty_file_or_its_own_earlier_secret() {
    let cluster = Secured::of(1);
    let desk = Desk::admin_of(&cluster);
    desk.write("other", "");
    desk.ok("credential generate other --out other");
    desk.spares("other", "credential generate other --out other", "other exists");
    let id =
        desk.ok("credential create --role reader --out own")["id"].as_str().unwrap().to_owned();
    let rotate = |file| format!("credential rotate {id} --overlap 0s --out {file}");
    desk.spares("other", &rotate("other"), &format!("does not hold credential {id}"));
    // The refusal came before the rotation.
    desk.ok("list --credential-file own");
    desk.ok(&rotate("own"));
    desk.ok("list --credential-file own");
}

#[test]
fn a_redirected_secret_or_backup_is_private() {
    let cluster = Secured::of(1);
    let desk = Desk::admin_of(&cluster);
    for (line, mode) in [
        ("credential generate a", 0o600),
        ("credential create --role reader", 0o600),
        ("credential rotate admin --overlap 1h", 0o600),
        ("backup save -", 0o600),
        ("credential create --role reader --out elsewhere", 0o644),
        ("credential list", 0o644),
    ] {
        let out = File::create(desk.path("out")).unwrap();
        out.set_permissions(Permissions::from_mode(0o644)).unwrap();
        assert!(desk.command(line).stdout(out).status().unwrap().success(), "{line}");
        assert_eq!(
            desk.path("out").metadata().unwrap().permissions().mode() & 0o777,
            mode,
            "{line}"
        );
    }
}

#[test]
fn a_policy_or_a_quota_on_a_list_is_refused_unless_it_is_one_name() {
    let cluster = Cluster::of(1);
    let desk = Desk::of(&cluster);
    let entry = "[[policy]]\nscope = 'c,d'\ntakeover = 'manual'\n";
    desk.write("file", entry);
    let lines =
        ["lease policy a,b manual", "quota set a,b --records 1", "quota set a*/b --records 1"];
    for line in lines.into_iter().chain(["apply file"]) {
        desk.refuses(line, "is treated as one name");
    }
    assert_eq!(desk.ok("lease policies")["manual"], json!([]));
    assert_eq!(desk.ok("quota list")["quotas"], json!([]));
    for line in lines {
        desk.ok(&format!("{line} --literal"));
    }
    desk.write("file", &format!("{entry}literal = true"));
    desk.ok("apply file");
    assert_eq!(desk.ok("lease policies")["manual"], json!(["a,b", "c,d"]));
    desk.ok("quota rm a,b");
}

#[test]
fn a_quota_keeps_the_limit_that_is_not_given() {
    let cluster = Cluster::of(1);
    let desk = Desk::of(&cluster);
    desk.ok("quota set mail* --records 7 --per-second 8");
    for (flags, limits) in [
        ("--per-second 5", json!([null, 5])),
        ("--records 200", json!([200, 5])),
        ("--per-second none", json!([200, null])),
    ] {
        desk.ok(&format!("quota set mail {flags}"));
        let quota = &desk.ok("quota list")["quotas"][0];
        assert_eq!(json!([quota["records"], quota["per_second"]]), limits, "{flags}");
    }
    desk.ok("quota set mail --records none");
    assert_eq!(desk.ok("quota list")["quotas"][0]["scope_prefix"], "mail");
}

#[test]
fn an_erase_fails_and_names_what_it_has_left() {
    let cluster = Cluster::of(1);
    let desk = Desk::of(&cluster);
    desk.ok("acquire mail alice/1");
    desk.refuses("erase mail --prefix alice/ --expect 0", r#"such as ["alice/1"]"#);
    desk.refuses("erase mail --prefix alice/ --expect 0 --scrub", "alice/1");
    desk.ok("erase mail --prefix bob/ --expect 0");

    let data_dir = cluster.node(1).data_dir.display();
    let copy = format!("{data_dir}.before-2-00000000");
    fs::create_dir(&copy).unwrap();
    fs::create_dir(format!("{data_dir}0.before-2-00000000")).unwrap();
    desk.refuses("erase mail --all --in-progress delete --expect 1 --scrub", &copy);
    fs::remove_dir(copy).unwrap();
    assert_eq!(desk.ok("erase mail --all --expect 0 --scrub")["scrubbed"], json!([1]));
}

/// The file has no end, so a command that read all of it would exceed the limit on its memory.
#[test]
fn an_endless_file_is_refused() {
    let node = "server --id=1 --http=a:1 --rpc=a:2 --data-dir=d";
    let desk = Desk::new();
    desk.write("key", "");
    fs::set_permissions(desk.path("key"), Permissions::from_mode(0o600)).unwrap();
    for line in [
        "server --config /dev/zero",
        &format!("{node} --tls-cert=/dev/zero --tls-ca=/dev/zero --tls-key=key"),
        "apply /dev/zero --check",
        "proxy --config /dev/zero",
        "list --config /dev/zero",
        "list --ca /dev/zero",
        "list --credential-file /dev/zero",
        "run --scope s --key k --env-file /dev/zero -- true",
    ] {
        let said = desk.capped(line);
        assert!(said.contains("larger than 16 MiB"), "{line}: {said}");
    }
}

#[test]
fn a_role_is_refused_at_its_first_scope_beyond_the_limit() {
    let role = |scopes: usize| format!("worker:{}", vec!["a"; scopes].join(","));
    assert_eq!(Grants::of_role(&role(CREDENTIAL_GRANTS)).unwrap().scopes.len(), CREDENTIAL_GRANTS);
    assert!(Grants::of_role(&role(CREDENTIAL_GRANTS + 1)).is_err());
}

#[test]
fn a_listing_of_a_backup_escapes_control_characters() {
    let cluster = Cluster::of(1);
    let desk = Desk::of(&cluster);
    desk.ok("acquire s a\u{202e}b");
    desk.ok("backup save backup");
    let printed = desk.command("backup inspect backup").output().unwrap().stdout;
    assert!(String::from_utf8(printed).unwrap().contains(r"a\u202eb"));
}

#[test]
fn no_credential_is_created_whose_prefix_ends_inside_a_word_of_another() {
    let cluster = Secured::of(1);
    let desk = Desk::admin_of(&cluster);
    let declare = |teams: &[(&str, &str)]| {
        let entry = |(id, scopes): &(&str, &str)| {
            format!("[[credential]]\nid = '{id}'\nrole = 'team:{scopes}'\nsecret_file = '{id}'\n")
        };
        desk.write("file", &teams.iter().map(entry).collect::<String>());
    };
    for id in ["a", "b", "c"] {
        desk.ok(&format!("credential generate {id} --out {id}"));
    }
    declare(&[("a", "pay*"), ("b", "payroll/*")]);
    desk.refuses("apply file", "credential a: its role would reach");
    desk.ok("apply file --skip-refused");
    declare(&[("a", "pay*")]);
    desk.refuses("apply file", "pay* also covers payroll/*");
    declare(&[("a", "pay/*,mail*,mailbox")]);
    desk.ok("apply file");
    declare(&[("c", "mailer")]);
    desk.refuses(
        "apply file --strict",
        "an existing credential's role on mail* also covers mailer",
    );
    // An existing role cannot change, so it must not block the file.
    declare(&[("a", "pay/*,mail*,mailbox"), ("c", "mailer")]);
    assert_eq!(desk.ok("apply file")["changes"], 1);
    assert_eq!(desk.ok("apply file")["changes"], 0);
}

#[test]
fn a_large_file_is_checked_in_little_time_and_against_the_limits() {
    let desk = Desk::new();
    let entries = |count: usize, entry: &str| {
        String::from_iter((0..count).map(|n| entry.replace('N', &n.to_string())))
    };
    let policy = "[[policy]]\nscope = 'pN'\ntakeover = 'manual'\n";
    desk.write("file", &entries(POLICIES + 1, policy));
    desk.refuses("apply file --check", "more than 1000 takeover policies");
    let quotas = entries(QUOTAS, "[[quota]]\nscope = 'tN'\nrecords = 1\n");
    let teams = entries(
        CREDENTIALS,
        "[[credential]]\nid = 'cN'\nrole = 'team:tN/*,t*'\nsecret_file = 'f'\n",
    );
    desk.write("file", &(entries(POLICIES, policy) + &quotas + &teams));
    assert!(desk.capped("apply file --check").contains("file is valid"));
}

#[test]
fn settings_that_would_silently_mean_something_else_are_refused() {
    let (cluster, mut desk) = (Cluster::of(1), Desk::new());
    desk.write("client.toml", "endpoints = []");
    desk.refuses("list --config client.toml", "client.toml has no endpoints");
    desk.ok(&format!("list --config client.toml --endpoints {}", cluster.endpoints()));

    // A node that accepted its settings would fail for another reason, because its ports are taken.
    let node = cluster.node(1);
    let settings = format!("id = 1\nhttp = '{}'\nrpc = '{}'\n", node.http, node.rpc);
    desk.write("node.toml", &format!("{settings}data_dir = ''"));
    desk.refuses("server --config node.toml", "data_dir must not be empty");
    desk.write("node.toml", &format!("{settings}data_dir = '.'"));
    desk.refuses("server --config node.toml", "cannot listen");
    desk.variables = vec![("TENURE_HTTP_CLIENTCA", String::new())];
    desk.refuses("server --config node.toml", "cannot listen");
    desk.variables = vec![("TENURE_HTTP_CLIENTCA", "ca.crt".to_owned())];
    desk.refuses("server --config node.toml", "TENURE_HTTP_CLIENT_CA? Correct or unset it");
}

/// A gateway on the same machine would pass anyone on.
#[test]
fn a_secured_node_on_loopback_keeps_its_metrics_from_strangers() {
    let cluster = Secured::of(1);
    let status = |more: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-s", "-o", "/dev/null", "-w", "%{http_code}", "--cacert"]).arg(&cluster.ca);
        let url = format!("https://{}/metrics", cluster.ports.http(1));
        String::from_utf8(curl.args(more).arg(url).output().unwrap().stdout).unwrap()
    };
    let credential = fs::read_to_string(&cluster.credential_file).unwrap();
    assert_eq!([status(&[]), status(&["--oauth2-bearer", credential.trim()])], ["401", "200"]);
}

#[test]
fn a_prefix_with_a_control_character_is_refused_but_can_be_removed() {
    let cluster = Cluster::of(1);
    let desk = Desk::of(&cluster);
    for line in ["quota set a\u{1b}* --records 1", "lease policy a\u{9b}* manual"] {
        desk.refuses(line, "control characters");
    }
    desk.ok("lease policy a\u{9b}* auto");
    desk.refuses("quota rm a\u{1b}*", "absent");
}

#[test]
fn a_head_beyond_the_limit_is_refused_even_if_it_arrives_at_once() {
    let cluster = Cluster::of(1);
    for (bytes, status) in
        [(HTTP_HEAD_BYTES - 100, b"HTTP/1.1 200"), (HTTP_HEAD_BYTES + 100, b"HTTP/1.1 431")]
    {
        let mut node = TcpStream::connect(&cluster.node(1).http).unwrap();
        let head =
            format!("GET /livez HTTP/1.1\r\nHost: localhost\r\nX: {}\r\n\r\n", "a".repeat(bytes));
        node.write_all(head.as_bytes()).unwrap();
        let mut line = [0; 12];
        node.read_exact(&mut line).unwrap();
        assert_eq!(&line, status);
    }
}
