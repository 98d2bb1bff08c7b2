//! Decides which requests a shard begins next.
//!
//! A *round* is one pass through the shard's queue of tasks. Each round admits a *quantum* of work, which shrinks
//! while rounds take long. So the backlog stays in the sockets, and the queue stays short.
//!
//! Invariant: each round admits at least one waiting request, whatever it costs.

use std::time::Duration;

use super::waiting::WaitingRequests;

/// The time that a round should take at most. A replicated append needs about twenty rounds.
const ROUND_MAX: Duration = Duration::from_millis(4);
/// Bounds of the quantum. The unit of work is about one small batch.
const QUANTUM_MIN: u64 = 32;
const QUANTUM_MAX: u64 = 1_024;

/// The requests of one shard. A connection has at most one waiting.
pub(crate) struct Rounds<T> {
    quantum: u64,
    /// The work that this round may still admit.
    left: u64,
    pub(crate) waiting: WaitingRequests<T>,
}

impl<T> Default for Rounds<T> {
    fn default() -> Self {
        Self {
            quantum: QUANTUM_MAX,
            left: QUANTUM_MAX,
            waiting: WaitingRequests::default(),
        }
    }
}

impl<T> Rounds<T> {
    /// Admits a request at once if no other waits and the round has room.
    pub(crate) fn try_admit(&mut self, cost: u64) -> bool {
        let has_room = self.left > 0 && self.waiting.is_empty();
        if has_room {
            self.left = self.left.saturating_sub(cost);
        }
        has_room
    }

    /// Begins a round, and calls `admit` with the waiting requests that fit into it.
    pub(crate) fn begin(&mut self, mut admit: impl FnMut(T)) {
        assert!((QUANTUM_MIN..=QUANTUM_MAX).contains(&self.quantum));
        self.left = self.quantum;
        while self.left > 0
            && let Some(next) = self.waiting.pop()
        {
            self.left = self.left.saturating_sub(next.cost);
            admit(next.request);
        }
    }

    /// Notes how long a round took. Its remaining room lasts until the next one begins.
    pub(crate) fn end(&mut self, took: Duration) {
        let next = match took > ROUND_MAX {
            true => self.quantum / 2,
            false => self.quantum + QUANTUM_MIN,
        };
        self.quantum = next.clamp(QUANTUM_MIN, QUANTUM_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connections that always have another request, each of its own cost.
    fn backlog(costs: &[u64]) -> Rounds<usize> {
        let mut rounds = Rounds::default();
        for (connection, cost) in costs.iter().enumerate() {
            rounds.waiting.enqueue(connection as u64, connection, *cost);
        }
        rounds
    }

    /// Runs a round in which a unit of work takes `unit`, and returns the connections that it has served.
    fn round(rounds: &mut Rounds<usize>, costs: &[u64], unit: Duration) -> Vec<usize> {
        let mut served = Vec::new();
        rounds.begin(|connection| served.push(connection));
        for connection in &served {
            rounds
                .waiting
                .enqueue(*connection as u64, *connection, costs[*connection]);
        }
        rounds.end(unit * served.iter().map(|connection| costs[*connection] as u32).sum());
        served
    }

    #[test]
    fn rounds_stay_short_on_a_slow_core_and_grow_again() {
        let costs = [1; 2_000];
        let rounds = &mut backlog(&costs);
        let mut sizes =
            |micros| Vec::from_iter((0..50).map(|_| round(rounds, &costs, Duration::from_micros(micros)).len()));
        assert!(sizes(20)[5..].iter().all(|size| (100..=232).contains(size)));
        assert_eq!(sizes(1)[49], QUANTUM_MAX as usize);
    }

    #[test]
    fn a_cheap_request_passes_expensive_ones() {
        let costs = [vec![100; 300], vec![1]].concat();
        let rounds = &mut backlog(&costs);
        assert!(!rounds.try_admit(1), "others wait");
        let served = Vec::from_iter((0..2_000).flat_map(|_| round(rounds, &costs, ROUND_MAX)));
        let longest_wait = served.split(|connection| *connection == 300).map(<[_]>::len).max();
        assert!(longest_wait <= Some(20), "{longest_wait:?}");
    }

    #[test]
    fn a_cheap_request_passes_a_burst_of_connections_that_were_idle() {
        let mut rounds = Rounds::default();
        let mut serve = |connections: &[u64], cost_of: fn(u64) -> u64| {
            for connection in connections {
                rounds.waiting.enqueue(*connection, *connection, cost_of(*connection));
            }
            Vec::from_iter(std::iter::from_fn(|| rounds.waiting.pop()).map(|next| next.request))
        };
        serve(&[1, 2, 3], |_| 100);
        serve(&[4], |_| 1_000);
        assert_eq!(serve(&[1, 2, 3, 0], |connection| 1 + 100 * connection), [0, 1, 2, 3]);
    }

    #[test]
    fn a_wide_request_waits_for_a_few_backlogs_of_light_ones() {
        let costs = [vec![1; 1_000], vec![5_000]].concat();
        let rounds = &mut backlog(&costs);
        let mut served = (0..1_000).flat_map(|_| round(rounds, &costs, ROUND_MAX));
        let passed = served.position(|connection| connection == 1_000).expect("it is served");
        assert!((1_000..10_000).contains(&passed), "{passed}");
    }

    #[test]
    fn connections_with_a_backlog_get_equal_shares() {
        for seed in 0..32 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let costs = Vec::from_iter((0..rng.usize(20..40)).map(|_| rng.u64(QUANTUM_MIN..256)));
            let rounds = &mut backlog(&costs);
            let mut work = vec![0; costs.len()];
            for connection in (0..3_000).flat_map(|_| round(rounds, &costs, ROUND_MAX)) {
                work[connection] += costs[connection];
            }
            work.sort_unstable();
            assert!(work[work.len() - 1] <= 2 * work[0], "seed {seed}: {work:?}");
        }
    }
}
