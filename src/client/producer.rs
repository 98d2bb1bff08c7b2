//! An idempotent producer: each record is there once, acknowledged by all in-sync replicas.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        InitProducerIdRequest, ProduceRequest,
        produce::{PartitionProduceData, PartitionProduceResponse, TopicProduceData},
    },
};

use super::{
    attempts::Attempts,
    cluster::{Cluster, PATIENCE},
    error::{ClientError, explain, is_passing},
    partitioner,
    records::{self, Record},
};

/// Size at which a batch is full, bytes: half of the default `max.message.bytes`. Where a topic
/// takes less, batches are split.
const BATCH_BYTES: usize = 512 << 10;
/// Time after which new partitions are looked for; Java's default.
const REFRESH: Duration = Duration::from_secs(300);
/// How long a broker may wait for the in-sync replicas, ms. A connection waits a little longer for
/// the response.
const ACKNOWLEDGEMENT_TIMEOUT_MS: i32 = 10_000;

/// Writes records to one topic.
pub struct Producer {
    cluster: Cluster,
    topic: ByteString,
    /// The leader of each partition; −1 if it has none.
    leaders: Vec<i32>,
    refreshed: Instant,
    id: (i64, i16),
    /// The next sequence number of each partition.
    sequences: Vec<i32>,
    /// Where records without a key go until a batch is full.
    sticky: usize,
    /// Records that were given to [`Self::write`].
    taken: u64,
    acknowledged: u64,
    refused: Option<u64>,
}

/// Records of one partition that are sent together.
#[derive(Default)]
struct Batch {
    sequence: i32,
    records: Vec<Record>,
    /// Which of the producer's records each is, from 1.
    numbers: Vec<u64>,
}

/// Batches that are not acknowledged, by partition.
type Queues = BTreeMap<i32, VecDeque<Batch>>;

/// The sequence number `count` records later. Numbers begin again at 0 after the largest.
fn sequence_after(sequence: i32, count: usize) -> i32 {
    ((i64::from(sequence) + count as i64) & i64::from(i32::MAX)) as i32
}

impl Producer {
    /// A producer for a topic that exists.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn new(mut cluster: Cluster, topic: ByteString) -> Result<Self, ClientError> {
        let leaders: Vec<i32> = cluster.topic(&topic)?.partitions.iter().map(|p| p.leader_id).collect();
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: ACKNOWLEDGEMENT_TIMEOUT_MS,
            ..Default::default()
        };
        let mut attempts = Attempts::new(PATIENCE);
        let id = loop {
            let answer = cluster.any().call(4, &request)?;
            let may_pass = super::cluster::is_coordinator_elsewhere(answer.error_code) || is_passing(answer.error_code);
            match ClientError::check_about("no producer id", answer.error_code, None) {
                Ok(()) => break (answer.producer_id, answer.producer_epoch),
                Err(error) if may_pass && attempts.wait_next_after(&error) => {}
                Err(error) => return Err(error),
            }
        };
        Ok(Self {
            cluster,
            topic,
            sequences: vec![0; leaders.len()],
            sticky: fastrand::usize(..leaders.len().max(1)),
            leaders,
            refreshed: Instant::now(),
            id,
            taken: 0,
            acknowledged: 0,
            refused: None,
        })
    }

    /// Number of records that were acknowledged.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// Which of all records, from 1, a write has failed at, if a broker refused just that one for its
    /// size or content.
    #[must_use]
    pub fn refused(&self) -> Option<u64> {
        self.refused
    }

    /// Writes records, to the partition `to` or each to that of its key, and waits until all are
    /// acknowledged.
    ///
    /// # Errors
    /// [`ClientError`]; some of the records may have been acknowledged.
    pub fn write(&mut self, records: Vec<Record>, to: Option<i32>) -> Result<(), ClientError> {
        if self.refreshed.elapsed() > REFRESH {
            self.find_leaders();
        }
        let mut queues = self.batches(records, to);
        let (mut attempts, mut before) = (Attempts::new(PATIENCE), self.acknowledged);
        while !queues.is_empty() {
            let failed = self.send_first(&mut queues)?;
            queues.retain(|_, queue| !queue.is_empty());
            if self.acknowledged > before {
                (attempts, before) = (Attempts::new(PATIENCE), self.acknowledged);
            }
            let Some(error) = failed else { continue };
            if !attempts.wait_next_after(&error) {
                return Err(error);
            }
            self.find_leaders();
        }
        Ok(())
    }

    /// Finds the current leaders. If no broker answers, the next attempt to write fails, too.
    fn find_leaders(&mut self) {
        if let Ok(topic) = self.cluster.topic(&self.topic) {
            self.leaders = topic.partitions.iter().map(|p| p.leader_id).collect();
            // A topic that was deleted and created again may have fewer.
            self.leaders.resize(self.leaders.len().max(self.sequences.len()), -1);
            self.sequences.resize(self.leaders.len(), 0);
            self.refreshed = Instant::now();
        }
    }

    fn batches(&mut self, records: Vec<Record>, to: Option<i32>) -> Queues {
        let mut open: BTreeMap<usize, (usize, Batch)> = BTreeMap::new();
        let mut queues = Queues::new();
        self.stick_to_next();
        for record in records {
            let partition = match (to, &record.key) {
                (Some(partition), _) => partition as usize,
                (None, Some(key)) => partitioner::partition_of(key, self.leaders.len()),
                (None, None) => self.sticky,
            };
            let (size, batch) = open.entry(partition).or_default();
            *size += record.size();
            self.taken += 1;
            batch.records.push(record);
            batch.numbers.push(self.taken);
            if *size >= BATCH_BYTES {
                let (_, full) = open.remove(&partition).expect("it was just filled");
                self.close(&mut queues, partition, full);
                if partition == self.sticky {
                    self.stick_to_next();
                }
            }
        }
        for (partition, (_, batch)) in open {
            self.close(&mut queues, partition, batch);
        }
        queues
    }

    fn close(&mut self, queues: &mut Queues, partition: usize, mut batch: Batch) {
        batch.sequence = self.sequences[partition];
        self.sequences[partition] = sequence_after(batch.sequence, batch.records.len());
        queues.entry(partition as i32).or_default().push_back(batch);
    }

    /// Chooses the next partition that has a leader for records without a key.
    fn stick_to_next(&mut self) {
        let count = self.leaders.len();
        let mut next = (1..=count).map(|n| (self.sticky + n) % count);
        if let Some(next) = next.find(|p| self.leaders[*p] >= 0) {
            self.sticky = next;
        }
    }

    /// Sends the first batch of each partition, to all leaders at the same time. Returns a failure
    /// after which those that are left may be sent again.
    fn send_first(&mut self, queues: &mut Queues) -> Result<Option<ClientError>, ClientError> {
        let (mut by_leader, mut failed) = (BTreeMap::<i32, Vec<PartitionProduceData>>::new(), None);
        for (partition, queue) in &*queues {
            let (leader, batch) = (self.leaders[*partition as usize], &queue[0]);
            if leader < 0 {
                failed = Some(ClientError::NoLeader {
                    topic: self.topic.clone(),
                    partition: *partition,
                });
                continue;
            }
            by_leader.entry(leader).or_default().push(PartitionProduceData {
                index: *partition,
                records: Some(records::encode(&batch.records, self.id, batch.sequence)),
            });
        }
        let mut sent = Vec::new();
        for (leader, partition_data) in by_leader {
            let request = ProduceRequest {
                acks: -1,
                timeout_ms: ACKNOWLEDGEMENT_TIMEOUT_MS,
                topic_data: vec![TopicProduceData {
                    name: self.topic.clone(),
                    partition_data,
                    ..Default::default()
                }],
                ..Default::default()
            };
            match self.cluster.broker(leader).and_then(|c| c.send(12, &request)) {
                Ok(one) => sent.push((leader, one)),
                Err(error) => failed = Some(self.lost(leader, error)?),
            }
        }
        // All responses are read before a refusal is returned, so that their records are counted.
        let mut refusal = None;
        for (leader, one) in sent {
            match self.cluster.broker(leader).and_then(|c| c.receive(one)) {
                Ok(response) => {
                    for partition in response.responses.iter().flat_map(|t| &t.partition_responses) {
                        let queue = queues.get_mut(&partition.index);
                        let queue =
                            queue.ok_or_else(|| ClientError::Response("it has another partition".to_owned()))?;
                        match self.settle(queue, partition) {
                            Ok(passing) => failed = passing.or(failed),
                            Err(error) => refusal = refusal.or(Some(error)),
                        }
                    }
                }
                Err(error) => failed = Some(self.lost(leader, error)?),
            }
        }
        refusal.map_or(Ok(failed), Err)
    }

    /// Closes the connection to a broker, and fails if another attempt would fail, too.
    fn lost(&mut self, leader: i32, error: ClientError) -> Result<ClientError, ClientError> {
        self.cluster.disconnect(leader);
        if error.passes() { Ok(error) } else { Err(error) }
    }

    /// Takes note of what became of a partition's first batch.
    fn settle(
        &mut self,
        queue: &mut VecDeque<Batch>,
        response: &PartitionProduceResponse,
    ) -> Result<Option<ClientError>, ClientError> {
        use ResponseError::{DuplicateSequenceNumber, InvalidRecord, MessageTooLarge, RecordListTooLarge};
        let code = response.error_code;
        let batch = queue
            .front_mut()
            .ok_or_else(|| ClientError::Response("it has a partition twice".to_owned()))?;
        match ResponseError::from_code(code) {
            // A duplicate had been appended before, and that response was lost.
            error if code == 0 || error == Some(DuplicateSequenceNumber) => {
                self.acknowledged += batch.records.len() as u64;
                queue.pop_front();
                return Ok(None);
            }
            // Halves fit, or lead to the record that is at fault.
            Some(MessageTooLarge | RecordListTooLarge | InvalidRecord) if batch.records.len() > 1 => {
                let first = batch.records.len() / 2;
                let rest = Batch {
                    sequence: sequence_after(batch.sequence, first),
                    records: batch.records.split_off(first),
                    numbers: batch.numbers.split_off(first),
                };
                queue.insert(1, rest);
                return Ok(None);
            }
            Some(MessageTooLarge | RecordListTooLarge | InvalidRecord) => {
                self.refused = self.refused.or(batch.numbers.first().copied());
            }
            _ => {}
        }
        let error = ClientError::Refused(format!(
            "partition {} of topic {}: {}",
            response.index,
            self.topic,
            explain(code, response.error_message.as_ref())
        ));
        if is_passing(code) { Ok(Some(error)) } else { Err(error) }
    }
}
