//! The heartbeats of a member of the streams group, as those of a consumer whose partitions are its active tasks.
//!
//! Each of the lasting topics has a subtopology. The second has a changelog, which the broker creates, and so has
//! standbys. Two seats share a process.

use millrace_cluster::group::{assignors::Assignment, modern::Heartbeat};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        StreamsGroupHeartbeatRequest,
        streams_group_heartbeat::{Subtopology, TaskIds, TopicInfo, Topology},
    },
};

use super::{LASTING, MembersShared, REBALANCE_MS, STREAMS, coordinator};
use crate::{
    heartbeats::{Response, keys_of},
    plan::Plan,
    requests,
};

fn topology(plan: &Plan) -> Topology {
    let mut topology = Topology::default();
    for (_, name) in LASTING {
        topology.subtopologies.push(Subtopology {
            subtopology_id: name.into(),
            source_topics: vec![name.into()],
            ..Default::default()
        });
    }
    let changelog = TopicInfo {
        name: "streams-changelog".into(),
        // The faults include a lost disk, and the cluster refuses an emptied node that had a sole replica.
        replication_factor: plan.replicas(0).len() as i16,
        ..Default::default()
    };
    topology.subtopologies[1].state_changelog_topics.push(changelog);
    topology
}

fn tasks(partitions: Assignment) -> Vec<TaskIds> {
    let of_topic = |(topic, partitions)| TaskIds {
        subtopology_id: LASTING.iter().find(|(id, _)| *id == topic).expect("an input").1.into(),
        partitions,
    };
    partitions.into_iter().map(of_topic).collect()
}

fn partitions(tasks: Vec<TaskIds>) -> Assignment {
    let topic = |ids: &TaskIds| {
        LASTING
            .iter()
            .find(|(_, name)| ids.subtopology_id == name)
            .expect("known")
            .0
    };
    tasks.into_iter().map(|ids| (topic(&ids), ids.partitions)).collect()
}

/// The standby tasks of a member, which it takes and gives up at once.
#[derive(Default)]
pub(super) struct Standbys {
    held: Vec<TaskIds>,
    is_unreported: bool,
    /// The last response has taken some away.
    has_revoked: bool,
}

impl Standbys {
    pub(super) fn is_unreported(&self) -> bool {
        self.is_unreported
    }

    pub(super) fn has_revoked(&self) -> bool {
        self.has_revoked
    }
}

/// As [`heartbeats::send`](crate::heartbeats::send).
pub(super) async fn send(
    shared: &MembersShared,
    seat: usize,
    heartbeat: Heartbeat,
    standbys: &mut Standbys,
) -> Option<Result<Response, ResponseError>> {
    let mut request = StreamsGroupHeartbeatRequest {
        group_id: heartbeat.group.into(),
        member_id: heartbeat.member_id.into(),
        member_epoch: heartbeat.member_epoch,
        instance_id: heartbeat.instance_id.map(Into::into),
        ..Default::default()
    };
    if heartbeat.member_epoch == 0 {
        standbys.held.clear();
        request.topology = Some(topology(&shared.wire.cluster.plan));
        request.rebalance_timeout_ms = REBALANCE_MS as i32;
        request.process_id = Some((seat / 2).to_string().into());
    }
    if let Some(owned) = heartbeat.owned {
        request.active_tasks = Some(tasks(owned));
        request.standby_tasks = Some(standbys.held.clone());
        request.warmup_tasks = Some(Vec::new());
    }
    let response = shared.wire.request(coordinator(STREAMS), 1, &request).await?;
    standbys.is_unreported = response
        .standby_tasks
        .as_ref()
        .is_some_and(|told| *told != standbys.held);
    standbys.has_revoked = false;
    if let Some(told) = response.standby_tasks.filter(|_| standbys.is_unreported) {
        shared.count("changes of standbys");
        let keys = |tasks: &[TaskIds]| keys_of(&partitions(tasks.to_vec()));
        standbys.has_revoked = !keys(&standbys.held).is_subset(&keys(&told));
        standbys.held = told;
    }
    Some(requests::result(response.error_code).map(|()| Response {
        member_epoch: response.member_epoch,
        interval_ms: response.heartbeat_interval_ms,
        assignment: response.active_tasks.map(partitions),
    }))
}
