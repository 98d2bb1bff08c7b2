//! The memory that groups take, in all and by user, and how much more they may take.
//!
//! A group counts for the user who last joined it or committed to it. A user may take a multiple of
//! what remains free, so that one user alone can use most of the memory and others still find room.
//! The log does not name users: a loaded group counts for nobody until it is used.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
};

use super::GroupMemory;

/// The purpose of a request for memory.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// A new member, or the first offsets of a group.
    New,
    /// Growth of an existing member or group.
    Growth,
}

#[derive(Default)]
struct Charge {
    user: Option<Arc<str>>,
    memory: GroupMemory,
}

/// Invariant: `taken` is the sum of the groups of all siblings, and `by_user` has the sum of each
/// user's groups unless it is zero.
#[derive(Default)]
struct Totals {
    taken: GroupMemory,
    /// Replaces the limits in the settings of all siblings.
    max: Option<GroupMemory>,
    by_user: HashMap<Arc<str>, GroupMemory>,
}

/// The memory of one coordinator's groups.
#[derive(Default)]
pub(super) struct Accounts {
    by_group: HashMap<String, Charge>,
    /// Shared with the siblings, which may run on other threads.
    totals: Arc<Mutex<Totals>>,
}

impl GroupMemory {
    fn replace(&mut self, before: Self, now: Self) {
        self.members = self.members - before.members + now.members;
        self.offsets = self.offsets - before.offsets + now.offsets;
    }
}

impl Totals {
    fn update_user(&mut self, user: Option<Arc<str>>, before: GroupMemory, now: GroupMemory) {
        let Some(user) = user else { return };
        let memory = self.by_user.entry(Arc::clone(&user)).or_default();
        memory.replace(before, now);
        if *memory == GroupMemory::default() {
            self.by_user.remove(&user);
        }
    }
}

impl Accounts {
    pub(super) fn sibling(&self) -> Self {
        Self {
            by_group: HashMap::new(),
            totals: Arc::clone(&self.totals),
        }
    }

    fn totals(&self) -> MutexGuard<'_, Totals> {
        self.totals.lock().expect("a panic ends the process")
    }

    pub(super) fn taken(&self) -> GroupMemory {
        self.totals().taken
    }

    pub(super) fn set_max(&self, max: GroupMemory) {
        self.totals().max = Some(max);
    }

    /// The used memory at which new members or groups may be refused, given the limits of the
    /// settings.
    pub(super) fn max_for_new(&self, max: GroupMemory) -> GroupMemory {
        let max = self.totals().max.unwrap_or(max);
        GroupMemory {
            members: max.members / 4 * 3,
            offsets: max.offsets / 4 * 3,
        }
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
        if before != now {
            let mut totals = self.totals();
            totals.taken.replace(before, now);
            totals.update_user(user, before, now);
        }
    }

    /// Counts a group's memory towards `user` from now on.
    pub(super) fn set_user(&mut self, id: &str, user: &Arc<str>) {
        if self.user_of(id) == Some(user) {
            return;
        }
        let charge = self.charge_of(id);
        let (before, memory) = (charge.user.replace(Arc::clone(user)), charge.memory);
        let mut totals = self.totals();
        totals.update_user(before, memory, GroupMemory::default());
        totals.update_user(Some(Arc::clone(user)), GroupMemory::default(), memory);
    }

    fn charge_of(&mut self, id: &str) -> &mut Charge {
        // `entry` would copy the id at every commit.
        if !self.by_group.contains_key(id) {
            self.by_group.insert(id.to_owned(), Charge::default());
        }
        self.by_group.get_mut(id).expect("inserted above")
    }

    /// Whether `user` may take `more` bytes of one `kind` of memory, of which there is `max`.
    pub(super) fn has_room(
        &self,
        user: Option<&str>,
        purpose: Purpose,
        more: usize,
        (kind, max): (fn(GroupMemory) -> usize, GroupMemory),
    ) -> bool {
        if more == 0 {
            return true;
        }
        let totals = self.totals();
        let max = totals.max.unwrap_or(max);
        let Some(free) = kind(max).checked_sub(kind(totals.taken) + more) else {
            return false;
        };
        let own = user.map(|user| totals.by_user.get(user).copied().map_or(0, kind) + more);
        // Alone, a user gets 3/4 of the memory for what is new, and may grow to 15/16.
        let (own, multiple) = match purpose {
            Purpose::New => (own.unwrap_or(kind(totals.taken) + more), 3),
            Purpose::Growth => (own.unwrap_or(0), 15),
        };
        own <= free.saturating_mul(multiple)
    }
}
