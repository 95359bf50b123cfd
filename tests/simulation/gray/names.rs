//! The DNS names of the nodes: addresses that change, and lookups that are slow or fail.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

use crate::links::address;

/// A fault of all lookups that one node makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LookupFault {
    Slow(Duration),
    /// Spares the first lookup of each new address by a process, which could not serve without it.
    Failing,
}

/// Clones share their state.
#[derive(Clone, Default)]
pub(super) struct Names(Arc<Mutex<Zone>>);

#[derive(Default)]
struct Zone {
    /// The last byte of each node's IP address. By default, that is its id.
    hosts: BTreeMap<u64, u64>,
    faults: Vec<(u64, LookupFault)>,
}

fn ids() -> impl Iterator<Item = u64> {
    1..=9
}

impl Zone {
    fn address_of(&self, id: u64) -> SocketAddr {
        let host = u8::try_from(*self.hosts.get(&id).unwrap_or(&id)).expect("there are few hosts");
        SocketAddr::from(([10, 0, 0, host], 7700))
    }
}

impl Names {
    pub(super) fn set_faults(&self, faults: Vec<(u64, LookupFault)>) {
        self.0.lock().faults = faults;
    }

    /// Returns the nodes whose addresses have changed.
    pub(super) fn set_hosts(&self, hosts: BTreeMap<u64, u64>) -> Vec<u64> {
        let mut zone = self.0.lock();
        let before = Zone { hosts: std::mem::replace(&mut zone.hosts, hosts), faults: Vec::new() };
        ids().filter(|id| zone.address_of(*id) != before.address_of(*id)).collect()
    }

    pub(super) fn node_at(&self, address: SocketAddr) -> Option<u64> {
        let zone = self.0.lock();
        ids().find(|id| zone.address_of(*id) == address)
    }
}

/// Looks names up for one process. Clones share their state.
#[derive(Clone)]
pub(super) struct Resolver {
    id: u64,
    names: Names,
    /// The last address that the process has got for each node.
    found: Arc<Mutex<BTreeMap<u64, SocketAddr>>>,
}

impl Resolver {
    pub(super) fn new(id: u64, names: Names) -> Self {
        Self { id, names, found: Arc::default() }
    }

    pub(super) async fn look_up(self, name: String) -> io::Result<SocketAddr> {
        let node = ids().find(|id| address(*id) == name).expect("only members are dialled");
        let mut faults = self.names.0.lock().faults.clone();
        faults.retain(|(id, _)| *id == self.id);
        let delays = faults.iter().filter_map(|(_, fault)| match fault {
            LookupFault::Slow(delay) => Some(*delay),
            LookupFault::Failing => None,
        });
        if let Some(delay) = delays.max() {
            sleep(delay).await;
        }
        let address = self.names.0.lock().address_of(node);
        let is_known = self.found.lock().insert(node, address) == Some(address);
        if is_known && faults.contains(&(self.id, LookupFault::Failing)) {
            return Err(io::Error::other("temporary failure in name resolution"));
        }
        Ok(address)
    }
}
