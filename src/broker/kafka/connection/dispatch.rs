//! Calls the handler of a request and encodes its response.

use std::{pin::Pin, rc::Rc};

use bytes::BytesMut;
use millrace_net::kafka::{
    apis::Api,
    envelope::{self, Decoded, EncodeError, Encoded},
    messages::{self, ApiRequest, ApiVersionsRequest, Body, EndTxnRequest, EndTxnResponse, ProduceRequest},
};

use super::watches::Watches;
use super::workarounds::ClientLibrary;
use crate::{
    commands,
    kafka::{
        access,
        common::topics,
        errors::Failure,
        handlers::{self as h, produce::Prepared},
        limits::request_memory::RequestPermit,
        service::{Peer, Reply, Service, local, meter::Meter},
    },
    node::services::NodePlatform,
};

/// Response to an ApiVersions request of an unknown version: error 35 and the supported versions,
/// in version 0 (KIP-511).
#[must_use]
pub(crate) fn unsupported_api_versions(service: &Service<impl NodePlatform>, correlation_id: i32) -> Reply {
    let answer = h::api_versions::unsupported();
    let encoded = envelope::encode::<ApiVersionsRequest>(&answer, 0, correlation_id);
    Reply::encoded(service, None, Api::ApiVersions, encoded, Reply::Bytes)
}

/// Handles a Produce request whose batches were checked.
pub(crate) async fn produce(
    service: &Rc<Service<impl NodePlatform>>,
    meter: &Meter,
    version: i16,
    id: i32,
    prepared: Prepared,
    held: RequestPermit,
) -> Reply {
    produced(
        service,
        meter,
        version,
        id,
        h::produce::append(service, prepared, held).await,
    )
}

pub(super) fn produced(
    service: &Service<impl NodePlatform>,
    meter: &Meter,
    version: i16,
    id: i32,
    outcome: h::produce::ProduceOutcome,
) -> Reply {
    match outcome {
        h::produce::ProduceOutcome::Answer(response) => {
            let encoded = envelope::encode::<ProduceRequest>(&response, version, id);
            Reply::encoded(service, Some(meter), Api::Produce, encoded, Reply::Bytes)
        }
        h::produce::ProduceOutcome::Silent => Reply::Nothing,
        h::produce::ProduceOutcome::Close => Reply::Close,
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
    library: ClientLibrary,
) -> Pin<Box<dyn Future<Output = Reply> + 'a>> {
    Box::pin(respond(service, request, held, peer, watches, library))
}

/// A list from the metadata, unless this node cannot know it.
macro_rules! recent {
    ($service:ident, $Response:ident $(with $text:ident)?, $response:expr) => {
        match topics::require_recent($service).await.map_err(Failure::from) {
            Ok(()) => $response,
            Err(failure) => messages::$Response {
                error_code: failure.code(),
                $($text: failure.text(),)?
                ..Default::default()
            },
        }
    };
}

/// A `match` on a request's body. The handler of a `guarded` API gets what [`access::guard`] allows of it, and its
/// response is encoded here. Those that are `checking` rights themselves also make their own replies.
macro_rules! dispatch {
    (
        $service:ident, $peer:ident, $request:ident, $body:ident;
        checking { $($pattern:pat => $reply:expr,)* }
        guarded { $($Api:ident => $response:expr,)* }
    ) => {{
        let (api, version, id) = ($request.api, $request.version, $request.correlation_id);
        match $request.body {
            $($pattern => $reply,)*
            $(Body::$Api(mut $body) => Box::pin(async {
                let encode = encoder(&$body);
                let (refused, correct) = access::guard($service, $peer, version, &mut $body).await.parts();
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
                Reply::encoded($service, Some(&$peer.meter), api, encode(&response, version, id), Reply::Bytes)
            })
            .await,)*
        }
    }};
}

async fn respond(
    service: &Rc<Service<impl NodePlatform>>,
    request: Decoded,
    held: RequestPermit,
    peer: &Peer,
    watches: &mut Watches,
    library: ClientLibrary,
) -> Reply {
    let (api, version, id) = (request.api, request.version, request.correlation_id);
    // The client id keeps the memory of the whole request.
    let joins = matches!(
        api,
        Api::JoinGroup | Api::ConsumerGroupHeartbeat | Api::ShareGroupHeartbeat | Api::StreamsGroupHeartbeat
    );
    let client_id = request.client_id.filter(|_| joins);
    dispatch! {
        service, peer, request, r;
        checking {
            Body::Produce(r) => {
                let prepared = Box::pin(h::produce::prepare(service, version, peer, request.frame_len, r)).await;
                Box::pin(produce(service, &peer.meter, version, id, prepared, held)).await
            },
            Body::Fetch(r) => {
                let reply = Box::pin(h::fetch::handle(service, version, id, peer, held, r, &mut watches.fetch)).await;
                watches.keep_within(service);
                reply
            },
            Body::ShareFetch(r) => {
                let watch = &mut watches.share;
                let reply = Box::pin(h::share_fetch::handle(service, (version, id), peer, held, r, watch)).await;
                watches.keep_within(service);
                reply
            },
            Body::AdminCommand(r) => {
                let encode = encoder(&r);
                let response = commands::response(Box::pin(h::admin_command::handle(service, peer, r)).await);
                Reply::encoded(service, Some(&peer.meter), api, encode(&response, version, id), Reply::Bytes)
            },
            Body::SaslHandshake(_) | Body::SaslAuthenticate(_) => unreachable!("the connection's log-in handles these"),
            Body::Subscribe(_) | Body::GrantCredit(_) => unreachable!("the connection's pushes handle these"),
        }
        guarded {
            ShareAcknowledge => h::share_acknowledge::handle(service, peer, r).await,
            ListOffsets => h::list_offsets::handle(service, version, r).await,
            Metadata => h::metadata::handle(service, version, peer, r).await,
            OffsetCommit => h::offset_commit::handle(service, version, peer.access.principal(), r).await,
            OffsetFetch => h::offset_fetch::handle(service, version, r).await,
            FindCoordinator => h::find_coordinator::handle(service, version, peer, r).await,
            JoinGroup => h::join_group::handle(service, version, client_id, peer, held, r).await,
            Heartbeat => h::heartbeat::handle(service, r).await,
            LeaveGroup => h::leave_group::handle(service, version, r).await,
            SyncGroup => h::sync_group::handle(service, peer, held, r).await,
            ConsumerGroupHeartbeat => h::consumer_group_heartbeat::handle(service, version, client_id, peer, r).await,
            ConsumerGroupDescribe => h::consumer_group_describe::handle(service, r).await,
            ShareGroupHeartbeat => h::share_group_heartbeat::handle(service, client_id, peer, r).await,
            ShareGroupDescribe => h::share_group_describe::handle(service, r).await,
            StreamsGroupHeartbeat => h::streams_group_heartbeat::handle(service, version, client_id, peer, r).await,
            StreamsGroupDescribe => h::streams_group_describe::handle(service, r).await,
            StreamsGroupTopologyDescriptionUpdate => h::streams_group_topology_description_update::handle(),
            DescribeGroups => h::describe_groups::handle(service, version, r).await,
            ListGroups => h::list_groups::handle(service, version, r, peer).await,
            ApiVersions => local::offer(service, peer, &r, h::api_versions::handle(service, version, &r)),
            CreateTopics => h::create_topics::handle(service, version, peer, r).await,
            DeleteTopics => h::delete_topics::handle(service, version, peer, r).await,
            DeleteRecords => h::delete_records::handle(service, r).await,
            InitProducerId => h::init_producer_id::handle(service, version, peer.access.principal(), r).await,
            AddPartitionsToTxn => h::add_partitions_to_txn::handle(service, version, r).await,
            AddOffsetsToTxn => h::add_offsets_to_txn::handle(service, version, r).await,
            EndTxn => end_transaction(service, version, r, library).await,
            WriteTxnMarkers => h::write_txn_markers::handle(service, r).await,
            TxnOffsetCommit => h::txn_offset_commit::handle(service, version, peer.access.principal(), r).await,
            DescribeTransactions => h::describe_transactions::handle(service, r).await,
            ListTransactions => h::list_transactions::handle(service, peer, r).await,
            OffsetForLeaderEpoch => h::offset_for_leader_epoch::handle(service, r).await,
            DescribeAcls => recent!(
                service, DescribeAclsResponse with error_message,
                h::describe_acls::handle(service, &r)
            ),
            CreateAcls => h::create_acls::handle(service, r).await,
            DeleteAcls => h::delete_acls::handle(service, r).await,
            DescribeUserScramCredentials => recent!(
                service, DescribeUserScramCredentialsResponse with error_message,
                h::describe_user_scram_credentials::handle(service, r)
            ),
            AlterUserScramCredentials => h::alter_user_scram_credentials::handle(service, r).await,
            CreateDelegationToken => h::create_delegation_token::handle(service, version, peer, r).await,
            RenewDelegationToken => h::renew_delegation_token::handle(service, peer, r).await,
            ExpireDelegationToken => h::expire_delegation_token::handle(service, peer, r).await,
            DescribeDelegationToken => h::describe_delegation_token::handle(service, version, peer, r).await,
            DescribeClientQuotas => recent!(
                service, DescribeClientQuotasResponse with error_message,
                h::describe_client_quotas::handle(service, &r)
            ),
            AlterClientQuotas => h::alter_client_quotas::handle(service, r).await,
            DescribeConfigs => h::describe_configs::handle(service, version, &r).await,
            AlterConfigs => h::alter_configs::handle(service, r).await,
            IncrementalAlterConfigs => h::incremental_alter_configs::handle(service, r).await,
            AlterReplicaLogDirs => h::alter_replica_log_dirs::handle(service, r).await,
            DescribeLogDirs => h::describe_log_dirs::handle(service, version, peer, r).await,
            CreatePartitions => h::create_partitions::handle(service, version, peer, r).await,
            DeleteGroups => h::delete_groups::handle(service, r).await,
            OffsetDelete => h::offset_delete::handle(service, r).await,
            DescribeShareGroupOffsets => h::describe_share_group_offsets::handle(service, version, r).await,
            AlterShareGroupOffsets => h::alter_share_group_offsets::handle(service, peer.access.principal(), r).await,
            DeleteShareGroupOffsets => h::delete_share_group_offsets::handle(service, r).await,
            DescribeCluster => h::describe_cluster::handle(service, version, peer, &r),
            DescribeProducers => h::describe_producers::handle(service, r).await,
            ElectLeaders => h::elect_leaders::handle(service, version, r).await,
            DescribeQuorum => h::describe_quorum::handle(service, version, r).await,
            AlterPartitionReassignments => h::alter_partition_reassignments::handle(service, version, r).await,
            ListPartitionReassignments => recent!(
                service, ListPartitionReassignmentsResponse with error_message,
                h::list_partition_reassignments::handle(service, &r)
            ),
            UpdateFeatures => h::update_features::handle(service, version, r).await,
            UnregisterBroker => h::unregister_broker::handle(service, r).await,
            UnregisterController => h::unregister_controller::handle(service, r).await,
            AddRaftVoter => h::add_raft_voter::handle(service, r).await,
            RemoveRaftVoter => h::remove_raft_voter::handle(service, r).await,
            ListConfigResources => recent!(
                service, ListConfigResourcesResponse,
                h::list_config_resources::handle(service, version, &r)
            ),
            DescribeTopicPartitions => h::describe_topic_partitions::handle(service, &r),
        }
    }
}

async fn end_transaction(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: EndTxnRequest,
    library: ClientLibrary,
) -> EndTxnResponse {
    let is_commit = request.committed;
    let mut response = h::end_txn::handle(service, version, request).await;
    library.forgive_end(is_commit, &mut response);
    response
}
