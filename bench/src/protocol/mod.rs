//! The protocols of the targets, as far as a load needs them.

pub(crate) mod nats;
mod redis;

use std::{io::BufReader, net::TcpStream};

use bytes::Bytes;
use millrace_client::requests::wire;
use millrace_net::kafka::messages::ProduceRequest;

pub(crate) use self::{nats::Nats, redis::Redis};
use crate::{Outcome, payload, workload::Workload};

/// What a target speaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    /// Kafka's.
    Kafka,
    /// NATS with JetStream: a topic is a stream, and a partition a subject of it.
    Nats,
    /// Redis: a partition is a stream of its own.
    Redis,
}

impl Protocol {
    /// Makes a topic.
    ///
    /// # Errors
    /// The target refuses or fails.
    pub(crate) fn create_topic(
        self,
        address: &str,
        topic: &str,
        w: &Workload,
        configs: &[(String, String)],
    ) -> Outcome<()> {
        match self {
            Self::Kafka => Ok(wire::create_topic(address, topic, w.partitions, w.replicas, configs)?),
            Self::Nats => nats::create_stream(address, topic),
            // The first record makes it.
            Self::Redis => Ok(()),
        }
    }

    /// Deletes a topic, so that its bytes do not stay behind.
    ///
    /// # Errors
    /// The target fails.
    pub(crate) fn delete_topic(self, address: &str, topic: &str, w: &Workload) -> Outcome<()> {
        match self {
            Self::Kafka => Ok(wire::delete_topic(address, topic)?),
            Self::Nats => nats::delete_stream(address, topic),
            Self::Redis => redis::delete(address, topic, w.partitions),
        }
    }
}

/// A connection that produces over a blocking socket. Requests are acknowledged in their order.
pub(crate) trait Producing: Sized {
    /// Connects and introduces the client.
    fn connect(address: &str) -> Outcome<(Self, TcpStream)>;

    /// A request with a record for each time, by partition. A value begins with its time; the rest
    /// is `filler`.
    fn request(&self, topic: &str, w: &Workload, batches: &[(i32, Vec<u64>)], filler: &[u8]) -> Outcome<Bytes>;

    /// Reads the acknowledgement of one request, which had so many records.
    fn acknowledged(answers: &mut BufReader<TcpStream>, records: usize) -> Outcome<()>;
}

/// Kafka's protocol.
pub(crate) struct Kafka;

impl Producing for Kafka {
    fn connect(address: &str) -> Outcome<(Self, TcpStream)> {
        Ok((Self, wire::connect(address)?))
    }

    fn request(&self, topic: &str, w: &Workload, batches: &[(i32, Vec<u64>)], filler: &[u8]) -> Outcome<Bytes> {
        let encode = |(partition, times): &(i32, Vec<u64>)| {
            let batch = payload::batch(times, w.record_bytes, filler, w.compression)?;
            Ok((*partition, batch))
        };
        let batches = batches.iter().map(encode).collect::<Outcome<_>>()?;
        Ok(wire::produce(&topic.into(), w.acks, batches)?)
    }

    fn acknowledged(answers: &mut BufReader<TcpStream>, _records: usize) -> Outcome<()> {
        let mut frame = Vec::new();
        wire::answer(answers, &mut frame)?;
        let response = wire::response::<ProduceRequest>(frame.into(), wire::PRODUCE)?;
        let mut partitions = response.responses.iter().flat_map(|t| &t.partition_responses);
        match partitions.find(|p| p.error_code != 0) {
            Some(p) => {
                let (partition, code) = (p.index, p.error_code);
                Err(format!("the broker answered partition {partition} with error {code}").into())
            }
            None => Ok(()),
        }
    }
}

/// A value: its time, and what fills it.
fn value(time: u64, filler: &[u8]) -> Vec<u8> {
    let mut value = filler.to_vec();
    value[..8].copy_from_slice(&time.to_be_bytes());
    value
}
