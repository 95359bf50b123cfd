//! The network between nodes. A TCP proxy stands before each node's RPC port. It reads the hello
//! frame to learn which end has connected. It can cut, delay or sever connections.
//!
//! A cut link loses no data: bytes wait until the link is healed, as TCP would send them again. New
//! connections over it get no handshake. So the other end looks silent, not closed. Severing closes
//! connections, as a TCP reset does.
//!
//! The proxy cannot read encrypted handshakes. So these connections count as those of clients.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tenure_api::handshake::{self, HANDSHAKE_BYTES, Hello, MAGIC, Role};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use crate::ports::Ports;

/// One end of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// A node, when it talks to others as a peer.
    Node(u64),
    /// A client of a test, or a node that forwards requests of its clients.
    Client,
}

/// The faults of all links. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Links {
    rules: watch::Sender<Rules>,
    /// Where the requests of clients meet faults. None if they pass unread.
    ports: Option<Arc<Ports>>,
}

#[derive(Debug, Default)]
struct Rules {
    /// Directions in which nothing passes.
    cut: BTreeSet<(End, End)>,
    /// The delay of each direction.
    delay: BTreeMap<(End, End), Duration>,
    /// How often the connections between two ends were severed. The first end is the one that
    /// dialled.
    severed: BTreeMap<(End, End), u64>,
}

impl Links {
    /// Links on which the requests of clients can meet faults.
    pub(crate) fn with_faults(ports: Arc<Ports>) -> Self {
        Self { ports: Some(ports), ..Self::default() }
    }

    /// Stops all data from one end to another.
    pub fn cut_one_way(&self, from: End, to: End) {
        self.rules.send_modify(|rules| {
            rules.cut.insert((from, to));
        });
    }

    /// Stops all data between two ends.
    pub fn cut(&self, a: End, b: End) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Removes all cuts and delays.
    pub fn heal(&self) {
        self.rules.send_modify(|rules| {
            rules.cut.clear();
            rules.delay.clear();
        });
    }

    /// Removes the cuts between two ends.
    pub fn heal_between(&self, a: End, b: End) {
        self.rules.send_modify(|rules| {
            rules.cut.remove(&(a, b));
            rules.cut.remove(&(b, a));
        });
    }

    /// Delays all data from one end to another.
    pub fn delay(&self, from: End, to: End, delay: Duration) {
        self.rules.send_modify(|rules| {
            rules.delay.insert((from, to), delay);
        });
    }

    /// Closes all open connections that `from` has dialled to `to`.
    pub fn sever(&self, from: End, to: End) {
        self.rules.send_modify(|rules| *rules.severed.entry((from, to)).or_default() += 1);
    }

    /// Ends at the first change of a link after this call.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> + use<> {
        let mut rules = self.rules.subscribe();
        async move { rules.changed().await.unwrap_or(()) }
    }

    /// Opens the proxy of node `id` on any port.
    pub(crate) async fn proxy(&self, id: u64) -> Proxy {
        self.proxy_on(TcpListener::bind("127.0.0.1:0").await.unwrap(), id)
    }

    /// Opens the proxy of node `id` on an open port.
    pub(crate) fn proxy_on(&self, listener: TcpListener, id: u64) -> Proxy {
        let mut address = listener.local_addr().unwrap();
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        let target = watch::Sender::new(None);
        let behind = target.subscribe();
        let links = self.clone();
        let task = tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let (links, behind) = (links.clone(), behind.clone());
                // Both ends see how the connection ends, so its result is not needed here.
                tokio::spawn(async move { links.carry(socket, id, &behind).await.ok() });
            }
        });
        Proxy { address, target, task: task.abort_handle() }
    }

    async fn carry(
        &self,
        socket: TcpStream,
        id: u64,
        behind: &watch::Receiver<Option<SocketAddr>>,
    ) -> io::Result<()> {
        socket.set_nodelay(true)?;
        let (mut read, write) = socket.into_split();
        let (handshake, role) = read_handshake(&mut read).await?;
        let (from, to) = match role {
            Some(Role::Peer { node_id, .. }) => (End::Node(node_id), End::Node(id)),
            Some(Role::Client) | None => (End::Client, End::Node(id)),
        };
        let Some(target) = *behind.borrow() else { return Ok(()) };
        let there = TcpStream::connect(target).await?;
        there.set_nodelay(true)?;
        if let (Some(Role::Client), Some(ports)) = (role, &self.ports) {
            return ports.carry_frames(handshake, (read, write), there.into_split()).await;
        }
        let (there_read, there_write) = there.into_split();
        let mut rules = self.rules.subscribe();
        let count = |rules: &Rules| rules.severed.get(&(from, to)).copied();
        let before = count(&rules.borrow());
        let asked = Pump { links: self.rules.subscribe(), way: (from, to) };
        let answered = Pump { links: self.rules.subscribe(), way: (to, from) };
        tokio::select! {
            done = async {
                tokio::try_join!(
                    asked.run(handshake, read, there_write),
                    answered.run(Vec::new(), there_read, write),
                )
            } => done.map(|_| ()),
            _ = rules.wait_for(|rules| count(rules) != before) => Ok(()),
        }
    }
}

/// What the dialler has sent first, and what the connection is for. None if it is encrypted or no
/// handshake: then the node answers it.
pub(crate) async fn read_handshake(
    read: &mut OwnedReadHalf,
) -> io::Result<(Vec<u8>, Option<Role>)> {
    let mut sent = vec![0; MAGIC.len()];
    read.read_exact(&mut sent).await?;
    if sent != MAGIC {
        return Ok((sent, None));
    }
    let length = read.read_u32_le().await?;
    sent.extend(length.to_le_bytes());
    let Some(length) = usize::try_from(length).ok().filter(|length| *length <= HANDSHAKE_BYTES)
    else {
        return Ok((sent, None));
    };
    let mut hello = vec![0; length];
    read.read_exact(&mut hello).await?;
    sent.extend_from_slice(&hello);
    let role = handshake::read(&hello).ok().map(|hello: Hello| hello.role);
    Ok((sent, role))
}

/// One direction of a connection.
struct Pump {
    links: watch::Receiver<Rules>,
    way: (End, End),
}

impl Pump {
    async fn run(
        mut self,
        mut bytes: Vec<u8>,
        mut read: OwnedReadHalf,
        mut write: OwnedWriteHalf,
    ) -> io::Result<()> {
        loop {
            if bytes.is_empty() {
                bytes.reserve(64 * 1024);
                if read.read_buf(&mut bytes).await? == 0 {
                    self.pass().await?;
                    return write.shutdown().await;
                }
            }
            self.pass().await?;
            write.write_all(&bytes).await?;
            bytes.clear();
        }
    }

    /// Waits for the delay, and until the direction is not cut.
    async fn pass(&mut self) -> io::Result<()> {
        let way = self.way;
        let delay = self.links.borrow().delay.get(&way).copied();
        if let Some(delay) = delay {
            sleep(delay).await;
        }
        let open = self.links.wait_for(|rules| !rules.cut.contains(&way)).await;
        open.map(|_| ()).map_err(io::Error::other)
    }
}

/// The proxy of one node. Its port closes when it is dropped.
#[derive(Debug)]
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    /// The address on which the node listens. None while it is down.
    pub(crate) target: watch::Sender<Option<SocketAddr>>,
    task: AbortHandle,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}
