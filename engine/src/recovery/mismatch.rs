//! Whether the checkpoints and segments are from the same time as journals on another disk. Recovery assumes that
//! they are, so it would start without acknowledged records after one disk was restored from a snapshot.
//!
//! | evidence | older |
//! |---|---|
//! | a journal is of a later incarnation than the base checkpoint | the data folder |
//! | two journals have live batches of one partition: the checkpoints of its transfer are missing | the data folder |
//! | a segment lacks a large batch that was flushed according to a later record | the data folder |
//! | a shard has a checkpoint, but its journal is of an earlier incarnation | the journal |
//! | a journal ends before its checkpoint's position | the journal |
//!
//! A segment or a high watermark beyond the end of the journal is no evidence. A crash leaves those too, because
//! segments and other replicas are written while the journal is.

use std::{collections::BTreeMap, path::Path};

use super::{checkpoint, replay_from};
use crate::{
    error::StorageError,
    format::{
        batch::{Batch, RecordKind},
        layout,
    },
    host::Host,
    journal::{pending_extents, replay, tally},
    types::{Offset, PartitionKey, ShardId},
};

/// How a data folder and its journals contradict each other.
#[derive(PartialEq, Eq, Debug)]
pub enum Mismatch {
    /// The journals lack writes that a checkpoint has seen.
    OlderJournal,
    /// The data folder lacks checkpoints that the journals have seen.
    OlderData,
    /// The journals are from a later start than the checkpoints. Recovery would ignore all their groups, and a later
    /// recovery would take those for its own.
    LaterStart,
    /// Segments of these partitions lack batches that were flushed. That is in order for a deleted topic, of which the
    /// journal has no record.
    LackingBatches(Vec<PartitionKey>),
}

/// Compares `data_dir` with the folder `journals`, and changes neither. `may_lack_groups` says that a power cut may
/// have taken unflushed groups from before a checkpoint's position.
///
/// # Errors
/// Those with which recovery refuses checkpoints and journals. A journal that was reused since the checkpoints of an
/// older data folder is [`StorageError::Corrupt`].
pub async fn find<H: Host>(
    host: &H,
    data_dir: &Path,
    journals: &Path,
    may_lack_groups: bool,
) -> Result<Option<Mismatch>, StorageError> {
    let found = checkpoint::load(host, &layout::checkpoint_dir(data_dir)).await?;
    let logs = layout::logs_dir(data_dir);
    let checkpoints = [&found.base].into_iter().chain(found.shards.iter().map(|(_, own)| own));
    let partitions = checkpoints.flat_map(|checkpoint| &checkpoint.partitions);
    let ends: BTreeMap<PartitionKey, Offset> = partitions.map(|p| (p.key(), p.log_end())).collect();
    let covered_end = |key: &PartitionKey| ends.get(key).copied().unwrap_or(Offset(0));
    let mut writers: BTreeMap<PartitionKey, ShardId> = BTreeMap::new();
    let mut lacking = Vec::new();
    for (shard, from) in replay_from(&found) {
        let survey = replay::survey(host, journals, shard, found.incarnation, from).await?;
        // A start on a full disk may write groups but no tally, and an idle shard writes only the tally.
        let opened =
            tally::incarnation_of(host, journals, shard)?.map(|opened| survey.incarnation.unwrap_or(0).max(opened));
        if opened.max(survey.incarnation) > Some(found.incarnation) {
            return Ok(Some(Mismatch::LaterStart));
        }
        let files = found.journal_files(shard);
        let is_of_earlier_start = files > 0 && opened.is_some_and(|opened| opened < found.incarnation);
        if is_of_earlier_start || (survey.ends_early && !may_lack_groups) {
            return Ok(Some(Mismatch::OlderJournal));
        }
        replay::check_file_count(host, journals, shard, files)?;
        let records = survey.replay?.records;
        for Batch { header, .. } in &records {
            let is_batch = matches!(header.kind, RecordKind::Batch | RecordKind::PendingExtent);
            if is_batch && *writers.entry(header.key).or_insert(shard) != shard {
                return Ok(Some(Mismatch::OlderData));
            }
        }
        let resolved = pending_extents::resolve(host, &logs, records, covered_end).await?;
        let last = last_extents(resolved.records, covered_end);
        let searched = pending_extents::resolve(host, &logs, last, |_| Offset(0)).await?;
        lacking.extend(searched.unfinished.into_keys());
    }
    tally::check(host, journals, found.incarnation).await?;
    Ok((!lacking.is_empty()).then_some(Mismatch::LackingBatches(lacking)))
}

/// The last extent of each partition that no checkpoint covers and no later record removes, as a pending one, so that
/// it is looked for. A snapshot that has it has the earlier ones too.
fn last_extents(records: Vec<Batch>, covered_end: impl Fn(&PartitionKey) -> Offset) -> Vec<Batch> {
    let mut last: BTreeMap<PartitionKey, Batch> = BTreeMap::new();
    for mut record in records {
        let (key, header) = (record.header.key, record.header);
        let is_trimmed = |extent: &Batch| extent.header.last_offset < header.base_offset;
        match header.kind {
            RecordKind::Extent if header.last_offset >= covered_end(&key) => {
                record.header.kind = RecordKind::PendingExtent;
                last.insert(key, record);
            }
            RecordKind::LogStart if last.get(&key).is_some_and(is_trimmed) => _ = last.remove(&key),
            RecordKind::Truncate | RecordKind::Restart => _ = last.remove(&key),
            _ => {}
        }
    }
    last.into_values().collect()
}
