//! A replica's decisions, step by step. `cluster/sim` runs whole histories of them.

use std::collections::VecDeque;

use millrace_cluster::{
    metadata::{NodeId, PartitionImage},
    replica::{
        Assignment, CommitRule, Leader, Next, Replica, ReplicaError, Stragglers, Timing,
        follower::FollowerLog,
        message::{FollowerStatus, LogEnds, Order},
    },
};
use millrace_engine::{
    LeaderEpoch, Offset,
    kafka_batch::BatchInfo,
    log::{EpochCache, ProducerStates},
};

const LAG_MS: i64 = 1_000;
/// One way; more is always appended before an answer arrives.
const LATENCY_MS: i64 = 60;

/// Every broker takes part, in its first incarnation.
fn takes_part(_: NodeId) -> Option<[u8; 16]> {
    Some([1; 16])
}

#[test]
fn a_follower_far_away_stays_in_sync_with_a_leader_that_is_never_idle() {
    let image = PartitionImage::new([0, 1].map(NodeId).to_vec());
    let epochs = EpochCache::default();
    let mut leader = Leader::new(NodeId(0), LeaderEpoch(0), Offset(0), Offset(0), LAG_MS);
    leader.committed(&image, 1, 0);
    let mut on_the_way = VecDeque::new();
    for now in 0..10 * LAG_MS {
        // A record each ms, durable here at once.
        let end = Offset(now + 1);
        leader.local(Offset(0), end, end);
        while let Some(next) = leader.next(NodeId(1)) {
            let (round, status) = match next {
                Next::Order { round, .. } => {
                    let empty = LogEnds {
                        log_end: Offset(0),
                        durable_end: Offset(0),
                        last_epoch: LeaderEpoch::NONE,
                    };
                    (round, FollowerStatus::Log(empty))
                }
                Next::Batches { round, from } => {
                    leader.sent(NodeId(1), round, from..end, 1);
                    (round, FollowerStatus::Durable(end))
                }
            };
            on_the_way.push_back((now + 2 * LATENCY_MS, round, status));
        }
        while let Some((_, round, status)) = on_the_way.pop_front_if(|(at, _, _)| *at <= now) {
            leader.answered(NodeId(1), round, status, &epochs, Offset(0), now);
        }
        let proposal = leader.isr_proposal(&Stragglers::default(), now, takes_part);
        assert!(proposal.is_none(), "{proposal:?} after {now} ms");
    }

    // Without answers it leaves the ISR, LAG_MS after what it last held was the log end.
    let gone = 10 * LAG_MS;
    let proposal = (gone..).find_map(|now| {
        let end = Offset(now + 1);
        leader.local(Offset(0), end, end);
        leader
            .isr_proposal(&Stragglers::default(), now, takes_part)
            .map(|proposal| (now, proposal))
    });
    let (at, proposal) = proposal.expect("a silent follower leaves the ISR");
    assert_eq!(proposal.nodes(), [NodeId(0)]);
    let lag = at - gone;
    assert!((LAG_MS - 4 * LATENCY_MS..=LAG_MS).contains(&lag), "{lag}");
}

#[test]
fn an_empty_log_that_begins_behind_the_leaders_start_is_filled_from_there() {
    let mut epochs = EpochCache::default();
    epochs.note(LeaderEpoch(0), Offset(0));
    let answer = |isr: &[i32]| {
        let mut leader = Leader::new(NodeId(0), LeaderEpoch(1), Offset(0), Offset(200), LAG_MS);
        leader.committed(&image(1, 1, isr), 1, 0);
        leader.local(Offset(0), Offset(200), Offset(200));
        let Some(Next::Order { round, .. }) = leader.next(NodeId(1)) else {
            panic!("it is probed first");
        };
        let empty = LogEnds {
            log_end: Offset(90),
            durable_end: Offset(90),
            last_epoch: LeaderEpoch::NONE,
        };
        leader.answered(NodeId(1), round, FollowerStatus::Log(empty), &epochs, Offset(0), 0);
        leader.next(NodeId(1))
    };
    let restart = Order::Restart { at: Offset(0) };
    assert!(matches!(answer(&[0]), Some(Next::Order { order, .. }) if order == restart));
    assert!(matches!(answer(&[0, 1]), Some(Next::Batches { from: Offset(90), .. })));
}

/// As after a change of links: their order is not kept.
#[test]
fn after_a_request_that_was_overtaken_records_are_not_sent_again_and_again() {
    let image = PartitionImage::new([0, 1].map(NodeId).to_vec());
    let mut epochs = EpochCache::default();
    epochs.note(LeaderEpoch(0), Offset(0));
    let mut leader = Leader::new(NodeId(0), LeaderEpoch(0), Offset(0), Offset(0), LAG_MS);
    leader.committed(&image, 1, 0);
    let mut requests = Vec::new();
    let mut answers = VecDeque::new();
    let (mut held, mut sent) = (Offset(0), 0);
    const APPENDED: i64 = 2_000;
    for now in 0..APPENDED {
        let end = Offset(now + 1);
        leader.local(Offset(0), end, end);
        while let Some(next) = leader.next(NodeId(1)) {
            let late = if now == 500 { 10 } else { 0 };
            let (round, batch) = match next {
                Next::Order { round, .. } => (round, None),
                Next::Batches { round, from } => {
                    sent += end - from;
                    leader.sent(NodeId(1), round, from..end, 1);
                    (round, Some((from, end)))
                }
            };
            let arrives = now + 5 + late;
            requests.push((arrives, round, batch));
        }
        for (_, round, batch) in requests.extract_if(.., |(at, ..)| *at <= now) {
            let status = match batch {
                Some((from, end)) if from == held => {
                    held = end;
                    FollowerStatus::Durable(end)
                }
                _ => FollowerStatus::Log(LogEnds {
                    log_end: held,
                    durable_end: held,
                    last_epoch: if held > Offset(0) {
                        LeaderEpoch(0)
                    } else {
                        LeaderEpoch::NONE
                    },
                }),
            };
            answers.push_back((now + 5, round, status));
        }
        while let Some((_, round, status)) = answers.pop_front_if(|(at, ..)| *at <= now) {
            leader.answered(NodeId(1), round, status, &epochs, Offset(0), now);
        }
    }
    assert!(held > Offset(APPENDED - 50), "it has everything: {held}");
    assert!(sent < APPENDED + 100, "{sent} records sent for {APPENDED}");
}

#[test]
fn a_follower_that_joins_the_isr_has_the_whole_lag_time_to_reach_the_log_end() {
    let mut replica = leading(10, &[0]);
    hold(&mut replica, NodeId(1), 10);
    // It holds what is committed, and lacks what came since.
    let joined = 5 * LAG_MS;
    let propose = |replica: &mut Replica, now| {
        let leader = replica.leader_mut().expect("it leads");
        leader.local(Offset(0), Offset(20), Offset(20));
        let proposal = leader.isr_proposal(&Stragglers::default(), now, |node| {
            takes_part(node).filter(|_| node == NodeId(1))
        });
        proposal.map(|p| p.nodes())
    };
    assert_eq!(propose(&mut replica, joined), Some([0, 1].map(NodeId).to_vec()));
    replica.assign(&image(1, 2, &[0, 1]), 2, CommitRule::default(), joined);
    assert_eq!(propose(&mut replica, joined + LAG_MS), None);
    assert_eq!(propose(&mut replica, joined + LAG_MS + 1), Some(vec![NodeId(0)]));
}

#[test]
fn the_lag_of_a_follower_begins_with_a_burst_and_not_with_the_pause_before_it() {
    let burst_ms = 5 * LAG_MS;
    // The first response covers none of the burst, or a part of it.
    for durable_end in [10, 15] {
        let mut replica = leading(10, &[0, 1]);
        hold(&mut replica, NodeId(1), 10);
        let leader = replica.leader_mut().expect("it leads");
        leader.local(Offset(0), Offset(20), Offset(20));
        let Some(Next::Batches { round, from }) = leader.next(NodeId(1)) else {
            panic!("the follower lacks batches");
        };
        leader.sent(NodeId(1), round, from..Offset(20), 1);
        let status = FollowerStatus::Durable(Offset(durable_end));
        leader.answered(NodeId(1), round, status, &EpochCache::default(), Offset(0), burst_ms);
        let mut proposed = |now_ms| {
            leader
                .isr_proposal(&Stragglers::default(), now_ms, takes_part)
                .map(|p| p.nodes())
        };
        assert_eq!(proposed(burst_ms + LAG_MS), None);
        assert_eq!(proposed(burst_ms + LAG_MS + 1), Some(vec![NodeId(0)]));
    }
}

#[test]
fn a_probe_does_not_turn_the_quiet_time_before_it_into_lag() {
    let probed_ms = 5 * LAG_MS;
    // The probe precedes a new record, or finds a log whose end is not durable.
    for (log_end, durable_end) in [(11, 10), (10, 9)] {
        let mut replica = leading(10, &[0, 1]);
        hold(&mut replica, NodeId(1), 10);
        let leader = replica.leader_mut().expect("it leads");
        leader.local(Offset(0), Offset(log_end), Offset(log_end));
        leader.lost(NodeId(1));
        let Some(Next::Order { round, .. }) = leader.next(NodeId(1)) else {
            panic!("the follower is probed");
        };
        let status = FollowerStatus::Log(LogEnds {
            log_end: Offset(10),
            durable_end: Offset(durable_end),
            last_epoch: LeaderEpoch(1),
        });
        with_log(log_end, |log| {
            leader.answered(NodeId(1), round, status, log.epochs, Offset(0), probed_ms)
        });
        let mut proposed = |now_ms| {
            leader
                .isr_proposal(&Stragglers::default(), now_ms, takes_part)
                .map(|p| p.nodes())
        };
        assert_eq!(proposed(probed_ms + LAG_MS), None);
        assert_eq!(proposed(probed_ms + LAG_MS + 1), Some(vec![NodeId(0)]));
    }
}

const TIMING: Timing = Timing {
    lag_ms: LAG_MS,
    gap_grace_ms: 500,
};

/// A log of one epoch that is durable to its end.
fn with_log<T>(end: i64, decide: impl FnOnce(FollowerLog<'_>) -> T) -> T {
    let mut epochs = EpochCache::default();
    epochs.note(LeaderEpoch(1), Offset(0));
    decide(FollowerLog {
        log_start: Offset(0),
        log_end: Offset(end),
        durable_end: Offset(end),
        epochs: &epochs,
    })
}

fn image(leader_epoch: i32, partition_epoch: i32, isr: &[i32]) -> PartitionImage {
    PartitionImage {
        leader_epoch: LeaderEpoch(leader_epoch),
        partition_epoch,
        isr: isr.iter().copied().map(NodeId).collect(),
        ..PartitionImage::new([0, 1, 2].map(NodeId).to_vec())
    }
}

/// Node 0, which leads under epoch 1 with a log that ends at `end`.
fn leading(end: i64, isr: &[i32]) -> Replica {
    let mut replica = Replica::new(NodeId(0), TIMING);
    assert_eq!(
        replica.assign(&image(1, 1, isr), 2, CommitRule::default(), 0),
        Assignment::Elected
    );
    assert_eq!(
        replica.check_leads(LeaderEpoch(1)),
        Err(ReplicaError::NotLeader),
        "its log may still change"
    );
    assert!(with_log(end, |log| replica.begin_leading(
        LeaderEpoch(1),
        log,
        Offset(end),
        0
    )));
    replica
}

/// Follower `node` answers that its log is durable below `end`.
fn hold(replica: &mut Replica, node: NodeId, end: i64) {
    let leader = replica.leader_mut().expect("it leads");
    while let Some(Next::Order { round, .. }) = leader.next(node) {
        let ends = LogEnds {
            log_end: Offset(end),
            durable_end: Offset(end),
            last_epoch: LeaderEpoch(1),
        };
        with_log(end, |log| {
            leader.answered(node, round, FollowerStatus::Log(ends), log.epochs, Offset(0), 0)
        });
    }
}

#[test]
fn an_append_is_acknowledged_once_all_replicas_in_sync_hold_it() {
    let mut replica = leading(10, &[0, 1]);
    replica
        .leader_mut()
        .expect("it leads")
        .local(Offset(0), Offset(11), Offset(11));
    let acknowledged = |replica: &Replica| {
        let high_watermark = replica.high_watermark().expect("it leads others");
        replica.acknowledged(LeaderEpoch(1), Offset(11), 2, high_watermark)
    };
    assert_eq!(acknowledged(&replica), None);
    hold(&mut replica, NodeId(2), 11);
    assert_eq!(acknowledged(&replica), None, "node 2 is not in sync");
    hold(&mut replica, NodeId(1), 11);
    assert_eq!(acknowledged(&replica), Some(Ok(())));

    replica.assign(&image(1, 2, &[0]), 2, CommitRule::default(), 0);
    let too_few = ReplicaError::NotEnoughReplicasAfterAppend {
        in_sync: 1,
        min_insync: 2,
    };
    assert_eq!(acknowledged(&replica), Some(Err(too_few)));
    replica.assign(&image(2, 3, &[0, 1]), 2, CommitRule::default(), 0);
    assert_eq!(
        replica.acknowledged(LeaderEpoch(1), Offset(11), 2, Offset(11)),
        Some(Err(ReplicaError::NotLeader))
    );
}

#[test]
fn metadata_that_comes_before_a_leadership_begins_counts() {
    let mut replica = Replica::new(NodeId(0), TIMING);
    replica.assign(&image(1, 1, &[0, 1, 2]), 2, CommitRule::default(), 0);
    assert_eq!(
        replica.assign(&image(1, 2, &[0, 1]), 2, CommitRule::default(), 0),
        Assignment::Elected
    );
    with_log(5, |log| {
        assert!(
            !replica.begin_leading(LeaderEpoch(2), log, Offset(5), 0),
            "that epoch has not come"
        );
        assert!(replica.begin_leading(LeaderEpoch(1), log, Offset(5), 0));
        assert!(
            !replica.begin_leading(LeaderEpoch(1), log, Offset(5), 0),
            "it leads already"
        );
    });
    assert_eq!(replica.leader().expect("it leads").isr(), [0, 1].map(NodeId));
    assert_eq!(
        replica.assign(&image(1, 3, &[0, 1, 2]), 2, CommitRule::default(), 0),
        Assignment::Leads
    );
}

/// Checks a batch of a producer that the log does not know.
fn check_sequence(replica: &mut Replica, base_sequence: i32, now: i64) -> Result<(), ReplicaError> {
    check_sequence_of(replica, 7, base_sequence, now)
}

fn check_sequence_of(
    replica: &mut Replica,
    producer_id: i64,
    base_sequence: i32,
    now: i64,
) -> Result<(), ReplicaError> {
    let batch = BatchInfo {
        attributes: 0,
        last_offset_delta: 0,
        base_timestamp: 0,
        min_timestamp: 0,
        max_timestamp: 0,
        producer_id,
        producer_epoch: 0,
        base_sequence,
        record_count: 1,
    };
    replica.check_sequence(&ProducerStates::default(), [&batch], now)
}

#[test]
fn a_producer_is_asked_to_retry_what_may_follow_batches_in_flight() {
    // Batches 0 to 4 of this producer were in flight to the previous leader.
    let check = |replica: &mut Replica, now| check_sequence(replica, 5, now);
    let mut replica = leading(10, &[0, 1]);
    assert_eq!(check(&mut replica, 0), Err(ReplicaError::SequenceGap));
    assert_eq!(check(&mut replica, 499), Err(ReplicaError::SequenceGap));
    assert_eq!(check(&mut replica, 500), Ok(()), "the log decides from now on");

    // So is one that follows a refused batch.
    replica.assign(&image(1, 2, &[0]), 2, CommitRule::default(), 600);
    replica.check_in_sync(2, 600).expect_err("one replica is in sync");
    assert_eq!(check(&mut replica, 600), Err(ReplicaError::SequenceGap));
    assert_eq!(check(&mut replica, 1_099), Err(ReplicaError::SequenceGap));
    assert_eq!(check(&mut replica, 1_100), Ok(()));

    // Under a partition's first leadership only batches refused before it began can be missing.
    let mut first = Replica::new(NodeId(0), TIMING);
    first.assign(&image(0, 0, &[0, 1, 2]), 2, CommitRule::default(), 0);
    assert!(with_log(0, |log| first.begin_leading(
        LeaderEpoch(0),
        log,
        Offset(0),
        0
    )));
    assert_eq!(check(&mut first, 0), Err(ReplicaError::SequenceGap));
    assert_eq!(check(&mut first, 99), Err(ReplicaError::SequenceGap));
    assert_eq!(check(&mut first, 100), Ok(()));
}

#[test]
fn an_unknown_producer_begins_with_the_first_batch_that_was_kept_out() {
    let mut replica = leading(10, &[0, 1]);
    let mut check = |base_sequence, now| check_sequence(&mut replica, base_sequence, now);
    // Batches 5 and 6 are in flight when the grace ends.
    assert_eq!(check(5, 499), Err(ReplicaError::SequenceGap));
    assert_eq!(check(6, 500), Err(ReplicaError::SequenceGap), "5 comes again");
    assert_eq!(check(5, 501), Ok(()));
    // The log has forgotten it once more.
    assert_eq!(check(6, 502), Ok(()));
    assert_eq!(check(8, 999), Err(ReplicaError::SequenceGap), "7 comes next");
    assert_eq!(check(8, 1_498), Err(ReplicaError::SequenceGap));
    assert_eq!(
        check(8, 1_499),
        Err(ReplicaError::SequenceGap),
        "from here 8 is expected"
    );
    assert_eq!(check(8, 1_510), Ok(()), "the producer has given 7 up");

    // Sequence numbers wrap.
    replica.refused(2_000);
    let mut check = |base_sequence, now| check_sequence(&mut replica, base_sequence, now);
    assert_eq!(check(i32::MAX, 2_499), Err(ReplicaError::SequenceGap));
    assert_eq!(check(0, 2_499), Err(ReplicaError::SequenceGap));
    assert_eq!(check(0, 2_500), Err(ReplicaError::SequenceGap));
    assert_eq!(check(i32::MAX, 2_501), Ok(()));
}

#[test]
fn an_unknown_producer_begins_with_0_or_a_retry_however_late_it_comes() {
    const GAP: Result<(), ReplicaError> = Err(ReplicaError::SequenceGap);
    for late in [500_i64, 999, 1_000, 86_400_000] {
        let mut replica = leading(10, &[0, 1]);
        let mut check = |id, sequence, now| check_sequence_of(&mut replica, id, sequence, late + now);
        // Batches 0 and 1 were refused before the leadership began. The next two have waited in a socket.
        assert_eq!([check(1, 2, 0), check(1, 3, 0)], [GAP, GAP]);
        assert_eq!(check(1, 2, 1), GAP, "this copy has waited in another socket");
        assert_eq!(check(1, 0, 10), Ok(()));

        // This producer was forgotten, and its oldest batch is 4.
        assert_eq!(check(2, 5, 20), GAP);
        assert_eq!([check(2, 4, 30), check(2, 5, 30)], [GAP, GAP]);
        assert_eq!([check(2, 4, 40), check(2, 5, 40)], [Ok(()), Ok(())]);

        // This one is slow, and the next one slower than a retry is expected.
        assert_eq!([check(3, 5, 50), check(4, 5, 50)], [GAP, GAP]);
        assert_eq!(check(3, 5, 15_049), Ok(()));
        assert_eq!(check(4, 5, 15_050), GAP);
    }
}

#[test]
fn a_refusal_between_two_attempts_asks_for_a_third() {
    let mut replica = leading(10, &[0, 1]);
    assert_eq!(check_sequence(&mut replica, 2, 1_000), Err(ReplicaError::SequenceGap));
    // The retry of batch 0 is refused, and that of batch 2 is late.
    replica.refused(1_100);
    assert_eq!(check_sequence(&mut replica, 2, 5_000), Err(ReplicaError::SequenceGap));
}

#[test]
fn more_unknown_producers_than_retries_are_expected_get_in_by_turns() {
    let mut replica = leading(10, &[0, 1]);
    let mut waiting = Vec::from_iter(0..2_500);
    for (now, left) in [
        (1_000, 2_500),
        (1_100, 1_500),
        (2_000, 1_500),
        (2_100, 500),
        (3_000, 500),
        (3_100, 0),
    ] {
        waiting.retain(|id| check_sequence_of(&mut replica, *id, 5, now).is_err());
        assert_eq!(waiting.len(), left, "at {now}");
    }
}

#[test]
fn a_leader_is_settled_until_a_follower_lags_or_lacks_the_high_watermark() {
    let mut replica = leading(10, &[0, 1, 2]);
    assert!(!replica.leader().expect("it leads").is_settled(), "nobody has answered");
    hold(&mut replica, NodeId(1), 10);
    hold(&mut replica, NodeId(2), 10);
    let leader = replica.leader_mut().expect("it leads");
    for node in [1, 2].map(NodeId) {
        assert!(leader.schedule_note(node), "it was not told the high watermark");
        assert!(matches!(
            leader.next(node),
            Some(Next::Order { order: Order::Note, .. })
        ));
    }
    assert!(leader.is_settled());
    assert!(
        leader
            .isr_proposal(&Stragglers::default(), 100 * LAG_MS, takes_part)
            .is_none(),
        "time changes nothing"
    );
    leader.local(Offset(0), Offset(11), Offset(11));
    assert!(!leader.is_settled());
    let mut proposed = |now| {
        leader
            .isr_proposal(&Stragglers::default(), now, takes_part)
            .map(|p| p.nodes())
    };
    assert_eq!(proposed(100 * LAG_MS), None, "they held everything until now");
    assert_eq!(proposed(101 * LAG_MS), None);
    assert_eq!(proposed(101 * LAG_MS + 1), Some(vec![NodeId(0)]), "both lag");
}

#[test]
fn consumers_are_sent_only_to_followers_that_have_their_position() {
    let mut replica = leading(10, &[0, 1]);
    hold(&mut replica, NodeId(1), 10);
    let leader = replica.leader_mut().expect("it leads");
    leader.local(Offset(5), Offset(12), Offset(12));
    let readable = |leader: &Leader| -> Vec<i64> {
        (0..=12)
            .filter(|at| leader.is_readable_on(NodeId(1), Offset(*at)))
            .collect()
    };
    assert_eq!(readable(leader), [5, 6, 7, 8, 9, 10]);
    leader.lost(NodeId(1));
    hold(&mut replica, NodeId(1), 7);
    assert_eq!(readable(replica.leader().expect("it leads")), [5, 6, 7]);
}

#[test]
fn a_follower_that_lost_its_log_does_not_join_the_isr_by_what_it_held_before() {
    let mut replica = leading(10, &[0, 1]);
    let proposed = |replica: &mut Replica| {
        let proposal = replica
            .leader_mut()
            .expect("it leads")
            .isr_proposal(&Stragglers::default(), 0, takes_part);
        proposal.map(|p| p.nodes())
    };
    hold(&mut replica, NodeId(1), 10);
    hold(&mut replica, NodeId(2), 10);
    replica.leader_mut().expect("it leads").lost(NodeId(2));
    assert_eq!(proposed(&mut replica), None, "it has not answered yet");
    hold(&mut replica, NodeId(2), 0);
    assert_eq!(proposed(&mut replica), None, "it is empty");
    replica.leader_mut().expect("it leads").lost(NodeId(2));
    hold(&mut replica, NodeId(2), 10);
    assert_eq!(proposed(&mut replica), Some([0, 1, 2].map(NodeId).to_vec()));
}

#[test]
fn a_proposal_without_an_answer_is_repeated_for_the_brokers_it_was_decided_on() {
    let mut replica = leading(10, &[0, 1]);
    hold(&mut replica, NodeId(1), 10);
    hold(&mut replica, NodeId(2), 10);
    let leader = replica.leader_mut().expect("it leads");
    let proposal = leader.isr_proposal(&Stragglers::default(), 0, takes_part);
    assert!(proposal.is_some(), "node 2 holds everything");
    leader.proposal_unanswered();
    // Its broker has started again since, and may hold nothing.
    leader.lost(NodeId(2));
    assert_eq!(
        leader.isr_proposal(&Stragglers::default(), 0, |_| Some([2; 16])),
        proposal
    );
}

#[test]
fn a_follower_that_becomes_the_only_replica_leads_once_its_log_is_at_rest() {
    let only = |leader_epoch| PartitionImage {
        leader_epoch: LeaderEpoch(leader_epoch),
        ..PartitionImage::new(vec![NodeId(1)])
    };
    let mut replica = Replica::new(NodeId(1), TIMING);
    assert_eq!(
        replica.assign(&image(1, 1, &[0, 1]), 2, CommitRule::default(), 0),
        Assignment::Follows
    );
    // Its log may be being truncated.
    assert_eq!(
        replica.assign(&only(2), 1, CommitRule::default(), 0),
        Assignment::Elected
    );
    assert_eq!(replica.check_leads(LeaderEpoch(2)), Err(ReplicaError::NotLeader));
    assert!(with_log(10, |log| replica.begin_leading(
        LeaderEpoch(2),
        log,
        Offset(5),
        0
    )));
    assert!(replica.is_sole());
    assert_eq!(replica.check_leads(LeaderEpoch(2)), Ok(()));
    // Nothing changes its log.
    assert_eq!(replica.assign(&only(3), 1, CommitRule::default(), 0), Assignment::Sole);

    let mut new = Replica::new(NodeId(1), TIMING);
    assert_eq!(
        new.assign(&only(0), 1, CommitRule::default(), 0),
        Assignment::Sole,
        "its log is new, too"
    );
}

#[test]
fn a_follower_that_begins_inside_a_batch_is_sent_more_once_it_has_answered() {
    let mut replica = leading(1_000, &[0]);
    let leader = replica.leader_mut().expect("it leads");
    // Records were deleted up to the middle of a batch, and the follower was emptied to begin there.
    leader.local(Offset(150), Offset(1_000), Offset(1_000));
    let answer = |leader: &mut Leader, round, log_end, last_epoch| {
        let ends = LogEnds {
            log_end: Offset(log_end),
            durable_end: Offset(log_end),
            last_epoch: LeaderEpoch(last_epoch),
        };
        let status = FollowerStatus::Log(ends);
        with_log(1_000, |log| {
            leader.answered(NodeId(1), round, status, log.epochs, Offset(150), 0)
        })
    };
    let Some(Next::Order { round, .. }) = leader.next(NodeId(1)) else {
        panic!("it is probed first");
    };
    answer(leader, round, 150, -1);
    let from = |from| {
        Some(Next::Batches {
            round,
            from: Offset(from),
        })
    };
    assert_eq!(leader.next(NodeId(1)), from(150));
    leader.sent(NodeId(1), round, Offset(100)..Offset(200), 1);
    assert_eq!(leader.next(NodeId(1)), None);
    answer(leader, round, 200, 1);
    assert_eq!(leader.next(NodeId(1)), from(200));
    leader.sent(NodeId(1), round, Offset(200)..Offset(300), 1);
    assert_eq!(leader.next(NodeId(1)), from(300));
}

#[test]
fn the_copy_to_an_added_replica_starts_slowly_and_reaches_the_full_window() {
    const BATCH_BYTES: usize = 256 << 10;
    let batches_per_round_trip = |is_added: bool| {
        let epochs = EpochCache::default();
        let end = Offset(10_000);
        let mut image = image(1, 1, &[0]);
        image.adding.extend(is_added.then_some(NodeId(1)));
        let mut leader = Leader::new(NodeId(0), LeaderEpoch(1), Offset(0), end, LAG_MS);
        leader.committed(&image, 1, 0);
        leader.local(Offset(0), end, end);
        let Some(Next::Order { round, .. }) = leader.next(NodeId(1)) else {
            panic!("it is probed first");
        };
        let mut status = FollowerStatus::Log(LogEnds {
            log_end: Offset(0),
            durable_end: Offset(0),
            last_epoch: LeaderEpoch::NONE,
        });
        Vec::from_iter((0..60).map(|_| {
            leader.answered(NodeId(1), round, status, &epochs, Offset(0), 0);
            let mut count = 0;
            while let Some(Next::Batches { from, .. }) = leader.next(NodeId(1)) {
                leader.sent(NodeId(1), round, from..from + 1, BATCH_BYTES);
                status = FollowerStatus::Durable(from + 1);
                count += 1;
            }
            assert!(!leader.has_next(NodeId(1)));
            count
        }))
    };
    assert_eq!(batches_per_round_trip(false), [16; 60]);
    let added = batches_per_round_trip(true);
    assert!(added.starts_with(&[1, 2, 2]) && added.ends_with(&[16; 10]), "{added:?}");
}
