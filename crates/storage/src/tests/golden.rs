//! The exact bytes that a node writes. A changed line is a new format. Then an older build must
//! refuse it by its version, and this build must still read the old form. `UPDATE_GOLDENFILES=1`
//! writes the file again.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::ops::ControlFlow;
use std::sync::Arc;

use openraft::storage::RaftLogStorage as _;
use openraft::{EntryPayload, Membership};
use tenure_state_machine::access::{
    AccessChange, ClusterVerb, CredentialId, Grants, Principal, ScopeGrant, ScopePattern, Verb,
};
use tenure_state_machine::placement::{PlacementChange, Preference};
use tenure_state_machine::quota::{CountRecords, Counting, QuotaChange, QuotaLimits};
use tenure_state_machine::snapshot::hex;
use tenure_state_machine::{
    Acquire, Attempt, ClusterVersion, Command, Complete, Entry, Erase, EraseMany, Extend,
    Fingerprint, Holder, Incarnation, Name, NameKey, Payload, Purge, Reached, Release, Token,
};

use super::generate::{blank, log_id, normal};
use super::node::{Node, dir};
use crate::disk::{Batch, Disk as _, Durability, Layout};
use crate::state::Meta;
use crate::{Disk, LogEntry, Member, SimulatedDisk, Vote, open, reassign_node_id};

/// Every kind of entry, and the commands of callers. After them the state has every kind of record.
fn entries() -> Vec<LogEntry> {
    let name = |key: &str| Name::new("scope", key).unwrap();
    let acquire = |key: &str| Acquire {
        name: name(key),
        attempt: Attempt::new("attempt").unwrap(),
        holder: Holder::new("holder").unwrap(),
        lease_ms: 5000,
        ttl_ms: 60_000,
        fingerprint: Some(Fingerprint::new("0123456789abcdef").unwrap()),
        not_after_ms: Some(9000),
    };
    let token = |token| Token::new(token).unwrap();
    let attributes = BTreeMap::from([("name".to_owned(), "value".to_owned())]);
    let payload = Payload::new(Some("text/plain".to_owned()), b"done".to_vec(), attributes);
    let payload = Some(Arc::new(payload.unwrap()));
    let incarnation = Incarnation { generation: 1, random: 0x9f2c_04e1 };
    let commands = vec![
        Command::Acquire(acquire("runs")),
        Command::Acquire(acquire("done")),
        Command::Acquire(acquire("gone")),
        Command::Extend(Extend {
            name: name("runs"),
            token: token(1),
            lease_ms: 6000,
            not_after_ms: None,
        }),
        Command::Complete(Complete {
            name: name("done"),
            token: token(2),
            ttl_ms: Some(70_000),
            payload,
            not_after_ms: None,
        }),
        Command::Release(Release { name: name("gone"), token: token(3), not_after_ms: None }),
        Command::Purge(Purge { limit: 7, not_after_ms: None }),
    ];
    let member = |id: u64| (id, Member { http: format!("h:{id}"), rpc: format!("r:{id}") });
    let voters = vec![BTreeSet::from([1, 2]), BTreeSet::from([1, 3])];
    let members = Membership::new(voters, BTreeMap::from([1, 2, 3].map(member))).unwrap();
    vec![
        blank(1, 0),
        LogEntry { log_id: log_id(1, 1), payload: EntryPayload::Membership(members) },
        normal(1, 2, Entry { stamp_ms: 7, commands: vec![Command::Incarnation(incarnation)] }),
        normal(2, 3, Entry { stamp_ms: 8, commands }),
    ]
}

#[tokio::test]
async fn the_format_on_disk_has_not_changed() {
    let disk = SimulatedDisk::default();
    let node = Node::open(&disk).unwrap();
    let mut log = node.storage.log.clone();
    log.save_vote(&Vote::new_committed(2, 1)).await.unwrap();
    node.append(entries()).await.unwrap();
    log.save_committed(Some(log_id(2, 3))).await.unwrap();
    node.apply(entries()).await.unwrap();
    node.storage.seen.insert(2, Reached { term: 2, index: 3 }).unwrap();
    drop(node.build().await.unwrap());
    log.purge(log_id(1, 0)).await.unwrap();
    drop((node, log));

    write_golden(&disk, "disk.txt", |_| true);
}

/// In a file of its own: the cluster versions before it have none of this.
#[tokio::test]
async fn the_format_of_credentials_has_not_changed() {
    let principal = |id, hash| Principal { id: CredentialId::new(id).unwrap(), hash: [hash; 32] };
    let grant = |scope| ScopeGrant { scope, verbs: BTreeSet::from([Verb::Run, Verb::Read]) };
    let scopes = vec![
        grant(ScopePattern::Exact("scope".to_owned())),
        grant(ScopePattern::Prefix("team/".to_owned())),
    ];
    let grants = Grants { scopes, cluster: BTreeSet::from([ClusterVerb::Observe]) };
    let create = AccessChange::create(principal("worker", 2), "name", grants, Some(9000));
    let changes = [
        AccessChange::first_admin(principal("admin", 1)),
        create.unwrap(),
        AccessChange::rotate(principal("worker", 3), 1000).unwrap(),
        AccessChange::first_admin(principal("other", 4)),
        AccessChange::Revoke(principal("other", 4).id),
    ];
    let commands = [Command::SetVersion(ClusterVersion(3))].into_iter();
    let commands = commands.chain(changes.map(Command::Access)).collect();
    let disk = disk_after(commands).await;
    write_golden(&disk, "credentials.txt", |key| key == b"access" || key == 1_u64.to_be_bytes());
}

#[tokio::test]
async fn the_format_of_steal_policies_has_not_changed() {
    use tenure_state_machine::policy::{SetPolicy, Steal};
    let policy = Command::Policy(SetPolicy { scope: "scope".to_owned(), steal: Steal::Manual });
    let disk = disk_after(vec![Command::SetVersion(ClusterVersion(4)), policy]).await;
    write_golden(&disk, "policies.txt", |key| key == b"manual" || key == 1_u64.to_be_bytes());
    assert!(
        Node::open(&disk).unwrap().storage.state.policies().is_manual("scope", ClusterVersion(4))
    );
}

#[tokio::test]
async fn the_format_of_abandons_and_prefixes_has_not_changed() {
    use tenure_state_machine::policy::{SetPolicy, Steal};
    let policy = |scope: &str, steal| SetPolicy { scope: scope.to_owned(), steal };
    let (name, token) = (Name::new("scope", "key").unwrap(), Token::new(1).unwrap());
    let disk = disk_after(vec![
        Command::SetVersion(ClusterVersion(5)),
        Command::PrefixPolicy(policy("s", Steal::Manual)),
        Command::Policy(policy("some", Steal::Auto)),
        Command::Abandon(Release { name, token, not_after_ms: None }),
    ])
    .await;
    write_golden(&disk, "prefixes.txt", |key| key == b"policies" || key == 1_u64.to_be_bytes());
    let policies = Node::open(&disk).unwrap().storage.state.policies();
    assert_eq!(
        ["scope", "some"].map(|scope| policies.is_manual(scope, ClusterVersion(5))),
        [true, false]
    );
}

#[tokio::test]
async fn the_format_of_what_operators_and_leaders_write_has_not_changed() {
    let name = || Name::new("scope", "key").unwrap();
    let scope = || ScopePattern::Exact("scope".to_owned());
    let limits = QuotaLimits { records: Some(2), per_second: Some(3) };
    let counting = Counting { since: 100, after: None };
    let (names, to) = (vec![name()], Some(name()));
    let region = || "eu".parse().unwrap();
    let commands = vec![
        Command::SetVersion(ClusterVersion(3)),
        Command::SkipTokens(100),
        Command::NameKey(NameKey::new([5; 32])),
        Command::Quota(QuotaChange::Set { scope: scope(), limits }),
        Command::CountRecords(CountRecords { scope: scope(), counting, names: names.clone(), to }),
        Command::Erase(Erase { name: name(), in_progress: true, not_after_ms: Some(9) }),
        Command::EraseMany(EraseMany { names, through: 8, in_progress: true, not_after_ms: None }),
        Command::Place(PlacementChange::Member { id: 1, region: Some(region()) }),
        Command::Place(PlacementChange::Prefer(Preference::Regions(vec![region()]))),
        Command::Place(PlacementChange::Moving),
    ];
    write_golden(&disk_after(commands).await, "operators.txt", |_| true);
}

#[tokio::test]
async fn the_format_of_what_a_node_remembers_has_not_changed() {
    let disk = SimulatedDisk::default();
    drop(Node::open(&disk).unwrap());
    reassign_node_id(&Disk::simulated(&disk), &dir(), 4).unwrap();
    let storage = open(&Disk::simulated(&disk), &dir(), 4, None).unwrap();
    for term in [1, 2] {
        storage.seen.insert(2, Reached { term, index: 3 }).unwrap();
    }
    storage.log.set_backed_up_ms(7).unwrap();
    storage.log.sync().await.unwrap();
    drop(storage);
    let mut batch = Batch::default();
    let mut restored = Meta::default();
    restored.held_until_ms = Some(9000);
    restored.write(&mut batch).unwrap();
    let state = disk.open(&dir().join("state/1"), Layout::State).unwrap();
    state.write(batch, Durability::Buffered).unwrap();
    drop(state);
    write_golden(&disk, "node.txt", |_| true);
}

async fn disk_after(commands: Vec<Command>) -> SimulatedDisk {
    let disk = SimulatedDisk::default();
    let node = Node::open(&disk).unwrap();
    let entries = vec![blank(1, 0), normal(1, 1, Entry { stamp_ms: 7, commands })];
    node.append(entries.clone()).await.unwrap();
    node.apply(entries).await.unwrap();
    drop(node.build().await.unwrap());
    drop(node);
    disk
}

/// Compares the values on the disk, as far as their keys are `wanted`, with a golden file.
fn write_golden(disk: &SimulatedDisk, name: &str, wanted: fn(&[u8]) -> bool) {
    let mut mint = goldenfile::Mint::new("tests/golden");
    let mut file = mint.new_goldenfile(name).unwrap();
    for (database, layout) in [("log", Layout::Log), ("state/1", Layout::State)] {
        let db = disk.open(&dir().join(database), layout).unwrap();
        for family in layout.families() {
            db.scan(*family, &[], &mut |key, value| {
                if wanted(key) {
                    let (name, key) = (family.name(), key.escape_ascii());
                    writeln!(file, "{database} {name} {key}\n    {}", hex(value)).unwrap();
                }
                ControlFlow::Continue(())
            })
            .unwrap();
        }
    }
}
