//! Produce, versions 3 to 13: idempotent producers (KIP-98), errors of single records (KIP-467),
//! topic ids (KIP-516). The coordinator verifies a transactional batch, and from version 12 on adds
//! its partition to the transaction (KIP-890).
//!
//! Batches are checked ([`check`]) on the shard that has the connection, and appended on the shards
//! that own the partitions, with one message for each shard.

pub(crate) mod burst;
mod schema_ids;

use std::{rc::Rc, sync::Arc, time::Duration};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_cluster::{controller::leadership, metadata::TopicImage};
use millrace_engine::{AppendError, BatchError, PartitionKey, host::Host, kafka_batch};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        ProduceRequest, ProduceResponse,
        produce::{
            BatchIndexAndErrorMessage, PartitionProduceData, PartitionProduceResponse, TopicProduceData,
            TopicProduceResponse,
        },
    },
};
use millrace_settings::{TimestampType, TopicSettings};

pub(crate) use self::burst::append;
use crate::{
    error::BrokerError,
    kafka::{
        access,
        common::{
            check::{self, Refused},
            repeats,
            topics::{find, view_for},
        },
        errors::{Failure, of_partition, of_produce},
        service::{Peer, Service, Unappended, activity::Direction, idle},
    },
    node::services::NodePlatform,
    partitions::{Acked, Append, Wait, append::AppendingClient},
    replication::kept_frames,
    router::Stopping,
    shard::{
        produce_gate::Passed,
        topics::is_written_by_brokers,
        view::{View, check_unguarded},
    },
};

/// Invalid records that are named for each batch, even after a response has named
/// [`check::NAMED_MAX`] in all. An error is many times the size of a small record.
const NAMED_MIN: usize = 100;
/// The latest version that KafkaJS sends. Nothing else tells it from other clients: it does not name itself.
const KAFKAJS_VERSION_MAX: i16 = 7;

/// Response to a request.
pub(crate) enum ProduceOutcome {
    /// A response.
    Answer(ProduceResponse),
    /// None, for `acks=0`.
    Silent,
    /// The connection is closed, which is the only way to report an error for `acks=0`. Kafka does
    /// the same.
    Close,
}

/// Properties of the request that concern all its batches.
struct Asked {
    now: i64,
    has_transactional_id: bool,
}

/// A request whose batches were checked.
pub(crate) struct Prepared {
    version: i16,
    acks: i16,
    wait: Wait,
    /// One for each partition of `responses` that has no error, in their order.
    appends: Vec<(usize, Append)>,
    responses: Vec<TopicProduceResponse>,
    /// Other nodes have replicas, and may be slow.
    is_replicated: bool,
    /// Pause that the client is told, ms.
    throttle_ms: i32,
    /// See [`note_librdkafka`](Self::note_librdkafka).
    forgives_reuse: bool,
    /// The first request of a burst gives its own to the burst.
    progress: Option<BurstProgress>,
    _passed: Passed,
}

/// Checks the batches of a request, which came in a frame of `frame_len` bytes. Requests of a
/// connection are to be prepared in order.
pub(crate) async fn prepare(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    peer: &Peer,
    frame_len: usize,
    mut request: ProduceRequest,
) -> Prepared {
    // Wait for this connection's held-back batches. More waiting requests would take the request
    // memory of other clients.
    peer.held_back.wait_none().await;
    let (_, correct) = access::guard(service, peer, version, &mut request).await.parts();
    if request.topic_data.len() > 1 || request.topic_data.iter().any(|t| t.partition_data.len() > 1) {
        let named = |t: &TopicProduceData, p: &PartitionProduceData| (t.name.clone(), t.topic_id, p.index);
        repeats::keep_last(&mut request.topic_data, |t| &mut t.partition_data, named);
    }
    let named = request.topic_data.iter().map(|t| (t.name.as_str(), t.topic_id));
    view_for(service, named).await;
    wait_for_moves(service, version, &request).await;
    let passed = service.context.produce_gates.of(request.acks).pass();
    let view = service.context.view();
    let now = service.context.wall_ms();
    let acks = request.acks;
    let asked = Asked {
        now,
        has_transactional_id: request.transactional_id.is_some(),
    };
    let refused = (!(-1..=1).contains(&acks)).then(|| Failure::from(ResponseError::InvalidRequiredAcks));
    let mut is_replicated = false;
    let mut appends = Vec::with_capacity(request.topic_data.iter().map(|t| t.partition_data.len()).sum());
    let mut responses = Vec::with_capacity(request.topic_data.len());
    let mut named_left = check::NAMED_MAX;
    for topic in request.topic_data {
        let found = find(&view, &topic.name, topic.topic_id, version >= 13);
        let found = found.map(|topic| (topic, service.context.topic_settings(topic)));
        let mut partitions = Vec::with_capacity(topic.partition_data.len());
        for data in topic.partition_data {
            let result = match (&refused, &found) {
                (Some(failure), _) | (None, Err(failure)) => Err(failure.clone().into()),
                (None, Ok((image, settings))) => {
                    prepare_one(service, &view, (image, data.index), data.records, settings, &asked).await
                }
            };
            let mut response = PartitionProduceResponse {
                index: data.index,
                base_offset: -1,
                log_append_time_ms: -1,
                log_start_offset: -1,
                ..Default::default()
            };
            match result {
                Ok((shard, append)) => {
                    if let Ok((image, settings)) = &found {
                        let partition = image.partitions.get(data.index as usize);
                        is_replicated |= partition.is_some_and(|p| p.replicas.len() > 1);
                        if settings.message_timestamp_type == TimestampType::LogAppendTime {
                            response.log_append_time_ms = now;
                        }
                    }
                    let bytes = append.batches.iter().map(|(_, batch)| batch.len()).sum();
                    peer.meter.count_bytes(Direction::Produced, append.key, bytes);
                    appends.push((shard, append));
                }
                Err(refused) => {
                    let named = refused
                        .records
                        .into_iter()
                        .take(named_left.max(NAMED_MIN))
                        .map(|(index, message)| BatchIndexAndErrorMessage {
                            batch_index: index,
                            batch_index_error_message: Some(ByteString::from(message)),
                        });
                    response.record_errors = named.collect();
                    named_left = named_left.saturating_sub(response.record_errors.len());
                    fail(&mut response, refused.failure);
                }
            }
            partitions.push(response);
        }
        responses.push(TopicProduceResponse {
            // Not the request's name: a part of its frame would keep all of it.
            name: match &found {
                _ if version >= 13 => ByteString::default(),
                Ok((image, _)) => service.context.topic_name(image),
                Err(_) => ByteString::from(&*topic.name),
            },
            topic_id: topic.topic_id,
            partition_responses: partitions,
        });
    }
    copy_out_of_request(&service.context.host, frame_len, &mut appends);
    if let Some(correct) = correct {
        let mut denied = ProduceResponse::default();
        correct(&mut denied);
        responses.extend(denied.responses.into_iter().map(|topic| TopicProduceResponse {
            name: ByteString::from(&*topic.name),
            ..topic
        }));
    }
    let wait = match acks {
        0 => Wait::No,
        1 => Wait::Durable,
        _ => {
            let wait = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
            Wait::InSync(wait.min(idle::wait_max(service)))
        }
    };
    let progress = BurstProgress {
        user: peer.access.principal(),
        // A copy: a part of the request's frame would keep all of it.
        transactional_id: request.transactional_id.as_deref().map(Box::from),
        held_back: Arc::clone(&peer.held_back),
        unappended: Unappended::default(),
        wait,
        may_be_kafkajs: version <= KAFKAJS_VERSION_MAX,
    };
    Prepared {
        progress: Some(progress),
        _passed: passed,
        version,
        acks,
        wait,
        appends,
        responses,
        is_replicated: is_replicated && matches!(wait, Wait::InSync(_)),
        forgives_reuse: false,
        throttle_ms: peer.quotas.produced(service, frame_len),
    }
}

/// Copies the large batches of a request, unless they go to one shard and [may stay](kept_frames) in the frame. Each
/// must also be a quarter of the frame, because its partition may keep it longer than the others keep theirs.
fn copy_out_of_request(host: &impl Host, frame_len: usize, appends: &mut [(usize, Append)]) {
    let can_stay = |payload: &Bytes| kept_frames::is_kept(payload) && payload.len() >= frame_len / 4;
    let staying = appends.iter().flat_map(|(shard, append)| {
        let payloads = append.batches.iter().map(|(_, payload)| payload);
        (payloads.filter(|payload| can_stay(payload))).map(move |payload| (*shard, payload.len()))
    });
    let mut first_shard = None;
    let of_first_shard = staying.filter(|(shard, _)| *first_shard.get_or_insert(*shard) == *shard);
    let is_frame_kept = kept_frames::may_stay(of_first_shard.map(|(_, len)| len).sum(), frame_len);
    for (_, payload) in appends.iter_mut().flat_map(|(_, append)| &mut append.batches) {
        if kept_frames::is_kept(payload) && !(is_frame_kept && can_stay(payload)) {
            *payload = host.copy_payload(payload);
        }
    }
}

/// Waits while a partition of the request moves to another core.
pub(crate) async fn wait_for_moves(service: &Service<impl NodePlatform>, version: i16, request: &ProduceRequest) {
    let context = &service.context;
    let gate = context.produce_gates.of(request.acks);
    while gate
        .closed_for(&context.host)
        .is_some_and(|key| names(request, version, &context.view(), key))
    {
        gate.wait_open(&context.host).await;
    }
}

/// Whether a request has a batch for a partition.
fn names(request: &ProduceRequest, version: i16, view: &View, key: PartitionKey) -> bool {
    request.topic_data.iter().any(|topic| {
        view.find(&topic.name, topic.topic_id, version >= 13)
            .is_ok_and(|found| found.id == key.topic)
            && topic
                .partition_data
                .iter()
                .any(|data| u32::try_from(data.index) == Ok(key.partition))
    })
}

/// What the shards that append the batches of a burst share with its connection.
struct BurstProgress {
    user: Arc<str>,
    transactional_id: Option<Box<str>>,
    /// The held-back batches of the whole connection.
    held_back: Arc<Unappended>,
    unappended: Unappended,
    wait: Wait,
    may_be_kafkajs: bool,
}

impl AppendingClient for BurstProgress {
    fn user(&self) -> Option<&str> {
        Some(&self.user)
    }

    /// A client that has timed out sends its batches again, so they must not be appended later.
    fn patience(&self) -> Option<Duration> {
        match self.wait {
            Wait::InSync(timeout) => Some(timeout),
            Wait::No | Wait::Durable => None,
        }
    }

    fn has_acks_one(&self) -> bool {
        self.wait == Wait::Durable
    }

    fn may_reuse_sequences(&self) -> bool {
        self.may_be_kafkajs
    }

    fn hold_back(&self) -> impl Sized {
        struct Held<'a>(&'a Unappended);
        impl Drop for Held<'_> {
            fn drop(&mut self) {
                self.0.note_appended(1);
            }
        }
        self.held_back.add(1);
        Held(&self.held_back)
    }
}

/// The result of one partition's append.
type Appended = Result<Result<Acked, BrokerError>, Stopping>;

impl Prepared {
    pub(crate) fn version(&self) -> i16 {
        self.version
    }

    pub(crate) fn topics(&self) -> &[TopicProduceResponse] {
        &self.responses
    }

    /// Notes that the client is librdkafka. A transactional batch whose sequence number goes back then gets
    /// UNKNOWN_PRODUCER_ID, at which it aborts and asks for a new epoch. OUT_OF_ORDER_SEQUENCE_NUMBER would end it.
    pub(crate) fn note_librdkafka(&mut self) {
        if let Some(progress) = &mut self.progress {
            progress.may_be_kafkajs = false;
            self.forgives_reuse = progress.transactional_id.is_some();
        }
    }

    /// Takes the results of its appends from those of its burst.
    pub(crate) fn finish(mut self, results: &mut impl Iterator<Item = Appended>) -> ProduceOutcome {
        let mut failed = false;
        for response in self
            .responses
            .iter_mut()
            .flat_map(|topic| &mut topic.partition_responses)
        {
            if response.error_code == 0 {
                let result = results.next().expect("each append has a result");
                let failure_of = |error| match self.forgives_reuse && is_reuse(&error) {
                    true => Failure::new(ResponseError::UnknownProducerId, error.to_string()),
                    false => of_produce(error, self.version),
                };
                match of_partition(result.map(|result| result.map_err(failure_of))) {
                    Ok(acked) => {
                        response.base_offset = acked.base_offset.0;
                        response.log_start_offset = acked.log_start.0;
                        if acked.duplicate {
                            // The records have the time of their first attempt, which is not at hand.
                            response.log_append_time_ms = -1;
                        }
                    }
                    Err(failure) => fail(response, failure),
                }
            }
            failed |= response.error_code != 0;
        }
        match (self.acks, failed) {
            (0, false) => ProduceOutcome::Silent,
            (0, true) => ProduceOutcome::Close,
            _ => ProduceOutcome::Answer(ProduceResponse {
                responses: self.responses,
                throttle_time_ms: self.throttle_ms,
                ..Default::default()
            }),
        }
    }
}

/// Whether a batch was refused because its sequence number goes back.
fn is_reuse(error: &BrokerError) -> bool {
    match error {
        BrokerError::Append(AppendError::OutOfOrderSequence { expected, got, .. }) => got < expected,
        other => matches!(other, BrokerError::SequenceReused { .. }),
    }
}

fn fail(response: &mut PartitionProduceResponse, failure: Failure) {
    response.error_code = failure.code();
    response.error_message = Some(ByteString::from(failure.message));
    response.log_append_time_ms = -1;
}

async fn prepare_one(
    service: &Rc<Service<impl NodePlatform>>,
    view: &View,
    (topic, partition): (&TopicImage, i32),
    records: Option<Bytes>,
    settings: &TopicSettings,
    asked: &Asked,
) -> Result<(usize, Append), Refused> {
    let resolved = view.resolve_leader(topic, partition)?;
    if is_written_by_brokers(&topic.name) {
        return Err(Refused::from(Failure::new(
            ResponseError::InvalidTopicException,
            "only brokers write to this topic",
        )));
    }
    check_unguarded(&view.image, topic).map_err(Failure::from)?;
    let records = records.filter(|r| !r.is_empty()).ok_or(BatchError::Invalid {
        reason: "a produce request must hold a record batch for each partition",
    })?;
    let mut batches = kafka_batch::split(records)?;
    let (Some((info, batch)), None) = (batches.pop(), batches.pop()) else {
        return Err(Refused::from(BatchError::Invalid {
            reason: "a produce request must hold exactly one record batch for each partition",
        }));
    };
    if info.is_transactional() && !asked.has_transactional_id {
        return Err(Refused::from(Failure::new(
            ResponseError::TransactionalIdAuthorizationFailed,
            "a request with a transactional batch must name its transactional id",
        )));
    }
    // The deletion waits for the transaction, so its producer must abort rather than retry.
    if info.is_transactional() && view.image.closed_topics().contains(&topic.id) {
        return Err(Refused::from(Failure::new(
            ResponseError::PolicyViolation,
            "the topic is being deleted",
        )));
    }
    let image = &topic.partitions[resolved.key.partition as usize];
    let (info, batch) = if settings.validates_keys || settings.validates_values {
        // In a box, so that the requests of other topics stay small.
        Box::pin(schema_ids::check(
            service, topic, &resolved, info, batch, settings, asked.now,
        ))
        .await?
    } else {
        check::batch(service, info, batch, settings, asked.now, None).await?
    };
    check::fits_followers(batch.len())?;
    batches.push((info, batch));
    Ok((
        resolved.shard,
        Append {
            key: resolved.key,
            epoch: resolved.leader_epoch,
            batches,
            min_insync: leadership::cap_min_insync(settings.min_insync_replicas, image),
        },
    ))
}
