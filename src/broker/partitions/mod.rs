//! Appends, reads and lookups. They run on the shard that owns a partition, for requests that arrived
//! on any shard, so arguments and results move between shards.

pub mod append;
mod lookup;
mod read;
mod retries;
mod sharing;
mod wait;

pub use self::{
    append::{Acked, Append, AppendRequest, Appended, Wait},
    lookup::{Looked, Lookup, lookup},
    read::{Given, Isolation, More, Read},
    wait::{FetchWait, Together, wait_for_bytes},
};
pub(crate) use self::{
    lookup::{Tier, lookup_tier},
    read::{is_missing, read, read_waiting},
    sharing::{SHARE_MIN, Sharing},
    wait::{NewsMarks, leave_mark, wait_for_news},
};
