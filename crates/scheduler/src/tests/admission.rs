use tenure_state_machine::access::CredentialId;
use tenure_state_machine::{All, Erase, Transition};

use super::*;

fn erase(scope: &str) -> Command {
    Command::Erase(Erase { name: name(scope), in_progress: false, not_after_ms: None })
}

#[test]
fn the_higher_class_goes_first_and_a_batch_has_the_lowest_of_its_commands() {
    let all = |command: Command| {
        let names = command.names().to_vec();
        let first = match command {
            Command::Extend(it) => Transition::Extend(it),
            Command::Complete(it) => Transition::Complete(it),
            _ => unreachable!(),
        };
        Command::All(Box::new(All { names, first }))
    };
    let classes = [
        [vec![extend("a")], vec![all(extend("a"))]],
        [vec![erase("a")], vec![]],
        [vec![extend("a"), complete("a", 1, 0)], vec![all(complete("a", 1, 0))]],
        [vec![acquire("a")], vec![extend("a"), acquire("a")]],
    ];
    for pair in classes.windows(2) {
        for (higher, lower) in pair[0].iter().flat_map(|it| pair[1].iter().map(move |to| (it, to)))
        {
            let mut leader = Leader::new();
            leader.submit(lower.clone());
            leader.submit(higher.clone());
            assert_eq!(leader.send(), Ok(vec![2, 1]), "{higher:?}, {lower:?}");
        }
    }
}

#[test]
fn each_lower_class_gets_a_tenth_however_long_it_was_idle_or_alone() {
    for before in [extend("e"), acquire("a")] {
        let mut leader = Leader::new();
        (0..5000).for_each(|_| _ = leader.submit(vec![before.clone()]));
        leader.drain();
        for command in [extend("e"), erase("o"), complete("c", 1, 0), acquire("a")] {
            (0..3000).for_each(|_| _ = leader.submit(vec![command.clone()]));
        }
        let order = leader.drain();
        for class in ['o', 'c', 'a'] {
            let share = order[..3000].matches(class).count();
            assert!((295..330).contains(&share), "{class}: {share}");
        }
    }
}

#[test]
fn tenants_share_a_class_by_weight_and_a_credential_is_one_tenant() {
    let mut leader = Leader::new();
    (0..3).for_each(|_| _ = leader.submit(vec![acquire("A"); 3]));
    (0..7).for_each(|_| _ = leader.submit(vec![acquire("b")]));
    assert_eq!(leader.drain(), "bbAAAbbbAAAbbAAA");
    let credential = Some(CredentialId::try_from(Box::<str>::from("worker")).unwrap());
    for (scope, credential) in [("x", credential), ("y", credential), ("z", None)] {
        let proposal =
            Proposal { commands: vec![acquire(scope)], credential, precondition: None, request: 0 };
        leader.scheduler.submit(proposal, leader.now, &leader.left);
    }
    assert_eq!(leader.drain(), "xzy");
}

#[test]
fn a_tenant_with_overdue_completes_gets_no_guaranteed_acquires() {
    for (waited, expected) in [(999, [1, 4, 5]), (1000, [1, 5, 2])] {
        let mut leader = Leader::new();
        (1..=3).for_each(|token| _ = leader.submit(vec![complete("h", token, 100_000)]));
        leader.now += ms(waited);
        leader.submit(vec![acquire("h")]);
        leader.submit(vec![acquire("l")]);
        assert_eq!(leader.send().unwrap()[..3], expected);
    }
}

#[test]
fn a_proposal_that_is_overdue_is_shed_if_it_is_an_excess_acquire_or_its_caller_has_left() {
    for (command, waited, entries, has_left, is_shed) in [
        (acquire("a"), 1000, 8, false, true),
        (acquire("a"), 999, 9, false, false),
        (acquire("a"), 9000, 7, false, false),
        (extend("a"), 9000, 9, false, false),
        (extend("a"), 1000, 0, true, true),
    ] {
        let mut leader = Leader::new();
        leader.submit(vec![command.clone(); 256]);
        leader.drain();
        (0..entries).for_each(|_| _ = leader.submit(vec![command.clone(); 256]));
        let last = leader.submit(vec![command.clone(); 256]);
        assert_eq!(leader.scheduler.has_backlog(), entries >= 8);
        let due = leader.now + ms(waited);
        leader.now += ms(900);
        (0..entries).for_each(|_| drop((leader.send().unwrap(), leader.commit())));
        leader.now = due;
        leader.left.0.extend(has_left.then_some(last));
        assert_eq!(leader.drain().is_empty(), is_shed, "{waited} ms, {entries} entries");
        assert_eq!(
            leader.rejected,
            Vec::from_iter(is_shed.then_some((last, Rejection::Overloaded)))
        );
        leader.now += ms(10);
        leader.submit(vec![]);
        leader.send().unwrap();
        leader.submit(vec![]);
        assert_eq!(leader.send().unwrap_err().weight, Some(1 << 20), "no weight is left queued");
    }
}

#[test]
fn resends_wait_for_the_first_copy_and_take_its_turn_if_its_caller_has_left() {
    let mut leader = Leader::new();
    let resend = |leader: &mut Leader| leader.submit(vec![complete("a", 1, 5000)]);
    let [first, second] = [(); 2].map(|()| resend(&mut leader));
    leader.left.0.insert(first);
    leader.now += ms(2000);
    assert_eq!(leader.flush(), Some(vec![second]));
    let gone = resend(&mut leader);
    leader.left.0.insert(gone);
    let last = resend(&mut leader);
    assert_eq!((leader.flush(), leader.rejected.len()), (None, 2));
    assert!(leader.scheduler.is_idle());
    leader.commit();
    assert!(!leader.scheduler.is_idle());
    let again = resend(&mut leader);
    assert_eq!(leader.flush(), Some(vec![again]));
    assert_eq!(leader.rejected, [first, gone, last].map(|it| (it, Rejection::Outdated)));
    let left_over = [leader.submit(vec![]), resend(&mut leader)];
    assert!(leader.scheduler.clear().iter().map(|it| it.request).eq(left_over));
}

#[test]
fn a_watch_ends_with_a_command_on_its_record_and_with_its_term() {
    for (touched, term, holds) in [("b", 1, true), ("a", 1, false), ("b", 2, false)] {
        let mut leader = Leader::new();
        let watch = leader.scheduler.watch(name("a"), 1);
        let other = leader.scheduler.watch(name("a"), 1);
        leader.scheduler.cancel(Precondition::Untouched(other));
        let id = leader.submit_if(vec![complete("a", 1, 0)], Some(Precondition::Untouched(watch)));
        leader.submit(vec![extend(touched)]);
        leader.term = Some(term);
        assert_eq!(leader.send().unwrap().contains(&id), holds, "{touched}, {term}");
    }
}

#[test]
fn the_queue_is_not_swept_for_every_entry() {
    for (since_sweep, why) in [(62, Rejection::Outdated), (63, Rejection::Overloaded)] {
        let mut leader = Leader::new();
        let [_, second] = [(); 2].map(|()| leader.submit(vec![extend("a"); 256]));
        leader.now += ms(1000);
        leader.send().unwrap();
        leader.left.0.insert(second);
        leader.now += ms(since_sweep);
        assert_eq!(leader.flush(), None);
        assert_eq!(leader.rejected, [(second, why)]);
    }
}

#[test]
fn a_complete_of_the_minimum_weight_costs_no_lookup() {
    let fits = 4096 - complete("a", 1, 0).size();
    assert_eq!([fits, fits + 1].map(|bytes| needs_record(&complete("a", 1, bytes))), [false, true]);
}

#[test]
fn a_proposal_that_would_commit_too_late_yields_to_newer_ones_but_is_not_shed() {
    // Commits take 800 ms, so the next one is expected within 1000 ms.
    for (command, left_ms, expected) in [
        (extend("a"), [999, 1000, 1000], [4, 3, 2]),
        (extend("a"), [1000, 1000, 1000], [2, 3, 4]),
        (extend("a"), [100, 200, 300], [2, 3, 4]),
        (complete("a", 1, 0), [999, 1000, 1000], [4, 3, 2]),
    ] {
        let mut leader = Leader::new();
        leader.submit(vec![extend("a")]);
        leader.send().unwrap();
        leader.now += ms(800);
        leader.commit();
        leader.left.1 = (2..).zip(left_ms.map(|left| leader.now + ms(left))).collect();
        (0..3).for_each(|_| _ = leader.submit(vec![command.clone()]));
        assert_eq!(leader.send().unwrap(), expected, "{left_ms:?}");
        assert_eq!(leader.rejected, []);
    }
}

#[test]
fn a_large_complete_keeps_its_turn_after_its_deadline_because_its_resend_takes_it() {
    let mut leader = Leader::new();
    leader.left.1.insert(1, leader.now - ms(1));
    (1..=2).for_each(|token| _ = leader.submit(vec![complete("a", token, 5000)]));
    assert_eq!(leader.send().unwrap(), [1, 2]);
}

#[test]
fn an_overdue_acquire_is_shed_if_the_completes_of_its_tenant_are_overdue_too() {
    for (waited, shed) in [(999, vec![]), (1000, vec![(2, Rejection::Overloaded)])] {
        let mut leader = Leader::new();
        leader.submit(vec![complete("h", 1, 100_000)]);
        leader.now += ms(500);
        leader.submit(vec![acquire("h")]);
        leader.submit(vec![acquire("l")]);
        leader.now += ms(waited);
        leader.drain();
        assert_eq!(leader.rejected, shed);
    }
}
