//! The state that the console's routes share, its memory, and its access to the shards.

use std::{
    cell::OnceCell,
    rc::Rc,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_broker::{
    kafka::{
        common::clients::ClientList,
        schemas::mailbox::{Mailbox, MailboxError},
        service::Service,
    },
    mirror::api::Status,
    replication::calls::Channel,
    shard::view::View,
};
use millrace_cluster::metadata::NodeId;
use millrace_engine::sync::{Budget, Permit, concurrently};

use super::{
    coordinators::Coordinated,
    copier::Copier,
    cores::NodeCores,
    group_copies::GroupCopy,
    history::{NodeHistory, RecordedHistory},
    http::{
        reply::{Reply, RequestFailure},
        unread::Unread,
    },
    nodes::Gathered,
    overview::NodeSummary,
    parts::Unsent,
    questions::Question,
    readers::Readers,
    recent::Recent,
    replicas::{HighWatermarks, Partial, Replicas},
    topic::TopicReplicas,
    topics::TopicSums,
    transactions::TransactionCopy,
    types::Lookups,
};
use crate::monitor::{Monitor, PATIENCE, Unavailable};

/// The console uses `memory` divided by this.
const MEMORY_DIVISOR: u64 = 32;
/// The console's minimum memory: enough to decompress a large batch.
const MEMORY_MIN: u64 = 32 << 20;
/// Unread responses may additionally use the console's memory divided by this.
const UNREAD_DIVISOR: u64 = 2;
/// Longest wait for memory.
const MEMORY_PATIENCE: Duration = Duration::from_secs(2);

/// Responds to a question of this node or another one.
pub(super) type Responder = fn(Rc<Console>, Channel, Bytes) -> BoxedLocal<Reply>;

/// The console of one node. It lives on the monitoring thread.
pub(crate) struct Console {
    /// One report of all shards at a time, for metrics or for `/console/state`.
    pub scraping: Rc<Budget>,
    pub(super) me: NodeId,
    pub(super) monitor: Monitor,
    pub(super) respond: Responder,
    memory: Rc<Budget>,
    unread: Unread,
    pub(super) unsent: Unsent,
    pub(super) readers: Readers,
    pub(super) lookups: Lookups,
    registry: OnceCell<Mailbox>,
    pub(super) replicas: Replicas,
    pub(super) group_copier: Copier,
    pub(super) transaction_copier: Copier,
    pub(super) high_watermarks: Recent<(), HighWatermarks>,
    pub(super) groups: Recent<(), Coordinated<GroupCopy>>,
    pub(super) group: Recent<(NodeId, String), Coordinated<GroupCopy>>,
    pub(super) transactions: Recent<(), Coordinated<TransactionCopy>>,
    pub(super) mirrors: Recent<(), Result<Vec<Status>, RequestFailure>>,
    pub(super) clients: Recent<Question, Gathered<Partial<ClientList>>>,
    pub(super) history: RecordedHistory,
    pub(super) histories: Recent<(), Gathered<NodeHistory>>,
    pub(super) summaries: Recent<Question, Gathered<Partial<NodeSummary>>>,
    pub(super) cores: Recent<(Question, Option<NodeId>), Gathered<NodeCores>>,
    pub(super) topics: Recent<(), Gathered<Partial<TopicSums>>>,
    pub(super) topic: Recent<Question, Gathered<Partial<TopicReplicas>>>,
}

impl Console {
    pub(super) fn new(monitor: Monitor, respond: Responder) -> Self {
        let memory = monitor.shared.static_settings.broker(|_| None).memory.0;
        let shards = monitor.services.shards();
        Self {
            scraping: Budget::new(1),
            me: monitor.shared.node_id,
            lookups: Lookups::new(&monitor.shared.static_settings),
            registry: OnceCell::new(),
            monitor,
            respond,
            memory: Budget::new((memory / MEMORY_DIVISOR).max(MEMORY_MIN)),
            unread: Unread::default(),
            unsent: Unsent::default(),
            readers: Readers::default(),
            replicas: Replicas::default(),
            group_copier: Copier::new(shards),
            transaction_copier: Copier::new(shards),
            high_watermarks: Recent::default(),
            groups: Recent::default(),
            group: Recent::default(),
            transactions: Recent::default(),
            mirrors: Recent::default(),
            clients: Recent::default(),
            history: RecordedHistory::default(),
            histories: Recent::default(),
            summaries: Recent::default(),
            cores: Recent::default(),
            topics: Recent::default(),
            topic: Recent::default(),
        }
    }

    /// The latest metadata.
    pub(super) async fn view(&self) -> Result<Arc<View>, RequestFailure> {
        Ok(self
            .monitor
            .ask(|service| async move { service.context.view() })
            .await?)
    }

    /// The built-in schema registry of this node.
    pub(crate) async fn registry(&self) -> Result<&Mailbox, RequestFailure> {
        if let Some(mailbox) = self.registry.get() {
            return Ok(mailbox);
        }
        if !self.lookups.has_built_in() {
            return Err(RequestFailure::not_found(MailboxError::Off));
        }
        let find = |service: Rc<Service>| async move { service.schemas.mailbox(&service.context.settings()).cloned() };
        let mailbox = self.on_shard(0, find).await?.map_err(RequestFailure::unavailable)?;
        Ok(self.registry.get_or_init(|| mailbox))
    }

    /// Takes some of the console's memory.
    pub(super) async fn reserve(&self, bytes: u64) -> Result<Permit, RequestFailure> {
        let (me, limit) = (self.me.0, self.memory.usage().limit);
        if bytes > limit {
            return Err(RequestFailure::unavailable(format!(
                "this takes {} MiB, and the console of node {me} may use {} MiB: raise the setting memory",
                bytes.div_ceil(1 << 20),
                limit >> 20
            )));
        }
        let permit = tokio::time::timeout(MEMORY_PATIENCE, self.memory.acquire(bytes)).await;
        permit.map_err(|_| self.busy())
    }

    /// Admits a response to wait for its browser, unless too many bytes are already unread.
    pub(super) fn admit(&self, response: Bytes) -> Reply {
        let limit = self.memory.usage().limit / UNREAD_DIVISOR;
        self.unread.admit(response, limit).ok_or_else(|| self.busy())
    }

    fn busy(&self) -> RequestFailure {
        RequestFailure::unavailable(format!(
            "the console of node {} is busy: try again in a moment",
            self.me.0
        ))
    }

    /// Runs work on a shard at background priority. The work runs to its end even if the shard takes
    /// longer than `patience`, and should yield every 100 µs.
    pub(super) async fn on_shard_within<T, F, W>(
        &self,
        shard: usize,
        patience: Duration,
        work: W,
    ) -> Result<T, RequestFailure>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        W: FnOnce(Rc<Service>) -> F + Send + 'static,
    {
        if !self.monitor.shared.is_ready.load(Ordering::Acquire) {
            return Err(Unavailable::Starting.into());
        }
        let in_background = |service| millrace_runtime::spawn_background(async move { work(service).await });
        match tokio::time::timeout(patience, self.monitor.services.call_elsewhere(shard, in_background)).await {
            Ok(result) => Ok(result.map_err(Unavailable::from)?),
            Err(_) => Err(RequestFailure::unavailable(format!(
                "core {shard} of node {} has not responded in {} s",
                self.me.0,
                patience.as_secs_f64()
            ))),
        }
    }

    /// As [`on_shard_within`](Self::on_shard_within), for work that takes a moment.
    pub(super) async fn on_shard<T, F, W>(&self, shard: usize, work: W) -> Result<T, RequestFailure>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        W: FnOnce(Rc<Service>) -> F + Send + 'static,
    {
        self.on_shard_within(shard, PATIENCE, work).await
    }

    /// Runs work on all shards at once. A shard that does not respond in time has no result.
    pub(super) async fn on_shards<T, F, W>(&self, work: W) -> Vec<Option<T>>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        W: FnOnce(Rc<Service>) -> F + Clone + Send + 'static,
    {
        let (shards, work) = (self.monitor.services.shards(), &work);
        let on_shard = |shard| async move { self.on_shard(shard, work.clone()).await.ok() };
        concurrently(shards, (0..shards).map(on_shard)).await
    }
}
