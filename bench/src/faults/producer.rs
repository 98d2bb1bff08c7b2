//! librdkafka in an open loop, noting what becomes of each record. The caller must be in the
//! client's network namespace.

use std::{
    mem,
    sync::{Mutex, MutexGuard, PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

use rdkafka::{
    ClientConfig, ClientContext,
    producer::{BaseRecord, DeliveryResult, Producer as _, ProducerContext, ThreadedProducer},
};

use super::{
    cases::Case,
    cluster::client_address,
    network::NODES,
    roles::TOPIC,
    statistics::{Fate, Record},
};
use crate::{Outcome, load::wake_punctually};

pub(super) const RECORD_BYTES: usize = 1000;

/// Every record so far. Its times count from `origin`.
struct Ledger {
    origin: Instant,
    records: Mutex<Vec<Record>>,
}

impl Ledger {
    fn records(&self) -> MutexGuard<'_, Vec<Record>> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn settle(&self, index: usize, fate: Fate) {
        let ended = self.origin.elapsed();
        // librdkafka fails its pending records when it is dropped, after the records were taken.
        if let Some(record) = self.records().get_mut(index) {
            (record.ended, record.fate) = (ended, fate);
        }
    }
}

impl ClientContext for Ledger {}

impl ProducerContext for Ledger {
    /// The record's index.
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, index: usize) {
        self.settle(
            index,
            if result.is_ok() {
                Fate::Acknowledged
            } else {
                Fate::Failed
            },
        );
    }
}

pub(super) struct Producer(ThreadedProducer<Ledger>);

impl Producer {
    pub(super) fn new(case: Case) -> Outcome<Self> {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", NODES.map(client_address).join(","))
            .set("acks", "all")
            .set("linger.ms", "0");
        for (name, value) in case.client_settings() {
            config.set(*name, *value);
        }
        Ok(Self(config.create_with_context(Ledger {
            origin: Instant::now(),
            records: Mutex::default(),
        })?))
    }

    /// The time on the records' clock.
    pub(super) fn now(&self) -> Duration {
        self.0.context().origin.elapsed()
    }

    /// Sends `rate` records per second while `work` runs.
    pub(super) fn send_during<T>(&self, rate: u64, work: impl FnOnce() -> T) -> T {
        thread::scope(|scope| {
            // Dropping the sender ends the load, also if `work` panics.
            let (_running, stopped) = mpsc::channel::<()>();
            scope.spawn(move || self.send(rate, &stopped));
            work()
        })
    }

    fn send(&self, rate: u64, stopped: &mpsc::Receiver<()>) {
        wake_punctually();
        let (ledger, began, value) = (self.0.context(), self.now(), [b'x'; RECORD_BYTES]);
        for index in 0.. {
            let due = began + Duration::from_secs_f64(index as f64 / rate as f64);
            thread::sleep(due.saturating_sub(self.now()));
            if stopped.try_recv() != Err(mpsc::TryRecvError::Empty) {
                return;
            }
            ledger.records().push(Record {
                due,
                ended: due,
                fate: Fate::Pending,
            });
            let record = BaseRecord::<(), _, _>::with_opaque_to(TOPIC, index).partition(0);
            // A full queue fails the record, because an open loop does not wait.
            if self.0.send(record.payload(&value[..])).is_err() {
                ledger.settle(index, Fate::Failed);
            }
        }
    }

    pub(super) fn has_acknowledgement(&self) -> bool {
        (self.0.context().records().iter()).any(|record| record.fate == Fate::Acknowledged)
    }

    pub(super) fn has_pending(&self) -> bool {
        self.0.in_flight_count() > 0
    }

    /// The records in the order in which they were due. Those still pending have waited until now.
    pub(super) fn finish(self) -> Vec<Record> {
        let mut records = mem::take(&mut *self.0.context().records());
        let now = self.now();
        for record in records.iter_mut().filter(|record| record.fate == Fate::Pending) {
            record.ended = now;
        }
        records
    }
}
