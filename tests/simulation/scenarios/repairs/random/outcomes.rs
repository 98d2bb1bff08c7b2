//! Transactions that commit or abort, on a compacted topic that does not flush. In even seeds all nodes lose
//! power. In odd seeds markers are damaged on a node whose cleaner is behind the others.
//!
//! Every leader serves exactly the committed values.

use bytes::Bytes;
use memchr::memmem;
use millrace_cluster::metadata::{ConfigResource, NodeId};
use millrace_engine::disk::sim::SimRng;

use super::super::{
    ALL, start, stop,
    topic::{SMALL_SEGMENTS, Topic, files_with, folder_of},
};
use crate::{
    cluster::NODES,
    node,
    plan::one_of,
    scenarios::{
        Scene,
        steps::recover,
        writer::{self, Protocol, Writer},
    },
    tally::Tally,
};

const TRANSACTIONS: usize = 6;
/// Longer than a history, ms.
const TRANSACTION_TIMEOUT_MS: i32 = 600_000;
const TOPIC: Topic = Topic::new(0, "outcomes", ALL).with(&[
    SMALL_SEGMENTS,
    ("durability", "written"),
    ("cleanup.policy", "compact"),
    ("max.compaction.lag.ms", "200"),
    ("min.cleanable.dirty.ratio", "0"),
]);

pub(super) fn run(seed: u64) -> Result<Tally, String> {
    let (rng, mut tally) = (&mut SimRng::new(seed), Tally::default());
    let (bad, loses_power) = (one_of(rng, ALL), seed.is_multiple_of(2));
    let no_cleaner = node::setting(
        ConfigResource::Broker(Some(NodeId(bad as i32))),
        "log.cleaner.enable",
        false,
    );
    let scene = &mut Scene::new(writer::plan(seed).with(TOPIC.founding()).with(vec![no_cleaner]));
    let protocol = one_of(rng, &[Protocol::V1, Protocol::V2]);
    let mut writer = Writer::start(scene, "writer", protocol, TRANSACTION_TIMEOUT_MS);
    let mut committed: Vec<Bytes> = Vec::new();
    for transaction in 0..TRANSACTIONS {
        let values = Vec::from_iter((0..=rng.below(3)).map(|n| format!("<{transaction} {n}>")));
        for value in &values {
            assert_eq!(writer.write(scene, TOPIC.key, value), Ok(()));
        }
        if loses_power && rng.below(2) == 0 {
            (0..NODES).for_each(|node| scene.cut_power(node));
            recover(scene);
            tally.add("power cuts", 1);
        }
        let commits = rng.below(2) == 0;
        assert_eq!(writer.end(scene, commits), Ok(()));
        committed.extend(values.iter().filter(|_| commits).cloned().map(Bytes::from));
        scene.wait(rng.below(1_500) as i64);
        if !loses_power && rng.below(2) == 0 {
            writer::settled(scene, TOPIC.key);
            let last = values.last().expect("one at least");
            tally.add("markers damaged", usize::from(damage_next_header(scene, bad, last)));
            TOPIC.lead(scene, bad);
        }
        // A fetch stops at damage until the repair is done.
        TOPIC.end_offset(scene);
        scene.read(TOPIC.key);
        assert_eq!(writer::settled(scene, TOPIC.key), committed);
    }
    Ok(tally)
}

/// Restarts a node with a flipped bit in the header of the batch that follows a value. False if that batch is in
/// another segment.
fn damage_next_header(scene: &mut Scene, node: usize, value: &str) -> bool {
    stop(scene, &[node]);
    let host = scene.host(node);
    let segments = files_with(host, &folder_of(TOPIC.key), "segment", value.as_bytes());
    let flipped = segments.first().and_then(|segment| {
        let content = host.contents(segment);
        let value = memmem::find(&content, value.as_bytes())?;
        let header = value + memmem::find(&content[value..], b"MRB1")?;
        host.flip_bit(segment, header as u64 + 40);
        Some(())
    });
    start(scene, &[node]);
    flipped.is_some()
}
