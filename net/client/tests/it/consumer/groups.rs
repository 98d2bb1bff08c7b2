//! A member of a group, against a scripted coordinator.

use millrace_client::{
    Error,
    consumer::{Assignor, ConsumeError, ConsumerConfig, Offsets, Position, Seek},
    network::Machine,
};
use millrace_wire::kafka::{apis::Api, errors::ResponseError};
use uuid::Uuid;

use super::script::{Fault, Log, SECOND, Script, key};

fn member() -> ConsumerConfig {
    ConsumerConfig::new().group("g")
}

fn cooperative() -> ConsumerConfig {
    member().assignors([Assignor::CooperativeSticky])
}

/// A member that has read two records of each of its partitions.
fn reading(partitions: usize, config: ConsumerConfig) -> Script {
    let mut script = Script::subscribed(partitions, 2, config);
    assert_eq!(script.story().len(), 1 + 2 * partitions);
    script
}

fn commit(script: &mut Script, offsets: Offsets) -> Result<(), Error> {
    let id = script.consumer.start_commit(offsets)?;
    for _ in 0..400 {
        script.run(SECOND / 10);
        if let Some(result) = script.consumer.commit_result(id) {
            return result;
        }
    }
    panic!("a commit has outlasted its deadline");
}

pub(super) fn commit_positions(script: &mut Script) -> Result<(), Error> {
    let positions = script.consumer.positions();
    commit(script, positions)
}

#[test]
fn a_member_starts_at_the_committed_offset_once_it_is_stable() {
    let mut script = Script::subscribed(1, 3, member());
    script.group.committed.insert(0, (2, 0));
    script.faults = vec![(Api::OffsetFetch, Fault::Code(ResponseError::UnstableOffsetCommit)); 3];
    assert_eq!(script.story(), ["assigned [0]", "t-0 at 2: Committed", "t-0 [2]"]);
}

#[test]
fn a_committed_epoch_shows_a_truncation_to_the_next_member() {
    let mut script = Script::subscribed(1, 1, member());
    script.logs[0].epoch = 3;
    script.logs[0].write(2);
    script.story();
    commit_positions(&mut script).expect("a member");
    assert_eq!(script.group.committed[&0], (3, 3));
    script.logs[0].truncate(1);
    script.logs[0].write(3);
    script.consumer.rewind();
    let expected = [
        "t-0 at 3: Committed",
        "t-0 at 1: Truncated { from: 3 }",
        "t-0 [1, 2, 3]",
    ];
    assert_eq!(script.story(), expected);
}

#[test]
fn a_rewind_without_a_commit_goes_back_to_where_the_member_began() {
    let mut script = Script::subscribed(1, 2, member().start_at(Seek::End));
    script.story();
    script.logs[0].write(1);
    assert_eq!(script.story(), ["t-0 [2]"]);
    script.consumer.rewind();
    assert_eq!(script.story(), ["t-0 at 2: Seek", "t-0 [2]"]);
}

#[test]
fn a_missing_commit_can_be_an_error() {
    let mut script = Script::subscribed(1, 2, member().start_at(Seek::Committed));
    assert_eq!(
        script.story(),
        ["assigned [0]", "no offset is committed for t-0: seek, or set start_at"]
    );
}

#[test]
fn revoked_partitions_can_be_committed_until_the_next_poll() {
    let mut script = reading(2, member());
    (script.group.is_rebalancing, script.group.share) = (true, Some(vec![1]));
    script.logs[0].write(1);
    script.run(20 * SECOND);
    assert_eq!(script.next(), "revoked [0, 1]", "prefetched records are dropped");
    script.run(20 * SECOND);
    assert_eq!(script.group.joins.len(), 1, "it waits for the application");
    commit_positions(&mut script).expect("still its own");
    assert_eq!(script.story(), ["assigned [1]", "t-1 at 2: Committed"]);
    assert_eq!(script.group.offset(0), Some(2));
    let late = commit(&mut script, [(key(0), Position::new(3))].into());
    assert!(
        matches!(late, Err(Error::Consume(ConsumeError::NotAssigned { .. }))),
        "{late:?}"
    );
}

#[test]
fn a_cooperative_member_reads_and_commits_during_a_rebalance() {
    let mut script = reading(2, cooperative());
    (script.group.is_rebalancing, script.group.holds_joins) = (true, true);
    assert!(script.poll(100 * SECOND).is_none(), "a slow rebalance is no failure");
    script.logs[0].write(1);
    assert_eq!(script.story(), ["t-0 [2]"]);
    script
        .faults
        .push((Api::OffsetCommit, Fault::Code(ResponseError::IllegalGeneration)));
    commit_positions(&mut script).expect("it is repeated");
    assert_eq!(script.group.offset(0), Some(3));
    (script.group.holds_joins, script.group.share) = (false, Some(vec![1]));
    assert_eq!(script.story(), ["revoked [0]", "assigned []", "assigned []"]);
    let claims = script
        .group
        .joins
        .iter()
        .map(|join| (join.generation, join.owned.values().flatten().copied().collect()));
    assert_eq!(
        claims.collect::<Vec<(i32, Vec<i32>)>>(),
        [(-1, vec![]), (1, vec![0, 1]), (2, vec![1])]
    );
}

#[test]
fn automatic_commits_have_only_what_the_application_is_done_with() {
    let mut script = Script::subscribed(1, 2, member().auto_commit(SECOND).partition_max_bytes(1));
    script.logs[0].write(2);
    assert_eq!(
        [script.next(), script.next(), script.next()],
        ["assigned [0]", "t-0 at 0: Seek", "t-0 [0, 1]"]
    );
    script.run(5 * SECOND);
    assert_eq!(script.group.offset(0), Some(0));
    assert_eq!(script.next(), "t-0 [2, 3]");
    script.run(5 * SECOND);
    assert_eq!((script.group.offset(0), script.count(Api::OffsetCommit)), (Some(2), 2));
}

#[test]
fn a_close_commits_the_last_batch_and_a_drop_does_not() {
    for (closes, committed) in [(true, 2), (false, 0)] {
        let mut script = Script::subscribed(1, 2, member().auto_commit(60 * SECOND));
        while script.next() != "t-0 [0, 1]" {}
        match closes {
            true => script.consumer.close(),
            false => script.consumer.abandon(script.now),
        }
        script.run(SECOND);
        assert!(matches!(script.consumer.close_result(), Some(Ok(()))));
        assert_eq!((script.group.offset(0), script.group.member), (Some(committed), None));
    }
}

#[test]
fn an_automatic_commit_comes_before_the_join_even_if_it_is_retried() {
    let mut script = reading(1, member().auto_commit(600 * SECOND));
    script.faults = vec![(Api::OffsetCommit, Fault::Code(ResponseError::CoordinatorLoadInProgress)); 3];
    script.group.is_rebalancing = true;
    assert_eq!(script.story(), ["revoked [0]", "assigned [0]", "t-0 at 2: Committed"]);
}

#[test]
fn heartbeats_go_on_without_polls_until_the_poll_interval_ends() {
    let mut script = reading(1, member().max_poll_interval(100 * SECOND));
    let (before, heartbeats) = (script.consumer.group_metadata(), script.count(Api::Heartbeat));
    script.run(99 * SECOND);
    assert!(script.group.member.is_some() && script.count(Api::Heartbeat) >= heartbeats + 98);
    script.run(60 * SECOND);
    assert_eq!(script.group.member, None);
    // Work from before the loss must not be committed as that of a later generation.
    assert_eq!(
        (script.consumer.group_metadata(), script.consumer.positions().len()),
        (before, 1)
    );
    let late = commit_positions(&mut script);
    assert!(
        matches!(late, Err(Error::Consume(ConsumeError::MembershipLost { .. }))),
        "{late:?}"
    );
    assert_eq!(
        script.story(),
        ["lost [0]", "assigned [0]", "t-0 at 0: Seek", "t-0 [0, 1]"]
    );
}

#[test]
fn a_member_that_is_given_up_joins_only_after_the_application_knows() {
    let mut script = reading(1, member());
    script.group.member = None;
    script.run(10 * SECOND);
    assert_eq!(script.group.joins.len(), 1);
    assert_eq!(script.story()[..2], ["lost [0]", "assigned [0]"]);
}

#[test]
fn a_member_without_a_coordinator_stops_reading_when_its_session_ends() {
    let mut script = reading(1, member().session_timeout(10 * SECOND));
    script.faults = vec![(Api::Heartbeat, Fault::Silence); 100];
    assert!(script.poll(8 * SECOND).is_none());
    assert_eq!(script.next(), "lost [0]");
}

#[test]
fn a_join_that_a_silent_coordinator_holds_is_given_up() {
    let mut script = Script::subscribed(1, 1, member());
    script.faults = vec![(Api::JoinGroup, Fault::Silence), (Api::Heartbeat, Fault::Silence)];
    script.run(12 * SECOND);
    assert_eq!(script.group.joins.len(), 1);
}

#[test]
fn a_static_member_does_not_leave_and_stops_for_its_rival() {
    let mut script = reading(1, member().instance_id("i"));
    script.consumer.close();
    script.run(SECOND);
    assert!(script.consumer.is_finished() && script.group.member.is_some());

    let mut script = reading(1, member().instance_id("i"));
    script
        .faults
        .push((Api::Heartbeat, Fault::Code(ResponseError::FencedInstanceId)));
    assert_eq!(script.next(), "lost [0]");
    assert!(
        script
            .next()
            .starts_with("another member of group g has the instance id i")
    );
    script.run(60 * SECOND);
    assert_eq!(script.group.joins.len(), 1);
}

#[test]
fn the_leader_shares_out_new_partitions_and_they_are_read_from_their_start() {
    let mut script = Script::subscribed(1, 1, cooperative().start_at(Seek::End));
    script.story();
    script.logs.push(Log::new());
    script.logs[1].write(1);
    script.consumer.network().refresh_metadata();
    assert_eq!(script.story(), ["assigned [1]", "t-1 at 0: Seek", "t-1 [0]"]);
}

#[test]
fn offsets_of_a_deleted_topic_are_not_committed_for_the_next_one() {
    let mut script = reading(1, member());
    let old = script.consumer.positions();
    script.topic_id = Uuid::from_u128(2);
    let late = commit(&mut script, old);
    assert!(
        matches!(late, Err(Error::Consume(ConsumeError::TopicDeleted { .. }))),
        "{late:?}"
    );
    assert_eq!(script.group.offset(0), None);
}

#[test]
fn commits_keep_their_order_and_their_deadline() {
    let mut script = Script::new(1, member());
    script.consumer.assign([(key(0), Seek::End)]).expect("a partition");
    script.story();
    script
        .faults
        .push((Api::OffsetCommit, Fault::Code(ResponseError::NotCoordinator)));
    script
        .consumer
        .start_commit([(key(0), Position::new(1))].into())
        .expect("a group");
    commit(&mut script, [(key(0), Position::new(2))].into()).expect("no member is in the way");
    script.run(5 * SECOND);
    assert_eq!((script.group.offset(0), script.count(Api::JoinGroup)), (Some(2), 0));
    script.is_down = true;
    script.close_all();
    let late = commit_positions(&mut script);
    assert!(matches!(late, Err(Error::TimedOut { cause: Some(_), .. })), "{late:?}");
}

#[test]
fn an_empty_subscription_leaves_the_group() {
    let mut script = reading(1, cooperative());
    script.consumer.subscribe([""; 0]).expect("no topics");
    assert_eq!(script.story(), ["revoked [0]"]);
    assert_eq!(script.group.member, None);
}

#[test]
fn a_member_that_learns_late_of_a_new_topic_keeps_to_the_commits_of_its_group() {
    let mut script = Script::subscribed(1, 3, member());
    script.group.share = Some(Vec::new());
    assert_eq!(script.story(), ["assigned []"]);
    script.topic_id = Uuid::from_u128(2);
    script.group.committed.insert(0, (2, 0));
    (script.group.share, script.group.is_rebalancing) = (Some(vec![0]), true);
    let story = script.story();
    assert!(
        story.ends_with(&["t-0 at 2: Committed", "t-0 [2]"].map(String::from)),
        "{story:?}"
    );
    // A broker that lags behind still names the old topic.
    for id in [1, 2] {
        script.topic_id = Uuid::from_u128(id);
        script.consumer.network().refresh_metadata();
        assert_eq!(script.story(), [""; 0]);
    }
}
