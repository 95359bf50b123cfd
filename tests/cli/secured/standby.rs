//! Loses the first site under load, fails over to a standby, and moves back, by the manual's commands.
//! With `--nocapture`, it prints how much was lost and how long the failover took.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use tenure_client::{Client, ClientTls};
use tenure_jepsen::eventually;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::{ADMIN, Machines, SOON, access, blocks, document};

const ONE_WAY: Duration = Duration::from_millis(40);
const WORKERS: usize = 4;

/// The key of each stored result, when its action ran, and when it was acknowledged.
type Results = Arc<Mutex<Vec<(String, Instant, Instant)>>>;

/// The link between the sites.
async fn relay(listener: TcpListener, target: String) -> io::Result<()> {
    loop {
        let (near, _) = listener.accept().await?;
        let Ok(far) = TcpStream::connect(&target).await else { continue };
        let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
        tokio::spawn(delay(near_in, far_out));
        tokio::spawn(delay(far_in, near_out));
    }
}

async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> io::Result<()> {
    to.as_ref().set_nodelay(true)?;
    let (sender, mut in_flight) = mpsc::channel(4096);
    tokio::spawn(async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(read @ 1..) = from.read(&mut buffer).await
            && sender.send((Instant::now() + ONE_WAY, buffer[..read].to_vec())).await.is_ok()
        {
        }
    });
    while let Some((due, bytes)) = in_flight.recv().await {
        sleep_until(due).await;
        to.write_all(&bytes).await?;
    }
    Ok(())
}

async fn work(client: Client, worker: usize, results: Results) {
    let mut pace = tokio::time::interval(Duration::from_millis(10));
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for number in 0..=u64::MAX {
        pace.tick().await;
        let (key, ran) = (format!("{worker}-{number}"), &Mutex::new(Instant::now()));
        let action = |_| async move {
            *ran.lock() = Instant::now();
            Ok::<_, Infallible>(number)
        };
        if client.once("pay", &key).run(action).await.is_ok() {
            results.lock().push((key, *ran.lock(), Instant::now()));
        }
    }
}

fn status(machines: &Machines, machine: u16) -> Value {
    eventually("a status", SOON, || {
        machines.curl(machine, "/v1/cluster", ADMIN).filter(|it| it.0 == 200)
    })
    .1
}

fn await_members(machines: &Machines, machine: u16, count: usize) {
    eventually("the nodes have joined", SOON, || {
        (status(machines, machine)["members"].as_array()?.len() == count).then_some(())
    });
}

fn stored(machines: &Machines, machine: u16) -> BTreeSet<String> {
    let list = format!(
        "tenure -o json list pay --state complete --all --page-size 1000 --endpoints 10.0.0.{machine}:7701"
    );
    let printed = machines.run(&format!("{}{list}", access()));
    let pages = printed.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let records = pages.flat_map(|page| page["records"].as_array().unwrap().clone());
    records.map(|record| record["key"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_running_client_follows_a_failover_to_the_standby_and_the_move_back() {
    let (machines, runtime, page) =
        (Machines::new(), Runtime::new().unwrap(), document("standby.md"));
    let ports = &machines.ports;
    let link = runtime.block_on(TcpListener::bind(ports.rpc(4))).unwrap();
    runtime.spawn(relay(link, ports.rpc(5)));
    let at_second_site = |script: &str| {
        machines.run(&format!("{}export TENURE_BIND_RPC={}\n{script}", access(), ports.rpc(5)));
    };
    machines.start();
    // The leader wants one more voter, and must not take the standby. A new cluster would wait for it.
    machines.run(&format!(
        "{}tenure acquire first grant
        for n in 1 2 3; do TENURE_VOTERS=4 ssh 10.0.0.$n systemctl restart tenure; done",
        access()
    ));
    machines.wait_for_leader();
    at_second_site(&blocks(&document("members.md"), "## Add a node")[0]);
    await_members(&machines, 4, 4);

    let _context = runtime.enter();
    let client = Client::builder()
        .endpoints([1, 2, 3, 4].map(|id| ports.rpc(id)))
        .tls(ClientTls::from_file(machines.path("own/cluster/ca.crt").as_path()).unwrap())
        .credential_file(machines.path("own/cluster/admin.credential"))
        .build()
        .unwrap();
    let results = Results::default();
    for worker in 0..WORKERS {
        runtime.spawn(work(client.clone(), worker, Arc::clone(&results)));
    }
    let first_grant_after = |since: Instant| {
        eventually("a new result", SOON, || {
            results.lock().iter().map(|it| it.1).filter(|ran| *ran > since).min()
        })
    };
    first_grant_after(Instant::now());

    let failover = blocks(&page, "## Fail over")[0].replace("--yes", "--yes --hold 0s");
    let until_recover: String = failover.split_inclusive('\n').take(4).collect();
    let refused = machines.run(&format!("set +e\n{until_recover}test $? = 2"));
    assert!(refused.contains("the old cluster is still serving"), "{refused}");
    at_second_site("ssh 10.0.0.4 systemctl start tenure");
    await_members(&machines, 4, 4);

    // After the restart, so that the printed loss does not include its backlog.
    while results.lock().len() < 500 {
        first_grant_after(Instant::now());
    }
    let replicated = results.lock().len();
    let index = (1..=3).map(|id| status(&machines, id)["last_index"].as_u64()).max().unwrap();
    eventually("the standby has those results", SOON, || {
        (status(&machines, 4)["applied_index"].as_u64() >= index).then_some(())
    });
    assert_eq!(status(&machines, 4)["role"], "learner");

    // Without its settings, a node's service does not start it again.
    machines.run("rm ../10.0.0.[123]/node-*/tenure.toml");
    for id in 1..=3 {
        kill_process(machines.pid(id), Signal::KILL).unwrap();
    }
    let disaster = Instant::now();
    at_second_site(&failover);
    let recovered = Instant::now();
    let outage = first_grant_after(recovered) - disaster;
    let before: Vec<_> = results.lock().iter().filter(|it| it.1 < disaster).cloned().collect();
    let kept = stored(&machines, 4);
    assert!(before[..replicated].iter().all(|it| kept.contains(&it.0)));
    let lost: Vec<_> = before.iter().filter(|it| !kept.contains(&it.0)).map(|it| it.2).collect();
    eprintln!(
        "lost {} of {} results in {:?}, from the last {:?}; first grant after {outage:?} without the hold",
        lost.len(),
        before.len(),
        disaster - before[0].1,
        lost.first().map_or(Duration::ZERO, |first| disaster - *first),
    );

    let back = blocks(&page, "## Move back");
    let addresses = format!("127.0.0.1:$(({0} + n)),127.0.0.1:$(({0} + 100 + n))", ports.base);
    machines.run(&back[0].replace("10.0.0.$n:7601,10.0.0.$n:7701", &addresses));
    (1..=3).for_each(|machine| await_members(&machines, machine, 4));
    machines.run(&format!("{}{}", access(), back[1]));
    await_members(&machines, 1, 3);
    first_grant_after(Instant::now());
    assert!(stored(&machines, 1).is_superset(&kept));
}
