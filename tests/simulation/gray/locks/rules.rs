//! The invariants of locks. Each violation begins with the name of its invariant. The blocks in
//! [`super::users`] check one more, *at most N holders*.

use std::time::Duration;

use tenure_api::frame::Ask;
use tenure_state_machine::{Answer, Command};

use super::history::{Call, Grant, History};
use super::users::{BULK, Notes, STEADY};
use crate::gray::ms;
use crate::gray::tap::Request;
use crate::invariants::Logged;

/// The rounds within which a leader acts on an event. It may need a read index and a log entry.
const REACTION: usize = 3;
/// The rounds for which a free slot may stay unused. Waiters that have left can each cost one.
const IDLE: usize = 8;
/// The largest error when a stamp is converted to the time of the run.
const ROUNDING: Duration = ms(5);

/// Returns a description if the grant violates the invariant.
type Rule = fn(&History<'_>, &Grant<'_>, &mut Notes) -> Option<String>;

const RULES: [(&str, Rule); 7] = [
    ("one slot per attempt", one_slot_per_attempt),
    ("waiters in order", waiters_in_order),
    ("no idle lock", no_idle_lock),
    ("no grant without a caller", no_grant_without_a_caller),
    ("a withdrawal ends its grant", withdrawal_ends_its_grant),
    ("a withdrawal ends no other grant", withdrawal_ends_no_other_grant),
    ("an operator completes no valid lease", operator_completes_no_valid_lease),
];

pub(super) fn check(history: &History<'_>, notes: &mut Notes) {
    for grant in history.grants.iter().filter(|grant| grant.acquire.name.scope() != BULK) {
        notes.seen.count("takeovers", grant.took_over().into());
        for (invariant, rule) in RULES {
            let violation = rule(history, grant, notes);
            notes.wrong.extend(violation.map(|text| report(invariant, grant, &text)));
        }
    }
}

/// While the leader stays, neither the load nor the other processes may harm a well-behaved user.
pub(super) fn check_service(history: &History<'_>, notes: &mut Notes) {
    notes.seen.count("runs with one leader", 1);
    for grant in history.grants.iter().filter(|grant| grant.acquire.holder.as_str() == STEADY) {
        if grant.end.is_none_or(|end| end.now_ms >= grant.until_ms) {
            notes.wrong.push(report("a live process ends its leases", grant, "was left to expire"));
        }
    }
    let refused = history.probes.iter().find(|probe| matches!(probe.reply, Some(Err(_))));
    notes.wrong.extend(refused.map(|probe| format!("a light user is served: {probe:?}")));
}

fn report(invariant: &str, Grant { token, acquire, start, .. }: &Grant<'_>, text: &str) -> String {
    let (scope, slot, at) = (acquire.name.scope(), acquire.name.slot_number(), start.stamped);
    format!("{invariant}: token {token} of {scope}/{slot}, granted at {at:?}, {text}")
}

fn one_slot_per_attempt(
    history: &History<'_>,
    grant: &Grant<'_>,
    notes: &mut Notes,
) -> Option<String> {
    let (call, start) = (history.call_of(grant), grant.start);
    let is_resumed = |it: &Logged<'_>| matches!(it.answer, Answer::Acquired { resumed: true, .. });
    notes
        .seen
        .count("resumed slots", (call.limit > 1 && call.logged.iter().any(is_resumed)).into());
    let other =
        history.grants.iter().take_while(|other| other.token < grant.token).find(|other| {
            other.acquire.attempt == grant.acquire.attempt
                && other.end.is_none_or(|end| end.index > start.index)
        })?;
    Some(format!("went to the attempt that still had token {}", other.token))
}

/// A grant overtakes nobody who has the same limit and has queued earlier in the same term. A caller
/// whose wait is over does not queue. The waiters of a frozen holder get a response, so they do not
/// count until they are back.
fn waiters_in_order(history: &History<'_>, grant: &Grant<'_>, notes: &mut Notes) -> Option<String> {
    let (winner, Logged { term, stamped, index, .. }) = (history.call_of(grant), grant.start);
    let reacted = |from| history.after_rounds(REACTION, term, from);
    let had_its_turn = |call: &Call<'_>| {
        let is_replay =
            |it: &&Request| it.decided().is_some_and(|it| matches!(it.answer, Answer::Replay(_)));
        call.logged
            .iter()
            .any(|it| it.index < index && matches!(it.answer, Answer::Acquired { .. }))
            || call.requests.iter().any(is_replay)
    };
    let wait_is_over =
        winner.requests.iter().any(|it| it.arrived + it.wait() <= stamped + ROUNDING);
    if wait_is_over || had_its_turn(winner) {
        return None;
    }
    let (arrived, afterwards) = (winner.requests.first()?.arrived, reacted(stamped));
    for rival in history.calls.values() {
        if rival.limit != winner.limit || rival.acquire.name != winner.acquire.name {
            continue;
        }
        let requests = || rival.requests.iter().filter(|it| it.term == Some(term));
        let waits = requests().any(|it| it.ended > afterwards && reacted(it.arrived) < stamped);
        let is_withdrawn = rival.withdrawals.iter().any(|it| it.arrived <= afterwards);
        // Acquires for different slots can enter the log in any order.
        let is_proposed =
            |it: &Logged<'_>| it.stamped <= afterwards && reacted(it.stamped) >= stamped;
        if !waits || is_withdrawn || had_its_turn(rival) || rival.logged.iter().any(is_proposed) {
            continue;
        }
        notes.seen.count("waiters compared", 1);
        // An attempt keeps its position from one request to the next.
        if let Some(first) = requests().find(|it| reacted(it.arrived) < it.ended.min(arrived)) {
            let (attempt, since) = (rival.acquire.attempt.as_str(), first.arrived);
            return Some(format!("overtook {attempt}, which has waited since {since:?}"));
        }
    }
    None
}

/// After a grant has ended or expired, its slot does not stay free while a request waits for it.
fn no_idle_lock(history: &History<'_>, grant: &Grant<'_>, notes: &mut Notes) -> Option<String> {
    let name = &grant.acquire.name;
    // A completed slot is out of use.
    let completes = |it: &Logged<'_>| matches!((it.command, it.answer), (Command::Complete(it), Answer::Completed(_)) if it.token == grant.token);
    if history.log.iter().any(completes) {
        return None;
    }
    let next = history.grants.iter().find(|it| it.token > grant.token && it.acquire.name == *name);
    let [ended, taken] = [grant.end, next.map(|next| next.start)]
        .map(|it| it.map_or(Duration::MAX, |it| it.stamped));
    let (lock, slot) = (name.slot(0), u16::from(name.slot_number()));
    let calls = history.calls.values().filter(|it| it.limit > slot && it.acquire.name == lock);
    let mut is_awaited = false;
    for request in calls.flat_map(|call| &call.requests).filter(|it| it.arrived < taken) {
        let Some(term) = request.term.filter(|_| request.ended > grant.start.stamped) else {
            continue;
        };
        let Some(reference) = history.log.iter().find(|it| it.term == term) else { continue };
        let since = grant.expiry(*reference).min(ended).max(request.arrived);
        is_awaited |= since < request.ended;
        let limit = history.after_rounds(IDLE, term, since);
        if limit < request.ended.min(taken) {
            return Some(format!("left its slot free from {since:?} to {limit:?} for {request:?}"));
        }
    }
    notes.seen.count("slots freed for a waiter", is_awaited.into());
    None
}

fn no_grant_without_a_caller(
    history: &History<'_>,
    grant: &Grant<'_>,
    _: &mut Notes,
) -> Option<String> {
    let Logged { term, stamped, .. } = grant.start;
    let earlier =
        history.call_of(grant).requests.iter().filter(|it| it.arrived <= stamped + ROUNDING);
    let left = earlier.map(|request| request.ended).max()?;
    (history.after_rounds(REACTION, term, left) < stamped)
        .then(|| format!("went to a caller that had left at {left:?}"))
}

/// Once a leader has confirmed a withdrawal, the attempt holds nothing for the rest of the term.
fn withdrawal_ends_its_grant(
    history: &History<'_>,
    grant: &Grant<'_>,
    _: &mut Notes,
) -> Option<String> {
    history.call_of(grant).withdrawals.iter().find_map(|withdrawal| {
        let at =
            withdrawal.decided().map(|it| it.at).filter(|at| withdrawal.term == Some(at.term))?;
        (grant.start.term <= at.term && grant.end.is_none_or(|end| end.index > at.index))
            .then(|| format!("was held after the withdrawal at entry {}", at.index))
    })
}

/// If no client has asked to end a grant by its token, its own attempt must have been withdrawn.
fn withdrawal_ends_no_other_grant(
    history: &History<'_>,
    grant: &Grant<'_>,
    notes: &mut Notes,
) -> Option<String> {
    let end = grant.end.filter(|end| matches!(end.answer, Answer::Released | Answer::Abandoned))?;
    let is_earlier = |request: &Request| request.arrived <= end.stamped + ROUNDING;
    let asks_for_it = |request: &Request| match &request.ask {
        Ask::Command { command, .. } => command == end.command,
        Ask::Batch(commands) => commands.contains(end.command),
        _ => false,
    };
    if history.requests.iter().take_while(|it| is_earlier(it)).any(asks_for_it) {
        return None;
    }
    notes.seen.count("withdrawn grants", 1);
    if !history.call_of(grant).withdrawals.iter().any(|it| is_earlier(it)) {
        return Some(format!("was ended by entry {}, which nobody had asked for", end.index));
    }
    (grant.took_over() && *end.answer == Answer::Released)
        .then(|| "was released, which hides its takeover from the next holder".to_owned())
}

/// Only operators complete these records.
fn operator_completes_no_valid_lease(
    _: &History<'_>,
    grant: &Grant<'_>,
    notes: &mut Notes,
) -> Option<String> {
    let end = grant.end.filter(|end| matches!(end.answer, Answer::Completed(_)))?;
    notes.seen.count("operator completes", 1);
    (end.now_ms < grant.until_ms).then(|| format!("was completed by entry {}", end.index))
}
