//! Planned changes of leader beside a producer with `acks=1`, whose records reach the followers late.

use std::time::Duration;

use millrace_net::kafka::errors::ResponseError;

use super::{
    Scene,
    producers::HastyProducer,
    slow_nodes::default_timeouts,
    steps::{elect_preferred, leader, reassign, recover},
};
use crate::{node::key, plan::Plan};

/// Checks that no acknowledged record is lost while `change` takes `key(0)` from node 0.
fn check(plan: Plan, change: impl FnOnce(&mut Scene)) {
    let scene = &mut Scene::new(plan);
    (1..3).for_each(|node| scene.host(node).set_disk_latency(Duration::from_millis(4)));
    scene.cluster.network.delay(0, 30);
    let producer = HastyProducer::start(scene, key(0), 2_000);
    scene.wait(300);
    change(scene);
    scene.wait(2_000);
    assert_ne!(leader(scene, key(0)), 0);
    recover(scene);
    assert!(producer.acknowledged() > 100, "{}", producer.acknowledged());
    producer.assert_nothing_is_lost(scene);
    assert!(!scene.is_set_aside(b""), "a planned change raises no alarm");
}

#[test]
fn a_preferred_election_loses_no_acknowledged_record() {
    check(default_timeouts(1), |scene| {
        reassign(scene, key(0), &[1, 2, 0]);
        assert_eq!(elect_preferred(scene, key(0)), Ok(()));
    });
}

#[test]
fn an_automatic_election_loses_no_acknowledged_record() {
    let plan = default_timeouts(1).set("leader.imbalance.check.interval.seconds", 1);
    check(plan, |scene| reassign(scene, key(0), &[1, 2, 0]));
}

#[test]
fn a_reassignment_that_removes_the_leader_loses_no_acknowledged_record() {
    check(default_timeouts(1), |scene| reassign(scene, key(0), &[1, 2]));
}

#[test]
fn an_orderly_stop_loses_no_acknowledged_record() {
    check(default_timeouts(1), |scene| {
        // The quorum is quicker than the replication of the last records.
        (1..3).for_each(|node| scene.cluster.network.limit_bandwidth(node, 50));
        scene.wait(300);
        scene.terminate(0);
    });
}

#[test]
fn an_election_is_refused_while_followers_lack_acknowledged_records() {
    // Otherwise node 2 leaves the ISR, and the record is committed before the election.
    let scene = &mut Scene::new(default_timeouts(1).patient());
    reassign(scene, key(0), &[1, 2, 0]);
    scene.host(2).hang_disk(Duration::from_secs(6));
    let producer = HastyProducer::start(scene, key(0), 2);
    scene.wait(100);
    assert_eq!(producer.acknowledged(), 1);
    assert_eq!(elect_preferred(scene, key(0)), Err(ResponseError::RequestTimedOut));
    assert_eq!(leader(scene, key(0)), 0);
    scene.wait(4_000);
    assert_eq!(elect_preferred(scene, key(0)), Ok(()));
}
