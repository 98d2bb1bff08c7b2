//! Stores checkpoints of a shard's high watermarks every 5 s and at a clean stop, for the leaders
//! after a restart (`millrace_engine::recovery::high_watermark_checkpoint`).

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use millrace_engine::{
    Offset, PartitionMap, StorageError,
    format::layout,
    host::Host,
    recovery::high_watermark_checkpoint::{self, HighWatermarkCheckpoint},
    sync::Budget,
};

use super::{Replication, after, services::Platform, slot::Slot};

/// Time between checkpoints, that of Kafka's `replica.high.watermark.checkpoint.interval.ms`.
const PAUSE: Duration = Duration::from_secs(5);

/// Partitions that are looked at before other tasks run.
const TURN: usize = 512;

/// The latest checkpoints of a shard, at first those that an earlier start has stored.
pub struct Checkpoints {
    known: RefCell<PartitionMap<HighWatermarkCheckpoint>>,
    /// Held while they are written.
    turn: Rc<Budget>,
    /// They could not be written last time, which was logged.
    failed: Cell<bool>,
}

impl Default for Checkpoints {
    fn default() -> Self {
        Self {
            known: RefCell::default(),
            turn: Budget::new(1),
            failed: Cell::new(false),
        }
    }
}

impl Checkpoints {
    /// The high watermark by the checkpoint of a partition, if that is of the log that is there.
    pub(super) fn recall(&self, slot: &Slot) -> Option<Offset> {
        let noted = self.known.borrow().get(&slot.key).copied()?;
        slot.partition.with_state(|s| noted.recall(&s.epochs, s.log_end()))
    }
}

/// Loads the checkpoints of earlier starts.
///
/// # Errors
/// The folder cannot be listed.
pub async fn find<P: Platform>(
    replication: &Replication<P>,
) -> Result<PartitionMap<HighWatermarkCheckpoint>, StorageError> {
    high_watermark_checkpoint::load(
        &replication.context.host,
        &layout::high_watermark_dir(&replication.context.shared.data_dir),
    )
    .await
}

/// Begins with checkpoints that [`find`] has loaded.
pub(crate) fn remember<P: Platform>(replication: &Replication<P>, found: PartitionMap<HighWatermarkCheckpoint>) {
    replication.checkpoints.known.replace(found);
}

/// Stores checkpoints until the broker stops. Whoever stops it calls [`note`] at the end.
pub async fn run<P: Platform>(replication: Rc<Replication<P>>) {
    loop {
        after(&replication.context, PAUSE, &replication.context.stop, || {
            replication.context.is_stopping()
        })
        .await;
        if replication.context.is_stopping() {
            return;
        }
        note(&replication).await;
    }
}

/// Stores the checkpoints if any high watermark has moved since the last time.
pub(crate) async fn note<P: Platform>(replication: &Replication<P>) {
    let checkpoints = &replication.checkpoints;
    let _turn = checkpoints.turn.acquire(1).await;
    let (noted, moved) = gather(replication).await;
    // A shard without partitions may not have its metadata yet: the stored checkpoints stay.
    if noted.is_empty() || !moved {
        return;
    }
    let dir = layout::high_watermark_dir(&replication.context.shared.data_dir);
    match replication.context.engine.store_high_watermarks(&dir, &noted).await {
        Ok(()) => {
            checkpoints.known.replace(noted);
            checkpoints.failed.set(false);
        }
        Err(error) if !checkpoints.failed.replace(true) => tracing::warn!(
            %error,
            "high watermark checkpoints cannot be stored: after a restart consumers may have to wait until enough \
             replicas are in sync"
        ),
        Err(_) => {}
    }
}

/// The checkpoints as of now, and whether they differ from the stored ones.
async fn gather<P: Platform>(replication: &Replication<P>) -> (PartitionMap<HighWatermarkCheckpoint>, bool) {
    let known = &replication.checkpoints.known;
    let mut noted = PartitionMap::default();
    let mut moved = false;
    for (n, slot) in replication.all().into_iter().enumerate() {
        if n % TURN == TURN - 1 {
            replication.context.host.yield_now().await;
        }
        if slot.replica().is_sole() || slot.partition.is_removed() {
            continue;
        }
        let before = known.borrow().get(&slot.key).copied();
        let checkpoint = (slot.partition)
            .with_state(|s| HighWatermarkCheckpoint::renewed(before, s.high_watermark(), &s.epochs, s.log_end()));
        moved |= checkpoint != before;
        noted.extend(checkpoint.map(|a| (slot.key, a)));
    }
    moved |= noted.len() != known.borrow().len();
    (noted, moved)
}
