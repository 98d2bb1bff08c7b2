//! The JSON that pages and searches have in common.

use std::{collections::BTreeMap, fmt::Display, ops::Range};

use serde::Serialize;

use crate::console::browse::{decoding::Decoded, messages::RecordOrGap, outcomes::CommitState, record::Record};

/// Numbers that a sentence lists; it counts the others.
const LISTED_MAX: usize = 10;

/// The records that may not be committed, by partition and offset.
pub(super) type Outcomes = BTreeMap<(u32, i64), CommitState>;

/// The decoded keys and values, by partition and offset.
pub(super) type DecodedRecords = BTreeMap<(u32, i64), Decoded>;

/// Records, and the offsets among them that cannot be read.
#[derive(Serialize, Default)]
pub(super) struct Shown {
    pub(super) records: Vec<ShownRecord>,
    pub(super) unreadable: Vec<Unreadable>,
}

#[derive(Serialize)]
pub(super) struct ShownRecord {
    partition: u32,
    offset: i64,
    timestamp: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    transaction: Option<CommitState>,
    #[serde(flatten)]
    record: Record,
    #[serde(flatten)]
    decoded: Option<Decoded>,
}

#[derive(Serialize)]
pub(super) struct Unreadable {
    partition: u32,
    first_offset: i64,
    last_offset: i64,
    message: String,
}

impl Shown {
    pub(super) fn new(entries: Vec<RecordOrGap>, outcomes: &Outcomes, mut decoded: DecodedRecords) -> Self {
        let mut shown = Self::default();
        for RecordOrGap { place, content } in entries {
            match content {
                Ok(record) => shown.records.push(ShownRecord {
                    partition: place.partition,
                    offset: place.first_offset,
                    timestamp: place.timestamp,
                    transaction: outcomes.get(&(place.partition, place.first_offset)).copied(),
                    record,
                    decoded: decoded.remove(&(place.partition, place.first_offset)),
                }),
                Err(reason) => shown.note_unreadable(place.partition, place.first_offset, place.last_offset, &reason),
            }
        }
        shown
    }

    /// Names the offsets at a cursor that retention or a trim has deleted.
    pub(super) fn note_deleted(&mut self, partition: u32, offsets: Range<i64>) {
        self.note_unreadable(
            partition,
            offsets.start,
            offsets.end - 1,
            "the records have been deleted",
        );
    }

    fn note_unreadable(&mut self, partition: u32, first_offset: i64, last_offset: i64, reason: &str) {
        let offsets = match first_offset == last_offset {
            true => format!("offset {first_offset}"),
            false => format!("offsets {first_offset} to {last_offset}"),
        };
        self.unreadable.push(Unreadable {
            partition,
            first_offset,
            last_offset,
            message: format!("{offsets} of partition {partition} cannot be read: {reason}"),
        });
    }
}

/// Partitions that cannot be read, by whether they have a leader and by the reason.
#[derive(Default)]
pub(super) struct Problems(BTreeMap<(bool, String), Vec<u32>>);

/// Partitions that cannot be read for one reason.
#[derive(Serialize)]
pub(super) struct Problem {
    pub(super) partitions: Vec<u32>,
    pub(super) message: String,
}

impl Problems {
    pub(super) fn note(&mut self, partition: u32, reason: String) {
        self.0.entry((true, reason)).or_default().push(partition);
    }

    pub(super) fn note_leaderless(&mut self, partition: u32, reason: String) {
        self.0.entry((false, reason)).or_default().push(partition);
    }

    /// Adds those of other partitions.
    pub(super) fn add(&mut self, other: Self) {
        for (cause, partitions) in other.0 {
            self.0.entry(cause).or_default().extend(partitions);
        }
    }

    pub(super) fn into_sentences(self) -> Vec<Problem> {
        let sentence = |((has_leader, reason), mut partitions): ((bool, String), Vec<u32>)| {
            partitions.sort_unstable();
            let (subject, has) = match partitions.len() {
                1 => ("partition", "has"),
                _ => ("partitions", "have"),
            };
            let numbers = listed(&partitions);
            let message = match has_leader {
                true => format!("{subject} {numbers} cannot be read: {reason}"),
                false => format!("{subject} {numbers} {has} no leader: {reason}"),
            };
            Problem { partitions, message }
        };
        self.0.into_iter().map(sentence).collect()
    }
}

/// "1", "1 and 2", "1, 2 and 3", or the first ones "and 7 more".
pub(super) fn listed(numbers: &[impl Display]) -> String {
    let mut words: Vec<_> = numbers.iter().take(LISTED_MAX).map(ToString::to_string).collect();
    if numbers.len() > LISTED_MAX {
        words.push(format!("{} more", numbers.len() - LISTED_MAX));
    }
    match words.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        _ => words.concat(),
    }
}
