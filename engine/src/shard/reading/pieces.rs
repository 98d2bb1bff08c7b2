//! Batches as a read finds them: a payload in a segment may span several chunks.

use std::{borrow::Cow, iter};

use bytes::Bytes;

use crate::format::batch::{Batch, BatchHeader};

/// Consecutive bytes of a segment. A single piece needs no allocation.
#[derive(Default)]
pub(super) struct Pieces {
    first: Bytes,
    rest: Vec<Bytes>,
}

impl Pieces {
    pub(super) fn push(&mut self, piece: Bytes) {
        if self.first.is_empty() {
            self.first = piece;
        } else {
            self.rest.push(piece);
        }
    }

    pub(super) fn crc(&self) -> u32 {
        let first = crc32c::crc32c(&self.first);
        (self.rest.iter()).fold(first, |crc, piece| crc32c::crc32c_append(crc, piece))
    }

    pub(super) fn joined(mut self) -> Bytes {
        if self.rest.is_empty() {
            return self.first;
        }
        self.rest.insert(0, self.first);
        self.rest.concat().into()
    }
}

pub(super) enum FoundBatch<'a> {
    Recent(&'a Batch),
    Stored {
        header: &'a BatchHeader,
        payload: Pieces,
    },
    /// A stored one whose payload lies `within` bytes that the reader holds.
    AtHand {
        header: &'a BatchHeader,
        payload: &'a [u8],
        within: &'a Bytes,
    },
}

impl<'a> FoundBatch<'a> {
    #[inline]
    pub(super) fn header(&self) -> &'a BatchHeader {
        match self {
            Self::Recent(batch) => &batch.header,
            Self::Stored { header, .. } | Self::AtHand { header, .. } => header,
        }
    }

    /// The pieces of the payload, each with the bytes that it lies in.
    #[inline]
    pub(super) fn pieces(&self) -> impl Iterator<Item = (&[u8], &Bytes)> {
        let (first, rest): (_, &[Bytes]) = match self {
            Self::Recent(batch) => ((&batch.payload[..], &batch.payload), &[]),
            Self::Stored { payload, .. } => ((&payload.first[..], &payload.first), &payload.rest),
            Self::AtHand { payload, within, .. } => ((*payload, *within), &[]),
        };
        iter::once(first).chain(rest.iter().map(|piece| (&piece[..], piece)))
    }

    /// The batch with its payload in one piece.
    pub(super) fn joined(self) -> Cow<'a, Batch> {
        match self {
            Self::Recent(batch) => Cow::Borrowed(batch),
            Self::Stored { header, payload } => Cow::Owned(Batch {
                header: *header,
                payload: payload.joined(),
            }),
            Self::AtHand {
                header,
                payload,
                within,
            } => Cow::Owned(Batch {
                header: *header,
                payload: within.slice_ref(payload),
            }),
        }
    }

    /// As [`Batch::write_served`], for the first `len` bytes, which include the leader epoch.
    #[inline]
    pub(super) fn write_served(&self, len: usize, out: &mut Vec<u8>) {
        let start = out.len();
        for (piece, _) in self.pieces() {
            let lacking = start + len - out.len();
            out.extend_from_slice(&piece[..lacking.min(piece.len())]);
        }
        self.header().stamp_served(&mut out[start..]);
    }
}
