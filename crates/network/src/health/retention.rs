//! How much of its log a node keeps: one pure function, [`decide`].
//!
//! Every node keeps some log behind its snapshot. A leader keeps more for a member that is behind, while
//! that is cheaper than a snapshot and the disk has room.

const MIB: u64 = 1024 * 1024;
/// Most bytes of log after the last snapshot, and most that every node keeps behind it. openraft only
/// counts entries, and one entry can have a megabyte.
const SEGMENT_BYTES: u64 = 512 * MIB;
/// The maximum size of the log after the last snapshot, on a nearly full disk.
const SCARCE_BYTES: u64 = 32 * MIB;
/// A node that refuses writes for lack of space drops a log that is larger than this. An entry takes
/// twice its size while it is in RocksDB's write-ahead log, and no later write would replace it.
const FULL_BYTES: u64 = 8 * MIB;
/// The free space that such a node needs for the snapshot, which flushes the entries after the last.
const FLUSH_BYTES: u64 = 2 * SCARCE_BYTES;
/// However small the state is, the log is kept for this many snapshot intervals.
const SHORT_ABSENCE: u64 = 6;
/// A member that is catching up may need this many times the size of a snapshot. It would have to
/// receive that snapshot, and then all that is written meanwhile.
const CATCHING_UP: u64 = 4;

/// A member, as its leader knows it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Follower {
    /// The last entry that it has, or will have with the snapshot that it is being sent.
    pub(crate) index: u64,
    /// Whether the member is receiving entries or a snapshot.
    pub(crate) is_catching_up: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Facts {
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The last entry in Raft's snapshot.
    pub(crate) covered: u64,
    /// Entries between two snapshots.
    pub(crate) interval: u64,
    pub(crate) snapshot_bytes: u64,
    /// Free space beyond the minimum.
    pub(crate) spare_bytes: u64,
    /// Free space, including the minimum.
    pub(crate) free_bytes: u64,
    pub(crate) followers: Vec<Follower>,
    /// Whether a paused member must get a snapshot, because it has no room for the log.
    pub(crate) wants_snapshot: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) takes_snapshot: bool,
    pub(crate) purges_through: Option<u64>,
}

/// `bytes_after` is the size of the entries after an index.
pub(crate) fn decide(facts: &Facts, bytes_after: impl Fn(u64) -> u64) -> Decision {
    let Facts { first, last, covered, interval, snapshot_bytes, spare_bytes, .. } = *facts;
    let purged = first.saturating_sub(1);
    // The log may take a quarter of the available space. The rest is for the state, and for purged
    // entries that no compaction has removed yet.
    let room = match spare_bytes {
        0 => 0,
        _ => spare_bytes.saturating_add(bytes_after(purged)) / 4,
    };
    let segment = match spare_bytes {
        0 if facts.free_bytes >= FLUSH_BYTES => FULL_BYTES,
        _ => (room / 2).clamp(SCARCE_BYTES, SEGMENT_BYTES),
    };
    let by_count = covered.saturating_sub(interval);
    let is_heavy = bytes_after(by_count.max(purged)).saturating_sub(bytes_after(covered)) > segment;
    let waits_for = |follower: &&Follower| {
        let is_short =
            last.saturating_sub(follower.index) <= interval.saturating_mul(SHORT_ABSENCE);
        let worth = match (follower.is_catching_up, is_short) {
            (true, _) => snapshot_bytes.max(SEGMENT_BYTES).saturating_mul(CATCHING_UP),
            (false, _) if facts.wants_snapshot => return false,
            (false, true) => snapshot_bytes.max(SEGMENT_BYTES),
            // A snapshot of this size is sent in a moment.
            (false, false) if snapshot_bytes < SCARCE_BYTES => return false,
            (false, false) => snapshot_bytes,
        };
        follower.index >= purged && bytes_after(follower.index) <= worth.min(room.max(SCARCE_BYTES))
    };
    let needed = facts.followers.iter().filter(waits_for).map(|follower| follower.index);
    let through =
        needed.fold(if is_heavy || facts.wants_snapshot { covered } else { by_count }, u64::min);
    Decision {
        takes_snapshot: bytes_after(covered) > segment,
        purges_through: Some(through).filter(|through| *through > purged),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_kept_while_that_is_cheaper_than_a_snapshot_and_the_disk_has_room() {
        let (absent, receiving) = (false, true);
        // The log has the entries 101 to 5000, of a MiB each. Sizes are in MiB.
        #[rustfmt::skip]
        let table = [
            // follower       snapshot  spare     purged through
            (5000, receiving, 1000,     100_000,  4900),
            (4700, absent,    1,        100_000,  4700),
            (4699, absent,    1,        100_000,  4900),
            (4000, absent,    1000,     100_000,  4000),
            (3999, absent,    1000,     100_000,  4900),
            (1000, receiving, 1000,     100_000,  1000),
            (999,  receiving, 1000,     100_000,  4900),
            (1000, receiving, 1000,     2000,     4900),
            (99,   receiving, 9000,     100_000,  4900),
            (4900, receiving, 1000,     0,        4950),
        ];
        for (index, is_catching_up, snapshot, spare, through) in table {
            let facts = Facts {
                first: 101,
                last: 5000,
                covered: 4950,
                interval: 50,
                snapshot_bytes: snapshot * MIB,
                spare_bytes: spare * MIB,
                free_bytes: (spare + 256) * MIB,
                followers: vec![Follower { index, is_catching_up }],
                wants_snapshot: false,
            };
            let wanted = Decision { takes_snapshot: spare == 0, purges_through: Some(through) };
            assert_eq!(decide(&facts, |index| (5000 - index) * MIB), wanted, "{facts:?}");
        }
    }

    #[test]
    fn a_node_that_refuses_writes_drops_its_log() {
        // The log has the entries 1 to `last`, of a MiB each. The minimum is 256 MiB.
        #[rustfmt::skip]
        let table = [
            // case                  free  covered  last  follower  snapshot  purged through
            ("before its snapshot",  240,  0,       30,   None,     true,     None),
            ("after its snapshot",   240,  30,      30,   None,     false,    Some(30)),
            ("a follower is behind", 240,  30,      30,   Some(20), false,    Some(20)),
            ("nothing to gain",      240,  8,       16,   None,     false,    None),
            ("no room for a flush",  20,   0,       30,   None,     false,    None),
            ("above the minimum",    260,  30,      60,   None,     false,    None),
        ];
        for (case, free, covered, last, follower, takes_snapshot, purges_through) in table {
            let follower = follower.map(|index| Follower { index, is_catching_up: true });
            let facts = Facts {
                first: 1,
                last,
                covered,
                interval: 50_000,
                snapshot_bytes: MIB,
                spare_bytes: u64::saturating_sub(free, 256) * MIB,
                free_bytes: free * MIB,
                followers: follower.into_iter().collect(),
                wants_snapshot: false,
            };
            let wanted = Decision { takes_snapshot, purges_through };
            assert_eq!(decide(&facts, |index| (last - index) * MIB), wanted, "{case}");
        }
    }
}
