//! Heavy and light clients on plain sockets, so that no library hides a refusal or takes the brokers' CPU time.

use std::{
    io::Write,
    net::TcpStream,
    ops::Range,
    thread::{self, ScopedJoinHandle},
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_client::requests::wire;
use millrace_net::kafka::messages::{FetchRequest, ProduceRequest};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::{
    Outcome,
    features::client::LedPartition,
    payload::{self, Codec},
};

/// Requests of a producer that wait for a response, as in Kafka's clients.
const IN_FLIGHT_MAX: usize = 5;
/// The pause between the requests of a light client.
const PAUSE: Duration = Duration::from_millis(50);

/// A request with one record of 100 bytes for each partition, with `acks=all`.
pub(super) fn small_batches(topic: &ByteString, partitions: &[i32]) -> Outcome<Bytes> {
    let batch = payload::batch(&[0], 100, &[b'x'; 100], Codec::None)?;
    Ok(wire::produce(
        topic,
        -1,
        partitions.iter().map(|index| (*index, batch.clone())).collect(),
    )?)
}

/// The next response, unless `deadline` passes first.
fn response_by(stream: &mut TcpStream, deadline: Instant) -> Outcome<Option<Bytes>> {
    let left = Timespec::try_from(deadline.saturating_duration_since(Instant::now()))?;
    if poll(&mut [PollFd::new(stream, PollFlags::IN)], Some(&left))? == 0 {
        return Ok(None);
    }
    let mut response = Vec::new();
    wire::answer(stream, &mut response)?;
    Ok(Some(response.into()))
}

fn acknowledged(response: Bytes) -> Outcome<usize> {
    let topics = wire::response::<ProduceRequest>(response, wire::PRODUCE)?.responses;
    let partitions = topics.iter().flat_map(|topic| &topic.partition_responses);
    Ok(partitions.filter(|partition| partition.error_code == 0).count())
}

/// Sends `request` at every `interval` from `due` on, as far as responses allow. Returns the batches that were
/// acknowledged in the `measured` time.
pub(super) fn flood(
    leader: &str,
    request: &[u8],
    mut due: Instant,
    interval: Duration,
    measured: &Range<Instant>,
) -> Outcome<usize> {
    let mut stream = wire::connect(leader)?;
    let mut in_flight = 0;
    let mut batches = 0;
    while Instant::now() < measured.end {
        let has_room = in_flight < IN_FLIGHT_MAX;
        if has_room && due <= Instant::now() {
            stream.write_all(request)?;
            in_flight += 1;
            due += interval;
        } else if let Some(response) =
            response_by(&mut stream, if has_room { due.min(measured.end) } else { measured.end })?
        {
            in_flight -= 1;
            batches += acknowledged(response)? * usize::from(measured.contains(&Instant::now()));
        }
    }
    // The next load must not meet this backlog.
    for _ in 0..in_flight {
        wire::answer(&mut stream, &mut Vec::new())?;
    }
    Ok(batches)
}

/// What light clients have seen.
#[derive(Default)]
pub(super) struct Served {
    /// The longest time without a successful response.
    pub(super) longest_gap: Duration,
    pub(super) refusals: usize,
}

impl Served {
    pub(super) fn merge(self, other: Self) -> Self {
        Self {
            longest_gap: self.longest_gap.max(other.longest_gap),
            refusals: self.refusals + other.refusals,
        }
    }
}

/// Repeats a request until `end`. `is_served` gets each response, and may replace the request.
fn repeat(
    leader: &str,
    mut request: Bytes,
    end: Instant,
    is_served: impl Fn(Bytes, &mut Bytes) -> Outcome<bool>,
) -> Outcome<Served> {
    let mut stream = wire::connect(leader)?;
    let mut served = Served::default();
    let mut last = Instant::now();
    while Instant::now() < end {
        stream.write_all(&request)?;
        let response = response_by(&mut stream, end)?;
        served.longest_gap = served.longest_gap.max(last.elapsed());
        let Some(response) = response else { break };
        match is_served(response, &mut request)? {
            true => last = Instant::now(),
            false => served.refusals += 1,
        }
        thread::sleep(PAUSE);
    }
    Ok(served)
}

pub(super) fn produce_lightly(partition: &LedPartition, end: Instant) -> Outcome<Served> {
    let request = small_batches(&partition.topic, &[partition.index])?;
    repeat(&partition.leader, request, end, |response, _| {
        Ok(acknowledged(response)? == 1)
    })
}

pub(super) fn consume_lightly(partition: &LedPartition, end: Instant) -> Outcome<Served> {
    let fetch_at = |offset| wire::fetch(&partition.topic, &[(partition.index, offset)], 0);
    repeat(&partition.leader, fetch_at(0)?, end, |response, request| {
        let topics = wire::response::<FetchRequest>(response, wire::FETCH)?.responses;
        let served = topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .find(|data| data.error_code == 0);
        if let Some(data) = served {
            *request = fetch_at(data.high_watermark)?;
        }
        Ok(served.is_some())
    })
}

pub(super) fn join<T>(threads: Vec<ScopedJoinHandle<'_, Outcome<T>>>) -> Outcome<Vec<T>> {
    threads
        .into_iter()
        .map(|thread| thread.join().map_err(|_| "a client's thread panicked")?)
        .collect()
}
