//! Members of a classic group join, sync, leave and time out.

use bytes::Bytes;
use millrace_cluster::group::{
    GroupConfig, GroupError,
    classic::GroupState,
    coordinator::{Caller, Join},
};

use super::{Story, config, members};

#[test]
fn two_members_join_are_assigned_and_one_leaves() {
    let (mut story, one, two, generation) = Story::stable();
    assert_eq!(story.state(), GroupState::Stable);
    assert_eq!(story.heartbeat(&one, generation), Ok(()));
    assert_eq!(story.heartbeat(&one, 1), Err(GroupError::IllegalGeneration));
    assert_eq!(story.heartbeat("nobody", generation), Err(GroupError::UnknownMember));
    story.groups.leave("g", &two, None, story.now).expect("a member");
    story.drain();
    assert_eq!(story.heartbeat(&one, generation), Err(GroupError::RebalanceInProgress));
    let again = story.join(&one, None);
    assert_eq!(story.answer(again).members.len(), 1);
}

#[test]
fn silent_members_are_out_after_their_session() {
    let (mut story, one, two, generation) = Story::stable();
    story.pass(9_000);
    assert_eq!(story.heartbeat(&one, generation), Ok(()));
    story.pass(2_000);
    assert_eq!(story.heartbeat(&two, generation), Err(GroupError::UnknownMember));
    assert_eq!(story.state(), GroupState::PreparingRebalance);
    story.pass(60_000);
    assert_eq!(story.state(), GroupState::Empty, "nobody came back");
}

#[test]
fn members_that_do_not_come_back_are_left_behind_at_the_rebalance_timeout() {
    let (mut story, one, two, generation) = Story::stable();
    let third = story.join("", None);
    let again = story.join(&one, None);
    for _ in 0..4 {
        // The second keeps its session alive but does not join.
        story.pass(7_000);
        assert!(matches!(
            story.heartbeat(&two, generation),
            Err(GroupError::RebalanceInProgress)
        ));
    }
    story.pass(3_000);
    assert_eq!(story.answer(again).members.len(), 2);
    story.answer(third);
    assert_eq!(story.heartbeat(&two, generation), Err(GroupError::UnknownMember));
}

#[test]
fn members_that_never_sync_are_out() {
    let mut story = Story::new(config());
    let first = story.join("", None);
    let one = story.answer(first);
    for _ in 0..4 {
        story.pass(8_000);
        let _ = story.heartbeat(&one.member_id, one.generation);
    }
    assert_eq!(
        story.heartbeat(&one.member_id, one.generation),
        Err(GroupError::UnknownMember)
    );
}

#[test]
fn a_member_that_dies_while_it_joins_is_out_after_its_session() {
    let mut story = Story::new(config());
    let first = story.join("", None);
    let slow = story.answer(first).member_id;
    story.sync(&slow, 1, &[(&slow, b"a")]);
    // The rebalance waits for the first member, which works on its records for long.
    let dead = story.join_with("", None, |join| join.session_timeout_ms = 2000);
    let waits = story.join_with("", None, |join| join.session_timeout_ms = 2000);
    story.groups.hung_up("g", dead, story.now);
    for _ in 0..3 {
        story.pass(1000);
        let caller = Caller {
            member_id: &slow,
            instance_id: None,
            generation: 1,
        };
        let told = story.groups.heartbeat("g", caller, story.now);
        assert_eq!(told, Err(GroupError::RebalanceInProgress));
    }
    story.join(&slow, None);
    assert_eq!(story.answer(waits).generation, 2);
    assert_eq!(story.groups.group("g").expect("it is there").members.len(), 2);
}

#[test]
fn the_first_rebalance_waits_for_more_members() {
    let mut story = Story::new(GroupConfig {
        initial_rebalance_delay_ms: 3000,
        ..config()
    });
    let first = story.join("", None);
    story.pass(2_000);
    let second = story.join("", None);
    assert!(story.joined.is_empty());
    story.pass(1_000);
    assert!(story.joined.is_empty(), "a member came: the delay is prolonged");
    story.pass(3_000);
    assert_eq!(story.answer(first).generation, 1);
    assert_eq!(story.answer(second).generation, 1);
}

#[test]
fn requests_that_cannot_be_are_refused() {
    let (mut story, one, _, generation) = Story::stable();
    let mut bad = |change: &dyn Fn(&mut Join)| {
        story.next += 1;
        let mut join = Join {
            group: "g".into(),
            member_id: String::new(),
            instance_id: None,
            client_id: String::new(),
            client_host: String::new(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "consumer".into(),
            protocols: vec![("range".into(), Bytes::new())].into(),
            require_member_id: true,
            knows_skip_assignment: true,
            new_member_id: "new".into(),
        };
        change(&mut join);
        story.groups.join(None, story.next, join, story.now);
        story.drain();
        story
            .joined
            .remove(&story.next)
            .expect("answered at once")
            .expect_err("refused")
            .0
    };
    assert_eq!(bad(&|j| j.group.clear()), GroupError::InvalidGroupId);
    assert_eq!(bad(&|j| j.session_timeout_ms = 1), GroupError::InvalidSessionTimeout);
    assert_eq!(
        bad(&|j| j.protocols = Vec::new().into()),
        GroupError::InconsistentProtocol
    );
    assert_eq!(
        bad(&|j| j.protocols = vec![("other".into(), Bytes::new())].into()),
        GroupError::InconsistentProtocol
    );
    assert_eq!(
        bad(&|j| j.protocol_type = "connect".into()),
        GroupError::InconsistentProtocol
    );
    assert_eq!(bad(&|j| j.member_id = "stranger".into()), GroupError::UnknownMember);
    assert_eq!(bad(&|_| {}), GroupError::MemberIdRequired);
    assert_eq!(story.groups.delete("g"), Err(GroupError::NonEmptyGroup));
    assert_eq!(story.groups.delete("h"), Err(GroupError::GroupNotFound));
    assert_eq!(
        story.groups.check_metadata("more than ten"),
        Err(GroupError::MetadataTooLarge)
    );
    for (member, generation, expected) in [
        (one.as_str(), generation, Ok(())),
        (one.as_str(), 1, Err(GroupError::IllegalGeneration)),
        ("", -1, Err(GroupError::UnknownMember)),
        ("stranger", generation, Err(GroupError::UnknownMember)),
        ("stranger", -1, Err(GroupError::UnknownMember)),
    ] {
        let caller = Caller {
            member_id: member,
            instance_id: None,
            generation,
        };
        assert_eq!(
            story.groups.check_commit("g", caller, true, &[], story.now),
            expected,
            "{member} {generation}"
        );
    }
}

#[test]
fn a_member_that_was_given_an_id_and_finds_the_group_full_holds_nobody_up() {
    let (mut story, one, two, generation) = Story::stable();
    let asked = |join: &mut Join| join.require_member_id = true;
    let mut given = [0; 2].map(|_| {
        let reply = story.join_with("", None, asked);
        let (error, id) = story
            .joined
            .remove(&reply)
            .expect("answered")
            .expect_err("asked to join again");
        assert_eq!(error, GroupError::MemberIdRequired);
        id
    });
    let third = story.join(&std::mem::take(&mut given[0]), None);
    let fourth = story.join(&given[1], None);
    assert_eq!(story.refused(fourth), GroupError::GroupFull);
    let (first, second) = (story.join(&one, None), story.join(&two, None));
    for reply in [first, second, third] {
        assert_eq!(story.answer(reply).generation, generation + 1);
    }
}

#[test]
fn protocols_are_agreed_on_at_a_cost_that_grows_with_their_number_only() {
    let mut s = Story::new(GroupConfig {
        memory_max: members(1 << 30),
        ..config()
    });
    let names = |numbers: &mut dyn Iterator<Item = usize>| -> Vec<(String, Bytes)> {
        numbers.map(|n| (format!("protocol-{n}"), Bytes::new())).collect()
    };
    let many = 50_000;
    #[expect(clippy::disallowed_methods, reason = "it measures our code")]
    let begun = std::time::Instant::now();
    let first = s.join_with("", None, |j| j.protocols = names(&mut (0..many)).into());
    let first = s.answer(first);
    // They share the one that both prefer least.
    let second = s.join_with("", None, |j| {
        j.protocols = names(&mut (many - 1..2 * many).rev()).into()
    });
    let again = s.join_with(&first.member_id, None, |j| j.protocols = names(&mut (0..many)).into());
    assert_eq!(s.answer(again).protocol, Some(format!("protocol-{}", many - 1)));
    s.answer(second);
    let stranger = s.join_with("", None, |j| j.protocols = names(&mut (many..3 * many)).into());
    assert_eq!(s.refused(stranger), GroupError::InconsistentProtocol);
    // Each compared with each took minutes.
    assert!(
        begun.elapsed() < std::time::Duration::from_secs(10),
        "{:?}",
        begun.elapsed()
    );
}
