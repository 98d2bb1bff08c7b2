//! Groups of all kinds (classic, consumer, share and streams) and committed offsets.
//!
//! [`coordinator`] holds all groups of a node, their timers and the waiting responses. [`classic`]
//! is the state of one group, and [`member`] its members under the classic protocol (JoinGroup,
//! SyncGroup, Heartbeat, LeaveGroup). [`modern`] has the members of the other kinds, which use
//! [`assignors`], [`pattern`], `streams` and [`settings`]. [`offsets`] are the committed offsets,
//! and [`pending`] those of open transactions. [`records`] is the format of offsets and classic
//! groups in `__consumer_offsets`. [`positions`] tells partitions where their groups stand, and
//! [`lag`](crate::lag) how far behind that is. [`history`] has their recent joins and departures.

pub mod assignors;
pub mod classic;
pub mod coordinator;
mod error;
mod fields;
pub mod history;
pub mod member;
pub mod modern;
mod offered_ids;
pub mod offsets;
pub mod pattern;
pub mod pending;
pub mod positions;
pub mod records;
mod requests;
pub mod settings;
pub mod streams;

pub use coordinator::{Coordinator, GroupConfig, GroupMemory, Output, ReplyId};
pub use error::GroupError;
