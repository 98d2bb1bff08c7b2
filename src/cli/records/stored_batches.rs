//! Prints a file of Kafka batches as the JSON lines that `produce` reads.

use bytes::Bytes;
use indicatif::HumanBytes;
use millrace_net::kafka::compression::{self, CompressionError, Unpacker};
use millrace_records::fetched;
use thiserror::Error;

use crate::record_json::JsonRecord;

/// Bytes of a decompressed batch.
const PLAIN_BYTES_MAX: usize = 1 << 30;

/// Why a batch is not printed.
#[derive(Debug, Error)]
pub enum Unprintable {
    #[error(
        "the batch at offset {offset} has more than {} after decompression, which is too much to print",
        HumanBytes(PLAIN_BYTES_MAX as u64)
    )]
    TooLarge { offset: i64 },
    #[error(transparent)]
    Damaged(Box<dyn std::error::Error>),
}

fn damaged(cause: impl std::error::Error + 'static) -> Unprintable {
    Unprintable::Damaged(cause.into())
}

/// Measures the batch first, so that one that is too large is not held in memory.
fn decompress(codec: i16, packed: &[u8]) -> Result<Bytes, CompressionError> {
    let mut unpacker = Unpacker::default();
    let mut pieces = unpacker.begin(codec, packed, PLAIN_BYTES_MAX)?;
    while pieces.next_piece()?.is_some() {}
    compression::decompress(codec, packed, PLAIN_BYTES_MAX)
}

/// Takes the first batch of `unread`, and returns its lines; `None` if that batch is incomplete.
///
/// # Errors
/// [`Unprintable`].
pub fn next_lines(topic: &str, partition: i32, unread: &mut Bytes) -> Result<Option<String>, Unprintable> {
    let Some((base_offset, info, mut records)) = fetched::take_batch(unread).map_err(damaged)? else {
        return Ok(None);
    };
    let mut lines = String::new();
    if info.is_control() || info.record_count == 0 {
        return Ok(Some(lines));
    }
    if info.compression() != 0 {
        records = decompress(info.compression(), &records).map_err(|error| match error {
            CompressionError::TooLarge { .. } => Unprintable::TooLarge { offset: base_offset },
            CompressionError::Codec { .. } => damaged(error),
        })?;
    }
    for _ in 0..info.record_count {
        let (delta, mut record, _) = fetched::read_record(&mut records, usize::MAX).map_err(damaged)?;
        record.timestamp = if info.is_log_append_time() {
            info.max_timestamp
        } else {
            info.base_timestamp.wrapping_add(record.timestamp)
        };
        lines += &serde_json::to_string(&JsonRecord::of_stored(topic, partition, base_offset + delta, &record))
            .map_err(damaged)?;
        lines.push('\n');
    }
    Ok(Some(lines))
}
