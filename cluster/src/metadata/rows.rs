//! The table of *rows*: all state that has no [`MetadataRecord`] of its own. That enum is a stored format, whereas a
//! new kind of row changes no layout.
//!
//! A row is stored as a configuration entry of a topic that cannot exist, because its name has a slash. Only this
//! module and its codecs (`row_text.rs`) know that form. Other code names a row by its [`RowKind`]:
//!
//! ```text
//! image.row(&SLACK.of(topic).at(index))       Option<usize>
//! SLACK.of(topic).at(index).set(2)            the record that stores it
//! ```
//!
//! # Invariants
//!
//! - An image has only rows that parse. Any other is an error ([`check`]), and never counts as a default.
//! - No client can name a row: a request is refused unless its topic has a valid name.
//! - A row whose owner is a topic or a partition is removed with that topic. A restore stores it before the topic.
//! - Rows are no settings, and have [a limit of their own](crate::controller::size::check_room_for_rows).

use std::{
    borrow::{Borrow, Cow},
    marker::PhantomData,
};

use millrace_engine::{LeaderEpoch, PartitionKey};
use uuid::Uuid;

pub use super::row_text::{Codec, Owned, True};
use super::{
    delegation_token::DelegationToken,
    facts::Facts,
    held_name::HeldName,
    link::{Link, Missing, Moved},
    load::NodeLoad,
    mirror::WriteGuard,
    node_id::NodeId,
    points::{DeletedTopic, Loan, PointId, StoredPoint, Tail},
    record::{ConfigResource, DecodeError, MetadataRecord},
    restore::{Access, Origin, RestoredTopic, TopicOrigin},
    rules::Rule,
    skip::{Skip, Tip},
    tier::Catalog,
};
use crate::access::{acl::Acl, quota::QuotaEntity};

/// Characters of a value that an error quotes.
const QUOTED_MAX: usize = 200;

/// The resource, name and value of a configuration entry.
type Stored<'a> = (&'a str, &'a str, Option<&'a str>);

macro_rules! kinds {
    ($($(#[$doc:meta])+ $vis:vis $NAME:ident: <$O:ty, $K:ty, $V:ty> = $resource:literal, $entry:literal;)+) => {
        $(
            $(#[$doc])+
            $vis const $NAME: RowKind<$O, $K, $V> = RowKind::new(Cow::Borrowed($resource), Cow::Borrowed($entry));
        )+

        /// How the resources of each kind begin, and whether a topic's id follows.
        const RESOURCES: &[(&str, bool)] = &[$(($resource, <$O>::BEGINS_WITH_TOPIC)),+];

        fn is_of_any_kind(stored: Stored<'_>) -> bool {
            $($NAME.read(stored).is_some())||+
        }
    };
}

// NAME: <owner, key, value> = the resource before the owner, the entry's name before the key.
kinds! {
    /// The leader epoch of a partition's last unclean election. An image derives it from the partition's records.
    pub(super) UNCLEAN: <Uuid, u32, LeaderEpoch> = "unclean/", "";
    /// A partition's slack, unless that is 0. Shards act on it with the partition's next record.
    pub(crate) SLACK: <Uuid, u32, usize> = "slack/", "";

    /// What the quorum has decided about a partition.
    pub(super) FACTS: <Uuid, u32, Facts> = "facts/", "";
    /// The ends of the last leader epochs whose records DeleteRecords has deleted. From feature level 19 on.
    pub PURGED: <Uuid, u32, Vec<(i32, i64)>> = "history/", "purged/";
    /// The ends of the last leader epochs that were committed again after an election without proof, by the epoch of
    /// that election. From feature level 19 on.
    pub CONFIRMED: <PartitionKey, LeaderEpoch, Vec<(i32, i64)>> = "history/", "confirmed/";
    /// A deleted topic. Only snapshots have these, oldest first.
    pub(super) DELETED: <(), Uuid, ()> = "facts/deleted", "";
    /// The name of a deleted topic that some broker may still serve. An image derives it from the deletion, from
    /// feature level 20 on.
    pub(crate) HELD_NAME: <(), String, HeldName> = "facts/held", "";
    /// Whether a broker takes long leases (`distance.rs`).
    pub(crate) DISTANT: <(), NodeId, bool> = "facts/distant", "";
    /// A [`Skip`], by the term after it. Only snapshots have these, oldest first.
    pub(super) SKIPS: <(), u64, Tip> = "facts/skips", "";

    /// Whether the cluster has had three nodes. Only clusters that were founded at level 19 or later have this row.
    pub SAFE_DEFAULTS: <(), (), bool> = "cluster/defaults", "safe";
    /// Whether an operator has given a node its vote, or has taken it. From feature level 19 on.
    pub CHOSEN_VOTE: <(), NodeId, bool> = "cluster/votes", "";
    /// A node's free space and traffic. From feature level 19 on.
    pub LOAD: <(), NodeId, NodeLoad> = "cluster/load", "";
    /// Stored metadata of level 19 may have this mark of a full disk. It has no effect.
    pub CROWDED: <(), NodeId, True> = "cluster/crowded", "";

    /// The µs a second of a `request_percentage` with a fraction. From feature level 19 on.
    pub REQUEST_TIME: <(), QuotaEntity, u64> = "cluster/request.time", "";
    /// A delegation token, by its id. From feature level 23 on.
    pub DELEGATION_TOKEN: <(), String, DelegationToken> = "cluster/tokens", "";
    /// The rule for the topics with a prefix, by that prefix. From feature level 25 on.
    pub RULE: <(), String, Rule> = "cluster/rules", "";

    /// The hash of a deleted topic's name (`controller/topics.rs`). From feature level 25 on.
    pub USED_NAME: <(), u32, True> = "groups/used.names", "";
    /// The first leader epoch of a topic that a client has created under a used name. From feature level 25 on.
    pub FIRST_EPOCH: <Uuid, (), LeaderEpoch> = "groups/topics/", "first.epoch";
    /// While groups may lack offsets in a topic's added partitions: for each partition of `__consumer_offsets`, the
    /// first of those (`controller/added_partitions.rs`). From feature level 25 on.
    pub ADDED: <(), Uuid, Vec<u32>> = "groups/added", "";

    /// The slots of a topic that has cores to itself (`cores/pins.rs`).
    pub(crate) PIN: <Uuid, (), Vec<u32>> = "cores/pins/", "slots";
    /// The core to which an operator has moved a node's replica.
    pub(crate) KEPT: <PartitionKey, NodeId, usize> = "cores/kept/", "";

    /// A mirror, by its name.
    pub LINK: <(), String, Link> = "mirrors/links", "";
    /// The guard of a mirror's topics. It is one row for all of them, so they become writable at once.
    pub(super) GUARD: <(), String, WriteGuard> = "mirrors/guards", "";
    /// An ACL that a mirror has created.
    pub OWNED_ACL: <String, Acl, Owned> = "mirrors/acls/", "";
    /// Marks an owned ACL that is older than its reversed mirror, and says whether the other cluster has copied it
    /// whole, or for each topic. From feature level 17 on.
    pub ADOPTED_ACL: <String, Acl, bool> = "mirrors/adopted/", "";
    /// A pattern and a principal whose rights have moved here with a topic, as an ACL that allows all operations.
    /// It counts while the topic is no copy, and outlasts the mirror. From feature level 17 on.
    pub MOVED_RIGHT: <Uuid, Acl, True> = "mirrored/", "right/";
    /// The name of a topic's mirror.
    pub MIRROR: <Uuid, (), String> = "mirrored/", "mirror";
    /// A mirrored topic's id in the other cluster; nil in a frozen topic.
    pub SOURCE_ID: <Uuid, (), Uuid> = "mirrored/", "source.id";
    /// A time at which a copy had all of the source or was empty, ms since 1970.
    pub CURRENT_MS: <Uuid, (), i64> = "mirrored/", "current.ms";
    /// For each partition of a copy, the offset after the last record that came from the source.
    pub SWITCH_OFFSETS: <Uuid, (), Vec<i64>> = "mirrored/", "switch.offsets";
    /// The ranges of a partition in which both clusters have their own abort markers, after failovers. They stay with
    /// the topic. From feature level 17 on.
    pub OWN_ABORTS: <Uuid, u32, Vec<(u64, u64)>> = "mirrored/", "own.aborts/";
    /// What a copy never got. It stays until the topic joins a mirror again. From feature level 17 on.
    pub MISSING: <Uuid, (), Missing> = "mirrored/", "missing";
    /// Why a partition of a copy has failed. Only a resync fixes it.
    pub FAILED: <Uuid, u32, String> = "mirrored/", "failed/";
    /// When a topic of this cluster became a copy, ms since 1970. It is written from feature level 17 on.
    pub REVERSED_MS: <Uuid, (), i64> = "mirrored/", "reversed.ms";
    /// Each partition's leader epoch when its topic became a copy, and the higher of its log end and its switch offset.
    /// It is written from feature level 17 on.
    pub REVERSED_ENDS: <Uuid, (), Vec<(i32, i64)>> = "mirrored/", "reversed.ends";
    /// The log starts of a topic that `mirror create` has chosen, by its `NAME/ID` at the source, until it has a copy.
    /// From feature level 25 on.
    pub SOURCE_STARTS: <String, String, Vec<i64>> = "mirrors/starts/", "";
    /// A group that a mirror follows, with the names of the settings that it has copied, separated by spaces. A group
    /// without any has the row if it is a share group. From feature level 25 on.
    pub MIRRORED_GROUP: <String, String, String> = "mirrors/groups/", "";
    /// A topic that has left a mirror in a stage, by its name. It may have been deleted since. From level 17 on.
    pub MOVED: <String, String, Moved> = "mirrors/moved/", "";

    /// What a partition has in the object store.
    pub(super) CATALOG: <PartitionKey, (), Catalog> = "tiered/", "catalog";
    /// The token of the cluster's claim to its store.
    pub CLAIM: <(), (), String> = "tiering/store", "claim";
    /// The token of the claim that a node has found in its store.
    pub FOUND_CLAIM: <(), NodeId, String> = "tiering/store", "sees.";
    /// The version and time of each announced backup, by the token of its store's claim.
    pub ANNOUNCED: <(), String, Vec<(u64, u64)>> = "tiering/store", "announced.";
    /// What the broker that wrote a backup let clients do. Only backups have it, from feature level 13 on.
    pub ACCESS: <(), (), Access> = "tiering/store", "access";
    /// That broker's static default of a topic setting, by the name of the latter. Only backups have these.
    pub STATIC_DEFAULT: <(), String, String> = "tiering/store", "log.";
    /// The ids of the clusters that this one was restored from, oldest first.
    pub ANCESTORS: <(), (), Vec<String>> = "tiering/store", "ancestors";
    /// Present once this cluster may delete the objects of its ancestors.
    pub OWNS_ANCESTORS: <(), (), True> = "tiering/store", "owns.ancestors";
    /// The backup that a restore began with.
    pub ORIGIN: <(), (), Origin> = "tiering/store", "origin";
    /// Present from the first step of a restore to its last.
    pub RESTORING: <(), (), True> = "tiering/store", "restoring";
    /// A topic as it was restored, by its name. It may have been deleted since. From feature level 20 on, a wide topic
    /// goes on in `NAME/FIRST`.
    pub RESTORED: <(), String, RestoredTopic> = "tiering/restored", "";
    /// A restore point. This kind and the next ones are written from feature level 16 on.
    pub POINT: <(), PointId, StoredPoint> = "tiering/points", "";
    /// An operator waits for a restore point of a later version of the metadata than this.
    pub POINT_WANTED: <(), (), u64> = "tiering/store", "point.wanted";
    /// What a restored partition has yet to append to its log.
    pub TAIL: <PartitionKey, (), Tail> = "tiered/", "tail";
    /// What a partition has borrowed, oldest first. It outlasts the topic for as long as a restore point has that.
    pub LOANS: <(), PartitionKey, Vec<Loan>> = "tiering/loans", "";
    /// The topic and the restore point that a topic was restored from.
    pub TOPIC_ORIGIN: <Uuid, (), TopicOrigin> = "tiering/topics/", "origin";
    /// When a topic was restored, ms since 1970. None of its records is older. From feature level 25 on.
    pub RESTORED_MS: <Uuid, (), i64> = "tiering/topics/", "restored.ms";
    /// Present from a topic's deletion until a restore point has all its records. From feature level 19 on.
    pub CLOSED: <Uuid, (), True> = "tiering/topics/", "closed";
    /// A deleted topic that a kept point has. The row goes with its restore point.
    pub DELETED_TOPIC: <(), Uuid, DeletedTopic> = "tiering/deleted", "";
}

/// The rows with values of type `V`, one for each owner `O` and key `K`. Either is `()` if the kind has none, or
/// once it is chosen.
pub struct RowKind<O, K, V> {
    resource: Cow<'static, str>,
    pub(super) entry: Cow<'static, str>,
    types: PhantomData<(O, K, V)>,
}

/// Reads the end of a name. Another spelling, such as `07`, is refused: no lookup would find it.
fn name_part<T: Codec>(name: &str, prefix: &str) -> Option<T> {
    let text = name.strip_prefix(prefix)?;
    T::read(text).filter(|part| part.write() == text)
}

impl<O: Codec, K: Codec, V: Codec> RowKind<O, K, V> {
    const fn new(resource: Cow<'static, str>, entry: Cow<'static, str>) -> Self {
        let types = PhantomData;
        Self { resource, entry, types }
    }

    /// The rows of one owner.
    pub fn of(&self, owner: impl Into<O>) -> RowKind<(), K, V> {
        let resource = [&*self.resource, &owner.into().write()].concat();
        RowKind::new(resource.into(), self.entry.clone())
    }

    /// `None` unless the entry is of this kind, and parses. A removal has no value.
    fn read(&self, (resource, entry, value): Stored<'_>) -> Option<(O, K, Option<V>)> {
        let (owner, key) = (name_part(resource, &self.resource)?, name_part(entry, &self.entry)?);
        match value {
            Some(text) => Some((owner, key, Some(V::read(text)?))),
            None => Some((owner, key, None)),
        }
    }
}

impl<K: Codec, V: Codec> RowKind<(), K, V> {
    /// The row with one key.
    pub fn at(&self, key: impl Into<K>) -> RowKind<(), (), V> {
        let entry = [&*self.entry, &key.into().write()].concat();
        RowKind::new(self.resource.clone(), entry.into())
    }

    pub(super) fn resource(&self) -> ConfigResource {
        ConfigResource::Topic(self.resource.to_string())
    }

    /// The key of an entry in that resource; `None` if the entry is of another kind.
    pub(super) fn key(&self, entry: &str) -> Option<K> {
        K::read(entry.strip_prefix(&*self.entry)?)
    }
}

impl<V: Codec> RowKind<(), (), V> {
    /// The record that stores this row.
    pub fn set(&self, value: impl Borrow<V>) -> MetadataRecord {
        self.set_or_remove(Some(value))
    }

    /// The record that removes this row.
    pub fn remove(&self) -> MetadataRecord {
        self.set_or_remove(None::<V>)
    }

    pub fn set_or_remove(&self, value: Option<impl Borrow<V>>) -> MetadataRecord {
        MetadataRecord::Config {
            resource: self.resource(),
            name: self.entry.to_string(),
            value: value.map(|value| V::write(value.borrow())),
        }
    }
}

/// The name of a resource that has rows: one in a folder of the table, such as `tiered/`.
pub(super) fn name_of(resource: &ConfigResource) -> Option<&str> {
    let ConfigResource::Topic(name) = resource else {
        return None;
    };
    let folder = &name[..=name.find('/')?];
    (RESOURCES.iter().any(|(known, _)| known.starts_with(folder))).then_some(name)
}

/// How the names of the resources begin that are removed with a topic.
pub(super) fn prefixes_of(topic: &Uuid) -> impl Iterator<Item = String> {
    let of_topics = RESOURCES.iter().filter(|(_, is_of_topic)| *is_of_topic);
    of_topics.map(move |(resource, _)| format!("{resource}{topic}"))
}

/// A change of a row, for the indexes of an image.
pub(super) enum Row {
    Partition(PartitionKey, Facts),
    DeletedTopic(Uuid),
    Distant(NodeId, bool),
    Skip(Skip),
    Catalog(PartitionKey, Option<Catalog>),
    Guard(String, Option<WriteGuard>),
    Mirror(Uuid, Option<String>),
    Pin(Uuid, Option<Vec<u32>>),
    Closed(Uuid, bool),
    Rule(String, Option<Rule>),
    /// It is parsed each time that it is read.
    Unindexed,
}

impl Row {
    /// The row that a record changes; `None` if the record is not for this table.
    pub(super) fn of(record: &MetadataRecord) -> Option<Result<Self, DecodeError>> {
        let MetadataRecord::Config { resource, name, value } = record else {
            return None;
        };
        let resource = name_of(resource)?;
        Some(Self::read((resource, name, value.as_deref())).ok_or_else(|| {
            let start: String = value.iter().flat_map(|text| text.chars()).take(QUOTED_MAX).collect();
            DecodeError::new(&format!(
                "the row {name:?} of {resource:?} in the metadata is {start:?}"
            ))
        }))
    }

    fn read(stored: Stored<'_>) -> Option<Self> {
        Some(if let Some((topic, partition, facts)) = FACTS.read(stored) {
            Self::Partition(PartitionKey { topic, partition }, facts.unwrap_or_default())
        } else if let Some(((), topic, Some(()))) = DELETED.read(stored) {
            Self::DeletedTopic(topic)
        } else if let Some(((), node, is_distant)) = DISTANT.read(stored) {
            Self::Distant(node, is_distant == Some(true))
        } else if let Some(((), term, Some(before))) = SKIPS.read(stored) {
            Self::Skip(Skip { term, before })
        } else if let Some((key, (), catalog)) = CATALOG.read(stored) {
            Self::Catalog(key, catalog)
        } else if let Some(((), mirror, guard)) = GUARD.read(stored) {
            Self::Guard(mirror, guard)
        } else if let Some((topic, (), mirror)) = MIRROR.read(stored) {
            Self::Mirror(topic, mirror)
        } else if let Some((topic, (), slots)) = PIN.read(stored) {
            Self::Pin(topic, slots)
        } else if let Some((topic, (), closed)) = CLOSED.read(stored) {
            Self::Closed(topic, closed.is_some())
        } else if let Some(((), prefix, rule)) = RULE.read(stored) {
            Self::Rule(prefix, rule)
        } else {
            is_of_any_kind(stored).then_some(Self::Unindexed)?
        })
    }

    /// Whether an image keeps the row's text. Facts are only in their index, and follow the settings in a snapshot.
    pub(super) fn is_kept_as_text(&self) -> bool {
        !matches!(
            self,
            Self::Partition(..) | Self::DeletedTopic(_) | Self::Distant(..) | Self::Skip(_)
        )
    }
}

/// Call it before records are applied to an image.
///
/// # Errors
/// A row does not parse, or is of no known kind.
pub fn check(records: &[MetadataRecord]) -> Result<(), DecodeError> {
    records.iter().filter_map(Row::of).try_for_each(|row| row.map(drop))
}
