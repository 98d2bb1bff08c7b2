//! Batches of partitions that are offline: their segments cannot be written, so they are written to
//! the journal again, behind all others, and do not keep its files from being used again.
//!
//! What a pass has carried forward before it failed counts for the next one, whose checkpoint then
//! has replay begin where that pass began. While the disk is full the copies would otherwise fill
//! the journal, pass by pass.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use futures_lite::future;

use crate::{
    error::StorageError,
    format::batch::{Batch, BatchHeader, RecordKind},
    host::Host,
    journal::{JournalEntry, Position, Priority},
    log::Truncation,
    shard::{Shard, partition::Partition, state::Completion},
    types::Offset,
};

/// How long a pass waits until the journal has room for what it carries forward.
const TIMEOUT: Duration = Duration::from_secs(10);

impl<H: Host> Shard<H> {
    /// Puts into the journal again, behind `began`, what it holds of an offline partition and no
    /// checkpoint says. `began` is where the journal ended when the pass began.
    /// [`wait_carried`](Self::wait_carried) waits until it is there.
    pub(super) fn carry_forward(&self, partition: &Rc<Partition>, began: Position) {
        // The journal may hold records of the partition's next replica already.
        if partition.is_removed() {
            return;
        }
        let write_back = &self.0.write_back;
        let from = write_back.carried.from.get().unwrap_or(began);
        write_back.carried.from.set(Some(from));
        let before = partition.unpersisted.borrow_mut().carry_from(from);
        if before == Some(from) {
            // An earlier pass did it, and failed. Once one has succeeded, the next does it again.
            write_back.add(partition);
            return;
        }
        if before.is_some() {
            return self.carry_batches(partition);
        }
        // The first time this comes behind the groups that are on their way to the disk: what they have
        // of the partition is then carried forward with the rest. What is still queued will never be
        // acknowledged, and might wait for the room that this pass makes.
        self.0.journal.give_up(|context| context.is_void_offline(partition));
        let batch = Batch {
            header: BatchHeader::marker(RecordKind::LogStart, partition.key, partition.status().log_start),
            payload: Bytes::new(),
        };
        let entry = self.carried_entry(batch, Completion::CarryForward(Rc::clone(partition)));
        self.0.journal.push(entry, Priority::CarriedForward);
    }

    /// The second half of [`carry_forward`](Self::carry_forward), once all earlier entries of the
    /// partition are completed.
    pub(in crate::shard) fn carry_batches(&self, partition: &Rc<Partition>) {
        let write_back = &self.0.write_back;
        let batches = match partition.is_removed() {
            true => Vec::new(),
            false => self.to_carry(partition),
        };
        if !batches.is_empty() {
            // Once this pass has succeeded, the next does it again.
            write_back.add(partition);
        }
        for batch in batches {
            let bytes = &write_back.carried.bytes;
            bytes.set(bytes.get() + batch.header.journal_len());
            let entry = self.carried_entry(batch, Completion::Carried);
            self.0.journal.push(entry, Priority::CarriedForward);
        }
    }

    /// Markers first, then batches in the order of their offsets; those that are in segments as
    /// headers only.
    fn to_carry(&self, partition: &Partition) -> Vec<Batch> {
        let durable_end = partition.state.borrow().durable_end();
        let (recent, unpersisted) = (partition.recent.borrow(), partition.unpersisted.borrow());
        let without_payload = |header: BatchHeader| Batch {
            header,
            payload: Bytes::new(),
        };
        let extents = unpersisted.extents().iter().map(|header| BatchHeader {
            kind: RecordKind::Extent,
            ..*header
        });
        let mut batches: Vec<Batch> = (recent.unwritten_from(Offset(0)).cloned())
            .chain(extents.map(without_payload))
            .filter(|b| b.header.last_offset < durable_end)
            .collect();
        batches.sort_by_key(|b| b.header.base_offset);
        // Replay may read headers of later batches and not that of the lost one before them.
        let lost_from = partition.direct_writes.borrow().lost_from(unpersisted.written_end());
        let end = lost_from.map(|to| {
            // Where a lost batch would begin, the log ends by itself; else it is as it was captured.
            let last = unpersisted.in_segments().last_segment_at(to);
            let truncation = Truncation::Truncate { to, last };
            truncation.header(partition.key, self.number_truncation())
        });
        let markers = unpersisted.markers().iter().copied().map(without_payload);
        markers.chain(batches).chain(end.map(without_payload)).collect()
    }

    /// An entry for which [`wait_carried`](Self::wait_carried) waits.
    fn carried_entry(&self, batch: Batch, context: Completion) -> JournalEntry<Completion> {
        let left = &self.0.write_back.carried.left;
        left.set(left.get() + 1);
        JournalEntry {
            batch,
            must_flush: true,
            context,
            permit: None,
        }
    }

    /// Waits until the journal holds all that was carried forward: its old place may be given up
    /// then. Returns the position after which all of it is; `None` if there is nothing.
    ///
    /// # Errors
    /// [`StorageError::Offline`]: if the journal has no room for it, the shard goes offline rather
    /// than forget acknowledged batches.
    pub(super) async fn wait_carried(&self) -> Result<Option<Position>, StorageError> {
        let carried = &self.0.write_back.carried;
        let completed = carried.changed.wait(|| {
            let is_over = carried.left.get() == 0 || self.check_healthy().is_err();
            is_over.then_some(true)
        });
        let late = async {
            self.0.host.sleep(TIMEOUT).await;
            false
        };
        if !future::or(completed, late).await {
            self.take_offline(&StorageError::Offline {
                cause: "the journal has no room to carry a failed partition's batches forward".into(),
            });
        }
        self.check_healthy()?;
        Ok(carried.from.get())
    }
}
