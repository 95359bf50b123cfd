//! Decides when an overdue request leaves its node. It does no I/O and reads no clock.
//!
//! A delay alone never causes a second write. A request is resent only if the leader has changed
//! since its send and a later request has overtaken it, or if its node responds to no probe while
//! another node does. Nodes are known by their ids, so the rules also hold behind a load balancer.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_transport::MAX_QUIET;
use tokio::time::Instant;

const MIN_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(1);
/// The time between two rounds of probes. It grows with a request's age.
pub(super) const MIN_GAP: Duration = Duration::from_millis(50);
const MAX_GAP: Duration = Duration::from_secs(1);
/// The minimum time that a node gets to respond to a probe.
const SILENCE: Duration = Duration::from_millis(400);
/// A younger wait may be for a free record, and so is treated like any other request.
const PARKED: Duration = Duration::from_millis(800);
/// If the connection's liveness check is overdue, a wait is again treated like any other request.
const UNHEARD: Duration = MAX_QUIET.saturating_add(MIN_DELAY);
/// A frame has no term, so for this long the previous leader's name may be old news.
const RETURN: Duration = Duration::from_secs(5);
/// How long the region's node gets to hand a request back after a leader change.
const HOME_STAY: Duration = Duration::from_secs(1);
/// A look that is later than this shows that the client has stalled.
const STALL: Duration = Duration::from_millis(100);
/// A probe queues behind large requests. They get the time that this rate needs.
const BYTES_PER_SECOND: u32 = 32 * 1024;

/// What the nodes have responded.
#[derive(Debug, Default)]
pub(super) struct Overdue {
    last_response: Duration,
    leader: Option<u64>,
    /// The previous leader, and when a response first named another.
    left: Option<(u64, Instant)>,
    /// When the client learned of the last change that was no return.
    changed_at: Option<Instant>,
    /// When the request was sent whose response named the leader last.
    named_by_send_at: Option<Instant>,
    /// When the latest request was sent that has a response.
    responded_to: Option<Instant>,
    asked_at: Option<Instant>,
    suspects: BTreeMap<u64, Suspect>,
    named: BTreeMap<u64, Named>,
    /// How long the last connection to each node took to set up.
    setups: BTreeMap<u64, Duration>,
    last_setup: Duration,
}

/// What one node has said about the leader.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Named {
    /// The last leader that it has named.
    pub(super) leader: Option<u64>,
    /// Whether its latest response has named one.
    pub(super) is_current: bool,
}

/// A node that has not responded since it was probed, or replaced as the leader.
#[derive(Debug)]
struct Suspect {
    since: Instant,
    /// When its probe was sent, and the end of the time that it gets to respond.
    probe: Option<(Instant, Instant)>,
    is_silent: bool,
    is_replaced: bool,
}

/// The state of a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    pub(super) node: u64,
    /// When its last bytes arrived.
    pub(super) heard_at: Instant,
    /// The size of its large requests in flight.
    pub(super) bulk_bytes: usize,
}

/// A request without a response.
#[derive(Debug)]
pub(super) struct Pending {
    sent_at: Instant,
    overdue_at: Instant,
    is_wait: bool,
    /// Whether it went to the node of the client's region.
    pub(super) is_home: bool,
    /// When the next look is due.
    pub(super) look_at: Instant,
    was_excused: bool,
}

impl Pending {
    pub(super) fn new(sent_at: Instant, delay: Duration, is_wait: bool) -> Self {
        let overdue_at = sent_at + delay;
        Self {
            sent_at,
            overdue_at,
            is_wait,
            is_home: false,
            look_at: overdue_at,
            was_excused: false,
        }
    }

    /// After a stall of the client, the response may have arrived and not be read yet.
    fn is_excused(&mut self, now: Instant) -> bool {
        self.was_excused = !self.was_excused && now > self.look_at + STALL;
        self.was_excused
    }
}

/// What to do about a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Wait,
    /// Probe another node.
    Ask,
    /// Probe another node, and also the request's own.
    AskAndProbe,
    /// Probe another node. The request's own node has missed its probe so far, so it is also worth
    /// dialling an address that has led to that node before.
    AskAnywhere,
    Leave,
}

impl Overdue {
    /// After how long a response is overdue.
    pub(super) fn delay(&self) -> Duration {
        (self.last_response * 3 / 2).clamp(MIN_DELAY, MAX_DELAY)
    }

    /// After how long the next endpoint is dialled, too. That dial gets half of the time that is
    /// `left`, because a process's first TLS handshake can take much longer than later ones.
    pub(super) fn dial_delay(&self, left: Duration) -> Duration {
        (self.last_setup * 2).min(left / 2).clamp(MIN_DELAY, MAX_DELAY)
    }

    /// Notes how long a response took. A wait says nothing about the cluster's speed.
    pub(super) fn answered(&mut self, took: Duration, is_wait: bool) {
        if !is_wait {
            self.last_response = took;
        }
    }

    pub(super) fn connected(&mut self, node: u64, setup: Duration) {
        self.suspects.remove(&node);
        self.setups.insert(node, setup);
        self.last_setup = setup;
    }

    /// Notes any response, and the leader that it shows. Returns whether that is news: the leader
    /// has changed, or another node is found silent.
    pub(super) fn responded(
        &mut self,
        node: u64,
        sent_at: Instant,
        leader: Option<u64>,
        now: Instant,
    ) -> bool {
        let mut is_news = leader.is_some_and(|leader| self.name(leader, sent_at, now));
        let named = self.named.entry(node).or_default();
        *named = Named { leader: leader.or(named.leader), is_current: leader.is_some() };
        self.responded_to = self.responded_to.max(Some(sent_at));
        self.suspects.remove(&node);
        // A new leader names no leader in a refusal, so only a named suspect still leads.
        for (_, suspect) in self.suspects.iter_mut().filter(|(id, _)| Some(**id) != leader) {
            // Only a request that was sent after the allowance counts, so a stalled client blames
            // nobody.
            if !suspect.is_silent && suspect.probe.is_some_and(|(_, until)| sent_at >= until) {
                (suspect.is_silent, is_news) = (true, true);
            }
        }
        is_news
    }

    pub(super) fn named_by(&self, node: u64) -> Named {
        self.named.get(&node).copied().unwrap_or_default()
    }

    /// Whether a node has just named a leader, or is the leader, which names none in a refusal.
    pub(super) fn has_leader(&self, node: u64) -> bool {
        self.named_by(node).is_current || self.leader == Some(node)
    }

    /// Returns whether the leader has changed.
    fn name(&mut self, leader: u64, sent_at: Instant, now: Instant) -> bool {
        if Some(sent_at) < self.named_by_send_at {
            return false;
        }
        self.named_by_send_at = Some(sent_at);
        let Some(previous) = self.leader.replace(leader).filter(|known| *known != leader) else {
            return false;
        };
        let left = self.left.replace((previous, now));
        if left.is_some_and(|(node, at)| node == leader && now < at + RETURN) {
            return false;
        }
        self.changed_at = Some(now);
        self.suspect(previous, now).is_replaced = true;
        true
    }

    fn suspect(&mut self, node: u64, since: Instant) -> &mut Suspect {
        let new = Suspect { since, probe: None, is_silent: false, is_replaced: false };
        self.suspects.entry(node).or_insert(new)
    }

    /// Any bytes from a node count as a response.
    fn unheard(&mut self, link: Link) -> Option<&Suspect> {
        if self.suspects.get(&link.node)?.since < link.heard_at {
            self.suspects.remove(&link.node);
        }
        self.suspects.get(&link.node)
    }

    /// Whether new requests should avoid a connection to `node`. `link` is rarely called.
    pub(super) fn is_lost(&mut self, node: u64, link: impl FnOnce() -> Link) -> bool {
        self.suspects.contains_key(&node)
            && self.unheard(link()).is_some_and(|it| it.is_silent || it.is_replaced)
    }

    /// Decides about an overdue request, and sets the time of its next look.
    pub(super) fn look(&mut self, request: &mut Pending, link: Link, now: Instant) -> Step {
        let age = now.saturating_duration_since(request.sent_at);
        let parked_until = link.heard_at + UNHEARD;
        let is_parked = request.is_wait && age >= PARKED && now < parked_until;
        if !is_parked && request.is_excused(now) {
            request.look_at = now + MIN_GAP;
            return Step::Wait;
        }
        let (is_silent, probe) =
            self.unheard(link).map_or((false, None), |it| (it.is_silent, it.probe));
        let stay = if request.is_home { HOME_STAY } else { Duration::ZERO };
        let has_changed =
            self.changed_at.is_some_and(|at| at > request.sent_at && now >= at + stay);
        // If nothing has overtaken the request, a new connection would be slow, too.
        let is_overtaken = self.responded_to >= Some(request.overdue_at);
        if is_silent || (has_changed && is_overtaken && !is_parked) {
            return Step::Leave;
        }
        if is_parked {
            request.look_at = parked_until;
            return Step::Wait;
        }
        let gap = (age / 6).clamp(MIN_GAP, MAX_GAP);
        let pause = |from| from + (gap + gap / 5).min(MAX_GAP);
        if let Some(asked_at) = self.asked_at.filter(|at| now < *at + gap) {
            request.look_at = pause(asked_at);
            return Step::Wait;
        }
        (self.asked_at, request.look_at) = (Some(now), pause(now));
        match probe {
            Some((sent_at, _)) if now >= sent_at + MIN_GAP => Step::AskAnywhere,
            None if now >= link.heard_at + MIN_DELAY => {
                let until = now + self.allowance(link);
                self.suspect(link.node, now).probe = Some((now, until));
                Step::AskAndProbe
            }
            Some(_) | None => Step::Ask,
        }
    }

    fn allowance(&self, link: Link) -> Duration {
        let setup = self.setups.get(&link.node).copied().unwrap_or_default();
        let bytes = u32::try_from(link.bulk_bytes).unwrap_or(u32::MAX);
        SILENCE.max(setup * 2) + Duration::from_secs(1) * bytes / BYTES_PER_SECOND
    }
}

#[cfg(test)]
mod tests;
