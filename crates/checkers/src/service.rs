//! Judges the service *during* a gray fault: one member is slow or full, but not dead.
//!
//! - **Available.** After a grace period, 99.9 % of the calls succeed, and the member does not lead.
//! - **Leases kept.** No holder loses its lease.
//! - **Detected.** The cluster names the member.
//! - **Recovered.** After the fault, the member is healthy and has caught up, without an operator.
//!
//! A busy machine must not fail a run, so these hold only with [`Deadlines`], in simulated time:
//!
//! - **Fast.** The p99 of those calls is at most twice that with the member dead.
//! - **Precise.** The member is named in time, and no other one after the grace period.

use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};
use tenure_api::health::{Condition, Health};

/// Fewer calls have no p99.
const MIN_CALLS: usize = 100;
/// A member with less lag has caught up.
const CAUGHT_UP_MS: u64 = 1000;

/// A call of a client, with its retries. All moments count from the start of the run.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Call {
    /// When the call was made.
    pub began: Duration,
    /// None if it has failed.
    pub latency: Option<Duration>,
}

impl Call {
    /// From the fields of the same names.
    #[must_use]
    pub fn new(began: Duration, latency: Option<Duration>) -> Self {
        Self { began, latency }
    }
}

/// What a node without the fault has said of its cluster.
#[derive(Debug, Clone)]
struct Status {
    at: Duration,
    leader: Option<u64>,
    health: Health,
}

impl Status {
    fn named(&self) -> impl Iterator<Item = (u64, Condition)> {
        let all = self.health.members.iter().map(|member| (member.id, member.condition));
        all.filter(|(_, condition)| !matches!(condition, Condition::Healthy | Condition::Unknown))
    }
}

/// Time limits from the start of the fault.
#[derive(Debug, Clone, Copy)]
pub struct Deadlines {
    served: Duration,
    named: Duration,
}

impl Deadlines {
    /// Until the service is back, and until the member is named.
    #[must_use]
    pub fn new(served: Duration, named: Duration) -> Self {
        Self { served, named }
    }
}

/// All that was observed in a run.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Observations {
    /// The member with the fault.
    pub member: u64,
    /// When the member had the fault.
    pub fault: Range<Duration>,
    /// When the member was dead, for comparison.
    pub dead: Range<Duration>,
    /// Calls at a fixed rate, whatever their latency.
    pub calls: Vec<Call>,
    /// Why holders have lost their leases.
    pub lost_leases: Vec<String>,
    statuses: Vec<Status>,
}

impl Observations {
    /// Notes what a node without the fault says.
    pub fn note(&mut self, at: Duration, leader: Option<u64>, health: Option<Health>) {
        self.statuses.push(Status { at, leader, health: health.unwrap_or_default() });
    }

    /// The time from the end of the fault until the member was back.
    #[must_use]
    pub fn recovery(&self) -> Option<Duration> {
        let back = self.statuses(self.fault.end..Duration::MAX).find(|status| {
            let member = status.health.members.iter().find(|member| member.id == self.member);
            member.is_some_and(|it| it.condition == Condition::Healthy && it.lag_ms < CAUGHT_UP_MS)
        });
        Some(back?.at - self.fault.end)
    }

    /// Returns the violations, and the figures for a report. Without deadlines, the grace period is
    /// two thirds of the fault.
    #[must_use]
    pub fn judge(&self, deadlines: Option<Deadlines>) -> (Vec<String>, Value) {
        let Self { member, fault, .. } = self;
        let grace = deadlines.map_or((fault.end - fault.start) * 2 / 3, |limits| limits.served);
        let judged = fault.start + grace..fault.end;
        let calls = self.calls(&judged).count();
        let failed = self.calls(&judged).filter(|call| call.latency.is_none()).count();
        let (p99, dead_p99) = (self.p99(&judged), self.p99(&self.dead));
        let named = self.statuses(fault.clone()).find_map(|status| {
            let (_, condition) = status.named().find(|(id, _)| id == member)?;
            Some((status.at - fault.start, condition.name()))
        });
        let led = self.statuses(fault.clone()).filter(|status| status.leader == Some(*member));
        let led = led.last().map(|status| status.at - fault.start);

        let mut wrong = Vec::new();
        if calls < MIN_CALLS || failed * 1000 > calls {
            wrong.push(format!("available: {} of {calls} calls succeeded", calls - failed));
        }
        if let Some(led) = led.filter(|led| *led > grace) {
            wrong.push(format!("available: node {member} still leads after {led:.1?}"));
        }
        wrong.extend(
            self.lost_leases.iter().map(|why| format!("leases kept: a lease was lost: {why}")),
        );
        if named.is_none() {
            wrong.push(format!("detected: health never reported node {member}"));
        }
        if self.recovery().is_none() {
            wrong.push(format!("recovered: node {member} is not reported healthy after the fault"));
        }
        if let Some(deadlines) = deadlines {
            if p99.zip(dead_p99).is_none_or(|(p99, dead)| p99 > dead * 2) {
                wrong
                    .push(format!("fast: the p99 is {p99:?}, and {dead_p99:?} with a dead member"));
            }
            if let Some((after, _)) = named.filter(|(after, _)| *after > deadlines.named) {
                wrong
                    .push(format!("precise: health reported node {member} only after {after:.1?}"));
            }
            let other = self.statuses(judged).flat_map(Status::named).find(|(id, _)| id != member);
            wrong
                .extend(other.map(|(id, it)| {
                    format!("precise: health reported node {id} as {}", it.name())
                }));
        }
        let ms = |time: Option<Duration>| time.map(|time| time.as_millis());
        let figures = json!({
            "calls": calls, "failed": failed, "p99_ms": ms(p99), "dead_p99_ms": ms(dead_p99),
            "led_ms": ms(led), "named_ms": ms(named.unzip().0), "condition": named.unzip().1,
            "recovery_ms": ms(self.recovery()),
        });
        (wrong, figures)
    }

    fn statuses(&self, during: Range<Duration>) -> impl Iterator<Item = &Status> {
        self.statuses.iter().filter(move |status| during.contains(&status.at))
    }

    fn calls(&self, during: &Range<Duration>) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(|call| during.contains(&call.began))
    }

    fn p99(&self, during: &Range<Duration>) -> Option<Duration> {
        let mut latencies: Vec<_> = self.calls(during).filter_map(|call| call.latency).collect();
        latencies.sort_unstable();
        (latencies.len() >= MIN_CALLS).then(|| latencies[latencies.len() * 99 / 100])
    }
}

#[cfg(test)]
mod tests {
    use tenure_api::health::MemberHealth;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Node 1 has a fault for 30 s, and leads for 3 s. There is a status and 100 calls a second.
    fn good() -> Observations {
        let (fault, dead) = (Duration::ZERO..SECOND * 30, SECOND * 40..SECOND * 50);
        let call = |n: u32| Call::new(SECOND * n / 100, (n > 300).then_some(SECOND / 100));
        let calls = (0..5000).map(call).collect();
        let mut run = Observations { member: 1, fault, dead, calls, ..Observations::default() };
        for second in 0..35 {
            let (mut health, mut member) = (Health::default(), MemberHealth::default());
            let is_sick = (2..33).contains(&second);
            member.id = 1;
            member.condition = if is_sick { Condition::SlowDisk } else { Condition::Healthy };
            health.members.push(member);
            run.note(SECOND * second, Some(if second < 3 { 1 } else { 2 }), Some(health));
        }
        run
    }

    #[test]
    fn each_violation_is_found_and_times_only_with_deadlines() {
        fn set(calls: &mut [Call], latency: Option<Duration>) {
            calls.iter_mut().for_each(|call| call.latency = latency);
        }
        type Change = fn(&mut Observations);
        let table: [(Change, &str, &str); 11] = [
            (|_| {}, "", ""),
            (|run| set(&mut run.calls[2900..2903], None), "available", "available"),
            (|run| set(&mut run.calls[600..603], None), "available", ""),
            (|run| run.calls.clear(), "available, fast", "available"),
            (|run| run.statuses[25].leader = Some(1), "available", "available"),
            (|run| run.lost_leases.push("expired".into()), "leases kept", "leases kept"),
            (|run| drop(run.statuses.drain(..30)), "detected", "detected"),
            (|run| run.statuses.truncate(33), "recovered", "recovered"),
            (|run| set(&mut run.calls[2900..2930], Some(SECOND / 40)), "fast", ""),
            (|run| drop(run.statuses.drain(..11)), "precise", ""),
            (|run| run.statuses[25].health.members[0].id = 3, "precise", ""),
        ];
        for (row, (change, timed, untimed)) in table.into_iter().enumerate() {
            let mut run = good();
            change(&mut run);
            let rules = |limits| {
                let wrong = run.judge(limits).0;
                wrong.iter().flat_map(|it| it.split(':').next()).collect::<Vec<_>>().join(", ")
            };
            let deadlines = Deadlines::new(SECOND * 5, SECOND * 10);
            assert_eq!([Some(deadlines), None].map(rules), [timed, untimed], "row {row}");
        }
    }
}
