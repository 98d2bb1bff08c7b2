//! A worker of a share group, request by request. It is no member, so the group's offsets can be changed.

use millrace_cluster::{
    metadata::ConfigResource,
    share::partition::{Holder, Verdict},
};
use millrace_engine::{Offset, PartitionKey};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{alter_share_group_offsets::*, describe_share_group_offsets::*},
};

use super::{
    Scene,
    steps::{first_partition, leader, name_of, poll, to_leader},
};
use crate::{
    coordinator_faults::{OFFSETS, internal_topics},
    node,
    plan::Plan,
    requests,
    share_groups::session::{self, Session},
};

const GROUP_LOG: PartitionKey = first_partition(OFFSETS);

/// Locks outlast every scenario, and each of `groups` writes letters with copies to `letters`.
pub(super) fn plan(groups: &[&str], letters: &str) -> Plan {
    let settings = groups.iter().flat_map(|group| {
        let settings = [
            ("errors.deadletterqueue.topic.name", letters),
            ("errors.deadletterqueue.copy.record.enable", "true"),
        ];
        settings.map(|(name, value)| node::setting(ConfigResource::Group((*group).into()), name, value))
    });
    let plan = Plan::new(1).with(internal_topics(1, 1)).with(settings.collect());
    plan.set("group.share.record.lock.duration.ms", 60_000)
}

pub(super) struct Worker {
    group: &'static str,
    key: PartitionKey,
    /// `None` while a request has it.
    session: Option<Session>,
}

impl Worker {
    /// Creates the group at offset 0, and connects to the partition's leader.
    pub(super) fn start(scene: &mut Scene, group: &'static str, key: PartitionKey) -> Self {
        let partitions = vec![AlterShareGroupOffsetsRequestPartition {
            partition_index: key.partition as i32,
            start_offset: 0,
        }];
        let topic_name = name_of(scene, key).into();
        let request = AlterShareGroupOffsetsRequest {
            group_id: group.into(),
            topics: vec![AlterShareGroupOffsetsRequestTopic { topic_name, partitions }],
        };
        let response = to_leader(scene, GROUP_LOG, (0, request), |r| r.error_code).expect("a new group");
        assert_eq!(requests::result(response.responses[0].partitions[0].error_code), Ok(()));
        let session = Session::open(&scene.wire, leader(scene, key), group, Holder(1));
        Self { group, key, session }
    }

    /// Acquires records, and returns their offsets.
    pub(super) fn take(&mut self, scene: &mut Scene) -> Vec<i64> {
        let (mut session, key) = (self.session.take().expect("a session"), self.key);
        let (response, session) = scene.run(async move |_| (session.fetch(&[key].into(), 100, 5_000).await, session));
        self.session = Some(session);
        let (_, data) = session::partitions(response.expect("a response"))
            .next()
            .expect("a partition");
        assert_eq!(requests::result(data.error_code), Ok(()));
        data.acquired_records
            .iter()
            .flat_map(|run| run.first_offset..=run.last_offset)
            .collect()
    }

    pub(super) fn acknowledge(
        &mut self,
        scene: &mut Scene,
        offsets: &[i64],
        verdict: Verdict,
    ) -> Result<(), ResponseError> {
        let (mut session, key) = (self.session.take().expect("a session"), self.key);
        let verdicts: Vec<_> = offsets.iter().map(|offset| (Offset(*offset), verdict)).collect();
        let (result, session) = scene.run(async move |_| (session.acknowledge(key, &verdicts).await, session));
        self.session = Some(session);
        result.expect("a response")
    }

    /// Fetches from the partition's present leader, which then loads the group's state.
    pub(super) fn follow_leader(&mut self, scene: &mut Scene) {
        self.session = Session::open(&scene.wire, leader(scene, self.key), self.group, Holder(2));
        assert_eq!(self.take(scene), [0; 0]);
    }

    /// The group's start offset, as its share coordinator has stored it.
    pub(super) fn start_offset(&self, scene: &mut Scene) -> Option<i64> {
        let groups = vec![DescribeShareGroupOffsetsRequestGroup {
            group_id: self.group.into(),
            topics: None,
        }];
        let request = DescribeShareGroupOffsetsRequest { groups };
        let response = to_leader(scene, GROUP_LOG, (1, request), |r| r.groups[0].error_code).expect("the group");
        let mut partitions = response.groups[0].topics[0].partitions.iter();
        let own = partitions.find(|p| p.partition_index == self.key.partition as i32);
        own.map(|p| p.start_offset)
    }

    /// Waits until the group's start offset is `offset`.
    pub(super) fn wait_for_start(&self, scene: &mut Scene, offset: i64) {
        poll(scene, "the records are finished", |scene| {
            self.start_offset(scene) == Some(offset)
        });
    }
}
