//! `millrace-bench transactions`: closed loops on one partition, with records of 1 KB.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use millrace_client::requests::wire;
use millrace_records::fetched;

use super::{
    Common, Subject,
    client::{self, LedPartition, PATIENCE, Producer, RECORD},
    ms, unique_name,
};
use crate::Outcome;

/// Records of a batch when the producer sends as fast as it can.
const BATCH: u32 = 64;
/// Length of a transaction then.
const SPAN: Duration = Duration::from_millis(100);
/// Producers that run side by side for the warm-up and for many transactions.
const PRODUCERS: u32 = 32;

/// Options of `transactions`.
#[derive(clap::Args)]
pub(crate) struct TransactionsOptions {
    #[command(flatten)]
    common: Common,
    /// Seconds of transactions after each start, so that a JVM has compiled the code that it runs.
    #[arg(long, default_value_t = 15)]
    warm_up: u64,
    /// On one node, so many transactions are compared with ten times as many.
    #[arg(long, default_value_t = 1600)]
    count: u32,
}

pub(crate) fn run(options: &TransactionsOptions) -> Outcome<()> {
    let time = options.common.time();
    super::run(&options.common, "transactions", |subject| {
        let warm = Instant::now() + Duration::from_secs(options.warm_up);
        subject.with_partition(|p| side_by_side(p, |_| Instant::now() < warm))?;
        for _ in 0..options.common.rounds {
            one_record_each(subject, time)?;
            throughput(subject, time)?;
        }
        match subject.broker.pids.len() {
            0 | 1 => ten_times(subject, options.count),
            // Without one of two nodes there is no quorum.
            2 => Ok(()),
            _ => failover(subject),
        }
    })
}

fn one_record_each(subject: &mut Subject, time: Duration) -> Outcome<()> {
    let (mut ends, took) = subject.with_partition(|partition| {
        let mut producer = Producer::new(partition, Some(unique_name()), BATCH)?;
        let (mut ends, began) = (Vec::new(), Instant::now());
        while began.elapsed() < time {
            producer.send(0..1)?;
            ends.push(producer.end(true)?);
        }
        Ok((ends, began.elapsed()))
    })?;
    ends.sort_unstable();
    subject.note(
        "transactions/s, one record each",
        ends.len() as f64 / took.as_secs_f64(),
    );
    subject.note("EndTxn p50, ms", ms(ends[ends.len() / 2]));
    subject.note("EndTxn p99, ms", ms(ends[ends.len() * 99 / 100]));
    Ok(())
}

/// Writes as fast as possible, and returns MB/s.
fn stream(partition: &LedPartition, is_transactional: bool, time: Duration) -> Outcome<f64> {
    let mut producer = Producer::new(partition, is_transactional.then(unique_name), BATCH)?;
    let (mut bytes, began) = (0, Instant::now());
    while began.elapsed() < time {
        let opened = Instant::now();
        while opened.elapsed() < SPAN {
            producer.send(0..BATCH)?;
            bytes += BATCH as usize * RECORD;
        }
        if is_transactional {
            producer.end(true)?;
        }
    }
    producer.flush()?;
    Ok(bytes as f64 / 1e6 / began.elapsed().as_secs_f64())
}

/// Reads a partition from its start up to the high watermark, and returns how long that took.
fn read(partition: &LedPartition, is_committed: bool) -> Outcome<Duration> {
    let mut stream = wire::connect(&partition.leader)?;
    let (mut offset, began) = (0, Instant::now());
    while began.elapsed() < PATIENCE {
        let data = partition.fetch(&mut stream, offset, 1 << 20, is_committed)?;
        offset = data.records.and_then(|r| fetched::next_offset(&r)).unwrap_or(offset);
        if offset >= data.high_watermark {
            return Ok(began.elapsed());
        }
    }
    Err(format!("a consumer is stuck at offset {offset}").into())
}

fn throughput(subject: &mut Subject, time: Duration) -> Outcome<()> {
    let plain = subject.with_partition(|partition| stream(partition, false, time))?;
    let (transactional, reads) = subject.with_partition(|partition| {
        let rate = stream(partition, true, time)?;
        // The first read finds other things in the caches than later ones.
        read(partition, true)?;
        let mut took = [Duration::ZERO; 2];
        while took[0] + took[1] < time {
            for is_committed in [false, true, true, false] {
                took[usize::from(is_committed)] += read(partition, is_committed)?;
            }
        }
        Ok((rate, took[0].div_duration_f64(took[1])))
    })?;
    subject.note("idempotent producer, MB/s", plain);
    subject.note("transactions of 100 ms, MB/s", transactional);
    subject.note("transactions of 100 ms / idempotent producer", transactional / plain);
    subject.note("read_committed / read_uncommitted", reads);
    Ok(())
}

/// Runs producers of one record per transaction, which abort every second one, while `goes_on` says so
/// for their number of transactions. Then reads the partition, and returns how long both took.
fn side_by_side(partition: &LedPartition, goes_on: impl Fn(u32) -> bool + Sync) -> Outcome<Duration> {
    let producers = (0..PRODUCERS).map(|_| Producer::new(partition, Some(unique_name()), BATCH));
    let (producers, began) = (producers.collect::<Outcome<Vec<_>>>()?, Instant::now());
    let work = |mut producer: Producer<'_>| {
        (0..).take_while(|n| goes_on(*n)).try_for_each(|n| {
            producer.send(0..1)?;
            producer.end(n % 2 == 0).map(drop)
        })
    };
    thread::scope(|scope| {
        let threads: Vec<_> = producers.into_iter().map(|p| scope.spawn(|| work(p))).collect();
        (threads.into_iter()).try_for_each(|t| t.join().map_err(|_| "a producer's thread panicked")?)
    })?;
    read(partition, true)?;
    Ok(began.elapsed())
}

fn ten_times(subject: &mut Subject, count: u32) -> Outcome<()> {
    let each = count.div_ceil(PRODUCERS).max(1);
    let few = subject.with_partition(|p| side_by_side(p, |n| n < each))?;
    let many = subject.with_partition(|p| side_by_side(p, |n| n / 10 < each))?;
    subject.note("time for ten times the transactions", many.div_duration_f64(few));
    Ok(())
}

/// Kills the coordinator of a busy producer, whose partition another node leads. The cluster lacks
/// that node afterwards.
fn failover(subject: &mut Subject) -> Outcome<()> {
    let (topic, id) = (subject.create_topic(6)?, unique_name());
    let (node, address) = client::coordinator(&mut wire::connect(&subject.broker.address)?, &id)?;
    let partitions = LedPartition::all(&subject.broker.address, &topic)?;
    let partition = (partitions.iter().find(|p| p.leader != address)).ok_or("one node leads all partitions")?;
    let (mut producer, is_over) = (
        Producer::new(partition, Some(id.clone()), BATCH)?,
        AtomicBool::new(false),
    );
    let mut watch = || -> Outcome<(Duration, Duration)> {
        let mut stream = wire::connect(&partition.leader)?;
        thread::sleep(Duration::from_secs(1));
        subject.running.kill(node)?;
        let (killed, mut moved) = (Instant::now(), Instant::now());
        let (mut stable, mut stall, mut election) = (0, Duration::ZERO, None);
        // Until it has moved a second after the election: it may stop more than once.
        while election.is_none_or(|after| moved < killed + after + Duration::from_secs(1)) {
            if killed.elapsed() > PATIENCE {
                return Err(format!("the last stable offset is stuck at {stable}").into());
            }
            let now = partition.fetch(&mut stream, stable, 1, true)?.last_stable_offset;
            if std::mem::replace(&mut stable, now) != now {
                stall = stall.max(std::mem::replace(&mut moved, Instant::now()).elapsed());
            }
            if election.is_none() && client::coordinator(&mut stream, &id)?.0 != node {
                election = Some(killed.elapsed());
            }
            thread::sleep(Duration::from_millis(2));
        }
        Ok((stall, election.unwrap_or_default()))
    };
    let (stall, election) = thread::scope(|scope| {
        let producing = scope.spawn(|| -> Outcome<()> {
            while !is_over.load(Ordering::Acquire) {
                producer.send(0..1)?;
                producer.end(true)?;
            }
            Ok(())
        });
        let watched = watch();
        is_over.store(true, Ordering::Release);
        producing.join().map_err(|_| "a producer's thread panicked")??;
        watched
    })?;
    subject.note("kill -9 of the coordinator: until another is named, ms", ms(election));
    subject.note(
        "kill -9 of the coordinator: stall of the last stable offset, ms",
        ms(stall),
    );
    Ok(())
}
