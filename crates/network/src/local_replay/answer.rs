//! Answers duplicates from this node's own state, if the bound and the credential allow it.

use std::collections::HashSet;
use std::sync::Arc;

use tenure_api::View;
use tenure_api::frame::{Ask, Consistency, Decided, Reply, Waited};
use tenure_scheduler::Watcher;
use tenure_state_machine::access::Need;
use tenure_state_machine::{
    Acquire, AcquireVerdict, At, Command, Name, Record, Replay, State, Via, judge_acquire, time,
};
use tenure_storage::{Applied, StateStore};
use tokio::time::sleep;

use crate::leader::read_at;
use crate::leader::waiters::Waiters;
use crate::local_replay::bound::Bound;
use crate::local_replay::ticks::INTERVAL;
use crate::request::admitted::Admitted;
use crate::request::operation::Rules;
use crate::request::origin::Authority;

/// The answer to a duplicate, if this node knows it.
pub(crate) fn answer(state: &StateStore, bound: &Bound, admitted: &Admitted) -> Option<Reply> {
    let Admitted { ask, origin, .. } = admitted;
    let need = admitted.operation().rules().permission?;
    reply(ask, &completed(state, bound, name_of(ask)?, &need, origin.authority)?)
}

/// For each command of a batch, its answer if this node knows it.
pub(crate) fn batch(
    state: &StateStore,
    bound: &Bound,
    commands: &[Command],
    authority: Authority,
) -> Vec<Option<Decided>> {
    let mut named = HashSet::with_capacity(commands.len());
    let known = commands.iter().map(|command| {
        let (true, Command::Acquire(acquire)) = (named.insert(command.name()), command) else {
            return None;
        };
        let need = Rules::of(command).permission?;
        let Decided { answer, at } =
            decide(acquire, &completed(state, bound, &acquire.name, &need, authority)?)?;
        Some(Decided { answer, at: At { via: Some(Via::Local), ..at } })
    });
    known.collect()
}

/// A COMPLETE record that no leader has seen expire.
struct Completed {
    record: Arc<Record>,
    applied: Applied,
    /// The bound.
    latest_ms: u64,
}

/// The record, if this node may answer by it. If it could with a newer bound, it also asks for a tick.
fn completed(
    state: &StateStore,
    bound: &Bound,
    name: &Name,
    need: &Need<'_>,
    authority: Authority,
) -> Option<Completed> {
    if bound.fresh().is_zero() {
        return None;
    }
    let latest_ms = bound.latest_ms();
    // A caller is refused before the record is read.
    let clock_ms = latest_ms.unwrap_or_else(|| state.applied().clock_ms);
    if !is_allowed(state, need, authority, clock_ms) {
        return None;
    }
    // The router has loaded it, unless the disk is slow.
    let (record, applied) = state.read_cached(name)?;
    let record = record?;
    let State::Complete { expires_ms, .. } = &record.state else { return None };
    bound.want();
    let latest_ms = latest_ms.filter(|latest_ms| !time::has_passed(*expires_ms, *latest_ms))?;
    Some(Completed { record, applied, latest_ms })
}

/// Returns when this node knows the answer to a request that waits.
pub(crate) async fn wait(
    state: &StateStore,
    waiters: &Waiters,
    bound: &Bound,
    admitted: &Admitted,
) -> Reply {
    let place = name_of(&admitted.ask)
        .and_then(|name| waiters.watch(name, Watcher::OfState, admitted.owner).ok());
    let (Some(place), false) = (place, bound.fresh().is_zero()) else {
        // The leader answers alone.
        return std::future::pending().await;
    };
    loop {
        // Look after registering, so that no change is missed.
        if let Some(reply) = answer(state, bound, admitted) {
            return reply;
        }
        // The bound must be there when the completion comes.
        bound.want();
        tokio::select! {
            () = place.woken() => {}
            () = sleep(INTERVAL.min(bound.fresh() / 2)) => {}
        }
    }
}

/// A credential that expires before the bound may have expired.
fn is_allowed(state: &StateStore, need: &Need<'_>, authority: Authority, clock_ms: u64) -> bool {
    let Authority::Client(principal) = authority else { return true };
    let access = state.access();
    access.grants(principal.as_ref(), clock_ms).is_some_and(|grants| grants.allow(need))
}

/// The answer that the leader would give to an acquire.
fn decide(acquire: &Acquire, known: &Completed) -> Option<Decided> {
    if time::is_too_late(acquire.not_after_ms, known.latest_ms) {
        return None;
    }
    match judge_acquire(Some(&known.record), known.applied.clock_ms, acquire) {
        AcquireVerdict::Settled(answer) => Some(Decided { answer, at: read_at(known.applied) }),
        AcquireVerdict::Grant(_) | AcquireVerdict::Resume => None,
    }
}

/// The reply that the leader would give to any request.
fn reply(ask: &Ask, known: &Completed) -> Option<Reply> {
    let (record, at) = (&*known.record, read_at(known.applied));
    match ask {
        Ask::Command { command: Command::Acquire(acquire), .. } => {
            decide(acquire, known).map(Reply::Answer)
        }
        Ask::Get { .. } => Some(Reply::Record { view: Some(View::from(record)), at }),
        Ask::Wait { .. } => {
            let State::Complete { completed_ms, expires_ms, payload } = &record.state else {
                return None;
            };
            let waited = Waited::Complete(Replay {
                token: record.token,
                payload: payload.clone(),
                completed_ms: *completed_ms,
                expires_ms: *expires_ms,
            });
            Some(Reply::Waited { waited, at })
        }
        _ => None,
    }
}

/// The record that decides the answer, if a completion can.
fn name_of(ask: &Ask) -> Option<&Name> {
    match ask {
        Ask::Command { command: Command::Acquire(acquire), .. } => Some(&acquire.name),
        Ask::Get { name, consistency: Consistency::Linearizable } | Ask::Wait { name, .. } => {
            Some(name)
        }
        _ => None,
    }
}
