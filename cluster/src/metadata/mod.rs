//! Cluster metadata: [`record`]s are facts in the order they were committed, the [`image`] is what
//! they add up to, a [`delta`] what differs between two images. State without a record of its own is in
//! the table of `rows.rs`.
//!
//! Each capability has a [feature level](FEATURE_LEVELS). Below that level it stores and sends
//! nothing that older builds cannot read.

mod configs;
pub mod delegation_token;
pub mod delta;
pub(crate) mod facts;
pub(crate) mod held_name;
pub mod image;
pub mod link;
pub mod load;
mod lookups;
pub mod mirror;
mod node_id;
mod node_state;
pub mod points;
pub mod record;
mod request_time;
pub mod restore;
mod row_text;
pub mod rows;
pub(crate) mod skip;
pub mod tier;
pub(crate) mod unclean;

pub use delta::Delta;
pub use facts::Facts;
pub use image::{Broker, Entries, Image, PartitionOf, SharedMap, TopicImage, entry_bytes};
pub use node_id::NodeId;
pub use node_state::NodeState;
pub use record::{
    Address, ClientListener, ConfigResource, Member, MetadataRecord, PartitionImage, Proposal, Registration, Snapshot,
};

/// Smallest and largest feature level that this build acts on: what may stand in the metadata, in
/// batches between nodes, and in shared topics. A new cluster begins at the largest; an old one is
/// raised to it by hand, once every node runs a build that knows it (Kafka's UpdateFeatures). The
/// smallest is the previous release's largest. A node raises a lower level to it before it registers.
pub const FEATURE_LEVELS: (u16, u16) = (24, 25);
/// Since this level there are users and ACLs.
pub const ACCESS_LEVEL: u16 = 2;
/// Since this level there are transactions, and calls between nodes.
pub const TRANSACTIONS_LEVEL: u16 = 3;
/// Since this level the logs of `compact` topics are cleaned.
pub const COMPACTION_LEVEL: u16 = 4;
/// Since this level topics have the setting `durability`.
pub const DURABILITY_LEVEL: u16 = 5;
/// Since this level there are consumer groups (KIP-848), and groups have settings.
pub const CONSUMER_GROUPS_LEVEL: u16 = 6;
/// Since this level there are share groups.
pub const SHARE_GROUPS_LEVEL: u16 = 7;
/// Since this level there are cluster-wide defaults. Builds that support it serve calls to nodes.
pub const CLUSTER_WIDE_LEVEL: u16 = 8;
/// Since this level the cluster records losses of records, such as unclean elections.
pub const RECOVERY_LEVEL: u16 = 9;
/// Since this level a topic can commit records at a majority of its replicas.
pub const MAJORITY_LEVEL: u16 = 10;
/// Since this level there are mirrors.
pub const MIRROR_LEVEL: u16 = 11;
/// Since this level there is tiered storage.
pub const TIERING_LEVEL: u16 = 12;
/// Since this level the metadata has [`Facts`], and remembers which topics were deleted.
pub const PROOF_LEVEL: u16 = 13;
/// Since this level an election that rests on recovered logs is [marked](Facts::presumed), and so are all partitions
/// when the quorum goes on without a voter.
pub const PRESUMPTION_LEVEL: u16 = 14;
/// Since this level a topic can have cores to itself, and the metadata has the replicas that were moved by hand.
pub const PINS_LEVEL: u16 = 15;
/// Since this level a cluster with an object store takes restore points.
pub const POINTS_LEVEL: u16 = 16;
/// Since this level a mirror can be promoted in stages.
pub const STAGES_LEVEL: u16 = 17;
/// Since this level a journal can name runs: batches that share blocks on their way straight to a segment.
pub const RUNS_LEVEL: u16 = 18;
/// Since this level a cluster can choose its voters and move its replicas by itself, and share groups can wait.
pub const UPKEEP_LEVEL: u16 = 19;
/// Since this level a deleted topic's name is held while a broker may still serve that topic, the outcome of a
/// topic's restore can take several rows, and a topic's placement can be fixed.
pub const HELD_NAMES_LEVEL: u16 = 20;
/// Since this level there is a schema registry, and topics can require its ids.
pub const REGISTRY_LEVEL: u16 = 21;
/// Since this level there are streams groups (KIP-1071).
pub const STREAMS_LEVEL: u16 = 22;
/// Since this level there are delegation tokens (KIP-48).
pub const DELEGATION_LEVEL: u16 = 23;
/// Since this level the state of a share partition can be larger than one call.
pub const LARGE_SHARE_STATE_LEVEL: u16 = 24;
/// Since this level the cluster stores and sends what its safe defaults need.
pub const SAFE_DEFAULTS_LEVEL: u16 = 25;
