//! The console: a page that shows the state of this broker and its cluster. The page asks for the
//! state again and again, and derives rates from the counters in it.

pub(super) mod files;

use std::{collections::HashMap, num::NonZeroUsize};

use bytes::Bytes;
use serde::Serialize;
use thiserror::Error;

use super::{
    group_report::Groups,
    metrics::{Reports, coordinator},
    page::{BUCKETS_US, counts},
    process,
    report::{CoordinatorReport, ShardReport},
};
use crate::{
    client::{
        isolation::{self, Aborted},
        records::{self, Fetched, Record},
    },
    kafka::browse::{Found, Start},
    replication::partition_operations::Isolation,
    share::partitions::Totals,
};

/// Partitions that are shown, those with the most traffic.
const PARTITIONS_MAX: usize = 3_000;
/// Topics that are shown, the first ones by name.
const TOPICS_MAX: usize = 1_000;
/// Consumer groups that are shown, those with the most lag.
const GROUPS_MAX: usize = 1_000;
/// Records that are shown at once.
const RECORDS_MAX: usize = 200;
/// Bytes of records that are unpacked for one answer.
const UNPACKED_MAX: usize = 16 << 20;
/// Headers of a record that are shown.
const HEADERS_MAX: usize = 100;
/// Characters of a key or value that are shown.
const TEXT_MAX: usize = 10_000;

/// All that the page shows but records. Counters begin when the broker starts.
#[derive(Serialize)]
struct State<'a> {
    version: &'static str,
    uptime_s: f64,
    connections: usize,
    /// Upper bounds of the buckets of latencies, µs.
    bounds_us: &'static [u64],
    /// `null` for a core that did not answer.
    cores: Vec<Option<Core>>,
    /// Requests by API.
    requests: Vec<Requests>,
    settings: &'a [(String, String)],
    cluster: Option<ClusterState>,
    shares: Shares,
}

/// Records of share groups, in the partitions that this broker leads.
#[derive(Serialize)]
struct Shares {
    locked: u64,
    delivered: u64,
    accepted: u64,
    released: u64,
    rejected: u64,
    renewed: u64,
    expired: u64,
    dead_letters: u64,
    dead_letters_dropped: u64,
}

#[derive(Serialize)]
struct Core {
    busy_s: f64,
    journal_used: u64,
    journal_size: u64,
    writes: Vec<u64>,
    in_flight: usize,
    offline: Option<String>,
    partitions: usize,
}

#[derive(Serialize)]
struct Requests {
    api: String,
    errors: u64,
    /// Requests in each bucket of latencies.
    latencies: Vec<u64>,
}

#[derive(Serialize)]
struct ClusterState {
    id: String,
    me: i32,
    quorum_leader: Option<i32>,
    nodes: Vec<Node>,
    topics: Vec<Topic>,
    topics_left_out: usize,
    partitions: Vec<Partition>,
    partitions_left_out: usize,
    /// Partitions without a leader, also of topics that are left out.
    offline: usize,
    groups: Vec<Group>,
    groups_left_out: usize,
}

#[derive(Serialize)]
struct Node {
    id: i32,
    is_up: bool,
    rack: String,
    address: String,
    leads: usize,
    replicas: usize,
}

#[derive(Serialize)]
struct Topic {
    name: String,
    partitions: usize,
    replicas: usize,
    offline: usize,
    under_replicated: usize,
}

/// A replica on this broker.
#[derive(Serialize)]
struct Partition {
    topic: String,
    partition: u32,
    core: usize,
    is_leader: bool,
    is_offline: bool,
    bytes: u64,
    appended: u64,
    read: u64,
    log_start: i64,
    high_watermark: i64,
}

#[derive(Serialize)]
struct Group {
    id: String,
    group_type: &'static str,
    state: &'static str,
    members: usize,
    /// Of the partitions with a replica on this broker.
    lag: i64,
    /// Committed offsets of other partitions.
    offsets_without_lag: usize,
}

/// The state as JSON.
///
/// # Errors
/// None that could happen: numbers and text can be written.
pub(super) fn state(
    reports: &Reports,
    groups: Option<&Groups>,
    connections: usize,
    settings: &[(String, String)],
) -> Result<String, serde_json::Error> {
    let cores = reports.iter().map(|report| report.as_ref().map(core));
    serde_json::to_string(&State {
        version: env!("CARGO_PKG_VERSION"),
        uptime_s: process::uptime().as_secs_f64(),
        connections,
        bounds_us: &BUCKETS_US,
        cores: cores.collect(),
        requests: requests(reports),
        settings,
        cluster: coordinator(reports).map(|known| cluster(reports, known, groups)),
        shares: shares(reports),
    })
}

fn shares(reports: &Reports) -> Shares {
    let sum = |value: fn(&Totals) -> u64| reports.iter().flatten().map(|report| value(&report.shares)).sum();
    Shares {
        locked: sum(|t| t.locked),
        delivered: sum(|t| t.records.delivered),
        accepted: sum(|t| t.records.accepted),
        released: sum(|t| t.records.released),
        rejected: sum(|t| t.records.rejected),
        renewed: sum(|t| t.records.renewed),
        expired: sum(|t| t.records.expired),
        dead_letters: sum(|t| t.dead_letters),
        dead_letters_dropped: sum(|t| t.dead_letters_dropped),
    }
}

fn core(report: &ShardReport) -> Core {
    Core {
        busy_s: report.busy.as_secs_f64(),
        journal_used: report.journal_bytes.0,
        journal_size: report.journal_bytes.1,
        writes: counts(&report.journal_writes).to_vec(),
        in_flight: report.produces_in_flight,
        offline: report.offline.clone(),
        partitions: report.partitions.len(),
    }
}

fn requests(reports: &Reports) -> Vec<Requests> {
    let mut all: Vec<Requests> = Vec::new();
    for report in reports.iter().flatten().flat_map(|shard| &shard.requests) {
        let api = format!("{:?}", report.api);
        let latencies = counts(&report.latencies);
        let errors = report.errors.values().sum();
        match all.iter_mut().find(|known| known.api == api) {
            Some(known) => {
                known.errors += errors;
                (known.latencies.iter_mut().zip(latencies)).for_each(|(sum, more)| *sum += more);
            }
            None => all.push(Requests {
                api,
                errors,
                latencies: latencies.to_vec(),
            }),
        }
    }
    all
}

fn cluster(reports: &Reports, known: &CoordinatorReport, groups: Option<&Groups>) -> ClusterState {
    let image = &known.view.image;
    let (mut leads, mut replicas) = (HashMap::<_, usize>::new(), HashMap::<_, usize>::new());
    for (_, _, partition) in image.partitions() {
        if let Some(leader) = partition.leader {
            *leads.entry(leader).or_default() += 1;
        }
        for node in &partition.replicas {
            *replicas.entry(*node).or_default() += 1;
        }
    }
    let nodes = image.brokers().map(|broker| {
        let (at, listeners) = (&broker.registration, &broker.listeners);
        Node {
            id: at.node.0,
            is_up: !broker.fenced,
            rack: at.rack.clone().unwrap_or_default(),
            address: (listeners.first().map_or(&at.clients, |l| &l.addresses).first())
                .map_or_else(String::new, |address| format!("{}:{}", address.host, address.port)),
            leads: leads.get(&at.node).copied().unwrap_or(0),
            replicas: replicas.get(&at.node).copied().unwrap_or(0),
        }
    });
    let topics = image.topics().take(TOPICS_MAX).map(|topic| Topic {
        name: topic.name.clone(),
        partitions: topic.partitions.len(),
        replicas: topic.partitions.iter().map(|p| p.replicas.len()).max().unwrap_or(0),
        offline: topic.partitions.iter().filter(|p| p.leader.is_none()).count(),
        under_replicated: topic
            .partitions
            .iter()
            .filter(|p| p.isr.len() < p.replicas.len())
            .count(),
    });
    let on_cores = reports.iter().enumerate();
    let here = on_cores.flat_map(|(core, shard)| {
        shard
            .iter()
            .flat_map(move |s| s.partitions.iter().map(move |p| (core, p)))
    });
    let mut here: Vec<_> = here.collect();
    let partitions_left_out = here.len().saturating_sub(PARTITIONS_MAX);
    if partitions_left_out > 0 {
        here.sort_by_key(|(_, p)| std::cmp::Reverse(p.traffic.appended_bytes + p.traffic.read_bytes));
        here.truncate(PARTITIONS_MAX);
    }
    let here = here.into_iter().filter_map(|(core, p)| {
        let topic = image.topic_by_id(&p.key.topic)?;
        let leader = topic.partitions.get(p.key.partition as usize)?.leader;
        Some(Partition {
            topic: topic.name.clone(),
            partition: p.key.partition,
            core,
            is_leader: leader == Some(known.view.me),
            is_offline: p.is_offline,
            bytes: p.size_bytes,
            appended: p.traffic.appended_bytes,
            read: p.traffic.read_bytes,
            log_start: p.status.log_start.0,
            high_watermark: p.status.high_watermark.0,
        })
    });
    let group_count = groups.map_or_else(|| known.groups.values().sum(), |groups| groups.all.len());
    let groups = groups.map(most_behind).unwrap_or_default();
    ClusterState {
        id: image.cluster_id.clone(),
        me: known.view.me.0,
        quorum_leader: known.quorum_leader.map(|node| node.0),
        nodes: nodes.collect(),
        topics_left_out: image.topics().count().saturating_sub(TOPICS_MAX),
        topics: topics.collect(),
        partitions: here.collect(),
        partitions_left_out,
        offline: image.partitions().filter(|(.., p)| p.leader.is_none()).count(),
        groups_left_out: group_count - groups.len(),
        groups,
    }
}

fn most_behind(groups: &Groups) -> Vec<Group> {
    let listed = groups.all.iter().take(GROUPS_MAX).map(|group| Group {
        id: group.id.to_string(),
        group_type: group.group_type,
        state: group.state,
        members: group.members,
        lag: group.lag,
        offsets_without_lag: group.offsets_without_lag,
    });
    listed.collect()
}

/// What records the page asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) start: Start,
    pub(super) isolation: Isolation,
}

/// A request for records that cannot be understood.
#[derive(Debug, Error, PartialEq, Eq)]
#[error(
    "ask with topic=NAME&partition=N and one of offset=N, time=MS or last=N; add \
     isolation=read_committed to leave out what is not committed"
)]
pub(super) struct NotUnderstood;

/// Reads the query of a URL.
///
/// # Errors
/// [`NotUnderstood`].
pub(super) fn wanted(query: &str) -> Result<Wanted, NotUnderstood> {
    let (mut topic, mut partition, mut start) = (None, None, None);
    let mut level = isolation::Isolation::default();
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
        let number = || value.parse::<i64>().map_err(|_| NotUnderstood);
        match name {
            // The names of topics need no escapes.
            "topic" => topic = Some(value.to_owned()),
            "partition" => partition = Some(i32::try_from(number()?).map_err(|_| NotUnderstood)?),
            "offset" => start = Some(Start::Offset(number()?)),
            "time" => start = Some(Start::Time(number()?)),
            "last" => start = Some(Start::Last(number()?.clamp(0, RECORDS_MAX as i64))),
            "isolation" => level = value.parse().map_err(|_| NotUnderstood)?,
            _ => return Err(NotUnderstood),
        }
    }
    Ok(Wanted {
        topic: topic.ok_or(NotUnderstood)?,
        partition: partition.ok_or(NotUnderstood)?,
        start: start.ok_or(NotUnderstood)?,
        isolation: Isolation::of_level(level.level()),
    })
}

#[derive(Serialize)]
struct Shown {
    log_start: i64,
    high_watermark: i64,
    last_stable_offset: i64,
    records: Vec<ShownRecord>,
    /// Where the next records begin.
    next: i64,
    /// Why there are no more, if a batch cannot be read.
    damage: Option<String>,
}

#[derive(Serialize)]
struct ShownRecord {
    offset: i64,
    timestamp: i64,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, Option<String>)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers_left_out: Option<NonZeroUsize>,
}

/// Text as it is, other bytes as hexadecimal digits; cut after [`TEXT_MAX`].
fn text(bytes: &Bytes) -> String {
    let cut = |text: &str| match text.char_indices().nth(TEXT_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    };
    match std::str::from_utf8(bytes) {
        Ok(text) => cut(text),
        Err(_) => {
            let digits: String = bytes.iter().take(TEXT_MAX / 2).map(|b| format!("{b:02x}")).collect();
            format!("0x{digits}{}", if bytes.len() > TEXT_MAX / 2 { "…" } else { "" })
        }
    }
}

fn shown(offset: i64, record: &Record, header_count: usize) -> ShownRecord {
    let headers = record.headers.iter();
    ShownRecord {
        offset,
        timestamp: record.timestamp,
        key: record.key.as_ref().map(text),
        value: record.value.as_ref().map(text),
        headers: headers
            .map(|(name, value)| (text(name), value.as_ref().map(text)))
            .collect(),
        headers_left_out: NonZeroUsize::new(header_count - record.headers.len()),
    }
}

/// The records of some batches as JSON, without those of `aborted` transactions.
///
/// # Errors
/// None that could happen: numbers and text can be written.
pub(super) fn records(found: Found, last_stable_offset: i64, aborted: Aborted) -> Result<String, serde_json::Error> {
    let mut answer = Shown {
        log_start: found.log_start,
        high_watermark: found.high_watermark,
        last_stable_offset,
        records: Vec::new(),
        next: found.from,
        damage: None,
    };
    let mut batches = Fetched::new(found.batches, aborted);
    let mut limits = records::Limits {
        unpacked: UNPACKED_MAX,
        headers: HEADERS_MAX,
    };
    while answer.records.len() < RECORDS_MAX {
        let (batch, header_counts) = match batches.next_batch_with_header_counts(limits) {
            Ok(Some(batch)) => batch,
            Ok(None) => break,
            Err(error) => {
                answer.damage = Some(error.to_string());
                break;
            }
        };
        limits.unpacked -= batch.unpacked.min(limits.unpacked);
        let room = RECORDS_MAX - answer.records.len();
        let all = batch.records.iter().zip(header_counts);
        let all = all.filter(|((offset, _), _)| *offset >= found.from);
        let before = answer.records.len();
        answer.records.extend(
            all.clone()
                .take(room)
                .map(|((offset, record), count)| shown(*offset, record, count)),
        );
        let is_whole = answer.records.len() - before == all.count();
        answer.next = match answer.records.last() {
            Some(last) if !is_whole => last.offset + 1,
            _ => batch.next_offset,
        };
    }
    serde_json::to_string(&answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_read() {
        let read = |query| wanted(query).map(|w| (w.topic, w.partition, w.start));
        assert_eq!(
            read("topic=a.b-c&partition=3&offset=17"),
            Ok(("a.b-c".into(), 3, Start::Offset(17)))
        );
        assert_eq!(
            read("last=9999&partition=0&topic=t"),
            Ok(("t".into(), 0, Start::Last(200)))
        );
        for wrong in [
            "",
            "topic=t",
            "topic=t&partition=x&last=1",
            "topic=t&partition=0",
            "other=1",
            "topic=t&partition=0&last=1&isolation=other",
        ] {
            assert_eq!(read(wrong), Err(NotUnderstood), "{wrong}");
        }
    }

    #[test]
    fn long_and_binary_values_are_cut() {
        assert_eq!(text(&Bytes::from("é".repeat(TEXT_MAX))), "é".repeat(TEXT_MAX));
        assert_eq!(text(&Bytes::from("é".repeat(TEXT_MAX + 1))), "é".repeat(TEXT_MAX) + "…");
        assert_eq!(text(&Bytes::from_static(&[0xff, 1])), "0xff01");
    }

    #[test]
    fn records_before_the_wanted_offset_are_left_out() {
        let record = |value: String| Record {
            timestamp: 5,
            key: None,
            value: Some(value.into()),
            headers: Vec::new(),
        };
        let all: Vec<Record> = (0..300).map(|n| record(n.to_string())).collect();
        let found = Found {
            batches: records::encode(&all, (-1, -1), -1),
            from: 40,
            log_start: 0,
            high_watermark: 300,
        };
        let answer: serde_json::Value =
            serde_json::from_str(&records(found, 300, Aborted::default()).expect("written")).expect("JSON");
        let of = |n: usize| (&answer["records"][n]["offset"], &answer["records"][n]["value"]);
        assert_eq!(of(0), (&40.into(), &"40".into()));
        assert_eq!(of(RECORDS_MAX - 1), (&239.into(), &"239".into()));
        assert_eq!(answer["next"], 240);
    }
}
