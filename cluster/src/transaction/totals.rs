//! Counts of the transactional ids of sibling coordinators, and the memory that they take.
//!
//! An id counts for the user who created it. The log does not name users, so a loaded id counts for
//! nobody until a producer is initialized with it.

use std::{collections::HashMap, sync::Arc};

use super::TransactionState;

/// What all coordinators of a shard hold, and what they have done since the start.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Totals {
    /// Transactional ids, in the order of [`TransactionState::ALL`].
    pub by_state: [usize; TransactionState::ALL.len()],
    /// Their memory.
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
    pub(super) user: Option<Arc<str>>,
    pub(super) state: Option<TransactionState>,
    pub(super) bytes: usize,
}

/// Invariant: `by_user` has the sum of each user's charges, unless it is zero.
#[derive(Default)]
pub(super) struct Accounts {
    pub(super) totals: Totals,
    by_user: HashMap<Arc<str>, usize>,
}

impl Accounts {
    pub(super) fn replace(&mut self, before: &Charge, after: &Charge) {
        self.totals.bytes = self.totals.bytes + after.bytes - before.bytes;
        if let Some(state) = after.state {
            self.totals.by_state[usize::from(state.code())] += 1;
        }
        if let Some(state) = before.state {
            self.totals.by_state[usize::from(state.code())] -= 1;
        }
        if let Some(user) = &after.user {
            *self.by_user.entry(Arc::clone(user)).or_default() += after.bytes;
        }
        if let Some(user) = &before.user {
            let bytes = self.by_user.get_mut(user).expect("the user was charged");
            *bytes -= before.bytes;
            if *bytes == 0 {
                self.by_user.remove(user);
            }
        }
    }

    /// Whether a user may take `more` bytes of `max`: up to `multiple` times what then stays free.
    pub(super) fn has_room(&self, user: Option<&str>, more: usize, multiple: usize, max: usize) -> bool {
        let own = user.and_then(|user| self.by_user.get(user)).copied().unwrap_or(0);
        (max.checked_sub(self.totals.bytes + more)).is_some_and(|free| own + more <= free.saturating_mul(multiple))
    }
}
