//! Chooses and locks the records of a read that a worker gets.

use std::ops::Range;

use millrace_engine::{Offset, sync::Usage};

use super::{
    Holder, SharePartition,
    runs::{Run, RunState},
};

/// The limits of one share fetch.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// The session that gets the locks.
    pub holder: Holder,
    /// Most records. The last batch is completed beyond that, unless `is_record_limit`.
    pub max_records: usize,
    /// Whether `max_records` is exact (KIP-1206).
    pub is_record_limit: bool,
    /// The response already has records of another partition, so it gets no suspect ones.
    pub has_other_records: bool,
}

/// The offsets and batches that a read of the log has returned.
#[derive(Clone, Debug)]
pub struct Supply {
    /// The offsets that were read, from one that [`SharePartition::acquirable`] has returned.
    pub offsets: Range<Offset>,
    /// The batches with records to deliver, ascending; the first may begin earlier. All other
    /// offsets are holes: markers, aborted transactions, or batches that compaction has removed.
    pub batches: Vec<Range<Offset>>,
}

/// Records that a worker has locked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acquired {
    /// Their offsets. Compaction may have removed some from their batch; the worker reports those.
    pub offsets: Range<Offset>,
    /// The delivery count, including this delivery.
    pub delivery_count: i16,
    /// The records are near the delivery limit, so the response must get no further records.
    pub is_suspect: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Lock,
    Skip,
}

/// The offsets that an acquisition will lock or skip, and its remaining limits.
struct Plan {
    actions: Vec<(Range<Offset>, Action)>,
    max_records: usize,
    is_record_limit: bool,
    has_other_records: bool,
    taken: usize,
    /// The end of the batch from which records were last taken.
    batch_end: Offset,
    /// Records taken from that batch.
    taken_of_batch: usize,
    /// The delivery count of the records taken, if they are suspect.
    suspect_count: Option<i16>,
    /// Locks left under [`ShareLimits::locks_max`](super::ShareLimits::locks_max).
    free_locks: usize,
    /// Runs left under [`ShareLimits::runs_max`](super::ShareLimits::runs_max).
    free_runs: usize,
}

impl Plan {
    fn add(&mut self, offsets: Range<Offset>, action: Action) {
        match self.actions.last_mut() {
            Some((last, kind)) if *kind == action && last.end == offsets.start => last.end = offsets.end,
            _ => self.actions.push((offsets, action)),
        }
    }
}

impl SharePartition {
    /// The offset to read next, and roughly how many records could be acquired. `None` while the
    /// limits allow no more. The log may end before that offset.
    #[must_use]
    pub fn acquirable(&self) -> Option<(Offset, usize)> {
        let count = self
            .free_locks()
            .min(self.runs.tally().available.saturating_add(self.acquirable_new()));
        (count > 0).then(|| (self.runs.available_from(self.runs.start()).first, count))
    }

    /// As [`acquirable`](Self::acquirable), for a log that ends at `log_end`. With a backoff, retries and new records
    /// take turns: the retries that are due may be many, and go out one by one near the delivery limit.
    #[must_use]
    pub fn next_read(&self, log_end: Offset) -> Option<(Offset, usize)> {
        let new_count = self.acquirable_new();
        if self.is_turn_of_new && new_count > 0 && self.runs.end() < log_end {
            return Some((self.runs.end(), new_count));
        }
        self.acquirable().filter(|(next, _)| *next < log_end)
    }

    /// The runs that count toward [`ShareLimits::runs_max`](super::ShareLimits::runs_max). Each unfinished record
    /// counts as a run, since acknowledgements can make it one.
    #[must_use]
    pub fn run_usage(&self) -> Usage {
        let tally = self.runs.tally();
        Usage {
            used: (tally.unfinished() + tally.finished_runs) as u64,
            limit: self.limits.runs_max as u64,
        }
    }

    fn acquirable_new(&self) -> usize {
        self.free_locks().min(self.free_runs()).min(self.likely_due())
    }

    fn free_locks(&self) -> usize {
        let tally = self.runs.tally();
        self.limits.locks_max.saturating_sub(tally.locked + tally.archiving)
    }

    fn free_runs(&self) -> usize {
        let usage = self.run_usage();
        match self.writes.is_stalled() {
            true => 0,
            false => usage.limit.saturating_sub(usage.used) as usize,
        }
    }

    /// Locks the first available records of `supply`, and archives the holes on the way.
    pub fn acquire(&mut self, now_ms: i64, demand: Demand, supply: &Supply) -> Vec<Acquired> {
        let plan = self.plan(demand, supply);
        let until_ms = now_ms + self.limits.lock_ms;
        let (end_before, deliveries_max) = (self.runs.end(), self.limits.deliveries_max.max(1));
        let mut counts = self.counts.borrow_mut();
        let mut acquired: Vec<Acquired> = Vec::new();
        self.runs.change(&plan.actions, |run, action| {
            if *action == Action::Skip {
                return run.set(RunState::Archived);
            }
            assert!(
                run.state == RunState::Available && run.delivery_count < deliveries_max,
                "{run:?} is acquired, with a limit of {deliveries_max} deliveries"
            );
            counts.delivered += run.len() as u64;
            counts.redelivered += if run.delivery_count > 0 { run.len() as u64 } else { 0 };
            let holder = demand.holder;
            run.state = RunState::Acquired { holder, until_ms };
            run.delivery_count += 1;
            run.delivery_size = u16::try_from(plan.taken).unwrap_or(u16::MAX);
            match acquired.last_mut() {
                Some(last) if last.offsets.end == run.first && last.delivery_count == run.delivery_count => {
                    last.offsets.end = run.end;
                }
                _ => acquired.push(Acquired {
                    offsets: run.first..run.end,
                    delivery_count: run.delivery_count,
                    is_suspect: plan.suspect_count.is_some(),
                }),
            }
        });
        assert!(
            !self.writes.is_stalled() || self.runs.end() == end_before,
            "offsets from {end_before} on are acquired while writes fail: {acquired:?}"
        );
        if !acquired.is_empty() {
            self.is_turn_of_new = self.waits.backoff_ms > 0 && self.runs.end() == end_before;
            self.next_expiry_ms = Some(self.next_expiry_ms.map_or(until_ms, |next| next.min(until_ms)));
        }
        acquired
    }

    fn plan(&self, demand: Demand, supply: &Supply) -> Plan {
        let mut plan = Plan {
            actions: Vec::new(),
            max_records: demand.max_records,
            is_record_limit: demand.is_record_limit,
            has_other_records: demand.has_other_records,
            taken: 0,
            batch_end: Offset::MIN,
            taken_of_batch: 0,
            suspect_count: None,
            free_locks: self.free_locks(),
            free_runs: self.free_runs(),
        };
        let mut batches = supply.batches.iter().peekable();
        let mut at = supply.offsets.start.min(self.runs.end());
        loop {
            let mut run = self.runs.available_from(at);
            run.end = run.end.min(supply.offsets.end);
            if run.first >= run.end || run.first < supply.offsets.start {
                return plan;
            }
            let is_new = run.first >= self.runs.end();
            while batches.next_if(|batch| batch.end <= run.first).is_some() {}
            match batches.peek() {
                Some(batch) if batch.start <= run.first => {
                    run.end = run.end.min(batch.end);
                    let count = self.take(&mut plan, &run, batch.end, is_new);
                    if count > 0 {
                        plan.add(run.first..run.first + count as i64, Action::Lock);
                    }
                    if count < run.len() {
                        return plan;
                    }
                }
                _ if is_new && plan.free_runs == 0 => return plan,
                next => {
                    run.end = next.map_or(run.end, |batch| batch.start.min(run.end));
                    plan.free_runs -= usize::from(is_new);
                    plan.add(run.first..run.end, Action::Skip);
                }
            }
            at = run.end;
        }
    }

    /// How many records the plan takes of an available run within one batch.
    fn take(&self, plan: &mut Plan, run: &Run, batch_end: Offset, is_new: bool) -> usize {
        let suspect_size = self.suspect_size(run);
        let suspect_count = suspect_size.map(|_| run.delivery_count);
        if (plan.taken > 0 || plan.has_other_records) && suspect_count != plan.suspect_count {
            return 0;
        }
        if let Some(size) = suspect_size {
            plan.max_records = plan.max_records.min(size);
            plan.is_record_limit = true;
        }
        let mut allowed = plan.max_records.saturating_sub(plan.taken).min(plan.free_locks);
        if batch_end != plan.batch_end {
            plan.taken_of_batch = 0;
        }
        if !plan.is_record_limit && (allowed > 0 || batch_end == plan.batch_end) {
            // A batch is sent whole anyway, so it is split only if it alone exceeds the locks.
            allowed = self.limits.locks_max.saturating_sub(plan.taken_of_batch);
        }
        let mut count = run.len().min(allowed);
        if is_new {
            count = count.min(plan.free_runs);
            plan.free_runs -= count;
        }
        plan.free_locks = plan.free_locks.saturating_sub(count);
        plan.taken += count;
        plan.taken_of_batch += count;
        plan.batch_end = batch_end;
        plan.suspect_count = suspect_count;
        count
    }

    /// Records that have used half their deliveries are *suspect*: one of them may crash workers.
    /// They are delivered apart from others, half as many each time, and alone at the last attempt,
    /// so that only that one is given up. Returns how many are delivered together, or `None` if the
    /// run is not suspect.
    fn suspect_size(&self, run: &Run) -> Option<usize> {
        let deliveries_max = self.limits.deliveries_max;
        if run.delivery_count < deliveries_max - deliveries_max / 2 {
            return None;
        }
        let is_last = run.delivery_count + 1 >= deliveries_max;
        Some(if is_last {
            1
        } else {
            usize::from(run.delivery_size / 2).max(1)
        })
    }
}
