//! A run of `--quorum-loss`: after the leader has lost its majority, a healthy majority must commit again
//! within a bound. Either the only remaining link stalls for 1 to 10 seconds, or the leader of five voters
//! reaches only one of them.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::random_range;
use tenure_network::Profile;

use super::host::STEP;
use super::{Run, SETTLE, ms};
use crate::Variant;
use crate::run::Report;

/// One way of the longest round trip that the profile `auto` is made for.
const FAR: Duration = ms(150);

/// A run whose last fault has just begun or ended, and the time in which the cluster must commit.
struct Case {
    run: Run,
    story: String,
    bound: Duration,
}

/// Four seeds in a row have each case.
pub(crate) fn run(seed: u64, variant: Variant, shows: bool) -> Report {
    let Case { mut run, story, bound } = match seed % 4 {
        0 => stalled_link(Profile::Lan, shows),
        1 => stalled_link(Profile::Auto, shows),
        2 => partial_partition(Profile::Lan, STEP, shows),
        _ => partial_partition(Profile::Auto, FAR, shows),
    };
    run.note(&story);
    let (began, bound) = (run.now, bound * variant.slack);
    let commits = run.commits_within(SETTLE);
    let took = run.now - began;
    let late =
        (!commits || took > bound).then(|| format!("no commit for {took:?}, over {bound:?}"));
    let seen = serde_json::json!({ "ms until a commit": took.as_millis() });
    run.report(seed, &story, &Vec::from_iter(late), seen, BTreeMap::from([("quorum loss", 1)]))
}

/// A cluster that has committed, and has measured its links. Returns its leader, too.
fn settled(voters: u64, profile: Profile, distance: Duration, shows: bool) -> (Run, u64) {
    let mut run = Run::new(voters, profile, distance, shows);
    assert!(run.commits_within(SETTLE), "a cluster without faults commits");
    run.until(ms(random_range(3000..4000)), |_| false);
    let leader = run.leader().expect("a cluster without faults has a leader");
    (run, leader)
}

/// One voter is down, and the link between the other two stalls.
fn stalled_link(profile: Profile, shows: bool) -> Case {
    let (mut run, leader) = settled(3, profile, STEP, shows);
    let follower = leader % 3 + 1;
    run.kill(follower % 3 + 1);
    run.until(ms(1000), |_| false);
    let stall = ms(random_range(1000..10_000));
    run.network.cut(leader, follower);
    run.until(stall, |_| false);
    run.network.restore_cut_links();
    Case {
        run,
        story: format!("{profile:?}: the only link has stalled for {stall:?}"),
        bound: ms(1500),
    }
}

/// The leader reaches only one of four followers, whose vote the others need.
fn partial_partition(profile: Profile, distance: Duration, shows: bool) -> Case {
    let (mut run, leader) = settled(5, profile, distance, shows);
    let follower = |step: u64| (leader + step - 1) % 5 + 1;
    run.kill(follower(2));
    run.network.cut(leader, follower(3));
    run.network.cut(leader, follower(4));
    let bound = if profile == Profile::Auto { ms(20_000) } else { ms(8000) };
    Case { run, story: format!("{profile:?}: the leader reaches one voter"), bound }
}
