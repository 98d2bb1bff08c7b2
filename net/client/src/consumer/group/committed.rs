//! Asks the coordinator with OffsetFetch where partitions start.

use std::collections::BTreeMap;

use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{OffsetFetchRequest, offset_fetch::OffsetFetchRequestTopic},
};

use super::coordinator::Coordinator;
use crate::{
    consumer::{
        position::{NO_EPOCH, TopicPartition, by_topic},
        reads::Reads,
    },
    error::Error,
    network::{Expect, Lane, Network, RequestId, Response},
};

/// The last version for one group, and the first that can wait for open transactions (KIP-447).
pub(super) const VERSION: i16 = 7;

pub(super) struct Committed {
    coordinator: Coordinator,
    /// Whether offsets that an open transaction may change are waited for.
    requires_stable: bool,
    /// The request, and its partitions with their tokens.
    in_flight: Option<(RequestId, BTreeMap<TopicPartition, u64>)>,
}

impl Committed {
    pub(super) fn new(coordinator: Coordinator, requires_stable: bool) -> Self {
        Self {
            coordinator,
            requires_stable,
            in_flight: None,
        }
    }

    pub(super) fn advance(&mut self, network: &mut Network, reads: &mut Reads) {
        if self.in_flight.is_some() || reads.without_committed().next().is_none() {
            return;
        }
        let Some(route) = self.coordinator.route(network, Lane::Coordinator).transpose() else {
            return;
        };
        let asked: BTreeMap<_, _> = reads.without_committed().collect();
        let build = |version| request(&self.coordinator, Some(asked.keys()), self.requires_stable, version);
        match route.and_then(|route| Coordinator::send(network, route, (VERSION, Expect::Response), build)) {
            Ok(sent) => {
                asked.keys().for_each(|key| reads.note_asked(key));
                self.in_flight = Some((sent.id, asked));
            }
            Err(error) => reads.fail_all(network, &asked, &error),
        }
    }

    pub(super) fn handle(
        &mut self,
        network: &mut Network,
        reads: &mut Reads,
        id: RequestId,
        response: &Result<Response, Error>,
    ) {
        let Some((_, mut asked)) = self.in_flight.take_if(|(sent, _)| *sent == id) else {
            return;
        };
        let response = match self.coordinator.decode::<OffsetFetchRequest>(network, response) {
            Ok(response) => response,
            Err(error) => return reads.fail_all(network, &asked, &error),
        };
        if response.error_code == ResponseError::GroupIdNotFound.code() {
            return (asked.iter()).for_each(|(key, token)| reads.answer_committed(key, *token, -1, NO_EPOCH));
        }
        if response.error_code != 0 {
            let error = self.coordinator.refusal(network, response.error_code);
            return reads.fail_all(network, &asked, &error);
        }
        for topic in response.topics {
            for found in topic.partitions {
                let key = TopicPartition::new(topic.name.clone(), found.partition_index);
                let Some(token) = asked.remove(&key) else { continue };
                if found.error_code == 0 {
                    reads.answer_committed(&key, token, found.committed_offset, found.committed_leader_epoch);
                } else {
                    let error = self.coordinator.refusal(network, found.error_code);
                    reads.fail(network, &key, token, &error);
                }
            }
        }
        for (key, token) in asked {
            reads.refuse(network, &key, token, ResponseError::UnknownTopicOrPartition.code());
        }
    }
}

/// The request for these partitions, which are in order, or else for all.
pub(super) fn request<'a>(
    coordinator: &Coordinator,
    partitions: Option<impl Iterator<Item = &'a TopicPartition>>,
    requires_stable: bool,
    version: i16,
) -> OffsetFetchRequest {
    let topic = |(name, partition_indexes)| OffsetFetchRequestTopic {
        name,
        partition_indexes,
    };
    let topics = partitions.map(|keys| by_topic(keys.map(|key| (&key.topic, key.partition))));
    OffsetFetchRequest {
        group_id: coordinator.group.clone(),
        topics: topics.map(|topics| topics.into_iter().map(topic).collect()),
        require_stable: requires_stable && version >= VERSION,
        ..OffsetFetchRequest::default()
    }
}
