//! Subscribe, version 18: Millrace's own API, with the structures and the version of Fetch.
//!
//! The response has no records, only the partitions that cannot be read here. The connection then
//! pushes the others. There is no `min_bytes`: a push leaves as soon as it can, and holds what has
//! arrived by then.

use std::{collections::HashSet, rc::Rc};

use millrace_engine::{LeaderEpoch, Offset};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{FetchResponse, SubscribeRequest, fetch::FetchPartition},
};
use uuid::Uuid;

use crate::{
    error::BrokerError,
    kafka::{
        access,
        common::topics::view_for,
        errors::Failure,
        fetch::{feed::Feed, reads::Asked, response},
        service::{Peer, Service, subscriptions::Admitted},
    },
    node::services::NodePlatform,
    partitions::{Isolation, Read},
    router::by_shard,
    shard::view::{View, check_epoch},
};

/// A subscription that was accepted.
pub(crate) struct Subscription {
    /// One for each shard that has some of its partitions.
    pub feeds: Vec<Feed>,
    /// Most bytes of records in one push, as the client requested.
    pub max_bytes: usize,
    /// Bytes of records that may be pushed at first.
    pub credit_bytes: i32,
    /// Must be kept while the subscription runs.
    pub admitted: Admitted,
}

/// Handles a request. Returns the response, and the subscription if it has partitions.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    peer: &Peer,
    mut request: SubscribeRequest,
) -> (FetchResponse, Option<Subscription>) {
    let refused = |error: ResponseError| FetchResponse {
        error_code: error.code(),
        ..Default::default()
    };
    if request.credit_bytes < 0 || request.max_bytes <= 0 {
        return (refused(ResponseError::InvalidRequest), None);
    }
    let (_, correct) = access::guard(service, peer, version, &mut request).await.parts();
    let view = view_for(service, request.topics.iter().map(|t| ("", t.topic_id))).await;
    let rack = Asked::rack(service, &request.rack_id);
    let mut response = FetchResponse::default();
    let (mut seen, mut reads) = (HashSet::new(), Vec::new());
    for topic in &request.topics {
        // A repeated partition is pushed once.
        for partition in (topic.partitions.iter()).filter(|p| seen.insert((topic.topic_id, p.partition))) {
            match resolve(&view, topic.topic_id, partition) {
                Ok((shard, read)) => {
                    let rack = rack.clone();
                    reads.push((reads.len(), shard, Read { rack, ..read }));
                }
                Err(error) => {
                    let data = response::of_error(partition.partition, Failure::from(error).code());
                    response::append(&mut response.responses, topic.topic_id, data);
                }
            }
        }
    }
    if let Some(correct) = correct {
        correct(&mut response);
    }
    if reads.is_empty() {
        return (response, None);
    }
    let Some(admitted) = service.subscriptions.admit(&service.answers, reads.len()) else {
        return (refused(ResponseError::PolicyViolation), None);
    };
    let isolation = Isolation::of_level(request.isolation_level);
    let (parts, presence) = (by_shard(reads.into_iter()).into_iter(), Rc::default());
    let subscription = Subscription {
        feeds: parts
            .map(|part| Feed::new(part.shard, part.items, isolation, Rc::clone(&presence)))
            .collect(),
        max_bytes: request.max_bytes as usize,
        credit_bytes: request.credit_bytes,
        admitted,
    };
    (response, Some(subscription))
}

/// The shard of a partition, and its first read.
fn resolve(view: &View, topic_id: Uuid, wanted: &FetchPartition) -> Result<(usize, Read), BrokerError> {
    let resolved = view.resolve_replica(view.find("", topic_id, true)?, wanted.partition)?;
    check_epoch(LeaderEpoch(wanted.current_leader_epoch), resolved.leader_epoch)?;
    let read = Read {
        key: resolved.key,
        epoch: resolved.leader_epoch,
        followers: true,
        rack: None,
        offset: Offset(wanted.fetch_offset),
        max_bytes: usize::try_from(wanted.partition_max_bytes).unwrap_or(0),
        last_fetched_epoch: LeaderEpoch(wanted.last_fetched_epoch),
    };
    Ok((resolved.shard, read))
}
