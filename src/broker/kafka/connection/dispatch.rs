//! Calls the handler of a request and encodes its response.

use std::{pin::Pin, rc::Rc};

use bytes::BytesMut;
use millrace_net::kafka::{
    codec::{self, ClientRequest, EncodeError, Encoded},
    messages::{ApiVersionsRequest, ProduceRequest, Request, RequestBody},
    versions::ApiKey,
};

use crate::mirror::api::Command;
use crate::{
    kafka::{
        access,
        handlers::{self as h, produce::Prepared},
        limits::request_memory::RequestPermit,
        service::{Peer, Reply, Service, local},
    },
    node::services::NodePlatform,
};

/// Response to an ApiVersions request of an unknown version: error 35 and the supported versions,
/// in version 0 (KIP-511).
#[must_use]
pub fn unsupported_api_versions(service: &Service<impl NodePlatform>, correlation_id: i32) -> Reply {
    let answer = h::api_versions::unsupported();
    let encoded = codec::encode::<ApiVersionsRequest>(&answer, 0, correlation_id);
    Reply::of(service, ApiKey::ApiVersions, encoded, Reply::Bytes)
}

/// Handles a Produce request whose batches were checked. Of all APIs only this one runs in a task
/// of its own, which is therefore small.
pub async fn produce(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    id: i32,
    prepared: Prepared,
    held: RequestPermit,
) -> Reply {
    match h::produce::append(service, prepared, held).await {
        h::produce::Outcome::Answer(response) => {
            let encoded = codec::encode::<ProduceRequest>(&response, version, id);
            Reply::of(service, ApiKey::Produce, encoded, Reply::Bytes)
        }
        h::produce::Outcome::Silent => Reply::Nothing,
        h::produce::Outcome::Close => Reply::Close,
    }
}

/// [`codec::encode`] for one API.
type Encoder<Q> = fn(&<Q as Request>::Response, i16, i32) -> Result<Encoded<BytesMut>, EncodeError>;

/// Encodes the response to a request. That of another API does not compile.
fn encoder<Q: Request>(_: &Q) -> Encoder<Q> {
    codec::encode::<Q>
}

/// Handles a request of any API; the future ends when it is done. Handlers that wait for something
/// drop the request and `held`, its memory, before.
///
/// In a box, because its state is as large as that of the largest handler (5.6 kB), and would
/// otherwise be part of each idle connection.
pub fn handle<'a>(
    service: &'a Rc<Service<impl NodePlatform>>,
    request: ClientRequest,
    held: RequestPermit,
    peer: &'a Peer,
) -> Pin<Box<dyn Future<Output = Reply> + 'a>> {
    Box::pin(respond(service, request, held, peer))
}

async fn respond(
    service: &Rc<Service<impl NodePlatform>>,
    request: ClientRequest,
    held: RequestPermit,
    peer: &Peer,
) -> Reply {
    let (api, version, id) = (request.api, request.version, request.correlation_id);
    macro_rules! answer {
        ($request:ident, $response:expr) => {{
            let encode = encoder(&$request);
            let (refused, correct) = access::guard(service, peer, version, &mut $request).await.parts();
            let response = match refused {
                Some(refused) => refused,
                None => {
                    let mut response = $response;
                    if let Some(correct) = correct {
                        correct(&mut response);
                    }
                    response
                }
            };
            Reply::of(service, api, encode(&response, version, id), Reply::Bytes)
        }};
    }
    // The client id keeps the memory of the whole request.
    let joins = matches!(
        api,
        ApiKey::JoinGroup | ApiKey::ConsumerGroupHeartbeat | ApiKey::ShareGroupHeartbeat
    );
    let client_id = request.client_id.filter(|_| joins);
    match request.body {
        RequestBody::Produce(r) => {
            let prepared = h::produce::prepare(service, version, peer, request.frame_len, r).await;
            produce(service, version, id, prepared, held).await
        }
        RequestBody::Fetch(r) => h::fetch::handle(service, version, id, peer, held, r).await,
        RequestBody::ShareFetch(r) => h::share_fetch::handle(service, version, id, peer, held, r).await,
        RequestBody::ShareAcknowledge(mut r) => answer!(r, h::share_acknowledge::handle(service, peer, r).await),
        RequestBody::ListOffsets(mut r) => answer!(r, h::list_offsets::handle(service, version, r).await),
        RequestBody::Metadata(mut r) => answer!(r, h::metadata::handle(service, version, peer, r).await),
        RequestBody::OffsetCommit(mut r) => answer!(
            r,
            h::offset_commit::handle_as(service, version, peer.access.principal(), r).await
        ),
        RequestBody::OffsetFetch(mut r) => answer!(r, h::offset_fetch::handle(service, version, r).await),
        RequestBody::FindCoordinator(mut r) => answer!(r, h::find_coordinator::handle(service, version, peer, r).await),
        RequestBody::JoinGroup(mut r) => {
            answer!(
                r,
                h::join_group::handle(service, version, client_id, peer, held, r).await
            )
        }
        RequestBody::Heartbeat(mut r) => answer!(r, h::heartbeat::handle(service, r).await),
        RequestBody::LeaveGroup(mut r) => answer!(r, h::leave_group::handle(service, version, r).await),
        RequestBody::SyncGroup(mut r) => answer!(r, h::sync_group::handle(service, peer, held, r).await),
        RequestBody::ConsumerGroupHeartbeat(mut r) => answer!(
            r,
            h::consumer_group_heartbeat::handle(service, version, client_id, peer, r).await
        ),
        RequestBody::ConsumerGroupDescribe(mut r) => answer!(r, h::consumer_group_describe::handle(service, r).await),
        RequestBody::ShareGroupHeartbeat(mut r) => {
            answer!(r, h::share_group_heartbeat::handle(service, client_id, peer, r).await)
        }
        RequestBody::ShareGroupDescribe(mut r) => answer!(r, h::share_group_describe::handle(service, r).await),
        RequestBody::DescribeGroups(mut r) => answer!(r, h::describe_groups::handle(service, version, r).await),
        RequestBody::ListGroups(mut r) => answer!(r, h::list_groups::handle(service, version, r, peer).await),
        RequestBody::ApiVersions(mut r) => answer!(
            r,
            local::offer(service, peer, &r, h::api_versions::handle(service, version, &r))
        ),
        RequestBody::CreateTopics(mut r) => answer!(r, h::create_topics::handle(service, version, peer, r).await),
        RequestBody::DeleteTopics(mut r) => answer!(r, h::delete_topics::handle(service, version, peer, r).await),
        RequestBody::DeleteRecords(mut r) => answer!(r, h::delete_records::handle(service, r).await),
        RequestBody::InitProducerId(mut r) => answer!(
            r,
            h::init_producer_id::handle_as(service, version, peer.access.principal(), r).await
        ),
        RequestBody::AddPartitionsToTxn(mut r) => {
            answer!(r, h::add_partitions_to_txn::handle(service, version, r).await)
        }
        RequestBody::AddOffsetsToTxn(mut r) => answer!(r, h::add_offsets_to_txn::handle(service, version, r).await),
        RequestBody::EndTxn(mut r) => answer!(r, h::end_txn::handle(service, version, r).await),
        RequestBody::WriteTxnMarkers(mut r) => answer!(r, h::write_txn_markers::handle(service, r).await),
        RequestBody::TxnOffsetCommit(mut r) => answer!(
            r,
            h::txn_offset_commit::handle(service, version, peer.access.principal(), r).await
        ),
        RequestBody::DescribeTransactions(mut r) => answer!(r, h::describe_transactions::handle(service, r).await),
        RequestBody::ListTransactions(mut r) => answer!(r, h::list_transactions::handle(service, peer, r).await),
        RequestBody::OffsetForLeaderEpoch(mut r) => answer!(r, h::offset_for_leader_epoch::handle(service, r).await),
        RequestBody::DescribeAcls(mut r) => answer!(r, h::describe_acls::handle(service, &r)),
        RequestBody::CreateAcls(mut r) => answer!(r, h::create_acls::handle(service, r).await),
        RequestBody::DeleteAcls(mut r) => answer!(r, h::delete_acls::handle(service, r).await),
        RequestBody::DescribeUserScramCredentials(mut r) => {
            answer!(r, h::describe_user_scram_credentials::handle(service, r))
        }
        RequestBody::AlterUserScramCredentials(mut r) => {
            answer!(r, h::alter_user_scram_credentials::handle(service, r).await)
        }
        RequestBody::DescribeClientQuotas(mut r) => answer!(r, h::describe_client_quotas::handle(service, &r)),
        RequestBody::AlterClientQuotas(mut r) => answer!(r, h::alter_client_quotas::handle(service, r).await),
        RequestBody::SaslHandshake(_) | RequestBody::SaslAuthenticate(_) => {
            unreachable!("the connection's log-in handles these")
        }
        RequestBody::Subscribe(_) | RequestBody::GrantCredit(_) => unreachable!("the connection's pushes handle these"),
        RequestBody::DescribeConfigs(r) if Command::is_in(&r) => {
            let response = h::mirrors::handle(service, peer, &r).await;
            Reply::of(service, api, encoder(&r)(&response, version, id), Reply::Bytes)
        }
        RequestBody::DescribeConfigs(r) if h::restore::is_in(&r) => {
            let response = h::restore::handle(service, peer, &r).await;
            Reply::of(service, api, encoder(&r)(&response, version, id), Reply::Bytes)
        }
        RequestBody::DescribeConfigs(r) if h::tier_status::is_asked_in(&r) => {
            let response = h::tier_status::handle(service, peer, &r).await;
            Reply::of(service, api, encoder(&r)(&response, version, id), Reply::Bytes)
        }
        RequestBody::DescribeConfigs(mut r) => answer!(r, h::describe_configs::handle(service, version, &r).await),
        RequestBody::AlterConfigs(mut r) => answer!(r, h::alter_configs::handle(service, r).await),
        RequestBody::IncrementalAlterConfigs(mut r) => {
            answer!(r, h::incremental_alter_configs::handle(service, r).await)
        }
        RequestBody::AlterReplicaLogDirs(mut r) => answer!(r, h::alter_replica_log_dirs::handle(service, r).await),
        RequestBody::DescribeLogDirs(mut r) => {
            answer!(r, h::describe_log_dirs::handle(service, version, peer, r).await)
        }
        RequestBody::CreatePartitions(mut r) => {
            answer!(r, h::create_partitions::handle(service, version, peer, r).await)
        }
        RequestBody::DeleteGroups(mut r) => answer!(r, h::delete_groups::handle(service, r).await),
        RequestBody::OffsetDelete(mut r) => answer!(r, h::offset_delete::handle(service, r).await),
        RequestBody::DescribeShareGroupOffsets(mut r) => {
            answer!(r, h::describe_share_group_offsets::handle(service, version, r).await)
        }
        RequestBody::AlterShareGroupOffsets(mut r) => answer!(
            r,
            h::alter_share_group_offsets::handle(service, peer.access.principal(), r).await
        ),
        RequestBody::DeleteShareGroupOffsets(mut r) => {
            answer!(r, h::delete_share_group_offsets::handle(service, r).await)
        }
        RequestBody::DescribeCluster(mut r) => answer!(r, h::describe_cluster::handle(service, version, peer, &r)),
        RequestBody::DescribeProducers(mut r) => answer!(r, h::describe_producers::handle(service, r).await),
        RequestBody::ElectLeaders(mut r) => answer!(r, h::elect_leaders::handle(service, version, r).await),
        RequestBody::DescribeQuorum(mut r) => answer!(r, h::describe_quorum::handle(service, version, r).await),
        RequestBody::AlterPartitionReassignments(mut r) => {
            answer!(r, h::alter_partition_reassignments::handle(service, version, r).await)
        }
        RequestBody::ListPartitionReassignments(mut r) => {
            answer!(r, h::list_partition_reassignments::handle(service, &r))
        }
        RequestBody::UpdateFeatures(mut r) => answer!(r, h::update_features::handle(service, version, r).await),
        RequestBody::UnregisterBroker(mut r) => answer!(r, h::unregister_broker::handle(service, r).await),
        RequestBody::AddRaftVoter(mut r) => answer!(r, h::add_raft_voter::handle(service, r).await),
        RequestBody::RemoveRaftVoter(mut r) => answer!(r, h::remove_raft_voter::handle(service, r).await),
        RequestBody::ListConfigResources(mut r) => answer!(r, h::list_config_resources::handle(service, version, &r)),
        RequestBody::DescribeTopicPartitions(mut r) => answer!(r, h::describe_topic_partitions::handle(service, &r)),
    }
}
