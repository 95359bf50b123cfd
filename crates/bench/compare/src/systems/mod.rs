//! The systems that are compared: how each one starts, and how it does the operations.
//!
//! | system | acquire | complete | extend |
//! |---|---|---|---|
//! | tenure | acquire | complete | extend |
//! | etcd | Txn: absent, then put, else get | Txn: revision, then put | the same |
//! | zookeeper | create | setData with version | the same |
//! | nats | KV create | KV update with revision | the same |
//! | redis-always | script: GET, INCR, SET PX | script: compare, SET PX | script: compare, PEXPIRE |
//! | redis-replicated | the same, then WAITAOF 1 1 | the same | the same |
//! | postgres | INSERT ON CONFLICT | UPDATE with token | the same |
//!
//! In `duplicates`, an acquire starts with a linearizable read if the system does that faster than
//! a failed acquire. In `steady`, Tenure and Redis expire records by themselves. The others are told
//! which keys to delete, so they need not find them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use tenure_bench::{Expiring, LEASE_MS, TTL_MS};

pub(crate) mod etcd;
pub(crate) mod nats;
pub(crate) mod postgres;
pub(crate) mod redis;
pub(crate) mod tenure;
pub(crate) mod zookeeper;

/// Timeout of a call, and of opening a connection.
pub(crate) const CALL_WITHIN: Duration = Duration::from_secs(30);

/// The ttl of all workloads but `steady`.
const TTL: Duration = Duration::from_millis(TTL_MS);

/// A running system. Dropping it stops it.
pub(crate) trait Peer: Sized {
    type Driver: Expiring;

    /// Most connections. The clients share them.
    const CONNECTIONS: usize;

    /// Starts the system on loopback, in an empty directory and with fsync on. When this returns,
    /// it answers requests.
    fn start(programs: &Programs, directory: &Path) -> impl Future<Output = anyhow::Result<Self>>;

    /// The processes whose CPU time is measured.
    fn pids(&self) -> Vec<u32>;

    /// Opens connections that complete records with `payload`. With `reads_first`, an acquire
    /// starts with a read.
    fn connect(
        &self,
        connections: usize,
        reads_first: bool,
        payload: &[u8],
    ) -> impl Future<Output = anyhow::Result<Vec<Arc<Self::Driver>>>>;
}

/// Paths of the systems' programs.
#[derive(Debug, Clone)]
pub(crate) struct Programs {
    pub(crate) tenure: PathBuf,
    /// The directory of `etcd` and `nats-server`.
    pub(crate) peers: PathBuf,
    /// Overrides the `etcd` in `peers`.
    pub(crate) etcd: Option<PathBuf>,
}

impl Programs {
    /// A program from the directory `peers`, or else from the search path.
    pub(crate) fn peer(&self, name: &str) -> anyhow::Result<PathBuf> {
        let own = self.peers.join(name);
        if own.exists() { Ok(own) } else { in_path(name) }
    }
}

/// A program in the search path.
pub(crate) fn in_path(name: &str) -> anyhow::Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut found = std::env::split_paths(&path).map(|directory| directory.join(name));
    let found = found.find(|program| program.is_file());
    found.ok_or_else(|| anyhow::anyhow!("{name} is not installed"))
}

/// Bytes before the payload in a COMPLETE record of the other stores.
const HEADER: usize = 17;

/// An IN_PROGRESS record as users of such a store would write it: the holder and the deadline.
pub(crate) fn in_progress(holder: u64) -> Vec<u8> {
    format!("P{holder:016x}{:016x}", deadline_ms(Duration::from_millis(LEASE_MS))).into_bytes()
}

/// A COMPLETE record: its deadline and the payload.
pub(crate) fn complete(payload: &[u8], ttl: Duration) -> Vec<u8> {
    let mut value = format!("C{:016x}", deadline_ms(ttl)).into_bytes();
    value.extend_from_slice(payload);
    value
}

/// The size of the payload in a stored record. Fails unless the record is COMPLETE.
pub(crate) fn replayed(value: &[u8]) -> anyhow::Result<usize> {
    match value.strip_prefix(b"C") {
        Some(rest) => Ok(rest.len().saturating_sub(HEADER - 1)),
        None => anyhow::bail!("a key of the load is IN_PROGRESS by another client"),
    }
}

#[expect(clippy::disallowed_methods, reason = "these stores have no time but their users' clocks")]
fn deadline_ms(from_now: Duration) -> u128 {
    let now = std::time::SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    (now + from_now).as_millis()
}
