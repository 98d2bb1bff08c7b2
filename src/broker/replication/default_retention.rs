//! A `retention.ms` that nobody has set deletes only records that all share groups have finished.
//!
//! The engine lets nothing in such a log expire by age (`LogConfig::expires_below`). Its leader does so here, directly
//! after it has asked for the groups' [`positions`]. No answer is used twice, because a group may be created or moved
//! back at any time. The objects of a tiered partition are deleted by `tiering/retention.rs`, which gets the answer.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use millrace_cluster::metadata::tier::Role;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    host::Host,
    log::{LogConfig, retention},
};

use super::{
    Replication,
    positions::{self, Groups},
    services::Platform,
    slot::Slot,
};
use crate::{log_rate_limiter::LogRateLimiter, shard::context::Context};

/// Partitions that are looked at before other tasks run.
const LOOKED_AT_ONCE: usize = 512;
/// As the engine rounds `log.retention.check.interval.ms` up.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// A partition that this shard leads, and whose retention waits for the positions.
struct AwaitingPositions {
    slot: Rc<Slot>,
    epoch: LeaderEpoch,
    is_tiered: bool,
}

/// Starts a shard's task, which runs until the broker stops. Call it once.
pub(crate) fn start<P: Platform>(replication: &Rc<Replication<P>>) {
    replication.context.host.spawn_background(run(Rc::clone(replication)));
}

async fn run<P: Platform>(replication: Rc<Replication<P>>) {
    let context = &replication.context;
    let unknown = LogRateLimiter::default();
    let mut held = BTreeSet::new();
    while !context.is_stopping() {
        (context.sleep(context.settings().log_retention_check_interval.max(PAUSE_MIN))).await;
        let waiting = find_waiting(&replication).await;
        let keys: Vec<PartitionKey> = waiting.iter().map(|partition| partition.slot.key).collect();
        let finished = match positions::lowest(&replication, Groups::Share, &keys).await {
            Ok(finished) => finished,
            Err(cause) => {
                if let Some(before) = unknown.note() {
                    tracing::info!(
                        before,
                        "the default retention waits until share groups can be asked: {cause}"
                    );
                }
                continue;
            }
        };
        let held_before = std::mem::take(&mut held);
        for (partition, finished) in waiting.iter().zip(finished) {
            if partition.is_tiered {
                partition.slot.finished_below.set(Some((partition.epoch, finished)));
            } else if expire(&replication, partition, finished).await {
                held.insert(partition.slot.key);
            }
        }
        if let Some(key) = held.difference(&held_before).next() {
            tracing::warn!(
                partition = %key, partitions = held.len(),
                "records stay beyond the default retention, because a share group has not finished them. Start its \
                 workers, delete the group, or set the topic's retention.ms"
            );
        }
    }
}

async fn find_waiting<P: Platform>(replication: &Replication<P>) -> Vec<AwaitingPositions> {
    let context = &replication.context;
    let mut found = Vec::new();
    for slots in replication.all().chunks(LOOKED_AT_ONCE) {
        let view = context.view();
        for slot in slots
            .iter()
            .filter(|slot| slot.partition.config().expires_below < Offset::MAX)
        {
            let Some(image) = view.image.partition(&slot.key.topic, slot.key.partition) else {
                continue;
            };
            let epoch = image.leader_epoch;
            let is_tiered = (view.image.catalogs().get(&slot.key)).is_some_and(|catalog| catalog.role == Role::Tier);
            if slot.check_leads(epoch).is_ok() && (is_tiered || next_start(context, slot, Offset::MAX).is_some()) {
                let slot = Rc::clone(slot);
                found.push(AwaitingPositions { slot, epoch, is_tiered });
            }
        }
        context.host.yield_now().await;
    }
    found
}

/// The log start that retention asks for if the records below `expires_below` may go.
fn next_start(context: &Context<impl Host>, slot: &Slot, expires_below: Offset) -> Option<Offset> {
    let config = LogConfig {
        expires_below,
        ..slot.partition.config()
    };
    let now_ms = context.engine.expiry_time_ms(config.retention_ms);
    (slot.partition).with_state(|log| retention::new_log_start(log, &config, now_ms))
}

/// Deletes the expired segments below `finished`. Returns whether expired ones stay for a share group.
async fn expire<P: Platform>(replication: &Replication<P>, waiting: &AwaitingPositions, finished: Offset) -> bool {
    let context = &replication.context;
    let slot = &waiting.slot;
    while slot.check_leads(waiting.epoch).is_ok() {
        let Some(start) = next_start(context, slot, finished) else {
            return next_start(context, slot, Offset::MAX).is_some();
        };
        match context.engine.delete_records(&slot.partition, start).await {
            Ok(log_start) => tracing::info!(partition = %slot.key, %log_start, "retention moved the log start"),
            // The engine reports a failed log, and another core goes on with one that has moved.
            Err(_) => break,
        }
        context.host.yield_now().await;
    }
    false
}
