//! `tenure apply`, against a real node.

use std::fs;
use std::process::{Command, Output};

use serde_json::{Value, json};
use tempfile::TempDir;
use tenure_jepsen::cluster::{Cluster, Ports, READY_WITHIN};
use tenure_jepsen::eventually;
use tenure_jepsen::process::{binary, tenure};
use tenure_jepsen::secured::Secured;

const LIMITS: &str = r#"
[[quota]]
scope = "pay/*"
records = 1_000
per_second = 50

[[policy]]
scope = "pay/receipts"
takeover = "auto"

[[policy]]
scope = "pay/*"
takeover = "manual"
"#;

const WORKER: &str = r#"
[[credential]]
id = "pay"
role = "worker:pay/*,mail"
secret_file = "pay"
"#;

/// A folder with the declared file and its secrets, and the variables that reach a cluster.
struct Operator {
    folder: TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Operator {
    fn at(endpoints: String) -> Self {
        let variables = vec![("TENURE_ENDPOINTS", endpoints)];
        let operator = Self { folder: tempfile::tempdir().unwrap(), variables };
        operator.json("credential generate pay --out pay");
        operator
    }

    fn admin_of(cluster: &Secured) -> Self {
        let mut operator = Self::at(cluster.ports.http(1));
        operator.variables.extend([
            ("TENURE_CA", cluster.ca.display().to_string()),
            ("TENURE_CREDENTIAL_FILE", cluster.credential_file.display().to_string()),
        ]);
        operator
    }

    fn command(&self, line: &str) -> Command {
        let mut command = tenure(&line.split_whitespace().collect::<Vec<_>>());
        command.envs(self.variables.clone()).env("TENURE_OUTPUT", "json").current_dir(&self.folder);
        command
    }

    fn json(&self, line: &str) -> Value {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn regenerate(&self, id: &str) {
        fs::remove_file(self.folder.path().join(id)).unwrap();
        self.json(&format!("credential generate {id} --out {id}"));
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.folder.path().join(file), text).unwrap();
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.folder.path().join(file)).unwrap()
    }

    /// Applies a file, and returns each line of the report without its detail.
    fn apply(&self, file: &str, flags: &str) -> Vec<String> {
        self.write("teams.toml", file);
        let report = self.json(&format!("apply teams.toml {flags}"));
        let line = |item: &Value| {
            ["action", "kind", "name"].map(|it| item[it].as_str().unwrap()).join(" ")
        };
        report["items"].as_array().unwrap().iter().map(line).collect()
    }

    /// The messages for a file that is refused, with and without `--dry-run`.
    fn refused(&self, file: &str) -> String {
        self.write("teams.toml", file);
        let [dry, real] = ["apply teams.toml --dry-run", "apply teams.toml"]
            .map(|line| self.command(line).output().unwrap());
        assert_eq!(dry, real);
        let Output { status, stderr, .. } = real;
        let messages = String::from_utf8(stderr).unwrap();
        assert_eq!(status.code(), Some(2), "{messages}");
        messages
    }

    fn logs_in(&self, credential: &str) -> bool {
        let mut get = self.command(&format!("get mail k --credential-file {credential}"));
        match get.output().unwrap().status.code() {
            Some(3) => true,
            Some(12) => false,
            other => panic!("exit code {other:?}"),
        }
    }
}

#[test]
fn a_file_is_applied_once_and_nothing_is_removed() {
    let cluster = Secured::of(1);
    let operator = Operator::admin_of(&cluster);
    operator.json("quota set old --records 1");
    operator.json("lease policy old manual");
    let file = format!("{LIMITS}{WORKER}");
    let created = [
        "create quota pay/*",
        "undeclared quota old",
        "create policy pay/*",
        "create policy pay/receipts",
        "undeclared policy old",
        "create credential pay",
        "undeclared credential admin",
    ];
    assert_eq!(operator.apply(&file, "--dry-run"), created);
    assert!(!operator.logs_in("pay"));
    assert_eq!(operator.apply(&file, ""), created);
    assert!(operator.logs_in("pay"));
    assert_eq!(
        operator.json("lease policies"),
        json!({ "manual": ["old"], "manual_prefixes": ["pay/"], "auto": ["pay/receipts"] })
    );

    let reordered = file.replace("pay/*,mail", "mail, pay/*");
    assert_eq!(operator.apply(&reordered, ""), created.map(|it| it.replace("create", "unchanged")));
    assert_eq!(operator.json("apply teams.toml")["changes"], 0);

    // An operator can apply a file without credentials, and only such a file.
    operator.json("credential create --role operator --out operator");
    let changed = LIMITS.replace("per_second = 50", "");
    assert_eq!(operator.apply(&changed, "--credential-file operator")[0], "update quota pay/*");
    operator.write("teams.toml", &file);
    let denied = operator.command("apply teams.toml --credential-file operator").output().unwrap();
    assert_eq!(denied.status.code(), Some(12));
    let quota = &operator.json("quota list")["quotas"][1];
    assert_eq!((&quota["records"], &quota["per_second"]), (&json!(1000), &Value::Null));
}

#[test]
fn a_new_secret_rotates_and_a_conflict_changes_nothing() {
    let cluster = Secured::of(1);
    let operator = Operator::admin_of(&cluster);
    operator.apply(WORKER, "");
    let rotate = |file: &str| {
        operator.regenerate("pay");
        assert_eq!(operator.apply(file, "")[0], "rotate credential pay");
    };
    operator.write("first", &operator.read("pay"));
    rotate(WORKER);
    assert!(operator.logs_in("first") && operator.logs_in("pay"));

    let file = format!("{LIMITS}{WORKER}");
    let reverted = file.replace(r#"secret_file = "pay""#, r#"secret_file = "first""#);
    assert!(
        operator.refused(&reverted).contains("credential pay: secret_file is an earlier secret")
    );
    assert!(operator.refused(&file.replace(",mail", "")).contains("under a new id"));
    rotate(WORKER);
    rotate(WORKER);
    operator.regenerate("pay");
    assert!(operator.refused(&file).contains("4 secrets are still valid"));
    assert_eq!(operator.json("quota list")["quotas"], json!([]));

    // The caller's own secret ends at once, and the other changes are still made.
    operator.json("credential generate admin --out admin");
    let admin =
        "[[credential]]\nid = 'admin'\nrole = 'admin'\nsecret_file = 'admin'\noverlap = '0s'";
    let report = operator.apply(&format!("{admin}{WORKER}overlap = '0s'"), "");
    assert_eq!(report, ["rotate credential pay", "rotate credential admin"]);
    assert!(!operator.logs_in("first") && operator.logs_in("pay") && operator.logs_in("admin"));
}

#[test]
fn an_invalid_file_is_refused_with_each_line_and_no_secret() {
    let cluster = Cluster::of(1);
    let operator = Operator::at(cluster.endpoints());
    let secret = operator.read("pay");
    operator.write("cut", &secret[..40]);
    let file = format!("{LIMITS}{WORKER}");
    let with_secret_file = |path: &str| format!("secret_file = '{path}'");
    for (old, new, message) in [
        ("1_000", "1.000", "line 4: must be a whole number"),
        ("per_second = 50", "per_second = 0", "line 2: quota: per_second:"),
        ("per_second", "per_sec", "line 5: unknown field `per_sec`: did you mean `per_second`?"),
        ("pay/receipts", "pay/*", "line 11: policy: pay/* is declared twice"),
        ("pay/receipts", "*/receipts", "line 7: policy: scope: may have a * only at the end"),
        ("\"auto\"", "'never'", "line 7: policy: takeover: must be auto or manual"),
        ("worker:", "root:", "line 15: credential: role:"),
        ("id = \"pay\"", "id = 'mail'", "holds the credential pay, not mail"),
        ("secret_file = \"pay\"", &with_secret_file("none"), "cannot read none"),
        ("secret_file = \"pay\"", &with_secret_file("cut"), "cut must hold one line: tnr_pay_"),
        ("secret_file = \"pay\"", &with_secret_file(secret.trim()), "not the credential itself"),
        ("", "", "credential pay: this cluster is open"),
    ] {
        let messages = operator.refused(&file.replacen(old, new, 1));
        assert!(messages.contains(message) && !messages.contains(&secret[8..30]), "{messages}");
    }
    let messages = operator.refused(&file.replace("pay/", "pay/*/"));
    assert_eq!(messages.matches("teams.toml: line").count(), 4, "{messages}");
    assert_eq!(operator.json("quota list")["quotas"], json!([]));
    assert_eq!(operator.apply(LIMITS, "").len(), 3);
}

#[test]
fn the_manual_declares_three_teams_and_one_resolves_its_own_lease() {
    let page = include_str!("../../docs/operate/teams.md");
    let toml: Vec<_> =
        page.split("```toml\n").filter_map(|rest| rest.split("```").next()).collect();
    let commands: Vec<_> = page.split("\n\n").filter(|block| block.starts_with("    ")).collect();
    let cluster = Secured::of(1);
    let operator = Operator::admin_of(&cluster);
    let run = |script: &str| {
        let mut shell = Command::new("bash");
        shell.env_clear().envs(operator.variables.clone()).current_dir(&operator.folder);
        shell.arg("-ec").arg(format!("tenure() {{ \"$0\" \"$@\"; }}\n{script}")).arg(binary());
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{script}\n{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    operator.write("teams.toml", toml[1]);
    assert_eq!(run(commands[0]).matches(" create ").count(), 2 * 7);
    let token = &operator.json("acquire payments/payouts 2026-12")["token"];
    operator.json(&format!("abandon payments/payouts 2026-12 --token {token}"));
    let printed = run(commands[1]);
    assert!(printed.contains("payments/*") && !printed.contains("mail/*"), "{printed}");
    assert_eq!(operator.json("get payments/payouts 2026-12")["state"], "complete");
}

#[test]
fn a_revoked_or_replaced_secret_is_skipped_until_it_is_reinstated() {
    let cluster = Secured::of(1);
    let operator = Operator::admin_of(&cluster);
    operator.apply(WORKER, "");
    for (records, decision) in [
        (1, "rotate pay --overlap 0s --out new"),
        (2, "rotate pay --overlap 1ms --out new"),
        (3, "revoke pay"),
    ] {
        operator.json(&format!("credential {decision}"));
        eventually("the secret has ended", READY_WITHIN, || {
            (!operator.logs_in("pay")).then_some(())
        });
        let file = format!("{LIMITS}{WORKER}").replace("1_000", &records.to_string());
        assert_eq!(operator.apply(&file, "")[3], "skip credential pay", "{decision}");
        assert_eq!(operator.json("quota list")["quotas"][0]["records"], records);
        assert!(!operator.logs_in("pay"), "{decision}");
        let strict = operator.command("apply teams.toml --strict").output().unwrap();
        assert_eq!(strict.status.code(), Some(2), "{strict:?}");
        operator.apply(&file, "--reinstate pay");
        assert!(operator.logs_in("pay"), "{decision}");
        assert_eq!(operator.apply(&file, "")[3], "unchanged credential pay");
    }
}

#[test]
fn limits_can_be_applied_although_credentials_are_refused() {
    let cluster = Secured::of(1);
    let operator = Operator::admin_of(&cluster);
    operator.apply(WORKER, "");
    let (other_role, no_secret) = (WORKER.replace(",mail", ""), WORKER.replace("pay", "gone"));
    let report = operator.apply(&format!("{LIMITS}{other_role}{no_secret}"), "--skip-refused");
    assert_eq!(report[3..5], ["skip credential gone", "skip credential pay"]);
    assert_eq!(operator.json("quota list")["quotas"][0]["records"], 1000);
}

#[test]
fn entries_are_checked_against_each_other_without_a_cluster_or_secrets() {
    let operator = Operator::at(Ports::draw().http(1));
    let quota = |scope: &str| format!("[[quota]]\nscope = '{scope}'\nrecords = 1\n");
    let manual = |scope: &str| format!("[[policy]]\nscope = '{scope}'\ntakeover = 'manual'\n");
    let team = |scopes: &str| {
        format!("[[credential]]\nid = 'a'\nrole = 'team:{scopes}'\nsecret_file = 'none'\n")
    };
    for (file, warning) in [
        (quota("shop") + &team("shop,shop.*"), Some("To cover shop.*")),
        (manual("shop") + &team("shop,shop.*"), None),
        (manual("shop") + &team("shop,shop/*"), Some("To cover shop/*")),
        (manual("shop") + &manual("shop.*") + &team("shop,shop.*"), None),
        (quota("mail/"), Some("To cover mail/*")),
        (quota("mail") + &quota("*") + &team("mail/*"), Some("To cover mail/*")),
        (quota("mail") + &team("mail,mailbox/*"), None),
        (quota("payroll/*") + &team("pay*"), Some("on pay* also covers payroll/*")),
        (quota("pay/*") + &manual("pay/out") + &team("pay*"), None),
        (quota("pay/*") + &team("*"), None),
    ] {
        operator.write("teams.toml", &file);
        let found = operator.json("apply teams.toml --check")["warnings"].to_string();
        assert!(found.contains(warning.unwrap_or("[]")), "{file}{found}");
        let strict = operator.command("apply teams.toml --check --strict").output().unwrap();
        assert_eq!(strict.status.success(), warning.is_none(), "{strict:?}");
    }
}

#[test]
fn an_expired_secret_is_skipped_also_after_it_has_left_the_table() {
    let cluster = Secured::of(1);
    let operator = Operator::admin_of(&cluster);
    let created = operator.json("credential create --role reader --expires 1s --out short");
    let id = created["id"].as_str().unwrap();
    let entry = format!("[[credential]]\nid = '{id}'\nrole = 'reader'\nsecret_file = 'short'");
    operator.write("teams.toml", &entry);
    let is_listed = || operator.json("credential list").to_string().contains(id);
    eventually("the credential has expired", READY_WITHIN, || (!is_listed()).then_some(()));
    for next in ["one", "two"] {
        let applied = operator.json("apply teams.toml").to_string();
        assert!(applied.contains("has expired") && !is_listed(), "{applied}");
        operator.json(&format!("credential create --role reader --out {next}"));
    }
    operator.json(&format!("apply teams.toml --reinstate {id}"));
    assert!(is_listed());
}
