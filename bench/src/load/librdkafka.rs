//! librdkafka, the client that most languages wrap, with its defaults except for what the workload
//! says.

use std::sync::{
    Mutex, OnceLock, PoisonError,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use bytestring::ByteString;
use hdrhistogram::Histogram;
use rdkafka::{
    ClientConfig, ClientContext, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    error::KafkaError,
    producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer},
    types::RDKafkaErrorCode,
};

use super::{
    BEHIND_MAX, Produced, Share, Times,
    records::{Acknowledged, POLL, receive_all, send_all},
    sleep_until,
};
use crate::{
    Outcome, catch_up,
    payload::{Codec, now_ns, time_in},
    target::Endpoint,
    workload::Workload,
};

/// Told by the client of each record that was acknowledged or has failed.
struct Acknowledgements {
    seen: Mutex<Acknowledged>,
    error: OnceLock<String>,
}

impl ClientContext for Acknowledgements {}

impl ProducerContext for Acknowledgements {
    /// When the record was due, in nanoseconds.
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, due: usize) {
        match result {
            Ok(_) => (self.seen.lock().unwrap_or_else(PoisonError::into_inner)).note(due as u64),
            Err((error, _)) => drop(self.error.set(error.to_string())),
        }
    }
}

/// The defaults, for a broker at this address.
pub(crate) fn config(address: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", address);
    config
}

/// A consumer of some partitions that commits nothing.
pub(crate) fn consumer(
    mut config: ClientConfig,
    topic: &str,
    partitions: &[i32],
    from: Offset,
) -> Outcome<BaseConsumer> {
    // Assigning partitions needs a group, too.
    let consumer: BaseConsumer = config
        .set("group.id", "millrace-bench")
        .set("enable.auto.commit", "false")
        .create()?;
    let mut assigned = TopicPartitionList::new();
    for partition in partitions {
        assigned.add_partition_offset(topic, *partition, from)?;
    }
    consumer.assign(&assigned)?;
    Ok(consumer)
}

/// Produces a share through a client of its own ([`Produce`](super::Produce)).
pub(super) fn produce(
    to: &Endpoint,
    topic: &ByteString,
    w: &Workload,
    share: &Share,
    times: Times,
    produced: &AtomicU64,
) -> Outcome<Produced> {
    let context = Acknowledgements {
        seen: Mutex::new(Acknowledged::new(w, times)?),
        error: OnceLock::new(),
    };
    let codec = match w.compression {
        Codec::None => "none",
        Codec::Lz4 => "lz4",
        Codec::Zstd => "zstd",
    };
    let producer: ThreadedProducer<Acknowledgements> = config(&to.address)
        .set("acks", w.acks.to_string())
        .set("linger.ms", (w.linger_us as f64 / 1000.0).to_string())
        .set("batch.size", w.batch_bytes.to_string())
        .set("compression.type", codec)
        .set("max.in.flight.requests.per.connection", w.in_flight.to_string())
        .create_with_context(context)?;
    let sent = send_all(w, share, times, |partition, value, due| {
        let record = BaseRecord::<(), _, _>::with_opaque_to(topic, due as usize).partition(partition);
        match producer.send(record.payload(value)) {
            Ok(()) => Ok(true),
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => Ok(false),
            Err((error, _)) => Err(error.into()),
        }
    })?;
    // What is not acknowledged by then counts as not sent.
    let _ = producer.flush(BEHIND_MAX);
    let Acknowledgements { seen, error } = &**producer.context();
    if let Some(error) = error.get() {
        return Err(format!("a record was not acknowledged: {error}").into());
    }
    let seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(seen.produced(sent, produced))
}

/// Consumes partitions through a client of its own ([`Consume`](super::Consume)).
pub(super) fn consume(
    to: &Endpoint,
    topic: &ByteString,
    partitions: &[i32],
    times: Times,
    done: &AtomicBool,
) -> Outcome<(Histogram<u64>, u64)> {
    let consumer = consumer(config(&to.address), topic, partitions, Offset::Beginning)?;
    receive_all(times, done, || {
        consumer.poll(POLL).map(|record| time_in(record?.payload())).transpose()
    })
}

/// As [`catch_up::read`], through a client of its own. Only the values count as bytes.
pub(super) fn read_backlog(
    from: &Endpoint,
    topic: &ByteString,
    partitions: &[i32],
    records: i64,
    begin: u64,
    stop: &AtomicBool,
) -> Outcome<catch_up::Read> {
    let mut config = config(&from.address);
    // By default the client pauses for a second whenever its queue is full.
    config.set("fetch.queue.backoff.ms", "1");
    sleep_until(begin);
    let consumer = consumer(config, topic, partitions, Offset::Offset(0))?;
    let mut read = catch_up::Read::default();
    let mut unread = records * partitions.len() as i64;
    while unread > 0 && !stop.load(Ordering::Acquire) {
        if let Some(record) = consumer
            .poll(POLL)
            .transpose()?
            .filter(|record| record.offset() < records)
        {
            read.bytes += record.payload_len() as u64;
            unread -= 1;
        }
    }
    read.nanoseconds = now_ns() - begin;
    Ok(read)
}
