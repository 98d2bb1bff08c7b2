//! What each shard reports about itself. This part runs on the shards.

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use hdrhistogram::Histogram;
use millrace_broker::{
    kafka::{
        common::{
            health::ClusterProblem,
            set_aside::Listing,
            survival,
            usage::{self, LimitUsage},
        },
        service::{
            Service,
            api_stats::{ApiReport, CommandCounts},
            subscriptions::SubscriptionCounts,
        },
    },
    mirror,
    node::Node,
    replication::Replication,
    shard::{cleaner_stats::CleanerStats, topics::METADATA_KEY, view::View},
    share::partitions::{
        self,
        jobs::{JobTotals, Jobs},
    },
    tiering,
};
use millrace_cluster::{controller::slow_disks, metadata::NodeId, transaction::Totals};
use millrace_engine::{
    Offset, PartitionKey,
    delays::Delays,
    disk::linux::DiskCounts,
    host::Host,
    shard::{Partition, PartitionStatus, Traffic},
    sync::Usage,
};
use millrace_net::quic::PathStats;
use millrace_runtime::memory::{self, PoolUsage};

use super::scrubber_metrics::ScrubberReport;

/// Partitions that are looked at before other tasks run: each takes some 100 ns.
const LOOKED_AT_ONCE: usize = 128;

/// One shard. Counters begin at its start.
#[derive(Debug)]
pub(super) struct ShardReport {
    /// Time that the thread was not idle.
    pub busy: Duration,
    /// Connections whose next request waits for admission.
    pub waiting_connections: usize,
    /// Time that requests have waited for admission.
    pub admission_wait: Duration,
    /// Produce requests in progress.
    pub produces_in_flight: usize,
    /// Subscriptions of its connections.
    pub subscriptions: SubscriptionCounts,
    /// Bytes of the journal that are in use, and its size.
    pub journal_bytes: (u64, u64),
    /// Parts of its memory, by name.
    pub memory: [(&'static str, Usage); 7],
    /// Connections over its local socket, with or without a ring.
    pub local_connections: usize,
    /// The memory of payloads.
    pub pool: PoolUsage,
    /// I/O on files.
    pub disk: DiskCounts,
    /// Network paths to other nodes' shards.
    pub paths: Vec<(NodeId, PathStats)>,
    /// Groups that the journal has written.
    pub journal_groups: u64,
    /// Time that the journal has waited for turns on the disk.
    pub journal_wait: Duration,
    /// Batches appended.
    pub batches: u64,
    /// Reads served from memory, and from segments.
    pub reads: (u64, u64),
    /// Time that the journal takes for a group, µs.
    pub journal_writes: Histogram<u64>,
    /// The last journal writes that took long, and the last times that the thread did not run its
    /// tasks. They ended so long ago, and took so long.
    pub delays: [(&'static str, Vec<(Duration, Duration)>); 2],
    /// Why the shard is offline, if it is.
    pub offline: Option<String>,
    /// What its transaction coordinators hold and have done.
    pub transactions: Totals,
    /// Transactional ids that it has evicted.
    pub evicted_ids: u64,
    /// How full its limits are.
    pub limits: Vec<LimitUsage>,
    /// What its share partitions hold and have done.
    pub shares: partitions::Totals,
    /// The records that wait in its share partitions.
    pub jobs: Jobs,
    pub job_totals: JobTotals,
    /// Share sessions of the whole node.
    pub share_sessions: usize,
    /// What its cleaner has done, and has left to do.
    pub cleaner: CleanerStats,
    /// What its scrubber has done, and its damaged replicas.
    pub scrubber: ScrubberReport,
    /// Its share of each mirror.
    pub mirrors: Vec<mirror::Stats>,
    /// Its uploads and downloads, if the broker has an object store or needs one.
    pub tiering: Option<tiering::Stats>,
    /// Requests by API.
    pub requests: Vec<ApiReport>,
    /// Administrative commands that it has answered.
    pub commands: CommandCounts,
    /// Its partitions.
    pub partitions: Vec<PartitionReport>,
    /// Of the first shard only.
    pub coordinator: Option<CoordinatorReport>,
}

impl ShardReport {
    /// All parts of its memory, by name.
    pub(super) fn budgets(&self) -> impl Iterator<Item = (&'static str, Usage)> {
        let tiering = self.tiering.iter();
        let tiering =
            tiering.flat_map(|stats| [("uploads", stats.upload_memory), ("remote_cache", stats.cache_memory)]);
        self.memory.into_iter().chain(tiering)
    }
}

/// A replica on this node.
#[derive(Debug)]
pub(super) struct PartitionReport {
    /// Topic id and number.
    pub key: PartitionKey,
    /// Offsets on this node's disk.
    pub status: PartitionStatus,
    /// The first offset that clients can read, from either tier.
    pub log_start: Offset,
    /// Where `read_committed` consumers stop.
    pub last_stable_offset: Offset,
    /// Age of its oldest open transaction, or 0.
    pub oldest_transaction_ms: i64,
    /// Bytes of its segments.
    pub size_bytes: u64,
    /// Bytes appended and read since it is on this shard.
    pub traffic: Traffic,
    /// Whether its disk has failed, or is damaged.
    pub is_offline: bool,
    /// Records that each follower lacks, if this replica leads.
    pub follower_lags: Vec<(NodeId, u64)>,
}

/// What the first shard knows of the cluster.
#[derive(Debug)]
pub(super) struct CoordinatorReport {
    /// The metadata.
    pub view: Arc<View>,
    /// Node that leads the metadata quorum.
    pub quorum_leader: Option<NodeId>,
    /// Raft term.
    pub term: u64,
    /// How often this node has seen another leader of the quorum.
    pub elections: u64,
    /// How often this node has lost its lease.
    pub leases_lost: u64,
    /// Last committed index of the metadata log.
    pub committed: u64,
    /// Groups that this node coordinates, by state.
    pub groups: BTreeMap<&'static str, usize>,
    /// The same groups by type.
    pub group_types: BTreeMap<&'static str, usize>,
    /// Members of these groups.
    pub members: usize,
    /// Whether this node's disk hangs or crawls.
    pub has_slow_disk: bool,
    /// Entries in the folder `set-aside`; `None` if it cannot be listed.
    pub set_aside: Option<usize>,
    /// None while the quorum has no leader.
    pub voters: Vec<NodeId>,
}

/// What is wrong with this shard: for life only what a restart may mend. Takes as long however many
/// partitions there are.
pub(super) fn obstacles(node: &Node, for_readiness: bool) -> Vec<String> {
    let offline = node.context.engine.offline_cause();
    let mut obstacles: Vec<String> = offline
        .map(|cause| format!("shard {} is offline: {cause}", node.context.shard))
        .into_iter()
        .collect();
    if for_readiness && node.is_coordinator() {
        let (coordinator, view) = (node.coordinator(), node.context.view());
        let leader = coordinator.controller.quorum.with(|quorum| quorum.leader());
        if leader.is_none() {
            obstacles.push(ClusterProblem::NoQuorum.to_string());
        }
        if !view.image.is_active(view.me) {
            obstacles.push("the cluster has fenced this broker".to_owned());
        }
        // If all disks are slow, no other broker would serve its clients better.
        let has_healthy_broker = || {
            view.image
                .active()
                .any(|node| slow_disks::is_healthy(&view.image, node))
        };
        if slow_disks::is_slow(&view.image, view.me) && has_healthy_broker() {
            obstacles.push("the disk hangs or crawls, so this broker hands its partitions to others".to_owned());
        }
    }
    obstacles
}

/// Builds this shard's report.
pub(super) async fn of_shard(service: Rc<Service>) -> ShardReport {
    let (engine, counters) = (&service.context.engine, service.context.engine.counters());
    let mut partitions = Vec::new();
    for (n, some) in engine.partitions().chunks(LOOKED_AT_ONCE).enumerate() {
        if n > 0 {
            service.context.host.yield_now().await;
        }
        let clients = some.iter().filter(|p| p.key != METADATA_KEY);
        partitions.extend(clients.map(|p| of_partition(&service.replication, p)));
    }
    let now = service.context.host.uptime();
    let ago = |delays: &Delays| {
        let all = delays.recent().into_iter();
        all.map(|d| (now.saturating_sub(d.ended), d.took)).collect()
    };
    let [appends, recent_batches, read_cache] = engine.memory();
    let has_store = service.context.settings().remote_storage_url.is_some();
    // A broker that lacks the store of its cluster reports that.
    let is_news = |stats: &tiering::Stats| has_store || stats.store_problem.is_some() || !stats.partitions.is_empty();
    ShardReport {
        busy: millrace_runtime::busy(),
        waiting_connections: service.admission.waiting(),
        admission_wait: service.admission.waited(),
        produces_in_flight: service.in_flight.get(),
        subscriptions: service.subscriptions.counts(),
        journal_bytes: engine.journal_usage(),
        memory: [
            ("appends", appends),
            ("recent_batches", recent_batches),
            ("read_cache", read_cache),
            ("requests", service.requests.usage()),
            ("fetch_responses", service.answers.usage()),
            ("other_responses", service.unread.usage()),
            ("rings", service.local.rings.usage()),
        ],
        local_connections: service.local.connections.get(),
        pool: memory::usage(),
        disk: service.context.host.disk_counts(),
        paths: service.replication.paths(),
        journal_groups: counters.groups.get(),
        journal_wait: engine.journal_wait(),
        batches: counters.batches.get(),
        reads: (counters.memory_reads.get(), counters.segment_reads.get()),
        journal_writes: counters.journal_writes.snapshot(),
        delays: [
            ("journal write", ago(&counters.journal_delays)),
            ("pause", ago(&service.pauses)),
        ],
        offline: engine.offline_cause(),
        transactions: service.node.transactions.totals(),
        evicted_ids: service.node.transactions.evicted(),
        limits: usage::of_shard(&service),
        shares: service.node.shares.totals(),
        jobs: Jobs::sum(&service.node.shares.jobs(|_| true)),
        job_totals: service.node.shares.job_totals(),
        share_sessions: service.clients.share_sessions.count(),
        cleaner: service.context.cleaner_stats.get(),
        scrubber: ScrubberReport::of(&service.context),
        mirrors: service.mirrors().stats(),
        tiering: Some(service.tiering().stats()).filter(is_news),
        requests: service.stats.by_api(),
        commands: service.stats.commands(),
        partitions,
        coordinator: service.node.is_coordinator().then(|| of_coordinator(&service.node)),
    }
}

fn of_partition(replication: &Replication, partition: &Rc<Partition>) -> PartitionReport {
    let (slot, status) = (replication.slot(&partition.key), partition.status());
    let opened_ms = partition.with_state(|log| log.transactions.open().map(|t| t.first_timestamp).min());
    PartitionReport {
        key: partition.key,
        status,
        log_start: slot.as_ref().map_or(status.log_start, |slot| slot.log_start()),
        last_stable_offset: partition.last_stable_offset(),
        oldest_transaction_ms: opened_ms.map_or(0, |since| replication.context.wall_ms().saturating_sub(since).max(0)),
        size_bytes: partition.size_bytes(),
        traffic: partition.traffic(),
        is_offline: partition.check_healthy().is_err(),
        follower_lags: slot.map_or_else(Vec::new, |s| s.follower_lags()),
    }
}

fn of_coordinator(node: &Node) -> CoordinatorReport {
    let coordinator = node.coordinator();
    let (quorum_leader, term, committed) =
        (coordinator.controller.quorum).with(|quorum| (quorum.leader(), quorum.term(), quorum.commit_index()));
    let (mut groups, mut group_types) = (BTreeMap::new(), BTreeMap::new());
    let mut members = 0;
    coordinator.groups.for_each(|group| {
        *groups.entry(group.state_name()).or_default() += 1;
        *group_types.entry(group.group_type().name()).or_default() += 1;
        members += group.member_count();
    });
    CoordinatorReport {
        view: node.context.view(),
        quorum_leader,
        term,
        elections: coordinator.controller.quorum.elections(),
        leases_lost: node.context.leases_lost(),
        committed,
        groups,
        group_types,
        members,
        has_slow_disk: node.context.shared.disk_health.is_slow(),
        set_aside: Listing::of_node(&node.context).ok().map(|listing| listing.count),
        voters: survival::voters(node),
    }
}
