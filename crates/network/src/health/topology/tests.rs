use super::*;

/// Five voters, of which the first leads, with every possible set of cuts between the followers.
fn all_topologies() -> impl Iterator<Item = Topology> {
    (0..1 << 12).map(|bits| {
        let pairs = (2..=5).flat_map(|from| (2..=5).map(move |to| (from, to)));
        let pairs = pairs.filter(|(from, to)| from != to).enumerate();
        let cuts = pairs.filter(|(bit, _)| bits >> bit & 1 == 1).map(|(_, cut)| cut).collect();
        Topology { leader: 1, voters: (1..=5).collect(), cuts, ..Topology::default() }
    })
}

#[test]
fn the_leader_may_leave_exactly_if_an_election_succeeds_with_any_logs() {
    for topology in all_topologies() {
        // Two bits for the length of each follower's log.
        let has_winner = |logs: u64| {
            let length = |id: u64| logs >> (2 * (id - 2)) & 3;
            let grants = |voter, candidate| {
                length(voter) <= length(candidate) && !topology.cuts.contains(&(candidate, voter))
            };
            (2..=5).any(|candidate| (2..=5).filter(|voter| grants(*voter, candidate)).count() >= 3)
        };
        let elects = (0..1 << 8).all(has_winner);
        for step in [Step::Stop(1), Step::Remove(1)] {
            assert_eq!(topology.after(step).is_ok(), elects, "{step:?}: {topology:?}");
        }
    }
}

#[test]
fn cuts_between_followers_matter_only_if_the_leader_changes() {
    for topology in all_topologies() {
        for step in [Step::Stop(2), Step::Remove(2), Step::Promote(&[6])] {
            assert!(topology.after(step).is_ok(), "{step:?}: {topology:?}");
        }
        let lost = (3..=5).filter(|to| topology.cuts.contains(&(2, *to))).count();
        let cut_off = topology.after(Step::Transfer(2)).ok().map(|risk| risk.cut_off);
        assert_eq!(cut_off, (lost < 3).then_some(lost), "{topology:?}");
    }
}
