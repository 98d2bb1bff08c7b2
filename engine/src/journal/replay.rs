//! Reads a journal back after a crash.
//!
//! Groups are read from the checkpoint's position until one is not sound. If any later group states
//! that this position was flushed, acknowledged records are damaged and the start fails, naming
//! file and byte. Otherwise it is left out and reported: a write that the crash tore cannot be told
//! from one that the disk damaged later. Only another replica knows whether it was acknowledged.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use uuid::Uuid;

use crate::{
    error::StorageError,
    format::{
        batch::{self, Batch, BatchHeader, RecordKind},
        damage::{self, Damage},
        layout::{BLOCK, FileHeader, FileKind, MAGIC},
    },
    host::{Host, HostFile, OpenMode},
    journal::{
        Position,
        format::{self, GroupHeader},
        group_bytes_max, parse_slot_name, slot_path,
    },
    late_writes,
    log::Truncation,
    types::{PartitionKey, ShardId, align_up},
};

/// Records of a journal.
#[derive(Debug, Default)]
pub struct Replay {
    /// Records from the checkpoint on, in order.
    pub records: Vec<Batch>,
    /// File and byte of an unfinished or damaged last write that was left out.
    pub torn_at: Option<(PathBuf, u64)>,
    /// Where the last group that was read ends.
    pub end: Position,
}

struct Slot {
    path: PathBuf,
    bytes: Bytes,
    /// Id of the file; `None` if its header is damaged or was never written.
    id: Option<Uuid>,
}

impl Slot {
    /// The sound group header at an offset.
    fn header_at(&self, at: u64) -> Option<GroupHeader> {
        let header = GroupHeader::decode(self.bytes.get(at as usize..)?)?;
        let is_of_file = self.id.is_none_or(|id| id == header.file);
        (is_of_file && header.position.offset == at).then_some(header)
    }

    /// All of them, those of earlier uses of the file included.
    fn headers(&self) -> impl Iterator<Item = GroupHeader> {
        let blocks = (BLOCK..self.bytes.len() as u64).step_by(BLOCK as usize);
        blocks.filter_map(|at| self.header_at(at))
    }

    /// Fails if the file's header is damaged. A crash while a file is made may leave zeros there, but
    /// then it has no group of `incarnation`: the header is flushed before the first is written.
    fn check_header(&self, incarnation: u64) -> Result<(), StorageError> {
        if !self.bytes.starts_with(&[0; MAGIC.len()]) {
            return FileHeader::decode(&self.bytes, FileKind::Journal, &self.path).map(drop);
        }
        if self.headers().all(|h| h.incarnation != incarnation) {
            return Ok(());
        }
        Err(StorageError::Corrupt {
            path: self.path.clone(),
            position: 0,
            reason: "the journal file's header is zeroed, and acknowledged records may be in this file alone: restore \
                     the folder from a backup, or save them with `millrace log export` and then empty the file to \
                     start with what the segments hold"
                .into(),
        })
    }
}

/// Reads the groups that `shard` wrote in `incarnation` at or after `from`.
///
/// # Errors
/// [`StorageError::Corrupt`] for damage of what was flushed; any failure of the disk.
pub async fn replay<H: Host>(
    host: &H,
    dir: &Path,
    shard: ShardId,
    incarnation: u64,
    from: Position,
) -> Result<Replay, StorageError> {
    let slots = read_slots(host, dir, &format!("{shard:04}-"), Purpose::Recovery).await?;
    replay_slots(&slots, shard, incarnation, from)
}

/// A replay, and what the journal says of its own age.
pub(crate) struct Survey {
    pub(crate) replay: Result<Replay, StorageError>,
    /// The latest incarnation that has written a group.
    pub(crate) incarnation: Option<u64>,
    /// The journal was not written up to the position where the replay begins.
    pub(crate) ends_early: bool,
}

/// As [`replay`], for a journal that may not be from the same time as the checkpoint.
pub(crate) async fn survey<H: Host>(
    host: &H,
    dir: &Path,
    shard: ShardId,
    incarnation: u64,
    from: Position,
) -> Result<Survey, StorageError> {
    let slots = read_slots(host, dir, &format!("{shard:04}-"), Purpose::Recovery).await?;
    let (mut latest, mut has_reached) = (None, from <= Position { seq: 1, offset: BLOCK });
    for slot in &slots {
        let len = slot.bytes.len() as u64;
        for header in slot.headers() {
            let Position { seq, offset } = header.position;
            let offset = offset + GroupHeader::group_len(header.body_len.into());
            // A checkpoint may name the start of the next file before that file's first group is written.
            let may_be_last = offset + GroupHeader::group_len(group_bytes_max(len)) > len;
            let is_followed = may_be_last && (seq.saturating_add(1), BLOCK) == (from.seq, from.offset);
            let is_reached = is_followed || Position { seq, offset } >= from;
            has_reached |= header.incarnation == incarnation && is_reached;
            latest = latest.max(Some(header.incarnation));
        }
    }
    // A start on a full disk, or an operator, may have emptied the file with the last groups.
    let names = host.list(dir).map_err(StorageError::io("list", dir))?;
    let is_own = |name: &&String| parse_slot_name(name).is_some_and(|(of, _)| of == shard);
    let filled = slots.iter().filter(|slot| slot.bytes.len() as u64 > BLOCK);
    Ok(Survey {
        replay: replay_slots(&slots, shard, incarnation, from),
        incarnation: latest,
        ends_early: !has_reached && filled.count() == names.iter().filter(is_own).count(),
    })
}

fn replay_slots(slots: &[Slot], shard: ShardId, incarnation: u64, from: Position) -> Result<Replay, StorageError> {
    for slot in slots {
        slot.check_header(incarnation)?;
    }
    let mut by_seq: BTreeMap<u64, &Slot> = BTreeMap::new();
    // Position of each group, and up to where it states that the journal was flushed.
    let mut claims: BTreeMap<Position, Position> = BTreeMap::new();
    for slot in slots {
        for header in slot
            .headers()
            .filter(|h| h.incarnation == incarnation && h.shard == shard)
        {
            claims.insert(header.position, header.flushed);
            by_seq.insert(header.position.seq, slot);
        }
    }
    // A file may hold groups of an earlier use behind its newest ones. `by_seq` names it for both
    // sequence numbers then, and `read_group` refuses those of the earlier one.
    let mut out = Replay::default();
    let mut next = from;
    if next.offset < BLOCK {
        next = Position {
            seq: next.seq.max(1),
            offset: BLOCK,
        };
    }
    loop {
        let group = match by_seq.get(&next.seq) {
            Some(slot) => read_group(slot, next, incarnation, shard)?,
            // A start on a full disk has emptied the file, since it had no group from `next` on.
            None => None,
        };
        match group {
            Some((records, end)) => {
                out.records.extend(records);
                next.offset = end;
            }
            None => {
                // The next group may not have fitted the rest of the file.
                let following = Position {
                    seq: next.seq + 1,
                    offset: BLOCK,
                };
                // A file is flushed before the next one begins, so the first group there states
                // where this one ended.
                if claims.get(&following).is_none_or(|flushed| *flushed != next) {
                    break;
                }
                next = following;
            }
        }
    }
    out.end = next;
    leave_out_copies(&mut out.records);
    if let Some((&later, _)) = claims.range(next..).find(|(_, flushed)| **flushed > next) {
        let slot = by_seq
            .get(&next.seq)
            .or_else(|| by_seq.get(&later.seq))
            .expect("the claim came from a file");
        return Err(corrupt(slot, next, later));
    }
    out.torn_at = dropped_write(slots, by_seq.get(&next.seq).copied(), incarnation, next);
    Ok(out)
}

/// The file and byte of a write that replay leaves out, behind the last sound group, which ends at
/// `end` in the file `last`.
fn dropped_write(slots: &[Slot], last: Option<&Slot>, incarnation: u64, end: Position) -> Option<(PathBuf, u64)> {
    let is_damaged = |slot: &Slot, at: Position| {
        let bytes = slot.bytes.get(at.offset as usize..).unwrap_or_default();
        GroupHeader::is_damaged(bytes, slot.id, incarnation, at)
    };
    let found = |slot: &Slot, offset| (slot.path.clone(), offset);
    if let Some(slot) = last.filter(|slot| is_damaged(slot, end)) {
        return Some(found(slot, end.offset));
    }
    // The group may be the first of another file.
    let first = Position {
        seq: end.seq + u64::from(last.is_some()),
        offset: BLOCK,
    };
    let later = slots.iter().find_map(|slot| {
        let header = slot
            .headers()
            .find(|h| h.incarnation == incarnation && h.position >= end)?;
        Some(found(slot, header.position.offset))
    });
    let damaged = || (slots.iter().find(|slot| is_damaged(slot, first))).map(|slot| found(slot, BLOCK));
    // A file without a header was being made at the crash, or is zeroed.
    let zeroed = || (slots.iter().find(|slot| slot.id.is_none())).map(|slot| found(slot, 0));
    later.or_else(damaged).or_else(zeroed)
}

/// Removes the truncations that were carried forward, if what they are copies of is there. A copy
/// counts if an earlier truncation, of which only a copy is there, stands between the two.
pub(crate) fn leave_out_copies(records: &mut Vec<Batch>) {
    let mut last: BTreeMap<PartitionKey, i64> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    records.retain(|record| {
        let Some(number) = Truncation::number(&record.header) else {
            return true;
        };
        let last = last.entry(record.header.key).or_insert(-1);
        let counts = seen.insert(number) || number > *last;
        if counts {
            *last = number;
        }
        counts
    });
}

fn corrupt(slot: &Slot, at: Position, witness: Position) -> StorageError {
    StorageError::Corrupt {
        path: slot.path.clone(),
        position: at.offset,
        reason: format!(
            "journal group {}:{} is damaged although group {}:{} was written after it was flushed; \
             acknowledged records may be lost: restore the folder from a backup, or empty this journal file to start \
             with what the segments hold",
            at.seq, at.offset, witness.seq, witness.offset
        ),
    }
}

/// Checks that no file of a shard's journal is missing before the last one that is there.
/// `must_exist` says whether there must be a first one: it is made before anything is acknowledged.
///
/// # Errors
/// [`StorageError::Missing`]; any failure of the disk.
pub(crate) fn check_files<H: Host>(host: &H, dir: &Path, shard: ShardId, must_exist: bool) -> Result<(), StorageError> {
    check_file_count(host, dir, shard, u32::from(must_exist))
}

/// As [`check_files`], for a journal that is known to have had at least `files`. No file is ever
/// removed.
pub(crate) fn check_file_count<H: Host>(host: &H, dir: &Path, shard: ShardId, files: u32) -> Result<(), StorageError> {
    let names = host.list(dir).map_err(StorageError::io("list", dir))?;
    let listed =
        (names.iter().filter_map(|name| parse_slot_name(name))).filter_map(|(of, slot)| (of == shard).then_some(slot));
    let Some(last) = listed.chain(files.checked_sub(1)).max() else {
        return Ok(());
    };
    for slot in 0..=last {
        let path = slot_path(dir, shard, slot);
        let is_there = (path.file_name().and_then(|n| n.to_str())).is_some_and(|n| names.iter().any(|name| name == n));
        if !is_there {
            return Err(StorageError::Missing {
                path,
                reason: "acknowledged records may have been in it alone: restore the folder from a backup, or, if \
                         other nodes of the cluster have replicas, empty the folder; to start with what the segments \
                         hold create an empty file of that name"
                    .into(),
            });
        }
    }
    Ok(())
}

/// Empties the journal files that a replay from `from` does not need, to free disk space. Keeps the
/// first file, which the next start writes to, and all names and headers. Returns how many were emptied.
///
/// # Errors
/// Any failure of the disk.
pub(crate) async fn empty_unneeded<H: Host>(
    host: &H,
    dir: &Path,
    shard: ShardId,
    incarnation: u64,
    from: Position,
) -> Result<usize, StorageError> {
    let mut emptied = 0;
    let first = slot_path(dir, shard, 0);
    for slot in read_slots(host, dir, &format!("{shard:04}-"), Purpose::Recovery).await? {
        let is_needed = slot
            .headers()
            .any(|h| h.incarnation == incarnation && h.shard == shard && h.position >= from);
        if is_needed || slot.path == first || slot.bytes.len() as u64 == BLOCK {
            continue;
        }
        let path = &slot.path;
        let file = (late_writes::open(host, path, OpenMode::Existing).await).map_err(StorageError::io("open", path))?;
        file.truncate(BLOCK).await.map_err(StorageError::io("truncate", path))?;
        file.flush().await.map_err(StorageError::io("flush", path))?;
        emptied += 1;
    }
    Ok(emptied)
}

/// What is sound of damaged journals.
#[derive(Debug, Default)]
pub struct Salvaged {
    /// Records of each sound group, by its shard and position.
    pub groups: BTreeMap<(ShardId, Position), Vec<Batch>>,
    /// Damaged files and groups.
    pub damage: Vec<Damage>,
}

/// Reads every sound group of an incarnation, the latest if it is `None`, of all shards, damage
/// between them or not.
///
/// # Errors
/// Any failure of the disk.
pub(crate) async fn salvage<H: Host>(host: &H, dir: &Path, incarnation: Option<u64>) -> Result<Salvaged, StorageError> {
    let mut out = Salvaged::default();
    let slots = read_slots(host, dir, "", Purpose::Salvage).await?;
    let latest = slots.iter().flat_map(Slot::headers).map(|h| h.incarnation).max();
    let incarnation = incarnation.or(latest);
    for slot in &slots {
        let of_incarnation = || slot.headers().filter(|h| Some(h.incarnation) == incarnation);
        // Groups of an earlier use of the file are left out: a truncation that came after them may
        // be overwritten.
        let last_use = of_incarnation().map(|h| h.position.seq).max();
        for header in of_incarnation().filter(|h| Some(h.position.seq) == last_use) {
            match read_group(slot, header.position, header.incarnation, header.shard) {
                Ok(Some((records, _))) => {
                    out.groups.insert((header.shard, header.position), records);
                }
                // An unfinished write, or damage: `replay` tells which.
                Ok(None) => {}
                Err(StorageError::Corrupt { path, position, reason }) => {
                    out.damage.push(Damage::Bytes { path, position, reason });
                }
                Err(other) => return Err(other),
            }
        }
    }
    Ok(out)
}

/// What journals are read for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// The next start: by what is read here it removes files, and fails if something is unreadable.
    Recovery,
    /// To save what is left. The disk may be read-only, and have blocks that it cannot read.
    Salvage,
}

/// Journal files whose names begin with `prefix`.
async fn read_slots<H: Host>(host: &H, dir: &Path, prefix: &str, purpose: Purpose) -> Result<Vec<Slot>, StorageError> {
    let mut slots = Vec::new();
    for name in host.list(dir).map_err(StorageError::io("list", dir))? {
        if !(name.starts_with(prefix) && name.ends_with(".journal")) {
            continue;
        }
        let path = dir.join(name);
        let file = late_writes::open(host, &path, OpenMode::Existing)
            .await
            .map_err(StorageError::io("open", &path))?;
        let len = file.size().await.map_err(StorageError::io("stat", &path))?;
        let bytes = match purpose {
            Purpose::Recovery => {
                // The process that wrote it may have been killed before it flushed it. After a power cut
                // the next start must read the same.
                match file.flush().await {
                    // A disk that became read-only by an error. No broker starts there, but its records
                    // are to be saved.
                    Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {}
                    flushed => flushed.map_err(StorageError::io("flush", &path))?,
                }
                file.read_at(0, len as usize).await
            }
            Purpose::Salvage => damage::read_around(&file, 0, align_up(len, BLOCK) as usize).await,
        };
        let bytes = bytes.map_err(StorageError::io("read", &path))?;
        // A shorter file was emptied, or has not been written yet.
        if bytes.len() as u64 >= BLOCK {
            let header = FileHeader::decode(&bytes, FileKind::Journal, &path);
            slots.push(Slot {
                path,
                bytes: bytes.into(),
                id: header.ok().map(|header| header.id),
            });
        }
    }
    Ok(slots)
}

/// The records of the group at `at` and the offset after it; `None` if there is no sound one.
fn read_group(
    slot: &Slot,
    at: Position,
    incarnation: u64,
    shard: ShardId,
) -> Result<Option<(Vec<Batch>, u64)>, StorageError> {
    let Some(header) = slot.header_at(at.offset) else {
        return Ok(None);
    };
    if header.position != at || header.incarnation != incarnation || header.shard != shard {
        return Ok(None);
    }
    let body_start = at.offset as usize + format::HEADER_LEN;
    let Some(body) = body_start
        .checked_add(header.body_len as usize)
        .filter(|end| *end <= slot.bytes.len())
        .map(|end| slot.bytes.slice(body_start..end))
    else {
        return Ok(None);
    };
    if crc32c::crc32c(&body) != header.body_crc {
        return Ok(None);
    }
    let mut records = Vec::new();
    let mut pos = 0;
    while pos < body.len() {
        let record = read_record(&body, pos).ok_or_else(|| StorageError::Corrupt {
            path: slot.path.clone(),
            position: (body_start + pos) as u64,
            reason: "a journal record does not decode although its group's checksum holds".into(),
        })?;
        pos += record.header.journal_len() as usize;
        records.push(record);
    }
    Ok(Some((
        records,
        at.offset + align_up(format::HEADER_LEN as u64 + body.len() as u64, BLOCK),
    )))
}

fn read_record(body: &Bytes, pos: usize) -> Option<Batch> {
    let head = body.get(pos..)?.first_chunk::<{ batch::HEADER_LEN }>()?;
    let header = BatchHeader::decode(head).ok()?;
    let payload = if header.kind == RecordKind::Batch {
        let start = pos + batch::HEADER_LEN;
        let end = start.checked_add(header.payload_len as usize)?;
        (end <= body.len()).then(|| body.slice(start..end))?
    } else {
        Bytes::new()
    };
    Some(Batch { header, payload })
}
