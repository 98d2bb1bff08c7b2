//! Applies the [rules](millrace_cluster::controller::rules) for prefixes with this node's settings, and puts their
//! verdicts into words.

use std::rc::Rc;

use millrace_cluster::{
    controller::{
        ControllerError,
        rules::{self, Breach, TopicDefaults},
    },
    metadata::{
        ConfigResource, Image, MetadataRecord, NodeId,
        rules::{Durability, SizeDefaults},
    },
};
use millrace_settings::{ByteSize, CleanupPolicy, TopicSettings};

use crate::shard::{context::Shared, durability::Level};

/// The defaults of topics on this broker, and on each that differs from it. This node's static settings stand in for
/// those of all.
#[derive(PartialEq)]
pub(crate) struct BrokerDefaults(Vec<Rc<TopicSettings>>);

impl BrokerDefaults {
    pub(crate) fn of(shared: &Shared, image: &Image) -> Self {
        let has_own = |node: &NodeId| image.configs(&ConfigResource::Broker(Some(*node))).next().is_some();
        let nodes = || image.brokers().map(|broker| broker.registration.node);
        let plain = nodes().find(|node| !has_own(node)).unwrap_or(shared.node_id);
        let differing = nodes().filter(has_own).chain([plain]);
        let mut all = Vec::from_iter(differing.map(|node| shared.static_settings.topic_defaults(image, node)));
        // A throttle or a state of one broker then counts as no change.
        all.dedup();
        Self(all)
    }
}

impl TopicDefaults for BrokerDefaults {
    fn of_size(&self) -> SizeDefaults {
        let all = || self.0.iter();
        SizeDefaults {
            deletes: all().all(|defaults| defaults.cleanup_policy.contains(&CleanupPolicy::Delete)),
            retention_bytes: all().try_fold(0, |most, defaults| Some(defaults.retention_bytes?.0.max(most))),
            segment_bytes: all().map(|defaults| defaults.segment_bytes.0).max().unwrap_or(0),
        }
    }

    fn durability(&self, image: &Image, topic: &str) -> Durability {
        let resource = ConfigResource::Topic(topic.into());
        let on_broker =
            |defaults: &Rc<TopicSettings>| match Level::of(topic, &defaults.with_own(image.configs(&resource))) {
                Level::Flushed => Durability::Flushed,
                Level::Written => Durability::Written,
                Level::Memory => Durability::Memory,
            };
        self.0.iter().map(on_broker).min().expect("there is a broker")
    }
}

/// Refuses records that break a rule.
pub(crate) fn check(shared: &Shared, image: &Image, records: &[MetadataRecord]) -> Result<(), ControllerError> {
    let checked = rules::check(image, records, |image| BrokerDefaults::of(shared, image));
    checked.map_err(|violation| ControllerError::PolicyViolation {
        reason: format!(
            "topic {} would break the rule for {}*: {}",
            violation.topic,
            violation.prefix,
            explain(violation.breach)
        ),
    })
}

/// The limit, what the topic has instead, and the remedy.
pub(crate) fn explain(breach: Breach) -> String {
    let size = |bytes: u128| ByteSize(bytes.try_into().unwrap_or(u64::MAX));
    match breach {
        Breach::Partitions { total, max } => {
            format!("it allows {max} partitions in all, not {total}. Ask for fewer, or delete a topic with that prefix")
        }
        Breach::Replicas { count, min } => {
            format!("it demands {min} replicas of each partition, not {count}. Use a replication factor of {min}")
        }
        Breach::Durability { level, min } => {
            format!("it demands the durability {min}, not {level}. Set durability={min} on the topic")
        }
        Breach::Bytes { of_topic, total, max } => format!(
            "it allows {} in all, not {}, of which this topic has {}. Each partition counts with its retention.bytes \
             plus its segment.bytes: lower them",
            ByteSize(max),
            size(total),
            size(of_topic)
        ),
        Breach::Unbounded { max } => format!(
            "it allows {} in all, and this topic's size has no bound. Set retention.bytes on the topic, and keep \
             `delete` in its cleanup.policy",
            ByteSize(max)
        ),
    }
}
