//! One host has a wrong date. Its broker must not delete records by it.

use millrace_cluster::metadata::NodeId;
use millrace_engine::Offset;

use super::{
    Scene,
    steps::{first_partition, poll, topic_on},
};
use crate::{cluster::Life, plan::Plan};

const MONTH_MS: i64 = 30 * 86_400_000;

#[test]
fn a_broker_with_a_wrong_date_stops_and_does_not_start_until_its_clock_is_right() {
    let key = first_partition(uuid::Uuid::from_u128(1_000));
    let week = topic_on(key, "week", &[0, 1, 2], &[("retention.ms", "604800000")]);
    for (error_ms, direction) in [(MONTH_MS, "s ahead of"), (-MONTH_MS, "s behind")] {
        let scene = &mut Scene::new(Plan::new(1).with(week.clone()));
        assert_eq!(scene.produce(0, key, "kept"), Ok(Offset(0)));
        scene.host(0).set_wall_clock_error(error_ms);
        poll(scene, "the broker stops, and its next start fails", |scene| {
            scene
                .logged(0, "exits")
                .iter()
                .filter(|line| line.contains(direction))
                .count()
                >= 2
        });
        assert!(!matches!(scene.cluster.life(0), Life::Serving(_)));
        assert!(scene.logged(1, "the clock of this host").is_empty());
        assert_eq!(scene.read(key).records.len(), 1);

        scene.until("it starts again", |world| world.cluster.member(0).is_some());
        scene.host(0).set_wall_clock_error(0);
        scene.until("the broker is back", |world| world.cluster.is_healthy());
        let context = &scene.cluster.serving(0).expect("it runs").context;
        assert_eq!(context.monotonic_ms(), context.wall_ms());
        assert_eq!(scene.read(key).records.len(), 1);
    }
}

#[test]
fn records_that_a_leader_stamps_before_it_stops_for_its_clock_do_not_expire_early() {
    let key = first_partition(uuid::Uuid::from_u128(1_000));
    let settings = [
        ("retention.ms", "604800000"),
        ("message.timestamp.type", "LogAppendTime"),
    ];
    let scene = &mut Scene::new(Plan::new(1).with(topic_on(key, "week", &[0, 1, 2], &settings)));
    scene.host(0).set_wall_clock_error(-MONTH_MS);
    assert_eq!(scene.produce(0, key, "kept"), Ok(Offset(0)));
    scene.until("another broker leads", |world| {
        world.cluster.leader_of(key).is_some_and(|leader| leader != 0)
    });
    scene.wait(scene.cluster.plan.storage.retention_check.as_millis() as i64 + 1_000);
    assert_eq!(scene.read(key).records.len(), 1);
}

#[test]
fn a_broker_does_not_start_if_its_clock_is_set_between_the_starts_of_its_shards() {
    let scene = &mut Scene::new(Plan::new(1));
    scene.kill(0);
    scene.until("it is fenced", |world| !world.cluster.image().is_active(NodeId(0)));
    scene.start(0);
    // The first shard has had its clock confirmed by now, and starts the others next.
    scene.until("it registers", |world| world.cluster.image().is_active(NodeId(0)));
    scene.host(0).set_wall_clock_error(MONTH_MS);
    scene.until("the start ends", |world| {
        !matches!(world.cluster.life(0), Life::Joining(_))
    });
    assert_eq!(scene.logged(0, "was set while the broker started").len(), 1);
    assert!(scene.cluster.serving(0).is_none());
}
