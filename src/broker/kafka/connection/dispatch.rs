//! Calls the handler of a request and encodes its response.

use std::{pin::Pin, rc::Rc};

use bytes::BytesMut;
use millrace_net::kafka::{
    apis::Api,
    envelope::{self, Decoded, EncodeError, Encoded},
    messages::{self, ApiRequest, ApiVersionsRequest, Body, ProduceRequest},
};

use super::watches::Watches;
use super::workarounds;
use crate::{
    commands,
    kafka::{
        access,
        common::topics,
        errors::Failure,
        handlers::{self as h, produce::Prepared},
        limits::request_memory::RequestPermit,
        service::{Peer, Reply, Service, local},
    },
    node::services::NodePlatform,
};

/// Response to an ApiVersions request of an unknown version: error 35 and the supported versions,
/// in version 0 (KIP-511).
#[must_use]
pub(crate) fn unsupported_api_versions(service: &Service<impl NodePlatform>, correlation_id: i32) -> Reply {
    let answer = h::api_versions::unsupported();
    let encoded = envelope::encode::<ApiVersionsRequest>(&answer, 0, correlation_id);
    Reply::encoded(service, Api::ApiVersions, encoded, Reply::Bytes)
}

/// Handles a Produce request whose batches were checked.
pub(crate) async fn produce(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    id: i32,
    prepared: Prepared,
    held: RequestPermit,
) -> Reply {
    produced(service, version, id, h::produce::append(service, prepared, held).await)
}

pub(super) fn produced(
    service: &Service<impl NodePlatform>,
    version: i16,
    id: i32,
    outcome: h::produce::Outcome,
) -> Reply {
    match outcome {
        h::produce::Outcome::Answer(response) => {
            let encoded = envelope::encode::<ProduceRequest>(&response, version, id);
            Reply::encoded(service, Api::Produce, encoded, Reply::Bytes)
        }
        h::produce::Outcome::Silent => Reply::Nothing,
        h::produce::Outcome::Close => Reply::Close,
    }
}

/// [`envelope::encode`] for one API.
type Encoder<Q> = fn(&<Q as ApiRequest>::Response, i16, i32) -> Result<Encoded<BytesMut>, EncodeError>;

/// Encodes the response to a request. That of another API does not compile.
fn encoder<Q: ApiRequest>(_: &Q) -> Encoder<Q> {
    envelope::encode::<Q>
}

/// Handles a request of any API; the future ends when it is done. Handlers that wait for something
/// drop the request and `held`, its memory, before.
///
/// The future is in a box, so that it is no part of an idle connection. Each handler has another, so that a waiting
/// fetch does not take the memory of the largest one (30 kB).
pub(super) fn start<'a>(
    service: &'a Rc<Service<impl NodePlatform>>,
    request: Decoded,
    held: RequestPermit,
    peer: &'a Peer,
    watches: &'a mut Watches,
    is_librdkafka: bool,
) -> Pin<Box<dyn Future<Output = Reply> + 'a>> {
    Box::pin(respond(service, request, held, peer, watches, is_librdkafka))
}

async fn respond(
    service: &Rc<Service<impl NodePlatform>>,
    request: Decoded,
    held: RequestPermit,
    peer: &Peer,
    watches: &mut Watches,
    is_librdkafka: bool,
) -> Reply {
    let (api, version, id) = (request.api, request.version, request.correlation_id);
    // A list from the metadata, unless this node cannot know it.
    macro_rules! recent {
        ($Response:ident $(with $text:ident)?, $response:expr) => {
            match topics::require_recent(service).await.map_err(Failure::from) {
                Ok(()) => $response,
                Err(failure) => messages::$Response {
                    error_code: failure.code(),
                    $($text: failure.text(),)?
                    ..Default::default()
                },
            }
        };
    }
    macro_rules! answer {
        ($request:ident, $response:expr) => {
            Box::pin(async {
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
                Reply::encoded(service, api, encode(&response, version, id), Reply::Bytes)
            })
            .await
        };
    }
    // The client id keeps the memory of the whole request.
    let joins = matches!(
        api,
        Api::JoinGroup | Api::ConsumerGroupHeartbeat | Api::ShareGroupHeartbeat | Api::StreamsGroupHeartbeat
    );
    let client_id = request.client_id.filter(|_| joins);
    match request.body {
        Body::Produce(r) => {
            let prepared = Box::pin(h::produce::prepare(service, version, peer, request.frame_len, r)).await;
            Box::pin(produce(service, version, id, prepared, held)).await
        }
        Body::Fetch(r) => {
            let fetching = Box::pin(h::fetch::handle(
                service,
                version,
                id,
                peer,
                held,
                r,
                &mut watches.fetch,
            ));
            let reply = fetching.await;
            watches.keep_within(service);
            reply
        }
        Body::ShareFetch(r) => {
            let fetching = Box::pin(h::share_fetch::handle(
                service,
                (version, id),
                peer,
                held,
                r,
                &mut watches.share,
            ));
            let reply = fetching.await;
            watches.keep_within(service);
            reply
        }
        Body::ShareAcknowledge(mut r) => answer!(r, h::share_acknowledge::handle(service, peer, r).await),
        Body::ListOffsets(mut r) => answer!(r, h::list_offsets::handle(service, version, r).await),
        Body::Metadata(mut r) => answer!(r, h::metadata::handle(service, version, peer, r).await),
        Body::OffsetCommit(mut r) => answer!(
            r,
            h::offset_commit::handle(service, version, peer.access.principal(), r).await
        ),
        Body::OffsetFetch(mut r) => answer!(r, h::offset_fetch::handle(service, version, r).await),
        Body::FindCoordinator(mut r) => answer!(r, h::find_coordinator::handle(service, version, peer, r).await),
        Body::JoinGroup(mut r) => {
            answer!(
                r,
                h::join_group::handle(service, version, client_id, peer, held, r).await
            )
        }
        Body::Heartbeat(mut r) => answer!(r, h::heartbeat::handle(service, r).await),
        Body::LeaveGroup(mut r) => answer!(r, h::leave_group::handle(service, version, r).await),
        Body::SyncGroup(mut r) => answer!(r, h::sync_group::handle(service, peer, held, r).await),
        Body::ConsumerGroupHeartbeat(mut r) => answer!(
            r,
            h::consumer_group_heartbeat::handle(service, version, client_id, peer, r).await
        ),
        Body::ConsumerGroupDescribe(mut r) => answer!(r, h::consumer_group_describe::handle(service, r).await),
        Body::ShareGroupHeartbeat(mut r) => {
            answer!(r, h::share_group_heartbeat::handle(service, client_id, peer, r).await)
        }
        Body::ShareGroupDescribe(mut r) => answer!(r, h::share_group_describe::handle(service, r).await),
        Body::StreamsGroupHeartbeat(mut r) => answer!(
            r,
            h::streams_group_heartbeat::handle(service, version, client_id, peer, r).await
        ),
        Body::StreamsGroupDescribe(mut r) => answer!(r, h::streams_group_describe::handle(service, r).await),
        Body::StreamsGroupTopologyDescriptionUpdate(mut r) => {
            answer!(r, h::streams_group_topology_description_update::handle())
        }
        Body::DescribeGroups(mut r) => answer!(r, h::describe_groups::handle(service, version, r).await),
        Body::ListGroups(mut r) => answer!(r, h::list_groups::handle(service, version, r, peer).await),
        Body::ApiVersions(mut r) => answer!(
            r,
            local::offer(service, peer, &r, h::api_versions::handle(service, version, &r))
        ),
        Body::CreateTopics(mut r) => answer!(r, h::create_topics::handle(service, version, peer, r).await),
        Body::DeleteTopics(mut r) => answer!(r, h::delete_topics::handle(service, version, peer, r).await),
        Body::DeleteRecords(mut r) => answer!(r, h::delete_records::handle(service, r).await),
        Body::InitProducerId(mut r) => answer!(
            r,
            h::init_producer_id::handle(service, version, peer.access.principal(), r).await
        ),
        Body::AddPartitionsToTxn(mut r) => {
            answer!(r, h::add_partitions_to_txn::handle(service, version, r).await)
        }
        Body::AddOffsetsToTxn(mut r) => answer!(r, h::add_offsets_to_txn::handle(service, version, r).await),
        Body::EndTxn(mut r) => answer!(r, {
            let is_abort = !r.committed;
            let mut response = h::end_txn::handle(service, version, r).await;
            if is_librdkafka && is_abort {
                workarounds::forgive_empty_abort(&mut response);
            }
            response
        }),
        Body::WriteTxnMarkers(mut r) => answer!(r, h::write_txn_markers::handle(service, r).await),
        Body::TxnOffsetCommit(mut r) => answer!(
            r,
            h::txn_offset_commit::handle(service, version, peer.access.principal(), r).await
        ),
        Body::DescribeTransactions(mut r) => answer!(r, h::describe_transactions::handle(service, r).await),
        Body::ListTransactions(mut r) => answer!(r, h::list_transactions::handle(service, peer, r).await),
        Body::OffsetForLeaderEpoch(mut r) => answer!(r, h::offset_for_leader_epoch::handle(service, r).await),
        Body::DescribeAcls(mut r) => answer!(
            r,
            recent!(DescribeAclsResponse with error_message, h::describe_acls::handle(service, &r))
        ),
        Body::CreateAcls(mut r) => answer!(r, h::create_acls::handle(service, r).await),
        Body::DeleteAcls(mut r) => answer!(r, h::delete_acls::handle(service, r).await),
        Body::DescribeUserScramCredentials(mut r) => answer!(
            r,
            recent!(DescribeUserScramCredentialsResponse with error_message, h::describe_user_scram_credentials::handle(service, r))
        ),
        Body::AlterUserScramCredentials(mut r) => {
            answer!(r, h::alter_user_scram_credentials::handle(service, r).await)
        }
        Body::CreateDelegationToken(mut r) => {
            answer!(r, h::create_delegation_token::handle(service, version, peer, r).await)
        }
        Body::RenewDelegationToken(mut r) => answer!(r, h::renew_delegation_token::handle(service, peer, r).await),
        Body::ExpireDelegationToken(mut r) => answer!(r, h::expire_delegation_token::handle(service, peer, r).await),
        Body::DescribeDelegationToken(mut r) => {
            answer!(r, h::describe_delegation_token::handle(service, version, peer, r).await)
        }
        Body::DescribeClientQuotas(mut r) => answer!(
            r,
            recent!(DescribeClientQuotasResponse with error_message, h::describe_client_quotas::handle(service, &r))
        ),
        Body::AlterClientQuotas(mut r) => answer!(r, h::alter_client_quotas::handle(service, r).await),
        Body::SaslHandshake(_) | Body::SaslAuthenticate(_) => {
            unreachable!("the connection's log-in handles these")
        }
        Body::Subscribe(_) | Body::GrantCredit(_) => unreachable!("the connection's pushes handle these"),
        Body::AdminCommand(r) => {
            let encode = encoder(&r);
            let response = commands::response(Box::pin(h::admin_command::handle(service, peer, r)).await);
            Reply::encoded(service, api, encode(&response, version, id), Reply::Bytes)
        }
        Body::DescribeConfigs(mut r) => answer!(r, h::describe_configs::handle(service, version, &r).await),
        Body::AlterConfigs(mut r) => answer!(r, h::alter_configs::handle(service, r).await),
        Body::IncrementalAlterConfigs(mut r) => {
            answer!(r, h::incremental_alter_configs::handle(service, r).await)
        }
        Body::AlterReplicaLogDirs(mut r) => answer!(r, h::alter_replica_log_dirs::handle(service, r).await),
        Body::DescribeLogDirs(mut r) => {
            answer!(r, h::describe_log_dirs::handle(service, version, peer, r).await)
        }
        Body::CreatePartitions(mut r) => {
            answer!(r, h::create_partitions::handle(service, version, peer, r).await)
        }
        Body::DeleteGroups(mut r) => answer!(r, h::delete_groups::handle(service, r).await),
        Body::OffsetDelete(mut r) => answer!(r, h::offset_delete::handle(service, r).await),
        Body::DescribeShareGroupOffsets(mut r) => {
            answer!(r, h::describe_share_group_offsets::handle(service, version, r).await)
        }
        Body::AlterShareGroupOffsets(mut r) => answer!(
            r,
            h::alter_share_group_offsets::handle(service, peer.access.principal(), r).await
        ),
        Body::DeleteShareGroupOffsets(mut r) => {
            answer!(r, h::delete_share_group_offsets::handle(service, r).await)
        }
        Body::DescribeCluster(mut r) => answer!(r, h::describe_cluster::handle(service, version, peer, &r)),
        Body::DescribeProducers(mut r) => answer!(r, h::describe_producers::handle(service, r).await),
        Body::ElectLeaders(mut r) => answer!(r, h::elect_leaders::handle(service, version, r).await),
        Body::DescribeQuorum(mut r) => answer!(r, h::describe_quorum::handle(service, version, r).await),
        Body::AlterPartitionReassignments(mut r) => {
            answer!(r, h::alter_partition_reassignments::handle(service, version, r).await)
        }
        Body::ListPartitionReassignments(mut r) => answer!(
            r,
            recent!(ListPartitionReassignmentsResponse with error_message, h::list_partition_reassignments::handle(service, &r))
        ),
        Body::UpdateFeatures(mut r) => answer!(r, h::update_features::handle(service, version, r).await),
        Body::UnregisterBroker(mut r) => answer!(r, h::unregister_broker::handle(service, r).await),
        Body::UnregisterController(mut r) => answer!(r, h::unregister_controller::handle(service, r).await),
        Body::AddRaftVoter(mut r) => answer!(r, h::add_raft_voter::handle(service, r).await),
        Body::RemoveRaftVoter(mut r) => answer!(r, h::remove_raft_voter::handle(service, r).await),
        Body::ListConfigResources(mut r) => answer!(
            r,
            recent!(
                ListConfigResourcesResponse,
                h::list_config_resources::handle(service, version, &r)
            )
        ),
        Body::DescribeTopicPartitions(mut r) => answer!(r, h::describe_topic_partitions::handle(service, &r)),
    }
}
