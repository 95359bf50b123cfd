use super::*;

fn queue(leader: &mut Leader, commands: usize) {
    leader.submit(vec![extend("a"); commands]);
}

#[test]
fn the_first_entry_is_sent_at_once_and_the_next_is_batched() {
    let mut leader = Leader::new();
    queue(&mut leader, 1);
    leader.send().unwrap();
    queue(&mut leader, 1);
    let until = leader.now + ms(5);
    assert_eq!(leader.send(), Err(Wait { until: Some(until), weight: Some(255 * 4096) }));
    leader.now = until;
    leader.send().expect("it does not wait for a second round trip");
}

#[test]
fn full_entries_are_sent_at_once_until_the_window_is_full_and_then_stuck() {
    for (round_trip_ms, window) in [(0, 8), (1, 8), (80, 48), (5000, 64)] {
        let mut leader = Leader::new();
        leader.scheduler.set_round_trip(ms(round_trip_ms));
        for _ in 0..window {
            assert_eq!(leader.scheduler.stuck_at(), None);
            queue(&mut leader, 256);
            leader.send().unwrap();
        }
        assert_eq!(leader.scheduler.stuck_at(), Some(leader.now + ms(1000)));
        queue(&mut leader, 256);
        assert_eq!(leader.flush(), None, "{round_trip_ms} ms");
        leader.commit();
        leader.send().unwrap();
    }
}

#[test]
fn an_entry_that_is_cut_short_takes_only_its_weight_of_the_window() {
    let mut leader = Leader::new();
    (0..30).for_each(|_| queue(&mut leader, 129));
    assert_eq!(std::iter::from_fn(|| leader.flush()).count(), 16);
}

#[test]
fn an_entry_lingers_for_the_callers_of_the_last_one() {
    for (callers, missing) in [(10, 10), (60, 4)] {
        let mut leader = Leader::new();
        (0..callers).for_each(|_| queue(&mut leader, 1));
        leader.send().unwrap();
        queue(&mut leader, callers);
        leader.commit();
        queue(&mut leader, missing - 1);
        assert_eq!(
            leader.send(),
            Err(Wait { until: Some(leader.now + ms(1)), weight: Some(4096) })
        );
        queue(&mut leader, 1);
        leader.send().unwrap();
    }
}

#[test]
fn entries_linger_ever_more_rarely_when_callers_do_not_return() {
    let mut leader = Leader::new();
    let lingers = |_: &u32| {
        queue(&mut leader, 10);
        leader.send().expect("nobody else is expected");
        leader.commit();
        queue(&mut leader, 1);
        let before = leader.now;
        leader.drain();
        leader.now > before
    };
    assert_eq!(Vec::from_iter((0..100).filter(lingers)), [0, 5, 14, 31, 64]);
}

/// Sends 100 large results over a link that takes `per_mb` for each. A commit takes `base` on top.
/// Returns the total time, and the longest delay of a commit among the later half.
fn transfer(leader: &mut Leader, base: Duration, per_mb: [u64; 2]) -> (u128, u128) {
    leader.now += ms(10_000);
    for _ in 0..3 {
        queue(leader, 1);
        leader.flush().unwrap();
        leader.now += base;
        leader.commit();
    }
    let Command::Complete(result) = complete("a", 1, MB) else { unreachable!() };
    for token in (1..=100).map(token) {
        leader.submit(vec![Command::Complete(Complete { token, ..result.clone() })]);
    }
    let (began, mut link_free, mut sent, mut longest) =
        (leader.now, leader.now, VecDeque::new(), ms(0));
    for number in 0..100 {
        while leader.flush().is_some() {
            link_free = link_free.max(leader.now) + ms(per_mb[usize::from(number >= 10)]);
            sent.push_back((leader.now, link_free + base));
        }
        if number == 0 {
            assert_eq!(sent.len(), 3, "a burst begins carefully");
            assert_eq!(leader.scheduler.stuck_at(), Some(leader.now + ms(3000)));
        }
        let (at, committed) = sent.pop_front().unwrap();
        leader.now = leader.now.max(committed);
        longest = if number < 50 { ms(0) } else { longest.max(committed - at) };
        leader.commit();
    }
    ((leader.now - began).as_millis(), longest.as_millis())
}

#[test]
fn the_window_keeps_a_link_busy_without_a_long_queue() {
    let mut leader = Leader::new();
    leader.scheduler.set_round_trip(ms(80));
    #[rustfmt::skip]
    let table = [
        // base, time per MB at first and later, maximum total, maximum delay
        (80,  [1, 1],     450,    130),
        (80,  [160, 160], 16_100, 500),
        (80,  [40, 160],  14_000, 500),
        (600, [1, 1],     3700,   650),
        (80,  [900, 900], 90_100, 1800),
    ];
    for (base, per_mb, total, delay) in table {
        let took = transfer(&mut leader, ms(base), per_mb);
        assert!(took.0 <= total && took.1 <= delay, "{base}, {per_mb:?}: {took:?}");
    }
}

#[test]
fn a_measured_window_outlasts_a_short_pause_but_not_a_long_one() {
    for (pause, entries) in [(9999, 8), (10_000, 3)] {
        let mut leader = Leader::new();
        transfer(&mut leader, ms(1), [1, 1]);
        leader.now += ms(pause);
        (1..=8).for_each(|token| _ = leader.submit(vec![complete("a", token, MB)]));
        assert_eq!(std::iter::from_fn(|| leader.flush()).count(), entries, "{pause} ms");
    }
}

#[test]
fn the_window_follows_disks_that_slow_down_under_load_up_to_a_limit() {
    // The reported sync time, the delay of a commit, and the entries in flight in the end.
    for (sync, delay, entries) in [(0, 800, 2), (400, 800, 8), (2000, 4000, 2)] {
        let mut leader = Leader::new();
        leader.scheduler.set_sync(ms(sync));
        (1..=200).for_each(|token| _ = leader.submit(vec![complete("a", token, MB)]));
        let mut sent = 0;
        for _ in 0..12 {
            sent = std::iter::from_fn(|| leader.flush()).count();
            leader.now += ms(delay);
            (0..sent).for_each(|_| drop(leader.commit()));
        }
        assert_eq!(sent.min(8), entries, "{sync} ms");
    }
}

#[test]
fn on_a_slow_link_entries_and_the_window_shrink_below_the_size_of_an_entry() {
    // 100 kB per second.
    let mut leader = Leader::new();
    let mut tokens = 1..;
    let mut in_flight = 0;
    for queued in [3, 50, 50, 50] {
        tokens
            .by_ref()
            .take(queued)
            .for_each(|it| _ = leader.submit(vec![complete("a", it, 10_000)]));
        let entries: Vec<_> = std::iter::from_fn(|| leader.flush()).collect();
        in_flight = entries.concat().len();
        for entry in entries {
            leader.now += ms(100) * u32::try_from(entry.len()).unwrap();
            leader.commit();
        }
    }
    assert!((2..=5).contains(&in_flight), "{in_flight} results");
}

#[test]
fn a_cautious_burst_begins_small_and_soon_fills_a_fast_link() {
    let mut leader = Leader::new();
    leader.scheduler.set_cautious(true);
    (1..=500).for_each(|token| _ = leader.submit(vec![complete("a", token, 10_000)]));
    let [first, second] = [(); 2].map(|()| {
        let entries: Vec<_> = std::iter::from_fn(|| leader.flush()).collect();
        leader.now += ms(2);
        entries.iter().for_each(|_| drop(leader.commit()));
        entries.concat().len()
    });
    assert!(first == 4 && second > 200, "{first}, and then {second}");
}

#[test]
fn the_window_grows_again_after_one_stall_although_it_is_never_empty() {
    let mut leader = Leader::new();
    (1..=20).for_each(|token| _ = leader.submit(vec![complete("a", token, 1000)]));
    leader.send().unwrap();
    (21..=5000).for_each(|token| _ = leader.submit(vec![complete("a", token, 1000)]));
    leader.now += ms(1000);
    leader.commit();
    let mut largest = 0;
    for _ in 0..20 {
        let entries = std::iter::from_fn(|| leader.flush());
        largest = entries.map(|requests| requests.len()).fold(largest, usize::max);
        leader.now += ms(10);
        leader.commit();
    }
    assert_eq!(largest, 256);
}

#[test]
fn a_small_entry_behind_an_almost_committed_one_does_not_inflate_the_window() {
    // 3 MB per second, so the initial window is already more than the link needs.
    let mut leader = Leader::new();
    leader.submit(vec![complete("a", 1, MB / 2)]);
    leader.send().unwrap();
    leader.now += ms(150);
    queue(&mut leader, 1);
    leader.flush().unwrap();
    leader.now += ms(5);
    (0..2).for_each(|_| drop(leader.commit()));
    (2..=20).for_each(|token| _ = leader.submit(vec![complete("a", token, MB)]));
    assert_eq!(std::iter::from_fn(|| leader.flush()).count(), 3);
}
