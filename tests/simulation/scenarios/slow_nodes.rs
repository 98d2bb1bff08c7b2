//! Nodes that are slow or silent, under the default timeouts: how long producers wait, and what moves.

use std::{ops::RangeInclusive, time::Duration};

use millrace_cluster::{
    controller::slow_disks,
    metadata::{ConfigResource, NodeId, PartitionImage},
};
use millrace_engine::{
    PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{errors::ResponseError::NotLeaderOrFollower, messages::ProduceRequest};

use super::{
    Scene,
    load::Load,
    steps::{begin_move, freeze, latest_offset, leader, poll, recover, wait_for_isr},
};
use crate::{
    cluster::NODES,
    connection::{self, CLIENT_IP, Connection},
    node::{self, key},
    plan::Plan,
    requests::{self, PRODUCE},
};

const SEEDS: RangeInclusive<u64> = 1..=2;
const STRAGGLER: &str = "a follower is far behind";

pub(super) fn default_timeouts(seed: u64) -> Plan {
    Plan::new(seed)
        .set("broker.session.timeout.ms", 3_000)
        .set("broker.failover.timeout.ms", 900)
        .set("controller.quorum.election.timeout.ms", 300)
}

pub(super) fn with_default_timeouts(seed: u64) -> Scene {
    Scene::new(default_timeouts(seed))
}

/// Node `n` leads partition `n` at first.
fn led_by(node: usize) -> PartitionKey {
    key((node % NODES) as u32)
}

fn partition(scene: &Scene, key: PartitionKey) -> PartitionImage {
    let image = scene.cluster.image();
    image.partition(&key.topic, key.partition).expect("it exists").clone()
}

fn hang(scene: &Scene, node: usize, ms: u64) {
    scene.host(node).hang_disk(Duration::from_millis(ms));
}

fn is_slow(scene: &Scene, node: usize) -> bool {
    slow_disks::is_slow(&scene.cluster.image(), NodeId(node as i32))
}

fn count_logged(scene: &Scene, text: &str) -> usize {
    (0..NODES).map(|node| scene.logged(node, text).len()).sum()
}

/// Runs a load, and returns its longest wait after a fault of a node. No record may be lost.
fn longest_wait(seed: u64, fault: fn(&mut Scene, usize), leads_quorum: bool, leads_partition: bool) -> i64 {
    let scene = &mut with_default_timeouts(seed);
    let victim = (scene.cluster.quorum_leader() + usize::from(!leads_quorum)) % NODES;
    let load = Load::start(scene, &[led_by(victim + usize::from(!leads_partition))]);
    // The time of the first connections raises the stragglers' threshold for 2 s.
    scene.wait(2_300);
    fault(scene, victim);
    let wait = load.longest_wait(scene, 2_500);
    scene.heal();
    load.finish(scene);
    println!("seed {seed}, leads the quorum: {leads_quorum}, leads the partition: {leads_partition}: {wait} ms");
    wait
}

const PAUSE: fn(&mut Scene, usize) = |scene, node| freeze(scene, &[node]);
const HANG: fn(&mut Scene, usize) = |scene, node| hang(scene, node, 2_500);
/// The node hears the others, and they do not hear it.
const ONE_WAY: fn(&mut Scene, usize) = |scene, node| {
    (0..NODES).for_each(|other| scene.cluster.network.hold(node, other, 2_500));
};

#[test]
fn a_stalled_follower_is_left_behind_long_before_it_is_fenced() {
    // The threshold is 150 ms or more, and a simulated change of the ISR takes up to 150 ms.
    const LEFT_BEHIND_MS: i64 = 450;
    for seed in SEEDS {
        for (fault, as_quorum_leader) in [(PAUSE, 1_000), (ONE_WAY, 1_000), (HANG, LEFT_BEHIND_MS)] {
            assert!(longest_wait(seed, fault, false, false) <= LEFT_BEHIND_MS);
            assert!(longest_wait(seed, fault, true, false) <= as_quorum_leader);
        }
    }
}

#[test]
fn a_leader_that_is_silent_or_whose_disk_hangs_is_replaced_in_about_a_second() {
    for seed in SEEDS {
        for leads_quorum in [false, true] {
            // The producer turns to another leader only at the end of a request, which takes up to 300 ms.
            assert!(longest_wait(seed, PAUSE, leads_quorum, true) <= 1_500);
            assert!(longest_wait(seed, HANG, leads_quorum, true) <= 1_500);
        }
    }
}

#[test]
fn a_node_with_a_hung_disk_ends_its_requests_and_returns_after_a_quiet_period() {
    let scene = &mut with_default_timeouts(1);
    let (sick, key) = (scene.cluster.quorum_leader(), led_by(scene.cluster.quorum_leader()));
    hang(scene, sick, 8_000);
    // The first two fill the queue of appends, so the others wait for room.
    let connections = [1, -1, 1, -1].map(|acks| {
        let record = NewRecord {
            key: None,
            value: Some(vec![0; 30_000].into()),
            timestamp: scene.wire.now(),
        };
        let request = ProduceRequest {
            acks,
            ..requests::produce([(key, kafka_batch::build(&[record], (-1, -1, -1)))], 30_000)
        };
        let connection = Connection::open(&scene.cluster, sick, CLIENT_IP).expect("it runs");
        connection.write(&connection::encode(PRODUCE, &request));
        scene.wait(10);
        connection
    });
    let began = scene.now;
    for connection in connections {
        let frame = scene.run(async move |_| connection.next_frame().await);
        let response = connection::decode::<ProduceRequest>(PRODUCE, &frame.expect("a response"));
        assert_eq!(requests::produced(&response, key), Err(NotLeaderOrFollower));
    }
    assert!(scene.now - began < 1_500 && is_slow(scene, sick));

    scene.wait(7_000);
    assert_ne!(scene.cluster.quorum_leader(), sick);
    assert_eq!(count_logged(scene, "fencing a broker"), 0);
    scene.wait(8_000);
    let image = scene.cluster.image();
    assert!(
        image
            .partitions()
            .all(|(_, _, p)| !p.isr.contains(&NodeId(sick as i32)))
    );
    recover(scene);
    assert!(!is_slow(scene, sick));
}

#[test]
fn a_leader_that_misses_the_result_of_its_handover_reports_no_outdated_end() {
    let scene = &mut with_default_timeouts(1);
    let sick = (scene.cluster.quorum_leader() + 1) % NODES;
    let (key, member) = (led_by(sick), scene.cluster.serving(sick).expect("it runs"));
    assert!(scene.produce(sick, key, "x").is_ok());
    hang(scene, sick, 60_000);
    assert!(scene.produce(sick, key, "x").is_err());
    scene.until("it knows of its report", |_| {
        slow_disks::is_slow(&member.context.view().image, NodeId(sick as i32))
    });
    (0..NODES).for_each(|other| scene.cluster.network.hold(other, sick, 2_000));
    scene.until("another node leads", |world| world.cluster.leader_of(key) != Some(sick));
    poll(scene, "it acknowledges", |scene| {
        scene.produce(leader(scene, key), key, "x").is_ok()
    });
    assert!(member.context.has_lease());
    assert_eq!(latest_offset(scene, sick, key), Err(NotLeaderOrFollower));
}

#[test]
fn a_node_whose_disk_hangs_during_a_core_move_is_replaced() {
    let scene = &mut with_default_timeouts(1);
    let load = Load::start(scene, &[key(0), key(1)]);
    load.progress(scene);
    let shard = scene.cluster.replica(0, key(0)).expect("it runs");
    let elections = scene.cluster.elections();
    assert_eq!(begin_move(scene, 0, key(0), 1 - shard.context.shard), Ok(()));
    // The move waits for the disk next, and no metadata is installed meanwhile.
    scene.until("the move has its epoch", |world| world.cluster.elections() > elections);
    hang(scene, 0, 20_000);
    assert!(load.longest_wait(scene, 15_000) <= 12_000);
    load.finish(scene);
}

#[test]
fn a_disk_may_recover_at_any_moment_of_the_handover() {
    for ms in (1_000..1_400).step_by(50) {
        let scene = &mut with_default_timeouts(ms);
        let load = Load::start(scene, &[key(0), key(1)]);
        load.progress(scene);
        hang(scene, 0, ms);
        assert!(load.longest_wait(scene, 2_000) <= 1_500);
        load.finish(scene);
    }
}

#[test]
fn nothing_moves_while_most_disks_are_slow() {
    let hang_for_long: fn(&Scene, usize) = |scene, node| hang(scene, node, 8_000);
    let crawl: fn(&Scene, usize) = |scene, node| scene.host(node).set_disk_latency(Duration::from_millis(400));
    for (fault, nodes) in [
        (hang_for_long, &[1, 2][..]),
        (hang_for_long, &[0, 1, 2]),
        (crawl, &[0, 1, 2]),
    ] {
        let scene = &mut with_default_timeouts(1);
        let load = Load::start(scene, &[key(0)]);
        load.progress(scene);
        let before = partition(scene, key(0));
        nodes.iter().for_each(|node| fault(scene, *node));
        scene.wait(7_900);
        assert!(
            nodes
                .iter()
                .all(|node| !scene.logged(*node, "hangs or crawls").is_empty())
        );
        assert_eq!(partition(scene, key(0)), before);
        assert!(latest_offset(scene, 0, key(0)).is_ok(), "the leader has its lease");
        scene.heal();
        load.finish(scene);
    }
}

#[test]
fn a_follower_that_stutters_costs_ever_fewer_waits_and_still_stands_in() {
    let scene = &mut with_default_timeouts(1);
    let (stuttering, other) = (1, 2);
    let load = Load::start(scene, &[key(0)]);
    scene.wait(2_300);
    let mut waits = 0;
    for _ in 0..20 {
        hang(scene, stuttering, 240);
        waits += usize::from(load.longest_wait(scene, 1_000) > 100);
    }
    // The quiet periods are 2, 4, 8 and 16 s.
    assert_eq!((waits, count_logged(scene, STRAGGLER)), (4, 4));
    wait_for_isr(scene, key(0), 2);
    hang(scene, other, 900);
    assert!(load.longest_wait(scene, 900) <= 750);
    assert_eq!(partition(scene, key(0)).isr, [NodeId(0), NodeId(stuttering as i32)]);
    load.finish(scene);
}

#[test]
fn a_node_that_stutters_for_long_costs_one_wait_per_quiet_period() {
    // scripts/soak.sh makes it an hour.
    let seconds = crate::number_in("MILLRACE_STUTTER_SECONDS").unwrap_or(40);
    let scene = &mut with_default_timeouts(1);
    let stuttering = (scene.cluster.quorum_leader() + 1) % NODES;
    let load = Load::start(scene, &[led_by(stuttering + 1)]);
    scene.wait(2_300);
    let elections = scene.cluster.elections();
    let mut waits = 0;
    for _ in 0..seconds {
        (0..NODES).for_each(|other| scene.cluster.network.hold(stuttering, other, 400));
        let wait = load.longest_wait(scene, 1_000);
        assert!(wait <= 450, "{wait} ms");
        // A straggler costs more than `replica.straggler.time.min.ms`. Simulated disks alone reach 110 ms.
        waits += u64::from(wait > 150);
    }
    // The quiet periods double from 2 s, up to 300 s.
    let periods = u64::from(seconds.min(300).ilog2()) + seconds.saturating_sub(510) / 300;
    assert!(waits <= 1 + periods, "{waits}");
    assert_eq!(scene.cluster.elections(), elections);
    load.finish(scene);
}

#[test]
fn wall_clocks_that_jump_move_nothing_and_lengthen_no_lease() {
    const HALF_AN_HOUR_MS: i64 = 1_800_000;
    let scene = &mut with_default_timeouts(1);
    let load = Load::start(scene, &[key(0), key(1), key(2)]);
    load.progress(scene);
    let before = scene.cluster.image().version;
    for error_ms in [HALF_AN_HOUR_MS, -HALF_AN_HOUR_MS, 0] {
        for node in 0..NODES {
            // A follower is behind at the jump, but for less than a straggler.
            hang(scene, (node + 1) % NODES, 130);
            scene.wait(50);
            scene.host(node).set_wall_clock_error(error_ms);
            assert!(load.longest_wait(scene, 300) <= 150);
        }
    }
    assert_eq!(scene.cluster.image().version, before);
    (0..NODES).for_each(|other| scene.cluster.network.cut_for(0, other, 3_000));
    scene.host(0).set_wall_clock_error(-HALF_AN_HOUR_MS);
    scene.until("another node leads", |world| world.cluster.leader_of(key(0)) != Some(0));
    assert_eq!(latest_offset(scene, 0, key(0)), Err(NotLeaderOrFollower));
    load.finish(scene);
}

#[test]
fn a_broker_gets_the_whole_session_timeout_after_a_large_change() {
    let scene = &mut with_default_timeouts(1);
    let (coordinating, paused) = (
        scene.cluster.quorum_leader(),
        (scene.cluster.quorum_leader() + 1) % NODES,
    );
    let setting = |n| {
        node::setting(
            ConfigResource::Group(format!("{n}")),
            "share.auto.offset.reset",
            "earliest",
        )
    };
    (scene.stage.apply(coordinating, (0..300).map(setting).collect())).expect("a change");
    for (pause_ms, fences) in [(2_500, 0), (3_500, 1)] {
        scene.pause(paused, pause_ms);
        scene.wait(pause_ms + 500);
        assert_eq!(count_logged(scene, "fencing a broker"), fences);
    }
}

#[test]
fn a_broker_gets_the_whole_session_timeout_after_a_short_stall_of_the_quorums_leader() {
    let scene = &mut with_default_timeouts(1);
    let coordinating = scene.cluster.quorum_leader();
    // The stalls begin at different times between two probes of the shard.
    for offset_ms in [0, 40, 80] {
        scene.wait(10_000 + offset_ms);
        scene.pause(coordinating, 130);
        scene.wait(300);
        scene.pause((coordinating + 1) % NODES, 1_500);
        scene.wait(2_000);
        assert_eq!(count_logged(scene, "fencing a broker"), 0, "at {offset_ms} ms");
    }
}
