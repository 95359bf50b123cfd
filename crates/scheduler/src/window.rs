//! Bounds what is *in flight*: proposed, and not yet applied. Nothing overtakes those entries, so a
//! heartbeat waits for all of them.
//!
//! The number of entries covers the round trip to the quorum. Their bytes are limited to what the links
//! have shown that they commit within a target delay.

use std::time::Duration;

use tenure_state_machine::limits::ENTRY_BYTES;

/// Entries within one region. A partitioned leader cannot tell the outcome of those in flight.
const MIN_ENTRIES: usize = 8;
const MAX_ENTRIES: usize = 64;
/// One more entry for this much of the round trip. That allows 128 000 commands per second.
const ENTRY_INTERVAL: Duration = Duration::from_millis(2);
/// The byte limit at the start of a burst.
const INITIAL_BYTES: usize = 2 * ENTRY_BYTES;
/// A measured limit lasts this long. The links may be slower at the next burst.
const MEASURED_FOR: Duration = Duration::from_secs(10);
/// With no more than this in flight, a commit's delay is that of the disks and the distance alone.
const FEW_BYTES: usize = ENTRY_BYTES / 16;
/// The target delay is this much longer than two commits of a few bytes.
const QUEUEING: Duration = Duration::from_millis(250);
/// If all entries are in flight and none finishes for this long, no majority responds.
const STUCK: Duration = Duration::from_secs(1);
/// Replaces [`STUCK`] at the byte limit, where one entry can take long on a slow link.
const STUCK_ON_BYTES: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Window {
    /// The maximum of `shares`.
    pub(crate) size: usize,
    shares: usize,
    max_bytes: usize,
    measured_until: Duration,
    bytes: usize,
    /// The delay of a commit of a few bytes.
    base_delay: Duration,
    /// When an entry was last sent or finished.
    progressed: Duration,
}

/// An entry's part of the window.
#[derive(Debug)]
pub(crate) struct Sent {
    share: usize,
    bytes: usize,
    /// The bytes that had to commit for this entry to commit, including its own.
    with_earlier: usize,
    at: Duration,
}

impl Default for Window {
    fn default() -> Self {
        let (size, max_bytes, zero) = (MIN_ENTRIES * ENTRY_BYTES, INITIAL_BYTES, Duration::ZERO);
        Self {
            size,
            shares: 0,
            max_bytes,
            measured_until: zero,
            bytes: 0,
            base_delay: zero,
            progressed: zero,
        }
    }
}

impl Window {
    pub(crate) fn set_round_trip(&mut self, round_trip: Duration) {
        let more = scaled(1, round_trip, ENTRY_INTERVAL);
        self.size = MIN_ENTRIES.saturating_add(more).min(MAX_ENTRIES) * ENTRY_BYTES;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.shares == 0
    }

    pub(crate) fn is_full(&self) -> bool {
        self.stuck_at().is_some()
    }

    /// When a full window counts as stuck, unless an entry finishes first.
    pub(crate) fn stuck_at(&self) -> Option<Duration> {
        if self.shares >= self.size {
            return Some(self.progressed + STUCK);
        }
        (self.bytes >= self.max_bytes).then(|| self.progressed + STUCK_ON_BYTES)
    }

    /// A whole entry has a `share` of [`ENTRY_BYTES`].
    pub(crate) fn send(&mut self, share: usize, bytes: usize, now: Duration) -> Sent {
        assert!(!self.is_full(), "the window is bounded");
        if self.is_empty() && now >= self.measured_until {
            self.max_bytes = INITIAL_BYTES;
        }
        self.shares += share;
        self.bytes += bytes;
        self.progressed = now;
        Sent { share, bytes, with_earlier: self.bytes, at: now }
    }

    pub(crate) fn finish(&mut self, sent: Sent, is_committed: bool, now: Duration) {
        self.shares -= sent.share;
        self.bytes -= sent.bytes;
        self.progressed = now;
        if is_committed {
            self.measure(sent.with_earlier, now.saturating_sub(sent.at), now);
        }
    }

    fn measure(&mut self, bytes: usize, delay: Duration, now: Duration) {
        let target = self.base_delay * 2 + QUEUEING;
        let within_target = scaled(bytes, target, delay);
        if bytes <= FEW_BYTES {
            // One stall must not set the base for a whole burst.
            self.base_delay = delay.min(target);
            return;
        }
        self.measured_until = now + MEASURED_FOR;
        if delay <= target {
            self.max_bytes = self.max_bytes.max(within_target);
        } else {
            self.max_bytes = self.max_bytes.min(within_target).max(ENTRY_BYTES);
        }
    }
}

/// `value * times / per`, saturating.
fn scaled(value: usize, times: Duration, per: Duration) -> usize {
    let scaled = value as u128 * times.as_micros() / per.as_micros().max(1);
    scaled.try_into().unwrap_or(usize::MAX)
}
