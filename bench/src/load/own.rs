//! The harness's own producer: blocking sockets and prepared bytes, so that the generator needs little
//! CPU. Like a Kafka client, it limits its requests in flight; records that become due meanwhile are
//! sent together in the next request.
//!
//! It uses no client library, because the same code must drive NATS and Redis, and because encoding
//! each record at saturation would take the CPU time that the broker is measured with.

use std::{
    collections::VecDeque,
    io::{BufReader, Write},
    net::TcpStream,
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use bytes::Bytes;
use bytestring::ByteString;
use hdrhistogram::Histogram;

use super::{BEHIND_MAX, Latencies, Produced, Schedule, Share, Times, filler, histogram, partition_of, sleep_until};
use crate::{Outcome, payload::now_ns, protocol::Producing, target::Endpoint, workload::Workload};

/// A request on its way: the intended times of its records (or when it was sent, and how many).
enum Flight {
    Scheduled(Vec<u64>),
    Counted { sent: u64, records: u64 },
}

#[derive(Default)]
struct InFlight {
    requests: Mutex<VecDeque<Flight>>,
    changed: Condvar,
    failed: AtomicBool,
}

/// Produces a share over one connection ([`Produce`](super::Produce)).
pub(super) fn produce<P: Producing>(
    to: &Endpoint,
    topic: &ByteString,
    w: &Workload,
    share: &Share,
    times: Times,
    produced: &AtomicU64,
) -> Outcome<Produced> {
    let (protocol, stream) = P::connect(&to.address)?;
    let receiver = stream.try_clone()?;
    let flights = Arc::new(InFlight::default());
    let waits_for_answers = w.acks != 0;
    let receive = {
        let (flights, latencies) = (Arc::clone(&flights), Latencies::new(w)?);
        thread::spawn(move || -> Outcome<(Latencies, u64)> {
            if !waits_for_answers {
                return Ok((latencies, 0));
            }
            let result = receive::<P>(receiver, &flights, times, latencies);
            if result.is_err() {
                flights.failed.store(true, Ordering::Release);
                flights.changed.notify_all();
            }
            result
        })
    };
    super::wake_punctually();
    let mut lag = histogram()?;
    let mut sender = Sender {
        protocol,
        stream,
        topic,
        w,
        share,
        times,
        flights: &flights,
        filler: filler(w, share.index as u64 + 1),
        per_batch: (w.batch_bytes / w.record_bytes).max(1),
    };
    let sent = match w.rate {
        0 => sender.saturate(),
        _ => sender.keep_schedule(&mut lag),
    };
    // An empty flight ends the receiver, behind all others.
    flights
        .requests
        .lock()
        .expect("nobody panics holding it")
        .push_back(Flight::Scheduled(Vec::new()));
    flights.changed.notify_all();
    let received = receive.join().map_err(|_| "a receiver's thread panicked")?;
    // The broker's error says more than that sending ended.
    let (latencies, acknowledged) = received?;
    let (sent, due) = sent?;
    produced.fetch_add(sent, Ordering::AcqRel);
    Ok(Produced {
        latencies,
        lag,
        acknowledged,
        due,
        sent,
    })
}

/// The sending half of a connection.
struct Sender<'a, P> {
    protocol: P,
    stream: TcpStream,
    topic: &'a str,
    w: &'a Workload,
    share: &'a Share,
    times: Times,
    flights: &'a InFlight,
    /// What fills a value.
    filler: Vec<u8>,
    /// Records of a full batch.
    per_batch: usize,
}

impl<P: Producing> Sender<'_, P> {
    /// Returns records sent and due by the end.
    fn keep_schedule(&mut self, lag: &mut Histogram<u64>) -> Outcome<(u64, u64)> {
        let Self {
            w,
            share,
            times,
            per_batch,
            ..
        } = *self;
        let schedule = Schedule::new(w, share.index, times);
        let due_at = |n| schedule.due_at(n);
        let total = schedule.total;
        let mut waiting: Vec<Vec<u64>> = vec![Vec::new(); w.partitions as usize];
        // Partitions with something waiting, so that a request costs what it carries and not what the
        // topic has.
        let mut filled: Vec<i32> = Vec::new();
        let mut mine = vec![false; w.partitions as usize];
        share.partitions.iter().for_each(|p| mine[*p as usize] = true);
        // The next record of ours at or after the n-th of the producer.
        let ours_from = |n: u64| (n..total).find(|n| mine[partition_of(w, *n) as usize]).unwrap_or(total);
        let mut next = ours_from(0);
        let (mut due, mut sent) = (0, 0);
        let give_up = times.end + BEHIND_MAX.as_nanos() as u64;
        loop {
            let first_waiting = filled.iter().map(|p| waiting[*p as usize][0]).min();
            let now = now_ns();
            let wake_at = match first_waiting {
                Some(first) if now >= first + w.linger_us * 1000 => now,
                Some(first) => (first + w.linger_us * 1000).min(due_at(next)),
                None if next == total => break,
                None => due_at(next),
            };
            if wake_at > now {
                // Slept, not spun: a spinning generator takes from a small machine what it wants to
                // measure.
                thread::sleep(Duration::from_nanos(wake_at - now));
                if wake_at >= times.measure_from {
                    lag.saturating_record(now_ns().saturating_sub(wake_at).max(1_000));
                }
            }
            let mut take_due = |waiting: &mut Vec<Vec<u64>>, filled: &mut Vec<i32>| {
                let now = now_ns();
                while next < total && due_at(next) <= now {
                    let partition = partition_of(w, next);
                    let list = &mut waiting[partition as usize];
                    if list.is_empty() {
                        filled.push(partition);
                    }
                    list.push(due_at(next));
                    due += 1;
                    next = ours_from(next + 1);
                }
            };
            take_due(&mut waiting, &mut filled);
            let lingering = filled.iter().all(|p| {
                now_ns() < waiting[*p as usize][0] + w.linger_us * 1000 && waiting[*p as usize].len() < per_batch
            });
            if filled.is_empty() || lingering {
                continue;
            }
            if now_ns() >= give_up {
                break;
            }
            if !self.wait_for_slot(give_up)? {
                break;
            }
            // What became due while waiting goes along.
            take_due(&mut waiting, &mut filled);
            let mut batches = Vec::with_capacity(filled.len());
            let mut intended = Vec::new();
            for partition in std::mem::take(&mut filled) {
                let list = &mut waiting[partition as usize];
                let rest = list.split_off(list.len().min(per_batch));
                let now = std::mem::replace(list, rest);
                intended.extend_from_slice(&now);
                batches.push((partition, now));
                if !waiting[partition as usize].is_empty() {
                    filled.push(partition);
                }
            }
            sent += intended.len() as u64;
            let request = self.protocol.request(self.topic, w, &batches, &self.filler)?;
            self.send(Flight::Scheduled(intended), &request)?;
        }
        // What was not even taken up was due all the same.
        due += (next..total).filter(|n| mine[partition_of(w, *n) as usize]).count() as u64;
        Ok((sent, due))
    }

    /// Sends full batches as fast as answers come. Returns records sent, twice: nothing is due.
    fn saturate(&mut self) -> Outcome<(u64, u64)> {
        let Self {
            w,
            share,
            times,
            per_batch,
            ..
        } = *self;
        // One partition a request, as a client with full batches sends them one by one or a few
        // together.
        let requests: Vec<Bytes> = share
            .partitions
            .iter()
            .map(|p| {
                self.protocol
                    .request(self.topic, w, &[(*p, vec![0; per_batch])], &self.filler)
            })
            .collect::<Outcome<_>>()?;
        sleep_until(times.begin);
        let mut sent = 0;
        let mut n = share.index;
        while now_ns() < times.end {
            if !self.wait_for_slot(times.end)? {
                break;
            }
            let flight = Flight::Counted {
                sent: now_ns(),
                records: per_batch as u64,
            };
            self.send(flight, &requests[n % requests.len()])?;
            sent += per_batch as u64;
            n += 1;
        }
        Ok((sent, sent))
    }

    /// Waits until another request may be sent. False if it takes until `give_up`.
    fn wait_for_slot(&self, give_up: u64) -> Outcome<bool> {
        let Self { w, flights, .. } = *self;
        if w.acks == 0 {
            return Ok(true);
        }
        let mut requests = flights.requests.lock().expect("nobody panics holding it");
        while requests.len() >= w.in_flight {
            if flights.failed.load(Ordering::Acquire) {
                return Err("the connection failed".into());
            }
            let now = now_ns();
            if now >= give_up {
                return Ok(false);
            }
            let wait = Duration::from_nanos(give_up - now);
            requests = flights
                .changed
                .wait_timeout(requests, wait)
                .expect("nobody panics holding it")
                .0;
        }
        Ok(true)
    }

    fn send(&mut self, flight: Flight, request: &[u8]) -> Outcome<()> {
        if self.w.acks != 0 {
            self.flights
                .requests
                .lock()
                .expect("nobody panics holding it")
                .push_back(flight);
            self.flights.changed.notify_all();
        }
        self.stream.write_all(request)?;
        Ok(())
    }
}

/// Times answers until an empty flight comes. A flight stays in the queue until it is answered.
fn receive<P: Producing>(
    stream: TcpStream,
    flights: &InFlight,
    times: Times,
    mut latencies: Latencies,
) -> Outcome<(Latencies, u64)> {
    let mut acknowledged = 0;
    let mut answers = BufReader::new(stream);
    loop {
        let records = {
            let mut requests = flights.requests.lock().expect("nobody panics holding it");
            loop {
                match requests.front() {
                    Some(Flight::Scheduled(times)) => break times.len(),
                    Some(Flight::Counted { records, .. }) => break *records as usize,
                    None => requests = flights.changed.wait(requests).expect("nobody panics holding it"),
                }
            }
        };
        if records == 0 {
            return Ok((latencies, acknowledged));
        }
        P::acknowledged(&mut answers, records)?;
        let now = now_ns();
        let flight = flights.requests.lock().expect("nobody panics holding it").pop_front();
        flights.changed.notify_all();
        match flight {
            Some(Flight::Scheduled(intended)) => {
                for time in intended.iter().filter(|t| **t >= times.measure_from && **t < times.end) {
                    latencies.note(*time, now);
                    acknowledged += 1;
                }
            }
            Some(Flight::Counted { sent, records }) => {
                if now >= times.measure_from && now < times.end {
                    latencies.note(sent, now);
                    acknowledged += records;
                }
            }
            None => return Err("an answer came that nothing was sent for".into()),
        }
    }
}
