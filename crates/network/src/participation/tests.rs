//! Each rule, the nearest case in which it does not apply, and the order of the rules.

use super::*;

const MINE: Incarnation = Incarnation { generation: 2, random: 7 };
const OTHER: Incarnation = Incarnation { generation: 2, random: 8 };
const EARLIER: Incarnation = Incarnation { generation: 1, random: 7 };
const LATER: Incarnation = Incarnation { generation: 3, random: 7 };
const HERE: Option<Reached> = Some(Reached { term: 4, index: 50 });
const AHEAD: Option<Reached> = Some(Reached { term: 4, index: 51 });

fn build(max: u16) -> Build {
    Build { build: format!("0.{max}.0"), min: 1, max }
}

fn founded(incarnation: Incarnation) -> Option<Founding> {
    Some(Founding { incarnation, index: 2 })
}

#[test]
fn the_facts_decide_whether_a_node_starts_joins_or_stops() {
    let [oldest, older, this, newest] = [2, 3, 5, 8].map(build);
    let active = Own {
        id: 1,
        cluster_id: "c",
        dir: Path::new("d"),
        build: &this,
        applied: 50,
        incarnation: Some(MINE),
        reached: HERE,
        has_entries: true,
        is_active: true,
    };
    let starting = Own { is_active: false, ..active };
    let empty =
        Own { applied: 0, incarnation: None, reached: None, has_entries: false, ..starting };
    let unfounded = |applied| Own { applied, incarnation: None, ..active };

    let restart =
        |is_only_voter, is_known_behind| Facts::Restart { is_only_voter, is_known_behind };
    let bootstrap = |is_alone, was_member, met_successor| Facts::Bootstrap {
        is_alone,
        was_member,
        met_successor,
    };
    let new = Joiner { id: 2, ..Joiner::default() };
    let learner = Joiner { is_member: true, ..new };
    let voter = Joiner { is_voter: true, ..learner };
    let asked = |is_seen| Facts::Join(Joiner { is_seen_by_others: Some(is_seen), ..voter });
    let called = |of, seen| Facts::Called { id: 2, founding: founded(of), seen };
    let runs = |build| Facts::CalledBuild { id: 2, build };
    let caller =
        |of, seen, was_removed| Facts::Caller { id: 2, founding: founded(of), seen, was_removed };
    let sender = |founding, build| Facts::Sender { id: 2, founding, build };
    let copies = |newcomer, running| Facts::Copies { id: 1, rpc: "a:1", newcomer, running };
    let voters = |foreign_majority| Facts::Voters { foreign_majority };

    let (proceed, lost) = ("proceed", "stop: node 1 was here before and lost its data:");
    let foreign = "refuse: node 2 is from incarnation";
    let joiner_lost = "refuse: node 2 was here before";
    let table = [
        (starting, restart(true, true), lost),
        (starting, restart(true, false), proceed),
        (starting, restart(false, true), proceed),
        (empty, Facts::Empty, "stop: node 1 has no log yet"),
        (empty, bootstrap(false, false, false), proceed),
        (empty, bootstrap(true, false, false), proceed),
        (
            empty,
            bootstrap(true, true, false),
            "stop: node 1 was here before and lost its data, and",
        ),
        (empty, bootstrap(false, true, false), lost),
        (empty, bootstrap(false, true, true), lost),
        (empty, bootstrap(false, false, true), "stop: the cluster was restored or recovered"),
        (active, Facts::Join(new), proceed),
        (active, Facts::Join(Joiner { is_seen: true, ..new }), proceed),
        (active, Facts::Join(learner), proceed),
        (
            active,
            Facts::Join(Joiner { is_elsewhere: true, ..learner }),
            "refuse: is already a member",
        ),
        (active, Facts::Join(Joiner { is_seen: true, ..learner }), joiner_lost),
        (active, Facts::Join(Joiner { is_seen: true, ..voter }), joiner_lost),
        (active, Facts::Join(voter), "ask"),
        (active, asked(true), joiner_lost),
        (active, asked(false), proceed),
        (active, called(MINE, HERE), proceed),
        (active, called(MINE, AHEAD), lost),
        (empty, called(MINE, AHEAD), proceed),
        (active, called(OTHER, AHEAD), foreign),
        (active, called(EARLIER, None), foreign),
        (active, called(LATER, AHEAD), "stop: cluster c was restored"),
        (unfounded(1), called(LATER, None), proceed),
        (unfounded(2), called(LATER, None), foreign),
        (starting, runs(&older), proceed),
        (starting, runs(&oldest), "stop: node 2 runs build 0.2.0 with cluster version 2, and"),
        (starting, runs(&newest), "refuse: node 2 runs build"),
        (empty, runs(&newest), "stop: node 2 runs build"),
        (active, runs(&oldest), "refuse: node 2 runs build"),
        (active, caller(MINE, HERE, false), proceed),
        (active, caller(MINE, AHEAD, false), "refuse: node 1 was here before"),
        (active, caller(MINE, AHEAD, true), "refuse: node 2 was removed"),
        (active, caller(LATER, AHEAD, true), foreign),
        (active, sender(founded(MINE), Some(&older)), proceed),
        (active, sender(founded(MINE), Some(&oldest)), "refuse: node 2 runs build"),
        (active, sender(founded(OTHER), None), foreign),
        (active, sender(None, None), "refuse: this node has an incarnation"),
        (empty, sender(None, None), proceed),
        (starting, copies(HERE, HERE), "stop: node 1 already runs at a:1"),
        (starting, copies(HERE, AHEAD), "stop: node 1 already runs at a:1"),
        (starting, copies(AHEAD, None), "stop: node 1 already runs at a:1"),
        (starting, copies(AHEAD, HERE), "refuse: an older copy of node 1 runs at a:1"),
        (active, voters(None), proceed),
        (active, voters(Some(OTHER)), "stop: d is from incarnation 2-00000007 of cluster c"),
        (empty, voters(Some(OTHER)), proceed),
    ];
    for (own, facts, expected) in table {
        let decided = match decide(&own, facts) {
            Decision::Proceed => "proceed".to_owned(),
            Decision::AskMembers => "ask".to_owned(),
            Decision::Refuse(why) => format!("refuse: {why}"),
            Decision::Stop(why) => format!("stop: {why}"),
        };
        assert!(decided.starts_with(expected), "{own:?}\n{facts:?}\n{decided}");
    }
}
