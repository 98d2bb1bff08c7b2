//! Who may send the next request to a disk. This module does no I/O, and wakes no task itself.
//!
//! Invariants:
//!
//! - The waiting flows of a lane share it by cost, so none starves.
//! - A request counts only while its shard renews it, so a shard that stands still blocks no other.

use std::{task::Waker, time::Duration};

use millrace_load::{FairQueue, QueueKey};

use super::{
    load::{Activity, DiskLoad},
    request::{DiskRequest, Flow, LANES, Lane, Sample},
    throttle::{self, Throttle},
    window::{self, DiskWindow, PIECE_MAX, PIECE_MIN},
};

/// Time between two renewals of a request in flight, and between two checks of a waiting shard.
pub(super) const TICK: Duration = Duration::from_millis(5);
/// A request counts for so long after its grant or renewal.
const LEASE: Duration = Duration::from_millis(10);
/// Reads in flight for each shard while a journal is in use (kernel-notes.md#reads-beside-the-journal).
const READS_BESIDE_JOURNAL: u64 = 2;
/// Each such read may have [`PIECE_MIN`] for this much of the disk's base latency, so a shard can read about 1 GB/s at
/// any latency. If the disk is slower than that, the window admits less.
const LATENCY_PER_READ_PIECE: Duration = Duration::from_micros(250);

/// Names a request in its lane.
pub(super) type Ticket = QueueKey<Flow>;

#[derive(Debug)]
struct Held {
    ticket: Ticket,
    cost: u64,
    renewed: Duration,
}

#[derive(Debug)]
struct LaneQueue {
    held: Vec<Held>,
    waiting: FairQueue<Flow, Option<Waker>>,
}

impl Default for LaneQueue {
    fn default() -> Self {
        Self {
            held: Vec::new(),
            waiting: FairQueue::with_shares(Flow::shares),
        }
    }
}

impl LaneQueue {
    fn in_flight(&self) -> u64 {
        self.held.iter().map(|held| held.cost).sum()
    }

    fn is_empty(&self) -> bool {
        self.held.is_empty() && self.waiting.is_empty()
    }

    /// Whether the least window would have admitted all requests in flight.
    fn is_nearly_empty(&self) -> bool {
        let largest = self.held.iter().map(|held| held.cost).max();
        self.in_flight() - largest.unwrap_or(0) < window::MIN
    }

    fn remove(&mut self, ticket: Ticket) {
        self.waiting.withdraw(ticket);
        self.held.retain(|held| held.ticket != ticket);
    }
}

/// The budget of one disk.
///
/// Call order for a request: [`ask`](Self::ask), [`may_begin`](Self::may_begin), [`begin`](Self::begin),
/// [`renew`](Self::renew) every [`TICK`], [`end`](Self::end). Call [`grant`](Self::grant) after every change, and every
/// tick while a request waits.
#[derive(Debug)]
pub(super) struct DiskBudget {
    window: DiskWindow,
    throttle: Throttle,
    pub(super) load: DiskLoad,
    queues: [LaneQueue; LANES.len()],
    shards: u64,
    /// Whether a journal was in use on this disk when the last read or background write arrived.
    pub(super) is_journal_in_use: bool,
    /// When the last write ended.
    pub(super) written_at: Duration,
    pub(super) written_bytes: u64,
}

impl DiskBudget {
    pub(super) fn new(shards: usize) -> Self {
        Self {
            window: DiskWindow::new(shards),
            throttle: Throttle::default(),
            load: DiskLoad::default(),
            queues: Default::default(),
            shards: shards as u64,
            is_journal_in_use: false,
            written_at: Duration::ZERO,
            written_bytes: 0,
        }
    }

    fn queue(&mut self, lane: Lane) -> &mut LaneQueue {
        &mut self.queues[lane as usize]
    }

    /// Whether the disk keeps up, so that journal writes need not ask.
    pub(super) fn is_open(&self, now: Duration) -> bool {
        self.window.is_open() && !self.throttle.is_watching(now)
    }

    /// The bytes of one request: the disk has the next piece before it has ended the last.
    pub(super) fn piece(&self, now: Duration) -> u64 {
        (self.limit(Lane::Bulk, now) / 2 / PIECE_MIN * PIECE_MIN).clamp(PIECE_MIN, PIECE_MAX)
    }

    /// The bytes of a request's next piece. A journal write stands behind all earlier requests in the disk's queue, so
    /// reads stay small beside it. So does background work, while the disk has requests to spare.
    pub(super) fn piece_of(&self, request: DiskRequest, now: Duration) -> u64 {
        let piece = self.piece(now);
        if self.is_journal_in_use && request.lane == Lane::Read {
            piece.min(self.read_bytes_beside_journal())
        } else if self.is_journal_in_use && request.is_background() && self.is_open(now) {
            PIECE_MIN
        } else {
            piece
        }
    }

    fn read_bytes_beside_journal(&self) -> u64 {
        let pieces = self.window.base().div_duration_f64(LATENCY_PER_READ_PIECE) as u64;
        pieces.max(1) * PIECE_MIN
    }

    /// A journal write that has not asked was slow.
    pub(super) fn doubt(&mut self, now: Duration, sample: Sample) {
        self.window.doubt(now);
        if sample.delay() >= throttle::STALL {
            self.throttle.suspect(now);
        }
        self.note_written(now, sample);
    }

    fn note_written(&mut self, now: Duration, sample: Sample) {
        self.load.note_write(now, sample, now.saturating_sub(self.written_at));
        self.written_at = now;
        self.written_bytes += sample.bytes;
    }

    /// Forgets the window if a request arrives at an idle disk.
    pub(super) fn note_arrival(&mut self, now: Duration) {
        if self.queues.iter().all(LaneQueue::is_empty) {
            self.window.note_empty(now);
        }
    }

    /// Queues a request, whose bytes may be an estimate.
    pub(super) fn ask(&mut self, request: DiskRequest) -> Ticket {
        self.queue(request.lane)
            .waiting
            .push(request.flow, request.cost(), None)
    }

    /// Whether a request may begin. If not, `waker` is returned by the grant that lets it.
    pub(super) fn may_begin(&mut self, lane: Lane, ticket: Ticket, waker: &Waker) -> bool {
        let Some(waiting) = self.queue(lane).waiting.get_mut(ticket) else {
            return true;
        };
        *waiting = Some(waker.clone());
        false
    }

    /// Begins a request, even one that still waits. Returns whether it meets a nearly empty queue.
    pub(super) fn begin(&mut self, request: DiskRequest, ticket: Ticket, estimated_bytes: u64, now: Duration) -> bool {
        let correction = request.bytes.cast_signed() - estimated_bytes.cast_signed();
        let waiting = &mut self.queue(request.lane).waiting;
        let unpaid = waiting.withdraw(ticket).unwrap_or(0);
        waiting.charge(request.flow, unpaid.cast_signed() + correction);
        if request.lane == Lane::Bulk {
            self.throttle.charge(now, correction);
        }
        self.renew(request, ticket, now);
        // A larger request is a queue in itself.
        let is_small = request.bytes <= PIECE_MIN || self.window.limit(now) == window::MIN;
        let others = &self.queues[Lane::Quiet as usize..Lane::Sync as usize];
        let is_alone = is_small && others.iter().all(LaneQueue::is_nearly_empty);
        let in_flight = self.queue(request.lane).in_flight();
        self.window.note_begun(now, in_flight, is_alone);
        is_alone
    }

    pub(super) fn renew(&mut self, request: DiskRequest, ticket: Ticket, now: Duration) {
        let queue = self.queue(request.lane);
        queue.remove(ticket);
        queue.held.push(Held {
            ticket,
            cost: request.cost(),
            renewed: now,
        });
    }

    /// Ends a request, or gives it up.
    pub(super) fn end(&mut self, request: DiskRequest, ticket: Ticket, now: Duration, sample: Option<Sample>) {
        self.queue(request.lane).remove(ticket);
        // The latency of a flush depends on the writes before it.
        let Some(sample) = sample.filter(|sample| sample.bytes > 0) else {
            return;
        };
        if request.lane != Lane::Read {
            let bulk_cost = if request.lane == Lane::Bulk { request.cost() } else { 0 };
            self.throttle.observe(now, sample, bulk_cost, self.window.base());
            self.note_written(now, sample);
        }
        // Reads may have a cap of their own, and would then hide a queue of writes.
        let is_writing = now < self.written_at + super::IN_USE || !self.queue(Lane::Bulk).is_empty();
        if request.lane != Lane::Read || !is_writing {
            self.window.observe(now, sample);
        }
        self.window.shrink_to(self.throttle.window(now));
    }

    /// Lets all requests begin that may, and returns the tasks to wake.
    #[must_use]
    pub(super) fn grant(&mut self, now: Duration) -> Vec<Waker> {
        let mut woken = Vec::new();
        for lane in LANES {
            let limit = self.limit(lane, now);
            let queue = &mut self.queues[lane as usize];
            queue.held.retain(|held| now < held.renewed + LEASE);
            while queue.in_flight() < limit
                && (lane != Lane::Bulk || self.throttle.allows_bulk(now))
                && let Some(next) = queue.waiting.pop()
            {
                queue.held.push(Held {
                    ticket: next.key,
                    cost: next.cost,
                    renewed: now,
                });
                if lane == Lane::Bulk {
                    self.throttle.charge(now, next.cost.cast_signed());
                }
                woken.extend(next.item);
            }
        }
        self.load.observe(now, self.activity(), self.written_bytes);
        woken
    }

    fn activity(&self) -> Activity {
        let writes = &self.queues[..=Lane::Bulk as usize];
        if writes.iter().all(LaneQueue::is_empty) {
            Activity::Idle
        } else if writes.iter().all(|queue| queue.waiting.is_empty()) {
            Activity::InFlight
        } else {
            Activity::Waiting
        }
    }

    /// A request begins while its lane has less than this cost in flight.
    fn limit(&self, lane: Lane, now: Duration) -> u64 {
        match lane {
            Lane::Urgent => u64::MAX,
            Lane::Quiet if self.throttle.is_throttled(now) => window::MIN,
            Lane::Read if self.is_journal_in_use => self
                .window
                .limit(now)
                .min(READS_BESIDE_JOURNAL * self.shards * self.read_bytes_beside_journal()),
            Lane::Quiet | Lane::Bulk | Lane::Read => self.window.limit(now),
            Lane::Sync => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const START: Duration = Duration::ZERO;

    /// Two such requests fill the first window.
    fn large(lane: Lane, flow: Flow) -> DiskRequest {
        let bytes = PIECE_MAX;
        DiskRequest { lane, flow, bytes }
    }

    fn ask(budget: &mut DiskBudget, request: DiskRequest, count: usize) -> Vec<Ticket> {
        (0..count).map(|_| budget.ask(request)).collect()
    }

    fn begun(budget: &mut DiskBudget, lane: Lane, tickets: &[Ticket], now: Duration) -> Vec<bool> {
        drop(budget.grant(now));
        let may_begin = |ticket: &Ticket| budget.may_begin(lane, *ticket, Waker::noop());
        tickets.iter().map(may_begin).collect()
    }

    #[test]
    fn a_flow_is_served_in_order_and_only_the_next_request_is_woken() {
        let mut budget = DiskBudget::new(1);
        let request = large(Lane::Quiet, Flow::Other);
        let tickets = ask(&mut budget, request, 5);
        assert_eq!(
            begun(&mut budget, Lane::Quiet, &tickets, START),
            [true, true, false, false, false]
        );
        // The third gives up, as a shard does that goes offline.
        budget.end(request, tickets[2], START, None);
        assert!(budget.grant(START).is_empty());
        budget.end(request, tickets[1], START, None);
        assert_eq!(budget.grant(START).len(), 1);
        assert_eq!(begun(&mut budget, Lane::Quiet, &tickets[3..], START), [true, false]);
    }

    #[test]
    fn flows_get_their_shares_however_many_requests_they_queue() {
        let mut budget = DiskBudget::new(1);
        let flows = [
            (Flow::Topic(Uuid::nil()), 100),
            (Flow::Topic(Uuid::max()), 10),
            (Flow::WriteBack, 20),
        ];
        let tickets = flows.map(|(flow, count)| ask(&mut budget, large(Lane::Bulk, flow), count));
        (0..10).for_each(|round| drop(budget.grant(LEASE * round)));
        let begun = tickets.map(|tickets| begun(&mut budget, Lane::Bulk, &tickets, LEASE * 9));
        assert_eq!(begun.map(|all| all.iter().filter(|one| **one).count()), [5, 5, 10]);
    }

    #[test]
    fn urgent_writes_never_wait_and_no_lane_waits_for_another() {
        let mut budget = DiskBudget::new(1);
        let urgent = ask(&mut budget, large(Lane::Urgent, Flow::Pinned), 5);
        assert_eq!(begun(&mut budget, Lane::Urgent, &urgent, START), [true; 5]);
        for lane in [Lane::Bulk, Lane::Read, Lane::Quiet] {
            let tickets = ask(&mut budget, large(lane, Flow::Other), 3);
            assert_eq!(begun(&mut budget, lane, &tickets, START), [true, true, false]);
        }
    }

    #[test]
    fn reads_and_background_writes_give_way_to_a_journal_in_use() {
        let mut budget = DiskBudget::new(1);
        let mut read = large(Lane::Read, Flow::Pinned);
        let requests = [
            read,
            large(Lane::Bulk, Flow::WriteBack),
            large(Lane::Bulk, Flow::LateWriteBack),
        ];
        assert_eq!(requests.map(|request| budget.piece_of(request, START)), [PIECE_MAX; 3]);
        budget.is_journal_in_use = true;
        assert_eq!(
            requests.map(|request| budget.piece_of(request, START)),
            [PIECE_MIN, PIECE_MIN, PIECE_MAX]
        );
        read.bytes = PIECE_MIN;
        let tickets = ask(&mut budget, read, 3);
        assert_eq!(begun(&mut budget, Lane::Read, &tickets, START), [true, true, false]);
    }

    #[test]
    fn a_slow_disk_keeps_its_window_full_and_a_shard_that_stands_still_does_not() {
        let mut budget = DiskBudget::new(1);
        let request = large(Lane::Bulk, Flow::Other);
        let tickets = ask(&mut budget, request, 4);
        assert_eq!(begun(&mut budget, Lane::Bulk, &tickets[2..], START), [false; 2]);
        budget.renew(request, tickets[1], TICK);
        assert_eq!(begun(&mut budget, Lane::Bulk, &tickets[2..], LEASE), [true, false]);
        // The late end of a request that no longer counts frees no room.
        budget.end(request, tickets[0], LEASE, None);
        assert_eq!(begun(&mut budget, Lane::Bulk, &tickets[3..], LEASE), [false]);
    }
}
