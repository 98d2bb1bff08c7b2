//! ShareFetch, versions 1 and 2 (KIP-932): acknowledges records, then acquires more. Version 2 has
//! the exact record limit (KIP-1206) and renewals (KIP-1222).
//!
//! A request with acknowledgements does not wait for records, so that it confirms them at once.
//! `MinBytes` and `BatchSize` are ignored: the first record ends the wait, and neighbouring records
//! with the same delivery count are one range. The first batch may exceed `MaxBytes`, but as in
//! Kafka a request with a `MaxBytes` of 0 or less acquires nothing.

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use futures_lite::future;
use millrace_engine::{PartitionKey, sync::Permit};
use millrace_net::kafka::{
    apis::Api,
    envelope,
    messages::{
        ShareFetchRequest, ShareFetchResponse,
        share_fetch::{AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse},
    },
    wire::Continuations,
};

use crate::{
    kafka::{
        access::{
            self,
            share::{RefusedTopics, may_read_all},
        },
        common::topics::view_for,
        errors::Failure,
        limits::request_memory::RequestPermit,
        service::{
            Owner, Peer, Reply, Service,
            activity::Direction,
            idle,
            share_sessions::{CLOSING, CountsMax, OPENING, SessionChange, SessionKey, ShareSession, ShareSessionError},
        },
        share::{
            self,
            acknowledgements::Acknowledgements,
            deliveries::{self, RESPONSE_BYTES_MAX},
            leaders::Leaders,
            watch::ShareWatch,
        },
    },
    node::services::NodePlatform,
    share::partitions::{Delivery, Fetch, Retry},
};

/// Partitions that a session may have beyond the number in the cluster: deleted ones, and new ones
/// that this node does not know yet.
const UNKNOWN_PARTITIONS_MAX: usize = 10_000;
/// Longest wait before a session is refused. Java's consumer would retry at once.
const REFUSED_PAUSE: Duration = Duration::from_millis(500);

/// What a response says of one partition.
#[derive(Default)]
struct PartitionOutcome {
    acknowledge_failure: Option<Failure>,
    fetched: Option<Result<Delivery, Failure>>,
}

/// Handles a request and returns the encoded response, which refers to large record batches instead
/// of copying them. `watch` has what the connection's earlier fetches have found.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    (version, correlation_id): (i16, i32),
    peer: &Peer,
    held: RequestPermit,
    mut request: ShareFetchRequest,
    watch: &mut ShareWatch,
) -> Reply {
    let refusal = |failure: Failure| ShareFetchResponse {
        error_code: failure.code(),
        error_message: failure.text(),
        ..Default::default()
    };
    let served = match access::guard(service, peer, version, &mut request).await.parts() {
        (Some(denied), _) => Err(denied),
        (None, _) => serve(service, peer, held, request, watch).await.map_err(refusal),
    };
    let (response, permit) = served.unwrap_or_else(|refused| (refused, service.answers.nothing()));
    let pieces =
        envelope::encode_pieces::<ShareFetchRequest>(&response, Continuations::default(), version, correlation_id);
    Reply::encoded(service, Some(&peer.meter), Api::ShareFetch, pieces, |pieces| {
        Reply::Pieces(pieces, permit)
    })
}

async fn serve(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    held: RequestPermit,
    request: ShareFetchRequest,
    watch: &mut ShareWatch,
) -> Result<(ShareFetchResponse, Permit), Failure> {
    view_for(service, request.topics.iter().map(|t| ("", t.topic_id))).await;
    let id = share::identify(service, peer, request.group_id.as_ref(), request.member_id.as_ref())?;
    let (named, acknowledgements) = parse(&request)?;
    let epoch = request.share_session_epoch;
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(idle::wait_max(service));
    let session = match enter(service, peer, &id, &request, &named) {
        Err(failure) if epoch == OPENING => {
            drop((request, held));
            future::or(service.context.sleep(wait.min(REFUSED_PAUSE)), peer.hangup.wait()).await;
            return Err(failure);
        }
        entered => entered?,
    };
    let (owner, deferred_ms) = (Owner::of(service, peer), peer.quotas.defer_fetch(service));
    let refused = RefusedTopics::among(service, peer, session.partitions.iter().chain(&named));
    let mut fetch = Fetch {
        group: Arc::clone(&id.group),
        holder: session.holder,
        partitions: Vec::new(),
        max_records: usize::try_from(request.max_records).unwrap_or(0),
        is_record_limit: request.share_acquire_mode == 1,
        max_bytes: (usize::try_from(request.max_bytes).unwrap_or(0))
            .min(service.context.settings().fetch_max_bytes.as_usize())
            .min(peer.quotas.fetch_bytes_max())
            .min(RESPONSE_BYTES_MAX),
        at_least_one: true,
        wait: if acknowledgements.is_empty() {
            wait
        } else {
            Duration::ZERO
        },
    };
    let has_no_room = request.max_bytes <= 0;
    drop(request);

    let mut outcomes: BTreeMap<_, _> = named
        .into_iter()
        .map(|key| (key, PartitionOutcome::default()))
        .collect();
    let confirmations = acknowledgements.confirm(service, &id.group, session.holder, |key| refused.failure(key));
    for (key, confirmed) in confirmations.await {
        outcomes.entry(key).or_default().acknowledge_failure = confirmed.err();
    }
    drop(held);

    let mut permit = service.answers.nothing();
    if epoch == CLOSING {
        share::release(service, Arc::clone(&id.group), session.holder, Retry::AtOnce).await;
    } else if fetch.max_records > 0 && has_no_room {
        // Clients repeat an empty fetch at once.
        future::or(service.context.sleep(fetch.wait), peer.hangup.wait()).await;
    } else if fetch.max_records > 0 && deferred_ms.is_none() && !session.partitions.is_empty() {
        for key in &*session.partitions {
            match refused.failure(*key) {
                Some(failure) => outcomes.entry(*key).or_default().fetched = Some(Err(failure)),
                None => fetch.partitions.push(*key),
            }
        }
        let fetched;
        (fetched, permit) = deliveries::acquire(service, fetch, &peer.hangup, watch).await;
        // While the fetch waited, ACLs may have changed, or another connection may have closed the
        // session.
        let sessions = &service.clients.share_sessions;
        if Owner::of(service, peer) != owner && !may_read_all(service, peer, &id.group, fetched.keys()) {
            // The client opens a new session, and then gets the authorization errors.
            _ = sessions.advance(&id, CLOSING, SessionChange::default());
        }
        if !sessions.is_open(&id, session.holder) {
            share::release(service, Arc::clone(&id.group), session.holder, Retry::AtOnce).await;
            return Err(ShareSessionError::NotFound.into());
        }
        for (key, delivery) in fetched {
            let bytes = delivery.as_ref().map_or(0, |delivery| delivery.records.len());
            peer.meter.count_bytes(Direction::Fetched, key, bytes);
            outcomes.entry(key).or_default().fetched = Some(delivery.map_err(Failure::from));
        }
    }
    let response = ShareFetchResponse {
        throttle_time_ms: deferred_ms.unwrap_or_else(|| peer.quotas.fetched(service, permit.bytes() as usize)),
        acquisition_lock_timeout_ms: share::lock_duration_ms(service, &id.group),
        ..respond(Leaders::new(service, peer), outcomes)
    };
    Ok((response, permit))
}

/// The partitions that a request names, and its acknowledgements.
fn parse(request: &ShareFetchRequest) -> Result<(Vec<PartitionKey>, Acknowledgements), Failure> {
    if !(0..=1).contains(&request.share_acquire_mode) {
        let mode = request.share_acquire_mode;
        return Err(share::invalid(format!("{mode} is no acquire mode: use 0 or 1")));
    }
    let limits = [
        request.max_bytes,
        request.min_bytes,
        request.max_records,
        request.max_wait_ms,
    ];
    if request.is_renew_ack && limits != [0; 4] {
        return Err(share::invalid(
            "with IsRenewAck, MaxBytes, MinBytes, MaxRecords and MaxWaitMs must be 0",
        ));
    }
    let mut named = Vec::new();
    let mut acknowledgements = Acknowledgements::in_epoch(request.share_session_epoch, request.is_renew_ack);
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = share::key(topic.topic_id, partition.partition_index);
            named.push(key);
            for batch in &partition.acknowledgement_batches {
                acknowledgements.add(key, batch.first_offset, batch.last_offset, &batch.acknowledge_types);
            }
        }
    }
    if request.share_session_epoch == OPENING && !acknowledgements.is_empty() {
        return Err(share::invalid(
            "a request that opens a share session cannot acknowledge records",
        ));
    }
    Ok((named, acknowledgements))
}

/// Opens, advances or closes the request's session.
fn enter(
    service: &Service<impl NodePlatform>,
    peer: &Peer,
    id: &SessionKey,
    request: &ShareFetchRequest,
    named: &[PartitionKey],
) -> Result<ShareSession, Failure> {
    let (context, sessions) = (&service.context, &service.clients.share_sessions);
    let forgotten: Vec<_> = (request.forgotten_topics_data.iter())
        .flat_map(|topic| topic.partitions.iter().map(|index| share::key(topic.topic_id, *index)))
        .collect();
    let change = SessionChange {
        named,
        forgotten: &forgotten,
        partitions_max: context.view().image.partition_count() + UNKNOWN_PARTITIONS_MAX,
    };
    if request.share_session_epoch != OPENING {
        return Ok(sessions.advance(id, request.share_session_epoch, change)?);
    }
    let max = CountsMax {
        all: context.settings().group_share_max_share_sessions,
        // Members that have died may keep their connections for a while.
        of_group: 2 * context.group_settings(&id.group).share.max_size,
    };
    Ok(sessions.open(id, &peer.hangup, change, max)?)
}

fn respond(
    mut leaders: Leaders<'_, impl NodePlatform>,
    outcomes: BTreeMap<PartitionKey, PartitionOutcome>,
) -> ShareFetchResponse {
    let mut topics: Vec<ShareFetchableTopicResponse> = Vec::new();
    for (key, outcome) in outcomes {
        let (delivery, failure) = match outcome.fetched.transpose() {
            Ok(delivery) => (delivery, None),
            Err(failure) => (None, Some(failure)),
        };
        let (leader_id, leader_epoch) = leaders.name(key, failure.iter().chain(&outcome.acknowledge_failure));
        let acquired = delivery.iter().flat_map(|d| &d.acquired).map(|run| AcquiredRecords {
            first_offset: run.offsets.start.0,
            last_offset: run.offsets.end.0 - 1,
            delivery_count: run.delivery_count,
        });
        let data = PartitionData {
            partition_index: share::index(key),
            error_code: failure.as_ref().map_or(0, Failure::code),
            error_message: failure.as_ref().and_then(Failure::text),
            acknowledge_error_code: outcome.acknowledge_failure.as_ref().map_or(0, Failure::code),
            acknowledge_error_message: outcome.acknowledge_failure.as_ref().and_then(Failure::text),
            current_leader: LeaderIdAndEpoch {
                leader_id,
                leader_epoch,
            },
            acquired_records: acquired.collect(),
            records: delivery.map(|delivery| delivery.records).unwrap_or_default(),
        };
        match topics.last_mut() {
            Some(last) if last.topic_id == key.topic => last.partitions.push(data),
            _ => topics.push(ShareFetchableTopicResponse {
                topic_id: key.topic,
                partitions: vec![data],
            }),
        }
    }
    let endpoints = leaders.named.into_iter().map(|(node_id, address)| NodeEndpoint {
        node_id,
        host: address.host,
        port: address.port,
        rack: address.rack,
    });
    ShareFetchResponse {
        responses: topics,
        node_endpoints: endpoints.collect(),
        ..Default::default()
    }
}
