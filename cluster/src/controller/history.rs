//! What the metadata remembers of leaders' logs, for replicas that return when a comparison is no longer possible.
//!
//! Two logs that have a record of the same leader epoch at the same offset are equal up to there (KIP-101). So the
//! ends of a few epochs prove which of a late replica's records are deleted, or have outlasted an election without
//! proof. Without these rows the replica sets those records aside.

use std::collections::BTreeMap;

use millrace_engine::{LeaderEpoch, Offset, PartitionKey, log::EpochCache};

use super::size::ROWS_BYTES_MAX;
use crate::metadata::{
    Image, MetadataRecord, NodeId,
    rows::{CONFIRMED, PURGED},
};
use crate::replica::cuts::EpochEnds;

const EPOCHS_MAX: usize = 8;

/// The last epochs of a log's records below an offset.
#[must_use]
pub fn ends_below(epochs: &EpochCache, limit: Offset) -> EpochEnds {
    let begun = epochs.iter().filter(|first| first.start < limit);
    last_of(
        begun
            .filter_map(|first| epochs.end_offset(first.epoch, limit))
            .map(|(epoch, end)| (epoch.0, end.min(limit).0)),
    )
}

fn last_of(ends: impl Iterator<Item = (i32, i64)>) -> EpochEnds {
    let mut ends = Vec::from_iter(BTreeMap::from_iter(ends));
    ends.split_off(ends.len().saturating_sub(EPOCHS_MAX))
}

#[must_use]
pub fn purged(image: &Image, key: PartitionKey) -> EpochEnds {
    image.row(&PURGED.of(key.topic).at(key.partition)).unwrap_or_default()
}

/// A later election without proof voids a confirmation.
#[must_use]
pub fn confirmed(image: &Image, key: PartitionKey) -> Option<EpochEnds> {
    image.row(&CONFIRMED.of(key).at(image.facts(&key).doubted()?))
}

/// Tiered and mirrored topics need rows too, and cannot do without them.
fn has_room(image: &Image) -> bool {
    image.row_bytes() < ROWS_BYTES_MAX / 2
}

/// The record that goes with a deletion of the records with these ends.
#[must_use]
pub fn note_purged(image: &Image, key: PartitionKey, ends: &[(i32, i64)]) -> Option<MetadataRecord> {
    let all = last_of(purged(image, key).into_iter().chain(ends.iter().copied()));
    has_room(image).then(|| PURGED.of(key.topic).at(key.partition).set(all))
}

/// The partitions of a leader that have had an election without proof, and no confirmation since.
pub fn unconfirmed(image: &Image, leader: NodeId) -> impl Iterator<Item = PartitionKey> {
    let led = image
        .partitions()
        .take_while(|_| has_room(image))
        .filter(move |of| image.serving_leader(*of) == Some(leader));
    led.map(|(topic, index, _)| topic.key(index))
        .filter(|key| image.facts(key).doubted().is_some() && confirmed(image, *key).is_none())
}

/// A leader's records from before the last election without proof.
#[derive(Clone, Debug)]
pub struct Confirmation {
    key: PartitionKey,
    doubted: LeaderEpoch,
    ends: EpochEnds,
}

impl Confirmation {
    /// `None` until all those records are committed.
    #[must_use]
    pub fn of(
        image: &Image,
        key: PartitionKey,
        epochs: &EpochCache,
        log_end: Offset,
        committed_end: Offset,
    ) -> Option<Self> {
        let doubted = image.facts(&key).doubted()?;
        let end = epochs
            .iter()
            .find(|first| first.epoch >= doubted)
            .map_or(log_end, |first| first.start);
        (end <= committed_end).then(|| Self {
            key,
            doubted,
            ends: ends_below(epochs, end),
        })
    }

    #[must_use]
    pub fn records(&self, image: &Image) -> Vec<MetadataRecord> {
        if image.facts(&self.key).doubted() != Some(self.doubted) || confirmed(image, self.key).is_some() {
            return Vec::new();
        }
        let mut records = image.removals(&CONFIRMED.of(self.key));
        records.push(CONFIRMED.of(self.key).at(self.doubted).set(&self.ends));
        records
    }
}
