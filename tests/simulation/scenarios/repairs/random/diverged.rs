//! A replica compacts records that an unclean election then loses, and returns while a follower is damaged
//! and the leader may be silent. The repaired follower must serve the last value of each key.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_engine::disk::sim::SimRng;

use super::super::{
    ALL, SCRUBBER_RATE, plan, repairs, start, stop,
    topic::{Election, ONE_IN_SYNC, Part, SMALL_SEGMENTS, Topic, record},
};
use crate::{
    plan::one_of,
    scenarios::{Scene, steps::poll},
    tally::Tally,
};

const DIVERGED: usize = 0;
const DAMAGED: usize = 1;
const LEADER: usize = 2;
const KEYS: i64 = 4;
/// Time in which the cleaner compacts the log, ms.
const CLEANING_MS: i64 = 1_000;
const TOPIC: Topic = Topic::new(0, "keys", &[DIVERGED, DAMAGED]).with(&[
    SMALL_SEGMENTS,
    ONE_IN_SYNC,
    ("cleanup.policy", "compact"),
    ("max.compaction.lag.ms", "200"),
    ("min.cleanable.dirty.ratio", "0"),
]);

fn write(scene: &mut Scene, key: i64, n: i64) -> (Option<Bytes>, Option<Bytes>) {
    let record = record(scene, Some(&key.to_string()), Some(TOPIC.value(n)));
    let entry = (record.key.clone(), record.value.clone());
    TOPIC.append(scene, &[vec![record]]);
    entry
}

pub(super) fn run(seed: u64) -> Result<Tally, String> {
    let (rng, mut tally) = (&mut SimRng::new(seed), Tally::default());
    // The silent leader is not fenced.
    let plan = plan(seed, &[TOPIC]).set("broker.session.timeout.ms", 60_000);
    let scene = &mut Scene::new(
        plan.set(SCRUBBER_RATE, 100_000_000)
            .set("log.scrubber.interval.ms", 300),
    );
    let mut table = BTreeMap::from_iter((0..KEYS).map(|key| write(scene, key, key)));
    stop(scene, &[DAMAGED]);
    for n in KEYS..KEYS + rng.below(8) as i64 {
        write(scene, rng.below(KEYS as u64) as i64, n);
    }
    scene.wait(CLEANING_MS);
    stop(scene, &[DIVERGED]);
    start(scene, &[DAMAGED]);
    TOPIC.elect(scene, Election::Unclean, DAMAGED);
    table.extend((100..101 + rng.below(12) as i64).map(|key| write(scene, key, key)));
    TOPIC.reassign(scene, &[LEADER, DAMAGED, DIVERGED]);
    TOPIC.elect(scene, Election::Preferred, LEADER);
    stop(scene, &[DAMAGED]);
    start(scene, &[DAMAGED]);
    TOPIC.wait_for_isr(scene, &[DAMAGED, LEADER]);
    scene.wait(CLEANING_MS);

    scene.pause(LEADER, one_of(rng, &[0, 15_000, 15_000]));
    start(scene, &[DIVERGED]);
    let part = one_of(rng, &[Part::Header, Part::Payload]);
    TOPIC.damage(scene, DAMAGED, rng.below(KEYS as u64) as i64, part);
    poll(scene, "the damage is repaired", |scene| repairs(scene, &[DAMAGED]) > 0);
    tally.add("repairs", 1);
    scene.heal();
    TOPIC.wait_for_isr(scene, ALL);
    TOPIC.reassign(scene, &[DAMAGED, LEADER, DIVERGED]);
    TOPIC.elect(scene, Election::Preferred, DAMAGED);
    TOPIC.end_offset(scene);
    let records = scene.read(TOPIC.key).records.into_iter();
    let found = BTreeMap::from_iter(records.map(|(_, record)| (record.key, record.value)));
    assert!(found == table, "it has {:?} for {:?}", found.keys(), table.keys());
    Ok(tally)
}
