//! A run of `--founders`: a second node 1, the *rival*, founds a cluster with the same ID while it
//! reaches no other node. With even seeds, both founders start together. With odd seeds, the first one
//! loses its disk after its cluster has formed, and is installed again.
//!
//! All nodes wait for three voters. No key may be granted by both clusters. Once the links are back,
//! every node must report the split, also after a restart, and none may stop.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use rand::random_range;
use tenure_api::frame::Ask;
use tenure_network::{JoinMode, Profile};
use tenure_state_machine::ClusterVersion;

use super::host::STEP;
use super::{Run, SETTLE, acquire, ms};
use crate::Variant;
use crate::links::address;
use crate::machine::{Machine, member};
use crate::run::Report;

/// Time limit for a node to report the split, which may need an election.
const DETECTION: Duration = ms(10_000);
/// The keys that are offered to both clusters, in each phase.
const KEYS: u64 = 4;

pub(crate) fn run(seed: u64, _: Variant, shows: bool) -> Report {
    let mut run = Run::new(1, Profile::Lan, STEP, shows);
    expect_three_voters(&run.machines[&1]);
    run.join(2);
    let (story, rival) = match seed % 2 {
        0 => ("two founders start", 3),
        _ => {
            run.join(3);
            assert!(run.commits_within(SETTLE), "a cluster with all its voters commits");
            run.until(ms(random_range(500..2000)), |_| false);
            run.kill(1);
            run.checker.disk_replaced(1);
            ("the founder is installed again", 1)
        }
    };
    run.note(story);
    (1..=3).for_each(|host| run.network.cut(rival, host));
    run.found_rival(rival);
    let mut wrong = run.offer_keys(rival);

    run.network.restore_cut_links();
    let restarted = random_range(1..=3);
    run.kill(restarted);
    run.restart(restarted);
    let unaware = (1..=3).filter(|host| !run.reports_split(*host));
    wrong.extend(unaware.map(|host| format!("{} reports no split", address(host))));
    wrong.extend(run.offer_keys(rival));

    run.kill(rival);
    if rival == 3 {
        run.join(3);
    }
    if !run.commits_within(SETTLE) {
        wrong.push("the cluster does not commit after the split was undone".to_owned());
    }
    let seen = serde_json::json!({ "keys offered to both clusters": 2 * KEYS });
    run.report(seed, story, &wrong, seen, BTreeMap::from([("second founder", 1)]))
}

fn expect_three_voters(machine: &Machine) {
    let mut config = machine.config.lock();
    config.voters = NonZeroU32::new(3);
    config.expected_peers = (1..=3).map(address).collect();
}

impl Run {
    fn join(&mut self, id: u64) {
        self.boot(id, JoinMode::Join(vec![address(1)]));
        expect_three_voters(&self.machines[&id]);
    }

    fn found_rival(&mut self, host: u64) {
        let alone = JoinMode::Bootstrap(BTreeMap::from([(1, member(host))]));
        let rival = Machine::new(1, 1.0, &self.config, alone, ClusterVersion::NEWEST);
        expect_three_voters(&rival);
        // The other invariants are those of one log.
        rival.set_foreign(true);
        self.machines.insert(host, Arc::new(rival.at_address_of(host)));
        self.start(host);
    }

    /// Acquires new keys in both clusters. Returns what was wrong.
    fn offer_keys(&mut self, rival: u64) -> Vec<String> {
        let offer = |_| {
            self.until(ms(random_range(200..1500)), |_| false);
            let key = format!("key-{}", self.now.as_millis());
            let ask = Ask::Command { command: acquire("founders", key.clone()), wait_ms: 0 };
            let granted = [rival, 2].map(|host| self.ask(host, ask.clone()) == Some(Ok(())));
            (granted == [true; 2]).then(|| format!("two founders have both granted {key}"))
        };
        (0..KEYS).filter_map(offer).collect()
    }

    fn reports_split(&mut self, host: u64) -> bool {
        let deadline = self.now + DETECTION;
        while self.now < deadline {
            if self.get(host, "/v1/cluster").contains("split cluster") {
                return true;
            }
            self.until(ms(200), |_| false);
        }
        false
    }
}
