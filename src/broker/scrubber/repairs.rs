//! Repairs the damaged segments of a shard, one at a time, and reports those that stay damaged.

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use futures_lite::future;
use millrace_engine::{Offset, PartitionKey, host::Host, scrub::ScrubError, shard::Partition};
use millrace_net::backoff::Backoff;

use super::{
    bookmark::{BookmarkFile, DAMAGED_MAX, Place},
    copies::OtherNodes,
    count,
};
use crate::{
    node::{Node, services::NodePlatform},
    replication::{following, leading},
    shard::topics::{METADATA_KEY, is_internal},
};

/// Pauses after failed repairs.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// The pause after a repair could not write its file.
const RETRY_WRITE: Duration = Duration::from_secs(60);
/// How long readers fail on a leader before another replica takes over, if that replica has the
/// records.
const PATIENCE: Duration = Duration::from_secs(5);
/// Readers count as failing for this long after the last failed read.
const FAILING: Duration = Duration::from_secs(15);
/// Least time between two handovers of a partition: the next leader may be damaged, too.
const HANDOVER_PAUSE: Duration = Duration::from_secs(600);
/// A segment that is not repaired is read again after this time, and then at growing intervals,
/// because a read error may be transient.
const FIRST_REREAD: Duration = Duration::from_secs(1);
/// Factor by which the time since the damage was found must grow before the next reread.
const REREAD_FACTOR: u32 = 4;
/// Time for which the other replicas' batches may not fit a segment before the whole replica is copied again.
const MISFIT_PATIENCE: Duration = Duration::from_secs(60);
/// Time until the same failure is logged again.
const REMINDER: Duration = Duration::from_secs(3_600);

/// The attempts at one segment. Times are [`Host::uptime`].
struct Attempts {
    first: Duration,
    next: Duration,
    backoff: Backoff,
    next_reread: Duration,
    /// Since then other replicas have had the batches, in a form that does not fit.
    misfit_since: Option<Duration>,
    /// The log is offline for this segment, until it is copied again.
    has_given_up: bool,
    /// The damage was logged.
    is_announced: bool,
    /// The last failure that was logged, and when.
    logged: Option<(String, Duration)>,
}

impl Attempts {
    fn new(now: Duration) -> Self {
        Self {
            first: now,
            next: now,
            backoff: RETRY,
            next_reread: now + FIRST_REREAD,
            misfit_since: None,
            has_given_up: false,
            is_announced: false,
            logged: None,
        }
    }

    fn back_off(&mut self, now: Duration) {
        self.next = now + self.backoff.next_pause();
    }

    /// Whether a failure is to be logged now.
    fn is_news(&mut self, failure: &str, now: Duration) -> bool {
        let is_news = (self.logged.as_ref()).is_none_or(|(logged, at)| logged != failure || now - *at >= REMINDER);
        if is_news {
            self.logged = Some((failure.to_owned(), now));
        }
        is_news
    }
}

pub(super) async fn run(node: &Rc<Node<impl NodePlatform>>, bookmark_file: &BookmarkFile<impl Host>) {
    let (context, engine) = (&node.context, &node.context.engine);
    let mut all: BTreeMap<Place, Attempts> = BTreeMap::new();
    let mut handovers: BTreeMap<PartitionKey, Duration> = BTreeMap::new();
    while !context.is_stopping() {
        handovers.retain(|_, at| context.host.uptime() - *at < HANDOVER_PAUSE);
        let seen = engine.damage_count();
        let mut left = BTreeMap::new();
        for partition in engine
            .damaged_partitions()
            .into_iter()
            .filter(|p| p.key != METADATA_KEY)
        {
            for damaged in partition.damage() {
                context.host.yield_now().await;
                let place = Place::new(partition.key, damaged.base);
                let mut attempts = (all.remove(&place)).unwrap_or_else(|| Attempts::new(context.host.uptime()));
                if context.host.uptime() < attempts.next
                    || !attempt(node, &partition, damaged.base, &mut attempts, &mut handovers).await
                {
                    left.insert(place, attempts);
                }
            }
        }
        all = left;
        let places: Vec<Place> = all.keys().copied().take(DAMAGED_MAX).collect();
        if bookmark_file.bookmark.borrow().damaged != places {
            bookmark_file.bookmark.borrow_mut().damaged = places;
            bookmark_file.save().await;
        }
        let retry = async {
            match all.values().map(|attempts| attempts.next).min() {
                Some(next) => context.sleep(next.saturating_sub(context.host.uptime())).await,
                None => future::pending().await,
            }
        };
        future::or(engine.wait_damage(seen), retry).await;
    }
}

/// Finds the damaged offsets of a segment, without a rate limit, because readers may be waiting. A
/// sound segment loses its mark. An error leaves the mark unchanged.
async fn locate(node: &Node<impl NodePlatform>, partition: &Partition, base: Offset) -> Result<(), ScrubError> {
    let context = &node.context;
    let verify = context.engine.verify(partition, base, async |_| !context.is_stopping());
    verify.await.map(drop)
}

/// Postpones a segment that was damaged before this start, and could not be verified.
fn put_off(partition: &Partition, base: Offset, error: Option<ScrubError>, attempts: &mut Attempts, now: Duration) {
    attempts.back_off(now);
    let failure = error.map_or_else(
        || "it has changes that are not written yet".to_owned(),
        |e| e.to_string(),
    );
    if now - attempts.first >= PATIENCE && attempts.is_news(&failure, now) {
        tracing::warn!(
            partition = %partition.key, segment = %base,
            "a segment was damaged before this start, and counts as damaged until it can be verified: {failure}"
        );
    }
}

/// The damaged offsets of a segment, such as "10-19, 40-40".
fn offsets_of(partition: &Partition, base: Offset) -> String {
    let damaged = partition.damaged_segment(base);
    let Some(ranges) = damaged.and_then(|damaged| damaged.offsets) else {
        return "unknown".to_owned();
    };
    let ranges: Vec<String> = ranges.iter().map(|r| format!("{}-{}", r.start, r.end - 1)).collect();
    match ranges.is_empty() {
        true => "none".to_owned(),
        false => ranges.join(", "),
    }
}

/// Tries to repair a segment. Returns whether its damage is gone.
async fn attempt(
    node: &Node<impl NodePlatform>,
    partition: &Rc<Partition>,
    base: Offset,
    attempts: &mut Attempts,
    handovers: &mut BTreeMap<PartitionKey, Duration>,
) -> bool {
    let (context, key) = (&node.context, partition.key);
    // The damaged offsets are unknown after a start, a reader's failure or a truncation.
    let located = match partition.damaged_segment(base) {
        Some(damaged) if damaged.offsets.is_none() => locate(node, partition, base).await,
        _ => Ok(()),
    };
    let Some(damaged) = partition.damaged_segment(base) else {
        return true;
    };
    if damaged.is_suspected {
        put_off(partition, base, located.err(), attempts, context.host.uptime());
        return false;
    }
    let offsets = offsets_of(partition, base);
    if !attempts.is_announced {
        tracing::error!(
            partition = %key, node = %context.shared.node_id, offsets, error = damaged.reason,
            "stored records are damaged; check the disk"
        );
        *attempts = Attempts::new(context.host.uptime());
        attempts.is_announced = true;
    }
    let (others, is_wanted) = (OtherNodes::of(&node.replication, key), || !context.is_stopping());
    let error = match context.engine.repair(partition, base, &others, &is_wanted).await {
        Ok(()) => {
            count(context, |stats| stats.repaired_segments += 1);
            tracing::info!(partition = %key, segment = %base, offsets, "a damaged segment was repaired");
            return true;
        }
        Err(error) => error,
    };
    let now = context.host.uptime();
    let may_have_passed = !matches!(error, ScrubError::Interrupted | ScrubError::Storage(_));
    if may_have_passed && now >= attempts.next_reread {
        attempts.next_reread = attempts.first + (now - attempts.first) * REREAD_FACTOR;
        _ = locate(node, partition, base).await;
        if partition.damaged_segment(base).is_none() {
            tracing::info!(partition = %key, segment = %base, offsets, "a segment is no longer damaged");
            return true;
        }
    }
    let has_written = matches!(error, ScrubError::Storage(_)) && partition.check_healthy().is_ok();
    match error {
        ScrubError::NoFittingCopy { .. } | ScrubError::UnknownStart { .. } => {
            _ = attempts.misfit_since.get_or_insert(now)
        }
        ScrubError::Interrupted => {}
        _ => attempts.misfit_since = None,
    }
    attempts.back_off(now);
    if has_written {
        attempts.next = now + RETRY_WRITE;
    }
    let is_lasting = has_written || now - attempts.first >= PATIENCE;
    if matches!(error, ScrubError::Interrupted) || matches!(error, ScrubError::Uncommitted) && !is_lasting {
        return false;
    }
    if attempts.has_given_up {
        following::rebuild_if_failed(&node.replication, key);
    }
    let failure = describe(&error);
    if attempts.is_news(&failure, now) {
        tracing::error!(
            partition = %key, node = %context.shared.node_id, offsets,
            "a damaged segment is not repaired yet, and nothing of it is deleted: {failure}"
        );
    }
    let is_misfit = attempts
        .misfit_since
        .is_some_and(|since| now - since >= MISFIT_PATIENCE);
    if is_misfit && following::may_be_copied_again(&node.replication, key).await {
        tracing::warn!(partition = %key, offsets, "a segment cannot be repaired, so the replica is copied again");
        context
            .engine
            .give_up_repair(partition, "a damaged segment cannot be repaired");
        attempts.has_given_up = true;
        following::rebuild_if_failed(&node.replication, key);
        return false;
    }
    let others_can_serve = match error {
        // A coordinator serves nothing until it has read its log, and another replica may have replaced these
        // records by a snapshot.
        ScrubError::NoSoundCopy { .. } => {
            (context.view().image.topic_by_id(&key.topic)).is_some_and(|topic| is_internal(&topic.name))
        }
        _ => true,
    };
    let is_in_the_way = partition
        .damaged_segment(base)
        .is_some_and(|damaged| damaged.has_failed_reads)
        && partition
            .read_failed_at()
            .is_some_and(|at| now.saturating_sub(at) < FAILING);
    let is_due = others_can_serve && (is_in_the_way || is_misfit) && is_lasting && !handovers.contains_key(&key);
    if is_due && leading::step_down(&node.replication, key).await {
        handovers.insert(key, now);
    }
    false
}

/// Why a repair has failed, and what to do.
fn describe(error: &ScrubError) -> String {
    let remedy = match error {
        ScrubError::NoSoundCopy { .. } => {
            "Start the replicas that are down. If none has the records, save those before them (`millrace log \
             export`), and delete all up to the damage's end (`millrace topic trim`). If tiered storage has them, \
             lower local.retention.ms instead"
        }
        ScrubError::NoFittingCopy { .. } | ScrubError::UnknownStart { .. } => {
            "If that lasts for a minute, the replica is copied again from a leader without damage"
        }
        ScrubError::Uncommitted | ScrubError::Interrupted => "Start the replicas that are down",
        ScrubError::DiskFull => "Free some space",
        ScrubError::Storage(_) => "Check the disk, and restart the broker",
    };
    format!("{error}. {remedy}")
}
