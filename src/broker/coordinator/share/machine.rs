//! The states of one partition of `__share_group_state` as the runtime's state machine.

use std::{convert::Infallible, rc::Rc};

use millrace_cluster::share::state::{
    Coordinator, ShareKey, StateError,
    calls::{Operation, Response},
    records::{self, StateChange},
};
use millrace_engine::{kafka_batch::NewRecord, sync::Budget};

use crate::{
    coordinator::runtime::{Output, Record, StateMachine, Unavailable},
    shard::topics::SHARE_STATE_TOPIC,
};

/// An operation that waits for its record.
pub(super) type Decided = (ShareKey, Operation, StateChange);

/// The records of the calls that share an append.
#[derive(Default)]
pub(super) struct Gathered {
    pub(super) records: Vec<NewRecord>,
    /// Bytes of the records' keys and values.
    pub(super) bytes: usize,
    /// The operations of each call, and the channel for its response.
    pub(super) calls: Vec<(Vec<Decided>, flume::Sender<Response>)>,
}

/// Every change is a [commit](crate::coordinator::runtime::Instance::commit), so the machine has
/// neither outputs nor a clock.
pub(super) struct Machine {
    pub(super) state: Coordinator,
    pub(super) gathered: Gathered,
    /// Held from the decision on [exclusive](Operation::is_exclusive) operations to their commit.
    pub(super) exclusive: Rc<Budget>,
    /// Time of the latest load or record, ms since 1970. Snapshots use it as their own time.
    pub(super) latest_ms: i64,
}

impl Machine {
    pub(super) fn new(state: Coordinator) -> Self {
        Self {
            state,
            gathered: Gathered::default(),
            exclusive: Budget::new(1),
            latest_ms: 0,
        }
    }
}

impl From<Unavailable> for StateError {
    fn from(unavailable: Unavailable) -> Self {
        Self::unavailable(unavailable)
    }
}

impl StateMachine for Machine {
    const TOPIC: &'static str = SHARE_STATE_TOPIC;
    type Response = Infallible;

    fn load(&mut self, key: &[u8], value: Option<&[u8]>, _: i64) {
        match records::decode(key, value) {
            Some((key, change)) => self.state.apply(&key, change),
            None => tracing::error!(topic = Self::TOPIC, "skipped a record that cannot be decoded"),
        }
    }

    fn load_again(&mut self) {
        self.state.clear();
    }

    fn loaded(&mut self, now: i64) {
        self.latest_ms = now;
    }

    fn unload(&mut self) {
        self.state.clear();
    }

    fn poll_output(&mut self) -> Option<Output<Infallible>> {
        None
    }

    fn revoke(_: &mut Infallible) {}

    fn refused(&mut self, _: &str) {}

    fn tick(&mut self, _: i64) {}

    fn next_deadline(&self) -> Option<i64> {
        None
    }

    fn entries(&self) -> Vec<String> {
        self.state.summaries().map(|(key, _)| key.to_string()).collect()
    }

    /// One record replaces a state whole, so a snapshot that a crash has cut short does no harm.
    fn snapshot(&self, entries: &[String]) -> Vec<Record> {
        let record = |entry: &String| {
            let key: ShareKey = entry.parse().expect("an entry is the text of a key");
            Some(records::encode(&key, &self.state.snapshot(&key, self.latest_ms)?))
        };
        entries.iter().filter_map(record).collect()
    }
}
