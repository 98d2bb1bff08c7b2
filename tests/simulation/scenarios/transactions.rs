//! Open, ended and fenced transactions across kills, core moves and reassignments.

use std::time::Duration;

use millrace_engine::PartitionKey;
use millrace_net::kafka::errors::ResponseError::{
    InvalidProducerEpoch, InvalidTxnState, ProducerFenced, UnstableOffsetCommit,
};

use super::{
    Scene,
    steps::{fail_over, leader, poll, recover, swap_cores},
    writer::{self, GROUP_LOG, Protocol, TRANSACTION_LOG, Writer, read_committed, settled},
};
use crate::{cluster::NODES, node::key};

const TIMEOUT_MS: i32 = 120_000;
const PROTOCOLS: [Protocol; 2] = [Protocol::V1, Protocol::V2];

fn partitions() -> [PartitionKey; 3] {
    [0, 1, 2].map(key)
}

fn write_to_all(scene: &mut Scene, writer: &mut Writer, value: &'static str) {
    assert_eq!(partitions().map(|key| writer.write(scene, key, value)), [Ok(()); 3]);
}

/// Whether the coordinator's log has CompleteCommit for an id. Until then a new coordinator writes the markers
/// again.
fn has_stored_commit(scene: &mut Scene, writer: &Writer) -> bool {
    // Positions in Kafka's TransactionLogKey and TransactionLogValue.
    const ID_AT: usize = 4;
    const STATE_AT: usize = 16;
    const COMPLETE_COMMIT: u8 = 4;
    scene.read(TRANSACTION_LOG).records.iter().any(|(_, record)| {
        record
            .key
            .as_ref()
            .is_some_and(|key| key[ID_AT..] == *writer.name.as_bytes())
            && record
                .value
                .as_ref()
                .is_some_and(|value| value[STATE_AT] == COMPLETE_COMMIT)
    })
}

fn check_that_transactions_outlast(fault: fn(&mut Scene)) {
    let scene = &mut Scene::new(writer::plan(1));
    let (mut zombies, mut ended, mut open) = (Vec::new(), Vec::new(), Vec::new());
    for protocol in PROTOCOLS {
        let name = format!("fenced-{protocol:?}");
        let mut zombie = Writer::start(scene, &name, protocol, TIMEOUT_MS);
        write_to_all(scene, &mut zombie, "zombie");
        zombies.push(zombie);
        let mut successor = Writer::start(scene, &name, protocol, TIMEOUT_MS);
        write_to_all(scene, &mut successor, "done");
        ended.push(successor.clone());
        assert_eq!(successor.end(scene, true), Ok(()));
    }
    for key in partitions() {
        assert_eq!(settled(scene, key), ["done"; 2]);
    }
    for protocol in PROTOCOLS {
        for (commits, value) in [(true, "kept"), (false, "aborted")] {
            let mut writer = Writer::start(scene, &format!("{value}-{protocol:?}"), protocol, TIMEOUT_MS);
            write_to_all(scene, &mut writer, value);
            assert_eq!(writer.write_offset(scene, 7), Ok(()));
            open.push((writer, commits, value));
        }
    }
    poll(scene, "the commits are stored", |scene| {
        ended.iter().all(|writer| has_stored_commit(scene, writer))
    });

    fault(scene);

    for key in partitions() {
        // A restarted leader begins with the high watermark of its last checkpoint.
        poll(scene, "all records are committed", |scene| {
            read_committed(scene, key).1 >= 12
        });
        assert_eq!(read_committed(scene, key), (vec!["done".into(); 2], 12, 8));
    }
    for zombie in &mut zombies {
        assert_eq!(zombie.send(scene, key(0), "zombie"), Err(InvalidProducerEpoch));
        assert_eq!(zombie.end(scene, true), Err(ProducerFenced));
    }
    for writer in &mut ended {
        assert_eq!(
            [writer.end(scene, false), writer.end(scene, true)],
            [Err(InvalidTxnState), Ok(())]
        );
    }
    for (writer, commits, value) in &mut open {
        assert_eq!(writer.offset(scene), Err(UnstableOffsetCommit));
        write_to_all(scene, writer, value);
        assert_eq!(writer.end(scene, *commits), Ok(()));
    }

    // Markers may still be on their way.
    fault(scene);

    for key in partitions() {
        assert_eq!(settled(scene, key), ["done", "done", "kept", "kept", "kept", "kept"]);
    }
    for (writer, commits, _) in &open {
        poll(scene, "the offset is stable", |scene| {
            writer.offset(scene) != Err(UnstableOffsetCommit)
        });
        assert_eq!(writer.offset(scene), Ok(if *commits { 7 } else { -1 }));
    }
}

#[test]
fn transactions_outlast_a_kill_of_each_node() {
    check_that_transactions_outlast(|scene| (0..NODES).for_each(|node| fail_over(scene, node)));
}

#[test]
fn transactions_outlast_a_kill_of_all_nodes() {
    check_that_transactions_outlast(|scene| {
        (0..NODES).for_each(|node| scene.kill(node));
        recover(scene);
    });
}

#[test]
fn transactions_outlast_core_moves() {
    check_that_transactions_outlast(|scene| swap_cores(scene, &[key(0), key(1), key(2), TRANSACTION_LOG]));
}

#[test]
fn transactions_outlast_the_removal_of_each_leaders_replica() {
    check_that_transactions_outlast(|scene| {
        let keys = [key(0), key(1), key(2), TRANSACTION_LOG, GROUP_LOG];
        let (leaders, member) = (
            keys.map(|key| leader(scene, key)),
            scene.cluster.serving(0).expect("it runs"),
        );
        for (key, node) in keys.into_iter().zip(leaders) {
            scene
                .admin
                .remove_replica(&member, key, node, Duration::from_millis(500));
        }
        scene.until("the replicas are back", |world| {
            world.admin.is_idle() && world.is_restored()
        });
        for (key, node) in keys.into_iter().zip(leaders) {
            assert_ne!(leader(scene, key), node, "{key}");
        }
    });
}
