//! Tests of one client with very many calls.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use tenure_client::Done;
use tenure_state_machine::limits::BODY_BYTES;
use tenure_tests::Cluster;
use tokio::sync::Barrier;

#[tokio::test(flavor = "multi_thread")]
async fn twenty_thousand_calls_at_once_all_succeed() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let call = |id: u32| {
        tokio::spawn(
            client.once_for("test", id).run(move |_| async move { Ok::<_, Infallible>(id) }),
        )
    };
    for (id, done) in (0..).zip(join_all((0..20_000).map(call)).await) {
        assert_eq!(done.unwrap().unwrap(), Done::Ran(id));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn items_run_side_by_side_and_their_large_results_are_replayed() {
    let cluster = Cluster::start(1).await;
    let (client, together) = (cluster.client(), &Barrier::new(8));
    let result = |id: u8| id.to_string().repeat(BODY_BYTES - 2);
    for is_first in [true, false] {
        let many = client.once_many("test", 0..8, |id| *id).lease(Duration::from_secs(600));
        let outcomes = many.concurrency(8).run(|id, _| async move {
            together.wait().await;
            Ok::<_, Infallible>(result(id))
        });
        for (id, done) in (0..).zip(outcomes.await.items) {
            assert!(
                done.is_ok_and(|done| done.is_ran() == is_first && done.into_inner() == result(id))
            );
        }
    }
}
