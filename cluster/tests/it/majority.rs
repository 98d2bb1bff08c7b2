//! Commits at a majority with five replicas: the high watermark, the slack, and elections.

use millrace_cluster::{
    controller::{
        brokers::{self, IsrChange},
        failed_replicas,
        reassign::{self, Reassignment},
    },
    metadata::{Image, MetadataRecord, NodeId, PartitionImage, RECOVERY_LEVEL, record},
    replica::{
        CommitRule, Leader, Next, Replica, Request, Stragglers, Timing, Verdict, Wait,
        follower::{Decision, FollowerLog},
        message::{FollowerStatus, LogEnds, Order},
    },
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, log::EpochCache};
use uuid::Uuid;

use crate::{fixtures::registration, golden};

const TIMING: Timing = Timing {
    lag_ms: 1_000,
    gap_grace_ms: 0,
};
const EPOCH: LeaderEpoch = LeaderEpoch(5);
const KEY: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(9),
    partition: 0,
};
/// Node 0 is elected with epoch 3 in its log, up to this offset.
const END: i64 = 100;
const ALL: &[i32] = &[0, 1, 2, 3, 4];
const MIN_INSYNC: usize = 2;
/// The durable ends by which a follower states an unclean stop, and a dropped write.
const UNCLEAN: i64 = -1;
const DROPPED: i64 = -2;

fn nodes(numbers: &[i32]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

fn partition(isr: &[i32], elr: &[i32]) -> PartitionImage {
    PartitionImage {
        isr: nodes(isr),
        elr: nodes(elr),
        leader_epoch: EPOCH,
        partition_epoch: 7,
        ..PartitionImage::new(nodes(ALL))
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
        log_end: Offset(END),
        durable_end: Offset(END),
        epochs,
    }
}

/// The replica on node 0, and the rounds of its followers.
struct Elected(Replica, [u32; 5]);

impl Elected {
    fn new(image: &PartitionImage, rule: CommitRule) -> Self {
        let mut replica = Replica::new(NodeId(0), TIMING);
        replica.assign(image, MIN_INSYNC, rule, 0);
        assert!(replica.begin_leading(EPOCH, log(&epochs()), Offset(0), 0));
        Self(replica, [0; 5])
    }

    /// A leader whose followers have these log ends, and have been sent its own epoch up to offset 200.
    fn serving(image: &PartitionImage, rule: CommitRule, ends: &[(i32, i64)]) -> Self {
        let mut elected = Self::new(image, rule);
        for _comparison_and_probe in 0..2 {
            ends.iter()
                .for_each(|(node, end)| elected.state(*node, (3, *end), *end));
            assert_eq!(elected.0.compare(image, |_| true, Wait::Briefly, 0), Verdict::Lead);
        }
        elected.leader().local(Offset(0), Offset(200), Offset(END));
        for (node, end) in ends {
            let round = elected.1[*node as usize];
            elected
                .leader()
                .sent(NodeId(*node), round, Offset(*end)..Offset(200), 1);
        }
        elected
    }

    fn leader(&mut self) -> &mut Leader {
        self.0.leader_mut().expect("it leads")
    }

    fn respond(&mut self, node: i32, status: FollowerStatus) -> i64 {
        let round = self.1[node as usize];
        self.leader()
            .answered(NodeId(node), round, status, &epochs(), Offset(0), 0);
        self.leader().high_watermark().0
    }

    /// A follower responds to a probe.
    fn state(&mut self, node: i32, (epoch, end): (i32, i64), durable_end: i64) {
        let Some(Next::Order { round, .. }) = self.leader().next(NodeId(node)) else {
            panic!("node {node} has no order");
        };
        self.1[node as usize] = round;
        let ends = LogEnds {
            log_end: Offset(end),
            durable_end: Offset(durable_end),
            last_epoch: LeaderEpoch(epoch),
        };
        self.respond(node, FollowerStatus::Log(ends));
    }

    /// A follower reports its durable end. Returns the high watermark.
    fn durable(&mut self, node: i32, end: i64) -> i64 {
        self.respond(node, FollowerStatus::Durable(Offset(end)))
    }

    fn propose(&mut self) -> Option<(Vec<NodeId>, Option<usize>)> {
        let proposal = self
            .leader()
            .isr_proposal(&Stragglers::default(), 0, |_| Some([0; 16]))?;
        Some((proposal.nodes(), self.leader().proposed_slack()))
    }
}

#[test]
fn any_three_of_five_commit_a_record_of_the_leaders_epoch_and_only_all_an_earlier_one() {
    let ends = [(1, 90), (2, 90), (3, 90), (4, 80)];
    let mut elected = Elected::serving(&partition(ALL, &[]), CommitRule::new(2, true), &ends);
    for (node, end, high_watermark) in [
        (1, END, 80),
        (2, END, 80),
        (3, END, 80),
        (4, 95, 95),
        (1, 150, 95),
        (2, 160, 95),
        (3, 170, 150),
        (1, 200, 160),
    ] {
        assert_eq!(elected.durable(node, end), high_watermark, "{node} at {end}");
    }
}

#[test]
fn the_eligible_replicas_count_until_the_isr_has_all_that_may_be_committed() {
    let image = partition(&[0, 1, 2, 3], &[4]);
    let mut elected = Elected::serving(&image, CommitRule::new(2, true), &[(1, END), (2, 90), (3, 90)]);
    assert_eq!(elected.propose(), None, "two of the ISR lack records");
    assert_eq!(elected.durable(2, END), 0);
    assert_eq!(elected.propose(), Some((nodes(&[0, 1, 2, 3]), Some(1))));
    assert_eq!(elected.durable(3, END), 0, "node 4 may have a later epoch");
}

#[test]
fn an_eligible_replica_that_lacks_a_record_uses_up_the_slack() {
    // Node 4 was fenced before the slack had grown for it. The ISR alone could do without the leader's disk.
    let image = partition(&[0, 1, 2, 3], &[4]);
    let ends = [(1, END), (2, END), (3, END), (4, END)];
    let mut elected = Elected::serving(&image, CommitRule::new(1, true), &ends);
    assert_eq!([1, 2, 3].map(|node| elected.durable(node, 200)), [END; 3]);
    assert_eq!(elected.durable(4, 150), 150);
    elected.leader().local(Offset(0), Offset(200), Offset(200));
    assert_eq!(elected.leader().high_watermark(), Offset(200));
}

#[test]
fn uploads_wait_for_every_replica_that_could_be_elected() {
    let rule = CommitRule::new(2, true);
    let ends = [(1, END), (2, END), (3, END), (4, 80)];
    let mut elected = Elected::serving(&partition(ALL, &[]), rule, &ends);
    assert_eq!([1, 2, 3].map(|node| elected.durable(node, 200)), [80, 80, 200]);
    assert_eq!(elected.leader().upload_limit(), Offset(80));
    elected.durable(4, 200);
    assert_eq!(elected.leader().upload_limit(), Offset(END), "the leader's disk lags");

    let below_minimum = partition(&[0], &[1, 2, 3, 4]);
    let mut elected = Elected::serving(&below_minimum, rule, &ends);
    assert_eq!(elected.leader().upload_limit(), Offset(80));
    let mut elected = Elected::serving(&below_minimum, rule, &ends[..3]);
    assert_eq!(elected.leader().upload_limit(), Offset(0), "node 4 has not responded");
}

#[test]
fn the_high_watermark_waits_for_what_a_proposal_promises() {
    // The setting is off, and node 4 joins.
    let ends = [(1, END), (2, END), (3, END), (4, END)];
    let mut elected = Elected::serving(&partition(&[0, 1, 2, 3], &[]), CommitRule::new(1, false), &ends[..3]);
    assert_eq!([1, 2, 3].map(|node| elected.durable(node, 200)), [END; 3]);
    let mut elected = Elected::serving(&partition(&[0, 1, 2, 3], &[]), CommitRule::new(1, true), &ends);
    assert_eq!(elected.propose(), Some((nodes(ALL), Some(2))));
    assert_eq!(
        [1, 2, 3, 4].map(|node| elected.durable(node, 200)),
        [END, END, END, 200]
    );
}

#[test]
fn a_leader_needs_the_votes_of_one_more_holder_than_may_lack_a_record() {
    use Verdict::{Lead, LeadWithout, Pending, Presume, WaitFor, YieldTo};
    const LATE_MS: i64 = 60_000;
    let (same, emptied) = ((3, END), (-1, END + 1));
    for (responses, now_ms, expected) in [
        (&[(1, same, END), (2, (2, 900), 0), (3, (4, 1), 0)][..], 0, Lead),
        (&[(1, same, END)], 0, Pending),
        (&[(1, same, END)], LATE_MS, WaitFor(nodes(&[2, 3, 4]))),
        (&[(1, same, END), (2, emptied, 0)], LATE_MS, WaitFor(nodes(&[3, 4]))),
        // The successor has the shortest log that gets three votes.
        (
            &[(1, (3, 103), 0), (2, (3, 102), 0), (3, (3, 101), 0)],
            LATE_MS,
            YieldTo(NodeId(2)),
        ),
        (
            &[(1, same, END), (2, (3, 102), 0), (3, (3, 101), 0)],
            LATE_MS,
            YieldTo(NodeId(3)),
        ),
        // One vote may be that of a bad disk.
        (&[(1, same, END), (2, same, UNCLEAN)], 0, Pending),
        (
            &[(1, same, END), (2, same, UNCLEAN), (3, (3, 101), 0)],
            LATE_MS,
            YieldTo(NodeId(3)),
        ),
        (
            &[(1, same, DROPPED), (2, same, DROPPED), (3, same, UNCLEAN)],
            0,
            Presume,
        ),
        (
            &[(1, same, END), (2, same, UNCLEAN)],
            LATE_MS,
            LeadWithout(nodes(&[3, 4])),
        ),
        (&[(1, same, END), (2, same, DROPPED)], LATE_MS, WaitFor(nodes(&[3, 4]))),
    ] {
        let image = partition(&[0, 1, 2], &[3, 4]);
        let mut elected = Elected::new(&image, CommitRule::new(2, true));
        (responses.iter()).for_each(|(node, tip, durable_end)| elected.state(*node, *tip, *durable_end));
        assert_eq!(elected.propose(), None);
        let verdict = elected.0.compare(&image, |_| true, Wait::Briefly, now_ms);
        assert_eq!(verdict, expected, "{responses:?}");
        assert_eq!(elected.0.check_leads(EPOCH).is_ok(), verdict.leads());
    }
}

#[test]
fn all_replicas_are_compared_if_too_few_holders_are_left() {
    let image = partition(&[0], &[1]);
    let mut elected = Elected::new(&image, CommitRule::new(2, true));
    for (node, end, expected) in [
        (1, END, Verdict::WaitFor(nodes(&[2, 3, 4]))),
        (2, 102, Verdict::WaitFor(nodes(&[3, 4]))),
        (3, 101, Verdict::WaitFor(nodes(&[4]))),
        (4, 0, Verdict::YieldTo(NodeId(2))),
    ] {
        elected.state(node, (3, end), end);
        assert_eq!(elected.0.compare(&image, |_| true, Wait::Briefly, 60_000), expected);
    }
}

#[test]
fn an_in_sync_successor_does_not_wait_for_a_node_that_has_handed_over() {
    for (first, expected) in [(1, Verdict::YieldTo(NodeId(1))), (2, Verdict::Pending)] {
        let image = partition(&[0, 1], &[2]);
        let mut elected = Elected::new(&image, CommitRule::new(1, true));
        elected.state(first, (3, 101), 0);
        assert_eq!(elected.0.compare(&image, |_| true, Wait::Briefly, 0), expected);
    }
}

#[test]
fn a_topic_that_does_not_flush_goes_on_with_a_majority_of_any_replicas() {
    let absent = Verdict::WaitFor(nodes(&[3, 4]));
    for (wait, now_ms, expected) in [
        (Wait::Briefly, 60_000, &absent),
        (Wait::ForMajority, 0, &absent),
        (Wait::ForMajority, 60_000, &Verdict::YieldTo(NodeId(2))),
    ] {
        let image = partition(&[0], &[3, 4]);
        let mut elected = Elected::new(&image, CommitRule::new(2, true));
        (1..=2).for_each(|node| elected.state(node, (3, END + i64::from(node)), 0));
        assert_eq!(elected.0.compare(&image, |node| node.0 < 3, wait, now_ms), *expected);
    }
}

#[test]
fn a_leader_compares_again_only_if_another_may_have_led_meanwhile() {
    for (epoch, compares) in [(6, false), (7, true)] {
        let (mut image, rule) = (partition(ALL, &[]), CommitRule::new(2, true));
        let Elected(mut replica, _) = Elected::serving(&image, rule, &[(1, END), (2, END)]);
        image.leader_epoch = LeaderEpoch(epoch);
        replica.assign(&image, MIN_INSYNC, rule, 0);
        assert!(replica.begin_leading(image.leader_epoch, log(&epochs()), Offset(0), 0));
        assert_eq!(replica.is_comparing(), compares);
    }
}

#[test]
fn a_follower_states_its_doubt_in_place_of_its_durable_end() {
    let [none, unclean] = [(false, END), (true, UNCLEAN)].map(|(is_distrusted, stated)| {
        let mut replica = Replica::new(NodeId(1), TIMING);
        if is_distrusted {
            replica.distrust_log();
        }
        replica.assign(&partition(ALL, &[]), MIN_INSYNC, CommitRule::default(), 0);
        let probe = Request {
            key: KEY.into(),
            epoch: EPOCH,
            round: 1,
            high_watermark: Offset(0),
            log_start: Offset(0),
            order: Order::Probe,
        };
        let Decision::Answer(FollowerStatus::Log(ends)) = replica.follow(&probe, NodeId(0), None, log(&epochs()))
        else {
            panic!("a probe gets the ends of the log");
        };
        assert_eq!(ends.durable_end.0, stated);
        ends
    });
    let dropped = LogEnds {
        durable_end: Offset(DROPPED),
        ..unclean
    };
    let responses = [("none", none), ("unclean", unclean), ("dropped", dropped)];
    golden::check("doubts-10", &responses, record::encode, record::decode);
}

fn cluster() -> Image {
    let topic = KEY.topic.into_bytes();
    let mut records = vec![MetadataRecord::FeatureLevel { level: RECOVERY_LEVEL }];
    records.extend(
        ALL.iter()
            .map(|node| MetadataRecord::Broker(registration(NodeId(*node)))),
    );
    records.extend([
        MetadataRecord::Topic {
            id: topic,
            name: "t".into(),
        },
        MetadataRecord::Partition {
            topic,
            partition: 0,
            state: partition(ALL, &[]),
        },
    ]);
    Image::default().apply(&records)
}

fn proposal(image: &Image, isr: &[i32], slack: Option<usize>) -> Vec<MetadataRecord> {
    let partition = image.partition(&KEY.topic, 0).expect("it exists");
    let change = IsrChange {
        topic: KEY.topic,
        partition: 0,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        isr: nodes(isr).into_iter().map(|node| (node, [0; 16])).collect(),
    };
    brokers::alter_isr(image, NodeId(0), [(&change, slack)])
}

#[test]
fn with_slack_only_the_leader_and_a_loss_of_records_end_an_eligibility() {
    let state = |image: &Image| {
        (
            image.slack(&KEY),
            image.partition(&KEY.topic, 0).expect("it exists").elr.clone(),
        )
    };
    let mut image = cluster();
    image.extend(&proposal(&image, ALL, Some(2)));
    image.extend(&brokers::fence(&image, NodeId(4)));
    image.extend(&proposal(&image, &[0, 1, 2], None));
    assert_eq!(state(&image), (2, nodes(&[3, 4])));
    image.extend(&failed_replicas::emptied(&image, NodeId(4)));
    assert_eq!(state(&image), (2, nodes(&[3])));
    let epoch = image.partition(&KEY.topic, 0).expect("it exists").leader_epoch;
    assert_eq!(epoch, EPOCH.next(), "the vote of the emptied replica must not count");
    assert_eq!(failed_replicas::only_copies(&image, NodeId(0)), 0);
    let second_loss = image.apply(&failed_replicas::emptied(&image, NodeId(3)));
    assert_eq!(
        failed_replicas::only_copies(&second_loss, NodeId(0)),
        1,
        "the others may lack a record"
    );
    let records = proposal(&image, &[0, 1, 2], Some(0));
    assert_eq!(state(&image.apply(&records[..1])), (2, vec![]), "a part is safe");
    assert_eq!(state(&image.apply(&records)), (0, vec![]));
}

#[test]
fn a_reassignment_ends_only_without_slack() {
    let replicas = |image: &Image| image.partition(&KEY.topic, 0).expect("it exists").replicas.clone();
    let mut image = cluster();
    image.extend(&proposal(&image, ALL, Some(2)));
    let fewer = Reassignment {
        topic: KEY.topic,
        partition: 0,
        replicas: Some(nodes(&[0, 1])),
    };
    image.extend(reassign::alter(&image, &fewer).expect("it is valid").as_slice());
    assert_eq!(replicas(&image), nodes(ALL));
    image.extend(&proposal(&image, ALL, Some(0)));
    assert_eq!(replicas(&image), nodes(&[0, 1]));
}

#[test]
fn the_slack_is_stored_until_its_topic_is_deleted() {
    let image = cluster();
    let records = proposal(&image, ALL, Some(2));
    let part = image.apply(&records[..1]);
    assert_eq!(part.slack(&KEY), 2, "a part is safe");
    assert_eq!(proposal(&part, ALL, Some(2)), records[1..], "the leader learns of it");
    golden::check(
        "slack-10",
        &[("two", records[0].clone())],
        record::encode,
        record::decode,
    );
    let restored = Image::default().apply(&image.apply(&records).snapshot());
    assert_eq!(restored.slack(&KEY), 2);
    let id = KEY.topic.into_bytes();
    assert_eq!(restored.apply(&[MetadataRecord::RemoveTopic { id }]).row_bytes(), 0);
}
