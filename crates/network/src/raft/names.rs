//! The last IP addresses of the members' DNS names, and the lookups that renew them.
//!
//! A lookup outlives the dial that has begun it, so a slow one still helps the next dial. Each name has
//! at most one lookup in flight.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tenure_transport::Dialler;
use tokio::time::Instant;

/// A lookup that takes this long is logged.
const SLOW: Duration = Duration::from_millis(500);
/// The minimum time between two log lines about one name.
const QUIET: Duration = Duration::from_secs(60);
/// Beyond this many names, the one with the oldest lookup is forgotten.
const MAX_NAMES: usize = 256;
const MAX_ADDRESSES: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Names(Mutex<BTreeMap<String, Name>>);

#[derive(Debug, Default)]
struct Name {
    /// From the last successful lookup.
    addresses: Vec<SocketAddr>,
    /// Where the member has last passed a handshake. No lookup replaces it, because DNS can be wrong.
    confirmed: Option<SocketAddr>,
    in_flight: Option<Lookup>,
    looked_up: Option<Instant>,
    logged: Option<Instant>,
    /// Counts the lookups, so that each puts another address first.
    turn: usize,
}

impl Name {
    fn remembered(&self) -> Vec<SocketAddr> {
        let others = self.addresses.iter().copied().filter(|it| Some(*it) != self.confirmed);
        self.confirmed.into_iter().chain(others).collect()
    }
}

#[derive(Debug, Clone)]
pub(super) struct Lookup {
    pub(super) began: Instant,
    /// The error is the resolver's message.
    pub(super) found: Shared<BoxFuture<'static, Result<Vec<SocketAddr>, String>>>,
}

impl Names {
    /// Begins a lookup of `name` (host:port), or joins the one in flight. None if it needs no lookup.
    pub(super) fn look_up(self: &Arc<Self>, net: &dyn Dialler, name: &str) -> Option<Lookup> {
        let mut names = self.0.lock();
        if let Some(lookup) = names.get(name).and_then(|known| known.in_flight.clone()) {
            return Some(lookup);
        }
        let resolving = net.resolve_host(name)?;
        let (this, owned, began) = (Arc::clone(self), name.to_owned(), Instant::now());
        let task = tokio::spawn(async move { this.finish(&owned, began, resolving.await) });
        let found = task.map(|ended| ended.unwrap_or_else(|error| Err(error.to_string())));
        let lookup = Lookup { began, found: found.boxed().shared() };
        let known = names.entry(name.to_owned()).or_default();
        (known.in_flight, known.looked_up) = (Some(lookup.clone()), Some(began));
        if names.len() > MAX_NAMES {
            let oldest = names.values().map(|known| known.looked_up).min().flatten();
            names.retain(|_, known| known.looked_up != oldest || known.in_flight.is_some());
        }
        Some(lookup)
    }

    fn finish(
        &self,
        name: &str,
        began: Instant,
        found: io::Result<Vec<SocketAddr>>,
    ) -> Result<Vec<SocketAddr>, String> {
        let mut found = match found {
            Ok(addresses) if addresses.is_empty() => Err("the name has no address".to_owned()),
            found => found.map_err(|error| error.to_string()),
        };
        let mut names = self.0.lock();
        let known = names.entry(name.to_owned()).or_default();
        known.in_flight = None;
        if let Ok(addresses) = &mut found {
            known.turn = (known.turn + 1) % addresses.len();
            addresses.rotate_left(known.turn);
            addresses.truncate(MAX_ADDRESSES);
            known.addresses.clone_from(addresses);
        }
        let is_notable = found.is_err() || began.elapsed() >= SLOW;
        if is_notable && known.logged.is_none_or(|at| at.elapsed() >= QUIET) {
            known.logged = Some(Instant::now());
            let (ms, last_addresses) = (began.elapsed().as_millis(), known.remembered());
            drop(names);
            match &found {
                Ok(_) => tracing::warn!(name, ms, "a DNS lookup is slow: check the nameservers"),
                Err(error) => tracing::warn!(name, error, ?last_addresses, "a DNS lookup failed"),
            }
        }
        found
    }

    pub(super) fn remembered(&self, name: &str) -> Vec<SocketAddr> {
        self.0.lock().get(name).map(Name::remembered).unwrap_or_default()
    }

    pub(super) fn confirm(&self, name: &str, address: SocketAddr) {
        if let Some(known) = self.0.lock().get_mut(name) {
            known.confirmed = Some(address);
        }
    }

    /// Until a lookup returns the address again.
    pub(super) fn forget(&self, name: &str, address: SocketAddr) {
        if let Some(known) = self.0.lock().get_mut(name) {
            known.addresses.retain(|other| *other != address);
            known.confirmed.take_if(|confirmed| *confirmed == address);
        }
    }
}
