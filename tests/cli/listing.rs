//! Listings by scope prefix.

use serde_json::{Value, json};
use tenure_jepsen::cluster::Cluster;
use tenure_jepsen::http;
use tenure_jepsen::process::output;

fn scopes_of(page: &Value) -> Vec<String> {
    let records = page["records"].as_array().unwrap().iter();
    records.map(|record| record["scope"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_prefix_finds_scopes_of_every_length_and_skips_the_others() {
    let cluster = Cluster::of(1);
    let node = cluster.node(1);
    let long = format!("pay/{}", "é".repeat(100));
    let wanted = ["pay/", "pay/ ", "pay/a", "pay/é", "pay/payouts", &long];
    let near = ["pay", "pay.", "pay0", "pay.é", "payroll"];
    let crowded = ["a", "mails", "shops"];
    for (scopes, keys) in [(&wanted[..], 1), (&near, 1), (&crowded, 50)] {
        for (scope, key) in scopes.iter().flat_map(|scope| (0..keys).map(move |key| (scope, key))) {
            let body = json!({ "scope": scope, "key": key.to_string() });
            assert_eq!(http::post(&node.http, "/v1/acquire", &body).status, 200);
        }
    }
    let (mut found, mut token, mut pages) = (Vec::new(), Some(String::new()), 0);
    while let Some(after) = token {
        let path = format!("/v1/records?scope_prefix=pay/&page_size=1&page_token={after}");
        let page = http::get(&node.http, &path).unwrap().body();
        found.extend(scopes_of(&page));
        token = page["next_page_token"].as_str().map(str::to_owned);
        pages += 1;
    }
    assert_eq!(found, wanted);
    assert!(pages < 20, "{pages} pages");

    let list = |scopes: &str| output(&["-o", "json", "list", scopes, "--endpoints", &node.rpc]);
    for flag in ["--scope-prefix=pay/", "--scope-prefix=pay/*"] {
        assert_eq!(scopes_of(&serde_json::from_slice(&list(flag).stdout).unwrap()), wanted);
    }
    let hint = String::from_utf8(list("pay/*").stderr).unwrap();
    assert!(hint.contains("use --scope-prefix=pay/\n"), "{hint}");
}
