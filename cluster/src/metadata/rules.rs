//! The rules for prefixes of topic names, and what the topics of each prefix use. `controller/rules.rs` enforces them.
//!
//! Invariant: a rule's [`Usage`] is the sum over its topics. An image keeps it up to date record by record, so a change
//! of one topic visits no other. It has only the topics' own settings, because some defaults are in files.

use std::{collections::BTreeMap, fmt, sync::Arc};

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::configs::Entries;
use crate::access::letter_topics;

const POLICY: &str = "cleanup.policy";
const RETENTION_BYTES: &str = "retention.bytes";
const SEGMENT_BYTES: &str = "segment.bytes";

/// The topics of the coordinators, of the schema registry, and of the descriptions of rkyv types.
const SHARED_TOPICS: [&str; 5] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "_schemas",
    "_rkyv_layouts",
];

/// Kafka's limit for the name of a topic.
pub(crate) const PREFIX_BYTES_MAX: usize = 249;

/// Whether no rule applies to a topic. The cluster chooses the shape of these, and a refusal would stop groups,
/// transactions or queues.
#[must_use]
pub fn is_exempt(topic: &str) -> bool {
    SHARED_TOPICS.contains(&topic) || letter_topics::is_own_topic(topic)
}

/// When a topic's records are acknowledged, from the weakest promise to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    Memory,
    Written,
    Flushed,
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The limits of the topics with one prefix. `None` is no limit.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rule {
    /// Of all these topics together.
    pub max_partitions: Option<u32>,
    /// Of each partition.
    pub min_replicas: Option<u16>,
    pub min_durability: Option<Durability>,
    /// What one replica of all these topics together may keep: see [`Usage::bytes`].
    pub max_bytes: Option<u64>,
}

/// The defaults of the settings that bound a partition's size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SizeDefaults {
    /// Whether `cleanup.policy` has `delete`. Otherwise `retention.bytes` has no effect.
    pub deletes: bool,
    pub retention_bytes: Option<u64>,
    pub segment_bytes: u64,
}

/// A topic's own values of those settings. `None` stands for the default.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct SizeSettings {
    deletes: Option<bool>,
    /// Negative for no limit.
    retention_bytes: Option<i64>,
    segment_bytes: Option<u64>,
}

impl SizeSettings {
    pub(super) fn has(name: &str) -> bool {
        [POLICY, RETENTION_BYTES, SEGMENT_BYTES].contains(&name)
    }

    pub(super) fn of(own: Option<&Entries>) -> Self {
        let value = |name: &str| own?.get(name);
        Self {
            deletes: value(POLICY).map(|list| list.split(',').any(|policy| policy.trim() == "delete")),
            retention_bytes: value(RETENTION_BYTES).and_then(|text| text.parse().ok()),
            segment_bytes: value(SEGMENT_BYTES).and_then(|text| text.parse().ok()),
        }
    }

    /// What a partition may keep; `None` if that has no bound. Retention deletes only whole segments, and only while
    /// `retention.bytes` remain, so a partition grows to one segment more.
    pub(super) fn partition_bytes(self, defaults: SizeDefaults) -> Option<u128> {
        let retention_bytes = match self.retention_bytes {
            Some(own) => u64::try_from(own).ok()?,
            None => defaults.retention_bytes?,
        };
        let segment_bytes = self.segment_bytes.unwrap_or(defaults.segment_bytes);
        let deletes = self.deletes.unwrap_or(defaults.deletes);
        deletes.then(|| u128::from(retention_bytes) + u128::from(segment_bytes))
    }

    /// The part of [`partition_bytes`](Self::partition_bytes) that no default changes.
    fn own_bytes(self) -> u128 {
        let retention_bytes = self.retention_bytes.unwrap_or(0).max(0).unsigned_abs();
        u128::from(retention_bytes) + u128::from(self.segment_bytes.unwrap_or(0))
    }

    /// These settings without their [`own_bytes`](Self::own_bytes). There are 18 such values.
    fn class(self) -> Self {
        Self {
            deletes: self.deletes,
            retention_bytes: self.retention_bytes.map(|bytes| bytes.clamp(-1, 0)),
            segment_bytes: self.segment_bytes.map(|_| 0),
        }
    }
}

/// The partitions of one [class](SizeSettings::class).
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
struct Sum {
    partitions: usize,
    own_bytes: u128,
}

/// What the topics of a rule use together.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Usage {
    /// No sum is empty.
    by_class: BTreeMap<SizeSettings, Sum>,
}

impl Usage {
    #[must_use]
    pub fn partitions(&self) -> usize {
        self.by_class.values().map(|sum| sum.partitions).sum()
    }

    /// The sum of `retention.bytes` and `segment.bytes` over all partitions whose size has a bound.
    #[must_use]
    pub fn bytes(&self, defaults: SizeDefaults) -> u128 {
        let of_class = |(class, sum): (&SizeSettings, &Sum)| {
            Some(class.partition_bytes(defaults)? * sum.partitions as u128 + sum.own_bytes)
        };
        self.by_class.iter().filter_map(of_class).sum()
    }

    pub(super) fn add(&mut self, settings: SizeSettings, partitions: usize) {
        if partitions > 0 {
            let sum = self.by_class.entry(settings.class()).or_default();
            sum.partitions += partitions;
            sum.own_bytes += settings.own_bytes() * partitions as u128;
        }
    }

    pub(super) fn subtract(&mut self, settings: SizeSettings, partitions: usize) {
        let sum = self.by_class.entry(settings.class()).or_default();
        sum.partitions = (sum.partitions.checked_sub(partitions)).expect("the partitions were counted");
        sum.own_bytes -= settings.own_bytes() * partitions as u128;
        if sum.partitions == 0 {
            debug_assert_eq!(sum.own_bytes, 0, "other bytes were subtracted than added");
            self.by_class.remove(&settings.class());
        }
    }
}

/// A prefix with its rule.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RuledPrefix {
    /// Empty for all topics.
    pub prefix: Arc<str>,
    pub rule: Rule,
    pub usage: Usage,
}

/// All rules of a cluster.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Rules {
    by_prefix: OrdMap<Arc<str>, RuledPrefix>,
}

impl Rules {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_prefix.is_empty()
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.by_prefix.len()
    }

    #[must_use]
    pub fn get(&self, prefix: &str) -> Option<&RuledPrefix> {
        self.by_prefix.get(prefix)
    }

    /// In the order of their prefixes.
    pub fn iter(&self) -> impl Iterator<Item = &RuledPrefix> {
        self.by_prefix.values()
    }

    /// The rules that apply to a topic of this name, the longest prefix first.
    pub fn over<'a>(&'a self, topic: &str) -> impl Iterator<Item = &'a RuledPrefix> {
        let prefix_count = if self.is_empty() || is_exempt(topic) {
            0
        } else {
            topic.len().min(PREFIX_BYTES_MAX) + 1
        };
        (0..prefix_count).rev().filter_map(|end| self.get(topic.get(..end)?))
    }

    /// Whether a topic cannot have this many partitions, even if it is the only one.
    #[must_use]
    pub fn forbid(&self, topic: &str, partitions: usize) -> bool {
        let mut limits = self.over(topic).filter_map(|ruled| ruled.rule.max_partitions);
        limits.any(|max| partitions > max as usize)
    }

    pub(super) fn insert(&mut self, prefix: &str, rule: Rule, usage: Usage) {
        let prefix: Arc<str> = prefix.into();
        (self.by_prefix).insert(Arc::clone(&prefix), RuledPrefix { prefix, rule, usage });
    }

    pub(super) fn remove(&mut self, prefix: &str) {
        self.by_prefix.remove(prefix);
    }

    /// Changes the usage of each rule over a topic.
    pub(super) fn count(&mut self, topic: &str, change: impl Fn(&mut Usage)) {
        for prefix in Vec::from_iter(self.over(topic).map(|ruled| Arc::clone(&ruled.prefix))) {
            change(&mut self.by_prefix.get_mut(&prefix).expect("it was just found").usage);
        }
    }
}
