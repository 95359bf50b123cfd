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
    waiting: BTreeMap<u64, Waiter>,
    /// The waiter that waits for each proposal.
    proposed: BTreeMap<u64, u64>,
    /// The outcomes of handovers whose waiters have not looked yet.
    delivered: BTreeMap<u64, Ending>,
    /// The waiters that have seen their handover, and wait for its outcome.
    handed_over: BTreeSet<u64>,
    withdrawn: BTreeSet<u64>,
    /// Submitted, and not returned yet.
    open: BTreeSet<u64>,
    counts: BTreeMap<&'static str, u64>,
}

impl World {
    fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    fn slots(&mut self) -> Vec<Option<Arc<Record>>> {
        self.records.slots(SLOTS)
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
        let waiter = self.leader.waiter(number, SLOTS.into());
        self.leave(number);
        self.waiting.insert(number, waiter);
        self.look(number, false);
    }

    fn leave(&mut self, number: u64) {
        let Some(waiter) = self.waiting.remove(&number) else { return };
        self.leader.scheduler.waiters.end(&waiter, self.leader.now);
        self.proposed.retain(|_, of| *of != number);
        self.delivered.remove(&number);
        self.handed_over.remove(&number);
    }

    /// What the node does for a waiter that is woken.
    fn look(&mut self, number: u64, is_over: bool) {
        let slots = self.slots();
        let is_busy =
            self.handed_over.contains(&number) || self.proposed.values().any(|it| *it == number);
        let (Some(waiter), false) = (self.waiting.get_mut(&number), is_busy) else { return };
        let waiters = &mut self.leader.scheduler.waiters;
        let term = match (waiters.look(waiter, is_over), self.leader.term) {
            (Look::HandedOver { .. }, _) => {
                return match self.delivered.remove(&number) {
                    Some(ending) => self.end(number, ending),
                    None => drop(self.handed_over.insert(number)),
                };
            }
            (Look::Dismissed, _) => return self.leave(number),
            (Look::Undecided, _) | (_, None) => return,
            (Look::Read { .. }, Some(term)) => term,
        };
        match waiters.step(waiter, &slots_at(&slots, term, 1)) {
            Step::Answer(_) | Step::Superseded => {
                assert!(is_over, "it gives up only when its wait is over");
                self.leave(number);
            }
            Step::Confirm => self.look(number, is_over),
            Step::Sleep { .. } => assert!(!is_over, "its wait is over"),
            Step::Propose { reservation, .. } => self.propose(number, reservation, is_over),
        }
    }

    fn propose(&mut self, number: u64, reservation: Reservation, is_over: bool) {
        if !is_over && self.slots_of(number) == 0 {
            for (_, earlier) in self.waiting.range(..number) {
                let turn = self.leader.scheduler.waiters.turn(&earlier.id);
                assert!(matches!(turn, Turn::Proposed | Turn::Dismissed), "arrival order");
            }
        }
        let acquire = Acquire { name: reservation.name.clone(), ..attempt("a", number) };
        let reserved = Some(Precondition::Reserved(reservation));
        let request = self.leader.submit_if(vec![Command::Acquire(acquire)], reserved);
        self.open.insert(request);
        self.proposed.insert(request, number);
    }

    /// Gives a waiter the outcome of its acquire.
    fn deliver(&mut self, to: &Requester<u64, u64>, ending: Ending) {
        match *to {
            Requester::Request(request) => {
                self.proposed.remove(&request).into_iter().for_each(|it| self.end(it, ending));
            }
            Requester::Handover(number) if self.handed_over.remove(&number) => {
                self.end(number, ending);
            }
            Requester::Handover(number) => drop(self.delivered.insert(number, ending)),
        }
    }

    fn end(&mut self, number: u64, ending: Ending) {
        match self.waiting.get_mut(&number).unwrap().after(ending) {
            After::Respond => self.leave(number),
            After::Look | After::Pause => self.look(number, false),
        }
    }

    fn wake(&mut self) {
        self.leader.woken().into_iter().for_each(|number| self.look(number, false));
    }

    fn release(&mut self, slot: u8) {
        if let Some(record) = &self.slots()[usize::from(slot)] {
            self.submit(vec![release(name("a").slot(slot), record.token)]);
        }
    }

    fn send(&mut self) {
        let has_sent = self.leader.flush().is_some();
        let newest = self.leader.in_flight.back().filter(|_| has_sent);
        let (mut sent, mut handovers) = (Vec::new(), 0);
        for (_, requester) in newest.iter().flat_map(|entry| &entry.requests) {
            match requester {
                Requester::Request(request) => sent.push(*request),
                Requester::Handover(_) => handovers += 1,
            }
        }
        (0..handovers).for_each(|_| self.count("handover"));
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
            assert!(self.open.remove(&request), "returned once");
            self.count(how);
            if how == "rejected" {
                self.deliver(&Requester::Request(request), Ending::Shed);
            }
        }
    }

    fn commit(&mut self) {
        let Some(entry) = self.leader.in_flight.front_mut() else { return };
        let requests = std::mem::take(&mut entry.requests);
        let (before, commands) = (self.slots(), self.leader.commit());
        let mut answers = self.records.apply(1, commands).into_iter();
        if self.slots() != before {
            self.leader.scheduler.waiters.applied(&[name("a")]);
        }
        for number in Vec::from_iter(self.waiting.keys().copied()) {
            assert!(self.slots_of(number) <= 1, "one slot per attempt");
        }
        for (count, requester) in requests {
            let ending = match answers.by_ref().take(count).last() {
                Some(Answer::Acquired { .. }) => Ending::Granted,
                Some(Answer::InProgress { .. }) => Ending::Taken,
                _ => Ending::Other,
            };
            self.deliver(&requester, ending);
        }
    }

    fn change_term(&mut self, term: Option<u64>) {
        self.leader.term = term;
        for entry in std::mem::take(&mut self.leader.in_flight) {
            self.leader.scheduler.finish(entry.in_flight, false, self.leader.now);
            entry.requests.iter().for_each(|(_, it)| self.deliver(it, Ending::Other));
        }
        self.leader.scheduler.waiters.wake_all();
    }

    fn step(&mut self, step: u64, rng: &mut StdRng) {
        match (rng.random_range(0..40), self.waiting.keys().copied().choose(rng)) {
            (0..4, _) => self.join(step),
            (39, Some(number)) => self.look(number, true),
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
        let mut world = World {
            leader: Leader::new(),
            records: Records::default(),
            waiting: BTreeMap::new(),
            proposed: BTreeMap::new(),
            delivered: BTreeMap::new(),
            handed_over: BTreeSet::new(),
            withdrawn: BTreeSet::new(),
            open: BTreeSet::new(),
            counts: all,
        };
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
