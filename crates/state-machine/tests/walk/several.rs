//! Walks with commands on several records, steal policies, abandons and hand-overs.
//!
//! For a command on several records, a copy of the oracle takes the commands one by one. The copy is
//! kept if none of them was refused.

use std::collections::BTreeSet;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom as _;
use rand::{Rng, RngExt as _, SeedableRng as _};
use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::policy::{NEVER_MS, SetPolicy, Steal};
use tenure_state_machine::{All, Answer, Attempt, Blocker, Command, Entry, Name, Transition};

use super::oracle::Oracle;
use super::{Step, Walk, generate};

/// Returns the first words of the answers that commands on several records have got.
pub(crate) fn walk(seed: u64, steps: usize) -> Result<BTreeSet<String>, String> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut generator = generate::Steps::new(Xoshiro256PlusPlus::seed_from_u64(!seed));
    let (mut walk, mut met) = (Walk::new(), BTreeSet::new());
    for _ in 0..steps {
        let Step::Entry(Entry { stamp_ms, commands }) = generator.next(&walk.oracle) else {
            walk.step(&Step::Restore)?;
            continue;
        };
        let Some(command) = commands.into_iter().next() else { continue };
        let command = vary(command, &walk.oracle, &mut rng);
        let entry = Entry { stamp_ms, commands: vec![command.clone()] };
        let answers = walk.machine.apply(&entry);
        walk.oracle.stamp(stamp_ms);
        let expected = expect(&mut walk.oracle, &command);
        if answers.answers[0] != expected || walk.replica.apply(&entry) != answers {
            return Err(format!("{command:?}: {answers:?} instead of {expected:?}"));
        }
        walk.check_unpurged(&entry, &answers)?;
        walk.check_states()?;
        if matches!(&command, Command::All(all) if all.names.len() > 1) {
            met.insert(
                format!("{expected:?}").chars().take_while(char::is_ascii_alphabetic).collect(),
            );
        }
    }
    Ok(met)
}

fn vary(command: Command, oracle: &Oracle, rng: &mut impl Rng) -> Command {
    let Some(name) = command.name().cloned() else { return command };
    let first = match (rng.random_range(0..20), command) {
        (0, _) => {
            let steal = if rng.random_ratio(1, 3) { Steal::Manual } else { Steal::Auto };
            let scope = name.scope().to_owned();
            return match rng.random_range(0..5) {
                0 => Command::PrefixPolicy(SetPolicy { scope: String::new(), steal }),
                1 | 2 => Command::PrefixPolicy(SetPolicy { scope, steal }),
                _ => Command::Policy(SetPolicy { scope, steal }),
            };
        }
        (..4, Command::Release(release)) => return Command::HandOver(release),
        (..8, Command::Release(release)) => return Command::Abandon(release),
        (15.., Command::Release(release)) => Transition::Abandon(release),
        (8.., Command::Acquire(acquire)) => Transition::Acquire(acquire),
        (8.., Command::Complete(complete)) => Transition::Complete(complete),
        (8.., Command::Release(release)) => Transition::Release(release),
        (8.., Command::Extend(extend)) => Transition::Extend(extend),
        (_, command) => return command,
    };
    // Mostly the records that were acquired together.
    let token = |name: &Name| oracle.get(name).1.map(|kept| kept.token);
    let mut names = generate::names();
    names
        .retain(|other| *other != name && (token(other) == token(&name)) != rng.random_ratio(1, 8));
    names.shuffle(rng);
    names.insert(0, name);
    Command::All(Box::new(All { names, first }))
}

fn expect(oracle: &mut Oracle, command: &Command) -> Answer {
    match command {
        Command::Policy(SetPolicy { scope, steal }) => {
            oracle.set_policy(ScopePattern::Exact(scope.clone()), *steal)
        }
        Command::PrefixPolicy(SetPolicy { scope, steal }) => {
            oracle.set_policy(ScopePattern::Prefix(scope.clone()), *steal)
        }
        Command::Abandon(held) => oracle.abandon(held),
        Command::HandOver(seen) => oracle.hand_over(seen),
        Command::All(all) => expect_all(oracle, all),
        command => oracle.command(command, &mut Vec::new()),
    }
}

/// Each command by itself, with the same next token.
fn one_by_one(oracle: &Oracle, all: &All) -> (Oracle, Vec<Answer>) {
    let mut copy = oracle.clone();
    let answers = all.each().map(|command| {
        copy.tokens = oracle.tokens;
        expect(&mut copy, &command)
    });
    let answers = answers.collect();
    (copy, answers)
}

fn expect_all(oracle: &mut Oracle, all: &All) -> Answer {
    let (mut after, mut answers) = one_by_one(oracle, all);
    let held = oracle.get(&all.names[0]).1.map(|kept| kept.token);
    let resumes = |answer: &Answer| matches!(answer, Answer::Acquired { resumed: true, token, .. } if Some(token.get()) == held);
    if let Transition::Acquire(acquire) = &all.first
        && !answers.iter().all(resumes)
    {
        let mut stranger = acquire.clone();
        stranger.attempt = Attempt::new("stranger").unwrap();
        (after, answers) =
            one_by_one(oracle, &All { first: Transition::Acquire(stranger), ..all.clone() });
        for kept in after.kept.iter_mut().filter(|kept| kept.attempt == "stranger") {
            kept.attempt = acquire.attempt.as_str().to_owned();
        }
    }
    if let Some(answer) = without_change(&answers) {
        return answer;
    }
    *oracle = after;
    let lease_until_ms = || {
        all.names
            .iter()
            .filter_map(|name| {
                let kept = oracle.kept.iter().find(|kept| kept.is(name));
                kept.map(|kept| kept.lease_end)
            })
            .min()
            .unwrap()
    };
    let took_over = answers.iter().map(|answer| match answer {
        Answer::Acquired { took_over, .. } => took_over.clone(),
        _ => None,
    });
    let is_manual = |it: &Answer| matches!(it, Answer::Acquired { ttl_until_ms: NEVER_MS, .. });
    match answers[0].clone() {
        Answer::Acquired { token, resumed, .. } if answers.iter().any(is_manual) => {
            Answer::AcquiredAllManual {
                token,
                lease_until_ms: lease_until_ms(),
                resumed,
                took_over: took_over.collect(),
            }
        }
        Answer::Acquired { token, resumed, .. } => Answer::AcquiredAll {
            token,
            lease_until_ms: lease_until_ms(),
            resumed,
            took_over: took_over.collect(),
        },
        Answer::Extended { token, .. } => {
            Answer::Extended { token, lease_until_ms: lease_until_ms() }
        }
        first => {
            answers.iter().find(|it| matches!(it, Answer::Completed(_))).cloned().unwrap_or(first)
        }
    }
}

/// The answer if one of the single commands was refused or replayed.
fn without_change(answers: &[Answer]) -> Option<Answer> {
    for (position, answer) in (0..).zip(answers) {
        let by = match answer.clone() {
            Answer::InProgress { retry_after_ms, holder, token, fingerprint_differs } => {
                Blocker::InProgress { retry_after_ms, holder, token, fingerprint_differs }
            }
            Answer::FingerprintMismatch { stored, received } => {
                Blocker::FingerprintMismatch(stored, received)
            }
            Answer::LeaseLost(lost) => Blocker::LeaseLost(lost),
            _ => continue,
        };
        return Some(Answer::Blocked { position, by });
    }
    let result = |answer: &Answer| match answer {
        Answer::Replay(replay) => Some((replay.token, replay.payload.clone())),
        _ => None,
    };
    match (0..).zip(answers).find(|(_, answer)| result(answer).is_some()) {
        Some((_, first)) if answers.iter().all(|it| result(it) == result(first)) => {
            Some(first.clone())
        }
        Some((position, _)) => Some(Answer::Blocked { position, by: Blocker::Complete }),
        None => answers
            .iter()
            .find(|it| matches!(it, Answer::TooLate | Answer::QuotaExceeded(_)))
            .cloned(),
    }
}
