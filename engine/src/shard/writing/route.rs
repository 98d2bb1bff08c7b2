//! Chooses a batch's way to the disk.
//!
//! Invariant: batches share a block only if they reach their segment in the same group of writes.

use std::time::Duration;

use crate::{
    device::Runs,
    format::{
        batch::{BatchHeader, PayloadFormat},
        layout::Features,
    },
    host::Host,
    shard::{Shard, partition::Partition},
};

/// For so long large batches go straight to their segments once the journal had too little room.
/// While the disk is the limit, trying the journal again costs half a ring of writes.
const DIRECT_TIME: Duration = Duration::from_secs(10);
/// A partition writes runs for so long after it has had enough batches in flight for one.
const RUNS_TIME: Duration = Duration::from_secs(1);
/// A shorter batch begins no run: the journal gets its header in any case.
const FIRST_BYTES_MIN: u64 = 1 << 10;
/// A run ends once it has so many bytes.
const RUN_BYTES: u64 = 256 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// Through the journal, from where write-back copies the batch.
    Journal,
    /// Straight to the segment, in blocks of its own.
    Alone,
    /// Straight to the segment, with the batches that arrive until the disk has room.
    Run,
}

impl<H: Host> Shard<H> {
    /// Says when this shard writes runs.
    pub fn set_runs(&self, runs: Runs) {
        self.0.disk.runs.set(runs);
    }

    /// Routes the next batch of a partition, and begins or ends a run for it.
    pub(super) fn route(&self, partition: &Partition, header: &BatchHeader) -> Route {
        let run = &partition.run;
        let route = if self.goes_to_segment(header) {
            Route::Alone
        } else if self.0.disk.wants_runs()
            && header.format == PayloadFormat::KafkaV2
            && self.fits_run(partition, header)
        {
            Route::Run
        } else {
            Route::Journal
        };
        if route != Route::Run || run.bytes.get() >= RUN_BYTES {
            partition.end_run();
        }
        if route == Route::Run {
            self.0.journal.require(Features::RUNS);
            if run.bytes.get() == 0 {
                partition.state.borrow_mut().close_block();
            }
            run.bytes.update(|bytes| bytes + header.stored_len());
        }
        route
    }

    /// Whether a run is open, or is likely to become long enough to pay for its request.
    fn fits_run(&self, partition: &Partition, header: &BatchHeader) -> bool {
        let run = &partition.run;
        let now = self.0.host.turn_uptime();
        let may_begin = header.stored_len() >= FIRST_BYTES_MIN;
        if may_begin && now + RUNS_TIME / 2 >= run.likely_until.get() {
            let enough = self.0.config.direct_bytes_min as u64 / 4 * 3;
            let in_flight = partition.bytes_behind(partition.status().durable_end).appended;
            if in_flight + header.stored_len() >= enough {
                run.likely_until.set(now + RUNS_TIME);
            }
        }
        run.bytes.get() > 0 || may_begin && now < run.likely_until.get()
    }

    /// Large batches go to the journal while it has plenty of room: one flush for those of all
    /// partitions. Where write-back falls behind they go straight to their segments, so that they are
    /// written once, and no append has to wait for write-back.
    fn goes_to_segment(&self, header: &BatchHeader) -> bool {
        let inner = &self.0;
        let len = header.stored_len();
        if (header.payload_len as usize) < inner.config.direct_bytes_min {
            return len > inner.journal.record_bytes_max();
        }
        // Elections must not wait for a share of the disk.
        if header.format == PayloadFormat::Metadata {
            return !inner.journal.fits_group(len);
        }
        // The journal writes a batch in one request, behind which quiet topics would wait.
        if !inner.journal.fits_group(len) || len > inner.disk.device.journal_piece() {
            return true;
        }
        let now = inner.host.uptime();
        if !inner.journal.has_plenty_of_room(len) || inner.journal.is_behind() {
            inner.direct_until.set(now + DIRECT_TIME);
        }
        now < inner.direct_until.get() || inner.disk.wants_direct_writes()
    }
}
