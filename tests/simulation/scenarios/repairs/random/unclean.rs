//! Unclean elections, under a transactional producer and a share group.
//!
//! 1. A transaction commits only if the log has all its records.
//! 2. The share group gets exactly the records of the log that it has not accepted.

use millrace_cluster::{metadata::ConfigResource, share::partition::Verdict};
use millrace_engine::{Offset, disk::sim::SimRng};

use super::super::{
    lost_tails::{acquire, append_batch, join, pair},
    start,
    topic::{Election, Topic},
};
use crate::{
    node,
    plan::one_of,
    scenarios::{
        Scene,
        writer::{self, Protocol, Writer},
    },
    tally::Tally,
};

const STEPS: usize = 30;
const JOBS: Topic = pair(0, "jobs");
const CREDITS: Topic = pair(1, "credits");
const GROUP: &str = "workers";
/// Longer than a history, ms.
const TRANSACTION_TIMEOUT_MS: i32 = 600_000;

struct History {
    scene: Scene,
    /// The replica that is down.
    absent: Option<usize>,
    /// The group has accepted the jobs below this offset.
    accepted: i64,
    protocol: Protocol,
    writer: Writer,
    /// The values of the open transaction. `None` after an error, which only an abort ends.
    written: Option<Vec<String>>,
    tally: Tally,
}

pub(super) fn run(seed: u64) -> Result<Tally, String> {
    let rng = &mut SimRng::new(seed);
    let earliest = node::setting(
        ConfigResource::Group(GROUP.into()),
        "share.auto.offset.reset",
        "earliest",
    );
    let mut scene = Scene::new(writer::plan(seed).with([JOBS.founding(), CREDITS.founding(), vec![earliest]].concat()));
    join(&mut scene, GROUP, JOBS);
    let protocol = one_of(rng, &[Protocol::V1, Protocol::V2]);
    let mut history = History {
        writer: Writer::start(&mut scene, "writer", protocol, TRANSACTION_TIMEOUT_MS),
        scene,
        absent: None,
        accepted: 0,
        protocol,
        written: Some(Vec::new()),
        tally: Tally::default(),
    };
    for step in 0..STEPS {
        match (rng.below(10), history.absent) {
            (0, Some(_)) => {
                append_batch(&mut history.scene, JOBS, 1 + rng.below(4) as usize);
                history.consume();
            }
            (0 | 1, _) => append_batch(&mut history.scene, JOBS, 1 + rng.below(4) as usize),
            (2 | 3, _) => history.consume(),
            (4 | 5, _) => history.write(format!("credit {step}")),
            // An unclean election that loses only a marker leaves a hanging transaction.
            (6 | 7, None) => history.commit(),
            (_, None) => history.kill(rng.below(2) as usize),
            (6, Some(absent)) => history.bring_back(absent),
            (_, Some(absent)) => history.elect(absent),
        }
    }
    history.consume();
    Ok(history.tally)
}

impl History {
    fn wait_for_isr(&mut self, isr: &[usize]) {
        [JOBS, CREDITS]
            .iter()
            .for_each(|topic| topic.wait_for_isr(&mut self.scene, isr));
    }

    fn kill(&mut self, node: usize) {
        self.scene.kill(node);
        self.absent = Some(node);
        self.wait_for_isr(&[1 - node]);
    }

    fn bring_back(&mut self, node: usize) {
        start(&mut self.scene, &[node]);
        self.absent = None;
        self.scene
            .until("all replicas are in sync", |world| world.cluster.is_healthy());
    }

    /// The leader dies, and the absent replica leads without what was written since it left.
    fn elect(&mut self, absent: usize) {
        let scene = &mut self.scene;
        scene.kill(1 - absent);
        start(scene, &[absent]);
        for topic in [JOBS, CREDITS] {
            scene.until("there is no leader", |world| {
                world.cluster.leader_of(topic.key).is_none()
            });
            topic.elect(scene, Election::Unclean, absent);
        }
        self.bring_back(1 - absent);
        let end = JOBS.end_offset(&mut self.scene).0;
        self.tally.add("unclean elections", 1);
        self.tally.add("groups moved back", usize::from(end < self.accepted));
        self.accepted = self.accepted.min(end);
    }

    fn consume(&mut self) {
        let end = JOBS.end_offset(&mut self.scene).0;
        if end == self.accepted {
            return;
        }
        let (mut session, offsets) = acquire(&mut self.scene, GROUP, JOBS, end - 1);
        assert_eq!(offsets, Vec::from_iter(self.accepted..end), "the group's records");
        let verdicts = Vec::from_iter(offsets.into_iter().map(|offset| (Offset(offset), Verdict::Accept)));
        let result = self
            .scene
            .run(async move |_| session.acknowledge(JOBS.key, &verdicts).await);
        assert_eq!(result, Some(Ok(())));
        self.accepted = end;
    }

    fn write(&mut self, value: String) {
        let Some(mut written) = self.written.take() else { return };
        if self.writer.write(&mut self.scene, CREDITS.key, &value).is_ok() {
            written.push(value);
            self.written = Some(written);
        }
    }

    fn commit(&mut self) {
        match self.written.replace(Vec::new()) {
            Some(written) if written.is_empty() => {}
            Some(written) if self.writer.end(&mut self.scene, true).is_ok() => {
                let committed = writer::settled(&mut self.scene, CREDITS.key);
                let lost = written
                    .iter()
                    .find(|value| !committed.iter().any(|found| found == *value));
                assert_eq!(lost, None, "a transaction has committed without a record");
                self.tally.add("commits", 1);
            }
            _ => {
                self.writer = Writer::start(&mut self.scene, "writer", self.protocol, TRANSACTION_TIMEOUT_MS);
                self.tally.add("commits refused", 1);
            }
        }
    }
}
