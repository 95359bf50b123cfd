//! The free space of a file system. Few free inodes count as little space, because either fails a write.

use std::io;
use std::path::Path;

use super::options::PAUSE_BELOW;

/// With fewer free inodes than this, each counts as [`INODE_BYTES`] of space.
const FEW_INODES: u64 = 1024;
/// Less than a table, so that work which fits into the space also finds its inodes.
const INODE_BYTES: u64 = 1024 * 1024;

#[derive(Debug, Clone, Copy)]
pub(super) struct Free {
    bytes: u64,
    /// The free inodes, if they are scarcer than the bytes.
    pub(super) scarce_inodes: Option<u64>,
}

impl Free {
    pub(super) fn of(dir: &Path) -> io::Result<Self> {
        let stat = rustix::fs::statvfs(dir)?;
        // Some FUSE drivers, such as Ceph's, create inodes on demand, and report all of them as used.
        let total_inodes = if stat.f_favail == 0 && is_fuse(dir) { 0 } else { stat.f_files };
        Ok(Self::new(stat.f_bavail.saturating_mul(stat.f_frsize), stat.f_favail, total_inodes))
    }

    fn new(bytes: u64, inodes: u64, total_inodes: u64) -> Self {
        // A file system that does not count inodes reports none in use, such as 0 free of 0.
        let are_scarce = inodes < total_inodes.min(FEW_INODES) && inodes * INODE_BYTES < bytes;
        Self { bytes, scarce_inodes: are_scarce.then_some(inodes) }
    }

    /// The bytes that new files can take.
    pub(super) fn usable(self) -> u64 {
        self.scarce_inodes.map_or(self.bytes, |inodes| inodes * INODE_BYTES)
    }

    /// The bytes for which files and compactions are sized. Smaller files would take more inodes, so
    /// inodes count only once compactions must pause.
    pub(super) fn for_sizing(self) -> u64 {
        if self.usable() < PAUSE_BELOW { self.usable() } else { self.bytes }
    }
}

fn is_fuse(dir: &Path) -> bool {
    let fuse = 0x6573_5546;
    cfg!(target_os = "linux") && rustix::fs::statfs(dir).is_ok_and(|stat| stat.f_type == fuse)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const TIB: u64 = 1 << 40;

    #[test]
    fn few_inodes_count_as_little_space() {
        let free = [0, 63, 255, 1024].map(|inodes| Free::new(TIB, inodes, 65_536));
        assert_eq!(free.map(Free::usable), [0, 63 * MIB, 255 * MIB, TIB]);
        assert_eq!(free.map(Free::for_sizing), [0, 63 * MIB, TIB, TIB]);
        assert_eq!(Free::new(MIB, 255, 65_536).usable(), MIB);
    }

    #[test]
    fn a_file_system_that_counts_no_inodes_is_not_full() {
        for (inodes, total) in [(0, 0), (1000, 1000), (u64::MAX, 7)] {
            assert_eq!(Free::new(TIB, inodes, total).usable(), TIB);
        }
    }
}
