//! What the HTTP port of any one node serves: upgrades, relayed requests and local replays.

use hyper::Method;
use serde_json::{Value, json};
use tenure_api::Refusal;
use tenure_api::frame::Ask;
use tenure_api::handshake::{Hello, Role, Secret};
use tenure_tests::{Cluster, FIRST_ADMIN, LIMIT, Options, eventually, steady};
use tenure_transport::{Connection, DialError, Dialler, Tcp};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::secured::{access, create, secured};

async fn upgraded(cluster: &Cluster, role: Role) -> Result<Connection, DialError> {
    let (address, access) = (cluster.http(1).address().to_string(), access(cluster, None));
    let net: &dyn Dialler = access.as_ref().map_or(&Tcp, |access| &access.tls);
    let (mut socket, mut head) = (net.dial(&address).await.unwrap(), Vec::new());
    let request =
        "GET /v1/native HTTP/1.1\r\nConnection: keep-alive, Upgrade\r\nUpgrade: tenure\r\n\r\n";
    socket.write_all(request.as_bytes()).await.unwrap();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(socket.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101 "), "{}", head.escape_ascii());
    let hello =
        Hello { credential: Some(Secret(FIRST_ADMIN.to_owned())), ..Hello::new(None, role) };
    Connection::over(socket, &address, hello, LIMIT).await
}

#[tokio::test]
async fn an_upgraded_connection_is_a_clients_and_never_a_peers() {
    for secured in [false, true] {
        let cluster =
            Cluster::start_with(Options { nodes: 1, secured, ..Options::default() }).await;
        let client = upgraded(&cluster, Role::Client).await.unwrap();
        client.call(Ask::Grants, LIMIT, false).await.unwrap().reply.unwrap();
        let forwarded = client.call(Ask::Grants, LIMIT, true).await.unwrap().reply;
        assert!(matches!(forwarded, Err(Refusal::PermissionDenied { .. })), "{forwarded:?}");
        let peer = Role::Peer { node_id: 2, called: 1, founding: None, seen: None };
        let refused = upgraded(&cluster, peer).await.unwrap_err().to_string();
        assert!(refused.contains("this is the HTTP port"), "{refused}");
    }
}

#[tokio::test]
async fn a_relayed_request_is_answered_and_audited_by_its_member_in_the_callers_name() {
    let mut cluster = secured(3).await;
    let (id, operator) = create(&cluster, json!({"role": "operator"})).await;
    let (_, monitor) = create(&cluster, json!({"role": "monitoring"})).await;
    let (node, member) = (cluster.leader().await, cluster.followers().await[0]);
    let scrub = async |cluster: &Cluster, credential: Option<&str>, member: &str| {
        let (http, body) = (cluster.http(node).with(access(cluster, credential)), r#"{"index":1}"#);
        let headers = [("X-Tenure-Node", member)];
        http.ask(Method::POST, "/v1/cluster/scrub", &headers, body.to_owned()).await.unwrap()
    };
    let named = member.to_string();
    let answer = eventually("it has scrubbed", async || {
        Some(scrub(&cluster, Some(&operator), &named).await).filter(|it| it.json()["done"] == true)
    })
    .await;
    assert!(answer.json()["id"] == member && answer.headers["x-tenure-node"] == named);
    let event = cluster.audit.events().into_iter().find(|event| event.what == "scrub").unwrap();
    assert_eq!((event.node, event.who), (member, Some(id)));

    assert_eq!(scrub(&cluster, None, &named).await.status, 401);
    assert_eq!(scrub(&cluster, Some(&monitor), &named).await.status, 403);
    for wrong in ["99", "two", ""] {
        assert_eq!(scrub(&cluster, Some(&operator), wrong).await.json()["field"], "X-Tenure-Node");
    }
    cluster.crash(member).await;
    let away = scrub(&cluster, Some(&operator), &named).await;
    assert!(away.status == 503 && away.text.contains("cannot relay to node"), "{away:?}");
}

#[tokio::test]
async fn a_search_for_replays_answers_duplicates_and_acquires_nothing() {
    let options = Options::default().with(|config| config.local_replay = 4 * LIMIT);
    let cluster = steady(Options { secured: true, ..options }).await;
    let (_, worker) = create(&cluster, json!({"role": "worker:test"})).await;
    let admin = cluster.http(cluster.followers().await[0]);
    for scope in ["test", "other"] {
        let mut body = json!({"scope": scope, "key": "done"});
        body["token"] =
            admin.post("/v1/acquire", body.clone()).await.unwrap().json()["token"].take();
        assert_eq!(admin.post("/v1/complete", body).await.unwrap().status, 200);
    }
    let acquire = |scope: &str, key: &str| json!({"acquire": {"scope": scope, "key": key}});
    let release = json!({"release": {"scope": "test", "key": "new", "token": 1}});
    let commands =
        [acquire("test", "new"), release, acquire("test", "done"), acquire("other", "done")];
    let find = async |credential: Option<&str>, commands: &[Value]| {
        let http = admin.with(access(&cluster, credential));
        http.post("/v1/replays", json!({"commands": commands})).await.unwrap()
    };
    let results = eventually("the follower replays", async || {
        Some(find(Some(&worker), &commands).await.json()["results"].take())
            .filter(|all| !all[2].is_null())
    })
    .await;
    let statuses = results.as_array().unwrap().iter().map(|one| one["status"].as_u64());
    assert_eq!(Vec::from_iter(statuses), [None, Some(400), Some(200), Some(403)]);
    assert_eq!(results[2]["body"]["at"]["via"], "local");
    assert_eq!(admin.get("/v1/scopes/test/keys/new").await.unwrap().status, 404);
    assert_eq!(find(None, &commands).await.status, 401);
    assert_eq!(find(Some(&worker), &vec![acquire("test", "done"); 129]).await.status, 400);
}
