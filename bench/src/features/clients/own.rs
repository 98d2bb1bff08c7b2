//! `millrace-client` with its defaults, except for the producer's linger.

use millrace_client::{Config, Consumer, ConsumerConfig, Producer, ProducerConfig, producer::Record};

use super::{Job, LINGER, Order, TopicReader, Writer};
use crate::{Outcome, features::client::PATIENCE};

pub(super) struct Writing(Producer<Order>);

impl Writer for Writing {
    fn connect(job: Job<'_>) -> Outcome<Self> {
        let settings = ProducerConfig::default().linger(LINGER);
        Ok(Self(Producer::new(&Config::new(job.address), settings)?))
    }

    fn send(&mut self, topic: &str, partition: i32, order: &Order) -> Outcome<()> {
        self.0.send(Record::new(topic, order).partition(partition))?;
        Ok(())
    }

    fn flush(&mut self) -> Outcome<()> {
        Ok(self.0.flush()?)
    }
}

pub(super) struct Reading(Consumer<Order>);

impl TopicReader for Reading {
    fn connect(job: Job<'_>) -> Outcome<Self> {
        let mut consumer = Consumer::new(&Config::new(job.address), ConsumerConfig::new())?;
        consumer.subscribe([job.topic])?;
        Ok(Self(consumer))
    }

    fn next_quantity(&mut self) -> Outcome<u32> {
        let record = self.0.recv_timeout(PATIENCE)?.ok_or("records are missing")?;
        Ok(record.value().ok_or("a record has no value")?.quantity.to_native())
    }
}
