//! The defaults of a cluster that has had three nodes. They rank below every value that an operator has given.
//!
//! Invariant: they begin at most once and never end, so they never lower `min.insync.replicas`.

use super::{
    leadership::{MIN_INSYNC, min_insync_of_topic},
    reassign,
};
use crate::metadata::{ConfigResource, Image, MetadataRecord, NodeState, TopicImage, rows::SAFE_DEFAULTS};

pub const REPLICATION_FACTOR: &str = "default.replication.factor";
pub const AUTO_VOTERS: &str = "controller.quorum.auto.voters.enable";

/// The fewest nodes of which a majority is left after the loss of one.
pub const NODES_MIN: usize = 3;

/// The record that a new cluster begins with. Older clusters get theirs [by an upgrade](after_upgrade).
#[must_use]
pub fn founding(founders: usize) -> MetadataRecord {
    SAFE_DEFAULTS.set(founders >= NODES_MIN)
}

/// The records that give the defaults to a cluster that was founded without them. No write that such a cluster accepts
/// today may fail for that, so a topic with two replicas keeps its `min.insync.replicas` of 1 as its own setting.
///
/// # Errors
/// The name of a larger topic that would become unwritable, because only one replica of a partition is in sync.
pub(super) fn after_upgrade(image: &Image) -> Result<Vec<MetadataRecord>, &str> {
    if image.row(&SAFE_DEFAULTS).is_some() {
        return Ok(Vec::new());
    }
    let nodes = image.members().count();
    let is_given = image.brokers().any(|broker| broker.registration.min_insync > 0);
    let has_default = |topic: &TopicImage| !is_given && min_insync_of_topic(image, topic).is_none();
    let mut records = Vec::new();
    for topic in image.topics().filter(|topic| has_default(topic)) {
        let partitions = || topic.partitions.iter();
        if partitions().any(|partition| reassign::target(partition).len() == 2) {
            records.push(MetadataRecord::Config {
                resource: ConfigResource::Topic(topic.name.clone()),
                name: MIN_INSYNC.into(),
                value: Some("1".into()),
            });
        } else if partitions().any(|partition| partition.replicas.len() > 2 && partition.isr.len() < 2) {
            return Err(&topic.name);
        }
    }
    records.push(founding(nodes));
    Ok(records)
}

/// The record that puts the defaults in force, if a new cluster has grown enough.
#[must_use]
pub fn after_growth(image: &Image) -> Option<MetadataRecord> {
    let is_due = image.row(&SAFE_DEFAULTS) == Some(false) && image.members().count() >= NODES_MIN;
    is_due.then(|| SAFE_DEFAULTS.set(true))
}

#[must_use]
pub fn are_in_force(image: &Image) -> bool {
    image.row(&SAFE_DEFAULTS) == Some(true)
}

/// The value that replaces the built-in default of a broker setting.
#[must_use]
pub fn value(image: &Image, name: &str) -> Option<&'static str> {
    let value = match name {
        MIN_INSYNC => "2",
        AUTO_VOTERS => "true",
        REPLICATION_FACTOR => {
            // A cluster that has shrunk must still create topics.
            let staying = image
                .members()
                .filter(|member| !NodeState::Draining.holds(image, member.node));
            match staying.count() {
                0 | 1 => "1",
                2 => "2",
                _ => "3",
            }
        }
        _ => return None,
    };
    are_in_force(image).then_some(value)
}
