//! The formats of objects.
//!
//! ```text
//! object with batches:  ┌─────────┬───┬─────────┬──────────────┐    A chunk is Kafka batches, as a Fetch
//!                       │ chunk 0 │ … │ chunk n │ sealed Index │    response has them.
//!                       └─────────┴───┴─────────┴──────────────┘
//! sealed value:         ┌────────────┬──────────────┬─────────┬─────────────────────────┐
//!                       │ magic, 4 B │ version, 4 B │ payload │ CRC-32C of all of that  │
//!                       └────────────┴──────────────┴─────────┴─────────────────────────┘
//! ```
//! A page is one sealed value. Indexes and pages are rkyv archives. They name their own object, so an
//! object under another one's name counts as damaged.

use std::ops::Range;

use bytes::Bytes;
use millrace_cluster::{
    metadata::{
        record,
        tier::{ObjectId, TierPart},
    },
    replica::message::Key,
};
use millrace_engine::{
    BatchError, LeaderEpoch, Offset, PartitionKey,
    kafka_batch::{self, BatchInfo},
    log::Aborted,
};
use rkyv::{Archive, Deserialize, Serialize};

use super::RemoteError;

/// Bytes of a chunk, unless one batch is larger. A Fetch asks for as much of a partition by default.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;
const VERSION: u32 = 1;
const INDEX: [u8; 4] = *b"MRTI";
const PAGE: [u8; 4] = *b"MRTP";
/// Places that are tried as the beginning of an index, from the end of an object. Records may hold its magic, too.
const HEADS_MAX: usize = 4;
/// Bytes of a batch's base offset and length, which its leader epoch follows.
const BATCH_PREFIX: usize = 12;

/// A payload with its kind, version and checksum.
pub(crate) fn seal(magic: [u8; 4], payload: &[u8]) -> Bytes {
    let mut sealed = Vec::with_capacity(payload.len() + 12);
    for piece in [&magic, &VERSION.to_le_bytes(), payload] {
        sealed.extend_from_slice(piece);
    }
    sealed.extend_from_slice(&crc32c::crc32c(&sealed).to_le_bytes());
    sealed.into()
}

/// The payload of a sealed value from the object `name`.
pub(crate) fn unseal(magic: [u8; 4], name: &str, sealed: &Bytes) -> Result<Bytes, RemoteError> {
    let parts = sealed.split_last_chunk::<4>().filter(|(rest, _)| rest.len() >= 8);
    let (rest, crc) = parts.ok_or_else(|| RemoteError::damaged(name, "it is too short"))?;
    if crc32c::crc32c(rest) != u32::from_le_bytes(*crc) || rest[..4] != magic {
        return Err(RemoteError::damaged(name, "its checksum is wrong"));
    }
    if rest[4..8] != VERSION.to_le_bytes() {
        return Err(RemoteError::Newer { name: name.into() });
    }
    Ok(sealed.slice(8..rest.len()))
}

/// The part of an object that is downloaded and checked at once.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Chunk {
    /// First offset. The first batch may begin earlier or later.
    pub(crate) base: Offset,
    /// The offset after the last batch.
    pub(crate) end: Offset,
    /// Its first byte in the object.
    pub(crate) position: u64,
    pub(crate) bytes: u64,
    /// Kafka's own checksums leave out offsets and leader epochs.
    pub(crate) crc: u32,
    /// Largest timestamp, ms; negative if no record has one.
    pub(crate) max_timestamp: i64,
    /// Every aborted transaction that overlaps the chunk, wherever its marker is.
    pub(crate) aborted: Vec<Aborted>,
}

impl Chunk {
    /// Fails unless these are the chunk's bytes.
    pub(crate) fn check(&self, name: &str, bytes: &[u8]) -> Result<(), RemoteError> {
        let is_sound = bytes.len() as u64 == self.bytes && crc32c::crc32c(bytes) == self.crc;
        let reason = || format!("the checksum of offsets {} to {} is wrong", self.base, self.end - 1);
        is_sound
            .then_some(())
            .ok_or_else(|| RemoteError::damaged(name, reason()))
    }
}

/// The end of an object with batches.
#[derive(Archive, Serialize, Deserialize, Debug)]
struct Index {
    key: Key,
    id: ObjectId,
    chunks: Vec<Chunk>,
}

#[derive(Archive, Serialize, Deserialize, Debug)]
struct Page {
    key: Key,
    id: ObjectId,
    objects: Vec<TierPart>,
}

pub(crate) fn encode_index(key: PartitionKey, id: ObjectId, chunks: Vec<Chunk>) -> Bytes {
    let key = key.into();
    seal(INDEX, &record::encode(&Index { key, id, chunks }))
}

/// The chunks of `object`, which cover its offsets and its bytes.
pub(crate) fn decode_index(
    key: PartitionKey,
    object: &TierPart,
    name: &str,
    sealed: &Bytes,
) -> Result<Vec<Chunk>, RemoteError> {
    let index: Index = record::decode(&unseal(INDEX, name, sealed)?).map_err(|e| RemoteError::damaged(name, e))?;
    let ends = (index.chunks.iter()).try_fold((object.base, 0), |next, chunk| {
        let follows = (chunk.base, chunk.position) == next && chunk.end > chunk.base;
        follows.then_some((chunk.end, chunk.position.checked_add(chunk.bytes)?))
    });
    let is_its = (index.key, index.id, ends) == (key.into(), object.id, Some((object.end, object.bytes)));
    (is_its.then_some(index.chunks)).ok_or_else(|| RemoteError::damaged(name, "it holds another object"))
}

/// The object `id` and its chunks, from its last bytes, which begin at `position`. `None` unless they hold a sound
/// index. The object's position and its time of upload are not in the index.
pub(crate) fn find_index(
    key: PartitionKey,
    id: ObjectId,
    position: u64,
    tail: &Bytes,
) -> Option<(TierPart, Vec<Chunk>)> {
    let head = [INDEX, VERSION.to_le_bytes()].concat();
    let starts = (0..tail.len()).rev().filter(|at| tail[*at..].starts_with(&head));
    starts.take(HEADS_MAX).find_map(|at| {
        let sealed = tail.slice(at..);
        let chunks = record::decode::<Index>(&unseal(INDEX, "", &sealed).ok()?).ok()?.chunks;
        let mut object = TierPart::default();
        (object.id, object.base, object.end) = (id, chunks.first()?.base, chunks.last()?.end);
        (object.bytes, object.index_bytes) = (position + at as u64, sealed.len().try_into().ok()?);
        object.max_timestamp = chunks.iter().map(|chunk| chunk.max_timestamp).fold(-1, i64::max);
        Some((object, decode_index(key, &object, "", &sealed).ok()?))
    })
}

pub(crate) fn encode_page(key: PartitionKey, id: ObjectId, objects: Vec<TierPart>) -> Bytes {
    let key = key.into();
    seal(PAGE, &record::encode(&Page { key, id, objects }))
}

/// All objects that `page` lists, also those that the catalog has dropped since.
pub(crate) fn decode_page(
    key: PartitionKey,
    page: &TierPart,
    name: &str,
    sealed: &Bytes,
) -> Result<Vec<TierPart>, RemoteError> {
    let found: Page = record::decode(&unseal(PAGE, name, sealed)?).map_err(|e| RemoteError::damaged(name, e))?;
    let end = found.objects.last().map(|last| last.end);
    let is_its = (found.key, found.id, end) == (key.into(), page.id, Some(page.end));
    (is_its.then_some(found.objects)).ok_or_else(|| RemoteError::damaged(name, "it holds another page"))
}

/// A batch of a chunk.
pub(crate) struct Served {
    pub(crate) base: Offset,
    /// The offset after its last one.
    pub(crate) end: Offset,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) info: BatchInfo,
    /// Where it is in the chunk.
    pub(crate) bytes: Range<usize>,
}

/// The batches of a chunk. Nothing follows an error.
pub(crate) fn batches(chunk: &[u8]) -> impl Iterator<Item = Result<Served, BatchError>> {
    walk(chunk.len(), move |at| batch_at(&chunk[at..], at..chunk.len()))
}

/// As [`batches`], of a chunk in pieces.
pub(crate) fn batches_in(mut pieces: &[Bytes]) -> impl Iterator<Item = Result<Served, BatchError>> {
    let chunk_len = pieces.iter().map(Bytes::len).sum();
    // Bytes of the chunk before `pieces`.
    let mut passed = 0;
    walk(chunk_len, move |at| {
        while passed + pieces[0].len() <= at {
            passed += pieces[0].len();
            pieces = &pieces[1..];
        }
        let mut head = &pieces[0][at - passed..];
        let joined: Vec<u8>;
        if head.len() < kafka_batch::BATCH_HEADER_LEN {
            let bytes = head.iter().chain(pieces[1..].iter().flatten());
            joined = bytes.take(kafka_batch::BATCH_HEADER_LEN).copied().collect();
            head = &joined;
        }
        batch_at(head, at..chunk_len)
    })
}

fn walk(
    chunk_len: usize,
    mut read: impl FnMut(usize) -> Result<Served, BatchError>,
) -> impl Iterator<Item = Result<Served, BatchError>> {
    let mut next = 0;
    std::iter::from_fn(move || {
        let batch = (next < chunk_len).then(|| read(next))?;
        next = batch.as_ref().map_or(chunk_len, |batch| batch.bytes.end);
        Some(batch)
    })
}

/// The batch that begins with `head`, and has to lie in the `rest` of its chunk.
fn batch_at(head: &[u8], rest: Range<usize>) -> Result<Served, BatchError> {
    let (info, base) = (kafka_batch::header(head)?, kafka_batch::base_offset(head)?);
    let number = |at: usize| i32::from_be_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
    let len = BATCH_PREFIX + number(BATCH_PREFIX - 4).cast_unsigned() as usize;
    if !(kafka_batch::BATCH_HEADER_LEN..=rest.len()).contains(&len) {
        let reason = "a batch's length does not fit its chunk";
        return Err(BatchError::Invalid { reason });
    }
    Ok(Served {
        base,
        end: base + i64::from(info.last_offset_delta) + 1,
        epoch: LeaderEpoch(number(BATCH_PREFIX)),
        info,
        bytes: rest.start..rest.start + len,
    })
}

#[cfg(test)]
mod tests {
    use millrace_records::writer::{BatchWriter, NO_PRODUCER};
    use uuid::Uuid;

    use super::*;

    const KEY: PartitionKey = PartitionKey {
        topic: Uuid::from_u128(9),
        partition: 1,
    };

    #[test]
    fn a_chunk_in_pieces_has_the_batches_of_the_whole() {
        let batch = |value_len: usize| {
            let mut batch = BatchWriter::new(7, 0);
            batch.push(7, None, Some([&vec![1; value_len][..]]), &[]);
            batch.finish(NO_PRODUCER)
        };
        let mut chunk = [batch(0), batch(300), batch(20)].concat();
        chunk.pop();
        let found = |batch: Result<Served, BatchError>| batch.map(|batch| (batch.bytes, batch.end)).ok();
        let expected = Vec::from_iter(batches(&chunk).map(found));
        assert_eq!(
            Vec::from_iter(expected.iter().map(Option::is_some)),
            [true, true, false]
        );
        for piece_len in 1..=chunk.len() {
            let pieces = Vec::from_iter(chunk.chunks(piece_len).map(Bytes::copy_from_slice));
            assert_eq!(Vec::from_iter(batches_in(&pieces).map(found)), expected, "{piece_len}");
        }
    }

    fn sample() -> (TierPart, Vec<Chunk>) {
        let chunk = |base, position| Chunk {
            base: Offset(base),
            end: Offset(base + 5),
            position,
            bytes: 70,
            crc: 0,
            max_timestamp: -1,
            aborted: Vec::new(),
        };
        let mut object = TierPart::default();
        (object.base, object.end, object.bytes) = (Offset(10), Offset(20), 140);
        (object, vec![chunk(10, 0), chunk(15, 70)])
    }

    #[test]
    fn any_change_of_an_index_is_damage() {
        let (object, chunks) = sample();
        let sealed = encode_index(KEY, object.id, chunks.clone());
        assert_eq!(decode_index(KEY, &object, "o", &sealed), Ok(chunks));
        for at in 0..sealed.len() {
            let mut flipped = sealed.to_vec();
            flipped[at] ^= 1;
            for changed in [flipped.into(), sealed.slice(..at)] {
                assert!(decode_index(KEY, &object, "o", &changed).is_err_and(|error| error.is_damage()));
            }
        }
    }

    #[test]
    fn an_index_is_found_at_the_end_of_its_object() {
        let (mut object, chunks) = sample();
        let sealed = encode_index(KEY, object.id, chunks.clone());
        (object.index_bytes, object.max_timestamp) = (sealed.len() as u32, -1);
        let whole = Bytes::from([&sealed[..8], &[0; 132], &sealed[..]].concat());
        let find = |id, from: usize| find_index(KEY, id, from as u64, &whole.slice(from..));
        for from in [0, 3, 140] {
            assert_eq!(find(object.id, from), Some((object, chunks.clone())));
        }
        assert_eq!((find(object.id, 141), find(ObjectId::new(0, 0, 1), 0)), (None, None));
    }

    #[test]
    fn a_sound_index_or_page_of_another_object_is_damage() {
        let (object, chunks) = sample();
        let (other_key, other_id) = (PartitionKey { partition: 2, ..KEY }, ObjectId::new(0, 0, 1));
        for (key, id, count) in [(other_key, object.id, 2), (KEY, other_id, 2), (KEY, object.id, 1)] {
            let index = encode_index(key, id, chunks[..count].to_vec());
            assert!(decode_index(KEY, &object, "o", &index).is_err_and(|error| error.is_damage()));
            let page = encode_page(key, id, vec![object; count - 1]);
            assert!(decode_page(KEY, &object, "p", &page).is_err_and(|error| error.is_damage()));
        }
    }
}
