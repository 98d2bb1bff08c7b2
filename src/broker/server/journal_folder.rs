//! `journal.dir` at a broker's start, and in `millrace doctor`.

use std::path::Path;

use millrace_cluster::{metadata::Image, raft};
use millrace_engine::{
    PartitionKey, StorageError,
    device::JournalPlace,
    disk::linux::LinuxHost,
    format::{batch::PayloadFormat, layout},
    recovery::{
        mismatch::{self, Mismatch},
        salvage::Salvage,
    },
};
use millrace_settings::{ByteSize, ConfigError, StaticSettings};

use super::{ServeError, sizes::Sizes, volumes};
use crate::{
    data_dir::{
        disks,
        identity::{self, Identity, Undo},
        journal_dir::{self, JournalDir, JournalDirError, JournalSizes, StampRenewal},
        power_loss::PowerLoss,
    },
    host::{
        cgroup,
        doctor::{self, Finding, Level, finding},
        sizing::Sizing,
    },
    shard::topics::METADATA_KEY,
};

fn journal_sizes(sizes: &Sizes, shards: usize) -> JournalSizes {
    JournalSizes {
        shards,
        bytes_per_shard: sizes.journal_slot * u64::from(sizes.journal_slots),
    }
}

/// Checks the journal's folder, and moves the journal if the setting has changed. The result must be
/// dropped after the shards have stopped, and before `undo`.
pub(super) fn open(
    (identity, undo): (&mut Identity, &mut Undo),
    settings: &StaticSettings,
    sizes: &Sizes,
    shards: usize,
) -> Result<Option<StampRenewal>, ServeError> {
    let setting = settings.broker(|_| None).journal_dir;
    let refused = |reason| ConfigError::Host {
        setting: "journal.dir",
        reason,
    };
    let data_dir = settings.broker(|_| None).data_dir;
    match setting.as_deref().and_then(|dir| shortcoming(dir, &data_dir)) {
        Some(lack) if lack.level == Level::Fatal => return Err(refused(lack.text).into()),
        Some(lack) => tracing::warn!("{}", lack.text),
        None => {}
    }
    let opened = journal_dir::open(
        identity,
        undo,
        setting.as_deref(),
        journal_sizes(sizes, shards),
        &compare,
    );
    let opened = opened.map_err(|error| refused(error.to_string()))?;
    (opened.map(JournalDir::watch).transpose()).map_err(|e| {
        ServeError::Host(format!(
            "cannot start the thread that watches the journal's folder: {e}"
        ))
    })
}

/// Why journals cannot be written to `dir` directly. A missing folder has errors of its own.
fn lack_of_direct_io(dir: &Path) -> Option<Finding> {
    let tried = dir.is_dir().then(|| doctor::direct_io_in(dir, "journal.dir"))?;
    (tried.level != Level::Good).then(|| finding("journal", tried.level, tried.text))
}

/// What makes a folder a poor place for the journal.
fn shortcoming(dir: &Path, data_dir: &Path) -> Option<Finding> {
    let lack = lack_of_direct_io(dir);
    let is_fatal = lack.as_ref().is_some_and(|lack| lack.level == Level::Fatal);
    if is_fatal || !is_on_tmpfs(dir) || is_on_tmpfs(data_dir) {
        return lack;
    }
    let text = "journal.dir is on a tmpfs, so a reboot loses acknowledged records: choose a folder on a disk";
    Some(finding("journal", Level::Warning, text.to_owned()))
}

/// A folder that does not exist yet will be on the file system of its parent.
fn is_on_tmpfs(dir: &Path) -> bool {
    let dir = std::path::absolute(dir).unwrap_or_default();
    let found = dir.ancestors().find_map(|folder| rustix::fs::statfs(folder).ok());
    found.is_some_and(|found| found.f_type == libc::TMPFS_MAGIC)
}

/// Fails if the contents of the data folder and of the journal folder `dir` are from different times.
fn compare(data_dir: &Path, dir: &Path) -> Result<(), JournalDirError> {
    // Only a journal on another file system is flushed before each checkpoint.
    let is_beside = disks::journal_place(data_dir) == JournalPlace::SameFileSystem;
    let may_lack_groups = is_beside && PowerLoss::find(data_dir).is_some();
    let (data, journals) = (data_dir.to_owned(), layout::journal_dir(dir));
    let comparing = async move {
        let host = LinuxHost::new(&data)?;
        std::io::Result::Ok(match mismatch::find(&host, &data, &journals, may_lack_groups).await {
            Ok(Some(Mismatch::LackingBatches(keys))) => {
                let is_needed = has_replica(host, &data, &keys).await;
                is_needed.map(|is_needed| is_needed.then_some(Mismatch::OlderData))
            }
            found => found,
        })
    };
    let found = millrace_runtime::block_on(comparing).flatten();
    let dir = dir.to_owned();
    match found {
        Ok(Ok(None)) => Ok(()),
        Ok(Ok(Some(Mismatch::OlderJournal))) => Err(JournalDirError::OlderJournal { dir }),
        Ok(Ok(Some(Mismatch::LaterStart))) => Err(JournalDirError::LaterStart { dir }),
        Ok(Ok(Some(_))) => Err(JournalDirError::OlderData { dir }),
        Ok(Err(error)) => Err(JournalDirError::Unrecoverable {
            dir,
            source: error.into(),
        }),
        Err(source) => Err(JournalDirError::Io {
            operation: "read",
            path: dir,
            source,
        }),
    }
}

/// Whether the stored metadata has one of these partitions on this node, or cannot be read.
async fn has_replica(host: LinuxHost, data_dir: &Path, keys: &[PartitionKey]) -> Result<bool, StorageError> {
    let (salvage, mut stored) = (Salvage::open(host, data_dir).await?, Vec::new());
    let reading = salvage.visit::<StorageError>(METADATA_KEY, |batch| {
        stored.extend((batch.header.format == PayloadFormat::Metadata).then(|| batch.payload.clone()));
        Ok(())
    });
    reading.await?;
    let Some((images, node)) = raft::images_in(&stored).ok().zip(identity::node_id(data_dir)) else {
        return Ok(true);
    };
    let is_here = |image: &Image, key: &PartitionKey| {
        (image.partition(&key.topic, key.partition)).is_some_and(|partition| partition.replicas.contains(&node))
    };
    Ok(keys.iter().any(|key| images.iter().all(|image| is_here(image, key))))
}

/// Whether a broker with these settings accepts its journal; `None` if that is in the data folder.
#[must_use]
pub fn examine(settings: &StaticSettings, data_dir: &Path) -> Option<Finding> {
    let sizing = Sizing::of(settings, cgroup::memory(Path::new("/")).as_ref());
    let mut broker = settings.broker(|_| None);
    broker.memory = ByteSize(sizing.memory);
    let journal_bytes_max = volumes::journal_bytes_max(settings, data_dir, sizing.shards);
    let sizes = journal_sizes(&Sizes::new(&broker, sizing.shards, journal_bytes_max), sizing.shards);
    let setting = settings.broker(|_| None).journal_dir;
    let lack = setting.as_deref().and_then(|dir| shortcoming(dir, data_dir));
    if lack.as_ref().is_some_and(|lack| lack.level == Level::Fatal) {
        return lack;
    }
    let (level, text) = match journal_dir::examine(data_dir, setting.as_deref(), sizes) {
        Ok(_) if lack.is_some() => return lack,
        Ok(text) => (Level::Good, text?),
        Err(error @ JournalDirError::Moving) => (Level::Warning, error.to_string()),
        Err(error) => (Level::Fatal, error.to_string()),
    };
    Some(finding("journal", level, text))
}
