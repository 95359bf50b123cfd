//! The two ways without a receipt to keep an effect from coming twice. Each test kills the holder at
//! the worst moment: after the effect, and before its result is recorded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_client::{Client, Done, LeaseHandle, OnError, OnceError, RealBootTime};
use tenure_tests::{Cluster, LIMIT, Options, steady, within};
use tokio::runtime::Runtime;
use tokio::sync::Notify;

/// Longer than the default lease.
const LEASE: Duration = Duration::from_secs(31);
const ORDER: &str = "order-1";

/// The worst moment. The first caller that reaches it goes no further.
#[derive(Debug, Default)]
struct WorstMoment {
    is_reached: AtomicBool,
    reached: Notify,
}

impl WorstMoment {
    async fn pass(&self) {
        if !self.is_reached.swap(true, Ordering::SeqCst) {
            self.reached.notify_one();
            std::future::pending::<()>().await;
        }
    }
}

/// A client whose heartbeats and releases end with the runtime that uses it, as they end with a
/// process.
fn client_of_a_process(cluster: &Cluster) -> Client {
    let endpoints = cluster.ids().into_iter().map(|id| cluster.address(id).rpc);
    let clock = Arc::new(RealBootTime);
    Client::builder().endpoints(endpoints).timeout(LIMIT).clock(clock).build().unwrap()
}

/// Runs `deliver` in a process that is killed at its worst moment. Its lease then expires.
async fn kill_the_first<D: Future<Output: Send + 'static> + Send + 'static>(
    cluster: &Cluster,
    moment: &WorstMoment,
    deliver: impl FnOnce(Client) -> D,
) {
    let process = Runtime::new().unwrap();
    process.spawn(deliver(client_of_a_process(cluster)));
    within(LIMIT, "the effect", moment.reached.notified()).await;
    tokio::task::spawn_blocking(|| drop(process)).await.unwrap();
    cluster.clocks.advance(LEASE);
}

async fn start() -> Cluster {
    steady(Options::default().with_manual_clocks()).await
}

/// A payment provider. It charges once for each idempotency key.
#[derive(Debug, Default)]
struct Provider {
    charges: Mutex<BTreeMap<String, u64>>,
    moment: WorstMoment,
}

impl Provider {
    async fn charge(&self, idempotency_key: String, token: u64) -> Result<u64, &'static str> {
        // The first token that comes with a key is the receipt.
        let receipt = *self.charges.lock().entry(idempotency_key).or_insert(token);
        self.moment.pass().await;
        Ok(receipt)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_name_of_the_record_is_the_idempotency_key_of_the_provider() {
    let (cluster, provider) = (start().await, Arc::new(Provider::default()));
    let deliver = |client: Client| {
        let provider = Arc::clone(&provider);
        async move {
            // Not the token: it changes with the holder.
            let charge = async |lease: LeaseHandle| {
                provider.charge(format!("charge:{ORDER}"), lease.token().get()).await
            };
            client.once("charge", ORDER).run(charge).await
        }
    };
    kill_the_first(&cluster, &provider.moment, deliver).await;
    let Done::Ran(receipt) = deliver(cluster.client()).await.unwrap() else { panic!("it ran") };
    let charges = provider.charges.lock().clone();
    assert_eq!(charges.into_values().collect::<Vec<_>>(), [receipt], "charged once");
}

/// A mail server that sends whatever it gets. It can be asked what it has sent.
#[derive(Debug, Default)]
struct MailServer {
    sent: Mutex<Vec<String>>,
    moment: WorstMoment,
    /// Whether the next question fails.
    is_down: AtomicBool,
}

impl MailServer {
    async fn send(&self, order: &str) -> Result<String, &'static str> {
        self.sent.lock().push(order.to_owned());
        self.moment.pass().await;
        Ok(order.to_owned())
    }

    fn find(&self, order: &str) -> Result<Option<String>, &'static str> {
        if self.is_down.swap(false, Ordering::SeqCst) {
            return Err("the mail server is down");
        }
        Ok(self.sent.lock().iter().find(|sent| *sent == order).cloned())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_took_over_looks_first() {
    let (cluster, server) = (start().await, Arc::new(MailServer::default()));
    let deliver = |client: Client| {
        let server = Arc::clone(&server);
        async move {
            let mail = async |lease: LeaseHandle| {
                if lease.may_have_run()
                    && let Some(sent) = server.find(ORDER)?
                {
                    return Ok(sent);
                }
                server.send(ORDER).await
            };
            // After a release, the next holder would not know that it has to look.
            client.once("mail", ORDER).on_error(OnError::Keep).run(mail).await
        }
    };
    kill_the_first(&cluster, &server.moment, deliver).await;
    server.is_down.store(true, Ordering::SeqCst);
    let failed = deliver(cluster.client()).await;
    assert!(matches!(failed, Err(OnceError::Action("the mail server is down"))), "{failed:?}");
    cluster.clocks.advance(LEASE);
    assert_eq!(deliver(cluster.client()).await.unwrap(), Done::Ran(ORDER.to_owned()));
    assert_eq!(*server.sent.lock(), [ORDER], "sent once");
}
