//! Restore points: states of the whole cluster in which offsets, records and transactions agree.
//!
//! The steward pauses commits on all nodes, and has each make a [survey](super::survey): first the offsets of its groups, then the
//! ends of its logs. That is a [`cut`]. Once the catalogs cover it, [`taking`] writes it in the [`format`] of a point,
//! and commits its row. [`expiry`] decides which points stay, and [`select`] what a restore takes from one.
//!
//! Invariants:
//! - At a point, a transaction has a commit marker in all of its partitions or in none.
//! - A record that was acknowledged before an offset of the point was committed is in the point, if its topic is.
//! - The store has all that a point names for as long as a backup has the point's row.

mod cut;
pub(crate) mod deletion;
pub(super) mod expiry;
pub(super) mod format;
pub(super) mod select;
pub(super) mod taking;

pub(super) use self::cut::tail_of;
#[cfg(test)]
pub(super) use self::cut::tests;
