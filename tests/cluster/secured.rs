//! A secured cluster: which requests are refused, over both ports and through every node.

use std::error::Error;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tenure_api::frame::{
    Ask, Change, ClientFrame, Consistency, List, Records, Reply, Request, ServerFrame,
};
use tenure_api::handshake::{self, Hello, MAGIC, Role, Secret, Welcome};
use tenure_api::{NEXT_ID, NodeAddress, Refusal};
use tenure_client::Client;
use tenure_network::{AuditOutcome, Slots};
use tenure_state_machine::{Acquire, ClusterVersion, Command, Complete, Name, Purge, Token};
use tenure_tests::{
    Access, Ca, Cluster, FIRST_ADMIN, LIMIT, NoAnswer, Options, acquire, eventually, name, payload,
    release, steady, token_of, within,
};
use tenure_transport::wire::{self, Frames};
use tenure_transport::{Dialler as _, Socket};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Each kind of request, with a role that may send it. The scope is `test`.
const REQUESTS: [(&str, &str, &str, &str); 51] = [
    ("POST", "/v1/acquire", r#"{"scope":"test","key":"k"}"#, "worker:test"),
    ("POST", "/v1/complete", r#"{"scope":"test","key":"k","token":1}"#, "worker:test"),
    ("POST", "/v1/release", r#"{"scope":"test","key":"k","token":1}"#, "worker:test"),
    ("POST", "/v1/abandon", r#"{"scope":"test","key":"k","token":1}"#, "worker:test"),
    (
        "POST",
        "/v1/abandon_all",
        r#"{"names":[{"scope":"test","key":"m"}],"token":1}"#,
        "worker:test",
    ),
    ("POST", "/v1/extend", r#"{"scope":"test","key":"k","token":1,"lease_ms":9}"#, "worker:test"),
    ("POST", "/v1/wait", r#"{"scope":"test","key":"none","timeout_ms":0}"#, "worker:test"),
    ("POST", "/v1/log-name", r#"{"scope":"test","key":"k"}"#, "reader"),
    ("GET", "/v1/scopes/test/keys/k", "", "worker:test"),
    ("GET", "/v1/scopes/test/keys/k?consistency=stale", "", "worker:test"),
    ("GET", "/v1/scopes/test/keys/k/payload", "", "reader"),
    ("GET", "/v1/scopes/test/keys", "", "reader"),
    ("POST", "/v1/erase", r#"{"scope":"test","key":"k"}"#, "operator"),
    ("POST", "/v1/erase", r#"{"scope":"test","all":true}"#, "operator"),
    ("POST", "/v1/erase", r#"{"scope":"test","prefix":"k"}"#, "operator"),
    ("POST", "/v1/acquire_all", r#"{"names":[{"scope":"test","key":"m"}]}"#, "worker:test"),
    (
        "POST",
        "/v1/complete_all",
        r#"{"names":[{"scope":"test","key":"m"}],"token":1}"#,
        "worker:test",
    ),
    (
        "POST",
        "/v1/release_all",
        r#"{"names":[{"scope":"test","key":"m"}],"token":1}"#,
        "worker:test",
    ),
    (
        "POST",
        "/v1/extend_all",
        r#"{"names":[{"scope":"test","key":"m"}],"token":1,"lease_ms":9}"#,
        "worker:test",
    ),
    (
        "POST",
        "/v1/force_release",
        r#"{"scope":"other","key":"k","token":1,"reason":"r"}"#,
        "operator",
    ),
    ("POST", "/v1/hand_over", r#"{"scope":"other","key":"k","token":1,"reason":"r"}"#, "operator"),
    ("POST", "/v1/policies", r#"{"scope":"other","steal":"auto"}"#, "operator"),
    ("POST", "/v1/policies", r#"{"scope_prefix":"other","steal":"auto"}"#, "operator"),
    (
        "POST",
        "/v1/force_complete",
        r#"{"scope":"other","key":"k","token":1,"reason":"r"}"#,
        "operator",
    ),
    ("GET", "/v1/find?key=k", "", "operator"),
    ("GET", "/v1/policies", "", "operator"),
    ("GET", "/v1/scopes/test/keys/k/history", "", "reader"),
    ("GET", "/v1/cluster/history", "", "monitoring"),
    ("POST", "/v1/purge", "{}", "operator"),
    ("GET", "/v1/quotas", "", "operator"),
    ("POST", "/v1/quotas", r#"{"scope":"none","records":1}"#, "operator"),
    ("DELETE", "/v1/quotas?scope=none", "", "operator"),
    ("GET", "/v1/cluster", "", "monitoring"),
    ("GET", "/metrics", "", "monitoring"),
    ("POST", "/v1/cluster/snapshot", "", "operator"),
    ("POST", "/v1/cluster/scrub", r#"{"index":0}"#, "operator"),
    ("POST", "/v1/cluster/transfer", r#"{"to":99}"#, "operator"),
    ("POST", "/v1/cluster/prefer", r#"{"regions":[]}"#, "operator"),
    ("POST", "/v1/cluster/finalize", "", "operator"),
    (
        "POST",
        "/v1/cluster/members",
        r#"{"id":1,"http":"127.0.0.1:1","rpc":"127.0.0.1:2"}"#,
        "operator",
    ),
    ("POST", "/v1/cluster/members/99/address", r#"{"http":"h:1","rpc":"h:2"}"#, "operator"),
    ("POST", "/v1/cluster/members/99/promote", "", "operator"),
    ("DELETE", "/v1/cluster/members/99", "", "operator"),
    ("GET", "/v1/backup", "", "admin"),
    ("GET", "/v1/backup?consistency=stale", "", "admin"),
    ("POST", "/v1/backup/confirm", r#"{"clock_ms":0}"#, "admin"),
    ("GET", "/v1/credentials", "", "admin"),
    ("POST", "/v1/credentials", r#"{"role":"reader"}"#, "admin"),
    ("POST", "/v1/credentials/none/rotate", r#"{"overlap_ms":0}"#, "admin"),
    (
        "PUT",
        "/v1/credentials/dry",
        r#"{"role":"reader","overlap_ms":0,"dry_run":true,
            "secret_sha256":"0000000000000000000000000000000000000000000000000000000000000000"}"#,
        "admin",
    ),
    ("DELETE", "/v1/credentials/none", "", "admin"),
];

pub(crate) async fn secured(nodes: u64) -> Cluster {
    steady(Options { nodes, secured: true, ..Options::default() }).await
}

/// Creates a credential, and returns its id and its text.
pub(crate) async fn create(cluster: &Cluster, body: Value) -> (String, String) {
    let leader = cluster.leader().await;
    let created = eventually("a credential is created", async || {
        let answer = cluster.http(leader).post("/v1/credentials", body.clone()).await?;
        (answer.status == 200).then(|| answer.json())
    })
    .await;
    let text = |field: &str| created[field].as_str().unwrap().to_owned();
    (text("id"), text("credential"))
}

/// A forged credential, an expired one and a revoked one.
async fn worthless(cluster: &Cluster) -> [String; 3] {
    let (_, expired) = create(cluster, json!({"role": "operator", "expires_in_ms": 1})).await;
    let (id, revoked) = create(cluster, json!({"role": "admin"})).await;
    let (http, path) = (cluster.http(cluster.leader().await), format!("/v1/credentials/{id}"));
    assert_eq!(http.ask(Method::DELETE, &path, &[], String::new()).await.unwrap().status, 200);
    [format!("{}x", &FIRST_ADMIN[..FIRST_ADMIN.len() - 1]), expired, revoked]
}

pub(crate) fn access(cluster: &Cluster, credential: Option<&str>) -> Option<Access> {
    cluster.ca.as_ref().map(|ca| ca.access(credential))
}

#[tokio::test]
async fn each_request_needs_a_credential_that_counts_and_allows_it() {
    let cluster = secured(3).await;
    let (_, wrong_scope) = create(&cluster, json!({"role": "worker:other"})).await;
    let [forged, expired, revoked] = worthless(&cluster).await;
    let unknown = FIRST_ADMIN.replace("firstadmin", "lastxadmin");
    let mut wrong = Vec::new();
    for node in cluster.ids() {
        for (method, path, body, role) in REQUESTS {
            let (_, right) = create(&cluster, json!({"role": role})).await;
            for (case, credential, expected) in [
                ("no credential", None, 401),
                ("no credential at all", Some("hello"), 401),
                ("an unknown one", Some(unknown.as_str()), 401),
                ("a forged one", Some(forged.as_str()), 401),
                ("an expired one", Some(expired.as_str()), 401),
                ("a revoked one", Some(revoked.as_str()), 401),
                ("one for another scope", Some(wrong_scope.as_str()), 403),
                ("the right one", Some(right.as_str()), 200),
            ] {
                let http = cluster.http(node).with(access(&cluster, credential));
                let method = Method::from_bytes(method.as_bytes()).unwrap();
                let answer = http.ask(method, path, &[], body.to_owned()).await.unwrap();
                let is_right = match expected {
                    200 => ![401, 403].contains(&answer.status),
                    _ => answer.status == expected && answer.json()["outcome"] == "refused",
                } && {
                    let challenge = answer.headers.get("www-authenticate");
                    (answer.status == 401) == challenge.is_some_and(|scheme| scheme == "Bearer")
                };
                if !is_right {
                    let status = answer.status;
                    wrong.push(format!("node {node}: {path} with {case}: {status}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn a_credential_expires_on_the_followers_of_an_idle_cluster() {
    let cluster = secured(3).await;
    let (_, brief) = create(&cluster, json!({"role": "monitoring", "expires_in_ms": 500})).await;
    cluster.settled().await;
    let http = cluster.http(cluster.followers().await[0]).with(access(&cluster, Some(&brief)));
    eventually("the follower refuses it", async || {
        (http.get("/v1/cluster").await?.status == 401).then_some(())
    })
    .await;
}

#[tokio::test]
async fn health_checks_need_no_credential() {
    let cluster = secured(1).await;
    let http = cluster.http(1).with(access(&cluster, None));
    assert_eq!(http.get("/livez").await.unwrap().status, 200);
    assert_eq!(http.get("/openapi.json").await.unwrap().status, 200);
    eventually("ready", async || (http.get("/readyz").await?.status == 200).then_some(())).await;
}

#[tokio::test]
async fn the_audit_has_refused_callers_and_changes_by_operators_but_no_key() {
    let cluster = secured(3).await;
    let (id, worker) = create(&cluster, json!({"role": "worker:test"})).await;
    let node = cluster.followers().await[0];
    cluster.audit.events();
    let as_worker = cluster.http(node).with(access(&cluster, Some(&worker)));
    let anonymous = cluster.http(node).with(access(&cluster, None));
    let secret_key = json!({"scope": "test", "key": "alice@example.org"});
    let other_scope = json!({"scope": "other", "key": "alice@example.org"});
    assert_eq!(as_worker.post("/v1/acquire", secret_key.clone()).await.unwrap().status, 200);
    assert_eq!(as_worker.post("/v1/acquire", other_scope).await.unwrap().status, 403);
    assert_eq!(as_worker.get("/v1/backup").await.unwrap().status, 403);
    assert_eq!(anonymous.get("/metrics").await.unwrap().status, 401);
    let http = cluster.http(node);
    let erase = json!({"scope": "test", "key": "alice@example.org", "in_progress": "delete"});
    assert_eq!(http.post("/v1/erase", erase).await.unwrap().status, 200);
    let revoke = format!("/v1/credentials/{id}");
    assert_eq!(http.ask(Method::DELETE, &revoke, &[], String::new()).await.unwrap().status, 200);

    let log_name = http.post("/v1/log-name", secret_key).await.unwrap().json();
    let log_name = log_name["log_name"].as_str().unwrap().to_owned();
    let events = cluster.audit.events();
    let admin = Some("firstadmin00");
    let worker = Some(id.as_str());
    let seen: Vec<_> = events
        .iter()
        .map(|event| (event.who.as_deref(), event.what, event.outcome, event.why))
        .collect();
    let (granted, refused) = (AuditOutcome::Granted, AuditOutcome::Refused);
    assert_eq!(
        seen,
        [
            (worker, "acquire", refused, Some("permission_denied")),
            (worker, "backup", refused, Some("permission_denied")),
            (None, "observe", refused, Some("unauthenticated")),
            (admin, "erase", granted, None),
            (admin, "revoke_credential", granted, None),
        ],
        "{events:?}"
    );
    assert!(events.iter().all(|event| event.node == node && event.from.is_some()), "{events:?}");
    assert_eq!(events[3].on, Some(log_name));
    assert_eq!(events[4].on.as_deref(), Some(id.as_str()));
    assert!(events[4].index > events[3].index, "{events:?}");
    assert!(!format!("{events:?}").contains("alice"), "{events:?}");
}

#[tokio::test]
async fn an_outsider_neither_floods_the_audit_nor_passes_for_the_admin_in_it() {
    let cluster = secured(3).await;
    let node = cluster.followers().await[0];
    let forged = format!("{}x", &FIRST_ADMIN[..FIRST_ADMIN.len() - 1]);
    let forged = access(&cluster, Some(&forged));
    let outsider = cluster.caller_with(node, forged.as_ref()).await.unwrap();
    cluster.audit.events();
    // A follower refuses this as invalid. So no leader sees the credential, and no login fails.
    let invalid = NodeAddress { id: NEXT_ID, http: String::new(), rpc: "x".repeat(4000) };
    for _ in 0..1500 {
        outsider.change(Change::Add(invalid.clone())).await.unwrap_err();
    }
    let flood = cluster.audit.events();
    assert!(flood.len() < 1200, "{} events", flood.len());
    for event in &flood {
        assert!(event.claimed && event.on.as_ref().unwrap().len() < 200, "{event:?}");
    }

    assert_eq!(cluster.http(node).post("/v1/purge", json!({})).await.unwrap().status, 200);
    let change = cluster.audit.events().remove(0);
    assert_eq!((change.outcome, change.claimed), (AuditOutcome::Granted, false));
    let counted: u64 = flood.iter().map(|event| 1 + event.left_out).sum();
    assert_eq!(counted + change.left_out, 1500);
}

#[tokio::test]
async fn the_metrics_say_until_when_each_certificate_is_valid() {
    let cluster = secured(1).await;
    let metrics = cluster.http(1).get("/metrics").await.unwrap().text;
    for certificate in ["node", "ca"] {
        let name = format!("tenure_tls_not_after_seconds{{certificate=\"{certificate}\"}} ");
        let until = metrics.lines().find_map(|line| line.strip_prefix(&name)).unwrap();
        assert!(until.parse::<u64>().unwrap() > 1_700_000_000, "{until}");
    }
}

#[tokio::test]
async fn frames_are_refused_as_bodies_are() {
    let cluster = secured(3).await;
    let (_, worker) = create(&cluster, json!({"role": "worker:test"})).await;
    let [forged, expired, revoked] = worthless(&cluster).await;
    let get = |consistency| Ask::Get { name: name("k"), consistency };
    let list = List {
        scope: "test".to_owned(),
        prefix: String::new(),
        state: None,
        page_size: 1,
        after: None,
    };
    let purge = Command::Purge(Purge { limit: 1, not_after_ms: None });
    let asks = [
        (Ask::Command { command: Command::Acquire(acquire("k")), wait_ms: 0 }, true),
        (Ask::Batch(vec![Command::Acquire(acquire("k"))]), true),
        (get(Consistency::Linearizable), true),
        (get(Consistency::Stale), true),
        (Ask::Wait { name: name("none"), timeout_ms: 0 }, true),
        (Ask::List(list), false),
        (Ask::Command { command: purge, wait_ms: 0 }, false),
        (Ask::Change(Change::Transfer { to: 99 }), false),
        (
            Ask::Change(Change::Join(NodeAddress {
                id: 99,
                http: "h:1".to_owned(),
                rpc: "h:2".to_owned(),
            })),
            false,
        ),
        (Ask::Credentials, false),
        (Ask::Quotas, false),
    ];
    cluster.settled().await;
    for node in cluster.ids() {
        let mut strangers = Vec::new();
        for credential in [None, Some(&*forged), Some(&*expired), Some(&*revoked)] {
            let access = access(&cluster, credential);
            strangers.push(cluster.caller_with(node, access.as_ref()).await.unwrap());
        }
        let worker = access(&cluster, Some(&worker));
        let worker = cluster.caller_with(node, worker.as_ref()).await.unwrap();
        for (ask, allowed) in &asks {
            for stranger in &strangers {
                let refused = stranger.ask(ask.clone()).await;
                assert_eq!(refused, Err(NoAnswer::Refused(Refusal::Unauthenticated)), "{ask:?}");
            }
            let answer = worker.ask(ask.clone()).await;
            let denied = matches!(answer, Err(NoAnswer::Refused(Refusal::PermissionDenied { .. })));
            assert_eq!(denied, !allowed, "{ask:?} on node {node}: {answer:?}");
        }
    }
}

/// A complete with a payload of 500 kB.
fn large(id: u64) -> Vec<u8> {
    let payload = Some(payload(&"x".repeat(500_000)));
    let (name, token) = (name("k"), Token::new(1).unwrap());
    let complete = Complete { name, token, ttl_ms: None, payload, not_after_ms: None };
    let command = Command::Complete(complete);
    let ask = Ask::Command { command, wait_ms: 0 };
    let mut frame = Vec::new();
    let request = Request { id, budget_ms: 10_000, forwarded: false, ask };
    wire::push(&mut frame, &ClientFrame::Request(request)).unwrap();
    frame
}

/// The answer to the first `sent` bytes of a large frame, on a new connection.
async fn answer_to_part(cluster: &Cluster, credential: Option<&str>, sent: usize) -> ServerFrame {
    let tls = access(cluster, credential).unwrap().tls;
    let Socket { read, mut write } = tls.dial(&cluster.address(1).rpc).await.unwrap();
    let mut bytes = MAGIC.to_vec();
    let credential = credential.map(|text| Secret(text.to_owned()));
    handshake::push(&mut bytes, &Hello { credential, ..Hello::new(None, Role::Client) });
    bytes.extend_from_slice(&large(7)[..sent]);
    write.write_all(&bytes).await.unwrap();
    write.flush().await.unwrap();
    let mut frames = Frames::new(read);
    let _: Welcome = frames.handshake().await.unwrap();
    let frame = within(LIMIT, "an answer", frames.next()).await.unwrap();
    wire::decode(&frame).unwrap()
}

#[tokio::test]
async fn a_node_takes_no_large_request_before_the_credential_has_counted() {
    let cluster = secured(1).await;
    let refused = answer_to_part(&cluster, None, 20_000).await;
    assert_eq!((refused.id, refused.reply), (7, Err(Refusal::Unauthenticated)));
    let allowed = answer_to_part(&cluster, Some(FIRST_ADMIN), large(7).len()).await;
    assert!(matches!(allowed.reply, Ok(Reply::Answer(_))), "{allowed:?}");

    // The same over HTTP: nothing of the body has arrived.
    let tls = access(&cluster, None).unwrap().tls;
    let address = cluster.http(1).address();
    let Socket { mut read, mut write } = tls.dial(&address.to_string()).await.unwrap();
    let head =
        format!("POST /v1/complete HTTP/1.1\r\nHost: {address}\r\nContent-Length: 500000\r\n\r\n");
    write.write_all(head.as_bytes()).await.unwrap();
    write.flush().await.unwrap();
    let mut status = [0; 12];
    within(LIMIT, "an answer", read.read_exact(&mut status)).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 401");
}

#[tokio::test]
async fn callers_without_a_credential_lock_out_neither_the_operator_nor_clients() {
    let places = Slots { strangers: 4, clients: 4, peers: 40, operators: 2, per_address: None };
    let options = Options { nodes: 1, secured: true, ..Options::default() };
    let cluster = steady(options.with(|config| config.places = places)).await;
    let tls = access(&cluster, None).unwrap().tls;
    let address = cluster.http(1).address();
    let mut outsiders = Vec::new();
    for path in ["/v1/credentials", "/v1/extend", "/v1/acquire"] {
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: {address}\r\nExpect: 100-continue\r\n\
             Content-Length: 10\r\n\r\n"
        );
        for _ in 0..5 {
            let Socket { mut read, mut write } = tls.dial(&address.to_string()).await.unwrap();
            write.write_all(head.as_bytes()).await.unwrap();
            write.flush().await.unwrap();
            let mut status = [0; 12];
            within(LIMIT, "the node reads the body", read.read_exact(&mut status)).await.unwrap();
            assert_eq!(&status, b"HTTP/1.1 100", "{path}");
            outsiders.push((read, write));
        }
    }
    let listed = within(LIMIT, "the operator", cluster.http(1).get("/v1/credentials")).await;
    assert_eq!(listed.unwrap().status, 200);
    let worker = json!({"scope": "test", "key": "k"});
    let acquired = within(LIMIT, "a client", cluster.http(1).post("/v1/acquire", worker)).await;
    assert_eq!(acquired.unwrap().status, 200);
    drop(outsiders);
}

#[tokio::test]
async fn a_worker_cannot_keep_the_operator_from_revoking_it() {
    let places = Slots { strangers: 4, clients: 4, peers: 40, operators: 2, per_address: None };
    let options = Options { nodes: 1, secured: true, ..Options::default() };
    let cluster = steady(options.with(|config| config.places = places)).await;
    let (id, worker) = create(&cluster, json!({"role": "worker:test"})).await;
    let tls = access(&cluster, None).unwrap().tls;
    let address = cluster.http(1).address();
    let head = format!(
        "POST /v1/credentials HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {worker}\r\n\
         Expect: 100-continue\r\nContent-Length: 10\r\n\r\n"
    );
    let mut held = Vec::new();
    for _ in 0..4 {
        let Socket { mut read, mut write } = tls.dial(&address.to_string()).await.unwrap();
        write.write_all(head.as_bytes()).await.unwrap();
        write.flush().await.unwrap();
        within(LIMIT, "the node has read the head", read.read_u8()).await.unwrap();
        held.push((read, write));
    }
    let path = format!("/v1/credentials/{id}");
    let revoked = cluster.http(1).ask(Method::DELETE, &path, &[], String::new()).await.unwrap();
    assert_eq!(revoked.status, 200, "{}", revoked.text);
    drop(held);
}

#[tokio::test]
async fn a_client_cannot_forward_and_cannot_speak_as_a_peer() {
    let cluster = secured(1).await;
    let admin = access(&cluster, Some(FIRST_ADMIN));
    let caller = cluster.caller_with(1, admin.as_ref()).await.unwrap();
    let get = Ask::Get { name: name("k"), consistency: Consistency::Linearizable };
    let forwarded = caller.ask_as(get, Duration::from_secs(5), true).await;
    let refused = matches!(forwarded, Err(NoAnswer::Refused(Refusal::PermissionDenied { .. })));
    assert!(refused, "{forwarded:?}");

    let open = cluster.caller_with(1, None).await.unwrap_err().to_string();
    assert!(open.contains("speaks only TLS"), "{open}");
    // A client gives up at once, behind either port.
    for port in [cluster.address(1).rpc, cluster.http(1).address().to_string()] {
        let client = Client::builder().endpoints([port]).timeout(10 * LIMIT).build().unwrap();
        let ran = client.once("test", "a").run(async |_| Ok::<_, std::convert::Infallible>(7));
        let error = within(LIMIT, "an error", ran).await.unwrap_err();
        let mut cause: &dyn Error = &error;
        while let Some(deeper) = cause.source() {
            cause = deeper;
        }
        assert!(cause.to_string().contains("speaks only TLS"), "{error:?}");
    }
    let foreign = Ca::new(&Options::default().cluster_id).access(Some(FIRST_ADMIN));
    assert!(cluster.caller_with(1, Some(&foreign)).await.is_err());
}

#[tokio::test]
async fn the_audit_has_a_forged_request_but_no_liveness_check() {
    let cluster = secured(1).await;
    let caller = cluster.caller(1).await;
    cluster.audit.events();
    caller.ask_as(Ask::Batch(Vec::new()), LIMIT, true).await.unwrap_err();
    assert!(cluster.audit.events().is_empty());
    caller.ask_as(Ask::Grants, LIMIT, true).await.unwrap_err();
    assert_eq!(cluster.audit.events()[0].what, "forward");
}

#[tokio::test]
async fn a_client_that_connects_as_a_peer_is_refused() {
    let cluster = secured(1).await;
    let tls = access(&cluster, None).unwrap().tls;
    let Socket { read, mut write } = tls.dial(&cluster.address(1).rpc).await.unwrap();
    let role = Role::Peer { node_id: 2, called: 1, founding: None, seen: None };
    let credential = Some(Secret(FIRST_ADMIN.to_owned()));
    let mut bytes = MAGIC.to_vec();
    handshake::push(&mut bytes, &Hello { credential, ..Hello::new(None, role) });
    write.write_all(&bytes).await.unwrap();
    let welcome: Welcome = Frames::new(read).handshake().await.unwrap();
    assert!(matches!(welcome, Welcome::Refused { .. }), "{welcome:?}");
    assert!(cluster.audit.events().iter().any(|event| event.what == "raft"));
}

#[tokio::test]
async fn a_node_joins_through_a_follower() {
    let mut cluster = secured(3).await;
    let follower = cluster.followers().await[0];
    let joined = within(LIMIT, "node 4 joins", cluster.join_through(&[follower], 4)).await;
    joined.unwrap();
}

#[tokio::test]
async fn a_batch_without_a_valid_command_needs_a_credential_too() {
    let cluster = secured(1).await;
    let http = cluster.http(1).with(access(&cluster, None));
    let answer = http.post("/v1/batch", json!({"commands": [{"acquire": {}}]})).await;
    assert_eq!(answer.unwrap().status, 401);
}

#[tokio::test]
async fn in_a_batch_only_the_command_without_a_grant_is_refused() {
    let cluster = secured(3).await;
    let (_, worker) = create(&cluster, json!({"role": "worker:test"})).await;
    let body = json!({"commands": [
        {"acquire": {"scope": "test", "key": "a"}},
        {"acquire": {"scope": "other", "key": "a"}},
        {"acquire": {"scope": "test", "key": "b"}},
    ]});
    for node in cluster.ids() {
        let http = cluster.http(node).with(access(&cluster, Some(&worker)));
        let answer = http.post("/v1/batch", body.clone()).await.unwrap().json();
        let statuses = answer["results"].as_array().unwrap().iter().map(|result| &result["status"]);
        let expected = if node == 1 { [200, 403, 200] } else { [409, 403, 409] };
        assert_eq!(statuses.collect::<Vec<_>>(), expected, "node {node}: {answer}");
    }
}

#[tokio::test]
async fn a_listing_of_all_scopes_tells_nothing_of_those_that_the_caller_may_not_list() {
    let cluster = secured(1).await;
    let admin = cluster.caller(1).await;
    for scope in ["a", "b", "team-1", "xxxx-1", "team-22", "xxxx-22", "zzzzzzzzzz"] {
        let acquire = Acquire { name: Name::new(scope, "k").unwrap(), ..acquire("k") };
        admin.acquire(acquire, 0).await.unwrap();
    }
    let grants = json!({"scopes": [
        {"scope": "b", "verbs": ["list"]}, {"scope_prefix": "team-", "verbs": ["list"]},
    ]});
    let (_, tenant) = create(&cluster, json!({"grants": grants})).await;
    let tenant = cluster.caller_with(1, access(&cluster, Some(&tenant)).as_ref()).await.unwrap();
    for page_size in [1, 2, 100] {
        let (mut seen, mut after) = (Vec::new(), None);
        loop {
            let page = Records { state: None, older_than_ms: 0, page_size, after };
            let Ok(Reply::Records { records, next, .. }) = tenant.ask(Ask::Records(page)).await
            else {
                panic!("no listing");
            };
            seen.extend(records.iter().map(|(name, _)| name.scope().to_owned()));
            after = next;
            let Some(next) = &after else { break };
            assert!(["b", "team-1", "team-22"].contains(&next.scope()), "{next:?}");
        }
        assert_eq!(seen, ["b", "team-1", "team-22"], "{page_size} in a page");
    }
}

#[tokio::test]
async fn a_holder_is_not_slowed_down_by_others_behind_its_address() {
    let cluster = secured(3).await;
    let (_, worker) = create(&cluster, json!({"role": "worker:test"})).await;
    cluster.settled().await;
    let follower = cluster.followers().await[0];
    let extend = json!({"scope": "test", "key": "k", "token": 1, "lease_ms": 9});
    let strangers = cluster.http(follower).with(access(&cluster, None));
    eventually("strangers have to pause", async || {
        (strangers.post("/v1/extend", extend.clone()).await?.status == 429).then_some(())
    })
    .await;
    let holder = cluster.http(follower).with(access(&cluster, Some(&worker)));
    let answer = holder.post("/v1/extend", extend.clone()).await.unwrap();
    assert_eq!(answer.status, 412, "{}", answer.text);
}

#[tokio::test]
async fn a_waiter_whose_credential_is_revoked_is_not_granted_the_record() {
    let cluster = secured(3).await;
    let (id, worker) = create(&cluster, json!({"role": "worker:test"})).await;
    let leader = cluster.leader().await;
    let admin = cluster.caller(leader).await;
    let held = admin.acquire(Acquire { lease_ms: 60_000, ..acquire("k") }, 0).await.unwrap();
    let worker = access(&cluster, Some(&worker));
    let waiter = cluster.caller_with(leader, worker.as_ref()).await.unwrap();
    let waits = waiter.acquire(acquire("k"), 60_000);
    let revoked = async {
        cluster.waiters(leader, 1).await;
        let path = format!("/v1/credentials/{id}");
        let http = cluster.http(leader);
        assert_eq!(http.ask(Method::DELETE, &path, &[], String::new()).await.unwrap().status, 200);
        admin.command(release("k", token_of(&held))).await.unwrap();
    };
    let (waited, ()) = tokio::join!(waits, revoked);
    assert_eq!(waited.unwrap_err(), NoAnswer::Refused(Refusal::Unauthenticated));
    let seen = admin.get(&name("k")).await.unwrap();
    assert!(seen.0.is_none(), "the record is free: {seen:?}");
}

#[tokio::test]
async fn a_leader_without_a_majority_shows_nothing_for_a_credential() {
    // The others may have revoked it meanwhile.
    let mut cluster = secured(3).await;
    let (_, reader) = create(&cluster, json!({"role": "reader"})).await;
    let leader = cluster.leader().await;
    for follower in cluster.followers().await {
        cluster.shutdown(follower).await;
    }
    let http = cluster.http(leader).with(access(&cluster, Some(&reader)));
    for path in ["/v1/scopes/test/keys", "/v1/scopes/test/keys/k?consistency=stale", "/v1/records"]
    {
        let answer = http.get(path).await.unwrap();
        assert_eq!(answer.status, 503, "{path}: {}", answer.text);
    }
}

#[tokio::test]
async fn the_first_credential_works_before_the_cluster_knows_any_and_stays_when_others_are_created()
{
    let options = Options { secured: true, max_version: ClusterVersion(2), ..Options::default() };
    let mut cluster = steady(options).await;
    for node in cluster.ids() {
        assert_eq!(cluster.http(node).get("/v1/cluster").await.unwrap().status, 200);
    }
    for node in cluster.ids() {
        cluster.shutdown(node).await;
        cluster.install(node, ClusterVersion(4)).await;
        cluster.restart(node).await;
    }
    cluster.change(Change::Finalize).await;
    create(&cluster, json!({"role": "reader"})).await;
    let listed = cluster.http(cluster.leader().await).get("/v1/credentials").await.unwrap();
    assert_eq!(listed.status, 200, "{}", listed.text);
    assert_eq!(listed.json()["credentials"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn the_first_credential_stays_when_another_is_created_in_the_first_moment() {
    let mut cluster =
        Cluster::prepare(Options { nodes: 1, secured: true, ..Options::default() }).await;
    cluster.start_nodes(&[1]).await.remove(0).unwrap();
    let http = cluster.http(1);
    let created = http.post("/v1/credentials", json!({"role": "reader"})).await.unwrap();
    assert_eq!(created.status, 200, "{}", created.text);
    let listed = http.get("/v1/credentials").await.unwrap();
    assert_eq!(listed.status, 200, "{}", listed.text);
}

#[tokio::test]
async fn the_client_crate_finds_a_secured_cluster_through_an_http_port() {
    let cluster = secured(3).await;
    let access = access(&cluster, Some(FIRST_ADMIN)).unwrap();
    let (_, worker) = create(&cluster, json!({"role": "worker:test"})).await;
    cluster.settled().await;
    let http = cluster.http(cluster.followers().await[0]).address().to_string();
    for (key, credential) in [("a", FIRST_ADMIN), ("b", worker.as_str())] {
        let client = Client::builder().endpoints([&http]).tls(access.tls.clone());
        let client = client.credential(credential).build().unwrap();
        let ran = client.once("test", key).run(async |_| Ok::<_, std::convert::Infallible>(7));
        assert_eq!(ran.await.unwrap().into_inner(), 7);
    }
}

#[tokio::test]
async fn the_client_crate_works_with_a_credential_and_through_a_change_of_leaders() {
    let cluster = secured(3).await;
    let client = cluster.client();
    let ran = client.once("test", "a").run(async |_| Ok::<_, std::convert::Infallible>(7)).await;
    assert_eq!(ran.unwrap().into_inner(), 7);
    let next = cluster.followers().await[0];
    cluster.transfer(next).await;
    let ran = client.once("test", "a").run(async |_| Ok::<_, std::convert::Infallible>(8)).await;
    assert_eq!(ran.unwrap().into_inner(), 7);

    let Access { tls, credential } = access(&cluster, Some(FIRST_ADMIN)).unwrap();
    let behind_http = Client::builder().endpoints([cluster.http(next).address().to_string()]);
    let client = behind_http.tls(tls).credential(credential.unwrap()).build().unwrap();
    let ran = client.once("test", "a").run(async |_| Ok::<_, std::convert::Infallible>(9)).await;
    assert_eq!(ran.unwrap().into_inner(), 7);
}

#[tokio::test]
async fn a_credential_has_a_last_use_and_a_rate_that_spares_holders() {
    let options = Options { nodes: 1, secured: true, ..Options::default() };
    let cluster = steady(options.with(|config| config.credential_rate = 1.try_into().ok())).await;
    let (id, worker) = create(&cluster, json!({"role": "worker:test"})).await;
    let (_, other) = create(&cluster, json!({"role": "worker:test"})).await;
    let was_used = async || {
        let listed = cluster.http(1).get("/v1/credentials").await.unwrap().json();
        let mut listed = listed["credentials"].as_array().unwrap().iter();
        listed.find(|one| one["id"] == id).unwrap()["last_used_ms"].is_u64()
    };
    let status = async |credential: &str, path, body: &Value| {
        let http = cluster.http(1).with(access(&cluster, Some(credential)));
        http.post(path, body.clone()).await.unwrap().status
    };
    let record = json!({"scope": "test", "key": "k"});
    let batch = json!({"commands": vec![json!({"acquire": record}); 100]});
    let forged = FIRST_ADMIN.replace("firstadmin00", &id);
    assert_eq!((status(&forged, "/v1/batch", &batch).await, was_used().await), (401, false));
    assert_eq!((status(&worker, "/v1/batch", &batch).await, was_used().await), (200, true));
    assert_eq!(status(&worker, "/v1/acquire", &record).await, 429);
    let held = json!({"scope": "test", "key": "k", "token": 1});
    assert_eq!(status(&worker, "/v1/complete", &held).await, 200);
    assert_eq!(status(&other, "/v1/acquire", &record).await, 200);
}

#[tokio::test]
async fn a_command_on_several_records_needs_a_grant_for_each() {
    let cluster = secured(3).await;
    let (_, worker) = create(&cluster, json!({"role": "worker:test"})).await;
    let names = json!({"names": [{"scope": "test", "key": "k"}, {"scope": "other", "key": "k"}]});
    for node in cluster.ids() {
        let http = cluster.http(node).with(access(&cluster, Some(&worker)));
        assert_eq!(http.post("/v1/acquire_all", names.clone()).await.unwrap().status, 403);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_has_the_name_and_the_role_of_a_new_credential() {
    let cluster = secured(1).await;
    let own = json!({"scopes": [{"scope_prefix": "shop", "verbs": ["read", "list"]}], "cluster": ["observe"]});
    for (body, role) in [
        (json!({"name": "night shift", "role": "operator"}), "operator"),
        (json!({"name": "night shift", "role": "worker:mail"}), "worker:mail"),
        (json!({"name": "night shift", "grants": own}), "shop*=read,list observe"),
    ] {
        let (id, _) = create(&cluster, body).await;
        let event = cluster.audit.events().pop().unwrap();
        assert_eq!((event.on, event.name.as_deref()), (Some(id), Some("night shift")));
        assert_eq!(event.role.as_deref(), Some(role));
    }
}

#[tokio::test]
async fn the_audit_has_a_withdrawal_by_an_admin_but_not_by_a_worker() {
    let cluster = secured(1).await;
    let (_, worker) = create(&cluster, json!({"role": "worker:test"})).await;
    let (admin, worker) = (cluster.http(1), cluster.http(1).with(access(&cluster, Some(&worker))));
    cluster.audit.events();
    for (key, withdrawer) in [("first", &worker), ("second", &admin)] {
        let attempt = json!({"scope": "test", "key": key, "attempt": "a"});
        assert_eq!(worker.post("/v1/acquire", attempt.clone()).await.unwrap().status, 200);
        let withdrawn = withdrawer.post("/v1/withdraw", attempt).await.unwrap().json();
        assert_eq!(withdrawn["outcome"], "released", "{withdrawn}");
    }
    let events = cluster.audit.events();
    let seen: Vec<_> = events.iter().map(|it| (it.who.as_deref(), it.what, it.outcome)).collect();
    assert_eq!(seen, [(Some("firstadmin00"), "withdraw", AuditOutcome::Granted)]);
    let record = admin.post("/v1/log-name", json!({"scope": "test", "key": "second"})).await;
    assert_eq!(events[0].on.as_deref(), record.unwrap().json()["log_name"].as_str());
}
