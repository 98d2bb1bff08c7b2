//! Where new partitions go.

use std::collections::BTreeSet;

use millrace_cluster::{controller::crowding, metadata::NodeId};
use millrace_net::kafka::messages::{CreatePartitionsRequest, create_partitions::CreatePartitionsTopic};

use super::{Scene, create, plan, replicas};

#[test]
fn added_partitions_continue_where_their_topic_has_stopped() {
    let scene = &mut Scene::new(plan(1, "abc", 3));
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
        (19, 3, &[0, 1, 3]),
        (20, 3, &[0, 1, 2, 3]),
    ] {
        let marks = [1, 2].map(|node| crowding::mark(&scene.cluster.image(), NodeId(node), free, 100));
        scene
            .stage
            .apply(0, marks.into_iter().flatten().collect())
            .expect("there is a quorum");
        let keys = create(scene, &format!("t{free}"), 4, factor);
        let used = BTreeSet::from_iter(keys.into_iter().flat_map(|key| replicas(scene, key)));
        assert_eq!(Vec::from_iter(used), expected, "with {free} % free");
    }
}
