//! The *tally* of a journal: an empty file whose name says how many journal files are complete.
//!
//! A journal file that is empty or missing looks like one that a crash has interrupted, or that was never made. A file
//! is counted before it takes a record, so after a crash the tally tells those apart.
//!
//! ```text
//! SHARD-INCARNATION-FILES-BYTES.tally
//! ```

use std::{io, path::Path};

use super::{JournalConfig, slot_path};
use crate::{
    error::StorageError,
    format::layout::{BLOCK, MAGIC},
    host::{Host, HostFile, OpenMode},
    late_writes,
    types::ShardId,
};

#[derive(Clone, Copy)]
struct Tally {
    shard: ShardId,
    incarnation: u64,
    files: u32,
    /// The length of each file.
    bytes: u64,
}

impl Tally {
    fn name(self) -> String {
        format!(
            "{:04}-{}-{}-{}.tally",
            self.shard, self.incarnation, self.files, self.bytes
        )
    }

    fn parse(name: &str) -> Option<Self> {
        let [shard, incarnation, files, bytes] = Vec::from_iter(name.strip_suffix(".tally")?.split('-'))[..] else {
            return None;
        };
        Some(Self {
            shard: ShardId(shard.parse().ok()?),
            incarnation: incarnation.parse().ok()?,
            files: files.parse().ok()?,
            bytes: bytes.parse().ok()?,
        })
    }
}

/// Notes durably that a journal has so many complete files.
pub(super) async fn store(host: &impl Host, config: &JournalConfig, files: u32) -> io::Result<()> {
    let (dir, shard, incarnation, bytes) = (&config.dir, config.shard, config.incarnation, config.slot_bytes);
    let path = dir.join(
        Tally {
            shard,
            incarnation,
            files,
            bytes,
        }
        .name(),
    );
    let is_own = |name: &String| Tally::parse(name).is_some_and(|tally| tally.shard == shard);
    match host.list(dir)?.into_iter().find(is_own).map(|name| dir.join(name)) {
        Some(earlier) if earlier == path => {}
        // A rename needs no free inode.
        Some(earlier) => host.replace(&earlier, &path).await?,
        None => drop(late_writes::open(host, &path, OpenMode::Create).await?),
    }
    host.sync_dir(dir).await
}

/// The last incarnation that has opened a shard's journal.
pub(crate) fn incarnation_of(host: &impl Host, dir: &Path, shard: ShardId) -> Result<Option<u64>, StorageError> {
    let names = host.list(dir).map_err(StorageError::io("list", dir))?;
    let tallies = names.iter().filter_map(|name| Tally::parse(name));
    Ok(tallies.filter(|t| t.shard == shard).map(|t| t.incarnation).max())
}

/// Fails if a journal file that `incarnation` has counted is missing, shorter or zeroed. A start on a full disk leaves
/// only the header of a file that it does not need.
pub(crate) async fn check(host: &impl Host, dir: &Path, incarnation: u64) -> Result<(), StorageError> {
    let names = host.list(dir).map_err(StorageError::io("list", dir))?;
    let tallies = names.iter().filter_map(|name| Tally::parse(name));
    for tally in tallies.filter(|tally| tally.incarnation == incarnation) {
        for path in (0..tally.files).map(|slot| slot_path(dir, tally.shard, slot)) {
            if !is_whole(host, &path, tally.bytes)
                .await
                .map_err(StorageError::io("read", &path))?
            {
                let reason = format!(
                    "the journal file is gone, cut short or zeroed, and acknowledged records may have been in it \
                     alone: restore the folder from a backup, or, if other nodes of the cluster have replicas, \
                     empty the folder; to start without those records, delete {}",
                    dir.join(tally.name()).display()
                );
                return Err(StorageError::Missing { path, reason });
            }
        }
    }
    Ok(())
}

async fn is_whole(host: &impl Host, path: &Path, bytes: u64) -> io::Result<bool> {
    let file = match late_writes::open(host, path, OpenMode::Existing).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        file => file?,
    };
    let has_length = [BLOCK, bytes].contains(&file.size().await?);
    Ok(has_length && !file.read_at(0, BLOCK as usize).await?.starts_with(&[0; MAGIC.len()]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_tally_never_changes() {
        let tally = Tally::parse("0003-17-8-65536.tally").expect("a tally");
        assert_eq!(
            (tally.shard, tally.incarnation, tally.files, tally.bytes),
            (ShardId(3), 17, 8, 65_536)
        );
        assert_eq!(tally.name(), "0003-17-8-65536.tally");
    }
}
