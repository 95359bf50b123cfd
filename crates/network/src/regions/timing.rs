//! The profile `auto`: heartbeats and elections follow the measured round trips (G5).
//!
//! The timers of openraft are fixed at the start. So they are set to the limits. A leader sends more
//! heartbeats than they ask for, and a follower keeps elections off until its own timeout has passed.

use std::sync::Arc;
use std::time::Duration;

use tenure_storage::Raft;
use tokio::time::sleep;

use crate::leader::cluster_time::LeaderTime;
use crate::regions::probes::Measured;

/// The election timeout is this many round trips to a quorum.
const ROUND_TRIPS: u32 = 10;
/// Heartbeats in an election timeout.
const HEARTBEATS: u32 = 5;
/// The shortest election timeout.
const SHORTEST: Duration = Duration::from_millis(500);
/// The longest one.
const LONGEST: Duration = Duration::from_secs(3);

pub(crate) async fn run(raft: Raft, time: Arc<LeaderTime>, measured: Arc<Measured>) {
    loop {
        let timeout = election_timeout(raft.voter_ids().map(|id| measured.round_trip(id)));
        if time.present().is_some() && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        // Random, so that two followers rarely stand at the same time.
        let drawn = timeout.mul_f64(rand::random_range(1.0..2.0));
        raft.runtime_config().elect(time.silence().is_none_or(|silence| silence >= drawn));
        sleep(timeout / HEARTBEATS).await;
    }
}

/// The election timeout for these round trips to all voters. This node is one of them, with zero.
fn election_timeout(voters: impl Iterator<Item = Option<Duration>>) -> Duration {
    let mut round_trips: Vec<Duration> = voters.map(|time| time.unwrap_or(LONGEST)).collect();
    round_trips.sort_unstable();
    let of_quorum = round_trips.get(round_trips.len() / 2).copied().unwrap_or_default();
    (of_quorum * ROUND_TRIPS).clamp(SHORTEST, LONGEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_is_ten_round_trips_to_the_nearest_quorum_within_bounds() {
        let ms = |voters: &[Option<u64>]| {
            election_timeout(voters.iter().map(|ms| ms.map(Duration::from_millis))).as_millis()
        };
        assert_eq!(ms(&[Some(150), Some(0), Some(80)]), 800);
        assert_eq!(ms(&[Some(150), Some(0), None]), 1500);
        assert_eq!(ms(&[Some(0), Some(1), Some(80), Some(81), Some(150)]), 800);
        assert_eq!(ms(&[Some(0), Some(1), Some(150)]), 500);
        assert_eq!(ms(&[Some(0), None, None]), 3000);
    }
}
