//! Puts the requests and responses of a link's partitions into frames. From [`SHARED_FRAMES_VERSION`] on they share
//! frames. Earlier versions have [one in each](super::message).
//!
//! ```text
//! requests:  length, 4 B │ archive of all requests, each with its count of batches │ header, payload, header, …
//! responses: archive of all responses
//! ```

// A length or count that is sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use bytes::{Bytes, BytesMut};
use millrace_engine::format::batch::{Batch, HEADER_LEN};
use rkyv::{Archive, Deserialize, Serialize};

use super::message::{self, Answer, Request};
use crate::{
    metadata::record::{self, DecodeError},
    peer::SHARED_FRAMES_VERSION,
};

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
pub fn encode_requests(version: u16, mut shipments: &[Shipment]) -> Vec<Vec<Bytes>> {
    if version < SHARED_FRAMES_VERSION {
        let alone = |one: &Shipment| message::encode_request(&one.request, &one.batches);
        return shipments.iter().map(alone).collect();
    }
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

/// A frame without requests, which gets no response. Earlier versions have none, and their connections are never silent.
#[must_use]
pub fn encode_heartbeat(version: u16) -> Vec<Vec<Bytes>> {
    Vec::from_iter((version >= SHARED_FRAMES_VERSION).then(|| encode_shared(&[])))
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
pub fn decode_requests(version: u16, frame: &Bytes) -> Result<Vec<Shipment>, DecodeError> {
    if version < SHARED_FRAMES_VERSION {
        return message::decode_request(frame).map(|(request, batches)| vec![Shipment { request, batches }]);
    }
    let mut rest = frame.clone();
    let heads: Vec<Head> = record::decode(bounded(&message::take_archive(&mut rest)?)?)?;
    let mut shipments = Vec::with_capacity(heads.len());
    for head in heads {
        let batches = (0..head.batch_count).map(|_| message::take_batch(&mut rest));
        shipments.push(Shipment::new(head.request, batches.collect::<Result<_, _>>()?));
    }
    if !rest.is_empty() {
        return Err(DecodeError::new("bytes behind the last request of a frame"));
    }
    Ok(shipments)
}

/// The frames of a follower's responses, each in one part.
#[must_use]
pub fn encode_responses(version: u16, responses: &[Answer]) -> Vec<Vec<Bytes>> {
    let frame = |archive: Vec<u8>| vec![Bytes::from(archive)];
    if version < SHARED_FRAMES_VERSION {
        return responses.iter().map(record::encode).map(frame).collect();
    }
    let shared = |some: &[Answer]| record::encode(&some.to_vec());
    responses.chunks(RESPONSES_MAX).map(shared).map(frame).collect()
}

/// The responses of a frame.
///
/// # Errors
/// [`DecodeError`] for anything that is not such a frame.
pub fn decode_responses(version: u16, frame: &[u8]) -> Result<Vec<Answer>, DecodeError> {
    if version < SHARED_FRAMES_VERSION {
        return Ok(vec![record::decode(frame)?]);
    }
    record::decode(bounded(frame)?)
}

fn bounded(archive: &[u8]) -> Result<&[u8], DecodeError> {
    if archive.len() > ARCHIVE_BYTES_MAX {
        return Err(DecodeError::new("a frame with too many requests or responses"));
    }
    Ok(archive)
}
