//! A producer and a consumer of `millrace-client`, with its defaults except for what a case names.

use std::time::Duration;

use millrace_client::{
    Config, Consumer, ConsumerConfig, Producer, ProducerConfig, Transport,
    consumer::{Seek, TopicPartition},
    network::Route,
    producer::Record,
};

use super::{
    cases::Case,
    timing::{Ends, POLL, Receiver, Sender},
};
use crate::{Outcome, payload::time_in};

/// Connects both to a topic of one partition. The consumer starts at its end.
pub(super) fn connect(address: &str, topic: &str, case: Case, is_pushed: bool) -> Outcome<Ends> {
    let spin = if case.spins { POLL } else { Duration::ZERO };
    let config = Config::new(address).transport(case.transport).spin(spin);
    let mut consumer = Consumer::new(&config, ConsumerConfig::new().push(is_pushed))?;
    consumer.assign([(TopicPartition::new(topic, 0), Seek::End)])?;
    let sender = Producing {
        producer: Producer::new(&config, ProducerConfig::default())?,
        topic: topic.to_owned(),
        case,
    };
    let receiver = Consuming {
        consumer,
        case,
        is_pushed,
    };
    Ok((Box::new(sender), Box::new(receiver)))
}

struct Producing {
    producer: Producer,
    topic: String,
    case: Case,
}

impl Sender for Producing {
    fn send(&mut self, value: &[u8]) -> Outcome<()> {
        self.producer.send(Record::new(&self.topic, value).partition(0))?;
        Ok(())
    }

    fn poll(&mut self) -> Outcome<()> {
        // An application that sleeps leaves that to the client.
        if self.case.spins {
            self.producer.poll();
        }
        Ok(())
    }

    fn check(&mut self) -> Outcome<()> {
        self.producer.flush()?;
        check_transport(&self.producer.transports(), self.case)
    }
}

struct Consuming {
    consumer: Consumer,
    case: Case,
    is_pushed: bool,
}

impl Receiver for Consuming {
    fn receive(&mut self) -> Outcome<Option<u64>> {
        let record = match self.case.spins {
            true => self.consumer.try_recv()?,
            false => self.consumer.recv_timeout(POLL)?,
        };
        record.map(|record| time_in(record.value())).transpose()
    }

    fn check(&mut self) -> Outcome<()> {
        if self.is_pushed && self.consumer.stats().pushes == 0 {
            return Err("the broker pushed no records".into());
        }
        check_transport(&self.consumer.transports(), self.case)
    }
}

/// The client falls back to TCP in silence, which must not be measured under another name.
fn check_transport(used: &[(Route, Transport)], case: Case) -> Outcome<()> {
    match used.iter().any(|(_, transport)| *transport == case.transport) {
        true => Ok(()),
        false => Err(format!("the client did not get {:?}; it uses {used:?}", case.transport).into()),
    }
}
