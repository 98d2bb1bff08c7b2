//! AlterReplicaLogDirs, versions 1 to 2 (KIP-113): transfers partitions to other cores of this
//! broker. Tools see each core as a log directory ([`core_dir`]). As in Kafka, the response only
//! confirms the request, and DescribeLogDirs lists future replicas until the transfer is done.
//! The balancer then leaves the partition there. A move that a pin forbids gets POLICY_VIOLATION.

use std::rc::Rc;

use millrace_engine::PartitionKey;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
        alter_replica_log_dirs::{AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult},
    },
};

use crate::{
    kafka::{common::core_dirs::core_dir, errors::Failure, service::Service},
    node::{core_transfer, services::NodePlatform},
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let cores = service.router.shards();
    let data = &service.context.shared.data_dir;
    let mut wanted = Vec::new();
    let mut results = Vec::new();
    for dir in request.dirs {
        let core = (0..cores).find(|core| core_dir(data, *core, cores) == dir.path.as_str());
        for topic in dir.topics {
            let id = service.context.view().image.topic(&topic.name).map(|t| t.id);
            let checked = topic.partitions.into_iter().map(|index| {
                let want = || {
                    let to = core.ok_or(Failure::from(ResponseError::LogDirNotFound))?;
                    let partition = u32::try_from(index).map_err(|_| Failure::unknown_partition())?;
                    let topic = id.ok_or_else(Failure::unknown_partition)?;
                    let key = PartitionKey { topic, partition };
                    core_transfer::check(&service.node, &key, to)?;
                    match service.context.reserved().permits(&topic, to) {
                        true => Ok((key, to)),
                        false => Err(Failure::from(ResponseError::PolicyViolation)),
                    }
                };
                let code = match want() {
                    Ok(move_to) => {
                        wanted.push(move_to);
                        0
                    }
                    Err(failure) => failure.code(),
                };
                AlterReplicaLogDirPartitionResult {
                    partition_index: index,
                    error_code: code,
                }
            });
            results.push(AlterReplicaLogDirTopicResult {
                topic_name: topic.name,
                partitions: checked.collect(),
            });
        }
    }
    let noted = service.router.call(service, 0, move |service| async move {
        let coordinator = service.node.coordinator();
        // A broker with one core offers no choice that would be worth keeping.
        for (key, to) in wanted.into_iter().filter(|_| cores > 1) {
            coordinator.core_transfers.keep(key, to);
        }
    });
    if noted.await.is_err() {
        let failed = results.iter_mut().flat_map(|t| &mut t.partitions);
        failed.for_each(|p| p.error_code = ResponseError::NotController.code());
    }
    AlterReplicaLogDirsResponse {
        results,
        ..Default::default()
    }
}
