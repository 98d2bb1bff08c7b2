//! What waiting workers of a share group cost with many shards, and that records do not wait beside them.

use std::{cell::RefCell, collections::BTreeSet, rc::Rc};

use millrace_cluster::share::partition::Holder;
use millrace_engine::host::Host;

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

/// Starts workers that fetch one record after the other from all partitions. They stop after `records_each`.
fn start(workers: u64, records_each: usize) -> (Scene, Acquired) {
    let mut scene = Scene::new(with_wide_topic(worker::plan(&[], ""), 16));
    let keys: BTreeSet<_> = (0..PARTITIONS).map(wide).collect();
    keys.iter().for_each(|key| drop(Worker::start(&mut scene, GROUP, *key)));
    let acquired = Acquired::default();
    for number in 0..workers {
        let mut session = Session::open(&scene.wire, 0, GROUP, Holder(10 + number)).expect("it runs");
        let (keys, acquired) = (keys.clone(), Rc::clone(&acquired));
        scene.wire.host.spawn(async move {
            while acquired.borrow().iter().filter(|(by, _)| *by == number).count() < records_each {
                for (key, data) in session::partitions(session.fetch(&keys, 1, 2_000).await.expect("a response")) {
                    assert_eq!(requests::result(data.error_code), Ok(()));
                    (acquired.borrow_mut()).extend(data.acquired_records.iter().map(|_| (number, key.partition)));
                }
            }
            // The session keeps its locks.
            std::future::pending::<()>().await;
        });
    }
    // The first fetches load the share partitions.
    scene.wait(2_500);
    (scene, acquired)
}

#[test]
fn a_record_wakes_one_worker_which_visits_one_shard() {
    let (mut scene, acquired) = start(4, usize::MAX);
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

#[test]
fn a_worker_that_is_called_to_several_partitions_leaves_no_record_waiting() {
    let (mut scene, acquired) = start(8, 1);
    // A worker waits for only one of these records, but others trigger its marks while it is on its way.
    let record = millrace_engine::kafka_batch::NewRecord::default();
    let batch = millrace_engine::kafka_batch::build(&[record], (-1, -1, -1));
    let request = requests::produce(
        [0, 16, 1, 17, 2, 18, 3, 19].map(|index| (wide(index), batch.clone())),
        1_000,
    );
    scene.request(0, requests::PRODUCE, request);
    scene.wait(100);
    assert_eq!(acquired.borrow().len(), 8, "{acquired:?}");
}
