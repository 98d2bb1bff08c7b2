//! Counts of the transactional ids of sibling coordinators, the memory that they take, and the
//! order in which they are evicted.
//!
//! An id counts for the user who created it. The log does not name users, so a loaded id counts for
//! nobody until a producer is initialized with it.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use millrace_engine::sync::Usage;

use super::TransactionState;

/// Alone, a user gets 3/4 of the memory for new ids, and 15/16 of the rest for partitions.
const NEW_MULTIPLE: usize = 3;
const GROWTH_MULTIPLE: usize = 15;

/// The user whose memory an id counts towards.
pub(super) type User = Option<Arc<str>>;
/// The time from which an id may be evicted, ms since 1970, and the id.
pub(super) type EvictionKey = (i64, Rc<str>);

/// The ids of all coordinators of a shard, and their transactions since the broker started.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Totals {
    /// Transactional ids, in the order of [`TransactionState::ALL`].
    pub by_state: [usize; TransactionState::ALL.len()],
    /// Memory of all ids, bytes.
    pub bytes: usize,
    /// Transactions that were committed.
    pub commits: u64,
    /// Transactions that were aborted, for any reason.
    pub aborts: u64,
    /// Transactions that were aborted because of their timeout.
    pub timeouts: u64,
}

/// What one id adds to the totals.
#[derive(Default)]
pub(super) struct Charge {
    pub(super) user: User,
    pub(super) state: Option<TransactionState>,
    pub(super) bytes: usize,
    /// The part of `bytes` that is for partitions.
    pub(super) partition_bytes: usize,
    /// `None` while the id has a transaction, or a record in flight.
    pub(super) eviction_key: Option<EvictionKey>,
}

/// The sums of one user's charges.
///
/// Invariant: `spare_bytes` is the sum of `finished` up to the time `counted_ms`.
#[derive(Default)]
struct Account {
    bytes: usize,
    partition_bytes: usize,
    /// The memory of each id that has an eviction key.
    finished: BTreeMap<EvictionKey, usize>,
    spare_bytes: usize,
    counted_ms: i64,
}

impl Account {
    /// Brings `spare_bytes` up to date. Each id is counted once, however often metrics are read.
    fn count_spare(&mut self, now: i64) {
        if now > self.counted_ms {
            let ids = self.finished.range((self.counted_ms + 1, Rc::from(""))..);
            let ids = ids.take_while(|((from_ms, _), _)| *from_ms <= now);
            self.spare_bytes += ids.map(|(_, bytes)| bytes).sum::<usize>();
            self.counted_ms = now;
        }
    }
}

/// Invariant: `by_user` has an account for each user whose charges are not zero.
pub(super) struct Accounts {
    pub(super) totals: Totals,
    pub(super) bytes_max: usize,
    partition_bytes: usize,
    by_user: BTreeMap<User, Account>,
}

impl Accounts {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            totals: Totals::default(),
            bytes_max,
            partition_bytes: 0,
            by_user: BTreeMap::new(),
        }
    }

    pub(super) fn replace(&mut self, before: &Charge, after: &Charge) {
        self.totals.bytes = self.totals.bytes + after.bytes - before.bytes;
        self.partition_bytes = self.partition_bytes + after.partition_bytes - before.partition_bytes;
        if let Some(state) = after.state {
            self.totals.by_state[usize::from(state.code())] += 1;
        }
        if let Some(state) = before.state {
            self.totals.by_state[usize::from(state.code())] -= 1;
        }
        if before.bytes > 0 {
            let account = self.by_user.get_mut(&before.user).expect("the user was charged");
            account.bytes -= before.bytes;
            account.partition_bytes -= before.partition_bytes;
            if let Some(eviction_key) = &before.eviction_key {
                account.finished.remove(eviction_key).expect("the id was ranked");
                account.spare_bytes -= if eviction_key.0 <= account.counted_ms {
                    before.bytes
                } else {
                    0
                };
            }
            if account.bytes == 0 {
                let left = (account.partition_bytes, account.spare_bytes, account.finished.len());
                assert_eq!(left, (0, 0, 0), "the empty account of {:?} has charges", before.user);
                self.by_user.remove(&before.user);
            }
        }
        if after.bytes > 0 {
            let account = self.by_user.entry(after.user.clone()).or_default();
            account.bytes += after.bytes;
            account.partition_bytes += after.partition_bytes;
            if let Some(eviction_key) = &after.eviction_key {
                account.finished.insert(eviction_key.clone(), after.bytes);
                account.spare_bytes += if eviction_key.0 <= account.counted_ms {
                    after.bytes
                } else {
                    0
                };
            }
        }
    }

    fn bytes_of(&self, user: &User) -> usize {
        self.by_user.get(user).map_or(0, |account| account.bytes)
    }

    /// Whether a user may take `more` bytes for a new id.
    pub(super) fn has_room_for_id(&self, user: &User, more: usize) -> bool {
        let free = self.bytes_max.checked_sub(self.totals.bytes + more);
        free.is_some_and(|free| self.bytes_of(user) + more <= free.saturating_mul(NEW_MULTIPLE))
    }

    /// The memory for partitions. It is at least a quarter, however many ids a failover has
    /// brought.
    fn partition_bytes_max(&self) -> usize {
        let of_ids = self.totals.bytes - self.partition_bytes;
        self.bytes_max.saturating_sub(of_ids).max(self.bytes_max / 4)
    }

    /// Whether a user's transactions may take `more` bytes for partitions.
    pub(super) fn has_room_for_partitions(&self, user: &User, more: usize) -> bool {
        let own = self.by_user.get(user).filter(|_| user.is_some());
        let own = own.map_or(0, |account| account.partition_bytes);
        let free = self.partition_bytes_max().checked_sub(self.partition_bytes + more);
        free.is_some_and(|free| own + more <= free.saturating_mul(GROWTH_MULTIPLE))
    }

    /// Whether `user` may evict the ids of `owner`. A user cannot evict the ids of a user with less
    /// memory.
    fn may_evict(&self, user: &User, owner: &User) -> bool {
        owner.is_none() || self.bytes_of(owner) >= self.bytes_of(user)
    }

    /// The ids that `user` may evict at the time `now` and that `wanted` accepts, oldest first,
    /// until they free `bytes`. At least one is returned if any is spare.
    pub(super) fn spare_ids(&self, user: &User, now: i64, bytes: usize, wanted: &dyn Fn(&str) -> bool) -> Vec<String> {
        let owners = self.by_user.iter().filter(|(owner, _)| self.may_evict(user, owner));
        let mut queues: Vec<_> = owners
            .map(|(_, account)| {
                let spare = account.finished.iter().take_while(|((from_ms, _), _)| *from_ms <= now);
                spare.filter(|((_, id), _)| wanted(id)).peekable()
            })
            .collect();
        let (mut ids, mut freed) = (Vec::new(), 0);
        while ids.is_empty() || freed < bytes {
            let firsts = queues.iter_mut().filter_map(|queue| Some((queue.peek()?.0, queue)));
            let oldest = firsts.min_by_key(|(key, _)| *key);
            let Some(((_, id), of_id)) = oldest.and_then(|(_, queue)| queue.next()) else {
                break;
            };
            ids.push(id.to_string());
            freed += of_id;
        }
        ids
    }

    /// The memory of the ids that cannot be evicted at the time `now`. The limit is the lowest
    /// amount at which the largest user is refused a new id.
    pub(super) fn id_usage(&mut self, now: i64) -> Usage {
        self.by_user.values_mut().for_each(|account| account.count_spare(now));
        let kept = |account: &Account| account.bytes - account.spare_bytes;
        let users = self.by_user.iter().filter(|(user, _)| user.is_some());
        let largest = users.max_by_key(|(_, account)| kept(account));
        let is_protected = |owner: &User| largest.is_some_and(|(user, _)| !self.may_evict(user, owner));
        let protected = self.by_user.iter().filter(|(owner, _)| is_protected(owner));
        let left = self
            .bytes_max
            .saturating_sub(protected.map(|(_, account)| account.spare_bytes).sum());
        Usage {
            used: self.by_user.values().map(kept).sum::<usize>() as u64,
            limit: (left / (NEW_MULTIPLE + 1) * NEW_MULTIPLE) as u64,
        }
    }

    /// The memory of the partitions of all transactions, and how much of it one user may take.
    pub(super) fn partition_usage(&self) -> Usage {
        Usage {
            used: self.partition_bytes as u64,
            limit: (self.partition_bytes_max() / (GROWTH_MULTIPLE + 1) * GROWTH_MULTIPLE) as u64,
        }
    }
}
