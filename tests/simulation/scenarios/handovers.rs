//! Planned changes of leader beside a producer with `acks=1`, whose records reach the followers late.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_engine::{
    Offset,
    host::Host,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{ElectLeadersRequest, alter_partition_reassignments::*},
};

use super::{
    Scene,
    slow_nodes::default_timeouts,
    steps::{leader, recover},
};
use crate::{
    node::{TOPIC_NAME, key},
    plan::Plan,
    requests::{self, PRODUCE},
};

type Acknowledged = Rc<RefCell<BTreeMap<Offset, Bytes>>>;

/// Sends a record to node 0 every 2 ms, for `ms`.
fn produce(scene: &Scene, ms: i64) -> Acknowledged {
    let acknowledged = Acknowledged::default();
    for number in 0..ms / 2 {
        let wire = Rc::clone(&scene.wire);
        let acknowledged = Rc::clone(&acknowledged);
        scene.wire.host.spawn(async move {
            wire.sleep(2 * number.unsigned_abs()).await;
            let value = Bytes::from(number.to_string());
            let record = NewRecord {
                key: None,
                value: Some(value.clone()),
                timestamp: wire.now(),
            };
            let mut request = requests::produce([(key(0), kafka_batch::build(&[record], (-1, -1, -1)))], 1_000);
            request.acks = 1;
            let response = wire.exchange(0, PRODUCE, &request).await;
            if let Some(offset) = response.and_then(|response| requests::produced(&response, key(0)).ok()) {
                acknowledged.borrow_mut().insert(offset, value);
            }
        });
    }
    acknowledged
}

fn reassign(scene: &mut Scene, replicas: &[i32]) {
    let partitions = vec![ReassignablePartition {
        partition_index: 0,
        replicas: Some(replicas.to_vec()),
    }];
    let topics = vec![ReassignableTopic {
        name: TOPIC_NAME.into(),
        partitions,
    }];
    let response = scene.request(
        1,
        0,
        AlterPartitionReassignmentsRequest {
            topics,
            ..Default::default()
        },
    );
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
}

fn elect_preferred(scene: &mut Scene) -> Result<(), ResponseError> {
    let request = ElectLeadersRequest {
        topic_partitions: None,
        ..Default::default()
    };
    requests::result(scene.request(1, 2, request).replica_election_results[0].partition_result[0].error_code)
}

/// Checks that no acknowledged record is lost while `change` takes `key(0)` from node 0.
fn check(plan: Plan, change: impl FnOnce(&mut Scene)) {
    let scene = &mut Scene::new(plan);
    // The followers' disks are slower, and each waits for the metadata behind its journal.
    (1..3).for_each(|node| scene.host(node).set_disk_latency(Duration::from_millis(4)));
    scene.cluster.network.delay(0, 30);
    let acknowledged = produce(scene, 2_000);
    scene.wait(300);
    change(scene);
    scene.wait(2_000);
    assert_ne!(leader(scene, key(0)), 0);
    recover(scene);
    let stored = BTreeMap::from_iter(
        scene
            .read(key(0))
            .records
            .into_iter()
            .map(|(offset, record)| (offset, record.value)),
    );
    let acknowledged = acknowledged.take();
    assert!(acknowledged.len() > 100, "{}", acknowledged.len());
    let lost = acknowledged
        .iter()
        .filter(|(offset, value)| stored.get(offset) != Some(&Some((*value).clone())));
    assert_eq!(Vec::from_iter(lost), []);
}

#[test]
fn a_preferred_election_loses_no_acknowledged_record() {
    check(default_timeouts(1), |scene| {
        reassign(scene, &[1, 2, 0]);
        assert_eq!(elect_preferred(scene), Ok(()));
    });
}

#[test]
fn an_automatic_election_loses_no_acknowledged_record() {
    let plan = default_timeouts(1).set("leader.imbalance.check.interval.seconds", 1);
    check(plan, |scene| reassign(scene, &[1, 2, 0]));
}

#[test]
fn a_reassignment_that_removes_the_leader_loses_no_acknowledged_record() {
    check(default_timeouts(1), |scene| reassign(scene, &[1, 2]));
}

#[test]
fn an_orderly_stop_loses_no_acknowledged_record() {
    check(default_timeouts(1), |scene| {
        // The quorum is quicker than the replication of the last records.
        (1..3).for_each(|node| scene.cluster.network.limit_bandwidth(node, 50));
        scene.wait(300);
        scene.terminate(0);
    });
}

#[test]
fn an_election_is_refused_while_followers_lack_acknowledged_records() {
    let scene = &mut Scene::new(default_timeouts(1).patient());
    reassign(scene, &[1, 2, 0]);
    scene.host(2).hang_disk(Duration::from_secs(6));
    let acknowledged = produce(scene, 2);
    scene.wait(100);
    assert_eq!(acknowledged.borrow().len(), 1);
    assert_eq!(elect_preferred(scene), Err(ResponseError::RequestTimedOut));
    assert_eq!(leader(scene, key(0)), 0);
    scene.wait(4_000);
    assert_eq!(elect_preferred(scene), Ok(()));
}
