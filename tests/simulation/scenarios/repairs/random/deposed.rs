//! An operator moves a partition's leadership while one node is cut off from the others, and so misses the
//! change. No node may report an end of the log that is before an acknowledged record.

use std::time::Duration;

use millrace_engine::disk::sim::SimRng;

use super::super::{ALL, plan, topic::Topic};
use crate::{
    cluster::NODES,
    plan::one_of,
    scenarios::{Scene, steps::latest_offset},
    tally::Tally,
};

const STEPS: usize = 4;
/// The default, so that a lease outlasts the changes.
const SESSION_MS: i64 = 3_000;
const OUTAGE_MS: i64 = 1_500;
const TOPIC: Topic = Topic::new(0, "moved", ALL);

pub(super) fn run(seed: u64) -> Result<Tally, String> {
    let (rng, mut tally) = (&mut SimRng::new(seed), Tally::default());
    let scene = &mut Scene::new(plan(seed, &[TOPIC]).set("broker.session.timeout.ms", SESSION_MS));
    for _ in 0..STEPS {
        TOPIC.lead(scene, one_of(rng, ALL));
        let leader = TOPIC.leader(scene).expect("it has responded");
        let any = one_of(rng, ALL);
        let (isolated, mut acknowledged) = (one_of(rng, &[leader, leader, any]), TOPIC.end_offset(scene).0);
        (0..NODES).for_each(|other| scene.cluster.network.cut_for(isolated, other, OUTAGE_MS));
        let until = scene.now + OUTAGE_MS;
        let operator = scene.cluster.serving((isolated + 1) % NODES).expect("it runs");
        let [is_deposed_first, is_removed] = one_of(rng, &[[true, false], [false, true], [true, true]]);
        if is_deposed_first {
            scene.admin.prefer_leader(&operator, TOPIC.key, (leader + 1) % NODES);
            scene.wait(50);
        }
        if is_removed {
            (scene.admin).remove_replica(&operator, TOPIC.key, leader, Duration::from_millis(OUTAGE_MS as u64));
        }
        while scene.now < until {
            scene.wait(50);
            if let Some(successor) = TOPIC.leader(scene).filter(|node| *node != leader)
                && let Ok(offset) = scene.produce(successor, TOPIC.key, "x")
            {
                acknowledged = offset.0 + 1;
            }
            for node in 0..NODES {
                if let Ok(end) = latest_offset(scene, node, TOPIC.key) {
                    assert!(end >= acknowledged, "node {node} reports {end} after {acknowledged}");
                    let is_deposed = TOPIC.leader(scene) != Some(node);
                    tally.add("responses of deposed leaders", usize::from(is_deposed));
                }
            }
        }
        scene.until("the replicas are back", |world| {
            world.admin.is_idle() && world.cluster.is_healthy()
        });
    }
    Ok(tally)
}
