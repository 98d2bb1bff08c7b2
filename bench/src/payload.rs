//! The records of a load: each value begins with a time, by which its latency is measured.

use std::{
    sync::OnceLock,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use millrace_net::kafka::compression::{self, Level};
use millrace_records::writer::{BatchWriter, NO_PRODUCER};
use serde::{Deserialize, Serialize};

use crate::Outcome;

/// Nanoseconds on a clock that all threads of this process share.
pub(crate) fn now_ns() -> u64 {
    static BEGIN: OnceLock<Instant> = OnceLock::new();
    BEGIN.get_or_init(Instant::now).elapsed().as_nanos() as u64
}

/// How a batch's records are packed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Codec {
    /// Not at all.
    #[default]
    None,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

/// A record batch: a record for each of `times`, which its value of `size` bytes begins with; the
/// rest is `filler`.
///
/// # Errors
/// The codec's.
pub(crate) fn batch(times: &[u64], size: usize, filler: &[u8], codec: Codec) -> Outcome<Bytes> {
    // Records of 1970 would be deleted by retention.
    let wall = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_millis() as i64);
    let mut batch = BatchWriter::new(wall, times.len() * (size + 20));
    for time in times {
        batch.push(wall, None, Some([&time.to_be_bytes()[..], &filler[..size - 8]]), &[]);
    }
    // The codecs' numbers in a batch's attributes.
    let (number, level) = match codec {
        Codec::None => return Ok(batch.finish(NO_PRODUCER)),
        Codec::Lz4 => (3, Level(4)),
        Codec::Zstd => (4, Level(3)),
    };
    let packed = compression::compress(number, level, batch.records())?;
    Ok(batch.finish_compressed(NO_PRODUCER, number, &packed))
}

/// The time at the start of a value.
///
/// # Errors
/// The value is missing or too short.
pub(crate) fn time_in(value: Option<&[u8]>) -> Outcome<u64> {
    let time = value.and_then(<[u8]>::first_chunk).ok_or("a record has no time")?;
    Ok(u64::from_be_bytes(*time))
}

#[cfg(test)]
mod tests {
    use millrace_records::fetched;

    use super::*;

    #[test]
    fn what_a_batch_holds_is_found_again() {
        for size in [8, 100, 1000] {
            let times: Vec<u64> = (0..300).map(|n| n * 1_000_003).collect();
            let mut bytes = batch(&times, size, &[b'x'; 1000], Codec::None).expect("packs").to_vec();
            // Behind another batch, and cut inside a third.
            bytes[..8].copy_from_slice(&40_i64.to_be_bytes());
            let cut = batch(&times, size, &[b'x'; 1000], Codec::None).expect("packs");
            bytes.extend_from_slice(&cut[..cut.len() - 1]);
            assert_eq!(fetched::next_offset(&bytes), Some(340));
            // The checksum does not cover the base offset.
            let (_, _, mut records) = fetched::take_batch(&mut bytes.into()).expect("sound").expect("whole");
            for time in times {
                let (_, record, _) = fetched::read_record(&mut records, 0).expect("sound");
                assert_eq!(time_in(record.value.as_deref()).ok(), Some(time));
            }
            assert!(records.is_empty());
        }
    }
}
