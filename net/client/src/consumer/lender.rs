//! Hands out the records of one batch without the machine's lock, and stops at a record of another layout.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use super::{batch::Batch, event::Event, machine::ConsumerMachine, record::Record, shared::ConsumerShared};
use crate::{
    error::{Error, RefusedRecord},
    typed::Readable,
};

/// A partition that is stopped at a refused record is fetched again after this time, which repeats
/// the error.
pub(super) const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Lender<T> {
    pub(super) batch: Option<Batch<T>>,
    shared: Arc<ConsumerShared>,
    pub(super) skips_validation: bool,
    /// The offset of the batch's record that was just refused. It does not count as handed out.
    refused: Option<i64>,
}

/// What a call returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    /// Only records. A loss of partitions is an error, and other events are passed over.
    Record,
    RecordOrEvent,
    BatchOrEvent,
}

/// What an exchange with the machine gave: an event without data, or else a batch that the lender has now.
pub(super) type Exchanged = Result<Option<Event<()>>, Error>;

impl<T: Readable> Lender<T> {
    pub(super) fn new(shared: Arc<ConsumerShared>) -> Self {
        Self {
            batch: None,
            shared,
            skips_validation: false,
            refused: None,
        }
    }

    #[inline]
    pub(super) fn has_record(&mut self) -> bool {
        let is_held_back = T::STOPS_AT_OTHERS && self.refused.is_some() || self.shared.is_recalled.load(Relaxed);
        !is_held_back && self.batch.as_mut().is_some_and(Batch::has_next)
    }

    #[inline]
    pub(super) fn take(&mut self) -> Result<Record<'_, T>, Error> {
        let batch = self.batch.as_mut().expect("has_record has found one");
        batch.take(|next_offset, is_refused| match is_refused {
            true => self.refused = Some(next_offset - 1),
            false => self.shared.handed_out.store(next_offset, Relaxed),
        })
    }

    /// Continues after the record that was just refused. False if that is not this one, or if its
    /// batch is recalled.
    pub(super) fn skip(&mut self, record: &RefusedRecord) -> bool {
        let partition = self.batch.as_ref().map(Batch::partition);
        let is_at_hand = self.refused == Some(record.offset)
            && partition.is_some_and(|it| it.topic == record.topic && it.partition == record.partition)
            && !self.shared.is_recalled.load(Relaxed);
        if is_at_hand {
            self.refused = None;
            self.shared.handed_out.store(record.offset + 1, Relaxed);
        }
        is_at_hand
    }

    /// Stops the partition at the record that was just refused, if there is one.
    pub(super) fn report_refusal(&mut self, machine: &mut ConsumerMachine) {
        if let Some(offset) = self.refused.take() {
            self.batch = None;
            machine.cut_loan_at(offset, REFUSAL_PAUSE);
        }
    }

    /// Gives the batch back, and borrows the next one unless another event comes first.
    pub(super) fn exchange(&mut self, machine: &mut ConsumerMachine, unit: Unit) -> Option<Exchanged> {
        self.report_refusal(machine);
        let event = machine.exchange(self.batch.take().map(Batch::typed), unit != Unit::BatchOrEvent)?;
        Some(event.and_then(|event| match event.into_data() {
            Ok(batch) => {
                let batch = self.batch.insert(batch.typed());
                if self.skips_validation {
                    // SAFETY: the application has called `Consumer::skip_validation`.
                    unsafe { batch.skip_validation() };
                }
                Ok(None)
            }
            Err(Event::Lost(_)) if unit == Unit::Record => Err(machine.last_loss()),
            Err(event) => Ok(Some(event)),
        }))
    }
}
