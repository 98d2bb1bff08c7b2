//! Checkpoints: what the segments of every partition hold, and the journal position from which
//! recovery replays.
//!
//! Each start of the broker (an *incarnation*) stores a base checkpoint of all partitions once it
//! has replayed the journals of the start before. Then each shard stores checkpoints of its own
//! partitions, each in place of its last one. Files are written under a temporary name, flushed,
//! and renamed.
//!
//! Format 1 is an archive of [`Checkpoint`], and its layout never changes. Format 2 is the same with a
//! list of [`Extension`]s for each partition. It is written only if some partition has one.

use std::{collections::HashMap, path::Path, sync::Arc};

use rkyv::{Archive, Deserialize, Serialize, rancor, with::Skip};
use uuid::Uuid;

use crate::{
    collections::slab::Snapshot,
    device::Share,
    error::StorageError,
    format::{
        archive::{self, Packed},
        layout::{BLOCK, Features, FileHeader, FileKind, Format},
    },
    host::Host,
    journal::Position,
    log::{
        Cleaning, EpochCache, LogState, ProducerEntry, SegmentMeta, Transactions,
        cleaning::{CleaningProgress, Swap},
        producer_state::LastMarker,
        transactions::StoredTransactions,
    },
    types::{Offset, PartitionKey, ProducerId, ShardId},
};

/// Offsets and lengths beyond these are damage: additions to them must not overflow.
pub(crate) const OFFSET_MAX: Offset = Offset(i64::MAX / 2);
const SEGMENT_END_MAX: u64 = 1 << 48;
/// Up to so many partitions, producers and segments are serialized on the shard's thread, which
/// takes some hundred microseconds; more on a helper thread.
const PARTS_HERE: usize = 1_000;
/// More shards are damage: no host has so many cores.
const SHARDS_MAX: u32 = 1 << 16;

/// A log's state at one time. Taking it costs little, however many producers there are.
#[derive(Clone, Debug)]
pub struct Captured {
    key: PartitionKey,
    log_start: Offset,
    log_end: Offset,
    epochs: EpochCache,
    producers: Snapshot<(ProducerId, ProducerEntry)>,
    segments: Vec<SegmentMeta>,
    transactions: Option<StoredTransactions>,
    last_markers: Snapshot<(ProducerId, LastMarker)>,
    cleaning: Cleaning,
}

impl Captured {
    /// A log's state. Its batches must all be in segments before the checkpoint is stored.
    #[must_use]
    pub fn of(state: &LogState) -> Self {
        Self {
            key: state.key,
            log_start: state.log_start(),
            log_end: state.log_end(),
            epochs: state.epochs.clone(),
            producers: state.producers.snapshot(),
            segments: state.segments().to_vec(),
            transactions: state.transactions.stored(),
            last_markers: state.producers.last_markers(),
            cleaning: state.cleaning.clone(),
        }
    }

    /// Applies a swap and the cleaner's progress to the captured log.
    pub(crate) fn cleaned(&mut self, swap: Option<&Swap>, progress: CleaningProgress) {
        if let Some(swap) = swap {
            self.cleaning.swap(&mut self.segments, swap);
        }
        self.cleaning.progress = progress;
    }

    pub(crate) fn log_end(&self) -> Offset {
        self.log_end
    }

    /// Base offset and end of the segment that takes appends.
    #[must_use]
    pub(crate) fn active_end(&self) -> Option<(Offset, u64)> {
        self.segments.last().map(|s| (s.base, s.end))
    }

    /// The last segment with batches, if the log ended at `end`. `None` for a cleaned one, which no
    /// truncation changes.
    #[must_use]
    pub(crate) fn last_segment_at(&self, end: Offset) -> Option<SegmentMeta> {
        let last = self.segments.iter().rfind(|s| s.base < end);
        last.filter(|s| self.log_end == end && self.cleaning.generation_of(s.base) == 0)
            .copied()
    }

    /// Partitions, producers and segments to serialize.
    fn parts(&self) -> usize {
        let transactions = self.transactions.as_ref().map_or(0, StoredTransactions::len);
        1 + self.producers.slots() + self.segments.len() + transactions
    }

    fn extensions(&self) -> Vec<Extension> {
        let transactions = self.transactions.clone().map(|transactions| {
            let last_markers = self.last_markers.iter().copied().collect();
            Extension::Transactions(Box::new((transactions, last_markers)))
        });
        let cleaning = (self.cleaning.is_used()).then(|| Extension::Cleaning(Box::new(self.cleaning.clone())));
        let times = self.segments.iter().map(|segment| segment.appended_ms);
        let has_times = times.clone().any(|time_ms| time_ms != 0);
        let times = has_times.then(|| Extension::AppendTimes(Box::new(AppendTimes(times.collect()))));
        transactions.into_iter().chain(cleaning).chain(times).collect()
    }
}

/// State of a partition that format 1 has no room for. A new variant goes last, holds one `Box` so
/// that the layout of the others stays, and has a feature bit of its own.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
enum Extension {
    Transactions(Box<(StoredTransactions, Vec<(ProducerId, LastMarker)>)>),
    Cleaning(Box<Cleaning>),
    AppendTimes(Box<AppendTimes>),
}

/// The [`SegmentMeta::appended_ms`] of each segment.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
struct AppendTimes(Vec<i64>);

const _: () = assert!(size_of::<ArchivedExtension>() == 8);

impl Extension {
    fn feature(&self) -> Features {
        match self {
            Self::Transactions(_) => Features::TRANSACTIONS,
            Self::Cleaning(_) => Features::COMPACTION,
            Self::AppendTimes(_) => Features::APPEND_TIMES,
        }
    }

    /// As [`PartitionCheckpoint::fault`].
    fn fault(&self, partition: &PartitionCheckpoint) -> Option<&'static str> {
        match self {
            Self::Transactions(stored) => {
                (!stored.0.fits(partition.log_end)).then_some("transactions are out of order")
            }
            Self::Cleaning(cleaning) => {
                (!cleaning.is_sound(partition.log_end)).then_some("generations are out of order")
            }
            Self::AppendTimes(times) => (times.0.len() != partition.segments.len())
                .then_some("the numbers of segments and of their times differ"),
        }
    }

    fn restore(self, log: &mut LogState) {
        match self {
            Self::Transactions(stored) => {
                let (transactions, last_markers) = *stored;
                for (id, marker) in last_markers {
                    log.producers.set_last_marker(id, Some(marker));
                }
                log.transactions = Transactions::restore(transactions, &mut log.producers);
            }
            Self::Cleaning(cleaning) => {
                // A checkpoint does not say which gaps were copied from another replica, so all count.
                let cleaned_end = cleaning.replaced_below().min(log.log_end());
                log.producers.note_unseen(cleaned_end);
                log.cleaning = *cleaning;
            }
            Self::AppendTimes(times) => log.restore_append_times(&times.0),
        }
    }
}

/// The content of a file of format 2.
#[derive(Archive, Serialize, Deserialize)]
struct Extended {
    checkpoint: Checkpoint,
    /// One list for each of its partitions.
    extensions: Vec<Vec<Extension>>,
}

/// A partition whose offsets below `log_end` are all in its segments.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct PartitionCheckpoint {
    topic: [u8; 16],
    partition: u32,
    log_start: Offset,
    log_end: Offset,
    epochs: EpochCache,
    producers: HashMap<ProducerId, ProducerEntry>,
    segments: Vec<SegmentMeta>,
    /// Stored apart, in format 2.
    #[rkyv(with = Skip)]
    extensions: Vec<Extension>,
}

impl From<&Captured> for PartitionCheckpoint {
    fn from(captured: &Captured) -> Self {
        Self {
            topic: *captured.key.topic.as_bytes(),
            partition: captured.key.partition,
            log_start: captured.log_start,
            log_end: captured.log_end,
            epochs: captured.epochs.clone(),
            producers: captured.producers.iter().cloned().collect(),
            segments: captured.segments.clone(),
            extensions: captured.extensions(),
        }
    }
}

impl PartitionCheckpoint {
    /// The partition.
    #[must_use]
    pub fn key(&self) -> PartitionKey {
        PartitionKey {
            topic: Uuid::from_bytes(self.topic),
            partition: self.partition,
        }
    }

    pub(super) fn log_end(&self) -> Offset {
        self.log_end
    }

    /// The first field that is out of range: a checksum does not exclude that.
    fn fault(&self) -> Option<&'static str> {
        if !(Offset(0) <= self.log_start && self.log_start <= self.log_end && self.log_end <= OFFSET_MAX) {
            return Some("offsets are out of order");
        }
        let rising = self.segments.windows(2).all(|w| w[0].base < w[1].base);
        let within = |s: &SegmentMeta| {
            Offset(0) <= s.base && s.base <= self.log_end && (BLOCK..=SEGMENT_END_MAX).contains(&s.end)
        };
        if !rising || !self.segments.iter().all(within) {
            return Some("segments are out of order");
        }
        self.extensions.iter().find_map(|extension| extension.fault(self))
    }

    /// The log, as replay begins with it.
    #[must_use]
    pub fn restore(self) -> LogState {
        let mut log = LogState::restore(
            self.key(),
            self.log_start,
            self.log_end,
            self.epochs,
            self.producers.into_iter().collect(),
            self.segments,
        );
        for extension in self.extensions {
            extension.restore(&mut log);
        }
        log
    }
}

/// The content of a checkpoint file.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default)]
pub struct Checkpoint {
    replay_seq: u64,
    replay_offset: u64,
    /// In a base checkpoint, the number of shards of the incarnation. In a shard's, the number of files
    /// that its journal had; release 0.1 writes 0 there, and ignores what it reads.
    pub shards: u32,
    /// Partitions of all shards (base checkpoint) or of one.
    pub partitions: Vec<PartitionCheckpoint>,
}

impl Checkpoint {
    /// Where replay begins.
    #[must_use]
    pub fn replay_from(&self) -> Position {
        Position {
            seq: self.replay_seq,
            offset: self.replay_offset,
        }
    }

    /// Fails if a partition breaks the invariants of a log. `path` is the checkpoint's file.
    fn check(&self, path: &Path) -> Result<(), StorageError> {
        match self.partitions.iter().find_map(|p| Some((p.key(), p.fault()?))) {
            Some((key, fault)) => Err(StorageError::Corrupt {
                path: path.to_owned(),
                position: 0,
                reason: format!("partition {key}: {fault}"),
            }),
            None => Ok(()),
        }
    }

    /// Serializes it in the oldest format that can hold it.
    fn pack(mut self) -> Packed {
        let extensions = self.partitions.iter().flat_map(|p| &p.extensions);
        let Some(features) = extensions.map(Extension::feature).reduce(|a, b| a | b) else {
            return Packed::new(&self);
        };
        let extensions = self.partitions.iter_mut().map(|p| std::mem::take(&mut p.extensions));
        let extended = Extended {
            extensions: extensions.collect(),
            checkpoint: self,
        };
        Packed::new(&extended).of_format(Format { version: 2, features })
    }

    fn unpack(version: u16, archive: &[u8]) -> Result<Self, String> {
        if version == 1 {
            return rkyv::from_bytes::<Self, rancor::Error>(archive).map_err(|e| e.to_string());
        }
        let Extended {
            mut checkpoint,
            extensions,
        } = rkyv::from_bytes::<Extended, rancor::Error>(archive).map_err(|e| e.to_string())?;
        if extensions.len() != checkpoint.partitions.len() {
            return Err("the numbers of partitions and of their extensions differ".into());
        }
        for (partition, extensions) in checkpoint.partitions.iter_mut().zip(extensions) {
            partition.extensions = extensions;
        }
        Ok(checkpoint)
    }
}

/// Name of a checkpoint's file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Name {
    /// All partitions, at the start of an incarnation.
    Base {
        /// The incarnation.
        incarnation: u64,
    },
    /// One shard's, later.
    Shard {
        /// The incarnation.
        incarnation: u64,
        /// The shard.
        shard: ShardId,
    },
}

impl Name {
    /// Name of the file.
    #[must_use]
    pub fn file(self) -> String {
        match self {
            Self::Base { incarnation } => format!("{incarnation:010}-base.checkpoint"),
            Self::Shard { incarnation, shard } => format!("{incarnation:010}-{shard:04}.checkpoint"),
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let (incarnation, rest) = name.strip_suffix(".checkpoint")?.split_once('-')?;
        let incarnation = incarnation.parse().ok()?;
        Some(match rest {
            "base" => Self::Base { incarnation },
            shard => Self::Shard {
                incarnation,
                shard: ShardId(shard.parse().ok()?),
            },
        })
    }

    fn incarnation(self) -> u64 {
        match self {
            Self::Base { incarnation } | Self::Shard { incarnation, .. } => incarnation,
        }
    }
}

/// Writes a checkpoint in place of the one of the same name. `replay_from` is for one of a shard.
/// For `shards` see [`Checkpoint::shards`].
///
/// # Errors
/// Any failure of the disk; the earlier one is still in place then.
pub async fn store<H: Host>(
    host: &H,
    share: Share<'_>,
    dir: &Path,
    name: Name,
    replay_from: Position,
    shards: u32,
    partitions: Vec<Arc<Captured>>,
) -> Result<(), StorageError> {
    host.create_dir(dir).await.map_err(StorageError::io("create", dir))?;
    let path = dir.join(name.file());
    let temporary = dir.join(format!("{}.new", name.file()));
    let header = FileHeader {
        kind: FileKind::Checkpoint,
        id: Uuid::nil(),
        number: match name {
            Name::Base { .. } => u32::MAX,
            Name::Shard { shard, .. } => shard.0,
        },
        base: name.incarnation() as i64,
    };
    let parts: usize = partitions.iter().map(|p| p.parts()).sum();
    let checked_path = path.clone();
    let pack = move || {
        let checkpoint = Checkpoint {
            replay_seq: replay_from.seq,
            replay_offset: replay_from.offset,
            shards,
            partitions: partitions.iter().map(|p| PartitionCheckpoint::from(&**p)).collect(),
        };
        match name {
            // Its logs come from journals, which may be damaged. Once it is stored, those are ignored.
            Name::Base { .. } => checkpoint.check(&checked_path)?,
            Name::Shard { .. } => debug_assert_eq!(checkpoint.check(&checked_path).map_err(|e| e.to_string()), Ok(())),
        }
        Ok::<_, StorageError>(checkpoint.pack())
    };
    let packed = if parts > PARTS_HERE {
        host.spawn_blocking(pack).await?
    } else {
        pack()?
    };
    archive::store(host, share, &temporary, header, &packed).await?;
    host.replace(&temporary, &path)
        .await
        .map_err(StorageError::io("rename", &temporary))?;
    let synced = share.sync_dir(host, dir).await;
    synced.map_err(StorageError::io("sync", dir))
}

/// The checkpoints of the latest incarnation.
#[derive(Default, Debug)]
pub struct LatestCheckpoints {
    /// Its number; 0 if the folder is new.
    pub incarnation: u64,
    /// The base checkpoint.
    pub base: Checkpoint,
    /// Later checkpoints, with the number of their shard.
    pub shards: Vec<(ShardId, Checkpoint)>,
}

impl LatestCheckpoints {
    /// How many files a shard's journal has at least; 0 if the shard has no checkpoint.
    pub(crate) fn journal_files(&self, shard: ShardId) -> u32 {
        let of_shard = self.shards.iter().find(|(of, _)| *of == shard);
        of_shard.map_or(0, |(_, checkpoint)| checkpoint.shards.max(1))
    }
}

/// Whether a folder has a base checkpoint.
///
/// # Errors
/// Any failure of the disk.
pub(crate) fn is_there<H: Host>(host: &H, dir: &Path) -> Result<bool, StorageError> {
    Ok(latest_incarnation(host, dir)?.is_some())
}

/// The latest incarnation that has a base checkpoint.
pub(super) fn latest_incarnation<H: Host>(host: &H, dir: &Path) -> Result<Option<u64>, StorageError> {
    let names = host.list(dir).map_err(StorageError::io("list", dir))?;
    let bases = names
        .iter()
        .filter_map(|name| Name::parse(name).filter(|name| matches!(name, Name::Base { .. })));
    Ok(bases.map(Name::incarnation).max())
}

/// Reads the checkpoints of a folder.
///
/// # Errors
/// [`StorageError::Corrupt`] or [`StorageError::Incompatible`] for a file that fails its checks.
pub async fn load<H: Host>(host: &H, dir: &Path) -> Result<LatestCheckpoints, StorageError> {
    let names: Vec<Name> = host
        .list(dir)
        .map_err(StorageError::io("list", dir))?
        .iter()
        .filter_map(|n| Name::parse(n))
        .collect();
    let Some(incarnation) = names
        .iter()
        .filter(|n| matches!(n, Name::Base { .. }))
        .map(|n| n.incarnation())
        .max()
    else {
        return Ok(LatestCheckpoints::default());
    };
    let mut found = LatestCheckpoints {
        incarnation,
        base: read(host, &dir.join(Name::Base { incarnation }.file())).await?,
        shards: Vec::new(),
    };
    for name in names {
        if let Name::Shard { incarnation: i, shard } = name
            && i == incarnation
        {
            found.shards.push((shard, read(host, &dir.join(name.file())).await?));
        }
    }
    Ok(found)
}

async fn read<H: Host>(host: &H, path: &Path) -> Result<Checkpoint, StorageError> {
    let corrupt = |reason: String| StorageError::Corrupt {
        path: path.to_owned(),
        position: 0,
        reason,
    };
    let (version, archive) = archive::load(host, Share::Whole, path, FileKind::Checkpoint)
        .await?
        .ok_or_else(|| corrupt("listed but not there".into()))?;
    let checkpoint = Checkpoint::unpack(version, &archive).map_err(corrupt)?;
    if checkpoint.shards > SHARDS_MAX {
        return Err(corrupt(format!("{} shards", checkpoint.shards)));
    }
    checkpoint.check(path)?;
    Ok(checkpoint)
}

/// Removes checkpoints of other incarnations than `keep`, and unfinished files.
///
/// # Errors
/// Any failure of the disk.
pub(crate) async fn remove_others<H: Host>(host: &H, dir: &Path, keep: u64) -> Result<(), StorageError> {
    for name in host.list(dir).map_err(StorageError::io("list", dir))? {
        if Name::parse(&name).is_none_or(|n| n.incarnation() != keep) {
            let path = dir.join(name);
            host.remove_file(&path)
                .await
                .map_err(StorageError::io("remove", &path))?;
        }
    }
    host.sync_dir(dir).await.map_err(StorageError::io("sync", dir))
}
