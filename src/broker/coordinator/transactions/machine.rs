//! The ids of one partition of `__transaction_state` as the runtime's state machine, and the tasks
//! that wait for them.

use std::{collections::BTreeMap, convert::Infallible, rc::Rc};

use millrace_cluster::transaction::{Coordinator, TransactionError, records};
use millrace_engine::{log::ClockSteps, sync::WaitList};

use crate::{
    coordinator::runtime::{Output, Record, StateMachine, Unavailable},
    shard::topics::TRANSACTIONS_TOPIC,
};

/// Every change is a [commit](crate::coordinator::runtime::Instance::commit), so the machine has no
/// outputs, and `changes.rs` runs its timers.
pub(super) struct Machine {
    pub(super) state: Coordinator,
    /// Requests that wait until an id is idle. A list for each id keeps producers from waking each
    /// other.
    waiting: BTreeMap<String, Rc<WaitList>>,
    /// Woken at every change.
    pub(super) changed: Rc<WaitList>,
    /// The steps before the load. They add nothing to the age of a transaction or an id.
    steps: ClockSteps,
}

impl Machine {
    pub(super) fn new(state: Coordinator, steps: ClockSteps) -> Self {
        Self {
            state,
            waiting: BTreeMap::new(),
            changed: Rc::default(),
            steps,
        }
    }

    /// The list that is woken at the next change of an id, which must not be idle.
    pub(super) fn next_change(&mut self, id: &str) -> Rc<WaitList> {
        Rc::clone(self.waiting.entry(id.to_owned()).or_default())
    }

    /// Changes an id, and wakes the requests that wait for it.
    pub(super) fn change(&mut self, id: &str, change: impl FnOnce(&mut Coordinator)) {
        change(&mut self.state);
        if let Some(waiting) = self.waiting.get(id) {
            waiting.wake_all();
        }
        // A request that was dropped has left its list behind.
        self.stop_waiting(id);
        self.changed.wake_all();
    }

    /// Forgets the list of an id unless a request still has it.
    pub(super) fn stop_waiting(&mut self, id: &str) {
        if self.waiting.get(id).is_some_and(|list| Rc::strong_count(list) == 1) {
            self.waiting.remove(id);
        }
    }
}

impl From<Unavailable> for TransactionError {
    fn from(unavailable: Unavailable) -> Self {
        match unavailable {
            Unavailable::NotCoordinator => Self::NotCoordinator,
            Unavailable::Loading => Self::Loading,
        }
    }
}

impl StateMachine for Machine {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;
    type Response = Infallible;

    fn load(&mut self, key: &[u8], value: Option<&[u8]>, now: i64) {
        match records::decode(key, value) {
            Some((id, mut transaction)) => {
                if let Some(transaction) = &mut transaction {
                    let times = [&mut transaction.started_ms, &mut transaction.updated_ms];
                    // An id without a transaction has the start -1.
                    for time_ms in times.into_iter().filter(|time_ms| **time_ms >= 0) {
                        *time_ms = self.steps.carry_forward(*time_ms, i64::MAX);
                    }
                }
                self.state.load(id, transaction, now);
            }
            None => tracing::error!(topic = Self::TOPIC, "skipped a record that cannot be decoded"),
        }
    }

    fn loaded(&mut self, _: i64) {}

    fn unload(&mut self) {
        self.state.unload();
        std::mem::take(&mut self.waiting).values().for_each(|w| w.wake_all());
        self.changed.wake_all();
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
        let ids = self.state.starting_at("").map(|(id, _)| id);
        [records::EVICTIONS_ID]
            .into_iter()
            .chain(ids)
            .map(str::to_owned)
            .collect()
    }

    fn snapshot(&self, entries: &[String]) -> Vec<Record> {
        let value = |id: &str| match id {
            records::EVICTIONS_ID => self.state.evicted_ms().map(records::evictions_value),
            _ => self.state.get(id).map(records::value),
        };
        let record = |id: &String| Some((records::key(id), Some(value(id)?)));
        entries.iter().filter_map(record).collect()
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::transaction::TransactionConfig;

    use super::*;

    #[test]
    fn a_snapshot_keeps_the_time_of_the_last_eviction() {
        let config = TransactionConfig {
            timeout_max_ms: 1,
            expiration_ms: 1,
            memory_max_bytes: 1,
        };
        let mut machine = Machine::new(Coordinator::new(config), ClockSteps::default());
        assert_eq!(machine.snapshot(&machine.entries()), []);
        let (key, value) = (records::key(records::EVICTIONS_ID), records::evictions_value(5));
        machine.load(&key, Some(&value), 9);
        assert_eq!(machine.snapshot(&machine.entries()), [(key, Some(value))]);
    }
}
