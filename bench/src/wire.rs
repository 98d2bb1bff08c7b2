//! The little of the Kafka protocol that a load needs: blocking sockets, one request at a time or
//! pipelined by the caller.

use std::{
    collections::BTreeMap,
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    sync::OnceLock,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use crate::Outcome;

use bytes::Bytes;
use bytestring::ByteString;
use millrace_net::kafka::{
    codec,
    compression::{self, Level},
    messages::{
        CreateTopicsRequest, DeleteTopicsRequest, FetchRequest, MetadataRequest, ProduceRequest, Request,
        create_topics::{CreatableTopic, CreatableTopicConfig},
        fetch::{FetchPartition, FetchTopic},
        metadata::MetadataRequestTopic,
        produce::{PartitionProduceData, TopicProduceData},
    },
};
use millrace_records::{
    fetched,
    writer::{BatchWriter, NO_PRODUCER},
};
use serde::{Deserialize, Serialize};

/// Produce version: the last without flexible fields.
pub(crate) const PRODUCE: i16 = 7;
/// Fetch version: the last without flexible fields.
pub(crate) const FETCH: i16 = 11;
/// How long an answer is waited for.
const PATIENCE: Duration = Duration::from_secs(60);
/// Most bytes of an answer; more is not one.
const ANSWER_MAX: usize = 256 << 20;

/// Nanoseconds on a clock that all threads of this process share.
pub(crate) fn now_ns() -> u64 {
    static BEGIN: OnceLock<Instant> = OnceLock::new();
    BEGIN.get_or_init(Instant::now).elapsed().as_nanos() as u64
}

/// A connection.
pub(crate) fn connect(address: &str) -> Outcome<TcpStream> {
    let stream = TcpStream::connect(address).map_err(|e| format!("{address}: {e}"))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}

/// A request, ready to be sent.
pub(crate) fn request<Q: Request>(version: i16, body: &Q) -> Outcome<Bytes> {
    Ok(codec::encode_request(body, version, 0, "millrace-bench")?.freeze())
}

/// What [`answer`] read, decoded.
pub(crate) fn response<Q: Request>(frame: Bytes, version: i16) -> Outcome<Q::Response> {
    let (_, response) = codec::decode_response::<Q>(&frame, version)?;
    Ok(response)
}

/// Reads one answer without its length; it begins with the correlation id.
pub(crate) fn answer(stream: &mut impl Read, buffer: &mut Vec<u8>) -> Outcome<()> {
    let mut length = [0; 4];
    read(stream, &mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > ANSWER_MAX {
        return Err(format!("an answer claims {length} bytes").into());
    }
    buffer.resize(length, 0);
    read(stream, buffer)
}

fn read(stream: &mut impl Read, into: &mut [u8]) -> Outcome<()> {
    stream.read_exact(into).map_err(|e| match e.kind() {
        // Linux's word for a timeout.
        ErrorKind::WouldBlock => format!("no answer within {} s", PATIENCE.as_secs()).into(),
        _ => e.into(),
    })
}

/// Sends and waits.
pub(crate) fn call<Q: Request>(stream: &mut TcpStream, version: i16, body: &Q) -> Outcome<Q::Response> {
    stream.write_all(&request(version, body)?)?;
    let mut buffer = Vec::new();
    answer(stream, &mut buffer)?;
    response::<Q>(buffer.into(), version)
}

/// Makes a topic and waits until every partition has a leader.
pub(crate) fn create_topic(
    address: &str,
    name: &str,
    partitions: i32,
    replicas: i16,
    configs: &[(String, String)],
) -> Outcome<()> {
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
        return Err(format!("topic {name} cannot be made: error {} {message}", failed.error_code).into());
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
    Err(format!("topic {name} has partitions without a leader").into())
}

/// The brokers that lead a topic's partitions, each with those it leads.
pub(crate) fn leaders(address: &str, name: &ByteString) -> Outcome<Vec<(String, Vec<i32>)>> {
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
fn serves(address: &str, name: &str) -> Outcome<bool> {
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
pub(crate) fn delete_topic(address: &str, name: &str) -> Outcome<()> {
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
pub(crate) fn produce(topic: &ByteString, acks: i16, batches: Vec<(i32, Bytes)>) -> Outcome<Bytes> {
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
pub(crate) fn fetch(topic: &ByteString, offsets: &[(i32, i64)], wait_ms: i32) -> Outcome<Bytes> {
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

/// How a batch's records are packed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Codec {
    /// Not at all.
    #[default]
    None,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

/// A record batch: a record for each of `times`, which its value of `size` bytes begins with; the
/// rest is `filler`.
///
/// # Errors
/// The codec's.
pub(crate) fn batch(times: &[u64], size: usize, filler: &[u8], codec: Codec) -> Outcome<Bytes> {
    // Records of 1970 would be deleted by retention.
    let wall = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_millis() as i64);
    let mut batch = BatchWriter::new(wall, times.len() * (size + 20));
    for time in times {
        batch.push(wall, None, Some([&time.to_be_bytes()[..], &filler[..size - 8]]), &[]);
    }
    // The codecs' numbers in a batch's attributes.
    let (number, level) = match codec {
        Codec::None => return Ok(batch.finish(NO_PRODUCER)),
        Codec::Lz4 => (3, Level(4)),
        Codec::Zstd => (4, Level(3)),
    };
    let packed = compression::compress(number, level, batch.records())?;
    Ok(batch.finish_compressed(NO_PRODUCER, number, &packed))
}

/// Shows the time that each record of fetched batches begins with; returns the offset after the
/// last whole batch.
pub(crate) fn for_each_time(bytes: &[u8], mut see: impl FnMut(u64)) -> Option<i64> {
    fetched::for_each_value(bytes, |value| {
        see(u64::from_be_bytes(*value.first_chunk()?));
        Some(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_batch_holds_is_found_again() {
        for size in [8, 100, 1000] {
            let times: Vec<u64> = (0..300).map(|n| n * 1_000_003).collect();
            let mut bytes = batch(&times, size, &[b'x'; 1000], Codec::None).expect("packs").to_vec();
            // Behind another batch, and cut inside a third.
            bytes[..8].copy_from_slice(&40_i64.to_be_bytes());
            let cut = batch(&times, size, &[b'x'; 1000], Codec::None).expect("packs");
            bytes.extend_from_slice(&cut[..cut.len() - 1]);
            let mut seen = Vec::new();
            assert_eq!(fetched::next_offset(&bytes), Some(340));
            assert_eq!(for_each_time(&bytes, |t| seen.push(t)), Some(340));
            assert_eq!(seen, times);
        }
    }
}
