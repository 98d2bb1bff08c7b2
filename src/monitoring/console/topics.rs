//! `/console/topics`: the topics, with the sums of what the leaders of their partitions say.

use std::{collections::HashMap, rc::Rc};

use millrace_broker::{
    replication::calls::Channel,
    shard::{topics::is_written_by_brokers, view::View},
    tiering::PartitionStats,
};
use millrace_cluster::metadata::TopicImage;
use serde::{Deserialize, Serialize};

use super::{
    census::Layout,
    context::Console,
    http::{
        list::{Key, List, Page},
        query::Query,
        reply::{Reply, json},
    },
    nodes::Unanswered,
    questions::Question,
    replicas::{self, Replica, ReplicaLog},
    viewer::Viewer,
};

const COLUMNS: &[&str] = &[
    "name",
    "partitions",
    "replicas",
    "offline",
    "under_replicated",
    "under_min_isr",
    "records",
    "bytes",
    "bytes_in",
    "records_in",
    "bytes_out",
    "remote_bytes",
    "upload_lag_ms",
];

/// What tiered or backed-up partitions have in the object store, and have yet to upload.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Uploads {
    remote_bytes: u64,
    pending_bytes: u64,
    /// Age of the oldest record that is not uploaded.
    upload_lag_ms: u64,
    /// Partitions with a problem.
    upload_problems: u64,
}

impl Uploads {
    fn of(stats: &PartitionStats) -> Self {
        Self {
            remote_bytes: stats.remote_bytes,
            pending_bytes: stats.pending_bytes,
            upload_lag_ms: stats.lag.as_millis() as u64,
            upload_problems: stats.problem.is_some().into(),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            remote_bytes: self.remote_bytes.saturating_add(other.remote_bytes),
            pending_bytes: self.pending_bytes.saturating_add(other.pending_bytes),
            upload_lag_ms: self.upload_lag_ms.max(other.upload_lag_ms),
            upload_problems: self.upload_problems.saturating_add(other.upload_problems),
        }
    }
}

/// Sums of some leaders' replicas: their number, their records, their bytes, and their rates of
/// bytes in, records in and bytes out if all are known. Without field names 10,000 of them take
/// half the bytes.
///
/// Earlier versions cannot read the last element. Only a cluster without them has uploads.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Sums(
    usize,
    u64,
    u64,
    Option<[f64; 3]>,
    #[serde(default, skip_serializing_if = "Option::is_none")] Option<Uploads>,
);

impl Sums {
    /// None for a follower, whose records its leader counts.
    pub(super) fn of((replica, log): (&Replica, &ReplicaLog)) -> Option<Self> {
        let records = (log.high_watermark - log.log_start).unsigned_abs();
        let rates = (replica.rates).map(|rates| [rates.bytes_in, rates.records_in, rates.bytes_out]);
        let uploads = replica.tiering.as_deref().map(Uploads::of);
        replica.is_leader.then_some(Self(1, records, log.bytes, rates, uploads))
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self(
            self.0.saturating_add(other.0),
            self.1.saturating_add(other.1),
            self.2.saturating_add(other.2),
            (self.3.zip(other.3)).map(|(a, b)| std::array::from_fn(|at| a[at] + b[at])),
            self.4.into_iter().chain(other.4).reduce(Uploads::plus),
        )
    }
}

/// A node's response to [`Question::Topics`], by topic id.
pub(super) type TopicSums = HashMap<u128, Sums>;

/// [`Sums`] as a page shows them.
#[derive(Serialize)]
pub(super) struct Volume {
    records: Option<u64>,
    bytes: Option<u64>,
    bytes_in: Option<f64>,
    records_in: Option<f64>,
    bytes_out: Option<f64>,
    #[serde(flatten)]
    uploads: Option<Uploads>,
}

impl Volume {
    pub(super) fn of(sums: Option<Sums>) -> Self {
        let rate = |at: usize| Some(sums?.3?[at]);
        Self {
            records: sums.map(|sums| sums.1),
            bytes: sums.map(|sums| sums.2),
            bytes_in: rate(0),
            records_in: rate(1),
            bytes_out: rate(2),
            uploads: sums.and_then(|sums| sums.4),
        }
    }

    pub(super) fn key(&self, column: &str) -> Key<'static> {
        match column {
            "records" => self.records.into(),
            "bytes" => self.bytes.into(),
            "bytes_in" => self.bytes_in.into(),
            "records_in" => self.records_in.into(),
            "bytes_out" => self.bytes_out.into(),
            "remote_bytes" => self.uploads.map(|uploads| uploads.remote_bytes).into(),
            "upload_lag_ms" => self.uploads.map(|uploads| uploads.upload_lag_ms).into(),
            _ => Key::Unknown,
        }
    }
}

#[derive(Serialize)]
pub(super) struct Row<'a> {
    #[serde(flatten)]
    layout: Layout<'a>,
    is_internal: bool,
    #[serde(flatten)]
    volume: Volume,
    /// The volume lacks some partitions.
    is_partial: bool,
}

impl<'a> Row<'a> {
    /// `sums` are those of each node that leads some of the topic's partitions.
    pub(super) fn of(viewer: &Viewer, topic: &'a TopicImage, sums: impl Iterator<Item = Sums>) -> Self {
        let sums = sums.reduce(Sums::plus);
        Self {
            layout: Layout::of(&viewer.view.image, topic),
            is_internal: is_written_by_brokers(&topic.name),
            volume: Volume::of(sums),
            is_partial: sums.is_none_or(|sums| sums.0 < topic.partitions.len()),
        }
    }

    fn key(&self, column: &'static str) -> Key<'_> {
        match column {
            "name" => self.layout.name.into(),
            "partitions" => self.layout.partitions.into(),
            "replicas" => self.layout.replicas.into(),
            "offline" => self.layout.offline.into(),
            "under_replicated" => self.layout.under_replicated.into(),
            "under_min_isr" => self.layout.under_min_isr.into(),
            _ => self.volume.key(column),
        }
    }
}

/// Responds to [`Question::Topics`].
pub(super) async fn own_sums(console: &Console, view: &View) -> Reply {
    let all = replicas::all(console, view).await?;
    let mut topics = TopicSums::new();
    for (id, sums) in all
        .logs()
        .filter_map(|found| Some((found.0.key.topic.as_u128(), Sums::of(found)?)))
    {
        topics
            .entry(id)
            .and_modify(|known| *known = known.plus(sums))
            .or_insert(sums);
    }
    all.answer(topics)
}

#[derive(Serialize)]
struct Topics<'a> {
    at_ms: i64,
    unanswered: Vec<Unanswered>,
    /// Whether ACLs may hide topics from the viewer.
    is_restricted: bool,
    #[serde(flatten)]
    page: Page<Row<'a>>,
}

pub(super) async fn list(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let list = List::read(&mut query, COLUMNS)?;
    let with_internal = query.parsed("internal")?.unwrap_or(true);
    let only_affected = query.parsed("affected")?.unwrap_or(false);
    query.finish()?;
    let ask = async || {
        console
            .ask_all(&viewer.view, Channel::ConsoleState, &Question::Topics)
            .await
    };
    let gathered = console.topics.get((), ask).await;
    // Sorting takes the rows' memory once more.
    let _memory = console
        .reserve((2 * size_of::<Row>() * viewer.view.image.topic_count()) as u64)
        .await?;
    let rows = viewer.topics().map(|topic| {
        let sums = (gathered.answers.iter()).filter_map(|(_, answer)| answer.found.get(&topic.id.as_u128()));
        Row::of(viewer, topic, sums.copied())
    });
    let keep = |row: &Row| {
        (with_internal || !row.is_internal)
            && (!only_affected || row.layout.is_affected())
            && list.matches(row.layout.name)
    };
    json(&Topics {
        at_ms: gathered.at_ms,
        unanswered: gathered.gaps(),
        is_restricted: viewer.is_restricted(),
        page: list.page(rows.collect(), keep, |row, column| row.key(column)),
    })
}
