//! Sets the [rules](crate::metadata::rules) for prefixes of topic names, and judges changes by them.
//!
//! [`check`] looks at the records of a change, whatever request has made them. A change is committed only on the image
//! that it was checked against, so concurrent requests cannot share the same room.
//!
//! # Invariants
//!
//! - Every rule whose prefix a topic has applies to it, so a longer prefix can only add limits.
//! - A checked change makes no topic or prefix break a limit that it kept, or break one by more. Nothing else is
//!   refused, so topics that are older than their rule can be brought in line one step at a time.
//! - A topic that breaks a limit gets no more partitions.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{ControllerError, reassign, topics::check_name};
use crate::metadata::{
    ConfigResource, Image, MetadataRecord, PartitionImage, SAFE_DEFAULTS_LEVEL, TopicImage, rows,
    rules::{Durability, PREFIX_BYTES_MAX, Rule, RuledPrefix, SizeDefaults},
};

/// Rules of one cluster.
pub const RULES_MAX: usize = 1_000;

/// One limit of a [`Rule`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Limit {
    MaxPartitions,
    MinReplicas,
    MinDurability,
    MaxBytes,
}

/// The settings that topics have unless they set their own. Where brokers differ, the loosest value counts.
pub trait TopicDefaults: PartialEq {
    fn of_size(&self) -> SizeDefaults;
    /// The durability of a topic with its own settings in this image.
    fn durability(&self, image: &Image, topic: &str) -> Durability;
}

/// How a topic breaks a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Breach {
    /// `total` is that of the prefix.
    Partitions {
        total: usize,
        max: u32,
    },
    Replicas {
        count: usize,
        min: u16,
    },
    Durability {
        level: Durability,
        min: Durability,
    },
    /// `total` is that of the prefix, and includes `of_topic`.
    Bytes {
        of_topic: u128,
        total: u128,
        max: u64,
    },
    /// The topic's size has no bound.
    Unbounded {
        max: u64,
    },
}

/// Why a change is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub prefix: String,
    pub topic: String,
    pub breach: Breach,
}

impl Violation {
    fn of(ruled: &RuledPrefix, topic: &TopicImage, breach: Breach) -> Self {
        Self {
            prefix: ruled.prefix.to_string(),
            topic: topic.name.clone(),
            breach,
        }
    }
}

fn invalid(reason: String) -> ControllerError {
    ControllerError::InvalidRequest { reason }
}

fn check_prefix(prefix: &str) -> Result<(), ControllerError> {
    if prefix.len() > PREFIX_BYTES_MAX {
        return Err(invalid(format!("a prefix has at most {PREFIX_BYTES_MAX} characters")));
    }
    if prefix.starts_with("__") {
        return Err(invalid(
            "names that begin with __ are for internal topics, to which no rule applies".into(),
        ));
    }
    match prefix {
        // Names may begin like this, although none may be one of these.
        "" | "." | ".." => Ok(()),
        _ => check_name(prefix),
    }
}

/// Gives a prefix the limits that `limits` has, and takes the `lifted` ones from it. It keeps its others. Topics that
/// break the rule are no obstacle.
///
/// # Errors
/// The prefix is invalid, no limit would be left, there are [`RULES_MAX`] others, or the feature level is too low.
pub fn set(image: &Image, prefix: &str, limits: Rule, lifted: &[Limit]) -> Result<MetadataRecord, ControllerError> {
    if image.feature_level < SAFE_DEFAULTS_LEVEL {
        return Err(ControllerError::UnsupportedVersion {
            reason: format!(
                "rules need feature level {SAFE_DEFAULTS_LEVEL}: upgrade all nodes, and run `millrace cluster upgrade`"
            ),
        });
    }
    check_prefix(prefix)?;
    let known = image.rules().get(prefix).map(|ruled| ruled.rule);
    if known.is_none() && image.rules().len() >= RULES_MAX {
        return Err(ControllerError::PolicyViolation {
            reason: format!("a cluster has at most {RULES_MAX} rules: delete one first"),
        });
    }
    let mut kept = known.unwrap_or_default();
    for limit in lifted {
        match limit {
            Limit::MaxPartitions => kept.max_partitions = None,
            Limit::MinReplicas => kept.min_replicas = None,
            Limit::MinDurability => kept.min_durability = None,
            Limit::MaxBytes => kept.max_bytes = None,
        }
    }
    let rule = Rule {
        max_partitions: limits.max_partitions.or(kept.max_partitions),
        min_replicas: limits.min_replicas.or(kept.min_replicas),
        min_durability: limits.min_durability.or(kept.min_durability),
        max_bytes: limits.max_bytes.or(kept.max_bytes),
    };
    if rule == Rule::default() {
        return Err(invalid(format!(
            "the rule for {prefix}* would have no limit: remove it with `millrace rule delete`"
        )));
    }
    Ok(rows::RULE.at(prefix).set(rule))
}

/// Removes the rule of a prefix.
///
/// # Errors
/// There is none.
pub fn delete(image: &Image, prefix: &str) -> Result<MetadataRecord, ControllerError> {
    check_prefix(prefix)?;
    match image.rules().get(prefix) {
        Some(_) => Ok(rows::RULE.at(prefix).remove()),
        None => Err(invalid(format!(
            "there is no rule for {prefix}*: `millrace rule list` shows all"
        ))),
    }
}

/// What rules measure of one topic.
#[derive(Clone, Copy)]
struct Shape {
    partitions: usize,
    /// Of the partition with the fewest.
    replicas: usize,
    durability: Durability,
    /// `None` if its size has no bound.
    bytes: Option<u128>,
}

impl Shape {
    fn of(image: &Image, topic: &TopicImage, defaults: &impl TopicDefaults) -> Self {
        let partitions = topic.partitions.len();
        let replicas = topic.partitions.iter().map(|state| reassign::target(state).len());
        let partition_bytes = image.partition_bytes(&topic.name, defaults.of_size());
        Self {
            partitions,
            replicas: replicas.min().unwrap_or(usize::MAX),
            durability: defaults.durability(image, &topic.name),
            bytes: partition_bytes.map(|bytes| bytes * partitions as u128),
        }
    }

    /// The limits that the topic breaks whatever other topics there are.
    fn own_breaches(self, rule: Rule) -> impl Iterator<Item = Breach> {
        let count = self.replicas;
        let level = self.durability;
        let breaches = [
            (rule.min_replicas.filter(|min| count < usize::from(*min))).map(|min| Breach::Replicas { count, min }),
            (rule.min_durability.filter(|min| level < *min)).map(|min| Breach::Durability { level, min }),
            (rule.max_bytes.filter(|_| self.bytes.is_none())).map(|max| Breach::Unbounded { max }),
        ];
        breaches.into_iter().flatten()
    }

    /// The limits of its prefix as a whole that are exceeded.
    fn shared_breaches(self, ruled: &RuledPrefix, defaults: SizeDefaults) -> impl Iterator<Item = Breach> + use<> {
        let total = ruled.usage.partitions();
        let exceeded = ruled.rule.max_partitions.filter(|max| total > *max as usize);
        let of_partitions = exceeded.map(|max| Breach::Partitions { total, max });
        let total = ruled.usage.bytes(defaults);
        let exceeded = ruled.rule.max_bytes.filter(|max| total > u128::from(*max));
        let of_bytes = (exceeded.zip(self.bytes)).map(|(max, of_topic)| Breach::Bytes { of_topic, total, max });
        of_partitions.into_iter().chain(of_bytes)
    }

    /// Whether the change from `before` adds to a breach.
    fn worsens(self, before: Self, breach: Breach) -> bool {
        let is_worse = match breach {
            Breach::Partitions { .. } => false,
            Breach::Replicas { count, .. } => count < before.replicas,
            Breach::Durability { level, .. } => level < before.durability,
            // Any bound is better than none.
            Breach::Bytes { of_topic, .. } => before.bytes.is_some_and(|bytes| of_topic > bytes),
            Breach::Unbounded { .. } => before.bytes.is_some(),
        };
        is_worse || self.partitions > before.partitions
    }
}

/// The limits of a rule that a topic breaks by itself.
pub fn breaches<D: TopicDefaults>(
    image: &Image,
    topic: &TopicImage,
    rule: Rule,
    defaults: &D,
) -> impl Iterator<Item = Breach> + use<D> {
    Shape::of(image, topic, defaults).own_breaches(rule)
}

/// Checks a change of `before`. Its cost does not depend on the number of topics, unless it changes their defaults.
///
/// # Errors
/// The first [`Violation`].
pub fn check<D: TopicDefaults>(
    before: &Image,
    records: &[MetadataRecord],
    defaults_of: impl Fn(&Image) -> D,
) -> Result<(), Violation> {
    if before.rules().is_empty() {
        return Ok(());
    }
    let mut names = BTreeSet::new();
    let mut configures_brokers = false;
    for record in records {
        match record {
            MetadataRecord::Topic { name, .. } => _ = names.insert(name.as_str()),
            MetadataRecord::Partition {
                topic,
                partition,
                state,
            } => {
                let Some(topic) = before.topic_by_id(&Uuid::from_bytes(*topic)) else {
                    continue;
                };
                match topic.partitions.get(*partition as usize) {
                    Some(known) => check_reassignment(before, topic, known, state)?,
                    None => _ = names.insert(topic.name.as_str()),
                }
            }
            MetadataRecord::Config { resource, .. } => match resource {
                ConfigResource::Topic(name) => names.extend(before.topic(name).map(|topic| topic.name.as_str())),
                ConfigResource::Broker(_) => configures_brokers = true,
                ConfigResource::Group(_) => {}
            },
            _ => {}
        }
    }
    let is_ruled = |name: &&str| before.rules().over(name).next().is_some();
    names.retain(is_ruled);
    if names.is_empty() && !configures_brokers {
        return Ok(());
    }
    let after = before.apply(records);
    let defaults_before = defaults_of(before);
    let changed_defaults = configures_brokers.then(|| defaults_of(&after));
    let defaults = changed_defaults.as_ref().unwrap_or(&defaults_before);
    if *defaults != defaults_before {
        names.extend(before.topics().map(|topic| topic.name.as_str()).filter(is_ruled));
    }
    for topic in names.iter().filter_map(|name| after.topic(name)) {
        // By name, so that a mirror can replace its copy with one of the same shape.
        let earlier = (before.topic(&topic.name)).map(|topic| Shape::of(before, topic, &defaults_before));
        let shape = Shape::of(&after, topic, defaults);
        for ruled in after.rules().over(&topic.name) {
            let shared = shape.shared_breaches(ruled, defaults.of_size());
            let mut all = shape.own_breaches(ruled.rule).chain(shared);
            if let Some(breach) = all.find(|breach| earlier.is_none_or(|earlier| shape.worsens(earlier, *breach))) {
                return Err(Violation::of(ruled, topic, breach));
            }
            if earlier.is_none_or(|earlier| earlier.partitions < shape.partitions) {
                assert_may_grow(shape, ruled);
            }
        }
    }
    Ok(())
}

fn assert_may_grow(shape: Shape, ruled: &RuledPrefix) {
    let prefix = &ruled.prefix;
    let has_room = |max| ruled.usage.partitions() <= max as usize;
    assert!(
        ruled.rule.max_partitions.is_none_or(has_room),
        "{prefix}* is overfilled"
    );
    let broken = shape.own_breaches(ruled.rule).next();
    assert_eq!(broken, None, "a topic grows, and breaks the rule for {prefix}*");
}

/// A reassignment that adds replicas can be called off, although that takes them away again.
fn check_reassignment(
    image: &Image,
    topic: &TopicImage,
    before: &PartitionImage,
    after: &PartitionImage,
) -> Result<(), Violation> {
    let count = reassign::target(after).len();
    if count >= reassign::target(before).len() || count >= reassign::settled(before).len() {
        return Ok(());
    }
    for ruled in image.rules().over(&topic.name) {
        if let Some(min) = ruled.rule.min_replicas.filter(|min| count < usize::from(*min)) {
            return Err(Violation::of(ruled, topic, Breach::Replicas { count, min }));
        }
    }
    Ok(())
}
