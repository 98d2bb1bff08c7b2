//! Random histories. The model has one entry for each offset; its store merges writes that arrive
//! late, twice or never. Set `MILLRACE_SEED` to repeat one.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::Rc,
};

use millrace_cluster::share::{
    partition::{Acknowledgement, Demand, Holder, ShareLimits, SharePartition, Supply, Verdict, Version, Waits, Write},
    state::{DeliveryState, StateBatch},
};
use millrace_engine::Offset;
use proptest::{
    prelude::Rng,
    test_runner::{RngAlgorithm, TestRng},
};

use super::{LIMITS, offsets, stored};

const SEEDS: u64 = 150;
const STEPS: usize = 300;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fate {
    Free,
    Held(Holder, i64),
    Waits(i64),
    Letter,
    Done,
}

#[derive(Default)]
struct Store {
    start: i64,
    states: BTreeMap<i64, (DeliveryState, i16)>,
}

impl Store {
    fn merge(&mut self, write: &Write) {
        let rank = |(state, count): (DeliveryState, i16)| match state {
            DeliveryState::Available => (0, count),
            DeliveryState::Archiving => (1, 0),
            DeliveryState::Acknowledged | DeliveryState::Archived => (2, 0),
        };
        self.start = self.start.max(write.start_offset.0);
        for batch in &write.batches {
            for offset in batch.first_offset..=batch.last_offset {
                let new = (batch.state, batch.delivery_count);
                let known = self.states.entry(offset).or_insert(new);
                *known = if rank(new) > rank(*known) { new } else { *known };
            }
        }
    }

    fn entry(&self, offset: i64) -> (Fate, i16) {
        match self.states.get(&offset) {
            _ if offset < self.start => (Fate::Done, 0),
            None => (Fate::Free, 0),
            Some((DeliveryState::Available, count)) => (Fate::Free, *count),
            Some((DeliveryState::Archiving, count)) => (Fate::Letter, *count),
            Some((_, count)) => (Fate::Done, *count),
        }
    }

    fn batches(&self) -> Vec<StateBatch> {
        let batch =
            |(offset, (state, count)): (&i64, &(DeliveryState, i16))| stored(*offset..offset + 1, *state, *count);
        self.states.range(self.start..).map(batch).collect()
    }
}

struct World {
    rng: TestRng,
    limits: ShareLimits,
    waits: Waits,
    now_ms: i64,
    state: SharePartition,
    /// Fate and delivery count of each offset of the log.
    model: Vec<(Fate, i16)>,
    batches: Vec<Range<i64>>,
    log_start: i64,
    store: Store,
    in_flight: Vec<Write>,
    /// Failed writes, which may still reach the store.
    astray: Vec<Write>,
    unconfirmed: Vec<(Version, i64)>,
    confirmed: BTreeSet<i64>,
}

impl World {
    fn new(seed: u64) -> Self {
        let limits = ShareLimits {
            deliveries_max: 2 + (seed % 5) as i16,
            locks_max: 5 + (seed % 7) as usize * 5,
            runs_max: 12 + (seed % 11) as usize * 8,
            ..LIMITS
        };
        let waits = Waits {
            backoff_ms: (seed % 3) as i64 * 15,
            backoff_max_ms: 70,
            ..Waits::default()
        };
        Self {
            rng: TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4)),
            limits,
            waits,
            now_ms: 0,
            state: SharePartition::load(Offset(0), &[], limits, Rc::default()),
            model: Vec::new(),
            batches: Vec::new(),
            log_start: 0,
            store: Store::default(),
            in_flight: Vec::new(),
            astray: Vec::new(),
            unconfirmed: Vec::new(),
            confirmed: BTreeSet::new(),
        }
    }

    fn below(&mut self, end: usize) -> usize {
        self.rng.next_u32() as usize % end.max(1)
    }

    fn holder(&mut self) -> Holder {
        Holder(self.below(3) as u64)
    }

    fn has_record(&self, offset: i64) -> bool {
        offset >= self.log_start && self.batches.iter().any(|batch| batch.contains(&offset))
    }

    fn unlock(&mut self, is_meant: impl Fn(usize, Fate) -> bool) {
        for (offset, (fate, count)) in self.model.iter_mut().enumerate() {
            if is_meant(offset, *fate) {
                let wait_ms = (self.waits.backoff_ms << (*count - 1)).min(self.waits.backoff_max_ms);
                *fate = match wait_ms {
                    _ if *count >= self.limits.deliveries_max => Fate::Letter,
                    0 => Fate::Free,
                    _ => Fate::Waits((self.now_ms + wait_ms) / 20 * 20 + 20),
                };
            }
        }
    }

    fn step(&mut self) {
        match self.below(100) {
            0..12 => {
                let (first, len) = (self.model.len(), 1 + self.below(8));
                self.model.resize(first + len, (Fate::Free, 0));
                // The others are markers and aborted records.
                if self.below(5) > 0 {
                    self.batches.push(first as i64..(first + len) as i64);
                }
            }
            12..37 => _ = self.fetch(),
            37..65 => self.acknowledge(),
            65..68 => {
                let holder = self.holder();
                self.state.release_at(self.now_ms, holder);
                self.unlock(|_, fate| matches!(fate, Fate::Held(by, _) if by == holder));
            }
            68..74 => {
                let ms = self.below(60) as i64;
                self.pass(ms);
            }
            74..92 => {
                let may_fail = self.below(4) == 0;
                self.write(may_fail);
            }
            92..96 => self.send_letters(),
            96 if !self.batches.is_empty() => {
                let compacted = self.below(self.batches.len());
                self.batches.remove(compacted);
            }
            97 => self.log_start = self.log_start.max(self.below(self.model.len()) as i64),
            98 => self.fail_over(),
            _ => self.astray.pop().iter().for_each(|write| self.store.merge(write)),
        }
    }

    /// Returns the acquired offsets.
    fn fetch(&mut self) -> Vec<i64> {
        let demand = Demand {
            holder: self.holder(),
            max_records: 1 + self.below(12),
            is_record_limit: self.below(2) == 0,
            has_other_records: self.below(4) == 0,
        };
        let Some((from, _)) = self.state.acquirable() else {
            return Vec::new();
        };
        let most = 1 + self.below(4);
        let mut ahead = self.batches.iter().filter(|batch| batch.end > from.0);
        let batches: Vec<_> = ahead.by_ref().take(most).map(offsets).collect();
        let end = ahead.next().map_or(self.model.len() as i64, |next| next.start);
        let supply = Supply {
            offsets: from..Offset(end),
            batches,
        };
        let mut taken = Vec::new();
        for run in self.state.acquire(self.now_ms, demand, &supply) {
            for offset in run.offsets.start.0..run.offsets.end.0 {
                assert!(self.has_record(offset), "{offset} is a hole");
                assert!(!self.confirmed.contains(&offset), "{offset} was confirmed");
                assert_eq!(
                    self.model[offset as usize],
                    (Fate::Free, run.delivery_count - 1),
                    "{offset}"
                );
                let held = Fate::Held(demand.holder, self.now_ms + self.limits.lock_ms);
                self.model[offset as usize] = (held, run.delivery_count);
                taken.push(offset);
            }
            let is_last = run.delivery_count == self.limits.deliveries_max;
            let is_alone = taken.len() == 1 && run.is_suspect && !demand.has_other_records;
            assert!(!is_last || is_alone, "a last delivery is alone");
        }
        assert!(taken.is_sorted() && (!demand.is_record_limit || taken.len() <= demand.max_records));
        let is_passed_over = |offset: &i64| self.has_record(*offset) && self.model[*offset as usize].0 == Fate::Free;
        assert_eq!((0..taken.last().copied().unwrap_or(0)).find(is_passed_over), None);
        taken
    }

    fn acknowledge(&mut self) {
        let holder = self.holder();
        let is_held = |entry: &(Fate, i16)| matches!(entry.0, Fate::Held(by, _) if by == holder);
        let (mut all, mut is_valid) = (Vec::new(), true);
        for offset in 0..self.model.len() {
            let is_mine = is_held(&self.model[offset]);
            if self.below(if is_mine { 2 } else { 1_000 }) > 0 {
                continue;
            }
            let offset = Offset(offset as i64);
            is_valid &= is_mine || offset < self.state.start_offset();
            let verdict = Verdict::of_code([0, 1, 1, 1, 2, 2, 3, 4][self.below(8)]).expect("a verdict");
            match all.last_mut() {
                Some(Acknowledgement { offsets, verdict: last }) if offsets.end == offset && *last == verdict => {
                    offsets.end += 1;
                }
                _ => all.push(Acknowledgement {
                    offsets: offset..offset + 1,
                    verdict,
                }),
            }
        }
        assert_eq!(
            self.state.acknowledge(self.now_ms, holder, &all).is_ok(),
            is_valid,
            "{all:?}"
        );
        for one in all.iter().filter(|_| is_valid) {
            for offset in one.offsets.start.0 as usize..one.offsets.end.0 as usize {
                match one.verdict {
                    _ if !is_held(&self.model[offset]) => {}
                    Verdict::Accept | Verdict::Gap => self.model[offset].0 = Fate::Done,
                    Verdict::Reject => self.model[offset].0 = Fate::Letter,
                    Verdict::Release => self.unlock(|at, _| at == offset),
                    Verdict::Renew => self.model[offset].0 = Fate::Held(holder, self.now_ms + self.limits.lock_ms),
                }
                if !matches!(one.verdict, Verdict::Release | Verdict::Renew) {
                    self.unconfirmed.push((self.state.version(), offset as i64));
                }
            }
        }
    }

    fn pass(&mut self, ms: i64) {
        let now_ms = self.now_ms + ms;
        self.now_ms = now_ms;
        if self.state.next_expiry_ms().is_some_and(|due_ms| due_ms <= now_ms) {
            self.state.expire(now_ms);
        }
        for (fate, _) in &mut self.model {
            if matches!(*fate, Fate::Waits(until_ms) if until_ms <= now_ms) {
                *fate = Fate::Free;
            }
        }
        self.unlock(|_, fate| matches!(fate, Fate::Held(_, until_ms) if until_ms <= now_ms));
    }

    /// Begins a write, and may end any of those in flight.
    fn write(&mut self, may_fail: bool) {
        self.in_flight.extend(self.state.take_write());
        let chosen = self.below(self.in_flight.len() + 1);
        if chosen == self.in_flight.len() {
            return;
        }
        let write = self.in_flight.remove(chosen);
        if may_fail {
            self.state.write_failed(write.version);
            self.astray.push(write);
        } else {
            self.store.merge(&write);
            self.state.written(write.version);
        }
    }

    fn send_letters(&mut self) {
        let most = 1 + self.below(5);
        let due = self.state.dead_letters(most);
        let named: Vec<_> = due.iter().flat_map(|run| run.first_offset..=run.last_offset).collect();
        let expected = (0..self.model.len()).filter(|offset| self.model[*offset].0 == Fate::Letter);
        assert_eq!(
            named,
            expected.take(most).map(|offset| offset as i64).collect::<Vec<_>>()
        );
        self.state.archive(&due);
        named
            .iter()
            .for_each(|offset| self.model[*offset as usize].0 = Fate::Done);
    }

    /// The next leader's read fences the writes that have not arrived.
    fn fail_over(&mut self) {
        let (start, batches) = (Offset(self.store.start), self.store.batches());
        self.state = SharePartition::load(start, &batches, self.limits, Rc::default());
        self.model = (0..self.model.len() as i64)
            .map(|offset| self.store.entry(offset))
            .collect();
        (self.in_flight, self.astray, self.unconfirmed) = (Vec::new(), Vec::new(), Vec::new());
    }

    /// What the driver does after each change, and what must hold then.
    fn check(&mut self) {
        self.state.skip_below(Offset(self.log_start));
        self.state.set_waits(self.waits);
        let waiting = self.model[self.log_start as usize..]
            .iter()
            .filter(|entry| matches!(entry.0, Fate::Waits(_)));
        assert_eq!(self.state.in_backoff(), waiting.count());
        let committed = self.state.committed();
        for (_, offset) in self.unconfirmed.extract_if(.., |(version, _)| *version <= committed) {
            assert_ne!(
                self.store.entry(offset).0,
                Fate::Free,
                "{offset} is confirmed and not stored"
            );
            self.confirmed.insert(offset);
        }
        let held = self.model.iter().filter(|entry| matches!(entry.0, Fate::Held(..)));
        assert_eq!(self.state.locked(), held.count());
        let is_open = |offset: &i64| match self.model[*offset as usize].0 {
            Fate::Free | Fate::Waits(_) => self.has_record(*offset),
            fate => fate != Fate::Done,
        };
        assert_eq!(
            (0..self.state.start_offset().0).find(is_open),
            None,
            "the start offset has passed it"
        );
    }

    /// Without faults, and with workers that accept everything, the group reaches the log's end.
    fn finish(&mut self) {
        self.pass(self.limits.lock_ms);
        self.pass(2 * self.waits.backoff_max_ms);
        for _ in 0..10 * self.model.len() + 100 {
            self.check();
            if self.state.is_at_rest() && self.store.start == self.model.len() as i64 {
                return;
            }
            for offset in self.fetch() {
                let Fate::Held(holder, _) = std::mem::replace(&mut self.model[offset as usize].0, Fate::Done) else {
                    unreachable!("it was just acquired");
                };
                let accept = Acknowledgement {
                    offsets: offsets(&(offset..offset + 1)),
                    verdict: Verdict::Accept,
                };
                assert_eq!(self.state.acknowledge(self.now_ms, holder, &[accept]), Ok(()));
            }
            self.send_letters();
            self.write(false);
        }
        panic!("stuck: {:?}", self.state);
    }
}

#[test]
fn random_histories_agree_with_the_model() {
    let seeds = match std::env::var("MILLRACE_SEED").map(|seed| seed.parse::<u64>().expect("a number")) {
        Ok(seed) => seed..seed + 1,
        Err(_) => 0..SEEDS,
    };
    let mut confirmed = 0;
    for seed in seeds {
        println!("seed {seed}");
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            world.step();
            world.check();
        }
        world.finish();
        confirmed += world.confirmed.len();
    }
    assert!(confirmed > 0);
}
