//! Background work: keeps the log short, watches the disk and the leader, and writes backups and
//! the audit.

pub(crate) mod audit;
pub(crate) mod backups;
pub(crate) mod joint;
pub(crate) mod leaderless;
pub(crate) mod log_size;
pub(crate) mod moved;
pub(crate) mod peers;
pub(crate) mod silent;
pub(crate) mod slow_disk;
