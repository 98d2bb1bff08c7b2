//! Keeps a planned change of leader from leaving records with `acks=1` behind, which would have to be set aside.
//!
//! A leader acknowledges such a record before its followers have it, and learns of its successor only afterwards. So it
//! is told first that a change is *expected*. It then acknowledges records only once they are committed, and waits
//! until its earlier ones are. A leader that a reassignment removes expects a change for as long as that runs.

use std::{cell::Cell, rc::Rc, time::Duration};

use futures_lite::future;
use millrace_cluster::controller::leadership;
use millrace_engine::{LeaderEpoch, Offset, host::Host};

use super::{Replication, services::Platform, slot::Slot};
use crate::{error::BrokerError, shard::context::Context};

/// Time for which a change is expected. It is far longer than a node tries to commit one.
const EXPECTED_FOR: Duration = Duration::from_secs(60);
/// Longest wait for the records that were acknowledged before. A follower's backlog takes about a second.
pub(crate) const PATIENCE: Duration = Duration::from_secs(3);

/// What a replica knows of a coming change of its leadership.
pub(crate) struct Handover {
    /// The [`Host::uptime`] until which a change is expected.
    expected_until: Cell<Option<Duration>>,
    /// A reassignment removes this replica.
    pub(super) is_being_removed: Cell<bool>,
    /// The end of the last append whose acknowledgement has not waited for followers.
    unconfirmed_end: Cell<Offset>,
}

impl Handover {
    /// Another core of this node may have acknowledged any record below `log_end`.
    pub(super) fn new(log_end: Offset) -> Self {
        Self {
            expected_until: Cell::new(None),
            is_being_removed: Cell::new(false),
            unconfirmed_end: Cell::new(log_end),
        }
    }

    /// Notes an append with `acks=1` or `acks=0` that does not wait until it is committed.
    pub(crate) fn note_unconfirmed(&self, end: Offset) {
        self.unconfirmed_end.update(|before| before.max(end));
    }
}

/// Whether an append with `acks=1` must wait until it is committed. Nothing is committed while too few replicas are in
/// sync, so it does not wait then.
pub(crate) fn is_awaited(context: &Context<impl Host>, slot: &Slot) -> bool {
    let is_due = |until| context.host.turn_uptime() < until;
    let is_expected = slot.handover.is_being_removed.get() || slot.handover.expected_until.get().is_some_and(is_due);
    let in_sync = || slot.replica().leader().map_or(1, |leader| leader.isr().len());
    is_expected && min_insync(context, slot).is_ok_and(|min_insync| in_sync() >= min_insync)
}

fn min_insync(context: &Context<impl Host>, slot: &Slot) -> Result<usize, BrokerError> {
    let image = &context.view().image;
    let (topic, partition) = image
        .find(&slot.key.topic, slot.key.partition)
        .ok_or(BrokerError::NotLeader)?;
    Ok(leadership::min_insync(image, topic, partition))
}

/// Waits until the records below `end` are committed.
///
/// # Errors
/// The leadership is over, the log has failed, or too few replicas are in sync.
pub(crate) async fn wait_committed(
    context: &Context<impl Host>,
    slot: &Slot,
    epoch: LeaderEpoch,
    end: Offset,
) -> Result<(), BrokerError> {
    slot.wait_acknowledged(epoch, end, min_insync(context, slot)?).await
}

/// Has these replicas expect a change of leader, and waits until a successor would have all that they have acknowledged.
/// Returns for each whether that is so after at most [`PATIENCE`].
pub(crate) async fn prepare<P: Platform>(replication: &Replication<P>, slots: &[Rc<Slot>]) -> Vec<bool> {
    let context = &replication.context;
    let began = context.host.uptime();
    for slot in slots {
        slot.handover.expected_until.set(Some(began + EXPECTED_FOR));
    }
    let mut are_ready = Vec::with_capacity(slots.len());
    for slot in slots {
        let status = slot.partition.status();
        let end = slot.handover.unconfirmed_end.get().min(status.log_end);
        let epoch = slot.replica().epoch();
        let committed = async {
            // A leader that has moved to this core begins a new epoch.
            if slot.is_elected() {
                _ = slot.wait_end_known(epoch).await;
            }
            // A replica that does not lead, whose log has failed, or that lacks followers can pass nothing on.
            _ = wait_committed(context, slot, epoch, end).await;
            true
        };
        let late = async {
            context
                .sleep((began + PATIENCE).saturating_sub(context.host.uptime()))
                .await;
            // An operator must be able to replace a leader that cannot begin.
            slot.is_elected() || slot.replica().is_comparing()
        };
        are_ready.push(end <= status.high_watermark || future::or(committed, late).await);
    }
    are_ready
}
