//! The defaults of a cluster that grows to three nodes.

use millrace_cluster::controller::leadership::min_insync;
use millrace_net::kafka::errors::ResponseError::NotEnoughReplicas;

use super::{create, found, plan, replicas, start};
use crate::scenarios::steps::wait_for_isr;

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
