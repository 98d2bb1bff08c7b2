//! Which letters of one sending are due, written or dropped, and how many the next batch may have.

use std::time::Duration;

use millrace_cluster::share::dead_letters::{DeadLetterError, Undelivered};

use super::PATIENCE;

/// The letters that are still to be written: those of `runs`, from the offset `from` on.
#[derive(Clone, Copy)]
pub(super) struct Due<'a> {
    runs: &'a [Undelivered],
    from: i64,
}

impl<'a> Due<'a> {
    pub(super) fn first(&self) -> Option<(i64, &'a Undelivered)> {
        self.runs.first().map(|run| (self.from.max(run.first_offset), run))
    }

    pub(super) fn advance(&mut self) {
        match self.first() {
            Some((offset, run)) if offset < run.last_offset => self.from = offset + 1,
            _ => *self = Self::all(&self.runs[1..]),
        }
    }

    fn all(runs: &'a [Undelivered]) -> Self {
        Self { runs, from: 0 }
    }
}

/// Some offsets, which need not be consecutive.
#[derive(Clone, Copy, Default)]
pub(super) struct Offsets {
    pub(super) count: u64,
    pub(super) first: i64,
    pub(super) last: i64,
}

impl Offsets {
    pub(super) fn add(&mut self, offset: i64) {
        self.merge(Self {
            count: 1,
            first: offset,
            last: offset,
        });
    }

    fn merge(&mut self, other: Self) {
        if self.count == 0 {
            *self = other;
        } else if other.count > 0 {
            self.count += other.count;
            self.first = self.first.min(other.first);
            self.last = self.last.max(other.last);
        }
    }
}

/// The due letters that one batch includes.
pub(super) struct Taken<'a> {
    pub(super) letters: Offsets,
    /// Letters that are left out because they have no key and the topic is compacted.
    pub(super) keyless: Offsets,
    pub(super) rest: Due<'a>,
}

impl Taken<'_> {
    pub(super) fn is_empty(&self) -> bool {
        self.letters.count + self.keyless.count == 0
    }
}

pub(super) struct Progress<'a> {
    pub(super) due: Due<'a>,
    /// A topic refuses a whole batch for one letter. Halving finds that letter.
    pub(super) letters_max: u64,
    pub(super) written: u64,
    pub(super) dropped: Offsets,
    /// Why the latest letter was dropped.
    pub(super) cause: Option<DeadLetterError>,
    /// Uptime at the first refusal.
    refused_at: Option<Duration>,
}

impl<'a> Progress<'a> {
    pub(super) fn new(runs: &'a [Undelivered]) -> Self {
        Self {
            due: Due::all(runs),
            letters_max: u64::MAX,
            written: 0,
            dropped: Offsets::default(),
            cause: None,
            refused_at: None,
        }
    }

    pub(super) fn accepted(&mut self, taken: &Taken<'a>) {
        self.written += taken.letters.count;
        self.letters_max = self.letters_max.saturating_mul(2);
        self.pass(taken);
    }

    /// [`PATIENCE`] after the first refusal, batches are dropped whole, which bounds the search.
    pub(super) fn refused(&mut self, taken: &Taken<'a>, error: DeadLetterError, now: Duration) {
        let is_searching = now < *self.refused_at.get_or_insert(now) + PATIENCE;
        if is_searching && taken.letters.count > 1 {
            self.letters_max = taken.letters.count / 2;
            return;
        }
        self.letters_max = if is_searching { 1 } else { u64::MAX };
        self.pass(taken);
        self.dropped.merge(taken.letters);
        self.cause = Some(error);
    }

    /// Drops all letters that are due.
    pub(super) fn give_up(&mut self, error: DeadLetterError) {
        while let Some((offset, _)) = self.due.first() {
            self.dropped.add(offset);
            self.due.advance();
        }
        self.cause = Some(error);
    }

    fn pass(&mut self, taken: &Taken<'a>) {
        self.due = taken.rest;
        if taken.keyless.count > 0 {
            self.dropped.merge(taken.keyless);
            let reason = "a compacted topic takes no records without a key".to_owned();
            self.cause = Some(DeadLetterError::Refused { reason });
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::share::dead_letters::Cause;

    use super::*;

    #[test]
    fn the_search_for_refused_letters_ends_in_time() {
        let runs = [Undelivered {
            first_offset: 5,
            last_offset: 10_004,
            delivery_count: 1,
            cause: Cause::Rejected,
        }];
        let (mut progress, mut now) = (Progress::new(&runs), Duration::ZERO);
        while progress.due.first().is_some() {
            let mut taken = Taken {
                letters: Offsets::default(),
                keyless: Offsets::default(),
                rest: progress.due,
            };
            while let Some((offset, _)) = taken.rest.first()
                && taken.letters.count < progress.letters_max
            {
                taken.letters.add(offset);
                taken.rest.advance();
            }
            now += Duration::from_secs(1);
            progress.refused(&taken, DeadLetterError::NoTopic, now);
        }
        assert!(now <= PATIENCE + Duration::from_secs(2), "{now:?}");
        let Offsets { count, first, last } = progress.dropped;
        assert_eq!((progress.written, count, first, last), (0, 10_000, 5, 10_004));
    }
}
