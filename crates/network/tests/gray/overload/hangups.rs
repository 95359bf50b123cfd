//! A complete that has arrived counts, although its caller has hung up. A queued acquire does not.

use futures_util::future::join_all;
use tenure_api::frame::{Ask, ClientFrame, Consistency, Reply, Request};
use tenure_api::{View, ViewState};
use tenure_network::Config;
use tenure_state_machine::{Answer, Command, Extend, Name};
use tenure_transport::wire;
use tokio::time::{sleep, timeout};

use super::{complete, fill_window, heartbeats, lease, with_syncs};
use crate::cluster::{Caller, Cluster, acquire, ms};
use crate::links::Link;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Shape {
    Single,
    Batch,
    /// A batch that also acquires a new record.
    Mixed,
    /// The last byte is missing.
    Truncated,
}

#[derive(Debug, Clone, Copy)]
struct Case {
    port: &'static str,
    node: u64,
    shape: Shape,
    result_bytes: usize,
    stays_ms: u64,
}

impl Case {
    fn all() -> Vec<Self> {
        let mut cases = Vec::new();
        for (port, node) in [("rpc", 1), ("rpc", 2), ("http", 1), ("http", 2)] {
            for shape in [Shape::Single, Shape::Batch, Shape::Mixed, Shape::Truncated] {
                for (result_bytes, stays_ms) in [(10, 0), (10, 20), (20_000, 0), (20_000, 20)] {
                    cases.push(Self { port, node, shape, result_bytes, stays_ms });
                }
            }
        }
        cases
    }

    /// Sends the request, and hangs up. Returns the name of the new record.
    async fn play(self, cluster: &Cluster, held: &Extend, budget_ms: u64) -> Name {
        let (new, result) = (acquire("test", 30_000), "x".repeat(self.result_bytes));
        let name = new.name.clone();
        let mut bytes = if self.port == "http" {
            self.http(held, &result, &name).into_bytes()
        } else {
            let command = complete(held.clone(), result.into_bytes());
            let ask = match self.shape {
                Shape::Single | Shape::Truncated => Ask::Command { command, wait_ms: 0 },
                Shape::Batch => Ask::Batch(vec![command]),
                Shape::Mixed => Ask::Batch(vec![Command::Acquire(new), command]),
            };
            let (mut bytes, request) =
                (Vec::new(), Request { id: 1, budget_ms, forwarded: false, ask });
            wire::push(&mut bytes, &ClientFrame::Request(request)).unwrap();
            bytes
        };
        bytes.truncate(bytes.len() - usize::from(self.shape == Shape::Truncated));
        // Behind the requests that fill the window.
        sleep(ms(50)).await;
        cluster.send_and_hang_up(self.port, self.node, &bytes, ms(self.stays_ms)).await;
        name
    }

    fn http(self, Extend { name, token, .. }: &Extend, result: &str, new: &Name) -> String {
        let [name, new] = [name, new].map(|it| format!(r#""scope":"test","key":"{}""#, it.key()));
        let complete = format!(r#"{{{name},"token":{token},"payload":{{"text":"{result}"}}}}"#);
        let batch = |first| format!(r#"{{"commands":[{first}{{"complete":{complete}}}]}}"#);
        let (path, body) = match self.shape {
            Shape::Single | Shape::Truncated => ("complete", complete),
            Shape::Batch => ("batch", batch(String::new())),
            Shape::Mixed => ("batch", batch(format!(r#"{{"acquire":{{{new}}}}},"#))),
        };
        let length = body.len();
        format!(
            "POST /v1/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}"
        )
    }
}

async fn get(cluster: &Cluster, name: &Name) -> Option<View> {
    let ask = Ask::Get { name: name.clone(), consistency: Consistency::Linearizable };
    let reply = cluster.caller(1).await.ask(ask).await;
    let Ok(Reply::Record { view, .. }) = reply else { panic!("{reply:?}") };
    view
}

/// Plays the cases while the leader's window is full, and checks which results are stored.
async fn check(cases: &[Case], budget_ms: u64, must_be_stored: fn(&Case) -> bool) {
    let cluster = with_syncs(300).await;
    let caller = cluster.caller(2).await;
    let leases = join_all(cases.iter().map(|_| lease(&caller, "test", 60_000))).await;
    let leases: Vec<_> = leases.into_iter().map(Result::unwrap).collect();
    let plays = cases.iter().zip(&leases).map(|(case, held)| case.play(&cluster, held, budget_ms));
    let ((), new) = tokio::join!(fill_window(&cluster), join_all(plays));
    sleep(cluster.config.request_timeout).await;
    let mut wrong = Vec::new();
    for ((case, held), new) in cases.iter().zip(&leases).zip(&new) {
        let state = get(&cluster, &held.name).await.unwrap().state;
        let is_stored = !matches!(state, ViewState::InProgress { .. });
        let has_lease = get(&cluster, new).await.is_some();
        if is_stored != must_be_stored(case) || has_lease {
            wrong.push(format!("{case:?}: stored {is_stored}, new lease {has_lease}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn a_whole_complete_is_stored_and_its_dead_caller_gets_no_lease() {
    check(&Case::all(), 10_000, |case| case.shape != Shape::Truncated).await;
}

#[tokio::test(start_paused = true)]
async fn a_complete_is_never_stored_after_its_deadline() {
    let native = Case::all().into_iter().filter(|case| case.port == "rpc");
    // Those that stay are refused before they hang up.
    let cases: Vec<_> = native.flat_map(|case| [case, Case { stays_ms: 150, ..case }]).collect();
    check(&cases, 100, |_| false).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_shuts_down_passes_its_queued_completes_on() {
    let mut cluster = with_syncs(100).await;
    cluster.lead(2).await;
    let caller = cluster.caller(2).await;
    let is_wanted = |case: &Case| case.node == 2 && case.shape != Shape::Truncated;
    let cases: Vec<_> = Case::all().into_iter().filter(is_wanted).collect();
    let leases = join_all(cases.iter().map(|_| lease(&caller, "test", 60_000))).await;
    let leases: Vec<_> = leases.into_iter().map(Result::unwrap).collect();
    // Heartbeats go first, so the completes are still queued when the node stops.
    let beats = heartbeats(&caller).await;
    tokio::spawn(async move { join_all((0..48).map(|_| caller.ask(beats.clone()))).await });
    let plays = cases.iter().zip(&leases).map(|(case, held)| case.play(&cluster, held, 10_000));
    join_all(plays).await;
    cluster.nodes.remove(&2).unwrap().shutdown().await;
    for (case, held) in cases.iter().zip(&leases) {
        let state = get(&cluster, &held.name).await.unwrap().state;
        assert!(matches!(state, ViewState::Complete { .. }), "{case:?}");
    }
}

/// Callers of node 2 leave after 20 ms: by a cancellation alone and in a batch, and by closing an HTTP
/// connection. Returns the records that they have asked for.
async fn acquire_and_leave(cluster: &Cluster, caller: &Caller) -> [Name; 3] {
    let [single, batched, posted] = [(); 3].map(|()| acquire("test", 30_000));
    let names = [&single, &batched, &posted].map(|it| it.name.clone());
    let body = format!(r#"{{"scope":"test","key":"{}"}}"#, posted.name.key());
    let length = body.len();
    let request = format!(
        "POST /v1/acquire HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let (single, batched, ()) = tokio::join!(
        timeout(ms(20), caller.command(Command::Acquire(single))),
        timeout(ms(20), caller.ask(Ask::Batch(vec![Command::Acquire(batched)]))),
        cluster.send_and_hang_up("http", 2, request.as_bytes(), ms(20)),
    );
    assert!(single.is_err() && batched.is_err(), "{single:?} {batched:?}");
    names
}

async fn assert_no_lease(cluster: &Cluster, names: [Name; 3]) {
    sleep(cluster.config.request_timeout * 2).await;
    let leases = join_all(names.iter().map(async |name| get(cluster, name).await.is_some())).await;
    assert_eq!(leases, [false; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_drops_a_cancelled_acquire_that_waits_for_a_connection_but_no_complete() {
    let cluster = Cluster::with(Config::default()).await;
    let held = lease(&cluster.caller(1).await, "test", 60_000).await.unwrap();
    let caller = cluster.caller(2).await;
    cluster.set_cut(1, 2, true);
    let completed = timeout(ms(20), caller.command(complete(held.clone(), Vec::new())));
    let (names, completed) = tokio::join!(acquire_and_leave(&cluster, &caller), completed);
    completed.unwrap_err();
    // The cancellations reach the follower first.
    sleep(ms(10)).await;
    cluster.set_cut(1, 2, false);
    assert_no_lease(&cluster, names).await;
    let state = get(&cluster, &held.name).await.unwrap().state;
    assert!(matches!(state, ViewState::Complete { .. }), "{state:?}");
}

#[tokio::test(start_paused = true)]
async fn a_follower_drops_a_cancelled_acquire_that_waits_for_its_link() {
    let cluster = Cluster::with(Config::default()).await;
    let caller = cluster.caller(2).await;
    let held = lease(&caller, "test", 60_000).await.unwrap();
    cluster.set_link(2, Link { bytes_per_second: Some(100_000), ..Link::default() });
    // Small results fill the socket, and a part of the connection's buffer.
    let result = complete(held, vec![7; 1500]);
    let results = join_all((0..60).map(|_| caller.command(result.clone())));
    let behind = async {
        sleep(ms(10)).await;
        acquire_and_leave(&cluster, &caller).await
    };
    let (results, names) = tokio::join!(results, behind);
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert_no_lease(&cluster, names).await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_drops_a_queued_acquire_whose_caller_has_left_a_follower() {
    let cluster = with_syncs(300).await;
    let caller = cluster.caller(2).await;
    let behind = async {
        sleep(ms(50)).await;
        acquire_and_leave(&cluster, &caller).await
    };
    let ((), names) = tokio::join!(fill_window(&cluster), behind);
    assert_no_lease(&cluster, names).await;
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_does_not_end_a_lease_that_a_retry_resumes() {
    let cluster = with_syncs(300).await;
    let (caller, new) = (cluster.caller(2).await, acquire("test", 30_000));
    let first = timeout(ms(100), caller.command(Command::Acquire(new.clone())));
    first.await.unwrap_err();
    let answer = caller.command(Command::Acquire(new.clone())).await.unwrap();
    let Answer::Acquired { token, .. } = answer else { panic!("{answer:?}") };
    sleep(cluster.config.request_timeout * 2).await;
    assert_eq!(get(&cluster, &new.name).await.map(|view| view.token), Some(token));
}
