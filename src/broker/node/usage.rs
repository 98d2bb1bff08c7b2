//! Collects the planner's [`Usage`] from all running nodes.

use std::{collections::BTreeMap, rc::Rc};

use bytes::Bytes;
use millrace_cluster::{
    controller::fixed_placement,
    metadata::{Image, NodeId, record},
    planner::{LogUsage, Usage},
    replica::message::Key,
};
use millrace_engine::{PartitionKey, host::Host, sync::concurrently};
use serde::{Deserialize, Serialize};

use super::{services::NodePlatform, state::Node};
use crate::{
    commands::{Arguments, json},
    replication::{
        calls::Channel,
        node_calls::{NodeCallError, call_node},
    },
    shard::context::Context,
};

/// Partitions in one call, which bounds the time that it takes a shard.
const PARTITIONS_AT_ONCE: usize = 1_000;
const NODES_AT_ONCE: usize = 8;

/// Asks any node for the cluster's [`Usage`], which is empty while a node runs an older build.
#[derive(Debug, Serialize, Deserialize)]
pub struct UsageQuery {}

impl Arguments for UsageQuery {
    const NAME: &'static str = "usage";
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum UsageError {
    #[error("the sizes of partitions are unknown, because node {node} {cause}")]
    Call { node: NodeId, cause: NodeCallError },
    #[error("node {node} cannot tell its free space, or the sizes of its partitions")]
    Unknown { node: NodeId },
}

/// A node's response to a list of partitions.
#[derive(Default, Serialize, Deserialize)]
struct Report {
    free_bytes: u64,
    logs: Vec<LogUsage>,
}

pub(crate) async fn collect(node: &Rc<Node<impl NodePlatform>>, image: &Image) -> Result<Usage, UsageError> {
    collect_from(node, image, image.active().collect()).await
}

/// The partitions of other nodes than `leaders` appear empty.
pub(super) async fn collect_from(
    node: &Rc<Node<impl NodePlatform>>,
    image: &Image,
    leaders: Vec<NodeId>,
) -> Result<Usage, UsageError> {
    let host = &node.context.host;
    let mut usage = Usage {
        at_ms: host.uptime().as_millis() as u64,
        ..Usage::default()
    };
    let copy = image.clone();
    let led = host.spawn_blocking(move || by_leader(&copy, leaders)).await;
    let reports = concurrently(NODES_AT_ONCE, led.iter().map(|(leader, keys)| ask(node, *leader, keys))).await;
    let image = image.clone();
    host.spawn_blocking(move || {
        let mut logs = BTreeMap::new();
        for ((leader, keys), report) in led.into_iter().zip(reports) {
            let report = report?;
            usage.free_bytes.insert(leader.0, report.free_bytes);
            logs.extend(keys.into_iter().zip(report.logs));
        }
        for topic in image.topics() {
            let of_topic = topic
                .enumerate()
                .map(|(_, index, _)| logs.remove(&topic.key(index)).unwrap_or_default());
            usage.topics.insert(topic.name.clone(), of_topic.collect());
            if fixed_placement::holds(&image, &topic.name) {
                usage.fixed_topics.insert(topic.name.clone());
            }
        }
        Ok(usage)
    })
    .await
}

fn by_leader(image: &Image, leaders: Vec<NodeId>) -> BTreeMap<NodeId, Vec<PartitionKey>> {
    let mut led = BTreeMap::from_iter(leaders.into_iter().map(|node| (node, Vec::new())));
    for (topic, index, partition) in image.partitions() {
        if let Some(keys) = partition.leader.and_then(|leader| led.get_mut(&leader)) {
            keys.push(topic.key(index));
        }
    }
    led
}

/// The bytes that a node has above `disk.free.bytes.min`.
pub(super) async fn free_bytes(me: &Node<impl NodePlatform>, node: NodeId) -> Result<u64, UsageError> {
    Ok(ask(me, node, &[]).await?.free_bytes)
}

async fn ask(me: &Node<impl NodePlatform>, node: NodeId, keys: &[PartitionKey]) -> Result<Report, UsageError> {
    let mut all = Report::default();
    loop {
        let some = Vec::from_iter(
            keys[all.logs.len()..]
                .iter()
                .take(PARTITIONS_AT_ONCE)
                .map(|key| Key::from(*key)),
        );
        let response = call_node(&me.replication, Channel::Usage, node, record::encode(&some).into()).await;
        let response = response.map_err(|cause| UsageError::Call { node, cause })?;
        let report = serde_json::from_slice::<Report>(&response).ok();
        let report = report
            .filter(|report| report.logs.len() == some.len())
            .ok_or(UsageError::Unknown { node })?;
        all.free_bytes = report.free_bytes;
        all.logs.extend(report.logs);
        if all.logs.len() == keys.len() {
            return Ok(all);
        }
        me.context.host.yield_now().await;
    }
}

pub(super) fn serve<P: NodePlatform>(node: &Rc<Node<P>>) {
    let weak = Rc::downgrade(node);
    node.replication.calls.serve_node(Channel::Usage, move |request| {
        let node = weak.upgrade();
        async move {
            let Some(node) = node else { return Bytes::new() };
            json(&report(&node, &request).await)
        }
    });
}

/// `None` if any log is not here at the moment. A plan must not take that log for an empty one.
async fn report<P: NodePlatform>(node: &Rc<Node<P>>, request: &[u8]) -> Option<Report> {
    let context = &node.context;
    let view = context.view();
    let keys: Vec<Key> = record::decode(request).ok()?;
    let placed = keys
        .into_iter()
        .map(PartitionKey::from)
        .map(|key| Some((view.placement.get(&key)?.index(), key)));
    let look = |node: Rc<Node<P>>, keys: Vec<PartitionKey>| async move {
        keys.iter().map(|key| log(&node.context, key)).collect()
    };
    let logs = node.router.scatter(node, placed.collect::<Option<_>>()?, look).await;
    let free = context.host.free_space(&context.shared.data_dir).ok()?;
    Some(Report {
        free_bytes: free.saturating_sub(context.settings().disk_free_bytes_min.0),
        logs: logs.into_iter().map(|log| log.ok()?).collect::<Option<_>>()?,
    })
}

fn log(context: &Context<impl Host>, key: &PartitionKey) -> Option<LogUsage> {
    let partition = context.engine.partition(key)?;
    let traffic = partition.traffic();
    let log = LogUsage {
        bytes: partition.size_bytes(),
        is_damaged: partition.is_damaged(),
        traffic: traffic.produced_bytes + traffic.read_bytes,
        epoch: context
            .view()
            .image
            .partition(&key.topic, key.partition)?
            .leader_epoch
            .0,
        ..LogUsage::default()
    };
    Some(log)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_keeps_the_form_of_level_19() {
        let text = r#"{"free_bytes":9,"logs":[{"bytes":1,"traffic":2,"epoch":3,"is_damaged":false}]}"#;
        assert_eq!(json(&serde_json::from_str::<Report>(text).expect("it parses")), text);
    }
}
