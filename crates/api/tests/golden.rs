//! Golden files of the table of problems and of every answer over HTTP.
//!
//! `UPDATE_GOLDENFILES=1` rewrites them. Check and explain the difference.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test that cannot go on fails")]

use std::fmt::Write as _;
use std::sync::Arc;

use tenure_api::credentials::{self, ListedCredential};
use tenure_api::erase::{EraseFrom, EraseRequest, EraseWhat, Erased};
use tenure_api::extension::{Detail, Extension};
use tenure_api::frame::{
    Ask, Change, ClientFrame, Consistency, Decided, List, Phase, Records, Reply, Request,
    ServerFrame, Waited,
};
use tenure_api::handshake::{self, Build, Hello, PROTOCOLS, Role};
use tenure_api::quotas::{self, ListedQuota};
use tenure_api::{
    ClusterReport, ClusterStatus, Code, Content, Listed, Measurements, Member, MemberRole,
    NodeAddress, NodeRole, Outcome, Refusal, Response, SnapshotTaken, View, ViewState, exit_code,
};
use tenure_state_machine::access::{
    AccessChange, AccessDone, AccessRefused, CredentialId, CredentialText, Grants, Principal,
    ScopePattern,
};
use tenure_state_machine::placement::{Placement, Preference};
use tenure_state_machine::quota::{QuotaChange, QuotaDone, QuotaExceeded, QuotaLimits};
use tenure_state_machine::{
    Acquire, Answer, At, Attempt, Blocker, ClusterVersion, Command, Complete, Completion, Erase,
    Extend, Fingerprint, Holder, LeaseLost, Name, Payload, Purge, Release, Replay, Token, TookOver,
    Versions, Via, codec,
};

fn compare(path: &str, text: &str) {
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(path, text).unwrap();
    }
    let golden = std::fs::read_to_string(path).unwrap();
    for (place, (want, got)) in golden.lines().zip(text.lines()).enumerate() {
        assert_eq!(want, got, "{path}, line {}", place + 1);
    }
    assert_eq!(golden.lines().count(), text.lines().count(), "{path} has another length");
}

#[test]
fn the_table_of_problems() {
    let mut table = String::new();
    for code in Code::ALL {
        let row = code.row();
        let again = if row.retryable { "again" } else { "never" };
        let outcome = match row.outcome {
            Outcome::Refused => "refused",
            Outcome::Unknown => "unknown",
        };
        let (status, name, exit, title) = (row.status, row.code, row.exit, row.title);
        writeln!(table, "{status} {name:20} {again} {outcome} exit {exit} - {title}").unwrap();
        assert_eq!(Code::named(name), Some(code));
    }
    compare("tests/golden/problems.txt", &table);
    assert_eq!(Code::named("teapot"), None);
}

const AT: At = At { index: 40, slot: Some(2), term: 3, now_ms: 1000, via: None };
const READ: At = At { index: 40, slot: None, term: 3, now_ms: 1000, via: None };

fn token(token: u64) -> Token {
    Token::new(token).unwrap()
}

fn payload() -> Option<Arc<Payload>> {
    let attributes = [("smtp", "250"), ("b", "\"\u{e9}\"")];
    let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    Some(Arc::new(Payload::new(Some("text/plain".into()), b"sent".to_vec(), attributes).unwrap()))
}

fn replay(payload: Option<Arc<Payload>>) -> Replay {
    Replay { token: token(7), payload, completed_ms: 900, expires_ms: 9000 }
}

fn leader() -> NodeAddress {
    NodeAddress { id: 1, http: "127.0.0.1:7601".into(), rpc: "127.0.0.1:7701".into() }
}

fn answers() -> Vec<Answer> {
    let holder = || Holder::new("worker \"1\"").unwrap();
    let acquired = |took_over| Answer::Acquired {
        token: token(7),
        lease_until_ms: 6000,
        ttl_until_ms: u64::MAX,
        resumed: false,
        took_over,
    };
    let completion = Completion { token: token(7), completed_ms: 1000, expires_ms: 9000 };
    let in_progress = |retry_after_ms| Answer::InProgress {
        retry_after_ms,
        holder: holder(),
        token: token(7),
        fingerprint_differs: retry_after_ms == 1,
    };
    let print = |digit: &str| Fingerprint::new(digit.repeat(16)).unwrap();
    vec![
        acquired(None),
        acquired(Some(TookOver { token: token(6), holder: holder(), acquired_ms: 500 })),
        Answer::Replay(replay(payload())),
        Answer::Replay(replay(None)),
        Answer::Replay(replay(Some(Arc::default()))),
        Answer::Completed(completion.clone()),
        Answer::AlreadyComplete(completion),
        Answer::Released,
        Answer::Extended { token: token(7), lease_until_ms: 6000 },
        Answer::Purged { deleted: 3, more: true },
        in_progress(1),
        in_progress(1000),
        in_progress(1001),
        Answer::FingerprintMismatch { stored: print("a"), received: print("b") },
        Answer::LeaseLost(LeaseLost::Absent),
        Answer::LeaseLost(LeaseLost::Stolen { current_token: token(8) }),
        Answer::LeaseLost(LeaseLost::Completed { current_token: token(8) }),
        Answer::TooLate,
        Answer::Erased { deleted: 1, kept: 0 },
        Answer::Noted,
        Answer::Access(Ok(AccessDone::Created { expires_ms: None })),
        Answer::Access(Ok(AccessDone::Revoked)),
        Answer::Access(Ok(AccessDone::Rotated { overlap_until_ms: Some(9000) })),
        Answer::Access(Err(AccessRefused::Absent)),
        Answer::Access(Err(AccessRefused::Exists)),
        Answer::Access(Err(AccessRefused::LastAdmin)),
        Answer::Access(Err(AccessRefused::Full)),
        Answer::QuotaExceeded(exceeded()),
        Answer::Quota(QuotaDone::Set),
        Answer::Quota(QuotaDone::Removed),
        Answer::Quota(QuotaDone::Absent),
        Answer::Quota(QuotaDone::Full),
        Answer::AcquiredAll {
            token: token(7),
            lease_until_ms: 9000,
            resumed: false,
            took_over: vec![None],
        },
        Answer::Blocked {
            position: 1,
            by: Blocker::InProgress {
                retry_after_ms: 0,
                holder: Holder::default(),
                token: token(7),
                fingerprint_differs: false,
            },
        },
        Answer::Blocked { position: 2, by: Blocker::Complete },
        Answer::Blocked { position: 3, by: Blocker::LeaseLost(LeaseLost::Absent) },
        Answer::HandedOver,
        Answer::Policy { is_set: true },
        Answer::Policy { is_set: false },
        Answer::Abandoned,
        Answer::AcquiredAllManual {
            token: token(7),
            lease_until_ms: 9000,
            resumed: false,
            took_over: vec![None],
        },
    ]
}

fn exceeded() -> QuotaExceeded {
    QuotaExceeded { scope: ScopePattern::Prefix("team-a/".into()), limit: 100, used: 101 }
}

fn quota_list() -> Reply {
    let quota = |scope, records, per_second| ListedQuota {
        scope,
        limits: QuotaLimits { records, per_second },
        used: 7,
        counting: records.is_none(),
    };
    let quotas = vec![
        quota(ScopePattern::Exact("mail".into()), Some(10), None),
        quota(ScopePattern::Prefix("".into()), None, Some(5)),
    ];
    Reply::Quotas { quotas, at: READ }
}

fn refusals() -> Vec<Refusal> {
    let invalid = |field: Option<&str>| Refusal::InvalidArgument {
        field: field.map(str::to_owned),
        reason: "must be given".into(),
    };
    let overloaded =
        |retry_after_ms| Refusal::Overloaded { reason: "100000 waiters".into(), retry_after_ms };
    vec![
        invalid(Some("commands.3.acquire.lease_ms")),
        invalid(None),
        Refusal::PayloadTooLarge { limit: 1_048_576, size: 1_048_577 },
        Refusal::NotLeader { leader: Some(leader()) },
        Refusal::NotLeader { leader: None },
        overloaded(1001),
        Refusal::NoLeader,
        Refusal::ShuttingDown,
        Refusal::OutcomeUnknown,
        Refusal::StorageFull,
        Refusal::Restoring { retry_after_ms: 59_001 },
        Refusal::VersionNotFinalized {
            needed: ClusterVersion(2),
            cluster_version: ClusterVersion(1),
        },
        Refusal::Internal { request_id: "r-1".into() },
        Refusal::Unauthenticated,
        Refusal::PermissionDenied { verb: "run".into() },
        Refusal::QuotaExceeded { exceeded: exceeded(), at: Some(AT) },
        Refusal::QuotaExceeded { exceeded: exceeded(), at: None },
    ]
}

fn views() -> Vec<View> {
    let view = |holder: &str, print: Option<&str>, state| View {
        token: token(7),
        holder: Holder::new(holder).unwrap(),
        fingerprint: print.map(|print| Fingerprint::new(print).unwrap()),
        state,
    };
    let in_progress = |lease_until_ms| ViewState::InProgress {
        acquired_ms: 500,
        lease_until_ms,
        ttl_until_ms: 60_500,
    };
    let complete = |payload| ViewState::Complete { completed_ms: 900, expires_ms: 9000, payload };
    vec![
        view("w", Some("0123456789abcdef"), in_progress(1500)),
        view("", None, in_progress(999)),
        view("w", Some("0123456789abcdef"), complete(payload())),
        view("", None, complete(None)),
    ]
}

fn waits() -> Vec<Waited> {
    vec![
        Waited::Complete(replay(payload())),
        Waited::Absent,
        Waited::LeaseExpired,
        Waited::TimedOut { retry_after_ms: 77 },
    ]
}

fn listing(next: Option<&str>) -> Reply {
    let listed = |(place, view)| Listed { key: format!("k{place}"), view };
    let records = views().into_iter().enumerate().map(listed).collect();
    Reply::List { records, next: next.map(str::to_owned), at: READ }
}

fn principal() -> (Principal, CredentialText) {
    Principal::draw(CredentialId::new("ops").unwrap(), &[7; 32])
}

fn credential_list() -> Reply {
    let credential = |id, name: &str, role, expires_ms| ListedCredential {
        id: CredentialId::new(id).unwrap(),
        name: name.into(),
        grants: Grants::of_role(role).unwrap(),
        created_ms: 500,
        last_used_ms: None,
        expires_ms,
    };
    let credentials = vec![
        credential("a", "", "reader", None),
        credential("b", "mail \"1\"", "worker:mail", Some(9000)),
    ];
    Reply::Credentials { credentials, at: READ }
}

fn records(next: Option<Name>) -> Reply {
    let named = |(place, view)| (Name::new("mail", &format!("k{place}")).unwrap(), view);
    let records = views().into_iter().enumerate().map(named).collect();
    Reply::Records { records, next, at: READ }
}

fn erase_from() -> EraseFrom {
    EraseFrom { through: 7, after: "k/\u{e9}".to_owned() }
}

fn erased() -> [Erased; 2] {
    let complete = Erased { deleted: 2, kept: 1, next: None, pending: vec![3], at: AT };
    [Erased { next: Some(erase_from()), pending: Vec::new(), ..complete.clone() }, complete]
}

fn cluster(insecure: bool) -> Response {
    let report = ClusterReport::new(status(), &Placement::default(), insecure);
    Response::cluster(&report, &Measurements::default())
}

fn status() -> ClusterStatus {
    let member = |id: u64, role, matched_index| Member {
        id,
        http: format!("127.0.0.1:{}", 7600 + id),
        rpc: format!("127.0.0.1:{}", 7700 + id),
        role,
        matched_index,
        silent_ms: (id != 3).then_some(id * 20),
        version: matched_index.map(|_| version()),
    };
    ClusterStatus {
        cluster_id: "c".into(),
        incarnation: Some("1-9f2c04e1".into()),
        id: 2,
        role: NodeRole::Follower,
        leader: Some(leader()),
        term: 3,
        members: vec![
            member(1, MemberRole::Leader, Some(40)),
            member(2, MemberRole::Voter, Some(39)),
            member(3, MemberRole::Learner, None),
        ],
        last_index: 40,
        committed_index: 39,
        applied_index: 38,
        snapshot_index: None,
        clock_ms: 1000,
        cluster_version: ClusterVersion(2),
        version: version(),
    }
}

fn version() -> Build {
    Build { build: "1.2.3".into(), min: 1, max: 2 }
}

/// All possible responses, each with a name.
fn everything() -> Vec<(&'static str, Response, Option<u8>)> {
    let mut all = Vec::new();
    let of_reply = |word, reply: Result<Reply, Refusal>| {
        let response = match &reply {
            Ok(reply) => Response::reply(reply, "mail"),
            Err(refusal) => Response::refused(refusal),
        };
        (word, response, Some(exit_code(&reply)))
    };
    let decided = |answer| Decided { answer, at: AT };
    all.extend(
        answers().into_iter().map(|answer| of_reply("answer", Ok(Reply::Answer(decided(answer))))),
    );
    all.extend(refusals().into_iter().map(|refusal| of_reply("refusal", Err(refusal))));
    all.extend(
        views()
            .into_iter()
            .map(Some)
            .chain([None])
            .map(|view| of_reply("get", Ok(Reply::Record { view, at: READ }))),
    );
    all.extend(
        waits().into_iter().map(|waited| of_reply("wait", Ok(Reply::Waited { waited, at: READ }))),
    );
    all.push(of_reply("list", Ok(listing(Some("k3/\u{e9}")))));
    all.push(of_reply("list", Ok(Reply::List { records: Vec::new(), next: None, at: READ })));
    let next = Name::new("mail", "k3/\u{e9}").unwrap();
    all.push(of_reply("records", Ok(records(Some(next)))));
    all.extend(erased().map(|erased| of_reply("erased", Ok(Reply::Erased(erased)))));
    let results = vec![
        Ok(decided(Answer::Released)),
        Err(Refusal::PayloadTooLarge { limit: 1, size: 2 }),
        Ok(decided(Answer::TooLate)),
    ];
    all.push(of_reply("batch", Ok(Reply::Batch(results))));
    all.push(of_reply("batch", Ok(Reply::Batch(vec![Ok(decided(Answer::Released))]))));
    all.push(of_reply("credentials", Ok(credential_list())));
    all.push(of_reply("quotas", Ok(quota_list())));
    let (principal, text) = principal();
    for done in [
        Ok(AccessDone::Created { expires_ms: Some(9000) }),
        Ok(AccessDone::Rotated { overlap_until_ms: None }),
        Err(AccessRefused::Full),
    ] {
        let decided = decided(Answer::Access(done));
        all.push(("issued", Response::issued(principal.id, &text, &decided), None));
    }
    let hash = "00ff".into();
    let taken = SnapshotTaken { index: 40, term: 3, bytes: 5000, hash };
    all.extend([
        ("cluster", cluster(false), None),
        ("cluster-insecure", cluster(true), None),
        ("snapshot", Response::snapshot(&taken), None),
        ("http", Response::forbidden("the Origin is not this node's"), None),
        ("http", Response::not_found(), None),
        ("http", Response::method_not_allowed("r-2"), None),
    ]);
    all.extend(
        views()
            .iter()
            .map(Some)
            .chain([None])
            .map(|view| ("payload", Response::payload(view, READ), None)),
    );
    all
}

#[test]
fn every_answer() {
    let mut text = String::new();
    for (word, response, exit) in everything() {
        write!(text, "{word} -> {}", response.status).unwrap();
        if let Some(seconds) = response.retry_after_s {
            write!(text, ", retry after {seconds} s").unwrap();
        }
        if let Some(exit) = exit {
            write!(text, ", exit {exit}").unwrap();
        }
        let kind = response.content.as_ref().map_or("no content", Content::as_str);
        let body = std::str::from_utf8(&response.body).unwrap();
        assert!(!body.contains('\n'), "an answer is one line");
        writeln!(text, ", {kind}\n  {body}").unwrap();
    }
    compare("tests/golden/answers.txt", &text);
}

#[test]
fn every_json_answer_is_json_and_problems_agree_with_the_table() {
    for (word, response, exit) in everything() {
        let expected = match response.content {
            Some(Content::Json) => 200,
            Some(Content::Problem) => {
                let problem: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
                let code = problem["code"].as_str().and_then(Code::named).unwrap();
                assert_eq!(problem["type"], format!("urn:tenure:problem:{}", code.row().code));
                assert_eq!(problem["status"], code.row().status);
                assert_eq!(problem["retryable"], code.row().retryable);
                assert_eq!(problem["title"], code.row().title);
                assert!(exit.is_none_or(|exit| exit == code.row().exit), "{word}");
                code.row().status
            }
            Some(Content::Payload(_)) | None => continue,
        };
        assert_eq!(response.status, expected);
        serde_json::from_slice::<serde_json::Value>(&response.body).unwrap();
    }
}

#[test]
fn a_client_can_read_the_status_of_a_cluster() {
    let body = cluster(false).body;
    assert_eq!(serde_json::from_slice::<ClusterStatus>(&body).unwrap(), status());
}

fn requests() -> Vec<Ask> {
    let name = || Name::new("scope", "key").unwrap();
    let acquire = Acquire {
        name: name(),
        attempt: Attempt::new("attempt").unwrap(),
        holder: Holder::new("holder").unwrap(),
        lease_ms: 5000,
        ttl_ms: 60_000,
        fingerprint: Some(Fingerprint::new("0123456789abcdef").unwrap()),
        not_after_ms: Some(9000),
    };
    let complete = Complete {
        name: name(),
        token: token(7),
        ttl_ms: Some(70_000),
        payload: payload(),
        not_after_ms: None,
    };
    let commands = vec![
        Command::Acquire(acquire),
        Command::Complete(complete),
        Command::Release(Release { name: name(), token: token(7), not_after_ms: None }),
        Command::Extend(Extend {
            name: name(),
            token: token(7),
            lease_ms: 6000,
            not_after_ms: None,
        }),
    ];
    let alone = [
        Command::Purge(Purge { limit: 7, not_after_ms: None }),
        Command::Erase(Erase { name: name(), in_progress: true, not_after_ms: None }),
        Command::Access(
            credentials::create(br#"{"role":"worker:mail","name":"w"}"#, principal().0).unwrap(),
        ),
        Command::Access(credentials::rotate(br#"{"overlap_ms":5}"#, principal().0).unwrap()),
        Command::Access(AccessChange::Revoke(principal().0.id)),
        Command::Quota(quotas::set(br#"{"scope":"mail","records":10}"#).unwrap()),
        Command::Quota(QuotaChange::Remove(ScopePattern::Prefix("team-a/".into()))),
    ];
    let mut all: Vec<Ask> = commands
        .iter()
        .chain(&alone)
        .map(|command| Ask::Command { command: command.clone(), wait_ms: 5 })
        .collect();
    let (scope, prefix) = ("scope".to_owned(), "k".to_owned());
    let (state, after) = (Some(Phase::Complete), Some("key".to_owned()));
    all.extend([
        Ask::Batch(commands),
        Ask::Get { name: name(), consistency: Consistency::Linearizable },
        Ask::Get { name: name(), consistency: Consistency::Stale },
        Ask::Wait { name: name(), timeout_ms: 9 },
        Ask::List(List { scope, prefix, state, page_size: 10, after }),
        Ask::Change(Change::Add(leader())),
        Ask::Change(Change::Join(leader())),
        Ask::Change(Change::Promote { id: 4, now: true }),
        Ask::Change(Change::Remove { id: 4 }),
        Ask::Change(Change::Transfer { to: 4 }),
        Ask::Change(Change::Finalize),
        Ask::Credentials,
        Ask::Grants,
        Ask::Records(Records { state, older_than_ms: 9, page_size: 10, after: Some(name()) }),
        Ask::Erase(EraseRequest {
            what: EraseWhat::Record(name()),
            in_progress: true,
            from: None,
            not_after_ms: Some(9),
        }),
        Ask::Erase(EraseRequest {
            what: EraseWhat::Keys { scope: "scope".to_owned(), prefix: "k".to_owned() },
            in_progress: false,
            from: Some(erase_from()),
            not_after_ms: None,
        }),
        Ask::Quotas,
        Ask::Change(Change::Prefer(Preference::Auto)),
    ]);
    all
}

fn multi_record_and_policy_requests() -> [Ask; 6] {
    use tenure_api::body;
    let all = |command, more| {
        let text =
            format!(r#"{{"names":[{{"scope":"s","key":"a"}},{{"scope":"s","key":"b"}}],{more}}}"#);
        body::all(command, text.as_bytes(), || unreachable!()).unwrap()
    };
    let commands = [
        all("acquire_all", r#""attempt":"a""#),
        all("complete_all", r#""token":7"#),
        all("release_all", r#""token":7"#),
        all("extend_all", r#""token":7,"lease_ms":8"#),
        Command::HandOver(body::release(br#"{"scope":"s","key":"k","token":7}"#).unwrap()),
        body::policy(br#"{"scope":"s","steal":"manual"}"#).unwrap(),
    ];
    commands.map(|command| Ask::Command { command, wait_ms: 0 })
}

fn abandon_and_prefix_requests() -> [Ask; 4] {
    use tenure_api::body;
    let abandon = Command::Abandon(body::release(br#"{"scope":"s","key":"k","token":7}"#).unwrap());
    let all = br#"{"names":[{"scope":"s","key":"a"}],"token":7}"#;
    let single = |command| Ask::Command { command, wait_ms: 0 };
    [
        single(abandon.clone()),
        Ask::Batch(vec![abandon]),
        single(body::all("abandon_all", all, || unreachable!()).unwrap()),
        single(body::policy(br#"{"scope_prefix":"s","steal":"manual"}"#).unwrap()),
    ]
}

/// A changed or new line means a new protocol version. Raise `PROTOCOLS.max` in src/handshake.rs,
/// and keep support for the version before.
#[test]
fn frames_keep_the_bytes_of_their_protocol_version() {
    let mut text = format!("protocol {}\n", PROTOCOLS.max);
    let mut add = |kind: &str, bytes: &[u8]| {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        writeln!(text, "{kind}\n    {hex}").unwrap();
    };
    for ask in requests()
        .into_iter()
        .chain(multi_record_and_policy_requests())
        .chain(abandon_and_prefix_requests())
    {
        let word = format!("{ask:?}");
        let request = Request { id: 3, budget_ms: 1000, forwarded: true, ask };
        add(&word, &codec::encode(&ClientFrame::Request(request)).unwrap());
    }
    add("Cancel", &codec::encode(&ClientFrame::Cancel { id: 3 }).unwrap());
    let parent = tenure_api::TraceParent::new(10, 11, true).unwrap();
    add("Trace", &codec::encode(&ClientFrame::Trace { id: 3, parent }).unwrap());
    let decided = |answer| Decided { answer, at: AT };
    let mut replies: Vec<_> =
        answers().into_iter().map(|answer| Ok(Reply::Answer(decided(answer)))).collect();
    replies.extend(refusals().into_iter().map(Err));
    replies
        .extend(views().into_iter().map(|view| Ok(Reply::Record { view: Some(view), at: READ })));
    replies.extend(waits().into_iter().map(|waited| Ok(Reply::Waited { waited, at: READ })));
    replies.extend([
        Ok(Reply::Batch(vec![Ok(decided(Answer::Released)), Err(Refusal::NoLeader)])),
        Ok(listing(Some("next"))),
        Ok(Reply::Changed(Box::new(status()))),
        Ok(credential_list()),
        Ok(records(Some(Name::new("mail", "next").unwrap()))),
    ]);
    replies.push(Ok(quota_list()));
    replies.extend(erased().map(|erased| Ok(Reply::Erased(erased))));
    let known = [
        Reply::Answer(decided(answers().remove(2))),
        Reply::Record { view: views().pop(), at: READ },
        Reply::Waited { waited: waits().remove(0), at: READ },
    ];
    replies.extend(known.map(|reply| Ok(reply.known_locally())));
    let local = Decided { answer: Answer::TooLate, at: At { via: Some(Via::Local), ..READ } };
    replies.push(Ok(Reply::Batch(vec![Ok(local), Err(Refusal::NoLeader)]).with_local_marks()));
    for reply in replies {
        let word = format!("{reply:?}");
        let frame = ServerFrame { id: 3, leader: Some(leader()), reply };
        add(&word, &codec::encode(&frame).unwrap());
    }
    let cluster_id = Some("c".to_owned());
    let hello = Hello {
        protocols: Versions { min: 3, max: 3 },
        build: version(),
        cluster_id,
        role: Role::Peer { node_id: 1, called: 2, founding: None, seen: None },
        credential: None,
        rpc: None,
        process: None,
        last: None,
        forwarder: None,
    };
    let mut handshake = Vec::new();
    handshake::push(&mut handshake, &hello);
    add("Hello", &handshake);
    let request = Request { id: 3, budget_ms: 1000, forwarded: true, ask: Ask::Grants };
    let forwarded = ClientFrame::Forwarded { request, client: Some(principal().0) };
    add("Forwarded", &codec::encode(&forwarded).unwrap());
    let reply = Ok(Reply::Grants(Some(Grants::of_role("worker:mail").unwrap())));
    add("Grants", &codec::encode(&ServerFrame { id: 3, leader: None, reply }).unwrap());
    let position = tenure_api::frame::Position { term: 2, index: 8, slot: 5 };
    let offer = tenure_api::frame::Offer::new(3, position);
    let bytes = codec::encode(&offer).unwrap();
    assert_eq!(tenure_api::frame::Offer::of(&bytes), Some(offer));
    add("Offer", &bytes);
    let known = Token::new(7).ok();
    for extension in [
        Extension::Slot { limit: 3 },
        Extension::Withdraw { limit: 3 },
        Extension::Holder { known },
        Extension::IfExpired,
    ] {
        add(&format!("{extension:?}"), &codec::encode(&extension).unwrap());
    }
    add("Details", &codec::encode(&vec![Detail::Slot(2)]).unwrap());
    let causes = Vec::from_iter(tenure_api::Cause::ALL.iter().copied().map(Detail::Cause));
    add("Causes", &codec::encode(&causes).unwrap());
    let result = tenure_state_machine::Payload::new(None, vec![0; 9], Default::default()).unwrap();
    let oversized = tenure_api::not_kept::Oversized::of(&result, 8).unwrap();
    add("NotKept", &codec::encode(&vec![Detail::NotKept { position: 3, oversized }]).unwrap());
    compare("tests/golden/frames.txt", &text);
}
