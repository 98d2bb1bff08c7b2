//! What each client does on this shard, for `millrace client list`, the console and the metrics.
//!
//! A *client* is a user with a client id, a software and a host. Its connections share one record, which outlives
//! them, so that clients that connect for each message are seen too. A connection counts through its
//! [`Meter`](super::meter::Meter).
//!
//! Time is cut into periods. Rates are those of the current period and the one before it.
//!
//! Invariant: everything that a record has counted reaches the [totals of its user](users), also if it is forgotten
//! early.

mod client;
pub mod throttled;
pub mod users;

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use millrace_engine::host::Host;

pub(super) use self::client::ClientRecord;
use self::client::Shared;
pub use self::client::{ClientName, ClientSample, Counts, Direction, PartitionSample};
use self::{throttled::Throttled, users::UserTotals};
use crate::log_rate_limiter::LogRateLimiter;

const PERIOD: Duration = Duration::from_secs(5);
/// Periods for which a client without connections is kept, and a partition that a client no longer uses: 5 minutes.
const KEPT_PERIODS: u32 = 60;
/// Clients without connections on one shard. With more, all of them are forgotten.
const DEPARTED_MAX: usize = 1_000;
/// Clients and their partitions that are sampled before other tasks run: each takes some 100 ns.
const SAMPLED_AT_ONCE: usize = 1_000;

/// The clients of one shard.
pub struct ClientActivity {
    records: RefCell<HashMap<Arc<ClientName>, Rc<ClientRecord>>>,
    shared: Rc<Shared>,
    previous_began: Cell<Instant>,
    current_began: Cell<Instant>,
    /// Limits log lines about clients that a quota delays.
    pub(super) throttle_lines: LogRateLimiter,
}

impl ClientActivity {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            records: RefCell::default(),
            shared: Rc::default(),
            previous_began: Cell::new(now),
            current_began: Cell::new(now),
            throttle_lines: LogRateLimiter::default(),
        }
    }

    /// The record of a client, for one more connection.
    pub(super) fn connect(&self, name: ClientName, users: &UserTotals, now: Instant) -> Rc<ClientRecord> {
        if self.shared.departed.get() > DEPARTED_MAX {
            self.forget_departed(0, users, now);
        }
        let mut records = self.records.borrow_mut();
        let new = |name: &Arc<ClientName>| Rc::new(ClientRecord::new(Arc::clone(name), Rc::clone(&self.shared), now));
        let record = records.entry(Arc::new(name)).or_insert_with_key(new);
        record.connect();
        Rc::clone(record)
    }

    /// Forgets the clients that have had no connection for at least `periods`.
    fn forget_departed(&self, periods: u32, users: &UserTotals, now: Instant) {
        let mut records = self.records.borrow_mut();
        let departed = records.extract_if(|_, record| record.periods_away().is_some_and(|away| away >= periods));
        let rests = departed.map(|(name, record)| (name, record.take_rest(now)));
        users.add(rests, now);
    }

    /// Begins the next period if it is due.
    pub(super) fn advance(&self, users: &UserTotals, throttled: &Throttled, now: Instant) {
        if now < self.current_began.get() + PERIOD {
            return;
        }
        self.previous_began.set(self.current_began.replace(now));
        self.shared.period.update(|period| period + 1);
        let mut counted = Vec::new();
        for (name, record) in &*self.records.borrow() {
            let ended = record.end_period(now);
            if ended.has_throttled_fetches {
                throttled.note(name, ended.counts.throttled, now);
            }
            if ended.counts != Counts::default() {
                counted.push((Arc::clone(name), ended.counts));
            }
        }
        users.add(counted, now);
        if self.shared.departed.get() > 0 {
            self.forget_departed(KEPT_PERIODS, users, now);
        }
    }

    /// All clients as they are now.
    pub(super) async fn sample(&self, host: &impl Host) -> Vec<ClientSample> {
        let records: Vec<Rc<ClientRecord>> = self.records.borrow().values().cloned().collect();
        let mut samples = Vec::with_capacity(records.len());
        let mut since_pause = 0;
        for record in records {
            let sample = record.sample(self.previous_began.get(), host.now());
            since_pause += 1 + sample.partitions.len();
            samples.push(sample);
            if since_pause >= SAMPLED_AT_ONCE {
                since_pause = 0;
                host.yield_now().await;
            }
        }
        samples
    }
}
