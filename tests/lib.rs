//! What the tests of whole clusters use: the harness of the crate `tenure-testing`, and a few helpers.

pub use tenure_testing::harness::*;

/// Starts a cluster that keeps its first leader until the test removes it or changes a link.
pub async fn steady(options: Options) -> Cluster {
    let mut cluster = Cluster::start_with(options).await;
    cluster.keep_leader().await;
    cluster
}
