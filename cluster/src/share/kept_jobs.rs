//! Jobs whose dead letters cannot have a copy, because the group's topic gets none or the job is too large.
//!
//! Before such a letter is written, its job is *kept* in the source's own dead-letter topic, from feature level 25 on.
//! The job is encoded as in its batch, and cut into pieces. Each piece is the value of a record with one header.
//! Pieces of different jobs may alternate, and a piece may be repeated.

use bytes::Bytes;
use millrace_engine::kafka_batch::BatchWriter;

/// Name of the header that says which [`Piece`] a record is.
pub const PIECE_HEADER: &str = "__dlq.kept";
/// Bytes of each piece but the last. A batch is sent once it has that many, so it stays below 1 MiB.
const PIECE_BYTES: usize = 256 << 10;

/// A part of a kept job.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Piece {
    /// The job's partition.
    pub partition: u32,
    /// The job's offset.
    pub offset: i64,
    /// Its place among the job's pieces, from 0.
    pub index: usize,
    /// Number of the job's pieces.
    pub count: usize,
}

impl Piece {
    /// The pieces of an encoded record.
    pub fn all_of(partition: u32, offset: i64, record: &[u8]) -> impl Iterator<Item = (Self, &[u8])> {
        let count = record.len().div_ceil(PIECE_BYTES);
        let piece = move |index| Self {
            partition,
            offset,
            index,
            count,
        };
        (0..).map(piece).zip(record.chunks(PIECE_BYTES))
    }

    /// Reads the value of [`PIECE_HEADER`].
    #[must_use]
    pub fn from_header(value: &[u8]) -> Option<Self> {
        let mut numbers = str::from_utf8(value).ok()?.split(' ');
        Some(Self {
            partition: numbers.next()?.parse().ok()?,
            offset: numbers.next()?.parse().ok()?,
            index: numbers.next()?.parse().ok()?,
            count: numbers.next()?.parse().ok()?,
        })
    }

    fn to_header(self) -> Bytes {
        format!("{} {} {} {}", self.partition, self.offset, self.index, self.count).into()
    }
}

/// A batch of pieces.
pub struct Pieces {
    batch: BatchWriter,
    now_ms: i64,
}

impl Pieces {
    /// Begins a batch whose records have the timestamp `now_ms`.
    #[must_use]
    pub fn new(now_ms: i64) -> Self {
        let batch = BatchWriter::new(now_ms, 0);
        Self { batch, now_ms }
    }

    /// Adds a piece.
    ///
    /// # Panics
    /// The batch is full.
    pub fn push(&mut self, piece: Piece, bytes: &[u8]) {
        assert!(!self.is_full(), "a full batch is taken before {piece:?}");
        let headers = [(PIECE_HEADER.into(), Some(piece.to_header()))];
        self.batch.push(self.now_ms, None, Some([bytes]), &headers);
    }

    /// Whether the batch must be taken before the next piece.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.batch.records().len() >= PIECE_BYTES
    }

    /// The batch as a producer would send it, unless it is empty. A new one begins.
    pub fn take(&mut self) -> Option<Bytes> {
        let Self { batch, .. } = std::mem::replace(self, Self::new(self.now_ms));
        (!batch.records().is_empty()).then(|| batch.finish((-1, -1, -1)))
    }
}
