//! The requests and the log of a run, arranged by attempt and by grant.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_api::extension::Extension;
use tenure_api::frame::Ask;
use tenure_state_machine::{Acquire, Answer, Command, Token};

use super::users::PROBES;
use crate::gray::ms;
use crate::gray::tap::Request;
use crate::invariants::Logged;
use crate::trace::Trace;

/// One token, from the acquire that has drawn it to the command that has ended it.
pub(super) struct Grant<'a> {
    pub(super) token: Token,
    /// The acquire's name is that of the slot.
    pub(super) acquire: &'a Acquire,
    pub(super) start: Logged<'a>,
    /// The end of its lease after the last renewal, in cluster time.
    pub(super) until_ms: u64,
    /// A release, an abandon, a complete or a takeover.
    pub(super) end: Option<Logged<'a>>,
}

impl Grant<'_> {
    /// When the lease runs out by the clock of the leader that has written `reference`.
    pub(super) fn expiry(&self, reference: Logged<'_>) -> Duration {
        (reference.stamped + ms(self.until_ms)).saturating_sub(ms(reference.now_ms))
    }

    pub(super) fn took_over(&self) -> bool {
        matches!(self.start.answer, Answer::Acquired { took_over: Some(_), .. })
    }
}

/// Everything that concerns one attempt.
pub(super) struct Call<'a> {
    /// The acquire's name is that of the lock.
    pub(super) acquire: &'a Acquire,
    pub(super) limit: u16,
    pub(super) requests: Vec<&'a Request>,
    pub(super) withdrawals: Vec<&'a Request>,
    /// The attempt's acquires in the log, granted or not.
    pub(super) logged: Vec<Logged<'a>>,
}

pub(super) struct History<'a> {
    pub(super) requests: &'a [Request],
    pub(super) log: Vec<Logged<'a>>,
    /// In the order of the log.
    pub(super) grants: Vec<Grant<'a>>,
    /// By attempt.
    pub(super) calls: BTreeMap<&'a str, Call<'a>>,
    pub(super) probes: Vec<&'a Request>,
}

impl<'a> History<'a> {
    pub(super) fn new(requests: &'a [Request], mut log: Vec<Logged<'a>>) -> Self {
        log.retain(|logged| logged.command.name().is_some_and(|name| name.scope() != PROBES));
        let (grants, calls, probes) = Default::default();
        let mut history = Self { requests, log: log.clone(), grants, calls, probes };
        requests.iter().for_each(|request| history.add_request(request));
        log.into_iter().for_each(|logged| history.add_logged(logged));
        history
    }

    fn add_request(&mut self, request: &'a Request) {
        let Ask::Command { command: Command::Acquire(acquire), .. } = &request.ask else { return };
        if acquire.name.scope() == PROBES {
            return self.probes.push(request);
        }
        let limit = match request.extension {
            Some(Extension::Slot { limit } | Extension::Withdraw { limit }) => limit,
            _ => 1,
        };
        let (requests, withdrawals, logged) = Default::default();
        let new = Call { acquire, limit, requests, withdrawals, logged };
        let call = self.calls.entry(acquire.attempt.as_str()).or_insert(new);
        match request.extension {
            Some(Extension::Withdraw { .. }) => call.withdrawals.push(request),
            _ => call.requests.push(request),
        }
    }

    fn add_logged(&mut self, logged: Logged<'a>) {
        let last =
            self.grants.iter_mut().rfind(|it| Some(&it.acquire.name) == logged.command.name());
        if let Some(held) = last.filter(|grant| grant.end.is_none()) {
            match logged.answer {
                Answer::Extended { lease_until_ms, .. }
                | Answer::Acquired { lease_until_ms, resumed: true, .. } => {
                    held.until_ms = *lease_until_ms;
                }
                Answer::Acquired { .. }
                | Answer::Released
                | Answer::Abandoned
                | Answer::Completed(_) => held.end = Some(logged),
                _ => {}
            }
        }
        let Command::Acquire(acquire) = logged.command else { return };
        let call = self.calls.get_mut(acquire.attempt.as_str()).expect("a client has sent it");
        call.logged.push(logged);
        if let Answer::Acquired { token, lease_until_ms: until_ms, resumed: false, .. } =
            *logged.answer
        {
            self.grants.push(Grant { token, acquire, start: logged, until_ms, end: None });
        }
    }

    pub(super) fn call_of(&self, grant: &Grant<'_>) -> &Call<'a> {
        &self.calls[grant.acquire.attempt.as_str()]
    }

    pub(super) fn has_one_term(&self) -> bool {
        self.requests.iter().filter_map(|request| request.term).is_sorted_by(|a, b| a == b)
    }

    /// When the leader of `term` had committed this many probes in a row, all sent after `from`. Rounds
    /// stretch with the load and the faults, so the rules need no limits in milliseconds. Returns
    /// [`Duration::MAX`] if the term or the run has ended first.
    pub(super) fn after_rounds(&self, rounds: usize, term: u64, from: Duration) -> Duration {
        let later = &self.probes[self.probes.partition_point(|probe| probe.arrived <= from)..];
        let mut committed = later.iter().filter(|probe| {
            probe.term == Some(term) && probe.decided().is_some_and(|it| it.at.term == term)
        });
        committed.nth(rounds - 1).map_or(Duration::MAX, |probe| probe.ended)
    }

    pub(super) fn write_to(&self, trace: &Trace) {
        let requests = self.requests.iter().filter_map(|request| {
            let Request { node, term, extension, arrived, ended, .. } = request;
            let Ask::Command { command, wait_ms } = &request.ask else { return None };
            let (command, answer) = (describe(command), request.decided().map(|it| &it.answer));
            let outcome = match &request.reply {
                Some(Err(refusal)) => refusal.to_string(),
                _ => answer.map_or_else(|| "no response".to_owned(), describe_answer),
            };
            let asked = format!("{command} {extension:?}, wait {wait_ms}");
            Some((*arrived, format!("node {node} {term:?}: {asked} -> at {ended:?} {outcome}")))
        });
        let log = self.log.iter().map(|it| {
            let (command, answer) = (describe(it.command), describe_answer(it.answer));
            (it.stamped, format!("entry {} of term {}: {command} -> {answer}", it.index, it.term))
        });
        let mut lines: Vec<_> = requests.chain(log).collect();
        lines.sort_by_key(|(at, _)| *at);
        lines.into_iter().for_each(|(at, line)| trace.note(at.as_millis(), line));
    }
}

fn describe(command: &Command) -> String {
    let what = match command {
        Command::Acquire(it) => format!("acquire {} {}", it.holder.as_str(), it.attempt.as_str()),
        Command::Extend(it) => format!("extend {}", it.token),
        Command::Release(it) => format!("release {}", it.token),
        Command::Abandon(it) => format!("abandon {}", it.token),
        Command::Complete(it) => format!("complete {}", it.token),
        other => return format!("{other:?}"),
    };
    let name = command.name().expect("these commands have one");
    format!("{}/{} {what}", name.scope(), name.slot_number())
}

fn describe_answer(answer: &Answer) -> String {
    match answer {
        Answer::Replay(replay) => format!("the result of {}", replay.token),
        other => format!("{other:?}"),
    }
}
