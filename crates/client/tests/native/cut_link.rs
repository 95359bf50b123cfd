//! A client in ap, whose region cannot reach the leader in us. The node in eu still forwards.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::extension::Detail;
use tenure_api::frame::{Ask, Decided, Reply, ServerFrame};
use tenure_api::handshake::Welcome;
use tenure_api::{Cause, NodeAddress, Refusal};
use tenure_client::{Client, Dialler, ManualBootTime, new_acquire};
use tenure_state_machine::{Answer, Command, Complete, Completion, Name, Release, Token};
use tenure_transport::{Dialling, Memory};
use tokio::time::{Instant, sleep};

use crate::lease::SECOND;
use crate::node::{AT, CLUSTER, PlayedNode, Seen, acquired, welcome};

const ROUND_TRIP: Duration = Duration::from_millis(150);
const ORDERS: [[&str; 3]; 4] =
    [["ap", "us", "eu"], ["ap", "eu", "us"], ["us", "ap", "eu"], ["us", "eu", "ap"]];

#[derive(Debug, Default)]
struct World {
    net: Memory,
    is_cut: AtomicBool,
    /// The region of each command that was sent.
    commands: Mutex<Vec<&'static str>>,
}

impl Dialler for World {
    fn dial<'a>(&'a self, address: &'a str) -> Dialling<'a> {
        Box::pin(async move {
            match address {
                "ap" => {}
                "us" if self.is_cut() => pending().await,
                _ => sleep(3 * ROUND_TRIP).await,
            }
            self.net.dial(address).await
        })
    }
}

impl World {
    fn start(endpoints: [&str; 3]) -> (Arc<Self>, Client) {
        let world = Arc::<Self>::default();
        for (id, name) in (1..).zip(["us", "eu", "ap"]) {
            let mut accepted = welcome(CLUSTER, id);
            let Welcome::Accepted { region, .. } = &mut accepted else { unreachable!() };
            *region = Some(name.parse().unwrap());
            let node = PlayedNode::listening(world.net.listen(name), name.to_owned(), accepted);
            tokio::spawn(Arc::clone(&world).serve(name, node));
        }
        let builder = Client::builder().endpoints(endpoints).dialler(world.clone()).region("ap");
        (world, builder.clock(Arc::new(ManualBootTime::default())).build().unwrap())
    }

    fn is_cut(&self) -> bool {
        self.is_cut.load(Ordering::Relaxed)
    }

    fn sends_to(&self, region: &str) -> usize {
        self.commands.lock().iter().filter(|it| **it == region).count()
    }

    async fn serve(self: Arc<Self>, region: &'static str, mut node: PlayedNode) {
        loop {
            let (Seen::Request(request, line) | Seen::Question(request, line)) = node.next().await
            else {
                continue;
            };
            let is_cut_off = region == "ap" && self.is_cut();
            let decided = |answer| Ok(Reply::Answer(Decided { answer, at: AT }));
            let (delay, reply) = match &request.ask {
                Ask::Command { command, .. } => {
                    self.commands.lock().push(region);
                    match (command, is_cut_off) {
                        (Command::Complete(_), true) => (3 * SECOND, Err(Refusal::OutcomeUnknown)),
                        (_, true) => (Duration::ZERO, Err(Refusal::NoLeader)),
                        (Command::Complete(Complete { token, .. }), false) => {
                            let done = Completion { token: *token, completed_ms: 1, expires_ms: 2 };
                            (ROUND_TRIP, decided(Answer::Completed(done)))
                        }
                        (Command::Acquire(_), false) => (ROUND_TRIP, decided(acquired(1))),
                        (_, false) => (ROUND_TRIP, decided(Answer::Released)),
                    }
                }
                _ => {
                    let empty = Refusal::InvalidArgument { field: None, reason: String::new() };
                    (if region == "ap" { Duration::ZERO } else { ROUND_TRIP }, Err(empty))
                }
            };
            if region == "us" && self.is_cut() {
                continue;
            }
            let leader = NodeAddress { id: 1, http: String::new(), rpc: "us".to_owned() };
            let leader = (region != "us" && !is_cut_off).then_some(leader);
            tokio::spawn(async move {
                sleep(delay).await;
                let is_timeout = reply == Err(Refusal::OutcomeUnknown);
                let details = is_timeout.then(|| vec![Detail::Cause(Cause::Unreachable)]);
                line.send_detailed(&ServerFrame { id: request.id, leader, reply }, details);
            });
        }
    }
}

async fn release(client: &Client) {
    let (name, token) = (Name::new("s", "k").unwrap(), Token::new(1).unwrap());
    client.release(Release { name, token, not_after_ms: None }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_complete_waits_for_a_node_that_is_cut_off_only_once() {
    for endpoints in ORDERS {
        let (world, client) = World::start(endpoints);
        release(&client).await;
        // By now, the client also has a connection to the leader.
        sleep(SECOND).await;
        world.is_cut.store(true, Ordering::Relaxed);
        world.commands.lock().clear();
        let (name, token) = (Name::new("s", "k").unwrap(), Token::new(1).unwrap());
        let complete = Complete { name, token, ttl_ms: None, payload: None, not_after_ms: None };
        let began = Instant::now();
        client.complete(complete).await.unwrap();
        assert_eq!(world.sends_to("ap"), 1, "{endpoints:?}: {:?}", world.commands);
        assert!(began.elapsed() < 11 * SECOND / 2, "{endpoints:?}: {:?}", began.elapsed());
    }
}

/// A low-level acquire causes no probes, so no connection to eu is open.
#[tokio::test(start_paused = true)]
async fn a_leader_that_has_just_timed_out_is_not_dialled_first() {
    for endpoints in ORDERS {
        let (world, client) = World::start(endpoints);
        release(&client).await;
        sleep(SECOND).await;
        world.is_cut.store(true, Ordering::Relaxed);
        let (acquire, began) = (new_acquire(Name::new("s", "k").unwrap()), Instant::now());
        client.acquire(acquire, Duration::ZERO).await.unwrap();
        assert!(began.elapsed() < 5 * SECOND, "{endpoints:?}: {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_client_does_not_wait_for_its_dial_to_the_leader() {
    for endpoints in ORDERS {
        let (world, client) = World::start(endpoints);
        world.is_cut.store(true, Ordering::Relaxed);
        let began = Instant::now();
        release(&client).await;
        assert_eq!(*world.commands.lock(), ["ap", "eu"], "{endpoints:?}");
        assert!(began.elapsed() < SECOND, "{endpoints:?}: {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reaches_no_other_node_keeps_trying_its_own() {
    let (world, client) = World::start(["ap", "us", "nowhere"]);
    world.is_cut.store(true, Ordering::Relaxed);
    let retried = async {
        while world.sends_to("ap") < 2 {
            sleep(SECOND / 10).await;
        }
    };
    tokio::select! {
        () = release(&client) => panic!("no node can serve it"),
        () = retried => {}
    }
}
