//! Prints a file of Kafka batches as the JSON lines that `produce` reads.

use std::error::Error;

use bytes::Bytes;
use millrace_net::kafka::compression;
use millrace_records::fetched;

use crate::record_json::JsonRecord;

/// Bytes of a decompressed batch.
const PLAIN_BYTES_MAX: usize = 1 << 30;

/// Takes the first batch of `unread`, and returns its lines; `None` if that batch is incomplete.
///
/// # Errors
/// The batch is damaged.
pub fn next_lines(topic: &str, partition: i32, unread: &mut Bytes) -> Result<Option<String>, Box<dyn Error>> {
    let Some((base_offset, info, mut records)) = fetched::take_batch(unread)? else {
        return Ok(None);
    };
    let mut lines = String::new();
    if info.is_control() || info.record_count == 0 {
        return Ok(Some(lines));
    }
    if info.compression() != 0 {
        records = compression::decompress(info.compression(), &records, PLAIN_BYTES_MAX)?;
    }
    for _ in 0..info.record_count {
        let (delta, mut record, _) = fetched::read_record(&mut records, usize::MAX)?;
        record.timestamp = if info.is_log_append_time() {
            info.max_timestamp
        } else {
            info.base_timestamp.wrapping_add(record.timestamp)
        };
        lines += &serde_json::to_string(&JsonRecord::of_stored(topic, partition, base_offset + delta, &record))?;
        lines.push('\n');
    }
    Ok(Some(lines))
}
