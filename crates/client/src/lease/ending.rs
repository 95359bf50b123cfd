//! How a lease ends if its action has no result. Every wrapper decides this here.
//!
//! A record that is IN_PROGRESS with an expired lease is a *trace*: it tells the next holder that
//! the action may have had its effect. A release deletes the trace, so it is right only if no holder
//! can have had an effect.

use crate::lease::held::{Grant, Lost};

/// What happens to the record after its action has failed. [`Cause`] lists what overrides this
/// choice, such as `keep`, a lost lease or `max_hold`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum OnError {
    /// The record is deleted, and the next caller runs the action at once. This is right if the
    /// action had no effect. It does not apply after `keep`, a lost lease, or a SQL transaction
    /// that may have committed a receipt. If an earlier attempt may have run,
    /// `on_error(OnError::Release)` still releases, but a closure's `Release` counts as `Keep`.
    #[default]
    Release,
    /// Heartbeats stop and the lease expires. The next caller within the TTL then takes over and
    /// sees `may_have_run` or, in a manual scope, waits for an operator. Use this if the side
    /// effect may still happen, for example after a payment request has timed out.
    Keep,
    /// The lease ends at once or, after `keep` or a loss, is left to expire. The next caller takes
    /// over and sees `may_have_run` or, in a manual scope, waits for an operator. This is right if
    /// the action may have had its effect, and nothing of it is still under way.
    Abandon,
}

/// Why a holder ends its lease without a result. See [`Lease::end`](crate::Lease::end).
///
/// | cause | fresh grant | took over, or resumed | fresh grant in a manual scope |
/// |---|---|---|---|
/// | `NotBegun` | release | abandon | release |
/// | `Failed` | release, or abandon if the action has read `may_have_run` or `took_over` | abandon | abandon |
/// | `Chosen` | as chosen | as chosen | as chosen |
/// | `CutOff` | abandon | abandon | abandon |
/// | `Unsure` | keep | keep | keep |
/// | `Released` | release | release | release |
///
/// A lease that is lost, or whose action has called
/// [`LeaseHandle::keep`](crate::LeaseHandle::keep), is left to expire ("keep" in the table) for
/// every cause but `Released`. After a SQL transaction that may have committed a receipt (the row
/// with its result), or after `max_hold`, "release" in the table becomes "abandon" for every cause
/// but `Released`. `max_hold` does not count as a loss here. For a lock outside a manual scope,
/// `Failed` and `CutOff` count as `Chosen(OnError::Release)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The action never began.
    NotBegun,
    /// The action returned an error of its own, or panicked.
    Failed,
    /// The action failed, and the given policy decides whether the lease is released, abandoned or
    /// left to expire.
    Chosen(OnError),
    /// The action was cancelled, timed out or interrupted, and has stopped. The record stays, so
    /// the next holder sees `may_have_run`. For a lock outside a manual scope, this counts as
    /// [`OnError::Release`] instead.
    CutOff,
    /// The action may still be running, or its side effect may still happen. The lease is left to
    /// expire.
    Unsure,
    /// The program explicitly releases the lease, which deletes the record.
    Released,
}

impl Cause {
    /// The cause for a lock, which is released however its block has stopped. A manual scope keeps its
    /// rules.
    fn of_lock(self, grant: &Grant) -> Self {
        match self {
            Self::Failed | Self::CutOff if !grant.is_manual => Self::Chosen(OnError::Release),
            other => other,
        }
    }
}

/// How a lease ends without a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// The record is deleted. The next caller runs the action as if it were the first.
    Release,
    /// The lease ends at once, and the record stays. The next caller sees `may_have_run`. In a
    /// manual scope it waits for an operator.
    Abandon,
    /// Heartbeats stop, and the lease is left to expire. The next caller within the TTL then sees
    /// `may_have_run`. In a manual scope it waits for an operator.
    Keep,
}

/// What a holder knows when its action has stopped.
#[derive(Debug)]
pub(crate) struct Facts<'a> {
    pub(crate) grant: &'a Grant,
    pub(crate) lost: Option<Lost>,
    /// Whether the action has called `keep`, or its result is being recorded.
    pub(crate) is_kept: bool,
    pub(crate) is_lock: bool,
    /// Whether a receipt may have committed.
    pub(crate) has_receipt: bool,
    /// Whether the action checks first, and so relies on the trace of its own failure.
    pub(crate) has_asked: bool,
}

impl Ending {
    pub(crate) fn choose(cause: Cause, facts: &Facts<'_>) -> Self {
        // After `max_hold` the lease is still valid, and the next holder need not wait for it to expire.
        let is_past_max_hold = facts.lost == Some(Lost::MaxHold);
        let is_unsure = facts.is_kept || (facts.lost.is_some() && !is_past_max_hold);
        let cause = match cause {
            Cause::Released | Cause::Unsure | Cause::Chosen(OnError::Keep) => cause,
            _ if is_past_max_hold => Cause::CutOff,
            _ if facts.is_lock => cause.of_lock(facts.grant),
            Cause::Failed if facts.has_asked => Cause::Chosen(OnError::Abandon),
            _ => cause,
        };
        Self::of(cause, facts.grant, is_unsure, facts.has_receipt)
    }

    /// `is_unsure` means that the lease is lost, or that the action has said *perhaps*.
    fn of(cause: Cause, grant: &Grant, is_unsure: bool, has_receipt: bool) -> Self {
        match cause {
            Cause::Released => Self::Release,
            _ if is_unsure => Self::Keep,
            Cause::Unsure | Cause::Chosen(OnError::Keep) => Self::Keep,
            Cause::CutOff | Cause::Chosen(OnError::Abandon) => Self::Abandon,
            _ if has_receipt => Self::Abandon,
            Cause::NotBegun | Cause::Failed if grant.may_have_run() => Self::Abandon,
            Cause::Failed if grant.is_manual => Self::Abandon,
            Cause::NotBegun | Cause::Failed | Cause::Chosen(OnError::Release) => Self::Release,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tenure_state_machine::{Holder, Token, TookOver};

    use super::Ending::{Abandon, Keep, Release};
    use super::*;
    use crate::once::policy::Choice;

    /// The rule against which the clients of all languages are tested.
    const TABLE: &str = include_str!("../../../api/tests/endings.json");

    fn combinations(table: &Value) -> Vec<Value> {
        let mut all = vec![json!({})];
        for (input, values) in table["inputs"].as_object().unwrap() {
            for mut given in std::mem::take(&mut all) {
                for value in values.as_array().unwrap() {
                    given[input] = value.clone();
                    all.push(given.clone());
                }
            }
        }
        all.retain(|given| find(&table["impossible"], given).is_none());
        all
    }

    fn find<'a>(rows: &'a Value, given: &Value) -> Option<&'a Value> {
        rows.as_array().unwrap().iter().find(|row| {
            let when = row["when"].as_object().unwrap();
            when.iter().all(|(input, values)| values.as_array().unwrap().contains(&given[input]))
        })
    }

    /// The cause that a wrapper passes, which includes its `on_error`.
    fn cause_of(given: &Value) -> Option<Cause> {
        let on_error = match given["on_error"].as_str().unwrap() {
            "unset" => None,
            "release" => Some(OnError::Release),
            "abandon" => Some(OnError::Abandon),
            "keep" => Some(OnError::Keep),
            other => panic!("unknown on_error: {other}"),
        };
        let dropped = Choice(on_error).dropped::<()>();
        match given["cause"].as_str().unwrap() {
            // A wrapper with both settings replaces `NotBegun` as soon as it has the lease.
            "not_begun" if on_error.is_some() && given["lease"] == "past_max_hold" => Some(dropped),
            "not_begun" => Some(Cause::NotBegun),
            "failed" => Some(on_error.map_or(Cause::Failed, Cause::Chosen)),
            "cut_off" => Some(dropped),
            "unsure" => Some(Cause::Unsure),
            // There is no such cause: a dropped guard has failed, and a lock calls `release`.
            "left" => None,
            other => panic!("unknown cause: {other}"),
        }
    }

    fn grant_of(given: &Value) -> Grant {
        let previous =
            TookOver { token: Token::new(1).unwrap(), holder: Holder::default(), acquired_ms: 0 };
        Grant {
            took_over: (given["grant"] == "took_over").then_some(previous),
            resumed: given["grant"] == "resumed",
            is_manual: given["manual"].as_bool().unwrap(),
            ..Grant::default()
        }
    }

    #[test]
    fn a_lease_ends_as_the_shared_table_says() {
        let table: Value = serde_json::from_str(TABLE).unwrap();
        for given in combinations(&table) {
            let Some(cause) = cause_of(&given) else { continue };
            let grant = grant_of(&given);
            let facts = Facts {
                grant: &grant,
                lost: match given["lease"].as_str().unwrap() {
                    "held" => None,
                    "past_max_hold" => Some(Lost::MaxHold),
                    "lost" => Some(Lost::Expired),
                    other => panic!("unknown lease: {other}"),
                },
                is_kept: given["kept"].as_bool().unwrap(),
                is_lock: given["lock"].as_bool().unwrap(),
                has_receipt: given["receipt"].as_bool().unwrap(),
                has_asked: given["asked"].as_bool().unwrap(),
            };
            let row = find(&table["rows"], &given).unwrap();
            let expected = row["except"].get("rust").unwrap_or(&row["ending"]).as_str().unwrap();
            let chosen = format!("{:?}", Ending::choose(cause, &facts)).to_lowercase();
            assert_eq!(chosen, expected, "{given}: {}", row["why"]);
            assert_eq!(Ending::choose(Cause::Released, &facts), Release, "{given}");
        }
    }

    #[test]
    fn a_trace_is_deleted_only_if_no_holder_can_have_had_an_effect() {
        let grants = [(false, false), (true, false), (false, true), (true, true)]
            .map(|(resumed, is_manual)| Grant { resumed, is_manual, ..Grant::default() });
        for (cause, endings, if_unsure) in [
            (Cause::NotBegun, [Release, Abandon, Release, Abandon], Keep),
            (Cause::Failed, [Release, Abandon, Abandon, Abandon], Keep),
            (Cause::Chosen(OnError::Release), [Release; 4], Keep),
            (Cause::Chosen(OnError::Abandon), [Abandon; 4], Keep),
            (Cause::Chosen(OnError::Keep), [Keep; 4], Keep),
            (Cause::CutOff, [Abandon; 4], Keep),
            (Cause::Unsure, [Keep; 4], Keep),
            (Cause::Released, [Release; 4], Release),
        ] {
            for (grant, ending) in grants.iter().zip(endings) {
                assert_eq!(Ending::of(cause, grant, false, false), ending, "{cause:?} {grant:?}");
                assert_eq!(Ending::of(cause, grant, true, false), if_unsure, "{cause:?} {grant:?}");
                let releases = Ending::of(cause, grant, false, true) == Release;
                assert_eq!(releases, cause == Cause::Released, "{cause:?} with a receipt");
            }
        }
    }
}
