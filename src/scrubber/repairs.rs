//! Repairs the damaged segments of a shard, one at a time, and reports those that stay damaged.

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use futures_lite::future;
use millrace_cluster::metadata::CLUSTER_WIDE_LEVEL;
use millrace_engine::{
    Offset, PartitionKey,
    host::Host,
    scrub::{DamagedSegment, ScrubError},
    shard::Partition,
};

use super::{
    bookmark::{DAMAGED_MAX, Keeper, Place},
    copies::OtherNodes,
    count, may_repair,
};
use crate::{coordinator::node::Node, replication::leading};

/// The pause after a failed repair doubles from the first of these to the second.
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// The pause after a repair could not write its file.
const RETRY_WRITE: Duration = Duration::from_secs(60);
/// How long readers fail on a leader before another replica takes over, if that has the records.
const PATIENCE: Duration = Duration::from_secs(5);
/// Readers count as failing for so long after the last one did.
const FAILING: Duration = Duration::from_secs(15);
/// Least time between two handovers of a partition: the next leader may be damaged, too.
const HANDOVER_PAUSE: Duration = Duration::from_secs(600);
/// A segment without a sound copy is read again after this time, and then at growing intervals: a
/// read error may pass.
const FIRST_REREAD: Duration = Duration::from_secs(1);
/// By how much such a segment's time as damaged must grow before the next read.
const REREAD_FACTOR: u32 = 4;
/// Time until the same failure is logged again.
const REMINDER: Duration = Duration::from_secs(3_600);

/// The attempts at one segment. Times are [`Host::uptime`].
struct Attempts {
    first: Duration,
    next: Duration,
    pause: Duration,
    next_reread: Duration,
    /// The last failure that was logged, and when.
    logged: Option<(String, Duration)>,
}

pub(super) async fn run(node: &Rc<Node>, keeper: &Keeper) {
    let (context, engine) = (&node.context, &node.context.engine);
    let known = keeper.bookmark.borrow().damaged.clone();
    for place in known {
        if let Some(partition) = engine.partition(&place.key()) {
            locate(node, &partition, place.offset()).await;
        }
    }
    count(context, |stats| stats.has_recalled_damage = true);
    let mut all: BTreeMap<Place, Attempts> = BTreeMap::new();
    let mut handovers: BTreeMap<PartitionKey, Duration> = BTreeMap::new();
    while !context.is_stopping() {
        handovers.retain(|_, at| context.host.uptime() - *at < HANDOVER_PAUSE);
        let seen = engine.damage_count();
        let mut left = BTreeMap::new();
        for partition in engine.damaged_partitions() {
            if !may_repair(&context.view()) {
                partition.forget_deleted_damage();
            }
            for damaged in partition.damage() {
                context.host.yield_now().await;
                let place = Place::new(partition.key, damaged.base);
                let mut attempts = match all.remove(&place) {
                    Some(attempts) => attempts,
                    None => announce(node, &partition, &damaged).await,
                };
                if context.host.uptime() < attempts.next
                    || !attempt(node, &partition, damaged.base, &mut attempts, &mut handovers).await
                {
                    left.insert(place, attempts);
                }
            }
        }
        all = left;
        let places: Vec<Place> = all.keys().copied().take(DAMAGED_MAX).collect();
        if keeper.bookmark.borrow().damaged != places {
            keeper.bookmark.borrow_mut().damaged = places;
            keeper.save().await;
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

/// Has the damaged offsets of a segment found, at full speed: readers may be waiting.
async fn locate(node: &Node, partition: &Partition, base: Offset) {
    let context = &node.context;
    // After an interruption the repair finds them.
    _ = context
        .engine
        .verify(partition, base, async |_| !context.is_stopping())
        .await;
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

async fn announce(node: &Node, partition: &Partition, damaged: &DamagedSegment) -> Attempts {
    if damaged.offsets.is_none() {
        locate(node, partition, damaged.base).await;
    }
    tracing::error!(
        partition = %partition.key, node = %node.context.shared.node_id,
        offsets = offsets_of(partition, damaged.base), error = damaged.reason,
        "stored records are damaged; check the disk"
    );
    let now = node.context.host.uptime();
    Attempts {
        first: now,
        next: now,
        pause: RETRY.0,
        next_reread: now + FIRST_REREAD,
        logged: None,
    }
}

/// Tries to repair a segment. Returns whether its damage is gone.
async fn attempt(
    node: &Node,
    partition: &Rc<Partition>,
    base: Offset,
    attempts: &mut Attempts,
    handovers: &mut BTreeMap<PartitionKey, Duration>,
) -> bool {
    let (context, key) = (&node.context, partition.key);
    // A truncation makes them unknown again.
    if partition
        .damaged_segment(base)
        .is_some_and(|damaged| damaged.offsets.is_none())
    {
        locate(node, partition, base).await;
    }
    let offsets = offsets_of(partition, base);
    let (others, is_wanted) = (OtherNodes::of(&node.replication, key), || !context.is_stopping());
    let error = match may_repair(&context.view()) {
        true => match context.engine.repair(partition, base, &others, &is_wanted).await {
            Ok(()) => {
                count(context, |stats| stats.repaired_segments += 1);
                tracing::info!(partition = %key, segment = %base, offsets, "a damaged segment was repaired");
                return true;
            }
            Err(error) => Some(error),
        },
        false => None,
    };
    let now = context.host.uptime();
    if matches!(error, Some(ScrubError::NoSoundCopy { .. })) && now >= attempts.next_reread {
        attempts.next_reread = attempts.first + (now - attempts.first) * REREAD_FACTOR;
        locate(node, partition, base).await;
        if partition.damaged_segment(base).is_none() {
            tracing::info!(partition = %key, segment = %base, offsets, "a segment is no longer damaged");
            return true;
        }
    }
    let has_written = matches!(error, Some(ScrubError::Storage(_))) && partition.check_healthy().is_ok();
    attempts.next = now + if has_written { RETRY_WRITE } else { attempts.pause };
    attempts.pause = (attempts.pause * 2).min(RETRY.1);
    let is_lasting = has_written || now - attempts.first >= PATIENCE;
    if matches!(error, Some(ScrubError::Interrupted)) || matches!(error, Some(ScrubError::Uncommitted)) && !is_lasting {
        return false;
    }
    let failure = describe(error.as_ref());
    if (attempts.logged.as_ref()).is_none_or(|(logged, at)| *logged != failure || now - *at >= REMINDER) {
        tracing::error!(
            partition = %key, node = %context.shared.node_id, offsets,
            "a damaged segment is not repaired yet, and nothing of it is deleted: {failure}"
        );
        attempts.logged = Some((failure, now));
    }
    let others_have_it = !matches!(error, None | Some(ScrubError::NoSoundCopy { .. }));
    let is_in_the_way = partition
        .damaged_segment(base)
        .is_some_and(|damaged| damaged.has_failed_reads)
        && partition
            .read_failed_at()
            .is_some_and(|at| now.saturating_sub(at) < FAILING);
    let is_due = others_have_it && is_in_the_way && is_lasting && !handovers.contains_key(&key);
    if is_due && leading::step_down(&node.replication, key).await {
        handovers.insert(key, now);
    }
    false
}

/// Why a repair has failed, and what to do. `None` if the feature level allows none.
fn describe(error: Option<&ScrubError>) -> String {
    let Some(error) = error else {
        return format!("repairs need feature level {CLUSTER_WIDE_LEVEL}. Run `millrace cluster upgrade`");
    };
    let remedy = match error {
        ScrubError::NoSoundCopy { .. } => {
            "Start the replicas that are down. If none has the records, save those before them (`millrace log \
             export`), and delete all up to the damage's end (`millrace topic trim`)"
        }
        ScrubError::NoFittingCopy { .. } => {
            "If that lasts, move the replica to another node with `millrace cluster reassign`"
        }
        ScrubError::Uncommitted | ScrubError::Interrupted => "Start the replicas that are down",
        ScrubError::DiskFull => "Free some space",
        ScrubError::Storage(_) => "Check the disk, and restart the broker",
    };
    format!("{error}. {remedy}")
}
