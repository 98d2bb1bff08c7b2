//! A leader goes on without acknowledged records, and the replica that has them returns.

use std::{collections::BTreeMap, ops::Range, path::Path, time::Duration};

use memchr::memmem;
use millrace_cluster::metadata::MetadataRecord;
use millrace_engine::{Offset, format::layout};
use millrace_net::kafka::{errors::ResponseError, messages::MetadataRequest};

use super::{
    ALL, Scene,
    bad_disks::{COPIED, assert_last_record_is_lost, write_around_a_snapshot},
    configure, has_logged, kill_all, plan, start, stop,
    topic::{COUNT, Election, ONE_IN_SYNC, Part, Topic, files_with},
    wait_for_log,
};
use crate::{
    cluster::NODES,
    plan::{DATA, Plan, UNPROVEN_ELECTIONS},
    requests,
    scenarios::{
        steps::{core_of, move_to_cores, poll},
        writer::{self, Protocol, Writer},
    },
    wire::To,
};

const PAIR: Topic = Topic::new(0, "tail", &[0, 1]).with(&[ONE_IN_SYNC]);
/// It has `min.insync.replicas=2`.
const BOTH: Topic = PAIR.with(&[]);
const TRIPLE: Topic = Topic::new(0, "tail", ALL).with(&[]);
const MAJORITY: Topic = TRIPLE.with(&[("commit.quorum", "majority")]);
/// The records that node 0 appends in place of the lost ones.
const LATER: Range<i64> = 1_000..1_010;

/// Node 0 loses the records from [`COPIED`] on, and leads without node 1, which knows that they are committed.
fn lose_committed_records(plan: Plan) -> Scene {
    let mut scene = write_around_a_snapshot(plan, PAIR);
    scene.until("node 1 has a high watermark checkpoint", |world| {
        let folder = layout::high_watermark_dir(Path::new(DATA));
        !files_with(world.host(1), &folder, "agreed", &COUNT.to_le_bytes()).is_empty()
    });
    assert!(scene.restore_snapshot(0));
    kill_all(&mut scene);
    assert_last_record_is_lost(&scene, PAIR);
    start(&mut scene, &[0, 2]);
    PAIR.wait_for_isr(&mut scene, &[0]);
    PAIR.write(&mut scene, LATER);
    scene
}

#[track_caller]
fn assert_later_records(scene: &mut Scene, topic: Topic) {
    topic.wait_for_isr(scene, topic.replicas);
    topic.assert_values(scene, (0..).zip((0..COPIED).chain(LATER).map(|n| topic.value(n))));
}

#[track_caller]
fn assert_set_aside(scene: &Scene, topic: Topic, node: usize, offsets: Range<i64>) {
    let line = format!("offsets {} to {} are set aside", offsets.start, offsets.end - 1);
    assert!(has_logged(scene, node, &line));
    let expected = BTreeMap::from_iter(offsets.map(|n| (n, topic.value(n))));
    assert!(topic.set_aside(scene, node) == expected, "other records are set aside");
}

#[test]
fn a_follower_sets_committed_records_aside_and_joins() {
    let scene = &mut lose_committed_records(plan(1, &[PAIR]));
    start(scene, &[1]);
    assert_later_records(scene, PAIR);
    scene.cut_power(1);
    assert_set_aside(scene, PAIR, 1, COPIED..COUNT);
    assert!(has_logged(scene, 1, "some of which were committed"));
}

#[test]
fn at_the_limit_a_follower_keeps_its_records_until_their_loss_is_accepted() {
    let scene = &mut lose_committed_records(plan(1, &[PAIR]).set("set.aside.max.bytes", 10_000));
    start(scene, &[1]);
    wait_for_log(scene, 1, "more than the 10000 bytes that set.aside.max.bytes");
    scene.wait(3_000);
    assert_eq!((PAIR.leader(scene), PAIR.isr(scene)), (Some(0), vec![0]));
    assert!(!has_logged(scene, 1, "is truncated") && PAIR.set_aside(scene, 1).is_empty());
    configure(scene, Some(PAIR), "unclean.leader.election.enable", "true");
    assert_later_records(scene, PAIR);
    assert!(has_logged(scene, 1, "committed records are lost"));
}

/// All nodes die. Only node 1 still has the records from [`COPIED`] on, and has no checkpoint of them.
fn lose_all_but_one_copy(mut plan: Plan, topic: Topic) -> Scene {
    plan.storage.recent_bytes = 1 << 20;
    plan.storage.journal_slot_bytes = 512 << 10;
    plan.storage.journal_slots = 4;
    let mut scene = Scene::new(plan);
    topic.lead(&mut scene, 0);
    topic.write(&mut scene, 0..COPIED);
    scene.kill(2);
    topic.wait_for_isr(&mut scene, &[0, 1]);
    scene.wait(500);
    scene.take_snapshot(0);
    topic.write(&mut scene, COPIED..COUNT);
    assert!(scene.restore_snapshot(0));
    kill_all(&mut scene);
    scene
}

#[test]
fn two_nodes_go_on_and_the_late_one_sets_aside_what_only_it_has() {
    for topic in [TRIPLE, MAJORITY] {
        let scene = &mut lose_all_but_one_copy(plan(1, &[topic]), topic);
        let began = scene.now;
        start(scene, &[0, 2]);
        topic.wait_for_isr(scene, &[0, 2]);
        topic.write(scene, LATER);
        assert!(scene.now - began < 10_000, "it takes {} ms", scene.now - began);
        start(scene, &[1]);
        assert_later_records(scene, topic);
        assert_set_aside(scene, topic, 1, COPIED..COUNT);
        assert!(has_logged(scene, 1, "may or may not have been acknowledged"));
    }
}

/// Nodes 0 and 2 have gone on without the records that only node 1 has.
fn go_on_without_node_1() -> Scene {
    let mut scene = lose_all_but_one_copy(plan(1, &[TRIPLE]), TRIPLE);
    start(&mut scene, &[0, 2]);
    TRIPLE.wait_for_isr(&mut scene, &[0, 2]);
    TRIPLE.write(&mut scene, LATER.start..LATER.start + COUNT);
    scene
}

#[test]
fn a_late_node_sets_aside_what_the_leader_never_had_although_its_offsets_are_deleted() {
    let scene = &mut go_on_without_node_1();
    let (leader, to) = (To::Leader(TRIPLE.key), Offset(COUNT + 1));
    let deleted = scene.run(async move |wire| requests::delete_records(wire, leader, (TRIPLE.name, 0), to).await);
    assert_eq!(deleted, Some(to));
    start(scene, &[1]);
    TRIPLE.wait_for_isr(scene, ALL);
    assert_set_aside(scene, TRIPLE, 1, COPIED..COUNT);
}

#[test]
fn a_late_node_with_a_prefix_of_the_log_sets_nothing_aside_after_a_purge_or_a_move() {
    for is_moved in [false, true] {
        let scene = &mut Scene::new(plan(1, &[TRIPLE]));
        TRIPLE.write(scene, 0..COPIED);
        kill_all(scene);
        start(scene, &[0, 2]);
        TRIPLE.wait_for_isr(scene, &[0, 2]);
        TRIPLE.write(scene, LATER);
        assert!(scene.cluster.image().facts(&TRIPLE.key).doubted().is_some());
        if is_moved {
            scene.wait(2_000);
            scene
                .admin
                .reassign(&scene.cluster.serving(0).expect("it runs"), TRIPLE.key, &[0, 2]);
            poll(scene, "the replica is removed", |scene| {
                TRIPLE.partition(scene).replicas.len() == 2
            });
        } else {
            let to = Offset(COPIED + 1);
            let deleted = scene.run(async move |wire| {
                requests::delete_records(wire, To::Leader(TRIPLE.key), (TRIPLE.name, 0), to).await
            });
            assert_eq!(deleted, Some(to));
        }
        start(scene, &[1]);
        scene.until("all are in sync", |world| world.cluster.is_healthy());
        assert!(!has_logged(scene, 1, "are set aside"));
    }
}

#[test]
fn a_late_node_sets_nothing_aside_that_has_expired() {
    let scene = &mut go_on_without_node_1();
    configure(scene, Some(TRIPLE), "retention.ms", "1");
    poll(scene, "the records expire", |scene| {
        scene.cluster.log_start(TRIPLE.key) > Some(Offset(COUNT))
    });
    start(scene, &[1]);
    TRIPLE.wait_for_isr(scene, ALL);
    assert!(TRIPLE.set_aside(scene, 1).is_empty());
}

#[test]
fn a_late_node_sets_aside_the_sound_records_around_damage_that_nobody_has_found() {
    const DAMAGED: i64 = 30;
    let scene = &mut go_on_without_node_1();
    // An orderly stop moves the records to the segment, before the leader can reach them.
    scene.cluster.blocked_leader.set(Some(0));
    start(scene, &[1]);
    stop(scene, &[1]);
    TRIPLE.damage(scene, 1, DAMAGED, Part::Payload);
    scene.cluster.blocked_leader.set(None);
    start(scene, &[1]);
    TRIPLE.wait_for_isr(scene, ALL);
    assert!(
        TRIPLE
            .set_aside(scene, 1)
            .into_keys()
            .eq((COPIED..COUNT).filter(|n| *n != DAMAGED))
    );
}

#[test]
fn a_late_node_sets_aside_a_replica_that_has_moved_away() {
    for is_running in [false, true] {
        let scene = &mut go_on_without_node_1();
        if is_running {
            scene.cluster.blocked_leader.set(Some(0));
            start(scene, &[1]);
        }
        let mut partition = TRIPLE.partition(scene);
        partition.replicas.retain(|node| node.0 != 1);
        let record = MetadataRecord::Partition {
            topic: TRIPLE.key.topic.into_bytes(),
            partition: 0,
            state: partition,
        };
        scene.stage.apply(0, vec![record]).expect("a change");
        scene.start(1);
        wait_for_log(scene, 1, &format!("offsets 0 to {} are set aside", COUNT - 1));
        assert_eq!(has_logged(scene, 1, "has moved away"), is_running);
    }
}

#[test]
fn a_transaction_whose_record_is_set_aside_does_not_commit() {
    let scene = &mut Scene::new(writer::plan(1).with(TRIPLE.founding()));
    let mut writer = Writer::start(scene, "torn", Protocol::V2, 120_000);
    assert_eq!(writer.write(scene, TRIPLE.key, "kept"), Ok(()));
    scene.kill(2);
    TRIPLE.wait_for_isr(scene, &[0, 1]);
    scene.wait(500);
    scene.take_snapshot(0);
    assert_eq!(writer.write(scene, TRIPLE.key, "lost"), Ok(()));
    assert!(scene.restore_snapshot(0));
    kill_all(scene);
    start(scene, &[0, 2]);
    TRIPLE.wait_for_isr(scene, &[0, 2]);
    assert_eq!(writer.end(scene, true), Err(ResponseError::InvalidTxnState));
    assert_eq!(writer::settled(scene, TRIPLE.key), [""; 0]);
}

#[test]
fn a_replica_that_was_compared_leaves_an_idle_partition_quietly_after_a_core_move() {
    let scene = &mut Scene::new(plan(1, &[TRIPLE]));
    TRIPLE.lead(scene, 0);
    TRIPLE.write(scene, 0..COPIED);
    scene.kill(2);
    TRIPLE.wait_for_isr(scene, &[0, 1]);
    kill_all(scene);
    start(scene, &[0, 2]);
    TRIPLE.wait_for_isr(scene, &[0, 2]);
    start(scene, &[1]);
    TRIPLE.wait_for_isr(scene, ALL);
    assert!(scene.cluster.image().facts(&TRIPLE.key).unproven.is_some());
    scene.wait(500);
    let other_core = 1 - core_of(scene, 1, TRIPLE.key);
    move_to_cores(scene, 1, &[(TRIPLE.key, other_core)]);
    let member = scene.cluster.serving(0).expect("it runs");
    (scene.admin).remove_replica(&member, TRIPLE.key, 1, Duration::from_secs(30));
    poll(scene, "the replica is removed", |scene| {
        scene.cluster.replica(1, TRIPLE.key).is_none()
    });
    scene.wait(1_000);
    assert!(!has_logged(scene, 1, "has moved away") && !has_logged(scene, 1, "set aside"));
}

/// The leader that a Metadata response of node 2 names, or -1.
fn told_leader(scene: &mut Scene) -> i32 {
    let (topics, name) = (None, Some(TRIPLE.name.into()));
    let response = scene.request(
        2,
        12,
        MetadataRequest {
            topics,
            ..Default::default()
        },
    );
    let topic = response.topics.iter().find(|topic| topic.name == name);
    topic.expect("it exists").partitions[0].leader_id
}

/// Node 0 has lost records, and is not a majority of the replicas without node 1.
fn wait_for_node_1() -> Scene {
    let mut scene = lose_all_but_one_copy(plan(1, &[BOTH]), BOTH);
    start(&mut scene, &[0, 2]);
    scene.wait(20_000);
    assert!(scene.produce(0, BOTH.key, BOTH.value(0)).is_err());
    assert_eq!((BOTH.leader(&scene), told_leader(&mut scene)), (Some(0), -1));
    scene
}

#[test]
fn a_partition_is_offline_until_the_replica_that_its_leader_waits_for_returns() {
    let scene = &mut wait_for_node_1();
    start(scene, &[1]);
    BOTH.wait_for_isr(scene, BOTH.replicas);
    BOTH.assert_records(scene, 0..COUNT);
    assert!(told_leader(scene) >= 0);
}

#[test]
fn an_unclean_election_ends_that_wait() {
    let scene = &mut wait_for_node_1();
    BOTH.elect(scene, Election::Unclean, 0);
    poll(scene, "the partition is online", |scene| told_leader(scene) == 0);
    start(scene, &[1]);
    BOTH.wait_for_isr(scene, BOTH.replicas);
    // Node 0 has appended nothing in their place.
    BOTH.assert_records(scene, 0..COUNT);
    assert!(BOTH.set_aside(scene, 1).is_empty());
}

/// Records that nodes 0 and 1 acknowledge while node 2 is down.
const MISSED: i64 = 10;

/// Node 0 drops its last write and starts twice, beside node 2, which has no records. Node 1 stays down.
fn restart_beside_a_lagging_replica(allows_unproven: bool) -> Scene {
    // With five voters, the quorum goes on while two replicas are down.
    let mut scene = Scene::new(plan(1, &[TRIPLE]).with_nodes(5));
    TRIPLE.lead(&mut scene, 0);
    scene.kill(2);
    TRIPLE.wait_for_isr(&mut scene, &[0, 1]);
    TRIPLE.write(&mut scene, 0..MISSED);
    scene.cluster.nodes().for_each(|node| scene.kill(node));
    let (host, label) = (scene.host(0), TRIPLE.label(MISSED - 1));
    let journal = &files_with(host, &layout::journal_dir(Path::new(DATA)), "journal", label.as_bytes())[0];
    let position = memmem::find(&host.contents(journal), label.as_bytes()).expect("it has the record");
    host.flip_bit(journal, position as u64);

    // Only node 0 has the setting, because the other voters would wait for node 1 too.
    let own = scene.cluster.plan.clone().set(UNPROVEN_ELECTIONS, allows_unproven);
    for _ in 0..2 {
        scene.kill(0);
        scene.start_with(0, own.clone());
        start(&mut scene, &[0, 2, 3, 4]);
        // The second recovery finds no damage.
        assert_eq!(scene.logged(0, "dropped the last write").len(), 1);
    }
    poll(&mut scene, "node 0 waits for node 1", |scene| {
        (told_leader(scene), TRIPLE.isr(scene)) == (-1, vec![0])
    });
    // By default the wait ends after 5 s.
    scene.wait(7_000);
    scene
}

#[test]
fn a_leader_that_must_have_proof_is_not_confirmed_by_a_replica_that_lags() {
    let scene = &mut restart_beside_a_lagging_replica(false);
    assert_eq!((told_leader(scene), TRIPLE.isr(scene)), (-1, vec![0]));
    start(scene, &[1]);
    TRIPLE.assert_records(scene, 0..MISSED);
}

#[test]
fn a_leader_that_needs_no_proof_goes_on_with_a_replica_that_lags() {
    let scene = &mut restart_beside_a_lagging_replica(true);
    assert_eq!((told_leader(scene), TRIPLE.isr(scene)), (0, vec![0, 2]));
    assert!(TRIPLE.end_offset(scene) < Offset(MISSED));
}

#[test]
fn a_partition_is_online_again_in_the_same_epoch_when_a_late_replica_confirms_its_leader() {
    let scene = &mut Scene::new(plan(1, &[BOTH]));
    BOTH.lead(scene, 0);
    kill_all(scene);
    start(scene, &[0, 2]);
    poll(scene, "the partition is offline", |scene| told_leader(scene) == -1);
    let epoch = BOTH.partition(scene).leader_epoch;
    start(scene, &[1]);
    poll(scene, "the partition is online", |scene| told_leader(scene) == 0);
    assert_eq!(BOTH.partition(scene).leader_epoch, epoch);
}

#[test]
fn records_that_a_proven_election_drops_are_not_set_aside() {
    let scene = &mut Scene::new(plan(1, &[TRIPLE]));
    TRIPLE.lead(scene, 0);
    TRIPLE.write(scene, 0..COPIED);
    (1..NODES).for_each(|other| scene.cluster.network.cut_for(0, other, 5_000));
    assert!(scene.produce(0, TRIPLE.key, TRIPLE.value(COPIED)).is_err());
    scene.kill(0);
    scene.cluster.network.heal();
    TRIPLE.wait_for_isr(scene, &[1, 2]);
    TRIPLE.write(scene, LATER);
    start(scene, &[0]);
    poll(scene, "node 0 truncates", |scene| has_logged(scene, 0, "is truncated"));
    assert_later_records(scene, TRIPLE);
    assert!(TRIPLE.set_aside(scene, 0).is_empty());
}

#[test]
fn a_late_node_sets_aside_what_two_restored_disks_have_lost() {
    // With five voters the quorum needs no skip, so only the partition's own election is marked.
    for nodes in [3, 5] {
        let scene = &mut Scene::new(Plan {
            nodes,
            ..plan(1, &[TRIPLE])
        });
        TRIPLE.lead(scene, 0);
        TRIPLE.write(scene, 0..COPIED);
        scene.wait(500);
        [0, 2].into_iter().for_each(|node| scene.take_snapshot(node));
        TRIPLE.write(scene, COPIED..COPIED + 3);
        assert!(scene.restore_snapshot(0) && scene.restore_snapshot(2));
        scene.kill(1);
        start(scene, &[0, 2]);
        TRIPLE.wait_for_isr(scene, &[0, 2]);
        TRIPLE.write(scene, LATER);
        start(scene, &[1]);
        assert_later_records(scene, TRIPLE);
        assert_set_aside(scene, TRIPLE, 1, COPIED..COPIED + 3);
        assert!(has_logged(scene, 1, "may or may not have been acknowledged"));
    }
}

#[test]
fn an_open_transaction_outlasts_a_power_cut_after_which_one_node_stays_down() {
    let scene = &mut Scene::new(writer::plan(1).with(TRIPLE.founding()));
    let mut writer = Writer::start(scene, "prepared", Protocol::V2, 120_000);
    assert_eq!(writer.write(scene, TRIPLE.key, "kept"), Ok(()));
    // The late node has a record that nobody else has.
    TRIPLE.lead(scene, 1);
    [0, 2].into_iter().for_each(|node| scene.cut_power(node));
    assert!(scene.produce(1, TRIPLE.key, TRIPLE.value(0)).is_err());
    scene.cut_power(1);
    start(scene, &[0, 2]);
    TRIPLE.wait_for_isr(scene, &[0, 2]);
    assert!(scene.cluster.image().facts(&TRIPLE.key).presumed.is_some());
    start(scene, &[1]);
    TRIPLE.wait_for_isr(scene, ALL);
    assert_eq!(writer.end(scene, true), Ok(()));
    assert_eq!(writer::settled(scene, TRIPLE.key), ["kept"]);
}
