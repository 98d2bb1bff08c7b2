//! The log of slow requests, which says whose they were, and where their time went.

use std::time::Instant;

use millrace_engine::host::Host;
use millrace_net::kafka::apis::Api;

use super::request_topics::RequestTopics;
use crate::{
    kafka::{
        auth::authorizer::cut_name,
        service::{Service, meter::Meter},
    },
    node::services::NodePlatform,
};

/// When a request ended its stages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stages {
    /// Its first bytes came.
    began: Instant,
    /// All of it was there, and there was memory for it.
    received: Instant,
    /// The requests before it on the connection had their responses, or do not hold it up.
    admitted: Instant,
    /// The batches of a Produce request were found valid.
    checked: Option<Instant>,
}

impl Stages {
    /// The request begins.
    pub(crate) fn begin(now: Instant) -> Self {
        Self {
            began: now,
            received: now,
            admitted: now,
            checked: None,
        }
    }

    /// The request is complete.
    pub(crate) fn receive(&mut self, now: Instant) {
        self.received = now;
    }

    /// It is handled now.
    pub(crate) fn admit(&mut self, now: Instant) {
        self.admitted = now;
    }

    /// Its batches are valid, and are appended now.
    pub(crate) fn check(&mut self, now: Instant) {
        self.checked = Some(now);
    }

    /// The response is ready: notes its latency, and writes a line if the request was slow.
    /// Requests that wait for records or for members of a group are as slow as their clients want.
    pub(super) fn finish(
        self,
        now: Instant,
        service: &Service<impl NodePlatform>,
        api: Api,
        meter: &Meter,
        topics: impl FnOnce() -> RequestTopics,
    ) {
        let waits = matches!(api, Api::Fetch | Api::ShareFetch | Api::JoinGroup | Api::SyncGroup);
        service.stats.count(api, now - self.admitted);
        meter.count_request((!waits).then(|| now - self.received));
        let limit = service.context.settings().slow_request_log;
        if limit.is_zero() || now - self.began < limit || waits {
            return;
        }
        let Some(left_out) = service.slow_requests.note() else {
            return;
        };
        let ms = |from: Instant, to: Instant| (to - from).as_millis();
        let began = service.context.host.uptime().saturating_sub(now - self.began);
        let journal = service.context.engine.counters().journal_delays.longest_since(began);
        let topics = topics();
        let view = service.context.view();
        tracing::warn!(
            ?api,
            peer = %meter.address,
            all_ms = ms(self.began, now),
            receive_ms = ms(self.began, self.received),
            wait_ms = ms(self.received, self.admitted),
            check_ms = self.checked.map(|checked| ms(self.admitted, checked)),
            handle_ms = ms(self.checked.unwrap_or(self.admitted), now),
            longest_journal_write_ms = journal.as_millis(),
            longest_pause_ms = service.pauses.longest_since(began).as_millis(),
            user = &*meter.access.principal(),
            client_id = &*meter.access.client_id(),
            topic = topics.first(&view.image).map(cut_name),
            other_topics = (topics.count > 1).then(|| topics.count - 1),
            left_out,
            "slow request"
        );
    }
}
