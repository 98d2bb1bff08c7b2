//! Has records pushed by the leaders that offer it, in place of a Fetch for each response.
//!
//! A subscription uses the connection that fetches would use. It is replaced whenever the wanted
//! partitions change, and the pushes of the old one that are still on their way are dropped. Credit
//! follows the room in the consumer's queue, and a grant doubles as the heartbeat.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use millrace_wire::kafka::messages::{FetchResponse, GrantCreditRequest, SubscribeRequest};

use super::{
    config::{ConsumerConfig, as_size},
    partition_lists::{fail_all, find, rack, topics},
    reads::{Reads, Wanted, ends_reading},
};
use crate::{
    error::Error,
    network::{Expect, Network, RequestId, Response, Route},
};

/// The version of Subscribe, which is that of the Fetch responses that it pushes.
const SUBSCRIBE_VERSION: i16 = 18;
const GRANT_VERSION: i16 = 0;
/// Bounds for the time between heartbeats, which is `fetch_wait`.
const HEARTBEAT_MIN: Duration = Duration::from_millis(50);
const HEARTBEAT_MAX: Duration = Duration::from_secs(5);
/// Time for which a leader that has refused a subscription gets fetches.
const REFUSAL_PAUSE: Duration = Duration::from_secs(30);
/// Credit is granted ahead of the heartbeat once this fraction of a leader's share is due. Smaller
/// grants would make the pushes to a slow application small, too.
const GRANT_FRACTION: i64 = 4;

/// The subscriptions of a consumer, one for each leader.
#[derive(Default)]
pub(super) struct Subscriptions {
    open: BTreeMap<Route, Subscription>,
    refused_until: BTreeMap<Route, Instant>,
    /// Subscriptions that were sent. It rotates the partition that comes first.
    sent: usize,
    pub(super) pushes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The response to Subscribe is due.
    Asked,
    /// The first push is due, which has the offsets of partitions even if there are no records.
    Accepted,
    Served,
}

struct Subscription {
    id: RequestId,
    stage: Stage,
    /// The partitions that the broker has not ended, ordered by topic and partition.
    partitions: Vec<Wanted>,
    /// The revision of the reads that `partitions` were last found to match.
    revision: u64,
    /// The broker's credit once it has all grants, less the pushes that have arrived.
    credit_bytes: i64,
    /// The GrantCredit request in flight.
    grant: Option<RequestId>,
    /// `None` while a heartbeat is due or in flight.
    heartbeat_at: Option<Instant>,
}

impl Subscriptions {
    /// Whether this leader has a subscription, and so gets no fetches.
    pub(super) fn serves(&self, route: Route) -> bool {
        self.open.contains_key(&route)
    }

    /// Whether a subscription can be used for these partitions. The route must be ready.
    pub(super) fn is_usable(
        &mut self,
        network: &Network,
        route: Route,
        wanted: &[Wanted],
        config: &ConsumerConfig,
    ) -> bool {
        self.refused_until.retain(|_, until| *until > network.now());
        // A push does not wait for more bytes.
        (config.push && config.fetch_min_bytes <= 1)
            && !self.refused_until.contains_key(&route)
            && wanted.iter().all(|wanted| !wanted.topic_id.is_nil())
            && network.version::<SubscribeRequest>(route, SUBSCRIBE_VERSION).is_ok()
    }

    /// Subscribes to these partitions and no others. The route must be ready.
    pub(super) fn subscribe(
        &mut self,
        network: &mut Network,
        reads: &mut Reads,
        route: Route,
        partitions: Vec<Wanted>,
        config: &ConsumerConfig,
    ) {
        self.sent += 1;
        let (last, first) = partitions.split_at(self.sent % partitions.len().max(1));
        let request = SubscribeRequest {
            isolation_level: config.isolation.level(),
            max_bytes: as_size(config.fetch_max_bytes),
            credit_bytes: share(reads, reads.room()),
            topics: topics(first.iter().chain(last), SUBSCRIBE_VERSION, config),
            rack_id: rack(&partitions, SUBSCRIBE_VERSION, config),
        };
        // A silent broker is found by the timeout of a heartbeat.
        let silence_max = Duration::MAX;
        match network.send_as(route, SUBSCRIBE_VERSION, &request, Expect::Stream { silence_max }) {
            Ok(id) => {
                let subscription = Subscription {
                    id,
                    stage: Stage::Asked,
                    partitions,
                    revision: reads.revision(),
                    credit_bytes: request.credit_bytes.into(),
                    grant: None,
                    heartbeat_at: Some(next_heartbeat(network, config)),
                };
                self.open.insert(route, subscription);
            }
            Err(error) => {
                self.abandon(network, reads, route, &error);
                fail_all(network, reads, &partitions, &error);
            }
        }
    }

    /// Replaces the subscriptions that are outdated, and grants credit to the others.
    pub(super) fn advance(&mut self, network: &mut Network, reads: &mut Reads, config: &ConsumerConfig) {
        let mut outdated = Vec::new();
        for (route, subscription) in &mut self.open {
            subscription.heartbeat_at.take_if(|at| *at <= network.now());
            if subscription.may_be_replaced() && !subscription.matches(reads, *route) {
                outdated.push(*route);
            } else {
                subscription.grant(network, reads, *route, config);
            }
        }
        for route in outdated {
            if network.ready(route) {
                let wanted = reads.wanted(route).collect();
                self.subscribe(network, reads, route, wanted, config);
            }
        }
    }

    /// The next heartbeat.
    pub(super) fn deadline(&self) -> Option<Instant> {
        (self.open.values().filter_map(|subscription| subscription.heartbeat_at)).min()
    }

    /// Takes a response or a push, if it belongs to a current subscription.
    pub(super) fn handle(
        &mut self,
        network: &mut Network,
        reads: &mut Reads,
        id: RequestId,
        response: &Result<Response, Error>,
        config: &ConsumerConfig,
    ) -> bool {
        let mut open = self.open.iter_mut();
        let Some((&route, subscription)) = open.find(|(_, open)| open.id == id || open.grant == Some(id)) else {
            return false;
        };
        let taken = response.as_ref().map_err(Error::clone).and_then(|response| {
            if id == subscription.id {
                self.pushes += u64::from(subscription.stage != Stage::Asked);
                subscription.take_push(network, reads, response)
            } else {
                subscription
                    .take_granted(network, reads, response, config)
                    .map(|()| true)
            }
        });
        match taken {
            Ok(true) if !subscription.partitions.is_empty() => {}
            Ok(is_accepted) => {
                // The broker pushes nothing more. What is still wanted is requested again.
                network.end_stream(subscription.id);
                self.open.remove(&route);
                if !is_accepted {
                    self.refused_until.insert(route, network.now() + REFUSAL_PAUSE);
                }
            }
            Err(error) => self.abandon(network, reads, route, &error),
        }
        true
    }

    /// Gives up a subscription whose state at the broker is unknown. Its partitions are tried again.
    fn abandon(&mut self, network: &mut Network, reads: &mut Reads, route: Route, error: &Error) {
        if let Some(subscription) = self.open.remove(&route) {
            network.disconnect(route);
            fail_all(network, reads, &subscription.partitions, error);
        }
    }
}

impl Subscription {
    /// Each subscription gets one push before the next replaces it, as each Fetch gets a response.
    /// Otherwise constant seeks in one partition would starve the others.
    fn may_be_replaced(&self) -> bool {
        self.stage == Stage::Served || self.stage == Stage::Accepted && self.credit_bytes <= 0
    }

    /// Whether the broker pushes exactly what is wanted.
    fn matches(&mut self, reads: &Reads, route: Route) -> bool {
        if self.revision != reads.revision() {
            let subscribed = self.partitions.iter().map(|it| (it.partition.clone(), it.token));
            if !subscribed.eq(reads.wanted(route).map(|it| (it.partition, it.token))) {
                return false;
            }
            self.revision = reads.revision();
        }
        true
    }

    /// Fills up the credit to this leader's share of the room, if enough is missing or a heartbeat is due.
    fn grant(&mut self, network: &mut Network, reads: &Reads, route: Route, config: &ConsumerConfig) {
        let missing = (i64::from(share(reads, reads.room())) - self.credit_bytes).max(0);
        let is_worthwhile = missing * GRANT_FRACTION >= share(reads, config.prefetch_bytes).into();
        if self.grant.is_some() || self.heartbeat_at.is_some() && !is_worthwhile || !network.ready(route) {
            return;
        }
        let credit_bytes = i32::try_from(missing).unwrap_or(i32::MAX);
        // It fails only without a connection, and then the subscription fails, too.
        if let Ok(id) = network.send(route, GRANT_VERSION, &GrantCreditRequest { credit_bytes }) {
            self.credit_bytes += i64::from(credit_bytes);
            (self.grant, self.heartbeat_at) = (Some(id), None);
        }
    }

    fn take_granted(
        &mut self,
        network: &Network,
        reads: &mut Reads,
        response: &Response,
        config: &ConsumerConfig,
    ) -> Result<(), Error> {
        let error_code = response.decode::<GrantCreditRequest>()?.error_code;
        if error_code != 0 {
            return Err(response.invalid(format!("credit is refused with error {error_code}")));
        }
        (self.grant, self.heartbeat_at) = (None, Some(next_heartbeat(network, config)));
        for wanted in &self.partitions {
            reads.note_alive(&wanted.partition, wanted.token);
        }
        Ok(())
    }

    /// Takes the response to Subscribe, or a push. Returns false if the subscription is refused.
    fn take_push(&mut self, network: &mut Network, reads: &mut Reads, response: &Response) -> Result<bool, Error> {
        let push: FetchResponse = response.decode::<SubscribeRequest>()?;
        match (push.error_code, self.stage) {
            (0, Stage::Asked) => self.stage = Stage::Accepted,
            (0, _) => self.stage = Stage::Served,
            (_, Stage::Asked) => return Ok(false),
            (code, _) => return Err(response.invalid(format!("a push has error {code}"))),
        }
        let all = push.responses.iter().flat_map(|topic| &topic.partitions);
        let bytes: usize = all.filter_map(|data| Some(data.records.as_ref()?.len())).sum();
        // Credit is all that bounds the queue.
        if bytes > 0 && self.credit_bytes <= 0 {
            return Err(response.invalid("records are pushed without credit"));
        }
        self.credit_bytes -= bytes as i64;
        // The broker keeps to a quota by itself, so `throttle_time_ms` asks nothing of the client.
        for mut topic in push.responses {
            for data in std::mem::take(&mut topic.partitions) {
                let Some(at) = find(&self.partitions, &topic, data.partition_index) else {
                    continue;
                };
                let has_ended = ends_reading(&data);
                let wanted = &self.partitions[at];
                reads.accept(network, &wanted.partition, wanted.token, data);
                if has_ended {
                    self.partitions.remove(at);
                }
            }
        }
        Ok(true)
    }
}

/// One leader's share of the given number of bytes.
fn share(reads: &Reads, bytes: usize) -> i32 {
    as_size(bytes.div_ceil(reads.sources().len().max(1)))
}

fn next_heartbeat(network: &Network, config: &ConsumerConfig) -> Instant {
    network.now() + config.fetch_wait.clamp(HEARTBEAT_MIN, HEARTBEAT_MAX)
}
