//! All nodes die at once, and one disk loses its newest records. That node and another return first,
//! and the third after a while.
//!
//! 1. Every acknowledged record is served in the end, unless only the third node has it.
//! 2. Then the third node sets it aside, or stops and keeps its folder, and says so.

use std::{collections::BTreeMap, path::Path};

use memchr::memmem;
use millrace_engine::{disk::sim::SimRng, format::layout};

use super::super::{
    ALL, has_logged, kill_all, plan,
    topic::{ONE_IN_SYNC, Topic, files_with},
};
use crate::{
    cluster::NODES,
    plan::{DATA, one_of},
    scenarios::{Scene, steps::poll},
    tally::Tally,
};

/// Time after which a leader that may do so leads without the replicas that are down, ms.
const ABSENCE_MS: i64 = 8_000;

pub(super) fn run(seed: u64) -> Result<Tally, String> {
    let rng = &mut SimRng::new(seed);
    let bad = rng.below(NODES as u64) as usize;
    let (early, late) = one_of(
        rng,
        &[(1, 2), (2, 1)].map(|(a, b)| ((bad + a) % NODES, (bad + b) % NODES)),
    );
    let [has_elr, is_early_in_sync, is_snapshot] = [(); 3].map(|()| rng.below(2) == 0);
    let topic = Topic::new(0, "tail", ALL).with(if has_elr { &[] } else { &[ONE_IN_SYNC] });
    let mut plan = plan(seed, &[topic]);
    // The newest records are in the journal alone.
    plan.storage.recent_bytes = 1 << 20;
    plan.storage.journal_slot_bytes = 512 << 10;
    plan.storage.journal_slots = 4;
    let scene = &mut Scene::new(plan);
    topic.lead(scene, one_of(rng, ALL));
    let (copied, end) = (1 + rng.below(20) as i64, 21 + rng.below(20) as i64);
    topic.write(scene, 0..copied);
    scene.take_snapshot(bad);
    if !is_early_in_sync {
        scene.kill(early);
        topic.wait_for_isr(scene, &[bad.min(late), bad.max(late)]);
        // Otherwise the disk also forgets that the ISR has shrunk.
        if rng.below(2) == 0 {
            scene.wait(500);
            scene.take_snapshot(bad);
        }
    }
    topic.write(scene, copied..end);
    // After 5 s every replica has a checkpoint of the high watermark.
    let age_ms = one_of(rng, &[200, 200, 6_000]);
    scene.wait(rng.below(age_ms) as i64);
    match is_snapshot {
        true => assert!(scene.restore_snapshot(bad)),
        false => damage_journal(scene, bad, topic.label(end - 1).as_bytes()),
    }
    kill_all(scene);

    scene.start(bad);
    scene.start(early);
    scene.wait(one_of(rng, &[0, 1_000, ABSENCE_MS, ABSENCE_MS]));
    let mut later = BTreeMap::new();
    if let Some(leader) = topic
        .leader(scene)
        .filter(|node| scene.cluster.serving(*node).is_some())
    {
        later.extend(
            scene
                .produce(leader, topic.key, topic.value(end))
                .map(|offset| (offset.0, end)),
        );
    }
    scene.heal();
    let is_refused = |scene: &Scene| has_logged(scene, late, "have gone on without committed metadata");
    poll(scene, "the last replica is in sync", |scene| {
        scene.cluster.is_healthy() || is_refused(scene)
    });
    if is_refused(scene) {
        let is_kept = |n: &i64| {
            let has =
                |kind| !files_with(scene.host(late), Path::new(DATA), kind, topic.label(*n).as_bytes()).is_empty();
            has("journal") || has("segment")
        };
        assert!(!is_early_in_sync && (0..end).all(|n| is_kept(&n)));
        let mut tally = Tally::default();
        tally.add("folders kept", 1);
        return Ok(tally);
    }

    topic.end_offset(scene);
    let found = BTreeMap::from_iter(
        scene
            .read(topic.key)
            .records
            .into_iter()
            .map(|(at, record)| (at.0, record.value)),
    );
    let is_served = |offset: i64, n: i64| found.get(&offset) == Some(&Some(topic.value(n)));
    assert!(later.into_iter().all(|(offset, n)| is_served(offset, n)));
    let (lost, set_aside) = (
        Vec::from_iter((0..end).filter(|n| !is_served(*n, *n))),
        topic.set_aside(scene, late),
    );
    for n in &lost {
        assert!(!is_early_in_sync, "node {bad} has led without record {n}");
        assert!(set_aside.get(n) == Some(&topic.value(*n)), "record {n} is lost");
        assert!(has_logged(scene, late, "are set aside"));
    }
    let mut tally = Tally::default();
    tally.add(
        if lost.is_empty() {
            "recoveries"
        } else {
            "tails set aside"
        },
        1,
    );
    Ok(tally)
}

/// Kills a node, and flips a bit of these bytes in its journal.
fn damage_journal(scene: &mut Scene, node: usize, bytes: &[u8]) {
    scene.kill(node);
    scene.expect_refusal(node);
    let host = scene.host(node);
    for path in files_with(host, &layout::journal_dir(Path::new(DATA)), "journal", bytes) {
        let position = memmem::find(&host.contents(&path), bytes).expect("the file has the bytes");
        host.flip_bit(&path, position as u64);
    }
}
