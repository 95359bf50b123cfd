//! Backups without a leader, drills, and what a restore must not bring back.

use std::time::Duration;

use tenure_jepsen::eventually;
use tokio::time::Instant;

use super::{Machines, SOON, access, blocks, document};

const RESTORE: &str = "tenure restore backup --data-dir ../10.0.0.1/node-1/data --id 1 \
    --http 10.0.0.1:7601 --rpc 10.0.0.1:7701 --old-cluster-stopped";
const LOSE_ALL: &str =
    "for n in 1 2 3; do ssh 10.0.0.$n 'systemctl stop tenure; rm -r node-*/data'; done";

fn started() -> Machines {
    let machines = Machines::new();
    machines.start();
    machines
}

#[test]
fn a_node_without_a_leader_gives_its_data_only_for_the_certificate_of_a_node() {
    let machines = started();
    machines.run(&format!(
        "{}tenure backup save with-a-leader --stale
        tenure init --out other --node 1=10.0.0.1:7601,10.0.0.1:7701
        for n in 2 3; do ssh 10.0.0.$n systemctl stop tenure; done",
        access()
    ));
    eventually("node 1 has no majority", SOON, || {
        (machines.curl(1, "/readyz", "")?.0 == 503).then_some(())
    });
    let save = "tenure backup save taken --stale --endpoints 10.0.0.1:7601";
    let said = machines.fails(save);
    assert!(said.contains("--node-cert /etc/tenure/node.crt"), "{said}");
    let foreign = "--node-cert other/node-1/node.crt --node-key other/node-1/node.key";
    machines.fails(&format!("{save} {foreign}"));
    assert!(!machines.path("own/taken").exists());

    machines.run(&blocks(&document("backup.md"), "## Save without a majority")[0]);
    machines.run("tenure backup verify ../10.0.0.1/survivor.backup");
}

#[test]
fn a_drill_has_its_own_id_and_leaves_the_backups_of_production_alone() {
    let machines = started();
    machines.run(&format!(
        "{}tenure run --scope mail --key order-1 -- true
        mkdir backups; for n in 1 2; do tenure backup save backups --keep 9; done
        ls backups > before; tenure backup save tenure.backup",
        access()
    ));
    let drill =
        blocks(&document("backup.md"), "## Restore drill")[0].replace("127.0.0.1:7", "10.0.0.4:7");
    let (prepare, check) = drill.split_once(" &\n").unwrap();
    let (exports, get) = check.split_once('\n').unwrap();
    machines.run(&format!("{prepare} &"));
    let get = format!("{exports}\n{get}");
    eventually("the drill serves", SOON, || {
        machines.shell(&get).output().unwrap().status.success().then_some(())
    });
    machines.run(&format!(
        "{exports}
        for n in 1 2; do tenure backup save backups --keep 1; done
        for file in $(cat before); do test -e backups/$file; done"
    ));

    let again = "tenure restore tenure.backup --data-dir again --id 1 --http 127.0.0.1:1 \
        --rpc 127.0.0.1:2";
    let said = machines.fails(&format!("{again} --old-cluster-stopped"));
    assert!(said.contains("still serving") && said.contains("--drill"), "{said}");
    let id = r#"$(sed -n 's/^cluster_id = "\(.*\)"/\1/p' cluster/node-1/tenure.toml)"#;
    assert!(machines.fails(&format!("{again} --drill {id}")).contains("differs from the backup"));
    assert!(machines.fails(again).contains("--old-cluster-stopped"));
}

#[test]
fn a_restore_drops_a_credential_that_has_expired_since_the_backup() {
    let (machines, lifetime) = (started(), Duration::from_secs(8));
    let id_of = |file: &str| machines.run(&format!("cut -d _ -f 2 {file}")).trim().to_owned();
    machines.run(&format!(
        "{}tenure credential create --role reader --expires 1h --out long
        tenure credential create --role reader --expires {lifetime:?} --out short
        tenure backup save backup",
        access()
    ));
    let saved = Instant::now();
    machines.run(LOSE_ALL);
    eventually("the credential has expired", SOON, || (saved.elapsed() > lifetime).then_some(()));
    let said = machines.run(&format!("{RESTORE}\nssh 10.0.0.1 systemctl start tenure"));
    assert!(said.contains(&format!("Credential {} has expired", id_of("short"))), "{said}");
    machines.wait_for_leader();
    let status = |file: &str| {
        let login = format!(r#"-H "Authorization: Bearer $(cat {file})""#);
        machines.curl(1, "/v1/grants", &login).unwrap().0
    };
    assert_eq!(["long", "short"].map(status), [200, 401]);
}

#[test]
fn a_restore_names_the_scopes_that_it_holds_for_longer() {
    let machines = started();
    machines.run(&format!(
        "{}for lease in 30s 10m 1h; do tenure acquire scope-$lease key --lease $lease; done
        tenure backup save backup
        {LOSE_ALL}",
        access()
    ));
    let said = machines.run(&format!("{RESTORE} --hold 5s; rm -r ../10.0.0.1/node-1/data"));
    assert!(!said.contains("scope-"), "{said}");
    let said = machines.run(&format!("{RESTORE}\nssh 10.0.0.1 systemctl start tenure"));
    assert!(said.contains(r#""scope-10m" has long leases, so it grants none for 600 s"#), "{said}");
    assert!(said.contains(r#""scope-1h" lasts 3600 s"#) && !said.contains("scope-30s"), "{said}");
    machines.wait_for_leader();
    let minutes = |scope: &str| {
        let body = format!(r#"{} --data '{{"scope":"{scope}","key":"new"}}'"#, super::ADMIN);
        let left_ms = eventually("the hold refuses", SOON, || {
            let (_, problem) = machines.curl(1, "/v1/acquire", &body)?;
            let detail = problem["detail"].as_str().filter(|_| problem["code"] == "restoring")?;
            detail.split(' ').find_map(|word| word.parse::<u64>().ok())
        });
        left_ms.div_ceil(60_000)
    };
    assert_eq!(["scope-30s", "scope-10m", "scope-1h"].map(minutes), [1, 10, 15]);
}
