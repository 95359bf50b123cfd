//! The last 15 minutes of the cluster, in the memory of each node.
//!
//! Each second a node asks every member for its counts, and adds up their growth. So a follower shows
//! the load of the whole cluster, and still has it when the leader is gone. What a member counts while
//! this node cannot reach it is missing here.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tenure_api::history::{History, SAMPLES, Sample, Vitals};
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::task::JoinMap;

use crate::membership::changes::Members;
use crate::observe::tally::Counts;
use crate::raft::messages::{PeerAnswer, PeerMessage};
use crate::raft::send::PeerDialler;
use crate::raft::vitals::{Report, Reporter};

const SECOND: Duration = Duration::from_secs(1);
/// Time for the reports of a second to arrive. Later ones count in the next sample.
const ARRIVE: Duration = Duration::from_millis(400);
/// Pause between two readings of the disk, and before a member that has never reported is called again.
const RARELY: Duration = Duration::from_secs(5);

/// Takes the samples, and keeps them.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// A moment, and the wall clock then. Samples stay in order if that clock jumps later.
    start: (Instant, u64),
    recorded: Mutex<Recorded>,
    /// Notified at the end of each second, so that all members are asked at the same moment.
    ask: Notify,
}

#[derive(Debug, Default)]
struct Recorded {
    samples: VecDeque<Sample>,
    members: BTreeMap<u64, Vitals>,
    /// When each member has last reported, or else when it was first asked. Members whose builds
    /// send no reports are missing.
    heard: BTreeMap<u64, Instant>,
    /// The answers for the next sample.
    growth: Counts,
}

impl Recorder {
    pub(crate) fn new(unix_ms: u64) -> Self {
        Self { start: (Instant::now(), unix_ms), recorded: Mutex::default(), ask: Notify::new() }
    }

    /// The history, with the samples that are newer than `after_ms`.
    pub(crate) fn after(&self, after_ms: u64) -> History {
        let Recorded { samples, members, .. } = &*self.recorded.lock();
        let first = samples.partition_point(|sample| sample.unix_ms <= after_ms);
        let samples = samples.range(first..).cloned().collect();
        History { unix_ms: self.unix_ms(), members: members.clone(), samples }
    }

    /// For how long a member has sent no report, in milliseconds. None if this node cannot know.
    pub(crate) fn silent_ms(&self, id: u64) -> Option<u64> {
        let silence = self.recorded.lock().heard.get(&id)?.elapsed();
        Some(u64::try_from(silence.as_millis()).unwrap_or(u64::MAX))
    }

    fn unix_ms(&self) -> u64 {
        let (start, unix_ms) = self.start;
        unix_ms.saturating_add(u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>, reporter: Arc<Reporter>, members: Members) {
        let disk = async {
            loop {
                reporter.read_disk(members.dialler.time.present().map(|present| present.ms)).await;
                sleep(RARELY).await;
            }
        };
        tokio::join!(disk, self.sample(&reporter, &members));
    }

    async fn sample(self: &Arc<Self>, reporter: &Reporter, members: &Members) {
        let (this, dialler) = (members.dialler.identity.node_id, &members.dialler);
        let (mut followed, mut own, mut last_ms) =
            (JoinMap::new(), Counts::default(), self.unix_ms());
        let mut seconds = interval(SECOND);
        seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        seconds.reset();
        loop {
            let membership = members.state.membership();
            let is_member = |id: &u64| membership.membership().get_node(id).is_some();
            followed.abort_matching(|id| !is_member(id));
            self.recorded.lock().members.retain(|id, _| is_member(id));
            self.recorded.lock().heard.retain(|id, _| is_member(id));
            for (id, member) in membership.nodes() {
                if *id != this && !followed.contains_key(id) {
                    followed.spawn(
                        *id,
                        Arc::clone(self).follow(dialler.clone(), *id, member.rpc.clone()),
                    );
                }
            }
            seconds.tick().await;
            let unix_ms = self.unix_ms();
            self.ask.notify_waiters();
            self.note(this, &mut own, reporter.report());
            sleep(ARRIVE).await;
            while followed.join_next().now_or_never().flatten().is_some() {}
            let status = members.status();
            let (leader, term) = (status.leader.map(|leader| leader.id), status.term);
            self.push(Sample {
                unix_ms,
                length_ms: unix_ms - last_ms,
                leader,
                term,
                ..Sample::default()
            });
            last_ms = unix_ms;
        }
    }

    /// Fills a sample with what the members have reported, and keeps it.
    fn push(&self, sample: Sample) {
        let Recorded { samples, members, growth, .. } = &mut *self.recorded.lock();
        let leader = sample.leader.and_then(|id| members.get(&id));
        let Vitals { waiters, purge_backlog, .. } = leader.copied().unwrap_or_default();
        let growth = std::mem::take(growth);
        if samples.len() == SAMPLES {
            samples.pop_front();
        }
        let (outcomes, slow) = (growth.summary(), growth.slow);
        samples.push_back(Sample { outcomes, slow, waiters, purge_backlog, ..sample });
    }

    fn note(&self, id: u64, before: &mut Counts, report: Report) {
        let mut recorded = self.recorded.lock();
        recorded.members.insert(id, report.vitals);
        recorded.heard.insert(id, Instant::now());
        recorded.growth.add_growth(before, &report.counts);
        *before = report.counts;
    }

    /// Asks a member for reports until its connection fails.
    async fn follow(self: Arc<Self>, dialler: PeerDialler, id: u64, address: String) {
        self.recorded.lock().heard.entry(id).or_insert_with(Instant::now);
        let asked = self.ask_each_second(&dialler, id, &address).await;
        let has_reported = self.recorded.lock().members.remove(&id).is_some();
        if let Err(error) = asked {
            tracing::debug!(id, %error, "a member sent no report");
            // Both sides log a refused handshake.
            if !has_reported && error.kind() != io::ErrorKind::ConnectionRefused {
                sleep(RARELY).await;
            }
        }
    }

    async fn ask_each_second(
        &self,
        dialler: &PeerDialler,
        id: u64,
        address: &str,
    ) -> io::Result<()> {
        let mut connection = dialler.dial(id, address).await?;
        // Counts are compared only within a connection, because a restart sets them to zero.
        let mut before = None;
        loop {
            let frame = dialler.frame(PeerMessage::Report);
            let answer = timeout(2 * dialler.timeout, connection.call(&frame)).await??;
            let PeerAnswer::Reported(report) = answer else {
                return Err(io::ErrorKind::InvalidData.into());
            };
            self.note(id, before.get_or_insert_with(|| report.counts.clone()), *report);
            self.ask.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_samples_are_kept_and_only_newer_ones_are_sent() {
        let recorder = Recorder::new(0);
        (1..=1000).for_each(|unix_ms| recorder.push(Sample { unix_ms, ..Sample::default() }));
        let times = |after_ms| -> Vec<u64> {
            recorder.after(after_ms).samples.iter().map(|sample| sample.unix_ms).collect()
        };
        assert_eq!(times(0), Vec::from_iter(101..=1000));
        assert_eq!((times(998), times(u64::MAX)), (vec![999, 1000], vec![]));
    }
}
