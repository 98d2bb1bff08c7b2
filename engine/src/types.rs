//! Types that all modules share.

use std::{
    fmt,
    ops::{Add, AddAssign, Sub},
};

use rkyv::{Archive, Deserialize, Serialize};
use rustc_hash::{FxHashMap, FxHashSet};
use uuid::Uuid;

/// Id of an idempotent producer; -1 for none.
pub type ProducerId = i64;
/// Epoch of a producer id; batches under a lower one than the latest are refused.
pub type ProducerEpoch = i16;

/// Offset of a record in a partition: from 0 on, contiguous, assigned by the leader. Also the place
/// behind a record, where a log or a read ends. It is stored and sent as an `i64`.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[repr(transparent)]
pub struct Offset(pub i64);

impl Offset {
    /// Lower than any offset of a record.
    pub const MIN: Self = Self(i64::MIN);
    /// Higher than any offset of a record.
    pub const MAX: Self = Self(i64::MAX);
}

/// The offset so many records further on.
impl Add<i64> for Offset {
    type Output = Self;

    fn add(self, records: i64) -> Self {
        Self(self.0 + records)
    }
}

impl AddAssign<i64> for Offset {
    fn add_assign(&mut self, records: i64) {
        self.0 += records;
    }
}

/// The offset so many records before.
impl Sub<i64> for Offset {
    type Output = Self;

    fn sub(self, records: i64) -> Self {
        Self(self.0 - records)
    }
}

/// The number of records from one offset to another.
impl Sub for Offset {
    type Output = i64;

    fn sub(self, from: Self) -> i64 {
        self.0 - from.0
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Number of a partition's leadership, from 0 on; each new leadership has a higher one. It is stored
/// and sent as an `i32`.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[repr(transparent)]
pub struct LeaderEpoch(pub i32);

impl LeaderEpoch {
    /// "No leader epoch": lower than any.
    pub const NONE: Self = Self(-1);

    /// The epoch of the next leadership.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for LeaderEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for LeaderEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Number of a shard of a node, from 0 on. It is stored and sent as a `u32`.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[repr(transparent)]
pub struct ShardId(pub u32);

impl ShardId {
    /// The shard that every node has, and that runs the coordinator.
    pub const FIRST: Self = Self(0);

    /// Its place in a list of all shards of the node.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A partition, by the id of its topic: names can be used again, ids never are.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionKey {
    /// Topic id.
    pub topic: Uuid,
    /// Partition index within the topic.
    pub partition: u32,
}

/// A map by partition. Its hash does not resist chosen keys, and need not: topic ids are drawn at
/// random by the controller.
pub type PartitionMap<T> = FxHashMap<PartitionKey, T>;

/// A set of partitions, hashed as [`PartitionMap`] is.
pub type PartitionSet = FxHashSet<PartitionKey>;

impl fmt::Debug for PartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic.simple(), self.partition)
    }
}

impl fmt::Display for PartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// Positions and lengths of direct writes are multiples of this. 4,096 bytes is the logical or
/// physical block of every device in use. As only whole blocks are written, none with acknowledged
/// bytes is written again.
pub const BLOCK: u64 = 4096;

/// `n` rounded up to a multiple of `to`, a power of two.
#[must_use]
pub(crate) const fn align_up(n: u64, to: u64) -> u64 {
    debug_assert!(to.is_power_of_two());
    (n + to - 1) & !(to - 1)
}
