//! A guard against a fault of the pinned openraft, which 0.10.2 has mended.
//!
//! It credits an answer with the sending time of every append that ends at the same log id, also of a
//! later one without entries, which the follower has not answered. A read index trusts that time. So
//! a leader that was paused and deposed could confirm a read by answers from before the pause.
//!
//! Such an answer is withheld while a read waits for its confirmation. The answer to the later append
//! says the same. A read that begins afterwards needs a later time than any that was credited.

use std::collections::VecDeque;

use tenure_storage::LogId;

/// Tells which answers of one stream openraft would credit with too late a time.
#[derive(Debug, Default)]
pub(super) struct EarlyCredit {
    sent: u64,
    answered: u64,
    /// For each append without entries: where it ends, and how many appends were sent before it.
    empty: VecDeque<(Option<LogId>, u64)>,
}

impl EarlyCredit {
    /// openraft has made an append without entries. It may never be sent.
    pub(super) fn made_empty(&mut self, end: Option<LogId>) {
        self.empty.push_back((end, self.sent));
    }

    pub(super) fn sent(&mut self) {
        self.sent += 1;
    }

    /// Takes the next answer. True if it would also count for a later append.
    pub(super) fn is_early(&mut self, matched: Option<LogId>) -> bool {
        self.answered += 1;
        while self.empty.pop_front_if(|(_, before)| *before < self.answered).is_some() {}
        self.empty.front().is_some_and(|(end, _)| *end <= matched)
    }
}
