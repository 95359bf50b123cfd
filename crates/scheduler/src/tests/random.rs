//! Random schedules around one semaphore, with the real state machine behind the log. A waiter acts only
//! when it is woken, so a missed wake-up leaves it waiting at the end.

use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const SLOTS: u8 = 2;

struct World {
    leader: Leader,
    records: Records,
    /// By attempt, which is also the handle and the order of arrival.
    waiting: BTreeMap<u64, AcquirerId>,
    withdrawn: BTreeSet<u64>,
    /// Submitted, and not returned yet.
    open: BTreeSet<u64>,
    counts: BTreeMap<&'static str, u64>,
}

/// The request of every handover.
const HANDOVER: u64 = u64::MAX;

impl World {
    fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    fn slots(&mut self) -> Vec<Option<Record>> {
        (0..SLOTS).map(|slot| self.records.get(&name("a").slot(slot))).collect()
    }

    fn slots_of(&mut self, number: u64) -> usize {
        self.slots()
            .iter()
            .flatten()
            .filter(|it| it.is_held_by(&attempt("a", number).attempt))
            .count()
    }

    fn submit(&mut self, commands: Vec<Command>) {
        self.open.insert(self.leader.submit(commands));
    }

    fn join(&mut self, number: u64) {
        let waiters = &mut self.leader.scheduler.waiters;
        let id = waiters.join(&attempt("a", number), SLOTS.into(), number, 0, self.leader.now);
        self.waiting.insert(number, id);
        self.look(number);
    }

    fn leave(&mut self, number: u64) {
        let id = self.waiting.remove(&number).unwrap();
        self.leader.scheduler.waiters.leave(&id, false, self.leader.now);
    }

    /// What the node does for a waiter that is woken.
    fn look(&mut self, number: u64) {
        let (slots, holds) = (self.slots(), self.slots_of(number) > 0);
        let (Some(id), Some(term)) = (self.waiting.get(&number), self.leader.term) else { return };
        let waiters = &mut self.leader.scheduler.waiters;
        waiters.stand_by(id, None);
        match waiters.turn(id) {
            Turn::Proposed => return,
            turn if holds || turn == Turn::Dismissed => return self.leave(number),
            _ => {}
        }
        let free = Vec::from_iter((0..SLOTS).filter(|slot| slots[usize::from(*slot)].is_none()));
        let Some(reservation) = waiters.reserve(id, &free, false, term) else {
            return waiters.stand_by(id, Some((HANDOVER, term)));
        };
        for (_, earlier) in self.waiting.range(..number) {
            assert!(
                matches!(waiters.turn(earlier), Turn::Proposed | Turn::Dismissed),
                "arrival order"
            );
        }
        let acquire = Acquire { name: reservation.name.clone(), ..attempt("a", number) };
        let reserved = Some(Precondition::Reserved(reservation));
        self.open.insert(self.leader.submit_if(vec![Command::Acquire(acquire)], reserved));
    }

    fn wake(&mut self) {
        self.leader.woken().into_iter().for_each(|number| self.look(number));
    }

    fn release(&mut self, slot: u8) {
        if let Some(record) = &self.slots()[usize::from(slot)] {
            self.submit(vec![release(name("a").slot(slot), record.token)]);
        }
    }

    fn send(&mut self) {
        let sent = self.leader.flush().unwrap_or_default();
        assert!(sent.iter().all(|it| self.leader.left.is_waiting(it)), "claimed first");
        if let Some(entry) = self.leader.in_flight.back().filter(|_| !sent.is_empty()) {
            assert_eq!(entry.requests.iter().map(|it| it.0).sum::<usize>(), entry.commands.len());
            assert!(entry.commands.len() <= 256);
            for acquire in entry.commands.clone().iter().filter_map(Command::acquire) {
                let is_withdrawn =
                    self.withdrawn.contains(&acquire.attempt.as_str().parse().unwrap());
                assert_eq!(acquire.not_after_ms.is_some(), is_withdrawn);
                self.count(if is_withdrawn { "too late" } else { "acquire" });
            }
        }
        let in_flight = self.leader.in_flight.iter().flat_map(|entry| &entry.commands);
        assert!(in_flight.filter(|it| matches!(it, Command::Complete(_))).count() <= 1, "one copy");
        let rejected =
            std::mem::take(&mut self.leader.rejected).into_iter().map(|it| (it.0, "rejected"));
        for (request, how) in sent.into_iter().map(|it| (it, "sent")).chain(rejected) {
            assert!(request == HANDOVER || self.open.remove(&request), "returned once");
            self.count(if request == HANDOVER { "handover" } else { how });
        }
    }

    fn commit(&mut self) {
        if self.leader.in_flight.is_empty() {
            return;
        }
        let (before, commands) = (self.slots(), self.leader.commit());
        self.records.apply(1, commands);
        if self.slots() != before {
            self.leader.scheduler.waiters.applied(&[name("a")]);
        }
        for number in Vec::from_iter(self.waiting.keys().copied()) {
            assert!(self.slots_of(number) <= 1, "one slot per attempt");
        }
    }

    fn change_term(&mut self, term: Option<u64>) {
        for entry in self.leader.in_flight.drain(..) {
            self.leader.scheduler.finish(entry.in_flight, false, self.leader.now);
        }
        self.leader.term = term;
        self.leader.scheduler.waiters.wake_all();
    }

    fn step(&mut self, step: u64, rng: &mut StdRng) {
        match (rng.random_range(0..40), self.waiting.keys().copied().choose(rng)) {
            (0..4, _) => self.join(step),
            (4..6, Some(number)) if !self.withdrawn.contains(&number) => self.join(number),
            (6, Some(number)) => self.leave(number),
            (7, Some(number)) => {
                self.withdrawn.insert(number);
                self.leader.scheduler.withdraw(
                    &name("a"),
                    &attempt("a", number).attempt,
                    self.leader.now,
                );
            }
            (8, _) => self.leader.left.0.extend(self.open.iter().choose(rng)),
            (9, _) => self.change_term(rng.random_bool(0.8).then_some(step)),
            (10, _) => self.leader.now += ms(rng.random_range(0..1200)),
            (11, _) => self.submit(vec![extend("b"); rng.random_range(0..=128)]),
            (12..14, _) => self.submit(vec![complete("b", 1, 5000)]),
            (14..18, _) => self.release(rng.random_range(0..SLOTS)),
            (18..25, _) => self.wake(),
            (25..32, _) => self.send(),
            _ => self.commit(),
        }
    }
}

#[test]
fn every_proposal_returns_once_and_every_waiter_gets_its_turn() {
    let mut all = BTreeMap::new();
    for seed in 0..200 {
        let (records, waiting, withdrawn, open) = Default::default();
        let mut world =
            World { leader: Leader::new(), records, waiting, withdrawn, open, counts: all };
        let mut rng = StdRng::seed_from_u64(seed);
        (2..300).for_each(|step| world.step(step, &mut rng));
        if world.leader.term.is_none() {
            world.change_term(Some(300));
        }
        for _ in 0..80 {
            world.wake();
            (0..SLOTS).for_each(|slot| world.release(slot));
            world.send();
            while !world.leader.in_flight.is_empty() {
                world.commit();
            }
        }
        assert!(world.waiting.is_empty() && world.open.is_empty(), "seed {seed}");
        let waiters = &world.leader.scheduler.waiters;
        assert!(waiters.is_empty() && waiters.count() == 0, "seed {seed}");
        all = world.counts;
    }
    assert!(all.len() == 5 && all.values().all(|count| *count > 20), "{all:?}");
}
