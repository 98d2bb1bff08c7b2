//! Encoders of answers, fed with any text of any length: an answer is written whole, or refused. A
//! client can have its own words put into an answer (names, ids, configuration values), in a
//! version that holds less of them than it was asked in.

use bytes::{Buf, Bytes};
use bytestring::ByteString;
use millrace_net::kafka::{
    apis, envelope,
    messages::{
        AlterConfigsRequest, AlterConfigsResponse, ApiRequest, CreateTopicsRequest, CreateTopicsResponse,
        DescribeConfigsRequest, DescribeConfigsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
        FindCoordinatorRequest, FindCoordinatorResponse, JoinGroupRequest, JoinGroupResponse, ListGroupsRequest,
        ListGroupsResponse, MetadataRequest, MetadataResponse, OffsetFetchRequest, OffsetFetchResponse,
        alter_configs::AlterConfigsResourceResponse,
        create_topics::CreatableTopicResult,
        describe_configs::{DescribeConfigsResourceResult, DescribeConfigsResult},
        describe_groups::DescribedGroup,
        join_group::JoinGroupResponseMember,
        list_groups::ListedGroup,
        metadata::{MetadataResponseBroker, MetadataResponseTopic},
        offset_fetch::{OffsetFetchResponsePartition, OffsetFetchResponseTopic},
    },
};

/// The first byte says how often the rest is repeated, the second into how many elements it goes.
pub fn run(data: &[u8]) {
    let [repeats, elements, text @ ..] = data else { return };
    let text = String::from_utf8_lossy(text).repeat(usize::from(*repeats));
    let text = ByteString::from(text);
    let many = usize::from(*elements % 8);
    let name = || text.clone();

    let created = CreatableTopicResult {
        name: name(),
        error_message: Some(text.clone()),
        ..Default::default()
    };
    whole::<CreateTopicsRequest>(&CreateTopicsResponse {
        topics: vec![created; many],
        ..Default::default()
    });

    let altered = AlterConfigsResourceResponse {
        resource_name: text.clone(),
        error_message: Some(text.clone()),
        ..Default::default()
    };
    whole::<AlterConfigsRequest>(&AlterConfigsResponse {
        responses: vec![altered; many],
        ..Default::default()
    });

    let entry = DescribeConfigsResourceResult {
        name: text.clone(),
        value: Some(text.clone()),
        ..Default::default()
    };
    let described = DescribeConfigsResult {
        resource_name: text.clone(),
        configs: vec![entry; many],
        ..Default::default()
    };
    whole::<DescribeConfigsRequest>(&DescribeConfigsResponse {
        results: vec![described; many],
        ..Default::default()
    });

    let member = JoinGroupResponseMember {
        member_id: text.clone(),
        metadata: Bytes::from(text.to_string()),
        ..Default::default()
    };
    let joined = JoinGroupResponse {
        protocol_name: Some(text.clone()),
        member_id: text.clone(),
        members: vec![member; many],
        ..Default::default()
    };
    whole::<JoinGroupRequest>(&joined);

    let listed = ListedGroup {
        group_id: text.clone(),
        ..Default::default()
    };
    whole::<ListGroupsRequest>(&ListGroupsResponse {
        groups: vec![listed; many],
        ..Default::default()
    });
    let group = DescribedGroup {
        group_id: text.clone(),
        ..Default::default()
    };
    whole::<DescribeGroupsRequest>(&DescribeGroupsResponse {
        groups: vec![group; many],
        ..Default::default()
    });
    whole::<FindCoordinatorRequest>(&FindCoordinatorResponse {
        host: text.clone(),
        ..Default::default()
    });

    let broker = MetadataResponseBroker {
        node_id: 1,
        host: text.clone(),
        ..Default::default()
    };
    let topic = MetadataResponseTopic {
        name: Some(name()),
        ..Default::default()
    };
    let metadata = MetadataResponse {
        brokers: vec![broker; many],
        topics: vec![topic; many],
        ..Default::default()
    };
    whole::<MetadataRequest>(&metadata);

    let partition = OffsetFetchResponsePartition {
        metadata: Some(text.clone()),
        ..Default::default()
    };
    let topic = OffsetFetchResponseTopic {
        name: name(),
        partitions: vec![partition; many],
    };
    whole::<OffsetFetchRequest>(&OffsetFetchResponse {
        topics: vec![topic; many],
        ..Default::default()
    });
}

/// Encodes an answer in every version served: what is written is framed, and its client reads it.
fn whole<Q: ApiRequest>(answer: &Q::Response) {
    let served = apis::find(Q::KEY as i16).expect("it is served");
    for version in served.min..=served.max {
        // A version that lacks a field refuses an answer with it: the handlers leave it out.
        let Ok(encoded) = envelope::encode::<Q>(answer, version, 7) else {
            continue;
        };
        let mut bytes = encoded.bytes.freeze();
        let length = bytes.get_i32();
        assert_eq!(usize::try_from(length), Ok(bytes.len()), "{:?} {version}", Q::KEY);
        let read = envelope::decode_response::<Q>(&bytes, version);
        let (id, _) = read.unwrap_or_else(|e| panic!("{:?} {version}: {e}", Q::KEY));
        assert_eq!(id, 7);
    }
}

/// Texts below, at and beyond what a string of the older versions can say.
pub fn seeds() -> Vec<Vec<u8>> {
    let of = |repeats: u8, elements: u8, len: usize| [&[repeats, elements][..], &vec![b't'; len]].concat();
    vec![
        of(1, 1, 0),
        of(1, 2, 249),
        of(1, 1, 32_767),
        of(1, 1, 32_768),
        of(4, 3, 16_384),
    ]
}
