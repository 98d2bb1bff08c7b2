//! A follower whose log has failed may have the only sound copy of its leader's damaged records.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_engine::{LeaderEpoch, Offset, host::Host};
use serde_json::json;

use super::{
    ALL, EMPTIED, Scene, block_path, has_logged,
    lost_tails::{elect_follower, kill_follower},
    plan, poll, start, stop,
    topic::{COUNT, ONE_IN_SYNC, Part::Payload, SMALL_SEGMENTS, Topic, folder_of},
    wait_for_log, wait_for_repairs, wait_for_reported_damage, write_bookmark,
};
use crate::{
    requests::{self, FETCH},
    wire::To,
};

const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const PAIR: Topic = Topic::new(0, "pair", &[LEADER, FOLLOWER]).with(&[SMALL_SEGMENTS, ONE_IN_SYNC]);

/// A value that begins a new segment, and bypasses the journal.
fn large_value(topic: Topic) -> Bytes {
    topic.padded_value(COUNT, 20_000)
}

fn next_segment(topic: Topic) -> PathBuf {
    folder_of(topic.key).join(format!("{COUNT:020}.segment"))
}

/// Appends a record whose segment the follower cannot create.
fn fail_follower(scene: &mut Scene, topic: Topic) {
    block_path(scene, FOLLOWER, &next_segment(topic));
    topic.append_values(scene, [large_value(topic)]);
    assert!(!topic.isr(scene).contains(&FOLLOWER));
}

fn unblock_follower(scene: &Scene, topic: Topic) {
    let moved = scene
        .host(FOLLOWER)
        .rename(&next_segment(topic), Path::new("/elsewhere"));
    moved.expect("the folder exists");
}

#[track_caller]
fn assert_follower_keeps(scene: &Scene, topic: Topic, n: i64) {
    assert_eq!(topic.segments_with(scene, FOLLOWER, n).len(), 1);
    assert!(!has_logged(scene, FOLLOWER, EMPTIED));
}

#[track_caller]
fn assert_all_records(scene: &mut Scene, topic: Topic) {
    let values = (0..COUNT).map(|n| topic.value(n)).chain([large_value(topic)]);
    topic.assert_values(scene, (0..).zip(values));
}

#[test]
fn a_failed_follower_is_not_emptied_while_its_leader_is_damaged() {
    const KEPT: &str = "is kept until its leader's damaged records";
    let topic = Topic::new(0, "failing", ALL);
    let scene = &mut Scene::new(plan(1, &[topic]));
    topic.write(scene, 0..COUNT);
    stop(scene, ALL);
    ALL.iter().for_each(|node| _ = topic.damage(scene, *node, 33, Payload));
    start(scene, ALL);
    topic.lead(scene, LEADER);
    let fetch = requests::fetch(topic.key, LeaderEpoch::NONE, Offset(33), 1 << 20);
    let fetched = requests::fetched(scene.request(LEADER, FETCH, fetch)).expect("a result for the partition");
    assert!(fetched.records.unwrap_or_default().is_empty());
    wait_for_log(scene, LEADER, "has a sound copy of offset 33");
    fail_follower(scene, topic);
    wait_for_log(scene, FOLLOWER, KEPT);
    // The follower asks again meanwhile.
    scene.wait(2_000);
    assert_follower_keeps(scene, topic, 33);

    unblock_follower(scene, topic);
    let trim =
        async move |wire: &_| requests::delete_records(wire, To::Node(LEADER), (topic.name, 0), Offset(34)).await;
    assert_eq!(scene.run(trim), Some(Offset(34)));
    wait_for_log(scene, FOLLOWER, EMPTIED);
    topic.wait_for_isr(scene, ALL);
    poll(scene, "the follower is rebuilt", |scene| {
        !topic.segments_with(scene, FOLLOWER, COUNT - 1).is_empty()
    });
    assert_eq!(scene.logged(FOLLOWER, KEPT).len(), 1);
    // The leader and the third node have both read the damage, and rewrite their segments.
    wait_for_reported_damage(scene, &[]);
    wait_for_repairs(scene, ALL, 2);
}

#[test]
fn a_failed_follower_repairs_its_leader_before_it_is_emptied() {
    for seed in 1..=2 {
        let scene = &mut Scene::new(plan(seed, &[PAIR]));
        PAIR.write(scene, 0..COUNT);
        stop(scene, ALL);
        start(scene, ALL);
        PAIR.lead(scene, LEADER);
        // No consumer and no pass reads this record.
        PAIR.damage(scene, LEADER, 5, Payload);
        fail_follower(scene, PAIR);
        unblock_follower(scene, PAIR);
        wait_for_log(scene, FOLLOWER, EMPTIED);
        wait_for_log(scene, LEADER, "a damaged segment was repaired");
        assert_all_records(scene, PAIR);
    }
}

#[test]
fn a_leader_that_has_truncated_its_log_is_verified_before_its_follower_is_emptied() {
    let scene = &mut Scene::new(plan(1, &[PAIR]));
    PAIR.write(scene, 0..COUNT);
    stop(scene, ALL);
    start(scene, ALL);
    PAIR.lead(scene, LEADER);
    kill_follower(scene, &[PAIR]);
    PAIR.write(scene, COUNT..COUNT + 1);
    elect_follower(scene, &[PAIR]);
    PAIR.lead(scene, LEADER);
    assert!(has_logged(scene, LEADER, "is truncated"));
    PAIR.damage(scene, LEADER, 5, Payload);
    fail_follower(scene, PAIR);
    unblock_follower(scene, PAIR);
    wait_for_log(scene, FOLLOWER, EMPTIED);
    assert_all_records(scene, PAIR);
}

#[test]
fn a_failed_follower_keeps_the_only_sound_copy_while_its_leader_recalls_its_damage() {
    const WAITS: &str = "cannot be emptied yet: its leader";
    /// The leader takes 1 ms per entry of its bookmark, and the follower logs its wait after 3 s.
    const STALE_ENTRIES: usize = 6_000;
    let scene = &mut Scene::new(plan(1, &[PAIR]));
    PAIR.write(scene, 0..COUNT);
    stop(scene, ALL);
    let segment = PAIR.damage(scene, LEADER, 5, Payload);
    // These name a topic that does not exist, whose id sorts first.
    let stale = (0..STALE_ENTRIES).map(|offset| json!({"topic": ([0_u8; 16]), "partition": 0, "offset": offset}));
    write_bookmark(scene, LEADER, &Vec::from_iter(stale.chain([PAIR.place_of(&segment)])));
    start(scene, ALL);
    PAIR.lead(scene, LEADER);
    fail_follower(scene, PAIR);
    wait_for_log(scene, FOLLOWER, WAITS);
    let leader = scene.cluster.replica(LEADER, PAIR.key).expect("it leads");
    assert!(!leader.context.scrubber_stats.get().has_recalled_damage);
    assert_follower_keeps(scene, PAIR, 5);

    unblock_follower(scene, PAIR);
    wait_for_log(scene, FOLLOWER, EMPTIED);
    assert_eq!(scene.logged(FOLLOWER, WAITS).len(), 1);
    wait_for_repairs(scene, &[LEADER], 1);
    assert_all_records(scene, PAIR);
}
