//! Snapshots bound an instance's log, and repair one that differs from the state: the whole state
//! is appended, and the log start moves to it. Records of open transactions are written again in
//! these transactions, so that their markers still end them.

use std::rc::Rc;

use millrace_engine::{Offset, host::Host, shard::Partition};

use super::{Instance, PATIENCE, Record, StateMachine, log::is_refusal};
use crate::{error::BrokerError, replication::services::Platform};

/// Growth of a log after which it is replaced by a snapshot, bytes. Bounds disk space and loading
/// time.
pub(super) const SNAPSHOT_BYTES: u64 = 16 << 20;
/// Bytes of records in one batch of a snapshot.
const BATCH_BYTES: usize = 256 << 10;
/// Bytes of a record without its key and value, at most.
const RECORD_BYTES: usize = 32;
/// Entries that are written before other tasks run.
const ENTRIES_AT_ONCE: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SnapshotDue {
    /// When the log reaches this size.
    AtBytes(u64),
    /// An append has failed, so the log and the state differ.
    Now,
}

impl<M: StateMachine, P: Platform> Instance<M, P> {
    /// Replaces the log by a snapshot now, unless it accepts no records.
    pub async fn snapshot(&self) {
        let _turn = self.turn.acquire(1).await;
        if self.snapshot_due.get() != SnapshotDue::Now {
            self.snapshot_due.set(SnapshotDue::AtBytes(0));
        }
        self.snapshot_if_due().await;
    }

    /// Replaces the log by a snapshot if it differs from the state. The next append would also do
    /// so.
    pub async fn repair(&self) {
        if self.snapshot_due.get() == SnapshotDue::Now {
            let _turn = self.turn.acquire(1).await;
            self.snapshot_if_due().await;
        }
    }

    /// Replaces the log if that is due. The caller does not hold `turn`.
    pub(super) async fn trim(&self) {
        if self.is_snapshot_due() {
            let _turn = self.turn.acquire(1).await;
            self.snapshot_if_due().await;
        }
    }

    fn is_snapshot_due(&self) -> bool {
        match self.snapshot_due.get() {
            SnapshotDue::Now => true,
            SnapshotDue::AtBytes(due) => {
                (self.context().engine.partition(&self.key)).is_some_and(|log| log.size_bytes() >= due)
            }
        }
    }

    /// The caller holds `turn`.
    pub(super) async fn snapshot_if_due(&self) {
        let log = self.context().engine.partition(&self.key);
        let Some(log) = log.filter(|_| self.is_snapshot_due()) else {
            return;
        };
        // Commits in flight reach the state first.
        let _applying = self.applying.acquire(1).await;
        match self.replace(&log).await {
            Ok(()) => self.unwritten.borrow_mut().clear(),
            // It stays due.
            Err(error) if is_refusal(&error) || self.check_active().is_err() => return,
            Err(error) => tracing::warn!(
                topic = M::TOPIC,
                partition = self.key.partition,
                %error,
                "cannot replace a coordinator's log by a snapshot; trying again later"
            ),
        }
        if self.unwritten.borrow().is_empty() {
            self.snapshot_due
                .set(SnapshotDue::AtBytes(log.size_bytes() + SNAPSHOT_BYTES));
        }
    }

    /// Appends the state, and deletes the log before it.
    async fn replace(&self, log: &Rc<Partition>) -> Result<(), BrokerError> {
        // A state that is still loading, or is unloaded, would be written as an empty snapshot.
        let check_whole = || self.check_active().map_err(|_| BrokerError::NotLeader);
        check_whole()?;
        let (mut first, mut last) = (None, None);
        for entries in self.look(M::entries).chunks(ENTRIES_AT_ONCE) {
            let (plain, open) = self.look(|state| (state.snapshot(entries), state.snapshot_transactions(entries)));
            // The log refuses an epoch below that of the producer's latest batch, which the state
            // may lack.
            let open = open.into_iter().map(|((id, epoch), records)| {
                let epoch = log.producer_epoch(id).map_or(epoch, |latest| latest.max(epoch));
                (Some((id, epoch)), records)
            });
            for (producer, records) in [(None, plain)].into_iter().chain(open) {
                for batch in batches(records) {
                    let in_flight = self.append(producer, batch).await?;
                    first.get_or_insert(in_flight.appended.base_offset);
                    last = Some(in_flight);
                }
            }
            self.context().host.yield_now().await;
        }
        if let Some(last) = last {
            self.committed(&last).await?;
        }
        check_whole()?;
        // Without entries nothing of the log is needed.
        let start = first.unwrap_or_else(|| log.status().high_watermark);
        assert!(
            start <= log.status().high_watermark,
            "the snapshot of {} is not committed",
            self.key
        );
        self.context().engine.delete_records(log, start).await?;
        if self.snapshot_due.get() == SnapshotDue::Now {
            self.wait_deleted(start).await?;
        }
        Ok(())
    }

    /// Waits until no in-sync replica has the records before a snapshot. Until then the next leader would load
    /// them, and bring back an entry whose removal only the snapshot records.
    async fn wait_deleted(&self, start: Offset) -> Result<(), BrokerError> {
        let slot = self.replication.slot(&self.key).ok_or(BrokerError::NotLeader)?;
        let late = async {
            self.context().sleep(PATIENCE).await;
            Err(BrokerError::AcknowledgementTimeout)
        };
        futures_lite::future::or(slot.wait_deleted(self.epoch, start), late).await
    }
}

/// Splits records into batches of at most [`BATCH_BYTES`], or of one larger record.
fn batches(records: Vec<Record>) -> Vec<Vec<Record>> {
    let (mut batches, mut bytes): (Vec<Vec<Record>>, _) = (Vec::new(), 0);
    for record in records {
        let size = RECORD_BYTES + record.0.len() + record.1.as_ref().map_or(0, |value| value.len());
        bytes += size;
        match batches.last_mut() {
            Some(batch) if bytes <= BATCH_BYTES => batch.push(record),
            _ => {
                bytes = size;
                batches.push(vec![record]);
            }
        }
    }
    batches
}
