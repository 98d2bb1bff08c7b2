//! Reads a memory journal back after a crash, and removes it once recovery has stored its batches.
//!
//! Invariant: a staged batch is replayed only at the end of its log, and only if the journal has no
//! later truncation of that log.

use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::{
    format::{self, Contents, Identity},
    note,
};
use crate::{
    error::StorageError,
    format::{
        batch::Batch,
        layout::{FileHeader, FileKind},
    },
    host::Host,
    log::Truncation,
    types::{PartitionMap, ShardId},
};

/// What a shard has left in its memory journal.
#[derive(Debug)]
pub(crate) struct Replay {
    /// Batches that follow the journal's records. The journal may have some of them, too. A batch
    /// that does not begin at its log's end was never acknowledged, or follows a loss.
    pub(crate) batches: Vec<Batch>,
    /// Path of its note.
    pub(crate) note: PathBuf,
    /// Why acknowledged batches may be missing, with the name of the file.
    pub(crate) loss: Option<String>,
}

/// Reads the memory journal that `shard` had in `incarnation`; `None` if it had none. `dir` is the
/// folder of the journals, and `journaled` has the records that the shard's journal gave.
///
/// # Errors
/// Any failure of the disk, or a lack of memory or file descriptors.
pub(crate) async fn replay<H: Host>(
    host: &H,
    dir: &Path,
    (shard, incarnation): (ShardId, u64),
    journaled: &[Batch],
) -> Result<Option<Replay>, StorageError> {
    let path = note::path(dir, shard, incarnation);
    let contents = match note::load(host, &path).await {
        Ok(None) => return Ok(None),
        Ok(Some(note)) if note.topics.is_empty() => Contents::default(),
        Ok(Some(note)) => read(host, &note, shard, incarnation)?,
        Err(error) if note::is_damage(&error) => lost(&error),
        Err(error) => return Err(error),
    };
    // The kill may have come after the journal wrote a truncation, and before the entries were released.
    let mut truncated = PartitionMap::default();
    for Batch { header, .. } in journaled {
        if let Some(number) = Truncation::number(header) {
            let last = truncated.entry(header.key).or_insert(number);
            *last = number.max(*last);
        }
    }
    let batches = (contents.staged.into_iter()).filter(|s| {
        truncated
            .get(&s.batch.header.key)
            .is_none_or(|last| *last < s.truncations)
    });
    Ok(Some(Replay {
        batches: batches.map(|s| s.batch).collect(),
        note: path,
        loss: contents.loss,
    }))
}

fn read<H: Host>(host: &H, note: &note::Note, shard: ShardId, incarnation: u64) -> Result<Contents, StorageError> {
    let path = Path::new(&note.file);
    let file = (host.read_memory_file(path, note.file_bytes)).map_err(StorageError::io("read", path));
    let found = file.and_then(|file| Ok((FileHeader::decode(&file, FileKind::MemoryJournal, path)?.id, file)));
    match found {
        Ok((id, file)) if note::digest(id).into_bytes() == note.id => {
            let mut contents = format::decode(&file.into(), Identity { id, shard, incarnation }, path);
            contents.loss = contents.loss.map(|reason| format!("{}: {reason}", note.file));
            // A note drops a topic once its partitions have left the shard.
            let is_named = |topic: &Uuid| note.topics.binary_search(topic.as_bytes()).is_ok();
            contents.staged.retain(|s| is_named(&s.batch.header.key.topic));
            Ok(contents)
        }
        Ok(_) => Ok(lost(&format!(
            "{}: it belongs to another data folder or start",
            note.file
        ))),
        Err(error) if error.is_shortage() => Err(error),
        Err(error) => Ok(lost(&error)),
    }
}

fn lost(reason: &impl ToString) -> Contents {
    Contents {
        staged: Vec::new(),
        loss: Some(reason.to_string()),
    }
}

/// Removes the memory journals of starts before `incarnation`, and the notes that are `complete`.
/// The base checkpoint of `incarnation` must be stored.
///
/// # Errors
/// Any failure of the disk.
pub(crate) async fn remove_earlier<H: Host>(
    host: &H,
    dir: &Path,
    incarnation: u64,
    complete: &[PathBuf],
) -> Result<(), StorageError> {
    for path in note::list_before(host, dir, incarnation)? {
        if let Ok(Some(note)) = note::load(host, &path).await {
            host.remove_memory_file(Path::new(&note.file));
        }
    }
    note::remove(host, dir, complete).await
}
