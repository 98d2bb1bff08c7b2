//! The format of a stored batch: a fixed-size header, then the payload as the client sent it.
//!
//! ```text
//! ┌────────────────────┬──────────────────────────────┬─────────────┐
//! │ BatchHeader, 128 B │ payload, `payload_len` bytes │ 0 to 7 zero │   8-byte aligned, in segments and journal
//! └────────────────────┴──────────────────────────────┴─────────────┘
//! ```
//! With the header the engine need not parse the payload. Journal and segment hold the same bytes:
//! the header states the batch's position in its segment, so that replay writes it there.
//!
//! Invariant: a payload's checksum is computed or checked once, when the batch arrives. The
//! checksums of later writes are derived from it, and debug builds verify them.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use bytes::Bytes;
use rkyv::{Archive, Deserialize, Serialize, rancor, ser::writer::Buffer};
use uuid::Uuid;

use crate::{
    kafka_batch::{self, BatchInfo, Marker, Outcome},
    stream,
    types::{LeaderEpoch, Offset, PartitionKey, ProducerEpoch, ProducerId, align_up},
};

/// Bytes of an encoded [`BatchHeader`].
pub const HEADER_LEN: usize = 128;
/// Alignment of a stored batch.
pub(crate) const BATCH_ALIGN: u64 = 8;
/// `"MRB1"`, little-endian.
const MAGIC: u32 = 0x3142_524d;
/// The bit for [`BatchHeader::is_acked_alone`], in the first byte of a Kafka batch's details. Builds that do not know
/// it ignore that byte, so it needs no feature.
const ACKED_ALONE: u8 = 1;

/// Kind of a journal record. Segments hold batches only.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum RecordKind {
    /// Header and payload.
    Batch = 1,
    /// The header of a batch that was written to its segment and flushed before this record.
    Extent = 2,
    /// The log starts at `base_offset` from here on.
    LogStart = 3,
    /// The log is truncated to `base_offset`; its last segment ends at `segment_position` then.
    Truncate = 4,
    /// The log is emptied and continues at `base_offset`.
    Restart = 5,
    /// The header of a batch that is written to its segment at the same time as this record. Replay
    /// looks whether it is there.
    PendingExtent = 6,
}

/// Format of a payload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum PayloadFormat {
    /// Kafka record batch, magic 2.
    KafkaV2 = 1,
    /// A record of the metadata log.
    Metadata = 2,
    /// Kafka control batch that ends a transaction. The header says all that the log needs to know of
    /// it, and has the coordinator's epoch in place of a sequence number.
    Marker {
        /// Commit or abort.
        outcome: Outcome,
        /// Offset of the transaction's first batch; the marker's own if there is none.
        first_offset: Offset,
    } = 3,
    /// No payload: compaction has removed the batches with these offsets, all of one leader epoch.
    Gap = 4,
}

impl PayloadFormat {
    /// The format's number, and the details that the header stores with it.
    fn encode(self, appended_ms: i64) -> (u8, [u8; 9]) {
        let mut details = [0; 9];
        match self {
            Self::KafkaV2 => {
                details[1..].copy_from_slice(&appended_ms.to_le_bytes());
                (1, details)
            }
            Self::Metadata => (2, details),
            Self::Gap => (4, details),
            Self::Marker { outcome, first_offset } => {
                details[0] = u8::from(outcome == Outcome::Commit);
                details[1..].copy_from_slice(&first_offset.0.to_le_bytes());
                (3, details)
            }
        }
    }

    fn decode(number: u8, details: [u8; 9]) -> Option<Self> {
        let [outcome, first_offset @ ..] = details;
        let first_offset = Offset(i64::from_le_bytes(first_offset));
        let marker = |outcome| (first_offset >= Offset(0)).then_some(Self::Marker { outcome, first_offset });
        match (number, outcome) {
            (1, _) => Some(Self::KafkaV2),
            (2, _) => Some(Self::Metadata),
            (3, 0) => marker(Outcome::Abort),
            (3, 1) => marker(Outcome::Commit),
            (4, _) => Some(Self::Gap),
            _ => None,
        }
    }
}

/// The header as it stands on disk and between nodes. Field order leaves no padding.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Raw {
    magic: u32,
    header_crc: u32,
    topic: [u8; 16],
    partition: u32,
    leader_epoch: i32,
    base_offset: i64,
    last_offset: i64,
    base_timestamp: i64,
    max_timestamp: i64,
    producer_id: i64,
    segment_base: i64,
    segment_position: u64,
    payload_len: u32,
    payload_crc: u32,
    base_sequence: i32,
    record_count: i32,
    producer_epoch: i16,
    attributes: i16,
    kind: u8,
    format: u8,
    version: u8,
    /// See [`PayloadFormat::encode`] and [`ACKED_ALONE`]; zero otherwise.
    format_details: [u8; 9],
    written_below: i64,
}

const _: () = assert!(size_of::<ArchivedRaw>() == HEADER_LEN);
const _: () = assert!(align_of::<ArchivedRaw>() as u64 == BATCH_ALIGN);

/// Header of a stored batch, or a marker of the journal.
///
/// Invariants: `last_offset - base_offset + 1 == record_count` for Kafka batches that are not
/// [thinned](Self::is_thinned); `segment_base ≤ base_offset`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchHeader {
    /// Kind of journal record.
    pub kind: RecordKind,
    /// Format of the payload.
    pub format: PayloadFormat,
    /// Partition.
    pub key: PartitionKey,
    /// First offset.
    pub base_offset: Offset,
    /// Last offset (the same as the first for a single record).
    pub last_offset: Offset,
    /// Leader epoch under which it was appended.
    pub leader_epoch: LeaderEpoch,
    /// Number of records.
    pub record_count: i32,
    /// Kafka's batch attributes: compression, timestamp type, transactional, control.
    pub attributes: i16,
    /// Timestamp of the first record, ms since 1970. A thinned batch or gap has
    /// [`replaced_below`](Self::replaced_below) here.
    pub base_timestamp: i64,
    /// Largest timestamp, ms since 1970.
    pub max_timestamp: i64,
    /// Idempotent producer or -1.
    pub producer_id: ProducerId,
    /// Its epoch or -1.
    pub producer_epoch: ProducerEpoch,
    /// First sequence number or -1.
    pub base_sequence: i32,
    /// Bytes of payload.
    pub payload_len: u32,
    /// CRC-32C of the whole payload.
    pub payload_crc: u32,
    /// Base offset of the segment it is stored in.
    pub segment_base: Offset,
    /// Byte position of its header in that segment.
    pub segment_position: u64,
    /// Large batches below this offset were in their segments when this one was appended. Replay need
    /// not look for them.
    pub written_below: Offset,
    /// When the leader appended it, ms since 1970; 0 if that is unknown. Only [`PayloadFormat::KafkaV2`] stores it. It
    /// travels with the batch, so records are equally old on all replicas, whenever those were copied.
    pub appended_ms: i64,
    /// Its leader acknowledges it without waiting for followers (`acks=1`). So it may have been acknowledged although it
    /// was never committed. Only batches of the format [`PayloadFormat::KafkaV2`] store this.
    pub is_acked_alone: bool,
}

/// Why bytes are not a batch header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HeaderError {
    /// Nothing was written there.
    Blank,
    /// Magic, checksum or a field is wrong.
    Damaged,
}

#[repr(C, align(8))]
struct Aligned([u8; HEADER_LEN]);

impl BatchHeader {
    /// The header of a Kafka batch that was checked; `info` is from [`kafka_batch::parse`]. Offsets
    /// and segment position follow with the append.
    ///
    /// # Panics
    /// If the payload was not checked: a bug of ours.
    #[must_use]
    pub fn for_kafka(key: PartitionKey, info: &BatchInfo, payload: &[u8]) -> Self {
        Self {
            kind: RecordKind::Batch,
            format: PayloadFormat::KafkaV2,
            key,
            base_offset: Offset(0),
            last_offset: Offset(i64::from(info.last_offset_delta)),
            leader_epoch: LeaderEpoch(0),
            record_count: info.record_count,
            attributes: info.attributes,
            base_timestamp: info.base_timestamp,
            max_timestamp: info.max_timestamp,
            producer_id: info.producer_id,
            producer_epoch: info.producer_epoch,
            base_sequence: info.base_sequence,
            payload_len: u32::try_from(payload.len()).expect("a request's frame is below 2 GiB"),
            payload_crc: kafka_batch::crc_of_checked(payload).expect("a batch that was checked has a header"),
            segment_base: Offset(0),
            segment_position: 0,
            written_below: Offset(0),
            appended_ms: 0,
            is_acked_alone: false,
        }
    }

    /// The header of a transaction's marker; `payload` is from [`Marker::to_batch`]. The append adds
    /// the transaction's first offset.
    ///
    /// # Panics
    /// If the payload is not a batch: a bug of ours.
    #[must_use]
    pub fn for_marker(key: PartitionKey, marker: &Marker, payload: &[u8]) -> Self {
        let info = kafka_batch::header(payload).expect("a marker's batch has a header");
        Self {
            format: PayloadFormat::Marker {
                outcome: marker.outcome,
                first_offset: Offset::MAX,
            },
            base_sequence: marker.coordinator_epoch,
            ..Self::for_kafka(key, &info, payload)
        }
    }

    /// Whether the payload is a Kafka batch: records or a transaction's marker.
    #[must_use]
    pub fn is_kafka(&self) -> bool {
        self.format == PayloadFormat::KafkaV2 || self.is_marker()
    }

    /// Whether it is the marker that ends a transaction.
    #[must_use]
    pub fn is_marker(&self) -> bool {
        matches!(self.format, PayloadFormat::Marker { .. })
    }

    /// Whether it belongs to a transaction, as a batch of records or as its marker.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.attributes & kafka_batch::ATTR_TRANSACTIONAL != 0 && self.producer_id >= 0
    }

    /// The epoch of the coordinator that wrote it, if it is a transaction's marker.
    #[must_use]
    pub fn coordinator_epoch(&self) -> Option<i32> {
        self.is_marker().then_some(self.base_sequence)
    }

    /// Whether it stands for batches that compaction has removed.
    #[must_use]
    pub fn is_gap(&self) -> bool {
        self.format == PayloadFormat::Gap
    }

    /// Whether compaction has removed some or all of its records.
    #[must_use]
    pub(crate) fn is_thinned(&self) -> bool {
        let has_holes = i64::from(self.record_count) <= self.last_offset.0.saturating_sub(self.base_offset.0);
        has_holes && matches!(self.format, PayloadFormat::KafkaV2 | PayloadFormat::Gap)
    }

    /// For a thinned batch or gap, the offset below which all records lie that replace its removed
    /// ones. A follower must not truncate its log below this offset.
    #[must_use]
    pub(crate) fn replaced_below(&self) -> Option<Offset> {
        self.is_thinned().then_some(Offset(self.base_timestamp))
    }

    /// For a thinned batch or gap.
    pub(crate) fn set_replaced_below(&mut self, offset: Offset) {
        self.base_timestamp = offset.0;
    }

    /// The gap that stands for this batch.
    pub(crate) fn gap(&self) -> Self {
        Self {
            format: PayloadFormat::Gap,
            last_offset: self.last_offset,
            leader_epoch: self.leader_epoch,
            max_timestamp: kafka_batch::NO_TIMESTAMP,
            ..Self::marker(RecordKind::Batch, self.key, self.base_offset)
        }
    }

    /// A journal record without a batch.
    #[must_use]
    pub fn marker(kind: RecordKind, key: PartitionKey, offset: Offset) -> Self {
        Self {
            kind,
            format: PayloadFormat::Metadata,
            key,
            base_offset: offset,
            last_offset: offset,
            leader_epoch: LeaderEpoch(0),
            record_count: 0,
            attributes: 0,
            base_timestamp: 0,
            max_timestamp: 0,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            payload_len: 0,
            payload_crc: 0,
            segment_base: Offset(0),
            segment_position: 0,
            written_below: Offset(0),
            appended_ms: 0,
            is_acked_alone: false,
        }
    }

    /// Bytes that header and payload take in a segment.
    #[must_use]
    pub fn stored_len(&self) -> u64 {
        align_up(HEADER_LEN as u64 + u64::from(self.payload_len), BATCH_ALIGN)
    }

    /// Bytes that the record takes in the journal.
    #[must_use]
    pub(crate) fn journal_len(&self) -> u64 {
        match self.kind {
            RecordKind::Batch => self.stored_len(),
            RecordKind::Extent
            | RecordKind::PendingExtent
            | RecordKind::LogStart
            | RecordKind::Truncate
            | RecordKind::Restart => HEADER_LEN as u64,
        }
    }

    /// Position after the batch in its segment.
    #[must_use]
    pub(crate) fn segment_end(&self) -> u64 {
        self.segment_position + self.stored_len()
    }

    /// Sets the base offset and the leader epoch in a copy of the payload's start.
    #[inline]
    pub(crate) fn stamp_served(&self, payload: &mut [u8]) {
        if self.is_kafka() {
            payload[..8].copy_from_slice(&self.base_offset.0.to_be_bytes());
            payload[12..16].copy_from_slice(&self.leader_epoch.0.to_be_bytes());
        }
    }

    /// Writes the 128 bytes, checksum included.
    pub fn encode(&self, out: &mut [u8; HEADER_LEN]) {
        let (format, mut format_details) = self.format.encode(self.appended_ms);
        if self.is_acked_alone && self.format == PayloadFormat::KafkaV2 {
            format_details[0] |= ACKED_ALONE;
        }
        let raw = Raw {
            magic: MAGIC,
            header_crc: 0,
            topic: *self.key.topic.as_bytes(),
            partition: self.key.partition,
            leader_epoch: self.leader_epoch.0,
            base_offset: self.base_offset.0,
            last_offset: self.last_offset.0,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: self.producer_id,
            segment_base: self.segment_base.0,
            segment_position: self.segment_position,
            payload_len: self.payload_len,
            payload_crc: self.payload_crc,
            base_sequence: self.base_sequence,
            record_count: self.record_count,
            producer_epoch: self.producer_epoch,
            attributes: self.attributes,
            kind: self.kind as u8,
            format,
            version: 1,
            format_details,
            written_below: self.written_below.0,
        };
        let mut aligned = Aligned([0; HEADER_LEN]);
        rkyv::api::high::to_bytes_in::<_, rancor::Panic>(&raw, Buffer::from(&mut aligned.0[..]))
            .expect("a fixed-size archive fits its const-asserted length");
        let crc = crc32c::crc32c(&aligned.0);
        aligned.0[4..8].copy_from_slice(&crc.to_le_bytes());
        *out = aligned.0;
    }

    /// Whether bytes begin as a header does: a quick test before [`decode`](Self::decode).
    pub(crate) fn has_magic(bytes: &[u8; HEADER_LEN]) -> bool {
        bytes.starts_with(&MAGIC.to_le_bytes())
    }

    /// Decodes and checks 128 bytes from a disk or a peer.
    ///
    /// # Errors
    /// [`HeaderError::Blank`] where the magic is zero, [`HeaderError::Damaged`] for anything else
    /// that fails.
    pub fn decode(bytes: &[u8; HEADER_LEN]) -> Result<Self, HeaderError> {
        let mut aligned = Aligned(*bytes);
        if aligned.0[0..4] == [0; 4] {
            return Err(HeaderError::Blank);
        }
        aligned.0[4..8].fill(0);
        let crc = crc32c::crc32c(&aligned.0);
        if bytes[4..8] != crc.to_le_bytes() {
            return Err(HeaderError::Damaged);
        }
        let raw =
            rkyv::api::low::access::<ArchivedRaw, rancor::Failure>(&aligned.0).map_err(|_| HeaderError::Damaged)?;
        if raw.magic != MAGIC || raw.version != 1 {
            return Err(HeaderError::Damaged);
        }
        let format = PayloadFormat::decode(raw.format, raw.format_details).ok_or(HeaderError::Damaged)?;
        let [_, time @ ..] = raw.format_details;
        Ok(Self {
            kind: match raw.kind {
                1 => RecordKind::Batch,
                2 => RecordKind::Extent,
                3 => RecordKind::LogStart,
                4 => RecordKind::Truncate,
                5 => RecordKind::Restart,
                6 => RecordKind::PendingExtent,
                _ => return Err(HeaderError::Damaged),
            },
            format,
            key: PartitionKey {
                topic: Uuid::from_bytes(raw.topic),
                partition: raw.partition.to_native(),
            },
            base_offset: Offset(raw.base_offset.to_native()),
            last_offset: Offset(raw.last_offset.to_native()),
            leader_epoch: LeaderEpoch(raw.leader_epoch.to_native()),
            record_count: raw.record_count.to_native(),
            attributes: raw.attributes.to_native(),
            base_timestamp: raw.base_timestamp.to_native(),
            max_timestamp: raw.max_timestamp.to_native(),
            producer_id: raw.producer_id.to_native(),
            producer_epoch: raw.producer_epoch.to_native(),
            base_sequence: raw.base_sequence.to_native(),
            payload_len: raw.payload_len.to_native(),
            payload_crc: raw.payload_crc.to_native(),
            segment_base: Offset(raw.segment_base.to_native()),
            segment_position: raw.segment_position.to_native(),
            written_below: Offset(raw.written_below.to_native()),
            appended_ms: match format {
                PayloadFormat::KafkaV2 => i64::from_le_bytes(time),
                _ => 0,
            },
            is_acked_alone: format == PayloadFormat::KafkaV2 && raw.format_details[0] & ACKED_ALONE != 0,
        })
    }
}

/// A batch in memory.
#[derive(Clone, Debug)]
pub struct Batch {
    /// Offsets, position, and what the payload is.
    pub header: BatchHeader,
    /// Bytes as the client sent them.
    pub payload: Bytes,
}

impl Batch {
    /// Writes a part of the stored batch (header, payload and padding), from byte `from` on, to all
    /// of `out`.
    pub fn encode_part(&self, from: usize, mut out: &mut [u8]) {
        let mut head = [0; HEADER_LEN];
        if from < HEADER_LEN {
            BatchHeader {
                kind: RecordKind::Batch,
                ..self.header
            }
            .encode(&mut head);
        }
        let mut at = from;
        for (start, bytes) in [(0, &head[..]), (HEADER_LEN, &self.payload[..])] {
            let part = bytes.get(at.saturating_sub(start)..).unwrap_or_default();
            let (now, later) = out.split_at_mut(part.len().min(out.len()));
            stream::copy(now, &part[..now.len()]);
            at += now.len();
            out = later;
        }
        out.fill(0);
    }

    /// Appends the payload to a Fetch response. Base offset and leader epoch of a Kafka batch are
    /// outside its CRC, and are set here.
    pub fn write_served(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&self.payload);
        self.header.stamp_served(&mut out[start..]);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn parts_make_up_the_whole(len in 0_usize..600, cuts in prop::collection::vec(0_usize..800, 0..6)) {
            let payload: Bytes = (0..len).map(|i| i as u8 | 1).collect();
            let key = PartitionKey { topic: uuid::Uuid::from_u128(3), partition: 9 };
            let mut header = BatchHeader::marker(RecordKind::Batch, key, Offset(5));
            header.payload_len = len as u32;
            let batch = Batch { header, payload };
            // Old bytes of the buffer are all overwritten.
            let mut whole = vec![0xee; header.stored_len() as usize];
            batch.encode_part(0, &mut whole);
            prop_assert_eq!(&whole[HEADER_LEN..HEADER_LEN + len], &batch.payload[..]);
            prop_assert!(whole[HEADER_LEN + len..].iter().all(|b| *b == 0));
            let mut cuts: Vec<usize> = cuts.into_iter().map(|c| c.min(whole.len())).chain([0, whole.len()]).collect();
            cuts.sort_unstable();
            let mut parts = vec![0xee; whole.len()];
            for cut in cuts.windows(2) {
                batch.encode_part(cut[0], &mut parts[cut[0]..cut[1]]);
            }
            prop_assert_eq!(parts, whole);
        }
    }
}
