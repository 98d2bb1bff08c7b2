//! Records that workers reject, while the dead-letter topic is elsewhere, missing, unfit or down, or the group names
//! none.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_cluster::{
    access::letter_topics::own_topic,
    metadata::{ConfigResource, MetadataRecord},
    share::{dead_letters::ACCEPTS, partition::Verdict},
};
use millrace_engine::PartitionKey;
use uuid::Uuid;

use super::{
    Scene,
    steps::{first_partition, freeze, name_of, recover, topic_on, wait_for_isr},
    worker::{self, Worker},
};
use crate::{
    coordinator_faults::internal_topics,
    node::{self, key},
    plan::Plan,
};

const GROUP: &str = "workers";
const LETTERS: PartitionKey = first_partition(Uuid::from_u128(20));
const LETTERS_NAME: &str = "dlq.jobs";
const JOBS: [&str; 2] = ["job 0", "job 1"];
/// The leader of the jobs' partition, and the only node that has the letters' topic.
const SENDER: usize = 0;
const RECEIVER: usize = 1;
/// How long the obstacles last.
const OUTAGE_MS: i64 = 35_000;

fn with_letters(groups: &[&str], configs: &[(&str, &str)]) -> Plan {
    worker::plan(groups, LETTERS_NAME).with(topic_on(LETTERS, LETTERS_NAME, &[RECEIVER as i32], configs))
}

/// `source` has [`JOBS`], without keys.
fn with_jobs(plan: Plan, source: PartitionKey) -> Scene {
    let mut scene = Scene::new(plan);
    for job in JOBS {
        scene.produce(SENDER, source, job).expect("appended");
    }
    scene
}

fn reject_jobs(scene: &mut Scene, worker: &mut Worker) {
    assert_eq!(worker.take(scene), [0, 1]);
    assert_eq!(worker.acknowledge(scene, &[0, 1], Verdict::Reject), Ok(()));
}

/// A new group rejects the jobs, and finishes them.
fn reject_and_finish(scene: &mut Scene, source: PartitionKey) {
    let mut worker = Worker::start(scene, GROUP, source);
    reject_jobs(scene, &mut worker);
    worker.wait_for_start(scene, 2);
}

fn values(scene: &mut Scene, key: PartitionKey) -> Vec<Bytes> {
    let records = scene.read(key).records.into_iter();
    records.map(|(_, record)| record.value.unwrap_or_default()).collect()
}

#[test]
fn letters_reach_a_topic_on_another_node() {
    let scene = &mut with_jobs(with_letters(&[GROUP], &[(ACCEPTS, "true")]), key(0));
    reject_and_finish(scene, key(0));
    assert_eq!(values(scene, LETTERS), JOBS);
}

#[test]
fn letters_reach_a_topic_that_is_created_for_them() {
    let plan = worker::plan(&[GROUP], LETTERS_NAME).set("errors.deadletterqueue.auto.create.topics.enable", true);
    let scene = &mut with_jobs(plan, key(0));
    reject_and_finish(scene, key(0));
    let created = scene
        .cluster
        .image()
        .topic(LETTERS_NAME)
        .expect("it was created")
        .key(0);
    assert_eq!(values(scene, created), JOBS);
}

/// The values in the own dead-letter topic of `source`.
fn own_letters(scene: &mut Scene, source: PartitionKey) -> Vec<Bytes> {
    let name = own_topic(&name_of(scene, source));
    let letters = scene.cluster.image().topic(&name).expect("it was created").key(0);
    values(scene, letters)
}

fn of_letters(name: &str, value: &str) -> Vec<MetadataRecord> {
    vec![node::setting(ConfigResource::Topic(LETTERS_NAME.into()), name, value)]
}

#[test]
fn a_group_without_settings_has_letters_with_copies() {
    let scene = &mut with_jobs(Plan::new(1).with(internal_topics(1, 1)), key(0));
    reject_and_finish(scene, key(0));
    assert_eq!(own_letters(scene, key(0)), JOBS);
}

#[test]
fn jobs_stay_unfinished_until_a_missing_or_unfit_topic_is_repaired() {
    let unfit = |configs| with_letters(&[GROUP], configs);
    let created = topic_on(LETTERS, LETTERS_NAME, &[RECEIVER as i32], &[(ACCEPTS, "true")]);
    for (plan, cause, repair) in [
        (
            worker::plan(&[GROUP], LETTERS_NAME),
            "does not exist: create it with",
            created,
        ),
        (
            unfit(&[(ACCEPTS, "false")][..]),
            "takes no dead letters",
            of_letters(ACCEPTS, "true"),
        ),
        (
            unfit(&[(ACCEPTS, "true"), ("cleanup.policy", "compact")][..]),
            "takes no records without a key",
            of_letters("cleanup.policy", "delete"),
        ),
    ] {
        let scene = &mut with_jobs(plan, key(0));
        let mut worker = Worker::start(scene, GROUP, key(0));
        reject_jobs(scene, &mut worker);
        scene.wait(2_000);
        assert!(!scene.logged(SENDER, cause).is_empty(), "{cause}");
        assert_eq!(worker.start_offset(scene), Some(0), "{cause}");
        scene.stage.apply(SENDER, repair).expect("the quorum is up");
        worker.wait_for_start(scene, 2);
        assert_eq!(values(scene, LETTERS), JOBS, "{cause}");
    }
}

#[test]
fn jobs_are_kept_once_while_a_topic_without_copies_is_down() {
    let without_copies = node::setting(
        ConfigResource::Group(GROUP.into()),
        "errors.deadletterqueue.copy.record.enable",
        "false",
    );
    // Unlike the named topic, it stays up.
    let own = own_topic(node::TOPIC_NAME);
    let own = topic_on(
        PartitionKey {
            topic: uuid::Uuid::from_u128(77),
            partition: 0,
        },
        &own,
        &[SENDER as i32],
        &[],
    );
    let plan = with_letters(&[GROUP], &[(ACCEPTS, "true")])
        .with(vec![without_copies])
        .with(own);
    let scene = &mut with_jobs(plan, key(0));
    let mut worker = Worker::start(scene, GROUP, key(0));
    scene.kill(RECEIVER);
    wait_for_isr(scene, key(0), 2);
    reject_jobs(scene, &mut worker);
    scene.wait(OUTAGE_MS);
    recover(scene);
    worker.wait_for_start(scene, 2);
    assert_eq!(values(scene, LETTERS), ["", ""]);
    let kept = own_letters(scene, key(0)).into_iter().map(|mut encoded| {
        let (_, job, _) = millrace_records::fetched::read_record(&mut encoded, 0).expect("a record");
        job.value.expect("a value")
    });
    assert_eq!(Vec::from_iter(kept), JOBS);
}

#[test]
fn the_next_leader_writes_the_letters_that_were_due() {
    let scene = &mut with_jobs(with_letters(&[GROUP], &[(ACCEPTS, "false")]), key(0));
    let mut worker = Worker::start(scene, GROUP, key(0));
    reject_jobs(scene, &mut worker);
    scene.kill(SENDER);
    wait_for_isr(scene, key(0), 2);
    scene.wait(1_000);
    scene
        .stage
        .apply(RECEIVER, of_letters(ACCEPTS, "true"))
        .expect("the quorum is up");
    worker.follow_leader(scene);
    worker.wait_for_start(scene, 2);
    assert_eq!(values(scene, LETTERS), JOBS);
}

#[test]
fn a_group_writes_no_letters_to_the_topic_that_they_come_from() {
    let source = topic_on(LETTERS, LETTERS_NAME, &[SENDER as i32], &[(ACCEPTS, "true")]);
    let scene = &mut with_jobs(worker::plan(&[GROUP], LETTERS_NAME).with(source), LETTERS);
    reject_and_finish(scene, LETTERS);
    assert_eq!(values(scene, LETTERS), JOBS);
    assert_eq!(own_letters(scene, LETTERS), JOBS);
}

#[test]
fn letters_wait_for_a_topic_that_is_down() {
    let scene = &mut with_jobs(with_letters(&[GROUP], &[(ACCEPTS, "true")]), key(0));
    let mut worker = Worker::start(scene, GROUP, key(0));
    scene.kill(RECEIVER);
    wait_for_isr(scene, key(0), 2);
    reject_jobs(scene, &mut worker);
    scene.wait(OUTAGE_MS);
    assert!(!scene.logged(SENDER, "wait for their dead letters").is_empty());
    assert_eq!(worker.start_offset(scene), Some(0));
    recover(scene);
    worker.wait_for_start(scene, 2);
    assert_eq!(values(scene, LETTERS), JOBS);
}

#[test]
fn a_leader_without_its_lease_gives_up_no_letters() {
    let scene = &mut with_jobs(with_letters(&[GROUP], &[(ACCEPTS, "true")]), key(0));
    let mut worker = Worker::start(scene, GROUP, key(0));
    // A dead node refuses connections, which would let the leader renew its lease.
    freeze(scene, &[RECEIVER]);
    wait_for_isr(scene, key(0), 2);
    reject_jobs(scene, &mut worker);
    freeze(scene, &[2]);
    scene.wait(OUTAGE_MS);
    recover(scene);
    worker.wait_for_start(scene, 2);
    // A letter may be written twice.
    assert_eq!(
        BTreeSet::from_iter(values(scene, LETTERS)),
        JOBS.map(Bytes::from).into()
    );
}

#[test]
fn a_sender_with_a_wrong_clock_loses_no_letter() {
    let scene = &mut with_jobs(with_letters(&[GROUP], &[(ACCEPTS, "true")]), key(0));
    scene.host(SENDER).set_wall_clock_error(86_400_000);
    reject_and_finish(scene, key(0));
    assert_eq!(values(scene, LETTERS), JOBS);
}
