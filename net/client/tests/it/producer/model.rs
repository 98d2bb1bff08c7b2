//! A model of a Kafka cluster with one topic: its logs, its checks of sequence numbers, and a
//! transaction coordinator. Replication is perfect, so all brokers share the logs.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_client::ResponseError as E;
use millrace_records::kafka_batch::{self, BATCH_HEADER_LEN, BatchInfo};
use millrace_wire::kafka::{
    apis::{Api, SERVED},
    envelope::{self, Decoded},
    messages::{
        add_partitions_to_txn::{AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult},
        api_versions::{ApiVersion, FinalizedFeatureKey},
        metadata::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic},
        produce::{PartitionProduceResponse, TopicProduceResponse},
        txn_offset_commit::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic},
        *,
    },
};
use uuid::Uuid;

pub(super) const TOPIC: &str = "t";
pub(super) const BROKERS: i32 = 2;
/// Brokers refuse a batch that has a record with this key.
pub(super) const INVALID_KEY: &[u8] = b"invalid";

/// What a broker does with a batch, or with a request to the coordinator, instead of the usual.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// Responds with the error.
    Before(E),
    /// Does the work, and responds with the error.
    After(E),
}

#[derive(Default)]
pub(super) struct Log {
    pub(super) leader: i32,
    /// The number in each record's value, and the transaction that it belongs to.
    pub(super) records: Vec<(u32, Option<usize>)>,
    /// By producer id: its epoch and its last five batches.
    pub(super) producers: BTreeMap<i64, (i16, Vec<Written>)>,
}

/// First sequence number, count and offset of a batch.
type Written = (i32, i32, i64);

#[derive(Default)]
pub(super) struct Coordinator {
    pub(super) epoch: i16,
    /// The epoch whose owner may learn the current one.
    previous: Option<i16>,
    /// The partitions of the open transaction; -1 is the group.
    pub(super) open: Option<BTreeSet<i32>>,
    /// Whether each transaction that has ended was committed.
    pub(super) outcomes: Vec<bool>,
    /// Offsets of the group, each with its transaction.
    pub(super) offsets: Vec<(i64, usize)>,
}

pub(super) struct Model {
    /// `None` while the topic is deleted.
    pub(super) topic_id: Option<Uuid>,
    pub(super) logs: Vec<Log>,
    pub(super) batch_bytes_max: usize,
    pub(super) produce_version_max: i16,
    pub(super) transaction_version: i16,
    pub(super) coordinator: Coordinator,
    pub(super) producer_ids: i64,
    /// Of the ids of idempotent producers.
    pub(super) first_epoch: i16,
    pub(super) seen: Vec<(Api, i16)>,
}

impl Model {
    pub(super) fn new(partitions: i32) -> Self {
        let mut model = Self {
            topic_id: None,
            logs: Vec::new(),
            batch_bytes_max: 1 << 20,
            produce_version_max: 13,
            transaction_version: 2,
            coordinator: Coordinator::default(),
            producer_ids: 0,
            first_epoch: 0,
            seen: Vec::new(),
        };
        model.create_topic(1, partitions);
        model
    }

    pub(super) fn create_topic(&mut self, id: u128, partitions: i32) {
        let log = |index| Log {
            leader: index % BROKERS,
            ..Log::default()
        };
        (self.topic_id, self.logs) = (Some(Uuid::from_u128(id)), (0..partitions).map(log).collect());
    }

    /// The numbers that a `read_committed` consumer gets from a partition.
    pub(super) fn visible(&self, partition: usize) -> Vec<u32> {
        let records = self.logs[partition].records.iter();
        let counts = |transaction: usize| self.coordinator.outcomes.get(transaction) == Some(&true);
        records
            .filter(|(_, it)| it.is_none_or(counts))
            .map(|(number, _)| *number)
            .collect()
    }

    /// The response to a frame, if it has one.
    pub(super) fn handle(
        &mut self,
        broker: i32,
        frame: Bytes,
        faults: &mut dyn FnMut(Api) -> Option<Fault>,
    ) -> Option<Bytes> {
        let request = envelope::check(frame)
            .and_then(envelope::Checked::decode)
            .expect("a valid request");
        let (api, version) = (request.api, request.version);
        self.seen.push((api, version));
        let mut fault = || faults(api);
        match &request.body {
            Body::ApiVersions(it) => respond(it, &request, self.api_versions()),
            Body::Metadata(it) => respond(it, &request, self.metadata(it)),
            Body::FindCoordinator(it) => {
                let response = FindCoordinatorResponse {
                    host: "broker".into(),
                    port: 1,
                    ..Default::default()
                };
                respond(it, &request, response)
            }
            Body::Produce(it) => {
                let response = self.produce(broker, it, version, &mut fault);
                respond(it, &request, response).filter(|_| it.acks != 0)
            }
            Body::InitProducerId(it) => {
                let result = unless(fault(), || self.init(it));
                let (producer_id, producer_epoch) = result.unwrap_or((-1, -1));
                let response = InitProducerIdResponse {
                    error_code: code(result),
                    producer_id,
                    producer_epoch,
                    ..Default::default()
                };
                respond(it, &request, response)
            }
            Body::AddPartitionsToTxn(it) => {
                let asked = &it.topics[0].partitions;
                let result = unless(fault(), || self.coordinator.enlist(it.producer_epoch, asked));
                let one = |index: &i32| AddPartitionsToTxnPartitionResult {
                    partition_index: *index,
                    partition_error_code: code(result),
                };
                let results = vec![AddPartitionsToTxnTopicResult {
                    name: TOPIC.into(),
                    results_by_partition: asked.iter().map(one).collect(),
                }];
                let throttle_time_ms = 0;
                respond(
                    it,
                    &request,
                    AddPartitionsToTxnResponse {
                        throttle_time_ms,
                        results,
                    },
                )
            }
            Body::AddOffsetsToTxn(it) => {
                let response = AddOffsetsToTxnResponse {
                    throttle_time_ms: 0,
                    error_code: code(unless(fault(), || self.coordinator.enlist(it.producer_epoch, &[-1]))),
                };
                respond(it, &request, response)
            }
            Body::TxnOffsetCommit(it) => {
                let result = unless(fault(), || {
                    let transaction = self.coordinator.verify(it.producer_epoch, -1, version >= 5)?;
                    let offset = it.topics[0].partitions[0].committed_offset;
                    self.coordinator.offsets.push((offset, transaction));
                    Ok(())
                });
                let topics = vec![TxnOffsetCommitResponseTopic {
                    name: it.topics[0].name.clone(),
                    partitions: vec![TxnOffsetCommitResponsePartition {
                        partition_index: 0,
                        error_code: code(result),
                    }],
                    ..Default::default()
                }];
                let throttle_time_ms = 0;
                respond(
                    it,
                    &request,
                    TxnOffsetCommitResponse {
                        throttle_time_ms,
                        topics,
                    },
                )
            }
            Body::EndTxn(it) => {
                let result = unless(fault(), || {
                    self.coordinator.end(it.producer_epoch, it.committed, version >= 5)
                });
                let response = EndTxnResponse {
                    throttle_time_ms: 0,
                    error_code: code(result),
                    producer_id: 0,
                    producer_epoch: self.coordinator.epoch,
                };
                respond(it, &request, response)
            }
            _ => panic!("a producer does not send {api:?}"),
        }
    }

    fn api_versions(&self) -> ApiVersionsResponse {
        let api_keys = SERVED.iter().map(|served| ApiVersion {
            api_key: served.api as i16,
            min_version: served.min,
            max_version: if served.api == Api::Produce {
                self.produce_version_max
            } else {
                served.max
            },
        });
        ApiVersionsResponse {
            api_keys: api_keys.collect(),
            finalized_features: vec![FinalizedFeatureKey {
                name: "transaction.version".into(),
                max_version_level: self.transaction_version,
                min_version_level: self.transaction_version,
            }],
            ..Default::default()
        }
    }

    fn metadata(&self, request: &MetadataRequest) -> MetadataResponse {
        let broker = |node_id| MetadataResponseBroker {
            node_id,
            host: "broker".into(),
            port: node_id + 1,
            rack: None,
        };
        let partition = |(partition_index, log): (i32, &Log)| MetadataResponsePartition {
            partition_index,
            leader_id: log.leader,
            ..Default::default()
        };
        let topics = request.topics.iter().flatten().map(|asked| {
            let id = self.topic_id.filter(|_| asked.name.as_deref() == Some(TOPIC));
            MetadataResponseTopic {
                error_code: code(id.ok_or(E::UnknownTopicOrPartition)),
                name: asked.name.clone(),
                topic_id: id.unwrap_or_default(),
                partitions: (0..).zip(&self.logs).filter(|_| id.is_some()).map(partition).collect(),
                ..Default::default()
            }
        });
        MetadataResponse {
            brokers: (0..BROKERS).map(broker).collect(),
            topics: topics.collect(),
            ..Default::default()
        }
    }

    fn init(&mut self, request: &InitProducerIdRequest) -> Result<(i64, i16), E> {
        if request.transactional_id.is_none() {
            self.producer_ids += 1;
            return Ok((self.producer_ids, self.first_epoch));
        }
        let (coordinator, known) = (
            &mut self.coordinator,
            Some(request.producer_epoch).filter(|it| *it >= 0),
        );
        if known.is_none() || known == Some(coordinator.epoch) {
            coordinator.fence(known);
        } else if known != coordinator.previous {
            // As in Kafka, which aborts an open transaction before it looks at the epoch.
            if coordinator.open.is_some() {
                coordinator.fence(None);
            }
            return Err(E::ProducerFenced);
        }
        Ok((0, coordinator.epoch))
    }

    fn produce(
        &mut self,
        broker: i32,
        request: &ProduceRequest,
        version: i16,
        fault: &mut dyn FnMut() -> Option<Fault>,
    ) -> ProduceResponse {
        let topic = &request.topic_data[0];
        let is_known = self.topic_id.is_some_and(|id| version < 13 || id == topic.topic_id);
        let partitions = topic.partition_data.iter().map(|data| {
            let result = match self.logs.get(data.index as usize) {
                _ if !is_known && version >= 13 => Err(E::UnknownTopicId),
                Some(log) if is_known && log.leader != broker => Err(E::NotLeaderOrFollower),
                Some(_) if is_known => {
                    let batch = data.records.as_ref().expect("records");
                    unless(fault(), || self.append(data.index, batch, version))
                }
                _ => Err(E::UnknownTopicOrPartition),
            };
            PartitionProduceResponse {
                index: data.index,
                error_code: code(result),
                base_offset: result.unwrap_or(-1),
                ..Default::default()
            }
        });
        let responses = vec![TopicProduceResponse {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partition_responses: partitions.collect(),
        }];
        ProduceResponse {
            responses,
            ..Default::default()
        }
    }

    fn append(&mut self, partition: i32, batch: &[u8], version: i16) -> Result<i64, E> {
        let (info, len) = kafka_batch::parse(batch).expect("a valid batch");
        let (mut numbers, mut is_valid) = (Vec::new(), true);
        let read = kafka_batch::for_each_record(&batch[BATCH_HEADER_LEN..], &info, |record| {
            numbers.push(u32::from_be_bytes(
                *record.value.and_then(<[u8]>::first_chunk).expect("a number"),
            ));
            is_valid &= record.key != Some(INVALID_KEY);
            true
        });
        read.expect("valid records");
        if len > self.batch_bytes_max {
            return Err(E::MessageTooLarge);
        }
        if !is_valid {
            return Err(E::InvalidRecord);
        }
        let verify = || self.coordinator.verify(info.producer_epoch, partition, version >= 12);
        let transaction = info.is_transactional().then(verify).transpose()?;
        let log = &mut self.logs[partition as usize];
        let end = log.records.len() as i64;
        if let Some(offset) = log.check_sequence(&info, end)? {
            return Ok(offset);
        }
        log.records
            .extend(numbers.into_iter().map(|number| (number, transaction)));
        Ok(end)
    }
}

impl Log {
    /// The offset of a duplicate. A producer that is not known may begin with any sequence number.
    fn check_sequence(&mut self, info: &BatchInfo, end: i64) -> Result<Option<i64>, E> {
        let (sequence, count) = (info.base_sequence, info.record_count);
        if info.producer_id < 0 {
            return Ok(None);
        }
        let (epoch, window) = (self.producers.entry(info.producer_id)).or_insert((info.producer_epoch, Vec::new()));
        if info.producer_epoch < *epoch {
            return Err(E::InvalidProducerEpoch);
        } else if info.producer_epoch > *epoch {
            if sequence != 0 {
                return Err(E::OutOfOrderSequenceNumber);
            }
            (*epoch, *window) = (info.producer_epoch, Vec::new());
        } else if let Some((.., offset)) = window.iter().find(|seen| (seen.0, seen.1) == (sequence, count)) {
            return Ok(Some(*offset));
        } else if window.last().is_some_and(|last| last.0 + last.1 != sequence) {
            return Err(E::OutOfOrderSequenceNumber);
        }
        window.push((sequence, count, end));
        window.drain(..window.len().saturating_sub(5));
        Ok(None)
    }
}

impl Coordinator {
    /// Aborts the open transaction and raises the epoch, which only `heir` may learn.
    pub(super) fn fence(&mut self, heir: Option<i16>) {
        self.outcomes.extend(self.open.take().map(|_| false));
        (self.epoch, self.previous) = (self.epoch + 1, heir);
    }

    fn enlist(&mut self, epoch: i16, partitions: &[i32]) -> Result<(), E> {
        if epoch != self.epoch {
            return Err(E::ProducerFenced);
        }
        self.open.get_or_insert_default().extend(partitions);
        Ok(())
    }

    /// The number of the transaction that a write belongs to.
    fn verify(&mut self, epoch: i16, partition: i32, enlists: bool) -> Result<usize, E> {
        if epoch != self.epoch {
            return Err(E::InvalidProducerEpoch);
        }
        if enlists {
            self.enlist(epoch, &[partition])?;
        }
        let has_it = self.open.as_ref().is_some_and(|open| open.contains(&partition));
        has_it.then_some(self.outcomes.len()).ok_or(E::InvalidTxnState)
    }

    fn end(&mut self, epoch: i16, commits: bool, raises_epoch: bool) -> Result<(), E> {
        let is_retry =
            self.open.is_none() && Some(epoch) == if raises_epoch { self.previous } else { Some(self.epoch) };
        if is_retry {
            return (self.outcomes.last() == Some(&commits))
                .then_some(())
                .ok_or(E::InvalidTxnState);
        }
        if epoch != self.epoch {
            return Err(E::ProducerFenced);
        }
        if self.open.take().is_none() && commits {
            return Err(E::InvalidTxnState);
        }
        self.outcomes.push(commits);
        if raises_epoch {
            self.fence(Some(epoch));
        }
        Ok(())
    }
}

fn unless<T>(fault: Option<Fault>, work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    match fault {
        None => work(),
        Some(Fault::Before(error)) => Err(error),
        Some(Fault::After(error)) => work().and(Err(error)),
    }
}

fn code<T>(result: Result<T, E>) -> i16 {
    result.err().map_or(0, E::code)
}

fn respond<Q: ApiRequest>(_: &Q, request: &Decoded, response: Q::Response) -> Option<Bytes> {
    let encoded = envelope::encode::<Q>(&response, request.version, request.correlation_id);
    Some(encoded.expect("a valid response").bytes.freeze())
}
