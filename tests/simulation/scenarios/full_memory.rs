//! Group members and transactional ids fill their memory, and time makes room again. [`recent_batches`] fills that of
//! records.

mod recent_batches;

use millrace_net::kafka::errors::ResponseError::{CoordinatorNotAvailable, ProducerFenced, TransactionalIdNotFound};

use super::{
    Scene,
    member::Member,
    steps::recover,
    writer::{self, Protocol, Writer, settled},
};
use crate::{node::key, plan::Plan};

/// One broker with one shard, which has all of the memory.
fn small_broker() -> Scene {
    Scene::new(Plan {
        shards: 1,
        ..writer::plan(1).with_nodes(1)
    })
}

#[test]
fn new_members_are_refused_until_sessions_end_and_existing_ones_rejoin() {
    const SESSION_MS: i32 = 10_000;
    let scene = &mut small_broker();
    let mut early = Member::new("early", 60_000);
    assert_eq!(early.join(scene, 100), Ok(()));

    // Members have 1 MiB. Smaller ones take the room that the larger ones leave.
    let began = scene.now;
    for bytes in [100_000, 10_000, 1_000] {
        let join = |n| Member::new(&format!("{bytes}-{n}"), SESSION_MS).join(scene, bytes);
        let results = Vec::from_iter((0..12).map(join));
        let refused = Vec::from_iter(results.iter().copied().skip_while(Result::is_ok));
        assert!(
            !refused.is_empty() && refused.iter().all(|result| *result == Err(CoordinatorNotAvailable)),
            "{results:?}"
        );
    }
    assert!(!scene.logged(0, "refused a member of a group").is_empty());
    assert_eq!(
        [
            early.sync(scene, 1_000),
            early.join(scene, 2_000),
            early.sync(scene, 1_000)
        ],
        [Ok(()); 3]
    );

    let mut late = Member::new("late-consumer", SESSION_MS);
    scene.wait(began + i64::from(SESSION_MS) - 500 - scene.now);
    assert_eq!(late.join(scene, 1_000), Err(CoordinatorNotAvailable));
    scene.wait(1_500);
    assert_eq!(
        [late.join(scene, 1_000), late.sync(scene, 1_000), early.heartbeat(scene)],
        [Ok(()); 3]
    );
}

#[test]
fn finished_ids_make_room_after_ten_seconds_and_their_producers_stay_fenced() {
    const TIMEOUT_MS: i32 = 900_000;
    const KEPT_MS: i64 = 10_000;
    // One user has room for so many ids of this length in 64 MiB.
    const ROOM: usize = 206;
    const LONG: usize = 30_000;
    const UNUSED: usize = 180;
    const FINISHED: usize = 50;
    let start = |scene: &mut Scene, n: usize| Writer::start(scene, &format!("{n:0LONG$}"), Protocol::V1, TIMEOUT_MS);
    let evicted = |scene: &Scene| scene.cluster.serving(0).expect("it runs").transactions.evicted();
    let scene = &mut small_broker();
    let mut open = Writer::start(scene, "open", Protocol::V1, TIMEOUT_MS);
    assert_eq!(open.write(scene, key(1), "open"), Ok(()));
    // Ids without a transaction take most of the room, so that it is full long before any id may be evicted.
    let unused = Vec::from_iter((0..UNUSED).map(|n| start(scene, n)));

    let finish = |scene: &mut Scene, n| {
        let mut writer = start(scene, n);
        assert_eq!([writer.write(scene, key(0), "a"), writer.end(scene, true)], [Ok(()); 2]);
        writer
    };
    let began = scene.now;
    let mut finished = Vec::from_iter((UNUSED..ROOM).map(|n| finish(scene, n)));
    scene.wait(began + KEPT_MS - 500 - scene.now);
    assert_eq!(evicted(scene), 0);
    // The next producer retries until the first commit is old enough.
    finished.push(finish(scene, ROOM));
    assert!(
        (KEPT_MS..KEPT_MS + 500).contains(&(scene.now - began)),
        "{} ms",
        scene.now - began
    );
    finished.extend((ROOM + 1..UNUSED + FINISHED).map(|n| finish(scene, n)));
    assert!(evicted(scene) >= (UNUSED + FINISHED - ROOM) as u64);

    scene.kill(0);
    recover(scene);
    assert_eq!(finished[0].state(scene), Err(TransactionalIdNotFound));
    assert_eq!(finished[0].try_init(scene, TIMEOUT_MS), Err(ProducerFenced));
    assert_eq!(finished[FINISHED - 1].end(scene, true), Ok(()));
    assert_eq!(unused[0].state(scene).as_deref(), Ok("Empty"));
    assert_eq!(open.end(scene, true), Ok(()));
    assert_eq!(settled(scene, key(1)), ["open"]);
    assert_eq!(settled(scene, key(0)), ["a"; FINISHED]);
    // A new producer may take the evicted id.
    Writer::start(scene, &finished[0].name, Protocol::V1, TIMEOUT_MS);
}
