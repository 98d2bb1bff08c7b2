//! Asks the coordinators where groups stand in partitions, for retention, the cleaner and the metrics.
//!
//! The coordinators' logs are the only record of that, and nothing is kept here. So an answer also covers groups
//! without members, and a failover on either side needs no handover. Each question names many partitions, and goes
//! once to each node that leads a partition of a coordinator's topic. `node/positions.rs` answers it.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future;
use millrace_cluster::{
    group::positions::{Answer, LOGS_MAX, PartitionExtent, Question},
    metadata::{Image, NodeId, SAFE_DEFAULTS_LEVEL, record, rows},
};
use millrace_engine::{Offset, PartitionKey, sync::concurrently};
use thiserror::Error;

use super::{
    Replication,
    calls::Channel,
    node_calls::{NodeCallError, call_node},
    services::Platform,
};
use crate::shard::topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};

/// The groups that a question is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Groups {
    /// Groups of every type.
    All,
    /// Share groups only.
    Share,
}

impl Groups {
    /// The topics of their coordinators.
    fn topics(self) -> &'static [&'static str] {
        match self {
            Self::All => &[SHARE_STATE_TOPIC, OFFSETS_TOPIC],
            Self::Share => &[SHARE_STATE_TOPIC],
        }
    }
}

/// Why it is not known where all groups stand.
#[derive(Debug, Error)]
pub(crate) enum UnknownPositions {
    #[error("this broker is cut off from the metadata quorum")]
    NoLease,
    #[error("the cluster is being restored")]
    Restoring,
    #[error("node {node}, which coordinates groups, {cause}")]
    Call { node: NodeId, cause: NodeCallError },
    #[error("node {node}, which coordinates groups, has sent an invalid response")]
    Invalid { node: NodeId },
    #[error("partition {partition} of {topic} has no leader, or is being loaded")]
    Unserved { topic: &'static str, partition: u32 },
}

/// For each partition, the offset that all these groups have reached: [`Offset::MAX`] if none reads it. Below
/// [`SAFE_DEFAULTS_LEVEL`] no group counts, because some coordinators may not know the question.
///
/// # Errors
/// Some coordinator has not answered, or this broker's metadata may not name them all.
pub(crate) async fn lowest<P: Platform>(
    replication: &Rc<Replication<P>>,
    groups: Groups,
    keys: &[PartitionKey],
) -> Result<Vec<Offset>, UnknownPositions> {
    let view = replication.context.view();
    let mut lowest = vec![Offset::MAX; keys.len()];
    if view.image.feature_level < SAFE_DEFAULTS_LEVEL || keys.is_empty() {
        return Ok(lowest);
    }
    // Old metadata may lack a coordinator's topic, or a retention that has been raised since.
    if !replication.context.has_lease() {
        return Err(UnknownPositions::NoLease);
    }
    if view.image.has_row(&rows::RESTORING) {
        return Err(UnknownPositions::Restoring);
    }
    let nodes = coordinators(&view.image, groups);
    let without_ends = |key: &PartitionKey| PartitionExtent {
        key: (*key).into(),
        start: Offset(0),
        end: Offset(0),
    };
    for (keys, lowest) in keys.chunks(LOGS_MAX).zip(lowest.chunks_mut(LOGS_MAX)) {
        let question = Question {
            logs: keys.iter().map(without_ends).collect(),
            counts_consumers: groups == Groups::All,
            wants_lags: false,
        };
        let answers = concurrently(usize::MAX, nodes.iter().map(|node| ask(replication, *node, &question))).await;
        let answers = answers.into_iter().collect::<Result<Vec<_>, _>>()?;
        check_complete(&view.image, groups, &answers)?;
        for answer in answers {
            for (of_all, of_node) in lowest.iter_mut().zip(answer.lowest) {
                *of_all = of_node.min(*of_all);
            }
        }
    }
    Ok(lowest)
}

/// Each lagging group's total in these logs. It lacks the coordinators that have not responded within `patience`.
pub async fn lags<P: Platform>(
    replication: &Rc<Replication<P>>,
    logs: &[PartitionExtent],
    patience: Duration,
) -> BTreeMap<String, i64> {
    let view = replication.context.view();
    let totals = RefCell::new(BTreeMap::<String, i64>::new());
    let of_node = async |node: NodeId| {
        for logs in logs.chunks(LOGS_MAX) {
            let question = Question {
                logs: logs.to_vec(),
                counts_consumers: true,
                wants_lags: true,
            };
            let Ok(answer) = ask(replication, node, &question).await else {
                return;
            };
            let mut totals = totals.borrow_mut();
            for (group, lag) in answer.lags {
                let total = totals.entry(group).or_default();
                *total = total.saturating_add(lag);
            }
        }
    };
    if view.image.feature_level >= SAFE_DEFAULTS_LEVEL {
        let nodes = coordinators(&view.image, Groups::All);
        let all = async { drop(concurrently(usize::MAX, nodes.into_iter().map(of_node)).await) };
        future::or(all, replication.context.sleep(patience)).await;
    }
    totals.take()
}

fn coordinators(image: &Image, groups: Groups) -> BTreeSet<NodeId> {
    let topics = groups.topics().iter().filter_map(|name| image.topic(name));
    let partitions = topics.flat_map(|topic| &topic.partitions);
    partitions.filter_map(|partition| partition.leader).collect()
}

async fn ask<P: Platform>(
    replication: &Rc<Replication<P>>,
    node: NodeId,
    question: &Question,
) -> Result<Answer, UnknownPositions> {
    let request = Bytes::from(record::encode(question));
    let response = call_node(replication, Channel::Positions, node, request).await;
    let response = response.map_err(|cause| UnknownPositions::Call { node, cause })?;
    let answer = record::decode::<Option<Answer>>(&response).ok().flatten();
    (answer.filter(|answer| answer.lowest.len() == question.logs.len())).ok_or(UnknownPositions::Invalid { node })
}

/// Fails unless the answers cover every partition of the coordinators' topics.
fn check_complete(image: &Image, groups: Groups, answers: &[Answer]) -> Result<(), UnknownPositions> {
    for &topic in groups.topics() {
        let mut served = BTreeSet::<u32>::new();
        for answer in answers {
            served.extend(match topic {
                OFFSETS_TOPIC => &answer.group_coordinators,
                _ => &answer.share_coordinators,
            });
        }
        let count = image.topic(topic).map_or(0, |topic| topic.partitions.len());
        if let Some(partition) = (0..).take(count).find(|partition| !served.contains(partition)) {
            return Err(UnknownPositions::Unserved { topic, partition });
        }
    }
    Ok(())
}
