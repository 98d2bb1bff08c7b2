//! `millrace-bench clients`: `millrace-client` and rdkafka write and read the same rkyv archives as
//! fast as they can. Both serialize each value, and validate it before they read it.
//!
//! CPU time is that of this whole process, which does nothing else meanwhile.

mod librdkafka;
mod own;

use std::{
    thread,
    time::{Duration, Instant},
};

use millrace_client::Value;

use super::{Common, Subject};
use crate::{Outcome, process::cpu_time};

/// Partitions of a topic, which get records in turn.
const PARTITIONS: i32 = 8;
/// How long both producers wait for a batch to fill: librdkafka's default.
const LINGER: Duration = Duration::from_millis(5);
/// Records between two readings of the clock.
const STRIDE: u64 = 256;
/// Bytes of the archives.
const SIZES: [usize; 2] = [100, 1000];

/// Options of `clients`.
#[derive(clap::Args)]
pub(crate) struct ClientsOptions {
    #[command(flatten)]
    common: Common,
    /// Rounds after each start that do not count, so that a JVM has compiled the code that it runs.
    #[arg(long, default_value_t = 1)]
    warm_up_rounds: u32,
}

/// The value of a record.
#[derive(rkyv::Archive, rkyv::Serialize, Value)]
#[value(name = "millrace-bench.Order")]
struct Order {
    number: u32,
    price: u32,
    quantity: u32,
    note: String,
}

impl Order {
    /// One whose archive has so many bytes, a multiple of four.
    fn of_size(bytes: usize) -> Self {
        Self {
            number: 0,
            price: 1250,
            quantity: 1,
            note: "x".repeat(bytes - size_of::<ArchivedOrder>()),
        }
    }
}

/// What a client is to do.
#[derive(Clone, Copy)]
struct Job<'a> {
    address: &'a str,
    topic: &'a str,
    time: Duration,
}

/// What it took.
#[derive(Clone, Copy, Default)]
struct Cost {
    records: u64,
    time: Duration,
    cpu: Duration,
}

impl Cost {
    fn cpu_ns_per_record(self) -> f64 {
        self.cpu.as_nanos() as f64 / self.records as f64
    }

    fn thousands_per_s(self) -> f64 {
        self.records as f64 / self.time.as_secs_f64() / 1000.0
    }
}

struct Stopwatch {
    began: Instant,
    cpu: Duration,
}

impl Stopwatch {
    fn start() -> Self {
        Self {
            began: Instant::now(),
            cpu: cpu_time(),
        }
    }

    fn stop(&self, records: u64) -> Cost {
        Cost {
            records,
            time: self.began.elapsed(),
            cpu: cpu_time() - self.cpu,
        }
    }
}

/// A client's producer.
trait Writer: Sized {
    fn connect(job: Job<'_>) -> Outcome<Self>;
    /// Waits only while the client's memory is full.
    fn send(&mut self, topic: &str, partition: i32, order: &Order) -> Outcome<()>;
    /// Waits until all records are acknowledged.
    fn flush(&mut self) -> Outcome<()>;
}

/// A client's consumer of all partitions, from their start.
trait TopicReader: Sized {
    fn connect(job: Job<'_>) -> Outcome<Self>;
    /// Returns the quantity of the next order.
    fn next_quantity(&mut self) -> Outcome<u32>;
}

/// Sends for the job's time. The first record, which waits for the connections, is not counted.
fn write<W: Writer>(job: Job<'_>, mut order: Order) -> Outcome<Cost> {
    let mut writer = W::connect(job)?;
    writer.send(job.topic, 0, &order)?;
    writer.flush()?;
    let (watch, mut records) = (Stopwatch::start(), 0_u64);
    while !records.is_multiple_of(STRIDE) || watch.began.elapsed() < job.time {
        order.number = records as u32;
        writer.send(job.topic, (records % PARTITIONS as u64) as i32, &order)?;
        records += 1;
    }
    writer.flush()?;
    Ok(watch.stop(records))
}

/// Reads `count` records after the first, or for the job's time if that is shorter.
fn read<R: TopicReader>(job: Job<'_>, count: u64) -> Outcome<Cost> {
    let mut reader = R::connect(job)?;
    reader.next_quantity()?;
    let (watch, mut records, mut quantity) = (Stopwatch::start(), 0_u64, 0);
    while records < count && (!records.is_multiple_of(STRIDE) || watch.began.elapsed() < job.time) {
        quantity += u64::from(reader.next_quantity()?);
        records += 1;
    }
    if quantity != records {
        return Err(format!("{records} orders of one piece each add up to {quantity}").into());
    }
    Ok(watch.stop(records))
}

pub(crate) fn run(options: &ClientsOptions) -> Outcome<()> {
    super::run(&options.common, "clients", |subject| {
        for round in 0..options.warm_up_rounds + options.common.rounds {
            for bytes in SIZES {
                let (written, read) = compare(subject, bytes, options.common.time(), round % 2 == 1)?;
                if round >= options.warm_up_rounds {
                    note(subject, &format!("producer, {bytes} B"), written);
                    note(subject, &format!("consumer, {bytes} B"), read);
                }
            }
        }
        Ok(())
    })
}

/// Returns the costs of writing and of reading, each ours first. Both read what ours has written.
fn compare(subject: &Subject, bytes: usize, time: Duration, is_reversed: bool) -> Outcome<([Cost; 2], [Cost; 2])> {
    let writers = [write::<own::Writing>, write::<librdkafka::Writing>];
    let readers = [read::<own::Reading>, read::<librdkafka::Reading>];
    let order = if is_reversed { [1, 0] } else { [0, 1] };
    let address = &subject.broker.address;
    let (mut written, mut read) = ([Cost::default(); 2], [Cost::default(); 2]);
    for writer in order {
        let topic = &subject.create_topic(PARTITIONS)?;
        let job = Job { address, topic, time };
        written[writer] = writers[writer](job, Order::of_size(bytes))?;
        if writer == 0 {
            for reader in order {
                read[reader] = readers[reader](job, written[writer].records)?;
            }
        }
        subject.delete_topic(topic)?;
        // The broker deletes the files in the background.
        thread::sleep(time / 8);
    }
    Ok((written, read))
}

fn note(subject: &mut Subject, what: &str, costs: [Cost; 2]) {
    let figures = [
        ("CPU ns per record", costs.map(Cost::cpu_ns_per_record)),
        ("thousand records/s", costs.map(Cost::thousands_per_s)),
    ];
    for (figure, [ours, theirs]) in figures {
        subject.note(&format!("{what}: {figure}, millrace-client"), ours);
        subject.note(&format!("{what}: {figure}, rdkafka"), theirs);
        subject.note(&format!("{what}: {figure}, millrace-client / rdkafka"), ours / theirs);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archives_have_the_stated_sizes() {
        for bytes in SIZES {
            let archive = rkyv::to_bytes::<rkyv::rancor::Error>(&Order::of_size(bytes)).expect("it serializes");
            assert_eq!(archive.len(), bytes);
        }
    }
}
