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
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, host::Host, sync::Permit};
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
        access::{self, Correction},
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
            Owner, Peer, Reply, Service,
            activity::Direction,
            idle,
            sessions::{SessionError, SessionPartition, Wanted},
        },
    },
    node::services::NodePlatform,
    partitions::{Isolation, More},
};

/// Handles a request and returns the encoded response, which refers to large record batches instead
/// of copying them. `watch` has what the connection's earlier fetches have found.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    correlation_id: i32,
    peer: &Peer,
    held: RequestPermit,
    mut request: FetchRequest,
    watch: &mut FetchWatch,
) -> Reply {
    let encode = |response: &FetchResponse, continuations: Continuations, permit: Permit| {
        let pieces = envelope::encode_pieces::<FetchRequest>(response, continuations, version, correlation_id);
        Reply::encoded(service, Some(&peer.meter), Api::Fetch, pieces, |pieces| {
            Reply::Pieces(pieces, permit)
        })
    };
    let without_records = |response| encode(&response, Continuations::default(), service.answers.nothing());

    let mut client = Fetcher::authorize(service, peer, version, &mut request).await;
    let asked = Asked {
        by_id: version >= 13,
        followers: version >= 11,
        rack: Asked::rack(service, &request.rack_id),
    };
    let by_id = asked.by_id;
    let isolation = Isolation::of_level(request.isolation_level);
    let wanted = Amount::of(service, peer, &request);
    watch.appetite.note_fetch(service.context.host.turn_time());
    // Brings the metadata up to date for the topics of the request.
    view_for(service, request.topics.iter().map(|t| (t.topic.as_str(), t.topic_id))).await;
    let deferred_ms = peer.quotas.defer_fetch(service);
    if !client.is_incremental {
        client.begin_session(&request, watch, deferred_ms.is_none());
    } else if let Err(error) = client.continue_session(&request, watch) {
        return without_records(refusal(error));
    }
    drop((request, held));
    if let Some(throttle_time_ms) = deferred_ms {
        // As in Kafka, the response has no partitions. An existing session continues, and no new
        // one begins.
        return without_records(FetchResponse {
            throttle_time_ms,
            session_id: client.session_id,
            ..Default::default()
        });
    }

    let fetching = Fetching {
        service,
        watch,
        asked,
        isolation,
    };
    let (outcomes, permit) = match client.read_enough(fetching, wanted).await {
        Ok(read) => read,
        Err(error) => return without_records(refusal(error)),
    };
    watch
        .appetite
        .note_response(permit.bytes(), service.context.host.turn_time());
    let (responses, continuations) = topics_of(service, peer, watch, by_id, outcomes);
    let mut response = FetchResponse {
        session_id: client.session_id,
        responses,
        ..Default::default()
    };
    for correct in client.corrections {
        correct(&mut response);
    }
    response.throttle_time_ms = peer.quotas.fetched(service, permit.bytes() as usize);
    encode(&response, continuations, permit)
}

fn refusal(error: SessionError) -> FetchResponse {
    let code = match error {
        SessionError::NotFound => ResponseError::FetchSessionIdNotFound,
        SessionError::InvalidEpoch => ResponseError::InvalidFetchSessionEpoch,
    };
    FetchResponse {
        error_code: code.code(),
        ..Default::default()
    }
}

/// How much a fetch wants, and how long it waits for that.
struct Amount {
    min_bytes: u64,
    max_bytes: usize,
    wait: Duration,
}

impl Amount {
    fn of(service: &Rc<Service<impl NodePlatform>>, peer: &Peer, request: &FetchRequest) -> Self {
        Self {
            min_bytes: u64::try_from(request.min_bytes).unwrap_or(0),
            max_bytes: (usize::try_from(request.max_bytes).unwrap_or(0)).min(peer.quotas.fetch_bytes_max()),
            wait: Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(idle::wait_max(service)),
        }
    }
}

/// The sender of one fetch: its rights and its session.
struct Fetcher<'a, P: NodePlatform> {
    service: &'a Rc<Service<P>>,
    peer: &'a Peer,
    version: i16,
    /// The user and the ACLs with which the fetch was last authorized.
    owner: Owner,
    /// They add the errors of the partitions that the client may not read.
    corrections: Vec<Correction<FetchResponse>>,
    session_id: i32,
    is_incremental: bool,
}

impl<'a, P: NodePlatform> Fetcher<'a, P> {
    /// Takes the partitions that the client may not read out of `request`.
    async fn authorize(service: &'a Rc<Service<P>>, peer: &'a Peer, version: i16, request: &mut FetchRequest) -> Self {
        let (_, correct) = access::guard(service, peer, version, request).await.parts();
        let owner = Owner::of(service, peer);
        let is_incremental = request.session_epoch > 0;
        let outdated = service.sessions.borrow().outdated(request.session_id, &owner);
        if let Some(partitions) = outdated.filter(|_| is_incremental) {
            // The client keeps its session if it may still read all partitions.
            let mut whole = request_for(&partitions);
            let (_, denied) = access::guard(service, peer, version, &mut whole).await.parts();
            if denied.is_none() {
                (service.sessions.borrow_mut()).renew(request.session_id, &partitions, owner.clone());
            }
        }
        Self {
            service,
            peer,
            version,
            owner,
            corrections: Vec::from_iter(correct),
            session_id: request.session_id,
            is_incremental,
        }
    }

    /// Ends the session that a full fetch names, and begins another if the client wants one and `may_begin`.
    fn begin_session(&mut self, request: &FetchRequest, watch: &mut FetchWatch, may_begin: bool) {
        let mut sessions = self.service.sessions.borrow_mut();
        sessions.remove(std::mem::take(&mut self.session_id));
        watch.replace(named(request));
        if may_begin && request.session_epoch == 0 && watch.partition_count() > 0 && self.corrections.is_empty() {
            self.session_id = sessions.create(self.owner.clone(), watch.partitions(), self.service.context.now());
        }
        watch.begin(self.session_id);
    }

    fn continue_session(&self, request: &FetchRequest, watch: &mut FetchWatch) -> Result<(), SessionError> {
        if !self.corrections.is_empty() {
            // The session would lack what was taken out, and the client does not name it again. So
            // the client has to begin a new session.
            return Err(SessionError::InvalidEpoch);
        }
        // A repeated partition is fetched once.
        let mut seen = HashSet::new();
        let changed: Vec<_> = named(request).filter(|(p, _)| seen.insert(p.clone())).collect();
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
        let all = (self.service.sessions.borrow_mut()).update(
            self.session_id,
            &self.owner,
            request.session_epoch,
            changed.clone(),
            &forgotten,
            self.service.context.now(),
        )?;
        watch.change((self.session_id, request.session_epoch), (changed, &forgotten), &all);
        Ok(())
    }

    /// Reads until there is enough to respond with, or the wait is over.
    async fn read_enough(
        &mut self,
        mut fetching: Fetching<'_, P>,
        wanted: Amount,
    ) -> Result<(Outcomes, Permit), SessionError> {
        let context = &self.service.context;
        let deadline = context.now() + wanted.wait;
        let max_bytes = wanted.max_bytes.min(fetching.bytes_max());
        let min_bytes = wanted.min_bytes.min(max_bytes as u64);
        let mut is_over = wanted.wait.is_zero();
        loop {
            // In a box, so that a waiting fetch does not keep the memory of a read.
            let (outcomes, permit) = Box::pin(fetching.read(max_bytes)).await;
            if is_over
                || is_enough(&outcomes, permit.bytes(), min_bytes)
                || is_urgent(&outcomes, fetching.watch.partition_count())
            {
                return Ok((outcomes, permit));
            }
            drop((outcomes, permit));
            let time = deadline.saturating_duration_since(context.now());
            is_over = time.is_zero() || fetching.wait(min_bytes, time, &self.peer.hangup).await;
            if Owner::of(self.service, self.peer) != self.owner {
                is_over |= self.authorize_again(fetching.watch).await?;
            }
        }
    }

    /// Authorizes a waiting fetch after the ACLs have changed. Returns whether it has lost partitions.
    async fn authorize_again(&mut self, watch: &mut FetchWatch) -> Result<bool, SessionError> {
        let mut request = request_for(&watch.all_partitions());
        let guarded = access::guard(self.service, self.peer, self.version, &mut request).await;
        self.owner = Owner::of(self.service, self.peer);
        let (_, Some(correct)) = guarded.parts() else {
            return Ok(false);
        };
        if self.is_incremental {
            // The client begins another session, and then gets the errors.
            return Err(SessionError::NotFound);
        }
        self.corrections.push(correct);
        self.begin_session(&request, watch, false);
        Ok(true)
    }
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

/// The topics of a response, each once. Their bytes are counted for the client.
fn topics_of(
    service: &Service<impl NodePlatform>,
    peer: &Peer,
    watch: &mut FetchWatch,
    by_id: bool,
    outcomes: Outcomes,
) -> (Vec<FetchableTopicResponse>, Continuations) {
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
            Ok(given) => {
                if !given.bytes.is_empty()
                    && let Some(key) = key_of(service, partition, by_id)
                {
                    peer.meter.count_bytes(Direction::Fetched, key, given.bytes.len());
                }
                response::of_served(partition.partition, given, &mut continuations)
            }
            Err(failure) => response::of_error(partition.partition, Failure::from(failure).code()),
        });
    });
    (topics, continuations)
}

fn key_of(service: &Service<impl NodePlatform>, named: &SessionPartition, by_id: bool) -> Option<PartitionKey> {
    let topic = match by_id {
        true => named.topic_id,
        false => service.context.image().topic(&named.topic)?.id,
    };
    let partition = named.partition.cast_unsigned();
    Some(PartitionKey { topic, partition })
}
