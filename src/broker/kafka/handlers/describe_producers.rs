//! DescribeProducers, version 0 (KIP-664): the idempotent producers of a partition, and their open
//! transactions.

use std::rc::Rc;

use millrace_engine::{LeaderEpoch, PartitionKey};
use millrace_net::kafka::messages::{
    DescribeProducersRequest, DescribeProducersResponse,
    describe_producers::{PartitionResponse, ProducerState, TopicRequest, TopicResponse},
};
use uuid::Uuid;

use crate::{
    error::BrokerError,
    kafka::{
        common::{repeats, topics::find},
        errors::of_partition,
        service::Service,
    },
    node::services::NodePlatform,
    replication::{Replication, services::Platform},
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    mut request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let named = |t: &TopicRequest, p: &i32| (t.name.clone(), *p);
    repeats::keep_last(&mut request.topics, |t| &mut t.partition_indexes, named);
    service.context.wait_for_lease().await;
    let view = service.context.view();
    let mut work = Vec::new();
    let mut places = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let image = find(&view, &topic.name, Uuid::nil(), false);
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for index in topic.partition_indexes {
            let mut response = PartitionResponse {
                partition_index: index,
                ..Default::default()
            };
            let resolved = image
                .as_ref()
                .map_err(Clone::clone)
                .and_then(|image| Ok(view.resolve_leader(image, index)?));
            match resolved {
                Ok(r) => {
                    places.push((topics.len(), partitions.len()));
                    work.push((r.shard, (r.key, r.leader_epoch)));
                }
                Err(failure) => {
                    response.error_code = failure.code();
                    response.error_message = failure.text();
                }
            }
            partitions.push(response);
        }
        topics.push(TopicResponse {
            name: topic.name,
            partitions,
        });
    }
    let results = service
        .router
        .scatter(service, work, |service, list| async move {
            list.into_iter()
                .map(|(key, epoch)| producers(&service.replication, key, epoch))
                .collect()
        })
        .await;
    for ((topic, partition), result) in places.into_iter().zip(results) {
        let response = &mut topics[topic].partitions[partition];
        match of_partition(result) {
            Ok(producers) => response.active_producers = producers,
            Err(failure) => {
                response.error_code = failure.code();
                response.error_message = failure.text();
            }
        }
    }
    DescribeProducersResponse {
        topics,
        ..Default::default()
    }
}

/// The producers of a partition of this shard, which this node leads under `epoch`.
fn producers(
    replication: &Rc<Replication<impl Platform>>,
    key: PartitionKey,
    epoch: LeaderEpoch,
) -> Result<Vec<ProducerState>, BrokerError> {
    let slot = replication.slot(&key).ok_or(BrokerError::NotLeader)?;
    slot.check_leads(epoch)?;
    slot.check_not_deposed(replication)?;
    Ok(slot.partition.with_state(|log| {
        let states = log.producers.iter().map(|(producer_id, entry)| ProducerState {
            producer_id,
            producer_epoch: entry.epoch.into(),
            last_sequence: entry.last_sequence(),
            last_timestamp: entry.last_written_ms,
            coordinator_epoch: log.producers.coordinator_epoch_of(producer_id).unwrap_or(-1),
            current_txn_start_offset: log.transactions.open_of(producer_id).map_or(-1, |t| t.first_offset.0),
        });
        states.collect()
    }))
}
