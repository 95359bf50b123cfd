//! What happened lately: in the cluster, second by second, and to one record.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A node keeps this many samples, one for each second.
pub const SAMPLES: usize = 15 * 60;

/// The body of `GET /v1/cluster/history`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The time of the answering node, as in [`Sample::unix_ms`].
    pub unix_ms: u64,
    /// The members that have answered this node in the last seconds, by id.
    pub members: BTreeMap<u64, Vitals>,
    /// The samples, oldest first.
    pub samples: Vec<Sample>,
}

/// One second of all members that the answering node has reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The sample's end, in milliseconds since 1970. The node counts on from its wall clock at its
    /// start.
    pub unix_ms: u64,
    /// The sample's length in milliseconds. More than a second if the node stood still.
    pub length_ms: u64,
    /// The leader, if the node has heard one.
    pub leader: Option<u64>,
    /// The node's term. It rises with each election.
    pub term: u64,
    /// The answered requests. A class without any is left out.
    pub outcomes: BTreeMap<OutcomeClass, Answers>,
    /// Requests that took longer than `slow_ms`.
    pub slow: u64,
    /// Requests that wait for a record at the leader.
    pub waiters: u64,
    /// Records that are due for purging at the leader.
    pub purge_backlog: u64,
}

/// The answers of one class in a sample. Latencies are without waits for a record, and up to a
/// quarter too high.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answers {
    /// How many there were.
    pub count: u64,
    /// The responses' median latency, in microseconds.
    pub p50_us: u64,
    /// The 99th percentile, in microseconds.
    pub p99_us: u64,
}

/// Outcomes that an operator looks at together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutcomeClass {
    /// A free record was acquired.
    Acquired,
    /// A result was stored.
    Completed,
    /// A duplicate got the result.
    Replay,
    /// A duplicate came while the action ran.
    InProgress,
    /// An expired lease was taken over.
    Stolen,
    /// A token was refused.
    LeaseLost,
    /// The cluster could not decide: no leader, overload, a full disk, an unknown outcome.
    Unavailable,
    /// Heartbeats, releases, reads, and all other requests.
    Other,
}

impl OutcomeClass {
    /// All classes, in the order of their declaration.
    pub const ALL: [Self; 8] = [
        Self::Acquired,
        Self::Completed,
        Self::Replay,
        Self::InProgress,
        Self::Stolen,
        Self::LeaseLost,
        Self::Unavailable,
        Self::Other,
    ];

    /// The class's name in JSON and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Acquired => "acquired",
            Self::Completed => "completed",
            Self::Replay => "replay",
            Self::InProgress => "in_progress",
            Self::Stolen => "stolen",
            Self::LeaseLost => "lease_lost",
            Self::Unavailable => "unavailable",
            Self::Other => "other",
        }
    }
}

/// What a member says of itself. THE WIRE FORMAT: it also stands in frames between nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// The last log index that it has applied.
    pub applied_index: u64,
    /// Requests that wait there for a record.
    pub waiters: u64,
    /// Records that are due for purging, counted to 100 000. Only a leader counts them.
    pub purge_backlog: u64,
    /// The size of the commands in its log, to within a few MiB.
    pub log_bytes: u64,
    /// The size of its newest snapshot.
    pub snapshot_bytes: u64,
    /// Free space on its disk. None if that is not known.
    pub disk_free_bytes: Option<u64>,
    /// The end of its certificate or its CA, whichever is first, in seconds since 1970.
    pub tls_not_after_s: Option<i64>,
}

/// A command in the log, without its attempt and its payload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LoggedCommand {
    /// The log index of its entry.
    pub index: u64,
    /// The stamp of its entry, in milliseconds of cluster time.
    pub stamp_ms: u64,
    /// The command's name, as in the metrics.
    pub command: &'static str,
    /// The holder of an acquire.
    pub holder: Option<String>,
    /// The token of a holder's command, or the one that an acquire was granted.
    pub token: Option<u64>,
}
