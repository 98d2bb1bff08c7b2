//! Finds the ages of records on the shard that leads their partitions: in the cache of [`AppendTimes`], or by a read.

use std::{
    cell::{Cell, RefCell, RefMut},
    ops::Range,
    rc::Rc,
    time::Duration,
};

use futures_lite::future;
use millrace_cluster::lag::{
    append_times::{AppendTimes, FirstRecord, halving_order, roundest},
    calls::{AgedRecord, Question},
};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    format::batch::BatchHeader,
    host::Host,
    sync::{WaitList, concurrently},
};

use crate::replication::{Replication, services::Platform, slot::Slot};

/// Logs that one call reads at the same time.
const LOGS_AT_ONCE: usize = 4;
/// Offsets that are looked up before other tasks run.
const LOOKED_AT_ONCE: usize = 64;
/// Time beyond a call's patience for what needs no disk.
const GRACE: Duration = Duration::from_millis(100);

/// A partition that this shard leads, and whose high watermark it knows.
pub(super) fn led_slot<P: Platform>(
    replication: &Replication<P>,
    key: PartitionKey,
) -> Option<(Rc<Slot>, LeaderEpoch)> {
    let epoch = (replication.context.view().image.partition(&key.topic, key.partition))?.leader_epoch;
    let slot = replication.slot(&key)?;
    (slot.check_leads(epoch).is_ok() && slot.check_end_known().is_ok()).then_some((slot, epoch))
}

/// Where the search for a record begins.
enum Start {
    Offset(Offset),
    /// At the first append within this time.
    AgoMs(i64),
}

struct Wanted {
    key: PartitionKey,
    start: Start,
    /// That of its question.
    index: usize,
}

/// The lookups of one call. They have a task of their own, so that a slow disk does not hold back those that are done.
struct Lookups<P: Platform> {
    replication: Rc<Replication<P>>,
    /// No read of a disk or of the store begins after this uptime.
    reads_until: Duration,
    found: RefCell<Vec<(usize, Option<AgedRecord>)>>,
    is_done: Cell<bool>,
    done: WaitList,
}

/// The answers to those questions that are about records and can be answered in time, each with its question's index.
pub(super) async fn find<P: Platform>(
    replication: &Rc<Replication<P>>,
    questions: &[Question],
    patience: Duration,
) -> Vec<(usize, Option<AgedRecord>)> {
    let mut wanted = Vec::new();
    for (index, question) in questions.iter().enumerate() {
        let (key, start) = match *question {
            Question::Record { key, offset } => (key.into(), Start::Offset(Offset(offset))),
            Question::RecordWithin { key, span_ms } => (key.into(), Start::AgoMs(span_ms)),
            _ => continue,
        };
        wanted.push(Wanted { key, start, index });
    }
    if wanted.is_empty() {
        return Vec::new();
    }
    let context = &replication.context;
    let lookups = Rc::new(Lookups {
        replication: Rc::clone(replication),
        reads_until: context.host.uptime() + patience,
        found: RefCell::default(),
        is_done: Cell::new(false),
        done: WaitList::default(),
    });
    let running = Rc::clone(&lookups);
    context.host.spawn_background(async move {
        let logs = wanted.chunk_by(|one, next| one.key == next.key);
        concurrently(LOGS_AT_ONCE, logs.map(|offsets| running.of_log(offsets))).await;
        running.is_done.set(true);
        running.done.wake_all();
    });
    let done = lookups.done.wait(|| lookups.is_done.get().then_some(()));
    future::or(done, context.sleep(patience + GRACE)).await;
    lookups.found.take()
}

/// The cache of a log in this leader epoch.
fn cache(slot: &Slot, epoch: LeaderEpoch) -> RefMut<'_, AppendTimes> {
    let mut cached = slot.append_times.borrow_mut();
    if cached.0 != epoch {
        *cached = (epoch, AppendTimes::default());
    }
    RefMut::map(cached, |(_, times)| times)
}

impl<P: Platform> Lookups<P> {
    /// `wanted` is of one log, with ascending offsets.
    async fn of_log(&self, wanted: &[Wanted]) {
        let context = &self.replication.context;
        let Some((slot, epoch)) = led_slot(&self.replication, wanted[0].key) else {
            return;
        };
        for some in halving_order(wanted.len()).chunks(LOOKED_AT_ONCE) {
            for wanted in some.iter().map(|index| &wanted[*index]) {
                let found = match wanted.start {
                    Start::Offset(offset) => self.first_record(&slot, epoch, offset).await,
                    Start::AgoMs(ms) => (self.first_since(&slot, epoch, context.wall_ms().saturating_sub(ms))).await,
                };
                let record = match found {
                    Some(FirstRecord::At { offset, appended_ms }) => Some(AgedRecord {
                        offset,
                        age_ms: context.wall_ms().saturating_sub(appended_ms).max(0),
                    }),
                    Some(FirstRecord::Absent) => None,
                    None => continue,
                };
                self.found.borrow_mut().push((wanted.index, record));
            }
            context.host.yield_now().await;
        }
        cache(&slot, epoch).trim();
    }

    /// Bisects the log for the first record that was appended at `since_ms` or later. The last offset is tried first,
    /// because most of these logs are quiet.
    async fn first_since(&self, slot: &Slot, epoch: LeaderEpoch, since_ms: i64) -> Option<FirstRecord> {
        let mut open = slot.log_start().0..slot.partition.status().high_watermark.0;
        let mut found = FirstRecord::Absent;
        let mut tried = open.end - 1;
        while !open.is_empty() {
            match self.first_record(slot, epoch, Offset(tried)).await? {
                FirstRecord::At { offset, appended_ms } if appended_ms < since_ms => open.start = offset + 1,
                later => {
                    found = later;
                    open.end = tried;
                }
            }
            tried = roundest(&open);
        }
        Some(found)
    }

    /// `None` if the log cannot be read, or not in time.
    async fn first_record(&self, slot: &Slot, epoch: LeaderEpoch, offset: Offset) -> Option<FirstRecord> {
        let context = &self.replication.context;
        // Retention may have moved on since the coordinator has asked for the log start.
        let offset = offset.max(slot.log_start());
        let end = slot.partition.status().high_watermark;
        let now_ms = context.wall_ms();
        let is_in_memory = slot.partition.is_in_memory(offset);
        if !is_in_memory {
            if let Some(found) = cache(slot, epoch).find(offset.0, end.0, now_ms) {
                return Some(found);
            }
            if context.host.uptime() >= self.reads_until || context.shared.disk_health.is_slow() {
                return None;
            }
        }
        let found = self.read(slot, offset..end, now_ms).await?;
        slot.check_leads(epoch).ok()?;
        let Some((batch, appended_ms)) = found else {
            cache(slot, epoch).insert_empty_tail(offset.0..end.0);
            return Some(FirstRecord::Absent);
        };
        let first = batch.start.max(offset.0);
        if !is_in_memory {
            cache(slot, epoch).insert(offset.0, batch, appended_ms, now_ms);
        }
        Some(FirstRecord::At {
            offset: first,
            appended_ms,
        })
    }

    /// The offsets and the time of the first batch with records, if there is one.
    async fn read(&self, slot: &Slot, offsets: Range<Offset>, now_ms: i64) -> Option<Option<(Range<i64>, i64)>> {
        if offsets.start < slot.partition.status().log_start {
            // The store has only the time of each object's last append.
            let catalog = slot.catalog()?;
            let object = self
                .replication
                .remote
                .object_at(slot.key, &catalog, offsets.start)
                .await;
            let object = object.ok()??;
            return Some(Some((object.base.0..object.end.0, object.appended_ms)));
        }
        let engine = &self.replication.context.engine;
        let header = engine.first_header(slot.key, offsets.start, offsets.end).await.ok()?;
        Some(header.map(|header| {
            let batch = header.base_offset.0..header.last_offset.0 + 1;
            (batch, appended_ms(slot, &header, now_ms))
        }))
    }
}

/// A batch that a mirror or an earlier release has written has only its producer's timestamp. If that cannot be right,
/// its segment's start stands in.
fn appended_ms(slot: &Slot, header: &BatchHeader, now_ms: i64) -> i64 {
    if header.appended_ms > 0 {
        return header.appended_ms;
    }
    if (1..=now_ms).contains(&header.max_timestamp) {
        return header.max_timestamp;
    }
    slot.partition.with_state(|log| {
        let index = log.segment_index(header.base_offset);
        index.map_or(now_ms, |index| log.segments()[index].created_ms)
    })
}
