//! Turns the facts about a cluster into its list of problems.

use std::{cmp::Reverse, collections::BTreeMap};

use millrace_cluster::{health::PartitionCounts, lag::verdict::RetentionRisk, metadata::NodeId};

use super::{
    NodeNotices, OfflineParts,
    node::{RISKS_MAX, UncheckedReason},
    saturation::Saturation,
};
use crate::{kafka::common::usage::NearLimit, share::partitions::jobs::TopicJobs};

/// Problems of share groups that a list names.
const JOB_PROBLEMS_MAX: usize = 10;

/// Something that needs an operator.
#[derive(Debug, thiserror::Error)]
pub enum ClusterProblem<'a> {
    #[error("node {node} is down")]
    Down { node: NodeId },
    /// It counts as up, and has not responded.
    #[error("{sentence}")]
    Silent { sentence: &'a str },
    /// A node's report is missing for another reason, such as a right.
    #[error("{sentence}")]
    Unchecked { sentence: &'a str },
    /// It responds, although the cluster counts it as down.
    #[error("node {node} is fenced")]
    Fenced { node: NodeId },
    #[error(
        "the metadata quorum has no leader, so neither topics nor leaders can change, and what a node reports of them \
         may be out of date: start voters until more than half of them run"
    )]
    NoQuorum,
    #[error("the disk of node {node} hangs or crawls, so it hands its partitions to others: check that disk")]
    SlowDisk { node: NodeId },
    #[error("core {core} of node {node} is offline: {cause}")]
    OfflineCore { node: NodeId, core: usize, cause: &'a str },
    #[error("{} damaged or offline on node {node}", are(*count, "replica"))]
    DamagedReplicas { node: NodeId, count: usize },
    #[error("{} set aside on node {node}: see `millrace cluster status`", are(*count, "offset range"))]
    SetAside { node: NodeId, count: usize },
    #[error("node {node} cannot use the object store: {cause}")]
    Store { node: NodeId, cause: &'a str },
    #[error("{} failing to upload on node {node}", are(*count, "partition"))]
    FailingUploads { node: NodeId, count: usize },
    #[error("node {node} is {saturation}")]
    Saturated { node: NodeId, saturation: &'a Saturation },
    #[error("{} offline", are(*count, "partition"))]
    Offline { count: usize },
    #[error("{} below min.insync.replicas", are(*count, "partition"))]
    UnderMinIsr { count: usize },
    #[error("{} under-replicated", are(*count, "partition"))]
    UnderReplicated { count: usize },
    #[error("{sentence}")]
    Jobs { sentence: String },
    #[error("{}", risk.sentence())]
    Retention { risk: &'a RetentionRisk },
    #[error("retention has deleted unread records, or soon will, in {count} more cases of a group and a topic")]
    MoreRetention { count: usize },
    #[error("node {node} could not check whether retention overtakes its groups: {reason}")]
    UncheckedGroups { node: NodeId, reason: UncheckedReason },
    #[error("{limit}")]
    NearLimit { limit: NearLimit },
}

/// "1 partition is" or "2 partitions are".
fn are(count: usize, noun: &str) -> String {
    match count {
        1 => format!("1 {noun} is"),
        _ => format!("{count} {noun}s are"),
    }
}

impl ClusterProblem<'_> {
    /// Whether a part of the cluster is out of service, or records are at stake. The others are warnings.
    #[must_use]
    pub fn degrades(&self) -> bool {
        match self {
            Self::Down { .. }
            | Self::Silent { .. }
            | Self::Fenced { .. }
            | Self::NoQuorum
            | Self::OfflineCore { .. }
            | Self::DamagedReplicas { .. }
            | Self::SetAside { .. }
            | Self::Offline { .. } => true,
            Self::Unchecked { .. }
            | Self::SlowDisk { .. }
            | Self::Store { .. }
            | Self::FailingUploads { .. }
            | Self::Saturated { .. }
            | Self::UnderMinIsr { .. }
            | Self::UnderReplicated { .. }
            | Self::Jobs { .. }
            | Self::Retention { .. }
            | Self::MoreRetention { .. }
            | Self::UncheckedGroups { .. }
            | Self::NearLimit { .. } => false,
        }
    }
}

/// What a verdict is made from.
pub struct ClusterFacts<'a> {
    pub has_quorum: bool,
    pub fenced: Vec<NodeId>,
    /// A sentence about each other node that has not responded.
    pub silent: Vec<&'a str>,
    /// A sentence about each node whose report is missing for another reason.
    pub unchecked: Vec<&'a str>,
    pub slow_disks: Vec<NodeId>,
    pub partitions: PartitionCounts,
    /// The nodes that have responded.
    pub nodes: BTreeMap<NodeId, (&'a OfflineParts, &'a NodeNotices)>,
    /// Those of all nodes, summed up.
    pub jobs: Vec<TopicJobs>,
}

impl<'a> ClusterFacts<'a> {
    /// None if the cluster is healthy.
    #[must_use]
    pub fn problems(&self) -> Vec<ClusterProblem<'a>> {
        let absence = |&node: &NodeId| match self.nodes.contains_key(&node) {
            true => ClusterProblem::Fenced { node },
            false => ClusterProblem::Down { node },
        };
        let mut all = Vec::from_iter(self.fenced.iter().map(absence));
        all.extend(self.silent.iter().map(|sentence| ClusterProblem::Silent { sentence }));
        all.extend(
            self.unchecked
                .iter()
                .map(|sentence| ClusterProblem::Unchecked { sentence }),
        );
        all.extend((!self.has_quorum).then_some(ClusterProblem::NoQuorum));
        all.extend(self.slow_disks.iter().map(|&node| ClusterProblem::SlowDisk { node }));
        for (&node, &(offline, notices)) in &self.nodes {
            all.extend(of_node(node, offline, notices));
        }
        let counts = self.partitions;
        all.extend(any(counts.offline).map(|count| ClusterProblem::Offline { count }));
        all.extend(any(counts.under_min_isr).map(|count| ClusterProblem::UnderMinIsr { count }));
        all.extend(any(counts.under_replicated).map(|count| ClusterProblem::UnderReplicated { count }));
        let sentences = job_problems(&self.jobs).into_iter();
        all.extend(sentences.map(|sentence| ClusterProblem::Jobs { sentence }));
        all.extend(self.retention_problems());
        let tables = (self.nodes.iter()).map(|(node, (_, notices))| (node.0, &notices.near_limits[..]));
        let near = NearLimit::among(tables).into_iter();
        all.extend(near.map(|limit| ClusterProblem::NearLimit { limit }));
        all
    }

    fn retention_problems(&self) -> Vec<ClusterProblem<'a>> {
        let notices = || self.nodes.values().map(|(_, notices)| *notices);
        let mut risks = Vec::from_iter(notices().flat_map(|notices| &notices.retention_risks));
        risks.sort_by_key(|risk| Reverse((risk.deleted, risk.expiring)));
        let unnamed: usize = notices().filter_map(|notices| notices.more_retention_risks).sum();
        let more = any(unnamed + risks.len().saturating_sub(RISKS_MAX));
        let named = risks.into_iter().take(RISKS_MAX);
        let named = named.map(|risk| ClusterProblem::Retention { risk });
        named
            .chain(more.map(|count| ClusterProblem::MoreRetention { count }))
            .collect()
    }
}

fn any(count: usize) -> Option<usize> {
    (count > 0).then_some(count)
}

fn of_node<'a>(node: NodeId, offline: &'a OfflineParts, notices: &'a NodeNotices) -> Vec<ClusterProblem<'a>> {
    let mut all = Vec::new();
    for &(core, ref cause) in &offline.offline_cores {
        all.push(ClusterProblem::OfflineCore { node, core, cause });
    }
    all.extend(any(offline.offline_replicas).map(|count| ClusterProblem::DamagedReplicas { node, count }));
    all.extend(notices.set_aside.map(|count| ClusterProblem::SetAside { node, count }));
    all.extend(match &notices.store_problem {
        Some(cause) => Some(ClusterProblem::Store { node, cause }),
        None => (notices.upload_problems).map(|count| ClusterProblem::FailingUploads { node, count }),
    });
    all.extend((notices.saturation.as_ref()).map(|saturation| ClusterProblem::Saturated { node, saturation }));
    all.extend((notices.unchecked_groups).map(|reason| ClusterProblem::UncheckedGroups { node, reason }));
    all
}

/// A bounded list of sentences about these jobs.
#[must_use]
pub fn job_problems(all: &[TopicJobs]) -> Vec<String> {
    let mut problems = Vec::from_iter(all.iter().flat_map(TopicJobs::problems));
    if problems.len() > JOB_PROBLEMS_MAX + 1 {
        let more = problems.drain(JOB_PROBLEMS_MAX..).count();
        problems.push(format!("share groups have {more} more problems"));
    }
    problems
}
