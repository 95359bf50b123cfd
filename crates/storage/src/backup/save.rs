//! Writing a backup from a snapshot.

use std::cell::RefCell;
use std::io;

use tenure_state_machine::codec;

use super::blocks::{Packer, Sink};
use super::{CALENDAR_SINCE, Header, MemberSaved, VERSION};
use crate::encoded::LogId;
use crate::state::{Meta, Snapshot, StateStore};
use crate::types::StoredMembership;

impl StateStore {
    /// Writes a backup of the state in `snapshot` to `sink`, in parts of about 1 MiB. Blocks.
    /// Apply goes on meanwhile, and so may later snapshots. Returns the cluster clock in the
    /// backup, in milliseconds. `is_stale` marks a state that no majority has confirmed to be current.
    ///
    /// # Errors
    /// Those of `sink`; or if the disk fails, or the snapshot is damaged. Then the backup has no
    /// valid end.
    pub fn save_backup(
        &self,
        snapshot: &Snapshot,
        (cluster_id, node_id): (&str, u64),
        is_stale: bool,
        sink: Sink<'_>,
    ) -> io::Result<u64> {
        self.read_snapshot(snapshot, |db, meta| {
            let packer = RefCell::new(Packer::new(sink, is_stale)?);
            let header = codec::seal(VERSION, &header(&meta, cluster_id, node_id));
            let header = header.map_err(io::Error::other)?;
            packer.borrow_mut().push_chunk(&header)?;
            let mut push = |bytes: &[u8]| packer.borrow_mut().push(bytes);
            let mut check = || packer.borrow_mut().check();
            crate::state::write_logical(db, &meta.counters, &mut push, &mut check)?;
            if meta.counters.version >= CALENDAR_SINCE {
                packer.borrow_mut().push_chunk(&self.log().calendar()?)?;
            }
            packer.into_inner().finish()?;
            Ok(meta.counters.clock_ms)
        })
    }
}

fn header(meta: &Meta, cluster_id: &str, node_id: u64) -> Header {
    let log_id = meta.applied.map_or(LogId { term: 0, index: 0 }, Into::into);
    let incarnation = meta.founding.map(|founding| founding.incarnation);
    let members = members(&meta.membership);
    Header { cluster_id: cluster_id.to_owned(), incarnation, node_id, log_id, members }
}

/// The members, sorted by id.
pub(crate) fn members(membership: &StoredMembership) -> Vec<MemberSaved> {
    let votes = |id: &u64| membership.voter_ids().any(|voter| voter == *id);
    let nodes = membership.nodes();
    let saved = nodes.map(|(id, member)| MemberSaved {
        id: *id,
        http: member.http.clone(),
        rpc: member.rpc.clone(),
        votes: votes(id),
    });
    saved.collect()
}
