//! The kinds of calls, and how a frame names them.
//!
//! A node of the previous release cannot decode a frame with a [`CallKind`] that it does not know. So a frame names its
//! [`Channel`] by a kind and a number, which stands in the partition's index: in place of it in a call to a node, and
//! in its highest byte in a call to a partition.

use millrace_cluster::{controller::PARTITIONS_MAX, replica::call::CallKind};
use millrace_engine::PartitionKey;

/// The bits that are left for the index in a call to a partition.
const INDEX_BITS: u32 = 24;
const _: () = assert!(PARTITIONS_MAX <= 1 << INDEX_BITS);

macro_rules! channels {
    ($($(#[$doc:meta])+ $Channel:ident = $Kind:ident $number:literal,)+) => {
        /// Which handler a call is for. Each has its own payloads, and its own share of memory.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Channel {$($(#[$doc])+ $Channel,)+}

        impl Channel {
            fn on_wire(self) -> (CallKind, u32) {
                match self {$(Self::$Channel => (CallKind::$Kind, $number),)+}
            }

            // Two channels with the same kind and number are an unreachable pattern.
            fn from_wire(kind: CallKind, number: u32) -> Option<Self> {
                match (kind, number) {
                    $((CallKind::$Kind, $number) => Some(Self::$Channel),)+
                    _ => None,
                }
            }
        }
    };
}

channels! {
    /// To a transaction's coordinator: add a partition to the transaction, or verify that it has it.
    Enlist = Enlist 0,
    /// To a partition of a transaction: append the marker that ends it.
    Marker = Marker 0,
    /// From a replica to its leader: how far it has compacted its log.
    Cleaned = Cleaned 0,
    /// To a share coordinator: read or change the state of share partitions.
    ShareState = ShareState 0,
    /// To a share coordinator: read or change a state that may be larger than a call. From feature level 24 on.
    LargeShareState = ShareState 1,
    /// To a partition that share groups consume: drop cached state, or tell the end offset.
    ShareLeader = ShareLeader 0,
    /// To a partition of a dead-letter topic: append a batch.
    DeadLetters = DeadLetters 0,
    /// To the partition of the registry's topic: read it, or append to it. From feature level 21 on.
    Registry = DeadLetters 1,
    /// To a node, for the console: its cores and replicas.
    ConsoleState = ConsoleState 0,
    /// To a node, for the console: the groups and transactions that it coordinates.
    ConsoleGroups = ConsoleGroups 0,
    /// To a node, for the console: records of partitions that it leads.
    ConsoleRecords = ConsoleRecords 0,
    /// To a node: sound batches of a replica, or whether it is damaged.
    Scrub = Scrub 0,
    /// To a node, for a mirror: the partitions that it leads. From feature level 11 on.
    Mirrors = Scrub 1,
    /// To a node: its part in a restore point. From feature level 16 on.
    Points = Scrub 2,
    /// To a node: a promise to keep a leader. Builds of feature level 17 that lack it refuse the call.
    Promise = Scrub 3,
    /// To a node: its free space, and the sizes of logs. Builds of feature level 19 have it.
    Usage = Scrub 4,
    /// To a node: prepare to hand partitions over. Builds of feature level 19 that lack it refuse the call.
    Handover = Scrub 5,
    /// To a node: confirm that all shards have a version of the metadata. From feature level 20 on.
    Installed = Scrub 6,
    /// To a node: whether its disk is full, and which nodes it cannot reach. Builds of feature level 20 have it.
    Condition = Scrub 7,
    /// To a node: where the groups that it coordinates stand in some partitions. From feature level 25 on.
    Positions = Scrub 8,
    /// To a node, from a group coordinator: the ends of logs and the ages of records. From feature level 25 on.
    Lag = Scrub 9,
}

impl Channel {
    /// Whether its calls are for a node as a whole.
    pub(super) fn is_for_nodes(self) -> bool {
        self.on_wire().0.is_for_nodes()
    }

    /// The kind and the key in the frame of a call to `key`, whose index is 0 for a node.
    pub(super) fn write(self, mut key: PartitionKey) -> (CallKind, PartitionKey) {
        let (kind, number) = self.on_wire();
        key.partition |= number << index_bits(kind);
        (kind, key)
    }

    /// The inverse of [`write`](Self::write); `None` for a channel of a newer build.
    pub(super) fn read(kind: CallKind, mut key: PartitionKey) -> Option<(Self, PartitionKey)> {
        let number = key.partition >> index_bits(kind);
        key.partition -= number << index_bits(kind);
        Some((Self::from_wire(kind, number)?, key))
    }
}

fn index_bits(kind: CallKind) -> u32 {
    if kind.is_for_nodes() { 0 } else { INDEX_BITS }
}

impl From<CallKind> for Channel {
    fn from(kind: CallKind) -> Self {
        Self::from_wire(kind, 0).expect("each kind has a channel with the number 0")
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn key(partition: u32) -> PartitionKey {
        let topic = Uuid::nil();
        PartitionKey { topic, partition }
    }

    /// The golden files of the cluster's crate have the bytes of each kind and of a key.
    #[test]
    fn channels_keep_the_frames_of_the_releases() {
        let last = PARTITIONS_MAX as u32 - 1;
        for (channel, index, kind, in_frame) in [
            (Channel::Enlist, 0, CallKind::Enlist, 0),
            (Channel::Marker, last, CallKind::Marker, last),
            (Channel::Cleaned, 1, CallKind::Cleaned, 1),
            (Channel::ShareState, 1, CallKind::ShareState, 1),
            (Channel::LargeShareState, 0, CallKind::ShareState, 1 << INDEX_BITS),
            (Channel::ShareLeader, 1, CallKind::ShareLeader, 1),
            (Channel::DeadLetters, 1, CallKind::DeadLetters, 1),
            (Channel::Registry, 0, CallKind::DeadLetters, 1 << INDEX_BITS),
            (Channel::ConsoleState, 0, CallKind::ConsoleState, 0),
            (Channel::ConsoleGroups, 0, CallKind::ConsoleGroups, 0),
            (Channel::ConsoleRecords, 0, CallKind::ConsoleRecords, 0),
            (Channel::Scrub, 0, CallKind::Scrub, 0),
            (Channel::Mirrors, 0, CallKind::Scrub, 1),
            (Channel::Points, 0, CallKind::Scrub, 2),
            (Channel::Promise, 0, CallKind::Scrub, 3),
            (Channel::Usage, 0, CallKind::Scrub, 4),
            (Channel::Handover, 0, CallKind::Scrub, 5),
            (Channel::Installed, 0, CallKind::Scrub, 6),
            (Channel::Condition, 0, CallKind::Scrub, 7),
            (Channel::Positions, 0, CallKind::Scrub, 8),
            (Channel::Lag, 0, CallKind::Scrub, 9),
        ] {
            assert_eq!(channel.write(key(index)), (kind, key(in_frame)));
            assert_eq!(Channel::read(kind, key(in_frame)), Some((channel, key(index))));
            assert_eq!(Channel::from(kind) == channel, index == in_frame, "{channel:?}");
        }
    }

    #[test]
    fn a_channel_of_a_newer_build_is_not_taken_for_a_known_one() {
        assert_eq!(Channel::read(CallKind::Scrub, key(200)), None);
        assert_eq!(Channel::read(CallKind::Marker, key((200 << INDEX_BITS) + 3)), None);
    }
}
