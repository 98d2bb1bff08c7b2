//! Contents of simulated files: written, durable, and after a power cut.

use std::{collections::BTreeMap, ops::Range};

use super::SimRng;
use crate::format::layout::BLOCK;

#[derive(Default, Clone)]
pub(super) struct Inode {
    /// Durable bytes.
    pub durable: Vec<u8>,
    /// Number of the write of each durable block.
    durable_writes: BTreeMap<u64, u64>,
    /// Bytes as reads see them.
    pub current: Vec<u8>,
    /// Blocks that are not durable, with the number of their last write.
    pub dirty: BTreeMap<u64, u64>,
    /// A flush of the whole file system has lost writes of this file. As on Linux, the file's next flush fails too.
    pub has_unreported_loss: bool,
}

impl Inode {
    /// Applies a write, not durably.
    pub(super) fn put(&mut self, write: u64, bytes: &[u8], position: u64) {
        put(&mut self.current, bytes, position);
        self.dirty.extend(blocks(bytes, position).map(|block| (block, write)));
    }

    /// Makes a write durable, unless a later one of its block is.
    pub(super) fn put_durably(&mut self, write: u64, bytes: &[u8], position: u64) {
        for (block, bytes) in blocks(bytes, position).zip(bytes.chunks(BLOCK as usize)) {
            if self.durable_writes.get(&block).is_none_or(|last| *last < write) {
                put(&mut self.durable, bytes, block * BLOCK);
                self.durable_writes.insert(block, write);
            }
            if self.dirty.get(&block).is_some_and(|last| *last <= write) {
                self.dirty.remove(&block);
            }
        }
    }

    /// The blocks that are not durable.
    fn dirty_blocks(&self) -> impl Iterator<Item = (u64, &[u8], usize)> {
        self.dirty.iter().filter_map(|(block, write)| {
            let start = (block * BLOCK) as usize;
            let end = (start + BLOCK as usize).min(self.current.len());
            (start < end).then(|| (*write, &self.current[start..end], start))
        })
    }

    /// Begins a flush: returns what it makes durable.
    pub(super) fn begin_flush(&self) -> Flush {
        let blocks = self.dirty_blocks();
        Flush(blocks.map(|(write, bytes, at)| (write, bytes.to_vec(), at)).collect())
    }

    /// Ends a flush.
    pub(super) fn flushed(&mut self, flush: &Flush) {
        for (write, bytes, position) in &flush.0 {
            self.put_durably(*write, bytes, *position as u64);
        }
    }

    /// A failed flush. As on Linux the writes that it covers are lost, and the next flush succeeds.
    pub(super) fn lost(&mut self) {
        self.dirty.clear();
        self.current = self.durable.clone();
    }

    /// The file after a power cut: each block that is not durable is written, not written or torn.
    pub(super) fn after_power_cut<'a>(&self, submitted: impl Iterator<Item = &'a Submitted>, rng: &mut SimRng) -> Self {
        let mut bytes = self.durable.clone();
        let mut leave = |block: &[u8], position: usize| {
            let keep = kept(rng, block.len());
            if keep > 0 {
                bytes.resize(bytes.len().max(position + block.len()), 0);
                bytes[position..position + keep].copy_from_slice(&block[..keep]);
            }
        };
        for write in submitted {
            for (n, block) in write.bytes.chunks(BLOCK as usize).enumerate() {
                leave(block, write.position as usize + n * BLOCK as usize);
            }
        }
        for (_, bytes, position) in self.dirty_blocks() {
            leave(bytes, position);
        }
        Self {
            current: bytes.clone(),
            durable: bytes,
            ..Self::default()
        }
    }
}

/// The blocks that a flush covers: number of the last write, bytes, position.
pub(super) struct Flush(Vec<(u64, Vec<u8>, usize)>);

/// A write in flight.
#[derive(Clone)]
pub(super) struct Submitted {
    pub inode: u64,
    pub position: u64,
    pub bytes: Vec<u8>,
}

/// Bytes of a block that are written when the power is cut.
fn kept(rng: &mut SimRng, len: usize) -> usize {
    match rng.below(4) {
        0 => 0,
        1 => (rng.below(8) as usize * 512).min(len),
        _ => len,
    }
}

fn put(bytes: &mut Vec<u8>, buf: &[u8], position: u64) {
    let at = position as usize;
    bytes.resize(bytes.len().max(at + buf.len()), 0);
    bytes[at..at + buf.len()].copy_from_slice(buf);
}

fn blocks(buf: &[u8], position: u64) -> Range<u64> {
    position / BLOCK..(position + buf.len() as u64).div_ceil(BLOCK)
}
