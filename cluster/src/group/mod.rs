//! Consumer groups: the classic protocol (JoinGroup, SyncGroup, Heartbeat, LeaveGroup) and
//! committed offsets.
//!
//! [`classic`] is the state of one group, [`member`] its members; [`coordinator`] holds all groups
//! of a node, their timers and the waiting responses; [`offsets`] are the committed offsets;
//! [`pending`] those of open transactions; [`records`] is the format of all in `__consumer_offsets`.

pub mod assignors;
pub mod classic;
pub mod coordinator;
mod error;
pub mod member;
pub mod offsets;
pub mod pattern;
pub mod pending;
pub mod records;
pub mod settings;

pub use coordinator::{Coordinator, GroupConfig, GroupMemory, Output, ReplyId};
pub use error::GroupError;
