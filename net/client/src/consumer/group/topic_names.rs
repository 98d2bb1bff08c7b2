//! The names of the topics that an assignment gives by id.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use bytestring::ByteString;
use millrace_wire::kafka::{
    errors::ResponseError,
    messages::{MetadataRequest, metadata::MetadataRequestTopic},
};
use uuid::Uuid;

use super::membership::Retries;
use crate::{
    error::Error,
    network::{Network, RequestId, Response},
};

/// The first version of Metadata that takes topic ids.
const VERSION: i16 = 12;

#[derive(Default)]
pub(super) struct TopicNames {
    known: BTreeMap<Uuid, ByteString>,
    /// They are asked for until they are found or no longer wanted.
    missing: BTreeSet<Uuid>,
    /// Whether some of the missing names have not had a failed lookup yet.
    awaits_first_answer: bool,
    has_news: bool,
    in_flight: Option<RequestId>,
    retries: Retries,
}

impl TopicNames {
    pub(super) fn want(&mut self, ids: BTreeSet<Uuid>) {
        self.known.retain(|id, _| ids.contains(id));
        let missing: BTreeSet<_> = ids.into_iter().filter(|id| !self.known.contains_key(id)).collect();
        if !missing.is_subset(&self.missing) {
            (self.awaits_first_answer, self.in_flight) = (true, None);
            self.retries.succeed();
        }
        self.missing = missing;
    }

    pub(super) fn get(&self, id: &Uuid) -> Option<&ByteString> {
        self.known.get(id)
    }

    /// Whether more names are likely to come in a moment.
    pub(super) fn is_settling(&self) -> bool {
        self.awaits_first_answer && !self.missing.is_empty()
    }

    pub(super) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.retries.until
    }

    /// Takes what the metadata of the subscribed topics has, and asks for the rest.
    pub(super) fn advance(&mut self, now: Instant, network: &mut Network, subscribed: &BTreeSet<ByteString>) {
        self.retries.advance(now);
        if self.missing.is_empty() || self.in_flight.is_some() || self.retries.is_paused() {
            return;
        }
        for topic in subscribed.iter().filter_map(|name| network.topic(name)?.ok()) {
            self.learn(topic.id, &topic.name);
        }
        if self.missing.is_empty() {
            return;
        }
        let Some(route) = network.any_ready() else { return };
        let topics = (self.missing.iter()).map(|&topic_id| MetadataRequestTopic { topic_id, name: None });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let version = network.version::<MetadataRequest>(route, VERSION);
        match version.and_then(|version| network.send(route, version, &request)) {
            Ok(id) => self.in_flight = Some(id),
            Err(error) => self.fail(network, error),
        }
    }

    pub(super) fn handle(&mut self, network: &mut Network, id: RequestId, response: &Result<Response, Error>) {
        if self.in_flight.take_if(|sent| *sent == id).is_none() {
            return;
        }
        let decoded = response.as_ref().map_err(Error::clone);
        let topics = match decoded.and_then(Response::decode::<MetadataRequest>) {
            Ok(metadata) => metadata.topics,
            Err(error) => return self.fail(network, error),
        };
        for topic in topics {
            if let Some(name) = topic.name.filter(|name| !name.is_empty()) {
                self.learn(topic.topic_id, &name);
            }
        }
        // The topic was deleted, or this broker does not know it yet.
        if let Some(id) = self.missing.first() {
            let error = Error::broker(ResponseError::UnknownTopicId.code(), format!("topic {id}"), None);
            self.fail(network, error);
        }
    }

    fn learn(&mut self, id: Uuid, name: &str) {
        if self.missing.remove(&id) {
            self.known.insert(id, name.into());
            self.has_news = true;
        }
    }

    fn fail(&mut self, network: &mut Network, error: Error) {
        self.awaits_first_answer = false;
        self.retries.fail(network, error);
    }
}
