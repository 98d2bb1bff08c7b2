//! The load generator. It is an open loop: each producer sends by a schedule that does not depend
//! on responses, and a record's latency counts from the time at which it was due, however late it
//! was sent.
//!
//! With `rate = 0` it is a closed loop.

mod client;
mod java;
#[cfg(feature = "rdkafka")]
pub(crate) mod librdkafka;
mod own;
mod records;
mod tail;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use bytestring::ByteString;
use hdrhistogram::Histogram;
use millrace_client::requests::wire;

pub(crate) use self::tail::Tail;
use self::tail::{Span, Watch};
use crate::{
    Outcome, catch_up,
    payload::{Codec, now_ns},
    protocol::{Kafka, Nats, Protocol, Redis},
    target::{Broker, Endpoint},
    workload::{Client, Workload},
};

/// Lateness of the generator itself (99th percentile) above which a run is invalid.
const LAG_MAX_NS: u64 = 2_000_000;
/// Share of the schedule that must have been sent.
const SENT_MIN: f64 = 0.995;
/// How far behind its schedule a target may fall before it is given up.
pub(crate) const BEHIND_MAX: Duration = Duration::from_secs(3);

/// What a load found out.
pub(crate) struct Measured {
    /// Produce latency in nanoseconds, by record.
    pub produce: Histogram<u64>,
    /// From intended sending to receipt by a consumer, in nanoseconds, by record and consumer.
    pub end_to_end: Histogram<u64>,
    /// Records acknowledged in the measured time.
    pub records: u64,
    /// Seconds measured.
    pub seconds: f64,
    /// Megabytes per second that readers of the backlog got together.
    pub catch_up_mb_per_s: Option<f64>,
    /// Bytes that they got together.
    pub read_bytes: u64,
    /// Why the run is invalid, if it is.
    pub invalid: Option<String>,
    /// The generator's own lateness, 99th percentile, in nanoseconds.
    pub lag_p99: u64,
    /// Causes of the slowest acknowledgements, if the workload asks for them.
    pub tail: Option<Tail>,
}

/// Times of a run, on the clock of [`now_ns`].
#[derive(Clone, Copy)]
struct Times {
    begin: u64,
    measure_from: u64,
    end: u64,
}

/// An empty histogram of latencies in nanoseconds.
pub(crate) fn histogram() -> Outcome<Histogram<u64>> {
    Ok(Histogram::new_with_bounds(1_000, 600_000_000_000, 3)?)
}

/// Produces one connection's or client's share until the end.
type Produce = fn(&Endpoint, &ByteString, &Workload, &Share, Times, &AtomicU64) -> Outcome<Produced>;
/// Reads everything of some partitions until told that there is no more. Returns latency and the
/// records received.
type Consume = fn(&Endpoint, &ByteString, &[i32], Times, &AtomicBool) -> Outcome<(Histogram<u64>, u64)>;

/// The functions of a client. [`Target::takes`](crate::target::Target::takes) has nothing consumed
/// from targets that do not speak Kafka's protocol.
fn driver(protocol: Protocol, client: Client) -> (Produce, Consume) {
    match (client, protocol) {
        #[cfg(feature = "rdkafka")]
        (Client::Librdkafka, _) => (librdkafka::produce, librdkafka::consume),
        (Client::Millrace, _) => (client::produce, client::consume),
        (Client::Java, _) => (java::produce, client::fetch),
        (_, Protocol::Kafka) => (own::produce::<Kafka>, client::fetch),
        (_, Protocol::Nats) => (own::produce::<Nats>, client::fetch),
        (_, Protocol::Redis) => (own::produce::<Redis>, client::fetch),
    }
}

/// Runs a workload on a topic that is there. `on_measure` is called when the warm-up is over, and
/// again at the end.
///
/// # Errors
/// A connection or the broker failed.
pub(crate) fn run(broker: &Broker, topic: &str, w: &Workload, mut on_measure: impl FnMut()) -> Outcome<Measured> {
    let address = broker.address.as_str();
    let mut idle = Vec::with_capacity(w.idle_connections);
    for _ in 0..w.idle_connections {
        idle.push(wire::connect(address)?);
    }
    let topic = ByteString::from(topic);
    let (produce, consume) = driver(broker.protocol, w.client);
    let mut leaders = match (w.client, broker.protocol) {
        // Each producer and consumer has a connection to each broker that leads partitions.
        (Client::Own, Protocol::Kafka) => (wire::leaders(address, &topic)?.into_iter())
            .map(|(address, led)| (Endpoint::plain(address), led))
            .collect(),
        // A client library finds the leaders itself.
        _ => vec![(
            Endpoint::plain(address.to_owned()),
            (0..w.partitions).collect::<Vec<_>>(),
        )],
    };
    let mut backlog = 0;
    if w.backlog_mb > 0 {
        for (leader, led) in &leaders {
            let bytes = w.backlog_mb * 1_000_000 * led.len() as u64 / w.partitions as u64;
            backlog = catch_up::fill(&leader.address, &topic, led, bytes)?;
        }
        catch_up::settle(w.keep_page_cache);
    }
    if w.tls {
        leaders[0].0 =
            (broker.encrypted.clone()).ok_or("a workload with tls needs `compare`, which starts the listener")?;
    }
    let begin = now_ns() + 100_000_000;
    let measure_from = begin + w.warm_up * 1_000_000_000;
    let times = Times {
        begin,
        measure_from,
        end: measure_from + w.seconds * 1_000_000_000,
    };
    // Consumers begin at the end of an empty topic, which is its beginning, and stop when they have
    // seen everything.
    let produced = Arc::new(AtomicU64::new(0));
    let done = Arc::new(AtomicBool::new(false));
    let mut consumers = Vec::new();
    for (index, (address, led)) in (0..w.consumers).flat_map(|i| leaders.iter().map(move |l| (i, l))) {
        let partitions: Vec<i32> = led
            .iter()
            .copied()
            .filter(|p| w.fan_out || *p as usize % w.consumers == index)
            .collect();
        if !partitions.is_empty() {
            let (address, topic, done) = (address.clone(), topic.clone(), Arc::clone(&done));
            consumers.push(thread::spawn(move || {
                consume(&address, &topic, &partitions, times, &done)
            }));
        }
    }
    let mut producers = Vec::new();
    for (index, (address, led)) in (0..w.producers).flat_map(|i| leaders.iter().map(move |l| (i, l))) {
        let share = Share {
            index,
            partitions: led.clone(),
        };
        let (w, address, topic) = (w.clone(), address.clone(), topic.clone());
        let produced = Arc::clone(&produced);
        producers.push(thread::spawn(move || {
            produce(&address, &topic, &w, &share, times, &produced)
        }));
    }
    let over = Arc::new(AtomicBool::new(false));
    let read_backlog = match w.client {
        #[cfg(feature = "rdkafka")]
        Client::Librdkafka => librdkafka::read_backlog,
        _ => catch_up::read,
    };
    let mut readers = Vec::new();
    for (address, led) in (0..w.backlog_readers).flat_map(|_| &leaders) {
        let (address, topic, led, over) = (address.clone(), topic.clone(), led.clone(), Arc::clone(&over));
        readers.push(thread::spawn(move || {
            read_backlog(&address, &topic, &led, backlog, times.measure_from, &over)
        }));
    }
    let watch = w.explain_tail.then(|| Watch::start(&broker.pids, times)).transpose()?;
    sleep_until(times.measure_from);
    on_measure();
    sleep_until(times.end);
    on_measure();
    over.store(true, Ordering::Release);
    let mut read = Vec::new();
    for reader in readers {
        read.push(reader.join().map_err(|_| "a reader's thread panicked")??);
    }
    let mut measured = Measured {
        produce: histogram()?,
        end_to_end: histogram()?,
        records: 0,
        seconds: w.seconds as f64,
        catch_up_mb_per_s: together(&read),
        read_bytes: read.iter().map(|r| r.bytes).sum(),
        invalid: None,
        lag_p99: 0,
        tail: None,
    };
    let (mut due, mut sent, mut waits) = (0, 0, Vec::new());
    for thread in producers {
        let p = thread.join().map_err(|_| "a producer's thread panicked")?;
        let p = p?;
        measured.produce.add(p.latencies.histogram)?;
        waits.extend(p.latencies.waits.into_iter().flatten());
        measured.records += p.acknowledged;
        measured.lag_p99 = measured.lag_p99.max(p.lag.value_at_quantile(0.99));
        due += p.due;
        sent += p.sent;
    }
    measured.tail = watch.and_then(|watch| watch.explain(waits));
    let wanted = produced.load(Ordering::Acquire) * if w.fan_out { w.consumers as u64 } else { 1 };
    // The consumers' last fetches.
    thread::sleep(Duration::from_millis(if w.consumers > 0 { 700 } else { 0 }));
    done.store(true, Ordering::Release);
    let mut received = 0;
    for thread in consumers {
        let c = thread.join().map_err(|_| "a consumer's thread panicked")?;
        let (latency, records) = c?;
        measured.end_to_end.add(latency)?;
        received += records;
    }
    measured.invalid = if w.rate > 0 && (sent as f64) < due as f64 * SENT_MIN {
        Some(format!("the target did not hold the rate: {sent} of {due} records"))
    } else if let Some(late) = lateness(measured.lag_p99).filter(|_| w.rate > 0) {
        Some(late)
    } else if w.consumers > 0 && received < wanted {
        Some(format!("consumers received {received} of {wanted} records"))
    } else {
        None
    };
    Ok(measured)
}

/// Why a run is invalid whose generator was so many nanoseconds late at p99, if it is.
pub(crate) fn lateness(lag_p99: u64) -> Option<String> {
    (lag_p99 > LAG_MAX_NS).then(|| format!("the generator woke up {:.1} ms late (p99)", lag_p99 as f64 / 1e6))
}

/// What all readers read, over the time that the last of them took.
fn together(read: &[catch_up::Read]) -> Option<f64> {
    let bytes: u64 = read.iter().map(|r| r.bytes).sum();
    let longest = read.iter().map(|r| r.nanoseconds).max()?;
    Some(bytes as f64 * 1000.0 / longest as f64)
}

/// Lets this thread wake up on time. By default the kernel may add 50 us to save wake-ups.
pub(crate) fn wake_punctually() {
    let _ = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1000));
}

/// Sleeps until a time on the clock of [`now_ns`].
pub(crate) fn sleep_until(time: u64) {
    thread::sleep(Duration::from_nanos(time.saturating_sub(now_ns())));
}

/// What one connection of a producer sends.
struct Share {
    /// Which producer.
    index: usize,
    /// Partitions that the broker at the other end leads.
    partitions: Vec<i32>,
}

/// The acknowledgements of one producer in the measured time.
#[derive(Clone)]
struct Latencies {
    histogram: Histogram<u64>,
    /// Each of them, if the tail is to be explained.
    waits: Option<Vec<Span>>,
}

impl Latencies {
    fn new(w: &Workload) -> Outcome<Self> {
        // A list that grows would pause its thread.
        let expected = (w.rate * w.seconds) as usize / w.producers + 1;
        Ok(Self {
            histogram: histogram()?,
            waits: w.explain_tail.then(|| Vec::with_capacity(expected)),
        })
    }

    fn note(&mut self, due: u64, acknowledged: u64) {
        self.histogram.saturating_record(acknowledged.saturating_sub(due));
        if let Some(waits) = &mut self.waits {
            waits.push(due..acknowledged.max(due));
        }
    }
}

struct Produced {
    latencies: Latencies,
    lag: Histogram<u64>,
    acknowledged: u64,
    due: u64,
    sent: u64,
}

/// Bytes of a value: noise, or for codecs a pattern of 64 bytes that comes again and again with a
/// little noise.
fn filler(w: &Workload, seed: u64) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut out: Vec<u8> = (0..w.record_bytes)
        .map(|_| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (state >> 56) as u8
        })
        .collect();
    if w.compression != Codec::None {
        for n in (64..out.len()).filter(|n| n % 7 != 0) {
            out[n] = out[n % 64];
        }
    }
    out
}

/// Which partition the n-th record goes to.
fn partition_of(w: &Workload, n: u64) -> i32 {
    // A fixed fraction of every hundred records, spread by a step that is coprime to it.
    if w.hot_share > 0.0 && (n * 37 % 100) < (w.hot_share * 100.0) as u64 {
        return 0;
    }
    (n % w.partitions as u64) as i32
}

/// When the records of one producer are due.
struct Schedule {
    /// Time of the first, in nanoseconds.
    first: f64,
    /// Time between two, in nanoseconds.
    step: f64,
    /// Records that are due at the same time.
    burst: u64,
    /// Records that are due before the end.
    total: u64,
}

impl Schedule {
    fn new(w: &Workload, index: usize, times: Times) -> Self {
        let step = 1e9 * w.producers as f64 / w.rate as f64;
        Self {
            first: times.begin as f64 + step * index as f64 / w.producers as f64,
            step,
            burst: w.burst,
            total: ((times.end - times.begin) as f64 / step) as u64,
        }
    }

    fn due_at(&self, n: u64) -> u64 {
        (self.first + self.step * (n - n % self.burst) as f64) as u64
    }
}
