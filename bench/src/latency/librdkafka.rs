//! A producer and a consumer of librdkafka, set up for low latency.

use std::time::Duration;

use rdkafka::{
    Message, Offset,
    consumer::BaseConsumer,
    producer::{BaseProducer, BaseRecord},
};

use super::timing::{Ends, POLL, Receiver, Sender};
use crate::{
    Outcome,
    load::librdkafka::{config, consumer},
    payload::time_in,
};

/// Connects both to a topic of one partition. The consumer starts at its end.
pub(super) fn connect(address: &str, topic: &str) -> Outcome<Ends> {
    let mut config = config(address);
    config.set("socket.nagle.disable", "true");
    let consumer = consumer(config.clone(), topic, &[0], Offset::End)?;
    let sender = Producing {
        producer: config.set("linger.ms", "0").create()?,
        topic: topic.to_owned(),
    };
    Ok((Box::new(sender), Box::new(consumer)))
}

struct Producing {
    producer: BaseProducer,
    topic: String,
}

impl Sender for Producing {
    fn send(&mut self, value: &[u8]) -> Outcome<()> {
        let record = BaseRecord::<(), _>::to(&self.topic).partition(0).payload(value);
        Ok(self.producer.send(record).map_err(|(error, _)| error)?)
    }

    fn poll(&mut self) -> Outcome<()> {
        self.producer.poll(Duration::ZERO);
        Ok(())
    }
}

impl Receiver for BaseConsumer {
    fn receive(&mut self) -> Outcome<Option<u64>> {
        self.poll(POLL).map(|record| time_in(record?.payload())).transpose()
    }
}
