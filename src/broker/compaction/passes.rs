//! Runs the engine's passes over the partitions that `schedule.rs` picks, and accounts for them.

use std::{collections::BTreeMap, sync::Arc};

use millrace_engine::{
    Offset, PartitionKey,
    compaction::{CleanError, Pass, PassReport},
    host::Host,
};
use millrace_settings::TopicSettings;

use super::{
    codecs::TopicCodecs,
    replicas::Replicas,
    schedule::{self, CleanerLimits, Round},
};
use crate::{
    replication::{
        positions::{self, Groups},
        services::Platform,
    },
    shard::{cleaner_stats::CleanerStats, decompression::BatchLimits},
};

/// Partitions that are looked at before other tasks run.
const LOOKED_AT_ONCE: usize = 128;
/// Time after a storage error before the partition is tried again.
const RETRY_MS: i64 = 60_000;
/// Consecutive passes without progress after which a replica counts as stalled. One or two are
/// normal at a failover.
const STALLED_PASSES: u32 = 3;

/// Gives each partition that needs it one pass. Returns whether any has made progress.
pub(super) async fn round<P: Platform>(replicas: &Replicas<P>) -> bool {
    let context = &replicas.replication.context;
    let (mut round, mut stalled) = (Round::default(), 0);
    for some in replicas.all().await.chunks(LOOKED_AT_ONCE) {
        for (slot, topic) in some.iter().filter_map(|key| replicas.compacted(key)) {
            let horizon = replicas.horizon(&slot);
            let mut config = schedule::config(&topic, horizon);
            if CleanerLimits::of(&context.settings()).is_none() {
                // Only metrics are wanted, and a maximum lag would close the active segment.
                config.max_lag_ms = i64::MAX;
            }
            let need = (context.engine).cleaning_need(&slot.partition, &config, horizon.removable_below);
            let has_failed = replicas.with_notes(slot.key, |notes| {
                notes.is_held_back = need.is_held_back;
                if !schedule::is_due(&need, horizon) {
                    notes.futile_passes = 0;
                }
                stalled += u64::from(notes.futile_passes >= STALLED_PASSES);
                notes.retry_at_ms.is_some()
            });
            round.add(slot.key, &need, horizon, has_failed);
        }
        context.host.yield_now().await;
    }
    let (due, backlog) = round.finish();
    count(replicas, |stats| {
        stats.backlog = backlog;
        stats.stalled_partitions = stalled;
    });
    let mut has_progressed = false;
    let passed = passed_by_groups(replicas, &due).await;
    for key in due {
        let Some(result) = clean(replicas, key, passed.get(&key).copied()).await else {
            continue;
        };
        note_progress(replicas, key, &result);
        match result {
            Ok(has_moved) => has_progressed |= has_moved,
            Err(error) => note_failure(replicas, key, &error),
        }
    }
    has_progressed
}

/// For those of these partitions whose tombstones wait for groups, the offset that all groups have reached. Each
/// replica asks for itself, because it cleans its own log and may lead next.
async fn passed_by_groups<P: Platform>(replicas: &Replicas<P>, due: &[PartitionKey]) -> BTreeMap<PartitionKey, Offset> {
    let keys = Vec::from_iter(due.iter().copied().filter(|key| replicas.waits_for_groups(key)));
    let lowest = positions::lowest(&replicas.replication, Groups::All, &keys).await;
    let lowest = lowest.inspect_err(|cause| tracing::debug!("tombstones stay until groups can be asked: {cause}"));
    keys.into_iter().zip(lowest.unwrap_or_default()).collect()
}

/// One pass, unless it is no longer wanted. Returns whether it has made progress. `passed` is the offset that all
/// groups have reached, if that is known.
async fn clean<P: Platform>(
    replicas: &Replicas<P>,
    key: PartitionKey,
    passed: Option<Offset>,
) -> Option<Result<bool, CleanError>> {
    let context = &replicas.replication.context;
    let current_limits = || CleanerLimits::of(&context.settings()).filter(|_| !context.is_stopping());
    let limits = current_limits().filter(|_| !context.shared.static_settings.stops_cleaner())?;
    let (slot, topic) = replicas.compacted(&key)?;
    if replicas.with_notes(key, |notes| notes.retry_at_ms > Some(context.monotonic_ms())) {
        return None;
    }
    let horizon = replicas.horizon(&slot);
    let mut removable_below = horizon.removable_below;
    if replicas.waits_for_groups(&key) {
        removable_below = removable_below.min(passed.unwrap_or_default());
        let need = (context.engine).cleaning_need(&slot.partition, &schedule::config(&topic, horizon), removable_below);
        if !schedule::is_due(&need, horizon) {
            if need.is_held_back && passed == Some(removable_below) {
                note_waiting(replicas, key, removable_below);
            }
            return None;
        }
    }
    let is_wanted = || {
        let is_unchanged = |now: &TopicSettings| schedule::config(now, horizon) == schedule::config(&topic, horizon);
        current_limits() == Some(limits)
            && replicas.compacted(&key).is_some_and(|(_, now)| is_unchanged(&now))
            && replicas.horizon(&slot).removable_below >= horizon.removable_below
    };
    let dirty_records = slot.partition.status().log_end - slot.partition.cleaned_to();
    let (map_bytes, _map_memory) =
        limits.take_map(&context.shared.pools.key_maps, dirty_records.max(0).cast_unsigned());
    let pass = Pass {
        config: schedule::config(&topic, horizon),
        removable_below,
        map_bytes,
        bytes_per_second: limits.bytes_per_second,
        codecs: Arc::new(TopicCodecs {
            topic: TopicSettings::clone(&topic),
            limits: BatchLimits::of(context),
            memory: context.shared.pools.decompression.clone(),
        }),
        is_wanted: &is_wanted,
    };
    let (cleaned_to, began_ms) = (slot.partition.cleaned_to(), context.monotonic_ms());
    let done = context.engine.clean(&slot.partition, pass).await;
    Some(done.map(|report| {
        note_pass(replicas, key, &report, context.monotonic_ms() - began_ms);
        report.cleaned_to > cleaned_to || report.bytes_after < report.bytes_before
    }))
}

/// Logs once that a group keeps expired tombstones.
fn note_waiting<P: Platform>(replicas: &Replicas<P>, key: PartitionKey, offset: Offset) {
    if !replicas.with_notes(key, |notes| std::mem::replace(&mut notes.has_logged_waiting, true)) {
        tracing::info!(
            partition = %key, %offset,
            "expired tombstones stay, because a group has not passed them. Start its consumers, delete the group, or \
             set the topic's delete.retention.ms"
        );
    }
}

fn count<P: Platform>(replicas: &Replicas<P>, change: impl FnOnce(&mut CleanerStats)) {
    let shared = &replicas.replication.context.cleaner_stats;
    let mut stats = shared.get();
    change(&mut stats);
    shared.set(stats);
}

fn note_pass<P: Platform>(replicas: &Replicas<P>, key: PartitionKey, report: &PassReport, ms: i64) {
    count(replicas, |stats| {
        stats.passes += 1;
        stats.read_bytes += report.read_bytes;
        stats.written_bytes += report.written_bytes;
        stats.removed_records += report.removed_records;
        stats.keyless_records += report.keyless_records;
    });
    tracing::info!(
        partition = %key, cleaned_to = %report.cleaned_to, report.bytes_before, report.bytes_after,
        report.removed_records, report.is_map_full, ms, "cleaned a log"
    );
    replicas.with_notes(key, |notes| {
        notes.retry_at_ms = None;
        if report.keyless_records > 0 && !std::mem::replace(&mut notes.has_logged_keyless, true) {
            tracing::warn!(
                partition = %key, records = report.keyless_records,
                "a compacted log has records without a key: they are kept, and only retention removes them"
            );
        }
        if report.unopened_batches > 0 && !std::mem::replace(&mut notes.has_logged_unopened, true) {
            tracing::warn!(
                partition = %key, batches = report.unopened_batches,
                "a compacted log has batches that cannot be decompressed: they are kept, and so are later tombstones. \
                 If they are too large, raise decompress.max.bytes or memory"
            );
        }
    });
}

/// Counts the passes in a row that made no progress, and logs once that the replica has stalled.
fn note_progress<P: Platform>(replicas: &Replicas<P>, key: PartitionKey, result: &Result<bool, CleanError>) {
    let passes = replicas.with_notes(key, |notes| {
        notes.futile_passes = match result {
            Ok(true) => 0,
            _ => notes.futile_passes.saturating_add(1),
        };
        notes.futile_passes
    });
    if passes == STALLED_PASSES {
        let cause = (result.as_ref().err()).map_or("the pass changed nothing".to_owned(), ToString::to_string);
        tracing::warn!(partition = %key, passes, cause, "the compaction of a log makes no progress; it is tried again");
    }
}

fn note_failure<P: Platform>(replicas: &Replicas<P>, key: PartitionKey, error: &CleanError) {
    let pause_ms = match error {
        CleanError::Interrupted => return,
        // Space may be back at the next round, and the attempt costs little.
        CleanError::DiskFull => 0,
        CleanError::Storage(_) => RETRY_MS,
    };
    count(replicas, |stats| stats.failed_passes += 1);
    let retry_at_ms = replicas.replication.context.monotonic_ms() + pause_ms;
    if replicas
        .with_notes(key, |notes| notes.retry_at_ms.replace(retry_at_ms))
        .is_none()
    {
        tracing::warn!(partition = %key, %error, "cannot clean a log; it keeps its records, and is tried again later");
    }
}
