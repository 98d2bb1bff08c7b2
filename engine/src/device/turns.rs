//! Who may send the next request to a disk. This module does no I/O, and wakes no task itself.
//!
//! Invariants:
//!
//! - Turns of one [`Lane`] are granted in the order of the requests, so no shard starves.
//! - A turn that is held for too long no longer counts, so a shard that stands still blocks no other.
//! - A request that has waited for too long goes without a turn.

use std::{collections::VecDeque, task::Waker, time::Duration};

use super::depth::{self, Depth, Sample};

/// The least time for which a turn counts, and the time between two checks of a waiting shard.
pub(super) const HOLD_MIN: Duration = Duration::from_millis(10);
/// On a slow disk, a turn counts for so many times the recent latency.
const HOLD_LATENCIES: u32 = 4;
/// Longest wait for a turn. It bounds what a wrong depth costs, and how much later a shard notices a
/// hanging disk.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// Both limits for a flush of the file system, which writes the metadata of many files.
const SYNC_MAX: Duration = Duration::from_secs(1);

/// A kind of request. Each has its own turns, so none starves another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lane {
    /// Journal writes.
    Journal,
    /// Journal writes that never wait. They take no turn from the others.
    Urgent,
    /// Writes and flushes of write-back and of the cleaner.
    WriteBack,
    /// Reads beside the journal.
    Read,
    /// Flushes of the whole file system, one at a time.
    Sync,
}

const LANES: [Lane; 5] = [Lane::Journal, Lane::Urgent, Lane::WriteBack, Lane::Read, Lane::Sync];

#[derive(Debug)]
struct Request {
    id: u64,
    /// When it began to wait, or got its turn.
    since: Duration,
    waker: Option<Waker>,
    /// It is a journal write that began on a nearly empty queue.
    was_quiet: bool,
}

/// Both lists are in the order of the ids.
#[derive(Default, Debug)]
struct Queue {
    held: VecDeque<Request>,
    waiting: VecDeque<Request>,
}

fn position(requests: &VecDeque<Request>, id: u64) -> Option<usize> {
    requests.binary_search_by_key(&id, |request| request.id).ok()
}

/// The turns of one disk. Call [`grant`](Self::grant) after every other change, and every
/// [`HOLD_MIN`] while a request waits.
#[derive(Debug)]
pub(super) struct Turns {
    pub(super) depth: Depth,
    queues: [Queue; LANES.len()],
    next_id: u64,
}

impl Turns {
    pub(super) fn new(shards: usize) -> Self {
        Self {
            depth: Depth::new(shards),
            queues: Default::default(),
            next_id: 0,
        }
    }

    /// Queues a request, and returns its id.
    pub(super) fn ask(&mut self, lane: Lane, now: Duration) -> u64 {
        self.next_id += 1;
        self.queues[lane as usize].waiting.push_back(Request {
            id: self.next_id,
            since: now,
            waker: None,
            was_quiet: false,
        });
        self.next_id
    }

    /// Whether a request may begin. If not, `waker` is returned by the grant that lets it.
    pub(super) fn may_begin(&mut self, lane: Lane, id: u64, waker: &Waker) -> bool {
        let waiting = &mut self.queues[lane as usize].waiting;
        let Some(at) = position(waiting, id) else {
            return true;
        };
        waiting[at].waker = Some(waker.clone());
        false
    }

    /// Ends a request, whether it waits or has begun. `sample` is that of a journal write.
    pub(super) fn end(&mut self, lane: Lane, id: u64, now: Duration, sample: Option<Sample>) {
        let Queue { held, waiting } = &mut self.queues[lane as usize];
        let request = [held, waiting]
            .into_iter()
            .find_map(|requests| requests.remove(position(requests, id)?));
        if let Some(sample) = sample {
            (self.depth).observe(now, sample, request.is_some_and(|request| request.was_quiet));
        }
    }

    /// Lets all requests begin that may, and returns the tasks to wake.
    #[must_use]
    pub(super) fn grant(&mut self, now: Duration) -> Vec<Waker> {
        let mut woken = Vec::new();
        let hold_max = HOLD_MIN.max(self.depth.latency() * HOLD_LATENCIES);
        for lane in LANES {
            let (hold_max, wait_max) = match lane {
                Lane::Sync => (SYNC_MAX, SYNC_MAX),
                _ => (hold_max, WAIT_MAX),
            };
            (self.queues[lane as usize].held).retain(|request| now < request.since + hold_max);
            while let Some(since) = self.queues[lane as usize].waiting.front().map(|first| first.since) {
                let is_free = self.queues[lane as usize].held.len() < self.limit(lane, now);
                if !is_free && now < since + wait_max {
                    break;
                }
                let was_quiet = is_free && matches!(lane, Lane::Journal | Lane::Urgent) && self.is_quiet();
                if was_quiet {
                    self.depth.note_quiet(now);
                }
                let queue = &mut self.queues[lane as usize];
                let mut request = queue.waiting.pop_front().expect("it has a first request");
                woken.extend(request.waker.take());
                if is_free {
                    (request.since, request.was_quiet) = (now, was_quiet);
                    queue.held.push_back(request);
                }
            }
        }
        woken
    }

    fn limit(&self, lane: Lane, now: Duration) -> usize {
        match lane {
            Lane::Journal | Lane::WriteBack | Lane::Read => self.depth.limit(now),
            Lane::Urgent => usize::MAX,
            Lane::Sync => 1,
        }
    }

    /// Whether the disk's queue is no longer after another journal write than one shard makes it.
    fn is_quiet(&self) -> bool {
        let held = |lane: Lane| self.queues[lane as usize].held.len();
        held(Lane::Journal) < depth::MIN && held(Lane::WriteBack) <= depth::MIN && held(Lane::Read) <= depth::MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;

    /// Two turns in each lane, and so many requests in one of them.
    fn asked(lane: Lane, requests: usize) -> (Turns, Vec<u64>) {
        let mut turns = Turns::new(1);
        let ids = (0..requests).map(|_| turns.ask(lane, START)).collect();
        (turns, ids)
    }

    fn begun(turns: &mut Turns, lane: Lane, ids: &[u64], now: Duration) -> Vec<bool> {
        drop(turns.grant(now));
        ids.iter().map(|id| turns.may_begin(lane, *id, Waker::noop())).collect()
    }

    #[test]
    fn a_turn_goes_to_the_request_that_has_waited_longest_and_wakes_only_that() {
        let (mut turns, ids) = asked(Lane::Journal, 5);
        assert_eq!(
            begun(&mut turns, Lane::Journal, &ids, START),
            [true, true, false, false, false]
        );
        // The third gives up, as a shard does that goes offline.
        turns.end(Lane::Journal, ids[2], START, None);
        assert!(turns.grant(START).is_empty());
        turns.end(Lane::Journal, ids[1], START, None);
        assert_eq!(turns.grant(START).len(), 1);
        assert_eq!(begun(&mut turns, Lane::Journal, &ids[3..], START), [true, false]);
    }

    #[test]
    fn urgent_writes_never_wait_and_no_lane_takes_turns_from_another() {
        let (mut turns, urgent) = asked(Lane::Urgent, 5);
        assert_eq!(begun(&mut turns, Lane::Urgent, &urgent, START), [true; 5]);
        for lane in [Lane::Journal, Lane::WriteBack, Lane::Read] {
            let ids = [(); 3].map(|()| turns.ask(lane, START));
            assert_eq!(begun(&mut turns, lane, &ids, START), [true, true, false]);
        }
    }

    #[test]
    fn the_turns_of_a_shard_that_stands_still_go_to_others() {
        let (mut turns, ids) = asked(Lane::Journal, 5);
        assert_eq!(begun(&mut turns, Lane::Journal, &ids[2..], START), [false; 3]);
        assert_eq!(
            begun(&mut turns, Lane::Journal, &ids[2..], HOLD_MIN),
            [true, true, false]
        );
        // The late end of such a turn frees no second one.
        turns.end(Lane::Journal, ids[0], HOLD_MIN, None);
        assert_eq!(begun(&mut turns, Lane::Journal, &ids[4..], HOLD_MIN), [false]);
    }

    #[test]
    fn no_request_waits_beyond_the_limit() {
        let (mut turns, ids) = asked(Lane::Read, 64);
        assert!(begun(&mut turns, Lane::Read, &ids, WAIT_MAX - HOLD_MIN).contains(&false));
        assert_eq!(begun(&mut turns, Lane::Read, &ids, WAIT_MAX), [true; 64]);
    }
}
