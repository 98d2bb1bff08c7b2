//! Which failed records a flush reports.
//!
//! The first flush of any handle reports every failure, because the handle that sent a record may
//! be gone. Beyond that, each handle learns of its own failures. For this a handle gets one of 64
//! slots, and each batch has a bit for the slots that have records in it. Handles that share a
//! slot may also learn of each other's failures.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use crate::error::{Error, ProduceError};

const SLOTS: u32 = u64::BITS;
const NO_SLOT: u32 = u32::MAX;

/// One handle's state. It is used under the producer's lock, so relaxed ordering is enough.
#[derive(Debug)]
pub(super) struct Sender {
    /// Taken with the first record.
    slot: AtomicU32,
    /// The slot's failed records when the handle last flushed, or took the slot.
    seen: AtomicU64,
}

/// A [`Sender`] as a flush found it at its start. Flushes of one handle that overlap all report.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    slot: u32,
    records: u64,
}

#[derive(Clone, Debug, Default)]
struct Slot {
    records: u64,
    /// `records` at the last abort, after which the application knows that none of them count.
    aborted: u64,
    /// The first failure since a handle of the slot last reported one, or else that one.
    first: Option<Error>,
    is_reported: bool,
}

#[derive(Debug, Default)]
pub(super) struct Failures {
    /// The first failure that no flush has reported, and the records that have failed since then.
    unreported: Option<(Error, u64)>,
    slots: Vec<Slot>,
    next_slot: u32,
}

impl Default for Sender {
    fn default() -> Self {
        Self {
            slot: AtomicU32::new(NO_SLOT),
            seen: AtomicU64::new(0),
        }
    }
}

impl Sender {
    pub(super) fn seen(&self) -> Seen {
        let (slot, records) = (self.slot.load(Relaxed), self.seen.load(Relaxed));
        Seen { slot, records }
    }
}

impl Failures {
    /// The bit that marks a batch with records of this handle.
    #[inline]
    pub(super) fn bit_of(&mut self, sender: &Sender) -> u64 {
        if sender.slot.load(Relaxed) == NO_SLOT {
            self.take_slot(sender);
        }
        1 << sender.slot.load(Relaxed)
    }

    #[cold]
    fn take_slot(&mut self, sender: &Sender) {
        let slot = self.next_slot;
        self.next_slot = (slot + 1) % SLOTS;
        if self.slots.len() == slot as usize {
            self.slots.push(Slot::default());
        }
        sender.slot.store(slot, Relaxed);
        sender.seen.store(self.slots[slot as usize].records, Relaxed);
    }

    /// Counts a failed batch, which has the bits `senders`.
    pub(super) fn add(&mut self, senders: u64, records: u64, error: &Error) {
        self.unreported.get_or_insert_with(|| (error.clone(), 0)).1 += records;
        for (_, slot) in self
            .slots
            .iter_mut()
            .enumerate()
            .filter(|(bit, _)| senders >> bit & 1 == 1)
        {
            slot.records += records;
            if std::mem::take(&mut slot.is_reported) || slot.first.is_none() {
                slot.first = Some(error.clone());
            }
        }
    }

    /// Fails if records have failed that no flush has reported.
    pub(super) fn report(&mut self) -> Result<(), Error> {
        (self.unreported.take()).map_or(Ok(()), |(first, records)| Err(incomplete(records, first)))
    }

    /// Fails if batches with a handle's records have failed since `seen`.
    pub(super) fn report_to(&mut self, sender: &Sender, seen: Seen) -> Result<(), Error> {
        let Some(slot) = self.slots.get_mut(seen.slot as usize) else {
            return Ok(());
        };
        sender.seen.store(slot.records, Relaxed);
        match (slot.records - seen.records.max(slot.aborted), &slot.first) {
            (records @ 1.., Some(first)) => {
                slot.is_reported = true;
                Err(incomplete(records, first.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Forgets all failures, since their transaction is aborted.
    pub(super) fn clear(&mut self) {
        self.unreported = None;
        for slot in &mut self.slots {
            (slot.aborted, slot.first) = (slot.records, None);
        }
    }
}

fn incomplete(records: u64, first: Error) -> Error {
    let first = Box::new(first);
    ProduceError::Incomplete { records, first }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_handle_misses_its_failure_however_many_share_a_slot() {
        let mut failures = Failures::default();
        let senders: Vec<Sender> = (0..3 * SLOTS).map(|_| Sender::default()).collect();
        let bits: Vec<u64> = senders.iter().map(|sender| failures.bit_of(sender)).collect();
        for failed in [5, 5 + SLOTS as usize] {
            failures.add(bits[failed], 1, &Error::Closed);
        }
        let mut told = || -> Vec<usize> {
            let is_told = |(_, sender): &(usize, &Sender)| failures.report_to(sender, sender.seen()).is_err();
            senders
                .iter()
                .enumerate()
                .filter(is_told)
                .map(|(index, _)| index)
                .collect()
        };
        assert_eq!(told(), [5, 69, 133]);
        assert!(told().is_empty());
    }

    #[test]
    fn a_new_handle_and_an_abort_leave_earlier_failures_behind() {
        let (mut failures, old, new) = (Failures::default(), Sender::default(), Sender::default());
        let bit = failures.bit_of(&old);
        failures.add(bit, 1, &Error::Closed);
        failures.next_slot = 0;
        assert_eq!(failures.bit_of(&new), bit);
        assert!(failures.report_to(&new, new.seen()).is_ok());
        failures.clear();
        assert!(failures.report().and(failures.report_to(&old, old.seen())).is_ok());
    }
}
