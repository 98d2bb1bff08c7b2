//! *Skips*: the places in the quorum's log at which it has gone on without proof that it has all committed changes
//! (`raft/quorum/comparison.rs`). Every member derives them from the terms of the entries.
//!
//! A lost change may have handed out leader epochs and producer ids, or taken a replica out of an ISR. So a skip also
//! skips those numbers, and marks every partition's election as [presumed](super::Facts::presumed).

/// The least distance between the terms before and after a skip. Elections alone never get that far.
pub(crate) const TERMS: u64 = 1_000;
/// Epochs that every partition skips. A member that has acted on more lost changes than its last one knows that those
/// were committed, and stops.
pub(super) const EPOCHS: i32 = 100;
/// Producer ids that are skipped: a thousand blocks.
pub(super) const PRODUCER_IDS: i64 = 1_000_000;

/// The term and the index of an entry. Of two logs, the one with the greater last entry is further ahead.
pub(crate) type Tip = (u64, u64);

/// A jump of at least [`TERMS`] terms between two consecutive entries of the quorum's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Skip {
    /// The term of the first entry after it.
    pub(crate) term: u64,
    /// The last entry before it.
    pub(crate) before: Tip,
}

impl Skip {
    /// The skip between two consecutive entries, if there is one.
    pub(crate) fn between(before: Tip, term: u64) -> Option<Self> {
        (term >= before.0 + TERMS).then_some(Self { term, before })
    }
}
