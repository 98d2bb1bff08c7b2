//! The admin client against real brokers.

use std::time::Duration;

use millrace_client::{
    Admin, Config, Error, ResponseError,
    admin::{NewTopic, OffsetSpec},
    requests::Target,
};

use crate::broker::{Cluster, eventually, unique};

#[test]
fn a_setting_of_a_group_is_changed_and_restored() {
    const RESET: &str = "share.auto.offset.reset";
    let cluster = Cluster::shared();
    let (admin, group) = (cluster.admin(), unique("group"));
    for (value, shown) in [(Some("latest"), "latest"), (None, "earliest")] {
        admin.set_group_settings(&group, &[(RESET, value)]).expect("changed");
        eventually("the change shows", || {
            let setting = &admin.group_settings(&group).expect("settings")[RESET];
            (setting.value.as_deref(), setting.is_default) == (Some(shown), value.is_none())
        });
    }
    let refusal = admin
        .set_group_settings(&group, &[(RESET, Some("never"))])
        .expect_err("no such value");
    assert_eq!(refusal.code(), Some(ResponseError::InvalidConfig));
    assert!(
        refusal.to_string().starts_with(&format!("group {group}: ")),
        "{refusal}"
    );
}

#[test]
fn a_topic_is_created_changed_and_deleted() {
    let cluster = Cluster::shared();
    let (admin, name) = (cluster.admin(), unique("orders"));
    let topic = NewTopic::new(&name, 2).replicas(1).setting("retention.ms", "7200000");
    admin.create_topic(&topic).expect("created");
    assert!(admin.list_topics().expect("listed").contains(&name));

    admin.add_partitions(&name, 3).expect("added");
    let described = admin.describe_topic(&name).expect("described");
    assert_eq!((&*described.name, described.partitions.len()), (&*name, 3));
    assert!(described.partitions.iter().all(|p| p.leader == Some(p.replicas[0])));

    let setting = |key: &str| admin.topic_settings(&name).expect("settings").remove(key).expect(key);
    let retention = setting("retention.ms");
    assert_eq!(
        (retention.value.as_deref(), retention.is_default),
        (Some("7200000"), false)
    );
    let changes = [("retention.ms", None), ("max.message.bytes", Some("5000"))];
    admin.set_topic_settings(&name, &changes).expect("changed");
    eventually("the change shows", || setting("retention.ms").is_default);
    assert_eq!(setting("max.message.bytes").value.as_deref(), Some("5000"));

    admin.delete_topic(&name).expect("deleted");
    assert!(!admin.list_topics().expect("listed").contains(&name));
}

#[test]
fn rejections_are_typed_and_not_retried() {
    let cluster = Cluster::shared();
    let (admin, name) = (cluster.admin(), cluster.topic(2));
    for (result, code) in [
        (
            admin.create_topic(&NewTopic::new(&name, 1)),
            ResponseError::TopicAlreadyExists,
        ),
        (
            admin.create_topic(&NewTopic::new("a b", 1)),
            ResponseError::InvalidTopicException,
        ),
        (admin.add_partitions(&name, 1), ResponseError::InvalidPartitions),
        (
            admin.set_topic_settings(&name, &[("retention.ms", Some("soon"))]),
            ResponseError::InvalidConfig,
        ),
    ] {
        let error = result.expect_err("rejected");
        assert_eq!((error.code(), error.is_retriable()), (Some(code), false), "{error}");
    }
    let missing = unique("missing");
    for result in [
        admin.describe_topic(&missing).map(drop),
        admin.delete_topic(&missing),
        admin.topic_settings(&missing).map(drop),
        admin.list_offsets(&missing, OffsetSpec::Latest).map(drop),
    ] {
        assert!(
            matches!(&result, Err(Error::UnknownTopic { topic }) if *topic == missing),
            "{result:?}"
        );
    }
}

#[test]
fn calls_go_on_when_a_node_dies() {
    let mut cluster = Cluster::start(3, &[]);
    let (admin, name) = (cluster.admin(), cluster.topic(3));
    assert_eq!(admin.list_offsets(&name, OffsetSpec::Latest).expect("listed"), [0; 3]);
    // The first bootstrap address, which serves the client's metadata, and a leader.
    cluster.kill(1);
    assert_eq!(admin.list_offsets(&name, OffsetSpec::Earliest).expect("listed"), [0; 3]);
    admin
        .create_topic(&NewTopic::new("later", 1).replicas(2))
        .expect("created");
    eventually("a live leader", || cluster.leader("later", 0) != 1);
}

#[test]
fn a_client_connects_again_after_a_restart() {
    let mut cluster = Cluster::start(1, &[]);
    let (admin, name) = (cluster.admin(), cluster.topic(1));
    assert_eq!(admin.list_topics().expect("listed"), [&*name]);
    cluster.kill(1);

    let impatient = Admin::new(&cluster.config().request_timeout(Duration::from_millis(300))).expect("valid");
    let error = impatient.list_topics().expect_err("nobody listens");
    assert!(
        error.is_retriable() && matches!(error, Error::TimedOut { .. }),
        "{error}"
    );

    cluster.restart(1);
    assert_eq!(admin.list_topics().expect("listed"), [name]);
}

#[test]
fn the_settings_of_the_commands_convert_and_host_names_resolve() {
    let cluster = Cluster::shared();
    let (name, file) = (cluster.topic(1), cluster.folder().join(unique("client")));
    std::fs::write(&file, "client.id=from-the-file\n").expect("written");
    let config = Config::from(&Target {
        bootstrap: format!("PLAINTEXT://{}", cluster.bootstrap().replace("127.0.0.1", "localhost")),
        security: millrace_client::Security::load(&file).expect("valid").into(),
    });
    assert!(format!("{config:?}").contains("from-the-file"));
    let topic = Admin::new(&config)
        .expect("valid")
        .describe_topic(&name)
        .expect("described");
    // Only a foreign cluster may be too old for topic ids.
    assert!(!topic.id.is_nil() || !cluster.is_millrace());
}

#[test]
fn invalid_settings_are_named() {
    let valid = || Config::new("127.0.0.1:9092");
    for (config, name) in [
        (Config::new(""), "bootstrap"),
        (Config::new("127.0.0.1:9092,host"), "bootstrap"),
        (Config::new("SSL://127.0.0.1:9093"), "bootstrap"),
        (valid().request_timeout(Duration::MAX), "request_timeout"),
        (valid().connect_timeout(Duration::ZERO), "connect_timeout"),
        (
            valid().retry_backoff(Duration::from_secs(2), Duration::from_secs(1)),
            "retry_backoff",
        ),
        (valid().client_id("x".repeat(40_000)), "client_id"),
    ] {
        let error = Admin::new(&config).expect_err(name);
        assert!(
            matches!(error, Error::Config { setting, .. } if setting == name),
            "{error}"
        );
    }
}
