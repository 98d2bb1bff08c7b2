// @generated
//! [`apis`](super::apis) without the APIs that came after release 0.2, in exhaustive types. Made
//! from `net/protocol/messages.txt`.

use super::apis::Api;

/// An API that is served, with its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "they are those of Kafka's protocol guide")]
pub enum ApiKey {
    Produce = 0,
    Fetch = 1,
    ListOffsets = 2,
    Metadata = 3,
    OffsetCommit = 8,
    OffsetFetch = 9,
    FindCoordinator = 10,
    JoinGroup = 11,
    Heartbeat = 12,
    LeaveGroup = 13,
    SyncGroup = 14,
    DescribeGroups = 15,
    ListGroups = 16,
    SaslHandshake = 17,
    ApiVersions = 18,
    CreateTopics = 19,
    DeleteTopics = 20,
    DeleteRecords = 21,
    InitProducerId = 22,
    OffsetForLeaderEpoch = 23,
    AddPartitionsToTxn = 24,
    AddOffsetsToTxn = 25,
    EndTxn = 26,
    WriteTxnMarkers = 27,
    TxnOffsetCommit = 28,
    DescribeAcls = 29,
    CreateAcls = 30,
    DeleteAcls = 31,
    DescribeConfigs = 32,
    AlterConfigs = 33,
    AlterReplicaLogDirs = 34,
    DescribeLogDirs = 35,
    SaslAuthenticate = 36,
    CreatePartitions = 37,
    DeleteGroups = 42,
    ElectLeaders = 43,
    IncrementalAlterConfigs = 44,
    AlterPartitionReassignments = 45,
    ListPartitionReassignments = 46,
    OffsetDelete = 47,
    DescribeClientQuotas = 48,
    AlterClientQuotas = 49,
    DescribeUserScramCredentials = 50,
    AlterUserScramCredentials = 51,
    DescribeQuorum = 55,
    UpdateFeatures = 57,
    DescribeCluster = 60,
    DescribeProducers = 61,
    UnregisterBroker = 64,
    DescribeTransactions = 65,
    ListTransactions = 66,
    ConsumerGroupHeartbeat = 68,
    ConsumerGroupDescribe = 69,
    ListConfigResources = 74,
    DescribeTopicPartitions = 75,
    ShareGroupHeartbeat = 76,
    ShareGroupDescribe = 77,
    ShareFetch = 78,
    ShareAcknowledge = 79,
    AddRaftVoter = 80,
    RemoveRaftVoter = 81,
    DescribeShareGroupOffsets = 90,
    AlterShareGroupOffsets = 91,
    DeleteShareGroupOffsets = 92,
    Subscribe = 10000,
    GrantCredit = 10001,
}

/// Versions of a served API.
#[derive(Clone, Copy, Debug)]
pub struct Served {
    /// Which API.
    pub api: ApiKey,
    /// Lowest version that ApiVersions names. It may be below `min`: librdkafka enables features by
    /// its presence.
    pub offered_from: i16,
    /// Lowest version served.
    pub min: i16,
    /// Highest version served.
    pub max: i16,
    /// First version with compact lengths and tagged fields.
    pub flexible_from: i16,
}

/// Kafka's APIs that are served, in the order of their keys.
#[rustfmt::skip]
pub const SERVED: &[Served] = &[
    Served { api: ApiKey::Produce, offered_from: 0, min: 3, max: 13, flexible_from: 9 },
    Served { api: ApiKey::Fetch, offered_from: 4, min: 4, max: 18, flexible_from: 12 },
    Served { api: ApiKey::ListOffsets, offered_from: 1, min: 1, max: 11, flexible_from: 6 },
    Served { api: ApiKey::Metadata, offered_from: 0, min: 0, max: 13, flexible_from: 9 },
    Served { api: ApiKey::OffsetCommit, offered_from: 2, min: 2, max: 10, flexible_from: 8 },
    Served { api: ApiKey::OffsetFetch, offered_from: 1, min: 1, max: 10, flexible_from: 6 },
    Served { api: ApiKey::FindCoordinator, offered_from: 0, min: 0, max: 6, flexible_from: 3 },
    Served { api: ApiKey::JoinGroup, offered_from: 0, min: 0, max: 9, flexible_from: 6 },
    Served { api: ApiKey::Heartbeat, offered_from: 0, min: 0, max: 4, flexible_from: 4 },
    Served { api: ApiKey::LeaveGroup, offered_from: 0, min: 0, max: 5, flexible_from: 4 },
    Served { api: ApiKey::SyncGroup, offered_from: 0, min: 0, max: 5, flexible_from: 4 },
    Served { api: ApiKey::DescribeGroups, offered_from: 0, min: 0, max: 6, flexible_from: 5 },
    Served { api: ApiKey::ListGroups, offered_from: 0, min: 0, max: 5, flexible_from: 3 },
    Served { api: ApiKey::SaslHandshake, offered_from: 0, min: 0, max: 1, flexible_from: i16::MAX },
    Served { api: ApiKey::ApiVersions, offered_from: 0, min: 0, max: 5, flexible_from: 3 },
    Served { api: ApiKey::CreateTopics, offered_from: 2, min: 2, max: 7, flexible_from: 5 },
    Served { api: ApiKey::DeleteTopics, offered_from: 1, min: 1, max: 6, flexible_from: 4 },
    Served { api: ApiKey::DeleteRecords, offered_from: 0, min: 0, max: 2, flexible_from: 2 },
    Served { api: ApiKey::InitProducerId, offered_from: 0, min: 0, max: 5, flexible_from: 2 },
    Served { api: ApiKey::OffsetForLeaderEpoch, offered_from: 2, min: 2, max: 4, flexible_from: 4 },
    Served { api: ApiKey::AddPartitionsToTxn, offered_from: 0, min: 0, max: 3, flexible_from: 3 },
    Served { api: ApiKey::AddOffsetsToTxn, offered_from: 0, min: 0, max: 4, flexible_from: 3 },
    Served { api: ApiKey::EndTxn, offered_from: 0, min: 0, max: 5, flexible_from: 3 },
    Served { api: ApiKey::WriteTxnMarkers, offered_from: 1, min: 1, max: 2, flexible_from: 1 },
    Served { api: ApiKey::TxnOffsetCommit, offered_from: 0, min: 0, max: 6, flexible_from: 3 },
    Served { api: ApiKey::DescribeAcls, offered_from: 1, min: 1, max: 3, flexible_from: 2 },
    Served { api: ApiKey::CreateAcls, offered_from: 1, min: 1, max: 3, flexible_from: 2 },
    Served { api: ApiKey::DeleteAcls, offered_from: 1, min: 1, max: 3, flexible_from: 2 },
    Served { api: ApiKey::DescribeConfigs, offered_from: 1, min: 1, max: 4, flexible_from: 4 },
    Served { api: ApiKey::AlterConfigs, offered_from: 0, min: 0, max: 2, flexible_from: 2 },
    Served { api: ApiKey::AlterReplicaLogDirs, offered_from: 1, min: 1, max: 2, flexible_from: 2 },
    Served { api: ApiKey::DescribeLogDirs, offered_from: 1, min: 1, max: 5, flexible_from: 2 },
    Served { api: ApiKey::SaslAuthenticate, offered_from: 0, min: 0, max: 2, flexible_from: 2 },
    Served { api: ApiKey::CreatePartitions, offered_from: 0, min: 0, max: 3, flexible_from: 2 },
    Served { api: ApiKey::DeleteGroups, offered_from: 0, min: 0, max: 3, flexible_from: 2 },
    Served { api: ApiKey::ElectLeaders, offered_from: 0, min: 0, max: 2, flexible_from: 2 },
    Served { api: ApiKey::IncrementalAlterConfigs, offered_from: 0, min: 0, max: 1, flexible_from: 1 },
    Served { api: ApiKey::AlterPartitionReassignments, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: ApiKey::ListPartitionReassignments, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: ApiKey::OffsetDelete, offered_from: 0, min: 0, max: 0, flexible_from: i16::MAX },
    Served { api: ApiKey::DescribeClientQuotas, offered_from: 0, min: 0, max: 1, flexible_from: 1 },
    Served { api: ApiKey::AlterClientQuotas, offered_from: 0, min: 0, max: 1, flexible_from: 1 },
    Served { api: ApiKey::DescribeUserScramCredentials, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: ApiKey::AlterUserScramCredentials, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: ApiKey::DescribeQuorum, offered_from: 0, min: 0, max: 2, flexible_from: 0 },
    Served { api: ApiKey::UpdateFeatures, offered_from: 0, min: 0, max: 2, flexible_from: 0 },
    Served { api: ApiKey::DescribeCluster, offered_from: 0, min: 0, max: 2, flexible_from: 0 },
    Served { api: ApiKey::DescribeProducers, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: ApiKey::UnregisterBroker, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: ApiKey::DescribeTransactions, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: ApiKey::ListTransactions, offered_from: 0, min: 0, max: 2, flexible_from: 0 },
    Served { api: ApiKey::ConsumerGroupHeartbeat, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: ApiKey::ConsumerGroupDescribe, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: ApiKey::ListConfigResources, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: ApiKey::DescribeTopicPartitions, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: ApiKey::ShareGroupHeartbeat, offered_from: 1, min: 1, max: 1, flexible_from: 0 },
    Served { api: ApiKey::ShareGroupDescribe, offered_from: 1, min: 1, max: 1, flexible_from: 0 },
    Served { api: ApiKey::ShareFetch, offered_from: 1, min: 1, max: 2, flexible_from: 0 },
    Served { api: ApiKey::ShareAcknowledge, offered_from: 1, min: 1, max: 2, flexible_from: 0 },
    Served { api: ApiKey::AddRaftVoter, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: ApiKey::RemoveRaftVoter, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: ApiKey::DescribeShareGroupOffsets, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: ApiKey::AlterShareGroupOffsets, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: ApiKey::DeleteShareGroupOffsets, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
];

/// Millrace's own APIs, which ApiVersions names only to clients that ask for them.
#[rustfmt::skip]
pub const EXTENSIONS: &[Served] = &[
    Served { api: ApiKey::Subscribe, offered_from: 18, min: 18, max: 18, flexible_from: 0 },
    Served { api: ApiKey::GrantCredit, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
];

/// What is served of an API, if anything.
#[must_use]
pub fn find(key: i16) -> Option<&'static Served> {
    SERVED.iter().chain(EXTENSIONS).find(|s| s.api as i16 == key)
}

impl ApiKey {
    pub(super) const fn successor(self) -> Api {
        match self {
            Self::Produce => Api::Produce,
            Self::Fetch => Api::Fetch,
            Self::ListOffsets => Api::ListOffsets,
            Self::Metadata => Api::Metadata,
            Self::OffsetCommit => Api::OffsetCommit,
            Self::OffsetFetch => Api::OffsetFetch,
            Self::FindCoordinator => Api::FindCoordinator,
            Self::JoinGroup => Api::JoinGroup,
            Self::Heartbeat => Api::Heartbeat,
            Self::LeaveGroup => Api::LeaveGroup,
            Self::SyncGroup => Api::SyncGroup,
            Self::DescribeGroups => Api::DescribeGroups,
            Self::ListGroups => Api::ListGroups,
            Self::SaslHandshake => Api::SaslHandshake,
            Self::ApiVersions => Api::ApiVersions,
            Self::CreateTopics => Api::CreateTopics,
            Self::DeleteTopics => Api::DeleteTopics,
            Self::DeleteRecords => Api::DeleteRecords,
            Self::InitProducerId => Api::InitProducerId,
            Self::OffsetForLeaderEpoch => Api::OffsetForLeaderEpoch,
            Self::AddPartitionsToTxn => Api::AddPartitionsToTxn,
            Self::AddOffsetsToTxn => Api::AddOffsetsToTxn,
            Self::EndTxn => Api::EndTxn,
            Self::WriteTxnMarkers => Api::WriteTxnMarkers,
            Self::TxnOffsetCommit => Api::TxnOffsetCommit,
            Self::DescribeAcls => Api::DescribeAcls,
            Self::CreateAcls => Api::CreateAcls,
            Self::DeleteAcls => Api::DeleteAcls,
            Self::DescribeConfigs => Api::DescribeConfigs,
            Self::AlterConfigs => Api::AlterConfigs,
            Self::AlterReplicaLogDirs => Api::AlterReplicaLogDirs,
            Self::DescribeLogDirs => Api::DescribeLogDirs,
            Self::SaslAuthenticate => Api::SaslAuthenticate,
            Self::CreatePartitions => Api::CreatePartitions,
            Self::DeleteGroups => Api::DeleteGroups,
            Self::ElectLeaders => Api::ElectLeaders,
            Self::IncrementalAlterConfigs => Api::IncrementalAlterConfigs,
            Self::AlterPartitionReassignments => Api::AlterPartitionReassignments,
            Self::ListPartitionReassignments => Api::ListPartitionReassignments,
            Self::OffsetDelete => Api::OffsetDelete,
            Self::DescribeClientQuotas => Api::DescribeClientQuotas,
            Self::AlterClientQuotas => Api::AlterClientQuotas,
            Self::DescribeUserScramCredentials => Api::DescribeUserScramCredentials,
            Self::AlterUserScramCredentials => Api::AlterUserScramCredentials,
            Self::DescribeQuorum => Api::DescribeQuorum,
            Self::UpdateFeatures => Api::UpdateFeatures,
            Self::DescribeCluster => Api::DescribeCluster,
            Self::DescribeProducers => Api::DescribeProducers,
            Self::UnregisterBroker => Api::UnregisterBroker,
            Self::DescribeTransactions => Api::DescribeTransactions,
            Self::ListTransactions => Api::ListTransactions,
            Self::ConsumerGroupHeartbeat => Api::ConsumerGroupHeartbeat,
            Self::ConsumerGroupDescribe => Api::ConsumerGroupDescribe,
            Self::ListConfigResources => Api::ListConfigResources,
            Self::DescribeTopicPartitions => Api::DescribeTopicPartitions,
            Self::ShareGroupHeartbeat => Api::ShareGroupHeartbeat,
            Self::ShareGroupDescribe => Api::ShareGroupDescribe,
            Self::ShareFetch => Api::ShareFetch,
            Self::ShareAcknowledge => Api::ShareAcknowledge,
            Self::AddRaftVoter => Api::AddRaftVoter,
            Self::RemoveRaftVoter => Api::RemoveRaftVoter,
            Self::DescribeShareGroupOffsets => Api::DescribeShareGroupOffsets,
            Self::AlterShareGroupOffsets => Api::AlterShareGroupOffsets,
            Self::DeleteShareGroupOffsets => Api::DeleteShareGroupOffsets,
            Self::Subscribe => Api::Subscribe,
            Self::GrantCredit => Api::GrantCredit,
        }
    }

    /// The key of an API, unless that came after release 0.2.
    #[must_use]
    pub fn of(api: Api) -> Option<Self> {
        find(api as i16).map(|served| served.api)
    }
}

impl From<ApiKey> for Api {
    fn from(key: ApiKey) -> Self {
        key.successor()
    }
}
