//! Which topologies are valid, and the tasks and internal topics that they get.

use millrace_cluster::group::streams::{CopartitionGroup, Layout, NotReady, TopologyError};

use super::*;

fn together(sources: &[i16], repartition_sources: &[i16]) -> CopartitionGroup {
    let mut group = CopartitionGroup::default();
    (group.sources, group.repartition_sources) = (sources.into(), repartition_sources.into());
    group
}

/// A subtopology that also reads and writes repartition topics without stated counts.
fn between(id: &str, sources: &[&str], reads: &[&str], writes: &[&str]) -> Subtopology {
    subtopology(id, sources, |one| {
        one.repartition_sources = reads.iter().map(|name| topic_spec(name, 0)).collect();
        one.repartition_sinks = writes.iter().map(|name| (*name).into()).collect();
    })
}

#[test]
fn an_invalid_topology_is_refused_with_its_cause() {
    let of_t = |change: fn(&mut Subtopology)| vec![subtopology("0", &["t"], change)];
    let many = Vec::from_iter((0..10_001).map(|n| between(&n.to_string(), &[&format!("t{n}")], &[], &[])));
    for (subtopologies, cause) in [
        (of_t(|one| one.sources.clear()), "reads no topic"),
        (of_t(|one| one.sources.push("t".into())), "reads t twice"),
        (
            of_t(|one| one.repartition_sinks.push("a\nb".into())),
            "\"a\\nb\" is no valid name",
        ),
        (
            of_t(|one| one.changelogs.push(topic_spec("__consumer_offsets", 0))),
            "must not use __consumer",
        ),
        (
            of_t(|one| one.changelogs.push(topic_spec("c", 1))),
            "changelog c must not state",
        ),
        (
            of_t(|one| one.repartition_sources.push(topic_spec("r", -1))),
            "must not have -1",
        ),
        (
            of_t(|one| one.repartition_sources.push(topic_spec("r", 1))),
            "no subtopology writes",
        ),
        (of_t(|one| one.copartition_groups.push(together(&[1], &[]))), "index 1"),
        (
            of_t(|one| one.copartition_groups.push(together(&[], &[-1]))),
            "index -1",
        ),
        (
            of_t(|one| one.id = "x".repeat(17 << 20)),
            "bytes, and 16777216 are allowed",
        ),
        (
            vec![stateful(), between("0", &["u"], &[], &[])],
            "two subtopologies have the id",
        ),
        (
            vec![between("0", &[], &["a"], &["b"]), between("1", &[], &["b"], &["a"])],
            "loop",
        ),
        (many, "10001 topics"),
    ] {
        let error = Topology::new(0, subtopologies).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
    }
    assert!(matches!(
        Topology::new(-1, Vec::new()),
        Err(TopologyError::NegativeEpoch { .. })
    ));
}

#[test]
fn a_join_by_foreign_key_gets_the_counts_that_kafka_gives_it() {
    let mut left = between("0", &["t"], &["response"], &["subscription", "grouped"]);
    left.copartition_groups.push(together(&[0], &[0]));
    // The table is its own changelog.
    left.changelogs = vec![topic_spec("t", 0), topic_spec("log", 0)];
    let mut right = between("1", &["u"], &["subscription"], &["response"]);
    right.copartition_groups.push(together(&[0], &[0]));
    let mut app = App::new(2, vec![between("2", &[], &["grouped"], &[]), right, left]);
    app.story.topic("u", 5);
    let mut a = app.thread("a", "a");
    let to_create = app.beat(&mut a).to_create;
    let counts = Vec::from_iter(to_create.iter().map(|topic| (topic.name.as_str(), topic.partitions)));
    assert_eq!(counts, [("grouped", 2), ("response", 2), ("subscription", 5)]);
    assert!(to_create.iter().all(|topic| topic.replication_factor == -1));
    for (name, partitions) in counts {
        app.story.topic(name, partitions as u32);
    }
    assert_eq!(Layout::of(&app.topology, &app.story.image).task_counts(), [2, 5, 2]);
    app.settle(&mut [&mut a]);
    assert_eq!(flat(&a.tasks.active).len(), 9);
}

/// The topic `second` gets 3 partitions or 1, by the order in which the first two subtopologies are visited.
fn chain_with_a_narrow_input(ids: [&str; 3]) -> App {
    let chain = vec![
        between(ids[0], &["t"], &[], &["first"]),
        between(ids[1], &["narrow"], &["first"], &["second"]),
        between(ids[2], &[], &["second"], &[]),
    ];
    let mut app = App::new(3, chain);
    app.story.topic("narrow", 1);
    app.story.topic("first", 3);
    app
}

#[test]
fn the_tenth_subtopology_is_sized_after_the_ninth_unless_its_topic_is_older() {
    let mut app = chain_with_a_narrow_input(["9", "10", "11"]);
    let layout = |app: &App| Layout::of(&app.topology, &app.story.image);
    assert_eq!(layout(&app).partitions(&topic_spec("second", 0)), 3);
    // The counts are in the order of the ids as text.
    app.story.topic("second", 1);
    assert_eq!(layout(&app).task_counts(), [3, 1, 3]);
    app.story.topic("second", 2);
    let reason = layout(&app).not_ready().expect("no order gives 2").to_string();
    assert!(reason.contains("needs 3 partitions, and has 2"), "{reason}");
    app.story.topic("second", 3);
    assert_eq!(layout(&app).task_counts(), [3, 3, 3]);
}

#[test]
fn a_repartition_topic_keeps_the_count_that_another_order_has_given_it() {
    let mut app = chain_with_a_narrow_input(["0", "1", "2"]);
    app.story.topic("second", 1);
    assert_eq!(Layout::of(&app.topology, &app.story.image).task_counts(), [3, 3, 1]);
}

#[test]
fn joined_topics_must_have_equal_counts() {
    let joined = subtopology("0", &["t", "u"], |one| {
        one.copartition_groups.push(together(&[0, 1], &[]))
    });
    let mut app = App::new(2, vec![joined]);
    app.story.topic("u", 3);
    let layout = Layout::of(&app.topology, &app.story.image);
    assert!(
        matches!(layout.not_ready(), Some(NotReady::NotCopartitioned { .. })),
        "{layout:?}"
    );
    app.story.topic("t", 3);
    assert_eq!(Layout::of(&app.topology, &app.story.image).task_counts(), [3]);

    let stated = subtopology("1", &["u"], |one| {
        one.repartition_sources.push(topic_spec("r", 2));
        one.copartition_groups.push(together(&[0], &[0]));
    });
    let topology = Topology::new(0, vec![between("0", &["t"], &[], &["r"]), stated]).expect("valid");
    let layout = Layout::of(&topology, &app.story.image);
    let reason = layout.not_ready().expect("the counts differ").to_string();
    assert!(
        reason.starts_with("Number of partitions [2] of repartition topic [r] doesn't match number of partitions [3]")
    );
}

#[test]
fn a_group_has_tasks_only_while_its_topics_are_ready() {
    let mut app = App::new(2, vec![stateful()]);
    let mut a = app.thread("a", "a");
    app.settle(&mut [&mut a]);
    app.story.delete_topic("t");
    let response = app.beat(&mut a);
    assert_eq!(
        response.statuses[0].to_string(),
        "Source topics t are missing: create them"
    );
    assert_eq!(response.interval_ms, 5_000, "a client waits for two intervals only");
    assert_eq!((app.story.state(), a.tasks.clone()), ("NotReady", Tasks::default()));

    app.story.topic("t", 3);
    assert_eq!(app.codes(&mut a), [2]);
    app.story.delete_topic("log");
    assert_eq!(app.beat(&mut a).to_create[0].partitions, 3);
    assert!(app.beat(&mut a).to_create.is_empty(), "attempts pause");
    app.story.groups.streams_creation_failed("g", "too few brokers");
    app.story.pass(1_000);
    let response = app.beat(&mut a);
    assert!(response.statuses[0].to_string().ends_with("too few brokers") && response.to_create.len() == 1);
    assert_eq!(app.group().not_ready().as_ref(), response.statuses.first());

    app.story.topic("log", 3);
    assert_eq!(app.codes(&mut a), [0; 0]);
    assert_eq!(a.partitions(), [vec![0, 1, 2], vec![]]);
}

#[test]
fn the_first_join_fixes_the_topology() {
    let mut app = App::new(2, vec![stateful()]);
    let with = |app: &App, id, epoch, one| {
        let mut thread = app.thread(id, id);
        thread.join.topology = Some(Arc::new(Topology::new(epoch, vec![one]).expect("valid")));
        thread
    };
    let other = || subtopology("0", &["u"], |_| ());
    let mut a = with(&app, "a", 1, stateful());
    app.beat(&mut a);
    app.send(a.at(-1)).expect("left");
    app.fail_over();
    let log = app.story.log.len();
    for refused in [with(&app, "b", 1, other()), with(&app, "b", 2, stateful())] {
        assert_eq!(
            app.send(refused.heartbeat()).expect_err("refused"),
            StreamsError::OtherTopology
        );
    }
    assert_eq!((app.story.log.len(), app.story.state()), (log, "Empty"));

    app.story.delete_topic("log");
    let mut stale = with(&app, "c", 0, other());
    let response = app.beat(&mut stale);
    assert!(
        response.to_create.is_empty(),
        "its client has not named the missing topic"
    );
    assert_eq!(app.codes(&mut stale), [0, 3]);
}
