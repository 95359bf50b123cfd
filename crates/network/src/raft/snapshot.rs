//! The transfer of a snapshot's files. Chunks are pipelined, and after a broken connection the transfer
//! resumes where it was.

pub(crate) mod receive;
pub(super) mod send;

use std::time::Duration;

/// Both sides give up a transfer that has made no progress for this long.
const STALLED: Duration = Duration::from_secs(60);
