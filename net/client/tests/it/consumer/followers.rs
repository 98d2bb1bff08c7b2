//! Reads from followers (KIP-392).

use std::collections::BTreeSet;

use millrace_client::{
    Consumer,
    consumer::{ConsumerConfig, Reset, Seek},
    network::Lane,
};
use millrace_wire::kafka::{apis::Api, errors::ResponseError};

use super::{
    brokers::{next, producer, subscribed, write},
    script::{Fault, Follower, SECOND, Script, key},
};
use crate::broker::{Cluster, eventually};

const LEADER: i32 = 1;
const FOLLOWER: i32 = 2;

/// A consumer that has read offsets 0 and 1 from the follower. A reset would be an error.
fn following() -> Script {
    let mut script = Script::new(1, ConsumerConfig::new().rack("a").reset(Reset::Fail));
    script.logs[0].write(2);
    script.logs[0].follower = Some(Follower::InSync);
    script
        .consumer
        .assign([(key(0), Seek::Offset(0))])
        .expect("a partition");
    assert_eq!(script.story(), ["t-0 [0, 1]"]);
    assert_eq!(turns(&mut script), [LEADER, FOLLOWER]);
    script
}

/// The nodes that were fetched from since the last call, in order and without repeats.
fn turns(script: &mut Script) -> Vec<i32> {
    let served = std::mem::take(&mut script.sessions.served).into_iter();
    let mut nodes: Vec<_> = served
        .filter(|(_, it)| it.session_epoch >= 0)
        .map(|(node, _)| node)
        .collect();
    nodes.dedup();
    nodes
}

#[test]
fn the_leader_is_asked_again_when_the_followers_time_ends() {
    let script = &mut following();
    assert!(script.poll(290 * SECOND).is_none());
    assert_eq!(turns(script), [FOLLOWER]);
    assert!(script.poll(20 * SECOND).is_none());
    assert!(turns(script).contains(&LEADER));
    script.logs[0].write(1);
    assert_eq!(script.story(), ["t-0 [2]"]);
    assert_eq!(turns(script), [FOLLOWER]);
}

#[test]
fn a_follower_that_fails_moves_no_offset_and_is_tried_ever_less_often() {
    for follower in [
        Some(Follower::Lags(1, ResponseError::OffsetOutOfRange)),
        Some(Follower::Lags(1, ResponseError::OffsetNotAvailable)),
        Some(Follower::Lags(1, ResponseError::TopicAuthorizationFailed)),
        Some(Follower::Diverges(1)),
        None,
    ] {
        let script = &mut following();
        script.logs[0].follower = follower;
        script.logs[0].write(1);
        assert_eq!(script.story(), ["t-0 [2]"]);
        assert!(script.poll(100 * SECOND).is_none());
        let attempts = turns(script).iter().filter(|node| **node == FOLLOWER).count();
        assert!((1..=7).contains(&attempts), "{attempts}");
        script.logs[0].follower = Some(Follower::InSync);
        assert!(script.poll(100 * SECOND).is_none());
        assert_eq!(turns(script).last(), Some(&FOLLOWER));
    }
}

#[test]
fn a_follower_that_is_silent_or_out_of_sync_is_left() {
    let script = &mut following();
    script.faults.push((Api::Fetch, Fault::Silence));
    script.run(SECOND);
    script.logs[0].write(1);
    assert!(script.poll(4 * SECOND).is_some_and(|event| event.is_ok()));

    let script = &mut following();
    script.logs[0].follower = Some(Follower::OutOfSync);
    script.logs[0].write(1);
    assert_eq!(script.next(), "t-0 [2]");
}

#[test]
fn an_offset_that_the_leader_lacks_too_is_out_of_range() {
    let script = &mut following();
    script.consumer.seek(&key(0), Seek::Offset(9)).expect("assigned");
    assert_eq!(script.story(), ["t-0 does not have offset 9: seek to another one"]);
}

/// The brokers that a consumer has a connection for records to.
fn sources(consumer: &Consumer) -> BTreeSet<i32> {
    let routes = consumer.transports().into_iter().map(|(route, _)| route);
    routes
        .filter(|route| route.lane == Lane::Fetch)
        .map(|route| route.broker)
        .collect()
}

#[test]
fn pushes_and_fetches_come_from_the_racks_follower_until_it_is_killed() {
    let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let mut cluster = Cluster::start(
        3,
        &[("broker.rack", "rack-{node}"), ("replica.selector.class", selector)],
    );
    let (topic, producer) = (cluster.topic(1), producer(&cluster));
    let follower = cluster.leader(&topic, 0) % 3 + 1;
    // The leader names only a follower that it knows to have the offset.
    write(&producer, &topic, 1, 0..1);
    let mut consumers = [true, false].map(|push| {
        let config = ConsumerConfig::new().rack(format!("rack-{follower}")).push(push);
        let mut consumer = subscribed(&cluster, &topic, config.reset(Reset::Fail));
        assert_eq!(next(&mut consumer), 0);
        consumer
    });
    let mut written = 1;
    let mut pass_one = |consumers: &mut [Consumer; 2]| {
        write(&producer, &topic, 1, written..written + 1);
        assert_eq!(consumers.each_mut().map(next), [written; 2]);
        written += 1;
    };
    eventually("both read the follower", || {
        pass_one(&mut consumers);
        consumers.iter().all(|consumer| sources(consumer).contains(&follower))
    });
    (0..20).for_each(|_| pass_one(&mut consumers));
    assert!(consumers[0].stats().pushes > 20 && consumers[1].stats().pushes == 0);
    cluster.kill(follower);
    (0..20).for_each(|_| pass_one(&mut consumers));
}
