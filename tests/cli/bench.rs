//! The options of `tenure bench`. Nothing here measures a time.

use tenure_jepsen::cluster::Cluster;
use tenure_jepsen::process::output;

#[test]
fn a_fill_stores_results_of_every_size_up_to_its_stated_limit() {
    let cluster = Cluster::of(1);
    let fill = |bytes: &str, records: &str| {
        let load = ["bench", "--workload=steady", "--seconds=0", "--payload", bytes];
        let cluster = ["--fill", records, "--endpoints", &cluster.node(1).rpc];
        let ended = output(&[&load[..], &cluster].concat());
        (ended.status.success(), String::from_utf8(ended.stderr).unwrap())
    };
    // Without their types, 16 results of 64 KiB would fill a batch exactly.
    for (bytes, records) in [("65536", "16"), ("1048560", "17")] {
        let (is_stored, stderr) = fill(bytes, records);
        assert!(is_stored, "{bytes}: {stderr}");
    }
    let (is_stored, stderr) = fill("1048561", "18");
    assert!(!is_stored && stderr.contains("a --payload of at most 1048560"), "{stderr}");
}
