//! Puts the frames of a stream together from its chunks. This module does no I/O.
//!
//! Each byte is copied once, because a chunk keeps all datagrams that arrived with it. A large frame goes to the shard's
//! pool, where a follower keeps its batches.

use bytes::{Buf, Bytes, BytesMut};
use millrace_runtime::AlignedBuffer;

use super::endpoint::LinkError;

const PREFIX_BYTES: usize = 4;
/// A longer frame gets a buffer of its own, because it may have a batch that the engine keeps without a copy.
const SMALL_BYTES_MAX: usize = 12 << 10;
/// Memory taken for the stated length of a frame before any of its bytes have come; then as much again as has come.
const TRUSTED_BYTES: usize = 1 << 20;

struct LargeFrame {
    buffer: AlignedBuffer,
    filled: usize,
}

/// Call [`push`](Self::push) only after [`next`](Self::next) has returned `None`.
#[derive(Default)]
pub(super) struct Reassembly {
    /// The unread end of the last chunk.
    chunk: Bytes,
    /// The length of the current frame, and the frame itself if it is small.
    start: BytesMut,
    large: Option<LargeFrame>,
}

impl Reassembly {
    pub(super) fn is_empty(&self) -> bool {
        self.chunk.is_empty() && self.start.is_empty()
    }

    pub(super) fn push(&mut self, chunk: Bytes) {
        assert!(self.chunk.is_empty(), "the last chunk has been read");
        self.chunk = chunk;
    }

    /// The next frame, if all of it has come.
    pub(super) fn next(&mut self, frame_max: usize) -> Result<Option<Bytes>, LinkError> {
        self.fill_start(PREFIX_BYTES);
        let Some(prefix) = self.start.first_chunk() else {
            return Ok(None);
        };
        let length = u32::from_le_bytes(*prefix) as usize;
        if length > frame_max {
            return Err(LinkError::Garbage(format!(
                "a frame of {length} bytes where {frame_max} are the most"
            )));
        }
        Ok(if length > SMALL_BYTES_MAX {
            self.next_large(length)
        } else {
            self.next_small(length)
        })
    }

    fn fill_start(&mut self, len: usize) {
        let lacking = len.saturating_sub(self.start.len());
        self.start.reserve(lacking);
        self.start
            .extend_from_slice(&self.chunk.split_to(lacking.min(self.chunk.len())));
    }

    fn next_small(&mut self, length: usize) -> Option<Bytes> {
        self.fill_start(PREFIX_BYTES + length);
        if self.start.len() < PREFIX_BYTES + length {
            return None;
        }
        self.start.advance(PREFIX_BYTES);
        Some(self.start.split().freeze())
    }

    fn next_large(&mut self, length: usize) -> Option<Bytes> {
        let frame = self.large.get_or_insert_with(|| LargeFrame {
            buffer: AlignedBuffer::new(length.min(TRUSTED_BYTES)),
            filled: 0,
        });
        let part = self.chunk.split_to(self.chunk.len().min(length - frame.filled));
        let end = frame.filled + part.len();
        if end > frame.buffer.len() {
            frame.buffer = AlignedBuffer::starting_with(&frame.buffer[..frame.filled], length.min(2 * end));
        }
        frame.buffer[frame.filled..end].copy_from_slice(&part);
        frame.filled = end;
        let whole = self.large.take_if(|frame| frame.filled == length)?;
        self.start.clear();
        Some(whole.buffer.freeze())
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn frames_come_out_whole_however_they_arrive(
            lengths in vec(prop_oneof![0..9_usize, SMALL_BYTES_MAX - 1..SMALL_BYTES_MAX + 2, 0..3 * TRUSTED_BYTES], 1..6),
            mut cuts in vec(1..6_usize, 0..6),
            long_cut in 1_000..100_000_usize,
        ) {
            let frame_of = |length: &usize| (0..*length).map(|at| ((at + length) % 251) as u8).collect();
            let sent: Vec<Bytes> = lengths.iter().map(frame_of).collect();
            let mut stream = BytesMut::new();
            for frame in &sent {
                stream.extend_from_slice(&(frame.len() as u32).to_le_bytes());
                stream.extend_from_slice(frame);
            }
            cuts.push(long_cut);
            let mut cuts = cuts.into_iter().cycle();
            let mut frames = Reassembly::default();
            let mut received = Vec::new();
            while let Some(cut) = cuts.next().filter(|_| !stream.is_empty()) {
                frames.push(stream.split_to(cut.min(stream.len())).freeze());
                received.extend(std::iter::from_fn(|| frames.next(usize::MAX).expect("no limit")));
            }
            prop_assert!(received == sent && frames.is_empty());
        }
    }

    #[test]
    fn a_stated_length_alone_takes_little_memory() {
        let mut frames = Reassembly::default();
        frames.push(Bytes::from_static(&[0, 0, 0, 64, 1]));
        assert!(matches!(frames.next(1 << 29), Err(LinkError::Garbage(_))));
        assert!(matches!(frames.next(1 << 30), Ok(None)));
        assert!(!frames.is_empty());
        assert_eq!(frames.large.expect("a frame has begun").buffer.len(), TRUSTED_BYTES);
    }
}
