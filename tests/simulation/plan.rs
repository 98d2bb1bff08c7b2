//! What a history's cluster is like: its settings and sizes, its metadata, and the faults that it has.

use std::{cell::RefCell, path::PathBuf, rc::Rc, sync::atomic::AtomicU64, time::Duration};

use millrace_broker::kafka::service::Buffers;
use millrace_cluster::{
    access::acl::{Acl, Operation, PatternType, Permission, ResourceType},
    metadata::{ConfigResource, FEATURE_LEVELS, MetadataRecord, NodeId, PartitionImage},
};
use millrace_engine::{ShardId, disk::sim::SimRng, shard::ShardConfig};
use millrace_settings::{Sources, StaticSettings};

use crate::{
    clients::{INTRUDER_IP, PLAIN, PLAIN_NAME},
    cluster::NODES,
    node::{self, FREE_BYTES_MIN, GROUP_SESSION_MS, LOCK_MS, MIN_INSYNC, PARTITIONS, SESSION_MS, TOPIC, TOPIC_NAME},
    tally::Tally,
    tiering::bucket::Bucket,
};

/// The data folder of every machine.
pub(crate) const DATA: &str = "/data";
pub(crate) const UNPROVEN_ELECTIONS: &str = "unproven.leader.election.enable";

#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) cluster_id: &'static str,
    /// Brokers, all of which vote. Topics have three replicas, or as many as there are brokers.
    pub(crate) nodes: usize,
    /// The last so many of them are no founders, and ask for admission when they start.
    pub(crate) joiners: usize,
    /// The distance from the first replica of a partition to that of the next.
    pub(crate) stride: usize,
    pub(crate) shards: usize,
    /// The feature level that the cluster is founded with. The operator raises it among the faults.
    pub(crate) level: u16,
    /// The metadata that the cluster is founded with.
    pub(crate) founding: Vec<MetadataRecord>,
    /// Broker settings that replace those of [`Plan::settings`].
    pub(crate) overrides: Vec<(&'static str, String)>,
    /// Broker settings that are not given at all.
    pub(crate) unset: Vec<&'static str>,
    /// Each node's `broker.rack`, if they have any.
    pub(crate) racks: Vec<char>,
    pub(crate) storage: ShardConfig,
    pub(crate) buffers: Buffers,
    /// The clients of `clients.rs` and `groups.rs` each begin a request once in so many ms. They do not run
    /// if it is 0.
    pub(crate) plain_interval_ms: u64,
    /// The plain clients send some records with `acks=1`.
    pub(crate) has_acks_one: bool,
    /// ACLs deny the intruder the plain topic.
    pub(crate) has_acls: bool,
    /// No fault may take what was written and not flushed.
    pub(crate) keeps_unflushed: bool,
    /// The node whose disk damages and loses what it has flushed.
    pub(crate) bad_disk: Option<usize>,
    /// Bits of the plain topic's segments flip on all nodes, but one copy of each batch stays sound.
    pub(crate) has_bit_rot: bool,
    /// Disks are slow or hang, nodes stop in order or stay away for long, and leaders are reassigned.
    pub(crate) has_slow_faults: bool,
    /// Topics commit at a majority, and the operator switches that off and on.
    pub(crate) has_majorities: bool,
    /// The operator pins topics to cores, and unpins them.
    pub(crate) has_pins: bool,
    /// The memory of recent batches is checked all the time. No batch may be much longer than the queue of appends.
    pub(crate) checks_memory: bool,
    /// The nodes have an object store, which has faults too.
    pub(crate) has_store: bool,
    /// Leaders soon read their old objects back, so the store damages those and pages too.
    pub(crate) scrubs_store: bool,
    /// The store neither loses nor alters an object.
    pub(crate) spares_objects: bool,
    /// Another cluster's bucket, whose objects this cluster shares.
    pub(crate) shared_bucket: Option<Rc<Bucket>>,
    /// Counts the faults and repairs of the history. Clones share it.
    pub(crate) tally: Rc<RefCell<Tally>>,
}

/// Sizes at which segments roll and records leave the memory soon.
pub(crate) fn storage(shards: usize) -> ShardConfig {
    ShardConfig {
        dir: PathBuf::from(DATA),
        shard: ShardId::FIRST,
        incarnation: 0,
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
        unwritten: (0..shards).map(|_| AtomicU64::new(0)).collect(),
    }
}

pub(crate) fn one_of<T: Copy>(rng: &mut SimRng, all: &[T]) -> T {
    all[rng.below(all.len() as u64) as usize]
}

impl Plan {
    /// Nodes with two shards, the topic that every history has, and no clients.
    pub(crate) fn new(seed: u64) -> Self {
        // Producer ids would begin at random otherwise.
        let mut founding = vec![MetadataRecord::ProducerIds { next: 1_000 }];
        founding.extend(node::topic(
            TOPIC,
            TOPIC_NAME,
            PARTITIONS,
            &[("segment.bytes", "40960")],
        ));
        Self {
            seed,
            cluster_id: "simulated",
            nodes: NODES,
            joiners: 0,
            stride: 1,
            shards: 2,
            level: FEATURE_LEVELS.1,
            founding,
            overrides: Vec::new(),
            unset: Vec::new(),
            racks: Vec::new(),
            storage: storage(2),
            buffers: Buffers {
                requests: 1 << 20,
                answers: 1 << 20,
                unread: 1 << 20,
                settings_told: 10_000,
                sessions: 1 << 20,
            },
            plain_interval_ms: 0,
            has_acks_one: false,
            has_acls: false,
            keeps_unflushed: false,
            bad_disk: None,
            has_bit_rot: false,
            has_slow_faults: false,
            has_majorities: false,
            has_pins: false,
            checks_memory: false,
            has_store: false,
            scrubs_store: false,
            spares_objects: false,
            shared_bucket: None,
            tally: Rc::default(),
        }
    }

    /// Nodes with one shard, for scripts that call a broker's parts.
    pub(crate) fn one_shard() -> Self {
        Self {
            shards: 1,
            ..Self::new(1)
        }
    }

    /// All faults, the plain clients, and settings and limits that the seed chooses.
    pub(crate) fn mixed(seed: u64) -> Self {
        let rng = &mut SimRng::new(seed ^ 0x91a7);
        let mut plan = Self::new(seed).with_plain_clients(one_of(rng, &[4, 8, 16]));
        plan.checks_memory = true;
        plan.shards = one_of(rng, &[1, 2, 2, 2, 3]);
        plan.has_slow_faults = rng.below(3) > 0;
        match rng.below(4) {
            0 => {}
            1 => plan.has_bit_rot = true,
            _ => plan.bad_disk = Some(rng.below(NODES as u64) as usize),
        }
        plan.storage = ShardConfig {
            journal_slots: one_of(rng, &[4, 8]),
            direct_bytes_min: one_of(rng, &[2_000, 6_000, 64 << 10]),
            queue_bytes: one_of(rng, &[16 << 10, 64 << 10]),
            recent_bytes: one_of(rng, &[48 << 10, 256 << 10]),
            open_files: one_of(rng, &[2, 4, 64]),
            sync_all_min: one_of(rng, &[2, usize::MAX]),
            ..plan.storage
        };
        plan.buffers.requests = one_of(rng, &[32 << 10, 1 << 20]);
        plan.buffers.answers = one_of(rng, &[512 << 10, 4 << 20]);
        // Such a topic does not wait for replicas that are down, so one bad disk may cost it records.
        if rng.below(2) == 0 && plan.bad_disk.is_none() {
            plan = plan.in_memory();
        }
        if rng.below(3) == 0 {
            plan = plan.with_acls();
        }
        plan.overrides.extend([
            (
                "replica.straggler.time.min.ms",
                one_of(rng, &["10", "50", "150"]).into(),
            ),
            ("broker.slow.disk.timeout.ms", one_of(rng, &["400", "1000"]).into()),
        ]);
        // Bits rot only while all replicas are in sync, which quiet periods make rare.
        if rng.below(4) < if plan.has_bit_rot { 3 } else { 1 } {
            plan = plan.patient();
        }
        // A bad disk while another node is down may cost records otherwise, as in `scenarios/repairs/random`.
        if plan.bad_disk.is_some() {
            plan = plan.set(UNPROVEN_ELECTIONS, false);
        }
        if SimRng::new(seed ^ 0x3a70).below(2) == 0 {
            plan = plan.at_majority();
        }
        plan.set("log.scrubber.interval.ms", one_of(rng, &[300, 1_000, 2_000]))
            .set("max.incremental.fetch.session.cache.slots", one_of(rng, &[1, 1_000]))
            .set("max.inflight.requests.per.connection", one_of(rng, &[1, 100]))
            .set("replica.lag.time.max.ms", one_of(rng, &[2_500, 10_000]))
            .set("broker.failover.timeout.ms", one_of(rng, &[300, SESSION_MS]))
    }

    /// The same cluster with so many brokers. A single one has no second copy to make up for a fault that loses data.
    pub(crate) fn with_nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        let mut founding = std::mem::take(&mut self.founding);
        for record in &mut founding {
            if let MetadataRecord::Partition { partition, state, .. } = record
                && state.replicas.len() == NODES
            {
                *state = PartitionImage::new(self.replicas(*partition));
            }
        }
        self.founding = founding;
        if nodes > 1 {
            return self;
        }
        (self.bad_disk, self.has_bit_rot) = (None, false);
        self.set("min.insync.replicas", 1)
    }

    pub(crate) fn founders(&self) -> usize {
        self.nodes - self.joiners
    }

    /// The replicas of the partition with this index; each index prefers another leader.
    pub(crate) fn replicas(&self, partition: u32) -> Vec<NodeId> {
        let replica = |n: usize| NodeId(((n + partition as usize * self.stride) % self.nodes) as i32);
        (0..self.nodes.min(NODES)).map(replica).collect()
    }

    /// All topics commit at a majority, the internal ones too.
    pub(crate) fn at_majority(mut self) -> Self {
        self.has_majorities = true;
        self.set("commit.quorum", "majority")
    }

    /// Nodes with four shards, whose cores are pinned, and balanced every second.
    pub(crate) fn with_pins(mut self) -> Self {
        (self.shards, self.has_pins) = (4, true);
        self.set("core.imbalance.check.interval.seconds", 1)
    }

    /// Stragglers and slow disks are waited for, so partitions stall for longer.
    pub(crate) fn patient(self) -> Self {
        self.set("replica.straggler.time.min.ms", 3_600_000)
            .set("broker.slow.disk.timeout.ms", 3_600_000)
    }

    /// The nodes whose files may be damaged.
    pub(crate) fn damaged_nodes(&self) -> impl Iterator<Item = usize> + use<> {
        let (bad_disk, has_bit_rot) = (self.bad_disk, self.has_bit_rot);
        (0..self.nodes).filter(move |node| has_bit_rot || bad_disk == Some(*node))
    }

    /// Adds to the metadata that the cluster is founded with.
    pub(crate) fn with(mut self, records: Vec<MetadataRecord>) -> Self {
        self.founding.extend(records);
        self
    }

    /// Replaces a broker setting.
    pub(crate) fn set(mut self, name: &'static str, value: impl ToString) -> Self {
        self.overrides.push((name, value.to_string()));
        self
    }

    pub(crate) fn with_plain_clients(mut self, interval_ms: u64) -> Self {
        self.plain_interval_ms = interval_ms;
        self.with(node::topic(
            PLAIN,
            PLAIN_NAME,
            PARTITIONS,
            &[("segment.bytes", "40960")],
        ))
    }

    /// Adds records with `acks=1`, unless a fault may take what one node has acknowledged, or moves it to a store.
    pub(crate) fn with_acks_one(mut self) -> Self {
        self.has_acks_one = self.damaged_nodes().next().is_none() && !self.keeps_unflushed && !self.has_store;
        self
    }

    /// The plain topic has `durability=memory`.
    pub(crate) fn in_memory(mut self) -> Self {
        self.keeps_unflushed = true;
        let topic = ConfigResource::Topic(PLAIN_NAME.into());
        self.with(vec![node::setting(topic, "durability", "memory")])
    }

    /// In every second history without damage, the topic that every history has flushes only transactions.
    pub(crate) fn with_lazy_flushes(self) -> Self {
        let is_lazy = self.seed.is_multiple_of(2) && self.damaged_nodes().next().is_none();
        let lazy = || node::setting(ConfigResource::Topic(TOPIC_NAME.into()), "flush.messages", 1_000_000);
        self.with(is_lazy.then(lazy).into_iter().collect())
    }

    pub(crate) fn with_acls(mut self) -> Self {
        self.has_acls = true;
        let acl = |host: String, permission| {
            MetadataRecord::Acl(Acl {
                resource: ResourceType::Topic,
                pattern: PatternType::Literal,
                name: PLAIN_NAME.into(),
                principal: "User:ANONYMOUS".into(),
                host,
                operation: Operation::All,
                permission,
            })
        };
        self.with(vec![
            acl("*".into(), Permission::Allow),
            acl(INTRUDER_IP.to_string(), Permission::Deny),
        ])
        .set(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .set("allow.everyone.if.no.acl.found", true)
    }

    /// Timeouts at which much happens in some seconds.
    pub(crate) fn settings(&self) -> StaticSettings {
        let usual = [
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
            ("group.streams.assignment.interval.ms", 20),
            ("group.streams.heartbeat.interval.ms", 40),
            ("group.streams.initial.rebalance.delay.ms", 50),
            ("group.streams.num.standby.replicas", 1),
            ("group.streams.session.timeout.ms", GROUP_SESSION_MS),
            ("log.cleaner.backoff.ms", 50),
            ("log.scrubber.interval.ms", 2_000),
            ("memory", 64 << 20),
            ("min.insync.replicas", MIN_INSYNC as i64),
            ("offsets.topic.num.partitions", 2),
            ("offsets.topic.segment.bytes", 40_960),
        ];
        let usual = usual.map(|(name, value)| (name, value.to_string()));
        let mut sources = Sources::default();
        for (name, value) in usual.iter().chain(&self.overrides) {
            if !self.unset.contains(name) {
                sources.set("--set", name, value).expect("a setting");
            }
        }
        sources.finish().expect("valid settings")
    }
}
