//! What the clients of each user have done on this node, for the metrics. Shards add to it at the end of a period.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use super::{ClientName, Counts};

/// Users that have counts of their own.
pub const USERS_MAX: usize = 2_000;
/// Time without a request after which a user makes room for others.
const KEPT: Duration = Duration::from_hours(1);

#[derive(Debug, Default)]
pub struct UserTotals(Mutex<Totals>);

#[derive(Debug, Default)]
struct Totals {
    users: HashMap<Arc<str>, UserTotal>,
    others: Option<Counts>,
}

#[derive(Debug)]
struct UserTotal {
    counts: Counts,
    last: Instant,
}

impl UserTotals {
    pub(super) fn add(&self, counted: impl IntoIterator<Item = (Arc<ClientName>, Counts)>, now: Instant) {
        let totals = &mut *self.0.lock().expect("adding does not panic");
        if totals.users.len() >= USERS_MAX {
            totals.users.retain(|_, total| now < total.last + KEPT);
        }
        for (name, counts) in counted {
            if let Some(total) = totals.users.get_mut(&name.user) {
                total.counts += counts;
                total.last = now;
            } else if totals.users.len() < USERS_MAX {
                (totals.users).insert(Arc::clone(&name.user), UserTotal { counts, last: now });
            } else {
                *totals.others.get_or_insert_default() += counts;
            }
        }
    }

    /// The counts by principal, in their order. `None` stands for all users beyond [`USERS_MAX`].
    #[must_use]
    pub fn all(&self) -> Vec<(Option<Arc<str>>, Counts)> {
        let totals = self.0.lock().expect("adding does not panic");
        let users = (totals.users.iter()).map(|(user, total)| (Some(Arc::clone(user)), total.counts));
        let mut all: Vec<_> = users.chain(totals.others.map(|others| (None, others))).collect();
        drop(totals);
        all.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request_of(user: usize) -> (Arc<ClientName>, Counts) {
        let name = ClientName {
            user: format!("User:{user}").into(),
            client_id: "".into(),
            software: "".into(),
            address: [127, 0, 0, 1].into(),
        };
        let counts = Counts {
            requests: 1,
            ..Counts::default()
        };
        (Arc::new(name), counts)
    }

    #[test]
    fn users_beyond_the_limit_are_counted_together_until_idle_ones_make_room() {
        let totals = UserTotals::default();
        let start = Instant::now();
        totals.add((0..USERS_MAX + 3).map(request_of), start);
        let all = totals.all();
        assert_eq!(all.len(), USERS_MAX + 1);
        assert!(all[0].0.is_none() && all[0].1.requests == 3);

        totals.add([request_of(0)], start + KEPT / 2);
        totals.add([request_of(USERS_MAX)], start + KEPT);
        let requests = Vec::from_iter(totals.all().iter().map(|(_, counts)| counts.requests));
        assert_eq!(requests, [3, 2, 1]);
    }
}
