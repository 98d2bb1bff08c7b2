//! Members of consumer groups come, reconcile and go.

use millrace_cluster::group::{
    assignors::Assignor,
    modern::{GroupType, HeartbeatError},
};

use super::*;

#[test]
fn a_partition_moves_only_after_its_owner_has_revoked_it() {
    let (mut story, mut a, mut b) = (Story::new(4), Client::new("a"), Client::new("b"));
    let first = story.beat(&mut a);
    assert_eq!((first.member_epoch, first.assignment), (2, Some(of_t(&[0, 1, 2, 3]))));
    story.beat(&mut a);
    assert_eq!(story.state(), "Stable");

    let joined = story.beat(&mut b);
    assert_eq!((joined.member_epoch, joined.assignment), (3, Some(of_t(&[]))));
    let asked = story.send(a.heartbeat()).expect("accepted");
    assert_eq!((asked.member_epoch, asked.assignment.as_ref().map(count)), (2, Some(2)));
    for still_owning in [a.heartbeat(), a.at(2)] {
        assert_eq!(story.send(still_owning).expect("accepted").member_epoch, 2);
        assert_eq!(story.beat(&mut b).assignment, None);
    }
    assert_eq!(story.state(), "Reconciling");

    a.follow(&asked);
    assert_eq!(story.beat(&mut a).member_epoch, 3);
    story.beat(&mut b);
    let mut all = [a.owned(), b.owned()].map(|owned| owned[&id_of("t")].clone()).concat();
    all.sort_unstable();
    assert_eq!((all, story.state()), (vec![0, 1, 2, 3], "Stable"));
}

#[test]
fn a_member_has_a_heartbeat_interval_to_take_up_its_partitions() {
    for lists_them in [true, false] {
        let (mut story, mut a) = (Story::new(2), Client::new("a"));
        story.beat(&mut a);
        story.beat(&mut Client::new("b"));
        a.has_news = false;
        story.pass(4999);
        assert_eq!(story.beat(&mut a).assignment, Some(of_t(&[0, 1])));
        a.has_news = lists_them;
        story.pass(i64::from(!lists_them));
        assert_eq!(story.beat(&mut a).assignment.as_ref().map(count), Some(1));
    }
}

#[test]
fn a_member_that_is_about_to_take_a_partition_has_to_revoke_it() {
    for takes_it in [true, false] {
        let (mut story, mut a, mut b) = (Story::new(2), Client::new("a"), Client::new("b"));
        let first = story.send(a.heartbeat()).expect("joined");
        story.beat(&mut b);
        story.pass(5000);
        let second = story.send(a.at(first.member_epoch)).expect("it lists no partition yet");
        a.follow(&first);
        if takes_it {
            story.send(a.heartbeat()).expect("it lists both");
        }
        a.has_news = false;
        for (ms, is_free) in [(2999, false), (1, !takes_it)] {
            story.pass(ms);
            story.send(a.heartbeat()).expect("it revokes nothing yet");
            story.beat(&mut b);
            assert_eq!(count(&b.owned()), usize::from(is_free));
        }
        if takes_it {
            a.follow(&second);
        }
        story.settle(&mut [&mut a, &mut b]);
        assert_eq!((count(&a.owned()), count(&b.owned())), (1, 1));
    }
}

#[test]
fn a_member_with_nothing_to_revoke_is_asked_for_its_partitions_after_a_load() {
    let (mut story, mut a, mut b) = (Story::new(2), Client::new("a"), Client::new("b"));
    let first = story.send(a.heartbeat()).expect("joined");
    story.beat(&mut b);
    story.pass(5000);
    // The client never takes up the partition that the second response withdraws.
    let second = story.send(a.at(first.member_epoch)).expect("it lists no partition yet");
    a.follow(&second);
    a.has_news = false;
    story.fail_over();
    assert_eq!(story.send(a.heartbeat()), refused(GroupError::NotCoordinator));
    story.send(a.heartbeat()).expect("it is asked only once");
    assert_eq!(story.state(), "Reconciling");
    a.is_full = true;
    story.settle(&mut [&mut a, &mut b]);
    assert_eq!((count(&a.owned()), count(&b.owned())), (1, 1));
}

#[test]
fn a_heartbeat_that_changes_nothing_needs_no_log() {
    let (mut story, mut a, mut b) = pair();
    let written = story.log.len();
    for mut heartbeat in [a.heartbeat(), a.at(a.epoch())] {
        heartbeat.settings = Arc::clone(&story.settings);
        assert!(matches!(
            story.groups.quick_heartbeat(&heartbeat, story.now),
            Some(Ok(_))
        ));
    }
    story.topic("unrelated", 1);
    for _ in 0..5 {
        story.pass(SESSION_MS - 1);
        story.settle(&mut [&mut a, &mut b]);
    }
    assert_eq!(story.log.len(), written);
}

#[test]
fn only_the_current_epoch_and_the_one_before_a_lost_response_pass() {
    let (mut story, a, b) = pair();
    let epoch = a.epoch();
    assert_eq!(story.send(a.at(epoch + 1)), refused(GroupError::FencedMemberEpoch));
    assert_eq!(
        story.send(Client::new("c").at(epoch)),
        refused(GroupError::UnknownMember)
    );
    let elsewhere = a.clone().with(|full| full.group = "h".into());
    assert_eq!(story.send(elsewhere.heartbeat()), refused(GroupError::GroupNotFound));

    // Two responses in a row are lost, each with a new epoch.
    story.send(b.at(-1)).expect("left");
    assert_eq!(story.send(a.at(epoch)).expect("accepted").member_epoch, epoch + 1);
    story.topic("t", 5);
    assert_eq!(story.send(a.at(epoch)).expect("accepted").member_epoch, epoch + 2);
    let again = story.send(a.at(epoch)).expect("accepted");
    assert_eq!(
        (again.member_epoch, again.assignment.clone()),
        (epoch + 2, Some(of_t(&[0, 1, 2, 3, 4])))
    );

    assert_eq!(story.send(a.at(epoch - 1)), refused(GroupError::FencedMemberEpoch));
    let owning = |owned| a.clone().with(|full| full.owned = owned).at(epoch);
    assert_eq!(story.send(owning(None)), Ok(again));
    assert_eq!(
        story.send(owning(Some(of_t(&[5])))),
        refused(GroupError::FencedMemberEpoch)
    );
}

#[test]
fn a_fenced_member_returns_with_epoch_0_while_it_should_revoke() {
    let (mut story, mut a, mut b) = (Story::new(2), Client::new("a"), Client::new("b"));
    story.settle(&mut [&mut a]);
    story.beat(&mut b);
    story.send(a.heartbeat()).expect("asked to revoke");
    let back = story.beat(&mut Client::new("a"));
    assert_eq!((back.member_epoch, back.assignment.as_ref().map(count)), (3, Some(1)));
    assert_eq!(story.beat(&mut b).assignment.as_ref().map(count), Some(1));
}

#[test]
fn silent_members_and_those_that_do_not_revoke_are_removed() {
    let (mut story, mut a, _b) = pair();
    story.pass(SESSION_MS - 1);
    assert_eq!(story.beat(&mut a).assignment, None);
    story.pass(1);
    assert_eq!(story.state(), "Assigning");
    assert_eq!(story.beat(&mut a).assignment, Some(of_t(&[0, 1, 2, 3])));

    // The rebalance timeout runs from the request to revoke.
    let (mut a, mut c) = (a.with(|full| full.rebalance_timeout_ms = Some(1000)), Client::new("c"));
    story.settle(&mut [&mut a]);
    story.beat(&mut c);
    story.pass(5000);
    story.send(a.heartbeat()).expect("asked to revoke");
    story.pass(999);
    story.send(a.at(a.epoch())).expect("still a member");
    story.pass(1);
    assert_eq!(story.send(a.heartbeat()), refused(GroupError::UnknownMember));
    assert_eq!(story.beat(&mut c).assignment, Some(of_t(&[0, 1, 2, 3])));

    story.pass(SESSION_MS);
    assert_eq!(
        (story.state(), story.modern().assignment_epoch()),
        ("Empty", story.modern().epoch())
    );
    assert_eq!(story.groups.next_deadline(), None);
}

#[test]
fn a_shorter_session_timeout_holds_from_the_next_heartbeat() {
    let (mut story, mut a, mut b) = pair();
    story.set().consumer.session_timeout_ms = 6000;
    story.settle(&mut [&mut a, &mut b]);
    story.pass(6000);
    assert_eq!(story.state(), "Empty");
}

#[test]
fn a_static_member_gets_its_partitions_back_without_a_rebalance() {
    let (mut story, mut a, mut b) = (Story::new(4), Client::of_instance("a", "i"), Client::new("b"));
    story.settle(&mut [&mut a, &mut b]);
    let mut next = Client::of_instance("a2", "i");
    assert_eq!(story.send(next.heartbeat()), refused(GroupError::UnreleasedInstance));
    assert_eq!(story.send(a.at(-2)).expect("left").member_epoch, -2);
    assert_eq!(story.send(a.heartbeat()), refused(GroupError::FencedMemberEpoch));
    assert_eq!(story.beat(&mut b).assignment, None);

    story.fail_over();
    story.beat(&mut next);
    assert_eq!(
        (next.epoch(), next.owned(), story.state()),
        (a.epoch(), a.owned(), "Stable")
    );
    story.fail_over();
    assert_eq!(story.send(a.heartbeat()), refused(GroupError::FencedInstance));
    assert_eq!(story.send(a.at(-2)), refused(GroupError::FencedInstance));
    assert_eq!(story.beat(&mut next).assignment, Some(a.owned()));

    // While it is away, what the target takes from it is free at once.
    story.send(next.at(-2)).expect("left");
    let (mut c, mut d) = (Client::new("c"), Client::new("d"));
    for _ in 0..3 {
        [&mut b, &mut c, &mut d]
            .into_iter()
            .for_each(|client| _ = story.beat(client));
    }
    assert_eq!([b, c, d].map(|client| count(&client.owned())), [1, 1, 1]);
}

#[test]
fn the_target_follows_topics_and_subscriptions() {
    let (mut story, mut a) = (Story::new(1), Client::new("a"));
    a.full.topics = Some(vec!["u".into(), "t".into(), "u".into()]);
    story.settle(&mut [&mut a]);
    story.topic("u", 2);
    story.topic("t", 3);
    story.settle(&mut [&mut a]);
    assert_eq!(count(&a.owned()), 5);
    story.delete_topic("u");
    story.fail_over();
    story.settle(&mut [&mut a]);
    assert_eq!(a.owned(), of_t(&[0, 1, 2]));
    a = a.with(|full| full.topics = Some(Vec::new()));
    story.settle(&mut [&mut a]);
    assert_eq!(a.owned(), of_t(&[]));
}

#[test]
fn a_pattern_matches_the_topics_that_its_member_may_describe() {
    let mut story = Story::new(1);
    story.topic("a-log", 2);
    story.topic("b-log", 4);
    story.may_describe = Arc::new(|_, topic| topic != "b-log");
    let mut a = Client::new("a").with(|full| (full.topics, full.pattern) = (None, Some(".-log|t".into())));
    assert_eq!(story.beat(&mut a).member_epoch, 1, "0 would be another join");
    assert_eq!(story.state(), "Assigning");
    story.settle(&mut [&mut a]);
    assert_eq!(count(&a.owned()), 3);

    story.fail_over();
    let (epoch, written) = (a.epoch(), story.log.len());
    story.settle(&mut [&mut a]);
    assert_eq!((a.epoch(), story.log.len()), (epoch, written));

    story.topic("c-log", 8);
    story.pass(1000);
    story.settle(&mut [&mut a]);
    assert_eq!(count(&a.owned()), 11);

    story.may_describe = Arc::new(|_, _| true);
    story.set().consumer.regex_refresh_interval_ms = 10_000;
    for (ms, partitions) in [(9_999, 11), (1, 15)] {
        story.pass(ms);
        story.settle(&mut [&mut a]);
        assert_eq!(count(&a.owned()), partitions);
    }

    // It keeps what both patterns match while the new one is resolved.
    a = a.with(|full| full.pattern = Some("t".into()));
    story.beat(&mut a);
    assert_eq!(count(&a.owned()), 15);
    story.settle(&mut [&mut a]);
    assert_eq!(a.owned(), of_t(&[0]));
    a = a.with(|full| full.pattern = Some(String::new()));
    story.settle(&mut [&mut a]);
    assert_eq!(a.owned(), of_t(&[]));
}

#[test]
fn most_members_choose_the_assignor() {
    let (mut story, mut a, mut b) = pair();
    assert_eq!(story.modern().assignor_name(), "uniform");
    let epoch = a.epoch();
    b = b.with(|full| full.assignor = Some("range".into()));
    story.settle(&mut [&mut a, &mut b]);
    assert_eq!((story.modern().assignor_name(), a.epoch()), ("range", epoch + 1));
    assert_eq!((a.owned(), b.owned()), (of_t(&[0, 1]), of_t(&[2, 3])));
}

#[test]
fn a_bad_join_is_refused_and_leaves_nothing() {
    let mut story = Story::new(1);
    story.set().consumer.assignors = vec![Assignor::Uniform];
    let mut send = |change: fn(&mut Heartbeat)| story.send(Client::new("a").with(change).heartbeat());
    let invalid: [fn(&mut Heartbeat); 13] = [
        |h| h.group = " ".into(),
        |h| h.member_id.clear(),
        |h| h.member_id = "m".repeat(32_768),
        |h| h.instance_id = Some(String::new()),
        |h| h.rack = Some(String::new()),
        |h| h.member_epoch = -3,
        |h| h.member_epoch = -2,
        |h| h.rebalance_timeout_ms = None,
        |h| h.rebalance_timeout_ms = Some(-5),
        |h| h.owned = Some(of_t(&[0])),
        |h| h.topics = None,
        |h| (h.is_share, h.topics) = (true, Some(Vec::new())),
        |h| (h.is_share, h.member_id) = (true, "m".repeat(37)),
    ];
    for (case, change) in invalid.into_iter().enumerate() {
        assert!(
            matches!(send(change), Err(HeartbeatError::Invalid { .. })),
            "case {case}"
        );
    }
    let unsupported = HeartbeatError::UnsupportedAssignor {
        name: "range".into(),
        supported: "uniform".into(),
    };
    assert_eq!(send(|h| h.assignor = Some("range".into())), Err(unsupported));
    assert!(matches!(
        send(|h| h.pattern = Some("(".into())),
        Err(HeartbeatError::Pattern(_))
    ));
    assert!(story.log.is_empty() && story.groups.ids().is_empty());
}

#[test]
fn an_id_has_one_type() {
    let (mut story, ..) = pair();
    let other = |wanted, found| Err(HeartbeatError::OtherType { wanted, found });
    let worker = Client::worker("w");
    assert_eq!(
        story.send(worker.heartbeat()),
        other(GroupType::Share, GroupType::Consumer)
    );

    let mut story = Story::new(1);
    story.send(worker.heartbeat()).expect("joined");
    story.send(worker.at(-1)).expect("left");
    assert_eq!(
        story.send(Client::new("a").heartbeat()),
        other(GroupType::Consumer, GroupType::Share)
    );
    assert_eq!(story.join("", &[], |_| ()), Err(GroupError::InconsistentProtocol));
}

#[test]
fn members_and_partitions_stay_within_their_limits() {
    let (mut story, mut a, mut b) = pair();
    story.set().consumer.max_size = 2;
    assert_eq!(story.send(Client::new("c").heartbeat()), refused(GroupError::GroupFull));
    story.set().consumer.max_size = 1000;

    story.groups.set_config(config(100_000));
    story.topic("wide", 1000);
    let greedy = |topics: Vec<String>| Client::new("c").with(|full| full.topics = Some(topics)).heartbeat();
    assert_eq!(story.send(greedy(vec!["wide".into()])), refused(GroupError::NoRoom));
    assert_eq!(
        story.send(greedy(vec!["n".repeat(100_000)])),
        refused(GroupError::NoRoom)
    );

    // A topic that outgrows the memory leaves the members their partitions.
    story.topic("t", 1000);
    story.beat(&mut a);
    assert_eq!((count(&a.owned()), story.state()), (2, "Assigning"));
    story.groups.set_config(config(200_000));
    story.pass(1000);
    story.beat(&mut a);
    story.beat(&mut b);
    assert_eq!(count(&a.owned()) + count(&b.owned()), 1000);

    let joins = (0..100).map(|n| story.send(Client::new(&format!("m{n}")).heartbeat()));
    assert_eq!(joins.last(), Some(refused(GroupError::NoRoom)));
    assert!(story.groups.taken().members <= 200_000);
}

#[test]
fn the_assignment_interval_delays_a_join_but_not_a_leave() {
    let (mut story, mut a, b) = pair();
    story.set().consumer.assignment_interval_ms = 1000;
    story.send(b.at(-1)).expect("left");
    assert_eq!(story.beat(&mut a).assignment, Some(of_t(&[0, 1, 2, 3])));
    let mut c = Client::new("c");
    story.pass(999);
    assert_eq!(
        (story.beat(&mut c).member_epoch, story.state()),
        (a.epoch(), "Assigning")
    );
    story.pass(1);
    assert_eq!(story.beat(&mut c).member_epoch, a.epoch() + 1);
}

#[test]
fn heartbeats_are_quick_around_a_change_and_bounded_for_the_node() {
    let (mut story, mut a, mut b) = pair();
    for (ms, interval_ms) in [(0, 1000), (16_000, 2000), (24_000, 5000)] {
        story.pass(ms);
        assert_eq!(
            [&mut a, &mut b].map(|client| story.beat(client).interval_ms),
            [interval_ms; 2]
        );
    }
    story.set().consumer.heartbeat_interval_ms = 30;
    assert_eq!(story.beat(&mut Client::new("c")).interval_ms, 30);

    story.set().consumer.heartbeat_interval_ms = 5000;
    let intervals: Vec<i32> = (0..16_000).map(|_| story.beat(&mut a).interval_ms).collect();
    assert_eq!([intervals[0], intervals[6007], intervals[15_999]], [1000, 2000, 5000]);
    story.topic("u", 1);
    let mut waiting = b.with(|full| full.topics = Some(vec!["u".into()]));
    assert_eq!(story.beat(&mut waiting).interval_ms, 1000, "it has to revoke");
}

#[test]
fn a_client_that_drops_every_other_response_reaches_its_target() {
    let (mut story, mut a, mut b) = (Story::new(4), Client::new("a"), Client::new("b"));
    story.settle(&mut [&mut a]);
    story.beat(&mut b);
    for _ in 0..6 {
        for client in [&mut a, &mut b] {
            // As librdkafka after a timeout: the next heartbeat is the same, and not a full one.
            story.send(client.heartbeat()).expect("it is accepted");
            story.beat(client);
        }
    }
    assert_eq!((story.state(), count(&a.owned()), count(&b.owned())), ("Stable", 2, 2));
}

#[test]
fn a_member_that_keeps_changing_its_pattern_has_few_jobs() {
    let (mut story, mut a) = (Story::new(1), Client::new("a"));
    for n in 0..20 {
        a = a.with(|full| (full.topics, full.pattern) = (None, Some(format!("t|{n}"))));
        story.beat(&mut a);
    }
    let jobs: Vec<Job> = std::iter::from_fn(|| story.groups.poll_job()).collect();
    assert_eq!(jobs.len(), 8);
    jobs.into_iter().for_each(|job| story.finish(job));
    story.settle(&mut [&mut a]);
    assert_eq!(a.owned(), of_t(&[0]));
}

#[test]
fn a_large_target_is_a_job_that_counts_for_its_own_epoch() {
    let (mut story, mut a, mut b) = (Story::new(6000), Client::of_instance("a", "i"), Client::new("b"));
    assert_eq!(story.beat(&mut a).member_epoch, 1);
    let job = story.groups.poll_job().expect("the first target");
    story.pass(10);
    story.beat(&mut b);
    assert!(story.groups.poll_job().is_none(), "one at a time");
    story.finish(job);
    assert_eq!((story.modern().assignment_epoch(), story.state()), (2, "Assigning"));
    assert_eq!(story.beat(&mut a).assignment.as_ref().map(count), Some(6000));

    // A result for a member id that is gone would leave its instance's partitions to two members.
    let job = story.groups.poll_job().expect("the second target");
    story.send(a.at(-2)).expect("left");
    let mut a = Client::of_instance("a2", "i");
    story.beat(&mut a);
    story.finish(job);
    assert_eq!(story.modern().assignment_epoch(), 2);
    story.pass(10);
    story.settle(&mut [&mut a, &mut b]);
    assert_eq!((count(&a.owned()), count(&b.owned())), (3000, 3000));
}

#[test]
fn a_job_of_a_deleted_group_does_not_reach_the_next_one() {
    let (mut story, mut a, mut b) = (Story::new(6000), Client::new("a"), Client::new("b"));
    story.beat(&mut a);
    let job = story.groups.poll_job().expect("a target");
    story.send(a.at(-1)).expect("left");
    story.groups.delete("g").expect("deleted");
    story.beat(&mut b);
    story.finish(job);
    story.settle(&mut [&mut b]);
    assert_eq!(count(&b.owned()), 6000);
}
