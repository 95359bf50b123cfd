//! Workers that run actions once, through the client crate.
//!
//! - **One action.** No two actions of one key hold its lease at the same time, by what each of them
//!   sees.
//! - **One result.** All callers of a key get the result of the same action.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tenure_client::{Client, LeaseHandle};
use tokio::time::sleep;

use crate::clock::ClientClock;
use crate::links::{Links, address};
use crate::wan::{region, region_name};

/// The scope of these keys. The other workers use another scope.
const SCOPE: &str = "once";
/// Calls for each key.
const CALLS: u64 = 5;
/// An action stops when this fraction of its lease is left. The clocks of nodes are up to 9 % off.
const MARGIN_PART: u32 = 8;
/// Timeout of a call, not counting its wait.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Runs actions and counts their results. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Holders(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    calls: AtomicU64,
    ran: AtomicU64,
    replayed: AtomicU64,
    /// The leases of actions that have started, by key.
    leases: Mutex<BTreeMap<String, Vec<LeaseHandle>>>,
    results: Mutex<BTreeMap<String, u64>>,
    wrong: Mutex<Vec<String>>,
}

impl Holders {
    /// Calls until `stops` returns true.
    pub(crate) async fn run(
        self,
        links: Links,
        nodes: Vec<u64>,
        seed: u64,
        stops: impl Fn() -> bool,
    ) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut client = Client::builder();
        if links.wan.is_some() {
            client = client.region(region_name(region(seed)));
        }
        let client = client
            .endpoints(nodes.into_iter().map(address))
            .timeout(TIMEOUT)
            .clock(Arc::new(ClientClock::default()))
            .dialler(Arc::new(links))
            .build()
            .expect("there are nodes");
        while !stops() {
            let key = format!("key-{}", self.0.calls.fetch_add(1, Ordering::Relaxed) / CALLS);
            let lease = Duration::from_millis(rng.random_range(100..2000));
            let works = Duration::from_millis(rng.random_range(1..1500));
            let fails = rng.random_range(0..5) == 0;
            let call = client.once(SCOPE, &key).lease(lease).margin(lease / MARGIN_PART);
            let call = call.wait(Duration::from_millis(500));
            let done = call.run(|lease| self.clone().run_action(lease, works, fails)).await;
            if let Ok(done) = done {
                let counter = if done.is_ran() { &self.0.ran } else { &self.0.replayed };
                counter.fetch_add(1, Ordering::Relaxed);
                self.result(&key, done.into_inner());
            }
            sleep(Duration::from_millis(rng.random_range(1..60))).await;
        }
    }

    /// The action. Its result is its token.
    async fn run_action(
        self,
        lease: LeaseHandle,
        works: Duration,
        fails: bool,
    ) -> Result<u64, String> {
        let (key, token) = (lease.name().key().to_owned(), lease.token().get());
        {
            let mut leases = self.0.leases.lock();
            let begun = leases.entry(key.clone()).or_default();
            begun.retain(|other| !other.is_lost());
            if let Some(other) = begun.first().filter(|_| !lease.is_lost()) {
                let other = other.token();
                self.wrong(format!("one action: {other} and {token} hold {key} at the same time"));
            }
            begun.push(lease);
        }
        sleep(works).await;
        if fails { Err("it fails".to_owned()) } else { Ok(token) }
    }

    fn result(&self, key: &str, token: u64) {
        let first = *self.0.results.lock().entry(key.to_owned()).or_insert(token);
        if first != token {
            self.wrong(format!("one result: {key} has the results of {first} and {token}"));
        }
    }

    fn wrong(&self, what: String) {
        self.0.wrong.lock().push(what);
    }

    /// Violations of *one action* and *one result*.
    pub(crate) fn found(&self) -> Vec<String> {
        self.0.wrong.lock().clone()
    }

    /// How many calls ran their action, and how many got the result of another call.
    pub(crate) fn seen(&self) -> [(&'static str, u64); 2] {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        [("actions of the client", count(&self.0.ran)), ("its replays", count(&self.0.replayed))]
    }
}
