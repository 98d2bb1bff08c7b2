//! The format of a group on disk.
//!
//! ```text
//! ┌──────────────────────┬──────────┬──────────┬───┬───────────────────────┐
//! │ GroupHeader, 128 B   │ record 0 │ record 1 │ … │ zeros to the next     │
//! │                      │ (8-byte aligned)        │ block of 4,096 bytes  │
//! └──────────────────────┴──────────┴──────────┴───┴───────────────────────┘
//! ```
//! A record is a [`BatchHeader`](crate::format::batch::BatchHeader), followed by its payload if its kind is
//! `Batch`. The header names incarnation, shard and position, so that groups of an earlier use of
//! the file are not read again, and the random id of the file, so that nobody can send records in
//! which replay finds a group. It also states up to where the journal was flushed when the group
//! was written: damage before that is corruption of acknowledged records, damage after it an
//! unfinished write.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use rkyv::{Archive, Deserialize, Serialize, rancor, ser::writer::Buffer};
use uuid::Uuid;

use crate::{
    format::layout::BLOCK,
    journal::Position,
    types::{ShardId, align_up},
};

/// Bytes of an encoded [`GroupHeader`].
pub const HEADER_LEN: usize = 128;
/// `"MRJ1"`, little-endian.
const MAGIC: u32 = 0x314a_524d;

#[derive(Archive, Serialize, Deserialize)]
struct Raw {
    magic: u32,
    header_crc: u32,
    incarnation: u64,
    seq: u64,
    offset: u64,
    flushed_seq: u64,
    flushed_offset: u64,
    body_len: u32,
    body_crc: u32,
    record_count: u32,
    shard: u32,
    version: u8,
    file: [u8; 16],
    reserved: [u8; 47],
}

const _: () = assert!(size_of::<ArchivedRaw>() == HEADER_LEN);

/// Header of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupHeader {
    /// Id of the file ([`FileHeader::id`](crate::format::layout::FileHeader::id)).
    pub file: Uuid,
    /// Number of the broker's start.
    pub incarnation: u64,
    /// Number of the shard.
    pub shard: ShardId,
    /// Position of the group.
    pub position: Position,
    /// Everything before it was flushed when this group was written.
    pub flushed: Position,
    /// Bytes of records.
    pub body_len: u32,
    /// Number of records.
    pub record_count: u32,
    /// CRC-32C of the records.
    pub body_crc: u32,
}

#[repr(C, align(8))]
struct Aligned([u8; HEADER_LEN]);

impl GroupHeader {
    /// Bytes of a group with `body` bytes of records: whole blocks.
    #[must_use]
    pub(crate) fn group_len(body: u64) -> u64 {
        align_up(HEADER_LEN as u64 + body, BLOCK)
    }

    /// Writes the header at the start of `out`.
    pub fn encode(&self, out: &mut [u8]) {
        let raw = Raw {
            magic: MAGIC,
            header_crc: 0,
            incarnation: self.incarnation,
            seq: self.position.seq,
            offset: self.position.offset,
            flushed_seq: self.flushed.seq,
            flushed_offset: self.flushed.offset,
            body_len: self.body_len,
            body_crc: self.body_crc,
            record_count: self.record_count,
            shard: self.shard.0,
            version: 1,
            file: self.file.into_bytes(),
            reserved: [0; 47],
        };
        let mut aligned = Aligned([0; HEADER_LEN]);
        rkyv::api::high::to_bytes_in::<_, rancor::Panic>(&raw, Buffer::from(&mut aligned.0[..]))
            .expect("a fixed-size archive fits its const-asserted length");
        let crc = crc32c::crc32c(&aligned.0);
        aligned.0[4..8].copy_from_slice(&crc.to_le_bytes());
        out[..HEADER_LEN].copy_from_slice(&aligned.0);
    }

    /// Whether bytes that do not decode were the header of the group at `position` of this file. Of
    /// two separate sets of fields, one is enough, because the damage may be in the other.
    pub(super) fn is_damaged(bytes: &[u8], file: Option<Uuid>, incarnation: u64, position: Position) -> bool {
        let Some(aligned) = bytes.first_chunk().copied().map(Aligned) else {
            return false;
        };
        let Ok(raw) = rkyv::access::<ArchivedRaw, rancor::Error>(&aligned.0) else {
            return false;
        };
        let is_here = raw.incarnation == incarnation && raw.seq == position.seq && raw.offset == position.offset;
        Self::decode(bytes).is_none() && (is_here || Some(Uuid::from_bytes(raw.file)) == file)
    }

    /// Decodes and checks a header; `None` if the bytes are not a sound one.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut aligned = Aligned(*bytes.first_chunk()?);
        if aligned.0[0..4] != MAGIC.to_le_bytes() {
            return None;
        }
        aligned.0[4..8].fill(0);
        if bytes[4..8] != crc32c::crc32c(&aligned.0).to_le_bytes() {
            return None;
        }
        let raw = rkyv::access::<ArchivedRaw, rancor::Error>(&aligned.0).ok()?;
        (raw.version == 1).then(|| Self {
            file: Uuid::from_bytes(raw.file),
            incarnation: raw.incarnation.to_native(),
            shard: ShardId(raw.shard.to_native()),
            position: Position {
                seq: raw.seq.to_native(),
                offset: raw.offset.to_native(),
            },
            flushed: Position {
                seq: raw.flushed_seq.to_native(),
                offset: raw.flushed_offset.to_native(),
            },
            body_len: raw.body_len.to_native(),
            record_count: raw.record_count.to_native(),
            body_crc: raw.body_crc.to_native(),
        })
    }
}
