//! What the fetches of one connection cost with many shards, and that they miss no change.

use std::{collections::BTreeMap, rc::Rc};

use millrace_cluster::{
    access::acl::{Acl, Operation, PatternType, Permission, ResourceType},
    metadata::{MetadataRecord, NodeId, PartitionImage},
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey};
use millrace_net::kafka::{errors::ResponseError, messages::fetch::*};
use millrace_records::fetched;
use uuid::Uuid;

use super::{
    Scene,
    steps::{core_of, freeze, move_to_cores},
};
use crate::{
    connection::{self, CLIENT_IP, Connection},
    node::{self, key},
    plan::{self, Plan},
    requests::{self, FETCH},
    wire::To,
};

pub(super) const WIDE: u32 = 64;

/// A partition of the topic that node 0 has alone.
pub(super) fn wide(partition: u32) -> PartitionKey {
    let topic = Uuid::from_u128(30);
    PartitionKey { topic, partition }
}

/// Adds that topic, and gives the nodes so many shards.
pub(super) fn with_wide_topic(plan: Plan, shards: usize) -> Plan {
    let mut records = node::topic(wide(0).topic, "wide", 0, &[]);
    records.extend((0..WIDE).map(|partition| MetadataRecord::Partition {
        topic: wide(0).topic.into_bytes(),
        partition,
        state: PartitionImage::new(vec![NodeId(0)]),
    }));
    let storage = plan::storage(shards);
    Plan {
        shards,
        storage,
        ..plan
    }
    .with(records)
}

/// A consumer of one topic at node 0.
struct Consumer {
    connection: Rc<Connection>,
    topic: Uuid,
    offsets: BTreeMap<i32, i64>,
    /// The offsets that its session has.
    named: BTreeMap<i32, i64>,
    /// Id and next epoch; the epoch is -1 without a session.
    session: (i32, i32),
    min_bytes: i32,
    max_bytes: i32,
}

impl Consumer {
    fn new(scene: &Scene, topic: Uuid, partitions: u32, has_session: bool) -> Self {
        Self {
            connection: Rc::new(Connection::open(&scene.cluster, 0, CLIENT_IP).expect("it runs")),
            topic,
            offsets: (0..partitions as i32).map(|partition| (partition, 0)).collect(),
            named: BTreeMap::new(),
            session: (0, if has_session { 0 } else { -1 }),
            min_bytes: 1,
            max_bytes: 1 << 20,
        }
    }

    fn of_wide(scene: &mut Scene, has_session: bool) -> Self {
        let mut consumer = Self::new(scene, wide(0).topic, WIDE, has_session);
        assert_eq!(consumer.fetch(scene, 0).len(), WIDE as usize);
        consumer
    }

    fn send(&mut self, max_wait_ms: i32) {
        let is_full = self.session.1 <= 0;
        let named = (self.offsets.iter()).filter(|(index, offset)| is_full || self.named.get(index) != Some(offset));
        let partitions = named.map(|(&partition, &fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        });
        let forgotten = (self.named.keys()).filter(|index| !is_full && !self.offsets.contains_key(index));
        let request = FetchRequest {
            max_wait_ms,
            min_bytes: self.min_bytes,
            max_bytes: self.max_bytes,
            session_id: self.session.0,
            session_epoch: self.session.1,
            topics: vec![FetchTopic {
                topic_id: self.topic,
                partitions: partitions.collect(),
                ..Default::default()
            }],
            forgotten_topics_data: vec![ForgottenTopic {
                topic_id: self.topic,
                partitions: forgotten.copied().collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        self.named = self.offsets.clone();
        self.connection.write(&connection::encode(FETCH, &request));
    }

    /// The partitions of the next response, and how long it took, ms. Moves past their records.
    fn receive(&mut self, scene: &mut Scene) -> (Vec<PartitionData>, i64) {
        let (began, connection) = (scene.now, Rc::clone(&self.connection));
        let frame = scene.run(async move |_| connection.next_frame().await);
        let response = connection::decode::<FetchRequest>(FETCH, &frame.expect("a response"));
        assert_eq!(requests::result(response.error_code), Ok(()));
        if self.session.1 >= 0 {
            assert_ne!(response.session_id, 0);
            self.session = (response.session_id, self.session.1 + 1);
        }
        let partitions: Vec<_> = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .collect();
        if self.session.1 < 0 {
            assert_eq!(partitions.len(), self.named.len(), "a full response has all partitions");
        }
        for data in &partitions {
            if let Some(next) = data.records.as_deref().and_then(fetched::next_offset) {
                self.offsets.insert(data.partition_index, next);
            }
        }
        (partitions, scene.now - began)
    }

    fn fetch(&mut self, scene: &mut Scene, max_wait_ms: i32) -> Vec<PartitionData> {
        self.send(max_wait_ms);
        self.receive(scene).0
    }

    /// The partitions with records in the next response, which must come at once.
    fn receive_records(&mut self, scene: &mut Scene) -> Vec<u32> {
        let (partitions, ms) = self.receive(scene);
        assert!(ms < 50, "the fetch has waited {ms} ms");
        with_records(&partitions)
    }
}

fn with_records(partitions: &[PartitionData]) -> Vec<u32> {
    let gave = (partitions.iter()).filter(|data| data.records.as_ref().is_some_and(|records| !records.is_empty()));
    let mut indexes: Vec<_> = gave.map(|data| data.partition_index as u32).collect();
    indexes.sort_unstable();
    indexes
}

/// The calls between the shards of node 0 during some steps.
pub(super) fn calls_during(scene: &mut Scene, steps: impl FnOnce(&mut Scene)) -> u64 {
    let before = scene.cluster.calls_between_shards(0);
    steps(scene);
    scene.cluster.calls_between_shards(0) - before
}

fn append(scene: &mut Scene, partition: u32, bytes: usize) {
    assert!(scene.produce(0, wide(partition), vec![1; bytes]).is_ok());
}

#[test]
fn a_record_involves_only_the_shards_of_its_partition_and_its_clients() {
    for has_session in [false, true] {
        let scene = &mut Scene::new(with_wide_topic(Plan::new(1), 16));
        let mut consumer = Consumer::of_wide(scene, has_session);
        for partition in (0..WIDE).step_by(7) {
            let calls = calls_during(scene, |scene| {
                consumer.send(5_000);
                scene.wait(5);
                append(scene, partition, 10);
                assert_eq!(consumer.receive_records(scene), [partition]);
            });
            assert!(calls <= 2, "{calls} calls for one append and one read");
        }
        let mut told = 0;
        assert_eq!(calls_during(scene, |scene| told = consumer.fetch(scene, 20).len()), 0);
        assert_eq!(told, if has_session { 0 } else { WIDE as usize });
    }
}

#[test]
fn a_fetch_finds_what_has_changed_since_the_last() {
    for has_session in [false, true] {
        let scene = &mut Scene::new(with_wide_topic(Plan::new(1), 4));
        let mut consumer = Consumer::of_wide(scene, has_session);
        let expect = |scene: &mut Scene, consumer: &mut Consumer, partitions: &[u32]| {
            assert_eq!(with_records(&consumer.fetch(scene, 0)), partitions);
        };
        [3, 4].into_iter().for_each(|partition| append(scene, partition, 10));
        expect(scene, &mut consumer, &[3, 4]);
        // The client goes back, as after a seek or a response that it has dropped.
        consumer.offsets.insert(3, 0);
        expect(scene, &mut consumer, &[3]);
        expect(scene, &mut consumer, &[]);
        // It leaves a partition out for a while.
        consumer.offsets.remove(&4);
        append(scene, 4, 10);
        expect(scene, &mut consumer, &[]);
        consumer.offsets.insert(4, 1);
        expect(scene, &mut consumer, &[4]);
        // The table drops a partition that is left out for long, and renumbers the others.
        consumer.offsets.remove(&0);
        expect(scene, &mut consumer, &[]);
        scene.wait(10_000);
        expect(scene, &mut consumer, &[]);
        append(scene, 5, 10);
        expect(scene, &mut consumer, &[5]);

        let other = (core_of(scene, 0, wide(5)) + 1) % 4;
        move_to_cores(scene, 0, &[(wide(5), other)]);
        expect(scene, &mut consumer, &[]);
        consumer.send(5_000);
        append(scene, 5, 10);
        assert_eq!(consumer.receive_records(scene), [5]);

        let deleted = scene.run(async |wire| requests::delete_records(wire, To::Node(0), ("wide", 5), Offset(2)).await);
        assert_eq!(deleted, Some(Offset(2)));
        let partitions = consumer.fetch(scene, 0);
        let told = partitions.iter().find(|data| data.partition_index == 5);
        assert_eq!(told.map(|data| data.log_start_offset), Some(2));
    }
}

#[test]
fn min_bytes_are_counted_over_all_partitions_that_change_during_the_wait() {
    let scene = &mut Scene::new(with_wide_topic(Plan::new(1), 4));
    let mut consumer = Consumer::of_wide(scene, true);
    for count in [1, 2, 3, 10] {
        consumer.min_bytes = count * 1_000;
        consumer.send(5_000);
        for partition in 0..count as u32 {
            scene.wait(20);
            assert!(
                consumer.connection.read().is_empty(),
                "it responds to {partition} of {count} records"
            );
            append(scene, partition, 1_000);
        }
        assert_eq!(consumer.receive_records(scene), Vec::from_iter(0..count as u32));
    }
    consumer.send(300);
    append(scene, 0, 1_000);
    let (partitions, ms) = consumer.receive(scene);
    assert!(with_records(&partitions) == [0] && (250..=300).contains(&ms), "{ms}");
}

#[test]
fn a_backlog_is_read_one_shard_at_a_time_and_holds_up_no_other_partition() {
    let scene = &mut Scene::new(with_wide_topic(Plan::new(1), 16));
    for partition in (1..32).flat_map(|partition| [partition; 8]) {
        append(scene, partition, 1_000);
    }
    let mut consumer = Consumer::new(scene, wide(0).topic, 32, true);
    consumer.max_bytes = 3_000;
    consumer.fetch(scene, 0);
    let mut turns = BTreeMap::new();
    for _ in 0..62 {
        append(scene, 0, 10);
        let mut gave = Vec::new();
        let calls = calls_during(scene, |scene| gave = with_records(&consumer.fetch(scene, 0)));
        assert!(
            calls <= 2 && gave.len() == 2 && gave[0] == 0,
            "{calls} calls for {gave:?}"
        );
        *turns.entry(gave[1]).or_insert(0) += 1;
    }
    assert_eq!(turns, (1..32).map(|partition| (partition, 2)).collect());
}

#[test]
fn a_leader_that_may_be_deposed_does_not_repeat_the_offsets_that_it_knows() {
    let scene = &mut Scene::new(Plan::new(1));
    assert!(scene.produce(0, key(0), "first").is_ok());
    let mut consumer = Consumer::new(scene, key(0).topic, 1, false);
    assert_eq!(with_records(&consumer.fetch(scene, 0)), [0]);
    assert_eq!(requests::result(consumer.fetch(scene, 0)[0].error_code), Ok(()));
    // The leader cannot tell this from being cut off.
    freeze(scene, &[1, 2]);
    scene.wait(2 * node::SESSION_MS);
    let refusal = requests::result(consumer.fetch(scene, 0)[0].error_code);
    assert_eq!(refusal, Err(ResponseError::NotLeaderOrFollower));
}

#[test]
fn neighbours_with_a_backlog_have_equal_turns_without_a_session() {
    let scene = &mut Scene::new(with_wide_topic(Plan::new(1), 4));
    for partition in [[0; 40], [1; 40]].concat() {
        append(scene, partition, 1_000);
    }
    let mut consumer = Consumer::new(scene, wide(0).topic, WIDE, false);
    consumer.max_bytes = 1_500;
    for _ in 0..40 {
        consumer.fetch(scene, 0);
    }
    assert!(
        consumer.offsets[&0] >= 8 && consumer.offsets[&1] >= 8,
        "{:?}",
        consumer.offsets
    );
}

/// Eight partitions with 3 MB each, and their consumer.
fn with_backlog(plan: Plan, shards: usize, batch_bytes: usize) -> (Scene, Consumer) {
    let mut plan = with_wide_topic(plan, shards);
    plan.buffers.requests = 16 << 20;
    plan.buffers.answers = 64 << 20;
    let mut scene = Scene::new(plan);
    for partition in 0..8 {
        (0..3_000_000 / batch_bytes).for_each(|_| append(&mut scene, partition, batch_bytes));
    }
    let mut consumer = Consumer::new(&scene, wide(0).topic, 8, false);
    consumer.max_bytes = 10 << 20;
    (scene, consumer)
}

#[test]
fn a_slow_consumer_gets_records_of_all_partitions_unless_the_operator_has_set_a_limit() {
    let limited = || Plan::new(1).set("fetch.max.bytes", 1 << 20);
    for shards in [1, 4] {
        for (plan, batch_bytes, served) in [
            (limited(), 60_000, 8),
            (limited(), 700_000, 1),
            (Plan::new(1), 700_000, 8),
        ] {
            let (mut scene, mut consumer) = with_backlog(plan, shards, batch_bytes);
            consumer.fetch(&mut scene, 0);
            for _ in 0..2 {
                scene.wait(500);
                let gave = with_records(&consumer.fetch(&mut scene, 0));
                assert_eq!(gave.len(), served, "{shards} shards, batches of {batch_bytes}");
            }
        }
    }
}

/// Lets another user read a topic, which then nobody else may.
fn reserve_topic(scene: &mut Scene, name: &str) {
    let acl = Acl {
        resource: ResourceType::Topic,
        pattern: PatternType::Literal,
        name: name.into(),
        principal: "User:other".into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Allow,
    };
    let write = Acl {
        principal: "User:ANONYMOUS".into(),
        operation: Operation::Write,
        ..acl.clone()
    };
    let records = [acl, write].map(MetadataRecord::Acl);
    scene
        .admin
        .apply(&scene.cluster.serving(0).expect("it runs"), records.into());
    scene.wait(200);
}

#[test]
fn a_waiting_fetch_outlasts_an_acl_change_unless_it_loses_its_right() {
    for has_session in [false, true] {
        let scene = &mut Scene::new(with_wide_topic(Plan::new(1).with_acls(), 2));
        let mut consumer = Consumer::of_wide(scene, has_session);
        consumer.send(5_000);
        reserve_topic(scene, "another");
        append(scene, 3, 10);
        assert_eq!(consumer.receive_records(scene), [3]);

        let mut consumer = Consumer::of_wide(scene, has_session);
        consumer.fetch(scene, 0);
        consumer.send(5_000);
        reserve_topic(scene, "wide");
        append(scene, 4, 10);
        let frame = scene.run(async move |_| consumer.connection.next_frame().await);
        let response = connection::decode::<FetchRequest>(FETCH, &frame.expect("a response"));
        let errors = Vec::from_iter(
            response
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|data| data.error_code),
        );
        if has_session {
            assert_eq!(
                requests::result(response.error_code),
                Err(ResponseError::FetchSessionIdNotFound)
            );
            assert!(errors.is_empty());
        } else {
            assert_eq!(errors, [ResponseError::TopicAuthorizationFailed.code(); WIDE as usize]);
        }
    }
}

#[test]
fn a_session_outlasts_an_acl_change_unless_it_loses_its_right() {
    let scene = &mut Scene::new(with_wide_topic(Plan::new(1).with_acls(), 2));
    let mut consumer = Consumer::of_wide(scene, true);
    reserve_topic(scene, "another");
    append(scene, 3, 10);
    assert_eq!(with_records(&consumer.fetch(scene, 0)), [3]);

    reserve_topic(scene, "wide");
    append(scene, 4, 10);
    let without_topics = FetchRequest {
        session_id: consumer.session.0,
        session_epoch: consumer.session.1,
        ..Default::default()
    };
    consumer.connection.write(&connection::encode(FETCH, &without_topics));
    let frame = scene.run(async move |_| consumer.connection.next_frame().await);
    let response = connection::decode::<FetchRequest>(FETCH, &frame.expect("a response"));
    assert_eq!(response.error_code, ResponseError::FetchSessionIdNotFound.code());
    assert!(response.responses.is_empty());
}

#[test]
fn the_consumer_of_a_follower_waits_for_no_tick() {
    let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let scene = &mut Scene::new(Plan::new(1).set("replica.selector.class", selector));
    for _ in 0..10 {
        let offset = scene.produce(0, key(0), "lone").expect("appended");
        let began = scene.now;
        let request = FetchRequest {
            max_wait_ms: 1_000,
            min_bytes: 1,
            ..requests::fetch(key(0), LeaderEpoch::NONE, offset, 1_000)
        };
        let data = requests::fetched(scene.request(1, FETCH, request)).expect("a partition");
        assert_eq!(with_records(&[data]), [0]);
        assert!(scene.now - began < 25, "after {} ms", scene.now - began);
        scene.wait(23);
    }
}
