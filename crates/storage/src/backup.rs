//! Backups: the whole state of a cluster in one file, independent of the disks of its nodes.
//!
//! A node writes a backup from a snapshot, while apply goes on ([`StateStore::save_backup`](crate::StateStore::save_backup)). So a
//! backup is the state at one log position. [`Reader`] reads and checks it, and [`restore()`] makes
//! the data directory of a new cluster from it. All of them need memory for a few records only.
//!
//! # Format
//!
//! ```text
//! magic      8 bytes, "tenurebk"
//! format     1 byte: 1, or 2 for a stale backup
//! blocks     each: length (u32), CRC-32C (u32), and `length` bytes, compressed by zstd
//! end        a block of length 0
//! digest     32 bytes: SHA-256 of everything before it
//! ```
//!
//! The two formats have the same layout. A build that could not say that a backup is stale refuses it.
//!
//! Numbers are little-endian. Decompressed, each block but the last has 1 MiB. Put together, the
//! blocks are a sequence of chunks, each after its length (u32):
//!
//! ```text
//! header     sealed: cluster, incarnation, log position, members
//! state      the logical snapshot: tenure_state_machine::snapshot
//! calendar   from cluster version 8 on: the bytes of LogStore::calendar
//! ```
//!
//! The first chunk of the logical snapshot is the state without its records: clock, last token,
//! cluster version, and whatever else is replicated. It has a format version of its own.
//!
//! # Invariants
//!
//! - A backup is the state at one log position. Its logical snapshot has the same bytes, and
//!   so the same hash, as that of every node at this position.
//! - Any changed, missing or additional byte is an error. The error names an offset in the
//!   file: the damage is at or after the beginning of this block.
//! - No length in a file makes a reader take more than some MiB of memory.
//! - This build reads all backups since format 1. It refuses a newer format, or the backup
//!   of a cluster whose version it does not know, before it reads any record.

use std::io;

use serde::{Deserialize, Serialize};
use tenure_state_machine::codec::DecodeError;
use tenure_state_machine::snapshot::RestoreError;
use tenure_state_machine::{ClusterVersion, Incarnation, Versions};

use crate::encoded::LogId;

mod blocks;
mod read;
mod restore;
mod save;

pub use read::{Reader, Summary};
pub use restore::{Begin, BeginError, Begun, Target, restore};
pub(crate) use save::members;

/// The seal of the header.
const VERSION: u8 = 1;
/// Backups of this cluster version and later ones end with a calendar.
const CALENDAR_SINCE: ClusterVersion = ClusterVersion(8);

/// What a backup says of its cluster, for people. Only the cluster id and the generation of the
/// incarnation are used by a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The cluster's id.
    pub cluster_id: String,
    /// The cluster's incarnation. None if it had none yet.
    pub incarnation: Option<Incarnation>,
    /// The node that wrote the backup.
    pub node_id: u64,
    /// The last log entry that is in the state.
    pub log_id: LogId,
    /// The members of the cluster, sorted by id.
    pub members: Vec<MemberSaved>,
}

/// A member of the cluster when the backup was written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberSaved {
    /// The member's id.
    pub id: u64,
    /// The member's HTTP address, as host:port.
    pub http: String,
    /// The member's RPC address, as host:port.
    pub rpc: String,
    /// Whether the member had a vote.
    pub votes: bool,
}

/// Why a file could not be read as a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is something else.
    #[error("not a Tenure backup: unexpected file header at byte 0")]
    Foreign,
    /// A newer build wrote it.
    #[error("byte 8: the backup has format {found}, this build reads {known}: use a newer build")]
    Format {
        /// The format of the file.
        found: u8,
        /// The newest format that this build reads.
        known: u8,
    },
    /// This build does not know the version of the cluster.
    #[error(
        "the backup is from cluster version {found}, this build supports {known}: use a newer \
         build",
        known = Versions::CLUSTER
    )]
    Version {
        /// The cluster's version.
        found: ClusterVersion,
    },
    /// The file ends too early.
    #[error("the backup is truncated: it ends at byte {offset}")]
    Cut {
        /// The length of the file.
        offset: u64,
    },
    /// Bytes of the file have changed.
    #[error("the backup is damaged at or after byte {offset}: {reason}")]
    Damaged {
        /// Where the damaged part begins.
        offset: u64,
        /// What is wrong with it.
        reason: String,
    },
    /// The file cannot be read.
    #[error("the backup cannot be read")]
    Read(#[source] io::Error),
}

impl BackupError {
    fn damaged(offset: u64, reason: impl ToString) -> Self {
        Self::Damaged { offset, reason: reason.to_string() }
    }

    /// A chunk of the logical snapshot could not be read.
    fn state(offset: u64, error: &RestoreError) -> Self {
        if let RestoreError::Version(found) = error {
            return Self::Version { found: *found };
        }
        Self::damaged(offset, error)
    }

    fn header(offset: u64, error: &DecodeError) -> Self {
        Self::damaged(offset, format!("the header: {error}"))
    }
}
