//! The expected state, in memory, and its comparison with a database.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use openraft::EntryPayload;
use tenure_state_machine::{Counters, MemoryStore, Name, Record, State, apply, snapshot};

use crate::disk::{Database, Family};
use crate::state::{Catalog, Meta, Summary, unseal_record};
use crate::{LogEntry, LogId};

/// The state after some entries.
#[derive(Debug, Default)]
pub(super) struct Reference {
    pub(super) applied: Option<LogId>,
    pub(super) counters: Counters,
    pub(super) store: MemoryStore,
}

impl Reference {
    pub(super) fn of<'a>(entries: impl IntoIterator<Item = &'a LogEntry>) -> Self {
        let mut reference = Self::default();
        for entry in entries {
            reference.apply(entry);
        }
        reference
    }

    pub(super) fn apply(&mut self, entry: &LogEntry) {
        self.applied = Some(entry.log_id);
        if let EntryPayload::Normal(entry) = &entry.payload {
            apply(&mut self.counters, &mut self.store, entry).unwrap();
        }
    }

    pub(super) fn hash(&self) -> String {
        snapshot::hash(|sink| snapshot::write(&self.counters, &self.store, sink)).unwrap()
    }

    pub(super) fn leases(&self) -> Vec<(Name, Record)> {
        let all = self.store.records().map(|(name, record)| (name.clone(), record.clone()));
        all.filter(|(_, record)| matches!(record.state, State::InProgress { .. })).collect()
    }

    /// Compares records, catalog, deadline index, clock and log id of `db`.
    #[track_caller]
    pub(super) fn assert_is(&self, db: &dyn Database) {
        let meta = Meta::read(db).unwrap();
        assert_eq!((meta.applied, &meta.counters), (self.applied, &self.counters));
        let mut records: Vec<(Name, Record)> = Vec::new();
        db.scan(Family::Records, &[], &mut |key, value| {
            records.push((Name::from_stored(key).unwrap(), unseal_record(value).unwrap()));
            ControlFlow::Continue(())
        })
        .unwrap();
        let expected = self.store.records().map(|(name, record)| (name.clone(), record.clone()));
        assert_eq!(records, expected.collect::<Vec<_>>());
        let catalog = Catalog::read(db).unwrap();
        let is_covered = |name: &Name| catalog.as_ref().is_some_and(|it| it.covers(name));
        records.retain(|(name, _)| is_covered(name));
        let summaries: BTreeMap<_, _> =
            records.iter().map(|(name, it)| (name.as_stored(), Summary::of(name, it))).collect();
        let mut leases = Vec::new();
        db.scan(Family::Meta, &[], &mut |key, value| {
            let name = key.strip_prefix(b"lease/").map(|name| Name::from_stored(name).unwrap());
            leases.extend(name.map(|name| (name, unseal_record(value).unwrap())));
            ControlFlow::Continue(())
        })
        .unwrap();
        assert!(leases.iter().eq(self.leases().iter().filter(|(name, _)| is_covered(name))));
        let Catalog { live, leases: counted, .. } = catalog.unwrap_or_default();
        let bytes = summaries.values().map(|summary| u64::from(summary.bytes)).sum();
        let expected = (records.len() as u64, bytes, leases.len() as u64);
        assert_eq!((live.records, live.bytes, counted), expected);
        let mut places: Vec<(u64, Name)> = Vec::new();
        db.scan(Family::Deadlines, &[], &mut |key, value| {
            let (deadline, name) = key.split_at(8);
            assert_eq!(value, Summary::encode(summaries.get(name).copied()));
            let deadline = u64::from_be_bytes(deadline.try_into().unwrap());
            places.push((deadline, Name::from_stored(name).unwrap()));
            ControlFlow::Continue(())
        })
        .unwrap();
        let expected = self.store.deadlines().map(|(deadline, name)| (deadline, name.clone()));
        assert_eq!(places, expected.collect::<Vec<_>>());
    }
}
