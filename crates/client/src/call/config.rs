//! The settings of a client.

use std::path::PathBuf;
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use tenure_api::defaults::{
    PAUSE_MAX_MS, PAUSE_MIN_MS, RECORD_WITHIN_MS, SEND_TIMEOUT_MS, TIMEOUT_MS,
};
use tenure_api::handshake::Secret;
use tenure_api::input::{self, Address};
use tenure_state_machine::placement::Region;
use tenure_state_machine::{Holder, Invalid};
use tenure_transport::DialTimeouts;
use tenure_transport::tls::ClientTls;

use crate::call::credential;

const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// How to reach a cluster, and how long to try. Begin with [`Config::new`], and then set fields.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The addresses (host:port) of some nodes, tried in this order: RPC ports, HTTP ports, or a
    /// load balancer in front of the HTTP ports. The client learns the leader's address from them.
    pub endpoints: Vec<String>,
    /// The id of the cluster. The default is the cluster of the first node that is reached.
    pub cluster_id: Option<String>,
    /// The region of the client, so that an endpoint in this region can serve its duplicates. See
    /// [`ClientBuilder::region`](crate::ClientBuilder::region).
    pub region: Option<Region>,
    /// The time limit for one request, including its retries: 10 s by default. A call's `wait` is
    /// added to the limit, and so is time in the client's own queue during a burst.
    pub timeout: Duration,
    /// How long the client waits for a node's response before it tries another node: 4 s by
    /// default. A call's `wait` is added, and the timer restarts while a large body is being
    /// transferred. Keep it longer than the node's `request_timeout_ms`.
    pub send_timeout: Duration,
    /// How long the client keeps trying to store a result after its action has returned: five
    /// minutes by default. See [`ClientBuilder::record_for`](crate::ClientBuilder::record_for).
    pub record_for: Duration,
    /// The time limits for connecting to a node and for its handshake: 1 s each by default.
    pub dial: DialTimeouts,
    /// The exponential backoff between the retries of a call: from 10 ms up to 500 ms by default,
    /// plus jitter.
    pub retry: Retry,
    /// The default display name of lease holders, such as a pod. Low-level commands ignore it.
    pub holder: Holder,
    /// The TLS settings. With `None`, connections are not encrypted unless an endpoint starts with
    /// `https://`.
    pub tls: Option<ClientTls>,
    /// The credential, `tnr_…`. A secured cluster needs one. It is refused unless `tls` is set or
    /// an endpoint starts with `https://`.
    pub credential: Option<Secret>,
    /// A file with the credential, which is read again when it changes: see
    /// [`ClientBuilder::credential_file`](crate::ClientBuilder::credential_file). If `credential`
    /// is set too, `credential` is used until the file is first checked.
    pub credential_file: Option<PathBuf>,
    /// How long [`Client::close`](crate::Client::close) waits in total for running lock blocks and
    /// for cancelled acquires to be withdrawn: 3 s by default. It does not limit the wait for
    /// pending results: see [`Config::record_for`].
    pub close_timeout: Duration,
}

/// The pauses between the retries of a call. They double from `pause_min` up to `pause_max`, with
/// jitter. A node can ask for a longer pause (`Retry-After`). Retries are limited by the call's
/// timeout, not by a count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retry {
    /// The delay before the first retry: 10 ms by default, and at least 1 ms. Jitter adds up to
    /// 100%.
    pub pause_min: Duration,
    /// The delay between retries at which the backoff stops growing: 500 ms by default. Jitter adds
    /// up to 100%, and a node can ask for a longer delay.
    pub pause_max: Duration,
}

impl Default for Retry {
    fn default() -> Self {
        Self::new(Duration::from_millis(PAUSE_MIN_MS), Duration::from_millis(PAUSE_MAX_MS))
    }
}

impl Retry {
    /// Creates an exponential backoff whose delays double from `pause_min` up to `pause_max`.
    #[must_use]
    pub fn new(pause_min: Duration, pause_max: Duration) -> Self {
        Self { pause_min, pause_max }
    }

    /// The pauses of one call.
    pub(crate) fn pauses(self) -> ExponentialBackoff {
        ExponentialBuilder::new()
            .with_min_delay(self.pause_min.max(Duration::from_millis(1)))
            .with_max_delay(self.pause_max)
            .without_max_times()
            .with_jitter()
            // Without a seed, backon takes one from the clock, and a simulated run could not be
            // repeated.
            .with_jitter_seed(rand::random())
            .build()
    }
}

impl Config {
    /// Creates a configuration with these node addresses (host:port) and default settings.
    #[must_use]
    pub fn new(endpoints: Vec<String>) -> Self {
        Self {
            endpoints,
            cluster_id: None,
            region: None,
            timeout: Duration::from_millis(TIMEOUT_MS),
            send_timeout: Duration::from_millis(SEND_TIMEOUT_MS),
            record_for: Duration::from_millis(RECORD_WITHIN_MS),
            dial: DialTimeouts::default(),
            retry: Retry::default(),
            holder: Holder::default(),
            tls: None,
            credential: None,
            credential_file: None,
            close_timeout: CLOSE_TIMEOUT,
        }
    }

    /// The configuration, with each endpoint as `host:port`, and with TLS if one has `https://`. Only
    /// TCP needs addresses: another dialler may have names of its own.
    pub(crate) fn normalized(mut self, is_tcp: bool) -> Result<Self, Invalid> {
        let listed = std::mem::take(&mut self.endpoints).join(",");
        let mut reason = "must name at least one node".to_owned();
        for (place, text) in (1_u32..).zip(input::list(&listed)) {
            match text.parse::<Address>() {
                Ok(address) => {
                    if address.is_https && self.tls.is_none() {
                        let no_roots = |error| Invalid::argument("tls", format!("{error}"));
                        self.tls = Some(ClientTls::new(None).map_err(no_roots)?);
                    }
                    self.endpoints.push(address.to_string());
                }
                // As with a node that is down, the other endpoints are enough.
                Err(why) if is_tcp => {
                    reason = format!("endpoint {place} {why}");
                    tracing::warn!("skipped: {reason}");
                }
                Err(_) => self.endpoints.push(text.to_owned()),
            }
        }
        if self.endpoints.is_empty() {
            return Err(Invalid::argument("endpoints", reason));
        }
        if let (None, Some(file)) = (&self.credential, &self.credential_file) {
            self.credential = Some(credential::read(file)?);
        }
        self.credential = self.credential.map(|text| Secret(input::trim(&text.0).to_owned()));
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_and_the_credential_are_read_as_people_write_them() {
        let mut config = Config::new(vec!["a:1, http://b:2/,".into(), " c:3".into(), "d".into()]);
        config.credential = Some(Secret("\u{feff}tnr_a_b\r\n".to_owned()));
        let config = config.normalized(true).unwrap();
        assert_eq!(config.endpoints, ["a:1", "b:2", "c:3"]);
        assert_eq!(config.credential.unwrap().0, "tnr_a_b");
        let error = Config::new(vec!["d".into()]).normalized(true).unwrap_err();
        assert!(error.to_string().contains("has no port"), "{error}");
    }
}
