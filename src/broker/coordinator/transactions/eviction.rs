//! Removes finished transactional ids when a new one does not fit in memory. `cluster::transaction`
//! chooses them.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use millrace_cluster::transaction::{TransactionError, records};
use millrace_engine::{
    host::Host,
    kafka_batch::NewRecord,
    sync::{Budget, Usage, concurrently},
};

use super::{Machine, Transactions, changes::Writing, coordinating};
use crate::{log_rate_limiter::LogRateLimiter, replication::services::Platform};

/// Memory that a request frees in its first round: some 30 ids, which share the flushes.
const ROUND_BYTES_MIN: usize = 16 << 10;
/// Rounds double up to this size, since a failover can bring many ids. Their records fit into a
/// batch.
const ROUND_BYTES_MAX: usize = 512 << 10;

/// The evictions of a shard.
pub(super) struct Evictions {
    /// Held by the request that evicts. The requests behind it use the room that it makes.
    turn: Rc<Budget>,
    count: Cell<u64>,
    lines: LogRateLimiter,
}

impl Default for Evictions {
    fn default() -> Self {
        Self {
            turn: Budget::new(1),
            count: Cell::new(0),
            lines: LogRateLimiter::default(),
        }
    }
}

impl<P: Platform> Transactions<P> {
    /// Evicts ids until the new `id` of `user` fits in memory. Gives up at the uptime `until`.
    pub(super) async fn make_room(&self, id: &str, user: &Arc<str>, until: Duration) -> Result<(), TransactionError> {
        let context = &self.replication.context;
        let _turn = self.evictions.turn.acquire(1).await;
        let (mut bytes, mut failed) = (ROUND_BYTES_MIN, BTreeSet::new());
        while !self.empty.has_room_for_id(id, user) {
            if context.host.uptime() >= until {
                return Err(TransactionError::Concurrent);
            }
            let (view, now) = (context.view(), context.monotonic_ms());
            let partition_of = |id: &str| coordinating(&view.image, id).ok().map(|key| key.partition);
            let is_writable = |id: &str| partition_of(id).is_some_and(|partition| !failed.contains(&partition));
            let mut by_partition = BTreeMap::<_, Vec<_>>::new();
            for id in self.empty.spare_ids(user, now, bytes, is_writable) {
                by_partition.entry(partition_of(&id)).or_default().push(id);
            }
            if by_partition.is_empty() {
                return Err(match self.empty.has_spare_id_soon(user, now) {
                    true => TransactionError::Concurrent,
                    false => TransactionError::NoRoom,
                });
            }
            let evictions = by_partition.values().map(|spare| self.evict(spare));
            let results = concurrently(by_partition.len(), evictions).await;
            let results = by_partition.keys().zip(results);
            failed.extend(results.filter_map(|(partition, result)| partition.filter(|_| result.is_err())));
            bytes = (2 * bytes).min(ROUND_BYTES_MAX);
        }
        Ok(())
    }

    /// Removes ids of one partition, with one batch. There is at least one.
    async fn evict(&self, spare: &[String]) -> Result<(), TransactionError> {
        let (context, ids) = (&self.replication.context, &self.find(&spare[0]).await?);
        let now = context.monotonic_ms();
        let begun = spare.iter().filter(|id| ids.with(|m, _| m.state.evict(id, now)));
        let writing: Vec<_> = begun
            .map(|id| Writing {
                ids,
                id,
                is_written: Cell::new(false),
            })
            .collect();
        let oldest = writing.first().ok_or(TransactionError::Concurrent)?.id;
        let unused_ms = ids.look(|machine| machine.state.get(oldest).map(|t| now - t.updated_ms));
        let record = |id, value| NewRecord {
            key: Some(records::key(id)),
            value,
            timestamp: context.wall_ms(),
        };
        let mut batch = vec![record(records::EVICTIONS_ID, Some(records::evictions_value(now)))];
        batch.extend(writing.iter().map(|writing| record(writing.id, None)));
        let apply = |machine: &mut Machine, _| {
            for writing in &writing {
                writing.is_written.set(true);
                machine.change(writing.id, |state| state.written(writing.id));
            }
        };
        ids.commit(&batch, |_, _| Ok::<_, TransactionError>(()), apply).await?;
        self.evictions.count.update(|count| count + writing.len() as u64);
        if self.evictions.lines.note().is_some() {
            tracing::info!(
                transactional_id = ?oldest,
                unused_ms,
                total = self.evictions.count.get(),
                "evicted finished transactional ids to make room for new ones; more `memory` keeps them longer"
            );
        }
        Ok(())
    }

    /// Ids that this shard has evicted since it started.
    pub fn evicted(&self) -> u64 {
        self.evictions.count.get()
    }

    /// The memory of the ids that cannot be evicted and that of the partitions in transactions,
    /// each with the limit at which requests may be refused.
    pub(crate) fn usage(&self) -> [Usage; 2] {
        let ids = self.empty.id_usage(self.replication.context.monotonic_ms());
        [ids, self.empty.partition_usage()]
    }
}
