//! Finds the transactions whose marker may be among lost offsets. Whoever reads the remaining batches
//! gives them the outcome of their producer's next marker, so aborted records can appear committed.

use std::collections::{BTreeMap, BTreeSet};

use millrace_engine::{
    Offset, ProducerId,
    format::batch::{BatchHeader, PayloadFormat},
    recovery::salvage::Damage,
};
use serde::Serialize;

/// Transactions of a partition that a note names. The JSON output has all.
const NAMED_MAX: usize = 10;

/// A transaction of which it is not known whether it was committed.
#[derive(Serialize, Debug)]
pub(super) struct UnknownOutcome {
    producer_id: ProducerId,
    /// The first offset of the transaction's first readable batch.
    first_offset: i64,
}

/// Follows the transactions of one partition.
#[derive(Default)]
pub(super) struct Tracker {
    /// Offset after the last batch.
    end: Offset,
    /// First offsets of the transactions without a marker and without lost offsets since.
    open: BTreeMap<ProducerId, Offset>,
    /// The transactions that were open at lost offsets.
    interrupted: BTreeSet<(ProducerId, Offset)>,
}

impl Tracker {
    /// Takes in the next sound batch or gap.
    pub(super) fn note(&mut self, header: &BatchHeader) {
        if header.base_offset > self.end {
            self.interrupt();
        }
        self.end = header.last_offset + 1;
        let producer = header.producer_id;
        if let PayloadFormat::Marker { first_offset, .. } = header.format {
            self.open.remove(&producer);
            // A marker says where its transaction began, so no other was lost since then.
            let decided = (producer, first_offset)..=(producer, Offset::MAX);
            self.interrupted.extract_if(decided, |_| true).for_each(drop);
        } else if header.is_transactional() {
            self.open.entry(producer).or_insert(header.base_offset);
        }
    }

    fn interrupt(&mut self) {
        self.interrupted.extend(std::mem::take(&mut self.open));
    }

    /// The transactions in the order of their offsets, given all the partition's `damage`.
    pub(super) fn finish(mut self, damage: &[Damage]) -> Vec<UnknownOutcome> {
        if (damage.iter()).any(|d| matches!(d, Damage::Offsets { until, .. } if *until > self.end)) {
            self.interrupt();
        }
        let unknown = |(producer_id, Offset(first_offset))| UnknownOutcome {
            producer_id,
            first_offset,
        };
        let mut all: Vec<_> = self.interrupted.into_iter().map(unknown).collect();
        all.sort_by_key(|transaction| transaction.first_offset);
        all
    }
}

/// The warning about a partition's transactions, if it has any.
pub(super) fn describe(partition: &str, all: &[UnknownOutcome]) -> Option<String> {
    let name = |t: &UnknownOutcome| format!("producer {} from offset {}", t.producer_id, t.first_offset);
    let mut named = (all.iter().take(NAMED_MAX).map(name)).reduce(|a, b| format!("{a}, {b}"))?;
    if all.len() > NAMED_MAX {
        named += &format!(", and {} more that --output json lists", all.len() - NAMED_MAX);
    }
    Some(format!(
        "partition {partition}: the markers of these transactions may be lost, so their records may be aborted even \
         if a commit marker follows, or committed even if an abort marker does: {named}"
    ))
}
