//! Tests of machines that move, of nodes that leave the choice of their id to the cluster, and of
//! nodes that were removed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::frame::Change;
use tenure_api::handshake::{Hello, Role};
use tenure_api::{MemberRole, NEXT_ID, NodeAddress, NodeRole, Refusal};
use tenure_network::{Newcomer, Security, StartError};
use tenure_state_machine::Reached;
use tenure_state_machine::limits::TOKEN_MAX;
use tenure_storage::Member;
use tenure_tests::{
    Cluster, End, NoAnswer, Options, acquire, eventually, holds_for, release, steady, token_of,
    within,
};
use tenure_transport::{Connection, DialTimeouts, Tcp};

const SOON: Duration = Duration::from_secs(20);

async fn write(cluster: &Cluster) {
    let caller = cluster.leader_caller().await;
    let token = token_of(&caller.acquire(acquire("k"), 0).await.unwrap());
    caller.command(release("k", token)).await.unwrap();
}

/// Whether each of these nodes has the member, with these addresses.
fn is_known_at(cluster: &Cluster, member: &NodeAddress, among: &[u64]) -> bool {
    let NodeAddress { id, http, rpc } = member;
    among.iter().all(|at| {
        let members = cluster.node(*at).status().members;
        members.iter().any(|known| (&known.id, &known.http, &known.rpc) == (id, http, rpc))
    })
}

/// Waits until all running nodes know the present address of this one, and have the same log.
async fn known_everywhere(cluster: &Cluster, id: u64) {
    let member = cluster.address(id);
    eventually(&format!("all know where node {id} is"), async || {
        is_known_at(cluster, &member, &cluster.ids()).then_some(())
    })
    .await;
    write(cluster).await;
    cluster.settled().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_elsewhere_tells_the_cluster() {
    let mut cluster = steady(Options::default()).await;
    for moved in [cluster.followers().await[0], cluster.leader().await] {
        cluster.crash(moved).await;
        cluster.relocate(moved).await;
        cluster.restart(moved).await;
        known_everywhere(&cluster, moved).await;
    }
    let leader = cluster.leader().await;
    let leaders = cluster.followers().await.into_iter().map(|id| cluster.node(id).status().leader);
    assert!(leaders.flatten().all(|known| known == cluster.address(leader)));
}

/// Only the node that has moved can make the connection. The other one has the longer log, so only it
/// can lead.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_reaches_a_node_that_has_moved_before_the_log_says_where_it_is() {
    let mut cluster = steady(Options::default()).await;
    let leader = cluster.leader().await;
    let [dead, moved] = cluster.followers().await[..] else { panic!("three nodes") };
    cluster.crash(moved).await;
    write(&cluster).await;
    cluster.crash(dead).await;
    cluster.relocate(moved).await;
    cluster.restart(moved).await;
    known_everywhere(&cluster, moved).await;
    assert_eq!(cluster.leader().await, leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_have_all_moved_at_once_find_each_other_where_the_operator_says() {
    let mut cluster = steady(Options::default()).await;
    write(&cluster).await;
    let ids = cluster.ids();
    for id in &ids {
        cluster.crash(*id).await;
        cluster.relocate(*id).await;
    }
    cluster.start_nodes(&ids).await.into_iter().for_each(|started| started.unwrap());
    holds_for(Duration::from_secs(2), "they do not find each other", async || {
        ids.iter().all(|id| cluster.node(*id).status().role != NodeRole::Leader)
    })
    .await;
    for id in &ids {
        cluster.crash(*id).await;
    }
    let peers: BTreeMap<u64, Member> = ids
        .iter()
        .map(|id| cluster.address(*id))
        .map(|node| (node.id, Member { http: node.http, rpc: node.rpc }))
        .collect();
    // It is enough to tell one of them.
    cluster.configure(|config| config.peers = peers);
    cluster.restart(ids[0]).await;
    cluster.configure(|config| config.peers.clear());
    let others = cluster.start_nodes(&ids[1..]).await;
    others.into_iter().for_each(|started| started.unwrap());
    for id in &ids {
        known_everywhere(&cluster, *id).await;
    }
    for id in &ids {
        cluster.crash(*id).await;
    }
    cluster.restart_all().await;
    write(&cluster).await;

    // A peer that has moved on since is found where the log says.
    let moved = cluster.followers().await[0];
    let old = cluster.address(moved);
    cluster.crash(moved).await;
    cluster.relocate(moved).await;
    cluster.restart(moved).await;
    known_everywhere(&cluster, moved).await;
    let leader = cluster.leader().await;
    cluster.crash(leader).await;
    let outdated = BTreeMap::from([(moved, Member { http: old.http, rpc: old.rpc })]);
    cluster.configure(|config| config.peers = outdated);
    cluster.restart(leader).await;
    cluster.transfer(moved).await;
    let caller = cluster.caller(leader).await;
    token_of(&caller.acquire(acquire("forwarded"), 0).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_not_said_to_be_where_it_does_not_answer() {
    let cluster = steady(Options::default()).await;
    let followers = cluster.followers().await;
    let other = cluster.address(followers[1]);
    let nowhere = "127.0.0.1:1".to_owned();
    for (rpc, why) in [(other.rpc, "answers at"), (nowhere, "does not respond at")] {
        let moved = NodeAddress { id: followers[0], http: other.http.clone(), rpc };
        let refused = cluster.leader_caller().await.change(Change::Add(moved)).await;
        let Err(NoAnswer::Refused(Refusal::InvalidArgument { reason, .. })) = refused else {
            panic!("{refused:?}");
        };
        assert!(reason.contains(why), "{reason}");
    }
    let known = cluster.node(followers[1]).status().members;
    assert!(known.iter().all(|member| member.rpc == cluster.address(member.id).rpc));
}

/// A change of the HTTP address only. The leader checks it at the same RPC address.
fn other_http(cluster: &Cluster, id: u64) -> Change {
    Change::Add(NodeAddress { http: "127.0.0.1:1".to_owned(), ..cluster.address(id) })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_corrects_its_address_when_it_leads() {
    let mut cluster = steady(Options::default()).await;
    cluster.settled().await;
    let id = cluster.followers().await[0];
    cluster.crash(id).await;
    cluster.restart(id).await;
    cluster.change(other_http(&cluster, id)).await;
    cluster.transfer(id).await;
    known_everywhere(&cluster, id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_not_said_to_be_where_another_incarnation_answers() {
    let mut cluster = steady(Options::default()).await;
    let (caller, id) = (cluster.leader_caller().await, cluster.followers().await[0]);
    cluster.crash(id).await;
    cluster.wipe(id);
    cluster.isolate(id);
    cluster.restart_with_bootstrap(id, &[id]).await.unwrap();
    eventually("it has an incarnation", async || cluster.node(id).state().founding()).await;
    let refused = format!("{:?}", caller.change(other_http(&cluster, id)).await);
    assert!(refused.contains("has no data of this cluster"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_removed_while_its_address_is_checked_stays_removed() {
    let cluster = steady(Options::default()).await;
    let (leader, id) = (cluster.leader().await, cluster.followers().await[0]);
    let caller = cluster.caller(leader).await;
    cluster.links.delay(End::Client, End::Node(id), Duration::from_millis(300));
    let removed = async {
        write(&cluster).await;
        cluster.change(Change::Remove { id }).await;
    };
    drop(tokio::join!(caller.change(other_http(&cluster, id)), removed));
    assert_eq!(cluster.node(leader).status().members.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_running_node_does_not_start() {
    for is_leader in [false, true] {
        let mut cluster = steady(Options::default()).await;
        write(&cluster).await;
        cluster.settled().await;
        let id = if is_leader { cluster.leader().await } else { cluster.followers().await[0] };
        let first = cluster.address(id);
        let _runs = cluster.duplicate(id).await;
        let refused = cluster.try_restart(id).await;
        let Err(StartError::RunsTwice { rpc, .. }) = refused else { panic!("{refused:?}") };
        assert_eq!(rpc, first.rpc);
        assert!(is_known_at(&cluster, &first, &cluster.ids()));
    }
}

/// The copy does not know where the other process is. Only the members can find it.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_from_before_a_move_is_stopped_by_the_members() {
    let mut cluster = steady(Options::default()).await;
    cluster.settled().await;
    let id = cluster.followers().await[0];
    cluster.crash(id).await;
    let old = cluster.disk(id).copy();
    cluster.relocate(id).await;
    cluster.restart(id).await;
    known_everywhere(&cluster, id).await;
    let moved = cluster.address(id);
    let _runs = cluster.duplicate(id).await;
    cluster.put_back(id, &old);
    let refused = cluster.try_restart(id).await.unwrap_err().to_string();
    assert!(refused.contains(&format!("already runs at {}", moved.rpc)), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_address_leads_to_an_older_copy_waits_until_that_is_gone() {
    let mut cluster = steady(Options::default()).await;
    let id = cluster.followers().await[0];
    let older = cluster.disk(id).copy();
    write(&cluster).await;
    cluster.settled().await;
    cluster.crash(id).await;
    let newer = cluster.disk(id).copy();
    // No member can tell the copy that it is old.
    cluster.isolate(id);
    cluster.put_back(id, &older);
    cluster.restart(id).await;
    let copy = cluster.duplicate(id).await;
    cluster.put_back(id, &newer);
    let mut started = Box::pin(cluster.try_restart(id));
    let early = tokio::time::timeout(Duration::from_secs(1), &mut started).await;
    assert!(early.is_err(), "{early:?}");
    drop(copy);
    within(SOON, "it starts", started).await.unwrap();
}

/// The test dials the leader as a second process of a member, whose address leads to the first.
#[tokio::test(flavor = "multi_thread")]
async fn members_stop_no_process_with_the_newer_log_and_remember_no_timeout() {
    let cluster = steady(Options::default()).await;
    write(&cluster).await;
    cluster.settled().await;
    let (leader, id) = (cluster.leader().await, cluster.followers().await[0]);
    let applied = cluster.node(id).state().applied();
    let founding = cluster.node(id).state().founding();
    let shake_hands = async |process: &str, index| {
        let role = Role::Peer { node_id: id, called: leader, founding, seen: None };
        let (process, last) =
            (Some(process.to_owned()), Some(Reached { term: applied.term, index }));
        let hello = Hello { process, last, ..Hello::new(None, role) };
        let rpc = cluster.direct_address(leader).rpc;
        let timeouts = DialTimeouts { connect: SOON, hello: SOON };
        Connection::dial(&Tcp, &rpc, hello, timeouts).await.map(drop).map_err(|why| why.to_string())
    };
    let refused = shake_hands("newer", applied.index + 100).await.unwrap_err();
    assert!(refused.contains("an older copy of node"), "{refused}");

    cluster.links.cut(End::Client, End::Node(id));
    assert_eq!(shake_hands("older", 0).await, Ok(()), "it may have moved");
    cluster.links.heal();
    let refused =
        eventually("it is checked again", async || shake_hands("older", 0).await.err()).await;
    assert!(refused.contains("already runs at"), "{refused}");
}

/// The copy asks for its addresses again and again. The test asks once more, to see the refusal.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_started_in_a_partition_gets_no_address_and_stops() {
    let mut cluster = steady(Options::default()).await;
    cluster.settled().await;
    let (leader, id) = (cluster.leader().await, cluster.followers().await[0]);
    let (first, caller) = (cluster.address(id), cluster.caller(leader).await);
    let _runs = cluster.duplicate(id).await;
    cluster.links.cut(End::Client, End::Node(id));
    cluster.restart(id).await;
    cluster.links.heal();
    let refused = format!("{:?}", caller.change(Change::Add(cluster.address(id))).await);
    assert!(refused.contains("already runs at"), "{refused}");
    let reason = within(SOON, "the copy stops", cluster.node(id).failed()).await;
    assert!(reason.contains(&format!("already runs at {}", first.rpc)), "{reason}");
    assert!(is_known_at(&cluster, &first, &[leader]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_moves_while_its_old_address_still_leads_to_it() {
    let mut cluster = steady(Options::default()).await;
    cluster.settled().await;
    let id = cluster.followers().await[0];
    cluster.crash(id).await;
    cluster.restart(id).await;
    let other = cluster.direct_address(id);
    cluster.change(Change::Add(other.clone())).await;
    cluster.settled().await;
    assert!(is_known_at(&cluster, &other, &cluster.ids()));
    cluster.transfer(id).await;
    known_everywhere(&cluster, id).await;
}

/// A node with an empty disk that would be node `like` of the harness.
fn newcomer(cluster: &Cluster, address: &NodeAddress) -> Newcomer {
    let members = cluster.ids().into_iter().map(|id| cluster.address(id).rpc).collect();
    let address = Member { http: address.http.clone(), rpc: address.rpc.clone() };
    Newcomer::new(address, members, None, (Arc::new(Tcp), &Security::default()))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_draws_an_id_that_was_never_used() {
    let mut cluster = steady(Options::default()).await;
    let gone = cluster.followers().await[0];
    cluster.change(Change::Remove { id: gone }).await;
    let at = |port: u16| NodeAddress {
        id: NEXT_ID,
        http: format!("127.0.0.1:{port}"),
        rpc: format!("127.0.0.1:{}", port + 1),
    };
    assert_eq!(newcomer(&cluster, &at(1)).id_set_aside().await, None);
    assert_eq!(newcomer(&cluster, &at(1)).draw_id().await.unwrap(), 4);
    // The first answer may have been lost.
    assert_eq!(newcomer(&cluster, &at(1)).draw_id().await.unwrap(), 4);
    assert_eq!(newcomer(&cluster, &at(1)).id_set_aside().await, Some(4));
    assert_eq!(newcomer(&cluster, &at(3)).draw_id().await.unwrap(), 5);
    cluster.change(Change::Remove { id: 5 }).await;
    assert_eq!(newcomer(&cluster, &at(3)).draw_id().await.unwrap(), 6);

    // Once it has joined, its addresses no longer lead to its id: its disk may be lost.
    cluster.join(7).await.unwrap();
    let seventh = cluster.address(7);
    cluster.change(Change::Promote { id: 7, now: false }).await;
    assert_eq!(newcomer(&cluster, &seventh).id_set_aside().await, None);
    assert_eq!(newcomer(&cluster, &seventh).draw_id().await.unwrap(), 8);
    let members = cluster.node(cluster.leader().await).status().members;
    assert!(members.iter().any(|member| (member.id, member.role) == (8, MemberRole::Learner)));

    cluster.change(Change::Add(NodeAddress { id: TOKEN_MAX, ..at(5) })).await;
    assert!(newcomer(&cluster, &at(7)).draw_id().await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_is_told() {
    let mut cluster = steady(Options { nodes: 5, ..Options::default() }).await;
    let followers = cluster.followers().await;
    let (away, learner) = (followers[0], 6);
    cluster.join(learner).await.unwrap();
    cluster.settled().await;
    cluster.crash(away).await;
    for removed in [followers[1], learner, away, cluster.leader().await] {
        cluster.change(Change::Remove { id: removed }).await;
        if removed == away {
            cluster.restart(away).await;
        }
        let notified = cluster.node(removed).removed();
        within(SOON, &format!("node {removed} is notified"), notified).await;
        cluster.crash(removed).await;
    }
    write(&cluster).await;
    for id in cluster.ids() {
        let is_notified =
            futures_util::FutureExt::now_or_never(cluster.node(id).removed()).is_some();
        assert!(!is_notified, "node {id} is a member");
    }
}

/// Adds voters.
async fn grow(cluster: &mut Cluster, ids: [u64; 2]) {
    for id in ids {
        cluster.join(id).await.unwrap();
        cluster.settled().await;
        cluster.change(Change::Promote { id, now: false }).await;
    }
    cluster.transfer(ids[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_first_node_begins_no_second_cluster_after_it_has_lost_its_disk() {
    let mut cluster = Cluster::start(1).await;
    grow(&mut cluster, [2, 3]).await;
    cluster.crash(1).await;
    cluster.wipe(1);
    cluster.configure(|config| config.alone_after = SOON);
    let refused = cluster.try_restart(1).await;
    assert!(matches!(refused, Err(StartError::NotAlone { id: 1 })), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_node_that_has_lost_its_disk_does_not_wait_for_those_that_were_replaced() {
    let mut cluster = steady(Options::default()).await;
    grow(&mut cluster, [4, 5]).await;
    for id in [2, 3] {
        cluster.change(Change::Remove { id }).await;
        cluster.crash(id).await;
    }
    cluster.crash(1).await;
    cluster.wipe(1);
    let refused = within(SOON, "the node is refused", cluster.try_restart(1)).await;
    assert!(matches!(refused, Err(StartError::LostItsData { id: 1 })), "{refused:?}");
}

/// Each member dials a caller's address in the log, and a silent one takes longer than a vote may.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_have_all_moved_elect_a_leader_although_their_old_addresses_are_silent() {
    let mut cluster = steady(Options::default()).await;
    let (ids, mut peers) = (cluster.ids(), BTreeMap::new());
    let mut silent = Vec::new();
    for id in ids {
        cluster.crash(id).await;
        let old = cluster.address(id).rpc;
        cluster.relocate(id).await;
        let bind = async || std::net::TcpListener::bind(&old).ok();
        silent.push(eventually("the old port is free", bind).await);
        let NodeAddress { http, rpc, .. } = cluster.address(id);
        peers.insert(id, Member { http, rpc });
    }
    cluster.configure(|config| config.peers = peers);
    cluster.restart_all().await;
}
