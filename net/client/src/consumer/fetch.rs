//! Keeps one Fetch in flight to each broker without a subscription, while there is room for more records.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use millrace_wire::kafka::messages::{FetchRequest, FetchResponse};

use super::{
    config::{ConsumerConfig, as_ms, as_size},
    fetch_session::FetchSession,
    partition_lists::{WITH_LAST_EPOCH, fail_all, find, rack},
    reads::{Reads, Wanted, ends_reading},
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
    sources: BTreeMap<Route, FetchedBroker>,
    /// The requests in flight that close a session.
    closing: BTreeSet<RequestId>,
    pub(super) responses: u64,
    pub(super) subscriptions: Subscriptions,
}

/// A broker that is fetched from.
#[derive(Default)]
struct FetchedBroker {
    session: FetchSession,
    in_flight: Option<RequestId>,
}

impl Fetcher {
    pub(super) fn advance(&mut self, network: &mut Network, reads: &mut Reads, config: &ConsumerConfig) {
        self.subscriptions.advance(network, reads, config);
        for index in 0..reads.sources().len() {
            let route = reads.sources()[index];
            let is_fetched = self
                .sources
                .get(&route)
                .is_some_and(|source| source.in_flight.is_some());
            if is_fetched || self.subscriptions.serves(route) || reads.room() == 0 || !network.ready(route) {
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
            (self.sources.entry(route).or_default()).send(network, reads, route, wanted, config);
        }
        let is_unused = |route: &Route, source: &mut FetchedBroker| {
            source.in_flight.is_none()
                && (self.subscriptions.serves(*route) || reads.sources().binary_search(route).is_err())
        };
        for (route, source) in self.sources.extract_if(.., is_unused) {
            self.closing.extend(source.close(network, route));
        }
    }

    /// Closes all sessions. One that a request in flight may open is closed by a later call.
    pub(super) fn close(&mut self, network: &mut Network) {
        let is_known = |_: &Route, source: &mut FetchedBroker| source.session.is_open() || source.in_flight.is_none();
        for (route, source) in self.sources.extract_if(.., is_known) {
            self.closing.extend(source.close(network, route));
        }
    }

    /// Whether [`Self::close`] has nothing left to do.
    pub(super) fn is_closed(&self) -> bool {
        self.sources.is_empty() && self.closing.is_empty()
    }

    /// Takes a response, if it is to one of these requests.
    pub(super) fn handle(
        &mut self,
        network: &mut Network,
        reads: &mut Reads,
        id: RequestId,
        response: &Result<Response, Error>,
    ) -> bool {
        let Some((route, source)) = self.sources.iter_mut().find(|(_, source)| source.in_flight == Some(id)) else {
            return self.closing.remove(&id);
        };
        source.in_flight = None;
        self.responses += 1;
        match (response.as_ref().map_err(Error::clone)).and_then(Response::decode::<FetchRequest>) {
            Ok(response) => source.accept(network, reads, *route, response),
            Err(error) => source.fail(network, reads, &error),
        }
        true
    }
}

impl FetchedBroker {
    fn send(
        &mut self,
        network: &mut Network,
        reads: &mut Reads,
        route: Route,
        wanted: Vec<Wanted>,
        config: &ConsumerConfig,
    ) {
        let has_ids = wanted.iter().all(|wanted| !wanted.topic_id.is_nil());
        let version =
            match network.version::<FetchRequest>(route, if has_ids { WITH_TOPIC_IDS } else { WITH_LAST_EPOCH }) {
                Ok(version) => version,
                Err(error) => return fail_all(network, reads, &wanted, &error),
            };
        let wait = match reads.is_settling() {
            true => config.fetch_wait.min(SETTLING_WAIT),
            false => config.fetch_wait,
        };
        let request = FetchRequest {
            max_wait_ms: as_ms(wait),
            min_bytes: as_size(config.fetch_min_bytes),
            max_bytes: as_size(config.fetch_max_bytes),
            isolation_level: config.isolation.level(),
            rack_id: rack(&wanted, version, config),
            ..self.session.request(wanted, version, config)
        };
        match network.send_as(route, version, &request, Expect::ResponseAfter(wait)) {
            Ok(id) => self.in_flight = Some(id),
            Err(error) => self.fail(network, reads, &error),
        }
    }

    fn fail(&mut self, network: &mut Network, reads: &mut Reads, error: &Error) {
        self.session.restart();
        fail_all(network, reads, &self.session.wanted, error);
    }

    /// Passes on the partitions of a response that were asked for.
    fn accept(&mut self, network: &mut Network, reads: &mut Reads, route: Route, response: FetchResponse) {
        network.throttle(route, response.throttle_time_ms);
        let session = &mut self.session;
        if response.error_code != 0 {
            let error = Error::broker(
                response.error_code,
                format!("a fetch from broker {}", route.broker),
                None,
            );
            if session.refuse(response.error_code) {
                return tracing::debug!(%error, "starting a new fetch session");
            }
            return self.fail(network, reads, &error);
        }
        session.advance(response.session_id);
        for mut topic in response.responses {
            for data in std::mem::take(&mut topic.partitions) {
                if let Some(at) = find(&session.wanted, &topic, data.partition_index) {
                    session.high_watermarks[at] = (!ends_reading(&data)).then_some(data.high_watermark);
                    reads.accept(network, &session.wanted[at].partition, session.wanted[at].token, data);
                }
            }
        }
        for (wanted, high_watermark) in session.wanted.iter().zip(&session.high_watermarks) {
            if let Some(high_watermark) = *high_watermark {
                reads.note_served(&wanted.partition, wanted.token, high_watermark);
            }
        }
    }

    /// Closes the session if that needs no new connection. Otherwise the broker evicts it
    /// eventually.
    fn close(self, network: &mut Network, route: Route) -> Option<RequestId> {
        let (version, request) = self.session.closing_request();
        let can_close = self.session.is_open() && network.transport(route).is_some();
        can_close.then(|| network.send(route, version, &request).ok())?
    }
}
