//! The builder of a client.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_state_machine::{Holder, Invalid};

use crate::call::client::Client;
use crate::call::config::{Config, Retry};
use crate::events::{Events, Observer};
use crate::lease::boottime::BootTime;
use tenure_api::handshake::Secret;
use tenure_transport::tls::ClientTls;
use tenure_transport::{DialTimeouts, Dialler};

/// Settings of a client. The defaults are those of [`Config::new`].
#[derive(Debug)]
#[must_use = "it is not a client yet"]
pub struct ClientBuilder {
    config: Config,
    holder: Result<Holder, Invalid>,
    region: Option<String>,
    clock: Option<Arc<dyn BootTime>>,
    net: Option<Arc<dyn Dialler>>,
    events: Events,
}

impl Client {
    /// Starts to build a client.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use tenure_client::Client;
    ///
    /// let client = Client::builder()
    ///     .endpoints(["10.0.0.1:7701", "10.0.0.2:7701"])
    ///     .holder("worker-3")
    ///     .timeout(Duration::from_secs(20))
    ///     .build()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn builder() -> ClientBuilder {
        ClientBuilder {
            config: Config::new(Vec::new()),
            holder: Ok(Holder::default()),
            region: None,
            clock: None,
            net: None,
            events: Events::default(),
        }
    }
}

impl ClientBuilder {
    /// Addresses (host:port) of some nodes, tried in this order: RPC ports, HTTP ports, or a gateway
    /// before the HTTP ports. The client learns the leader's address from them.
    ///
    /// Each text may be a list, like the value of `TENURE_ENDPOINTS`. `https://` turns TLS on. What is
    /// no address is skipped with a warning in the log.
    pub fn endpoints<E: Into<String>>(mut self, endpoints: impl IntoIterator<Item = E>) -> Self {
        self.config.endpoints = endpoints.into_iter().map(Into::into).collect();
        self
    }

    /// The id of the cluster. The default is the cluster of the first node that is reached.
    pub fn cluster_id(mut self, id: impl Into<String>) -> Self {
        self.config.cluster_id = Some(id.into());
        self
    }

    /// The display name of the holder, such as a host, pod or worker. At most 128 characters.
    pub fn holder(mut self, holder: impl Into<Box<str>>) -> Self {
        self.holder = Holder::new(holder);
        self
    }

    /// The region of the client, as in `tenure server --region`. Calls and heartbeats then go to the
    /// nearest endpoint of this region. It answers duplicates by itself, and other commands sooner than a
    /// far leader. Lists and operators' commands go to the leader, and so does everything while no such
    /// endpoint answers.
    pub fn region(mut self, region: impl Into<String>) -> Self {
        self.region = Some(region.into());
        self
    }

    /// Encrypts all connections, and checks that the nodes are those of the cluster. Use
    /// [`ClientTls::from_file`] to follow a replaced CA without a restart.
    pub fn tls(mut self, tls: ClientTls) -> Self {
        self.config.tls = Some(tls);
        self
    }

    /// The credential, `tnr_…`, as `tenure credential create` prints it. A secured cluster needs one.
    /// It is refused without [`ClientBuilder::tls`], because others could read it.
    pub fn credential(mut self, credential: impl Into<String>) -> Self {
        self.config.credential = Some(Secret(credential.into()));
        self
    }

    /// Reads the credential from a file, and switches to a new credential within a second of a change.
    /// While the file is missing or half-written, or the cluster refuses its new credential, the
    /// client keeps the previous credential.
    pub fn credential_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.config.credential_file = Some(file.into());
        self
    }

    /// Time limit for a call with all its retries, not counting a wait.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.config.timeout = timeout;
        self
    }

    /// How long one send may have no answer before the client leaves its node.
    pub fn send_timeout(mut self, timeout: Duration) -> Self {
        self.config.send_timeout = timeout;
        self
    }

    /// How long the client tries to record a result, counted from the end of its action: five
    /// minutes by default, and 24 h at most. The call returns at its own time limit, and the
    /// recording continues in the background, with heartbeats. [`Client::close`] waits for it.
    pub fn record_for(mut self, limit: Duration) -> Self {
        self.config.record_for = limit;
        self
    }

    /// How long [`Client::close`] waits for running lock blocks and for withdrawals, all together: 3 s
    /// by default.
    pub fn close_timeout(mut self, timeout: Duration) -> Self {
        self.config.close_timeout = timeout;
        self
    }

    /// Time limits for a dial.
    pub fn dial(mut self, timeouts: DialTimeouts) -> Self {
        self.config.dial = timeouts;
        self
    }

    /// Pauses between the retries of a call.
    pub fn retry(mut self, retry: Retry) -> Self {
        self.config.retry = retry;
        self
    }

    /// Counts what happens to records: how often actions ran, were replayed, took over, and so on,
    /// each with its scope. The same events are in the log, through `tracing`, never with the key.
    ///
    /// ```
    /// use std::sync::atomic::{AtomicU64, Ordering};
    /// use tenure_client::{Client, Event};
    ///
    /// static REPLAYED: AtomicU64 = AtomicU64::new(0);
    ///
    /// let count = |scope: &str, event: Event| {
    ///     if event == Event::Replayed && scope == "mail" {
    ///         REPLAYED.fetch_add(1, Ordering::Relaxed);
    ///     }
    /// };
    /// let client = Client::builder().endpoints(["10.0.0.1:7701"]).observer(count).build();
    /// ```
    pub fn observer(mut self, observer: impl Observer + 'static) -> Self {
        self.events = Events(Some(Arc::new(observer)));
        self
    }

    /// The clock on which leases are counted, for tests. Heartbeats then run in the runtime in
    /// which the first lease was acquired, not on their own thread.
    pub fn clock(mut self, clock: Arc<dyn BootTime>) -> Self {
        self.clock = Some(clock);
        self
    }

    /// Makes the connections, for tests. The default is TCP. Heartbeats then run in the same
    /// runtime as with [`ClientBuilder::clock`].
    pub fn dialler(mut self, net: Arc<dyn Dialler>) -> Self {
        self.net = Some(net);
        self
    }

    /// Builds the client. It connects at its first call.
    ///
    /// # Errors
    /// [`Invalid`] if the holder or the region is not valid, if there are no endpoints, if the credential
    /// file cannot be read, or if there is a credential without TLS.
    pub fn build(self) -> Result<Client, Invalid> {
        let region = self.region.map(TryInto::try_into).transpose()?;
        let config = Config { holder: self.holder?, region, ..self.config };
        Client::over(self.net, self.clock, self.events, config)
    }
}
