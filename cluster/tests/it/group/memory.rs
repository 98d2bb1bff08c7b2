//! The limits on the memory of members and offsets, in all and for each user.

use bytes::Bytes;
use millrace_cluster::group::{
    GroupConfig, GroupError,
    coordinator::{GroupMemory, Join},
    member::MEMBER_LEAST,
    offsets::Committed,
    records,
};
use millrace_engine::{LeaderEpoch, Offset};

use super::{SUBSCRIPTION, Story, config, members};

/// A join to a group with a subscription of so many bytes.
fn saying(group: &str, len: usize) -> impl FnOnce(&mut Join) {
    let group = group.to_owned();
    move |join| {
        join.group = group;
        join.protocols = vec![("range".into(), Bytes::from(vec![0; len]))].into();
    }
}

#[test]
fn members_take_no_more_memory_than_they_may() {
    const KIB: usize = 1 << 10;
    // 60 KiB for those that come, 20 more for those that are there.
    let mut s = Story::new(GroupConfig {
        memory_max: members(80 * KIB),
        ..config()
    });
    let refused =
        |s: &mut Story, reply| s.joined.remove(&reply).map(|r| r.map_err(|e| e.0)) == Some(Err(GroupError::NoRoom));
    let first = s.join_with("", None, saying("g", 10));
    let first = s.answer(first);
    assert!(s.groups.taken().members > MEMBER_LEAST);
    let large = s.join_with("", None, saying("h", 50 * KIB));
    s.answer(large);
    let held = s.groups.taken().members;
    let third = s.join_with("", None, saying("i", 8 * KIB));
    assert!(refused(&mut s, third));
    let third = s.join_with("", None, |join| {
        saying("i", 8 * KIB)(join);
        join.require_member_id = true;
    });
    assert!(refused(&mut s, third), "no id is given to whom there is no room for");
    assert!(s.groups.group("i").is_none());
    assert_eq!(s.groups.taken().members, held, "who is refused leaves nothing");

    // Who is there says more, within what it is counted with anyway; then of what is left to those
    // who are there.
    let again = s.join_with(&first.member_id, None, saying("g", 3 * KIB));
    let generation = s.answer(again).generation;
    assert_eq!(s.groups.taken().members, held);
    let [little, much, all]: [&'static [u8]; 3] = [&[0; KIB / 2], &[0; 10 * KIB], &[0; 30 * KIB]];
    let too_much = s.sync(&first.member_id, generation, &[(&first.member_id, all)]);
    assert_eq!(s.synced.remove(&too_much), Some(Err(GroupError::NoRoom)));
    let of_nobody = s.sync(
        &first.member_id,
        generation,
        &[("nobody", all), (&first.member_id, little)],
    );
    assert!(s.synced.remove(&of_nobody).is_some_and(|r| r.is_ok()));
    assert_eq!(s.groups.taken().members, held);
    let again = s.join_with(&first.member_id, None, saying("g", 3 * KIB));
    let generation = s.answer(again).generation;
    let more = s.sync(&first.member_id, generation, &[(&first.member_id, much)]);
    assert!(s.synced.remove(&more).is_some_and(|r| r.is_ok()));
    assert!(s.groups.taken().members > held + 8 * KIB);

    // Sessions end, and there is room again.
    s.pass(11_000);
    s.pass(11_000);
    let third = s.join_with("", None, saying("i", 50 * KIB));
    s.answer(third);
    s.groups.unload();
    assert_eq!(s.groups.taken().members, 0);
}

#[test]
fn a_member_that_was_given_an_id_and_finds_no_room_holds_nobody_up() {
    let mut s = Story::new(GroupConfig {
        memory_max: members(20 << 10),
        ..config()
    });
    let one = s.join("", None);
    let one = s.answer(one);
    let asked = s.join_with("", None, |join| join.require_member_id = true);
    let Some(Err((GroupError::MemberIdRequired, given))) = s.joined.remove(&asked) else {
        panic!("it is given an id");
    };
    let other = s.join_with("", None, saying("h", 8 << 10));
    s.answer(other);
    let again = s.join_with(&one.member_id, None, saying("g", 20));
    assert!(!s.joined.contains_key(&again), "it waits for the one that is to come");
    let late = s.join(&given, None);
    assert_eq!(
        s.joined.remove(&late).map(|r| r.map_err(|e| e.0)),
        Some(Err(GroupError::NoRoom))
    );
    assert_eq!(s.answer(again).members.len(), 1);
}

#[test]
fn what_is_in_the_log_is_loaded_however_much_it_is() {
    let (mut story, one, _, generation) = Story::stable();
    let committed = Committed {
        offset: Offset(1),
        leader_epoch: LeaderEpoch(0),
        metadata: String::new(),
        commit_ms: 1000,
        topic_id: None,
    };
    story.groups.committed("g", "t", 0, committed.clone(), story.now);
    story.groups.committed("offsets-only", "t", 0, committed, story.now);
    let log = story.groups.snapshot(&story.groups.ids());
    let mut next = Story::new(GroupConfig {
        memory_max: members(100),
        ..config()
    });
    for (key, value) in log {
        let record = records::decode(&key, value.as_deref(), next.now).expect("decodes");
        next.groups.load(record, next.now);
    }
    next.groups.loaded(next.now);
    next.drain();
    assert!(next.groups.taken().members > 2 * MEMBER_LEAST);
    assert_eq!(next.heartbeat(&one, generation), Ok(()));
    let again = next.join(&one, None);
    assert!(!matches!(next.joined.get(&again), Some(Err(_))), "who is there goes on");
    let new = next.join("", None);
    assert_eq!(
        next.joined.remove(&new).map(|r| r.map_err(|e| e.0)),
        Some(Err(GroupError::NoRoom))
    );
    // All leave, their offsets are forgotten, and so are the groups: nothing is counted any more.
    next.pass(70_000);
    next.pass(70_000);
    let topics = next.groups.committed_topics();
    next.groups.topics_deleted(&topics, next.now);
    next.drain();
    let ids = next.groups.ids();
    // The marks of deleted topics stay for a week at most.
    next.groups.expire_offsets(&ids, next.now + 7 * 86_400_000);
    next.drain();
    assert_eq!(
        (next.groups.ids().len(), next.groups.taken()),
        (0, GroupMemory::default())
    );
}

#[test]
fn committed_offsets_take_no_more_memory_than_they_may() {
    let committed = |metadata: usize| Committed {
        offset: Offset(1),
        leader_epoch: LeaderEpoch(0),
        metadata: "m".repeat(metadata),
        commit_ms: 1000,
        topic_id: None,
    };
    let mut s = Story::new(GroupConfig {
        memory_max: GroupMemory {
            members: 1 << 20,
            offsets: 40 << 10,
        },
        ..config()
    });
    let commit = |s: &mut Story, group: &str, partition, metadata| {
        let offsets = [("t".to_owned(), partition, committed(metadata))];
        let room = s.groups.check_room(None, group, &offsets);
        if room.is_ok() {
            s.groups.committed(group, "t", partition, committed(metadata), s.now);
        }
        s.drain();
        room
    };
    let groups = (0..100).take_while(|n| commit(&mut s, &format!("g-{n}"), 0, 1 << 10).is_ok());
    assert!((10..30).contains(&groups.count()));
    assert!(s.groups.taken().offsets <= 30 << 10);
    // Those that are there go on, as far as there is room.
    assert_eq!(commit(&mut s, "g-0", 1, 1 << 10), Ok(()));
    let left = (40 << 10) - s.groups.taken().offsets;
    assert_eq!(commit(&mut s, "g-0", 2, left), Err(GroupError::NoRoomForOffsets));
    assert_eq!(
        commit(&mut s, "g-1", 0, 1 << 10),
        Ok(()),
        "in the place of the one before"
    );
    s.groups.delete("g-1").expect("it has no members");
    s.groups.delete("g-2").expect("it has no members");
    assert_eq!(commit(&mut s, "new", 0, 10), Ok(()));
    // A topic takes more than its first offset.
    let of_one = Vec::from_iter((0..50).map(|partition| ("t".to_owned(), partition, committed(0))));
    let of_many = Vec::from_iter((0..50).map(|topic| (topic.to_string(), 0, committed(0))));
    assert_eq!(s.groups.check_room(None, "new", &of_one), Ok(()));
    assert_eq!(
        s.groups.check_room(None, "new", &of_many),
        Err(GroupError::NoRoomForOffsets)
    );
}

#[test]
fn a_user_who_takes_all_it_can_leaves_room_for_the_offsets_of_others() {
    let mut s = Story::new(config());
    let mut commit = |user: &str, group: &str, partition| {
        let committed = Committed {
            offset: Offset(1),
            leader_epoch: LeaderEpoch(0),
            metadata: "m".repeat(1 << 10),
            commit_ms: 1000,
            topic_id: None,
        };
        let offsets = [("t".to_owned(), partition, committed.clone())];
        s.groups.check_room(Some(user), group, &offsets)?;
        s.groups.committed(group, "t", partition, committed, s.now);
        s.groups.charge(group, &user.into());
        s.drain();
        Ok::<_, GroupError>(s.groups.taken().offsets >> 10)
    };
    let with_new_groups = (0..).map_while(|n| commit("greedy", &format!("g-{n}"), 0).ok()).last();
    assert!(matches!(with_new_groups, Some(760..=770)), "{with_new_groups:?} KiB");
    let with_growth = (1..).map_while(|n| commit("greedy", "g-0", n).ok()).last();
    assert!(matches!(with_growth, Some(950..=960)), "{with_growth:?} KiB");
    for n in 0..10 {
        assert!(commit("modest", &format!("m-{n}"), 0).is_ok(), "group {n}");
    }
    assert_eq!(commit("greedy", "more", 0), Err(GroupError::NoRoomForOffsets));
    assert!(commit("greedy", "g-0", 0).is_ok(), "it needs no more memory");
}

#[test]
fn a_user_who_takes_all_it_can_leaves_room_for_the_members_of_others() {
    let mut s = Story::new(config());
    let join = |s: &mut Story, user: &str, group: String| {
        let join = Join {
            new_member_id: group.clone(),
            group,
            member_id: String::new(),
            instance_id: None,
            client_id: String::new(),
            client_host: String::new(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "consumer".into(),
            protocols: vec![("range".to_owned(), Bytes::from_static(SUBSCRIPTION))].into(),
            require_member_id: false,
            knows_skip_assignment: true,
        };
        s.groups.join(Some(&user.into()), 0, join, s.now);
        s.drain();
        s.joined.remove(&0).expect("answered at once").is_ok()
    };
    let fill = |s: &mut Story, user: &str| (0..).take_while(|n| join(s, user, format!("{user}-{n}"))).count();
    let (first, second) = (fill(&mut s, "a"), fill(&mut s, "b"));
    assert!(first > 100 && second.abs_diff(first / 4) <= 1, "{first}, {second}");
    for n in 0..first {
        let id = format!("a-{n}");
        s.groups.leave(&id, &id, None, s.now).expect("a member");
        s.groups.delete(&id).expect("it is empty");
    }
    assert!(fill(&mut s, "a") > first * 3 / 4, "its share is free again");
}
