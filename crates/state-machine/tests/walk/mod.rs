//! A random walk. Several state machines apply the same entries, and all invariants are checked
//! after each of them.
//!
//! - `machine` is the state machine under test.
//! - `replica` is sometimes dropped, and restored from a snapshot.
//! - `unpurged` never purges records.
//! - `oracle` computes the expected answers in a simple way.
//! - `checker` sees only commands and answers, and checks holders, tokens, the clock and lease endings.

pub(crate) mod cells;
pub(crate) mod generate;
mod invariants;
mod oracle;
pub(crate) mod several;
pub(crate) mod shrink;

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Once};

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng as _};
use tenure_state_machine::{
    Acquire, AcquireVerdict, Answer, Answers, Attempt, Command, Counters, Entry, Holder,
    MemoryStore, Name, Record, State, Store, apply, codec, judge_acquire, snapshot, time, visible,
};

use self::cells::Cells;
use self::invariants::Checker;
use self::oracle::{Kept, Oracle};

/// One step of a walk.
#[derive(Debug, Clone)]
pub(crate) enum Step {
    /// All state machines apply this entry.
    Entry(Entry),
    /// The replica is restored from a snapshot of the machine.
    Restore,
}

/// The state of a walk.
#[derive(Debug)]
pub(crate) struct Walk {
    machine: Machine,
    replica: Machine,
    unpurged: Machine,
    oracle: Oracle,
    checker: Checker,
    names: Vec<Name>,
    /// Number of commands so far.
    pub(crate) commands: usize,
    /// The cells of the table of rules that the commands have reached.
    pub(crate) cells: Cells,
}

/// The state machine under test.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Machine {
    counters: Counters,
    store: MemoryStore,
}

/// Runs a walk from a seed. On failure, returns a report with the seed, the error and a shortened
/// script.
pub(crate) fn walk(seed: u64, steps: usize) -> Result<(Walk, Vec<Step>), String> {
    let rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    walk_with(rng, steps).map_err(|report| format!("seed {seed}, {report}"))
}

/// Runs a walk with any random number generator.
pub(crate) fn walk_with(rng: impl Rng, steps: usize) -> Result<(Walk, Vec<Step>), String> {
    let mut walk = Walk::new();
    let mut generator = generate::Steps::new(rng);
    let mut done = Vec::with_capacity(steps);
    while done.len() < steps {
        let step = generator.next(&walk.oracle);
        done.push(step.clone());
        if let Err(failure) = caught(|| walk.step(&step)) {
            return Err(report(&failure, &done));
        }
    }
    Ok((walk, done))
}

fn report(failure: &str, steps: &[Step]) -> String {
    let again = |steps: &[Step]| {
        caught(|| {
            let mut walk = Walk::new();
            steps.iter().try_for_each(|step| walk.step(step))
        })
    };
    let shrunk = quietly(|| shrink::steps(steps, |steps| again(steps).is_err()));
    let shrunk_failure = again(&shrunk).err().unwrap_or_default();
    format!(
        "step {}: {failure}\n\nShrunk to {} steps: {shrunk_failure}\n\n{}",
        steps.len(),
        shrunk.len(),
        shrink::script(&shrunk)
    )
}

/// Runs without printing panics of this thread. Shortening a walk causes the same panic many times.
fn quietly<T>(run: impl FnOnce() -> T) -> T {
    thread_local! {
        static QUIET: Cell<bool> = const { Cell::new(false) };
    }
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if !QUIET.get() {
                usual(info);
            }
        }));
    });
    QUIET.set(true);
    let done = run();
    QUIET.set(false);
    done
}

/// Converts a panic, such as a failed assertion, into an error.
fn caught(run: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        Err(text
            .or_else(|| panic.downcast_ref::<&str>().map(|s| s.to_string()))
            .unwrap_or_default())
    })
}

impl Machine {
    fn apply(&mut self, entry: &Entry) -> Answers {
        let Ok(answers) = apply(&mut self.counters, &mut self.store, entry);
        answers
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        snapshot::write(&self.counters, &self.store, |chunk| bytes.extend_from_slice(chunk))
            .unwrap();
        bytes
    }

    fn record(&self, name: &Name) -> Option<Arc<Record>> {
        let Ok(record) = self.store.get(name);
        record
    }
}

impl Walk {
    fn new() -> Self {
        Self {
            machine: Machine::default(),
            replica: Machine::default(),
            unpurged: Machine::default(),
            oracle: Oracle::default(),
            checker: Checker::default(),
            names: generate::names(),
            commands: 0,
            cells: Cells::new(),
        }
    }

    /// The hash of the current state.
    pub(crate) fn hash(&self) -> String {
        let Machine { counters, store } = &self.machine;
        snapshot::hash(|sink| snapshot::write(counters, store, sink)).unwrap()
    }

    fn step(&mut self, step: &Step) -> Result<(), String> {
        if self.oracle.is_unsound {
            return Ok(());
        }
        match step {
            Step::Restore => {
                let restored = snapshot::restore(&self.machine.snapshot());
                let (counters, store) =
                    restored.map_err(|error| format!("complete snapshot: {error}"))?;
                self.replica = Machine { counters, store };
            }
            Step::Entry(entry) => self.entry(entry)?,
        }
        self.check_states()
    }

    fn entry(&mut self, entry: &Entry) -> Result<(), String> {
        self.check_reads(entry)?;
        let predicted = self.predict(entry);
        let before = self.machine.clone();
        let answers = self.machine.apply(entry);
        self.commands += entry.commands.len();

        if predicted.is_some() && predicted.as_ref() != answers.answers.first() {
            return Err(format!("a read would answer {predicted:?}, apply {answers:?}"));
        }
        self.check_answers(entry, &answers)?;
        self.checker.check(entry, &answers)?;

        let quiet = answers.answers.iter().all(changes_nothing);
        let last_token = before.counters.last_token;
        if quiet
            && (&before.store, last_token)
                != (&self.machine.store, self.machine.counters.last_token)
        {
            return Err(format!("pure refusal: {answers:?} changed a record"));
        }

        // The replica gets the entry through the codec, as a real one does.
        let entry_again: Entry = codec::decode(&codec::encode(entry).unwrap()).unwrap();
        if self.replica.apply(&entry_again) != answers {
            return Err("equal replicas: the replica answers otherwise".to_owned());
        }
        self.check_unpurged(entry, &answers)
    }

    /// Compares the answers with those of the oracle, and records the cells.
    fn check_answers(&mut self, entry: &Entry, answers: &Answers) -> Result<(), String> {
        self.oracle.stamp(entry.stamp_ms);
        if answers.now_ms != self.oracle.now {
            return Err(format!("the clock is {}, not {}", answers.now_ms, self.oracle.now));
        }
        for (slot, (command, got)) in entry.commands.iter().zip(&answers.answers).enumerate() {
            let mut cells = Vec::new();
            let want = self.oracle.command(command, &mut cells);
            if *got != want {
                let cell = cells.first();
                return Err(format!("slot {slot}, {cell:?}: {got:?} instead of {want:?}"));
            }
            for cell in cells {
                *self.cells.entry(cell).or_default() += 1;
            }
        }
        Ok(())
    }

    /// A state machine that never purges gives the same answers and tokens.
    fn check_unpurged(&mut self, entry: &Entry, answers: &Answers) -> Result<(), String> {
        if self.oracle.had_quotas {
            return Ok(());
        }
        let is_purge = |command: &Command| matches!(command, Command::Purge(_));
        let mut kept = entry.clone();
        kept.commands.retain(|command| !is_purge(command));
        let without = self.unpurged.apply(&kept);
        let with = entry.commands.iter().zip(&answers.answers);
        let with = with.filter(|(command, _)| !is_purge(command)).map(|(_, answer)| answer);
        if !with.eq(&without.answers) || self.unpurged.counters != self.machine.counters {
            return Err(format!("invisible purge: without purges the answers are {without:?}"));
        }
        Ok(())
    }

    /// Checks the states after a step.
    fn check_states(&mut self) -> Result<(), String> {
        let clock = self.machine.counters.clock_ms;
        if self.machine.snapshot() != self.replica.snapshot() || self.machine != self.replica {
            return Err(
                "equal replicas, complete snapshot: the replica has another state".to_owned()
            );
        }
        if self.machine.counters.last_token != self.oracle.tokens {
            return Err(format!("rising tokens: the last token is not {}", self.oracle.tokens));
        }
        let store = &self.machine.store;
        let mut index: Vec<_> = store.records().map(|(name, r)| (r.deadline_ms(), name)).collect();
        index.sort();
        if !index.into_iter().eq(store.deadlines()) {
            return Err("exact index: the deadline index differs from the records".to_owned());
        }
        if store.records().count() != self.oracle.kept.len() {
            return Err("a purge deleted too much or too little".to_owned());
        }
        let quotas = &self.machine.counters.quotas;
        for quota in &self.oracle.quotas {
            let found = quotas.iter().find(|(found, _)| found.scope == quota.scope);
            let (used, expected) = (found.map(|(_, used)| used), self.oracle.used(quota));
            if used != Some(expected) {
                return Err(format!("{used:?} used instead of {expected}: {quota:?}"));
            }
        }
        for name in &self.names {
            let record = visible(self.machine.record(name), clock);
            let is_same = record == visible(self.unpurged.record(name), clock);
            if !is_same && !self.oracle.had_quotas {
                return Err(format!("invisible purge: without purges {name} is another record"));
            }
            let (column, kept) = self.oracle.get(name);
            if !is_as_expected(kept, record.as_deref(), clock) {
                return Err(format!("get {name}: {record:?} instead of {kept:?}"));
            }
            let state = match record.as_deref().map(|record| &record.state) {
                None => "absent",
                Some(State::InProgress { .. }) => "in_progress",
                Some(State::Complete { .. }) => "complete",
            };
            *self.cells.entry(("get", column, state)).or_default() += 1;
        }
        Ok(())
    }

    /// The answer that a read would give to the first command. None unless it is an acquire that
    /// changes nothing.
    fn predict(&self, entry: &Entry) -> Option<Answer> {
        let Some(Command::Acquire(acquire)) = entry.commands.first() else { return None };
        let clock = self.machine.counters.clock_ms.max(entry.stamp_ms);
        match judge_acquire(self.machine.record(&acquire.name).as_deref(), clock, acquire) {
            AcquireVerdict::Settled(answer) => Some(answer),
            AcquireVerdict::Grant(_) | AcquireVerdict::Resume => None,
        }
    }

    /// If no deadline of a record lies between the clock and the stamp, a read at the clock must
    /// give the same answer as one at the stamp.
    fn check_reads(&self, entry: &Entry) -> Result<(), String> {
        let clock = self.machine.counters.clock_ms;
        let present = clock.max(entry.stamp_ms);
        for (name, record) in self.machine.store.records() {
            let says = |clock| {
                let verdict = judge_acquire(Some(record), clock, &probe(name));
                let verdict = match verdict {
                    AcquireVerdict::Settled(answer) => cells::label(&answer),
                    AcquireVerdict::Grant(None) => "acquired",
                    AcquireVerdict::Grant(Some(_)) => "took_over",
                    AcquireVerdict::Resume => "resumed",
                };
                (verdict, visible(Some(record), clock).is_some())
            };
            if !record.turns_between(clock, present) && says(clock) != says(present) {
                return Err(format!("{name} turns between {clock} and {present}: {record:?}"));
            }
        }
        Ok(())
    }
}

/// An acquire with an attempt that walks do not use.
fn probe(name: &Name) -> Acquire {
    Acquire {
        name: name.clone(),
        attempt: Attempt::new("probe").unwrap(),
        holder: Holder::default(),
        lease_ms: 2,
        ttl_ms: 1,
        fingerprint: None,
        not_after_ms: None,
    }
}

/// Whether an answer means that no record changed.
fn changes_nothing(answer: &Answer) -> bool {
    !matches!(
        answer,
        Answer::Acquired { .. }
            | Answer::Completed(_)
            | Answer::Released
            | Answer::Extended { .. }
            | Answer::Purged { deleted: 1.., .. }
            | Answer::Erased { deleted: 1.., .. }
    )
}

/// Whether the record is as the oracle expects, as far as a get shows it.
fn is_as_expected(kept: Option<&Kept>, record: Option<&Record>, clock: u64) -> bool {
    let (Some(kept), Some(record)) = (kept, record) else {
        return kept.is_none() && record.is_none();
    };
    let times = match &record.state {
        State::InProgress { lease_until_ms, ttl_until_ms, .. } => {
            *lease_until_ms == kept.lease_end
                && *ttl_until_ms == kept.ttl_end
                && time::left(*lease_until_ms, clock) == kept.lease_end.saturating_sub(clock)
        }
        State::Complete { expires_ms, .. } => *expires_ms == kept.ttl_end,
    };
    times && record.token.get() == kept.token
}
