//! AlterPartitionReassignments, versions 0 to 1 (KIP-455, KIP-860). Each partition has its own
//! result.

use std::rc::Rc;

use millrace_cluster::{
    controller::reassign::{self, Reassignment},
    metadata::{Image, MetadataRecord, NodeId},
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
        alter_partition_reassignments::{ReassignablePartitionResponse, ReassignableTopicResponse},
    },
};

use crate::{
    kafka::{
        errors::Failure,
        service::{Service, endpoints::nodes_of},
    },
    node::{rules, services::NodePlatform},
    shard::context::Shared,
};

/// A partition of the request.
#[derive(Clone)]
struct Asked {
    topic: String,
    partition: i32,
    replicas: Option<Vec<NodeId>>,
}

fn decide(
    shared: &Shared,
    image: &Image,
    asked: &Asked,
    may_change_factor: bool,
) -> Result<Option<MetadataRecord>, Failure> {
    let topic = image.topic(&asked.topic).ok_or_else(Failure::unknown_partition)?;
    let index = u32::try_from(asked.partition).map_err(|_| Failure::unknown_partition())?;
    let partition = topic
        .partitions
        .get(index as usize)
        .ok_or_else(Failure::unknown_partition)?;
    if let Some(replicas) = &asked.replicas
        && !may_change_factor
        && replicas.len() != reassign::target(partition).len()
    {
        return Err(Failure::new(
            ResponseError::InvalidReplicationFactor,
            "the number of replicas would change, and the request does not allow that",
        ));
    }
    let wish = Reassignment {
        topic: topic.id,
        partition: index,
        replicas: asked.replicas.clone(),
    };
    let record = reassign::alter(image, &wish)?;
    rules::check(shared, image, record.as_slice())?;
    Ok(record)
}

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let may_change_factor = version < 1 || request.allow_replication_factor_change;
    let mut response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: may_change_factor,
        ..Default::default()
    };
    let known = service.context.view();
    let asked: Vec<Asked> = (request.topics.iter())
        .flat_map(|t| {
            t.partitions.iter().map(|p| Asked {
                topic: t.name.to_string(),
                partition: p.partition_index,
                replicas: p.replicas.as_ref().map(|all| nodes_of(&known.image, all)),
            })
        })
        .collect();
    let changed = service.router.call(service, 0, move |service| async move {
        service
            .node
            .coordinator()
            .controller
            .change_for_client(&service.node, |image| {
                let mut image = image.clone();
                let mut records = Vec::new();
                let mut results = Vec::with_capacity(asked.len());
                for one in &asked {
                    results.push(
                        decide(&service.context.shared, &image, one, may_change_factor).map(|record| {
                            image.extend(record.as_slice());
                            records.extend(record);
                        }),
                    );
                }
                (records, results)
            })
            .await
    });
    let changed = (changed.await.map_err(Failure::controller_stopping)).and_then(|r| r.map_err(Failure::from));
    let mut results = match changed {
        Ok(results) => results.into_iter(),
        Err(failure) => {
            response.error_code = failure.code();
            response.error_message = failure.text();
            return response;
        }
    };
    for topic in request.topics {
        let partitions = topic.partitions.into_iter().map(|p| {
            let answer = ReassignablePartitionResponse {
                partition_index: p.partition_index,
                ..Default::default()
            };
            match results.next() {
                Some(Err(failure)) => ReassignablePartitionResponse {
                    error_code: failure.code(),
                    error_message: failure.text(),
                    ..answer
                },
                _ => answer,
            }
        });
        let partitions = partitions.collect();
        let answer = ReassignableTopicResponse {
            name: topic.name,
            ..Default::default()
        };
        response
            .responses
            .push(ReassignableTopicResponse { partitions, ..answer });
    }
    response
}
