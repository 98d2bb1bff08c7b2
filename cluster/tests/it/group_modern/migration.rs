//! Groups that change between the classic and the consumer protocol while they run.

use millrace_cluster::group::{
    modern::{GroupType, HeartbeatError},
    settings::MigrationPolicy,
};

use super::{offsets::commit, *};

const REJOIN: Result<(), GroupError> = Err(GroupError::RebalanceInProgress);

/// A classic group whose only member has both partitions of `t`.
fn classic(change: impl FnOnce(&mut Join)) -> (Story, Joined) {
    let mut story = Story::new(2);
    let joined = story.join("", &[], change).expect("joined");
    assert_eq!(story.sync(&joined, &[0, 1]), Ok(vec![0, 1]));
    (story, joined)
}

fn heartbeat(story: &mut Story, joined: &Joined) -> Result<(), GroupError> {
    (story.groups).heartbeat("g", caller(&joined.member_id, joined.generation), story.now)
}

/// The member joins again and syncs.
fn rejoin(story: &mut Story, joined: &mut Joined, owned: &[i32]) -> Vec<i32> {
    *joined = story.join(&joined.member_id.clone(), owned, |_| ()).expect("joined");
    story.sync(joined, owned).expect("synced")
}

/// A stable group of a classic member and `a`.
fn mixed() -> (Story, Joined, Client) {
    let ((mut story, mut old), mut a) = (classic(|_| ()), Client::new("a"));
    story.beat(&mut a);
    rejoin(&mut story, &mut old, &[]);
    story.settle(&mut [&mut a]);
    (story, old, a)
}

#[test]
fn a_group_goes_to_the_consumer_protocol_and_back_with_its_offsets() {
    let ((mut story, mut old), mut a) = (classic(|_| ()), Client::new("a"));
    commit(&mut story, "t");
    assert_eq!(story.beat(&mut a).assignment, Some(of_t(&[])));
    story.fail_over();
    assert_eq!(
        (story.group().group_type(), story.group().member_count()),
        (GroupType::Consumer, 2)
    );

    assert_eq!(heartbeat(&mut story, &old), REJOIN);
    let generation = old.generation;
    let kept = rejoin(&mut story, &mut old, &[0, 1]);
    assert_eq!((kept.len(), old.generation, &*old.leader), (1, generation, ""));
    let id = old.member_id.clone();
    assert_eq!(
        story
            .groups
            .check_commit("g", caller(&id, generation), false, &[], story.now),
        Ok(())
    );
    assert_eq!(story.beat(&mut a).assignment, Some(of_t(&[])), "it is not revoked yet");
    assert_eq!(rejoin(&mut story, &mut old, &kept), kept);
    assert_eq!(story.beat(&mut a).assignment, Some(of_t(&[1 - kept[0]])));
    assert_eq!((heartbeat(&mut story, &old), story.state()), (Ok(()), "Stable"));
    let late = story
        .groups
        .check_commit("g", caller(&id, generation), true, &[], story.now);
    assert_eq!(late, Err(GroupError::IllegalGeneration));

    story.send(a.at(-1)).expect("left");
    story.fail_over();
    assert_eq!(
        (story.group().group_type(), story.state()),
        (GroupType::Classic, "PreparingRebalance")
    );
    assert_eq!(heartbeat(&mut story, &old), REJOIN);
    let generation = old.generation;
    rejoin(&mut story, &mut old, &kept);
    assert_eq!(
        (old.generation, &old.leader, story.state()),
        (generation + 1, &id, "Stable")
    );
    assert_eq!(story.group().offsets.iter().count(), 1);
}

#[test]
fn an_upgrade_during_a_rebalance_answers_the_members_that_wait() {
    let (mut story, _) = classic(|_| ());
    let waiting = story.begin_join("", &[], |_| ());
    assert_eq!(story.beat(&mut Client::new("a")).assignment, Some(of_t(&[])));
    assert_eq!(story.joined(waiting), Err(GroupError::RebalanceInProgress));
    assert_eq!(story.group().member_count(), 3);
}

#[test]
fn a_group_that_cannot_be_upgraded_stays_as_it_is() {
    let garbage = |join: &mut Join| join.protocols = vec![("cooperative-sticky".into(), Bytes::from("?"))].into();
    let (unreadable, _) = classic(garbage);
    let [(mut disabled, _), (mut large, _)] = [(); 2].map(|()| classic(|_| ()));
    disabled.set().consumer.migration_policy = MigrationPolicy::Downgrade;
    large.set().consumer.max_size = 0;
    let mut connect = Story::new(1);
    connect
        .join("", &[], |join| join.protocol_type = "connect".into())
        .expect("joined");
    let [custom, mut standard] = ["own", "cooperative-sticky"].map(|assignor| {
        let mut story = Story::new(1);
        let protocols = vec![(assignor.into(), subscription(&[]))].into();
        let id = story
            .join("", &[], |join| join.protocols = protocols)
            .expect("joined")
            .member_id;
        let with_data = vec![(id.clone(), Bytes::from_static(b"\0\x01\0\0\0\0\0\0\0\x01x"))];
        story
            .groups
            .sync(0, "g", caller(&id, 1), (None, None), with_data, story.now);
        story.drain();
        story
    });
    assert!(standard.send(Client::new("a").heartbeat()).is_ok());

    for (mut story, why) in [
        (unreadable, "format"),
        (disabled, "policy"),
        (large, "max.size"),
        (connect, "not consumers"),
        (custom, "custom assignor"),
    ] {
        let (before, written) = (story.snapshot(), story.log.len());
        let answer = story.send(Client::new("a").heartbeat());
        assert!(
            matches!(answer, Err(HeartbeatError::NoUpgrade { reason }) if reason.contains(why)),
            "{answer:?}"
        );
        assert_eq!((story.snapshot(), story.log.len()), (before, written));
    }
}

#[test]
fn a_group_without_members_changes_its_type_under_any_policy() {
    let (mut story, old) = classic(|_| ());
    story.set().consumer.migration_policy = MigrationPolicy::Disabled;
    commit(&mut story, "t");
    story.groups.leave("g", &old.member_id, None, story.now).expect("left");
    let mut a = Client::new("a");
    assert_eq!(story.beat(&mut a).assignment, Some(of_t(&[0, 1])));
    story.send(a.at(-1)).expect("left");
    let joined = story.join("", &[], |_| ()).expect("joined");
    assert!(joined.generation > a.epoch() && joined.leader == joined.member_id);
    story.fail_over();
    assert_eq!(
        (story.group().group_type(), story.group().offsets.iter().count()),
        (GroupType::Classic, 1)
    );
}

#[test]
fn classic_members_alone_keep_a_consumer_group_going() {
    let (mut story, mut old, a) = mixed();
    story.set().consumer.migration_policy = MigrationPolicy::Upgrade;
    story.send(a.at(-1)).expect("left");
    assert_eq!(heartbeat(&mut story, &old), REJOIN);
    assert_eq!(rejoin(&mut story, &mut old, &[]), [0, 1]);
    story.topic("unrelated", 1);
    assert_eq!(heartbeat(&mut story, &old), Ok(()));
    story.topic("t", 3);
    assert_eq!(heartbeat(&mut story, &old), REJOIN);
    assert_eq!(rejoin(&mut story, &mut old, &[0, 1]), [0, 1, 2]);
    assert_eq!(story.group().group_type(), GroupType::Consumer);
}

#[test]
fn a_downgrade_waits_until_the_members_have_one_generation() {
    let (mut story, mut old, a) = mixed();
    let mut other = story.join("", &[], |_| ()).expect("joined");
    story.send(a.at(-1)).expect("left");
    assert_eq!(heartbeat(&mut story, &old), REJOIN);
    rejoin(&mut story, &mut old, &[]);
    assert_eq!(story.group().group_type(), GroupType::Consumer);
    assert_eq!(story.sync(&other, &[]), Err(GroupError::RebalanceInProgress));
    rejoin(&mut story, &mut other, &[]);
    assert_eq!(story.group().group_type(), GroupType::Classic);
    assert_eq!([&old, &other].map(|joined| heartbeat(&mut story, joined)), [REJOIN; 2]);
}

#[test]
fn a_static_member_changes_its_protocol_and_keeps_its_partitions() {
    let as_instance = |join: &mut Join| join.instance_id = Some("i".into());
    let ((mut story, old), mut a) = (classic(as_instance), Client::of_instance("a", "i"));
    assert_eq!(story.beat(&mut a).assignment, Some(of_t(&[0, 1])));
    let replaced = Caller {
        instance_id: Some("i"),
        ..caller(&old.member_id, old.generation)
    };
    assert_eq!(
        story.groups.heartbeat("g", replaced, story.now),
        Err(GroupError::FencedInstance)
    );

    story.send(a.at(-2)).expect("left");
    let back = story.join("", &[], as_instance).expect("joined");
    assert_eq!(story.sync(&back, &[]), Ok(vec![0, 1]));
    assert_eq!(
        (story.group().group_type(), story.group().member_count()),
        (GroupType::Classic, 1)
    );
}

#[test]
fn a_consumer_group_checks_classic_requests() {
    let (mut story, old, a) = mixed();
    let inconsistent = Err(GroupError::InconsistentProtocol);
    let with = |name: &str, bytes| {
        let protocols = vec![(name.to_owned(), bytes)].into();
        move |join: &mut Join| join.protocols = protocols
    };
    assert_eq!(story.join("", &[], with("range", subscription(&[]))), inconsistent);
    assert_eq!(
        story.join("", &[], with("cooperative-sticky", Bytes::from("?"))),
        inconsistent
    );
    assert_eq!(
        story.join("", &[], |join| join.protocol_type = "connect".into()),
        inconsistent
    );
    assert_eq!(
        story.join("", &[], |join| join.require_member_id = true),
        Err(GroupError::MemberIdRequired)
    );
    assert_eq!(story.join("a", &[], |_| ()), Err(GroupError::UnknownMember));
    let mut beat = |id, generation| story.groups.heartbeat("g", caller(id, generation), story.now);
    assert_eq!(beat("a", a.epoch()), Err(GroupError::UnknownMember));
    assert_eq!(
        beat(&old.member_id, old.generation + 1),
        Err(GroupError::IllegalGeneration)
    );
    assert_eq!(
        story.send(Client::new(&old.member_id).at(old.generation)),
        refused(GroupError::UnknownMember)
    );
    assert_eq!(
        story.groups.leave("g", "a", None, story.now),
        Ok(()),
        "an operator removes any member"
    );
}

#[test]
fn a_classic_member_that_only_sends_heartbeats_is_removed() {
    let ((mut story, old), mut a) = (classic(|join| join.rebalance_timeout_ms = 1000), Client::new("a"));
    story.beat(&mut a);
    for ms in [999, 1] {
        assert_eq!(heartbeat(&mut story, &old), REJOIN);
        story.pass(ms);
    }
    assert_eq!(story.beat(&mut a).assignment, Some(of_t(&[0, 1])));
}
