//! Writes with `acks=all` on a leader that can neither commit them nor tell whether it still leads.
//!
//! The in-sync replicas confirm such a write, so it needs no lease. But a leader that is cut off gets no confirmation,
//! and does not learn of its successor. Producers look for another leader only after NOT_LEADER_OR_FOLLOWER: after a
//! timeout, librdkafka retries on the same broker.
//!
//! So a write that stays uncommitted without a lease *stalls* its partition, and is given up. Until that write is
//! committed, further ones need a lease or the followers' promises, and retries do not pile up in the log.

use std::{cell::Cell, time::Duration};

use millrace_engine::{LeaderEpoch, Offset, host::Host};

use super::{Replication, services::Platform, slot::Slot};
use crate::error::BrokerError;

/// Time between two checks of an uncommitted write. A slow follower commits a write in about half of it.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The end of an append, and the leadership that made it.
#[derive(Clone, Copy)]
pub(crate) struct WriteEnd {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) offset: Offset,
}

/// The last write that a partition's leader has given up.
#[derive(Default)]
pub(super) struct Stall(Cell<Option<WriteEnd>>);

/// Whether a write that was given up under `epoch` is still uncommitted.
pub(crate) fn is_stalled(slot: &Slot, epoch: LeaderEpoch) -> bool {
    let is_uncommitted = |end: WriteEnd| end.epoch == epoch && slot.partition.status().high_watermark < end.offset;
    slot.stall.0.get().is_some_and(is_uncommitted)
}

/// Waits until an uncommitted write is to be given up, and returns the producer's error. `patience` counts from the
/// uptime `began`.
pub(crate) async fn give_up<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    end: WriteEnd,
    began: Duration,
    patience: Duration,
) -> BrokerError {
    let context = &replication.context;
    let sleep_until = |waited: Duration| context.sleep(waited.saturating_sub(context.host.turn_uptime() - began));
    let mut next_check = CHECK_INTERVAL;
    while next_check < patience {
        sleep_until(next_check).await;
        // In a box, so that the task of an append stays small.
        Box::pin(context.wait_for_lease()).await;
        if !context.has_lease() && slot.check_not_deposed(replication).is_err() {
            slot.stall.0.set(Some(end));
            return BrokerError::NotLeader;
        }
        next_check += CHECK_INTERVAL;
    }
    sleep_until(patience).await;
    BrokerError::AcknowledgementTimeout
}
