//! Replicas whose records are damaged or lost. This file has an operator's actions, and `topic.rs`
//! the clients and files of a topic.

mod bad_disks;
mod deletions;
mod failed_followers;
mod lost_journals;
mod lost_metadata;
mod lost_tails;
mod random;
mod scrubber;
mod set_aside;
mod throttles;
mod topic;

use std::path::Path;

use futures_lite::future;
use millrace_broker::{kafka::common::core_dirs::DAMAGED_DIR_SUFFIX, shard::scrubber_stats::ScrubberStats};
use millrace_engine::host::Host;
use millrace_net::kafka::messages::{DescribeLogDirsRequest, incremental_alter_configs::*};

use self::topic::Topic;
use super::{Scene, steps::poll};
use crate::{
    cluster::{Life, NODES},
    plan::{DATA, Plan},
};

const ALL: &[usize] = &[0, 1, 2];
const SCRUBBER_RATE: &str = "log.scrubber.io.max.bytes.per.second";
/// Part of the log line of a follower that gives up its log.
const EMPTIED: &str = "it is emptied";

/// A cluster with these topics, whose scrubbers make no passes.
fn plan(seed: u64, topics: &[Topic]) -> Plan {
    let founding = topics.iter().flat_map(|topic| topic.founding()).collect();
    Plan::new(seed).with(founding).set(SCRUBBER_RATE, 0)
}

fn has_logged(scene: &Scene, node: usize, text: &str) -> bool {
    !scene.logged(node, text).is_empty()
}

#[track_caller]
fn wait_for_log(scene: &mut Scene, node: usize, text: &str) {
    let what = format!("node {node} logs `{text}`");
    poll(scene, &what, |scene| has_logged(scene, node, text));
}

/// Stops nodes in order, which writes their records to the segments. Later reads use the disk.
fn stop(scene: &mut Scene, nodes: &[usize]) {
    nodes.iter().for_each(|node| scene.terminate(*node));
    scene.until("the nodes stop", |world| {
        (nodes.iter()).all(|node| matches!(world.cluster.life(*node), Life::NoProcess))
    });
    for node in nodes {
        assert!(
            !has_logged(scene, *node, "exits"),
            "node {node} has stopped with an error"
        );
    }
}

fn kill_all(scene: &mut Scene) {
    (0..NODES).for_each(|node| scene.kill(node));
}

/// Starts nodes, and waits until they accept clients.
fn start(scene: &mut Scene, nodes: &[usize]) {
    nodes.iter().for_each(|node| scene.start(*node));
    scene.until("the nodes start", |world| {
        nodes.iter().all(|node| world.cluster.serving(*node).is_some())
    });
}

fn running_node(scene: &Scene) -> usize {
    let mut nodes = 0..NODES;
    nodes
        .find(|node| scene.cluster.serving(*node).is_some())
        .expect("a node runs")
}

/// Changes a setting of a topic, or of all brokers.
fn configure(scene: &mut Scene, topic: Option<Topic>, name: &str, value: &str) {
    const TOPIC: i8 = 2;
    const BROKER: i8 = 4;
    const SET: i8 = 0;
    let resources = vec![AlterConfigsResource {
        resource_type: topic.map_or(BROKER, |_| TOPIC),
        resource_name: topic.map_or("", |topic| topic.name).into(),
        configs: vec![AlterableConfig {
            name: name.into(),
            config_operation: SET,
            value: Some(value.into()),
        }],
    }];
    let request = IncrementalAlterConfigsRequest {
        resources,
        validate_only: false,
    };
    let response = scene.request(running_node(scene), 1, request);
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

/// Creates a folder, so that the node cannot create a file with that path.
fn block_path(scene: &Scene, node: usize, path: &Path) {
    future::block_on(scene.host(node).create_dir(path)).expect("the disk works");
}

/// Replaces the bookmark of a stopped node's first shard by one that lists these damaged segments.
fn write_bookmark(scene: &Scene, node: usize, damaged: &[serde_json::Value]) {
    let (host, path) = (scene.host(node), Path::new(DATA).join("scrubber-0.json"));
    let content = serde_json::json!({ "damaged": damaged }).to_string();
    let written = host.run(host.write_unflushed(&path, content.into_bytes()));
    written.expect("the write ends").expect("the disk works");
}

/// Sums a counter of the scrubber over all shards of these nodes.
fn total(scene: &Scene, nodes: &[usize], counter: fn(ScrubberStats) -> u64) -> u64 {
    let shards = nodes.iter().flat_map(|node| scene.cluster.shards(*node));
    shards.map(|shard| counter(shard.context.scrubber_stats.get())).sum()
}

fn repairs(scene: &Scene, nodes: &[usize]) -> u64 {
    total(scene, nodes, |stats| stats.repaired_segments)
}

#[track_caller]
fn wait_for_repairs(scene: &mut Scene, nodes: &[usize], count: u64) {
    poll(scene, "the repairs are counted", |scene| repairs(scene, nodes) >= count);
    assert_eq!(repairs(scene, nodes), count);
}

/// The topic of each replica that `millrace cluster status` would report as damaged.
fn reported_damage(scene: &mut Scene) -> Vec<String> {
    let dirs = (0..NODES).flat_map(|node| scene.request(node, 4, DescribeLogDirsRequest { topics: None }).results);
    let damaged = dirs.filter(|dir| dir.log_dir.ends_with(DAMAGED_DIR_SUFFIX));
    let topics = damaged.flat_map(|dir| dir.topics);
    topics.map(|topic| topic.name.to_string()).collect()
}

#[track_caller]
fn wait_for_reported_damage(scene: &mut Scene, topics: &[&str]) {
    poll(scene, &format!("the damaged replicas are {topics:?}"), |scene| {
        reported_damage(scene) == topics
    });
}
