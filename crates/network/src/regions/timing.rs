//! The profile `auto`: heartbeats and elections follow the measured round trips.
//!
//! The timers of openraft are fixed at the start. So they are set to the limits. A leader sends more
//! heartbeats than they ask for, and a follower keeps elections off until its own timeout has passed.

use std::sync::Arc;
use std::time::Duration;

use tenure_storage::Raft;
use tokio::time::sleep;

use crate::config::LONGEST_AUTO_ELECTION as LONGEST;
use crate::raft::send::PeerDialler;
use crate::regions::probes::Measured;
use crate::time::cluster_time::LastMessage;

/// The election timeout is this many round trips to a quorum.
const ROUND_TRIPS: u32 = 10;
/// Heartbeats in an election timeout.
const HEARTBEATS: u32 = 5;
/// The shortest election timeout.
const SHORTEST: Duration = Duration::from_millis(500);

pub(crate) async fn run(raft: Raft, dialler: PeerDialler, measured: Arc<Measured>) {
    let PeerDialler { time, identity, .. } = dialler;
    let mut confirmed = Confirmed::default();
    loop {
        let latest = election_timeout(measured.to_quorum(raft.voter_ids()));
        let leaders_message = time.last_message().filter(|_| time.present().is_none());
        let timeout = confirmed.update(latest, leaders_message);
        if time.present().is_some() && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        // Random, so that two followers rarely stand at the same time.
        let drawn = timeout.mul_f64(rand::random_range(1.0..2.0));
        let is_silent = time.silence().is_none_or(|silence| silence >= drawn);
        raft.runtime_config().elect(is_silent && identity.is_active());
        sleep(timeout / HEARTBEATS).await;
    }
}

/// A lost leader drops out of the measurements, which would lengthen the timeout just when it runs. So a
/// follower uses a measurement only after it has heard its leader again.
#[derive(Default)]
struct Confirmed {
    timeout: Duration,
    /// The last measurement, and the leader's last message at that time.
    pending: Option<(Duration, LastMessage)>,
}

impl Confirmed {
    /// Returns the timeout to use. `message` is None if this node follows no leader.
    fn update(&mut self, latest: Duration, message: Option<LastMessage>) -> Duration {
        match self.pending.zip(message) {
            Some(((_, before), message)) if before == message => {}
            Some(((earlier, _), _)) => self.timeout = earlier,
            None => self.timeout = latest,
        }
        self.pending = message.map(|message| (latest, message));
        self.timeout
    }
}

fn election_timeout(to_quorum: Option<Duration>) -> Duration {
    to_quorum.map_or(LONGEST, |round_trip| (round_trip * ROUND_TRIPS).clamp(SHORTEST, LONGEST))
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
