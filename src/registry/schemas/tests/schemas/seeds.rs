//! The seeds of the property tests.

use std::ops::Range;

/// `MILLRACE_SEED` repeats one seed, and `MILLRACE_SEEDS` runs that many in place of `default_count`.
pub(crate) fn seeds(default_count: u64) -> Range<u64> {
    let number = |name| Some(std::env::var(name).ok()?.parse().expect("a number"));
    match number("MILLRACE_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("MILLRACE_SEEDS").unwrap_or(default_count),
    }
}
