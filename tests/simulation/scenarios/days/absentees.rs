//! Groups whose members are away miss nothing: no offset, no start of an added partition, no tombstone and no job.
//! Their topics have no retention of their own. [`Absentees`] take part in each day, and have scripts too.

use std::{cell::Cell, rc::Rc};

use bytes::Bytes;
use millrace_broker::{coordinator::groups::partition_of, shard::topics::OFFSETS_TOPIC};
use millrace_cluster::{controller::added_partitions, metadata::ConfigResource};
use millrace_engine::{
    Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, ProduceResponse, alter_share_group_offsets::*,
    create_partitions::CreatePartitionsTopic, create_topics::CreatableTopic,
};
use uuid::Uuid;

use crate::{
    coordinator_faults::{SHARE_STATE, internal_topics},
    node,
    plan::Plan,
    requests::{self, OFFSET_COMMIT, OFFSET_FETCH, PRODUCE},
    scenarios::{
        Scene,
        steps::{fail_over, first_partition, leader, poll, recover, to_leader, topic_on, wait_for_isr},
    },
    tiering::TIERED,
    wire::{To, Wire},
};

const JOBS: PartitionKey = first_partition(Uuid::from_u128(40));
const JOBS_NAME: &str = "unfinished";
const USERS: PartitionKey = first_partition(Uuid::from_u128(41));
const USERS_NAME: &str = "users";
const GROWING: PartitionKey = first_partition(Uuid::from_u128(42));
const GROWING_NAME: &str = "growing";
const CONSUMERS: &str = "absent-consumers";
const WORKERS: &str = "absent-workers";

/// Longer than every default retention.
const ABSENCE_MS: i64 = 9 * 86_400_000;
/// Covers one check of retention and one of offsets.
const EXPIRY_MS: i64 = 62_000;

/// A consumer group and a share group without members, and records that they have not read.
pub(super) struct Absentees {
    /// The offset of the last tombstone.
    tombstone: Offset,
    jobs_end: Offset,
    /// While it is false, no partition is added.
    pub(super) adds_partitions: Rc<Cell<bool>>,
}

/// The partition of `__consumer_offsets` that has a group.
fn log_of(wire: &Wire, group: &str) -> PartitionKey {
    let image = wire.cluster.image();
    let topic = image.topic(OFFSETS_TOPIC).expect("it exists");
    topic.key(partition_of(group, topic.partitions.len()))
}

fn write(scene: &mut Scene, to: PartitionKey, key: &'static str, value: Option<&'static str>) -> Offset {
    let record = NewRecord {
        key: Some(Bytes::from(key)),
        value: value.map(Bytes::from),
        timestamp: scene.wire.now(),
    };
    let request = requests::produce([(to, kafka_batch::build(&[record], (-1, -1, -1)))], 10_000);
    let code = |response: &ProduceResponse| response.responses[0].partition_responses[0].error_code;
    let response = to_leader(scene, to, (PRODUCE, request), code).expect("an append");
    requests::produced(&response, to).expect("an append")
}

fn commit(scene: &mut Scene, key: PartitionKey, offset: Offset) {
    let log = log_of(&scene.wire, CONSUMERS);
    let request = requests::commit(CONSUMERS, &[(key, offset.0, String::new())]);
    to_leader(scene, log, (OFFSET_COMMIT, request), |r| {
        r.topics[0].partitions[0].error_code
    })
    .expect("a commit");
}

fn move_workers(scene: &mut Scene, to: Offset) {
    let log = log_of(&scene.wire, WORKERS);
    let partitions = vec![AlterShareGroupOffsetsRequestPartition {
        partition_index: 0,
        start_offset: to.0,
    }];
    let topic_name = JOBS_NAME.into();
    let request = AlterShareGroupOffsetsRequest {
        group_id: WORKERS.into(),
        topics: vec![AlterShareGroupOffsetsRequestTopic { topic_name, partitions }],
    };
    let code = |response: &AlterShareGroupOffsetsResponse| {
        let of_partition = response.responses.first().map(|topic| topic.partitions[0].error_code);
        of_partition.unwrap_or(response.error_code)
    };
    to_leader(scene, log, (0, request), code).expect("a start offset");
}

/// The consumers' offset in a partition, as their coordinator tells it; `None` after an error.
async fn committed(wire: &Wire, topic: &str, partition: u32) -> Option<i64> {
    let request = requests::fetch_offsets(CONSUMERS, &[topic], partition);
    let response = (wire.request(To::Leader(log_of(wire, CONSUMERS)), OFFSET_FETCH, &request)).await?;
    Some(requests::offset_of(&response, topic)?.committed_offset)
}

fn committed_at_last(scene: &mut Scene, topic: &'static str, partition: u32) -> i64 {
    scene.run(async move |wire| {
        loop {
            if let Some(offset) = committed(wire, topic, partition).await {
                return offset;
            }
            wire.sleep(50).await;
        }
    })
}

fn grow(count: i32) -> CreatePartitionsRequest {
    let topic = CreatePartitionsTopic {
        name: GROWING_NAME.into(),
        count,
        assignments: None,
    };
    CreatePartitionsRequest {
        topics: vec![topic],
        ..Default::default()
    }
}

/// Adds a partition now and then, and asks for the consumers' offset there as soon as any node has it.
async fn keep_growing(wire: Rc<Wire>, is_wanted: Rc<Cell<bool>>) {
    for index in 1..6 {
        let is_added = || wire.cluster.image().partition(&GROWING.topic, index).is_some();
        for _ in 0..wire.below(400) {
            if wire.is_closing.get() {
                return;
            }
            wire.sleep(100).await;
        }
        while !is_wanted.get() && !wire.is_closing.get() {
            wire.sleep(100).await;
        }
        while !is_added() && !wire.is_closing.get() {
            (wire.request(To::Node(wire.any_node()), 1, &grow(index.cast_signed() + 1))).await;
        }
        while is_added() && !wire.is_closing.get() {
            match committed(&wire, GROWING_NAME, index).await {
                Some(0) => break,
                Some(offset) => {
                    return wire
                        .cluster
                        .violate(format!("added partition {index} starts at {offset}"));
                }
                None => wire.sleep(20).await,
            }
        }
    }
}

fn has_tombstone(scene: &mut Scene, at: Offset) -> bool {
    scene.read(USERS).records.iter().any(|(offset, _)| *offset == at)
}

impl Absentees {
    /// Creates the topics on nodes 0 to 2, and the groups.
    pub(super) fn start(scene: &mut Scene) -> Self {
        let tiering = if scene.cluster.plan.has_store { &TIERED[..] } else { &[] };
        let compacted = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "200")];
        let topics = [
            topic_on(JOBS, JOBS_NAME, &[1, 2, 0], tiering),
            topic_on(USERS, USERS_NAME, &[2, 0, 1], &compacted),
            topic_on(GROWING, GROWING_NAME, &[0, 1, 2], &[]),
        ];
        scene.stage.apply(0, topics.concat()).expect("there is a quorum");
        scene.until("the topics are created", |world| world.cluster.is_healthy());
        commit(scene, GROWING, Offset(0));
        move_workers(scene, Offset(0));
        let jobs_end = write(scene, JOBS, "job", Some("unfinished")) + 1;
        let value = write(scene, USERS, "alice", Some("Paris"));
        commit(scene, USERS, value + 1);
        let tombstone = write(scene, USERS, "alice", None);
        // The last record of a log always stays.
        write(scene, USERS, "bob", Some("Rome"));
        poll(scene, "the old value is removed", |scene| {
            scene.read(USERS).records.iter().all(|(offset, _)| *offset > value)
        });
        Self {
            tombstone,
            jobs_end,
            adds_partitions: Rc::new(Cell::new(true)),
        }
    }

    /// Starts a client that adds partitions until the clients are closed.
    pub(super) fn keep_adding_partitions(&self, scene: &Scene) {
        scene
            .wire
            .spawn(keep_growing(Rc::clone(&scene.wire), Rc::clone(&self.adds_partitions)));
    }

    /// Restarts all nodes nine days later. All other topics keep their records.
    fn let_days_pass(scene: &mut Scene) {
        let image = scene.cluster.image();
        let others = image
            .topics()
            .filter(|topic| topic.id != JOBS.topic && !topic.name.starts_with('_'));
        let keep = |name: &str| node::setting(ConfigResource::Topic(name.into()), "retention.ms", -1);
        let records = others.map(|topic| keep(&topic.name)).collect();
        scene.stage.apply(0, records).expect("there is a quorum");
        for node in scene.cluster.nodes() {
            scene.kill(node);
            scene.host(node).set_wall_clock_error(ABSENCE_MS);
        }
        scene.cluster.nodes().for_each(|node| scene.start(node));
        scene.until("all nodes are back", |world| world.cluster.is_healthy());
        scene.wait(EXPIRY_MS);
    }

    fn assert_nothing_is_missed(&self, scene: &mut Scene) {
        assert_eq!(scene.read(JOBS).start, Offset(0), "the job is kept");
        assert!(has_tombstone(scene, self.tombstone));
        assert!((1..=self.tombstone.0).contains(&committed_at_last(scene, USERS_NAME, 0)));
        let image = scene.cluster.image();
        for (_, index, _) in image.topic(GROWING_NAME).expect("it exists").enumerate() {
            assert_eq!(committed_at_last(scene, GROWING_NAME, index), 0, "partition {index}");
        }
    }

    /// Once the groups have caught up, the expired records go.
    fn catch_up(&self, scene: &mut Scene) {
        scene.cluster.allow_deletion(JOBS, self.jobs_end);
        move_workers(scene, self.jobs_end);
        commit(scene, USERS, self.tombstone + 1);
        poll(scene, "the job and the tombstone are deleted", |scene| {
            scene.wait(500);
            scene.cluster.log_start(JOBS) == Some(self.jobs_end) && !has_tombstone(scene, self.tombstone)
        });
    }

    /// The groups return after nine days. Call it last, because the clocks stay ahead.
    pub(super) fn check_return(&self, scene: &mut Scene) {
        Self::let_days_pass(scene);
        self.assert_nothing_is_missed(scene);
        self.catch_up(scene);
    }
}

fn plan() -> Plan {
    Plan::new(1).with(internal_topics(2, 2))
}

#[test]
fn absent_groups_miss_nothing_in_either_tier_and_what_they_have_passed_expires() {
    for plan in [plan(), plan().tiered()] {
        let scene = &mut Scene::new(plan);
        let absentees = Absentees::start(scene);
        // Another replica leads the compacted topic afterwards.
        fail_over(scene, 2);
        absentees.check_return(scene);
    }
}

#[test]
fn nothing_expires_while_a_coordinator_cannot_be_asked() {
    let state = first_partition(SHARE_STATE);
    let mut founding = internal_topics(2, 0);
    founding.extend(topic_on(state, "", &[0], &[]).pop());
    let plan = Plan::one_shard().with(founding);
    let scene = &mut Scene::new(plan.set("share.coordinator.state.topic.replication.factor", 1));
    let absentees = Absentees::start(scene);
    Absentees::let_days_pass(scene);
    scene.kill(0);
    wait_for_isr(scene, JOBS, 2);
    scene.wait(EXPIRY_MS / 2);
    absentees.assert_nothing_is_missed(scene);
    let leader = leader(scene, JOBS);
    assert_ne!(scene.logged(leader, "waits until share groups can be asked"), [""; 0]);
}

#[test]
fn the_next_coordinator_stores_the_start_of_a_partition_that_was_added_behind_the_last_ones_back() {
    let scene = &mut Scene::new(plan());
    Absentees::start(scene);
    let coordinator = leader(scene, log_of(&scene.wire, CONSUMERS));
    scene.kill(coordinator);
    let other = (coordinator + 1) % 3;
    poll(scene, "the partition is added", |scene| {
        scene.request(other, 1, grow(2));
        scene.cluster.image().partition(&GROWING.topic, 1).is_some()
    });
    assert_eq!(committed_at_last(scene, GROWING_NAME, 1), 0);
    scene.until("all coordinators have stored their offsets", |world| {
        added_partitions::topics(&world.cluster.image()).is_empty()
    });
    recover(scene);
    fail_over(scene, leader(scene, log_of(&scene.wire, CONSUMERS)));
    assert_eq!(committed_at_last(scene, GROWING_NAME, 1), 0);
}

#[test]
fn a_group_starts_at_0_in_a_topic_that_was_recreated_behind_its_coordinators_back() {
    let scene = &mut Scene::new(plan());
    Absentees::start(scene);
    let log = log_of(&scene.wire, CONSUMERS);
    let coordinator = leader(scene, log);
    scene.kill(coordinator);
    let other = (coordinator + 1) % 3;
    let delete = DeleteTopicsRequest {
        topic_names: vec![USERS_NAME.into()],
        ..Default::default()
    };
    let create = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: USERS_NAME.into(),
            num_partitions: 2,
            replication_factor: 2,
            ..Default::default()
        }],
        ..Default::default()
    };
    poll(scene, "the topic is deleted", |scene| {
        scene.request(other, 5, delete.clone());
        scene.cluster.image().topic(USERS_NAME).is_none()
    });
    poll(scene, "the topic is created", |scene| {
        scene.request(other, 5, create.clone());
        scene.cluster.image().topic(USERS_NAME).is_some()
    });
    let offsets = |scene: &mut Scene| [0, 1].map(|partition| committed_at_last(scene, USERS_NAME, partition));
    assert_eq!(offsets(scene), [0, 0]);
    recover(scene);
    fail_over(scene, leader(scene, log));
    assert_eq!(offsets(scene), [0, 0]);
    // By then the zeros are stored, so they outlast the mark.
    scene.wait(EXPIRY_MS);
    Absentees::let_days_pass(scene);
    assert_eq!(offsets(scene), [0, 0]);
}
