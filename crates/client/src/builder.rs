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
    /// The addresses (host:port) of some nodes, tried in this order: RPC ports, HTTP ports, or a
    /// load balancer in front of the HTTP ports. The client learns the leader's address from them.
    ///
    /// Each string may be a comma-separated list, like `TENURE_ENDPOINTS`. `https://` turns TLS on.
    /// An invalid address is skipped, and a warning is logged.
    ///
    /// If a connection to an endpoint is slow to open, the client also dials the next endpoint, and
    /// uses the first that responds. A single endpoint is dialed again, which reaches the next IP
    /// address of its name, or another node behind its load balancer. With a region, the client
    /// dials endpoints one at a time.
    pub fn endpoints<E: Into<String>>(mut self, endpoints: impl IntoIterator<Item = E>) -> Self {
        self.config.endpoints = endpoints.into_iter().map(Into::into).collect();
        self
    }

    /// The ID of the only cluster that the client may use. The default is the cluster of the first
    /// node that the client reaches.
    pub fn cluster_id(mut self, id: impl Into<String>) -> Self {
        self.config.cluster_id = Some(id.into());
        self
    }

    /// The display name of the holder, such as a host, pod or worker. At most 128 characters. The
    /// default is empty, or `host:pid` for [`Client::lock`].
    pub fn holder(mut self, holder: impl Into<Box<str>>) -> Self {
        self.holder = Holder::new(holder);
        self
    }

    /// The region of the client, as in `tenure server --region`. Calls and heartbeats then prefer
    /// the nearest endpoint in this region, which can serve duplicates without a round trip to the
    /// leader. Retries, listings and operator commands ignore the region.
    pub fn region(mut self, region: impl Into<String>) -> Self {
        self.region = Some(region.into());
        self
    }

    /// Encrypts all connections, and verifies the nodes' certificates. Use [`ClientTls::from_file`]
    /// to follow a replaced CA without a restart.
    pub fn tls(mut self, tls: ClientTls) -> Self {
        self.config.tls = Some(tls);
        self
    }

    /// The credential, `tnr_…`, as `tenure credential create` prints it. A secured cluster needs
    /// one. `build` refuses a credential without TLS, which [`ClientBuilder::tls`] or an `https://`
    /// endpoint turns on.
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

    /// The time limit for one request, including its retries: 10 s by default. A call's `wait` is
    /// added to the limit, and so is time in the client's own queue during a burst.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.config.timeout = timeout;
        self
    }

    /// How long the client waits for a node's response before it tries another node: 4 s by
    /// default. A call's `wait` is added. See [`Config::send_timeout`].
    pub fn send_timeout(mut self, timeout: Duration) -> Self {
        self.config.send_timeout = timeout;
        self
    }

    /// How long the client tries to record a result, counted from the end of its action: five
    /// minutes by default, 24 h at most, and never less than the call's own time limit. After the
    /// call has timed out, the recording continues in the background, and [`Client::close`] waits
    /// for it.
    pub fn record_for(mut self, limit: Duration) -> Self {
        self.config.record_for = limit;
        self
    }

    /// How long [`Client::close`] waits in total for running lock blocks, and for cancelled
    /// acquires to be withdrawn: 3 s by default. It does not limit the wait for pending results:
    /// see [`ClientBuilder::record_for`].
    pub fn close_timeout(mut self, timeout: Duration) -> Self {
        self.config.close_timeout = timeout;
        self
    }

    /// The time limits for connecting to a node and for its handshake: 1 s each by default.
    pub fn dial(mut self, timeouts: DialTimeouts) -> Self {
        self.config.dial = timeouts;
        self
    }

    /// The exponential backoff between the retries of a call: from 10 ms up to 500 ms by default,
    /// plus jitter.
    pub fn retry(mut self, retry: Retry) -> Self {
        self.config.retry = retry;
        self
    }

    /// Sets a callback for metrics. It gets each event, such as a run, a replay or a takeover, with
    /// its scope. The events are also logged through `tracing`, never with the key.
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
        self.events.observer = Some(Arc::new(observer));
        self
    }

    /// The clock on which leases are counted, for tests. Heartbeats then run in the runtime of a
    /// caller that acquired a lease, not on their own thread.
    pub fn clock(mut self, clock: Arc<dyn BootTime>) -> Self {
        self.clock = Some(clock);
        self
    }

    /// Replaces the TCP connector, for tests. Heartbeats then run in the runtime of a caller that
    /// acquired a lease, not on their own thread.
    pub fn dialler(mut self, net: Arc<dyn Dialler>) -> Self {
        self.net = Some(net);
        self
    }

    /// Builds the client. It connects at its first call.
    ///
    /// # Errors
    /// [`Invalid`] if the settings cannot work: for example no endpoints, a credential without TLS,
    /// or a credential file that cannot be read.
    pub fn build(self) -> Result<Client, Invalid> {
        let region = self.region.map(TryInto::try_into).transpose()?;
        let config = Config { holder: self.holder?, region, ..self.config };
        Client::over(self.net, self.clock, self.events, config)
    }
}
