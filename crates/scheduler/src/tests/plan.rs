use super::*;

fn with_deadline(mut command: Command, not_after_ms: Option<u64>) -> Command {
    match &mut command {
        Command::Acquire(it) => it.not_after_ms = not_after_ms,
        Command::Complete(it) => it.not_after_ms = not_after_ms,
        _ => {}
    }
    command
}

#[test]
fn an_answer_without_the_log_is_the_one_that_an_entry_would_give() {
    let (other, mut counts) = (Command::Acquire(attempt("a", 1)), [0; 3]);
    let commands =
        [acquire("a"), complete("a", 1, 5000), complete("a", 2, 5000), complete("a", 1, 9), other];
    for (history, present_ms) in (0..3).flat_map(|it| [100, 600, 2000, 9000].map(|ms| (it, ms))) {
        let mut records = Records::default();
        records.apply(100, commands[..history].to_vec());
        let record = records.get(&name("a"));
        for command in
            commands.iter().flat_map(|it| [None, Some(500)].map(|ms| with_deadline(it.clone(), ms)))
        {
            let logged = records.clone().apply(present_ms, vec![command.clone()]).remove(0);
            match plan(&command, record.as_ref(), 100, present_ms) {
                Plan::Propose => continue,
                Plan::Wait(_) => {
                    assert!(matches!(logged, Answer::InProgress { .. }), "{logged:?}");
                    counts[0] += 1;
                }
                Plan::Read(answer) => {
                    assert_eq!(answer, logged);
                    counts[1 + usize::from(command.acquire().is_none())] += 1;
                }
            }
            assert!(needs_record(&command));
        }
    }
    assert_eq!(counts, [3, 8, 4]);
    assert!(!needs_record(&complete("a", 1, 9)));
}

#[test]
fn only_a_recent_grant_without_a_takeover_is_fresh() {
    let (mut records, mut fresh) = (Records::default(), FreshTokens::default());
    let several = |scope: &str, number| {
        let first = tenure_state_machine::Transition::Acquire(attempt(scope, number));
        Command::All(Box::new(tenure_state_machine::All { names: vec![name(scope)], first }))
    };
    // In each round, two new records and then a takeover.
    for round in 0..4098 {
        let again = if round % 2 == 0 {
            several("a", round)
        } else {
            Command::Acquire(attempt("a", round))
        };
        let commands = vec![acquire(&format!("b{round}")), several(&format!("c{round}"), 0), again];
        fresh.applied(&records.apply(1 + round * 2000, commands));
    }
    assert_eq!(
        Vec::from_iter((1..=13).filter(|it| fresh.contains(token(*it)))),
        [7, 8, 10, 11, 13]
    );
}
