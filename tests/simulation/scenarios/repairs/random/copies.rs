//! Two replicas have damage that no scrubber pass finds, while followers fail and are copied again.
//! Each record stays sound on one of them, so a consumer must get all in the end.

use std::path::Path;

use millrace_engine::{LeaderEpoch, Offset, disk::sim::SimRng, host::Host};
use millrace_net::kafka::errors::ResponseError;

use super::super::{
    EMPTIED, block_path, plan, poll, repairs, start, stop,
    topic::{ONE_IN_SYNC, Part, SMALL_SEGMENTS, Topic, folder_of, record},
};
use crate::{
    plan::one_of,
    requests::{self, FETCH},
    scenarios::Scene,
    tally::Tally,
};

const STEPS: usize = 30;
const TOPIC: Topic = Topic::new(0, "pair", &[0, 1]).with(&[SMALL_SEGMENTS, ONE_IN_SYNC]);
/// A value of this size begins a new segment, and bypasses the journal.
const LARGE_BYTES: usize = 20_000;
/// Time in which a node saves the damage that it has found, ms.
const BOOKMARK_MS: i64 = 1_500;

pub(super) fn run(seed: u64) -> Result<Tally, String> {
    let (rng, mut tally) = (&mut SimRng::new(seed), Tally::default());
    let scene = &mut Scene::new(plan(seed, &[TOPIC]));
    let mut values = Vec::new();
    for _ in 0..STEPS {
        let (node, end) = (one_of(rng, TOPIC.replicas), values.len() as i64);
        match rng.below(10) {
            0..=3 if end > 0 => {
                let n = rng.below(end as u64) as i64;
                let node = n as usize % 2;
                if TOPIC.segments_with(scene, node, n).len() == 1 {
                    TOPIC.damage(scene, node, n, Part::Payload);
                    tally.add("records damaged", 1);
                    if rng.below(4) == 0 && find_damage_alone(scene, node, n) {
                        expect_repair_after_restart(scene, node);
                        tally.add("repairs after a restart", 1);
                    }
                }
            }
            4 => restart(scene, node),
            5 => TOPIC.lead(scene, node),
            6 => {
                values.push(TOPIC.padded_value(end, LARGE_BYTES));
                fail_follower(scene, end);
            }
            _ => {
                let numbers = end..end + 1 + rng.below(8) as i64;
                values.extend(numbers.clone().map(|n| TOPIC.value(n)));
                TOPIC.write(scene, numbers);
            }
        }
    }
    for node in TOPIC.replicas {
        tally.add("followers emptied", scene.logged(*node, EMPTIED).len());
    }
    for node in TOPIC.replicas {
        restart(scene, *node);
        TOPIC.lead(scene, *node);
        TOPIC.assert_values(scene, (0..).zip(values.iter().cloned()));
    }
    Ok(tally)
}

fn restart(scene: &mut Scene, node: usize) {
    stop(scene, &[node]);
    start(scene, &[node]);
    TOPIC.wait_for_isr(scene, TOPIC.replicas);
}

/// Has a consumer read record `n` from a node while the other replica is down. Returns whether the node has found
/// damage; if not, the other replica is back.
fn find_damage_alone(scene: &mut Scene, node: usize, n: i64) -> bool {
    restart(scene, node);
    stop(scene, &[1 - node]);
    TOPIC.end_offset(scene);
    scene.request(node, FETCH, requests::fetch(TOPIC.key, LeaderEpoch::NONE, Offset(n), 1));
    scene.wait(BOOKMARK_MS);
    let shard = scene.cluster.replica(node, TOPIC.key).expect("it runs");
    let is_found = !shard.context.engine.damaged_partitions().is_empty();
    if !is_found {
        start(scene, &[1 - node]);
        TOPIC.wait_for_isr(scene, TOPIC.replicas);
    }
    is_found
}

/// Damage that a node knows is repaired after its restart, although nothing reads the records again.
fn expect_repair_after_restart(scene: &mut Scene, node: usize) {
    stop(scene, &[node]);
    start(scene, TOPIC.replicas);
    TOPIC.wait_for_isr(scene, TOPIC.replicas);
    poll(scene, "the known damage is repaired", |scene| {
        repairs(scene, &[node]) > 0
    });
}

/// Appends record `n`, whose segment the follower cannot create.
fn fail_follower(scene: &mut Scene, n: i64) {
    TOPIC.end_offset(scene);
    let follower = 1 - TOPIC.leader(scene).expect("it has responded");
    let epoch = TOPIC.partition(scene).leader_epoch;
    let segment = folder_of(TOPIC.key).join(format!("{n:020}.segment"));
    block_path(scene, follower, &segment);
    let batch = vec![record(scene, None, Some(TOPIC.padded_value(n, LARGE_BYTES)))];
    if let Err(error) = TOPIC.try_append(scene, &[batch]) {
        // The leader begins a new epoch before the follower is emptied, which ends a request that still waits.
        assert_eq!(error, ResponseError::NotLeaderOrFollower);
        assert_eq!(TOPIC.leader(scene), Some(1 - follower));
        assert!(TOPIC.partition(scene).leader_epoch > epoch);
    }
    let elsewhere = Path::new("/").join(format!("elsewhere-{n}"));
    (scene.host(follower).rename(&segment, &elsewhere)).expect("the folder exists");
    TOPIC.wait_for_isr(scene, TOPIC.replicas);
    // A second failure in one process would be left alone for 10 minutes.
    restart(scene, follower);
}
