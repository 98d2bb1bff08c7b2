//! The state of mirrors, for `mirror status`, the console and the metrics.

use std::{collections::BTreeMap, rc::Rc};

use millrace_cluster::{metadata::rows, raft::Quorum};

use crate::{
    mirror::{
        model::{
            api::{Status, TopicEnds, TopicStatus},
            error::{MirrorError, abridged},
            stored::{self, Copied, Link, Phase},
        },
        shared::{
            calls::{self, MirrorCallKind, Results},
            missing,
            reports::{self, Report},
            state::{Mirror, Mirrors},
        },
    },
    node::services::NodePlatform,
};

/// One shard's part of a mirror.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    pub mirror: String,
    pub fetched_bytes: u64,
    pub lag_records: u64,
    /// Of the partition that lags most.
    pub lag_ms: u64,
    pub problems: u64,
    /// Offsets that the source deleted before they were copied.
    pub missed_offsets: u64,
}

impl<P: NodePlatform> Mirrors<P> {
    /// This shard's part of each mirror.
    pub fn stats(&self) -> Vec<Stats> {
        let of = |mirror: &Rc<Mirror>| {
            let mut stats = Stats {
                mirror: mirror.name.clone(),
                fetched_bytes: mirror.fetched_bytes.get(),
                problems: mirror.problems.borrow().len() as u64,
                ..Stats::default()
            };
            let (view, mut deleted) = (self.context.view(), BTreeMap::new());
            for (key, track) in mirror.tracks.borrow().iter() {
                let of_topic = || missing::of(&view.image, key.topic).deleted;
                let holes = deleted.entry(key.topic).or_insert_with(of_topic).get(&key.partition);
                let missed = holes.map_or(0, |holes| holes.offsets.unsigned_abs());
                stats.missed_offsets = stats.missed_offsets.saturating_add(missed);
                let end = (self.node.replication.slot(key)).map(|slot| slot.partition.status().high_watermark);
                let lag: i64 = track
                    .source_end()
                    .zip(end)
                    .map_or(0, |(source_end, end)| source_end - end);
                stats.lag_records = stats.lag_records.saturating_add(lag.max(0).unsigned_abs());
                stats.lag_ms = stats.lag_ms.max(track.lag_ms(self.context.monotonic_ms()));
                stats.problems += u64::from(track.problem().is_some());
            }
            stats
        };
        self.running.borrow().values().map(of).collect()
    }
}

/// The status of one mirror, or of all if `name` is empty.
pub(super) async fn of<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str) -> Result<Vec<Status>, MirrorError> {
    if !name.is_empty() {
        return Ok(vec![one(mirrors, name, &*mirrors.link(name)?).await]);
    }
    let mut all = Vec::new();
    for (name, link) in mirrors.context.view().image.rows(&rows::LINK) {
        all.push(one(mirrors, &name, &link).await);
    }
    Ok(all)
}

async fn one<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str, link: &Link) -> Status {
    let leader = mirrors.node.coordinator().controller.quorum.with(Quorum::leader);
    let told: Results<Vec<String>> =
        calls::scatter(mirrors, (name, None), MirrorCallKind::Problems, &[(leader, ())]).await;
    let unknown = |error| vec![format!("the quorum's leader copies groups and settings, but {error}")];
    let mut problems: Vec<String> = told.into_iter().flat_map(|told| told.unwrap_or_else(unknown)).collect();
    let topics = match link.phase.has_copies() {
        true => reports::gather(mirrors, name).await,
        false => (Copied::all(&mirrors.context.view().image, name)
            .into_iter()
            .map(|t| (t, Vec::new())))
        .collect(),
    };
    // Each problem once, with its first partition and their number.
    let mut of_partitions = BTreeMap::<&str, (String, usize)>::new();
    for (topic, reports) in &topics {
        for (index, report) in reports.iter().enumerate() {
            match report.as_ref().map(|report| &report.problem) {
                Err(error) => problems.push(error.to_string()),
                Ok(Some(problem)) if !problems.contains(&problem.reason) => {
                    let first = || (format!("{}-{index}", topic.name()), 0);
                    of_partitions.entry(&problem.reason).or_insert_with(first).1 += 1;
                }
                Ok(_) => {}
            }
        }
    }
    problems.extend(of_partitions.iter().map(|(problem, (first, count))| match count - 1 {
        0 => format!("{first}: {problem}"),
        others => format!("{first} and {others} more: {problem}"),
    }));
    let image = &mirrors.context.view().image;
    let promoted = match link.phase {
        Phase::Promoted => Copied::with_moved(image, name),
        _ => Copied::moved(image, name),
    };
    let ends = |topic: Copied| TopicEnds {
        name: topic.name().into(),
        end_offsets: topic.switch_offsets,
    };
    Status {
        switched: promoted.into_iter().map(ends).collect(),
        name: name.into(),
        state: link.phase.name().into(),
        source: link.spec.brokers.clone(),
        cluster_id: link.cluster_id.clone(),
        problems: abridged(problems),
        moved: stored::moved_names(image, name),
        missing: Some(missing::sentences(image, link, &Copied::with_moved(image, name))),
        topics: topics.iter().map(|(topic, reports)| of_topic(topic, reports)).collect(),
    }
}

/// A topic's lag is known only if that of every partition is.
fn of_topic(topic: &Copied, reports: &Results<Report>) -> TopicStatus {
    let reports = || reports.iter().map(|report| report.as_ref().ok());
    let lags_ms: Option<Vec<u64>> = reports().map(|report| report?.lag_ms).collect();
    let lag_records = reports().try_fold(0_i64, |sum, report| Some(sum.saturating_add(report?.lag_records()?)));
    TopicStatus {
        name: topic.name().into(),
        partitions: topic.image.partitions.len(),
        lag_records: lag_records.filter(|_| reports().len() > 0),
        lag_ms: lags_ms.and_then(|lags| lags.into_iter().max()),
    }
}
