//! A compacted topic whose replicas are away, removed and added again, while tombstones and idle
//! producers expire.
//!
//! 1. Every leader serves the last value of each key, and no deleted key.
//! 2. No leader refuses a producer's next sequence number.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use millrace_engine::{disk::sim::SimRng, kafka_batch};

use super::super::{
    ALL, plan, start, stop,
    topic::{Election, ONE_IN_SYNC, SMALL_SEGMENTS, TIMEOUT_MS, Topic, record},
};
use crate::{
    plan::one_of,
    requests::{self, PRODUCE},
    scenarios::{
        Scene,
        steps::{poll, to_leader},
    },
    tally::Tally,
};

const STEPS: i64 = 40;
const KEYS: [&str; 3] = ["a", "b", "c"];
const PRODUCERS: usize = 4;
/// Time after which an idle producer expires, ms.
const EXPIRATION_MS: i64 = 1_000;
/// Time between two searches for expired producers, ms. It is above the 10 s for which a new leader has a producer
/// send its earlier batches again, so the leader then decides on what it has copied.
const EXPIRATION_CHECK_MS: i64 = 13_000;
const TOPIC: Topic = Topic::new(0, "keys", ALL).with(&[
    SMALL_SEGMENTS,
    ONE_IN_SYNC,
    ("cleanup.policy", "compact"),
    ("delete.retention.ms", "0"),
    ("max.compaction.lag.ms", "200"),
    ("min.cleanable.dirty.ratio", "0"),
]);

struct History {
    scene: Scene,
    table: BTreeMap<Bytes, Bytes>,
    /// The next sequence number of each producer.
    sequences: [i32; PRODUCERS],
    /// The node that has no replica.
    absent: Option<usize>,
    tally: Tally,
}

pub(super) fn run(seed: u64) -> Result<Tally, String> {
    let rng = &mut SimRng::new(seed);
    let mut plan = plan(seed, &[TOPIC]);
    plan.storage.producer_expiration_ms = EXPIRATION_MS;
    plan.storage.retention_check = Duration::from_millis(EXPIRATION_CHECK_MS as u64);
    let mut history = History {
        scene: Scene::new(plan),
        table: BTreeMap::new(),
        sequences: [0; PRODUCERS],
        absent: None,
        tally: Tally::default(),
    };
    for step in 0..STEPS {
        let node = one_of(rng, ALL);
        match (rng.below(10), history.absent) {
            (0..=5, _) => {
                let value = (rng.below(3) > 0).then(|| TOPIC.value(step));
                history.write(0, one_of(rng, &KEYS), value);
            }
            (6, _) => history.scene.wait(rng.below(2 * EXPIRATION_MS as u64) as i64),
            (7, _) => history.scene.wait(rng.below(EXPIRATION_CHECK_MS as u64) as i64),
            (_, None) => history.remove(node, rng.below(3) > 0),
            (_, Some(absent)) => {
                history.bring_back(absent);
                // The other producers are idle otherwise. A key that is written once keeps its batch in the log.
                for producer in 1..PRODUCERS {
                    let once = format!("{step} of {producer}");
                    for key in [&once, KEYS[0]].into_iter().filter(|_| rng.below(4) > 0) {
                        history.write(producer, key, Some(TOPIC.value(step)));
                    }
                }
            }
        }
    }
    Ok(history.tally)
}

impl History {
    fn write(&mut self, producer: usize, key: &str, value: Option<Bytes>) {
        let records = [record(&self.scene, Some(key), value.clone())];
        let batch = kafka_batch::build(&records, (producer as i64, 0, self.sequences[producer]));
        let request = (PRODUCE, requests::produce([(TOPIC.key, batch)], TIMEOUT_MS));
        let response = to_leader(&mut self.scene, TOPIC.key, request, |response| {
            response.responses[0].partition_responses[0].error_code
        });
        assert_eq!(response.err(), None, "producer {producer} of {:?}", self.sequences);
        self.sequences[producer] += 1;
        match value {
            Some(value) => self.table.insert(key.to_owned().into(), value),
            None => self.table.remove(key.as_bytes()),
        };
    }

    /// Removes a node's replica. A node that is down by then keeps its files.
    fn remove(&mut self, node: usize, is_down: bool) {
        if is_down {
            stop(&mut self.scene, &[node]);
            self.tally.add("absences", 1);
        }
        let others = Vec::from_iter(ALL.iter().copied().filter(|other| *other != node));
        TOPIC.reassign(&mut self.scene, &others);
        poll(&mut self.scene, "the replica is removed", |scene| {
            TOPIC.partition(scene).replicas.len() == others.len()
        });
        self.absent = Some(node);
    }

    /// Adds the replica again before its node starts, and reads the table from it.
    fn bring_back(&mut self, node: usize) {
        let scene = &mut self.scene;
        let mut order = ALL.to_vec();
        order.sort_by_key(|replica| *replica != node);
        TOPIC.reassign(scene, &order);
        start(scene, &[node]);
        TOPIC.wait_for_isr(scene, ALL);
        TOPIC.elect(scene, Election::Preferred, node);
        TOPIC.end_offset(scene);
        let records = scene.read(TOPIC.key).records.into_iter();
        let last = BTreeMap::from_iter(records.map(|(_, record)| (record.key, record.value)));
        let found = BTreeMap::from_iter(last.into_iter().filter_map(|(key, value)| key.zip(value)));
        assert!(
            found == self.table,
            "node {node} has {:?} for {:?}",
            found.keys(),
            self.table.keys()
        );
        self.absent = None;
        self.tally.add("replicas added", 1);
    }
}
