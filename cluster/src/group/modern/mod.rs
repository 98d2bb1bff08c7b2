//! Consumer groups (KIP-848), share groups (KIP-932) and streams groups (KIP-1071): the coordinator
//! computes a target assignment, and each member moves towards its part of it, heartbeat by
//! heartbeat.
//!
//! `group` holds the state and `roster` its members. `heartbeat` admits a member and reconciles it,
//! `target` computes assignments, `subscriptions` and `patterns` say which topics count, and
//! `share` tracks which partitions have share state. `migration` serves classic members of a
//! consumer group. `records` is the format in `__consumer_offsets`, and `storage` writes and loads
//! a group. The files that begin with `streams` add what only streams groups have.

mod context;
mod embedded;
mod group;
mod heartbeat;
mod member;
mod migration;
mod pace;
mod patterns;
pub(super) mod records;
mod request;
mod roster;
mod share;
mod storage;
mod streams;
mod streams_records;
mod streams_request;
mod streams_view;
mod subscriptions;
mod target;

pub(super) use self::context::{ChangeContext, Effects, Environment, MemoryNeed};
pub(crate) use self::migration::ClassicGroup;
pub use self::{
    embedded::decode_assignment,
    group::ModernGroup,
    member::{ModernMember, Profile},
    patterns::{MayDescribe, ResolveJob, Resolved},
    request::{Heartbeat, HeartbeatError, HeartbeatResponse, HeartbeatResult},
    share::{ShareChange, ShareWork},
    target::{AssignJob, Assigned},
};
pub use self::{
    streams_request::{EndpointPartitions, MemberStatus, StreamsError, StreamsHeartbeat, StreamsResponse},
    streams_view::{StreamsGroup, StreamsMember, TaskCounts},
};
pub use super::assignors::Assignment;

/// The protocol of a group. An id has one type at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum GroupType {
    /// JoinGroup and SyncGroup, or offsets alone.
    Classic,
    /// ConsumerGroupHeartbeat.
    Consumer,
    /// ShareGroupHeartbeat.
    Share,
    /// StreamsGroupHeartbeat.
    Streams,
}

impl GroupType {
    /// As ListGroups spells it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }
}

/// Work that the driver does for a group. The driver must report each result, because the group
/// waits for it.
#[derive(Debug)]
pub enum Job {
    /// A large target assignment.
    Assign(AssignJob),
    /// The topics that a pattern matches.
    Resolve(ResolveJob),
    /// Calls of the share coordinator.
    ShareState(ShareWork),
}

/// A time before all others, ms, far from an overflow.
const LONG_AGO: i64 = i64::MIN / 2;
