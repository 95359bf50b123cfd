//! The state without its records: applied log id, membership, counters, credentials.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenure_state_machine::access::Access;
use tenure_state_machine::codec::{self, DecodeError};
use tenure_state_machine::placement::Placement;
use tenure_state_machine::policy::{Policies, Steal};
use tenure_state_machine::restore::ScopeHolds;
use tenure_state_machine::{ClusterVersion, Command, Counters, Entry, Founding, Quotas};

use crate::disk::{Batch, Database, Family};
use crate::encoded;
use crate::types::{Applied, LogId, StoredMembership};

use super::stored::VERSION;

const META: &[u8] = b"state";
const FOUNDING: &[u8] = b"founding";
const CLUSTER_VERSION: &[u8] = b"version";
const ACCESS: &[u8] = b"access";
const TOMBSTONES: &[u8] = b"tombstones";
const NAME_KEY: &[u8] = b"name key";
const QUOTAS: &[u8] = b"quotas";
const QUOTAS_USED: &[u8] = b"quotas used";
/// The manual scopes: all the policies that cluster version 4 has.
const MANUAL: &[u8] = b"manual";
/// All policies, while there is a prefix or an exception. Then it counts instead of [`MANUAL`].
const POLICIES: &[u8] = b"policies";
const HOLD: &[u8] = b"hold";
/// Apply never reads it and earlier builds ignore it, so a restore of any cluster version has it.
const SCOPE_HOLDS: &[u8] = b"scope holds";
const PLACEMENT: &[u8] = b"placement";

/// Written with every memtable.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Meta {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: Arc<StoredMembership>,
    pub(crate) counters: Counters,
    /// Ids of former members. They may not join again: a node that lost its disk could vote twice.
    pub(crate) removed: BTreeSet<u64>,
    /// See [`Applied::earlier_term`]. Not written to disk.
    earlier_term: u64,
    /// See [`super::StateStore::before_term`]. Not written to disk.
    pub(super) before_term: Option<(u64, u64)>,
    /// The cluster's incarnation. It has a key of its own, because earlier builds wrote none.
    pub(crate) founding: Option<Founding>,
    /// The end of the hold of a cluster that began from a backup: see [`crate::backup`]. Only a
    /// restore sets it.
    pub(crate) held_until_ms: Option<u64>,
    /// The scopes that are held for longer.
    pub(crate) scope_holds: Arc<ScopeHolds>,
    /// The regions of the members, and where the leader should be.
    pub(crate) placement: Arc<Placement>,
}

/// The value under [`META`].
#[derive(Serialize, Deserialize)]
struct Encoded {
    applied: Option<encoded::LogId>,
    membership: encoded::StoredMembership,
    counters: Counters,
    removed: BTreeSet<u64>,
}

impl Meta {
    pub(crate) fn read(db: &dyn Database) -> io::Result<Self> {
        let (founding, held_until_ms) = (read(db, FOUNDING)?, read(db, HOLD)?);
        let Some(Encoded { applied, membership, counters, removed }) = read(db, META)? else {
            return Ok(Self { founding, held_until_ms, ..Self::default() });
        };
        let membership = Arc::new(membership.try_into()?);
        let version = read(db, CLUSTER_VERSION)?.unwrap_or_default();
        let access: Access = read(db, ACCESS)?.unwrap_or_default();
        let access = Arc::new(access.with_tombstones(read(db, TOMBSTONES)?.unwrap_or_default()));
        let name_key = read(db, NAME_KEY)?;
        let (table, used) = (read(db, QUOTAS)?, read(db, QUOTAS_USED)?);
        let quotas = Quotas::from_parts(table.unwrap_or_default(), used.unwrap_or_default());
        let policies = Arc::new(match read(db, POLICIES)?.flatten() {
            Some(policies) => policies,
            None => Policies::of_manual_scopes(read(db, MANUAL)?.unwrap_or_default()),
        });
        let counters = Counters { version, access, name_key, quotas, policies, ..counters };
        let applied = applied.map(Into::into);
        let earlier_term = 0;
        let placement = read(db, PLACEMENT)?.unwrap_or_default();
        Ok(Self {
            applied,
            membership,
            counters,
            removed,
            earlier_term,
            before_term: None,
            founding,
            held_until_ms,
            scope_holds: read(db, SCOPE_HOLDS)?.unwrap_or_default(),
            placement,
        })
    }

    pub(crate) fn write(&self, batch: &mut Batch) -> io::Result<()> {
        let encoded = Encoded {
            applied: self.applied.map(Into::into),
            membership: (&*self.membership).into(),
            counters: self.counters.clone(),
            removed: self.removed.clone(),
        };
        put(batch, META, &encoded)?;
        if let Some(founding) = &self.founding {
            put(batch, FOUNDING, founding)?;
        }
        if let Some(held_until_ms) = &self.held_until_ms {
            put(batch, HOLD, held_until_ms)?;
        }
        // Without this key the version is the first: earlier builds wrote none.
        if self.counters.version > ClusterVersion::FIRST {
            put(batch, CLUSTER_VERSION, &self.counters.version)?;
        }
        if let Some(name_key) = &self.counters.name_key {
            put(batch, NAME_KEY, name_key)?;
        }
        Ok(())
    }

    /// Writes credentials, quotas, policies and placement if the database has others. The
    /// tables may be large, and they change rarely. Without their keys there are none: earlier builds
    /// wrote none.
    pub(super) fn write_tables(&self, flushed: &Self, batch: &mut Batch) -> io::Result<()> {
        let (table, used) = self.counters.quotas.parts();
        let (flushed_table, flushed_used) = flushed.counters.quotas.parts();
        if table != flushed_table {
            put(batch, QUOTAS, &table)?;
        }
        if used != flushed_used {
            put(batch, QUOTAS_USED, &used)?;
        }
        let policies = &self.counters.policies;
        if *policies != flushed.counters.policies {
            put(batch, MANUAL, &policies.scopes(Steal::Manual))?;
            let is_plain = policies.are_only_manual_scopes();
            if !is_plain || !flushed.counters.policies.are_only_manual_scopes() {
                put(batch, POLICIES, &(!is_plain).then_some(policies))?;
            }
        }
        if self.scope_holds != flushed.scope_holds {
            put(batch, SCOPE_HOLDS, &self.scope_holds)?;
        }
        if self.placement != flushed.placement {
            put(batch, PLACEMENT, &self.placement)?;
        }
        if self.counters.access != flushed.counters.access {
            put(batch, ACCESS, &self.counters.access)?;
            let tombstones = self.counters.access.tombstones();
            if tombstones != flushed.counters.access.tombstones() {
                put(batch, TOMBSTONES, tombstones)?;
            }
        }
        Ok(())
    }

    pub(super) fn applied(&self) -> Applied {
        Applied {
            index: self.applied.map_or(0, |id| id.index),
            term: self.applied.map_or(0, |id| id.committed_leader_id().term),
            earlier_term: self.earlier_term,
            clock_ms: self.counters.clock_ms,
        }
    }

    /// Moves `applied` on to the entry that is applied next.
    pub(super) fn advance(&mut self, to: LogId) {
        let term = self.applied().term;
        if term < to.committed_leader_id().term {
            self.earlier_term = term;
            let clock_ms = self.counters.clock_ms;
            self.before_term.take_if(|(_, before_ms)| *before_ms < clock_ms);
            self.before_term.get_or_insert((term, clock_ms));
        }
        self.applied = Some(to);
    }

    /// Applies the changes of the placement in an entry.
    pub(super) fn place(&mut self, entry: &Entry) {
        for command in &entry.commands {
            if let Command::Place(change) = command {
                Arc::make_mut(&mut self.placement).apply(change, entry.stamp_ms);
            }
        }
    }

    pub(super) fn set_membership(&mut self, membership: StoredMembership) {
        let ids = |stored: &StoredMembership| -> BTreeSet<u64> {
            stored.membership().nodes().map(|(id, _)| *id).collect()
        };
        let (before, after) = (ids(&self.membership), ids(&membership));
        self.removed.extend(before.difference(&after));
        Arc::make_mut(&mut self.placement).regions.retain(|id, _| after.contains(id));
        self.membership = Arc::new(membership);
    }
}

pub(super) fn put<T: Serialize>(
    batch: &mut Batch,
    name: &'static [u8],
    value: &T,
) -> io::Result<()> {
    batch.put(Family::Meta, name, codec::seal(VERSION, value).map_err(io::Error::other)?);
    Ok(())
}

pub(super) fn read<T: DeserializeOwned>(db: &dyn Database, name: &[u8]) -> io::Result<Option<T>> {
    let damaged = |error: DecodeError| {
        io::Error::new(io::ErrorKind::InvalidData, format!("the state's meta: {error}"))
    };
    let sealed = db.get(Family::Meta, name)?;
    sealed.map(|sealed| codec::unseal(VERSION, &sealed).map_err(damaged)).transpose()
}
