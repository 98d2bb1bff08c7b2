//! The defaults of a cluster that grows to three nodes, or is upgraded.

use millrace_cluster::{
    controller::{leadership::min_insync, members},
    metadata::SAFE_DEFAULTS_LEVEL,
};
use millrace_engine::PartitionKey;
use millrace_net::kafka::errors::ResponseError::NotEnoughReplicas;

use super::{create, found, plan, replicas, start};
use crate::scenarios::steps::{leader, poll, reassign, recover, wait_for_isr};

#[test]
fn the_third_node_brings_safe_defaults_to_a_new_cluster_only() {
    for is_new in [true, false] {
        let mut plan = plan(1, "abc", 1);
        plan.founding.retain(|_| is_new);
        let scene = &mut found(plan);
        start(scene, 1);
        let single = create(scene, "single", 1, -1)[0];
        let pair = create(scene, "pair", 1, 2)[0];
        start(scene, 2);
        let late = create(scene, "late", 1, -1)[0];
        assert_eq!(replicas(scene, late).len(), if is_new { 3 } else { 1 });
        let [only] = replicas(scene, single)[..] else {
            panic!("two nodes keep one replica")
        };
        assert!(scene.produce(only, single, "taken").is_ok());

        scene.wait(2_000);
        scene.kill(1);
        wait_for_isr(scene, pair, 1);
        scene.wait(1_000);
        assert_eq!(
            scene.produce(0, pair, "alone").err(),
            is_new.then_some(NotEnoughReplicas)
        );
        let image = scene.cluster.image();
        let (topic, partition) = image.find(&pair.topic, 0).expect("it exists");
        assert_eq!(min_insync(&image, topic, partition), if is_new { 2 } else { 1 });
    }
}

#[test]
fn an_upgraded_cluster_gets_the_defaults_and_its_topics_stay_writable() {
    let mut plan = plan(1, "abcde", 5);
    plan.founding.clear();
    plan.level = SAFE_DEFAULTS_LEVEL - 1;
    let scene = &mut found(plan);
    let [single, pair, triple] =
        [("single", 1), ("pair", 2), ("triple", 3)].map(|(name, n)| create(scene, name, 1, n)[0]);
    for (key, nodes) in [(single, &[0][..]), (pair, &[0, 1]), (triple, &[0, 1, 2])] {
        reassign(scene, key, nodes);
        poll(scene, "the replicas have moved", |scene| {
            replicas(scene, key).into_iter().eq(0..nodes.len())
        });
    }
    let minimum = |scene: &super::Scene, key: PartitionKey| {
        let image = scene.cluster.image();
        let (topic, partition) = image.find(&key.topic, 0).expect("it exists");
        min_insync(&image, topic, partition)
    };

    scene.kill(1);
    scene.kill(2);
    wait_for_isr(scene, triple, 1);
    let refusal = members::raise_level(&scene.cluster.image(), SAFE_DEFAULTS_LEVEL).expect_err("one is in sync");
    assert!(refusal.to_string().contains("a partition of triple"), "{refusal}");

    recover(scene);
    let raise = members::raise_level(&scene.cluster.image(), SAFE_DEFAULTS_LEVEL).expect("all are in sync");
    scene.stage.apply(0, raise).expect("there is a quorum");
    let later = create(scene, "later", 1, -1)[0];
    assert_eq!(
        [single, pair, triple, later].map(|key| minimum(scene, key)),
        [1, 1, 2, 2]
    );
    scene.kill(1);
    scene.kill(2);
    wait_for_isr(scene, pair, 1);
    wait_for_isr(scene, triple, 1);
    poll(scene, "the pair takes a record", |scene| {
        scene.produce(0, pair, "x").is_ok()
    });
    let node = leader(scene, triple);
    assert_eq!(scene.produce(node, triple, "x"), Err(NotEnoughReplicas));
}
