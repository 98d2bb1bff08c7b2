//! Rights to the cluster.

use millrace_cluster::access::acl::{CLUSTER, Operation, ResourceType};
use millrace_net::kafka::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, AlterClientQuotasRequest, AlterClientQuotasResponse,
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    ApiVersionsRequest, ApiVersionsResponse, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest,
    DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribeClusterRequest, DescribeClusterResponse, DescribeLogDirsRequest,
    DescribeLogDirsResponse, DescribeQuorumRequest, DescribeQuorumResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ElectLeadersRequest, ElectLeadersResponse, ListConfigResourcesRequest,
    ListConfigResourcesResponse, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    RemoveRaftVoterRequest, RemoveRaftVoterResponse, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse, UnregisterBrokerRequest, UnregisterBrokerResponse,
    UnregisterControllerRequest, UnregisterControllerResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
    alter_client_quotas::{AlteredEntry, EntityData, EntryData},
    alter_replica_log_dirs::{AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult},
    alter_user_scram_credentials::AlterUserScramCredentialsResult,
    create_acls::AclCreationResult,
    delete_acls::DeleteAclsFilterResult,
    elect_leaders::{PartitionResult, ReplicaElectionResult},
};

use super::{Ask, CLUSTER_DENIED, Guard, Restricted, message, topics::narrow};
use crate::kafka::common::operations::OF_CLUSTERS;

/// APIs that need one right to the cluster, and whose responses have an error of their own.
macro_rules! whole {
    ($($Request:ident -> $Response:ident needs $operation:ident $(with $text:ident)? $(of broker $id:ident)?;)+) => {$(
        impl Restricted for $Request {
            const IS_ADMINISTRATIVE: bool = matches!(Operation::$operation, Operation::Alter);

            fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<$Response> {
                let may = whole!(@may self, ask, $operation $(, $id)?);
                Guard::whole(may, || $Response {
                    error_code: CLUSTER_DENIED.code(),
                    $($text: message(CLUSTER_DENIED, Operation::$operation),)?
                    ..Default::default()
                })
            }
        }
    )+};
    (@may $request:ident, $ask:ident, $operation:ident) => { $ask.cluster(Operation::$operation) };
    (@may $request:ident, $ask:ident, $operation:ident, $id:ident) => {
        $ask.part_of_cluster(Operation::$operation, "BROKER", [$request.$id.to_string()])
    };
}

whole! {
    AddRaftVoterRequest -> AddRaftVoterResponse needs Alter with error_message of broker voter_id;
    AlterPartitionReassignmentsRequest -> AlterPartitionReassignmentsResponse needs Alter with error_message;
    DescribeAclsRequest -> DescribeAclsResponse needs Describe with error_message;
    DescribeClientQuotasRequest -> DescribeClientQuotasResponse needs DescribeConfigs with error_message;
    DescribeLogDirsRequest -> DescribeLogDirsResponse needs Describe;
    DescribeQuorumRequest -> DescribeQuorumResponse needs Describe;
    DescribeUserScramCredentialsRequest -> DescribeUserScramCredentialsResponse needs Describe with error_message;
    ListConfigResourcesRequest -> ListConfigResourcesResponse needs DescribeConfigs;
    ListPartitionReassignmentsRequest -> ListPartitionReassignmentsResponse needs Describe with error_message;
    RemoveRaftVoterRequest -> RemoveRaftVoterResponse needs Alter with error_message of broker voter_id;
    UnregisterBrokerRequest -> UnregisterBrokerResponse needs Alter with error_message of broker broker_id;
    UnregisterControllerRequest -> UnregisterControllerResponse needs Alter with error_message of broker controller_id;
    UpdateFeaturesRequest -> UpdateFeaturesResponse needs Alter with error_message;
}

/// APIs that everybody may use.
macro_rules! open {
    ($($Request:ident -> $Response:ident;)+) => {$(
        impl Restricted for $Request {
            const IS_ADMINISTRATIVE: bool = false;

            fn restrict(&mut self, _: i16, _: &Ask) -> Guard<$Response> {
                Guard::Open
            }
        }
    )+};
}

open! {
    ApiVersionsRequest -> ApiVersionsResponse;
    SaslHandshakeRequest -> SaslHandshakeResponse;
    SaslAuthenticateRequest -> SaslAuthenticateResponse;
}

impl Restricted for DescribeClusterRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<DescribeClusterResponse> {
        let ask = ask.clone();
        Guard::Partly(Box::new(move |response| {
            let operations = &mut response.cluster_authorized_operations;
            narrow(&ask, operations, ResourceType::Cluster, CLUSTER, OF_CLUSTERS);
        }))
    }
}

impl Restricted for CreateAclsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<CreateAclsResponse> {
        Guard::whole(ask.cluster(Operation::Alter), || CreateAclsResponse {
            results: (self.creations.iter())
                .map(|_| AclCreationResult {
                    error_code: CLUSTER_DENIED.code(),
                    error_message: message(CLUSTER_DENIED, Operation::Alter),
                })
                .collect(),
            ..Default::default()
        })
    }
}

impl Restricted for DeleteAclsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<DeleteAclsResponse> {
        Guard::whole(ask.cluster(Operation::Alter), || DeleteAclsResponse {
            filter_results: (self.filters.iter())
                .map(|_| DeleteAclsFilterResult {
                    error_code: CLUSTER_DENIED.code(),
                    error_message: message(CLUSTER_DENIED, Operation::Alter),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        })
    }
}

impl Restricted for AlterUserScramCredentialsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<AlterUserScramCredentialsResponse> {
        let users = || (self.deletions.iter().map(|d| &d.name)).chain(self.upsertions.iter().map(|u| &u.name));
        let may = ask.part_of_cluster(Operation::Alter, "USER", users().map(ToString::to_string));
        Guard::whole(may, || {
            let users = users();
            AlterUserScramCredentialsResponse {
                results: users
                    .map(|user| AlterUserScramCredentialsResult {
                        user: user.clone(),
                        error_code: CLUSTER_DENIED.code(),
                        error_message: message(CLUSTER_DENIED, Operation::Alter),
                    })
                    .collect(),
                ..Default::default()
            }
        })
    }
}

impl Restricted for AlterClientQuotasRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<AlterClientQuotasResponse> {
        let name = |entry: &EntryData| {
            let part = |e: &EntityData| format!("{}={}", e.entity_type, e.entity_name.as_deref().unwrap_or("*"));
            entry.entity.iter().map(part).collect::<Vec<_>>().join(",")
        };
        let may = ask.part_of_cluster(Operation::AlterConfigs, "QUOTA", self.entries.iter().map(name));
        Guard::whole(may, || AlterClientQuotasResponse {
            entries: (self.entries.iter())
                .map(|_| AlteredEntry {
                    error_code: CLUSTER_DENIED.code(),
                    error_message: message(CLUSTER_DENIED, Operation::AlterConfigs),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        })
    }
}

impl Restricted for AlterReplicaLogDirsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<AlterReplicaLogDirsResponse> {
        let refused = |topic: &millrace_net::kafka::messages::alter_replica_log_dirs::AlterReplicaLogDirTopic| {
            let partitions = topic.partitions.iter().map(|index| AlterReplicaLogDirPartitionResult {
                partition_index: *index,
                error_code: CLUSTER_DENIED.code(),
            });
            AlterReplicaLogDirTopicResult {
                topic_name: topic.name.clone(),
                partitions: partitions.collect(),
            }
        };
        Guard::whole(ask.cluster(Operation::Alter), || AlterReplicaLogDirsResponse {
            results: self.dirs.iter().flat_map(|dir| &dir.topics).map(refused).collect(),
            ..Default::default()
        })
    }
}

impl Restricted for ElectLeadersRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, version: i16, ask: &Ask) -> Guard<ElectLeadersResponse> {
        let refused = |topic: &millrace_net::kafka::messages::elect_leaders::TopicPartitions| {
            let partitions = topic.partitions.iter().map(|id| PartitionResult {
                partition_id: *id,
                error_code: CLUSTER_DENIED.code(),
                error_message: message(CLUSTER_DENIED, Operation::Alter),
            });
            ReplicaElectionResult {
                topic: topic.topic.clone(),
                partition_result: partitions.collect(),
            }
        };
        Guard::whole(ask.cluster(Operation::Alter), || ElectLeadersResponse {
            // Version 0 has errors of partitions only.
            error_code: if version >= 1 { CLUSTER_DENIED.code() } else { 0 },
            replica_election_results: self.topic_partitions.iter().flatten().map(refused).collect(),
            ..Default::default()
        })
    }
}
