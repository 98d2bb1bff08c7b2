//! Records of consumer, share and streams groups in `__consumer_offsets`.

use bytes::Bytes;
use millrace_cluster::group::{
    modern::ShareChange,
    streams::{CopartitionGroup, Endpoint},
};

use super::{Samples, stored};
use crate::group_modern::{
    Client, Record, Story, id_of,
    streams::{App, subtopology, topic_spec},
};

/// Keys and values in turn. A tombstone has no value.
fn samples(records: &[Record]) -> Samples {
    let fields = |(key, value): &Record| [Some(("key", key.clone())), value.clone().map(|value| ("value", value))];
    let all = records.iter().flat_map(fields).flatten();
    all.map(|(name, bytes)| (name.to_owned(), bytes.to_vec())).collect()
}

/// The file has the group as it is written, and a coordinator that loads the file has the same
/// group.
fn check(file: &str, mut story: Story) {
    let written = samples(&story.snapshot());
    let golden = stored(file, || written.clone());
    assert_eq!(written, golden);

    story.log.clear();
    for (name, bytes) in golden {
        match story.log.last_mut() {
            Some(record) if name == "value" => record.1 = Some(bytes.into()),
            _ => story.log.push((Bytes::from(bytes), None)),
        }
    }
    story.fail_over();
    assert_eq!(samples(&story.snapshot()), written);
}

#[test]
fn consumer_group_6() {
    let mut story = Story::new(4);
    let mut a = Client::new("a").with(|full| {
        (full.instance_id, full.rack) = (Some("instance".into()), Some("rack".into()));
        (full.pattern, full.assignor) = (Some("t.*".into()), Some("range".into()));
    });
    story.settle(&mut [&mut a]);
    story.join("", &[], |_| ()).expect("a classic member joins");
    story.beat(&mut a);
    check("consumer-group-6", story);
}

#[test]
fn share_group_7() {
    let mut story = Story::new(2);
    story.topic("u", 1);
    let deletion = ShareChange::Delete(vec![id_of("u")]);
    let mut first = Client::worker("first").with(|full| full.topics = Some(vec!["t".into(), "u".into()]));
    story.settle(&mut [&mut first]);
    story.send(first.at(-1)).expect("left");
    let work = (story
        .groups
        .begin_share_change(&"user".into(), "g", &deletion, story.now))
    .expect("begun");
    story.groups.share_work_done(&work, &work.topics(), story.now);
    story.topic("t", 3);
    story.beat(&mut Client::worker("w").with(|full| full.rack = Some("rack".into())));
    check("share-group-7", story);
}

#[test]
fn streams_group_22() {
    let writer = subtopology("0", &["u"], |one| one.repartition_sinks.push("repartition".into()));
    let reader = subtopology("1", &["t"], |one| {
        let mut changelog = topic_spec("log", 0);
        changelog.replication_factor = 3;
        changelog.configs.insert("cleanup.policy".into(), "compact".into());
        one.changelogs.push(changelog);
        one.repartition_sources.push(topic_spec("repartition", 2));
        let mut joined = CopartitionGroup::default();
        (joined.sources, joined.repartition_sources) = (vec![0], vec![0]);
        one.copartition_groups.push(joined);
    });
    let mut app = App::new(2, vec![writer, reader]);
    app.story.topic("u", 1);
    app.story.topic("repartition", 2);
    app.set().standbys = 1;
    let [mut a, mut b] = ["a", "b"].map(|id| app.thread(id, &format!("process-{id}")));
    let mut endpoint = Endpoint::default();
    (endpoint.host, endpoint.port) = ("host".into(), 65_535);
    a.join.endpoint = Some(endpoint);
    a.join.tags = Some([("zone".into(), "north".into())].into());
    (a.join.member.instance_id, a.join.member.rack) = (Some("instance".into()), Some("rack".into()));
    app.settle(&mut [&mut a]);
    app.beat(&mut b);
    app.beat(&mut a);
    check("streams-group-22", app.story);
}
