//! How far consumer groups are behind. This part runs on the first shard, after all shards have
//! reported where their partitions end.

use std::{cmp::Reverse, rc::Rc, sync::Arc};

use millrace_cluster::{
    group::classic::Group,
    metadata::{Image, TopicImage},
};
use millrace_engine::{Offset, PartitionKey, PartitionMap, host::Host};

use crate::kafka::service::Service;

/// Offsets and groups that are looked at before other tasks run: each takes some 100 ns.
const LOOKED_AT_ONCE: usize = 1_000;
/// Committed offsets that are reported one by one.
pub(super) const COMMITS_MAX: usize = 5_000;
/// Bytes of a group's id that are shown, as many as a topic's name may have.
const GROUP_ID_MAX: usize = 249;

/// High watermarks of the partitions with a replica on this broker.
pub(super) type Ends = PartitionMap<Offset>;

/// The groups that this node coordinates. Its size is bounded by their memory.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// All of them, those with the most lag first.
    pub all: Vec<GroupReport>,
    /// Up to [`COMMITS_MAX`] of their offsets: first of groups whose lag is not known in full here,
    /// then of those with the most lag.
    pub commits: Vec<Commit>,
}

/// A consumer group.
#[derive(Debug)]
pub(super) struct GroupReport {
    /// Its id, [shortened].
    pub id: Arc<str>,
    /// Its state.
    pub state: &'static str,
    /// Number of members.
    pub members: usize,
    /// Number of committed offsets.
    pub offsets: usize,
    /// Records behind them, of the partitions with a replica on this broker.
    pub lag: i64,
    /// Offsets of other partitions, which `lag` lacks.
    pub offsets_without_lag: usize,
    /// If there are any: for each topic of which it has committed every partition, the sum of the
    /// offsets.
    pub sums: Vec<(String, i64)>,
}

/// A committed offset.
#[derive(Debug)]
pub(super) struct Commit {
    /// Consumer group, [shortened].
    pub group: Arc<str>,
    /// Topic name.
    pub topic: String,
    /// Partition.
    pub partition: i32,
    /// The offset.
    pub offset: Offset,
    /// Records behind it, if the partition has a replica on this broker.
    pub lag: Option<i64>,
}

/// Looks at every group, a few at a time.
pub(super) async fn of_node(service: Rc<Service>, ends: Ends) -> Groups {
    let (groups, view) = (&service.node.coordinator().groups, service.context.view());
    let mut ids = Vec::new();
    groups.for_each(|group| ids.push(group.id.clone()));
    let (mut reports, mut looked_at) = (Vec::with_capacity(ids.len()), 0);
    for id in ids {
        let report = groups.look_at(&view.image, &id, |group| of_group(group, &view.image, &ends));
        looked_at += 1 + report.as_ref().map_or(0, |report| report.offsets);
        reports.extend(report.map(|report| (id, report)));
        if looked_at >= LOOKED_AT_ONCE {
            looked_at = 0;
            service.context.host.yield_now().await;
        }
    }
    // Sorting 100,000 groups would stop the shard for tens of milliseconds.
    let sorted = millrace_runtime::spawn_blocking(move || {
        reports.sort_unstable_by(|(one, a), (other, b)| (Reverse(a.lag), one).cmp(&(Reverse(b.lag), other)));
        reports
    });
    let reports = sorted.await;
    let in_part = reports.iter().filter(|(_, report)| report.offsets_without_lag > 0);
    let in_full = reports.iter().filter(|(_, report)| report.offsets_without_lag == 0);
    let mut commits = Vec::new();
    for (id, report) in in_part.chain(in_full).filter(|(_, report)| report.offsets > 0) {
        let left = COMMITS_MAX - commits.len();
        if left == 0 {
            break;
        }
        groups.look_at(&view.image, id, |group| {
            commits.extend(
                group
                    .offsets
                    .iter()
                    .take(left)
                    .map(|(topic, partition, committed)| Commit {
                        group: Arc::clone(&report.id),
                        topic: topic.to_owned(),
                        partition,
                        offset: committed.offset,
                        lag: (view.image.topic(topic)).and_then(|topic| lag(&ends, topic, partition, committed.offset)),
                    }),
            );
        });
    }
    Groups {
        all: reports.into_iter().map(|(_, report)| report).collect(),
        commits,
    }
}

fn lag(ends: &Ends, topic: &TopicImage, partition: i32, committed: Offset) -> Option<i64> {
    let (topic, partition) = (topic.id, u32::try_from(partition).ok()?);
    let end = ends.get(&PartitionKey { topic, partition })?;
    // Clients may commit any offset.
    Some(end.0.saturating_sub(committed.0).max(0))
}

fn of_group(group: &Group, image: &Image, ends: &Ends) -> GroupReport {
    let mut report = GroupReport {
        id: shortened(&group.id),
        state: group.state.name(),
        members: group.members.len(),
        offsets: 0,
        lag: 0,
        offsets_without_lag: 0,
        sums: Vec::new(),
    };
    let offsets: Vec<_> = group.offsets.iter().collect();
    report.offsets = offsets.len();
    for of_topic in offsets.chunk_by(|(one, ..), (other, ..)| one == other) {
        // Nobody is behind in a topic that was deleted.
        let Some(topic) = image.topic(of_topic[0].0) else {
            continue;
        };
        let mut sum = 0_i64;
        for (_, partition, committed) in of_topic {
            match lag(ends, topic, *partition, committed.offset) {
                Some(lag) => report.lag = report.lag.saturating_add(lag),
                None => report.offsets_without_lag += 1,
            }
            sum = sum.saturating_add(committed.offset.0);
        }
        if of_topic.len() == topic.partitions.len() {
            report.sums.push((topic.name.clone(), sum));
        }
    }
    if report.offsets_without_lag == 0 {
        report.sums = Vec::new();
    }
    report
}

/// The id of a group, for metrics and the console: clients choose ids of up to 32,767 bytes, and they
/// stand beside each committed offset. The checksum tells long ones apart.
fn shortened(id: &str) -> Arc<str> {
    match id.len() {
        ..=GROUP_ID_MAX => id.into(),
        _ => {
            let begin = &id[..id.floor_char_boundary(GROUP_ID_MAX)];
            format!("{begin}…{:08x}", crc32c::crc32c(id.as_bytes())).into()
        }
    }
}
