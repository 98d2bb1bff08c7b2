//! Replication of one partition, without I/O. [`leader`] tracks the followers, the ISR and the high
//! watermark. [`follower`] decides what a request does to a follower's log, and [`message`] has the
//! frames between the two. [`sequence_gap_grace`] recognizes gaps in a producer's sequence that
//! will close. [`call`] has the frames of calls from other shards. After an unclean stop, a leader
//! first compares logs (`comparison.rs`). [`Stragglers`] leave the ISR early. [`backlog`] bounds
//! what a follower has yet to store.
//!
//! The leader pushes. It first asks where a follower's log ends (a *probe*), and has the follower
//! truncate divergent records, epoch by epoch (KIP-101, KIP-279). It then sends batches as they are
//! appended, before they are durable on the leader. A follower responds with its durable end, and
//! the high watermark is the lowest durable end in the ISR, or that of a majority (`majority.rs`).
//!
//! The durable end belongs to one node, and the high watermark to the cluster. [`leader`] and
//! [`state`] list the invariants.

pub mod backlog;
pub mod call;
mod comparison;
pub mod cuts;
pub mod follower;
pub mod frames;
pub mod leader;
mod majority;
pub mod message;
pub mod rebuild;
pub mod repair_call;
pub mod sequence_gap_grace;
pub mod state;
mod stopwatch;
mod stragglers;
mod throttled_replicas;

pub use comparison::{Verdict, Wait};
pub use leader::{IsrProposal, Leader, Next};
pub use majority::CommitRule;
pub use message::{Answer, LogEnds, Request};
pub use rebuild::Rebuilds;
pub use sequence_gap_grace::SequenceGapGrace;
pub use state::{Assignment, Replica, ReplicaError, Timing};
pub use stragglers::Findings;
pub use stragglers::Stragglers;
pub use throttled_replicas::ThrottledReplicas;
