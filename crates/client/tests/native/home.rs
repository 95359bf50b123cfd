//! How long a client with a region stays away from its home node. These bounds need a paused clock,
//! which the shared scenarios in `home.yaml` lack.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tenure_api::frame::{Ask, Decided, Reply, ServerFrame};
use tenure_api::handshake::Welcome;
use tenure_api::{NodeAddress, Refusal};
use tenure_client::{Client, Leased, ManualBootTime};
use tenure_state_machine::{Answer, Command, Name, Release};
use tenure_transport::Memory;
use tokio::time::{Instant, sleep};

use crate::lease::{SECOND, soon, token};
use crate::node::{AT, CLUSTER, Line, PlayedNode, Seen, acquired, welcome};

const ABROAD: u64 = 1;
const HOME: u64 = 2;
const OLD: Option<u64> = Some(8);
const NEW: Option<u64> = Some(9);
const TABLE: &str = include_str!("../../../api/tests/home.json");

/// What a command at home gets.
#[derive(Debug, Default)]
struct Failure {
    /// Without a refusal, the command hangs, and both nodes name `leader`.
    refusal: Option<Refusal>,
    /// The leader that home names from then on.
    leader: Option<u64>,
    takes: Duration,
}

#[derive(Debug)]
struct State {
    /// The leader that each node names, by its ID.
    leaders: [Option<u64>; 3],
    failures: VecDeque<Failure>,
    /// Whether commands hang abroad. Home names a new leader from the first of them on.
    is_abroad_lost: bool,
    /// The node of each command that has arrived.
    commands: Vec<u64>,
    /// The connection of the last command.
    line: Option<Line>,
}

struct World {
    state: Arc<Mutex<State>>,
    client: Client,
    clock: ManualBootTime,
}

impl World {
    async fn at_home() -> Self {
        let world = Self::with_new_client();
        assert_eq!(world.release().await, [HOME]);
        world
    }

    fn with_new_client() -> Self {
        let state = State {
            leaders: [OLD; 3],
            failures: VecDeque::new(),
            is_abroad_lost: false,
            commands: Vec::new(),
            line: None,
        };
        let (net, state) = (Memory::default(), Arc::new(Mutex::new(state)));
        for (id, name) in [(ABROAD, "us"), (HOME, "eu")] {
            let mut accepted = welcome(CLUSTER, id);
            let Welcome::Accepted { region, .. } = &mut accepted else { unreachable!() };
            *region = Some(name.parse().unwrap());
            let node = PlayedNode::listening(net.listen(name), name.to_owned(), accepted);
            tokio::spawn(serve(Arc::clone(&state), id, node));
        }
        let builder = Client::builder().endpoints(["us", "eu"]).dialler(Arc::new(net)).region("eu");
        let clock = ManualBootTime::default();
        Self { state, client: builder.clock(Arc::new(clock.clone())).build().unwrap(), clock }
    }

    fn fail(&self, refusal: Option<Refusal>, leader: Option<u64>) {
        self.state.lock().failures.push_back(Failure { refusal, leader, ..Failure::default() });
    }

    /// Where the sends of a release went.
    async fn release(&self) -> Vec<u64> {
        let (name, token) = (Name::new("s", "k").unwrap(), token(1));
        self.client.release(Release { name, token, not_after_ms: None }).await.unwrap();
        std::mem::take(&mut self.state.lock().commands)
    }

    /// Where the sends of a heartbeat went, which gets these failures.
    async fn heartbeat(&self, failures: VecDeque<Failure>) -> Vec<u64> {
        let leased = self.client.lease("s", "k").acquire().await.unwrap();
        let Leased::Held(lease) = leased else { panic!("it is held") };
        self.state.lock().commands.clear();
        self.state.lock().failures = failures;
        self.clock.advance(SECOND * 10);
        let is_extended = async {
            while lease.left() < SECOND * 20 {
                self.clock.advance(SECOND / 100);
                sleep(SECOND / 100).await;
            }
        };
        soon(is_extended).await;
        // The lease would otherwise be released.
        std::mem::forget(lease);
        std::mem::take(&mut self.state.lock().commands)
    }

    /// The whole seconds until a release goes home again.
    async fn seconds_abroad(&self) -> u64 {
        let began = Instant::now();
        while self.release().await == [ABROAD] {
            sleep(SECOND / 10).await;
        }
        began.elapsed().as_secs()
    }
}

async fn serve(state: Arc<Mutex<State>>, id: u64, mut node: PlayedNode) {
    let place = usize::try_from(id).unwrap();
    loop {
        let (Seen::Request(request, line) | Seen::Question(request, line)) = node.next().await
        else {
            continue;
        };
        let mut state = state.lock();
        let decided = |answer| Decided { answer, at: AT };
        let mut reply = match &request.ask {
            Ask::Batch(none) if none.is_empty() => {
                Err(Refusal::InvalidArgument { field: None, reason: "empty".to_owned() })
            }
            Ask::Batch(_) => {
                let extended = Answer::Extended { token: token(1), lease_until_ms: u64::MAX / 2 };
                Ok(Reply::Batch(vec![Ok(decided(extended))]))
            }
            Ask::Command { command: Command::Acquire(_), .. } => {
                Ok(Reply::Answer(decided(acquired(1))))
            }
            _ => Ok(Reply::Answer(decided(Answer::Released))),
        };
        let mut takes = Duration::ZERO;
        if reply.is_ok() {
            state.commands.push(id);
            state.line = Some(line.clone());
            if id == ABROAD && state.is_abroad_lost {
                state.leaders[2] = NEW;
                continue;
            }
            if let Some(failure) = state.failures.pop_front_if(|_| id == HOME) {
                let Some(refusal) = failure.refusal else {
                    state.leaders = [failure.leader; 3];
                    continue;
                };
                (reply, state.leaders[place], takes) =
                    (Err(refusal), failure.leader, failure.takes);
            }
        }
        let named = |id| NodeAddress { id, http: String::new(), rpc: String::new() };
        let frame = ServerFrame { id: request.id, leader: state.leaders[place].map(named), reply };
        tokio::spawn(async move {
            sleep(takes).await;
            line.send(&frame);
        });
    }
}

fn cases(name: &str) -> Vec<Value> {
    let table: Value = serde_json::from_str(TABLE).unwrap();
    table[name].as_array().unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn home_is_avoided_as_in_the_shared_table() {
    let time = |ms: &Value| Duration::from_millis(ms.as_u64().unwrap());
    for case in cases("avoidances") {
        let world = World::at_home().await;
        for rest in case["rests_ms"].as_array().unwrap() {
            sleep(time(&case["works_ms"])).await;
            let (refusal, takes) = (Some(Refusal::NoLeader), time(&case["cost_ms"]));
            let failure = Failure { refusal, leader: OLD, takes };
            world.state.lock().failures.push_back(failure);
            assert_eq!(world.release().await, [HOME, ABROAD]);
            assert_eq!(world.seconds_abroad().await, time(rest).as_secs(), "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_call_is_retried_and_avoids_home_like_a_later_call() {
    let world = World::with_new_client();
    world.fail(Some(Refusal::OutcomeUnknown), None);
    assert_eq!(world.release().await, [HOME, HOME]);

    let world = World::with_new_client();
    world.fail(Some(Refusal::NoLeader), OLD);
    assert_eq!(world.release().await, [HOME, ABROAD]);
    assert_eq!(world.release().await, [ABROAD]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_times_out_with_the_same_leader_is_left() {
    let world = World::at_home().await;
    world.state.lock().leaders[1] = NEW;
    world.fail(Some(Refusal::OutcomeUnknown), OLD);
    assert_eq!(world.release().await, [HOME, ABROAD]);
    assert_eq!(world.release().await, [ABROAD]);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_hangs_after_a_leader_change_is_resent_but_home_stays_home() {
    let (world, began) = (World::at_home().await, Instant::now());
    world.fail(None, NEW);
    assert_eq!(world.release().await.len(), 2);
    assert!((SECOND * 5 / 4..SECOND * 2).contains(&began.elapsed()), "{:?}", began.elapsed());
    assert_eq!(world.release().await, [HOME]);
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_that_hangs_abroad_returns_as_soon_as_home_has_a_new_leader() {
    let (world, began) = (World::at_home().await, Instant::now());
    world.state.lock().is_abroad_lost = true;
    let hangs = Failure { leader: OLD, ..Failure::default() };
    assert_eq!(world.heartbeat([hangs].into()).await, [HOME, ABROAD, HOME]);
    // Home alone has used up a send timeout of 4 seconds.
    assert!(began.elapsed() < SECOND * 5, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_is_used_again_once_it_names_a_leader() {
    let world = World::at_home().await;
    world.fail(Some(Refusal::NoLeader), None);
    assert_eq!(world.release().await, [HOME, ABROAD]);
    for _ in 0..600 {
        assert_eq!(world.release().await, [ABROAD]);
        sleep(SECOND / 10).await;
    }
    world.state.lock().leaders[2] = OLD;
    assert!(world.seconds_abroad().await <= 10);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_ends_soon_after_the_search_costs_a_second_abroad() {
    let world = World::at_home().await;
    world.state.lock().line.take().unwrap().hang_up();
    sleep(SECOND / 10).await;
    assert_eq!(world.seconds_abroad().await, 1);
}
