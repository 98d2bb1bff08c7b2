//! Frames on a QUIC stream: four bytes of length, little-endian, then so many bytes.

use std::{array, mem, ops::Range};

use bytes::Bytes;

use super::{endpoint::LinkError, reassembly::Reassembly};

/// Chunks asked of a stream at once. A chunk is one packet's data, and each call takes the connection's lock.
const READ_CHUNKS: usize = 32;

/// Shorter parts are copied into one chunk. For each chunk that it sends, quinn walks through all that are not
/// acknowledged, so a backlog of small ones takes quadratic time.
const COPIED_MAX: usize = 2 << 10;

impl From<quinn::WriteError> for LinkError {
    fn from(error: quinn::WriteError) -> Self {
        Self::Lost(error.to_string())
    }
}

impl From<quinn::ReadError> for LinkError {
    fn from(error: quinn::ReadError) -> Self {
        Self::Lost(error.to_string())
    }
}

/// Sends frames in order.
pub struct FrameSender(quinn::SendStream);

impl FrameSender {
    pub(super) fn new(stream: quinn::SendStream) -> Self {
        Self(stream)
    }

    /// Streams of higher priority go first where there is not room for all; 0 for ordinary ones.
    pub fn set_priority(&self, priority: i32) {
        // Only fails on a stream that is closed, which the next send will say.
        let _ = self.0.set_priority(priority);
    }

    /// Sends frames that consist of parts, without copying the long ones. Waits for the peer's window.
    ///
    /// # Errors
    /// [`LinkError::Lost`].
    pub async fn send(&mut self, frames: impl IntoIterator<Item = Vec<Bytes>>) -> Result<(), LinkError> {
        self.0.write_all_chunks(&mut chunks_of(frames)).await?;
        Ok(())
    }

    /// Nothing more will be sent.
    pub fn finish(&mut self) {
        // Only fails on a stream that is closed already.
        let _ = self.0.finish();
    }
}

/// The bytes of the frames, each with its length.
fn chunks_of(frames: impl IntoIterator<Item = Vec<Bytes>>) -> Vec<Bytes> {
    let mut chunks = Vec::new();
    let mut joined = Vec::new();
    for parts in frames {
        let lengths = || parts.iter().map(Bytes::len);
        let len = u32::try_from(lengths().sum::<usize>()).expect("frames are bounded by their makers");
        joined.reserve(4 + lengths().take_while(|len| *len <= COPIED_MAX).sum::<usize>());
        joined.extend_from_slice(&len.to_le_bytes());
        for part in parts {
            if part.len() <= COPIED_MAX {
                joined.extend_from_slice(&part);
            } else {
                chunks.extend([mem::take(&mut joined).into(), part]);
            }
        }
    }
    chunks.push(joined.into());
    chunks.retain(|chunk: &Bytes| !chunk.is_empty());
    chunks
}

/// Receives frames in order.
pub struct FrameReceiver {
    stream: quinn::RecvStream,
    chunks: Box<[Bytes; READ_CHUNKS]>,
    /// The chunks that `frames` has not had yet.
    unread: Range<usize>,
    frames: Reassembly,
    frame_max: usize,
}

impl FrameReceiver {
    pub(super) fn new(stream: quinn::RecvStream, frame_max: usize) -> Self {
        Self {
            stream,
            chunks: Box::new(array::from_fn(|_| Bytes::new())),
            unread: 0..0,
            frames: Reassembly::default(),
            frame_max,
        }
    }

    /// Frames may have so many bytes from now on, for example once it is known who sends them.
    pub fn set_frame_max(&mut self, frame_max: usize) {
        self.frame_max = frame_max;
    }

    /// The next frame; `None` at the stream's end.
    ///
    /// # Errors
    /// [`LinkError::Garbage`] for a length over the limit or an end within a frame,
    /// [`LinkError::Lost`].
    pub async fn next(&mut self) -> Result<Option<Bytes>, LinkError> {
        loop {
            if let Some(frame) = self.frames.next(self.frame_max)? {
                return Ok(Some(frame));
            }
            if let Some(at) = self.unread.next() {
                self.frames.push(mem::take(&mut self.chunks[at]));
                continue;
            }
            match self.stream.read_chunks(&mut *self.chunks).await? {
                Some(count) => self.unread = 0..count,
                None if self.frames.is_empty() => return Ok(None),
                None => return Err(LinkError::Garbage("a frame that ends before its length".into())),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_parts_share_a_chunk_and_long_ones_are_not_copied() {
        let long = Bytes::from(vec![7; COPIED_MAX + 1]);
        let chunks = chunks_of([vec!["a".into(), "b".into()], Vec::new(), vec![long.clone(), "c".into()]]);
        assert_eq!(chunks, [&b"\x02\0\0\0ab\0\0\0\0\x02\x08\0\0"[..], &long, b"c"]);
        assert_eq!(chunks[1].as_ptr(), long.as_ptr());
    }
}
