//! *Facts*: what the quorum has decided about partitions, topics and brokers, beside their records. They are stored
//! as [`rows`], and an image keeps them parsed.
//!
//! Invariant: only a partition that exists has facts.

use imbl::{OrdSet, Vector};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey};
use uuid::Uuid;

use super::{
    MetadataRecord, NodeId, SharedMap,
    rows::{self, Row},
    skip::Skip,
};

/// The number of deleted topics whose ids the metadata remembers.
const DELETED_TOPICS_MAX: usize = 10_000;
/// The number of skips that the metadata remembers.
const SKIPS_MAX: usize = 1_000;

/// What the quorum has decided about one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Facts {
    /// DeleteRecords has deleted all records below this offset.
    pub log_start: Offset,
    /// Every replica has once cleaned its log up to this offset. Compaction removes no tombstone or marker from
    /// here on, so a leader can tell which logs may have missed one.
    pub cleaned: Offset,
    /// The last leader epoch whose leader had no proof that its log has all committed records, or was elected
    /// uncleanly.
    pub unproven: Option<LeaderEpoch>,
    /// The last leader epoch whose leader has all committed records unless a second disk, or the quorum, has lost
    /// writes. Unlike [`unproven`](Self::unproven), that ends no transaction.
    pub presumed: Option<LeaderEpoch>,
    /// The leader of this epoch does not serve, because it waits for other replicas or for the object store.
    pub waiting: Option<LeaderEpoch>,
}

impl Facts {
    /// The last leader epoch without proof of any kind. An earlier record that the leader lacks must be set aside.
    #[must_use]
    pub fn doubted(self) -> Option<LeaderEpoch> {
        self.unproven.max(self.presumed)
    }

    /// The record that makes these the facts of a partition.
    pub(crate) fn record(self, key: PartitionKey) -> MetadataRecord {
        rows::FACTS.of(key.topic).at(key.partition).set(self)
    }
}

/// The skips in a snapshot's records, oldest first.
pub(crate) fn skips_in(records: &[MetadataRecord]) -> impl Iterator<Item = Skip> {
    records.iter().filter_map(|record| match Row::of(record) {
        Some(Ok(Row::Skip(skip))) => Some(skip),
        _ => None,
    })
}

/// All facts of an image. Clones share what has not changed.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Table {
    partitions: SharedMap<PartitionKey, Facts>,
    deleted: OrdSet<Uuid>,
    /// The ids in `deleted`, oldest first.
    deleted_in_order: Vector<Uuid>,
    pub(super) distant: OrdSet<NodeId>,
    /// The last [`SKIPS_MAX`] skips, oldest first.
    pub(super) skips: Vector<Skip>,
}

impl Table {
    pub(super) fn get(&self, key: &PartitionKey) -> Facts {
        self.partitions.get(key).copied().unwrap_or_default()
    }

    pub(super) fn set(&mut self, key: PartitionKey, facts: Facts) {
        match facts == Facts::default() {
            true => self.partitions.remove(&key),
            false => self.partitions.insert(key, facts),
        };
    }

    pub(super) fn is_deleted(&self, topic: &Uuid) -> bool {
        self.deleted.contains(topic)
    }

    pub(super) fn note_deleted(&mut self, topic: Uuid) {
        if self.deleted.insert(topic).is_none() {
            self.deleted_in_order.push_back(topic);
        }
        if self.deleted.len() > DELETED_TOPICS_MAX
            && let Some(oldest) = self.deleted_in_order.pop_front()
        {
            self.deleted.remove(&oldest);
        }
    }

    pub(super) fn note_skip(&mut self, skip: Skip) {
        self.skips.push_back(skip);
        if self.skips.len() > SKIPS_MAX {
            self.skips.pop_front();
        }
    }

    /// The records that lead from an empty table to this one, in an order that all nodes share.
    pub(super) fn snapshot(&self) -> impl Iterator<Item = MetadataRecord> {
        let mut partitions = Vec::from_iter(&self.partitions);
        partitions.sort_unstable_by_key(|(key, _)| **key);
        let deleted = self.deleted_in_order.iter().map(|id| rows::DELETED.at(*id).set(()));
        let brokers = self.distant.iter().map(|node| rows::DISTANT.at(*node).set(true));
        let skip = |skip: &Skip| rows::SKIPS.at(skip.term).set(skip.before);
        (partitions.into_iter().map(|(key, facts)| facts.record(*key)))
            .chain(deleted)
            .chain(brokers)
            .chain(self.skips.iter().map(skip))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{ConfigResource, Delta, Image, PRESUMPTION_LEVEL, PROOF_LEVEL, PartitionImage, rows::check};

    const KEY: PartitionKey = PartitionKey {
        topic: Uuid::from_u128(9),
        partition: 0,
    };
    const FACTS: Facts = Facts {
        log_start: Offset(50),
        cleaned: Offset(60),
        unproven: Some(LeaderEpoch(7)),
        presumed: Some(LeaderEpoch(8)),
        waiting: Some(LeaderEpoch(9)),
    };

    fn entry(of: impl std::fmt::Display, name: impl ToString, value: String) -> MetadataRecord {
        MetadataRecord::Config {
            resource: ConfigResource::Topic(format!("facts/{of}")),
            name: name.to_string(),
            value: Some(value),
        }
    }

    fn with_topic(level: u16) -> Image {
        let id = KEY.topic.into_bytes();
        Image::default().apply(&[
            MetadataRecord::FeatureLevel { level },
            MetadataRecord::Topic { id, name: "t".into() },
            MetadataRecord::Partition {
                topic: id,
                partition: 0,
                state: PartitionImage::new(vec![NodeId(1)]),
            },
        ])
    }

    #[test]
    fn facts_outlast_a_snapshot_and_end_with_their_topic() {
        let image = with_topic(PROOF_LEVEL).apply(&[FACTS.record(KEY)]);
        let restored = Image::default().apply(&image.snapshot());
        assert_eq!((restored.facts(&KEY), restored.config_bytes()), (FACTS, 0));

        let removal = [MetadataRecord::RemoveTopic {
            id: KEY.topic.into_bytes(),
        }];
        let restored = Image::default().apply(&restored.apply(&removal).snapshot());
        assert_eq!(restored.apply(&[FACTS.record(KEY)]).facts(&KEY), Facts::default());
        assert!(restored.is_deleted(&KEY.topic) && !image.is_deleted(&KEY.topic));
        assert!(!with_topic(PROOF_LEVEL - 1).apply(&removal).is_deleted(&KEY.topic));
    }

    #[test]
    fn the_oldest_deleted_topic_is_forgotten_at_the_limit() {
        let mut table = Table::default();
        let ids = (0..=DELETED_TOPICS_MAX as u128).rev().map(Uuid::from_u128);
        ids.clone().for_each(|id| table.note_deleted(id));
        let restored = Image::default().apply(&Vec::from_iter(table.snapshot()));
        let forgotten = Vec::from_iter(ids.filter(|id| !restored.is_deleted(id)));
        assert_eq!(forgotten, [Uuid::from_u128(DELETED_TOPICS_MAX as u128)]);
    }

    #[test]
    fn a_distant_broker_keeps_its_stored_form_and_outlasts_a_snapshot() {
        let stored = MetadataRecord::Config {
            resource: ConfigResource::Topic("facts/distant".into()),
            name: "3".into(),
            value: Some("true".into()),
        };
        let distant = |node: NodeId, is_distant: bool| rows::DISTANT.at(node).set(is_distant);
        assert_eq!(distant(NodeId(3), true), stored);
        let restored = Image::default().apply(&Image::default().apply(&[stored]).snapshot());
        assert!(restored.is_distant(NodeId(3)) && !restored.is_distant(NodeId(2)));
        assert!(!restored.apply(&[distant(NodeId(3), false)]).is_distant(NodeId(3)));
    }

    #[test]
    fn a_skip_marks_all_partitions_and_keeps_its_stored_form() {
        let (term, before) = (2_007, (7, 40));
        let before_skip = |level| with_topic(level).apply(&[MetadataRecord::ProducerIds { next: 7 }]);
        let skipped = |level| {
            let mut image = before_skip(level);
            image.skip(Skip { term, before }, &mut Delta::everything());
            image
        };
        assert_eq!(skipped(PRESUMPTION_LEVEL - 1), before_skip(PRESUMPTION_LEVEL - 1));
        let image = skipped(PRESUMPTION_LEVEL);
        let epoch = image.partition(&KEY.topic, 0).map(|p| p.leader_epoch);
        assert_eq!((image.version, image.next_producer_id), (41, 1_000_007));
        assert_eq!((epoch, image.facts(&KEY).doubted()), (Some(LeaderEpoch(100)), epoch));
        let records = Image::default().apply(&image.snapshot()).snapshot();
        assert!(records.contains(&entry("skips", "2007", "7 40".into())));
        assert!(records.contains(&entry(KEY.topic, "0", "log-start=0 presumed=100".into())));
        assert!(skips_in(&records).eq([Skip { term, before }]));
        let mut without_producers = with_topic(PRESUMPTION_LEVEL);
        without_producers.skip(Skip { term, before }, &mut Delta::everything());
        assert_eq!(without_producers.next_producer_id, 0);
    }

    #[test]
    fn a_row_that_does_not_parse_is_an_error() {
        let stored = "log-start=50 cleaned=60 unproven=7 presumed=8 waiting=9";
        assert_eq!(FACTS.record(KEY), entry(KEY.topic, 0, stored.into()));
        assert!(check(&[FACTS.record(KEY)]).is_ok());
        for value in ["log-start=x", "log-start=-1", "unproven", "colour=1"] {
            let error = check(&[entry(KEY.topic, 0, value.into())]).expect_err(value);
            assert!(error.to_string().contains(value), "{error}");
        }
        assert!(check(&[entry("no-id", 0, String::new())]).is_err());
        assert!(check(&[entry("deleted", "no-id", String::new())]).is_err());
    }
}
