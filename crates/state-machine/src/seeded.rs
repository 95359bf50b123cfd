//! Bugs on purpose, to check that the tests find them.
//!
//! They exist only in builds with the feature `seeded-bugs`. There, the environment of a process
//! selects one: `TENURE_SEEDED_BUG=stamp-not-clamped`. Each is a typical mistake for such a store.
//! [`seeded`] is called where the mistake would be. In every other build it is the constant `false`.
//! Patch files would keep the bugs out of the source, but each would need a build of its own.

/// A bug. The numbers are those in `docs/internals/seeded-bugs.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SeededBug {
    /// 1: a get is answered from the state of a node that believes it leads, without a read index.
    GetWithoutReadIndex,
    /// 2: a leader reads without asking a majority, if one has answered within a request's time
    /// limit by the leader's own clock. An election can be faster than that.
    ReadOnClockLease,
    /// 3: apply takes the time from the node's own clock instead of the stamp.
    ApplyReadsClock,
    /// 4: a new leader stamps entries with its wall clock, and apply lets the clock go back.
    StampNotClamped,
    /// 5: an extend is committed and answered, but a steal uses the old lease.
    StealIgnoresExtend,
    /// 6: complete, release and extend work with any token.
    TokenNotChecked,
    /// 7: each record counts its own tokens, so a release or a purge starts them again.
    TokenPerRecord,
    /// 8: an installed snapshot starts the tokens again.
    TokenNotInSnapshot,
    /// 9: a snapshot contains only state that was already written to disk, and misses the last
    /// records.
    SnapshotOmitsLastKeys,
    /// 10: the log reports a group of entries when it is written, and never syncs it.
    AcknowledgedBeforeFsync,
    /// 11: `save_vote` returns when the vote is written, and never syncs it.
    VoteNotFsynced,
    /// 12: a log with damaged entries in the middle opens without them.
    HoleSkipped,
    /// 13: a group of entries that could not be written or synced is reported as durable.
    FsyncErrorIgnored,
    /// 14: a forwarded command without a quick answer is sent, and proposed, a second time.
    RetryAppliedTwice,
    /// 15: a command that may have committed is reported as refused.
    UnknownSaidRefused,
    /// 16: an installed snapshot does not change the membership.
    MembershipNotInSnapshot,
    /// 17: a node without data does not ask whether it was here before, and ids of removed nodes
    /// are forgotten.
    WipedNodeRejoins,
    /// 18: a purge uses the deadlines that the purge before has read.
    PurgeByStaleIndex,
    /// 19: changes to the state are written in two halves instead of one batch.
    HalfBatchApplied,
    /// 20: checksums are not checked.
    DamageServed,
    /// 21: a waiter stays in its queue after its connection has closed, and is granted the record.
    DeadWaiterGranted,
    /// 22: a dialler accepts any node at an address, not only the one that it called.
    AddressCountsTwice,
    /// 23: nodes from two incarnations of a cluster exchange Raft messages.
    ForeignDiskTaken,
    /// 24: the leader lets a node join under a member's id, and does not ask the other members.
    JoinUnasked,
    /// 25: a node whose disk was put back to an earlier copy continues as a voter.
    OldCopyTaken,
    /// 26: a new leader uses an estimate of the time that is older than the last entry before its
    /// own.
    OldTimeKept,
    /// 27: a learner becomes a voter before it has the log.
    EmptyLearnerVotes,
    /// 28: a node does not notice that an HTTP client has disconnected, if the client has sent more
    /// than its request.
    HangUpUnseen,
    /// 29: a waiter loses its place in the queue while no majority answers the leader.
    TurnLostInPause,
    /// 30: the search for due records misses deadlines that were written after it had passed them.
    DeadlineJumped,
    /// 31: an installed snapshot deletes the files of the old state while they are being read.
    FilesGoUnderReader,
    /// 32: a broken last record of the log is always cut off, even if it had been synced.
    TailCutBlindly,
    /// 33: no memory is reserved for heartbeats, completes and releases.
    HoldersRefusedFirst,
    /// 34: a large answer stops counting as used memory when it is encoded, not when it is sent.
    UnreadAnswersFree,
    /// 35: idle connections are not closed when other clients need them.
    IdleKeepPlaces,
    /// 36: a command gets into the log although the cluster's version is too old for it.
    VersionNotAsked,
    /// 37: the cluster's version is raised although a member does not know the new one.
    VersionRaisedEarly,
    /// 38: a follower bounds the leader's time by a clock that stops while its machine is suspended.
    BoundStopsInSuspend,
    /// 39: a follower notes its clock when it has applied a tick, not before it asks for one.
    TickNotedLate,
    /// 40: a tick counts as soon as it is committed, before the follower has applied it.
    TickNotApplied,
    /// 41: a follower trusts its clock and the leader's to be exact.
    ClocksTrusted,
    /// 42: the bound has no margin for a machine whose clocks have stood still.
    BoundWithoutMargin,
    /// 43: a leader sends the time of an earlier term in which it led.
    OtherTermsTime,
    /// 44: a follower ignores the leader's time that comes with a snapshot.
    SnapshotNotHeard,
    /// 45: a new leader uses its wall clock from the bootstrap, although entries have stamps.
    BirthTimeKept,
    /// 46: a follower takes its bound from a tick of another incarnation.
    ForeignTickTaken,
    /// 47: a follower forwards requests to a leader of another incarnation.
    ForeignLeaderAsked,
    /// 48: a leader whose disk was put back within its term helps to elect a log without its entries.
    OldLeaderCopyVotes,
    /// 49: a follower takes the leader's time from a message only after its entries are synced.
    ReadingTakenLate,
}

/// Whether this build can have seeded bugs.
pub const BUILT_IN: bool = cfg!(feature = "seeded-bugs");

/// `TENURE_SEEDED_BUG` has an unknown name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("TENURE_SEEDED_BUG names no bug: {0}")]
pub struct UnknownBug(String);

/// Without the feature, the compiler removes all seeded bugs.
#[cfg(not(feature = "seeded-bugs"))]
mod planting {
    use super::{SeededBug, UnknownBug};

    /// Whether this process has the bug.
    #[inline(always)]
    #[must_use]
    pub const fn seeded(_bug: SeededBug) -> bool {
        false
    }

    /// The name of the bug that this process has.
    ///
    /// # Errors
    /// [`UnknownBug`], only in a build with the feature.
    pub const fn planted() -> Result<Option<&'static str>, UnknownBug> {
        Ok(None)
    }

    pub(crate) const fn own_clock_ms() -> u64 {
        0
    }
}

#[cfg(feature = "seeded-bugs")]
mod planting {
    use std::sync::OnceLock;
    use std::time::{SystemTime, UNIX_EPOCH};

    use super::{SeededBug, UnknownBug};

    /// All bugs in order, with their names in the environment.
    const NAMES: [(SeededBug, &str); 49] = [
        (SeededBug::GetWithoutReadIndex, "get-without-read-index"),
        (SeededBug::ReadOnClockLease, "read-on-clock-lease"),
        (SeededBug::ApplyReadsClock, "apply-reads-clock"),
        (SeededBug::StampNotClamped, "stamp-not-clamped"),
        (SeededBug::StealIgnoresExtend, "steal-ignores-extend"),
        (SeededBug::TokenNotChecked, "token-not-checked"),
        (SeededBug::TokenPerRecord, "token-per-record"),
        (SeededBug::TokenNotInSnapshot, "token-not-in-snapshot"),
        (SeededBug::SnapshotOmitsLastKeys, "snapshot-omits-last-keys"),
        (SeededBug::AcknowledgedBeforeFsync, "acknowledged-before-fsync"),
        (SeededBug::VoteNotFsynced, "vote-not-fsynced"),
        (SeededBug::HoleSkipped, "hole-skipped"),
        (SeededBug::FsyncErrorIgnored, "fsync-error-ignored"),
        (SeededBug::RetryAppliedTwice, "retry-applied-twice"),
        (SeededBug::UnknownSaidRefused, "unknown-said-refused"),
        (SeededBug::MembershipNotInSnapshot, "membership-not-in-snapshot"),
        (SeededBug::WipedNodeRejoins, "wiped-node-rejoins"),
        (SeededBug::PurgeByStaleIndex, "purge-by-stale-index"),
        (SeededBug::HalfBatchApplied, "half-batch-applied"),
        (SeededBug::DamageServed, "damage-served"),
        (SeededBug::DeadWaiterGranted, "dead-waiter-granted"),
        (SeededBug::AddressCountsTwice, "address-counts-twice"),
        (SeededBug::ForeignDiskTaken, "foreign-disk-taken"),
        (SeededBug::JoinUnasked, "join-unasked"),
        (SeededBug::OldCopyTaken, "old-copy-taken"),
        (SeededBug::OldTimeKept, "old-time-kept"),
        (SeededBug::EmptyLearnerVotes, "empty-learner-votes"),
        (SeededBug::HangUpUnseen, "hang-up-unseen"),
        (SeededBug::TurnLostInPause, "turn-lost-in-pause"),
        (SeededBug::DeadlineJumped, "deadline-jumped"),
        (SeededBug::FilesGoUnderReader, "files-go-under-reader"),
        (SeededBug::TailCutBlindly, "tail-cut-blindly"),
        (SeededBug::HoldersRefusedFirst, "holders-refused-first"),
        (SeededBug::UnreadAnswersFree, "unread-answers-free"),
        (SeededBug::IdleKeepPlaces, "idle-keep-places"),
        (SeededBug::VersionNotAsked, "version-not-asked"),
        (SeededBug::VersionRaisedEarly, "version-raised-early"),
        (SeededBug::BoundStopsInSuspend, "bound-stops-in-suspend"),
        (SeededBug::TickNotedLate, "tick-noted-late"),
        (SeededBug::TickNotApplied, "tick-not-applied"),
        (SeededBug::ClocksTrusted, "clocks-trusted"),
        (SeededBug::BoundWithoutMargin, "bound-without-margin"),
        (SeededBug::OtherTermsTime, "other-terms-time"),
        (SeededBug::SnapshotNotHeard, "snapshot-not-heard"),
        (SeededBug::BirthTimeKept, "birth-time-kept"),
        (SeededBug::ForeignTickTaken, "foreign-tick-taken"),
        (SeededBug::ForeignLeaderAsked, "foreign-leader-asked"),
        (SeededBug::OldLeaderCopyVotes, "old-leader-copy-votes"),
        (SeededBug::ReadingTakenLate, "reading-taken-late"),
    ];

    type Planted = Result<Option<(SeededBug, &'static str)>, UnknownBug>;

    fn named(name: &str) -> Planted {
        let found = NAMES.iter().find(|(_, known)| *known == name);
        found.map(|bug| Some(*bug)).ok_or_else(|| UnknownBug(name.to_owned()))
    }

    /// Reads the environment only once, so that apply depends on nothing that can change.
    fn of_this_process() -> &'static Planted {
        static PLANTED: OnceLock<Planted> = OnceLock::new();
        #[expect(clippy::disallowed_methods, reason = "a seeded bug is a mistake on purpose")]
        PLANTED.get_or_init(|| std::env::var("TENURE_SEEDED_BUG").map_or(Ok(None), |n| named(&n)))
    }

    /// Whether this process has the bug.
    #[must_use]
    pub fn seeded(bug: SeededBug) -> bool {
        matches!(of_this_process(), Ok(Some((planted, _))) if *planted == bug)
    }

    /// The name of the bug that this process has.
    ///
    /// # Errors
    /// [`UnknownBug`].
    pub fn planted() -> Result<Option<&'static str>, UnknownBug> {
        of_this_process().clone().map(|bug| bug.map(|(_, name)| name))
    }

    /// The node's own clock, for bug 3. apply must never read it otherwise.
    pub(crate) fn own_clock_ms() -> u64 {
        #[expect(clippy::disallowed_methods, reason = "a seeded bug is a mistake on purpose")]
        let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn each_bug_has_a_name_and_no_other_name_has_one() {
            for (place, (bug, name)) in NAMES.iter().enumerate() {
                assert_eq!(*bug as usize, place, "they are numbered in order");
                assert_eq!(named(name), Ok(Some((*bug, *name))));
            }
            assert_eq!(named("no-bug"), Err(UnknownBug("no-bug".to_owned())));
            assert_eq!(named(""), Err(UnknownBug(String::new())));
        }
    }
}

pub(crate) use planting::own_clock_ms;
pub use planting::{planted, seeded};
