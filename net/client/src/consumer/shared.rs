//! What the machine, its handle and its batches share, so that a record is read without the machine's
//! lock and without an allocation.

use std::sync::{
    Mutex, PoisonError,
    atomic::{AtomicBool, AtomicI64, AtomicU64},
};

use millrace_wire::kafka::compression::Unpacker;

use crate::typed::AlignedBuffer;

/// Buffers of each kind that are kept for later batches.
const SPARE_COUNT: usize = 4;
/// A buffer that has grown beyond this is freed with its batch, bytes.
const SPARE_BYTES: usize = 8 << 20;

/// The atomics guard no other data, so relaxed ordering is enough for all of them.
#[derive(Default)]
pub(super) struct ConsumerShared {
    /// The offset after the last record that the handle has handed out of the batch it borrows.
    pub(super) handed_out: AtomicI64,
    /// Tells the handle to come back to the machine before it hands out another record.
    pub(super) is_recalled: AtomicBool,
    pub(super) copied_values: AtomicU64,
    pub(super) aligned: Spares<AlignedBuffer>,
    pub(super) decompressors: Spares<Box<Decompressor>>,
}

#[derive(Default)]
pub(super) struct Decompressor {
    pub(super) unpacker: Unpacker,
    pub(super) output: Vec<u8>,
}

/// Buffers that no batch uses now.
#[derive(Default)]
pub(super) struct Spares<B>(Mutex<Vec<B>>);

impl<B: Default> Spares<B> {
    pub(super) fn take(&self) -> B {
        let spare = self.0.lock().unwrap_or_else(PoisonError::into_inner).pop();
        spare.unwrap_or_default()
    }

    pub(super) fn put(&self, capacity: usize, buffer: B) {
        let mut spares = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if capacity <= SPARE_BYTES && spares.len() < SPARE_COUNT {
            spares.push(buffer);
        }
    }
}
