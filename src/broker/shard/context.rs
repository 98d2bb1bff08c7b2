//! The state of one shard that all layers share.

use millrace_cluster::metadata::mirror::WriteGuard;
use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    path::PathBuf,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use millrace_cluster::{
    cores::pins::Reserved,
    lease::Lease,
    metadata::{ClientListener, Image, NodeId},
    promises::Received,
};
use millrace_engine::{disk::linux::LinuxHost, host::Host, shard::Shard, sync::WaitList};
use millrace_load::Pressure;
use millrace_settings::{BrokerSettings, StaticSettings, TopicSettings};
use uuid::Uuid;

use super::{
    cleaner_stats::CleanerStats,
    disk_health::DiskHealth,
    durability,
    pools::Pools,
    produce_gate::ProduceGates,
    scrubber_stats::ScrubberStats,
    settings::{KnownGroups, KnownTopic},
    view::View,
};

/// What all shards of this node share. Only the flags and the pools change.
#[derive(Debug)]
pub struct Shared {
    /// Broker settings as given at the start, which DescribeConfigs reports.
    pub static_settings: StaticSettings,
    /// Cluster id in the data folder; the id of a new cluster if this node founds it.
    pub own_cluster_id: String,
    /// The data folder was created by this start, or belongs to no cluster yet.
    pub folder_is_new: bool,
    /// Listeners for clients with their addresses.
    pub client_listeners: Vec<ClientListener>,
    /// Id of this node.
    pub node_id: NodeId,
    /// Identity of the data folder (KIP-858).
    pub directory_id: Uuid,
    /// Number of the last start of the data folder that may have registered: this one from its
    /// registration on. Others tell an old copy by it.
    pub registered_start: AtomicU64,
    /// The data folder is removed at the end of this start. To be cleared before others learn its
    /// id: they may found a cluster of which it is a member.
    pub undo_is_due: Arc<AtomicBool>,
    /// Data folder.
    pub data_dir: PathBuf,
    /// Number of shards.
    pub shards: usize,
    /// Clients are accepted.
    pub is_ready: AtomicBool,
    /// The broker was told to stop, and first hands over its leaderships.
    pub stop_wanted: AtomicBool,
    /// The broker is stopping.
    pub stopping: AtomicBool,
    /// For each shard whether its journal has failed: it gets no new partitions.
    pub is_offline: Box<[AtomicBool]>,
    /// The limits and rates of the node.
    pub pools: Pools,
    /// Whether the disk is slow, as all shards see it.
    pub disk_health: DiskHealth,
}

/// Called with the view before and the new one.
type ViewListener = Box<dyn Fn(&View, &View)>;

/// One shard: its storage, its clock, its view of the metadata.
pub struct Context<H: Host = LinuxHost> {
    /// Number of the shard.
    pub shard: usize,
    /// What all shards share.
    pub shared: Arc<Shared>,
    /// Storage.
    pub engine: Shard<H>,
    /// Files, time and tasks.
    pub host: H,
    /// Number of this start of the data folder.
    pub start: u64,
    /// Woken when the broker is told to stop, and when it stops.
    pub stop: WaitList,
    /// Kept up to date by this shard's cleaner.
    pub cleaner_stats: Cell<CleanerStats>,
    /// Kept up to date by this shard's scrubber.
    pub scrubber_stats: Cell<ScrubberStats>,
    /// [`Host::uptime`] when this shard started.
    started: Duration,
    /// When this shard started, ms since the epoch.
    started_ms: i64,
    /// Latest metadata; replaced as a whole.
    pub(super) view: RefCell<Arc<View>>,
    pub(super) view_listeners: RefCell<Vec<ViewListener>>,
    pub(super) reserved: RefCell<Rc<Reserved>>,
    pub(crate) reserved_changed: WaitList,
    pub(crate) produce_gates: ProduceGates,
    pub(crate) pressure: RefCell<Pressure>,
    /// How often a topic has taken this shard for itself. Connections end when it grows.
    pub(crate) dismissals: Cell<u64>,
    pub(super) lease: Cell<Lease>,
    /// What stands in for the lease while the quorum is away.
    pub(crate) promises: RefCell<Arc<Received>>,
    pub(super) leases_lost: Cell<u64>,
    pub(super) lease_changed: WaitList,
    /// Broker settings; replaced as a whole when a dynamic one changes.
    pub(super) settings: RefCell<Rc<BrokerSettings>>,
    /// Settings of the topics that were used since the metadata changed.
    pub(super) topic_settings: RefCell<HashMap<Uuid, KnownTopic>>,
    /// Settings of topics without a configuration of their own.
    pub(super) topic_defaults: RefCell<Rc<TopicSettings>>,
    /// Settings of the groups that were used since they changed.
    pub(super) group_settings: RefCell<KnownGroups>,
}

impl<H: Host> Context<H> {
    /// A shard without partitions. `start` is the number of this start of the data folder.
    #[must_use]
    pub fn new(shard: usize, shared: Arc<Shared>, engine: Shard<H>, host: H, start: u64) -> Rc<Self> {
        let (started, started_ms) = (host.uptime(), host.now_ms());
        let settings = Rc::new(shared.static_settings.broker(|_| None));
        let topic_defaults = (shared.static_settings).topic_defaults(&Image::default(), shared.node_id);
        if let Some(config) = durability::memory_journal(&settings, shared.shards) {
            engine.configure_memory_journal(config);
        }
        let pools = &shared.pools;
        engine.share_producer_limits(&pools.producers, &pools.open_transactions);
        engine.share_clock_steps(&pools.clock_steps);
        let reserved = RefCell::new(Rc::new(Reserved::none(shared.shards)));
        Rc::new(Self {
            shard,
            shared,
            engine,
            host,
            start,
            stop: WaitList::default(),
            cleaner_stats: Cell::default(),
            scrubber_stats: Cell::default(),
            started,
            started_ms,
            view: RefCell::default(),
            view_listeners: RefCell::default(),
            reserved,
            reserved_changed: WaitList::default(),
            produce_gates: ProduceGates::new(),
            pressure: RefCell::default(),
            dismissals: Cell::new(0),
            lease: Cell::default(),
            promises: RefCell::default(),
            leases_lost: Cell::new(0),
            lease_changed: WaitList::default(),
            settings: RefCell::new(settings),
            topic_settings: RefCell::default(),
            topic_defaults: RefCell::new(topic_defaults),
            group_settings: RefCell::default(),
        })
    }

    /// The latest metadata.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    /// Why clients cannot write to a topic now; `None` if they can.
    pub(crate) fn write_guard(&self, topic: &Uuid) -> Option<WriteGuard> {
        self.view.borrow().image.mirrored().guard_of(topic)
    }

    /// Whether a topic is deleted, and waits for its restore point.
    pub(crate) fn is_closed(&self, topic: &Uuid) -> bool {
        self.view.borrow().image.closed_topics().contains(topic)
    }

    /// Has `listener` called at every new view, with the one before and the new one.
    pub fn on_new_view(&self, listener: impl Fn(&View, &View) + 'static) {
        self.view_listeners.borrow_mut().push(Box::new(listener));
    }

    /// Wall clock, ms since the epoch. It ignores a step back for up to an hour, because whatever got the
    /// earlier time would expire early.
    #[must_use]
    pub fn wall_ms(&self) -> i64 {
        self.engine.timestamp_ms()
    }

    /// Monotonic clock, ms since the epoch as of the start: for sessions and timeouts, which must
    /// not end because the wall clock was set.
    #[must_use]
    pub fn monotonic_ms(&self) -> i64 {
        self.started_ms + (self.host.uptime() - self.started).as_millis() as i64
    }

    /// The time since this shard started.
    pub(crate) fn age(&self) -> Duration {
        self.host.uptime() - self.started
    }

    /// As [`monotonic_ms`](Self::monotonic_ms), at the [`Host::turn_time`].
    pub(crate) fn turn_ms(&self) -> i64 {
        self.started_ms + self.host.turn_uptime().saturating_sub(self.started).as_millis() as i64
    }

    /// Monotonic clock, which all shards of the node share.
    pub(crate) fn now(&self) -> Instant {
        self.host.now()
    }

    /// Sleeps until a time of [`now`](Self::now).
    pub(crate) async fn sleep_until(&self, until: Instant) {
        self.sleep(until.saturating_duration_since(self.now())).await;
    }

    /// Sleeps.
    pub async fn sleep(&self, time: Duration) {
        self.host.sleep(time).await;
    }

    /// Whether the broker was told to stop; it may still be serving.
    #[must_use]
    pub fn is_stop_wanted(&self) -> bool {
        self.shared.stop_wanted.load(Ordering::Acquire) || self.is_stopping()
    }

    /// Whether the broker is stopping.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.shared.stopping.load(Ordering::Acquire)
    }
}
