//! OffsetForLeaderEpoch, versions 2 to 4 (KIP-320): where an epoch ended, for consumers that check
//! for truncation.

use std::rc::Rc;

use millrace_engine::{LeaderEpoch, Offset};
use millrace_net::kafka::messages::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    offset_for_leader_epoch::{EpochEndOffset, OffsetForLeaderTopicResult},
};
use uuid::Uuid;

use crate::{
    error::BrokerError,
    kafka::{
        common::topics::find,
        errors::{Failure, of_partition},
        service::Service,
    },
    node::services::NodePlatform,
    shard::view::check_epoch,
};

/// The largest epoch of the log that is not above `epoch`, and its end offset, as Kafka's
/// `LeaderEpochFileCache.endOffsetFor`. `current` is the leader's epoch, which ends at the log end.
/// It must not be the high watermark: that may be behind, and a consumer takes an end offset before
/// its position as a truncation.
fn end_of_epoch(
    common_end: impl FnOnce(LeaderEpoch) -> (LeaderEpoch, Offset),
    epoch: LeaderEpoch,
    current: LeaderEpoch,
    log_end: Offset,
) -> Option<(LeaderEpoch, Offset)> {
    // The current epoch may have no records yet.
    if epoch == current {
        return Some((epoch, log_end));
    }
    if epoch <= LeaderEpoch::NONE || epoch > current {
        return None;
    }
    Some(common_end(epoch))
}

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    service.context.wait_for_lease().await;
    let view = service.context.view();
    let mut work = Vec::new();
    let mut places = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let image = find(&view, &topic.topic, Uuid::nil(), false);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in topic.partitions {
            let mut answer = EpochEndOffset {
                partition: asked.partition,
                leader_epoch: -1,
                end_offset: -1,
                ..Default::default()
            };
            let resolve = || {
                let image = image.as_ref().map_err(Clone::clone)?;
                let resolved = view.resolve_leader(image, asked.partition)?;
                check_epoch(LeaderEpoch(asked.current_leader_epoch), resolved.leader_epoch)?;
                Ok((
                    resolved.shard,
                    (resolved.key, LeaderEpoch(asked.leader_epoch), resolved.leader_epoch),
                ))
            };
            match resolve() {
                Ok(item) => {
                    places.push((topics.len(), partitions.len()));
                    work.push(item);
                }
                Err(failure) => {
                    let failure: Failure = failure;
                    answer.error_code = failure.code();
                }
            }
            partitions.push(answer);
        }
        topics.push(OffsetForLeaderTopicResult {
            topic: topic.topic,
            partitions,
        });
    }
    let results = service
        .router
        .scatter(service, work, |service, list| async move {
            list.into_iter()
                .map(|(key, epoch, current)| {
                    let slot = service.replication.slot(&key).ok_or(BrokerError::NotLeader)?;
                    slot.check_leads(current)?;
                    slot.check_not_deposed(&service.replication)?;
                    let log_end = slot.partition.status().log_end;
                    Ok(end_of_epoch(|epoch| slot.common_end(epoch), epoch, current, log_end))
                })
                .collect::<Vec<Result<_, BrokerError>>>()
        })
        .await;
    for ((topic, partition), result) in places.into_iter().zip(results) {
        let slot = &mut topics[topic].partitions[partition];
        match of_partition(result) {
            Ok(Some((epoch, end))) => {
                slot.leader_epoch = epoch.0;
                slot.end_offset = end.0;
            }
            Ok(None) => {}
            Err(failure) => slot.error_code = failure.code(),
        }
    }
    OffsetForLeaderEpochResponse {
        topics,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use millrace_engine::log::EpochCache;

    use super::*;

    #[test]
    fn epochs_end_where_consumers_may_trust_them() {
        let mut epochs = EpochCache::default();
        epochs.note(LeaderEpoch(2), Offset(10));
        epochs.note(LeaderEpoch(5), Offset(30));
        for (asked, end) in [
            (-1, None),
            (1, Some((1, 10))),
            (2, Some((2, 30))),
            (4, Some((2, 30))),
            (5, Some((5, 42))),
            (6, Some((5, 42))),
            (7, Some((7, 42))),
            (8, None),
        ] {
            let end = end.map(|(epoch, end)| (LeaderEpoch(epoch), Offset(end)));
            assert_eq!(
                end_of_epoch(
                    |epoch| epochs.common_end(epoch, Offset(42)),
                    LeaderEpoch(asked),
                    LeaderEpoch(7),
                    Offset(42)
                ),
                end,
                "epoch {asked}"
            );
        }
        assert_eq!(
            end_of_epoch(
                |epoch| EpochCache::default().common_end(epoch, Offset(42)),
                LeaderEpoch(3),
                LeaderEpoch(7),
                Offset(42)
            ),
            Some((LeaderEpoch(3), Offset(42))),
            "the new leader's log is empty"
        );
    }
}
