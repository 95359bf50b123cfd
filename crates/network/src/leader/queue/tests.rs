use futures_util::FutureExt;
use tenure_state_machine::Holder;
use tenure_storage::Applied;

use super::*;
use crate::clock::ManualClock;

fn waiters(max: usize) -> Arc<Waiters> {
    Waiters::new(max, Arc::new(LeaderTime::new(Arc::new(ManualClock::default()))))
}

fn name(key: &str) -> Name {
    Name::new("s", key).unwrap()
}

fn acquire(name: &Name, attempt: &str) -> Acquire {
    Acquire {
        name: name.clone(),
        attempt: Attempt::new(attempt).unwrap(),
        holder: Holder::default(),
        lease_ms: 1000,
        ttl_ms: 1000,
        fingerprint: None,
        not_after_ms: None,
    }
}

fn queue_up(waiters: &Arc<Waiters>, name: &Name, attempt: &str) -> Result<Place, Undecided> {
    waiters.queue_up(&acquire(name, attempt), 1, 0, None)
}

fn change(waiters: &Waiters, names: &[Name]) {
    waiters.changed(&Changes { applied: Applied::default(), names: Some(names) });
}

fn is_woken(place: &Place) -> bool {
    place.woken().now_or_never().is_some()
}

#[test]
fn a_change_wakes_only_the_first_waiter_and_the_next_when_it_leaves() {
    let waiters = waiters(10);
    let (k, other) = (name("k"), name("other"));
    let first = queue_up(&waiters, &k, "a").unwrap();
    let second = queue_up(&waiters, &k, "b").unwrap();
    let elsewhere = queue_up(&waiters, &other, "c").unwrap();
    change(&waiters, std::slice::from_ref(&k));
    assert!(is_woken(&first) && first.turn() == Turn::First);
    assert!(!is_woken(&second) && !is_woken(&elsewhere));
    drop(first);
    assert!(is_woken(&second) && second.turn() == Turn::First);
}

#[test]
fn a_waiter_in_the_middle_leaves_without_waking_others() {
    let waiters = waiters(10);
    let k = name("k");
    let first = queue_up(&waiters, &k, "a").unwrap();
    let second = queue_up(&waiters, &k, "b").unwrap();
    let third = queue_up(&waiters, &k, "c").unwrap();
    drop(second);
    assert!(!is_woken(&first) && !is_woken(&third));
    drop(first);
    assert!(is_woken(&third) && third.turn() == Turn::First);
}

#[test]
fn the_same_attempt_sent_again_keeps_its_place() {
    let waiters = waiters(10);
    let k = name("k");
    let first = queue_up(&waiters, &k, "a").unwrap();
    let second = queue_up(&waiters, &k, "b").unwrap();
    let again = queue_up(&waiters, &k, "a").unwrap();
    assert!(first.turn() == Turn::Superseded && is_woken(&first));
    drop(first);
    assert!(again.turn() == Turn::First && second.turn() == Turn::Later);
    assert_eq!(waiters.count(), 2);
    drop((again, second));
    assert_eq!(waiters.count(), 0);
    assert!(waiters.table.lock().queues.is_empty());
}

#[test]
fn waiters_over_the_limit_are_refused() {
    let waiters = waiters(1);
    let place = waiters.watch(&name("k"), None).unwrap();
    assert_eq!(queue_up(&waiters, &name("k"), "a").err(), Some(too_many()));
    drop(place);
    let place = queue_up(&waiters, &name("k"), "a").unwrap();
    let again = queue_up(&waiters, &name("k"), "a").unwrap();
    assert!(place.turn() == Turn::Superseded && again.turn() == Turn::First);
}

#[test]
fn a_result_is_passed_down_the_queue_without_waking_all_at_once() {
    let waiters = waiters(1000);
    let k = name("k");
    let queued = |i: usize| queue_up(&waiters, &k, &format!("a{i}")).unwrap();
    let mut places: Vec<Place> = (0..200).map(queued).collect();
    let token = Token::new(7).unwrap();
    places[0].share(token);
    places[1].share(token);
    let woken = places.iter().filter(|place| is_woken(place)).count();
    assert_eq!(woken, WAKE_AT_ONCE);
    // Each acquirer that leaves wakes one more, until all were woken.
    let mut served = WAKE_AT_ONCE;
    while places.len() > WAKE_AT_ONCE {
        drop(places.remove(0));
        served += places.iter().filter(|place| is_woken(place)).count();
    }
    assert!(served >= 200, "{served}");
}

#[tokio::test(start_paused = true)]
async fn watchers_see_every_change_and_do_not_block_the_queue() {
    let waiters = waiters(10);
    let k = name("k");
    let watcher = waiters.watch(&k, None).unwrap();
    let first = queue_up(&waiters, &k, "a").unwrap();
    assert!(first.turn() == Turn::First);
    change(&waiters, std::slice::from_ref(&k));
    tokio::time::timeout(Duration::from_secs(1), watcher.woken()).await.unwrap();
    assert!(is_woken(&first));
}

#[tokio::test(start_paused = true)]
async fn a_position_is_kept_between_requests_but_not_for_ever() {
    let (waiters, k) = (waiters(10), name("k"));
    drop(queue_up(&waiters, &k, "a").unwrap());
    let second = queue_up(&waiters, &k, "b").unwrap();
    assert_eq!(second.turn(), Turn::First, "only a waiter that is present counts");
    let again = queue_up(&waiters, &k, "a").unwrap();
    assert_eq!((again.turn(), second.turn()), (Turn::First, Turn::Later));
    drop(again);
    tokio::time::advance(KEPT).await;
    assert_eq!(queue_up(&waiters, &k, "a").unwrap().turn(), Turn::Later);
}

#[test]
fn a_waiter_with_a_smaller_limit_does_not_block_the_slots_beyond_it() {
    let (waiters, k) = (waiters(10), name("k"));
    let mutex = queue_up(&waiters, &k, "a").unwrap();
    let [first, second] =
        ["b", "c"].map(|it| waiters.queue_up(&acquire(&k, it), 3, 0, None).unwrap());
    assert!(second.reserve(&[0, 1, 2], false, 1).is_none());
    let reserved = [&first, &second, &mutex].map(|it| it.reserve(&[0, 1, 2], false, 1).unwrap());
    assert_eq!(reserved.each_ref().map(|it| it.slot), [1, 2, 0]);
}

#[test]
fn a_retry_waits_for_the_proposal_of_a_request_that_has_ended() {
    let (waiters, k) = (waiters(10), name("k"));
    let queue_up = || waiters.queue_up(&acquire(&k, "a"), 2, 0, None).unwrap();
    let reservation = queue_up().reserve(&[0, 1], false, 1).unwrap();
    let retry = queue_up();
    assert_eq!(retry.turn(), Turn::Proposed);
    drop(reservation);
    assert!(is_woken(&retry) && retry.turn() == Turn::First);
}
