//! What a shard has of tiered storage, and what it reports.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use millrace_cluster::metadata::tier::{Role, TierPart};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    host::Host,
    log::LogState,
    sync::{Budget, Usage},
};
use millrace_settings::BrokerSettings;

use super::{backup::Stamp, commits::CommitQueue, error::TierError, scrub::Scrub, survey::CutSurvey};
use crate::{
    node::{Node, services::NodePlatform},
    shard::context::Context,
    tiering::reads::{Counters, MEMORY_DIVISOR, Remote, rate::RateLimit},
};

/// Bounds of the bytes of an object. S3 takes about as long for the larger one as for its own latency.
const OBJECT_BYTES: (u64, u64) = (1 << 20, 16 << 20);

/// Tiered storage on one shard.
pub struct Tiering<P: NodePlatform> {
    pub(super) node: Rc<Node<P>>,
    pub(super) context: Rc<Context<P::Host>>,
    pub(super) remote: Rc<Remote<P::Host>>,
    pub(super) settings: Rc<BrokerSettings>,
    /// Most bytes of an object, unless one batch is larger.
    pub(super) object_bytes: u64,
    /// Memory of objects that are being uploaded or read back.
    pub(super) memory: Rc<Budget>,
    /// Held while the slow pass reads, so that it has one object of the shard in memory.
    pub(super) scrubbing: Rc<Budget>,
    pub(super) rate_limit: RateLimit,
    pub(super) commits: CommitQueue,
    /// The partitions that this shard leads, and that have objects or are to have some.
    pub(super) led: RefCell<BTreeMap<PartitionKey, Rc<UploadProgress>>>,
    /// Held while the claim is checked.
    pub(super) checking: Rc<Budget>,
    /// The last check of the claim.
    pub(super) checked: RefCell<Option<super::claim::Check>>,
    /// The last backup that this shard has written or compared with its metadata, and whether it is this cluster's.
    pub(super) compared: Cell<Option<(Stamp, bool)>>,
    /// The version of the metadata in this cluster's newest backup, as last checked.
    pub(super) backed_up_version: Cell<u64>,
    /// The version of the metadata when the shard has started, and its uptime then.
    pub(super) started: Cell<(u64, Duration)>,
    /// The wait after that start was logged.
    pub(super) has_logged_wait: Cell<bool>,
    /// Whether this is the first shard of the quorum's leader.
    pub(super) is_steward: Cell<bool>,
    /// The last failure of the store as a whole, until it works again.
    store_problem: RefCell<Option<TierError>>,
    /// Time of the last backup, ms since 1970, while this shard is the steward.
    pub(super) last_backup_ms: Cell<Option<i64>>,
    /// Why the steward has no newer restore point, and whether that has lasted for long enough to be reported.
    pub(super) point_problem: RefCell<Option<(TierError, bool)>>,
    /// Why the steward's last sweep has left objects in the store.
    deletion_problem: RefCell<Option<TierError>>,
    /// This node's part in the latest cut, on the first shard.
    pub(super) session: RefCell<CutSurvey>,
}

/// What a leader remembers of a partition during one leader epoch.
#[derive(Default)]
pub(super) struct UploadProgress {
    pub(super) epoch: LeaderEpoch,
    pub(super) is_running: Cell<bool>,
    /// The uptime before which nothing is tried again.
    pub(super) retry_at: Cell<Duration>,
    /// Objects were written since the last change of the catalog.
    pub(super) has_strays: Cell<bool>,
    /// Failures in a row that have left such objects.
    pub(super) wasted: Cell<u32>,
    /// Records that were stable at this time are uploaded, ms since 1970.
    pub(super) current_ms: Cell<Option<i64>>,
    /// The uptime since which an upload is due.
    pub(super) due_since: Cell<Option<Duration>>,
    /// The next objects to expire in the store and on the disks. They save a download of their pages.
    pub(super) next_to_expire: [Cell<Option<TierPart>>; 2],
    /// The log's latest generation when this leader last began a whole backup.
    pub(super) backed_up_generation: Cell<Option<u32>>,
    /// A backup's first object. It saves a download of its page.
    pub(super) first_object: Cell<Option<TierPart>>,
    /// A backup of the metadata names the objects below this offset.
    backed_up_end: Cell<Offset>,
    /// A version of the metadata that no checked backup has yet, and the end of the objects in that version.
    awaited_backup: Cell<Option<(u64, Offset)>>,
    pub(super) problem: RefCell<Option<TierError>>,
    pub(super) scrub: Scrub,
}

impl UploadProgress {
    pub(super) fn new(epoch: LeaderEpoch) -> Self {
        Self {
            epoch,
            ..Self::default()
        }
    }

    /// The offset below which the objects are in a backup of `backed_up` or an earlier version. The objects in the
    /// metadata of `version` have this `end`.
    pub(super) fn backed_up_end(&self, backed_up: u64, (version, end): (u64, Offset)) -> Offset {
        if let Some((_, end)) = self.awaited_backup.get().filter(|(awaited, _)| *awaited <= backed_up) {
            self.backed_up_end.set(end);
            self.awaited_backup.set(None);
        }
        if self.awaited_backup.get().is_none() && end > self.backed_up_end.get() {
            self.awaited_backup.set(Some((version, end)));
        }
        self.backed_up_end.get()
    }

    /// Notes that objects are replaced by others, which no backup names yet.
    pub(super) fn forget_backups(&self) {
        self.backed_up_end.take();
        self.awaited_backup.take();
    }

    /// When the record at `offset` began to wait for its upload, about, ms since 1970.
    pub(super) fn waiting_since(&self, log: &LogState, offset: Offset) -> i64 {
        let segment = log.segment_index(offset).map(|index| log.segments()[index].created_ms);
        segment.max(self.current_ms.get()).unwrap_or(i64::MAX)
    }
}

/// Bytes of a log from `offset` on. A segment's offsets count as equally large.
pub(super) fn bytes_from(log: &LogState, offset: Offset) -> u64 {
    let (mut bytes, mut end) = (0, log.log_end());
    for segment in log.segments().iter().rev() {
        let share = (end - offset.max(segment.base)).max(0) as f64 / (end - segment.base).max(1) as f64;
        bytes += (segment.end as f64 * share) as u64;
        end = segment.base;
        if end <= offset {
            break;
        }
    }
    bytes
}

/// A tiered or backed-up partition, as its leader sees it.
#[derive(Clone, Debug)]
pub struct PartitionStats {
    pub key: PartitionKey,
    pub local_start: Offset,
    pub local_bytes: u64,
    pub remote_bytes: u64,
    pub objects: u64,
    pub uploaded_end: Offset,
    pub is_backup: bool,
    /// Bytes that are not uploaded, about.
    pub pending_bytes: u64,
    /// Age of the oldest record that is not uploaded.
    pub lag: Duration,
    /// Time for which an upload has been due.
    pub overdue: Duration,
    pub problem: Option<String>,
}

/// Tiered storage on one shard, for metrics.
#[derive(Clone, Debug)]
pub struct Stats {
    pub partitions: Vec<PartitionStats>,
    pub store_problem: Option<String>,
    /// Time of the last backup, ms since 1970, on the shard that writes backups.
    pub last_backup_ms: Option<i64>,
    pub counters: Counters,
    pub upload_memory: Usage,
    pub cache_memory: Usage,
}

impl<P: NodePlatform> Tiering<P> {
    pub(crate) fn new(node: &Rc<Node<P>>) -> Rc<Self> {
        let (context, (least, most)) = (&node.context, OBJECT_BYTES);
        let bytes = (context.settings().memory.0 / MEMORY_DIVISOR / context.shared.shards as u64).max(2 * least);
        Rc::new(Self {
            node: Rc::clone(node),
            context: Rc::clone(context),
            remote: Rc::clone(&node.replication.remote),
            settings: context.settings(),
            // One object is read from the log while another is uploaded.
            object_bytes: most.min(bytes / 2),
            memory: Budget::new(bytes),
            scrubbing: Budget::new(1),
            rate_limit: RateLimit::new(&context.shared.pools.upload_rate, &context.host),
            commits: CommitQueue::default(),
            led: RefCell::default(),
            checking: Budget::new(1),
            checked: RefCell::default(),
            compared: Cell::default(),
            backed_up_version: Cell::default(),
            started: Cell::default(),
            has_logged_wait: Cell::default(),
            is_steward: Cell::default(),
            store_problem: RefCell::default(),
            last_backup_ms: Cell::default(),
            point_problem: RefCell::default(),
            deletion_problem: RefCell::default(),
            session: RefCell::default(),
        })
    }

    /// Notes whether the store works, and logs when that changes.
    pub(super) fn note_store(&self, result: Result<(), TierError>) {
        let problem = result.err();
        let before = self.store_problem.replace(problem.clone());
        // The names of objects differ from one failure to the next.
        let kind = |problem: &Option<TierError>| problem.as_ref().map(std::mem::discriminant);
        match problem {
            _ if kind(&before) == kind(&problem) => {}
            Some(error) => tracing::error!(shard = self.context.shard, "tiered storage has stopped: {error}"),
            None => tracing::info!(shard = self.context.shard, "tiered storage works again"),
        }
    }

    /// Notes why there is no newer restore point, and logs when that begins or ends to be `lasting`.
    pub(super) fn note_point(&self, problem: Option<TierError>, is_lasting: bool) {
        let was_lasting = self.point_problem.borrow().as_ref().is_some_and(|(_, lasts)| *lasts);
        match &problem {
            Some(error) if is_lasting && !was_lasting => tracing::warn!("cannot take a restore point: {error}"),
            None if was_lasting && self.is_steward.get() => tracing::info!("restore points are taken again"),
            _ => {}
        }
        (self.point_problem).replace(problem.map(|error| (error, is_lasting || was_lasting)));
    }

    /// Notes whether a sweep has deleted all that it could, and logs when that ends.
    pub(super) fn note_deletions(&self, outcome: Result<(), TierError>) {
        let before = self.deletion_problem.replace(outcome.clone().err());
        if let (None, Err(error)) = (before, outcome) {
            tracing::warn!("some unused objects stay in the store for now: {error}");
        }
    }

    /// Whether uploads and backups have failed.
    pub(super) fn has_stopped(&self) -> bool {
        self.store_problem.borrow().is_some()
    }

    /// Why uploads, backups or restore points have stopped.
    fn backup_problem(&self) -> Option<String> {
        let stopped = self.store_problem.borrow().as_ref().map(ToString::to_string);
        stopped.or_else(|| match &*self.point_problem.borrow() {
            Some((error, true)) => Some(format!("cannot take a restore point: {error}")),
            _ => None,
        })
    }

    pub fn store_problem(&self) -> Option<String> {
        let left = || (self.deletion_problem.borrow().as_ref()).map(|error| format!("unused objects stay: {error}"));
        self.backup_problem().or_else(left)
    }

    /// `None` unless this shard leads the partition, and tiers it or backs it up.
    pub fn partition_stats(&self, key: &PartitionKey) -> Option<PartitionStats> {
        let progress = self.led.borrow().get(key).cloned()?;
        let slot = self.node.replication.slot(key)?;
        let view = self.context.view();
        let catalog = view.image.catalogs().get(key).filter(|c| c.role != Role::Off)?;
        let mut problems = Vec::from_iter(progress.scrub.problem());
        problems.extend(progress.problem.borrow().clone());
        problems.dedup();
        let problem = (problems.iter().map(ToString::to_string)).reduce(|first, second| format!("{first}; {second}"));
        Some(slot.partition.with_state(|log| {
            let next = catalog.next_offset().max(log.log_start());
            let lag_ms = match next < log.high_watermark() {
                true => self.context.wall_ms().saturating_sub(progress.waiting_since(log, next)),
                false => 0,
            };
            let overdue = progress.due_since.get().map(|since| self.context.host.uptime() - since);
            PartitionStats {
                key: *key,
                local_start: log.log_start(),
                local_bytes: log.size_bytes(),
                remote_bytes: catalog.bytes(),
                objects: catalog.objects(),
                uploaded_end: catalog.end,
                is_backup: catalog.role != Role::Tier,
                pending_bytes: bytes_from(log, next),
                lag: Duration::from_millis(lag_ms.try_into().unwrap_or(0)),
                overdue: overdue.unwrap_or_default(),
                problem,
            }
        }))
    }

    pub fn stats(&self) -> Stats {
        let led = self.led.borrow();
        Stats {
            partitions: led.keys().filter_map(|key| self.partition_stats(key)).collect(),
            // A bucket with a retention rule refuses deletions all the time, and that is no reason for an alert.
            store_problem: self.backup_problem(),
            last_backup_ms: self.last_backup_ms.get(),
            counters: self.remote.counters(),
            upload_memory: self.memory.usage(),
            cache_memory: self.remote.cache_memory(),
        }
    }
}
