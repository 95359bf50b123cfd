//! What the roles of one team can see and change in a shared cluster.

use serde_json::{Value, json};
use tenure_api::find::principal_scope;
use tenure_tests::Cluster;

use crate::secured::{access, create, secured};

/// Leaves an expired lease, and returns the body of a request that settles it.
async fn stuck(cluster: &Cluster, scope: &str, key: &str) -> Value {
    let (http, mut lease) = (cluster.http(1), json!({"scope": scope, "key": key}));
    lease["token"] = http.post("/v1/acquire", lease.clone()).await.unwrap().json()["token"].take();
    assert_eq!(http.post("/v1/abandon", lease.clone()).await.unwrap().status, 200);
    lease["reason"] = json!("checked");
    lease
}

#[tokio::test]
async fn a_team_settles_only_its_own_leases_and_needs_run_list_and_erase() {
    let cluster = secured(3).await;
    let follower = cluster.followers().await[0];
    let login = async |body| {
        let (_, credential) = create(&cluster, body).await;
        cluster.http(follower).with(access(&cluster, Some(&credential)))
    };
    let split = |own: &[&str], other: &[&str]| {
        let own = json!({"scope": "a/pay", "verbs": own});
        json!({"grants": {"scopes": [own, {"scope_prefix": "a/mail", "verbs": other}]}})
    };
    let team = login(json!({"role": "team:a/*"})).await;
    let refused = [
        login(json!({"role": "team:b/*"})).await,
        login(json!({"role": "reader:a/*"})).await,
        login(split(&["run", "list"], &["erase"])).await,
        login(split(&["run", "erase"], &["list"])).await,
        login(split(&["read", "list", "erase"], &["run"])).await,
    ];
    for path in ["/v1/force_complete", "/v1/hand_over", "/v1/force_release"] {
        let lease = stuck(&cluster, "a/pay", path).await;
        for other in &refused {
            assert_eq!(other.post(path, lease.clone()).await.unwrap().status, 403, "{path}");
        }
        assert_eq!(team.post(path, lease).await.unwrap().status, 200, "{path}");
    }
    let quota = json!({"scope_prefix": "a/", "records": 9});
    assert_eq!(team.post("/v1/quotas", quota).await.unwrap().status, 403);
    let policy = json!({"scope": "a/pay", "steal": "auto"});
    assert_eq!(team.post("/v1/policies", policy).await.unwrap().status, 403);
    assert_eq!(team.get("/v1/cluster").await.unwrap().status, 403);

    let roles: Vec<_> = cluster.audit.events().into_iter().filter_map(|it| it.role).collect();
    assert_eq!(roles[..3], ["team:a/*", "team:b/*", "reader:a/*"]);
}

#[tokio::test]
async fn a_team_sees_the_quotas_that_apply_to_its_scopes() {
    let cluster = secured(1).await;
    let (_, team) = create(&cluster, json!({"role": "reader:a/*"})).await;
    let (_, operator) = create(&cluster, json!({"grants": {"cluster": ["operate"]}})).await;
    let scopes = [("scope", "a"), ("scope", "a/pay"), ("scope_prefix", ""), ("scope_prefix", "b/")];
    for (records, (field, scope)) in (1..).zip(scopes) {
        let quota = json!({field: scope, "records": records});
        assert_eq!(cluster.http(1).post("/v1/quotas", quota).await.unwrap().status, 200);
    }
    for (credential, expected) in [(team, json!([2, 3])), (operator, json!([1, 2, 3, 4]))] {
        let http = cluster.http(1).with(access(&cluster, Some(&credential)));
        let listed = http.get("/v1/quotas").await.unwrap().json();
        let limits = listed["quotas"].as_array().unwrap().iter().map(|it| it["records"].clone());
        assert_eq!(limits.collect::<Value>(), expected);
    }
}

#[tokio::test]
async fn a_service_is_listed_in_pages_of_any_size_without_its_neighbours() {
    let cluster = secured(1).await;
    cluster.leader().await;
    let of = |service, who| principal_scope(service, who).unwrap();
    // No simple name sorts just before the scope `a;`, because a scope cannot contain a colon.
    let own = ["shop".to_owned(), of("shop", "alice"), of("shop", "bob"), "a;".to_owned()];
    let others = ["a", "a0", "shoo", "shoq", "shops", "shop.eu"].map(str::to_owned);
    let long = [of("shoo", "alice"), of("shoq", "alice"), format!("shop.{}", "5x".repeat(32))];
    for scope in own.iter().chain(&others).chain(&long) {
        stuck(&cluster, scope, "1").await;
        stuck(&cluster, scope, "2").await;
    }
    let list = async |query: String| {
        let (mut scopes, mut token) = (Vec::new(), String::new());
        loop {
            let path = format!("/v1/records?{query}&page_token={token}");
            let page = cluster.http(1).get(&path).await.unwrap().json();
            scopes.extend(page["records"].as_array().unwrap().iter().map(|it| it["scope"].clone()));
            let Some(next) = page["next_page_token"].as_str() else { return scopes };
            token = next.to_owned();
        }
    };
    let twice = |scopes: &[String]| -> Vec<_> {
        scopes.iter().flat_map(|it| [json!(it), json!(it)]).collect()
    };
    for size in 1..=7 {
        assert_eq!(list(format!("service=shop&page_size={size}")).await, twice(&own[..3]));
        assert_eq!(list(format!("service=a;&page_size={size}")).await, twice(&own[3..]));
    }
    assert_eq!(list("service=shop&principal=bob".to_owned()).await, twice(&own[2..3]));
    assert_eq!(list(format!("service={}", own[1])).await, twice(&own[1..2]));
    for wrong in ["principal=bob", "service=a:b", "service=a&service=b"] {
        let answer = cluster.http(1).get(&format!("/v1/records?{wrong}")).await.unwrap();
        assert_eq!(answer.status, 400, "{wrong}");
    }
}

#[tokio::test]
async fn a_listing_says_what_it_leaves_out() {
    let cluster = secured(1).await;
    cluster.leader().await;
    stuck(&cluster, &principal_scope("shop", "alice").unwrap(), "k").await;
    let (exact, none) = (json!([{"scope": "shop"}]), Value::Null);
    let scope = "/v1/scopes/shop/keys";
    for (role, path, field, expected) in [
        ("worker:shop", "/v1/records", "limited_to", json!([])),
        ("team:shop*", "/v1/records", "limited_to", json!([{"scope_prefix": "shop"}])),
        ("operator", "/v1/records", "limited_to", none.clone()),
        ("team:shop*", "/v1/records?service=shop", "limited_to", none.clone()),
        ("team:shop,mail", "/v1/records?service=shop", "limited_to", exact.clone()),
        ("team:mail", "/v1/records?service=shop", "code", json!("permission_denied")),
        ("team:shop", "/v1/find?scope_prefix=shop&key=k", "limited_to", exact),
        ("team:shop*", scope, "has_principal_scopes", json!(true)),
        ("team:shop", scope, "has_principal_scopes", none.clone()),
        ("operator", "/v1/scopes/shoo/keys", "has_principal_scopes", none),
    ] {
        let (_, credential) = create(&cluster, json!({"role": role})).await;
        let http = cluster.http(1).with(access(&cluster, Some(&credential)));
        let answer = http.get(path).await.unwrap();
        assert_eq!(answer.status == 200, field != "code", "{role} {path}");
        assert_eq!(answer.json()[field], expected, "{role} {path}");
    }
}
