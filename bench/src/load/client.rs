//! `millrace-client`, with its defaults except for what the workload says.

use std::{
    sync::{
        atomic::{AtomicBool, AtomicU64},
        mpsc,
    },
    thread,
    time::Duration,
};

use bytestring::ByteString;
use hdrhistogram::Histogram;
use millrace_client::{
    Config, Consumer, ConsumerConfig, Delivery, Producer, ProducerConfig, Security, Transport,
    consumer::{Seek, TopicPartition},
    producer::{Acks, Compression, Record},
};

use super::{
    Produced, Share, Times,
    records::{Acknowledged, POLL, receive_all, send_all},
};
use crate::{
    Outcome,
    payload::{Codec, time_in},
    target::Endpoint,
    tls,
    workload::Workload,
};

/// Produces a share through a client of its own ([`Produce`](super::Produce)).
pub(super) fn produce(
    to: &Endpoint,
    topic: &ByteString,
    w: &Workload,
    share: &Share,
    times: Times,
    produced: &AtomicU64,
) -> Outcome<Produced> {
    let producer: Producer = Producer::new(&config(to)?, settings(w))?;
    producer.partitions(topic)?;
    // The producer's memory limits how many records wait here.
    let (sent, deliveries) = mpsc::channel::<(Delivery, u64)>();
    let time_deliveries = || -> Outcome<Acknowledged> {
        let mut seen = Acknowledged::new(w, times)?;
        for (delivery, due) in deliveries {
            producer.wait(&delivery)?;
            seen.note(due);
        }
        Ok(seen)
    };
    thread::scope(|scope| {
        let timer = scope.spawn(time_deliveries);
        let sending = send_all(w, share, times, |partition, value, due| {
            match producer.try_send(Record::new(topic, value).partition(partition)) {
                Ok(delivery) => sent.send((delivery, due))?,
                Err(error) if error.is_retriable() => return Ok(false),
                Err(error) => return Err(error.into()),
            }
            Ok(true)
        });
        drop(sent);
        // The broker's error says more than that sending ended.
        let seen = timer.join().map_err(|_| "a receiver's thread panicked")??;
        Ok(seen.produced(sending?, produced))
    })
}

fn config(to: &Endpoint) -> Outcome<Config> {
    let config = Config::new(&to.address);
    Ok(match &to.trusted {
        Some(trusted) => config.security(Security::default().with_tls(tls::client_config(trusted)?)),
        None => config,
    })
}

fn settings(w: &Workload) -> ProducerConfig {
    let acks = match w.acks {
        0 => Acks::None,
        1 => Acks::Leader,
        _ => Acks::All,
    };
    let compression = match w.compression {
        Codec::None => Compression::None,
        Codec::Lz4 => Compression::Lz4,
        Codec::Zstd => Compression::Zstd,
    };
    // As the other clients; the floor has no producer ids.
    (ProducerConfig::default().idempotence(false))
        .acks(acks)
        .compression(compression)
        .linger(Duration::from_micros(w.linger_us))
        .batch_bytes(w.batch_bytes)
        .in_flight_max(w.in_flight)
}

/// Consumes partitions by the fastest way that the broker offers ([`Consume`](super::Consume)).
pub(super) fn consume(
    to: &Endpoint,
    topic: &ByteString,
    partitions: &[i32],
    times: Times,
    done: &AtomicBool,
) -> Outcome<(Histogram<u64>, u64)> {
    let consumer = Consumer::new(&config(to)?, ConsumerConfig::new())?;
    read(consumer, topic, partitions, times, done)
}

/// Consumes partitions with Fetch over TCP, so that every broker gets the same requests
/// ([`Consume`](super::Consume)).
pub(super) fn fetch(
    to: &Endpoint,
    topic: &ByteString,
    partitions: &[i32],
    times: Times,
    done: &AtomicBool,
) -> Outcome<(Histogram<u64>, u64)> {
    let config = config(to)?.transport(Transport::Tcp);
    let consumer = Consumer::new(&config, ConsumerConfig::new().push(false))?;
    read(consumer, topic, partitions, times, done)
}

fn read(
    mut consumer: Consumer,
    topic: &ByteString,
    partitions: &[i32],
    times: Times,
    done: &AtomicBool,
) -> Outcome<(Histogram<u64>, u64)> {
    consumer.assign(
        partitions
            .iter()
            .map(|p| (TopicPartition::new(topic.clone(), *p), Seek::Start)),
    )?;
    receive_all(times, done, || {
        let record = consumer.recv_timeout(POLL)?;
        record.map(|record| time_in(record.value())).transpose()
    })
}
