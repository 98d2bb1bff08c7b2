//! The wait of a fetch or a subscription for records that are not there yet.

use std::{
    future::poll_fn,
    rc::Rc,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use atomic_waker::AtomicWaker;
use millrace_engine::{
    PartitionKey,
    host::Host,
    watch::{Mark, MarkReceiver},
};

use super::read::{Isolation, Read, is_missing};
use crate::{
    replication::{Replication, services::Platform, slot::Slot},
    tiering::reads::reader::StoreReader,
};

/// State that the waits of one fetch share between shards.
#[derive(Debug)]
pub struct Together {
    min_bytes: u64,
    isolation: Isolation,
    reader: StoreReader,
    shards: usize,
    /// Bytes that the shards have, together.
    found: AtomicU64,
    over: AtomicBool,
}

impl Together {
    /// A wait for `min_bytes` on `shards` shards together.
    #[must_use]
    pub fn new(min_bytes: u64, shards: usize) -> Self {
        Self {
            min_bytes,
            isolation: Isolation::Uncommitted,
            reader: StoreReader::Broker,
            shards,
            found: AtomicU64::new(0),
            over: AtomicBool::new(false),
        }
    }

    /// Counts only the bytes that may be read at this level. The last stable offset moves only with
    /// the high watermark or the log start, and both wake the wait.
    #[must_use]
    pub fn at(self, isolation: Isolation) -> Self {
        Self { isolation, ..self }
    }

    pub(crate) fn of(self, reader: StoreReader) -> Self {
        Self { reader, ..self }
    }
}

/// The wait of a fetch on one shard.
#[derive(Debug)]
pub struct FetchWait {
    together: Arc<Together>,
    waker: AtomicWaker,
}

impl FetchWait {
    /// Part of a shared wait.
    #[must_use]
    pub fn new(together: Arc<Together>) -> Self {
        Self {
            together,
            waker: AtomicWaker::new(),
        }
    }

    /// Ends the wait on all shards, and wakes this one.
    pub(crate) fn cancel(&self) {
        self.together.over.store(true, Ordering::Release);
        self.waker.wake();
    }

    fn is_over(&self) -> bool {
        self.together.over.load(Ordering::Acquire)
    }

    /// Replaces this shard's part of the bytes. Returns whether all shards together have enough;
    /// the one that finds this ends the wait.
    fn is_enough_with(&self, bytes: u64, before: u64) -> bool {
        let found = &self.together.found;
        // May be negative after a truncation; both operations wrap.
        let change = bytes.wrapping_sub(before);
        found.fetch_add(change, Ordering::AcqRel).wrapping_add(change) >= self.together.min_bytes
    }
}

/// Whether one of these reads waits for a download. A read starts only some downloads, and the partitions that
/// have none yet wait with those.
fn has_download<'a, P: Platform>(replication: &Replication<P>, reads: impl IntoIterator<Item = &'a Read>) -> bool {
    (reads.into_iter()).any(|read| replication.remote.is_downloading(read.key, read.offset))
}

/// Waits until all shards together have the wanted bytes after the given offsets, for at most
/// `time`. Returns early when a partition can no longer be read here, so that its client looks for
/// the new leader.
pub async fn wait_for_bytes<P: Platform>(
    replication: &Rc<Replication<P>>,
    reads: &[Read],
    time: Duration,
    waiting: Arc<FetchWait>,
) {
    let mut slots = Vec::with_capacity(reads.len());
    for read in reads {
        let Some(slot) = replication.slot(&read.key) else {
            return;
        };
        slots.push(slot);
    }
    let registrations: Vec<_> = (slots.iter())
        .map(|s| s.partition.waits.readable_bytes.registration())
        .collect();
    let min_bytes = waiting.together.min_bytes;
    let mut before = 0;
    let enough = poll_fn(|cx| {
        if waiting.is_over() || replication.context.is_stopping() {
            return Poll::Ready(());
        }
        waiting.waker.register(cx.waker());
        let (mut bytes, mut appended, has_download) = (0, 0, has_download(replication, reads));
        for (slot, read) in slots.iter().zip(reads) {
            let partition = &slot.partition;
            if has_download && is_missing(replication, slot, read.offset) {
                continue;
            }
            let limit = partition.with_state(|log| waiting.together.isolation.limit(log));
            let behind = partition.bytes_behind_below(read.offset, limit);
            bytes += behind.readable;
            appended += behind.appended;
            if bytes >= min_bytes
                || partition.is_removed()
                || partition.status().log_start > read.offset
                || slot.check_readable(read.epoch, read.followers).is_err()
            {
                return Poll::Ready(());
            }
        }
        if waiting.is_enough_with(bytes, std::mem::replace(&mut before, bytes)) {
            return Poll::Ready(());
        }
        if has_download {
            replication.remote.note_waiting(&waiting.together.reader);
        }
        // There cannot be enough before one of the partitions has got its share of what is missing.
        // What other shards have is known to them alone: then any byte may be the last.
        let share = match waiting.together.shards {
            1 => min_bytes
                .saturating_sub(appended)
                .div_ceil(registrations.len().max(1) as u64),
            _ => 0,
        };
        for (slot, registration) in slots.iter().zip(&registrations) {
            registration.register(slot.partition.waits.bytes_appended() + share, cx);
        }
        if waiting.is_over() {
            return Poll::Ready(());
        }
        Poll::Pending
    });
    futures_lite::future::or(enough, replication.context.host.sleep(time)).await;
}

/// Has a mark triggered when the offsets, the role or the health of a partition change, or at once if it is not here.
pub(crate) fn leave_mark<P: Platform>(replication: &Replication<P>, key: &PartitionKey, mark: Mark) {
    match replication.slot(key).filter(|slot| !slot.partition.is_removed()) {
        Some(slot) => slot.partition.waits.add_mark(mark),
        None => _ = mark.trigger(),
    }
}

/// Which partitions of a subscription may have news. Each of the others has a mark, so a wait need not visit it.
pub(crate) struct NewsMarks {
    receiver: MarkReceiver,
    /// Positions among the subscription's reads.
    unmarked: Vec<usize>,
}

impl NewsMarks {
    pub(crate) fn new(partitions: usize) -> Self {
        Self {
            receiver: MarkReceiver::default(),
            unmarked: (0..partitions).collect(),
        }
    }

    /// The positions that have news, ascending. `idle` is asked about those that have no mark, and returns
    /// what takes the mark of one without news.
    fn find_news<F: FnOnce(Mark)>(&mut self, mut idle: impl FnMut(usize) -> Option<F>) -> Vec<usize> {
        self.unmarked.append(&mut self.receiver.take_changed());
        self.unmarked.sort_unstable();
        self.unmarked.dedup();
        self.unmarked.retain(|place| {
            let Some(leave) = idle(*place) else { return true };
            leave(self.receiver.arm(*place));
            false
        });
        self.unmarked.clone()
    }
}

/// Waits until some partitions have records at or after the given offsets, or can no longer be read
/// there. Returns their positions in `reads`, ascending. Downloads count against the share of the
/// object store that `reader` has.
///
/// The offsets must only grow between waits with the same `marks`, and only the latest of those waits may be polled.
pub(crate) async fn wait_for_news<P: Platform>(
    replication: &Replication<P>,
    reader: &StoreReader,
    reads: &[Read],
    isolation: Isolation,
    marks: &Mutex<NewsMarks>,
) -> Vec<usize> {
    let has_ended = |slot: &Slot, read: &Read| {
        slot.partition.is_removed() || slot.check_readable(read.epoch, read.followers).is_err()
    };
    let has_news = |slot: &Slot, read: &Read| {
        (slot.partition).with_state(|log| read.offset < isolation.limit(log) || read.offset < log.log_start())
            || has_ended(slot, read)
    };
    // Only the partitions' shard takes it, so nobody ever waits for it.
    let lock = || marks.lock().unwrap_or_else(PoisonError::into_inner);
    let idle = |place: usize| {
        let read = &reads[place];
        let slot = replication.slot(&read.key).filter(|slot| !has_news(slot, read))?;
        Some(move |mark| slot.partition.waits.add_mark(mark))
    };
    loop {
        let news = lock().find_news(idle);
        // Partitions that wait for the store end no wait. They are read with any others, to get their turn.
        let has_download = has_download(replication, news.iter().map(|place| &reads[*place]));
        let waiting_slot = |place: &usize| {
            let read = &reads[*place];
            let slot = replication.slot(&read.key).filter(|_| has_download)?;
            (is_missing(replication, &slot, read.offset) && !has_ended(&slot, read)).then_some(slot)
        };
        let Some(waiting) = news.iter().map(waiting_slot).collect::<Option<Vec<Rc<Slot>>>>() else {
            return news;
        };
        if has_download {
            replication.remote.note_waiting(reader);
        }
        let registrations =
            Vec::from_iter((waiting.iter()).map(|slot| slot.partition.waits.readable_bytes.registration()));
        let mut has_waited = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut has_waited, true) || lock().receiver.poll_changed(cx).is_ready() {
                return Poll::Ready(());
            }
            for registration in &registrations {
                // The end of a download wakes all of them.
                registration.register(0, cx);
            }
            Poll::Pending
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn a_push_visits_only_the_partitions_that_have_changed() {
        let mut marks = NewsMarks::new(1_000);
        let left = &RefCell::new(vec![None; 1_000]);
        // Returns the news, and the number of visits.
        let mut look = |with_records: Option<usize>| {
            let mut visits = 0;
            let news = marks.find_news(|place| {
                visits += 1;
                (with_records != Some(place)).then_some(move |mark| left.borrow_mut()[place] = Some(mark))
            });
            (news, visits)
        };
        assert_eq!(look(None), (vec![], 1_000));
        assert_eq!(look(None), (vec![], 0));
        left.borrow_mut()[7].take().expect("it is idle").trigger();
        assert_eq!(look(Some(7)), (vec![7], 1));
        assert_eq!(look(None), (vec![], 1));
        assert_eq!(look(None), (vec![], 0));
    }
}
