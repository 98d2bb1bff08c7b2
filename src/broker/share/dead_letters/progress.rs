//! Which letters of one sending are due, and how many the next batch may have.

use millrace_cluster::share::dead_letters::Undelivered;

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

/// The first due letters, which one batch includes.
pub(super) struct Taken<'a> {
    pub(super) count: usize,
    pub(super) rest: Due<'a>,
}

pub(super) struct LetterProgress<'a> {
    pub(super) due: Due<'a>,
    /// A topic refuses a whole batch for one letter. Halving lets the letters before that one through.
    pub(super) letters_max: usize,
    pub(super) written: usize,
}

impl<'a> LetterProgress<'a> {
    pub(super) fn new(runs: &'a [Undelivered]) -> Self {
        Self {
            due: Due::all(runs),
            letters_max: usize::MAX,
            written: 0,
        }
    }

    pub(super) fn accepted(&mut self, taken: &Taken<'a>) {
        self.written += taken.count;
        self.letters_max = self.letters_max.saturating_mul(2);
        self.due = taken.rest;
    }
}
