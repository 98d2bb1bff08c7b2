//! Reads the [`rows`] of an image.

use millrace_engine::{LeaderEpoch, PartitionKey};

use super::{
    image::Image,
    record::MetadataRecord,
    rows::{self, Codec, RowKind},
};

fn value<V: Codec>(text: &str) -> V {
    V::read(text).expect("an image has only rows that parse")
}

impl Image {
    /// The value of a row.
    pub fn row<V: Codec>(&self, row: &RowKind<(), (), V>) -> Option<V> {
        self.row_text(row).map(value)
    }

    /// Whether a row is present. Its value is not parsed.
    pub fn has_row<V: Codec>(&self, row: &RowKind<(), (), V>) -> bool {
        self.row_text(row).is_some()
    }

    /// The stored form of a row's value, to tell whether it has changed without parsing it.
    pub fn row_text<V: Codec>(&self, row: &RowKind<(), (), V>) -> Option<&str> {
        self.config(&row.resource(), &row.entry)
    }

    /// The rows of a kind, in the order of their keys' text.
    pub fn rows<K: Codec, V: Codec>(&self, kind: &RowKind<(), K, V>) -> Vec<(K, V)> {
        let read = |(entry, text)| Some((kind.key(entry)?, value(text)));
        self.configs(&kind.resource()).filter_map(read).collect()
    }

    /// The keys of those rows. Their values are not parsed.
    pub fn row_keys<K: Codec, V: Codec>(&self, kind: &RowKind<(), K, V>) -> Vec<K> {
        let read = |(entry, _)| kind.key(entry);
        self.configs(&kind.resource()).filter_map(read).collect()
    }

    /// The records that remove those rows.
    pub fn removals<K: Codec, V: Codec>(&self, kind: &RowKind<(), K, V>) -> Vec<MetadataRecord> {
        let keys = self.row_keys(kind).into_iter();
        keys.map(|key| kind.at(key).remove()).collect()
    }

    /// How many of a partition's in-sync and eligible replicas may lack a committed record. It is 0 unless the
    /// partition commits at a majority (`cluster/src/replica/majority.rs`).
    #[must_use]
    pub fn slack(&self, key: &PartitionKey) -> usize {
        self.row(&rows::SLACK.of(key.topic).at(key.partition)).unwrap_or(0)
    }

    /// The leader epoch that a partition's last unclean election began. Elections below
    /// [`RECOVERY_LEVEL`](super::RECOVERY_LEVEL) are not recorded.
    #[must_use]
    pub fn last_unclean_election(&self, key: &PartitionKey) -> Option<LeaderEpoch> {
        self.row(&rows::UNCLEAN.of(key.topic).at(key.partition))
    }

    /// The last leader epoch whose leader may have lacked committed records: that of an unclean election, or of
    /// one without [proof](super::Facts::unproven). A record of an earlier epoch that the leader lacks may have been
    /// acknowledged.
    #[must_use]
    pub fn last_unproven_election(&self, key: &PartitionKey) -> Option<LeaderEpoch> {
        self.last_unclean_election(key).max(self.facts(key).unproven)
    }
}
