//! Exchanging the replicas of partitions while they serve (KIP-455): new ones are taken on first,
//! old ones go once the new ones are in sync.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{ControllerError, brokers::record, leadership::PartitionChange};
use crate::{
    metadata::{Image, MetadataRecord, NodeId, PartitionImage, TopicImage},
    planner::placement::{Place, substitute},
};

/// What a partition's replicas are to be: `None` calls off what is being exchanged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reassignment {
    /// Topic.
    pub topic: Uuid,
    /// Partition.
    pub partition: u32,
    /// Preferred leader first.
    pub replicas: Option<Vec<NodeId>>,
}

/// Replicas that a partition would have if nothing were being exchanged.
pub(crate) fn settled(partition: &PartitionImage) -> Vec<NodeId> {
    let mut replicas = partition.replicas.clone();
    replicas.retain(|n| !partition.adding.contains(n));
    replicas
}

/// Replicas that a partition is to have in the end.
#[must_use]
pub fn target(partition: &PartitionImage) -> Vec<NodeId> {
    let mut replicas = partition.replicas.clone();
    replicas.retain(|n| !partition.removing.contains(n));
    replicas
}

/// Begins an exchange, changes its aim, or calls it off.
///
/// # Errors
/// [`ControllerError`]; nothing of the partition is changed then.
pub fn alter(image: &Image, reassignment: &Reassignment) -> Result<Option<MetadataRecord>, ControllerError> {
    let (topic, partition) = image
        .find(&reassignment.topic, reassignment.partition)
        .ok_or(ControllerError::UnknownTopic)?;
    let mut change = PartitionChange::of(image, (topic, reassignment.partition, partition), |n| {
        image.is_active(n)
    });
    let running = !partition.adding.is_empty() || !partition.removing.is_empty();
    let before = settled(partition);
    let wanted = match &reassignment.replicas {
        Some(wanted) => {
            check(image, wanted)?;
            wanted
        }
        None if running => &before,
        None => return Err(ControllerError::NoReassignment),
    };
    let (next, needs_confirmation) = (&mut change.next, change.needs_confirmation);
    next.adding = wanted.iter().copied().filter(|n| !before.contains(n)).collect();
    next.removing = before.iter().copied().filter(|n| !wanted.contains(n)).collect();
    // One that was being taken on and is in sync already is counted on until others are, or may be the
    // only one that can lead. It stays among those that are added, too: it is none of the replicas from
    // before. Any other may have the last local copy of uploaded records.
    let is_needed = |n: &NodeId| partition.isr.contains(n) || partition.elr.contains(n) || needs_confirmation;
    let counted_on = partition.adding.iter().copied();
    let counted_on = counted_on.filter(|n| is_needed(n) && !wanted.contains(n));
    let counted_on: Vec<NodeId> = counted_on.collect();
    next.adding.extend(&counted_on);
    next.removing.extend(&counted_on);
    next.replicas.clone_from(wanted);
    next.replicas.extend(&next.removing);
    let replicas = &next.replicas;
    next.elr.retain(|n| replicas.contains(n));
    // Any in-sync replica may have lost the leadership a moment ago, without knowing it yet.
    change.complete_reassignment();
    Ok(record(topic, reassignment.partition, partition, change.next))
}

/// Takes on replicas of a topic's partitions that have fewer than `factor`, on those of `places`
/// that take part: what was created when the cluster was smaller. Partitions without a leader, or
/// whose replicas are being exchanged, are left alone.
#[must_use]
pub fn widen(image: &Image, topic: &TopicImage, factor: usize, places: &[Place]) -> Vec<MetadataRecord> {
    let mut load: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in topic.partitions.iter().flat_map(|p| &p.replicas) {
        *load.entry(*node).or_default() += 1;
    }
    let mut records = Vec::new();
    for (partition, index) in topic.partitions.iter().zip(0..) {
        if partition.leader.is_none() || !partition.adding.is_empty() || !partition.removing.is_empty() {
            continue;
        }
        let mut replicas = partition.replicas.clone();
        while replicas.len() < factor {
            let more = substitute(places, &replicas, None, |n| load.get(&n).copied().unwrap_or(0));
            let Some(more) = more else { break };
            *load.entry(more).or_default() += 1;
            replicas.push(more);
        }
        if replicas.len() > partition.replicas.len() {
            let reassignment = Reassignment {
                topic: topic.id,
                partition: index,
                replicas: Some(replicas),
            };
            records.extend(alter(image, &reassignment).ok().flatten());
        }
    }
    records
}

fn check(image: &Image, wanted: &[NodeId]) -> Result<(), ControllerError> {
    let bad = |reason: String| Err(ControllerError::InvalidReplicaAssignment { reason });
    if wanted.is_empty() {
        return bad("a partition needs at least one replica".into());
    }
    for (i, node) in wanted.iter().enumerate() {
        if wanted[..i].contains(node) {
            return bad(format!("broker {node} stands there twice"));
        }
        // One that is fenced is expected back, and is taken on then.
        if image.broker(*node).is_none() {
            return bad(format!("broker {node} is not registered in this cluster"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use millrace_engine::{LeaderEpoch, Offset};

    use super::*;
    use crate::{
        controller::{
            brokers::{
                self,
                tests::{TOPIC, cluster_of, isr_change, nodes, partition, registration},
            },
            leadership,
        },
        metadata::{
            ConfigResource, RECOVERY_LEVEL,
            tier::{Catalog, Role, TierPart},
        },
    };

    fn reassignment(replicas: Option<&[i32]>) -> Reassignment {
        Reassignment {
            topic: TOPIC,
            partition: 0,
            replicas: replicas.map(|all| all.iter().copied().map(NodeId).collect()),
        }
    }

    fn apply(image: &Image, replicas: Option<&[i32]>) -> Image {
        image.apply(alter(image, &reassignment(replicas)).expect("sound").as_slice())
    }

    fn in_sync(image: &Image, isr: &[i32]) -> Image {
        let p = partition(image);
        let change = isr_change(image, p.leader_epoch, p.partition_epoch, isr);
        image.apply(&brokers::alter_isr(
            image,
            p.leader.expect("it has one"),
            [(&change, None)],
        ))
    }

    #[test]
    fn new_replicas_come_first_and_old_ones_go_once_they_are_in_sync() {
        let image = apply(&cluster_of(5, &[1, 2, 3]), Some(&[4, 5, 3]));
        let p = partition(&image);
        assert_eq!(p.replicas, nodes([4, 5, 3, 1, 2]));
        assert_eq!(
            (p.adding, p.removing, p.leader),
            (nodes([4, 5]), nodes([1, 2]), Some(NodeId(1)))
        );
        let image = in_sync(&image, &[1, 2, 3, 4]);
        assert_eq!(partition(&image).replicas.len(), 5, "5 is not in sync yet");
        let image = in_sync(&image, &[1, 2, 3, 4, 5]);
        let p = partition(&image);
        assert_eq!(p.replicas, nodes([4, 5, 3]));
        assert_eq!(p.isr, nodes([3, 4, 5]));
        assert_eq!(
            (p.leader, p.leader_epoch),
            (Some(NodeId(4)), LeaderEpoch(6)),
            "the old leader is gone"
        );
        assert!(p.adding.is_empty() && p.removing.is_empty());
    }

    #[test]
    fn the_last_replica_to_join_does_not_lead_by_an_unclean_election() {
        let image = cluster_of(4, &[1, 2, 3]).apply(&[MetadataRecord::FeatureLevel { level: RECOVERY_LEVEL }]);
        let image = in_sync(&apply(&image, Some(&[4, 2, 3])), &[1, 2, 3, 4]);
        let (p, key) = (partition(&image), image.topic_by_id(&TOPIC).expect("it exists").key(0));
        assert_eq!((p.leader, p.replicas), (Some(NodeId(4)), nodes([4, 2, 3])));
        assert_eq!(image.last_unclean_election(&key), None);
    }

    #[test]
    fn fewer_replicas_and_another_order_need_nobody_to_catch_up() {
        let image = apply(&cluster_of(3, &[1, 2, 3]), Some(&[2]));
        let p = partition(&image);
        assert_eq!((p.replicas, p.isr, p.leader), (nodes([2]), nodes([2]), Some(NodeId(2))));
        let image = apply(&cluster_of(3, &[1, 2, 3]), Some(&[3, 1, 2]));
        let p = partition(&image);
        assert_eq!((p.replicas, p.leader), (nodes([3, 1, 2]), Some(NodeId(1))));
    }

    #[test]
    fn a_leader_begins_a_new_epoch_when_a_replica_leaves() {
        let before = cluster_of(4, &[1, 2, 3]);
        let epoch = |image: &Image| (partition(image).leader, partition(image).leader_epoch);
        let first = Some(NodeId(1));
        let fewer = apply(&before, Some(&[1, 2]));
        assert_eq!(epoch(&fewer), (first, LeaderEpoch(6)));
        let back = apply(&fewer, Some(&[1, 2, 3]));
        assert_eq!(epoch(&back), (first, LeaderEpoch(6)), "nobody has left");
        let off = apply(&back, None);
        assert_eq!(partition(&off).replicas, nodes([1, 2]));
        assert_eq!(epoch(&off), (first, LeaderEpoch(7)));
        // An exchange ends with an ISR.
        let exchanged = in_sync(&apply(&before, Some(&[1, 2, 4])), &[1, 2, 3, 4]);
        assert_eq!(partition(&exchanged).replicas, nodes([1, 2, 4]));
        assert_eq!(epoch(&exchanged), (first, LeaderEpoch(6)));
    }

    #[test]
    fn it_can_be_called_off_and_aimed_elsewhere() {
        let before = cluster_of(5, &[1, 2, 3]);
        assert_eq!(
            alter(&before, &reassignment(None)),
            Err(ControllerError::NoReassignment)
        );
        let image = in_sync(&apply(&before, Some(&[4, 5])), &[1, 2, 3, 4]);
        let off = partition(&apply(&image, None));
        assert_eq!(
            (off.replicas, off.isr, off.leader),
            (nodes([1, 2, 3]), nodes([1, 2, 3]), Some(NodeId(1)))
        );
        let aimed = partition(&apply(&image, Some(&[1, 5])));
        assert_eq!(aimed.replicas, nodes([1, 5, 2, 3, 4]));
        assert_eq!((aimed.adding, aimed.removing), (nodes([5, 4]), nodes([2, 3, 4])));
        assert_eq!(aimed.isr, nodes([1, 2, 3, 4]), "4 is counted on until 5 is in sync");
        let off = partition(&apply(&apply(&image, Some(&[1, 5])), None));
        assert_eq!(off.replicas, nodes([1, 2, 3]), "4 was none of the replicas from before");
        // The only replica that can lead once it is back stays, too.
        let (topic, p) = image.find(&TOPIC, 0).expect("there");
        let mut alone = p.clone();
        (alone.isr, alone.elr, alone.leader) = (Vec::new(), nodes([4]), None);
        alone.leader_epoch = alone.leader_epoch.next();
        let alone = image.apply(&[record(topic, 0, p, alone).expect("another state")]);
        let aimed = partition(&apply(&alone, Some(&[1, 5])));
        assert_eq!((aimed.replicas, aimed.elr), (nodes([1, 5, 2, 3, 4]), nodes([4])));
        // Not where too few of those from before are in sync.
        let image = image.apply(&[MetadataRecord::Config {
            resource: ConfigResource::Topic("t".into()),
            name: leadership::MIN_INSYNC.into(),
            value: Some("2".into()),
        }]);
        let off = apply(&in_sync(&image, &[1, 4]), None);
        let p = partition(&off);
        assert_eq!((&p.removing, &p.isr), (&nodes([4]), &nodes([1, 4])));
        assert_eq!(partition(&apply(&off, None)), p, "called off twice");
        assert_eq!(partition(&in_sync(&off, &[1, 2, 4])).replicas, nodes([1, 2, 3]));
    }

    /// The image with ten uploaded records, of which the replicas have deleted so many.
    fn tiered(image: &Image, released: i64) -> Image {
        let (mut catalog, end) = (Catalog::default().emptied(Role::Tier), Offset(10));
        catalog.append(
            TierPart {
                end,
                ..TierPart::default()
            },
            &[],
        );
        catalog.released = Offset(released);
        image.apply(&[catalog.record(&image.topic_by_id(&TOPIC).expect("there").key(0))])
    }

    #[test]
    fn only_a_confirmation_removes_a_replica_that_may_have_uploaded_records() {
        let before = tiered(&cluster_of(4, &[1, 2]), 9);
        let moving = apply(&before, Some(&[1, 2, 4]));
        let fewer = apply(&before, Some(&[1]));
        for (image, isr, replicas) in [
            (in_sync(&moving, &[1, 2, 4]), &[1, 2, 4][..], &[1, 2, 4][..]),
            (apply(&moving, None), &[1, 2], &[1, 2, 3]),
            (apply(&before, Some(&[1, 2])), &[1, 2], &[1, 2]),
            (apply(&before, Some(&[2])), &[1, 2], &[2]),
            (in_sync(&fewer, &[1]), &[1], &[1]),
            (fewer.apply(&brokers::fence(&fewer, NodeId(2))), &[1], &[1]),
        ] {
            let (waiting, ended) = (partition(&image), partition(&in_sync(&image, isr)));
            assert!(!waiting.removing.is_empty() && waiting.leader == Some(NodeId(1)));
            assert!(waiting.isr.iter().map(|node| &node.0).eq(isr), "{waiting:?}");
            assert!(ended.replicas.iter().map(|node| &node.0).eq(replicas), "{ended:?}");
        }
        let released = apply(&tiered(&before, 10), Some(&[1, 2]));
        assert_eq!(partition(&released).replicas, nodes([1, 2]));
    }

    #[test]
    fn a_leader_that_may_have_uploaded_records_leads_until_it_confirms_its_removal() {
        let image = in_sync(&apply(&tiered(&cluster_of(4, &[1]), 9), Some(&[4])), &[1, 4]);
        assert_eq!(brokers::elect_preferred(&image, image.partitions()), []);
        assert_eq!(partition(&in_sync(&image, &[1, 4])).leader, Some(NodeId(4)));
    }

    #[test]
    fn a_replica_that_is_being_added_leads_last() {
        let image = apply(&cluster_of(4, &[1]), Some(&[4, 2]));
        let image = image.apply(&brokers::fence(&image, NodeId(1)));
        let image = image.apply(&brokers::elect_unclean(&image, image.partitions()));
        assert_eq!(partition(&image).leader, Some(NodeId(2)));
    }

    #[test]
    fn fewer_replicas_are_reached_once_one_that_stays_is_back() {
        let image = cluster_of(3, &[1]);
        let image = image.apply(&brokers::fence(&image, NodeId(1)));
        let image = apply(&image, Some(&[1]));
        assert_eq!(partition(&image).removing, nodes([2, 3]), "nobody could lead");
        let image = image.apply(&brokers::register(&image, &registration(1, 1)).expect("known"));
        let p = partition(&image);
        assert_eq!((p.replicas, p.leader), (nodes([1]), Some(NodeId(1))));
    }

    #[test]
    fn impossible_ones_are_refused() {
        let image = cluster_of(3, &[1, 2, 3]);
        let image = image.apply(&brokers::fence(&image, NodeId(3)));
        for bad in [&[][..], &[1, 1], &[9], &[1, 9]] {
            assert!(alter(&image, &reassignment(Some(bad))).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_fenced_broker_is_taken_on_when_it_is_back() {
        let image = cluster_of(4, &[1, 2, 3]);
        let image = apply(&image.apply(&brokers::fence(&image, NodeId(4))), Some(&[4]));
        let p = partition(&image);
        assert_eq!(
            (p.adding, p.leader),
            (nodes([4]), Some(NodeId(1))),
            "those from before serve"
        );
        let image = image.apply(&brokers::register(&image, &registration(4, 4)).expect("known"));
        let p = partition(&in_sync(&image, &[1, 2, 3, 4]));
        assert_eq!((p.replicas, p.leader), (nodes([4]), Some(NodeId(4))));
    }

    #[test]
    fn a_topic_that_is_short_gets_the_replicas_that_it_lacks() {
        let place = |node, active| Place {
            node,
            rack: None,
            active,
        };
        let short = apply(&cluster_of(4, &[1, 2, 3]), Some(&[1]));
        let widened = |image: &Image, places: &[Place]| {
            let topic = image.topic_by_id(&TOPIC).expect("there");
            partition(&image.apply(&widen(image, topic, 3, places)))
        };
        let all = [
            place(NodeId(1), true),
            place(NodeId(2), false),
            place(NodeId(3), true),
            place(NodeId(4), true),
        ];
        let p = widened(&short, &all);
        assert_eq!(
            (p.replicas, p.adding, p.leader),
            (nodes([1, 3, 4]), nodes([3, 4]), Some(NodeId(1)))
        );
        let p = widened(&short, &all[..3]);
        assert_eq!(p.replicas, nodes([1, 3]), "as far as there are brokers");
        assert_eq!(
            partition(&short),
            widened(&short, &all[..2]),
            "none for one that is away"
        );
        let begun = apply(&short, Some(&[1, 2]));
        assert_eq!(partition(&begun), widened(&begun, &all), "one exchange at a time");
        let enough = cluster_of(4, &[1]);
        assert_eq!(partition(&enough), widened(&enough, &all), "out of sync is not short");
    }
}
