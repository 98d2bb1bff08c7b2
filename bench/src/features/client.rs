//! A producer of one partition, and single requests that change settings or watch a partition from
//! outside.
//!
//! Fetch and FindCoordinator are sent without a consumer, which would read ahead, decode the records
//! and hide the offsets and the coordinator's changes that are to be timed.

use std::{
    net::TcpStream,
    ops::Range,
    thread,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_client::{Config, ProducerConfig, Transport, producer::Record, requests::wire};
use millrace_net::kafka::messages::{
    CreateTopicsRequest, FetchRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest,
    create_topics::CreatableTopic,
    fetch::{FetchPartition, FetchTopic, PartitionData},
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
};
use millrace_records::kafka_batch::BATCH_HEADER_LEN;

use crate::Outcome;

/// Bytes of a record's value.
pub(super) const RECORD: usize = 1000;
/// Bytes that a record takes in a batch beside its value, at most.
const OVERHEAD: usize = 16;
/// Batches that a producer holds: five in flight, and the one that it fills.
const BATCHES: usize = 6;
/// So long that only full batches are sent, until a flush.
const LINGER: Duration = Duration::from_secs(1);
/// Pause before a retry. It is shorter than a stock client's, so that the broker's delay is measured.
pub(super) const BACKOFF: Duration = Duration::from_millis(5);
/// How long anything is retried or waited for.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);
/// NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, NETWORK_EXCEPTION, the three codes of a coordinator
/// that changes, the two of too few replicas, and CONCURRENT_TRANSACTIONS.
pub(super) const RETRIABLE: [i16; 9] = [6, 7, 13, 14, 15, 16, 19, 20, 51];
/// Topics that one request creates.
const TOPICS_AT_ONCE: usize = 500;
/// Kafka's numbers for kinds of resources.
pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const GROUP: i8 = 32;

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

/// Creates topics of one partition each.
pub(super) fn create_topics(address: &str, names: &[ByteString], replicas: i16) -> Outcome<()> {
    let mut stream = wire::connect(address)?;
    for some in names.chunks(TOPICS_AT_ONCE) {
        let topics = some.iter().map(|name| CreatableTopic {
            name: name.clone(),
            num_partitions: 1,
            replication_factor: replicas,
            ..Default::default()
        });
        let request = CreateTopicsRequest {
            topics: topics.collect(),
            timeout_ms: 60_000,
            ..Default::default()
        };
        if let Some(failed) = (wire::call(&mut stream, 4, &request)?.topics.iter()).find(|t| t.error_code != 0) {
            let reason = failed.error_message.as_deref().unwrap_or_default();
            return Err(format!("{} was not created: {reason}", failed.name).into());
        }
    }
    Ok(())
}

/// Changes one setting of a resource.
pub(super) fn set(address: &str, resource_type: i8, resource: &str, name: &str, value: &str) -> Outcome<()> {
    alter(address, resource_type, resource, name, Some(value))
}

/// Gives one setting of a resource its default.
pub(super) fn unset(address: &str, resource_type: i8, resource: &str, name: &str) -> Outcome<()> {
    alter(address, resource_type, resource, name, None)
}

fn alter(address: &str, resource_type: i8, resource: &str, name: &str, value: Option<&str>) -> Outcome<()> {
    let config = AlterableConfig {
        name: name.into(),
        // SET is 0, and DELETE 1.
        config_operation: value.is_none().into(),
        value: value.map(Into::into),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type,
            resource_name: resource.into(),
            configs: vec![config],
        }],
        validate_only: false,
    };
    let response = wire::call(&mut wire::connect(address)?, 1, &request)?;
    match response.responses.iter().find(|r| r.error_code != 0) {
        Some(refused) => Err(format!("the change of {name} was refused with error {}", refused.error_code).into()),
        None => Ok(()),
    }
}

/// A partition and the address of its leader.
pub(super) struct LedPartition {
    pub topic: ByteString,
    pub index: i32,
    pub leader: String,
}

impl LedPartition {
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

/// An idempotent or transactional producer of one partition.
pub(super) struct Producer<'a> {
    partition: &'a LedPartition,
    client: millrace_client::Producer,
}

impl<'a> Producer<'a> {
    /// Its batches have up to `batch_records`. With a transactional id, a transaction is always open.
    pub(super) fn new(
        partition: &'a LedPartition,
        transactional_id: Option<ByteString>,
        batch_records: u32,
    ) -> Outcome<Self> {
        Self::connect(partition, transactional_id, batch_records, RECORD)
    }

    /// One for [`Self::send_value`], whose batches have about `batch_records` of this size.
    pub(super) fn of_values(partition: &'a LedPartition, batch_records: u32, value_bytes: usize) -> Outcome<Self> {
        Self::connect(partition, None, batch_records, value_bytes)
    }

    fn connect(
        partition: &'a LedPartition,
        transactional_id: Option<ByteString>,
        batch_records: u32,
        value_bytes: usize,
    ) -> Outcome<Self> {
        let config = (Config::new(&partition.leader).transport(Transport::Tcp)).retry_backoff(BACKOFF, BACKOFF);
        let batch_bytes = batch_records as usize * (value_bytes + OVERHEAD) + BATCH_HEADER_LEN;
        let mut settings = (ProducerConfig::default().linger(LINGER).call_timeout(PATIENCE))
            .batch_bytes(batch_bytes)
            .record_bytes_max(batch_bytes)
            .buffer_bytes(BATCHES * batch_bytes);
        if let Some(id) = &transactional_id {
            settings = settings.transactional_id(id.to_string());
        }
        let client = millrace_client::Producer::new(&config, settings)?;
        client.partitions(&partition.topic)?;
        if transactional_id.is_some() {
            client.begin()?;
        }
        Ok(Self { partition, client })
    }

    /// Sends a record for each of these keys.
    pub(super) fn send(&mut self, keys: Range<u32>) -> Outcome<()> {
        let record = Record::new(&self.partition.topic, &[b'x'; RECORD]).partition(self.partition.index);
        for key in keys {
            self.client.send(record.key(&key.to_be_bytes()))?;
        }
        Ok(())
    }

    /// Sends a record without a key.
    pub(super) fn send_value(&mut self, value: &[u8]) -> Outcome<()> {
        (self.client).send(Record::new(&self.partition.topic, value).partition(self.partition.index))?;
        Ok(())
    }

    /// Waits until all records are acknowledged. The next one begins a batch.
    pub(super) fn flush(&mut self) -> Outcome<()> {
        Ok(self.client.flush()?)
    }

    /// Commits or aborts, and returns how long EndTxn took.
    pub(super) fn end(&mut self, committed: bool) -> Outcome<Duration> {
        self.flush()?;
        let began = Instant::now();
        match committed {
            true => self.client.commit()?,
            false => self.client.abort()?,
        }
        let took = began.elapsed();
        self.client.begin()?;
        Ok(took)
    }
}
