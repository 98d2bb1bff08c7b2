//! Checks a stored state against the log, as a consumer checks its position (KIP-320).
//!
//! A state names the last leader epoch in which it was used, and so describes only records of that
//! epoch and earlier ones. If it reaches beyond their end, the log has lost records, and the group
//! would skip the new records that take their offsets.

use millrace_cluster::share::state::{StateError, StoredState};
use millrace_engine::LeaderEpoch;

use super::{SharePartitions, instance::Instance};
use crate::replication::services::Platform;

/// Reads the stored state and fences earlier leaders. The part of the state that describes lost
/// records is removed first.
pub(super) async fn read_checked<P: Platform>(
    shares: &SharePartitions<P>,
    of: &Instance<P>,
) -> Result<StoredState, StateError> {
    let (store, group, key) = (&shares.store, &*of.group, of.slot.key);
    let summary = store.summaries(group, &[key]).await.pop().transpose()?.flatten();
    let Some(summary) = summary.filter(|summary| (0..of.epoch.0).contains(&summary.leader_epoch)) else {
        return store.read(group, key, of.epoch).await;
    };
    let last_used = LeaderEpoch(summary.leader_epoch);
    let (_, end) = of.slot.common_end(last_used);
    // Another state epoch means that an operator has just reset the state.
    let truncated =
        |stored: &StoredState| (stored.truncated(end.0)).filter(|_| stored.state_epoch == summary.state_epoch);
    // A read in this leader's epoch overwrites `last_used`, which the next leader needs if this one dies.
    let mut stored = store.read(group, key, last_used).await?;
    if truncated(&stored).is_none() {
        // The previous leader can write until this read has fenced it.
        stored = store.read(group, key, of.epoch).await?;
    }
    let Some(kept) = truncated(&stored) else {
        return Ok(stored);
    };
    // A replica that follows by now may have truncated its log for another reason.
    of.check_alive().map_err(|_| StateError::FencedLeaderEpoch)?;
    tracing::warn!(
        ?group, partition = %key, offset = %end,
        "a share group has gone beyond the records that the log has kept: it gets the records from this offset on"
    );
    store.rewind(group, key, of.epoch, kept).await
}
