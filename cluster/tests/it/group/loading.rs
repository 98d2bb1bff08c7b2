//! What the next coordinator knows of a classic group.

use millrace_cluster::group::{GroupError, classic::GroupState, offsets::Committed, records};
use millrace_engine::{LeaderEpoch, Offset};

use super::{Story, config};

#[test]
fn nothing_is_granted_that_was_not_written_when_the_coordinator_changed() {
    let mut story = Story::new(config());
    let first = story.join("", Some("i"));
    let one = story.answer(first).member_id;
    let written = story.log.len();
    let synced = story.send_sync(&one, 1, &[(&one, b"a")]);
    story.groups.unload();
    story.drain();
    assert_eq!(story.synced.remove(&synced), Some(Err(GroupError::NotCoordinator)));

    let joined = story.send_join("", Some("i"), |_| {});
    story.groups.unload();
    story.drain();
    assert_eq!(story.refused(joined), GroupError::NotCoordinator);
    assert_eq!(story.log.len(), written);
}

#[test]
fn what_was_persisted_brings_the_group_back() {
    let (mut story, one, two, generation) = Story::stable();
    let committed = Committed {
        offset: Offset(5),
        leader_epoch: LeaderEpoch(1),
        metadata: String::new(),
        commit_ms: story.now,
        topic_id: None,
    };
    story.log.push((
        records::offset_key("g", "t", 0),
        Some(records::offset_value(&committed)),
    ));
    let mut after = Story::after(&story.log);
    assert_eq!(after.state(), GroupState::Stable);
    assert_eq!(after.heartbeat(&one, generation), Ok(()), "no needless rebalance");
    assert_eq!(after.heartbeat(&two, generation), Ok(()));
    assert_eq!(
        after.groups.group("g").and_then(|g| g.offsets.get("t", 0)),
        Some(&committed)
    );
    after.pass(60_000);
    assert_eq!(after.state(), GroupState::Empty);
    after.now += 100_001;
    after.expire(after.now);
    after.drain();
    assert!(after.groups.group("g").is_none(), "nothing is left of it");
    assert!(
        after
            .log
            .iter()
            .any(|(key, value)| *key == records::group_key("g") && value.is_none())
    );
}

#[test]
fn members_of_a_group_that_was_written_during_a_rebalance_join_again() {
    for state in [GroupState::PreparingRebalance, GroupState::CompletingRebalance] {
        let (mut story, one, two, mut generation) = Story::stable();
        let three = format!("m{}", story.join("", None));
        if state == GroupState::CompletingRebalance {
            story.join(&one, None);
            story.join(&two, None);
            generation += 1;
        }
        assert_eq!(story.state(), state);
        let log = story.groups.snapshot(&story.groups.ids());

        let mut after = Story::after(&log);
        let members = [&one, &two, &three];
        for member in members {
            assert_eq!(
                after.heartbeat(member, generation),
                Err(GroupError::RebalanceInProgress)
            );
            let early = after.sync(member, generation, &[]);
            let answer = after.synced.remove(&early);
            assert_eq!(answer, Some(Err(GroupError::RebalanceInProgress)), "no old assignment");
        }
        let replies = members.map(|member| after.join(member, None));
        let generations = replies.map(|reply| after.answer(reply).generation);
        assert_eq!(generations, [generation + 1; 3]);

        // The second member lives and does not come back, the third is gone.
        let mut after = Story::after(&log);
        let reply = after.join(&one, None);
        for _ in 0..4 {
            after.pass(7_000);
            assert!(after.heartbeat(&two, generation).is_err());
        }
        assert!(!after.joined.contains_key(&reply));
        after.pass(3_000);
        assert_eq!(after.answer(reply).members.len(), 1, "a rebalance has its time");
    }
}
