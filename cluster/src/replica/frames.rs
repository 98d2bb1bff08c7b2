//! Puts the requests and responses of a link's partitions into frames, which they share.
//!
//! ```text
//! requests:  length, 4 B │ archive of all requests, each with its count of batches │ header, payload, header, …
//! responses: archive of all responses
//! ```

// A length or count that is sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use bytes::{Buf, Bytes, BytesMut};
use millrace_engine::format::batch::{Batch, BatchHeader, HEADER_LEN};
use rkyv::{Archive, Deserialize, Serialize};

use super::message::{Answer, Request};
use crate::metadata::record::{self, DecodeError};

/// Most bytes of the requests that share a frame. A follower begins with none before it has all, and a batch that it
/// keeps holds the memory of the whole frame.
const SHARED_BYTES_MAX: usize = 32 << 10;
/// Most responses in a frame.
const RESPONSES_MAX: usize = SHARED_BYTES_MAX / size_of::<Answer>();
/// A longer archive is refused before it is copied.
const ARCHIVE_BYTES_MAX: usize = 2 * SHARED_BYTES_MAX;
/// A longer payload is a part of its own, and is not copied.
const COPIED_MAX: usize = 2 << 10;

/// A request with its batches.
#[derive(Clone, Debug)]
pub struct Shipment {
    /// What the follower has to do.
    pub request: Request,
    /// The batches that the request's order speaks of.
    pub batches: Vec<Batch>,
}

impl Shipment {
    /// Joins a request and its batches.
    #[must_use]
    pub fn new(request: Request, batches: Vec<Batch>) -> Self {
        Self { request, batches }
    }

    /// Its length in a shared frame.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let batches = self.batches.iter().map(|batch| HEADER_LEN + batch.payload.len());
        size_of::<ArchivedHead>() + batches.sum::<usize>()
    }
}

#[derive(Archive, Serialize, Deserialize)]
struct Head {
    request: Request,
    batch_count: u64,
}

/// The frames of a leader's requests, each in parts.
#[must_use]
pub fn encode_requests(mut shipments: &[Shipment]) -> Vec<Vec<Bytes>> {
    let mut frames = Vec::new();
    while !shipments.is_empty() {
        let mut bytes = 0;
        let fitting = shipments.iter().take_while(|shipment| {
            bytes += shipment.bytes();
            bytes <= SHARED_BYTES_MAX
        });
        let count = fitting.count().max(1);
        frames.push(encode_shared(&shipments[..count]));
        shipments = &shipments[count..];
    }
    frames
}

/// A frame without requests, which gets no response.
#[must_use]
pub fn encode_heartbeat() -> Vec<Vec<Bytes>> {
    vec![encode_shared(&[])]
}

fn encode_shared(shipments: &[Shipment]) -> Vec<Bytes> {
    let heads = shipments.iter().map(|shipment| Head {
        request: shipment.request.clone(),
        batch_count: shipment.batches.len() as u64,
    });
    let archive = record::encode(&Vec::from_iter(heads));
    let archive_len = u32::try_from(archive.len()).expect("few requests share a frame");
    let batches = shipments.iter().flat_map(|shipment| &shipment.batches);
    let is_copied = |batch: &Batch| batch.payload.len() <= COPIED_MAX;
    let copied_len = |batch: &Batch| HEADER_LEN + if is_copied(batch) { batch.payload.len() } else { 0 };
    let mut copied = BytesMut::with_capacity(4 + archive.len() + batches.clone().map(copied_len).sum::<usize>());
    copied.extend_from_slice(&archive_len.to_le_bytes());
    copied.extend_from_slice(&archive);
    let mut parts = Vec::new();
    for batch in batches {
        let mut header = [0; HEADER_LEN];
        batch.header.encode(&mut header);
        copied.extend_from_slice(&header);
        if is_copied(batch) {
            copied.extend_from_slice(&batch.payload);
        } else {
            parts.extend([copied.split().freeze(), batch.payload.clone()]);
        }
    }
    parts.extend((!copied.is_empty()).then(|| copied.freeze()));
    parts
}

/// The requests of a frame.
///
/// # Errors
/// [`DecodeError`] for anything that is not such a frame.
pub fn decode_requests(frame: &Bytes) -> Result<Vec<Shipment>, DecodeError> {
    let mut rest = frame.clone();
    let heads: Vec<Head> = record::decode(bounded(&take_archive(&mut rest)?)?)?;
    let mut shipments = Vec::with_capacity(heads.len());
    for head in heads {
        let batches = (0..head.batch_count).map(|_| take_batch(&mut rest));
        shipments.push(Shipment::new(head.request, batches.collect::<Result<_, _>>()?));
    }
    if !rest.is_empty() {
        return Err(DecodeError::new("bytes behind the last request of a frame"));
    }
    Ok(shipments)
}

/// The frames of a follower's responses, each in one part.
#[must_use]
pub fn encode_responses(responses: &[Answer]) -> Vec<Vec<Bytes>> {
    let frame = |archive: Vec<u8>| vec![Bytes::from(archive)];
    let shared = |some: &[Answer]| record::encode(&some.to_vec());
    responses.chunks(RESPONSES_MAX).map(shared).map(frame).collect()
}

/// The responses of a frame.
///
/// # Errors
/// [`DecodeError`] for anything that is not such a frame.
pub fn decode_responses(frame: &[u8]) -> Result<Vec<Answer>, DecodeError> {
    record::decode(bounded(frame)?)
}

fn bounded(archive: &[u8]) -> Result<&[u8], DecodeError> {
    if archive.len() > ARCHIVE_BYTES_MAX {
        return Err(DecodeError::new("a frame with too many requests or responses"));
    }
    Ok(archive)
}

fn short() -> DecodeError {
    DecodeError::new("a request that ends too early")
}

fn take(rest: &mut Bytes, len: u32) -> Result<Bytes, DecodeError> {
    let len = len as usize;
    (len <= rest.len()).then(|| rest.split_to(len)).ok_or_else(short)
}

/// Takes an archive from the front of a frame. Its length in bytes comes first, as a `u32`.
fn take_archive(rest: &mut Bytes) -> Result<Bytes, DecodeError> {
    let len = rest.try_get_u32_le().map_err(|_| short())?;
    take(rest, len)
}

fn take_batch(rest: &mut Bytes) -> Result<Batch, DecodeError> {
    let header = rest.first_chunk::<HEADER_LEN>().ok_or_else(short)?;
    let header = BatchHeader::decode(header).map_err(|_| DecodeError::new("a batch header that is none"))?;
    rest.advance(HEADER_LEN);
    let payload = take(rest, header.payload_len)?;
    Ok(Batch { header, payload })
}
