//! The checks that a copy and its source have the same history.
//!
//! A [`track`] has what a leader knows of one partition, and its [`position`] decides what to
//! append. A fetch without topic ids needs a proof of [`continuity`]. If the source has compacted
//! the batch at the copy's end, a [`lookback`] compares an earlier one. A batch that compaction has
//! [`rewritten`] is compared by its records. [`aborts`] has the markers that differ after a
//! failover. An old source with a [`surplus`] of records is no copy.

pub(super) mod aborts;
pub(super) mod continuity;
pub(super) mod lookback;
pub(super) mod position;
pub(super) mod rewritten;
pub(super) mod surplus;
pub(super) mod track;
