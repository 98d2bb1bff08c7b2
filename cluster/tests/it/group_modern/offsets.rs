//! Offsets of consumer groups: who may commit, fetch and delete them, and when they expire.

use millrace_cluster::group::{offsets::Committed, records};
use millrace_engine::{LeaderEpoch, Offset};

use super::*;

fn offsets(story: &Story, topic: &str, partitions: &[i32]) -> Vec<(String, i32, Committed)> {
    let committed = Committed {
        offset: Offset(7),
        leader_epoch: LeaderEpoch(0),
        metadata: String::new(),
        commit_ms: story.now,
        topic_id: Some(id_of(topic)),
    };
    partitions
        .iter()
        .map(|p| (topic.into(), *p, committed.clone()))
        .collect()
}

/// Stores an offset of partition 0.
pub(super) fn commit(story: &mut Story, topic: &str) {
    let (_, _, committed) = offsets(story, topic, &[0]).remove(0);
    (story.log).push((
        records::offset_key("g", topic, 0),
        Some(records::offset_value(&committed)),
    ));
    story.groups.committed("g", topic, 0, committed, story.now);
}

#[test]
fn an_earlier_epoch_commits_only_partitions_that_the_member_has_held_since() {
    let (mut story, mut a, b) = pair();
    let (before, kept, gained) = (a.epoch(), a.owned()[&id_of("t")][0], b.owned()[&id_of("t")][0]);
    story.send(b.at(-1)).expect("left");
    story.settle(&mut [&mut a]);
    story.fail_over();
    let stale = Err(GroupError::StaleMemberEpoch);
    for (member, epoch, partitions, expected) in [
        ("a", before + 1, vec![kept, gained], Ok(())),
        ("a", before, vec![kept], Ok(())),
        ("a", before, vec![kept, gained], stale),
        ("a", before, vec![9], stale),
        ("a", before + 2, vec![kept], stale),
        ("a", -1, vec![kept], stale),
        ("b", before, vec![gained], Err(GroupError::UnknownMember)),
    ] {
        let (caller, offsets) = (caller(member, epoch), offsets(&story, "t", &partitions));
        let plain = story.groups.check_commit("g", caller, true, &offsets, story.now);
        assert_eq!(plain, expected, "{member} {epoch} {partitions:?}");
        let in_transaction = if expected == stale {
            Err(GroupError::IllegalGeneration)
        } else {
            expected
        };
        assert_eq!(
            story.groups.check_transactional_commit("g", caller, &offsets),
            in_transaction
        );
    }
    let old_version = story
        .groups
        .check_commit("g", caller("a", a.epoch()), false, &[], story.now);
    assert_eq!(old_version, Err(GroupError::CommitVersion));
}

#[test]
fn callers_without_a_membership_commit_to_an_empty_group_and_fetch_from_any() {
    let (mut story, a, _) = pair();
    let nobody = caller("", -1);
    assert_eq!(
        story.groups.check_commit("g", nobody, true, &[], story.now),
        Err(GroupError::UnknownMember)
    );
    assert_eq!(story.groups.check_transactional_commit("g", nobody, &[]), Ok(()));
    for (member, epoch, expected) in [
        (None, -1, Ok(())),
        (Some("a"), a.epoch(), Ok(())),
        (Some("a"), a.epoch() - 1, Err(GroupError::StaleMemberEpoch)),
        (Some("c"), a.epoch(), Err(GroupError::UnknownMember)),
    ] {
        assert_eq!(story.group().check_fetch(member, epoch), expected);
    }
    story.pass(SESSION_MS);
    assert_eq!(story.groups.check_commit("g", nobody, true, &[], story.now), Ok(()));
}

#[test]
fn offsets_stay_while_a_member_subscribes_and_for_the_retention_after_the_last() {
    let mut story = Story::new(1);
    story.set().consumer.session_timeout_ms = i32::MAX;
    story.topic("p", 1);
    let mut a = Client::new("a").with(|full| full.pattern = Some("p".into()));
    story.settle(&mut [&mut a]);
    ["p", "t", "u", "v"]
        .into_iter()
        .for_each(|topic| commit(&mut story, topic));
    let deleted = (story.groups).delete_offsets("g", &["p", "t", "u"].map(|topic| (topic.to_owned(), 0)));
    let subscribed = Err(GroupError::SubscribedToTopic);
    assert_eq!(deleted, Ok(vec![subscribed, subscribed, Ok(())]));
    assert_eq!(story.groups.delete("g"), Err(GroupError::NonEmptyGroup));

    let expire_after = |story: &mut Story, ms| {
        story.pass(ms);
        story.fail_over();
        let expiring = story.groups.expiring(&story.groups.ids(), story.now);
        story.groups.expire_offsets(&expiring, story.now);
        story.drain();
        story.groups.group("g").map(|group| group.offsets.iter().count())
    };
    assert_eq!(expire_after(&mut story, 1_000_000), Some(2));
    story.send(a.at(-1)).expect("left");
    assert_eq!(expire_after(&mut story, 999_999), Some(2));
    assert_eq!(expire_after(&mut story, 1), None);
    story.fail_over();
    assert!(story.groups.ids().is_empty());
}
