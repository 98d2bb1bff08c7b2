//! A heartbeat of a consumer or share group, its response, and the checks that need no state.

use std::{collections::BTreeSet, sync::Arc};

use thiserror::Error;

use super::{
    Assignment, GroupType,
    member::{AWAY, Partition, partitions_of},
};
use crate::group::{GroupError, assignors::Assignor, pattern::PatternError, settings::GroupSettings};

/// Longest id that the key of a record can hold, bytes.
const ID_BYTES_MAX: usize = i16::MAX as usize;
/// The length of a UUID as text, bytes. Kafka allows no longer ids in share groups.
const SHARE_MEMBER_ID_BYTES_MAX: usize = 36;

/// A ConsumerGroupHeartbeat or ShareGroupHeartbeat request. `None` leaves a field as it is, except
/// in a join, which states everything.
#[derive(Clone, Debug, Default)]
pub struct Heartbeat {
    /// Whether it is a ShareGroupHeartbeat.
    pub is_share: bool,
    /// Group id.
    pub group: String,
    /// Member id. Version 0 of ConsumerGroupHeartbeat may join without one; the caller then
    /// generates an id.
    pub member_id: String,
    /// The epoch that the member knows. 0 joins, -1 leaves, and with -2 a static member leaves for
    /// a while.
    pub member_epoch: i32,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// `client.rack` of the client.
    pub rack: Option<String>,
    /// `client.id` of the client.
    pub client_id: String,
    /// Address that the client connects from.
    pub client_host: String,
    /// Time that the member has to revoke partitions, ms.
    pub rebalance_timeout_ms: Option<i32>,
    /// Names of the topics that it subscribes to.
    pub topics: Option<Vec<String>>,
    /// The regular expression that it subscribes to; an empty one removes it.
    pub pattern: Option<String>,
    /// Whether the driver has found `pattern` valid, so that it need not be compiled on the shard.
    pub is_pattern_checked: bool,
    /// Name of the assignor that it prefers.
    pub assignor: Option<String>,
    /// The partitions that it owns, in any order.
    pub owned: Option<Assignment>,
    /// The group's settings as they are now.
    pub settings: Arc<GroupSettings>,
}

/// The response to a [`Heartbeat`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HeartbeatResponse {
    /// Member id.
    pub member_id: String,
    /// The member's epoch, or the one that it has left with.
    pub member_epoch: i32,
    /// Time until the next heartbeat, ms.
    pub interval_ms: i32,
    /// The partitions that the member may use; `None` if it knows them.
    pub assignment: Option<Assignment>,
}

/// Why a [`Heartbeat`] is refused.
#[derive(Error, Clone, PartialEq, Eq, Debug)]
pub enum HeartbeatError {
    /// An error that other requests have, too.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// A field is missing or has a wrong value.
    #[error("{reason}")]
    Invalid {
        /// Which field, and what it must be.
        reason: &'static str,
    },
    /// The assignor is not in `group.consumer.assignors`.
    #[error("the assignor {name} is not supported: set group.remote.assignor to one of {supported}")]
    UnsupportedAssignor {
        /// The start of its name.
        name: String,
        /// The names of those that are.
        supported: String,
    },
    /// The regular expression cannot be used.
    #[error(transparent)]
    Pattern(#[from] PatternError),
    /// The group id is in use by a group of another type.
    #[error("the group is a {} group, not a {} group: use another group.id", found.name(), wanted.name())]
    OtherType {
        /// The type that the request is for.
        wanted: GroupType,
        /// The group's type.
        found: GroupType,
    },
    /// The group has classic members and cannot become a consumer group.
    #[error("cannot upgrade the classic group to a consumer group: {reason}")]
    NoUpgrade {
        /// The obstacle, and how to remove it.
        reason: &'static str,
    },
}

/// The result of a [`Heartbeat`].
pub type HeartbeatResult = Result<HeartbeatResponse, HeartbeatError>;

impl Heartbeat {
    pub(crate) fn group_type(&self) -> GroupType {
        match self.is_share {
            true => GroupType::Share,
            false => GroupType::Consumer,
        }
    }

    /// Whether it states everything, as clients do after an error or a lost response.
    pub(super) fn is_full(&self) -> bool {
        let has_subscription = self.topics.is_some() || self.pattern.is_some();
        has_subscription && (self.is_share || self.rebalance_timeout_ms.is_some() && self.owned.is_some())
    }

    /// The partitions that the member lists as owned, if it sends a list. A member of a share group
    /// never has to revoke anything.
    pub(super) fn owned_partitions(&self) -> Option<BTreeSet<Partition>> {
        match self.is_share {
            true => Some(BTreeSet::new()),
            false => self.owned.as_ref().map(|owned| partitions_of(owned).collect()),
        }
    }

    pub(crate) fn check(&self) -> Result<(), HeartbeatError> {
        if let Some(reason) = self.invalid_reason(self.group_type()) {
            return Err(HeartbeatError::Invalid { reason });
        }
        let supported = &self.settings.consumer.assignors;
        match &self.assignor {
            Some(name) if !Assignor::from_name(name).is_some_and(|named| supported.contains(&named)) => {
                let names: Vec<&str> = supported.iter().map(|assignor| assignor.name()).collect();
                Err(HeartbeatError::UnsupportedAssignor {
                    name: name.chars().take(100).collect(),
                    supported: names.join(", "),
                })
            }
            _ => Ok(()),
        }
    }

    pub(super) fn invalid_reason(&self, kind: GroupType) -> Option<&'static str> {
        let is_blank = |text: &str| text.trim().is_empty();
        let joins_consumers = self.member_epoch == 0 && kind == GroupType::Consumer;
        let lowest_epoch = if self.is_share { -1 } else { AWAY };
        let owns_nothing = || {
            self.owned
                .as_ref()
                .is_some_and(|owned| owned.values().all(Vec::is_empty))
        };
        let checks = [
            (is_blank(&self.group), "the group id must not be empty"),
            (is_blank(&self.member_id), "the member id must not be empty"),
            (
                self.group.len().max(self.member_id.len()) > ID_BYTES_MAX,
                "the group id and the member id must have at most 32,767 bytes",
            ),
            (
                self.is_share && self.member_id.len() > SHARE_MEMBER_ID_BYTES_MAX,
                "the member id must have at most 36 bytes",
            ),
            (
                self.instance_id.as_deref().is_some_and(is_blank),
                "the instance id must not be empty",
            ),
            (self.rack.as_deref().is_some_and(is_blank), "the rack must not be empty"),
            (self.member_epoch < lowest_epoch, "the member epoch is invalid"),
            (
                self.member_epoch == AWAY && self.instance_id.is_none(),
                "a member that leaves with epoch -2 must name its instance id",
            ),
            (
                self.rebalance_timeout_ms.is_some_and(i32::is_negative),
                "the rebalance timeout must not be negative",
            ),
            (
                self.member_epoch == 0 && !self.is_share && self.rebalance_timeout_ms.is_none(),
                "a member that joins must state its rebalance timeout",
            ),
            (
                joins_consumers && !owns_nothing(),
                "a member that joins must state an empty list of partitions",
            ),
            (
                joins_consumers && self.topics.is_none() && self.pattern.is_none(),
                "a member that joins must state its topics or a regular expression",
            ),
            (
                self.member_epoch == 0 && self.is_share && self.topics.as_ref().is_none_or(Vec::is_empty),
                "a member that joins must state its topics",
            ),
        ];
        checks
            .into_iter()
            .find_map(|(is_invalid, reason)| is_invalid.then_some(reason))
    }
}
