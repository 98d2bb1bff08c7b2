// @generated
//! Requests and responses of the APIs served. Made from `net/wire/generator/messages.txt`.

#![allow(
    missing_docs,
    reason = "Kafka's protocol guide explains fields; docs name their versions"
)]

pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod add_raft_voter;
pub mod admin_command;
pub mod alter_client_quotas;
pub mod alter_configs;
pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub mod alter_share_group_offsets;
pub mod alter_user_scram_credentials;
pub mod api_versions;
pub mod consumer_group_describe;
pub mod consumer_group_heartbeat;
pub mod create_acls;
pub mod create_delegation_token;
pub mod create_partitions;
pub mod create_topics;
pub mod delete_acls;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_share_group_offsets;
pub mod delete_topics;
pub mod describe_acls;
pub mod describe_client_quotas;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_delegation_token;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_share_group_offsets;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub mod describe_user_scram_credentials;
pub mod elect_leaders;
pub mod end_txn;
pub mod expire_delegation_token;
pub mod fetch;
pub mod find_coordinator;
pub mod grant_credit;
pub mod heartbeat;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod join_group;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_partition_reassignments;
pub mod list_transactions;
pub mod metadata;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod produce;
pub mod remove_raft_voter;
pub mod renew_delegation_token;
pub mod sasl_authenticate;
pub mod sasl_handshake;
pub mod share_acknowledge;
pub mod share_fetch;
pub mod share_group_describe;
pub mod share_group_heartbeat;
pub mod streams_group_describe;
pub mod streams_group_heartbeat;
pub mod streams_group_topology_description_update;
pub mod subscribe;
pub mod sync_group;
pub mod txn_offset_commit;
pub mod unregister_broker;
pub mod unregister_controller;
pub mod update_features;
pub mod write_txn_markers;

pub use add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
pub use add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
pub use add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
pub use admin_command::{AdminCommandRequest, AdminCommandResponse};
pub use alter_client_quotas::{AlterClientQuotasRequest, AlterClientQuotasResponse};
pub use alter_configs::{AlterConfigsRequest, AlterConfigsResponse};
pub use alter_partition_reassignments::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
pub use alter_replica_log_dirs::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
pub use alter_share_group_offsets::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
pub use alter_user_scram_credentials::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
pub use api_versions::{ApiVersionsRequest, ApiVersionsResponse};
pub use consumer_group_describe::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
pub use consumer_group_heartbeat::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
pub use create_acls::{CreateAclsRequest, CreateAclsResponse};
pub use create_delegation_token::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
pub use create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse};
pub use create_topics::{CreateTopicsRequest, CreateTopicsResponse};
pub use delete_acls::{DeleteAclsRequest, DeleteAclsResponse};
pub use delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
pub use delete_records::{DeleteRecordsRequest, DeleteRecordsResponse};
pub use delete_share_group_offsets::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
pub use delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
pub use describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
pub use describe_client_quotas::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
pub use describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
pub use describe_configs::{DescribeConfigsRequest, DescribeConfigsResponse};
pub use describe_delegation_token::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
pub use describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
pub use describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
pub use describe_producers::{DescribeProducersRequest, DescribeProducersResponse};
pub use describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse};
pub use describe_share_group_offsets::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
pub use describe_topic_partitions::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
pub use describe_transactions::{DescribeTransactionsRequest, DescribeTransactionsResponse};
pub use describe_user_scram_credentials::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
pub use elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
pub use end_txn::{EndTxnRequest, EndTxnResponse};
pub use expire_delegation_token::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};
pub use fetch::{FetchRequest, FetchResponse};
pub use find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
pub use grant_credit::{GrantCreditRequest, GrantCreditResponse};
pub use heartbeat::{HeartbeatRequest, HeartbeatResponse};
pub use incremental_alter_configs::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
pub use init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
pub use join_group::{JoinGroupRequest, JoinGroupResponse};
pub use leave_group::{LeaveGroupRequest, LeaveGroupResponse};
pub use list_config_resources::{ListConfigResourcesRequest, ListConfigResourcesResponse};
pub use list_groups::{ListGroupsRequest, ListGroupsResponse};
pub use list_offsets::{ListOffsetsRequest, ListOffsetsResponse};
pub use list_partition_reassignments::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
pub use list_transactions::{ListTransactionsRequest, ListTransactionsResponse};
pub use metadata::{MetadataRequest, MetadataResponse};
pub use offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
pub use offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
pub use offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
pub use offset_for_leader_epoch::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
pub use produce::{ProduceRequest, ProduceResponse};
pub use remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
pub use renew_delegation_token::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};
pub use sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
pub use sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
pub use share_acknowledge::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
pub use share_fetch::{ShareFetchRequest, ShareFetchResponse};
pub use share_group_describe::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
pub use share_group_heartbeat::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
pub use streams_group_describe::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
pub use streams_group_heartbeat::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
pub use streams_group_topology_description_update::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};
pub use subscribe::{SubscribeRequest, SubscribeResponse};
pub use sync_group::{SyncGroupRequest, SyncGroupResponse};
pub use txn_offset_commit::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
pub use unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
pub use unregister_controller::{UnregisterControllerRequest, UnregisterControllerResponse};
pub use update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};
pub use write_txn_markers::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::{
    apis::Api,
    wire::{ReadError, Reader, Wire},
};

/// A request's body, which says what its response's is.
pub trait ApiRequest: Wire {
    /// Its API.
    const KEY: Api;
    /// The response's body.
    type Response: Wire;
}

/// The body of any request served.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    Produce(ProduceRequest),
    Fetch(FetchRequest),
    ListOffsets(ListOffsetsRequest),
    Metadata(MetadataRequest),
    OffsetCommit(OffsetCommitRequest),
    OffsetFetch(OffsetFetchRequest),
    FindCoordinator(FindCoordinatorRequest),
    JoinGroup(JoinGroupRequest),
    Heartbeat(HeartbeatRequest),
    LeaveGroup(LeaveGroupRequest),
    SyncGroup(SyncGroupRequest),
    DescribeGroups(DescribeGroupsRequest),
    ListGroups(ListGroupsRequest),
    SaslHandshake(SaslHandshakeRequest),
    ApiVersions(ApiVersionsRequest),
    CreateTopics(CreateTopicsRequest),
    DeleteTopics(DeleteTopicsRequest),
    DeleteRecords(DeleteRecordsRequest),
    InitProducerId(InitProducerIdRequest),
    OffsetForLeaderEpoch(OffsetForLeaderEpochRequest),
    AddPartitionsToTxn(AddPartitionsToTxnRequest),
    AddOffsetsToTxn(AddOffsetsToTxnRequest),
    EndTxn(EndTxnRequest),
    WriteTxnMarkers(WriteTxnMarkersRequest),
    TxnOffsetCommit(TxnOffsetCommitRequest),
    DescribeAcls(DescribeAclsRequest),
    CreateAcls(CreateAclsRequest),
    DeleteAcls(DeleteAclsRequest),
    DescribeConfigs(DescribeConfigsRequest),
    AlterConfigs(AlterConfigsRequest),
    AlterReplicaLogDirs(AlterReplicaLogDirsRequest),
    DescribeLogDirs(DescribeLogDirsRequest),
    SaslAuthenticate(SaslAuthenticateRequest),
    CreatePartitions(CreatePartitionsRequest),
    CreateDelegationToken(CreateDelegationTokenRequest),
    RenewDelegationToken(RenewDelegationTokenRequest),
    ExpireDelegationToken(ExpireDelegationTokenRequest),
    DescribeDelegationToken(DescribeDelegationTokenRequest),
    DeleteGroups(DeleteGroupsRequest),
    ElectLeaders(ElectLeadersRequest),
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest),
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest),
    ListPartitionReassignments(ListPartitionReassignmentsRequest),
    OffsetDelete(OffsetDeleteRequest),
    DescribeClientQuotas(DescribeClientQuotasRequest),
    AlterClientQuotas(AlterClientQuotasRequest),
    DescribeUserScramCredentials(DescribeUserScramCredentialsRequest),
    AlterUserScramCredentials(AlterUserScramCredentialsRequest),
    DescribeQuorum(DescribeQuorumRequest),
    UpdateFeatures(UpdateFeaturesRequest),
    DescribeCluster(DescribeClusterRequest),
    DescribeProducers(DescribeProducersRequest),
    UnregisterBroker(UnregisterBrokerRequest),
    DescribeTransactions(DescribeTransactionsRequest),
    ListTransactions(ListTransactionsRequest),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest),
    ConsumerGroupDescribe(ConsumerGroupDescribeRequest),
    ListConfigResources(ListConfigResourcesRequest),
    DescribeTopicPartitions(DescribeTopicPartitionsRequest),
    ShareGroupHeartbeat(ShareGroupHeartbeatRequest),
    ShareGroupDescribe(ShareGroupDescribeRequest),
    ShareFetch(ShareFetchRequest),
    ShareAcknowledge(ShareAcknowledgeRequest),
    AddRaftVoter(AddRaftVoterRequest),
    RemoveRaftVoter(RemoveRaftVoterRequest),
    StreamsGroupHeartbeat(StreamsGroupHeartbeatRequest),
    StreamsGroupDescribe(StreamsGroupDescribeRequest),
    DescribeShareGroupOffsets(DescribeShareGroupOffsetsRequest),
    AlterShareGroupOffsets(AlterShareGroupOffsetsRequest),
    DeleteShareGroupOffsets(DeleteShareGroupOffsetsRequest),
    StreamsGroupTopologyDescriptionUpdate(StreamsGroupTopologyDescriptionUpdateRequest),
    UnregisterController(UnregisterControllerRequest),
    Subscribe(SubscribeRequest),
    GrantCredit(GrantCreditRequest),
    AdminCommand(AdminCommandRequest),
}

impl Body {
    /// The request of whichever API.
    pub(super) fn message(&self) -> &dyn Wire {
        match self {
            Self::Produce(r) => r,
            Self::Fetch(r) => r,
            Self::ListOffsets(r) => r,
            Self::Metadata(r) => r,
            Self::OffsetCommit(r) => r,
            Self::OffsetFetch(r) => r,
            Self::FindCoordinator(r) => r,
            Self::JoinGroup(r) => r,
            Self::Heartbeat(r) => r,
            Self::LeaveGroup(r) => r,
            Self::SyncGroup(r) => r,
            Self::DescribeGroups(r) => r,
            Self::ListGroups(r) => r,
            Self::SaslHandshake(r) => r,
            Self::ApiVersions(r) => r,
            Self::CreateTopics(r) => r,
            Self::DeleteTopics(r) => r,
            Self::DeleteRecords(r) => r,
            Self::InitProducerId(r) => r,
            Self::OffsetForLeaderEpoch(r) => r,
            Self::AddPartitionsToTxn(r) => r,
            Self::AddOffsetsToTxn(r) => r,
            Self::EndTxn(r) => r,
            Self::WriteTxnMarkers(r) => r,
            Self::TxnOffsetCommit(r) => r,
            Self::DescribeAcls(r) => r,
            Self::CreateAcls(r) => r,
            Self::DeleteAcls(r) => r,
            Self::DescribeConfigs(r) => r,
            Self::AlterConfigs(r) => r,
            Self::AlterReplicaLogDirs(r) => r,
            Self::DescribeLogDirs(r) => r,
            Self::SaslAuthenticate(r) => r,
            Self::CreatePartitions(r) => r,
            Self::CreateDelegationToken(r) => r,
            Self::RenewDelegationToken(r) => r,
            Self::ExpireDelegationToken(r) => r,
            Self::DescribeDelegationToken(r) => r,
            Self::DeleteGroups(r) => r,
            Self::ElectLeaders(r) => r,
            Self::IncrementalAlterConfigs(r) => r,
            Self::AlterPartitionReassignments(r) => r,
            Self::ListPartitionReassignments(r) => r,
            Self::OffsetDelete(r) => r,
            Self::DescribeClientQuotas(r) => r,
            Self::AlterClientQuotas(r) => r,
            Self::DescribeUserScramCredentials(r) => r,
            Self::AlterUserScramCredentials(r) => r,
            Self::DescribeQuorum(r) => r,
            Self::UpdateFeatures(r) => r,
            Self::DescribeCluster(r) => r,
            Self::DescribeProducers(r) => r,
            Self::UnregisterBroker(r) => r,
            Self::DescribeTransactions(r) => r,
            Self::ListTransactions(r) => r,
            Self::ConsumerGroupHeartbeat(r) => r,
            Self::ConsumerGroupDescribe(r) => r,
            Self::ListConfigResources(r) => r,
            Self::DescribeTopicPartitions(r) => r,
            Self::ShareGroupHeartbeat(r) => r,
            Self::ShareGroupDescribe(r) => r,
            Self::ShareFetch(r) => r,
            Self::ShareAcknowledge(r) => r,
            Self::AddRaftVoter(r) => r,
            Self::RemoveRaftVoter(r) => r,
            Self::StreamsGroupHeartbeat(r) => r,
            Self::StreamsGroupDescribe(r) => r,
            Self::DescribeShareGroupOffsets(r) => r,
            Self::AlterShareGroupOffsets(r) => r,
            Self::DeleteShareGroupOffsets(r) => r,
            Self::StreamsGroupTopologyDescriptionUpdate(r) => r,
            Self::UnregisterController(r) => r,
            Self::Subscribe(r) => r,
            Self::GrantCredit(r) => r,
            Self::AdminCommand(r) => r,
        }
    }

    pub(super) fn read(api: Api, r: &mut Reader<'_>) -> Result<Self, ReadError> {
        Ok(match api {
            Api::Produce => Self::Produce(r.read()?),
            Api::Fetch => Self::Fetch(r.read()?),
            Api::ListOffsets => Self::ListOffsets(r.read()?),
            Api::Metadata => Self::Metadata(r.read()?),
            Api::OffsetCommit => Self::OffsetCommit(r.read()?),
            Api::OffsetFetch => Self::OffsetFetch(r.read()?),
            Api::FindCoordinator => Self::FindCoordinator(r.read()?),
            Api::JoinGroup => Self::JoinGroup(r.read()?),
            Api::Heartbeat => Self::Heartbeat(r.read()?),
            Api::LeaveGroup => Self::LeaveGroup(r.read()?),
            Api::SyncGroup => Self::SyncGroup(r.read()?),
            Api::DescribeGroups => Self::DescribeGroups(r.read()?),
            Api::ListGroups => Self::ListGroups(r.read()?),
            Api::SaslHandshake => Self::SaslHandshake(r.read()?),
            Api::ApiVersions => Self::ApiVersions(r.read()?),
            Api::CreateTopics => Self::CreateTopics(r.read()?),
            Api::DeleteTopics => Self::DeleteTopics(r.read()?),
            Api::DeleteRecords => Self::DeleteRecords(r.read()?),
            Api::InitProducerId => Self::InitProducerId(r.read()?),
            Api::OffsetForLeaderEpoch => Self::OffsetForLeaderEpoch(r.read()?),
            Api::AddPartitionsToTxn => Self::AddPartitionsToTxn(r.read()?),
            Api::AddOffsetsToTxn => Self::AddOffsetsToTxn(r.read()?),
            Api::EndTxn => Self::EndTxn(r.read()?),
            Api::WriteTxnMarkers => Self::WriteTxnMarkers(r.read()?),
            Api::TxnOffsetCommit => Self::TxnOffsetCommit(r.read()?),
            Api::DescribeAcls => Self::DescribeAcls(r.read()?),
            Api::CreateAcls => Self::CreateAcls(r.read()?),
            Api::DeleteAcls => Self::DeleteAcls(r.read()?),
            Api::DescribeConfigs => Self::DescribeConfigs(r.read()?),
            Api::AlterConfigs => Self::AlterConfigs(r.read()?),
            Api::AlterReplicaLogDirs => Self::AlterReplicaLogDirs(r.read()?),
            Api::DescribeLogDirs => Self::DescribeLogDirs(r.read()?),
            Api::SaslAuthenticate => Self::SaslAuthenticate(r.read()?),
            Api::CreatePartitions => Self::CreatePartitions(r.read()?),
            Api::CreateDelegationToken => Self::CreateDelegationToken(r.read()?),
            Api::RenewDelegationToken => Self::RenewDelegationToken(r.read()?),
            Api::ExpireDelegationToken => Self::ExpireDelegationToken(r.read()?),
            Api::DescribeDelegationToken => Self::DescribeDelegationToken(r.read()?),
            Api::DeleteGroups => Self::DeleteGroups(r.read()?),
            Api::ElectLeaders => Self::ElectLeaders(r.read()?),
            Api::IncrementalAlterConfigs => Self::IncrementalAlterConfigs(r.read()?),
            Api::AlterPartitionReassignments => Self::AlterPartitionReassignments(r.read()?),
            Api::ListPartitionReassignments => Self::ListPartitionReassignments(r.read()?),
            Api::OffsetDelete => Self::OffsetDelete(r.read()?),
            Api::DescribeClientQuotas => Self::DescribeClientQuotas(r.read()?),
            Api::AlterClientQuotas => Self::AlterClientQuotas(r.read()?),
            Api::DescribeUserScramCredentials => Self::DescribeUserScramCredentials(r.read()?),
            Api::AlterUserScramCredentials => Self::AlterUserScramCredentials(r.read()?),
            Api::DescribeQuorum => Self::DescribeQuorum(r.read()?),
            Api::UpdateFeatures => Self::UpdateFeatures(r.read()?),
            Api::DescribeCluster => Self::DescribeCluster(r.read()?),
            Api::DescribeProducers => Self::DescribeProducers(r.read()?),
            Api::UnregisterBroker => Self::UnregisterBroker(r.read()?),
            Api::DescribeTransactions => Self::DescribeTransactions(r.read()?),
            Api::ListTransactions => Self::ListTransactions(r.read()?),
            Api::ConsumerGroupHeartbeat => Self::ConsumerGroupHeartbeat(r.read()?),
            Api::ConsumerGroupDescribe => Self::ConsumerGroupDescribe(r.read()?),
            Api::ListConfigResources => Self::ListConfigResources(r.read()?),
            Api::DescribeTopicPartitions => Self::DescribeTopicPartitions(r.read()?),
            Api::ShareGroupHeartbeat => Self::ShareGroupHeartbeat(r.read()?),
            Api::ShareGroupDescribe => Self::ShareGroupDescribe(r.read()?),
            Api::ShareFetch => Self::ShareFetch(r.read()?),
            Api::ShareAcknowledge => Self::ShareAcknowledge(r.read()?),
            Api::AddRaftVoter => Self::AddRaftVoter(r.read()?),
            Api::RemoveRaftVoter => Self::RemoveRaftVoter(r.read()?),
            Api::StreamsGroupHeartbeat => Self::StreamsGroupHeartbeat(r.read()?),
            Api::StreamsGroupDescribe => Self::StreamsGroupDescribe(r.read()?),
            Api::DescribeShareGroupOffsets => Self::DescribeShareGroupOffsets(r.read()?),
            Api::AlterShareGroupOffsets => Self::AlterShareGroupOffsets(r.read()?),
            Api::DeleteShareGroupOffsets => Self::DeleteShareGroupOffsets(r.read()?),
            Api::StreamsGroupTopologyDescriptionUpdate => Self::StreamsGroupTopologyDescriptionUpdate(r.read()?),
            Api::UnregisterController => Self::UnregisterController(r.read()?),
            Api::Subscribe => Self::Subscribe(r.read()?),
            Api::GrantCredit => Self::GrantCredit(r.read()?),
            Api::AdminCommand => Self::AdminCommand(r.read()?),
        })
    }
}
