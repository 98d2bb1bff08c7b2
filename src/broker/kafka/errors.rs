//! The one table that maps our errors to Kafka's codes and messages.

use bytestring::ByteString;
use millrace_cluster::{
    controller::{ControllerError, delegation::DelegationError},
    group::{
        GroupError,
        modern::{HeartbeatError, StreamsError},
    },
    raft::QuorumError,
    share::state::StateError,
    transaction::TransactionError,
};
use millrace_engine::{AppendError, BatchError, ReadError, StorageError};
use millrace_net::kafka::{errors::ResponseError, wire::STRING_MAX};

use crate::shard::view::Guarded;
use crate::{
    commands::{CommandError, CommandFailure},
    error::{BrokerError, MetadataError},
    router::Stopping,
};

/// Longest message, bytes.
const MESSAGE_MAX: usize = 1_000;

fn cut(mut message: String, bytes_max: usize) -> String {
    if message.len() > bytes_max {
        message.truncate(message.floor_char_boundary(bytes_max));
        message.push('…');
    }
    message
}

/// What a client is told of an error: Kafka's code, and a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Kafka's error code.
    pub error: ResponseError,
    /// Message, for responses that have a field for it.
    pub message: String,
}

impl Failure {
    /// A long message is cut: it may quote the request.
    #[must_use]
    pub fn new(error: ResponseError, message: impl Into<String>) -> Self {
        let message = cut(message.into(), MESSAGE_MAX);
        Self { error, message }
    }

    /// The error code as a number.
    #[must_use]
    pub fn code(&self) -> i16 {
        self.error.code()
    }

    /// The message as a protocol string.
    #[must_use]
    pub fn text(&self) -> Option<ByteString> {
        Some(ByteString::from(self.message.clone()))
    }

    /// For requests to the controller while this broker is stopping: clients ask another one.
    #[must_use]
    pub(crate) fn controller_stopping(stopping: Stopping) -> Self {
        MetadataError::from(stopping).into()
    }

    /// For requests to the group coordinator while this broker is stopping: clients look for the
    /// next one.
    #[must_use]
    pub(crate) fn coordinator_stopping(_: Stopping) -> Self {
        Self::coordinator_not_available()
    }

    /// The group coordinator cannot answer now.
    #[must_use]
    pub(crate) fn coordinator_not_available() -> Self {
        Self::new(
            ResponseError::CoordinatorNotAvailable,
            "the coordinator is not available",
        )
    }

    /// There is no such topic or partition.
    #[must_use]
    pub fn unknown_partition() -> Self {
        BrokerError::UnknownPartition.into()
    }
}

/// The result of a partition from the shard that owns it. If the shard has stopped, clients get
/// NOT_LEADER_OR_FOLLOWER and look for the next leader.
///
/// # Errors
/// [`Failure`].
pub(crate) fn of_partition<T, E: Into<Failure>>(answer: Result<Result<T, E>, Stopping>) -> Result<T, Failure> {
    answer.map_err(|Stopping| BrokerError::Stopping)?.map_err(E::into)
}

impl From<ResponseError> for Failure {
    fn from(error: ResponseError) -> Self {
        Self::new(error, error.to_string())
    }
}

impl<E: Into<BrokerError>> From<E> for Failure {
    fn from(error: E) -> Self {
        let error = error.into();
        Self::new(broker_code(&error), error.to_string())
    }
}

impl From<Guarded> for Failure {
    fn from(error: Guarded) -> Self {
        let code = match error {
            Guarded::Copy { .. } | Guarded::Registry => ResponseError::PolicyViolation,
            // Every producer retries it, and the switch may be called off.
            Guarded::Frozen { .. } => ResponseError::NotEnoughReplicas,
        };
        Self::new(code, error.to_string())
    }
}

impl From<DelegationError> for Failure {
    fn from(error: DelegationError) -> Self {
        let code = match error {
            DelegationError::Disabled => ResponseError::DelegationTokenAuthDisabled,
            DelegationError::NoUser => ResponseError::InvalidPrincipalType,
            DelegationError::NotFound => ResponseError::DelegationTokenNotFound,
            DelegationError::Expired => ResponseError::DelegationTokenExpired,
            DelegationError::OtherOwner => ResponseError::DelegationTokenOwnerMismatch,
            _ => ResponseError::PolicyViolation,
        };
        Self::new(code, error.to_string())
    }
}

impl From<StateError> for Failure {
    fn from(error: StateError) -> Self {
        let code = match error {
            StateError::NotEnabled => ResponseError::UnsupportedVersion,
            StateError::NotInitialized | StateError::UnknownPartition => ResponseError::UnknownTopicOrPartition,
            StateError::FencedStateEpoch => ResponseError::FencedStateEpoch,
            StateError::FencedLeaderEpoch => ResponseError::FencedLeaderEpoch,
            StateError::NoRoom => ResponseError::PolicyViolation,
            StateError::Invalid { .. } => ResponseError::InvalidRequest,
            StateError::Unavailable { .. } => ResponseError::CoordinatorNotAvailable,
        };
        Self::new(code, error.to_string())
    }
}

fn broker_code(e: &BrokerError) -> ResponseError {
    match e {
        BrokerError::UnknownTopicId => ResponseError::UnknownTopicId,
        BrokerError::UnknownPartition => ResponseError::UnknownTopicOrPartition,
        BrokerError::FencedLeaderEpoch => ResponseError::FencedLeaderEpoch,
        BrokerError::UnknownLeaderEpoch => ResponseError::UnknownLeaderEpoch,
        BrokerError::NotLeader | BrokerError::SequenceGap | BrokerError::Stopping => ResponseError::NotLeaderOrFollower,
        BrokerError::SequenceReused { .. } => ResponseError::OutOfOrderSequenceNumber,
        BrokerError::NotEnoughReplicas { .. } => ResponseError::NotEnoughReplicas,
        BrokerError::NotEnoughReplicasAfterAppend { .. } => ResponseError::NotEnoughReplicasAfterAppend,
        BrokerError::AcknowledgementTimeout => ResponseError::RequestTimedOut,
        BrokerError::EndUnknown | BrokerError::NotReplicated => ResponseError::OffsetNotAvailable,
        BrokerError::NoReplica => ResponseError::ReplicaNotAvailable,
        BrokerError::UnknownCore { .. } => ResponseError::LogDirNotFound,
        BrokerError::PinnedToFirstCore => ResponseError::PolicyViolation,
        BrokerError::Append(e) => append_code(e),
        BrokerError::Read(e) => read_code(e),
        BrokerError::Storage(e) => storage_code(e),
        BrokerError::Batch(e) => batch_code(e),
        BrokerError::Controller(e) => controller_code(e),
        BrokerError::Metadata(e) => metadata_code(e),
        BrokerError::Group(e) => group_code(*e),
        BrokerError::Transaction(e) => transaction_code(*e),
    }
}

fn transaction_code(e: TransactionError) -> ResponseError {
    match e {
        TransactionError::NotCoordinator => ResponseError::NotCoordinator,
        TransactionError::Loading => ResponseError::CoordinatorLoadInProgress,
        TransactionError::Concurrent | TransactionError::Overtaken => ResponseError::ConcurrentTransactions,
        // The only code that all clients treat as final; they would repeat others for ever.
        TransactionError::NotEnabled => ResponseError::TransactionalIdAuthorizationFailed,
        TransactionError::EmptyId => ResponseError::InvalidRequest,
        TransactionError::InvalidTimeout { .. } => ResponseError::InvalidTransactionTimeout,
        TransactionError::UnknownProducer => ResponseError::InvalidProducerIdMapping,
        TransactionError::Fenced => ResponseError::ProducerFenced,
        TransactionError::InvalidState | TransactionError::NotEnlisted => ResponseError::InvalidTxnState,
        TransactionError::NoRoom | TransactionError::TooManyPartitions => ResponseError::PolicyViolation,
    }
}

/// The error of a ConsumerGroupHeartbeat or ShareGroupHeartbeat response.
#[must_use]
pub(crate) fn of_heartbeat(error: HeartbeatError) -> Failure {
    let code = match &error {
        HeartbeatError::Group(e) => group_code(*e),
        HeartbeatError::Invalid { .. } => ResponseError::InvalidRequest,
        HeartbeatError::UnsupportedAssignor { .. } => ResponseError::UnsupportedAssignor,
        HeartbeatError::Pattern(_) => ResponseError::InvalidRegularExpression,
        HeartbeatError::OtherType { .. } | HeartbeatError::NoUpgrade { .. } => ResponseError::GroupIdNotFound,
    };
    Failure::new(code, error.to_string())
}

/// The error of a StreamsGroupHeartbeat response.
pub(crate) fn of_streams(error: StreamsError) -> Failure {
    let code = match error {
        StreamsError::Heartbeat(error) => return of_heartbeat(error),
        StreamsError::Topology(_) => ResponseError::StreamsInvalidTopology,
        StreamsError::OtherKind { .. } | StreamsError::ClassicMembers => ResponseError::GroupIdNotFound,
        _ => ResponseError::InvalidRequest,
    };
    Failure::new(code, error.to_string())
}

/// The error of a partition in a Produce response of this version.
#[must_use]
pub(crate) fn of_produce(error: BrokerError, version: i16) -> Failure {
    of_write(error, version >= 11, ResponseError::NotEnoughReplicas)
}

/// The error of a TxnOffsetCommit response of this version.
#[must_use]
pub(crate) fn of_transactional_offsets(error: BrokerError, version: i16) -> Failure {
    of_write(error, version >= 4, ResponseError::CoordinatorLoadInProgress)
}

/// Maps a write's error, since producers do not expect the transaction coordinator's codes. `retry`
/// is a code after which every client sends the same request to the same broker again.
fn of_write(error: BrokerError, knows_abortable: bool, retry: ResponseError) -> Failure {
    let code = match error {
        BrokerError::Transaction(e) if e.is_retriable() => retry,
        BrokerError::Transaction(TransactionError::Fenced) => ResponseError::InvalidProducerEpoch,
        BrokerError::Transaction(TransactionError::NotEnlisted) if knows_abortable => {
            ResponseError::TransactionAbortable
        }
        _ => broker_code(&error),
    };
    Failure::new(code, error.to_string())
}

fn storage_code(e: &StorageError) -> ResponseError {
    match e {
        StorageError::Io { .. }
        | StorageError::Corrupt { .. }
        | StorageError::Missing { .. }
        | StorageError::Incompatible { .. }
        | StorageError::Offline { .. } => ResponseError::KafkaStorageError,
        StorageError::InTransfer | StorageError::Removed | StorageError::Truncated => {
            ResponseError::NotLeaderOrFollower
        }
    }
}

fn batch_code(e: &BatchError) -> ResponseError {
    match e {
        BatchError::Truncated { .. } | BatchError::Crc { .. } => ResponseError::CorruptMessage,
        BatchError::UnsupportedMagic { .. } => ResponseError::UnsupportedForMessageFormat,
        BatchError::Invalid { .. } => ResponseError::InvalidRecord,
        BatchError::Decompress { .. } => ResponseError::CorruptMessage,
    }
}

fn append_code(e: &AppendError) -> ResponseError {
    match e {
        // The partition has just left this shard. The client asks for metadata and retries.
        AppendError::UnknownPartition(_) => ResponseError::NotLeaderOrFollower,
        AppendError::Storage(s) => storage_code(s),
        AppendError::DiskFull { .. } => ResponseError::KafkaStorageError,
        AppendError::Batch(b) => batch_code(b),
        AppendError::OutOfOrderSequence { .. } => ResponseError::OutOfOrderSequenceNumber,
        AppendError::ProducerFenced { .. } => ResponseError::InvalidProducerEpoch,
        AppendError::TransactionOpen { .. } => ResponseError::InvalidTxnState,
        AppendError::TooManyTransactions { .. } => ResponseError::PolicyViolation,
        // Every producer retries it.
        AppendError::TooManyProducers { .. } => ResponseError::NotEnoughReplicas,
        AppendError::CoordinatorFenced { .. } => ResponseError::TransactionCoordinatorFenced,
    }
}

fn read_code(e: &ReadError) -> ResponseError {
    match e {
        ReadError::UnknownPartition(_) => ResponseError::NotLeaderOrFollower,
        ReadError::OffsetOutOfRange { .. } => ResponseError::OffsetOutOfRange,
        ReadError::Storage(s) => storage_code(s),
        ReadError::Batch(b) => batch_code(b),
    }
}

fn controller_code(e: &ControllerError) -> ResponseError {
    match e {
        ControllerError::InvalidTopic { .. } => ResponseError::InvalidTopicException,
        ControllerError::TopicExists { .. } => ResponseError::TopicAlreadyExists,
        ControllerError::UnknownTopic => ResponseError::UnknownTopicOrPartition,
        ControllerError::UnknownTopicId => ResponseError::UnknownTopicId,
        ControllerError::InvalidPartitions { .. } => ResponseError::InvalidPartitions,
        ControllerError::InvalidReplicationFactor { .. } => ResponseError::InvalidReplicationFactor,
        ControllerError::InvalidReplicaAssignment { .. } => ResponseError::InvalidReplicaAssignment,
        ControllerError::InvalidConfig { .. } => ResponseError::InvalidConfig,
        ControllerError::InvalidRequest { .. } => ResponseError::InvalidRequest,
        ControllerError::DuplicateBroker { .. } => ResponseError::DuplicateBrokerRegistration,
        ControllerError::PolicyViolation { .. } => ResponseError::PolicyViolation,
        ControllerError::UnknownBroker { .. } => ResponseError::BrokerIdNotRegistered,
        ControllerError::UnknownVoter { .. } => ResponseError::VoterNotFound,
        ControllerError::NoReassignment => ResponseError::NoReassignmentInProgress,
        ControllerError::InvalidFeature { .. } => ResponseError::FeatureUpdateFailed,
        ControllerError::UnsupportedVersion { .. } => ResponseError::UnsupportedVersion,
        ControllerError::UnacceptableCredential { .. } => ResponseError::UnacceptableCredential,
        ControllerError::UnknownCredential => ResponseError::ResourceNotFound,
    }
}

fn metadata_code(e: &MetadataError) -> ResponseError {
    match e {
        MetadataError::Quorum(QuorumError::TooLarge { .. }) => ResponseError::PolicyViolation,
        MetadataError::Append(_)
        | MetadataError::Read(_)
        | MetadataError::Storage(_)
        | MetadataError::Quorum(_)
        | MetadataError::Decode(_) => ResponseError::KafkaStorageError,
        MetadataError::NoQuorum | MetadataError::Stopping(_) => ResponseError::NotController,
    }
}

fn group_code(e: GroupError) -> ResponseError {
    match e {
        GroupError::InvalidGroupId => ResponseError::InvalidGroupId,
        GroupError::InvalidSessionTimeout => ResponseError::InvalidSessionTimeout,
        GroupError::InconsistentProtocol => ResponseError::InconsistentGroupProtocol,
        GroupError::UnknownMember => ResponseError::UnknownMemberId,
        GroupError::FencedInstance => ResponseError::FencedInstanceId,
        GroupError::IllegalGeneration => ResponseError::IllegalGeneration,
        GroupError::RebalanceInProgress => ResponseError::RebalanceInProgress,
        GroupError::MemberIdRequired => ResponseError::MemberIdRequired,
        GroupError::GroupFull => ResponseError::GroupMaxSizeReached,
        // Clients retry, and there is room when sessions of dead members have expired.
        GroupError::NoRoom | GroupError::NoRoomForOffsets => ResponseError::CoordinatorNotAvailable,
        GroupError::GroupNotFound => ResponseError::GroupIdNotFound,
        GroupError::NonEmptyGroup => ResponseError::NonEmptyGroup,
        GroupError::SubscribedToTopic => ResponseError::GroupSubscribedToTopic,
        GroupError::MetadataTooLarge => ResponseError::OffsetMetadataTooLarge,
        GroupError::CommitTooLarge => ResponseError::InvalidCommitOffsetSize,
        GroupError::FencedMemberEpoch => ResponseError::FencedMemberEpoch,
        GroupError::StaleMemberEpoch => ResponseError::StaleMemberEpoch,
        GroupError::UnreleasedInstance => ResponseError::UnreleasedInstanceId,
        GroupError::CommitVersion => ResponseError::UnsupportedVersion,
        GroupError::HasShareState => ResponseError::CoordinatorNotAvailable,
        GroupError::NotCoordinator => ResponseError::NotCoordinator,
        GroupError::Loading => ResponseError::CoordinatorLoadInProgress,
    }
}

/// The message may be longer than others, because that of a mirror lists its problems.
impl From<CommandError> for CommandFailure {
    fn from(error: CommandError) -> Self {
        let code = match error {
            CommandError::Unknown { .. } => ResponseError::UnsupportedVersion,
            CommandError::TooLong | CommandError::Unreadable(_) => ResponseError::InvalidRequest,
            CommandError::ClusterDenied { .. } => ResponseError::ClusterAuthorizationFailed,
            CommandError::GroupDenied { .. } => ResponseError::GroupAuthorizationFailed,
            CommandError::TopicDenied { .. } => ResponseError::TopicAuthorizationFailed,
            CommandError::UnknownTopic => ResponseError::UnknownTopicOrPartition,
            CommandError::Stopping(_) => ResponseError::BrokerNotAvailable,
            CommandError::Storage(_) => ResponseError::KafkaStorageError,
            CommandError::Refused { is_passing: true, .. } => ResponseError::OperationNotAttempted,
            CommandError::Refused { is_passing: false, .. } => ResponseError::PolicyViolation,
        };
        Self {
            code: code.code(),
            reason: cut(error.to_string(), STRING_MAX - '…'.len_utf8()),
            is_passing: error.is_passing(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io, path::PathBuf};

    use millrace_engine::{Offset, PartitionKey};
    use uuid::Uuid;

    use super::*;

    const KEY: PartitionKey = PartitionKey {
        topic: Uuid::nil(),
        partition: 0,
    };

    #[track_caller]
    fn check(error: impl Into<BrokerError>, code: ResponseError) {
        let error = error.into();
        let message = error.to_string();
        assert_eq!(Failure::from(error), Failure::new(code, message));
    }

    #[test]
    fn refusals_of_the_transaction_coordinator_have_kafkas_codes() {
        use TransactionError as E;
        // To a coordinator's request, to Produce 10 and 11, and to TxnOffsetCommit 3 and 4.
        for (error, codes) in [
            (E::NotCoordinator, [16, 19, 19, 14, 14]),
            (E::Loading, [14, 19, 19, 14, 14]),
            (E::Concurrent, [51, 19, 19, 14, 14]),
            (E::Overtaken, [51, 19, 19, 14, 14]),
            (E::NotEnabled, [53; 5]),
            (E::EmptyId, [42; 5]),
            (E::InvalidTimeout { max_ms: 1 }, [50; 5]),
            (E::UnknownProducer, [49; 5]),
            (E::Fenced, [90, 47, 47, 47, 47]),
            (E::InvalidState, [48; 5]),
            (E::NotEnlisted, [48, 48, 120, 48, 120]),
            (E::NoRoom, [44; 5]),
            (E::TooManyPartitions, [44; 5]),
        ] {
            let failures = [
                Failure::from(error),
                of_produce(error.into(), 10),
                of_produce(error.into(), 11),
                of_transactional_offsets(error.into(), 3),
                of_transactional_offsets(error.into(), 4),
            ];
            assert_eq!(failures.map(|f| f.code()), codes, "{error}");
        }
    }

    fn storage_errors() -> Vec<(StorageError, ResponseError)> {
        let (path, reason) = (PathBuf::from("f"), String::from("r"));
        vec![
            (
                StorageError::Io {
                    operation: "read",
                    path: path.clone(),
                    source: io::ErrorKind::Other.into(),
                },
                ResponseError::KafkaStorageError,
            ),
            (
                StorageError::Corrupt {
                    path: path.clone(),
                    position: 0,
                    reason: reason.clone(),
                },
                ResponseError::KafkaStorageError,
            ),
            (
                StorageError::Missing {
                    path: path.clone(),
                    reason: reason.clone(),
                },
                ResponseError::KafkaStorageError,
            ),
            (
                StorageError::Incompatible {
                    path,
                    reason: reason.clone(),
                },
                ResponseError::KafkaStorageError,
            ),
            (
                StorageError::Offline { cause: reason },
                ResponseError::KafkaStorageError,
            ),
            (StorageError::InTransfer, ResponseError::NotLeaderOrFollower),
            (StorageError::Removed, ResponseError::NotLeaderOrFollower),
            (StorageError::Truncated, ResponseError::NotLeaderOrFollower),
        ]
    }

    fn batch_errors() -> Vec<(BatchError, ResponseError)> {
        vec![
            (
                BatchError::Truncated { have: 1, need: 2 },
                ResponseError::CorruptMessage,
            ),
            (BatchError::Crc { stated: 1, actual: 2 }, ResponseError::CorruptMessage),
            (
                BatchError::UnsupportedMagic { magic: 1 },
                ResponseError::UnsupportedForMessageFormat,
            ),
            (BatchError::Invalid { reason: "r" }, ResponseError::InvalidRecord),
            (
                BatchError::Decompress { reason: "r".into() },
                ResponseError::CorruptMessage,
            ),
        ]
    }

    #[test]
    fn errors_of_partitions_have_the_codes_that_clients_act_on() {
        let (in_sync, min_insync) = (1, 2);
        check(BrokerError::UnknownPartition, ResponseError::UnknownTopicOrPartition);
        check(BrokerError::UnknownTopicId, ResponseError::UnknownTopicId);
        check(BrokerError::FencedLeaderEpoch, ResponseError::FencedLeaderEpoch);
        check(BrokerError::UnknownLeaderEpoch, ResponseError::UnknownLeaderEpoch);
        check(BrokerError::NotLeader, ResponseError::NotLeaderOrFollower);
        check(BrokerError::SequenceGap, ResponseError::NotLeaderOrFollower);
        check(BrokerError::Stopping, ResponseError::NotLeaderOrFollower);
        check(
            BrokerError::NotEnoughReplicas { in_sync, min_insync },
            ResponseError::NotEnoughReplicas,
        );
        check(
            BrokerError::NotEnoughReplicasAfterAppend { in_sync, min_insync },
            ResponseError::NotEnoughReplicasAfterAppend,
        );
        check(BrokerError::AcknowledgementTimeout, ResponseError::RequestTimedOut);
        check(BrokerError::EndUnknown, ResponseError::OffsetNotAvailable);
        check(BrokerError::NotReplicated, ResponseError::OffsetNotAvailable);
        check(BrokerError::NoReplica, ResponseError::ReplicaNotAvailable);
        check(BrokerError::UnknownCore { cores: 2 }, ResponseError::LogDirNotFound);
        check(BrokerError::PinnedToFirstCore, ResponseError::PolicyViolation);
    }

    #[test]
    fn refused_transactional_appends_have_kafkas_codes() {
        let open = AppendError::TransactionOpen {
            producer_id: 1,
            epoch: 0,
            first_offset: Offset(5),
        };
        check(open, ResponseError::InvalidTxnState);
        let too_many = AppendError::TooManyTransactions { max: 1, scope: "core" };
        check(too_many, ResponseError::PolicyViolation);
        let too_many = AppendError::TooManyProducers { scope: "core" };
        check(too_many, ResponseError::NotEnoughReplicas);
        let fenced = AppendError::CoordinatorFenced {
            producer_id: 1,
            current: 2,
            got: 1,
        };
        check(fenced, ResponseError::TransactionCoordinatorFenced);
    }

    #[test]
    fn errors_of_the_engine_have_the_same_codes_wherever_they_come_from() {
        for (error, code) in storage_errors() {
            check(error, code);
        }
        for (error, code) in storage_errors() {
            check(AppendError::Storage(error), code);
        }
        for (error, code) in storage_errors() {
            check(ReadError::Storage(error), code);
        }
        for (error, code) in batch_errors() {
            check(error, code);
        }
        for (error, code) in batch_errors() {
            check(AppendError::Batch(error), code);
        }
        for (error, code) in batch_errors() {
            check(ReadError::Batch(error), code);
        }
        check(AppendError::UnknownPartition(KEY), ResponseError::NotLeaderOrFollower);
        check(ReadError::UnknownPartition(KEY), ResponseError::NotLeaderOrFollower);
        check(
            AppendError::DiskFull { reason: "r".into() },
            ResponseError::KafkaStorageError,
        );
        check(
            AppendError::OutOfOrderSequence {
                producer_id: 1,
                expected: 2,
                got: 3,
            },
            ResponseError::OutOfOrderSequenceNumber,
        );
        check(
            AppendError::ProducerFenced {
                producer_id: 1,
                current: 2,
                got: 1,
            },
            ResponseError::InvalidProducerEpoch,
        );
        check(
            ReadError::OffsetOutOfRange {
                offset: Offset(9),
                log_start: Offset(0),
                log_end: Offset(5),
            },
            ResponseError::OffsetOutOfRange,
        );
    }

    #[test]
    fn refused_changes_of_the_metadata_say_what_is_wrong() {
        let reason = || String::from("r");
        for (error, code) in [
            (
                ControllerError::InvalidTopic {
                    name: reason(),
                    reason: reason(),
                },
                ResponseError::InvalidTopicException,
            ),
            (
                ControllerError::TopicExists { name: reason() },
                ResponseError::TopicAlreadyExists,
            ),
            (ControllerError::UnknownTopic, ResponseError::UnknownTopicOrPartition),
            (ControllerError::UnknownTopicId, ResponseError::UnknownTopicId),
            (
                ControllerError::InvalidPartitions { reason: reason() },
                ResponseError::InvalidPartitions,
            ),
            (
                ControllerError::InvalidReplicationFactor { reason: reason() },
                ResponseError::InvalidReplicationFactor,
            ),
            (
                ControllerError::InvalidReplicaAssignment { reason: reason() },
                ResponseError::InvalidReplicaAssignment,
            ),
            (
                ControllerError::InvalidConfig { reason: reason() },
                ResponseError::InvalidConfig,
            ),
            (
                ControllerError::InvalidRequest { reason: reason() },
                ResponseError::InvalidRequest,
            ),
            (
                ControllerError::DuplicateBroker { reason: reason() },
                ResponseError::DuplicateBrokerRegistration,
            ),
            (
                ControllerError::PolicyViolation { reason: reason() },
                ResponseError::PolicyViolation,
            ),
            (
                ControllerError::UnknownBroker {
                    node: millrace_cluster::metadata::NodeId(1),
                },
                ResponseError::BrokerIdNotRegistered,
            ),
            (
                ControllerError::UnknownVoter { reason: reason() },
                ResponseError::VoterNotFound,
            ),
            (ControllerError::NoReassignment, ResponseError::NoReassignmentInProgress),
            (ControllerError::UnknownCredential, ResponseError::ResourceNotFound),
            (
                ControllerError::UnacceptableCredential { reason: reason() },
                ResponseError::UnacceptableCredential,
            ),
            (
                ControllerError::InvalidFeature { reason: reason() },
                ResponseError::FeatureUpdateFailed,
            ),
            (
                ControllerError::UnsupportedVersion { reason: reason() },
                ResponseError::UnsupportedVersion,
            ),
        ] {
            check(error, code);
        }
    }

    #[test]
    fn changes_that_cannot_be_made_now_are_to_be_asked_of_another_broker() {
        check(MetadataError::NoQuorum, ResponseError::NotController);
        check(MetadataError::Stopping(Stopping), ResponseError::NotController);
        check(
            MetadataError::Quorum(QuorumError::TooLarge { bytes: 1 }),
            ResponseError::PolicyViolation,
        );
        check(
            MetadataError::Quorum(QuorumError::OldCopy { has: 1, had: 2 }),
            ResponseError::KafkaStorageError,
        );
        check(
            MetadataError::Append(AppendError::UnknownPartition(KEY)),
            ResponseError::KafkaStorageError,
        );
        check(
            MetadataError::Read(ReadError::UnknownPartition(KEY)),
            ResponseError::KafkaStorageError,
        );
        check(
            MetadataError::Storage(StorageError::Removed),
            ResponseError::KafkaStorageError,
        );
    }

    #[test]
    fn errors_of_groups_have_the_codes_that_clients_act_on() {
        for (error, code) in [
            (GroupError::InvalidGroupId, ResponseError::InvalidGroupId),
            (GroupError::InvalidSessionTimeout, ResponseError::InvalidSessionTimeout),
            (
                GroupError::InconsistentProtocol,
                ResponseError::InconsistentGroupProtocol,
            ),
            (GroupError::UnknownMember, ResponseError::UnknownMemberId),
            (GroupError::FencedInstance, ResponseError::FencedInstanceId),
            (GroupError::IllegalGeneration, ResponseError::IllegalGeneration),
            (GroupError::RebalanceInProgress, ResponseError::RebalanceInProgress),
            (GroupError::MemberIdRequired, ResponseError::MemberIdRequired),
            (GroupError::GroupFull, ResponseError::GroupMaxSizeReached),
            (GroupError::NoRoom, ResponseError::CoordinatorNotAvailable),
            (GroupError::NoRoomForOffsets, ResponseError::CoordinatorNotAvailable),
            (GroupError::GroupNotFound, ResponseError::GroupIdNotFound),
            (GroupError::NonEmptyGroup, ResponseError::NonEmptyGroup),
            (GroupError::SubscribedToTopic, ResponseError::GroupSubscribedToTopic),
            (GroupError::MetadataTooLarge, ResponseError::OffsetMetadataTooLarge),
            (GroupError::CommitTooLarge, ResponseError::InvalidCommitOffsetSize),
            (GroupError::FencedMemberEpoch, ResponseError::FencedMemberEpoch),
            (GroupError::StaleMemberEpoch, ResponseError::StaleMemberEpoch),
            (GroupError::UnreleasedInstance, ResponseError::UnreleasedInstanceId),
            (GroupError::CommitVersion, ResponseError::UnsupportedVersion),
            (GroupError::HasShareState, ResponseError::CoordinatorNotAvailable),
            (GroupError::NotCoordinator, ResponseError::NotCoordinator),
            (GroupError::Loading, ResponseError::CoordinatorLoadInProgress),
        ] {
            check(error, code);
        }
    }

    #[test]
    fn a_broker_that_stops_sends_clients_of_each_api_on() {
        for (failure, code) in [
            (Failure::from(BrokerError::Stopping), ResponseError::NotLeaderOrFollower),
            (Failure::controller_stopping(Stopping), ResponseError::NotController),
            (
                Failure::coordinator_stopping(Stopping),
                ResponseError::CoordinatorNotAvailable,
            ),
        ] {
            assert_eq!(failure.error, code);
        }
    }

    #[test]
    fn failures_of_commands_say_whether_to_try_again() {
        use {CommandError as C, ResponseError as E};
        let wanted = millrace_cluster::access::acl::Operation::Alter;
        let refused = |is_passing| C::Refused {
            reason: "why".into(),
            is_passing,
        };
        let unreadable = serde_json::from_str::<()>("").expect_err("no JSON");
        for (error, code, is_passing) in [
            (C::Unknown { name: "x".into() }, E::UnsupportedVersion, false),
            (C::TooLong, E::InvalidRequest, false),
            (unreadable.into(), E::InvalidRequest, false),
            (C::ClusterDenied { wanted }, E::ClusterAuthorizationFailed, false),
            (C::GroupDenied { wanted }, E::GroupAuthorizationFailed, false),
            (C::TopicDenied { wanted }, E::TopicAuthorizationFailed, false),
            (C::UnknownTopic, E::UnknownTopicOrPartition, false),
            (Stopping.into(), E::BrokerNotAvailable, true),
            (io::Error::other("why").into(), E::KafkaStorageError, false),
            (refused(true), E::OperationNotAttempted, true),
            (refused(false), E::PolicyViolation, false),
        ] {
            let (code, reason) = (code.code(), error.to_string());
            assert_eq!(
                CommandFailure::from(error),
                CommandFailure {
                    code,
                    reason,
                    is_passing
                }
            );
        }
    }

    #[test]
    fn long_messages_are_cut_at_a_character() {
        let failure = Failure::new(ResponseError::InvalidRequest, "é".repeat(MESSAGE_MAX));
        assert_eq!(failure.message, "é".repeat(MESSAGE_MAX / 2) + "…");
    }
}
