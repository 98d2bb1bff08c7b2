//! What a follower must know of the producers whose batches it does not copy. Without it, a retry after
//! the follower's election would be stored twice.

use std::{cmp::Reverse, rc::Rc};

use bytes::Bytes;

use crate::{
    error::StorageError,
    format::batch::{Batch, BatchHeader, RecordKind},
    host::Host,
    log::IN_FLIGHT,
    shard::{Shard, partition::Partition},
    types::Offset,
};

/// Batches that are handed over, the latest ones. Their headers take 1 MiB.
const BATCHES_MAX: usize = 8192;

impl Partition {
    /// The batches below `offset` that their producers may still retry, in order. They have no payload,
    /// and only their offsets and producers are set.
    #[must_use]
    pub fn retriable_below(&self, offset: Offset) -> Vec<Batch> {
        let mut headers = Vec::new();
        let producers = &self.state.borrow().producers;
        for (producer_id, entry) in producers.iter() {
            // The follower gets no markers, so it would take the reused number of an aborted batch for a retry.
            let last = entry.window.iter().rev().take(IN_FLIGHT);
            let last = last.filter(|batch| !producers.has_ended(producer_id, batch));
            headers.extend(
                last.filter(|batch| batch.last_offset < offset)
                    .map(|batch| BatchHeader {
                        last_offset: batch.last_offset,
                        producer_id,
                        producer_epoch: entry.epoch,
                        base_sequence: batch.first_sequence,
                        ..BatchHeader::marker(RecordKind::Batch, self.key, batch.first_offset)
                    }),
            );
        }
        headers.sort_unstable_by_key(|header| Reverse(header.base_offset));
        let payload = Bytes::new;
        let latest = headers.into_iter().take(BATCHES_MAX).rev();
        latest
            .map(|header| Batch {
                header,
                payload: payload(),
            })
            .collect()
    }
}

impl<H: Host> Shard<H> {
    /// Has a log that was just [restarted](Self::restart_at) remember the leader's
    /// [retriable batches](Partition::retriable_below), durably.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn adopt_producers(&self, partition: &Rc<Partition>, batches: &[Batch]) -> Result<(), StorageError> {
        if batches.is_empty() {
            return Ok(());
        }
        partition.check_writable()?;
        {
            let (mut state, now_ms) = (partition.state.borrow_mut(), self.timestamp_ms());
            let start = state.log_start();
            for Batch { header, .. } in batches {
                let span = header.last_offset.0.checked_sub(header.base_offset.0);
                if header.last_offset < start && span.is_some_and(|span| (0..=i64::from(i32::MAX)).contains(&span)) {
                    state.producers.note(header, now_ms);
                }
            }
        }
        (self.0.producers.borrow_mut()).count(partition, &partition.state.borrow().producers);
        self.checkpoint_partition(partition).await
    }
}
