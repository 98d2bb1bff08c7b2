//! The clients whose fetches a quota has delayed on this node, for the cause of a group's lag.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

use super::ClientName;

/// Time after its last delay for which a client counts as throttled.
const KEPT: Duration = Duration::from_mins(1);
/// Further clients are not noted.
const CLIENTS_MAX: usize = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ThrottledClient {
    /// `User:NAME`.
    pub user: String,
    pub client_id: String,
    pub host: IpAddr,
    /// Since the client last had a minute without a delay.
    pub throttled_ms: u64,
}

#[derive(Debug, Default)]
pub struct Throttled(Mutex<Delays>);

#[derive(Debug, Default)]
struct Delays {
    by_client: HashMap<Arc<ClientName>, Delay>,
    pruned: Option<Instant>,
}

#[derive(Debug)]
struct Delay {
    sum: Duration,
    last: Instant,
}

impl Throttled {
    pub(super) fn note(&self, name: &Arc<ClientName>, throttled: Duration, now: Instant) {
        let delays = &mut *self.0.lock().expect("noting does not panic");
        if delays.pruned.is_none_or(|pruned| now >= pruned + KEPT) {
            delays.by_client.retain(|_, delay| now < delay.last + KEPT);
            delays.pruned = Some(now);
        }
        let before = delays.by_client.remove(name).filter(|delay| now < delay.last + KEPT);
        if delays.by_client.len() < CLIENTS_MAX {
            let sum = before.map_or(throttled, |delay| delay.sum + throttled);
            delays.by_client.insert(Arc::clone(name), Delay { sum, last: now });
        }
    }

    /// Those of the last minute. A client is there some seconds after its first delay.
    #[must_use]
    pub fn fetchers(&self, now: Instant) -> Vec<ThrottledClient> {
        let delays = self.0.lock().expect("noting does not panic");
        let recent = delays.by_client.iter().filter(|(_, delay)| now < delay.last + KEPT);
        let clients = recent.map(|(name, delay)| ThrottledClient {
            user: name.user.to_string(),
            client_id: name.client_id.to_string(),
            host: name.address,
            throttled_ms: delay.sum.as_millis() as u64,
        });
        clients.collect()
    }
}
