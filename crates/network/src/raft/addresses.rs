//! Where this node reaches the other members.
//!
//! The addresses of all members are in the log. Machines move: a host gets another address, and a
//! pod another name.
//!
//! - A member is dialled at its address in the newest membership, committed or not. So a
//!   leader reaches a member that has moved before the change is committed, and it can acknowledge
//!   the change itself.
//! - An address is never trusted. Each side of a connection checks which node the other one is. So a
//!   wrong address costs contact, and nothing else.
//! - A node that starts at other addresses than the log has for it changes them there
//!   (`node::moved`). It asks the members that it knows, and they forward this to the leader. The
//!   leader first checks that the node answers there, with the data of this cluster, and that no other
//!   process answers for it at the old address.
//! - While the log cannot say where a member is, other sources can: the member itself, each
//!   time that it dials this node, and the operator (`--peer`). The member is dialled at all these
//!   addresses at the same time, and the first right answer counts. So one that is out of date does no
//!   harm. Only if all nodes have moved at once does the operator have to say anything.
//!
//! # Caveats
//!
//! An open connection to the old address stays in use until it breaks or no answer arrives in time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use tenure_api::NodeAddress;
use tenure_storage::{Member, StoredMembership};

/// The addresses of the other members.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    /// By the operator.
    given: BTreeMap<u64, Given>,
    /// By the newest membership that this node knows.
    newest: RwLock<BTreeMap<u64, Member>>,
    /// RPC addresses of members, by their last handshakes.
    heard: RwLock<BTreeMap<u64, String>>,
}

#[derive(Debug)]
struct Given {
    member: Member,
    /// The address in the log has answered, or has changed since this node started.
    is_outdated: AtomicBool,
}

impl Addresses {
    pub(crate) fn new(given: BTreeMap<u64, Member>) -> Self {
        let given = given.into_iter().map(|(id, member)| {
            let is_outdated = AtomicBool::new(false);
            (id, Given { member, is_outdated })
        });
        Self { given: given.collect(), ..Self::default() }
    }

    /// Takes the addresses of a newer membership.
    pub(crate) fn learn(&self, membership: &StoredMembership) {
        let members: BTreeMap<u64, Member> =
            membership.nodes().map(|(id, member)| (*id, member.clone())).collect();
        if *self.newest.read() == members {
            return;
        }
        let mut newest = self.newest.write();
        for (id, given) in &self.given {
            let has_moved = newest.get(id).is_some_and(|before| members.get(id) != Some(before));
            given.is_outdated.fetch_or(has_moved, Ordering::Relaxed);
        }
        self.heard.write().retain(|id, _| members.contains_key(id));
        *newest = members;
    }

    /// Takes the RPC address that a node has advertised in its handshake. Only a member's counts.
    pub(crate) fn hear(&self, id: u64, rpc: Option<&str>) {
        let Some(rpc) = rpc.filter(|_| self.newest.read().contains_key(&id)) else { return };
        // A follower may never dial its leader, but it forwards requests there.
        let is_given = self.given.get(&id).is_some_and(|given| given.member.rpc == rpc);
        if !is_given && self.rpc(id).is_some_and(|in_log| in_log == rpc) {
            self.is_where_the_log_says(id);
        }
        if self.heard.read().get(&id).is_none_or(|known| known != rpc) {
            self.heard.write().insert(id, rpc.to_owned());
        }
    }

    /// The RPC address of a member in the newest membership.
    pub(crate) fn rpc(&self, id: u64) -> Option<String> {
        self.newest.read().get(&id).map(|member| member.rpc.clone())
    }

    /// RPC addresses at which a member may be, other than `in_log`.
    pub(crate) fn others(&self, id: u64, in_log: &str) -> BTreeSet<String> {
        let given = self.given.get(&id).map(|given| given.member.rpc.clone());
        let heard = self.heard.read().get(&id).cloned();
        given.into_iter().chain(heard).filter(|rpc| rpc != in_log).collect()
    }

    /// Notes that a member has answered at its address in the log, though the operator has given
    /// another one.
    pub(crate) fn is_where_the_log_says(&self, id: u64) {
        let Some(given) = self.given.get(&id) else { return };
        if !given.is_outdated.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "--peer {id} is out of date: node {id} responds at its address in the log"
            );
        }
    }

    /// Where clients and requests reach a member whose addresses in the log are `in_log`.
    pub(crate) fn of(&self, id: u64, in_log: &Member) -> NodeAddress {
        let given = self.given.get(&id).filter(|given| !given.is_outdated.load(Ordering::Relaxed));
        let Member { http, rpc } = given.map_or(in_log, |given| &given.member).clone();
        NodeAddress { id, http, rpc }
    }
}

#[cfg(test)]
mod tests {
    use openraft::Membership;

    use super::*;

    fn member(host: &str) -> Member {
        Member { http: format!("{host}:1"), rpc: format!("{host}:2") }
    }

    fn membership(host: &str) -> StoredMembership {
        let members = BTreeMap::from([(1, member("one")), (2, member(host))]);
        let voters = vec![BTreeSet::from([1, 2])];
        StoredMembership::new(None, Membership::new(voters, members).unwrap())
    }

    #[test]
    fn a_given_address_counts_until_the_log_has_a_newer_one() {
        let addresses = Addresses::new(BTreeMap::from([(2, member("given"))]));
        let rpc = |in_log: &str| addresses.of(2, &member(in_log)).rpc;
        addresses.learn(&membership("old"));
        assert_eq!((rpc("old"), addresses.rpc(2)), ("given:2".into(), Some("old:2".into())));
        assert_eq!(addresses.of(1, &member("one")).rpc, "one:2");
        addresses.learn(&membership("new"));
        assert_eq!((rpc("new"), addresses.rpc(2)), ("new:2".into(), Some("new:2".into())));
    }

    #[test]
    fn a_given_address_that_is_out_of_date_does_not_count() {
        let addresses = Addresses::new(BTreeMap::from([(2, member("given"))]));
        assert_eq!(addresses.others(2, "old:2"), BTreeSet::from(["given:2".to_owned()]));
        assert_eq!(addresses.others(2, "given:2"), BTreeSet::new());
        assert_eq!(addresses.of(2, &member("old")).rpc, "given:2");
        addresses.is_where_the_log_says(2);
        assert_eq!(addresses.of(2, &member("old")).rpc, "old:2");
    }

    #[test]
    fn a_given_address_does_not_count_once_the_member_advertises_that_in_the_log() {
        let addresses = Addresses::new(BTreeMap::from([(2, member("given"))]));
        addresses.learn(&membership("old"));
        for dialled in ["given:2", "old:2"] {
            addresses.hear(2, Some(dialled));
            assert_eq!(addresses.of(2, &member("old")).rpc, dialled);
        }
    }

    #[test]
    fn a_member_is_dialled_where_it_says_that_it_is_and_a_stranger_is_not() {
        let addresses = Addresses::default();
        addresses.learn(&membership("old"));
        for id in [2, 3] {
            addresses.hear(id, Some("new:2"));
        }
        assert_eq!(addresses.others(2, "old:2"), BTreeSet::from(["new:2".to_owned()]));
        assert_eq!(addresses.others(3, "old:2"), BTreeSet::new());
    }
}
