//! Messages that Kafka wrote are read, and written again byte for byte.

use std::collections::HashSet;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use millrace_net::kafka::{
    apis::{self, Api, SERVED},
    envelope,
    messages::*,
};

const MESSAGES: &str = include_str!("kafka_messages.txt");

fn from_hex(text: &str) -> Vec<u8> {
    let digit = |c: u8| char::from(c).to_digit(16).expect("a digit") as u8;
    text.as_bytes()
        .chunks(2)
        .map(|pair| digit(pair[0]) << 4 | digit(pair[1]))
        .collect()
}

fn request_written_again(api: Api, version: i16, body: &[u8]) -> Bytes {
    let flexible = version >= apis::find(api as i16).expect("served").flexible_from;
    let mut frame = BytesMut::new();
    frame.put_i16(api as i16);
    frame.put_i16(version);
    frame.put_i32(7);
    frame.put_i16(-1);
    frame.put_bytes(0, usize::from(flexible));
    let head = frame.len();
    frame.put_slice(body);
    let request = envelope::check(frame.freeze()).and_then(envelope::Checked::decode);
    let again = request.unwrap_or_else(|e| panic!("{e}")).encode();
    again.expect("it can be written").freeze().slice(4 + head..)
}

fn written_again<Q: ApiRequest>(version: i16, body: &[u8]) -> Bytes {
    let flexible = version >= apis::find(Q::KEY as i16).expect("served").flexible_from;
    let has_tags = flexible && Q::KEY != Api::ApiVersions;
    let mut frame = BytesMut::new();
    frame.put_i32(7);
    frame.put_bytes(0, usize::from(has_tags));
    let head = frame.len();
    frame.put_slice(body);
    let (id, response) = envelope::decode_response::<Q>(&frame.freeze(), version).unwrap_or_else(|e| panic!("{e}"));
    let mut again = envelope::encode::<Q>(&response, version, id)
        .expect("it can be written")
        .bytes
        .freeze();
    assert_eq!(usize::try_from(again.get_i32()), Ok(again.len()));
    again.slice(head..)
}

fn response_written_again(api: Api, version: i16, body: &[u8]) -> Bytes {
    match api {
        Api::Produce => written_again::<ProduceRequest>(version, body),
        Api::AddPartitionsToTxn => written_again::<AddPartitionsToTxnRequest>(version, body),
        Api::AddOffsetsToTxn => written_again::<AddOffsetsToTxnRequest>(version, body),
        Api::EndTxn => written_again::<EndTxnRequest>(version, body),
        Api::WriteTxnMarkers => written_again::<WriteTxnMarkersRequest>(version, body),
        Api::TxnOffsetCommit => written_again::<TxnOffsetCommitRequest>(version, body),
        Api::DescribeTransactions => written_again::<DescribeTransactionsRequest>(version, body),
        Api::ListTransactions => written_again::<ListTransactionsRequest>(version, body),
        Api::Fetch => written_again::<FetchRequest>(version, body),
        Api::ListOffsets => written_again::<ListOffsetsRequest>(version, body),
        Api::Metadata => written_again::<MetadataRequest>(version, body),
        Api::OffsetCommit => written_again::<OffsetCommitRequest>(version, body),
        Api::OffsetFetch => written_again::<OffsetFetchRequest>(version, body),
        Api::FindCoordinator => written_again::<FindCoordinatorRequest>(version, body),
        Api::JoinGroup => written_again::<JoinGroupRequest>(version, body),
        Api::Heartbeat => written_again::<HeartbeatRequest>(version, body),
        Api::LeaveGroup => written_again::<LeaveGroupRequest>(version, body),
        Api::SyncGroup => written_again::<SyncGroupRequest>(version, body),
        Api::DescribeGroups => written_again::<DescribeGroupsRequest>(version, body),
        Api::ListGroups => written_again::<ListGroupsRequest>(version, body),
        Api::ApiVersions => written_again::<ApiVersionsRequest>(version, body),
        Api::CreateTopics => written_again::<CreateTopicsRequest>(version, body),
        Api::DeleteTopics => written_again::<DeleteTopicsRequest>(version, body),
        Api::DeleteRecords => written_again::<DeleteRecordsRequest>(version, body),
        Api::InitProducerId => written_again::<InitProducerIdRequest>(version, body),
        Api::OffsetForLeaderEpoch => written_again::<OffsetForLeaderEpochRequest>(version, body),
        Api::DescribeAcls => written_again::<DescribeAclsRequest>(version, body),
        Api::DescribeConfigs => written_again::<DescribeConfigsRequest>(version, body),
        Api::AlterConfigs => written_again::<AlterConfigsRequest>(version, body),
        Api::AlterReplicaLogDirs => written_again::<AlterReplicaLogDirsRequest>(version, body),
        Api::DescribeLogDirs => written_again::<DescribeLogDirsRequest>(version, body),
        Api::CreatePartitions => written_again::<CreatePartitionsRequest>(version, body),
        Api::DeleteGroups => written_again::<DeleteGroupsRequest>(version, body),
        Api::ElectLeaders => written_again::<ElectLeadersRequest>(version, body),
        Api::IncrementalAlterConfigs => written_again::<IncrementalAlterConfigsRequest>(version, body),
        Api::AlterPartitionReassignments => written_again::<AlterPartitionReassignmentsRequest>(version, body),
        Api::ListPartitionReassignments => written_again::<ListPartitionReassignmentsRequest>(version, body),
        Api::OffsetDelete => written_again::<OffsetDeleteRequest>(version, body),
        Api::DescribeQuorum => written_again::<DescribeQuorumRequest>(version, body),
        Api::UpdateFeatures => written_again::<UpdateFeaturesRequest>(version, body),
        Api::DescribeCluster => written_again::<DescribeClusterRequest>(version, body),
        Api::DescribeProducers => written_again::<DescribeProducersRequest>(version, body),
        Api::UnregisterBroker => written_again::<UnregisterBrokerRequest>(version, body),
        Api::ListConfigResources => written_again::<ListConfigResourcesRequest>(version, body),
        Api::DescribeTopicPartitions => written_again::<DescribeTopicPartitionsRequest>(version, body),
        Api::AddRaftVoter => written_again::<AddRaftVoterRequest>(version, body),
        Api::SaslHandshake => written_again::<SaslHandshakeRequest>(version, body),
        Api::CreateAcls => written_again::<CreateAclsRequest>(version, body),
        Api::DeleteAcls => written_again::<DeleteAclsRequest>(version, body),
        Api::SaslAuthenticate => written_again::<SaslAuthenticateRequest>(version, body),
        Api::DescribeClientQuotas => written_again::<DescribeClientQuotasRequest>(version, body),
        Api::AlterClientQuotas => written_again::<AlterClientQuotasRequest>(version, body),
        Api::DescribeUserScramCredentials => written_again::<DescribeUserScramCredentialsRequest>(version, body),
        Api::AlterUserScramCredentials => written_again::<AlterUserScramCredentialsRequest>(version, body),
        Api::RemoveRaftVoter => written_again::<RemoveRaftVoterRequest>(version, body),
        Api::ConsumerGroupHeartbeat => written_again::<ConsumerGroupHeartbeatRequest>(version, body),
        Api::ConsumerGroupDescribe => written_again::<ConsumerGroupDescribeRequest>(version, body),
        Api::ShareGroupHeartbeat => written_again::<ShareGroupHeartbeatRequest>(version, body),
        Api::ShareGroupDescribe => written_again::<ShareGroupDescribeRequest>(version, body),
        Api::ShareFetch => written_again::<ShareFetchRequest>(version, body),
        Api::ShareAcknowledge => written_again::<ShareAcknowledgeRequest>(version, body),
        Api::DescribeShareGroupOffsets => written_again::<DescribeShareGroupOffsetsRequest>(version, body),
        Api::AlterShareGroupOffsets => written_again::<AlterShareGroupOffsetsRequest>(version, body),
        Api::DeleteShareGroupOffsets => written_again::<DeleteShareGroupOffsetsRequest>(version, body),
        Api::StreamsGroupHeartbeat => written_again::<StreamsGroupHeartbeatRequest>(version, body),
        Api::StreamsGroupDescribe => written_again::<StreamsGroupDescribeRequest>(version, body),
        Api::StreamsGroupTopologyDescriptionUpdate => {
            written_again::<StreamsGroupTopologyDescriptionUpdateRequest>(version, body)
        }
        Api::UnregisterController => written_again::<UnregisterControllerRequest>(version, body),
        Api::CreateDelegationToken => written_again::<CreateDelegationTokenRequest>(version, body),
        Api::RenewDelegationToken => written_again::<RenewDelegationTokenRequest>(version, body),
        Api::ExpireDelegationToken => written_again::<ExpireDelegationTokenRequest>(version, body),
        Api::DescribeDelegationToken => written_again::<DescribeDelegationTokenRequest>(version, body),
        _ => panic!("add {api:?} to this list"),
    }
}

#[test]
fn messages_of_kafka_are_read_and_written_again() {
    let mut missing: HashSet<(i16, i16, &str)> = HashSet::new();
    for api in SERVED {
        for version in api.min..=api.max {
            missing.extend(["request", "response"].map(|direction| (api.api as i16, version, direction)));
        }
    }
    for line in MESSAGES.lines().filter(|l| !l.starts_with('#')) {
        let mut words = line.split(' ');
        let mut word = || words.next().unwrap_or_default();
        let (name, version, direction, body) = (word(), word(), word(), from_hex(word()));
        let api = SERVED
            .iter()
            .find(|s| format!("{:?}", s.api) == name)
            .expect("served")
            .api;
        let version = version.parse().expect("a number");
        let again = match direction {
            "request" => request_written_again(api, version, &body),
            _ => response_written_again(api, version, &body),
        };
        assert!(
            again == body,
            "{name} {version} {direction}:\n{again:02x?}\n{body:02x?}"
        );
        missing.remove(&(api as i16, version, direction));
    }
    assert!(missing.is_empty(), "nothing of {missing:?}");
}
