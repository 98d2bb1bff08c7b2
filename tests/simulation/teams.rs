//! Clients that create, grow, configure, reassign and delete the topics of two nested rules, through different nodes
//! at the same moment, and mostly ask for too much. Checks:
//!
//! 1. No version of the metadata has topics that break a rule.
//! 2. The usage that the metadata keeps for a rule equals a recount, also after restarts and snapshots.

use std::{cell::Cell, rc::Rc};

use millrace_broker::shard::topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use millrace_cluster::{
    controller::{reassign, registry_topic},
    metadata::{
        ConfigResource, Image, rows,
        rules::{Durability, Rule, is_exempt},
    },
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        alter_partition_reassignments::*, create_partitions::*, create_topics::*, delete_topics::*,
        incremental_alter_configs::*,
    },
};

use crate::{
    coordinator_faults::strike,
    histories,
    plan::Plan,
    stage::Stage,
    tally::{Tally, assert_happened},
    wire::{To, Wire},
    workload::Workload,
};

const CLIENTS: usize = 3;
/// The time after which a client gives up a request, ms.
const PATIENCE_MS: u64 = 1_000;
const NAMES: [&str; 5] = ["team.a", "team.b", "team.c", "team.inner.a", "team.inner.b"];
/// Each prefix with its most partitions.
const PREFIXES: [(&str, usize); 2] = [("team.", 4), ("team.inner.", 2)];
const REPLICAS_MIN: usize = 2;
const SEGMENT_BYTES: u64 = 40_960;
const BYTES_MAX: u64 = 10 * SEGMENT_BYTES;
/// The resource type of topics, and two operations of IncrementalAlterConfigs.
const TOPIC: i8 = 2;
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The first thing that is wrong with the topics of a prefix.
fn check(image: &Image, prefix: &str, partitions_max: usize) -> Result<(), String> {
    let mut partitions = 0;
    let mut bytes = 0;
    for topic in image.topics().filter(|topic| topic.name.starts_with(prefix)) {
        let name = &topic.name;
        let own = |setting| image.config(&ConfigResource::Topic(name.clone()), setting);
        let retention = own("retention.bytes").and_then(|text| text.parse::<u64>().ok());
        let retention = retention.ok_or_else(|| format!("{name} has no bound"))?;
        if own("durability") == Some("memory") {
            return Err(format!("{name} is kept in memory"));
        }
        if (topic.partitions.iter()).any(|partition| reassign::target(partition).len() < REPLICAS_MIN) {
            return Err(format!("{name} has too few replicas"));
        }
        partitions += topic.partitions.len();
        bytes += (retention + SEGMENT_BYTES) * topic.partitions.len() as u64;
    }
    let counted = image.rules().get(prefix).map(|ruled| ruled.usage.partitions());
    if partitions > partitions_max || bytes > BYTES_MAX || counted != Some(partitions) {
        return Err(format!(
            "{prefix}* has {partitions} partitions, counted as {counted:?}, with {bytes} bytes"
        ));
    }
    Ok(())
}

struct Team {
    wire: Rc<Wire>,
    /// Time between two rounds of requests, ms.
    pause_ms: u64,
    /// False while a check needs a time without new partitions.
    may_ask: Rc<Cell<bool>>,
    changes: Cell<usize>,
}

impl Team {
    fn any<T: Copy>(&self, all: &[T]) -> T {
        all[self.wire.below(all.len() as u64) as usize]
    }

    fn any_retention(&self) -> String {
        (self.any(&[0, 1, 1, 3]) * SEGMENT_BYTES).to_string()
    }

    /// Sends one request about any topic, and returns its error code.
    async fn ask(&self) -> Option<i16> {
        let wire = &self.wire;
        let route = To::Node(wire.any_node()).within(PATIENCE_MS);
        let name = self.any(&NAMES);
        let image = wire.cluster.image();
        let Some(topic) = image.topic(name) else {
            let settings = [
                ("retention.bytes", self.any_retention()),
                ("segment.bytes", SEGMENT_BYTES.to_string()),
            ];
            let configs = settings.map(|(name, value)| CreatableTopicConfig {
                name: name.into(),
                value: Some(value.into()),
            });
            let request = CreateTopicsRequest {
                topics: vec![CreatableTopic {
                    name: name.into(),
                    num_partitions: self.any(&[1, 1, 2]),
                    replication_factor: self.any(&[1, 2, 3, 3]),
                    configs: configs.into(),
                    ..Default::default()
                }],
                ..Default::default()
            };
            return Some(wire.request(route, 5, &request).await?.topics[0].error_code);
        };
        Some(match wire.below(8) {
            0 | 1 => {
                let request = CreatePartitionsRequest {
                    topics: vec![CreatePartitionsTopic {
                        name: name.into(),
                        count: topic.partitions.len() as i32 + 1,
                        assignments: None,
                    }],
                    ..Default::default()
                };
                wire.request(route, 2, &request).await?.results[0].error_code
            }
            2 | 3 => {
                let request = DeleteTopicsRequest {
                    topic_names: vec![name.into()],
                    ..Default::default()
                };
                wire.request(route, 5, &request).await?.responses[0].error_code
            }
            4 => {
                let partitions = vec![ReassignablePartition {
                    partition_index: 0,
                    replicas: Some(vec![topic.partitions[0].replicas[0].0]),
                }];
                let request = AlterPartitionReassignmentsRequest {
                    topics: vec![ReassignableTopic {
                        name: name.into(),
                        partitions,
                    }],
                    ..Default::default()
                };
                let response = wire.request(route, 0, &request).await?;
                response.responses.first()?.partitions[0].error_code
            }
            _ => {
                let retention = self.any_retention();
                let (setting, config_operation, value) = self.any(&[
                    ("retention.bytes", SET, Some(retention.as_str())),
                    ("retention.bytes", SET, Some(retention.as_str())),
                    ("retention.bytes", DELETE, None),
                    ("durability", SET, Some("memory")),
                ]);
                let request = IncrementalAlterConfigsRequest {
                    resources: vec![AlterConfigsResource {
                        resource_type: TOPIC,
                        resource_name: name.into(),
                        configs: vec![AlterableConfig {
                            name: setting.into(),
                            config_operation,
                            value: value.map(Into::into),
                        }],
                    }],
                    validate_only: false,
                };
                wire.request(route, 1, &request).await?.responses[0].error_code
            }
        })
    }

    async fn run(&self) {
        let wire = &self.wire;
        loop {
            // All clients wake in the same millisecond, and so race for the same room.
            wire.sleep(self.pause_ms - wire.now().unsigned_abs() % self.pause_ms)
                .await;
            if wire.is_closing.get() {
                return;
            }
            if !self.may_ask.get() {
                continue;
            }
            match self.ask().await {
                Some(0) => {
                    self.changes.set(self.changes.get() + 1);
                    wire.cluster.count("changes within rules");
                }
                Some(code) if code == ResponseError::PolicyViolation.code() => wire.cluster.count("refusals by rules"),
                Some(_) | None => {}
            }
        }
    }

    async fn watch(&self) {
        let cluster = &self.wire.cluster;
        let mut checked_version = 0;
        while !self.wire.is_closing.get() {
            if cluster.version() != checked_version {
                checked_version = cluster.version();
                check_all(&cluster.image()).unwrap_or_else(|found| cluster.violate(found));
            }
            self.wire.sleep(1).await;
        }
    }
}

fn check_all(image: &Image) -> Result<(), String> {
    (PREFIXES.into_iter()).try_for_each(|(prefix, partitions_max)| check(image, prefix, partitions_max))
}

pub(crate) struct Teams(Rc<Team>);

impl Teams {
    /// Sets the rules, and starts the clients.
    pub(crate) fn start(stage: &mut Stage, pause_ms: u64, may_ask: Rc<Cell<bool>>) -> Result<Self, String> {
        let rule = |(prefix, partitions_max): (&str, usize)| {
            rows::RULE.at(prefix).set(Rule {
                max_partitions: Some(partitions_max as u32),
                min_replicas: Some(REPLICAS_MIN as u16),
                min_durability: Some(Durability::Written),
                max_bytes: Some(BYTES_MAX),
            })
        };
        stage.apply(0, PREFIXES.map(rule).into())?;
        stage.step_until("the rules are known", |world| !world.cluster.image().rules().is_empty())?;
        let team = Rc::new(Team {
            wire: Rc::clone(&stage.wire),
            pause_ms,
            may_ask,
            changes: Cell::new(0),
        });
        for _ in 0..CLIENTS {
            let team = Rc::clone(&team);
            stage.wire.spawn(async move { team.run().await });
        }
        let watching = Rc::clone(&team);
        stage.wire.spawn(async move { watching.watch().await });
        Ok(Self(team))
    }
}

impl Workload for Teams {
    fn inject_fault(&mut self, stage: &mut Stage) {
        let cluster = Rc::clone(&stage.wire.cluster);
        if stage.wire.one_in(2_000) && cluster.nodes().all(|node| cluster.serving(node).is_some()) {
            stage.world.crash(stage.wire.any_node());
        }
    }

    fn check_progress(&mut self, stage: &mut Stage) -> Result<(), String> {
        let before = self.0.changes.get();
        stage.step_until("a team changes a topic", |_| self.0.changes.get() > before)
    }

    fn check_end(&mut self, stage: &mut Stage) -> Result<(), String> {
        let cluster = &stage.wire.cluster;
        let mut members = cluster.nodes().filter_map(|node| cluster.serving(node));
        members.try_for_each(|member| check_all(&member.context.view().image))
    }
}

fn run(seed: u64) -> Result<Tally, String> {
    let stage = &mut Stage::new(Plan::new(seed));
    stage.heal()?;
    let mut teams = Teams::start(stage, 40, Rc::new(Cell::new(true)))?;
    stage.step_for(2_000)?;
    strike(stage, 4_000, &mut teams)?;
    teams.check_progress(stage)?;
    stage.close()?;
    teams.check_end(stage)?;
    Ok(stage.wire.cluster.plan.tally.take())
}

#[test]
fn no_rule_applies_to_the_topics_that_the_cluster_needs() {
    for name in [
        OFFSETS_TOPIC,
        TRANSACTIONS_TOPIC,
        SHARE_STATE_TOPIC,
        registry_topic::TOPIC,
    ] {
        assert!(is_exempt(name), "{name}");
    }
}

#[test]
fn requests_that_race_through_different_nodes_break_no_rule() {
    if let Some(tallies) = histories(4, run) {
        assert_happened(&tallies, &[("changes within rules", 200), ("refusals by rules", 200)]);
    }
}
