//! Keeps one Fetch in flight to each leader, while there is room for more records.

use std::{collections::BTreeMap, time::Duration};

use millrace_wire::kafka::messages::{
    FetchRequest, FetchResponse,
    fetch::{FetchPartition, FetchTopic},
};

use super::{
    config::{ConsumerConfig, as_ms, as_size},
    position::NO_EPOCH,
    reads::{Reads, Wanted},
};
use crate::{
    error::Error,
    network::{Expect, Network, RequestId, Response, Route},
};

/// The first version with the last fetched epoch, by which the broker detects truncation.
const WITH_LAST_EPOCH: i16 = 12;
/// The first version that names topics by id.
const WITH_TOPIC_IDS: i16 = 13;
/// How long a fetch waits while other partitions are about to join it.
const SETTLING_WAIT: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Fetcher {
    /// Each request with what it asks for, ordered by topic and partition.
    in_flight: BTreeMap<Route, (RequestId, Vec<Wanted>)>,
    /// The partition that each leader was asked for first. It rotates, since a full response leaves out
    /// the last ones.
    turns: BTreeMap<Route, usize>,
    pub(super) responses: u64,
}

impl Fetcher {
    pub(super) fn advance(&mut self, network: &mut Network, reads: &mut Reads, config: &ConsumerConfig) {
        for index in 0..reads.leaders().len() {
            let route = reads.leaders()[index];
            if reads.room() == 0 || self.in_flight.contains_key(&route) || !network.ready(route) {
                continue;
            }
            let wanted: Vec<Wanted> = reads.wanted(route).collect();
            if wanted.is_empty() {
                continue;
            }
            let wait = match reads.is_settling() {
                true => config.fetch_wait.min(SETTLING_WAIT),
                false => config.fetch_wait,
            };
            match self.send(network, route, &wanted, wait, config) {
                Ok(id) => _ = self.in_flight.insert(route, (id, wanted)),
                Err(error) => fail_all(network, reads, &wanted, &error),
            }
        }
    }

    fn send(
        &mut self,
        network: &mut Network,
        route: Route,
        wanted: &[Wanted],
        wait: Duration,
        config: &ConsumerConfig,
    ) -> Result<RequestId, Error> {
        let has_ids = wanted.iter().all(|wanted| !wanted.topic_id.is_nil());
        let version = network.version::<FetchRequest>(route, if has_ids { WITH_TOPIC_IDS } else { WITH_LAST_EPOCH })?;
        let turn = self.turns.entry(route).or_default();
        *turn = (*turn + 1) % wanted.len();
        let (last, first) = wanted.split_at(*turn);
        let request = FetchRequest {
            max_wait_ms: as_ms(wait),
            min_bytes: as_size(config.fetch_min_bytes),
            max_bytes: as_size(config.fetch_max_bytes),
            isolation_level: config.isolation.level(),
            topics: topics(first.iter().chain(last), version, config),
            // The defaults are those of a consumer without a fetch session.
            ..FetchRequest::default()
        };
        network.send_as(route, version, &request, Expect::ResponseAfter(wait))
    }

    /// Takes a response, if it is to one of these requests.
    pub(super) fn handle(
        &mut self,
        network: &mut Network,
        reads: &mut Reads,
        id: RequestId,
        response: &Result<Response, Error>,
    ) -> bool {
        let Some((route, (_, wanted))) = self.in_flight.extract_if(.., |_, (sent, _)| *sent == id).next() else {
            return false;
        };
        self.responses += 1;
        match response
            .as_ref()
            .map_err(Error::clone)
            .and_then(Response::decode::<FetchRequest>)
        {
            Ok(response) => accept(network, reads, route, &wanted, response),
            Err(error) => fail_all(network, reads, &wanted, &error),
        }
        true
    }
}

/// The partitions of a request, in the given order.
fn topics<'a>(wanted: impl Iterator<Item = &'a Wanted>, version: i16, config: &ConsumerConfig) -> Vec<FetchTopic> {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for wanted in wanted {
        let partition = FetchPartition {
            partition: wanted.partition.partition,
            current_leader_epoch: wanted.leader_epoch,
            fetch_offset: wanted.offset,
            last_fetched_epoch: if version >= WITH_LAST_EPOCH {
                wanted.last_epoch
            } else {
                NO_EPOCH
            },
            partition_max_bytes: as_size(config.partition_max_bytes),
            ..FetchPartition::default()
        };
        match topics.last_mut() {
            Some(topic) if topic.topic == wanted.partition.topic => topic.partitions.push(partition),
            _ => topics.push(FetchTopic {
                topic: wanted.partition.topic.clone(),
                topic_id: wanted.topic_id,
                partitions: vec![partition],
            }),
        }
    }
    topics
}

/// Passes on the partitions of a response that were asked for. `wanted` is ordered by topic and partition.
fn accept(network: &mut Network, reads: &mut Reads, route: Route, wanted: &[Wanted], response: FetchResponse) {
    network.throttle(route, response.throttle_time_ms);
    if response.error_code != 0 {
        let error = Error::broker(
            response.error_code,
            format!("a fetch from broker {}", route.broker),
            None,
        );
        return fail_all(network, reads, wanted, &error);
    }
    for topic in response.responses {
        let Some(first) = wanted.iter().find(|wanted| match topic.topic.is_empty() {
            true => wanted.topic_id == topic.topic_id,
            false => wanted.partition.topic == topic.topic,
        }) else {
            continue;
        };
        for data in topic.partitions {
            let key = (&first.partition.topic, data.partition_index);
            if let Ok(at) = wanted.binary_search_by(|w| (&w.partition.topic, w.partition.partition).cmp(&key)) {
                reads.accept(network, &wanted[at].partition, wanted[at].token, data);
            }
        }
    }
}

fn fail_all(network: &mut Network, reads: &mut Reads, wanted: &[Wanted], error: &Error) {
    for wanted in wanted {
        reads.fail(network, &wanted.partition, wanted.token, error);
    }
}
