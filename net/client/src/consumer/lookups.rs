//! Asks leaders with ListOffsets which offsets the start, the end and times stand for.

use std::collections::BTreeMap;

use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{
        ListOffsetsRequest,
        list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
    },
};

use super::{
    position::{TopicPartition, by_topic},
    reads::{Question, Reads},
};
use crate::{
    error::Error,
    network::{Lane, Network, RequestId, Response, Route},
};

const VERSION: i16 = 7;
/// Requests in flight on one connection. Further lookups wait, and are sent together.
const IN_FLIGHT_MAX: usize = 2;

#[derive(Default)]
pub(super) struct Lookups {
    /// The partitions of each request, with their tokens.
    in_flight: BTreeMap<RequestId, BTreeMap<TopicPartition, u64>>,
}

impl Lookups {
    pub(super) fn advance(&mut self, network: &mut Network, reads: &mut Reads) {
        let mut requests: BTreeMap<(Route, i8), Vec<Question>> = BTreeMap::new();
        for question in reads.questions() {
            let route = Route {
                lane: Lane::Main,
                ..question.route
            };
            requests
                .entry((route, question.isolation.level()))
                .or_default()
                .push(question);
        }
        for ((route, isolation_level), questions) in requests {
            if !network.ready(route) || network.in_flight(route) >= IN_FLIGHT_MAX {
                continue;
            }
            let topics = by_topic(questions.iter().map(|question| {
                let partition = ListOffsetsPartition {
                    partition_index: question.partition.partition,
                    current_leader_epoch: question.leader_epoch,
                    timestamp: question.timestamp,
                };
                (&question.partition.topic, partition)
            }));
            let request = ListOffsetsRequest {
                replica_id: -1,
                isolation_level,
                topics: (topics
                    .into_iter()
                    .map(|(name, partitions)| ListOffsetsTopic { name, partitions }))
                .collect(),
                ..ListOffsetsRequest::default()
            };
            let asked: BTreeMap<_, _> = questions.into_iter().map(|q| (q.partition, q.token)).collect();
            let version = network.version::<ListOffsetsRequest>(route, VERSION);
            match version.and_then(|version| network.send(route, version, &request)) {
                Ok(id) => {
                    asked.keys().for_each(|key| reads.note_asked(key));
                    self.in_flight.insert(id, asked);
                }
                Err(error) => reads.fail_all(network, &asked, &error),
            }
        }
    }

    /// Takes a response, if it is to one of these requests.
    pub(super) fn handle(
        &mut self,
        network: &mut Network,
        reads: &mut Reads,
        id: RequestId,
        response: &Result<Response, Error>,
    ) -> bool {
        let Some(mut asked) = self.in_flight.remove(&id) else {
            return false;
        };
        let decoded = (response.as_ref().map_err(Error::clone))
            .and_then(|response| Ok((response.route(), response.decode::<ListOffsetsRequest>()?)));
        let (route, response) = match decoded {
            Ok(decoded) => decoded,
            Err(error) => {
                reads.fail_all(network, &asked, &error);
                return true;
            }
        };
        network.throttle(route, response.throttle_time_ms);
        for topic in response.topics {
            for found in topic.partitions {
                let key = TopicPartition::new(topic.name.clone(), found.partition_index);
                match (asked.remove(&key), found.error_code) {
                    (Some(token), 0) => reads.answer(network, &key, token, found.offset),
                    (Some(token), code) => reads.refuse(network, &key, token, code),
                    (None, _) => {}
                }
            }
        }
        for (key, token) in asked {
            reads.refuse(network, &key, token, ResponseError::UnknownTopicOrPartition.code());
        }
        true
    }
}
