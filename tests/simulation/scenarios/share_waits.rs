//! The backoff and the delay of share groups, to the millisecond.

use std::{cell::RefCell, rc::Rc};

use millrace_cluster::{
    metadata::ConfigResource,
    share::partition::{Holder, Verdict},
};
use millrace_engine::{
    Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use uuid::Uuid;

use super::{
    Scene,
    steps::{fail_over, first_partition, leader, topic_on},
    worker::{self, Worker},
};
use crate::{
    node,
    plan::Plan,
    requests::{self, PRODUCE},
    share_groups::session::{self, Session},
    wire::Wire,
};

const GROUP: &str = "workers";
const JOBS: PartitionKey = first_partition(Uuid::from_u128(88));
const BACKOFF: &str = "share.retry.backoff.ms";
const DELAY: &str = "share.delivery.delay.ms";
/// The most that a due job may wait for an idle worker.
const LATE_MS: i64 = 50;

#[derive(Debug)]
struct Delivery {
    offset: i64,
    at_ms: i64,
}

type Deliveries = Rc<RefCell<Vec<Delivery>>>;

/// A topic with one worker, which releases the jobs below an offset and accepts the others.
struct Queue {
    scene: Scene,
    deliveries: Deliveries,
}

async fn work(wire: Rc<Wire>, failing_below: i64, deliveries: Deliveries) {
    for holder in (2..).map(Holder) {
        wire.sleep(5).await;
        let leader = wire.cluster.leader_of(JOBS);
        let Some(mut session) = leader.and_then(|node| Session::open(&wire, node, GROUP, holder)) else {
            continue;
        };
        while let Some(response) = session.fetch(&[JOBS].into(), 100, 500).await
            && wire.cluster.leader_of(JOBS) == leader
        {
            let runs = session::partitions(response).flat_map(|(_, data)| data.acquired_records);
            let mut verdicts = Vec::new();
            for offset in runs.flat_map(|run| run.first_offset..=run.last_offset) {
                deliveries.borrow_mut().push(Delivery {
                    offset,
                    at_ms: wire.now(),
                });
                let verdict = if offset < failing_below {
                    Verdict::Release
                } else {
                    Verdict::Accept
                };
                verdicts.push((Offset(offset), verdict));
            }
            if verdicts.is_empty() {
                wire.sleep(1).await;
            } else {
                session.acknowledge(JOBS, &verdicts).await;
            }
        }
    }
}

impl Queue {
    fn new(shards: usize, failing_below: i64) -> Self {
        let plan = worker::plan(&[], "").with(topic_on(JOBS, "jobs", &[0, 1, 2], &[]));
        let mut scene = Scene::new(Plan { shards, ..plan });
        drop(Worker::start(&mut scene, GROUP, JOBS));
        let deliveries = Deliveries::default();
        scene
            .wire
            .spawn(work(Rc::clone(&scene.wire), failing_below, Rc::clone(&deliveries)));
        Self { scene, deliveries }
    }

    fn set(&mut self, name: &str, value: i64) {
        let record = node::setting(ConfigResource::Group(GROUP.into()), name, value);
        self.scene.stage.apply(0, vec![record]).expect("there is a quorum");
        self.scene.wait(600);
    }

    /// Returns the jobs' timestamp.
    fn add(&mut self, count: usize) -> i64 {
        let now_ms = self.scene.wire.now();
        self.add_stamped(count, now_ms);
        now_ms
    }

    fn add_stamped(&mut self, count: usize, timestamp: i64) {
        let records = Vec::from_iter((0..count).map(|_| NewRecord {
            key: None,
            value: None,
            timestamp,
        }));
        let request = requests::produce([(JOBS, kafka_batch::build(&records, (-1, -1, -1)))], 1_000);
        let response = self.scene.request(leader(&self.scene, JOBS), PRODUCE, request);
        requests::produced(&response, JOBS).expect("the topic is served");
    }

    fn times(&self, offset: i64) -> Vec<i64> {
        let all = self.deliveries.borrow();
        all.iter()
            .filter(|one| one.offset == offset)
            .map(|one| one.at_ms)
            .collect()
    }

    #[track_caller]
    fn assert_delivered_once(&self, offset: i64, due_ms: i64) {
        let late_ms = Vec::from_iter(self.times(offset).iter().map(|at_ms| at_ms - due_ms));
        assert!(
            matches!(late_ms[..], [0..=LATE_MS]),
            "job {offset} is late by {late_ms:?}"
        );
    }
}

#[test]
fn the_backoff_doubles_up_to_its_maximum_while_other_jobs_go_on() {
    let mut queue = Queue::new(16, 1);
    queue.set(BACKOFF, 200);
    queue.set("share.retry.backoff.max.ms", 500);
    queue.add(1);
    queue.scene.wait(60);
    let added_ms = queue.add(1);
    queue.scene.wait(2_500);
    queue.assert_delivered_once(1, added_ms);
    let times = queue.times(0);
    assert_eq!(times.len(), 5);
    for (pair, backoff_ms) in times.windows(2).zip([200, 400, 500, 500]) {
        assert!((0..=LATE_MS).contains(&(pair[1] - pair[0] - backoff_ms)), "{times:?}");
    }
}

#[test]
fn waiting_jobs_take_no_locks_and_return_when_the_backoff_is_lowered() {
    let mut queue = Queue::new(1, 100);
    queue.set(BACKOFF, 3_600_000);
    queue.set("share.partition.max.record.locks", 100);
    queue.add(100);
    let added_ms = queue.add(1);
    queue.scene.wait(1_000);
    assert_eq!(queue.deliveries.borrow().len(), 101);
    queue.assert_delivered_once(100, added_ms);
    queue.set(BACKOFF, 0);
    queue.scene.wait(2_000);
    assert_eq!(queue.deliveries.borrow().len(), 5 * 100 + 1);
}

#[test]
fn the_next_leader_delivers_each_job_when_its_delay_ends() {
    let mut queue = Queue::new(2, 0);
    queue.set(DELAY, 8_000);
    let added_ms = [0, 7, 130, 400].map(|pause_ms| {
        queue.scene.wait(pause_ms);
        queue.add(1)
    });
    fail_over(&mut queue.scene, 0);
    queue.scene.wait(8_100);
    for (offset, added_ms) in (0..).zip(added_ms) {
        queue.assert_delivered_once(offset, added_ms + 8_000);
    }
}

#[test]
fn a_job_without_a_usable_timestamp_waits_from_its_arrival() {
    let mut queue = Queue::new(1, 0);
    queue.set(DELAY, 700);
    for (offset, timestamp) in (0..).zip([-1, queue.scene.wire.now() + 600_000]) {
        let added_ms = queue.scene.wire.now();
        queue.add_stamped(1, timestamp);
        queue.scene.wait(800);
        queue.assert_delivered_once(offset, added_ms + 700);
    }
}

#[test]
fn delayed_jobs_take_no_memory_and_no_reads_until_the_delay_is_removed() {
    let mut queue = Queue::new(1, 0);
    queue.set(DELAY, 3_600_000);
    let [few, many] = [1, 20].map(|batches| {
        (0..batches).for_each(|_| _ = queue.add(100));
        queue.scene.wait(1_200);
        let shard = queue.scene.cluster.replica(0, JOBS).expect("node 0 leads");
        let partition = shard.context.engine.partition(&JOBS).expect("it has the log");
        [shard.shares.totals().memory_bytes, partition.traffic().read_bytes]
    });
    assert_eq!(few, many);
    assert!(queue.deliveries.borrow().is_empty());
    queue.set(DELAY, 0);
    queue.scene.wait(1_000);
    assert_eq!(queue.deliveries.borrow().len(), 2_100);
}
