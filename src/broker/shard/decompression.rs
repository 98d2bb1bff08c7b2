//! The node's memory for decompression: a quarter of `memory`.
//!
//! A batch of a few kilobytes may need hundreds of MiB, far more than a shard's equal part. So unlike the other
//! [pools](super::pools), this one makes shards wait for each other. Work reserves the most that its batch can need,
//! once, and never waits for a second reservation while it holds one. A batch that really needs more than all fails.

use std::sync::Arc;

use millrace_engine::{BatchError, host::Host, kafka_batch::BatchInfo, record_walk::RecordWalk};
use millrace_net::kafka::compression::{self, CompressionError, SNAPPY, Unpacker, Unpacking};
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::context::Context;

/// Bytes decompressed before other tasks have their turn: about 0.1 ms.
pub(crate) const TURN: usize = 256 << 10;
/// The part of `memory` that the node decompresses in.
const MEMORY_DIVISOR: u64 = 4;
/// Bytes of a permit. A reservation has at most `u32::MAX` of them.
const UNIT: u64 = 64 << 10;

/// Why a batch was not decompressed.
#[derive(Debug, Error)]
pub(crate) enum DecompressionError {
    #[error(transparent)]
    Codec(#[from] CompressionError),
    #[error(
        "decompressing the batch takes more than the {} MiB that the broker's setting `memory` leaves for it: raise \
         that, or use smaller records and batches, or a lower compression level",
        bytes_max >> 20
    )]
    Memory { bytes_max: u64 },
}

impl From<DecompressionError> for BatchError {
    fn from(error: DecompressionError) -> Self {
        let reason = error.to_string();
        Self::Decompress { reason }
    }
}

/// The memory that all shards share. Clones are the same memory.
#[derive(Clone, Debug)]
pub(crate) struct DecompressionMemory {
    free: Arc<Semaphore>,
    bytes: u64,
}

/// A part of the [`DecompressionMemory`], given back on drop.
pub(crate) type Reservation = OwnedSemaphorePermit;

/// Gives back all of a reservation but `bytes`.
pub(crate) fn shrink(reservation: &mut Reservation, bytes: usize) {
    let unused = reservation.num_permits().saturating_sub(bytes.div_ceil(UNIT as usize));
    drop(reservation.split(unused));
}

impl DecompressionMemory {
    /// The part of a node with this value of `memory`.
    pub(crate) fn new(memory: u64) -> Self {
        let units = (memory / MEMORY_DIVISOR / UNIT).min(u32::MAX.into());
        Self {
            free: Arc::new(Semaphore::new(units as usize)),
            bytes: units * UNIT,
        }
    }

    /// Waits for its turn and until `bytes` are free. A request for more than all gets all.
    pub(crate) async fn reserve(&self, bytes: u64) -> Reservation {
        let units = bytes.min(self.bytes).div_ceil(UNIT) as u32;
        let reserved = Arc::clone(&self.free).acquire_many_owned(units).await;
        reserved.expect("the semaphore is never closed")
    }
}

/// What a reader keeps of a batch, beside the codec's window.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Holds {
    Nothing,
    /// One record at a time. It counts twice, because its buffer is copied as it grows.
    Record,
    All,
}

/// The limits of one batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchLimits {
    pub(crate) decompressed_bytes: usize,
    pub(crate) memory_bytes: u64,
}

impl BatchLimits {
    /// Those of stored batches. A topic's own limit is for producers, and may have been lowered since.
    pub(crate) fn of(context: &Context<impl Host>) -> Self {
        Self {
            decompressed_bytes: context.settings().decompress_max_bytes.as_usize(),
            memory_bytes: context.shared.pools.decompression.bytes,
        }
    }

    /// The most bytes that can come out of a batch.
    pub(crate) fn output(self, codec: i16, packed: &[u8]) -> u64 {
        compression::output_max(codec, packed).min(self.decompressed_bytes as u64)
    }

    /// The most memory that a batch can need.
    pub(crate) fn need(self, codec: i16, packed: &[u8], holds: Holds) -> u64 {
        let held = match holds {
            Holds::Nothing => 0,
            Holds::Record => self.output(codec, packed).saturating_mul(2),
            Holds::All => self.output(codec, packed),
        };
        compression::memory(codec, packed, self.decompressed_bytes).saturating_add(held)
    }

    /// Begins to decompress a batch for a reader that must fit into the memory.
    pub(crate) fn begin<'a>(
        self,
        unpacker: &'a mut Unpacker,
        codec: i16,
        packed: &'a [u8],
        holds: Holds,
    ) -> Result<Pieces<'a>, DecompressionError> {
        let mut meter = None;
        if self.need(codec, packed, holds) > self.memory_bytes {
            let window = compression::memory(codec, packed, self.decompressed_bytes);
            let bytes_max = self.memory_bytes;
            // A block of snappy comes out whole, before it could be measured.
            if codec == SNAPPY && window > bytes_max {
                return Err(DecompressionError::Memory { bytes_max });
            }
            meter = Some(Meter {
                holds,
                window,
                bytes_max,
                decompressed: 0,
                records: RecordLengths::default(),
            });
        }
        let unpacking = unpacker.begin(codec, packed, self.decompressed_bytes)?;
        Ok(Pieces { unpacking, meter })
    }

    /// All records of a compressed batch.
    pub(crate) fn decompress(self, codec: i16, packed: &[u8]) -> Result<Vec<u8>, DecompressionError> {
        let mut unpacker = Unpacker::default();
        let mut pieces = self.begin(&mut unpacker, codec, packed, Holds::All)?;
        // It never grows, which would copy it. Pages that are not written take no memory.
        let mut records = Vec::with_capacity(self.output(codec, packed).min(self.memory_bytes) as usize);
        while let Some(piece) = pieces.next_piece()? {
            records.extend_from_slice(piece);
        }
        Ok(records)
    }
}

/// A batch that is being decompressed within its [`BatchLimits`].
pub(crate) struct Pieces<'a> {
    unpacking: Unpacking<'a>,
    /// `None` if the batch cannot need too much.
    meter: Option<Meter>,
}

impl Pieces<'_> {
    /// The next bytes; `None` after the last.
    pub(crate) fn next_piece(&mut self) -> Result<Option<&[u8]>, DecompressionError> {
        let piece = self.unpacking.next_piece()?;
        if let (Some(meter), Some(piece)) = (&mut self.meter, piece) {
            meter.add(piece)?;
        }
        Ok(piece)
    }
}

/// Measures the memory that a batch really needs. A window takes only as much as has come out.
struct Meter {
    holds: Holds,
    window: u64,
    bytes_max: u64,
    decompressed: u64,
    records: RecordLengths,
}

impl Meter {
    fn add(&mut self, piece: &[u8]) -> Result<(), DecompressionError> {
        self.decompressed += piece.len() as u64;
        let held = match self.holds {
            Holds::Nothing => 0,
            Holds::Record => 2 * self.records.longest_after(piece),
            Holds::All => self.decompressed,
        };
        let bytes_max = self.bytes_max;
        if self.window.min(self.decompressed) + held > bytes_max {
            return Err(DecompressionError::Memory { bytes_max });
        }
        Ok(())
    }
}

/// Follows the lengths that records begin with. It validates nothing, and counts only bytes that it has seen.
#[derive(Default)]
struct RecordLengths {
    /// The bits of the next length so far, and their number.
    varint: u64,
    bits: u32,
    /// Bytes of the present record that have come, and that have not.
    seen: u64,
    left: u64,
    longest: u64,
}

impl RecordLengths {
    fn longest_after(&mut self, mut piece: &[u8]) -> u64 {
        while let Some((byte, rest)) = piece.split_first() {
            if self.left > 0 {
                let taken = self.left.min(piece.len() as u64);
                piece = &piece[taken as usize..];
                self.left -= taken;
                self.seen += taken;
                self.longest = self.longest.max(self.seen);
                continue;
            }
            piece = rest;
            self.varint |= u64::from(byte & 0x7f).checked_shl(self.bits).unwrap_or(0);
            self.bits = self.bits.saturating_add(7);
            if byte & 0x80 == 0 {
                // The lowest bit is the sign.
                *self = Self {
                    left: self.varint >> 1,
                    longest: self.longest,
                    ..Self::default()
                };
            }
        }
        self.longest
    }
}

/// Shows the offset delta and the timestamp of each record of a stored batch, until `visit` returns false. The caller
/// has reserved the memory of the codec's window.
pub(crate) async fn record_times(
    context: &Context<impl Host>,
    unpacker: &mut Unpacker,
    info: &BatchInfo,
    packed: &[u8],
    visit: &mut dyn FnMut(i32, i64) -> bool,
) -> Result<(), BatchError> {
    let mut pieces = BatchLimits::of(context).begin(unpacker, info.compression(), packed, Holds::Nothing)?;
    let mut walk = RecordWalk::stored(info);
    let mut goes_on = true;
    let mut turn = 0;
    while goes_on && let Some(piece) = pieces.next_piece()? {
        turn += piece.len();
        walk.push(
            piece,
            &mut |delta, timestamp, _| goes_on = goes_on && visit(delta, timestamp),
            &mut (),
        )?;
        if turn >= TURN {
            turn = 0;
            context.host.yield_now().await;
        }
    }
    Ok(())
}
