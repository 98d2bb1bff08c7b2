//! The stock clients, and the jobs that they do. The Java client's half is `bench/kafka/Load.java`.
//!
//! A job has no request in flight when its window opens or closes, except for a waiting fetch. So
//! the counts belong to a known number of records.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use rdkafka::{
    Message, Offset,
    consumer::BaseConsumer,
    error::KafkaError,
    producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer},
    types::RDKafkaErrorCode,
};

use super::counters::{Counts, Meter};
use crate::{
    Outcome,
    load::librdkafka::{config, consumer},
    payload::{now_ns, time_in},
    target::end_of_log,
};

/// The topic of all jobs.
pub(super) const TOPIC: &str = "scale";
/// Bytes of a record's value.
pub(super) const RECORD_BYTES: u64 = 1000;
/// Time between the arrival of a lone record and the next, in which the consumer's fetch begins to wait.
pub(super) const PAUSE: Duration = Duration::from_millis(20);
/// Longest wait for a lone record, and longest time of reading a backlog.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// Least number of lone records before the window opens.
const WARM_UP_RECORDS: u64 = 20;
/// Records in a row that go to one partition. They fill a batch of 16 KiB.
const BATCH_RECORDS: u64 = 16;
/// Pause while the producer's queue is full, or acknowledgements are awaited.
const QUEUE_PAUSE: Duration = Duration::from_millis(1);

/// What a client does with the first partitions of [`TOPIC`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Job {
    /// Sends one record at a time to partition 0, and waits until a consumer of all partitions has it.
    Lone,
    /// Sends full batches to the partitions in turn, as fast as possible. A tenth as many records go
    /// before the window opens.
    Produce,
    /// Reads the partitions from offset 0, for at most [`PATIENCE`].
    Read,
}

/// The stock Kafka client that produces and consumes in a case.
pub(super) enum StockClient {
    Librdkafka,
    /// Kafka's own client: the folder of its jars, and that of our compiled class and its log.
    Java {
        jars: PathBuf,
        folder: PathBuf,
    },
}

impl StockClient {
    /// Compiles the Java program into `folder`.
    pub(super) fn java(jars: &Path, folder: PathBuf) -> Outcome<Self> {
        let files = fs::read_dir(jars).map_err(|e| format!("{}: {e}", jars.display()))?;
        if !(files.flatten()).any(|file| file.file_name().to_string_lossy().starts_with("kafka-clients")) {
            return Err(format!("{} has no kafka-clients jar; give Kafka's folder libs", jars.display()).into());
        }
        fs::create_dir_all(&folder)?;
        let source = folder.join("Load.java");
        fs::write(&source, include_str!("../../kafka/Load.java"))?;
        let compiled = Command::new("javac")
            .args(["-proc:none", "-cp", &format!("{}/*", jars.display())])
            .arg(source)
            .output()
            .map_err(|e| format!("javac: {e}; install a JDK of version 25 or later"))?;
        if !compiled.status.success() {
            return Err(format!("javac failed: {}", String::from_utf8_lossy(&compiled.stderr)).into());
        }
        let jars = jars.into();
        Ok(Self::Java { jars, folder })
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Librdkafka => "librdkafka",
            Self::Java { .. } => "Java",
        }
    }

    /// Does a job. Returns what the broker did meanwhile, and for how many records.
    pub(super) fn run(&self, job: Job, work: Work<'_>) -> Outcome<(Counts, u64)> {
        match (self, job) {
            (Self::Librdkafka, Job::Lone) => lone(work),
            (Self::Librdkafka, Job::Produce) => produce(work),
            (Self::Librdkafka, Job::Read) => read(work),
            (Self::Java { jars, folder }, _) => java(jars, folder, job, work),
        }
    }
}

/// The broker and the size of a job.
#[derive(Clone, Copy)]
pub(super) struct Work<'a> {
    pub address: &'a str,
    pub meter: &'a Meter,
    pub partitions: i32,
    pub records: u64,
}

impl Work<'_> {
    fn consumer(&self, name: &str, value: &str) -> Outcome<BaseConsumer> {
        let mut config = config(self.address);
        config.set(name, value);
        let partitions: Vec<i32> = (0..self.partitions).collect();
        consumer(config, TOPIC, &partitions, Offset::Offset(0))
    }
}

type Sender = ThreadedProducer<DefaultProducerContext>;

/// Queues a record whose value begins with `mark`.
fn send(producer: &Sender, partition: i32, mark: u64) -> Outcome<()> {
    let mut value = [b'x'; RECORD_BYTES as usize];
    value[..8].copy_from_slice(&mark.to_be_bytes());
    loop {
        match producer.send(BaseRecord::<(), _>::to(TOPIC).partition(partition).payload(&value[..])) {
            Ok(()) => return Ok(()),
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => thread::sleep(QUEUE_PAUSE),
            Err((error, _)) => return Err(error.into()),
        }
    }
}

fn lone(work: Work<'_>) -> Outcome<(Counts, u64)> {
    let producer: Sender = config(work.address).set("linger.ms", "0").create()?;
    let consumer = work.consumer("enable.partition.eof", "true")?;
    // The end of partition 0 is never reported, because each of its fetches returns a record.
    let mut fetched = BTreeSet::from([0]);
    // Returns the number of partitions that the consumer has fetched so far.
    let mut round_trip = || -> Outcome<usize> {
        let mark = now_ns();
        send(&producer, 0, mark)?;
        loop {
            match consumer.poll(PATIENCE).ok_or("a record did not arrive")? {
                Ok(record) if time_in(record.payload())? == mark => break,
                Ok(_) => {}
                Err(KafkaError::PartitionEOF(partition)) => drop(fetched.insert(partition)),
                Err(error) => return Err(error.into()),
            }
        }
        thread::sleep(PAUSE);
        Ok(fetched.len())
    };
    let (began, mut sent) = (Instant::now(), 1);
    while round_trip()? < work.partitions as usize || sent < WARM_UP_RECORDS {
        sent += 1;
        if began.elapsed() > PATIENCE {
            return Err("the consumer does not fetch all its partitions".into());
        }
    }
    let window = work.meter.open()?;
    (0..work.records).try_for_each(|_| round_trip().map(drop))?;
    Ok((window.close()?, work.records))
}

/// A record that fails is not reported here: the caller compares the broker's count.
fn produce(work: Work<'_>) -> Outcome<(Counts, u64)> {
    let producer: Sender = config(work.address).set("batch.size", "16384").create()?;
    let send_all = |records: u64| -> Outcome<()> {
        (0..records).try_for_each(|n| send(&producer, (n / BATCH_RECORDS % work.partitions as u64) as i32, n))?;
        // `flush` would return up to 100 ms late.
        while producer.in_flight_count() > 0 {
            thread::sleep(QUEUE_PAUSE);
        }
        Ok(())
    };
    send_all(work.records / 10)?;
    let window = work.meter.open()?;
    send_all(work.records)?;
    Ok((window.close()?, work.records))
}

fn read(work: Work<'_>) -> Outcome<(Counts, u64)> {
    let window = work.meter.open()?;
    // By default it stops fetching for a second whenever its queue is full.
    let consumer = work.consumer("fetch.queue.backoff.ms", "10")?;
    let (began, mut received) = (Instant::now(), 0);
    while received < work.records && began.elapsed() < PATIENCE {
        received += u64::from(consumer.poll(PAUSE).transpose()?.is_some());
    }
    Ok((window.close()?, received))
}

/// The program prints `mark RECORDS` where the window opens and where it closes, and each time waits
/// for a line. It ends when its input closes.
fn java(jars: &Path, folder: &Path, job: Job, work: Work<'_>) -> Outcome<(Counts, u64)> {
    let log = folder.join("client.log");
    let mut child = Command::new("java")
        .args(["-Xmx512m", "-cp", &format!("{}/*:{}", jars.display(), folder.display())])
        .args(["Load", work.address, TOPIC, &format!("{job:?}")])
        .args([work.partitions.to_string(), work.records.to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(File::create(&log)?)
        .spawn()
        .map_err(|e| format!("java: {e}"))?;
    let mut input = child.stdin.take().expect("it is piped");
    let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let mut next_mark = || {
        let records = lines.find_map(|line| line.ok()?.strip_prefix("mark ")?.parse::<u64>().ok());
        records.ok_or_else(|| format!("the Java client has failed; {}", end_of_log(&log)))
    };
    let mut measure = || -> Outcome<(Counts, u64)> {
        next_mark()?;
        let window = work.meter.open()?;
        input.write_all(b"\n")?;
        let records = next_mark()?;
        Ok((window.close()?, records))
    };
    let measured = measure();
    drop(input);
    child.wait()?;
    measured
}
