//! Where new partitions go.

use std::collections::BTreeSet;

use millrace_cluster::{
    controller::load,
    metadata::{NodeId, load::NodeLoad},
};
use millrace_net::kafka::messages::{CreatePartitionsRequest, create_partitions::CreatePartitionsTopic};

use super::{Scene, create, plan, replicas};

fn publish(scene: &mut Scene, node: i32, load: NodeLoad) {
    let records = load::publish(&scene.cluster.image(), NodeId(node), load);
    scene.stage.apply(0, records).expect("there is a quorum");
}

#[test]
fn small_topics_avoid_the_fullest_or_else_the_busiest_node_and_do_not_all_go_to_the_best() {
    for (free, avoided) in [
        ([90, 60, 30], 2),
        ([96, 96, 95], 0),
        ([40, 40, 35], 0),
        ([60, 58, 57], 0),
    ] {
        let scene = &mut Scene::new(plan(1, "abc", 3));
        for (node, rate) in [9_000_000, 3_000_000, 0].into_iter().enumerate() {
            publish(scene, node as i32, NodeLoad::new(free[node], rate));
        }
        let mut counts = [0; 3];
        for index in 0..30 {
            let key = create(scene, &format!("t{index}"), 1, 1)[0];
            replicas(scene, key).into_iter().for_each(|node| counts[node] += 1);
        }
        assert!(
            (0..3).all(|node| (counts[node] == 0) == (node == avoided)),
            "{counts:?}"
        );
    }
}

#[test]
fn added_partitions_continue_where_their_topic_has_stopped() {
    let scene = &mut Scene::new(plan(1, "abc", 3));
    publish(scene, 0, NodeLoad::new(30, 0));
    publish(scene, 1, NodeLoad::new(60, 0));
    for name in ["a", "b", "c", "d", "e", "f"] {
        create(scene, name, 1, 1);
        let topics = vec![CreatePartitionsTopic {
            name: name.into(),
            count: 3,
            assignments: None,
        }];
        scene.request(
            0,
            1,
            CreatePartitionsRequest {
                topics,
                ..Default::default()
            },
        );
        scene.wait(10);
        let image = scene.cluster.image();
        let partitions = &image.topic(name).expect("it exists").partitions;
        assert_eq!(
            BTreeSet::from_iter(partitions.iter().map(|state| state.leader)).len(),
            3
        );
    }
}

#[test]
fn new_partitions_avoid_a_crowded_disk_unless_they_need_its_rack() {
    let scene = &mut Scene::new(plan(1, "abcc", 3));
    for (free, factor, expected) in [
        (16, 1, &[0, 1, 2, 3][..]),
        (14, 1, &[0, 3]),
        (18, 3, &[0, 1, 3]),
        (19, 3, &[0, 1, 2, 3]),
    ] {
        for node in [1, 2] {
            publish(scene, node, NodeLoad::new(free, 0));
        }
        let keys = create(scene, &format!("t{free}"), 4, factor);
        let used = BTreeSet::from_iter(keys.into_iter().flat_map(|key| replicas(scene, key)));
        assert_eq!(Vec::from_iter(used), expected, "with {free} % free");
    }
}
