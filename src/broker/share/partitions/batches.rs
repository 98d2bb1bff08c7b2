//! The batches that a share fetch has read: which of them have records to deliver, and the bytes to
//! send for those that it acquires.

use std::{collections::HashMap, ops::Range};

use bytes::Bytes;
use millrace_cluster::share::partition::{Acquired, Supply};
use millrace_engine::{
    BatchError, Offset,
    kafka_batch::{self, BATCH_HEADER_LEN, stored},
};

use crate::partitions::Given;

/// Smallest read.
const READ_BYTES_MIN: usize = 4 << 10;
/// Where a batch states the length of what follows.
const LENGTH_AT: Range<usize> = 8..12;
/// Where a batch states its number of records.
const RECORD_COUNT_AT: Range<usize> = 57..BATCH_HEADER_LEN;

/// Mean sizes in a partition's last read. Reads copy, so they should not exceed what is acquired.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    offset_bytes: usize,
    batch_bytes: usize,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            offset_bytes: 1 << 10,
            batch_bytes: 64 << 10,
        }
    }
}

impl Sizes {
    /// Bytes to read for this number of records, and for the rest of the batch that they end in.
    pub(super) fn bytes_for(self, records: usize) -> usize {
        let bytes = self.offset_bytes.saturating_mul(records);
        (bytes.saturating_add(bytes / 8).saturating_add(self.batch_bytes)).max(READ_BYTES_MIN)
    }
}

pub(super) struct Batches {
    bytes: Bytes,
    pub(super) supply: Supply,
    /// Where each batch of the supply is in `bytes`.
    places: Vec<Range<usize>>,
}

impl Batches {
    /// Splits the result of a read from `offset` into batches. Share consumers get no list of
    /// aborted transactions, so aborted records become holes.
    pub(super) fn of(offset: Offset, given: Given) -> Result<Self, BatchError> {
        let mut batches = Self {
            bytes: given.bytes,
            supply: Supply {
                offsets: offset..offset,
                batches: Vec::new(),
            },
            places: Vec::new(),
        };
        let mut aborted = given.aborted.iter().peekable();
        let mut abort_markers = HashMap::new();
        let mut at = 0;
        while at < batches.bytes.len() {
            let rest = &batches.bytes[at..];
            let (info, base) = (kafka_batch::header(rest)?, kafka_batch::base_offset(rest)?);
            let place = at..at + length(rest)?;
            let offsets = base..base + i64::from(info.last_offset_delta) + 1;
            (at, batches.supply.offsets.end) = (place.end, offsets.end);
            while let Some(begun) = aborted.next_if(|next| next.first_offset <= base) {
                abort_markers.insert(begun.producer_id, begun.marker);
            }
            let is_aborted = info.is_transactional() && abort_markers.get(&info.producer_id) > Some(&base);
            if info.record_count > 0 && !info.is_control() && !is_aborted {
                batches.supply.batches.push(offsets);
                batches.places.push(place);
            }
        }
        Ok(batches)
    }

    /// The latest timestamp of each batch of the supply.
    pub(super) fn timestamps(&self) -> impl Iterator<Item = Option<i64>> {
        let headers = self
            .places
            .iter()
            .map(|place| kafka_batch::header(&self.bytes[place.clone()]));
        headers.map(|header| Some(header.ok()?.max_timestamp).filter(|timestamp| *timestamp >= 0))
    }

    /// `None` if there are only holes.
    pub(super) fn sizes(&self) -> Option<Sizes> {
        let offsets: i64 = self.supply.batches.iter().map(|batch| batch.end - batch.start).sum();
        (offsets > 0).then(|| Sizes {
            offset_bytes: self.bytes.len().div_ceil(offsets as usize),
            batch_bytes: self.bytes.len() / self.places.len(),
        })
    }

    /// The batches that have acquired records. An uncompressed batch is trimmed to those records if
    /// most of its records are not acquired. Otherwise each worker of a large batch would receive
    /// and check all of it.
    pub(super) fn with(&self, acquired: &[Acquired]) -> Bytes {
        let mut pieces: Vec<Bytes> = Vec::new();
        // Whole batches that follow each other, and are not in `pieces` yet.
        let mut whole = 0..0;
        for (offsets, place) in self.supply.batches.iter().zip(&self.places) {
            let from = acquired.partition_point(|run| run.offsets.end <= offsets.start);
            let within = &acquired[from..acquired.partition_point(|run| run.offsets.start < offsets.end)];
            let overlap = |run: &Acquired| run.offsets.end.min(offsets.end) - run.offsets.start.max(offsets.start);
            let count: i64 = within.iter().map(overlap).sum();
            if count == 0 {
                continue;
            }
            let is_small_part = 2 * count <= offsets.end - offsets.start;
            let trimmed = is_small_part.then(|| trim(&self.bytes[place.clone()], offsets.start, within));
            let trimmed = trimmed.flatten();
            if trimmed.is_some() || whole.end != place.start {
                pieces.push(self.bytes.slice(whole));
                whole = place.start..place.start;
            }
            whole.end = place.end;
            if let Some(trimmed) = trimmed {
                pieces.push(trimmed);
                whole.start = place.end;
            }
        }
        // A slice keeps all of the read in memory, and a response is counted by its length.
        if pieces.iter().all(Bytes::is_empty) && 2 * whole.len() >= self.bytes.len() {
            return self.bytes.slice(whole);
        }
        pieces.push(self.bytes.slice(whole));
        pieces.concat().into()
    }
}

/// The length of the batch at the start of `bytes`, which have at least its header.
fn length(bytes: &[u8]) -> Result<usize, BatchError> {
    let stated = bytes[LENGTH_AT].try_into().map_or(0, u32::from_be_bytes) as usize + LENGTH_AT.end;
    match (BATCH_HEADER_LEN..=bytes.len()).contains(&stated) {
        true => Ok(stated),
        false => Err(BatchError::Invalid {
            reason: "a stored batch states a wrong length",
        }),
    }
}

/// The batch with only the acquired records, as compaction would leave it. `None` if it is
/// compressed or malformed, or has none of them: it is then sent as it is.
fn trim(batch: &[u8], base: Offset, mut acquired: &[Acquired]) -> Option<Bytes> {
    let info = kafka_batch::header(batch).ok().filter(|info| info.compression() == 0)?;
    let (mut kept, mut count) = (Vec::new(), 0_i32);
    for record in stored::records(&batch[BATCH_HEADER_LEN..], &info) {
        let record = record.ok()?;
        let offset = base + i64::from(record.offset_delta);
        while acquired.first().is_some_and(|run| run.offsets.end <= offset) {
            acquired = &acquired[1..];
        }
        let Some(run) = acquired.first() else { break };
        if run.offsets.contains(&offset) {
            kept.extend_from_slice(record.bytes);
            count += 1;
        }
    }
    let mut header: [u8; BATCH_HEADER_LEN] = *batch.first_chunk().filter(|_| count > 0)?;
    header[RECORD_COUNT_AT].copy_from_slice(&count.to_be_bytes());
    kafka_batch::with_records(&header, 0, &kept).ok()
}

#[cfg(test)]
mod tests {
    use millrace_engine::{
        kafka_batch::{Marker, NewRecord, Outcome, build, build_transactional, rewrite},
        log::Aborted,
    };
    use millrace_records::{fetched, writer::NO_PRODUCER};

    use super::*;
    use crate::partitions::More;

    fn records(count: usize) -> Vec<NewRecord> {
        vec![NewRecord::default(); count]
    }

    fn read(from: i64, log: &[(i64, Bytes)], aborted: Vec<Aborted>) -> Batches {
        let at = |(base, batch): &(i64, Bytes)| [&base.to_be_bytes()[..], &batch[8..]].concat();
        let given = Given {
            bytes: log.iter().flat_map(at).collect(),
            more: More::None,
            high_watermark: Offset::MAX,
            last_stable: Offset::MAX,
            aborted,
            log_start: Offset(0),
            preferred: None,
            diverging: None,
        };
        Batches::of(Offset(from), given).expect("valid batches")
    }

    /// The offsets that a client finds in each batch that is sent for these ranges.
    fn sent(batches: &Batches, ranges: &[(i64, i64)]) -> Vec<Vec<i64>> {
        let acquired = ranges.iter().map(|(first, end)| Acquired {
            offsets: Offset(*first)..Offset(*end),
            delivery_count: 1,
            is_suspect: false,
        });
        let mut bytes = batches.with(&acquired.collect::<Vec<_>>());
        let mut found = Vec::new();
        while let Some((base, info, records)) = fetched::take_batch(&mut bytes).expect("a valid checksum") {
            let offsets = stored::records(&records, &info).map(|r| base + i64::from(r.expect("a record").offset_delta));
            found.push(offsets.collect());
        }
        assert!(bytes.is_empty());
        found
    }

    #[test]
    fn markers_aborted_records_and_compacted_batches_are_holes() {
        let marker = Marker {
            producer_id: 7,
            producer_epoch: 0,
            coordinator_epoch: 0,
            outcome: Outcome::Abort,
            bumps_epoch: false,
        };
        let log = [
            (0, build(&records(3), NO_PRODUCER)),
            (3, build_transactional(&records(2), (7, 0, 0))),
            (5, build_transactional(&records(1), (8, 0, 0))),
            (6, marker.to_batch(0)),
            (7, build_transactional(&records(1), (7, 0, 2))),
            (20, rewrite::filler(9)),
        ];
        let aborted = Aborted {
            producer_id: 7,
            first_offset: Offset(3),
            marker: Offset(6),
        };
        let batches = read(1, &log, vec![aborted]);
        assert_eq!(batches.supply.offsets, Offset(1)..Offset(30));
        let offsets: Vec<_> = batches.supply.batches.iter().map(|b| (b.start.0, b.end.0)).collect();
        assert_eq!(offsets, [(0, 3), (5, 6), (7, 8)]);
        assert_eq!(
            sent(&batches, &[(1, 3), (5, 6), (7, 8)]),
            [vec![0, 1, 2], vec![5], vec![7]]
        );
    }

    #[test]
    fn a_worker_is_sent_little_more_than_it_has_acquired() {
        let log = [0, 6, 12].map(|base| (base, build(&records(6), NO_PRODUCER)));
        let batches = read(0, &log, Vec::new());
        let whole = |base: i64| (base..base + 6).collect::<Vec<_>>();
        assert_eq!(sent(&batches, &[(0, 18)]), [whole(0), whole(6), whole(12)]);
        assert_eq!(sent(&batches, &[(6, 11)]), [whole(6)]);
        assert_eq!(sent(&batches, &[(1, 2), (4, 13)]), [vec![1, 4, 5], whole(6), vec![12]]);
        assert_eq!(sent(&batches, &[(0, 7), (12, 18)]), [whole(0), vec![6], whole(12)]);
    }
}
