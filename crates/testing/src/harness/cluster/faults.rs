//! The faults that a test can cause in its cluster.

use std::time::Duration;

use tenure_network::Node;
use tenure_storage::SimulatedDisk;

use super::{Cluster, Machine};
use crate::harness::links::End;

impl Cluster {
    /// Stops everything that a node does for this long, as when its process is stopped. Only for
    /// nodes with threads of their own.
    ///
    /// # Panics
    /// When it does not run, or has no such thread.
    pub fn pause(&self, id: u64, time: Duration) {
        self.running(id).thread.as_ref().expect("the node has its own thread").block(time);
    }

    /// Makes a node's address lead to another node, as a stale DNS entry does.
    pub fn misdirect(&self, id: u64, to: u64) {
        let there = self.running(to).rpc.parse().unwrap();
        self.machines[&id].proxy.target.send_replace(Some(there));
    }

    /// Moves a node that does not run to another machine. It has other addresses there, and its disk.
    ///
    /// # Panics
    /// When it runs.
    pub async fn relocate(&mut self, id: u64) {
        let proxy = self.links.proxy(id).await;
        let machine = self.machines.get_mut(&id).unwrap();
        assert!(machine.running.is_none(), "node {id} runs");
        machine.http = format!("127.0.0.1:{}", proxy.address.port());
        machine.proxy = proxy;
    }

    /// Copies the disk of a running node to a machine with other addresses. From now on `id` means that
    /// machine, and its node does not run yet. The first node runs until the result is dropped.
    ///
    /// # Panics
    /// When there is no such node.
    pub async fn duplicate(&mut self, id: u64) -> impl Sized + use<> {
        let first = self.machines.remove(&id).unwrap();
        let (disk, proxy) = (first.disk.copy(), self.links.proxy(id).await);
        let (http, max_version) =
            (format!("127.0.0.1:{}", proxy.address.port()), first.max_version);
        self.machines.insert(id, Machine { disk, proxy, http, running: None, max_version });
        first
    }

    /// Cuts a node off from all others, in both directions. Clients still reach it.
    pub fn isolate(&self, id: u64) {
        for other in self.machines.keys().filter(|other| **other != id) {
            self.links.cut(End::Node(id), End::Node(*other));
        }
    }

    /// Kills a node's process. Everything that it has written stays, synced or not.
    ///
    /// # Panics
    /// When it does not run.
    pub async fn crash(&mut self, id: u64) {
        let machine = self.machines.get_mut(&id).unwrap();
        machine.proxy.target.send_replace(None);
        let running = machine.running.take().unwrap_or_else(|| panic!("node {id} does not run"));
        Box::pin(running.node.crash()).await;
    }

    /// Shuts a node down gracefully.
    ///
    /// # Panics
    /// When it does not run.
    pub async fn shutdown(&mut self, id: u64) {
        let running = self.machines.get_mut(&id).unwrap().running.take().unwrap();
        Box::pin(running.node.shutdown()).await;
        self.machines[&id].proxy.target.send_replace(None);
    }

    /// Hands a node over to the test, which then stops it.
    ///
    /// # Panics
    /// When it does not run.
    pub fn take(&mut self, id: u64) -> Node {
        self.machines.get_mut(&id).unwrap().running.take().unwrap().node
    }

    /// Cuts the power of all nodes at the same moment. All unsynced data is lost.
    pub async fn power_cut_all(&mut self) {
        self.power_cut_all_keeping(|_| 0).await;
    }

    /// As [`Cluster::power_cut_all`], but a part of the unsynced data survives: see
    /// `SimulatedDisk::power_cut_keeping`.
    pub async fn power_cut_all_keeping(&mut self, mut keep: impl FnMut(usize) -> usize) {
        self.machines.values().for_each(|machine| machine.disk.power_cut_keeping(&mut keep));
        for id in self.ids() {
            self.crash(id).await;
        }
    }

    /// Replaces a node's disk by an empty one.
    ///
    /// # Panics
    /// When the node runs.
    pub fn wipe(&mut self, id: u64) {
        self.put_back(id, &SimulatedDisk::default());
    }

    /// Replaces the contents of a node's disk by a copy.
    ///
    /// # Panics
    /// When the node runs.
    pub fn put_back(&self, id: u64, copy: &SimulatedDisk) {
        assert!(self.machines[&id].running.is_none(), "node {id} runs");
        self.disk(id).put_back(copy);
    }
}
