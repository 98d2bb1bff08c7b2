//! A member in the consumer protocol (KIP-848), against a scripted coordinator.

use millrace_client::{
    Error,
    consumer::{ConsumeError, ConsumerConfig, GroupProtocol},
    network::Machine,
};
use millrace_wire::kafka::{apis::Api, errors::ResponseError};

use super::{
    groups::commit_positions,
    script::{Fault, SECOND, Script, TOPIC},
};

const HEARTBEAT: Api = Api::ConsumerGroupHeartbeat;

fn member() -> ConsumerConfig {
    ConsumerConfig::new().group("g").protocol(GroupProtocol::Consumer)
}

/// A member that has read two records of each of the partitions 0 and 1, of three.
fn reading(config: ConsumerConfig) -> Script {
    let mut script = Script::subscribed(3, 2, config);
    script.beats.assign(&[0, 1]);
    assert_eq!(script.story().len(), 5);
    assert_eq!(script.beats.owned, [0, 1]);
    script
}

#[test]
fn a_partition_is_claimed_until_its_revocation_is_handled_and_committed() {
    let mut script = reading(member().auto_commit(600 * SECOND));
    script.beats.interval_ms = Some(10_000);
    script.beats.assign(&[1, 2]);
    script.run(20 * SECOND);
    assert_eq!(script.next(), "revoked [0]");
    script.run(20 * SECOND);
    assert_eq!(script.beats.owned, [0, 1, 2], "it waits for the application");
    script.faults = vec![(Api::OffsetCommit, Fault::Code(ResponseError::CoordinatorLoadInProgress)); 2];
    assert_eq!(script.next(), "assigned [2]");
    assert_eq!(script.beats.owned, [0, 1, 2], "and for the commit");
    script.run(SECOND / 2);
    assert_eq!(
        (&script.beats.owned[..], script.group.offset(0)),
        (&[1, 2][..], Some(2))
    );
}

#[test]
fn heartbeats_follow_the_interval_and_repeat_no_fields() {
    let mut script = reading(
        member()
            .rack("a")
            .server_assignor("range")
            .rebalance_timeout(7 * SECOND),
    );
    let full = script.beats.last_full.take().expect("a join");
    assert_eq!(
        (
            full.rack_id.as_deref(),
            full.server_assignor.as_deref(),
            full.rebalance_timeout_ms
        ),
        (Some("a"), Some("range"), 7000)
    );
    script.beats.interval_ms = Some(100);
    script.run(SECOND);
    let before = script.count(HEARTBEAT);
    script.run(10 * SECOND);
    assert_eq!((script.count(HEARTBEAT) - before, script.beats.last_full), (100, None));
}

#[test]
fn an_assignment_in_a_lost_response_is_asked_for_again() {
    let mut script = reading(member());
    script.beats.assign(&[0, 1, 2]);
    script.faults.push((HEARTBEAT, Fault::Close));
    assert_eq!(script.story(), ["assigned [2]", "t-2 at 0: Seek", "t-2 [0, 1]"]);
}

#[test]
fn a_commit_with_a_stale_epoch_is_repeated_with_the_new_one() {
    let mut script = reading(member().session_timeout(600 * SECOND));
    script.beats.interval_ms = Some(100_000);
    script.run(2 * SECOND);
    script.beats.assign(&[0, 1]);
    commit_positions(&mut script).expect("it is repeated");
    assert_eq!((script.group.offset(0), script.count(Api::OffsetCommit)), (Some(2), 2));
    assert_eq!(script.consumer.group_metadata().expect("a member").generation, 101);
    assert_eq!(script.story(), [""; 0]);
}

#[test]
fn a_fenced_member_joins_with_nothing_once_the_application_knows() {
    let mut script = reading(member());
    let before = script.consumer.group_metadata().expect("a member");
    script
        .faults
        .push((HEARTBEAT, Fault::Code(ResponseError::FencedMemberEpoch)));
    script.run(10 * SECOND);
    assert_eq!(script.consumer.group_metadata().as_ref(), Some(&before));
    let late = commit_positions(&mut script);
    assert!(
        matches!(late, Err(Error::Consume(ConsumeError::MembershipLost { .. }))),
        "{late:?}"
    );
    script.beats.target.clear();
    assert_eq!(script.story(), ["lost [0, 1]", "assigned []"]);
    let after = script.consumer.group_metadata().expect("a member");
    assert_eq!((after.member_id, after.generation), (before.member_id, 200));
    assert_eq!(script.beats.owned, [0; 0]);
}

#[test]
fn the_partitions_are_lost_when_no_heartbeat_succeeds_for_a_session() {
    let mut script = reading(member().session_timeout(10 * SECOND));
    script.faults = vec![(HEARTBEAT, Fault::Silence); 100];
    assert!(script.poll(8 * SECOND).is_none());
    script.run(2 * SECOND);
    assert!(
        script
            .consumer
            .poll()
            .is_some_and(|event| format!("{event:?}").contains("Lost"))
    );
}

#[test]
fn a_partition_is_not_taken_behind_a_heartbeat_that_did_not_claim_it() {
    let mut script = Script::new(1, member());
    script.logs[0].write(1);
    script.consumer.subscribe_pattern("t.*").expect("a pattern");
    script.beats.assign(&[0]);
    // The topic's name is not found before a later heartbeat is under way.
    let logs = std::mem::take(&mut script.logs);
    assert_eq!(script.story(), ["assigned []"]);
    script.faults.push((HEARTBEAT, Fault::Silence));
    script.run(SECOND);
    script.logs = logs;
    assert!(script.poll(3 * SECOND).is_none());
    assert_eq!(script.story(), ["assigned [0]", "t-0 at 0: Seek", "t-0 [0]"]);
    script.consumer.subscribe([TOPIC]).expect("a topic");
    assert_eq!(script.story(), [""; 0]);
    assert_eq!(
        script
            .beats
            .last_full
            .expect("a change")
            .subscribed_topic_regex
            .as_deref(),
        Some("")
    );
}

#[test]
fn a_member_leaves_and_a_static_one_keeps_its_place_unless_it_unsubscribes() {
    for (config, unsubscribes, epoch) in [
        (member(), false, -1),
        (member().instance_id("i"), false, -2),
        (member().instance_id("i"), true, -1),
    ] {
        let mut script = reading(config);
        if unsubscribes {
            script.consumer.subscribe([""; 0]).expect("no topics");
            assert_eq!(script.story()[0], "revoked [0, 1]");
        }
        script
            .faults
            .push((HEARTBEAT, Fault::Code(ResponseError::NotCoordinator)));
        script.consumer.close();
        script.run(SECOND);
        assert!(script.consumer.is_finished());
        assert_eq!((script.beats.epochs.last(), script.beats.epoch), (Some(&epoch), 0));
    }
}

#[test]
fn a_member_that_does_not_poll_leaves_and_comes_back() {
    let mut script = reading(member().max_poll_interval(100 * SECOND));
    script.run(110 * SECOND);
    assert_eq!(script.beats.epoch, 0);
    assert_eq!(script.story()[..2], ["lost [0, 1]", "assigned [0, 1]"]);
}

#[test]
fn a_static_member_stops_for_its_rival() {
    let mut script = reading(member().instance_id("i"));
    script
        .faults
        .push((HEARTBEAT, Fault::Code(ResponseError::FencedInstanceId)));
    assert_eq!(script.next(), "lost [0, 1]");
    let before = script.count(HEARTBEAT);
    assert!(
        script
            .next()
            .starts_with("another member of group g has the instance id i")
    );
    script.run(60 * SECOND);
    assert_eq!(script.count(HEARTBEAT), before);
}
