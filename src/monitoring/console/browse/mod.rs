//! Reads records for the console. `../records/` drives these parts, of which only [`partitions`]
//! runs on a shard.
//!
//! [`partitions`] reads batches, and [`batches`] walks their records. [`sinks`] and [`merge`] keep
//! some, each as a [`record`] of text. [`messages`] carry them between nodes, and a [`cursor`] says
//! where the next request resumes. [`outcomes`] tells which records are not committed, and
//! [`decoding`] adds the JSON of keys and values that name their type. A search looks for a
//! [`needle`] or a key, and [`key_counts`] finds the hot keys.

pub mod batches;
pub mod cursor;
pub(crate) mod decoding;
pub(crate) mod key_counts;
pub mod merge;
pub mod messages;
pub(crate) mod needle;
pub(crate) mod outcomes;
pub mod partitions;
pub mod record;
pub mod sinks;

use serde::{Deserialize, Serialize};

/// Where to begin.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// At this offset, or the next one that there is.
    Offset(i64),
    /// At the first record with this time or a later one, ms since 1970.
    Time(i64),
    /// So many records before the end.
    Last(i64),
}
