use tenure_state_machine::placement::Preference;

use super::Action::{Prefer, Promote, Resign};
use super::*;

const MIB: u64 = 1024 * 1024;

/// A member from words like `learner sync=2500`. A `hidden` one responds only to the followers.
fn member(words: &str) -> Observed {
    let sync = Duration::from_millis(1);
    let mut report =
        Report { sync, free_bytes: u64::MAX, min_free_bytes: 256 * MIB, ..Report::default() };
    let mut member = Observed { is_voter: true, ..Observed::default() };
    for word in words.split_whitespace() {
        let (name, number) = word.split_once('=').unwrap_or((word, "0"));
        let number: u32 = number.parse().unwrap();
        let ms = Duration::from_millis(number.into());
        match name {
            "ok" => {}
            "sync" => report.sync = ms,
            "cpu" => report.scheduling = ms,
            "net" => report.network = ms,
            "free" => report.free_bytes = u64::from(number) * MIB,
            "damaged" => report.is_damaged = true,
            "voters" => report.voters = Some(number),
            "learner" => member.is_voter = false,
            "dead" | "hidden" => member.silence = MINUTE,
            "lag" => member.lag = ms,
            "unreported" | "cut" | "records" | "needs" => {}
            _ => panic!("{word}"),
        }
    }
    let reports = !words.contains("unreported") && member.silence.is_zero();
    Observed { report: reports.then_some(report), is_full: report.is_full(), ..member }
}

/// The number of a word like `records=9`.
fn number(words: &str, name: &str) -> Option<u64> {
    words
        .split_whitespace()
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}

/// Node 1 leads at first.
struct Cluster {
    verdict: Verdict,
    facts: Facts,
}

impl Cluster {
    fn preferring(wanted: &[&str]) -> Self {
        let regions = |names: &[&str]| Vec::from_iter(names.iter().map(|it| it.parse().unwrap()));
        let placement = Placement {
            regions: (1..).zip(regions(&["eu", "us", "ap", "us"])).collect(),
            prefer: Preference::Regions(regions(wanted)),
            moved_ms: None,
        };
        let facts = Facts {
            term: 1,
            leader: 1,
            members: BTreeMap::new(),
            details: BTreeMap::new(),
            probed: ProbedLinks::default(),
            catch_up_bytes: BTreeMap::new(),
            reclaiming: BTreeSet::new(),
            tables_hang: false,
            has_slow_reads: false,
            resigned_with_slow_reads: BTreeSet::new(),
            is_overloaded: false,
            placement,
            now_ms: Some(0),
            election: Duration::from_secs(1),
        };
        Self { verdict: Verdict::default(), facts }
    }

    /// Runs up to the first action, and returns it with its second.
    fn run(&mut self, seconds: u32, members: &str) -> Option<(u32, Action)> {
        self.facts.members = (1..).zip(members.split(',').map(member)).collect();
        let all = (1..).zip(members.split(','));
        for (id, words) in all.clone() {
            let alive = all.clone().filter(|(_, it)| !it.contains("dead")).map(|(id, _)| id);
            let reaches = alive.filter(|other| number(words, "cut") != Some(*other)).collect();
            let mib = |name| number(words, name).map(|mib| mib * MIB);
            self.facts.details.insert(id, Details { reaches, record_bytes: mib("records") });
            self.facts.catch_up_bytes.extend(mib("needs").map(|bytes| (id, bytes)));
        }
        (1..=seconds * ROUNDS).find_map(|round| {
            let Decision { verdict, action, space, .. } = judge(&self.verdict, &self.facts);
            (self.verdict, self.facts.reclaiming) = (verdict, space.reclaiming);
            if matches!(action, Some(Resign(_))) && self.facts.has_slow_reads {
                self.facts.resigned_with_slow_reads.insert(self.facts.leader);
            }
            if let Some(Resign(to) | Prefer(to)) = action {
                (self.facts.leader, self.facts.term) = (to, self.facts.term + 1);
            }
            Some((round / ROUNDS, action?))
        })
    }
}

#[test]
fn conditions_and_actions() {
    #[rustfmt::skip]
    let table = [
        ("ok, ok, ok",                       "healthy healthy healthy",       None),
        ("sync=40, ok, ok",                  "healthy healthy healthy",       None),
        ("sync=90, sync=30, sync=30",        "healthy healthy healthy",       None),
        ("sync=90, ok, ok",                  "slow_disk healthy healthy",     Some(Resign(2))),
        ("cpu=300 sync=300, ok, ok",         "cpu_starved healthy healthy",   Some(Resign(2))),
        ("net=300, ok, ok",                  "slow_network healthy healthy",  Some(Resign(2))),
        ("ok, sync=2500, lag=9000",          "healthy slow_disk lagging",     None),
        ("sync=600, sync=600, sync=600",     "slow_disk slow_disk slow_disk", None),
        ("sync=260, sync=240, sync=240",     "slow_disk healthy healthy",     None),
        ("sync=2500, sync=2500, ok",         "slow_disk slow_disk healthy",   None),
        ("sync=2500, dead, ok",              "slow_disk silent healthy",      None),
        ("sync=2500, hidden, ok",            "slow_disk silent healthy",      Some(Resign(3))),
        ("sync=300, hidden, ok",             "slow_disk silent healthy",      None),
        ("sync=2500, lag=1500, ok",          "slow_disk healthy healthy",     Some(Resign(3))),
        ("sync=2500, unreported, ok",        "slow_disk unknown healthy",     None),
        ("sync=2500, free=200, unreported",  "slow_disk disk_full unknown",   None),
        ("sync=300, unreported, unreported", "slow_disk unknown unknown",     None),
        ("free=100, ok, ok",                 "disk_full healthy healthy",     Some(Resign(2))),
        ("free=200, dead, ok",               "disk_full silent healthy",      Some(Resign(3))),
        ("free=100, free=200, free=200",     "disk_full disk_full disk_full", None),
        ("free=100, learner",                "disk_full healthy",             None),
        ("damaged, damaged, ok",             "damaged damaged healthy",       Some(Resign(3))),
        ("sync=90, cut=3, cut=2",            "slow_disk healthy healthy",     None),
        ("free=100, cut=3, cut=2",           "disk_full healthy healthy",     Some(Resign(2))),
        ("free=100, cut=4, ok, learner",     "disk_full healthy healthy healthy", Some(Resign(3))),
        ("voters=3, learner voters=3",       "healthy healthy",               None),
        ("voters=3, learner voters=3, learner voters=3", "healthy healthy healthy", Some(Promote(2, Some(3)))),
        ("voters=3, ok, learner voters=3",   "healthy healthy healthy",       Some(Promote(3, None))),
        ("voters=2, learner voters=2",       "healthy healthy",               Some(Promote(2, None))),
        ("voters=2, learner",                "healthy healthy",               None),
        ("ok, learner voters=3",             "healthy healthy",               None),
        ("voters=1, learner voters=3",       "healthy healthy",               None),
        ("voters=2, learner voters=2 sync=90", "healthy slow_disk",           None),
        ("voters=2, learner voters=2 lag=1500", "healthy healthy",            None),
    ];
    for (members, conditions, action) in table {
        let mut cluster = Cluster::preferring(&[]);
        assert_eq!(cluster.run(10, members).map(|(_, action)| action), action, "{members}");
        let found = cluster.verdict.members.values().map(|member| member.condition.name());
        assert_eq!(Vec::from_iter(found).join(" "), conditions, "{members}");
    }
}

#[test]
fn a_slow_voter_is_the_last_resort_of_a_leader_that_can_only_follow() {
    for (leader, followers, tables_hang, action) in [
        ("free=100", "sync=300, dead", false, Some(Resign(2))),
        ("free=100", "sync=300, ok", false, Some(Resign(3))),
        ("free=100", "sync=2500, dead", false, None),
        ("sync=2500", "sync=300, free=100", true, Some(Resign(2))),
        ("sync=2500", "sync=300, sync=300", false, None),
    ] {
        let mut cluster = Cluster::preferring(&[]);
        assert_eq!(cluster.run(10, &format!("ok, {followers}")), None);
        let members = format!("{leader}, {followers}");
        cluster.facts.tables_hang = tables_hang;
        assert_eq!(cluster.run(10, &members).map(|(_, action)| action), action, "{members}");
        cluster.facts.tables_hang = false;
        assert_eq!(cluster.run(200, &members), None, "{members}");
    }
}

#[test]
fn a_leader_resigns_to_voters_that_lag_only_if_its_large_packets_do_not_pass() {
    for (members, passes, action) in [
        ("net=1000, lag=9000, lag=9000", false, Some(Resign(2))),
        ("net=1000, lag=9000, ok", false, Some(Resign(3))),
        ("net=1000, lag=9000, lag=9000", true, None),
    ] {
        let mut cluster = Cluster::preferring(&[]);
        cluster.facts.probed.0 = [((1, 2), passes), ((1, 3), passes), ((2, 3), true)].into();
        assert_eq!(cluster.run(10, members).map(|it| it.1), action, "{members}: {passes}");
    }
}

#[test]
fn leadership_moves_only_to_a_voter_whose_probes_pass() {
    let (yes, no) = (Some(true), Some(false));
    // The links are 1-2, 1-3 and 2-3.
    for (members, links, action) in [
        ("net=1000, ok, ok", [no, no, yes], Some(Resign(2))),
        ("net=1000, ok, ok", [no, no, no], None),
        ("net=1000, ok, ok", [no, no, None], None),
        ("free=100, ok, ok", [no, no, no], Some(Resign(2))),
        ("free=100, ok, ok", [no, yes, yes], Some(Resign(3))),
        ("sync=2500, ok, lag=1500", [no, yes, no], None),
    ] {
        let mut cluster = Cluster::preferring(&[]);
        let known = [(1, 2), (1, 3), (2, 3)].into_iter().zip(links);
        cluster.facts.probed.0 = known.filter_map(|(link, it)| Some((link, it?))).collect();
        assert_eq!(cluster.run(10, members).map(|it| it.1), action, "{members}: {links:?}");
    }
    let mut cluster = Cluster::preferring(&["us"]);
    cluster.facts.probed.0.insert((2, 3), false);
    assert_eq!(cluster.run(100, "ok, ok, ok"), None);
}

#[test]
fn rare_stalls_move_no_leader_and_frequent_ones_do() {
    let mut cluster = Cluster::preferring(&[]);
    for _ in 0..100 {
        assert_eq!(
            (cluster.run(1, "sync=900, ok, ok"), cluster.run(3, "ok, ok, ok")),
            (None, None)
        );
    }
    let stall = |_| cluster.run(1, "sync=900, ok, ok").or_else(|| cluster.run(1, "ok, ok, ok"));
    assert_eq!((0..4).find_map(stall).map(|(_, action)| action), Some(Resign(2)));
}

#[test]
fn an_overloaded_leader_with_late_timers_stays_while_it_can_serve() {
    for (members, action) in [
        ("cpu=300, ok, ok", None),
        ("cpu=1200, ok, ok", Some(Resign(2))),
        ("sync=300, ok, ok", Some(Resign(2))),
    ] {
        let mut cluster = Cluster::preferring(&[]);
        cluster.facts.is_overloaded = true;
        assert_eq!(cluster.run(10, members).map(|(_, action)| action), action, "{members}");
    }
}

#[test]
fn a_preferred_region_must_reach_all_members() {
    let mut cluster = Cluster::preferring(&["us"]);
    assert_eq!(cluster.run(100, "ok, cut=3, cut=2"), None);
    assert_eq!(cluster.run(100, "ok, cut=3, dead").map(|(_, action)| action), Some(Prefer(2)));
}

#[test]
fn only_a_leader_that_has_itself_resigned_for_a_delay_is_dismissed() {
    let mut cluster = Cluster::preferring(&[]);
    for (members, has_resigned) in [
        ("sync=600, sync=600, ok", false),
        ("sync=600, ok, ok", true),
        ("ok, ok, sync=200", false),
        ("ok, ok, free=1", false),
    ] {
        cluster.run(10, members);
        assert_eq!(cluster.verdict.has_resigned(cluster.facts.round()), has_resigned, "{members}");
    }
}

#[test]
fn moves_are_a_minute_apart_unless_the_leader_cannot_serve() {
    for (next, after) in [("ok, sync=200, ok", 60), ("ok, sync=2500, ok", 2), ("ok, free=1, ok", 0)]
    {
        let mut cluster = Cluster::preferring(&[]);
        assert_eq!(cluster.run(10, "sync=200, ok, ok"), Some((2, Resign(2))));
        assert_eq!(cluster.run(100, next), Some((after, Resign(3))), "{next}");
    }
}

#[test]
fn reads_that_slow_down_each_leader_move_it_once_but_a_failed_disk_always_does() {
    for (has_slow_reads, fault) in
        [(true, "ok, sync=8000, ok"), (true, "ok, free=1, ok"), (false, "ok, sync=300, ok")]
    {
        let mut cluster = Cluster::preferring(&["eu"]);
        cluster.facts.has_slow_reads = true;
        assert_eq!(cluster.run(10, "sync=1500, ok, ok"), Some((2, Resign(2))));
        assert_eq!(cluster.run(600, "ok, sync=1500, ok"), None);
        cluster.facts.has_slow_reads = has_slow_reads;
        assert_eq!(cluster.run(1, fault), Some((0, Resign(3))), "{fault}");
    }
}

#[test]
fn a_hiccup_of_the_predecessor_does_not_keep_a_leader_with_slow_reads() {
    let mut cluster = Cluster::preferring(&[]);
    assert_eq!(cluster.run(10, "sync=1500, ok, ok"), Some((2, Resign(2))));
    cluster.facts.has_slow_reads = true;
    assert_eq!(cluster.run(100, "ok, sync=2500, ok"), Some((2, Resign(3))));
}

#[test]
fn promotion_prefers_connected_learners_and_then_other_regions() {
    // The regions are eu, us, ap and us.
    for (members, action) in [
        ("voters=3, learner voters=3, learner voters=3, ok", Promote(3, None)),
        ("voters=3, learner voters=3, learner voters=3 cut=4, ok", Promote(2, None)),
        ("voters=3, learner voters=3, learner voters=3 lag=1500, ok", Promote(2, None)),
        (
            "voters=3, learner voters=3 cut=3, learner voters=3, learner voters=3",
            Promote(3, Some(4)),
        ),
    ] {
        assert_eq!(Cluster::preferring(&[]).run(10, members), Some((3, action)), "{members}");
    }
}

#[test]
fn leadership_returns_to_the_preferred_region_later_after_each_relapse() {
    let mut cluster = Cluster::preferring(&["eu", "ap"]);
    for probation in [60, 120, 240, 480, 960, 960] {
        assert_eq!(cluster.run(10, "free=100, ok, ok"), Some((0, Resign(3))));
        assert_eq!(cluster.run(100, "free=100, ok, ok"), None);
        assert!(cluster.verdict.should_yield(1) && !cluster.verdict.should_yield(2));
        assert_eq!(cluster.run(1000, "ok, ok, ok"), Some((probation, Prefer(1))));
    }
}

#[test]
fn a_region_is_not_preferred_while_one_of_its_links_flaps() {
    let mut cluster = Cluster::preferring(&["us"]);
    for _ in 0..5 {
        assert_eq!(cluster.run(1, "ok, ok, ok, dead"), None);
        assert_eq!(cluster.run(10, "ok, ok, ok, ok"), None);
    }
    assert_eq!(cluster.run(20, "ok, ok, ok, dead"), Some((15, Prefer(2))), "it stays down");
}

#[test]
fn a_member_without_space_is_paused_unless_it_is_needed_or_can_free_space() {
    #[rustfmt::skip]
    let table = [
        // members                                           paused   exhausted, wants a snapshot
        ("ok, free=200, ok",                                 &[][..], (false, false)),
        ("ok, free=100, ok",                                 &[2],    (false, false)),
        ("ok, free=100, dead",                               &[],     (false, false)),
        ("ok, free=100, sync=600",                           &[],     (false, false)),
        ("ok, free=100, lag=2000",                           &[],     (false, false)),
        ("ok, free=10, sync=600",                            &[2],    (false, false)),
        ("ok, free=10, dead",                                &[],     (true, false)),
        ("ok, free=10, free=100, learner free=100",          &[2, 4], (false, false)),
        ("ok, dead, dead",                                   &[],     (false, false)),
        ("records=900, free=100 records=900 needs=1, ok",    &[2],    (false, false)),
        ("records=500, free=100 records=900 needs=80, ok",   &[],     (false, false)),
        ("records=500, free=100 records=900 needs=90, ok",   &[2],    (false, false)),
        ("records=50, free=100 records=900 needs=90, ok",    &[2],    (false, true)),
        ("records=0, free=10 records=900 needs=1, ok",       &[2],    (false, false)),
    ];
    for (members, paused, flags) in table {
        let mut cluster = Cluster::preferring(&[]);
        cluster.run(3, members);
        let space = judge(&cluster.verdict, &cluster.facts).space;
        assert_eq!(Vec::from_iter(space.paused), paused, "{members}");
        assert_eq!((space.is_exhausted, space.wants_snapshot), flags, "{members}");
    }
}

#[test]
fn a_member_may_stop_if_the_other_voters_are_a_healthy_majority() {
    for (members, may_stop) in [
        ("ok, ok, unreported", &[1, 2, 3][..]),
        ("ok, free=100, ok", &[2]),
        ("ok, lag=1500, ok, learner", &[2, 4]),
        ("ok, dead, ok, ok, ok", &[1, 2, 3, 4, 5]),
        ("ok, dead, sync=600, ok, ok", &[2, 3]),
        ("ok, ok", &[]),
        ("ok, cut=3, cut=2", &[2, 3]),
    ] {
        let mut cluster = Cluster::preferring(&[]);
        let mut allowed = |seconds| {
            cluster.run(seconds, members);
            let (verdict, election) = (&cluster.verdict, cluster.facts.election);
            let ids = verdict.members.keys().copied();
            Vec::from_iter(
                ids.filter(|id| verdict.check_stop(*id, &cluster.facts.details, election).is_ok()),
            )
        };
        assert!(allowed(1).is_empty(), "a new leader knows no lags: {members}");
        assert_eq!(allowed(3), may_stop, "{members}");
    }
}

#[test]
fn too_few_voters_are_a_finding() {
    for (members, reasons) in [
        ("ok", ""),
        ("ok, unreported, ok, learner", ""),
        ("ok, learner, learner", "only 1 of 3 members are voters"),
        ("voters=5, ok, ok", "the cluster has 3 of the 5 voters that --voters asks for"),
    ] {
        let mut cluster = Cluster::preferring(&[]);
        cluster.run(1, members);
        let findings = cluster.verdict.explain(&cluster.facts.probed).findings.into_iter();
        assert_eq!(findings.map(|finding| finding.reason).collect::<String>(), reasons);
    }
}
