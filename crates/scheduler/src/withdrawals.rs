//! What a leader remembers in order to end the attempts that clients have given up.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use tenure_state_machine::{Answer, Attempt, Command, Name, Token, Transition};

use crate::recent::Recent;

/// How long a withdrawn attempt is remembered: longer than a request can wait.
const REMEMBERED: Duration = Duration::from_secs(70);
/// Maximum withdrawn attempts that are remembered.
const ATTEMPTS: usize = 16_384;
/// Maximum ranges of fresh tokens. Each takeover begins a new one.
const RANGES: usize = 4096;

#[derive(Debug)]
pub(crate) struct Withdrawals(Recent<(Name, Attempt), ()>);

impl Default for Withdrawals {
    fn default() -> Self {
        Self(Recent::new(REMEMBERED, ATTEMPTS))
    }
}

impl Withdrawals {
    pub(crate) fn insert(&mut self, name: &Name, attempt: &Attempt, now: Duration) {
        self.0.insert((name.clone(), attempt.clone()), (), now);
    }

    /// Gives the acquires of withdrawn attempts a deadline that has passed.
    pub(crate) fn make_too_late(&mut self, commands: &mut [Command], now: Duration) {
        if !self.0.expire(now) {
            return;
        }
        for command in commands {
            let Some(attempt) = command.acquire().map(|acquire| &acquire.attempt) else { continue };
            if !command.names().iter().any(|it| self.0.contains(&(it.slot(0), attempt.clone()))) {
                continue;
            }
            if let Command::All(all) = command
                && let Transition::Acquire(acquire) = &mut all.first
            {
                acquire.not_after_ms = Some(0);
            } else if let Command::Acquire(acquire) = command {
                acquire.not_after_ms = Some(0);
            }
        }
    }
}

/// The tokens of recent grants that took nothing over. A withdrawal may release only such a lease. It
/// abandons any other, so that the next holder still learns of the takeover.
#[derive(Debug, Default)]
pub struct FreshTokens(VecDeque<Range<u64>>);

impl FreshTokens {
    /// False also if this node has not seen the grant.
    #[must_use]
    pub fn contains(&self, token: Token) -> bool {
        self.0.iter().rev().any(|range| range.contains(&token.get()))
    }

    /// An entry with these answers was applied.
    pub fn applied(&mut self, answers: &[Answer]) {
        let Self(fresh) = self;
        for token in answers.iter().filter_map(fresh_token) {
            match fresh.back_mut().filter(|last| last.end == token) {
                Some(last) => last.end += 1,
                None => fresh.push_back(token..token + 1),
            }
            if fresh.len() > RANGES {
                fresh.pop_front();
            }
        }
    }
}

fn fresh_token(answer: &Answer) -> Option<u64> {
    match answer {
        Answer::Acquired { token, resumed: false, took_over: None, .. } => Some(token.get()),
        Answer::AcquiredAll { token, resumed: false, took_over, .. }
        | Answer::AcquiredAllManual { token, resumed: false, took_over, .. } => {
            took_over.iter().all(Option::is_none).then(|| token.get())
        }
        _ => None,
    }
}
