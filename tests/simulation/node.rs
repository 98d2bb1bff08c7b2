//! A broker on a simulated machine: it recovers its folder, joins the quorum, registers, and takes
//! the roles that the metadata gives it, as `src/server/` has real ones do.

use std::{
    collections::HashMap,
    error::Error,
    path::PathBuf,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Duration,
};

use bytes::Bytes;
use millrace::{
    compaction,
    config::{Sources, StaticSettings},
    coordinator::{
        brokers::{self, Cause},
        member,
        node::Node,
        quorum,
    },
    data_dir::power_loss::PowerLoss,
    replication::{self, Replication, calls::CallKind, high_watermark_checkpoints},
    router::Router,
    shard::{
        context::{Context, Shared},
        topics::METADATA_KEY,
    },
};
use millrace_cluster::{
    group::GroupMemory,
    metadata::{ConfigResource, Delta, FEATURE_LEVELS, Member, MetadataRecord, NodeId, PartitionImage, Registration},
    raft,
    replica::repair_call,
};
use millrace_engine::{
    PartitionKey, ShardId,
    disk::sim::SimHost,
    host::Host,
    recovery,
    shard::{Shard, ShardConfig},
};
use uuid::Uuid;

use super::{
    admin::all_replicas,
    cluster::{Cluster, Life, NODES},
    network::Simulated,
    peers::Peers,
};

/// The topic whose records are checked.
pub(crate) const TOPIC: Uuid = Uuid::from_u128(7);
pub(crate) const TOPIC_NAME: &str = "records";
/// The compacted topic, in the histories that have one.
pub(crate) const TABLE_NAME: &str = "table";
pub(crate) const TABLE: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(8),
    partition: 0,
};
pub(crate) const PARTITIONS: u32 = 3;
/// `min.insync.replicas`.
pub(crate) const MIN_INSYNC: usize = 2;
/// `broker.session.timeout.ms`.
pub(crate) const SESSION_MS: i64 = 450;
/// Session timeout of consumer groups and share groups, ms.
pub(crate) const GROUP_SESSION_MS: i64 = 700;
/// `group.share.record.lock.duration.ms`, at its lower bound.
pub(crate) const LOCK_MS: i64 = 1_000;
/// Free space below which clients' appends are refused.
pub(crate) const FREE_BYTES_MIN: u64 = 4 << 20;

/// The replicas of a running broker.
pub(crate) type Broker = Rc<Replication<Simulated>>;

pub(crate) fn key(partition: u32) -> PartitionKey {
    PartitionKey {
        topic: TOPIC,
        partition,
    }
}

/// Timeouts at which much happens in some seconds.
fn settings() -> StaticSettings {
    let mut sources = Sources::default();
    for (name, value) in [
        ("broker.session.timeout.ms", SESSION_MS),
        ("controller.quorum.election.timeout.ms", 100),
        ("group.consumer.assignment.interval.ms", 20),
        ("group.consumer.heartbeat.interval.ms", 40),
        ("group.consumer.min.heartbeat.interval.ms", 1),
        ("group.consumer.min.session.timeout.ms", 100),
        ("group.consumer.session.timeout.ms", GROUP_SESSION_MS),
        ("group.initial.rebalance.delay.ms", 0),
        ("group.min.session.timeout.ms", 100),
        ("group.share.assignment.interval.ms", 20),
        ("group.share.heartbeat.interval.ms", 100),
        ("group.share.min.heartbeat.interval.ms", 1),
        ("group.share.min.record.lock.duration.ms", LOCK_MS),
        ("group.share.min.session.timeout.ms", 100),
        ("group.share.record.lock.duration.ms", LOCK_MS),
        ("group.share.session.timeout.ms", GROUP_SESSION_MS),
        ("log.cleaner.backoff.ms", 50),
        ("memory", 64 << 20),
        ("min.insync.replicas", MIN_INSYNC as i64),
        ("offsets.topic.num.partitions", 2),
        ("offsets.topic.segment.bytes", 40_960),
    ] {
        sources.set("--set", name, &value.to_string()).expect("a setting");
    }
    sources.finish().expect("valid settings")
}

/// Sizes at which segments roll and records leave the memory soon.
pub(crate) fn config(incarnation: u64) -> ShardConfig {
    ShardConfig {
        dir: PathBuf::from("/data"),
        shard: ShardId::FIRST,
        incarnation,
        journal_slot_bytes: 64 << 10,
        journal_slots: 8,
        direct_bytes_min: 6_000,
        room_ahead_min: 6 << 10,
        queue_bytes: 64 << 10,
        recent_bytes: 48 << 10,
        read_cache_bytes: 1 << 20,
        open_files: 4,
        sync_all_min: usize::MAX,
        free_bytes_min: FREE_BYTES_MIN,
        retention_check: Duration::from_secs(30),
        producer_expiration_ms: i64::MAX / 2,
        producers_max: 1_000,
        unwritten: Arc::default(),
    }
}

pub(crate) fn shared(node: usize) -> Arc<Shared> {
    Arc::new(Shared {
        client_listeners: Vec::new(),
        static_settings: settings(),
        own_cluster_id: "simulated".into(),
        folder_is_new: false,
        node_id: NodeId(node as i32),
        directory_id: Uuid::from_u128(node as u128),
        registered_start: AtomicU64::new(u64::MAX),
        undo_is_due: Arc::default(),
        data_dir: PathBuf::from("/data"),
        shards: 1,
        is_ready: AtomicBool::new(true),
        stop_wanted: AtomicBool::new(false),
        stopping: AtomicBool::new(false),
        is_offline: Box::new([AtomicBool::new(false)]),
    })
}

pub(crate) fn setting(resource: ConfigResource, name: &str, value: impl ToString) -> MetadataRecord {
    MetadataRecord::Config {
        resource,
        name: name.into(),
        value: Some(value.to_string()),
    }
}

/// The records of a topic whose partitions are led by different brokers.
pub(crate) fn topic(id: Uuid, name: &str, partitions: u32, configs: &[(&str, &str)]) -> Vec<MetadataRecord> {
    let mut records = vec![MetadataRecord::Topic {
        id: id.into_bytes(),
        name: name.into(),
    }];
    let of_topic = |&(key, value): &(&str, &str)| setting(ConfigResource::Topic(name.into()), key, value);
    records.extend(configs.iter().map(of_topic));
    records.extend((0..partitions).map(|partition| MetadataRecord::Partition {
        topic: id.into_bytes(),
        partition,
        state: PartitionImage::new(all_replicas(partition)),
    }));
    records
}

/// The records of the compacted topic, whose cleaner is busy.
pub(crate) fn table() -> Vec<MetadataRecord> {
    let configs = [
        ("segment.bytes", "16384"),
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "100"),
        ("max.compaction.lag.ms", "200"),
        ("min.cleanable.dirty.ratio", "0.1"),
    ];
    topic(TABLE.topic, TABLE_NAME, 1, &configs)
}

/// The first record of every node's metadata log: three voters, a topic, and `more`.
fn founding(more: &[MetadataRecord]) -> Vec<u8> {
    let member = |node: usize| Member {
        node: NodeId(node as i32),
        directory: Uuid::from_u128(node as u128).into_bytes(),
        generation: 0,
        address: Peers::address(node),
        voter: true,
    };
    let mut records = topic(TOPIC, TOPIC_NAME, PARTITIONS, &[("segment.bytes", "40960")]);
    records.extend_from_slice(more);
    raft::found("simulated", (0..NODES).map(member).collect(), FEATURE_LEVELS.1, records)
}

/// Starts a broker, whose tasks run until its process ends. It gives up if its disk fails while it
/// starts.
pub(crate) async fn run(cluster: Rc<Cluster>, node: usize, host: SimHost, has_lost_power: bool) {
    match start(&cluster, node, host, has_lost_power).await {
        Ok(()) => {}
        Err(error) if matches!(error.downcast_ref(), Some(brokers::RegisterError::Refused(_))) => {
            cluster.violate(format!("node {node} is refused: {error}"));
        }
        Err(error) => {
            tracing::info!(node, %error, "does not start");
            cluster.set_life(node, Life::GivenUp);
        }
    }
}

async fn start(
    cluster: &Rc<Cluster>,
    number: usize,
    host: SimHost,
    has_lost_power: bool,
) -> Result<(), Box<dyn Error>> {
    let recovered = recovery::recover(&host, &config(0), 1).await?;
    let start = recovered.incarnation;
    let engine = Shard::open(host.clone(), config(start)).await?;
    let e = engine.clone();
    host.spawn(async move { e.run_commits().await });
    let e = engine.clone();
    host.spawn_background(async move { e.run_housekeeping().await });
    let context = Context::new(0, shared(number), engine, host.clone(), start);
    let broker = Replication::new(Rc::clone(&context));
    let node = Node::on_platform(Peers::new(cluster, &broker), Router::new(1).0.on(0));
    high_watermark_checkpoints::remember(&broker, high_watermark_checkpoints::find(&broker).await?);
    let mut logs: HashMap<_, _> = recovered.partitions.into_iter().map(|log| (log.key, log)).collect();
    let metadata = logs.remove(&METADATA_KEY);
    let mut stored = quorum::open_log(&context.engine, metadata.clone()).await?;
    if stored.is_empty() {
        stored = quorum::begin_log(&context.engine, founding(&cluster.founding)).await?;
    }
    let groups_memory = GroupMemory {
        members: 1 << 20,
        offsets: 1 << 20,
    };
    member::start(&node, &stored, 0, groups_memory)?;
    host.spawn(replication::leading::run(Rc::clone(&broker)));
    host.spawn_background(high_watermark_checkpoints::run(Rc::clone(&broker)));
    cluster.set_life(number, Life::Joining(Rc::clone(&node)));

    let registration = Registration {
        node: context.shared.node_id,
        incarnation: u128::from(start).to_be_bytes(),
        directory: context.shared.directory_id.into_bytes(),
        clients: Vec::new(),
        peers: Vec::new(),
        rack: None,
        min_insync: MIN_INSYNC as u32,
        start,
        levels: FEATURE_LEVELS,
    };
    let power_loss = has_lost_power.then_some(PowerLoss { was_unflushed: false });
    brokers::register(&node, &registration, Cause::Start { power_loss }).await?;
    node.coordinator().controller.remember(recovered.homes);
    let (view, _) = node.coordinator().controller.next_view(&context.shared);
    let logs = context
        .keep_assigned(&config(start), &view, logs, metadata.as_ref())
        .await?;
    let logs = logs.into_iter().map(|log| (log.key, log)).collect();
    // No simulated broker stops in an orderly way.
    broker.set_logs_trusted(start == 1);
    context
        .install(Arc::clone(&view), &Delta::everything(), logs, &broker)
        .await;
    broker.set_logs_trusted(true);
    member::coordinate(&node, registration, &view);
    compaction::start(&broker);
    // Simulated nodes have no scrubber, and a failed follower waits for its leader's word.
    (broker.calls).serve_node(CallKind::Scrub, async |_| Bytes::from_static(repair_call::SOUND));
    cluster.set_life(number, Life::Serving(node));
    Ok(())
}
