//! Checks the answers without knowledge of the state: one holder for each name, rising tokens,
//! a clock that never goes back, and leases that end only by release, completion, steal,
//! purge or erase.

use std::collections::BTreeMap;

use tenure_state_machine::{Answer, Answers, Command, Entry, EraseMany, Name};

/// What the answers so far have shown.
#[derive(Debug, Default)]
pub(crate) struct Checker {
    clock: u64,
    last_token: u64,
    holders: BTreeMap<Name, Hold>,
}

#[derive(Debug)]
struct Hold {
    token: u64,
    lease_until: u64,
    ttl_until: u64,
}

impl Checker {
    /// Checks the answers to an entry.
    pub(crate) fn check(&mut self, entry: &Entry, answers: &Answers) -> Result<(), String> {
        if answers.now_ms < self.clock || answers.now_ms < entry.stamp_ms {
            return Err(format!("monotonic clock: {} after {}", answers.now_ms, self.clock));
        }
        if answers.answers.len() != entry.commands.len() {
            return Err("total apply: each command has one answer".to_owned());
        }
        self.clock = answers.now_ms;
        for (command, answer) in entry.commands.iter().zip(&answers.answers) {
            if let Some(name) = command.name() {
                self.check_answer(name, command, answer)?;
            }
            if let (Command::EraseMany(erase), Answer::Erased { .. }) = (command, answer) {
                self.erased(erase);
            }
        }
        Ok(())
    }

    /// The answer does not say which records were deleted. Those with a holder are only if the erase
    /// concerns IN_PROGRESS records, and began after the acquire.
    fn erased(&mut self, erase: &EraseMany) {
        let ends = |name: &Name, hold: &Hold| {
            erase.in_progress && hold.token <= erase.through && erase.names.contains(name)
        };
        self.holders.retain(|name, hold| !ends(name, hold));
    }

    fn check_answer(
        &mut self,
        name: &Name,
        command: &Command,
        answer: &Answer,
    ) -> Result<(), String> {
        let clock = self.clock;
        let hold = self.holders.get_mut(name);
        match answer {
            Answer::Acquired { token, resumed: false, lease_until_ms, ttl_until_ms, took_over } => {
                if token.get() <= self.last_token {
                    return Err(format!("rising tokens: token {token} after {}", self.last_token));
                }
                if let Some(old) = hold
                    && !(clock >= old.lease_until
                        && (clock >= old.ttl_until
                            || took_over.as_ref().is_some_and(|o| o.token.get() == old.token)))
                {
                    return Err(format!(
                        "one holder: {token} was granted while {} holds",
                        old.token
                    ));
                }
                self.last_token = token.get();
                let (lease_until, ttl_until) = (*lease_until_ms, *ttl_until_ms);
                let hold = Hold { token: token.get(), lease_until, ttl_until };
                self.holders.insert(name.clone(), hold);
                Ok(())
            }
            Answer::Acquired { token, lease_until_ms, .. }
            | Answer::Extended { token, lease_until_ms } => match hold {
                Some(hold) if hold.token == token.get() && hold.lease_until <= *lease_until_ms => {
                    hold.lease_until = *lease_until_ms;
                    Ok(())
                }
                hold => Err(format!("{answer:?} to {hold:?}")),
            },
            // An operator's command, so the holder is not involved.
            Answer::Erased { deleted: 1.., .. } => {
                self.holders.remove(name);
                Ok(())
            }
            Answer::Completed(_) | Answer::Released => match self.holders.remove(name) {
                Some(hold) if Some(hold.token) == token(command) => Ok(()),
                hold => Err(format!("one holder: {answer:?} to {command:?}, while {hold:?} holds")),
            },
            Answer::LeaseLost(_) => match hold {
                Some(hold)
                    if Some(hold.token) == token(command)
                        && (clock < hold.lease_until || clock < hold.ttl_until) =>
                {
                    Err(format!("lease endings: {hold:?} lost its lease by nothing"))
                }
                _ => Ok(()),
            },
            Answer::Replay(_)
            | Answer::InProgress { .. }
            | Answer::FingerprintMismatch { .. }
            | Answer::AlreadyComplete(_)
            | Answer::Purged { .. }
            | Answer::Erased { .. }
            | Answer::Noted
            | Answer::AcquiredAll { .. }
            | Answer::Blocked { .. }
            | Answer::AcquiredAllManual { .. }
            | Answer::Abandoned
            | Answer::HandedOver
            | Answer::Policy { .. }
            | Answer::Access(_)
            | Answer::QuotaExceeded(_)
            | Answer::Quota(_)
            | Answer::TooLate => Ok(()),
        }
    }
}

fn token(command: &Command) -> Option<u64> {
    command.token().map(|token| token.get())
}
