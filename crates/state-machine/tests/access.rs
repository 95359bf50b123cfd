//! Tests of credentials: what grants allow, the limits of the table, and a random walk beside a
//! naive list.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test says by a panic that it failed"
)]

use std::collections::BTreeSet;
use std::sync::Arc;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use tenure_state_machine::access::{
    Access, AccessChange, AccessDone, AccessRefused, ClusterVerb, CredentialId, Grants, Need,
    Principal, ScopeGrant, ScopePattern, Tombstones, Verb,
};
use tenure_state_machine::{
    Answer, ClusterVersion, Command, Counters, Entry, MemoryStore, apply, codec, limits, snapshot,
};

type Answered = Result<AccessDone, AccessRefused>;

fn principal(id: &str, secret: u8) -> Principal {
    Principal { id: CredentialId::new(id).unwrap(), hash: [secret; 32] }
}

/// Applies one change.
fn change(counters: &mut Counters, stamp_ms: u64, change: AccessChange) -> Answered {
    let entry = Entry { stamp_ms, commands: vec![Command::Access(change)] };
    let Ok(done) = apply(counters, &mut MemoryStore::default(), &entry);
    let [Answer::Access(answered)] = &done.answers[..] else { panic!("{done:?}") };
    answered.clone()
}

/// A table of `count` credentials like the one that `create` makes. Each change copies the table, so
/// thousands of changes would take long.
fn filled(count: usize, create: AccessChange) -> Counters {
    let mut counters = Counters::default();
    change(&mut counters, 0, create).unwrap();
    let copy = |id: usize| {
        let mut credential = counters.access.credentials(0).next().unwrap().clone();
        credential.id = CredentialId::new(&format!("f{id:05}")).unwrap();
        Arc::new(credential)
    };
    counters.access = Arc::new(Vec::from_iter((0..count).map(copy)).try_into().unwrap());
    counters
}

#[test]
fn a_role_allows_what_it_says_and_nothing_else() {
    let scopes = ["mail", "mail2"];
    let needs: Vec<Need<'_>> = scopes
        .iter()
        .flat_map(|scope| {
            [Verb::Run, Verb::Read, Verb::List, Verb::Erase].map(|verb| Need::Scope(scope, verb))
        })
        .chain([ClusterVerb::Observe, ClusterVerb::Operate, ClusterVerb::Admin].map(Need::Cluster))
        .collect();
    // Run, read, list and erase on both scopes; then observe, operate and admin.
    for (role, allowed) in [
        ("worker:mail", "xx-- ---- ---"),
        ("reader:mail", "-xx- ---- ---"),
        ("reader:mail*", "-xx- -xx- ---"),
        ("reader:*", "-xx- -xx- ---"),
        ("team:mail2, team:post", "---- xxxx ---"),
        ("team:*", "xxxx xxxx ---"),
        ("reader", "-xx- -xx- x--"),
        ("operator", "--xx --xx xx-"),
        ("admin", "xxxx xxxx xxx"),
        ("monitoring", "---- ---- x--"),
    ] {
        let grants = Grants::of_role(role).unwrap();
        let found: String =
            needs.iter().map(|need| if grants.allow(need) { 'x' } else { '-' }).collect();
        assert_eq!(found, allowed.replace(' ', ""), "{role}");
    }
    for wrong in ["", "Admin", "worker", "worker:", "worker:a:b", "admin:mail", "read er"] {
        assert!(Grants::of_role(wrong).is_err(), "{wrong}");
    }
    for wrong in ["team", "team:", "reader:", "team:*a", "reader:a,team:b", "team:a,reader:b"] {
        assert!(Grants::of_role(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn a_listing_is_limited_to_the_grants_that_overlap_it() {
    let service = [ScopePattern::Exact("shop".into()), ScopePattern::Prefix("shop.".into())];
    for (role, expected) in [
        ("admin", None),
        ("operator", None),
        ("team:sh*", None),
        ("reader:shop,shop.*", None),
        ("reader:shop,mail", Some("shop")),
        ("reader:shop.,shop.a*,shops*", Some("shop. shop.a*")),
        ("team:sho", Some("")),
        ("worker:*", Some("")),
    ] {
        let grants = Grants::of_role(role).unwrap();
        let text = |limits: Vec<_>| limits.iter().map(ToString::to_string).collect::<Vec<_>>();
        let limits = grants.listing_limits(&service).map(|limits| text(limits).join(" "));
        assert_eq!(limits.as_deref(), expected, "{role}");
    }
}

#[test]
fn a_prefix_grants_the_scopes_that_begin_with_it() {
    let grant = |scope| ScopeGrant { scope, verbs: BTreeSet::from([Verb::List]) };
    let scopes = vec![
        grant(ScopePattern::Prefix("team-a/".into())),
        grant(ScopePattern::Exact("shared".into())),
    ];
    let grants = Grants { scopes, cluster: BTreeSet::new() };
    for (scope, allowed) in [
        ("team-a/", true),
        ("team-a/x", true),
        ("team-a", false),
        ("shared", true),
        ("shared2", false),
    ] {
        assert_eq!(grants.allow(&Need::Scope(scope, Verb::List)), allowed, "{scope}");
        assert!(!grants.allow(&Need::Scope(scope, Verb::Read)), "{scope}");
    }
}

#[test]
fn a_credential_over_a_limit_is_refused_before_the_log() {
    let create = |name: &str, grants, expires_in_ms| {
        let made = AccessChange::create(principal("a", 1), name, grants, expires_in_ms);
        let fields = |invalid: tenure_state_machine::Invalid| invalid.to_string();
        let checked = made.clone().map(Command::Access).and_then(|command| command.check());
        assert_eq!(made.is_ok(), checked.is_ok());
        made.map(drop).map_err(fields).err().map(|text| text.split(':').next().unwrap().to_owned())
    };
    let scopes = |count, scope: ScopePattern| Grants {
        scopes: vec![ScopeGrant { scope, verbs: BTreeSet::from([Verb::Run]) }; count],
        cluster: BTreeSet::new(),
    };
    let exact = |scope: &str| ScopePattern::Exact(scope.into());
    let prefix = |length| ScopePattern::Prefix("é".repeat(length));
    let name = "é".repeat(limits::CREDENTIAL_NAME_CHARS);
    let good = scopes(limits::CREDENTIAL_GRANTS, prefix(limits::SCOPE_CHARS));
    assert_eq!(create(&name, good.clone(), Some(limits::CREDENTIAL_MAX_MS)), None);
    assert_eq!(create(&format!("{name}x"), good.clone(), None).as_deref(), Some("name"));
    assert_eq!(create("a\u{1b}b", good.clone(), None).as_deref(), Some("name"));
    for wrong in [0, limits::CREDENTIAL_MAX_MS + 1] {
        assert_eq!(create("", good.clone(), Some(wrong)).as_deref(), Some("expires_in_ms"));
    }
    let mut no_verb = scopes(1, exact("mail"));
    no_verb.scopes[0].verbs.clear();
    for wrong in [
        Grants::default(),
        scopes(limits::CREDENTIAL_GRANTS + 1, exact("mail")),
        scopes(1, exact("")),
        scopes(1, exact("a:b")),
        scopes(1, prefix(limits::SCOPE_CHARS + 1)),
        no_verb,
    ] {
        assert_eq!(create("", wrong.clone(), None).as_deref(), Some("grants"), "{wrong:?}");
    }
    assert!(AccessChange::rotate(principal("a", 1), limits::OVERLAP_MAX_MS).is_ok());
    assert!(AccessChange::rotate(principal("a", 1), limits::OVERLAP_MAX_MS + 1).is_err());
}

#[test]
fn the_table_and_the_secrets_of_a_credential_have_limits() {
    let create = |id: usize, grants| {
        let name = "n".repeat(limits::CREDENTIAL_NAME_CHARS);
        AccessChange::create(principal(&format!("c{id}"), 1), &name, grants, Some(1000)).unwrap()
    };
    let mut counters = filled(limits::CREDENTIALS - 1, create(0, Grants::admin()));
    let done = change(&mut counters, 0, create(0, Grants::admin()));
    assert_eq!(done, Ok(AccessDone::Created { expires_ms: Some(1000) }));
    let next = create(limits::CREDENTIALS, Grants::admin());
    assert_eq!(change(&mut counters, 999, next.clone()), Err(AccessRefused::Full));
    let admin = |id: usize| {
        let principal = principal(&format!("admin{id}"), 1);
        AccessChange::create(principal, "", Grants::admin(), None).unwrap()
    };
    for id in 0..limits::CREDENTIALS_OF_ADMINS {
        assert!(change(&mut counters, 999, admin(id)).is_ok(), "there is always room for an admin");
    }
    let one_more = admin(limits::CREDENTIALS_OF_ADMINS);
    assert_eq!(change(&mut counters, 999, one_more), Err(AccessRefused::Full));
    assert!(change(&mut counters, 1000, next).is_ok(), "expired ones take no room");

    let mut rotate = |secret, stamp_ms| {
        let id = format!("c{}", limits::CREDENTIALS);
        let rotate = AccessChange::rotate(principal(&id, secret), 10).unwrap();
        change(&mut counters, stamp_ms, rotate)
    };
    let most = u8::try_from(limits::CREDENTIAL_SECRETS).unwrap();
    for secret in 2..=most {
        assert!(rotate(secret, 1000).is_ok());
    }
    assert_eq!(rotate(most + 1, 1009), Err(AccessRefused::Full));
    assert!(rotate(most + 1, 1010).is_ok());
}

/// The table is one value on disk, so it must fit into an encoding.
#[test]
fn the_largest_table_can_be_encoded() {
    let scope = ScopePattern::Prefix("\u{10ffff}".repeat(limits::SCOPE_CHARS));
    let verbs = BTreeSet::from([Verb::Run, Verb::Read, Verb::List, Verb::Erase]);
    let scopes = vec![ScopeGrant { scope, verbs }; limits::CREDENTIAL_GRANTS];
    let largest = Grants { scopes, cluster: BTreeSet::new() };
    let least = Grants { scopes: Vec::new(), cluster: BTreeSet::from([ClusterVerb::Admin]) };
    for (grants, count) in [(largest, 0), (least, limits::CREDENTIALS)] {
        let create = |id| {
            AccessChange::create(principal(&format!("c{id}"), 1), "", grants.clone(), None).unwrap()
        };
        let mut counters = filled(count, create(0));
        let full = (0..).find_map(|id| change(&mut counters, 0, create(id)).err());
        assert_eq!(full, Some(AccessRefused::Full));
        let size = codec::encode(&*counters.access).unwrap().len();
        assert!(size <= limits::CREDENTIALS_BYTES, "{size} bytes");
    }
}

/// A cluster without credentials keeps the snapshot, and so the hash, that older builds have.
#[test]
fn without_credentials_a_snapshot_has_its_older_form() {
    let mut counters = Counters { version: ClusterVersion(8), ..Counters::default() };
    let written = |counters: &Counters| {
        let mut bytes = Vec::new();
        let store = MemoryStore::default();
        snapshot::write(counters, &store, |part| bytes.extend_from_slice(part)).unwrap();
        assert_eq!(snapshot::restore(&bytes).unwrap().0, *counters);
        bytes
    };
    let before = written(&counters);
    assert_eq!(before[4], 2, "the format version of the first chunk");
    let grants = Grants::of_role("reader").unwrap();
    let create = AccessChange::create(principal("a", 1), "", grants, None).unwrap();
    change(&mut counters, 0, create).unwrap();
    assert_eq!(written(&counters)[4], 3);
    change(&mut counters, 0, AccessChange::Revoke(CredentialId::new("a").unwrap())).unwrap();
    assert_eq!(written(&counters), before);
}

/// What a naive list knows about a credential.
#[derive(Debug, Clone)]
struct Known {
    id: &'static str,
    is_admin: bool,
    expires: Option<u64>,
    /// Each secret with its end.
    secrets: Vec<(u8, u64)>,
}

#[test]
fn every_walk_agrees_with_a_naive_list() {
    for seed in 0..100 {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let (mut counters, mut replica) = (Counters::default(), Counters::default());
        let (mut known, mut now): (Vec<Known>, u64) = (Vec::new(), 0);
        // Each secret that was ever revoked or replaced, and not made current again.
        let mut ended = BTreeSet::new();
        // The expired credentials that no change has removed yet.
        let mut expired: Vec<Known> = Vec::new();
        let finalized_at = rng.random_range(0..200);
        for step in 0..200 {
            let has_tombstones = step >= finalized_at;
            let finalized = [Tombstones::SINCE, Tombstones::EXPIRED_SINCE][usize::from(seed > 30)];
            let version = if has_tombstones { finalized } else { ClusterVersion(8) };
            (counters.version, replica.version) = (version, version);
            now += rng.random_range(0..4);
            expired.extend(known.extract_if(.., |one| one.expires.is_some_and(|end| now >= end)));
            let id = ["a", "b", "c"][rng.random_range(0..3)];
            let secret = rng.random_range(0..6);
            let span = rng.random_range(0..20);
            let place = known.iter().position(|one| one.id == id);
            let lasts = |one: &Known| one.is_admin && one.expires.is_none();
            let secrets_of = |known: &[Known]| -> Vec<u8> {
                let secrets = known.iter().filter(|one| one.id == id).flat_map(|one| &one.secrets);
                secrets.map(|(secret, _)| *secret).collect()
            };
            let before = secrets_of(&known);
            let (next, expected) = match rng.random_range(0..4) {
                0 | 1 => {
                    let is_admin = rng.random_bool(0.5);
                    let role = if is_admin { "admin" } else { "reader" };
                    let expires = rng.random_bool(0.5).then_some(span + 1);
                    let grants = Grants::of_role(role).unwrap();
                    let next =
                        AccessChange::create(principal(id, secret), "", grants, expires).unwrap();
                    let expires = expires.map(|span| now + span);
                    let expected = match place.map(|place| &known[place]) {
                        Some(old) if old.secrets.iter().any(|(one, _)| *one == secret) => {
                            Ok(AccessDone::Created { expires_ms: old.expires })
                        }
                        Some(_) => Err(AccessRefused::Exists),
                        None => {
                            let secrets = vec![(secret, u64::MAX)];
                            known.push(Known { id, is_admin, expires, secrets });
                            Ok(AccessDone::Created { expires_ms: expires })
                        }
                    };
                    (next, expected)
                }
                2 => {
                    let next = AccessChange::Revoke(CredentialId::new(id).unwrap());
                    let last = known.iter().filter(|one| lasts(one)).count() == 1;
                    let expected = match place {
                        None => Err(AccessRefused::Absent),
                        Some(place) if last && lasts(&known[place]) => {
                            Err(AccessRefused::LastAdmin)
                        }
                        Some(place) => {
                            known.remove(place);
                            Ok(AccessDone::Revoked)
                        }
                    };
                    (next, expected)
                }
                _ => {
                    let next = AccessChange::rotate(principal(id, secret), span).unwrap();
                    let expected = place.map_or(Err(AccessRefused::Absent), |place| {
                        rotated(&mut known[place].secrets, secret, now, now + span, has_tombstones)
                    });
                    (next, expected)
                }
            };
            for one in expired.extract_if(.., |_| expected.is_ok()) {
                if version >= Tombstones::EXPIRED_SINCE {
                    ended.extend(one.secrets.iter().map(|(secret, _)| (one.id, *secret)));
                }
            }
            let current = secrets_of(&known).pop();
            if has_tombstones && current != before.last().copied() {
                ended.extend(before.iter().map(|secret| (id, *secret)));
                ended.retain(|(one, secret)| (*one, Some(*secret)) != (id, current));
            }
            let answered = change(&mut counters, now, next.clone());
            assert_eq!(answered, expected, "seed {seed}, step {step}: {next:?}");
            let next = codec::decode(&codec::encode(&next).unwrap()).unwrap();
            assert_eq!(change(&mut replica, now, next), answered);
            assert_eq!(counters, replica, "seed {seed}, step {step}");
            if rng.random_ratio(1, 10) {
                let mut bytes = Vec::new();
                let store = MemoryStore::default();
                snapshot::write(&counters, &store, |part| bytes.extend_from_slice(part)).unwrap();
                replica = snapshot::restore(&bytes).unwrap().0;
            }
            for id in ["a", "b", "c"] {
                let one = known.iter().find(|one| one.id == id);
                for secret in 0..6 {
                    let valid = one.is_some_and(|one| {
                        one.secrets.iter().any(|(has, end)| *has == secret && now < *end)
                    });
                    let grants = counters.access.grants(Some(&principal(id, secret)), now);
                    assert_eq!(grants.is_some(), valid, "seed {seed}, step {step}: {id} {secret}");
                    let has_expired = expired
                        .iter()
                        .any(|one| one.id == id && one.secrets.last().unwrap().0 == secret);
                    assert_eq!(
                        needs_reinstating(&counters, principal(id, secret)),
                        !valid && (has_expired || ended.contains(&(id, secret))),
                        "seed {seed}, step {step}: {id} {secret}"
                    );
                }
            }
        }
        assert_eq!(counters.access.grants(None, now), None);
    }
}

fn needs_reinstating(counters: &Counters, principal: Principal) -> bool {
    let declared = counters.access.declare(principal, "", &Grants::admin(), 0, counters.clock_ms);
    declared.is_err_and(|invalid| invalid.to_string().starts_with("reinstate:"))
}

#[test]
fn tombstones_are_bounded_and_those_of_ordinary_rotations_are_evicted_first() {
    // The stored form of a full table. The second and the third are of rotations with an overlap.
    let old = |place: usize| principal(&format!("old{place}"), 1);
    let causes = [1_u32, 2, 2].into_iter().chain(std::iter::repeat(0));
    let stored: Vec<_> = (0..limits::TOMBSTONES).map(old).zip(causes).collect();
    let tombstones = codec::decode(&codec::encode(&stored).unwrap()).unwrap();
    let access = Arc::new(Access::default().with_tombstones(tombstones));
    assert!(access.is_empty(), "tombstones are not credentials");
    let mut counters = Counters { version: Tombstones::SINCE, access, ..Counters::default() };
    change(&mut counters, 0, AccessChange::first_admin(principal("a", 0))).unwrap();
    for (secret, overlap_ms, evicted) in
        [(1, 1, old(1)), (2, 1, old(2)), (3, 0, principal("a", 0)), (4, 0, old(0)), (5, 0, old(3))]
    {
        assert!(needs_reinstating(&counters, evicted), "{secret}");
        let rotate = AccessChange::rotate(principal("a", secret), overlap_ms).unwrap();
        change(&mut counters, 10 * u64::from(secret), rotate).unwrap();
        assert!(!needs_reinstating(&counters, evicted), "{secret}");
    }
}

fn rotated(
    secrets: &mut Vec<(u8, u64)>,
    secret: u8,
    now: u64,
    end: u64,
    reinstates: bool,
) -> Answered {
    if secrets.iter().all(|(one, end)| *one != secret || (reinstates && *end <= now)) {
        let mut left: Vec<(u8, u64)> =
            secrets.iter().map(|(one, old)| (*one, end.min(*old))).collect();
        left.retain(|(_, end)| now < *end);
        if left.len() == limits::CREDENTIAL_SECRETS {
            return Err(AccessRefused::Full);
        }
        left.push((secret, u64::MAX));
        *secrets = left;
    }
    let ends = secrets.iter().map(|(_, end)| *end).filter(|end| *end < u64::MAX);
    Ok(AccessDone::Rotated { overlap_until_ms: ends.max() })
}

#[test]
fn the_verb_operate_erases_in_every_scope_and_reads_nothing() {
    let grants = Grants { scopes: Vec::new(), cluster: BTreeSet::from([ClusterVerb::Operate]) };
    assert!(grants.allow(&Need::Scope("mail", Verb::Erase)));
    assert!(!grants.allow(&Need::Scope("mail", Verb::Read)));
}
