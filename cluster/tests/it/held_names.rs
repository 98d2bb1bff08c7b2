//! When the name of a deleted topic can be used again.

use millrace_cluster::{
    controller::{
        ControllerError, brokers,
        configs::{self, Operation, Registry},
        held_names,
        topics::{self, Defaults, NewTopic},
    },
    metadata::{ConfigResource, HELD_NAMES_LEVEL, Image, MetadataRecord, NodeId, PartitionImage, Registration},
    planner::placement,
};
use uuid::Uuid;

use crate::fixtures;

const NAME: &str = "orders";
const ID: Uuid = Uuid::from_u128(1);

struct AnySetting;

impl Registry for AnySetting {
    fn read_topic(&self, _: &str, value: &str) -> Result<String, ControllerError> {
        Ok(value.into())
    }
    fn read_broker(&self, _: &str, value: &str) -> Result<String, ControllerError> {
        Ok(value.into())
    }
    fn topic_list_default(&self, _: &str) -> Option<String> {
        None
    }
}

fn registration(node: i32) -> Registration {
    Registration {
        levels: (1, HELD_NAMES_LEVEL),
        ..fixtures::registration(NodeId(node))
    }
}

fn topic(id: Uuid, name: &str, partitions: &[&[i32]]) -> Vec<MetadataRecord> {
    let id = id.into_bytes();
    let mut records = vec![MetadataRecord::Topic { id, name: name.into() }];
    records.extend(
        (0..)
            .zip(partitions)
            .map(|(partition, nodes)| MetadataRecord::Partition {
                topic: id,
                partition,
                state: PartitionImage::new(nodes.iter().copied().map(NodeId).collect()),
            }),
    );
    records
}

fn brokers_at(level: u16, count: i32) -> Image {
    let brokers = Vec::from_iter((0..count).map(|node| MetadataRecord::Broker(registration(node))));
    Image::default()
        .apply(&[MetadataRecord::FeatureLevel { level }])
        .apply(&brokers)
}

/// Six brokers, with the partitions of [`NAME`] and one of the offsets topic on these nodes.
fn cluster(partitions: &[&[i32]], coordinators: &[i32]) -> Image {
    brokers_at(HELD_NAMES_LEVEL, 6)
        .apply(&topic(ID, NAME, partitions))
        .apply(&topic(Uuid::from_u128(2), "__consumer_offsets", &[coordinators]))
}

fn fenced(image: &Image, nodes: &[i32]) -> Image {
    let fence = |image: Image, node: &i32| image.apply(&brokers::fence(&image, NodeId(*node)));
    nodes.iter().fold(image.clone(), fence)
}

fn registered(image: &Image, node: i32) -> Image {
    image.apply(&brokers::register(image, &registration(node)).expect("it is known"))
}

fn deleted(image: &Image) -> Image {
    image.apply(&topics::delete(ID))
}

fn confirmed(image: &Image) -> Image {
    image.apply(&held_names::release(image, image))
}

fn declared_stopped(image: &Image, node: i32) -> Result<Image, ControllerError> {
    let change = ("broker.stopped".into(), Operation::Set, Some("true".into()));
    let resource = ConfigResource::Broker(Some(NodeId(node)));
    Ok(image.apply(&configs::alter_incrementally(image, &AnySetting, &resource, &[change])?))
}

/// Why a new topic cannot have the name.
fn refusal(image: &Image) -> Option<String> {
    let defaults = Defaults {
        brokers: placement::places(image),
        draining: Vec::new(),
        partitions: 1,
        replication_factor: 1,
    };
    let topic = NewTopic {
        name: NAME.into(),
        partitions: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: Vec::new(),
    };
    match topics::create(image, &defaults, &AnySetting, &topic, Uuid::from_u128(3)) {
        Ok(_) => None,
        Err(ControllerError::PolicyViolation { reason }) => Some(reason),
        Err(other) => panic!("{other}"),
    }
}

/// The brokers that a refusal names once the active ones have confirmed.
fn awaited(image: &Image) -> Option<String> {
    let reason = refusal(&confirmed(image))?;
    let (_, rest) = reason.split_once("under that name: ").expect(&reason);
    Some(rest.split_once('.').expect(&reason).0.into())
}

#[test]
fn a_name_is_free_once_the_active_brokers_have_confirmed_the_deletion() {
    let before = cluster(&[&[3, 4, 5]], &[0, 1, 2]);
    let image = deleted(&before);
    assert!(refusal(&image).is_some_and(|reason| reason.contains("Try again")));
    assert_eq!(held_names::release(&image, &before), []);
    assert_eq!(refusal(&confirmed(&image)), None);
    assert!(!held_names::is_any_held(&confirmed(&image)));

    let second = Uuid::from_u128(4);
    let again = confirmed(&image).apply(&topic(second, NAME, &[&[3]]));
    let again = again.apply(&topics::delete(second));
    assert_eq!(held_names::release(&again, &image), [], "that is another deletion");
}

#[test]
fn fenced_brokers_hold_a_name_only_if_they_have_a_partition_to_themselves() {
    let check = |partitions: &[&[i32]], coordinators: &[i32], away: &[i32], expected: Option<&str>| {
        let image = cluster(partitions, coordinators);
        let case = format!("{partitions:?} {coordinators:?} {away:?}");
        assert_eq!(awaited(&deleted(&fenced(&image, away))).as_deref(), expected, "{case}");
        let fenced_later = awaited(&fenced(&deleted(&image), away));
        assert_eq!(fenced_later.is_some(), expected.is_some(), "{case}");
    };
    check(&[&[3, 4, 5]], &[0, 1, 2], &[3, 4], None);
    check(&[&[0, 3], &[4, 1]], &[3, 4, 2], &[3, 4, 5], None);
    check(&[&[3, 4, 5]], &[0, 1, 2], &[3, 4, 5], Some("5"));
    check(&[&[0], &[3], &[4]], &[0, 1, 2], &[3, 4, 5], Some("3, 4"));
    check(&[&[0, 1, 2]], &[3, 4, 5], &[5, 4, 3], Some("3"));
}

#[test]
fn a_broker_that_is_back_stopped_or_unregistered_holds_no_name() {
    for coordinators in [[0], [3]] {
        let before = cluster(&[&[3]], &coordinators);
        let image = confirmed(&deleted(&fenced(&before, &[3])));
        assert!(refusal(&image).is_some_and(|reason| reason.contains("config set broker 3 broker.stopped=true")));
        assert_eq!(
            awaited(&Image::default().apply(&image.snapshot())).as_deref(),
            Some("3")
        );
        assert_eq!(awaited(&registered(&image, 3)), None);
        assert_eq!(awaited(&declared_stopped(&image, 3).expect("it is fenced")), None);
        assert_eq!(
            awaited(&image.apply(&[MetadataRecord::RemoveBroker { node: NodeId(3) }])),
            None
        );

        let stopped = before.apply(&brokers::stop(&before, NodeId(3)));
        assert_eq!(awaited(&deleted(&stopped)), None);
        let cut_off_later = fenced(&registered(&stopped, 3), &[3]);
        assert_eq!(awaited(&deleted(&cut_off_later)).as_deref(), Some("3"));
    }
}

#[test]
fn a_broker_that_has_confirmed_holds_no_name_when_it_fails_later() {
    let image = confirmed(&deleted(&fenced(&cluster(&[&[3], &[4]], &[4]), &[3])));
    assert_eq!(awaited(&fenced(&image, &[4])).as_deref(), Some("3"));
}

#[test]
fn one_change_replaces_a_topic_unless_a_fenced_broker_may_serve_it() {
    for (away, is_refused) in [(3, true), (4, false)] {
        let image = deleted(&fenced(&cluster(&[&[3]], &[0]), &[away]));
        let released = image.apply(held_names::release_one(&image, NAME).as_slice());
        assert_eq!(refusal(&released).is_some(), is_refused);
    }
}

#[test]
fn an_active_broker_cannot_be_declared_stopped() {
    let refused = declared_stopped(&cluster(&[&[3]], &[0]), 3).expect_err("it is active");
    assert!(refused.to_string().contains("stop it first"), "{refused}");
}

#[test]
fn no_name_is_held_below_the_level_or_by_a_single_broker() {
    let older = brokers_at(HELD_NAMES_LEVEL - 1, 2).apply(&topic(ID, NAME, &[&[1]]));
    assert_eq!(refusal(&deleted(&fenced(&older, &[1]))), None);
    let single = brokers_at(HELD_NAMES_LEVEL, 1).apply(&topic(ID, NAME, &[&[0]]));
    assert_eq!(refusal(&deleted(&single)), None);
}

#[test]
fn names_and_their_sets_of_brokers_have_limits() {
    let mut image = brokers_at(HELD_NAMES_LEVEL, 2);
    for number in 0..=10_000 {
        let id = Uuid::from_u128(number);
        image.extend(&topic(id, &number.to_string(), &[&[0]]));
        assert_eq!(held_names::room(&image) as u128, 10_000 - number);
        image.extend(&topics::delete(id));
    }
    assert!(held_names::is_held(&image, "9999") && !held_names::is_held(&image, "10000"));

    // 50 brokers have 1,225 pairs.
    let pairs = Vec::from_iter((0..50).flat_map(|second| (0..second).map(move |first| [first, second])));
    for (count, expected) in [(1_000, None), (1_001, Some("7"))] {
        let partitions = Vec::from_iter(pairs[..count].iter().map(|pair| &pair[..]));
        let image = brokers_at(HELD_NAMES_LEVEL, 50).apply(&topic(ID, NAME, &partitions));
        assert_eq!(awaited(&fenced(&deleted(&image), &[7])).as_deref(), expected);
    }
}

#[test]
fn held_names_are_stored_as_level_20_stores_them() {
    let image = deleted(&cluster(&[&[4, 3], &[5], &[3, 4]], &[0]));
    let image = image.apply(&brokers::stop(&image, NodeId(2)));
    let entry = |resource, name: &str, value: String| MetadataRecord::Config {
        resource,
        name: name.into(),
        value: Some(value),
    };
    let expected = [
        entry(
            ConfigResource::Topic("facts/held".into()),
            NAME,
            format!("{ID} true 3,4 5"),
        ),
        entry(ConfigResource::Broker(Some(NodeId(2))), "broker.stopped", "true".into()),
    ];
    assert!(expected.iter().all(|record| image.snapshot().contains(record)));
    crate::golden::check(
        "held-names-20",
        &[("snapshot", image.snapshot())],
        millrace_cluster::metadata::record::encode,
        millrace_cluster::metadata::record::decode,
    );
}
