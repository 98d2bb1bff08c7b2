//! DescribeShareGroupOffsets, versions 0 and 1 (KIP-932; lag from version 1 on, KIP-1226).
//!
//! As in Kafka, any broker describes named partitions, and only the group's coordinator all of
//! them. A partition without state has the start offset -1. One whose leader does not respond has
//! the lag -1, where Kafka gives an error.

use std::{rc::Rc, sync::Arc};

use millrace_cluster::{group::GroupError, share::state::Summary};
use millrace_engine::PartitionKey;
use millrace_net::kafka::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    describe_share_group_offsets::{
        DescribeShareGroupOffsetsRequestTopic as Wanted, DescribeShareGroupOffsetsResponseGroup,
        DescribeShareGroupOffsetsResponsePartition, DescribeShareGroupOffsetsResponseTopic,
    },
};
use uuid::Uuid;

use crate::{
    kafka::{
        common::{repeats, share_offsets, topics::certain_view_for},
        errors::Failure,
        service::Service,
    },
    node::services::NodePlatform,
    shard::view::View,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    mut request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    repeats::leave_out(&mut request.groups, |group| group.group_id.clone());
    let mut groups = Vec::with_capacity(request.groups.len());
    for wanted in request.groups {
        let mut group = DescribeShareGroupOffsetsResponseGroup::default();
        match describe(service, &wanted.group_id, wanted.topics, version >= 1).await {
            Ok(topics) => group.topics = topics,
            Err(failure) => (group.error_code, group.error_message) = (failure.code(), failure.text()),
        }
        group.group_id = wanted.group_id;
        groups.push(group);
    }
    DescribeShareGroupOffsetsResponse {
        groups,
        ..Default::default()
    }
}

/// The partitions that a group has state for, and metadata that has their topics.
async fn initialized(
    service: &Rc<Service<impl NodePlatform>>,
    group: &str,
) -> Result<(Arc<View>, Vec<Wanted>), Failure> {
    let group = group.to_owned();
    let found = service.router.call(service, 0, move |service| async move {
        let topics = service
            .node
            .coordinator()
            .groups
            .share_partitions(&service.replication, &group)
            .await;
        (service.context.view(), topics)
    });
    let (view, topics) = match found.await.map_err(Failure::coordinator_stopping)? {
        (view, Err(GroupError::GroupNotFound)) => (view, Vec::new()),
        (view, topics) => (view, topics?),
    };
    let wanted = |(id, partitions)| {
        let topic_name = view.image.topic_by_id(&id)?.name.as_str().into();
        Some(Wanted { topic_name, partitions })
    };
    let wanted = topics.into_iter().filter_map(wanted).collect();
    Ok((view, wanted))
}

async fn describe(
    service: &Rc<Service<impl NodePlatform>>,
    group: &str,
    named: Option<Vec<Wanted>>,
    has_lag: bool,
) -> Result<Vec<DescribeShareGroupOffsetsResponseTopic>, Failure> {
    share_offsets::check(group)?;
    let (view, wanted) = match named {
        Some(named) => {
            let topics = named.iter().map(|topic| (&*topic.topic_name, Uuid::nil()));
            (certain_view_for(service, topics).await?, named)
        }
        None => initialized(service, group).await?,
    };
    let keys_of = |topic: &'_ Wanted| -> Vec<Option<PartitionKey>> {
        let key = |index: &i32| share_offsets::partition(&view, &topic.topic_name, *index).ok();
        topic.partitions.iter().map(key).collect()
    };
    let keys: Vec<Option<PartitionKey>> = wanted.iter().flat_map(keys_of).collect();
    let existing: Vec<PartitionKey> = keys.iter().flatten().copied().collect();
    let store = &service.node.share_store;
    let summaries = store.summaries(group, &existing).await;
    let needs_end =
        |summary: &Result<Option<Summary>, _>| has_lag && matches!(summary, Ok(Some(s)) if s.start_offset.is_some());
    let started = existing
        .iter()
        .zip(&summaries)
        .filter(|(_, summary)| needs_end(summary));
    let ends = store
        .end_offsets(&started.map(|(key, _)| *key).collect::<Vec<_>>())
        .await;

    let elements = keys.len();
    let (mut keys, mut summaries, mut ends) = (keys.into_iter(), summaries.into_iter(), ends.into_iter());
    let mut partition = |partition_index| {
        let mut partition = DescribeShareGroupOffsetsResponsePartition {
            partition_index,
            start_offset: -1,
            leader_epoch: -1,
            lag: -1,
            ..Default::default()
        };
        let found = keys.next().flatten().and_then(|_| summaries.next()).unwrap_or(Ok(None));
        let end = needs_end(&found).then(|| ends.next()).flatten().flatten();
        match found.map_err(Failure::from) {
            Ok(None) => {}
            Ok(Some(summary)) => {
                partition.start_offset = summary.start_offset.unwrap_or(-1);
                partition.leader_epoch = summary.leader_epoch;
                partition.lag = end.and_then(|end| summary.lag(end)).unwrap_or(-1);
            }
            Err(failure) => (partition.error_code, partition.error_message) = (failure.code(), failure.text()),
        }
        partition
    };
    let topic = |topic: Wanted| DescribeShareGroupOffsetsResponseTopic {
        topic_id: share_offsets::topic_id(&view, &topic.topic_name),
        topic_name: topic.topic_name,
        partitions: topic.partitions.into_iter().map(&mut partition).collect(),
    };
    Ok(service.long_responses.build(elements, wanted, topic).await)
}
