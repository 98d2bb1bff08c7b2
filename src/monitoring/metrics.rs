//! Builds the metrics from the shards' reports. After a change, `scripts/metrics-reference.py` writes
//! their reference, `docs/reference/metrics.md`.

use std::{
    collections::{BTreeMap, HashMap},
    path::Path,
};

use hdrhistogram::Histogram;
use millrace_broker::{
    host::{clock::now_ms, io_driver},
    kafka::limits::connection_counts::ConnectionCounts,
    shard::view::View,
};
use millrace_cluster::{health::PartitionCounts, survival::Survival};
use millrace_cluster::{metadata::NodeId, survival::Conditions};
use millrace_engine::{PartitionMap, format::layout, shard::Traffic};
use millrace_net::{kafka::errors::ResponseError, quic::PathStats};
use millrace_settings::StaticSettings;
use prometheus_client::registry::Unit;
use uuid::Uuid;

use super::{
    cleaner_metrics, group_metrics,
    group_report::Groups,
    limit_metrics, mirror_metrics,
    page::{Labels, Page},
    process,
    report::{CoordinatorReport, PartitionReport, ShardReport},
    scrubber_metrics, shard_metrics, share_metrics, tiering_metrics, transaction_metrics,
};

/// Topics that have samples of their own; the first ones by name.
pub(super) const TOPICS_MAX: usize = 2_000;
/// Partitions that have samples of their own.
pub(super) const PARTITIONS_MAX: usize = 20_000;

/// A report of each shard, in their order; `None` where one did not answer in time.
pub(super) type Reports = Vec<Option<ShardReport>>;

/// What clients did with a topic since the broker started.
#[derive(Clone, Copy, Default)]
struct Volume {
    produced_bytes: u64,
    produced_records: u64,
    read_bytes: u64,
}

/// Sums by topic that go on growing when a partition changes its core, where its own counters begin
/// again.
#[derive(Default)]
pub(super) struct TopicTotals {
    /// What each shard has reported last. A partition that changes its core may be in the reports of
    /// both.
    last: HashMap<usize, PartitionMap<Traffic>>,
    topics: HashMap<Uuid, Volume>,
}

impl TopicTotals {
    /// Adds what has happened since the last reports.
    pub(super) fn update(&mut self, reports: &Reports, view: &View) {
        for (shard, report) in reports.iter().enumerate() {
            if let Some(report) = report {
                self.add(shard, report.partitions.iter().map(|p| (p.key, p.traffic)).collect());
            }
        }
        self.topics.retain(|id, _| view.image.topic_by_id(id).is_some());
    }

    /// Adds what has happened on a shard since its last report.
    fn add(&mut self, shard: usize, now: PartitionMap<Traffic>) {
        let before = self.last.remove(&shard).unwrap_or_default();
        let grown = |now: u64, before: u64| if now >= before { now - before } else { now };
        for (key, now) in &now {
            let before = before.get(key).copied().unwrap_or_default();
            let topic = self.topics.entry(key.topic).or_default();
            topic.produced_bytes += grown(now.produced_bytes, before.produced_bytes);
            topic.produced_records += grown(now.produced_records, before.produced_records);
            topic.read_bytes += grown(now.read_bytes, before.read_bytes);
        }
        self.last.insert(shard, now);
    }
}

pub(super) fn partitions(reports: &Reports) -> impl Iterator<Item = &PartitionReport> {
    reports.iter().flatten().flat_map(|shard| &shard.partitions)
}

pub(super) fn coordinator(reports: &Reports) -> Option<&CoordinatorReport> {
    reports.first()?.as_ref()?.coordinator.as_ref()
}

pub(super) fn one(value: f64) -> [(Labels, f64); 1] {
    [(Labels::new(), value)]
}

pub(super) fn add_io_driver(page: &mut Page, settings: &StaticSettings) {
    let driver = vec![("driver", io_driver::chosen(settings).name().to_owned())];
    let help = "How the shards do their I/O: ring, glommio or epoll. The fastest is ring, and `millrace doctor` says \
                how to get it.";
    page.gauges("millrace_io_driver_info", help, None, [(driver, 1.0)]);
}

/// The metrics of `/metrics`.
pub(super) fn broker(
    reports: &Reports,
    totals: &mut TopicTotals,
    connections: &ConnectionCounts,
    data_dir: &Path,
) -> Page {
    let mut page = Page::default();
    let build = vec![("version", env!("CARGO_PKG_VERSION").to_owned())];
    page.gauges("millrace_build_info", "Version of this broker.", None, [(build, 1.0)]);
    process::add(&mut page);
    page.gauges(
        "millrace_connections",
        "Open connections of clients.",
        None,
        one(connections.open() as f64),
    );
    if let Ok(disk) = rustix::fs::statvfs(data_dir) {
        let bytes = |blocks: u64| one((blocks * disk.f_frsize) as f64);
        let free = "Free space on the disk of the data folder.";
        page.gauges("millrace_disk_free", free, Some(Unit::Bytes), bytes(disk.f_bavail));
        let size = "Size of the disk of the data folder.";
        page.gauges("millrace_disk_size", size, Some(Unit::Bytes), bytes(disk.f_blocks));
    }
    if let Ok(disk) = rustix::fs::statvfs(layout::journal_dir(data_dir)) {
        let bytes = |blocks: u64| one((blocks * disk.f_frsize) as f64);
        let free = "Free space on the disk of the journals.";
        page.gauges(
            "millrace_journal_disk_free",
            free,
            Some(Unit::Bytes),
            bytes(disk.f_bavail),
        );
        let size = "Size of the disk of the journals.";
        page.gauges(
            "millrace_journal_disk_size",
            size,
            Some(Unit::Bytes),
            bytes(disk.f_blocks),
        );
    }
    let refused = connections.refused();
    page.counters(
        "millrace_refused_connections",
        "Connections of clients that were closed because of a limit, the TLS handshake, or the log-in.",
        None,
        refused.map(|(reason, count)| (vec![("reason", reason.to_owned())], count as f64)),
    );
    shard_metrics::add(&mut page, reports);
    limit_metrics::add(&mut page, reports);
    let coordinator = coordinator(reports);
    if let Some(coordinator) = coordinator {
        cluster(&mut page, coordinator);
    }
    // Without one of the shards, sums would go back. Prometheus takes that for a restart, and would
    // add all that they had been before.
    if reports.iter().all(Option::is_some) {
        requests(&mut page, reports);
        commands(&mut page, reports);
        peers(&mut page, reports);
        transaction_metrics::add(&mut page, reports);
        share_metrics::add(&mut page, reports);
        cleaner_metrics::add(&mut page, reports);
        mirror_metrics::add(&mut page, reports.iter().flatten().flat_map(|report| &report.mirrors));
        let scrubbers = reports.iter().flatten().map(|report| &report.scrubber);
        scrubber_metrics::add(&mut page, scrubbers, coordinator.map(|c| &*c.view));
        if let Some(coordinator) = coordinator {
            totals.update(reports, &coordinator.view);
            topics(&mut page, reports, totals, &coordinator.view);
            tiering_metrics::add(&mut page, reports, &coordinator.view.image, now_ms());
        }
    }
    page
}

/// Metrics of the requests of all shards, by API.
fn requests(page: &mut Page, reports: &Reports) {
    let mut latencies: BTreeMap<i16, (String, Histogram<u64>)> = BTreeMap::new();
    let mut errors: BTreeMap<(String, i16), u64> = BTreeMap::new();
    for requests in reports.iter().flatten().flat_map(|r| &r.requests) {
        let name = format!("{:?}", requests.api);
        for (code, count) in &requests.errors {
            *errors.entry((name.clone(), *code)).or_default() += count;
        }
        match latencies.get_mut(&(requests.api as i16)) {
            Some((_, all)) => all.add(&requests.latencies).expect("all have the same bounds"),
            None => {
                latencies.insert(requests.api as i16, (name, requests.latencies.clone()));
            }
        }
    }
    let samples = latencies.values().map(|(name, all)| (vec![("api", name.clone())], all));
    page.latencies(
        "millrace_request_duration",
        "Time from a request to its response. A Fetch includes the wait for records.",
        samples,
    );
    let samples = errors.into_iter().map(|((api, code), count)| {
        let error = ResponseError::from_code(code).map_or_else(|| code.to_string(), |e| format!("{e:?}"));
        (vec![("api", api), ("error", error)], count as f64)
    });
    page.counters(
        "millrace_response_errors",
        "Errors in responses, by Kafka's names.",
        None,
        samples,
    );
}

fn commands(page: &mut Page, reports: &Reports) {
    let mut counts: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for (labels, count) in reports.iter().flatten().flat_map(|r| &r.commands) {
        *counts.entry(*labels).or_default() += count;
    }
    let samples = counts.into_iter().map(|((command, outcome), count)| {
        (
            vec![("command", command.to_owned()), ("outcome", outcome.to_owned())],
            count as f64,
        )
    });
    page.counters(
        "millrace_admin_commands",
        "Administrative commands by their outcome: done, denied by an ACL, not_yet possible, or failed.",
        None,
        samples,
    );
}

/// Metrics of the other nodes that follow partitions of this broker, with the label `node`.
fn peers(page: &mut Page, reports: &Reports) {
    let mut lags: BTreeMap<NodeId, u64> = BTreeMap::new();
    for (node, lag) in partitions(reports).flat_map(|p| &p.follower_lags) {
        let most = lags.entry(*node).or_default();
        *most = (*most).max(*lag);
    }
    let labels = |node: &NodeId| vec![("node", node.to_string())];
    page.gauges(
        "millrace_follower_lag",
        "Records that a follower lacks in the partition where it is furthest behind.",
        None,
        lags.iter().map(|(node, lag)| (labels(node), *lag as f64)),
    );
    let mut paths: BTreeMap<NodeId, PathStats> = BTreeMap::new();
    for (node, path) in reports.iter().flatten().flat_map(|shard| &shard.paths) {
        let all = paths.entry(*node).or_default();
        all.rtt = all.rtt.max(path.rtt);
        all.congestion_window += path.congestion_window;
        all.sent_packets += path.sent_packets;
        all.lost_packets += path.lost_packets;
    }
    let of = |value: fn(&PathStats) -> f64| paths.iter().map(move |(node, path)| (labels(node), value(path)));
    page.gauges(
        "millrace_peer_round_trip",
        "Round-trip time to another node, of the slowest connection.",
        Some(Unit::Seconds),
        of(|path| path.rtt.as_secs_f64()),
    );
    page.gauges(
        "millrace_peer_congestion_window",
        "Bytes that may be on their way to another node at once.",
        Some(Unit::Bytes),
        of(|path| path.congestion_window as f64),
    );
    page.counters(
        "millrace_peer_sent_packets",
        "QUIC packets sent to another node.",
        None,
        of(|path| path.sent_packets as f64),
    );
    page.counters(
        "millrace_peer_lost_packets",
        "QUIC packets to another node that were lost.",
        None,
        of(|path| path.lost_packets as f64),
    );
}

/// Metrics of the whole cluster, which every node reports as it knows them.
fn cluster(page: &mut Page, coordinator: &CoordinatorReport) {
    let view = &coordinator.view;
    let PartitionCounts {
        offline,
        under_replicated,
        ..
    } = PartitionCounts::of(&view.image, view.image.partitions());
    let leaders = view.image.partitions().map(|(_, _, partition)| partition.leader);
    let led = leaders.filter(|leader| *leader == Some(view.me)).count();
    let (all, active) = (view.image.brokers().count(), view.image.active().count());
    let brokers = [("active", active), ("fenced", all - active)];
    let brokers = brokers.map(|(state, count)| (vec![("state", state.to_owned())], count as f64));
    page.gauges("millrace_cluster_brokers", "Brokers of the cluster.", None, brokers);
    let survival = Survival::of(&view.image, &coordinator.voters, &Conditions::new());
    let losses = [("node", Some(survival.any_node)), ("rack", survival.any_rack)].into_iter();
    page.gauges(
        "millrace_cluster_survives_loss",
        "1 if the cluster survives the loss of any one node, or of any one rack if it has several.",
        None,
        losses.filter_map(|(of, survives)| Some((vec![("of", of.to_owned())], f64::from(survives?)))),
    );
    let topics = view.image.topic_count();
    page.gauges(
        "millrace_cluster_topics",
        "Topics of the cluster.",
        None,
        one(topics as f64),
    );
    let partitions = view.image.partition_count();
    page.gauges(
        "millrace_cluster_partitions",
        "Partitions of the cluster.",
        None,
        one(partitions as f64),
    );
    page.gauges(
        "millrace_cluster_offline_partitions",
        "Partitions without a leader, or whose leader waits for other replicas.",
        None,
        one(offline as f64),
    );
    page.gauges(
        "millrace_cluster_under_replicated_partitions",
        "Partitions with too few replicas in sync. Those that a reassignment adds are not missed.",
        None,
        one(under_replicated as f64),
    );
    page.gauges(
        "millrace_led_partitions",
        "Partitions that this broker leads.",
        None,
        one(led as f64),
    );
    page.gauges(
        "millrace_slow_disk",
        "1 if this broker's disk hangs or is very slow, and until it has been healthy for a while.",
        None,
        one(f64::from(coordinator.has_slow_disk)),
    );
    page.gauges(
        "millrace_set_aside_entries",
        "Ranges of records that this broker has set aside, and that no operator has dismissed.",
        None,
        coordinator.set_aside.into_iter().flat_map(|count| one(count as f64)),
    );
    let leader = coordinator.quorum_leader.map_or(-1, |node| node.0);
    page.gauges(
        "millrace_quorum_leader",
        "Node that leads the metadata quorum, or -1.",
        None,
        one(f64::from(leader)),
    );
    page.gauges(
        "millrace_quorum_term",
        "Raft term of the metadata quorum.",
        None,
        one(coordinator.term as f64),
    );
    page.counters(
        "millrace_quorum_elections",
        "Times that this broker has seen another leader of the metadata quorum.",
        None,
        one(coordinator.elections as f64),
    );
    page.counters(
        "millrace_leases_lost",
        "Times that this broker could not renew its lease from the metadata quorum.",
        None,
        one(coordinator.leases_lost as f64),
    );
    page.gauges(
        "millrace_quorum_committed_index",
        "Last committed index of the metadata log.",
        None,
        one(coordinator.committed as f64),
    );
    let groups = coordinator.groups.iter();
    let groups = groups.map(|(state, count)| (vec![("state", (*state).to_owned())], *count as f64));
    page.gauges(
        "millrace_groups",
        "Groups of all types that this broker coordinates.",
        None,
        groups,
    );
    page.gauges(
        "millrace_group_members",
        "Members of these groups.",
        None,
        one(coordinator.members as f64),
    );
    let types = coordinator.group_types.iter();
    page.gauges(
        "millrace_groups_by_type",
        "These groups by type: classic, consumer, share or streams.",
        None,
        types.map(|(name, count)| (vec![("type", (*name).to_owned())], *count as f64)),
    );
}

/// Metrics by topic.
fn topics(page: &mut Page, reports: &Reports, totals: &TopicTotals, view: &View) {
    let mut sizes: HashMap<Uuid, u64> = HashMap::new();
    for partition in partitions(reports) {
        *sizes.entry(partition.key.topic).or_default() += partition.size_bytes;
    }
    let mut here: Vec<_> = view
        .image
        .topics()
        .filter(|topic| sizes.contains_key(&topic.id))
        .collect();
    let left_out = here.len().saturating_sub(TOPICS_MAX);
    here.truncate(TOPICS_MAX);
    let named: Vec<(String, Uuid)> = here.iter().map(|t| (t.name.clone(), t.id)).collect();
    page.gauges(
        "millrace_topics_without_metrics",
        "Topics that are left out below, because there are more than 2,000.",
        None,
        one(left_out as f64),
    );
    let of = |value: fn(&Volume) -> u64| {
        let samples = named.iter().map(move |(name, id)| {
            let volume = totals.topics.get(id).copied().unwrap_or_default();
            (vec![("topic", name.clone())], value(&volume) as f64)
        });
        samples.collect::<Vec<_>>()
    };
    page.counters(
        "millrace_topic_records",
        "Records that producers appended.",
        None,
        of(|v| v.produced_records),
    );
    page.counters(
        "millrace_topic_appended",
        "Bytes that producers appended.",
        Some(Unit::Bytes),
        of(|v| v.produced_bytes),
    );
    page.counters(
        "millrace_topic_read",
        "Bytes that consumers read.",
        Some(Unit::Bytes),
        of(|v| v.read_bytes),
    );
    let sizes = named
        .iter()
        .map(|(name, id)| (vec![("topic", name.clone())], sizes[id] as f64));
    page.gauges(
        "millrace_topic_size",
        "Bytes of the segments on this broker.",
        Some(Unit::Bytes),
        sizes,
    );
}

/// The metrics of `/metrics/partitions`: one sample for each replica on this node, and the offsets
/// of the groups that it coordinates.
pub(super) fn partitions_page(reports: &Reports, groups: Option<&Groups>) -> Page {
    let mut page = Page::default();
    let Some(coordinator) = coordinator(reports) else {
        return page;
    };
    let view = &coordinator.view;
    let labels = |topic: &str, partition: String| vec![("topic", topic.to_owned()), ("partition", partition)];
    let named = partitions(reports).filter_map(|p| Some((view.image.topic_by_id(&p.key.topic)?, p)));
    let mut named: Vec<_> = named.collect();
    page.gauges(
        "millrace_partitions_without_metrics",
        "Replicas on this broker that are left out below, because there are more than 20,000.",
        None,
        one(named.len().saturating_sub(PARTITIONS_MAX) as f64),
    );
    named.truncate(PARTITIONS_MAX);
    let of = |value: fn(&PartitionReport) -> f64| {
        let samples = named
            .iter()
            .map(|(topic, p)| (labels(&topic.name, p.key.partition.to_string()), value(p)));
        samples.collect::<Vec<_>>()
    };
    page.gauges(
        "millrace_partition_log_start_offset",
        "First offset that can be read.",
        None,
        of(|p| p.log_start.0 as f64),
    );
    page.gauges(
        "millrace_partition_high_watermark",
        "Offset after the last record that consumers see.",
        None,
        of(|p| p.status.high_watermark.0 as f64),
    );
    page.gauges(
        "millrace_partition_last_stable_offset",
        "Offset after the last record that read_committed consumers see.",
        None,
        of(|p| p.last_stable_offset.0 as f64),
    );
    page.gauges(
        "millrace_partition_log_end_offset",
        "Next offset to be assigned.",
        None,
        of(|p| p.status.log_end.0 as f64),
    );
    page.gauges(
        "millrace_partition_size",
        "Bytes of its segments.",
        Some(Unit::Bytes),
        of(|p| p.size_bytes as f64),
    );
    page.gauges(
        "millrace_partition_is_offline",
        "1 if its disk has failed.",
        None,
        of(|p| f64::from(u8::from(p.is_offline))),
    );
    let follower_lags = named.iter().flat_map(|(topic, p)| {
        let of_follower = |(node, lag): &(NodeId, u64)| {
            let mut all = labels(&topic.name, p.key.partition.to_string());
            all.push(("node", node.to_string()));
            (all, *lag as f64)
        };
        p.follower_lags.iter().map(of_follower)
    });
    page.gauges(
        "millrace_partition_follower_lag",
        "Records that a follower lacks of a partition that this broker leads.",
        None,
        follower_lags,
    );
    tiering_metrics::add_partitions(&mut page, reports, &view.image);
    group_metrics::add(&mut page, coordinator, groups);
    page
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use millrace_engine::{PartitionKey, disk::linux::DiskCounts, sync::Usage};
    use millrace_net::kafka::apis::Api;

    use super::*;
    use millrace_broker::kafka::{limits::connection_counts::LimitsByAddress, service::api_stats::ApiReport};

    /// Of a shard that has answered so many Produce requests.
    fn report(requests: u64) -> ShardReport {
        let mut latencies = Histogram::new(2).expect("valid");
        latencies.record_n(100, requests).expect("within bounds");
        ShardReport {
            waiting_connections: 0,
            admission_wait: Default::default(),
            busy: Duration::ZERO,
            produces_in_flight: 0,
            subscriptions: Default::default(),
            journal_bytes: (0, 0),
            memory: [("appends", Usage { used: 0, limit: 0 }); 7],
            local_connections: 0,
            pool: Default::default(),
            disk: DiskCounts::default(),
            paths: Vec::new(),
            journal_groups: 0,
            journal_wait: Duration::ZERO,
            batches: 0,
            reads: (0, 0),
            journal_writes: latencies.clone(),
            delays: [("journal write", Vec::new()), ("pause", Vec::new())],
            offline: None,
            transactions: Default::default(),
            evicted_ids: 0,
            limits: Vec::new(),
            shares: Default::default(),
            jobs: millrace_broker::share::partitions::jobs::Jobs::default(),
            job_totals: Default::default(),
            share_sessions: 0,
            cleaner: Default::default(),
            scrubber: Default::default(),
            mirrors: Vec::new(),
            tiering: None,
            requests: vec![ApiReport {
                api: Api::Produce,
                latencies,
                errors: BTreeMap::new(),
            }],
            commands: BTreeMap::new(),
            partitions: Vec::new(),
            coordinator: None,
        }
    }

    #[test]
    fn sums_do_not_go_back_when_a_shard_is_silent() {
        let connections = ConnectionCounts::new(1, LimitsByAddress::parse(1, &[]).expect("valid"));
        let count = |reports: Reports| {
            let page = broker(&reports, &mut TopicTotals::default(), &connections, Path::new("/"));
            let text = page.write().expect("written");
            let sample = "millrace_request_duration_seconds_count{api=\"Produce\"} ";
            text.lines()
                .find_map(|line| line.strip_prefix(sample))
                .map(str::to_owned)
        };
        assert_eq!(count(vec![Some(report(3)), Some(report(4))]).as_deref(), Some("7"));
        assert_eq!(count(vec![Some(report(3)), None]), None);
    }

    #[test]
    fn totals_go_on_when_a_partition_changes_its_core() {
        let key = PartitionKey {
            topic: Uuid::from_u128(1),
            partition: 0,
        };
        let mut totals = TopicTotals::default();
        let mut after = |shard, produced_records| {
            let mut traffic = Traffic::default();
            traffic.produced_records = produced_records;
            totals.add(shard, [(key, traffic)].into_iter().collect());
            totals.topics[&key.topic].produced_records
        };
        assert_eq!([after(1, 10), after(1, 15)], [10, 15]);
        // The shard that takes it over reports it, then once more the one that had it.
        assert_eq!([after(0, 2), after(1, 15), after(0, 7)], [17, 17, 22]);
    }
}
