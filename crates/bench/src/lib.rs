//! Measures a cluster: throughput, latency, and the cost of each operation.
//!
//! **This crate is internal to Tenure.** Its interface promises nothing, and can change in any release.
//! Applications use `tenure-client`, `tenure-idempotency` or `tenure-testing`.
//!
//! The load is a *closed loop*. Each concurrent client sends a request, waits for the answer, and
//! sends the next one, until the time window closes. So when the cluster gets slower, the load gets
//! smaller. With `--rate` it is an *open loop*, whose requests are due at fixed times.
//! The loop works with any store that implements [`System`]: Tenure over its native
//! protocol, over HTTP or in batches, and in the workspace `compare/` also etcd, Redis and
//! others.
//!
//! # What is measured
//!
//! - *Latency* begins before the request is encoded, and ends when the answer is decoded. A call
//!   belongs to the window in which it began, and a window waits for its last calls. So a stall at
//!   the end of a window is in its latencies. There is a warm-up before the first window.
//! - *Operations*: each acquire, each complete and each extend is one. A batch counts as many
//!   operations as it has commands. They all have the latency of the batch.
//! - *`--client once`*: a cycle is one call of `once()`, and counts as two operations. A heartbeat
//!   operation is a guard that keeps its lease of 30 s for 10 s. So 1000 operations a second are 10
//!   000 guards. If each operation takes 50 us of the client's CPU, they take 5 % of a core. Their
//!   latency means nothing.
//! - *CPU* is user and system time from `/proc/PID/stat`, for this process and for the servers with
//!   all their children. It includes kernel time for sockets and files. Its resolution is 10 ms.
//! - *Bytes and flushes* are those of the whole disk that holds the data directory, from its `stat`
//!   in `/sys`. They are null on file systems without a disk of their own.
//! - *Noise* is CPU time of all other processes: `noise_cores` of 0.3 means that they kept 30 % of
//!   a core busy.
//!
//! # How to read the results
//!
//! On one machine, client and servers share the cores. If the cores are busy, throughput is about
//! the number of cores / (server CPU + client CPU of an operation). If they are not, flushes limit
//! it. A follower's CPU counts as much as the leader's.
//!
//! Absolute figures change by a factor of two with the disk, and with the neighbours of a virtual
//! machine. So compare only ratios from one session, and medians over interleaved rounds. Look at
//! `noise_cores` first. Ignore differences below 5 %.
//!
//! # The steady state
//!
//! Records live for a day, so a run never pays for their purge. With `--ttl`, the window opens when
//! they expire as fast as they come. The workload [`Steady`] adds a filled store, realistic records
//! and duplicates of any age.
//!
//! # Disturbances
//!
//! With `--during`, a quiet window comes first, and then one with a disturbance. The results have
//! the p99 of both, and their ratio. All other figures are those of the disturbed window.
//!
//! - `snapshot`: the nodes take snapshots, one after the other, without a pause.
//! - `purge`: the nodes purge the records of `--fill`. All of these expire when the disturbed
//!   window opens. It closes when they are deleted.
//! - `restart`: one follower after the other is killed and started again. The next one follows when
//!   all nodes are ready.
//! - `join`: new nodes join. They are sent a snapshot if the start of the log has been deleted,
//!   which is so after a million records.
//!
//! The servers' CPU is not known while nodes restart or join. `--waiters` adds acquires that wait
//! for one other record, in all windows.
//!
//! # Comparison with other stores
//!
//! `scripts/bench` installs etcd, ZooKeeper, NATS, Redis and PostgreSQL, and measures them and
//! Tenure in turn. All of them sync to disk before each answer. Some differences remain:
//!
//! - Redis and PostgreSQL are one process without replication.
//! - Only Redis expires records by itself. In the others, the load deletes them.
//! - Reads are not strictly linearizable in ZooKeeper (`sync`, then read) and in NATS (the stream
//!   leader answers without asking a majority).
//! - NATS sometimes refuses an update without contention (`10164`). A complete is then sent again,
//!   and an extend counts as an error.
//!
//! # Micro-benchmarks
//!
//! They are in the crates that they measure. The profile `dist` is that of shipped builds. Each
//! command takes `--bench NAME`, and criterion's options after `--`:
//!
//! ```text
//! cargo bench --profile dist -p tenure-state-machine   # apply, codec
//! cargo bench --profile dist -p tenure-storage         # log append, state apply, records
//! ```
//!
//! # Results
//!
//! They are in `docs/reference/performance.md`.
//!
//! # Caveats
//!
//! - A closed loop does not show an overload, where new requests keep coming.
//! - Loopback has no latency, and three nodes on one disk share its flushes.
//! - CPU time has a resolution of 10 ms. Use windows of a second or more.
//! - All clients share the few threads of one process. At `--concurrency 1`, latency includes the
//!   time to wake a thread.

mod batch;
mod bench;
mod device;
pub mod disturb;
mod fill;
pub mod http;
mod load;
mod meters;
mod native;
mod once;
mod orders;
mod payloads;
mod procfs;
mod progress;
mod results;
mod steady;
mod system;
mod tally;
mod waiters;

pub use batch::Batch;
pub use bench::{Bench, Settings, Via, Window};
pub use device::Device;
pub use fill::{fill, fill_orders};
pub use http::{Http, HttpNode};
pub use load::{CLIENTS_MAX, Load, Running, Workload};
pub use meters::{Costs, Meters, Reading};
pub use native::Native;
pub use payloads::{Payloads, random_bytes};
pub use results::{Disturbed, Filled, Results};
pub use steady::Steady;
pub use system::{Acquired, Expiring, LEASE_MS, SCOPE, System, TTL_MS, fresh_key};
pub use tally::{Tally, rounded};
pub use waiters::Waiters;

#[cfg(test)]
use tenure_seed as _;
