//! In which region the leader should be. Callers near the leader save a cross-region round trip.

use tenure_state_machine::placement::{Placement, Preference};

/// The minimum time between moves to a preferred region, in milliseconds of cluster time.
const BETWEEN_MOVES_MS: u64 = 60_000;
/// With `auto`, another region must have half again as many first attempts as the leader's, and this
/// many more. Each of them saves a round trip, and a move stops all writes for a few.
const MARGIN: u64 = 300;

/// The place of a member's region in the operator's list. Lower is better.
pub(crate) fn rank(placement: &Placement, id: u64) -> usize {
    let Preference::Regions(wanted) = &placement.prefer else { return usize::MAX };
    let region = placement.regions.get(&id);
    wanted.iter().position(|wanted| Some(wanted) == region).unwrap_or(usize::MAX)
}

/// Which of the `ready` voters should take over from `leader`, if any.
pub(super) fn choose(
    placement: &Placement,
    leader: u64,
    ready: &[u64],
    first_attempts: impl Fn(u64) -> u64,
    now_ms: u64,
) -> Option<u64> {
    if placement.moved_ms.is_some_and(|moved| now_ms < moved.saturating_add(BETWEEN_MOVES_MS)) {
        return None;
    }
    let region = |id: u64| placement.regions.get(&id);
    let ready = ready.iter().copied();
    match &placement.prefer {
        Preference::None => None,
        Preference::Regions(_) => {
            let rank = |id| rank(placement, id);
            ready.min_by_key(|id| rank(*id)).filter(|best| rank(*best) < rank(leader))
        }
        Preference::Auto => {
            let load = |id| {
                let there = placement.regions.keys().filter(|other| region(**other) == region(id));
                there.map(|other| first_attempts(*other)).fold(0, u64::saturating_add)
            };
            let needed = load(leader).saturating_add(load(leader) / 2 + MARGIN);
            ready.max_by_key(|id| load(*id)).filter(|best| load(*best) >= needed)
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_state_machine::placement::{PlacementChange, Region};

    use super::*;

    fn regions<const N: usize>(names: [&str; N]) -> Vec<Region> {
        names.iter().map(|name| name.parse().unwrap()).collect()
    }

    fn placement(prefer: Preference) -> Placement {
        let regions = (1..).zip(regions(["eu", "eu", "us", "us", "ap"])).collect();
        Placement { regions, prefer, moved_ms: None }
    }

    #[test]
    fn the_leader_moves_to_the_best_ready_region_and_then_not_for_a_minute() {
        let mut placement = placement(Preference::Regions(regions(["eu", "us"])));
        let to = |leader, ready: &[u64]| choose(&placement, leader, ready, |_| 0, 0);
        assert_eq!((to(5, &[3, 2]), to(5, &[3]), to(3, &[2, 4])), (Some(2), Some(3), Some(2)));
        assert_eq!((to(1, &[2, 3]), to(3, &[4, 5])), (None, None));
        placement.apply(&PlacementChange::Moving, 1000);
        let at = |now_ms| choose(&placement, 3, &[2], |_| 0, now_ms);
        assert_eq!((at(60_999), at(61_000)), (None, Some(2)));
    }

    #[test]
    fn auto_follows_a_load_that_pays_for_the_move() {
        let to = |load: [u64; 5]| {
            let first_attempts = |id| load[usize::try_from(id).unwrap() - 1];
            choose(&placement(Preference::Auto), 1, &[2, 3, 5], first_attempts, 0)
        };
        assert_eq!(to([500, 500, 900, 900, 1700]), Some(3));
        assert_eq!(to([500, 500, 900, 899, 1700]), None);
        assert_eq!(to([0, 9000, 0, 0, 0]), None);
        assert_eq!(to([0, 0, 0, 0, 299]), None);
    }
}
