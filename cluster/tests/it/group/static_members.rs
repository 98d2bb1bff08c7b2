//! Static members of a classic group (KIP-345), across restarts of clients and coordinators.

use bytes::Bytes;
use millrace_cluster::group::{GroupError, Output, classic::GroupState, coordinator::Caller};

use super::{Story, config};

#[test]
fn a_static_member_takes_its_place_again_without_a_rebalance() {
    let mut story = Story::new(config());
    let first = story.join("", Some("i"));
    let old = story.answer(first);
    story.sync(&old.member_id, 1, &[(&old.member_id, b"mine")]);
    let second = story.join("", Some("i"));
    let new = story.answer(second);
    assert_eq!((new.generation, new.skip_assignment), (1, true));
    assert_ne!(new.member_id, old.member_id);
    assert_eq!(story.state(), GroupState::Stable);
    let caller = Caller {
        member_id: &old.member_id,
        instance_id: Some("i"),
        generation: 1,
    };
    assert_eq!(
        story.groups.heartbeat("g", caller, story.now),
        Err(GroupError::FencedInstance)
    );
    let reply = story.sync(&new.member_id, 1, &[]);
    assert_eq!(
        story
            .synced
            .remove(&reply)
            .expect("answered")
            .expect("synced")
            .assignment,
        "mine"
    );
}

#[test]
fn a_static_member_that_restarts_begins_no_rebalance_unless_it_reads_other_topics() {
    // After a rebalance a Java client says which partitions it owns, and under which generation.
    let owning = b"\0\x03\0\0\0\x01\0\x01t\xff\xff\xff\xff\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0\0\0\0\x07\xff\xff";
    let owns_none = b"\0\x03\0\0\0\x01\0\x01t\xff\xff\xff\xff\0\0\0\0\xff\xff\xff\xff\xff\xff";
    let other_topic = b"\0\x03\0\0\0\x01\0\x01u\xff\xff\xff\xff\0\0\0\0\xff\xff\xff\xff\xff\xff";
    for (subscription, state) in [
        (&owns_none[..], GroupState::Stable),
        (&other_topic[..], GroupState::CompletingRebalance),
    ] {
        let mut story = Story::new(config());
        let subscribe = |bytes: &[u8]| vec![("range".into(), Bytes::copy_from_slice(bytes))].into();
        let first = story.join_with("", Some("i"), |join| join.protocols = subscribe(owning));
        let old = story.answer(first).member_id;
        story.sync(&old, 1, &[(&old, b"a")]);
        story.join_with("", Some("i"), |join| join.protocols = subscribe(subscription));
        assert_eq!(story.state(), state);
    }
}

#[test]
fn a_static_member_that_came_back_during_a_rebalance_is_not_fenced_by_the_next_coordinator() {
    for leaves in [false, true] {
        let mut story = Story::new(config());
        let first = story.join("", Some("i"));
        let old = story.answer(first).member_id;
        let second = story.join("", None);
        let again = story.join(&old, Some("i"));
        let other = story.answer(second).member_id;
        assert_eq!(story.answer(again).generation, 2);
        story.sync(&old, 2, &[(&old, b"a"), (&other, b"b")]);

        if leaves {
            story.groups.leave("g", "", Some("i"), story.now).expect("a member");
            story.drain();
        }
        let back = story.join_with("", Some("i"), |join| {
            join.protocols = vec![("range".into(), Bytes::from_static(b"another subscription"))].into();
        });
        story.join(&other, None);
        let new = story.answer(back);
        assert!(new.generation == 3 && new.member_id != old);

        // The coordinator dies before the leader has assigned partitions.
        let mut after = Story::after(&story.log);
        let caller = Caller {
            member_id: &new.member_id,
            instance_id: Some("i"),
            generation: new.generation,
        };
        let told = after.groups.heartbeat("g", caller, after.now);
        assert_eq!(told, Err(GroupError::IllegalGeneration), "it is to join again");
        let again = after.join(&new.member_id, Some("i"));
        after.join(&other, None);
        assert_eq!(after.answer(again).member_id, new.member_id);
    }
}

#[test]
fn a_static_member_is_not_told_an_id_that_the_log_refused() {
    let mut story = Story::new(config());
    let first = story.join("", Some("i"));
    let old = story.answer(first).member_id;
    story.sync(&old, 1, &[(&old, b"a")]);
    let back = story.send_join("", Some("i"), |join| join.session_timeout_ms = 60_000);
    let refused = story.groups.poll_output();
    assert!(
        matches!(
            refused,
            Some(Output::Persist {
                has_new_static_id: true,
                ..
            })
        ),
        "{refused:?}"
    );
    story.groups.static_id_refused("g");
    story.drain();
    assert_eq!(story.refused(back), GroupError::NotCoordinator);

    // The next rebalance writes it, whoever joins.
    story.join("", None);
    story.pass(30_000);
    let after = Story::after(&story.log);
    let holder = |story: &Story| story.groups.group("g").expect("it lives").instances["i"].clone();
    assert_ne!(holder(&story), old);
    assert_eq!(holder(&after), holder(&story));
}

#[test]
fn a_static_leader_whose_client_cannot_skip_the_assignment_is_told_that_it_does_not_lead() {
    let mut story = Story::new(config());
    let first = story.join("", Some("i"));
    let old = story.answer(first);
    story.sync(&old.member_id, 1, &[(&old.member_id, b"mine")]);
    let second = story.join_with("", Some("i"), |join| join.knows_skip_assignment = false);
    let new = story.answer(second);
    assert_eq!(new.generation, 1);
    assert_eq!(
        (new.leader.as_str(), new.members.len(), new.skip_assignment),
        (old.member_id.as_str(), 0, false)
    );
    assert_ne!(new.member_id, old.member_id);
    let reply = story.sync(&new.member_id, 1, &[]);
    let synced = story.synced.remove(&reply).expect("answered").expect("synced");
    assert_eq!(synced.assignment, Bytes::from_static(b"mine"));
}
