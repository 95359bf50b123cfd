//! Decides when the next entry is sent. An entry has the fixed cost of about thirty commands, so it
//! should carry many, but no command should wait long for others.
//!
//! While other entries are in flight, the next one collects commands until it is full, or for
//! [`BATCH_DELAY`]. So a command does not wait for the round trip of the entry before its own.
//!
//! When the last entry in flight finishes, its callers usually send their next requests at once. An
//! entry that missed them would split the callers into two groups that wait for each other. So it
//! *lingers* until they are back. If they do not come back, the following entries do not linger.

use std::time::Duration;

use tenure_state_machine::limits::ENTRY_BYTES;

use crate::proposal::COMMAND_WEIGHT;
use crate::window::Window;

const BATCH_DELAY: Duration = Duration::from_millis(5);
const LINGER: Duration = Duration::from_millis(1);
/// With more callers than this, two entries that take turns are both well filled.
const MAX_EXPECTED: usize = 64 * COMMAND_WEIGHT;
/// Maximum entries in a row that do not linger.
const MAX_BACKOFF: u32 = 1024;

/// When to ask for the next entry again, besides when an entry has finished or the term has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// At this time.
    pub until: Option<Duration>,
    /// When proposals of this much more weight have arrived. Zero stands for any proposal.
    pub weight: Option<usize>,
}

#[derive(Debug, Default)]
pub(crate) struct Pacing {
    /// The end of the next entry's batch delay.
    send_by: Option<Duration>,
    linger_until: Duration,
    /// The weight to linger for.
    expected: usize,
    is_lingering: bool,
    /// The number of next entries that do not linger.
    skip: u32,
    /// The last value of `skip`. It doubles each time that callers do not come back.
    backoff: u32,
}

impl Pacing {
    /// `weight` is that of the entry, and of what is queued at this moment.
    pub(crate) fn finished(&mut self, weight: usize, now: Duration) {
        (self.linger_until, self.expected) = (now + LINGER, weight.min(MAX_EXPECTED));
    }

    /// None if an entry is due, with this weight in the queue.
    pub(crate) fn wait(&mut self, window: &Window, queued: usize, now: Duration) -> Option<Wait> {
        let send_by = *self.send_by.get_or_insert(now + BATCH_DELAY);
        if window.is_full() {
            return Some(Wait { until: None, weight: None });
        }
        let lingers = window.is_empty();
        let (until, wanted) =
            if lingers { (self.linger_until, self.expected) } else { (send_by, ENTRY_BYTES) };
        let is_short = queued < wanted;
        if is_short && now < until {
            if !lingers || self.skip == 0 {
                self.is_lingering = lingers;
                return Some(Wait { until: Some(until), weight: Some(wanted - queued) });
            }
            self.skip -= 1;
        } else if self.is_lingering {
            self.backoff = if is_short { (2 * self.backoff).clamp(4, MAX_BACKOFF) } else { 0 };
            self.skip = self.backoff;
        }
        (self.send_by, self.is_lingering) = (None, false);
        None
    }
}
