//! The memory that groups take, in all and by user, and how much more they may take.
//!
//! A group counts for the user who last joined it or committed to it. A user may take a multiple of
//! what remains free, so that one user alone can use most of the memory and others still find room.
//! The log does not name users: a loaded group counts for nobody until it is used.

use std::{collections::HashMap, sync::Arc};

use super::GroupMemory;

/// What memory is wanted for.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// A new member, or the first offsets of a group.
    New,
    /// More for a member or group that exists.
    Growth,
}

#[derive(Default)]
struct Charge {
    user: Option<Arc<str>>,
    memory: GroupMemory,
}

/// Invariant: `taken` is the sum of `by_group`, and `by_user` has the sum of each user's groups
/// unless it is zero.
#[derive(Default)]
pub(super) struct Accounts {
    taken: GroupMemory,
    by_group: HashMap<String, Charge>,
    by_user: HashMap<Arc<str>, GroupMemory>,
}

impl GroupMemory {
    fn replace(&mut self, before: Self, now: Self) {
        self.members = self.members - before.members + now.members;
        self.offsets = self.offsets - before.offsets + now.offsets;
    }
}

impl Accounts {
    pub(super) fn taken(&self) -> GroupMemory {
        self.taken
    }

    pub(super) fn of_group(&self, id: &str) -> Option<GroupMemory> {
        self.by_group.get(id).map(|charge| charge.memory)
    }

    pub(super) fn user_of(&self, id: &str) -> Option<&str> {
        self.by_group.get(id)?.user.as_deref()
    }

    /// Sets the memory of a group; `None` if it is gone.
    pub(super) fn set_memory(&mut self, id: &str, memory: Option<GroupMemory>) {
        let now = memory.unwrap_or_default();
        let charge = self.charge_of(id);
        let (user, before) = (charge.user.clone(), std::mem::replace(&mut charge.memory, now));
        if memory.is_none() {
            self.by_group.remove(id);
        }
        self.taken.replace(before, now);
        self.update_user(user, before, now);
    }

    /// Has a group count for `user` from now on.
    pub(super) fn set_user(&mut self, id: &str, user: &Arc<str>) {
        if self.user_of(id) == Some(user) {
            return;
        }
        let charge = self.charge_of(id);
        let (before, memory) = (charge.user.replace(Arc::clone(user)), charge.memory);
        self.update_user(before, memory, GroupMemory::default());
        self.update_user(Some(Arc::clone(user)), GroupMemory::default(), memory);
    }

    fn charge_of(&mut self, id: &str) -> &mut Charge {
        // `entry` would copy the id at every commit.
        if !self.by_group.contains_key(id) {
            self.by_group.insert(id.to_owned(), Charge::default());
        }
        self.by_group.get_mut(id).expect("inserted above")
    }

    fn update_user(&mut self, user: Option<Arc<str>>, before: GroupMemory, now: GroupMemory) {
        let Some(user) = user else { return };
        let memory = self.by_user.entry(Arc::clone(&user)).or_default();
        memory.replace(before, now);
        if *memory == GroupMemory::default() {
            self.by_user.remove(&user);
        }
    }

    /// Whether `user` may take `more` bytes of one `kind` of memory, of which there is `max`.
    pub(super) fn has_room(
        &self,
        user: Option<&str>,
        purpose: Purpose,
        more: usize,
        (kind, max): (fn(GroupMemory) -> usize, GroupMemory),
    ) -> bool {
        let Some(free) = kind(max).checked_sub(kind(self.taken) + more) else {
            return more == 0;
        };
        let own = user.map(|user| self.by_user.get(user).copied().map_or(0, kind) + more);
        // Alone, a user gets 3/4 of the memory for what is new, and may grow to 15/16.
        let (own, multiple) = match purpose {
            Purpose::New => (own.unwrap_or(kind(self.taken) + more), 3),
            Purpose::Growth => (own.unwrap_or(0), 15),
        };
        more == 0 || own <= free.saturating_mul(multiple)
    }
}
