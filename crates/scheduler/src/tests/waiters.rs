use super::*;

impl Leader {
    /// The handle is the number of the attempt.
    fn join(&mut self, number: u64, limit: u16) -> AcquirerId {
        self.scheduler.waiters.join(&attempt("a", number), limit, number, 0, self.now)
    }

    fn leave(&mut self, id: &AcquirerId) {
        self.scheduler.waiters.leave(id, true, self.now);
    }

    fn turns<const N: usize>(&mut self, ids: [&AcquirerId; N]) -> [Turn; N] {
        ids.map(|id| self.scheduler.waiters.turn(id))
    }
}

#[test]
fn a_change_wakes_the_watchers_and_the_first_acquirer_and_its_leaving_wakes_the_next() {
    let mut leader = Leader::new();
    let watcher = leader.scheduler.waiters.watch(&name("a"), Watcher::OfState, 9);
    assert!(!leader.scheduler.waiters.has_acquirers(&name("a")));
    let [first, second, _] = [1, 2, 3].map(|number| leader.join(number, 1));
    assert!(leader.scheduler.waiters.has_acquirers(&name("a")));
    leader.scheduler.waiters.applied(&[name("b")]);
    leader.leave(&second);
    assert_eq!(leader.woken(), []);
    leader.scheduler.waiters.applied(&[name("a").slot(2)]);
    assert_eq!(leader.woken(), [1, 9]);
    leader.leave(&first);
    assert_eq!(leader.woken(), [3]);
    leader.scheduler.waiters.wake_all();
    assert_eq!((leader.woken(), leader.scheduler.waiters.count()), (vec![3, 9], 2));
    leader.scheduler.waiters.unwatch(&watcher);
    assert_eq!(leader.scheduler.waiters.count(), 1);
}

#[test]
fn a_position_passes_to_the_next_request_of_its_attempt_but_not_for_ever() {
    let mut leader = Leader::new();
    let [old, second, new] = [1, 2, 1].map(|number| leader.join(number, 1));
    assert!(leader.woken().contains(&1));
    leader.leave(&old);
    assert_eq!(leader.turns([&old, &new, &second]), [Turn::Superseded, Turn::First, Turn::Later]);
    assert_eq!(leader.scheduler.waiters.handle_of(&attempt("a", 2)), Some(&2));
    leader.leave(&new);
    for (away, turn) in [(9999, Turn::First), (10_000, Turn::Later)] {
        assert_eq!(leader.turns([&second]), [Turn::First]);
        leader.now += ms(away);
        let back = leader.join(1, 1);
        assert_eq!(leader.turns([&back]), [turn]);
        leader.leave(&back);
    }
}

#[test]
fn a_result_is_passed_down_the_line_without_waking_all_at_once() {
    let mut leader = Leader::new();
    let ids: Vec<_> = (0..200).map(|number| leader.join(number, 1)).collect();
    for (result, woken) in [(7, 64), (7, 0), (8, 64)] {
        leader.scheduler.waiters.share(&name("a"), token(result));
        assert_eq!(leader.woken(), Vec::from_iter(0..woken));
    }
    for (id, next) in ids[1..].iter().zip(64..200) {
        leader.leave(id);
        assert_eq!(leader.woken(), [next]);
    }
}

#[test]
fn a_smaller_limit_does_not_block_the_slots_beyond_it_and_only_urgency_overtakes() {
    let mut leader = Leader::new();
    let ids =
        [(0, 1), (1, 4), (2, 4), (3, 4), (4, 4)].map(|(number, limit)| leader.join(number, limit));
    let mut reserve = |who: usize, is_urgent| {
        let reserved = leader.scheduler.waiters.reserve(&ids[who], &[0, 1, 2, 3], is_urgent, 1);
        reserved.map(|it| it.name.slot_number())
    };
    assert_eq!(
        [2, 1, 1, 2, 0].map(|who| reserve(who, false)),
        [None, Some(1), None, Some(2), Some(0)]
    );
    assert_eq!([4, 4, 3].map(|who| reserve(who, true)), [Some(3), None, Some(0)]);
}

#[test]
fn an_acquire_follows_a_release_unless_it_is_outdated_watched_or_too_large() {
    for (watcher, term, releases, follows) in [
        (Watcher::OfHolder, 1, 255, true),
        (Watcher::OfHolder, 1, 256, false),
        (Watcher::OfHolder, 2, 1, false),
        (Watcher::OfState, 1, 1, false),
    ] {
        let mut leader = Leader::new();
        let mut waiter = leader.waiter(77, 2);
        leader.scheduler.waiters.watch(&name("a"), watcher, 9);
        let held = super::step::held(2);
        let step = leader.scheduler.waiters.step(&mut waiter, &slots_at(&held, term, 1));
        assert!(matches!(step, Step::Sleep { .. }), "{step:?}");
        let id = waiter.id;
        leader.submit(vec![release(name("a").slot(1), token(1)); releases]);
        assert_eq!(leader.send().unwrap().contains(&77), follows);
        assert_eq!(leader.turns([&id]) == [Turn::Proposed], follows);
        assert_eq!(leader.commit().last().unwrap().names(), [name("a").slot(1)]);
    }
}

#[test]
fn the_earlier_requests_of_a_frozen_holder_are_dismissed_if_others_wait() {
    let by =
        |holder, number| Acquire { holder: Holder::new(holder).unwrap(), ..attempt("a", number) };
    let abandon =
        Command::Abandon(Release { name: name("a"), token: token(1), not_after_ms: None });
    #[rustfmt::skip]
    let table = [
        // holder, the other waiter, arrival, now, abandoned, dismissed
        ("h", "g", 50,   1100, false, true),
        ("h", "h", 50,   1100, false, false),
        ("",  "g", 50,   1100, false, false),
        ("h", "g", 1100, 1100, false, false),
        ("h", "g", 50,   1099, false, false),
        ("h", "g", 50,   1100, true,  false),
    ];
    for case @ (holder, other, arrived_ms, now_ms, is_abandoned, is_dismissed) in table {
        let (mut leader, mut records) = (Leader::new(), Records::default());
        records.apply(100, vec![Command::Acquire(by(holder, 0))]);
        records.apply(200, Vec::from_iter(is_abandoned.then(|| abandon.clone())));
        let waiters = &mut leader.scheduler.waiters;
        let id = waiters.join(&by(holder, 1), 1, 1, arrived_ms, ms(0));
        waiters.join(&by(other, 2), 1, 2, 0, ms(0));
        waiters.suspect_holder_of(&name("a"), &records.get(&name("a")).unwrap(), now_ms);
        assert_eq!(waiters.turn(&id) == Turn::Dismissed, is_dismissed, "{case:?}");
        assert_eq!(waiters.woken(), Vec::from_iter(is_dismissed.then_some(1)));
    }
}

#[test]
fn a_frozen_process_is_recognized_in_the_names_of_its_requests() {
    let by =
        |holder, number| Acquire { holder: Holder::new(holder).unwrap(), ..attempt("a", number) };
    for case @ (holder, waiter, is_dismissed) in [
        ("web:1 | POST /pay 0000000a", "web:1 | POST /pay 0000000b", true),
        ("web:1 | POST /a | b", "web:1", true),
        ("web:1 | POST /pay", "web:12 | POST /pay", false),
        ("web|1", "web|2", false),
        (" | POST /pay", " | POST /pay", false),
    ] {
        let (mut leader, mut records) = (Leader::new(), Records::default());
        records.apply(100, vec![Command::Acquire(by(holder, 0))]);
        let waiters = &mut leader.scheduler.waiters;
        let id = waiters.join(&by(waiter, 1), 1, 1, 50, ms(0));
        waiters.join(&by("other", 2), 1, 2, 0, ms(0));
        waiters.suspect_holder_of(&name("a"), &records.get(&name("a")).unwrap(), 1100);
        assert_eq!(waiters.turn(&id) == Turn::Dismissed, is_dismissed, "{case:?}");
    }
}
