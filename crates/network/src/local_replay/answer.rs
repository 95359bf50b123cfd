//! Answers duplicates: L6 and L7 of [`super`].

use tenure_api::View;
use tenure_api::frame::{Ask, Consistency, Decided, Reply, Waited};
use tenure_state_machine::{
    AcquireVerdict, Command, Name, Record, Replay, State, judge_acquire, time,
};
use tenure_storage::Applied;
use tokio::time::sleep;

use crate::leader::authorize::{self, Authority};
use crate::leader::{LeaderService, read_at};
use crate::local_replay::bound::Bound;
use crate::local_replay::ticks::INTERVAL;
use crate::request::admitted::Admitted;

/// The answer to a duplicate, if this node knows it. Each request that it could answer with a newer
/// bound also asks for a tick.
pub(crate) fn answer(leader: &LeaderService, bound: &Bound, admitted: &Admitted) -> Option<Reply> {
    let name = name_of(&admitted.ask).filter(|_| !bound.fresh().is_zero())?;
    let latest_ms = bound.latest_ms();
    // K4: before the record is read.
    let clock_ms = latest_ms.unwrap_or_else(|| leader.state.applied().clock_ms);
    if !is_allowed(leader, admitted, clock_ms) {
        return None;
    }
    // A read error stops the node by itself.
    let (record, applied) = leader.state.read(name).ok()?;
    let record = record?;
    let State::Complete { expires_ms, .. } = &record.state else { return None };
    bound.want();
    if time::has_passed(*expires_ms, latest_ms?) {
        return None;
    }
    reply(&admitted.ask, &record, applied, latest_ms?)
}

/// Returns when this node knows the answer to a request that waits.
pub(crate) async fn wait(leader: &LeaderService, bound: &Bound, admitted: &Admitted) -> Reply {
    let place = name_of(&admitted.ask).and_then(|name| leader.waiters.watch(name).ok());
    let (Some(place), false) = (place, bound.fresh().is_zero()) else {
        // The leader answers alone.
        return std::future::pending().await;
    };
    loop {
        // W1: look after registering, so that no change is missed.
        if let Some(reply) = answer(leader, bound, admitted) {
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

/// L7. A credential that expires before the bound may have expired.
fn is_allowed(leader: &LeaderService, admitted: &Admitted, clock_ms: u64) -> bool {
    let Authority::Client(principal) = admitted.origin.authority else { return true };
    let access = leader.state.access();
    let grants = access.grants(principal.as_ref(), clock_ms);
    let need = authorize::need(&admitted.ask);
    grants.is_some_and(|grants| authorize::check(Some(grants), need.as_ref()).is_ok())
}

/// The answer that the leader would give, from a COMPLETE record.
fn reply(ask: &Ask, record: &Record, applied: Applied, latest_ms: u64) -> Option<Reply> {
    let at = read_at(applied);
    match ask {
        Ask::Command { command: Command::Acquire(acquire), .. } => {
            if time::is_too_late(acquire.not_after_ms, latest_ms) {
                return None;
            }
            match judge_acquire(Some(record), applied.clock_ms, acquire) {
                AcquireVerdict::Settled(answer) => Some(Reply::Answer(Decided { answer, at })),
                AcquireVerdict::Grant(_) | AcquireVerdict::Resume => None,
            }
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
        Ask::Command { .. }
        | Ask::Batch(_)
        | Ask::List(_)
        | Ask::Change(_)
        | Ask::Credentials
        | Ask::Grants
        | Ask::Records(_)
        | Ask::Erase(_)
        | Ask::Quotas => None,
    }
}

/// The record that decides the answer, if a completion can.
fn name_of(ask: &Ask) -> Option<&Name> {
    match ask {
        Ask::Command { command: Command::Acquire(acquire), .. } => Some(&acquire.name),
        Ask::Get { name, consistency: Consistency::Linearizable } | Ask::Wait { name, .. } => {
            Some(name)
        }
        Ask::Command { .. }
        | Ask::Get { .. }
        | Ask::Batch(_)
        | Ask::List(_)
        | Ask::Change(_)
        | Ask::Credentials
        | Ask::Grants
        | Ask::Records(_)
        | Ask::Erase(_)
        | Ask::Quotas => None,
    }
}
