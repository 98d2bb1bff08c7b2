//! Hosts have wrong clocks. Their brokers must neither delete records nor end sessions by them.

use std::time::Duration;

use millrace_broker::shard::topics::OFFSETS_TOPIC;
use millrace_cluster::{controller::members, group::modern::Heartbeat, metadata::NodeId};
use millrace_engine::{
    Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::errors::ResponseError::{self, UnknownMemberId};

use super::{
    Scene,
    load::Load,
    member::Member,
    steps::{first_partition, leader, poll, reassign, recover, topic_on},
    writer::{self, GROUP_LOG},
};
use crate::{
    cluster::Life,
    heartbeats,
    node::{GROUP_SESSION_MS, TOPIC_NAME, key},
    plan::Plan,
    requests::{self, OFFSET_COMMIT, OFFSET_FETCH, PRODUCE},
    wire::To,
};

const MONTH_MS: i64 = 30 * 86_400_000;

#[test]
fn a_broker_with_a_wrong_date_stops_and_does_not_start_until_its_clock_is_right() {
    let key = first_partition(uuid::Uuid::from_u128(1_000));
    let week = topic_on(key, "week", &[0, 1, 2], &[("retention.ms", "604800000")]);
    for (error_ms, direction) in [(MONTH_MS, "s ahead of"), (-MONTH_MS, "s behind")] {
        let scene = &mut Scene::new(Plan::new(1).with(week.clone()));
        assert_eq!(scene.produce(0, key, "kept"), Ok(Offset(0)));
        scene.host(0).set_wall_clock_error(error_ms);
        poll(scene, "the broker stops, and its next start fails", |scene| {
            scene
                .logged(0, "exits")
                .iter()
                .filter(|line| line.contains(direction))
                .count()
                >= 2
        });
        assert!(!matches!(scene.cluster.life(0), Life::Serving(_)));
        assert!(scene.logged(1, "the clock of this host").is_empty());
        assert_eq!(scene.read(key).records.len(), 1);

        scene.until("it starts again", |world| world.cluster.member(0).is_some());
        scene.host(0).set_wall_clock_error(0);
        scene.until("the broker is back", |world| world.cluster.is_healthy());
        let context = &scene.cluster.serving(0).expect("it runs").context;
        assert_eq!(context.monotonic_ms(), context.wall_ms());
        assert_eq!(scene.read(key).records.len(), 1);
    }
}

/// Three nodes of which only node 0 votes.
fn with_one_voter(plan: Plan) -> Scene {
    let mut scene = Scene::new(plan);
    for node in [NodeId(1), NodeId(2)] {
        let records = members::set_voter(&scene.cluster.image(), node, uuid::Uuid::nil(), false);
        let voter = scene.cluster.serving(0).expect("it runs");
        scene.admin.apply(&voter, records.expect("another voter stays"));
        scene.wait(2_000);
    }
    assert_eq!(scene.cluster.image().members().filter(|member| member.voter).count(), 1);
    scene
}

#[test]
fn the_wrong_clock_of_the_only_voter_deletes_nothing_and_stops_no_other_node() {
    let key = first_partition(uuid::Uuid::from_u128(1_000));
    let week = topic_on(key, "week", &[0, 1, 2], &[("retention.ms", "604800000")]);
    for down in [&[][..], &[2], &[1, 2]] {
        let scene = &mut with_one_voter(Plan::new(1).with(week.clone()));
        assert_eq!(scene.produce(0, key, "kept"), Ok(Offset(0)));
        scene.kill(0);
        down.iter().for_each(|node| scene.kill(*node));
        scene.host(0).set_wall_clock_error(MONTH_MS);
        scene.start(0);
        scene.wait(11_000);
        assert!(scene.cluster.serving(0).is_none(), "with {down:?} down");

        down.iter().for_each(|node| scene.start(*node));
        poll(scene, "the voter is outvoted", |scene| {
            scene.logged(0, "exits").iter().any(|line| line.contains("s ahead of"))
        });
        scene.until("it starts again", |world| world.cluster.member(0).is_some());
        scene.host(0).set_wall_clock_error(0);
        scene.until("all serve", |world| world.cluster.is_healthy());
        // The restarted leader learns its high watermark from its followers, and retention has its turn.
        scene.wait(scene.cluster.plan.storage.retention_check.as_millis() as i64 + 1_000);
        assert_eq!(scene.read(key).records.len(), 1);
        for node in [1, 2] {
            assert_eq!(scene.logged(node, "exits"), [""; 0]);
        }
    }
}

#[test]
fn of_two_nodes_that_disagree_the_one_stops_whose_clock_has_jumped() {
    let scene = &mut with_one_voter(Plan::one_shard());
    scene.kill(2);
    scene.wait(11_000);
    scene.host(1).set_wall_clock_error(MONTH_MS);
    scene.wait(125_000);
    assert!(scene.logged(1, "exits").iter().any(|line| line.contains("has jumped")));
    assert!(scene.cluster.serving(1).is_none());
    assert_eq!(scene.logged(0, "exits"), [""; 0]);
}

#[test]
fn the_only_voter_starts_alone_if_the_operator_vouches_for_its_clock() {
    let scene = &mut with_one_voter(Plan::new(1).set("broker.clock.unconfirmed.start.enable", true));
    (0..3).for_each(|node| scene.kill(node));
    scene.start(0);
    scene.until("it serves", |world| world.cluster.serving(0).is_some());
}

#[test]
fn records_that_a_leader_stamps_before_it_stops_for_its_clock_do_not_expire_early() {
    let key = first_partition(uuid::Uuid::from_u128(1_000));
    let settings = [
        ("retention.ms", "604800000"),
        ("message.timestamp.type", "LogAppendTime"),
    ];
    let scene = &mut Scene::new(Plan::new(1).with(topic_on(key, "week", &[0, 1, 2], &settings)));
    scene.host(0).set_wall_clock_error(-MONTH_MS);
    assert_eq!(scene.produce(0, key, "kept"), Ok(Offset(0)));
    scene.until("another broker leads", |world| {
        world.cluster.leader_of(key).is_some_and(|leader| leader != 0)
    });
    scene.wait(scene.cluster.plan.storage.retention_check.as_millis() as i64 + 1_000);
    assert_eq!(scene.read(key).records.len(), 1);
}

#[test]
fn a_broker_does_not_start_if_its_clock_is_set_between_the_starts_of_its_shards() {
    let scene = &mut Scene::new(Plan::new(1));
    scene.kill(0);
    scene.until("it is fenced", |world| !world.cluster.image().is_active(NodeId(0)));
    scene.start(0);
    // The first shard has had its clock confirmed by now, and starts the others next.
    scene.until("it registers", |world| world.cluster.image().is_active(NodeId(0)));
    scene.host(0).set_wall_clock_error(MONTH_MS);
    scene.until("the start ends", |world| {
        !matches!(world.cluster.life(0), Life::Joining(_))
    });
    assert_eq!(scene.logged(0, "was set while the broker started").len(), 1);
    assert!(scene.cluster.serving(0).is_none());
}

const WEEK: PartitionKey = first_partition(uuid::Uuid::from_u128(1_000));
/// Covers one check of retention and one of offsets.
const EXPIRY_MS: i64 = 62_000;

/// A single broker with a record and a committed offset, which both stay for `minutes`. It loses power, and
/// starts with a clock that is a month ahead.
fn single_broker_a_month_later(minutes: i64) -> Scene {
    let plan = Plan::new(1).with_nodes(1).set("offsets.retention.minutes", minutes);
    let retention_ms = (minutes * 60_000).to_string();
    let plan = plan.with(topic_on(WEEK, "week", &[0], &[("retention.ms", &retention_ms)]));
    let mut scene = Scene::new(plan.with(topic_on(GROUP_LOG, OFFSETS_TOPIC, &[0], &[])));
    assert_eq!(scene.produce(0, WEEK, "kept"), Ok(Offset(0)));
    poll(&mut scene, "the offset is committed", |scene| {
        let request = requests::commit("readers", &[(WEEK, 1, String::new())]);
        requests::is_committed(&scene.request(0, OFFSET_COMMIT, request), WEEK)
    });
    scene.cut_power(0);
    scene.host(0).set_wall_clock_error(MONTH_MS);
    start_alone(&mut scene);
    scene
}

fn start_alone(scene: &mut Scene) {
    scene.start(0);
    scene.until("it serves", |world| world.cluster.is_healthy());
}

/// Whether that record and that offset are still there.
fn is_kept(scene: &mut Scene) -> [bool; 2] {
    let response = scene.request(0, OFFSET_FETCH, requests::fetch_offsets("readers", &["week"], 0));
    let found = requests::offset_of(&response, "week").expect("the coordinator responds");
    [scene.read(WEEK).records.len() == 1, found.committed_offset == 1]
}

#[test]
fn a_single_broker_that_starts_with_a_wrong_date_deletes_nothing() {
    let scene = &mut single_broker_a_month_later(7 * 24 * 60);
    scene.wait(EXPIRY_MS);
    assert_eq!(is_kept(scene), [true; 2]);
    assert_eq!(scene.logged(0, "far ahead of the last known time").len(), 1);

    scene.host(0).set_wall_clock_error(0);
    scene.wait(EXPIRY_MS);
    assert_eq!(scene.logged(0, "far behind the last known time").len(), 1);
    assert_eq!(is_kept(scene), [true; 2]);
}

#[test]
fn a_single_broker_that_was_off_for_a_month_deletes_once_it_has_run_for_the_retention() {
    let scene = &mut single_broker_a_month_later(3);
    scene.wait(EXPIRY_MS);
    scene.kill(0);
    start_alone(scene);
    scene.wait(EXPIRY_MS);
    assert_eq!(is_kept(scene), [true; 2]);
    scene.wait(2 * EXPIRY_MS);
    assert_eq!(is_kept(scene), [false; 2]);
    // The stop does not lengthen the retention of later records.
    assert_eq!(scene.produce(0, WEEK, "later"), Ok(Offset(1)));
    scene.wait(3 * 60_000 + EXPIRY_MS);
    assert!(scene.read(WEEK).records.is_empty());
}

#[test]
fn old_records_stay_for_the_retention_from_their_first_append_on_every_replica() {
    const RETENTION_MS: i64 = 60_000;
    let key = first_partition(uuid::Uuid::from_u128(1_000));
    let topic = topic_on(key, "backfill", &[0, 1], &[("retention.ms", "60000")]);
    let mut plan = Plan::one_shard().with(topic);
    plan.storage.retention_check = Duration::from_secs(1);
    let scene = &mut Scene::new(plan);
    let appended = scene.now;
    let record = NewRecord {
        key: None,
        value: Some("old".into()),
        timestamp: scene.wire.now() - MONTH_MS,
    };
    let request = requests::produce([(key, kafka_batch::build(&[record], (-1, -1, -1)))], 1_000);
    assert_eq!(
        requests::produced(&scene.request(0, PRODUCE, request), key),
        Ok(Offset(0))
    );

    // Neither a new copy nor its restart makes the record younger.
    scene.wait(RETENTION_MS / 2);
    reassign(scene, key, &[2]);
    scene.until("the copy leads", |world| world.cluster.leader_of(key) == Some(2));
    for _ in 0..2 {
        scene.kill(2);
        recover(scene);
    }
    assert!(scene.now < appended + RETENTION_MS - 1_000);
    let left_ms = appended + RETENTION_MS - scene.now;
    scene.wait(left_ms - 1_000);
    assert_eq!(scene.read(key).records.len(), 1);
    scene.wait(4_000);
    assert!(scene.read(key).records.is_empty());
}

/// Sends a heartbeat of the only member of a consumer group, which joins in epoch 0. Returns its epoch.
fn consumer_heartbeat(scene: &mut Scene, member_epoch: i32) -> Result<i32, ResponseError> {
    let joins = member_epoch == 0;
    let heartbeat = Heartbeat {
        group: "consumers".into(),
        member_id: "member".into(),
        member_epoch,
        rebalance_timeout_ms: joins.then_some(1_000),
        topics: joins.then(|| vec![TOPIC_NAME.into()]),
        owned: joins.then(Default::default),
        ..Heartbeat::default()
    };
    let to = To::Node(leader(scene, GROUP_LOG));
    let response = scene.run(async move |wire| heartbeats::send(wire, to, heartbeat).await);
    Ok(response.expect("the coordinator responds")?.member_epoch)
}

#[test]
fn clocks_that_jump_neither_end_nor_lengthen_the_sessions_of_groups() {
    let scene = &mut Scene::new(writer::plan(1));
    let load = Load::start(scene, &[key(0), key(1), key(2)]);
    let mut classic = Member::new("classic", GROUP_SESSION_MS as i32);
    assert_eq!([classic.join(scene, 100), classic.sync(scene, 100)], [Ok(()); 2]);
    let joined = consumer_heartbeat(scene, 0).expect("it joins");
    // The first assignment may come with another epoch.
    scene.wait(100);
    let epoch = consumer_heartbeat(scene, joined).expect("it is a member");
    let version = scene.cluster.version();

    // Node 0 coordinates both groups. Each setting of the clocks lasts longer than a session.
    for errors_s in [[1_500, 0, -1_500], [-1_500, 1_500, 0], [0, -3_000, 3_000]] {
        for (node, error_s) in errors_s.into_iter().enumerate() {
            scene.host(node).set_wall_clock_error(error_s * 1_000);
        }
        for _ in 0..4 {
            scene.wait(GROUP_SESSION_MS / 2);
            assert_eq!(classic.heartbeat(scene), Ok(()));
            assert_eq!(consumer_heartbeat(scene, epoch), Ok(epoch));
        }
        load.progress(scene);
    }

    scene.host(0).set_wall_clock_error(-1_500_000);
    scene.wait(2 * GROUP_SESSION_MS);
    assert_eq!(classic.heartbeat(scene), Err(UnknownMemberId));
    assert_eq!(consumer_heartbeat(scene, epoch), Err(UnknownMemberId));
    assert_eq!(
        scene.cluster.version(),
        version,
        "no leader or ISR has changed, and no broker was fenced"
    );
    load.finish(scene);
}
