//! Removes the state of deleted topics. A topic's id never returns, so nobody reads that state, and
//! there is no hurry.

use std::{rc::Rc, time::Duration};

use millrace_cluster::share::state::calls::Operation;
use millrace_engine::host::Host;
use uuid::Uuid;

use super::{ShareCoordinator, States};
use crate::replication::services::Platform;

/// Delay that lets one scan of all topics with state cover several metadata changes.
const DELAY: Duration = Duration::from_secs(1);
/// States that one append removes. With the longest group ids that is 2 MiB.
const REMOVED_AT_ONCE: usize = 64;

impl<P: Platform> ShareCoordinator<P> {
    /// Schedules a scan for deleted topics.
    pub(super) fn sweep_soon(self: &Rc<Self>) {
        if self.bytes() == 0 || self.is_sweep_due.replace(true) {
            return;
        }
        let this = Rc::clone(self);
        self.replication.context.host.spawn(async move {
            this.replication.context.sleep(DELAY).await;
            this.is_sweep_due.set(false);
            if !this.sweep().await && !this.replication.context.is_stopping() {
                this.sweep_soon();
            }
        });
    }

    /// Removes the state of deleted topics. Returns false if some work remains.
    async fn sweep(&self) -> bool {
        let context = &self.replication.context;
        let is_missing = |topic: &Uuid| context.view().image.topic_by_id(topic).is_none();
        let mut missing = Vec::new();
        for states in self.runtime.instances() {
            let topics: Vec<Uuid> = states.look(|machine| machine.state.topics().filter(is_missing).collect());
            missing.extend(topics.into_iter().map(|topic| (Rc::clone(&states), topic)));
            context.host.yield_now().await;
        }
        // A topic may also be too new for this node's metadata.
        if !missing.is_empty() && !self.metadata.catch_up().await {
            return false;
        }
        let mut is_done = true;
        for (states, topic) in missing.iter().filter(|(_, topic)| is_missing(topic)) {
            is_done &= self.remove(states, *topic).await;
        }
        is_done
    }

    async fn remove(&self, states: &States<P>, topic: Uuid) -> bool {
        loop {
            let deletions: Vec<_> = states.look(|machine| {
                let some = machine.state.of_topic(topic).take(REMOVED_AT_ONCE);
                some.map(|(key, epoch)| {
                    (
                        key.clone(),
                        Operation::Delete {
                            state_epoch: Some(epoch),
                        },
                    )
                })
                .collect()
            });
            if deletions.is_empty() {
                return true;
            }
            if !(self.carry_out(states, deletions).await).is_ok_and(|answers| answers.iter().all(Result::is_ok)) {
                return false;
            }
        }
    }
}
