//! Tests of the blocking client, in threads without a runtime.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use tenure_api::frame::Consistency;
use tenure_client::{Done, LeaseError, Leased, OnError, OnceError, blocking};
use tenure_tests::{Cluster, LIMIT, name};
use tokio::runtime::Runtime;

/// A cluster in its own runtime, and a client for this thread.
fn start() -> (Runtime, Cluster, blocking::Client) {
    let runtime = Runtime::new().unwrap();
    let cluster = runtime.block_on(Cluster::start(3));
    let client = blocking::Client::new(cluster.client()).unwrap();
    (runtime, cluster, client)
}

#[test]
fn threads_run_an_action_once_and_may_block_in_it() {
    let (_runtime, _cluster, client) = start();
    let runs = AtomicUsize::new(0);
    let call = || {
        let once = client.once("test", "k").with(|once| once.wait(LIMIT));
        once.run(|lease| {
            runs.fetch_add(1, Ordering::SeqCst);
            // An action may use the client itself.
            let (view, _) = client.get(&name("k"), Consistency::Linearizable).unwrap();
            assert_eq!(view.unwrap().token, lease.token());
            Ok::<_, &str>(lease.token().get())
        })
    };
    let done: Vec<Done<u64>> = thread::scope(|scope| {
        let calls: Vec<_> = (0..8).map(|_| scope.spawn(call)).collect();
        calls.into_iter().map(|call| call.join().unwrap().unwrap()).collect()
    });
    assert_eq!(done.iter().filter(|done| done.is_ran()).count(), 1, "{done:?}");
    assert!(done.iter().all(|other| other.into_inner() == done[0].into_inner()), "{done:?}");
    assert_eq!(runs.load(Ordering::SeqCst), 1);
}

#[test]
fn an_error_or_a_panic_of_a_blocking_action_releases_or_keeps_its_record() {
    let (_runtime, _cluster, client) = start();
    let failed = client.once("test", "k").run(|_| Err::<(), _>("no paper"));
    assert!(matches!(failed, Err(OnceError::Action("no paper"))));
    let panics = || client.once("test", "k").run(|_| -> Result<(), &str> { panic!("on fire") });
    assert!(catch_unwind(AssertUnwindSafe(panics)).is_err());

    let unsure = client.once("test", "k").with(|once| once.on_error(OnError::Keep));
    assert!(unsure.run(|_| Err::<(), _>("timeout")).is_err());
    let next = client.once("test", "k").run(|_| Ok::<_, &str>(()));
    assert!(matches!(next, Err(OnceError::Lease(LeaseError::InProgress { .. }))), "{next:?}");
}

#[test]
fn a_blocking_guard_completes_or_releases() {
    let (_runtime, _cluster, client) = start();
    let acquire = || {
        let request = client.lease("test", "k").with(|request| request.wait(LIMIT));
        match request.acquire().unwrap() {
            Leased::Held(lease) => lease,
            Leased::Replay(replay) => panic!("{replay:?}"),
        }
    };
    acquire().release().unwrap();
    drop(acquire());
    let lease = acquire();
    lease.complete(None).unwrap();
    let token = lease.handle().token();
    let again = client.lease("test", "k").acquire().unwrap();
    assert!(matches!(again, Leased::Replay(replay) if replay.token == token));
}
