//! A run of `--outages`: a holder renews its lease while a duplicate polls, and the cluster cannot commit
//! for up to a minute. The nodes have the server's default timings.
//!
//! - **Kept.** A holder with a lease of 20 seconds or more that never stops renewing keeps its token
//!   through one outage, if a heartbeat commits within five seconds of its end.
//! - **Freed.** A dead holder is taken over after one lease of served time, however often outages
//!   repeat, and never before a lease of real time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::random_range;
use tenure_client::{AcquireOutcome, Client, ExtendOutcome};
use tenure_network::Profile;
use tenure_state_machine::{Acquire, Attempt, Extend, Holder, Name};
use tokio::time::{Instant, sleep};

use super::host::STEP;
use super::{Run, SETTLE, ms};
use crate::machine::IDLE_TICK;
use crate::run::Report;
use crate::{Defect, Variant};

/// Minimum counts for each 100 seeds.
pub(crate) const FLOORS: [(&str, u64); 2] = [("leases kept", 80), ("outages", 300)];

/// The time after an outage in which a heartbeat must commit.
const RETURN: Duration = ms(5000);
/// The pause of the duplicate, and of the holder after a failure.
const PAUSE: Duration = ms(100);
/// The timeout of a call. It is short, so that the callers soon leave a silent node.
const TIMEOUT: Duration = ms(500);
/// The served time that each outage may cost: what the duplicate needs to find the leader, and what a
/// crash loses after the duplicate's last tick.
const COST: Duration = ms(1000);

#[derive(Debug, Clone, Copy)]
enum Outage {
    Freeze(Victims),
    Kill(Victims),
    CutAllLinks,
}

#[derive(Debug, Clone, Copy)]
enum Victims {
    Followers,
    LeaderAndFollower,
    All,
}

const OUTAGES: [Outage; 7] = [
    Outage::Freeze(Victims::Followers),
    Outage::Freeze(Victims::LeaderAndFollower),
    Outage::Freeze(Victims::All),
    Outage::Kill(Victims::Followers),
    Outage::Kill(Victims::LeaderAndFollower),
    Outage::Kill(Victims::All),
    Outage::CutAllLinks,
];

/// What the callers have seen, at which moments of the run.
#[derive(Debug, Default)]
struct Seen {
    /// The send of the holder's last successful request, and the arrival of its response.
    renewed: Option<(Duration, Duration)>,
    taken_over: Option<Duration>,
}

#[derive(Clone)]
struct Caller {
    client: Client,
    lease: Duration,
    origin: Instant,
    seen: Arc<Mutex<Seen>>,
}

impl Caller {
    fn acquire(&self, attempt: &str) -> Acquire {
        Acquire {
            name: Name::new("outages", "job").expect("it is short"),
            attempt: Attempt::new(attempt).expect("it is short"),
            holder: Holder::new(attempt).expect("it is short"),
            lease_ms: self.lease.as_millis().try_into().expect("it is short"),
            ttl_ms: 3_600_000,
            fingerprint: None,
            not_after_ms: None,
        }
    }

    async fn hold(self) {
        let (acquire, mut sent) = (self.acquire("holder"), self.origin.elapsed());
        let (name, lease_ms) = (acquire.name.clone(), acquire.lease_ms);
        let acquired = self.client.acquire(acquire, Duration::ZERO).await;
        let Ok((AcquireOutcome::Acquired { token, .. }, _)) = acquired else {
            panic!("a healthy cluster grants a new key: {acquired:?}");
        };
        let extend = Extend { name, token, lease_ms, not_after_ms: None };
        loop {
            self.seen.lock().renewed = Some((sent, self.origin.elapsed()));
            sleep(self.lease / 3).await;
            loop {
                sent = self.origin.elapsed();
                match self.client.extend(extend.clone()).await {
                    Ok((ExtendOutcome::Extended { .. }, _)) => break,
                    Ok(_) => return,
                    Err(_) => sleep(PAUSE).await,
                }
            }
        }
    }

    async fn poll(self) {
        loop {
            let answer = self.client.acquire(self.acquire("duplicate"), Duration::ZERO).await;
            if let Ok((AcquireOutcome::Acquired { .. }, _)) = answer {
                return self.seen.lock().taken_over = Some(self.origin.elapsed());
            }
            sleep(PAUSE).await;
        }
    }
}

/// Seven seeds in a row begin with each kind of outage.
pub(crate) fn run(seed: u64, variant: Variant, shows: bool) -> Report {
    let first = OUTAGES[usize::try_from(seed % OUTAGES.len() as u64).expect("there are few")];
    let (lease, length) = (ms(random_range(20_000..25_000)), ms(random_range(20_000..60_000)));
    let story = format!("{first:?} for {length:?}, with a lease of {lease:?}");
    let mut run = Run::new(3, Profile::Lan, STEP, shows);
    for machine in run.machines.values() {
        let mut config = machine.config.lock();
        config.idle_tick = IDLE_TICK;
        config.expire_in_outages = variant.defect == Some(Defect::TimeRunsOn);
    }
    assert!(run.commits_within(SETTLE), "a cluster without faults commits");

    let (seen, clients) = (Arc::<Mutex<Seen>>::default(), run.connect());
    let [holder, duplicate] = [0, 1].map(|number| Caller {
        client: clients[number].with_timeout(TIMEOUT),
        lease,
        origin: run.clients.origin,
        seen: Arc::clone(&seen),
    });
    let holder = run.clients.runtime.spawn(holder.hold());
    run.until(SETTLE, |_| seen.lock().renewed.is_some());
    // Its polls make the leader tick, so the cluster is idle only without them.
    run.until(lease.mul_f64(random_range(0.0..0.7)), |_| false);
    run.clients.runtime.spawn(duplicate.poll());
    let is_taken_over = |_: &Run| seen.lock().taken_over.is_some();

    run.suffer(first, length);
    let ended = run.now;
    let is_renewed = |_: &Run| seen.lock().renewed.is_some_and(|(_, answered)| answered > ended);
    run.until(RETURN, is_renewed);
    let is_kept = is_renewed(&run);
    let mut wrong = Vec::new();
    if is_taken_over(&run) {
        wrong
            .push(format!("kept: the lease was taken over {:?} after the outage", run.now - ended));
    }

    holder.abort();
    let (mut served, mut outages) = (Duration::ZERO, 1);
    while wrong.is_empty() && !is_taken_over(&run) {
        if !run.commits_within(SETTLE) {
            wrong.push("the cluster does not commit after an outage".to_owned());
        }
        let began = run.now;
        run.until(ms(random_range(1000..6000)), is_taken_over);
        served += run.now - began;
        if served > lease + COST * outages {
            wrong.push(format!(
                "freed: still held after {served:?} of service and {outages} outages"
            ));
        }
        if !is_taken_over(&run) {
            run.suffer(OUTAGES[random_range(0..OUTAGES.len())], ms(random_range(1000..8000)));
            outages += 1;
        }
    }
    if let Seen { renewed: Some((sent, _)), taken_over: Some(taken) } = *seen.lock()
        && taken + STEP < sent + lease
    {
        wrong.push(format!("freed: taken over at {taken:?}, after a heartbeat at {sent:?}"));
    }
    let counts = serde_json::json!({ "leases kept": u64::from(is_kept) });
    run.report(seed, &story, &wrong, counts, BTreeMap::from([("outages", outages.into())]))
}

impl Run {
    fn suffer(&mut self, outage: Outage, length: Duration) {
        self.note(&format!("{outage:?} for {length:?}"));
        let leader = self.leader().unwrap_or(1);
        let (next, last) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let ids = |victims| match victims {
            Victims::Followers => vec![next, last],
            Victims::LeaderAndFollower => vec![leader, next],
            Victims::All => vec![leader, next, last],
        };
        match outage {
            Outage::Freeze(victims) => self.frozen.extend(ids(victims)),
            Outage::Kill(victims) => ids(victims).into_iter().for_each(|id| self.kill(id)),
            Outage::CutAllLinks => (1..=3).for_each(|id| self.network.cut(id, id % 3 + 1)),
        }
        self.until(length, |_| false);
        self.frozen.clear();
        self.network.restore_cut_links();
        if let Outage::Kill(victims) = outage {
            ids(victims).into_iter().for_each(|id| self.restart(id));
        }
        self.note("healed");
    }
}
