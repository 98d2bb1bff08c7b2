//! The format of a memory journal's file. Numbers are little-endian.
//!
//! ```text
//! first block:  FileHeader │ at byte 64: released u64, flags u32, crc u32
//! each entry:   id 16 B, number u64, truncations i64, crc u32, zero u32 │ BatchHeader │ payload
//! ```
//! Entries follow the first block, 8-byte aligned, wherever the ring had room. Those from number
//! `released` on count. Each begins with the file's random id, which clients never see, so nobody can
//! send a payload in which replay finds an entry.

use std::path::Path;

use bytes::Bytes;
use uuid::Uuid;

use crate::{
    format::{
        batch::{self, BATCH_ALIGN, Batch, BatchHeader, RecordKind},
        layout::{BLOCK, FORMAT_VERSION, Features, FileHeader, FileKind, Format},
    },
    types::ShardId,
};

/// Bytes of an entry before its batch.
const PREFIX_LEN: usize = 40;
/// Bytes of an entry before its payload.
const FRONT_LEN: usize = PREFIX_LEN + batch::HEADER_LEN;
/// The format of the file and of its note.
pub(super) const FORMAT: Format = Format {
    version: FORMAT_VERSION,
    features: Features::MEMORY_JOURNAL,
};

/// Identifies the shard and incarnation that own a memory journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// A random id, which only the file has.
    pub id: Uuid,
    /// The shard.
    pub shard: ShardId,
    /// Number of the broker's start.
    pub incarnation: u64,
}

impl Identity {
    pub(super) fn file_header(self, kind: FileKind) -> FileHeader {
        FileHeader {
            kind,
            id: self.id,
            number: self.shard.0,
            base: self.incarnation.cast_signed(),
        }
    }
}

/// The part of the first block that changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MutableHeader {
    /// The journal has written all entries with lower numbers.
    pub released: u64,
    /// The journal has failed, and may have lost released entries.
    pub has_journal_failed: bool,
}

impl MutableHeader {
    /// Byte of the file at which the state is stored. The state lies within one page, so a kill
    /// cannot tear a write of it.
    pub(crate) const POSITION: u64 = 64;

    pub(super) fn encode(self) -> [u8; 16] {
        let mut out = [0; 16];
        out[..8].copy_from_slice(&self.released.to_le_bytes());
        out[8] = u8::from(self.has_journal_failed);
        let crc = crc32c::crc32c(&out[..12]);
        out[12..].copy_from_slice(&crc.to_le_bytes());
        out
    }

    fn decode(file: &[u8]) -> Option<Self> {
        let stored: &[u8; 16] = file.get(Self::POSITION as usize..)?.first_chunk()?;
        let state = Self {
            released: u64::from_le_bytes(*stored.first_chunk()?),
            has_journal_failed: stored[8] != 0,
        };
        (state.encode() == *stored).then_some(state)
    }
}

/// The first block of a file.
#[must_use]
pub fn header(identity: Identity, state: MutableHeader) -> Vec<u8> {
    let mut block = vec![0; BLOCK as usize];
    (identity.file_header(FileKind::MemoryJournal)).encode_as(FORMAT, &mut block);
    block[MutableHeader::POSITION as usize..][..16].copy_from_slice(&state.encode());
    block
}

fn prefix(id: Uuid, number: u64, truncations: i64) -> [u8; PREFIX_LEN] {
    let mut out = [0; PREFIX_LEN];
    out[..16].copy_from_slice(id.as_bytes());
    out[16..24].copy_from_slice(&number.to_le_bytes());
    out[24..32].copy_from_slice(&truncations.to_le_bytes());
    let crc = crc32c::crc32c(&out[..32]);
    out[32..36].copy_from_slice(&crc.to_le_bytes());
    out
}

/// An entry without its payload.
#[must_use]
pub fn entry_front(id: Uuid, number: u64, truncations: i64, header: &BatchHeader) -> [u8; FRONT_LEN] {
    let mut out = [0; FRONT_LEN];
    out[..PREFIX_LEN].copy_from_slice(&prefix(id, number, truncations));
    header.encode(out.last_chunk_mut().expect("an entry's front ends with a header"));
    out
}

/// A batch in a memory journal.
#[derive(Clone, Debug)]
pub struct Staged {
    /// The batch, with its offsets and its segment position.
    pub batch: Batch,
    /// Truncations with this [number](crate::log::Truncation::number) or a higher one came later.
    pub truncations: i64,
}

impl Staged {
    /// Bytes of a batch's entry.
    #[must_use]
    pub(crate) fn len_of(header: &BatchHeader) -> u64 {
        PREFIX_LEN as u64 + header.stored_len()
    }
}

/// What a file holds.
#[derive(Debug, Default)]
pub struct Contents {
    /// The entries that are not released, in order, up to the first damaged one.
    pub staged: Vec<Staged>,
    /// Why acknowledged batches may be missing.
    pub loss: Option<String>,
}

/// Reads a file. Damage of the very last entry counts as a write that the kill interrupted, which
/// was never acknowledged.
#[must_use]
pub fn decode(file: &Bytes, identity: Identity, path: &Path) -> Contents {
    let lost = |reason: String| Contents {
        staged: Vec::new(),
        loss: Some(reason),
    };
    match FileHeader::decode(file, FileKind::MemoryJournal, path) {
        Ok(found) if found == identity.file_header(FileKind::MemoryJournal) => {}
        Ok(_) => return lost("it belongs to another data folder or start".into()),
        Err(error) => return lost(error.to_string()),
    }
    let Some(state) = MutableHeader::decode(file) else {
        return lost("its first block is damaged".into());
    };
    let places = (BLOCK as usize..file.len()).step_by(BATCH_ALIGN as usize);
    let mut entries: Vec<_> = places
        .filter_map(|at| read_prefix(file, at, identity.id))
        .filter(|(number, ..)| *number >= state.released)
        .collect();
    entries.sort_unstable();
    let mut out = Contents::default();
    for (index, &(number, truncations, at)) in entries.iter().enumerate() {
        let is_next = number - state.released == index as u64;
        match read_batch(file, at + PREFIX_LEN).filter(|_| is_next) {
            Some(batch) => out.staged.push(Staged { batch, truncations }),
            None if is_next && index + 1 == entries.len() => {}
            None => {
                out.loss = Some(format!("entries are damaged or missing at or before byte {at}"));
                break;
            }
        }
    }
    if state.has_journal_failed {
        out.loss = Some("the journal failed, and may have lost what it had written".into());
    }
    out
}

/// Number, truncations and position of the entry at `at`, if one begins there.
fn read_prefix(file: &[u8], at: usize, id: Uuid) -> Option<(u64, i64, usize)> {
    let stored: &[u8; PREFIX_LEN] = file.get(at..)?.first_chunk()?;
    let rest = stored.strip_prefix(id.as_bytes())?;
    let (number, rest) = rest.split_first_chunk()?;
    let (number, truncations) = (u64::from_le_bytes(*number), i64::from_le_bytes(*rest.first_chunk()?));
    (prefix(id, number, truncations) == *stored).then_some((number, truncations, at))
}

fn read_batch(file: &Bytes, at: usize) -> Option<Batch> {
    let header = BatchHeader::decode(file.get(at..)?.first_chunk()?).ok()?;
    let payload = file.get(at + batch::HEADER_LEN..)?.get(..header.payload_len as usize)?;
    let is_sound = header.kind == RecordKind::Batch && crc32c::crc32c(payload) == header.payload_crc;
    is_sound.then(|| Batch {
        header,
        payload: file.slice_ref(payload),
    })
}
