//! Encrypted connections.
//!
//! Each node has one certificate, signed by the CA of its cluster. It names the node's addresses, and
//! the cluster as a URI: `urn:tenure:peer:CLUSTER_ID`. Clients check the address that they have
//! dialled ([`ClientTls`]). Nodes check the URI of each other ([`NodeTls`]), so the address of a node
//! may change.
//!
//! - A connection is a peer's only if the other side has proved a certificate that the
//!   cluster's CA has signed, and that has the URI of this cluster. Between nodes, only TLS 1.3 is
//!   spoken.
//! - A new certificate or CA counts for all connections that are made after
//!   [`NodeTls::replace`]. Open connections go on. If the new files do not fit together, or are not
//!   valid at the present time, the old ones stay.
//!
//! A node's certificates and keys come as PEM text. Only [`ClientTls::from_file`] reads a file.

use std::fmt;
use std::io::{self, Cursor};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::RwLock;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{Acceptor, ClientHello, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, ProtocolVersion, RootCertStore,
    ServerConfig, SignatureScheme,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, join, split};
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

use crate::net::{Dialler, Dialling, Socket};

mod certificate;
mod chain;
mod client;
mod failures;

pub use certificate::Facts;
use certificate::{certificates, malformed};
pub use chain::Link;
pub use client::ClientTls;
use failures::{Failures, NoTls};

/// With this name in ALPN, a client of the HTTP port offers a node's certificate. The port asks no
/// other client for one, because a browser would prompt its user.
const AS_NODE: &[u8] = b"tenure-node";
/// The first byte of a TLS connection: a handshake record.
const HANDSHAKE: u8 = 22;

/// The files of a node, as PEM text.
#[derive(Clone)]
pub struct NodePem {
    /// The node's certificate, followed by intermediate ones if there are any.
    pub certificate: Vec<u8>,
    /// The private key of the certificate.
    pub key: Vec<u8>,
    /// One or more CA certificates. While a CA is replaced, this has the old one and the new one.
    pub ca: Vec<u8>,
    /// If given, the HTTP port takes only clients with a certificate that one of these CAs has signed.
    pub http_client_ca: Option<Vec<u8>>,
}

/// Why certificates or a key cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A text has no PEM section of the expected kind.
    #[error("{0} is missing, or is not PEM text")]
    Missing(&'static str),
    /// A certificate cannot be read.
    #[error("the certificate cannot be read: {0}")]
    Malformed(String),
    /// The key belongs to another certificate.
    #[error("the key does not belong to the certificate")]
    Key(#[source] rustls::Error),
    /// The CA has not signed the node's certificate.
    #[error(
        "the CA has not signed the certificate of this node, or an intermediate CA is missing from \
         its file"
    )]
    NotSigned(#[source] rustls::Error),
    /// A certificate or the key breaks another rule, which the text names.
    #[error("{0}")]
    Unusable(String),
    /// A certificate of the chain has expired.
    #[error("{what} expired on {on}")]
    Expired {
        /// Which one.
        what: String,
        /// The date.
        on: String,
    },
    /// A certificate of the chain is not valid yet.
    #[error("{what} is not valid yet, by this machine's clock: it begins on {from}")]
    NotValidYet {
        /// Which one.
        what: String,
        /// The date.
        from: String,
    },
    /// The certificate is of another cluster, or of no cluster.
    #[error("the certificate must name {wanted}, and it names {found}")]
    OtherCluster {
        /// The URI of this cluster.
        wanted: String,
        /// The URIs in the certificate.
        found: String,
    },
    /// There is no CA to trust: none was given, and the platform has none.
    #[error("there is no CA certificate to trust: give one")]
    NoRoots,
    /// The CA file cannot be read.
    #[error("the file cannot be read: {0}")]
    Unreadable(String),
    /// The TLS library refuses the configuration.
    #[error("TLS cannot be set up")]
    Setup(#[source] rustls::Error),
}

/// Until when certificates are valid, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotAfter {
    /// The node's certificate.
    pub certificate: i64,
    /// The earliest end among the CAs in its chain, intermediate ones included.
    pub ca: i64,
}

/// The certificate of a node, and the CA that it trusts. Clones share both.
#[derive(Clone)]
pub struct NodeTls(Arc<Shared>);

struct Shared {
    /// The URI of the cluster, in all certificates of its nodes.
    uri: String,
    /// What clients dial, and so each certificate must name.
    hosts: Vec<String>,
    live: RwLock<Arc<Live>>,
    failures: Failures,
}

/// What is made from one [`NodePem`].
struct Live {
    rpc: Arc<ServerConfig>,
    http: Arc<ServerConfig>,
    /// The HTTP port, for a client that offers a node's certificate.
    as_node: Arc<ServerConfig>,
    peer: Arc<ClientConfig>,
    chain: Vec<Link>,
}

/// Why an incoming connection is not encrypted.
#[derive(Debug)]
pub enum NotAccepted {
    /// The other side does not speak TLS. Its first byte was read; the port may still answer it.
    PlainText(Socket),
    /// The handshake failed.
    Failed(io::Error),
}

impl From<io::Error> for NotAccepted {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

/// Reads all certificates in a PEM text: each in DER, and what it says. There is at least one.
///
/// # Errors
/// [`TlsError::Missing`], [`TlsError::Malformed`] and [`TlsError::Unusable`].
pub fn read_certificates(pem: &[u8]) -> Result<Vec<(Vec<u8>, Facts)>, TlsError> {
    let all = certificates(pem, "the certificate")?;
    all.iter().map(|der| Ok((der.to_vec(), Facts::of(der)?))).collect()
}

/// The URI that names a cluster in the certificates of its nodes.
#[must_use]
pub fn cluster_uri(cluster_id: &str) -> String {
    format!("urn:tenure:peer:{cluster_id}")
}

impl NodeTls {
    /// Checks the files against each other, and against the cluster's id. An expired certificate is
    /// accepted here, because a node must be able to say that it has one.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn new(cluster_id: &str, pem: &NodePem) -> Result<Self, TlsError> {
        Self::for_hosts(cluster_id, Vec::new(), pem)
    }

    /// As [`NodeTls::new`]. The certificate, and each that replaces it, must also be valid for these
    /// host names and IP addresses.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn for_hosts(
        cluster_id: &str,
        hosts: Vec<String>,
        pem: &NodePem,
    ) -> Result<Self, TlsError> {
        let uri = cluster_uri(cluster_id);
        let live = RwLock::new(Arc::new(Live::new(&uri, &hosts, pem)?));
        Ok(Self(Arc::new(Shared { uri, hosts, live, failures: Failures::default() })))
    }

    /// Uses other files from now on.
    ///
    /// # Errors
    /// [`TlsError`]. Then the old files are still used.
    pub fn replace(&self, pem: &NodePem) -> Result<(), TlsError> {
        let live = Live::new(&self.0.uri, &self.0.hosts, pem)?;
        live.chain.iter().try_for_each(Link::check_dates)?;
        *self.0.live.write() = Arc::new(live);
        Ok(())
    }

    /// The certificates in use, from the node's to its CA.
    #[must_use]
    pub fn chain(&self) -> Vec<Link> {
        self.live().chain.clone()
    }

    /// Whether the certificate in use has this DNS name, or a wildcard for it.
    #[must_use]
    pub fn has_name(&self, host: &str) -> bool {
        let parent = host.split_once('.').map(|(_, parent)| parent);
        let fits = |name: &String| match name.strip_prefix("*.") {
            Some(name) => parent.is_some_and(|parent| parent.eq_ignore_ascii_case(name)),
            None => name.eq_ignore_ascii_case(host),
        };
        self.live().chain.first().is_some_and(|own| own.facts.dns_names.iter().any(fits))
    }

    /// Until when the certificates in use are valid.
    #[must_use]
    pub fn not_after(&self) -> NotAfter {
        let live = self.live();
        let mut ends = live.chain.iter().map(|link| link.facts.not_after);
        let certificate = ends.next().unwrap_or(0);
        NotAfter { certificate, ca: ends.min().unwrap_or(certificate) }
    }

    /// Logs why a handshake on the RPC port has failed, at most once a minute for each address and
    /// reason.
    pub fn report(&self, from: IpAddr, error: &io::Error) {
        self.0.failures.report(&from.to_string(), error);
    }

    fn live(&self) -> Arc<Live> {
        Arc::clone(&self.0.live.read())
    }

    /// Connects to other nodes, over the connections of `net`.
    #[must_use]
    pub fn dialler(&self, net: Arc<dyn Dialler>) -> Arc<dyn Dialler> {
        Arc::new(PeerDialler { tls: self.clone(), net })
    }

    /// Accepts a connection to the RPC port. The second value says whether it is a peer's, or
    /// why it is not.
    ///
    /// # Errors
    /// [`NotAccepted`].
    pub async fn accept_rpc(
        &self,
        socket: Socket,
    ) -> Result<(Socket, Result<(), String>), NotAccepted> {
        let config = |_: ClientHello<'_>| Arc::clone(&self.live().rpc);
        accept(config, socket, |connection| self.check_peer(connection)).await
    }

    /// Accepts a connection to the HTTP port. The second value says whether its client has shown a
    /// node's certificate: see [`ClientTls::as_node`].
    ///
    /// # Errors
    /// [`NotAccepted`].
    pub async fn accept_http(&self, socket: Socket) -> Result<(Socket, bool), NotAccepted> {
        let config = |hello: ClientHello<'_>| {
            let (live, mut names) = (self.live(), hello.alpn().into_iter().flatten());
            Arc::clone(if names.any(|name| name == AS_NODE) { &live.as_node } else { &live.http })
        };
        let check = |connection: &rustls::ServerConnection| {
            (connection.alpn_protocol() == Some(AS_NODE)).then(|| self.check_peer(connection))
        };
        match accept(config, socket, check).await? {
            // Otherwise any certificate of the CA would get past `http_client_ca`.
            (_, Some(Err(why))) => Err(io::Error::other(why).into()),
            (socket, checked) => Ok((socket, checked.is_some())),
        }
    }

    /// Checks that the certificate is that of a node of this cluster. The handshake has already checked
    /// that the CA has signed the certificate.
    fn check_peer(&self, connection: &rustls::ServerConnection) -> Result<(), String> {
        let certificates = connection.peer_certificates().unwrap_or_default();
        let certificate = certificates.first().ok_or("it presented no certificate")?;
        if connection.protocol_version() != Some(ProtocolVersion::TLSv1_3) {
            return Err("nodes speak TLS 1.3 with each other".to_owned());
        }
        check_uri(certificate, &self.0.uri).map_err(|error| error.to_string())
    }
}

impl Live {
    fn new(uri: &str, hosts: &[String], pem: &NodePem) -> Result<Self, TlsError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let chain = certificates(&pem.certificate, "the certificate")?;
        let key = certificate::key(&pem.key)?;
        let authorities = certificates(&pem.ca, "the CA certificate")?;
        let roots = Arc::new(roots(&authorities)?);
        let own = chain.first().ok_or(TlsError::Missing("the certificate"))?;
        let is_later = || chain.iter().any(|one| check_uri(one, uri).is_ok());
        if Facts::of(own)?.is_ca && check_uri(own, uri).is_err() && is_later() {
            let why = "a CA comes before the node's certificate: put that one first";
            return Err(TlsError::Unusable(why.to_owned()));
        }
        check_uri(own, uri)?;
        let algorithms = provider.signature_verification_algorithms.all;
        let links = chain::find(&chain, &authorities, hosts, algorithms)?;
        if provider.key_provider.load_private_key(key.clone_key()).is_err() {
            let why = "the key must be RSA with 2048 to 8192 bits, ECDSA on P-256, P-384 or P-521, \
                       or Ed25519";
            return Err(TlsError::Unusable(why.to_owned()));
        }
        let verifier =
            Arc::new(ClusterVerifier { uri: uri.to_owned(), roots, provider: provider.clone() });
        let clients = WebPkiClientVerifier::builder_with_provider(
            Arc::clone(&verifier.roots),
            provider.clone(),
        );
        let clients = clients.allow_unauthenticated().build();
        let clients =
            clients.map_err(|error| TlsError::Setup(rustls::Error::General(error.to_string())))?;
        let server = || {
            ServerConfig::builder_with_provider(provider.clone())
                .with_safe_default_protocol_versions()
                .map_err(TlsError::Setup)
        };
        let rpc = server()?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(TlsError::Key)?;
        let mut http = server()?
            .with_client_cert_verifier(http_clients(pem, &provider)?)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(TlsError::Key)?;
        http.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        let mut as_node = server()?
            .with_client_cert_verifier(certified(Arc::clone(&verifier.roots), &provider)?)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(TlsError::Key)?;
        as_node.alpn_protocols = vec![AS_NODE.to_vec()];
        let peer = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(TlsError::Setup)?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_auth_cert(chain, key)
            .map_err(TlsError::Key)?;
        let [rpc, http, as_node] = [rpc, http, as_node].map(Arc::new);
        Ok(Self { rpc, http, as_node, peer: Arc::new(peer), chain: links })
    }
}

/// Which certificates the HTTP port asks of its clients.
fn http_clients(
    pem: &NodePem,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let Some(ca) = &pem.http_client_ca else { return Ok(WebPkiClientVerifier::no_client_auth()) };
    let authorities = certificates(ca, "the CA of HTTP clients")?;
    certified(Arc::new(roots(&authorities)?), provider)
}

/// Demands a certificate from one of these CAs.
fn certified(
    roots: Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider)).build();
    verifier.map_err(malformed)
}

fn roots(authorities: &[CertificateDer<'static>]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone()).map_err(malformed)?;
    }
    Ok(roots)
}

fn check_uri(certificate: &CertificateDer<'_>, wanted: &str) -> Result<(), TlsError> {
    let Facts { uris, .. } = Facts::of(certificate)?;
    if uris.iter().any(|uri| uri == wanted) {
        return Ok(());
    }
    let found = if uris.is_empty() { "no cluster".to_owned() } else { uris.join(", ") };
    Err(TlsError::OtherCluster { wanted: wanted.to_owned(), found })
}

/// Makes the handshake of a server, and looks at the connection after it.
async fn accept<T>(
    config: impl FnOnce(ClientHello<'_>) -> Arc<ServerConfig>,
    socket: Socket,
    look: impl FnOnce(&rustls::ServerConnection) -> T,
) -> Result<(Socket, T), NotAccepted> {
    let Socket { mut read, write } = socket;
    let first = read.read_u8().await?;
    if first != HANDSHAKE {
        return Err(NotAccepted::PlainText(Socket { read, write }));
    }
    let segment = write.segment_bytes();
    let socket = join(Cursor::new([first]).chain(read), write);
    // Boxed, because both handshakes are large.
    let begun = Box::pin(LazyConfigAcceptor::new(Acceptor::default(), socket)).await?;
    let config = config(begun.client_hello());
    let stream = Box::pin(begun.into_stream(config)).await?;
    let seen = look(stream.get_ref().1);
    Ok((encrypted(stream).with_segment(segment), seen))
}

/// Makes the handshake of a client. `name` is what the node's certificate must have.
async fn connect(
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    socket: Socket,
) -> io::Result<Socket> {
    let (segment, reset) = (socket.write.segment_bytes(), socket.write.reset());
    let connected = TlsConnector::from(config).connect(name, socket).await;
    Ok(encrypted(connected.map_err(explain)?).with_segment(segment).with_reset(reset))
}

fn encrypted(stream: impl AsyncRead + AsyncWrite + Send + Sync + 'static) -> Socket {
    let (read, write) = split(stream);
    Socket::new(read, Through { write, taken: None })
}

/// The writing half of an encrypted connection. A write ends when the socket below has taken all of
/// its bytes. Otherwise the TLS library would keep the end of a large frame until the next write.
///
/// A write that was given up is repeated with the same bytes first, as the users of a connection do.
struct Through<W> {
    write: W,
    /// How many bytes of the current write the TLS library has taken.
    taken: Option<usize>,
}

impl<W: AsyncWrite + Unpin> AsyncWrite for Through<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let taken = match self.taken {
            Some(taken) => taken,
            None => ready!(Pin::new(&mut self.write).poll_write(context, bytes))?,
        };
        self.taken = Some(taken);
        ready!(Pin::new(&mut self.write).poll_flush(context))?;
        self.taken = None;
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.write).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.write).poll_shutdown(context)
    }
}

/// Says what a failed handshake most often means.
fn explain(error: io::Error) -> io::Error {
    let is_plain = match error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>()) {
        Some(error) => matches!(error, rustls::Error::InvalidMessage(_)),
        None => error.kind() == io::ErrorKind::UnexpectedEof,
    };
    if is_plain { io::Error::new(error.kind(), NoTls(error)) } else { error }
}

/// The host of `address` (host:port), as a certificate names it.
fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(host.to_owned())
        .map_err(|error| io::Error::other(format!("{host}: {error}")))
}

/// Makes encrypted connections between nodes.
#[derive(Debug)]
struct PeerDialler {
    tls: NodeTls,
    net: Arc<dyn Dialler>,
}

impl Dialler for PeerDialler {
    fn dial<'a>(&'a self, address: &'a str) -> Dialling<'a> {
        Box::pin(async move {
            let socket = self.net.dial(address).await?;
            let config = Arc::clone(&self.tls.live().peer);
            let connected = connect(config, server_name(address)?, socket).await;
            connected.inspect_err(|error| self.tls.0.failures.report(address, error))
        })
    }
}

/// Checks the certificate of another node: by its URI, and not by its address.
#[derive(Debug)]
struct ClusterVerifier {
    uri: String,
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for ClusterVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(end_entity)?,
            &self.roots,
            intermediates,
            now,
            self.provider.signature_verification_algorithms.all,
        )?;
        let checked = check_uri(end_entity, &self.uri);
        checked.map_err(|error| CertificateError::Other(rustls::OtherError(Arc::new(error))))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Tells a client that the port speaks only TLS, in the client's own protocol, and closes the
/// connection.
pub async fn turn_away(socket: Socket, answer: &[u8]) {
    let Socket { read: _read, mut write } = socket;
    // The client is not served anyway, so a failed write changes nothing.
    let _ = write.write_all(answer).await;
    let _ = write.shutdown().await;
}

// Keys must not appear in logs.
impl fmt::Debug for NodePem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodePem")
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeTls({})", self.0.uri)
    }
}
