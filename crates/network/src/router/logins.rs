//! Slows down callers without a valid credential.
//!
//! A secret has 256 random bits, so trying them is hopeless. But each try through a follower costs the
//! leader a request, and an old credential in a forgotten job would go on for ever.
//!
//! - After some failures in a row, an address must pause before its next try. The pause doubles
//!   with each further failure. A caller is never slowed down if its credential is valid by what this
//!   node has applied. Otherwise a holder behind the same address could lose its lease.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::Refusal;
use tenure_state_machine::access::{ClusterVerb, Need, Principal};
use tokio::time::Instant;

use crate::leader::gate::Gate;
use crate::request::origin::{Authority, Origin, Reach};
use crate::request::usage::Usage;

/// Failures in a row that cost no pause: a wrong setting in a few processes that start together.
const FREE: u32 = 10;
/// The first pause.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// An address is forgotten after this time without a failure.
const MEMORY: Duration = Duration::from_secs(5 * 60);
/// Most addresses that are remembered. When there are more, those that were quiet longest are
/// forgotten.
const REMEMBERED: usize = 10_000;

/// The failed logins of the last minutes.
#[derive(Debug)]
pub(crate) struct Logins {
    /// Knows which credentials are valid.
    gate: Arc<Gate>,
    failures: Mutex<Failures>,
    usage: Arc<Usage>,
}

/// The failures in a row from each address.
#[derive(Debug, Default)]
struct Failures(HashMap<IpAddr, InARow>);

#[derive(Debug, Clone, Copy)]
struct InARow {
    count: u32,
    last: Instant,
}

impl InARow {
    fn pause(&self) -> Duration {
        let doublings = self.count.saturating_sub(FREE);
        match doublings.checked_sub(1) {
            Some(doublings) => (PAUSE_MIN * (1 << doublings.min(16))).min(PAUSE_MAX),
            None => Duration::ZERO,
        }
    }
}

impl Failures {
    /// What is left of the pause of an address.
    fn pause_left(&self, from: IpAddr) -> Duration {
        let failures = self.0.get(&from);
        failures.map_or(Duration::ZERO, |row| row.pause().saturating_sub(row.last.elapsed()))
    }

    fn add(&mut self, from: IpAddr) {
        let now = Instant::now();
        self.make_room(now);
        let row = self.0.entry(from).or_insert(InARow { count: 0, last: now });
        *row = InARow { count: row.count.saturating_add(1), last: now };
    }

    /// Forgets what is old, and the older half if that is not enough.
    fn make_room(&mut self, now: Instant) {
        if self.0.len() < REMEMBERED {
            return;
        }
        self.0.retain(|_, row| now.duration_since(row.last) < MEMORY);
        if self.0.len() < REMEMBERED {
            return;
        }
        let mut times: Vec<Instant> = self.0.values().map(|row| row.last).collect();
        let middle = times.len() / 2;
        let (_, median, _) = times.select_nth_unstable(middle);
        let median = *median;
        self.0.retain(|_, row| row.last > median);
    }
}

impl Logins {
    pub(crate) fn new(gate: Arc<Gate>, usage: Arc<Usage>) -> Self {
        Self { gate, failures: Mutex::default(), usage }
    }
}

/// The caller of one HTTP request, or of all requests on a connection with frames.
#[derive(Debug)]
pub(crate) struct Login {
    logins: Arc<Logins>,
    from: IpAddr,
    authority: Authority,
}

impl Login {
    /// None if the caller needs no credential.
    pub(crate) fn new(logins: &Arc<Logins>, from: IpAddr, authority: Authority) -> Option<Self> {
        let Authority::Client(_) = authority else { return None };
        Some(Self { logins: Arc::clone(logins), from, authority })
    }

    /// The origin of its requests.
    pub(crate) fn origin(&self) -> Origin {
        Origin {
            reach: Reach::Cluster,
            authority: self.authority,
            from: Some(self.from),
            span: None,
        }
    }

    /// The credential that the caller has presented, valid or not.
    pub(crate) fn principal(&self) -> Option<Principal> {
        if let Authority::Client(principal) = self.authority { principal } else { None }
    }

    /// Whether the credential is valid by what this node has applied.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.logins.gate.check(None, self.authority).is_ok()
    }

    /// Whether the credential is an operator's by what this node has applied.
    pub(crate) fn operates(&self) -> bool {
        let need = Need::Cluster(ClusterVerb::Operate);
        self.logins.gate.check(Some(&need), self.authority).is_ok()
    }

    /// Checks that the caller may send a request now, and notes the use of its credential.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`], with the pause that is left.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        if let Authority::Client(Some(principal)) = &self.authority {
            self.logins.usage.note(principal.id, || self.is_authenticated());
        }
        let mut failures = self.logins.failures.lock();
        if !failures.0.contains_key(&self.from) {
            return Ok(());
        }
        if self.is_authenticated() {
            failures.0.remove(&self.from);
            return Ok(());
        }
        let left = failures.pause_left(self.from);
        if left.is_zero() {
            return Ok(());
        }
        let reason = "too many requests without a valid credential came from this address";
        let retry_after_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX).max(1);
        Err(Refusal::Overloaded { reason: reason.to_owned(), retry_after_ms })
    }

    /// The request was refused, because there is no valid credential.
    pub(crate) fn failed(&self) {
        self.logins.failures.lock().add(self.from);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::time::advance;

    use super::*;

    fn address(number: u32) -> IpAddr {
        Ipv4Addr::from_bits(number).into()
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_doubles() {
        let (mut failures, here) = (Failures::default(), address(1));
        for _ in 0..FREE {
            failures.add(here);
            assert_eq!(failures.pause_left(here), Duration::ZERO);
        }
        let mut pauses = Vec::new();
        for _ in 0..12 {
            failures.add(here);
            let pause = failures.pause_left(here);
            pauses.push(pause.as_millis());
            advance(pause).await;
            assert_eq!(failures.pause_left(here), Duration::ZERO);
        }
        assert_eq!(pauses[..4], [100, 200, 400, 800]);
        assert_eq!(pauses[11], 30_000);
        assert_eq!(failures.pause_left(address(2)), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_addresses_takes_bounded_memory() {
        let mut failures = Failures::default();
        for number in 0..3 * u32::try_from(REMEMBERED).unwrap() {
            failures.add(address(number));
            advance(Duration::from_millis(1)).await;
        }
        assert!(failures.0.len() <= REMEMBERED);
    }
}
