//! Errors of the group coordinator.

use thiserror::Error;

/// Why the group coordinator refuses a request. `src/broker/kafka/errors.rs` maps these to Kafka's codes.
#[derive(Debug, Error, Clone, Copy, PartialEq, Eq)]
pub enum GroupError {
    /// Empty group id.
    #[error("the group id is empty")]
    InvalidGroupId,
    /// Outside `group.min.session.timeout.ms` and `group.max.session.timeout.ms`.
    #[error("the session timeout is outside the allowed range")]
    InvalidSessionTimeout,
    /// No protocol in common with the other members.
    #[error("no group protocol in common with the other members")]
    InconsistentProtocol,
    /// Not a member (any more).
    #[error("not a member of the group")]
    UnknownMember,
    /// Another client has joined under the same `group.instance.id`.
    #[error("another client joined under the same group.instance.id")]
    FencedInstance,
    /// A generation that is not the current one.
    #[error("not the group's current generation")]
    IllegalGeneration,
    /// The members are to join again.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// The member is to join again under the id it was just given (KIP-394).
    #[error("join again with the member id given")]
    MemberIdRequired,
    /// `group.max.size` reached.
    #[error("the group is full")]
    GroupFull,
    /// The subscriptions and assignments of a user's groups take all of that user's share of
    /// memory.
    #[error(
        "the members of this user's groups take their whole share of `memory`: join again later, or give the broker more"
    )]
    NoRoom,
    /// The committed offsets of a user's groups take all of that user's share of memory.
    #[error(
        "the committed offsets of this user's groups take their whole share of `memory`: delete groups that nobody \
         needs, or give the broker more"
    )]
    NoRoomForOffsets,
    /// No such group.
    #[error("no such group")]
    GroupNotFound,
    /// The group still has members.
    #[error("the group has members")]
    NonEmptyGroup,
    /// A member consumes this topic.
    #[error("the group is subscribed to the topic")]
    SubscribedToTopic,
    /// Commit metadata longer than `offset.metadata.max.bytes`.
    #[error("the commit's metadata is too long")]
    MetadataTooLarge,
    /// A commit whose records are longer than the log takes in one batch.
    #[error("the commit's records are over max.message.bytes of __consumer_offsets: commit fewer partitions at once")]
    CommitTooLarge,
    /// A heartbeat with an epoch that the member cannot have. It has to join again.
    #[error("not the member's epoch: give up all partitions and join again")]
    FencedMemberEpoch,
    /// A commit or fetch of offsets with another epoch than the member's.
    #[error("not the member's current epoch: try again after the next heartbeat")]
    StaleMemberEpoch,
    /// A static member joins while the member with its instance id has not left.
    #[error("another member has this group.instance.id: stop it, or wait until its session has ended")]
    UnreleasedInstance,
    /// A member of the consumer protocol commits with a version that has no member epoch.
    #[error("members of the consumer protocol must commit with OffsetCommit version 9 or later")]
    CommitVersion,
    /// A share group cannot be deleted before its share state.
    #[error("the share group still has state, which has to be deleted first")]
    HasShareState,
    /// Another broker coordinates the group.
    #[error("another broker coordinates the group")]
    NotCoordinator,
    /// Not loaded from the log yet.
    #[error("the coordinator is loading")]
    Loading,
}
