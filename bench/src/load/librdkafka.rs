//! librdkafka, the client that most languages wrap, with its defaults except for what the workload
//! says.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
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

use super::{BEHIND_MAX, Produced, Schedule, Share, Times, filler, histogram, partition_of, sleep_until};
use crate::{
    Outcome,
    payload::{Codec, now_ns},
    workload::Workload,
};

/// Pause while the client's queue is full.
const QUEUE_FULL: Duration = Duration::from_micros(200);
/// Longest wait of a consumer for the next record.
const POLL: Duration = Duration::from_millis(100);

struct Acknowledged {
    latency: Histogram<u64>,
    /// All records, and those of the measured time.
    records: (u64, u64),
    error: Option<String>,
}

/// Told by the client of each record that was acknowledged or has failed.
struct Acknowledgements {
    times: Times,
    /// Whether the load has a schedule.
    is_scheduled: bool,
    seen: Arc<Mutex<Acknowledged>>,
}

impl ClientContext for Acknowledgements {}

impl ProducerContext for Acknowledgements {
    /// When the record was due, in nanoseconds.
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, due: usize) {
        let (now, due) = (now_ns(), due as u64);
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err((error, _)) = result {
            seen.error.get_or_insert_with(|| error.to_string());
            return;
        }
        seen.records.0 += 1;
        let counts_at = if self.is_scheduled { due } else { now };
        if counts_at >= self.times.measure_from && counts_at < self.times.end {
            seen.latency.saturating_record(now.saturating_sub(due));
            seen.records.1 += 1;
        }
    }
}

fn config(address: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", address);
    config
}

/// Produces a share through a client of its own ([`Produce`](super::Produce)).
pub(super) fn produce(
    address: &str,
    topic: &ByteString,
    w: &Workload,
    share: &Share,
    times: Times,
    produced: &AtomicU64,
) -> Outcome<Produced> {
    let seen = Arc::new(Mutex::new(Acknowledged {
        latency: histogram()?,
        records: (0, 0),
        error: None,
    }));
    let context = Acknowledgements {
        times,
        is_scheduled: w.rate > 0,
        seen: Arc::clone(&seen),
    };
    let codec = match w.compression {
        Codec::None => "none",
        Codec::Lz4 => "lz4",
        Codec::Zstd => "zstd",
    };
    let producer: ThreadedProducer<Acknowledgements> = config(address)
        .set("acks", w.acks.to_string())
        .set("linger.ms", (w.linger_us as f64 / 1000.0).to_string())
        .set("batch.size", w.batch_bytes.to_string())
        .set("compression.type", codec)
        .set("max.in.flight.requests.per.connection", w.in_flight.to_string())
        .create_with_context(context)?;
    let mut value = filler(w, share.index as u64 + 1);
    let give_up = times.end + BEHIND_MAX.as_nanos() as u64;
    // False if the target is too far behind.
    let mut send = |n: u64, due: u64| -> Outcome<bool> {
        value[..8].copy_from_slice(&due.to_be_bytes());
        loop {
            let record = BaseRecord::<(), _, _>::with_opaque_to(topic, due as usize)
                .partition(partition_of(w, n))
                .payload(&value[..]);
            match producer.send(record) {
                Ok(()) => return Ok(true),
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => {}
                Err((error, _)) => return Err(error.into()),
            }
            if now_ns() >= give_up {
                return Ok(false);
            }
            thread::sleep(QUEUE_FULL);
        }
    };
    let mut lag = histogram()?;
    let mut due = 0;
    if w.rate == 0 {
        sleep_until(times.begin);
        while now_ns() < times.end && send(due, now_ns())? {
            due += 1;
        }
    } else {
        let _ = std::fs::write("/proc/thread-self/timerslack_ns", "1000");
        let schedule = Schedule::new(w, share.index, times);
        due = schedule.total;
        for n in 0..schedule.total {
            let due_at = schedule.due_at(n);
            if due_at > now_ns() {
                sleep_until(due_at);
                if due_at >= times.measure_from {
                    lag.saturating_record(now_ns().saturating_sub(due_at).max(1_000));
                }
            }
            if !send(n, due_at)? {
                break;
            }
        }
    }
    // What is not acknowledged by then counts as not sent.
    let _ = producer.flush(BEHIND_MAX);
    let seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(error) = &seen.error {
        return Err(format!("a record was not acknowledged: {error}").into());
    }
    let (sent, acknowledged) = seen.records;
    produced.fetch_add(sent, Ordering::AcqRel);
    Ok(Produced {
        latency: seen.latency.clone(),
        lag,
        acknowledged,
        due,
        sent,
    })
}

/// Consumes partitions through a client of its own ([`Consume`](super::Consume)).
pub(super) fn consume(
    address: &str,
    topic: &ByteString,
    partitions: &[i32],
    times: Times,
    done: &AtomicBool,
) -> Outcome<(Histogram<u64>, u64)> {
    // Assigning partitions needs a group, too.
    let consumer: BaseConsumer = config(address)
        .set("group.id", "millrace-bench")
        .set("enable.auto.commit", "false")
        .create()?;
    let mut assigned = TopicPartitionList::new();
    for partition in partitions {
        assigned.add_partition_offset(topic, *partition, Offset::Beginning)?;
    }
    consumer.assign(&assigned)?;
    let mut latency = histogram()?;
    let mut received = 0;
    loop {
        let last = done.load(Ordering::Acquire);
        match consumer.poll(POLL) {
            Some(record) => {
                let now = now_ns();
                let record = record?;
                let time = record.payload().and_then(|value| value.first_chunk());
                let time = u64::from_be_bytes(*time.ok_or("a record without its time")?);
                received += 1;
                if time >= times.measure_from && time < times.end {
                    latency.saturating_record(now.saturating_sub(time));
                }
            }
            None if last => return Ok((latency, received)),
            None => {}
        }
    }
}
