use parking_lot::Mutex;
use tenure_transport::{Resolving, Socket};
use tokio::io::{AsyncReadExt as _, empty, repeat, sink};

use super::*;

const LIMIT: Duration = Duration::from_secs(1);

/// One name, and hosts that each respond with their node's id.
#[derive(Debug, Default)]
struct World {
    /// None if lookups fail.
    host: Option<u8>,
    lookup_ms: u64,
    /// The id at each host. 0 closes the connection, and other hosts are silent.
    nodes: Vec<(u8, u8)>,
    lookups: u32,
    dialled: Vec<u8>,
}

#[derive(Debug, Clone, Default)]
struct Net(Arc<Mutex<World>>);

impl Dialler for Net {
    fn dial<'a>(&'a self, address: &'a str) -> Dialling<'a> {
        let [.., host] = address.parse::<std::net::SocketAddrV4>().unwrap().ip().octets();
        let mut world = self.0.lock();
        world.dialled.push(host);
        match world.nodes.iter().find(|(at, _)| *at == host) {
            None => std::future::pending().boxed(),
            Some((_, 0)) => async { Ok(Socket::new(empty(), sink())) }.boxed(),
            Some(&(_, id)) => async move { Ok(Socket::new(repeat(id), sink())) }.boxed(),
        }
    }

    fn resolve_host(&self, _: &str) -> Option<Resolving> {
        let world = Arc::clone(&self.0);
        world.lock().lookups += 1;
        Some(Box::pin(async move {
            let delay = Duration::from_millis(world.lock().lookup_ms);
            until(Instant::now() + delay).await;
            let host = world.lock().host.ok_or_else(|| io::Error::other("SERVFAIL"))?;
            Ok(vec![([10, 0, 0, host], 7700).into()])
        }))
    }
}

/// Node 1 has been dialled at host 1. Then the world changes.
async fn after_a_dial(changed: World) -> (MemberNet, Net) {
    let net = Net::default();
    *net.0.lock() = World { host: Some(1), nodes: vec![(1, 1)], ..World::default() };
    let members = MemberNet::new(Arc::new(net.clone()), Security::Open);
    assert_eq!(dial(&members).await, Ok(0));
    *net.0.lock() = changed;
    (members, net)
}

/// Dials node 1. Returns the milliseconds that it took.
async fn dial(members: &MemberNet) -> Result<u128, io::ErrorKind> {
    let began = Instant::now();
    let dialled = members.dial("one:7700", LIMIT, |net| async move {
        let id = net.dial("one:7700").await?.read_u8().await?;
        check_called(1, id.into()).map_err(wrong_peer)
    });
    dialled.await.map(|()| began.elapsed().as_millis()).map_err(|error| error.kind())
}

#[tokio::test(start_paused = true)]
async fn a_slow_lookup_gets_one_head_start_and_a_failed_one_none() {
    let slow = World { host: Some(1), lookup_ms: 5000, nodes: vec![(1, 1)], ..World::default() };
    let (members, net) = after_a_dial(slow).await;
    assert_eq!([dial(&members).await, dial(&members).await], [Ok(50), Ok(0)]);
    assert_eq!(net.0.lock().lookups, 1);
    let (members, _) = after_a_dial(World { nodes: vec![(1, 1)], ..World::default() }).await;
    assert_eq!(dial(&members).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_name_that_moves_is_found_with_its_lookup_whatever_is_at_the_old_address() {
    for (lookup_ms, old) in [(10, None), (300, None), (300, Some((1, 0))), (300, Some((1, 2)))] {
        let nodes = Vec::from_iter(old.into_iter().chain([(2, 1)]));
        let moved = World { host: Some(2), lookup_ms, nodes, ..World::default() };
        let (members, net) = after_a_dial(moved).await;
        assert_eq!(dial(&members).await, Ok(lookup_ms.into()), "{old:?}");
        assert_eq!(net.0.lock().dialled.contains(&1), lookup_ms > 50);
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_that_returns_is_found_while_its_old_address_is_silent() {
    let (members, net) = after_a_dial(World { nodes: vec![(2, 1)], ..World::default() }).await;
    let returns = async {
        sleep(Duration::from_millis(300)).await;
        net.0.lock().host = Some(2);
    };
    assert_eq!(tokio::join!(dial(&members), returns).0, Ok(400));
}

#[tokio::test(start_paused = true)]
async fn the_address_of_another_node_is_forgotten_and_a_lookup_outlives_its_dials() {
    let nodes = vec![(1, 2), (2, 1)];
    let swapped = World { host: Some(2), lookup_ms: 2500, nodes, ..World::default() };
    let (members, net) = after_a_dial(swapped).await;
    let dials = [dial(&members).await, dial(&members).await, dial(&members).await];
    assert_eq!(dials, [Err(WRONG_PEER), Err(io::ErrorKind::NotFound), Ok(500)]);
    let world = net.0.lock();
    assert_eq!((world.lookups, &world.dialled[..]), (1, &[1, 2][..]));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_restarts_is_found_again_without_dns() {
    let (members, net) = after_a_dial(World { nodes: vec![(1, 0)], ..World::default() }).await;
    assert_eq!(dial(&members).await, Err(io::ErrorKind::UnexpectedEof));
    net.0.lock().nodes.clear();
    assert_eq!(dial(&members).await, Err(io::ErrorKind::TimedOut));
    net.0.lock().nodes.push((1, 1));
    assert_eq!(dial(&members).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_wrong_lookup_before_an_outage_does_not_replace_the_members_address() {
    for at_wrong_address in [None, Some((2, 0)), Some((2, 2))] {
        let nodes = Vec::from_iter(at_wrong_address.into_iter().chain([(1, 1)]));
        let (members, net) = after_a_dial(World { host: Some(2), nodes, ..World::default() }).await;
        assert!(dial(&members).await.is_err());
        net.0.lock().host = None;
        assert_eq!(dial(&members).await, Ok(0), "{at_wrong_address:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_moves_just_before_an_outage_is_found_at_its_new_address() {
    let (members, net) = after_a_dial(World { host: Some(2), ..World::default() }).await;
    assert!(dial(&members).await.is_err());
    *net.0.lock() = World { nodes: vec![(2, 1)], ..World::default() };
    assert_eq!([dial(&members).await, dial(&members).await], [Ok(150), Ok(0)]);
    assert_eq!(net.0.lock().dialled, [1, 2, 2]);
}
