//! The kinds of gray faults and their load, for real processes and for the simulator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use tenure_checkers::service::Call;
use tenure_client::{
    Answer, Client, Command, Complete, Leased, Name, Payload, defaults, new_acquire,
};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};

/// How long a fault lasts: a default lease does not survive it without heartbeats.
pub const FAULT: Duration = Duration::from_millis(defaults::LEASE_MS + 2000);
/// How long the member is dead afterwards, for comparison.
pub const DEAD: Duration = Duration::from_secs(5);
/// Time limit for the member to be back after the fault.
pub const RECOVERY: Duration = Duration::from_secs(60);
/// Time between two actions.
const INTERVAL: Duration = Duration::from_millis(40);
const SCOPE: &str = "gray";

/// A fault that leaves a member alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum GrayFault {
    /// The node's syncs are slow.
    SlowDisk,
    /// The node's disk has less free space than the node's minimum.
    FullDisk,
    /// The node's links have less bandwidth than the load needs.
    ThinLink,
    /// The node's links lose packets.
    LossyLink,
    /// The node's connections are reset soon after they are made.
    ResettingLink,
    /// The node gets little processor time.
    StarvedCpu,
}

/// Each client holds a default lease, and they run actions in turn at a fixed rate, until the sender
/// of `stop` is dropped. Returns all calls, and why leases were lost.
///
/// # Panics
/// If the cluster grants no lease at the start.
pub async fn load(
    clients: Vec<Client>,
    fault: GrayFault,
    origin: Instant,
    mut stop: oneshot::Receiver<()>,
) -> (Vec<Call>, Vec<String>) {
    let mut leases = Vec::new();
    for (number, client) in clients.iter().enumerate() {
        let leased = client.lease_for(SCOPE, format!("held-{number}")).acquire().await;
        let Ok(Leased::Held(lease)) = leased else { panic!("no lease at the start: {leased:?}") };
        leases.push(lease);
    }
    // 100 kB a second for a thin link.
    let bytes = if fault == GrayFault::ThinLink { 4000 } else { 100 };
    let payload = Arc::new(Payload::new(None, vec![7; bytes], BTreeMap::new()).unwrap());
    let (mut actions, mut ticks) = (JoinSet::new(), interval(INTERVAL));
    for (key, client) in clients.iter().cycle().enumerate() {
        tokio::select! {
            biased;
            _ = &mut stop => break,
            _ = ticks.tick() => actions.spawn(action(client.clone(), key, payload.clone(), origin)),
        };
    }
    let mut lost = Vec::new();
    for lease in leases {
        lost.extend(match lease.why_lost() {
            Some(why) => Some(why.to_string()),
            None => lease.complete(None).await.err().map(|error| error.to_string()),
        });
    }
    (actions.join_all().await.concat(), lost)
}

/// Acquires a new record and completes it.
async fn action(client: Client, key: usize, payload: Arc<Payload>, origin: Instant) -> Vec<Call> {
    let call =
        |began: Instant, is_ok: bool| Call::new(began - origin, is_ok.then(|| began.elapsed()));
    let (name, began) = (Name::new(SCOPE, &key.to_string()).unwrap(), Instant::now());
    let acquired =
        client.command(Command::Acquire(new_acquire(name.clone())), Duration::ZERO).await;
    let Ok(Answer::Acquired { token, .. }) = acquired.map(|decided| decided.answer) else {
        return vec![call(began, false)];
    };
    let (acquire, began) = (call(began, true), Instant::now());
    let complete =
        Complete { name, token, ttl_ms: None, payload: Some(payload), not_after_ms: None };
    let completed = client.command(Command::Complete(complete), Duration::ZERO).await;
    let is_ok = completed.is_ok_and(|decided| !matches!(decided.answer, Answer::LeaseLost(_)));
    vec![acquire, call(began, is_ok)]
}
