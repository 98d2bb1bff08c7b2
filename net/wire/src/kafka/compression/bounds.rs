//! Bounds the memory and the output of packed records by their headers, before they are unpacked.

use super::{LZ4, PIECE, ZSTD_KEPT};
#[cfg(feature = "snappy")]
use super::{SNAPPY, SNAPPY_JAVA, next_of_snappy};

/// Most [memory] that batches of usual clients take.
pub const USUAL_MEMORY: u64 = ZSTD_KEPT + 4 * PIECE as u64;

/// The window of the first zstd frame, which a decoder keeps of what it has unpacked (RFC 8878,
/// 3.1.1.1).
pub(super) fn zstd_window(packed: &[u8]) -> Option<u64> {
    let rest = packed.strip_prefix(&0xFD2F_B528_u32.to_le_bytes())?;
    let (descriptor, rest) = rest.split_first()?;
    let is_single_segment = descriptor & 1 << 5 != 0;
    if !is_single_segment {
        let (exponent, mantissa) = (rest.first()? >> 3, u64::from(rest.first()? & 7));
        let base = 1_u64 << (10 + exponent);
        return Some(base + base / 8 * mantissa);
    }
    let of_dictionary = [0, 1, 2, 4][usize::from(descriptor & 3)];
    let len = [1, 2, 4, 8][usize::from(descriptor >> 6)];
    let size = rest.get(of_dictionary..of_dictionary + len)?;
    let size = size.iter().rev().fold(0, |size, byte| size << 8 | u64::from(*byte));
    Some(if len == 2 { size + 256 } else { size })
}

/// Most bytes that come out of a block of zstd.
pub(super) const ZSTD_BLOCK_MAX: u64 = 128 << 10;
/// Most bytes that come out of one byte of deflate, and of LZ4.
const GZIP_RATIO_MAX: u64 = 1_032;
const LZ4_RATIO_MAX: u64 = 255;

/// Upper bounds for a batch, from its headers.
#[derive(Clone, Copy, Default)]
struct BatchBounds {
    /// Bytes that the decoder writes to.
    window: u64,
    /// Bytes that come out.
    output: u64,
}

impl BatchBounds {
    fn of(codec: i16, packed: &[u8]) -> Self {
        let len = packed.len() as u64;
        let mut bounds = Self::default();
        match codec {
            1 => bounds.output = len * GZIP_RATIO_MAX,
            #[cfg(feature = "snappy")]
            SNAPPY => {
                let framed = packed.strip_prefix(SNAPPY_JAVA).and_then(|rest| rest.get(8..));
                let mut rest = framed.unwrap_or(packed);
                while !rest.is_empty()
                    && let Some(piece) = next_of_snappy(&mut rest, framed.is_some())
                {
                    let stated = snap::raw::decompress_len(piece).unwrap_or(0) as u64;
                    bounds.add(stated, stated);
                }
            }
            LZ4 => {
                // Blocks of 64 KiB to 4 MiB, and the one before (LZ4 frame format, "BD").
                let blocks: u64 = packed
                    .get(5)
                    .map_or(0, |descriptor| 2 << (8 + 2 * u32::from(descriptor >> 4 & 7)));
                bounds.add(blocks.min(len * (LZ4_RATIO_MAX + 1)), len * LZ4_RATIO_MAX);
            }
            4 => {
                let mut rest = packed;
                while !rest.is_empty() {
                    let Some(frame) = next_of_zstd(&mut rest) else {
                        bounds.add(u64::MAX, u64::MAX);
                        break;
                    };
                    bounds.add(frame.window, frame.output);
                }
            }
            _ => {}
        }
        bounds
    }

    fn add(&mut self, window: u64, output: u64) {
        self.window = self.window.max(window);
        self.output = self.output.saturating_add(output);
    }
}

/// Takes a little-endian number of `len` bytes.
fn take_number(packed: &mut &[u8], len: usize) -> Option<u64> {
    let bytes = packed.split_off(..len)?;
    Some(
        bytes
            .iter()
            .rev()
            .fold(0, |number, byte| number << 8 | u64::from(*byte)),
    )
}

/// Skips a frame of zstd (RFC 8878, 3.1). `None` if it is cut short, or of an unknown kind.
fn next_of_zstd(packed: &mut &[u8]) -> Option<BatchBounds> {
    let stated_window = zstd_window(packed);
    let is_skippable = take_number(packed, 4)? >> 4 == 0x0184_D2A5;
    if is_skippable {
        let len = usize::try_from(take_number(packed, 4)?).ok()?;
        return packed.split_off(..len).map(|_| BatchBounds::default());
    }
    let mut window = stated_window?;
    let descriptor = usize::from(*packed.split_off_first()?);
    let single_segment = descriptor >> 5 & 1;
    packed.split_off(..1 - single_segment + [0, 1, 2, 4][descriptor & 3])?;
    match [single_segment, 2, 4, 8][descriptor >> 6] {
        0 => {}
        2 => window = window.min(take_number(packed, 2)? + 256),
        len => window = window.min(take_number(packed, len)?),
    }
    let mut output = 0;
    let mut is_last = false;
    while !is_last {
        let header = take_number(packed, 3)?;
        let size = header >> 3;
        // Raw, one repeated byte, or compressed.
        let (len, block_output) = match header >> 1 & 3 {
            0 => (size, size),
            1 => (1, size),
            _ => (size, ZSTD_BLOCK_MAX),
        };
        packed.split_off(..usize::try_from(len).ok()?)?;
        output += block_output;
        is_last = header & 1 == 1;
    }
    let checksum_len = 4 * (descriptor >> 2 & 1);
    packed.split_off(..checksum_len)?;
    // A malformed block may fill the window before it is refused, so a long window counts whole.
    if window <= ZSTD_KEPT {
        window = window.min(output);
    }
    Some(BatchBounds { window, output })
}

/// Memory that it takes to unpack records to at most `limit` bytes, beside what comes out: the window
/// of zstd, blocks of LZ4, and pieces of snappy, which come out as a whole.
#[must_use]
pub fn memory(codec: i16, packed: &[u8], limit: usize) -> u64 {
    let window = BatchBounds::of(codec, packed).window.min(limit as u64);
    window.saturating_add(4 * PIECE as u64)
}

/// The most bytes that packed records can unpack to. It may be a thousand times too high.
#[must_use]
pub fn output_max(codec: i16, packed: &[u8]) -> u64 {
    BatchBounds::of(codec, packed).output
}
