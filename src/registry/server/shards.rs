//! How the registry's threads reach the shards.

use std::{
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use bytes::Bytes;
use millrace_broker::{
    kafka::{
        linux_calls,
        schemas::mailbox::Mailbox,
        service::{Clients, Service},
    },
    registry_topic::client::{Position, ReadRecords, TopicError},
    router::Router,
    shard::context::Shared,
};
use millrace_http::FirstShard;

use crate::topic::Broker;

/// Time between two looks whether the broker is ready.
const READY_PAUSE: Duration = Duration::from_millis(10);
const SILENT: &str = "the broker is stopping, or does not respond";

#[derive(Clone)]
pub(crate) struct Shards {
    services: Router<Service>,
    pub(crate) first: FirstShard,
    started: Instant,
}

impl Shards {
    pub(crate) fn new(services: Router<Service>, shared: Arc<Shared>, clients: Arc<Clients>) -> Self {
        Self {
            first: FirstShard::new(services.clone(), shared, clients),
            services,
            started: Instant::now(),
        }
    }

    /// Gives each shard the mailbox. A call fails only if the broker stops.
    pub(crate) async fn connect(&self, mailbox: Mailbox) {
        for shard in 0..self.services.shards() {
            let mailbox = mailbox.clone();
            let connect = move |service: Rc<Service>| async move { service.schemas.connect(mailbox) };
            _ = self.services.call_elsewhere(shard, connect).await;
        }
    }

    pub(crate) async fn wait_ready(&self) {
        while !self.first.is_ready() {
            tokio::time::sleep(READY_PAUSE).await;
        }
    }
}

impl Broker for Shards {
    async fn read(&self, from: Position) -> Result<ReadRecords, TopicError> {
        let read = self
            .first
            .ask(move |service| async move { linux_calls::read_registry_topic(&service, from).await });
        read.await
            .unwrap_or_else(|| Err(TopicError::Lasting { reason: SILENT.into() }))
    }

    async fn append(&self, after: Position, batch: Bytes) -> Result<Position, TopicError> {
        let append = move |service: Rc<Service>| async move {
            linux_calls::append_to_registry_topic(&service, after, batch).await
        };
        let appended = self.first.ask(append).await;
        appended.unwrap_or_else(|| Err(TopicError::Unconfirmed { reason: SILENT.into() }))
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    fn now_ms(&self) -> i64 {
        SystemTime::UNIX_EPOCH
            .elapsed()
            .map_or(0, |time| time.as_millis() as i64)
    }
}
