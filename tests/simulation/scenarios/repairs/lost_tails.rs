//! What refers to records that a log has lost in an unclean election must not apply to the records
//! that take their offsets.

use std::collections::BTreeSet;

use millrace_cluster::{
    group::modern::Heartbeat,
    metadata::ConfigResource,
    share::partition::{Holder, Verdict},
};
use millrace_engine::{LeaderEpoch, Offset};
use millrace_net::kafka::{errors::ResponseError, messages::describe_share_group_offsets::*};

use super::{
    ALL, Scene, has_logged, plan, poll, start,
    topic::{Election, ONE_IN_SYNC, Topic, record},
};
use crate::{
    coordinator_faults::internal_topics,
    heartbeats, node,
    requests::{self, FETCH},
    scenarios::{
        steps::to_leader,
        writer::{
            self, GROUP_LOG,
            Protocol::{V1, V2},
            Writer,
        },
    },
    share_groups::session::{self, Session},
    wire::To,
};

/// A topic that node 0 leads. Node 1 will lead it without its newest records.
pub(super) const fn pair(number: u128, name: &'static str) -> Topic {
    Topic::new(number, name, &[0, 1]).with(&[ONE_IN_SYNC])
}

pub(super) fn kill_follower(scene: &mut Scene, topics: &[Topic]) {
    scene.kill(1);
    topics.iter().for_each(|topic| topic.wait_for_isr(scene, &[0]));
}

/// Node 0 returns afterwards, so that the internal topics have enough replicas.
pub(super) fn elect_follower(scene: &mut Scene, topics: &[Topic]) {
    scene.kill(0);
    start(scene, &[1]);
    for topic in topics {
        scene.until("there is no leader", |world| {
            world.cluster.leader_of(topic.key).is_none()
        });
        topic.elect(scene, Election::Unclean, 1);
    }
    start(scene, &[0]);
}

pub(super) fn append_batch(scene: &mut Scene, topic: Topic, count: usize) {
    let batch = Vec::from_iter((0..count).map(|_| record(scene, None, Some("job".into()))));
    topic.append(scene, &[batch]);
}

/// Has a member join a share group, so that the group gets a state for the partition.
pub(super) fn join(scene: &mut Scene, group: &str, topic: Topic) {
    let mut heartbeat = Heartbeat {
        is_share: true,
        group: group.into(),
        member_id: "member".into(),
        topics: Some(vec![topic.name.into()]),
        ..Heartbeat::default()
    };
    poll(scene, "the member has the partition", |scene| {
        let sent = heartbeat.clone();
        let response = scene.run(async |wire| heartbeats::send(wire, To::Leader(GROUP_LOG), sent).await);
        let Some(Ok(response)) = response else { return false };
        heartbeat.member_epoch = response.member_epoch;
        response.assignment.is_some_and(|assignment| !assignment.is_empty())
    });
}

/// A new session, and the offsets that it acquires until it has `last`.
pub(super) fn acquire(scene: &mut Scene, group: &'static str, topic: Topic, last: i64) -> (Session, Vec<i64>) {
    let (leader, holder) = (topic.leader(scene).expect("a leader"), Holder(scene.now as u64));
    scene.run(async move |wire| {
        let mut session = Session::open(wire, leader, group, holder).expect("the leader runs");
        let mut offsets = Vec::new();
        while !offsets.contains(&last) {
            let response = session.fetch(&BTreeSet::from([topic.key]), 500, 500).await;
            for (_, data) in session::partitions(response.expect("the session lasts")) {
                let is_loading = (data.error_message).is_some_and(|text| text.contains("partition is waiting for"));
                let result = requests::result(data.error_code);
                assert!(is_loading || matches!(result, Ok(()) | Err(ResponseError::NotLeaderOrFollower)));
                offsets.extend(
                    data.acquired_records
                        .iter()
                        .flat_map(|r| r.first_offset..=r.last_offset),
                );
            }
            wire.sleep(10).await;
        }
        (session, offsets)
    })
}

/// The start offset of a share group, as the share coordinator has stored it.
fn start_offset(scene: &mut Scene, group: &str, topic: Topic) -> i64 {
    let groups = vec![DescribeShareGroupOffsetsRequestGroup {
        group_id: group.into(),
        topics: Some(vec![DescribeShareGroupOffsetsRequestTopic {
            topic_name: topic.name.into(),
            partitions: vec![0],
        }]),
    }];
    let request = DescribeShareGroupOffsetsRequest { groups };
    let response = to_leader(scene, GROUP_LOG, (1, request), |response| match &response.groups[0] {
        group if group.error_code != 0 => group.error_code,
        group => group.topics[0].partitions[0].error_code,
    });
    response.expect("the group exists").groups[0].topics[0].partitions[0].start_offset
}

#[test]
fn readers_get_the_records_that_replace_lost_ones() {
    let topics @ [jobs, all_lost] = [pair(0, "jobs"), pair(1, "all-lost")];
    let groups = ["ahead", "behind"];
    let earliest = |group: &str| {
        node::setting(
            ConfigResource::Group(group.into()),
            "share.auto.offset.reset",
            "earliest",
        )
    };
    let plan = plan(1, &topics).with(internal_topics(1, 2));
    let scene = &mut Scene::new(plan.with(groups.map(earliest).into()));
    groups.iter().for_each(|group| join(scene, group, jobs));
    append_batch(scene, jobs, 4);
    kill_follower(scene, &topics);
    append_batch(scene, jobs, 4);
    append_batch(scene, all_lost, 3);
    let lost_epoch = all_lost.partition(scene).leader_epoch;
    // One group accepts all records, and the other keeps the first one locked.
    let _sessions = [("ahead", 0), ("behind", 1)].map(|(group, first)| {
        let (mut session, offsets) = acquire(scene, group, jobs, 7);
        assert_eq!(offsets, Vec::from_iter(0..8));
        let verdicts = Vec::from_iter((first..8).map(|offset| (Offset(offset), Verdict::Accept)));
        scene.run(async move |_| {
            assert_eq!(session.acknowledge(jobs.key, &verdicts).await, Some(Ok(())));
            session
        })
    });

    elect_follower(scene, &topics);
    append_batch(scene, jobs, 6);
    let [ahead, behind] = groups.map(|group| acquire(scene, group, jobs, 9));
    assert_eq!(ahead.1, [4, 5, 6, 7, 8, 9]);
    assert_eq!(behind.1, [0, 4, 5, 6, 7, 8, 9]);
    assert_eq!(groups.map(|group| start_offset(scene, group, jobs)), [4, 0]);
    assert!(has_logged(
        scene,
        1,
        "a share group has gone beyond the records that the log has kept"
    ));

    // This log has no record left of the epoch that the consumer has read.
    append_batch(scene, all_lost, 5);
    let mut fetch = requests::fetch(all_lost.key, LeaderEpoch::NONE, Offset(3), 1 << 20);
    fetch.topics[0].partitions[0].last_fetched_epoch = lost_epoch.0;
    let data = requests::fetched(scene.request(1, FETCH, fetch)).expect("a result for the partition");
    assert_eq!((data.error_code, data.diverging_epoch.end_offset), (0, 0));
    assert!(data.records.unwrap_or_default().is_empty());
}

#[test]
fn a_transaction_that_has_lost_records_does_not_commit() {
    const TIMEOUT_MS: i32 = 120_000;
    let (credits, debits) = (pair(0, "credits"), Topic::new(1, "debits", ALL));
    let scene = &mut Scene::new(writer::plan(1).with(credits.founding()).with(debits.founding()));
    let [mut old, mut new, mut unharmed] = [("old", V1), ("new", V2), ("unharmed", V2)]
        .map(|(name, protocol)| Writer::start(scene, name, protocol, TIMEOUT_MS));
    assert_eq!(old.write(scene, credits.key, "copied"), Ok(()));
    kill_follower(scene, &[credits]);
    for writer in [&mut old, &mut new] {
        assert_eq!(writer.write(scene, debits.key, "torn"), Ok(()));
        assert_eq!(writer.write(scene, credits.key, "torn"), Ok(()));
    }
    assert_eq!(unharmed.write(scene, debits.key, "whole"), Ok(()));

    elect_follower(scene, &[credits]);
    // Adding a partition again does not hide its loss.
    assert_eq!(old.add_partition(scene, credits.key), Ok(()));
    assert_eq!(unharmed.write(scene, credits.key, "whole"), Ok(()));
    assert_eq!(old.end(scene, true), Err(ResponseError::ProducerFenced));
    assert_eq!(new.end(scene, true), Err(ResponseError::InvalidTxnState));
    assert_eq!(unharmed.end(scene, true), Ok(()));
    let warning = "may have lost its records in an unclean election";
    assert!(ALL.iter().any(|node| has_logged(scene, *node, warning)));
    for writer in [&mut old, &mut new] {
        writer.init(scene, TIMEOUT_MS);
        assert_eq!(writer.write(scene, credits.key, "next"), Ok(()));
        assert_eq!(writer.end(scene, true), Ok(()));
    }
    assert_eq!(writer::settled(scene, debits.key), ["whole"]);
    assert_eq!(writer::settled(scene, credits.key), ["whole", "next", "next"]);
}
