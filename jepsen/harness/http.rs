//! An HTTP/1.1 client that sends any bytes, also invalid requests.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, Stream};
use serde_json::Value;

/// Timeout for opening a connection.
const CONNECT: Duration = Duration::from_secs(2);
/// Timeout for reads and writes. It is longer than any request may take, except for a long wait.
const ANSWER: Duration = Duration::from_secs(20);

/// How this process reaches its secured cluster: TLS, and a credential.
static SECURED: OnceLock<(Arc<ClientConfig>, String)> = OnceLock::new();

/// From now on, all connections of this process speak TLS and trust this CA, which is PEM. All
/// requests carry the credential. So this is for a process with one cluster, and not for tests.
///
/// # Panics
/// When the CA cannot be read, and at the second call.
pub fn secure(ca: &[u8], credential: &str) {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    assert!(SECURED.set((Arc::new(config), credential.to_owned())).is_ok(), "secured twice");
}

/// Makes the handshake of TLS, if this process has a secured cluster. It ends before the first
/// request, so that a failure means that nothing was sent.
fn handshake(stream: &mut TcpStream) -> io::Result<Option<Box<ClientConnection>>> {
    let Some((config, _)) = SECURED.get() else { return Ok(None) };
    let name = ServerName::IpAddress(stream.peer_addr()?.ip().into());
    let mut tls = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
    stream.set_read_timeout(Some(CONNECT))?;
    while tls.is_handshaking() {
        tls.complete_io(stream)?;
    }
    Ok(Some(Box::new(tls)))
}

/// An answer of a node.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The status.
    pub status: u16,
    /// Names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl Answer {
    /// The value of a header.
    ///
    /// # Panics
    /// When the header occurs more than once.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut found = self.headers.iter().filter(|(known, _)| known == name);
        let value = found.next().map(|(_, value)| value.as_str());
        assert!(found.next().is_none(), "the header {name} is repeated: {self:?}");
        value
    }

    /// The body as JSON, or `None` if it is not JSON.
    #[must_use]
    pub fn json(&self) -> Option<Value> {
        serde_json::from_slice(&self.body).ok()
    }

    /// The body as JSON.
    ///
    /// # Panics
    /// When it is not.
    #[must_use]
    pub fn body(&self) -> Value {
        self.json().unwrap_or_else(|| panic!("no JSON: {self:?}"))
    }
}

/// A connection to a node.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    tls: Option<Box<ClientConnection>>,
    read: Vec<u8>,
}

impl Connection {
    /// Opens a connection.
    ///
    /// # Errors
    /// Those of the network. Nothing was sent.
    pub fn open(address: &str) -> io::Result<Self> {
        let address = address.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
        let mut stream = TcpStream::connect_timeout(&address, CONNECT)?;
        stream.set_nodelay(true)?;
        let tls = handshake(&mut stream)?;
        stream.set_read_timeout(Some(ANSWER))?;
        stream.set_write_timeout(Some(ANSWER))?;
        Ok(Self { stream, tls, read: Vec::new() })
    }

    /// Whether an idle connection is still open. A request on a connection that the node has
    /// already closed would have an unknown outcome.
    #[must_use]
    pub fn is_open(&self) -> bool {
        let peek = |stream: &TcpStream| {
            stream.set_nonblocking(true)?;
            let peeked = stream.peek(&mut [0]);
            stream.set_nonblocking(false)?;
            peeked
        };
        peek(&self.stream).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// The socket itself.
    #[must_use]
    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// Sends bytes.
    ///
    /// # Errors
    /// Those of the network.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = self.tls.as_deref_mut() else { return self.stream.write_all(bytes) };
        let mut stream = Stream::new(tls, &mut self.stream);
        stream.write_all(bytes)?;
        stream.flush()
    }

    /// Reads bytes until the node closes the connection. They are not decrypted.
    ///
    /// # Errors
    /// Those of the network, and a timeout if the node sends nothing and does not close it.
    pub fn read_to_end(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = std::mem::take(&mut self.read);
        match self.stream.read_to_end(&mut bytes) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(bytes),
            ended => ended.map(|_| bytes),
        }
    }

    /// Reads the next answer.
    ///
    /// # Errors
    /// Those of the network, and bytes that are not an HTTP answer.
    pub fn answer(&mut self) -> io::Result<Answer> {
        self.answer_to(false)
    }

    /// Reads the next answer. An answer to HEAD has no body, whatever its Content-Length is.
    ///
    /// # Errors
    /// Those of the network, and bytes that are not an HTTP answer.
    pub fn answer_to(&mut self, is_head: bool) -> io::Result<Answer> {
        loop {
            let head = self.head()?;
            let Some(mut answer) = parse_head(&head) else {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "no answer"));
            };
            if answer.status == 100 {
                continue;
            }
            let length = answer.header("content-length").map_or(Some(0), |text| text.parse().ok());
            let length = if is_head || answer.status == 204 { Some(0) } else { length };
            let length: usize = length.ok_or(io::ErrorKind::InvalidData)?;
            while self.read.len() < length {
                self.more()?;
            }
            answer.body = self.read.drain(..length).collect();
            return Ok(answer);
        }
    }

    fn head(&mut self) -> io::Result<String> {
        loop {
            if let Some(end) = self.read.windows(4).position(|four| four == b"\r\n\r\n") {
                let head: Vec<u8> = self.read.drain(..end + 4).collect();
                return String::from_utf8(head).map_err(io::Error::other);
            }
            self.more()?;
        }
    }

    fn more(&mut self) -> io::Result<()> {
        let mut some = [0; 16 * 1024];
        let read = match self.tls.as_deref_mut() {
            Some(tls) => Stream::new(tls, &mut self.stream).read(&mut some)?,
            None => self.stream.read(&mut some)?,
        };
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.read.extend_from_slice(&some[..read]);
        Ok(())
    }

    /// Sends a request and reads its answer.
    ///
    /// # Errors
    /// Those of the network, and bytes that are not an HTTP answer.
    pub fn ask(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> io::Result<Answer> {
        self.send(&request(method, path, headers, body))?;
        self.answer_to(method == "HEAD")
    }
}

fn parse_head(head: &str) -> Option<Answer> {
    let mut lines = head.trim_end().split("\r\n");
    let status = lines.next()?.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok()?;
    let header = |line: &str| {
        let (name, value) = line.split_once(':')?;
        Some((name.to_ascii_lowercase(), value.trim().to_owned()))
    };
    let headers = lines.map(header).collect::<Option<_>>()?;
    Some(Answer { status, headers, body: Vec::new() })
}

/// The bytes of a request. It has a Host header, unless `headers` has one.
#[must_use]
pub fn request(method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let mut head = format!("{method} {path} HTTP/1.1\r\nContent-Length: {}\r\n", body.len());
    if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
        head.push_str("Host: 127.0.0.1\r\n");
    }
    if let Some((_, credential)) = SECURED.get() {
        head.push_str(&format!("Authorization: Bearer {credential}\r\n"));
    }
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    head.push_str("\r\n");
    [head.as_bytes(), body].concat()
}

/// Sends a request on a new connection, and reads its answer.
///
/// # Errors
/// As [`Connection::ask`].
pub fn ask(address: &str, method: &str, path: &str, body: &[u8]) -> io::Result<Answer> {
    Connection::open(address)?.ask(method, path, &[], body)
}

/// Sends a GET on a new connection, and reads its answer.
///
/// # Errors
/// As [`Connection::ask`].
pub fn get(address: &str, path: &str) -> io::Result<Answer> {
    ask(address, "GET", path, b"")
}

/// Sends a POST with a JSON body on a new connection, and reads its answer.
///
/// # Panics
/// When there is no answer.
#[must_use]
pub fn post(address: &str, path: &str, body: &Value) -> Answer {
    ask(address, "POST", path, body.to_string().as_bytes()).unwrap()
}

/// Takes a snapshot on each node. Returns the responses if all nodes were at the same log index.
#[must_use]
pub fn snapshots_at_one_index(nodes: &[String]) -> Option<Vec<Value>> {
    let take = |node: &str| ask(node, "POST", "/v1/cluster/snapshot", b"null").ok()?.json();
    // All at once: on a busy disk, a snapshot can take longer than an idle tick.
    let taken: Vec<Value> = std::thread::scope(|scope| {
        let taking: Vec<_> = nodes.iter().map(|node| scope.spawn(move || take(node))).collect();
        taking.into_iter().map(|taking| taking.join().ok()?).collect::<Option<_>>()
    })?;
    let first = taken.first()?["index"].as_u64()?;
    taken.iter().all(|one| one["index"] == first).then_some(taken)
}

/// Like [`post`], but resends the command, as a client does, while the leader changes. An acquire keeps
/// its attempt, so a second try can report `resumed`, and a complete `already_complete`.
///
/// # Panics
/// When the cluster has no leader for long.
#[must_use]
pub fn post_with_retries(address: &str, path: &str, body: &Value) -> Answer {
    let mut body = body.clone();
    if path == "/v1/acquire" && body["attempt"].is_null() {
        body["attempt"] = format!("{:032x}", rand::random::<u128>()).into();
    }
    crate::eventually(path, crate::cluster::READY_WITHIN, || {
        let answer = post(address, path, &body);
        let code = answer.body()["code"].clone();
        (code != "no_leader" && code != "outcome_unknown").then_some(answer)
    })
}

/// The value of a node's metric `tenure_{name}`, which has no labels.
///
/// # Panics
/// When the node does not report it.
#[must_use]
pub fn metric(address: &str, name: &str) -> u64 {
    let text = String::from_utf8(get(address, "/metrics").unwrap().body).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(&format!("tenure_{name} ")));
    line.unwrap().parse().unwrap()
}
