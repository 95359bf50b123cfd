//! What a fault is: which requests meet it, and what happens to them.
//!
//! A fault concerns requests of clients, whether they come as JSON or as frames. It is decided in
//! one place, [`Faults::meet`], before the request reaches a node. A request that a node forwards
//! for its client is not asked about again.
//!
//! Each command of a batch counts as a request, because clients gather calls into batches. A fault of
//! the connection takes the whole batch along. Any other concerns only the commands that meet it.

mod injected;
pub(crate) mod json;
mod requests;

use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::Code;
use tenure_api::frame::Ask;
use tenure_state_machine::{Holder, Name};

pub(crate) use injected::injected_reply;
pub use requests::Operation;
pub(crate) use requests::{Seen, change_refused, seen_in};

/// A fault to inject into the requests of a test. By default it affects only the next matching
/// request.
///
/// ```
/// use tenure_testing::{Fault, Operation};
///
/// // The second and the third complete in the scope `mail` take effect, and their callers do not
/// // hear of it.
/// let fault = Fault::lose_answer().on(Operation::Complete).scope("mail").skip(1).times(2);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "it must be given to a cluster"]
pub struct Fault {
    pub(crate) effect: Effect,
    pub(crate) on: Pattern,
    pub(crate) skip: u64,
    pub(crate) times: u64,
}

/// What happens to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    LoseRequest,
    LoseAnswer,
    /// The request is carried out before that, if it `commits`.
    Answer {
        code: Code,
        commits: bool,
    },
    Delay(Duration),
    RepeatAfter(Duration),
    Steal,
}

impl Effect {
    pub(crate) fn is_of_connection(self) -> bool {
        matches!(self, Self::LoseRequest | Self::LoseAnswer | Self::Delay(_))
    }
}

/// Which requests meet a fault. What is none matches everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Pattern {
    pub(crate) operation: Option<Operation>,
    pub(crate) scope: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) holder: Option<String>,
}

impl Fault {
    fn new(effect: Effect) -> Self {
        Self { effect, on: Pattern::default(), skip: 0, times: 1 }
    }

    /// Checks that the requests that meet the fault can have its answer.
    ///
    /// # Errors
    /// What is wrong with the answer.
    pub(crate) fn check(&self) -> Result<(), String> {
        match self.effect {
            Effect::Answer { code, .. } => injected::check(code, self.on.operation),
            Effect::LoseRequest
            | Effect::LoseAnswer
            | Effect::Delay(_)
            | Effect::RepeatAfter(_)
            | Effect::Steal => Ok(()),
        }
    }

    /// Breaks the connection before the request arrives, so the request is not executed.
    pub fn lose_request() -> Self {
        Self::new(Effect::LoseRequest)
    }

    /// Executes the request, and breaks the connection before the response arrives.
    pub fn lose_answer() -> Self {
        Self::new(Effect::LoseAnswer)
    }

    /// Responds with this error code. If the code means that the outcome is unknown, the request is
    /// executed first, unless you call [`Fault::without_commit`].
    pub fn answer(code: Code) -> Self {
        let commits = code.row().outcome == tenure_api::Outcome::Unknown;
        Self::new(Effect::Answer { code, commits })
    }

    /// Makes an injected error whose outcome is unknown skip the request instead of executing it
    /// first.
    pub fn without_commit(mut self) -> Self {
        if let Effect::Answer { commits, .. } = &mut self.effect {
            *commits = false;
        }
        self
    }

    /// Delays the request by this much cluster time.
    pub fn delay(by: Duration) -> Self {
        Self::new(Effect::Delay(by))
    }

    /// The request is carried out, and once more after this much of the cluster's time, as a
    /// duplicate that was stuck in the network.
    pub fn repeat_after(time: Duration) -> Self {
        Self::new(Effect::RepeatAfter(time))
    }

    /// Makes another holder, `test-thief`, take over the record just before the request arrives.
    pub fn steal() -> Self {
        Self::new(Effect::Steal)
    }

    /// Injects the fault only into requests for this operation.
    pub fn on(mut self, operation: Operation) -> Self {
        self.on.operation = Some(operation);
        self
    }

    /// Injects the fault only into requests for records in this scope.
    pub fn scope(mut self, scope: impl Into<String>) -> Self {
        self.on.scope = Some(scope.into());
        self
    }

    /// Injects the fault only into requests for records with this key.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.on.key = Some(key.into());
        self
    }

    /// Injects the fault only into acquires by this holder, and requests for records that it holds.
    pub fn holder(mut self, holder: impl Into<String>) -> Self {
        self.on.holder = Some(holder.into());
        self
    }

    /// Lets this number of matching requests pass before the fault is first injected.
    pub fn skip(mut self, requests: u64) -> Self {
        self.skip = requests;
        self
    }

    /// The number of matching requests into which the fault is injected: 1 by default.
    pub fn times(mut self, requests: u64) -> Self {
        self.times = requests;
        self
    }
}

/// A fault that a cluster has.
#[derive(Debug, Clone)]
pub(crate) struct Armed {
    pub(crate) id: u64,
    pub(crate) fault: Fault,
    /// How many requests have matched.
    matched: u64,
}

impl Armed {
    /// How many requests have met the fault.
    pub(crate) fn fired(&self) -> u64 {
        self.matched.saturating_sub(self.fault.skip).min(self.fault.times)
    }
}

/// What a request or a command of a batch meets, and the record that it concerns.
#[derive(Debug, Clone)]
pub(crate) struct Met {
    /// The position in the batch, or 0.
    pub(crate) place: usize,
    pub(crate) effect: Effect,
    pub(crate) name: Option<Name>,
}

/// The faults of a cluster, in the order in which they were armed.
#[derive(Debug, Default)]
pub(crate) struct Faults(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    armed: Vec<Armed>,
    last: u64,
}

impl Faults {
    /// Adds a fault and returns its id.
    pub(crate) fn arm(&self, fault: Fault) -> u64 {
        let mut state = self.0.lock();
        state.last += 1;
        let id = state.last;
        state.armed.push(Armed { id, fault, matched: 0 });
        id
    }

    /// Removes all faults and returns how many there were.
    pub(crate) fn clear(&self) -> usize {
        std::mem::take(&mut self.0.lock().armed).len()
    }

    /// All faults.
    pub(crate) fn list(&self) -> Vec<Armed> {
        self.0.lock().armed.clone()
    }

    /// The faults that this request meets. A command meets one at most: the first that matches and
    /// is not used up. The other faults wait for a later command. `holder_of` gives the holder of a
    /// record.
    pub(crate) fn meet(&self, ask: &Ask, holder_of: impl Fn(&Name) -> Option<Holder>) -> Vec<Met> {
        let (mut state, mut met) = (self.0.lock(), Vec::<Met>::new());
        if state.armed.is_empty() {
            return met;
        }
        let seen = seen_in(ask);
        for armed in &mut state.armed {
            let effect = armed.fault.effect;
            let excludes =
                |other: &Met| other.effect.is_of_connection() || effect.is_of_connection();
            let is_excluded = met.iter().any(excludes);
            for (place, its) in seen.iter().enumerate() {
                let is_taken = is_excluded || met.iter().any(|other| other.place == place);
                // If the command is taken, the fault waits for the next one.
                if is_taken && armed.matched >= armed.fault.skip
                    || !armed.fault.on.matches(its, &holder_of)
                {
                    continue;
                }
                let before = armed.fired();
                armed.matched = armed.matched.saturating_add(1);
                if armed.fired() > before {
                    met.push(Met { place, effect, name: its.name.cloned() });
                }
            }
        }
        met
    }
}

impl Pattern {
    fn matches(&self, seen: &Seen<'_>, holder_of: impl Fn(&Name) -> Option<Holder>) -> bool {
        let is = |wanted: &Option<String>, found: Option<&str>| {
            wanted.as_deref().is_none_or(|wanted| found == Some(wanted))
        };
        let by_holder = || {
            let held = || seen.name.and_then(&holder_of);
            let holder = seen.holder.cloned().or_else(held);
            is(&self.holder, holder.as_ref().map(Holder::as_str))
        };
        self.operation.is_none_or(|wanted| wanted == seen.operation)
            && is(&self.scope, seen.scope)
            && is(&self.key, seen.name.map(Name::key))
            && (self.holder.is_none() || by_holder())
    }
}

#[cfg(test)]
mod tests {
    use tenure_client::new_acquire;
    use tenure_state_machine::{Command, Release, Token};

    use super::*;

    fn name(key: &str) -> Name {
        Name::new("s", key).unwrap()
    }

    fn acquire(key: &str, holder: &str) -> Command {
        let holder = Holder::new(holder).unwrap();
        Command::Acquire(tenure_state_machine::Acquire { holder, ..new_acquire(name(key)) })
    }

    fn release(key: &str) -> Command {
        let token = Token::new(1).unwrap();
        Command::Release(Release { name: name(key), token, not_after_ms: None })
    }

    fn single(command: Command) -> Ask {
        Ask::Command { command, wait_ms: 0 }
    }

    fn meets(faults: &Faults, ask: &Ask) -> Option<Effect> {
        let held = |name: &Name| (name.key() == "mine").then(|| Holder::new("me").unwrap());
        faults.meet(ask, held).pop().map(|met| met.effect)
    }

    #[test]
    fn a_fault_skips_some_requests_and_is_used_up_after_others() {
        let faults = Faults::default();
        faults.arm(Fault::steal().on(Operation::Release).skip(1).times(2));
        let fired: Vec<bool> =
            (0..5).map(|_| meets(&faults, &single(release("k"))).is_some()).collect();
        assert_eq!(fired, [false, true, true, false, false]);
        assert_eq!(faults.list()[0].fired(), 2);
        assert_eq!((faults.clear(), faults.list().len()), (1, 0));
    }

    #[test]
    fn two_faults_for_one_request_fire_one_after_the_other() {
        let faults = Faults::default();
        faults.arm(Fault::lose_request());
        faults.arm(Fault::lose_answer());
        let ask = single(release("k"));
        assert_eq!(meets(&faults, &ask), Some(Effect::LoseRequest));
        assert_eq!(meets(&faults, &ask), Some(Effect::LoseAnswer));
        assert_eq!(meets(&faults, &ask), None);
    }

    #[test]
    fn a_holder_is_found_in_the_request_or_in_the_record_and_a_command_in_its_batch() {
        let faults = Faults::default();
        faults.arm(Fault::steal().holder("me").times(10));
        assert_eq!(meets(&faults, &single(acquire("k", "you"))), None);
        assert!(meets(&faults, &single(acquire("k", "me"))).is_some());
        assert_eq!(meets(&faults, &single(release("yours"))), None);
        let batch = Ask::Batch(vec![release("yours"), release("mine")]);
        let met =
            faults.meet(&batch, |name| (name.key() == "mine").then(|| Holder::new("me").unwrap()));
        assert_eq!((met.len(), met[0].place, &met[0].name), (1, 1, &Some(name("mine"))));
    }

    #[test]
    fn each_command_of_a_batch_counts_and_a_fault_of_the_connection_shares_it_with_no_other() {
        let faults = Faults::default();
        faults.arm(Fault::steal().skip(1).times(1));
        faults.arm(Fault::lose_answer().times(3));
        faults.arm(Fault::answer(Code::Overloaded).key("c").times(2));
        let batch = Ask::Batch(["a", "b", "c"].map(release).into());
        let next = || Vec::from_iter(faults.meet(&batch, |_| None).iter().map(|met| met.place));
        assert_eq!([next(), next(), next(), next()], [&[1, 2][..], &[0, 1, 2], &[2], &[]]);
    }
}
