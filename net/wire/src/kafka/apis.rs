// @generated
//! Which APIs are served, in which versions. Made from `net/protocol/messages.txt`.

/// An API that is served, with its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "they are those of Kafka's protocol guide")]
#[non_exhaustive]
pub enum Api {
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
    StreamsGroupHeartbeat = 88,
    StreamsGroupDescribe = 89,
    DescribeShareGroupOffsets = 90,
    AlterShareGroupOffsets = 91,
    DeleteShareGroupOffsets = 92,
    StreamsGroupTopologyDescriptionUpdate = 93,
    UnregisterController = 94,
    Subscribe = 10000,
    GrantCredit = 10001,
    AdminCommand = 10002,
}

/// Versions of a served API.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Served {
    /// Which API.
    pub api: Api,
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
    Served { api: Api::Produce, offered_from: 0, min: 3, max: 13, flexible_from: 9 },
    Served { api: Api::Fetch, offered_from: 4, min: 4, max: 18, flexible_from: 12 },
    Served { api: Api::ListOffsets, offered_from: 1, min: 1, max: 11, flexible_from: 6 },
    Served { api: Api::Metadata, offered_from: 0, min: 0, max: 13, flexible_from: 9 },
    Served { api: Api::OffsetCommit, offered_from: 2, min: 2, max: 10, flexible_from: 8 },
    Served { api: Api::OffsetFetch, offered_from: 1, min: 1, max: 10, flexible_from: 6 },
    Served { api: Api::FindCoordinator, offered_from: 0, min: 0, max: 6, flexible_from: 3 },
    Served { api: Api::JoinGroup, offered_from: 0, min: 0, max: 9, flexible_from: 6 },
    Served { api: Api::Heartbeat, offered_from: 0, min: 0, max: 4, flexible_from: 4 },
    Served { api: Api::LeaveGroup, offered_from: 0, min: 0, max: 5, flexible_from: 4 },
    Served { api: Api::SyncGroup, offered_from: 0, min: 0, max: 5, flexible_from: 4 },
    Served { api: Api::DescribeGroups, offered_from: 0, min: 0, max: 6, flexible_from: 5 },
    Served { api: Api::ListGroups, offered_from: 0, min: 0, max: 5, flexible_from: 3 },
    Served { api: Api::SaslHandshake, offered_from: 0, min: 0, max: 1, flexible_from: i16::MAX },
    Served { api: Api::ApiVersions, offered_from: 0, min: 0, max: 5, flexible_from: 3 },
    Served { api: Api::CreateTopics, offered_from: 2, min: 2, max: 7, flexible_from: 5 },
    Served { api: Api::DeleteTopics, offered_from: 1, min: 1, max: 6, flexible_from: 4 },
    Served { api: Api::DeleteRecords, offered_from: 0, min: 0, max: 2, flexible_from: 2 },
    Served { api: Api::InitProducerId, offered_from: 0, min: 0, max: 5, flexible_from: 2 },
    Served { api: Api::OffsetForLeaderEpoch, offered_from: 2, min: 2, max: 4, flexible_from: 4 },
    Served { api: Api::AddPartitionsToTxn, offered_from: 0, min: 0, max: 3, flexible_from: 3 },
    Served { api: Api::AddOffsetsToTxn, offered_from: 0, min: 0, max: 4, flexible_from: 3 },
    Served { api: Api::EndTxn, offered_from: 0, min: 0, max: 5, flexible_from: 3 },
    Served { api: Api::WriteTxnMarkers, offered_from: 1, min: 1, max: 2, flexible_from: 1 },
    Served { api: Api::TxnOffsetCommit, offered_from: 0, min: 0, max: 6, flexible_from: 3 },
    Served { api: Api::DescribeAcls, offered_from: 1, min: 1, max: 3, flexible_from: 2 },
    Served { api: Api::CreateAcls, offered_from: 1, min: 1, max: 3, flexible_from: 2 },
    Served { api: Api::DeleteAcls, offered_from: 1, min: 1, max: 3, flexible_from: 2 },
    Served { api: Api::DescribeConfigs, offered_from: 1, min: 1, max: 4, flexible_from: 4 },
    Served { api: Api::AlterConfigs, offered_from: 0, min: 0, max: 2, flexible_from: 2 },
    Served { api: Api::AlterReplicaLogDirs, offered_from: 1, min: 1, max: 2, flexible_from: 2 },
    Served { api: Api::DescribeLogDirs, offered_from: 1, min: 1, max: 5, flexible_from: 2 },
    Served { api: Api::SaslAuthenticate, offered_from: 0, min: 0, max: 2, flexible_from: 2 },
    Served { api: Api::CreatePartitions, offered_from: 0, min: 0, max: 3, flexible_from: 2 },
    Served { api: Api::DeleteGroups, offered_from: 0, min: 0, max: 3, flexible_from: 2 },
    Served { api: Api::ElectLeaders, offered_from: 0, min: 0, max: 2, flexible_from: 2 },
    Served { api: Api::IncrementalAlterConfigs, offered_from: 0, min: 0, max: 1, flexible_from: 1 },
    Served { api: Api::AlterPartitionReassignments, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: Api::ListPartitionReassignments, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: Api::OffsetDelete, offered_from: 0, min: 0, max: 0, flexible_from: i16::MAX },
    Served { api: Api::DescribeClientQuotas, offered_from: 0, min: 0, max: 1, flexible_from: 1 },
    Served { api: Api::AlterClientQuotas, offered_from: 0, min: 0, max: 1, flexible_from: 1 },
    Served { api: Api::DescribeUserScramCredentials, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: Api::AlterUserScramCredentials, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: Api::DescribeQuorum, offered_from: 0, min: 0, max: 2, flexible_from: 0 },
    Served { api: Api::UpdateFeatures, offered_from: 0, min: 0, max: 2, flexible_from: 0 },
    Served { api: Api::DescribeCluster, offered_from: 0, min: 0, max: 2, flexible_from: 0 },
    Served { api: Api::DescribeProducers, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: Api::UnregisterBroker, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: Api::DescribeTransactions, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: Api::ListTransactions, offered_from: 0, min: 0, max: 2, flexible_from: 0 },
    Served { api: Api::ConsumerGroupHeartbeat, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: Api::ConsumerGroupDescribe, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: Api::ListConfigResources, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: Api::DescribeTopicPartitions, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: Api::ShareGroupHeartbeat, offered_from: 1, min: 1, max: 1, flexible_from: 0 },
    Served { api: Api::ShareGroupDescribe, offered_from: 1, min: 1, max: 1, flexible_from: 0 },
    Served { api: Api::ShareFetch, offered_from: 1, min: 1, max: 2, flexible_from: 0 },
    Served { api: Api::ShareAcknowledge, offered_from: 1, min: 1, max: 2, flexible_from: 0 },
    Served { api: Api::AddRaftVoter, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: Api::RemoveRaftVoter, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: Api::StreamsGroupHeartbeat, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: Api::StreamsGroupDescribe, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: Api::DescribeShareGroupOffsets, offered_from: 0, min: 0, max: 1, flexible_from: 0 },
    Served { api: Api::AlterShareGroupOffsets, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: Api::DeleteShareGroupOffsets, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: Api::StreamsGroupTopologyDescriptionUpdate, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: Api::UnregisterController, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
];

/// Millrace's own APIs, which ApiVersions names only to clients that ask for them.
#[rustfmt::skip]
pub const EXTENSIONS: &[Served] = &[
    Served { api: Api::Subscribe, offered_from: 18, min: 18, max: 18, flexible_from: 0 },
    Served { api: Api::GrantCredit, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
    Served { api: Api::AdminCommand, offered_from: 0, min: 0, max: 0, flexible_from: 0 },
];

/// What is served of an API, if anything.
#[must_use]
pub fn find(key: i16) -> Option<&'static Served> {
    SERVED.iter().chain(EXTENSIONS).find(|s| s.api as i16 == key)
}
