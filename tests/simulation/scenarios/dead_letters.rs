//! Records that workers reject, while the dead-letter topic is elsewhere, missing, unfit or down.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_cluster::{
    metadata::ConfigResource,
    share::{dead_letters::ACCEPTS, partition::Verdict},
};
use millrace_engine::PartitionKey;
use millrace_records::Record;
use uuid::Uuid;

use super::{
    Scene,
    steps::{first_partition, freeze, recover, topic_on, wait_for_isr},
    worker::{self, Worker},
};
use crate::{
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

#[test]
fn a_missing_topic_is_logged_and_blocks_nothing() {
    let scene = &mut with_jobs(worker::plan(&[GROUP], LETTERS_NAME), key(0));
    reject_and_finish(scene, key(0));
    assert!(!scene.logged(SENDER, "does not exist: create it with").is_empty());
    assert!(scene.cluster.image().topic(LETTERS_NAME).is_none());
}

#[test]
fn a_topic_that_takes_no_letters_is_logged_and_blocks_nothing() {
    let without_copies = node::setting(
        ConfigResource::Group(GROUP.into()),
        "errors.deadletterqueue.copy.record.enable",
        false,
    );
    for (configs, cause) in [
        (&[(ACCEPTS, "false")][..], "takes no dead letters"),
        (
            &[(ACCEPTS, "true"), ("cleanup.policy", "compact")],
            "takes no records without a key",
        ),
    ] {
        let scene = &mut with_jobs(
            with_letters(&[GROUP], configs).with(vec![without_copies.clone()]),
            key(0),
        );
        reject_and_finish(scene, key(0));
        assert!(!scene.logged(SENDER, cause).is_empty(), "{cause}");
        assert_eq!(values(scene, LETTERS), [""; 0]);
    }
}

#[test]
fn a_group_writes_no_letters_to_the_topic_that_they_come_from() {
    let source = topic_on(LETTERS, LETTERS_NAME, &[SENDER as i32], &[(ACCEPTS, "true")]);
    let scene = &mut with_jobs(worker::plan(&[GROUP], LETTERS_NAME).with(source), LETTERS);
    reject_and_finish(scene, LETTERS);
    assert_eq!(values(scene, LETTERS), JOBS);
}

#[test]
fn letters_wait_for_a_topic_that_is_down_but_not_for_ever() {
    let scene = &mut with_jobs(with_letters(&[GROUP, "patient"], &[(ACCEPTS, "true")]), key(0));
    let [mut given_up, mut patient] = [GROUP, "patient"].map(|group| Worker::start(scene, group, key(0)));
    scene.kill(RECEIVER);
    wait_for_isr(scene, key(0), 2);
    reject_jobs(scene, &mut given_up);
    given_up.wait_for_start(scene, 2);
    assert!(
        !scene
            .logged(SENDER, "records are archived without dead letters")
            .is_empty()
    );

    reject_jobs(scene, &mut patient);
    recover(scene);
    patient.wait_for_start(scene, 2);
    let group_of = |(_, letter): (_, Record)| {
        letter
            .headers
            .into_iter()
            .find(|(name, _)| name == "__dlq.errors.group")?
            .1
    };
    let groups: Vec<_> = scene.read(LETTERS).records.into_iter().map(group_of).collect();
    assert_eq!(groups, vec![Some("patient".into()); 2]);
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
    // Letters wait 30 s for their topic.
    scene.wait(35_000);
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
