//! The network's own requests: when it asks for metadata and coordinators, and which broker it asks.

use std::time::Instant;

use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{ApiRequest, FindCoordinatorRequest, MetadataRequest},
};

use super::{
    Network,
    connection::Owner,
    metadata::{self, Broker, KnownTopic},
    route::{Expect, Lane, RequestId, Response, Route},
};
use crate::{config::Transport, error::Error};

/// After this many refreshes in a row another broker is asked: this one may be cut off from the
/// controller.
const REFRESHES_PER_BROKER: u32 = 8;
/// The backoff between refreshes doubles at most this often, so that a new leader is found soon.
const REFRESH_DOUBLINGS_MAX: u32 = 3;

/// What a coordinator is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorKind {
    /// A consumer group.
    Group = 0,
    /// A transactional id.
    Transaction = 1,
}

/// A lookup that is repeated with backoff.
#[derive(Default)]
struct Question {
    is_wanted: bool,
    request: Option<RequestId>,
    not_before: Option<Instant>,
    /// The number of attempts in a row.
    repeats: u32,
}

impl Question {
    fn is_due(&self, now: Instant) -> bool {
        self.is_wanted && self.request.is_none() && self.not_before.is_none_or(|time| time <= now)
    }
}

struct Coordinator {
    kind: CoordinatorKind,
    key: String,
    question: Question,
    answer: Option<Result<i32, Error>>,
}

#[derive(Default)]
pub(super) struct Lookups {
    metadata: Question,
    metadata_expiry: Option<Instant>,
    creates_topics: bool,
    /// One for each group and transactional id of the machine.
    coordinators: Vec<Coordinator>,
    /// The broker that is asked, and how many were chosen before it.
    route: Option<Route>,
    choices: usize,
}

impl Network {
    /// A ready route for requests that any broker serves promptly. Connects if there is none.
    pub fn any_ready(&mut self) -> Option<Route> {
        if let Some(route) = self.lookups.route.filter(|route| self.connection(*route).is_some()) {
            return self.ready(route).then_some(route);
        }
        // The bootstrap addresses stay candidates, because all known brokers may have moved.
        let (known, bootstrap) = (self.metadata.brokers.len(), self.bootstrap.len());
        for _ in 0..known + bootstrap {
            let index = self.lookups.choices % (known + bootstrap);
            self.lookups.choices += 1;
            let broker = self.metadata.brokers.keys().nth(index).copied();
            let route = Route::new(broker.unwrap_or_else(|| -1 - (index - known) as i32), Lane::Metadata);
            let is_ready = self.ready(route);
            if self.connection(route).is_some() {
                self.lookups.route = Some(route);
                return is_ready.then_some(route);
            }
        }
        None
    }

    /// Keeps a topic's metadata up to date from now on.
    pub(crate) fn want_topic(&mut self, name: &str) {
        if !self.metadata.topics.contains_key(name) {
            self.metadata.topics.insert(name.to_owned(), None);
            self.lookups.metadata.not_before = None;
            self.refresh_metadata();
        }
    }

    /// Undoes [`Self::want_topic`].
    pub(crate) fn forget_topic(&mut self, name: &str) {
        self.metadata.topics.remove(name);
    }

    /// Whether the broker may create wanted topics that do not exist. Default: no.
    pub(crate) fn allow_topic_creation(&mut self, is_allowed: bool) {
        self.lookups.creates_topics = is_allowed;
    }

    /// A wanted topic; `None` until the first response. While its error is retriable or a partition
    /// has no leader, it is refreshed with backoff.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<Result<&KnownTopic, &Error>> {
        self.metadata.topics.get(name)?.as_ref().map(Result::as_ref)
    }

    /// Asks for new metadata as soon as the backoff allows.
    pub fn refresh_metadata(&mut self) {
        self.lookups.metadata.is_wanted = true;
    }

    /// Increases with each metadata response.
    #[must_use]
    pub(crate) fn metadata_version(&self) -> u64 {
        self.metadata.version
    }

    /// The brokers of the latest metadata, by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Broker> {
        self.metadata.brokers.values()
    }

    /// The broker that the latest metadata names for administrative requests.
    #[must_use]
    pub fn controller(&self) -> Option<i32> {
        self.metadata.controller
    }

    /// The cluster's id, once there is metadata.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        self.metadata.cluster_id.as_deref()
    }

    /// The coordinator of a group or a transactional id; `None` while it is being looked up. An error
    /// is not retriable and is returned once.
    pub fn coordinator(&mut self, kind: CoordinatorKind, key: &str) -> Option<Result<i32, Error>> {
        let all = &mut self.lookups.coordinators;
        let index = all
            .iter()
            .position(|c| c.kind == kind && c.key == key)
            .unwrap_or_else(|| {
                all.push(Coordinator {
                    kind,
                    key: key.to_owned(),
                    question: Question::default(),
                    answer: None,
                });
                all.len() - 1
            });
        let Coordinator { question, answer, .. } = &mut all[index];
        // A broker that has left the metadata is down.
        answer.take_if(|answer| answer.as_ref().is_ok_and(|id| !self.metadata.brokers.contains_key(id)));
        question.is_wanted = answer.is_none() && question.request.is_none();
        answer.take_if(|answer| answer.is_err()).or_else(|| answer.clone())
    }

    /// Makes the next [`Self::coordinator`] look it up again, after a backoff.
    pub fn forget_coordinator(&mut self, kind: CoordinatorKind, key: &str) {
        let mut all = self.lookups.coordinators.iter_mut();
        if let Some(coordinator) = all.find(|c| c.kind == kind && c.key == key) {
            coordinator.answer = None;
        }
    }

    /// Frees the coordinators that are not being looked up, for a machine that asks for ever new ones.
    pub(crate) fn forget_coordinators(&mut self) {
        (self.lookups.coordinators).retain(|c| c.question.request.is_some());
    }

    pub(super) fn awaits_metadata(&self) -> bool {
        self.lookups.metadata.is_wanted || self.lookups.metadata.request.is_some()
    }

    /// Turns to a local leader for the next metadata, if it has partitions whose core is unknown.
    /// Only a leader knows on which of its cores they are.
    pub(super) fn ask_for_cores(&mut self) {
        let connections = self.slots.iter().filter_map(|slot| slot.connection.as_ref());
        let mut local = connections.filter(|c| c.transport != Transport::Tcp && c.versions.local_sockets.len() > 1);
        if let Some(leader) = local.find_map(|c| self.metadata.leaders_to_ask.take(&c.route.broker)) {
            let route = Route::new(leader, Lane::Metadata);
            self.lookups.route = Some(route);
            self.ready(route);
            self.refresh_metadata();
        }
    }

    /// Sends the lookups that are due.
    pub(super) fn send_lookups(&mut self) {
        if self.lookups.metadata.is_due(self.now) {
            let mut request = metadata::request_for(self.metadata.topics.keys().map(String::as_str));
            request.allow_auto_topic_creation = self.lookups.creates_topics;
            self.ask(None, 12, &request);
        }
        for index in 0..self.lookups.coordinators.len() {
            let coordinator = &self.lookups.coordinators[index];
            if coordinator.question.is_due(self.now) {
                let request = FindCoordinatorRequest {
                    key: coordinator.key.as_str().into(),
                    key_type: coordinator.kind as i8,
                    ..Default::default()
                };
                self.ask(Some(index), 3, &request);
            }
        }
    }

    /// The lookup of a coordinator, or of the metadata.
    fn question(&mut self, coordinator: Option<usize>) -> &mut Question {
        match coordinator {
            Some(index) => &mut self.lookups.coordinators[index].question,
            None => &mut self.lookups.metadata,
        }
    }

    fn ask<Q: ApiRequest>(&mut self, coordinator: Option<usize>, highest: i16, request: &Q) {
        let Some(route) = self.any_ready() else { return };
        let version = self.version::<Q>(route, highest);
        let sent = version.and_then(|version| self.submit(route, version, request, Expect::Response, Owner::Lookup));
        let calm = self.now.checked_sub(2 * self.config.backoff_max);
        let question = self.question(coordinator);
        let is_repeat = question.not_before.is_some() && question.not_before > calm;
        question.repeats = if is_repeat { question.repeats + 1 } else { 0 };
        question.is_wanted = false;
        match sent {
            Ok(id) => question.request = Some(id),
            Err(error) => {
                self.conclude(coordinator, Err(error));
                // The machine must see the failure, and no response will prompt that.
                self.wake_at(self.now);
            }
        }
    }

    /// Takes the outcome of a lookup.
    pub(super) fn looked_up(&mut self, id: RequestId, outcome: Result<Response, Error>) {
        let mut coordinators = self.lookups.coordinators.iter();
        let coordinator = coordinators.position(|c| c.question.request == Some(id));
        self.conclude(coordinator, outcome);
    }

    fn conclude(&mut self, coordinator: Option<usize>, outcome: Result<Response, Error>) {
        let route = outcome.as_ref().ok().map(Response::route);
        let outcome = outcome.and_then(|response| match coordinator {
            Some(index) => self.take_coordinator(index, &response),
            None => self.take_metadata(&response),
        });
        let repeats = self.question(coordinator).repeats;
        let not_before = self.now + self.backoff(1 + repeats.min(REFRESH_DOUBLINGS_MAX));
        self.wake_at(not_before);
        let question = self.question(coordinator);
        (question.request, question.not_before) = (None, Some(not_before));
        match (outcome, coordinator) {
            (Ok(()), _) => {}
            (Err(error), Some(index)) if !error.is_retriable() => {
                self.lookups.coordinators[index].answer = Some(Err(error));
            }
            (Err(error), _) => {
                self.question(coordinator).is_wanted = true;
                self.last_failure = Some(error);
            }
        }
        // A topic that was wanted while the request was in progress need not wait.
        if self.metadata.topics.values().any(Option::is_none) && repeats == 0 {
            self.lookups.metadata.not_before = Some(self.now);
        }
        let is_stuck = (repeats + 1).is_multiple_of(REFRESHES_PER_BROKER) && self.metadata.brokers.len() > 1;
        if let Some(route) = route.filter(|route| is_stuck && self.in_flight(*route) == 0) {
            self.disconnect(route);
        }
    }

    fn take_metadata(&mut self, response: &Response) -> Result<(), Error> {
        let metadata = response.decode::<MetadataRequest>()?;
        self.throttle(response.route(), metadata.throttle_time_ms);
        // The cluster accepts this client, so an earlier rejection must not fail later calls.
        self.last_failure.take_if(|error| !error.is_retriable());
        self.metadata.update(metadata);
        self.lookups.metadata.is_wanted |= self.metadata.is_incomplete();
        self.ask_for_cores();
        let expiry = self.now + self.config.metadata_max_age;
        self.lookups.metadata_expiry = Some(expiry);
        self.wake_at(expiry);
        Ok(())
    }

    fn take_coordinator(&mut self, index: usize, response: &Response) -> Result<(), Error> {
        let found = response.decode::<FindCoordinatorRequest>()?;
        self.throttle(response.route(), found.throttle_time_ms);
        let coordinator = &mut self.lookups.coordinators[index];
        let about = match coordinator.kind {
            CoordinatorKind::Group => format!("group {}", coordinator.key),
            CoordinatorKind::Transaction => format!("transactional id {}", coordinator.key),
        };
        if found.error_code != 0 {
            return Err(Error::broker(found.error_code, about, found.error_message.as_deref()));
        }
        // The metadata may be older than this response, or not have been asked for.
        let rack = self.metadata.brokers.get(&found.node_id).and_then(|b| b.rack.clone());
        if !(self.metadata).add_broker(found.node_id, &found.host, found.port, rack.as_deref()) {
            return Err(Error::broker(
                ResponseError::CoordinatorNotAvailable.code(),
                about,
                None,
            ));
        }
        coordinator.answer = Some(Ok(found.node_id));
        Ok(())
    }

    /// Handles the lookups' timers, and returns the next one.
    pub(super) fn expire_lookups(&mut self) -> Option<Instant> {
        let (now, lookups) = (self.now, &mut self.lookups);
        lookups.metadata.is_wanted |= lookups.metadata_expiry.take_if(|expiry| *expiry <= now).is_some();
        let questions = lookups
            .coordinators
            .iter()
            .map(|c| &c.question)
            .chain([&lookups.metadata]);
        let pauses = questions.filter_map(|question| question.not_before);
        pauses.filter(|end| *end > now).chain(lookups.metadata_expiry).min()
    }
}
