//! A simulated broker's side of a client connection: Kafka's encoding, and one request at a time.

use bytes::Bytes;
use futures_lite::future;
use millrace::{
    coordinator::groups::partition_of,
    shard::topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC},
};
use millrace_cluster::metadata::NodeId;
use millrace_net::kafka::{
    codec::{self, ClientRequest},
    errors::ResponseError,
    messages::{api_versions::*, metadata::*, *},
    versions::ApiKey,
};

use super::{
    coordinators,
    partitions::{self, Subscription},
};
use crate::cluster::{Member, NODES};

/// The port of node 0; those of the others follow.
pub(super) const FIRST_PORT: usize = 9_000;
pub(super) const HOST: &str = "simulated";

/// The versions that this layer understands.
const OFFERED: &[(ApiKey, i16, i16)] = &[
    (ApiKey::Produce, 9, 12),
    (ApiKey::Fetch, 13, 18),
    (ApiKey::ListOffsets, 7, 7),
    (ApiKey::Metadata, 12, 12),
    (ApiKey::OffsetFetch, 7, 7),
    (ApiKey::FindCoordinator, 3, 3),
    (ApiKey::JoinGroup, 5, 7),
    (ApiKey::Heartbeat, 3, 4),
    (ApiKey::LeaveGroup, 3, 4),
    (ApiKey::SyncGroup, 3, 5),
    (ApiKey::ApiVersions, 0, 4),
    (ApiKey::InitProducerId, 4, 5),
    (ApiKey::AddPartitionsToTxn, 3, 3),
    (ApiKey::AddOffsetsToTxn, 3, 3),
    (ApiKey::EndTxn, 3, 5),
    (ApiKey::TxnOffsetCommit, 3, 5),
];
const EXTENSIONS: &[(ApiKey, i16, i16)] = &[(ApiKey::Subscribe, 18, 18), (ApiKey::GrantCredit, 0, 0)];

/// Answers requests, which have no length prefix, until the client has gone. `name` is unique.
pub(super) async fn serve(member: Member, name: String, requests: flume::Receiver<Bytes>, out: flume::Sender<Bytes>) {
    let mut subscription = Subscription::default();
    loop {
        let next = async { requests.recv_async().await.ok().map(Some) };
        let news = async {
            subscription.wait(&member).await;
            Some(None)
        };
        let frame = match future::or(next, news).await {
            None => return,
            Some(None) => subscription.push(&member).await,
            Some(Some(frame)) => {
                let request = codec::check(frame).and_then(codec::Checked::decode);
                let request = request.expect("the client sends valid requests");
                respond(&member, &name, &mut subscription, request).await
            }
        };
        if out.send(frame).is_err() {
            return;
        }
    }
}

pub(super) fn encode<Q: Request>(response: &Q::Response, version: i16, correlation_id: i32) -> Bytes {
    let encoded = codec::encode::<Q>(response, version, correlation_id);
    encoded.expect("the version has these fields").bytes.freeze()
}

async fn respond(member: &Member, name: &str, subscription: &mut Subscription, request: ClientRequest) -> Bytes {
    let (version, id) = (request.version, request.correlation_id);
    let is_offered = |&(api, min, max): &(ApiKey, i16, i16)| api == request.api && (min..=max).contains(&version);
    let is_offered = OFFERED.iter().chain(EXTENSIONS).any(is_offered);
    assert!(is_offered, "{:?} version {version} was not offered", request.api);
    fn encoder<Q: Request>(_: &Q) -> fn(&Q::Response, i16, i32) -> Bytes {
        encode::<Q>
    }
    macro_rules! answer {
        ($request:ident, $response:expr) => {
            encoder(&$request)(&$response, version, id)
        };
    }
    match request.body {
        RequestBody::ApiVersions(r) => answer!(r, api_versions(&r)),
        RequestBody::Metadata(r) => answer!(r, metadata(member, &r)),
        RequestBody::FindCoordinator(r) => answer!(r, find_coordinator(member, &r)),
        RequestBody::Produce(r) => answer!(r, partitions::produce(member, version, &r).await),
        RequestBody::Fetch(r) => answer!(r, partitions::fetch(member, &r).await),
        RequestBody::ListOffsets(r) => answer!(r, partitions::list_offsets(member, &r).await),
        RequestBody::Subscribe(r) => answer!(r, subscription.replace(member, id, &r)),
        RequestBody::GrantCredit(r) => answer!(r, subscription.grant(&r)),
        RequestBody::InitProducerId(r) => answer!(r, coordinators::init_producer_id(member, &r).await),
        RequestBody::AddPartitionsToTxn(r) => answer!(r, coordinators::add_partitions(member, &r).await),
        RequestBody::AddOffsetsToTxn(r) => answer!(r, coordinators::add_offsets(member, &r).await),
        RequestBody::EndTxn(r) => answer!(r, coordinators::end_transaction(member, version, &r).await),
        RequestBody::TxnOffsetCommit(r) => answer!(r, coordinators::commit_offsets(member, version, &r).await),
        RequestBody::OffsetFetch(r) => answer!(r, coordinators::fetch_offsets(member, &r).await),
        RequestBody::JoinGroup(r) => answer!(r, coordinators::join(member, format!("{name}-{id}"), &r).await),
        RequestBody::SyncGroup(r) => answer!(r, coordinators::sync(member, &r).await),
        RequestBody::Heartbeat(r) => answer!(r, coordinators::heartbeat(member, &r).await),
        RequestBody::LeaveGroup(r) => answer!(r, coordinators::leave(member, &r).await),
        other => unreachable!("{other:?} is not offered"),
    }
}

fn api_versions(request: &ApiVersionsRequest) -> ApiVersionsResponse {
    let ranges = |apis: &[(ApiKey, i16, i16)]| {
        let range = |&(api, min_version, max_version): &(ApiKey, i16, i16)| ApiVersion {
            api_key: api as i16,
            min_version,
            max_version,
        };
        apis.iter().map(range).collect()
    };
    ApiVersionsResponse {
        api_keys: ranges(OFFERED),
        extension_apis: ranges(if request.wants_extensions { EXTENSIONS } else { &[] }),
        finalized_features_epoch: 1,
        finalized_features: vec![FinalizedFeatureKey {
            name: "transaction.version".into(),
            max_version_level: 2,
            min_version_level: 2,
        }],
        ..Default::default()
    }
}

/// This node's view, which may be outdated.
fn metadata(member: &Member, request: &MetadataRequest) -> MetadataResponse {
    let view = member.context.view();
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    let topics = request.topics.iter().flatten().map(|asked| {
        let topic = asked.name.as_ref().and_then(|name| view.image.topic(name));
        let topic = topic.expect("the cluster is founded with the clients' topics");
        let partitions = (0..)
            .zip(topic.partitions.iter())
            .map(|(index, p)| MetadataResponsePartition {
                error_code: p.leader.map_or(ResponseError::LeaderNotAvailable.code(), |_| 0),
                partition_index: index,
                leader_id: p.leader.map_or(-1, |node| node.0),
                leader_epoch: p.leader_epoch.0,
                replica_nodes: ids(&p.replicas),
                isr_nodes: ids(&p.isr),
                ..Default::default()
            });
        MetadataResponseTopic {
            name: asked.name.clone(),
            topic_id: topic.id,
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    let active = (0..NODES).filter(|node| view.image.is_active(NodeId(*node as i32)));
    let brokers = active.map(|node| MetadataResponseBroker {
        node_id: node as i32,
        host: HOST.into(),
        port: (FIRST_PORT + node) as i32,
        rack: None,
    });
    MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some("simulated".into()),
        topics: topics.collect(),
        ..Default::default()
    }
}

fn find_coordinator(member: &Member, request: &FindCoordinatorRequest) -> FindCoordinatorResponse {
    let view = member.context.view();
    let name = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC][request.key_type as usize];
    let partitions = &view
        .image
        .topic(name)
        .expect("the cluster is founded with it")
        .partitions;
    let leader = partitions[partition_of(&request.key, partitions.len()) as usize].leader;
    let node_id = leader.map_or(-1, |node| node.0);
    FindCoordinatorResponse {
        error_code: leader.map_or(ResponseError::CoordinatorNotAvailable.code(), |_| 0),
        node_id,
        host: HOST.into(),
        port: FIRST_PORT as i32 + node_id,
        ..Default::default()
    }
}
