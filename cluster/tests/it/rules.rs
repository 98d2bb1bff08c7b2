//! The rules for prefixes of topic names: their verdicts, and their sums against a recount.

use std::cell::Cell;

use millrace_cluster::{
    access::letter_topics::CopiedTopics,
    controller::{
        ControllerError,
        reassign::{self, Reassignment},
        rules::{self, Breach, Limit, RULES_MAX, TopicDefaults},
    },
    metadata::{
        ConfigResource, Image, MetadataRecord, NodeId, PartitionImage, SAFE_DEFAULTS_LEVEL,
        rules::{Durability, Rule, SizeDefaults},
    },
};
use proptest::prelude::*;
use uuid::Uuid;

use crate::fixtures::registration;

const ALL_BROKERS: ConfigResource = ConfigResource::Broker(None);
const SEGMENT_BYTES: u64 = 10;
const NO_LIMITS: Rule = Rule {
    max_partitions: None,
    min_replicas: None,
    min_durability: None,
    max_bytes: None,
};

thread_local! {
    static TOPICS_VISITED: Cell<usize> = const { Cell::new(0) };
}

#[derive(PartialEq)]
struct Defaults(SizeDefaults);

impl Defaults {
    fn of(image: &Image) -> Self {
        let retention = image.config(&ALL_BROKERS, "log.retention.bytes");
        Self(SizeDefaults {
            deletes: image.config(&ALL_BROKERS, "log.cleanup.policy") != Some("compact"),
            retention_bytes: retention.and_then(|text| text.parse().ok()),
            segment_bytes: SEGMENT_BYTES,
        })
    }
}

impl TopicDefaults for Defaults {
    fn of_size(&self) -> SizeDefaults {
        self.0
    }

    fn durability(&self, image: &Image, topic: &str) -> Durability {
        TOPICS_VISITED.set(TOPICS_VISITED.get() + 1);
        match image.config(&ConfigResource::Topic(topic.into()), "durability") {
            Some("memory") => Durability::Memory,
            Some("written") => Durability::Written,
            _ => Durability::Flushed,
        }
    }
}

/// An empty value removes the setting.
fn config(resource: ConfigResource, name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config {
        resource,
        name: name.into(),
        value: (!value.is_empty()).then(|| value.into()),
    }
}

fn setting(topic: &str, name: &str, value: &str) -> Vec<MetadataRecord> {
    vec![config(ConfigResource::Topic(topic.into()), name, value)]
}

fn id_of(topic: &str) -> [u8; 16] {
    let mut id = [0; 16];
    id[..topic.len().min(16)].copy_from_slice(&topic.as_bytes()[..topic.len().min(16)]);
    id
}

struct Cluster(Image);

impl Cluster {
    fn new() -> Self {
        let mut image = Image::default().apply(&[MetadataRecord::FeatureLevel {
            level: SAFE_DEFAULTS_LEVEL,
        }]);
        image.extend(&[1, 2, 3].map(|node| MetadataRecord::Broker(registration(NodeId(node)))));
        Self(image)
    }

    fn set_rule(&mut self, prefix: &str, rule: Rule) {
        let record = rules::set(&self.0, prefix, rule, &[]).expect("a valid rule");
        self.0.extend(&[record]);
    }

    /// The records that add partitions to a topic, and create it if it is missing.
    fn partitions(&self, topic: &str, more: u32, replicas: i32) -> Vec<MetadataRecord> {
        let id = id_of(topic);
        let known = self.0.topic(topic).map(|topic| topic.partition_count());
        let creation = known
            .is_none()
            .then(|| MetadataRecord::Topic { id, name: topic.into() });
        let first = known.unwrap_or(0);
        let partitions = (first..first + more).map(|partition| MetadataRecord::Partition {
            topic: id,
            partition,
            state: PartitionImage::new((1..=replicas).map(NodeId).collect()),
        });
        creation.into_iter().chain(partitions).collect()
    }

    /// Commits records, or returns the prefix whose rule they break, and how.
    fn change(&mut self, records: &[MetadataRecord]) -> Result<(), (String, Breach)> {
        rules::check(&self.0, records, Defaults::of).map_err(|refused| (refused.prefix, refused.breach))?;
        self.0.extend(records);
        Ok(())
    }

    fn add(&mut self, topic: &str, more: u32, replicas: i32) -> Result<(), (String, Breach)> {
        self.change(&self.partitions(topic, more, replicas))
    }

    fn reassign(&mut self, topic: &str, replicas: Option<i32>) -> Result<(), (String, Breach)> {
        let wish = Reassignment {
            topic: Uuid::from_bytes(id_of(topic)),
            partition: 0,
            replicas: replicas.map(|count| (1..=count).map(NodeId).collect()),
        };
        self.change(reassign::alter(&self.0, &wish).expect("it is possible").as_slice())
    }
}

fn partitions_up_to(max: u32) -> Rule {
    Rule {
        max_partitions: Some(max),
        ..NO_LIMITS
    }
}

fn bytes_up_to(max: u64) -> Rule {
    Rule {
        max_bytes: Some(max),
        ..NO_LIMITS
    }
}

fn too_many(prefix: &str, total: usize, max: u32) -> Result<(), (String, Breach)> {
    Err((prefix.into(), Breach::Partitions { total, max }))
}

#[test]
fn every_rule_over_a_topic_applies() {
    let mut cluster = Cluster::new();
    cluster.set_rule("", partitions_up_to(12));
    cluster.set_rule("a.", partitions_up_to(5));
    cluster.set_rule("a.b.", partitions_up_to(2));
    cluster.set_rule("a.c.", partitions_up_to(100));
    assert_eq!(cluster.add("a.b.x", 3, 1), too_many("a.b.", 3, 2));
    assert_eq!(cluster.add("a.b.x", 2, 1), Ok(()));
    assert_eq!(cluster.add("a.c.x", 4, 1), too_many("a.", 6, 5));
    assert_eq!(cluster.add("a.c.x", 3, 1), Ok(()));
    assert_eq!(cluster.add("a", 7, 1), Ok(()));
    assert_eq!(cluster.add("b", 1, 1), too_many("", 13, 12));
    for needed in ["__consumer_offsets", "__dead_letters.a.b.x", "_schemas"] {
        assert_eq!(cluster.add(needed, 50, 1), Ok(()));
    }
    assert_eq!(cluster.add("__other", 1, 1), too_many("", 13, 12));
    cluster.0.extend(&[MetadataRecord::RemoveTopic { id: id_of("a.b.x") }]);
    assert_eq!(cluster.add("a.c.x", 2, 1), Ok(()));
}

#[test]
fn a_topic_that_is_older_than_its_rule_can_only_move_towards_it() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.add("t", 1, 2), Ok(()));
    assert_eq!(cluster.change(&setting("t", "durability", "memory")), Ok(()));
    cluster.set_rule(
        "t",
        Rule {
            min_replicas: Some(3),
            min_durability: Some(Durability::Flushed),
            ..bytes_up_to(100)
        },
    );
    let short = |count| Err(("t".into(), Breach::Replicas { count, min: 3 }));
    assert_eq!(cluster.change(&setting("t", "retention.ms", "5")), Ok(()));
    assert_eq!(cluster.add("t", 1, 2), short(2));
    assert_eq!(cluster.reassign("t", Some(1)), short(1));
    assert_eq!(cluster.reassign("t", Some(3)), Ok(()));
    assert_eq!(cluster.reassign("t", None), Ok(()));
    assert_eq!(cluster.change(&setting("t", "durability", "written")), Ok(()));
    assert!(cluster.change(&setting("t", "durability", "memory")).is_err());
    assert_eq!(cluster.change(&setting("t", "retention.bytes", "1000")), Ok(()));
    assert_eq!(cluster.change(&setting("t", "retention.bytes", "500")), Ok(()));
    let breach = Breach::Bytes {
        of_topic: 511,
        total: 511,
        max: 100,
    };
    let larger = setting("t", "retention.bytes", "501");
    assert_eq!(cluster.change(&larger), Err(("t".into(), breach)));
    for (name, value) in [
        ("retention.bytes", ""),
        ("retention.bytes", "-1"),
        ("cleanup.policy", "compact"),
    ] {
        let unbounded = Err(("t".into(), Breach::Unbounded { max: 100 }));
        assert_eq!(cluster.change(&setting("t", name, value)), unbounded);
    }
}

#[test]
fn a_default_counts_for_the_topics_that_have_it() {
    let default = |name, value| [config(ALL_BROKERS, name, value)];
    let mut cluster = Cluster::new();
    cluster.set_rule("t", bytes_up_to(100));
    assert_eq!(
        cluster.add("t", 2, 1),
        Err(("t".into(), Breach::Unbounded { max: 100 }))
    );
    assert_eq!(cluster.change(&default("log.retention.bytes", "40")), Ok(()));
    assert_eq!(cluster.add("t", 2, 1), Ok(()));
    for (name, value) in [
        ("log.retention.bytes", "41"),
        ("log.retention.bytes", ""),
        ("log.cleanup.policy", "compact"),
    ] {
        assert!(cluster.change(&default(name, value)).is_err(), "{name}={value}");
    }
    assert_eq!(cluster.change(&setting("t", "retention.bytes", "40")), Ok(()));
    assert_eq!(cluster.change(&default("log.retention.bytes", "")), Ok(()));
}

#[test]
fn a_new_topic_visits_no_other() {
    let mut cluster = Cluster::new();
    cluster.set_rule("t", partitions_up_to(2_000));
    TOPICS_VISITED.set(0);
    for n in 0..2_000 {
        assert_eq!(cluster.add(&format!("t{n}"), 1, 1), Ok(()));
    }
    assert_eq!(cluster.add("t", 1, 1), too_many("t", 2_001, 2_000));
    assert_eq!(TOPICS_VISITED.get(), 2_001);
}

#[test]
fn a_rule_keeps_the_limits_that_are_not_named() {
    let mut cluster = Cluster::new();
    cluster.set_rule("t", partitions_up_to(2));
    cluster.set_rule("t", bytes_up_to(9));
    let rule = |image: &Image| image.rules().get("t").map(|ruled| ruled.rule);
    let both = Rule {
        max_bytes: Some(9),
        ..partitions_up_to(2)
    };
    assert_eq!(rule(&cluster.0), Some(both));
    let lifted = rules::set(&cluster.0, "t", NO_LIMITS, &[Limit::MaxPartitions]).expect("one is left");
    assert_eq!(rule(&cluster.0.apply(&[lifted])), Some(bytes_up_to(9)));
    assert!(rules::set(&cluster.0, "t", NO_LIMITS, &[Limit::MaxPartitions, Limit::MaxBytes]).is_err());
    let deletion = rules::delete(&cluster.0, "t").expect("it exists");
    assert_eq!(cluster.0.apply(&[deletion]), Cluster::new().0);
}

#[test]
fn impossible_rules_are_refused() {
    let mut cluster = Cluster::new();
    let rule = partitions_up_to(1);
    for prefix in ["a b", "a*", "__dead_letters.", "ä", &"x".repeat(250)] {
        assert!(rules::set(&cluster.0, prefix, rule, &[]).is_err(), "{prefix}");
    }
    assert!(rules::delete(&cluster.0, "t").is_err());
    let too_early = rules::set(&Image::default(), "t", rule, &[]);
    assert!(matches!(too_early, Err(ControllerError::UnsupportedVersion { .. })));
    (0..RULES_MAX).for_each(|n| cluster.set_rule(&n.to_string(), rule));
    assert!(rules::set(&cluster.0, "t", rule, &[]).is_err());
    assert!(rules::set(&cluster.0, "7", rule, &[]).is_ok());
}

#[test]
fn own_dead_letters_are_copied_only_with_their_origin() {
    let is_copied = |list, topic| CopiedTopics::all_in(list).any(|topics| topics.include(topic));
    assert!(is_copied("orders, fraud.*", "orders") && is_copied("orders, fraud.*", "fraud.jobs"));
    assert!(!is_copied("orders, fraud.*", "orders2") && !is_copied(" , ", "orders"));
    assert!(is_copied("fraud.*", "__dead_letters.fraud.jobs"));
    assert!(!is_copied("_*", "__dead_letters.secret") && !is_copied("*", "__dead_letters-hash"));
}

const TOPICS: [&str; 4] = ["a.b.x", "a.b.y", "a.x", "b"];
const PREFIXES: [&str; 3] = ["", "a.", "a.b."];
const SETTINGS: [(&str, &str); 9] = [
    ("retention.bytes", "7"),
    ("retention.bytes", "9223372036854775807"),
    ("retention.bytes", "-2"),
    ("retention.bytes", ""),
    ("segment.bytes", "300"),
    ("segment.bytes", ""),
    ("cleanup.policy", "compact"),
    ("cleanup.policy", "compact,delete"),
    ("cleanup.policy", ""),
];

/// The partitions and bytes of a prefix, if the default of `retention.bytes` is 5.
fn recount(image: &Image, prefix: &str) -> (usize, u128) {
    let mut partitions = 0;
    let mut bytes = 0;
    for topic in image.topics().filter(|topic| topic.name.starts_with(prefix)) {
        let own = |name| image.config(&ConfigResource::Topic(topic.name.clone()), name);
        let retention = own("retention.bytes").unwrap_or("5").parse::<u128>();
        let segment: u128 = own("segment.bytes").unwrap_or("10").parse().expect("a number");
        partitions += topic.partitions.len();
        if let (Ok(retention), false) = (retention, own("cleanup.policy") == Some("compact")) {
            bytes += (retention + segment) * topic.partitions.len() as u128;
        }
    }
    (partitions, bytes)
}

proptest! {
    #[test]
    fn the_usage_of_a_rule_is_the_sum_over_its_topics(
        steps in prop::collection::vec((0..9_u8, 0..TOPICS.len(), 0..SETTINGS.len()), 0..60),
    ) {
        let mut cluster = Cluster::new();
        cluster.0.extend(&[config(ALL_BROKERS, "log.retention.bytes", "5")]);
        for (action, topic, choice) in steps {
            let topic = TOPICS[topic];
            let prefix = PREFIXES[choice % PREFIXES.len()];
            let records = match action {
                0 | 1 => cluster.partitions(topic, 1 + choice as u32, 1),
                2 => vec![MetadataRecord::RemoveTopic { id: id_of(topic) }],
                3 => Vec::from_iter(rules::set(&cluster.0, prefix, partitions_up_to(1), &[])),
                4 => Vec::from_iter(rules::delete(&cluster.0, prefix)),
                _ => setting(topic, SETTINGS[choice].0, SETTINGS[choice].1),
            };
            cluster.0.extend(&records);
            let defaults = Defaults::of(&cluster.0).0;
            for ruled in cluster.0.rules().iter() {
                let counted = (ruled.usage.partitions(), ruled.usage.bytes(defaults));
                prop_assert_eq!(counted, recount(&cluster.0, &ruled.prefix));
            }
        }
        let reloaded = Image::default().apply(&cluster.0.snapshot());
        prop_assert_eq!(reloaded.rules(), cluster.0.rules());
    }
}
