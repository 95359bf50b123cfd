//! A second, very simple implementation of the rules. It shares only the types of commands and
//! answers with the real one. It keeps the records in a list, and searches the whole list every
//! time.

use std::sync::Arc;

use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::policy::{NEVER_MS, Steal};
use tenure_state_machine::quota::{CountRecords, Counting, QuotaChange, QuotaDone, QuotaExceeded};
use tenure_state_machine::{
    Acquire, Answer, Command, Complete, Completion, Erase, EraseMany, Extend, Fingerprint, Holder,
    LeaseLost, Name, Payload, Purge, Release, Replay, Token, TookOver,
};

use super::cells::Cell;

/// The state that the oracle expects.
#[derive(Debug, Default, Clone)]
pub(crate) struct Oracle {
    policies: Vec<(ScopePattern, Steal)>,
    pub(crate) now: u64,
    pub(crate) tokens: u64,
    pub(crate) kept: Vec<Kept>,
    pub(crate) quotas: Vec<Limit>,
    /// Whether there ever was a quota.
    pub(crate) had_quotas: bool,
    /// Whether a quota was asked to pass over a record. No leader does that; a shortened walk can.
    pub(crate) is_unsound: bool,
}

/// A quota. What it has used is counted anew each time.
#[derive(Debug, Clone)]
pub(crate) struct Limit {
    pub(crate) scope: ScopePattern,
    records: Option<u64>,
    counting: Option<Counting>,
}

/// A record that was neither released nor purged.
#[derive(Debug, Clone)]
pub(crate) struct Kept {
    pub(crate) scope: String,
    pub(crate) key: String,
    pub(crate) token: u64,
    pub(crate) lease_end: u64,
    /// The deadline of the ttl. It counts from the acquire, or from the completion.
    pub(crate) ttl_end: u64,
    pub(crate) attempt: String,
    holder: Holder,
    fingerprint: Option<Fingerprint>,
    acquired: u64,
    ttl: u64,
    done: Option<Done>,
}

#[derive(Debug, Clone)]
struct Done {
    when: u64,
    payload: Option<Arc<Payload>>,
}

/// The columns of the table of rules. *Mine* means that the attempt matches for an acquire, and the
/// token for other commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Column {
    Absent,
    MineLive,
    MinePassed,
    OthersLive,
    OthersPassed,
    MineComplete,
    OthersComplete,
    MinePurgeable,
    OthersPurgeable,
    CompletePurgeable,
}

/// The sum of two times. It saturates.
fn sum(a: u64, b: u64) -> u64 {
    u64::try_from(u128::from(a) + u128::from(b)).unwrap_or(u64::MAX)
}

impl Kept {
    pub(crate) fn is(&self, name: &Name) -> bool {
        self.scope == name.scope() && self.key == name.key()
    }

    fn name(&self) -> Name {
        Name::new(&self.scope, &self.key).unwrap()
    }

    fn in_lease(&self, now: u64) -> bool {
        now < self.lease_end
    }

    /// Purgeable: COMPLETE past its ttl, or IN_PROGRESS past ttl and lease.
    fn gone(&self, now: u64) -> bool {
        if self.done.is_some() {
            now >= self.ttl_end
        } else {
            now >= self.ttl_end && now >= self.lease_end
        }
    }

    /// Sort key for purges: deadline, then stored name.
    fn purge_order(&self) -> (u64, usize, &[u8], &[u8]) {
        let deadline = match self.done {
            Some(_) => self.ttl_end,
            None if self.lease_end > self.ttl_end => self.lease_end,
            None => self.ttl_end,
        };
        (deadline, self.scope.len(), self.scope.as_bytes(), self.key.as_bytes())
    }

    /// The column for get and purge, which have neither attempt nor token.
    pub(crate) fn plain_column(&self, now: u64) -> &'static str {
        match (self.done.is_some(), self.gone(now)) {
            (true, true) => "complete, purgeable",
            (true, false) => "complete",
            (false, true) => "in progress, purgeable",
            (false, false) if self.in_lease(now) => "live",
            (false, false) => "lease passed",
        }
    }
}

impl Oracle {
    /// Applies the stamp of an entry.
    pub(crate) fn stamp(&mut self, stamp: u64) {
        if stamp > self.now {
            self.now = stamp;
        }
    }

    /// Applies a command. Returns the expected answer, and adds the cells of the table that it
    /// reaches.
    pub(crate) fn command(&mut self, command: &Command, cells: &mut Vec<Cell>) -> Answer {
        if let Command::Purge(purge) = command {
            return self.purge(purge, cells);
        }
        if let Command::Erase(erase) = command {
            return self.erase(erase, cells);
        }
        if let Command::EraseMany(erase) = command {
            return self.erase_many(erase, cells);
        }
        if let Command::Quota(change) = command {
            return Answer::Quota(self.change_quota(change));
        }
        if let Command::CountRecords(step) = command {
            self.count(step);
            return Answer::Noted;
        }
        let (row, column) = self.cell(command);
        let late = command.not_after_ms().is_some_and(|last| self.now > last);
        let answer = match command {
            _ if late => Answer::TooLate,
            Command::Acquire(acquire) => self.acquire(column, acquire),
            Command::Complete(complete) if column.is_held() => {
                let now = self.now;
                let kept = self.find(&complete.name);
                kept.ttl_end = sum(now, complete.ttl_ms.unwrap_or(kept.ttl));
                kept.done = Some(Done { when: now, payload: complete.payload.clone() });
                Answer::Completed(self.completion(&complete.name))
            }
            Command::Complete(complete) if column == Column::MineComplete => {
                Answer::AlreadyComplete(self.completion(&complete.name))
            }
            Command::Release(release) if column.is_held() => {
                self.kept.retain(|kept| !kept.is(&release.name));
                Answer::Released
            }
            Command::Extend(extend) if column.is_held() => {
                let until = sum(self.now, extend.lease_ms);
                let kept = self.find(&extend.name);
                if until > kept.lease_end {
                    kept.lease_end = until;
                }
                Answer::Extended { token: extend.token, lease_until_ms: kept.lease_end }
            }
            Command::Complete(Complete { name, .. })
            | Command::Release(Release { name, .. })
            | Command::Extend(Extend { name, .. }) => self.lost(column, name),
            Command::Purge(_)
            | Command::Erase(_)
            | Command::EraseMany(_)
            | Command::Incarnation(_)
            | Command::SetVersion(_)
            | Command::Access(_)
            | Command::SkipTokens(_)
            | Command::Place(_)
            | Command::NameKey(_)
            | Command::Quota(_)
            | Command::All(_)
            | Command::HandOver(_)
            | Command::Policy(_)
            | Command::PrefixPolicy(_)
            | Command::Abandon(_)
            | Command::CountRecords(_) => unreachable!("answered elsewhere"),
        };
        cells.push((row, column.text(), super::cells::label(&answer)));
        answer
    }

    /// The column of a record for a get, and the record if it is visible.
    pub(crate) fn get(&self, name: &Name) -> (&'static str, Option<&Kept>) {
        match self.kept.iter().find(|kept| kept.is(name)) {
            None => ("absent", None),
            Some(kept) => {
                (kept.plain_column(self.now), Some(kept).filter(|kept| !kept.gone(self.now)))
            }
        }
    }

    fn cell(&self, command: &Command) -> (&'static str, Column) {
        let mine = |kept: &Kept| match command {
            Command::Acquire(acquire) => kept.attempt == acquire.attempt.as_str(),
            Command::Complete(complete) => kept.token == complete.token.get(),
            Command::Release(release) => kept.token == release.token.get(),
            // A lease that was ended early has no attempt, and cannot be extended.
            Command::Extend(extend) => kept.token == extend.token.get() && !kept.attempt.is_empty(),
            Command::Purge(_)
            | Command::Erase(_)
            | Command::Incarnation(_)
            | Command::SetVersion(_)
            | Command::Access(_)
            | Command::SkipTokens(_)
            | Command::Place(_)
            | Command::NameKey(_)
            | Command::EraseMany(_)
            | Command::Quota(_)
            | Command::All(_)
            | Command::HandOver(_)
            | Command::Policy(_)
            | Command::PrefixPolicy(_)
            | Command::Abandon(_)
            | Command::CountRecords(_) => false,
        };
        let row = match command {
            Command::Acquire(_) => "acquire",
            Command::Complete(_) => "complete",
            Command::Release(_) => "release",
            Command::Extend(_) => "extend",
            Command::Purge(_) => "purge",
            Command::Erase(_) => "erase",
            Command::Incarnation(_) => "incarnation",
            Command::SetVersion(_) => "set version",
            Command::Access(_) => "access",
            Command::SkipTokens(_) => "skip tokens",
            Command::NameKey(_) => "name key",
            Command::Place(_) => "place",
            Command::EraseMany(_) => "erase many",
            Command::Quota(_) => "quota",
            Command::CountRecords(_) => "count records",
            Command::All(_)
            | Command::HandOver(_)
            | Command::Policy(_)
            | Command::PrefixPolicy(_)
            | Command::Abandon(_) => {
                unreachable!("see several.rs")
            }
        };
        let found = self.kept.iter().find(|kept| command.name().is_some_and(|n| kept.is(n)));
        let Some(kept) = found else { return (row, Column::Absent) };
        let column = if kept.gone(self.now) {
            match (kept.done.is_some(), mine(kept)) {
                (true, _) => Column::CompletePurgeable,
                (false, true) => Column::MinePurgeable,
                (false, false) => Column::OthersPurgeable,
            }
        } else {
            match (kept.done.is_some(), mine(kept), kept.in_lease(self.now)) {
                (true, true, _) => Column::MineComplete,
                (true, false, _) => Column::OthersComplete,
                (false, true, true) => Column::MineLive,
                (false, true, false) => Column::MinePassed,
                (false, false, true) => Column::OthersLive,
                (false, false, false) => Column::OthersPassed,
            }
        };
        (row, column)
    }

    fn acquire(&mut self, column: Column, acquire: &Acquire) -> Answer {
        match column {
            Column::Absent => match self.exceeded(acquire.name.scope()) {
                Some(exceeded) => Answer::QuotaExceeded(exceeded),
                None => self.grant(acquire, None),
            },
            Column::MinePurgeable | Column::OthersPurgeable | Column::CompletePurgeable => {
                self.grant(acquire, None)
            }
            Column::OthersPassed if self.get(&acquire.name).1.unwrap().ttl_end != NEVER_MS => {
                let old = self.find(&acquire.name).clone();
                let took_over = TookOver {
                    token: token(old.token),
                    holder: old.holder,
                    acquired_ms: old.acquired,
                };
                self.grant(acquire, Some(took_over))
            }
            Column::OthersLive | Column::OthersPassed => {
                let now = self.now;
                let kept = self.find(&acquire.name);
                Answer::InProgress {
                    retry_after_ms: kept.lease_end.saturating_sub(now),
                    holder: kept.holder.clone(),
                    token: token(kept.token),
                    fingerprint_differs: clash(kept, acquire).is_some(),
                }
            }
            Column::MineLive | Column::MinePassed => {
                let until = sum(self.now, acquire.lease_ms);
                let kept = self.find(&acquire.name);
                if let Some(clash) = clash(kept, acquire) {
                    return clash;
                }
                if until > kept.lease_end {
                    kept.lease_end = until;
                }
                Answer::Acquired {
                    token: token(kept.token),
                    lease_until_ms: kept.lease_end,
                    ttl_until_ms: kept.ttl_end,
                    resumed: true,
                    took_over: None,
                }
            }
            Column::MineComplete | Column::OthersComplete => {
                let kept = self.find(&acquire.name);
                if let Some(clash) = clash(kept, acquire) {
                    return clash;
                }
                let done = kept.done.clone().expect("the column says so");
                Answer::Replay(Replay {
                    token: token(kept.token),
                    payload: done.payload,
                    completed_ms: done.when,
                    expires_ms: kept.ttl_end,
                })
            }
        }
    }

    fn grant(&mut self, acquire: &Acquire, took_over: Option<TookOver>) -> Answer {
        self.tokens += 1;
        let is_manual = self.is_manual(acquire.name.scope());
        let kept = Kept {
            scope: acquire.name.scope().to_owned(),
            key: acquire.name.key().to_owned(),
            token: self.tokens,
            lease_end: sum(self.now, acquire.lease_ms),
            ttl_end: if is_manual { NEVER_MS } else { sum(self.now, acquire.ttl_ms) },
            attempt: acquire.attempt.as_str().to_owned(),
            holder: acquire.holder.clone(),
            fingerprint: acquire.fingerprint.clone(),
            acquired: self.now,
            ttl: acquire.ttl_ms,
            done: None,
        };
        let answer = Answer::Acquired {
            token: token(kept.token),
            lease_until_ms: kept.lease_end,
            ttl_until_ms: kept.ttl_end,
            resumed: false,
            took_over,
        };
        self.kept.retain(|old| !old.is(&acquire.name));
        self.kept.push(kept);
        answer
    }

    /// A hand-over is refused when a release is.
    pub(crate) fn hand_over(&mut self, seen: &Release) -> Answer {
        let answer = self.clone().command(&Command::Release(seen.clone()), &mut Vec::new());
        if answer != Answer::Released {
            return answer;
        }
        self.tokens += 1;
        let (token, now, kept) = (self.tokens, self.now, self.find(&seen.name));
        (kept.token, kept.attempt) = (token, String::new());
        (kept.lease_end, kept.ttl_end) = (kept.acquired, sum(now, kept.ttl.max(86_400_000)));
        Answer::HandedOver
    }

    /// An abandon is refused when a release is.
    pub(crate) fn abandon(&mut self, held: &Release) -> Answer {
        let answer = self.clone().command(&Command::Release(held.clone()), &mut Vec::new());
        if answer != Answer::Released {
            return answer;
        }
        let (now, kept) = (self.now, self.find(&held.name));
        if !kept.attempt.is_empty() && kept.ttl_end != NEVER_MS {
            kept.ttl_end = kept.ttl_end.max(sum(now, kept.ttl)).max(sum(now, 86_400_000));
        }
        (kept.attempt, kept.lease_end) = (String::new(), kept.acquired);
        Answer::Abandoned
    }

    pub(crate) fn set_policy(&mut self, scopes: ScopePattern, steal: Steal) -> Answer {
        self.policies.retain(|(other, _)| *other != scopes);
        self.policies.push((scopes, steal));
        // An `auto` is forgotten if its own text is not manual without it.
        for policy in self.policies.clone() {
            let (ScopePattern::Exact(text) | ScopePattern::Prefix(text)) = &policy.0;
            let mut without = self.clone();
            without
                .policies
                .retain(|other| matches!(other.0, ScopePattern::Prefix(_)) && *other != policy);
            if policy.1 == Steal::Auto && !without.is_manual(text) {
                self.policies.retain(|other| *other != policy);
            }
        }
        Answer::Policy { is_set: true }
    }

    fn is_manual(&self, scope: &str) -> bool {
        let matches = self.policies.iter().filter(|(scopes, _)| scopes.has(scope));
        let best = matches.max_by_key(|(scopes, _)| match scopes {
            ScopePattern::Exact(_) => usize::MAX,
            ScopePattern::Prefix(prefix) => prefix.len(),
        });
        best.is_some_and(|(_, steal)| *steal == Steal::Manual)
    }

    fn lost(&mut self, column: Column, name: &Name) -> Answer {
        Answer::LeaseLost(match column {
            Column::Absent
            | Column::MinePurgeable
            | Column::OthersPurgeable
            | Column::CompletePurgeable => LeaseLost::Absent,
            Column::MineComplete | Column::OthersComplete => {
                LeaseLost::Completed { current_token: token(self.find(name).token) }
            }
            Column::MineLive | Column::MinePassed | Column::OthersLive | Column::OthersPassed => {
                LeaseLost::Stolen { current_token: token(self.find(name).token) }
            }
        })
    }

    fn purge(&mut self, purge: &Purge, cells: &mut Vec<Cell>) -> Answer {
        let now = self.now;
        if purge.not_after_ms.is_some_and(|last| now > last) {
            cells.extend(self.kept.iter().map(|k| ("purge", k.plain_column(now), "too_late")));
            return Answer::TooLate;
        }
        self.kept.sort_by(|a, b| a.purge_order().cmp(&b.purge_order()));
        let (mut deleted, mut more) = (0, false);
        self.kept.retain(|kept| {
            let word = match kept.gone(now) {
                true if deleted < purge.limit => "deletes",
                true => "leaves",
                false => "keeps",
            };
            cells.push(("purge", kept.plain_column(now), word));
            deleted += u32::from(word == "deletes");
            more |= word == "leaves";
            word != "deletes"
        });
        Answer::Purged { deleted, more }
    }

    fn erase(&mut self, erase: &Erase, cells: &mut Vec<Cell>) -> Answer {
        let (column, kept) = self.get(&erase.name);
        let is_done = kept.map(|kept| kept.done.is_some());
        let answer = match is_done {
            _ if erase.not_after_ms.is_some_and(|last| self.now > last) => Answer::TooLate,
            None => Answer::Erased { deleted: 0, kept: 0 },
            Some(false) if !erase.in_progress => Answer::Erased { deleted: 0, kept: 1 },
            Some(_) => {
                self.kept.retain(|kept| !kept.is(&erase.name));
                Answer::Erased { deleted: 1, kept: 0 }
            }
        };
        cells.push(("erase", column, super::cells::label(&answer)));
        answer
    }

    fn erase_many(&mut self, erase: &EraseMany, cells: &mut Vec<Cell>) -> Answer {
        let is_late = erase.not_after_ms.is_some_and(|last| self.now > last);
        let (mut deleted, mut left) = (0, 0);
        for name in &erase.names {
            let (column, kept) = self.get(name);
            let word = match kept {
                _ if is_late => "too_late",
                None => "nothing",
                Some(kept) if kept.token > erase.through => "later",
                Some(kept) if kept.done.is_none() && !erase.in_progress => "kept",
                Some(_) => "erased",
            };
            cells.push(("erase_many", column, word));
            deleted += u32::from(word == "erased");
            left += u32::from(word == "kept");
            if word == "erased" {
                self.kept.retain(|kept| !kept.is(name));
            }
        }
        if is_late { Answer::TooLate } else { Answer::Erased { deleted, kept: left } }
    }

    /// The number of records that a quota has counted.
    pub(crate) fn used(&self, quota: &Limit) -> u64 {
        let has_counted = |kept: &&Kept| match &quota.counting {
            _ if !quota.scope.has(&kept.scope) => false,
            None => true,
            Some(Counting { since, after }) => {
                kept.token > *since || after.as_ref().is_some_and(|after| kept.name() <= *after)
            }
        };
        self.kept.iter().filter(has_counted).count().try_into().unwrap()
    }

    /// The first quota that is full. One of the scope itself comes before those of its prefixes.
    fn exceeded(&self, scope: &str) -> Option<QuotaExceeded> {
        let full = |quota: &&Limit| {
            quota.scope.has(scope) && quota.records.is_some_and(|limit| self.used(quota) >= limit)
        };
        let order = |quota: &&Limit| match &quota.scope {
            ScopePattern::Exact(_) => (0, 0),
            ScopePattern::Prefix(prefix) => (1, prefix.len()),
        };
        let quota = self.quotas.iter().filter(full).min_by_key(order)?;
        let (scope, limit, used) = (quota.scope.clone(), quota.records?, self.used(quota));
        Some(QuotaExceeded { scope, limit, used })
    }

    fn change_quota(&mut self, change: &QuotaChange) -> QuotaDone {
        self.had_quotas = true;
        let found = self.quotas.iter().position(|quota| quota.scope == *change.scope());
        match (change, found) {
            (QuotaChange::Set { limits, .. }, Some(at)) => {
                self.quotas[at].records = limits.records;
                QuotaDone::Set
            }
            (QuotaChange::Set { scope, limits }, None) => {
                let counting = Some(Counting { since: self.tokens, after: None });
                self.quotas.push(Limit { scope: scope.clone(), records: limits.records, counting });
                QuotaDone::Set
            }
            (QuotaChange::Remove(_), Some(at)) => {
                self.quotas.remove(at);
                QuotaDone::Removed
            }
            (QuotaChange::Remove(_), None) => QuotaDone::Absent,
        }
    }

    /// What a leader proposes next for a quota that counts: two records at a time.
    pub(crate) fn next_to_count(&self, quota: &Limit) -> Option<CountRecords> {
        let counting = quota.counting.clone()?;
        let is_left = |name: &Name| counting.after.as_ref().is_none_or(|after| name > after);
        let mut names: Vec<Name> = self.kept.iter().map(Kept::name).filter(is_left).collect();
        names.sort();
        let to = names.get(1).filter(|_| names.len() > 2).cloned();
        names.truncate(2);
        Some(CountRecords { scope: quota.scope.clone(), counting, names, to })
    }

    fn count(&mut self, step: &CountRecords) {
        let Some(quota) = self.quotas.iter_mut().find(|quota| quota.scope == step.scope) else {
            return;
        };
        if quota.counting.as_ref() != Some(&step.counting) {
            return;
        }
        let Counting { since, after } = &step.counting;
        self.is_unsound |= self.kept.iter().any(|kept| {
            let name = kept.name();
            let is_passed = step.to.as_ref().is_none_or(|to| name <= *to)
                && after.as_ref().is_none_or(|after| name > *after);
            is_passed && kept.token <= *since && !step.names.contains(&name)
        });
        let since = *since;
        quota.counting = step.to.clone().map(|to| Counting { since, after: Some(to) });
    }

    fn find(&mut self, name: &Name) -> &mut Kept {
        self.kept.iter_mut().find(|kept| kept.is(name)).expect("the column says so")
    }

    fn completion(&mut self, name: &Name) -> Completion {
        let kept = self.find(name);
        Completion {
            token: token(kept.token),
            completed_ms: kept.done.as_ref().expect("the column says so").when,
            expires_ms: kept.ttl_end,
        }
    }
}

/// The refusal if both sides have a fingerprint and they differ.
fn clash(kept: &Kept, acquire: &Acquire) -> Option<Answer> {
    let stored = kept.fingerprint.clone()?;
    let received = acquire.fingerprint.clone()?;
    (stored.as_str() != received.as_str())
        .then_some(Answer::FingerprintMismatch { stored, received })
}

fn token(token: u64) -> Token {
    Token::new(token).expect("walks are short")
}

impl Column {
    /// Whether the caller can complete, release and extend. This is also possible after the lease
    /// has expired.
    fn is_held(self) -> bool {
        matches!(self, Self::MineLive | Self::MinePassed)
    }

    fn text(self) -> &'static str {
        match self {
            Self::Absent => "absent",
            Self::MineLive => "mine, live",
            Self::MinePassed => "mine, lease passed",
            Self::OthersLive => "other's, live",
            Self::OthersPassed => "other's, lease passed",
            Self::MineComplete => "mine, complete",
            Self::OthersComplete => "other's, complete",
            Self::MinePurgeable => "mine, purgeable",
            Self::OthersPurgeable => "other's, purgeable",
            Self::CompletePurgeable => "complete, purgeable",
        }
    }
}
