//! Files that a crash during compaction has left: a new segment that no checkpoint names yet, or old
//! ones that none names any more.

use crate::{
    config::ShardConfig,
    error::StorageError,
    format::layout,
    host::Host,
    log::LogState,
    segment::{SegmentFileKind, SegmentName, partition_dir},
};

/// Hands the file reaper all segment files in a log's folder that the log does not name. Call it
/// once a checkpoint of the log is durable. The checkpoint that recovery found may not be durable,
/// and the previous one may name those files.
pub(super) async fn remove<H: Host>(host: &H, config: &ShardConfig, log: &LogState) -> Result<(), StorageError> {
    let (dir, removed) = (
        partition_dir(&config.logs_dir(), &log.key),
        layout::removed_dir(&config.dir),
    );
    let is_named = |name: SegmentName| {
        let has_base = log.segments().binary_search_by_key(&name.base, |s| s.base).is_ok();
        has_base && log.cleaning.generation_of(name.base) == name.generation
    };
    for file in host.list(&dir).map_err(StorageError::io("list", &dir))? {
        if SegmentName::parse(&file).is_none_or(|(name, part)| part != SegmentFileKind::Unfinished && is_named(name)) {
            continue;
        }
        // Deleting a large file here would delay the start.
        (host.create_dir(&removed).await).map_err(StorageError::io("create", &removed))?;
        let (from, to) = (dir.join(&file), removed.join(format!("left-{}-{file}", log.key)));
        host.rename(&from, &to).map_err(StorageError::io("rename", &from))?;
    }
    Ok(())
}
