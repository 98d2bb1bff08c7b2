//! What runs on the shard that owns a partition, for requests that arrived on any shard. Arguments
//! and results move between shards.

pub mod append;
mod lookup;
mod read;
mod wait;

pub(crate) use self::read::read_one;
pub use self::{
    append::{Acked, Append, Appended, Wait, append, append_if, append_marker, append_own},
    lookup::{Looked, Lookup, lookup, lookup_isolated},
    read::{Given, Isolation, More, Read, read, read_isolated},
    wait::{Together, Waiting, wait_for_bytes, wait_for_news},
};
