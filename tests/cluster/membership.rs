//! Tests of membership: which nodes may join, lead or come back, and how a node that is behind
//! catches up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use openraft::alias::LeaderIdOf;
use openraft::raft::VoteRequest;
use openraft::storage::{IOFlushed, RaftLogStorage as _};
use openraft::type_config::TypeConfigExt as _;
use openraft::vote::RaftLeaderIdExt as _;
use openraft::{EntryPayload, RaftLogReader as _};
use tenure_api::frame::Change;
use tenure_api::handshake::{self, Hello, MAGIC, Role, Welcome};
use tenure_api::{MemberRole, NodeAddress, NodeRole, Refusal, ViewState};
use tenure_client::{AcquireOutcome, Client, CompleteOutcome};
use tenure_network::messages::{Candidacy, PeerAnswer, PeerFrame, PeerMessage};
use tenure_network::{Slots, StartError};
use tenure_state_machine::{Acquire, Command, Complete, Entry, Founding, Incarnation};
use tenure_storage::{LogEntry, LogId, TypeConfig, Vote};
use tenure_tests::{
    Cluster, End, LIMIT, NoAnswer, Options, acquire, complete, eventually, holds_for, name,
    payload, release, steady, token_of, within,
};
use tenure_transport::DialError;
use tenure_transport::wire::{self, Frames};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::task::JoinHandle;

use crate::long;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Acquires and completes fresh keys until it is stopped, and counts them.
struct Load {
    stop: Arc<AtomicBool>,
    rounds: Arc<AtomicU64>,
    running: JoinHandle<()>,
}

impl Load {
    fn start(cluster: &Cluster) -> Self {
        let (client, stop) = (cluster.client(), Arc::new(AtomicBool::new(false)));
        let rounds = Arc::new(AtomicU64::new(0));
        let (stopped, done_rounds) = (Arc::clone(&stop), Arc::clone(&rounds));
        let running = tokio::spawn(async move {
            while !stopped.load(Ordering::Relaxed) {
                let round = done_rounds.load(Ordering::Relaxed);
                let key = format!("load-{round}");
                let acquire = Acquire { lease_ms: 60_000, ..acquire(&key) };
                let (acquired, _) = client.acquire(acquire, Duration::ZERO).await.unwrap();
                let AcquireOutcome::Acquired { token, .. } = acquired else {
                    panic!("{acquired:?}")
                };
                let (name, payload) = (name(&key), Some(payload(&key)));
                let complete = Complete { name, token, ttl_ms: None, payload, not_after_ms: None };
                let (done, _) = client.complete(complete).await.unwrap();
                let ends = matches!(
                    done,
                    CompleteOutcome::Completed(_) | CompleteOutcome::AlreadyComplete(_)
                );
                assert!(ends, "{done:?}");
                done_rounds.store(round + 1, Ordering::Relaxed);
            }
        });
        Self { stop, rounds, running }
    }

    /// Waits for ten more rounds.
    async fn goes_on(&self) {
        let before = self.rounds.load(Ordering::Relaxed);
        eventually("the load goes on", async || {
            (self.rounds.load(Ordering::Relaxed) >= before + 10).then_some(())
        })
        .await;
    }

    /// Stops the load, and checks that every result is still there.
    async fn stop(self, cluster: &Cluster) {
        self.stop.store(true, Ordering::Relaxed);
        self.running.await.unwrap();
        let caller = cluster.leader_caller().await;
        for round in 0..self.rounds.load(Ordering::Relaxed) {
            let key = format!("load-{round}");
            let replay = caller.acquire(acquire(&key), 0).await.unwrap();
            let tenure_state_machine::Answer::Replay(replay) = replay.answer else {
                panic!("{key}: {replay:?}");
            };
            assert_eq!(replay.payload, Some(payload(&key)));
        }
    }
}

async fn assert_equal_states(cluster: &Cluster) {
    let hashes = cluster.hashes().await;
    let different: BTreeSet<&String> = hashes.values().collect();
    assert_eq!(different.len(), 1, "equal replicas: {hashes:?}");
}

/// Writes this many entries, one after the other.
async fn write(cluster: &Cluster, leader: u64, entries: u64) {
    let caller = cluster.caller(leader).await;
    for round in 0..entries / 2 {
        let key = (round % 20).to_string();
        let token = token_of(&caller.acquire(acquire(&key), 0).await.unwrap());
        caller.command(release(&key, token)).await.unwrap();
    }
}

fn role_of(cluster: &Cluster, at: u64, id: u64) -> Option<MemberRole> {
    let members = cluster.node(at).status().members;
    members.into_iter().find(|member| member.id == id).map(|member| member.role)
}

#[tokio::test(flavor = "multi_thread")]
async fn members_come_and_go_under_load() {
    let mut cluster = steady(Options::default()).await;
    let load = Load::start(&cluster);
    load.goes_on().await;
    cluster.join(4).await.unwrap();
    let leader = cluster.leader().await;
    assert_eq!(role_of(&cluster, leader, 4), Some(MemberRole::Learner));
    // A learner also accepts any request.
    token_of(&cluster.caller(4).await.acquire(acquire("by a learner"), 0).await.unwrap());
    cluster.change(Change::Promote { id: 4, now: false }).await;
    let leader = cluster.leader().await;
    assert_eq!(role_of(&cluster, leader, 4), Some(MemberRole::Voter));
    cluster.transfer(4).await;
    load.goes_on().await;

    // First a follower is removed, and then the leader.
    cluster.change(Change::Remove { id: 2 }).await;
    cluster.crash(2).await;
    load.goes_on().await;
    let leader = cluster.leader().await;
    cluster.change(Change::Remove { id: leader }).await;
    cluster.crash(leader).await;
    let last = cluster.leader().await;
    eventually("two members are left", async || {
        (cluster.node(last).status().members.len() == 2).then_some(())
    })
    .await;
    load.goes_on().await;
    load.stop(&cluster).await;
    assert_equal_states(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_leader_never_answers_from_its_old_state() {
    let options = Options::default().with(|config| config.request_timeout = ms(300));
    let cluster = steady(options).await;
    let old = cluster.leader().await;
    let by_old = cluster.caller(old).await;
    let held = long("k");
    // The request timeout is short. A repeated attempt gets the same token.
    let granted = eventually("it is held", async || by_old.acquire(held.clone(), 0).await.ok());
    let token = token_of(&granted.await);
    let rest = cluster.followers().await;
    cluster.change(Change::Remove { id: old }).await;
    let new = cluster.caller(cluster.leader_among(&rest).await).await;
    eventually("the new leader serves", async || new.command(complete("k", token)).await.ok())
        .await;
    for _ in 0..10 {
        if let Ok((view, at)) = by_old.get(&name("k")).await {
            let complete =
                view.as_ref().is_some_and(|v| matches!(v.state, ViewState::Complete { .. }));
            assert!(complete, "{view:?} at {at:?}");
        }
    }
    let left = cluster.node(rest[0]).status().members;
    assert!(left.iter().all(|member| member.id != old), "{left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_behind_the_purged_log_catches_up_by_snapshot() {
    let options = Options::default().with(|config| config.snapshot_entries = 50);
    let mut cluster = steady(options).await;
    let late = cluster.followers().await[0];
    write(&cluster, cluster.leader().await, 60).await;
    let token = token_of(&cluster.leader_caller().await.acquire(long("k"), 0).await.unwrap());
    cluster.isolate(late);
    let rest: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != late).collect();
    let leader = cluster.leader_among(&rest).await;
    let before = cluster.node(late).status().last_index;
    cluster.caller(leader).await.command(complete("k", token)).await.unwrap();
    write(&cluster, leader, 400).await;
    eventually("the log that the follower needs is gone", async || {
        (cluster.metric(leader, "log_first_index").await > before + 1).then_some(())
    })
    .await;
    assert_eq!(cluster.metric(late, "snapshots_installed_total").await, 0);
    cluster.links.heal();
    eventually("a snapshot is installed", async || {
        (cluster.metric(late, "snapshots_installed_total").await >= 1).then_some(())
    })
    .await;
    assert_equal_states(&cluster).await;
    // The node must serve the installed state, as a leader too and after a restart.
    cluster.crash(late).await;
    cluster.restart(late).await;
    cluster.transfer(late).await;
    let (view, _) = cluster.caller(late).await.get(&name("k")).await.unwrap();
    assert_eq!(view.map(|view| view.token), Some(token));
    write(&cluster, late, 120).await;
    assert_equal_states(&cluster).await;
}

/// The old leader never saw a result for its own proposals. It must still be able to propose again.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_leader_that_caught_up_by_snapshot_can_lead_again() {
    let options = Options::default().with(|config| {
        config.snapshot_entries = 50;
        config.request_timeout = ms(500);
    });
    let cluster = steady(options).await;
    let old = cluster.leader().await;
    let caller = Arc::new(cluster.caller(old).await);
    let before = cluster.settled().await;
    cluster.isolate(old);
    let mut lost = Vec::new();
    for place in 1..=4 {
        let caller = Arc::clone(&caller);
        lost.push(tokio::spawn(async move { caller.acquire(acquire("lost"), 0).await }));
        eventually("it is proposed", async || {
            (cluster.node(old).status().last_index >= before + place).then_some(())
        })
        .await;
    }
    for lost in lost {
        assert!(lost.await.unwrap().is_err_and(|error| error.is_unknown()));
    }
    let rest: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != old).collect();
    let new = cluster.leader_among(&rest).await;
    write(&cluster, new, 400).await;
    eventually("the log that the old leader needs is gone", async || {
        (cluster.metric(new, "log_first_index").await > before + 5).then_some(())
    })
    .await;
    cluster.links.heal();
    eventually("a snapshot is installed", async || {
        (cluster.metric(old, "snapshots_installed_total").await >= 1).then_some(())
    })
    .await;
    cluster.settled().await;
    cluster.transfer(old).await;
    for round in 0..10 {
        let decided = caller.acquire(acquire(&format!("again-{round}")), 0).await.unwrap();
        token_of(&decided);
    }
    assert_equal_states(&cluster).await;
}

#[track_caller]
fn assert_lost_its_data(started: Result<(), StartError>, id: u64) {
    let message = started.unwrap_err().to_string();
    assert!(message.contains(&format!("node {id} was here before and lost its data")), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_lost_its_disk_is_refused_and_comes_back_only_under_a_new_id() {
    let mut cluster = steady(Options::default()).await;
    let (away, wiped, leader) = (1, 2, 3);
    cluster.transfer(leader).await;
    write(&cluster, leader, 10).await;
    cluster.settled().await;
    cluster.crash(wiped).await;
    cluster.wipe(wiped);
    let refused = cluster.try_restart(wiped).await;
    assert_lost_its_data(refused, wiped);
    let refused = cluster.join(wiped).await;
    assert_lost_its_data(refused, wiped);
    // One node that has counted its acknowledgements is enough to refuse it.
    cluster.crash(away).await;
    let limit = Duration::from_secs(20);
    let refused =
        within(limit, "it does not wait for a node that is down", cluster.try_restart(wiped)).await;
    assert_lost_its_data(refused, wiped);
    cluster.restart(away).await;

    cluster.change(Change::Remove { id: wiped }).await;
    cluster.join(4).await.unwrap();
    cluster.change(Change::Promote { id: 4, now: false }).await;
    assert_equal_states(&cluster).await;
    // All nodes refuse the removed id for ever.
    let address = cluster.address(wiped);
    for id in cluster.ids() {
        let again = cluster.caller(id).await.change(Change::Add(address.clone())).await;
        let Err(NoAnswer::Refused(Refusal::InvalidArgument { field, .. })) = again else {
            panic!("{again:?}");
        };
        assert_eq!(field.as_deref(), Some("id"));
    }
    cluster.transfer(4).await;
    let again = cluster.caller(4).await.change(Change::Add(address)).await;
    let refused = matches!(again, Err(NoAnswer::Refused(Refusal::InvalidArgument { .. })));
    assert!(refused, "{again:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_finds_the_cluster_behind_the_http_port_of_any_node() {
    let mut cluster = steady(Options::default()).await;
    for id in cluster.ids() {
        let endpoint = cluster.http(id).address().to_string();
        let client = Client::builder().endpoints([endpoint]).timeout(LIMIT).build().unwrap();
        let acquired = client.acquire(acquire(&format!("{id}")), Duration::ZERO).await.unwrap();
        assert!(matches!(acquired, (AcquireOutcome::Acquired { .. }, _)), "{acquired:?}");
    }
    // The first endpoint still names the node that is down.
    let endpoints: Vec<String> =
        cluster.ids().into_iter().map(|id| cluster.http(id).address().to_string()).collect();
    let client = Client::builder().endpoints(endpoints).timeout(LIMIT).build().unwrap();
    client.acquire(acquire("before"), Duration::ZERO).await.unwrap();
    let leader = cluster.leader().await;
    cluster.crash(leader).await;
    let (after, _) = client.acquire(acquire("after"), Duration::ZERO).await.unwrap();
    assert!(matches!(after, AcquireOutcome::Acquired { .. }), "{after:?}");
}

/// A connection as a peer, with one request at a time.
struct Peer {
    frames: Frames<OwnedReadHalf>,
    write: OwnedWriteHalf,
}

impl Peer {
    /// Connects to node `id` with the identity of node `node_id`.
    async fn dial(cluster: &Cluster, id: u64, node_id: u64) -> Self {
        let founding = cluster.node(cluster.leader().await).state().founding();
        Self::shake_hands(cluster, id, node_id, founding).await
    }

    async fn shake_hands(
        cluster: &Cluster,
        id: u64,
        node_id: u64,
        founding: Option<Founding>,
    ) -> Self {
        let address = cluster.address(id).rpc;
        let (read, write) = TcpStream::connect(address).await.unwrap().into_split();
        let mut peer = Self { frames: Frames::new(read), write };
        let role = Role::Peer { node_id, called: id, founding, seen: None };
        let hello = Hello::new(None, role);
        let mut bytes = MAGIC.to_vec();
        handshake::push(&mut bytes, &hello);
        let welcome: Welcome = handshake::read(&peer.answer(&bytes).await).unwrap();
        let Welcome::Accepted { http, .. } = welcome else { panic!("{welcome:?}") };
        assert_eq!(http, Some(cluster.address(id).http), "for clients that speak HTTP");
        peer
    }

    async fn answer(&mut self, bytes: &[u8]) -> Bytes {
        self.write.write_all(bytes).await.unwrap();
        self.frames.next().await.unwrap()
    }

    async fn say(&mut self, message: PeerMessage) -> PeerAnswer {
        wire::decode(&self.answer(&frame(message)).await).unwrap()
    }

    async fn is_seen(&mut self, node_id: u64) -> bool {
        let answer = self.say(PeerMessage::HaveYouSeen { node_id }).await;
        let PeerAnswer::Seen(is_seen) = answer else { panic!("{answer:?}") };
        is_seen
    }
}

fn frame(message: PeerMessage) -> Vec<u8> {
    let mut bytes = Vec::new();
    wire::push(&mut bytes, &PeerFrame { leader_now_ms: None, message }).unwrap();
    bytes
}

/// A node that asks for a vote has voted for itself. No other node counts that vote.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_asks_for_a_vote_is_recorded_as_seen() {
    let cluster = steady(Options::default()).await;
    let stranger = 9;
    let request = || VoteRequest::new(Vote::new(0, stranger), None).into();
    for id in cluster.ids() {
        let mut peer = Peer::dial(&cluster, id, stranger).await;
        let answer = peer.say(PeerMessage::PreVote(request())).await;
        assert!(matches!(answer, PeerAnswer::Vote(_)), "{answer:?}");
        assert!(!peer.is_seen(stranger).await, "it has not voted yet");
        let answer = peer.say(PeerMessage::Vote(request())).await;
        assert!(matches!(answer, PeerAnswer::Vote(_)), "{answer:?}");
        assert!(peer.is_seen(stranger).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_lost_its_disk_is_refused_after_its_leader_was_removed() {
    let mut cluster = steady(Options::default()).await;
    let (first, wiped) = (cluster.leader().await, 4);
    cluster.join(wiped).await.unwrap();
    cluster.change(Change::Promote { id: wiped, now: false }).await;
    write(&cluster, first, 10).await;
    cluster.settled().await;
    cluster.crash(wiped).await;
    cluster.wipe(wiped);
    assert_eq!(cluster.leader().await, first, "another one would have counted");
    cluster.change(Change::Remove { id: first }).await;
    cluster.crash(first).await;
    let refused = cluster.join(wiped).await;
    assert_lost_its_data(refused, wiped);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_lost_its_disk_does_not_come_back_through_a_member_that_is_behind() {
    let mut cluster = steady(Options { nodes: 5, ..Options::default() }).await;
    let (behind, wiped) = (cluster.followers().await[0], 6);
    // It must know the leader, or it cannot forward anything.
    cluster.settled().await;
    cluster.isolate(behind);
    cluster.join(wiped).await.unwrap();
    cluster.change(Change::Promote { id: wiped, now: false }).await;
    write(&cluster, cluster.leader().await, 10).await;
    cluster.crash(wiped).await;
    cluster.wipe(wiped);
    assert_eq!(role_of(&cluster, behind, wiped), None);
    // Clients still reach that member, and it still forwards their requests.
    let sponsor = [behind];
    let join = cluster.join_through(&sponsor, wiped);
    let refused = within(Duration::from_secs(20), "the leader answers", join).await;
    assert_lost_its_data(refused, wiped);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_whose_disk_was_put_back_to_an_earlier_copy_is_refused() {
    let mut cluster = steady(Options::default()).await;
    let leader = cluster.leader().await;
    let back = cluster.followers().await[0];
    write(&cluster, leader, 10).await;
    cluster.settled().await;
    let earlier = cluster.disk(back).copy();
    write(&cluster, leader, 10).await;
    cluster.settled().await;
    cluster.crash(back).await;
    let good = cluster.disk(back).copy();
    cluster.put_back(back, &earlier);
    assert_lost_its_data(cluster.try_restart(back).await, back);

    // Only the leader could refuse the node, and cannot be reached. So the node starts, and stops
    // as soon as they connect.
    cluster.links.cut(End::Node(leader), End::Node(back));
    cluster.put_back(back, &earlier);
    cluster.restart(back).await;
    cluster.links.heal();
    let limit = Duration::from_secs(20);
    let message = within(limit, "the leader tells it", cluster.node(back).failed()).await;
    assert!(message.contains("lost its data"), "{message}");
    cluster.crash(back).await;

    cluster.put_back(back, &good);
    cluster.restart(back).await;
    write(&cluster, cluster.leader().await, 10).await;
    assert_equal_states(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_was_put_back_elects_no_log_without_its_entries() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let [behind, ahead] = cluster.followers().await[..] else { panic!("three nodes") };
    write(&cluster, leader, 10).await;
    cluster.settled().await;
    let earlier = cluster.disk(leader).copy();
    cluster.crash(behind).await;
    let caller = cluster.caller(leader).await;
    let token = token_of(&caller.acquire(acquire("paid"), 0).await.unwrap());
    caller.command(complete("paid", token)).await.unwrap();
    cluster.settled().await;
    cluster.crash(leader).await;
    cluster.put_back(leader, &earlier);
    // The only node with the record answers the handshake, and is gone before it can lead.
    cluster.node(ahead).raft().runtime_config().elect(false);
    cluster.restart(leader).await;
    cluster.crash(ahead).await;
    cluster.restart(behind).await;
    holds_for(ms(3000), "no node without the record leads", async || {
        [leader, behind].iter().all(|id| cluster.node(*id).status().role != NodeRole::Leader)
    })
    .await;

    cluster.restart(ahead).await;
    let again = cluster.leader_caller().await.acquire(acquire("paid"), 0).await.unwrap();
    assert!(matches!(again.answer, tenure_state_machine::Answer::Replay(_)), "{again:?}");
    assert_equal_states(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_from_the_time_of_a_single_voter_is_refused_at_each_start() {
    let mut cluster = Cluster::start(1).await;
    cluster.join(2).await.unwrap();
    write(&cluster, 1, 10).await;
    let earlier = cluster.disk(1).copy();
    cluster.change(Change::Promote { id: 2, now: false }).await;
    cluster.settled().await;
    cluster.crash(1).await;
    cluster.put_back(1, &earlier);
    // Time enough to elect itself before the answer to its handshake.
    cluster.links.delay(End::Node(1), End::Node(2), ms(100));
    for _ in 0..2 {
        assert_lost_its_data(cluster.try_restart(1).await, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_from_the_time_of_a_single_voter_is_refused_by_members_that_it_does_not_know() {
    for hands_over in [true, false] {
        // The copy waits this long for its learner. The leader calls it meanwhile.
        let options = Options { nodes: 1, ..Options::default() };
        let mut cluster = steady(options.with(|config| config.election_max = ms(3000))).await;
        cluster.join(2).await.unwrap();
        let earlier = cluster.disk(1).copy();
        for id in [3, 4] {
            cluster.join(id).await.unwrap();
            cluster.change(Change::Promote { id, now: false }).await;
        }
        // Without this, no member has seen node 1 in a later term than the copy has.
        if hands_over {
            cluster.transfer(3).await;
        }
        cluster.settled().await;
        cluster.crash(1).await;
        cluster.crash(2).await;
        cluster.leader().await;
        cluster.put_back(1, &earlier);
        assert_lost_its_data(cluster.try_restart(1).await, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_two_addresses_lead_to_counts_once() {
    let options = Options { nodes: 5, ..Options::default() };
    let options = options.with(|config| config.request_timeout = ms(1500));
    let mut cluster = steady(options).await;
    let leader = cluster.leader().await;
    let followers = cluster.followers().await;
    let (twice, gone) = (followers[0], &followers[1..]);
    let caller = cluster.caller(leader).await;
    for id in gone {
        cluster.crash(*id).await;
    }
    cluster.misdirect(gone[0], twice);
    let acquired = caller.acquire(acquire("two of five"), 0).await;
    assert!(acquired.is_err(), "two of five voters are no majority: {acquired:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_of_an_earlier_cluster_does_not_come_into_a_new_one() {
    let mut cluster = steady(Options::default()).await;
    let earlier = incarnation(&cluster).await;
    write(&cluster, cluster.leader().await, 40).await;
    cluster.settled().await;
    for id in [1, 2, 3] {
        cluster.crash(id).await;
    }
    let old = [2, 3].map(|id| (id, cluster.disk(id).copy()));
    for id in [1, 2, 3] {
        cluster.wipe(id);
    }
    cluster.restart_all().await;
    let new = incarnation(&cluster).await;
    assert_ne!(earlier, new);
    let caller = cluster.leader_caller().await;
    let token = token_of(&caller.acquire(acquire("k"), 0).await.unwrap());
    caller.command(complete("k", token)).await.unwrap();

    for (id, old) in old {
        cluster.crash(id).await;
        let own = cluster.disk(id).copy();
        cluster.put_back(id, &old);
        let started = cluster.try_restart(id).await;
        if id == 2 {
            let message = started.unwrap_err().to_string();
            assert!(message.contains(&earlier) && message.contains(&new), "{message}");
        } else {
            // Node 3 has met one node of the new cluster. Node 1 has met two foreign
            // disks, but not at the same time. Neither is a majority.
            started.unwrap();
            assert_eq!(cluster.node(1).failed().now_or_never(), None);
            cluster.crash(id).await;
        }
        cluster.put_back(id, &own);
    }
    cluster.try_restart(2).await.unwrap();
    let replay = cluster.leader_caller().await.acquire(acquire("k"), 0).await.unwrap();
    assert!(matches!(replay.answer, tenure_state_machine::Answer::Replay(_)), "{replay:?}");
    assert_eq!(incarnation(&cluster).await, new);
}

/// The first leader of a cluster may die before another node has its incarnation. Then the next
/// leader draws a new one, which replaces that entry when the node is back.
#[tokio::test(flavor = "multi_thread")]
async fn an_uncommitted_incarnation_does_not_lock_its_node_out() {
    let mut cluster = steady(Options::default()).await;
    let incarnation_before = incarnation(&cluster).await;
    let term = cluster.node(cluster.leader().await).status().term + 1;
    let followers = cluster.followers().await;
    let (lone, other) = (followers[0], followers[1]);
    cluster.crash(lone).await;
    let first = cluster.open(lone).await.log.try_get_log_entries(0..2).await.unwrap();
    cluster.wipe(lone);
    {
        let mut log = cluster.open(lone).await.log;
        log.save_vote(&Vote::new_committed(term, lone)).await.unwrap();
        let command = Command::Incarnation(Incarnation { generation: 1, random: 7 });
        let entry = Entry { stamp_ms: 1, commands: vec![command] };
        let leader = LeaderIdOf::<TypeConfig>::new_committed(term, lone);
        let own = LogEntry {
            log_id: LogId::new(leader, 2),
            payload: EntryPayload::Normal(Arc::new(entry)),
        };
        let (done, flushed) = TypeConfig::oneshot();
        log.append(first.into_iter().chain([own]), IOFlushed::signal(done)).await.unwrap();
        flushed.await.unwrap().unwrap();
    }
    cluster.try_restart(lone).await.unwrap();
    cluster.settled().await;
    cluster.crash(other).await;
    let granted = cluster.leader_caller().await.acquire(acquire("k"), 0).await.unwrap();
    token_of(&granted);
    assert_eq!(incarnation(&cluster).await, incarnation_before);
}

async fn incarnation(cluster: &Cluster) -> String {
    cluster.node(cluster.leader().await).status().incarnation.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_make_no_sense_are_refused() {
    let cluster = steady(Options::default()).await;
    let caller = cluster.leader_caller().await;
    let leader = cluster.leader().await;
    let mut moved = cluster.address(leader);
    moved.rpc = "127.0.0.1:1".to_owned();
    let elsewhere = cluster.address(cluster.followers().await[0]);
    let taken = NodeAddress { id: leader, ..elsewhere };
    let nonsense = [
        Change::Add(taken),
        Change::Promote { id: 9, now: false },
        Change::Remove { id: 9 },
        Change::Transfer { to: 9 },
        Change::Add(moved),
    ];
    for change in nonsense {
        let refused = caller.change(change.clone()).await;
        let invalid = matches!(refused, Err(NoAnswer::Refused(Refusal::InvalidArgument { .. })));
        assert!(invalid, "{change:?}: {refused:?}");
    }
    // Changes that have already happened succeed.
    caller.change(Change::Add(cluster.address(leader))).await.unwrap();
    caller.change(Change::Promote { id: leader, now: false }).await.unwrap();
    caller.change(Change::Transfer { to: leader }).await.unwrap();
    assert_eq!(cluster.leader().await, leader);
}

/// A new voter that is behind could keep the majority from committing.
#[tokio::test(flavor = "multi_thread")]
async fn a_learner_votes_once_it_answers_and_is_close_behind() {
    let options = Options::default().with(|config| {
        // The node with a stalled disk cannot answer. With a longer election timeout it still
        // counts as present.
        config.election_min = ms(6000);
        config.election_max = ms(7000);
        config.request_timeout = ms(1000);
    });
    let mut cluster = Cluster::start_with(options).await;
    let (leader, learner, unreachable) = (cluster.leader().await, 4, 5);
    let closed = "127.0.0.1:1".to_owned();
    cluster
        .change(Change::Add(NodeAddress { id: unreachable, http: closed.clone(), rpc: closed }))
        .await;
    for now in [false, true] {
        let refused =
            cluster.leader_caller().await.change(Change::Promote { id: unreachable, now }).await;
        let invalid = matches!(refused, Err(NoAnswer::Refused(Refusal::InvalidArgument { .. })));
        assert!(invalid, "{refused:?}");
    }
    cluster.join(learner).await.unwrap();
    cluster.settled().await;
    cluster.disk(learner).stall_log(true);
    write(&cluster, leader, 1010).await;
    let promote = Change::Promote { id: learner, now: false };
    refused_for_now(&cluster, promote.clone(), "log entries behind").await;
    assert_eq!(role_of(&cluster, leader, learner), Some(MemberRole::Learner));
    cluster.disk(learner).stall_log(false);
    cluster.change(promote).await;
    assert_eq!(role_of(&cluster, leader, learner), Some(MemberRole::Voter));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_refused_if_no_majority_of_the_new_voters_answers() {
    let mut cluster = Cluster::start(1).await;
    let (first, second, dead) = (1, 2, 3);
    for id in [second, dead] {
        cluster.join(id).await.unwrap();
        cluster.change(Change::Promote { id, now: false }).await;
    }
    cluster.transfer(first).await;
    cluster.crash(dead).await;
    holds_for(ms(1600), "two of three go on, and take the third for gone", async || {
        cluster.node(first).status().role == NodeRole::Leader
    })
    .await;
    let reason = "of the resulting";
    refused_for_now(&cluster, Change::Remove { id: second }, reason).await;
    write(&cluster, first, 10).await;

    cluster.change(Change::Remove { id: dead }).await;
    cluster.change(Change::Remove { id: second }).await;
    // A change that has already happened succeeds again.
    cluster.change(Change::Remove { id: dead }).await;
    write(&cluster, first, 10).await;
}

/// A change in two entries would stay half done, and the first two voters would both be needed.
#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_whose_caller_hangs_up_is_whole() {
    let mut cluster = steady(Options { nodes: 2, ..Options::default() }).await;
    let (leader, other) = (cluster.leader().await, cluster.followers().await[0]);
    cluster.join(3).await.unwrap();
    cluster.links.delay(End::Node(leader), End::Node(other), ms(150));
    let begun = eventually("node 3 is shown as a voter", async || {
        (role_of(&cluster, leader, 3) == Some(MemberRole::Voter)).then_some(())
    });
    tokio::select! {
        () = cluster.change(Change::Promote { id: 3, now: false }) => {}
        () = begun => {}
    }
    cluster.links.heal();
    eventually("the change is whole", async || {
        let members = cluster.node(3).state().membership();
        matches!(&members.membership().get_joint_config()[..], [voters] if voters.len() == 3)
            .then_some(())
    })
    .await;
    cluster.crash(other).await;
    eventually("two of three voters go on", async || {
        cluster.caller(3).await.acquire(acquire("k"), 0).await.ok()
    })
    .await;
}

/// Four voters, of which one has crashed. Returns the leader and the two running followers.
async fn three_of_four() -> (Cluster, [u64; 3]) {
    let mut cluster = steady(Options { nodes: 4, ..Options::default() }).await;
    let leader = cluster.leader().await;
    let [dead, first, second] = cluster.followers().await[..] else { panic!("four nodes") };
    cluster.crash(dead).await;
    holds_for(ms(1600), "three of four go on, and take the fourth for gone", async || {
        cluster.node(leader).status().role == NodeRole::Leader
    })
    .await;
    (cluster, [leader, first, second])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_whose_caller_hangs_up_counts_for_the_next_removal_or_transfer() {
    let (cluster, [leader, first, second]) = three_of_four().await;
    let node = cluster.node(leader);
    let before = *node.state().membership().log_id();
    // The entry needs this disk, so it cannot commit before the caller hangs up.
    cluster.disk(second).stall_log(true);
    let removal = openraft::ChangeMembers::RemoveVoters([first].into());
    assert!(node.raft().change_membership(removal, false).now_or_never().is_none());
    cluster.disk(second).stall_log(false);
    eventually("the first entry is applied", async || {
        (*node.state().membership().log_id() != before).then_some(())
    })
    .await;
    refused_for_now(&cluster, Change::Remove { id: second }, "only 1 of the resulting 2 voters")
        .await;
    let refused = cluster.caller(leader).await.change(Change::Transfer { to: first }).await;
    assert!(format!("{refused:?}").contains("is not a voter"), "{refused:?}");
    write(&cluster, leader, 10).await;
}

/// A leader of an older release removes a voter in two entries, and may stop after the first.
#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_is_half_removed_does_not_count_for_a_removal_or_a_transfer() {
    let (mut cluster, [leader, first, second]) = three_of_four().await;
    let node = cluster.node(leader);
    let before = node.state().membership();
    let old: BTreeSet<u64> = before.voter_ids().collect();
    let new = &old - &[first].into();
    let nodes: BTreeMap<_, _> = before.nodes().map(|(id, node)| (*id, node.clone())).collect();
    let joint = openraft::Membership::new(vec![old, new.clone()], nodes).unwrap();
    node.raft().append_membership(joint, EntryPayload::Blank, []).await.unwrap();

    // The transfer is first, because the leader finishes the change while the removal waits.
    let refused = cluster.caller(leader).await.change(Change::Transfer { to: first }).await;
    assert!(format!("{refused:?}").contains("is not a voter"), "{refused:?}");
    refused_for_now(&cluster, Change::Remove { id: second }, "only 1 of the resulting 2 voters")
        .await;
    eventually("the leader finishes the change", async || {
        let members = node.state().membership();
        matches!(&members.membership().get_joint_config()[..], [voters] if *voters == new)
            .then_some(())
    })
    .await;
    cluster.crash(first).await;
    write(&cluster, leader, 10).await;
}

async fn refused_for_now(cluster: &Cluster, change: Change, why: &str) {
    let leader = cluster.leader().await;
    let refused = cluster.caller(leader).await.change(change.clone()).await;
    let Err(NoAnswer::Refused(refusal @ Refusal::Overloaded { reason, .. })) = &refused else {
        panic!("{change:?}: {refused:?}");
    };
    assert!(reason.contains(why), "{reason}");
    assert!(!refusal.to_string().contains("overloaded"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_nodes_wait_for_each_other() {
    let mut cluster = Cluster::prepare(Options::default()).await;
    cluster.start_with_one_late(2, ms(500)).await;
    let leader = cluster.leader().await;
    assert_eq!(cluster.node(leader).status().members.len(), 3);
    write(&cluster, leader, 10).await;
    assert_equal_states(&cluster).await;
}

/// Two of three nodes have voted for the third one, which is gone before it has sent them anything.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_survives_the_death_of_its_first_leader() {
    let mut cluster = Cluster::prepare(Options::default()).await;
    cluster.start_nodes(&[1, 2, 3]).await.into_iter().for_each(|started| started.unwrap());
    let first = 1;
    cluster.crash(first).await;
    cluster.links.cut(End::Node(2), End::Node(3));
    // The others may have had an election meanwhile, so its term and its log are larger than theirs.
    let term = 50;
    let last = LogId::new(LeaderIdOf::<TypeConfig>::new_committed(term - 1, first), 1000);
    for id in [2, 3] {
        eventually("it votes", async || {
            let founding = cluster.node(id).state().founding();
            let mut peer = Peer::shake_hands(&cluster, id, first, founding).await;
            let request = VoteRequest::new(Vote::new(term, first), Some(last));
            let request = Candidacy { leadership_transfer: true, ..request.into() };
            let answer = peer.say(PeerMessage::Vote(request)).await;
            matches!(answer, PeerAnswer::Vote(vote) if vote.vote_granted).then_some(())
        })
        .await;
    }
    cluster.links.heal();
    let leader = eventually("there is another leader", async || {
        let leads = |id: &u64| {
            let status = cluster.node(*id).status();
            status.term > term && status.leader.is_some_and(|leader| leader.id == *id)
        };
        [2, 3].into_iter().find(leads)
    })
    .await;
    write(&cluster, leader, 10).await;
    assert_equal_states(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_log_ignores_its_bootstrap_list() {
    let mut cluster = steady(Options::default()).await;
    write(&cluster, cluster.leader().await, 10).await;
    let id = cluster.followers().await[0];
    cluster.crash(id).await;
    cluster.restart_with_bootstrap(id, &[id]).await.unwrap();
    assert_equal_states(&cluster).await;
    assert_eq!(cluster.node(id).status().members.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_another_cluster_is_refused() {
    let cluster = Cluster::start(1).await;
    let refused = cluster.caller_of(1, "another").await;
    assert!(matches!(refused, Err(DialError::Refused { .. })), "{refused:?}");
    assert!(cluster.caller_of(1, &Options::default().cluster_id).await.is_ok());
}

/// A leader gives up a connection without an answer, and dials again. The node must close the old
/// one.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_hangs_closes_abandoned_connections() {
    let few = Slots { peers: 16, ..Slots::default() };
    let options = Options::default().with(|config| config.places = few);
    let cluster = steady(options).await;
    let (leader, slow) = (cluster.leader().await, cluster.followers().await[0]);
    cluster.disk(slow).stall_log(true);
    write(&cluster, leader, 2).await;
    eventually("its disk hangs", async || (cluster.disk(slow).stalled_writes() > 0).then_some(()))
        .await;
    holds_for(ms(10_000), "it answers another peer", async || {
        !Peer::dial(&cluster, slow, 9).await.is_seen(9).await
    })
    .await;
    cluster.disk(slow).stall_log(false);
    cluster.settled().await;
}

/// Raft answers nothing until its vote is on disk. A candidate does not wait that long, and its
/// request must not stay on the node.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_hangs_drops_the_request_of_a_peer_that_has_hung_up() {
    let cluster = steady(Options::default()).await;
    let (leader, slow, stranger) = (cluster.leader().await, cluster.followers().await[0], 9);
    let term = cluster.node(leader).status().term + 1;
    let last = LogId::new(LeaderIdOf::<TypeConfig>::new_committed(term, stranger), 1);
    let request = VoteRequest::new(Vote::new(term, stranger), Some(last));
    let request = Candidacy { leadership_transfer: true, ..request.into() };
    let mut peer = Peer::dial(&cluster, slow, stranger).await;
    // The first vote of a node is recorded before anything else is done with it.
    let first = VoteRequest::new(Vote::new(0, stranger), None).into();
    peer.say(PeerMessage::Vote(first)).await;
    cluster.disk(slow).stall_log(true);
    peer.write.write_all(&frame(PeerMessage::Vote(request))).await.unwrap();
    eventually("its vote waits for the disk", async || {
        (cluster.disk(slow).stalled_writes() > 0).then_some(())
    })
    .await;
    peer.write.shutdown().await.unwrap();
    let ended = within(ms(10_000), "the connection is closed", peer.frames.next()).await;
    assert!(ended.is_err(), "{ended:?}");
    cluster.disk(slow).stall_log(false);
    cluster.settled().await;
}

#[tokio::test]
async fn a_single_voter_stays_ready() {
    let cluster = Cluster::start(1).await;
    let http = cluster.http(1);
    let is_ready = async || http.get("/readyz").await.is_some_and(|answer| answer.status == 200);
    eventually("it is ready", async || is_ready().await.then_some(())).await;
    // A leader without a majority is not ready after a few election timeouts.
    holds_for(Duration::from_secs(3), "it is ready", is_ready).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_transfer_nobody_takes_leads_again() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let [to, other] = cluster.followers().await[..] else { panic!("three nodes") };
    write(&cluster, leader, 2).await;
    cluster.settled().await;
    let term = cluster.node(leader).status().term;
    for id in [to, other] {
        cluster.node(id).raft().runtime_config().elect(false);
    }
    cluster.isolate(to);
    let transferred = cluster.caller(leader).await.change(Change::Transfer { to }).await;
    assert!(transferred.is_err(), "{transferred:?}");
    eventually("it leads in a later term", async || {
        let status = cluster.node(leader).status();
        (status.role == NodeRole::Leader && status.term > term).then_some(())
    })
    .await;
    write(&cluster, leader, 2).await;
}
