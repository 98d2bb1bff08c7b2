//! A reference to a running machine that does not keep it running.

use std::{sync::Weak, time::Instant};

use super::shared::DriverShared;
use crate::{config::Config, network::Machine};

/// For other threads that read a machine's counters, or finish something that its callers wait for.
pub(crate) struct Observer<M>(pub(super) Weak<DriverShared<M>>);

impl<M> Clone for Observer<M> {
    fn clone(&self) -> Self {
        Self(Weak::clone(&self.0))
    }
}

impl<M: Machine> Observer<M> {
    /// Calls `f`, unless the machine has ended.
    pub(crate) fn access<T>(&self, f: impl FnOnce(&mut M) -> T) -> Option<T> {
        Some(f(&mut self.0.upgrade()?.lock().machine))
    }

    pub(crate) fn config(&self) -> Option<Config> {
        self.access(|machine| machine.network().config().clone())
    }

    /// Makes the callers that wait check their conditions again.
    pub(crate) fn wake_callers(&self) {
        if let Some(shared) = self.0.upgrade() {
            let state = &mut *shared.lock();
            (state.has_news, state.has_event) = (true, true);
            shared.settle(state, Instant::now());
        }
    }
}
