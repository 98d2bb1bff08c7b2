//! A follower that lacks records gets them no faster than `leader.replication.throttled.rate` allows.

use super::{ALL, Scene, configure, plan, start, topic::Topic};
use crate::{
    node::key,
    scenarios::{load::Load, steps::reassign},
};

const RATE: &str = "leader.replication.throttled.rate";
const REPLICAS: &str = "leader.replication.throttled.replicas";

/// Node 2 has lost 400 kB, and gets next to nothing. Returns the time that it needs at the new `rate`, ms.
fn time_to_catch_up(rate: &str) -> i64 {
    let bulk = Topic::new(0, "bulk", ALL).with(&[]);
    let scene = &mut Scene::new(plan(1, &[bulk]));
    bulk.append_values(scene, (0..40).map(|n| bulk.padded_value(n, 10_000)));
    configure(scene, None, RATE, "1000");
    scene.kill(2);
    scene.replace_folder(2);
    start(scene, &[2]);
    scene.wait(2_000);
    assert_eq!(bulk.isr(scene), [0, 1]);

    let (load, began) = (Load::start(scene, &[key(0), key(1), key(2)]), scene.now);
    configure(scene, None, RATE, rate);
    while bulk.isr(scene) != ALL {
        assert!(scene.now - began < 10_000, "{}", scene.state());
        assert!(
            load.longest_wait(scene, 500) < 400,
            "the producers of other partitions go on"
        );
    }
    let took_ms = scene.now - began;
    load.finish(scene);
    took_ms
}

#[test]
fn a_follower_catches_up_no_faster_than_it_may_while_others_are_served() {
    // 400 kB take 4 s at the first rate, less a first burst. A leader notices a new rate within a second.
    let times_ms = ["100000", "100000000"].map(time_to_catch_up);
    assert!(
        (3_000..6_000).contains(&times_ms[0]) && times_ms[1] < 2_000,
        "{times_ms:?}"
    );
}

#[test]
fn a_throttle_holds_back_only_the_listed_replicas() {
    let listed = Topic::new(0, "listed", ALL).with(&[(REPLICAS, "0:0,0:1,0:2")]);
    let other = Topic::new(1, "other", ALL);
    let scene = &mut Scene::new(plan(1, &[listed, other]));
    configure(scene, None, RATE, "1");
    scene.kill(2);
    for topic in [listed, other] {
        topic.wait_for_isr(scene, &[0, 1]);
        topic.write(scene, 0..20);
    }
    start(scene, &[2]);
    other.wait_for_isr(scene, ALL);
    scene.wait(1_000);
    let ends = scene.log_ends(2, listed.key);
    scene.wait(5_000);
    assert_eq!((listed.isr(scene), scene.log_ends(2, listed.key)), (vec![0, 1], ends));

    // The topic still has a list, but only of a partition that does not exist.
    configure(scene, Some(listed), REPLICAS, "1:0");
    listed.wait_for_isr(scene, ALL);
}

#[test]
fn a_move_is_throttled_whatever_the_lists_say() {
    let listed = Topic::new(0, "listed", &[0, 1]).with(&[(REPLICAS, "1:0")]);
    let other = Topic::new(1, "other", &[0, 1]);
    let scene = &mut Scene::new(plan(1, &[listed, other]));
    configure(scene, None, RATE, "1000");
    for topic in [listed, other] {
        topic.append_values(scene, (0..40).map(|n| topic.padded_value(n, 10_000)));
        reassign(scene, topic.key, &[0, 1, 2]);
    }
    scene.wait(5_000);
    assert_eq!([listed.isr(scene), other.isr(scene)], [[0, 1]; 2]);
    configure(scene, None, RATE, "100000000");
    listed.wait_for_isr(scene, ALL);
    other.wait_for_isr(scene, ALL);
}
