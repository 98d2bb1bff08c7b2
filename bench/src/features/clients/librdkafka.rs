//! rdkafka as an application that cares for speed uses it: no allocation for a value, and no thread
//! or future between it and librdkafka.

use std::{sync::OnceLock, thread, time::Duration};

use rdkafka::{
    ClientContext, Message, Offset,
    consumer::BaseConsumer,
    error::KafkaError,
    producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext},
    types::RDKafkaErrorCode,
};
use rkyv::{api::high, rancor, util::AlignedVec};

use super::{ArchivedOrder, Job, LINGER, Order, PARTITIONS, STRIDE, TopicReader, Writer};
use crate::{
    Outcome,
    features::client::PATIENCE,
    load::librdkafka::{config, consumer},
};

/// Pause while acknowledgements are awaited. rdkafka's own timeouts spin for their last millisecond.
const PAUSE: Duration = Duration::from_micros(500);

/// The first record's error, if any has failed.
#[derive(Default)]
struct FirstFailure(OnceLock<KafkaError>);

impl ClientContext for FirstFailure {}

impl ProducerContext for FirstFailure {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Err((error, _)) = result {
            self.0.get_or_init(|| error.clone());
        }
    }
}

pub(super) struct Writing {
    producer: BaseProducer<FirstFailure>,
    buffer: AlignedVec,
}

impl Writing {
    /// Takes the delivery reports of one batch, or pauses if there is none.
    fn wait(&self) -> Outcome<()> {
        let before = self.producer.in_flight_count();
        self.producer.poll(Duration::ZERO);
        if self.producer.in_flight_count() == before {
            thread::sleep(PAUSE);
        }
        (self.producer.context().0.get()).map_or(Ok(()), |error| Err(error.clone().into()))
    }
}

impl Writer for Writing {
    fn connect(job: Job<'_>) -> Outcome<Self> {
        let producer = config(job.address)
            .set("enable.idempotence", "true")
            .set("linger.ms", LINGER.as_millis().to_string())
            .set("delivery.timeout.ms", PATIENCE.as_millis().to_string())
            .create_with_context(FirstFailure::default())?;
        Ok(Self {
            producer,
            buffer: AlignedVec::new(),
        })
    }

    fn send(&mut self, topic: &str, partition: i32, order: &Order) -> Outcome<()> {
        self.buffer.clear();
        high::to_bytes_in::<_, rancor::Error>(order, &mut self.buffer)?;
        if u64::from(order.number).is_multiple_of(STRIDE) {
            self.producer.poll(Duration::ZERO);
        }
        loop {
            let record = BaseRecord::<(), _>::to(topic).partition(partition);
            match self.producer.send(record.payload(&self.buffer[..])) {
                Ok(()) => return Ok(()),
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => self.wait()?,
                Err((error, _)) => return Err(error.into()),
            }
        }
    }

    fn flush(&mut self) -> Outcome<()> {
        while self.producer.in_flight_count() > 0 {
            self.wait()?;
        }
        Ok(())
    }
}

pub(super) struct Reading {
    consumer: BaseConsumer,
    buffer: AlignedVec,
}

impl TopicReader for Reading {
    fn connect(job: Job<'_>) -> Outcome<Self> {
        let mut config = config(job.address);
        // By default it stops fetching for a second whenever its queue is full.
        config.set("fetch.queue.backoff.ms", "10");
        let partitions: Vec<i32> = (0..PARTITIONS).collect();
        Ok(Self {
            consumer: consumer(config, job.topic, &partitions, Offset::Beginning)?,
            buffer: AlignedVec::new(),
        })
    }

    fn next_quantity(&mut self) -> Outcome<u32> {
        let record = self.consumer.poll(PATIENCE).ok_or("records are missing")??;
        let mut value = record.payload().ok_or("a record has no value")?;
        // As our consumer does, it copies only the values that are not aligned.
        if !value.as_ptr().cast::<ArchivedOrder>().is_aligned() {
            self.buffer.clear();
            self.buffer.extend_from_slice(value);
            value = &self.buffer;
        }
        Ok(rkyv::access::<ArchivedOrder, rancor::Error>(value)?
            .quantity
            .to_native())
    }
}
