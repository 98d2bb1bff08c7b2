//! Raises a cluster to the lowest feature level that this build acts on, before this node registers.
//!
//! Invariants:
//! - A broker installs no metadata from before its registration, so it never serves below that level.
//! - The raise makes the cleaner remove no record.
//! - The previous release knows that level, so its nodes go on, and a node can go back to it.

use std::{collections::BTreeSet, rc::Rc};

use millrace_cluster::{
    controller::configs::{MIN_COMPACTION_LAG, NEVER_COMPACTED},
    metadata::{Broker, COMPACTION_LEVEL, ConfigResource, FEATURE_LEVELS, Image, MetadataRecord, NodeId, TopicImage},
};

use super::{
    services::{NodePlatform, Surroundings},
    state::Node,
};
use crate::{
    config::{CleanupPolicy, TopicSettings},
    shard::{levels::name_topics, topics::is_internal},
};

pub(super) fn is_due(image: &Image) -> bool {
    image.feature_level < FEATURE_LEVELS.0
}

/// The records of the raise. The level is the last, so that they may be committed in parts. `defaults` are those of
/// node `me`.
///
/// Below [`COMPACTION_LEVEL`], `compact` topics have kept all records, and they go on doing so. Their policy stays:
/// applications check it, and it decides about retention too.
pub(super) fn records(image: &Image, me: NodeId, defaults: &Rc<TopicSettings>) -> Vec<MetadataRecord> {
    let hold = |topic: &TopicImage| {
        let resource = ConfigResource::Topic(topic.name.clone());
        let settings = defaults.with_own(image.configs(&resource));
        let mut replicas = topic.partitions.iter().flat_map(|partition| &partition.replicas);
        // The metadata does not tell whether another node's settings file makes `compact` its default.
        let may_inherit = image.config(&resource, "cleanup.policy").is_none() && replicas.any(|node| *node != me);
        let may_be_compact = settings.cleanup_policy.contains(&CleanupPolicy::Compact) || may_inherit;
        (may_be_compact && image.config(&resource, MIN_COMPACTION_LAG) != Some(NEVER_COMPACTED)).then(|| {
            MetadataRecord::Config {
                resource,
                name: MIN_COMPACTION_LAG.into(),
                value: Some(NEVER_COMPACTED.into()),
            }
        })
    };
    let mut records = Vec::new();
    if image.feature_level < COMPACTION_LEVEL {
        let topics = image.topics().filter(|topic| !is_internal(&topic.name));
        records.extend(topics.filter_map(|topic| hold(topic)));
    }
    records.push(MetadataRecord::FeatureLevel {
        level: FEATURE_LEVELS.0,
    });
    records
}

/// Tells the operator what committed [`records`] have changed.
pub(super) fn log(records: &[MetadataRecord]) {
    let held = Vec::from_iter(records.iter().filter_map(|record| match record {
        MetadataRecord::Config {
            resource: ConfigResource::Topic(name),
            ..
        } => Some(name.clone()),
        _ => None,
    }));
    if !held.is_empty() {
        tracing::warn!(
            "this cluster has never compacted a topic. So that none loses records now, {MIN_COMPACTION_LAG} is set to \
             its maximum for those that are `compact`, or may be so by another node's default: {}. To let one be \
             compacted, run `millrace config set topic NAME {MIN_COMPACTION_LAG}=0`",
            name_topics(&held)
        );
    }
    if let Some(MetadataRecord::FeatureLevel { level }) = records.last() {
        tracing::info!("raised the feature level to {level}, the lowest that this release acts on");
    }
}

/// A broker that may still serve with a build that does not know the level. Such a build cannot reach this node, but
/// it can take part through a node of the previous release, which fences it once it stops. Without such a node its
/// registration counts for nothing: nobody could fence it, and it can get no metadata from this quorum.
fn old_broker(image: &Image, me: NodeId, answering: &BTreeSet<NodeId>) -> Option<NodeId> {
    let active = || image.brokers().filter(|b| !b.fenced && b.registration.node != me);
    let knows_level = |broker: &Broker| broker.registration.levels.1 >= FEATURE_LEVELS.0;
    let answers = |broker: &Broker| answering.contains(&broker.registration.node);
    let old = active().find(|broker| !knows_level(broker) && !answers(broker))?;
    (active().any(|broker| knows_level(broker) && answers(broker))).then_some(old.registration.node)
}

/// The broker for which a due raise must wait.
pub(super) async fn awaited_broker<P: NodePlatform>(node: &Rc<Node<P>>) -> Option<NodeId> {
    let quorum = &node.coordinator().controller.quorum;
    let is_old = |broker: &Broker| !broker.fenced && broker.registration.levels.1 < FEATURE_LEVELS.0;
    if !quorum.with(|q| is_due(q.image()) && q.image().brokers().any(is_old)) || !node.peers.members().is_cluster() {
        return None;
    }
    let answering = super::registration::answering(node).await;
    quorum.with(|q| old_broker(q.image(), node.context.shared.node_id, &answering))
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::Registration;

    use super::*;

    #[test]
    fn only_an_old_broker_that_can_take_part_through_the_previous_release_is_awaited() {
        let awaited = |levels: [u16; 2], answering: &[i32], fenced: &[i32]| {
            let registered = (2..).zip(levels).map(|(node, highest)| {
                MetadataRecord::Broker(Registration {
                    node: NodeId(node),
                    incarnation: [0; 16],
                    directory: [0; 16],
                    clients: Vec::new(),
                    peers: Vec::new(),
                    rack: None,
                    min_insync: 0,
                    start: 1,
                    levels: (1, highest),
                })
            });
            let fences = fenced.iter().map(|node| MetadataRecord::Fence { node: NodeId(*node) });
            let image = Image::default().apply(&Vec::from_iter(registered.chain(fences)));
            old_broker(&image, NodeId(1), &answering.iter().copied().map(NodeId).collect())
        };
        assert_eq!(awaited([24, 19], &[2], &[]), Some(NodeId(3)));
        assert_eq!(awaited([24, 19], &[2], &[3]), None, "it cannot register again");
        assert_eq!(awaited([24, 19], &[2, 3], &[]), None, "it starts with a later build");
        assert_eq!(awaited([19, 19], &[2], &[]), None, "nobody speaks its protocol");
    }
}
