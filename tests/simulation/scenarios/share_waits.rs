//! The backoff and the delay of share groups, to the millisecond.

use std::{cell::RefCell, rc::Rc};

use millrace_cluster::{
    metadata::ConfigResource,
    share::{
        partition::{Holder, Verdict},
        state::{DeliveryState, StateBatch, Update},
    },
};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    host::Host,
    kafka_batch::{self, NewRecord},
};
use uuid::Uuid;

use super::{
    Scene,
    steps::{fail_over, first_partition, leader, poll, swap_cores, topic_on},
    worker::{self, Worker},
};
use crate::{
    coordinator_faults, node,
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

/// A topic and its share group.
struct Queue {
    scene: Scene,
    deliveries: Deliveries,
}

async fn work(wire: Rc<Wire>, is_failing: fn(i64) -> bool, deliveries: Deliveries) {
    for holder in (2..).map(Holder) {
        wire.sleep(5).await;
        let leader = wire.cluster.leader_of(JOBS);
        let Some(mut session) = leader.and_then(|node| Session::open(&wire, node, GROUP, holder)) else {
            continue;
        };
        while let Some(response) = session.fetch(&[JOBS].into(), 1_000, 500).await
            && wire.cluster.leader_of(JOBS) == leader
        {
            let runs = session::partitions(response).flat_map(|(_, data)| data.acquired_records);
            let mut verdicts = Vec::new();
            for offset in runs.flat_map(|run| run.first_offset..=run.last_offset) {
                deliveries.borrow_mut().push(Delivery {
                    offset,
                    at_ms: wire.now(),
                });
                let verdict = if is_failing(offset) {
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

fn plan() -> Plan {
    worker::plan(&[], "").with(topic_on(JOBS, "jobs", &[0, 1, 2], &[]))
}

impl Queue {
    /// With one worker, which releases the failing jobs and accepts the others.
    fn new(shards: usize, is_failing: fn(i64) -> bool) -> Self {
        let mut queue = Self::without_workers(Plan { shards, ..plan() });
        queue.start_worker(is_failing);
        queue
    }

    fn without_workers(plan: Plan) -> Self {
        let mut scene = Scene::new(plan);
        drop(Worker::start(&mut scene, GROUP, JOBS));
        let deliveries = Deliveries::default();
        Self { scene, deliveries }
    }

    fn start_worker(&mut self, is_failing: fn(i64) -> bool) {
        let wire = &self.scene.wire;
        wire.spawn(work(Rc::clone(wire), is_failing, Rc::clone(&self.deliveries)));
    }

    /// Runs a worker that fetches once, and releases the first job in the request that closes its session. Returns the
    /// number of jobs that it has got.
    fn visit(&mut self) -> i64 {
        let mut session =
            Session::open(&self.scene.wire, leader(&self.scene, JOBS), GROUP, Holder(1)).expect("it runs");
        self.scene.run(async move |_| {
            let response = session.fetch(&[JOBS].into(), 100, 500).await.expect("a response");
            let runs = Vec::from_iter(session::partitions(response).flat_map(|(_, data)| data.acquired_records));
            if let Some(first) = runs.first() {
                session.close_next();
                let released = [(Offset(first.first_offset), Verdict::Release)];
                assert_eq!(session.acknowledge(JOBS, &released).await, Some(Ok(())));
            }
            runs.iter().map(|run| run.last_offset - run.first_offset + 1).sum()
        })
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
    let mut queue = Queue::new(16, |offset| offset == 0);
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
    let mut queue = Queue::new(1, |offset| offset < 100);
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
    let mut queue = Queue::new(2, |_| false);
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
    let mut queue = Queue::new(1, |_| false);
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
    let mut queue = Queue::new(1, |_| false);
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

#[test]
fn the_jobs_that_a_closing_worker_releases_or_leaves_do_not_wait() {
    let mut queue = Queue::without_workers(plan());
    queue.set(BACKOFF, 3_600_000);
    queue.add(3);
    assert_eq!(queue.visit(), 3);
    assert_eq!(queue.visit(), 3);
    // Long enough for an idle share partition to be dropped.
    queue.scene.wait(62_000);
    assert_eq!(queue.visit(), 3);
}

#[test]
fn a_new_leader_or_core_begins_a_backoff_again() {
    let mut queue = Queue::new(2, |offset| offset == 0);
    queue.set(BACKOFF, 10_000);
    queue.add(1);
    queue.scene.wait(500);
    fail_over(&mut queue.scene, 0);
    queue.scene.wait(1_000);
    let moving_ms = queue.scene.wire.now();
    swap_cores(&mut queue.scene, &[JOBS]);
    let moved_ms = queue.scene.wire.now();
    queue.scene.wait(10_500);
    let times = queue.times(0);
    assert_eq!(times.len(), 2, "{times:?}");
    assert!(
        (moving_ms..moved_ms + LATE_MS).contains(&(times[1] - 10_000)),
        "{times:?}"
    );
}

#[test]
fn a_periodic_worker_gets_the_jobs_that_have_waited_since_its_last_run() {
    let mut queue = Queue::without_workers(plan());
    queue.set(BACKOFF, 4_000);
    queue.set(DELAY, 4_000);
    queue.add_stamped(2, queue.scene.wire.now() + 600_000);
    assert_eq!(queue.visit(), 0);
    queue.scene.wait(70_000);
    assert_eq!(queue.visit(), 2);
    queue.scene.wait(70_000);
    let shard = queue.scene.cluster.replica(0, JOBS).expect("node 0 leads");
    assert_eq!(shard.shares.totals().partitions, 0);
    assert_eq!(queue.visit(), 2);
}

#[test]
fn a_state_that_exceeds_a_call_survives_a_snapshot_and_a_failover() {
    const COUNT: usize = 40_000;
    let mut queue = Queue::without_workers(plan().set("memory", 256 << 20));
    queue.set(BACKOFF, 3_600_000);
    queue.start_worker(|offset| offset % 2 == 0);
    (0..COUNT / 1_000).for_each(|_| _ = queue.add(1_000));
    let deliveries = Rc::clone(&queue.deliveries);
    poll(&mut queue.scene, "all jobs are delivered", |_| {
        deliveries.borrow().len() == COUNT
    });
    queue.scene.wait(200);
    for member in (0..3).flat_map(|node| queue.scene.cluster.shards(node)) {
        let host = member.context.host.clone();
        host.spawn(coordinator_faults::snapshot(member));
    }
    queue.scene.wait(500);
    fail_over(&mut queue.scene, 0);
    queue.add(2);
    poll(&mut queue.scene, "the new jobs are delivered", |_| {
        deliveries.borrow().len() > COUNT
    });
    queue.scene.wait(200);
    assert_eq!(deliveries.borrow().len(), COUNT + 2);
    let shard = queue
        .scene
        .cluster
        .replica(leader(&queue.scene, JOBS), JOBS)
        .expect("it leads");
    assert_eq!(shard.shares.jobs(|_| true)[0].jobs.in_backoff, COUNT as u64 / 2 + 1);
}

#[test]
fn waiting_jobs_leave_memory_for_other_groups() {
    let mut queue = Queue::without_workers(plan());
    queue.set(BACKOFF, 3_600_000);
    queue.start_worker(|_| true);
    (0..100).for_each(|_| _ = queue.add(1_000));
    queue.scene.wait(5_000);
    let totals = queue
        .scene
        .cluster
        .replica(0, JOBS)
        .expect("node 0 leads")
        .shares
        .job_totals();
    assert!((50_000..100_000).contains(&queue.deliveries.borrow().len()));
    assert!(totals.waiting_bytes < (64 << 20) / 16 / 10 * 8, "{totals:?}");
    let reports = queue
        .scene
        .cluster
        .replica(0, JOBS)
        .expect("node 0 leads")
        .shares
        .jobs(|_| true);
    let problems = Vec::from_iter(reports[0].problems());
    assert!(problems[0].contains("workers gets no new jobs"), "{problems:?}");
    assert_eq!(queue.scene.logged(0, "will soon get no new jobs").len(), 1);
    assert_eq!(queue.scene.logged(0, "gets no new jobs").len(), 1);
    let mut other = Worker::start(&mut queue.scene, "others", JOBS);
    assert_eq!(other.take(&mut queue.scene).len(), 1_000);
}

#[test]
fn waiting_jobs_stop_while_the_coordinator_is_short_of_memory_and_go_on_afterwards() {
    let mut queue = Queue::without_workers(plan());
    let names = || (0..55).map(|number| format!("{number:030000}"));
    let store = Rc::clone(&queue.scene.cluster.replica(0, JOBS).expect("node 0 leads").share_store);
    let filling = Rc::clone(&store);
    queue.scene.run(async move |_| {
        for name in names() {
            assert_eq!(filling.initialize(&name, &[(JOBS, Some(0))]).await, [Ok(())]);
        }
    });
    queue.set(BACKOFF, 3_600_000);
    queue.start_worker(|_| true);
    (0..10).for_each(|_| _ = queue.add(1_000));
    queue.scene.wait(7_000);
    assert_eq!(queue.deliveries.borrow().len(), 8_000);
    queue.scene.run(async move |_| {
        for name in names() {
            assert_eq!(store.delete(&name, &[JOBS]).await, [Ok(())]);
        }
    });
    queue.scene.wait(6_000);
    assert_eq!(queue.deliveries.borrow().len(), 10_000);
}

#[test]
fn waiting_jobs_that_exceed_their_memory_stop_no_other_group() {
    let mut queue = Queue::without_workers(plan());
    queue.set(BACKOFF, 3_600_000);
    (0..100).for_each(|_| _ = queue.add(1_000));
    // As after a failover, the leader loads more than it would have let accumulate.
    let store = Rc::clone(&queue.scene.cluster.replica(0, JOBS).expect("node 0 leads").share_store);
    queue.scene.run(async move |_| {
        let stored = store.read(GROUP, JOBS, LeaderEpoch(1)).await.expect("a state");
        let failed = StateBatch {
            first_offset: 0,
            last_offset: 98_999,
            state: DeliveryState::Available,
            delivery_count: 1,
        };
        let update = Update {
            state_epoch: stored.state_epoch,
            leader_epoch: 1,
            start_offset: 0,
            batches: vec![failed],
        };
        assert_eq!(store.write(GROUP, JOBS, update).await, Ok(()));
    });
    assert_eq!(queue.visit(), 0);
    let totals = queue
        .scene
        .cluster
        .replica(0, JOBS)
        .expect("node 0 leads")
        .shares
        .job_totals();
    assert!(totals.waiting_bytes > (64 << 20) / 16, "{totals:?}");
    let mut other = Worker::start(&mut queue.scene, "others", JOBS);
    assert_eq!(other.take(&mut queue.scene).len(), 1_000);
}
