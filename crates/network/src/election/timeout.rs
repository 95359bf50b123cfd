//! The election timeout of the profile `auto`, from the measured round trips.

use std::time::Duration;

use crate::config::LONGEST_AUTO_ELECTION as LONGEST;
use crate::time::cluster_time::LastMessage;

/// The election timeout is this many round trips to a quorum.
const ROUND_TRIPS: u32 = 10;
/// Heartbeats in an election timeout.
pub(crate) const HEARTBEATS: u32 = 5;
/// The shortest election timeout.
const SHORTEST: Duration = Duration::from_millis(500);

/// A lost leader drops out of the measurements, which would lengthen the timeout just when it runs. So a
/// follower uses a measurement only after it has heard its leader again.
#[derive(Default)]
pub(crate) struct Confirmed {
    timeout: Duration,
    /// The last measurement, and the leader's last message at that time.
    pending: Option<(Duration, LastMessage)>,
}

impl Confirmed {
    /// Returns the timeout to use. `message` is None if this node follows no leader.
    pub(crate) fn update(&mut self, latest: Duration, message: Option<LastMessage>) -> Duration {
        match self.pending.zip(message) {
            Some(((_, before), message)) if before == message => {}
            Some(((earlier, _), _)) => self.timeout = earlier,
            None => self.timeout = latest,
        }
        self.pending = message.map(|message| (latest, message));
        self.timeout
    }
}

pub(crate) fn election_timeout(to_quorum: Option<Duration>) -> Duration {
    to_quorum.map_or(LONGEST, |round_trip| (round_trip * ROUND_TRIPS).clamp(SHORTEST, LONGEST))
}

/// Whether a follower that has heard no leader for `silence` may stand. The limit is random, so that two
/// followers rarely stand at the same time.
pub(crate) fn has_passed(timeout: Duration, silence: Option<Duration>) -> bool {
    let drawn = timeout.mul_f64(rand::random_range(1.0..2.0));
    silence.is_none_or(|silence| silence >= drawn)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_is_ten_round_trips_within_bounds() {
        let ms = |ms: Option<u64>| election_timeout(ms.map(Duration::from_millis)).as_millis();
        assert_eq!([Some(1), Some(80), Some(900), None].map(ms), [500, 800, 3000, 3000]);
    }

    #[test]
    fn a_followers_timeout_grows_only_while_it_hears_its_leader() {
        let mut confirmed = Confirmed::default();
        let mut after = |latest, heard_at: Option<u64>| {
            let message = heard_at.map(|second| (1, Duration::from_secs(second)));
            confirmed.update(Duration::from_millis(latest), message).as_millis()
        };
        assert_eq!([after(800, Some(1)), after(3000, Some(2)), after(3000, Some(2))], [800; 3]);
        assert_eq!(after(3000, Some(3)), 3000, "the leader lives, and the quorum is farther");
        assert_eq!(after(1500, None), 1500, "this node leads");
    }
}
