//! librdkafka with its default batches, sending as fast as the cluster takes them. The caller must be in the client's
//! network namespace.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use millrace_client::requests::wire;
use rdkafka::{
    ClientConfig, ClientContext,
    producer::{BaseProducer, BaseRecord, DeliveryResult, Producer as _, ProducerContext},
};

use super::{cluster::client_address, network::NODES};
use crate::{Outcome, machine::host::Interrupt};

const TOPIC: &str = "bulk";
const PARTITIONS: i32 = 12;
const RECORD_BYTES: usize = 50_000;
/// The records that go to one partition in a row. They about fill librdkafka's batch of 1 MB.
const BATCH_RECORDS: usize = 19;
/// The client's queue, in KiB.
const QUEUE_KIB: &str = "200000";
/// Pause while the client's queue is full.
const PAUSE: Duration = Duration::from_millis(5);

/// The number of acknowledged records.
#[derive(Default)]
struct Acknowledged(AtomicUsize);

impl ClientContext for Acknowledged {}

impl ProducerContext for Acknowledged {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        self.0.fetch_add(usize::from(result.is_ok()), Ordering::Relaxed);
    }
}

pub(super) fn create_topic() -> Outcome<()> {
    let settings = [
        ("min.insync.replicas", 2),
        // A long case must not fill the disks.
        ("segment.bytes", 64 << 20),
        ("retention.bytes", 256 << 20),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_string()));
    let address = client_address(NODES[0]);
    Ok(wire::create_topic(
        &address,
        TOPIC,
        PARTITIONS,
        NODES.len().try_into()?,
        &settings,
    )?)
}

/// Sends until `end`, and returns the megabytes that were acknowledged per second.
pub(super) fn send_until(end: Instant, interrupt: &Interrupt) -> Outcome<f64> {
    let producer: BaseProducer<Acknowledged> = ClientConfig::new()
        .set("bootstrap.servers", NODES.map(client_address).join(","))
        .set("acks", "all")
        .set("queue.buffering.max.kbytes", QUEUE_KIB)
        .create_with_context(Acknowledged::default())?;
    let value = vec![b'x'; RECORD_BYTES];
    let began = Instant::now();
    let mut sent = 0;
    while Instant::now() < end {
        interrupt.check()?;
        let partition = i32::try_from(sent / BATCH_RECORDS)? % PARTITIONS;
        let record = BaseRecord::<(), _>::to(TOPIC).partition(partition).payload(&value);
        let is_queued = producer.send(record).is_ok();
        sent += usize::from(is_queued);
        producer.poll(if is_queued { Duration::ZERO } else { PAUSE });
    }
    let bytes = producer.context().0.load(Ordering::Relaxed) * RECORD_BYTES;
    Ok(bytes as f64 / 1e6 / began.elapsed().as_secs_f64())
}
