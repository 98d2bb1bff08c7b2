//! The little of the Kafka protocol that a load needs: blocking sockets, one request at a time or
//! pipelined by the caller.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind, Read, Write},
    net::TcpStream,
    time::Duration,
};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_wire::kafka::{
    envelope,
    messages::{
        ApiRequest, CreateTopicsRequest, DeleteTopicsRequest, FetchRequest, MetadataRequest, ProduceRequest,
        create_topics::{CreatableTopic, CreatableTopicConfig},
        fetch::{FetchPartition, FetchTopic},
        metadata::MetadataRequestTopic,
        produce::{PartitionProduceData, TopicProduceData},
    },
};
use thiserror::Error;

/// Produce version: the last without flexible fields.
pub const PRODUCE: i16 = 7;
/// Fetch version: the last without flexible fields.
pub const FETCH: i16 = 11;
/// How long an answer is waited for.
const PATIENCE: Duration = Duration::from_secs(60);
/// Most bytes of an answer; more is not one.
const ANSWER_MAX: usize = 256 << 20;

/// Why a request of a load failed. Every function here that can fail returns it.
#[derive(Debug, Error)]
pub enum WireError {
    /// No connection.
    #[error("{address}: {source}")]
    Connect {
        /// The broker.
        address: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// A connection failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A request cannot be encoded.
    #[error(transparent)]
    Encode(#[from] envelope::EncodeError),
    /// A response cannot be decoded.
    #[error(transparent)]
    Decode(#[from] envelope::DecodeError),
    /// The broker is silent.
    #[error("no answer within {} s", PATIENCE.as_secs())]
    Timeout,
    /// A response is longer than any of a broker.
    #[error("an answer claims {length} bytes")]
    TooLong {
        /// The length that it states.
        length: usize,
    },
    /// The broker refused a new topic.
    #[error("topic {name} cannot be made: error {code} {message}")]
    NotCreated {
        /// The topic.
        name: String,
        /// Kafka's error code.
        code: i16,
        /// The broker's text.
        message: String,
    },
    /// A new topic did not become ready.
    #[error("topic {name} has partitions without a leader")]
    NoLeader {
        /// The topic.
        name: String,
    },
}

/// A connection.
pub fn connect(address: &str) -> Result<TcpStream, WireError> {
    let stream = TcpStream::connect(address).map_err(|source| WireError::Connect {
        address: address.to_owned(),
        source,
    })?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}

/// A request, ready to be sent.
pub fn request<Q: ApiRequest>(version: i16, body: &Q) -> Result<Bytes, WireError> {
    Ok(envelope::encode_request(body, version, 0, "millrace-bench")?.freeze())
}

/// What [`answer`] read, decoded.
pub fn response<Q: ApiRequest>(frame: Bytes, version: i16) -> Result<Q::Response, WireError> {
    let (_, response) = envelope::decode_response::<Q>(&frame, version)?;
    Ok(response)
}

/// Reads one answer without its length; it begins with the correlation id.
pub fn answer(stream: &mut impl Read, buffer: &mut Vec<u8>) -> Result<(), WireError> {
    let mut length = [0; 4];
    read(stream, &mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > ANSWER_MAX {
        return Err(WireError::TooLong { length });
    }
    buffer.resize(length, 0);
    read(stream, buffer)
}

fn read(stream: &mut impl Read, into: &mut [u8]) -> Result<(), WireError> {
    stream.read_exact(into).map_err(|e| match e.kind() {
        // Linux's word for a timeout.
        ErrorKind::WouldBlock => WireError::Timeout,
        _ => e.into(),
    })
}

/// Sends and waits.
pub fn call<Q: ApiRequest>(stream: &mut TcpStream, version: i16, body: &Q) -> Result<Q::Response, WireError> {
    stream.write_all(&request(version, body)?)?;
    let mut buffer = Vec::new();
    answer(stream, &mut buffer)?;
    response::<Q>(buffer.into(), version)
}

/// Makes a topic and waits until every partition has a leader.
pub fn create_topic(
    address: &str,
    name: &str,
    partitions: i32,
    replicas: i16,
    configs: &[(String, String)],
) -> Result<(), WireError> {
    let mut stream = connect(address)?;
    let configs = configs
        .iter()
        .map(|(key, value)| CreatableTopicConfig {
            name: ByteString::from(key.clone()),
            value: Some(ByteString::from(value.clone())),
        })
        .collect();
    let topic = CreatableTopic {
        name: ByteString::from(name),
        num_partitions: partitions,
        replication_factor: replicas,
        configs,
        ..Default::default()
    };
    let wanted = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 60_000,
        ..Default::default()
    };
    let made = call(&mut stream, 4, &wanted)?;
    if let Some(failed) = made.topics.iter().find(|t| t.error_code != 0) {
        let message = failed.error_message.as_ref().map_or("", |m| m.as_str());
        return Err(WireError::NotCreated {
            name: name.to_owned(),
            code: failed.error_code,
            message: message.to_owned(),
        });
    }
    let ask = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some(ByteString::from(name)),
            ..Default::default()
        }]),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    for _ in 0..300 {
        let metadata = call(&mut stream, 5, &ask)?;
        let ready = metadata
            .topics
            .iter()
            .flat_map(|t| &t.partitions)
            .filter(|p| p.error_code == 0 && p.leader_id != -1)
            .count();
        if ready == partitions as usize && serves(address, name)? {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Err(WireError::NoLeader { name: name.to_owned() })
}

/// The brokers that lead a topic's partitions, each with those it leads.
pub fn leaders(address: &str, name: &ByteString) -> Result<Vec<(String, Vec<i32>)>, WireError> {
    let ask = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some(name.clone()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let metadata = call(&mut connect(address)?, 5, &ask)?;
    let mut leaders = BTreeMap::<i32, Vec<i32>>::new();
    for partition in metadata.topics.iter().flat_map(|t| &t.partitions) {
        leaders
            .entry(partition.leader_id)
            .or_default()
            .push(partition.partition_index);
    }
    let address_of = |id: i32| {
        let broker = metadata.brokers.iter().find(|b| b.node_id == id);
        // A stand-in that names no brokers is where it was found.
        broker.map_or(address.to_owned(), |b| format!("{}:{}", b.host, b.port))
    };
    Ok(leaders
        .into_iter()
        .map(|(id, partitions)| (address_of(id), partitions))
        .collect())
}

/// Whether every partition answers: a leader in the metadata may not know yet that it is one.
fn serves(address: &str, name: &str) -> Result<bool, WireError> {
    for (leader, partitions) in leaders(address, &ByteString::from(name))? {
        let offsets: Vec<(i32, i64)> = partitions.iter().map(|p| (*p, 0)).collect();
        let mut stream = connect(&leader)?;
        stream.write_all(&fetch(&ByteString::from(name), &offsets, 0)?)?;
        let mut buffer = Vec::new();
        answer(&mut stream, &mut buffer)?;
        let response = response::<FetchRequest>(buffer.into(), FETCH)?;
        if response
            .responses
            .iter()
            .flat_map(|t| &t.partitions)
            .any(|p| p.error_code != 0)
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Deletes a topic, so that its bytes do not stay behind.
pub fn delete_topic(address: &str, name: &str) -> Result<(), WireError> {
    let mut stream = connect(address)?;
    let wanted = DeleteTopicsRequest {
        topic_names: vec![ByteString::from(name)],
        timeout_ms: 60_000,
        ..Default::default()
    };
    call(&mut stream, 3, &wanted)?;
    Ok(())
}

/// A Produce request of one topic.
pub fn produce(topic: &ByteString, acks: i16, batches: Vec<(i32, Bytes)>) -> Result<Bytes, WireError> {
    let data = batches
        .into_iter()
        .map(|(partition, batch)| PartitionProduceData {
            index: partition,
            records: Some(batch),
        })
        .collect();
    let topic = TopicProduceData {
        name: topic.clone(),
        partition_data: data,
        ..Default::default()
    };
    let body = ProduceRequest {
        acks,
        timeout_ms: 30_000,
        topic_data: vec![topic],
        ..Default::default()
    };
    request(PRODUCE, &body)
}

/// A Fetch request of one topic that waits so many milliseconds for anything.
pub fn fetch(topic: &ByteString, offsets: &[(i32, i64)], wait_ms: i32) -> Result<Bytes, WireError> {
    let partitions = offsets
        .iter()
        .map(|(partition, offset)| FetchPartition {
            partition: *partition,
            current_leader_epoch: -1,
            fetch_offset: *offset,
            log_start_offset: -1,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        })
        .collect();
    let topic = FetchTopic {
        topic: topic.clone(),
        partitions,
        ..Default::default()
    };
    let body = FetchRequest {
        replica_id: -1,
        max_wait_ms: wait_ms,
        min_bytes: 1,
        max_bytes: 32 << 20,
        session_id: 0,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    request(FETCH, &body)
}
