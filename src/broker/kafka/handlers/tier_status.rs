//! The state of tiered storage on this node, which travels in DescribeConfigs requests
//! (`src/broker/kafka/common/tier_status.rs`). It takes Describe on the topic, or on the cluster if no topic is named.

use std::rc::Rc;

use millrace_cluster::access::acl::Operation;
use millrace_engine::PartitionKey;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeConfigsRequest, DescribeConfigsResponse,
        describe_configs::{DescribeConfigsResourceResult, DescribeConfigsResult},
    },
};

use crate::{
    kafka::{
        access::Ask,
        common::tier_status::{RESOURCE_TYPE, TierStatus, TieredPartition},
        service::{Peer, Service},
    },
    mirror::api::pieces,
    node::services::NodePlatform,
    tiering::PartitionStats,
};

fn shown(stats: PartitionStats) -> TieredPartition {
    TieredPartition {
        partition: stats.key.partition,
        local_start_offset: stats.local_start.0,
        uploaded_end_offset: stats.uploaded_end.0,
        local_bytes: stats.local_bytes,
        remote_bytes: stats.remote_bytes,
        objects: stats.objects,
        pending_bytes: stats.pending_bytes,
        upload_lag_ms: stats.lag.as_millis() as u64,
        problem: stats.problem,
    }
}

async fn status(service: &Rc<Service<impl NodePlatform>>, ask: &Ask, name: &str) -> Result<TierStatus, ResponseError> {
    let view = service.context.view();
    let keys: Vec<PartitionKey> = match name {
        "" if ask.cluster(Operation::Describe) => Vec::new(),
        "" => return Err(ResponseError::ClusterAuthorizationFailed),
        _ if ask.topic(Operation::Describe, name) => {
            let topic = view.image.topic(name).ok_or(ResponseError::UnknownTopicOrPartition)?;
            (0..topic.partitions.len() as u32)
                .map(|index| topic.key(index))
                .collect()
        }
        _ => return Err(ResponseError::TopicAuthorizationFailed),
    };
    let mut status = TierStatus::default();
    for shard in 0..service.router.shards() {
        let is_there = |key: &PartitionKey| view.placement.get(key).is_some_and(|place| place.index() == shard);
        let keys: Vec<_> = keys.iter().copied().filter(is_there).collect();
        let look = |service: Rc<Service<_>>| async move {
            let tiering = service.tiering();
            let led = keys.iter().filter_map(|key| tiering.partition_stats(key));
            (tiering.store_problem(), led.map(shown).collect::<Vec<_>>())
        };
        let found = service.router.call(service, shard, look).await;
        let (problem, partitions) = found.map_err(|_| ResponseError::BrokerNotAvailable)?;
        status.store_problem = status.store_problem.or(problem);
        status.partitions.extend(partitions);
    }
    Ok(status)
}

/// Whether a request is one of [`TierStatus::request`].
pub(crate) fn is_asked_in(request: &DescribeConfigsRequest) -> bool {
    matches!(&request.resources[..], [resource] if resource.resource_type == RESOURCE_TYPE)
}

/// Handles a request for which [`is_asked_in`] is true.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let resource_name = &request.resources[0].resource_name;
    let mut result = DescribeConfigsResult {
        resource_type: RESOURCE_TYPE,
        resource_name: resource_name.clone(),
        ..Default::default()
    };
    let config = |piece| DescribeConfigsResourceResult {
        value: Some(piece),
        ..Default::default()
    };
    match status(service, &Ask::new(service, peer), resource_name).await {
        Ok(status) => result.configs = pieces(&status).into_iter().map(config).collect(),
        Err(error) => result.error_code = error.code(),
    }
    DescribeConfigsResponse {
        results: vec![result],
        ..Default::default()
    }
}
