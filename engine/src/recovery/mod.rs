//! Recovery: makes partitions that are ready for appends from what a stopped or killed broker left.
//!
//! 1. The latest incarnation's checkpoints say what the segments hold.
//! 2. The journals of all its shards are replayed from there: every batch is written to the
//!    position in its segment that it was given when it was appended. The batches of a shard's
//!    [memory journal](crate::memory_journal) come last, as far as they continue their logs.
//! 3. A base checkpoint of the next incarnation is stored. From then on the old journals are
//!    ignored.
//!
//! Of segments only the large batches are read that may not have been written when the broker
//! stopped, so the time depends on the size of the journals alone. The partitions may go to other
//! shards than before, so the number of cores may change between starts. A crash during recovery leaves the old
//! checkpoints and journals as they were: the next start does the same again.
//!
//! | journal record | what is done |
//! |---|---|
//! | batch or extent, last offset below the log end | skipped: it is in its segment |
//! | batch, first offset = log end | written to its segment |
//! | extent, first offset = log end | noted: its payload was flushed before the record |
//! | pending extent | an extent if its segment has it; else left out, with what follows it |
//! | the last extent, if more of its run is in its last block | the next batch begins a new segment |
//! | batch or extent, first offset beyond the log end | waits for the batches before it (1) |
//! | the same, of a partition that the shard's checkpoint lacks, or has as empty | left out (2) |
//! | log start | the log start moves; only a later restart moves it back |
//! | truncate, restart | the log is truncated; what it loses by that is not written |
//!
//! 1. If they do not come, an acknowledged batch is missing: corruption.
//! 2. The partition had left the shard.
//!
//! Invariants:
//!
//! - Each start of a broker is a new *incarnation*. Once recovery completes, the journals of
//!   earlier incarnations are invalid.
//! - A data folder that lacks its base checkpoint or one of its journal files is refused, because
//!   nothing says what the file held. A shard's checkpoint records the number of journal files.
//! - A broker can start on a full disk. Recovery reclaims the space of journal files that have no
//!   live records.

pub mod acked_alone;
pub mod checkpoint;
pub mod high_watermark_checkpoint;
mod leftovers;
mod log_replay;
pub mod mismatch;
pub mod salvage;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use self::{
    checkpoint::{Captured, Name},
    log_replay::{FileChanges, LogReplay},
};
use crate::{
    config::ShardConfig,
    device::Share,
    error::StorageError,
    format::{batch::Batch, layout::BLOCK},
    host::{Host, HostFile},
    journal::{Position, pending_extents, replay, tally},
    log::LogState,
    memory_journal,
    segment::{self, FileCache, Missing, SegmentName, segment_path},
    sync::concurrently,
    types::{Offset, PartitionKey, ShardId},
};

/// Partitions written side by side.
const PARTITIONS_AT_ONCE: usize = 16;

/// Result of a recovery.
#[derive(Debug)]
pub struct Recovered {
    /// Number of the start that follows.
    pub incarnation: u64,
    /// All partitions found.
    pub partitions: Vec<LogState>,
    /// Batches replayed from journals.
    pub replayed: u64,
    /// The shard that had each partition. Empty if the number of shards changes.
    pub homes: BTreeMap<PartitionKey, ShardId>,
    /// Unfinished writes to journals and segments that were left out: file and byte.
    pub torn: Vec<(std::path::PathBuf, u64)>,
}

/// Recovers a data folder. An empty one has no partitions, and its first start is incarnation 1.
///
/// # Errors
/// [`StorageError::Corrupt`] if acknowledged records are damaged or missing,
/// [`StorageError::Missing`] if a part of the folder is gone, [`StorageError::Incompatible`] for
/// files of another format, and any failure of the disk.
pub async fn recover<H: Host>(host: &H, config: &ShardConfig, shards: u32) -> Result<Recovered, StorageError> {
    match recover_once(host, config, shards).await {
        // A broker that cannot start cannot delete topics either.
        Err(error) if error.is_disk_full() && make_room(host, config).await? > 0 => {
            tracing::warn!(
                %error,
                "the disk is full: journal files that are not needed any more were emptied, recovery begins again"
            );
            recover_once(host, config, shards).await
        }
        other => other,
    }
}

/// Fails unless the folder has what every folder has from which a broker has served: a base
/// checkpoint and the first journal file.
///
/// # Errors
/// [`StorageError::Missing`]; any failure of the disk.
pub fn check_served<H: Host>(host: &H, config: &ShardConfig) -> Result<(), StorageError> {
    if !checkpoint::is_there(host, &config.checkpoint_dir())? {
        return Err(without_checkpoint(config));
    }
    replay::check_files(host, &config.journal_dir(), ShardId::FIRST, true)
}

/// Fails if a journal file of the last start has been emptied or deleted. Call it before [`recover`]:
/// replay would take such a file for one that was being made, and go on without its records.
///
/// # Errors
/// [`StorageError::Missing`], which names the file whose removal accepts the loss; any failure of the disk.
pub async fn check_journals<H: Host>(host: &H, config: &ShardConfig) -> Result<(), StorageError> {
    match checkpoint::latest_incarnation(host, &config.checkpoint_dir())? {
        Some(incarnation) => tally::check(host, &config.journal_dir(), incarnation).await,
        None => Ok(()),
    }
}

fn without_checkpoint(config: &ShardConfig) -> StorageError {
    StorageError::Missing {
        path: config.checkpoint_dir(),
        reason: "it has no base checkpoint, which says what the segments and journals hold: restore the folder from \
                 a backup, or save what is left with `millrace log export`; if other nodes of the cluster have replicas, \
                 empty the folder"
            .into(),
    }
}

/// Frees space for a start on a full disk; returns how many journal files were emptied.
async fn make_room<H: Host>(host: &H, config: &ShardConfig) -> Result<usize, StorageError> {
    let found = checkpoint::load(host, &config.checkpoint_dir()).await?;
    let mut emptied = 0;
    for (shard, from) in replay_from(&found) {
        emptied += replay::empty_unneeded(host, &config.journal_dir(), shard, found.incarnation, from).await?;
    }
    Ok(emptied)
}

/// The shards of the latest incarnation, and where replay of their journals begins.
pub(crate) fn replay_from(found: &checkpoint::LatestCheckpoints) -> BTreeMap<ShardId, Position> {
    let all = (0..found.base.shards).map(|shard| (ShardId(shard), Position::START));
    let noted = found
        .shards
        .iter()
        .map(|(shard, checkpoint)| (*shard, checkpoint.replay_from()));
    all.chain(noted).collect()
}

async fn recover_once<H: Host>(host: &H, config: &ShardConfig, shards: u32) -> Result<Recovered, StorageError> {
    // The names of these folders are made durable here, the names in them by whoever makes them.
    for dir in [config.checkpoint_dir(), config.journal_dir(), config.logs_dir()] {
        host.create_dir(&dir).await.map_err(StorageError::io("create", &dir))?;
    }
    (host.sync_dir(&config.dir).await).map_err(StorageError::io("sync", &config.dir))?;
    let found = checkpoint::load(host, &config.checkpoint_dir()).await?;
    let replay_from = replay_from(&found);
    let lists = |dir: &Path| host.list(dir).map_err(StorageError::io("list", dir));
    if found.incarnation == 0 && !(lists(&config.journal_dir())?.is_empty() && lists(&config.logs_dir())?.is_empty()) {
        return Err(without_checkpoint(config));
    }
    for shard in replay_from.keys() {
        replay::check_file_count(host, &config.journal_dir(), *shard, found.journal_files(*shard))?;
    }
    let mut logs: BTreeMap<PartitionKey, LogState> = BTreeMap::new();
    for partition in found.base.partitions {
        logs.insert(partition.key(), partition.restore());
    }
    let mut homes = BTreeMap::new();
    let mut known: BTreeMap<ShardId, BTreeSet<PartitionKey>> = BTreeMap::new();
    for (shard, checkpoint) in found.shards {
        let known = known.entry(shard).or_default();
        for partition in checkpoint.partitions {
            let log = partition.restore();
            homes.insert(log.key, shard);
            if !log.is_new() {
                known.insert(log.key);
            }
            logs.insert(log.key, log);
        }
    }
    homes.retain(|_, _| found.base.shards == shards);
    let mut out = Recovered {
        incarnation: found.incarnation + 1,
        partitions: Vec::new(),
        replayed: 0,
        homes,
        torn: Vec::new(),
    };
    let files = FileCache::new(host.clone(), config.logs_dir(), config.open_files);
    let mut complete_notes = Vec::new();
    for (shard, from) in replay_from {
        let journal = replay::replay(host, &config.journal_dir(), shard, found.incarnation, from).await?;
        out.torn.extend(journal.torn_at);
        let staged = replay_memory(
            host,
            config,
            (shard, found.incarnation),
            &journal.records,
            &mut complete_notes,
        )
        .await?;
        let covered_end = |key: &PartitionKey| logs.get(key).map_or(Offset(0), LogState::log_end);
        let journal = pending_extents::resolve(host, files.logs(), journal.records, covered_end).await?;
        for (key, base) in &journal.found_in {
            let file = files.get(*key, *base, Missing::Make).await?;
            let path = segment_path(files.logs(), key, *base);
            file.flush().await.map_err(StorageError::io("flush", &path))?;
        }
        for header in journal.unfinished.values() {
            let path = segment_path(files.logs(), &header.key, header.segment_base);
            out.torn.push((path, header.segment_position));
        }
        // While a shard has no checkpoint of its own, its journal holds all that was appended.
        let known = known.get(&shard);
        let has_left = |key: &PartitionKey| known.is_some_and(|known| !known.contains(key));
        let mut replay = LogReplay::new(&mut logs, files.logs(), &has_left, host.now_ms());
        replay.run(journal, staged)?;
        for last in replay.last_extents() {
            if pending_extents::is_followed(host, files.logs(), &last).await? {
                replay.end_segment(last.key);
            }
        }
        let changes = replay.finish();
        out.replayed += changes.replayed;
        remove_files(host, files.logs(), &logs, &changes).await?;
        write_batches(host, &files, config.sync_all_min, &changes.to_write).await?;
    }
    for log in logs.values_mut() {
        // Retention removes the last segment, too, once all in it has expired. The checkpoint may
        // be older than that, and the journal does not say so before the next batch.
        if log.log_start() == log.log_end() {
            log.roll(host.now_ms());
            for segment in log.advance_log_start(log.log_start()) {
                remove_segment(host, files.logs(), log.key, segment.base).await?;
            }
        }
        // Appends begin in blocks of their own, so that no block is written twice.
        log.close_block();
        log.forget_removed_generations();
    }
    out.partitions = logs.into_values().collect();
    store_base(host, config, out.incarnation, shards, out.partitions.iter()).await?;
    checkpoint::remove_others(host, &config.checkpoint_dir(), out.incarnation).await?;
    memory_journal::replay::remove_earlier(host, &config.journal_dir(), out.incarnation, &complete_notes).await?;
    for log in out.partitions.iter().filter(|log| log.cleaning.is_used()) {
        leftovers::remove(host, config, log).await?;
    }
    Ok(out)
}

/// The batches of a shard's memory journal. Its note is added to `complete` unless some may be lost.
async fn replay_memory<H: Host>(
    host: &H,
    config: &ShardConfig,
    (shard, incarnation): (ShardId, u64),
    journaled: &[Batch],
    complete: &mut Vec<PathBuf>,
) -> Result<Vec<Batch>, StorageError> {
    let dir = config.journal_dir();
    let Some(found) = memory_journal::replay::replay(host, &dir, (shard, incarnation), journaled).await? else {
        return Ok(Vec::new());
    };
    match found.loss {
        None => complete.push(found.note),
        Some(reason) => tracing::warn!(
            %shard,
            reason,
            "the memory journal is lost: topics with durability=memory may lack their last records on this node, \
             and other replicas lead them if there are any"
        ),
    }
    Ok(found.batches)
}

/// Stores the base checkpoint of an incarnation: the partitions as they were when it began. To be
/// called again with the partitions that stay before files are removed of others that may come
/// back.
///
/// # Errors
/// Any failure of the disk; the earlier checkpoint is still in place then.
pub async fn store_base<H: Host>(
    host: &H,
    config: &ShardConfig,
    incarnation: u64,
    shards: u32,
    partitions: impl Iterator<Item = &LogState>,
) -> Result<(), StorageError> {
    let captured = partitions.map(|log| Arc::new(Captured::of(log))).collect();
    let name = Name::Base { incarnation };
    checkpoint::store(
        host,
        Share::Whole,
        &config.checkpoint_dir(),
        name,
        Position::START,
        shards,
        captured,
    )
    .await
}

/// Removes the segments and indexes that a replay has outdated.
async fn remove_files<H: Host>(
    host: &H,
    logs_dir: &Path,
    logs: &BTreeMap<PartitionKey, LogState>,
    changes: &FileChanges,
) -> Result<(), StorageError> {
    for (key, base) in &changes.removed {
        remove_segment(host, logs_dir, *key, *base).await?;
    }
    for key in &changes.truncated {
        remove_truncated_segments(host, logs_dir, &logs[key], usize::MAX).await?;
    }
    for key in &changes.torn {
        // The last segment may be a new one, without batches.
        remove_truncated_segments(host, logs_dir, &logs[key], 2).await?;
    }
    Ok(())
}

/// Writes replayed batches to their segments, durably.
async fn write_batches<H: Host>(
    host: &H,
    files: &FileCache<H>,
    sync_all_min: usize,
    to_write: &BTreeMap<PartitionKey, Vec<Batch>>,
) -> Result<(), StorageError> {
    // As in a pass of write-back: one flush for many partitions.
    let missing = match to_write.len() >= sync_all_min {
        true => Missing::MakeUnsynced,
        false => Missing::Make,
    };
    let written = concurrently(
        PARTITIONS_AT_ONCE,
        to_write
            .iter()
            .map(|(key, batches)| write(host, files, *key, batches, missing)),
    )
    .await;
    written.into_iter().collect::<Result<(), _>>()?;
    if missing == Missing::MakeUnsynced {
        let synced = host.sync_all().await;
        synced.map_err(StorageError::io("sync", files.logs()))?;
    }
    Ok(())
}

async fn remove_segment<H: Host>(
    host: &H,
    logs_dir: &Path,
    key: PartitionKey,
    base: Offset,
) -> Result<(), StorageError> {
    remove_if_there(host, &segment_path(logs_dir, &key, base)).await?;
    remove_index(host, logs_dir, key, base).await
}

async fn remove_index<H: Host>(host: &H, logs_dir: &Path, key: PartitionKey, base: Offset) -> Result<(), StorageError> {
    remove_if_there(host, &segment::index_path(logs_dir, &key, base)).await
}

async fn remove_if_there<H: Host>(host: &H, path: &Path) -> Result<(), StorageError> {
    match host.remove_file(path).await {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => Err(StorageError::io("remove", path)(source)),
        _ => Ok(()),
    }
}

/// Removes segments that a truncation left empty, in case a crash came before they were removed,
/// and the index files of the last `changed` segments.
async fn remove_truncated_segments<H: Host>(
    host: &H,
    logs_dir: &Path,
    log: &LogState,
    changed: usize,
) -> Result<(), StorageError> {
    let dir = segment::partition_dir(logs_dir, &log.key);
    for name in host.list(&dir).map_err(StorageError::io("list", &dir))? {
        // Those of a cleaned log are removed later, as leftovers.
        let of_segment = SegmentName::parse(&name).filter(|_| !log.cleaning.is_used());
        if of_segment.is_some_and(|(of, _)| log.segments().iter().all(|s| s.base != of.base)) {
            remove_if_there(host, &dir.join(name)).await?;
        }
    }
    // Indexes may name truncated batches.
    for segment in log.segments().iter().rev().take(changed) {
        remove_index(host, logs_dir, log.key, segment.base).await?;
    }
    Ok(())
}

/// Writes batches of one partition, and makes them durable unless the caller does
/// ([`Missing::MakeUnsynced`]).
async fn write<H: Host>(
    host: &H,
    files: &FileCache<H>,
    key: PartitionKey,
    batches: &[Batch],
    missing: Missing,
) -> Result<(), StorageError> {
    let mut touched = Vec::new();
    for run in segment::runs(batches) {
        let base = run[0].header.segment_base;
        let path = segment_path(files.logs(), &key, base);
        let position = run[0].header.segment_position;
        if position == 0 || !position.is_multiple_of(BLOCK) {
            let offset = run[0].header.base_offset;
            return Err(StorageError::Corrupt {
                path,
                position,
                reason: format!("the journal places offset {offset} here, where no write can begin"),
            });
        }
        let file = files.get(key, base, missing).await?;
        segment::write_run(host, &file, &path, run, None).await?;
        if touched.last().is_none_or(|(b, _, _)| *b != base) {
            touched.push((base, file, path));
        }
    }
    if missing == Missing::MakeUnsynced {
        return Ok(());
    }
    for (_, file, path) in touched {
        file.flush().await.map_err(StorageError::io("flush", &path))?;
    }
    Ok(())
}
