//! Keeps one Fetch in flight to each leader without a subscription, while there is room for more records.

use std::{collections::BTreeMap, time::Duration};

use millrace_wire::kafka::messages::{FetchRequest, FetchResponse};

use super::{
    config::{ConsumerConfig, as_ms, as_size},
    partition_lists::{WITH_LAST_EPOCH, fail_all, find, topics},
    reads::{Reads, Wanted},
    subscription::Subscriptions,
};
use crate::{
    error::Error,
    network::{Expect, Network, RequestId, Response, Route},
};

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
    pub(super) subscriptions: Subscriptions,
}

impl Fetcher {
    pub(super) fn advance(&mut self, network: &mut Network, reads: &mut Reads, config: &ConsumerConfig) {
        self.subscriptions.advance(network, reads, config);
        for index in 0..reads.leaders().len() {
            let route = reads.leaders()[index];
            let is_asked = self.subscriptions.serves(route) || self.in_flight.contains_key(&route);
            if is_asked || reads.room() == 0 || !network.ready(route) {
                continue;
            }
            let wanted: Vec<Wanted> = reads.wanted(route).collect();
            if wanted.is_empty() {
                continue;
            }
            if self.subscriptions.is_usable(network, route, &wanted, config) {
                self.subscriptions.subscribe(network, reads, route, wanted, config);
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
    for mut topic in response.responses {
        for data in std::mem::take(&mut topic.partitions) {
            if let Some(at) = find(wanted, &topic, data.partition_index) {
                reads.accept(network, &wanted[at].partition, wanted[at].token, data);
            }
        }
    }
}
