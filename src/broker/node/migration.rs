//! Raises a cluster to the lowest feature level that this build acts on, before this node registers.
//!
//! Invariants:
//! - A broker installs no metadata from before its registration, so it never serves below that level.
//! - The raise makes neither the cleaner nor a coordinator remove a record.
//! - The previous release knows that level, so its nodes go on, and a node can go back to it.

use std::{collections::BTreeSet, rc::Rc};

use millrace_cluster::{
    access::acl::{Acl, PatternType, ResourceType},
    controller::{
        configs::{MIN_COMPACTION_LAG, NEVER_COMPACTED},
        size,
    },
    metadata::{Broker, COMPACTION_LEVEL, ConfigResource, FEATURE_LEVELS, Image, MetadataRecord, NodeId, TopicImage},
};
use millrace_settings::{CleanupPolicy, TopicSettings};

use super::{
    services::{NodePlatform, Surroundings},
    state::Node,
};
use crate::shard::{
    levels::name_topics,
    topics::{SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, is_internal},
};

/// The last record of the raise.
pub(super) const RAISE: MetadataRecord = MetadataRecord::FeatureLevel {
    level: FEATURE_LEVELS.0,
};
/// The levels from which coordinators have these topics. Below them, a topic of that name is a client's.
const COORDINATORS_FROM: [(&str, u16); 2] = [(TRANSACTIONS_TOPIC, 3), (SHARE_STATE_TOPIC, 7)];
/// The settings of a [renamed](rename) topic. Its old name has exempted it from retention and compaction.
const KEEPS_ALL: [(&str, &str); 3] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
];

pub(super) fn is_due(image: &Image) -> bool {
    image.feature_level < FEATURE_LEVELS.0
}

/// The next change of the raise. `defaults` are those of node `me`.
pub(super) fn next_change(image: &Image, me: NodeId, defaults: &Rc<TopicSettings>) -> Vec<MetadataRecord> {
    let of_client = |&(name, level): &(&str, u16)| image.topic(name).filter(|_| image.feature_level < level);
    let mut records = match COORDINATORS_FROM.iter().find_map(of_client) {
        Some(topic) => return rename(image, topic),
        None => compaction_holds(image, me, defaults),
    };
    records.push(RAISE);
    _ = size::take_part(&mut records);
    let raised = image.apply(&records);
    assert!(
        is_due(&raised)
            || image.feature_level >= COMPACTION_LEVEL
            || compaction_holds(&raised, me, defaults).is_empty(),
        "the raise lets the cleaner remove records"
    );
    records
}

/// Takes a client's topic out of the way of a coordinator, which would replace its records by a snapshot.
///
/// Logs belong to the topic's id, so they stay if no image lacks it: these records are one change. ACLs for prefixes of
/// the old name cover the new one, and those for the whole name are copied.
fn rename(image: &Image, topic: &TopicImage) -> Vec<MetadataRecord> {
    let id = topic.id.into_bytes();
    let mut name = format!("{}-{}", topic.name, topic.id.simple());
    while image.topic_folded(&name).is_some() {
        name.push('x');
    }
    let mut records = vec![
        MetadataRecord::RemoveTopic { id },
        MetadataRecord::Topic { id, name: name.clone() },
    ];
    records.extend(
        topic
            .enumerate()
            .map(|(_, partition, state)| MetadataRecord::Partition {
                topic: id,
                partition,
                state: state.clone(),
            }),
    );
    let old = ConfigResource::Topic(topic.name.clone());
    records.extend(
        image
            .configs(&old)
            .chain(KEEPS_ALL)
            .map(|(key, value)| MetadataRecord::Config {
                resource: ConfigResource::Topic(name.clone()),
                name: key.into(),
                value: Some(value.into()),
            }),
    );
    let names_it = |acl: &&Acl| {
        acl.resource == ResourceType::Topic && acl.pattern == PatternType::Literal && acl.name == topic.name
    };
    records.extend(image.acls().iter().filter(names_it).map(|acl| {
        MetadataRecord::Acl(Acl {
            name: name.clone(),
            ..acl.clone()
        })
    }));
    assert!(
        image.apply(&records).topic_by_id(&topic.id).is_some(),
        "the rename deletes {}",
        topic.name
    );
    records
}

/// Below [`COMPACTION_LEVEL`], `compact` topics have kept all records, and they go on doing so. Their policy stays:
/// applications check it, and it decides about retention too.
fn compaction_holds(image: &Image, me: NodeId, defaults: &Rc<TopicSettings>) -> Vec<MetadataRecord> {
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
    if image.feature_level >= COMPACTION_LEVEL {
        return Vec::new();
    }
    let topics = image.topics().filter(|topic| !is_internal(&topic.name));
    topics.filter_map(|topic| hold(topic)).collect()
}

/// Tells the operator what a committed change has done.
pub(super) fn log(records: &[MetadataRecord]) {
    if let [
        MetadataRecord::RemoveTopic { .. },
        MetadataRecord::Topic { name, .. },
        ..,
    ] = records
    {
        tracing::warn!(
            "a client has created a topic under a name that a coordinator needs. It is now called {name}, and keeps \
             its records until you delete it. Groups have no offsets for that name"
        );
        return;
    }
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
    use millrace_cluster::{
        access::acl::{Operation, Permission},
        metadata::{PartitionImage, Registration},
    };
    use millrace_settings::Sources;

    use super::*;

    #[test]
    fn a_clients_topic_makes_way_for_a_coordinator_with_its_partitions_settings_and_acls() {
        let id = [7; 16];
        let denial = |name: &str| Acl {
            resource: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: name.into(),
            principal: "User:guest".into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Deny,
        };
        let setting = |name: &str, value: &str| MetadataRecord::Config {
            resource: ConfigResource::Topic(SHARE_STATE_TOPIC.into()),
            name: name.into(),
            value: Some(value.into()),
        };
        let at_level = |level| {
            Image::default().apply(&[
                MetadataRecord::FeatureLevel { level },
                MetadataRecord::Topic {
                    id,
                    name: SHARE_STATE_TOPIC.into(),
                },
                MetadataRecord::Partition {
                    topic: id,
                    partition: 0,
                    state: PartitionImage::new(vec![NodeId(2), NodeId(1)]),
                },
                setting("retention.ms", "1"),
                setting("segment.ms", "5000"),
                MetadataRecord::Acl(denial(SHARE_STATE_TOPIC)),
            ])
        };
        let settings = Sources::default().finish().expect("the defaults are valid");
        let raise = |mut image: Image| {
            while is_due(&image) {
                image = image.apply(&next_change(
                    &image,
                    NodeId(1),
                    &settings.topic_defaults(&image, NodeId(1)),
                ));
            }
            image
        };

        let before = at_level(6);
        let after = raise(before.clone());
        let name = format!("{SHARE_STATE_TOPIC}-{}", "07".repeat(16));
        let old = before.topic(SHARE_STATE_TOPIC).expect("created");
        let new = after.topic(&name).expect("renamed");
        assert_eq!(after.topic(SHARE_STATE_TOPIC), None);
        assert_eq!((new.id, &new.partitions), (old.id, &old.partitions));
        let resource = ConfigResource::Topic(name.clone());
        assert_eq!(after.config(&resource, "retention.ms"), Some("-1"));
        assert_eq!(after.config(&resource, "segment.ms"), Some("5000"));
        let namesake = MetadataRecord::Topic {
            id: [8; 16],
            name: name.clone(),
        };
        let beside_namesake = raise(before.apply(&[namesake]));
        assert_eq!(
            beside_namesake.topic(&format!("{name}x")).map(|topic| topic.id),
            Some(old.id)
        );
        assert!(after.acls().contains(&denial(&name)));
        assert!(
            raise(at_level(7)).topic(SHARE_STATE_TOPIC).is_some(),
            "it is the coordinator's"
        );
    }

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
