//! The ring of journal files: where the next group is written, and which files are free. Does no
//! I/O.
//!
//! # Invariants
//!
//! - A file (slot) is either free, live, or lent to be erased.
//! - The live files are those from the tail to the head, in that order. So a replay needs no other.
//! - The tail never passes the head, and the head stays within its file.

use std::collections::VecDeque;

use crate::format::layout::BLOCK;

/// A position in the journal. Sequence numbers count uses of files and never repeat within an
/// incarnation, so that a position names one group, whatever file it is in.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Position {
    /// Number of this use of a file.
    pub seq: u64,
    /// Byte in that file.
    pub offset: u64,
}

impl Position {
    /// Before the first group.
    pub const START: Self = Self { seq: 0, offset: 0 };
}

/// Where a group is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Placement {
    /// Number of the file.
    pub slot: u32,
    /// Position of the group.
    pub position: Position,
}

/// A file that is not free.
#[derive(Debug)]
struct Live {
    seq: u64,
    slot: u32,
    /// Behind its last group, once the file is full and another is written; before that [`u64::MAX`].
    end: u64,
}

/// The ring of files.
#[derive(Debug)]
pub struct Ring {
    slot_bytes: u64,
    free: VecDeque<u32>,
    live: VecDeque<Live>,
    lent: Vec<u32>,
    head: Position,
    /// Where replay would begin: nothing before it is needed.
    tail: Position,
    slots: u64,
    /// Free files that appends may not begin: what an offline partition has in the journal goes
    /// there once more, even if the others are full.
    reserved: u64,
}

impl Ring {
    /// A ring without files.
    #[must_use]
    pub fn new(slot_bytes: u64) -> Self {
        Self {
            slot_bytes,
            free: VecDeque::new(),
            live: VecDeque::new(),
            lent: Vec::new(),
            head: Position::START,
            tail: Position::START,
            slots: 0,
            reserved: 1,
        }
    }

    fn assert_invariants(&self) {
        let live_seqs = self.live.front().zip(self.live.back());
        let live_seqs = live_seqs.map_or((0, 0), |(first, last)| (first.seq, last.seq));
        assert!(
            live_seqs == (self.tail.seq, self.head.seq)
                && self.tail <= self.head
                && self.head.offset <= self.slot_bytes,
            "the live files are not those from the tail to the head: {self:?}"
        );
        let files = (self.free.iter().chain(&self.lent)).chain(self.live.iter().map(|file| &file.slot));
        assert_eq!(
            (self.free.len() + self.lent.len() + self.live.len()) as u64,
            self.slots,
            "files are lost or doubled: {self:?}"
        );
        debug_assert!(
            (files.clone().enumerate()).all(|(index, slot)| files.clone().take(index).all(|other| other != slot)),
            "a file is in two places: {self:?}"
        );
    }

    /// Adds a prewritten file.
    pub(crate) fn add_slot(&mut self, slot: u32) {
        self.free.push_back(slot);
        self.slots += 1;
        self.assert_invariants();
    }

    /// Keeps so many files free of appends, at least one, but always leaves them one beside the one
    /// being written.
    pub fn reserve(&mut self, slots: u64) {
        self.reserved = slots.max(1);
    }

    fn reserved(&self) -> u64 {
        self.reserved.min(self.slots.saturating_sub(2))
    }

    /// Whether appends may take `len` bytes, which then [are there](Self::allocate).
    #[must_use]
    pub(crate) fn has_room_for_appends(&self, len: u64) -> bool {
        let fits = !self.live.is_empty() && self.head.offset + len <= self.slot_bytes;
        fits || self.has_spare_file()
    }

    /// Whether a file is free beside the reserved ones.
    pub(super) fn has_spare_file(&self) -> bool {
        self.free.len() as u64 > self.reserved()
    }

    /// The file that is being written.
    pub(super) fn current_slot(&self) -> Option<u32> {
        self.live.back().map(|file| file.slot)
    }

    /// Whether a checkpoint could free a file.
    pub(super) fn has_finished_file(&self) -> bool {
        self.live.len() > 1
    }

    /// Where replay would begin.
    pub(super) fn tail(&self) -> Position {
        self.tail
    }

    /// Takes the oldest free file that `is_wanted` out of the ring, unless the ring has none to spare.
    pub(super) fn lend(&mut self, is_wanted: impl Fn(u32) -> bool) -> Option<u32> {
        let index = self.free.iter().position(|slot| is_wanted(*slot))?;
        let slot = self.has_spare_file().then(|| self.free.remove(index))??;
        self.lent.push(slot);
        self.assert_invariants();
        Some(slot)
    }

    /// Takes a [lent](Self::lend) file back. It is the next to be written.
    pub(super) fn take_back(&mut self, slot: u32) {
        self.lent.retain(|lent| *lent != slot);
        self.free.push_front(slot);
        self.assert_invariants();
    }

    /// Has the next group begin another file, if one is spare.
    ///
    /// The end of the old file is not noted, so that no checkpoint names the new one before its first group is
    /// written. Recovery expects that only after a full file.
    pub(super) fn leave_file(&mut self) {
        if self.has_spare_file() {
            self.begin_file();
        }
    }

    /// Moves the head to the next free file.
    fn begin_file(&mut self) {
        let slot = self.free.pop_front().expect("the caller has seen a free file");
        // The first block is the file's header.
        self.head = Position {
            seq: self.head.seq + 1,
            offset: BLOCK,
        };
        self.live.push_back(Live {
            seq: self.head.seq,
            slot,
            end: u64::MAX,
        });
        self.tail = self.tail.max(Position { seq: 1, offset: BLOCK });
        self.assert_invariants();
    }

    /// Allocates `len` bytes. `None` while no file is free: until [`release`](Self::release) or
    /// [`add_slot`](Self::add_slot).
    pub(crate) fn allocate(&mut self, len: u64) -> Option<Placement> {
        assert!(
            len.is_multiple_of(BLOCK) && len <= self.slot_bytes - BLOCK,
            "a group of {len} bytes does not fit a slot of {}",
            self.slot_bytes
        );
        let fits = !self.live.is_empty() && self.head.offset + len <= self.slot_bytes;
        if !fits {
            if self.free.is_empty() {
                return None;
            }
            if let Some(last) = self.live.back_mut() {
                last.end = self.head.offset;
            }
            self.begin_file();
        }
        let slot = self.live.back().expect("a slot was just ensured").slot;
        let position = self.head;
        self.head.offset += len;
        assert!(
            self.head.offset <= self.slot_bytes,
            "a group passes the end of its file: {self:?}"
        );
        Some(Placement { slot, position })
    }

    /// Where the next group after `position` is or will be. It is in the next file if `position` is
    /// the end of one: a replay from there does not need that file any more.
    #[must_use]
    pub(crate) fn group_after(&self, position: Position) -> Position {
        let is_end = |file: &Live| (file.seq, file.end) == (position.seq, position.offset);
        if self.live.iter().any(is_end) {
            return Position {
                seq: position.seq + 1,
                offset: BLOCK,
            };
        }
        // The file that it is the end of may be free by now.
        position.max(self.tail)
    }

    /// Frees the files before that of `tail`.
    pub fn release(&mut self, tail: Position) {
        self.tail = self.tail.max(tail);
        while let Some(file) = self.live.pop_front_if(|file| file.seq < tail.seq) {
            self.free.push_back(file.slot);
        }
        self.assert_invariants();
    }

    /// Bytes of files that are not free.
    #[must_use]
    pub(crate) fn used_bytes(&self) -> u64 {
        match self.live.len() as u64 {
            0 => 0,
            n => (n - 1) * self.slot_bytes + self.head.offset,
        }
    }

    /// Bytes from the tail to the head: what replay would read.
    #[must_use]
    pub(crate) fn needed_bytes(&self) -> u64 {
        (self.head.seq - self.tail.seq) * self.slot_bytes + self.head.offset - self.tail.offset
    }

    /// Bytes of the files that appends may use.
    #[must_use]
    pub(crate) fn capacity_for_appends(&self) -> u64 {
        (self.slots - self.reserved()) * self.slot_bytes
    }

    /// Bytes of all files.
    #[must_use]
    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.slots * self.slot_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_ring_gives_no_room_until_it_is_released() {
        let mut ring = Ring::new(4 * BLOCK);
        ring.add_slot(0);
        ring.add_slot(1);
        let first = ring.allocate(3 * BLOCK).expect("empty ring");
        let second = ring.allocate(2 * BLOCK).expect("second slot");
        assert_eq!((first.slot, second.slot), (0, 1));
        assert_eq!(ring.allocate(2 * BLOCK), None);
        ring.release(first.position);
        assert_eq!(ring.allocate(2 * BLOCK), None, "nothing lies before the first group");
        ring.release(second.position);
        assert_eq!((ring.needed_bytes(), ring.used_bytes()), (2 * BLOCK, 3 * BLOCK));
        let third = ring.allocate(2 * BLOCK).expect("slot 0 is free again");
        assert_eq!(third.slot, 0);
        assert!(third.position > second.position);
    }

    #[test]
    fn a_file_is_free_once_the_next_group_is_in_another() {
        let mut ring = Ring::new(4 * BLOCK);
        ring.add_slot(0);
        ring.add_slot(1);
        let first = ring.allocate(2 * BLOCK).expect("empty ring").position;
        let end = Position {
            offset: first.offset + 2 * BLOCK,
            ..first
        };
        assert_eq!(ring.group_after(end), end);
        let second = ring.allocate(2 * BLOCK).expect("second slot").position;
        assert_eq!(ring.group_after(first), first);
        assert_eq!(ring.group_after(end), second);
        ring.release(ring.group_after(end));
        assert_eq!(ring.used_bytes(), 3 * BLOCK);
    }

    #[test]
    fn positions_never_repeat() {
        let mut ring = Ring::new(8 * BLOCK);
        ring.add_slot(0);
        ring.add_slot(1);
        let mut last = Position::START;
        for _ in 0..100 {
            let p = ring.allocate(3 * BLOCK).expect("released each time").position;
            assert!(p > last);
            last = p;
            ring.release(p);
        }
    }
}
