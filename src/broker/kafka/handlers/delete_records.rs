//! DeleteRecords, versions 0 to 2 (KIP-107): raises the log start offset; -1 means the high
//! watermark. The offset is first stored in the metadata, unless the partition has only one replica.
//! The response is sent when all in-sync replicas have deleted the records durably.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use millrace_cluster::{
    controller::{deletions, history},
    metadata::Image,
    replica::cuts::EpochEnds,
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, host::Host};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DeleteRecordsRequest, DeleteRecordsResponse,
        delete_records::{
            DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsTopic, DeleteRecordsTopicResult,
        },
    },
};
use millrace_settings::CleanupPolicy;
use uuid::Uuid;

use crate::shard::view::check_unguarded;
use crate::{
    error::BrokerError,
    kafka::{
        common::{repeats, topics::find},
        errors::{Failure, of_partition},
        service::Service,
    },
    node::{Node, controller, services::NodePlatform},
    replication::slot::Slot,
    shard::{context::Context, topics::is_internal},
    tiering,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    mut request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let named = |t: &DeleteRecordsTopic, p: &DeleteRecordsPartition| (t.name.clone(), p.partition_index);
    repeats::keep_last(&mut request.topics, |t| &mut t.partitions, named);
    let view = service.context.view();
    let mut work = Vec::new();
    let mut places = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let image = find(&view, &topic.name, Uuid::nil(), false);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in topic.partitions {
            let resolved = match &image {
                Ok(image) if is_internal(&image.name) => Err(Failure::from(ResponseError::InvalidTopicException)),
                // Its records are the state of an application, such as Kafka Connect.
                Ok(image) if service.context.topic_settings(image).cleanup_policy == [CleanupPolicy::Compact] => {
                    Err(Failure::from(ResponseError::PolicyViolation))
                }
                Ok(image) => (check_unguarded(&view.image, image).map_err(Failure::from))
                    .and_then(|()| Ok(view.resolve_leader(image, asked.partition_index)?)),
                Err(failure) => Err(failure.clone()),
            };
            let mut result = DeleteRecordsPartitionResult {
                partition_index: asked.partition_index,
                low_watermark: -1,
                ..Default::default()
            };
            match resolved {
                Ok(r) => {
                    places.push((topics.len(), partitions.len()));
                    work.push((r.shard, (r.key, r.leader_epoch, Offset(asked.offset))));
                }
                Err(failure) => result.error_code = failure.code(),
            }
            partitions.push(result);
        }
        topics.push(DeleteRecordsTopicResult {
            name: topic.name,
            partitions,
        });
    }
    let patience = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let results = service
        .router
        .scatter(service, work, move |service, list| async move {
            let until = service.context.now() + patience;
            let (node, mut begun) = (&service.node, Vec::with_capacity(list.len()));
            let mut wanted: Vec<_> = (list.into_iter().map(|(key, epoch, to)| check(node, key, epoch, to))).collect();
            for deletion in wanted.iter().flatten() {
                tiering::wait_for_upload(node, &deletion.slot, deletion.to).await;
            }
            decide(node, &mut wanted).await;
            for deletion in wanted {
                begun.push(match deletion {
                    Ok(deletion) => delete(node, deletion).await,
                    Err(failure) => Err(failure),
                });
            }
            let mut out = Vec::with_capacity(begun.len());
            for deleted in begun {
                out.push(match deleted {
                    Ok(Deletion { slot, epoch, to }) => everywhere(&service.context, &slot, epoch, to, until).await,
                    Err(failure) => Err(failure),
                });
            }
            out
        })
        .await;
    for ((topic, partition), result) in places.into_iter().zip(results) {
        let slot = &mut topics[topic].partitions[partition];
        match of_partition(result) {
            Ok(low) => slot.low_watermark = low.0,
            Err(failure) => slot.error_code = failure.code(),
        }
    }
    DeleteRecordsResponse {
        topics,
        ..Default::default()
    }
}

/// The records below `to` of a partition that this broker leads in `epoch`.
struct Deletion {
    slot: Rc<Slot>,
    epoch: LeaderEpoch,
    to: Offset,
}

/// A [`Deletion`] on its way to the controller.
struct Proposal {
    key: PartitionKey,
    epoch: LeaderEpoch,
    to: Offset,
    ends: EpochEnds,
}

fn check(
    node: &Node<impl NodePlatform>,
    key: PartitionKey,
    epoch: LeaderEpoch,
    to: Offset,
) -> Result<Deletion, Failure> {
    let replication = &node.replication;
    let slot = replication.slot(&key).ok_or(BrokerError::NotLeader)?;
    slot.check_leads(epoch)?;
    slot.check_not_deposed(replication)?;
    let high_watermark = slot.partition.status().high_watermark;
    let to = if to == Offset(-1) { high_watermark } else { to };
    if to < Offset(0) || to > high_watermark {
        return Err(ResponseError::OffsetOutOfRange.into());
    }
    Ok(Deletion { slot, epoch, to })
}

/// Stores the offsets in the metadata, in as few changes as possible. A deletion that is not stored fails.
async fn decide(node: &Rc<Node<impl NodePlatform>>, wanted: &mut [Result<Deletion, Failure>]) {
    let (mut results, mut items) = (Vec::new(), Vec::new());
    for result in wanted {
        // The catalog of a tiered partition has its log start.
        if let Ok(Deletion { slot, epoch, to }) = result
            && slot.has_followers()
            && slot.catalog().is_none()
        {
            let ends = slot.partition.with_state(|log| history::ends_below(&log.epochs, *to));
            items.push(Proposal {
                key: slot.key,
                epoch: *epoch,
                to: *to,
                ends,
            });
            results.push(result);
        }
    }
    if items.is_empty() {
        return;
    }
    let decide = |_: &_, image: &Image, one: &Proposal| {
        let mut records = deletions::delete_below(image, one.key, one.epoch, one.to).ok_or(BrokerError::NotLeader)?;
        if !records.is_empty() {
            records.extend(history::note_purged(image, one.key, &one.ends));
        }
        Ok::<_, Failure>((records, ()))
    };
    let decided = controller::propose_each(node, items, false, decide).await;
    for (result, decided) in results.into_iter().zip(decided) {
        if let Err(failure) = decided {
            *result = Err(failure);
        }
    }
}

/// Raises the log start offset on this broker. The result has the new one.
async fn delete(node: &Rc<Node<impl NodePlatform>>, deletion: Deletion) -> Result<Deletion, Failure> {
    // The leadership may have ended while the quorum or another partition was waited for.
    deletion.slot.check_leads(deletion.epoch)?;
    let to = tiering::delete_records(node, &deletion.slot, deletion.epoch, deletion.to).await?;
    Ok(Deletion { to, ..deletion })
}

/// Waits until the in-sync replicas have raised theirs.
async fn everywhere(
    context: &Context<impl Host>,
    slot: &Slot,
    epoch: LeaderEpoch,
    low: Offset,
    until: Instant,
) -> Result<Offset, Failure> {
    let patience = async {
        context.sleep_until(until).await;
        Err(Failure::new(
            ResponseError::RequestTimedOut,
            "the in-sync replicas have not all deleted the records in time; try again",
        ))
    };
    let deleted = async { Ok(slot.wait_deleted(epoch, low).await?) };
    futures_lite::future::or(deleted, patience).await?;
    Ok(low)
}
