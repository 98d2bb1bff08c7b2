//! What was written to a log, and what a consumer may find in it after compaction.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_engine::{
    Offset,
    kafka_batch::{Marker, Outcome},
    log::Aborted,
};
use millrace_records::fetched;

use super::reversed;

/// A record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ModelRecord {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub timestamp: i64,
}

/// What a consumer has read.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Stored {
    pub records: BTreeMap<i64, ModelRecord>,
    pub markers: Vec<i64>,
}

impl Stored {
    /// Takes in a fetch from `from` as Kafka's consumer does. Returns the offset to fetch next.
    pub(super) fn take_fetch(&mut self, mut bytes: Bytes, aborted: &[Aborted], from: Offset) -> Offset {
        let (mut next, mut aborting) = (from, BTreeSet::new());
        let mut aborted = aborted.to_vec();
        loop {
            let whole = bytes.clone();
            let Some((base, info, packed)) = fetched::take_batch(&mut bytes).expect("sound") else {
                return next;
            };
            next = Offset(base + i64::from(info.last_offset_delta) + 1);
            aborting.extend(aborted.extract_if(.., |t| t.first_offset < next).map(|t| t.producer_id));
            if let Some(marker) = Marker::from_batch(&whole[..whole.len() - bytes.len()]).expect("sound") {
                self.markers.push(base);
                aborting.retain(|id| *id != marker.producer_id || marker.outcome == Outcome::Commit);
                continue;
            }
            if info.is_transactional() && aborting.contains(&info.producer_id) {
                continue;
            }
            let mut plain = if info.compression() == 0 {
                packed
            } else {
                reversed(&packed)
            };
            for _ in 0..info.record_count {
                let (delta, record, _) = fetched::read_record(&mut plain, 0).expect("sound");
                let entry = ModelRecord {
                    key: record.key,
                    value: record.value,
                    timestamp: info.base_timestamp + record.timestamp,
                };
                if base + delta >= from.0 {
                    assert_eq!(self.records.insert(base + delta, entry), None, "read twice");
                }
            }
            assert!(plain.is_empty());
        }
    }

    pub(super) fn offsets(&self) -> Vec<i64> {
        self.records.keys().copied().collect()
    }
}

/// Everything that was appended and not truncated.
#[derive(Clone, Default)]
pub(super) struct Model {
    /// Each record with its transaction's producer, if it has one.
    pub records: BTreeMap<i64, (ModelRecord, Option<i64>)>,
    /// Each marker with its producer.
    pub markers: BTreeMap<i64, (i64, Outcome)>,
    /// Everything below is acknowledged.
    pub acked_end: Offset,
    /// The highest that a pass has reported.
    pub cleaned_to: Offset,
}

/// The value of each key after these records.
fn table<'a>(records: impl Iterator<Item = &'a ModelRecord>) -> BTreeMap<&'a Bytes, &'a Bytes> {
    let last: BTreeMap<_, _> = records
        .filter_map(|r| Some((r.key.as_ref()?, r.value.as_ref())))
        .collect();
    last.into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .collect()
}

impl Model {
    pub(super) fn truncate(&mut self, end: Offset) {
        self.records.split_off(&end.0);
        self.markers.split_off(&end.0);
    }

    /// The committed records in a range.
    fn committed(&self, from: Offset, until: Offset) -> BTreeMap<i64, &ModelRecord> {
        let is_committed = |offset: i64, producer: i64| {
            let marker = self.markers.range(offset..).find(|(_, (id, _))| *id == producer);
            marker.expect("decided below the last stable offset").1.1 == Outcome::Commit
        };
        let records = self.records.range(from.0..until.0);
        let committed = records.filter(|(offset, (_, by))| by.is_none_or(|id| is_committed(**offset, id)));
        committed.map(|(offset, (entry, _))| (*offset, entry)).collect()
    }

    /// Fails if a consumer has read a record that was not committed at that offset.
    pub(super) fn check_genuine(&self, read: &Stored, context: &str) {
        let end = read.records.last_key_value().map_or(0, |(offset, _)| offset + 1);
        let committed = self.committed(Offset(0), Offset(end));
        for (offset, entry) in &read.records {
            assert_eq!(committed.get(offset), Some(&entry), "{context}: offset {offset}");
        }
    }

    /// Checks what a consumer has read of a log from its start to its last stable offset.
    pub(super) fn check(&self, read: &Stored, (start, stable): (Offset, Offset), context: &str) {
        self.check_genuine(read, context);
        let committed = self.committed(start, stable);
        assert_eq!(
            table(read.records.values()),
            table(committed.values().copied()),
            "{context}: last values"
        );
        for (offset, _) in committed.iter().filter(|(_, entry)| entry.key.is_none()) {
            assert!(read.records.contains_key(offset), "{context}: keyless record {offset}");
        }
        let mut keys = BTreeSet::new();
        for (offset, entry) in read.records.range(..self.cleaned_to.0) {
            assert!(
                entry.key.as_ref().is_none_or(|key| keys.insert(key)),
                "{context}: {offset} is not cleaned"
            );
        }
    }
}
