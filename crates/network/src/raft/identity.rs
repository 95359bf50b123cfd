//! Which nodes may exchange Raft messages, and with which disks.
//!
//! Every connection between nodes begins with a handshake. Each side says its node id, its cluster
//! id, and the *incarnation* of its log. The first leader of a new cluster draws the incarnation at
//! random. It tells apart two clusters with the same id. The handshake decides what the connection
//! may be used for. [`crate::participation`] has these rules as one pure function.
//!
//! - **Right peer.** A node talks only to the node that it has called. An address can lead to another
//!   node, for example by an old DNS name or a wrong proxy rule. The votes and acknowledgements of
//!   that node would then count twice. Both sides check this, because a handshake also contains facts
//!   about the node that was called.
//! - **Same incarnation.** Nodes of different incarnations exchange no Raft messages, and forward no
//!   requests to each other. A node that has not applied an incarnation yet accepts messages from any
//!   node whose log may be the same as its own. A node that has applied one accepts messages only
//!   from nodes that have the same one in their logs. So a disk of another cluster cannot win a vote.
//!   A new node, or one that is behind, can follow but cannot lead the nodes that know more.
//! - **Incarnation first.** A leader answers no requests before the incarnation is committed. So
//!   everything that was acknowledged is on a majority that knows the incarnation. A node refuses its
//!   leader only because of a committed incarnation. One that is not committed may still be
//!   overwritten by the leader.
//! - **Foreign disk.** A node stops if a majority of its voters has another incarnation: then its own
//!   disk is the foreign one. Before it stops, it dials all of them twice. Only these answers count,
//!   not earlier ones, and not what a caller says.
//! - **Empty disk.** A node with an empty disk may take part in Raft only if its id was never seen to
//!   vote or to acknowledge anything. Otherwise a voter that has lost its disk could vote twice. The
//!   first nodes of a cluster ask each other, and begin when all have answered and an administrator
//!   has ordered it ([`crate::membership::creation`]). Their list may be out
//!   of date: the cluster has grown, or the others were replaced. So a first node also gives up when
//!   it gets a call from or for a member that is not on the list. One that is alone on its list first
//!   waits for such a call.
//! - **Leader admits.** A node that joins later may ask any member, but the leader decides. The
//!   leader knows every id that was ever used. If the id belongs to a member, the leader first asks
//!   all other members.
//! - **Outdated disk.** A node whose disk was replaced by an older copy stops, like one that has lost
//!   its disk. Each node remembers how far it has seen each other node come: its last term, and the
//!   last entry of that term that it has acknowledged. It says so in every handshake within an
//!   incarnation, before any Raft message. So the node with the older copy learns of it at its first
//!   contact with a node that knows more. A node that starts dials all other members before it takes
//!   part in Raft. It goes on when all have answered, or after the longest election timeout: a member
//!   that is down must not keep the others from starting. A machine that is put back together with
//!   its memory does not start. But its connections break, because their sequence numbers are old. So
//!   the leader dials it before the next append, and never meets a log conflict below what it has
//!   acknowledged.
//! - **Left behind.** A node stops if a member that it has called is of a later generation: the
//!   cluster was restored from a backup, or recovered from one disk, and this node was left behind.
//!   Otherwise the remaining nodes of the old cluster could be a majority, and go on beside the new
//!   one. The node first records that in its data directory, and the server does not start it again.
//!   For the same reason, empty nodes do not begin a cluster if one of the first nodes is of a later
//!   generation than the first.
//! - **Removed node.** A node that was removed stops. It finds this in its own log, or another member
//!   says so in its handshake. A node that hears no leader dials all members now and then, so a
//!   removed one learns of it even if it never stands for election.
//! - **Version gap.** Builds whose newest cluster versions are three or more apart exchange no Raft
//!   messages, because no test runs them together. A node that meets such a member while it starts
//!   stops, if it is the newer one or has no log.
//! - **Known commit.** A node learns from handshakes which entry is committed. While its log lacks
//!   that entry, it supports no candidate that lacks it too, not even itself. With sound disks such a
//!   candidate cannot win anyway. But *outdated disk* does not see an older copy of a leader's disk
//!   from the same term: a leader acknowledges only to itself. Its vote is still right, so it can
//!   catch up as a follower. If the copy says that it is the only voter, the node stops. It also does
//!   if a leader of a later term calls while it starts.
//! - **Copied disk.** A node stops if another process runs with its id and its incarnation: one of
//!   the two has a copy of the other's disk. Both would vote, so two majorities could exist. Each
//!   process draws a random text and says it in its handshake. A node that starts with a log dials
//!   its own addresses before it takes part in Raft, and so does a node before it changes its address
//!   in the log. The leader refuses that change while another process answers at the old address. A
//!   name can lead a copy to itself. So a member that is dialled by a new process also dials that
//!   node's address in the log, and refuses the caller if another process answers there. None of this
//!   stops the process with the newer log: it waits until the other one is gone.
//!
//! Data directories of earlier builds have no incarnation. The first leader with this build gives
//! their cluster one. The other nodes get it from the log or from a snapshot.
//!
//! # What these checks cannot see
//!
//! - Two disks that were last used by an earlier build have no incarnation. Only the cluster ids
//!   can show that they belong to different clusters.
//! - An empty node that is alone on its list begins a second cluster if it is told to, or needs no
//!   order, and no member reaches it while it waits.
//! - If exactly half of the voters are foreign, neither half is a majority. The two halves do not
//!   talk to each other, and no node stops by itself.
//! - Only the nodes that have counted the lost votes and acknowledgements can notice an older copy.
//!   If they are down when it starts, it can vote and acknowledge again until one of them is back.
//!   After it has followed a later leader, it is ahead of what they have seen, and they no longer
//!   notice.
//! - Nodes keep what they have seen in memory, and write it to disk with each new term and each
//!   thousand entries. So after an outage of all nodes, a loss of fewer than a thousand entries of
//!   the last term is not noticed.
//! - A voter answers early before the leader has counted its acknowledgement. If its disk is put
//!   back in that moment, no node notices.
//! - *Known commit* covers only entries that a member knows to be committed, and only if that member
//!   answers before an election. A restart forgets the member's answer. A copy from before any other
//!   node had joined knows no member to ask, and waits for no call.
//! - *Copied disk* needs an answer of the first process. While that is paused, cut off or shutting
//!   down, a copy looks like a node that has moved, and takes part in Raft. A member accepts a caller
//!   while the other process does not answer in time, and keeps that connection. If the member's name
//!   leads to the copy, the copy counts as the member, unless its disk is outdated. Open connections
//!   of the first process stay. The old directory of a cluster's only node knows no member and no new
//!   address. A machine that is copied together with its memory has the same random text.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::handshake::{Build, Hello, OTHER_CLUSTER, PROTOCOLS, Role, Welcome};
use tenure_state_machine::{
    ClusterVersion, Command, Founding, Incarnation, NameKey, Reached, Versions,
};
use tenure_storage::{
    Disk, FailStop, LogId, LogStore, Member, SeenVoters, StateStore, Storage, Successors,
};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::leader::propose::Proposer;
use crate::participation::{self, Decision, Facts, Objection, Own};
use crate::raft::addresses::Addresses;
use crate::raft::sites::{Site, Sites};

/// Time for the incarnation to be committed. After that it is proposed again.
const LIMIT: Duration = Duration::from_secs(10);
/// Pause before the incarnation is proposed again after a refusal.
const PAUSE: Duration = Duration::from_millis(25);

/// What this node says about itself, and what it has learned about the others.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) node_id: u64,
    pub(crate) cluster_id: String,
    /// Tells this process from another one with the same id.
    pub(crate) process: String,
    /// The process of each other node that was last accepted.
    pub(crate) processes: Mutex<BTreeMap<u64, String>>,
    /// A process whose address did not answer, and until when it is let in without a check.
    pub(crate) unchecked: Mutex<BTreeMap<u64, (String, Instant)>>,
    /// The addresses at which others reach this node. One that it does not have is empty.
    pub(crate) address: Member,
    /// Where this node reaches the others.
    pub(crate) addresses: Addresses,
    /// The regions and profiles of this node and of the others.
    pub(crate) sites: Sites,
    /// The data directory, for error messages.
    dir: PathBuf,
    successors: Successors,
    pub(crate) state: StateStore,
    pub(super) log: LogStore,
    pub(crate) seen: Arc<SeenVoters>,
    pub(crate) fail: FailStop,
    /// Whether this node takes part in Raft. Before that it sends and accepts no Raft message.
    is_active: AtomicBool,
    /// Whether a caller has shown that this node's log is old: it has seen this node further ahead,
    /// or it leads in a later term.
    is_reported_behind: AtomicBool,
    /// Notified when another node says that this one is behind what it has seen, or has another
    /// incarnation.
    recheck: Notify,
    /// The last call of a member with an incarnation, before this node took part in Raft: the ids of the
    /// caller and of the node that it wanted.
    last_call: watch::Sender<Option<[u64; 2]>>,
    /// Cancelled when this node has learned that it was removed.
    pub(crate) removed: CancellationToken,
    /// The members that have answered with another incarnation since all were last asked.
    foreign: Mutex<BTreeMap<u64, Incarnation>>,
    /// Cancelled when a node that this one has called is of a later generation than the first.
    pub(crate) met_successor: CancellationToken,
    /// Set when a node that this one has called has a log.
    pub(crate) has_met_log: AtomicBool,
    /// The build of this node, with the cluster versions that it supports.
    pub(crate) build: Build,
    /// The builds of the other nodes, by their last handshakes.
    builds: Mutex<BTreeMap<u64, Build>>,
    /// The last entry that a handshake has called committed.
    committed: Mutex<Option<Reached>>,
}

impl Identity {
    pub(crate) fn new(
        storage: &Storage,
        (disk, dir): (Disk, PathBuf),
        address: Member,
        addresses: Addresses,
        site: Site,
        build: &str,
    ) -> Self {
        Self {
            node_id: storage.identity.node_id,
            cluster_id: storage.identity.cluster_id.clone(),
            process: format!("{:016x}", rand::random::<u64>()),
            processes: Mutex::default(),
            unchecked: Mutex::default(),
            address,
            addresses,
            sites: Sites::new(storage.identity.node_id, site),
            successors: Successors::of(&disk, &dir),
            dir,
            state: storage.state.clone(),
            log: storage.log.clone(),
            seen: Arc::clone(&storage.seen),
            fail: storage.fail.clone(),
            is_active: AtomicBool::new(false),
            is_reported_behind: AtomicBool::new(false),
            recheck: Notify::new(),
            last_call: watch::Sender::new(None),
            removed: CancellationToken::new(),
            foreign: Mutex::default(),
            met_successor: CancellationToken::new(),
            has_met_log: AtomicBool::new(false),
            build: Build { build: build.to_owned(), ..Build::knowing(storage.versions) },
            builds: Mutex::default(),
            committed: Mutex::default(),
        }
    }

    /// From now on this node takes part in Raft.
    pub(crate) fn activate(&self) {
        self.is_active.store(true, Ordering::Release);
    }

    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    /// The term of this node's vote.
    pub(crate) fn term(&self) -> u64 {
        self.log.reached().map_or(0, |reached| reached.term)
    }

    /// The last entry of this node's log.
    pub(crate) fn last_entry(&self) -> Option<Reached> {
        self.log.last().map(position)
    }

    /// The handshake of this node when it opens a connection.
    pub(crate) fn hello(&self, called: u64) -> Hello {
        let (node_id, founding) = (self.node_id, self.founding());
        let role = Role::Peer { node_id, called, founding, seen: self.seen.reached(called) };
        let rpc = Some(self.address.rpc.clone()).filter(|rpc| !rpc.is_empty());
        let (process, last) = (Some(self.process.clone()), self.last_entry());
        Hello {
            build: self.build.clone(),
            rpc,
            process,
            last,
            ..Hello::new(Some(self.cluster_id.clone()), role)
        }
    }

    /// The answer of this node to a handshake.
    pub(crate) fn welcome(&self, hello: &Hello) -> Welcome {
        let refused = |reason: String| Welcome::Refused { reason };
        let Some(protocol) = PROTOCOLS.newest_common(hello.protocols) else {
            return Welcome::OtherProtocols { protocols: PROTOCOLS, build: self.build.clone() };
        };
        if hello.cluster_id.as_ref().is_some_and(|wanted| *wanted != self.cluster_id) {
            return refused(format!("{OTHER_CLUSTER} {}", self.cluster_id));
        }
        let (mut known, mut committed) = (None, None);
        if let Role::Peer { node_id, called, founding, seen } = hello.role {
            if node_id == self.node_id {
                return refused(format!("node {node_id} is this node itself"));
            }
            if founding.is_some() && !self.is_active() {
                self.last_call.send_replace(Some([node_id, called]));
            }
            if let Err(error) = check_called(called, self.node_id) {
                return refused(error.to_string());
            }
            self.builds.lock().insert(node_id, hello.build.clone());
            // An empty node is told what to do when it wants to join.
            let was_removed = founding.is_some() && self.state.removed_members().contains(&node_id);
            match self.decide(Facts::Caller { id: node_id, founding, seen, was_removed }) {
                Decision::Refuse(why @ Objection::Removed { .. }) => {
                    return Welcome::Removed { reason: why.to_string() };
                }
                Decision::Refuse(why @ Objection::LostItsData { .. }) => {
                    self.addresses.hear(node_id, hello.rpc.as_deref());
                    // Any caller can claim this. So this node dials the members itself to check it.
                    self.recheck.notify_one();
                    self.is_reported_behind.store(true, Ordering::Release);
                    return Welcome::LostItsData { reason: why.to_string() };
                }
                Decision::Proceed => {
                    self.addresses.hear(node_id, hello.rpc.as_deref());
                    known = self.seen.reached(node_id);
                    committed = self.log.committed().map(position);
                }
                // A node of another incarnation learns this node's identity, and nothing else.
                Decision::Refuse(_) | Decision::AskMembers | Decision::Stop(_) => {}
            }
        }
        Welcome::Accepted {
            protocol,
            build: self.build.clone(),
            cluster_id: self.cluster_id.clone(),
            version: self.state.version(),
            node_id: self.node_id,
            founding: self.committed_founding(),
            seen: known,
            committed,
            http: Some(self.address.http.clone()).filter(|http| !http.is_empty()),
            region: self.sites.own.region.clone(),
            profile: self.sites.own.profile.clone(),
            process: Some(self.process.clone()),
            last: self.last_entry(),
        }
    }

    /// Checks the answer of the node `called` to a handshake. The error says why the connection
    /// cannot be used.
    pub(crate) fn check_welcome(&self, called: u64, welcome: Welcome) -> io::Result<()> {
        match welcome {
            Welcome::Accepted {
                node_id,
                build,
                version,
                founding,
                seen,
                committed,
                region,
                profile,
                process,
                last,
                ..
            } => {
                check_called(called, node_id)?;
                self.has_met_log.fetch_or(last.is_some(), Ordering::Relaxed);
                self.builds.lock().insert(node_id, build.clone());
                if founding.is_some_and(|theirs| theirs.incarnation.generation > 1) {
                    self.met_successor.cancel();
                }
                let decision = self.decide(Facts::Called { id: node_id, founding, seen });
                if let Decision::Refuse(Objection::Foreign { theirs, .. }) = &decision {
                    self.foreign.lock().insert(called, *theirs);
                }
                self.note_successor(founding);
                self.enforce(decision)?;
                self.check_version(version)?;
                self.check_called_build(node_id, &build)?;
                if founding.is_some() && founding == self.state.founding() {
                    let mut known = self.committed.lock();
                    *known = committed.max(*known);
                }
                // Only an answer at the address in the log vouches for a process.
                let in_log = self.addresses.rpc(node_id);
                if in_log.is_some_and(|rpc| self.addresses.others(node_id, &rpc).is_empty()) {
                    self.processes.lock().extend(process.map(|process| (node_id, process)));
                }
                if let Some(warning) = self.sites.hear(node_id, Site { region, profile }) {
                    tracing::warn!("{warning}");
                }
                Ok(())
            }
            Welcome::OtherProtocols { protocols, build } => {
                let reason = other_protocols(called, protocols, &build);
                tracing::error!("{reason}");
                Err(io::Error::other(reason))
            }
            Welcome::LostItsData { reason } => {
                tracing::error!("{reason}");
                Err(io::Error::other(reason))
            }
            Welcome::Removed { reason } => {
                self.removed.cancel();
                Err(io::Error::other(reason))
            }
            Welcome::RunsTwice { reason } => {
                self.fail.raise(&reason);
                Err(io::Error::other(reason))
            }
            Welcome::Refused { reason } => Err(io::Error::other(reason)),
        }
    }

    /// Records the incarnation of a called member, if it has replaced this node's.
    fn note_successor(&self, theirs: Option<Founding>) {
        let mine = self.state.founding().map(|founding| founding.incarnation);
        let noted = participation::successor(mine, theirs).map(|it| self.successors.add(it));
        if let Some(Err(error)) = noted {
            tracing::error!(%error, "cannot record that the cluster was restored: disable this node");
        }
    }

    /// Notes the removal of this node, if its own state has it.
    pub(crate) fn look_for_removal(&self) {
        if self.state.removed_members().contains(&self.node_id) {
            self.removed.cancel();
        }
    }

    /// Whether this node accepts Raft messages from the node that has opened a connection. The
    /// error says why not.
    pub(crate) fn check_peer(&self, node_id: u64, founding: Option<Founding>) -> io::Result<()> {
        let build = self.build_of(node_id);
        self.enforce(self.decide(Facts::Sender { id: node_id, founding, build: build.as_ref() }))
    }

    /// A committed entry that this node knows of and does not have.
    pub(crate) fn lacking(&self) -> Option<Reached> {
        let committed = *self.committed.lock();
        committed.filter(|_| committed > self.last_entry())
    }

    /// Another node leads in this term. A node that is the only voter would have voted in it.
    pub(crate) fn note_leader(&self, term: u64) {
        if !self.is_active() && term > self.term() {
            self.is_reported_behind.store(true, Ordering::Release);
        }
    }

    /// Whether another node knows of more than this node's log has. A caller's word counts
    /// here, because an older copy may not know the members that could confirm it.
    pub(crate) fn is_known_behind(&self) -> bool {
        self.lacking().is_some() || self.is_reported_behind.load(Ordering::Acquire)
    }

    /// An error if this node must not support a candidate whose log ends with `last`.
    pub(crate) fn check_candidate(&self, last: Option<LogId>) -> io::Result<()> {
        if last.map(position) >= self.lacking() {
            return Ok(());
        }
        Err(io::Error::other("the candidate lacks a committed entry"))
    }

    /// Asks for all members to be dialled again.
    pub(crate) fn request_recheck(&self) {
        self.recheck.notify_one();
    }

    /// Returns when there is a reason to dial all members again.
    pub(crate) async fn recheck_requested(&self) {
        self.recheck.notified().await;
    }

    /// Whether a node has ever voted or acknowledged anything, as far as this node knows. After
    /// the first membership change every voter counts as seen, because the only node that has
    /// counted its votes may be gone. Before that this rule does not apply: the first members are
    /// voters before any of them has voted.
    pub(crate) fn has_seen(&self, id: u64) -> bool {
        let members = self.state.membership();
        let have_changed = members.log_id().is_some_and(|id| id.index > 0);
        self.seen.reached(id).is_some()
            || have_changed && members.voter_ids().any(|voter| voter == id)
    }

    /// Returns when a call shows that the cluster has other members than the `first` ones.
    pub(crate) async fn has_outgrown(&self, first: &BTreeMap<u64, Member>) {
        let mut calls = self.last_call.subscribe();
        let shows_it =
            |call: &Option<[u64; 2]>| call.iter().flatten().any(|id| !first.contains_key(id));
        // The sender lives as long as this identity.
        drop(calls.wait_for(shows_it).await);
    }

    /// The incarnation of this node's log, if it can no longer be overwritten.
    fn committed_founding(&self) -> Option<Founding> {
        let committed = self.log.committed_index();
        let in_log = || self.founding().filter(|founding| committed >= Some(founding.index));
        self.state.founding().or_else(in_log)
    }

    /// The incarnation of this node's log, committed or not.
    pub(crate) fn founding(&self) -> Option<Founding> {
        // A read error stops the node by itself.
        self.state.founding().or_else(|| self.state.proposed_founding().ok().flatten())
    }

    /// Decides by the present state of this node. Another incarnation is a reason to dial all members.
    pub(crate) fn decide(&self, facts: Facts<'_>) -> Decision {
        let own = Own {
            id: self.node_id,
            cluster_id: &self.cluster_id,
            dir: &self.dir,
            build: &self.build,
            // The order matters: the incarnation is read after the index, so it includes all entries
            // up to there.
            applied: self.state.applied().index,
            incarnation: self.state.founding().map(|founding| founding.incarnation),
            reached: self.log.reached(),
            has_entries: self.log.last().is_some(),
            is_active: self.is_active(),
        };
        let decision = participation::decide(&own, facts);
        if let Decision::Refuse(Objection::Foreign { .. }) = decision {
            self.recheck.notify_one();
        }
        decision
    }

    /// Stops this node if it must. The error says why the connection cannot be used.
    fn enforce(&self, decision: Decision) -> io::Result<()> {
        match decision {
            Decision::Proceed | Decision::AskMembers => Ok(()),
            Decision::Refuse(why) => Err(io::Error::other(why)),
            Decision::Stop(why) => {
                self.fail.raise(&why);
                Err(io::Error::other(why))
            }
        }
    }

    /// Stops this node if its build does not know the cluster version.
    pub(crate) fn check_version(&self, version: ClusterVersion) -> io::Result<()> {
        self.log.must_know(version)
    }

    /// Checks the *version gap* to a member that this node has called. It may stop this node.
    pub(crate) fn check_called_build(&self, node_id: u64, build: &Build) -> io::Result<()> {
        let decision = self.decide(Facts::CalledBuild { id: node_id, build });
        if let Decision::Refuse(why) = &decision {
            tracing::error!("{why}");
        }
        self.enforce(decision)
    }

    /// The build of a node. None if this node has had no contact with it.
    pub(crate) fn build_of(&self, node_id: u64) -> Option<Build> {
        if node_id == self.node_id {
            return Some(self.build.clone());
        }
        self.builds.lock().get(&node_id).cloned()
    }

    /// The newest cluster version that all members know. None until this node has had contact with
    /// all of them.
    fn newest_common(&self) -> Option<ClusterVersion> {
        let membership = self.state.membership();
        let builds = membership.nodes().map(|(id, _)| self.build_of(*id).map(|build| build.max));
        builds.min()?.map(ClusterVersion)
    }

    /// Forgets earlier answers, because all members are about to be asked again.
    pub(crate) fn clear_foreign(&self) {
        self.foreign.lock().clear();
    }

    /// Another incarnation, if a majority of the voters has answered with one.
    pub(crate) fn foreign_majority(&self) -> Option<Incarnation> {
        let voters: Vec<u64> = self.state.membership().voter_ids().collect();
        let answers = self.foreign.lock();
        voters.iter().filter_map(|voter| answers.get(voter)).nth(voters.len() / 2).copied()
    }

    /// Stops this node if a majority of its voters has answered with another incarnation.
    pub(crate) fn stop_if_foreign(&self) {
        drop(
            self.enforce(self.decide(Facts::Voters { foreign_majority: self.foreign_majority() })),
        );
    }
}

fn position(id: LogId) -> Reached {
    Reached { term: id.committed_leader_id().term, index: id.index }
}

/// The error when two nodes have no protocol in common.
fn other_protocols(called: u64, protocols: Versions, build: &Build) -> String {
    let build = &build.build;
    format!(
        "node {called} runs build {build} and speaks protocol {protocols}, this one speaks \
         {PROTOCOLS}: update the older one"
    )
}

/// An error if the node that answers is not the one that was called.
pub(crate) fn check_called(called: u64, answers: u64) -> io::Result<()> {
    if answers == called {
        return Ok(());
    }
    Err(io::Error::other(format!("expected node {called}, but node {answers} responded")))
}

/// What raises the cluster's version. The secret for names in logs comes with the first version
/// that has it. A cluster that has one keeps it.
pub(crate) fn raise_version(to: ClusterVersion) -> impl Iterator<Item = Command> {
    let name_key = Command::NameKey(NameKey::new(rand::random()));
    let name_key = Some(name_key).filter(|command| command.needs() <= to);
    std::iter::once(Command::SetVersion(to)).chain(name_key)
}

/// Proposes an incarnation for the cluster. Only the first committed one counts, so it does no
/// harm to propose it twice. If the cluster has no stamped entry yet, it is new, and this also sets
/// its version to the newest one that all members know, and skips all tokens through `token_floor`.
pub(crate) async fn propose_incarnation(
    proposer: &Proposer,
    identity: &Identity,
    token_floor: u64,
) {
    let incarnation = Incarnation { generation: 1, random: rand::random() };
    let mut commands = vec![Command::Incarnation(incarnation)];
    if identity.state.applied().clock_ms == 0 {
        let version = identity.newest_common();
        commands.extend(version.into_iter().flat_map(raise_version));
        if token_floor > 0 {
            let skip = Command::SkipTokens(token_floor);
            match version {
                // Not all members have answered yet. This is called again.
                None => return sleep(PAUSE).await,
                Some(version) if version < skip.needs() => {
                    identity.fail.raise(
                        "a member's build is too old for a cluster with a token floor: update all \
                         of the first nodes",
                    );
                    // The caller calls this again until the node has stopped.
                    return sleep(PAUSE).await;
                }
                Some(_) => commands.push(skip),
            }
        }
    }
    if proposer.propose(commands, Instant::now() + LIMIT).await.is_err() {
        sleep(PAUSE).await;
    }
}
