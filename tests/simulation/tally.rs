//! Counts of what happened in histories, which are worth something only if things happen in them.

use std::{collections::BTreeMap, ops::Deref};

use crate::run_seeds;

/// Further seeds that run together. It is not the number of cores, so that every machine has the same result.
const FURTHER_SEEDS_STEP: u64 = 4;
/// Further seeds after which an event that is still too rare fails the test.
const FURTHER_SEEDS_MAX: u64 = 40;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Tally(BTreeMap<&'static str, usize>);

impl Tally {
    pub(crate) fn add(&mut self, event: &'static str, count: usize) {
        *self.0.entry(event).or_default() += count;
    }

    pub(crate) fn get(&self, event: &str) -> usize {
        self.0.get(event).copied().unwrap_or(0)
    }
}

/// The outcomes of consecutive seeds, and the way to get more.
#[derive(Debug)]
pub(crate) struct Histories<T> {
    outcomes: Vec<T>,
    next_seed: u64,
    run: fn(u64) -> Result<T, String>,
}

impl<T: Send> Histories<T> {
    pub(crate) fn new(from: u64, seeds: u64, run: fn(u64) -> Result<T, String>) -> Self {
        Self {
            outcomes: run_seeds(from, seeds, run),
            next_seed: from + seeds,
            run,
        }
    }
}

impl<T> Deref for Histories<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.outcomes
    }
}

fn sum_of(tallies: &[Tally]) -> Tally {
    let mut sum = Tally::default();
    for (event, count) in tallies.iter().flat_map(|tally| &tally.0) {
        sum.add(event, *count);
    }
    sum
}

/// Asserts that each event of `least` happened more often than its count there, on average in ten histories.
///
/// Any change of timing gives a seed another history, so a few seeds can fall short by chance. Further seeds then
/// run until the average of all is high enough. A violation in one of them fails the test too.
pub(crate) fn assert_happened(histories: &Histories<Tally>, least: &[(&str, usize)]) {
    let mut tallies = histories.to_vec();
    let mut next_seed = histories.next_seed;
    loop {
        let sum = sum_of(&tallies);
        let count = tallies.len();
        println!("{count} histories: {:?}", sum.0);
        let too_rare = least
            .iter()
            .find(|(event, in_ten)| sum.get(event) * 10 <= in_ten * count);
        let Some((event, _)) = too_rare else { return };
        assert!(
            next_seed < histories.next_seed + FURTHER_SEEDS_MAX,
            "too few {event} in {count} histories: {:?}",
            sum.0
        );
        tallies.extend(run_seeds(next_seed, FURTHER_SEEDS_STEP, histories.run));
        next_seed += FURTHER_SEEDS_STEP;
    }
}

fn with_crashes(count: usize) -> Result<Tally, String> {
    Ok(Tally(BTreeMap::from([("crashes", count)])))
}

#[test]
fn further_seeds_make_up_for_quiet_ones() {
    let histories = Histories::new(1, 2, |seed| with_crashes(usize::from(seed > 8)));
    assert_happened(&histories, &[("crashes", 5)]);
}

#[test]
#[should_panic(expected = "too few crashes in 42 histories")]
fn further_seeds_do_not_lower_the_average_that_is_demanded() {
    let histories = Histories::new(1, 2, |_| with_crashes(1));
    assert_happened(&histories, &[("crashes", 10)]);
}

#[test]
#[should_panic(expected = "1 of 4 histories have failed")]
fn a_violation_in_a_further_seed_fails_the_test() {
    let run = |seed| match seed {
        1 | 2 => with_crashes(0),
        3 => Err("a planted violation".into()),
        _ => with_crashes(9),
    };
    assert_happened(&Histories::new(1, 2, run), &[("crashes", 5)]);
}
