//! How the registry's threads reach the shards.

use std::{
    rc::Rc,
    sync::{Arc, Mutex, atomic::Ordering},
    time::{Duration, Instant, SystemTime},
};

use bytes::Bytes;
use millrace_broker::{
    kafka::{
        linux_calls,
        schemas::mailbox::Mailbox,
        service::{Clients, Service},
    },
    registry_topic::client::{Found, Position, TopicError},
    router::Router,
    shard::{context::Shared, view::View},
};

use crate::topic::Broker;

/// Time between two looks whether the broker is ready.
const READY_PAUSE: Duration = Duration::from_millis(10);
/// Longest wait for a shard. Its work for the registry has shorter timeouts.
const PATIENCE: Duration = Duration::from_secs(15);
const SILENT: &str = "the broker is stopping, or does not respond";

#[derive(Clone)]
pub(crate) struct Shards {
    services: Router<Service>,
    shared: Arc<Shared>,
    pub(crate) clients: Arc<Clients>,
    /// The first shard's metadata, which has the users and ACLs.
    view: Arc<Mutex<Option<Arc<View>>>>,
    started: Instant,
}

impl Shards {
    pub(crate) fn new(services: Router<Service>, shared: Arc<Shared>, clients: Arc<Clients>) -> Self {
        Self {
            services,
            shared,
            clients,
            view: Arc::default(),
            started: Instant::now(),
        }
    }

    /// Gives each shard the mailbox, and has the first one publish its metadata.
    pub(crate) async fn connect(&self, mailbox: Mailbox) {
        let published = Arc::clone(&self.view);
        let publish = move |view: Arc<View>| *published.lock().expect("a panic ends the process") = Some(view);
        let follow = move |service: Rc<Service>| async move {
            publish(service.context.view());
            service
                .context
                .on_new_view(move |_, view| publish(Arc::new(view.clone())));
        };
        // A call fails only if the broker stops.
        _ = self.services.call_elsewhere(0, follow).await;
        for shard in 0..self.services.shards() {
            let mailbox = mailbox.clone();
            let connect = move |service: Rc<Service>| async move { service.schemas.connect(mailbox) };
            _ = self.services.call_elsewhere(shard, connect).await;
        }
    }

    fn is_ready(&self) -> bool {
        self.shared.is_ready.load(Ordering::Acquire)
    }

    pub(crate) async fn wait_ready(&self) {
        while !self.is_ready() {
            tokio::time::sleep(READY_PAUSE).await;
        }
    }

    /// `None` until the broker serves clients: its users and ACLs may be missing or old.
    pub(crate) fn view(&self) -> Option<Arc<View>> {
        let is_ready = self.is_ready();
        self.view
            .lock()
            .expect("a panic ends the process")
            .clone()
            .filter(|_| is_ready)
    }

    /// Runs work on the first shard. `None` if that has no result in time.
    pub(crate) async fn ask<T, F, W>(&self, work: W) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        W: FnOnce(Rc<Service>) -> F + Send + 'static,
    {
        let asked = tokio::time::timeout(PATIENCE, self.services.call_elsewhere(0, work));
        asked.await.ok()?.ok()
    }
}

impl Broker for Shards {
    async fn read(&self, from: Position) -> Result<Found, TopicError> {
        let read = self.ask(move |service| async move { linux_calls::read_registry_topic(&service, from).await });
        read.await
            .unwrap_or_else(|| Err(TopicError::Lasting { reason: SILENT.into() }))
    }

    async fn append(&self, after: Position, batch: Bytes) -> Result<Position, TopicError> {
        let append = move |service: Rc<Service>| async move {
            linux_calls::append_to_registry_topic(&service, after, batch).await
        };
        let appended = self.ask(append).await;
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
