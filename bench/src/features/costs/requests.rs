//! What rows write, read and count with. Requests are made once and then repeated, so that the harness itself takes
//! little CPU time.

use std::{
    fmt::Debug,
    io::{Read, Write},
    net::TcpStream,
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_client::requests::wire;
use millrace_net::kafka::messages::{
    DeleteTopicsRequest, FetchRequest, ListOffsetsRequest, MetadataRequest, MetadataResponse, ProduceRequest,
    list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
    metadata::MetadataRequestTopic,
};
use millrace_records::{
    fetched,
    writer::{BatchWriter, NO_PRODUCER},
};

use crate::{
    Outcome,
    features::client::{PATIENCE, RECORD},
};

/// The timestamps of ListOffsets that stand for a place in the log.
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST_LOCAL: i64 = -4;
pub(super) const LATEST_TIERED: i64 = -5;
/// Produce requests in flight, at most.
const IN_FLIGHT: usize = 32;
/// Batches in flight, unless one request has more. Their responses must fit into the socket's buffers, or the broker
/// stops reading while the harness still writes.
const BATCHES_IN_FLIGHT: usize = 2_000;
/// The default limit of Kafka's clients.
const REQUEST_BYTES: usize = 1 << 20;
/// Records in a batch of [`write_megabytes`].
const BULK_RECORDS: u32 = 250;
/// Least pause between two looks at a broker.
const POLL: Duration = Duration::from_millis(10);
const FETCH_WAIT_MS: i32 = 500;

/// Fails unless work was done in full.
pub(super) fn check<T: PartialEq + Debug>(what: &str, found: T, expected: T) -> Outcome<()> {
    match found == expected {
        true => Ok(()),
        false => Err(format!("{what}: {found:?} instead of {expected:?}").into()),
    }
}

/// Repeats a step until it succeeds. After [`PATIENCE`], returns its last error.
///
/// Each look costs the broker CPU time. So the pauses grow, and a long wait ends up to 5 % late.
pub(super) fn eventually<T>(mut step: impl FnMut() -> Outcome<T>) -> Outcome<T> {
    let began = Instant::now();
    loop {
        match step() {
            Err(_) if began.elapsed() < PATIENCE => thread::sleep(POLL.max(began.elapsed() / 20)),
            result => return result,
        }
    }
}

/// A batch of records without keys.
pub(super) fn batch<V: AsRef<[u8]>>(values: impl IntoIterator<Item = V>) -> Bytes {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_millis() as i64);
    let mut batch = BatchWriter::new(now, 0);
    for value in values {
        batch.push(now, None, Some([value.as_ref()]), &[]);
    }
    batch.finish(NO_PRODUCER)
}

/// A batch of one record of 100 bytes.
pub(super) fn lone_record() -> Bytes {
    batch([[b'x'; 100]])
}

/// A connection to a leader, and a request that writes one batch to each of its partitions of a topic.
pub(super) struct Appender {
    stream: TcpStream,
    request: Bytes,
    in_flight: u32,
}

impl Appender {
    /// One for each leader, or more where a request would exceed [`REQUEST_BYTES`].
    pub(super) fn all(address: &str, topic: &ByteString, batch: &Bytes) -> Outcome<Vec<Self>> {
        let mut all = Vec::new();
        for (leader, partitions) in wire::leaders(address, topic)? {
            for some in partitions.chunks((REQUEST_BYTES / batch.len()).max(1)) {
                let batches = some.iter().map(|index| (*index, batch.clone()));
                all.push(Self {
                    stream: wire::connect(&leader)?,
                    request: wire::produce(topic, -1, batches.collect())?,
                    in_flight: (BATCHES_IN_FLIGHT / some.len()).clamp(1, IN_FLIGHT) as u32,
                });
            }
        }
        Ok(all)
    }

    /// One that writes a [`lone_record`] to the first partition.
    pub(super) fn of_lone_record(address: &str, topic: &ByteString) -> Outcome<Self> {
        Ok(Self {
            stream: wire::connect(&first_leader(address, topic)?)?,
            request: wire::produce(topic, -1, vec![(0, lone_record())])?,
            in_flight: IN_FLIGHT as u32,
        })
    }

    /// Sends the request `count` times, and waits until all is acknowledged.
    pub(super) fn append(&mut self, count: u32) -> Outcome<()> {
        let mut sent = 0;
        for acknowledged in 0..count {
            while sent < count.min(acknowledged + self.in_flight) {
                self.stream.write_all(&self.request)?;
                sent += 1;
            }
            let mut frame = Vec::new();
            wire::answer(&mut self.stream, &mut frame)?;
            let topics = wire::response::<ProduceRequest>(frame.into(), wire::PRODUCE)?.responses;
            let mut partitions = topics.iter().flat_map(|topic| &topic.partition_responses);
            partitions.try_for_each(|partition| check("the error of Produce", partition.error_code, 0))?;
        }
        Ok(())
    }
}

fn first_leader(address: &str, topic: &ByteString) -> Outcome<String> {
    let found = (wire::leaders(address, topic)?.into_iter()).find(|(_, partitions)| partitions.contains(&0));
    Ok(found.ok_or_else(|| format!("{topic} has no partition"))?.0)
}

/// Writes a batch `count` times to each partition.
pub(super) fn write(address: &str, topic: &ByteString, batch: &Bytes, count: u32) -> Outcome<()> {
    (Appender::all(address, topic, batch)?.iter_mut()).try_for_each(|appender| appender.append(count))
}

/// Writes large batches to each partition, and returns how many records each got.
pub(super) fn write_megabytes(address: &str, topic: &ByteString, megabytes: u32) -> Outcome<i64> {
    let records = megabytes * (1_000_000 / RECORD as u32);
    let batch = batch((0..BULK_RECORDS).map(|_| [b'x'; RECORD]));
    write(address, topic, &batch, records / BULK_RECORDS)?;
    Ok(records.into())
}

/// Fetches the first partitions of a topic, 1 MiB of each at a time, as clients do by default.
pub(super) struct Fetcher<S = TcpStream> {
    stream: S,
    topic: ByteString,
    offsets: Vec<i64>,
}

impl Fetcher {
    /// One of the first partition.
    pub(super) fn new(address: &str, topic: &ByteString) -> Outcome<Self> {
        Ok(Self::on(wire::connect(&first_leader(address, topic)?)?, topic, 1))
    }
}

impl<S: Read + Write> Fetcher<S> {
    pub(super) fn on(stream: S, topic: &ByteString, partitions: u32) -> Self {
        Self {
            stream,
            topic: topic.clone(),
            offsets: vec![0; partitions as usize],
        }
    }

    /// Reads on, until the next offset of each partition is `end`.
    pub(super) fn read_to(&mut self, end: i64) -> Outcome<()> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            let unread = Vec::from_iter((0..).zip(self.offsets.clone()).filter(|(_, offset)| *offset < end));
            if unread.is_empty() {
                break;
            }
            (self.stream).write_all(&wire::fetch(&self.topic, &unread, FETCH_WAIT_MS)?)?;
            let mut frame = Vec::new();
            wire::answer(&mut self.stream, &mut frame)?;
            let topics = wire::response::<FetchRequest>(frame.into(), wire::FETCH)?.responses;
            for partition in topics.into_iter().flat_map(|topic| topic.partitions) {
                check("the error of Fetch", partition.error_code, 0)?;
                let offset = self.offsets.get_mut(usize::try_from(partition.partition_index)?);
                let offset = offset.ok_or("a response has an unknown partition")?;
                *offset = fetched::next_offset(&partition.records.unwrap_or_default()).unwrap_or(*offset);
            }
        }
        (self.offsets.iter()).try_for_each(|offset| check("records read", *offset, end))
    }
}

/// The sum of the partitions' offsets at a place such as [`LATEST`]. Fails unless all are served.
pub(super) fn offsets(address: &str, topic: &ByteString, timestamp: i64) -> Outcome<i64> {
    let leaders = wire::leaders(address, topic)?;
    check("the topic is missing", leaders.is_empty(), false)?;
    let mut sum = 0;
    for (leader, indexes) in leaders {
        let partitions = indexes.into_iter().map(|partition_index| ListOffsetsPartition {
            partition_index,
            timestamp,
            ..Default::default()
        });
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic {
                name: topic.clone(),
                partitions: partitions.collect(),
            }],
            ..Default::default()
        };
        let topics = wire::call(&mut wire::connect(&leader)?, 9, &request)?.topics;
        for partition in topics.iter().flat_map(|topic| &topic.partitions) {
            check("the error of ListOffsets", partition.error_code, 0)?;
            sum += partition.offset;
        }
    }
    Ok(sum)
}

pub(super) fn wait_for_offsets(address: &str, topic: &ByteString, timestamp: i64, sum: i64) -> Outcome<()> {
    eventually(|| check("the sum of the offsets", offsets(address, topic, timestamp)?, sum))
}

pub(super) fn wait_until_served(address: &str, topic: &ByteString) -> Outcome<()> {
    eventually(|| offsets(address, topic, LATEST)).map(drop)
}

pub(super) fn metadata_request(topics: &[ByteString]) -> MetadataRequest {
    let topics = topics.iter().map(|name| MetadataRequestTopic {
        name: Some(name.clone()),
        ..Default::default()
    });
    MetadataRequest {
        topics: Some(topics.collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}

pub(super) fn metadata(address: &str, topics: &[ByteString]) -> Outcome<MetadataResponse> {
    Ok(wire::call(&mut wire::connect(address)?, 5, &metadata_request(topics))?)
}

pub(super) fn delete_topics(address: &str, topics: &[ByteString]) -> Outcome<()> {
    let request = DeleteTopicsRequest {
        topic_names: topics.to_vec(),
        timeout_ms: 60_000,
        ..Default::default()
    };
    let responses = wire::call(&mut wire::connect(address)?, 3, &request)?.responses;
    (responses.iter()).try_for_each(|topic| check("the error of DeleteTopics", topic.error_code, 0))
}
