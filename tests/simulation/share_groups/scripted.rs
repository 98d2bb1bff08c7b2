//! Single histories in which a node's metadata is out of date, or an operator's change fails halfway.

use std::{rc::Rc, time::Duration};

use millrace_broker::share::partitions::Fetch;
use millrace_broker::share::partitions::Retry;
use millrace_cluster::{
    controller::reassign::{self, Reassignment},
    group::modern::Heartbeat,
    metadata::{ConfigResource, MetadataRecord, NodeId, PartitionImage},
    share::{
        partition::{Acknowledgement, Holder, Verdict},
        state::ShareKey,
    },
};
use millrace_engine::{
    Offset, PartitionKey,
    host::Host,
    kafka_batch::{self, NewRecord},
};

use super::{GROUPS, LETTERED, coordinator};
use crate::{
    cluster::{Member, NODES},
    coordinator_faults::{OFFSETS, SHARE_STATE, internal_topics},
    heartbeats, logs,
    node::{self, PARTITIONS, SESSION_MS, TOPIC, TOPIC_NAME, key},
    plan::Plan,
    stage::Stage,
    wire::To,
    world::RECOVERY_MS,
};

const GROUP: &str = GROUPS[0];
const HOLDER: Holder = Holder(1);
const GROUP_LOG: PartitionKey = PartitionKey {
    topic: OFFSETS,
    partition: 0,
};

fn state_log(partition: u32) -> PartitionKey {
    PartitionKey {
        topic: SHARE_STATE,
        partition,
    }
}

fn begin_at(place: &str) -> Vec<MetadataRecord> {
    let group = ConfigResource::Group(GROUP.into());
    vec![node::setting(group, "share.auto.offset.reset", place)]
}

/// Three healthy brokers. A node that is cut off from the quorum's leader gets no metadata, and can
/// still call the third.
struct Script {
    stage: Stage,
    quorum_leader: usize,
    stale: usize,
    third: usize,
}

impl Script {
    fn new(state_partitions: u32) -> Self {
        // A group that begins at the end skips records if it does so at the wrong time.
        let founding = [internal_topics(1, state_partitions), begin_at("latest")];
        let mut stage = Stage::new(Plan::one_shard().with(founding.concat()));
        stage.heal().expect("the brokers start");
        let member = stage.world.cluster.serving(0).expect("it is up");
        let leader = member.coordinator().controller.quorum.with(|quorum| quorum.leader());
        let quorum_leader = leader.expect("the brokers have registered").0 as usize;
        Self {
            stage,
            quorum_leader,
            stale: (quorum_leader + 1) % NODES,
            third: (quorum_leader + 2) % NODES,
        }
    }

    fn member(&self, node: usize) -> Member {
        self.stage.world.cluster.serving(node).expect("it is up")
    }

    fn wait(&mut self, ms: i64) {
        self.stage.step_for(ms).expect("no violation");
    }

    fn at<T: 'static>(&mut self, node: usize, task: impl AsyncFnOnce(Member) -> T + 'static) -> T {
        let (member, (respond, response)) = (self.member(node), flume::bounded(1));
        (member.context.host.clone()).spawn(async move { drop(respond.send(task(member).await)) });
        (self.stage.step_until("a node responds", |_| !response.is_empty())).expect("it responds");
        response.recv().expect("it has responded")
    }

    fn apply(&mut self, records: Vec<MetadataRecord>) {
        self.stage.apply(self.quorum_leader, records).expect("the quorum is up");
    }

    fn partition(&self, key: PartitionKey) -> PartitionImage {
        let image = self.stage.world.cluster.image();
        image.partition(&key.topic, key.partition).expect("it exists").clone()
    }

    fn set_leader(&mut self, key: PartitionKey, leader: Option<usize>) {
        let before = self.partition(key);
        self.apply(vec![MetadataRecord::Partition {
            topic: key.topic.into_bytes(),
            partition: key.partition,
            state: PartitionImage {
                leader: leader.map(|node| NodeId(node as i32)),
                leader_epoch: before.leader_epoch.next(),
                partition_epoch: before.partition_epoch + 1,
                ..before
            },
        }]);
        self.wait(100);
    }

    /// Cuts the stale node off from another one, or ends that.
    fn set_cut(&self, from: usize, is_cut: bool) {
        let ms = if is_cut { RECOVERY_MS } else { 0 };
        self.stage.world.cluster.network.cut_for(self.stale, from, ms);
    }

    /// A worker joins, waits for its assignment, and leaves.
    fn join_and_leave(&mut self) {
        let wire = Rc::clone(&self.stage.wire);
        let worker = async move {
            let mut heartbeat = Heartbeat {
                is_share: true,
                group: GROUP.into(),
                member_id: "worker".into(),
                topics: Some(vec![TOPIC_NAME.into()]),
                ..Heartbeat::default()
            };
            while heartbeat.member_epoch >= 0 {
                if let Some(Ok(response)) =
                    heartbeats::send(&wire, coordinator(&wire, LETTERED), heartbeat.clone()).await
                {
                    let is_assigned = response.assignment.is_some_and(|assignment| !assignment.is_empty());
                    heartbeat.member_epoch = if is_assigned { -1 } else { response.member_epoch };
                }
                wire.sleep(20).await;
            }
            let leader = wire.cluster.leader(GROUP_LOG).expect("it has responded");
            let to = To::Node(leader.context.shared.node_id.0 as usize);
            assert!(matches!(heartbeats::send(&wire, to, heartbeat).await, Some(Ok(_))));
        };
        self.stage.finish("a worker is assigned", worker).expect("it is");
    }

    fn produce(&mut self, node: usize) {
        let record = NewRecord {
            key: None,
            value: Some("job".into()),
            timestamp: 0,
        };
        let batch = kafka_batch::build(&[record], (-1, -1, -1));
        (self.at(node, async |member| logs::append(member, key(0), batch).await)).expect("it leads");
    }

    /// The offset of the record that a fetch acquires within so many ms.
    fn fetch(&mut self, node: usize, wait_ms: u64) -> Option<Offset> {
        let fetch = Fetch {
            group: GROUP.into(),
            holder: HOLDER,
            partitions: vec![key(0)],
            max_records: 1,
            is_record_limit: true,
            max_bytes: 1 << 20,
            at_least_one: true,
            wait: Duration::from_millis(wait_ms),
        };
        let mut deliveries = self.at(node, async move |member| {
            member.shares.fetch(&fetch, &Default::default()).await
        });
        Some(deliveries.pop()?.1.ok()?.acquired[0].offsets.start)
    }

    /// Whether the acknowledgement is confirmed.
    fn accept(&mut self, node: usize, offset: Offset) -> bool {
        let accepted = [Acknowledgement {
            offsets: offset..offset + 1,
            verdict: Verdict::Accept,
        }];
        self.at(node, async move |member| {
            member
                .shares
                .acknowledge(GROUP, key(0), HOLDER, &accepted, Retry::AfterBackoff)
                .await
                .is_ok()
        })
    }

    /// Whether each partition's seek succeeds.
    fn seek(&mut self, node: usize, starts: &[(PartitionKey, i64)]) -> Vec<bool> {
        let starts = starts.iter().map(|(key, start)| (*key, Offset(*start))).collect();
        let results = self.at(node, async |member| {
            let (groups, user) = (&member.coordinator().groups, "User:ANONYMOUS".into());
            (groups.alter_share_offsets(&member.replication, &user, GROUP, starts)).await
        });
        results.expect("it coordinates").iter().map(Result::is_ok).collect()
    }

    fn stored_start(&mut self, key: PartitionKey) -> Option<i64> {
        let mut summaries = self.at(self.third, async move |member| {
            member.share_store.summaries(GROUP, &[key]).await
        });
        summaries.remove(0).expect("its coordinator is up")?.start_offset
    }
}

/// Whether the deletion succeeds.
async fn delete_offsets(member: Member) -> bool {
    let groups = &member.coordinator().groups;
    groups
        .delete_share_offsets(&member.replication, GROUP, vec![TOPIC])
        .await
        == Ok(vec![Ok(())])
}

#[test]
fn a_deposed_coordinator_does_not_delete_the_state_that_its_successor_has_made() {
    let mut script = Script::new(1);
    let (stale, third) = (script.stale, script.third);
    script.apply(begin_at("earliest"));
    script.set_leader(GROUP_LOG, Some(stale));
    script.set_leader(state_log(0), Some(third));
    script.set_leader(key(0), Some(third));
    script.join_and_leave();
    script.produce(third);

    // It is cut off once the deletion is in its log, and before any state is deleted.
    let coordinator = script.member(stale);
    let log = coordinator.context.engine.partition(&GROUP_LOG).expect("it leads");
    let before = log.status().log_end;
    (coordinator.context.host.clone()).spawn(async move { _ = delete_offsets(coordinator).await });
    let is_recorded = |_: &_| log.status().high_watermark > before;
    (script.stage.step_until("the deletion is recorded", is_recorded)).expect("it is");
    script.set_cut(script.quorum_leader, true);
    script.set_cut(third, true);

    script.join_and_leave();
    assert_eq!(script.fetch(third, 1_000), Some(Offset(0)));
    assert!(script.accept(third, Offset(0)));
    script.set_cut(third, false);
    script.wait(1_000);
    assert_eq!(script.stored_start(key(0)), Some(1));
}

#[test]
fn a_seek_does_not_succeed_while_a_failed_deletion_would_undo_it() {
    let mut script = Script::new(2);
    let node = script.third;
    script.set_leader(GROUP_LOG, Some(node));
    script.join_and_leave();
    let place = |index| ShareKey::new(GROUP, key(index)).place(2);
    let other = (1..PARTITIONS).find(|index| place(*index) != place(0));
    let other = other.expect("the states have two coordinators");

    script.set_leader(state_log(place(other)), None);
    assert!(!script.at(node, delete_offsets));
    assert_eq!(script.seek(node, &[(key(0), 0)]), [false]);

    // The deletion is also repeated if its own calls succeed, and another call for the topic fails.
    script.set_leader(state_log(place(other)), Some(node));
    assert_eq!(script.seek(node, &[(key(0), 0), (key(other), -1)]), [false, false]);

    assert_eq!(script.seek(node, &[(key(0), 0)]), [true]);
    script.join_and_leave();
    assert_eq!(script.stored_start(key(0)), Some(0));
    assert_eq!(script.seek(node, &[(key(0), 0), (key(other), -1)]), [true, false]);
}

#[test]
fn a_new_group_begins_by_its_latest_setting_although_the_leader_lags() {
    let mut script = Script::new(1);
    let stale = script.stale;
    script.set_leader(state_log(0), Some(script.third));
    script.set_leader(key(0), Some(stale));
    script.join_and_leave();
    script.produce(stale);

    script.set_cut(script.quorum_leader, true);
    script.apply(begin_at("earliest"));
    assert_eq!(script.fetch(stale, 80), None);
    script.stage.heal().expect("the node catches up");
    let leader = script.partition(key(0)).leader.expect("all are in sync");
    assert_eq!(script.fetch(leader.0 as usize, 2_000), Some(Offset(0)));
}

#[test]
fn a_new_group_gets_the_records_that_arrive_while_its_first_fetch_waits_for_the_quorum() {
    let mut script = Script::new(1);
    let node = script.stale;
    script.join_and_leave();
    // A partition with one replica is served without the quorum.
    for key in [state_log(0), key(0)] {
        script.set_leader(key, Some(node));
        let alone = Reassignment {
            topic: key.topic,
            partition: 0,
            replicas: Some(vec![NodeId(node as i32)]),
        };
        let record = reassign::alter(&script.stage.world.cluster.image(), &alone).expect("it is valid");
        script.apply(record.into_iter().collect());
    }
    script.wait(200);

    for from in 0..NODES {
        (script.stage.world.cluster.network).cut_for(from, (from + 1) % NODES, 1_500);
    }
    assert_eq!(script.fetch(node, 100), None);
    script.produce(node);
    script.wait(4_000);
    assert_eq!(script.fetch(node, 2_000), Some(Offset(0)));
}

#[test]
fn a_leader_that_has_not_learnt_of_its_removal_delivers_nothing_that_its_successor_has_confirmed() {
    let mut script = Script::new(1);
    let (stale, third) = (script.stale, script.third);
    script.set_leader(state_log(0), Some(third));
    script.set_leader(key(0), Some(stale));
    script.join_and_leave();
    assert_eq!(script.fetch(stale, 200), None);
    (0..2).for_each(|_| script.produce(stale));

    script.set_cut(script.quorum_leader, true);
    let removal = Reassignment {
        topic: TOPIC,
        partition: 0,
        replicas: Some([third, script.quorum_leader].map(|node| NodeId(node as i32)).into()),
    };
    let record = reassign::alter(&script.stage.world.cluster.image(), &removal).expect("it is valid");
    script.apply(record.into_iter().collect());
    script.wait(20);
    assert_eq!(script.partition(key(0)).leader, Some(NodeId(third as i32)));
    assert_eq!(script.fetch(third, 200), None, "the old leader still has its lease");
    script.wait(2 * SESSION_MS);
    assert_eq!(script.partition(key(0)).replicas, removal.replicas.expect("given"));
    assert_eq!(script.fetch(third, 1_000), Some(Offset(0)));
    assert!(script.accept(third, Offset(0)));
    assert_eq!(script.fetch(stale, 0), None);
    assert!(!script.accept(stale, Offset(0)));
}
