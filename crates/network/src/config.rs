//! The settings of a node.

pub(crate) mod slots;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use openraft::SnapshotPolicy;
use serde::Deserialize;
use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::placement::Region;
use tenure_storage::Member;

use self::slots::Slots;

/// Timing for the distances between the voters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// For round trips up to 50 ms.
    #[default]
    Lan,
    /// For round trips up to 300 ms.
    Wan,
    /// From the measured round trips, up to 300 ms.
    Auto,
}

impl Profile {
    /// The profile's name in settings and handshakes.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Lan => "lan",
            Self::Wan => "wan",
            Self::Auto => "auto",
        }
    }

    /// The heartbeat interval, and the shortest and longest election timeout, in milliseconds.
    /// openraft has one heartbeat in flight per member, so the interval should be
    /// longer than a round trip. With [`Profile::Auto`] they are limits: the node sends more
    /// heartbeats, or waits longer before an election, as its measurements say.
    #[must_use]
    pub fn timing_ms(self) -> [u64; 3] {
        match self {
            Self::Lan => [100, 500, 1000],
            Self::Wan => [400, 1500, 3000],
            Self::Auto => [400, 500, 1000],
        }
    }
}

impl std::str::FromStr for Profile {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let mut all = [Self::Lan, Self::Wan, Self::Auto].into_iter();
        all.find(|profile| profile.name() == name).ok_or("must be lan, wan or auto")
    }
}

/// The settings of a node. [`Config::default`] is for three nodes in one region.
#[derive(Debug, Clone)]
pub struct Config {
    /// The HTTP and RPC addresses at which other nodes reach this one.
    pub address: Member,
    /// The addresses of other members by id, from the operator. They are needed only if too many
    /// members have moved at once to commit their new addresses.
    pub peers: BTreeMap<u64, Member>,
    /// The region of this node.
    pub region: Option<Region>,
    /// Where the next three settings come from.
    pub profile: Profile,
    /// Time between two heartbeats of the leader.
    pub heartbeat: Duration,
    /// A follower stands for election if it has heard no leader for a random time. This is the
    /// shortest.
    pub election_min: Duration,
    /// The longest such time. It is also the length of the leader's lease in openraft.
    pub election_max: Duration,
    /// An empty node that is the only first one waits for so long before it begins a cluster. If it
    /// has lost its disk, the members that have joined it call it meanwhile.
    pub alone_after: Duration,
    /// A snapshot is taken after this many log entries. As many entries are kept behind a snapshot.
    pub snapshot_entries: u64,
    /// Time between two searches for purgeable records. Zero turns purging off.
    pub purge_interval: Duration,
    /// Longest time for a request, on top of its own wait.
    pub request_timeout: Duration,
    /// Most requests that may wait for records at the same time.
    pub max_waiters: usize,
    /// Most requests of one credential in a second, without those of holders and operators.
    pub credential_rate: Option<NonZeroU32>,
    /// Most bytes that all requests and their answers may take in memory.
    pub memory: usize,
    /// Most connections that each port keeps, for each role.
    pub places: Slots,
    /// In bytes. With less free disk space than this, the node refuses commands that need more
    /// space.
    pub min_free_disk: u64,
    /// Host names under which the HTTP API may be called, besides IP addresses and `localhost`.
    pub hosts: Vec<String>,
    /// Whether the metrics of a secured node need no credential.
    pub open_metrics: bool,
    /// Whether an open node listens beyond loopback, because the operator insists. Its status says
    /// so.
    pub insecure: bool,
    /// How long this node may answer duplicates by itself after it has asked its leader for the time.
    /// Zero turns that off.
    pub local_replay: Duration,
    /// If this node begins a new cluster, all tokens are larger than this one.
    pub token_floor: u64,
    /// A request with this latency is logged. Zero turns that off.
    pub slow: Duration,
    /// Whether the node keeps a history of its cluster. It then calls each member once a second.
    pub history: bool,
    /// The build that the node reports in its status, its metrics and its handshakes.
    pub build: &'static str,
    /// As the leader, it promotes healthy learners until there are this many voters. Only learners
    /// that have this setting themselves are promoted. A new cluster grants no lease before that.
    pub voters: Option<NonZeroU32>,
    /// As one of the first nodes, it begins a cluster only when an administrator orders that.
    pub awaits_creation: bool,
    /// RPC addresses at which it looks for a split while the cluster has fewer than `voters`.
    pub expected_peers: Vec<String>,
    /// As the leader, it commits an empty entry after this time without another one, so that a restart
    /// loses no more cluster time than that. Zero, the default, keeps the log of an idle cluster still.
    pub idle_tick: Duration,
    /// Lets leases and TTLs expire while nothing can commit. Otherwise cluster time runs at most
    /// `idle_tick + election_max` past the last entry, if there are idle ticks, and the takeover of a
    /// lease that has expired during a full disk waits for five seconds.
    pub expire_in_outages: bool,
    /// As the leader, it stores the "not kept" mark in place of a result with more bytes than this. The
    /// exact scope applies, or else the longest prefix. A limit below 4 KiB counts as 4 KiB.
    pub max_result_sizes: BTreeMap<ScopePattern, u64>,
    /// As a follower, it suspects a leader that sends nothing and responds to no dial for this long. A
    /// majority then replaces that leader. Zero turns that off, and the minimum is two heartbeats.
    ///
    /// The default is the larger of 30 % of [`Config::election_max`] and three heartbeats. Across regions,
    /// 2.5 heartbeats count instead, or one second if that is longer. If a suspected leader turns out to
    /// be alive, the default is suspended for a minute.
    pub silent_leader_timeout: Option<Duration>,
    /// As a follower, it does not suspect a leader whose port refuses connections.
    pub ignore_refused_connections: bool,
}

impl Default for Config {
    fn default() -> Self {
        let profile = Profile::default();
        let [heartbeat, election_min, election_max] =
            profile.timing_ms().map(Duration::from_millis);
        Self {
            address: Member::default(),
            peers: BTreeMap::new(),
            region: None,
            profile,
            heartbeat,
            election_min,
            election_max,
            alone_after: Duration::ZERO,
            snapshot_entries: 50_000,
            purge_interval: Duration::from_millis(1000),
            request_timeout: Duration::from_millis(3000),
            max_waiters: 100_000,
            credential_rate: None,
            memory: 512 * 1024 * 1024,
            places: Slots::default(),
            min_free_disk: 256 * 1024 * 1024,
            hosts: Vec::new(),
            open_metrics: false,
            insecure: false,
            local_replay: Duration::ZERO,
            token_floor: 0,
            slow: Duration::ZERO,
            history: false,
            build: env!("CARGO_PKG_VERSION"),
            voters: None,
            awaits_creation: false,
            expected_peers: Vec::new(),
            idle_tick: Duration::ZERO,
            expire_in_outages: false,
            max_result_sizes: BTreeMap::new(),
            silent_leader_timeout: None,
            ignore_refused_connections: false,
        }
    }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A node, or a majority, counts as gone if it was silent for this many election timeouts.
const ELECTIONS_OF_SILENCE: u32 = 3;

/// The longest election timeout of [`Profile::Auto`].
pub(crate) const LONGEST_AUTO_ELECTION: Duration = Duration::from_secs(3);

impl Config {
    /// After this time without an answer, a node counts as gone.
    pub(crate) fn silent(&self) -> Duration {
        self.election_max * ELECTIONS_OF_SILENCE
    }

    /// The [`Config::silent_leader_timeout`] in effect. None if it is off.
    pub(crate) fn silence_limit(&self) -> Option<Duration> {
        let limit = self.silent_leader_timeout.unwrap_or_else(|| {
            let minimum = match self.profile {
                Profile::Lan => self.heartbeat * 3,
                Profile::Wan | Profile::Auto => {
                    (self.heartbeat * 5 / 2).max(Duration::from_secs(1))
                }
            };
            minimum.max(self.election_max * 3 / 10)
        });
        (!limit.is_zero()).then(|| limit.max(self.heartbeat * 2))
    }

    /// The silence timeout while a false alarm has suspended the default. None if it is off.
    pub(crate) fn suspended_silence_limit(&self) -> Option<Duration> {
        (self.profile == Profile::Wan).then(|| self.election_max.max(self.heartbeat * 2))
    }

    /// Whether the members may be in several regions.
    pub(crate) fn spans_regions(&self) -> bool {
        self.profile != Profile::Lan
    }

    /// The longest election timeout, also if it follows the round trips.
    pub(crate) fn longest_election(&self) -> Duration {
        match self.profile {
            Profile::Lan | Profile::Wan => self.election_max,
            Profile::Auto => self.election_max.max(LONGEST_AUTO_ELECTION),
        }
    }

    /// How far cluster time may run past the last applied stamp. Without idle ticks, a healthy cluster
    /// would reach any limit.
    pub(crate) fn time_cap(&self) -> Option<Duration> {
        let has_cap = !self.idle_tick.is_zero() && !self.expire_in_outages;
        has_cap.then(|| self.idle_tick.saturating_add(self.election_max))
    }

    /// The time after a leader's last message in which its followers elect another one.
    pub(crate) fn time_to_elect(&self) -> Duration {
        match self.profile {
            Profile::Lan | Profile::Wan => self.election_max * 2,
            // A follower waits for up to two timeouts, and looks at the time only with each heartbeat.
            Profile::Auto => self.longest_election() * 5 / 2,
        }
    }

    /// The configuration of openraft.
    pub(crate) fn raft(&self, cluster_id: &str) -> openraft::Config {
        openraft::Config {
            cluster_name: cluster_id.to_owned(),
            heartbeat_interval: ms(self.heartbeat),
            election_timeout_min: ms(self.election_min),
            election_timeout_max: ms(self.election_max),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            // `health::retention` decides what is purged.
            max_in_snapshot_log_to_keep: u64::MAX,
            replication_lag_threshold: self.snapshot_entries.saturating_mul(2),
            // openraft sends a whole snapshot in one call. The chunks have their own timeouts.
            install_snapshot_timeout: 10 * 60 * 1000,
            // Until the node is admitted.
            enable_elect: false,
            enable_pre_vote: Some(true),
            // `election::quiet` pauses a leader without a majority instead.
            quorum_loss_probe_interval: None,
            // A single client then waits for one sync instead of two. The proposer already makes
            // the batches.
            broadcast_submitted_on_append: Some(true),
            // A restarted leader would answer from its old state.
            enable_leader_restore: Some(false),
            ..openraft::Config::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_silence_timeout_follows_the_timing_unless_it_is_set() {
        for (profile, [heartbeat, election_max], setting, limit) in [
            (Profile::Lan, [100, 1000], None, Some(300)),
            (Profile::Lan, [200, 1000], None, Some(600)),
            (Profile::Lan, [100, 7000], None, Some(2100)),
            (Profile::Lan, [100, 1000], Some(250), Some(250)),
            (Profile::Lan, [100, 1000], Some(50), Some(200)),
            (Profile::Lan, [100, 1000], Some(0), None),
            (Profile::Auto, [100, 1000], None, Some(1000)),
            (Profile::Wan, [400, 3000], None, Some(1000)),
            (Profile::Wan, [600, 3000], None, Some(1500)),
            (Profile::Wan, [400, 7000], None, Some(2100)),
            (Profile::Wan, [400, 3000], Some(3000), Some(3000)),
            (Profile::Wan, [400, 3000], Some(0), None),
        ] {
            let config = Config {
                profile,
                heartbeat: Duration::from_millis(heartbeat),
                election_max: Duration::from_millis(election_max),
                silent_leader_timeout: setting.map(Duration::from_millis),
                ..Config::default()
            };
            assert_eq!(config.silence_limit().map(ms), limit, "{config:?}");
        }
    }

    #[test]
    fn only_wan_has_a_silence_timeout_after_a_false_alarm() {
        let limit = |profile, heartbeat_ms| {
            let heartbeat = Duration::from_millis(heartbeat_ms);
            Config { profile, heartbeat, ..Config::default() }.suspended_silence_limit().map(ms)
        };
        assert_eq!([limit(Profile::Lan, 100), limit(Profile::Auto, 100)], [None; 2]);
        assert_eq!([limit(Profile::Wan, 100), limit(Profile::Wan, 700)], [Some(1000), Some(1400)]);
    }
}
