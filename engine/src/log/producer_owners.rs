//! The owners of a partition's producers, so that a user with many producers pushes out only its own.
//!
//! A leader sees who writes, and *claims* a producer for that user. A follower, and a log that is replayed, see only
//! producer ids. So the id that a user is given carries a *tag*, a hash of the user's name, and producers that nobody
//! has claimed are grouped by their tags.
//!
//! ```text
//! bit 63   62 … 49   48 … 0
//!     0    tag       the unique number that the controller assigned
//! ```
//! Ids of anonymous clients, of transactional producers and of other clusters have tag 0. A client can write with any
//! id, so tags decide only within a partition, where that client could also fence the producer.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap, HashSet},
    hash::{DefaultHasher, Hasher},
};

use crate::types::{Offset, ProducerId};

/// Assigned numbers begin below 2^48 + 2^33, and stay below this bit for as long as a cluster lives.
const TAG_SHIFT: u32 = 49;
const TAG_MAX: u32 = (1 << (63 - TAG_SHIFT)) - 1;

/// The user who writes with a producer. It is kept in memory only.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct User(u64);

impl User {
    /// The user with this name.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(name.as_bytes());
        Self(hasher.finish())
    }
}

/// The id for a new idempotent producer of `user`. A `number` that leaves no room for the tag is returned unchanged.
#[must_use]
pub fn tagged_producer_id(number: ProducerId, user: &str) -> ProducerId {
    if number >> TAG_SHIFT != 0 {
        return number;
    }
    let tag = crc32c::crc32c(user.as_bytes()) % TAG_MAX + 1;
    i64::from(tag) << TAG_SHIFT | number
}

/// Whose share a producer counts against.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum ProducerOwner {
    Tag(i64),
    User(User),
}

impl ProducerOwner {
    pub(super) fn of(id: ProducerId, claimed_by: Option<User>) -> Self {
        claimed_by.map_or(Self::Tag(id >> TAG_SHIFT), Self::User)
    }
}

/// Producers by their last offset at the time they were queued. The first has been idle longest, unless it has written
/// since. Some may have been forgotten or claimed since.
pub(super) type IdleQueue = BinaryHeap<Reverse<(Offset, ProducerId)>>;

/// Orders owners. Of two with as many producers, the one that has gone longer without a new producer is greater, so
/// that a producer which has just written is not the one to be forgotten.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
struct Rank {
    len: usize,
    last_entered: Reverse<Offset>,
}

/// The producers of one owner.
#[derive(Clone, Default, Debug)]
struct OwnedProducers {
    rank: Rank,
    queue: IdleQueue,
}

/// The owners that have producers on one partition.
#[derive(Clone, Default, Debug)]
pub(super) struct ProducerOwners {
    owned: BTreeMap<ProducerOwner, OwnedProducers>,
    ranked_tags: BTreeSet<(Rank, ProducerOwner)>,
    /// Producers of all tags together.
    unclaimed: usize,
}

impl ProducerOwners {
    pub(super) fn enter(&mut self, owner: ProducerOwner, id: ProducerId, last_offset: Offset) {
        let owned = self.owned.entry(owner).or_default();
        let before = owned.rank;
        let after = Rank {
            len: before.len + 1,
            last_entered: Reverse(last_offset),
        };
        owned.rank = after;
        owned.queue.push(Reverse((last_offset, id)));
        self.rerank(owner, before, after);
    }

    /// Notes that an owner has one producer fewer. Its queue is cleaned when half of it is out of date.
    pub(super) fn leave(&mut self, owner: ProducerOwner, still_owns: impl Fn(ProducerId) -> bool) {
        let owned = self.owned.get_mut(&owner).expect("each producer has an owner");
        let before = owned.rank;
        owned.rank.len -= 1;
        let after = owned.rank;
        if after.len == 0 {
            self.owned.remove(&owner);
        } else if owned.queue.len() > 2 * after.len {
            // A producer that was forgotten and has returned is queued twice.
            let mut seen = HashSet::new();
            owned
                .queue
                .retain(|Reverse((_, id))| still_owns(*id) && seen.insert(*id));
        }
        self.rerank(owner, before, after);
    }

    fn rerank(&mut self, owner: ProducerOwner, before: Rank, after: Rank) {
        if let ProducerOwner::Tag(_) = owner {
            self.unclaimed = self.unclaimed + after.len - before.len;
            self.ranked_tags.remove(&(before, owner));
            if after.len > 0 {
                self.ranked_tags.insert((after, owner));
            }
        }
    }

    pub(super) fn queue(&mut self, owner: ProducerOwner) -> Option<&mut IdleQueue> {
        self.owned.get_mut(&owner).map(|owned| &mut owned.queue)
    }

    fn claimed(&self) -> impl Iterator<Item = (User, Rank)> {
        let users = self.owned.range(ProducerOwner::User(User(0))..);
        users.filter_map(|(owner, owned)| match owner {
            ProducerOwner::User(user) => Some((*user, owned.rank)),
            ProducerOwner::Tag(_) => None,
        })
    }

    /// The users with producers, each with their number; `None` for all unclaimed producers.
    pub(super) fn users(&self) -> impl Iterator<Item = (Option<User>, usize)> {
        let unclaimed = (self.unclaimed > 0).then_some((None, self.unclaimed));
        (unclaimed.into_iter()).chain(self.claimed().map(|(user, rank)| (Some(user), rank.len)))
    }

    pub(super) fn len_of(&self, user: Option<User>) -> usize {
        let claimed = |user| self.owned.get(&ProducerOwner::User(user));
        user.map_or(self.unclaimed, |user| claimed(user).map_or(0, |owned| owned.rank.len))
    }

    /// The tag with most unclaimed producers.
    pub(super) fn largest_tag(&self) -> Option<ProducerOwner> {
        self.ranked_tags.last().map(|(_, owner)| *owner)
    }

    /// The user or tag with most producers.
    pub(super) fn largest(&self) -> Option<ProducerOwner> {
        let users = self.claimed().map(|(user, rank)| (rank, ProducerOwner::User(user)));
        let largest = users.chain(self.ranked_tags.last().copied()).max();
        largest.map(|(_, owner)| owner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_leaves_ids_positive_and_distinct() {
        let last = (1 << TAG_SHIFT) - 1;
        for user in (0..100_000).map(|number| format!("User:{number}")) {
            let ids = [0, last].map(|number| tagged_producer_id(number, &user));
            assert_eq!(ids.map(|id| id & last), [0, last]);
            assert!(ids[0] > last, "{user}");
            assert_eq!(ProducerOwner::of(ids[0], None), ProducerOwner::of(ids[1], None));
        }
        assert_eq!(tagged_producer_id(last + 1, "User:alice"), last + 1);
    }

    #[test]
    fn of_tags_with_one_producer_each_the_oldest_is_largest() {
        let mut owners = ProducerOwners::default();
        for (offset, tag) in [2, 1, 3].into_iter().enumerate() {
            owners.enter(ProducerOwner::Tag(tag), tag << TAG_SHIFT, Offset(offset as i64));
        }
        assert_eq!(owners.largest(), Some(ProducerOwner::Tag(2)));
        owners.leave(ProducerOwner::Tag(2), |_| false);
        assert_eq!(owners.largest_tag(), Some(ProducerOwner::Tag(1)));
        assert_eq!(owners.len_of(None), 2);
    }
}
