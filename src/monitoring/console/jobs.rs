//! The waiting and failed jobs of the share groups that a viewer may see.

use std::rc::Rc;

use millrace_broker::{kafka::service::Service, share::partitions::jobs::TopicJobs};
use millrace_cluster::access::acl::{Operation, ResourceType};

use super::{context::Console, viewer::Viewer};

/// Problems of share groups that the overview names.
const PROBLEMS_MAX: usize = 10;

pub(super) async fn of_node(console: &Console, viewer: &Viewer) -> Vec<TopicJobs> {
    let of_shards = console.on_shards(|service: Rc<Service>| async move { service.node.shares.jobs(|_| true) });
    visible(viewer, of_shards.await.into_iter().flatten().flatten())
}

/// Sums up reports, and leaves out what the viewer may not describe.
pub(super) fn visible(viewer: &Viewer, reports: impl Iterator<Item = TopicJobs>) -> Vec<TopicJobs> {
    let mut all = TopicJobs::merge(reports);
    all.retain(|jobs| {
        viewer.require_login().is_ok()
            && viewer.may(Operation::Describe, ResourceType::Group, &jobs.group)
            && viewer.may(Operation::Describe, ResourceType::Topic, &jobs.topic)
    });
    all
}

pub(super) fn problems(all: &[TopicJobs]) -> Vec<String> {
    let mut problems = Vec::from_iter(all.iter().flat_map(TopicJobs::problems));
    if problems.len() > PROBLEMS_MAX + 1 {
        let more = problems.drain(PROBLEMS_MAX..).count();
        problems.push(format!("share groups have {more} more problems"));
    }
    problems
}
