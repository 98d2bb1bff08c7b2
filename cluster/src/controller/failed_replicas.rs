//! Replicas that lack records: a disk was lost or has failed, or records were not flushed when the
//! power went. Others lead in their place, and they are filled again.

use uuid::Uuid;

use super::{
    brokers::{change_each, lead_anew, record},
    leadership::PartitionChange,
};
use crate::metadata::{Image, MetadataRecord, NodeId, PartitionImage, PartitionOf, TopicImage};

/// A broker may lack acknowledged records of the topics for which `may_lack` says so, because its
/// machine has lost power before they were flushed. It is not eligible there, and others that
/// `answer` lead in its place. Where it is in sync and none of those does, it stays: after a loss of
/// power on all machines they may lack as much.
#[must_use]
pub fn doubt(
    image: &Image,
    node: NodeId,
    may_lack: impl Fn(&TopicImage) -> bool,
    answer: impl Fn(NodeId) -> bool,
) -> Vec<MetadataRecord> {
    let may_lead = |n: NodeId| n != node && image.is_active(n) && answer(n);
    let held = image.partitions();
    let held = held.filter(|(topic, _, p)| (p.isr.contains(&node) || p.elr.contains(&node)) && may_lack(topic));
    change_each(image, held, &may_lead, |change| {
        let (isr, elr) = (&change.next.isr, &change.next.elr);
        if isr.contains(&node) {
            if isr.iter().any(|n| may_lead(*n)) {
                change.leave(node);
            } else if let Some(eligible) = elr.iter().copied().find(|n| may_lead(*n)) {
                change.lead(eligible);
            } else {
                return;
            }
        }
        change.disqualify(node);
    })
}

/// Whether a broker is still in sync where it may lack records, although another replica may have
/// them. That includes a fenced one, which may be just about to start.
#[must_use]
pub fn has_better_replica(image: &Image, node: NodeId, may_lack: impl Fn(&TopicImage) -> bool) -> bool {
    image
        .partitions()
        .any(|(topic, _, p)| p.isr.contains(&node) && p.isr.iter().chain(&p.elr).any(|n| *n != node) && may_lack(topic))
}

/// Partitions whose acknowledged records only this broker is sure to have, or may be alone in having.
#[must_use]
pub fn only_copies(image: &Image, node: NodeId) -> usize {
    let is_only = |(topic, index, p): &PartitionOf<'_>| {
        let holders = || p.isr.iter().chain(&p.elr);
        holders().any(|n| *n == node) && holders().filter(|n| **n != node).count() <= image.slack(&topic.key(*index))
    };
    image.partitions().filter(is_only).count()
}

/// A broker has lost all that it held.
#[must_use]
pub fn emptied(image: &Image, node: NodeId) -> Vec<MetadataRecord> {
    let may_lead = |n: NodeId| n != node && image.is_active(n);
    let held = image.partitions();
    let held = held.filter(|(_, _, p)| p.isr.contains(&node) || p.elr.contains(&node));
    change_each(image, held, may_lead, |change| change.forget(node))
}

/// A broker's logs of some partitions have failed: it leaves their ISRs and is not eligible any
/// more, and others lead what it led. Where nobody else can, it stays: what it has can still be read.
#[must_use]
pub fn give_up(image: &Image, node: NodeId, partitions: &[(Uuid, u32)]) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for (topic, index) in partitions {
        let Some((topic, partition)) = image.find(topic, *index) else {
            continue;
        };
        let eligible = partition.elr.iter().filter(|_| partition.leader == Some(node));
        if !(partition.isr.iter().chain(eligible)).any(|n| *n != node && image.is_active(*n)) {
            continue;
        }
        let mut change = PartitionChange::of(image, (topic, *index, partition), |n| n != node && image.is_active(n));
        change.leave(node);
        // Its log may lack what it would be eligible for, and can be emptied once it is not. Two
        // whose logs have both failed must not lead by turns.
        let led = partition.leader == Some(node);
        let led_alone = led && partition.isr.len() == 1;
        if led_alone || !led && !keeps_copy(image, &change.next, node) {
            change.disqualify(node);
        }
        records.extend(record(topic, *index, partition, change.next));
    }
    records
}

/// Whether a replica outside the ISR keeps its failed log for now, as it may be the only other
/// copy. While a single replica is in sync, the others are filled one after the other, and those
/// that are eligible last. Which of them have failed is not known: so one always has its turn.
/// Where there are two replicas, nobody else could be filled before.
fn keeps_copy(image: &Image, partition: &PartitionImage, node: NodeId) -> bool {
    let outside = partition.replicas.iter().copied();
    let outside = outside.filter(|n| !partition.isr.contains(n) && image.is_active(*n));
    let next = outside.min_by_key(|n| (partition.elr.contains(n), *n));
    partition.isr.len() == 1 && partition.replicas.len() > 2 && next != Some(node)
}

/// A broker is about to empty its failed log of a partition (topic id, index), which `leader` is to
/// fill again. The broker [gives it up](give_up). If it is neither in sync nor eligible after that,
/// and nobody else has to be filled before, `leader` leads on under a new epoch: then neither an ISR
/// that it has proposed nor what it knows of the log counts any more. Returns whether that is so,
/// and the log may be emptied once the records are committed.
#[must_use]
pub fn make_spare(
    image: &Image,
    node: NodeId,
    leader: NodeId,
    (topic, index): (Uuid, u32),
) -> (Vec<MetadataRecord>, bool) {
    let mut records = give_up(image, node, &[(topic, index)]);
    let after = image.apply(&records);
    let is_spare = after.partition(&topic, index).is_some_and(|p| {
        let counts = p.isr.contains(&node) || p.elr.contains(&node);
        p.leader == Some(leader) && !counts && !keeps_copy(&after, p, node)
    });
    let epoch = |image: &Image| image.partition(&topic, index).map(|p| p.leader_epoch);
    if is_spare && epoch(&after) == epoch(image) {
        records.extend(lead_anew(&after, leader, topic, index));
    }
    (records, is_spare)
}

#[cfg(test)]
mod tests {
    use millrace_engine::LeaderEpoch;

    use super::*;
    use crate::controller::brokers::{
        alter_isr, elect_unclean, fence, register,
        tests::{TOPIC, at_least_two, cluster, isr_change, nodes, partition, registration},
    };

    #[test]
    fn a_broker_that_may_lack_records_leads_nobody_who_has_them() {
        let doubted = |image: &Image, node, answering: &[i32]| {
            let records = doubt(image, NodeId(node), |_| true, |n| answering.contains(&n.0));
            image.apply(&records)
        };
        let image = at_least_two(&cluster(&[1, 2]));
        let p = partition(&doubted(&image, 1, &[2]));
        assert_eq!((p.leader, p.isr, p.elr), (Some(NodeId(2)), nodes([2]), vec![]));
        assert!(
            doubt(&image, NodeId(1), |_| false, |_| true).is_empty(),
            "all is flushed"
        );

        // 2 has left the ISR, and the high watermark has not moved since.
        let eligible = image.apply(&fence(&image, NodeId(2)));
        assert_eq!(
            (partition(&eligible).isr, partition(&eligible).elr),
            (nodes([1]), nodes([2]))
        );
        let back = eligible.apply(&register(&eligible, &registration(2, 2)).expect("known"));
        let p = partition(&doubted(&back, 1, &[2]));
        assert_eq!((p.leader, p.isr, p.elr), (Some(NodeId(2)), nodes([2]), vec![]));
        // The one that has them all is away for a moment.
        let away = eligible.apply(&fence(&eligible, NodeId(1)));
        let p = partition(&doubted(&away, 2, &[3]));
        assert_eq!((p.leader, p.isr, p.elr), (None, nodes([1]), vec![]));

        // All have lost power, and 3 does not return.
        let image = doubted(&cluster(&[1, 2, 3]), 1, &[2]);
        let image = doubted(&image, 2, &[1]);
        let p = partition(&image.apply(&fence(&image, NodeId(3))));
        assert_eq!((p.leader, p.isr), (Some(NodeId(2)), nodes([2])));
    }

    #[test]
    fn an_emptied_broker_is_eligible_for_nothing() {
        let image = at_least_two(&cluster(&[1]));
        let image = image.apply(&fence(&image, NodeId(1)));
        assert_eq!(partition(&image).leader, None);
        let image = image.apply(&emptied(&image, NodeId(1)));
        let p = partition(&image);
        assert_eq!(
            (p.leader, p.isr, p.elr),
            (None, vec![], vec![]),
            "nobody hides that its records are lost"
        );
        let image = image.apply(&elect_unclean(&image, image.partitions()));
        let p = partition(&image);
        assert_eq!((p.leader, p.isr), (Some(NodeId(2)), nodes([2])), "unless he is told to");
    }

    #[test]
    fn a_failed_log_is_given_up_where_others_have_it() {
        let image = cluster(&[1, 2]);
        let next = image.apply(&give_up(&image, NodeId(1), &[(TOPIC, 0), (TOPIC, 9)]));
        let p = partition(&next);
        assert_eq!(
            (p.leader, p.leader_epoch, p.isr),
            (Some(NodeId(2)), LeaderEpoch(6), nodes([2]))
        );
        assert!(
            give_up(&next, NodeId(2), &[(TOPIC, 0)]).is_empty(),
            "nobody else has it"
        );
        assert!(give_up(&next, NodeId(1), &[(TOPIC, 0)]).is_empty(), "once");
    }

    #[test]
    fn a_failed_log_is_not_eligible_and_gives_way_to_one_that_is() {
        let with = |leader: i32, isr: &[i32], elr: i32| {
            let image = cluster(&[1, 2]);
            let state = PartitionImage {
                leader: Some(NodeId(leader)),
                isr: isr.iter().copied().map(NodeId).collect(),
                elr: nodes([elr]),
                ..partition(&image)
            };
            image.apply(&[MetadataRecord::Partition {
                topic: TOPIC.into_bytes(),
                partition: 0,
                state,
            }])
        };
        let image = with(1, &[1, 3], 2);
        let p = partition(&image.apply(&give_up(&image, NodeId(2), &[(TOPIC, 0)])));
        assert_eq!((p.leader, p.elr), (Some(NodeId(1)), Vec::new()));
        let image = with(1, &[1], 2);
        let kept = give_up(&image, NodeId(2), &[(TOPIC, 0)]);
        assert!(kept.is_empty(), "it may have the only other copy");
        let image = with(2, &[2], 1);
        let p = partition(&image.apply(&give_up(&image, NodeId(2), &[(TOPIC, 0)])));
        assert_eq!((p.leader, p.isr), (Some(NodeId(1)), nodes([1])));
    }

    #[test]
    fn a_failed_log_may_be_emptied_once_no_isr_can_take_it_in() {
        let image = cluster(&[1, 2]);
        // Its leader has proposed it, and the controller has yet to decide.
        let proposed = isr_change(&image, LeaderEpoch(5), 7, &[1, 2, 3]);
        let (records, is_spare) = make_spare(&image, NodeId(3), NodeId(1), (TOPIC, 0));
        assert!(is_spare);
        let emptied = image.apply(&records);
        assert!(alter_isr(&emptied, NodeId(1), [(&proposed, None)]).is_empty());
        let p = partition(&emptied);
        assert_eq!((p.leader, p.leader_epoch), (Some(NodeId(1)), LeaderEpoch(6)));

        let another_leads = make_spare(&image, NodeId(3), NodeId(2), (TOPIC, 0));
        assert_eq!(another_leads, (Vec::new(), false));
        let image = at_least_two(&image);
        let (records, is_spare) = make_spare(&image, NodeId(2), NodeId(1), (TOPIC, 0));
        assert!(!is_spare, "it may have the only other copy");
        let p = partition(&image.apply(&records));
        assert_eq!((p.isr, p.elr, p.leader_epoch), (nodes([1]), nodes([2]), LeaderEpoch(5)));
    }

    #[test]
    fn failed_logs_are_emptied_one_after_the_other_while_only_the_leader_is_in_sync() {
        let may_be_emptied = |image: &Image, node| make_spare(image, NodeId(node), NodeId(1), (TOPIC, 0)).1;
        let all = at_least_two(&cluster(&[1, 2, 3]));
        let p = partition(&all);
        let alone = isr_change(&all, p.leader_epoch, p.partition_epoch, &[1]);
        let eligible = all.apply(&alter_isr(&all, NodeId(1), [(&alone, None)]));
        assert_eq!(partition(&eligible).elr, nodes([2, 3]));
        for image in [cluster(&[1]), eligible] {
            assert!(may_be_emptied(&image, 2), "they do not wait for each other");
            assert!(!may_be_emptied(&image, 3), "2 is filled before");
            let away = image.apply(&fence(&image, NodeId(2)));
            assert!(may_be_emptied(&away, 3), "2 cannot be filled");
        }
        assert!(may_be_emptied(&cluster(&[1, 2]), 3));
    }
}
