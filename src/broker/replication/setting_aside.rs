//! Copies records of a log into the folder `set-aside` (`src/broker/shard/set_aside.rs`).
//!
//! Invariant: an entry has its name only once it is complete and durable.

use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use millrace_engine::{
    LeaderEpoch, Offset, ReadError, StorageError,
    format::{batch::Batch, layout::BLOCK},
    host::{Host, HostFile, OpenMode},
    late_writes,
};
use thiserror::Error;

use super::{Replication, services::Platform, slot::Slot};
use crate::shard::{
    context::Context,
    set_aside::{self, Form, SetAsideRecords},
};

/// Bytes of batches that are read and written at once.
const CHUNK_BYTES: usize = 1 << 20;
/// Time between two checks whether another shard has finished its copy.
const TURN_PAUSE: Duration = Duration::from_millis(10);

/// Why records were not set aside.
#[derive(Debug, Error)]
pub(crate) enum SetAsideError {
    #[error(
        "they need more than the {room} bytes that set.aside.max.bytes and the free disk space leave. Delete entries \
         of the folder set-aside, free disk space, or restart with a higher limit"
    )]
    Full { room: u64 },
    #[error("they cannot be read: {0}")]
    Read(#[from] ReadError),
    #[error("{}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> SetAsideError + use<'_> {
    move |source| SetAsideError::Write {
        path: path.to_owned(),
        source,
    }
}

/// The node's turn to set records aside.
struct Turn<'a>(&'a AtomicBool);

impl<'a> Turn<'a> {
    async fn take(context: &'a Context<impl Host>) -> Self {
        while context.shared.pools.is_setting_aside.swap(true, Ordering::Acquire) {
            context.sleep(TURN_PAUSE).await;
        }
        Self(&context.shared.pools.is_setting_aside)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

/// Sets aside the readable batches at `offsets`, which end at the log end. Nothing may change the log meanwhile.
/// Returns the entry, or `None` if no batch is there.
pub(super) async fn copy<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    topic: &str,
    offsets: Range<Offset>,
) -> Result<Option<SetAsideRecords>, SetAsideError> {
    let context = &replication.context;
    let (host, data_dir) = (&context.host, &context.shared.data_dir);
    // Only one task of each shard polls for the node's turn.
    let _of_shard = replication.set_aside_turn.acquire(1).await;
    let _of_node = Turn::take(context).await;
    let mut entry = SetAsideRecords {
        topic: topic.to_owned(),
        key: slot.key,
        epoch: (slot.partition.with_state(|log| log.epochs.latest())).unwrap_or(LeaderEpoch::NONE),
        offsets,
        bytes: 0,
        form: Form::Batches,
    };
    let entries = set_aside::list(host, data_dir).map_err(failed(data_dir))?;
    let used = set_aside::bytes(&entries);
    let folder = data_dir.join(set_aside::folder_of(topic));
    // A crash may have come between an earlier copy and its cut.
    let is_same =
        |other: &SetAsideRecords| (other.key, &other.offsets, other.epoch) == (entry.key, &entry.offsets, entry.epoch);
    if let Some(earlier) = entries.into_iter().find(is_same) {
        (set_aside::sync_path(host, data_dir, &data_dir.join(earlier.path())).await).map_err(failed(&folder))?;
        return Ok(Some(earlier));
    }
    let free = host.free_space(data_dir).map_err(failed(data_dir))?;
    let room = (context.settings().set_aside_max_bytes.0.saturating_sub(used))
        .min(free.saturating_sub(context.settings().disk_free_bytes_min.0));
    // The leader repeats its order, and each attempt would fill the room again.
    if room < slot.set_aside_bytes_min.get() {
        return Err(SetAsideError::Full { room });
    }
    host.create_dir(&folder).await.map_err(failed(&folder))?;
    let temporary = folder.join(format!("{}.{}.new", slot.key.partition, slot.key.topic.simple()));
    let written = write(context, slot, entry.offsets.clone(), &temporary, room).await;
    if !matches!(written, Ok(1..)) {
        // A file that stays is overwritten by the next attempt.
        _ = host.remove_file(&temporary).await;
        return written.map(|_| None);
    }
    slot.set_aside_bytes_min.set(0);
    entry.bytes = written?;
    let path = data_dir.join(entry.path());
    host.replace(&temporary, &path).await.map_err(failed(&path))?;
    (set_aside::sync_path(host, data_dir, &path).await).map_err(failed(&path))?;
    Ok(Some(entry))
}

/// Writes the batches at `offsets` to a file, durably. Returns its length, which is at most `room`.
async fn write(
    context: &Context<impl Host>,
    slot: &Slot,
    offsets: Range<Offset>,
    path: &Path,
    room: u64,
) -> Result<u64, SetAsideError> {
    let file = (late_writes::open(&context.host, path, OpenMode::Create).await).map_err(failed(path))?;
    // Direct writes take whole blocks, so `rest` keeps the bytes after `position`.
    let (mut next, mut position, mut rest) = (offsets.start, 0, Vec::new());
    while next < offsets.end {
        next = read(context, slot, next, |batch| batch.write_served(&mut rest)).await?;
        let len = position + rest.len() as u64;
        if len > room {
            slot.set_aside_bytes_min.set(len);
            return Err(SetAsideError::Full { room });
        }
        let written = context.engine.write_file(&file, position, &rest).await;
        written.map_err(failed(path))?;
        let whole = rest.len() - rest.len() % BLOCK as usize;
        rest.drain(..whole);
        position += whole as u64;
    }
    let len = position + rest.len() as u64;
    file.truncate(len).await.map_err(failed(path))?;
    file.flush().await.map_err(failed(path))?;
    Ok(len)
}

/// The offset of the first readable batch at `offsets` that was acknowledged with `acks=1`.
pub(super) async fn first_acked_alone(
    context: &Context<impl Host>,
    slot: &Slot,
    offsets: Range<Offset>,
) -> Result<Option<Offset>, SetAsideError> {
    let mut next = offsets.start;
    let mut first = None;
    while first.is_none() && next < offsets.end {
        let note = |batch: &Batch| first = first.or(batch.header.is_acked_alone.then_some(batch.header.base_offset));
        next = read(context, slot, next, note).await?;
    }
    Ok(first.map(|first| first.max(offsets.start)))
}

/// Visits some batches from offset `from` on, and returns the next offset. Damaged offsets are
/// skipped: this replica has no copy of them to save.
async fn read(
    context: &Context<impl Host>,
    slot: &Slot,
    from: Offset,
    visit: impl FnMut(&Batch),
) -> Result<Offset, ReadError> {
    match context.engine.batches_from(slot.key, from, CHUNK_BYTES).await {
        Ok(batches) => {
            batches.iter().for_each(visit);
            let last = batches.last().ok_or(ReadError::UnknownPartition(slot.key))?;
            Ok(last.header.last_offset + 1)
        }
        Err(error) => {
            let mut damaged = slot.partition.damaged_offsets().into_iter();
            let known_end = damaged.find(|range| range.contains(&from)).map(|range| range.end);
            // A segment that waits for its repair is not searched for further damage.
            let is_corrupt = matches!(error, ReadError::Storage(StorageError::Corrupt { .. }));
            known_end.or(is_corrupt.then_some(from + 1)).ok_or(error)
        }
    }
}
