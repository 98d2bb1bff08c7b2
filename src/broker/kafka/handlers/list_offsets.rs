//! ListOffsets, versions 1 to 11: offsets by time, and the first and last ones of a log. Partitions
//! are looked up on the shards that lead them, with one message for each shard.

use std::{rc::Rc, sync::Arc};

use millrace_cluster::metadata::TopicImage;
use millrace_engine::{LeaderEpoch, PartitionKey};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        ListOffsetsRequest, ListOffsetsResponse,
        list_offsets::{ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsTopicResponse},
    },
};
use uuid::Uuid;

use crate::{
    kafka::{
        common::{
            repeats::{Named, Repeats},
            topics::{find, look_up},
        },
        errors::{Failure, of_partition},
        fetch::times::Unpacked,
        service::Service,
    },
    node::services::NodePlatform,
    partitions::{self, Isolation, Lookup, Tier},
    shard::view::{View, check_epoch},
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let named = request.topics.iter().map(|t| (t.name.as_str(), Uuid::nil()));
    let lookup = look_up(service, named).await;
    let view = Arc::clone(&lookup.view);
    let isolation = Isolation::of_level(request.isolation_level);
    let mut work = Vec::new();
    let mut places = Vec::new();
    let asked = (request.topics.iter()).flat_map(|t| t.partitions.iter().map(|p| (t.name.clone(), p.partition_index)));
    let mut repeats = Repeats::among(asked);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let image = find(&view, &topic.name, Uuid::nil(), false);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in topic.partitions {
            let mut answer = ListOffsetsPartitionResponse {
                partition_index: asked.partition_index,
                timestamp: -1,
                offset: -1,
                ..Default::default()
            };
            match repeats.next(&(topic.name.clone(), asked.partition_index)) {
                Named::Again => continue,
                Named::First => answer.error_code = ResponseError::InvalidRequest.code(),
                Named::Once => match resolve(&view, &image, version, &asked) {
                    Ok(item) => {
                        places.push((topics.len(), partitions.len()));
                        work.push(item);
                    }
                    Err(failure) => answer.error_code = lookup.code(&failure, ResponseError::LeaderNotAvailable),
                },
            }
            partitions.push(answer);
        }
        if partitions.is_empty() {
            continue;
        }
        topics.push(ListOffsetsTopicResponse {
            name: topic.name,
            partitions,
        });
    }
    let results = service
        .router
        .scatter(service, work, move |service, list| async move {
            let mut out = Vec::with_capacity(list.len());
            for (key, epoch, lookup) in list {
                let (replication, times) = (&service.replication, Unpacked(&service));
                out.push(match lookup {
                    Wanted::Log(lookup) => partitions::lookup(replication, key, epoch, lookup, isolation, &times).await,
                    Wanted::Tier(tier) => partitions::lookup_tier(replication, key, epoch, tier),
                });
            }
            out
        })
        .await;
    for ((topic, partition), result) in places.into_iter().zip(results) {
        let answer = &mut topics[topic].partitions[partition];
        match of_partition(result) {
            Ok(found) => {
                answer.offset = found.offset.0;
                answer.timestamp = found.timestamp;
                if version >= 4 {
                    answer.leader_epoch = found.leader_epoch.0;
                }
            }
            Err(failure) => answer.error_code = code(&failure, version),
        }
    }
    ListOffsetsResponse {
        topics,
        ..Default::default()
    }
}

/// The error code for a partition that could not be looked up. Clients know OFFSET_NOT_AVAILABLE
/// since version 5 (KIP-207).
fn code(failure: &Failure, version: i16) -> i16 {
    match failure.error {
        ResponseError::OffsetNotAvailable if version < 5 => ResponseError::LeaderNotAvailable.code(),
        error => error.code(),
    }
}

/// What a shard looks up: in which partition, under which leader epoch.
type Asked = (PartitionKey, LeaderEpoch, Wanted);

enum Wanted {
    Log(Lookup),
    Tier(Tier),
}

/// The shard that leads a partition, and what it is asked.
fn resolve(
    view: &View,
    topic: &Result<&Arc<TopicImage>, Failure>,
    version: i16,
    asked: &ListOffsetsPartition,
) -> Result<(usize, Asked), Failure> {
    let topic = topic.as_ref().map_err(Clone::clone)?;
    let resolved = view.resolve_leader(topic, asked.partition_index)?;
    // Clients state the leader epoch that they know since version 4 (KIP-320).
    let known_epoch = if version >= 4 {
        LeaderEpoch(asked.current_leader_epoch)
    } else {
        LeaderEpoch::NONE
    };
    check_epoch(known_epoch, resolved.leader_epoch)?;
    let lookup = lookup(version, asked.timestamp)?;
    Ok((resolved.shard, (resolved.key, resolved.leader_epoch, lookup)))
}

/// What a timestamp asks for: a time in ms, or one of the negative values that versions have added.
fn lookup(version: i16, timestamp: i64) -> Result<Wanted, Failure> {
    Ok(match timestamp {
        time @ 0.. => Wanted::Log(Lookup::Time(time)),
        -1 => Wanted::Log(Lookup::Latest),
        -2 => Wanted::Log(Lookup::Earliest),
        -3 if version >= 7 => Wanted::Log(Lookup::MaxTimestamp),
        -4 if version >= 8 => Wanted::Tier(Tier::EarliestLocal),
        -5 if version >= 9 => Wanted::Tier(Tier::LatestUploaded),
        -6 if version >= 11 => Wanted::Tier(Tier::EarliestPending),
        _ => return Err(ResponseError::UnsupportedVersion.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::BrokerError;

    #[test]
    fn old_clients_are_told_an_error_that_they_know() {
        let not_yet = Failure::from(BrokerError::EndUnknown);
        let told = [4, 5].map(|version| ResponseError::from_code(code(&not_yet, version)));
        assert_eq!(
            told,
            [ResponseError::LeaderNotAvailable, ResponseError::OffsetNotAvailable].map(Some)
        );
    }
}
