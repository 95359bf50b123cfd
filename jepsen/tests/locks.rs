//! Callers contend for a mutex and a semaphore while leaders are killed and paused. Half of them hang
//! up at a random moment, and withdraw their attempts as a client does.
//!
//! Leases outlast the run. So two holders of one slot are always wrong, and a grant that nobody
//! resolves leaves the lock idle while the others wait.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tenure_jepsen::cluster::{Cluster, READY_WITHIN};
use tenure_jepsen::http::{self, Connection};
use tenure_jepsen::{eventually, seed};

const CALLERS: u64 = 6;
const LEASE_MS: u64 = 3_600_000;
/// An acquire that may be given up cannot arrive later than this.
const ARRIVES_WITHIN_MS: u64 = 1500;
/// About the time of a few turns, so that some callers hang up during their grant.
const HANGS_UP_WITHIN_US: u64 = 40_000;
/// Turns and hang-ups between two faults.
const BETWEEN: u64 = 40;
/// A paused node responds to nothing.
const PATIENCE: Duration = Duration::from_secs(2);

#[derive(Default)]
struct Run {
    nodes: Vec<String>,
    limit: u64,
    /// The latest cluster time in any response.
    now_ms: AtomicU64,
    /// The last token of each slot, and whether its holder is inside.
    slots: Mutex<BTreeMap<u64, (u64, bool)>>,
    turns: AtomicU64,
    hang_ups: AtomicU64,
    is_over: AtomicBool,
}

/// The body of a withdrawal, and the cluster time at which it is repeated.
type Repeat = (Value, u64);

impl Run {
    /// Sends a request to a random node.
    fn post(&self, route: &str, body: &Value) -> Option<Connection> {
        let mut connection = Connection::open(self.nodes.choose(&mut rand::rng())?).ok()?;
        let request =
            http::request("POST", &format!("/v1/{route}"), &[], body.to_string().as_bytes());
        connection.send(&request).ok()?;
        Some(connection)
    }

    /// None unless the leader has decided the request.
    fn read(&self, mut connection: Connection) -> Option<Value> {
        connection.stream().set_read_timeout(Some(PATIENCE)).ok()?;
        let response = connection.answer().ok()?.json()?;
        self.now_ms.fetch_max(response["at"]["now_ms"].as_u64()?, Relaxed);
        Some(response)
    }

    fn decide(&self, route: &str, body: &Value) -> Value {
        eventually(route, READY_WITHIN, || self.read(self.post(route, body)?))
    }

    /// A mutex takes the plain route, as in the clients.
    fn acquire(&self, attempt: &str) -> Option<Connection> {
        let mut body = json!({"scope": "locks", "key": "k", "attempt": attempt, "wait_ms": 500,
            "lease_ms": LEASE_MS, "not_after_ms": self.not_after_ms()});
        if self.limit > 1 {
            body["limit"] = json!(self.limit);
        }
        self.post(if self.limit > 1 { "acquire_slot" } else { "acquire" }, &body)
    }

    fn not_after_ms(&self) -> u64 {
        self.now_ms.load(Relaxed) + ARRIVES_WITHIN_MS
    }

    fn take_turn(&self, grant: &Value) {
        let (slot, token) = (grant["slot"].as_u64().unwrap_or(0), grant["token"].as_u64().unwrap());
        assert!(slot < self.limit, "{grant}");
        let before = self.slots.lock().unwrap().insert(slot, (token, true));
        assert!(before.is_none_or(|(last, is_inside)| last < token && !is_inside), "{grant}");
        let key = grant.get("key").cloned().unwrap_or(json!("k"));
        let mut body = json!({"scope": "locks", "key": key, "token": token, "lease_ms": LEASE_MS});
        let extended = self.decide("extend", &body);
        assert_eq!(extended["outcome"], "extended", "a lease in use was ended: {extended}");
        self.slots.lock().unwrap().insert(slot, (token, false));
        body.as_object_mut().unwrap().remove("lease_ms");
        self.decide("release", &body);
        self.turns.fetch_add(1, Relaxed);
    }

    fn call(&self, caller: u64, mut rng: StdRng, repeats: &Sender<Repeat>) {
        for number in (0_u64..).take_while(|_| !self.is_over.load(Relaxed)) {
            let attempt = format!("{caller}-{number}");
            let mut unanswered = caller % 2 == 1;
            if unanswered {
                let _connection = self.acquire(&attempt);
                std::thread::sleep(Duration::from_micros(rng.random_range(0..HANGS_UP_WITHIN_US)));
            } else {
                self.take_turn(&eventually("a turn", READY_WITHIN, || {
                    let response = self.read(self.acquire(&attempt)?);
                    unanswered |= response.is_none();
                    response.filter(|it| it["outcome"] == "acquired")
                }));
            }
            // Also after a turn: an earlier request of the attempt may still arrive.
            if unanswered {
                let body =
                    json!({"scope": "locks", "key": "k", "attempt": attempt, "limit": self.limit});
                self.decide("withdraw", &body);
                self.hang_ups.fetch_add(1, Relaxed);
                repeats.send((body, self.not_after_ms())).unwrap();
            }
        }
    }

    fn repeat(&self, (body, due_ms): &Repeat) {
        eventually("the withdrawal is repeated", READY_WITHIN, || {
            let is_due = self.now_ms.load(Relaxed) > *due_ms;
            self.read(self.post("withdraw", body)?).filter(|_| is_due)
        });
    }

    fn await_progress(&self) {
        let counts = || [&self.turns, &self.hang_ups].map(|count| count.load(Relaxed));
        let [turns, hang_ups] = counts().map(|count| count + BETWEEN);
        eventually("the lock changes hands, and callers hang up", READY_WITHIN, || {
            let now = counts();
            (now[0] >= turns && now[1] >= hang_ups).then_some(())
        });
    }
}

/// Ends the callers also when the test fails.
struct EndOnDrop<'a>(&'a Run);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Relaxed);
    }
}

fn contend(limit: u64) {
    let seed = seed("locks");
    let mut cluster = Cluster::for_seed(seed);
    let nodes = cluster.nodes().iter().map(|node| node.http.clone()).collect();
    let run = &Run { nodes, limit, ..Run::default() };
    std::thread::scope(|threads| {
        let _end = EndOnDrop(run);
        let (repeats, due) = channel();
        threads.spawn(move || due.iter().for_each(|repeat| run.repeat(&repeat)));
        for caller in 0..CALLERS * limit.min(2) {
            let (rng, repeats) = (StdRng::seed_from_u64(seed ^ caller), repeats.clone());
            threads.spawn(move || run.call(caller, rng, &repeats));
        }
        run.await_progress();
        let killed = cluster.leader();
        cluster.kill(killed);
        run.await_progress();
        cluster.restart(killed);
        cluster.wait_ready();
        let paused = cluster.leader();
        cluster.pause(paused);
        eventually("another node leads", READY_WITHIN, || {
            (cluster.leader() != paused).then_some(())
        });
        cluster.resume(paused);
        run.await_progress();
    });
    let leader = &cluster.node(cluster.leader()).http;
    let left = http::get(leader, "/v1/scopes/locks/keys").unwrap().body();
    let is_held = |it: &&Value| it["lease_until_ms"].as_u64() > left["at"]["now_ms"].as_u64();
    assert_eq!(left["records"].as_array().unwrap().iter().find(is_held), None);
    assert_eq!(run.slots.lock().unwrap().len() as u64, limit, "a slot was never used");
    cluster.assert_sound();
}

#[test]
fn a_mutex_has_one_holder_and_is_never_left_idle() {
    contend(1);
}

#[test]
fn a_semaphore_has_one_holder_per_slot_and_loses_no_slot() {
    contend(3);
}
