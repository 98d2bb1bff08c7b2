//! The admin client as a state machine: a network, and the calls that use it.

use std::time::Instant;

use crate::{
    calls::{Calls, Operation, Outcome},
    network::{Machine, Network},
};

pub(super) struct AdminMachine {
    network: Network,
    calls: Calls,
}

impl AdminMachine {
    pub(super) fn new(mut network: Network) -> Self {
        network.set_record_lanes(&[]);
        let calls = Calls::default();
        Self { network, calls }
    }

    pub(super) fn start<O: Operation>(&mut self, operation: O) -> Outcome<O::Output> {
        self.calls.start(&self.network, operation)
    }
}

impl Machine for AdminMachine {
    fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    fn advance(&mut self, now: Instant) {
        while let Some((id, response)) = self.network.next_response() {
            self.calls.handle(&mut self.network, id, &response);
        }
        self.calls.advance(&mut self.network, now);
        if self.calls.is_empty() {
            self.network.forget_coordinators();
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.calls.deadline()
    }

    fn take_news(&mut self) -> bool {
        self.calls.take_news()
    }

    fn is_finished(&self) -> bool {
        self.calls.is_empty()
    }
}
