//! Finds where the last records of partitions begin.
//!
//! Offsets do not tell: compaction leaves gaps, and transaction markers and aborted records have
//! offsets, too. So the records are counted, in ever wider windows from the end backwards.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::atomic::{AtomicBool, Ordering},
    time::Instant,
};

use millrace_cli_common::requests::cluster::PATIENCE;
use millrace_client::{
    Consumer,
    consumer::{Batch, Event, Seek, TopicPartition},
    requests::ClientError,
};

use super::{
    printer::Printer,
    waits::{LEAVING, TICK},
};
use crate::client_errors::explained;

/// How many times wider a window is than the one after it.
const GROWTH: i64 = 4;

/// The search in one partition.
struct Search {
    log_start: i64,
    /// The offsets that are being read.
    window: Range<i64>,
    /// Records that are wanted from before the window's end.
    wanted: u64,
    /// Records counted in this reading of the window.
    met: u64,
    /// The number of excess records, once the window is known to have too many. The window is then
    /// read again, so their offsets need no memory.
    surplus: Option<u64>,
}

#[derive(PartialEq, Eq, Debug)]
enum TailStep {
    ReadFrom(i64),
    Found(i64),
}

impl Search {
    fn new(log: Range<i64>, wanted: u64) -> (Self, TailStep) {
        let mut search = Self {
            log_start: log.start.min(log.end),
            window: log.end..log.end,
            wanted,
            met: 0,
            surplus: None,
        };
        let step = search.end_window();
        (search, step)
    }

    /// Takes the offset of the next record. Returns true if it is the first wanted record.
    fn meet(&mut self, offset: i64) -> bool {
        if !self.window.contains(&offset) {
            return false;
        }
        self.met += 1;
        self.surplus.is_some_and(|surplus| self.met > surplus)
    }

    fn end_window(&mut self) -> TailStep {
        let (met, Range { start, end }) = (std::mem::take(&mut self.met), self.window.clone());
        if self.surplus.is_some() {
            // Records were deleted between the two readings.
            return TailStep::Found(end);
        }
        if met > self.wanted {
            self.surplus = Some(met - self.wanted);
            return TailStep::ReadFrom(start);
        }
        self.wanted -= met;
        let wanted = i64::try_from(self.wanted).unwrap_or(i64::MAX);
        if wanted == 0 {
            return TailStep::Found(start);
        }
        if start - self.log_start <= wanted {
            return TailStep::Found(self.log_start);
        }
        let width = wanted.max((end - start).saturating_mul(GROWTH));
        self.window = (start - width).max(self.log_start)..start;
        TailStep::ReadFrom(self.window.start)
    }

    /// `None` if the window continues after the batch.
    fn read(&mut self, batch: &mut Batch, printer: &mut Printer) -> Result<Option<TailStep>, ClientError> {
        while let Some(record) = batch.next_record() {
            let record = record.map_err(explained)?;
            let offset = record.offset();
            if printer.wants(&record) && self.meet(offset) {
                return Ok(Some(TailStep::Found(offset)));
            }
            if offset + 1 >= self.window.end {
                return Ok(Some(self.end_window()));
            }
        }
        Ok((batch.end().offset >= self.window.end).then(|| self.end_window()))
    }
}

/// For each partition with the offsets in `logs`, the offset from which it has `count` records that
/// `printer` wants, or its start if it has fewer. After a signal the result is incomplete.
pub(super) fn starts(
    mut consumer: Consumer,
    logs: impl Iterator<Item = (TopicPartition, Range<i64>)>,
    count: u64,
    printer: &mut Printer,
    stop: &AtomicBool,
) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
    let (mut found, mut searches) = (BTreeMap::new(), BTreeMap::new());
    for (key, log) in logs {
        match Search::new(log, count) {
            (_, TailStep::Found(offset)) => _ = found.insert(key, offset),
            (search, TailStep::ReadFrom(_)) => _ = searches.insert(key, search),
        }
    }
    let windows = (searches.iter()).map(|(key, search)| (key.clone(), Seek::Offset(search.window.start)));
    consumer.assign(windows).map_err(explained)?;
    let mut read_at = Instant::now();
    while let Some(first) = searches.keys().next().filter(|_| !stop.load(Ordering::Relaxed)) {
        let (key, step) = match consumer.poll_batch(TICK).map_err(explained)? {
            Some(Event::Data(mut batch)) => {
                let key = batch.partition().clone();
                let Some(search) = searches.get_mut(&key) else { continue };
                (key, search.read(&mut batch, printer)?)
            }
            Some(Event::Moved { partition, offset, .. }) => match searches.get_mut(&partition) {
                None => continue,
                // Retention has deleted the window, or its start.
                Some(search) if offset >= search.window.end => (partition, Some(TailStep::Found(offset))),
                Some(search) if offset > search.window.start => {
                    (search.log_start, search.window.start) = (offset, offset);
                    (search.met, search.surplus) = (0, None);
                    (partition, None)
                }
                _ => return Err(changed(&partition.topic)),
            },
            Some(Event::TopicRecreated(topic)) => return Err(changed(&topic)),
            // The consumer reports a silent leader earlier. A leader that responds has a shorter
            // log.
            _ if read_at.elapsed() > PATIENCE + LEAVING => return Err(changed(&first.topic)),
            _ => continue,
        };
        read_at = Instant::now();
        match step {
            Some(TailStep::ReadFrom(offset)) => consumer.seek(&key, Seek::Offset(offset)).map_err(explained)?,
            Some(TailStep::Found(offset)) => {
                consumer.pause(&key).map_err(explained)?;
                searches.remove(&key);
                found.insert(key, offset);
            }
            None => {}
        }
    }
    Ok(found)
}

fn changed(topic: &str) -> ClientError {
    ClientError::Refused(format!(
        "topic {topic} lost records while its last ones were counted: run the command again"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offset that is found, and the number of windows that were read.
    fn search(log: Range<i64>, records: &[i64], wanted: u64) -> (i64, usize) {
        let (mut search, mut step) = Search::new(log, wanted);
        for windows in 0.. {
            let from = match step {
                TailStep::Found(offset) => return (offset, windows),
                TailStep::ReadFrom(from) => from,
            };
            let first = records.iter().find(|offset| **offset >= from && search.meet(**offset));
            step = first.map_or_else(|| search.end_window(), |offset| TailStep::Found(*offset));
        }
        unreachable!("the range has no end")
    }

    #[test]
    fn exactly_the_last_records_follow_whatever_the_gaps() {
        for present in 0..1u32 << 12 {
            let records: Vec<i64> = (3..15).filter(|offset| present >> (offset - 3) & 1 == 1).collect();
            for wanted in [0, 1, 2, 3, 7, 12, u64::MAX] {
                let (start, _) = search(3..15, &records, wanted);
                let after = records.iter().filter(|offset| **offset >= start).count();
                assert!((3..=15).contains(&start), "{records:?}, {wanted}");
                assert_eq!(after as u64, wanted.min(records.len() as u64), "{records:?}, {wanted}");
            }
        }
    }

    #[test]
    fn a_long_gap_takes_few_windows() {
        assert_eq!(search(0..100, &[97, 98, 99], 3), (97, 1));
        let (start, windows) = search(0..1 << 40, &[5, 6], 1);
        assert!(start == 6 && windows < 25, "{start}, {windows}");
    }
}
