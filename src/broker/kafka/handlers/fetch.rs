//! Fetch, versions 4 to 18: size limits (KIP-74), sessions (KIP-227), leader epochs (KIP-320),
//! topic ids (KIP-516), diverging epochs (KIP-595), `read_committed` (KIP-98).
//!
//! The partitions that may have news are read. If that yields less than `min_bytes`, the fetch
//! waits and reads again.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    rc::Rc,
    time::Duration,
};

use bytestring::ByteString;
use millrace_engine::{LeaderEpoch, Offset, host::Host, sync::Permit};
use millrace_net::kafka::{
    apis::Api,
    envelope,
    errors::ResponseError,
    messages::{
        FetchRequest, FetchResponse,
        fetch::{FetchPartition, FetchTopic, FetchableTopicResponse},
    },
    wire::Continuations,
};
use uuid::Uuid;

use crate::{
    error::BrokerError,
    kafka::{
        access,
        common::topics::view_for,
        errors::Failure,
        fetch::{
            reads::Asked,
            response,
            table::Outcome,
            watch::{FetchWatch, Fetching, Outcomes},
        },
        limits::request_memory::RequestPermit,
        service::{
            Owner, Peer, Reply, Service, idle,
            sessions::{SessionError, SessionPartition, Wanted},
        },
    },
    node::services::NodePlatform,
    replication::partition_operations::{Isolation, More},
};

/// Handles a request and returns the encoded response, which refers to large record batches instead
/// of copying them. It knows nothing of the connection's earlier fetches, so the response to an
/// incremental fetch has all partitions of its session.
pub async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    correlation_id: i32,
    peer: &Peer,
    held: RequestPermit,
    request: FetchRequest,
) -> Reply {
    handle_next(
        service,
        (version, correlation_id),
        peer,
        held,
        request,
        &mut FetchWatch::default(),
    )
    .await
}

/// As [`handle`], with what the connection's earlier fetches have found.
pub(crate) async fn handle_next(
    service: &Rc<Service<impl NodePlatform>>,
    (version, correlation_id): (i16, i32),
    peer: &Peer,
    held: RequestPermit,
    mut request: FetchRequest,
    watch: &mut FetchWatch,
) -> Reply {
    let (_, correct) = access::guard(service, peer, version, &mut request).await.parts();
    let mut owner = Owner::of(service, peer);
    let outdated = service.sessions.borrow().outdated(request.session_id, &owner);
    if let Some(partitions) = outdated.filter(|_| request.session_epoch > 0) {
        // The client keeps its session if it may still read all partitions.
        let mut whole = request_for(&partitions);
        let (_, denied) = access::guard(service, peer, version, &mut whole).await.parts();
        if denied.is_none() {
            (service.sessions.borrow_mut()).renew(request.session_id, &partitions, owner.clone());
        }
    }
    let encode_with = |response: &FetchResponse, continuations: Continuations, permit: Permit| {
        let pieces = envelope::encode_continued::<FetchRequest>(response, continuations, version, correlation_id);
        Reply::encoded(service, Api::Fetch, pieces, |pieces| Reply::Pieces(pieces, permit))
    };
    let encode = |response: &FetchResponse, permit| encode_with(response, Continuations::default(), permit);
    let by_id = version >= 13;
    let asked = Asked {
        by_id,
        followers: version >= 11,
        rack: Asked::rack(service, &request.rack_id),
    };
    let isolation = Isolation::of_level(request.isolation_level);
    let (session_id, epoch) = (request.session_id, request.session_epoch);
    let max_bytes = usize::try_from(request.max_bytes)
        .unwrap_or(0)
        .min(peer.quotas.fetch_bytes_max());
    let min_bytes = u64::try_from(request.min_bytes).unwrap_or(0);
    watch.appetite.note_fetch(service.context.host.turn_time());
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(idle::wait_max(service));
    // Brings the metadata up to date for the topics of the request.
    view_for(service, request.topics.iter().map(|t| (t.topic.as_str(), t.topic_id))).await;
    let incremental = epoch > 0;
    let deferred_ms = peer.quotas.defer_fetch(service);
    let mut session_id = if incremental {
        // A repeated partition is fetched once.
        let mut seen = HashSet::new();
        let changed: Vec<_> = named(&request).filter(|(p, _)| seen.insert(p.clone())).collect();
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
                changed.clone(),
                &forgotten,
                service.context.now(),
            ),
            // The session would lack what was taken out, and the client does not name it again: it
            // has to begin anew.
            Some(_) => Err(SessionError::InvalidEpoch),
        };
        match updated {
            Ok(all) => watch.change((session_id, epoch), (changed, &forgotten), &all),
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
        session_id
    } else {
        let mut sessions = service.sessions.borrow_mut();
        sessions.remove(session_id);
        watch.replace(named(&request));
        let begins = epoch == 0 && watch.partition_count() > 0 && correct.is_none() && deferred_ms.is_none();
        let id = match begins {
            true => sessions.create(owner.clone(), watch.partitions(), service.context.now()),
            false => 0,
        };
        watch.begin(id);
        id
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
    let deadline = service.context.now() + wait;
    let mut fetching = Fetching {
        service,
        watch,
        asked,
        isolation,
    };
    let max_bytes = max_bytes.min(fetching.bytes_max());
    let min_bytes = min_bytes.min(max_bytes as u64);
    let mut corrections = Vec::from_iter(correct);
    let mut is_over = wait.is_zero();
    let (outcomes, permit) = loop {
        let (outcomes, permit) = fetching.read(max_bytes).await;
        if is_over
            || is_enough(&outcomes, permit.bytes(), min_bytes)
            || is_urgent(&outcomes, fetching.watch.partition_count())
        {
            break (outcomes, permit);
        }
        drop((outcomes, permit));
        let time = deadline.saturating_duration_since(service.context.now());
        is_over = time.is_zero() || fetching.wait(min_bytes, time, &peer.hangup).await;
        if Owner::of(service, peer) == owner {
            continue;
        }
        // ACLs have changed, so the fetch is authorized again.
        let mut request = request_for(&fetching.watch.all_partitions());
        let (_, correct) = access::guard(service, peer, version, &mut request).await.parts();
        owner = Owner::of(service, peer);
        let Some(correct) = correct else {
            continue;
        };
        if incremental {
            // The client begins another session, and then gets the errors.
            let response = FetchResponse {
                error_code: ResponseError::FetchSessionIdNotFound.code(),
                ..Default::default()
            };
            return encode(&response, service.answers.nothing());
        }
        service.sessions.borrow_mut().remove(std::mem::take(&mut session_id));
        fetching.watch.replace(named(&request));
        fetching.watch.begin(0);
        corrections.push(correct);
        is_over = true;
    };
    watch
        .appetite
        .note_response(permit.bytes(), service.context.host.turn_time());
    let (responses, continuations) = topics_of(watch, by_id, outcomes);
    let mut response = FetchResponse {
        session_id,
        responses,
        ..Default::default()
    };
    for correct in corrections {
        correct(&mut response);
    }
    response.throttle_time_ms = peer.quotas.fetched(service, permit.bytes() as usize);
    encode_with(&response, continuations, permit)
}

/// Whether a response of `bytes` need not wait for more. A full one may have less than `min_bytes`, because it has
/// whole batches. Its wait would end at once, and its records would be read a second time.
fn is_enough(outcomes: &Outcomes, bytes: u64, min_bytes: u64) -> bool {
    let has_more = |(_, outcome): &(usize, Outcome)| outcome.as_ref().is_ok_and(|given| given.more != More::None);
    bytes >= min_bytes || bytes >= min_bytes / 2 && outcomes.iter().any(has_more)
}

/// Whether the client must act on a response, so that it is sent without waiting.
fn is_urgent(outcomes: &Outcomes, partition_count: usize) -> bool {
    // Some clients go on asking for a topic that was deleted, or that they may not read: the others
    // are waited for, as by Kafka.
    let has_others = outcomes.iter().filter(|(_, outcome)| outcome.is_err()).count() < partition_count;
    let is_missing = |e: &BrokerError| matches!(e, BrokerError::UnknownTopicId | BrokerError::UnknownPartition);
    !has_others
        || outcomes.iter().any(|(_, outcome)| match outcome {
            Ok(given) => given.diverging.is_some() || given.preferred.is_some(),
            Err(error) => !is_missing(error),
        })
}

/// The partitions that a request names.
fn named(request: &FetchRequest) -> impl Iterator<Item = (SessionPartition, Wanted)> {
    request.topics.iter().flat_map(|topic| {
        let name: Rc<str> = Rc::from(&*topic.topic);
        topic.partitions.iter().map(move |p| {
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
            (partition, wanted)
        })
    })
}

/// A request that [names](named) these partitions, with each topic once.
fn request_for(partitions: &[(SessionPartition, Wanted)]) -> FetchRequest {
    let mut topics: BTreeMap<(&str, Uuid), Vec<FetchPartition>> = BTreeMap::new();
    for (partition, wanted) in partitions {
        topics
            .entry((&partition.topic, partition.topic_id))
            .or_default()
            .push(FetchPartition {
                partition: partition.partition,
                fetch_offset: wanted.offset.0,
                partition_max_bytes: wanted.max_bytes,
                current_leader_epoch: wanted.current_leader_epoch.0,
                last_fetched_epoch: wanted.last_fetched_epoch.0,
                ..Default::default()
            });
    }
    let topics = topics.into_iter().map(|((name, topic_id), partitions)| FetchTopic {
        topic: name.into(),
        topic_id,
        partitions,
    });
    FetchRequest {
        topics: topics.collect(),
        ..Default::default()
    }
}

/// The topics of a response, each once.
fn topics_of(watch: &mut FetchWatch, by_id: bool, outcomes: Outcomes) -> (Vec<FetchableTopicResponse>, Continuations) {
    let mut topics: Vec<FetchableTopicResponse> = Vec::new();
    let mut places: HashMap<(Rc<str>, Uuid), usize> = HashMap::new();
    let (mut place, mut continuations) = (0, Continuations::default());
    watch.tell(outcomes, |partition, outcome| {
        let is_same = |last: &FetchableTopicResponse| match by_id {
            true => last.topic_id == partition.topic_id,
            false => *last.topic == *partition.topic,
        };
        if !topics.get(place).is_some_and(is_same) {
            let topic = (Rc::clone(&partition.topic), partition.topic_id);
            place = *places.entry(topic).or_insert_with(|| {
                let mut topic = FetchableTopicResponse::default();
                match by_id {
                    true => topic.topic_id = partition.topic_id,
                    false => topic.topic = ByteString::from(&*partition.topic),
                }
                topics.push(topic);
                topics.len() - 1
            });
        }
        topics[place].partitions.push(match outcome {
            Ok(given) => response::of_served(partition.partition, given, &mut continuations),
            Err(failure) => response::of_error(partition.partition, Failure::from(failure).code()),
        });
    });
    (topics, continuations)
}
