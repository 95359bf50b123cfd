//! The name of a build.

use serde_json::Value;
use tenure_jepsen::cluster::Cluster;
use tenure_jepsen::http;
use tenure_jepsen::process::tenure;

#[test]
fn the_command_the_status_and_the_metrics_name_the_release_and_the_commit() {
    let printed = |words| String::from_utf8(tenure(words).output().unwrap().stdout).unwrap();
    let said: Value = serde_json::from_str(&printed(&["version", "-o", "json"])).unwrap();
    let release = said["version"].as_str().unwrap();
    assert_eq!(release, env!("CARGO_PKG_VERSION"));
    let commit = said["commit"].as_str().map(|commit| format!("+{commit}"));
    let build = format!("{release}{}", commit.unwrap_or_default());
    assert_eq!(printed(&["version"]), format!("tenure {build}\n"));

    let cluster = Cluster::of(1);
    for (path, label) in [("/v1/cluster", "\"build\":"), ("/metrics", "build_info{version=")] {
        let body = http::get(&cluster.node(1).http, path).unwrap().body;
        let body = String::from_utf8_lossy(&body);
        assert!(body.contains(&format!("{label}\"{build}\"")), "{body}");
    }
}
