//! Fetch, versions 4 to 18: size limits (KIP-74), sessions (KIP-227), leader epochs (KIP-320),
//! topic ids (KIP-516), diverging epochs (KIP-595), `read_committed` (KIP-98).
//!
//! The partitions are read once. If that yields less than `min_bytes`, the shards wait for more,
//! and the partitions are read again.

use std::{
    collections::{HashMap, HashSet},
    rc::Rc,
    time::Duration,
};

use bytestring::ByteString;
use millrace_engine::{LeaderEpoch, Offset, sync::Permit};
use millrace_net::kafka::{
    apis::Api,
    envelope,
    errors::ResponseError,
    messages::{FetchRequest, FetchResponse, fetch::FetchableTopicResponse},
};
use uuid::Uuid;

use crate::{
    error::BrokerError,
    kafka::{
        access,
        common::topics::view_for,
        errors::Failure,
        fetch::{
            reads::{Asked, Outcomes, Reads},
            response,
        },
        limits::request_memory::RequestPermit,
        service::{
            Owner, Peer, Reply, Service, idle,
            sessions::{Partitions, SessionError, SessionPartition, Told, Wanted},
        },
    },
    node::services::NodePlatform,
    replication::partition_operations::Isolation,
};

/// Handles a request and returns the encoded response, which refers to large record batches instead
/// of copying them.
pub async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    correlation_id: i32,
    peer: &Peer,
    held: RequestPermit,
    mut request: FetchRequest,
) -> Reply {
    let (_, correct) = access::guard(service, peer, version, &mut request).await.parts();
    let owner = Owner::of(service, peer);
    let encode = |response: &FetchResponse, permit: Permit| {
        let pieces = envelope::encode_pieces::<FetchRequest>(response, version, correlation_id);
        Reply::encoded(service, Api::Fetch, pieces, |pieces| Reply::Pieces(pieces, permit))
    };
    let by_id = version >= 13;
    let settings = service.context.settings();
    let asked = Asked {
        by_id,
        followers: version >= 11,
        rack: Asked::rack(service, &request.rack_id),
    };
    let isolation = Isolation::of_level(request.isolation_level);
    let (session_id, epoch) = (request.session_id, request.session_epoch);
    let max_bytes = usize::try_from(request.max_bytes)
        .unwrap_or(0)
        .min(settings.fetch_max_bytes.as_usize())
        .min(peer.quotas.fetch_bytes_max());
    let min_bytes = u64::try_from(request.min_bytes).unwrap_or(0).min(max_bytes as u64);
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(idle::wait_max(service));
    // Brings the metadata up to date for the topics of the request.
    view_for(service, request.topics.iter().map(|t| (t.topic.as_str(), t.topic_id))).await;
    let changed = wanted(&request);
    let incremental = epoch > 0;
    let deferred_ms = peer.quotas.defer_fetch(service);
    let (session_id, partitions) = if incremental {
        let forgotten = request
            .forgotten_topics_data
            .iter()
            .flat_map(|t| {
                let topic: Rc<str> = Rc::from(&*t.topic);
                t.partitions.iter().map(move |p| SessionPartition {
                    topic: Rc::clone(&topic),
                    topic_id: t.topic_id,
                    partition: *p,
                })
            })
            .collect();
        let updated = match &correct {
            None => (service.sessions.borrow_mut()).update(
                session_id,
                &owner,
                epoch,
                changed,
                &forgotten,
                service.context.now(),
            ),
            // The session would lack what was taken out, and the client does not name it again: it
            // has to begin anew.
            Some(_) => Err(SessionError::InvalidEpoch),
        };
        match updated {
            Ok(all) => (session_id, all),
            Err(error) => {
                let code = match error {
                    SessionError::NotFound => ResponseError::FetchSessionIdNotFound,
                    SessionError::InvalidEpoch => ResponseError::InvalidFetchSessionEpoch,
                };
                return encode(
                    &FetchResponse {
                        error_code: code.code(),
                        ..Default::default()
                    },
                    service.answers.nothing(),
                );
            }
        }
    } else {
        let mut sessions = service.sessions.borrow_mut();
        sessions.remove(session_id);
        let mut partitions = Partitions::new(changed);
        let begins = epoch == 0 && !partitions.is_empty() && correct.is_none() && deferred_ms.is_none();
        let id = match begins {
            true => sessions.create(owner.clone(), Rc::clone(&partitions), service.context.now()),
            false => 0,
        };
        if id == 0 && !partitions.is_empty() {
            // A session moves partitions that returned records to the end. Without a session the
            // first partition is chosen at random, so that each has its turn. A fixed rotation
            // could cancel out with the client's own: librdkafka rotates its list by one with every
            // request.
            let first = fastrand::usize(..partitions.len());
            Rc::make_mut(&mut partitions).rotate_left(first);
        }
        (id, partitions)
    };

    drop((request, held));
    if let Some(throttle_time_ms) = deferred_ms {
        // As in Kafka, the response has no partitions. An existing session continues, and no new
        // one begins.
        let response = FetchResponse {
            throttle_time_ms,
            session_id,
            ..Default::default()
        };
        return encode(&response, service.answers.nothing());
    }
    let mut reads = Reads::new(service, Rc::clone(&partitions), asked).at(isolation);
    let (mut outcomes, mut permit) = reads.read_within(max_bytes).await;
    // Some clients go on asking for a topic that was deleted, or that they may not read: the others
    // are waited for, as by Kafka.
    let has_others = outcomes.iter().any(Result::is_ok);
    let is_missing = |e: &BrokerError| matches!(e, BrokerError::UnknownTopicId | BrokerError::UnknownPartition);
    let answer_now = permit.bytes() >= min_bytes
        || wait.is_zero()
        || !has_others
        || outcomes.iter().any(|outcome| match outcome {
            Ok(given) => given.diverging.is_some() || given.preferred.is_some(),
            Err(error) => !is_missing(error),
        });
    if !answer_now {
        drop((outcomes, permit));
        reads.wait_for_more(min_bytes, wait, &peer.hangup).await;
        if Owner::of(service, peer) != owner {
            // ACLs have changed. The client asks again, and is judged anew.
            let error = incremental.then(|| ResponseError::FetchSessionIdNotFound.code());
            let response = FetchResponse {
                error_code: error.unwrap_or(0),
                ..Default::default()
            };
            return encode(&response, service.answers.nothing());
        }
        (outcomes, permit) = reads.read_within(max_bytes).await;
    }
    drop(reads);
    let (mut response, told) = respond(session_id, incremental, by_id, &partitions, outcomes);
    if let Some(correct) = correct {
        correct(&mut response);
    }
    response.throttle_time_ms = peer.quotas.fetched(service, permit.bytes() as usize);
    if session_id != 0 {
        service.sessions.borrow_mut().told(session_id, partitions, &told);
    }
    encode(&response, permit)
}

fn wanted(request: &FetchRequest) -> Vec<(SessionPartition, Wanted)> {
    let mut seen: HashMap<(&str, Uuid), HashSet<i32>> = HashMap::new();
    let mut out = Vec::new();
    for topic in &request.topics {
        let name: Rc<str> = Rc::from(&*topic.topic);
        let seen = seen.entry((&topic.topic, topic.topic_id)).or_default();
        // A repeated partition is fetched once.
        for p in topic.partitions.iter().filter(|p| seen.insert(p.partition)) {
            let partition = SessionPartition {
                topic: Rc::clone(&name),
                topic_id: topic.topic_id,
                partition: p.partition,
            };
            let wanted = Wanted {
                offset: Offset(p.fetch_offset),
                max_bytes: p.partition_max_bytes,
                current_leader_epoch: LeaderEpoch(p.current_leader_epoch),
                last_fetched_epoch: LeaderEpoch(p.last_fetched_epoch),
                told_high_watermark: Offset(-1),
                told_log_start: Offset(-1),
            };
            out.push((partition, wanted));
        }
    }
    out
}

fn respond(
    session_id: i32,
    incremental: bool,
    by_id: bool,
    partitions: &[(SessionPartition, Wanted)],
    outcomes: Outcomes,
) -> (FetchResponse, Vec<Told>) {
    let mut topics: Vec<FetchableTopicResponse> = Vec::new();
    let mut places: HashMap<(&str, Uuid), usize> = HashMap::new();
    let mut all_told = Vec::with_capacity(partitions.len());
    for ((partition, wanted), outcome) in partitions.iter().zip(outcomes) {
        let data = match outcome {
            Ok(given) => {
                let gave = !given.bytes.is_empty();
                all_told.push(Told {
                    high_watermark: given.high_watermark,
                    log_start: given.log_start,
                    gave,
                });
                // Responses of a session leave out partitions without changes. The last stable
                // offset moves only together with one of the two offsets that are compared.
                if incremental
                    && !gave
                    && given.diverging.is_none()
                    && given.preferred.is_none()
                    && given.high_watermark == wanted.told_high_watermark
                    && given.log_start == wanted.told_log_start
                {
                    continue;
                }
                response::of_read(partition.partition, given)
            }
            Err(failure) => {
                all_told.push(Told {
                    high_watermark: Offset(-1),
                    log_start: Offset(-1),
                    gave: false,
                });
                response::of_error(partition.partition, Failure::from(failure).code())
            }
        };
        let place = *places
            .entry((&*partition.topic, partition.topic_id))
            .or_insert_with(|| {
                topics.push(if by_id {
                    FetchableTopicResponse {
                        topic_id: partition.topic_id,
                        ..Default::default()
                    }
                } else {
                    let name = ByteString::from(&*partition.topic);
                    FetchableTopicResponse {
                        topic: name,
                        ..Default::default()
                    }
                });
                topics.len() - 1
            });
        topics[place].partitions.push(data);
    }
    let response = FetchResponse {
        session_id,
        responses: topics,
        ..Default::default()
    };
    (response, all_told)
}
