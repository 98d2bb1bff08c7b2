//! Which records belong to aborted or open transactions, for a reader that sees them all.

use std::ops::Range;

use bytes::Bytes;
use millrace_engine::log::{Aborted, OpenTransaction};
use millrace_records::fetched::take_batch;
use serde::{Deserialize, Serialize};

use super::{
    decoding::{DecodedAt, Undecoded},
    key_counts::KeyCounts,
    messages::{Answer, KeyEvidence, Place},
};

/// What is known of a record that may not be committed.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub(crate) enum CommitState {
    Aborted,
    /// Its transaction had not ended when it was read.
    Open,
    /// Its leader did not say, or could not read the index of aborted transactions.
    #[serde(other)]
    Unknown,
}

/// Consecutive offsets with one outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Run {
    pub(crate) partition: u32,
    pub(crate) offsets: Range<i64>,
    pub(crate) outcome: CommitState,
}

/// The transactions that overlap some batches and are not committed.
#[derive(Debug)]
pub(crate) struct Uncommitted {
    /// `None` if they cannot be read.
    pub(crate) aborted: Option<Vec<Aborted>>,
    pub(crate) open: Vec<OpenTransaction>,
}

impl Uncommitted {
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.aborted.as_ref().is_some_and(Vec::is_empty)
    }

    /// The offsets of these transactions' records in `batches`. It verifies checksums, so it never
    /// runs on a shard.
    pub(crate) fn runs(&self, partition: u32, mut batches: Bytes) -> Vec<Run> {
        let mut runs: Vec<Run> = Vec::new();
        // The walk through the same batches reports a damaged one.
        while let Ok(Some((base_offset, info, _))) = take_batch(&mut batches) {
            let has_records = info.is_transactional() && !info.is_control();
            let Some(outcome) = has_records
                .then(|| self.outcome(info.producer_id, base_offset))
                .flatten()
            else {
                continue;
            };
            let end = base_offset.saturating_add(i64::from(info.last_offset_delta) + 1);
            match runs.last_mut() {
                Some(last) if last.outcome == outcome && last.offsets.end == base_offset => last.offsets.end = end,
                _ => runs.push(Run {
                    partition,
                    offsets: base_offset..end,
                    outcome,
                }),
            }
        }
        runs
    }

    /// `None` if the transactional batch at `offset` is committed.
    fn outcome(&self, producer_id: i64, offset: i64) -> Option<CommitState> {
        let aborts = |t: &Aborted| t.producer_id == producer_id && (t.first_offset.0..t.marker.0).contains(&offset);
        let holds = |t: &OpenTransaction| t.producer_id == producer_id && t.first_offset.0 <= offset;
        match &self.aborted {
            Some(aborted) if aborted.iter().any(aborts) => Some(CommitState::Aborted),
            _ if self.open.iter().any(holds) => Some(CommitState::Open),
            Some(_) => None,
            None => Some(CommitState::Unknown),
        }
    }
}

/// Partition, offset and outcome of a record.
pub(crate) type Mark = (u32, i64, CommitState);

/// The marks of the entries in `answer` that lie in one of `runs`.
pub(crate) fn marks(answer: &Answer, runs: &[Run]) -> Vec<Mark> {
    let mark = |place: Place| {
        let has_it = |run: &&Run| run.partition == place.partition && run.offsets.contains(&place.first_offset);
        Some((place.partition, place.first_offset, runs.iter().find(has_it)?.outcome))
    };
    answer.entries.iter().filter_map(|entry| mark(entry.place)).collect()
}

/// An [`Answer`] as it travels between nodes.
#[derive(Serialize, Deserialize, Debug, Default)]
pub(crate) struct MarkedAnswer {
    #[serde(flatten)]
    pub(crate) answer: Answer,
    /// The entries that are not committed. `None` from a node that does not tell them apart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) uncommitted: Option<Vec<Mark>>,
    /// The entries whose key or value names its type.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) decoded: Vec<DecodedAt>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) undecoded: Option<Undecoded>,
    /// The text of the description that was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) description: Option<String>,
    /// What a search for a key has seen of other keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) evidence: Option<KeyEvidence>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key_counts: Option<KeyCounts>,
}

#[cfg(test)]
mod tests {
    use millrace_engine::Offset;

    use super::*;

    #[test]
    fn an_outcome_belongs_to_one_producer_and_its_offsets() {
        let aborted = Aborted {
            producer_id: 1,
            first_offset: Offset(10),
            marker: Offset(20),
        };
        let open = OpenTransaction {
            producer_id: 1,
            producer_epoch: 0,
            first_offset: Offset(30),
            first_timestamp: 0,
        };
        let mut known = Uncommitted {
            aborted: Some(vec![aborted]),
            open: vec![open],
        };
        let outcomes = |known: &Uncommitted, id| [9, 10, 21, 30].map(|offset| known.outcome(id, offset));
        assert_eq!(
            outcomes(&known, 1),
            [None, Some(CommitState::Aborted), None, Some(CommitState::Open)]
        );
        assert_eq!(outcomes(&known, 2), [None; 4]);
        known.aborted = None;
        assert_eq!(outcomes(&known, 2), [Some(CommitState::Unknown); 4]);
    }
}
