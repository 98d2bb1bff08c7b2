//! The counts of one client on one shard. Only the first use of a partition allocates.

use std::{
    cell::{Cell, RefCell},
    net::IpAddr,
    ops::AddAssign,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use millrace_engine::{PartitionKey, PartitionMap};
use serde::{Deserialize, Serialize};

use super::KEPT_PERIODS;

/// Partitions that are counted for all clients of a shard together, each in some 50 bytes.
const PARTITIONS_MAX: usize = 100_000;
/// Shortest time that a rate is taken over. The first request of a client would otherwise be a flood.
const WINDOW_MIN: Duration = Duration::from_secs(1);
/// Periods between two log lines about the quotas of one client: a minute.
const THROTTLE_LINE_PERIODS: u32 = 12;

/// What tells clients apart. All but the user and the host is the client's own word.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientName {
    /// `User:NAME`.
    pub user: Arc<str>,
    pub client_id: Arc<str>,
    /// Its library and version, if it has named them (KIP-511).
    pub software: Arc<str>,
    pub address: IpAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Direction {
    Produced,
    Fetched,
}

/// What has happened in some time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub requests: u64,
    /// One response may have many, for example one for each partition.
    pub errors: u64,
    /// Bytes of batches.
    pub produced_bytes: u64,
    pub fetched_bytes: u64,
    /// Time in which a quota held back at least one connection.
    pub throttled: Duration,
    /// Requests that do not wait on purpose, as a fetch does, and their latencies.
    pub timed_requests: u64,
    pub latency_sum: Duration,
    pub latency_max: Duration,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.errors += other.errors;
        self.produced_bytes += other.produced_bytes;
        self.fetched_bytes += other.fetched_bytes;
        self.throttled += other.throttled;
        self.timed_requests += other.timed_requests;
        self.latency_sum += other.latency_sum;
        self.latency_max = self.latency_max.max(other.latency_max);
    }
}

/// A client at one moment.
#[derive(Debug)]
pub struct ClientSample {
    pub name: Arc<ClientName>,
    pub connections: usize,
    /// The time that `recent` and the partitions' bytes are of.
    pub window: Duration,
    pub recent: Counts,
    /// Since the shard first saw the client.
    pub total: Counts,
    /// Kafka's code, and its age.
    pub last_error: Option<(i16, Duration)>,
    pub partitions: Vec<PartitionSample>,
    /// The shard had no room for some of its partitions.
    pub lacks_partitions: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct PartitionSample {
    pub key: PartitionKey,
    pub direction: Direction,
    pub recent_bytes: u64,
}

/// What the records of a shard have in common.
#[derive(Debug, Default)]
pub(super) struct Shared {
    pub(super) period: Cell<u32>,
    /// Records without a connection.
    pub(super) departed: Cell<usize>,
    partitions: Cell<usize>,
}

/// A partition's bytes in the last period in which it had any, and in the one before that.
#[derive(Clone, Copy, Debug, Default)]
struct RecentBytes {
    period: u32,
    current: u64,
    previous: u64,
}

impl RecentBytes {
    fn add(&mut self, period: u32, bytes: u64) {
        if period != self.period {
            self.previous = if period == self.period + 1 { self.current } else { 0 };
            self.current = 0;
            self.period = period;
        }
        self.current += bytes;
    }

    fn sum(mut self, period: u32) -> u64 {
        self.add(period, 0);
        self.previous + self.current
    }
}

/// A period that is over.
pub(super) struct Ended {
    pub(super) counts: Counts,
    pub(super) has_throttled_fetches: bool,
}

#[derive(Debug, Default)]
struct State {
    connections: usize,
    /// The period in which its last connection ended.
    departed_in: u32,
    /// Its throttled time includes what is still to come.
    current: Counts,
    previous: Counts,
    /// All periods but the current one.
    ended: Counts,
    last_error: Option<(i16, Instant)>,
    throttled_until: Option<Instant>,
    has_throttled_fetches: bool,
    throttle_line_in: Option<u32>,
    /// By [`Direction`].
    partitions: [PartitionMap<RecentBytes>; 2],
    partitions_pruned_in: u32,
    lacks_partitions: bool,
}

impl State {
    /// The current period up to `now`.
    fn so_far(&self, now: Instant) -> Counts {
        let to_come = (self.throttled_until).map_or(Duration::ZERO, |until| until.saturating_duration_since(now));
        Counts {
            throttled: self.current.throttled.saturating_sub(to_come),
            ..self.current
        }
    }

    fn partition_count(&self) -> usize {
        self.partitions.iter().map(PartitionMap::len).sum()
    }
}

#[derive(Debug)]
pub(crate) struct ClientRecord {
    pub(crate) name: Arc<ClientName>,
    shared: Rc<Shared>,
    first_seen: Instant,
    state: RefCell<State>,
}

impl ClientRecord {
    pub(super) fn new(name: Arc<ClientName>, shared: Rc<Shared>, now: Instant) -> Self {
        shared.departed.update(|count| count + 1);
        let state = State {
            partitions_pruned_in: shared.period.get(),
            ..State::default()
        };
        Self {
            name,
            shared,
            first_seen: now,
            state: RefCell::new(state),
        }
    }

    pub(super) fn connect(&self) {
        let mut state = self.state.borrow_mut();
        state.connections += 1;
        if state.connections == 1 {
            self.shared.departed.update(|count| count - 1);
        }
    }

    pub(crate) fn disconnect(&self) {
        let mut state = self.state.borrow_mut();
        state.connections -= 1;
        if state.connections == 0 {
            state.departed_in = self.shared.period.get();
            self.shared.departed.update(|count| count + 1);
        }
    }

    /// `None` while it has a connection.
    pub(super) fn periods_away(&self) -> Option<u32> {
        let state = self.state.borrow();
        (state.connections == 0).then(|| self.shared.period.get() - state.departed_in)
    }

    pub(crate) fn count_request(&self, latency: Option<Duration>) {
        let counts = &mut self.state.borrow_mut().current;
        counts.requests += 1;
        if let Some(latency) = latency {
            counts.timed_requests += 1;
            counts.latency_sum += latency;
            counts.latency_max = counts.latency_max.max(latency);
        }
    }

    pub(crate) fn count_errors(&self, code: i16, count: u32, now: Instant) {
        let mut state = self.state.borrow_mut();
        state.current.errors += u64::from(count);
        state.last_error = Some((code, now));
    }

    pub(crate) fn count_bytes(&self, direction: Direction, key: PartitionKey, bytes: u64) {
        let state = &mut *self.state.borrow_mut();
        match direction {
            Direction::Produced => state.current.produced_bytes += bytes,
            Direction::Fetched => state.current.fetched_bytes += bytes,
        }
        let period = self.shared.period.get();
        let partitions = &mut state.partitions[direction as usize];
        if let Some(known) = partitions.get_mut(&key) {
            known.add(period, bytes);
        } else if self.shared.partitions.get() >= PARTITIONS_MAX {
            state.lacks_partitions = true;
        } else {
            partitions.entry(key).or_default().add(period, bytes);
            self.shared.partitions.update(|count| count + 1);
        }
    }

    /// Notes that a quota holds back a connection for `pause`.
    pub(crate) fn count_pause(&self, pause: Duration, is_of_fetch: bool, now: Instant) {
        let mut state = self.state.borrow_mut();
        let counted_until = state.throttled_until.map_or(now, |until| until.max(now));
        state.current.throttled += (now + pause).saturating_duration_since(counted_until);
        state.throttled_until = Some(counted_until.max(now + pause));
        state.has_throttled_fetches |= is_of_fetch;
    }

    pub(crate) fn is_throttle_line_due(&self) -> bool {
        let last = self.state.borrow().throttle_line_in;
        last.is_none_or(|last| self.shared.period.get() - last >= THROTTLE_LINE_PERIODS)
    }

    pub(crate) fn note_throttle_line(&self) {
        self.state.borrow_mut().throttle_line_in = Some(self.shared.period.get());
    }

    pub(super) fn end_period(&self, now: Instant) -> Ended {
        let state = &mut *self.state.borrow_mut();
        let counts = state.so_far(now);
        state.current = Counts {
            throttled: state.current.throttled - counts.throttled,
            ..Counts::default()
        };
        state.previous = counts;
        state.ended += counts;
        let has_throttled_fetches = state.has_throttled_fetches;
        state.has_throttled_fetches &= !state.current.throttled.is_zero();
        self.prune_partitions(state);
        Ended {
            counts,
            has_throttled_fetches,
        }
    }

    /// What no period has taken yet, of a record that is forgotten.
    pub(super) fn take_rest(&self, now: Instant) -> Counts {
        assert_eq!(self.state.borrow().connections, 0, "a connection would go on counting");
        self.end_period(now).counts
    }

    fn prune_partitions(&self, state: &mut State) {
        let period = self.shared.period.get();
        if period - state.partitions_pruned_in < KEPT_PERIODS {
            return;
        }
        let before = state.partition_count();
        for partitions in &mut state.partitions {
            partitions.retain(|_, bytes| period - bytes.period < KEPT_PERIODS);
            partitions.shrink_to(2 * partitions.len());
        }
        (self.shared.partitions).update(|count| count - (before - state.partition_count()));
        state.partitions_pruned_in = period;
        state.lacks_partitions &= self.shared.partitions.get() >= PARTITIONS_MAX;
    }

    pub(super) fn sample(&self, previous_began: Instant, now: Instant) -> ClientSample {
        let state = self.state.borrow();
        let period = self.shared.period.get();
        let mut recent = state.so_far(now);
        let mut total = recent;
        recent += state.previous;
        total += state.ended;
        let partitions = [Direction::Produced, Direction::Fetched]
            .into_iter()
            .flat_map(|direction| {
                (state.partitions[direction as usize].iter()).map(move |(key, bytes)| PartitionSample {
                    key: *key,
                    direction,
                    recent_bytes: bytes.sum(period),
                })
            });
        ClientSample {
            name: Arc::clone(&self.name),
            connections: state.connections,
            window: (now - previous_began.max(self.first_seen)).max(WINDOW_MIN),
            recent,
            total,
            last_error: state.last_error.map(|(code, at)| (code, now - at)),
            partitions: partitions.collect(),
            lacks_partitions: state.lacks_partitions,
        }
    }
}

impl Drop for ClientRecord {
    fn drop(&mut self) {
        let partitions = self.state.get_mut().partition_count();
        self.shared.partitions.update(|count| count - partitions);
        self.shared.departed.update(|count| count - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn record(shared: &Rc<Shared>, now: Instant) -> ClientRecord {
        let name = ClientName {
            user: "User:a".into(),
            client_id: "c".into(),
            software: "".into(),
            address: IpAddr::from([127, 0, 0, 1]),
        };
        ClientRecord::new(Arc::new(name), Rc::clone(shared), now)
    }

    fn key(partition: usize) -> PartitionKey {
        PartitionKey {
            topic: uuid::Uuid::nil(),
            partition: partition as u32,
        }
    }

    #[test]
    fn pauses_that_overlap_count_once_and_only_as_they_pass() {
        let start = Instant::now();
        let record = record(&Rc::default(), start);
        record.count_pause(8 * SECOND, true, start);
        record.count_pause(9 * SECOND, true, start + SECOND);
        assert_eq!(record.sample(start, start + 2 * SECOND).total.throttled, 2 * SECOND);
        let ends = [5, 15, 20].map(|seconds| record.end_period(start + seconds * SECOND));
        let ends = ends.map(|ended| (ended.counts.throttled.as_secs(), ended.has_throttled_fetches));
        assert_eq!(ends, [(5, true), (5, true), (0, false)]);
    }

    #[test]
    fn a_partition_has_the_bytes_of_two_periods_and_is_named_for_longer() {
        let now = Instant::now();
        let shared = Rc::new(Shared::default());
        let record = record(&shared, now);
        let bytes_after = |periods| {
            for _ in 0..periods {
                shared.period.update(|period| period + 1);
                record.end_period(now);
            }
            Vec::from_iter(record.sample(now, now).partitions.iter().map(|p| p.recent_bytes))
        };
        record.count_bytes(Direction::Produced, key(0), 100);
        assert_eq!(bytes_after(1), [100]);
        record.count_bytes(Direction::Produced, key(0), 10);
        assert_eq!(bytes_after(0), [110]);
        assert_eq!(bytes_after(1), [10]);
        assert_eq!(bytes_after(KEPT_PERIODS - 2), [0]);
        assert!(bytes_after(KEPT_PERIODS).is_empty());
        assert_eq!(shared.partitions.get(), 0);
    }

    #[test]
    fn partitions_beyond_the_limit_count_in_the_sum_and_are_said_to_be_missing() {
        let now = Instant::now();
        let shared = Rc::new(Shared::default());
        let record = record(&shared, now);
        for partition in 0..=PARTITIONS_MAX {
            record.count_bytes(Direction::Fetched, key(partition), 1);
        }
        let sample = record.sample(now, now);
        assert!(sample.lacks_partitions);
        assert_eq!(sample.partitions.len(), PARTITIONS_MAX);
        assert_eq!(sample.recent.fetched_bytes, PARTITIONS_MAX as u64 + 1);
        drop(record);
        assert_eq!(shared.partitions.get(), 0);
    }
}
