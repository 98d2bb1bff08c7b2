//! Who may commit offsets, and when committed offsets are removed.

use std::collections::HashSet;

use millrace_cluster::group::{GroupError, classic::GroupState, coordinator::Caller, offsets::Committed, records};
use millrace_engine::{LeaderEpoch, Offset};
use uuid::Uuid;

use super::{Story, config};

#[test]
fn offsets_of_a_deleted_topic_do_not_count_for_a_new_one_of_its_name() {
    let mut story = Story::new(config());
    let [old, new] = [1, 2].map(|id| Some(Uuid::from_u128(id)));
    for (partition, topic_id) in [(0, old), (1, new), (2, None)] {
        let committed = Committed {
            offset: Offset(5),
            leader_epoch: LeaderEpoch(1),
            metadata: String::new(),
            commit_ms: story.now,
            topic_id,
        };
        story.groups.committed("g", "t", partition, committed, story.now);
    }
    // As a snapshot has them.
    let mut after = Story::after(&story.groups.snapshot(&story.groups.ids()));
    let mut topics = after.groups.committed_topics();
    assert_eq!(topics["t"], HashSet::from([old, new, None]));
    topics.insert("t".into(), [old, None].into());
    after.groups.topics_deleted(&topics, after.now);
    after.drain();
    let group = after.groups.group("g").expect("it has an offset left");
    let left: Vec<i32> = group.offsets.iter().map(|(_, partition, _)| partition).collect();
    assert_eq!(left, [1]);
}

#[test]
fn the_mark_of_a_deleted_topic_is_stored_and_goes_with_a_deleted_offset_or_its_retention() {
    let mut story = Story::new(config());
    for group in ["expires", "forgets"] {
        let committed = Committed::at_start(Uuid::from_u128(1), story.now);
        story.groups.committed(group, "t", 3, committed, story.now);
    }
    let topics = story.groups.committed_topics();
    story.groups.topics_deleted(&topics, story.now);
    story.drain();
    let (key, value) = story.log[0].clone();
    let written = vec![
        ("key".into(), key.to_vec()),
        ("value".into(), value.expect("a mark").to_vec()),
    ];
    assert_eq!(
        written,
        crate::golden::stored("deleted-topic-mark-25", || written.clone())
    );
    let has_mark = |story: &Story, id| story.groups.group(id).is_some_and(|group| group.offsets.has_mark("t"));
    for log in [story.log.clone(), story.groups.snapshot(&story.groups.ids())] {
        let mut after = Story::after(&log);
        assert!(has_mark(&after, "expires") && has_mark(&after, "forgets"));
        assert!(after.groups.committed_topics().is_empty());
        assert!(after.groups.delete_offsets("forgets", &[("t".into(), 0)]).is_ok());
        let end_ms = story.now + config().offsets_retention_ms;
        after.expire(end_ms - 1);
        assert!(has_mark(&after, "expires") && !has_mark(&after, "forgets"));
        after.expire(end_ms);
        assert!(!has_mark(&after, "expires"));
    }
}

#[test]
fn whoever_states_no_generation_commits_for_a_group_without_members() {
    let (mut story, one, two, generation) = Story::stable();
    let commit = |story: &mut Story, group: &str, member_id: &str, instance_id: Option<&str>, generation: i32| {
        let caller = Caller {
            member_id,
            instance_id,
            generation,
        };
        story.groups.check_commit(group, caller, true, &[], story.now)
    };
    assert_eq!(
        commit(&mut story, "", "", None, -1),
        Ok(()),
        "the empty id is one like any other"
    );
    assert_eq!(commit(&mut story, "new", "x", Some("y"), -1), Ok(()));
    assert_eq!(commit(&mut story, "other", "", None, 0), Err(GroupError::GroupNotFound));
    for member in [&one, &two] {
        story.groups.leave("g", member, None, story.now).expect("a member");
    }
    story.drain();
    assert_eq!(story.state(), GroupState::Empty);
    for (member, instance) in [("", None), (one.as_str(), None), ("stranger", None), ("", Some("i"))] {
        assert_eq!(
            commit(&mut story, "g", member, instance, -1),
            Ok(()),
            "{member} {instance:?}"
        );
        let late = commit(&mut story, "g", member, instance, generation);
        assert_eq!(late, Err(GroupError::UnknownMember), "{member} {instance:?}");
    }
}

#[test]
fn offsets_of_deleted_topics_and_expired_ones_are_removed() {
    for expire in [false, true] {
        let mut story = Story::new(config());
        for (group, topic, age_ms) in [("old", "t", 1), ("other", "u", 0)] {
            let commit_ms = story.now - age_ms;
            let committed = Committed {
                offset: Offset(5),
                leader_epoch: LeaderEpoch(1),
                metadata: String::new(),
                commit_ms,
                topic_id: None,
            };
            story.groups.committed(group, topic, 0, committed, commit_ms);
        }
        let mut topics = story.groups.committed_topics();
        assert!(topics.remove("u").is_some());
        assert!(topics.len() == 1 && topics.contains_key("t"));
        if expire {
            story.expire(story.now - 1 + config().offsets_retention_ms);
        } else {
            story.groups.topics_deleted(&topics, story.now);
        }
        story.drain();
        let committed = |group, topic| {
            let group = story.groups.group(group);
            group.is_some_and(|g| g.offsets.get(topic, 0).is_some())
        };
        assert!(!committed("old", "t") && committed("other", "u"));
        let mut removed = vec![(records::offset_key("old", "t", 0), None)];
        if expire {
            removed.push((records::group_key("old"), None));
        } else {
            assert_eq!(story.log.remove(0).0, records::offset_key("old", "t", -1), "the mark");
        }
        assert_eq!(story.log, removed);
    }
}

#[test]
fn offsets_of_topics_that_nobody_subscribes_to_any_more_expire() {
    let (mut story, one, two, generation) = Story::stable();
    for topic in ["t", "old"] {
        let committed = Committed {
            offset: Offset(5),
            leader_epoch: LeaderEpoch(1),
            metadata: String::new(),
            commit_ms: story.now,
            topic_id: None,
        };
        story.groups.committed("g", topic, 0, committed, story.now);
    }
    let topics = |story: &Story| -> Vec<String> {
        let group = story.groups.group("g").expect("it lives");
        group.offsets.iter().map(|(topic, ..)| topic.to_owned()).collect()
    };
    for _ in 0..20 {
        story.pass(5_000);
        assert_eq!(story.heartbeat(&one, generation), Ok(()));
        assert_eq!(story.heartbeat(&two, generation), Ok(()));
        assert_eq!(topics(&story), ["old", "t"], "not before the time is up");
        story.expire(story.now - 1);
    }
    story.expire(story.now);
    story.drain();
    assert_eq!(topics(&story), ["t"]);
    let key = records::offset_key("g", "old", 0);
    assert!(
        story.log.iter().any(|(k, v)| *k == key && v.is_none()),
        "the log says so"
    );
}

#[test]
fn a_commit_of_nothing_makes_no_group() {
    let mut story = Story::new(config());
    let nobody = Caller {
        member_id: "",
        instance_id: None,
        generation: -1,
    };
    assert_eq!(story.groups.check_commit("new", nobody, true, &[], story.now), Ok(()));
    assert!(story.groups.group("new").is_none());
}
