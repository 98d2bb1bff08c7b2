//! Makes a leader's log start where the metadata says. Followers take their log start from the leader.
//!
//! Invariant: no replica begins to lead with a record that the metadata has deleted, or appends at the
//! offset of one.

use std::rc::Rc;

use millrace_engine::{Offset, StorageError, host::Host};

use super::{Replication, services::Platform, slot::Slot};

/// The log start offset of the metadata, if this log starts before it.
pub(super) fn unmet<P: Platform>(replication: &Replication<P>, slot: &Slot) -> Option<Offset> {
    let decided = replication.context.view().image.facts(&slot.key).log_start;
    (decided > slot.partition.status().log_start).then_some(decided)
}

/// Deletes those records from the durable log of an elected replica. The caller has the slot's turn.
pub(super) async fn meet<P: Platform>(replication: &Replication<P>, slot: &Slot) {
    let (engine, log) = (&replication.context.engine, &slot.partition);
    let Some(to) = unmet(replication, slot).filter(|_| log.check_healthy().is_ok()) else {
        return;
    };
    let deleted = if to <= log.status().log_end {
        // DeleteRecords takes only committed offsets.
        engine.advance_high_watermark(log, to);
        engine.delete_records(log, to).await.map(drop)
    } else {
        engine.restart_at(log, to).await
    };
    report(slot, deleted);
}

/// Deletes those records on a serving leader, whose request may have ended before the quorum responded.
pub(super) fn meet_in_background<P: Platform>(replication: &Replication<P>, slot: &Rc<Slot>) {
    if let Some(to) = unmet(replication, slot) {
        let (engine, slot) = (replication.context.engine.clone(), Rc::clone(slot));
        let deleting = async move { report(&slot, engine.delete_records(&slot.partition, to).await.map(drop)) };
        replication.context.host.spawn(deleting);
    }
}

fn report(slot: &Slot, deleted: Result<(), StorageError>) {
    match deleted {
        Ok(()) | Err(StorageError::InTransfer | StorageError::Removed) => {}
        Err(error) => tracing::error!(
            partition = %slot.key, %error,
            "cannot delete the records that DeleteRecords has deleted: check the disk"
        ),
    }
}
