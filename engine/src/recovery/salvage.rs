//! Salvage: reads all sound batches of a stopped broker's data folder, and changes nothing in it.
//!
//! Each batch names its partition, offsets and position, under a checksum. So no checkpoint or
//! index is needed, and behind damage the next batch is found by searching for its header. Batches
//! that are not in segments yet come from the journals of the latest incarnation, and from its memory
//! journals.
//!
//! Truncated batches may still stand in segments and journals. As a truncation begins a new
//! segment, a segment's batches count only up to the base of the next one, and those of the last up
//! to the log end. Which segments there are and where the log ends follows, as in [`recovery`],
//! from the checkpoints and then from the journals, record by record. If these are damaged, segment
//! files that they do not name count, too, and truncated batches may be among the others. Of each
//! segment the latest generation counts then, to its end: it may have been merged with later ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use uuid::Uuid;

pub use crate::format::damage::Damage;
use crate::{
    error::{StorageError, is_unreadable},
    format::{
        batch::{Batch, BatchHeader, HEADER_LEN, RecordKind},
        damage::read_around,
        layout::{self, BLOCK},
    },
    host::{Host, HostFile, OpenMode},
    journal::{
        Position, pending_extents,
        replay::{self, Salvaged},
        tally,
    },
    late_writes,
    log::{LogState, Truncation},
    memory_journal,
    recovery::{self, checkpoint},
    segment::{
        SegmentFileKind, SegmentName,
        cursor::{Fault, SegmentCursor},
        partition_dir,
    },
    types::{LeaderEpoch, Offset, PartitionKey, ShardId, align_up},
};

/// Bytes read at once.
const WINDOW: u64 = 1 << 20;

/// What is known of a partition's log beside the content of its segment files.
#[derive(Default)]
struct KnownLog {
    /// First offset that can be read.
    start: Offset,
    /// Everything below is in segments, says the checkpoint.
    written: Offset,
    /// Offset after the last record.
    end: Offset,
    /// Base offsets of its segments. The last one may have no file yet.
    segments: BTreeSet<Offset>,
    /// The generations of the segments that were cleaned.
    generations: BTreeMap<Offset, u32>,
    /// A checkpoint names the log.
    is_restored: bool,
    /// Batches of the journals, and extents without their payload, by the base offset of their
    /// segment and their first offset.
    journal: BTreeMap<(Offset, Offset), Batch>,
}

impl KnownLog {
    /// Takes over a checkpoint. Segments that begin at its log end or behind it are younger.
    fn restore(&mut self, state: &LogState) {
        self.start = state.log_start();
        (self.written, self.end) = (state.log_end(), state.log_end());
        self.segments.retain(|base| *base >= state.log_end());
        self.segments.extend(state.segments().iter().map(|s| s.base));
        self.generations = state.cleaning.generations().iter().copied().collect();
        self.is_restored = true;
        self.journal
            .retain(|_, batch| batch.header.last_offset < state.log_end());
    }

    /// Takes in the next record of a journal that the checkpoint does not cover.
    fn replay(&mut self, record: Batch) {
        let header = record.header;
        if let Some(truncation) = Truncation::of(&header) {
            self.segments.retain(|base| !truncation.removes(*base));
            self.segments.insert(truncation.log_end());
            self.end = truncation.log_end();
            self.written = self.written.min(self.end);
            if let Truncation::Restart { at } = truncation {
                self.start = at;
                // Without a checkpoint the record may be older than the files.
                self.generations.retain(|_, _| !self.is_restored);
            }
        } else if header.kind == RecordKind::LogStart {
            self.start = self.start.max(header.base_offset);
        } else {
            // A crash may have left the file of a truncated segment whose offsets are used again.
            while let Some(base) = self.segments.range(..=header.last_offset).next_back().copied()
                && base > header.segment_base
            {
                self.segments.remove(&base);
            }
            self.segments.insert(header.segment_base);
            self.end = self.end.max(header.last_offset + 1);
        }
        self.keep(record);
    }

    /// Keeps the batch of a journal's next record, or drops those that the record truncates.
    fn keep(&mut self, record: Batch) {
        let header = record.header;
        if let Some(truncation) = Truncation::of(&header) {
            self.journal.retain(|(_, offset), _| !truncation.removes(*offset));
        } else if header.kind != RecordKind::LogStart {
            self.journal.insert((header.segment_base, header.base_offset), record);
        }
    }
}

/// A folder opened for reading.
pub struct Salvage<H: Host> {
    host: H,
    /// Folder of all logs.
    dir: PathBuf,
    logs: BTreeMap<PartitionKey, KnownLog>,
    damage: Vec<Damage>,
    memory_losses: Vec<String>,
}

impl<H: Host> Salvage<H> {
    /// Opens a data folder that no broker runs on.
    ///
    /// # Errors
    /// A file cannot be opened or read. Damage is not an error.
    pub async fn open(host: H, data_dir: &Path) -> Result<Self, StorageError> {
        let mut salvage = Self {
            host,
            dir: layout::logs_dir(data_dir),
            logs: BTreeMap::new(),
            damage: Vec::new(),
            memory_losses: Vec::new(),
        };
        salvage.list_segments()?;
        let has_logs = !salvage.logs.is_empty();
        let (dir, journals) = (layout::checkpoint_dir(data_dir), layout::journal_dir(data_dir));
        let checkpoints = match checkpoint::load(&salvage.host, &dir).await {
            Ok(found) => found,
            Err(error) => {
                salvage.note(error)?;
                checkpoint::LatestCheckpoints::default()
            }
        };
        let journal_files = (salvage.host.list(&journals)).map_err(StorageError::io("list", &journals))?;
        if (has_logs || !journal_files.is_empty()) && !checkpoint::is_there(&salvage.host, &dir)? {
            salvage.damage.push(Damage::Missing {
                path: dir,
                reason: "without a base checkpoint, deleted records may be among the others".into(),
            });
        }
        let (covered, later) = salvage.read_journals(&journals, &checkpoints, has_logs).await?;
        let mut staged = Vec::new();
        for shard in recovery::replay_from(&checkpoints).into_keys() {
            let of = (shard, checkpoints.incarnation);
            if let Some(found) = memory_journal::replay::replay(&salvage.host, &journals, of, &later).await? {
                staged.extend(found.batches);
                salvage.memory_losses.extend(found.loss);
            }
        }
        if salvage.damage.is_empty() {
            // Checkpoints and journals name every segment. Other files are remains.
            salvage.logs.clear();
        }
        // Their batches are in segments, too, but those may be damaged.
        for record in covered {
            salvage.logs.entry(record.header.key).or_default().keep(record);
        }
        let of_shards = checkpoints.shards.into_iter().flat_map(|(_, c)| c.partitions);
        let mut states = BTreeMap::new();
        for partition in checkpoints.base.partitions.into_iter().chain(of_shards) {
            states.insert(partition.key(), partition);
        }
        for (key, partition) in states {
            salvage.logs.entry(key).or_default().restore(&partition.restore());
        }
        let covered_end = |key: &PartitionKey| salvage.logs.get(key).map_or(Offset(0), |log| log.written);
        let later = pending_extents::resolve(&salvage.host, &salvage.dir, later, covered_end).await?;
        for record in later.records {
            salvage.logs.entry(record.header.key).or_default().replay(record);
        }
        for batch in staged {
            let log = salvage.logs.entry(batch.header.key).or_default();
            if batch.header.base_offset == log.end {
                log.replay(batch);
            }
        }
        salvage.logs.retain(|_, log| !log.segments.is_empty());
        Ok(salvage)
    }

    /// Records of the journals, in order: those that the checkpoints cover, and those after them.
    /// `has_logs` says whether there are folders of partitions.
    async fn read_journals(
        &mut self,
        dir: &Path,
        checkpoints: &checkpoint::LatestCheckpoints,
        has_logs: bool,
    ) -> Result<(Vec<Batch>, Vec<Batch>), StorageError> {
        let incarnation = Some(checkpoints.incarnation).filter(|i| *i > 0);
        let Salvaged { mut groups, damage } = replay::salvage(&self.host, dir, incarnation).await?;
        self.damage.extend(damage);
        let (mut covered, mut is_replayable) = (Vec::new(), true);
        for (shard, from) in recovery::replay_from(checkpoints) {
            // The first shard has a journal before there is any partition.
            let files_min = u32::from(has_logs && shard == ShardId::FIRST);
            let files = checkpoints.journal_files(shard).max(files_min);
            let replayed = match replay::check_file_count(&self.host, dir, shard, files) {
                Ok(()) => replay::replay(&self.host, dir, shard, checkpoints.incarnation, from).await,
                Err(error) => Err(error),
            };
            is_replayable &= replayed.is_ok();
            match replayed {
                // What stands behind an unfinished write was never acknowledged.
                Ok(replay) => groups.retain(|(of, position), _| *of != shard || *position < replay.end),
                Err(error) => self.note(error)?,
            }
            let before = Vec::from_iter(groups.extract_if((shard, Position::START)..(shard, from), |_, _| true));
            // An erased file may have had a truncation of the batches in earlier files.
            let is_there = |seq: &u64| before.binary_search_by_key(seq, |((_, at), _)| at.seq).is_ok();
            let first_seq = (0..from.seq).rev().take_while(is_there).last().unwrap_or(from.seq);
            let unbroken = before.into_iter().filter(|((_, at), _)| at.seq >= first_seq);
            covered.extend(unbroken.flat_map(|(_, records)| records));
            for Batch { header, .. } in &mut covered {
                if header.kind == RecordKind::PendingExtent {
                    header.kind = RecordKind::Extent;
                }
            }
        }
        if is_replayable && let Err(error) = tally::check(&self.host, dir, checkpoints.incarnation).await {
            self.note(error)?;
        }
        let mut later = groups.into_values().flatten().collect();
        replay::leave_out_copies(&mut later);
        Ok((covered, later))
    }

    /// Notes an error that is damage; returns any other.
    fn note(&mut self, error: StorageError) -> Result<(), StorageError> {
        self.damage.push(match error {
            StorageError::Corrupt { path, position, reason } => Damage::Bytes { path, position, reason },
            StorageError::Incompatible { path, reason } => Damage::Bytes {
                path,
                position: 0,
                reason,
            },
            StorageError::Missing { path, reason } => Damage::Missing { path, reason },
            StorageError::Io { path, source, .. } if is_unreadable(&source) => Damage::Bytes {
                path,
                position: 0,
                reason: source.to_string(),
            },
            other => return Err(other),
        });
        Ok(())
    }

    fn list_segments(&mut self) -> Result<(), StorageError> {
        let list = |path: &Path| self.host.list(path).map_err(StorageError::io("list", path));
        for topic in list(&self.dir)? {
            let Ok(id) = Uuid::parse_str(&topic) else { continue };
            for partition in list(&self.dir.join(&topic))? {
                let Ok(partition) = partition.parse() else { continue };
                let key = PartitionKey { topic: id, partition };
                let names = list(&partition_dir(&self.dir, &key))?;
                let files = names.iter().filter_map(|name| SegmentName::parse(name));
                let files: BTreeSet<_> = files
                    .filter(|(_, part)| *part == SegmentFileKind::Segment)
                    .map(|(name, _)| name)
                    .collect();
                let log = KnownLog {
                    segments: files.iter().map(|name| name.base).collect(),
                    // For each base offset, the latest generation is kept.
                    generations: files.iter().map(|name| (name.base, name.generation)).collect(),
                    ..KnownLog::default()
                };
                self.logs.insert(key, log);
            }
        }
        Ok(())
    }

    /// Damage of checkpoints and journals. Without any, recovery accepts the folder.
    #[must_use]
    pub fn damage(&self) -> &[Damage] {
        &self.damage
    }

    /// Why memory journals could not be read whole, so that acknowledged records may be missing.
    #[must_use]
    pub fn memory_losses(&self) -> &[String] {
        &self.memory_losses
    }

    /// All partitions that checkpoints and journals name, and after damage those that have segment
    /// files, too. Some may have been deleted.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionKey> + '_ {
        self.logs.keys().copied()
    }

    /// The generation of a partition's segment: 0 unless the cleaner has rewritten it.
    #[must_use]
    pub fn generation(&self, key: PartitionKey, base: Offset) -> u32 {
        let generation = self.logs.get(&key).and_then(|log| log.generations.get(&base));
        generation.copied().unwrap_or(0)
    }

    /// Shows a partition's sound batches and gaps in the order of their offsets; returns the damage between
    /// and behind them.
    ///
    /// # Errors
    /// The error of `visit`, or a file cannot be read. Damage is not an error.
    pub async fn visit<E: From<StorageError>>(
        &self,
        key: PartitionKey,
        mut visit: impl FnMut(&Batch) -> Result<(), E>,
    ) -> Result<Vec<Damage>, E> {
        let Some(log) = self.logs.get(&key) else {
            return Ok(Vec::new());
        };
        // After damage records may be missing that say where the log ends.
        let log_end = match self.damage.is_empty() {
            true => log.end,
            false => Offset::MAX,
        };
        let mut order = Order {
            key,
            next: log.start,
            epoch: LeaderEpoch(i32::MIN),
            damage: Vec::new(),
        };
        let mut segments = log.segments.iter().copied().peekable();
        while let Some(base) = segments.next() {
            // A cleaned segment holds no truncated batch, and journals know only its old positions.
            let generation = self.generation(key, base);
            let until = match generation {
                0 => segments.peek().copied().unwrap_or(log_end),
                _ => log_end,
            };
            let journal = log.journal.range((base, Offset::MIN)..(base, until));
            let mut journal = journal.map(|(_, batch)| batch).filter(|_| generation == 0).peekable();
            let mut scan = self.scan(key, SegmentName { base, generation }).await?;
            while order.next < until {
                // The next start writes what no checkpoint covers. Until then half of it may stand
                // in the file, or truncated batches in its place.
                if order.next >= log.written
                    && let Some(batch) = journal.next_if(|b| b.header.base_offset <= order.next)
                {
                    if let Some(scan) = &mut scan
                        && order.wants(&batch.header)
                    {
                        let is_in_file = batch.header.kind == RecordKind::Extent;
                        scan.cursor.seek(match is_in_file {
                            true => batch.header.segment_position,
                            false => batch.header.segment_end(),
                        });
                    }
                    order.take(batch, &mut visit)?;
                    continue;
                }
                let found = match &mut scan {
                    Some(scan) => scan.next(&mut order.damage).await?,
                    None => None,
                };
                let Some(found) = found.filter(|b| b.header.base_offset < until) else {
                    break;
                };
                while let Some(before) = journal.next_if(|b| b.header.base_offset < found.header.base_offset) {
                    order.take(before, &mut visit)?;
                }
                order.take(&found, &mut visit)?;
            }
            for batch in journal {
                order.take(batch, &mut visit)?;
            }
        }
        order.note_lost(log.end);
        Ok(order.damage)
    }

    /// Opens a segment's file; `None` if it has none yet.
    async fn scan(&self, key: PartitionKey, name: SegmentName) -> Result<Option<Scan<H>>, StorageError> {
        let path = name.path(&self.dir, &key, SegmentFileKind::Segment);
        let file = match late_writes::open(&self.host, &path, OpenMode::Existing).await {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StorageError::io("open", &path)(error)),
        };
        let size = file.size().await.map_err(StorageError::io("stat", &path))?;
        Ok(Some(Scan {
            size,
            file,
            cursor: SegmentCursor::for_salvage(key, name.base, size),
            window: (0, Bytes::new()),
            path,
        }))
    }
}

/// Passes batches on in the order of their offsets, each offset once.
struct Order {
    key: PartitionKey,
    next: Offset,
    epoch: LeaderEpoch,
    damage: Vec<Damage>,
}

impl Order {
    /// Whether a batch has offsets that were not passed on yet.
    fn wants(&self, header: &BatchHeader) -> bool {
        // Damage may hide a truncation: what it removed mostly has an earlier leader epoch than
        // what came in its place.
        header.last_offset >= self.next && header.leader_epoch >= self.epoch
    }

    /// Passes a batch on if it is wanted and not an extent, which has no payload.
    fn take<E>(&mut self, batch: &Batch, visit: &mut impl FnMut(&Batch) -> Result<(), E>) -> Result<(), E> {
        let header = &batch.header;
        if !self.wants(header) || header.kind == RecordKind::Extent {
            return Ok(());
        }
        self.note_lost(header.base_offset);
        self.next = header.last_offset + 1;
        self.epoch = header.leader_epoch;
        visit(batch)
    }

    /// Notes that the offsets from the next one up to `until` are in no file, if there are any.
    fn note_lost(&mut self, until: Offset) {
        if self.next < until {
            self.damage.push(Damage::Offsets {
                key: self.key,
                from: self.next,
                until,
            });
        }
    }
}

/// Reads a segment from front to back.
struct Scan<H: Host> {
    file: H::File,
    path: PathBuf,
    size: u64,
    cursor: SegmentCursor,
    window: (u64, Bytes),
}

impl<H: Host> Scan<H> {
    /// The next sound batch. Damage before it is noted once, where it begins.
    async fn next(&mut self, damage: &mut Vec<Damage>) -> Result<Option<Batch>, StorageError> {
        let mut is_noted = false;
        loop {
            match self.next_or_fault().await? {
                Ok(batch) => return Ok(batch),
                Err(_) if is_noted => {}
                Err(Fault { position, kind }) => {
                    let (path, reason) = (self.path.clone(), kind.to_string());
                    damage.push(Damage::Bytes { path, position, reason });
                    is_noted = true;
                }
            }
        }
    }

    /// The next batch, or the next fault before it.
    async fn next_or_fault(&mut self) -> Result<Result<Option<Batch>, Fault>, StorageError> {
        loop {
            let read = match self.cursor.next_read() {
                Ok(Some(read)) => read,
                end => return Ok(end.map(|_| None)),
            };
            let bytes = self.bytes(read.start, read.end - read.start).await?;
            let header = match self.cursor.parse(&bytes) {
                Ok(Some(header)) => header,
                Ok(None) => continue,
                Err(fault) => return Ok(Err(fault)),
            };
            let payload_at = header.segment_position + HEADER_LEN as u64;
            let payload = self.bytes(payload_at, u64::from(header.payload_len)).await?;
            let checked = self.cursor.check_payload(&header, &payload);
            return Ok(checked.map(|()| Some(Batch { header, payload })));
        }
    }

    /// Bytes of the file; fewer than `len` at its end.
    async fn bytes(&mut self, at: u64, len: u64) -> Result<Bytes, StorageError> {
        let end = (at + len).min(self.size);
        let (start, window) = &self.window;
        if at < *start || end > start + window.len() as u64 {
            let start = at / BLOCK * BLOCK;
            let read = align_up(end - start, BLOCK).max(WINDOW) as usize;
            let bytes = read_around(&self.file, start, read).await;
            let bytes = bytes.map_err(StorageError::io("read", &self.path))?;
            self.window = (start, bytes.into());
        }
        let (start, window) = &self.window;
        let from = ((at - start) as usize).min(window.len());
        let to = (end.saturating_sub(*start) as usize).clamp(from, window.len());
        Ok(window.slice(from..to))
    }
}
