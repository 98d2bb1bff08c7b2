//! Segments with flipped bits, which consumers and the scrubber find.

use std::collections::BTreeSet;

use bytes::Bytes;
use memchr::memmem;
use millrace_broker::shard::topics::METADATA_KEY;
use millrace_cluster::metadata::{ConfigResource, NodeId};
use millrace_engine::{Offset, disk::sim::Fault, format::layout::BLOCK, host::Host, kafka_batch};
use millrace_net::kafka::messages::ProduceRequest;

use super::{
    ALL, EMPTIED, SCRUBBER_RATE, Scene, block_path, configure, has_logged, kill_all, plan, poll, repairs,
    reported_damage, start, stop,
    topic::{
        COUNT, ONE_IN_SYNC,
        Part::{self, Header, Payload},
        SMALL_SEGMENTS, Topic, files_with, folder_of, record,
    },
    total, wait_for_log, wait_for_repairs, wait_for_reported_damage, write_bookmark,
};
use crate::{
    node::{FREE_BYTES_MIN, setting},
    plan::Plan,
    requests::{self, PRODUCE},
    scenarios::writer::{self, Protocol, Writer},
};

const DAMAGED: &str = "stored records are damaged";

#[test]
fn damage_that_a_consumer_finds_is_repaired_from_a_replica_that_is_damaged_elsewhere() {
    let topic = Topic::new(0, "read", &[0, 1]);
    for seed in 1..=3 {
        let scene = &mut Scene::new(plan(seed, &[topic]));
        topic.write(scene, 0..COUNT);
        stop(scene, ALL);
        for (node, n, part) in [(0, 5, Payload), (1, 3, Header), (1, 7, Payload), (0, 58, Header)] {
            topic.damage(scene, node, n, part);
        }
        start(scene, ALL);
        topic.lead(scene, 0);
        topic.assert_records(scene, 0..COUNT);
        assert_eq!(topic.leader(scene), Some(0));
        wait_for_repairs(scene, &[0], 2);
        assert!(!ALL.iter().any(|node| has_logged(scene, *node, EMPTIED)));
    }
}

#[test]
fn a_batch_is_repaired_from_a_replica_whose_log_starts_inside_it() {
    let topic = Topic::new(0, "trimmed", &[0, 1]);
    let scene = &mut Scene::new(plan(1, &[topic]));
    let batch = Vec::from_iter((0..6).map(|n| record(scene, None, Some(topic.value(n)))));
    topic.append(scene, &[batch]);
    stop(scene, ALL);
    topic.damage(scene, 0, 5, Payload);
    start(scene, ALL);
    topic.lead(scene, 0);
    scene.wait(200);
    // Node 1 has a log start offset that node 0 has not learned, as after a failed DeleteRecords.
    let follower = scene.cluster.replica(1, topic.key).expect("it runs");
    let log = follower.context.engine.partition(&topic.key).expect("its replica");
    let trim = async move { follower.context.engine.delete_records(&log, Offset(3)).await };
    (scene.host(1)).spawn(async move { assert_eq!(trim.await.ok(), Some(Offset(3))) });
    scene.wait(200);
    topic.assert_records(scene, 0..6);
    wait_for_repairs(scene, &[0], 1);
}

/// Node 0 leads alone. Offsets 0 to 9 are committed, and node 1 crashed before offset 10.
fn with_uncommitted_record(topic: Topic) -> Scene {
    let mut whole = Scene::new(plan(1, &[topic]));
    let scene = &mut whole;
    topic.lead(scene, 0);
    topic.write(scene, 0..10);
    scene.kill(1);
    topic.wait_for_isr(scene, &[0]);
    let batch = kafka_batch::build(&[record(scene, None, Some(topic.value(10)))], (-1, -1, -1));
    let produce = ProduceRequest {
        acks: 1,
        ..requests::produce([(topic.key, batch)], 1_000)
    };
    assert_eq!(
        requests::produced(&scene.request(0, PRODUCE, produce), topic.key),
        Ok(Offset(10))
    );
    whole
}

#[test]
fn a_follower_gets_the_uncommitted_records_behind_damage_whose_repair_waits_for_them() {
    let topic = Topic::new(0, "waiting", &[0, 1]).with(&[]);
    let scene = &mut with_uncommitted_record(topic);
    stop(scene, &[0]);
    topic.damage(scene, 0, 9, Header);
    start(scene, &[0, 1]);
    topic.wait_for_isr(scene, &[0, 1]);
    wait_for_repairs(scene, &[0], 1);
    topic.assert_records(scene, 0..11);
}

#[test]
fn a_follower_that_has_crashed_leads_if_the_only_copy_of_an_uncommitted_record_is_damaged() {
    let topic = Topic::new(0, "stalled", &[0, 1]).with(&[]);
    let scene = &mut with_uncommitted_record(topic);
    stop(scene, &[0]);
    topic.damage(scene, 0, 10, Payload);
    start(scene, &[0]);
    assert_eq!(topic.leader(scene), Some(0));
    start(scene, &[1]);
    topic.wait_for_isr(scene, &[0, 1]);
    assert!(has_logged(scene, 1, "damaged where this one ends"));
    topic.write(scene, 10..20);
    topic.assert_records(scene, 0..20);
}

#[test]
fn a_leader_that_cannot_write_its_repair_lets_another_lead_and_keeps_its_log() {
    let topic = Topic::new(0, "unwritable", ALL);
    let scene = &mut Scene::new(plan(1, &[topic]));
    topic.write(scene, 0..COUNT);
    stop(scene, ALL);
    let segment = topic.damage(scene, 0, 5, Payload);
    block_path(scene, 0, &segment.with_file_name(format!("{:020}-1.cleaning", 0)));
    start(scene, ALL);
    topic.lead(scene, 0);
    topic.assert_records(scene, 0..COUNT);
    assert!(has_logged(scene, 0, "a damaged segment is not repaired yet"));
    assert_ne!(topic.leader(scene), Some(0));
    topic.wait_for_isr(scene, ALL);
    assert_eq!(topic.segment_with(scene, 0, 5), segment);
    assert!(!has_logged(scene, 0, EMPTIED));
}

/// Harms the only segment of a stopped leader. The leader repairs it for a consumer, and the repair
/// is durable.
fn check_repair_of_leader(harm: fn(&Scene, Topic)) {
    let topic = Topic::new(0, "whole", ALL).with(&[]);
    let scene = &mut Scene::new(plan(1, &[topic]));
    topic.lead(scene, 0);
    topic.write(scene, 0..COUNT);
    stop(scene, &[0]);
    harm(scene, topic);
    start(scene, &[0]);
    topic.lead(scene, 0);
    topic.assert_records(scene, 0..COUNT);
    assert!(has_logged(scene, 0, DAMAGED));
    assert_eq!(topic.leader(scene), Some(0));
    topic.wait_for_isr(scene, ALL);
    wait_for_log(scene, 0, "a damaged segment was repaired");
    assert!(!has_logged(scene, 0, EMPTIED));

    for _ in 0..2 {
        scene.kill(0);
        start(scene, &[0]);
        topic.wait_for_isr(scene, ALL);
    }
    topic.lead(scene, 0);
    topic.assert_records(scene, 0..COUNT);
    assert_eq!(scene.logged(0, DAMAGED).len(), 1);
    stop(scene, &[0]);
    for n in 0..COUNT {
        let files = files_with(scene.host(0), &folder_of(topic.key), "segment", &topic.value(n));
        assert_eq!(files.len(), 1, "record {n}");
    }
}

#[test]
fn a_leader_with_a_flipped_bit_is_repaired_from_its_followers() {
    check_repair_of_leader(|scene, topic| _ = topic.damage(scene, 0, 40, Payload));
}

#[test]
fn a_leader_that_has_lost_its_segment_file_is_repaired_from_its_followers() {
    check_repair_of_leader(|scene, topic| scene.host(0).lose_file(&topic.segment_with(scene, 0, 40)));
}

/// Turns the scrubbers on, and waits until each shard has made a pass and `count` segments are
/// repaired.
fn scrub(scene: &mut Scene, count: u64) {
    assert_eq!(total(scene, ALL, |stats| stats.verified_bytes), 0);
    configure(scene, None, SCRUBBER_RATE, "100000000");
    scene.until("all shards have made a pass", |world| {
        let mut shards = ALL.iter().flat_map(|node| world.cluster.shards(*node));
        shards.all(|shard| shard.context.scrubber_stats.get().passes > 0)
    });
    wait_for_repairs(scene, ALL, count);
}

/// Has each replica lead in turn and serve these records, without another repair.
fn assert_each_replica_has(scene: &mut Scene, topic: Topic, records: &[(i64, Bytes)]) {
    let before = repairs(scene, ALL);
    for node in topic.replicas {
        topic.lead(scene, *node);
        topic.assert_values(scene, records.iter().cloned());
        assert_eq!(topic.leader(scene), Some(*node));
    }
    assert_eq!(repairs(scene, ALL), before);
}

fn scrubbing_plan(topics: &[Topic]) -> Plan {
    plan(1, topics).set("log.scrubber.interval.ms", 500)
}

#[test]
fn each_replica_has_every_record_after_the_scrubber_has_repaired_it() {
    /// The node, the record and the part of its batch.
    type Flip = (usize, i64, Part);
    let follower = Topic::new(0, "follower", ALL);
    let repairable: [(Topic, &[Flip]); 4] = [
        (follower, &[(2, 20, Payload)]),
        (Topic::new(1, "leader", ALL), &[(0, 0, Header)]),
        (Topic::new(2, "two", ALL), &[(0, 10, Payload), (1, 40, Header)]),
        (
            Topic::new(3, "pair", &[1, 2]),
            &[(1, 2, Header), (2, 4, Header), (1, 6, Header), (2, 50, Payload)],
        ),
    ];
    let everywhere = Topic::new(4, "everywhere", ALL);
    let topics = Vec::from_iter(repairable.iter().map(|(topic, _)| *topic).chain([everywhere]));
    let scene = &mut Scene::new(scrubbing_plan(&topics));
    topics.iter().for_each(|topic| topic.write(scene, 0..COUNT));
    stop(scene, ALL);
    let mut segments = BTreeSet::new();
    for (topic, flips) in repairable {
        segments.extend(
            flips
                .iter()
                .map(|&(node, n, part)| (node, topic.damage(scene, node, n, part))),
        );
    }
    ALL.iter()
        .for_each(|node| _ = everywhere.damage(scene, *node, 30, Payload));
    let index = follower.segment_with(scene, 1, 20).with_extension("index");
    scene.host(1).flip_bit(&index, BLOCK + 20);
    start(scene, ALL);

    scrub(scene, segments.len() as u64);
    wait_for_reported_damage(scene, &[everywhere.name; 3]);
    assert_eq!(total(scene, ALL, |stats| stats.rebuilt_indexes), 1);
    for (topic, _) in repairable {
        assert_each_replica_has(scene, topic, &Vec::from_iter((0..COUNT).map(|n| (n, topic.value(n)))));
    }
}

#[test]
fn the_scrubber_repairs_a_batch_that_is_larger_than_a_call_between_nodes() {
    const BYTES: usize = 2_200_000;
    let topic = Topic::new(0, "large", ALL).with(&[SMALL_SEGMENTS, ("max.message.bytes", "3000000")]);
    let mut plan = scrubbing_plan(&[topic]);
    (plan.buffers.requests, plan.buffers.answers, plan.buffers.unread) = (8 << 20, 8 << 20, 8 << 20);
    let scene = &mut Scene::new(plan);
    let values = [topic.value(0), topic.padded_value(1, BYTES), topic.value(2)];
    topic.append_values(scene, values.clone());
    stop(scene, ALL);
    topic.damage(scene, 1, 1, Payload);
    start(scene, ALL);
    scrub(scene, 1);
    assert!(total(scene, ALL, |stats| stats.verified_bytes) > 3 * BYTES as u64);
    assert_each_replica_has(scene, topic, &Vec::from_iter((0..).zip(values)));
}

#[test]
fn the_scrubber_repairs_compacted_segments() {
    let topic = Topic::new(0, "compacted", ALL).with(&[
        SMALL_SEGMENTS,
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
        ("max.compaction.lag.ms", "200"),
    ]);
    let scene = &mut Scene::new(scrubbing_plan(&[topic]));
    // Records 20 to 39 replace the first 20.
    let key = |n: i64| if n < 40 { n % 20 } else { n }.to_string();
    let batches = Vec::from_iter((0..COUNT).map(|n| vec![record(scene, Some(&key(n)), Some(topic.value(n)))]));
    topic.append(scene, &batches);
    poll(scene, "all replicas are compacted", |scene| {
        let has = |node: usize, n| !topic.segments_with(scene, node, n).is_empty();
        let is_compacted = |node: &usize| has(*node, COUNT - 1) && !(0..20).any(|n| has(*node, n));
        ALL.iter().all(is_compacted)
    });
    // The cleaner would find the damage, too.
    configure(scene, None, "log.cleaner.enable", "false");
    stop(scene, ALL);
    topic.damage(scene, 0, 45, Payload);
    topic.damage(scene, 2, 47, Header);
    start(scene, ALL);
    scrub(scene, 2);
    assert_each_replica_has(scene, topic, &Vec::from_iter((20..COUNT).map(|n| (n, topic.value(n)))));
}

#[test]
fn a_replica_that_no_other_batch_fits_is_copied_again() {
    let topic = Topic::new(0, "compacted", ALL).with(&[
        SMALL_SEGMENTS,
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
        ("max.compaction.lag.ms", "200"),
    ]);
    // Only node 2 has a cleaner.
    let is_off = |node| setting(ConfigResource::Broker(Some(NodeId(node))), "log.cleaner.enable", false);
    let plan = writer::plan(1).with(topic.founding()).with(vec![is_off(0), is_off(1)]);
    let scene = &mut Scene::new(
        plan.set(SCRUBBER_RATE, 100_000_000)
            .set("log.scrubber.interval.ms", 1_000),
    );
    let keyed = |scene: &Scene, n: i64| vec![record(scene, Some(&n.to_string()), Some(topic.value(n)))];
    let first = keyed(scene, 0);
    topic.append(scene, &[first]);
    let mut writer = Writer::start(scene, "aborting", Protocol::V2, 120_000);
    assert_eq!(writer.write(scene, topic.key, &topic.label(1)), Ok(()));
    assert_eq!(writer.end(scene, false), Ok(()));
    let batches = Vec::from_iter((3..COUNT).map(|n| keyed(scene, n)));
    topic.append(scene, &batches);
    poll(scene, "the aborted batch is gone", |scene| {
        topic.segments_with(scene, 2, 1).is_empty() && !topic.segments_with(scene, 2, COUNT - 1).is_empty()
    });
    let segment = topic.segment_with(scene, 2, 0);
    scene.host(2).zero_bytes(&segment, 4_096..8_192);
    wait_for_log(scene, 2, "compacted differently");
    scene.wait(50_000);
    assert!(!has_logged(scene, 2, EMPTIED));
    wait_for_log(scene, 2, EMPTIED);
    topic.wait_for_isr(scene, ALL);
    wait_for_reported_damage(scene, &[]);
}

/// Starts a node that remembers the damage of its only replica, and logs `report`. The damage then
/// passes.
fn check_passing_damage(flip: fn(&Scene, Topic), is_full: bool, report: &str) {
    let topic = Topic::new(0, "alone", &[0]).with(&[SMALL_SEGMENTS, ONE_IN_SYNC]);
    let scene = &mut Scene::new(plan(1, &[topic]));
    topic.write(scene, 0..COUNT);
    stop(scene, &[0]);
    flip(scene, topic);
    write_bookmark(scene, 0, &[topic.place_of(&topic.segment_with(scene, 0, 5))]);
    if is_full {
        let host = scene.host(0);
        host.inject(Fault::Full(host.used() + FREE_BYTES_MIN / 2));
    }
    start(scene, &[0]);
    wait_for_log(scene, 0, report);
    assert_eq!(reported_damage(scene), [topic.name]);
    flip(scene, topic);
    wait_for_reported_damage(scene, &[]);
    assert_eq!(repairs(scene, ALL), 0);
    topic.assert_records(scene, 0..COUNT);
}

#[test]
fn damage_without_a_sound_copy_is_no_longer_reported_once_it_has_passed() {
    let flip = |scene: &Scene, topic: Topic| _ = topic.damage(scene, 0, 5, Payload);
    check_passing_damage(flip, false, "has a sound copy of offset 5");
}

#[test]
fn damage_on_a_full_disk_is_no_longer_reported_once_it_has_passed() {
    // The repair of a file's header needs no other replica, only space.
    let flip = |scene: &Scene, topic: Topic| scene.host(0).flip_bit(&topic.segment_with(scene, 0, 5), 20);
    check_passing_damage(flip, true, "has no room");
}

#[test]
fn running_nodes_rewrite_their_damaged_metadata_logs() {
    let topic = Topic::new(0, "a-topic-to-find", ALL);
    let plan = Plan::new(1).with(topic.founding());
    let scene = &mut Scene::new(plan.set("log.scrubber.interval.ms", 100));
    topic.write(scene, 0..COUNT);
    stop(scene, ALL);
    start(scene, ALL);
    for node in ALL {
        let (host, name) = (scene.host(*node), topic.name.as_bytes());
        let segments = files_with(host, &folder_of(METADATA_KEY), "segment", name);
        let [segment] = segments.try_into().expect("one segment");
        let position = memmem::find(&host.contents(&segment), name).expect("the segment has the name");
        host.flip_bit(&segment, position as u64);
    }
    for node in ALL {
        wait_for_log(scene, *node, "the damaged metadata log was rewritten");
    }
    kill_all(scene);
    start(scene, ALL);
    topic.wait_for_isr(scene, ALL);
    topic.assert_records(scene, 0..COUNT);
    for node in ALL {
        assert_eq!(scene.logged(*node, "the metadata log is damaged").len(), 1);
    }
    assert_eq!(scene.cluster.plan.tally.borrow().get("metadata logs replaced"), 0);
}
