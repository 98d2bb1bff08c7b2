//! A reassignment that removes a partition's leader: the controller and the new leader together.

use millrace_cluster::{
    controller::{
        brokers::{self, IsrChange},
        reassign::{self, Reassignment},
    },
    metadata::{Image, MetadataRecord, NodeId, PartitionImage, RECOVERY_LEVEL, Registration},
    replica::{Leader, LogEnds, Next, Stragglers, message::FollowerStatus},
};
use millrace_engine::{LeaderEpoch, Offset, log::EpochCache};
use uuid::Uuid;

use crate::fixtures::registration;

const TOPIC: Uuid = Uuid::from_u128(9);
const OLD: NodeId = NodeId(1);
const NEW: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);

/// A partition on three brokers, which [`OLD`] leads.
fn cluster(level: u16, isr: &[NodeId]) -> Image {
    let broker = |node| {
        MetadataRecord::Broker(Registration {
            levels: (1, level),
            ..registration(node)
        })
    };
    let topic = TOPIC.into_bytes();
    let state = PartitionImage {
        isr: isr.to_vec(),
        ..PartitionImage::new(vec![OLD, NEW, THIRD])
    };
    Image::default().apply(&[OLD, NEW, THIRD].map(broker)).apply(&[
        MetadataRecord::FeatureLevel { level },
        MetadataRecord::Topic {
            id: topic,
            name: "t".into(),
        },
        MetadataRecord::Partition {
            topic,
            partition: 0,
            state,
        },
    ])
}

fn partition(image: &Image) -> &PartitionImage {
    image.partition(&TOPIC, 0).expect("it exists")
}

fn reassigned(image: &Image, replicas: &[NodeId]) -> Image {
    let wish = Reassignment {
        topic: TOPIC,
        partition: 0,
        replicas: Some(replicas.to_vec()),
    };
    image.apply(reassign::alter(image, &wish).expect("it is valid").as_slice())
}

fn respond(leader: &mut Leader, follower: NodeId) {
    let Some(Next::Order { round, .. }) = leader.next(follower) else {
        panic!("a new leader probes its followers");
    };
    let empty = FollowerStatus::Log(LogEnds {
        log_end: Offset(0),
        durable_end: Offset(0),
        last_epoch: LeaderEpoch::NONE,
    });
    leader.answered(follower, round, empty, &EpochCache::default(), Offset(0), 0);
}

#[test]
fn the_old_leader_is_removed_only_after_it_has_responded_to_the_new_one() {
    // A follower that joins the ISR must not end the reassignment either.
    for isr in [&[OLD, NEW, THIRD][..], &[OLD, NEW]] {
        let image = reassigned(&cluster(RECOVERY_LEVEL, isr), &[NEW, THIRD]);
        let p = partition(&image);
        assert_eq!((p.leader, &p.isr[..], &p.removing[..]), (Some(NEW), isr, &[OLD][..]));

        let mut leader = Leader::new(NEW, p.leader_epoch, Offset(0), Offset(0), 1_000);
        leader.committed(p, 1, 0);
        let incarnation = |node| brokers::incarnation(&image, node);
        respond(&mut leader, THIRD);
        assert_eq!(
            leader.isr_proposal(&Stragglers::default(), 0, incarnation),
            None,
            "{isr:?}"
        );
        respond(&mut leader, OLD);
        assert!(!leader.is_settled());
        let proposal = leader
            .isr_proposal(&Stragglers::default(), 0, incarnation)
            .expect("a confirmation");

        let change = IsrChange::new((TOPIC, 0), p.leader_epoch, proposal);
        let after = image.apply(&brokers::alter_isr(&image, NEW, [(&change, None)]));
        let p = partition(&after);
        assert_eq!((p.leader, &p.replicas[..]), (Some(NEW), &[NEW, THIRD][..]));
    }
}

#[test]
fn no_other_change_removes_the_old_leader_until_it_is_fenced() {
    let image = reassigned(&cluster(RECOVERY_LEVEL, &[OLD, NEW, THIRD]), &[NEW, THIRD]);
    let fenced = |node| image.apply(&brokers::fence(&image, node));
    for (what, after) in [
        ("the same request", reassigned(&image, &[NEW, THIRD])),
        ("another target", reassigned(&image, &[THIRD])),
        ("a follower is fenced", fenced(THIRD)),
        ("the new leader is fenced", fenced(NEW)),
    ] {
        let p = partition(&after);
        assert!(p.isr.contains(&OLD) && p.leader != Some(OLD), "{what}: {p:?}");
    }
    assert_eq!(partition(&fenced(OLD)).replicas, [NEW, THIRD]);
}

#[test]
fn a_replica_is_removed_at_once_only_if_it_is_out_of_sync_or_beside_older_builds() {
    let all = &[OLD, NEW, THIRD][..];
    for (level, isr, target, replicas) in [
        (RECOVERY_LEVEL, &all[..2], [OLD, NEW], &all[..2]),
        // It may have led until an election that it has missed.
        (RECOVERY_LEVEL, all, [OLD, NEW], all),
        (RECOVERY_LEVEL - 1, all, [NEW, THIRD], &all[1..]),
    ] {
        assert_eq!(partition(&reassigned(&cluster(level, isr), &target)).replicas, replicas);
    }
}
