//! Tells an observer what apply has decided, which the log does not hold.

use std::fmt::Debug;
use std::sync::Arc;

use tenure_state_machine::{Answers, Entry, Name, NameKey};

use super::StateStore;

/// An entry that has just been applied. Its changes cannot be read yet.
#[derive(Debug)]
#[non_exhaustive]
pub struct AppliedEntry<'a> {
    /// The entry's log index.
    pub index: u64,
    /// The entry's commands.
    pub entry: &'a Entry,
    /// The entry's answers.
    pub answers: &'a Answers,
    /// The records in progress that it has purged or overwritten, because their ttl had passed.
    pub unfinished: &'a [Name],
    /// The secret for names in logs.
    pub name_key: Option<&'a NameKey>,
}

/// Sees each entry that this node applies, in log order.
pub trait EntryObserver: Debug + Send + Sync {
    /// Called under the state's lock: it must neither block nor use the state.
    fn applied(&self, applied: &AppliedEntry<'_>);
}

impl StateStore {
    /// Sets the observer of entries. Only the first call has an effect.
    pub fn set_entry_observer(&self, observer: Arc<dyn EntryObserver>) {
        drop(self.shared.entry_observer.set(observer));
    }
}
