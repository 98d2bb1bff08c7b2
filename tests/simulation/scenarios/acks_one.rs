//! A leader is replaced after it has acknowledged records with `acks=1` that no follower has.

use super::{
    Scene,
    producers::HastyProducer,
    steps::{poll, reassign, recover},
};
use crate::{node::key, plan::Plan};

/// Node 0 is cut off while it leads `key(0)`, and `write` sends it records. Another node takes over.
fn depose<T>(scene: &mut Scene, write: impl FnOnce(&mut Scene) -> T) -> T {
    scene.produce(0, key(0), "committed").expect("node 0 leads");
    scene.cluster.cut_off(&[0], 3_600_000);
    let written = write(scene);
    poll(scene, "another node takes a record", |scene| {
        (1..3).any(|node| scene.produce(node, key(0), "later").is_ok())
    });
    written
}

/// Checks that the records which node 0 alone has acknowledged are set aside, if `meanwhile` precedes its return.
#[track_caller]
fn check(meanwhile: impl FnOnce(&mut Scene)) {
    let scene = &mut Scene::new(Plan::new(1));
    let producer = depose(scene, |scene| HastyProducer::start(scene, key(0), 100));
    meanwhile(scene);
    recover(scene);
    poll(scene, "node 0 says so", |scene| {
        !scene.logged(0, "are set aside").is_empty()
    });
    scene.cut_power(0);
    let missing = producer.missing(scene);
    assert!(missing.len() > 10, "{missing:?}");
    for value in missing {
        assert!(scene.is_set_aside(&value), "{value:?} is lost");
    }
}

fn move_away(scene: &mut Scene) {
    reassign(scene, key(0), &[1, 2]);
    scene.until("the replica has moved", |world| {
        world.cluster.replicas_of(key(0)) == [1, 2]
    });
}

#[test]
fn a_former_leader_sets_aside_what_it_alone_has_acknowledged() {
    check(|_| {});
}

#[test]
fn it_does_so_after_a_power_cut() {
    check(|scene| scene.cut_power(0));
}

#[test]
fn it_does_so_if_its_replica_has_moved_away() {
    check(move_away);
}

#[test]
fn it_does_so_if_its_replica_has_moved_away_while_it_was_down() {
    check(|scene| {
        scene.cut_power(0);
        move_away(scene);
    });
}

#[test]
fn records_with_acks_all_raise_no_alarm() {
    let meanwhile: [fn(&mut Scene); 3] = [
        |_| {},
        move_away,
        |scene| {
            scene.kill(0);
            move_away(scene);
        },
    ];
    for meanwhile in meanwhile {
        let scene = &mut Scene::new(Plan::new(1));
        let producer = HastyProducer::start(scene, key(0), 20);
        // The next checkpoint of the high watermark says that these are committed.
        scene.wait(5_500);
        depose(scene, |scene| assert!(scene.produce(0, key(0), "unconfirmed").is_err()));
        meanwhile(scene);
        recover(scene);
        scene.wait(1_000);
        producer.assert_nothing_is_lost(scene);
        assert!(!scene.is_set_aside(b""));
    }
}
