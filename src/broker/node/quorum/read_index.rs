//! Asks the quorum's leader for the commit index, and waits until this member has applied it.

use std::{collections::BTreeMap, time::Duration};

use millrace_cluster::raft::Quorum;
use millrace_engine::host::Host;

use super::{QuorumDriver, TICK};

/// Time for learning the commit index, after which requests are answered from this node's metadata. It is twice the
/// time of the last response, within these bounds.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
const TIMEOUT_MAX: Duration = Duration::from_secs(4);
/// Time after which the leader is asked again: a query is lost when the leader changes. The same leader is asked
/// at doubling intervals, because it may only be busy.
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// Queries that are remembered. Nobody waits for older ones.
const QUERIES_MAX: usize = 1_000;

/// The latest queries for the commit index.
#[derive(Default)]
pub(super) struct Queries {
    /// By id: when each was sent, and the index in its response.
    sent: BTreeMap<u64, (Duration, Option<u64>)>,
    /// The time that the last response took, also if nobody waited for it any more.
    took: Duration,
    /// No caller has taken that time yet.
    is_new: bool,
}

impl Queries {
    pub(super) fn note_responses(&mut self, indexes: impl IntoIterator<Item = (u64, u64)>, now: Duration) {
        for (id, index) in indexes {
            if let Some((sent, response)) = self.sent.get_mut(&id) {
                (*response, self.took, self.is_new) = (Some(index), now - *sent, true);
            }
        }
    }

    fn timeout(&self) -> Duration {
        (self.took * 2).clamp(TIMEOUT_MIN, TIMEOUT_MAX)
    }
}

/// This member has applied all that was committed when a query was sent.
#[derive(Clone, Copy)]
pub(crate) struct Confirmation {
    /// The version of the image.
    pub(crate) version: u64,
    /// When the query was sent, as [`Host::time_since_boot`].
    pub(crate) asked: Duration,
}

impl QuorumDriver {
    /// Waits until this member has applied everything that was committed before the call, on any
    /// node. Returns the version of the image, or `None` if the quorum does not answer in time.
    pub async fn catch_up<H: Host>(&self, host: &H) -> Option<u64> {
        Some(self.confirm(host).await?.version)
    }

    /// As [`catch_up`](Self::catch_up), with the time of the latest query that has a response.
    pub(crate) async fn confirm<H: Host>(&self, host: &H) -> Option<Confirmation> {
        let mut asked: Vec<(u64, Duration)> = Vec::new();
        let mut waited = Duration::ZERO;
        let mut led_term = None;
        let mut waits_in_term = 0_u32;
        while waited < self.queries.borrow().timeout() {
            let before = std::mem::replace(&mut led_term, self.with(|q| q.leader().map(|_| q.term())));
            waits_in_term = if led_term == before && led_term.is_some() {
                waits_in_term + 1
            } else {
                0
            };
            if waits_in_term == 0 || waits_in_term.is_power_of_two() {
                let at = host.time_since_boot();
                asked.push((self.ask_index(), at));
            }
            waited += ASK_AGAIN;
            let confirmed = self.changed.wait(|| {
                let (queries, quorum) = (self.queries.borrow(), self.quorum.borrow());
                let is_applied = |id: &u64| Some(queries.sent.get(id)?.1? <= quorum.applied_index());
                let &(_, asked) = asked.iter().rfind(|(id, _)| is_applied(id) == Some(true))?;
                let version = quorum.image().version;
                Some(Some(Confirmation { version, asked }))
            });
            let patience = async {
                host.sleep(ASK_AGAIN).await;
                None
            };
            if let Some(confirmation) = futures_lite::future::or(confirmed, patience).await {
                return Some(confirmation);
            }
        }
        None
    }

    /// Sends a query, and returns its id.
    fn ask_index(&self) -> u64 {
        let id = self.next_id.replace(self.next_id.get() + 1);
        let mut queries = self.queries.borrow_mut();
        queries.sent.insert(id, (self.now(), None));
        if queries.sent.len() > QUERIES_MAX {
            queries.sent.pop_first();
        }
        self.quorum.borrow_mut().ask_index(id);
        self.wake();
        id
    }

    /// The time that the quorum's last response took, if one has come since the last call.
    pub(crate) fn take_response_time(&self) -> Option<Duration> {
        let mut queries = self.queries.borrow_mut();
        std::mem::take(&mut queries.is_new).then_some(queries.took)
    }

    /// Waits until this member has applied the entries that its log has now. False if they are not
    /// committed in time.
    pub(crate) async fn apply_log<H: Host>(&self, host: &H) -> bool {
        let (last, began) = (self.with(|q| q.matched(self.node_id)), self.now());
        // Entries that change no metadata wake nobody.
        while Some(self.with(Quorum::applied_index)) < last {
            if self.since(began) >= self.queries.borrow().timeout() {
                return false;
            }
            host.sleep(TICK).await;
        }
        true
    }
}
