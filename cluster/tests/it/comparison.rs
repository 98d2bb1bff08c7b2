//! What a leader does before it trusts a log: its own after an unclean stop, and a follower's that
//! may be stale.

use millrace_cluster::{
    controller::{
        unproven::{self, Report},
        yielding::{self, Yield},
    },
    metadata::{
        ConfigResource, Image, MetadataRecord, NodeId, PRESUMPTION_LEVEL, PROOF_LEVEL, PartitionImage, RECOVERY_LEVEL,
        Registration,
    },
    replica::{
        CommitRule, Next, Replica, Request, Timing, Verdict, Wait,
        follower::{self, Decision, FollowerLog},
        message::{FollowerStatus, LogEnds, Order},
    },
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, log::EpochCache};
use uuid::Uuid;

use crate::fixtures::registration;

const TIMING: Timing = Timing {
    lag_ms: 1_000,
    gap_grace_ms: 0,
};
const EPOCH: LeaderEpoch = LeaderEpoch(5);
const KEY: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(9),
    partition: 0,
};
/// The log of node 0 holds epoch 3 up to this offset.
const END: Offset = Offset(490);
/// A time at which the leader has stopped waiting for responses that it does not require.
const LATE_MS: i64 = 60_000;

fn nodes(numbers: &[i32]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

/// A partition of nodes 0 to 2, which node 0 leads.
fn partition(isr: &[i32], elr: &[i32]) -> PartitionImage {
    PartitionImage {
        isr: nodes(isr),
        elr: nodes(elr),
        leader_epoch: EPOCH,
        partition_epoch: 7,
        ..PartitionImage::new(nodes(&[0, 1, 2]))
    }
}

fn epochs() -> EpochCache {
    let mut epochs = EpochCache::default();
    epochs.note(LeaderEpoch(3), Offset(0));
    epochs
}

fn log(epochs: &EpochCache) -> FollowerLog<'_> {
    FollowerLog {
        log_start: Offset(0),
        log_end: END,
        durable_end: END,
        epochs,
    }
}

fn elected(image: &PartitionImage, is_unclean: bool) -> Replica {
    let mut replica = Replica::new(NodeId(0), TIMING);
    if is_unclean {
        replica.distrust_log();
    }
    replica.assign(image, 2, CommitRule::default(), 0);
    assert!(replica.begin_leading(EPOCH, log(&epochs()), Offset(0), 0));
    replica
}

fn next(replica: &mut Replica, node: i32) -> Option<Next> {
    replica.leader_mut().expect("it leads").next(NodeId(node))
}

fn batches_from(next: Option<Next>) -> Option<i64> {
    match next {
        Some(Next::Batches { from, .. }) => Some(from.0),
        _ => None,
    }
}

/// A follower responds to its next order with its last epoch and log end. Returns that order.
fn respond(replica: &mut Replica, node: i32, (epoch, end): (i32, i64)) -> Order {
    let Some(Next::Order { round, order }) = next(replica, node) else {
        panic!("node {node} has no order");
    };
    let ends = LogEnds {
        log_end: Offset(end),
        durable_end: Offset(end),
        last_epoch: LeaderEpoch(epoch),
    };
    let leader = replica.leader_mut().expect("it leads");
    leader.answered(NodeId(node), round, FollowerStatus::Log(ends), &epochs(), Offset(0), 0);
    order
}

#[test]
fn verdicts_follow_from_the_logs_and_from_who_is_counted_on() {
    let yields = |node| Verdict::YieldTo(NodeId(node));
    let waits = |node| Verdict::WaitFor(nodes(&[node]));
    let (all, alone, eligible) = (partition(&[0, 1, 2], &[]), partition(&[0], &[]), partition(&[0], &[2]));
    let adding = PartitionImage {
        adding: nodes(&[1]),
        ..alone.clone()
    };
    // Metadata, responses, the node that is down, time, and the verdict.
    let cases = [
        (&all, vec![], -1, 0, Verdict::Pending),
        (&all, vec![(1, (3, 490))], -1, 0, Verdict::Pending),
        (&all, vec![(1, (3, 490))], 2, 0, Verdict::Lead),
        (&all, vec![(1, (3, 490))], -1, LATE_MS, Verdict::Lead),
        (&all, vec![(1, (3, 100)), (2, (2, 600))], -1, 0, Verdict::Lead),
        (&all, vec![(1, (3, 500))], -1, 0, Verdict::Pending),
        (&all, vec![(1, (3, 500))], 2, 0, yields(1)),
        (&all, vec![(1, (3, 500)), (2, (4, 495))], -1, 0, yields(2)),
        (&all, vec![(1, (3, 490)), (2, (3, 500))], 2, 0, Verdict::Lead),
        (&eligible, vec![(1, (3, 490))], 2, LATE_MS, waits(2)),
        (&eligible, vec![(1, (3, 500)), (2, (3, 490))], -1, 0, Verdict::Lead),
        (&eligible, vec![(2, (3, 500))], -1, 0, yields(2)),
        (&alone, vec![], 2, 0, Verdict::Pending),
        (&alone, vec![], 2, LATE_MS, Verdict::LeadWithout(nodes(&[1, 2]))),
        (&alone, vec![(1, (3, 490)), (2, (3, 9))], -1, 0, Verdict::Lead),
        (&alone, vec![(1, (3, 500))], 2, 0, yields(1)),
        (&alone, vec![(1, (4, 500))], 2, 0, Verdict::LeadWithout(nodes(&[1, 2]))),
        (&adding, vec![(1, (3, 500))], 2, 0, Verdict::LeadWithout(nodes(&[2]))),
    ];
    for (case, (image, responses, down, now_ms, expected)) in cases.into_iter().enumerate() {
        let mut replica = elected(image, true);
        for (node, tip) in responses {
            respond(&mut replica, node, tip);
            assert_eq!(
                next(&mut replica, node),
                None,
                "case {case}: no order before the verdict"
            );
        }
        let verdict = replica.compare(image, |node| node.0 != down, Wait::Always, now_ms);
        assert_eq!(verdict, expected, "case {case}");
        let leads = verdict.leads();
        assert_eq!(replica.check_leads(EPOCH).is_ok(), leads, "case {case}");
        assert_eq!(replica.is_log_trusted(), leads, "case {case}");
        assert_eq!(replica.check_readable(EPOCH, false), Ok(()), "case {case}");
    }
    assert_eq!(elected(&eligible, false).check_leads(EPOCH), Ok(()));
}

#[test]
fn the_wait_for_a_holder_that_is_down_depends_on_the_settings() {
    let image = partition(&[0], &[2]);
    for (wait, responses, now_ms, leads) in [
        (Wait::Never, vec![(1, (3, 100))], 0, true),
        (Wait::Briefly, vec![(1, (3, 100))], 0, false),
        (Wait::Briefly, vec![(1, (3, 100))], LATE_MS, true),
        (Wait::Briefly, vec![], LATE_MS, false),
        (Wait::Briefly, vec![(1, (3, 100)), (2, (3, 500))], LATE_MS, false),
        (Wait::Always, vec![(1, (3, 100))], LATE_MS, false),
    ] {
        let mut replica = elected(&image, true);
        for (node, tip) in &responses {
            respond(&mut replica, *node, *tip);
        }
        let expected = if leads { Verdict::LeadWithout } else { Verdict::WaitFor };
        let verdict = replica.compare(&image, |node| node.0 != 2, wait, now_ms);
        assert_eq!(verdict, expected(nodes(&[2])), "{wait:?} {responses:?} {now_ms}");
        assert_eq!(replica.check_leads(EPOCH).is_ok(), leads);
    }
}

#[test]
fn a_leader_that_nobody_has_confirmed_yields_to_a_late_replica_with_more_records() {
    let image = partition(&[0], &[]);
    let mut replica = elected(&image, true);
    assert!(replica.compare(&image, |_| false, Wait::Always, 0).leads());
    respond(&mut replica, 1, (3, 490));
    assert_eq!(replica.check_leads(EPOCH), Ok(()));
    respond(&mut replica, 2, (3, 500));
    assert!(replica.check_leads(EPOCH).is_err());
    assert_eq!(
        replica.compare(&image, |_| true, Wait::Always, 0),
        Verdict::YieldTo(NodeId(2))
    );
}

#[test]
fn a_follower_is_trusted_once_it_has_all_that_may_be_committed() {
    let led_by_1 = |isr: &[i32], elr: &[i32]| PartitionImage {
        leader: Some(NodeId(1)),
        ..partition(isr, elr)
    };
    let follower = |images: &[PartitionImage]| {
        let mut replica = Replica::new(NodeId(0), TIMING);
        replica.distrust_log();
        images
            .iter()
            .for_each(|image| _ = replica.assign(image, 2, CommitRule::default(), 0));
        replica
    };
    assert!(
        follower(&[led_by_1(&[1, 2], &[])]).is_log_trusted(),
        "nobody counts on it"
    );
    assert!(follower(&[led_by_1(&[1], &[0]), led_by_1(&[1, 0], &[])]).is_log_trusted());
    assert!(!follower(&[led_by_1(&[1], &[0]), partition(&[0], &[1])]).is_log_trusted());
    for (order, high_watermark, is_trusted) in [
        (Order::Probe, 490, false),
        (Order::Append, 490, false),
        (Order::Note, 500, false),
        (Order::Note, 490, true),
    ] {
        let mut replica = follower(&[led_by_1(&[0, 1], &[])]);
        let request = Request {
            key: KEY.into(),
            epoch: EPOCH,
            round: 1,
            high_watermark: Offset(high_watermark),
            log_start: Offset(0),
            order,
        };
        replica.follow(&request, NodeId(1), Some((END, END)), log(&epochs()));
        assert_eq!(replica.is_log_trusted(), is_trusted, "{order:?} {high_watermark}");
    }
}

#[test]
fn a_log_that_may_lack_removed_tombstones_is_copied_again() {
    // Whether node 1 is being added, how far all have cleaned, its log end, and where it restarts.
    for (is_added, cleaned_by_all, end, restart) in [
        (true, 0, 299, Some(300)),
        (true, 0, 300, None),
        (false, 0, 100, None),
        (false, 200, 100, Some(200)),
    ] {
        let mut image = partition(&[0, 2], &[]);
        image.adding.extend(is_added.then_some(NodeId(1)));
        let mut replica = elected(&image, false);
        replica.note_cleaned_by_all(Offset(cleaned_by_all));
        replica.note_compacted(Offset(300));
        respond(&mut replica, 1, (3, end));
        let Some(at) = restart else {
            assert_eq!(batches_from(next(&mut replica, 1)), Some(end));
            continue;
        };
        assert_eq!(respond(&mut replica, 1, (-1, at)), Order::Restart { at: Offset(at) });
        assert_eq!(respond(&mut replica, 1, (-1, 0)), Order::Restart { at: Offset(0) });
        // A lost connection does not restart the copy, but another process may have another log.
        replica.leader_mut().expect("it leads").lost(NodeId(1));
        respond(&mut replica, 1, (3, 50));
        assert_eq!(batches_from(next(&mut replica, 1)), Some(50));
        replica.leader_mut().expect("it leads").restarted(NodeId(1));
        respond(&mut replica, 1, (3, 50));
        assert_eq!(respond(&mut replica, 1, (-1, at)), Order::Restart { at: Offset(at) });
    }
}

#[test]
fn only_orders_below_the_committed_end_drop_committed_records() {
    for (decision, dropped) in [
        (Decision::Truncate { to: Offset(90) }, Some(90..100)),
        (Decision::Truncate { to: Offset(100) }, None),
        (Decision::Restart { at: Offset(0) }, Some(10..100)),
        (Decision::Restart { at: Offset(100) }, None),
        (Decision::Append, None),
    ] {
        let found = follower::dropped_of(decision, Offset(10)..Offset(100));
        assert_eq!(found.map(|r| r.start.0..r.end.0), dropped, "{decision:?}");
    }
}

fn record(state: PartitionImage) -> MetadataRecord {
    MetadataRecord::Partition {
        topic: KEY.topic.into_bytes(),
        partition: KEY.partition,
        state,
    }
}

fn cluster(level: u16, state: PartitionImage) -> Image {
    let broker = |node| {
        MetadataRecord::Broker(Registration {
            min_insync: 2,
            levels: (1, level),
            ..registration(node)
        })
    };
    let topic = MetadataRecord::Topic {
        id: KEY.topic.into_bytes(),
        name: "t".into(),
    };
    let brokers = Image::default().apply(&[0, 1, 2].map(NodeId).map(broker));
    brokers.apply(&[MetadataRecord::FeatureLevel { level }, topic, record(state)])
}

#[test]
fn a_leader_that_yields_can_still_confirm_its_successors_log() {
    for (before, isr, elr, is_unproven) in [
        (partition(&[0, 1, 2], &[]), &[0, 1, 2][..], &[][..], false),
        (partition(&[0], &[2]), &[2], &[0], false),
        (partition(&[0], &[]), &[2], &[0], true),
    ] {
        let image = cluster(PROOF_LEVEL, before);
        let yields = [Yield::new(KEY, EPOCH, NodeId(2))];
        let image = image.apply(&yielding::elect(&image, NodeId(0), &yields));
        let after = image.partition(&KEY.topic, 0).expect("it exists");
        assert_eq!(
            (after.leader, &after.isr, &after.elr),
            (Some(NodeId(2)), &nodes(isr), &nodes(elr))
        );
        assert_eq!(image.last_unclean_election(&KEY), None);
        assert_eq!(image.facts(&KEY).unproven, is_unproven.then_some(after.leader_epoch));
        assert_eq!(yielding::elect(&image, NodeId(0), &yields), [], "it no longer leads");
    }
}

#[test]
fn a_leader_without_proof_serves_only_in_a_new_epoch_that_is_marked() {
    let (verdict, image) = (
        Verdict::LeadWithout(nodes(&[2])),
        cluster(PROOF_LEVEL, partition(&[0], &[2])),
    );
    assert_eq!(Report::due(&image, &KEY, EPOCH, &verdict), Some(Report::LacksProof));
    let reports = [(KEY, EPOCH, Report::LacksProof)];
    assert_eq!(unproven::store(&image, NodeId(1), &reports), [], "it does not lead");
    let image = image.apply(&unproven::store(&image, NodeId(0), &reports));
    let epoch = image.partition(&KEY.topic, 0).expect("it exists").leader_epoch;
    assert_eq!((epoch, image.last_unproven_election(&KEY)), (EPOCH.next(), Some(epoch)));
    assert_eq!(Report::due(&image, &KEY, epoch, &verdict), None);
    assert_eq!(unproven::store(&image, NodeId(0), &reports), [], "that epoch is over");
}

#[test]
fn a_presumed_leader_serves_in_a_marked_epoch_that_ends_no_transaction() {
    let image = cluster(PRESUMPTION_LEVEL, partition(&[0, 1, 2], &[]));
    let report = Report::due(&image, &KEY, EPOCH, &Verdict::Presume).expect("a report");
    assert!(report.needs_mark());
    let image = image.apply(&unproven::store(&image, NodeId(0), &[(KEY, EPOCH, report)]));
    let epoch = image.partition(&KEY.topic, 0).expect("it exists").leader_epoch;
    assert_eq!((epoch, image.facts(&KEY).doubted()), (EPOCH.next(), Some(epoch)));
    assert_eq!(Report::due(&image, &KEY, epoch, &Verdict::Presume), None);
    assert_eq!(image.last_unproven_election(&KEY), None);
}

#[test]
fn an_unclean_election_is_remembered_until_its_topic_is_deleted() {
    let unclean = [record(PartitionImage {
        leader: Some(NodeId(1)),
        leader_epoch: LeaderEpoch(6),
        ..partition(&[1], &[])
    })];
    let after = |level, elr| cluster(level, partition(&[0], elr)).apply(&unclean);
    assert_eq!(after(RECOVERY_LEVEL, &[1]).last_unclean_election(&KEY), None);
    assert_eq!(after(RECOVERY_LEVEL - 1, &[]).last_unclean_election(&KEY), None);
    let snapshot = after(RECOVERY_LEVEL, &[]).snapshot();
    // Snapshots of level 9 store it in this form.
    let stored = MetadataRecord::Config {
        resource: ConfigResource::Topic("unclean/00000000-0000-0000-0000-000000000009".into()),
        name: "0".into(),
        value: Some("6".into()),
    };
    assert!(snapshot.contains(&stored), "{snapshot:?}");
    let restored = Image::default().apply(&snapshot);
    assert_eq!(restored.last_unclean_election(&KEY), Some(LeaderEpoch(6)));
    let id = KEY.topic.into_bytes();
    assert_eq!(restored.apply(&[MetadataRecord::RemoveTopic { id }]).row_bytes(), 0);
}

#[test]
fn only_an_empty_follower_outside_the_isr_skips_uploaded_records() {
    // The ISR, where the follower's log ends, and the first offset that it is sent.
    for (isr, ends, first) in [
        (&[0, 2][..], (-1, 0), 400),
        (&[0, 2], (3, 50), 50),
        (&[0, 1], (-1, 0), 0),
    ] {
        let mut replica = elected(&partition(isr, &[]), false);
        replica.leader_mut().expect("it leads").note_uploaded(Offset(400));
        respond(&mut replica, 1, ends);
        if first != ends.1 {
            let order = respond(&mut replica, 1, (-1, first));
            assert_eq!(order, Order::Restart { at: Offset(first) });
        }
        assert_eq!(batches_from(next(&mut replica, 1)), Some(first));
    }
}

#[test]
fn an_empty_follower_restarts_once_for_the_producers_and_does_not_chase_uploads() {
    for isr in [[0, 1], [0, 2]] {
        let mut replica = elected(&partition(&isr, &[]), false);
        replica.leader_mut().expect("it leads").note_uploaded(Offset(400));
        respond(&mut replica, 1, (-1, 300));
        assert_eq!(respond(&mut replica, 1, (-1, 300)), Order::Restart { at: Offset(300) });
        assert_eq!(batches_from(next(&mut replica, 1)), Some(300));
    }
}
