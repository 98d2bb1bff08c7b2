//! Time limits of transactions and of share groups' writes.

use millrace_cluster::share::partition::Verdict;
use millrace_net::kafka::errors::ResponseError::{
    CoordinatorNotAvailable, InvalidProducerIdMapping, TransactionalIdNotFound,
};

use super::{
    Scene,
    steps::{fail_over, freeze, leader, poll},
    worker::{self, Worker},
    writer::{self, Protocol, TRANSACTION_LOG, Writer, settled},
};
use crate::node::key;

#[test]
fn a_new_coordinator_aborts_at_the_timeout() {
    const TIMEOUT_MS: i32 = 3_000;
    let scene = &mut Scene::new(writer::plan(1));
    let mut writer = Writer::start(scene, "abandoned", Protocol::V2, TIMEOUT_MS);
    let began = scene.now;
    assert_eq!(writer.write(scene, key(1), "abandoned"), Ok(()));
    let coordinator = leader(scene, TRANSACTION_LOG);
    fail_over(scene, coordinator);
    assert_eq!(writer.state(scene).as_deref(), Ok("Ongoing"));
    assert_eq!(settled(scene, key(1)), [""; 0]);
    assert!(scene.now - began >= i64::from(TIMEOUT_MS));
    poll(scene, "the abort is complete", |scene| {
        writer.state(scene).as_deref() == Ok("CompleteAbort")
    });
}

#[test]
fn an_unused_id_expires_and_an_open_transaction_keeps_its_id() {
    let scene = &mut Scene::new(writer::plan(1).set("transactional.id.expiration.ms", 1_000));
    let mut busy = Writer::start(scene, "busy", Protocol::V1, 120_000);
    assert_eq!(busy.write(scene, key(0), "a"), Ok(()));
    let mut idle = Writer::start(scene, "idle", Protocol::V1, 120_000);
    poll(scene, "the id expires", |scene| {
        idle.state(scene) == Err(TransactionalIdNotFound)
    });
    assert_eq!(idle.write(scene, key(0), "b"), Err(InvalidProducerIdMapping));
    assert_eq!(busy.end(scene, true), Ok(()));
    assert_eq!(settled(scene, key(0)), ["a"]);
}

#[test]
fn an_acknowledgement_that_is_not_stored_in_time_is_not_confirmed() {
    // The write times out before the leader's lease ends.
    let plan = worker::plan(&[], "").set("share.coordinator.write.timeout.ms", 1_000);
    let scene = &mut Scene::new(plan.set("broker.session.timeout.ms", 3_000));
    for value in ["job 0", "job 1"] {
        scene.produce(0, key(0), value).expect("appended");
    }
    let mut worker = Worker::start(scene, "workers", key(0));
    assert_eq!(worker.take(scene), [0, 1]);
    freeze(scene, &[1, 2]);
    assert_eq!(
        worker.acknowledge(scene, &[0], Verdict::Accept),
        Err(CoordinatorNotAvailable)
    );
    scene.heal();
    worker.wait_for_start(scene, 1);
}
