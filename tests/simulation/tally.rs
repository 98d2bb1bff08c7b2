//! Counts of what happened in histories, which are worth something only if things happen in them.

use std::collections::BTreeMap;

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

/// Asserts that each event happened more than so many times in ten histories, on average.
pub(crate) fn assert_happened(histories: &[Tally], least: &[(&str, usize)]) {
    let mut sum = Tally::default();
    for (event, count) in histories.iter().flat_map(|tally| &tally.0) {
        sum.add(event, *count);
    }
    println!("{} histories: {:?}", histories.len(), sum.0);
    for (event, in_ten) in least {
        assert!(
            sum.get(event) * 10 > in_ten * histories.len(),
            "too few {event}: {:?}",
            sum.0
        );
    }
}
