//! What waiting workers of a share group cost with many shards, and that records do not wait beside them.

use std::{cell::RefCell, collections::BTreeSet, rc::Rc};

use futures_lite::future;
use millrace_cluster::share::partition::{Holder, Verdict};
use millrace_engine::{Offset, host::Host};

use super::{
    Scene,
    fetches::{calls_during, wide, with_wide_topic},
    worker::{self, Worker},
};
use crate::{
    requests,
    share_groups::session::{self, Session},
};

const GROUP: &str = "workers";
const PARTITIONS: u32 = 32;

/// Each worker with the partition of a record that it has acquired.
type Acquired = Rc<RefCell<Vec<(u64, u32)>>>;

/// A group at offset 0 of all partitions.
fn scene() -> Scene {
    let mut scene = Scene::new(with_wide_topic(worker::plan(&[], ""), 16));
    (0..PARTITIONS).for_each(|partition| drop(Worker::start(&mut scene, GROUP, wide(partition))));
    scene
}

/// Starts a worker that fetches one record after the other from all partitions, until it has `records`.
fn start(scene: &Scene, number: u64, records: usize, acquired: &Acquired) {
    let mut session = Session::open(&scene.wire, 0, GROUP, Holder(10 + number)).expect("it runs");
    let (keys, acquired) = ((0..PARTITIONS).map(wide).collect(), Rc::clone(acquired));
    scene.wire.host.spawn(async move {
        while acquired.borrow().iter().filter(|(by, _)| *by == number).count() < records {
            for (key, data) in session::partitions(session.fetch(&keys, 1, 2_000).await.expect("a response")) {
                assert_eq!(requests::result(data.error_code), Ok(()));
                (acquired.borrow_mut()).extend(data.acquired_records.iter().map(|_| (number, key.partition)));
            }
        }
        // The session keeps its locks.
        std::future::pending::<()>().await;
    });
}

#[test]
fn a_record_wakes_one_worker_which_visits_one_shard() {
    let (mut scene, acquired) = (scene(), Acquired::default());
    (0..4).for_each(|number| start(&scene, number, usize::MAX, &acquired));
    // The first fetches load the share partitions.
    scene.wait(2_500);
    for partition in 0..8 {
        let calls = calls_during(&mut scene, |scene| {
            assert!(scene.produce(0, wide(partition), "job").is_ok());
            scene.wait(30);
        });
        assert!(calls <= 2, "{calls} calls for one append and one fetch");
    }
    let (workers, partitions): (Vec<_>, Vec<_>) = acquired.take().into_iter().unzip();
    assert_eq!(partitions, Vec::from_iter(0..8));
    assert!(
        workers.len() == 8 && BTreeSet::from_iter(&workers).len() > 1,
        "{workers:?}"
    );
}

/// Two records are released in the same moment. The first calls a worker, which may take the second instead.
#[test]
fn a_record_whose_worker_does_not_come_calls_another() {
    let (mut scene, acquired) = (scene(), Acquired::default());
    for first in (0..PARTITIONS).step_by(2) {
        let [one, other] = [first, first + 1].map(|partition| {
            let key = wide(partition);
            assert!(scene.produce(0, key, "job").is_ok());
            let holder = Holder(100 + u64::from(partition));
            let mut session = Session::open(&scene.wire, 0, GROUP, holder).expect("it runs");
            let mut session = scene.run(async move |_| session.fetch(&[key].into(), 1, 1_000).await.map(|_| session));
            async move {
                let session = session.as_mut().expect("a response");
                session.acknowledge(key, &[(Offset(0), Verdict::Release)]).await
            }
        });
        for number in first..first + 2 {
            start(&scene, number.into(), 1, &acquired);
            scene.wait(100);
        }
        // Once all partitions are loaded, the next fetches wait for their marks.
        scene.wait(if first == 0 { 2_500 } else { 0 });
        let released = scene.run(async move |_| future::zip(one, other).await);
        assert_eq!(released, (Some(Ok(())), Some(Ok(()))));
        scene.wait(50);
        assert_eq!(acquired.borrow().len(), first as usize + 2, "{acquired:?}");
    }
}
