//! Messages that Kafka wrote are read, and written again byte for byte.

use std::collections::HashSet;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use millrace_net::kafka::{
    codec,
    messages::*,
    versions::{self, ApiKey, SERVED},
};

const MESSAGES: &str = include_str!("kafka_messages.txt");

fn from_hex(text: &str) -> Vec<u8> {
    let digit = |c: u8| char::from(c).to_digit(16).expect("a digit") as u8;
    text.as_bytes()
        .chunks(2)
        .map(|pair| digit(pair[0]) << 4 | digit(pair[1]))
        .collect()
}

fn request_written_again(api: ApiKey, version: i16, body: &[u8]) -> Bytes {
    let flexible = version >= versions::find(api as i16).expect("served").flexible_from;
    let mut frame = BytesMut::new();
    frame.put_i16(api as i16);
    frame.put_i16(version);
    frame.put_i32(7);
    frame.put_i16(-1);
    frame.put_bytes(0, usize::from(flexible));
    let head = frame.len();
    frame.put_slice(body);
    let request = codec::check(frame.freeze()).and_then(codec::Checked::decode);
    let again = request.unwrap_or_else(|e| panic!("{e}")).encode();
    again.expect("it can be written").freeze().slice(4 + head..)
}

fn written_again<Q: Request>(version: i16, body: &[u8]) -> Bytes {
    let flexible = version >= versions::find(Q::API as i16).expect("served").flexible_from;
    let has_tags = flexible && Q::API != ApiKey::ApiVersions;
    let mut frame = BytesMut::new();
    frame.put_i32(7);
    frame.put_bytes(0, usize::from(has_tags));
    let head = frame.len();
    frame.put_slice(body);
    let (id, response) = codec::decode_response::<Q>(&frame.freeze(), version).unwrap_or_else(|e| panic!("{e}"));
    let mut again = codec::encode::<Q>(&response, version, id)
        .expect("it can be written")
        .bytes
        .freeze();
    assert_eq!(usize::try_from(again.get_i32()), Ok(again.len()));
    again.slice(head..)
}

fn response_written_again(api: ApiKey, version: i16, body: &[u8]) -> Bytes {
    match api {
        ApiKey::Produce => written_again::<ProduceRequest>(version, body),
        ApiKey::AddPartitionsToTxn => written_again::<AddPartitionsToTxnRequest>(version, body),
        ApiKey::AddOffsetsToTxn => written_again::<AddOffsetsToTxnRequest>(version, body),
        ApiKey::EndTxn => written_again::<EndTxnRequest>(version, body),
        ApiKey::WriteTxnMarkers => written_again::<WriteTxnMarkersRequest>(version, body),
        ApiKey::TxnOffsetCommit => written_again::<TxnOffsetCommitRequest>(version, body),
        ApiKey::DescribeTransactions => written_again::<DescribeTransactionsRequest>(version, body),
        ApiKey::ListTransactions => written_again::<ListTransactionsRequest>(version, body),
        ApiKey::Fetch => written_again::<FetchRequest>(version, body),
        ApiKey::ListOffsets => written_again::<ListOffsetsRequest>(version, body),
        ApiKey::Metadata => written_again::<MetadataRequest>(version, body),
        ApiKey::OffsetCommit => written_again::<OffsetCommitRequest>(version, body),
        ApiKey::OffsetFetch => written_again::<OffsetFetchRequest>(version, body),
        ApiKey::FindCoordinator => written_again::<FindCoordinatorRequest>(version, body),
        ApiKey::JoinGroup => written_again::<JoinGroupRequest>(version, body),
        ApiKey::Heartbeat => written_again::<HeartbeatRequest>(version, body),
        ApiKey::LeaveGroup => written_again::<LeaveGroupRequest>(version, body),
        ApiKey::SyncGroup => written_again::<SyncGroupRequest>(version, body),
        ApiKey::DescribeGroups => written_again::<DescribeGroupsRequest>(version, body),
        ApiKey::ListGroups => written_again::<ListGroupsRequest>(version, body),
        ApiKey::ApiVersions => written_again::<ApiVersionsRequest>(version, body),
        ApiKey::CreateTopics => written_again::<CreateTopicsRequest>(version, body),
        ApiKey::DeleteTopics => written_again::<DeleteTopicsRequest>(version, body),
        ApiKey::DeleteRecords => written_again::<DeleteRecordsRequest>(version, body),
        ApiKey::InitProducerId => written_again::<InitProducerIdRequest>(version, body),
        ApiKey::OffsetForLeaderEpoch => written_again::<OffsetForLeaderEpochRequest>(version, body),
        ApiKey::DescribeAcls => written_again::<DescribeAclsRequest>(version, body),
        ApiKey::DescribeConfigs => written_again::<DescribeConfigsRequest>(version, body),
        ApiKey::AlterConfigs => written_again::<AlterConfigsRequest>(version, body),
        ApiKey::AlterReplicaLogDirs => written_again::<AlterReplicaLogDirsRequest>(version, body),
        ApiKey::DescribeLogDirs => written_again::<DescribeLogDirsRequest>(version, body),
        ApiKey::CreatePartitions => written_again::<CreatePartitionsRequest>(version, body),
        ApiKey::DeleteGroups => written_again::<DeleteGroupsRequest>(version, body),
        ApiKey::ElectLeaders => written_again::<ElectLeadersRequest>(version, body),
        ApiKey::IncrementalAlterConfigs => written_again::<IncrementalAlterConfigsRequest>(version, body),
        ApiKey::AlterPartitionReassignments => written_again::<AlterPartitionReassignmentsRequest>(version, body),
        ApiKey::ListPartitionReassignments => written_again::<ListPartitionReassignmentsRequest>(version, body),
        ApiKey::OffsetDelete => written_again::<OffsetDeleteRequest>(version, body),
        ApiKey::DescribeQuorum => written_again::<DescribeQuorumRequest>(version, body),
        ApiKey::UpdateFeatures => written_again::<UpdateFeaturesRequest>(version, body),
        ApiKey::DescribeCluster => written_again::<DescribeClusterRequest>(version, body),
        ApiKey::DescribeProducers => written_again::<DescribeProducersRequest>(version, body),
        ApiKey::UnregisterBroker => written_again::<UnregisterBrokerRequest>(version, body),
        ApiKey::ListConfigResources => written_again::<ListConfigResourcesRequest>(version, body),
        ApiKey::DescribeTopicPartitions => written_again::<DescribeTopicPartitionsRequest>(version, body),
        ApiKey::AddRaftVoter => written_again::<AddRaftVoterRequest>(version, body),
        ApiKey::SaslHandshake => written_again::<SaslHandshakeRequest>(version, body),
        ApiKey::CreateAcls => written_again::<CreateAclsRequest>(version, body),
        ApiKey::DeleteAcls => written_again::<DeleteAclsRequest>(version, body),
        ApiKey::SaslAuthenticate => written_again::<SaslAuthenticateRequest>(version, body),
        ApiKey::DescribeClientQuotas => written_again::<DescribeClientQuotasRequest>(version, body),
        ApiKey::AlterClientQuotas => written_again::<AlterClientQuotasRequest>(version, body),
        ApiKey::DescribeUserScramCredentials => written_again::<DescribeUserScramCredentialsRequest>(version, body),
        ApiKey::AlterUserScramCredentials => written_again::<AlterUserScramCredentialsRequest>(version, body),
        ApiKey::RemoveRaftVoter => written_again::<RemoveRaftVoterRequest>(version, body),
        ApiKey::ConsumerGroupHeartbeat => written_again::<ConsumerGroupHeartbeatRequest>(version, body),
        ApiKey::ConsumerGroupDescribe => written_again::<ConsumerGroupDescribeRequest>(version, body),
        ApiKey::ShareGroupHeartbeat => written_again::<ShareGroupHeartbeatRequest>(version, body),
        ApiKey::ShareGroupDescribe => written_again::<ShareGroupDescribeRequest>(version, body),
        ApiKey::ShareFetch => written_again::<ShareFetchRequest>(version, body),
        ApiKey::ShareAcknowledge => written_again::<ShareAcknowledgeRequest>(version, body),
        ApiKey::DescribeShareGroupOffsets => written_again::<DescribeShareGroupOffsetsRequest>(version, body),
        ApiKey::AlterShareGroupOffsets => written_again::<AlterShareGroupOffsetsRequest>(version, body),
        ApiKey::DeleteShareGroupOffsets => written_again::<DeleteShareGroupOffsetsRequest>(version, body),
        ApiKey::Subscribe | ApiKey::GrantCredit => panic!("Kafka has no {api:?}"),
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
