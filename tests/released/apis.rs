//! Programs that match all APIs of 0.2, or are generic over its traits, still compile.

use millrace::kafka::{
    access::{self, Guard, Guarded},
    service::{Peer, Service},
};
use millrace_client::requests::{ClientError, Connection};
use millrace_wire::kafka::{
    codec::{self, DecodeError},
    envelope,
    messages::{AdminCommandRequest, MetadataRequest, Request, RequestBody},
    versions::{ApiKey, EXTENSIONS, SERVED},
};

macro_rules! apis {
    ($($name:ident)+) => {
        fn name(key: ApiKey) -> &'static str {
            match key { $(ApiKey::$name => stringify!($name),)+ }
        }

        fn key(body: &RequestBody) -> ApiKey {
            match body { $(RequestBody::$name(_) => ApiKey::$name,)+ }
        }
    };
}

apis! {
    Produce Fetch ListOffsets Metadata OffsetCommit OffsetFetch FindCoordinator JoinGroup Heartbeat LeaveGroup
    SyncGroup DescribeGroups ListGroups SaslHandshake ApiVersions CreateTopics DeleteTopics DeleteRecords
    InitProducerId OffsetForLeaderEpoch AddPartitionsToTxn AddOffsetsToTxn EndTxn WriteTxnMarkers TxnOffsetCommit
    DescribeAcls CreateAcls DeleteAcls DescribeConfigs AlterConfigs AlterReplicaLogDirs DescribeLogDirs
    SaslAuthenticate CreatePartitions DeleteGroups ElectLeaders IncrementalAlterConfigs AlterPartitionReassignments
    ListPartitionReassignments OffsetDelete DescribeClientQuotas AlterClientQuotas DescribeUserScramCredentials
    AlterUserScramCredentials DescribeQuorum UpdateFeatures DescribeCluster DescribeProducers UnregisterBroker
    DescribeTransactions ListTransactions ConsumerGroupHeartbeat ConsumerGroupDescribe ListConfigResources
    DescribeTopicPartitions ShareGroupHeartbeat ShareGroupDescribe ShareFetch ShareAcknowledge AddRaftVoter
    RemoveRaftVoter DescribeShareGroupOffsets AlterShareGroupOffsets DeleteShareGroupOffsets Subscribe GrantCredit
}

fn _call<Q: Request>(connection: &mut Connection, request: &Q) -> Result<Q::Response, ClientError> {
    connection.call(0, request)
}

async fn _guard<Q: Guarded>(service: &std::rc::Rc<Service>, peer: &Peer, request: &mut Q) -> Guard<Q::Response> {
    access::guard(service, peer, Q::API as i16, request).await
}

#[test]
fn the_tables_and_the_decoder_keep_their_apis() {
    assert_eq!(SERVED.len(), 64);
    let own: Vec<_> = EXTENSIONS.iter().map(|served| name(served.api)).collect();
    assert_eq!(own, ["Subscribe", "GrantCredit"]);
    let frame = codec::encode_request(&MetadataRequest::default(), 12, 7, "").expect("encodes");
    let request = codec::check(frame.freeze().slice(4..)).and_then(codec::Checked::decode);
    assert_eq!(key(&request.expect("decodes").body), ApiKey::Metadata);
}

#[test]
fn a_later_api_is_unknown_in_any_version_and_form() {
    let frame = envelope::encode_request(&AdminCommandRequest::default(), 0, 7, "").expect("encodes");
    let sound = frame[4..].to_vec();
    let (short, mut newer) = (sound[..sound.len() - 1].to_vec(), sound.clone());
    newer[3] = 99;
    assert!(envelope::check(sound.clone().into()).is_ok());
    for frame in [sound, short, newer] {
        assert!(matches!(
            codec::check(frame.into()),
            Err(DecodeError::UnknownApi(10002))
        ));
    }
}

const _: () = {
    const fn is_unwind_safe<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    is_unwind_safe::<millrace::kafka::login::Login>();
};
