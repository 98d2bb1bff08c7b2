//! Episodes with faults. Each begins in a healthy cluster, and may leave its faults in place.

use std::rc::Rc;

use millrace_broker::coordinator::groups::partition_of;
use millrace_engine::{Offset, PartitionKey};
use millrace_net::kafka::errors::ResponseError::NotLeaderOrFollower;

use super::{
    Day, Episode,
    calm::{REST_MS, create_topic, delete_topic, limit_bandwidth, pause_clients},
    features::{FRAGILE, STEADY, TRIMMED, TRIMMED_NAME},
};
use crate::{
    admin::SCRATCH,
    groups::{self, GROUPS},
    plan::one_of,
    requests::{self, OFFSET_FETCH},
    scenarios::{
        Scene,
        producers::send_bulk,
        retries::send_first_batch,
        steps::{latest_offset, leader, poll, wait_for_isr},
        writer::{GROUP_LOG, Protocol, TRANSACTION_LOG, Writer},
    },
    wire::To,
};

/// Episodes that write no records of their own, and so can run beside any load.
const PLAIN_FAULTS: [Episode; 6] = [
    ("times of random faults", suffer_random_faults),
    ("cuts from the quorum", cut_from_quorum),
    ("losses of the quorum", lose_quorum),
    ("rolling restarts", restart_each_node),
    ("restarts without names", restart_while_lookups_fail),
    ("times of heavy losses", lose_many_packets),
];

const COMPOUND_FAULTS: [Episode; 6] = [
    ("faults beside bulk", suffer_beside_bulk),
    ("faults after quiet times", suffer_after_quiet_time),
    ("broken links after quiet times", break_link_after_quiet_time),
    ("faults on lossy links", suffer_on_lossy_links),
    ("missed deletions", delete_records_without_follower),
    ("unclean elections", elect_replica_without_tail),
];

pub(super) fn episodes() -> Vec<Episode> {
    [&PLAIN_FAULTS[..], &COMPOUND_FAULTS].concat()
}

/// Longer than any episode, ms.
const FOR_EVER_MS: i64 = 3_600_000;
/// Longer than a lease with the default timeouts, ms.
const BEYOND_THE_LEASE_MS: i64 = 3_000;
/// Time in which a distant follower responds to a probe, ms.
const PROBE_MS: i64 = 55;
/// Longest time until a leader notices a broken link and opens another, ms.
const RECONNECTION_MS: u64 = 250;

fn suffer_random_faults(day: &mut Day) {
    let stage = &mut day.scene.stage;
    stage.wire.cluster.call_faults.is_on.set(true);
    for _ in 0..4_000 {
        stage.world.inject_fault();
        stage.repeat_messages();
        day.workloads
            .iter_mut()
            .for_each(|workload| workload.inject_fault(stage));
        stage.step().unwrap_or_else(|found| panic!("{found}"));
    }
    let mut recover = || {
        stage.heal()?;
        stage.world.wait_for_repairs()?;
        stage.step_until("the operator's changes end", |world| world.admin.is_idle())
    };
    recover().unwrap_or_else(|found| panic!("{found}"));
}

fn scratch(scene: &Scene) -> Option<PartitionKey> {
    Some(scene.cluster.image().topic(SCRATCH)?.key(0))
}

/// The replicas of a partition, or some of them, reach each other and no other node. The others create a topic again.
fn cut_from_quorum(day: &mut Day) {
    day.scene.wait(500);
    let cluster = Rc::clone(&day.scene.cluster);
    let old = scratch(&day.scene);
    let aims = [old.unwrap_or(STEADY), GROUP_LOG, TRANSACTION_LOG, STEADY];
    let mut apart = cluster.replicas_of(one_of(&mut day.rng, &aims));
    apart.truncate(one_of(&mut day.rng, &[1, 2, 3, 3, 3]).min(cluster.plan.nodes - 1));
    cluster.cut_off(&apart, FOR_EVER_MS);
    day.scene.wait(day.rng.below(3_000) as i64);
    let outside = cluster.nodes().find(|node| !apart.contains(node));
    day.recreate_topic_at(outside.expect("a node is left"));
    day.scene.wait(2_000);
    let new = scratch(&day.scene).filter(|new| Some(*new) != old);
    day.scene.wait(BEYOND_THE_LEASE_MS);
    if let Some(new) = new.filter(|new| Some(*new) == scratch(&day.scene)) {
        apart
            .iter()
            .for_each(|node| assert_no_earlier_topic_is_served(&mut day.scene, *node, new));
        cluster.count("topics created again during a cut");
    }
}

/// A client that names the topic [`SCRATCH`] must get neither the records nor the offsets of one before `new`.
fn assert_no_earlier_topic_is_served(scene: &mut Scene, node: usize, new: PartitionKey) {
    let Some(member) = scene.cluster.serving(node) else {
        return;
    };
    let known = member.context.view().image.topic(SCRATCH).map(|topic| topic.id);
    drop(member);
    if known == Some(new.topic) {
        return;
    }
    let end = latest_offset(scene, node, new);
    assert!(end.is_err(), "node {node} serves the deleted topic {known:?}: {end:?}");
    for group in (0..GROUPS).map(groups::id) {
        let response = scene.request(node, OFFSET_FETCH, requests::fetch_offsets(&group, &[SCRATCH], 0));
        let offset = requests::offset_of(&response, SCRATCH).map(|found| found.committed_offset);
        assert_eq!(offset, None, "node {node} has {group} at an offset of {known:?}");
    }
}

/// Most voters die. A leader that lacks a follower's promise serves only until its lease ends.
fn lose_quorum(day: &mut Day) {
    let voters = day.scene.cluster.plan.founders();
    let first = day.rng.below(voters as u64) as usize;
    let dead = Vec::from_iter((first..=first + voters / 2).map(|voter| voter % voters));
    let scene = &mut day.scene;
    dead.iter().for_each(|node| scene.kill(*node));
    scene.wait(BEYOND_THE_LEASE_MS);
    for key in [STEADY, TRIMMED] {
        let image = scene.cluster.image();
        let partition = image.partition(&key.topic, key.partition).expect("it exists");
        let lacks_promise = partition.isr.iter().any(|node| dead.contains(&(node.0 as usize)));
        let running = scene
            .cluster
            .leader_of(key)
            .filter(|node| scene.cluster.serving(*node).is_some());
        if let Some(node) = running.filter(|_| lacks_promise) {
            assert_eq!(
                latest_offset(scene, node, key),
                Err(NotLeaderOrFollower),
                "{key} on node {node}"
            );
        }
    }
}

fn stop(scene: &mut Scene, node: usize) {
    poll(scene, "the broker stops", |scene| {
        scene.terminate(node);
        scene.cluster.member(node).is_none()
    });
}

fn restart_each_node(day: &mut Day) {
    for node in day.scene.cluster.nodes() {
        stop(&mut day.scene, node);
        day.scene.wait(1 + day.rng.below(500) as i64);
        day.recover();
    }
}

/// The others reach the new process, which reaches none of them.
fn restart_while_lookups_fail(day: &mut Day) {
    let node = day.any_node();
    day.scene.cluster.lookups_fail.set(true);
    match day.rng.below(2) {
        0 => stop(&mut day.scene, node),
        _ => day.scene.crash(node),
    }
    day.scene.wait(1 + day.rng.below(1_000) as i64);
    day.scene.start(node);
    day.scene.wait(5_000);
}

fn lose_many_packets(day: &mut Day) {
    day.scene
        .cluster
        .network
        .lose_packets(one_of(&mut day.rng, &[5, 15, 30]));
    day.scene.wait(5_000);
}

fn suffer_beside_bulk(day: &mut Day) {
    let key = create_topic(day);
    limit_bandwidth(&day.scene, one_of(&mut day.rng, &[1_000, 3_000]));
    let responses = send_bulk(&day.scene, key, -1);
    day.scene.wait(day.rng.below(3_000) as i64);
    day.live_through_one_of(&PLAIN_FAULTS);
    limit_bandwidth(&day.scene, usize::MAX);
    let acknowledged = Vec::from_iter(responses.borrow().iter().filter_map(|response| response.ok()));
    assert!(
        acknowledged.is_sorted_by(|first, next| first < next),
        "{acknowledged:?}"
    );
    // After a crash, fetches end at the stored high watermark until the leader has heard from its followers.
    poll(&mut day.scene, "the leader tells the end of its log", |scene| {
        let node = scene.cluster.leader_of(key);
        node.is_some_and(|node| latest_offset(scene, node, key).is_ok())
    });
    let end = day.scene.read(key).end;
    assert!(
        acknowledged.last() < Some(&end),
        "{acknowledged:?} in a log up to {end}"
    );
    delete_topic(day, key);
}

fn suffer_after_quiet_time(day: &mut Day) {
    pause_clients(&mut day.scene, REST_MS);
    day.live_through_one_of(&PLAIN_FAULTS);
}

/// A write arrives while the leader probes a follower on a new link. The quiet time before is no lag of that follower.
fn break_link_after_quiet_time(day: &mut Day) {
    let scene = &mut day.scene;
    pause_clients(scene, REST_MS);
    let node = leader(scene, TRIMMED);
    let replicas = scene.cluster.replicas_of(TRIMMED);
    let follower = replicas.into_iter().find(|replica| *replica != node);
    let follower = follower.expect("there are three replicas");
    let removals = |scene: &Scene| {
        let mut lines = scene.logged(node, "proposes another ISR");
        lines.retain(|line| line.contains(&TRIMMED.to_string()));
        lines
    };
    let earlier = removals(scene);
    let stragglers = scene.logged(node, "a follower is far behind");

    scene.cluster.network.delay(follower, PROBE_MS);
    scene.cluster.network.cut_for(node, follower, 0);
    scene.wait(day.rng.below(RECONNECTION_MS) as i64);
    // The broken connection may have cost the leader its lease, so a refusal is no fault.
    _ = scene.produce(node, TRIMMED, "beside a probe");
    scene.wait(1_000);
    // A write that waits for the new link for too long makes the follower a straggler.
    if scene.logged(node, "a follower is far behind") == stragglers {
        assert_eq!(removals(scene), earlier, "a follower is removed for its quiet time");
    }
}

fn suffer_on_lossy_links(day: &mut Day) {
    let distant = day.any_node();
    day.scene.cluster.network.delay(distant, day.rng.below(100) as i64);
    day.scene.cluster.network.lose_packets(one_of(&mut day.rng, &[2, 10]));
    day.live_through_one_of(&PLAIN_FAULTS);
}

/// An id that no other idempotent producer of the day has.
fn new_producer_id(scene: &Scene) -> i64 {
    1_000_000 + scene.now
}

/// A follower's log restarts after a batch. When that follower leads, a retry of the batch has its first offset.
fn delete_records_without_follower(day: &mut Day) {
    let scene = &mut day.scene;
    let mut replicas = scene.cluster.replicas_of(TRIMMED);
    replicas.sort_by_key(|node| *node == leader(scene, TRIMMED));
    let follower = replicas[0];
    scene.kill(follower);
    wait_for_isr(scene, TRIMMED, 2);
    let producer_id = new_producer_id(scene);
    let first = send_first_batch(scene, TRIMMED, producer_id);
    let end = Offset(first + 2);
    poll(scene, "the records are deleted", |scene| {
        let delete =
            async move |wire: &_| requests::delete_records(wire, To::Leader(TRIMMED), (TRIMMED_NAME, 0), end).await;
        scene.run(delete) == Some(end)
    });
    day.recover();
    let replicas = Vec::from_iter(replicas.iter().map(|node| *node as i32));
    poll(&mut day.scene, "the follower leads", |scene| {
        if let Some(member) = scene.cluster.serving(follower).filter(|_| scene.admin.is_idle()) {
            scene.admin.reassign(&member, TRIMMED, &replicas);
            scene.admin.elect_preferred(&member);
        }
        scene.cluster.leader_of(TRIMMED) == Some(follower)
    });
    let retried = send_first_batch(&mut day.scene, TRIMMED, producer_id);
    assert_eq!(retried, first, "a retry is stored twice");
}

/// An unclean election loses a record of an open transaction, which then must not commit, even at a coordinator that
/// is cut off from the quorum. A retry of an uploaded batch is not stored twice.
fn elect_replica_without_tail(day: &mut Day) {
    let scene = &mut day.scene;
    let cluster = Rc::clone(&scene.cluster);
    let Some(old) = cluster.leader_of(FRAGILE) else { return };
    let new = 1 - old;
    scene.kill(new);
    wait_for_isr(scene, FRAGILE, 1);
    let producer_id = new_producer_id(scene);
    let first = send_first_batch(scene, FRAGILE, producer_id);
    if cluster.plan.has_store {
        scene.until("the batch is uploaded", |_| {
            (cluster.image().catalogs().get(&FRAGILE)).is_some_and(|catalog| catalog.end.0 > first)
        });
    }
    let mut names = (producer_id..).map(|number| format!("torn-{number}"));
    let name = names.find(|name| partition_of(name, 2) == TRANSACTION_LOG.partition);
    let protocol = one_of(&mut day.rng, &[Protocol::V1, Protocol::V2]);
    let mut writer = Writer::start(scene, &name.expect("there is no last name"), protocol, 120_000);
    assert_eq!(
        [STEADY, FRAGILE].map(|key| writer.write(scene, key, "half")),
        [Ok(()); 2]
    );

    let coordinators = cluster.replicas_of(TRANSACTION_LOG);
    let voters = cluster.plan.founders();
    let left = (0..voters).filter(|voter| *voter != old && !coordinators.contains(voter));
    if left.count() > voters / 2 && !coordinators.contains(&new) {
        cluster.cut_off(&coordinators, FOR_EVER_MS);
        cluster.count("unclean elections behind a coordinator's back");
    }
    let coordinator = cluster.leader_of(TRANSACTION_LOG);
    scene.kill(old);
    scene.start(new);
    scene.until("the replica without the record leads", |_| {
        cluster.leader_of(FRAGILE) == Some(new)
    });
    if cluster.plan.has_store {
        let retried = send_first_batch(scene, FRAGILE, producer_id);
        assert_eq!(retried, first, "a retry is stored twice");
    }
    scene.wait(BEYOND_THE_LEASE_MS);
    if let Some(node) = coordinator.filter(|node| cluster.serving(*node).is_some()) {
        assert!(writer.commit_once(scene, node).is_err(), "half a transaction commits");
    }
    day.recover();
    assert!(writer.end(&mut day.scene, true).is_err(), "half a transaction commits");
}
