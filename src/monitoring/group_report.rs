//! The lag of groups. This part runs on the first shard, after all shards have reported where their
//! partitions end. The start offsets of a share group count as its committed offsets.

use std::{
    cell::RefCell,
    cmp::Reverse,
    collections::{BTreeMap, HashSet},
    ops::Range,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use millrace_broker::{
    kafka::{common::lag::Survey, service::Service},
    replication::positions,
};
use millrace_cluster::{
    group::{
        classic::Group,
        modern::{GroupType, TaskCounts},
        positions::PartitionExtent,
    },
    lag::{self, LATE_MS, verdict::TopicVerdict},
    metadata::{Image, TopicImage},
    share::state::{StateError, Summary},
};
use millrace_engine::{Offset, PartitionKey, PartitionMap, host::Host, sync::concurrently};
use uuid::Uuid;

/// Offsets and groups that are visited before other tasks run: each takes some 100 ns.
const LOOKED_AT_ONCE: usize = 1_000;
/// Committed offsets that are reported one by one.
pub(super) const COMMITS_MAX: usize = 5_000;
/// Bytes of a group's id that are shown, as many as a topic's name may have.
pub(super) const GROUP_ID_MAX: usize = 249;

/// Partitions of share groups whose state is asked for. Further ones count as without lag.
pub(super) const SHARED_MAX: usize = 10_000;
/// Share groups that are asked for at the same time.
const SHARED_AT_ONCE: usize = 16;
/// Timeout for all these calls, so that a missing share coordinator does not hide the other groups.
const SHARED_PATIENCE: Duration = Duration::from_secs(1);

/// Timeout for the coordinators' responses about the partitions that this broker leads.
const LED_PATIENCE: Duration = Duration::from_secs(2);

/// The lag of each group that has some in the partitions that this broker leads, by its [shortened] id.
pub(super) type LedLags = Vec<(Arc<str>, i64)>;

/// From the log start to the high watermark, of the partitions with a replica on this broker.
pub(super) type Ends = PartitionMap<Range<Offset>>;

/// The ids of the topics that count in a group's lag, or `None` for all topics.
pub(super) struct Counted(pub Option<HashSet<Uuid>>);

impl Counted {
    pub(super) const ALL: Self = Self(None);

    fn has(&self, topic: &Uuid) -> bool {
        self.0.as_ref().is_none_or(|ids| ids.contains(topic))
    }
}

/// The groups that this node coordinates. Its size is bounded by their memory.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// All of them, those with the most lag first.
    pub all: Vec<GroupReport>,
    /// Up to [`COMMITS_MAX`] of their offsets: first of groups whose lag is not known in full here,
    /// then of those with the most lag.
    pub commits: Vec<Commit>,
}

/// A group.
#[derive(Debug)]
pub(super) struct GroupReport {
    /// Its id, [shortened].
    pub id: Arc<str>,
    /// Its type.
    pub group_type: &'static str,
    /// Its state.
    pub state: &'static str,
    /// Number of members.
    pub members: usize,
    /// Number of committed offsets.
    pub offsets: usize,
    /// Number of partitions of its assigned topics that have no commit.
    uncommitted: usize,
    /// The lag of both kinds, in partitions with a replica on this broker.
    pub lag: i64,
    /// Offsets of other partitions, and share states that are not known: `lag` lacks them.
    pub offsets_without_lag: usize,
    /// Only a streams group has tasks.
    pub tasks: Option<TaskCounts>,
    /// Why a streams group assigns no tasks.
    pub not_ready: Option<&'static str>,
}

impl GroupReport {
    /// Counts all records of the partitions without a commit.
    fn add_uncommitted(&mut self, topic: &TopicImage, committed: &[Position<'_>], ends: &Ends) {
        let committed: HashSet<u32> = committed.iter().map(|at| at.partition.cast_unsigned()).collect();
        for index in (0..topic.partition_count()).filter(|index| !committed.contains(index)) {
            self.add_unread(&topic.key(index), ends);
        }
    }

    /// Counts all records of a partition.
    fn add_unread(&mut self, key: &PartitionKey, ends: &Ends) {
        self.uncommitted += 1;
        match ends.get(key) {
            Some(log) => self.lag = self.lag.saturating_add(lag::records(log.start.0, 0, log.end.0)),
            None => self.offsets_without_lag += 1,
        }
    }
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

/// Where a group is in a partition.
#[derive(Clone, Copy)]
struct Position<'a> {
    topic: &'a str,
    partition: i32,
    offset: Offset,
    /// Records from `offset` on that a share group has finished.
    finished: i64,
}

impl Position<'_> {
    fn lag(&self, ends: &Ends, topic: &TopicImage) -> Option<i64> {
        let end = ends.get(&topic.key(u32::try_from(self.partition).ok()?))?.end;
        Some(lag::records(self.offset.0, self.finished, end.0))
    }
}

pub(super) type ShareState = (PartitionKey, Result<Option<Summary>, StateError>);

/// Asks the share coordinators for the state of these groups in these partitions. A group is
/// missing from the result if they have not responded within `patience`.
pub(super) async fn share_states(
    service: &Service,
    wanted: Vec<(String, Vec<PartitionKey>)>,
    patience: Duration,
) -> BTreeMap<String, Vec<ShareState>> {
    let states = RefCell::new(BTreeMap::new());
    let calls = wanted.into_iter().map(|(id, keys)| {
        let states = &states;
        async move {
            let summaries = service.node.share_store.summaries(&id, &keys).await;
            (states.borrow_mut()).insert(id, keys.into_iter().zip(summaries).collect());
        }
    });
    let all = async { drop(concurrently(SHARED_AT_ONCE, calls).await) };
    futures_lite::future::or(all, service.context.sleep(patience)).await;
    states.into_inner()
}

/// The share coordinators' responses, by group.
struct ShareStates(BTreeMap<String, Vec<ShareState>>);

impl ShareStates {
    async fn ask(service: &Service, image: &Image) -> Self {
        let (mut wanted, mut left) = (Vec::new(), SHARED_MAX);
        service.node.coordinator().groups.for_each(|group| {
            let keys: Vec<PartitionKey> = shared_partitions(group, image).take(left).collect();
            left -= keys.len();
            wanted.extend((!keys.is_empty()).then(|| (group.id.clone(), keys)));
        });
        Self(share_states(service, wanted, SHARED_PATIENCE).await)
    }

    /// The committed offsets or start offsets of a group, topic by topic.
    fn positions<'a>(&'a self, group: &'a Group, image: &'a Image) -> impl Iterator<Item = Position<'a>> {
        let committed = group.offsets.iter().filter_map(|(topic, partition, committed)| {
            Some(Position {
                topic,
                partition,
                offset: committed.position(image.topic(topic).map(Arc::as_ref))?,
                finished: 0,
            })
        });
        let shared = self.0.get(&group.id).into_iter().flatten();
        committed.chain(shared.filter_map(|(key, summary)| {
            let summary = summary.as_ref().ok()?.as_ref()?;
            Some(Position {
                topic: &image.topic_by_id(&key.topic)?.name,
                partition: key.partition as i32,
                offset: Offset(summary.start_offset?),
                finished: summary.delivery_complete_count,
            })
        }))
    }

    /// The partitions in which a share group has no start offset yet.
    fn unbegun(&self, group: &Group) -> impl Iterator<Item = PartitionKey> {
        let answers = self.0.get(&group.id).into_iter().flatten();
        answers.filter_map(|(key, summary)| {
            let start = summary.as_ref().ok()?.and_then(|summary| summary.start_offset);
            start.is_none().then_some(*key)
        })
    }

    /// The number of a share group's partitions whose state is not known.
    fn missing(&self, group: &Group, image: &Image, counted: &Counted) -> usize {
        let answers = self.0.get(&group.id).into_iter().flatten();
        let known = answers.filter(|(key, summary)| summary.is_ok() && counted.has(&key.topic));
        let all = shared_partitions(group, image).filter(|key| counted.has(&key.topic));
        all.count().saturating_sub(known.count())
    }
}

/// The partitions for which a share group has state; none for other groups.
fn shared_partitions(group: &Group, image: &Image) -> impl Iterator<Item = PartitionKey> {
    let shared = group.modern().filter(|_| group.group_type() == GroupType::Share);
    let topics = shared.into_iter().flat_map(|group| group.initialized_topics());
    let topics = topics.filter(|(id, ..)| image.topic_by_id(id).is_some());
    topics.flat_map(|(topic, _, count)| (0..count as u32).map(move |partition| PartitionKey { topic, partition }))
}

/// Asks the coordinators of all nodes about the partitions that this broker leads.
pub(super) async fn led_lags(service: Rc<Service>, ends: Ends) -> LedLags {
    let view = service.context.view();
    let led = move || {
        let led_log = |(key, offsets): (PartitionKey, Range<Offset>)| {
            let leader = view.image.partition(&key.topic, key.partition)?.leader;
            (leader == Some(view.me)).then(|| PartitionExtent {
                key: key.into(),
                start: offsets.start,
                end: offsets.end,
            })
        };
        Vec::from_iter(ends.into_iter().filter_map(led_log))
    };
    let logs = millrace_runtime::spawn_blocking(led).await;
    let lags = positions::lags(&service.replication, &logs, LED_PATIENCE).await;
    lags.into_iter().map(|(id, lag)| (shortened(&id), lag)).collect()
}

/// What the leaders of its partitions and its coordinator say about a group.
#[derive(Debug)]
pub(super) struct Standing {
    /// Its id, [shortened].
    pub id: Arc<str>,
    /// Of its oldest unread record.
    pub age_ms: Option<i64>,
    /// Offsets that were deleted unread.
    pub deleted: i64,
    pub rebalances: u64,
}

/// Those of all groups that this node coordinates; none while the cluster has nodes of the last release.
pub(super) async fn standings(service: Rc<Service>) -> Vec<Standing> {
    let groups = Survey::new(None, LED_PATIENCE).run(&service).await.unwrap_or_default();
    millrace_runtime::spawn_blocking(move || {
        let standing = |group: lag::facts::GroupFacts| {
            let topics = Vec::from_iter(
                group
                    .topics
                    .iter()
                    .map(|topic| TopicVerdict::new(&group, topic, LATE_MS)),
            );
            Standing {
                id: shortened(&group.id),
                age_ms: topics.iter().filter_map(|topic| topic.age_ms).max(),
                deleted: topics.iter().map(|topic| topic.deleted).fold(0, i64::saturating_add),
                rebalances: group.history.rebalances,
            }
        };
        groups.into_iter().map(standing).collect()
    })
    .await
}

/// Visits every group, a few at a time.
pub(super) async fn of_node(service: Rc<Service>, ends: Ends, counted: Counted) -> Groups {
    let (groups, view) = (&service.node.coordinator().groups, service.context.view());
    let shares = ShareStates::ask(&service, &view.image).await;
    let mut ids = Vec::new();
    groups.for_each(|group| ids.push(group.id.clone()));
    let (mut reports, mut looked_at) = (Vec::with_capacity(ids.len()), 0);
    for id in ids {
        let report = groups.look_at(&view.image, &id, |group| {
            let mut report = of_group(group, &view.image, &ends, &shares, &counted);
            if service.context.group_settings(&id).share.begins_at_start() {
                let unbegun = shares.unbegun(group).filter(|key| counted.has(&key.topic));
                unbegun.for_each(|key| report.add_unread(&key, &ends));
            }
            report
        });
        looked_at += 1 + report
            .as_ref()
            .map_or(0, |report| report.offsets + report.uncommitted + report.members);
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
            commits.extend(shares.positions(group, &view.image).take(left).map(|at| Commit {
                group: Arc::clone(&report.id),
                topic: at.topic.to_owned(),
                partition: at.partition,
                offset: at.offset,
                lag: view.image.topic(at.topic).and_then(|topic| at.lag(&ends, topic)),
            }));
        });
    }
    Groups {
        all: reports.into_iter().map(|(_, report)| report).collect(),
        commits,
    }
}

fn of_group(group: &Group, image: &Image, ends: &Ends, shares: &ShareStates, counted: &Counted) -> GroupReport {
    let mut report = GroupReport {
        id: shortened(&group.id),
        group_type: group.group_type().name(),
        state: group.state_name(),
        members: group.member_count(),
        offsets: 0,
        uncommitted: 0,
        lag: 0,
        offsets_without_lag: shares.missing(group, image, counted),
        tasks: group.streams().map(|streams| streams.task_counts()),
        not_ready: (group.streams().and_then(|streams| streams.not_ready())).map(|status| match status.code() {
            1 => "missing_sources",
            2 => "wrong_partitions",
            _ => "missing_internal_topics",
        }),
    };
    let offsets: Vec<_> = shares.positions(group, image).collect();
    report.offsets = offsets.len();
    let mut assigned = group.assigned_topics(image);
    for of_topic in offsets.chunk_by(|one, other| one.topic == other.topic) {
        // A deleted topic has no lag.
        let Some(topic) = image.topic(of_topic[0].topic).filter(|topic| counted.has(&topic.id)) else {
            continue;
        };
        for position in of_topic {
            match position.lag(ends, topic) {
                Some(lag) => report.lag = report.lag.saturating_add(lag),
                None => report.offsets_without_lag += 1,
            }
        }
        if assigned.remove(&topic.id) && of_topic.len() < topic.partitions.len() {
            report.add_uncommitted(topic, of_topic, ends);
        }
    }
    for topic in assigned
        .iter()
        .filter(|id| counted.has(id))
        .filter_map(|id| image.topic_by_id(id))
    {
        report.add_uncommitted(topic, &[], ends);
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
