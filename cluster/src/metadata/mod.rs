//! Cluster metadata: [`record`]s are facts in the order they were committed, the [`image`] is what
//! they add up to, a [`delta`] what differs between two images. State without a record of its own is in
//! the table of `rows.rs`.
//!
//! Each capability has a [feature level](FEATURE_LEVELS). Below that level it stores and sends
//! nothing that older builds cannot read.

mod configs;
pub mod delegation_token;
pub(crate) mod delta;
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
mod rule_usage;
pub mod rules;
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

// Old logs and backups are replayed by the rules of their levels, and the quorum admits nodes before the raise.
/// Since this level the logs of `compact` topics are cleaned.
pub const COMPACTION_LEVEL: u16 = 4;
/// Since this level the cluster records losses of records, such as unclean elections.
pub const RECOVERY_LEVEL: u16 = 9;
/// Since this level the metadata has [`Facts`], and remembers which topics were deleted.
pub const PROOF_LEVEL: u16 = 13;
/// Since this level an election that rests on recovered logs is [marked](Facts::presumed), and so are all partitions
/// when the quorum goes on without a voter.
pub const PRESUMPTION_LEVEL: u16 = 14;
/// Since this level a deleted topic's name is held while a broker may still serve that topic.
pub const HELD_NAMES_LEVEL: u16 = 20;
/// Since this level the cluster stores and sends what its safe defaults need.
pub const SAFE_DEFAULTS_LEVEL: u16 = 25;
