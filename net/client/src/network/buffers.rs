//! A connection's bytes in both directions. Neither buffer allocates in the steady state.

use std::{collections::VecDeque, io::IoSlice};

use bytes::{Buf, Bytes, BytesMut};

/// Bytes of a frame's length prefix.
const PREFIX_BYTES: usize = 4;
/// Room that every read is offered: two TLS records.
const ROOM_MIN: usize = 32 << 10;
/// Size of the smallest receive buffer.
const BUFFER_BYTES_MIN: usize = 128 << 10;
/// Room that a length prefix alone can claim. A larger frame gets room as its bytes arrive.
const TRUSTED_BYTES: usize = 4 << 20;
/// Total size of the full buffers that a connection keeps for reuse. Others are freed with their
/// last frame.
const RETIRED_BYTES_MAX: usize = 32 << 20;

/// Received bytes. Frames are lent out as slices, and a buffer is reused once all of them are dropped.
#[derive(Default)]
pub(super) struct Inbox {
    current: BytesMut,
    /// Size of the allocation behind `current`.
    current_bytes: usize,
    /// Earlier buffers with their sizes, oldest first.
    retired: VecDeque<(BytesMut, usize)>,
    /// Size of the last frame. Room for another like it saves copying the start of the next.
    last_frame_bytes: usize,
}

impl Inbox {
    /// The buffer to append to, with at least [`ROOM_MIN`] of spare capacity.
    pub(super) fn buffer(&mut self) -> &mut BytesMut {
        let received = self.current.len();
        let expected = self
            .stated()
            .map_or(self.last_frame_bytes, |len| len.saturating_add(PREFIX_BYTES));
        let has_room = |bytes: usize| self.current.capacity() >= bytes.max(received) + ROOM_MIN;
        // Growing fourfold, and only when full, copies each byte of a huge frame less than twice.
        if has_room(expected.min(TRUSTED_BYTES)) {
            return &mut self.current;
        }
        let size = expected.min(TRUSTED_BYTES.max(received * 4)).max(received) + ROOM_MIN;
        if !self.current.try_reclaim(size - received) {
            self.replace(size);
        }
        &mut self.current
    }

    /// Moves the unfinished frame into another buffer of at least `size` bytes.
    fn replace(&mut self, size: usize) {
        let free = self.retired.iter_mut().position(|(buffer, _)| buffer.try_reclaim(size));
        let (mut next, next_bytes) = free.and_then(|index| self.retired.remove(index)).unwrap_or_else(|| {
            // The margin lets the buffer serve slightly larger frames later.
            let size = (size + size / 4).max(BUFFER_BYTES_MIN);
            (BytesMut::with_capacity(size), size)
        });
        next.extend_from_slice(&self.current);
        self.current.clear();
        let full = std::mem::replace(&mut self.current, next);
        let full_bytes = std::mem::replace(&mut self.current_bytes, next_bytes);
        if full_bytes > 0 {
            self.retired.push_back((full, full_bytes));
        }
        while self.retired.iter().map(|(_, bytes)| bytes).sum::<usize>() > RETIRED_BYTES_MAX {
            self.retired.pop_front();
        }
    }

    fn stated(&self) -> Option<usize> {
        let prefix = self.current.first_chunk()?;
        Some(u32::from_be_bytes(*prefix) as usize)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.current.is_empty()
    }

    /// Bytes that the next frame still lacks, or its prefix while that is incomplete.
    pub(super) fn missing_bytes(&self) -> usize {
        let frame_bytes = self.stated().unwrap_or(0).saturating_add(PREFIX_BYTES);
        frame_bytes.saturating_sub(self.current.len())
    }

    /// The next complete frame without its prefix. The error is a stated length above `bytes_max`.
    pub(super) fn next_frame(&mut self, bytes_max: usize) -> Result<Option<Bytes>, usize> {
        match self.stated() {
            Some(len) if len > bytes_max => Err(len),
            Some(len) if self.current.len() - PREFIX_BYTES >= len => {
                self.last_frame_bytes = PREFIX_BYTES + len;
                self.current.advance(PREFIX_BYTES);
                Ok(Some(self.current.split_to(len).freeze()))
            }
            _ => Ok(None),
        }
    }
}

/// Encoded requests that the socket has not taken yet: `pieces`, then `tail`. The machines bound it
/// by their limits on requests in flight.
#[derive(Default)]
pub(super) struct Outbox {
    pub(super) pieces: VecDeque<Bytes>,
    pub(super) tail: BytesMut,
    /// Bytes since the connection began.
    pub(super) queued: u64,
    pub(super) written: u64,
}

impl Outbox {
    pub(super) fn len(&self) -> usize {
        (self.queued - self.written) as usize
    }

    /// Fills `slices` from the front, and returns how many it filled.
    pub(super) fn peek<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let tail = Some(&self.tail[..]).filter(|tail| !tail.is_empty());
        let parts = self.pieces.iter().map(|piece| &piece[..]).chain(tail);
        let filled = slices
            .iter_mut()
            .zip(parts)
            .map(|(slice, part)| *slice = IoSlice::new(part));
        filled.count()
    }

    pub(super) fn advance(&mut self, mut bytes: usize) {
        self.written += bytes as u64;
        while let Some(piece) = self.pieces.front_mut() {
            if bytes < piece.len() {
                return piece.advance(bytes);
            }
            bytes -= piece.len();
            self.pieces.pop_front();
        }
        self.tail.advance(bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Passes a frame through the inbox in reads of at most `read_bytes`.
    fn pass(inbox: &mut Inbox, body: &[u8], read_bytes: usize) -> Bytes {
        let frame = [&u32::try_from(body.len()).expect("small").to_be_bytes()[..], body].concat();
        let mut left = &frame[..];
        while !left.is_empty() {
            assert_eq!(inbox.next_frame(usize::MAX), Ok(None));
            let buffer = inbox.buffer();
            let room = buffer.capacity() - buffer.len();
            assert!(room >= ROOM_MIN);
            let (read, rest) = left.split_at(room.min(read_bytes).min(left.len()));
            buffer.extend_from_slice(read);
            left = rest;
        }
        inbox.next_frame(usize::MAX).expect("in bounds").expect("complete")
    }

    #[test]
    fn frames_that_are_still_held_stay_intact() {
        let (mut inbox, mut random) = (Inbox::default(), fastrand::Rng::with_seed(1));
        let mut held = Vec::new();
        for round in 0..200_u8 {
            let len = if round == 100 {
                20 << 20
            } else {
                random.usize(..200_000)
            };
            held.push((
                pass(&mut inbox, &vec![round; len], random.usize(1_000..300_000)),
                round,
                len,
            ));
            if held.len() > 5 {
                let (frame, byte, len) = held.swap_remove(random.usize(..held.len()));
                assert!(frame == vec![byte; len], "frame {byte}");
            }
        }
    }

    #[test]
    fn buffers_are_reused_while_the_reader_lags() {
        let mut inbox = Inbox::default();
        let (mut held, mut places) = (VecDeque::new(), BTreeSet::new());
        for _ in 0..300 {
            held.push_back(pass(&mut inbox, &[7; 100_000], usize::MAX));
            places.insert(held[held.len() - 1].as_ptr());
            if held.len() > 3 {
                held.pop_front();
            }
        }
        assert!(inbox.retired.len() <= 5 && places.len() <= 6, "{places:?}");
    }

    #[test]
    fn a_stated_length_claims_little_memory() {
        let mut inbox = Inbox::default();
        inbox.buffer().extend_from_slice(&(200_u32 << 20).to_be_bytes());
        assert_eq!(inbox.next_frame(256 << 20), Ok(None));
        assert!(inbox.buffer().capacity() < 2 * TRUSTED_BYTES);
        assert_eq!(inbox.next_frame(100 << 20), Err(200 << 20));
    }
}
