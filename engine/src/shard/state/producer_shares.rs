//! Keeps the idempotent producers that a shard remembers within its limit, at the cost of those who
//! have most of them.
//!
//! A producer counts for the user who writes with it. That is known to the leader only, and is not
//! stored: on a follower and after a restart it counts for its topic, until it next writes to this
//! node as the leader. Which producer a partition of that topic then forgets depends on the tags in
//! their ids (`log/producer_owners.rs`).
//!
//! Invariant: a leader forgets no producer that may still retry a batch. It refuses new producers instead. A follower
//! cannot refuse, and forgets such a producer only beyond the numbers that a leader admits.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use uuid::Uuid;

use crate::{
    error::AppendError,
    format::batch::Batch,
    host::Host,
    log::{ProducerStates, User, producer_state::PRODUCERS_MAX},
    pool::{Allowance, Pool},
    shard::{Shard, partition::Partition},
    types::Offset,
};

/// Time within which a producer may send a batch again, ms. It is twice librdkafka's `delivery.timeout.ms`, and five
/// times Java's.
const RETRIED_MS: i64 = 600_000;
/// Beyond this multiple of its limit, a shard refuses new producers of the largest owners.
const LARGE_ADMITTED_UP_TO: u64 = 2;
/// Beyond this multiple, all owners count as large. Many small ones together could otherwise take any amount of memory.
const SPARED_UP_TO: u64 = 3;
/// Beyond this multiple, followers forget producers that may still retry.
const FOLLOWED_UP_TO: u64 = 4;
const _: () = assert!(LARGE_ADMITTED_UP_TO <= SPARED_UP_TO && SPARED_UP_TO < FOLLOWED_UP_TO);
/// Shortest time between two warnings of refused producers.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// The user or topic against whose share a producer counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    User(User),
    Topic(Uuid),
}

impl Owner {
    fn of(user: Option<User>, partition: &Partition) -> Self {
        user.map_or(Self::Topic(partition.key.topic), Self::User)
    }
}

/// How many producers a shard remembers, as of each partition's last new one.
pub(in crate::shard) struct ProducerShares {
    all: usize,
    all_max: Allowance,
    /// Producers with an open transaction.
    held: usize,
    held_max: Allowance,
    by_owner: BTreeMap<Owner, usize>,
    by_count: BTreeSet<(usize, Owner)>,
    /// The [`Host::uptime`] at which the shard was opened.
    opened: Duration,
    /// That of the last warning of refused producers.
    warned: Option<Duration>,
}

impl ProducerShares {
    /// A shard without producers, which may remember `max` and borrows nothing.
    pub(in crate::shard) fn new(max: usize, opened: Duration) -> Self {
        Self {
            all: 0,
            all_max: Allowance::fixed(max as u64),
            held: 0,
            held_max: Allowance::fixed(max as u64),
            by_owner: BTreeMap::new(),
            by_count: BTreeSet::new(),
            opened,
            warned: None,
        }
    }

    /// Open transactions that the shard may have now.
    pub(in crate::shard) fn held_max(&self) -> usize {
        self.held_max.limit() as usize
    }

    /// Whether the shard remembers more producers than `times` its limit.
    fn exceeds(&self, times: u64) -> bool {
        self.all as u64 > self.all_max.scaled_limit(|limit| limit.saturating_mul(times))
    }

    /// Open transactions of all partitions.
    pub(in crate::shard) fn held(&self) -> usize {
        self.held
    }

    fn of(&self, owner: Owner) -> usize {
        self.by_owner.get(&owner).copied().unwrap_or(0)
    }

    /// Whether producers of this owner are forgotten because the shard has more than its limit.
    fn is_too_large(&self, owner: Owner) -> bool {
        let largest = self.by_count.last().map_or(0, |(count, _)| *count);
        self.exceeds(1) && (2 * self.of(owner) >= largest || self.exceeds(SPARED_UP_TO))
    }

    /// Notes that a partition has `now` producers of an owner, where it had `before`.
    fn change(&mut self, owner: Owner, before: usize, now: usize) {
        if before == now {
            return;
        }
        let old = self.by_owner.remove(&owner).unwrap_or(0);
        self.by_count.remove(&(old, owner));
        self.all = self.all + now - before;
        let new = old + now - before;
        if new > 0 {
            self.by_owner.insert(owner, new);
            self.by_count.insert((new, owner));
        }
    }

    /// Counts `producers` in place of those that the partition had before.
    pub(in crate::shard) fn count(&mut self, partition: &Partition, producers: &ProducerStates) {
        self.held = self.held + producers.held() - partition.counted_held.replace(producers.held());
        let mut counted = partition.counted_producers.borrow_mut();
        for (user, _) in producers.users() {
            counted.entry(user).or_default();
        }
        counted.retain(|user, count| {
            let now = producers.len_of(*user);
            self.change(Owner::of(*user, partition), std::mem::replace(count, now), now);
            now > 0
        });
        self.all_max.set_used(self.all as u64);
        self.held_max.set_used(self.held as u64);
    }
}

impl<H: Host> Shard<H> {
    /// Lets this shard borrow from the other shards' limits of producers and of open transactions
    /// ([`ShardConfig::producers_max`](crate::shard::ShardConfig::producers_max) each).
    pub fn share_producer_limits(&self, producers: &Pool, open_transactions: &Pool) {
        let of_node =
            |pool: &Pool| pool.coarse_allowance((self.0.config.producers_max as u64).saturating_mul(pool.shards()));
        let mut shares = self.0.producers.borrow_mut();
        (shares.all_max, shares.held_max) = (of_node(producers), of_node(open_transactions));
    }

    /// A producer that last wrote before this time sends no batch again.
    fn retried_since_ms(&self) -> i64 {
        self.settled_ms() - self.0.config.producer_expiration_ms.min(RETRIED_MS)
    }

    /// Fails if a client's batches have a new producer, and only one that may still retry could make room for it.
    pub(in crate::shard) fn admit_producer(
        &self,
        partition: &Partition,
        user: Option<&str>,
        batches: &[Batch],
    ) -> Result<(), AppendError> {
        let producers = &mut partition.state.borrow_mut().producers;
        let mut shares = self.0.producers.borrow_mut();
        let is_crowded = shares.exceeds(LARGE_ADMITTED_UP_TO);
        let is_new = |batch: &Batch| batch.header.producer_id >= 0 && !producers.knows(batch.header.producer_id);
        if !is_crowded && producers.len() < PRODUCERS_MAX || !batches.iter().any(is_new) {
            return Ok(());
        }
        let writer = user.map(User::named);
        let scope = if is_crowded && shares.is_too_large(Owner::of(writer, partition)) {
            "core"
        } else if producers.make_room(writer, self.retried_since_ms()) {
            return Ok(());
        } else {
            "partition"
        };
        let error = AppendError::TooManyProducers { scope };
        let now = self.0.host.uptime();
        if shares.warned.is_none_or(|warned| now - warned >= WARNING_PAUSE) {
            shares.warned = Some(now);
            tracing::warn!(partition = %partition.key, user, "a new producer is refused: {error}");
        }
        Err(error)
    }

    /// Counts the producers of a partition after `writer` may have added one. Beyond its own limit or the shard's, the
    /// partition then forgets an idle producer of the owner that has most.
    pub(in crate::shard) fn limit_producers(&self, partition: &Partition, writer: Option<User>) {
        self.limit_after(partition, writer, None);
    }

    /// As [`limit_producers`](Self::limit_producers), after a batch from the leader with this timestamp.
    pub(in crate::shard) fn limit_followed_producers(&self, partition: &Partition, timestamp_ms: i64) {
        self.limit_after(partition, None, Some(timestamp_ms));
    }

    fn limit_after(&self, partition: &Partition, writer: Option<User>, followed_ms: Option<i64>) {
        let producers = &mut partition.state.borrow_mut().producers;
        let mut shares = self.0.producers.borrow_mut();
        let before = shares.all;
        shares.count(partition, producers);
        if shares.all <= before || !shares.exceeds(1) && producers.len() <= PRODUCERS_MAX {
            return;
        }
        let retried_since_ms = self.retried_since_ms();
        // To a follower that catches up, all producers seem to have just written. They must not keep new ones out.
        let is_history = followed_ms.is_some_and(|ms| (0..retried_since_ms).contains(&ms));
        let is_overrun = followed_ms.is_some() && shares.exceeds(FOLLOWED_UP_TO);
        if producers.len() > PRODUCERS_MAX {
            producers.forget_idlest(retried_since_ms, is_history);
        }
        // Not the producer that has just written.
        let others = producers.users().filter(|(user, count)| *user != writer || *count > 1);
        let owners = others.map(|(user, _)| (user, Owner::of(user, partition)));
        if let Some((user, owner)) = owners.max_by_key(|(_, owner)| shares.of(*owner))
            && shares.is_too_large(owner)
        {
            let must_forget = is_overrun || is_history && shares.exceeds(LARGE_ADMITTED_UP_TO);
            assert!(
                !must_forget || followed_ms.is_some() && shares.exceeds(LARGE_ADMITTED_UP_TO),
                "{}: a producer that may still retry is forgotten among only {}",
                partition.key,
                shares.all
            );
            producers.forget_idlest_of(user, retried_since_ms, must_forget);
        }
        shares.count(partition, producers);
    }

    /// Forgets the sequence numbers of a partition's batches below `offset`. A restart or a truncation may
    /// bring them back.
    pub fn forget_producers_below(&self, partition: &Partition, offset: Offset) {
        let producers = &mut partition.state.borrow_mut().producers;
        producers.forget_below(offset);
        self.0.producers.borrow_mut().count(partition, producers);
    }

    /// Forgets the producers of a partition that have expired at `now_ms`; returns whether there
    /// were any. An append forgets only producers of its own partition, so beyond the limit those of
    /// the largest owners expire as soon as no retry is to be expected.
    pub(in crate::shard) fn expire_producers(&self, partition: &Partition, now_ms: i64) -> bool {
        let producers = &mut partition.state.borrow_mut().producers;
        let mut shares = self.0.producers.borrow_mut();
        let expiration_ms = self.0.config.producer_expiration_ms;
        let retried_ms = expiration_ms.min(RETRIED_MS);
        // However long the broker was down, a producer may have waited for it with a retry.
        let is_young = self.0.host.uptime() - shares.opened < Duration::from_millis(retried_ms.unsigned_abs());
        let known = producers.len();
        producers.expire(|user| {
            let before_ms = match shares.is_too_large(Owner::of(user, partition)) {
                true => now_ms - retried_ms,
                false if is_young => i64::MIN,
                false => now_ms - expiration_ms,
            };
            assert!(before_ms <= now_ms - retried_ms, "no producer expires that may retry");
            before_ms
        });
        shares.count(partition, producers);
        producers.len() < known
    }
}
