//! Tasks and how they move, endpoints, commits, and changes from and to the classic protocol.

use millrace_cluster::group::{
    modern::GroupType,
    offsets::Committed,
    streams::{Endpoint, TaskOffset},
};
use millrace_engine::{LeaderEpoch, Offset};

use super::*;

fn with_standby(partitions: u32) -> App {
    let mut app = App::new(partitions, vec![stateful()]);
    app.set().standbys = 1;
    app
}

fn offset((partition, offset): (i32, i64)) -> TaskOffset {
    let mut task = TaskOffset::default();
    (task.subtopology, task.partition, task.offset) = ("0".into(), partition, offset);
    task
}

fn committed() -> Committed {
    Committed {
        offset: Offset(7),
        leader_epoch: LeaderEpoch(0),
        metadata: String::new(),
        commit_ms: 1_700_000_000_000,
        topic_id: Some(id_of("t")),
    }
}

#[test]
fn a_task_changes_its_role_in_one_step_and_a_standby_stays_until_its_task_is_free() {
    let mut app = with_standby(2);
    let [mut a, mut b] = ["a", "b"].map(|id| app.thread(id, id));
    app.beat(&mut a);
    app.beat(&mut b);
    assert_eq!(b.partitions(), [vec![], vec![0]]);
    app.beat(&mut a);
    assert_eq!(a.partitions(), [[0], [1]]);
    app.beat(&mut b);
    assert_eq!(b.partitions(), [vec![], vec![0]], "a has not said that it has revoked");
    app.settle(&mut [&mut a, &mut b]);
    assert_eq!(b.partitions(), [[1], [0]]);

    app.send(a.at(-1)).expect("left");
    let before = b.clone();
    app.beat(&mut b);
    assert_eq!(b.partitions(), [vec![0, 1], vec![]]);
    let again = app.send(before.at(before.epoch)).expect("the response was lost");
    assert_eq!(again.tasks, Some(b.tasks));
}

#[test]
fn a_task_waits_until_its_process_has_released_the_standby() {
    let mut app = with_standby(6);
    let [mut a, mut b] = ["a", "b"].map(|id| app.thread(id, id));
    app.settle(&mut [&mut a, &mut b]);
    let mut beside_b = app.thread("c", "b");
    app.beat(&mut beside_b);
    let target = app.group().members().find(|m| m.id == "c").expect("joined").target();
    assert!(!flat(&target.active).is_disjoint(&flat(&b.tasks.standby)));
    app.beat(&mut a);
    app.beat(&mut a);
    app.beat(&mut beside_b);
    assert_eq!(beside_b.tasks, Tasks::default());
    app.settle(&mut [&mut a, &mut b, &mut beside_b]);
    assert_eq!(beside_b.tasks, target);
}

#[test]
fn a_thread_that_is_slow_to_take_up_its_tasks_keeps_them_until_it_has() {
    let mut app = App::new(2, vec![stateful()]);
    let [mut a, mut b] = ["a", "b"].map(|id| app.thread(id, id));
    app.beat(&mut a);
    let busy = Thread {
        tasks: Tasks::default(),
        ..a.clone()
    };
    for round in 0..10 {
        if round == 5 {
            app.fail_over();
        }
        app.beat(&mut b);
        app.send(busy.at(a.epoch)).expect("accepted");
        assert_eq!(b.tasks, Tasks::default());
        app.story.pass(4_000);
    }
    app.settle(&mut [&mut a, &mut b]);
    assert_eq!(b.partitions(), [vec![1], vec![]]);
}

#[test]
fn the_tasks_of_an_instance_that_leaves_go_to_their_standbys_and_no_others_move() {
    let mut app = with_standby(12);
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|id| app.thread(id, id));
    app.set().initial_delay_ms = 100;
    app.settle(&mut [&mut a, &mut b, &mut c]);
    let before = [&a, &b].map(Thread::partitions);
    app.send(c.at(-1)).expect("left");
    app.settle(&mut [&mut a, &mut b]);
    for (thread, [active, standby]) in [a, b].iter().zip(before) {
        let [now, _] = thread.partitions();
        assert!(
            now.len() == 6 && active.iter().all(|task| now.contains(task)),
            "{now:?}"
        );
        assert!(now.iter().all(|task| active.contains(task) || standby.contains(task)));
    }
}

#[test]
fn each_instance_gets_its_share_of_each_subtopology() {
    for initial_delay_ms in [0, 100] {
        let mut app = App::new(4, vec![stateful(), subtopology("1", &["u"], |_| ())]);
        app.story.topic("u", 4);
        app.set().initial_delay_ms = initial_delay_ms;
        let [mut a, mut b] = ["a", "b"].map(|id| app.thread(id, id));
        // Also if one of them has all the state.
        a.join.offsets = Some([0, 1, 2, 3].map(|partition| offset((partition, 9))).into());
        app.settle(&mut [&mut a, &mut b]);
        assert_eq!([a.partitions()[0].len(), b.partitions()[0].len()], [2, 2]);
    }
}

#[test]
fn instances_share_fewer_tasks_than_they_have_threads() {
    let mut app = App::new(2, vec![stateful()]);
    let [mut a1, mut a2, mut b1, mut b2] = ["a1", "a2", "b1", "b2"].map(|id| app.thread(id, &id[..1]));
    app.settle(&mut [&mut a1, &mut a2]);
    app.settle(&mut [&mut a1, &mut a2, &mut b1, &mut b2]);
    assert_eq!(b1.partitions()[0].len() + b2.partitions()[0].len(), 1);
}

#[test]
fn after_a_full_restart_tasks_go_where_their_state_is() {
    let mut app = App::new(4, vec![stateful()]);
    app.set().initial_delay_ms = 3_000;
    let [mut a, mut b] = ["a", "b"].map(|id| app.thread(id, id));
    a.join.offsets = Some([(0, 5), (1, 9), (2, 9), (7, 9)].map(offset).into());
    b.join.offsets = Some([(0, 6), (1, 8), (3, 1)].map(offset).into());
    assert_eq!([app.codes(&mut a), app.codes(&mut b)], [[5], [5]]);
    assert_eq!((a.epoch, app.story.state()), (1, "Assigning"));
    app.story.pass(3_000);
    app.settle(&mut [&mut a, &mut b]);
    assert_eq!([&a.partitions()[0], &b.partitions()[0]], [&[1, 2], &[0, 3]]);
}

#[test]
fn a_static_member_returns_to_its_tasks_and_a_refused_duplicate_changes_nothing() {
    let mut app = with_standby(2);
    let of_instance = |app: &App, id, process| {
        let mut thread = app.thread(id, process);
        thread.join.member.instance_id = Some("fixed".into());
        thread
    };
    let mut a = of_instance(&app, "a", "a");
    let mut b = app.thread("b", "b");
    app.settle(&mut [&mut a, &mut b]);
    let duplicate = app.send(of_instance(&app, "x", "x").heartbeat());
    assert_eq!(duplicate.expect_err("refused"), GroupError::UnreleasedInstance.into());
    app.send(a.at(-2)).expect("away");
    app.fail_over();
    let mut back = of_instance(&app, "back", "a");
    app.beat(&mut back);
    assert_eq!((back.epoch, &back.tasks), (a.epoch, &a.tasks));
    app.send(back.at(-2)).expect("away");
    assert_eq!(
        app.beat(&mut of_instance(&app, "moved", "elsewhere")).member_epoch,
        a.epoch + 1
    );
}

#[test]
fn endpoints_are_sent_when_they_change_and_after_a_failover() {
    let mut app = App::new(2, vec![subtopology("0", &["t", "u"], |_| ())]);
    app.story.topic("u", 1);
    let [mut a, mut b] = ["a", "b"].map(|id| app.thread(id, id));
    b.join.endpoint = Some(Endpoint::default());
    app.settle(&mut [&mut a, &mut b]);
    app.story.topic("other", 1);
    assert_eq!(app.beat(&mut a).endpoints, None);
    let mut inputs_of_b = |app: &mut App| {
        let endpoints = app.beat(&mut a).endpoints.expect("they are sent");
        Vec::from_iter(endpoints.iter().flat_map(|entry| entry.active.clone()))
    };
    app.fail_over();
    assert_eq!(inputs_of_b(&mut app), [("t".into(), vec![1])]);
    app.story.topic("u", 2);
    assert_eq!(inputs_of_b(&mut app), [("t".into(), vec![1]), ("u".into(), vec![1])]);
    app.send(b.at(-1)).expect("left");
    assert_eq!(inputs_of_b(&mut app), []);
}

#[test]
fn a_shutdown_lasts_until_the_group_is_empty() {
    let mut app = with_standby(2);
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|id| app.thread(id, id));
    app.settle(&mut [&mut a, &mut b]);
    let mut last = a.at(-1);
    last.shuts_down = true;
    app.send(last.clone()).expect("left");
    assert_eq!(app.codes(&mut b), [4]);
    app.story.pass(SESSION_MS);
    assert_eq!(app.codes(&mut c), [0; 0]);
    assert_eq!(app.send(last).expect_err("refused"), GroupError::UnknownMember.into());
    assert_eq!(app.codes(&mut c), [0; 0]);
}

#[test]
fn static_members_that_have_all_stopped_may_start_again() {
    let mut app = with_standby(2);
    let [mut a, mut back] = ["a", "back"].map(|id| app.thread(id, "a"));
    for thread in [&mut a, &mut back] {
        thread.join.member.instance_id = Some("fixed".into());
    }
    a.join.shuts_down = true;
    assert_eq!(app.codes(&mut a), [4]);
    app.send(a.at(-2)).expect("away");
    assert_eq!(app.codes(&mut back), [0; 0]);
}

#[test]
fn an_earlier_epoch_commits_only_the_inputs_of_active_tasks_that_have_stayed() {
    let mut app = with_standby(2);
    let [mut a, mut b] = ["a", "b"].map(|id| app.thread(id, id));
    let first = app.beat(&mut a).member_epoch;
    app.settle(&mut [&mut a, &mut b]);
    app.fail_over();
    let results = [("t", 0), ("t", 1), ("log", 0)].map(|(topic, partition)| {
        let offsets = [(topic.into(), partition, committed())];
        (app.story.groups).check_commit("g", caller("a", first), true, &offsets, app.story.now)
    });
    let stale = Err(GroupError::StaleMemberEpoch);
    assert_eq!(results, [Ok(()), stale, stale]);
    let deleted = app
        .story
        .groups
        .delete_offsets("g", &[("t".into(), 0), ("u".into(), 0)]);
    assert_eq!(deleted, Ok(vec![Err(GroupError::SubscribedToTopic), Ok(())]));
}

#[test]
fn an_empty_group_changes_between_classic_and_streams_and_keeps_its_offsets() {
    for keeps_log in [true, false] {
        let mut app = with_standby(2);
        app.story.groups.committed("g", "t", 0, committed(), app.story.now);
        app.story.log = app.story.snapshot();
        let reload = |app: &mut App, kind| {
            if !keeps_log {
                app.story.log = app.story.snapshot();
            }
            app.fail_over();
            assert_eq!(
                (app.story.group().group_type(), app.story.group().offsets.iter().count()),
                (kind, 1)
            );
        };
        for _ in 0..2 {
            let mut a = app.thread("a", "a");
            app.beat(&mut a);
            reload(&mut app, GroupType::Streams);
            assert!(app.story.group().modern().is_none(), "tasks are no partitions");
            assert_eq!(
                app.story.join("", &[], |_| ()).expect_err("refused"),
                GroupError::InconsistentProtocol
            );
            app.send(a.at(-1)).expect("left");
            assert_eq!(
                app.story.send(Client::new("c").full),
                refused(GroupError::GroupNotFound)
            );

            let classic = app.story.join("", &[], |_| ()).expect("joined");
            app.story.sync(&classic, &[0, 1]).expect("synced");
            reload(&mut app, GroupType::Classic);
            assert_eq!(app.send(a.at(0)).expect_err("refused"), StreamsError::ClassicMembers);
            app.story
                .groups
                .leave("g", &classic.member_id, None, app.story.now)
                .expect("left");
        }
    }
}

#[test]
fn a_large_assignment_is_a_job_and_a_huge_topology_finds_no_memory() {
    let mut app = with_standby(6_000);
    let mut a = app.thread("a", "a");
    assert_eq!(app.codes(&mut a), [5]);
    app.story.run_jobs();
    app.beat(&mut a);
    assert_eq!(app.group().task_counts().active, 6_000);

    let wide = Vec::from_iter((0..5_000).map(|n| subtopology(&n.to_string(), &[&format!("t{n}")], |_| ())));
    let mut app = App::new(1, wide);
    app.story.groups = Coordinator::new(config(1 << 20));
    assert_eq!(
        app.send(app.thread("a", "a").heartbeat()).expect_err("refused"),
        GroupError::NoRoom.into()
    );
    assert_eq!((app.story.groups.ids().len(), app.story.log.len()), (0, 0));
}
