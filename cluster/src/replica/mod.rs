//! Replication of one partition, without I/O: [`leader`] knows how far each follower is, what it is
//! to be sent next and what the replicas in sync agree on; [`follower`] decides where a log that is
//! not its leader's is truncated; [`message`] is what they say to each other;
//! [`sequence_gap_grace`] tells a producer's gap from what is still to come. [`call`] is what other
//! shards say to a leader. After an unclean stop a leadership begins with a [`comparison`] of logs.
//!
//! The leader pushes. It first asks a follower where its log stands (a *probe*), has it truncate
//! what is not the leader's, epoch by epoch (KIP-101, KIP-279), and from then on sends batches as
//! they are appended, before they are durable at home. A follower answers what is durable with it.
//! The high watermark is what is durable on every replica in sync.
//!
//! The durable end belongs to one node, and the high watermark to the cluster. [`leader`] and
//! [`state`] list the invariants.

pub mod call;
mod comparison;
pub mod follower;
pub mod leader;
pub mod message;
pub mod rebuild;
pub mod repair_call;
pub mod sequence_gap_grace;
pub mod state;

pub use comparison::{Verdict, Wait};
pub use leader::{IsrProposal, Leader, Next};
pub use message::{Answer, LogEnds, Request};
pub use rebuild::Rebuilds;
pub use sequence_gap_grace::SequenceGapGrace;
pub use state::{Assignment, Replica, ReplicaError, Timing};
