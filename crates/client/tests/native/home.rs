//! When a client with a region stays at its home node, leaves it, and returns.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_api::frame::{Ask, Decided, Reply, ServerFrame};
use tenure_api::handshake::Welcome;
use tenure_api::{NodeAddress, Refusal};
use tenure_client::{Client, ManualBootTime};
use tenure_state_machine::{Answer, Name, Release, Token};
use tenure_transport::Memory;
use tokio::time::{Instant, sleep};

use crate::lease::SECOND;
use crate::node::{AT, CLUSTER, Line, PlayedNode, Seen, welcome};

const ABROAD: u64 = 1;
const HOME: u64 = 2;
const OLD: Option<u64> = Some(8);
const NEW: Option<u64> = Some(9);

#[derive(Debug)]
struct State {
    /// The leader that each node names, by its ID.
    leaders: [Option<u64>; 3],
    /// What the next commands at home get, and the leader that home names from then on. Without a
    /// refusal, the command hangs, and both nodes name that leader.
    failures: VecDeque<(Option<Refusal>, Option<u64>)>,
    /// The node of each command that has arrived.
    commands: Vec<u64>,
    /// The connection of the last command.
    line: Option<Line>,
}

struct World {
    state: Arc<Mutex<State>>,
    client: Client,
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
        let client = builder.clock(Arc::new(ManualBootTime::default())).build().unwrap();
        Self { state, client }
    }

    fn fail(&self, refusal: Option<Refusal>, leader: Option<u64>) {
        self.state.lock().failures.push_back((refusal, leader));
    }

    /// Where the sends of a release went.
    async fn release(&self) -> Vec<u64> {
        let (name, token) = (Name::new("s", "k").unwrap(), Token::new(1).unwrap());
        self.client.release(Release { name, token, not_after_ms: None }).await.unwrap();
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
        let mut reply = Ok(Reply::Answer(Decided { answer: Answer::Released, at: AT }));
        if request.ask == Ask::Batch(Vec::new()) {
            reply = Err(Refusal::InvalidArgument { field: None, reason: "empty".to_owned() });
        } else {
            state.commands.push(id);
            state.line = Some(line.clone());
            match (id == HOME).then(|| state.failures.pop_front()).flatten() {
                Some((Some(refusal), leader)) => {
                    (reply, state.leaders[place]) = (Err(refusal), leader)
                }
                Some((None, leader)) => {
                    state.leaders = [leader; 3];
                    continue;
                }
                None => {}
            }
        }
        let named = |id| NodeAddress { id, http: String::new(), rpc: String::new() };
        line.send(&ServerFrame { id: request.id, leader: state.leaders[place].map(named), reply });
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_after_a_leader_change_is_retried_at_home_once() {
    for leader in [NEW, None] {
        let world = World::at_home().await;
        world.fail(Some(Refusal::OutcomeUnknown), leader);
        assert_eq!(world.release().await, [HOME, HOME]);
        assert_eq!(world.release().await, [HOME]);
    }
    let world = World::at_home().await;
    [NEW, Some(10)].into_iter().for_each(|it| world.fail(Some(Refusal::OutcomeUnknown), it));
    assert_eq!(world.release().await, [HOME, HOME, ABROAD]);
}

#[tokio::test(start_paused = true)]
async fn a_new_client_retries_at_home_and_leaves_it_like_any_other() {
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

#[tokio::test(start_paused = true)]
async fn the_avoidance_begins_short_and_doubles_while_the_node_keeps_failing() {
    let world = World::at_home().await;
    for (works, expected) in [(0, 1), (0, 2), (0, 4), (0, 8), (0, 16), (0, 30), (0, 30), (11, 1)] {
        sleep(SECOND * works).await;
        world.fail(Some(Refusal::NoLeader), OLD);
        assert_eq!(world.release().await, [HOME, ABROAD]);
        assert_eq!(world.seconds_abroad().await, expected);
    }
}
