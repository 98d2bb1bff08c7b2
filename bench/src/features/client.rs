//! A small client of one partition: idempotent or transactional writes (protocol version 2 of
//! KIP-890, as the Java client uses), and reads at either isolation level.

use std::{
    io::Write,
    net::TcpStream,
    ops::Range,
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_client::requests::wire;
use millrace_net::kafka::messages::{
    EndTxnRequest, FetchRequest, FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest, ProduceResponse,
    fetch::{FetchPartition, FetchTopic, PartitionData},
    produce::{PartitionProduceData, TopicProduceData},
};
use millrace_records::writer::BatchWriter;

use crate::Outcome;

/// Bytes of a record's value.
pub(super) const RECORD: usize = 1000;
/// The versions from which Produce enlists a partition, and EndTxn returns the next epoch.
const PRODUCE: i16 = 12;
const END_TXN: i16 = 5;
/// Requests in flight, the most that idempotence allows.
const IN_FLIGHT: usize = 5;
/// Pause before a retry. It is shorter than a stock client's, so that the broker's delay is measured.
const BACKOFF: Duration = Duration::from_millis(5);
/// How long anything is retried or waited for.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);
/// NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, NETWORK_EXCEPTION, the three codes of a coordinator
/// that changes, the two of too few replicas, and CONCURRENT_TRANSACTIONS.
const RETRIABLE: [i16; 9] = [6, 7, 13, 14, 15, 16, 19, 20, 51];

/// Repeats a request until it returns the error code 0.
fn retry<T>(what: &str, mut attempt: impl FnMut() -> Outcome<(i16, T)>) -> Outcome<T> {
    let began = Instant::now();
    loop {
        match attempt()? {
            (0, value) => return Ok(value),
            (code, _) if RETRIABLE.contains(&code) && began.elapsed() < PATIENCE => thread::sleep(BACKOFF),
            (code, _) => return Err(format!("{what} failed with error {code}").into()),
        }
    }
}

/// A partition and the address of its leader.
pub(super) struct Partition {
    pub topic: ByteString,
    pub index: i32,
    pub leader: String,
}

impl Partition {
    /// All partitions of a topic.
    pub(super) fn all(address: &str, topic: &ByteString) -> Outcome<Vec<Self>> {
        let led = |(leader, indexes): (String, Vec<i32>)| {
            indexes.into_iter().map(move |index| Self {
                topic: topic.clone(),
                index,
                leader: leader.clone(),
            })
        };
        Ok(wire::leaders(address, topic)?.into_iter().flat_map(led).collect())
    }

    /// Fetches up to `max_bytes`, and at least one batch, without waiting.
    pub(super) fn fetch(
        &self,
        stream: &mut TcpStream,
        offset: i64,
        max_bytes: i32,
        is_committed: bool,
    ) -> Outcome<PartitionData> {
        let partition = FetchPartition {
            partition: self.index,
            fetch_offset: offset,
            partition_max_bytes: max_bytes,
            ..Default::default()
        };
        let request = FetchRequest {
            isolation_level: is_committed.into(),
            topics: vec![FetchTopic {
                topic: self.topic.clone(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        retry("Fetch", || {
            let topics = wire::call(stream, wire::FETCH, &request)?.responses;
            let data = (topics.into_iter().flat_map(|t| t.partitions).next()).ok_or("a Fetch response is empty")?;
            Ok((data.error_code, data))
        })
    }
}

/// The node id and address of a transactional id's coordinator.
pub(super) fn coordinator(stream: &mut TcpStream, id: &ByteString) -> Outcome<(i32, String)> {
    let request = FindCoordinatorRequest {
        key: id.clone(),
        key_type: 1,
        ..Default::default()
    };
    retry("FindCoordinator", || {
        let found = wire::call(stream, 2, &request)?;
        Ok((
            found.error_code,
            (found.node_id, format!("{}:{}", found.host, found.port)),
        ))
    })
}

/// A producer of one partition, whose leader must stay.
pub(super) struct Producer<'a> {
    partition: &'a Partition,
    leader: TcpStream,
    transactional_id: Option<ByteString>,
    coordinator: Option<TcpStream>,
    /// Producer id, epoch and next sequence.
    next: (i64, i16, i32),
    in_flight: usize,
}

impl<'a> Producer<'a> {
    pub(super) fn new(partition: &'a Partition, transactional_id: Option<ByteString>) -> Outcome<Self> {
        let request = InitProducerIdRequest {
            transactional_id: transactional_id.clone(),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let mut producer = Self {
            partition,
            leader: wire::connect(&partition.leader)?,
            transactional_id,
            coordinator: None,
            next: (-1, -1, 0),
            in_flight: 0,
        };
        producer.begin_epoch("InitProducerId", |stream| {
            let response = wire::call(stream, 4, &request)?;
            Ok((response.error_code, (response.producer_id, response.producer_epoch, 0)))
        })?;
        Ok(producer)
    }

    /// Asks the coordinator for the next epoch, and follows it to another node if need be.
    fn begin_epoch(
        &mut self,
        what: &str,
        ask: impl Fn(&mut TcpStream) -> Result<(i16, (i64, i16, i32)), wire::WireError>,
    ) -> Outcome<()> {
        self.next = retry(what, || {
            let stream = match (self.coordinator.take(), &self.transactional_id) {
                (Some(stream), _) => Ok(stream),
                (None, Some(id)) => wire::connect(&coordinator(&mut self.leader, id)?.1),
                (None, None) => wire::connect(&self.partition.leader),
            };
            match stream.and_then(|mut stream| Ok((ask(&mut stream)?, stream))) {
                Ok((response, stream)) => {
                    self.coordinator = (response.0 == 0).then_some(stream);
                    Ok(response)
                }
                // NETWORK_EXCEPTION: its node may be dead.
                Err(wire::WireError::Connect { .. } | wire::WireError::Io(_)) => Ok((13, self.next)),
                Err(error) => Err(error.into()),
            }
        })?;
        Ok(())
    }

    /// Sends one batch with a record for each of these keys. The first batch of an epoch is waited for
    /// and retried; later ones are pipelined.
    pub(super) fn send(&mut self, keys: Range<u32>) -> Outcome<()> {
        let (is_first, request) = (self.next.2 == 0, self.request(keys)?);
        if is_first {
            return retry("Produce", || {
                self.leader.write_all(&request)?;
                Ok((self.error_code()?, ()))
            });
        }
        self.wait_until(IN_FLIGHT - 1)?;
        self.in_flight += 1;
        Ok(self.leader.write_all(&request)?)
    }

    fn request(&mut self, keys: Range<u32>) -> Outcome<Bytes> {
        let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
        let mut batch = BatchWriter::new(now, keys.len() * (RECORD + 20));
        if self.transactional_id.is_some() {
            batch = batch.transactional();
        }
        for key in keys.clone() {
            batch.push(now, Some(&key.to_be_bytes()), Some([&[b'x'; RECORD][..]]), &[]);
        }
        let data = PartitionProduceData {
            index: self.partition.index,
            records: Some(batch.finish(self.next)),
        };
        self.next.2 += i32::try_from(keys.len())?;
        let request = ProduceRequest {
            transactional_id: self.transactional_id.clone(),
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![TopicProduceData {
                name: self.partition.topic.clone(),
                partition_data: vec![data],
                ..Default::default()
            }],
        };
        Ok(wire::request(PRODUCE, &request)?)
    }

    fn error_code(&mut self) -> Outcome<i16> {
        let mut frame = Vec::new();
        wire::answer(&mut self.leader, &mut frame)?;
        let ProduceResponse { responses, .. } = wire::response::<ProduceRequest>(frame.into(), PRODUCE)?;
        let partition = responses.iter().flat_map(|t| &t.partition_responses).next();
        Ok(partition.ok_or("a Produce response is empty")?.error_code)
    }

    fn wait_until(&mut self, in_flight: usize) -> Outcome<()> {
        while self.in_flight > in_flight {
            match self.error_code()? {
                0 => self.in_flight -= 1,
                code => return Err(format!("Produce failed with error {code}").into()),
            }
        }
        Ok(())
    }

    /// Waits until all batches are acknowledged.
    pub(super) fn flush(&mut self) -> Outcome<()> {
        self.wait_until(0)
    }

    /// Commits or aborts, and returns how long EndTxn took.
    pub(super) fn end(&mut self, committed: bool) -> Outcome<Duration> {
        self.flush()?;
        let request = EndTxnRequest {
            transactional_id: self
                .transactional_id
                .clone()
                .ok_or("the producer is not transactional")?,
            producer_id: self.next.0,
            producer_epoch: self.next.1,
            committed,
        };
        let began = Instant::now();
        self.begin_epoch("EndTxn", |stream| {
            let response = wire::call(stream, END_TXN, &request)?;
            Ok((response.error_code, (response.producer_id, response.producer_epoch, 0)))
        })?;
        Ok(began.elapsed())
    }
}
