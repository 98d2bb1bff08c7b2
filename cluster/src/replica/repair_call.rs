//! Payloads of [`CallKind::Scrub`](super::call::CallKind::Scrub): a replica asks another for the batches
//! that a damaged segment lacks, or whether it is damaged itself.
//!
//! The request is an archive of [`RepairRequest`]. A response with batches is one byte, which is 1
//! if the log is compacted and else 0, and then the batches as segments store them. A batch that is
//! too large for one response is split over several.

use bytes::Bytes;
use millrace_engine::{
    Offset,
    format::batch::{Batch, BatchHeader, HEADER_LEN},
    scrub::SoundBatches,
};
use rkyv::{Archive, Deserialize, Serialize};

use super::{call::PAYLOAD_MAX, message::Key};
use crate::metadata::record::DecodeError;

/// Bytes of batches in a response, unless the first is larger. Other calls wait behind it.
pub const BATCH_BYTES: u64 = 256 << 10;
/// The largest batch that is accepted. Leaders send no larger batch to their followers either.
const BATCH_MAX: u64 = 256 << 20;

/// A request from one replica to another.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum RepairRequest {
    /// The batches of a range of offsets that the replica can read without damage.
    Batches {
        /// The partition whose replica is asked.
        key: Key,
        /// The first offset wanted.
        from: Offset,
        /// The offset after the last.
        until: Offset,
        /// Bytes of the first batch that earlier responses have brought.
        skip: u64,
    },
    /// Whether the replica knows of damaged records. The response is [`DAMAGED`] or [`SOUND`]; any
    /// other means that it cannot tell yet.
    Damage {
        /// The partition whose replica is asked.
        key: Key,
        /// Damage from this offset on does not count.
        until: Offset,
    },
}

/// The response to [`RepairRequest::Damage`] of a damaged replica.
pub const DAMAGED: &[u8] = &[1];
/// The response to [`RepairRequest::Damage`] of a replica that knows of no damage.
pub const SOUND: &[u8] = &[2];

/// The response that has these batches, without their first `skip` bytes.
#[must_use]
pub fn encode_response(sound: &SoundBatches, mut skip: u64) -> Vec<u8> {
    let mut response = vec![u8::from(sound.is_compacted)];
    for batch in &sound.batches {
        let (start, left) = (response.len(), batch.header.stored_len().saturating_sub(skip));
        if left == 0 {
            break;
        }
        response.resize(PAYLOAD_MAX.min(start + left as usize), 0);
        batch.encode_part(skip as usize, &mut response[start..]);
        skip = 0;
    }
    response
}

/// Reassembles batches from responses. It checks their headers, and the repair checks their
/// payloads.
#[derive(Default)]
pub struct Assembly {
    /// The start of the first batch.
    bytes: Vec<u8>,
}

impl Assembly {
    /// The `skip` of the next request.
    #[must_use]
    pub fn received(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Adds a response. Returns the whole batches, or `None` while the first batch is incomplete.
    ///
    /// # Errors
    /// The response is malformed, or does not continue the last one.
    pub fn add(&mut self, response: &[u8]) -> Result<Option<SoundBatches>, DecodeError> {
        let invalid = DecodeError::new;
        let (is_compacted, bytes) = match response {
            [flag @ (0 | 1), bytes @ ..] if !bytes.is_empty() || self.bytes.is_empty() => (*flag == 1, bytes),
            _ => return Err(invalid("a response with batches is cut short, or has an unknown flag")),
        };
        self.bytes.extend_from_slice(bytes);
        let (mut headers, mut at) = (Vec::new(), 0);
        while let Some(head) = self.bytes[at..].first_chunk() {
            let header = BatchHeader::decode(head).ok().filter(|h| h.stored_len() <= BATCH_MAX);
            let header = header.ok_or_else(|| invalid("a batch header is damaged"))?;
            if header.stored_len() > (self.bytes.len() - at) as u64 {
                break;
            }
            headers.push((header, at + HEADER_LEN));
            at += header.stored_len() as usize;
        }
        if headers.is_empty() && !self.bytes.is_empty() {
            return Ok(None);
        }
        let bytes = Bytes::from(std::mem::take(&mut self.bytes));
        let batch = |(header, at): (BatchHeader, usize)| Batch {
            payload: bytes.slice(at..at + header.payload_len as usize),
            header,
        };
        let batches = headers.into_iter().map(batch).collect();
        Ok(Some(SoundBatches { batches, is_compacted }))
    }
}
