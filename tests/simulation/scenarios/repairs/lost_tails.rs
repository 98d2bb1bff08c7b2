//! What refers to records that a log has lost in an unclean election must not apply to the records
//! that take their offsets.

use std::collections::{BTreeMap, BTreeSet};

use millrace::shard::topics::TRANSACTIONS_TOPIC;
use millrace_cluster::{
    group::modern::Heartbeat,
    metadata::ConfigResource,
    share::partition::{Holder, Verdict},
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, kafka_batch};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        EndTxnRequest, FetchRequest, InitProducerIdRequest, add_partitions_to_txn::*, describe_share_group_offsets::*,
    },
};
use millrace_records::fetched;
use uuid::Uuid;

use super::{
    ALL, Scene, has_logged, plan, retry, route, start,
    topic::{Election, ONE_IN_SYNC, TIMEOUT_MS, Topic, record},
};
use crate::{
    coordinator_faults::{OFFSETS, internal_topics},
    heartbeats, node,
    requests::{self, FETCH},
    share_groups::session::{self, Session},
    wire::To,
};

const GROUP_LOG: PartitionKey = PartitionKey {
    topic: OFFSETS,
    partition: 0,
};
const TRANSACTION_LOG: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(10),
    partition: 0,
};

/// A topic that node 0 leads. Node 1 will lead it without its newest records.
const fn pair(number: u128, name: &'static str) -> Topic {
    Topic::new(number, name, &[0, 1]).with(&[ONE_IN_SYNC])
}

fn kill_follower(scene: &mut Scene, topics: &[Topic]) {
    scene.kill(1);
    topics.iter().for_each(|topic| topic.wait_for_isr(scene, &[0]));
}

/// Node 0 returns afterwards, so that the internal topics have enough replicas.
fn elect_follower(scene: &mut Scene, topics: &[Topic]) {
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

fn append_batch(scene: &mut Scene, topic: Topic, count: usize) {
    let batch = Vec::from_iter((0..count).map(|_| record(scene, None, Some("job".into()))));
    topic.append(scene, &[batch]);
}

/// Has a member join a share group, so that the group gets a state for the partition.
fn join(scene: &mut Scene, group: &str, topic: Topic) {
    let mut heartbeat = Heartbeat {
        is_share: true,
        group: group.into(),
        member_id: "member".into(),
        topics: Some(vec![topic.name.into()]),
        ..Heartbeat::default()
    };
    retry(scene, "the member has the partition", |scene| {
        let sent = heartbeat.clone();
        let response = scene.run(async |wire| heartbeats::send(wire, To::Leader(GROUP_LOG), sent).await);
        let response = response?.ok()?;
        heartbeat.member_epoch = response.member_epoch;
        response.assignment.filter(|assignment| !assignment.is_empty())
    });
}

/// A new session, and the offsets that it acquires until it has `last`.
fn acquire(scene: &mut Scene, group: &'static str, topic: Topic, last: i64) -> (Session, Vec<i64>) {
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
    let response = route(scene, GROUP_LOG, (1, request), |response| match &response.groups[0] {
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

/// A transactional producer.
struct Writer {
    id: &'static str,
    /// It speaks version 2 of the transaction protocol (KIP-890).
    is_version_2: bool,
    producer: (i64, i16),
    sequences: BTreeMap<PartitionKey, i32>,
}

impl Writer {
    fn start(scene: &mut Scene, id: &'static str, is_version_2: bool) -> Self {
        let mut writer = Self {
            id,
            is_version_2,
            producer: (-1, -1),
            sequences: BTreeMap::new(),
        };
        writer.init(scene);
        writer
    }

    /// A later call asks for the next epoch (KIP-360).
    fn init(&mut self, scene: &mut Scene) {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.into()),
            transaction_timeout_ms: 120_000,
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
        };
        let version = if self.is_version_2 { 5 } else { 4 };
        let response = route(scene, TRANSACTION_LOG, (version, request), |response| {
            response.error_code
        });
        let response = response.expect("the producer gets an epoch");
        self.producer = (response.producer_id, response.producer_epoch);
        self.sequences.clear();
    }

    fn add_partition(&self, scene: &mut Scene, topic: Topic) {
        let request = AddPartitionsToTxnRequest {
            transactional_id: self.id.into(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            topics: vec![AddPartitionsToTxnTopic {
                name: topic.name.into(),
                partitions: vec![0],
            }],
        };
        let response = route(scene, TRANSACTION_LOG, (3, request), |response| {
            response.results[0].results_by_partition[0].partition_error_code
        });
        response.expect("the partition is added");
    }

    fn write(&mut self, scene: &mut Scene, topic: Topic, value: &'static str) {
        if !self.is_version_2 {
            self.add_partition(scene, topic);
        }
        let ((id, epoch), sequence) = (self.producer, self.sequences.entry(topic.key).or_default());
        let batch =
            kafka_batch::build_transactional(&[record(scene, None, Some(value.into()))], (id, epoch, *sequence));
        *sequence += 1;
        let mut request = requests::produce([(topic.key, batch)], TIMEOUT_MS);
        request.transactional_id = Some(self.id.into());
        (request.topic_data[0].name, request.topic_data[0].topic_id) = (topic.name.into(), Uuid::nil());
        let version = if self.is_version_2 { 12 } else { 9 };
        let response = route(scene, topic.key, (version, request), |response| {
            response.responses[0].partition_responses[0].error_code
        });
        response.expect("the record is acknowledged");
    }

    fn commit(&self, scene: &mut Scene) -> Result<(), ResponseError> {
        let request = EndTxnRequest {
            transactional_id: self.id.into(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            committed: true,
        };
        let version = if self.is_version_2 { 5 } else { 3 };
        route(scene, TRANSACTION_LOG, (version, request), |response| {
            response.error_code
        })
        .map(drop)
    }
}

/// The values that a `read_committed` consumer gets, once no transaction is open in the partition.
fn committed_values(scene: &mut Scene, topic: Topic) -> Vec<String> {
    const READ_COMMITTED: i8 = 1;
    let (end, fetch) = (
        topic.end_offset(scene),
        FetchRequest {
            isolation_level: READ_COMMITTED,
            ..requests::fetch(topic.key, LeaderEpoch::NONE, Offset(0), 1 << 20)
        },
    );
    let data = retry(scene, "no transaction is open", |scene| {
        let data = requests::fetched(scene.request(topic.leader(scene)?, FETCH, fetch.clone()))?;
        (data.error_code == 0 && data.last_stable_offset >= end.0).then_some(data)
    });
    let (mut batches, mut aborted) = (
        data.records.unwrap_or_default(),
        data.aborted_transactions.unwrap_or_default(),
    );
    let mut values = Vec::new();
    while let Some((base, info, mut records)) = fetched::take_batch(&mut batches).expect("valid batches") {
        let is_its_own = |id: i64, first_offset: i64| id == info.producer_id && first_offset <= base;
        if info.is_control() {
            aborted.retain(|txn| !is_its_own(txn.producer_id, txn.first_offset));
        } else if !aborted.iter().any(|txn| is_its_own(txn.producer_id, txn.first_offset)) {
            let (_, record, _) = fetched::read_record(&mut records, usize::MAX).expect("one record");
            values.push(String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned());
        }
    }
    values
}

#[test]
fn a_transaction_that_has_lost_records_does_not_commit() {
    let (credits, debits) = (pair(0, "credits"), Topic::new(1, "debits", ALL));
    let transactions = node::topic(TRANSACTION_LOG.topic, TRANSACTIONS_TOPIC, 1, &[]);
    let scene = &mut Scene::new(plan(1, &[credits, debits]).with(transactions));
    let [mut old, mut new, mut unharmed] = [("old", false), ("new", true), ("unharmed", true)]
        .map(|(id, is_version_2)| Writer::start(scene, id, is_version_2));
    old.write(scene, credits, "copied");
    kill_follower(scene, &[credits]);
    for writer in [&mut old, &mut new] {
        writer.write(scene, debits, "torn");
        writer.write(scene, credits, "torn");
    }
    unharmed.write(scene, debits, "whole");

    elect_follower(scene, &[credits]);
    // Adding a partition again does not hide its loss.
    old.add_partition(scene, credits);
    unharmed.write(scene, credits, "whole");
    assert_eq!(old.commit(scene), Err(ResponseError::ProducerFenced));
    assert_eq!(new.commit(scene), Err(ResponseError::InvalidTxnState));
    assert_eq!(unharmed.commit(scene), Ok(()));
    let warning = "may have lost its records in an unclean election";
    assert!(ALL.iter().any(|node| has_logged(scene, *node, warning)));
    for writer in [&mut old, &mut new] {
        writer.init(scene);
        writer.write(scene, credits, "next");
        assert_eq!(writer.commit(scene), Ok(()));
    }
    assert_eq!(committed_values(scene, debits), ["whole"]);
    assert_eq!(committed_values(scene, credits), ["whole", "next", "next"]);
}
