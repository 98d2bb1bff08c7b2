//! Dead letters under one fault at a time. One broker leads the source partition, one follows it,
//! and the third has the dead-letter topic.

use std::{cell::RefCell, rc::Rc};

use bytes::Bytes;
use millrace_broker::{
    partitions::{Append, Wait},
    replication::calls::{self, CallKind},
    share::dead_letters::{AlreadyKept, Sent},
};
use millrace_cluster::{
    metadata::{ConfigResource, MetadataRecord, NodeId, PartitionImage, record::decode},
    share::dead_letters::{ACCEPTS, Appended, Cause, DeadLetterError, Undelivered},
};
use millrace_engine::{
    PartitionKey,
    disk::sim::Fault,
    host::Host,
    kafka_batch::{self, BatchWriter},
};
use uuid::Uuid;

use crate::{cluster::Member, logs, node, plan::Plan, stage::Stage};

const GROUP: &str = "workers";
const SOURCE: PartitionKey = key(20);
const LETTERS: PartitionKey = key(21);
const LEADER: usize = 0;
const RECEIVER: usize = 1;
const FOLLOWER: usize = 2;
/// Longer than any wait of letters, ms.
const LONG_MS: i64 = 31_000;

const fn key(topic: u128) -> PartitionKey {
    PartitionKey {
        topic: Uuid::from_u128(topic),
        partition: 0,
    }
}

/// A compacted topic refuses the value `bad`, which has no key.
fn batch(value: &[u8]) -> Bytes {
    let mut batch = BatchWriter::new(0, 0);
    batch.push(0, (value != b"bad").then_some(value), Some([value]), &[]);
    batch.finish((-1, -1, -1))
}

struct Scene(Stage);

impl Scene {
    fn new() -> Self {
        let topic = |key: PartitionKey, name, replicas: &[usize], configs| {
            let mut records = node::topic(key.topic, name, 0, configs);
            records.push(MetadataRecord::Partition {
                topic: key.topic.into_bytes(),
                partition: 0,
                state: PartitionImage::new(replicas.iter().map(|node| NodeId(*node as i32)).collect()),
            });
            records
        };
        let of_group = |name, value| node::setting(ConfigResource::Group(GROUP.into()), name, value);
        let of_source = [("segment.bytes", "16384"), ("retention.ms", "-1")];
        let founding = [
            topic(SOURCE, "jobs", &[LEADER, FOLLOWER], &of_source[..]),
            topic(LETTERS, "dlq.jobs", &[RECEIVER], &[(ACCEPTS, "true")]),
            vec![
                of_group("errors.deadletterqueue.topic.name", "dlq.jobs"),
                of_group("errors.deadletterqueue.copy.record.enable", "true"),
            ],
        ];
        let mut stage = Stage::new(Plan::one_shard().with(founding.concat()));
        stage.heal().expect("a start");
        let mut scene = Self(stage);
        scene.wait(500);
        scene
    }

    fn member(&self, node: usize) -> Member {
        self.0.wire.cluster.serving(node).expect("it runs")
    }

    fn wait(&mut self, ms: i64) {
        self.0.step_for(ms).expect("no violation");
    }

    /// Starts a task on a broker. The function that is returned waits for its result.
    fn start<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        node: usize,
        task: impl FnOnce(Member) -> F,
    ) -> impl FnOnce(&mut Self) -> T + 'static {
        let (member, result) = (self.member(node), Rc::new(RefCell::new(None)));
        let (task, told) = (task(Rc::clone(&member)), Rc::clone(&result));
        (member.context.host).spawn(async move { drop(told.replace(Some(task.await))) });
        move |scene: &mut Self| {
            let has_ended = scene.0.step_until("the task ends", |_| result.borrow().is_some());
            has_ended.expect("an end");
            result.take().expect("it has ended")
        }
    }

    /// Appends a batch of one record to the source, with acks=1.
    fn produce(&mut self, value: &[u8]) {
        let batches = kafka_batch::split(batch(value)).expect("built here");
        let appending = self.start(LEADER, |member| async move {
            let append = Append {
                key: SOURCE,
                epoch: logs::leader_epoch(&member, SOURCE),
                batches,
                min_insync: 1,
            };
            logs::produce(&member, append, Wait::Durable).await
        });
        appending(self).expect("appended");
    }

    /// Begins to send the letters of rejected records.
    fn reject(&self, offsets: &[i64]) -> Box<dyn FnOnce(&mut Self) -> Sent> {
        let rejected = |&offset: &i64| Undelivered {
            first_offset: offset,
            last_offset: offset,
            delivery_count: 1,
            cause: Cause::Rejected,
        };
        let runs: Vec<_> = offsets.iter().map(rejected).collect();
        Box::new(self.start(LEADER, |member| async move {
            member
                .dead_letters
                .send(GROUP, SOURCE, &runs, &AlreadyKept::default())
                .await
        }))
    }

    /// The values of all letters.
    fn letters(&mut self) -> Vec<Option<Bytes>> {
        let wire = Rc::clone(&self.0.wire);
        let reading = async move { logs::read(&wire, LETTERS).await };
        let log = self.0.finish("the letters are read", reading).expect("read");
        log.records.into_iter().map(|(_, letter)| letter.value).collect()
    }
}

fn copies<const N: usize>(values: [&'static str; N]) -> [Option<Bytes>; N] {
    values.map(|value| Some(value.into()))
}

#[test]
fn a_letter_that_the_topic_refuses_stays_due_with_all_later_ones() {
    let mut scene = Scene::new();
    let compact = node::setting(ConfigResource::Topic("dlq.jobs".into()), "cleanup.policy", "compact");
    scene.0.apply(LEADER, vec![compact]).expect("the quorum is up");
    for value in ["a", "b", "bad", "c"] {
        scene.produce(value.as_bytes());
    }
    scene.wait(100);
    let sent = scene.reject(&Vec::from_iter(0..4))(&mut scene);
    assert!(
        matches!(sent.obstacle, Some(DeadLetterError::Refused { .. })),
        "{sent:?}"
    );
    assert_eq!(sent.written, 2);
    assert_eq!(scene.letters(), copies(["a", "b"]));
}

#[test]
fn letters_wait_for_the_high_watermark_of_their_source_without_a_limit() {
    let mut scene = Scene::new();
    scene.produce(b"committed");
    scene.wait(100);
    scene.0.world.crash(FOLLOWER);
    scene.wait(2_000);
    scene.produce(b"hidden");
    let sending = scene.reject(&[0, 1]);
    scene.wait(LONG_MS);
    scene.0.heal().expect("the follower is back");
    sending(&mut scene);
    assert_eq!(scene.letters(), copies(["committed", "hidden"]));
}

#[test]
fn records_that_the_log_has_lost_get_letters_without_copies() {
    let mut scene = Scene::new();
    scene.produce(b"kept");
    scene.wait(100);
    scene.reject(&[0, 1, 2])(&mut scene);
    assert_eq!(scene.letters(), [Some("kept".into()), None, None]);
}

/// The first two records are in segments that are closed, and cannot be opened.
fn without_descriptors() -> Scene {
    let mut scene = Scene::new();
    for value in [&b"old"[..], b"older"].into_iter().chain([&[0; 10_000][..]; 30]) {
        scene.produce(value);
    }
    scene.produce(b"recent");
    scene.wait(1_000);
    scene.member(LEADER).context.host.inject(Fault::NoDescriptors(true));
    scene
}

#[test]
fn a_copy_waits_for_a_read_error_to_pass() {
    let mut scene = without_descriptors();
    let sending = scene.reject(&[0, 1, 32]);
    scene.wait(1_000);
    scene.member(LEADER).context.host.inject(Fault::NoDescriptors(false));
    sending(&mut scene);
    assert_eq!(scene.letters(), copies(["old", "older", "recent"]));
}

#[test]
fn a_record_that_stays_unreadable_is_an_obstacle() {
    let mut scene = without_descriptors();
    let sent = scene.reject(&[0, 1, 32])(&mut scene);
    assert!(
        matches!(&sent.obstacle, Some(DeadLetterError::Unavailable { reason }) if reason.contains("offset 0")),
        "{sent:?}"
    );
    assert_eq!(sent.written, 0);
    assert_eq!(scene.letters(), copies([]));
}

#[test]
fn a_receiver_that_does_not_know_of_the_opt_in_has_the_sender_try_again() {
    let mut scene = Scene::new();
    let calling = scene.start(RECEIVER, |member| async move {
        calls::call(&member.replication, CallKind::DeadLetters, SOURCE, batch(b"early")).await
    });
    let response = decode::<Appended>(&calling(&mut scene).expect("a response")).expect("valid");
    assert!(
        matches!(&response, Err(DeadLetterError::Unavailable { reason }) if reason.contains(ACCEPTS)),
        "{response:?}"
    );
}
