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

pub mod checkpoint;
pub mod high_watermark_checkpoint;
mod leftovers;
#[doc(hidden)]
pub mod mismatch;
pub mod salvage;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use self::checkpoint::{Captured, Name};
use crate::{
    config::ShardConfig,
    error::StorageError,
    format::batch::{Batch, BatchHeader, RecordKind},
    host::{Host, HostFile},
    journal::{
        Position,
        pending_extents::{self, Resolved},
        replay, tally,
    },
    log::{LogState, Truncation},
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
pub(crate) fn replay_from(found: &checkpoint::Found) -> BTreeMap<ShardId, Position> {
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
        apply(
            host,
            &files,
            config.sync_all_min,
            (journal, staged),
            &has_left,
            &mut logs,
            &mut out.replayed,
        )
        .await?;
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
    checkpoint::store(host, &config.checkpoint_dir(), name, Position::START, shards, captured).await
}

async fn apply<H: Host>(
    host: &H,
    files: &FileCache<H>,
    sync_all_min: usize,
    (journal, staged): (Resolved, Vec<Batch>),
    has_left: &impl Fn(&PartitionKey) -> bool,
    logs: &mut BTreeMap<PartitionKey, LogState>,
    replayed: &mut u64,
) -> Result<(), StorageError> {
    let (now, logs_dir) = (host.now_ms(), files.logs());
    let mut to_write: BTreeMap<PartitionKey, Vec<Batch>> = BTreeMap::new();
    let mut last_truncation: BTreeMap<PartitionKey, usize> = (journal.records.iter().enumerate())
        .filter(|(_, r)| Truncation::of(&r.header).is_some())
        .map(|(at, r)| (r.header.key, at))
        .collect();
    // Of these there may be segment files that begin behind the log end.
    let mut torn: BTreeSet<PartitionKey> = journal.unfinished.into_keys().collect();
    for key in &torn {
        logs.entry(*key).or_insert_with(|| LogState::new(*key));
    }
    // Batches that were carried forward are in the journal twice, the second time behind later
    // ones: those wait here.
    let mut early: BTreeMap<PartitionKey, BTreeMap<Offset, Batch>> = BTreeMap::new();
    let mut starts: BTreeMap<PartitionKey, Offset> = BTreeMap::new();
    // Segments that the log gave up. Their files may be gone, or belong to a segment with the same
    // base since a later restart.
    let mut removed: Vec<(PartitionKey, Offset)> = Vec::new();
    let mut last_batches: BTreeMap<PartitionKey, BatchHeader> = BTreeMap::new();
    let journaled = journal.records.len();
    for (at, record) in journal.records.into_iter().chain(staged).enumerate() {
        let key = record.header.key;
        if at >= journaled && record.header.base_offset != logs.get(&key).map_or(Offset(0), LogState::log_end) {
            continue;
        }
        let log = logs.entry(key).or_insert_with(|| LogState::new(key));
        if record.header.kind == RecordKind::LogStart {
            starts.insert(key, record.header.base_offset);
            let gone = log.advance_log_start(record.header.base_offset.min(log.log_end()));
            removed.extend(gone.into_iter().map(|s| (key, s.base)));
            continue;
        }
        if let Some(truncation) = Truncation::of(&record.header) {
            early.remove(&key);
            if matches!(truncation, Truncation::Restart { .. }) {
                starts.remove(&key);
            }
            // The checkpoint may be older than the truncation.
            if truncation.log_end() <= log.log_end() || matches!(truncation, Truncation::Restart { .. }) {
                log.truncate(&truncation, now);
                if let Some(batches) = to_write.get_mut(&key) {
                    batches.retain(|b| {
                        b.header.base_offset < truncation.log_end() && !matches!(truncation, Truncation::Restart { .. })
                    });
                }
            }
            continue;
        }
        if record.header.last_offset < log.log_end() {
            continue;
        }
        if record.header.base_offset < log.log_end() {
            // The checkpoint may be younger than a truncation that removes this batch further on.
            if last_truncation.get(&key).is_some_and(|truncation| at < *truncation) || has_left(&key) {
                continue;
            }
            return Err(gap(logs_dir, log, &record.header));
        }
        // The same, where the batch begins at the log end: the truncation began a new segment.
        if (log.segments().last()).is_some_and(|last| record.header.segment_base < last.base) {
            continue;
        }
        let waiting = early.entry(key).or_default();
        waiting.insert(record.header.base_offset, record);
        while let Some(record) = waiting.remove(&log.log_end()) {
            log.apply(&record.header, now);
            log.advance_durable_end(record.header.last_offset + 1);
            log.advance_high_watermark(record.header.last_offset + 1);
            *replayed += 1;
            last_batches.insert(key, record.header);
            if record.header.kind == RecordKind::Batch {
                to_write.entry(key).or_default().push(record);
            }
        }
    }
    for (key, waiting) in early {
        let log = &logs[&key];
        let Some(record) = (waiting.into_values()).find(|r| r.header.base_offset >= log.log_end()) else {
            continue;
        };
        if !has_left(&key) {
            return Err(gap(logs_dir, log, &record.header));
        }
        tracing::debug!(
            partition = %key,
            offset = %record.header.base_offset,
            "records of a removed replica are left out"
        );
        // Its files are removed below.
        last_truncation.entry(key).or_default();
    }
    for (key, last) in last_batches {
        let log = logs.get_mut(&key).expect("the batch was applied to it");
        let is_open = log
            .segments()
            .last()
            .is_some_and(|segment| segment.base == last.segment_base);
        if last.kind == RecordKind::Extent && is_open && pending_extents::is_followed(host, logs_dir, &last).await? {
            // Readers would take the rest of the run for the next batch, and a block with acknowledged bytes is never
            // rewritten. As after a truncation, the end of the segment makes that rest void.
            log.roll(now);
            torn.insert(key);
        }
    }
    for (key, start) in starts {
        let Some(log) = logs.get_mut(&key) else { continue };
        let gone = log.advance_log_start(start.min(log.log_end()));
        removed.extend(gone.into_iter().map(|s| (key, s.base)));
    }
    for (key, base) in removed {
        if logs[&key].segments().iter().all(|s| s.base != base) {
            remove_segment(host, logs_dir, key, base).await?;
        }
    }
    for (key, batches) in &mut to_write {
        if let Some(log) = logs.get(key) {
            // Segments that a later record removed are not written.
            batches.retain(|b| log.segments().iter().any(|s| s.base == b.header.segment_base));
        }
    }
    for key in last_truncation.keys() {
        remove_truncated_segments(host, logs_dir, &logs[key], usize::MAX).await?;
    }
    for key in &torn {
        // The last segment may be a new one, without batches.
        remove_truncated_segments(host, logs_dir, &logs[key], 2).await?;
    }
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
        synced.map_err(StorageError::io("sync", logs_dir))?;
    }
    Ok(())
}

fn gap(logs_dir: &Path, log: &LogState, header: &BatchHeader) -> StorageError {
    StorageError::Corrupt {
        path: segment_path(logs_dir, &log.key, header.segment_base),
        position: header.segment_position,
        reason: format!(
            "the journal continues at offset {} but the log ends at {}: acknowledged records are missing",
            header.base_offset,
            log.log_end()
        ),
    }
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
        let file = files.get(key, base, missing).await?;
        let path = segment_path(files.logs(), &key, base);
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
